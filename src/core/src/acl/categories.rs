//! The categories of commands, which rules name as `@read` or `@dangerous`.

use serde::{Deserialize, Serialize};
use std::ops::BitOr;

/// The names of all categories. The catalog stores a category as its index, so new names must be appended.
const NAMES: [&str; 30] = [
    "keyspace",
    "read",
    "write",
    "set",
    "sortedset",
    "list",
    "hash",
    "string",
    "bitmap",
    "hyperloglog",
    "geo",
    "stream",
    "pubsub",
    "admin",
    "fast",
    "slow",
    "blocking",
    "dangerous",
    "connection",
    "transaction",
    "scripting",
    // Redis 8 and its modules have the remaining categories. They are accepted so that Redis's ACL files load.
    "array",
    "search",
    "json",
    "timeseries",
    "bloom",
    "cuckoo",
    "cms",
    "topk",
    "tdigest",
];

/// A category of commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Category(u8);

impl Category {
    /// Finds a category by its name without the `@`, ignoring case.
    pub const fn parse(name: &[u8]) -> Option<Category> {
        let mut index = 0;
        while index < NAMES.len() {
            if NAMES[index].as_bytes().eq_ignore_ascii_case(name) {
                return Some(Category(index as u8));
            }
            index += 1;
        }
        None
    }

    /// All categories, including those without commands.
    pub fn all() -> impl Iterator<Item = Category> {
        (0..NAMES.len() as u8).map(Category)
    }

    /// The name without the `@`.
    pub fn name(self) -> &'static str {
        NAMES.get(usize::from(self.0)).copied().unwrap_or("unknown")
    }
}

/// A set of categories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Categories(u64);

impl Categories {
    /// The empty set.
    pub const NONE: Categories = Categories(0);

    /// The set that contains only the category with this name. The name may begin with `@`.
    ///
    /// # Panics
    /// If there is no such category. In a constant, the build fails instead.
    pub const fn named(name: &str) -> Categories {
        let ([b'@', name @ ..] | name) = name.as_bytes();
        Categories(1 << Category::parse(name).expect("the name of a category").0)
    }

    /// The union of the named categories.
    ///
    /// # Panics
    /// As [`Categories::named`].
    pub const fn all_named(names: &[&str]) -> Categories {
        match names {
            [] => Categories::NONE,
            [name, rest @ ..] => Categories(Categories::named(name).0 | Categories::all_named(rest).0),
        }
    }

    /// Whether the set contains `category`.
    #[inline]
    pub fn has(self, category: Category) -> bool {
        self.0.checked_shr(category.0.into()).is_some_and(|bits| bits & 1 == 1)
    }

    /// The categories of the set, in the order of ACL CAT.
    pub fn iter(self) -> impl Iterator<Item = Category> {
        Category::all().filter(move |&category| self.has(category))
    }
}

impl BitOr for Categories {
    type Output = Categories;

    fn bitor(self, other: Categories) -> Categories {
        Categories(self.0 | other.0)
    }
}

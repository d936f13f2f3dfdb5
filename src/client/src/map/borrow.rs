//! The borrowed forms in which the methods of a map accept keys.

use std::borrow::Borrow;

/// A key type that can be looked up by a `&Q`. This trait is implemented for every type that implements [`Borrow<Q>`], so
/// generic code can use either trait as its bound.
///
/// The two traits differ only in type inference. For the key types `str` and `[u8]`, this trait infers `Q` to be the key
/// type itself, so that arguments such as `&String` and `b"key"` are coerced. `Borrow` stops doing that as soon as any
/// crate in the program implements `Borrow` for `str` or `[u8]`, as a dependency of the Lua interpreter does.
pub trait BorrowKey<Q: ?Sized>: Borrow<Q> {}

impl<K: Borrow<Q> + ?Sized, Q: ?Sized> BorrowKey<Q> for K
where
    dyn RuleFor<str, Rule = OnlyItself>: Obeyed<K, Q>,
    dyn RuleFor<[u8], Rule = OnlyItself>: Obeyed<K, Q>,
{
}

/// Selects the rule for a key type. The compiler prefers a trait object's own implementation to the blanket one, so
/// `dyn RuleFor<str, Rule = OnlyItself>` yields `OnlyItself` for `str`, and `AnyForm` for all other types and for type
/// parameters. Separate implementations of `BorrowKey` for `str` would exclude callers that are generic over `K: ?Sized`.
/// The rules only guide inference: they have no values and no methods. A compiler without this preference treats
/// `BorrowKey` like `Borrow`, which the test `key_types` detects.
pub trait RuleFor<K: ?Sized> {
    /// The rule.
    type Rule;
}

impl<T: ?Sized, K: ?Sized> RuleFor<K> for T {
    type Rule = AnyForm;
}

/// Holds if the rule that `Self` selects for `K` allows `Q`.
pub trait Obeyed<K: ?Sized, Q: ?Sized> {}

impl<T: RuleFor<K, Rule: Allows<K, Q>> + ?Sized, K: ?Sized, Q: ?Sized> Obeyed<K, Q> for T {}

/// Holds if the rule `Self` allows a key of type `K` to be looked up by a `&Q`.
pub trait Allows<K: ?Sized, Q: ?Sized> {}

/// The rule that allows every borrowed form.
pub enum AnyForm {}

/// The rule that allows only the key type itself.
pub enum OnlyItself {}

impl<K: ?Sized, Q: ?Sized> Allows<K, Q> for AnyForm {}
impl<K: ?Sized> Allows<K, K> for OnlyItself {}

//! The description of a data type.

use crate::rdb::Codec;
use crate::{FAMILIES, Family};
use ringdove_commands::command::{CommandError, Execution, Group, Rows, check_rows};
use ringdove_core::ids::Level;
use ringdove_store::{EntryKind, Shape, Value};

/// All that code outside a data type's directory knows about the type.
#[derive(Debug)]
pub struct DataType {
    /// The name in replies to TYPE.
    pub name: &'static str,
    /// The number in entries and records. A new type takes the next free number, which never changes after a release.
    pub kind: EntryKind,
    /// How values are stored. Recovery may merge two replicas element by element, so readers must accept any elements.
    pub shape: Shape,
    /// The group of the type's commands, with their ACL category and the class of their keyspace events.
    pub group: Group,
    /// The reply to OBJECT ENCODING: the encoding that Redis would use.
    pub encoding: fn(&Value<'_>) -> &'static str,
    /// The encoding for DUMP, RESTORE and backups. With `None`, DUMP refuses the values, and backups leave them out.
    pub(crate) rdb: Option<&'static Codec>,
    /// The type's rows of the command table.
    pub commands: Rows,
    /// Commands for the conformance test, separated by `; `. They create or change a value at `$key`, and must add `$text` to
    /// a collection. The test repeats them, with `$n` counting from 1.
    pub example_writes: &'static str,
    /// A command whose reply shows the contents of the value at `$key`, for the same test.
    pub example_read: &'static str,
}

/// The types that the previous release lacks, each with the level from which nodes know it, and what error messages call its values.
const NEW_TYPES: &[(EntryKind, Level, &str)] = &[];

/// The types by number. Building this array also checks the registration at compile time.
pub(crate) static BY_NUMBER: [Option<&DataType>; EntryKind::COUNT_MAX] = {
    let (mut types, mut families) = ([None; EntryKind::COUNT_MAX], FAMILIES);
    while let [family, rest @ ..] = families {
        check_rows(family.rows());
        if let Family::Type(new) = *family {
            let number: u8 = new.kind.number();
            assert!(types[number as usize].replace(new).is_none(), "two data types have the same number");
            let is_paged: bool = matches!(new.shape, Shape::Pages);
            assert!(is_paged == (number == EntryKind::PAGED_STRING.number()), "only strings have pages");
        }
        families = rest;
    }
    types
};

impl DataType {
    /// All registered types, by number.
    pub fn all() -> impl Iterator<Item = &'static DataType> {
        BY_NUMBER.into_iter().flatten()
    }

    /// The type of a stored value.
    #[inline]
    pub fn of(kind: EntryKind) -> &'static DataType {
        BY_NUMBER[usize::from(kind.number())].expect("the data type is listed in `FAMILIES`")
    }

    /// The level from which nodes know the type, and what error messages call its values.
    #[inline]
    pub fn level(&self) -> (Level, &'static str) {
        let new = NEW_TYPES.iter().find(|&&(kind, ..)| kind == self.kind);
        new.map_or((Level::OLDEST, self.name), |&(_, level, values)| (level, values))
    }

    /// Refuses to create a value while some node of the cluster may not know the type. `Changes` calls this itself.
    #[inline]
    pub(crate) fn check_level(&self, e: &Execution<'_, '_>) -> Result<(), CommandError> {
        if e.keys.context().level >= self.level().0 { Ok(()) } else { Err(self.needs_upgrade()) }
    }

    #[cold]
    fn needs_upgrade(&self) -> CommandError {
        let (level, values) = self.level();
        let release: &str = level.release();
        CommandError::limit(format_args!(
            "{values} can be used once all nodes of the cluster run ringdove {release}"
        ))
    }
}

//! The commands on arrays.

use super::access::{Outcome, Unmatched, edit_each, optional_path, read_each};
use crate::arguments::integer;
use crate::json::document::{Document, Kind, Node};
use crate::json::input::Compact;
use crate::json::path::Path;
use ringdove_commands::command::{CommandError, Execution};

/// Converts an index that counts from the end if it is negative. An index before the first item becomes 0.
fn from_start(index: i64, len: usize) -> usize {
    (if index < 0 { index + len as i64 } else { index }).max(0) as usize
}

/// Like [`from_start`], but an index after the last item stands for that item.
fn clamped(index: i64, len: usize) -> usize {
    from_start(index, len).min(len.saturating_sub(1))
}

/// Without an index, adds the values from argument `first` on at the end.
fn add(e: &mut Execution<'_, '_>, index: Option<i64>, first: usize) -> Outcome {
    let path: Path<'_> = Path::parse(e.args[2])?;
    let values: Vec<Compact> =
        e.args[first..].iter().map(|value| Compact::parse(value)).collect::<Result<_, _>>()?;
    edit_each(e, &path, Kind::Array, &values, &|edits, array, values, reply| {
        let len: usize = edits.document.len(array);
        if index.is_some_and(|index| index.unsigned_abs() > len as u64) {
            return Err(CommandError::err("index out of bounds"));
        }
        reply.count((len + values.len()) as u64);
        edits.insert(array, index.map_or(len, |index| from_start(index, len)), values)
    })
}

pub(super) fn append(e: &mut Execution<'_, '_>) -> Outcome {
    add(e, None, 3)
}

pub(super) fn insert(e: &mut Execution<'_, '_>) -> Outcome {
    add(e, Some(integer(e.args[3])?), 4)
}

pub(super) fn len(e: &mut Execution<'_, '_>) -> Outcome {
    read_each(e, &optional_path(e, 2, 0)?, Kind::Array, Unmatched::Error, &|document, array, reply| {
        reply.count(document.len(array) as u64);
        Ok(())
    })
}

/// `JSON.ARRINDEX key path value [start [stop]]`, where a `stop` of 0 stands for the end.
pub(super) fn index(e: &mut Execution<'_, '_>) -> Outcome {
    let (path, wanted): (Path<'_>, Compact) = (optional_path(e, 2, 3)?, Compact::parse(e.args[3])?);
    let [start, stop] = [4, 5].map(|at| e.args.get(at).map_or(Ok(0), |text| integer(text)));
    let (start, stop): (i64, i64) = (start?, stop?);
    read_each(e, &path, Kind::Array, Unmatched::Error, &|document, array, reply| {
        search(document, array, Node::of_text(&wanted.text), (start, stop)).map(|index| reply.integer(index))
    })
}

fn search<'a>(
    document: &Document<'a>,
    array: Node<'a>,
    wanted: Node<'a>,
    (start, stop): (i64, i64),
) -> Result<i64, CommandError> {
    let len: usize = document.len(array);
    let (start, stop): (usize, usize) =
        (clamped(start, len), if stop == 0 { len } else { from_start(stop, len) });
    for (index, item) in (start..stop).zip(document.children_from(array, start)) {
        if document.are_equal(item, wanted, true)? {
            return Ok(index as i64);
        }
    }
    Ok(-1)
}

pub(super) fn pop(e: &mut Execution<'_, '_>) -> Outcome {
    let (path, index): (Path<'_>, i64) =
        (optional_path(e, 2, 1)?, e.args.get(3).map_or(Ok(-1), |text| integer(text))?);
    edit_each(e, &path, Kind::Array, &[], &|edits, array, _, reply| {
        let document: &Document<'_> = edits.document;
        let Some(item) = document.children_from(array, clamped(index, document.len(array))).next() else {
            reply.null();
            return Ok(());
        };
        let mut text: Vec<u8> = Vec::new();
        document.push_text(item, &mut text)?;
        reply.bulk(&text);
        edits.remove(item)
    })
}

pub(super) fn trim(e: &mut Execution<'_, '_>) -> Outcome {
    let (path, start, stop): (Path<'_>, i64, i64) =
        (Path::parse(e.args[2])?, integer(e.args[3])?, integer(e.args[4])?);
    edit_each(e, &path, Kind::Array, &[], &|edits, array, _, reply| {
        let len: usize = edits.document.len(array);
        let (start, end): (usize, usize) = (from_start(start, len), len.min(clamped(stop, len) + 1));
        reply.count(end.saturating_sub(start) as u64);
        if start >= end {
            return edits.remove_items(array, 0..len);
        }
        edits.remove_items(array, 0..start).and_then(|()| edits.remove_items(array, end..len))
    })
}

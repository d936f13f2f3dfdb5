//! Merge patches, as RFC 7396 defines them.

use super::document::{Document, Kind, Node};
use super::edits::Edits;
use super::layout::ContainerId;
use ringdove_commands::command::CommandError;
use ringdove_core::sort;
use std::borrow::Cow;
use std::collections::BTreeSet;

/// Merges `patch` into `target`. The result is at most `depth` levels deep where it comes from the patch.
pub(super) fn merge<'a>(
    edits: &mut Edits<'_, 'a>,
    target: Node<'a>,
    patch: Node<'a>,
    depth: usize,
) -> Result<(), CommandError> {
    let document: &Document<'a> = edits.document;
    if patch.kind() != Kind::Object || target.kind() != Kind::Object {
        return edits.replace(target, without_nulls(document, patch)?, depth);
    }
    for member in document.children(patch) {
        document.meter.spend(0)?;
        match (document.member(target, member.name()), member.kind()) {
            (None, Kind::Null) => {}
            (Some(old), Kind::Null) => edits.remove(old)?,
            (Some(old), _) => merge(edits, old, member, depth - 1)?,
            (None, _) => edits.add(target, member.name(), without_nulls(document, member)?, depth - 1)?,
        }
    }
    Ok(())
}

/// The result of merging a patch into nothing.
fn without_nulls<'a>(document: &Document<'a>, patch: Node<'a>) -> Result<Cow<'a, [u8]>, CommandError> {
    if patch.kind() != Kind::Object {
        return Ok(Cow::Borrowed(patch.text()));
    }
    let mut text: Vec<u8> = vec![b'{'];
    for member in document.children(patch).filter(|member| member.kind() != Kind::Null) {
        document.meter.spend(0)?;
        text.extend_from_slice(member.label());
        text.extend_from_slice(&without_nulls(document, member)?);
        text.push(b',');
    }
    text.pop_if(|last| *last == b',');
    text.push(b'}');
    Ok(Cow::Owned(text))
}

/// Drops the matches that lie within another match, because their merges would overlap.
pub(super) fn outermost<'a>(
    document: &Document<'a>,
    mut matches: Vec<Node<'a>>,
) -> Result<Vec<Node<'a>>, CommandError> {
    if matches.len() > 1 {
        let mut covered: BTreeSet<ContainerId> = BTreeSet::new();
        matches.iter().try_for_each(|&node| document.find_containers(node, &mut covered))?;
        matches.retain(|node| ContainerId::at(node.element).is_none_or(|id| !covered.contains(&id)));
        sort::by_key(&mut matches, Node::place);
        matches.dedup_by(|inner, outer| inner.element == outer.element && inner.start < outer.end);
    }
    Ok(matches)
}

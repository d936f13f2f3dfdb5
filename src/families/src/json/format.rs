//! The other forms in which replies show a value: indented text, and nested RESP.

use super::document::{Document, Kind, Node};
use super::meter::Meter;
use super::text::{string_end, unquoted};
use ringdove_commands::command::{CommandError, READ_STEPS};
use ringdove_core::resp::ReplyWriter;

/// The options of JSON.GET.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Format<'a> {
    pub indent: &'a [u8],
    pub newline: &'a [u8],
    pub space: &'a [u8],
}

impl Format<'_> {
    pub fn apply(self, compact: Vec<u8>, meter: &Meter) -> Result<Vec<u8>, CommandError> {
        if self == Format::default() {
            return Ok(compact);
        }
        let (mut out, mut at, mut depth): (Vec<u8>, usize, usize) = (Vec::new(), 0, 0);
        let new_line = |out: &mut Vec<u8>, depth: usize| {
            meter.produce(self.newline.len() + depth * self.indent.len())?;
            out.extend_from_slice(self.newline);
            (0..depth).for_each(|_| out.extend_from_slice(self.indent));
            Ok::<(), CommandError>(())
        };
        while at < compact.len() {
            let token: &[u8] = match compact[at..] {
                [b'"', ..] => &compact[at..string_end(&compact, at).unwrap_or(compact.len())],
                [b'[', b']', ..] | [b'{', b'}', ..] => &compact[at..at + 2],
                _ => &compact[at..=at],
            };
            at += token.len();
            if matches!(token, b"]" | b"}") {
                depth = depth.saturating_sub(1);
                new_line(&mut out, depth)?;
            }
            out.extend_from_slice(token);
            depth += usize::from(matches!(token, b"[" | b"{"));
            match token {
                b"[" | b"{" | b"," => new_line(&mut out, depth)?,
                b":" => meter.produce(self.space.len()).map(|()| out.extend_from_slice(self.space))?,
                _ => {}
            }
        }
        Ok(out)
    }
}

/// Writes the reply of JSON.RESP, in which an array or an object begins with its opening bracket.
pub(super) fn write_resp<'a>(
    document: &Document<'a>,
    node: Node<'a>,
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    document.meter.spend(READ_STEPS)?;
    document.meter.produce(if node.is_container() { 1 } else { node.text().len() })?;
    match (node.kind(), node.number()) {
        (_, Some(number)) => number.write(reply),
        (Kind::Boolean, _) => reply.simple(if node.text() == b"true" { "true" } else { "false" }),
        (Kind::String, _) => reply.bulk(&unquoted(node.text())),
        (Kind::Array, _) => {
            reply.array(1 + document.len(node));
            reply.simple("[");
        }
        (Kind::Object, _) => {
            reply.array(1 + 2 * document.len(node));
            reply.simple("{");
        }
        (Kind::Null | Kind::Number, _) => reply.null(),
    }
    document.children(node).try_for_each(|child| {
        if node.kind() == Kind::Object {
            document.meter.produce(child.label().len())?;
            reply.bulk(&unquoted(child.quoted_name()));
        }
        write_resp(document, child, reply)
    })
}

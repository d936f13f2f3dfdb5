//! Strings. The elements of a long string are its pages.

use super::Names;
use crate::export::script::{Command, Expect, SLICE_BYTES, Script};
use ringdove_store::value::paged_string::PAGE_BYTES;
use ringdove_store::value::string::StringValue;

pub async fn write(script: &Script, string: StringValue<'_>) {
    for start in (0..string.len().max(1)).step_by(SLICE_BYTES) {
        let command = Command::new(if start == 0 { "SET" } else { "APPEND" });
        script.send(command.arg(string.read(start..start + SLICE_BYTES))).await;
    }
}

pub async fn patch(script: &Script, string: StringValue<'_>, pages: &Names) {
    for number in pages.iter().filter_map(|name| name.first_chunk()) {
        let start: usize = u32::from_be_bytes(*number) as usize * PAGE_BYTES;
        script.send(Command::new("SETRANGE").number(start).arg(string.read(start..start + PAGE_BYTES))).await;
    }
}

pub async fn verify(script: &Script, string: StringValue<'_>) {
    // The last range reaches beyond the end, and so verifies the length.
    for start in (0..=string.len()).step_by(SLICE_BYTES) {
        let expect = Expect::Bytes(string.read(start..start + SLICE_BYTES).into_owned());
        let last: usize = string.len().min(start + SLICE_BYTES - 1);
        script.send(Command::new("GETRANGE").number(start).number(last).expecting(expect)).await;
    }
}

//! The commands that change the catalog: compiling their code, and writing their replies.

use ringdove_commands::command::CommandError;
use ringdove_core::acl::{Permission, Rule};
use ringdove_core::catalog::{
    Catalog, CatalogChange, OnConflict, PERMANENT_BYTES_MAX, Refusal, Script, UserChange, library_bytes,
};
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::role::ImportId;
use ringdove_core::script::{SOURCE_BYTES_MAX, Stopwatch};
use ringdove_store::rdb;
use std::collections::VecDeque;
use std::sync::Arc;

/// After this time, [`CatalogUpdate::compile`] starts no further library, so that other requests get their turn.
const SLICE_US: u64 = 5_000;

/// A command that changes the catalog.
#[derive(Debug)]
pub struct CatalogUpdate {
    change: CatalogChange,
    /// The source code of the libraries that have yet to be added to `change`.
    sources: VecDeque<Vec<u8>>,
    /// True for FUNCTION RESTORE, whose replies differ from those of FUNCTION LOAD.
    is_restore: bool,
    /// For ACL DELUSER, the number of its users that exist when the command begins.
    deleted: usize,
}

impl CatalogUpdate {
    /// An update that makes this change.
    pub fn of(change: CatalogChange) -> CatalogUpdate {
        CatalogUpdate { change, sources: VecDeque::new(), is_restore: false, deleted: 0 }
    }

    pub(super) fn load_script(body: &[u8]) -> Result<CatalogUpdate, CommandError> {
        // Refuse an oversized script before it is hashed and copied.
        if body.len() > SOURCE_BYTES_MAX {
            ringdove_script::check(body).map_err(CommandError::Text)?;
        }
        let script = Script { hash: ringdove_script::hash(body), body: body.into() };
        Ok(CatalogUpdate::of(CatalogChange::LoadScript(script)))
    }

    pub(super) fn load_library(code: &[u8], on_conflict: OnConflict) -> CatalogUpdate {
        // One byte beyond the limit is enough for the compiler to refuse the code.
        let code = code[..code.len().min(SOURCE_BYTES_MAX + 1)].to_vec();
        let change = CatalogChange::AddLibraries(Vec::new(), on_conflict);
        CatalogUpdate { sources: VecDeque::from([code]), ..CatalogUpdate::of(change) }
    }

    pub(super) fn restore(payload: &[u8], on_conflict: OnConflict) -> Result<CatalogUpdate, CommandError> {
        if payload.len() > PERMANENT_BYTES_MAX {
            return Err(CommandError::Text(Refusal::Full.to_string()));
        }
        // Compressed code counts twice towards the decoder's limit.
        let sources = rdb::functions::decode(payload, 2 * PERMANENT_BYTES_MAX).map_err(CommandError::err)?;
        let change = CatalogChange::AddLibraries(Vec::new(), on_conflict);
        let sources = sources.iter().map(<[u8]>::to_vec).collect();
        Ok(CatalogUpdate { sources, is_restore: true, ..CatalogUpdate::of(change) })
    }

    /// An update that gives a standby exactly the libraries with this source code.
    pub(crate) fn follow(import: ImportId, sources: VecDeque<Vec<u8>>) -> CatalogUpdate {
        let change = CatalogChange::AddLibraries(Vec::new(), OnConflict::Follow(import));
        CatalogUpdate { sources, is_restore: true, ..CatalogUpdate::of(change) }
    }

    /// Checks the client's code, unless `catalog` already has the same code. Returns false if libraries remain to be
    /// checked by another call.
    ///
    /// # Errors
    /// The error reply for invalid code, without the leading `-`.
    pub fn compile(&mut self, catalog: &Catalog, stopwatch: &Arc<dyn Stopwatch>) -> Result<bool, String> {
        match &mut self.change {
            CatalogChange::LoadScript(script) if catalog.script(&script.hash).is_none() => {
                ringdove_script::check(&script.body)?;
            }
            CatalogChange::AddLibraries(libraries, _) => {
                let until_us = stopwatch.now_us() + SLICE_US;
                let mut bytes: usize = libraries.iter().map(|library| library_bytes(library)).sum();
                while let Some(code) = self.sources.pop_front() {
                    let library = match catalog.libraries().find(|known| *known.code == *code) {
                        Some(known) => known.clone(),
                        None => ringdove_script::inspect_library(&code, stopwatch)?,
                    };
                    bytes += library_bytes(&library);
                    if bytes > PERMANENT_BYTES_MAX {
                        return Err(Refusal::Full.to_string());
                    }
                    libraries.push(Arc::new(library));
                    if stopwatch.now_us() >= until_us {
                        break;
                    }
                }
            }
            CatalogChange::Users(UserChange::Delete(names)) => {
                self.deleted = names.iter().filter(|name| catalog.user(name).is_some()).count();
            }
            _ => {}
        }
        Ok(self.sources.is_empty())
    }

    /// The change, which is complete once [`CatalogUpdate::compile`] has returned true.
    pub fn change(&self) -> &CatalogChange {
        &self.change
    }

    /// The approximate memory that the update holds.
    pub fn bytes(&self) -> usize {
        self.change.bytes() + self.sources.iter().map(Vec::len).sum::<usize>()
    }

    /// Appends the reply, after the change has been made or refused. The reply is the same in RESP2 and RESP3.
    pub fn answer(&self, refusal: Option<&Refusal>, out: &mut Vec<u8>) {
        let mut reply = ReplyWriter::new(out, Proto::default());
        match (refusal, &self.change) {
            (Some(Refusal::LibraryExists(name)), _) if self.is_restore => {
                reply.error(&format!("ERR Library {name} already exists"));
            }
            (Some(Refusal::Rule(index, error)), CatalogChange::Users(UserChange::Set(_, rules)))
                if let Some(rule) = rules.get(*index) =>
            {
                reply.error(&format!("ERR Error in ACL SETUSER modifier '{}': {error}", quoted(rule)));
            }
            (None, CatalogChange::Users(UserChange::Delete(_))) => reply.count(self.deleted as u64),
            (Some(refusal), _) => reply.error(&refusal.to_string()),
            (None, CatalogChange::LoadScript(script)) => reply.bulk(script.hash.to_string().as_bytes()),
            (None, CatalogChange::AddLibraries(libraries, _)) => match libraries.first() {
                Some(library) if !self.is_restore => reply.bulk(library.name.as_bytes()),
                _ => reply.ok(),
            },
            (None, _) => reply.ok(),
        }
    }
}

/// A rule that the catalog has refused, without any password.
fn quoted(rule: &Rule) -> String {
    let pattern =
        |sign: char, text: &[u8]| format!("{sign}{}", String::from_utf8_lossy(&text[..text.len().min(128)]));
    match rule {
        Rule::Permission(Permission::Keys(text, _)) => pattern('~', text),
        Rule::Permission(Permission::Channels(text)) => pattern('&', text),
        Rule::RemovePassword(_) | Rule::RemoveNodePassword(_) => "<(redacted)".to_owned(),
        _ => "...".to_owned(),
    }
}

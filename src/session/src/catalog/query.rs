//! The replies to the commands that read the catalog.

use ringdove_core::catalog::Catalog;
use ringdove_core::glob::glob_matches_any_case;
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::script::{Library, RunningScript, ScriptHash};
use ringdove_store::rdb;

/// The name of the only engine for functions.
const ENGINE: &[u8] = b"LUA";

/// A command that reads the catalog.
#[derive(Debug)]
pub struct CatalogQuery {
    pub(super) question: Question,
    pub(super) proto: Proto,
}

#[derive(Debug)]
pub(super) enum Question {
    /// `None` stands for an argument that is no hash.
    Exists(Vec<Option<ScriptHash>>),
    List {
        pattern: Option<Vec<u8>>,
        with_code: bool,
    },
    Dump,
    Stats(Option<RunningScript>),
}

impl CatalogQuery {
    /// Whether the reply describes the node itself, so that the node answers even if its catalog is outdated.
    pub fn is_local(&self) -> bool {
        matches!(self.question, Question::Stats(_))
    }

    /// Appends the reply. `is_cached` says whether the node has a script outside the catalog.
    pub fn answer(&self, catalog: &Catalog, is_cached: impl Fn(&ScriptHash) -> bool, out: &mut Vec<u8>) {
        let reply = &mut ReplyWriter::new(out, self.proto);
        match &self.question {
            Question::Exists(hashes) => {
                reply.array(hashes.len());
                for hash in hashes {
                    let exists = hash.is_some_and(|hash| catalog.script(&hash).is_some() || is_cached(&hash));
                    reply.count(exists.into());
                }
            }
            Question::List { pattern, with_code } => {
                let matches = |library: &&Library| {
                    pattern
                        .as_ref()
                        .is_none_or(|pattern| glob_matches_any_case(pattern, library.name.as_bytes()))
                };
                let libraries: Vec<&Library> = catalog.libraries().filter(matches).collect();
                reply.array(libraries.len());
                libraries.iter().for_each(|library| describe(library, *with_code, reply));
            }
            Question::Dump => {
                reply.bulk(&rdb::functions::encode(catalog.libraries().map(|library| &*library.code)))
            }
            Question::Stats(running) => stats(catalog, running.as_ref(), reply),
        }
    }
}

fn describe(library: &Library, with_code: bool, reply: &mut ReplyWriter<'_>) {
    reply.map(3 + usize::from(with_code));
    reply.bulk(b"library_name");
    reply.bulk(library.name.as_bytes());
    reply.bulk(b"engine");
    reply.bulk(ENGINE);
    reply.bulk(b"functions");
    reply.array(library.functions.len());
    for function in &library.functions {
        reply.map(3);
        reply.bulk(b"name");
        reply.bulk(function.name.as_bytes());
        reply.bulk(b"description");
        match &function.description {
            Some(description) => reply.bulk(description),
            None => reply.null(),
        }
        reply.bulk(b"flags");
        reply.set(function.flags.names().count());
        function.flags.names().for_each(|name| reply.simple(name));
    }
    if with_code {
        reply.bulk(b"library_code");
        reply.bulk(&library.code);
    }
}

fn stats(catalog: &Catalog, running: Option<&RunningScript>, reply: &mut ReplyWriter<'_>) {
    reply.map(2);
    reply.bulk(b"running_script");
    match running {
        None => reply.null(),
        Some(RunningScript { command, duration_ms }) => {
            reply.map(3);
            reply.bulk(b"name");
            reply.bulk(command.get(1).map_or(&[], Vec::as_slice));
            reply.bulk(b"command");
            reply.array(command.len());
            command.iter().for_each(|word| reply.bulk(word));
            reply.bulk(b"duration_ms");
            reply.count(*duration_ms);
        }
    }
    reply.bulk(b"engines");
    reply.map(1);
    reply.bulk(ENGINE);
    reply.map(2);
    reply.bulk(b"libraries_count");
    reply.count(catalog.libraries().count() as u64);
    reply.bulk(b"functions_count");
    reply.count(catalog.function_count() as u64);
}

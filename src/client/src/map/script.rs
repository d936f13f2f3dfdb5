//! Lua scripts and functions, which run atomically on the keys of a map.

use super::{BorrowKey, Caller, FromReply, Key, Map, reply};
use crate::codec::{Codec, Json};
use crate::error::Error;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use ringdove_core::ids::MapId;
use ringdove_core::resp::Reply;
use std::borrow::Cow;
use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

/// The start of the error with which a node refuses a hash that it doesn't know.
const UNKNOWN_HASH: &str = "NOSCRIPT No matching script";

/// A Lua script, to be run with [`Map::script`]. Clones are cheap.
///
/// A call sends only the script's hash. If the cluster doesn't know that hash, the call sends the source instead, so a
/// script never has to be loaded first.
///
/// ```no_run
/// # async fn run(client: ringdove_client::Client) -> Result<(), ringdove_client::Error> {
/// use ringdove_client::Script;
///
/// let add = Script::new("return redis.call('INCRBY', KEYS[1], ARGV[1])");
/// let visits = client.open::<str, ()>("visits").await?;
/// let sum: i64 = visits.script(&add).key("home").arg(&5).run().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Script {
    source: Arc<str>,
    hash: Arc<str>,
}

impl Script {
    /// Creates a script from its Lua source. The source is not checked until the script runs.
    pub fn new(source: impl Into<Arc<str>>) -> Script {
        let source = source.into();
        let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, source.as_bytes());
        let hash: String = data_encoding::HEXLOWER.encode(hash.as_ref());
        Script { source, hash: hash.into() }
    }

    /// Returns the SHA-1 hash of the source in hexadecimal, as `EVALSHA` expects it.
    pub fn hash(&self) -> &str {
        &self.hash
    }
}

#[derive(Clone, Copy, Debug)]
enum Program<'a> {
    Script(&'a Script),
    Function(&'a str),
}

/// A call of a script or a function, to which keys and arguments can be added. [`Map::script`] and [`Map::function`]
/// create it.
///
/// A call whose keys are in one slot may use every key of that slot. A call that names keys of several slots runs as a
/// distributed transaction, and may use only the named keys.
///
/// A [`Client`](crate::Client) retries a call after a failover, and the cluster applies the call only once. A call that
/// may write and names no key is not retried.
#[must_use = "the call does nothing until `run` is awaited"]
pub struct ScriptCall<'a, K: ?Sized, C, E = Json> {
    codec: &'a E,
    caller: &'a C,
    map: MapId,
    program: Program<'a>,
    is_read_only: bool,
    keys: Vec<Result<Vec<u8>, Error>>,
    args: Vec<Result<Vec<u8>, Error>>,
    types: PhantomData<fn(&K)>,
}

impl<K: Key + ?Sized, V, C: Caller, E> Map<K, V, C, E> {
    /// Prepares a call of a script. The script's commands work on the keys of this map.
    pub fn script<'a>(&'a self, script: &'a Script) -> ScriptCall<'a, K, C, E> {
        self.prepare(Program::Script(script))
    }

    /// Prepares a call of a function from one of the cluster's [`Libraries`]. The function's commands work on the keys
    /// of this map.
    pub fn function<'a>(&'a self, name: &'a str) -> ScriptCall<'a, K, C, E> {
        self.prepare(Program::Function(name))
    }

    fn prepare<'a>(&'a self, program: Program<'a>) -> ScriptCall<'a, K, C, E> {
        let (caller, map, keys, args) = (&self.caller, self.id, Vec::new(), Vec::new());
        ScriptCall {
            codec: &self.codec,
            caller,
            map,
            program,
            is_read_only: false,
            keys,
            args,
            types: PhantomData,
        }
    }
}

impl<K: Key + ?Sized, C: Caller, E> ScriptCall<'_, K, C, E> {
    /// Appends a key to `KEYS`.
    pub fn key<Q: Key + ?Sized>(mut self, key: &Q) -> Self
    where
        K: BorrowKey<Q>,
    {
        self.keys.push(key.to_bytes().map(Cow::into_owned));
        self
    }

    /// Appends an argument that Lua can interpret to `ARGV`. The argument is encoded like a key: strings and bytes stay
    /// unchanged, and integers become decimal digits.
    pub fn arg<A: Key + ?Sized>(mut self, arg: &A) -> Self {
        self.args.push(arg.to_bytes().map(Cow::into_owned));
        self
    }

    /// Appends a value to `ARGV`, encoded with the map's codec. The script can store the value, or compare it with a
    /// stored value.
    pub fn value<V>(mut self, value: &V) -> Self
    where
        E: Codec<V>,
    {
        self.args.push(self.codec.encode(value).map(Cow::into_owned));
        self
    }

    /// Makes every write of the script fail. A read-only call is never in doubt. A function must have been registered
    /// with the flag `no-writes` to be called in this way.
    pub fn read_only(mut self) -> Self {
        self.is_read_only = true;
        self
    }

    /// Runs the call, and converts its result to `T`.
    ///
    /// # Errors
    /// Returns [`Error::Script`] if the script fails, returns an error or cannot be started, and [`Error::Decode`] if
    /// its result isn't a `T`. Any other [`Error`] may also occur.
    ///
    /// # Cancel safety
    /// If the future is dropped, the script may still run.
    pub async fn run<T: FromReply>(&self) -> Result<T, Error> {
        let result = match self.program {
            Program::Function(name) => self.send("FCALL", name).await,
            Program::Script(script) => match self.send("EVALSHA", &script.hash).await {
                Err(Error::Command(text)) if text.starts_with(UNKNOWN_HASH) => {
                    self.send("EVAL", &script.source).await
                }
                result => result,
            },
        };
        // These errors normally promise that nothing was written, but a script keeps the writes that precede an error.
        T::from_reply(result.map_err(|error| match error {
            Error::Command(_) | Error::WrongType | Error::TooLarge(_) | Error::NotAuthorised(_) => {
                Error::Script(error.to_string())
            }
            error => error,
        })?)
    }

    /// Runs the call, and decodes the string that it returns with the map's codec. `nil` becomes `None`.
    ///
    /// # Errors
    /// Returns the same errors as [`run`](Self::run).
    ///
    /// # Cancel safety
    /// If the future is dropped, the script may still run.
    pub async fn run_for_value<V>(&self) -> Result<Option<V>, Error>
    where
        E: Codec<V>,
    {
        self.run::<Option<super::Raw>>().await?.map(|bytes| self.codec.decode_owned(bytes.0)).transpose()
    }

    async fn send(&self, command: &str, program: &str) -> Result<Reply, Error> {
        let command = [command, if self.is_read_only { "_RO" } else { "" }].concat();
        let key_count = self.keys.len().to_string();
        let mut args = vec![command.as_bytes(), program.as_bytes(), key_count.as_bytes()];
        for arg in self.keys.iter().chain(&self.args) {
            args.push(arg.as_deref().map_err(Error::clone)?);
        }
        self.caller.call(self.map, &args).await
    }
}

impl<K: ?Sized, C, E> fmt::Debug for ScriptCall<'_, K, C, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ScriptCall")
            .field("map", &self.map)
            .field("program", &self.program)
            .finish_non_exhaustive()
    }
}

/// A handle to the cluster's libraries of Lua functions. All nodes and all maps share the same libraries.
///
/// ```no_run
/// # async fn run(client: ringdove_client::Client) -> Result<(), ringdove_client::Error> {
/// let source = "#!lua name=counters
///     redis.register_function('bump', function(keys) return redis.call('INCR', keys[1]) end)";
/// client.libraries().replace(source).await?;
/// let sum: i64 = client.open::<str, ()>("visits").await?.function("bump").key("home").run().await?;
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Debug)]
pub struct Libraries<C> {
    caller: C,
}

impl<C: Caller> Libraries<C> {
    /// Creates a handle that runs its commands through `caller`.
    pub fn new(caller: C) -> Libraries<C> {
        Libraries { caller }
    }

    /// Loads a new library, and returns its name. The first line of `source` must be `#!lua name=NAME`.
    ///
    /// # Errors
    /// Returns [`Error::Command`] if the source is invalid, or if the library or one of its functions already exists.
    /// Any other [`Error`] may also occur.
    ///
    /// # Cancel safety
    /// If the future is dropped, the write may still take effect.
    pub async fn load(&self, source: &str) -> Result<String, Error> {
        self.load_with(&[b"FUNCTION", b"LOAD", source.as_bytes()]).await
    }

    /// Like [`load`](Self::load), but replaces a library of the same name if there is one. It is safe to repeat this
    /// call after [`Error::InDoubt`].
    ///
    /// # Errors
    /// Returns [`Error::Command`] if the source is invalid, or if another library has a function of the same name. Any
    /// other [`Error`] may also occur.
    ///
    /// # Cancel safety
    /// If the future is dropped, the write may still take effect.
    pub async fn replace(&self, source: &str) -> Result<String, Error> {
        self.load_with(&[b"FUNCTION", b"LOAD", b"REPLACE", source.as_bytes()]).await
    }

    async fn load_with(&self, args: &[&[u8]]) -> Result<String, Error> {
        reply::text(self.caller.call(MapId(0), args).await?)
    }

    /// Deletes a library with all its functions. Returns whether the library existed.
    ///
    /// # Errors
    /// Returns an [`Error`] if the command fails.
    ///
    /// # Cancel safety
    /// If the future is dropped, the write may still take effect.
    pub async fn delete(&self, name: &str) -> Result<bool, Error> {
        match self.caller.call(MapId(0), &[b"FUNCTION", b"DELETE", name.as_bytes()]).await {
            Err(Error::Command(text)) if text == "ERR Library not found" => Ok(false),
            deleted => reply::ok(deleted?).map(|()| true),
        }
    }
}

//! The sandboxed Lua interpreter.

#![forbid(unsafe_code)]

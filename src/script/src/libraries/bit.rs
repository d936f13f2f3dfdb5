//! `bit`: operations on signed 32-bit integers, with the interface of LuaBitOp.
//!
//! Luau's `bit32` cannot replace this library: it returns unsigned results, truncates fractions instead of rounding
//! them, and does not reduce shift counts modulo 32.

use mlua::{Lua, Result, Table};

use super::arguments::{Arguments, register};

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let library = lua.create_table()?;

    let unary = |name, operation: fn(i32) -> i32| {
        register(lua, &library, name, move |_, args| Ok(operation(operand(&args, 1)?)))
    };
    unary("tobit", |bits| bits)?;
    unary("bnot", |bits| !bits)?;
    unary("bswap", i32::swap_bytes)?;

    let variadic = |name, operation: fn(i32, i32) -> i32| {
        register(lua, &library, name, move |_, args| {
            // The order decides which of several bad arguments an error names.
            let mut others = (2..=args.values.len()).rev();
            others
                .try_fold(operand(&args, 1)?, |bits, position| Ok(operation(bits, operand(&args, position)?)))
        })
    };
    variadic("band", |a, b| a & b)?;
    variadic("bor", |a, b| a | b)?;
    variadic("bxor", |a, b| a ^ b)?;

    let shift = |name, operation: fn(i32, u32) -> i32| {
        register(lua, &library, name, move |_, args| {
            Ok(operation(operand(&args, 1)?, operand(&args, 2)? as u32 % 32))
        })
    };
    shift("lshift", |bits, count| bits << count)?;
    shift("rshift", |bits, count| (bits as u32 >> count) as i32)?;
    shift("arshift", |bits, count| bits >> count)?;
    shift("rol", i32::rotate_left)?;
    shift("ror", i32::rotate_right)?;

    register(lua, &library, "tohex", to_hex)?;
    Ok(library)
}

/// Rounds an argument to the nearest integer, and returns the lowest 32 bits.
fn operand(args: &Arguments<'_>, position: usize) -> Result<i32> {
    // Adding 2^52 + 2^51 moves the integer part, in two's complement, to the lowest bits of the mantissa. Unlike a cast,
    // the addition also gives the same results as Redis for numbers beyond 2^51.
    Ok((args.number(position)? + (3_u64 << 51) as f64).to_bits() as i32)
}

/// `bit.tohex(bits [, digits])`. A negative number of digits selects upper case.
fn to_hex(_: &Lua, args: Arguments<'_>) -> Result<String> {
    let bits = operand(&args, 1)?;
    let digits = if args.values.len() < 2 { 8 } else { operand(&args, 2)? };
    let mut text = if digits < 0 { format!("{bits:08X}") } else { format!("{bits:08x}") };
    Ok(text.split_off(8 - digits.unsigned_abs().min(8) as usize))
}

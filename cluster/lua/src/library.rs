//! The functions that `sandbox.lua` builds its libraries from.
//!
//! **Invariant.** No function calls back into Lua, or holds many Lua values at once: mlua panics
//! beyond 8,000. A variable number of values therefore travels as a table and a count.

use evenkeel_runtime::clock::monotonic_us;
use mlua::chunk::ChunkMode;
use mlua::{FromLuaMulti, Function, IntoLuaMulti, Lua, LuaString, Result, Table, Value};

use self::errors::CHUNK_NAME;
use crate::meter::{charge, check_size};
use crate::source::{check_limits, sha1_hex};

pub(crate) mod errors;
mod json;
mod msgpack;
mod pattern;
mod strings;
mod structs;

/// Maximum nesting of the tables that are decoded, or encoded as JSON.
const NESTING_MAX: usize = 200;

/// `redis.log` cuts a message to this many bytes.
const LOGGED_SIZE_MAX: usize = 1024;

struct Functions<'a>(&'a Lua, Table);

pub(crate) fn create(lua: &Lua) -> Result<Table> {
    let all = Functions(lua, lua.create_table()?);
    all.1.raw_set("null", Value::NULL)?;
    all.add("charge", |_, step_count: f64| charge(step_count as u64))?;
    all.add("caught", errors::caught)?;
    all.add("line", |lua, ()| Ok(errors::script_line(lua)))?;
    all.add("log", log)?;
    all.add("clock", |_, ()| Ok(monotonic_us() as f64 / 1e6))?;
    all.add("compile", compile)?;
    all.add("sha1hex", |_, text: LuaString| Ok(sha1_hex(&text.as_bytes())))?;
    all.add("find", strings::find)?;
    all.add("search", strings::search)?;
    all.add("replace", strings::replace)?;
    all.add("rep", strings::repeat)?;
    all.add("json_encode", json::encode)?;
    all.add("json_decode", json::decode)?;
    all.add("msgpack_pack", msgpack::pack)?;
    all.add("msgpack_unpack", msgpack::unpack)?;
    all.add("struct_pack", structs::pack)?;
    all.add("struct_unpack", structs::unpack)?;
    all.add("struct_size", structs::size)?;
    all.1.raw_set("bit", bit(lua)?)?;
    Ok(all.1)
}

/// mlua gives whole numbers a variant of their own, which Lua 5.1 does not have.
pub(crate) fn number_of(value: &Value) -> Option<f64> {
    value.as_number().or_else(|| value.as_integer().map(|number| number as f64))
}

fn append(output: &mut Vec<u8>, bytes: &[u8]) -> Result<()> {
    check_size(output.len() + bytes.len()).map(|()| output.extend_from_slice(bytes))
}

/// Returns the number of keys and the highest one, if all keys are positive integers.
fn array_shape(table: &Table) -> Result<Option<(usize, usize)>> {
    let mut count = 0;
    let mut highest = 0;
    for pair in table.pairs::<Value, Value>() {
        charge(1)?;
        let Value::Integer(index @ 1..) = pair?.0 else { return Ok(None) };
        (count, highest) = (count + 1, highest.max(index as usize));
    }
    Ok(Some((count, highest)))
}

/// Returns the function for `loadstring`, which has no environment yet, or the error.
fn compile(lua: &Lua, text: LuaString) -> Result<(Option<Function>, Option<String>)> {
    let text = text.as_bytes();
    charge(text.len() as u64)?;
    let compiled = check_limits(&text)
        .and_then(|()| compile_text(lua, &text).map_err(|it| errors::message_of(&it)));
    Ok((compiled.clone().ok(), compiled.err()))
}

/// The caller sets the function's environment.
pub(crate) fn compile_text(lua: &Lua, text: &[u8]) -> Result<Function> {
    // Lua 5.1 does not verify bytecode, and its parser does not protect the chunk's name from the
    // collector.
    let _name = lua.create_string(CHUNK_NAME)?;
    lua.load(text).set_name(CHUNK_NAME).set_mode(ChunkMode::Text).into_function()
}

fn log(_: &Lua, (level, text): (i64, LuaString)) -> Result<()> {
    let text = text.as_bytes();
    let text = text[..text.len().min(LOGGED_SIZE_MAX)].escape_ascii().to_string();
    match level {
        0 | 1 => tracing::debug!(text, "a script logged a message"),
        2 => tracing::info!(text, "a script logged a message"),
        3 => tracing::warn!(text, "a script logged a message"),
        _ => return Err(mlua::Error::runtime("Invalid log level.")),
    }
    Ok(())
}

/// The `bit` library, whose operands are taken modulo 2^32 and whose results are signed.
fn bit(lua: &Lua) -> Result<Table> {
    let all = Functions(lua, lua.create_table()?);
    let bits = |number: f64| number.round_ties_even() as i64 as u32;
    let unary = |name, apply: fn(u32) -> u32| all.add(name, move |_, a| Ok(apply(bits(a)) as i32));
    let binary = |name, apply: fn(u32, u32) -> u32| {
        all.add(name, move |_, (a, b)| Ok(apply(bits(a), bits(b)) as i32))
    };
    unary("tobit", |a| a)?;
    unary("bnot", |a| !a)?;
    unary("bswap", u32::swap_bytes)?;
    binary("band", |a, b| a & b)?;
    binary("bor", |a, b| a | b)?;
    binary("bxor", |a, b| a ^ b)?;
    binary("lshift", u32::wrapping_shl)?;
    binary("rshift", u32::wrapping_shr)?;
    binary("arshift", |a, b| (a as i32).wrapping_shr(b) as u32)?;
    binary("rol", u32::rotate_left)?;
    binary("ror", u32::rotate_right)?;
    all.add("tohex", move |_, (number, width): (f64, Option<f64>)| {
        let digits = format!("{:08x}", bits(number));
        let width = width.map_or(8, bits) as i32;
        let digits = &digits[8 - width.unsigned_abs().min(8) as usize..];
        Ok(if width < 0 { digits.to_uppercase() } else { digits.to_owned() })
    })?;
    Ok(all.1)
}

impl Functions<'_> {
    fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, A) -> Result<R> + 'static,
    ) -> Result<()> {
        self.1.raw_set(name, self.0.create_function(function)?)
    }
}

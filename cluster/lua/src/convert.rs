//! Converts between Lua values and RESP, by the rules of Redis.

use bytes::Bytes;
use evenkeel_wire::reply::{Reply, double_text};
use mlua::{IntoLua, Lua, LuaString, Result, Table, Value};

use crate::DEPTH_MAX;
use crate::Stop;
use crate::library::number_of;
use crate::meter::{charge, check_size, stop};

/// Status and error replies are cut to this many bytes.
const LINE_SIZE_MAX: usize = 8 * 1024;

/// What each value of a reply counts as, besides its bytes.
const VALUE_OVERHEAD: usize = 12;

/// Builds a reply, and counts its size.
struct ReplyBuilder {
    is_resp3: bool,
    size: usize,
}

/// Converts the arguments of `redis.call`. The inner error is the reply for the script.
pub(crate) fn to_command(
    words: impl ExactSizeIterator<Item = Result<Value>>,
) -> Result<std::result::Result<Vec<Bytes>, &'static str>> {
    if words.len() == 0 {
        return Ok(Err("ERR Please specify at least one argument for this redis lib call"));
    }
    let mut command = Vec::with_capacity(words.len());
    let mut size = 0;
    for word in words {
        let word: Bytes = match word? {
            Value::String(text) => Bytes::copy_from_slice(&text.as_bytes()),
            Value::Integer(number) => {
                Bytes::copy_from_slice(itoa::Buffer::new().format(number).as_bytes())
            }
            Value::Number(0.0) => Bytes::from_static(b"0"),
            Value::Number(it) if (1e-6..1e21).contains(&it.abs()) => it.to_string().into(),
            Value::Number(number) => format!("{number:e}").into(),
            _ => return Ok(Err("ERR Lua redis lib command arguments must be strings or integers")),
        };
        size += word.len();
        check_size(size)?;
        command.push(word);
    }
    Ok(Ok(command))
}

/// Converts the reply to a command.
pub(crate) fn to_value(lua: &Lua, reply: Reply, is_resp3: bool) -> Result<Value> {
    let tagged = |tag: &str, text: &str| lua.create_table_from([(tag, text)]).map(Value::Table);
    match reply {
        Reply::Simple(text) => tagged("ok", &text),
        Reply::Error(text) => tagged("err", &text),
        Reply::Integer(number) => Ok(Value::Number(number as f64)),
        Reply::Boolean(value) => Ok(Value::Boolean(value)),
        Reply::Bulk(bytes) => LuaString::wrap(bytes).into_lua(lua),
        Reply::Null | Reply::NullArray if is_resp3 => Ok(Value::Nil),
        Reply::Null | Reply::NullArray => Ok(Value::Boolean(false)),
        Reply::Double(number) if is_resp3 => {
            lua.create_table_from([("double", number)]).map(Value::Table)
        }
        Reply::Double(number) => double_text(number).into_lua(lua),
        Reply::Set(members) if is_resp3 => {
            tagged_table(lua, "set", members.into_iter().map(|it| (it, Reply::Boolean(true))))
        }
        Reply::Map(pairs) if is_resp3 => tagged_table(lua, "map", pairs.into_iter()),
        Reply::Map(pairs) => to_value(
            lua,
            Reply::Array(pairs.into_iter().flat_map(<[Reply; 2]>::from).collect()),
            false,
        ),
        Reply::Array(items) | Reply::Set(items) => {
            let table = lua.create_table_with_capacity(items.len(), 0)?;
            for (index, item) in (1..).zip(items) {
                table.raw_seti(index, to_value(lua, item, is_resp3)?)?;
            }
            Ok(Value::Table(table))
        }
        _ => Err(mlua::Error::runtime("the command's reply has no Lua type")),
    }
}

fn tagged_table(
    lua: &Lua,
    tag: &str,
    pairs: impl Iterator<Item = (Reply, Reply)>,
) -> Result<Value> {
    let table = lua.create_table()?;
    for (key, value) in pairs {
        table.raw_set(to_value(lua, key, true)?, to_value(lua, value, true)?)?;
    }
    lua.create_table_from([(tag, table)]).map(Value::Table)
}

/// Converts the value that a script returns.
pub(crate) fn to_reply(value: Value, is_resp3: bool) -> Result<Reply> {
    ReplyBuilder { is_resp3, size: 0 }.value(value, 0)
}

impl ReplyBuilder {
    fn value(&mut self, value: Value, depth: usize) -> Result<Reply> {
        charge(1)?;
        self.add(VALUE_OVERHEAD)?;
        Ok(match value {
            Value::Boolean(value) if self.is_resp3 => Reply::Boolean(value),
            Value::Boolean(true) => Reply::Integer(1),
            Value::Integer(number) => Reply::Integer(number),
            Value::Number(it) if it.abs() < i64::MAX as f64 => Reply::Integer(it as i64),
            Value::Number(_) => Reply::Integer(i64::MIN),
            Value::String(text) => Reply::Bulk(self.bytes(&text)?),
            Value::Table(_) if DEPTH_MAX <= depth => return Err(stop(Stop::Depth)),
            Value::Table(table) => self.table(&table, depth + 1)?,
            _ => Reply::Null,
        })
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<Reply> {
        Ok(if let Value::String(text) = table.raw_get("err")? {
            Reply::Error(self.line(&text)?)
        } else if let Value::String(text) = table.raw_get("ok")? {
            Reply::Simple(self.line(&text)?.into())
        } else if let Some(number) = number_of(&table.raw_get("double")?) {
            Reply::Double(number)
        } else if let Value::String(text) = table.raw_get("big_number")? {
            big_number(self.line(&text)?)
        } else if let Value::Table(fields) = table.raw_get("verbatim_string")?
            && let Value::String(format) = fields.raw_get("format")?
            && let Value::String(text) = fields.raw_get("string")?
        {
            let format = [0, 1, 2].map(|at| format.as_bytes().get(at).copied().unwrap_or(b' '));
            Reply::Verbatim { format, text: self.bytes(&text)? }
        } else if let Value::Table(map) = table.raw_get("map")? {
            let pairs = map.pairs().map(|pair| {
                let (key, value) = pair?;
                Ok((self.value(key, depth)?, self.value(value, depth)?))
            });
            Reply::Map(pairs.collect::<Result<_>>()?)
        } else if let Value::Table(set) = table.raw_get("set")? {
            let members = set.pairs::<Value, Value>().map(|pair| self.value(pair?.0, depth));
            Reply::Set(members.collect::<Result<_>>()?)
        } else {
            let items = table.sequence_values().map(|item| self.value(item?, depth));
            Reply::Array(items.collect::<Result<_>>()?)
        })
    }

    fn bytes(&mut self, text: &LuaString) -> Result<Bytes> {
        let bytes = text.as_bytes();
        self.add(bytes.len()).map(|()| Bytes::copy_from_slice(&bytes))
    }

    fn line(&mut self, text: &LuaString) -> Result<String> {
        let bytes = text.as_bytes();
        let line = String::from_utf8_lossy(&bytes[..bytes.len().min(LINE_SIZE_MAX)]);
        self.add(line.len()).map(|()| line.replace(['\r', '\n'], " "))
    }

    fn add(&mut self, size: usize) -> Result<()> {
        self.size += size;
        check_size(self.size)
    }
}

fn big_number(text: String) -> Reply {
    let digits = text.strip_prefix('-').unwrap_or(&text);
    let is_number = !digits.is_empty() && digits.bytes().all(|it| it.is_ascii_digit());
    if is_number { Reply::BigNumber(text) } else { Reply::Bulk(text.into()) }
}

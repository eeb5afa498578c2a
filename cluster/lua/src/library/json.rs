//! `cjson`. Its strings are bytes, which `serde_json` would refuse unless they are UTF-8.

use mlua::{Error, Lua, LuaString, Result, Table, Value};

use super::{NESTING_MAX, append, array_shape, number_of};
use crate::meter::charge;

/// The bytes that have a short escape sequence, and the letter of each.
const ESCAPED: &[u8; 8] = b"\"\\/\x08\x0c\n\r\t";
const ESCAPES: &[u8; 8] = b"\"\\/bfnrt";

/// The significant digits with which Lua formats a number.
const PRECISION_MAX: usize = 14;

struct Settings {
    /// An excessively sparse array becomes an object.
    converts_sparse: bool,
    /// An array is excessively sparse if it is longer than `sparse_safe`, and than this many times its items.
    sparse_ratio: usize,
    sparse_safe: usize,
    encode_depth_max: usize,
    decode_depth_max: usize,
    precision: usize,
    /// Whether NaN and the infinities are encoded. With `None` they become `null`.
    encodes_invalid: Option<bool>,
    decodes_invalid: bool,
}

struct Encoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    output: Vec<u8>,
}

struct Decoder<'a> {
    lua: &'a Lua,
    settings: Settings,
    size: usize,
    rest: &'a [u8],
}

pub(super) fn encode(lua: &Lua, (value, settings): (Value, Option<Table>)) -> Result<LuaString> {
    let mut encoder = Encoder { lua, settings: Settings::of(settings)?, output: Vec::new() };
    encoder.value(value, 0)?;
    lua.create_string(encoder.output)
}

pub(super) fn decode(lua: &Lua, (text, settings): (LuaString, Option<Table>)) -> Result<Value> {
    let text = text.as_bytes();
    let mut decoder =
        Decoder { lua, settings: Settings::of(settings)?, size: text.len(), rest: &text };
    let value = decoder.value(0)?;
    if decoder.rest.trim_ascii().is_empty() { Ok(value) } else { Err(decoder.expected("the end")) }
}

impl Settings {
    const DEFAULT: Settings = Settings {
        converts_sparse: false,
        sparse_ratio: 2,
        sparse_safe: 10,
        encode_depth_max: NESTING_MAX,
        decode_depth_max: NESTING_MAX,
        precision: PRECISION_MAX,
        encodes_invalid: Some(false),
        decodes_invalid: true,
    };

    /// Reads a table like `JSON_DEFAULTS` in `sandbox.lua`.
    fn of(table: Option<Table>) -> Result<Settings> {
        let Some(table) = table else { return Ok(Settings::DEFAULT) };
        let arguments = |name: &str| table.get::<Table>(name);
        let sparse = arguments("encode_sparse_array")?;
        Ok(Settings {
            converts_sparse: sparse.get(1)?,
            sparse_ratio: sparse.get(2)?,
            sparse_safe: sparse.get(3)?,
            encode_depth_max: NESTING_MAX.min(arguments("encode_max_depth")?.get(1)?),
            decode_depth_max: NESTING_MAX.min(arguments("decode_max_depth")?.get(1)?),
            precision: arguments("encode_number_precision")?.get(1)?,
            encodes_invalid: arguments("encode_invalid_numbers")?.get::<Value>(1)?.as_boolean(),
            decodes_invalid: arguments("decode_invalid_numbers")?.get(1)?,
        })
    }
}

impl Encoder<'_> {
    fn value(&mut self, value: Value, depth: usize) -> Result<()> {
        charge(1)?;
        match value {
            Value::Nil | Value::LightUserData(_) => self.put(b"null"),
            Value::Boolean(value) => self.put(if value { b"true" } else { b"false" }),
            Value::Number(it) if !it.is_finite() => match self.settings.encodes_invalid {
                Some(false) => Err(refusal("number", "must not be NaN or Inf")),
                Some(true) => self.put(it.to_string().to_lowercase().as_bytes()),
                None => self.put(b"null"),
            },
            _ if self.settings.precision < PRECISION_MAX
                && let Some(number) = number_of(&value) =>
            {
                self.put(rounded(number, self.settings.precision).as_bytes())
            }
            Value::Integer(_) | Value::Number(_) => {
                self.put(&self.lua.unpack::<LuaString>(value)?.as_bytes())
            }
            Value::String(text) => self.string(&text),
            Value::Table(_) if self.settings.encode_depth_max <= depth => {
                Err(refusal("table", "excessive nesting"))
            }
            Value::Table(table) => self.table(&table, depth + 1),
            other => Err(refusal(other.type_name(), "type not supported")),
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        let Settings { converts_sparse, sparse_ratio, sparse_safe, .. } = self.settings;
        let is_sparse = |count: usize, length: usize| {
            sparse_ratio != 0 && sparse_safe.max(sparse_ratio * count) < length
        };
        if let Some((count @ 1.., length)) = array_shape(table)?
            && !(converts_sparse && is_sparse(count, length))
        {
            if is_sparse(count, length) {
                return Err(refusal("table", "excessively sparse array"));
            }
            for index in 1..=length {
                self.put(if index == 1 { b"[" } else { b"," })?;
                self.value(table.raw_get(index)?, depth)?;
            }
            return self.put(b"]");
        }
        self.put(b"{")?;
        for (index, pair) in table.pairs::<Value, Value>().enumerate() {
            let (key, value) = pair?;
            let kind = key.type_name();
            let invalid = || refusal(kind, "table key must be a number or string");
            self.put(if index == 0 { b"" } else { b"," })?;
            self.string(&self.lua.coerce_string(key)?.ok_or_else(invalid)?)?;
            self.put(b":")?;
            self.value(value, depth)?;
        }
        self.put(b"}")
    }

    fn string(&mut self, text: &LuaString) -> Result<()> {
        let is_special = |byte: &u8| matches!(byte, ..b' ' | 0x7f | b'"' | b'\\' | b'/');
        self.put(b"\"")?;
        for part in text.as_bytes().split_inclusive(is_special) {
            charge(1)?;
            let special = part.last().copied().filter(is_special);
            self.put(&part[..part.len() - usize::from(special.is_some())])?;
            let Some(byte) = special else { break };
            match ESCAPED.iter().position(|it| *it == byte) {
                Some(index) => self.put(&[b'\\', ESCAPES[index]]),
                None => self.put(format!("\\u{byte:04x}").as_bytes()),
            }?;
        }
        self.put(b"\"")
    }

    fn put(&mut self, bytes: &[u8]) -> Result<()> {
        append(&mut self.output, bytes)
    }
}

impl<'a> Decoder<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        charge(1)?;
        if self.accept(b'[') {
            return self.table(b']', depth + 1);
        } else if self.accept(b'{') {
            return self.table(b'}', depth + 1);
        } else if self.accept(b'"') {
            return self.string();
        }
        match self.take_while(|byte| byte.is_ascii_alphanumeric() || b"+-.".contains(&byte)) {
            b"null" => Ok(Value::NULL),
            b"true" => Ok(Value::Boolean(true)),
            b"false" => Ok(Value::Boolean(false)),
            word => {
                let number = str::from_utf8(word).ok().and_then(|word| word.parse().ok());
                let is_valid = matches!(
                    word.strip_prefix(b"-").unwrap_or(word),
                    [b'0'] | [b'0', b'.' | b'e' | b'E', ..] | [b'1'..=b'9', ..]
                );
                number
                    .filter(|_| is_valid || self.settings.decodes_invalid)
                    .map(Value::Number)
                    .ok_or_else(|| self.expected("value"))
            }
        }
    }

    fn table(&mut self, end: u8, depth: usize) -> Result<Value> {
        if self.settings.decode_depth_max < depth {
            return Err(Error::runtime("Found too many nested data structures"));
        }
        let table = self.lua.create_table()?;
        let mut count = 0;
        while !self.accept(end) {
            if 0 < count {
                self.expect(b',', "comma")?;
            }
            count += 1;
            let mut key = Value::Integer(count);
            if end == b'}' {
                self.expect(b'"', "object key string")?;
                key = self.string()?;
                self.expect(b':', "colon")?;
            }
            table.raw_set(key, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn string(&mut self) -> Result<Value> {
        let mut text = Vec::new();
        loop {
            charge(1)?;
            text.extend_from_slice(self.take_while(|byte| byte != b'"' && byte != b'\\'));
            if self.accept(b'"') {
                return self.lua.create_string(text).map(Value::String);
            }
            let letter = char::decode_utf16(std::iter::from_fn(|| self.escape())).next();
            let Some(Ok(letter)) = letter else { return Err(self.expected("string end")) };
            text.extend_from_slice(letter.encode_utf8(&mut [0; 4]).as_bytes());
        }
    }

    /// Reads an escape sequence as a UTF-16 code unit.
    fn escape(&mut self) -> Option<u16> {
        match self.rest.split_off(..2)? {
            b"\\u" => self.rest.split_off(..4)?.iter().try_fold(0, |unit: u16, digit| {
                Some(unit << 4 | char::from(*digit).to_digit(16)? as u16)
            }),
            [b'\\', letter] => Some(ESCAPED[ESCAPES.iter().position(|it| it == letter)?].into()),
            _ => None,
        }
    }

    fn take_while(&mut self, is_wanted: impl Fn(u8) -> bool) -> &'a [u8] {
        let size = self.rest.iter().take_while(|byte| is_wanted(**byte)).count();
        self.rest.split_off(..size).unwrap_or_default()
    }

    fn accept(&mut self, byte: u8) -> bool {
        self.rest = self.rest.trim_ascii_start();
        self.rest.first() == Some(&byte) && self.rest.split_off_first().is_some()
    }

    fn expect(&mut self, byte: u8, name: &str) -> Result<()> {
        if self.accept(byte) { Ok(()) } else { Err(self.expected(name)) }
    }

    fn expected(&self, name: &str) -> Error {
        let position = self.size - self.rest.len() + 1;
        Error::runtime(format!("Expected {name} but found invalid token at character {position}"))
    }
}

/// Formats a finite number with this many significant digits, as `%g` does in C.
fn rounded(number: f64, precision: usize) -> String {
    let text = format!("{number:.*e}", precision - 1);
    let (digits, exponent) = text.split_once('e').expect("the format has an exponent");
    let [whole, digits, exponent] =
        [&text[..], digits, exponent].map(|it| it.parse::<f64>().expect("it was a number"));
    if (-4.0..precision as f64).contains(&exponent) {
        whole.to_string()
    } else {
        format!("{digits}e{exponent:+03}")
    }
}

fn refusal(kind: &str, reason: &str) -> Error {
    Error::runtime(format!("Cannot serialise {kind}: {reason}"))
}

//! A `DUMP` payload: a value type, the value, the RDB version (2 bytes) and a CRC-64 (8 bytes).

use std::io::Read;

use crate::encoding::{Dialect, Encoding};
use crate::error::{Cause, Result, check};
use crate::file::REDIS_KEY_METADATA;
use crate::header::VALKEY_VERSION;
use crate::input::{FOOTER_BYTES, Input};
use crate::reader::Reader;
use crate::{Error, Key, Kind, Skip, Visitor, module, value};

const BUFFER_BYTES: usize = 512;

/// Reads the reply of `DUMP` as the value of `key`.
///
/// `input` must end where the payload ends and should be buffered. It is consumed to its end unless
/// it fails or the visitor stops. The checksum is verified before `End` or `Skipped`. Any RDB
/// version is accepted, and a value of an unknown type is skipped.
pub fn read_dump(mut input: impl Read, key: Key, visitor: &mut impl Visitor) -> Result<(), Error> {
    let mut reader = Reader::new(Input::new(&mut input, BUFFER_BYTES), visitor);
    read(&mut reader, key).map_err(|cause| reader.into_error(cause))
}

/// Like `read_dump`, but skips a string value over `value_bytes_max`, and fails if the compressed parts expand to far
/// more than the elements in them.
pub fn read_bounded_dump(
    mut payload: &[u8],
    value_bytes_max: u64,
    visitor: &mut impl Visitor,
) -> Result<(), Error> {
    let mut reader = Reader::new(Input::new(&mut payload, BUFFER_BYTES), visitor);
    reader.bound(value_bytes_max);
    read(&mut reader, Key::new(0, Vec::new(), None)).map_err(|cause| reader.into_error(cause))
}

fn read(reader: &mut Reader<'_>, key: Key) -> Result<()> {
    reader.set_key_for_errors(&key.name);
    let code = match read_type(reader) {
        Err(cause @ Cause::Corrupt(_)) => return reader.input.skip_to_end().and(Err(cause)),
        other => other?,
    };
    // The version follows the value, so the dialect is assumed here and verified below. Only
    // release candidates of Redis wrote types 22 and 23.
    let encoding = Encoding::of(code, if code <= 23 { Dialect::Valkey } else { Dialect::Redis });
    let kind = encoding.map_or(Kind::Other, Encoding::kind);
    reader.begin(key, kind)?;
    let decoded = match encoding {
        Some(Encoding::Module | Encoding::OldModule) => {
            module::read_name(reader).map(|name| reader.skip_value(Skip::Module(name)))
        }
        Some(encoding) if kind != Kind::Other => value::read(reader, encoding),
        _ => {
            reader.skip_value(Skip::UnknownType(code));
            Ok(())
        }
    };
    if let Err(Cause::Io(_) | Cause::Stopped) = decoded {
        return decoded;
    }
    let rest = reader.input.skip_to_end()?;
    let is_intact = reader.input.has_valid_checksum(&[]);
    if is_intact && Encoding::of(code, dialect(&reader.input)) != encoding {
        reader.skip_value(Skip::UnknownType(code));
        return reader.end();
    }
    decoded?;
    if rest < FOOTER_BYTES as u64 {
        return Err(Cause::Truncated);
    }
    if !is_intact {
        return Err(Cause::Checksum);
    }
    check(kind == Kind::Other || rest == FOOTER_BYTES as u64, "trailing bytes follow the value")?;
    reader.end()
}

fn read_type(reader: &mut Reader<'_>) -> Result<u8> {
    match reader.input.byte()? {
        REDIS_KEY_METADATA => module::skip_key_metadata(reader).and_then(|()| reader.input.byte()),
        code => Ok(code),
    }
}

fn dialect(input: &Input<'_>) -> Dialect {
    let [low, high, ..] = input.footer();
    if u16::from_le_bytes([low, high]) >= VALKEY_VERSION { Dialect::Valkey } else { Dialect::Redis }
}

//! Decodes one value into elements. [`Encoding`] describes the layouts.

use crate::encoding::{ARRAY_TYPE, Encoding, FieldExpiry};
use crate::error::{Cause, Result, check};
use crate::packed::{Format, Item, Items};
use crate::reader::Reader;
use crate::{Element, Kind, Skip, module, stream, template};

pub(crate) fn read(reader: &mut Reader<'_>, encoding: Encoding) -> Result<()> {
    match encoding {
        Encoding::String => reader.value().and_then(|bytes| reader.emit(Element::Bytes(bytes))),
        Encoding::Strings(_) => reader.repeat(read_string),
        Encoding::SortedSet { has_text_scores } => {
            reader.repeat(|reader| read_scored(reader, has_text_scores))
        }
        Encoding::Hash(expiry) => read_hash(reader, expiry),
        Encoding::Packed(Kind::Hash, format) => read_packed(reader, format, packed_field),
        Encoding::Packed(Kind::SortedSet, format) => read_packed(reader, format, packed_scored),
        Encoding::Packed(_, format) => read_packed(reader, format, packed_bytes),
        Encoding::ExpiringListpack { has_earliest } => {
            if has_earliest {
                reader.time()?;
            }
            read_packed(reader, Format::Listpack, packed_expiring_field)
        }
        Encoding::CompactHash { has_names, is_packed } => {
            template::read_hash(reader, has_names, is_packed)
        }
        Encoding::Quicklist => {
            reader.repeat(|reader| read_packed(reader, Format::Ziplist, packed_bytes))
        }
        Encoding::TaggedQuicklist => reader.repeat(|reader| match reader.length()? {
            1 => read_string(reader),
            2 => read_packed(reader, Format::Listpack, packed_bytes),
            _ => Err(Cause::Corrupt("a quicklist node has an unknown tag")),
        }),
        Encoding::Stream { version } => stream::read(reader, version),
        Encoding::Module => {
            let name = module::read_name(reader)?;
            reader.skip_value(Skip::Module(name));
            module::skip_data(reader)
        }
        Encoding::OldModule => Err(Cause::OldModule(module::read_name(reader)?)),
        Encoding::Array => skip_array(reader),
    }
}

fn read_string(reader: &mut Reader<'_>) -> Result<()> {
    let bytes = reader.string()?;
    reader.emit(Element::Bytes(bytes))
}

fn read_scored(reader: &mut Reader<'_>, has_text_score: bool) -> Result<()> {
    let member = reader.string()?;
    let score = if has_text_score {
        match reader.input.byte()? {
            253 => f64::NAN,
            254 => f64::INFINITY,
            255 => f64::NEG_INFINITY,
            size => parse_score(&reader.input.bytes(size.into())?),
        }
    } else {
        f64::from_le_bytes(reader.input.array()?)
    };
    reader.emit(scored(member, score)?)
}

fn read_hash(reader: &mut Reader<'_>, expiry: FieldExpiry) -> Result<()> {
    let earliest = if expiry == FieldExpiry::Relative { reader.time()?.unwrap_or(0) } else { 0 };
    reader.repeat(|reader| {
        let leading = match expiry {
            FieldExpiry::Absolute => Some(reader.length()?).filter(|ms| *ms != 0),
            FieldExpiry::Relative => {
                reader.length()?.checked_sub(1).map(|distance| earliest.wrapping_add(distance))
            }
            FieldExpiry::Absent | FieldExpiry::Trailing => None,
        };
        let name = reader.string()?;
        let value = reader.string()?;
        let expires_at_ms = if expiry == FieldExpiry::Trailing { reader.time()? } else { leading };
        reader.emit(Element::Field { name, value, expires_at_ms })
    })
}

/// An array has a count, an optional insert position, and elements of index, tag and data.
fn skip_array(reader: &mut Reader<'_>) -> Result<()> {
    reader.skip_value(Skip::UnknownType(ARRAY_TYPE));
    let count = reader.length()?;
    if reader.length()? != 0 {
        reader.skip_lengths(1)?;
    }
    (0..count).try_for_each(|_| {
        reader.skip_lengths(1)?;
        match reader.length()? {
            0 | 3 => reader.skip_string(),
            1 | 2 => reader.input.skip(8),
            _ => Err(Cause::Corrupt("an array element has an unknown tag")),
        }
    })
}

fn read_packed(
    reader: &mut Reader<'_>,
    format: Format,
    decode: fn(&mut Items<'_>) -> Result<Element>,
) -> Result<()> {
    let bytes = reader.string()?;
    if reader.is_skipping() {
        return Ok(());
    }
    let mut items = Items::new(format, &bytes)?;
    while items.has_more()? {
        reader.emit(decode(&mut items)?)?;
    }
    Ok(())
}

fn packed_bytes(items: &mut Items<'_>) -> Result<Element> {
    items.bytes().map(Element::Bytes)
}

fn packed_field(items: &mut Items<'_>) -> Result<Element> {
    Ok(Element::Field { name: items.bytes()?, value: items.bytes()?, expires_at_ms: None })
}

fn packed_expiring_field(items: &mut Items<'_>) -> Result<Element> {
    let name = items.bytes()?;
    let value = items.bytes()?;
    let ms = items.integer()?;
    Ok(Element::Field { name, value, expires_at_ms: (ms != 0).then_some(ms) })
}

fn packed_scored(items: &mut Items<'_>) -> Result<Element> {
    let member = items.bytes()?;
    match items.item()? {
        Item::Integer(score) => scored(member, score as f64),
        Item::Bytes(text) => scored(member, parse_score(text)),
    }
}

fn parse_score(text: &[u8]) -> f64 {
    str::from_utf8(text).ok().and_then(|text| text.parse().ok()).unwrap_or(f64::NAN)
}

fn scored(member: Vec<u8>, score: f64) -> Result<Element> {
    check(!score.is_nan(), "a score is not a number")?;
    Ok(Element::Scored { member, score })
}

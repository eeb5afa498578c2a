//! The compact hashes of Redis 8.10, which keep their field names in a *template* that many keys share.
//!
//! | Part | Layout |
//! | --- | --- |
//! | template in a file | its id, a count, that many names |
//! | names in a payload | 0 and a listpack; or 1, a count and that many names |
//! | packed values | a listpack of the template's id and the values |
//! | other values | in a file the template's id; then one string for each name |

use std::collections::BTreeMap;
use std::rc::Rc;

use crate::Element;
use crate::error::{Cause, Result, check};
use crate::packed::{Format, Items};
use crate::reader::Reader;

/// Bound the memory of one template, and that of all in a file.
const TEMPLATE_BYTES_MAX: usize = 16 << 20;
const TOTAL_BYTES_MAX: usize = 256 << 20;
const TEMPLATE_OVERHEAD: usize = 128;

const TOO_LARGE: &str = "the field names of compact hashes are too large";

/// The templates of a file, by id.
#[derive(Default)]
pub(crate) struct Templates {
    by_id: BTreeMap<u64, Rc<Template>>,
    size: usize,
}

#[derive(Default)]
struct Template {
    names: Vec<u8>,
    ends: Vec<u32>,
}

pub(crate) fn read_record(reader: &mut Reader<'_>) -> Result<()> {
    let id = reader.length()?;
    let template = Template::read_strings(reader)?;

    let templates = &mut reader.templates;
    templates.size += TEMPLATE_OVERHEAD + template.size();
    check(templates.size <= TOTAL_BYTES_MAX, TOO_LARGE)?;
    check(templates.by_id.insert(id, Rc::new(template)).is_none(), "two hash templates have one id")
}

/// With `has_names`, the value starts with its template.
pub(crate) fn read_hash(reader: &mut Reader<'_>, has_names: bool, is_packed: bool) -> Result<()> {
    // The names tell where the value ends.
    let read_names = |reader: &mut Reader<'_>| Template::read_any(reader).map(Rc::new);
    let own = has_names.then(|| reader.without_skipping(read_names)).transpose()?;
    if is_packed {
        return read_packed_values(reader, own);
    }

    let template = match own {
        Some(template) => template,
        None => reader.length().and_then(|id| reader.templates.get(id))?,
    };
    template.names().try_for_each(|name| {
        let value = reader.string()?;
        reader.emit(Element::Field { name: name.to_vec(), value, expires_at_ms: None })
    })
}

fn read_packed_values(reader: &mut Reader<'_>, own: Option<Rc<Template>>) -> Result<()> {
    let bytes = reader.string()?;
    if reader.is_skipping() {
        return Ok(());
    }

    let mut items = Items::new(Format::Listpack, &bytes)?;
    let id = items.integer()?;
    let template = own.map_or_else(|| reader.templates.get(id), Ok)?;
    for name in template.names() {
        check(items.has_more()?, "a compact hash has fewer values than fields")?;
        reader.emit(Element::Field {
            name: name.to_vec(),
            value: items.bytes()?,
            expires_at_ms: None,
        })?;
    }
    check(!items.has_more()?, "a compact hash has more values than fields")
}

impl Templates {
    fn get(&self, id: u64) -> Result<Rc<Template>> {
        self.by_id
            .get(&id)
            .cloned()
            .ok_or(Cause::Corrupt("a compact hash names an unknown template"))
    }
}

impl Template {
    fn read_any(reader: &mut Reader<'_>) -> Result<Template> {
        match reader.length()? {
            0 => Template::read_listpack(reader),
            1 => Template::read_strings(reader),
            _ => Err(Cause::Corrupt("the names of a compact hash have an unknown format")),
        }
    }

    fn read_listpack(reader: &mut Reader<'_>) -> Result<Template> {
        let bytes = reader.string()?;
        check(!reader.is_skipping(), TOO_LARGE)?;

        let mut items = Items::new(Format::Listpack, &bytes)?;
        let mut template = Template::default();
        while items.has_more()? {
            template.add(&items.bytes()?)?;
        }
        Ok(template)
    }

    fn read_strings(reader: &mut Reader<'_>) -> Result<Template> {
        let mut template = Template::default();
        reader.repeat(|reader| template.add(&reader.string()?))?;
        check(!reader.is_skipping(), TOO_LARGE)?;
        Ok(template)
    }

    fn add(&mut self, name: &[u8]) -> Result<()> {
        check(self.size() + name.len() <= TEMPLATE_BYTES_MAX, TOO_LARGE)?;
        self.names.extend_from_slice(name);
        self.ends.push(self.names.len() as u32);
        Ok(())
    }

    fn size(&self) -> usize {
        self.names.len() + size_of_val(&self.ends[..])
    }

    fn names(&self) -> impl Iterator<Item = &[u8]> {
        let starts = [0].into_iter().chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, end)| &self.names[start as usize..*end as usize])
    }
}

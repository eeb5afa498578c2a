//! The internal commands with which a node reads and sets a string that exceeds one request.

use bytes::Bytes;
use evenkeel_wire::arguments::List;
use evenkeel_wire::command::{CommandError, options};
use evenkeel_wire::reply::Reply;
use prost::Message as _;

use super::arguments::{argument, at_least};
use super::strings::{self, NewValue};
use super::{ADDS, READS, spec};
use crate::command::properties::{NO_TOUCH, PROCESSES_STRINGS, RETURNS_PAGE, RETURNS_STRINGS};
use crate::command::registry::{Action, DataCommand, Handler};
use crate::diagnostics::observe::digest;
use crate::evaluation::{EvalResult, Evaluation, Seen};
use crate::types::bitmap::Operator;
use crate::types::collection::each;
use crate::types::collection::sparse_string::DIRECTORY_SPAN;
use crate::types::string::StringValue;

pub(crate) const PAGE_SIZE: usize = DIRECTORY_SPAN;
/// The most bytes of an encoded `StringPage`.
pub(crate) const ENCODED_PAGE_SIZE_MAX: usize = PAGE_SIZE + 32;

/// `operator start key…`: replies with a `StringPage` of the strings, which are combined as in `BITOP`.
pub(in crate::command) static STRING_PAGE: DataCommand =
    row("\0stringpage", -4, READS, string_page)
        .keys(3, -1)
        .with(PROCESSES_STRINGS | RETURNS_STRINGS | RETURNS_PAGE | NO_TOUCH);
/// `key transfer-key options…`: `SET` with the value of the transfer key, which is deleted if it is used.
pub(in crate::command) static SET_FROM: DataCommand =
    row("\0setfrom", -3, ADDS, set_from).keys(1, 2).with(RETURNS_STRINGS);

/// Up to `PAGE_SIZE` bytes of some strings.
#[derive(Clone, PartialEq, prost::Message)]
pub(crate) struct StringPage {
    /// The sum of their whole sizes.
    #[prost(uint64, tag = "1")]
    pub(crate) size: u64,
    /// That of the first string; see `stamp_of`.
    #[prost(fixed64, optional, tag = "2")]
    pub(crate) stamp: Option<u64>,
    /// Zeros at the end may be left out.
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) bytes: Bytes,
}

impl StringPage {
    pub(crate) fn of_reply(reply: Reply) -> Option<StringPage> {
        let Reply::Bulk(bytes) = reply else { return None };
        StringPage::decode(bytes).ok().filter(|page| page.bytes.len() <= PAGE_SIZE)
    }
}

/// Returns a number that changes with the bytes of a string that was opened, or `None` if it is absent.
pub(super) fn stamp_of(
    evaluation: &Evaluation<'_, '_>,
    key: &[u8],
    string: &StringValue<'_, '_>,
) -> Option<u64> {
    // Each change of the bytes changes the root, and one of the TTL does not.
    let Seen::Present { value, .. } = evaluation.view.get(key) else { return None };
    string.exists.then(|| digest(0, value))
}

const fn row(name: &'static str, arity: i8, flags: u16, handler: Handler) -> DataCommand {
    let spec = spec("string", name, arity, flags, ("", ""));
    DataCommand::new(spec, Action::OnKeys(handler))
}

fn string_page<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let operator = Operator::named(argument(arguments, 0)?).ok_or(CommandError::Syntax)?;
    let start = at_least(arguments, 1, 0, "ERR invalid page")?;
    let strings = each(arguments.skip(2).iter(), |key| evaluation.open_string(key))?;

    let stored_ends = each(&strings, |string| {
        let pieces = string.pieces(start..start + PAGE_SIZE)?;
        Ok(pieces.last().map_or(start, |(offset, bytes)| offset + bytes.len()))
    })?;
    let mut bytes = operator.begin(stored_ends.into_iter().fold(start, usize::max) - start);
    operator.add_strings(&mut bytes, start, &strings)?;

    let page = StringPage {
        size: strings.iter().map(|string| string.size() as u64).sum(),
        stamp: stamp_of(evaluation, argument(arguments, 2)?, &strings[0]),
        bytes: bytes.into(),
    };
    Ok(Reply::Bulk(page.encode_to_vec().into()))
}

fn set_from<'a>(evaluation: &mut Evaluation<'_, 'a>, arguments: List<'a>) -> EvalResult<'a> {
    let key = argument(arguments, 0)?;
    let value = NewValue::OfTransferKey(argument(arguments, 1)?);
    let (options, expected) = options::set_options("set", arguments.skip(2))?;
    strings::set_if_equal(evaluation, (key, value), options, expected)
}

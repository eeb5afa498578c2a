//! Parses string commands such as `GET` and `SET`.

use super::{Args, is_keyword};
use crate::command::{Command, CommandError, Deadline, Expiry, SetCondition, SetOptions};
use crate::number::{parse_float, parse_integer};
use crate::table::Name;

/// Upper bound for the wall clock: the end of the year 9999. Relative expiry times are limited so
/// that adding this value cannot overflow.
const CLOCK_MS_MAX: i64 = 253_402_300_799_999;

pub(super) fn parse<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    let key = args.key(1)?;
    Ok(match args.info.id {
        Name::Get => Command::Get { key },
        Name::Set => Command::Set { key, value: args.arg(2)?, options: set_options(args)? },
        Name::Incr => Command::IncrBy { key, delta: 1 },
        Name::Decr => Command::IncrBy { key, delta: -1 },
        Name::IncrBy => Command::IncrBy { key, delta: args.integer(2)? },
        Name::DecrBy => Command::IncrBy { key, delta: negated(args.integer(2)?)? },
        Name::IncrByFloat => {
            let delta = args.arg(2)?;
            parse_float(delta).ok_or(CommandError::NotFloat)?;
            Command::IncrByFloat { key, delta }
        }
        Name::MGet => Command::MGet { keys: args.keys(1)? },
        Name::MSet => Command::MSet { pairs: pairs(args)? },
        Name::MSetNx => Command::MSetNx { pairs: pairs(args)? },
        Name::SetNx => Command::SetNx { key, value: args.arg(2)? },
        Name::SetEx | Name::PSetEx => {
            let unit = if args.info.id == Name::SetEx { Unit::Seconds } else { Unit::Ms };
            let deadline = positive_deadline(args, 2, unit, false)?;
            let options = SetOptions { expiry: Expiry::At(deadline), ..SetOptions::default() };
            Command::Set { key, value: args.arg(3)?, options }
        }
        Name::GetSet => {
            let options = SetOptions { get: true, ..SetOptions::default() };
            Command::Set { key, value: args.arg(2)?, options }
        }
        Name::GetDel => Command::GetDel { key },
        Name::GetEx => Command::GetEx { key, expiry: getex_expiry(args)? },
        Name::Append => Command::Append { key, value: args.arg(2)? },
        Name::StrLen => Command::StrLen { key },
        Name::GetRange | Name::SubStr => {
            Command::GetRange { key, start: args.integer(2)?, end: args.integer(3)? }
        }
        Name::SetRange => {
            let offset = u64::try_from(args.integer(2)?)
                .map_err(|_| CommandError::Other("ERR offset is out of range"))?;
            Command::SetRange { key, offset, value: args.arg(3)? }
        }
        other => unreachable!("{other:?} belongs to another command group"),
    })
}

#[derive(Clone, Copy)]
pub(super) enum Unit {
    Seconds,
    Ms,
}

/// Converts `number`, in `unit`, to an expiry time. It counts from the Unix epoch if `absolute` is
/// set, and otherwise from now.
pub(super) fn deadline(
    args: Args<'_>,
    number: i64,
    unit: Unit,
    absolute: bool,
) -> Result<Deadline, CommandError> {
    let invalid = CommandError::InvalidExpire { command: args.info.name };
    let ms = match unit {
        Unit::Seconds => number.checked_mul(1000),
        Unit::Ms => Some(number),
    };
    match (ms, absolute) {
        (Some(ms), true) => Ok(Deadline::AtMs(ms)),
        (Some(ms), false) if ms <= i64::MAX - CLOCK_MS_MAX => Ok(Deadline::InMs(ms)),
        (Some(_) | None, _) => Err(invalid),
    }
}

/// Like `deadline`, but parses the argument at `index` and requires it to be positive.
fn positive_deadline(
    args: Args<'_>,
    index: usize,
    unit: Unit,
    absolute: bool,
) -> Result<Deadline, CommandError> {
    let number = parse_integer(args.value(index)?).ok_or(CommandError::NotInteger)?;
    if number <= 0 {
        return Err(CommandError::InvalidExpire { command: args.info.name });
    }
    deadline(args, number, unit, absolute)
}

/// Parses the option at `index` and its value, if the option is `EX`, `PX`, `EXAT` or `PXAT`.
fn expiry_option(args: Args<'_>, index: usize) -> Result<Option<Deadline>, CommandError> {
    let (unit, absolute) = match args.arg(index)? {
        arg if is_keyword(arg, "ex") => (Unit::Seconds, false),
        arg if is_keyword(arg, "px") => (Unit::Ms, false),
        arg if is_keyword(arg, "exat") => (Unit::Seconds, true),
        arg if is_keyword(arg, "pxat") => (Unit::Ms, true),
        _ => return Ok(None),
    };
    positive_deadline(args, index + 1, unit, absolute).map(Some)
}

#[inline]
fn set_options(args: Args<'_>) -> Result<SetOptions, CommandError> {
    let mut options = SetOptions::default();
    let (mut index, mut expiry_index) = (3, None);
    while index < args.count() {
        let arg = args.arg(index)?;
        if is_keyword(arg, "nx") && options.condition.is_none_or(|old| old == SetCondition::Absent)
        {
            options.condition = Some(SetCondition::Absent);
        } else if is_keyword(arg, "xx")
            && options.condition.is_none_or(|old| old == SetCondition::Present)
        {
            options.condition = Some(SetCondition::Present);
        } else if is_keyword(arg, "get") {
            options.get = true;
        } else if is_keyword(arg, "keepttl") && expiry_index.is_none() {
            options.expiry = Expiry::Keep;
        } else if options.expiry == Expiry::Clear && is_first_or_repeated(args, arg, expiry_index) {
            expiry_index = Some(index);
            index += 1;
        } else {
            return Err(CommandError::Syntax);
        }
        index += 1;
    }
    if let Some(index) = expiry_index {
        options.expiry = Expiry::At(expiry_option(args, index)?.ok_or(CommandError::Syntax)?);
    }
    Ok(options)
}

/// Returns whether `option` is the first expiry option or repeats the one at `earlier`. As in Redis,
/// only the last value of a repeated option is parsed.
fn is_first_or_repeated(args: Args<'_>, option: &[u8], earlier: Option<usize>) -> bool {
    earlier.is_none_or(|index| args.arg(index).is_ok_and(|arg| arg.eq_ignore_ascii_case(option)))
}

fn getex_expiry(args: Args<'_>) -> Result<Expiry, CommandError> {
    let (count, options) = (args.count(), args.list(2));
    let Some(first) = options.get(0) else { return Ok(Expiry::Keep) };
    if options.iter().all(|arg| is_keyword(arg, "persist")) {
        return Ok(Expiry::Clear);
    }
    // As in `SET`, the option may be repeated, and its last value counts.
    let is_one_option = options.iter().step_by(2).all(|arg| arg.eq_ignore_ascii_case(first));
    if !is_one_option || !count.is_multiple_of(2) {
        return Err(CommandError::Syntax);
    }
    expiry_option(args, count - 2)?.map(Expiry::At).ok_or(CommandError::Syntax)
}

fn pairs<'a>(args: Args<'a>) -> Result<crate::arguments::Pairs<'a>, CommandError> {
    let pairs = args.pairs(1)?;
    match pairs.iter().map(|(key, _)| key.len()).find(|&size| crate::limits::KEY_SIZE_MAX < size) {
        Some(size) => Err(CommandError::KeySize { size }),
        None => Ok(pairs),
    }
}

fn negated(number: i64) -> Result<i64, CommandError> {
    number.checked_neg().ok_or(CommandError::Other("ERR decrement would overflow"))
}

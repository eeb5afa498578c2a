//! Parses the commands on strings and keys into the released variants of `Command`. A node does not
//! use these: it binds a data command to its row.

use super::Args;
use crate::arguments::Pairs;
use crate::command::options::{self, Scan, Time};
use crate::command::{Command, CommandError, ObjectQuery, SetOptions};
use crate::table::Name;

pub(super) fn string(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    let (key, rest) = (args.key(1)?, args.list(1));
    let set = |index, options| args.arg(index).map(|value| Command::Set { key, value, options });
    Ok(match args.info.id {
        Name::Get => Command::Get { key },
        Name::Set => set(2, options::set(rest)?)?,
        Name::SetEx => set(3, options::set_ex(rest, Time::InSeconds)?)?,
        Name::PSetEx => set(3, options::set_ex(rest, Time::InMs)?)?,
        Name::GetSet => set(2, SetOptions { get: true, ..SetOptions::default() })?,
        Name::Incr => Command::IncrBy { key, delta: 1 },
        Name::Decr => Command::IncrBy { key, delta: -1 },
        Name::IncrBy => Command::IncrBy { key, delta: args.integer(2)? },
        Name::DecrBy => Command::IncrBy { key, delta: options::decrement(rest)? },
        Name::IncrByFloat => Command::IncrByFloat { key, delta: options::float_increment(rest)? },
        Name::MGet => Command::MGet { keys: args.keys(1)? },
        Name::MSet => Command::MSet { pairs: pairs(args)? },
        Name::MSetNx => Command::MSetNx { pairs: pairs(args)? },
        Name::SetNx => Command::SetNx { key, value: args.arg(2)? },
        Name::GetDel => Command::GetDel { key },
        Name::GetEx => Command::GetEx { key, expiry: options::get_ex(rest)? },
        Name::Append => Command::Append { key, value: args.arg(2)? },
        Name::StrLen => Command::StrLen { key },
        Name::GetRange | Name::SubStr => {
            Command::GetRange { key, start: args.integer(2)?, end: args.integer(3)? }
        }
        Name::SetRange => {
            Command::SetRange { key, offset: options::offset(rest)?, value: args.arg(3)? }
        }
        other => unreachable!("{other:?} belongs to another command group"),
    })
}

pub(super) fn generic(args: Args<'_>) -> Result<Command<'_>, CommandError> {
    let (key, rest) = (|| args.key(1), args.list(1));
    let object = |question| args.key(2).map(|key| Command::Object { question, key });
    let expire = |time| {
        let (deadline, condition) = options::expire(rest, time)?;
        key().map(|key| Command::Expire { key, deadline, condition })
    };
    Ok(match args.info.id {
        Name::Del | Name::Unlink => Command::Del { keys: args.keys(1)? },
        Name::Exists => Command::Exists { keys: args.keys(1)? },
        Name::Touch => Command::Touch { keys: args.keys(1)? },
        Name::Expire => expire(Time::InSeconds)?,
        Name::PExpire => expire(Time::InMs)?,
        Name::ExpireAt => expire(Time::AtSeconds)?,
        Name::PExpireAt => expire(Time::AtMs)?,
        Name::Ttl => Command::Ttl { key: key()? },
        Name::PTtl => Command::PTtl { key: key()? },
        Name::ExpireTime => Command::ExpireTime { key: key()? },
        Name::PExpireTime => Command::PExpireTime { key: key()? },
        Name::Persist => Command::Persist { key: key()? },
        Name::Type => Command::Type { key: key()? },
        Name::Rename => Command::Rename { from: key()?, to: args.key(2)? },
        Name::RenameNx => Command::RenameNx { from: key()?, to: args.key(2)? },
        Name::Copy => {
            let (replace, keyspace) = options::copy(rest)?;
            Command::Copy { from: key()?, to: args.key(2)?, replace, keyspace }
        }
        Name::Scan => {
            let Scan { cursor, pattern, count, kind } = options::scan(rest)?;
            Command::Scan { cursor, pattern, count, kind }
        }
        Name::KeyRange => Command::KeyRange(options::key_range(rest)?),
        Name::Keys => Command::Keys { pattern: options::pattern(args.arg(1)?)? },
        Name::RandomKey => Command::RandomKey,
        Name::ObjectEncoding => object(ObjectQuery::Encoding)?,
        Name::ObjectFreq => object(ObjectQuery::Frequency)?,
        Name::ObjectIdleTime => object(ObjectQuery::IdleTime)?,
        Name::ObjectRefCount => object(ObjectQuery::ReferenceCount)?,
        other => unreachable!("{other:?} belongs to another command group"),
    })
}

fn pairs(args: Args<'_>) -> Result<Pairs<'_>, CommandError> {
    let pairs = args.pairs(1)?;
    (1..args.count()).step_by(2).try_for_each(|index| args.key(index).map(drop)).map(|()| pairs)
}

//! Parses connection commands such as `HELLO`, `AUTH` and `CLIENT`.

use super::{Args, ECHO_SIZE_MAX, check_name, help, is_keyword, on_off};
use crate::command::{
    ClientAttribute, ClientCommand, Command, CommandError, Hello, KillFilter, ReplyMode,
};
use crate::number::parse_integer;
use crate::reply::Protocol;
use crate::table::{self, Name};

const CLIENT_NAME_ERROR: &str =
    "ERR Client names cannot contain spaces, newlines or special characters.";

pub(super) fn parse<'a>(args: Args<'a>) -> Result<Command<'a>, CommandError> {
    Ok(match args.info.id {
        Name::Ping if 2 < args.count() => return Err(args.wrong_count()),
        Name::Ping => Command::Ping { message: args.list(1).get(0) },
        Name::Echo => Command::Echo { message: args.arg(1)? },
        Name::Hello => Command::Hello(hello(args)?),
        Name::Auth => match args.count() {
            2 => Command::Auth { user: b"default", password: args.arg(1)? },
            3 => Command::Auth { user: args.arg(1)?, password: args.arg(2)? },
            _ => return Err(CommandError::Syntax),
        },
        Name::Select => Command::Select { index: args.integer(1)? },
        Name::Quit => Command::Quit,
        Name::Reset => Command::Reset,
        Name::ClientHelp => help(args.info),
        _ => Command::Client(client(args)?),
    })
}

fn client<'a>(args: Args<'a>) -> Result<ClientCommand<'a>, CommandError> {
    Ok(match args.info.id {
        Name::ClientId => ClientCommand::Id,
        Name::ClientInfo => ClientCommand::Info,
        Name::ClientList => client_list(args)?,
        Name::ClientGetName => ClientCommand::GetName,
        Name::ClientSetName => {
            let name = args.arg(2)?;
            check_name(name, CLIENT_NAME_ERROR)?;
            ClientCommand::SetName { name }
        }
        Name::ClientSetInfo => client_info(args)?,
        Name::ClientKill => ClientCommand::Kill { filter: kill_filter(args)? },
        Name::ClientNoEvict => ClientCommand::NoEvict { on: on_off(args.arg(2)?)? },
        Name::ClientNoTouch => ClientCommand::NoTouch { on: on_off(args.arg(2)?)? },
        Name::ClientReply => ClientCommand::Reply(match args.arg(2)? {
            arg if is_keyword(arg, "on") => ReplyMode::On,
            arg if is_keyword(arg, "off") => ReplyMode::Off,
            arg if is_keyword(arg, "skip") => ReplyMode::Skip,
            _ => return Err(CommandError::Syntax),
        }),
        // `CLIENT` without a subcommand.
        _ => return Err(args.wrong_count()),
    })
}

/// The parsed command has no place for this filter, so the gateway reads it from the arguments.
fn check_client_type(word: &[u8]) -> Result<(), CommandError> {
    let is_known = ["normal", "pubsub", "master", "primary", "replica", "slave"]
        .iter()
        .any(|it| is_keyword(word, it));
    is_known.then_some(()).ok_or(CommandError::Other("ERR Unknown client type"))
}

fn client_list<'a>(args: Args<'a>) -> Result<ClientCommand<'a>, CommandError> {
    match (args.count(), args.list(2).get(0), args.list(3).get(0)) {
        (2, _, _) => Ok(ClientCommand::List),
        (4, Some(option), Some(kind)) if is_keyword(option, "type") => {
            check_client_type(kind).map(|()| ClientCommand::List)
        }
        (4.., Some(option), _) if is_keyword(option, "id") => args
            .list(3)
            .iter()
            .try_for_each(|id| parse_integer(id).map(drop))
            .map(|()| ClientCommand::List)
            .ok_or(CommandError::Other("ERR Invalid client ID")),
        _ => Err(CommandError::Syntax),
    }
}

fn client_info<'a>(args: Args<'a>) -> Result<ClientCommand<'a>, CommandError> {
    let (attribute, error) = match args.arg(2)? {
        arg if is_keyword(arg, "lib-name") => (
            ClientAttribute::LibraryName,
            "ERR lib-name cannot contain spaces, newlines or special characters.",
        ),
        arg if is_keyword(arg, "lib-ver") => (
            ClientAttribute::LibraryVersion,
            "ERR lib-ver cannot contain spaces, newlines or special characters.",
        ),
        arg => {
            let option = table::printable(arg, ECHO_SIZE_MAX);
            return Err(CommandError::UnrecognizedOption { option });
        }
    };
    let value = args.arg(3)?;
    check_name(value, error)?;
    Ok(ClientCommand::SetInfo { attribute, value })
}

fn kill_filter<'a>(args: Args<'a>) -> Result<KillFilter<'a>, CommandError> {
    if args.count() == 3 {
        return Ok(KillFilter::AddressOnly(args.arg(2)?));
    }
    let mut id = None;
    let mut address = None;
    let mut local_address = None;
    let mut user = None;
    let mut skip_me = true;
    let mut index = 2;
    while index < args.count() {
        let value = args.value(index + 1)?;
        match args.arg(index)? {
            arg if is_keyword(arg, "id") => id = Some(client_id(value)?),
            arg if is_keyword(arg, "addr") => address = Some(value),
            arg if is_keyword(arg, "laddr") => local_address = Some(value),
            arg if is_keyword(arg, "user") => user = Some(value),
            arg if is_keyword(arg, "skipme") && is_keyword(value, "yes") => skip_me = true,
            arg if is_keyword(arg, "skipme") && is_keyword(value, "no") => skip_me = false,
            arg if is_keyword(arg, "type") => check_client_type(value)?,
            arg if is_keyword(arg, "maxage") => match parse_integer(value) {
                Some(1..) => (),
                Some(_) => return Err(CommandError::Other("ERR maxage should be greater than 0")),
                None => {
                    return Err(CommandError::Other(
                        "ERR maxage is not an integer or out of range",
                    ));
                }
            },
            _ => return Err(CommandError::Syntax),
        }
        index += 2;
    }
    Ok(KillFilter::All { id, address, local_address, user, skip_me })
}

fn client_id(arg: &[u8]) -> Result<u64, CommandError> {
    let id = parse_integer(arg).and_then(|id| u64::try_from(id).ok()).filter(|&id| 0 < id);
    id.ok_or(CommandError::Other("ERR client-id should be greater than 0"))
}

fn hello<'a>(args: Args<'a>) -> Result<Hello<'a>, CommandError> {
    let mut hello = Hello::default();
    let Some(version) = args.list(1).get(0) else { return Ok(hello) };
    hello.protocol = match parse_integer(version) {
        Some(2) => Some(Protocol::Resp2),
        Some(3) => Some(Protocol::Resp3),
        Some(_) => return Err(CommandError::ProtocolVersion),
        None => {
            let error = "ERR Protocol version is not an integer or out of range";
            return Err(CommandError::Other(error));
        }
    };
    let mut index = 2;
    while index < args.count() {
        let rest = args.list(index);
        match (rest.get(0), rest.get(1), rest.get(2)) {
            (Some(option), Some(user), Some(password)) if is_keyword(option, "auth") => {
                hello.auth = Some((user, password));
                index += 3;
            }
            (Some(option), Some(name), _) if is_keyword(option, "setname") => {
                check_name(name, CLIENT_NAME_ERROR)?;
                hello.name = Some(name);
                index += 2;
            }
            (option, _, _) => {
                let option = table::printable(option.unwrap_or_default(), ECHO_SIZE_MAX);
                return Err(CommandError::HelloOption { option });
            }
        }
    }
    Ok(hello)
}

//! Turns the errors of mlua into the strings that scripts expect.

use mlua::{Error, IntoLua, Lua, Result, Value};

use crate::{Stop, meter};

pub(crate) const CHUNK_NAME: &str = "@user_script";

/// The sandbox's own functions nest less deeply than this.
const FRAME_COUNT_MAX: usize = 16;

/// Returns the cause of an error. Stops the script if that is a lack of memory.
pub(crate) fn message_of(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => message_of(cause),
        Error::BadArgument { pos, cause, .. } => {
            format!("bad argument #{pos} ({})", message_of(cause))
        }
        Error::FromLuaConversionError { from, .. } => format!("unexpected {from}"),
        Error::RuntimeError(message) | Error::SyntaxError { message, .. } => message.clone(),
        Error::MemoryError(_) => meter::stop(Stop::Memory).to_string(),
        other => other.to_string(),
    }
}

/// Converts an error that a script has caught. Fails if the script has been stopped.
pub(super) fn caught(lua: &Lua, error: Value) -> Result<Value> {
    meter::charge(1)?;
    match error {
        Value::Error(error) => message_of(&error).into_lua(lua),
        Value::String(text) if text.as_bytes().ends_with(b"not enough memory") => {
            Err(meter::stop(Stop::Memory))
        }
        other => Ok(other),
    }
}

/// Returns the line that the script is executing. After a tail call, it may have no frame left.
pub(super) fn script_line(lua: &Lua) -> usize {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| {
            frame.current_line().filter(|_| frame.source().source.as_deref() == Some(CHUNK_NAME))
        })
    };
    (1..FRAME_COUNT_MAX).map_while(line_at).flatten().next().unwrap_or(1)
}

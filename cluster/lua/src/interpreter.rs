//! Compiles and runs scripts in the thread's interpreter.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;

use bytes::Bytes;
use evenkeel_runtime::memory::scaled;
use evenkeel_wire::reply::Reply;
use mlua::{
    Error, Function, HookTriggers, Lua, LuaOptions, MultiValue, StdLib, Table, Value, VmState,
};
use scoped_tls_hkt::scoped_thread_local;

use crate::library::errors::{CHUNK_NAME, message_of};
use crate::{Budget, Host, MEMORY_MAX, Source, Stop, convert, library, meter};

/// The budget is checked after this many instructions, and before each command.
const HOOK_INTERVAL: u32 = meter::STEPS_PER_CHECK as u32;
/// The instructions between two checks should process no more bytes than this.
const HOOK_BYTES_MAX: usize = 8 * 1024 * 1024;
/// With more keys and arguments than this, the hook's interval follows the largest of them.
const MANY_INPUTS_COUNT: usize = 256;

/// A larger interpreter is discarded after use, with its garbage and its compiled scripts.
const RETAINED_MEMORY_MAX: usize = 8 * 1024 * 1024;

const RECENT_COUNT_MAX: usize = 16;

struct Interpreter {
    /// The compiled scripts, by digest.
    compiled: Table,
    /// The latest of them to have run, with their digests.
    recent: RefCell<VecDeque<(Vec<u8>, Function)>>,
    /// The results of `sandbox.lua`.
    environment: Table,
    enter: Function,
    lua: Lua,
}

thread_local! {
    static IDLE: Cell<Option<Interpreter>> = const { Cell::new(None) };
}

// The host of the running script.
scoped_thread_local!(static mut HOST: for<'a> &'a mut (dyn Host + 'a));

/// Compiles a script without running it.
///
/// # Errors
/// The error reply for a syntax error.
pub fn check_syntax(source: &Source, _: &Budget) -> Result<(), Reply> {
    with_interpreter(|interpreter| interpreter.compile(source).map(drop))
}

/// Runs a script with these `KEYS` and `ARGV`. `seed` determines `math.random`. An error that the
/// script raises is its reply.
///
/// # Errors
/// The script was stopped.
pub fn run(
    source: &Source,
    inputs: [&[Bytes]; 2],
    seed: u32,
    host: &mut dyn Host,
    budget: &Budget,
) -> Result<Reply, Stop> {
    with_interpreter(|interpreter| match interpreter.find_or_compile(source) {
        Ok(script) => budget.enforce(|| {
            let reply = interpreter.call((script, source), inputs, seed, host);
            reply.unwrap_or_else(|error| Reply::error(format!("ERR {}", message_of(&error))))
        }),
        Err(error) => Ok(error),
    })
}

fn with_interpreter<T>(work: impl FnOnce(&Interpreter) -> T) -> T {
    let interpreter = IDLE.take().map_or_else(Interpreter::new, Ok).expect("the sandbox is valid");
    let lua = &interpreter.lua;
    set_hook(lua, HOOK_INTERVAL).expect("a global hook allocates nothing in Lua");
    let result = work(&interpreter);
    IDLE.set(Some(interpreter).filter(|it| it.lua.used_memory() <= RETAINED_MEMORY_MAX));
    result
}

/// Runs code of a script with its memory limited to `MEMORY_MAX` more than `used_before`. Other work has no limit,
/// because mlua then needs no protected call for each value. Its size is bounded by that of a request or a reply.
fn with_memory_limit<T>(lua: &Lua, used_before: usize, work: impl FnOnce() -> T) -> T {
    lua.set_memory_limit(used_before + scaled(MEMORY_MAX)).expect("mlua owns the allocator");
    let result = work();
    lua.set_memory_limit(0).expect("mlua owns the allocator");
    result
}

/// Runs or checks a command of the script. Returns whether the reply is an error, and the reply. If the host stops
/// the script, both are nil. That is frequent across shards, and an error of mlua would cost a traceback.
fn execute(
    lua: &Lua,
    words: impl ExactSizeIterator<Item = mlua::Result<Value>>,
    is_resp3: bool,
    is_check: bool,
) -> mlua::Result<(Option<bool>, Value)> {
    meter::check_time()?;
    let reply = match convert::to_command(words)? {
        Ok(command) if is_check => Some(HOST.with(|host| host.allows(command))),
        Ok(command) => HOST.with(|host| host.call(command, is_resp3)),
        Err(text) => Some(Reply::error(text)),
    };
    let Some(reply) = reply else {
        drop(meter::stop(Stop::Host));
        return Ok((None, Value::Nil));
    };
    Ok((Some(reply.is_error()), convert::to_value(lua, reply, is_resp3)?))
}

/// One instruction can process a whole string, so the interval shrinks after a large allocation.
fn set_hook(lua: &Lua, interval: u32) -> mlua::Result<()> {
    let used = Cell::new(lua.used_memory());
    lua.set_global_hook(HookTriggers::new().every_nth_instruction(interval), move |lua, _| {
        meter::charge(interval.into())
            .and_then(|()| if interval < HOOK_INTERVAL { meter::check_time() } else { Ok(()) })?;
        let before = used.replace(lua.used_memory());
        let growth = used.get().saturating_sub(before);
        if HOOK_BYTES_MAX < growth * interval as usize {
            set_hook(lua, (HOOK_BYTES_MAX / growth).max(1) as u32)?;
        }
        Ok(VmState::Continue)
    })
}

impl Interpreter {
    fn new() -> mlua::Result<Interpreter> {
        let lua = Lua::new_with(StdLib::TABLE | StdLib::STRING | StdLib::MATH, LuaOptions::new())?;
        let sandbox = lua.load(include_str!("sandbox.lua")).set_name("=sandbox");
        let execute_words = lua.create_function(|lua, (is_resp3, words): (bool, MultiValue)| {
            execute(lua, words.into_iter().map(Ok), is_resp3, false)
        })?;
        let execute_list = lua.create_function(|lua, arguments: (Table, usize, bool, bool)| {
            let (words, count, is_resp3, is_check) = arguments;
            execute(lua, (0..count).map(|index| words.raw_get(index + 1)), is_resp3, is_check)
        })?;

        let (environment, enter) =
            sandbox.call((library::create(&lua)?, execute_words, execute_list))?;
        let compiled = lua.create_table()?;
        Ok(Interpreter { compiled, recent: RefCell::default(), environment, enter, lua })
    }

    /// Like `compile`, without any call of Lua for a script that has run recently.
    fn find_or_compile(&self, source: &Source) -> Result<Function, Reply> {
        let mut recent = self.recent.borrow_mut();
        if let Some((_, script)) = recent.iter().find(|(digest, _)| *digest == source.digest) {
            return Ok(script.clone());
        }

        let script = self.compile(source)?;
        recent.truncate(RECENT_COUNT_MAX - 1);
        recent.push_front((source.digest.to_vec(), script.clone()));
        Ok(script)
    }

    fn compile(&self, source: &Source) -> Result<Function, Reply> {
        let compile = || {
            let digest = self.lua.create_string(&source.digest)?;
            if let Some(script) = self.compiled.raw_get(&digest)? {
                return Ok(script);
            }
            let script = with_memory_limit(&self.lua, self.lua.used_memory(), || {
                library::compile_text(&self.lua, source.code())
            })?;
            script.set_environment(self.environment.clone())?;
            self.compiled.raw_set(digest, &script).map(|()| script)
        };
        compile().map_err(|error: Error| {
            let message = message_of(&error);
            Reply::error(format!("ERR Error compiling script (new function): {message}"))
        })
    }

    fn call(
        &self,
        (script, source): (Function, &Source),
        inputs: [&[Bytes]; 2],
        seed: u32,
        host: &mut dyn Host,
    ) -> mlua::Result<Reply> {
        let lua = &self.lua;
        let used_before = self.lua.used_memory();
        let [keys, values] =
            inputs.map(|it| lua.create_sequence_from(it.iter().map(mlua::LuaString::wrap)));
        let arguments = (script, keys?, values?, seed);
        if MANY_INPUTS_COUNT < inputs[0].len() + inputs[1].len() {
            // The hook would take their sum for the size of one string.
            let largest = inputs.into_iter().flatten().map(Bytes::len).max().unwrap_or(0);
            set_hook(
                lua,
                (HOOK_BYTES_MAX / largest.max(1)).clamp(1, HOOK_INTERVAL as usize) as u32,
            )?;
        }

        let (value, is_resp3, error_line): (Value, bool, Option<u32>) =
            HOST.set(host, || with_memory_limit(lua, used_before, || self.enter.call(arguments)))?;
        Ok(match (convert::to_reply(value, is_resp3)?, error_line) {
            (Reply::Error(text), Some(line)) => {
                let digest = source.digest.escape_ascii();
                Reply::Error(format!("{text} script: {digest}, on {CHUNK_NAME}:{line}."))
            }
            (reply, _) => reply,
        })
    }
}

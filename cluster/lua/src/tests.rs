//! The limits and the isolation of scripts. The differential test covers the libraries.

use super::*;

/// Answers each command with its number of words, and stops the script at `stop`.
struct Counter;

impl Host for Counter {
    fn call(&mut self, command: Vec<Bytes>, _: bool) -> Option<Reply> {
        (command[0] != "stop").then_some(Reply::Integer(command.len() as i64))
    }

    fn allows(&self, _: Vec<Bytes>) -> Reply {
        Reply::Boolean(true)
    }
}

fn eval(text: &str) -> Result<Reply, Stop> {
    run(&Source::new(text.as_bytes()).unwrap(), [&[], &[]], 7, &mut Counter, &Budget::start())
}

#[test]
fn a_script_cannot_catch_its_stop() {
    for (body, expected) in [
        ("while true do end", Stop::Work),
        (&format!("local s = ('x'):rep(1e6) return s{}", "..s".repeat(150)), Stop::Memory),
        ("('x'):rep(1e10)", Stop::Size),
        ("redis.pcall('stop')", Stop::Host),
    ] {
        for caller in [
            "f()",
            "pcall(f) return 1",
            "while true do pcall(pcall, f) end",
            "xpcall(f, function() while true do end end)",
            "coroutine.resume(coroutine.create(f)) return 1",
            "pcall(coroutine.wrap(f)) return 1",
            "pcall(string.gsub, 'a', 'a', f) return 1",
        ] {
            let script = format!("local function f() {body} end {caller}");
            assert_eq!(eval(&script), Err(expected), "{script}");
            assert_eq!(eval("return 1"), Ok(Reply::Integer(1)));
        }
    }
}

#[test]
fn library_functions_are_stopped_too() {
    let tree = "local t = {} for i = 1, 12 do t = {t, t, t, t, t, t, t, t} end";
    for script in [
        "string.find(('a'):rep(100), ('a*'):rep(50) .. 'b')",
        "string.find(('a'):rep(2e6), ('a'):rep(1e6) .. 'b', 1, true)",
        "string.gsub(('('):rep(1e6), '%b()', '')",
        "string.gsub(('a'):rep(1e5), 'b?', ('%0'):rep(1e5))",
        "while true do (''):rep(2^40) end",
        "local s = ('a'):rep(1e6) while true do s:upper() end",
        "local t = {} while true do t[#t + 1] = {('x'):rep(1e4 + #t)} end",
        "table.insert({}, -2^28, 1)",
        "local s = ('x'):rep(4e6) local function f(n) local a, b = 0 < n and f(n - 1), 0 < n and f(n - 1) \
         return coroutine.wrap(function() s:upper() if a then a() b() end end) end f(10)()",
        "local function f(n) if 0 < n then coroutine.wrap(f)(n - 1) coroutine.wrap(f)(n - 1) end end f(60)",
        "local t, s = {}, ('a'):rep(1e6) for i = 1, 1e4 do t[i] = s end table.sort(t, string.find)",
        "local t = {} t[1] = t return t",
        &format!("{tree} return t"),
        &format!("{tree} cjson.encode(t)"),
        &format!("{tree} cmsgpack.pack(t)"),
    ] {
        assert!(eval(script).is_err(), "{script}");
    }
}

#[test]
fn escapes_and_deep_recursion_are_errors() {
    for (script, expected) in [
        ("x = 1", "readonly"),
        ("loadstring('x = 1')()", "readonly"),
        ("loadstring('return setfenv')()", "nonexistent"),
        ("assert(loadstring('\\27LuaQ'))", "binary"),
        ("os.exit()", "nil value"),
        ("redis.call = 1", "readonly"),
        ("rawset(_G, 'x', 1)", "readonly"),
        ("table.insert(math, 1)", "readonly"),
        ("for _, it in pairs(_G) do if it == bit then it.x = 1 end end", "readonly"),
        ("setmetatable(_G, nil)", "protected"),
        ("getmetatable('').__index.len = 1", "boolean"),
        ("string.dump(pcall)", "nil value"),
        ("\x1bLuaQ", "binary"),
        ("unpack({}, -2^31, 2^31 - 1)", "position"),
        ("local function f() return 1 + f() end f()", "stack overflow"),
        ("local function f() table.sort({1, 2}, f) end f()", "stack overflow"),
        ("cjson.decode(('['):rep(1e5))", "nested"),
        ("cmsgpack.unpack(('\\145'):rep(1e5))", "nested"),
        ("local t = {} t.t = t cjson.encode(t)", "nesting"),
    ] {
        let reply = format!("{:?}", eval(script));
        assert!(reply.contains(expected), "{script}: {reply}");
    }
    for name in "io debug load dofile require getfenv setfenv newproxy".split(' ') {
        assert!(format!("{:?}", eval(&format!("return {name}"))).contains("nonexistent"), "{name}");
    }
}

#[test]
fn a_function_takes_as_many_arguments_as_lua_can_pass() {
    let list = "local t = {} for i = 1, 7999 do t[i] = '1' end";
    for (call, expected) in [("redis.call", 7999), ("bit.tobit", 1), ("string.find", 1)] {
        let script = format!("{list} return {call}(unpack(t))");
        assert_eq!(eval(&script), Ok(Reply::Integer(expected)), "{call}");
    }
}

#[test]
fn a_struct_may_have_thousands_of_strings() {
    let count =
        |n| eval(&format!("return select('#', struct.unpack(('c'):rep({n}), ('x'):rep(9000)))"));
    assert_eq!(count(7990), Ok(Reply::Integer(7991)));
    assert!(count(9000).unwrap().is_error());
}

#[test]
fn a_second_run_has_the_same_result() {
    let script = "local r = {math.random(1e9), tostring({}), tostring(pcall), #KEYS, cjson.encode(0.25)} \
                  cjson.encode_number_precision(1) \
                  KEYS[1] = 1 math.randomseed(1) return r";
    let first = eval(script);
    assert!(matches!(first, Ok(Reply::Array(_))), "{first:?}");
    assert_eq!(eval(script), first);
}

#[test]
fn a_file_may_have_a_byte_order_mark_and_crlf() {
    let text = "\u{feff}#!lua flags=no-writes\r\nreturn 1\r\n";
    assert!(Source::new(text.as_bytes()).unwrap().is_read_only);
    assert_eq!(eval(text), Ok(Reply::Integer(1)));
}

#[test]
fn patterns_match_as_in_lua() {
    const ITEMS: [&str; 20] = [
        "a", "b", ".", "%a", "%D", "[ab]", "[^a-b]", "[]%d-]", "(a*)", "(.-)", "()", "%bab",
        "%f[%w]", "*", "+", "-", "?", "^", "$", "(.)%1",
    ];
    let lua = mlua::Lua::new();
    let mut state = 1u64;
    let mut draw = |from: &[&str], count: usize| -> String {
        let mut next = || {
            state = state * 48271 % 0x7fff_ffff;
            from[state as usize % from.len()]
        };
        (0..count).map(|_| next()).collect()
    };
    for round in 0..1000 {
        let text = draw(&["a", "a", "b", "1", "-", "^"], round % 9);
        let script = format!(
            "local s, p, r = '{text}', '{}', '' \
             local function add(...) r = r .. table.concat({{...}}, ',') .. ';' return ... end \
             add(s:find(p)) add(s:find(p, 20)) add(s:match(p, -3)) add(s:gsub(p, '<%0%1%%>')) \
             add(s:gsub(p, add, 3)) add(s:gsub(p, {{a = 'x'}})) \
             for a, b in s:gmatch(p) do add(a, b) end return r",
            draw(&ITEMS, round % 5)
        );
        let expected: String = lua.load(&script).eval().unwrap();
        assert_eq!(eval(&script), Ok(Reply::bulk(expected)), "{script}");
    }
}

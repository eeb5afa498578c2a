-- Builds the environment of scripts from the functions of `library.rs` and those that execute a
-- command. Returns the environment and the function that runs a script in it.
--
-- Scripts share these tables, so they see only read-only proxies.
local native, execute, execute_list = ...
local insert, select, type = table.insert, select, type

-- Rust can hold only a limited number of Lua values, so a longer command is passed in a table.
local WORD_COUNT_MAX = 64
local LOG_COUNT_MAX = 16
local CONCAT_COUNT_MAX = 4096
-- What a slow function counts as, in instructions.
local SLOW_STEP_COUNT = 64
local RANDOM_MODULUS = 2147483647

-- The state of the running script.
local is_stopped, is_resp3, random_state, addresses, log_count, error_line, json_settings

-- The table behind each proxy.
local targets = {}

local function fail(message)
  error("user_script:" .. native.line() .. ": " .. message, 0)
end

local function refuse_write()
  fail("Attempt to modify a readonly table")
end

local function read_only(target)
  local proxy = setmetatable({}, { __index = target, __newindex = refuse_write, __metatable = false })
  targets[proxy] = target
  return proxy
end

-- Adds the named fields of `from` to `to`.
local function with(from, names, to)
  for name in string.gmatch(names, "%S+") do
    to[name] = assert(from[name])
  end
  return to
end

local function check_table(value, name)
  if type(value) ~= "table" then
    fail("bad argument #1 to '" .. name .. "' (table expected, got " .. type(value) .. ")")
  elseif targets[value] then
    refuse_write()
  end
end

-- Lua's C functions overflow on larger positions.
local function position_of(value)
  local number = tonumber(value)
  if number and -2 ^ 29 < number and number < 2 ^ 29 then
    return number
  end
  fail("bad argument (position expected)")
end

local function text_of(value)
  if type(value) ~= "string" and type(value) ~= "number" then
    fail("bad argument (string expected, got " .. type(value) .. ")")
  end
  return tostring(value)
end

-- Base functions

local function convert_error(is_ok, ...)
  if is_ok then
    return true, ...
  end
  local problem = native.caught((...))
  local text = type(problem) == "table" and rawget(problem, "err")
  return false, type(text) == "string" and text or problem
end

local globals = with(
  _G,
  "_VERSION assert error gcinfo getmetatable ipairs next rawequal select setmetatable tonumber type",
  {}
)

function globals.pcall(...)
  return convert_error(pcall(...))
end

-- Lua's own `xpcall` would run the handler inside the hook that stops a script, without any limit.
function globals.xpcall(body, handler)
  local function finish(is_ok, ...)
    if is_ok then
      return true, ...
    end
    return false, (select(2, globals.pcall(handler, native.caught((...)))))
  end
  return finish(pcall(body))
end

function globals.pairs(value)
  local target = targets[value]
  if not target then
    check_table(value, "pairs")
    return pairs(value)
  end
  return function(_, key)
    return next(target, key)
  end
end

function globals.rawget(value, key)
  return rawget(targets[value] or value, key)
end

function globals.rawset(value, ...)
  check_table(value, "rawset")
  return rawset(value, ...)
end

function globals.unpack(list, first, last)
  check_table(list, "unpack")
  -- The arguments count against Lua's limit of 8,000 values.
  if not first and not last then
    return unpack(list)
  end
  return unpack(list, position_of(first or 1), position_of(last or #list))
end

-- Real addresses would differ between two runs of a simulation.
function globals.tostring(value)
  local text, kind = tostring(value), type(value)
  if kind == "number" or kind == "string" then
    return text
  elseif type(text) ~= "string" or string.sub(text, 1, #kind + 4) ~= kind .. ": 0x" then
    return text
  end
  addresses = addresses or { count = 0 }
  if not addresses[text] then
    addresses.count = addresses.count + 1
    addresses[text] = string.format("%s: 0x%08x", kind, addresses.count)
  end
  return addresses[text]
end

-- The collector's settings would outlast the script.
function globals.collectgarbage(option)
  native.charge(SLOW_STEP_COUNT)
  return (option == nil or option == "collect" or option == "count") and collectgarbage(option) or 0
end

function globals.loadstring(text)
  local chunk, problem = native.compile(text_of(text))
  return chunk and setfenv(chunk, globals._G), problem
end

globals.os = { clock = native.clock }

-- Each coroutine counts its own instructions, so a short one never reaches the hook.
local function charged(...)
  native.charge(SLOW_STEP_COUNT)
  return ...
end

globals.coroutine = with(coroutine, "create running status yield", {
  resume = function(...)
    return convert_error(charged(coroutine.resume(charged(...))))
  end,
  wrap = function(body)
    local resume = coroutine.wrap(body)
    return function(...)
      return charged(resume(charged(...)))
    end
  end,
})

-- Strings

-- Surplus arguments could leave a Rust function no room on the stack for converting the others.
local function drop_surplus_arguments(library, names)
  for name, apply in pairs(with(library, names, {})) do
    library[name] = function(first, second, third, fourth)
      return apply(first, second, third, fourth)
    end
  end
end
drop_surplus_arguments(native, "find rep sha1hex struct_size struct_unpack")
drop_surplus_arguments(native.bit, "tobit bnot bswap lshift rshift arshift rol ror tohex")

local strings = with(string, "byte char format len lower reverse sub upper", with(native, "find rep", {}))
globals.string = strings
getmetatable("").__index = strings
getmetatable("").__metatable = false

local function captures_of(first, _, ...)
  if first then
    return ...
  end
  return nil
end

function strings.match(text, pattern, from)
  return captures_of(native.search(text, pattern, from))
end

-- Returns an iterator over the results of `native.search`.
local function matches(text, pattern)
  local from = 1
  local function advance(first, last, ...)
    from = first and math.max(first, last) + 1 or math.huge
    return first, last, ...
  end
  return function()
    if from <= #text + 1 then
      return advance(native.search(text, pattern, from))
    end
  end
end

local function is_anchored(pattern)
  return string.sub(text_of(pattern), 1, 1) == "^"
end

function strings.gmatch(text, pattern)
  local next_match = matches(text_of(text), is_anchored(pattern) and "%" .. pattern or pattern)
  return function()
    return captures_of(next_match())
  end
end
strings.gfind = strings.gmatch

function strings.gsub(text, pattern, replacement, count_max)
  local kind = type(replacement)
  if kind ~= "function" and kind ~= "table" then
    return native.replace(text, pattern, replacement, count_max)
  end
  text = text_of(text)
  count_max = math.min(count_max or math.huge, is_anchored(pattern) and 1 or math.huge)
  local parts, copied, count, next_match = {}, 0, 0, matches(text, pattern)
  local function replace(first, last, ...)
    local new = first and (kind == "table" and replacement[(...)] or kind == "function" and replacement(...))
    if new then
      parts[#parts + 1] = string.sub(text, copied + 1, first - 1) .. text_of(new)
      copied = last
    end
    return first
  end
  while count + 1 <= count_max and replace(next_match()) do
    count = count + 1
  end
  return table.concat(parts) .. string.sub(text, copied + 1), count
end

-- Tables. Lua's C functions cannot be interrupted, and a sparse table can have a huge length.

local tables = with(table, "getn maxn", {})
globals.table = tables

-- The hook would not run in a loop from one C function to another.
local function in_lua(callback)
  return function(one, other)
    return callback(one, other)
  end
end

for name, visit in pairs(with(table, "foreach foreachi", {})) do
  tables[name] = function(list, callback)
    return visit(list, in_lua(callback))
  end
end

-- Each move through the hash part of a table costs several instructions.
local function charge_moves(list, position)
  local count = #list - position
  native.charge((position < 1 or 2 ^ 16 < count) and 64 * count or count)
end

function tables.insert(list, ...)
  if select("#", ...) == 1 and type(list) == "table" and not targets[list] then
    return insert(list, ...)
  end
  check_table(list, "insert")
  if select("#", ...) == 2 then
    charge_moves(list, position_of((...)))
  end
  return insert(list, ...)
end

function tables.remove(list, position)
  check_table(list, "remove")
  if position then
    charge_moves(list, math.max(1, position_of(position)))
  end
  return table.remove(list, position)
end

function tables.concat(list, separator, first, last)
  check_table(list, "concat")
  local parts = {}
  last = position_of(last or #list)
  for from = position_of(first or 1), last, CONCAT_COUNT_MAX do
    parts[#parts + 1] = table.concat(list, separator, from, math.min(last, from + CONCAT_COUNT_MAX - 1))
  end
  return table.concat(parts, separator)
end

local function is_less(one, other)
  return one < other
end

function tables.sort(list, compare)
  check_table(list, "sort")
  return table.sort(list, compare and in_lua(compare) or is_less)
end

-- Numbers

globals.math = with(
  math,
  [[abs acos asin atan atan2 ceil cos cosh deg exp floor fmod frexp huge ldexp log log10 max min mod
  modf pi pow rad sin sinh sqrt tan tanh]],
  {}
)

local function set_seed(seed)
  random_state = native.bit.bswap(seed) % (RANDOM_MODULUS - 1) + 1
end
globals.math.randomseed = set_seed

-- The Lehmer generator, whose products are exact in a double.
function globals.math.random(low, high)
  random_state = random_state * 48271 % RANDOM_MODULUS
  local fraction = random_state / RANDOM_MODULUS
  if not low then
    return fraction
  end
  low, high = math.floor(high and low or 1), math.floor(high or low)
  if high < low then
    fail("bad argument to 'random' (interval is empty)")
  end
  return low + math.floor(fraction * (high - low + 1))
end

globals.bit = native.bit
for name, combine in pairs(with(native.bit, "band bor bxor", {})) do
  native.bit[name] = function(first, ...)
    if select("#", ...) == 1 then
      return combine(first, ...)
    end
    local result, others = native.bit.tobit(first), { ... }
    for index = 1, select("#", ...) do
      result = combine(result, others[index])
    end
    return result
  end
end

-- Encodings

-- The default arguments of each function that changes a setting of `cjson`.
local JSON_DEFAULTS = {
  encode_sparse_array = { false, 2, 10 },
  encode_max_depth = { 1000 },
  decode_max_depth = { 1000 },
  encode_number_precision = { 14 },
  encode_keep_buffer = { true },
  encode_invalid_numbers = { false },
  decode_invalid_numbers = { true },
}
local SWITCHES = { on = true, off = false, [true] = true, [false] = false }

local function json_argument(name, index, value)
  if type(JSON_DEFAULTS[name][index]) == "number" then
    local number, most = tonumber(value), name == "encode_number_precision" and 14 or 2 ^ 31 - 1
    if number and (index == 1 and 1 or 0) <= number and number <= most then
      return math.floor(number)
    end
  elseif SWITCHES[value] ~= nil then
    return SWITCHES[value]
  elseif value == "null" and name == "encode_invalid_numbers" then
    return value
  end
  fail("bad argument #" .. index .. " to '" .. name .. "' (invalid value)")
end

-- Settings are by library, and end with the script.
local function new_json()
  local json = { null = native.null, new = new_json, _NAME = "cjson", _VERSION = "2.1.0" }
  function json.encode(value)
    return native.json_encode(value, json_settings and json_settings[json])
  end
  function json.decode(text)
    return native.json_decode(text, json_settings and json_settings[json])
  end
  for name, defaults in pairs(JSON_DEFAULTS) do
    json[name] = function(...)
      json_settings = json_settings or {}
      local settings = json_settings[json] or setmetatable({}, { __index = JSON_DEFAULTS })
      local values = { unpack(settings[name]) }
      for index = 1, #defaults do
        local value = select(index, ...)
        if value ~= nil then
          values[index] = json_argument(name, index, value)
        end
      end
      json_settings[json], settings[name] = settings, values
      return unpack(values)
    end
  end
  return json
end
globals.cjson = new_json()

local function unpack_limit(input, count_max, offset)
  local values, count, next_offset = native.msgpack_unpack(input, count_max, offset)
  return next_offset, unpack(values, 1, count)
end

globals.cmsgpack = {
  pack = function(...)
    return native.msgpack_pack({ ... }, select("#", ...))
  end,
  unpack = function(input)
    return select(2, unpack_limit(input))
  end,
  unpack_one = function(input, offset)
    return unpack_limit(input, 1, offset)
  end,
  unpack_limit = unpack_limit,
}

globals.struct = {
  pack = function(format, ...)
    return native.struct_pack(format, { ... })
  end,
  unpack = native.struct_unpack,
  size = native.struct_size,
}

-- Redis

local redis = {
  LOG_DEBUG = 0, LOG_VERBOSE = 1, LOG_NOTICE = 2, LOG_WARNING = 3,
  REPL_NONE = 0, REPL_AOF = 1, REPL_SLAVE = 2, REPL_REPLICA = 2, REPL_ALL = 3,
  REDIS_VERSION = "7.4.0", REDIS_VERSION_NUM = 0x070400,
  sha1hex = native.sha1hex,
}
globals.redis = redis
globals.server = redis

-- A script that catches this error is stopped again by `native.caught`.
local function stop()
  is_stopped = true
  error("the script was stopped", 0)
end

function redis.call(...)
  local count, is_error, reply = select("#", ...)
  if count <= WORD_COUNT_MAX then
    is_error, reply = execute(is_resp3, ...)
  else
    is_error, reply = execute_list({ ... }, count, is_resp3, false)
  end
  if is_error == nil then
    stop()
  end
  return is_error and error(reply) or reply
end

function redis.pcall(...)
  local count, is_error, reply = select("#", ...)
  if count <= WORD_COUNT_MAX then
    is_error, reply = execute(is_resp3, ...)
  else
    is_error, reply = execute_list({ ... }, count, is_resp3, false)
  end
  if is_error == nil then
    stop()
  end
  return reply
end

function redis.acl_check_cmd(...)
  local is_error, reply = execute_list({ ... }, select("#", ...), is_resp3, true)
  return is_error and error(reply) or reply
end

local WRONG_ARGUMENTS = "ERR wrong number or type of arguments"

function redis.status_reply(text)
  return type(text) == "string" and { ok = text } or { err = WRONG_ARGUMENTS }
end

-- A single word is a message, and not an error code.
function redis.error_reply(text)
  text = type(text) == "string" and native.replace(text, "^%-", "") or WRONG_ARGUMENTS
  return { err = native.find(text, " ") and text or "ERR " .. text }
end

function redis.setresp(version)
  version = tonumber(version)
  if version ~= 2 and version ~= 3 then
    fail("RESP version must be 2 or 3.")
  end
  is_resp3 = version == 3
end

function redis.log(level, ...)
  local words, count = { ... }, select("#", ...)
  if count == 0 then
    fail("redis.log() requires two arguments or more.")
  end
  log_count = log_count + 1
  if log_count <= LOG_COUNT_MAX then
    for index = 1, count do
      words[index] = globals.tostring(words[index])
    end
    native.log(level, table.concat(words, " "))
  end
end

-- All effects of a script are replicated, and there is no debugger.
function redis.replicate_commands()
  return true
end
function redis.set_repl() end
function redis.debug() end
function redis.breakpoint()
  return false
end

-- Running a script

for name, value in pairs(globals) do
  globals[name] = type(value) == "table" and read_only(value) or value
end
globals._G = read_only(setmetatable(globals, {
  __index = function(_, name)
    fail("Script attempted to access nonexistent global variable '" .. text_of(name) .. "'")
  end,
}))

local function record_line(problem)
  error_line = is_stopped and 1 or native.line()
  return problem
end

local function to_error_reply(problem)
  local position = type(problem) == "userdata" and "user_script:" .. error_line .. ": " or ""
  problem = native.caught(problem)
  if type(problem) ~= "table" then
    return { err = "ERR " .. position .. globals.tostring(problem) }
  end
  local text = rawget(problem, "err")
  return { err = type(text) == "string" and text or "ERR unknown error" }
end

-- Returns the reply, whether the script chose RESP3, and the line of an error.
local function enter(script, keys, values, seed)
  globals.KEYS, globals.ARGV = keys, values
  is_stopped, is_resp3, addresses, log_count, error_line = false, false, nil, 0, 1
  random_state, json_settings = seed % (RANDOM_MODULUS - 1) + 1, nil
  local is_ok, result = xpcall(script, record_line)
  if is_ok or is_stopped then
    return result, is_resp3
  end
  return to_error_reply(result), is_resp3, error_line
end

return globals._G, enter

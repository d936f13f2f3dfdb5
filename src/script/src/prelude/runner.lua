-- Calls scripts, and describes the errors that they do not catch.

local native, exports = ...
local translate_error, as_string = native.translate_error, exports.as_string

-- KEYS and ARGV of the running script.
local inputs = {}
exports.inputs = inputs

-- The Rust function that reaches the host is only valid for one slice, and a script can pause just before any call.
-- Luau looks up `__call` after such a pause, so calling `host` always reaches the current function.
local host_metatable = {}
exports.host_metatable = host_metatable
exports.host = setmetatable({}, host_metatable)

-- The coroutines that run `serve`. To a script, such a coroutine looks like Lua's main thread.
local workers = setmetatable({}, { __mode = "k" })
exports.workers = workers

local function locate(raised)
  return { translate_error(raised), native.position() }
end
exports.locate = locate

-- Returns the text of an error reply, and the position. `failure` comes from `locate`, unless that handler failed.
local function describe(failure)
  if type(failure) ~= "table" then failure = { translate_error(failure) } end
  local raised, position = failure[1], failure[2]
  if type(raised) == "table" then return as_string(rawget(raised, "err")) or "ERR unknown error", position end
  return "ERR " .. exports.globals.tostring(raised), position
end
exports.describe = describe

-- The body of a worker. Each yield delivers the outcome of one script, and receives the next script.
function exports.serve()
  workers[coroutine.running()] = true
  local ok, result, position
  while true do
    local entry, is_function, keys, args, host = coroutine.yield(ok, result, position)
    inputs.KEYS, inputs.ARGV, host_metatable.__call = keys, args, host
    result, position = nil, nil
    if is_function then
      ok, result = xpcall(entry, locate, keys, args)
    else
      ok, result = xpcall(entry, locate)
    end
    if not ok then result, position = describe(result) end
  end
end

-- Checks and converts arguments as Lua 5.1's functions do.

local _, exports = ...

-- How many arguments and results a function written in C can have in Lua 5.1.
exports.STACK_MAX = 8000

local function bad_argument(index, name, problem)
  error(string.format("bad argument #%d to '%s' (%s)", index, name, problem))
end
exports.bad_argument = bad_argument

local function wrong_type(value, index, name, expected)
  bad_argument(index, name, expected .. " expected, got " .. type(value))
end

function exports.check_type(value, index, name, expected)
  if type(value) ~= expected then wrong_type(value, index, name, expected) end
end

-- Returns a string or a number as a string, and nil for any other value.
local function as_string(value)
  if type(value) == "number" then return string.format("%.14g", value) end
  return if type(value) == "string" then value else nil
end
exports.as_string = as_string

function exports.check_string(value, index, name)
  return as_string(value) or wrong_type(value, index, name, "string")
end

function exports.check_integer(value, index, name, default)
  if value == nil and default then return default end
  local number = tonumber(value) or wrong_type(value, index, name, "number")
  return if number >= 0 then math.floor(number) elseif number < 0 then math.ceil(number) else 0
end

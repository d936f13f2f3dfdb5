-- The library `string`.

local native, exports = ...
local check_integer, check_string, STACK_MAX = exports.check_integer, exports.check_string, exports.STACK_MAX
local as_string = exports.as_string

-- A search needs no guard if the length of the subject times the length of the pattern is at most this number.
local SMALL_SEARCH_MAX = 2 ^ 22

local library = exports.pick(string, "char")
exports.globals.string = library

for name, builtin in next, exports.pick(string, "len lower rep reverse upper") do
  library[name] = function(...)
    if type((...)) == "number" then return (builtin(as_string((...)), select(2, ...))) end
    return (builtin(...))
  end
end

local function text(value, index, name)
  return if type(value) == "string" then value else check_string(value, index, name)
end

local function is_large(subject, pattern)
  return #subject * #pattern > SMALL_SEARCH_MAX
end

-- The position at which a search starts. Lua 5.1 moves a position beyond the end to the end.
local function start_of(subject, position, name)
  if position == nil then return 1 end
  position = check_integer(position, 3, name)
  return math.clamp(if position < 0 then #subject + position + 1 else position, 1, #subject + 1)
end

function library.find(subject, pattern, position, is_plain)
  subject, pattern = text(subject, 1, "find"), text(pattern, 2, "find")
  position = start_of(subject, position, "find")
  if is_large(subject, pattern) then
    if is_plain or native.is_plain(pattern) then
      local first = native.find_plain(subject, pattern, position - 1)
      if first then return first, first + #pattern - 1 end
      return nil
    end
    native.admit_large_match(#subject, pattern)
  end
  return string.find(subject, pattern, position, is_plain)
end

function library.match(subject, pattern, position)
  subject, pattern = text(subject, 1, "match"), text(pattern, 2, "match")
  position = start_of(subject, position, "match")
  if is_large(subject, pattern) then native.admit_large_match(#subject, pattern) end
  return string.match(subject, pattern, position)
end

function library.gmatch(subject, pattern)
  subject, pattern = text(subject, 1, "gmatch"), text(pattern, 2, "gmatch")
  local next_match = string.gmatch(subject, pattern)
  if not is_large(subject, pattern) then return next_match end
  return function()
    native.admit_large_match(#subject, pattern)
    return next_match()
  end
end
library.gfind = library.gmatch

-- In a replacement, Lua 5.1 drops a `%` before an ordinary character, where Luau raises an error.
local function drop_needless_escape(character)
  if character == "" then return "\0" end
  return character ~= "%" and not tonumber(character) and character
end

local function number_as_string(value)
  return if type(value) == "number" then as_string(value) else value
end

function library.gsub(subject, pattern, replacement, limit)
  subject, pattern = text(subject, 1, "gsub"), text(pattern, 2, "gsub")
  if type(replacement) == "number" then
    replacement = as_string(replacement)
  elseif type(replacement) == "function" then
    local replace = replacement
    replacement = function(...) return number_as_string((replace(...))) end
  elseif type(replacement) == "table" then
    local entries = replacement
    replacement = function(capture) return number_as_string(entries[capture]) end
  elseif type(replacement) == "string" and string.find(replacement, "%", 1, true) then
    replacement = string.gsub(replacement, "%%(.?)", drop_needless_escape)
  end
  if is_large(subject, pattern) then native.admit_large_match(#subject, pattern) end
  return string.gsub(subject, pattern, replacement, limit)
end

-- Luau's positions have 32 bits, and Lua 5.1's have 64.
local function narrow(position)
  return if type(position) == "number" and position > 2 ^ 30 and position < 2 ^ 63 then 2 ^ 30 else position
end

function library.sub(subject, first, last)
  return (string.sub(text(subject, 1, "sub"), narrow(first), narrow(last or -1)))
end

function library.byte(subject, first, last)
  subject = text(subject, 1, "byte")
  if last ~= nil and #subject > STACK_MAX - 3 and #string.sub(subject, first or 1, last) > STACK_MAX - 3 then
    error("stack overflow (string slice too long)")
  end
  return string.byte(subject, first, last)
end

-- Formats numbers for `%s` and `%q` with Lua 5.1's 14 digits.
local function format_rounded(template, ...)
  local values, index = table.pack(...), 0
  for conversion in string.gmatch(template, "%%[-+ #%d.]*(.)") do
    if conversion ~= "%" then index += 1 end
    if conversion == "s" or conversion == "q" then values[index] = number_as_string(values[index]) end
  end
  return string.format(template, unpack(values, 1, values.n))
end

function library.format(template, ...)
  template = text(template, 1, "format")
  for index = 1, select("#", ...) do
    local value = select(index, ...)
    if type(value) == "number" and (value % 1 ~= 0 or math.abs(value) >= 1e14) then
      if string.find(template, "s", 1, true) or string.find(template, "q", 1, true) then
        return format_rounded(template, ...)
      end
      break
    end
  end
  return string.format(template, ...)
end

-- Scripts get no bytecode, only its signature. As in Redis, `loadstring` refuses the result.
function library.dump(callee)
  exports.check_type(callee, 1, "dump", "function")
  return "\27Lua"
end

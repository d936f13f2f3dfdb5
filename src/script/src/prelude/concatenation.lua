-- The operator `..` and `table.concat`. Luau would write all digits of a number, where Lua 5.1 writes 14.

local native, exports = ...
local as_string = exports.as_string

-- Whether Luau concatenates a value to the same text as Lua 5.1.
local function is_plain(value)
  return type(value) == "string" or (type(value) == "number" and value % 1 == 0 and math.abs(value) < 1e14)
end

local function concat(list, separator, first, last)
  for index = first, last do
    if not is_plain(rawget(list, index)) then
      local texts = {}
      for index = first, last do texts[index] = as_string(rawget(list, index)) or rawget(list, index) end
      return table.concat(texts, separator, first, last)
    end
  end
  return table.concat(list, separator, first, last)
end
exports.concat = concat

local PRELUDE = debug.info(1, "s")

-- The name of the innermost chunk outside the prelude.
local function script_chunk()
  local level = 1
  while debug.info(level, "s") == PRELUDE do level += 1 end
  return debug.info(level, "s")
end

-- Concatenates from the right, as Lua does. A metamethod receives numbers as numbers.
local function join_any(line, count, values)
  local right, last = values[count], count - 1
  while last > 0 do
    local left = values[last]
    if as_string(left) and as_string(right) then
      local first = last
      while first > 1 and as_string(values[first - 1]) do first -= 1 end
      values[last + 1] = right
      right, last = concat(values, "", first, last + 1), first - 1
    elseif getmetatable(left) ~= nil and type(left) ~= "string" or getmetatable(right) ~= nil and type(right) ~= "string" then
      right, last = left .. right, last - 1
    else
      local culprit = type(if as_string(left) then right else left)
      error(script_chunk() .. ":" .. line .. ": attempt to concatenate a " .. culprit .. " value", 0)
    end
  end
  return right
end

-- The functions that translated code calls; see `source/expression.rs`. Short chains need no table.
local operators = { [native.SELECT] = select }
exports.operators = operators

operators[native.JOIN .. 2] = function(a, b, line)
  if is_plain(a) and is_plain(b) then return a .. b end
  return join_any(line, 2, { a, b })
end

operators[native.JOIN .. 3] = function(a, b, c, line)
  if is_plain(a) and is_plain(b) and is_plain(c) then return a .. b .. c end
  return join_any(line, 3, { a, b, c })
end

operators[native.JOIN .. 4] = function(a, b, c, d, line)
  if is_plain(a) and is_plain(b) and is_plain(c) and is_plain(d) then return a .. b .. c .. d end
  return join_any(line, 4, { a, b, c, d })
end

operators[native.JOIN .. 5] = function(a, b, c, d, e, line)
  if is_plain(a) and is_plain(b) and is_plain(c) and is_plain(d) and is_plain(e) then return a .. b .. c .. d .. e end
  return join_any(line, 5, { a, b, c, d, e })
end

operators[native.JOIN] = function(...)
  local values, count = { ... }, select("#", ...) - 1
  for index = 1, count do
    if not is_plain(values[index]) then return join_any(values[count + 1], count, values) end
  end
  return table.concat(values, "", 1, count)
end

-- The library `table`. Functions that can run for long are written in Lua, so that they can pause.

local _, exports = ...
local check_integer, check_type, concat = exports.check_integer, exports.check_type, exports.concat

-- How many elements are concatenated without a chance to pause.
local BATCH = 16384

local library = exports.pick(table, "getn maxn remove")
exports.globals.table = library

-- Lua 5.1 also moves the elements if the position is below 1. Luau compiles most calls with two arguments to an instruction.
function library.insert(...)
  local list, position = ...
  if select("#", ...) == 3 and type(list) == "table" and (tonumber(position) or 1) < 1 then
    for index = rawlen(list), check_integer(position, 2, "insert"), -1 do rawset(list, index + 1, rawget(list, index)) end
  end
  table.insert(...)
end

function library.setn(list)
  check_type(list, 1, "setn", "table")
  error("'setn' is obsolete")
end

function library.foreach(entries, visit)
  check_type(entries, 1, "foreach", "table")
  check_type(visit, 2, "foreach", "function")
  for key, value in next, entries do
    local result = visit(key, value)
    if result ~= nil then return result end
  end
end

function library.foreachi(list, visit)
  check_type(list, 1, "foreachi", "table")
  check_type(visit, 2, "foreachi", "function")
  for index = 1, rawlen(list) do
    local result = visit(index, rawget(list, index))
    if result ~= nil then return result end
  end
end

function library.concat(list, separator, first, last)
  if type(list) ~= "table" then check_type(list, 1, "concat", "table") end
  if type(separator) == "number" then separator = exports.as_string(separator) end
  first = if first == nil then 1 else check_integer(first, 3, "concat")
  last = if last == nil then rawlen(list) else check_integer(last, 4, "concat")
  if last - first < BATCH then return concat(list, separator, first, last) end
  local batches = {}
  for start = first, last, BATCH do
    table.insert(batches, concat(list, separator, start, math.min(start + BATCH - 1, last)))
  end
  return table.concat(batches, separator)
end

local function precedes(less, a, b)
  return if less then less(a, b) else a < b
end

local function swap(list, a, b)
  list[a], list[b] = list[b], list[a]
end

-- A quicksort whose pivot is the median of three. Equal elements end up in the same order as in Lua 5.1.
local function sort(list, less, low, high)
  while low < high do
    if precedes(less, list[high], list[low]) then swap(list, low, high) end
    if high - low == 1 then return end
    local middle = (low + high) // 2
    if precedes(less, list[middle], list[low]) then
      swap(list, middle, low)
    elseif precedes(less, list[high], list[middle]) then
      swap(list, middle, high)
    end
    if high - low == 2 then return end

    local pivot, left, right = list[middle], low + 1, high - 2
    swap(list, middle, high - 1)
    while true do
      while precedes(less, list[left], pivot) do
        if left > high then error("invalid order function for sorting") end
        left += 1
      end
      while precedes(less, pivot, list[right]) do
        if right < low then error("invalid order function for sorting") end
        right -= 1
      end
      if right < left then break end
      swap(list, left, right)
      left, right = left + 1, right - 1
    end
    swap(list, high - 1, left)

    -- Recursing into the smaller part bounds the depth.
    if left - low < high - left then
      sort(list, less, low, left - 1)
      low = left + 1
    else
      sort(list, less, left + 1, high)
      high = left - 1
    end
  end
end

function library.sort(list, less)
  check_type(list, 1, "sort", "table")
  if less ~= nil then check_type(less, 2, "sort", "function") end
  sort(list, less, 1, rawlen(list))
end

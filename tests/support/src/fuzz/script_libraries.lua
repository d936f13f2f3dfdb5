-- The invariants of the libraries. ARGV[1] names a library, and ARGV[2] is the input for its decoder.

-- Compares two values down to the given depth. Numbers are compared as text in the given format.
local function same(a, b, format, depth)
  if depth == 0 then return true end
  if type(a) ~= type(b) then return false end
  if type(a) == 'number' then return a == b or (a ~= a and b ~= b) or format:format(a) == format:format(b) end
  if type(a) ~= 'table' then return a == b end
  for key, value in pairs(a) do
    -- A key that is a table cannot be looked up in the other value.
    if type(key) ~= 'table' and not same(value, b[key], format, depth - 1) then return false end
  end
  for key in pairs(b) do
    if type(key) ~= 'table' and a[key] == nil then return false end
  end
  return true
end

-- Takes the results of pcall. Returns the values as a list, or nil after an ordinary error.
local function results(ok, ...)
  if ok then return { n = select('#', ...), ... } end
  assert(type((...)) == 'string', 'an error is not a string')
end

local checks = {}

function checks.cjson(input)
  assert(cjson.decode(cjson.encode(input)) == input, 'a string changed')
  cjson.encode_invalid_numbers(true)
  cjson.decode_array_with_array_mt(#input % 2 == 0)
  local lenient = results(pcall(cjson.decode, input))
  if lenient then
    assert(same(lenient[1], cjson.decode(cjson.encode(lenient[1])), '%.14g', 100), 'a value changed')
  end
  cjson.decode_invalid_numbers(false)
  local strict = results(pcall(cjson.decode, input))
  assert(not strict or same(strict, lenient, '%.17g', 100), 'strict decoding differs')
end

function checks.cmsgpack(input)
  assert(cmsgpack.unpack(cmsgpack.pack(input)) == input, 'a string changed')
  local values = results(pcall(cmsgpack.unpack, input))
  if not values or values.n == 0 then return end
  local offset, value = 0, nil
  for index = 1, values.n do
    offset, value = cmsgpack.unpack_one(input, offset)
    assert(same(values[index], value, '%.17g', 100), 'unpacking in steps differs')
    -- Tables below 16 levels are packed as nil, even if they are keys.
    local ok, again = pcall(cmsgpack.unpack, cmsgpack.pack(value))
    assert(ok and same(value, again, '%.17g', 16) or not ok and again:find('index is nil'), 'a value changed')
  end
  assert(offset == -1, 'bytes are left over')
end

function checks.struct(input)
  local split = input:find('=', 1, true) or #input + 1
  local format, record = input:sub(1, split - 1), input:sub(split + 1)
  local size = results(pcall(struct.size, format))
  results(pcall(struct.pack, format, -1, record, 2 ^ 70, 0 / 0))
  local values = results(pcall(struct.unpack, format, record))
  if not values then return end
  local used = values[values.n] - 1
  assert(used <= #record, 'the position is beyond the record')
  assert(not size or size[1] == used, 'the size differs')
  -- Unpacking 'c0' consumes the preceding value, so the results do not fit the format.
  if format:find('c0', 1, true) then return end
  local packed = struct.pack(format, unpack(values, 1, values.n - 1))
  assert(#packed == used, 'the packed size differs')
end

checks[ARGV[1]](ARGV[2])
return true

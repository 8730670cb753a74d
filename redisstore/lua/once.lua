-- The field ops of a hash has the operations that were applied lately, the oldest first: of
-- each a space, its id, and its time in 13 digits of milliseconds. Nodes repeat an operation
-- for half as long as it is remembered.
local record, most, remembered = 30, 512, 120000
local ops

local function applied(last) return tonumber(ops:sub(last - 12, last)) end

-- Reads the field, and takes the cost from an operation that is in it. Returns false if the
-- operation may have been pushed out.
local function recall(stored)
  ops = stored or ''
  if id ~= '' and ops:find(' ' .. id, 1, true) then
    cost, id = 0, ''
  elseif age and #ops >= most * record and applied(record) >= now / 1000 - age - 1 then
    return false
  end
  return true
end

-- Ends an operation on a hash, which expires at gone, or now if that is nil. The field ops
-- outlives the bucket.
local function finish(exists, changed, gone)
  if not gone and exists then redis.call('DEL', KEYS[1]) end
  if ops == '' and id == '' then return gone and redis.call('PEXPIREAT', KEYS[1], digits(gone)) end -- nearly every check
  local ms, before = math.floor(now / 1000), ops
  if changed and id ~= '' then ops = ops .. ' ' .. id .. string.format('%013.0f', ms) end
  local old = math.max(#ops - most * record, 0)
  while old < #ops and applied(old + record) + remembered < ms do old = old + record end
  if old > 0 then ops = ops:sub(old + 1) end
  if gone and ops ~= before or not gone and ops ~= '' then redis.call('HSET', KEYS[1], 'ops', ops) end
  if ops ~= '' then gone = math.max(gone or 0, applied(#ops) + remembered) end
  if gone then redis.call('PEXPIREAT', KEYS[1], digits(gone)) end
end

-- A window allows burst hits in any interval of its length, by the rules of bucket/internal/algo/window.go. Its bucket is a hash:
--   burst, version, length  the limit that decides
--   hits                    the time of each hit as a double of 8 bytes, the oldest first
--   reset                   the time of the last reset, which voids the operations that were owed before it
-- One string was chosen over a sorted set, since it takes less memory, and a hash has room for the lock and the ids.
-- ARGV    length  of the window in microseconds
local function window()
  local size, length = 8, tonumber(ARGV[11])
  local grace = 10e6 -- by which the key outlives its hits, so that Store.ProlongWindow still finds it after an edit
  local held = redis.call('HMGET', KEYS[1], 'burst', 'version', 'length', 'hits', 'ops', 'reset', 'options', 'lock')
  if not recall(held[5]) then return {} end
  local stored = held[2]
  if stored and stored ~= version then held[2] = standing(stored) end
  local hits, reset = held[4] or '', tonumber(held[6] or 0)
  local function made(i) return (struct.unpack('>d', hits, (i - 1) * size + 1)) end

  -- Returns how many hits were made up to a time.
  local function upTo(latest)
    local low, high = 0, #hits / size
    while low < high do
      local middle = math.ceil((low + high) / 2)
      if made(middle) <= latest then low = middle else high = middle - 1 end
    end
    return low
  end

  local newest = hits ~= '' and made(#hits / size) or 0
  now = math.max(now, newest) -- a clock that went back changes nothing
  if held[1] and not replace and newer(held[2], version) then
    local oburst, olength, ooptions = tonumber(held[1]), tonumber(held[3]), held[7] or ''
    local plan = planned and length == olength and (burst ~= oburst or options ~= ooptions)
    if not plan and (newest + olength > now or held[8] and numbers(held[8]) > now) then
      burst, version, length, options = oburst, held[2], olength, ooptions
    end
  end
  local answer, storeLock = lockout(held[7], held[8])
  local edit = since > 0 and math.min(since + 1e6, now) or now -- hits that had expired by then stay expired
  hits = hits:sub(upTo(math.max(now - length, edit - tonumber(held[3] or length))) * size + 1)

  local free, wanted = burst - #hits / size, cost + dry
  local allowed, added, at = wanted <= 0 or wanted <= free, 0, now
  if owed > 0 and now - owed < reset then
    allowed = true
  elseif resets then
    hits, reset = '', now
  elseif cost < 0 then
    local last = upTo(now - owed + ageSlack)
    hits = hits:sub(1, math.max(last + cost, 0) * size) .. hits:sub(last * size + 1)
  elseif charge then
    local counted = owed >= length and 0 or cost
    allowed, added, wanted, at = counted <= free, math.min(counted, free + burst), 1, now - owed
  elseif allowed then
    added = cost
  end
  if added > 0 then
    local before = at < newest and upTo(at) * size or #hits
    hits = hits:sub(1, before) .. struct.pack('>d', at):rep(added) .. hits:sub(before + 1)
  end

  local count, retry = #hits / size, 0
  if not allowed then retry = wanted > burst and -1 or made(count + wanted - burst) + length - now end
  local empties = count > 0 and made(count) + length or now
  local reply = {allowed and 1 or 0, burst, math.max(burst - count, 0), retry, empties - now}
  local gone = answer(reply, 0)
  if peek then return reply end

  local needed = math.max(count > 0 and empties + grace or 0, reset > 0 and reset + length or 0)
  if needed > now then gone = math.max(gone or 0, math.ceil(needed / 1000)) end
  if gone then
    if held[1] ~= ARGV[3] or stored ~= ARGV[4] or held[3] ~= ARGV[11] then
      redis.call('HSET', KEYS[1], 'burst', digits(burst), 'version', version, 'length', digits(length))
    end
    if version ~= (stored or unedited) then redis.call('HSET', KEYS[1], 'adopted', digits(now)) end
    if hits ~= held[4] then redis.call('HSET', KEYS[1], 'hits', hits) end
    if resets then redis.call('HSET', KEYS[1], 'reset', digits(reset)) end
    storeLock()
  end
  finish(held[1], charge or reply[1] == 1, gone)
  return reply
end

if kind == 'window' then return window() end

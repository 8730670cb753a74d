-- One check of one token bucket, decided and charged in one step.
--
-- KEYS[1] the bucket: a hash with the limit that decides (n, d, burst), its version, and
--         the state (level, at). A key that is missing is a full bucket.
-- ARGV    n        units that come back in a microsecond, 0 never
--         d        units in a token
--         burst    tokens in a full bucket
--         version  of the limit, 20 digits
--         cost     tokens: 0 looks, below 0 gives back
--         charge   1 to take the tokens whether the bucket has them or not
--         idle     milliseconds without checks after which a bucket that never refills expires
--         replace  1 if the limit replaces that of the bucket, whatever its version
--         kind     empty for a rate; see quota and places below, which have two more
--         since    microseconds of the limit's last edit, rounded down to seconds; 0 if not known
--         id       of an operation that must apply once, 16 characters; or empty
--         age      if the operation is a repeat, milliseconds since its first attempt; or empty
--         owed     microseconds for which a node has owed the operation, or 0
--         Those from replace on may be missing.
--
-- Returns allowed (1 or 0), burst, remaining, and in microseconds retry_after and
-- reset_after, -1 standing for never. For a quota, its usage follows. It returns nothing if
-- it cannot tell whether a repeat was applied before.
--
-- Every number is an integer that a double holds exactly: burst * d is at most 2^51, so
-- that a level, a debt and what is between them stay far below 2^53.

local n, d, burst = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local version, cost = ARGV[4], tonumber(ARGV[5])
local charge, idle = ARGV[6] == '1', tonumber(ARGV[7])
local replace, kind = ARGV[8] == '1', ARGV[9]
local since, id, age = tonumber(ARGV[12] or 0), ARGV[13] or '', tonumber(ARGV[14] or '')
local owed, asked = tonumber(ARGV[15] or 0), cost
local peek = cost == 0 and not charge

-- A version has 64 bits, more than a number holds, so its halves are compared.
local function newer(a, b)
  local high, low = tonumber(a:sub(1, 10)), tonumber(a:sub(11))
  local bhigh, blow = tonumber(b:sub(1, 10)), tonumber(b:sub(11))
  return high > bhigh or (high == bhigh and low > blow)
end

local function digits(number) return string.format('%.0f', number) end

-- The field ops of a hash has the operations that were applied lately, the oldest first: of
-- each a space, its id, and its time in 13 digits of milliseconds. Nodes repeat an operation
-- for half as long as it is remembered.
local record, most, remembered = 30, 512, 120000
local ops

local function applied(last) return tonumber(ops:sub(last - 12, last)) end

-- Reads the field, and takes the cost from an operation that is in it. Returns false if the
-- operation may have been pushed out.
local function recall(stored, now)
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
local function finish(exists, changed, now, gone)
  if not gone and exists then redis.call('DEL', KEYS[1]) end
  local ms, before = math.floor(now / 1000), ops
  if changed and id ~= '' then ops = ops .. ' ' .. id .. string.format('%013.0f', ms) end
  local old = math.max(#ops - most * record, 0)
  while old < #ops and applied(old + record) + remembered < ms do old = old + record end
  if old > 0 then ops = ops:sub(old + 1) end
  if gone and ops ~= before or not gone and ops ~= '' then redis.call('HSET', KEYS[1], 'ops', ops) end
  if ops ~= '' then gone = math.max(gone or 0, applied(#ops) + remembered) end
  if gone then redis.call('PEXPIREAT', KEYS[1], digits(gone)) end
end

-- A quota has its burst in each period. Its bucket is a hash too, and its state is the level
-- and the time when the period ends. The field at is the time of the last write, in the period
-- that ends at the field of. The field credit has the tokens by which refunds exceeded the usage,
-- and credited is the time of the last such refund. The credit offsets charges that a node owed
-- before that time. Older releases write none of these four fields.
-- ARGV    begin, end  of the present period by the clock of the asking node, in microseconds
-- Returns only the time if that is in another period.
local function quota(now)
  local begin, stop = tonumber(ARGV[10]), tonumber(ARGV[11])
  if now < begin or now >= stop then return {now} end
  local held = redis.call('HMGET', KEYS[1], 'burst', 'version', 'level', 'end', 'ops', 'at', 'of', 'credit', 'credited')
  if not recall(held[5], now) then return {} end
  local level = burst
  if held[1] and tonumber(held[4]) > now then
    local used = tonumber(held[1]) - tonumber(held[3])
    local at = held[7] == held[4] and tonumber(held[6])
    if not replace and not newer(version, held[2]) then
      burst, version, stop = tonumber(held[1]), held[2], tonumber(held[4])
    elseif (at or since > 0 and tonumber(held[4]) ~= stop) and math.max(since, at or 0) < begin then
      used = 0 -- the period was edited, and that of the edit is over
    end
    level = burst - used
  end
  local credit, credited = tonumber(held[8] or 0), tonumber(held[9] or 0)
  if credited < math.max(begin, now - remembered * 1000) then credit = 0 end
  if cost < -2 ^ 52 then -- a reset
    credit = 0
  elseif level - cost > burst then
    credit, credited = credit + level - cost - burst, now
  end
  local allowed, retry, reset = 1, 0, stop - now
  if charge then
    level = math.min(math.max(level - cost, burst - 2 ^ 52), burst)
    if asked > 0 and owed > 0 and now - owed < credited then
      local offset = math.min(asked, credit, burst - level)
      level, credit = level + offset, credit - offset
    end
    if level < 0 then allowed, retry = 0, reset end
  elseif cost > burst then
    allowed, retry = 0, -1
  elseif cost <= 0 or level >= cost then
    level = math.min(level - cost, burst)
  else
    allowed, retry = 0, reset
  end
  if not peek then
    local gone
    if level < burst then
      redis.call('HSET', KEYS[1], 'burst', digits(burst), 'version', version, 'level', digits(level), 'end', digits(stop),
        'at', digits(now), 'of', digits(stop))
      gone = math.ceil(stop / 1000)
    end
    finish(held[1], charge or allowed == 1, now, gone)
    if (credit > 0 or held[8]) and (gone or ops ~= '') then
      redis.call('HSET', KEYS[1], 'credit', digits(credit), 'credited', digits(credited))
    end
  end
  return {allowed, burst, math.max(level, 0), retry, reset, burst - level}
end

-- A concurrent limit has burst places. Its bucket is a sorted set of leases, by the time when
-- they run out. The first member is the limit, with the score -1.
-- ARGV    hold   microseconds for which a place is held at most
--         lease  to take, renew or give back; empty to look, or to give everything back
local function places(now)
  local hold, lease = tonumber(ARGV[10]), ARGV[11]
  redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, digits(now))
  local taken = redis.call('ZCARD', KEYS[1]) - 1
  local known = redis.call('ZRANGE', KEYS[1], 0, 0)[1]
  local limit = version .. ' ' .. digits(burst) .. ' ' .. digits(hold)
  if taken > 0 and not replace then
    local oversion, oburst, ohold = known:match('^(%d+) (%d+) (%d+)$')
    if not newer(version, oversion) then
      limit, burst, hold = known, tonumber(oburst), tonumber(ohold)
    end
  end
  taken = math.max(taken, 0)
  local held = lease ~= '' and redis.call('ZSCORE', KEYS[1], lease)
  local allowed, add = 1, false
  if lease == '' then
    if cost < 0 then
      redis.call('DEL', KEYS[1])
      return {1, burst, burst, 0, 0}
    end
  elseif cost < 0 then
    allowed = redis.call('ZREM', KEYS[1], lease)
    taken = taken - allowed
  elseif cost > 1 or not held and (cost == 0 or taken >= burst) then
    allowed = 0
  else
    add = true
    if not held then taken = taken + 1 end
  end
  if add then redis.call('ZADD', KEYS[1], digits(now + hold), lease) end
  if taken == 0 then
    redis.call('DEL', KEYS[1])
    return {allowed, burst, burst, 0, 0}
  end
  if known ~= limit then
    if known and known:find(' ') then redis.call('ZREM', KEYS[1], known) end
    redis.call('ZADD', KEYS[1], -1, limit)
  end
  local last = tonumber(redis.call('ZRANGE', KEYS[1], -1, -1, 'WITHSCORES')[2])
  redis.call('PEXPIREAT', KEYS[1], digits(math.ceil(last / 1000)))
  local retry = 0
  if allowed == 0 and cost > 1 then
    retry = -1
  elseif allowed == 0 and taken >= burst then
    local over = 1 + taken - burst
    retry = tonumber(redis.call('ZRANGE', KEYS[1], over, over, 'WITHSCORES')[2]) - now
  end
  return {allowed, burst, math.max(burst - taken, 0), retry, last - now}
end

-- The time that units take to come back, rounded up.
local function wait(units)
  if units <= 0 then return 0 end
  if n == 0 then return -1 end
  return math.ceil(units / n)
end

-- Converts a deficit from units of the old limit (od in a token) into those of this one
-- (d in a token), rounded up and at most the capacity. Whole tokens are simple. The rest
-- is converted bit by bit, since a product of two such numbers would not be exact.
local function convert(deficit, od)
  local tokens = math.floor(deficit / od)
  local rest = deficit - tokens * od
  if tokens >= burst then return burst * d end
  local quotient, remainder, bits, bit = 0, 0, d, 2 ^ 51
  while bit >= 1 do
    quotient, remainder = quotient * 2, remainder * 2
    if bits >= bit then
      bits, remainder = bits - bit, remainder + rest
    end
    while remainder >= od do
      quotient, remainder = quotient + 1, remainder - od
    end
    bit = bit / 2
  end
  if remainder > 0 then quotient = quotient + 1 end
  return tokens * d + quotient
end

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
if kind == 'quota' then return quota(now) end
if kind == 'concurrent' then return places(now) end

local held = redis.call('HMGET', KEYS[1], 'n', 'd', 'burst', 'version', 'level', 'at', 'ops')
if not recall(held[7], now) then return {} end
local level = burst * d
-- The limit that the bucket keeps, if that is not the one of the check: its burst, d and capacity.
local kept
-- A peek does not give the bucket another limit.
local preview
if held[1] then
  local on, od, oburst = tonumber(held[1]), tonumber(held[2]), tonumber(held[3])
  local units, at = tonumber(held[5]), tonumber(held[6])
  now = math.max(now, at) -- a clock that went back changes nothing
  local missing = oburst * od - units
  -- It divides before it multiplies, so that no product is too large. A bucket that is
  -- full by now counts as a new one, with the limit of this check.
  if on == 0 or now - at < math.ceil(missing / on) then
    missing = missing - on * (now - at)
    if replace and n == 1000 and on == 1000 then
      -- A unit is a nanosecond, and the time until the bucket is full stays. It keeps the limit with the largest
      -- capacity, or it would forget what was used beyond a smaller one.
      if oburst * od > burst * d then kept = {oburst, od, oburst * od} end
    elseif replace or newer(version, held[4]) then
      if n ~= on or d ~= od or burst ~= oburst then
        -- The old rate refills until the edit, and the new one from then on.
        local edit = now
        if since > 0 and since <= now + 1e6 then
          edit, preview = math.min(math.max(since + 1e6, at), now), peek
        end
        missing = math.max(convert(missing + on * (now - edit), od) - n * (now - edit), 0)
      end
    else
      n, d, burst, version = on, od, oburst, held[4]
    end
    level = burst * d - missing
  end
end
local capacity = burst * d

local allowed, retry = 1, 0
if charge then
  local deepest = math.min(level, -capacity) -- the bucket may lack more by a larger limit
  if cost > 2 * burst then
    level = deepest
  else
    level = math.min(math.max(level - cost * d, deepest), capacity)
  end
  if level < 0 then allowed, retry = 0, wait(d - level) end -- until one token is there
elseif cost > burst then
  allowed, retry = 0, -1
elseif cost < 0 then
  if -cost > math.floor((capacity - level) / d) then
    level = capacity
  else
    level = level - cost * d
  end
elseif cost > 0 then
  if level >= cost * d then
    level = level - cost * d
  else
    allowed, retry = 0, wait(cost * d - level)
  end
end

local remaining, reset = 0, wait(capacity - level)
if level > 0 then remaining = math.floor(level / d) end

if preview then return {allowed, burst, remaining, retry, reset} end
local gone
if level < capacity then
  gone = math.ceil(now / 1000) + idle
  if reset >= 0 then gone = math.ceil((now + reset) / 1000) end
  redis.call('HSET', KEYS[1], 'n', digits(n), 'd', digits(d), 'burst', digits(burst),
    'version', version, 'level', digits(level), 'at', digits(now))
  if kept then
    redis.call('HSET', KEYS[1], 'd', digits(kept[2]), 'burst', digits(kept[1]), 'level', digits(level + kept[3] - capacity))
  end
end
finish(held[1], charge or allowed == 1, now, gone)
return {allowed, burst, remaining, retry, reset}

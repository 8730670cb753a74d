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
--         kind     missing for a rate; see quota and places below, which have two more
--
-- Returns allowed (1 or 0), burst, remaining, and in microseconds retry_after and
-- reset_after, -1 standing for never.
--
-- Every number is an integer that a double holds exactly: burst * d is at most 2^51, so
-- that a level, a debt and what is between them stay far below 2^53.

local n, d, burst = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local version, cost = ARGV[4], tonumber(ARGV[5])
local charge, idle = ARGV[6] == '1', tonumber(ARGV[7])
local replace, kind = ARGV[8] == '1', ARGV[9]

-- A version has 64 bits, more than a number holds, so its halves are compared.
local function newer(a, b)
  local high, low = tonumber(a:sub(1, 10)), tonumber(a:sub(11))
  local bhigh, blow = tonumber(b:sub(1, 10)), tonumber(b:sub(11))
  return high > bhigh or (high == bhigh and low > blow)
end

local function digits(number) return string.format('%.0f', number) end

-- A quota has its burst in each period. Its bucket is a hash too, and its state is the level
-- and the time when the period ends.
-- ARGV    begin, end  of the present period by the clock of the asking node, in microseconds
-- Returns only the time if that is in another period.
local function quota(now)
  local begin, stop = tonumber(ARGV[10]), tonumber(ARGV[11])
  if now < begin or now >= stop then return {now} end
  local held = redis.call('HMGET', KEYS[1], 'burst', 'version', 'level', 'end')
  -- A smaller quota that replaces the one of the bucket decides, but the bucket keeps its own until the period
  -- ends. Otherwise what was used beyond the smaller one would be forgotten while both come by turns.
  local level, own = burst, burst
  if held[1] and tonumber(held[4]) > now then
    local before, same = tonumber(held[1]), tonumber(held[4]) == stop
    local missing = before - tonumber(held[3])
    if replace and same and before > burst and missing > 0 then
      own = before
    elseif replace or newer(version, held[2]) then
      if before ~= burst or not same then missing = math.min(missing, burst) end
    else
      burst, own, version, stop = before, before, held[2], tonumber(held[4])
    end
    level = burst - missing
  end
  local allowed, retry, reset = 1, 0, stop - now
  if charge then
    level = math.min(math.max(level - cost, burst - 2 * own), burst)
    if level < 0 then allowed, retry = 0, reset end
  elseif cost > burst then
    allowed, retry = 0, -1
  elseif cost <= 0 or level >= cost then
    level = math.min(level - cost, burst)
  else
    allowed, retry = 0, reset
  end
  if level < burst then
    redis.call('HSET', KEYS[1], 'burst', digits(own), 'version', version, 'level', digits(level + own - burst), 'end', digits(stop))
    redis.call('PEXPIREAT', KEYS[1], digits(math.ceil(stop / 1000)))
  elseif held[1] then
    redis.call('DEL', KEYS[1])
  end
  return {allowed, burst, math.max(level, 0), retry, reset}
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

local held = redis.call('HMGET', KEYS[1], 'n', 'd', 'burst', 'version', 'level', 'at')
local level = burst * d
-- The limit that the bucket keeps, if that is not the one of the check: its burst, d and capacity.
local kept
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
        missing = convert(missing, od)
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

if level < capacity then
  local gone = math.ceil(now / 1000) + idle
  if reset >= 0 then gone = math.ceil((now + reset) / 1000) end
  redis.call('HSET', KEYS[1], 'n', digits(n), 'd', digits(d), 'burst', digits(burst),
    'version', version, 'level', digits(level), 'at', digits(now))
  if kept then
    redis.call('HSET', KEYS[1], 'd', digits(kept[2]), 'burst', digits(kept[1]), 'level', digits(level + kept[3] - capacity))
  end
  redis.call('PEXPIREAT', KEYS[1], digits(gone))
elseif held[1] then
  redis.call('DEL', KEYS[1])
end
return {allowed, burst, remaining, retry, reset}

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
--         replace  1 if the limit replaces that of the bucket, whatever its version; 2 if it is planned:
--                  see Take.Planned
--         kind     empty for a rate; see quota and places below, which have two more
--         since    microseconds of the limit's last edit, rounded down to seconds; 0 if not known
--         id       of an operation that must apply once, 16 characters; or empty
--         age      if the operation is a repeat, milliseconds since its first attempt; or empty
--         owed     microseconds for which a node has owed the operation, or 0
--         Those from replace on may be missing. A quota with billing has more: see billed.
--
-- Returns allowed (1 or 0), burst, remaining, and in microseconds retry_after and
-- reset_after, -1 standing for never. For a quota, its usage follows, and with billing the begin
-- and the end of its period. It returns nothing if it cannot tell whether a repeat was applied before.
--
-- Every number is an integer that a double holds exactly: burst * d is at most 2^51, so
-- that a level, a debt and what is between them stay far below 2^53.

local n, d, burst = tonumber(ARGV[1]), tonumber(ARGV[2]), tonumber(ARGV[3])
local version, cost = ARGV[4], tonumber(ARGV[5])
local charge, idle = ARGV[6] == '1', tonumber(ARGV[7])
local replace, planned, kind = ARGV[8] == '1', ARGV[8] == '2', ARGV[9]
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

-- Returns the numbers in a text, which has a space between them.
local function numbers(text)
  local all = {}
  for word in string.gmatch(text or '', '%S+') do all[#all + 1] = tonumber(word) end
  return unpack(all)
end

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

-- Finds the period of a quota with billing, by the rules of bucket/billing.go. Its hash has three more fields:
--   period    begin and end, and the end of the following period. An older release leaves it as it is, so it
--             counts only if its end is that of the bucket.
--   billing   as in ARGV, but with the day that the period began with
--   previous  begin, end and usage of the last period with usage before this one
-- ARGV    billing   the billing day or 0, microseconds for which an ended period is kept, and a number for
--                   the kind of the periods; missing if the limit has no billing any more
--         calendar  the boundary before begin and the two after end; then four in a row without a billing
--                   day, with the present between the second and the third
--         named     of a refund: a time in the period that it names; or missing
--         over      1 if that period had ended before the last edit
-- Sets burst and version to those that decide, and cost to 0 for a refund that misses the period. Returns the
-- usage, the begin and the end of the period, and a function that stores the fields and returns when the
-- hash expires.
local function billed(held, now, begin, stop)
  local hour = 3600e6
  local shortest, longest, zoneShift = 27 * 24 * hour, 32 * 24 * hour, 22 * hour
  local day, keep, periods = numbers(ARGV[16] or '0 0 0')
  local before, second, third, plainBefore, plainBegin, plainStop, plainSecond = numbers(ARGV[17])
  local more = redis.call('HMGET', KEYS[1], 'billing', 'previous')
  local pbegin, pstop, pused = numbers(more[2])

  -- The bucket as it was written. Same says that its periods differ at most in the billing day.
  local used, at = 0, held[7] == held[4] and tonumber(held[6]) or 0
  local oday, okeep, operiods, same = 0, 0, periods, false
  local obegin, ostop, onext = numbers(held[10])
  local known = held[1] and ostop == tonumber(held[4])
  if held[1] then used, ostop = tonumber(held[1]) - tonumber(held[3]), tonumber(held[4]) end
  if known then
    oday, okeep, operiods = numbers(more[1])
    if before then
      same = operiods == periods
    elseif oday > 0 then
      same = stop - begin >= shortest and stop - begin < longest
    else
      same = obegin == begin and ostop == stop or ostop == begin and onext == stop
    end
  elseif before and ostop == plainStop and (at == 0 or at >= plainBegin) then
    obegin, onext, same = plainBegin, plainSecond, true
  elseif before and ostop == plainBegin then
    obegin, onext, same = plainBefore, plainStop, true
  else
    obegin, onext, same = nil, nil, not before and ostop == stop
  end

  -- A limits file that has changed in a restart has the same version, and may have a lower one than an edit had. This
  -- hash can live for ever, so it follows the same version, and keeps a higher one only until its period ends.
  local follows = not held[1] or replace or not newer(held[2], version) or
    planned and same and (burst ~= tonumber(held[1]) or day ~= oday or keep ~= okeep)
  local edit = math.max(since, at)
  local open = used > 0 and (ostop > now or follows and not same and since > 0 and since <= now + 1e6 and since < ostop)
  if not follows and (open or ostop > now and same and day == oday) then
    burst, version, keep = tonumber(held[1]), held[2], okeep
  end

  -- Reports whether the previous period is a month of another billing day that ends between two boundaries.
  local function overlaps(from, to)
    return day > 0 and pstop and pstop - pbegin >= shortest and pstop - from > zoneShift and pstop < to
  end
  if open and (same or not follows) then
    day = follows and day > 0 and math.max(oday, 1) or oday
    begin, stop, second, periods = obegin or begin, ostop, onext, operiods
  else
    if not open or edit > 0 and edit < begin then
      if open and before and edit >= before then
        pbegin, pstop, pused = before, begin, used -- an edit has carried the usage into that period
      elseif not open and used > 0 and obegin then
        pbegin, pstop, pused = obegin, ostop, used
      end
      used = 0
    end
    if used == 0 and overlaps(begin, stop) then before, begin, stop, second = begin, stop, second, third end
    if overlaps(before, begin) and pstop > begin - longest then begin = pstop end
  end

  local named = tonumber(ARGV[18] or '')
  if named and since > named and since >= begin and since < stop then
    if ARGV[19] == '1' then cost = 0 end
  elseif named and (named < begin or named >= stop) then
    cost = 0
  end

  local function store(spent)
    local gone = spent and stop or 0
    if day > 0 then gone = math.max(gone, (spent and stop or pstop or 0) + longest) end
    if keep > 0 and spent then
      gone = math.max(gone, math.min(stop + keep, second))
    elseif keep > 0 and pstop and begin <= pstop then
      gone = math.max(gone, math.min(pstop + keep, stop))
    end
    if gone <= now then return nil end
    if day == 0 and keep == 0 then
      redis.call('HDEL', KEYS[1], 'period', 'billing')
    else
      local three = '%.0f %.0f %.0f'
      redis.call('HSET', KEYS[1], 'period', three:format(begin, stop, second), 'billing', three:format(day, keep, periods))
      local previous = pstop and three:format(pbegin, pstop, pused)
      if previous and previous ~= more[2] then redis.call('HSET', KEYS[1], 'previous', previous) end
    end
    return math.ceil(gone / 1000)
  end
  return used, begin, stop, store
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
  local held = redis.call('HMGET', KEYS[1], 'burst', 'version', 'level', 'end', 'ops', 'at', 'of', 'credit', 'credited',
    'period')
  if not recall(held[5], now) then return {} end
  local level, store = burst, nil
  if ARGV[16] or held[10] then
    local used
    used, begin, stop, store = billed(held, now, begin, stop)
    level = burst - used
  elseif held[1] and tonumber(held[4]) > now then
    local used = tonumber(held[1]) - tonumber(held[3])
    local at = held[7] == held[4] and tonumber(held[6])
    local same = tonumber(held[4]) == stop
    local plan = planned and (same and burst ~= tonumber(held[1]) or version == held[2])
    if not replace and not plan and not newer(version, held[2]) then
      burst, version, stop = tonumber(held[1]), held[2], tonumber(held[4])
    elseif (at or since > 0 and not same) and math.max(since, at or 0) < begin then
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
    if store then
      gone = store(level < burst)
    elseif level < burst then
      gone = math.ceil(stop / 1000)
    end
    if gone and not store and held[1] == ARGV[3] and held[2] == ARGV[4] and held[4] == ARGV[11] and held[7] == held[4] then
      redis.call('HSET', KEYS[1], 'level', digits(level), 'at', digits(now)) -- formatting numbers is slow
    elseif gone then
      local ends = (store or held[1]) and digits(stop) or ARGV[11]
      redis.call('HSET', KEYS[1], 'burst', held[1] and digits(burst) or ARGV[3], 'version', version, 'level', digits(level),
        'end', ends, 'at', digits(now), 'of', ends)
    end
    finish(held[1], charge or allowed == 1, now, gone)
    if (credit > 0 or held[8]) and (gone or ops ~= '') then
      redis.call('HSET', KEYS[1], 'credit', digits(credit), 'credited', digits(credited))
    end
  end
  if store then return {allowed, burst, math.max(level, 0), retry, reset, burst - level, begin, stop} end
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
    local plan = planned and (hold == tonumber(ohold) and burst ~= tonumber(oburst) or version == oversion)
    if not plan and not newer(version, oversion) then
      limit, burst, hold = known, tonumber(oburst), tonumber(ohold)
    elseif planned and lease == '' then
      limit = known -- a peek does not change the plan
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

-- Converts units of one limit (from in a token) into whole tokens, and a rest in units of another (to in a
-- token), rounded up. The rest is converted bit by bit, since a product of two such numbers would not be exact.
local function split(units, from, to)
  local tokens = math.floor(units / from)
  local rest = units - tokens * from
  if from == to then return tokens, rest end
  local quotient, remainder, bits, bit = 0, 0, to, 2 ^ 51
  while rest > 0 and bit >= 1 do
    quotient, remainder = quotient * 2, remainder * 2
    if bits >= bit then
      bits, remainder = bits - bit, remainder + rest
    end
    while remainder >= from do
      quotient, remainder = quotient + 1, remainder - from
    end
    bit = bit / 2
  end
  if remainder > 0 then quotient = quotient + 1 end
  if quotient == to then return tokens + 1, 0 end
  return tokens, quotient
end

-- Converts a deficit into units of another limit, rounded up and at most so many tokens.
local function convert(deficit, from, to, tokensAtMost)
  local tokens, rest = split(deficit, from, to)
  if tokens >= tokensAtMost then return tokensAtMost * to end
  return tokens * to + rest
end

-- Returns what is left of a deficit after a time at a rate. It divides before it multiplies, so that no
-- product is too large.
local function drained(deficit, rate, elapsed)
  if rate > 0 and elapsed >= math.ceil(deficit / rate) then return 0 end
  return deficit - rate * elapsed
end

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
if kind == 'quota' then return quota(now) end
if kind == 'concurrent' then return places(now) end

local held = redis.call('HMGET', KEYS[1], 'n', 'd', 'burst', 'version', 'level', 'at', 'ops', 'excess')
if not recall(held[7], now) then return {} end
local level = burst * d
-- The limit that the bucket keeps, if that is not the one of the check: its burst, d and capacity.
local kept
-- A peek does not give the bucket another limit.
local preview
-- The field excess has the level of a plan whose usage did not fit into the burst of the present one: n, d,
-- burst, deficit, and the time of that. See bucket/plan.go. One that never refills is kept for 31 days.
local excess, longestExcess = nil, 31 * 86400e6
if held[1] then
  local on, od, oburst = tonumber(held[1]), tonumber(held[2]), tonumber(held[3])
  local lacked, at = oburst * od - tonumber(held[5]), tonumber(held[6])
  now = math.max(now, at) -- a clock that went back changes nothing
  local missing = drained(lacked, on, now - at)
  if held[8] then
    local xn, xd, xburst, deficit, xat = numbers(held[8])
    deficit = drained(deficit, xn, math.max(now - xat, 0))
    if deficit > 0 and (xn > 0 or now - xat <= longestExcess) then
      excess = {n = xn, d = xd, burst = xburst, deficit = deficit, at = xat}
    end
  end
  -- A bucket that is full by now counts as a new one, with the limit of this check.
  if missing > 0 or excess then
    local differs = n ~= on or d ~= od or burst ~= oburst
    if replace and n == 1000 and on == 1000 then
      -- A unit is a nanosecond, and the time until the bucket is full stays. It keeps the limit with the largest
      -- capacity, or it would forget what was used beyond a smaller one.
      if oburst * od > burst * d then kept = {oburst, od, oburst * od} end
    elseif replace or planned and differs or newer(version, held[4]) then
      preview = planned and peek
      if differs then
        -- The old rate refills until the edit, and the new one from then on. A plan changes now, unless the
        -- bucket has not seen the edit yet.
        local edit, own = now, missing
        if since > 0 and since <= now + 1e6 and not (planned and since + 1e6 < at) then
          edit, preview = math.min(math.max(since + 1e6, at), now), peek
        end
        lacked = drained(lacked, on, edit - at)
        missing = math.max(convert(lacked, od, d, burst) - n * (now - edit), 0)
        if planned then
          local function exceeds(a, aRest, b, bRest) return a > b or a == b and aRest > bRest end
          local tokens, rest = 0, 0
          if excess then
            tokens, rest = split(excess.deficit, excess.d, d)
            if burst > oburst then missing = math.max(missing, convert(excess.deficit, excess.d, d, burst)) end
          end
          local ownTokens, ownRest = split(own, od, d)
          if lacked > burst * od and exceeds(ownTokens, ownRest, tokens, rest) then
            excess, tokens, rest = {n = on, d = od, burst = oburst, deficit = own}, ownTokens, ownRest
          end
          if not exceeds(tokens, rest, split(missing, d, d)) then excess = nil end
          if excess then excess.at = now end
        end
      end
    else
      n, d, burst, version = on, od, oburst, held[4]
    end
    level = burst * d - missing
  end
end
local capacity, before = burst * d, level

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
if excess and (cost < 0 or level < before) then -- the larger plan counts the operation too
  if cost < 0 then
    excess.deficit = math.max(excess.deficit + cost * excess.d, 0)
  else
    local taken = convert(before - level, d, excess.d, excess.burst)
    excess.deficit = math.max(excess.deficit, math.min(excess.deficit + taken, excess.burst * excess.d))
  end
  excess.at = now
  if excess.deficit == 0 then excess = nil end
end

local gone
if level < capacity then
  gone = math.ceil(now / 1000) + idle
  if reset >= 0 then gone = math.ceil((now + reset) / 1000) end
end
if excess then
  local ends = excess.at + longestExcess
  if excess.n > 0 then excess.at, ends = now, now + math.ceil(excess.deficit / excess.n) end
  if reset >= 0 then gone = math.max(gone or 0, math.ceil(ends / 1000)) end
  redis.call('HSET', KEYS[1], 'excess',
    string.format('%.0f %.0f %.0f %.0f %.0f', excess.n, excess.d, excess.burst, excess.deficit, excess.at))
elseif held[8] then
  redis.call('HDEL', KEYS[1], 'excess')
end
if gone and held[1] == ARGV[1] and held[2] == ARGV[2] and held[3] == ARGV[3] and held[4] == ARGV[4] then
  redis.call('HSET', KEYS[1], 'level', digits(level), 'at', digits(now)) -- formatting numbers is slow
elseif gone and not held[1] then
  redis.call('HSET', KEYS[1], 'n', ARGV[1], 'd', ARGV[2], 'burst', ARGV[3], 'version', version, 'level', digits(level), 'at', digits(now))
elseif gone then
  redis.call('HSET', KEYS[1], 'n', digits(n), 'd', digits(d), 'burst', digits(burst),
    'version', version, 'level', digits(level), 'at', digits(now))
  if kept then
    redis.call('HSET', KEYS[1], 'd', digits(kept[2]), 'burst', digits(kept[1]), 'level', digits(level + kept[3] - capacity))
  end
end
finish(held[1], charge or allowed == 1, now, gone)
return {allowed, burst, remaining, retry, reset}

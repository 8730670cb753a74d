-- Returns the begin and the kind of a bucket's period from the field span, unless that is missing or outdated.
local function spanOf(held)
  local begin, stop, periods = numbers(held[13])
  if stop and stop == tonumber(held[4]) then return begin, periods end
end

-- Gives a bucket the end that newer time zone data has for its period, if that is a little later. The rest would otherwise be a
-- period of its own. Returns whether it has.
local function align(held, begin, stop)
  local shift = stop - tonumber(held[4])
  if shift <= 0 or shift > 3 * 3600e6 or stop - begin < 23 * 3600e6 then return false end
  local from, to, following = numbers(held[10] or held[13])
  local periods = held[10] and select(3, numbers(redis.call('HMGET', KEYS[1], 'billing')[1])) or following
  if to ~= tonumber(held[4]) or periods ~= tonumber(ARGV[1]) then return false end
  held[held[10] and 10 or 13] = ('%.0f %.0f %.0f'):format(from, stop, following)
  if held[7] == held[4] then held[7] = ARGV[12] end
  if held[14] == held[4] then held[14] = ARGV[12] end
  held[4] = ARGV[12]
  return true
end

-- Finds the period of a quota with billing, by the rules of bucket/internal/algo/billing.go. Its hash has three more fields:
--   period    begin and end, and the end of the following period. An older release leaves it as it is, so it
--             counts only if its end is that of the bucket.
--   billing   as in ARGV, but with the day that the period began with
--   previous  begin, end and usage of the last period before this one that had usage, a refund or a reset
-- ARGV    billing   the billing day or 0, microseconds for which an ended period is kept, and a number for
--                   the kind of the periods; empty or missing if the limit has no billing any more
--         calendar  the boundary before begin and the two after end; then four in a row without a billing
--                   day, with the present between the second and the third
--         edited    after those of quota.lua: begin and end of the period of the last edit, if that is earlier
--                   than the calendar; or missing
-- Sets burst and version to those that decide. Returns the usage, the begin and the end of the period, a
-- function that stores the fields, whether restored still applies, the billing day, and for how long a period is kept. The function
-- returns when the hash expires, which is not before its lock ends, and the end to store.
local function billed(held, begin, stop, locked, restored)
  local hour = 3600e6
  local shortest, longest, zoneShift = 27 * 24 * hour, 32 * 24 * hour, 22 * hour
  local day, keep, periods = numbers(ARGV[19])
  if not day then day, keep, periods = 0, 0, tonumber(ARGV[1]) end
  local before, second, third, plainBefore, plainBegin, plainStop, plainSecond = numbers(ARGV[20])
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
    same = operiods == periods
  else
    obegin, operiods = spanOf(held)
    onext, same = nil, operiods == periods
    if obegin then
      onext = ostop == plainStop and plainSecond or plainStop
    elseif before and ostop == plainStop and (at == 0 or at >= plainBegin) then -- an older release stores only the end
      obegin, onext, same = plainBegin, plainSecond, true
    elseif before and ostop == plainBegin then
      obegin, onext, same = plainBefore, plainStop, true
    else
      same = not before and ostop == stop
    end
  end

  -- A limits file that has changed in a restart has the same version, and may have a lower one than an edit had. This
  -- hash can live for ever, so it follows the same version, and keeps a higher one only in a period with usage or a lock.
  local follows = not held[1] or replace or not newer(held[2], version) or
    planned and same and (burst ~= tonumber(held[1]) or day ~= oday or keep ~= okeep or options ~= (held[11] or ''))
  local edit = math.max(since, at)
  local lasts = held[1] and (ostop > now or follows and not same and since > 0 and since <= now + 1e6 and since < ostop)
  local open = used > 0 and lasts
  if not follows and (open or ostop > now and same and day == oday and locked) then
    burst, version, keep = tonumber(held[1]), held[2], okeep
  end

  -- Reports whether the previous period is a month of another billing day that ends between two boundaries.
  local function overlaps(from, to)
    return day > 0 and pstop and pstop - pbegin >= shortest and pstop - from > zoneShift and pstop < to
  end
  -- As Span.Matches.
  local function matches(from, to, otherFrom, otherTo)
    local shorter, longer = math.min(to - from, otherTo - otherFrom), math.max(to - from, otherTo - otherFrom)
    local alike = shorter >= 23 * hour and longer - shorter <= 2 * hour or shorter >= shortest and longer < 2 * longest
    local most = math.min(shorter / 2, zoneShift)
    return alike and -most <= otherTo - to and otherTo - to < most
  end
  -- Reports whether the previous period has already covered the present one.
  local function covered()
    return overlaps(begin, stop) or before and pstop and pstop < stop and matches(pbegin, pstop, begin, stop)
  end
  -- Returns the bucket's period in the time zone of the limit, or nil. The begin is exact for those that reports show.
  local function counterpart()
    local from, to = numbers(ARGV[23])
    local length = stop - begin
    for _, s in ipairs({{begin, stop}, {before, begin}, {before - length, before}, from and {from, to}, from and {from - length, from}}) do
      if matches(obegin, ostop, s[1], s[2]) then return (pstop or 0) < s[2] and s end
    end
    return covered() and matches(obegin, ostop, stop, second) and {stop, second}
  end
  if open and (same or not follows) then
    day = follows and day > 0 and math.max(oday, 1) or oday
    begin, stop, second, periods = obegin or begin, ostop, onext, operiods or same and periods
    if oday == 0 and plainBefore and overlaps(plainBefore, begin) and pstop > begin - longest then
      pstop = nil -- as in memory, where it would move the begin of this calendar month
    end
  else
    local moved = open and known and before and math.max(day, 1) == math.max(oday, 1) and counterpart()
    if moved then
      if moved[2] <= begin then
        if overlaps(moved[1] - (stop - begin), moved[1]) then moved[1] = pstop end
        pbegin, pstop, pused, used, restored = moved[1], moved[2], used, 0, false
      end
    elseif not open or edit > 0 and edit < begin then
      if open and before then -- an edit has carried the usage into a period that is over
        local from, to = before, begin
        if edit < before then from, to = numbers(ARGV[23]) end
        if from and edit < to then pbegin, pstop, pused = from, to, used end
      elseif not lasts and (used > 0 or restored) and obegin then
        pbegin, pstop, pused = obegin, ostop, used
      end
      used, restored = 0, restored and lasts and (same or edit == 0 or edit >= begin)
    end
    if (used == 0 or moved and moved[1] == stop) and covered() then before, begin, stop, second = begin, stop, second, third end
    if overlaps(before, begin) and pstop > begin - longest then begin = pstop end
  end

  -- An operation that a node has owed since an earlier period belongs to that.
  local made, named = now - owed, ARGV[21] and tonumber(ARGV[21])
  if keep > 0 and owed > 0 and made < begin and not resets and (charge or cost < 0) then
    if pstop and made < pstop then
      if made >= pbegin and (named or made) >= pbegin then pused = math.max(pused + cost, 0) end
    elseif before and made >= before and cost > 0 then
      pbegin, pstop, pused = before, begin, cost
    end
    cost, asked = 0, 0
  end

  -- As Span.Follows, of the present period and the previous one.
  local function succeeds()
    local shorter, longer = math.min(stop - begin, pstop - pbegin), math.max(stop - begin, pstop - pbegin)
    return begin <= pstop or longer / 3 < shorter and begin - pstop <= math.min(zoneShift, shorter - 2 * hour)
  end
  local function store(spent, restored, unlocks)
    -- Only usage holds a key in a period that an edit has laid over the previous one.
    if not spent and covered() then begin, stop = pstop, second end
    local counts = spent or restored
    local gone, last = math.max(counts and stop or 0, (unlocks or 0) * 1000), counts and stop or pstop or 0
    if day > 0 then gone = math.max(gone, last + longest) end
    if not spent and (restored or pused == 0) then -- memory keeps such a tombstone for up to Period.Length
      local length = stop - begin
      length = day > 0 and 63 * 24 * hour or length >= shortest and longest or length + math.min(length, 24 * hour)
      gone = math.max(gone, last + math.min(keep, length))
    end
    if keep > 0 and spent then
      gone = math.max(gone, math.min(stop + keep, second))
    elseif keep > 0 and pstop and pused > 0 and succeeds() then
      gone = math.max(gone, math.min(pstop + keep, stop))
    end
    if gone <= now then return nil end
    local three = '%.0f %.0f %.0f'
    if day == 0 and keep == 0 then
      redis.call('HDEL', KEYS[1], 'period', 'billing')
      if periods then redis.call('HSET', KEYS[1], 'span', three:format(begin, stop, periods)) end
    else
      redis.call('HSET', KEYS[1], 'period', three:format(begin, stop, second), 'billing', three:format(day, keep, periods))
      if held[13] then redis.call('HDEL', KEYS[1], 'span') end
    end
    local previous = pstop and three:format(pbegin, pstop, pused)
    if previous and previous ~= more[2] then
      redis.call('HSET', KEYS[1], 'previous', previous)
    elseif more[2] and not previous then
      redis.call('HDEL', KEYS[1], 'previous')
    end
    return math.ceil(gone / 1000), stop
  end
  return used, begin, stop, store, restored, day, keep
end

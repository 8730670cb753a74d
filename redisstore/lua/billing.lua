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
-- hash expires, which is not before its lock ends.
local function billed(held, begin, stop)
  local hour = 3600e6
  local shortest, longest, zoneShift = 27 * 24 * hour, 32 * 24 * hour, 22 * hour
  local day, keep, periods = numbers(ARGV[18] or '0 0 0')
  local before, second, third, plainBefore, plainBegin, plainStop, plainSecond = numbers(ARGV[19])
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
    planned and same and (burst ~= tonumber(held[1]) or day ~= oday or keep ~= okeep or options ~= (held[11] or ''))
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

  local named = tonumber(ARGV[20] or '')
  if named and since > named and since >= begin and since < stop then
    if ARGV[21] == '1' then cost = 0 end
  elseif named and (named < begin or named >= stop) then
    cost = 0
  end

  local function store(spent, locked)
    local gone = math.max(spent and stop or 0, (locked or 0) * 1000)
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

-- Applies the rules of bucket/internal/algo/lockout.go and unconfirmed.go to a hash, which has up to three more fields:
--   options  of the limit that decides, as in ARGV
--   lock     the end of the lock, and the time of the denial that began it
--   unconfirmed  holds, the highest cost that was denied meanwhile, when the holds are given up, and when late usage has expired
-- Call it when the limit that decides is known. While the key is locked, it turns the cost of a take into a dry one.
-- Returns two functions:
--   answer   changes the reply of a kind into that for this key, and adds the wait of a reservation. It returns the
--            millisecond until which the hash is needed for the lock, or nil.
--   store    writes these fields, if the hash is kept
local function lockout(heldOptions, heldLock)
  local length, left, lock = numbers(options) or 0, 0, heldLock
  local ends, at = numbers(lock)
  if lock and ends > now and not resets and not unlocks then
    left = math.max(math.min(ends - at, length) - math.max(now - at, 0), 0)
  else
    lock = false
  end
  if lock and length < ends - at and not peek then -- so that a later edit does not bring it back
    ends = at + length
    lock = left > 0 and string.format('%.0f %.0f', ends, at)
  end
  if left > 0 and cost > 0 and not charge then cost, dry = 0, cost end

  local heldUnconfirmed, unconfirmed = length > 0 and not peek and redis.call('HMGET', KEYS[1], 'unconfirmed')[1], false
  -- Follows an operation on an unlocked key, and reports whether a lock begins.
  local function locks(reply, delay)
    local holdLife, longestLate = 2e6, 31 * 86400e6
    local holds, highest, heldUntil, lateUntil = numbers(heldUnconfirmed or '0 0 0 0')
    if heldUntil <= now then holds, highest, heldUntil = 0, 0, 0 end
    if lateUntil <= now then lateUntil = 0 end
    local wasFull = reply[1] == 1 and (delay or 0) == 0 and reply[3] + cost >= reply[2]
    if cost > 0 and (wasFull or charge and cost > reply[2]) then holds, highest, heldUntil, lateUntil = 0, 0, 0, 0 end
    local takes, denied = cost > 0 and (not charge or flags:find('l')), false
    if owed > 0 then
      if cost > 0 then lateUntil = math.max(lateUntil, now + (reply[5] < 0 and longestLate or math.min(reply[5], longestLate))) end
    elseif takes and reply[1] == 0 then
      denied = cost <= reply[2]
      if denied and holds > 0 and (kind ~= '' or (ARGV[11] or '') == '') then highest = math.max(highest, cost) end
    elseif takes and flags:find('h') then
      holds = holds + 1
      if holds == 1 then heldUntil = now + holdLife end
    elseif asked <= 0 and holds > 0 and flags:find('h') then
      holds = holds - 1
      if holds == 0 then denied, highest, heldUntil = highest > reply[3], 0, 0 end
    end
    unconfirmed = holds + lateUntil > 0 and string.format('%.0f %.0f %.0f %.0f', holds, highest, heldUntil, lateUntil)
    return denied and not unconfirmed
  end

  local function answer(reply, delay)
    local function notBefore(i, least)
      if reply[i] >= 0 then reply[i] = math.max(reply[i], least) end
    end
    local began = length > 0 and left == 0 and not peek and not resets and locks(reply, delay)
    if began then
      left, ends = length, now + length
      lock = string.format('%.0f %.0f', ends, now)
    end
    if left > 0 then
      reply[3] = 0
      notBefore(5, left)
      if cost + dry > 0 or charge and cost == 0 then
        notBefore(4, math.max(left, delay))
        reply[1], delay = 0, 0
      end
    elseif reply[1] == 0 and dry > 0 then
      notBefore(4, length) -- the real check would begin a lock
    end
    if delay > 0 or left > 0 or deadline then
      -- now may have been moved up to the last write
      reply[#reply + 1] = {delay, left, time[1] * 1000000 + time[2], began and 1 or nil}
    end
    return lock and math.ceil(ends / 1000) or nil
  end

  local function store()
    local function set(field, value, held)
      if value and value ~= held then
        redis.call('HSET', KEYS[1], field, value)
      elseif held and not value then
        redis.call('HDEL', KEYS[1], field)
      end
    end
    set('options', options ~= '' and options, heldOptions)
    set('lock', lock, heldLock)
    if not peek then set('unconfirmed', unconfirmed, heldUnconfirmed) end
  end
  return answer, store
end

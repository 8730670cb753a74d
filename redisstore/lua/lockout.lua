-- Applies the rules of bucket/internal/algo/lockout.go to a hash, which has up to two more fields:
--   options  of the limit that decides, as in ARGV
--   lock     the end of the lock, and the time of the denial that began it
-- Call it when the limit that decides is known. While the key is locked, it turns the cost of a take into a dry one.
-- Returns two functions:
--   answer   changes the reply of a kind into that for this key, and adds the wait of a reservation. It returns the
--            millisecond until which the hash is needed for the lock, or nil.
--   store    writes both fields, if the hash is kept
local function lockout(heldOptions, heldLock)
  local length, left, lock = numbers(options) or 0, 0, heldLock
  local ends, at = numbers(lock)
  if lock and ends > now and not resets then
    left = math.max(math.min(ends - at, length) - math.max(now - at, 0), 0)
  else
    lock = false
  end
  if lock and length < ends - at and not peek then -- so that a later edit does not bring it back
    ends = at + length
    lock = left > 0 and string.format('%.0f %.0f', ends, at)
  end
  if left > 0 and cost > 0 and not charge then cost, dry = 0, cost end

  local function answer(reply, delay)
    local function notBefore(i, least)
      if reply[i] >= 0 then reply[i] = math.max(reply[i], least) end
    end
    if reply[1] == 0 and length > 0 and cost > 0 and cost <= burst and not charge then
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
      reply[#reply + 1] = {delay, left, time[1] * 1000000 + time[2]} -- now may have been moved up to the last write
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
  end
  return answer, store
end

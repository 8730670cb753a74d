-- A concurrent limit has burst places. Its bucket is a sorted set of leases, by the time when
-- they run out. The first member is the limit. Its score is the negated time of its adoption, or -1 from an older release.
-- ARGV    hold   microseconds for which a place is held at most
--         lease  to take, renew or give back; empty to look, or to give everything back
local function places()
  local hold, lease = tonumber(ARGV[11]), ARGV[12]
  local ended = 0 -- leases that have run out and are still in the set
  if dryRun then
    ended = redis.call('ZCOUNT', KEYS[1], 0, digits(now))
  else
    redis.call('ZREMRANGEBYSCORE', KEYS[1], 0, digits(now))
  end
  local taken = redis.call('ZCARD', KEYS[1]) - 1 - ended
  local known = redis.call('ZRANGE', KEYS[1], 0, 0)[1]
  local limit = version .. ' ' .. digits(burst) .. ' ' .. digits(hold)
  if taken > 0 and not replace then
    local oversion, oburst, ohold = known:match('^(%d+) (%d+) (%d+)$')
    if oversion ~= version then oversion = standing(oversion, -tonumber(redis.call('ZSCORE', KEYS[1], known))) end
    local plan = planned and hold == tonumber(ohold) and burst ~= tonumber(oburst)
    if not plan and not (version == oversion and (planned or ownLimit)) and not newer(version, oversion) then
      limit, burst, hold = known, tonumber(oburst), tonumber(ohold)
    end
  end
  if taken > 0 and lease == '' then limit = known end -- a peek does not give the bucket another limit
  taken = math.max(taken, 0)
  local held = lease ~= '' and redis.call('ZSCORE', KEYS[1], lease)
  local allowed, add = 1, false
  if lease == '' then
    if cost < 0 then
      redis.call('DEL', KEYS[1])
      return {1, burst, burst, 0, 0}
    end
    if dry > 1 or dry == 1 and taken >= burst then allowed = 0 end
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
    if not dryRun then redis.call('DEL', KEYS[1]) end
    return {allowed, burst, burst, cost + dry > 1 and -1 or 0, 0}
  end
  if known ~= limit and not dryRun then
    if known and known:find(' ') then redis.call('ZREM', KEYS[1], known) end
    redis.call('ZADD', KEYS[1], '-' .. digits(now), limit)
  end
  local last = tonumber(redis.call('ZRANGE', KEYS[1], -1, -1, 'WITHSCORES')[2])
  if not dryRun then redis.call('PEXPIREAT', KEYS[1], digits(math.ceil(last / 1000))) end
  local retry = 0
  if allowed == 0 and cost + dry > 1 then
    retry = -1
  elseif allowed == 0 and taken >= burst then
    local over = 1 + ended + taken - burst
    retry = tonumber(redis.call('ZRANGE', KEYS[1], over, over, 'WITHSCORES')[2]) - now
  end
  return {allowed, burst, math.max(burst - taken, 0), retry, last - now}
end

if kind == 'concurrent' then
  local reply = places()
  if deadline then reply[6] = {0, 0, now} end
  return reply
end

-- A quota has its burst in each period. Its bucket is a hash too, and its state is the level
-- and the time when the period ends. The field at is the time of the last take or charge, or 0, in the period
-- that ends at the field of. The field credit has the tokens by which refunds exceeded the usage,
-- and credited is the time of the last such refund. The credit offsets charges that a node owed
-- before that time. Older releases write none of these four fields.
-- While there is a credit, the field redeemable has the operations that found it and used none of it: of each a space and its id.
-- Only their repeats may use the credit.
-- Without billing, the field span has the begin and the end of the period, and the number of its kind. An older
-- release leaves it as it is, so it counts only if its end is that of the bucket.
-- The field restored has the end of the period if that had a refund or a reset. As in memory, such a period counts as
-- used when the billing day changes, so its hash is kept although the bucket is full.
-- ARGV    n           a number for the kind of the periods, such as months in UTC
--         begin, end  of the present period by the clock of the asking node, in microseconds
--         named       after those of billing.lua, of a refund: a time in the period that it names; or empty
--         over        1 if that period had ended before the last edit
-- Returns only the time if that is in another period.
local function quota()
  local begin, stop = tonumber(ARGV[11]), tonumber(ARGV[12])
  if now < begin or now >= stop then return {now} end
  local held = redis.call('HMGET', KEYS[1], 'burst', 'version', 'level', 'end', 'ops', 'at', 'of', 'credit', 'credited',
    'period', 'options', 'lock', 'span', 'restored', 'tier', 'redeemable', 'named', 'notice')
  local keysDay = held[15] and otherDay(held[15])
  if keysDay then return {now, keysDay} end
  if not recall(held[5]) then return {} end
  local aligned = held[4] and held[4] ~= ARGV[12] and align(held, begin, stop)
  local stored = held[2]
  if stored and stored ~= version then held[2] = standing(stored) end
  local heldOptions = held[11] or ''
  local locked = held[12] and numbers(held[12]) > now
  if locked and tonumber(held[4]) <= now and not replace and not planned and newer(held[2], version) then
    burst, version = tonumber(held[1]), held[2] -- a node that has missed an edit must not ignore a lock from an earlier period
  end
  local level, store, kept, extra, isBilled = burst, nil, false, 0, false
  local wasBilled = held[10] ~= false
  local restored = held[14] and held[14] == held[4]
  local span = ARGV[11] .. ' ' .. ARGV[12] .. ' ' .. ARGV[1]
  if (ARGV[19] or '') ~= '' or held[10] then
    local used, day, keep
    used, begin, stop, store, restored, day, keep = billed(held, begin, stop, locked, restored)
    isBilled = day + keep > 0
    if day > 0 then extra = prorated(begin, stop) end
    level = burst - used
  elseif held[1] and tonumber(held[4]) > now then
    local used = tonumber(held[1]) - tonumber(held[3])
    local at = held[7] == held[4] and tonumber(held[6])
    local same, obegin, periods = tonumber(held[4]) == stop, nil, nil
    if held[13] ~= span then
      obegin, periods = spanOf(held)
      same = same and not obegin
    end
    local plan = planned and (same and (burst ~= tonumber(held[1]) or options ~= heldOptions) or version == held[2])
    -- The same kind of periods with other bounds is no other limit: nodes can have different time zone data.
    local differs = held[1] ~= ARGV[3] or not same and periods ~= tonumber(ARGV[1])
    local otherFile = version == held[2] and (ownLimit and differs or options ~= heldOptions)
    if (used > 0 or locked) and not replace and not plan and not otherFile and not newer(version, held[2]) then
      burst, version, stop = tonumber(held[1]), held[2], tonumber(held[4])
      if not same then begin, span, kept = obegin or begin, held[13], obegin end
    elseif held[13] ~= span and (at or since > 0 and not same) and math.max(since, at or 0) < begin then
      used, restored = 0, false -- the period was edited, and that of the edit is over
    end
    level = burst - used
  else
    restored = false
  end
  local named = ARGV[21] and tonumber(ARGV[21])
  if named and since > named and since >= begin and since < stop then
    if ARGV[22] == '1' then cost = 0 end -- otherwise the edit has carried its usage into this period
  elseif named and (named < begin or named >= stop) then
    cost = 0
  end
  local continued = level < burst or restored or held[1] and tonumber(held[4]) > now
  restored = restored or cost < 0
  if version ~= ARGV[4] then options = heldOptions end
  local answer, storeLock
  if options ~= '' or held[11] or held[12] then answer, storeLock = lockout(held[11], held[12]) end
  local credit, credited = tonumber(held[8] or 0), tonumber(held[9] or 0)
  if credited < math.max(begin, now - remembered * 1000) then credit = 0 end
  if resets then
    credit = 0
  elseif level - cost > burst then
    credit, credited = credit + level - cost - burst, now
  end
  local allowed, retry, reset, used = 1, 0, stop - now, burst - level
  burst, level = burst + extra, level + extra
  local redeemable, redeemed = credit > 0 and held[16] or '', 0
  local repeated = id ~= (ARGV[14] or '') -- recall has cleared the id
  local listedAt = repeated and redeemable:find(' ' .. ARGV[14], 1, true)
  if charge then
    level = math.min(math.max(level - cost, burst - 2 ^ 52), burst)
    local overtaken = asked > 0 and owed > 0 and now - owed - ageSlack < credited
    if overtaken and (listedAt or not repeated) then
      redeemed = math.min(asked, credit, burst - level)
      level, credit = level + redeemed, credit - redeemed
    end
    if level < 0 then allowed, retry = 0, reset end
  elseif cost + dry > burst then
    allowed, retry = 0, -1
  elseif cost + dry <= 0 or level >= cost + dry then
    level = math.min(level - cost, burst)
  else
    allowed, retry = 0, reset
  end
  local reply = {allowed, burst, math.max(level, 0), retry, reset, burst - level}
  if store or kept then reply[7], reply[8] = begin, stop end
  burst, level = burst - extra, level - extra
  local gone = answer and answer(reply, 0)
  if not peek then
    if store then
      gone, stop = store(level < burst, restored, gone)
    elseif level < burst or restored then
      gone = math.max(gone or 0, math.ceil(stop / 1000))
    end
    -- An edit of the period carries usage over by the time of the last take, which a refund must not renew.
    local at = cost <= 0 and not charge and held[7] == held[4] and tonumber(held[6])
    if cost <= 0 and not charge and level >= burst then
      at = continued and at or 0
    else
      at = at and math.max(at, begin) or now
    end
    if gone and not store and not aligned and held[1] == ARGV[3] and stored == ARGV[4] and held[4] == ARGV[12] and held[7] == held[4] then
      redis.call('HSET', KEYS[1], 'level', digits(level), 'at', digits(at)) -- formatting numbers is slow
    elseif gone then
      local ends = (store or held[1]) and digits(stop) or ARGV[12]
      redis.call('HSET', KEYS[1], 'burst', held[1] and digits(burst) or ARGV[3], 'version', version, 'level', digits(level),
        'end', ends, 'at', digits(at), 'of', ends)
    end
    if gone and not store and (aligned or span ~= held[13]) then redis.call('HSET', KEYS[1], 'span', span) end
    if gone and restored and (aligned or tonumber(held[14]) ~= stop) then
      redis.call('HSET', KEYS[1], 'restored', digits(stop))
    elseif held[14] and not restored then
      redis.call('HDEL', KEYS[1], 'restored')
    end
    if gone and version ~= (stored or unedited) then redis.call('HSET', KEYS[1], 'adopted', digits(now)) end
    if gone and storeLock then storeLock() end
    local tier, formerQuota = held[15], tonumber(held[1])
    if gone and formerQuota and (formerQuota ~= burst or wasBilled ~= isBilled) then -- as Cell.coverFormer
      local owedBeforeEdit = charge and cost > 0 and owed > 0 and now - owed < since
      tier = cover(tier, reply, stop, isBilled, coveredNow(tier, formerQuota, wasBilled, owedBeforeEdit and used + cost or used))
    end
    if gone and (asked > 0 or asked == 0 and charge) and not flags:find('s') then
      tier = remember(tier, held[17], reply, stop, isBilled, used)
      if owed > 0 then coverOwed(tier, reply, stop, isBilled, used) end
    end
    local counted = charge or reply[1] == 1
    finish(held[1], counted, gone)
    if (credit > 0 or held[8]) and (gone or ops ~= '') then
      redis.call('HSET', KEYS[1], 'credit', digits(credit), 'credited', digits(credited))
      if listedAt and redeemed > 0 then
        redeemable = redeemable:sub(1, listedAt - 1) .. redeemable:sub(listedAt + 1 + #ARGV[14])
      elseif counted and id ~= '' and cost > 0 and credit > 0 and redeemed == 0 then
        redeemable = (redeemable .. ' ' .. id):sub(-most * (1 + #id))
      end
      if redeemable ~= '' and redeemable ~= held[16] then
        redis.call('HSET', KEYS[1], 'redeemable', redeemable)
      elseif redeemable == '' and held[16] then
        redis.call('HDEL', KEYS[1], 'redeemable')
      end
    end
  end
  if flags:find('r') then
    reply[#reply + 1] = held[15] or ''
    reply[#reply + 1] = held[17] or select(4, readTier(held[15]))
  end
  if flags:find('e') then reply[#reply + 1] = notice(held[18], held[4], begin, stop) end
  return reply
end

if kind == 'quota' then return quota() end

-- Applies the rules of bucket/internal/algo/tier.go to the hash of a quota, which has four more fields:
--   tier, earlier  of the last two periods with a take or a charge: the end, the quota or -1, the billing day or 0, and the plan
--   named          PeriodTier.Named, if it is not the plan in tier
--   notice         the end of a period, and its bucket.Notice
-- ARGV    day, grant, plan  after flags: Take.AnchorDay, and Grant and Plan of Take.Tier
--         named             after timeout: Take.NamedPlan if it is not that plan
--         from, to, period  Take.Swap, with a time in its period
-- If the check has to be sent again with the key's billing day, the script returns the time and that day. For Take.Recall, the
-- fields tier and named end the reply. For Take.Notices, the notice follows those, behind a + if the take has swapped it.
local function readTier(text)
  local stop, quota, day, plan = (text or '0 0 0 '):match('^(%S+) (%S+) (%S+) (.*)')
  return tonumber(stop), tonumber(quota), tonumber(day), plan
end

-- Returns the billing day that the key remembers, if it replaces that of the check.
local function otherDay(held)
  local day, own = select(3, readTier(held)), numbers(ARGV[19]) or 0
  return flags:find('k') and own > 0 and day > 0 and day ~= own and day
end

local function covered(quota, used) return quota < 0 and used or math.min(quota, used) end

-- As Cell.coveredNow, for a bucket with this tier and a limit with this quota.
local function coveredNow(held, quota, isBilled, used)
  local _, recorded, _, plan = readTier(held)
  local alwaysRecorded = isBilled or plan ~= '' or recorded < 0
  return covered(held and alwaysRecorded and recorded or math.max(quota, recorded), used)
end

-- As Cell.isCurrentTier.
local function isRunning(lastStop, stop) return lastStop == stop or lastStop > now end

-- Records the tier of the period that ends at stop, and returns it.
local function setTier(held, stop, quota, day, plan)
  local tier = digits(stop) .. ' ' .. digits(quota) .. ' ' .. day .. ' ' .. plan
  if tier == held then return tier end
  if held and not isRunning(readTier(held), stop) then redis.call('HSET', KEYS[1], 'earlier', held) end
  redis.call('HSET', KEYS[1], 'tier', tier)
  return tier
end

-- As Cell.cover, after an operation that got this reply. Returns the tier.
local function cover(held, reply, stop, isBilled, tokens)
  if coveredNow(held, reply[2], isBilled, tokens) >= tokens then return held end
  local _, _, day, plan = readTier(held)
  return setTier(held, stop, tokens, day, plan)
end

-- As Cell.coverOwed.
local function coverOwed(held, reply, stop, isBilled, used)
  local quota = flags:find('n') and -1 or tonumber(ARGV[3])
  local overage = used - coveredNow(held, reply[2], isBilled, used)
  cover(held, reply, stop, isBilled, covered(quota, reply[6] - overage))
end

-- Records the tier of a take or a charge that got this reply, in the period that ends at stop. Used is the usage before it.
-- Returns the tier.
local function remember(held, heldNamed, reply, stop, isBilled, used)
  local plan, unlimited = ARGV[27] or '', flags:find('n')
  if not held and not isBilled and plan == '' and not unlimited then return held end
  local lastStop, lastQuota, day, lastPlan = readTier(held)
  local quota, running = unlimited and -1 or math.max(reply[2], covered(lastQuota, used)), isRunning(lastStop, stop)
  if running and owed > 0 then return held end
  local denied = not charge and reply[1] == 0
  local corrects = charge and running and not flags:find('[ln]') and plan == '' and (ARGV[29] or '') == '' -- as Request.isChargeWithoutPlan
  if plan == '' and flags:find('o') then
    plan = running and lastPlan or ''
  elseif plan == '' and lastPlan ~= '' and (denied or cost == 0 or corrects) then
    plan, quota = lastPlan, lastQuota
  end
  if running and denied and plan == lastPlan and quota >= 0 and (lastQuota < 0 or lastQuota > quota) then
    quota = lastQuota
  end
  if (ARGV[25] or '0') ~= '0' then day = ARGV[25] end
  local named = (cost == 0 or corrects) and held and (heldNamed or lastPlan) or ARGV[29] or ARGV[27] or ''
  if named ~= plan and named ~= heldNamed then
    redis.call('HSET', KEYS[1], 'named', named)
  elseif named == plan and heldNamed then
    redis.call('HDEL', KEYS[1], 'named')
  end
  return setTier(held, stop, quota, day, plan)
end

-- As Tiers.Notice and Cell.SwapNotice, for the period from begin to stop. HeldStop is the end of the bucket's own period.
local function notice(held, heldStop, begin, stop)
  local of, value = (held or '0 0'):match('^(%S+) (%S+)')
  if tonumber(of) ~= stop then value = '0' end
  if value ~= ARGV[30] or tonumber(heldStop) ~= stop or dryRun then return value end
  local period = tonumber(ARGV[32])
  if period < begin or period >= stop then return value end
  redis.call('HSET', KEYS[1], 'notice', digits(stop) .. ' ' .. ARGV[31])
  return '+' .. ARGV[31]
end

-- As Limit.prorated, for a period of a quota with billing days.
local function prorated(begin, stop)
  local day, year = 86400e6, 365
  local days = math.floor((stop - begin + day / 2) / day)
  if days <= 31 then return 0 end
  local monthly, share = math.max(burst - tonumber(ARGV[26] or 0), 0), 12 * days - year
  return math.floor(monthly / year) * share + math.ceil(monthly % year * share / year)
end

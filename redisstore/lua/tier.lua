-- Applies the rules of bucket/internal/algo/tier.go to the hash of a quota, which has two more fields:
--   tier, earlier  of the last two periods with a take or a charge: the end, the quota or -1, the billing day or 0, and the plan
-- ARGV    day, grant, plan  after flags: Take.AnchorDay, and Grant and Plan of Take.Tier
-- If the check has to be sent again with the key's billing day, the script returns the time and that day. For Take.Recall, the
-- field tier is the very last value of the reply.
local function readTier(text)
  local stop, quota, day, plan = (text or '0 0 0 '):match('^(%S+) (%S+) (%S+) (.*)')
  return tonumber(stop), tonumber(quota), tonumber(day), plan
end

-- Returns the billing day that the key remembers, if it replaces that of the check.
local function otherDay(held)
  local day, own = select(3, readTier(held)), numbers(ARGV[19]) or 0
  return flags:find('k') and own > 0 and day > 0 and day ~= own and day
end

-- Records the tier of a take or a charge that got this reply, in the period that ends at stop.
local function remember(held, reply, stop, isBilled)
  local plan, unlimited = ARGV[27] or '', flags:find('n')
  if flags:find('s') or not held and not isBilled and plan == '' and not unlimited then return end
  local lastStop, lastQuota, day, lastPlan = readTier(held)
  local quota, running = unlimited and -1 or reply[2], lastStop == stop or lastStop > now
  if running and owed > 0 then return end
  if plan == '' and flags:find('o') then
    plan = running and lastPlan or ''
  elseif plan == '' and lastPlan ~= '' and (reply[1] == 0 or cost == 0) then
    plan, quota = lastPlan, lastQuota
  end
  if running and not charge and reply[1] == 0 and plan == lastPlan and quota >= 0 and (lastQuota < 0 or lastQuota > quota) then
    quota = lastQuota
  end
  if (ARGV[25] or '0') ~= '0' then day = ARGV[25] end
  local tier = digits(stop) .. ' ' .. digits(quota) .. ' ' .. day .. ' ' .. plan
  if held and not running then redis.call('HSET', KEYS[1], 'earlier', held) end
  if tier ~= held then redis.call('HSET', KEYS[1], 'tier', tier) end
end

-- As Limit.prorated, for a period of a quota with billing days.
local function prorated(begin, stop)
  local day, year = 86400e6, 365
  local days = math.floor((stop - begin + day / 2) / day)
  if days <= 31 then return 0 end
  local monthly, share = math.max(burst - tonumber(ARGV[26] or 0), 0), 12 * days - year
  return math.floor(monthly / year) * share + math.ceil(monthly % year * share / year)
end

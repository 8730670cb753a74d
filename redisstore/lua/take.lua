-- One check of one bucket, decided and charged in one step. This is the first file of the script, and script.go appends the
-- others. The file of each kind ends by returning the decision for a check of that kind.
--
-- KEYS[1] the bucket, with the limit that decides and its version. A key that is missing is a full bucket.
-- ARGV    n        units that come back in a microsecond, 0 never; a quota has another value here
--         d        units in a token
--         burst    tokens in a full bucket
--         version  of the limit, 20 digits
--         cost     tokens: 0 looks, below 0 gives back
--         charge   1 to take the tokens whether the bucket has them or not; 2 for a dry run, which writes nothing
--         idle     milliseconds without checks after which a bucket that never refills expires
--         uptime   milliseconds since the node has had all edits of its cluster, or -1 before that; empty unless the limit
--                  is the node's own: see versions.go
--         replace  1 if the limit replaces that of the bucket, whatever its version; 2 if it is planned:
--                  see Take.Planned
--         kind     empty for a rate. The file of each kind explains the next two.
--         since    microseconds of the limit's last edit, rounded down to seconds; 0 if not known
--         id       of an operation that must apply once, 16 characters; or empty
--         age      if the operation is a repeat, milliseconds since its first attempt; or empty
--         owed     microseconds for which a node has owed the operation, or 0
--         options  of the limit: its lockout and its longest wait in microseconds; empty if it has neither
--         deadline microseconds after which the check must not be applied, or empty: see hasDeadline in clock.go
--         Five for quotas: see billing.lua and quota.lua.
--         flags    a letter for each of Take.Held (h), Take.Locks (l), Take.Recall (r), Take.Notices (e) and an unlock (u), and for
--                  Override (o), Unlimited (n), KeepsDay (k) and StandIn (s) of Take.Tier
--         Three for tier.lua.
--         timeout  microseconds of Take.Timeout
--         Four more for tier.lua.
--         The arguments from uptime on may be missing.
--
-- Returns allowed (1 or 0), burst, remaining, and in microseconds retry_after and
-- reset_after, -1 standing for never. For a quota, its usage follows, and the begin and the end
-- of its period if these can differ from ARGV. If the caller has to wait, the key is locked or the check has a deadline, the
-- last value is a list: the wait, the rest of the lock, and the time. It returns nothing if it cannot tell
-- whether a repeat was applied before, and only the time if that is past the deadline. See also tier.lua.
--
-- Every number is an integer that a double holds exactly: burst * d and the units that can be reserved are
-- at most 2^51 together, so that a level, a debt and what is between them stay far below 2^53.

local burst, version, cost = tonumber(ARGV[3]), ARGV[4], tonumber(ARGV[5])
local charge, dryRun = ARGV[6] == '1', ARGV[6] == '2'
local replace, planned, kind = ARGV[9] == '1', ARGV[9] == '2', ARGV[10] or ''
local ageSlack = ARGV[28] and math.max(tonumber(ARGV[28]), 100e3) or 100e3 -- as in bucket/internal/algo/request.go
local since, id, age, owed, options = 0, ARGV[14] or '', nil, 0, ARGV[17] or ''
if ARGV[13] then since, age, owed = tonumber(ARGV[13]), tonumber(ARGV[15]), tonumber(ARGV[16]) end
-- Dry is a cost that decides the verdict, but is not taken.
local dry = 0
if dryRun then cost, dry = 0, cost end
local flags = ARGV[24] or ''
local unlocks = flags ~= '' and flags:find('u')
local asked, peek, resets = cost, cost == 0 and not charge and not unlocks, cost < -2 ^ 52

local time = redis.call('TIME')
local now = time[1] * 1000000 + time[2]
local deadline = ARGV[18] and tonumber(ARGV[18])
if deadline and now > deadline then return {now} end

-- A version has 64 bits, more than a number holds, so its halves are compared.
local function newer(a, b)
  local high, low = tonumber(a:sub(1, 10)), tonumber(a:sub(11))
  local bhigh, blow = tonumber(b:sub(1, 10)), tonumber(b:sub(11))
  return high > bhigh or (high == bhigh and low > blow)
end

local ownLimit, unedited = (ARGV[8] or '') ~= '', '00000000000000000000'

-- Returns the version as which that of a bucket counts: the one of this check, if the node would know a newer edit by now.
-- Adopted is when the bucket got its version. A hash has that in the field adopted, unless an older release wrote it.
local function standing(held, adopted)
  local uptime, spreads = tonumber(ARGV[8] or '') or -1, 60e3
  if uptime < 0 or not newer(held, version) then return held end
  adopted = adopted or tonumber(redis.call('HMGET', KEYS[1], 'adopted')[1] or 0)
  return adopted < now - math.min(uptime, spreads) * 1000 and version or held
end

-- %d is faster than %.0f, but may have only 32 bits, so a large number is written in two parts.
local function digits(number)
  if number < 0 or number >= 2 ^ 53 then return string.format('%.0f', number) end
  if number < 1e9 then return string.format('%d', number) end
  return string.format('%d%09d', number / 1e9, number % 1e9)
end

-- Returns the numbers in a text, which has a space between them.
local function numbers(text)
  local all = {}
  for word in string.gmatch(text or '', '%S+') do all[#all + 1] = tonumber(word) end
  return unpack(all)
end

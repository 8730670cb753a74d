-- http-request lua.tokenring LIMIT: checks the request against a limit. Sets txn.tokenring to
-- allowed, denied or undecided (no node responded, or the limit is not defined), and sets one
-- variable for each rate limit header. Sends txn.tokenring_plan, if it is set, as X-Plan.
-- http-response lua.tokenring-end: releases the slot of a concurrency limit, if one was acquired.

local nodes = "http://127.0.0.1:8079/v1/" -- "listen tokenring" in haproxy.cfg

-- For limits with "identify: header:NAME". Add any other header that your limits use, but never the
-- one in plan_from: clients could then choose their own plan.
local identities = {"x-api-key", "authorization"}

local shown = {
    "x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset",
    "ratelimit-policy", "ratelimit", "x-ratelimit-degraded", "retry-after",
}

core.register_action("tokenring", {"http-req"}, function(txn, limit)
    -- Only the client's address: an X-Forwarded-For header from the client is not forwarded.
    local headers = {["x-forwarded-for"] = {txn.sf:src()}}
    local sent = txn.http:req_get_headers()
    for _, name in ipairs(identities) do
        if sent[name] then
            -- HAProxy accepts control characters, but nodes reject them, which would fail open.
            headers[name] = {(sent[name][0]:gsub("[\0-\8\10-\31\127]", ""))}
        end
    end
    local plan = txn:get_var("txn.tokenring_plan")
    if plan and plan ~= "" then
        headers["x-plan"] = {plan}
    end

    local answer = core.httpclient():get{url = nodes .. "authorize/" .. limit, headers = headers, timeout = 600}
    local status = answer and answer.status or 0
    if status == 200 then
        txn:set_var("txn.tokenring", "allowed")
    elseif status == 429 or status == 431 then -- oversized headers must not fail open either
        txn:set_var("txn.tokenring", "denied")
    else
        txn:set_var("txn.tokenring", "undecided")
    end
    local lease = answer and answer.headers and answer.headers["x-ratelimit-lease"]
    if lease then
        txn:set_var("txn.tokenring_lease", lease[0])
    end
    for _, name in ipairs(shown) do
        local values = answer and answer.headers and answer.headers[name]
        if values then
            txn:set_var("txn." .. name:gsub("-", "_"), values[0])
        end
    end
end, 1)

core.register_action("tokenring-end", {"http-res"}, function(txn)
    local lease = txn:get_var("txn.tokenring_lease")
    if lease then
        -- In the background, so that the client does not wait for it.
        core.register_task(function()
            core.httpclient():delete{url = nodes .. "leases/" .. lease, timeout = 600}
        end)
    end
end, 0)

-- http-request lua.tokenring LIMIT: checks the request against a limit. Sets txn.tokenring to
-- allowed, denied or undecided (no node responded, or the limit is not defined), and sets one
-- variable for each rate limit header. Sends txn.tokenring_plan, if it is set, as X-Plan.
-- http-request use-service lua.tokenring-deny: responds with 429.
-- lua.tokenring-end, as a sample fetch or an http-response action: releases the slot of a
-- concurrency limit, if one was acquired.

local listener = "127.0.0.1:8079" -- "listen tokenring" in haproxy.cfg

-- In milliseconds, on top of max_wait_ms. Keep it above the listener's own timeouts: these detect
-- failed nodes. A silent listener means that HAProxy is overloaded, and the request is denied.
local timeout = 6000

-- For limits with "identify: header:NAME". Add any other header that your limits use, but never the
-- one in plan_from: clients could then choose their own plan.
local identities = {"x-api-key", "authorization"}

local shown = {
    "x-ratelimit-limit", "x-ratelimit-remaining", "x-ratelimit-reset",
    "ratelimit-policy", "ratelimit", "x-ratelimit-degraded", "retry-after",
}

-- Returns the status of the response, or 0, and its headers. It uses a socket because
-- core.httpclient keeps its connection when the client leaves, so a node would go on waiting.
local function call(method, path, headers)
    local request = method .. " " .. path .. " HTTP/1.1\r\nhost: " .. listener .. "\r\nconnection: close\r\n"
    for name, value in pairs(headers) do
        -- HAProxy accepts control characters, but nodes reject them.
        request = request .. name .. ": " .. tostring(value):gsub("[\0-\8\10-\31\127]", "") .. "\r\n"
    end
    local socket = core.tcp()
    socket:settimeout((timeout + 2 * tonumber(path:match("max_wait_ms=(%d+)") or 0)) / 1000) -- two nodes may be tried
    local response = socket:connect(listener) and socket:send(request .. "\r\n") and socket:receive("*a") or ""
    socket:close()
    local received = {}
    for name, value in response:gmatch("\n([%w-]+): ([^\r]*)") do
        received[name:lower()] = value
    end
    return tonumber(response:match("^HTTP/1%.%d (%d+)") or 0), received
end

core.register_action("tokenring", {"http-req"}, function(txn, limit)
    if txn:get_var("txn.tokenring") == "denied" then
        return -- by an earlier rule, so this limit must neither count nor allow the request
    end
    -- HAProxy goes on with the request if it aborts this function, as when a client half-closes.
    txn:set_var("txn.tokenring", "denied")

    -- Only the client's address: an X-Forwarded-For header from the client is not forwarded.
    local headers = {["x-forwarded-for"] = txn.sf:src()}
    local sent = txn.http:req_get_headers()
    for _, name in ipairs(identities) do
        headers[name] = sent[name] and sent[name][0]
    end
    local plan = txn:get_var("txn.tokenring_plan")
    if plan ~= "" then
        headers["x-plan"] = plan
    end

    local status, received = call("GET", "/v1/authorize/" .. limit, headers)
    if status == 200 then
        txn:set_var("txn.tokenring", "allowed")
    elseif status == 401 or status == 404 or status >= 500 then
        -- A client cannot cause these. It can cause others, such as 400 or 431 by a long header.
        txn:set_var("txn.tokenring", "undecided")
        received["x-ratelimit-degraded"] = "true"
    end
    if received["x-ratelimit-lease"] then
        local earlier = txn:get_var("txn.tokenring_lease")
        txn:set_var("txn.tokenring_lease", (earlier and earlier .. " " or "") .. received["x-ratelimit-lease"])
    end
    for _, name in ipairs(shown) do
        if received[name] then
            txn:set_var("txn." .. name:gsub("-", "_"), received[name])
        end
    end
end, 1)

core.register_service("tokenring-deny", "http", function(applet)
    applet:set_status(429)
    applet:add_header("content-length", "0")
    applet:start_response()
end)

local function release(txn)
    local leases = txn:get_var("txn.tokenring_lease") or ""
    for lease in leases:gmatch("%S+") do
        -- In the background, so that the client does not wait for it.
        core.register_task(function() call("DELETE", "/v1/leases/" .. lease, {}) end)
    end
end

core.register_fetches("tokenring-end", release)
core.register_action("tokenring-end", {"http-res"}, release, 0)

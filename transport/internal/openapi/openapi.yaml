# Served as JSON at /openapi.json. Response schemas stay open to added fields, and share properties through YAML
# anchors instead of allOf: the tests close each schema, so that a field that is missing here fails them.
openapi: 3.0.3
info:
  title: Tokenring
  version: v1
  description: |
    The HTTP API of Tokenring, a clustered rate limiter. Any node accepts any request.

    A node has two HTTP ports, and both serve this document. Operations tagged `client` are on the client port (8080 by
    default). Operations tagged `admin` are on the admin port (8082 by default, loopback only).

    Later releases may add response fields and enum values, so clients should tolerate unknown ones. Every GET
    operation also accepts HEAD. An unknown path returns 404 with the code `not_found`. An unsupported method returns
    405 with the code `method_not_allowed` and an `Allow` header.
  license: {name: Apache-2.0, url: "https://www.apache.org/licenses/LICENSE-2.0"}
# No path has servers of its own, since generated clients would prefer them to the configured host.
servers:
  - url: "{scheme}://{host}:{port}"
    description: Client port (`--http`)
    variables:
      scheme: &scheme {default: http, enum: [http, https]}
      host: &host {default: localhost}
      port: {default: "8080"}
  - url: "{scheme}://{host}:{adminPort}"
    description: Admin port (`--admin`)
    variables:
      scheme: *scheme
      host: *host
      adminPort: {default: "8082"}
tags:
  - {name: client, description: "Rate limit checks, leases and health checks, on the client port."}
  - {name: admin, description: "Limits, keys, cluster state and diagnostics, on the admin port."}
security: [{}, {bearer: []}]

paths:
  /openapi.json:
    get:
      operationId: getOpenAPI
      tags: [client, admin]
      summary: Get this document
      description: Needs no token on the client port. On the admin port, the access rules of that port apply.
      security: &operator [{}, {bearer: []}, {basic: []}]
      responses:
        <<: &adminErrors
          "400": {$ref: "#/components/responses/BadRequest"}
          "401": {$ref: "#/components/responses/Unauthenticated"}
          "403": {$ref: "#/components/responses/PermissionDenied"}
          default: {$ref: "#/components/responses/OtherError"}
        "200":
          description: The OpenAPI document.
          content: {application/json: {schema: {type: object, additionalProperties: true}}}

  # The client port.

  /v1/check:
    get:
      operationId: checkByQuery
      tags: [client]
      summary: Check a rate limit, with query parameters
      description: The same as `POST /v1/check`, except that `keys` is not available. Unknown and repeated parameters are errors.
      parameters:
        - name: limit
          in: query
          schema: &limitField {type: string, description: "Name of the limit. Defaults to `default`.", example: api}
        - name: key
          in: query
          schema: &keyField
            type: string
            minLength: 1
            maxLength: 1024
            description: Who is limited, in up to 1024 bytes of UTF-8. Defaults to the client's IP address. Trusted callers only.
            example: "user:7"
        - name: cost
          in: query
          schema: &costField
            type: integer
            format: int64
            minimum: -1000000000
            maximum: 1000000000
            description: Tokens to take, 1 by default. 0 peeks. A negative cost refunds tokens, and is for trusted callers only.
        - name: charge
          in: query
          schema: &chargeField
            type: boolean
            description: >-
              Take the cost even if the bucket has fewer tokens. The status is then 200 even if `allowed` is false.
              With a negative cost, refund the unused part of an estimate, even while reservations wait.
        - name: max_wait_ms
          in: query
          schema: &maxWaitMsField
            type: integer
            format: int64
            minimum: 0
            description: |
              Milliseconds that the caller would wait for the tokens of a named rate, capped by the limit's `max_wait`. The caller sleeps for `wait_ms`.
              Several `limits` get one wait, capped by their shortest `max_wait`, if they are colocated rates with one key. Redis mode rejects that.
        - name: pause_ms
          in: query
          schema: &pauseMsField
            type: integer
            format: int64
            minimum: 0
            description: |
              Pause the key for this many milliseconds, capped by the limit's `max_pause`, and take nothing. A pause is never shortened, and 0 only
              peeks. With `limits`, it pauses those that have `max_pause`. Trusted callers only. Redis mode rejects it.
        - name: dry_run
          in: query
          schema: &dryRunField
            type: boolean
            description: Respond with the verdict, status, `retry_after_ms` and `wait_ms` of this check, but take nothing. Not valid for a charge or a refund.
        - name: period
          in: query
          schema: &periodField
            type: string
            description: For a refund, the `period` of the response that took the tokens. The refund has no effect once that period has ended.
        - name: plan
          in: query
          schema: &planField
            type: string
            maxLength: 64
            description: The customer's plan, for all limits of the check. An override wins over it, and an unknown plan gets the limit's own parameters. Trusted callers only.
        - name: anchor_day
          in: query
          schema: &anchorDayField
            type: integer
            minimum: 1
            maximum: 31
            description: The customer's billing day, for the monthly quotas of the check that have an `anchor_day`. Trusted callers only.
        - name: costs
          in: query
          style: form
          explode: false
          schema: &costsField
            type: array
            items: {type: integer, format: int64, minimum: -1000000000, maximum: 1000000000}
            minItems: 1
            maxItems: 16
            description: One cost for each of `limits`, in place of `cost`. Positive and negative costs can be mixed only with `charge`.
        - name: limits
          in: query
          style: form
          explode: false
          schema: &limitsField
            type: array
            items: {type: string}
            minItems: 1
            maxItems: 16
            description: Limits that must all allow the check, in place of `limit`. Tokens are taken from all of them or from none.
        - name: rate
          in: query
          schema: &rateField {type: string, description: "Inline rate limit such as `100/m`, in place of `limit`. Trusted callers only."}
        - name: burst
          in: query
          schema: &burstField {type: integer, format: int64, minimum: 0, description: Bucket size of an inline rate limit.}
        - name: quota
          in: query
          schema: &quotaField {type: string, description: "Inline quota such as `10000/day`, in place of `limit`. Trusted callers only."}
        - name: timezone
          in: query
          schema: &timezoneField {type: string, description: IANA time zone of an inline quota. Defaults to UTC.}
        - name: concurrent
          in: query
          schema: &concurrentField
            type: integer
            format: int64
            minimum: 1
            maximum: 10000
            description: Slots of an inline concurrency limit, in place of `limit`. Trusted callers only.
        - name: hold
          in: query
          schema: &holdField {type: string, description: Lease duration of an inline concurrency limit. Defaults to `60s`.}
        - name: window
          in: query
          schema: &inlineWindowField {type: string, description: "Inline sliding window such as `5/15m`, in place of `limit`. Trusted callers only."}
        - &prefer {$ref: "#/components/parameters/Prefer"}
        - &forwardedFor {$ref: "#/components/parameters/ForwardedFor"}
        - &traceparent {$ref: "#/components/parameters/Traceparent"}
        - &tracestate {$ref: "#/components/parameters/Tracestate"}
      responses: &checkResponses
        "200": {$ref: "#/components/responses/Allowed"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/PermissionDenied"}
        "404": {$ref: "#/components/responses/NotFound"}
        "429": {$ref: "#/components/responses/Denied"}
        default: {$ref: "#/components/responses/OtherError"}
    post:
      operationId: check
      tags: [client]
      summary: Check a rate limit
      description: |
        Takes tokens from the bucket of one limit and key, or a slot of a concurrency limit. If the bucket's owner does
        not respond in time, the response has `degraded: true`: the key's replica denies if the key is exhausted or locked, and
        otherwise the limit's failure policy decides.
      parameters: [*prefer, *forwardedFor, *traceparent, *tracestate]
      requestBody:
        description: Up to 64 KiB. Without a body, the limit `default` is checked for the client's IP address.
        content: {application/json: {schema: {$ref: "#/components/schemas/Check"}}}
      responses:
        <<: *checkResponses
        "413": {$ref: "#/components/responses/BodyTooLarge"}
        "415": {$ref: "#/components/responses/UnsupportedMediaType"}

  /v1/checks:
    post:
      operationId: checkBatch
      tags: [client]
      summary: Run a batch of checks
      description: |
        The checks are independent, and those of one bucket are decided in order. An invalid check gets an `error` in
        its result, but an unknown field fails the whole request.

        Tokenring's client libraries add the query `prefer=each`, which applies their header `Prefer` to each check.
      parameters: [*forwardedFor, *traceparent, *tracestate]
      requestBody:
        required: true
        description: Up to 1 MiB.
        content: {application/json: {schema: {$ref: "#/components/schemas/Batch"}}}
      responses:
        "200":
          description: One result per check, in request order. Denied checks do not change the status.
          content: {application/json: {schema: {$ref: "#/components/schemas/BatchResults"}}}
        "400": {$ref: "#/components/responses/BadRequest"}
        "401": {$ref: "#/components/responses/Unauthenticated"}
        "403": {$ref: "#/components/responses/PermissionDenied"}
        "413": {$ref: "#/components/responses/BodyTooLarge"}
        "415": {$ref: "#/components/responses/UnsupportedMediaType"}
        default: {$ref: "#/components/responses/OtherError"}

  /v1/authorize/{limit}:
    parameters:
      - name: limit
        in: path
        required: true
        description: |
          Name of a limit, or several names separated by commas. If a further slash follows, the rest of the path and
          the query are ignored, since some gateways append those of their client.

          The names may be followed by the path parameters `;max_wait_ms=N` and `;dry_run=true`. `dry_run` is ignored in
          the query, which some gateways take from their client. The separators may be percent-encoded.
        schema: {type: string}
      - name: deny_status
        in: query
        description: Status of a denial, 429 by default. nginx's `auth_request` needs 401 or 403.
        schema: {type: integer, minimum: 400, maximum: 499}
      - name: max_wait_ms
        in: query
        description: |
          The node delays its response for up to this long, capped by the limit's `max_wait`, until the request's token
          is due. The request does not wait if the value is invalid, if it names a limit that is not a rate with `max_wait`,
          if its limits are not colocated or have different keys, or if the node has no free slot (`--max-sleepers`).
          The gateway's timeout must exceed the wait.
        schema: {type: integer, format: int64, minimum: 0}
      - name: X-Api-Key
        in: header
        description: "The key, for a limit with `identify: header:X-Api-Key`. Only trusted proxies can set it."
        schema: {type: string}
      - name: X-Plan
        in: header
        description: "The plan, for a limit with `plan_from: header:X-Plan`. Only trusted proxies can set it."
        schema: {type: string}
      - *forwardedFor
      - *traceparent
      - *tracestate
    get: &authorize
      operationId: authorize
      tags: [client]
      summary: Authorize a request for a gateway
      description: |
        Forward authentication for nginx, Caddy, HAProxy, Traefik and Envoy. Accepts any method and ignores the body.
        The key is the client's IP address, or the value of the header that the limit names in `identify`.
        `Authorization` belongs to the gateway's client, and is not read as a token.
      security: []
      responses:
        "200":
          description: The request is allowed. There is no body.
          headers: &limitHeaders
            X-RateLimit-Limit: {$ref: "#/components/headers/X-RateLimit-Limit"}
            X-RateLimit-Remaining: {$ref: "#/components/headers/X-RateLimit-Remaining"}
            X-RateLimit-Reset: {$ref: "#/components/headers/X-RateLimit-Reset"}
            RateLimit-Policy: {$ref: "#/components/headers/RateLimit-Policy"}
            RateLimit: {$ref: "#/components/headers/RateLimit"}
            X-RateLimit-Lease: {$ref: "#/components/headers/X-RateLimit-Lease"}
            X-RateLimit-Degraded: {$ref: "#/components/headers/X-RateLimit-Degraded"}
            X-RateLimit-Shadow-Denied: {$ref: "#/components/headers/X-RateLimit-Shadow-Denied"}
        "429":
          description: The request is denied. There is no body.
          headers: &denialHeaders
            <<: *limitHeaders
            Retry-After: {$ref: "#/components/headers/Retry-After"}
        "403":
          description: The request is denied, and `deny_status` is 403. There is no body.
          headers: *denialHeaders
        4XX:
          description: |
            Without a body, a denial with the status in `deny_status`. With a JSON body, an error: 400 for an invalid
            request, 401 if the node requires tokens and the gateway is not a trusted proxy, 404 for an unknown limit.
          headers: *denialHeaders
          content:
            application/json: {schema: {$ref: "#/components/schemas/ErrorResponse"}}
            text/plain: {schema: {type: string}}
        default: {$ref: "#/components/responses/OtherError"}
    post: {<<: *authorize, operationId: authorizeByPost}

  /v1/leases/{lease}:
    parameters:
      - name: lease
        in: path
        required: true
        description: The `lease` of a check. It is its own credential, so no token is needed.
        schema: {type: string}
      - *traceparent
      - *tracestate
    put:
      operationId: renewLease
      tags: [client]
      summary: Renew a lease
      description: |
        Holds the slots of the lease for another `hold` duration. With the header `Prefer: release-on-close`, the response is delayed for 10 s,
        and the lease is released if the connection ends meanwhile.
      security: []
      responses: &leaseResponses
        "200": {$ref: "#/components/responses/OK"}
        "400": {$ref: "#/components/responses/BadRequest"}
        "404": {$ref: "#/components/responses/NotFound"}
        default: {$ref: "#/components/responses/OtherError"}
    delete:
      operationId: releaseLease
      tags: [client]
      summary: Release a lease
      description: Frees the slots of the lease. 404 means that it has expired or was already released; do not retry.
      security: []
      responses: *leaseResponses

  /healthz:
    get:
      operationId: getHealth
      tags: [client]
      summary: Liveness probe
      security: []
      responses:
        "200": {$ref: "#/components/responses/OK"}
        default: {$ref: "#/components/responses/OtherError"}

  /readyz:
    get:
      operationId: getReadiness
      tags: [client]
      summary: Readiness probe
      security: []
      responses:
        "200":
          description: Load balancers should send checks to this node.
          content: {application/json: {schema: {$ref: "#/components/schemas/Readiness"}}}
        "503":
          description: The node is not ready, for example while it joins or leaves the cluster.
          content: {application/json: {schema: {$ref: "#/components/schemas/Readiness"}}}
        default: {$ref: "#/components/responses/OtherError"}

  /json:
    post:
      operationId: envoyShouldRateLimit
      tags: [client]
      summary: Call Envoy's rate limit service with JSON
      description: Exists only while Envoy's rate limit service is on. Like envoyproxy/ratelimit, it accepts any method and content type.
      parameters: [*forwardedFor, *traceparent, *tracestate]
      requestBody:
        required: true
        description: Up to 64 KiB.
        content: {application/json: {schema: {$ref: "#/components/schemas/EnvoyRequest"}}}
      responses:
        "200":
          description: The request is allowed.
          content: {application/json: {schema: {$ref: "#/components/schemas/EnvoyResponse"}}}
        "400":
          description: The request is invalid, or the node has no rules yet.
          content: &text {text/plain: {schema: {type: string}}}
        "401":
          description: The token is missing or unknown.
          headers: {WWW-Authenticate: {$ref: "#/components/headers/WWW-Authenticate"}}
          content: *text
        "403":
          description: The caller is not in `--envoy-callers` and has no token with the `key` permission.
          content: *text
        "413": {$ref: "#/components/responses/BodyTooLarge"}
        "429":
          description: The request is over a limit.
          content: {application/json: {schema: {$ref: "#/components/schemas/EnvoyResponse"}}}
        default: {$ref: "#/components/responses/OtherError"}

  /healthcheck:
    get:
      operationId: envoyHealthcheck
      tags: [client]
      summary: Readiness probe of envoyproxy/ratelimit
      description: Exists only while Envoy's rate limit service is on.
      security: []
      responses:
        "200": {description: The node is ready. The body is `OK`., content: *text}
        "500": {description: The node is not ready. The body gives the reason., content: *text}
        default: {$ref: "#/components/responses/OtherError"}

  # The admin port.

  /v1/limits:
    get:
      <<: &adminOperation {tags: [admin], security: *operator}
      operationId: listLimits
      summary: List all limits with their overrides
      description: "With the header `Prefer: differences`, `warnings` says what differs from this node's limits file, and why."
      responses:
        <<: *adminErrors
        "200": &limitList
          description: All limits.
          headers: &etag {ETag: {$ref: "#/components/headers/ETag"}}
          content: {application/json: {schema: {$ref: "#/components/schemas/LimitList"}}}
    put:
      <<: *adminOperation
      operationId: applyLimits
      summary: Apply a limits file
      description: Creates or updates every limit and override in the file, on all nodes.
      parameters: [{$ref: "#/components/parameters/Prune"}, {$ref: "#/components/parameters/DiscardUsage"}, {$ref: "#/components/parameters/IfMatch"}]
      requestBody: {$ref: "#/components/requestBodies/LimitsFile"}
      responses:
        <<:
          - &editErrors
            <<: *adminErrors
            "413": {$ref: "#/components/responses/BodyTooLarge"}
          - &conflicts
            "412": {$ref: "#/components/responses/PreconditionFailed"}
            "503": {$ref: "#/components/responses/Unavailable"}
        "200": *limitList
        "409": {$ref: "#/components/responses/BilledUsage"}

  /v1/limits/diff:
    post:
      <<: *adminOperation
      operationId: diffLimits
      summary: Preview the changes of a limits file
      description: A dry run of `PUT /v1/limits`.
      parameters: [{$ref: "#/components/parameters/Prune"}, {$ref: "#/components/parameters/DiscardUsage"}]
      requestBody: {$ref: "#/components/requestBodies/LimitsFile"}
      responses:
        <<: *editErrors
        "200":
          description: The changes that applying the file would make.
          content: {application/json: {schema: {$ref: "#/components/schemas/Diff"}}}
        "409": {$ref: "#/components/responses/BilledUsage"}

  /v1/limits/{name}:
    parameters: [{$ref: "#/components/parameters/Name"}]
    get:
      <<: *adminOperation
      operationId: getLimit
      summary: Get a limit with its overrides
      description: "With the header `Prefer: differences`, `warnings` says what differs from this node's limits file, and why."
      parameters:
        - name: most
          in: query
          description: Return only so many each of the overrides, bans and grants, and no `ETag`.
          schema: {type: integer, minimum: 0, maximum: 1000}
      responses:
        <<: &lookupErrors
          <<: *adminErrors
          "404": {$ref: "#/components/responses/NotFound"}
        "200": &limit
          description: The limit.
          headers: *etag
          content: {application/json: {schema: {$ref: "#/components/schemas/Limit"}}}
    put:
      <<: *adminOperation
      operationId: putLimit
      summary: Create or replace a limit
      description: Applies to all nodes. Existing overrides are kept.
      parameters: &limitEdit [{$ref: "#/components/parameters/DiscardUsage"}, {$ref: "#/components/parameters/IfMatch"}, {$ref: "#/components/parameters/IfNoneMatch"}]
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/LimitSpec"}}}
      responses:
        <<: [*editErrors, *conflicts]
        "200": *limit
        "409": {$ref: "#/components/responses/BilledUsage"}
    delete:
      <<: *adminOperation
      operationId: deleteLimit
      summary: Delete a limit with its overrides, bans and grants
      parameters: *limitEdit
      responses:
        <<: [*lookupErrors, *conflicts]
        "409": {$ref: "#/components/responses/BilledUsage"}
        "200": &deleted
          description: It was deleted.
          content: {application/json: {schema: {$ref: "#/components/schemas/Deletion"}}}

  /v1/limits/{name}/overrides:
    parameters:
      - {$ref: "#/components/parameters/Name"}
      - {$ref: "#/components/parameters/Key"}
    get:
      <<: *adminOperation
      operationId: getOverride
      summary: Get the override of a key
      responses:
        <<: *lookupErrors
        "200": &override
          description: The override.
          headers: *etag
          content: {application/json: {schema: {$ref: "#/components/schemas/KeyOverride"}}}
    put:
      <<: *adminOperation
      operationId: putOverride
      summary: Create or replace the override of a key
      description: Replaces the temporary and the permanent override, except that a longer temporary one resumes. Bans and grants stay.
      parameters: &conditions [{$ref: "#/components/parameters/IfMatch"}, {$ref: "#/components/parameters/IfNoneMatch"}]
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/OverrideSpec"}}}
      responses:
        <<: [*editErrors, *lookupErrors, *conflicts]
        "200": *override
    patch:
      <<: *adminOperation
      operationId: patchOverride
      summary: Change some fields of the override of a key
      description: |
        Creates the override if there is none. Without `expires`, `plan` and `anchor_day` change the permanent override, also
        while a temporary one applies.
      parameters: *conditions
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/OverridePatch"}}}
      responses:
        <<: [*editErrors, *lookupErrors, *conflicts]
        "200":
          description: The override, or its deletion if no field is left.
          headers: *etag
          content: {application/json: {schema: {oneOf: [{$ref: "#/components/schemas/KeyOverride"}, {$ref: "#/components/schemas/Deletion"}]}}}
    delete:
      <<: *adminOperation
      operationId: deleteOverride
      summary: Delete the temporary and the permanent override of a key
      parameters: *conditions
      responses:
        <<: [*lookupErrors, *conflicts]
        "200": *deleted

  /v1/keys:
    get:
      <<: *adminOperation
      operationId: lookUpKey
      summary: Get the state of a key under all limits
      description: Lists each limit and Envoy rule where the key has usage, an override, a grant, a ban or a lock. Takes no tokens.
      parameters:
        - {$ref: "#/components/parameters/Key"}
        - {name: plan, in: query, description: "The key's plan, for the limits that define it. By default, the one that its quotas remember.", schema: {type: string, maxLength: 64}}
        - {name: anchor_day, in: query, description: "The key's billing day, for the quotas that have an `anchor_day`.", schema: {type: integer, minimum: 1, maximum: 31}}
      responses:
        <<: *lookupErrors
        "200":
          description: The verdict and the states. See `complete`.
          content: {application/json: {schema: {$ref: "#/components/schemas/KeyLookup"}}}

  /v1/keys/{limit}:
    parameters:
      - &keyLimit
        name: limit
        in: path
        required: true
        description: Name of a limit. To get or reset one key, also that of an Envoy rule such as `envoy:shop.user`.
        schema: {type: string}
      - {name: plan, in: query, description: The key's plan. A quota remembers it. An override wins over it., schema: {type: string, maxLength: 64}}
      - {name: anchor_day, in: query, description: "The key's billing day, for a monthly quota that has an `anchor_day`.", schema: {type: integer, minimum: 1, maximum: 31}}
    get:
      <<: *adminOperation
      operationId: getKey
      summary: Get the state of a key
      description: Peeks at the bucket, and takes no tokens.
      parameters: [{$ref: "#/components/parameters/Key"}]
      responses:
        <<: *lookupErrors
        "200":
          description: The state of the bucket.
          content: {application/json: {schema: {$ref: "#/components/schemas/KeyState"}}}
    delete:
      <<: *adminOperation
      operationId: resetKey
      summary: Reset a key
      description: Erases its usage, also from the report of a quota, and ends its lockout. For a concurrency limit, it ends all leases of the key.
      parameters:
        - {$ref: "#/components/parameters/DiscardUsage"}
        - &oneKey {name: key, in: query, description: "The key, unless `all` is given.", schema: {type: string, minLength: 1, maxLength: 1024}}
        - &allKeys {name: all, in: query, description: Every key of the limit. It needs the `admin` permission., schema: {type: boolean, enum: [true]}}
      responses:
        <<: *lookupErrors
        "409": {$ref: "#/components/responses/BilledUsage"}
        "200": &restored
          description: The state of the key afterwards, or the totals for all keys.
          content: {application/json: {schema: {anyOf: [{$ref: "#/components/schemas/KeyState"}, {$ref: "#/components/schemas/KeyTotals"}]}}}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/keys/{limit}/lock:
    parameters: [*keyLimit]
    delete:
      <<: *adminOperation
      operationId: unlockKey
      summary: End the lockout or the pause of a key
      description: A quota keeps its usage. A rate or a window with `lockout` is reset, since the key's next check would otherwise lock it again.
      parameters: [*oneKey, *allKeys]
      responses:
        <<: *lookupErrors
        "200": *restored
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/keys/{limit}/ban:
    parameters: &layerParameters [*keyLimit, {$ref: "#/components/parameters/Key"}]
    put:
      <<: *adminOperation
      operationId: banKey
      summary: Ban a key or a network
      description: Denies all requests of the key, even in shadow mode. A ban that lasts longer stays. The fields may also be in the query.
      requestBody:
        content: {application/json: {schema: {$ref: "#/components/schemas/BanSpec"}}}
      responses: &layerResponses
        <<: [*editErrors, *lookupErrors]
        "200":
          description: What is in force now.
          content: {application/json: {schema: {$ref: "#/components/schemas/LayerResult"}}}
        "503": {$ref: "#/components/responses/Unavailable"}
    delete:
      <<: *adminOperation
      operationId: unbanKey
      summary: Lift the ban of a key or a network
      responses: &layerDeletion
        <<: *lookupErrors
        "200":
          description: The key has none of its own any more.
          content: {application/json: {schema: {$ref: "#/components/schemas/LayerDeletion"}}}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/keys/{limit}/grant:
    parameters: *layerParameters
    put:
      <<: *adminOperation
      operationId: putGrant
      summary: Add tokens to the quota of a key
      description: Sets the grant, so repeating it adds nothing. By default it ends with the key's period. The fields may also be in the query.
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/GrantSpec"}}}
      responses: *layerResponses
    delete:
      <<: *adminOperation
      operationId: deleteGrant
      summary: Remove the grant of a key
      responses: *layerDeletion

  /v1/usage/{name}:
    parameters: [{$ref: "#/components/parameters/Name"}]
    get:
      <<: *adminOperation
      operationId: listUsage
      summary: List what each key has used of a quota
      description: Returns one page. Repeat the request with `next_cursor`, at any node, until that is empty.
      parameters:
        - {name: period, in: query, description: "`previous` requires `keep_usage`.", schema: {type: string, enum: [current, previous], default: current}}
        - name: above
          in: query
          description: Only keys that have used at least this percentage of the quota that applies to them now. Unlimited keys are left out.
          schema: {type: integer, minimum: 0, maximum: 500}
        - {name: key, in: query, description: "Only this key, or its digest. Pages and gaps are those of the whole report.", schema: {type: string, minLength: 1}}
        - {name: cursor, in: query, allowEmptyValue: true, description: The `next_cursor` of the page before., schema: {type: string}}
      responses:
        <<: *lookupErrors
        "200":
          description: A page, which may be empty and still be followed by another.
          content: {application/json: {schema: {$ref: "#/components/schemas/UsagePage"}}}

  /v1/gaps:
    get:
      <<: *adminOperation
      operationId: listGaps
      summary: List the gaps that make a usage report incomplete
      responses:
        <<: *lookupErrors
        "200":
          description: The gaps that nobody has accepted, the oldest first.
          content: {application/json: {schema: {$ref: "#/components/schemas/GapList"}}}

  /v1/gaps/{id}/accepted:
    parameters: [{name: id, in: path, required: true, description: The `id` of an open gap., schema: {type: string}}]
    put:
      <<: *adminOperation
      operationId: acceptGap
      summary: Let usage reports count as complete in spite of a gap
      description: Needs the admin permission, and is audited. Accepting a gap again changes nothing.
      requestBody:
        required: true
        content:
          application/json:
            schema:
              type: object
              required: [reason]
              additionalProperties: false
              properties:
                reason: {type: string, maxLength: 256, description: One line of at most 256 bytes that says why.}
      responses:
        <<: *lookupErrors
        "200":
          description: The gap as reports now list it.
          content: {application/json: {schema: {$ref: "#/components/schemas/UsageInterval"}}}
        "503": {$ref: "#/components/responses/Unavailable"}

  /v1/top:
    get:
      <<: *adminOperation
      operationId: getTop
      summary: List the most denied or the busiest keys of a limit
      description: Covers the last five to ten minutes on all nodes.
      parameters:
        - {name: limit, in: query, required: true, description: Name of the limit., schema: {type: string}}
        - {name: by, in: query, description: What to count., schema: {type: string, enum: [denied, checks], default: denied}}
      responses:
        <<: *lookupErrors
        "200":
          description: Up to 50 keys, the highest count first.
          content: {application/json: {schema: {$ref: "#/components/schemas/Top"}}}

  /v1/events:
    get:
      <<: *adminOperation
      operationId: listEvents
      summary: List the denials, lockouts, pauses and thresholds of all nodes
      description: To follow the feed, repeat the request with the same filters and the last `next_cursor`, at any node.
      parameters:
        - {name: limit, in: query, description: Only the events of this limit., schema: {type: string}}
        - {name: key, in: query, description: "Only those of this key, which may be a digest.", schema: {type: string}}
        - {name: type, in: query, description: "Only these types, separated by commas: `denied`, `locked`, `paused` or `threshold`.", schema: {type: string}}
        - {name: since, in: query, description: "A duration such as `2h`, or a time. A cursor keeps that of its first request.", schema: {type: string}}
        - {name: cursor, in: query, description: The `next_cursor` of an earlier response., schema: {type: string}}
        - name: order
          in: query
          description: "`newest` returns only the latest page and no cursor. Its denials may still be counting."
          schema: {type: string, enum: [oldest, newest], default: oldest}
        - {name: page_size, in: query, description: The most events to return., schema: {type: integer, minimum: 1, maximum: 1000, default: 1000}}
      responses:
        <<: *lookupErrors
        "200":
          description: One page of events.
          content: {application/json: {schema: {$ref: "#/components/schemas/FeedPage"}}}

  /v1/limits/{name}/suggest:
    parameters: [{$ref: "#/components/parameters/Name"}]
    get:
      <<: *adminOperation
      operationId: suggestLimit
      summary: Propose numbers for a limit from its traffic
      parameters:
        - {name: rate, in: query, description: "A further candidate, such as `100/m`.", schema: {type: string}}
        - {name: burst, in: query, description: Its burst. Defaults to the number in the rate., schema: {type: integer, format: int64, minimum: 1}}
      responses:
        <<: *lookupErrors
        "200":
          description: The distribution of peaks, and the candidates.
          content: {application/json: {schema: {$ref: "#/components/schemas/Suggestion"}}}

  /v1/overview:
    get:
      <<: *adminOperation
      operationId: getOverview
      summary: Get the cluster's activity of the last 15 minutes
      description: The data behind the admin page. It is cached for two seconds.
      responses:
        <<: *adminErrors
        "200":
          description: The overview.
          content: {application/json: {schema: {$ref: "#/components/schemas/Overview"}}}

  /v1/doctor:
    get:
      <<: *adminOperation
      operationId: diagnose
      summary: Check whether the cluster needs action
      description: The node asks all members, which can take a few seconds if one does not respond.
      parameters:
        - name: ignore
          in: query
          description: Names of checks that may fail, separated by commas.
          schema: {type: string}
        - name: before_stop
          in: query
          description: Check only whether this node may be stopped now, without lost usage or failed checks.
          schema: {type: boolean}
      responses:
        <<: *adminErrors
        "200":
          description: The result of each check, also if some have failed.
          content: {application/json: {schema: {$ref: "#/components/schemas/Diagnosis"}}}

  /v1/members:
    get:
      <<: *adminOperation
      operationId: listMembers
      summary: List the nodes of the cluster
      parameters:
        - name: links
          in: query
          description: With `all`, the node collects the versions, broken links and slow members of all nodes, which can take a second. Otherwise it lists its own.
          schema: {type: string, enum: [all]}
      responses:
        <<: *adminErrors
        "200":
          description: The members, as this node sees them.
          content: {application/json: {schema: {$ref: "#/components/schemas/MemberList"}}}

  /v1/ring:
    get:
      <<: *adminOperation
      operationId: getRing
      summary: List the partitions and their owners
      responses:
        <<: *adminErrors
        "200":
          description: The partitions, as this node sees them.
          content: {application/json: {schema: {$ref: "#/components/schemas/Ring"}}}

  /v1/access:
    get:
      <<: *adminOperation
      operationId: getAccess
      summary: Get what a command on the node's host needs to send checks
      description: Returns 403 to other hosts.
      responses:
        <<: *adminErrors
        "200":
          description: The ports for callers, and a token that this node accepts until it stops.
          content: {application/json: {schema: {$ref: "#/components/schemas/Access"}}}

  /v1/keyring:
    get:
      <<: *adminOperation
      operationId: listGossipKeys
      summary: List the gossip encryption keys
      description: Returns 400 if gossip is not encrypted.
      responses:
        <<: *adminErrors
        "200": &keyring
          description: The names of the keys.
          content: {application/json: {schema: {$ref: "#/components/schemas/Keyring"}}}

  /v1/keyring/{change}:
    post:
      <<: *adminOperation
      operationId: changeGossipKeys
      summary: Install, use or remove a gossip key on all nodes
      parameters:
        - name: change
          in: path
          required: true
          description: To rotate keys, `install` the new key, `use` it, and `remove` the old one.
          schema: {type: string, enum: [install, use, remove]}
      requestBody:
        required: true
        content: {application/json: {schema: {$ref: "#/components/schemas/KeyringChange"}}}
      responses:
        <<: *editErrors
        "200": *keyring
        "503": {$ref: "#/components/responses/Unavailable"}

  /metrics:
    get:
      <<: *adminOperation
      operationId: getMetrics
      summary: Get Prometheus metrics
      responses:
        <<: *adminErrors
        "200": {description: The metrics in the Prometheus exposition format., content: *text}

  /rlconfig:
    get:
      <<: *adminOperation
      operationId: listEnvoyRules
      summary: List the rules of Envoy's rate limit service
      description: Exists only while that service is on.
      responses:
        <<: *adminErrors
        "200": {description: "One line per rule, as envoyproxy/ratelimit prints them.", content: *text}

  /:
    get:
      <<: *adminOperation
      operationId: getPage
      summary: Get the admin page
      responses:
        <<: *adminErrors
        "200": {description: The page., content: &html {text/html: {schema: {type: string}}}}

  /page.css:
    get:
      <<: *adminOperation
      operationId: getPageStyle
      summary: Get the style sheet of the admin page
      responses:
        <<: *adminErrors
        "200": {description: The style sheet., content: {text/css: {schema: {type: string}}}}

  /page.js:
    get:
      <<: *adminOperation
      operationId: getPageScript
      summary: Get the script of the admin page
      responses:
        <<: *adminErrors
        "200": {description: The script., content: {text/javascript: {schema: {type: string}}}}

  /scripts/{file}:
    get:
      <<: *adminOperation
      operationId: getPageModule
      summary: Get a module that the script of the admin page imports
      parameters: [{name: file, in: path, required: true, description: Its name can change with any release., schema: {type: string}}]
      responses:
        <<: *lookupErrors
        "200": {description: The module., content: {text/javascript: {schema: {type: string}}}}

  /favicon.ico:
    get:
      <<: *adminOperation
      operationId: getPageIcon
      summary: Get the icon of the admin page
      responses:
        <<: *adminErrors
        "200": {description: The icon., content: {image/svg+xml: {schema: {type: string}}}}

  /debug/pprof/:
    get:
      <<: *adminOperation
      operationId: listProfiles
      summary: List the Go runtime profiles
      responses:
        <<: *adminErrors
        "200": {description: An index of the profiles., content: *html}

  /debug/pprof/{profile}:
    get:
      <<: *adminOperation
      operationId: getProfile
      summary: Get a Go runtime profile
      parameters:
        - name: profile
          in: path
          required: true
          description: A profile from the index, such as `heap`, `allocs` or `goroutine`.
          schema: {type: string}
        - {name: debug, in: query, description: "Above 0, the profile is text.", schema: {type: integer}}
        - {name: gc, in: query, description: "Above 0, a garbage collection runs before a heap profile.", schema: {type: integer}}
        - {name: seconds, in: query, description: Return the difference over this many seconds., schema: {type: integer}}
      responses:
        <<: &profileErrors
          <<: *adminErrors
          "400": &profileError
            description: The profile could not be taken. Errors of the profiler are plain text.
            content:
              <<: *text
              application/json: {schema: {$ref: "#/components/schemas/ErrorResponse"}}
          "500": *profileError
        "200":
          description: The profile, for `go tool pprof`.
          content:
            <<: [*text, &binary {application/octet-stream: {schema: {type: string, format: binary}}}]
        "404": {description: There is no such profile., content: *text}

  /debug/pprof/profile:
    get:
      <<: *adminOperation
      operationId: getCPUProfile
      summary: Record a CPU profile
      parameters: [{name: seconds, in: query, description: "Duration, 30 by default.", schema: {type: integer}}]
      responses:
        <<: *profileErrors
        "200": {description: "The profile, for `go tool pprof`.", content: *binary}

  /debug/pprof/trace:
    get:
      <<: *adminOperation
      operationId: getExecutionTrace
      summary: Record a Go execution trace
      parameters: [{name: seconds, in: query, description: "Duration, 1 by default.", schema: {type: number}}]
      responses:
        <<: *profileErrors
        "200": {description: "The trace, for `go tool trace`.", content: *binary}

  /debug/pprof/cmdline:
    get:
      <<: *adminOperation
      operationId: getCommandLine
      summary: Get the command line of the process
      responses:
        <<: *adminErrors
        "200": {description: "The arguments, separated by NUL bytes.", content: *text}

  /debug/pprof/symbol:
    get:
      <<: *adminOperation
      operationId: getSymbols
      summary: Resolve program counters for `go tool pprof`
      description: The query string is a list of addresses, separated by `+`.
      responses:
        <<: *adminErrors
        "200": {description: One line per resolved address., content: *text}

components:
  securitySchemes:
    bearer:
      type: http
      scheme: bearer
      description: |
        A token from the node's `--tokens` file.

        On the client port, `anonymous: false` makes a token mandatory. The `check` permission allows checks for the
        client's own address, and `key` makes the client a trusted caller.

        On the admin port, requests from other machines need a token. The `admin` permission allows everything, and
        `read` allows reading, except for profiles and the keyring. `support` adds the routes below `/v1/keys` for one client:
        `all=true` and changes to a network, other than the /64 of an IPv6 client, need `admin`.
    basic:
      type: http
      scheme: basic
      description: For browsers on the admin port. The password is a token, and the user name is ignored.

  parameters:
    ForwardedFor:
      name: X-Forwarded-For
      in: header
      description: The client's address. It is only read from `--trusted-proxies`, and `--client-ip-header` can name another header.
      schema: {type: string}
    Prefer:
      name: Prefer
      in: header
      description: |
        A list for client libraries. `details` adds `repeatable`, `can_pause`, `hold_ms` and fill times to the response. With
        `release-on-close`, a check with a slot is undone if the connection was closed before the response. With `drop-on-close`, nothing
        is taken if it was closed before the check. With `hints`, the response has the
        header `X-RateLimit-Hint: key-names-limit` if the check names no limit and its key is the name of one.
        `inline-headers` moves the rate limit headers into the field `headers`.
      schema: {type: string}
    Traceparent:
      name: traceparent
      in: header
      description: W3C Trace Context. If tracing is on, the span of this request continues that trace.
      schema: {type: string}
    Tracestate:
      name: tracestate
      in: header
      description: Vendor data that accompanies `traceparent`.
      schema: {type: string}
    Name:
      name: name
      in: path
      required: true
      description: Name of the limit.
      schema: &limitName {type: string, pattern: "^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$"}
    Key:
      name: key
      in: query
      required: true
      description: The key, in up to 1024 bytes of UTF-8. A secret limit also accepts the key's digest.
      schema: {type: string, minLength: 1, maxLength: 1024}
    IfMatch:
      name: If-Match
      in: header
      description: An `ETag`, or `*`. The edit fails with 412 if the entry has changed, or does not exist.
      schema: {type: string}
    IfNoneMatch:
      name: If-None-Match
      in: header
      description: With `*`, the edit fails with 412 if the entry exists.
      schema: {type: string}
    DiscardUsage:
      name: discard_usage
      in: query
      description: Go ahead even if billed usage is lost. The loss is audited, and reports list it as an accepted gap.
      schema: {type: boolean, default: false}
    Prune:
      name: prune
      in: query
      description: Also delete the limits and overrides that are not in the file.
      schema: {type: boolean, default: false}

  headers:
    X-RateLimit-Limit:
      description: Bucket size. Like the next two headers, it is absent if the key is unlimited, the limit is in shadow mode or the response is degraded.
      schema: {type: integer, format: int64}
    X-RateLimit-Remaining:
      description: Tokens or slots left.
      schema: {type: integer, format: int64}
    X-RateLimit-Reset:
      description: Seconds until the bucket is full. Absent if it never refills.
      schema: {type: integer, format: int64}
    RateLimit-Policy:
      description: One item for each limit, as in draft-ietf-httpapi-ratelimit-headers-10. The limit that decided is first.
      schema: {type: string, example: '"api";q=20;w=12'}
    RateLimit:
      description: For each limit, the tokens left and the seconds until there are more, as in draft-ietf-httpapi-ratelimit-headers-10.
      schema: {type: string, example: '"api";r=19;t=1'}
    Retry-After:
      description: Seconds until the check could be allowed. Absent if it never can be.
      schema: {type: integer, format: int64, minimum: 1}
    X-RateLimit-Lease:
      description: The lease, if a concurrency limit allowed the check.
      schema: {type: string}
    X-RateLimit-Degraded:
      description: Present and true if the replica or the failure policy decided.
      schema: {type: boolean}
    X-RateLimit-Shadow-Denied:
      description: Present and true if a limit in shadow mode would have denied the check.
      schema: {type: boolean}
    ETag:
      description: For `If-Match`. It is the same on all nodes. That of a limit does not cover its overrides.
      schema: {type: string}
    WWW-Authenticate:
      description: The authentication schemes that the port accepts.
      schema: {type: string}

  requestBodies:
    LimitsFile:
      required: true
      description: A limits file of up to 16 MiB, as JSON or YAML.
      content:
        application/json: {schema: {$ref: "#/components/schemas/LimitsFile"}}
        application/yaml: {schema: {$ref: "#/components/schemas/LimitsFile"}}

  responses:
    Allowed:
      description: The check is allowed, or it was a charge or a pause.
      headers: *limitHeaders
      content: {application/json: {schema: {$ref: "#/components/schemas/Decision"}}}
    Denied:
      description: The check is denied.
      headers: *denialHeaders
      content: {application/json: {schema: {$ref: "#/components/schemas/Decision"}}}
    OK:
      description: Success.
      content: {application/json: {schema: {$ref: "#/components/schemas/Status"}}}
    BadRequest:
      description: The request is invalid (`invalid_argument`), or the port requires HTTPS (`tls_required`).
      content: &error {application/json: {schema: {$ref: "#/components/schemas/ErrorResponse"}}}
    Unauthenticated:
      description: The token is missing or unknown (`unauthenticated`).
      headers: {WWW-Authenticate: {$ref: "#/components/headers/WWW-Authenticate"}}
      content: *error
    PermissionDenied:
      description: The caller lacks a permission (`permission_denied`). The message names the setting that grants it.
      content: *error
    NotFound:
      description: The limit is not defined (`unknown_limit`), or the lease or override does not exist (`not_found`).
      content: *error
    BilledUsage:
      description: |
        Billed usage would be lost, so nothing was changed (`billed_usage`). For an edit, `fields` has the field at fault, or `name` for a deletion.
        A node without `--protect-usage` refuses only a request with the header `X-RateLimit-Confirm-Discard: true`, and repeats that header.
      content: *error
    PreconditionFailed:
      description: Another edit has come first, and nothing was changed (`precondition_failed`).
      content: *error
    BodyTooLarge:
      description: The request body is too large (`body_too_large`). On the admin port, only a limit or a limits file may exceed 64 KiB.
      content: *error
    UnsupportedMediaType:
      description: "`Content-Type` is set, and is not `application/json` (`unsupported_media_type`)."
      content: *error
    Unavailable:
      description: A node that is needed did not respond (`unavailable`). Retry later.
      content: *error
    OtherError:
      description: |
        Another error. On the client port: 408 if the request did not arrive within 10 seconds and 431 if its headers
        exceed 16 KiB (both `invalid_argument`), and 500 after a bug (`internal`).
      content: *error

  schemas:
    ErrorResponse:
      type: object
      required: [error]
      properties:
        error: {$ref: "#/components/schemas/Error"}
    Error:
      type: object
      required: [code, message]
      properties:
        code:
          type: string
          description: The kind of error, for programs.
          enum: [invalid_argument, unauthenticated, permission_denied, unknown_limit, not_found, method_not_allowed,
            body_too_large, unsupported_media_type, tls_required, unavailable, internal, precondition_failed, billed_usage]
        message: {type: string, description: What is wrong and what is allowed. The wording may change.}
        reason:
          type: string
          description: |
            Distinguishes some errors that share a code. Releases up to v0.4.0 never send it.

            - `unknown_client_path`, with `not_found`: the client port has no such route.
            - `unknown_admin_path`, with `not_found`: the admin or metrics port has no such route.
            - `invalid_fields`, with `invalid_argument` on the admin port: see `fields` and `unknown_fields`.
          enum: [unknown_client_path, unknown_admin_path, invalid_fields]
        fields:
          type: array
          items: {type: string}
          description: The paths of up to 20 fields with invalid values, such as `limits[0].rate`.
        unknown_fields:
          type: array
          items: {type: string}
          description: The paths of up to 20 fields, or the name of a query parameter, that the node does not know.
    Status:
      type: object
      required: [status]
      properties:
        status: {type: string, enum: [ok]}
    Readiness:
      type: object
      required: [status]
      properties:
        status: {type: string, enum: [ready, not ready]}
        reason: {type: string, description: Why the node is not ready.}
        warning: {type: string, description: A problem that does not affect readiness.}

    Check:
      type: object
      description: All fields are optional, and null is the same as an absent field.
      additionalProperties: false
      example: {limit: api, key: "user:7"}
      properties:
        limit: *limitField
        key: {<<: *keyField, nullable: true}
        cost: *costField
        charge: *chargeField
        max_wait_ms: *maxWaitMsField
        pause_ms: *pauseMsField
        dry_run: *dryRunField
        period: *periodField
        plan: *planField
        anchor_day: *anchorDayField
        # A generated Java client sends [] for an unset array, unless it is nullable.
        limits: {<<: *limitsField, nullable: true}
        costs: {<<: *costsField, nullable: true}
        keys:
          type: array
          nullable: true
          items: {type: string}
          maxItems: 16
          description: One key for each of `limits`, in place of `key`. Trusted callers only.
        rate: *rateField
        burst: *burstField
        quota: *quotaField
        timezone: *timezoneField
        concurrent: *concurrentField
        hold: *holdField
        window: *inlineWindowField
    LimitResult:
      type: object
      description: The verdict of one limit, and its state after the check.
      required: &decided [allowed, limit, key, burst, remaining, retry_after_ms, reset_after_ms, degraded, node]
      properties: &decision
        allowed: {type: boolean, description: Whether the request may proceed. A peek is always allowed.}
        limit: {type: string, description: "Name of the limit, or `inline`."}
        key: {type: string, description: "The key, or its digest if the limit is secret."}
        burst: {type: integer, format: int64, description: "Bucket size, or -1 if the key is unlimited."}
        remaining: {type: integer, format: int64, description: "Tokens or slots left, or -1 if the key is unlimited."}
        retry_after_ms: {type: integer, format: int64, description: "Milliseconds until the check could be allowed: 0 if it was, -1 for never."}
        reset_after_ms: {type: integer, format: int64, description: "Milliseconds until the bucket is full or the quota period ends, -1 for never."}
        degraded: {type: boolean, description: The replica or the failure policy decided. `remaining` and `reset_after_ms` are then 0.}
        node: {type: string, description: ID of the node that decided.}
        shadow_denied: {type: boolean, description: Present and true if a limit in shadow mode would have denied the check.}
        wait_ms: {type: integer, format: int64, minimum: 1, description: Milliseconds that the caller has to sleep before it proceeds. Absent if it need not wait.}
        locked: {type: boolean, description: "Present and true if the key is locked out, and so is denied even if it has tokens."}
        paused_for_ms: {type: integer, format: int64, minimum: 1, description: "Milliseconds until the key's pause ends. Absent if it has none, or if the response is degraded."}
        banned: {type: boolean, description: Present and true if the key is banned.}
        plan: {type: string, description: "The plan that applied, if any."}
        used: {type: integer, format: int64, description: Tokens of a quota used in this period. It can exceed `burst` after a charge.}
        period: {type: string, description: "Opaque ID of the quota period, for a later refund. A degraded response has it only if the check will count."}
        lease: {type: string, description: "Releases or renews the slot of a concurrency limit. It contains the key, so keep it private."}
    Decision:
      type: object
      description: With several limits, it describes the one that denied the check, or else the one with the fewest tokens left.
      required: *decided
      properties:
        <<: *decision
        results: &limitResults
          type: array
          items: {$ref: "#/components/schemas/LimitResult"}
          description: One result for each of `limits`, in order.
        repeatable: {type: boolean, description: "With `Prefer: details`: whether such a take may be sent again after a lost response."}
        can_pause: {type: boolean, description: "With `Prefer: details`: true if one of the limits can be paused, and otherwise absent."}
        headers: {type: object, additionalProperties: {type: string}, description: "With `Prefer: inline-headers`: the rate limit headers."}
        hold_ms: {type: integer, format: int64, description: "With `Prefer: details` and a lease: milliseconds after which it expires unless it is renewed."}
        fill_time_ms: {type: integer, format: int64, description: "With `Prefer: details` and a rate that refills: milliseconds in which an empty bucket fills."}
        fill_times_ms:
          type: array
          items: {type: integer, format: int64}
          description: "With `Prefer: details` and several limits that are all rates: `fill_time_ms` of each, or 0 if it does not refill."
    Batch:
      type: object
      additionalProperties: false
      required: [checks]
      properties:
        checks: {type: array, maxItems: 1000, items: {$ref: "#/components/schemas/Check"}}
    BatchResults:
      type: object
      required: [results]
      properties:
        results: {type: array, items: {$ref: "#/components/schemas/BatchResult"}}
    BatchResult:
      type: object
      description: Either the fields of a decision, or only `error`.
      properties:
        <<: *decision
        results: *limitResults
        error: {$ref: "#/components/schemas/Error"}
    KeyState:
      type: object
      required: *decided
      properties:
        <<:
          - *decision
          - &totals
            count: {type: integer, description: "Of a reset or an unlock: the keys that had usage or a lock."}
            unlocked: {type: integer, description: How many of them had a lockout or a pause.}
            unpaused: {type: integer, description: How many of those had a pause. Absent if none had.}
            erased: {type: integer, format: int64, description: The usage that is gone. That of a locked rate or window is not known.}
            billed: {type: boolean, description: The usage is gone from the report of a quota with `keep_usage`.}
            warnings: {type: array, description: Why it may not have the intended effect., items: {type: string}}
        override: {type: string, description: "Key or network of the override that applies, if any."}
        rule:
          type: object
          description: What applies to the key, and where it comes from. Absent for a rule for Envoy, and after a reset or an unlock.
          required: [parameters, limit]
          properties:
            parameters: {type: string, description: "For people, such as `quota 1000/month, plus a grant of 50`."}
            shadow: {type: boolean}
            lockout: {type: string}
            max_pause: {type: string}
            colocate_with: {type: string}
            limit: {$ref: "#/components/schemas/Terms"}
            override: {$ref: "#/components/schemas/KeyOverride"}
            plan_from: {type: string, description: Who has named the plan., enum: [override, request, last_check]}
        window_ms: {type: integer, format: int64, minimum: 1, description: Length of a sliding window in milliseconds. Absent for other kinds.}
        locked_for_ms: {type: integer, format: int64, minimum: 1, description: Milliseconds until the key's lockout ends. Absent if it has none.}
        reserved_for_ms:
          type: integer
          format: int64
          minimum: 1
          description: Milliseconds for which reservations and charges have taken the tokens of a rate with `max_wait` in advance.
        ban: {$ref: "#/components/schemas/Layer"}
        grant: {$ref: "#/components/schemas/Layer"}
        anchor_day: {type: integer, description: The billing day that the key's callers have named last.}
        plan_unknown: {type: boolean, description: "The limit has plans and is no quota, so the numbers are its own unless `plan` is given."}
        verdict: {$ref: "#/components/schemas/Verdict"}
        kind: {type: string, description: Absent after a reset or an unlock., enum: [rate, quota, window, concurrent]}
        resets_at: {type: string, format: date-time, description: "When the period of a quota ends, or another bucket is full again."}

    Verdict:
      type: object
      description: What the next check of a key would get, and how to change that.
      required: [state, summary]
      properties:
        state:
          type: string
          description: The last five deny. `blocked` means parameters that allow nothing, `near_quota` a usage of 80 % or more, and `partly_denied` that a recent denial would be repeated for its cost or its plan.
          enum: [unused, allowed, shadow_denied, near_quota, partly_denied, unknown, exhausted, paused, locked, blocked, banned]
        summary: {type: string, description: "For people, such as `Banned from api`. With `until`, the sentence goes on with that word and time."}
        until: {type: string, format: date-time}
        commands: {type: array, description: "Command lines that change the verdict, quoted for a shell.", items: {type: string}}
        effect: {type: string, description: "What the commands do, such as `To lift the ban`."}
    KeyLookup:
      type: object
      required: [verdict, denied_by, limits, searched, unknown, complete]
      properties:
        key: {type: string, description: "The key, or its digest if only secret limits know it. Absent if no limit knows it and it may be a credential."}
        verdict: {$ref: "#/components/schemas/Verdict"}
        denied_by: {type: array, description: The limits that would deny its next check., items: {type: string}}
        limits: {type: array, description: The gravest first., items: {$ref: "#/components/schemas/KeyState"}}
        searched: {type: integer, description: Number of limits and Envoy rules that were searched.}
        unknown: {type: array, description: The limits for which the key's owner or Redis did not respond in time., items: {type: string}}
        complete: {type: boolean, description: "`unknown` is empty."}
    KeyTotals:
      type: object
      required: [limit, count, unlocked, erased]
      properties:
        <<: *totals
        limit: {type: string}
    BanSpec:
      type: object
      additionalProperties: false
      example: {for: 7d}
      properties: &lifetime
        for: {type: string, description: "A duration from now, such as `30m` or `7d`."}
        expires: {type: string, description: "In place of `for`: an RFC 3339 time, or a date for 00:00 UTC."}
    GrantSpec:
      type: object
      required: [amount]
      additionalProperties: false
      example: {amount: 5000}
      properties:
        <<: *lifetime
        amount: {type: integer, format: int64, minimum: 1, description: Tokens to add in each period.}
    Layer:
      type: object
      description: A ban or a grant.
      required: [key]
      properties: &layer
        key: {type: string, description: "The key or network, or the key's digest if the limit is secret."}
        amount: {type: integer, format: int64, description: Tokens of a grant.}
        expires: {type: string, format: date-time, description: Absent if it has no end.}
        changed: {type: string, format: date-time}
        by: {type: string, description: Name of the token that set it.}
    LayerResult:
      type: object
      required: [limit, key]
      properties:
        <<: *layer
        limit: {type: string}
        kept: {type: boolean, description: "The key has a longer ban, which stays."}
        dropped: {type: array, description: A larger or longer grant that this one has replaced., items: {type: string}}
        warnings: {type: array, description: Why it may not have the intended effect., items: {type: string}}
    LayerDeletion:
      type: object
      required: [limit, key, deleted]
      properties:
        limit: {type: string}
        key: {type: string}
        deleted: {type: boolean, description: False if the key had none of its own.}
        covered_by: {$ref: "#/components/schemas/Layer"}
        warnings: {type: array, description: Why it may not have the intended effect., items: {type: string}}

    EnvoyRequest:
      type: object
      description: envoy.service.ratelimit.v3.RateLimitRequest in the JSON mapping of Protocol Buffers.
      required: [domain, descriptors]
      properties:
        domain: {type: string}
        descriptors: {type: array, minItems: 1, maxItems: 1000, items: {$ref: "#/components/schemas/EnvoyDescriptor"}}
        hitsAddend: {type: integer, format: int64, minimum: 0, description: "Cost of the request, 1 by default."}
    EnvoyDescriptor:
      type: object
      properties:
        entries:
          type: array
          items:
            type: object
            properties:
              key: {type: string}
              value: {type: string}
        limit: {$ref: "#/components/schemas/EnvoyLimit"}
        hitsAddend: {type: integer, format: int64, minimum: 0, description: "Cost of this descriptor, in place of that of the request."}
        isNegativeHits: {type: boolean, description: Refund the cost.}
    EnvoyLimit:
      type: object
      description: In a request it replaces the configured rule, and has no `name`.
      properties:
        name: {type: string}
        requestsPerUnit: {type: integer, format: int64}
        unit: {type: string, enum: [SECOND, MINUTE, HOUR, DAY, WEEK, MONTH, YEAR]}
        unitMultiplier: {type: integer, format: int64, description: Length of the period in units.}
    EnvoyResponse:
      type: object
      description: envoy.service.ratelimit.v3.RateLimitResponse in the JSON mapping of Protocol Buffers, which omits zero values.
      required: [overallCode, statuses]
      properties:
        overallCode: &envoyCode {type: string, enum: [OK, OVER_LIMIT]}
        statuses: {type: array, description: One per descriptor., items: {$ref: "#/components/schemas/EnvoyStatus"}}
        responseHeadersToAdd: {type: array, items: {$ref: "#/components/schemas/EnvoyHeader"}}
        requestHeadersToAdd: {type: array, items: {$ref: "#/components/schemas/EnvoyHeader"}}
        dynamicMetadata: {type: object, additionalProperties: true}
    EnvoyStatus:
      type: object
      required: [code]
      properties:
        code: *envoyCode
        currentLimit: {$ref: "#/components/schemas/EnvoyLimit"}
        limitRemaining: {type: integer, format: int64}
        durationUntilReset: {type: string, example: 42s}
    EnvoyHeader:
      type: object
      properties:
        key: {type: string}
        value: {type: string}

    LimitsFile:
      type: object
      additionalProperties: false
      required: [limits]
      properties:
        limits: {type: array, items: {$ref: "#/components/schemas/LimitSpec"}}
    LimitSpec:
      type: object
      description: Set one of `rate`, `quota`, `window`, `concurrent` and `unlimited`. `burst` set to 0 denies everything.
      additionalProperties: false
      example: {rate: 100/m, burst: 20}
      properties:
        <<:
          - &amount
            rate: {type: string, description: "Refill rate such as `100/m`, or `0` for none."}
            burst: {type: integer, format: int64, minimum: 0, description: Bucket size. Defaults to the number of tokens in `rate`.}
            quota: {type: string, description: "Tokens per fixed period, such as `10000/day`."}
            concurrent: {type: integer, format: int64, minimum: 1, maximum: 10000, description: Slots of a concurrency limit.}
            window: {type: string, description: "Sliding window: at most so many hits in any interval of a length, such as `5/15m`. Up to 1000 hits."}
            unlimited: {type: boolean, description: Allow everything.}
          - &timing
            timezone: {type: string, description: IANA time zone of a quota's periods. Defaults to UTC.}
            hold: {type: string, description: Lease duration of a concurrency limit. Defaults to `60s`.}
          - &options
            on_failure:
              type: string
              enum: [allow, deny, local, redis]
              description: The failure policy, for when a bucket's owner does not respond. Defaults to `--on-failure`.
            identify: {type: string, description: "How gateway clients are identified: `ip`, or a header such as `header:X-Api-Key`."}
            secret: {type: boolean, description: "Keys are credentials, so only their digests are stored and shown."}
            shadow: {type: boolean, description: "Shadow mode: count denials, but allow every check."}
          - &denial
            max_wait: {type: string, description: "The longest wait for a reservation, such as `5s`. Only for a rate, and at most `24h`."}
            lockout: {type: string, description: "How long a key stays denied after its first denial, such as `15m`. For a rate, a quota or a window."}
            max_pause: {type: string, description: "The longest pause that `pause_ms` can set, such as `10m`. For a rate, a quota or a window."}
          - &placement
            colocate_with: {type: string, description: "Another limit, whose owner for a key also owns this limit's bucket. A check of both is then decided in one step."}
          - &billing
            plans: {type: object, description: Tiers by name. They share one bucket per key., additionalProperties: {$ref: "#/components/schemas/Plan"}}
            plan_from: {type: string, description: "The header in which trusted gateways name the plan, such as `header:X-Plan`."}
            keep_usage: {type: string, description: "How long the previous period of a quota stays readable, such as `32d`."}
            notify_at:
              type: array
              description: Percentages of a key's quota at which its usage causes a `threshold` event.
              items: {type: integer, minimum: 1, maximum: 500}
          - &anchor
            anchor_day: {type: integer, format: int64, minimum: 1, maximum: 31, description: The billing day of a monthly quota.}
        name: {<<: *limitName, description: "Required in a limits file. Otherwise optional, and equal to the name in the path."}
        overrides: {type: array, items: {$ref: "#/components/schemas/OverrideSpec"}}
    Plan:
      type: object
      description: A tier of a limit. It has the limit's kind and its period or length, is unlimited, or has a `burst` of 0.
      properties: *amount
    Then:
      type: object
      description: The override that follows one which expires.
      properties: &then
        <<: [*amount, *anchor]
        plan: {type: string, description: "A plan, in place of parameters."}
    Resumed:
      type: object
      description: A temporary override that a shorter one hides at present.
      required: [expires]
      properties:
        <<: *then
        expires: {type: string, format: date-time}
    OverridePatch:
      type: object
      description: Some fields of an override. `null` removes one. A plan and parameters replace each other.
      additionalProperties: false
      example: {plan: pro}
      properties:
        rate: {type: string, nullable: true}
        burst: {type: integer, format: int64, nullable: true}
        quota: {type: string, nullable: true}
        concurrent: {type: integer, nullable: true}
        window: {type: string, nullable: true}
        unlimited: {type: boolean, nullable: true}
        plan: {type: string, nullable: true}
        anchor_day: {type: integer, nullable: true}
        expires: {type: string, nullable: true}
        then: {type: object, nullable: true, properties: *then}
    OverrideSpec:
      type: object
      description: An override has the kind of its limit, is unlimited, has a `burst` of 0, or names a plan or a billing day.
      additionalProperties: false
      example: {rate: 1000/m}
      properties:
        <<:
          - *amount
          - *anchor
          - &assignment
            plan: {type: string, description: "The plan of an override, in place of parameters."}
            expires: {type: string, description: "When an override ends: an RFC 3339 time, or a date for 00:00 UTC."}
            then: {$ref: "#/components/schemas/Then"}
        key: {type: string, description: "A key, or a network in CIDR notation. Required within a limit's `overrides`."}
    Terms:
      type: object
      description: The parameters of a limit, and its last edit.
      required: [version, origin]
      properties: &terms
        <<: [*amount, *timing, *anchor, *assignment]
        expired: {type: boolean, description: "The override of a limits file has expired, and only its `then` applies."}
        resumes: {type: array, description: "What applies, in this order, between `expires` and `then`.", items: {$ref: "#/components/schemas/Resumed"}}
        version: {type: integer, format: int64, description: The edit with the highest version wins. 0 if there was no edit.}
        origin: {type: string, enum: [built-in, file, command]}
        node: {type: string, description: ID of the node where the last edit was made.}
        changed: {type: string, format: date-time, description: Time of the last edit.}
        by: {type: string, description: Name of the token that made the last edit.}
    Limit:
      type: object
      required: [name, version, origin]
      properties:
        <<: [*terms, *options, *denial, *placement, *billing]
        name: {type: string}
        overrides: {type: array, items: {$ref: "#/components/schemas/KeyOverride"}}
        bans: {type: array, items: {$ref: "#/components/schemas/Layer"}}
        grants: {type: array, items: {$ref: "#/components/schemas/Layer"}}
        omitted: {type: object, description: "With `most`: how many `overrides`, `bans` and `grants` are left out.", additionalProperties: {type: integer}}
        dropped: &dropped {type: array, description: "Only in the response to an edit: about the first 100 settings that it has removed.", items: {type: string}}
        warnings: &editWarnings {type: array, description: "Only in the response to an edit: why it may not have the intended effect.", items: {type: string}}
    KeyOverride: # a Java class named Override would hide the annotation
      type: object
      required: [key, version, origin]
      properties:
        <<: *terms
        dropped: *dropped
        warnings: *editWarnings
        key: {type: string, description: "The key or network, or the key's digest if the limit is secret."}
    LimitList:
      type: object
      required: [limits]
      properties:
        limits: {type: array, items: {$ref: "#/components/schemas/Limit"}}
        dropped: *dropped
        warnings: *editWarnings
        dormant:
          type: object
          description: By limit, the number of overrides that do not apply because the limit is gone or has another kind.
          additionalProperties: {type: integer}
    Deletion:
      type: object
      required: [name, deleted]
      properties:
        name: {type: string, description: Name of the limit.}
        key: {type: string, description: "Key of the override, if one was deleted."}
        deleted: {type: boolean}
        dropped: *dropped
        warnings: *editWarnings
    Diff:
      type: object
      required: [created, changed, deleted, changes, omitted]
      properties:
        created: {type: integer, description: Number of limits and overrides that would be created.}
        changed: {type: integer}
        deleted: {type: integer}
        changes: {type: array, description: "Up to 1000, limits first.", items: {$ref: "#/components/schemas/Change"}}
        omitted: {type: integer, description: Number of further changes.}
    Change:
      type: object
      description: "`before` is absent for a creation, and `after` for a deletion."
      required: [name]
      properties:
        name: {type: string, description: Name of the limit.}
        key: {type: string, description: Key of the override. Absent for the limit itself.}
        before: {$ref: "#/components/schemas/Limit"}
        after: {$ref: "#/components/schemas/Limit"}
        dormant: {type: boolean, description: The override is currently dormant.}

    MemberList:
      type: object
      required: [members]
      properties:
        members: {type: array, items: {$ref: "#/components/schemas/Member"}}
        broken_links: &brokenLinks {type: array, description: Absent if there are none., items: {$ref: "#/components/schemas/BrokenLink"}}
        slow_members: &slowMembers
          type: array
          description: Those that most nodes find slow come first. Absent if there are none.
          items: {$ref: "#/components/schemas/SlowMember"}
    SlowMember:
      type: object
      description: A member that keeps responding late to some nodes, while no relay does better.
      required: [id, slow_for]
      properties:
        id: {type: string}
        slow_for: {type: array, description: IDs of those nodes., items: {type: string}}
    BrokenLink:
      type: object
      description: A port of a living member to which a node cannot connect directly, or only too slowly.
      required: [from, to, port, addr, relayed]
      properties:
        from: {type: string, description: ID of the node that cannot connect.}
        to: {type: string, description: ID of the member.}
        port: {type: string, enum: [peer, gossip]}
        addr: {type: string, description: Address of that port.}
        relayed: {type: boolean, description: The traffic takes another way.}
        via: {type: array, description: "The nodes that relay it. Absent if the two use another connection between themselves.", items: {type: string}}
        slow: {type: boolean, description: "Connections open, but checks or replication time out on them. Absent if false."}
    Member:
      type: object
      required: [id, state, addr, partitions, self, protocol, secured]
      properties: &member
        id: {type: string}
        state:
          type: string
          enum: [joining, active, leaving, suspect, dead]
          description: "`suspect` means active according to gossip, but not connected to this node."
        addr: {type: string, description: Address of its peer port.}
        partitions: {type: integer, description: Number of partitions that it owns.}
        self: {type: boolean, description: It is the node that responded.}
        protocol: {type: integer, description: Highest peer protocol version that it shares with this node.}
        secured: {type: boolean, description: It has gossip keys and a certificate.}
        zone: {type: string, description: Its availability zone. Absent without `--zone`.}
        version: {type: string, description: "Version of its binary. Absent if it has not responded, or without `links=all`."}
    Ring:
      type: object
      required: [node, ready, partitions]
      properties:
        node: {type: string, description: ID of the node that responded.}
        ready: {type: boolean}
        not_ready: {type: string, description: Why the node is not ready.}
        warning: {type: string, description: "What is wrong with the node, as `/readyz` reports it."}
        partitions: {type: array, items: {$ref: "#/components/schemas/Partition"}}
        zones:
          type: object
          description: The zone of each node that has one and is not dead, by node ID. Absent if there is none.
          additionalProperties: {type: string}
        below_min_nodes: &below {type: boolean, description: "The node has stopped deciding because of `--min-nodes`. Absent otherwise."}
    Partition:
      type: object
      required: [partition, owner, holder, epoch, role, heir, copied, copy, buckets]
      properties:
        partition: {type: integer}
        owner: {type: string, description: The node that placement assigns the partition to.}
        holder: {type: string, description: "The node that currently decides for it, or empty if unknown."}
        epoch: {type: integer, format: int64, description: Increases with each change of ownership.}
        role: {type: string, enum: [none, claiming, holding, frozen, paused], description: Role of this node.}
        heir: {type: string, description: The node that keeps the replica. Empty unless this node is the owner.}
        copied: {type: boolean, description: That replica is complete.}
        copy: {type: string, enum: [none, partial, complete], description: State of the replica on this node.}
        buckets: {type: integer, description: "Buckets on this node, as owner or replica."}
        without_zone_copy:
          type: boolean
          description: This node is the owner and has a zone, and no other zone has a complete replica. Absent otherwise.
        unmerged:
          type: boolean
          description: This node may have usage that the owner has not merged yet, as after a restart from disk. Absent otherwise.
    Access:
      type: object
      required: [http, grpc]
      properties:
        http: {$ref: "#/components/schemas/CallerPort"}
        grpc: {$ref: "#/components/schemas/CallerPort"}
        token: {type: string}
    CallerPort:
      type: object
      properties:
        addr: {type: string}
        certificate: {type: string, description: "With TLS, the port's certificate as DER in base64."}
    Keyring:
      type: object
      required: [keys]
      properties:
        keys: {type: array, items: {$ref: "#/components/schemas/GossipKey"}}
    GossipKey:
      type: object
      required: [name, in_use]
      properties:
        name: {type: string}
        in_use: {type: boolean, description: This key encrypts messages. All keys decrypt them.}
    KeyringChange:
      type: object
      required: [key]
      properties:
        key: {type: string, description: The key in base64. `use` and `remove` also accept its name.}

    Top:
      type: object
      description: With `by=checks`, it has no `shadow_keys`.
      required: [limit, keys]
      properties:
        limit: {type: string}
        keys: {type: array, items: {$ref: "#/components/schemas/TopKey"}}
        shadow_keys: &shadowKeys
          type: array
          description: The keys that would have been denied most without shadow mode.
          items: {$ref: "#/components/schemas/DeniedKey"}
        shadow_missing: {type: array, description: Nodes that are too old to report shadow denials., items: {type: string}}
        missing: &missing {type: array, description: Nodes whose data is missing., items: {$ref: "#/components/schemas/MissingNode"}}
    DeniedKey:
      type: object
      required: [limit, key, denied]
      properties: &deniedKey
        limit: {type: string}
        key: {type: string, description: "The key, or its digest if the limit is secret."}
        denied: {type: integer, format: int64, description: Lower bound of its denials.}
    TopKey:
      type: object
      description: It has `denied` or `checks`, as `by` says.
      required: [limit, key]
      properties:
        <<: *deniedKey
        checks: {type: integer, format: int64, description: An estimate if there are many keys or checks.}
    FeedPage:
      type: object
      required: [events, next_cursor, more, complete, gaps, begins]
      properties:
        events: {type: array, items: {$ref: "#/components/schemas/FeedEvent"}}
        next_cursor: {type: string, description: "Continues behind this page, also if no event follows yet. Empty with `order=newest`."}
        more: {type: boolean, description: Further events can be read at once.}
        complete: {type: boolean, description: There are no gaps.}
        gaps: {type: array, items: {$ref: "#/components/schemas/FeedGap"}}
        begins: {type: string, format: date-time, description: No node has events from before this time.}
    FeedEvent:
      type: object
      required: [id, type, time, limit, key, plan, node]
      properties:
        id: {type: string}
        type: &eventType {type: string, enum: [denied, locked, paused, threshold]}
        time: {type: string, format: date-time}
        limit: {type: string}
        key: {type: string, description: "The key, or its digest if the limit is secret."}
        plan: {type: string, description: "The plan that applied, or empty."}
        node: {type: string, description: The node that answered the check.}
        count: {type: integer, format: int64, description: "Of `denied`: the denials from `time` to `last_time`."}
        last_time: {type: string, format: date-time}
        reason: {type: string, enum: [exhausted, locked, paused, banned, too_large, degraded]}
        shadow: {type: boolean, description: The checks were allowed nevertheless.}
        cost: {type: integer, format: int64, description: Of the first denied check.}
        burst: {type: integer, format: int64, description: As in the response to that check.}
        parameters: {type: string, description: "The limit's numbers at that time, such as `rate 10/s, burst 20`."}
        until: {type: string, format: date-time, description: "Of `locked`: the end of the lockout. Of `paused`: the end that the pause had when it began."}
        percent: {type: integer, description: "Of `threshold`: the one that was crossed."}
        used: {type: integer, format: int64}
        quota: {type: integer, format: int64, description: "That applied to the key, with its grant."}
        period: {type: string, description: As in the response to the check.}
    FeedGap:
      type: object
      required: [reason, message]
      properties:
        reason: {type: string, enum: [dropped, expired, unreachable, departed, "off"]}
        node: {type: string}
        limit: {type: string}
        type: *eventType
        from: {type: string, format: date-time}
        to: {type: string, format: date-time}
        message: {type: string}
    Suggestion:
      type: object
      required: [limit, enough, complete, missing, peaks]
      properties:
        limit: {type: string}
        kind: {type: string, enum: [rate, quota, window, concurrent], description: "Of the limit, and so of the proposals. An unlimited one has `rate`."}
        enough: {type: boolean, description: There was enough traffic to propose a candidate in `peaks`.}
        complete: {type: boolean, description: "All nodes have responded, and none has left with its checks. Otherwise peaks and denials may be too low."}
        missing: *missing
        peaks: {type: array, items: {$ref: "#/components/schemas/Peaks"}}
        period: {$ref: "#/components/schemas/PeriodPeaks"}
        note: {type: string, description: Why nothing of the limit's kind is proposed.}
        caveats: {type: array, items: {type: string}, description: Sentences about the accuracy of the figures.}
    Peaks:
      type: object
      description: The distribution of the most tokens that each key has asked for in any interval of one length, less refunds.
      required: &peaksRequired [per, checks, keys, sampled_keys, exact, p50, p90, p99, p99_9, max, histogram, candidates]
      properties: &peaks
        per: {type: string, enum: [second, minute, hour]}
        from: {type: string, format: date-time, description: The sample reaches from then until now.}
        checks: &count {type: integer, format: int64}
        keys: *count
        sampled_keys: {type: integer, description: How many keys the figures were estimated from.}
        exact: {type: boolean, description: The sample has every check.}
        p50: *count
        p90: *count
        p99: *count
        p99_9: *count
        max: *count
        histogram:
          type: array
          items: {type: object, required: [from, to, keys], properties: {from: *count, to: *count, keys: *count}}
        candidates: {type: array, items: {$ref: "#/components/schemas/Candidate"}}
        note: {type: string, description: Why no candidate is proposed.}
    PeriodPeaks:
      type: object
      description: The peaks and proposals of a quota or a window, if the sample covers its period.
      required: *peaksRequired
      properties:
        <<: *peaks
        per: {type: string, description: "The period or length, such as `day` or `15m`."}
        candidates:
          type: array
          items:
            type: object
            required: [keys_denied, requests_denied]
            properties: {quota: {type: string}, window: {type: string}, keys_denied: {type: number}, requests_denied: {type: number}}
    Candidate:
      type: object
      required: [rate, burst, keys_denied, requests_denied]
      properties:
        rate: {type: string}
        burst: *count
        keys_denied: {type: number, description: "The share of keys, from 0 to 1, that would have been denied at least once."}
        requests_denied: {type: number, description: The share of checks.}
        own: {type: boolean, description: The request has named it.}
        unrated: {type: string, description: Why the sample is too short for it. The shares are then only what it has denied so far.}
    MissingNode:
      type: object
      required: [node, why]
      properties:
        node: {type: string}
        why: {type: string}
    Overview:
      type: object
      description: Each time series has one value per step, oldest first. The last step is incomplete.
      required: [node, cluster, redis, step_s, advice, nodes, total, limits, more_limits, median_s, percentile_99_s, denied, shadow_denied, events]
      properties:
        node: {type: string, description: ID of the node that responded.}
        cluster: {type: string, description: Name of the cluster.}
        redis: {type: boolean, description: "The buckets are in Redis, and no node owns any."}
        step_s: {type: integer, description: Seconds per step.}
        advice: {type: array, items: {$ref: "#/components/schemas/Advice"}}
        nodes: {type: array, items: {$ref: "#/components/schemas/NodeStats"}}
        total: {$ref: "#/components/schemas/CheckHistory"}
        limits: {type: array, description: "Up to 50, busiest first.", items: {$ref: "#/components/schemas/LimitStats"}}
        more_limits: {type: integer, description: Number of further limits.}
        median_s: {type: array, description: p50 decision latency in seconds., items: {type: number, format: double}}
        percentile_99_s: {type: array, description: p99 decision latency in seconds., items: {type: number, format: double}}
        denied: {type: array, description: The most denied keys., items: {$ref: "#/components/schemas/DeniedKey"}}
        shadow_denied: *shadowKeys
        events: {type: array, description: "Recent log lines, newest first.", items: {$ref: "#/components/schemas/Event"}}
        missing: *missing
        broken_links: *brokenLinks
        slow_members: *slowMembers
    Advice:
      type: object
      required: [level, text, do]
      properties:
        level: {type: string, enum: [ok, warning, error], description: "`error` means that nodes are below `--min-nodes`."}
        text: {type: string, description: What is wrong or unusual.}
        do: {type: string, description: The recommended action.}
        check: {type: string, description: Name of the check of `/v1/doctor` to which it belongs.}
    Diagnosis:
      type: object
      required: [ok, node, cluster, checks]
      properties:
        ok: {type: boolean, description: No check has the status `failed`.}
        node: {type: string, description: ID of the node that responded.}
        cluster: {type: string}
        checks: {type: array, items: {$ref: "#/components/schemas/DoctorCheck"}}
    DoctorCheck:
      type: object
      required: [name, status, findings]
      properties:
        name: {type: string, description: Names never change. Later releases may add checks.}
        status:
          type: string
          enum: [ok, note, failed, ignored, unknown]
          description: >-
            `note` has findings that need no action. `ignored` has failed, and is named in `ignore`. `unknown` lacks the report of a
            member, for which the check `members` or `versions` fails.
        summary: {type: string, description: Absent if there are findings.}
        findings: {type: array, items: {$ref: "#/components/schemas/Advice"}}
    NodeStats:
      type: object
      required: [id, state, told]
      properties:
        <<: *member
        told: {type: boolean, description: "The node has reported. If false, its statistics are 0."}
        silent_s: {type: integer, description: Seconds for which it has not reported.}
        checks: {type: integer, description: Checks that it received in the last complete step.}
        version: {type: string, description: Version of its binary.}
        up_s: {type: integer, format: int64, description: Uptime in seconds.}
        copied: {type: integer, description: Number of its partitions with a complete replica.}
        lag_s: {type: number, format: double, description: Replication lag in seconds.}
        keys: {type: integer, description: Buckets that it owns.}
        copies: {type: integer, description: Buckets that it keeps as a replica.}
        memory: {type: integer, format: int64, description: Memory use in bytes.}
        cores: {type: number, format: double, description: CPU cores in use.}
        without_zone_copy: {type: integer, description: Number of its partitions without a complete replica in another zone. Absent if 0.}
        below_min_nodes: *below
    UsagePage:
      type: object
      required: [usage, next_cursor, complete]
      properties:
        usage: {type: array, description: Keys without usage are left out., items: {$ref: "#/components/schemas/KeyUsage"}}
        next_cursor: {type: string, description: Empty on the last page.}
        complete: {type: boolean, description: False if this page or an earlier one lacks something.}
        incomplete: {type: array, description: Why `complete` is false., items: {$ref: "#/components/schemas/UsageGap"}}
        gaps: {type: array, description: Each allowed check of a billed quota that the report lacks lies within one., items: {$ref: "#/components/schemas/UsageInterval"}}
        counted_since: {type: string, format: date-time, description: "When the cluster's records begin. `complete` says nothing of earlier usage."}
        partly_counted: {type: boolean, description: A period of the report began before `counted_since`.}
        caveat: {type: string, description: "What the report cannot know, in Redis mode."}
        progress: {type: number, description: "The part that is done, from 0 to 1. Absent on the last page and in Redis mode."}
    KeyUsage:
      type: object
      required: [key, used, period_start, period_end]
      properties:
        key: {type: string, description: "The key, or its digest if the limit is secret."}
        used: {type: integer, format: int64, description: "Tokens, overage included."}
        period_start: {type: string, format: date-time}
        period_end: {type: string, format: date-time}
        plan: {type: string, description: "The last plan that applied in the period, or empty."}
        quota:
          type: integer
          format: int64
          description: >-
            Tokens that applied last, with a grant. If the quota has fallen within the period, at least the usage that the former quota covered.
            -1 for unlimited, and 0 if an older release owns the key.
        overage: {type: integer, format: int64, description: "`used` beyond `quota`. A lower quota does not turn earlier usage into overage."}
    UsageGap:
      type: object
      required: [reason, message]
      properties:
        reason: {type: string, enum: [unreachable, below_min_nodes, old_version, evicted, lost, period_ended, not_kept, earlier_page, full, pending, isolated, silent]}
        node: {type: string, description: ID of the node concerned.}
        partitions: {type: integer, description: How many partitions of this page were not read.}
        message: {type: string}
    UsageInterval:
      type: object
      required: [reason, from, to, partitions]
      properties: &interval
        reason: {type: string, description: "`crash`, which leaves the report complete, or a reason of `incomplete`."}
        from: {type: string, format: date-time}
        to: {type: string, format: date-time, nullable: true, description: Null if the gap has not ended.}
        partitions: {type: integer, description: "How many partitions the node owned, or all."}
        node: {type: string, description: ID of the node concerned.}
        id: {type: string, description: "Names a gap that lasts. Absent for a crash, and for a failure of the export itself."}
        accepted: {type: boolean, description: "An operator has accepted it, so it leaves the report complete."}
        accepted_at: {type: string, format: date-time}
        accepted_by: {type: string, description: Name of the operator's token.}
        accepted_for: {type: string, description: The operator's reason.}
    GapList:
      type: object
      required: [gaps]
      properties:
        gaps: {type: array, items: {$ref: "#/components/schemas/OpenGap"}}
    OpenGap:
      type: object
      required: [id, reason, from, to, partitions, limits, message, remedy]
      properties:
        <<: *interval
        limits: {type: array, description: The limits whose reports it makes incomplete., items: {type: string}}
        message: {type: string, description: What is in doubt.}
        remedy: {type: string, description: What would close the gap.}
    CheckHistory:
      type: object
      description: Checks per step. A series is null if there were no checks. A check of several limits counts under each, and once in the total.
      required: &counted [name, allowed, denied, degraded]
      properties: &history
        name: {type: string, description: "Name of the limit, or empty for the total."}
        allowed: &series {type: array, nullable: true, items: {type: integer}}
        denied: *series
        degraded: {<<: *series, description: Decided by the replica or the failure policy. They also count as allowed or denied.}
        shadow_denied: {type: array, description: Allowed only because of shadow mode. Absent if there were none., items: {type: integer}}
        denied_by_other: {type: array, description: Denied only by another limit of the same check. Absent if there were none., items: {type: integer}}
    LimitStats:
      type: object
      required: *counted
      properties:
        <<: [*history, *denial, *placement, *billing]
        expiring: {type: integer, description: Number of overrides that will expire.}
        expired: {type: integer, description: Number of overrides that have expired.}
        next_expiry: {type: string, format: date-time, description: When the next override expires.}
        terms: {$ref: "#/components/schemas/Terms"}
        shadow: {type: boolean, description: The limit is in shadow mode.}
        overridden: {type: boolean, description: The limit has overrides.}
        deleted: {type: boolean, description: "The limit had checks, but is no longer defined on this node."}
    Event:
      type: object
      required: [time, level, text, count, nodes]
      properties:
        time: {type: string, format: date-time, description: Time of the last occurrence.}
        level: {type: string, description: "Log level, such as `INFO` or `WARN`."}
        text: {type: string}
        about: {type: string, description: Attributes of the log line.}
        count: {type: integer, description: Consecutive occurrences.}
        nodes: {type: array, description: Nodes that logged it., items: {type: string}}

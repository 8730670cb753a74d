# A site behind Traefik 3.7 or later, rate limited by Tokenring. Clients get the rate limit headers
# only on a 429: for allowed requests, Traefik can pass them to the application but not to the client.
http:
  routers:
    site:
      entryPoints: [site]
      rule: PathPrefix(`/`)
      middlewares: [limited] # after your own, such as headers and authentication
      service: application
    # Uncomment this to skip health checks and static files. Add the conditions and middlewares of
    # "site", except "limited", or these paths lose its access control.
    #uncounted:
    #  entryPoints: [site]
    #  rule: PathRegexp(`^/(healthz|static(/\w[\w.-]*)+)$`)
    #  service: application
    # A browser's CORS preflight is not counted, but still passes all other middlewares of "site". It has
    # no credentials and no body. Add any other header that carries your credentials, here and in "limited".
    preflight:
      entryPoints: [tokenring]
      rule: >-
        PathPrefix(`/v1/authorize/`) && Method(`OPTIONS`) &&
        HeaderRegexp(`Origin`, `.`) && HeaderRegexp(`Access-Control-Request-Method`, `.`) &&
        !HeaderRegexp(`Cookie`, `.`) && !HeaderRegexp(`Authorization`, `.`) &&
        !HeaderRegexp(`X-Api-Key`, `.`) && !HeaderRegexp(`Content-Type`, `.`)
      priority: 1000001
      service: ping@internal
    # ForwardAuth supports one address and has a fixed 30 s timeout. It therefore calls this
    # internal router, which adds load balancing and shorter timeouts.
    tokenring:
      entryPoints: [tokenring]
      rule: PathPrefix(`/v1/authorize/`)
      priority: 1000000 # your routers without entryPoints also listen here
      middlewares: [bounded, check-headers, no-answer, another-node]
      service: tokenring

  middlewares:
    limited:
      forwardAuth:
        address: http://127.0.0.1:8079/v1/authorize/default # the limit name
        maxResponseBodySize: 65536
        preserveRequestMethod: true # for the router "preflight"
        # The entry point has removed the X-Forwarded-* headers of all but its trustedIPs: see traefik.yml.
        trustForwardHeader: true
        # For limits with "identify: header:NAME", and the last four for the router "preflight". Traefik
        # forwards every header if this list is empty, and clients could then choose their own plan.
        authRequestHeaders: [X-Api-Key, Authorization, Origin, Access-Control-Request-Method, Cookie, Content-Type]
    # For limits with "plan_from: header:X-Plan": uncomment this, put "customer" before "limited" in
    # every router, and only then add X-Plan to authRequestHeaders. Traefik replaces the client's
    # X-Plan with the one from your authentication service, or removes it if there is none.
    #customer:
    #  forwardAuth:
    #    address: http://127.0.0.1:3001/ # your authentication service
    #    authResponseHeaders: [X-Plan]
    # CORS: uncomment this, and put "pages" first in the middlewares of "site".
    # Traefik then answers preflight requests, and scripts can read the 429. Your application must
    # not handle CORS as well.
    #pages:
    #  headers:
    #    accessControlAllowOriginList: [https://shop.example]
    #    accessControlAllowCredentials: true # only if those pages send cookies
    #    accessControlAllowMethods: [GET, POST, PUT, DELETE]
    #    accessControlAllowHeaders: [Content-Type]
    #    accessControlExposeHeaders: [Retry-After, RateLimit, RateLimit-Policy]
    # Maximum concurrent checks; further requests get 429. Keep the sum of all gateways below the nodes'
    # --max-conns. Otherwise a flood makes the nodes refuse connections, and Traefik fails open.
    bounded:
      inFlightReq:
        amount: 6000
        sourceCriterion:
          requestHost: true # the address in "limited", so all checks count together
    check-headers:
      headers:
        customRequestHeaders: {Cookie: ""} # nodes reject requests with more than 16 KiB of headers
        customResponseHeaders: {Vary: "*"} # reaches clients only with a denial, which a cache could otherwise serve to all
    another-node: # retries after a connection error, but not after a response timeout
      retry:
        attempts: 2
    # Fails open if no node responds or the limit is not defined. To fail closed, remove it from
    # the router above: clients then get 404, or 502 to 504.
    no-answer:
      errors:
        status: ["404", 500-599]
        statusRewrites: {"404": 200, 500-599: 200}
        service: ping@internal
        query: /

  services:
    application:
      loadBalancer:
        servers:
          - url: http://127.0.0.1:3000 # your application
    tokenring:
      loadBalancer:
        serversTransport: tokenring
        healthCheck:
          path: /readyz
          interval: 1s
          timeout: 250ms
        servers: # the nodes of `make run`: replace them with yours
          - url: http://127.0.0.1:8080
          - url: http://127.0.0.1:8090
          - url: http://127.0.0.1:8100

  # Tries at most two nodes, for about 0.5 s in total. Keep the response timeout above the nodes'
  # --forward-timeout.
  serversTransports:
    tokenring:
      maxIdleConnsPerHost: 6000 # the amount of "bounded", or Traefik can run out of local ports
      # TLS: change http:// to https:// in the nodes' URLs above, and uncomment this. Every node's
      # certificate must have the name "tokenring", as those from `tokenring init` do.
      #rootCAs: [/etc/tokenring/ca.crt]
      #serverName: tokenring
      forwardingTimeouts:
        dialTimeout: 100ms
        responseHeaderTimeout: 250ms

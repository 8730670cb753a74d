# A site behind Traefik 3.7 or later, rate limited by Tokenring. Run it in the directory that contains docs/,
# or set the filename below to an absolute path:
# traefik --configFile=docs/gateways/traefik.yml
entryPoints:
  site:
    address: :8000
    # Behind a load balancer or a CDN, uncomment this. Set its networks here and in the nodes'
    # --trusted-proxies. Never set "insecure": any client could then choose its address.
    #forwardedHeaders:
    #  trustedIPs: [10.0.0.0/8]
  # The internal entry point that ForwardAuth calls: see traefik-site.yml.
  tokenring:
    address: 127.0.0.1:8079
    forwardedHeaders:
      trustedIPs: [127.0.0.1] # Traefik itself, which forwards the client's address
      notAppendXForwardedFor: true # or the nodes would take 127.0.0.1 for the client
ping:
  manualRouting: true
providers:
  file:
    filename: docs/gateways/traefik-site.yml

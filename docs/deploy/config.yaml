# Settings of the node on this machine, read when it starts: sudo systemctl restart tokenring
# Fields are named as the flags are that `tokenring serve --help` lists. Those with a # show an example or the
# default. Files that are named here must be readable for the user tokenring.
# All users of the machine can read this file. Put a Redis URL with a password into TOKENRING_REDIS_URL, in a file
# that `sudo systemctl edit tokenring` names as EnvironmentFile.

# The limits, in a file that is read again when it changes.
limits: /etc/tokenring/limits.yaml

# Stable name of this node. The default is the host name.
#id: node-1

# Name of the cluster. Each cluster needs its own.
#cluster: tokenring

# Gossip addresses of all nodes of the cluster, this one too. Without them, the node is a cluster of its own.
#join: 10.0.0.1:7946,10.0.0.2:7946,10.0.0.3:7946

# Listen addresses: for clients over HTTP and gRPC, and for operators on this machine. For a port below 1024 the
# service needs more rights: `systemctl cat tokenring` shows the lines for `sudo systemctl edit tokenring`.
#http: :8080
#grpc: :8081
#admin: 127.0.0.1:8082

# Listen address for Redis clients. There is none by default.
#resp: :6379

# Listen addresses for other nodes. Any machine that reaches them can join: keep them inside, or set the keys
# and certificates below.
#gossip: :7946
#peer: :7947

# Load balancers and gateways that say who their client is, and clients that may name a key, such as an
# application on another machine. Both lists begin with this machine: keep that, and add others behind it.
#trusted-proxies: 127.0.0.0/8,::1/128
#trusted-callers: 127.0.0.0/8,::1/128

# How long the node still answers after it has handed over its buckets. A load balancer has to notice in this
# time that the node is not ready.
#drain: 5s

# Encryption between nodes, and to clients.
#require-secure: true
#gossip-keys: /etc/tokenring/gossip.keys
#peer-cert: /etc/tokenring/tls.crt
#peer-key: /etc/tokenring/tls.key
#peer-ca: /etc/tokenring/ca.crt
#tls-cert: /etc/tokenring/client.crt
#tls-key: /etc/tokenring/client.key
#tokens: /etc/tokenring/tokens.yaml

package daemon

import (
	"bytes"
	"cmp"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/transport/embedded"
)

// serve and an embedded node find the same mistakes. Where New started in an earlier release, it warns instead.
func TestOneValidator(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "gossip.keys", "MDEyMzQ1Njc4OWFiY2RlZg==\n")
	certs.New(t).Issue(t, ".", "node")
	secured, err := loadFrom(t, strings.Fields("--gossip-keys=gossip.keys --peer-cert=tls.crt --peer-key=tls.key --peer-ca=ca.crt"), nil)
	if err != nil {
		t.Fatal(err)
	}
	listen := func(addr string) net.Listener {
		l, err := net.Listen("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { l.Close() })
		return l
	}
	type config = embedded.Config
	tested := map[string]bool{"": true, "Data": true} // the directory is checked when it is opened
	for _, c := range []struct {
		flag, field string
		config      config
		starts      bool
	}{
		{"--id=inline", "ID", config{ID: "inline"}, true},
		{"--cluster=a/b", "Cluster", config{Cluster: "a/b"}, true},
		{"--admin=:8082", "Ports.Admin", config{Ports: embedded.Ports{Admin: listen(":0")}}, true},
		{"--gossip-keys=gossip.keys", "Keyring", config{Keyring: secured.Keyring}, true},
		{"--peer-cert=tls.crt", "PeerCerts", config{PeerCerts: secured.peers.Certificates}, true},
		{"--accept-plain=true", "AcceptPlain", config{AcceptPlain: true}, true},
		{"--client-ip-header=X:", "ClientIPHeader", config{ClientIPHeader: "X:"}, true},
		{"--resp-advertise=lb", "RESPAdvertise", config{RESPAdvertise: "lb"}, true},
		{"--advertise=0.0.0.0", "Advertise", config{Advertise: "0.0.0.0"}, true},
		{"--gossip=x", "Gossip", config{Gossip: "x"}, true},
		{"--join=a:0", "Join", config{Join: []string{"a:0"}}, true},
		{"--replicas=2", "Replicas", config{Replicas: 2}, true},
		{"--snapshot=1ms", "Snapshot", config{Snapshot: time.Millisecond}, true},
		{"--forward-timeout=1h", "ForwardTimeout", config{ForwardTimeout: time.Hour}, true},
		{"--max-conns=-1", "MaxConns", config{MaxConns: -1}, true},
		{"--idle-ttl=-1s", "IdleTTL", config{IdleTTL: -1}, true},
		{"--keepalive-timeout=-1s", "KeepAlive", config{KeepAlive: -1}, true},
		{"--on-failure=redis", "OnFailure", config{OnFailure: limits.Redis}, true},
		{"--max-memory=1MiB", "MaxMemory", config{MaxMemory: 1 << 20}, true},
		{"--resp-placement=slots", "RESPPlacement", config{RESPPlacement: "slots"}, false},
		{"--events=31d", "Events", config{Events: -1}, false},
		{"--log-events=denials", "LogEvents", config{LogEvents: []string{"denials"}}, false},
		{"--zone=a/b", "Zone", config{Zone: "a/b"}, false},
		{"--min-nodes=-1", "MinNodes", config{MinNodes: -1}, false},
		{"--max-sleepers=-1", "MaxSleepers", config{MaxSleepers: -1}, false},
		{"--max-keys=-1", "MaxKeys", config{MaxKeys: -1}, false},
		{"--backend=redis", "Backend", config{Backend: "redis"}, false},
		{"--redis-url=x", "RedisURL", config{RedisURL: "x"}, false},
	} {
		tested[c.field] = true
		flag, _, _ := strings.Cut(c.flag, "=")
		if _, err := loadFrom(t, []string{c.flag}, nil); !strings.HasPrefix(message(err), flag+": ") {
			t.Errorf("serve %s: %v, want an error that names the flag", c.flag, err)
		}
		var log bytes.Buffer
		c.config.ID, c.config.Ports.Peer, c.config.Logger = cmp.Or(c.config.ID, "a"), listen("127.0.0.1:0"), logTo(&log)
		if err := c.config.Validate(); !strings.HasPrefix(message(err), c.field+": ") {
			t.Errorf("Validate: %v, want an error that names %s", err, c.field)
		}
		if _, err := embedded.New(c.config); (err == nil) != c.starts || !strings.Contains(message(err)+log.String(), c.field+": ") {
			t.Errorf("New with a bad %s: %v, want started %t and the field named; logged\n%s", c.field, err, c.starts, &log)
		}
	}
	for _, set := range settings {
		if !tested[set.field] {
			t.Errorf("--%s has no row", set.name)
		}
	}
}

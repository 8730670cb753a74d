package resp

import (
	"context"
	"fmt"
	"net"
	"slices"
	"testing"

	redigo "github.com/gomodule/redigo/redis"
	"github.com/redis/go-redis/v9"
	"github.com/redis/rueidis"

	"github.com/tokenring/tokenring/test/support/harness"
)

// Case 40: clients connect with their defaults, and get the answer of redis-cell.
func TestGoClients(t *testing.T) {
	ctx, addr := t.Context(), harness.Start(t, config(3)).Nodes()[0].RESP
	plain, cluster := redis.NewClient(&redis.Options{Addr: addr}), redis.NewClusterClient(&redis.ClusterOptions{Addrs: []string{addr}})
	defer plain.Close()
	defer cluster.Close()
	rue, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: []string{addr}})
	if err != nil {
		t.Fatal(err)
	}
	defer rue.Close()
	conn, err := redigo.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	for name, throttle := range map[string]func(key string) (any, error){
		"go-redis":         func(key string) (any, error) { return plain.Do(ctx, "CL.THROTTLE", key, 15, 30, 60).Result() },
		"go-redis cluster": func(key string) (any, error) { return cluster.Do(ctx, "CL.THROTTLE", key, 15, 30, 60).Result() },
		"redigo":           func(key string) (any, error) { return conn.Do("CL.THROTTLE", key, 15, 30, 60) },
		"rueidis": func(key string) (any, error) {
			return rue.Do(ctx, rue.B().ClThrottle().Key(key).MaxBurst(15).CountPerPeriod(30).Period(60).Build()).ToAny()
		},
	} {
		for _, key := range forKeys(name + " KEY") {
			if got, err := throttle(key); err != nil || fmt.Sprint(got) != "[0 16 15 -1 2]" {
				t.Errorf("%s: %v, %v", key, got, err)
			}
		}
	}
	if shards, err := cluster.ClusterShards(ctx).Result(); err != nil || len(shards) != 3 {
		t.Errorf("the shards are %v, %v, want one for each node", shards, err)
	}
}

// A cluster client that was given the address of a load balancer goes on when a node leaves.
func TestClusterClientAtOneAddress(t *testing.T) {
	const balancer = "limits.test:6379"
	nodes := harness.Start(t, config(2, "--resp-advertise", balancer)).Nodes()
	cluster := redis.NewClusterClient(&redis.ClusterOptions{
		Addrs: []string{balancer},
		Dialer: func(_ context.Context, network, addr string) (net.Conn, error) {
			if addr != balancer {
				return nil, fmt.Errorf("the client connects to %s", addr)
			}
			return net.Dial(network, nodes[slices.IndexFunc(nodes, (*harness.Node).Running)].RESP)
		},
	})
	defer cluster.Close()
	take := func(left int64) {
		for _, key := range forKeys("KEY") {
			if got, err := cluster.Do(t.Context(), "CL.THROTTLE", key, 9, 1, 3600).Int64Slice(); err != nil || got[2] != left {
				t.Fatalf("%s: %v, %v, want %d left", key, got, err, left)
			}
		}
	}
	take(9)
	nodes[0].Leave()
	take(8)
}

// Debian has none of these clients, or older releases. So the test sends what they send when they connect.
// TestNewestClients runs the libraries themselves.
func TestHandshakes(t *testing.T) {
	n := harness.Start(t, config(1)).Nodes()[0]
	const hello = " -> {'server' 'redis' 'version' '7.…' 'proto' 3 'id' … 'mode' 'standalone' 'role' 'master' 'modules' []}"
	const name, library, database = "CLIENT SETNAME shop -> +OK", "CLIENT SETINFO LIB-VER 1.0 -> +OK", "SELECT 1 -> +OK"
	for client, lines := range map[string][]string{
		"redis-py-8":   {"HELLO 3" + hello, name, library, "CLIENT MAINT_NOTIFICATIONS ON -> -ERR unknown subcommand…", database},
		"ioredis-6":    {"hello 3" + hello, database, name, library, "info -> '…\nloading:0\r…'", "cluster info -> '…cluster_state:ok\r…'"},
		"node-redis-6": {"HELLO 3 SETNAME shop" + hello, database, library},
		"Lettuce-7":    {"HELLO 3 SETNAME shop" + hello, database, library, "CLUSTER NODES -> '… " + n.RESP + "@0 myself,master … 0-16383\n'"},
		"Jedis-8":      {"HELLO 3" + hello, name, library, database, "CLUSTER SLOTS -> [[0 16383 ['127.0.0.1' …]]]"},
	} {
		t.Run(client, func(t *testing.T) {
			dial(t, n).Expect(append(lines, "CL.THROTTLE "+client+" 15 30 60 -> [0 16 15 -1 2]")...)
		})
	}
}

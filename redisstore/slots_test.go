package redisstore

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/support/redistest"
)

func TestHashSlotAgreesWithRedis(t *testing.T) {
	client := redistest.Start(t, "--cluster-enabled", "yes").Client()
	for i := range 256 {
		key := storeKey(&bucket.Take{Name: "{api}", Key: strings.Repeat(string([]byte{byte(i)}), 1+i%7)})
		want, err := client.ClusterKeySlot(t.Context(), key).Result()
		if got := hashSlot(key); err != nil || int64(got) != want {
			t.Fatalf("%q: got slot %d, want %d, %v", key, got, want, err)
		}
	}
}

func TestReachable(t *testing.T) {
	for _, c := range []struct{ named, origin, want string }{
		{"10.0.0.2:7000", "redis:6379", "10.0.0.2:7000"},
		{":7000", "[fd00::1]:6379", "[fd00::1]:7000"},
		{"127.0.0.1:7000", "redis:6379", "redis:7000"},
		{"127.0.0.2:7000", "localhost:6379", "127.0.0.2:7000"},
		{"fd00::2:7000", "redis:6379", "[fd00::2]:7000"},
		{"[fd00::2]:7000", "redis:6379", "[fd00::2]:7000"},
		{"?:7000", "redis:6379", "redis:7000"},
		{"10.0.0.2:0", "redis:6380", "10.0.0.2:6380"},
	} {
		if got := reachable(c.named, c.origin); got != c.want {
			t.Errorf("%s named by %s: got %s, want %s", c.named, c.origin, got, c.want)
		}
	}
}

package redisstore

import (
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/redistest"
)

func TestSwapGaps(t *testing.T) {
	t.Parallel()
	manual, err := os.ReadFile("../docs/redis.md")
	if err != nil {
		t.Fatal(err)
	}
	var acl []any
	for word := range strings.FieldsSeq(string(regexp.MustCompile(`ACL SETUSER tokenring .*`).Find(manual))) {
		acl = append(acl, word)
	}
	single, c := redistest.Start(t), redistest.StartCluster(t, 2)
	c.User = "tokenring:PASSWORD@"
	for url, servers := range map[string][]*redistest.Server{"redis://" + c.User + single.Addr(): {single}, c.URL(): c.Nodes} {
		onAll := func(command ...any) {
			for _, server := range servers {
				server.Do(command...)
			}
		}
		onAll(acl...)
		s := newStore(t, url)
		expect := func(old, next, want string) {
			t.Helper()
			got, now, err := s.SwapGaps(t.Context(), []byte(old), []byte(next))
			if err != nil || string(got) != want || time.Since(now).Abs() > time.Hour {
				t.Fatalf("%s: swapping %q for %q gave %q at %v, expected %q: %v", url, old, next, got, now, want, err)
			}
		}
		expect("lost", "a", "")
		expect("", "a", "a")
		expect("", "b", "a")
		onAll("client", "kill", "user", "tokenring")
		expect("a", "b", "b")
		onAll("config", "set", "maxmemory", "1")
		if _, _, err := s.SwapGaps(t.Context(), []byte("b"), []byte("c")); err == nil {
			t.Errorf("%s: a refused write gave no error", url)
		}
		expect("", "", "b")
		expect("b", "", "b")
	}
}

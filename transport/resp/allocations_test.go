package resp

import (
	"bytes"
	"context"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/identity"
)

type allowAll struct{}

func (allowAll) Check(_ context.Context, _ time.Duration, _ []node.Check, answers []node.Answer) {
	for i := range answers {
		answers[i].Allowed = true
	}
}

// A check allocates only its strings: the node may keep them, while the connection reuses its buffer.
func TestAllocations(t *testing.T) {
	alloc.SkipUnderRace(t)
	callers, err := identity.ParsePrefixes(trusted)
	if err != nil {
		t.Fatal(err)
	}
	s := New(Config{Limiter: allowAll{}, Identity: identity.New(identity.Config{TrustedCallers: callers})})
	c := &conn{server: s, net: addressed{nil, trusted}, in: make([]byte, 0, firstBuffer)}
	for sent, want := range map[string]int{
		"*5\r\n$11\r\nCL.THROTTLE\r\n$3\r\nann\r\n$4\r\n9999\r\n$1\r\n1\r\n$1\r\n1\r\n": 1, // the key
		"*3\r\n$15\r\nTOKENRING.CHECK\r\n$4\r\nfree\r\n$3\r\nann\r\n":                   2, // the limit and the key
	} {
		const checks = 16
		pipeline := strings.Repeat(sent, checks)
		got := testing.AllocsPerRun(100, func() {
			c.in = append(c.in, pipeline...)
			c.out.bytes = c.out.bytes[:0]
			c.answer()
			if bytes.Count(c.out.bytes, []byte("*5\r\n:0\r\n")) != checks {
				t.Fatalf("%q: %q, want all allowed", sent, c.out.bytes)
			}
		})
		if int(got) != want*checks {
			t.Errorf("%d times %q: %v allocations, want %d for each", checks, sent, got, want)
		}
	}
}

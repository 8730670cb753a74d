package httpapi

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/ring"
)

// A countingNode is a real node, with all that it records of denials.
type countingNode struct {
	*node.Node
	node.Observer // only Answered is called
	metrics       *prometheus.Registry
	observed      int // denials
}

func newCountingNode(t *testing.T, file string) *countingNode {
	set, err := limits.Parse([]byte(file), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	n := &countingNode{metrics: prometheus.NewRegistry()}
	n.Node = node.New(node.Config{
		ID: "a", Boot: 1, Budget: time.Minute, Limits: set, Metrics: n.metrics, Observer: n,
		Store: node.Memory(bucket.New(bucket.Config{Shards: ring.Partitions})),
	})
	return n
}

func (n *countingNode) Answered(checks []node.Check, answers []node.Answer) {
	for i := range checks {
		if !answers[i].Allowed && !checks[i].Settles() {
			n.observed++
		}
	}
}

// expectDenials compares each count of denials, including those of shadow mode.
func (n *countingNode) expectDenials(t *testing.T, want int) {
	t.Helper()
	counts := map[string]int{"observer": n.observed, "top": 0, "tokenring_checks_total": 0, "tokenring_limit_checks_total": 0}
	for _, key := range slices.Concat(n.TopDenied(""), n.TopShadowDenied("")) {
		counts["top"] += int(key.Denied)
	}
	families, err := n.metrics.Gather()
	if err != nil {
		t.Fatal(err)
	}
	for _, f := range families {
		for _, m := range f.Metric {
			if f.GetName() == "tokenring_shadow_denied_total" {
				counts["tokenring_checks_total"] += int(m.Counter.GetValue())
			} else if _, counted := counts[f.GetName()]; counted && strings.HasPrefix(m.Label[1].GetValue(), "denied") {
				counts[f.GetName()] += int(m.Counter.GetValue())
			}
		}
	}
	for name, got := range counts {
		if got != want {
			t.Errorf("%s has %d denials, want %d", name, got, want)
		}
	}
}

func TestRequestWithAnAbandonedStartTimeIsNoDenial(t *testing.T) {
	limiter := new(struct{ *node.Node }) // the node has to be built in the bubble
	inBubble(t, "", Config{Limiter: limiter}, func(t *testing.T, b *bubble) {
		n := newCountingNode(t, "limits: [{name: paced, rate: 1/s, burst: 1, max_wait: 1s}]")
		limiter.Node = n.Node
		send := func() *client { return b.send(get("/v1/authorize/paced" + patient)) }
		b.expect(send(), 200, 0)
		send().Close()
		synctest.Wait()
		standby := send()
		n.expectDenials(t, 0)
		b.expect(send(), 429, 0)
		b.expect(standby, 200, time.Second)
		n.expectDenials(t, 1)
	})
}

func TestChargeBeyondALimitIsNoDenial(t *testing.T) {
	n := newCountingNode(t, `limits:
- {name: quota, quota: 10/876000h}
- {name: rate, rate: 0, burst: 10}
- {name: trial, quota: 10/876000h, shadow: true}`)
	_, addr := start(t, Config{Limiter: n})
	conn := dial(t, addr)
	expect := func(fields string, status int) {
		t.Helper()
		conn.send(post("/v1/check", fmt.Sprintf(`{"key":"k",%s}`, fields)))
		if res := conn.receive("POST"); res.StatusCode != status {
			t.Fatalf("%s: %d %s, want %d", fields, res.StatusCode, res.body, status)
		}
	}
	for _, fields := range []string{
		`"limit":"quota","cost":15`, `"limit":"rate","cost":15`, `"limit":"trial","cost":15`, `"rate":"1/h","cost":15`,
		`"limits":["quota","rate","trial"],"cost":15`, `"limits":["quota","rate"],"costs":[0,15]`,
	} {
		expect(fields+`,"charge":true`, 200)
	}
	n.expectDenials(t, 0)
	expect(`"limit":"quota"`, 429)
	n.expectDenials(t, 1)

	rule := n.Limits().Resolve("rate", "").Limit
	ofEnvoy := node.Check{Inline: true, Rule: rule, Bucket: "envoy rule", Key: "k", Cost: 15, Charge: true}
	n.Check(t.Context(), 0, []node.Check{ofEnvoy}, make([]node.Answer, 1))
	n.expectDenials(t, 2)
}

package envoy

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

// config has a rule of each kind. They count by days, so nothing comes back during a test.
var config = func() string {
	text, err := os.ReadFile(repo.Path("transport/envoy/rules/testdata/shop.yaml"))
	if err != nil {
		panic(err)
	}
	return string(text)
}()

// configFile writes a configuration into a directory of its own, and returns the path of the file.
func configFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "shop.yaml")
	fixture.WriteFile(t, path, text)
	return path
}

// startCluster starts three nodes with the rules at this path. They wait long for each other, so that a busy machine
// causes no answers of the failure policy.
func startCluster(t *testing.T, path string) *harness.Cluster {
	t.Helper()
	passMidnight(t)
	return harness.Start(t, harness.Config{Nodes: 3, Flags: []string{"--envoy-config", path, "--forward-timeout", "5s"}})
}

// passMidnight waits for the next day if that begins within a minute, since all tokens would come back during the test.
func passMidnight(t *testing.T) {
	t.Helper()
	wait.For(t, 2*time.Minute, "the next day", func() bool {
		now := time.Now().UTC()
		return now.Day() == now.Add(time.Minute).Day()
	})
}

// callers ask the nodes of a cluster by turns.
type callers struct {
	t     *testing.T
	conns []rlsv3.RateLimitServiceClient
	next  int
}

func callersOf(t *testing.T, nodes ...*harness.Node) *callers {
	t.Helper()
	c := &callers{t: t}
	for _, n := range nodes {
		c.conns = append(c.conns, dial(t, n.GRPC))
	}
	return c
}

func dial(t *testing.T, addr string) rlsv3.RateLimitServiceClient {
	t.Helper()
	conn, err := grpc.NewClient(addr, grpc.WithTransportCredentials(insecure.NewCredentials()))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	return rlsv3.NewRateLimitServiceClient(conn)
}

func (c *callers) call(r *rlsv3.RateLimitRequest) (*rlsv3.RateLimitResponse, error) {
	ctx, cancel := context.WithTimeout(c.t.Context(), harness.Slow)
	defer cancel()
	c.next++
	return c.conns[c.next%len(c.conns)].ShouldRateLimit(ctx, r)
}

// ask asks about descriptors that are written as in "user=u1", with commas between entries, and returns the answer
// as text: the overall code, and the status of each descriptor.
func (c *callers) ask(hits uint32, descriptors ...string) string {
	c.t.Helper()
	m, err := c.call(requestOf(c.t, hits, descriptors...))
	if err != nil {
		c.t.Fatalf("%s: %v", descriptors, err)
	}
	return describe(m)
}

// requestOf reads descriptors such as "user=u1", "tenant=t,method=POST", "user=u1 own=0", "user=u1 back=2" and
// "user=u1 limit=7".
func requestOf(t *testing.T, hits uint32, descriptors ...string) *rlsv3.RateLimitRequest {
	t.Helper()
	r := &rlsv3.RateLimitRequest{Domain: "shop", HitsAddend: hits}
	for _, text := range descriptors {
		entries, options, _ := strings.Cut(text, " ")
		d := &ratelimitv3.RateLimitDescriptor{}
		for e := range strings.SplitSeq(entries, ",") {
			key, value, _ := strings.Cut(e, "=")
			d.Entries = append(d.Entries, &ratelimitv3.RateLimitDescriptor_Entry{Key: key, Value: value})
		}
		for o := range strings.FieldsSeq(options) {
			var n uint64
			name, value, _ := strings.Cut(o, "=")
			if _, err := fmt.Sscan(value, &n); err != nil {
				t.Fatalf("%s: %v", text, err)
			}
			switch name {
			case "own":
				d.HitsAddend = wrapperspb.UInt64(n)
			case "back":
				d.HitsAddend, d.IsNegativeHits = wrapperspb.UInt64(n), true
			case "limit":
				d.Limit = &ratelimitv3.RateLimitDescriptor_RateLimitOverride{RequestsPerUnit: uint32(n), Unit: typev3.RateLimitUnit_HOUR}
			}
		}
		r.Descriptors = append(r.Descriptors, d)
	}
	return r
}

// describe returns an answer as text. A status is "OK" if nothing limits the descriptor, and otherwise has what is
// left and the limit, as in "OK 4/5 DAY per-user".
func describe(m *rlsv3.RateLimitResponse) string {
	parts := []string{m.GetOverallCode().String() + ":"}
	for _, st := range m.GetStatuses() {
		text := st.GetCode().String()
		if l := st.GetCurrentLimit(); l != nil {
			text += strings.TrimRight(fmt.Sprintf(" %d/%d %v %s", st.GetLimitRemaining(), l.GetRequestsPerUnit(), l.GetUnit(), l.GetName()), " ")
			if left := st.GetDurationUntilReset(); left.GetNanos() != 0 || left.AsDuration() < time.Second || left.AsDuration() > 24*time.Hour {
				text += " resets after " + left.AsDuration().String()
			}
		} else if st.GetLimitRemaining() > 0 {
			text += fmt.Sprintf(" %d", st.GetLimitRemaining())
		}
		if len(st.ProtoReflect().GetUnknown()) > 0 {
			text += " shadow_over_limit"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, " ")
}

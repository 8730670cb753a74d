package envoy

import (
	"context"
	"fmt"
	"testing"
	"time"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	"google.golang.org/protobuf/proto"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/test/support/alloc"
	"github.com/tokenring/tokenring/transport/internal/admission"
)

type allowAll struct{}

func (allowAll) SetOthers([]string) {}

func (allowAll) CheckWithin(_ context.Context, _ time.Duration, _ []node.Check, answers []node.Answer) {
	for i := range answers {
		answers[i].Allowed = true
	}
}

// A descriptor with one entry allocates only its key, which the node may keep. The two messages are not pooled, since the
// gRPC library may use them after the handler has returned.
func TestAllocations(t *testing.T) {
	alloc.SkipUnderRace(t)
	const (
		perRequest  = 3 // its text, its descriptors, and their list
		perResponse = 3 // itself, its statuses, and their list
	)
	s := service(t, Config{Limiter: allowAll{}})
	sent, received := &rlsv3.RateLimitRequest{Domain: "shop"}, new(rlsv3.RateLimitRequest)
	for descriptors := 1; descriptors <= 8; descriptors++ {
		entries := []*ratelimitv3.RateLimitDescriptor_Entry{{Key: "user", Value: fmt.Sprint("u", descriptors)}}
		sent.Descriptors = append(sent.Descriptors, &ratelimitv3.RateLimitDescriptor{Entries: entries})
		data, err := proto.Marshal(sent)
		if err != nil {
			t.Fatal(err)
		}
		got := testing.AllocsPerRun(100, func() {
			received.Reset()
			if _, err := Decode(data, received); err != nil {
				t.Fatal(err)
			}
			m, err := s.answer(t.Context(), admission.InProcess, 0, received)
			if err != nil || m.GetStatuses()[descriptors-1].GetCurrentLimit() == nil {
				t.Fatalf("%v, %v, want a limit for the last descriptor", m, err)
			}
		})
		if want := perRequest + perResponse + descriptors; int(got) != want {
			t.Errorf("%d descriptors: %v allocations, want %d", descriptors, got, want)
		}
	}
}

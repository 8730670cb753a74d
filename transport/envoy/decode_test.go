package envoy

import (
	"testing"
	"unicode/utf8"

	ratelimitv3 "github.com/envoyproxy/go-control-plane/envoy/extensions/common/ratelimit/v3"
	rlsv3 "github.com/envoyproxy/go-control-plane/envoy/service/ratelimit/v3"
	typev3 "github.com/envoyproxy/go-control-plane/envoy/type/v3"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/tokenring/tokenring/transport/envoy/rules"
)

func decode(t *testing.T, data []byte) *rlsv3.RateLimitRequest {
	t.Helper()
	r := &rlsv3.RateLimitRequest{}
	if ok, err := Decode(data, r); !ok || err != nil {
		t.Fatalf("decoded %v, %v", ok, err)
	}
	return r
}

func full() *rlsv3.RateLimitRequest {
	return &rlsv3.RateLimitRequest{Domain: "shop", HitsAddend: 7, Descriptors: []*ratelimitv3.RateLimitDescriptor{
		{Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: "a", Value: "b"}, {Key: "c"}}, HitsAddend: wrapperspb.UInt64(0), IsNegativeHits: true},
		{Limit: &ratelimitv3.RateLimitDescriptor_RateLimitOverride{
			RequestsPerUnit: 5, Unit: typev3.RateLimitUnit_DAY, UnitMultiplier: wrapperspb.UInt32(3),
		}},
		{},
	}}
}

func TestDecode(t *testing.T) {
	data, err := proto.Marshal(full())
	if err != nil {
		t.Fatal(err)
	}
	if got := decode(t, data); !proto.Equal(got, full()) {
		t.Errorf("decoded %v, want %v", got, full())
	}
}

// A header that is not UTF-8 has a bucket like any other.
func TestTextThatIsNotUTF8(t *testing.T) {
	s := service(t, Config{Metadata: true})
	text := "plan=caf\xe9"
	r := &rlsv3.RateLimitRequest{Domain: "shop", Descriptors: []*ratelimitv3.RateLimitDescriptor{{
		Entries: []*ratelimitv3.RateLimitDescriptor_Entry{{Key: text[:4], Value: text[5:]}},
	}}}
	for want := uint32(99); want > 97; want-- {
		m, err := s.ShouldRateLimit(t.Context(), r)
		if err != nil || m.GetStatuses()[0].GetLimitRemaining() != want {
			t.Errorf("%v, %v, want %d left", m, err, want)
		}
		if _, err := proto.Marshal(m); err != nil {
			t.Error(err)
		}
	}
	if key := appendKey(nil, "shop", []rules.Entry{{Key: "a", Value: "\xe9\xff€"}}, nil); !utf8.Valid(key) || string(key) != "shop a=%E9%FF€" {
		t.Errorf("the key is %q", key)
	}
}

// What the library reads is read here too, and means the same.
func FuzzDecode(f *testing.F) {
	data, err := proto.Marshal(full())
	if err != nil {
		f.Fatal(err)
	}
	f.Add(data)
	f.Fuzz(func(t *testing.T, data []byte) {
		want := &rlsv3.RateLimitRequest{}
		if (proto.UnmarshalOptions{DiscardUnknown: true}).Unmarshal(data, want) != nil {
			_, _ = Decode(data, &rlsv3.RateLimitRequest{}) // must not panic
			return
		}
		if got := decode(t, data); !proto.Equal(got, want) {
			t.Errorf("decoded %v, want %v", got, want)
		}
	})
}

package limitsfile

import (
	"context"
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

type fakeSource struct{ digest uint32 }

func (s *fakeSource) FileDigest() uint32 { return s.digest }

func (s *fakeSource) FileRecords() ([][]byte, bool) {
	return [][]byte{fmt.Append(nil, s.digest), fmt.Append(nil, s.digest)}, true
}

type peersFunc func(message []byte) ([]byte, error)

func (f peersFunc) Query(_ context.Context, _ members.Member, message []byte) ([]byte, error) {
	return f(message)
}

func TestTransferNeverMixesTwoFiles(t *testing.T) {
	for _, c := range []struct {
		name            string
		anotherTransfer bool
		want            string // the decoded records
	}{
		{"the file changes", false, "[1 1]"},
		{"another node fetches the changed file", true, ""},
	} {
		source, serving := &fakeSource{digest: 1}, survey.New("b", 2, nil)
		server := NewServer(serving, source, nil)
		peers := peersFunc(func(message []byte) ([]byte, error) {
			reply, err := serving.Serve(message)
			source.digest = 2
			if c.anotherTransfer {
				server.serve(request{})
			}
			return reply, err
		})
		topic := survey.Register[request, response](survey.New("a", 1, peers), topicName, requestTimeout, nil)
		var got string
		f := Fetcher{Decode: func(records [][]byte) (*limits.Set, error) {
			got = fmt.Sprintf("%s", records)
			return nil, nil
		}}
		file, err := f.download(t.Context(), topic, members.Member{ID: "b", Boot: 2, Protocol: members.MaxProtocol})
		if c.anotherTransfer {
			golden.Error(t, c.name, err)
		} else if err != nil || file.Node != "b" || !file.IsFallback {
			t.Errorf("%s: got %+v, %v, want a fallback from b", c.name, file, err)
		}
		if got != c.want {
			t.Errorf("%s: got %q, want %q", c.name, got, c.want)
		}
	}
}

func (*fakeSource) EditsOf(limits.ID) []byte { return nil }

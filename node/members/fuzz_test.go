package members

import (
	"bytes"
	"testing"

	"github.com/hashicorp/memberlist"
)

// Metadata that is accepted names its node, and does not change when it is encoded again.
func FuzzMeta(f *testing.F) {
	for _, m := range []meta{
		{ID: "node-1", Incarnation: 1<<64 - 1, State: Active, Peer: "127.0.0.1:7946", Cluster: "tokenring", Fingerprint: 1 << 63, MinProtocol: MinProtocol, MaxProtocol: MaxProtocol},
		{ID: "b", Incarnation: 1, State: Leaving},
	} {
		data, err := m.encode(memberlist.MetaMaxSize)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(data)
	}
	f.Add([]byte(`{"i":"a","b":1,"s":0}`))
	f.Fuzz(func(t *testing.T, data []byte) {
		m, err := decodeMeta(data)
		if err != nil {
			if m != (meta{}) {
				t.Errorf("%q is refused (%v), and read as %+v", data, err, m)
			}
			return
		}
		if m.ID == "" || m.Incarnation == 0 || m.State < Joining || m.State > Leaving || len(data) > memberlist.MetaMaxSize {
			t.Errorf("%q is accepted as %+v", data, m)
		}
		again, err := m.encode(10 * memberlist.MetaMaxSize) // bytes that are no text get longer
		if err != nil {
			t.Fatal(err)
		}
		if len(again) > memberlist.MetaMaxSize {
			return
		}
		if got, err := decodeMeta(again); err != nil || got != m {
			t.Errorf("%+v arrived as %+v (%v)", m, got, err)
		}
	})
}

// A letter is read by the boot that it is for, and by no other one.
func FuzzLetter(f *testing.F) {
	f.Add(encodeEnvelope(kindUpdateAndForward, 7, []byte(`"a"`)), uint64(7))
	f.Add([]byte(`{"keyring":{"version":9}}`), uint64(1))
	f.Fuzz(func(t *testing.T, data []byte, boot uint64) {
		p, message := decodeEnvelope(data, boot)
		if message != nil && !bytes.Equal(encodeEnvelope(p, boot, message), data) {
			t.Errorf("%q is read as %q for %x", data, message, boot)
		}
		if _, other := decodeEnvelope(data, boot+1); message != nil && other != nil {
			t.Errorf("%q is read by two boots", data)
		}
	})
}

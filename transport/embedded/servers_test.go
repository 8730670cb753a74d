package embedded

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/node/members"
)

func TestNodesForRedisClients(t *testing.T) {
	got := fmt.Sprint(respNodes([]members.Member{
		{ID: "self", State: members.Active, Peer: "10.0.0.1:7947", RESP: "[::]:6379", Self: true},
		{ID: "any", State: members.Active, Peer: "10.0.0.2:7947", RESP: "[::]:6379"},
		{ID: "one", State: members.Active, Peer: "10.0.0.3:7947", RESP: "10.1.0.3:6380"},
		{ID: "sidecar", State: members.Active, Peer: "10.0.0.4:7947", RESP: "127.0.0.1:6379"},
		{ID: "local", State: members.Active, Peer: "127.0.0.1:7947", RESP: "127.0.0.1:6389"},
		{ID: "off", State: members.Active, Peer: "10.0.0.5:7947"},
		{ID: "leaving", State: members.Leaving, Peer: "10.0.0.6:7947", RESP: "[::]:6379"},
	}))
	if want := "[{any 10.0.0.2 6379} {one 10.1.0.3 6380} {local 127.0.0.1 6389}]"; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

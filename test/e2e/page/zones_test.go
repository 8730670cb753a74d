package page

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
)

// Somebody watches a cluster lose one zone, and then so many nodes that it stops deciding.
func TestPageOfZones(t *testing.T) {
	long := "a-zone-with-the-longest-name-" + strings.Repeat("x", 35)
	c := harness.New(t, harness.Config{Nodes: 3, Limits: "limits: [{name: login, rate: 1/s, on_failure: deny}]", Flags: []string{"--min-nodes", "2"}})
	nodes := c.Nodes()
	for i, zone := range []string{"eu-west-1a", "eu-west-1b", long} {
		nodes[i].Start("--zone", zone)
	}
	c.WaitReady()
	c.WaitSettled(true)
	p := open(t, "http://"+nodes[0].Admin+"/#/nodes")
	p.waitFor("#about", "3 nodes in 3 zones")
	p.waitFor("#nodes", nodes[1].ID+"\neu-west-1b")
	p.waitFor("#advice", "Healthy.")
	fitsAllWidths(p, "zones")

	nodes[2].Kill()
	p.waitFor("#advice", "Zone "+long+" is down or cut off")
	p.waitFor("#advice", "Only the 2 nodes that --min-nodes requires are left")
	p.picture("zone-lost")

	nodes[1].Kill()
	p.waitFor("#advice > .error:first-child", "Below --min-nodes 2: "+nodes[0].ID+".")
	p.waitFor("#advice", "The remaining nodes are below --min-nodes")
	p.waitFor("#nodes tr.error", "below minimum")
	fitsAllWidths(p, "below-minimum")

	// No owner responds for a key now, and its rule and events are still there.
	if _, err := nodes[0].Check(t.Context(), harness.Check{Limit: "login", Key: "alice"}); err != nil {
		t.Fatal(err)
	}
	p.lookUp("login", "alice", "")
	p.waitFor("#degraded", "the key's owner did not respond in time")
	p.waitFor("#rule", "1/s")
	p.waitFor("#key-events", "Denied: degraded, by the replica or the failure policy")
	fitsAllWidths(p, "degraded")
	p.lookUp("", "alice", "")
	p.waitFor("#verdict", "The usage in 2 limits is unknown.")
	p.waitFor("#unanswered", "default, login is unknown, since the key's owner did not respond in time")
	p.waitUntil("document.querySelector('#searched').innerText", "")
}

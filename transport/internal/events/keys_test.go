package events

import "testing"

func TestAValueFindsTheDescriptorsThatHaveIt(t *testing.T) {
	inCluster(t, 1, MaxBytes, func(c *cluster) {
		const descriptor = "shop user=ann%20lee remote_address=203.0.113.7"
		deny(c.nodes[0], "envoy:shop.user.remote_address", descriptor)
		deny(c.nodes[0], "api", "not of envoy=203.0.113.7")
		for _, key := range []string{descriptor, "203.0.113.7", "ann lee"} {
			c.expect(Query{Keys: []string{key}}, descriptor+":1")
		}
		c.expect(Query{Keys: []string{"shop", "user", "203.0.113.70"}}, "")
	})
}

// Package embedded runs a Tokenring node inside your Go service. The instances of the service form a cluster and
// enforce shared rate limits, with no separate server to deploy.
//
// Call [Run] in each instance, and check requests through [Node.Client]:
//
//	set, err := limits.Parse([]byte("limits: [{name: api, rate: 100/s, burst: 200}]"), limits.Allow)
//	if err != nil {
//		return err
//	}
//	n, err := embedded.Run(ctx, embedded.Config{
//		ID:     hostname,                       // unique for each instance
//		Join:   []string{"shop-headless:7946"}, // a DNS name that resolves to all instances
//		Limits: set,
//	})
//	if err != nil {
//		return err
//	}
//	defer n.Stop(context.Background()) // hands this instance's buckets over to the others
//
//	handler = n.Client().Middleware(client.HTTPConfig{Limit: "api"})(handler)
//
// The instances must be able to reach each other on port 7946 (TCP and UDP) and port 7947 (TCP). Use [Node.Ready] in
// your readiness probe, and [Node.Limits] to change limits at runtime. [Config] has the settings of `tokenring serve`,
// which is built on this package. With them, a node can also serve the HTTP, gRPC and admin APIs, persist its state,
// or store its buckets in Redis.
//
// For control over each phase, replace Run with [New] and [Node.Start], and [Node.Stop] with [Node.Leave] and
// [Node.Close]. The package reads no flags, environment variables or configuration files, and never exits the process.
//
// # Source files
//
// This package only connects the parts of a node. Start reading at node.go.
//
//	node.go                  the lifecycle, with the order of start-up and shutdown
//	config.go, validate.go   settings, their defaults, and errors and warnings about them
//	assemble.go              builds the parts, and passes changes between them
//	backend.go               the two places where buckets can be stored: the cluster and Redis
//	servers.go, ports.go     the servers for clients and operators, and their listeners
//	activity.go, reports.go  what the node records about its checks, and what it reports to operators
//	metrics.go               metrics of the process and of the bucket store
//	last_limits.go           the fallback for an invalid limits file
//
// Stability: this package is part of Tokenring's supported Go API. Its released names keep working in later releases.
package embedded

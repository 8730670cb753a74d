// Package tokenringv1 has the messages of the rate limit service and its gRPC client, both generated from
// ratelimit.proto.
//
// Stability: this package is a building block for programs that make their own gRPC calls, and its messages stay compatible. Most
// programs should start with [github.com/tokenring/tokenring/transport/client], which adds batching, failover and middleware.
package tokenringv1

// NodeHeader is the header of CheckStream in which a node names itself, with its first answers. Clients can so find
// out which of their streams leads to the node that decides for a key, since each answer names that node. Older
// nodes do not send it.
const NodeHeader = "tokenring-node"

// StoppingMessage is the message of the status UNAVAILABLE with which a node ends CheckStream at a graceful stop. The
// node has applied none of the checks that it has not answered, so they can be sent again.
const StoppingMessage = "the node is stopping: open another stream"

// ExpiredCode is the error code of a check that the node has dropped, since it was read after its deadline_ms.
const ExpiredCode = "deadline_exceeded"

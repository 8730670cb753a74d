package checkup

import (
	"slices"

	"github.com/tokenring/tokenring/node/usage"
)

// BeforeStop has the health checks that decide whether a node may be stopped. Each fails with any finding of OfStop.
var BeforeStop = []Check{
	{Name: Members, OKSummary: "all nodes respond, and none is starting or stopping", strict: true},
	{Name: Size, OKSummary: "another node would answer", strict: true},
	{Name: MinNodes, OKSummary: "the other nodes would reach --min-nodes", strict: true},
	{Name: Replication, OKSummary: "no replica is incomplete or lags", strict: true},
	{Name: Links, OKSummary: "no broken or slow link would delay the handover", strict: true},
	{Name: Capacity, OKSummary: "the other nodes have room for the buckets", strict: true},
	{Name: Data, OKSummary: "no write to --data has failed", strict: true},
	{Name: Files, OKSummary: "no node would restart without the gossip key in use", strict: true},
	{Name: Redis, OKSummary: "Redis responds, or is not the backend", strict: true},
	{Name: Gaps, OKSummary: "no billed usage is waiting for its owner", strict: true},
}

// OfStop finds why a graceful stop of the responding node could lose usage or make checks fail.
func OfStop(all []Report, nodes []Member, setups Setups, open []usage.OpenGap, redis bool) (found Findings) {
	const addNode = "Start another node first."
	left, minimum := len(liveMembers(nodes))-1, minNodesStateOf(all).highest
	if left < 1 {
		found.add(Size, Fault, addNode, "This is the only node, so checks would fail.")
	}
	if left < minimum {
		found.add(MinNodes, Fault, addNode, "Only %d of the %d nodes that --min-nodes requires would be left, so they would stop deciding.", left, minimum)
	}
	for _, f := range OfCluster(all, nodes, redis) {
		if f.Check == Members || f.Level == Halt || (f.Check == Links && f.NeedsAction()) {
			found = append(found, f)
		}
	}
	found.onReplication(all)
	found.onCapacity(all)
	var problems Findings
	problems.onProblems(all)
	found.addAll(slices.DeleteFunc(problems, func(f Finding) bool { return f.Check != Data }))
	found.onUnsavedKey(setups)
	if redis {
		found.onFailingRedis(setups)
	}
	// Operations for a silent node are retried until it returns or its gap is accepted. The usage of other acceptable gaps is gone anyway.
	isFinal := func(g usage.OpenGap) bool { return g.Reason.Acceptable() && g.Reason != usage.Silent }
	found.addAll(OfGaps(slices.DeleteFunc(slices.Clone(open), isFinal)))
	return found
}

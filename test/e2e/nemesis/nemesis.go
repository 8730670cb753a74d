// Package nemesis makes faults happen in a cluster under load, and proves by the answers that clients get
// what must hold all the same.
//
// # Method
//
// A seed makes a schedule: how many clients and nodes there are, and which fault hits which nodes. The faults
// come one after another. Each is lifted, and the cluster has to heal before the next one. The nodes are real
// processes, each on a host of its own. In the long form the wall clock of each node jumps by an hour every
// few seconds. Clients ask all nodes that a load balancer would ask. They check buckets that never refill and
// buckets that do, and keep every answer with the times of question and answer. A checker then reads this
// history, and knows nothing else of the cluster. Each check was decided somewhere between its two times, so
// the checker wants:
//
//   - Not too much: the checker counts what one bucket allowed within a window of time.
//     In no window may that be more than burst + rate × length and what the faults in it
//     may cost (see rules).
//   - Not too little: when a bucket denies a check, there must be a window up to then in which
//     enough tokens may have been taken to empty an exact bucket. A check whose answer is
//     unknown may have taken a token, and a second one if its stream broke.
//   - After the last fault, quotas and leases have the usage that clients were told: see audit.go.
//   - No error from a live node, no answer after the time budget, no degraded answer
//     unless a fault explains it, and a cluster that heals in time after each fault.
//
// Degraded answers are no decisions of a bucket, and are counted apart.
//
// # Bounds
//
// The rules are the promises of docs/guarantees.md, and what that page does not claim. Planned changes, and
// packets that are late or lost, cost nothing beyond the limit. A node that crashes or stands still costs its
// last decisions, as many as its copies may lack. If its heir crashes too, that costs a burst. Nodes keep
// their state on disk, so it costs nothing if all of them leave. If all crash, that costs what they decided
// since their last snapshots. Callers get errors while no node runs. Each further side of a split costs a
// burst. All times have a margin for a busy machine. If a node logs that it stood still, it counts as
// stopped, since that is the machine's fault.
//
// # Zones and the minimum
//
// A seed also says whether the nodes have --zone and --min-nodes: see Zoned. Both make the bounds stricter.
//
// With zones, whole zones are killed, stopped and cut off. That resets no bucket on the other nodes, and every
// partition has a replica in another zone again after each fault.
//
// With the minimum, a side of a split that has too few nodes stops deciding within 1.5 s, and the split costs only
// what that side decided until then. It costs a burst only if it may have taken both owner and replica from the
// majority. Half of the limits have the failure policy deny, and allow nothing in a degraded answer. The others
// allow no more than a node's share in a minority.
//
// # Broken links
//
// Each schedule ends with any set of broken links that leaves the cluster connected: see links.go. They cost no tokens, and
// no answer is degraded after 5 s.
//
// # Reading the picture
//
// A run that fails draws a picture and logs its path. Time runs from left to right, and each node has a lane.
// A lane has a column for each eighth of a second, with the answers of the node: green for allowed, grey for
// denied, orange for degraded, red for errors. The colour behind the columns is a fault that hits this node,
// from its begin until it is lifted. The paler part lasts until the cluster has healed. Each red line is
// something that the checker found wrong.
package nemesis

import (
	"errors"
	"syscall"
	"time"
)

// A kind is a kind of fault.
type kind string

const (
	join     kind = "join"      // a new node
	leave    kind = "leave"     // a node leaves for good
	restart  kind = "restart"   // a node leaves and is started again
	kill     kind = "kill"      // a node is ended by SIGKILL and started again
	killTwo  kind = "kill two"  // two nodes at the same moment, which are holder and heir of some buckets
	leaveAll kind = "leave all" // all nodes leave and are started again
	killAll  kind = "kill all"  // all nodes are ended by SIGKILL at the same moment and started again
	vanish   kind = "vanish"    // a host is lost: SIGKILL, and its address does not answer
	stop     kind = "stop"      // a node is stopped by SIGSTOP and continued by SIGCONT
	stall    kind = "stall"     // a node stood still because the machine was busy; no schedule has it
	split    kind = "split"     // the network is split into two or more sides
	reject   kind = "reject"    // a split by firewalls that reject, as if the other side had ended
	oneWay   kind = "one way"   // all packets from one node to another are lost
	slow     kind = "slow"      // all packets from and to a node are delayed by 200 ms
	flaky    kind = "flaky"     // 30 % of all packets from and to a node are lost
	links    kind = "links"     // some ports of some nodes are out of reach for others, and the cluster stays connected
	killZone kind = "kill zone" // kill, for all nodes of a zone at the same moment
	stopZone kind = "stop zone" // stop, for all nodes of a zone
	cutZone  kind = "cut zone"  // a split between one zone and all others
)

// A rule says what a fault may cost.
type rule struct {
	// planned faults cost nothing, and break no stream.
	planned bool
	// down is set if the nodes themselves do not answer, so that their callers see errors.
	down bool
	// forgets is set if the last decisions of these nodes may be forgotten, since copies may lack them.
	forgets bool
	// empties is set if whole buckets may be forgotten, which then start full.
	empties bool
	// dark is how long after the begin of the fault answers may be degraded. If lasting is set, they may be
	// until the fault has healed.
	dark    time.Duration
	lasting bool
}

// The times are those of docs/guarantees.md: a dead process is found at once, a silent one within two
// seconds, and a partition has a holder a second after that.
const (
	foundDead, foundSilent = time.Second, 3 * time.Second
	// After links break, keys are decided within foundRelay, and replicated within foundReplica.
	foundRelay, foundReplica = 5 * time.Second, 15 * time.Second
	// healing is how long after the end of a fault the cluster may need to heal: ten seconds, and three times
	// that on a busy machine.
	healing = 30 * time.Second
	// crashWindow is how long before a crash a decision may be forgotten, besides the replication lag at that
	// time.
	crashWindow = 10 * time.Millisecond
	// moving is for how long a bucket may get no tokens back while it moves.
	moving = 250 * time.Millisecond
	// onItsWay is how long a check can wait on a connection between nodes after a fault, until the connection
	// ends.
	onItsWay = 4 * time.Second
	// reconnecting is how long the Go client may need until it finds nodes that have started again. It tries each of
	// them twice a second.
	reconnecting = 2 * time.Second
	// noticing is how long the nodes of a minority may go on deciding.
	noticing = 1500 * time.Millisecond
	// budget is the time budget of a check.
	budget = 2 * time.Second
	// clientTimeout bounds a call of the Go client. It asks the next node after a quarter of it, when a node gives up.
	clientTimeout = 4 * budget
	// margin is what a busy machine may add to the other times.
	margin = 3 * time.Second
)

// rules are the bounds of each fault, from docs/guarantees.md. What a split costs depends on the number of
// its sides; see Fault.explains.
var rules = map[kind]rule{
	join:     {planned: true},
	leave:    {planned: true},
	restart:  {planned: true},
	kill:     {down: true, forgets: true, dark: foundDead},
	killTwo:  {down: true, forgets: true, empties: true, dark: foundDead},
	leaveAll: {down: true, lasting: true},
	killAll:  {down: true, forgets: true, lasting: true},
	vanish:   {down: true, forgets: true, dark: foundSilent},
	stop:     {down: true, forgets: true, dark: foundSilent},
	stall:    {down: true, forgets: true, dark: foundSilent},
	split:    {dark: foundSilent},
	reject:   {dark: foundSilent},
	oneWay:   {dark: foundRelay},
	links:    {dark: foundRelay},
	slow:     {lasting: true},
	flaky:    {lasting: true},
	killZone: {down: true, forgets: true, dark: foundDead},
	stopZone: {down: true, forgets: true, dark: foundSilent},
	cutZone:  {dark: foundSilent},
}

// rule returns the bounds of this fault. If it leaves too few nodes, nothing is decided until it is over.
func (f Fault) rule() rule {
	r := rules[f.Kind]
	if f.Halts {
		r.planned, r.lasting = false, true
	}
	return r
}

// A Fault is one fault that has happened. Times count from the begin of the history.
type Fault struct {
	Kind  kind
	What  string        // for logs
	Nodes []string      // ids of the nodes that it hits
	Sides int           // number of sides of a split
	Lag   time.Duration // for how long copies of the nodes' decisions may have lacked one just before
	Reach

	Begin  time.Duration
	Struck time.Duration // when it had reached all nodes, since firewalls are set one after another
	Lift   time.Duration // when lifting it began, which takes a second on a busy machine; 0 if that took no time
	End    time.Duration // when it was lifted
	// Healed is when each partition had one holder again and the last degraded answer had come; 0 is never.
	Healed time.Duration
}

// A Limit is the limit that a bucket has to obey.
type Limit struct {
	Name  string
	Rate  float64 // tokens that come back in a second
	Burst int
	// Denies is set if its failure policy is deny.
	Denies bool
}

// An Answer is one check with its answer.
type Answer struct {
	Key        string // unique over all limits
	Limit      *Limit
	Cost       int    // tokens that were asked for
	Asked      string // the node that was asked
	Decided    string // the one that decided
	Start, End time.Duration
	Allowed    bool
	Degraded   bool
	Receipt    bool // a former owner has confirmed the check of a quota, whose answer is degraded for lack of figures
	Err        error
}

// refused reports whether the check has reached no node, since none listened.
func (a Answer) refused() bool { return errors.Is(a.Err, syscall.ECONNREFUSED) }

// A History is everything that clients saw, with the faults that happened meanwhile.
type History struct {
	Answers []Answer
	Faults  []Fault
}

// Length returns when the last answer came.
func (h History) Length() (length time.Duration) {
	for _, a := range h.Answers {
		length = max(length, a.End)
	}
	return length
}

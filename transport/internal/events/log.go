package events

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// MaxBytes is the most memory that the events of one node take.
const MaxBytes = 16 << 20

// Config describes the events of one node. Only Logged may be left out.
type Config struct {
	Node      string
	Boot      uint64
	Retention time.Duration // 0 records nothing
	Bytes     int64         // the memory budget, at most MaxBytes
	Limits    func() *limits.Set
	Cluster   *survey.Cluster
	Logged    []Type // the types of events that are also written to Logger
	Logger    *slog.Logger
	Metrics   prometheus.Registerer
}

// A Log records the events of one node, and reads those of all. Its methods may be called concurrently.
type Log struct {
	config Config
	topic  *survey.Topic[request, reply]
	// outdated signals that the events file in the data directory must be rewritten.
	outdated chan struct{}

	mu      sync.Mutex // guards what follows
	store   *store
	runs    []run           // earlier processes of this node whose events were restored, oldest first
	begins  time.Time       // when recording began, in this process or in a restored one
	refused *[1024]uint64   // hashes of denials recently dropped for lack of memory, indexed by their high bits
	secret  map[string]bool // the limits with secret keys whose stored events already have hashed keys
}

// A run is one process of a node. The sequence numbers of its events continue those of the previous run, and end at Head.
type run struct {
	Boot  uint64 `json:"boot"`
	Head  uint64 `json:"head"`
	Ended int64  `json:"ended,omitempty"` // Unix milliseconds
}

const (
	surveyTimeout = 2 * time.Second
	expireEvery   = time.Minute
	// runSlack is how long a stopped process of this node is remembered after its events have expired. Other nodes notice
	// the stop later, and would otherwise report those events as lost.
	runSlack = time.Hour
)

// New returns an empty log, and registers it with the cluster.
func New(c Config) *Log {
	l := &Log{config: c, store: newStore(c.Bytes), begins: time.Now(), outdated: make(chan struct{}, 1)}
	l.topic = survey.Register(c.Cluster, "events", surveyTimeout, l.read)
	for i, kind := range types {
		c.Metrics.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "tokenring_events_dropped_total", ConstLabels: prometheus.Labels{"type": string(kind)},
			Help: "Events that were dropped before their retention had passed, for lack of memory, by type.",
		}, func() float64 {
			l.mu.Lock()
			defer l.mu.Unlock()
			return float64(l.store.pools[i].dropped)
		}))
	}
	return l
}

// SetBytes changes Config.Bytes.
func (l *Log) SetBytes(bytes int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.store.setBudget(bytes)
}

// Run frees the memory of expired events until ctx ends.
func (l *Log) Run(ctx context.Context) {
	tick := time.NewTicker(expireEvery)
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			l.mu.Lock()
			l.expire()
			l.mu.Unlock()
		}
	}
}

// horizon returns the time before which events have expired.
func (l *Log) horizon(now int64) int64 { return now - l.config.Retention.Milliseconds() }

// expire drops the events and runs that are past their retention. The caller holds l.mu.
func (l *Log) expire() {
	now := time.Now().UnixMilli()
	l.store.expire(l.horizon(now), now)
	for len(l.runs) > 0 && l.runs[0].Ended < l.horizon(now)-runSlack.Milliseconds() {
		l.runs = l.runs[1:]
		l.outdate()
	}
	l.conceal()
}

// conceal hashes the keys in stored events whose limit now declares its keys secret. The caller holds l.mu.
func (l *Log) conceal() {
	set, secret := l.config.Limits(), map[string]bool{}
	for limit := range l.store.streams {
		if rule := set.Resolve(limit, ""); rule != nil && rule.Secret {
			secret[limit] = true
			if !l.secret[limit] {
				l.store.rekey(limit, rule.Key)
				l.outdate()
			}
		}
	}
	l.secret = secret
}

// FollowLimits hashes the stored keys of limits that now declare their keys secret. Call it after each change of the limits.
func (l *Log) FollowLimits() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.conceal()
}

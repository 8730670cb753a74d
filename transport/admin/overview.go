package admin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"sort"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/singleflight"

	"github.com/tokenring/tokenring/node"
	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/request"
)

// Reports provides the statistics of this node and of other members. If limit is not empty, a report has only the top
// keys of that limit.
type Reports interface {
	Report(limit string) report.Report // returns the report of this node
	Inquire(ctx context.Context, of members.Member, limit string) (report.Report, error)
}

// An Overview is the response to GET /v1/overview: the statistics of all nodes for the last 15 minutes, which the admin
// page shows. Its time series have one value per step (an interval of StepS seconds), with the newest last. The newest
// step is still in progress.
type Overview struct {
	Node       string           `json:"node"`   // the id of the responding node
	StepS      int              `json:"step_s"` // the length of one step of a time series, in seconds
	Advice     []Advice         `json:"advice"` // problems and unusual states, with their remedies
	Nodes      []NodeFigures    `json:"nodes"`
	Total      report.Limit     `json:"total"`            // the checks of all limits together; its name is empty
	Limits     []LimitFigures   `json:"limits"`           // the limits with the most checks first
	MoreLimits int              `json:"more_limits"`      // how many limits are not listed in Limits
	Median     []float64        `json:"median_s"`         // p50 of the decision latency in seconds, per interval of StepS; 0 if it had no decisions
	Slowest    []float64        `json:"percentile_99_s"`  // p99 of the decision latency in seconds, per interval of StepS
	Denied     []node.DeniedKey `json:"denied"`           // the keys that were denied most
	Events     []ClusterEvent   `json:"events"`           // log messages of the nodes, the newest first
	Missing    []Missing        `json:"missing,omitzero"` // nodes that sent no report, so that this overview lacks their statistics

	Cluster      string           `json:"cluster"`       // the name of the cluster
	Redis        bool             `json:"redis"`         // the buckets are in Redis, and no node owns any
	ShadowDenied []node.DeniedKey `json:"shadow_denied"` // the keys that limits in shadow mode (not enforced) would have denied most

	BrokenLinks []report.BrokenLink `json:"broken_links,omitempty"`
	SlowMembers []report.SlowMember `json:"slow_members,omitempty"`
}

// NodeFigures are the statistics of one node. If the node has sent no report, only Member and SilentS are set.
type NodeFigures struct {
	Member
	Told    bool    `json:"told"`               // the node has sent its statistics to the responding node
	SilentS int     `json:"silent_s,omitempty"` // for how many seconds requests for this node's statistics have been failing
	Checks  int     `json:"checks"`             // how many checks clients sent to the node in the last complete interval of Overview.StepS seconds
	Version string  `json:"version,omitempty"`
	UpS     int64   `json:"up_s"`
	Copied  int     `json:"copied"` // how many of the node's partitions have a complete replica
	LagS    float64 `json:"lag_s"`  // replication lag in seconds
	Keys    int     `json:"keys"`   // how many buckets the node owns
	Copies  int     `json:"copies"` // how many buckets the node keeps as replicas for other nodes
	Memory  int64   `json:"memory"` // RAM in use, in bytes
	Cores   float64 `json:"cores"`  // CPU cores in use

	WithoutZoneCopy int  `json:"without_zone_copy,omitempty"` // how many of the node's partitions lack a replica in another zone
	BelowMinNodes   bool `json:"below_min_nodes,omitempty"`
}

// LimitFigures are the parameters and the check statistics of one limit. Terms is nil for a limit that the registry
// does not define, such as an inline limit, whose parameters come with each check.
type LimitFigures struct {
	report.Limit
	Terms      *Terms `json:"terms,omitempty"`
	Shadow     bool   `json:"shadow,omitempty"`
	Overridden bool   `json:"overridden,omitempty"` // the limit has at least one override
	Deleted    bool   `json:"deleted,omitempty"`    // the limit had checks recently, but is no longer defined on this node

	Plans     map[string]Plan `json:"plans,omitempty"`
	PlanFrom  string          `json:"plan_from,omitempty"`
	KeepUsage string          `json:"keep_usage,omitempty"`
	NotifyAt  []int           `json:"notify_at,omitempty"`
	MaxWait   string          `json:"max_wait,omitempty"`
	Lockout   string          `json:"lockout,omitempty"`

	MaxPause     string `json:"max_pause,omitempty"`
	ColocateWith string `json:"colocate_with,omitempty"`

	Expiring   int    `json:"expiring,omitempty"`    // how many overrides have an expiry in the future
	Expired    int    `json:"expired,omitempty"`     // how many overrides have expired
	NextExpiry string `json:"next_expiry,omitempty"` // when the next override expires, in RFC 3339
}

// A cachedLimit is the part of a limit's overview that changes only when the limits are edited.
type cachedLimit struct {
	LimitFigures
	expiries []time.Time // the expiry times of the limit's overrides, sorted
}

// at returns the limit with its counts of expired and expiring overrides at the time now.
func (k *cachedLimit) at(now time.Time) LimitFigures {
	l := k.LimitFigures
	l.Expired = sort.Search(len(k.expiries), func(i int) bool { return k.expiries[i].After(now) })
	l.Expiring = len(k.expiries) - l.Expired
	if l.Expiring > 0 {
		l.NextExpiry = k.expiries[l.Expired].Format(time.RFC3339Nano)
	}
	return l
}

// A ClusterEvent is a log message, with the nodes that have logged it.
type ClusterEvent struct {
	report.Event
	Nodes []string `json:"nodes"`
}

// Missing names a node that sent no report, and says why.
type Missing struct {
	Node string `json:"node"`
	Why  string `json:"why"`
}

// maxShown is the maximum length of each list of limits, keys and events in an overview.
const maxShown = 50

// A reportCollector fetches the status reports of all nodes, and serves the routes that are based on them. It caches
// the overview for overviewTTL, so that many viewers cause no more peer requests than one. The health checks of GET
// /v1/doctor bypass the cache.
type reportCollector struct {
	config Config
	group  singleflight.Group
	latest atomic.Pointer[timedOverview]

	// These fields need no lock: only collect uses them, and group lets only one collect run at a time.
	silentSince map[string]time.Time    // by node id, since when its reports have been missing
	set         *limits.Set             // the limits from which the field cached was computed
	cached      map[string]*cachedLimit // by limit name
}

// A timedOverview is a cached overview with the time at which it was collected.
type timedOverview struct {
	Overview
	at      time.Time
	reports []nodeReport // for GET /v1/doctor
}

const overviewTTL = 2 * time.Second

func (o *reportCollector) register(mux router) {
	mux.HandleFunc("GET /v1/overview", func(w http.ResponseWriter, _ *http.Request) { respond(w, http.StatusOK, o.overview()) })
	mux.HandleFunc("GET /v1/top", o.top)
	mux.HandleFunc("GET /v1/doctor", o.doctor)
}

func (o *reportCollector) overview() Overview {
	if latest := o.latest.Load(); latest != nil && time.Since(latest.at) < overviewTTL {
		return latest.Overview
	}
	return o.refresh().Overview
}

// refresh collects a new overview, even if the cached one is still fresh. Concurrent calls share one collection.
func (o *reportCollector) refresh() *timedOverview {
	result, _, _ := o.group.Do("", func() (any, error) {
		// Do not use a request's context: other requests may be waiting for the same overview when that one is
		// canceled.
		all := o.fetchReports(context.Background(), "")
		next := &timedOverview{o.collect(context.Background(), all), time.Now(), all}
		o.latest.Store(next)
		return next, nil
	})
	return result.(*timedOverview)
}

// A nodeReport is the status report (statistics and problems) of one node, or the error that fetching it returned.
type nodeReport struct {
	node string
	report.Report
	err error
}

// fetchReports gets the reports of all live nodes in parallel. This node's report comes first.
func (o *reportCollector) fetchReports(ctx context.Context, limit string) []nodeReport {
	view := o.config.Cluster.View()
	others := slices.DeleteFunc(slices.Clone(view), func(m members.Member) bool { return m.Self || m.State == members.Dead })
	all := make([]nodeReport, 1+len(others))
	all[0] = nodeReport{node: view.Self().ID, Report: o.config.Reports.Report(limit)}
	var wg sync.WaitGroup
	for i, m := range others {
		wg.Go(func() {
			report, err := o.config.Reports.Inquire(ctx, m, limit)
			all[1+i] = nodeReport{m.ID, report, err}
		})
	}
	wg.Wait()
	return all
}

func missing(all []nodeReport) []Missing {
	var list []Missing
	for _, t := range all {
		if t.err != nil {
			list = append(list, Missing{t.node, t.err.Error()})
		}
	}
	return list
}

// collect adds up the statistics of all nodes, and derives advice for operators from them.
func (o *reportCollector) collect(ctx context.Context, all []nodeReport) Overview {
	v := Overview{
		Node: all[0].node, StepS: int(report.Step.Seconds()), Missing: missing(all), Cluster: o.config.ClusterName, Redis: o.config.Redis,
		Total: report.Limit{}, Limits: []LimitFigures{}, Events: []ClusterEvent{},
	}
	byLimit := map[string]*report.Limit{}
	latency := make([][]int, report.Steps)
	for _, t := range all {
		if t.err != nil {
			continue
		}
		addLimit(&v.Total, &t.Total)
		for i := range t.Limits {
			l := &t.Limits[i]
			if byLimit[l.Name] == nil {
				byLimit[l.Name] = &report.Limit{Name: l.Name}
			}
			addLimit(byLimit[l.Name], l)
		}
		for i, step := range t.Latency[:min(len(t.Latency), len(latency))] {
			latency[i] = addSeries(latency[i], step)
		}
		v.Events = addEvents(v.Events, t.node, t.Events)
		v.BrokenLinks = append(v.BrokenLinks, t.BrokenLinks...)
	}
	for _, step := range latency {
		v.Median = append(v.Median, percentile(step, 0.5))
		v.Slowest = append(v.Slowest, percentile(step, 0.99))
	}
	v.Denied, v.ShadowDenied = topKeys(all)
	sort.SliceStable(v.Events, func(i, j int) bool { return v.Events[i].Time.After(v.Events[j].Time) })
	v.Events = v.Events[:min(len(v.Events), maxShown)]
	v.Limits, v.MoreLimits = o.limits(byLimit)
	v.Nodes = o.nodes(all)
	v.SlowMembers = checkup.SlowMembers(reportsOf(all))
	v.Advice = adviceOf(o.findings(&v, all, o.openGaps(ctx, false)))
	return v
}

// limits returns the limits to show, sorted by their number of checks and then by name, and how many it leaves out.
func (o *reportCollector) limits(checks map[string]*report.Limit) (shown []LimitFigures, more int) {
	set := o.config.Limits.Set()
	sums := map[string]int{}
	for name, l := range checks {
		for i := range l.Allowed {
			sums[name] += l.Allowed[i] + l.Denied[i]
		}
		// Older nodes count a check of several limits under only one of them, so the sum can be too low. It is at least
		// the number of checks that this limit would have denied if it were not in shadow mode.
		sums[name] = max(sums[name]+sum(l.DeniedByOther), sum(l.ShadowDenied))
	}
	names := slices.Collect(maps.Keys(checks))
	for name := range set.Names() {
		if checks[name] == nil {
			names = append(names, name)
		}
	}
	slices.SortFunc(names, func(a, b string) int { return cmp.Or(cmp.Compare(sums[b], sums[a]), cmp.Compare(a, b)) })
	more = max(0, len(names)-maxShown)
	shown = []LimitFigures{}
	for _, name := range names[:len(names)-more] {
		l := o.cachedLimitOf(set, name).at(time.Now())
		if checks[name] != nil {
			l.Limit = *checks[name]
			l.Deleted = !o.config.Counts(name)
		}
		shown = append(shown, l)
	}
	return shown, more
}

// cachedLimitOf returns a limit without its check statistics. Scanning its overrides can be slow, so the result is
// cached. A limits.Set is immutable, so the cache is valid until an edit replaces the set.
func (o *reportCollector) cachedLimitOf(set *limits.Set, name string) *cachedLimit {
	if o.set != set {
		o.set, o.cached = set, map[string]*cachedLimit{}
	}
	if known, ok := o.cached[name]; ok {
		return known
	}
	l := &cachedLimit{LimitFigures: LimitFigures{Limit: report.Limit{Name: name}}}
	for e := range set.EntriesOf(name) {
		if e.Key == "" {
			shown := limitOf(e)
			l.Terms = &shown.Terms
			l.Shadow = shown.Shadow
			l.MaxWait = shown.MaxWait
			l.Lockout = shown.Lockout
			l.MaxPause = e.Extras.Terms().MaxPause
			l.ColocateWith = set.ColocateWith(name)
			l.Plans = shown.Plans
			l.PlanFrom = shown.PlanFrom
			l.KeepUsage = shown.KeepUsage
			l.NotifyAt = shown.NotifyAt
			continue
		}
		l.Overridden = true
		if expires := e.Extras.Terms().Expires; expires != "" {
			at, _ := time.Parse(time.RFC3339, expires) // cannot fail, since the registry has validated the time
			l.expiries = append(l.expiries, at)
		}
	}
	sort.Slice(l.expiries, func(i, j int) bool { return l.expiries[i].Before(l.expiries[j]) })
	o.cached[name] = l
	return l
}

// trackSilence records in o.silentSince since when each node has failed to report.
func (o *reportCollector) trackSilence(all []nodeReport, now time.Time) {
	silentSince := map[string]time.Time{}
	if latest := o.latest.Load(); latest == nil || now.Sub(latest.at) > time.Minute {
		o.silentSince = nil // the last overview is old, so a node may have recovered and failed again since
	}
	for _, t := range all {
		if t.err != nil {
			silentSince[t.node] = now
			if since, ok := o.silentSince[t.node]; ok {
				silentSince[t.node] = since
			}
		}
	}
	o.silentSince = silentSince
}

// nodes returns all members with their statistics, sorted by id.
func (o *reportCollector) nodes(all []nodeReport) []NodeFigures {
	now := time.Now()
	o.trackSilence(all, now)
	var nodes []NodeFigures
	for _, m := range listMembers(o.config) {
		n := NodeFigures{Member: m}
		if since, ok := o.silentSince[m.ID]; ok {
			n.SilentS = int(now.Sub(since).Seconds())
		}
		at := slices.IndexFunc(all, func(t nodeReport) bool { return t.node == m.ID && t.err == nil })
		if at >= 0 && m.State != members.Dead.String() {
			t := &all[at]
			n.Told = true
			n.Version = t.Version
			n.UpS = t.Up
			n.Copied = t.Copied
			n.LagS = t.Lag
			n.Keys = t.Keys
			n.Copies = t.Copies
			n.Memory = t.Memory
			n.Cores = t.Cores
			n.WithoutZoneCopy = t.WithoutZoneCopy
			n.BelowMinNodes = t.BelowMinNodes
			if step := len(t.Total.Allowed) - 2; step >= 0 {
				n.Checks = t.Total.Allowed[step] + t.Total.Denied[step]
			}
		}
		nodes = append(nodes, n)
	}
	sort.Slice(nodes, func(i, j int) bool { return nodes[i].ID < nodes[j].ID })
	return nodes
}

// The following functions combine the reports of single nodes into statistics for the cluster.

// addLimit adds one node's time series for a limit to the sums in to.
func addLimit(to, from *report.Limit) {
	to.Allowed = addSeries(to.Allowed, from.Allowed)
	to.Denied = addSeries(to.Denied, from.Denied)
	to.Degraded = addSeries(to.Degraded, from.Degraded)
	to.ShadowDenied = addSeries(to.ShadowDenied, from.ShadowDenied)
	to.DeniedByOther = addSeries(to.DeniedByOther, from.DeniedByOther)
}

func sum(counts []int) (total int) {
	for _, n := range counts {
		total += n
	}
	return total
}

// addSeries adds from to to, element by element, and returns the sum. It aligns both at their ends, since a time series
// has its newest value last.
func addSeries(to, from []int) []int {
	if len(to) < len(from) {
		to = append(make([]int, len(from)-len(to)), to...)
	}
	for i, n := range from {
		to[len(to)-len(from)+i] += n
	}
	return to
}

// percentile returns a quantile of the decision latency, in seconds. Like Prometheus, it interpolates linearly within a
// histogram bucket.
func percentile(counts []int, quantile float64) float64 {
	total := sum(counts)
	rank, lower := quantile*float64(total), 0.0
	for i, n := range counts {
		if i >= len(node.DurationBounds) {
			break
		}
		if n > 0 && float64(n) >= rank {
			return lower + (node.DurationBounds[i]-lower)*rank/float64(n)
		}
		rank -= float64(n)
		lower = node.DurationBounds[i]
	}
	if total == 0 {
		return 0
	}
	return lower
}

// addEvents adds the log messages of the node from to all. A message that several nodes have logged becomes one event.
func addEvents(all []ClusterEvent, from string, events []report.Event) []ClusterEvent {
	for _, e := range events {
		at := slices.IndexFunc(all, func(c ClusterEvent) bool {
			return c.Text == e.Text && c.About == e.About && c.Level == e.Level && !slices.Contains(c.Nodes, from)
		})
		if at < 0 {
			all = append(all, ClusterEvent{e, []string{from}})
			continue
		}
		c := &all[at]
		c.Nodes = append(c.Nodes, from)
		if e.Time.After(c.Time) {
			c.Time = e.Time
		}
	}
	return all
}

// topKeys returns the keys with the most denials, and those that limits in shadow mode (counted but not enforced) would
// have denied most, over all nodes.
func topKeys(all []nodeReport) (denied, shadowDenied []node.DeniedKey) {
	for _, t := range all {
		denied = append(denied, t.Denied...)
		shadowDenied = append(shadowDenied, t.ShadowDenied...)
	}
	return mostDenied(denied), mostDenied(shadowDenied)
}

// withoutShadow returns the nodes that sent a report, but whose release does not report the checks that a limit in
// shadow mode (counted but not enforced) would have denied.
func withoutShadow(all []nodeReport) (nodes []string) {
	for _, t := range all {
		if t.err == nil && t.ShadowDenied == nil {
			nodes = append(nodes, t.node)
		}
	}
	return nodes
}

// mostDenied adds up the counts that several nodes report for the same key, and returns the keys with the highest sums.
func mostDenied(all []node.DeniedKey) []node.DeniedKey {
	sums := map[node.DeniedKey]int64{}
	for _, d := range all {
		sums[node.DeniedKey{Limit: d.Limit, Key: d.Key}] += d.Denied
	}
	list := make([]node.DeniedKey, 0, len(sums))
	for d, n := range sums {
		d.Denied = n
		list = append(list, d)
	}
	return node.MostDenied(list, maxShown)
}

// Top is the response to GET /v1/top: the keys that a limit has denied most in the last five to ten minutes.
type Top struct {
	Limit   string           `json:"limit"`
	Keys    []node.DeniedKey `json:"keys"`
	Missing []Missing        `json:"missing,omitzero"` // nodes whose denials are not included

	ShadowKeys []node.DeniedKey `json:"shadow_keys"` // the keys that the limit would have denied most if it were enforced, and not in shadow mode
	// ShadowMissing lists the nodes whose release is too old to contribute to ShadowKeys. It is set only if the limit
	// is in shadow mode (counted but not enforced), or ShadowKeys is not empty.
	ShadowMissing []string `json:"shadow_missing,omitempty"`
}

// top serves GET /v1/top.
func (o *reportCollector) top(w http.ResponseWriter, r *http.Request) {
	params, err := readQuery(r, "limit", "by")
	limit, by := params.Get("limit"), params.Get("by")
	switch {
	case err != nil:
	case limit == "":
		err = errors.New("limit: expected one in the query, ?limit=NAME")
	case params.Has("by") && by != "denied" && by != "checks":
		err = fmt.Errorf("by: %s is unknown: expected denied or checks", request.Quote(by))
	case !o.config.Counts(limit):
		err = &limits.NotDefinedError{ID: limits.ID{Limit: limit}}
	}
	if err != nil {
		respondError(w, err)
		return
	}
	all := o.fetchReports(r.Context(), limit)
	top := Top{Limit: limit, Missing: missing(all)}
	for _, m := range o.config.Cluster.View() {
		if m.State == members.Dead { // a dead node's counts are lost, since they were only in its memory
			top.Missing = append(top.Missing, Missing{m.ID, "it is dead"})
		}
	}
	if by == "checks" {
		respond(w, http.StatusOK, busiestOf(all, &top))
		return
	}
	top.Keys, top.ShadowKeys = topKeys(all)
	rule := o.config.Limits.Set().Resolve(limit, "")
	inShadowMode := rule != nil && rule.Shadow
	if inShadowMode || len(top.ShadowKeys) > 0 {
		top.ShadowMissing = withoutShadow(all)
	}
	respond(w, http.StatusOK, top)
}

// busiest is the response to GET /v1/top?by=checks.
type busiest struct {
	Limit   string       `json:"limit"`
	Keys    []checkedKey `json:"keys"`
	Missing []Missing    `json:"missing,omitzero"`
}

type checkedKey struct {
	Limit  string `json:"limit"`
	Key    string `json:"key"`
	Checks int64  `json:"checks"`
}

// busiestOf returns the keys with the most checks. Reports carry those counts in the field Denied of a node.DeniedKey.
func busiestOf(all []nodeReport, top *Top) busiest {
	b := busiest{Limit: top.Limit, Keys: []checkedKey{}, Missing: top.Missing}
	var counts []node.DeniedKey
	for _, t := range all {
		counts = append(counts, t.Busiest...)
		if t.err == nil && t.Busiest == nil {
			b.Missing = append(b.Missing, Missing{t.node, "its version is too old"})
		}
	}
	for _, k := range mostDenied(counts) {
		b.Keys = append(b.Keys, checkedKey{k.Limit, k.Key, k.Denied})
	}
	return b
}

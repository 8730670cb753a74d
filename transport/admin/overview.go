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
	"github.com/tokenring/tokenring/transport/request"
)

// Reports tells what nodes have done. With a limit, a report only has the keys that this limit has denied most.
type Reports interface {
	Report(limit string) report.Report // of this node
	Inquire(ctx context.Context, of members.Member, limit string) (report.Report, error)
}

// An Overview is the answer to GET /v1/overview: what all nodes have done in the last 15 minutes. The page at /
// shows it.
type Overview struct {
	Node       string           `json:"node"`   // the node that was asked
	StepS      int              `json:"step_s"` // seconds of each figure in a history. The newest stands last, and its step has only begun
	Advice     []Advice         `json:"advice"` // what is wrong, or unusual
	Nodes      []NodeFigures    `json:"nodes"`
	Total      report.Limit     `json:"total"`            // checks of all limits, with no name
	Limits     []LimitFigures   `json:"limits"`           // the ones with most checks first
	MoreLimits int              `json:"more_limits"`      // that are left out
	Median     []float64        `json:"median_s"`         // of the time that decisions took, by step; 0 without any
	Slowest    []float64        `json:"percentile_99_s"`  // the slowest of a hundred took longer
	Denied     []node.DeniedKey `json:"denied"`           // the keys that were denied most
	Events     []ClusterEvent   `json:"events"`           // the newest first
	Missing    []Missing        `json:"missing,omitzero"` // nodes whose figures are missing in all this

	Cluster      string           `json:"cluster"`       // its name
	Redis        bool             `json:"redis"`         // the buckets are in Redis, and no node owns any
	ShadowDenied []node.DeniedKey `json:"shadow_denied"` // the keys with the most shadow denials

	BrokenLinks []report.BrokenLink `json:"broken_links,omitempty"`
	SlowMembers []report.SlowMember `json:"slow_members,omitempty"`
}

// NodeFigures are those of one node. If it has not told them, it only has a member.
type NodeFigures struct {
	Member
	Told    bool    `json:"told"`
	SilentS int     `json:"silent_s,omitempty"` // for how long it has not told, as far as the node that was asked knows
	Checks  int     `json:"checks"`             // that clients sent to it in the last whole step
	Version string  `json:"version,omitempty"`
	UpS     int64   `json:"up_s"`
	Copied  int     `json:"copied"` // of its partitions
	LagS    float64 `json:"lag_s"`
	Keys    int     `json:"keys"`
	Copies  int     `json:"copies"`
	Memory  int64   `json:"memory"`
	Cores   float64 `json:"cores"`

	WithoutZoneCopy int  `json:"without_zone_copy,omitempty"` // of its partitions
	BelowMinNodes   bool `json:"below_min_nodes,omitempty"`
}

// LimitFigures are a limit and its checks. A limit that checks bring along has no terms.
type LimitFigures struct {
	report.Limit
	Terms      *Terms `json:"terms,omitempty"`
	Shadow     bool   `json:"shadow,omitempty"`
	Overridden bool   `json:"overridden,omitempty"` // some keys have terms of their own
	Deleted    bool   `json:"deleted,omitempty"`    // it had checks, but this node does not know it now

	Plans     map[string]Plan `json:"plans,omitempty"`
	PlanFrom  string          `json:"plan_from,omitempty"`
	KeepUsage string          `json:"keep_usage,omitempty"`
	NotifyAt  []int           `json:"notify_at,omitempty"`
	MaxWait   string          `json:"max_wait,omitempty"`
	Lockout   string          `json:"lockout,omitempty"`

	Expiring   int    `json:"expiring,omitempty"`    // overrides that will expire
	Expired    int    `json:"expired,omitempty"`     // overrides that have expired
	NextExpiry string `json:"next_expiry,omitempty"` // RFC 3339
}

// A cachedLimit is what the overview shows of a limit, as far as it does not change with time.
type cachedLimit struct {
	LimitFigures
	expiries []time.Time // of its overrides, sorted
}

// at returns the limit with the state of its overrides at a time.
func (k *cachedLimit) at(now time.Time) LimitFigures {
	l := k.LimitFigures
	l.Expired = sort.Search(len(k.expiries), func(i int) bool { return k.expiries[i].After(now) })
	l.Expiring = len(k.expiries) - l.Expired
	if l.Expiring > 0 {
		l.NextExpiry = k.expiries[l.Expired].Format(time.RFC3339Nano)
	}
	return l
}

// A ClusterEvent is what one or more nodes have logged.
type ClusterEvent struct {
	report.Event
	Nodes []string `json:"nodes"`
}

// Missing is a node that did not tell what it has done.
type Missing struct {
	Node string `json:"node"`
	Why  string `json:"why"`
}

// maxShown is how many limits, keys and events an overview has at most of each.
const maxShown = 50

// An overviewer collects reports. However many people look, it asks the other nodes once in overviewTTL, unless the
// doctor needs newer ones.
type reportCollector struct {
	config Config
	group  singleflight.Group
	latest atomic.Pointer[timedOverview]

	// Only collect uses these, and it runs once at a time.
	silentSince map[string]time.Time // since when nodes have not told
	set         *limits.Set          // of which terms are known
	cached      map[string]*cachedLimit
}

type timedOverview struct {
	Overview
	at          time.Time
	doctorFacts doctorFacts // for the doctor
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

// refresh asks the other nodes, however new the latest overview is.
func (o *reportCollector) refresh() *timedOverview {
	result, _, _ := o.group.Do("", func() (any, error) {
		// The context is not that of a request, since others may wait for the same overview.
		all := o.fetchReports(context.Background(), "")
		next := &timedOverview{o.collect(context.Background(), all), time.Now(), doctorFactsOf(all)}
		o.latest.Store(next)
		return next, nil
	})
	return result.(*timedOverview)
}

// A told is the report of a node, or why there is none.
type nodeReport struct {
	node string
	report.Report
	err error
}

// ask returns the reports of all nodes that are not dead, this one first.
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
	v.SlowMembers = slowMembers(all)
	advice := slices.Concat(o.adviseOnDormant(), advise(all, v.Nodes, v.Redis), o.adviseOnGaps(ctx, false))
	v.Advice = append([]Advice{}, advice...) // never null, since the page iterates over it
	sortAdvice(v.Advice)
	if len(v.ShadowDenied) > 0 || slices.ContainsFunc(v.Limits, func(l LimitFigures) bool { return l.Shadow }) {
		(*adviser)(&v.Advice).onMissingShadowDenials(withoutShadow(all))
	}
	return v
}

// limits returns the limits with most checks, and then others by name.
func (o *reportCollector) limits(checks map[string]*report.Limit) (shown []LimitFigures, more int) {
	set := o.config.Limits.Set()
	sums := map[string]int{}
	for name, l := range checks {
		for i := range l.Allowed {
			sums[name] += l.Allowed[i] + l.Denied[i]
		}
		sums[name] = max(sums[name]+sum(l.DeniedByOther), sum(l.ShadowDenied)) // older nodes count a check under one of its limits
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

// termsOf returns a limit without its checks. A set never changes, so it is enough to look once for overrides,
// of which there may be many.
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
			l.Plans = shown.Plans
			l.PlanFrom = shown.PlanFrom
			l.KeepUsage = shown.KeepUsage
			l.NotifyAt = shown.NotifyAt
			continue
		}
		l.Overridden = true
		if expires := e.Extras.Terms().Expires; expires != "" {
			at, _ := time.Parse(time.RFC3339, expires) // cannot fail, since the registry has validated it
			l.expiries = append(l.expiries, at)
		}
	}
	sort.Slice(l.expiries, func(i, j int) bool { return l.expiries[i].Before(l.expiries[j]) })
	o.cached[name] = l
	return l
}

func (o *reportCollector) trackSilence(all []nodeReport, now time.Time) {
	silentSince := map[string]time.Time{}
	if latest := o.latest.Load(); latest == nil || now.Sub(latest.at) > time.Minute {
		o.silentSince = nil // nobody has looked since, so it may have been another silence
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

// This file combines the reports of single nodes into figures for the cluster.

// addLimit adds the checks of one node to those of others. Each history has the newest figure last.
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

// addEvents adds the events of a node. What several nodes have logged becomes one event.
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

// topKeys returns the keys with the most denials, and those with the most shadow denials, over all nodes.
func topKeys(all []nodeReport) (denied, shadowDenied []node.DeniedKey) {
	for _, t := range all {
		denied = append(denied, t.Denied...)
		shadowDenied = append(shadowDenied, t.ShadowDenied...)
	}
	return mostDenied(denied), mostDenied(shadowDenied)
}

// withoutShadow returns the nodes that sent a report, but are too old to report shadow denials.
func withoutShadow(all []nodeReport) (nodes []string) {
	for _, t := range all {
		if t.err == nil && t.ShadowDenied == nil {
			nodes = append(nodes, t.node)
		}
	}
	return nodes
}

// mostDenied adds up what nodes have denied for the same keys.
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

// Top is the answer to GET /v1/top: the keys that a limit has denied most in the last five to ten minutes.
type Top struct {
	Limit   string           `json:"limit"`
	Keys    []node.DeniedKey `json:"keys"`
	Missing []Missing        `json:"missing,omitzero"` // nodes that did not tell which keys they denied

	ShadowKeys []node.DeniedKey `json:"shadow_keys"` // the keys that it would have denied most without shadow mode
	// ShadowMissing lists the nodes that are too old to report shadow denials, if the limit may have any.
	ShadowMissing []string `json:"shadow_missing,omitempty"`
}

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
		if m.State == members.Dead { // denials are counted in the memory of the node that received the check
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

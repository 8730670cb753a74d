package embedded

import (
	"context"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/node/report"
)

// reports tells operators what this node and others have done.
type reports struct{ *Node }

// Report returns what this node has done, or with a limit only its top keys.
func (r reports) Report(limit string) report.Report {
	if limit != "" {
		return report.Report{Denied: r.node.TopDenied(limit), ShadowDenied: r.node.TopShadowDenied(limit), Busiest: r.node.TopChecked(limit)}
	}
	all := r.recorder.Report()
	all.Denied, all.Events = r.node.TopDenied(""), r.events.List()
	all.Warning, all.NotReady = r.cluster.warning(), r.cluster.NotReady()
	all.ShadowDenied = r.node.TopShadowDenied("")
	all.Undefined = r.node.UndefinedLimits()
	all.EnvoyRules = r.envoyRules()
	all.BrokenLinks, all.Volatile = r.BrokenLinks(), r.volatile.billed(r.node.Limits())
	all.SlowMembers = r.SlowMembers()
	all.OtherFiles = r.files.others()
	all.MinNodes, all.NoReplicas = r.config.MinNodes, r.config.Replicas == 0
	all.TLS = &report.TLS{Certificates: r.config.certificates(), Failures: r.activity.handshakes.Recent()}
	all.BelowMinNodes = r.BelowMinNodes()
	if all.BelowMinNodes {
		all.Unreached = r.unreached()
	}
	return all
}

// Warning returns what is wrong with this node although it may be ready, or "".
func (r reports) Warning() string {
	var all []string
	if connections := r.cluster.warning(); connections != "" {
		all = append(all, connections)
	}
	for _, kind := range r.recorder.RefusedFiles() {
		all = append(all, nameOfFile(kind)+" is refused: correct the errors in the log")
	}
	return strings.Join(all, "; ")
}

// nameOfFile names the file that a kind of trouble is about.
func nameOfFile(kind string) string {
	switch kind {
	case report.FileRefused:
		return "the limits file"
	case report.EnvoyRefused:
		return "a file of Envoy rules"
	}
	return "a file for --" + strings.TrimPrefix(kind, report.FlagRefused)
}

// BelowMinNodes reports whether this node has stopped deciding because of Config.MinNodes.
func (r reports) BelowMinNodes() bool { return r.cluster.belowMinNodes.Load() }

// BrokenLinks returns the links from this node that are broken or slow.
func (r reports) BrokenLinks() []report.BrokenLink { return r.cluster.mesh.BrokenLinks() }

// SlowMembers returns the ids of the members that keep responding late to this node.
func (r reports) SlowMembers() []string { return r.cluster.mesh.SlowMembers() }

func (r reports) unreached() string {
	if r.members.Alone() {
		return "no seed was reached: " + r.members.SeedFailures()
	}
	return strings.Join(r.cluster.unreached(), "; ")
}

func (r reports) envoyRules() report.RulesState {
	if r.envoy == nil {
		return ""
	}
	switch count, loaded := r.envoy.CountRules(); {
	case !loaded:
		return report.RulesMissing
	case count == 0:
		return report.RulesEmpty
	}
	return ""
}

func (r reports) Inquire(ctx context.Context, of members.Member, limit string) (report.Report, error) {
	return r.pool.Inquire(ctx, of, limit)
}

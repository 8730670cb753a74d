package admin

import (
	"context"
	"slices"
	"strings"

	"github.com/tokenring/tokenring/node/members"
	"github.com/tokenring/tokenring/transport/internal/checkup"
	"github.com/tokenring/tokenring/transport/internal/survey"
)

// This file has the advice that only the doctor gives. A cluster may lack these things on purpose, and the admin page has no way
// to excuse them.

// setupSurveyor is an optional method of Config.Reports, since a released interface cannot gain one.
type setupSurveyor interface {
	Setups(context.Context) survey.Result[checkup.Setup]
}

// setups are those of the nodes that have responded.
type setups []survey.Replied[checkup.Setup]

func (o *overviewer) askSetups(ctx context.Context) setups {
	if cluster, ok := o.config.Reports.(setupSurveyor); ok {
		return cluster.Setups(ctx).Replies
	}
	return nil
}

// where lists the nodes whose setup meets a condition.
func (all setups) where(condition func(checkup.Setup) bool) string {
	var ids []string
	for _, s := range all {
		if condition(s.Reply) {
			ids = append(ids, s.Node)
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, ", ")
}

// onChecklist compares the cluster with the checklist for production. It returns the living members that it knows too little of.
func (a *adviser) onChecklist(latest *timedOverview, all setups) (unheard []string) {
	var old []string
	living := 0
	for _, n := range latest.Nodes {
		if n.State == members.Dead.String() {
			continue
		}
		living++
		isCurrent := slices.Contains(latest.facts.current, n.ID)
		hasSetup := slices.ContainsFunc(all, func(s survey.Replied[checkup.Setup]) bool { return s.Node == n.ID })
		switch {
		case isCurrent && hasSetup:
			continue
		case isCurrent:
			a.add(checkMembers, atEase, "Try again. If it persists, check its log and load.", "%s has not reported its settings.", n.ID)
		case n.Told: // for the others, see onNode and onVersions
			old = append(old, n.ID)
		}
		unheard = append(unheard, n.ID)
	}
	if len(old) > 0 {
		a.add(checkVersions, atEase, finishUpgrade, "The version on %s is too old to report its settings, certificates and handshakes.",
			strings.Join(old, ", "))
	}
	a.onSize(all, living, len(latest.Nodes))
	a.onSecurity(all)
	a.onCredentials(all)
	a.onData(all, latest.Redis)
	a.onRedis(all)
	return unheard
}

// onSize looks for nodes that are gone. One that has shut down gracefully is not listed as dead, so only the seeds remember it.
func (a *adviser) onSize(all setups, living, listed int) {
	seeds := 0
	for _, s := range all {
		seeds = max(seeds, s.Reply.Seeds)
	}
	switch {
	case listed < seeds:
		a.add(checkSize, warning, "Start the missing nodes, or remove their addresses from --join.",
			"--join names %d nodes, but the cluster has only %d.", seeds, listed)
	case living == 1:
		a.add(checkSize, atEase, "For production, run at least three nodes.", "There is only one node, so checks fail while it restarts.")
	case living == 2:
		a.add(checkSize, atEase, "For production, run at least three nodes.", "There are only two nodes, so none is redundant while the other restarts.")
	}
}

func (a *adviser) onSecurity(all setups) {
	if nodes := all.where(func(s checkup.Setup) bool { return s.OpenToStrangers }); nodes != "" {
		a.add(checkPeerSecurity, warning, "Create gossip keys and certificates with tokenring init, or keep these ports on a private network.",
			"Any host that reaches the gossip and peer ports of %s can join the cluster.", nodes)
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.AcceptPlain }); nodes != "" {
		a.add(checkPeerSecurity, warning, "Restart them without --accept-plain once all nodes have keys and certificates.",
			"--accept-plain is set on %s, so nodes without keys can join the cluster.", nodes)
	}
	const addTLS = "Create certificates with tokenring init, and set --tls-cert and --tls-key. Switch callers to TLS at the same time."
	var ports []string
	for _, s := range all {
		ports = append(ports, s.Reply.PlainPorts...)
	}
	slices.Sort(ports)
	with := all.where(func(s checkup.Setup) bool { return s.ClientTLS })
	without := all.where(func(s checkup.Setup) bool { return !s.ClientTLS })
	switch {
	case with != "" && without != "":
		a.add(checkClientTLS, warning, addTLS, "Client ports have TLS on %s, but not on %s, so a caller cannot use them alike.", with, without)
	case len(ports) > 0:
		a.add(checkClientTLS, warning, addTLS, "Keys and tokens reach %s in plain text (%s).",
			all.where(func(s checkup.Setup) bool { return len(s.PlainPorts) > 0 }), strings.Join(slices.Compact(ports), ", "))
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.AnyProxy }); nodes != "" {
		a.add(checkCallers, warning, "List only the addresses of your proxies in --trusted-proxies.",
			"Every address is a trusted proxy on %s, so a client can claim another address and evade its limit.", nodes)
	}
}

// onCredentials looks for tokens and certificates that a node has accepted, but with which callers fail.
func (a *adviser) onCredentials(all setups) {
	const reissue = "Issue a new one with tokenring init --renew or your own CA."
	if nodes := all.where(func(s checkup.Setup) bool { return s.NamelessCert }); nodes != "" {
		a.add(checkCertificates, warning, reissue+" It needs a subjectAltName for each name or address that callers use.",
			"The certificate in --tls-cert on %s names no host, so most callers reject it.", nodes)
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.NonServerCert }); nodes != "" {
		a.add(checkCertificates, warning, reissue+" Its extended key usage must include serverAuth.",
			"The certificate in --tls-cert on %s is not for servers, so callers reject it.", nodes)
	}
	if len(all) == 0 {
		return
	}
	first := all[0].Reply.Tokens
	if others := all.where(func(s checkup.Setup) bool { return s.Tokens != first }); others != "" {
		a.add(checkFiles, warning, "Give all nodes the same --tokens file.",
			"The tokens of %s differ from those of %s, so only some nodes refuse a caller or a revoked token.",
			others, all.where(func(s checkup.Setup) bool { return s.Tokens == first }))
	}
}

func (a *adviser) onData(all setups, redis bool) {
	const do = "Start every node with --data on a persistent disk."
	switch nodes := all.where(func(s checkup.Setup) bool { return !s.Data }); {
	case nodes == "":
	case redis:
		a.add(checkData, atEase, "If you use them: "+do,
			"There is no --data on %s. Redis keeps the usage, but a full cluster restart erases bans, grants and limits that commands have set.", nodes)
	default:
		a.add(checkData, warning, do,
			"There is no --data on %s, so a full cluster restart can erase usage, bans, grants and limits that commands have set.", nodes)
	}
}

func (a *adviser) onRedis(all setups) {
	isFailing := func(s checkup.Setup) bool { return s.RedisError != "" }
	if at := slices.IndexFunc(all, func(s survey.Replied[checkup.Setup]) bool { return isFailing(s.Reply) }); at >= 0 {
		a.add(checkRedis, warning, "Check Redis, --redis-url, and the network between Redis and the nodes.",
			"Calls to Redis fail on %s: %s.", all.where(isFailing), all[at].Reply.RedisError)
	}
	if nodes := all.where(func(s checkup.Setup) bool { return s.RedisEvicts }); nodes != "" {
		a.add(checkRedis, warning, "Set maxmemory-policy to noeviction, and watch its memory.",
			"The Redis of %s evicts keys when it is full, and an evicted bucket loses its usage.", nodes)
	}
}

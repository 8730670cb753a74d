package checkup

import (
	"slices"
	"strings"

	"github.com/tokenring/tokenring/transport/internal/survey"
)

// A Setup says how a node is set up. Nodes send it to each other as JSON, so later releases may add fields.
type Setup struct {
	OpenToStrangers bool `json:"open_to_strangers,omitempty"` // other hosts reach its gossip or peer port, and need no keys to join
	AcceptPlain     bool `json:"accept_plain,omitempty"`

	// Where the gossip key in use is saved. A node without keys, or of a release before v0.7.0, sets none of these.
	KeyInFile     bool `json:"key_in_file,omitempty"`
	KeyOnlyInData bool `json:"key_only_in_data,omitempty"`
	KeyUnsaved    bool `json:"key_unsaved,omitempty"`

	ClientTLS  bool     `json:"client_tls,omitempty"`  // it has a certificate for clients
	PlainPorts []string `json:"plain_ports,omitempty"` // flags of the client ports that other hosts reach without TLS

	NamelessCert  bool `json:"nameless_cert,omitempty"`   // its certificate for clients has no DNS name and no IP address
	NonServerCert bool `json:"non_server_cert,omitempty"` // that certificate's extended key usage lacks serverAuth

	Tokens uint32 `json:"tokens,omitempty"` // a hash of the node's bearer tokens, to compare between nodes; 0 without any

	AnyProxy bool `json:"any_proxy,omitempty"` // every address is a trusted proxy

	Data  bool `json:"data,omitempty"`  // it has --data
	Seeds int  `json:"seeds,omitempty"` // the number of distinct addresses in --join

	ProtectUsage *bool `json:"protect_usage,omitempty"` // nil from a release that lacks the setting
	Bills        bool  `json:"bills,omitempty"`         // the node has a quota whose usage is kept for billing

	Warnings []string `json:"warnings,omitempty"` // the warnings that the node has logged about its flags and files

	Differences []string `json:"differences,omitempty"` // the limits that differ from the node's limits file

	RedisError  string `json:"redis_error,omitempty"`  // why Redis has not responded just now
	RedisEvicts bool   `json:"redis_evicts,omitempty"` // a Redis server evicts keys when it is full
}

// Setups has the Setup that each node has reported.
type Setups []survey.Replied[Setup]

// OfSetups finds where nodes deviate from the checklist for production.
func OfSetups(all Setups, redis bool) (found Findings) {
	found.onSecurity(all)
	found.onCredentials(all)
	found.onData(all, redis)
	found.onProtection(all)
	found.onRedis(all, redis)
	found.onDifferences(all)
	found.onGossipKeys(all)
	for _, s := range all {
		for _, warning := range s.Reply.Warnings {
			found.add(Files, Doubt, "Correct it, unless it is intended.", "%s: %s.", s.Node, warning)
		}
	}
	return found
}

// Where lists the nodes whose setup meets a condition.
func (all Setups) Where(condition func(Setup) bool) string {
	var ids []string
	for _, s := range all {
		if condition(s.Reply) {
			ids = append(ids, s.Node)
		}
	}
	slices.Sort(ids)
	return strings.Join(ids, ", ")
}

func (found *Findings) onSecurity(all Setups) {
	const onPrivateNetwork = "If these ports are on a private network, name this check in --ignore of tokenring doctor."
	if nodes := all.Where(func(s Setup) bool { return s.OpenToStrangers }); nodes != "" {
		found.add(PeerSecurity, Fault, "Create gossip keys and certificates with tokenring init. "+onPrivateNetwork,
			"Any host that reaches the gossip and peer ports of %s can join the cluster.", nodes)
	}
	if nodes := all.Where(func(s Setup) bool { return s.AcceptPlain }); nodes != "" {
		found.add(PeerSecurity, Fault, "Restart them without --accept-plain once all nodes have keys and certificates.",
			"--accept-plain is set on %s, so nodes without keys can join the cluster.", nodes)
	}
	const addTLS = "Create certificates with tokenring init, and set --tls-cert and --tls-key. Switch callers to TLS at the same time."
	var ports []string
	for _, s := range all {
		ports = append(ports, s.Reply.PlainPorts...)
	}
	slices.Sort(ports)
	with := all.Where(func(s Setup) bool { return s.ClientTLS })
	without := all.Where(func(s Setup) bool { return !s.ClientTLS })
	switch {
	case with != "" && without != "":
		found.add(ClientTLS, Fault, addTLS, "Client ports have TLS on %s, but not on %s, "+
			"so a caller with one TLS setting fails on some nodes.", with, without)
	case len(ports) > 0:
		level := Default
		if slices.Contains(ports, "--admin") {
			// Worse than a client port: the admin port is not exposed by default, and carries operators' tokens.
			level = Fault
		}
		found.add(ClientTLS, level, addTLS+" "+onPrivateNetwork, "Keys and tokens reach %s in plain text (%s).",
			all.Where(func(s Setup) bool { return len(s.PlainPorts) > 0 }), strings.Join(slices.Compact(ports), ", "))
	}
	if nodes := all.Where(func(s Setup) bool { return s.AnyProxy }); nodes != "" {
		found.add(Callers, Fault, "List only the addresses of your proxies in --trusted-proxies.",
			"Every address is a trusted proxy on %s, so a client can claim another address and evade its limit.", nodes)
	}
}

// onCredentials warns of certificates and tokens that a node has loaded without an error, but that make callers fail.
func (found *Findings) onCredentials(all Setups) {
	const reissue = "Issue a new one with tokenring init --renew or your own CA."
	if nodes := all.Where(func(s Setup) bool { return s.NamelessCert }); nodes != "" {
		found.add(Certificates, Fault, reissue+" It needs a subjectAltName for each name or address that callers use.",
			"The certificate in --tls-cert on %s names no host, so most callers reject it.", nodes)
	}
	if nodes := all.Where(func(s Setup) bool { return s.NonServerCert }); nodes != "" {
		found.add(Certificates, Fault, reissue+" Its extended key usage must include serverAuth.",
			"The certificate in --tls-cert on %s is not for servers, so callers reject it.", nodes)
	}
	if len(all) == 0 {
		return
	}
	first := all[0].Reply.Tokens
	if others := all.Where(func(s Setup) bool { return s.Tokens != first }); others != "" {
		found.add(Files, Fault, "Give all nodes the same --tokens file.",
			"The tokens of %s differ from those of %s, so only some nodes refuse a caller or a revoked token.",
			others, all.Where(func(s Setup) bool { return s.Tokens == first }))
	}
}

func (found *Findings) onData(all Setups, redis bool) {
	switch nodes := all.Where(func(s Setup) bool { return !s.Data }); {
	case nodes == "":
	case redis:
		found.add(Data, Hint, "If you use them: "+addData,
			"There is no --data on %s. Redis keeps the usage, but a full cluster restart erases bans, grants and limits that commands have set.", nodes)
	default:
		found.add(Data, Default, addData,
			"There is no --data on %s, so a full cluster restart can erase usage, bans, grants and limits that commands have set.", nodes)
	}
}

// onRedis reports problems with Redis, whether it is the backend or only used by the failure policy.
func (found *Findings) onRedis(all Setups, isBackend bool) {
	found.onFailingRedis(all)
	if nodes := all.Where(func(s Setup) bool { return s.RedisEvicts }); nodes != "" {
		*found = append(*found, OfEvictingRedis("The Redis of "+nodes)...)
	}
	if isBackend && len(all) == 1 && all[0].Reply.Seeds == 0 {
		found.add(Size, Doubt, "Set --join, unless this is the only node.",
			"Redis has only the usage, so nodes that share it without --join do not share bans, grants, edits of limits or events.")
	}
}

func (found *Findings) onFailingRedis(all Setups) {
	isFailing := func(s Setup) bool { return s.RedisError != "" }
	if at := slices.IndexFunc(all, func(s survey.Replied[Setup]) bool { return isFailing(s.Reply) }); at >= 0 {
		found.add(Redis, Fault, "Check Redis, --redis-url, and the network between Redis and the nodes.",
			"Calls to Redis fail on %s: %s.", all.Where(isFailing), all[at].Reply.RedisError)
	}
}

// onProtection recommends --protect-usage, and warns if only some nodes have it. A node of an earlier release cannot have
// it, which is only a hint, so that tokenring doctor passes during a rolling upgrade.
func (found *Findings) onProtection(all Setups) {
	with := all.Where(func(s Setup) bool { return s.ProtectUsage != nil && *s.ProtectUsage })
	without := all.Where(func(s Setup) bool { return s.ProtectUsage != nil && !*s.ProtectUsage })
	older := all.Where(func(s Setup) bool { return s.ProtectUsage == nil })
	billing := all.Where(func(s Setup) bool { return s.Bills })
	switch {
	case with != "" && without != "":
		found.add(Protection, Fault, "Give all nodes the same setting. Between the restarts, use tokenring doctor --before-stop.",
			"--protect-usage is set on %s, but not on %s, where an edit or a reset can still erase billed usage.", with, without)
	case with != "" && older != "":
		found.add(Protection, Hint, "Finish the upgrade.",
			"The version on %s is too old for --protect-usage, so an edit or a reset there can still erase billed usage.", older)
	case with == "" && billing != "":
		*found = append(*found, OfUnprotectedUsage()...)
	}
}

// OfUnprotectedUsage describes a billed quota without --protect-usage.
func OfUnprotectedUsage() (found Findings) {
	found.add(Protection, Hint, "Start every node with --protect-usage.", "A wrong limits file, an edit or a reset can erase billed usage.")
	return found
}

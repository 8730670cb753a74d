// Package checkup has what a node tells tokenring doctor beyond its report. These are facts: package admin has the rules.
package checkup

// A Setup says how a node is set up. Nodes send it to each other as JSON, so later releases may add fields.
type Setup struct {
	OpenToStrangers bool `json:"open_to_strangers,omitempty"` // other hosts reach its gossip or peer port, and need no keys to join
	AcceptPlain     bool `json:"accept_plain,omitempty"`

	ClientTLS  bool     `json:"client_tls,omitempty"`  // it has a certificate for clients
	PlainPorts []string `json:"plain_ports,omitempty"` // flags of the client ports that other hosts reach without TLS

	NamelessCert  bool `json:"nameless_cert,omitempty"`   // its certificate for clients has no DNS name and no IP address
	NonServerCert bool `json:"non_server_cert,omitempty"` // the extended key usage of that excludes servers

	Tokens uint32 `json:"tokens,omitempty"` // the digest of its tokens; 0 without any

	AnyProxy bool `json:"any_proxy,omitempty"` // every address is a trusted proxy

	Data  bool `json:"data,omitempty"`  // it has --data
	Seeds int  `json:"seeds,omitempty"` // different addresses in --join

	ProtectUsage *bool `json:"protect_usage,omitempty"` // nil from a release that lacks the setting
	Bills        bool  `json:"bills,omitempty"`         // it has a billed quota

	RedisError  string `json:"redis_error,omitempty"`  // why Redis has not responded just now
	RedisEvicts bool   `json:"redis_evicts,omitempty"` // a Redis server evicts keys when it is full
}

package report

import "time"

// TLS is the state of the certificates of a node, and of the handshakes with its callers.
type TLS struct {
	Certificates []Certificate `json:"certificates,omitempty"`
	Failures     []Handshakes  `json:"failures,omitempty"`
}

// A Certificate is the first to expire of those in one file.
type Certificate struct {
	Flag    string    `json:"flag"` // that names the file: peer-cert, peer-ca, tls-cert or tls-client-ca
	Expires time.Time `json:"expires"`
	Ending  bool      `json:"ending,omitempty"`  // it should have been renewed by now
	Expired bool      `json:"expired,omitempty"` // by the clock of the node
}

// Handshakes counts the failed TLS handshakes for one port and cause. It is reported for a minute after the last one.
type Handshakes struct {
	Port  string `json:"port"`
	Cause string `json:"cause"`
	Count int    `json:"count"` // in the last five minutes
	From  string `json:"from"`  // the address of the last caller
}

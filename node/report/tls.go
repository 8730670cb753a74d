package report

import "time"

// TLS is the state of the certificates of a node, and of the handshakes with its callers.
type TLS struct {
	Certificates []Certificate `json:"certificates,omitempty"`
	Failures     []Handshakes  `json:"failures,omitempty"`
}

// A Certificate describes the expiry of a certificate file. If the file has several certificates, the earliest expiry counts.
type Certificate struct {
	Flag    string    `json:"flag"` // the flag that names the file: peer-cert, peer-ca, tls-cert or tls-client-ca
	Expires time.Time `json:"expires"`
	Ending  bool      `json:"ending,omitempty"`  // set if the expiry is so close that the certificate should have been renewed
	Expired bool      `json:"expired,omitempty"` // set if Expires has passed, by the reporting node's clock
}

// Handshakes counts the failed TLS handshakes for one port and cause. It is reported for a minute after the last one.
type Handshakes struct {
	Port  string `json:"port"`
	Cause string `json:"cause"`
	Count int    `json:"count"` // number of failures in the last five minutes
	From  string `json:"from"`  // address of the client whose handshake failed last
}

// Package plainhttp tells a person who has sent plain HTTP to a TLS port what is wrong.
package plainhttp

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"regexp"

	"github.com/tokenring/tokenring/transport/sockets"
)

var (
	byPerson = regexp.MustCompile(`(?i)\r\nUser-Agent: (curl|Wget|HTTPie|Mozilla)/`)
	// A gateway passes on the User-Agent of its client.
	byGateway = regexp.MustCompile(`(?i)^\S+ \S*/v1/authorize|\r\n(X-Forwarded-[a-z]+|X-Real-IP|Forwarded|Via):`)
	method    = regexp.MustCompile(`^(GET|HEAD|POST) `)
)

// Refuse responds with 400 if the first bytes on a client port are from a browser or a tool such as curl. Clients and gateways
// get no response. While TLS is turned on node by node, a failed connection makes them try another node, but a 400 would not.
func Refuse(c net.Conn, first []byte) {
	if method.Match(first) && byPerson.Match(first) && !byGateway.Match(first) {
		respond(c, "this port requires TLS: expected https")
	}
}

// RefuseOnPeerPort responds with 400 if a handshake has failed with err because the caller has sent plain HTTP.
func RefuseOnPeerPort(c net.Conn, err error) {
	plain, ok := errors.AsType[tls.RecordHeaderError](err)
	if ok && method.Match(plain.RecordHeader[:]) {
		respond(c, "this port requires TLS and serves only other nodes: expected the HTTP port, by default 8080")
	}
}

func respond(c net.Conn, message string) {
	const response = "HTTP/1.1 400 Bad Request\r\nContent-Type: application/json\r\nContent-Length: %d\r\nConnection: close\r\n\r\n%s"
	body := fmt.Sprintf(`{"error":{"code":"tls_required","message":%q}}`+"\n", message)
	_, _ = fmt.Fprintf(c, response, len(body), body) // the connection is closed next
	sockets.Linger(c)
}

package handshake

import (
	"crypto/x509"
	"errors"
	"io"
	"net"
	"strings"
	"syscall"
)

// A Cause says why a handshake has failed. It is a label of the metric.
type Cause string

// The causes.
const (
	Plaintext     Cause = "plaintext"
	UnexpectedTLS Cause = "unexpected_tls"
	Untrusted     Cause = "untrusted"
	WrongName     Cause = "wrong_name"
	Closed        Cause = "closed"
	NoClientCert  Cause = "no_client_certificate"
	BadClientCert Cause = "bad_client_certificate"
	Other         Cause = "other"
)

// causesWithTLS are those that a port with TLS can have.
var causesWithTLS = []Cause{Plaintext, Untrusted, WrongName, Closed, NoClientCert, BadClientCert, Other}

// Explain returns what has happened, and the remedy. A cause from a later release is explained as Other.
func (c Cause) Explain() (what, remedy string) {
	const trust = "Give the caller the CA file: in TOKENRING_CA for clients and commands, or in the TLS lines of its gateway file."
	switch c {
	case Plaintext:
		return "the caller sends plain text to a TLS port", "Switch the caller to TLS: https://, rediss:// or TLS credentials for gRPC."
	case UnexpectedTLS:
		return "the caller sends TLS to a plain port", "Start the node with --tls-cert and --tls-key, or turn TLS off in the caller."
	case Untrusted:
		return "the caller does not trust the node's certificate", trust + " If the certificate has expired, renew it."
	case WrongName:
		return "the caller rejects the node's certificate, which lacks the name or address that was called",
			"Call the node by a name in its certificate, or issue one with that name. Check too that the caller has the CA file."
	case Closed:
		return "the caller closes its connections before a request, as nginx, curl and Node.js do when they reject a certificate",
			trust + " Check that the certificate has the name that the caller expects, and that its timeout allows for a handshake. " +
				"If it is a health check, make it request /readyz."
	case NoClientCert:
		return "the caller is refused, and has presented neither a client certificate nor a token",
			"Give the caller a certificate from --tls-client-ca, or a token with the key permission."
	case BadClientCert:
		return "the caller's client certificate is not valid for --tls-client-ca",
			"Give the caller a current certificate from that CA, for client authentication."
	}
	return "the caller and the node cannot agree on TLS", "Read the error in the node's log. Callers need TLS 1.2 or later, with ECDHE and AEAD. " +
		"On the gRPC port, they and health checks also need the ALPN protocol h2."
}

// causeOf returns the cause for the error of a handshake. hasName says that the certificate has the host name that the
// caller dialed: most callers send the same alert for an unknown CA and for a wrong name.
func causeOf(err error, hasName bool) Cause {
	text := err.Error() // crypto/tls exports no type for received TLS alerts, so match the text
	op, _ := errors.AsType[*net.OpError](err)
	isAlert := op != nil && op.Op == "remote error"
	// In TLS 1.3, an OpenSSL client that rejects the certificate sends its alert unencrypted. Go fails to decrypt it, and
	// reports a bad MAC.
	isUnreadableAlert := strings.HasSuffix(text, "bad record MAC")
	isRejected := isAlert && strings.Contains(text, "certificate") || isUnreadableAlert
	_, isStranger := errors.AsType[x509.UnknownAuthorityError](err)
	_, isInvalid := errors.AsType[x509.CertificateInvalidError](err)
	switch {
	case isRejected && (hasName || strings.HasSuffix(text, "unknown certificate authority")):
		return Untrusted
	case isRejected:
		return WrongName
	case isStranger || isInvalid:
		return BadClientCert
	}
	return Other
}

// isHangUp reports whether the caller has closed the connection.
func isHangUp(err error) bool {
	return errors.Is(err, io.EOF) || errors.Is(err, io.ErrUnexpectedEOF) || errors.Is(err, syscall.ECONNRESET) || errors.Is(err, syscall.EPIPE)
}

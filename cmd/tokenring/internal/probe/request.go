package probe

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"io"
	"maps"
	"net"
	"net/http"
	"strings"
	"syscall"
	"time"
)

// The response body is read, within these bounds, so that the site does not see an aborted request.
const (
	maxBody     = 1 << 20
	maxBodyTime = 200 * time.Millisecond
)

// request sends one request, with the headers of f unless that is nil.
func (c *Config) request(ctx context.Context, f *forgery) (response, error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	req := &http.Request{Method: c.Method, URL: c.URL, Host: c.Header.Get("Host")}
	req.Header = http.Header{"User-Agent": {"tokenring-probe"}, "Accept": {"*/*"}, "Cache-Control": {"no-cache"}}
	if c.Body != "" {
		req.Body, req.ContentLength = io.NopCloser(strings.NewReader(c.Body)), int64(len(c.Body))
		req.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	}
	maps.Copy(req.Header, c.givenHeader())
	if f != nil {
		maps.Copy(req.Header, f.header())
	}
	res, err := c.transport.RoundTrip(req.WithContext(ctx))
	if err != nil {
		return response{}, err
	}
	defer res.Body.Close()
	r := parseResponse(c.Method, res.StatusCode, res.Header)
	r.arrived = time.Now()
	if res.StatusCode != http.StatusSwitchingProtocols { // after a 101, canceling the context would not end the read
		defer time.AfterFunc(maxBodyTime, cancel).Stop()
		_, _ = io.CopyN(io.Discard, res.Body, maxBody) // only the headers matter
	}
	return r, nil
}

// givenHeader returns the user's headers, with the credentials of the URL.
func (c *Config) givenHeader() http.Header {
	req := http.Request{Header: http.Header{}}
	if user := c.URL.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	maps.Copy(req.Header, c.Header)
	return req.Header
}

// describeFailure says why a request got no response. The text of the error is not used, since it can quote the site, which
// may have echoed a credential.
func describeFailure(err error) string {
	if errno, ok := errors.AsType[syscall.Errno](err); ok {
		return errno.Error()
	}
	switch {
	case errors.Is(err, context.Canceled):
		return "the probe was interrupted"
	case errors.Is(err, context.DeadlineExceeded):
		return "the probe gave up after " + Timeout.String()
	case is[*net.DNSError](err):
		return "the host name cannot be resolved"
	case is[x509.UnknownAuthorityError](err):
		return "the certificate is from an unknown CA; set SSL_CERT_FILE to the file of that CA"
	case is[x509.HostnameError](err):
		return "the certificate is for another host name"
	case is[*tls.CertificateVerificationError](err):
		return "the certificate has expired or is invalid"
	case is[tls.RecordHeaderError](err):
		return "the port does not use TLS; try http://"
	}
	return "the site closed the connection, or sent no valid HTTP response"
}

func is[E error](err error) bool {
	_, ok := errors.AsType[E](err)
	return ok
}

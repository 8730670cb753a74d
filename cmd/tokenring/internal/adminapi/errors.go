package adminapi

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"
	"syscall"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/apierror"
)

const setCA = "set " + daemon.CAVariable + " to its CA file. For a cluster from tokenring init, " +
	"copy callers/ca.crt from the directory that init wrote"

var errNothingListens = errors.New("nothing listens")

// An OtherHostError says that nothing listens at a default address, while TOKENRING_ADMIN names another host. Commands do not
// turn to it without its CA: health would hide a dead local node, and check and bench would consume another cluster's tokens.
type OtherHostError struct {
	addr string
	Flag string // the flag and its value that call the other host, quoted for a shell
}

func (e *OtherHostError) Unwrap() error { return errNothingListens }

func (e *OtherHostError) Error() string {
	return fmt.Sprintf("%v at %s: %s names only an admin port. To call the node on that host, add %s",
		errNothingListens, e.addr, Admin.Variable, e.Flag)
}

// ConnectionError returns an error that says why a node has not responded, and what may help.
func (c *Client) ConnectionError(err error) error {
	timeout := false
	if ue, ok := errors.AsType[*url.Error](err); ok {
		timeout, err = ue.Timeout(), ue.Err // without the URL, which people did not type
	}
	other := fmt.Sprintf("name another node with --%s", c.port.Flag)
	text := err.Error() // errors of gRPC have no type that says the cause
	refused := errors.Is(err, syscall.ECONNREFUSED) || strings.Contains(text, "connection refused")
	switch {
	case refused && c.port == Admin && !c.local():
		return fmt.Errorf("nothing listens at %s: check that the node runs. It opens its admin port only to its own machine, "+
			"unless it is started with --admin :8082 and --tokens", c.Addr)
	case refused && c.onAdminHost() != "":
		return &OtherHostError{c.Addr, "--" + c.port.Flag + " " + input.ShellWord(c.onAdminHost())}
	case refused:
		return fmt.Errorf("%w at %s: start a node with tokenring serve, or %s", errNothingListens, c.Addr, other)
	case strings.Contains(text, "signal received"): // the cause with which signal.NotifyContext cancels
		return fmt.Errorf("interrupted while waiting for %s, which may still carry out the request", c.Addr)
	case timeout:
		return fmt.Errorf("%s did not respond in time: try again, or %s", c.Addr, other)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%s does not speak TLS: start the node with --tls-cert and --tls-key, or do not set %s",
			c.Addr, daemon.CAVariable)
	case strings.Contains(text, "malformed HTTP"): // this error has no type; people may have taken the gRPC port
		return fmt.Errorf("%s does not speak HTTP: expected the %s port of a node with --%s", c.Addr, c.port.Name, c.port.Flag)
	case strings.Contains(text, "unknown authority"):
		return fmt.Errorf("the certificate of %s is not signed by a CA in the file that %s names", c.Addr, daemon.CAVariable)
	case wrongName.MatchString(text):
		other = "its certificate is not valid for this address: use a name or address from the certificate in --" + c.port.Flag
	case strings.HasSuffix(strings.TrimRight(text, `"`), "EOF") && c.port == HTTP:
		other = "if it uses TLS, " + setCA
	}
	return fmt.Errorf("request to %s failed: %w: %s", c.Addr, err, other)
}

// wrongName matches errors about certificates that are not valid for the address that was dialled.
var wrongName = regexp.MustCompile(`x509: (cannot validate certificate for|certificate is (not )?valid for|certificate relies on)`)

// An Error is an error response of a node.
type Error apierror.Error

func (e *Error) Error() string { return e.Message }

// details returns the error response in err, or an empty one.
func details(err error) *Error {
	e, _ := errors.AsType[*Error](err)
	return cmp.Or(e, &Error{})
}

// HasCode reports whether a node has responded with an error of this code.
func HasCode(err error, code string) bool { return details(err).Code == code }

// LacksRoute reports whether an admin port does not know the path, perhaps because its node is too old.
func LacksRoute(err error) bool { return details(err).Reason == apierror.UnknownAdminPath }

// RejectsField reports whether a node has rejected the value of a top-level field, or something inside that value.
func RejectsField(err error, name string) bool {
	return slices.ContainsFunc(details(err).Fields, func(path string) bool { return path == name || strings.HasPrefix(path, name+".") })
}

// refusal turns an unexpected response into an error with a remedy. noRoute, if not empty, is the message for a node that lacks
// the route, with %s for its address.
func (c *Client) refusal(resp Response, noRoute string) error {
	var body apierror.Body
	if json.Unmarshal(resp.JSON, &body) != nil || body.Error.Message == "" {
		return fmt.Errorf("%s does not look like the %s port of a Tokenring node: status %d: %.100q", c.Addr, c.port.Name, resp.status, resp.JSON)
	}
	if body.Error.Reason == "" {
		inferReason(&body.Error)
	}
	e := (*Error)(&body.Error)
	switch {
	case LacksRoute(e) && noRoute != "":
		e.Message = fmt.Sprintf(noRoute, c.Addr)
	case e.Code == "unknown_limit":
		e.Message += ": " + c.Command("limits get") + " lists all limits"
	case e.Code == "unauthenticated":
		e.Message = Unauthenticated()
	case e.Code == "tls_required":
		e.Message = "this node requires TLS: " + setCA
	case e.Reason == apierror.UnknownAdminPath, e.Reason == apierror.UnknownClientPath:
		e.Message = fmt.Sprintf("%s is the wrong port of the node: expected its %s port with --%s", c.Addr, c.port.Name, c.port.Flag)
	}
	return e
}

// Unauthenticated says what is wrong with the token that this command has sent.
func Unauthenticated() string {
	if Token() == "" {
		return "this node requires an access token: set " + daemon.TokenVariable
	}
	return "this node does not know the access token in " + daemon.TokenVariable
}

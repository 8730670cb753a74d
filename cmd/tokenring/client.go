package main

import (
	"bytes"
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"net"
	"net/http"
	"net/url"
	"os"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/transport/apierror"
)

const (
	askTimeout = 10 * time.Second      // for a request to a node and its answer
	perByte    = 10 * time.Microsecond // more for each byte sent: a node needs time for 100 000 overrides
	mostAnswer = 256 << 20             // bytes; limits are longer in an answer than in a file of up to 16 MiB
)

// tokenVariable is the variable with the token that commands send. There is no flag for it, since all users
// of the machine can read the flags of a process.
const tokenVariable = daemon.TokenVariable

// token returns the token without spaces around it: if it was read from a file, it may have a line end.
func token() string { return strings.TrimSpace(os.Getenv(tokenVariable)) }

// httpClient returns a client for requests to a node. It never uses a proxy.
func httpClient(settings *tls.Config) *http.Client {
	return &http.Client{Transport: &http.Transport{DisableKeepAlives: true, TLSClientConfig: settings}}
}

// An address is the value of a flag with the address of one node.
type address struct {
	flag string // name of the flag
	port string // what the port is called in texts: HTTP or admin
	addr string // host:port

	own  ownScheme    // replaces what the variables say about TLS and the token; "" for none
	kept *http.Client // see keepAlive; nil if each request opens a connection

	patience   time.Duration // for the next requests, beyond askTimeout
	etag, hint string        // headers of the last response
	warning    string        // the last one that a response had in its headers
	condition  http.Header   // of the next edits: see adminPort.editing

	offersConfirmation bool // the next requests have confirmHeader
	awaitsConfirmation bool // the last response had it
}

func httpAddress() address  { return address{flag: "addr", port: "HTTP", addr: "127.0.0.1:8080"} }
func adminAddress() address { return address{flag: "admin", port: "admin", addr: "127.0.0.1:8082"} }

func (a *address) String() string     { return a.addr }
func (a *address) Type() string       { return "address" }
func (a *address) Set(s string) error { return setNodeAddress(&a.addr, s) }

// setNodeAddress is daemon.SetListen for the address of a node that a command asks. A URL gets an error that says
// what to do.
func setNodeAddress(to *string, v string) error {
	if scheme, _, found := strings.Cut(v, "://"); found {
		return fmt.Errorf("%q is not an address: omit %s://, and for TLS set %s to the CA file",
			v, scheme, caVariable)
	}
	return daemon.SetListen(to, v)
}

// command returns a command line for people to copy. It has the same --admin flag as this command, if that is
// needed.
func (a *address) command(args string) string {
	// After an error no address is implied, so the flag is needed.
	if implied, _ := addressIn(adminVariable, adminAddress().addr); a.flag == adminAddress().flag && a.addr != implied {
		args += " --" + a.flag + " " + a.addr
	}
	return "tokenring " + args
}

func (a *address) addFlag(c *cobra.Command) {
	c.Flags().Var(a, a.flag, a.port+" address of a node")
	documentVariables(c, a.variable())
}

// keepAlive lets requests share a connection, until the returned function is called.
func (a *address) keepAlive() (end func(), err error) {
	_, settings, err := a.security()
	a.kept = &http.Client{Transport: &http.Transport{TLSClientConfig: settings}}
	return a.kept.CloseIdleConnections, err
}

// ask sends a request and returns the status and body of the answer.
func (a *address) ask(ctx context.Context, method, path string, body []byte) (int, []byte, error) {
	ctx, cancel := context.WithTimeout(ctx, askTimeout+a.patience+time.Duration(len(body))*perByte)
	defer cancel()
	scheme, settings, err := a.security()
	if err != nil {
		return 0, nil, err
	}
	req, err := http.NewRequestWithContext(ctx, method, scheme+"://"+a.addr+path, bytes.NewReader(body))
	if err != nil {
		return 0, nil, fmt.Errorf("make request: %w", err)
	}
	req.Header.Set("Date", time.Now().UTC().Format(http.TimeFormat)) // doctor compares the clocks
	if body != nil {
		req.Header.Set("Content-Type", "application/json")
		req.Header.Set("Prefer", "hints")
		req.Header.Set("User-Agent", "tokenring") // nodes take Go's default for a released CLI, which drops newer fields
	}
	if method != http.MethodGet {
		maps.Copy(req.Header, a.condition)
	}
	if a.offersConfirmation {
		req.Header.Set(confirmHeader, "true")
	}
	if token := token(); token != "" && a.own == "" {
		req.Header.Set("Authorization", "Bearer "+token)
	}
	resp, err := cmp.Or(a.kept, httpClient(settings)).Do(req)
	if err != nil {
		return 0, nil, a.noAnswer(err)
	}
	defer resp.Body.Close()
	a.etag, a.hint = resp.Header.Get("ETag"), resp.Header.Get("X-RateLimit-Hint")
	a.awaitsConfirmation = resp.Header.Get(confirmHeader) == "true"
	a.warning = cmp.Or(resp.Header.Get("X-RateLimit-Warning"), a.warning)
	answer, err := io.ReadAll(io.LimitReader(resp.Body, mostAnswer))
	if err != nil {
		return 0, nil, fmt.Errorf("read response from %s: %w", a.addr, err)
	}
	return resp.StatusCode, bytes.TrimSpace(answer), nil
}

var errNothingListens = errors.New("nothing listens")

// noAnswer returns an error that says why a node has not answered, and what may help.
func (a *address) noAnswer(err error) error {
	timeout := false
	if ue, ok := errors.AsType[*url.Error](err); ok {
		timeout, err = ue.Timeout(), ue.Err // without the URL, which people did not type
	}
	other := fmt.Sprintf("name another node with --%s", a.flag)
	text := err.Error() // errors of gRPC have no type that says the cause
	refused := errors.Is(err, syscall.ECONNREFUSED) || strings.Contains(text, "connection refused")
	switch {
	case refused && a.flag == "admin" && !a.local():
		return fmt.Errorf("nothing listens at %s: check that the node runs. It opens its admin port only to its own machine, "+
			"unless it is started with --admin :8082 and --tokens", a.addr)
	case refused:
		return fmt.Errorf("%w at %s: start a node with tokenring serve, or %s", errNothingListens, a.addr, other)
	case strings.Contains(text, "signal received"): // the cause with which signal.NotifyContext cancels
		return fmt.Errorf("interrupted while waiting for %s, which may still carry out the request", a.addr)
	case timeout:
		return fmt.Errorf("%s did not respond in time: try again, or %s", a.addr, other)
	case errors.Is(err, http.ErrSchemeMismatch):
		return fmt.Errorf("%s does not speak TLS: start the node with --tls-cert and --tls-key, or do not set %s",
			a.addr, caVariable)
	case strings.Contains(text, "malformed HTTP"): // this error has no type; people may have taken the gRPC port
		return fmt.Errorf("%s does not speak HTTP: expected the %s port of a node with --%s", a.addr, a.port, a.flag)
	case strings.Contains(text, "unknown authority"):
		return fmt.Errorf("the certificate of %s is not signed by a CA in the file that %s names", a.addr, caVariable)
	case wrongName.MatchString(text):
		other = "its certificate is not valid for this address: use a name or address from the certificate in --" + a.flag
	case strings.HasSuffix(strings.TrimRight(text, `"`), "EOF") && a.flag == httpAddress().flag:
		other = "if it uses TLS, set " + caVariable + " to its CA file"
	}
	return fmt.Errorf("request to %s failed: %w: %s", a.addr, err, other)
}

// wrongName matches errors about certificates that are not valid for the address that was asked.
var wrongName = regexp.MustCompile(`x509: (cannot validate certificate for|certificate is (not )?valid for|certificate relies on)`)

// local reports whether the address is on this machine.
func (a *address) local() bool {
	host, _, _ := net.SplitHostPort(a.addr)
	return host == "" || input.IsLoopback(host)
}

// A refusedError is the error that a node has answered with.
type refusedError struct {
	code, message string
	reason        apierror.Reason
	fields        []string // paths of the fields with invalid values
	unknownFields []string // paths of the fields, or names of the query parameters, that the node does not know
}

func (e *refusedError) Error() string { return e.message }

// rejectsField reports whether a node has rejected the value of a top-level field, or something inside that value.
func rejectsField(err error, name string) bool {
	refused, ok := errors.AsType[*refusedError](err)
	return ok && slices.ContainsFunc(refused.fields, func(path string) bool {
		return path == name || strings.HasPrefix(path, name+".")
	})
}

// unknownFields returns the fields and query parameters that a node has rejected as unknown.
func unknownFields(err error) []string {
	if refused, ok := errors.AsType[*refusedError](err); ok {
		return refused.unknownFields
	}
	return nil
}

// lacksRoute reports whether an admin port does not know the path, perhaps because its node is too old.
func lacksRoute(err error) bool {
	refused, ok := errors.AsType[*refusedError](err)
	return ok && refused.reason == apierror.UnknownAdminPath
}

// refusedWith reports whether a node has answered with an error of this code.
func refusedWith(err error, code string) bool {
	refused, ok := errors.AsType[*refusedError](err)
	return ok && refused.code == code
}

// refusal returns the error for an answer that is not the expected one. It adds what the user can do.
func (a *address) refusal(status int, answer []byte) error {
	var body apierror.Body
	if json.Unmarshal(answer, &body) != nil || body.Error.Message == "" {
		return fmt.Errorf("%s does not look like the %s port of a Tokenring node: status %d: %.100q", a.addr, a.port, status, answer)
	}
	if body.Error.Reason == "" {
		inferReason(&body.Error)
	}
	e := &refusedError{
		code: body.Error.Code, message: body.Error.Message,
		reason: body.Error.Reason, fields: body.Error.Fields, unknownFields: body.Error.UnknownFields,
	}
	switch {
	case e.code == "unknown_limit":
		e.message += ": " + a.command("limits get") + " lists all limits"
	case e.code == "unauthenticated":
		e.message = unauthenticated()
	case e.code == "tls_required":
		e.message = "this node requires TLS: set " + caVariable + " to its CA file"
	case e.reason == apierror.UnknownAdminPath, e.reason == apierror.UnknownClientPath:
		e.message = fmt.Sprintf("%s is the wrong port of the node: expected its %s port with --%s", a.addr, a.port, a.flag)
	}
	return e
}

// unauthenticated says what is wrong with the token that this command has sent.
func unauthenticated() string {
	if token() == "" {
		return "this node requires an access token: set " + tokenVariable
	}
	return "this node does not know the access token in " + tokenVariable
}

// An adminPort has the flags of all commands that ask the admin port of a node.
type adminPort struct {
	address
	format     string
	toTerminal bool // the output is shown, and not read by a program
}

// newAdminCommand completes a command that asks the admin port of a node: it adds the flags, and do as what
// the command does.
func newAdminCommand(c *cobra.Command, do func(*cobra.Command, *adminPort, []string) error, formats ...string) *cobra.Command {
	p := &adminPort{address: adminAddress()}
	p.addFlag(c)
	addOutput(c, &p.format, formats...)
	c.RunE = func(c *cobra.Command, args []string) error {
		if err := p.resolve(c); err != nil {
			return err
		}
		p.toTerminal = writesToTerminal(c.OutOrStdout())
		err := do(c, p, args)
		if p.warning != "" {
			warn(c, "%s", printable(p.warning))
		}
		return err
	}
	return c
}

// read sends a request and decodes the JSON of its answer into a value. Something else than a node may answer
// with other JSON, which decodes without an error. So filled reports whether the value has what it must have.
func (a *address) read(ctx context.Context, method, path string, body []byte, into any, filled func() bool) ([]byte, error) {
	status, answer, err := a.ask(ctx, method, path, body)
	if err != nil {
		return nil, err
	}
	if status != http.StatusOK || json.Unmarshal(answer, into) != nil || !filled() {
		return nil, a.refusal(status, answer)
	}
	return answer, nil
}

// show prints the JSON of an answer if that is the format, and otherwise the text.
func show(c *cobra.Command, format string, answer []byte, text string) error {
	if format == formatJSON {
		text = string(escapeControls(answer)) + "\n"
	}
	if _, err := io.WriteString(c.OutOrStdout(), text); err != nil {
		return fmt.Errorf("print response: %w", err)
	}
	return nil
}

// caVariable is the variable that names the file of the authority for certificates of nodes.
const caVariable = daemon.CAVariable

// security returns the scheme and the TLS settings for requests to a port. They use TLS if caVariable names
// an authority, except for an admin port on this machine, which also accepts plain text.
//
// In the container of a node, a command often has the variables of the node, and asks this node. If they
// include a certificate, the HTTP port needs TLS, but no authority: a node on the same machine need not prove
// who it is.
func (a *address) security() (scheme string, settings *tls.Config, err error) {
	ca := os.Getenv(caVariable)
	hasOwnCertificate := os.Getenv(daemon.Variable("tls-cert")) != "" && a.local()
	isLocalAdminPort := a.flag == adminAddress().flag && a.local()
	expectsTLS := ca != "" || hasOwnCertificate
	switch {
	case a.own == ownTLS:
		return "https", &tls.Config{InsecureSkipVerify: true}, nil
	case a.own == ownPlain || isLocalAdminPort || !expectsTLS:
		return "http", nil, nil
	case ca == "":
		return "https", &tls.Config{InsecureSkipVerify: true}, nil
	}
	data, err := os.ReadFile(ca)
	if err != nil {
		return "", nil, fmt.Errorf("%s: %w", caVariable, err)
	}
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(data) {
		return "", nil, fmt.Errorf("%s: there is no certificate in %s: expected PEM", caVariable, ca)
	}
	return "https", &tls.Config{RootCAs: roots}, nil
}

package resp

import (
	"crypto/tls"
	"errors"
	"fmt"

	"github.com/tokenring/tokenring/transport/identity"
	"github.com/tokenring/tokenring/transport/internal/handshake"
	"github.com/tokenring/tokenring/transport/request"
	"github.com/tokenring/tokenring/transport/secure"
)

// A caller is the client of a connection with its rights. They are looked up once for all commands that arrive together.
type caller struct {
	identity.Client
	known    bool  // Client and refusal are up to date
	refusal  error // why the client is not authorized, or nil
	evidence identity.Evidence
}

var errNoAuth = errors.New("NOAUTH Authentication required: expected a token from the file of --tokens as the password")

// admit returns an error if the client is not authorized to use the port.
func (c *conn) admit() error {
	who := &c.caller
	if who.known {
		return who.refusal
	}
	if !who.evidence.Peer.IsValid() { // not known at Accept, before the PROXY protocol header
		who.evidence = identity.Evidence{Peer: identity.Peer(c.net.RemoteAddr()), Local: identity.Peer(c.net.LocalAddr())}
		if t, ok := c.net.(*tls.Conn); ok {
			who.evidence.Certified = secure.Known(t.ConnectionState())
		}
	}
	who.known, who.evidence.Authorization = true, c.authorization
	who.Client, who.refusal = c.server.gate.Admit(who.evidence)
	switch {
	case who.refusal == nil:
	case c.authorization == "":
		who.refusal = errNoAuth
	case errors.Is(who.refusal, identity.ErrToken):
		who.refusal = errors.New("WRONGPASS invalid username-password pair: expected a token from the file of --tokens as the password")
	default:
		who.refusal = coded(who.refusal)
	}
	return who.refusal
}

// admitKeys returns an error if the client may not choose keys. The message is the same as over HTTP and gRPC.
func (c *conn) admitKeys() error {
	if err := c.admit(); err != nil {
		return err
	}
	err := request.Permit(c.caller.Client, request.Use{Key: true})
	if err == nil {
		return nil
	}
	if err = coded(err); c.server.config.Identity.WantsTokens() {
		return fmt.Errorf("%w; a token with may: [key] in the file of --tokens makes a trusted caller", err)
	}
	return err
}

// admitCheck is admitKeys, but also reports a refusal to the monitors of refused callers and of TLS handshakes.
func (c *conn) admitCheck() error {
	err := c.admitKeys()
	if err != nil {
		c.refused(err)
		handshake.ListenerOf(c.net).Refused(c.caller.evidence, &request.Error{Code: request.PermissionDenied})
	}
	return err
}

// auth takes a token where Redis takes a password. The name of the user does not matter: tokens have names of their own.
func auth(c *conn, cmd command) error {
	if len(cmd) == 2 && !c.server.config.Identity.WantsTokens() {
		return errors.New("ERR AUTH <password> called without any password configured for the default user: this node has no --tokens")
	}
	if err := c.authenticate(cmd[len(cmd)-1]); err != nil {
		return err
	}
	return c.say(okay)
}

// authenticate sets the token of the connection. After an error, the previous token stays.
func (c *conn) authenticate(token []byte) error {
	before := c.authorization
	c.authorization, c.caller.known = "Bearer "+string(token), false
	err := c.admit()
	if err != nil {
		c.refused(err) // record it now, since such a client never sends a check
		c.authorization, c.caller.known = before, false
	}
	return err
}

// refused records that the client was refused.
func (c *conn) refused(err error) {
	c.server.gate.Refused("RESP", c.caller.evidence, nil, &request.Error{Code: request.PermissionDenied, Message: err.Error()})
}

package resp

import (
	"errors"
	"fmt"
	"strconv"
)

// A session is what the commands of a connection have set. RESET clears it.
type session struct {
	name          string       // that the client has given itself
	authorization string       // the client's token in the form of an HTTP header value: "Bearer TOKEN"
	database      int          // the number that SELECT has chosen; an index into databases
	queue         *transaction // between MULTI and EXEC; otherwise nil
}

func hello(c *conn, cmd command) (err error) {
	protocol, name := 2, c.name
	if c.out.resp3 {
		protocol = 3
	}
	if len(cmd) > 1 {
		if protocol, err = strconv.Atoi(string(cmd[1])); err != nil {
			return errors.New("ERR Protocol version is not an integer or out of range")
		}
		if protocol != 2 && protocol != 3 {
			return errors.New("NOPROTO unsupported protocol version: expected 2 or 3")
		}
	}
	for i := 2; i < len(cmd) && err == nil; {
		switch option := keyword(cmd[i]); {
		case option == "AUTH" && i+2 < len(cmd):
			err, i = c.authenticate(cmd[i+2]), i+3
		case option == "SETNAME" && i+1 < len(cmd):
			name, i = string(cmd[i+1]), i+2
		default:
			err = fmt.Errorf("ERR Syntax error in HELLO option '%s': expected AUTH username token, or SETNAME name", short(cmd[i]))
		}
	}
	if err == nil {
		err = c.admit()
		if err != nil {
			c.refused(err) // record it now, since a RESP3 client gives up after a failed HELLO
		}
	}
	if err != nil {
		return err
	}
	c.reply().resp3, c.name = protocol == 3, name
	return c.say(pairs{
		"server", "redis", "version", redisVersion, "proto", protocol, "id", int(c.id), "mode", "standalone", "role", "master", "modules", list{},
	})
}

func quit(c *conn, _ command) error {
	c.ended = true
	return c.say(okay)
}

func reset(c *conn, _ command) error {
	c.reply().resp3 = false
	c.session, c.caller.known = session{}, false
	return c.say(status("RESET"))
}

func ping(c *conn, cmd command) error {
	if len(cmd) == 1 {
		return c.say(status("PONG"))
	}
	return c.say(string(cmd[1]))
}

// selectDatabase implements SELECT, since many Redis URLs have a database number. Each database has its own buckets.
func selectDatabase(c *conn, cmd command) error {
	n, err := strconv.Atoi(string(cmd[1]))
	if err != nil || n < 0 || n >= len(databases) {
		return fmt.Errorf("ERR DB index is out of range: expected 0 to %d", len(databases)-1)
	}
	c.database = n
	return c.say(okay)
}

const clientUsage = "SETNAME name | GETNAME | ID | SETINFO name value | NO-EVICT on | NO-TOUCH on | TRACKING ON OPTIN"

// client implements the subcommands of CLIENT that libraries send.
func client(c *conn, cmd command) error {
	switch sub, n := keyword(cmd[1]), len(cmd)-2; {
	case sub == "SETNAME" && n == 1:
		c.name = string(cmd[2])
	case sub == "SETINFO" && n == 2, sub == "NO-EVICT" && n == 1, sub == "NO-TOUCH" && n == 1:
	case sub == "TRACKING" && n == 2 && keyword(cmd[3]) == "OPTIN":
		// The client library rueidis sends this by default. Accepting it is harmless: with OPTIN, a client caches a reply
		// only after CLIENT CACHING, which this server refuses.
	case sub == "GETNAME" && c.name == "":
		return c.say(nil)
	case sub == "GETNAME":
		return c.say(c.name)
	case sub == "ID":
		return c.say(int(c.id))
	default:
		return unknownSubcommand(cmd, clientUsage)
	}
	return c.say(okay)
}

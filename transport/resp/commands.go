package resp

import (
	"errors"
	"fmt"
	"strings"
	"time"
)

// A handler describes a command and carries it out.
type handler struct {
	name        string
	usage       string // the syntax of the arguments, shown in error messages
	least, most int    // number of arguments
	// run answers by conn.say or conn.ask, or returns the error that is the answer.
	run func(*conn, command) error
	// firstKey and lastKey are positions in the command: 0 if it names no key, and -1 for the last argument.
	firstKey, lastKey int
	writes            bool // it changes a bucket
	open              bool // set if a client may send the command without authenticating
	atOnce            bool // it runs immediately even inside MULTI
}

// handlers has all commands by their names in capitals. init fills it, since some commands refer to it.
var handlers = map[string]*handler{}

func init() {
	const many, keys = maxWords, "key [key ...]"
	for _, h := range []handler{
		{name: "CL.THROTTLE", usage: "key max_burst count period [quantity]", least: 4, most: 5, run: throttle, firstKey: 1, lastKey: 1, writes: true},
		{name: "TTL", usage: "key", least: 1, most: 1, run: timeToLive(time.Second), firstKey: 1, lastKey: 1},
		{name: "PTTL", usage: "key", least: 1, most: 1, run: timeToLive(time.Millisecond), firstKey: 1, lastKey: 1},
		{name: "EXISTS", usage: keys, least: 1, most: many, run: exists, firstKey: 1, lastKey: -1},
		{name: "DEL", usage: keys, least: 1, most: many, run: del, firstKey: 1, lastKey: -1, writes: true},
		{name: "UNLINK", usage: keys, least: 1, most: many, run: del, firstKey: 1, lastKey: -1, writes: true},

		{name: "TOKENRING.CHECK", usage: checkUsage, least: 2, most: 12, run: checkLimit, firstKey: 2, lastKey: 2, writes: true},
		// The lease argument is declared as a Redis key, since some Redis Cluster clients cannot route a command that has no key.
		{name: "TOKENRING.RELEASE", usage: "lease", least: 1, most: 1, run: release, firstKey: 1, lastKey: 1, writes: true, open: true},
		{name: "TOKENRING.RENEW", usage: "lease", least: 1, most: 1, run: renew, firstKey: 1, lastKey: 1, writes: true, open: true},

		{name: "MULTI", run: multi, atOnce: true},
		{name: "EXEC", run: exec, atOnce: true},
		{name: "DISCARD", run: discard, atOnce: true},

		{name: "HELLO", most: many, run: hello, open: true},
		{name: "AUTH", usage: "[username] token", least: 1, most: 2, run: auth, open: true},
		{name: "QUIT", most: many, run: quit, open: true, atOnce: true},
		{name: "RESET", run: reset, open: true, atOnce: true},
		{name: "PING", usage: "[message]", most: 1, run: ping},
		{name: "ECHO", usage: "message", least: 1, most: 1, run: ping},
		{name: "SELECT", usage: "index", least: 1, most: 1, run: selectDatabase},
		{name: "CLIENT", usage: clientUsage, least: 1, most: many, run: client},
		{name: "INFO", most: many, run: info},
		{name: "CONFIG", usage: configUsage, least: 1, most: many, run: getConfig},
		{name: "COMMAND", most: many, run: listCommands},
		{name: "CLUSTER", usage: clusterUsage, least: 1, most: many, run: cluster},
		{name: "READONLY", run: accept}, {name: "READWRITE", run: accept}, {name: "ASKING", run: accept}, {name: "UNWATCH", run: accept},
	} {
		handlers[h.name] = &h
	}
}

// carryOut answers a command, or keeps it for EXEC. raw is the command as it was sent.
func (c *conn) carryOut(cmd command, raw []byte) {
	h, err := c.find(cmd)
	switch {
	case err != nil:
		err = c.abort(h, err)
	case c.queue != nil && !h.atOnce:
		err = c.enqueue(raw)
	default:
		err = h.run(c, cmd)
	}
	if err != nil {
		c.reply().fail(err)
	}
	if len(c.out.bytes) > maxUnsent {
		c.send()
	}
}

// find returns the handler of a command, or nil, and an error if the command cannot be carried out.
func (c *conn) find(cmd command) (*handler, error) {
	h := handlers[string(cmd[0])]
	if h == nil {
		h = handlers[keyword(cmd[0])]
	}
	switch n := len(cmd) - 1; {
	case h == nil:
		return nil, unknown(cmd)
	case n < h.least || n > h.most:
		return h, fmt.Errorf("ERR wrong number of arguments for '%s' command. Usage: %s",
			strings.ToLower(h.name), strings.TrimSpace(h.name+" "+h.usage))
	case h.open:
		return h, nil
	case h.firstKey > 0:
		return h, c.admitCheck()
	}
	return h, c.admit()
}

// say answers a command: see reply.value. It returns nil, so that a handler can end with it.
func (c *conn) say(v any) error {
	c.reply().value(v)
	return nil
}

// accept replies OK to commands that client libraries send automatically, and that have no effect here.
func accept(c *conn, _ command) error { return c.say(okay) }

// unknown returns the error for a command that does not exist. It begins as in Redis, since clients match the prefix.
func unknown(cmd command) error {
	text := "ERR unknown command '" + short(cmd[0]) + "', with args beginning with: "
	for _, arg := range cmd[1:min(len(cmd), 4)] {
		text += "'" + short(arg) + "' "
	}
	return errors.New(text + "(Tokenring keeps no data and runs no scripts: expected CL.THROTTLE or TOKENRING.CHECK)")
}

func unknownSubcommand(cmd command, usage string) error {
	return fmt.Errorf("ERR unknown subcommand '%s' or wrong arguments. Usage: %s %s", short(cmd[1]), keyword(cmd[0]), usage)
}

// short returns the beginning of a word, for an error.
func short(word []byte) string { return string(word[:min(len(word), 64)]) }

// keyword returns the name of a command or of an option in capitals.
func keyword(word []byte) string { return strings.ToUpper(short(word)) }

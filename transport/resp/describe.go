package resp

import (
	"errors"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
)

// redisVersion is the Redis version that the server reports. Clients choose their commands by it.
const redisVersion = "7.4.0"

// sections has what clients look for in INFO before they send anything else.
//
// A node serves both standalone and cluster clients. The mode is standalone, as in HELLO, since clients that detect the
// mode would otherwise refuse SELECT. Clients that are configured for a cluster check cluster_enabled. loading is
// always 0, since a node also serves checks while it joins or leaves.
var sections = []struct{ name, fields string }{
	{"Server", "redis_version:" + redisVersion + "\r\nredis_mode:standalone\r\nserver_name:tokenring\r\n"},
	{"Persistence", "loading:0\r\n"},
	{"Replication", "role:master\r\nconnected_slaves:0\r\n"},
	{"Cluster", "cluster_enabled:1\r\n"},
}

// info sends the sections that the client names, or all. As in Redis, an unknown section is empty.
func info(c *conn, cmd command) error {
	named := func(names ...string) bool {
		return slices.ContainsFunc(cmd[1:], func(word []byte) bool { return slices.Contains(names, keyword(word)) })
	}
	all := len(cmd) == 1 || named("DEFAULT", "ALL", "EVERYTHING")
	var texts []string
	for _, s := range sections {
		if all || named(strings.ToUpper(s.name)) {
			texts = append(texts, "# "+s.name+"\r\n"+s.fields)
		}
	}
	return c.say(verbatim(strings.Join(texts, "\r\n")))
}

const configUsage = "GET parameter [parameter ...]"

// getConfig implements CONFIG GET, only for "databases". StackExchange.Redis treats a server that answers CLUSTER NODES as a
// cluster, unless it has several databases. As in Redis, a parameter may be a pattern, and an unknown one is left out.
func getConfig(c *conn, cmd command) error {
	if keyword(cmd[1]) != "GET" || len(cmd) < 3 {
		return unknownSubcommand(cmd, configUsage)
	}
	for _, pattern := range cmd[2:] {
		if found, _ := path.Match(keyword(pattern), "DATABASES"); found { // a malformed pattern matches nothing
			return c.say(pairs{"databases", strconv.Itoa(len(databases))})
		}
	}
	return c.say(pairs{})
}

// listCommands implements COMMAND, which lists the commands and the positions of their keys.
func listCommands(c *conn, cmd command) error {
	sub := "INFO"
	if len(cmd) > 1 {
		sub = keyword(cmd[1])
	}
	var all list
	switch {
	case sub == "INFO" && len(cmd) > 2:
		for _, name := range cmd[2:] {
			all = append(all, handlers[keyword(name)].describe())
		}
	case sub == "INFO":
		for _, name := range slices.Sorted(maps.Keys(handlers)) {
			all = append(all, handlers[name].describe())
		}
	case sub == "COUNT":
		return c.say(len(handlers))
	case sub == "GETKEYS" && len(cmd) > 2:
		return listKeys(c, cmd[2:])
	default: // includes DOCS; redis-cli tolerates the error
		return unknownSubcommand(cmd, "[COUNT | INFO name ... | GETKEYS command ...]")
	}
	return c.say(all)
}

func listKeys(c *conn, cmd command) error {
	h := handlers[keyword(cmd[0])]
	if h == nil || h.firstKey == 0 || len(cmd) <= h.firstKey {
		return errors.New("ERR The command has no key arguments")
	}
	if h.lastKey > 0 {
		cmd = cmd[:h.lastKey+1]
	}
	var keys list
	for _, key := range cmd[h.firstKey:] {
		keys = append(keys, string(key))
	}
	return c.say(keys)
}

// describe returns a command as COMMAND lists it, or nil for none. Its arity is the number of its words, below zero if
// there may be more. The empty lists are categories, tips, key specifications and subcommands, which redis-py expects.
func (h *handler) describe() any {
	if h == nil {
		return nil
	}
	arity, flag := h.least+1, status("readonly")
	if h.name == "CL.THROTTLE" {
		arity = -1 // the arity that the redis-cell module reports for this command
	} else if h.most > h.least {
		arity = -arity
	}
	if h.writes {
		flag = "write"
	}
	step := min(h.firstKey, 1)
	return list{strings.ToLower(h.name), arity, list{flag}, h.firstKey, h.lastKey, step, list{}, list{}, list{}, list{}}
}

package resp

import (
	"errors"
	"maps"
	"slices"
	"strings"
)

// redisVersion is the release of Redis whose answers these are. Clients choose their commands by it.
const redisVersion = "7.4.0"

// info has what clients look for before they send anything else. It always sends all sections. A node never says that it
// is loading: it answers checks also while it joins or leaves.
func info(c *conn, _ command) error {
	return c.say(verbatim(strings.Join([]string{
		"# Server", "redis_version:" + redisVersion, "redis_mode:standalone", "server_name:tokenring", "",
		"# Persistence", "loading:0", "",
		"# Replication", "role:master", "connected_slaves:0", "",
		"# Cluster", "cluster_enabled:1", "",
	}, "\r\n")))
}

// listCommands tells clients which commands there are, and where their keys stand.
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
	default: // also DOCS, without which redis-cli goes on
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
		arity = -1 // as redis-cell has it
	} else if h.most > h.least {
		arity = -arity
	}
	if h.writes {
		flag = "write"
	}
	step := min(h.firstKey, 1)
	return list{strings.ToLower(h.name), arity, list{flag}, h.firstKey, h.lastKey, step, list{}, list{}, list{}, list{}}
}

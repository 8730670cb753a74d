package daemon

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/spf13/pflag"
	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/transport/embedded"
)

// This file has what tokenring proxy adds to the settings of serve. site.go reads those of one port.

// sitesField is the list in a settings file with which one node serves several ports. Its entries have the fields of siteSettings.
const sitesField = "proxies"

var rateSetting = setting{name: "rate", kind: "rate",
	usage: "rate of the limit in --limit, such as 100/m, for a start without a limits file (default none)"}

// proxySettings describes the flags, variables and fields that only proxy has. loadSites applies them.
var proxySettings = func() (all []setting) {
	for _, s := range siteSettings {
		all = append(all, s.setting)
	}
	return append(all, rateSetting)
}()

// AddProxyFlags defines the flags of proxy.
func AddProxyFlags(flags *pflag.FlagSet) {
	addFlags(flags, proxySettings)
	AddFlags(flags)
	for _, name := range clientPorts {
		flags.Lookup(name).DefValue = ""
		flags.Lookup(name).Usage += " (default off)"
	}
	for _, name := range clusterPorts {
		f := flags.Lookup(name)
		f.Usage += fmt.Sprintf(" (default %s in a cluster, and otherwise 127.0.0.1%[1]s)", f.DefValue)
		f.DefValue = ""
	}
}

func isProxyCommand(flags *pflag.FlagSet) bool { return flags.Lookup("to") != nil }

func (all values) isProxy() bool { return all["to"].value != "" || all[sitesField].value != "" }

// The ports of serve for which proxy has other defaults, since it shares its host with an application and may face the internet.
var (
	clientPorts  = []string{"http", "grpc"}
	clusterPorts = []string{"gossip", "peer"}
)

// proxyDefault returns the default of a setting for proxy.
func (all values) proxyDefault(set setting) string {
	isGiven := func(name string) bool { return all[name].value != "" }
	inCluster := slices.ContainsFunc([]string{"join", "advertise", "gossip", "peer"}, isGiven)
	switch {
	case slices.Contains(clientPorts, set.name):
		return ""
	case slices.Contains(clusterPorts, set.name) && !inCluster:
		return "127.0.0.1" + set.value
	}
	return set.value
}

// setClientPort accepts a listen address. Only a proxy may have none.
func (s *Settings) setClientPort(to *string, v string) error {
	if s.sites != nil {
		return setOptional(to, v, SetListen)
	}
	return SetListen(to, v)
}

// fitCommand returns an error if the values are those of the other command.
func (all values) fitCommand(flags *pflag.FlagSet) error {
	if isProxyCommand(flags) {
		if !all.isProxy() {
			return errors.New("--to is missing: " + targetAllowed)
		}
		return nil
	}
	if g := cmp.Or(all[sitesField], all.firstOf(proxySettings)); g.origin != "" {
		return fmt.Errorf("%s: is a setting of tokenring proxy: run that command instead of serve, or remove the setting", g.origin)
	}
	return nil
}

// firstOf returns the first of some settings that is given, or the zero value.
func (all values) firstOf(some []setting) given {
	for _, set := range some {
		if g, ok := all[set.name]; ok {
			return g
		}
	}
	return given{}
}

// entryPrefix begins the names under which values has an entry of sitesField and its fields.
func entryPrefix(i int) string { return fmt.Sprintf("%s.%d.", sitesField, i) }

// addSites adds the entries of sitesField. The value of that field itself becomes their text, so that a change shows.
func (all values) addSites(path, origin string, list *yaml.Node) error {
	const want = "expected a list of ports, each with from, to and limit"
	if _, again := all[sitesField]; again {
		return fmt.Errorf("%s: is given twice", origin)
	}
	if list.Kind != yaml.SequenceNode || len(list.Content) == 0 {
		return fmt.Errorf("%s: has no entries: %s", origin, want)
	}
	var text strings.Builder
	for i, entry := range list.Content {
		prefix := entryPrefix(i)
		all[prefix] = given{origin: fmt.Sprintf("%s:%d", path, entry.Line)}
		if entry.Kind != yaml.MappingNode {
			return fmt.Errorf("%s: is not a mapping: %s", all[prefix].origin, want)
		}
		for pair := range slices.Chunk(entry.Content, 2) {
			name := pair[0].Value
			origin := fmt.Sprintf("%s:%d: %s", path, pair[0].Line, name)
			if !slices.ContainsFunc(siteSettings, func(s siteSetting) bool { return s.name == name }) {
				return fmt.Errorf("%s: is not a field of a port: expected from, to, limit, counts, cors-origins or timeout", origin)
			}
			if _, again := all[prefix+name]; again {
				return fmt.Errorf("%s: is given twice", origin)
			}
			value, err := fromNode(pair[1], find(name).list)
			if err != nil {
				return fmt.Errorf("%s: %w", origin, err)
			}
			all[prefix+name] = given{value, origin}
			fmt.Fprintf(&text, "%s%s=%q ", prefix, name, value)
		}
	}
	all[sitesField] = given{cmp.Or(text.String(), "empty"), origin}
	return nil
}

// loadSites applies proxySettings and sitesField.
func (s *Settings) loadSites(all values) error {
	s.sites, s.rate = nil, all[rateSetting.name].value
	if !all.isProxy() {
		if g := all.firstOf(proxySettings); g.origin != "" {
			return fmt.Errorf("%s: is a setting of tokenring proxy: expected the field to as well", g.origin)
		}
		return nil
	}
	prefixes := []string{""}
	if list, ok := all[sitesField]; ok {
		if g := all.firstOf(proxySettings[:len(siteSettings)]); g.origin != "" {
			return fmt.Errorf("%s: cannot be combined with the list in %s: expected it in an entry of that list", g.origin, list.origin)
		}
		prefixes = nil
		for i := 0; all[entryPrefix(i)].origin != ""; i++ {
			prefixes = append(prefixes, entryPrefix(i))
		}
	}
	for _, prefix := range prefixes {
		next, err := readSite(all, prefix)
		if err != nil {
			return err
		}
		isTaken := slices.ContainsFunc(s.sites, func(other site) bool { return other.from == next.from })
		if isTaken && !strings.HasSuffix(next.from, ":0") {
			return fmt.Errorf("%s: an earlier entry has %s too: expected an address of its own for each port", next.fromOrigin, next.from)
		}
		s.sites = append(s.sites, next)
	}
	return nil
}

// defineRate sets the limits to the one that --rate defines.
func (s *Settings) defineRate(all values) error {
	origin, names := all[rateSetting.name].origin, s.sites[0].Limits
	if s.LimitsFile != "" {
		return fmt.Errorf("%s: cannot be combined with %s: expected the rate in that file", origin, all["limits"].origin)
	}
	if len(names) > 1 || slices.ContainsFunc(s.sites, func(other site) bool { return !slices.Equal(other.Limits, names) }) {
		return fmt.Errorf("%s: defines one limit, but several are named: expected a file in --limits that defines them", origin)
	}
	if _, err := limits.Inline(s.rate, nil); err != nil {
		return fmt.Errorf("%s: %s", origin, strings.TrimPrefix(err.Error(), "rate: "))
	}
	file, _ := json.Marshal(map[string]any{"limits": []any{map[string]string{"name": names[0], "rate": s.rate}}}) // cannot fail for these types
	var err error
	s.Limits, err = limits.ParseFor(file, s.OnFailure, s.CheckRule)
	return InFile(origin, err)
}

// checkLimitNames returns an error if a port names a limit that is not defined. It lets a name pass that a command may have
// defined in the cluster or in the data directory, unless it looks like a file.
func (s *Settings) checkLimitNames() error {
	if s.sites == nil {
		return nil
	}
	var defined []string
	for e := range s.Limits.Entries() {
		if e.Origin != limits.FromNobody && !slices.Contains(defined, e.ID.Limit) {
			defined = append(defined, e.ID.Limit)
		}
	}
	want := "expected --rate, or a file in --limits that defines it"
	if len(defined) > 0 {
		want = "expected one of " + strings.Join(defined[:min(len(defined), 10)], ", ")
	}
	mayBeElsewhere := len(s.Join) > 0 || s.DataDir != ""
	for _, site := range s.sites {
		for _, name := range site.Limits {
			switch {
			case slices.Contains(defined, name):
			case !site.namesLimit && len(defined) > 0: // the built-in limit default would silently apply instead
				return fmt.Errorf("%s: is missing, and %s defines no limit named %s: %s", site.limitOrigin, s.LimitsFile, name, want)
			case name == limits.DefaultName:
			case looksLikeFile(name):
				return fmt.Errorf("%s: %q is a file: expected the name of a limit. A limits file belongs in --limits", site.limitOrigin, name)
			case !mayBeElsewhere:
				return fmt.Errorf("%s: the limit %q is not defined: %s", site.limitOrigin, name, want)
			}
		}
	}
	return nil
}

// warnOfUndefined warns of the names that checkLimitNames has let pass, unless the data directory has defined them.
func (s *Settings) warnOfUndefined(set *limits.Set, log warner) {
	for _, site := range s.sites {
		for _, name := range site.Limits {
			if set.Resolve(name, "") == nil {
				log.Warn("a limit of the proxy is not defined on this node: correct --limit, unless a command has defined it in the cluster", "limit", name)
			}
		}
	}
}

func looksLikeFile(name string) bool {
	info, err := os.Stat(name)
	hasSuffix := func(suffix string) bool { return strings.HasSuffix(name, suffix) }
	return err == nil && info.Mode().IsRegular() || slices.ContainsFunc([]string{".yaml", ".yml", ".json"}, hasSuffix)
}

// refuseLoops returns an error if an application's address is a port of this node. Visitors would reach that port from
// loopback, which it trusts.
func (s *Settings) refuseLoops(values) error {
	own := map[string]string{"--http": s.HTTP, "--grpc": s.GRPC, "--resp": s.RESP, "--admin": s.Admin, "--metrics": s.Metrics, "--gossip": s.Gossip, "--peer": s.Peer}
	for _, site := range s.sites {
		for flag, addr := range own {
			if reaches(site.To, addr) {
				return fmt.Errorf("%s: %s is this node's own %s port: expected the application's address, or another address in %[3]s", site.toOrigin, site.To, flag)
			}
		}
		if slices.ContainsFunc(s.sites, site.forwardsTo) {
			return fmt.Errorf("%s: %s is the proxy itself, so requests would loop: expected the application's address, or another address in --from", site.toOrigin, site.To)
		}
	}
	return nil
}

// listenForVisitors opens the ports of the proxy. If it returns an error, none is open.
func (s *Settings) listenForVisitors(c *embedded.Config) error {
	var plain net.ListenConfig
	plain.SetMultipathTCP(false) // such a socket takes no filter, with which the proxy closes its port without a reset
	for _, site := range s.sites {
		var err error
		site.Listener, err = plain.Listen(context.Background(), "tcp", site.from)
		if err != nil {
			for _, opened := range c.Proxies {
				_ = opened.Listener.Close() // nothing has used it yet
			}
			return fmt.Errorf("%s %s: %w", site.fromOrigin, site.from, whyNotListen(err))
		}
		c.Proxies = append(c.Proxies, site.Proxy)
	}
	return nil
}

// longestTimeout returns how long a stopping proxy may wait for running requests, or 0 for serve.
func (s *Settings) longestTimeout() (longest time.Duration) {
	for _, site := range s.sites {
		longest = max(longest, site.Timeout)
	}
	return longest
}

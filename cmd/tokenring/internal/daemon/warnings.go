package daemon

import (
	"fmt"
	"log/slog"
	"net/netip"
	"strings"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

// warn logs settings that are valid, but insecure or probably a mistake. Package embedded logs those that do
// not depend on flags and files.
func (s *Settings) warn(log *slog.Logger) {
	s.standing.set("settings", log, s.warnOfSettings)
	s.standing.setLimits(s.Limits, s.LimitsFile, log)
}

func (s *Settings) warnOfSettings(log warner) {
	if len(s.withoutValue) > 0 {
		log.Warn("settings were given without a value: set the variables that they come from, or leave the settings out",
			"settings", strings.Join(s.withoutValue, ","))
	}
	warnOfOverrides(overridesIn(s.given), log)
	s.warnOfUnusedData(log)
	s.warnOfReaders(log)
	s.warnOfAnonymous(log)
	s.warnOfNetworks(log)
	if s.sites != nil && s.rate == "" && s.LimitsFile == "" {
		log.Warn("the proxy has neither --rate nor --limits, so unless a command defines its limits, each client gets 1 request per second")
	}
}

func warnOfOverrides(all []override, log warner) {
	for _, o := range all {
		if o.name == "default-data" { // no mistake: the systemd unit sets it, and the file's value is for hosts without that unit
			continue
		}
		log.Warn("a field of the settings file is ignored, since a flag or a variable has another value: remove one of the two",
			"field", o.field, "overridden_by", o.by)
	}
}

// warnOfAnonymous warns that clients need no token, if the tokens file does not say whether they do.
func (s *Settings) warnOfAnonymous(log warner) {
	if s.Tokens != nil && s.Tokens.AnonymousUnsaid() && s.Tokens.Anonymous() {
		log.Warn("clients without a token may send checks, since the tokens file does not forbid it: "+
			"add a line anonymous: true or anonymous: false", "file", s.TokensFile)
	}
}

// warnOfReaders warns of files with secrets that all users of this machine can read or change.
func (s *Settings) warnOfReaders(log warner) {
	for _, path := range []string{s.GossipKeys, s.PeerKey, s.TLSKey, s.TokensFile} {
		if path != "" && isOpenToAll(path) {
			log.Warn("all users of this machine can read or change a file with secrets: run chmod o-rwx on it", "file", path)
		}
	}
}

// warnOfNetworks warns of trusted networks that may be meant as single addresses.
func (s *Settings) warnOfNetworks(log warner) {
	for _, list := range []struct {
		flag     string
		networks []netip.Prefix
	}{{"--trusted-proxies", s.TrustedProxies}, {"--trusted-callers", s.TrustedCallers}, {"--envoy-callers", s.EnvoyCallers}} {
		for _, p := range list.networks {
			if doubt := input.NetworkWarning(p); doubt != "" {
				log.Warn(list.flag + ": " + doubt)
			}
		}
	}
}

// setLimits warns of settings in a limits file that are valid, but probably a mistake.
func (s *standingWarnings) setLimits(set *limits.Set, file string, log *slog.Logger) {
	all := set.Warnings()
	s.set("limits file", log, func(log warner) {
		for _, w := range all {
			log.Warn("limits file: "+w.Message, "file", fmt.Sprintf("%s:%d", file, w.Line), "field", w.Field)
		}
	})
}

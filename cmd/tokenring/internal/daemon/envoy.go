package daemon

import (
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/transport/envoy"
	"github.com/tokenring/tokenring/transport/envoy/rules"
)

// mostRulesFiles is how many files and directories are looked at below --envoy-config. Without a bound, a node that is
// given / would search the whole machine several times a second.
const mostRulesFiles = 10_000

// RulesFiles returns the files with rules at a path: that file, or all files in that directory and below it.
// Names that begin with a dot do not count, since Kubernetes mounts each file of a ConfigMap once more below
// ..data.
func RulesFiles(path string) ([]string, error) {
	var s search
	err := s.add(path, nil)
	return s.found, err
}

type search struct {
	found  []string
	looked int // files and directories
}

// add adds a file, or the files of a directory. above has the ancestors of path, to detect cycles of symbolic links.
func (s *search) add(path string, above []os.FileInfo) error {
	info, err := os.Stat(path)
	switch {
	case err != nil:
		return err
	case !info.IsDir() && len(above) > 0 && !info.Mode().IsRegular():
		return fmt.Errorf("%s is neither a file nor a directory", path) // a pipe would block the reader
	case !info.IsDir():
		s.found = append(s.found, path)
		return nil
	case slices.ContainsFunc(above, func(a os.FileInfo) bool { return os.SameFile(a, info) }):
		return nil
	}
	entries, err := os.ReadDir(path)
	if err != nil {
		return err
	}
	for _, e := range entries {
		if strings.HasPrefix(e.Name(), ".") {
			continue
		}
		s.looked++
		if s.looked > mostRulesFiles {
			return fmt.Errorf("more than %d files: expected a directory that has only rules", mostRulesFiles)
		}
		if err := s.add(filepath.Join(path, e.Name()), append(above, info)); err != nil {
			return err
		}
	}
	return nil
}

// ParseRules reads the contents of all files. The error has a line for each mistake, which begins with the file's name.
func ParseRules(paths []string, data [][]byte, merge bool) (*rules.Set, error) {
	domains := make([]*rules.Domain, 0, len(paths))
	var faults []error
	for i, path := range paths {
		d, err := rules.Parse(path, data[i])
		domains, faults = append(domains, d), append(faults, err)
	}
	if err := errors.Join(faults...); err != nil {
		return nil, err
	}
	return rules.New(domains, merge)
}

// MergeDomains returns the value of MERGE_DOMAIN_CONFIG, which lets several files of Envoy rules share a domain.
func MergeDomains(environ []string) (merge bool, err error) {
	const name = "MERGE_DOMAIN_CONFIG"
	for _, e := range environ {
		if value, ok := strings.CutPrefix(e, name+"="); ok && value != "" {
			if err = setSwitch(&merge, value); err != nil {
				return false, fmt.Errorf("%s: %w", name, err)
			}
		}
	}
	return merge, nil
}

// loadEnvoy reads the files with rules for Envoy, and turns its service on if there are such files.
func (s *Settings) loadEnvoy(all values) error {
	if s.Envoy == nil && s.EnvoyConfig != "" {
		s.Envoy = &envoy.Config{}
	}
	if s.Envoy != nil {
		s.Envoy.Callers = s.EnvoyCallers
	}
	if s.EnvoyConfig == "" {
		return nil
	}
	paths, err := RulesFiles(s.EnvoyConfig)
	var data [][]byte
	if err == nil {
		data, err = ReadAll(paths)
	}
	if err != nil {
		err = fmt.Errorf("%s: %w", all["envoy-config"].origin, err)
	} else {
		s.rules, err = ParseRules(paths, data, s.MergeDomains)
	}
	if err == nil {
		s.rulesSum, s.ruleFiles = sumOf(data...), ruleFiles{paths, data}
	}
	return err
}

// warnOfRules warns of probable mistakes, and if there are no rules, since then Envoy lets every request pass.
func warnOfRules(set *rules.Set, from string, log warner) {
	for _, w := range set.Warnings() {
		log.Warn("Envoy rules: " + w.Error())
	}
	for range set.Rules() {
		return
	}
	log.Warn("there are no Envoy rules, so Envoy allows every request", "from", from)
}

// A rulesReader applies new rules for Envoy.
type rulesReader struct {
	from     string // a path or a server, for the log
	merge    bool
	waits    bool // there are no rules yet
	apply    func(*rules.Set)
	data     *datadir.Dir // keeps the last valid files; may be nil
	reloads  *reloadCounter
	standing *standingWarnings
	log      *slog.Logger
}

// useRules gives Envoy's rate limit service its first rules. It returns the watcher of their files, which is not started yet. With
// an xDS server there is no watcher: the xDS client delivers the rules.
func (s *Settings) useRules(service *envoy.Service, data *datadir.Dir, metrics prometheus.Registerer, log *slog.Logger) []*watcher {
	if s.Envoy == nil {
		return nil
	}
	r := &rulesReader{
		from: s.EnvoyConfig, merge: s.MergeDomains, waits: s.rules == nil, apply: service.SetRules, data: data, log: log, standing: s.standing,
		reloads: countReloads(metrics, "tokenring_envoy_reloads_total",
			"Reloads of the rules for Envoy, by result (success, error)."),
	}
	reportRefusal(metrics, "envoy-config", r.reloads.refused.Load)
	if s.client != nil {
		r.from = s.client.server
		s.client.passTo(r)
		return nil
	}
	w := r.watch(s.rulesSum)
	if s.rulesRefusal == nil {
		r.useFiles(s.rules, s.ruleFiles)
		return []*watcher{w}
	}
	if s.rules != nil { // the files are invalid, but the last valid rules were restored from the data directory
		r.apply(s.rules)
	}
	w.Reload() // reports the invalid files like a failed reload, or applies them if they were just fixed
	return []*watcher{w}
}

// watch returns the watcher of the files. known is the checksum of the contents that the node has started with.
func (r *rulesReader) watch(known [sha256.Size]byte) *watcher {
	w := &watcher{sum: known, onError: r.refuse, list: func() ([]string, error) { return RulesFiles(r.from) }}
	w.onChange = func(data [][]byte) {
		set, err := ParseRules(w.paths, data, r.merge)
		if err != nil {
			r.refuse(err)
			return
		}
		r.useFiles(set, ruleFiles{w.paths, data})
	}
	return w
}

func (r *rulesReader) useFiles(set *rules.Set, files ruleFiles) {
	if err := files.save(r.data); err != nil {
		r.log.Error("the Envoy rules were not written to --data, so a later start cannot fall back to them", "error", err)
	}
	r.use(set)
}

func (r *rulesReader) refuse(err error) {
	r.reloads.fail()
	message := "Envoy rules refused: the previous rules stay in force"
	if r.waits {
		message = "Envoy rules refused: there are no previous rules, so Envoy's calls fail"
	}
	logFaults(r.log, message, err)
}

func (r *rulesReader) use(set *rules.Set) {
	r.reloads.succeed()
	r.log.Info("Envoy rules loaded", "from", r.from)
	r.standing.set("Envoy rules", r.log, func(log warner) { warnOfRules(set, r.from, log) })
	r.waits = false
	r.apply(set)
}

package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"slices"

	"github.com/spf13/pflag"
)

// Check returns the first reason for which serve would refuse its settings, a file that they name, or the owner of its data
// directory. It changes nothing, so the node may be running.
func Check(flags *pflag.FlagSet, p Process) error {
	s, all, err := readSources(flags, p.Environ)
	if err != nil {
		return err
	}
	if err := s.checkStart(all, p.Hostname); err != nil {
		return err
	}
	return s.checkLimitNames()
}

// checkStart applies the given values, and returns the first reason for which a node would not start with them.
func (s *Settings) checkStart(all values, hostname func() (string, error)) (err error) {
	*s, err = s.with(all, hostname)
	if err != nil {
		return whyNotRead(err)
	}
	s.chooseData(all)
	return s.checkOwner()
}

// loadAtStart is Load for a node that is about to run.
func loadAtStart(flags *pflag.FlagSet, p Process) (Settings, error) {
	s, all, err := readSources(flags, p.Environ)
	if err != nil {
		return Settings{}, err
	}
	s.collect = func() (values, error) { return collect(flags, p.Environ) }
	return s.atStart(all, p.Hostname)
}

// withoutFallbacks returns the settings without the limits file and the Envoy rules, whose errors need not prevent a
// start: see fallBack.
func (all values) withoutFallbacks() values {
	others := maps.Clone(all)
	delete(others, "limits")
	delete(others, "envoy-config")
	return others
}

// atStart applies the given values for a node that is about to run. It leaves the errors of the limits file and of the files for Envoy to fallBack.
func (s Settings) atStart(all values, hostname func() (string, error)) (Settings, error) {
	s, err := s.with(all.withoutFallbacks(), hostname)
	if err != nil {
		return Settings{}, whyNotRead(err)
	}
	s.given, s.hostname = all, hostname
	s.LimitsFile, s.EnvoyConfig = all["limits"].value, all["envoy-config"].value
	s.limitsRefusal = whyNotRead(s.loadLimits(all))
	if s.rate != "" && s.limitsRefusal != nil { // a mistake in the settings, which no earlier limits may hide
		return Settings{}, s.limitsRefusal
	}
	s.rulesRefusal = whyNotRead(s.loadEnvoy(all))
	s.chooseData(all)
	return s, nil
}

// whyNotRead adds the remedy to an error about a file that root can read, but the user of a service cannot.
func whyNotRead(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w. The node runs with user ID %d: let that user read the file and enter its directory, "+
			"for the package with `sudo chgrp tokenring FILE` and `sudo chmod g+r FILE`", err, os.Getuid())
	}
	return err
}

// An override records that a flag or a variable replaces a different value in the settings file. It has the setting's name and
// where both values were given, but not the values, which may be secret.
type override struct{ name, field, by string }

// canReread reports whether path names a file that can be read twice. The second time, a pipe would block or be empty.
func canReread(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.Mode().IsRegular()
}

func overridesIn(all values) (found []override) {
	if !canReread(all[ConfigName].value) {
		return nil
	}
	inFile, _ := fromFile(all[ConfigName]) // collect reports errors
	for _, name := range slices.Sorted(maps.Keys(inFile)) {
		if inFile[name].value != all[name].value {
			found = append(found, override{name, inFile[name].origin, all[name].origin})
		}
	}
	return found
}

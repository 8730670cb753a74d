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

// loadAtStart is Load for a node that is about to run.
func loadAtStart(flags *pflag.FlagSet, p Process) (Settings, error) {
	all, err := collect(flags, p.Environ)
	if err != nil {
		return Settings{}, err
	}
	s := Settings{withoutValue: withoutValue(flags, p.Environ)}
	if s.MergeDomains, err = MergeDomains(p.Environ); err != nil {
		return Settings{}, err
	}
	return s.atStart(all, p.Hostname)
}

// atStart is with for a node that is about to run.
func (s Settings) atStart(all values, hostname func() (string, error)) (Settings, error) {
	s, err := s.with(all, hostname)
	if err != nil {
		return Settings{}, whyNotRead(err)
	}
	s.overrides = overridesIn(all)
	s.chooseData(all)
	return s, nil
}

// whyNotRead adds the remedy to an error about a file that root can read, but the user of a service cannot.
func whyNotRead(err error) error {
	if errors.Is(err, fs.ErrPermission) {
		return fmt.Errorf("%w. The node runs with user ID %d: let that user read the file and enter its directory, "+
			"for the package with `sudo chown -R tokenring: /etc/tokenring`", err, os.Getuid())
	}
	return err
}

// An override is a flag or a variable that replaces a different value in the settings file. Both fields are origins, since
// values may be secret.
type override struct{ field, by string }

func overridesIn(all values) (found []override) {
	if all[ConfigName].value == "" {
		return nil
	}
	inFile, _ := fromFile(all[ConfigName]) // collect has just read it without an error
	for _, name := range slices.Sorted(maps.Keys(inFile)) {
		if inFile[name].value != all[name].value {
			found = append(found, override{inFile[name].origin, all[name].origin})
		}
	}
	return found
}

package daemon

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"os"
	"path/filepath"
	"syscall"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/datadir"
)

// chooseData applies --default-data.
//
// The systemd units of releases up to v0.4.0 overrode the setting "data", so the node's state may be in the default
// directory although the settings file names another. The node then keeps using the default directory, or a package
// upgrade would lose its usage.
func (s *Settings) chooseData(all values) {
	data, given := all["data"]
	if !given {
		s.DataDir = s.DefaultData
		return
	}
	if s.DefaultData == "" || s.DataDir == "" {
		return
	}
	if _, err := datadir.OwnerOf(s.DataDir); !errors.Is(err, fs.ErrNotExist) {
		return
	}
	if owner, err := datadir.OwnerOf(s.DefaultData); err == nil && owner == s.owner() {
		s.DataDir, s.unusedData = s.DefaultData, data
	}
}

func (s *Settings) owner() datadir.Owner { return datadir.Owner{Cluster: s.Cluster, ID: s.ID} }

func (s *Settings) warnOfUnusedData(log warner) {
	if s.unusedData.value != "" {
		log.Error("the configured data directory is not in use yet, since the state of this node is in the default one: "+
			"stop the node, move all files to the configured directory, and start it again. The service's user must own that "+
			"directory, and under systemd it must be in ReadWritePaths=",
			"setting", s.unusedData.origin, "configured", s.unusedData.value, "in_use", s.DataDir)
	}
}

// openData opens the data directory.
func (s *Settings) openData(log *slog.Logger) (*datadir.Dir, error) {
	dir, err := datadir.Open(datadir.Config{Path: s.DataDir, Cluster: s.Cluster, ID: s.ID, Logger: log})
	if err != nil {
		return nil, s.explainData(err)
	}
	return dir, nil
}

// checkOwner returns an error if the data directory belongs to a node with another ID or cluster name.
func (s *Settings) checkOwner() error {
	owner, err := datadir.OwnerOf(s.DataDir)
	switch {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return s.explainData(err)
	case owner != s.owner():
		return s.explainData(&datadir.ForeignError{Path: s.DataDir, Cluster: owner.Cluster, ID: owner.ID})
	}
	return nil
}

// explainData adds the remedy to an error about the data directory.
func (s *Settings) explainData(err error) error {
	if foreign, ok := errors.AsType[*datadir.ForeignError](err); ok {
		when := "stop the node, and run this as root or as the directory's owner"
		if foreign.Cluster != s.Cluster {
			when = "stop ALL nodes of the cluster, and run this for each with its own ID, as root or as the directory's owner"
		}
		dir, _ := filepath.Abs(s.DataDir) // the operator's shell is in another directory
		return fmt.Errorf("--data: %w. To keep its state under the new names, %s: "+
			"tokenring rename --cluster=%s --id=%s %s", err, when, input.ShellWord(s.Cluster), input.ShellWord(s.ID), input.ShellWord(dir))
	}
	isDenied := errors.Is(err, syscall.EROFS) || errors.Is(err, fs.ErrPermission)
	if isDenied && os.Getenv(managerVariable) != "" {
		return fmt.Errorf("--data: %w. Create %s outside /home and /tmp, make the user of the service its owner, and add it to "+
			"ReadWritePaths= in the section [Service] of `sudo systemctl edit tokenring`", err, s.DataDir)
	}
	return fmt.Errorf("--data: %w", err)
}

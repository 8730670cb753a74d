package daemon

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"

	"github.com/tokenring/tokenring/node/datadir"
	"github.com/tokenring/tokenring/transport/embedded"
)

// A running node keeps its limits when it refuses a changed file. This file lets a starting node fall back to the last
// valid limits and Envoy rules too. Keys, certificates and tokens have no such fallback, since the refused change may have
// been meant to revoke one.

// rulesLog names the log in the data directory with the last valid Envoy rule files. Each record has a path, a zero byte and the
// contents. A final record has the checksum of all contents, which reveals if the log has dropped a damaged record.
const rulesLog = "envoy"

// fallBack uses the last valid limits or Envoy rules from the data directory if their files are invalid. If none were saved, it
// returns the file's error. It runs before the ports are opened, so that no client waits for it.
func (s *Settings) fallBack(ctx context.Context, log *slog.Logger) (err error) {
	if s.limitsRefusal == nil && s.rulesRefusal == nil {
		return nil
	}
	c := s.withCertificates()
	if _, err := datadir.OwnerOf(s.DataDir); !errors.Is(err, fs.ErrNotExist) {
		c.Data, err = s.openData(log)
		if err != nil {
			return errors.Join(s.limitsRefusal, s.rulesRefusal, err)
		}
		defer c.Data.Close()
	}
	if s.rulesRefusal != nil {
		if s.restoreRules(c.Data) {
			log.Warn("starting with the last good Envoy rules, since their files are refused: correct the files",
				"path", s.EnvoyConfig, "from", "the data directory")
		} else if !s.AwaitRules {
			return s.rulesRefusal
		}
	}
	if s.limitsRefusal == nil {
		return nil
	}
	set, source, err := embedded.LastLimits(ctx, c)
	if err != nil {
		if c.Data != nil || len(c.Join) > 0 {
			log.Error("the limits file is refused, and there are no last good limits to start with",
				"reason", strings.ReplaceAll(err.Error(), "\n", "; "))
		}
		return s.limitsRefusal
	}
	s.Limits = set
	log.Warn("starting with the last good limits, since the limits file is refused: correct the file", "file", s.LimitsFile, "from", source)
	return nil
}

// restoreRules reads the files for Envoy that ruleFiles.save has written, and reports whether there are any. dir may be nil.
func (s *Settings) restoreRules(dir *datadir.Dir) bool {
	if dir == nil {
		return false
	}
	saved, err := dir.Log(rulesLog)
	if err != nil {
		return false
	}
	records, err := saved.Read()
	if err != nil || len(records) == 0 {
		return false
	}
	last := len(records) - 1
	var files ruleFiles
	for _, record := range records[:last] {
		path, data, _ := bytes.Cut(record, []byte{0})
		files.paths, files.data = append(files.paths, string(path)), append(files.data, data)
	}
	if sum := sumOf(files.data...); !bytes.Equal(sum[:], records[last]) {
		return false
	}
	s.rules, err = ParseRules(files.paths, files.data, s.MergeDomains)
	return err == nil
}

// ruleFiles are the files for Envoy, as they were read.
type ruleFiles struct {
	paths []string
	data  [][]byte
}

// save replaces the files in a data directory, which may be nil.
func (f ruleFiles) save(dir *datadir.Dir) error {
	if dir == nil {
		return nil
	}
	saved, err := dir.Log(rulesLog)
	if err != nil {
		return err
	}
	records := make([][]byte, len(f.paths))
	for i, path := range f.paths {
		records[i] = fmt.Appendf(nil, "%s\x00%s", path, f.data[i])
	}
	sum := sumOf(f.data...)
	return saved.Replace(append(records, sum[:]))
}

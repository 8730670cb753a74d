package daemon

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/input"
	"github.com/tokenring/tokenring/node/limits"
)

// watchEvery is how often a watcher checks its files. That costs microseconds. Notifications of the operating
// system would miss some changes: of files behind symbolic links, as Kubernetes mounts them, and of files on
// other machines.
const watchEvery = 200 * time.Millisecond

// A watcher reads a group of files again when one of them changes.
type watcher struct {
	paths    []string
	list     func() ([]string, error) // finds the paths before each poll; nil if they stay the same
	onChange func(data [][]byte)      // gets the new contents of all files
	onError  func(error)              // is called if the files cannot be read, but not again for the same error
	onLook   func()                   // is called after each poll; may be nil

	mu     sync.Mutex        // held during a poll; guards paths and what follows
	read   []os.FileInfo     // state of the files when they were read last
	sum    [sha256.Size]byte // of the contents that were read last
	seen   []os.FileInfo     // state of the files at the last poll
	failed string            // the last error, or "" if the files could be read since
	doubt  string            // an error that is reported only if the next poll meets it too, or ""

	refused atomic.Bool // the latest contents are invalid; only for secrets and the settings file

	cancel  context.CancelFunc
	running sync.WaitGroup
}

// sumOf returns a checksum of the contents of files, by which a watcher notices changes.
func sumOf(data ...[]byte) [sha256.Size]byte {
	h := sha256.New()
	for _, d := range data {
		one := sha256.Sum256(d)
		h.Write(one[:])
	}
	return [sha256.Size]byte(h.Sum(nil))
}

// Start checks the files regularly, until Close.
func (w *watcher) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	w.cancel = cancel
	w.running.Go(func() {
		tick := time.NewTicker(watchEvery)
		defer tick.Stop()
		for {
			select {
			case <-ctx.Done():
				return
			case <-tick.C:
				w.mu.Lock()
				w.look()
				w.mu.Unlock()
				if w.onLook != nil {
					w.onLook()
				}
			}
		}
	})
}

// Close stops the watcher, and waits until it has stopped. It may be called twice.
func (w *watcher) Close() {
	if w.cancel != nil {
		w.cancel()
		w.running.Wait()
	}
}

// Reload reads the files at once, even if they have not changed, and reports their error again.
func (w *watcher) Reload() {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.read, w.sum, w.failed = nil, [sha256.Size]byte{}, ""
	w.look()
	w.look() // files are read only once two polls have seen the same state
}

// look polls once. It reads the files if one has changed since they were read, and none has changed since the last poll.
// Otherwise a program may still be writing, and half of a file can be a valid file too.
func (w *watcher) look() {
	infos, err := w.find()
	if err != nil {
		w.unreadable(err)
		return
	}
	before := w.seen
	w.seen, w.doubt = infos, ""
	// The nil checks tell "not read or polled yet" from an empty directory, which slices.EqualFunc would treat as equal.
	if w.read != nil && slices.EqualFunc(infos, w.read, unchanged) || before == nil || !slices.EqualFunc(infos, before, unchanged) {
		return
	}
	// Opening a pipe blocks until another process writes to it, and reading some devices never ends.
	if at := slices.IndexFunc(infos, func(i os.FileInfo) bool { return !i.Mode().IsRegular() }); at >= 0 {
		w.unreadable(fmt.Errorf("%s is not a regular file, and cannot be read again", w.paths[at]))
		return
	}
	data, err := ReadAll(w.paths)
	if err != nil {
		w.unreadable(err)
		return
	}
	if after, err := stat(w.paths); err != nil || !slices.EqualFunc(after, infos, unchanged) {
		return // a file has changed meanwhile, so the next polls decide
	}
	w.failed, w.read = "", infos
	if sum := sumOf(data...); sum != w.sum {
		w.sum = sum
		w.onChange(data)
	}
}

// find returns the state of all files, after it has looked up which ones there are.
func (w *watcher) find() ([]os.FileInfo, error) {
	if w.list != nil {
		paths, err := w.list()
		if err != nil {
			return nil, err
		}
		w.paths = paths
	}
	return stat(w.paths)
}

func stat(paths []string) ([]os.FileInfo, error) {
	infos := make([]os.FileInfo, len(paths))
	for i, path := range paths {
		var err error
		if infos[i], err = os.Stat(path); err != nil {
			return nil, err
		}
	}
	return infos, nil
}

// ReadAll reads text files, in any common encoding.
func ReadAll(paths []string) ([][]byte, error) {
	data := make([][]byte, len(paths))
	for i, path := range paths {
		var err error
		if data[i], err = readFile(path); err != nil {
			return nil, err
		}
	}
	return data, nil
}

// readFile reads a file that people have written, in any common encoding of text. If the encoding is not
// known, it returns the bytes as they are, and the parser of the file reports the error.
func readFile(path string) ([]byte, error) {
	data, err := os.ReadFile(path)
	if text, wrong := input.Text(data); wrong == nil {
		data = text
	}
	return data, err
}

// unchanged reports whether two states of a file are equal.
func unchanged(a, b os.FileInfo) bool {
	return os.SameFile(a, b) && a.ModTime().Equal(b.ModTime()) && a.Size() == b.Size()
}

// unreadable passes err to onError, unless it repeats the last error. For a directory, two polls in a row must meet the error: a
// single poll can race with the deletion of a file, or with Kubernetes replacing the links of a ConfigMap.
func (w *watcher) unreadable(err error) {
	w.seen, w.read = nil, nil
	if w.list != nil && err.Error() != w.doubt {
		w.doubt = err.Error()
		return
	}
	if err.Error() != w.failed {
		w.failed = err.Error()
		w.sum = [sha256.Size]byte{} // so that onChange clears the error even if the files come back unchanged
		w.onError(err)
	}
}

// watchers returns the watchers of all files that the node reads again while it runs. They are not started
// yet.
func (s *Settings) watchers(r *limits.Registry, metrics prometheus.Registerer, log *slog.Logger) (all []*watcher) {
	reloads := newReloads(metrics)
	reportRefusal(metrics, "limits", func() bool { return reloads.refused.Load() || r.Refusal() != nil })
	if s.LimitsFile != "" {
		f := &limitsReader{path: s.LimitsFile, parse: s.parseLimits, apply: r.TryReload, current: r.Set, reloads: reloads, log: log, standing: s.standing}
		w := f.watch(s.limitsSum)
		if s.limitsRefusal != nil {
			f.applied = nil
			f.refuse(s.limitsRefusal)
		} else if err := r.Refusal(); err != nil {
			f.applied = nil
			f.awaitDiscard(err)
		}
		all = append(all, w)
	}
	for shownTo, c := range map[string]*certificates{"nodes": s.peers, "clients": s.clients} {
		if c != nil {
			c.register(shownTo, metrics)
			all = append(all, c.watch(shownTo, log).reportAs(certificateFlags[shownTo], metrics))
		}
	}
	if w := s.watchSettings(log); w != nil {
		all = append(all, w.reportAs(ConfigName, metrics))
	}
	if s.Keyring != nil {
		all = append(all, s.watchGossipKeys(log).reportAs("gossip-keys", metrics))
	}
	if s.Tokens != nil {
		all = append(all, s.watchTokens(log).reportAs("tokens", metrics))
	}
	return all
}

// watchSecrets returns a watcher that passes changed files to replace. If replace returns an error, the secrets in use
// stay as they are. state returns attributes that describe the secrets in the log.
func watchSecrets(what string, paths []string, sum [sha256.Size]byte, log *slog.Logger,
	replace func([][]byte) error, state func() []any,
) *watcher {
	w := &watcher{paths: paths, sum: sum}
	w.onError = func(err error) {
		w.refused.Store(true)
		log.Error(what+" refused: the node keeps using the previous ones", append(state(), "error", err)...)
	}
	w.onChange = func(data [][]byte) {
		if err := replace(data); err != nil {
			w.onError(err)
			return
		}
		w.refused.Store(false)
		log.Info(what+" read again", state()...)
	}
	return w
}

// A limitsReader applies the limits file when it has changed.
type limitsReader struct {
	path     string
	parse    func([]byte) (*limits.Set, error)
	apply    func(*limits.Set) error
	reloads  *reloadCounter
	log      *slog.Logger
	standing *standingWarnings
	applied  []byte // the contents that were last applied

	current func() *limits.Set
	// obstacle is nil unless the file was refused because it would erase a limit's billed usage. It is then that limit's
	// entry at the time. A command with --discard-usage changes the entry, which triggers another reload.
	obstacle atomic.Pointer[limits.Entry]
}

// awaitDiscard records in f.obstacle the limit whose billed usage has blocked a reload, if any.
func (f *limitsReader) awaitDiscard(result error) {
	f.obstacle.Store(nil)
	if refusal, ok := errors.AsType[*limits.BilledUsageError](result); ok {
		f.obstacle.Store(f.current().Find(limits.ID{Limit: refusal.Limit}))
	}
}

// isObstacleGone reports whether the limit that blocked the last reload has changed or has no billed usage left, so that the
// same file may be accepted now.
func (f *limitsReader) isObstacleGone() bool {
	was := f.obstacle.Load()
	if was == nil {
		return false
	}
	is := f.current().Find(was.ID)
	return is == nil || is.Terms != was.Terms || !f.current().IsProtected(was.Limit)
}

// newReloads registers the metric that counts changes of the limits file.
func newReloads(r prometheus.Registerer) *reloadCounter {
	return countReloads(r, "tokenring_limits_reloads_total", "Reloads of the limits file, by result (success, error).")
}

func countReloads(r prometheus.Registerer, name, help string) *reloadCounter {
	c := prometheus.NewCounterVec(prometheus.CounterOpts{Name: name, Help: help}, []string{"result"})
	r.MustRegister(c)
	c.WithLabelValues("success")
	c.WithLabelValues("error")
	return &reloadCounter{CounterVec: c}
}

// watch returns the watcher of the file. known is the checksum of the contents that the node has started
// with.
func (f *limitsReader) watch(known [sha256.Size]byte) *watcher {
	if data, err := readFile(f.path); err == nil && sumOf(data) == known {
		f.applied = data
	}
	w := &watcher{paths: []string{f.path}, sum: known, onError: f.refuse, onChange: func(data [][]byte) { f.reload(data[0]) }}
	w.onLook = func() {
		if f.isObstacleGone() {
			w.Reload()
		}
	}
	return w
}

func (f *limitsReader) refuse(err error) {
	f.awaitDiscard(err)
	f.reloads.fail()
	logFaults(f.log, "limits file refused: the limits stay as they are", err)
}

// logFaults logs each fault of a file in its own line, since one line with all of them would be hard to read.
func logFaults(log *slog.Logger, message string, err error) {
	for fault := range strings.Lines(err.Error()) {
		log.Error(message, "error", strings.TrimSpace(fault))
	}
}

// isCutShort reports whether data is the previous file truncated in the middle of a line. Such a file may still be valid: a quota
// of 1000/month becomes 1000/m (per minute), which would erase the month's usage a minute later.
func isCutShort(data, before []byte) bool {
	rest, isPrefix := bytes.CutPrefix(before, data)
	restOfLine, _, hadLineEnd := bytes.Cut(rest, []byte("\n"))
	return isPrefix && len(data) > 0 && data[len(data)-1] != '\n' && hadLineEnd && len(bytes.TrimSpace(restOfLine)) > 0
}

func (f *limitsReader) reload(data []byte) {
	set, err := f.parse(data)
	if err == nil && isCutShort(data, f.applied) {
		err = fmt.Errorf("%s looks half-written, since it is the previous file cut off within a line: if it is complete, end it with a newline", f.path)
	}
	if err == nil {
		err = f.apply(set)
	}
	if err != nil {
		f.refuse(err)
		return
	}
	f.applied = data
	f.awaitDiscard(nil)
	f.reloads.succeed()
	f.log.Info("limits file read again", "file", f.path)
	f.standing.setLimits(set, f.path, f.log)
}

package daemon

import (
	"context"
	"log/slog"
	"os"
	"slices"
	"strings"
	"sync"
)

// reloadOn reloads at each signal. A signal that has arrived during startup counts too. The returned function stops the
// reloading.
func (s *Settings) reloadOn(signals <-chan os.Signal, watchers []*watcher, log *slog.Logger) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var running sync.WaitGroup
	running.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-signals:
				s.reload(watchers, log)
			}
		}
	})
	return func() {
		cancel()
		running.Wait()
	}
}

// reload makes each watcher read its files at once.
func (s *Settings) reload(watchers []*watcher, log *slog.Logger) {
	s.Audit.Info("reloading on SIGHUP") // an operator's action, so at every log level
	for _, w := range watchers {
		w.Reload()
	}
	log.Info("reload finished")
}

// watchSettings returns the watcher of the settings file, or nil if there is none that can be read again. Settings change
// only by a restart, so the watcher finds out early whether a restart would fail.
func (s *Settings) watchSettings(log *slog.Logger) *watcher {
	path := s.given[ConfigName].value
	if !canReread(path) {
		return nil
	}
	w := &watcher{paths: []string{path}}
	w.onError = func(err error) {
		w.refused.Store(true)
		log.Error("the settings file is refused, so the node would not start again", "error", err)
	}
	w.onChange = func([][]byte) {
		if err := s.reviewSettings(log); err != nil {
			w.onError(err)
			return
		}
		w.refused.Store(false)
	}
	w.onLook = func() { // recheck invalid settings at each poll: the fix may be in another file that they name
		if w.refused.Load() && s.reviewSettings(log) == nil {
			w.refused.Store(false)
		}
	}
	if data, err := readFile(path); err == nil {
		w.sum = sumOf(data)
	}
	return w
}

// reviewSettings reads the settings again, and logs how they differ from those in use.
func (s *Settings) reviewSettings(log *slog.Logger) error {
	now, err := s.collect()
	if err != nil {
		return err
	}
	if err := new(Settings).checkStart(now.withoutFallbacks(), s.hostname); err != nil {
		return err
	}
	s.standing.set("settings file", log, func(log warner) {
		if changed := s.given.changedIn(now); len(changed) > 0 {
			log.Warn("changed settings need a restart", "settings", strings.Join(changed, ","))
		}
	})
	warnOfOverrides(overridesIn(now), log)
	return nil
}

// changedIn returns the names of the settings that have another value in next.
func (all values) changedIn(next values) (names []string) {
	for _, set := range append(slices.Clip(allSettings), setting{name: sitesField}) {
		if all.orDefault(set) != next.orDefault(set) {
			names = append(names, set.name)
		}
	}
	return names
}

func (all values) orDefault(set setting) string {
	if g, ok := all[set.name]; ok {
		return g.value
	}
	if all.isProxy() {
		return all.proxyDefault(set)
	}
	return set.value
}

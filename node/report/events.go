package report

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"time"

	"github.com/tokenring/tokenring/input"
)

const (
	mostEvents = 40  // how many events are kept
	mostText   = 500 // longest Event.Text and Event.About, in bytes
)

// Events keeps the newest lines that a node has logged.
type Events struct {
	mu  sync.Mutex
	all []Event
}

// List returns the events, the oldest first.
func (e *Events) List() []Event {
	e.mu.Lock()
	defer e.mu.Unlock()
	return append([]Event{}, e.all...)
}

func (e *Events) add(next Event) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if n := len(e.all); n > 0 {
		last := e.all[n-1]
		if last.Text == next.Text && last.About == next.About && last.Level == next.Level {
			next.Count += last.Count
			e.all = e.all[:n-1]
		}
	}
	if len(e.all) == mostEvents {
		e.all = append(e.all[:0], e.all[1:]...)
	}
	e.all = append(e.all, next)
}

// Handler returns a log handler that passes records on to next. Those that next logs at Info or above also go into e.
func (e *Events) Handler(next slog.Handler) slog.Handler { return handler{next, e, ""} }

type handler struct {
	slog.Handler
	events *Events
	about  string // the logger's attributes as text, each preceded by a space
}

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	if r.Level >= slog.LevelInfo {
		about := h.about
		r.Attrs(func(a slog.Attr) bool {
			about += describe(a)
			return len(about) <= mostText
		})
		h.events.add(Event{
			Time: r.Time.Truncate(time.Second).UTC(), Level: r.Level.String(), Count: 1,
			Text: shorten(r.Message), About: shorten(strings.TrimSpace(about)),
		})
	}
	return h.Handler.Handle(ctx, r)
}

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	next := handler{h.Handler.WithAttrs(attrs), h.events, h.about}
	for _, a := range attrs {
		next.about += describe(a)
	}
	return next
}

func (h handler) WithGroup(name string) slog.Handler {
	return handler{h.Handler.WithGroup(name), h.events, h.about}
}

func describe(a slog.Attr) string {
	if a.Equal(slog.Attr{}) {
		return ""
	}
	return fmt.Sprintf(" %s=%v", a.Key, a.Value.Resolve())
}

// shorten truncates a text that is longer than mostText bytes.
func shorten(s string) string {
	s = strings.ToValidUTF8(s, "\uFFFD")
	if cut := input.Cut(s, mostText); cut != s {
		return cut + "…"
	}
	return s
}

package client

import (
	"log/slog"
	"slices"
	"testing"
)

func TestBacklogKeepsItsOrderAfterAFailure(t *testing.T) {
	c := newClient(Config{Logger: slog.New(slog.DiscardHandler)})
	var attempts []string
	for _, name := range []string{"charge", "refund"} {
		c.postpone(deferred{send: func(bool) bool {
			attempts = append(attempts, name)
			return len(attempts) > 1
		}})
	}
	c.deliverBacklog(t.Context())
	c.deliverBacklog(t.Context())
	if want := []string{"charge", "charge", "refund"}; !slices.Equal(attempts, want) {
		t.Errorf("the attempts are %v, expected %v", attempts, want)
	}
}

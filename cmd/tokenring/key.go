package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"net/url"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/transport/admin"
)

func newKey() *cobra.Command {
	return newGroup(&cobra.Command{
		Use:   "key",
		Short: "Show or reset the usage of a key",
		Example: `  tokenring key show api user:123
  tokenring key reset api user:123`,
		SuggestFor: []string{"keys"},
	}, newKeyCommand("show", "Show the remaining tokens of a key, without consuming any", http.MethodGet, otherReadVerbs("show")...),
		newKeyCommand("reset", "Reset the usage of a key, and end its lockout", http.MethodDelete))
}

func newKeyCommand(name, short, method string, aliases ...string) *cobra.Command {
	var flag limitFlag
	var limit, key string
	var who customer
	c := newAdminCommand(&cobra.Command{
		Use:     name + " LIMIT KEY",
		Aliases: aliases,
		Short:   short,
		Long:    short + ".\n\nName the limit before the key or with --limit. For a secret limit, KEY is the\nkey or its digest. If checks name a plan or a billing day, name them here too:\nthe node does not remember them for a key.",
		Example: fmt.Sprintf("  tokenring key %[1]s api user:123\n  tokenring key %[1]s user:123 --limit api\n"+
			"  tokenring key %[1]s api acme --plan pro --anchor-day 17\n  tokenring key %[1]s default 203.0.113.7 -o json", name),
		Args: func(c *cobra.Command, args []string) (err error) {
			if len(args) == 1 && !c.Flags().Changed("limit") {
				return formError(c, args) // key reset api must not seem to have reset that limit
			}
			limit, key, err = flag.with(c, args)
			return err
		},
		ValidArgsFunction: offerLimit,
	}, func(c *cobra.Command, p *adminPort, _ []string) error {
		return askKey(c, p, method, limit, key, &who)
	})
	flag.addTo(c, "`name` of the limit, in place of the argument LIMIT")
	who.addFlags(c)
	return c
}

func askKey(c *cobra.Command, p *adminPort, method, limit, key string, who *customer) error {
	if err := checkLimitName(limit); err != nil {
		return err
	}
	query, err := keyQuery(key)
	if err != nil {
		return err
	}
	var a keyState
	answer, err := p.read(c.Context(), method, "/v1/keys/"+url.PathEscape(limit)+query+who.query(), nil, &a, func() bool { return a.valid() })
	if refused, ok := errors.AsType[*refusedError](err); ok && refused.code == "unavailable" || err == nil && a.Degraded {
		return p.unreachable(c.Context())
	} else if err != nil {
		return err
	}
	rule := "" // names the override for the key, if there is one
	if a.Override != "" {
		rule = ", by the override for " + printable(a.Override)
	}
	who.notePlan(c, &a.checkAnswer)
	text := fmt.Sprintf("%s in %s%s%s: %s (node %s)\n", shownKey(key, a.Key), limit, a.planNote(), rule, a.describe(who.given(), time.Now()), a.Node)
	return show(c, p.format, answer, text)
}

// A keyState is the admin port's response about a key. Durations are in milliseconds.
type keyState struct {
	checkAnswer
	Window      int64 `json:"window_ms"`
	LockedFor   int64 `json:"locked_for_ms"`
	ReservedFor int64 `json:"reserved_for_ms"`
}

// describe says what the key has left, or for how long it is locked out.
func (k *keyState) describe(withUsed bool, now time.Time) string {
	switch {
	case k.LockedFor > 0: // the response has no tokens, even if the bucket has refilled
		text := "locked out, unlocks " + when(k.LockedFor, now)
		if k.Used != nil {
			text += fmt.Sprintf(", %d of %d used", *k.Used, k.Burst)
		}
		if k.ResetAfter > k.LockedFor {
			text += ", full " + when(k.ResetAfter, now)
		}
		return text
	case k.Window > 0 && k.ResetAfter > 0: // a "full" window would be one with nothing left
		return fmt.Sprintf("%d of %d left, the newest hit expires %s", k.Remaining, k.Burst, when(k.ResetAfter, now))
	case k.ReservedFor > 0:
		return fmt.Sprintf("%s, reserved for the next %v", k.figures(withUsed), time.Duration(k.ReservedFor)*time.Millisecond)
	}
	return k.figures(withUsed)
}

// unreachable returns the error for a bucket that the node could not reach. A node without partitions keeps its
// buckets in Redis.
func (p *adminPort) unreachable(ctx context.Context) error {
	var ring admin.RingView
	_, err := p.read(ctx, http.MethodGet, "/v1/ring", nil, &ring, func() bool { return ring.Partitions != nil })
	if err == nil && len(ring.Partitions) == 0 {
		return fmt.Errorf("%s got no response from Redis, or Redis refuses writes: try again, or check Redis and the node's log", ring.Node)
	}
	if err == nil && ring.BelowMinNodes {
		return fmt.Errorf("%s reaches fewer members than --min-nodes, so no node here decides for this key: see %s", ring.Node, p.command("members"))
	}
	return fmt.Errorf("the owner of this key did not respond: try again, or see %s", p.command("members"))
}

package main

import (
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/tokenring/tokenring/transport/admin"
)

func newKey() *cobra.Command {
	return newGroup(&cobra.Command{
		Use:   "key",
		Short: "Show, ban, unlock or reset a key, or grant it tokens",
		Example: `  tokenring key show api user:123
  tokenring key ban api 203.0.113.0/24 --for 7d
  tokenring key grant saas acme 5000
  tokenring key unlock login alice`,
		SuggestFor: []string{"keys"},
	}, newKeyShow(), newKeyBan(), newKeyUnban(), newKeyGrant(), newKeyUnlock(), newKeyReset())
}

// A keyTarget is what the command line of a key command names.
type keyTarget struct {
	limit, key string
	all        bool // every key; only some commands have the flag
	allLimits  bool // only key show has the flag
}

// path returns the path and the query of a request about the target. The suffix follows the name of the limit.
func (t *keyTarget) path(suffix string) (string, error) {
	query, err := "?all=true", checkLimitName(t.limit)
	if err == nil && !t.all {
		query, err = keyQuery(t.key)
	}
	return "/v1/keys/" + url.PathEscape(t.limit) + suffix + query, err
}

// newKeyCommand completes a command that takes LIMIT KEY, and then so many more arguments, which do gets.
func newKeyCommand(c *cobra.Command, t *keyTarget, more int, do func(*cobra.Command, *adminPort, []string) error) *cobra.Command {
	var flag limitFlag
	c.Long += "\n\nName the limit before the key or with --limit. For a limit with \"secret: true\",\nKEY is the key or its digest."
	c.ValidArgsFunction = offerLimit
	c.Args = func(c *cobra.Command, args []string) (err error) {
		named := c.Flags().Changed("limit")
		wantedArgs := 2 + more
		if named {
			wantedArgs--
		}
		switch {
		case t.allLimits && !named && len(args) == 1:
			t.key = args[0]
		case t.allLimits:
			err = fmt.Errorf("--all-limits takes one key and no limit: expected %s --all-limits KEY", c.CommandPath())
		case t.all && named && len(args) == 0:
			t.limit = string(flag)
		case t.all && !named && len(args) == 1:
			t.limit = args[0]
		case t.all:
			err = fmt.Errorf("--all takes no key: expected %s LIMIT --all", c.CommandPath())
		case more > 0 && len(args) != wantedArgs:
			err = fmt.Errorf("wrong number of arguments, %d: expected %s", len(args), c.Parent().CommandPath()+" "+c.Use)
		case len(args) == 1 && !named:
			err = formError(c, args) // key reset api must not seem to have reset that limit
		default:
			t.limit, t.key, err = flag.with(c, args[:len(args)-more])
		}
		return err
	}
	newAdminCommand(c, func(c *cobra.Command, p *adminPort, args []string) error {
		return explainOrder(do(c, p, args[len(args)-more:]), args[:len(args)-more])
	})
	flag.addTo(c, "`name` of the limit, in place of the argument LIMIT")
	return c
}

func newKeyShow() *cobra.Command {
	var t keyTarget
	var who customer
	c := newKeyCommand(&cobra.Command{
		Use:     "show LIMIT KEY",
		Aliases: otherReadVerbs("show"),
		Short:   "Show what a key has left, its rule and its recent events",
		Long: `Show how many tokens a key has left, without consuming any. Also show which
rule, plan, grant or ban applies and where it was set, and the key's recent
events. A quota remembers the plan and the billing day of each key. For other
kinds of limit, give the key's plan with --plan.

With --all-limits, show whether the key is allowed or denied, the command that
changes that, and every limit in which the key has usage, an override, a grant,
a ban, a lockout or a pause. The command fails if it cannot read the key's usage
in one of the limits.`,
		Example: `  tokenring key show api user:123
  tokenring key show --all-limits user:123
  tokenring key show user:123 --limit api
  tokenring key show saas acme --plan pro --anchor-day 17
  tokenring key show default 203.0.113.7 -o json`,
	}, &t, 0, func(c *cobra.Command, p *adminPort, _ []string) error {
		if t.allLimits {
			return p.showInAllLimits(c, t.key, &who)
		}
		a, answer, err := p.askKey(c, http.MethodGet, &t, "", &who)
		if err != nil {
			return err
		}
		text := a.lines(&t, &who) + a.Rule.explain(&a)
		if a.Rule == nil && !strings.HasPrefix(t.limit, "envoy:") { // an older node
			return show(c, p.format, answer, text)
		}
		if recent, err := p.recentEvents(c.Context(), t.limit, a.eventKey(t.key)); err == nil {
			answer, text = recent.addTo(answer), text+recent.summary(p, t.limit, a.Key)
		} else if !lacksRoute(err) {
			warn(c, "the key's events are not shown: %v", err)
		}
		return show(c, p.format, answer, text)
	})
	c.Flags().BoolVar(&t.allLimits, "all-limits", false, "show KEY under every limit, in place of LIMIT")
	who.addFlags(c)
	return c
}

// askKey sends a request to which the node responds with the state of a key.
func (p *adminPort) askKey(c *cobra.Command, method string, t *keyTarget, suffix string, who *customer) (a keyState, answer []byte, err error) {
	path, err := t.path(suffix)
	if err != nil {
		return a, nil, err
	}
	answer, err = p.readGuarded(c, method, path+who.query(), nil, &a, func() bool { return a.valid() })
	if refusedWith(err, "unavailable") || err == nil && a.Degraded {
		err = p.unreachable(c.Context(), method != http.MethodGet)
		if suffix == "/lock" { // a second unlock would find no pause, and so clear nothing
			err = fmt.Errorf("%w. If a pause has ended but its reservations remain, use key reset", err)
		}
		return a, nil, err
	} else if err != nil {
		return a, nil, p.explainOldRoute(err)
	}
	who.notePlan(c, &a.checkAnswer)
	return a, answer, nil
}

// explainOldRoute rewords the refusal of a route that changes keys, which the node lacks.
func (p *adminPort) explainOldRoute(err error) error {
	if lacksRoute(err) {
		return fmt.Errorf("the node at %s is too old for this command, and nothing was changed: upgrade all nodes first", p.addr)
	}
	return err
}

// tooOld returns the error for a node that cannot be asked for something yet.
func (p *adminPort) tooOld() error {
	return fmt.Errorf("the node at %s is too old for this command: upgrade it, or name another node with --admin", p.addr)
}

// lines returns all that applies to a key, for people.
func (k *keyState) lines(t *keyTarget, who *customer) string {
	rule := "" // names the override for the key, if there is one
	if k.Override != "" {
		rule = ", by the override for " + printable(k.Override)
	}
	if k.AnchorDay != 0 && who.AnchorDay == nil && k.Override == "" {
		rule = fmt.Sprint(", billing day ", k.AnchorDay)
	}
	text := fmt.Sprintf("%s in %s%s%s: %s (node %s)\n", shownKey(t.key, k.Key), t.limit, k.planNote(), rule, k.describe(who.given(), time.Now()), k.Node)
	if k.Ban != nil {
		text += "banned" + k.through(k.Ban) + " " + until(k.Ban) + ", so all its requests are denied\n"
	}
	if k.Grant != nil {
		text += fmt.Sprintf("granted %d%s %s\n", k.Grant.Amount, k.through(k.Grant), until(k.Grant))
	}
	if k.PlanUnknown && who.Plan == "" {
		text += "this is the limit without a plan: if the key's checks name a plan, add --plan\n"
	}
	return text
}

// through names the network of a ban or a grant that is not the key's own.
func (k *keyState) through(y *admin.Layer) string {
	if y.Key == k.Key {
		return ""
	}
	return " as part of " + printable(y.Key)
}

func until(y *admin.Layer) string {
	if y.Expires == "" {
		return "without an end"
	}
	return "until " + y.Expires
}

// A keyState is the admin port's response about a key. Durations are in milliseconds.
type keyState struct {
	checkAnswer
	Window      int64 `json:"window_ms"`
	LockedFor   int64 `json:"locked_for_ms"`
	ReservedFor int64 `json:"reserved_for_ms"`

	Ban         *admin.Layer `json:"ban"`
	Grant       *admin.Layer `json:"grant"`
	AnchorDay   int          `json:"anchor_day"`
	PlanUnknown bool         `json:"plan_unknown"`
	Rule        *appliedRule `json:"rule"` // nil from an older node, and for a rule for Envoy
	Verdict     *keyVerdict  `json:"verdict"`
	restored
	editNotes
}

// describe says what the key has left, or for how long it is locked out or paused.
func (k *keyState) describe(withUsed bool, now time.Time) string {
	switch {
	case k.Degraded:
		return "its usage is unknown"
	case k.PausedFor > 0:
		return k.describePause(now)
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

// describePause says when the pause of a key ends. It leaves out the tokens, of which the response has none.
func (k *keyState) describePause(now time.Time) string {
	text := "paused, resumes " + when(k.PausedFor, now)
	if k.Rule != nil && k.Rule.Shadow {
		text = "allowed in shadow mode, which ignores a pause that ends " + when(k.PausedFor, now)
	}
	if k.Used != nil {
		text += fmt.Sprintf(", %d of %d used", *k.Used, k.Burst)
	}
	if k.ReservedFor > 0 {
		text += fmt.Sprint(", reserved for the next ", time.Duration(k.ReservedFor)*time.Millisecond)
	}
	return text
}

// unreachable returns the error for a bucket that the node could not reach. A node without partitions keeps its
// buckets in Redis. Changes says that the request was more than a peek.
func (p *adminPort) unreachable(ctx context.Context, changes bool) error {
	var ring admin.RingView
	_, err := p.read(ctx, http.MethodGet, "/v1/ring", nil, &ring, func() bool { return ring.Partitions != nil })
	if err == nil && len(ring.Partitions) == 0 {
		return fmt.Errorf("%s got no response from Redis, or Redis refuses writes: try again, or check Redis and the node's log", ring.Node)
	}
	if err == nil && ring.BelowMinNodes {
		return fmt.Errorf("%s reaches fewer members than --min-nodes, so it cannot read or change this key: see %s", ring.Node, p.command("members"))
	}
	late := ""
	if changes {
		late = ", and may still apply a reset or unlock"
	}
	return fmt.Errorf("the owner of this key did not respond in time%s: try again, or see %s", late, p.command("members"))
}

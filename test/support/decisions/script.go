package decisions

import (
	"cmp"
	"embed"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
)

//go:embed scripts/*.txt
var scripts embed.FS

// Load returns the cases of the scripts whose names match a pattern, such as "*" or "rate".
func Load(tb testing.TB, pattern string) (all []Case) {
	tb.Helper()
	files, err := fs.Glob(scripts, "scripts/"+pattern+".txt")
	if err != nil || len(files) == 0 {
		tb.Fatalf("no script matches %q: %v", pattern, err)
	}
	for _, file := range files {
		text, err := scripts.ReadFile(file)
		if err != nil {
			tb.Fatal(err)
		}
		cases, err := parse(strings.TrimPrefix(file, "scripts/"), string(text))
		if err != nil {
			tb.Fatal(err)
		}
		all = append(all, cases...)
	}
	return all
}

// A parser reads one script. It keeps the first error.
type parser struct {
	cases      []Case
	bucket     string           // the name in the last line "bucket"
	limits     map[string]*Step // by the name of their bucket
	now, since time.Duration    // after Start: the clock, and the time of the last operation
	err        error
}

func parse(file, text string) ([]Case, error) {
	var p parser
	for i, line := range strings.Split(strings.TrimPrefix(text, "\ufeff"), "\n") {
		line, _, _ = strings.Cut(line, "#")
		words := strings.Fields(line)
		source := fmt.Sprintf("%s:%d: %s", file, i+1, strings.Join(words, " "))
		switch {
		case len(words) == 0:
		case words[0] == "case":
			p = parser{cases: append(p.cases, Case{Name: strings.TrimSuffix(file, ".txt") + "/" + strings.Join(words[1:], " ")})}
			p.limits = map[string]*Step{}
		case len(p.cases) == 0:
			p.fail("expected a case first")
		case words[0] == "sleep" && len(words) == 2:
			p.advance(p.duration(words[1]))
		case words[0] == "at" && len(words) == 2:
			p.advance(p.time(words[1]) - p.now)
		case words[0] == "limit" && len(words) > 2:
			p.setLimit(words[1], words[2], words[3:])
		case words[0] == "bucket" && len(words) == 2:
			p.bucket = words[1]
		case words[0] == "and" && len(words) > 2:
			p.link(words[1])
			p.addStep(source, words[1], strings.Join(words[2:], " "))
		default:
			p.addStep(source, p.bucket, line)
		}
		if p.err != nil {
			return nil, fmt.Errorf("%s: %w", source, p.err)
		}
	}
	if len(p.cases) == 0 {
		return nil, fmt.Errorf("%s: expected a case", file)
	}
	for _, c := range p.cases {
		if len(c.Steps) == 0 {
			return nil, fmt.Errorf("%s: expected an operation", c.Name)
		}
	}
	return p.cases, nil
}

func (p *parser) fail(message string) { p.err = cmp.Or(p.err, errors.New(message)) }

func (p *parser) advance(d time.Duration) {
	if d < 0 || d%time.Microsecond != 0 {
		p.fail("expected a later time, in whole microseconds")
	}
	p.now += d
}

func (p *parser) setLimit(kind, amount string, words []string) {
	l := &Step{Bucket: p.bucket}
	count, per, _ := strings.Cut(amount, "/")
	l.Rule.Burst = p.number(count)
	switch kind {
	case "rate":
		l.Rule.Tokens, l.Rule.Per = l.Rule.Burst, p.duration(cmp.Or(per, "0s"))
	case "quota":
		l.Kind = quotaKind(per)
	case "window":
		l.Kind = "window " + p.duration(per).String()
	case "concurrency":
		l.Kind = "hold " + p.duration(per).String()
	default:
		p.fail("expected rate, quota, window or concurrency")
	}
	p.options(words, map[string]any{
		"burst": &l.Rule.Burst, "version": &l.Version, "planned": &l.Planned, "replace": &l.Replace,
		"grant": &l.Tier.Grant, "default_day": &l.Tier.KeepsDay,
		"max_wait": &l.Options.MaxWait, "lockout": &l.Options.Lockout, "keep_usage": &l.Billing.Keep,
		"anchor_day": func(s string) { l.Billing.AnchorDay = int(p.number(s)) },
		"edited":     func(s string) { l.Edited = p.time(s) },
	})
	if kind != "rate" && l.Rule.Burst != p.number(count) {
		p.fail("expected burst only for a rate")
	}
	_, err := l.Take("", "")
	p.limits[p.bucket], p.err = l, cmp.Or(p.err, err)
}

// quotaKind turns a period such as 1m, day or day@Europe/Berlin into a kind for bucket.LimitOf.
func quotaKind(period string) string {
	if d, err := time.ParseDuration(period); err == nil {
		return "quota " + d.String()
	}
	unit, zone, _ := strings.Cut(period, "@")
	return "quota " + unit + " " + cmp.Or(zone, "UTC")
}

// link ties the last operation to the next one, which goes to the named bucket.
func (p *parser) link(name string) {
	steps := p.cases[len(p.cases)-1].Steps
	if len(steps) == 0 || p.now != p.since || steps[len(steps)-1].Bucket == name {
		p.fail("expected an operation on another bucket directly before")
		return
	}
	steps[len(steps)-1].Linked = true
}

func (p *parser) addStep(source, name, line string) {
	before, after, _ := strings.Cut(line, "->")
	call, result := strings.Fields(before), strings.Fields(after)
	if p.limits[name] == nil || len(call) == 0 || len(result) == 0 || result[0] != "allow" && result[0] != "deny" {
		p.fail("expected sleep DURATION, at TIME, limit KIND AMOUNT, or after a limit lines such as: take 1 -> allow left=2")
		return
	}
	s := *p.limits[name]
	s.Source, s.After, p.since = source, p.now-p.since, p.now
	p.options(p.operation(&s, call), map[string]any{
		"max_wait": &s.MaxWait, "owed": &s.Owed, "held": &s.Held, "locks": &s.Locks, "named": &s.NamesDay, "shadow": &s.Shadow,
		"cost": func(cost string) {
			if s.Lease == 0 {
				p.fail("expected cost only with a lease")
			}
			s.Cost = p.number(cost)
		},
		"period": func(t string) { s.Period = p.time(t) },
		"until":  func(t string) { s.Until = p.time(t) },
		"of":     func(period string) { s.Named = quotaKind(period) },
	})
	d := &s.Want
	d.Allowed, d.Burst = result[0] == "allow", s.Rule.Burst
	p.options(result[1:], map[string]any{
		"left": &d.Remaining, "burst": &d.Burst, "retry": &d.RetryAfter, "reset": &d.ResetAfter, "wait": &d.Wait, "locked": &d.LockedFor,
		"paused": func(left string) { d.Paused, d.LockedFor = true, p.duration(left) }, "withheld": &s.Withheld,
	})
	c := &p.cases[len(p.cases)-1]
	c.Steps = append(c.Steps, s)
}

// operation reads an operation and its argument, and returns the other words.
func (p *parser) operation(s *Step, words []string) []string {
	op := words[0]
	leaseCost, leased := map[string]int64{"acquire": 1, "renew": 0, "release": -1}[op]
	switch {
	case op == "peek":
		return words[1:]
	case op == "reset", op == "unlock":
		s.Cost = map[string]int64{"reset": bucket.Reset, "unlock": bucket.Unlock}[op]
		return words[1:]
	case len(words) < 2 || op != "charge" && words[1][0] == '-':
		p.fail("expected peek, reset, or an operation with a cost from 0 or a lease")
		return nil
	case op == "take", op == "charge":
		s.Cost, s.Charge = p.number(words[1]), op == "charge"
	case op == "refund":
		s.Cost = -p.number(words[1])
	case op == "pause":
		s.Pause = p.duration(words[1])
	case op == "dry-run":
		s.Dry = p.number(words[1])
	case leased && len(words[1]) == 1:
		s.Cost, s.Lease = leaseCost, words[1][0]
	default:
		p.fail("expected peek or reset; take, charge, refund or dry-run with a cost; pause with a duration; or acquire, renew or release with a letter")
	}
	return words[2:]
}

// options reads words of the form name=value into their targets.
func (p *parser) options(words []string, targets map[string]any) {
	for _, word := range words {
		name, value, hasValue := strings.Cut(word, "=")
		switch target := targets[name].(type) {
		case *bool:
			if *target = true; hasValue {
				p.fail("expected " + name + " without a value")
			}
		case *int64:
			*target = p.number(value)
		case *uint64:
			n, err := strconv.ParseUint(value, 10, 64)
			*target, p.err = n, cmp.Or(p.err, err)
		case *time.Duration:
			*target = p.duration(value)
		case func(string):
			target(value)
		default:
			p.fail(fmt.Sprintf("unknown or repeated option %q: expected one of %v", name, slices.Sorted(maps.Keys(targets))))
		}
		delete(targets, name)
	}
}

func (p *parser) number(s string) int64 {
	n, err := strconv.ParseInt(s, 10, 64)
	p.err = cmp.Or(p.err, err)
	return n
}

func (p *parser) duration(s string) time.Duration {
	if s == "never" {
		return bucket.Never
	}
	if days, rest, ok := strings.Cut(s, "d"); ok {
		return time.Duration(p.number(days))*24*time.Hour + p.duration(cmp.Or(rest, "0s"))
	}
	d, err := time.ParseDuration(s)
	p.err = cmp.Or(p.err, err)
	return d
}

// time returns how long after Start a time is.
func (p *parser) time(s string) time.Duration {
	for _, whole := range []string{s, s + "T00:00:00", Start.Format(time.DateOnly) + "T" + s} {
		if t, err := time.Parse(time.RFC3339, whole+"Z"); err == nil && t.After(Start) { // in a Step, 0 is no time
			return t.Sub(Start)
		}
	}
	p.fail("expected a time after the start, such as 2036-03-30, 12:00:00 or 2036-03-30T12:00:00")
	return 0
}

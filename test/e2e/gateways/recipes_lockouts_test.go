//go:build linux

package gateways

import (
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
)

func (term terminal) check(t *testing.T, c harness.Check) harness.Answer {
	t.Helper()
	a, err := term.node.Check(t.Context(), c)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// An attacker who guesses as fast as possible gets short lockouts, and after 15 guesses the long one.
func TestRecipeGrowingLockouts(t *testing.T) {
	t.Parallel()
	const short = time.Second
	term := newTerminal(t, replaced(t, examples(t, "Growing lockouts")[0], "15m", short.String()))
	attempt := harness.Check{Limits: []string{"login-short", "login-long"}, Key: "alice"}
	var allowed, shortLockouts int
	for {
		a := term.check(t, attempt)
		retry := time.Duration(a.RetryAfterMS) * time.Millisecond
		if retry > 23*time.Hour && a.Locked {
			break
		}
		switch {
		case a.Allowed && allowed < 15:
			allowed++
		case a.Locked && retry <= short && allowed >= 5:
			shortLockouts++
			time.Sleep(retry)
		default:
			t.Fatalf("after %d guesses: %+v", allowed, a)
		}
	}
	if allowed != 15 || shortLockouts == 0 {
		t.Errorf("the long lockout began after %d guesses and %d short lockouts, expected 15 and some", allowed, shortLockouts)
	}

	term.run(t, "tokenring key unlock login-short alice")
	if a := term.check(t, attempt); !a.Locked || a.Limit != "login-long" {
		t.Errorf("with only the short lockout lifted: %+v", a)
	}
	term.run(t, "tokenring key unlock login-long alice")
	if a := term.check(t, attempt); !a.Allowed {
		t.Errorf("with both lockouts lifted: %+v", a)
	}
}

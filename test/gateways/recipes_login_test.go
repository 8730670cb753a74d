//go:build linux

package gateways

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/packages"
)

// attempts uses the login recipe, and prints what each story's attempts got.
const attempts = `
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from login import LIMITS, limiter, login, login_asking_first
from tokenring import RateLimited

def attempt(how, user, address, verify):
    try:
        return "in" if how(user, address, verify) else "wrong"
    except RateLimited as denial:
        return f"{round(denial.result.retry_after / 600) * 10}m"

def locked(user, address):
    return limiter.check(LIMITS, [user, address], cost=0).results[0].locked

right, wrong = lambda: True, lambda: False

def at_once(how, user, address, count, verdict):
    """No password is verified until every attempt is either denied or being verified. Also returns whether the user is locked.

    A denial reports the lock only if the attempts before it have passed their other limit. Otherwise the lock begins when they have.
    """
    decided = threading.Barrier(count, timeout=60)
    def verify():
        decided.wait()
        return verdict
    def one(_):
        outcome = attempt(how, user, address, verify)
        if outcome.endswith("m"):
            decided.wait()
            return "denied"
        return outcome
    with ThreadPoolExecutor(count) as pool:
        outcomes = sorted(Counter(pool.map(one, range(count))).items())
    return outcomes, locked(user, address)

for how, user, address in (login, "alice", "192.0.2.1"), (login_asking_first, "bob", "192.0.2.2"):
    print(*[attempt(how, user, address, verify) for verify in [right] * 21 + [wrong] * 4 + [right, wrong, right]][20:])
    print("elsewhere", attempt(how, user, "192.0.2.9", right), locked(user, "192.0.2.9"))
    print("guesses", *at_once(how, user + "2", address + "0", 12, False), attempt(how, user + "2", address + "0", right))
    print("logins", *at_once(how, user + "3", address + "1", 6, True), attempt(how, user + "3", address + "1", right))

print("accounts", *(Counter(attempt(login, f"victim{n}", "192.0.2.3", wrong) for _ in range(6))["wrong"] for n in range(5)),
      attempt(login, "carol", "192.0.2.3", right), attempt(login, "carol", "192.0.2.4", right))
`

const attemptsInNode = `
const attempt = (user, verdict) =>
  login(user, "192.0.2.5", () => verdict).then((ok) => (ok ? "in" : "wrong"), (error) => Math.round(error.result.retryAfterMs / 6e5) * 10 + "m");
const outcomes = [];
for (const verdict of [...Array(21).fill(true), false, false, false, false, true, false, true]) outcomes.push(await attempt("dave", verdict));
console.log(outcomes.slice(20).join(" "));
const guesses = await Promise.all(Array.from({ length: 12 }, () => attempt("erin", false)));
console.log(guesses.filter((outcome) => outcome === "wrong").length + " guesses");
`

func login(t *testing.T, p packages.Project) {
	blocks := examples(t, "Login protection")
	term := projectTerminal(t, p, blocks[0])
	term.saveProgram(t, "login.py", blocks[1]+"\n\n"+examples(t, "Ask first and count only failures")[0])
	term.save(t, "attempts.py", attempts)
	const want = `in wrong wrong wrong wrong in wrong 30m
elsewhere 30m True
guesses [('denied', 7), ('wrong', 5)] True 30m
logins [('denied', 1), ('in', 5)] True 30m
in wrong wrong wrong wrong in wrong 30m
elsewhere 30m True
guesses [('wrong', 12)] False 30m
logins [('in', 6)] False in
accounts 5 5 5 5 0 60m in
`
	if got := string(term.run(t, "python3 attempts.py 2>&1")); got != want {
		t.Errorf("got\n%sexpected\n%s", got, want)
	}
	term.saveProgram(t, "login.mjs", blocks[2]+attemptsInNode)
	if got := string(term.run(t, "node login.mjs 2>&1")); got != "in wrong wrong wrong wrong in wrong 30m\n5 guesses\n" {
		t.Errorf("login.mjs printed %q", got)
	}
	show, unlock, _ := strings.Cut(blocks[3], "\n")
	if shown, reset := string(term.run(t, show)), string(term.run(t, unlock)); !strings.Contains(shown, "locked out, unlocks") || strings.Contains(reset, "locked") {
		t.Errorf("key show printed %q and key unlock %q, expected a lock only before the second", shown, reset)
	}
	term.run(t, `python3 -c 'import login; assert login.login("alice", "192.0.2.9", lambda: True)'`)
}

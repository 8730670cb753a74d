//go:build linux && long

package gateways

import (
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/internal/packages"
)

// These programs use the recipe with a model that reports a given number of tokens. After each call they print the
// outcome, the requests and tokens used, and the free slots.
const (
	llmCallsInPython = `
from budget import limiter, within_budget
from tokenring import RateLimited

def call(estimate, generate):
    try:
        outcome = within_budget("ada", estimate, generate)
    except RateLimited as denial:
        outcome = denial.result.limit
    except SystemExit:  # as when a server ends a request
        outcome = "cancelled"
    except ZeroDivisionError:
        outcome = "failed"
    requests, tokens, slots = limiter.check(["llm-requests", "llm-tokens", "llm-slots"], "ada", cost=0).results
    print(outcome, requests.burst - requests.remaining, tokens.used, slots.remaining)
    return outcome, estimate

call(500, lambda: ("exact", 500))
call(500, lambda: ("less", 200))
call(500, lambda: ("more", 840))
call(40, lambda: 1 / 0)
call(20, exit)
call(99000, lambda: ("too large", 1))
call(100, lambda: call(100, lambda: call(100, lambda: ("third", 100))))
call(200, lambda: ("overage", 100000))
call(1, lambda: ("exhausted", 1))
`
	llmCallsInNode = `
async function call(estimate, generate) {
  const outcome = await withinBudget("bob", estimate, generate).catch((error) => error.result?.limit ?? error.message);
  const [requests, tokens, slots] = (await limiter.check({ limit: "llm-requests,llm-tokens,llm-slots", key: "bob", cost: 0 })).results;
  console.log([outcome, requests.burst - requests.remaining, tokens.used, slots.remaining].join(" "));
  return [outcome, estimate];
}

await call(500, () => ["exact", 500]);
await call(500, () => ["less", 200]);
await call(500, () => ["more", 840]);
await call(40, () => Promise.reject(new Error("failed")));
await call(20, () => AbortSignal.abort(new Error("cancelled")).throwIfAborted());
await call(99000, () => ["too large", 1]);
await call(100, () => call(100, () => call(100, () => ["third", 100])));
await call(200, () => ["overage", 100000]);
await call(1, () => ["exhausted", 1]);
`
)

func llmBudget(t *testing.T, p packages.Project) {
	blocks := examples(t, "Give each user an LLM budget")
	// Nothing refills during the test.
	term := projectTerminal(t, p, strings.NewReplacer("60/m", "1/h", "/day", "/876000h").Replace(blocks[0]))
	term.saveProgram(t, "budget.py", program(t, "budget.py"))
	term.saveProgram(t, "budget.mjs", program(t, "budget.mjs")+llmCallsInNode)
	term.save(t, "calls.py", llmCallsInPython)
	const want = `exact 1 500 2
less 2 700 2
more 3 1540 2
failed 4 1580 2
cancelled 5 1600 2
llm-tokens 5 1600 2
llm-slots 7 1800 0
llm-slots 7 1800 1
llm-slots 7 1800 2
overage 8 101800 2
llm-tokens 8 101800 2
`
	for _, command := range []string{"python3 calls.py", "node budget.mjs"} {
		if got := string(term.run(t, command+" 2>&1")); got != want {
			t.Errorf("%s printed\n%sexpected\n%s", command, got, want)
		}
	}
}

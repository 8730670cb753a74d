//go:build linux

package clients

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/support/harness"
	goclient "github.com/tokenring/tokenring/transport/client"
)

// A goDriver runs commands with the Go client, as its manual says.
type goDriver struct {
	t    *testing.T
	log  logFile
	kept sync.Map // by the id of a command: a client, an estimate, or the function that leaves a slot
}

type estimate struct {
	check  goclient.Check
	answer *goclient.Answer
}

func (g *goDriver) do(c command) reply {
	r := g.run(c)
	r.ID = c.ID
	return r
}

func (g *goDriver) run(c command) reply {
	if c.Op == "new" {
		return g.connect(c)
	}
	kept, _ := g.kept.Load(c.Client)
	earlier, _ := g.kept.Load(c.Of)
	cl, sent, ctx := kept.(*goclient.Client), c.Check, g.t.Context()
	check := goclient.Check{
		Limit: sent.Limit, Limits: sent.Limits, Key: sent.Key, Keys: sent.Keys, Costs: sent.Costs, Plan: sent.Plan, AnchorDay: sent.AnchorDay,
		DryRun: sent.DryRun, Charge: c.Op == "charge", MaxWait: time.Duration(sent.MaxWaitMS) * time.Millisecond,
	}
	if sent.Cost != nil {
		check.Cost, check.Look = *sent.Cost, *sent.Cost == 0
	}
	if c.BusyMS > 0 {
		go compute(time.Duration(c.BusyMS) * time.Millisecond)
	}
	if c.Cancelled {
		cancelled, cancel := context.WithCancel(ctx)
		cancel()
		ctx = cancelled
	}
	switch c.Op {
	case "exit", "kill": // a Go program runs nothing then
		return reply{}
	case "release":
		return replyOf(goclient.Answer{}, cl.Release(ctx, earlier.(estimate).answer.Lease))
	case "close":
		ctx, cancel := context.WithTimeout(ctx, patient)
		defer cancel()
		return replyOf(goclient.Answer{}, cl.Close(ctx))
	case "wait":
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		if c.CancelMS > 0 {
			time.AfterFunc(time.Duration(c.CancelMS)*time.Millisecond, cancel)
		}
		a, err := cl.WaitCheck(ctx, check)
		g.kept.Store(c.ID, estimate{check, &a})
		return replyOf(a, err)
	case "pause":
		check.Look, check.Pause = true, time.Duration(c.PauseMS)*time.Millisecond
	case "enter":
		return g.enter(cl, c.ID, check)
	case "leave":
		earlier.(func())()
		return reply{}
	case "settle":
		e := earlier.(estimate)
		return replyOf(cl.Settle(ctx, e.check, e.answer, sent.Limit, c.Used))
	case "refund":
		check.Cost = -check.Cost
	}
	a, err := cl.Check(ctx, check)
	g.kept.Store(c.ID, estimate{check, &a})
	return replyOf(a, err)
}

// compute keeps the threads of this process busy.
func compute(d time.Duration) {
	for begin := time.Now(); time.Since(begin) < d; {
		runtime.GC()
	}
}

func (g *goDriver) connect(c command) reply {
	cl, err := goclient.New(goclient.Config{
		Addrs: c.URLs, Token: c.Token, Timeout: time.Duration(c.TimeoutMS) * time.Millisecond, Logger: slog.New(slog.NewTextHandler(g.log, nil)),
		OnFailure: map[string]goclient.Policy{"allow": goclient.Allow, "deny": goclient.Deny, "raise": goclient.Fail}[c.Policy],
	})
	if err != nil {
		return reply{Failure: err.Error()}
	}
	cl.Start()
	g.t.Cleanup(func() { _ = cl.Close(context.Background()) })
	g.kept.Store(c.ID, cl)
	return reply{}
}

// enter holds a slot in the middleware, which is what renews a lease in Go.
func (g *goDriver) enter(cl *goclient.Client, id int64, check goclient.Check) reply {
	replies, ended := make(chan reply, 2), make(chan struct{})
	inside, leave := context.WithCancel(g.t.Context())
	g.kept.Store(id, func() { leave(); <-ended })
	limit := cl.Middleware(goclient.HTTPConfig{Choose: func(_ *http.Request, c *goclient.Check) bool { *c = check; return true }})
	go func() {
		defer close(ended)
		limit(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
			replies <- reply{Answer: harness.Answer{Allowed: true, Degraded: w.Header().Get("X-RateLimit-Degraded") != ""}}
			<-inside.Done()
		})).ServeHTTP(httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil))
		replies <- reply{Failure: "limited"}
	}()
	return <-replies
}

func replyOf(a goclient.Answer, err error) reply {
	r := reply{Answer: answerOf(a)}
	if refusal, ok := errors.AsType[*goclient.Error](err); ok {
		r.Failure = refusal.Code
	} else if errors.Is(err, goclient.ErrNever) || errors.Is(err, goclient.ErrWaitTooLong) {
		r.Failure = "limited"
	} else if errors.Is(err, context.Canceled) {
		r.Failure = "cancelled"
	} else if err != nil {
		r.Failure = "unavailable"
	}
	return r
}

func answerOf(a goclient.Answer) harness.Answer {
	h := harness.Answer{
		Allowed: a.Allowed, Limit: a.Limit, Key: a.Key, Burst: a.Burst, Remaining: a.Remaining, RetryAfterMS: a.RetryAfter.Milliseconds(),
		Degraded: a.Degraded, Used: a.Used, Plan: a.Plan, Locked: a.Locked, Period: a.Period, PausedForMS: a.PausedFor.Milliseconds(),
	}
	if a.RetryAfter == goclient.Never {
		h.RetryAfterMS = -1
	}
	for _, one := range a.Results() {
		h.Results = append(h.Results, answerOf(one))
	}
	return h
}

package cluster

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os/exec"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/bucket"
	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
	"github.com/tokenring/tokenring/transport/client"
)

const onceLimits = "limits: [{name: quota, quota: 1000/876000h}, {name: local, rate: 0, burst: 1000, on_failure: local}]"

// goClient returns a started client that fails if no node answers.
func goClient(t *testing.T, timeout time.Duration, nodes ...*harness.Node) *client.Client {
	t.Helper()
	config := client.Config{Timeout: timeout, OnFailure: client.Fail}
	for _, n := range nodes {
		config.Addrs = append(config.Addrs, n.GRPC)
	}
	cl, err := client.New(config)
	if err != nil {
		t.Fatal(err)
	}
	cl.Start()
	t.Cleanup(func() { cl.Close(context.Background()) })
	return cl
}

// Each way to call a node returns the period of a quota, takes it in a refund, and refuses a text that is none.
func TestPeriodThroughEachCaller(t *testing.T) {
	n := harness.Start(t, harness.Config{Nodes: 1, Limits: onceLimits}).Nodes()[0]
	cl := goClient(t, harness.Slow, n)
	for key, call := range map[string]func(key string, cost int64, period string) (harness.Answer, error){
		"http": func(key string, cost int64, period string) (harness.Answer, error) {
			return n.Check(fixture.InTime(t), harness.Check{Limit: "quota", Key: key, Cost: &cost, Period: period})
		},
		"grpc": func(key string, cost int64, period string) (harness.Answer, error) {
			a, err := cl.Check(fixture.InTime(t), client.Check{Limit: "quota", Key: key, Cost: cost, Period: period})
			return harness.Answer{Used: a.Used, Period: a.Period}, err
		},
		"command": func(key string, cost int64, period string) (a harness.Answer, err error) {
			out, _ := exec.Command(harness.Binary(t), "check", key, "--addr", n.HTTP, "--limit", "quota",
				fmt.Sprint("--cost=", cost), "--period", period, "-o", "json").CombinedOutput()
			if json.Unmarshal(out, &a) != nil || a.Error != nil {
				err = errors.New(string(out))
			}
			return a, err
		},
	} {
		estimate, err := call(key, 500, "")
		if err != nil || estimate.Used != 500 || estimate.Period == "" {
			t.Fatalf("%s: %+v, %v, want 500 used and a period", key, estimate, err)
		}
		other := bucket.PeriodID(time.Date(2100, 1, 1, 0, 0, 0, 0, time.UTC).UnixNano()).String()
		for _, c := range []struct {
			cost        int64
			period, err string
			used        int64
		}{
			{-100, other, "", 500},
			{-100, "2026-12", "period: .*2026-12", 0},
			{-100, estimate.Period + strings.Repeat("z", 100), "period: .*zzz", 0},
			{100, estimate.Period, "period: .*cost", 0},
			{-100, estimate.Period, "", 400},
		} {
			if a, err := call(key, c.cost, c.period); a.Used != c.used || (err != nil) != (c.err != "") || !regexp.MustCompile(c.err).MatchString(fmt.Sprint(err)) {
				t.Errorf("%s: cost %d in %.20q: %d used, error %v, want %d and %q", key, c.cost, c.period, a.Used, err, c.used, c.err)
			}
		}
	}
}

// One period names those of all quotas in a check, at every node.
func TestRefundNamesItsPeriod(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 2, Limits: "limits: [{name: long, quota: 1000/876000h}, {name: short, quota: 2000/1s}]"})
	for _, n := range c.Nodes() {
		both, short := harness.Check{Limits: []string{"long", "short"}, Key: "k"}, harness.Check{Limit: "short", Key: "k"}
		estimate := fixture.MustCheck(t, n, both, 500)
		wait.For(t, harness.Slow, "the next period", func() bool { return fixture.MustCheck(t, n, short, 0).Period != estimate.Period })
		next := fixture.MustCheck(t, n, short, 300)
		both.Period = estimate.Period
		if a := fixture.MustCheck(t, n, both, -400); a.Limit != "long" || a.Used != estimate.Used-400 {
			t.Errorf("%+v after %+v: want 400 refunded to the long period", a, estimate)
		}
		if a := fixture.MustCheck(t, n, short, 0); a.Period == next.Period && a.Used != 300 {
			t.Errorf("%+v: want 300 used of the next period", a)
		}
	}
}

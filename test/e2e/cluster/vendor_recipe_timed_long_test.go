//go:build linux && long

package cluster

import (
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/internal/speed"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/wait"
)

// What the recipe's vendor allows per minute, and what its limits do.
var (
	vendorPerMinute = amount{ofRequests: 500, ofTokens: 200_000}
	recipePerMinute = amount{ofRequests: 475, ofTokens: 190_000}
	recipeBurst     = amount{ofRequests: 20, ofTokens: 8000}
)

var fleetLanguages = []string{"go", "python", "node"}

// A callMix has the tokens of small and of large calls, and the limit that they exhaust.
type callMix struct{ small, large, binding int }

// A fleet runs the programs of the recipe "Workers under a vendor's two limits": 40 workers in three processes.
type fleet struct {
	cluster *harness.Cluster
	vendor  *mockVendor
	mix     callMix
	minute  time.Duration // the length of the recipe's minute
	begin   time.Time     // before the first check
	started time.Time     // when all processes had made a call
}

// Workers in three languages use a vendor's limits without exceeding them, also when the key's owner is killed, and obey its 429.
//
// make chaos runs each case for a minute, with the recipe's rates and the default timeouts. Otherwise one case runs at five times the
// rates, with timeouts that a busy machine does not reach.
func TestRecipeWorkersUnderTwoLimits(t *testing.T) {
	if !fixture.ChaosForm(false, true) {
		t.Parallel() // with the default timeouts, the load of other tests would make clients fail open
	}
	mixes := []callMix{{small: 300, large: 4000, binding: ofTokens}, {small: 150, large: 1000, binding: ofRequests}}
	for _, mix := range fixture.ChaosForm(mixes[:1], mixes) {
		for _, kills := range fixture.ChaosForm([]bool{true}, []bool{false, true}) {
			t.Run(fmt.Sprintf("%s,kill=%t", vendorLimitNames[mix.binding], kills), func(t *testing.T) {
				f := startFleet(t, mix)
				half := fixture.ChaosForm(3*time.Second, 30*time.Second)
				f.runFor(t, half)
				f.assessPace(t, f.begin, recipeBurst)
				inDoubt := 0
				if kills {
					inDoubt = f.killOwner(t)
				}
				f.runFor(t, half)
				f.assessUse(t)
				f.assessShares(t)
				f.assessRefusals(t, inDoubt)

				if fixture.ChaosForm(false, true) {
					// Each process learns of the pause while most of its workers have reservations.
					f.overload(t, func(held []string) bool { return len(languagesOf(held)) == len(fleetLanguages) }, recipeBurst[ofTokens])
				}
				f.overload(t, func(held []string) bool { return len(held) == workers }, 1)
				f.assessRefusals(t, inDoubt)
			})
		}
	}
}

func startFleet(t *testing.T, mix callMix) *fleet {
	f := &fleet{mix: mix, minute: fixture.ChaosForm(12*time.Second, time.Minute)}
	f.vendor = recipeVendor(f.minute, fixture.ChaosForm(3*time.Second, time.Second))
	limits := strings.ReplaceAll(vendorRecipe(t)[0], "/m,", fmt.Sprintf("/%v,", f.minute))
	f.cluster = harness.Start(t, harness.Config{Nodes: 3, Limits: limits, Hasty: fixture.ChaosForm(false, true)})
	programs := installWorkers(t, f.cluster, fixture.ChaosForm(time.Minute, time.Second))
	f.begin = time.Now()
	programs.start(t, f.vendor, "vendor", workers, func(i int) (string, int) {
		if i < 6 {
			return "large", mix.large
		}
		return "small", mix.small
	})
	wait.For(t, harness.Slow, "a call in each language", func() bool {
		return len(languagesOf(slices.Collect(maps.Keys(f.vendor.callsByWorker(f.begin))))) == len(fleetLanguages)
	})
	f.started = time.Now()
	return f
}

// recipeVendor returns a vendor whose burst exceeds the recipe's by what a delay of margin can bunch together. A real one often has a
// minute's worth.
func recipeVendor(minute, margin time.Duration) *mockVendor {
	v := new(mockVendor)
	for i := range v.limits {
		rate := vendorPerMinute[i] / minute.Seconds()
		v.limits[i] = allowance{rate, recipeBurst[i] + rate*margin.Seconds()}
	}
	return v
}

// workerMaxTokens replaces the recipe's bound of a response, so that the length of a prompt can also give small estimates.
const workerMaxTokens = 100

// workerPrograms are those of the recipe, with the vendor's URL and the key taken from the environment.
type workerPrograms struct{ packages.Project }

// installWorkers gives the programs all nodes of a cluster, and their clients a timeout.
func installWorkers(t *testing.T, c *harness.Cluster, timeout time.Duration) workerPrograms {
	project := packages.Linked(t, t.TempDir())
	var urls, addrs string
	for _, n := range c.Nodes() {
		urls += fmt.Sprintf("%q,", "http://"+n.HTTP)
		addrs += fmt.Sprintf("%q,", n.GRPC)
	}
	save := func(name string, changes ...string) (path string) {
		source, err := os.ReadFile(repo.Path("docs/recipes", name))
		for change := range slices.Chunk(changes, 2) {
			if !strings.Contains(string(source), change[0]) {
				t.Fatalf("%s has no %s: %v", name, change[0], err)
			}
		}
		return saveIn(t, project.Dir, filepath.Base(name), strings.NewReplacer(changes...).Replace(string(source)))
	}
	const oneURL, vendorURL, key = `"http://127.0.0.1:8080"]`, "https://vendor.example", `"vendor"`
	save("worker.py", oneURL, fmt.Sprint(urls, "], timeout=", timeout.Seconds()), "import sys", "import os, sys",
		vendorURL, "{os.getenv('VENDOR')}", key, "os.getenv('KEY')", "TOKENS = 1000", fmt.Sprint("TOKENS = ", workerMaxTokens))
	save("worker.mjs", oneURL, fmt.Sprint(urls, "], timeout: ", timeout.Milliseconds()),
		vendorURL, "${process.env.VENDOR}", key, "process.env.KEY", "TOKENS = 1000", fmt.Sprint("TOKENS = ", workerMaxTokens))
	source := save("worker/main.go", `"127.0.0.1:8081"}`, fmt.Sprint(addrs, "}, Timeout: ", timeout.Nanoseconds()),
		vendorURL, `"+os.Getenv("VENDOR")+"`, key, `os.Getenv("KEY")`, "Tokens = 1000", fmt.Sprint("Tokens = ", workerMaxTokens))
	binary := filepath.Join(project.Dir, "worker")
	if out, err := exec.CommandContext(t.Context(), "go", "build", "-ldflags", "-s -w", "-o", binary, source).CombinedOutput(); err != nil {
		t.Fatalf("%v\n%s", err, out)
	}
	c.WaitSettled(true)
	return workerPrograms{project}
}

// start runs workers in one process for each language, until the test ends.
func (p workerPrograms) start(t *testing.T, v *mockVendor, key string, size int, callsOf func(worker int) (group string, estimate int)) {
	server := httptest.NewServer(v)
	t.Cleanup(server.Close)
	dir := t.TempDir()
	commands := []*exec.Cmd{p.Command(t, "./worker"), p.Command(t, p.Python, "worker.py"), p.Command(t, p.Node, "worker.mjs")}
	prompts := 4000 / size // more than a worker gets through
	for i := range size {
		group, estimate := callsOf(i)
		name := fmt.Sprint(fleetLanguages[i%3], "-", group, "-", i)
		prompt := fmt.Sprintf("%-*s\n", 4*(estimate-workerMaxTokens), name)
		commands[i%3].Args = append(commands[i%3].Args, saveIn(t, dir, name, strings.Repeat(prompt, prompts)))
	}
	for _, cmd := range commands {
		cmd.Env = append(cmd.Env, "VENDOR="+server.URL, "KEY="+key)
		runUntilTheEnd(t, cmd)
	}
}

func saveIn(t *testing.T, dir, name, text string) (path string) {
	path = filepath.Join(dir, name)
	if err := os.WriteFile(path, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
	return path
}

// runUntilTheEnd starts a command that has the test's context, and expects it to run until that ends.
func runUntilTheEnd(t *testing.T, cmd *exec.Cmd) {
	var stderr strings.Builder
	cmd.Stderr, cmd.SysProcAttr = &stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		err := cmd.Wait()
		if cmd.ProcessState.Exited() || strings.Contains(stderr.String(), "stopped at") {
			t.Errorf("a worker of %s has ended early: %v", cmd.Path, err)
		}
		if stderr.Len() > 0 {
			t.Logf("%s wrote:\n%s", cmd.Path, &stderr)
		}
	})
}

func languagesOf(workers []string) map[string]bool {
	languages := map[string]bool{}
	for _, name := range workers {
		language, _, _ := strings.Cut(name, "-")
		languages[language] = true
	}
	return languages
}

// recipeRate returns what a limit of the recipe allows per second.
func (f *fleet) recipeRate(limit int) float64 { return recipePerMinute[limit] / f.minute.Seconds() }

// runFor lets the workers run for a time, and at least until each has made a call.
func (f *fleet) runFor(t *testing.T, d time.Duration) {
	t.Helper()
	begin := time.Now()
	time.Sleep(d)
	wait.For(t, harness.Slow, "a call of each worker", func() bool { return len(f.vendor.callsByWorker(begin)) == workers })
}

// killOwner returns how many reservations the replica may have missed. A worker reserves right after its last call.
func (f *fleet) killOwner(t *testing.T) (inDoubt int) {
	fall := bringDown(t, fixture.OwnerOf(t, f.cluster, harness.Check{Limit: "tokens", Key: "vendor"}), (*harness.Node).Kill)
	for _, c := range f.vendor.callsSince(fall.at.Add(-fall.window)) {
		if c.at.Before(fall.done) {
			inDoubt++
		}
	}
	t.Logf("the replica may have missed the last %v before the kill: %d reservations", fall.window.Round(time.Millisecond), inDoubt)
	return inDoubt
}

// assessPace expects the calls since a time never to be further ahead of the recipe's rates than a burst.
func (f *fleet) assessPace(t *testing.T, since time.Time, burst amount) {
	t.Helper()
	for i, name := range vendorLimitNames {
		rounding := f.recipeRate(i) * time.Millisecond.Seconds()
		if ahead := mostAhead(f.vendor.callsSince(since), i, f.recipeRate(i), since); ahead > burst[i]+rounding {
			t.Errorf("the workers were %.0f %s ahead of the rate, expected at most %.0f", ahead, name, burst[i])
		}
	}
}

// assessUse expects the workers to use 90 % of the vendor's binding rate. The first burst does not count.
func (f *fleet) assessUse(t *testing.T) {
	t.Helper()
	calls, limit := f.vendor.callsSince(f.begin), f.mix.binding
	took, used := time.Since(calls[0].at), -recipeBurst[limit]
	for _, c := range calls {
		if !c.refused {
			used += c.cost[limit]
		}
	}
	percent := 100 * used / (f.vendor.limits[limit].rate * took.Seconds())
	report := fmt.Sprintf("%d calls in %v used %.1f %% of the vendor's %s", len(calls), took.Round(time.Second), percent, vendorLimitNames[limit])
	switch {
	case percent >= 90:
		t.Log(report)
	case percent < fixture.ChaosForm(50.0, 90.0): // in a run of a few seconds, one stall costs a large part
		t.Errorf("%s, expected 90 %%", report)
	default:
		speed.Errorf(t, "%s, expected 90 %%", report)
	}
}

// assessShares expects all workers to take turns, whatever their costs. The bound is close among those of one process, which stall
// together. Between processes it leaves room for one to stall for half of the time.
func (f *fleet) assessShares(t *testing.T) {
	t.Helper()
	turns := map[string][]int{} // by language and size
	byWorker := f.vendor.callsByWorker(f.started)
	if all := slices.Collect(maps.Values(byWorker)); slices.Min(all) < slices.Max(all)/2-1 {
		t.Errorf("one worker made %d calls and another %d", slices.Min(all), slices.Max(all))
	}
	for worker, calls := range byWorker {
		group := worker[:strings.LastIndex(worker, "-")]
		turns[group] = append(turns[group], calls)
	}
	for _, language := range fleetLanguages {
		small, large := slices.Sorted(slices.Values(turns[language+"-small"])), turns[language+"-large"]
		t.Logf("%s workers made %v small calls and %v large ones", language, small, large)
		// One turn can be lost at the start, and one at the end.
		if median := small[len(small)/2]; slices.Min(large) < median-2 {
			t.Errorf("in %s, large calls did not get their share", language)
		}
	}
}

func (f *fleet) assessRefusals(t *testing.T, inDoubt int) {
	t.Helper()
	calls, refused := f.vendor.callsSince(f.begin), 0
	for _, c := range calls {
		if c.refused {
			refused++
			t.Logf("a call of %s was refused at %s", c.worker, c.at.Format(time.StampMilli))
		}
	}
	needed := func(limit int) float64 { return burstNeeded(calls, limit, f.vendor.limits[limit].rate) }
	t.Logf("the vendor refused %d of %d calls; bursts of %.1f requests and %.0f tokens would have allowed all",
		refused, len(calls), needed(ofRequests), needed(ofTokens))
	if refused > inDoubt {
		t.Errorf("the vendor refused %d calls, expected at most %d", refused, inDoubt)
	}
}

// overload lets the vendor hold calls until they are enough, and then respond with 429. It expects one pause, and that the workers
// resume at the rate, with at most these tokens at once.
func (f *fleet) overload(t *testing.T, areEnough func(held []string) bool, tokensAtOnce float64) {
	t.Helper()
	f.vendor.hold()
	wait.For(t, harness.Slow, "the calls that get a 429", func() bool { return areEnough(f.vendor.held()) })
	before, reporters := f.pauseEvents(t), len(f.vendor.held())
	end := f.vendor.beginOverload(3 * time.Second)
	f.runFor(t, time.Until(end))
	f.assessPace(t, end, amount{ofRequests: recipeBurst[ofRequests], ofTokens: tokensAtOnce})

	events, rejected, calls := f.pauseEvents(t)-before, len(f.vendor.held()), f.vendor.callsSince(end)
	t.Logf("%d workers got a 429 at once and %d later: %d pause events; the first call came %v after the overload, and all %d within %v",
		reporters, rejected-reporters, events, calls[0].at.Sub(end).Round(time.Millisecond), len(calls), time.Since(end).Round(time.Millisecond))
	if events != 1 || rejected > workers {
		t.Errorf("%d calls got a 429 and caused %d pause events, expected one event and at most one call per worker", rejected, events)
	}
}

func (f *fleet) pauseEvents(t *testing.T) int {
	t.Helper()
	var feed struct{ Events []json.RawMessage }
	if err := json.Unmarshal([]byte(fixture.Running(f.cluster)[0].Operate(http.MethodGet, "/v1/events?type=paused", "")), &feed); err != nil {
		t.Fatal(err)
	}
	return len(feed.Events)
}

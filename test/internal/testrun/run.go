package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"
)

// inNamespace runs its arguments in a new network namespace. Beside loopback it has an address, as a machine does.
var inNamespace = []string{"unshare", "--net", "sh", "-ec", `ip -batch - <<-END
	link set lo up
	link add eth0 type veth peer name eth0end
	addr add 192.0.2.1/24 dev eth0
	link set eth0end up
	link set eth0 up
END
exec "$@"`, "sh"}

type result struct {
	test
	err       error // nil if the test has passed or skipped
	log       string
	started   bool
	took, cpu time.Duration // cpu includes the processes that the test has waited for
}

// run runs the selected tests of packages, and reports to w.
func run(ctx context.Context, o options, packages []string, w io.Writer) error {
	if o.parallel < 1 {
		return fmt.Errorf("-parallel is %d: allowed is 1 or more", o.parallel)
	}
	if o.timeout <= 0 {
		return fmt.Errorf("-timeout is %v: allowed is more than 0", o.timeout)
	}
	if _, err := regexp.Compile(o.run); err != nil {
		return fmt.Errorf("-run: %w", err)
	}
	if strings.Contains(o.run, "/") {
		return fmt.Errorf("-run %q names a subtest: expected only top-level tests", o.run)
	}
	if len(packages) == 0 || slices.ContainsFunc(packages, func(p string) bool { return strings.HasPrefix(p, "-") }) {
		return fmt.Errorf("the packages are %q: expected testrun [flags] packages", packages)
	}
	tests, err := find(ctx, o, packages)
	if err != nil {
		return err
	}
	if len(tests) == 0 {
		return errors.New("no test is selected")
	}
	o.verbose = o.verbose || len(tests) == 1 // otherwise its skip would look like a pass
	namespaces := exec.CommandContext(ctx, inNamespace[0], append(inNamespace[1:], "true")...).Run() == nil
	slices.SortStableFunc(tests, func(a, b test) int { return cmp.Compare(b.parallel(o), a.parallel(o)) })
	finished := make(chan result)
	go func() {
		var all sync.WaitGroup
		var running atomic.Int64
		for _, t := range tests {
			awaitTurn(ctx, func() int { return int(running.Load()) }, t.parallel(o))
			running.Add(1)
			all.Go(func() {
				defer running.Add(-1)
				finished <- t.run(ctx, o, namespaces && !o.whole.MatchString(t.pkg))
			})
		}
		all.Wait()
		close(finished)
	}()
	var results []result
	for r := range finished {
		if results = append(results, r); r.started && (r.err != nil || o.verbose) {
			fmt.Fprintf(w, "=== %v: %.1f s, %.1f s of CPU\n%s\n", r.test, r.took.Seconds(), r.cpu.Seconds(), strings.TrimSuffix(r.log, "\n"))
		}
		if o.json && r.started {
			r.printEvents(w)
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return summarize(w, results)
}

// printEvents prints the result of each test, which it reads from the verbose log. A test without one has ended its process.
func (r result) printEvents(w io.Writer) {
	const event = `{"Action":%q,"Package":%q,"Test":%q}` + "\n"
	for _, name := range r.names {
		action := "fail"
		if found := regexp.MustCompile(`--- (PASS|SKIP): ` + name + ` `).FindStringSubmatch(r.log); found != nil {
			action = strings.ToLower(found[1])
		}
		fmt.Fprintf(w, event, action, r.pkg, name)
	}
	if r.err != nil {
		fmt.Fprintf(w, event, "fail", r.pkg, "")
	}
}

// parallel returns how many tests may run at a time while this one does.
func (t test) parallel(o options) int {
	if o.alone != nil && slices.ContainsFunc(t.names, o.alone.MatchString) {
		return 1
	}
	return o.parallel
}

func (t test) run(ctx context.Context, o options, isolated bool) result {
	args := []string{
		t.binary, "-test.run=^(" + strings.Join(t.names, "|") + ")$", "-test.paniconexit0", "-test.timeout=" + o.timeout.String(),
		"-test.parallel=" + strconv.Itoa(min(o.parallel, runtime.GOMAXPROCS(0))), "-test.v=" + strconv.FormatBool(o.verbose || o.json),
	}
	if isolated {
		args = slices.Concat(inNamespace, args)
	}
	cmd := exec.CommandContext(ctx, args[0], args[1:]...)
	cmd.Dir, cmd.SysProcAttr = t.dir, &syscall.SysProcAttr{Setsid: true}
	cmd.Cancel = func() error { return syscall.Kill(-cmd.Process.Pid, syscall.SIGKILL) }
	cmd.WaitDelay = 10 * time.Second // a process that a test has left behind may keep the output open
	begin := time.Now()
	log, err := cmd.CombinedOutput()
	r := result{test: t, err: err, log: string(log), took: time.Since(begin)}
	if state := cmd.ProcessState; state != nil {
		r.started, r.cpu = true, state.UserTime()+state.SystemTime()
	}
	return r
}

// summarize names the slowest tests, and returns an error that names the failed ones.
func summarize(w io.Writer, results []result) error {
	slices.SortFunc(results, func(a, b result) int { return cmp.Compare(b.took, a.took) })
	var slowest, failed []string
	for i, r := range results {
		if i < 3 {
			slowest = append(slowest, fmt.Sprintf("%v %.0f s", r.test, r.took.Seconds()))
		}
		if r.err != nil {
			failed = append(failed, fmt.Sprintf("FAIL\t%v\t%v", r.test, r.err))
		}
	}
	fmt.Fprintf(w, "%d test processes, %d failed; slowest: %s\n", len(results), len(failed), strings.Join(slowest, ", "))
	if len(failed) > 0 {
		return fmt.Errorf("tests have failed:\n%s", strings.Join(failed, "\n"))
	}
	return nil
}

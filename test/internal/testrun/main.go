// Command testrun runs system tests side by side, each in a process of its own.
//
//	testrun [flags] packages
//
// Most system tests wait for timeouts of real nodes, so more of them can run than there are cores. go test cannot do that
// safely: its parallel tests share a process, and so their ports, their share of the CPU and any panic. Here each test gets
//
//   - a session, which Linux schedules as one group, so that a test with heavy load does not starve the others;
//   - a network namespace, if the user may make one, so that ports and connection limits are its own.
//
// A build tag only adds tests, so -files selects those of one tier by the names of their files.
// The flag -whole names packages whose tests cannot run side by side, such as those that share one Docker project.
// The flag -alone names tests whose nodes need so much CPU time that they would stall beside others.
// A failed test does not stop the others.
// The exit status is 1 if a test failed or none was selected.
package main

import (
	"context"
	"flag"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"runtime"
	"syscall"
	"time"
)

type options struct {
	bin      string         // directory of the test binaries
	tags     string         // build tags; "" keeps those of GOFLAGS
	files    *regexp.Regexp // import path and name of the files whose tests run; nil for all
	run      string         // selects top-level tests, as in go test
	skip     *regexp.Regexp // top-level tests that get no process; may be nil
	whole    *regexp.Regexp // import paths whose tests run in one process, in the network of the machine
	alone    *regexp.Regexp // tests that run last, one at a time; may be nil
	parallel int
	timeout  time.Duration // of one test
	verbose  bool
	json     bool
}

func main() {
	o := options{whole: regexp.MustCompile("^$")}
	flag.StringVar(&o.bin, "bin", "bin/test", "directory in which test binaries are kept between runs")
	flag.StringVar(&o.tags, "tags", "", "as in go test")
	flag.Func("files", "without -run, run only the tests in files whose path matches this `regexp`", setRegexp(&o.files))
	flag.StringVar(&o.run, "run", "", "run only the top-level tests that match this `regexp`")
	flag.Func("skip", "leave out the top-level tests that match this `regexp`", setRegexp(&o.skip))
	flag.Func("whole", "run packages that match this `regexp` in one process, without a network namespace", setRegexp(&o.whole))
	flag.Func("alone", "run the top-level tests that match this `regexp` last, one at a time", setRegexp(&o.alone))
	flag.IntVar(&o.parallel, "parallel", 4*runtime.GOMAXPROCS(0), "the most tests at a time; fewer run while the CPU is busy")
	flag.DurationVar(&o.timeout, "timeout", 10*time.Minute, "time limit of each test")
	flag.BoolVar(&o.verbose, "v", false, "print the log of each test")
	flag.BoolVar(&o.json, "json", false, "also print the result of each top-level test as an event of go test -json")
	flag.Parse()

	// Tests have their own sessions, so signals from the terminal do not reach them.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM, syscall.SIGHUP)
	err := run(ctx, o, flag.Args(), os.Stdout)
	stop()
	if err != nil {
		fmt.Fprintln(os.Stderr, "testrun:", err)
		os.Exit(1)
	}
}

func setRegexp(target **regexp.Regexp) func(string) error {
	return func(text string) (err error) {
		*target, err = regexp.Compile(text)
		return err
	}
}

//go:build current

package resp

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/internal/fixture"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/wait"
)

// quickJava saves the CPU time of the optimizing compiler.
const quickJava = "-XX:TieredStopAtLevel=1"

func classPath(t *testing.T, name string) string {
	return filepath.Join(packages.Libraries(t), "java", name, "*")
}

// A driver is a program that sends commands through a client library. Its last arguments are a host, a port and a mode:
//
//	standalone  a plain client with the password $TOKEN
//	cluster     a cluster client with its defaults
//	reloading   a cluster client that reloads its map as the guide says
//
// Each line of its input has "call", "pipeline" or "transaction", and then commands, all separated by commas. It responds
// with a line that has a list of the replies, or "error" and a message.
type driver struct {
	*testing.T
	in   io.Writer
	out  *bufio.Scanner
	keys int // used so far
}

const driverToken = "may-name-a-key-0001"

func startDriver(t *testing.T, program []string, n *harness.Node, mode string) *driver {
	ctx, cancel := context.WithTimeout(t.Context(), 3*time.Minute) // ends a call that hangs
	t.Cleanup(cancel)
	host, port, _ := net.SplitHostPort(n.RESP)
	cmd := exec.CommandContext(ctx, program[0], program[1:]...)
	cmd.Args = append(cmd.Args, host, port, mode)
	cmd.Env = append(os.Environ(), "NODE_PATH="+filepath.Join(packages.Libraries(t), "node_modules"), "TOKEN="+driverToken)
	cmd.Stderr = t.Output()
	in, errIn := cmd.StdinPipe()
	out, errOut := cmd.StdoutPipe()
	if err := errors.Join(errIn, errOut, cmd.Start()); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = cmd.Wait() }) // the context has killed it
	return &driver{T: t, in: in, out: bufio.NewScanner(out)}
}

// send returns the values of all replies, without the punctuation in which the languages differ.
func (d *driver) send(how string, commands ...string) ([]string, error) {
	fmt.Fprintf(d.in, "%s,%s\n", how, strings.Join(commands, ","))
	if !d.out.Scan() {
		return nil, errors.New("the driver has ended")
	}
	line := d.out.Text()
	if strings.HasPrefix(line, "error") {
		return nil, errors.New(line)
	}
	return strings.FieldsFunc(line, func(r rune) bool { return strings.ContainsRune(`[], "`, r) }), nil
}

// expect sends a command whose reply must begin with these values.
func (d *driver) expect(command, want string) []string {
	d.Helper()
	got, err := d.send("call", command)
	if err != nil || !strings.HasPrefix(strings.Join(got, " ")+" ", want+" ") {
		d.Fatalf("%s: got %v, %v, want %s", command, got, err, want)
	}
	return got
}

func (d *driver) newKeys(n int) (keys []string) {
	for range n {
		d.keys++
		keys = append(keys, fmt.Sprint("user:", d.keys))
	}
	return keys
}

// take takes one of 16 tokens of each key. It returns the library's error, and fails the test for a wrong reply.
func (d *driver) take(how string, keys []string, left int) error {
	var commands []string
	for _, key := range keys {
		commands = append(commands, "CL.THROTTLE "+key+" 15 1 3600")
	}
	got, err := d.send(how, commands...)
	if err != nil {
		return err
	}
	if want := fmt.Sprintf("0 16 %d -1 ", left); strings.Count(strings.Join(got, " "), want) != len(keys) {
		d.Errorf("%s: got %v, want %d replies with %d tokens left", how, got, len(keys), left)
	}
	return nil
}

func (d *driver) mustTake(how string, keys []string, left int) {
	d.Helper()
	if err := d.take(how, keys, left); err != nil {
		d.Fatalf("%s: %v", how, err)
	}
}

func (d *driver) reachesAllKeys() bool { return d.take("call", d.newKeys(50), 15) == nil }

// callDuring keeps calling while an event lasts. A call may fail, but a library's retry must not take a second token.
func (d *driver) callDuring(event func()) {
	ctx, cancel := context.WithCancel(d.Context())
	failures := make(chan map[string]int)
	go func() {
		failed, pace := map[string]int{}, time.Tick(5*time.Millisecond)
		for ctx.Err() == nil {
			if err := d.take("call", d.newKeys(1), 15); err != nil {
				failed[err.Error()]++
			}
			<-pace
		}
		failures <- failed
	}()
	defer func() {
		cancel()
		d.Logf("failed calls: %v", <-failures)
	}()
	event()
}

func (d *driver) runCommandsOfTheGuide() {
	d.expect("CL.THROTTLE ann 15 1 3600", "0 16 15 -1 3600")
	d.expect("CL.THROTTLE ann 15 1 3600 16", "1 16 15")
	d.expect("EXISTS ann", "1")
	d.expect("DEL ann", "1")
	d.expect("TTL ann", "-2")
	d.expect("TOKENRING.CHECK reports ann DRY_RUN", "0 1 1 -1")
	lease := d.expect("TOKENRING.CHECK reports ann WITHLEASE", "0 1 0 -1")[5]
	if got := d.expect("TOKENRING.CHECK reports ann WITHLEASE", "1 1 0")[5]; got != "null" {
		d.Errorf("a denied check has the lease %s", got)
	}
	d.expect("TOKENRING.RENEW "+lease, "1")
	d.expect("TOKENRING.RELEASE "+lease, "1")
	if _, err := d.send("call", "TOKENRING.CHECK nosuch ann"); !strings.Contains(fmt.Sprint(err), "nosuch") {
		d.Errorf("an unknown limit gives %v", err)
	}
}

func TestNewestClients(t *testing.T) {
	bin := filepath.Join(packages.Libraries(t), "bin")
	for name, program := range map[string][]string{
		"redis-py":   {bin + "/python3", "testdata/driver.py"},
		"ioredis":    {bin + "/node", "testdata/driver.js", "ioredis"},
		"node-redis": {bin + "/node", "testdata/driver.js", "nodeRedis"},
		"Lettuce":    {"java", quickJava, "-cp", classPath(t, "lettuce"), "testdata/LettuceDriver.java"},
		"Jedis":      {"java", quickJava, "-cp", classPath(t, "jedis"), "testdata/JedisDriver.java"},
	} {
		t.Run(name+"/standalone", func(t *testing.T) {
			tokens := filepath.Join(t.TempDir(), "tokens.yaml")
			fixture.WriteFile(t, tokens, "{anonymous: false, tokens: [{name: shop, token: "+driverToken+", may: [key]}]}")
			c := harness.Start(t, config(2, "--tokens", tokens))
			d := startDriver(t, program, c.Nodes()[0], "standalone")
			d.mustTake("transaction", d.newKeys(50), 15)
			d.survivesRestart(c)
		})
		t.Run(name+"/cluster", func(t *testing.T) {
			c := harness.Start(t, config(3))
			d := startDriver(t, program, c.Nodes()[0], "cluster")
			d.survivesRestart(c)
		})
		if name == "node-redis" { // it cannot reload its map periodically
			continue
		}
		t.Run(name+"/reloading", func(t *testing.T) {
			// The drain outlasts the test, so the result does not depend on how soon the client reloads its map.
			c := harness.Start(t, config(3, bySlot, "--drain", "10m"))
			c.WaitSettled(true)
			startDriver(t, program, c.Nodes()[0], "reloading").followsOwners(c)
		})
	}
}

func (d *driver) survivesRestart(c *harness.Cluster) {
	d.runCommandsOfTheGuide()
	keys := d.newKeys(50)
	d.mustTake("call", keys, 15)
	d.mustTake("pipeline", keys, 14)
	d.callDuring(func() {
		c.Nodes()[0].Leave()
		c.Nodes()[0].Restart()
		c.WaitReady()
	})
	wait.For(d, harness.Slow, "the client to reconnect", d.reachesAllKeys)
	d.mustTake("call", keys, 13)
	d.mustTake("pipeline", keys, 12)
}

// followsOwners restarts a node, and expects that no call fails.
func (d *driver) followsOwners(c *harness.Cluster) {
	callsOnlyOwners := func() bool {
		before := forwarded(c)
		d.mustTake("call", d.newKeys(50), 15)
		return forwarded(c) == before
	}
	keys, n := d.newKeys(50), c.Nodes()[0]
	d.mustTake("call", keys, 15)
	if got := forwarded(c); got > 0 {
		d.Fatalf("%d of 50 commands were forwarded", got)
	}
	n.BeginLeaving()
	wait.For(d, harness.Slow, "the handover", func() bool { return n.Metric(`tokenring_partitions{state="holding"}`) == 0 })
	wait.For(d, harness.Slow, "the client to avoid the leaving node", callsOnlyOwners)
	n.Kill()
	d.mustTake("call", keys, 14)
	n.Restart()
	c.WaitReady()
	c.WaitSettled(true)
	wait.For(d, harness.Slow, "the client to call the restarted node", callsOnlyOwners)
	d.mustTake("call", keys, 13)
}

//go:build linux && long

package gateways

import (
	"fmt"
	"net"
	"net/textproto"
	"os/exec"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// mailServer accepts mails over SMTP unless it is down, and passes on their texts. It refuses gone@ and the mail to filtered@, and
// defers the first mail to deferred@.
func mailServer(t *testing.T, down *atomic.Bool) (addr string, mails chan string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	mails = make(chan string, 100)
	go func() {
		deferred := false
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			c := textproto.NewConn(conn)
			for reply := "220 ready"; !down.Load() && c.PrintfLine("%s", reply) == nil; {
				line, err := c.ReadLine()
				if err != nil {
					break
				}
				switch reply = "250 ok"; strings.ToUpper(line) {
				case "DATA":
					_ = c.PrintfLine("354 go on")
					if text, _ := c.ReadDotBytes(); strings.Contains(string(text), "filtered@") {
						reply = "554 refused"
					} else {
						mails <- string(text)
					}
				case "RCPT TO:<GONE@EXAMPLE.COM>":
					reply = "550 no such user"
				case "RCPT TO:<DEFERRED@EXAMPLE.COM>":
					if !deferred {
						reply, deferred = "451 try again later", true
					}
				}
			}
			c.Close()
		}
	}()
	return l.Addr().String(), mails
}

// A notifier is the recipe, with an address at example.com for each of some keys.
type notifier struct {
	term  terminal
	down  atomic.Bool
	mails chan string
	path  string
}

func newNotifier(t *testing.T, term terminal, keys ...string) *notifier {
	n, addresses := &notifier{term: term}, "{"
	for _, key := range keys {
		addresses += fmt.Sprintf("%q: %q, ", key, key+"@example.com")
	}
	var addr string
	addr, n.mails = mailServer(t, &n.down)
	source := replaced(t, readDoc(t, "recipes/notify.py"), `{"acme":`, addresses+`"acme":`)
	n.path = term.save(t, "notify.py", replaced(t, replaced(t, source, "127.0.0.1:25", addr), "127.0.0.1:8082", term.node.Admin))
	return n
}

// expect runs the recipe, and compares its exit code and the number of mails so far.
func (n *notifier) expect(t *testing.T, when string, code, mails int) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), testneed.Program(t, "python3"), n.path)
	cmd.Dir = n.term.dir
	if out, err := cmd.CombinedOutput(); cmd.ProcessState.ExitCode() != code || len(n.mails) != mails {
		t.Fatalf("%s: %v and %d mails in all, expected %d and %d: %s", when, err, len(n.mails), code, mails, out)
	}
}

func useMonthly(t *testing.T, n *harness.Node, key string, cost int64) {
	t.Helper()
	if a, err := n.Check(t.Context(), harness.Check{Limit: "monthly", Key: key, Cost: &cost}); err != nil || !a.Allowed {
		t.Fatal(a, err)
	}
}

func TestRecipeQuotaNotices(t *testing.T) {
	// With this period, none ends during the test.
	term := newTerminal(t, "limits: [{name: monthly, quota: 1000/876000h}]")
	n := newNotifier(t, term, "gone", "filtered", "deferred")
	useMonthly(t, term.node, "acme", 900)
	useMonthly(t, term.node, "acme", -101)
	n.expect(t, "below the threshold, after an estimate above it", 0, 0)
	useMonthly(t, term.node, "acme", 1)
	if out := term.run(t, examples(t, "Quota notices")[0]); !strings.Contains(string(out), "acme") {
		t.Errorf("the command prints\n%s", out)
	}
	for _, key := range []string{"unknown", "gone", "filtered", "deferred"} {
		useMonthly(t, term.node, key, 900)
	}
	n.down.Store(true)
	n.expect(t, "without a mail server", 1, 0)
	n.down.Store(false)
	n.expect(t, "with refused and deferred mails", 1, 1)
	n.expect(t, "after the deferral", 0, 2)
	useMonthly(t, term.node, "acme", -5)
	useMonthly(t, term.node, "acme", 10)
	term.run(t, "tokenring key grant monthly acme 5")
	n.expect(t, "after a second crossing and a small grant", 0, 2)
	term.run(t, "tokenring key grant monthly acme 1000")
	useMonthly(t, term.node, "acme", 800)
	n.expect(t, "at the threshold of a larger quota", 0, 3)
	term.run(t, "tokenring key reset monthly acme")
	n.expect(t, "after a reset", 0, 3)
	useMonthly(t, term.node, "acme", 1600)
	n.expect(t, "at the threshold after a reset", 0, 4)
	if mail := <-n.mails; !strings.Contains(mail, "To: billing@acme.example") || !strings.Contains(mail, "80% of your quota") || !strings.Contains(mail, "800 of 1000") {
		t.Errorf("the mail is\n%s", mail)
	}
}

// Nodes without --data lose their events when they stop.
func TestRecipeQuotaNoticesSurviveADeployAndAScaleIn(t *testing.T) {
	c := harness.Start(t, harness.Config{Nodes: 3, Limits: "limits: [{name: monthly, quota: 100/876000h, keep_usage: 32d, secret: true}]"})
	nodes := c.Nodes()
	var keys []string
	for i := range 60 {
		keys = append(keys, fmt.Sprint("customer-", i))
	}
	n := newNotifier(t, terminal{node: nodes[0], dir: t.TempDir()}, keys...)
	for i, key := range keys[:30] {
		useMonthly(t, nodes[i%3], key, 81)
	}
	for _, node := range nodes {
		node.Leave()
		node.Restart()
		c.WaitSettled(true)
	}
	n.expect(t, "after a rolling restart", 0, 30)
	for i, key := range keys[30:] {
		useMonthly(t, nodes[i%3], key, 85)
	}
	nodes[2].Leave()
	c.WaitSettled(true)
	n.expect(t, "after a node has left", 0, 60)
	recipients := map[string]bool{}
	for range keys {
		recipients[regexp.MustCompile(`To: \S+`).FindString(<-n.mails)] = true
	}
	if len(recipients) != len(keys) {
		t.Errorf("%d of %d customers got a mail", len(recipients), len(keys))
	}
}

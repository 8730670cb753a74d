//go:build linux

package gateways

import (
	"net"
	"net/textproto"
	"os/exec"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/harness"
	"github.com/tokenring/tokenring/test/long"
	"github.com/tokenring/tokenring/test/testneed"
)

// mailServer accepts mails over SMTP unless it is down, and passes on their texts.
func mailServer(t *testing.T, down *atomic.Bool) (addr string, mails chan string) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	mails = make(chan string, 10)
	go func() {
		for conn, err := l.Accept(); err == nil; conn, err = l.Accept() {
			c := textproto.NewConn(conn)
			for reply := "220 ready"; !down.Load() && c.PrintfLine("%s", reply) == nil && reply != "221 bye"; {
				line, _ := c.ReadLine() // after an error, the next write fails
				switch reply = "250 ok"; strings.ToUpper(line) {
				case "DATA":
					_ = c.PrintfLine("354 go on")
					text, _ := c.ReadDotBytes()
					mails <- string(text)
				case "RCPT TO:<GONE@EXAMPLE.COM>":
					reply = "550 no such user"
				case "QUIT":
					reply = "221 bye"
				}
			}
			c.Close()
		}
	}()
	return l.Addr().String(), mails
}

func TestRecipeQuotaNotices(t *testing.T) {
	long.Only(t)
	python, blocks := testneed.Program(t, "python3"), examples(t, "Quota notices")
	// With this period, none ends during the test.
	term := newTerminal(t, "limits: [{name: monthly, quota: 1000/876000h}]")
	term.run(t, blocks[0])
	var down atomic.Bool
	addr, mails := mailServer(t, &down)
	source := replaced(t, readDoc(t, "recipes/notify.py"), `{"acme":`, `{"gone": "gone@example.com", "acme":`)
	script := term.save(t, "notify.py", replaced(t, replaced(t, source, "127.0.0.1:25", addr), "127.0.0.1:8082", term.node.Admin))
	use := func(key string, cost int64) {
		if _, err := term.node.Check(t.Context(), harness.Check{Limit: "monthly", Key: key, Cost: &cost}); err != nil {
			t.Fatal(err)
		}
	}
	expect := func(when string, succeeds bool, count int) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), python, script)
		cmd.Dir = term.dir
		if out, err := cmd.CombinedOutput(); (err == nil) != succeeds || len(mails) != count {
			t.Fatalf("%s: %v and %d mails in all, expected %d: %s", when, err, len(mails), count, out)
		}
	}
	use("acme", 799)
	expect("below the threshold", true, 0)
	use("unknown", 900)
	use("gone", 900)
	use("acme", 1)
	down.Store(true)
	expect("without a mail server", false, 0)
	down.Store(false)
	expect("at the threshold", true, 1)
	use("acme", -5)
	use("acme", 10)
	expect("after a second crossing", true, 1)
	term.run(t, "tokenring key grant monthly acme 1000")
	use("acme", 800)
	expect("at the threshold of a larger quota", true, 2)
	if mail := <-mails; !strings.Contains(mail, "To: billing@acme.example") || !strings.Contains(mail, "80% of your quota") || !strings.Contains(mail, "800 of 1000") {
		t.Errorf("the mail is\n%s", mail)
	}
}

//go:build linux && long

package gateways

import (
	"fmt"
	"net"
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/tokenring/tokenring/test/internal/packages"
)

const (
	// The users of the test, with hashes that take no time to verify.
	accounts = `
PASSWORD_HASHES = dict.fromkeys(["alice", "carol"], generate_password_hash("right", "pbkdf2:sha256:1"))
NO_USER_HASH = generate_password_hash("unknown", "pbkdf2:sha256:1")
`

	// What the recipe leaves to the reader.
	expressBefore = `const express = require("express"), { Client, rateLimit } = require("tokenring"), app = express();
const login = (req, res) => res.sendStatus(req.body.password === "right" ? 200 : 401);
`
	expressAfter = `app.listen(3000, "127.0.0.1");`
)

// attempt logs in from an address. It returns "in", "wrong", or for how many minutes the attempt is denied.
func attempt(addr, from, user, password string) string {
	dialer := &net.Dialer{LocalAddr: &net.TCPAddr{IP: net.ParseIP(from)}}
	browser := &http.Client{Transport: &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true}}
	resp, err := browser.PostForm("http://"+addr+"/login", url.Values{"user": {user}, "password": {password}})
	if err != nil {
		return err.Error()
	}
	resp.Body.Close()
	if seconds, err := strconv.Atoi(resp.Header.Get("Retry-After")); err == nil {
		return fmt.Sprint((seconds+300)/600*10, "m")
	}
	return map[int]string{http.StatusOK: "in", http.StatusUnauthorized: "wrong"}[resp.StatusCode]
}

func login(t *testing.T, p packages.Project) {
	packages.NeedExpress(t)
	express, commands := examples(t, "Limit the login route")[0], examples(t, "Unlock an account")[0]
	term := projectTerminal(t, p, readDoc(t, "example/limits.yaml"))
	term.saveExample(t, accounts)
	var addr string
	for i, command := range []string{"node app.cjs", "python3 -m flask --app app run --port 3000"} {
		addr = term.serve(t, command, expressBefore+express+expressAfter)
		user, from := []string{"bob", "alice"}[i], func(host int) string { return fmt.Sprintf("127.0.%d.%d", 42+i, host) }
		term.run(t, aimedAt(t, examples(t, "Verify the login")[0], addr)+"tokenring key reset login-user probe; tokenring key reset login-address 127.0.0.1")

		for range 21 {
			sendRaw(t, from(1), addr, "GET /login") // which is no attempt
		}
		var story []string
		for _, password := range strings.Fields(strings.Repeat("right ", 21) + "a b c d right e right") {
			story = append(story, attempt(addr, from(1), user, password))
		}
		story = append(story[20:], attempt(addr, from(2), strings.ToUpper(user), "right"))
		if got, want := strings.Join(story, " "), "in wrong wrong wrong wrong in wrong 30m 30m"; got != want {
			t.Errorf("%s: got %s, expected %s", command, got, want)
		}

		var verified atomic.Int64
		var guessing sync.WaitGroup
		for range 12 {
			guessing.Go(func() {
				if attempt(addr, from(3), user+"2", "guess") == "wrong" {
					verified.Add(1)
				}
			})
		}
		if guessing.Wait(); verified.Load() != 5 {
			t.Errorf("%s: %d of 12 parallel guesses were verified, expected 5", command, verified.Load())
		}

		for victim := range 20 {
			attempt(addr, from(4), fmt.Sprint(user, "-victim-", victim), "guess")
		}
		if there, elsewhere := attempt(addr, from(4), "carol", "right"), attempt(addr, from(5), "carol", "right"); there != "60m" || elsewhere != "in" {
			t.Errorf("%s: after guesses for 20 accounts, their address got %s and another %s", command, there, elsewhere)
		}
	}
	show, unlock, _ := strings.Cut(commands, "\n")
	if shown, reset := string(term.run(t, show)), string(term.run(t, unlock)); !strings.Contains(shown, "locked out, unlocks") || strings.Contains(reset, "locked") {
		t.Errorf("key show printed %q and key unlock %q, expected a lock only before the second", shown, reset)
	}
	if got := attempt(addr, "127.0.44.1", "alice", "right"); got != "in" {
		t.Errorf("after the unlock: %s", got)
	}
	for range 6 {
		attempt(addr, "127.0.44.1", "alice", "guess")
	}
	method, path, _ := strings.Cut(inlineCode(t, "login.md", "DELETE /v1/keys"), " ")
	term.node.Operate(method, path, "")
	if got := attempt(addr, "127.0.44.1", "alice", "right"); got != "in" {
		t.Errorf("after the emailed link: %s", got)
	}
}

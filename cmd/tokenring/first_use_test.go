package main

import (
	"crypto/rand"
	"encoding/base64"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/cmd/tokenring/internal/adminapi"
	"github.com/tokenring/tokenring/cmd/tokenring/internal/daemon"
	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/golden"
)

func TestHintsAtWrongTurns(t *testing.T) {
	t.Chdir(t.TempDir())
	file(t, "empty.yaml", "# nothing yet\n")
	runSteps(t, "", []commandStep{
		{"--help", 0, "…Set and test limits:…", ""},
		{"apply limits.yaml", 1, "", "…limits apply?"},
		{"status", 1, "", "…doctor"},
		{"key show bob", 1, "", "…--all-limits"},
		{"validate empty.yaml", 1, "", "is empty…settings"},
	})
}

func TestAdminVariableIsOnlySuggestedForOtherPorts(t *testing.T) {
	dead := unusedAddr(t)
	_, number, _ := net.SplitHostPort(dead)
	for _, port := range []*adminapi.Port{&adminapi.HTTP, &adminapi.GRPC} {
		before := *port
		t.Cleanup(func() { *port = before })
		port.Default = dead
	}
	t.Setenv(adminapi.Admin.Variable, "node.invalid:8082")
	for _, c := range []struct {
		line string
		code int
	}{{"health", 1}, {"check api bob", 2}, {"bench", 1}, {"bench --protocol grpc", 1}} {
		var errs strings.Builder
		if code := run(t.Context(), strings.Fields(c.line), io.Discard, &errs); code != c.code {
			t.Errorf("%s: exit code %d, want %d", c.line, code, c.code)
		}
		expectPart(t, c.line, errs.String(), dead+"…--addr node.invalid:"+number, number, "PORT")
	}

	_, stop := serveLogged(t, dead, unusedAddr(t))
	defer stop()
	runSteps(t, "", []commandStep{{"health", 0, "ready", ""}, {"check bob --cost 0", 0, "allowed…", ""}})
}

func TestMetricsOnTheClientPort(t *testing.T) {
	addr := unusedAddr(t)
	_, stop := serveLogged(t, addr, unusedAddr(t))
	defer stop()
	resp := succeeds(http.Get("http://" + addr + "/metrics"))
	defer resp.Body.Close()
	expectPart(t, resp.Status, string(succeeds(io.ReadAll(resp.Body))), "…admin port")
}

func TestAlmostAllIsNotShownAsAll(t *testing.T) {
	for _, e := range []adminapi.Event{{Used: 996}, {Used: 1000}} {
		e.Type, e.Percent, e.Quota = "threshold", 100, 1000
		golden.Text(t, fmt.Sprint(e.Used, " used"), describeEvent(&e))
	}
	golden.Text(t, "shares", percentage(0.99999)+" "+percentage(1))
}

func TestPlainHTTPOnTLSPorts(t *testing.T) {
	cert, key, ca := certs.New(t).Issue(t, t.TempDir(), "a")
	t.Setenv(daemon.CAVariable, ca)
	t.Chdir(t.TempDir())
	file(t, "keys", base64.StdEncoding.EncodeToString([]byte(rand.Text() + rand.Text())[:32]))
	web, grpc, resp, peer := unusedAddr(t), unusedAddr(t), unusedAddr(t), unusedAddr(t)
	_, stop := serveLogged(t, web, unusedAddr(t), "--grpc", grpc, "--resp", resp, "--peer", peer, "--tls-cert", cert, "--tls-key", key,
		"--gossip-keys", "keys", "--peer-cert", cert, "--peer-key", key, "--peer-ca", ca)
	defer stop()
	curl := http.Header{"User-Agent": {"curl/8"}}
	for _, c := range []struct {
		name, url string
		header    http.Header
		responds  bool
	}{
		{"http", web + "/v1/check", curl, true},
		{"grpc", grpc, curl, true},
		{"resp", resp, curl, true},
		{"peer", peer, curl, true},
		{"client", web + "/v1/check", http.Header{}, false},
		{"gateway", web + "/v1/authorize/api", curl, false},
		{"proxy", web + "/v1/check", http.Header{"User-Agent": {"curl/8"}, "X-Forwarded-For": {"192.0.2.1"}}, false},
	} {
		request := succeeds(http.NewRequest("GET", "http://"+c.url, nil))
		request.Header = c.header
		reply, err := http.DefaultClient.Do(request)
		if (err == nil) != c.responds {
			t.Errorf("%s: error %v, want a response: %v", c.name, err, c.responds)
		}
		if err == nil {
			expectText(t, c.name, reply.Status+" "+string(succeeds(io.ReadAll(reply.Body))), "400…tls_required…")
			reply.Body.Close()
		}
	}

	t.Setenv(daemon.CAVariable, "")
	t.Setenv(httpVariable, web)
	runSteps(t, "", []commandStep{{"health", 0, "ready", ""}})
	var errs strings.Builder
	run(t.Context(), []string{"check", "bob"}, io.Discard, &errs)
	expectPart(t, "check without the CA", errs.String(), "…callers/ca.crt", web, "ADDR")
}

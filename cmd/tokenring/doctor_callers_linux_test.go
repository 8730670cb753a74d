package main

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"sync"
	"testing"
	"time"

	tokenringv1 "github.com/tokenring/tokenring/proto/tokenring/v1"
	"github.com/tokenring/tokenring/transport/client"
)

const (
	weakToken   = "may-only-check-0123"
	openNode    = "serve --resp :6379 --envoy-config config --trusted-proxies " + privateIP
	closedNode  = openNode + " --tokens tokens"
	ignoreSetup = "--ignore=data,peer-security,client-tls"
)

func runForCallers(t *testing.T, line string) *buffer {
	file(t, "tokens", "anonymous: false\ntokens: [{name: weak, token: "+weakToken+", may: [check]}]")
	issueInto(t, "tls")
	log := runNode(t, line)
	awaitDiagnosis(t, 0, "", ignoreSetup)
	return log
}

// sendRaw sends a text to an address of this host, which is then its source too, and waits until the node has closed the connection.
func sendRaw(t *testing.T, addr, text string) {
	t.Helper()
	c, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(patience))
	_, _ = io.WriteString(c, text) // the node may reset the connection
	_ = c.(*net.TCPConn).CloseWrite()
	_, _ = io.Copy(io.Discard, c)
}

func rawRequest(line, body string, headers ...string) string {
	return fmt.Sprintf("%s HTTP/1.1\r\n%s\r\nContent-Length: %d\r\n\r\n%s", line, strings.Join(append(headers, "Host: a"), "\r\n"), len(body), body)
}

func adminText(t *testing.T, path string) string {
	t.Helper()
	oneShot := http.Client{Transport: &http.Transport{DisableKeepAlives: true}, Timeout: 10 * time.Second}
	resp, err := oneShot.Get("http://127.0.0.1:8082" + path)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	if err != nil {
		t.Fatal(err)
	}
	return string(body)
}

const noRepeatedRefusals = "tokenring_repeated_refusals_total 0\n"

func TestDoctorNoticesRefusedCallers(t *testing.T) {
	raw := func(addr, text string) func(*testing.T) {
		return func(t *testing.T) {
			for range 10 {
				sendRaw(t, addr, text)
			}
		}
	}
	goClient := func(token string) func(*testing.T) {
		return func(t *testing.T) {
			c, err := client.New(client.Config{Addrs: []string{publicIP + ":8081"}, Token: token, Timeout: patience})
			if err != nil {
				t.Fatal(err)
			}
			c.Start()
			defer c.Close(t.Context())
			var calls sync.WaitGroup
			for range 20 { // as tokenring probe causes them
				calls.Go(func() { _, _ = c.Allow(t.Context(), "default", "ann") })
			}
			calls.Wait()
		}
	}
	envoy := func(t *testing.T) {
		w := newWorker(t, publicIP)
		for range 10 {
			w.call(t.Context(), t)
		}
	}
	const web, redis, check = publicIP + ":8080", publicIP + ":6379", "GET /v1/check?key=ann"
	batch := rawRequest("POST /v1/checks", `{"checks":[`+strings.Repeat(`{"key":"ann"},`, 10)+`{}]}`)
	for _, c := range []struct {
		name, line string
		call       func(*testing.T)
		want       string
	}{
		{"address", openNode, raw(web, rawRequest(check, "")), "HTTP, untrusted address"},
		{"balanced", openNode, raw(privateIP+":8080", rawRequest(check, "", "X-Forwarded-For: "+publicIP)), "HTTP, untrusted address"},
		{"batch", closedNode, func(t *testing.T) { sendRaw(t, web, batch) }, "HTTP, no token"},
		{"undefined limit", openNode, raw(web, rawRequest(check+"&limit=lgin", "")), "HTTP, untrusted address"},
		{"gateway with an undefined limit", closedNode, raw(web, rawRequest("GET /v1/authorize/lgin", "")), "HTTP, untrusted gateway"},
		{"wrong token", closedNode, raw(web, rawRequest(check, "", "Authorization: Bearer callers/token")), "HTTP, unknown token"},
		{"weak token", closedNode, raw(web, rawRequest(check, "", "Authorization: Bearer "+weakToken)), "HTTP, token without the permission"},
		{"gateway", closedNode, raw(web, rawRequest("GET /v1/authorize/default", "")), "HTTP, untrusted gateway"},
		{"gRPC address", openNode, goClient(""), "gRPC, untrusted address"},
		{"gRPC token", closedNode, goClient("revoked"), "gRPC, unknown token"},
		{"Envoy", openNode, envoy, "Envoy, untrusted Envoy"},
		{"Envoy JSON", closedNode, raw(web, rawRequest("POST /json", `{"descriptors":[]}`)), "Envoy, untrusted Envoy"},
		{"RESP address", openNode, raw(redis, "CL.THROTTLE ann 1 1 1\r\n"), "RESP, untrusted address"},
		{"RESP password", closedNode, raw(redis, "AUTH revoked\r\n"), "RESP, unknown token"},
		{"RESP3", closedNode, raw(redis, "HELLO 3\r\n"), "RESP, no token"},
	} {
		inContainer(t, c.name, []string{publicIP, privateIP}, func(t *testing.T) {
			log := runForCallers(t, c.line)
			c.call(t)
			want := publicIP + " (" + c.want + ")"
			awaitDiagnosis(t, 2, want, ignoreSetup, "-o", "json")
			if !strings.Contains(adminText(t, "/v1/overview"), "on a: "+want) || !strings.Contains(log.String(), want) {
				t.Errorf("the admin page or the log lacks %q", want)
			}
			if strings.Contains(adminText(t, "/metrics"), noRepeatedRefusals) {
				t.Error("the metric of the alert is 0")
			}
		})
	}
}

func TestDoctorNoticesUntrustedGateway(t *testing.T) {
	inContainer(t, "open", []string{publicIP, privateIP}, func(t *testing.T) {
		runForCallers(t, openNode)
		for range 10 {
			sendRaw(t, publicIP+":8080", rawRequest("GET /v1/authorize/default", "", "X-Forwarded-For: 198.18.0.1"))
		}
		awaitDiagnosis(t, 2, publicIP+" (HTTP, not in --trusted-proxies)", ignoreSetup, "-o", "json")
		if !strings.Contains(adminText(t, "/metrics"), noRepeatedRefusals) {
			t.Error("checks that were decided count as refused")
		}
	})
}

func TestDoctorIgnoresStrayTraffic(t *testing.T) {
	for name, line := range map[string]string{"open": openNode, "closed": closedNode} {
		inContainer(t, name, []string{publicIP, privateIP}, func(t *testing.T) {
			runForCallers(t, line)
			const web = publicIP + ":8080"
			w := newWorker(t, publicIP)
			for i := range 300 {
				junk := fmt.Sprint("junk", i)
				paths := []string{"/" + junk, "/v1/check?key=a&limit=" + junk, "/v1/check"}
				if line == closedNode { // an open node admits these, and reports their undefined limit
					paths = append(paths, "/v1/check?limit="+junk, "/v1/authorize/"+junk)
				}
				for _, path := range paths {
					sendRaw(t, web, rawRequest("GET "+path, "", "Authorization: Basic junk"))
				}
				sendRaw(t, web, rawRequest("POST /json", junk))
				sendRaw(t, web, rawRequest("POST /v1/checks", junk))
				sendRaw(t, web, "\x1b[2J"+junk)
				sendRaw(t, publicIP+":6379", "INFO\r\nAUTH "+junk+"\r\n")
				_ = w.Invoke(t.Context(), "/junk/"+junk, &tokenringv1.CheckRequest{}, &tokenringv1.CheckResponse{})
				for _, path := range []string{"/v1/authorize/default", "/v1/check?limit=default"} { // of an end user
					sendRaw(t, privateIP+":8080", rawRequest("GET "+path, "", "X-Forwarded-For: "+publicIP, "Authorization: Bearer own"))
				}
			}
			for range 3 {
				sendRaw(t, web, rawRequest("POST /v1/checks", `{"checks":[`+strings.Repeat(`{"key":"a"},`, 2)+`{}]}`))
				sendRaw(t, web, "\x16\x03\x01junk")
				w.call(t.Context(), t)
			}
			awaitDiagnosis(t, 0, "", ignoreSetup)
			if !strings.Contains(adminText(t, "/metrics"), noRepeatedRefusals) {
				t.Error("the metric of the alert is not 0")
			}
		})
	}
	inContainer(t, "TLS", []string{publicIP}, func(t *testing.T) {
		runForCallers(t, openNode+" --tls-cert tls/tls.crt --tls-key tls/tls.key")
		for range 20 {
			sendRaw(t, publicIP+":8080", rawRequest("GET /.env", ""))
			sendRaw(t, publicIP+":8081", "\x00junk\xff")
		}
		awaitDiagnosis(t, 0, "", ignoreSetup)
		if !strings.Contains(adminText(t, "/metrics"), `{cause="plaintext",port="http"} 0`) {
			t.Error("junk counts for the alert")
		}
		sendRaw(t, publicIP+":8080", rawRequest("GET /v1/authorize/default", ""))
		awaitDiagnosis(t, 2, publicIP, ignoreSetup)
	})
}

package admin

import (
	"bufio"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/golden"
	"github.com/tokenring/tokenring/transport/apierror"
)

var errorMessage = regexp.MustCompile(`^(\{"error":\{"code":"\w+"),"message":("(?:\\.|[^"\\])*")`)

// cutMessage compares the message of an error response with the golden file, and returns the body without that field.
// It returns any other body unchanged.
func cutMessage(t *testing.T, label, body string) string {
	t.Helper()
	match := errorMessage.FindStringSubmatch(body)
	if match == nil {
		if strings.HasPrefix(body, `{"error":`) {
			t.Errorf("%s: %s has no message", label, body)
		}
		return body
	}
	var message string
	if err := json.Unmarshal([]byte(match[2]), &message); err != nil {
		t.Errorf("%s: %v", label, err)
	}
	golden.Text(t, label, message)
	return match[1] + body[len(match[0]):]
}

// The bodies that are too large never end, so a node that waited for them would not respond.
func TestBodiesAreBoundedByRoute(t *testing.T) {
	registry := limits.NewRegistry(limits.RegistryConfig{Node: "a"})
	server := httptest.NewServer(Handler(Config{Metrics: prometheus.NewRegistry(), Limits: registry}))
	defer server.Close()
	send := func(route, rest string) (status int, text string) {
		t.Helper()
		conn, err := net.Dial("tcp", server.Listener.Addr().String())
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		_ = conn.SetDeadline(time.Now().Add(time.Minute))
		fmt.Fprintf(conn, "%s HTTP/1.1\r\nHost: localhost\r\n%s", route, rest)
		res, err := http.ReadResponse(bufio.NewReader(conn), nil)
		if err != nil {
			t.Fatal(route, err)
		}
		body, _ := io.ReadAll(res.Body)
		return res.StatusCode, string(body)
	}
	announced := func(size int) string { return fmt.Sprintf("Content-Length: %d\r\n\r\n", size) }
	chunk := func(body string) string {
		return fmt.Sprintf("Transfer-Encoding: chunked\r\n\r\n%x\r\n%s\r\n", len(body), body)
	}
	padded := func(body string, size int) string { return body + strings.Repeat(" ", size-len(body)) }

	const bound = 64 << 10
	for _, route := range []string{
		"PUT /v1/keys/default/ban?key=k", "DELETE /v1/keys/default/ban?key=k", "PUT /v1/keys/default/grant?key=k",
		"DELETE /v1/keys/default/grant?key=k", "DELETE /v1/keys/default?key=k", "DELETE /v1/keys/default/lock?key=k",
		"PUT /v1/limits/default/overrides?key=k", "PATCH /v1/limits/default/overrides?key=k", "DELETE /v1/limits/default/overrides?key=k",
		"DELETE /v1/limits/default", "POST /v1/keyring/install", "PUT /v1/gaps/1/accepted",
	} {
		for _, rest := range []string{announced(bound + 1), chunk(padded("{}", bound+1))} {
			status, text := send(route, rest)
			if status != 413 || !strings.Contains(text, "65536") || cutMessage(t, "", text) != `{"error":{"code":"body_too_large"}}`+"\n" {
				t.Errorf("%s with %.25q: %d %s, want 413", route, rest, status, text)
			}
		}
	}
	for route, body := range map[string]string{
		"PUT /v1/keys/default/ban?key=k":           padded(`{"for":"1h"}`, bound),
		"PATCH /v1/limits/default/overrides?key=k": padded(`{"burst":5}`, bound),
		"PUT /v1/limits/default":                   padded(`{"rate":"5/s"}`, bound+1),
		"PUT /v1/limits":                           padded(`{"limits":[]}`, bound+1),
		"POST /v1/limits/diff":                     padded(`{"limits":[]}`, bound+1),
	} {
		for _, rest := range []string{announced(len(body)) + body, chunk(body) + "0\r\n\r\n"} {
			if status, text := send(route, rest); status != 200 {
				t.Errorf("%s with %.25q: %d %s, want 200", route, rest, status, text)
			}
		}
	}
}

func TestErrorsNameTheirFields(t *testing.T) {
	set, err := limits.Parse([]byte("limits: []"), limits.Allow)
	if err != nil {
		t.Fatal(err)
	}
	h := Handler(Config{Metrics: prometheus.NewRegistry(), Limits: limits.NewRegistry(limits.RegistryConfig{Read: set})})
	for _, c := range []struct {
		method, path, body string
		invalid, unknown   []string
	}{
		{"PUT", "/v1/limits", `{"limits":[{"name":"a","rate":"fast"}]}`, []string{"limits[0].rate"}, nil},
		{"PUT", "/v1/limits", `{"limits":[{"name":"a","rate":"1/s","brust":2}],"more":1}`, nil, []string{"more", "limits[0].brust"}},
		{"POST", "/v1/limits/diff", `{"limits":[{"name":"a","quota":"1/day","max_wait":"1s"}]}`, []string{"limits[0].max_wait"}, nil},
		{"PUT", "/v1/limits/a", `{"quota":"1/day","max_wait":"1s"}`, []string{"max_wait"}, nil},
		{"PUT", "/v1/limits/a", `{"rate":"1/s","brust":2}`, nil, []string{"brust"}},
		{"GET", "/v1/usage/a?colour=red", "", nil, []string{"colour"}},
	} {
		w := httptest.NewRecorder()
		h.ServeHTTP(w, httptest.NewRequest(c.method, here+c.path, strings.NewReader(c.body)))
		var got apierror.Body
		if err := json.Unmarshal(w.Body.Bytes(), &got); err != nil {
			t.Fatal(err)
		}
		want := apierror.Error{
			Code: "invalid_argument", Message: got.Error.Message, Reason: apierror.InvalidFields, Fields: c.invalid, UnknownFields: c.unknown,
		}
		if w.Code != http.StatusBadRequest || !reflect.DeepEqual(got.Error, want) {
			t.Errorf("%s %s %s: %d %s", c.method, c.path, c.body, w.Code, w.Body)
		}
	}
}

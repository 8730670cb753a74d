package main

import (
	"context"
	"encoding/json"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"go.yaml.in/yaml/v3"

	"github.com/tokenring/tokenring/transport/admin"
)

const (
	// hostileKey has ESC, DEL, the 8-bit CSI and two bidi controls. A backslash comes before one, and ordinary text follows.
	hostileKey = "a\x1b[2J\x7f\\\u009b2J\u202e\u2066 Müller 日本"
	hostile    = "\x1b\x7f\u009b\u202e\u2066"
)

func TestDocumentsDoNotControlTheTerminal(t *testing.T) {
	for _, key := range []string{hostileKey, "\u202e Müller 日本"} {
		quoted := string(succeeds(json.Marshal(key)))
		responses := map[string]string{
			"/v1/usage/api": string(succeeds(json.Marshal(usagePage("", nil, key)))),
			"/v1/events":    `{"events":[{"type":"denied","key":` + quoted + `}],"next_cursor":"1","complete":true,"gaps":[]}`,
			"/v1/limits":    `{"limits":[{"name":"api","rate":"1/s","burst":1,"overrides":[{"key":` + quoted + `,"rate":"1/s","burst":5}]}]}`,
		}
		for _, command := range []string{"usage api -o json", "events -o json", "events --follow -o json", "limits get -o json", "limits get -o yaml"} {
			ctx, interrupt := context.WithCancel(t.Context())
			server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				if r.FormValue("cursor") != "" {
					interrupt()
					<-r.Context().Done()
				}
				_, _ = w.Write([]byte(responses[r.URL.Path]))
			}))
			var out, errs strings.Builder
			code := run(ctx, append(strings.Fields(command), "--admin", server.Listener.Addr().String()), &out, &errs)
			server.Close()
			interrupt()

			decode := json.Unmarshal
			if strings.HasSuffix(command, "yaml") {
				decode = yaml.Unmarshal
			}
			var document any
			if err := decode([]byte(out.String()), &document); code != 0 || err != nil {
				t.Fatalf("%s: exit code %d, %s, %v: %q", command, code, &errs, err, &out)
			}
			if again := string(succeeds(json.Marshal(document))); !strings.Contains(again, `"key":`+quoted) {
				t.Errorf("%s: the key has changed: %q", command, &out)
			}
			if strings.ContainsAny(out.String(), hostile) || !strings.Contains(out.String(), "Müller 日本") {
				t.Errorf("%s: %q, expected only the control characters to be escaped", command, &out)
			}
		}
	}
}

func TestCSVForProgramsHasTheExactKey(t *testing.T) {
	addr := serveUsage(t, map[string]admin.UsagePage{"": usagePage("", nil, hostileKey)})
	if _, out, _ := runAt(t, addr, "--admin", "usage", "api", "-o", "csv"); !strings.Contains(out, "\n\""+hostileKey+"\",") {
		t.Errorf("%q", out)
	}
}

package main

import (
	"bytes"
	"strings"
	"testing"
	"time"

	"github.com/tokenring/tokenring/test/certs"
	"github.com/tokenring/tokenring/test/wait"
)

func awaitDiagnosis(t *testing.T, code int, text string, args ...string) {
	t.Helper()
	var out bytes.Buffer
	if wait.Until(patience, func() bool {
		out.Reset()
		return run(t.Context(), append([]string{"doctor"}, args...), &out, &out) == code && strings.Contains(out.String(), text)
	}) != nil {
		t.Fatalf("want the exit code %d and %q, but the output is\n%s", code, text, &out)
	}
}

func TestDoctorOfASingleNode(t *testing.T) {
	inContainer(t, "defaults", nil, func(t *testing.T) {
		runNode(t, "serve")
		awaitDiagnosis(t, 2, "Action is needed: data, peer-security, client-tls.")
		awaitDiagnosis(t, 0, "There is only one node", "--ignore", "data,peer-security,client-tls")
	})
	inContainer(t, "a certificate expires", nil, func(t *testing.T) {
		a := certs.New(t)
		a.Issue(t, ".", "a")
		runNode(t, "serve --data data --gossip 127.0.0.1:7946 --peer 127.0.0.1:7947 --tls-cert tls.crt --tls-key tls.key")
		awaitDiagnosis(t, 0, "the first expires at")
		// A node refuses an expired certificate, so a busy machine may need a longer one.
		for a.Lasts = 2 * time.Second; ; a.Lasts *= 2 {
			a.Issue(t, ".", "a")
			time.Sleep(a.Lasts)
			var out bytes.Buffer
			if run(t.Context(), []string{"doctor"}, &out, &out) == 2 && strings.Contains(out.String(), "--tls-cert has expired on a") {
				break
			}
			if a.Lasts > patience {
				t.Fatal(&out)
			}
		}
		a.Lasts = 0
		a.Issue(t, ".", "a")
		awaitDiagnosis(t, 0, "No action is needed")
	})
}

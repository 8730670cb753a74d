package main

import (
	"bytes"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/wait"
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
	inContainer(t, "TLS", nil, func(t *testing.T) {
		issueInto(t, "tls")
		runNode(t, "serve --data data --gossip 127.0.0.1:7946 --peer 127.0.0.1:7947 --tls-cert tls/tls.crt --tls-key tls/tls.key")
		awaitDiagnosis(t, 0, "the first expires at")
	})
}

func TestDoctorNotesDoubtfulSettings(t *testing.T) {
	inContainer(t, "network", nil, func(t *testing.T) {
		runNode(t, "serve --trusted-callers 10.1.2.3/8")
		awaitDiagnosis(t, 0, "10.1.2.3/8", ignoreSetup)
	})
}

func TestDoctorNotesStandingWarnings(t *testing.T) {
	inContainer(t, "files", nil, func(t *testing.T) {
		file(t, "doubtful.yaml", "limits: [{name: api, rate: 5/s, identify: header:Authorization, overrides: [{key: bare, rate: 1/s}]}]\n")
		runNode(t, "serve --limits doubtful.yaml --max-conns 2000000000")
		awaitDiagnosis(t, 0, "doubtful.yaml:1", ignoreSetup)
		awaitDiagnosis(t, 0, "max-conns=2000000000", ignoreSetup)
		file(t, "doubtful.yaml", "limits: [{name: api, rate: 5/s}]\n")
		wait.For(t, patience, "the note to clear", func() bool { return !strings.Contains(adminText(t, "/v1/doctor"), "doubtful.yaml") })
	})
}

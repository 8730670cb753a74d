package admin

import (
	"errors"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/tokenring/tokenring/node/members"
)

// A keyring is a fake that only notes which change was asked for last.
type keyring struct {
	names []string
	err   error
	asked string
}

func (k *keyring) Keys() ([]string, error) { return k.names, k.err }

func (k *keyring) ChangeKeys(change members.KeyChange, key string) error {
	k.asked = string(change) + " " + key
	return k.err
}

func TestKeyring(t *testing.T) {
	for _, c := range []struct {
		method, path, body string
		err                error
		status             int
		answer, asked      string
	}{
		{"GET", "", "", nil, 200, `{"keys":[{"name":"a","in_use":true},{"name":"b","in_use":false}]}`, ""},
		{"GET", "", "", members.ErrNoKeys, 400, "--gossip-keys", ""},
		{"POST", "/use", `{"key":"b"}`, nil, 200, `"in_use":true`, "use b"},
		{"POST", "/install", `{"key":"MTIz"}`, errors.New("no key"), 400, "no key", "install MTIz"},
		{"POST", "/remove", `{"key":"a"}`, members.ErrMissing, 503, "unavailable", "remove a"},
		{"POST", "/use", `{}`, nil, 400, "expected {", ""},
		{"POST", "/use", `b`, nil, 400, "expected {", ""},
		{"GET", "/use", "", nil, 405, "method_not_allowed", ""},
	} {
		k := &keyring{names: []string{"a", "b"}, err: c.err}
		w := httptest.NewRecorder()
		r := httptest.NewRequest(c.method, here+"/v1/keyring"+c.path, strings.NewReader(c.body))
		Handler(Config{Metrics: prometheus.NewRegistry(), Keyring: k}).ServeHTTP(w, r)
		if w.Code != c.status || !strings.Contains(w.Body.String(), c.answer) || k.asked != c.asked {
			t.Errorf("%s %s %s: %d %s, asked for %q, want %d %s, %q", c.method, c.path, c.body, w.Code, w.Body, k.asked, c.status, c.answer, c.asked)
		}
		if c.err != nil && !strings.Contains(w.Body.String(), c.err.Error()) {
			t.Errorf("%s %s: %s, want the error %v", c.method, c.path, w.Body, c.err)
		}
	}
}

package audit

import (
	"crypto/tls"
	"encoding/json"
	"net"
	"reflect"
	"testing"

	"github.com/tokenring/tokenring/node/limits"
	"github.com/tokenring/tokenring/test/support/certs"
)

// A field that describe lacks would be logged as a change whose old and new values are equal.
func TestEveryFieldIsDescribed(t *testing.T) {
	kinds := []limits.Terms{{Rate: "1/s", Burst: 1}, {Quota: "1/day"}, {Concurrent: 1}}
	for f := range reflect.TypeFor[limits.Terms]().Fields() {
		if f.Name == "Extras" {
			continue
		}
		described := false
		for _, terms := range kinds {
			changed := terms
			setField(&changed, f, "x")
			described = described || describe(&limits.Entry{Terms: terms}) != describe(&limits.Entry{Terms: changed})
		}
		if !described {
			t.Errorf("the audit log does not show a change of %s", f.Name)
		}
	}
	for f := range reflect.TypeFor[limits.ExtraTerms]().Fields() {
		described := f.Name == "KeptUntil" // it follows from the expiry
		for _, extra := range []limits.ExtraTerms{{}, {Layer: limits.Grant}} {
			for _, text := range []string{`{"pro":{"unlimited":true}}`, `[{"rate":"1/s","extras":{"expires":"2099-01-01T00:00:00Z"}}]`} {
				changed := extra
				setField(&changed, f, text)
				described = described || describe(entryWith(t, extra)) != describe(entryWith(t, changed))
			}
		}
		if !described {
			t.Errorf("the audit log does not show a change of %s", f.Name)
		}
	}
}

func entryWith(t *testing.T, extra limits.ExtraTerms) *limits.Entry {
	var e limits.Entry
	text, _ := json.Marshal(extra)
	if err := json.Unmarshal(text, &e.Extras); err != nil {
		t.Fatal(err)
	}
	return &e
}

// setField gives a field of a struct a value other than zero.
func setField(of any, f reflect.StructField, text string) {
	switch v := reflect.ValueOf(of).Elem().FieldByIndex(f.Index); v.Kind() {
	case reflect.Bool:
		v.SetBool(true)
	case reflect.String:
		v.SetString(text)
	default:
		v.SetInt(7)
	}
}

func TestCertName(t *testing.T) {
	cert, key, _ := certs.New(t).Issue(t, t.TempDir(), "support")
	pair, err := tls.LoadX509KeyPair(cert, key)
	if err != nil {
		t.Fatal(err)
	}
	for want, presented := range map[string][]tls.Certificate{"support": {pair}, "": nil} {
		near, far := net.Pipe()
		defer near.Close()
		go tls.Client(near, &tls.Config{Certificates: presented, InsecureSkipVerify: true}).Handshake()
		server := tls.Server(far, &tls.Config{Certificates: []tls.Certificate{pair}, ClientAuth: tls.RequestClientCert, SessionTicketsDisabled: true})
		if err := server.Handshake(); err != nil || CertName(server) != want {
			t.Errorf("name %q, error %v, want %q", CertName(server), err, want)
		}
	}
}

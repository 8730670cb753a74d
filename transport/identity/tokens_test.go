package identity

import (
	"errors"
	"net/netip"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/golden"
)

const tokenFile = `
anonymous: false
tokens:
  - {name: billing, token: checks-for-itself, may: [check]}
  - {name: gateway, token: checks-for-others, may: [key]}
  - {name: operator, token: administrates-all, may: [admin]}
`

func TestTokens(t *testing.T) {
	tokens, err := ParseTokens([]byte(tokenFile))
	if err != nil {
		t.Fatal(err)
	}
	var refused error
	r := New(Config{
		TrustedCallers: mustPrefixes(t, "10.0.0.1"), TrustedProxies: mustPrefixes(t, "10.0.0.2"), Tokens: tokens,
		Refused: func(_ netip.Addr, err error) { refused = err },
	})
	for _, c := range []struct {
		peer, authorization string
		trusted             bool
		refused             string // a term of the error, or "" if the client is admitted
	}{
		{"203.0.113.9", "", false, "Authorization"},
		{"10.0.0.1", "", true, "Authorization"},
		{"203.0.113.9", "Bearer checks-for-itself", false, ""},
		{"10.0.0.1", "Bearer checks-for-itself", true, ""},
		{"203.0.113.9", "bearer  checks-for-others ", true, ""},
		{"203.0.113.9", "Bearer administrates-all", false, "permission"},
		{"203.0.113.9", "Bearer unknown", false, "unknown"},
		{"203.0.113.9", "checks-for-others", false, "unknown"},
		{"203.0.113.9", "Basic checks-for-others", false, "unknown"},
	} {
		refused = nil
		client, err := r.Admit(Evidence{Peer: netip.MustParseAddr(c.peer), Authorization: c.authorization})
		if (err == nil) != (c.refused == "") || err != nil && !strings.Contains(err.Error(), c.refused) || client.Trusted != c.trusted {
			t.Errorf("%s with %q: %+v, %v, want trusted %t, error %q", c.peer, c.authorization, client, err, c.trusted, c.refused)
		}
		if c.refused != "" {
			golden.Error(t, c.refused, err)
		}
		if !errors.Is(refused, err) {
			t.Errorf("%s with %q: %v was told of, want %v", c.peer, c.authorization, refused, err)
		}
	}
	if r.AdmitGateway(netip.MustParseAddr("10.0.0.2")) != nil || r.AdmitGateway(netip.MustParseAddr("10.0.0.1")) == nil {
		t.Error("gateways are those in --trusted-proxies")
	}
	if !tokens.Grant(MayAdmin) || !tokens.Allow("Bearer administrates-all", MayAdmin) || tokens.Allow("Bearer checks-for-others", MayAdmin) {
		t.Error("the wrong ones may administrate")
	}

	// If only half of a file was written and the field anonymous is missing, clients without a token are
	// still refused.
	for _, file := range []string{"tokens: []", "tokens: []\nanonymous: true"} {
		if err := tokens.Replace([]byte(file)); err != nil {
			t.Fatal(err)
		}
		_, err := r.Admit(Evidence{Peer: netip.MustParseAddr("203.0.113.9")})
		if told := strings.Contains(file, "anonymous"); (err == nil) != told {
			t.Errorf("%q: an anonymous client gets %v", file, err)
		}
	}
	if _, err := r.Admit(Evidence{Peer: netip.MustParseAddr("203.0.113.9"), Authorization: "Bearer checks-for-itself"}); err == nil {
		t.Error("a token that was taken away is good still")
	}
}

// A certificate makes the peer that has shown it a trusted caller, but not the clients of a proxy.
func TestCertificates(t *testing.T) {
	tokens, err := ParseTokens([]byte(tokenFile))
	if err != nil {
		t.Fatal(err)
	}
	r := New(Config{TrustedProxies: mustPrefixes(t, "10.0.0.2"), Tokens: tokens})
	for _, c := range []struct {
		peer, forwardedFor, authorization string
		admitted, trusted                 bool
	}{
		{"203.0.113.9", "", "", true, true},
		{"203.0.113.9", "10.1.1.1", "", true, true}, // the peer is no trusted proxy, so its header is ignored
		{"10.0.0.2", "203.0.113.9", "", false, false},
		{"10.0.0.2", "203.0.113.9", "Bearer checks-for-itself", true, false},
		{"203.0.113.9", "", "Bearer unknown", false, true},
	} {
		e := Evidence{Peer: netip.MustParseAddr(c.peer), Authorization: c.authorization, Certified: true}
		if c.forwardedFor != "" {
			e.ForwardedFor = []string{c.forwardedFor}
		}
		if client, err := r.Admit(e); (err == nil) != c.admitted || client.Trusted != c.trusted {
			t.Errorf("%+v: %+v, %v, want admitted %t, trusted %t", e, client, err, c.admitted, c.trusted)
		}
	}
}

// If the field anonymous of a file cannot be read, the file is refused, so that clients without a token are
// not admitted by mistake. That holds when a node starts, and when tokens are replaced. A separator at the
// end of a file hides no field, so it is allowed.
func TestHiddenAnonymousLine(t *testing.T) {
	const list = "tokens: [{name: a, token: secretsecretsecret, may: [check]}]\n"
	for file, want := range map[string]string{
		"anonymous:\n" + list:                                  "line 1: anonymous",
		list + "anonymous:":                                    "line 2: anonymous",
		list + "anonymous: # false":                            "line 2: anonymous",
		list + "anonymous: null":                               "line 2: anonymous",
		list + "anonymous: ~":                                  "line 2: anonymous",
		list + "anonymous: ''":                                 "line 2: anonymous",
		list + "anonymous: [false]":                            "line 2: anonymous",
		list + "anonymous: nein":                               "line 2: anonymous",
		"anonymous: false\ntokens:\n  -\n":                     "line 3:",
		"anonymous: false\ntokens: [null]":                     "line 2:",
		list + "---\nanonymous: false":                         "line 3:",
		list + "---\n---\n\nanonymous: false":                  "line 5:",
		list + "--- {anonymous: false}":                        "line 2:",
		list + "---\nfalse":                                    "line 3:",
		list + "...\nanonymous: false":                         "YAML",
		list + "---\nanonymous: [":                             "YAML",
		list + "---\n- name: b\n  token: secretsecretsecret\n": "line 3:",
		"---\nanonymous: false\n---\n" + list:                  "tokens",
	} {
		_, err := ParseTokens([]byte(file))
		golden.Error(t, strings.Replace(file, list, "LIST\n", 1), err)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s\nat the start: %v, want %s", file, err, want)
		}
		tokens, err := ParseTokens([]byte(tokenFile))
		if err != nil {
			t.Fatal(err)
		}
		if err := tokens.Replace([]byte(file)); err == nil || tokens.Anonymous() || !tokens.Allow("Bearer checks-for-itself", MayCheck) {
			t.Errorf("%s\nreplaced the tokens that are in use: %v", file, err)
		}
	}
	for _, file := range []string{
		"---\nanonymous: false\n" + list, "anonymous: false\n" + list + "---\n", "anonymous: no\n" + list + "---\n# nothing\n---\n...\n",
		"anonymous: &no false\n" + list, "anonymous: FALSE\n" + list,
	} {
		if tokens, err := ParseTokens([]byte(file)); err != nil || tokens.Anonymous() {
			t.Errorf("%s\n%v: want it taken, and no client without a token", file, err)
		}
	}
}

// The texts that stand for a token in examples are refused. Random tokens are not.
func TestPlaceholders(t *testing.T) {
	for token, refused := range map[string]bool{
		"YOUR_TOKEN_GOES_HERE": true, "<token-for-the-api>": true, "xxxxxxxxxxxxxxxxxxxxxxxx": true, "XXXX-XXXX-XXXX-XXXX": true,
		"$TOKENRING_API_TOKEN": true, "$(openssl_rand_-hex_24)": true, "insert-your-token": true, "your-api-key-of-16": true,
		"put-the-token-here": false, "8f14e45fceea167a5a36dedd4bea2543": false, "0000000000000000": false,
		"$2b$10$N9qo8uLOickgx2ZMRZoMye": false, "pa$$(x)Yz<1>-insertion": false, "gateway-of-your-shop-7Hq2": false,
		"k7YourXq+/Zk3bHere9sTokenA==": false,
	} {
		_, err := ParseTokens([]byte("tokens: [{name: a, token: '" + token + "', may: [check]}]"))
		if (err != nil) != refused {
			t.Errorf("%s: error %v, want one: %t", token, err, refused)
		}
	}
}

// A file that is wrong changes nothing, and its error contains no token.
func TestBadTokenFiles(t *testing.T) {
	tokens, err := ParseTokens([]byte(tokenFile))
	if err != nil {
		t.Fatal(err)
	}
	for file, want := range map[string]string{
		"tokens: [{name: a, token: secret, may: [check]}]":                 `tokens[0] ("a"): token:`,
		"tokens: [{name: a, token: 'secret secret secret', may: [check]}]": "tokens[0]",
		"tokens: [{name: a, token: secretsecretsecret, may: [all]}]":       `"all"`,
		"tokens: [{name: a, token: secretsecretsecret}]":                   "may:",
		"tokens:\n- name: a\n  rights: [check]":                            `line 3: "rights"`,
		"tokens:\n- name: a\n  token: secret\n- name: b":                   "line 2: tokens[0]",
		"tokens:\n-name: a\n  token: secretsecretsecret":                   "line 2:",
		"tokens:\n- name: a\n  may: check":                                 "line 3:",
		"tokens:\n- name: a\n  secretsecretsecret: a":                      "line 3:",
		"tokens:\n- token: *secretsecretsecret":                            "tokens",
		"secretsecretsecret":                                               "line 1:",
		"":                                                                 "tokens",
		"# tokens: [{name: a, token: secretsecretsecret, may: [check]}]":   "tokens",
		"tokens:":          "tokens",
		"anonymous: false": "tokens",
		"tokens: [{name: a, token: choose-a-long-one, may: [check]}]":                                "tokens[0]",
		"tokens: [{name: a, token: CHANGE_ME_CHANGE_ME, may: [check]}]":                              "tokens[0]",
		"tokens: [{token: secretsecretsecret, may: [key]}, {token: secretsecretsecret, may: [key]}]": "tokens[1]",
	} {
		err := tokens.Replace([]byte(file))
		golden.Error(t, file, err)
		if err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v, want %s", file, err, want)
		}
	}
	if !tokens.Allow("Bearer checks-for-itself", MayCheck) || tokens.Anonymous() {
		t.Error("the tokens have changed")
	}
}

func TestReadTokenCannotCheck(t *testing.T) {
	tokens, err := ParseTokens([]byte("tokens: [{name: a, token: reads-everything, may: [read]}, {name: b, token: reads-and-checks, may: [read, check]}]"))
	if err != nil {
		t.Fatal(err)
	}
	for token, admitted := range map[string]bool{"reads-everything": false, "reads-and-checks": true} {
		c, err := New(Config{Tokens: tokens}).Admit(Evidence{Peer: netip.MustParseAddr("192.0.2.1"), Authorization: "Bearer " + token})
		if c.Trusted || (err == nil) != admitted {
			t.Errorf("%s: trusted %t, error %v", token, c.Trusted, err)
		}
	}
}

func TestOrdinaryTokensFiles(t *testing.T) {
	const token = "00123456789012345678901"
	for _, file := range []string{
		"tokens:\n  - name: 007\n    token: " + token + "\n    may: [key]\n",
		`{"$schema": "./tokens.schema.json", "tokens": [{"name": "007", "token": "` + token + `", "may": ["key"]}]}`,
	} {
		tokens, err := ParseTokens([]byte(file))
		if err != nil || tokens.NameOf("Bearer "+token) != "007" {
			t.Errorf("%s: %v", file, err)
		}
	}
	for file, want := range map[string]string{
		"anonymous: false\ntokens:\n":         "tokens: []", // it may be cut off
		`{"$schema": "./tokens.schema.json"}`: "tokens",
		"{\n// none yet\n\"tokens\": []\n}":   "line 2:",
	} {
		_, err := ParseTokens([]byte(file))
		golden.Error(t, file, err)
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: %v, expected %s", file, err, want)
		}
	}
}

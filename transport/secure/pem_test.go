package secure

import (
	"bytes"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/test/support/golden"
)

// Every authority in a file counts, no matter how two files were joined.
func TestSeveralAuthorities(t *testing.T) {
	old, next := certs.New(t), certs.New(t)
	files, others := issue(t, old), issue(t, next)
	ca := others[2]
	member := newCertificates(t, [][]byte{others[0], others[1], slices.Concat(files[2], ca)})
	unended := bytes.TrimSpace(files[2])
	for name, file := range map[string][]byte{
		"joined":                    slices.Concat(files[2], ca),
		"mark at the start":         slices.Concat([]byte("\ufeff"), files[2], ca),
		"mark between them":         slices.Concat(files[2], []byte("\ufeff"), ca),
		"no line end between them":  slices.Concat(unended, ca),
		"mark and no line end":      slices.Concat(unended, []byte("\ufeff"), ca),
		"no line end at all":        slices.Concat(unended, bytes.TrimSpace(ca)),
		"line ends of Windows":      bytes.ReplaceAll(slices.Concat(files[2], ca), []byte("\n"), []byte("\r\n")),
		"text between them":         slices.Concat([]byte("# the old one\n"), files[2], []byte("\nsubject=CN = next\n---\n"), ca, []byte("the end")),
		"names with END in them":    slices.Concat(files[2], []byte("subject=CN = BACK-END CA\nissuer=CN = FRONT-BEGIN CA\n"), ca),
		"one that is commented out": slices.Concat(files[2], []byte("# -----BEGIN CERTIFICATE-----\n# bm8=\n# -----END CERTIFICATE-----\n"), ca),
	} {
		c, err := New(files[0], files[1], file)
		if err != nil {
			t.Errorf("%s: %v", name, err)
			continue
		}
		if x, y := meet(t, c.Between(), member.Between()); x != nil || y != nil {
			t.Errorf("%s: a node of the second authority: %v, %v", name, x, y)
		}
	}
}

// If a block contains no readable certificate, the whole file is refused, and the error names the line. The
// block could be an authority, whose nodes would be shut out.
func TestUnreadableAuthority(t *testing.T) {
	files := issue(t, certs.New(t))
	first, second := string(files[2]), string(issue(t, certs.New(t))[2])
	c := newCertificates(t, files)
	lines := strings.Count(first, "\n")
	for name, bad := range map[string]string{
		"cut off":             second[:300],
		"cut off in its head": second[:20],
		"without its end":     second[:strings.Index(second, "-----END")],
		"without its head":    second[strings.Index(second, "\n")+1:],
		"without the end, and followed by a third": second[:strings.Index(second, "-----END")] + first,
		"nothing in it":          "-----BEGIN CERTIFICATE-----\n-----END CERTIFICATE-----\n",
		"other bytes":            "-----BEGIN CERTIFICATE-----\nbm8gY2VydGlmaWNhdGU=\n-----END CERTIFICATE-----\n",
		"letters missing":        second[:100] + second[110:],
		"a hyphen too few":       strings.Replace(second, "-----BEGIN", "----BEGIN", 1),
		"hyphens of an editor":   strings.ReplaceAll(second, "-----", "—–—"),
		"markers with spaces":    strings.NewReplacer("-----BEGIN", "----- BEGIN", "CERTIFICATE-----", "CERTIFICATE -----").Replace(second),
		"indented":               strings.ReplaceAll(second, "\n", "\n  "),
		"a key":                  string(files[1]),
		"a list of revoked ones": strings.ReplaceAll(second, "CERTIFICATE", "X509 CRL")[:400] + "\n-----END X509 CRL-----\n",
	} {
		err := c.Replace(files[0], files[1], []byte(first+"\n"+bad))
		fe, ok := errors.AsType[*FileError](err)
		if !ok || fe.File != 2 {
			t.Errorf("%s: %v, want the third file refused", name, err)
			continue
		}
		want := lines + 2
		var line int
		if _, scan := fmt.Sscanf(err.Error(), "line %d:", &line); scan != nil || line != want {
			t.Errorf("%s: %v, want line %d named", name, err, want)
		}
	}
	if x, y := meet(t, c.Between(), newCertificates(t, files).Between()); x != nil || y != nil {
		t.Errorf("a refused file has changed the authorities: %v, %v", x, y)
	}
}

// The file of a node's certificate must also contain the certificates between it and the authority, and may
// contain its key.
func TestUnreadableChain(t *testing.T) {
	files := issue(t, certs.New(t))
	both := slices.Concat(files[1], []byte("\ufeff"), files[0])
	if _, err := NewNode(both, both, files[2]); err != nil {
		t.Errorf("key and certificate in one file: %v", err)
	}
	_, err := NewNode(slices.Concat(files[0], files[0][:200]), files[1], files[2])
	if fe, ok := errors.AsType[*FileError](err); !ok || fe.File != 0 || !strings.Contains(err.Error(), "has no end") {
		t.Errorf("a certificate behind it is cut off: %v", err)
	}
}

// Text between blocks is refused if it may be a certificate whose BEGIN line was lost.
func TestPartsOfAuthorities(t *testing.T) {
	files := issue(t, certs.New(t))
	first, second := string(files[2]), string(issue(t, certs.New(t))[2])
	c := newCertificates(t, files)
	line := strings.Count(first, "\n") + 2
	var wide strings.Builder // like UTF-16 from Windows
	for _, r := range second {
		wide.WriteString(string(r) + "\x00")
	}
	for name, bad := range map[string]string{
		"markers in small letters": strings.ToLower(second[:27]) + second[27:],
		"without markers":          "\n" + strings.Join(strings.Split(second, "\n")[1:4], "\n"),
		"cut off in BEGIN":         second[:8] + second[27:],
	} {
		err := c.Replace(files[0], files[1], []byte(first+bad))
		at := fmt.Sprintf("line %d:", line)
		golden.Error(t, "", err, at, "line N:")
		if err == nil || !strings.HasPrefix(err.Error(), at) {
			t.Errorf("%s: %v, want line %d refused", name, err, line)
		}
	}
	if err := c.Replace(files[0], files[1], []byte(first+wide.String())); err == nil || !strings.Contains(err.Error(), "not UTF-8 text") {
		t.Errorf("in UTF-16: %v", err)
	}
}

// A key with a passphrase is refused with an error that says so, in both formats that OpenSSL writes.
func TestEncryptedKey(t *testing.T) {
	files := issue(t, certs.New(t))
	key := string(files[1])
	for name, encrypted := range map[string]string{
		"PKCS #8":     strings.ReplaceAll(key, "PRIVATE KEY", "ENCRYPTED PRIVATE KEY"),
		"traditional": strings.Replace(strings.ReplaceAll(key, "PRIVATE KEY", "EC PRIVATE KEY"), "KEY-----\n", "KEY-----\nProc-Type: 4,ENCRYPTED\nDEK-Info: AES-256-CBC,00\n\n", 1),
	} {
		_, err := NewNode(files[0], []byte(encrypted), files[2])
		if fe, ok := errors.AsType[*FileError](err); !ok || fe.File != 1 || !strings.Contains(err.Error(), "encrypted") {
			t.Errorf("%s: %v", name, err)
		}
		golden.Error(t, name, err)
	}
}

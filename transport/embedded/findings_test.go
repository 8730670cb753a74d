package embedded

import (
	"bytes"
	"log/slog"
	"os"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/transport/secure"
)

// The log warns once a day that a certificate is about to expire, and once more when it has expired.
func TestCertificateEnds(t *testing.T) {
	t.Chdir(t.TempDir())
	synctest.Test(t, func(t *testing.T) {
		a := certs.New(t)
		a.Lasts = 90 * 24 * time.Hour
		a.Issue(t, ".", "node")
		cert, _ := os.ReadFile("tls.crt") // an empty one is refused below
		key, _ := os.ReadFile("tls.key")
		own, err := secure.New(cert, key)
		if err != nil {
			t.Fatal(err)
		}
		var out bytes.Buffer
		c := Config{ID: "a", ClientCerts: own}
		remind := c.certificateReminder(slog.New(slog.NewTextHandler(&out, nil)))
		// logged lets days pass, and returns how many lines of this level were logged.
		logged := func(days int, level string) int {
			out.Reset()
			for range days * 24 {
				time.Sleep(time.Hour)
				remind()
			}
			return strings.Count(out.String(), "level="+level)
		}
		if n := logged(69, "WARN"); n != 0 {
			t.Errorf("%d warnings with three weeks left", n)
		}
		if n := logged(20, "WARN"); n < 18 || n > 20 || strings.Contains(out.String(), "ERROR") {
			t.Errorf("%d warnings in the last weeks:\n%s", n, &out)
		}
		if n := logged(3, "ERROR"); n < 2 || n > 3 {
			t.Errorf("%d errors in the first days without a certificate:\n%s", n, &out)
		}
	})
}

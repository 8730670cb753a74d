package secure

import (
	"bytes"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
)

// The CA lasts for a day, and the certificate for a year.
func TestExpiriesOfCAs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		issue := func(a *certs.Authority) (files [3][]byte) {
			a.Lasts = 365 * 24 * time.Hour
			cert, key, ca := a.Issue(t, t.TempDir(), "node")
			for i, path := range []string{cert, key, ca} {
				var err error
				files[i], err = os.ReadFile(path)
				if err != nil {
					t.Fatal(err)
				}
			}
			return files
		}
		expect := func(what string, read func(...[]byte) (*Certificates, error), ending bool, files ...[]byte) {
			t.Helper()
			c, err := read(files...)
			if err != nil {
				t.Fatal(err)
			}
			if own, ca := c.Expiries(); own.Ending || own.At.IsZero() || ca.Ending != ending {
				t.Errorf("%s: the certificate has %+v, and the CA %+v", what, own, ca)
			}
		}
		old := issue(certs.New(t))
		expect("a new CA", NewNode, false, old[:]...)
		time.Sleep(20 * time.Hour)
		expect("a node's CA", NewNode, true, old[:]...)
		next := issue(certs.New(t))
		both := bytes.Join([][]byte{old[2], next[2]}, nil)
		expect("a node that has moved to the next CA", NewNode, false, next[0], next[1], both)
		expect("one of the CAs of clients", New, true, next[0], next[1], both)
		expect("no CA of clients", New, false, old[0], old[1])
	})
}

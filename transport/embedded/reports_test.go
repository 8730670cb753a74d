package embedded

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/tokenring/tokenring/test/support/certs"
	"github.com/tokenring/tokenring/transport/secure"
)

// Certificates and CAs of tests last for a day.
func TestCertificatesEndAndExpire(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		forPeers, forClients := issue(t, certs.New(t)), issue(t, certs.New(t))
		peers, err := secure.NewNode(forPeers[:]...)
		if err != nil {
			t.Fatal(err)
		}
		clients, err := secure.New(forClients[:]...)
		if err != nil {
			t.Fatal(err)
		}
		c := Config{PeerCerts: peers, ClientCerts: clients}
		for hours := 0; hours <= 30; hours += 10 {
			flags := ""
			for _, cert := range c.certificates() {
				flags += " --" + cert.Flag
				if cert.Ending != (hours >= 20) || cert.Expired != (hours == 30) {
					t.Errorf("after %d hours: %+v", hours, cert)
				}
			}
			if flags != " --peer-cert --peer-ca --tls-cert --tls-client-ca" {
				t.Errorf("the certificates are those of%s", flags)
			}
			time.Sleep(10 * time.Hour)
		}
	})
}

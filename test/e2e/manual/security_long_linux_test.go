//go:build long

package manual

import (
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
)

// secureRunningCluster starts a cluster in plain text, and takes the steps of docs/security.md. Usage must survive each restart.
const secureRunningCluster = `
for host in 10.0.0.{1,2,3}; do
	scp -r tokenring_*.deb $host:
	ssh $host "apt install ./tokenring_*.deb && printf '%s\n' 'id: $host' 'advertise: $host' 'cluster: shop-eu' 'join: [10.0.0.1:7946, 10.0.0.2:7946, 10.0.0.3:7946]' >>/etc/tokenring/config.yaml"
done
at_once 'systemctl enable --now tokenring'
ssh 10.0.0.1 'tokenring limits set api --rate 0 --burst 100 && tokenring check api acme --cost 40'

doctor() { ssh 10.0.0.1 tokenring doctor 2>&1; }
add() { ssh $1 'cat >>/etc/tokenring/config.yaml' <<<"$2"; }
restart() {
	ssh $1 systemctl restart tokenring
	[[ $(ssh $1 tokenring key show api acme) == *'60 of 100 left'* ]]
}
[[ $(doctor || :) =~ FAILED\ +peer-security ]]

eval "$generate"
for host in 10.0.0.{1,2,3}; do
	scp -r shop-eu/$host $host:
	ssh $host "cd $host && $install"
	add $host "$encrypt"
	restart $host
done
[[ $(ssh 10.0.0.1 tokenring members -o json | grep -o '"secured":true' | wc -l) == 3 ]]

for host in 10.0.0.{1,2,3}; do
	ssh $host sed -i s/^accept-plain/require-secure/ /etc/tokenring/config.yaml
	restart $host
done
[[ $(doctor || :) =~ ok\ +peer-security ]]

for host in 10.0.0.{1,2,3}; do
	add $host "$callers"
	restart $host
done
[[ $(status 'https://10.0.0.2:8080/v1/check?limit=api') == 401 ]]
[[ $(status -H "Authorization: Bearer $(<shop-eu/callers/token)" 'https://10.0.0.2:8080/v1/check?limit=api&key=acme&cost=60') == 200 ]]
[[ $(status -H "Authorization: Bearer $(<shop-eu/callers/token)" 'https://10.0.0.3:8080/v1/check?limit=api&key=acme') == 429 ]]
doctor
`

func TestSecurityPage(t *testing.T) {
	t.Parallel()
	const page = "docs/security.md"
	steps := variables(t, page, "Secure traffic between nodes", "generate", "install", "encrypt") + variables(t, page, "TLS for clients", "callers")
	runOnHosts(t, []manual.Block{{Language: "sh", Text: steps + secureRunningCluster}})
}

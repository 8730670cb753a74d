//go:build long

package manual

import (
	"fmt"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
)

// procedureTools has the shell functions for the procedures. There are enough customers for every node to own some.
const procedureTools = `
set -eE
trap 'echo @@log; tail -n 20 /run/10.0.0.?/root/run/tokenring.log; rm "$_log"' EXIT
billed=0
bill() { # host: counts one request for each customer
	curl -sS --fail-with-body --fail-early --cacert shop-eu/callers/ca.crt -H "Authorization: Bearer $(<shop-eu/callers/token)" \
		"https://$1:8080/v1/check?limit=api&key=customer[1-40]" | tail -n 1
	billed=$((billed + 1))
}
usage_is_whole() { [[ $(ssh 10.0.0.1 tokenring usage api -o csv | grep -c "^customer[0-9]*,$billed,") == 40 ]]; }
has_members() { [[ $(ssh 10.0.0.1 tokenring members | grep -cw active) == "$1" ]]; }
has_settings() { # hosts: each has exactly these three hosts as seeds, and their majority as the minimum
	for host; do
		ssh $host cat /etc/tokenring/config.yaml >settings
		grep -Fx "join: [\"$1:7946\", \"$2:7946\", \"$3:7946\"]" settings
		grep -Fx 'min-nodes: 2' settings
	done
	[[ $(ls shop-eu/ca/hosts | xargs) == "$*" ]]
}
is_erased() { ssh $1 'test ! -e /etc/tokenring/peer.key && test ! -e /var/lib/tokenring'; }
lose_power() { # host: the link goes first, so that the others see no connection close
	ip link set port${1##*.} down
	ssh $1 'kill -KILL $(cat /run/tokenring.pid) && rm /run/tokenring.pid'
}
reinstall() { # host: puts an empty machine at its address
	ssh $1 'dpkg --purge tokenring && rm -rf /etc/tokenring /var/lib/tokenring'
	ip link set port${1##*.} up
}
accept_gaps() {
	gaps=$(step 4 | grep -oE '^[0-9a-f]{10}')
	for gap in $gaps; do ssh 10.0.0.1 tokenring gaps accept $gap --reason replaced; done
}
step() { # number: runs the commands of a step that init has printed
	eval "$(awk -v step="$1." '/^[0-9]\. / {on = $1 == step} on && /^  /' printed)"
}
eventually ssh 10.0.0.1 tokenring doctor
bill 10.0.0.1
`

// runProcedure runs a script on the cluster of the production page, after that has billed some usage.
func runProcedure(t *testing.T, script string) {
	t.Helper()
	const afterwards = "usage_is_whole\nssh 10.0.0.1 tokenring doctor\n"
	procedure := manual.Block{Language: "sh", Text: procedureTools + script + afterwards}
	runOnHosts(t, append(section(t, productionPage, "Start the nodes"), procedure))
}

const hostsPage, dataPage = "docs/hosts.md", "docs/backup.md"

// replaceHost first adds a token that init does not know of, which the new node must accept.
const replaceHost = `
later=0123456789abcdef0123456789abcdef
at_once "echo '  - {name: later, token: $later, may: [key]}' >>/etc/tokenring/tokens.yaml"
eventually ssh 10.0.0.1 tokenring doctor

old=10.0.0.3 new=$address
eval "${replace/10.0.0.4/$new}" >printed
if $is_dead; then
	lose_power $old
	eventually has_members 2
else
	if [[ $new == "$old" ]]; then ssh $old systemctl stop tokenring; fi # the step must not wait for a node that is down
	step 1
	is_erased $old
fi
bill 10.0.0.2
if [[ $new == "$old" ]]; then reinstall $old; fi
step 2
scp -r tokenring_*.deb $new:
ssh $new apt install ./tokenring_*.deb
step 3
bill $new
if $is_dead; then accept_gaps; fi
for number in 5 6 7; do step $number; done

has_members 3
has_settings 10.0.0.1 10.0.0.2 $address
[[ $(status -H "Authorization: Bearer $later" "https://$new:8080/v1/check?key=acme") == 200 ]]
`

func TestHostIsReplaced(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, address string
		isDead        bool
	}{
		{"alive new address", "10.0.0.4", false},
		{"alive same address", "10.0.0.3", false},
		{"dead new address", "10.0.0.4", true},
		{"dead same address", "10.0.0.3", true},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			runProcedure(t, variables(t, hostsPage, "Replace a host", "replace")+fmt.Sprintf("address=%s is_dead=%t", c.address, c.isDead)+replaceHost)
		})
	}
}

// retireHost first grows the cluster to four nodes, as the output of init says.
const retireHost = `
scp -r tokenring_*.deb 10.0.0.4:
ssh 10.0.0.4 apt install ./tokenring_*.deb
eval "$add" >printed
eval "$(grep '^  ' printed)"
for host in 10.0.0.{1,2,3}; do
	grep -E '^(join|min-nodes):' printed |
		ssh $host 'cd /etc/tokenring && sed -i -E "/^(join|min-nodes):/d" config.yaml && cat >>config.yaml'
	ssh $host systemctl restart tokenring
done
bill 10.0.0.4

eval "$retire" >printed
step 2
bill 10.0.0.2
step 3
step 4

is_erased 10.0.0.4
has_members 3
has_settings 10.0.0.{1,2,3}
`

func TestHostIsRetired(t *testing.T) {
	t.Parallel()
	runProcedure(t, variables(t, hostsPage, "Add a host", "add")+variables(t, hostsPage, "Retire a host", "retire")+retireHost)
}

const returnDirectories = `
at_once 'systemctl stop tokenring; mv /var/lib/tokenring /var/lib/tokenring.original'
at_once 'systemctl start tokenring'
eventually ssh 10.0.0.1 tokenring doctor
[[ $(ssh 10.0.0.1 tokenring usage api -o csv) != *customer* ]]

for host in 10.0.0.{1,2,3}; do
	bill $host
	for step in "$stop" "$put_back" "$start"; do ssh $host "set -e; $step"; done
done
ssh 10.0.0.2 "set -e; $check"
`

func TestLostDirectoriesAreReturned(t *testing.T) {
	t.Parallel()
	runProcedure(t, variables(t, dataPage, "Return lost directories", "stop", "put_back", "start", "check")+returnDirectories)
}

const replaceCAs = `
cp -r shop-eu before
eval "$generate"
eval "$distribute"
bill 10.0.0.2
eval "$issue" >printed
eval "$(grep '^  ' printed)"
bill 10.0.0.3
eval "$distrust"
eval "$distribute"

for host in 10.0.0.{1,2,3}; do
	bill $host
	[[ $(ssh $host cat /etc/tokenring/peer-ca.crt) != *"$(<before/ca/peer-ca.crt)"* ]]
done
[[ $(<shop-eu/callers/ca.crt) != *"$(<before/callers/ca.crt)"* ]]
`

func TestCAsAreReplaced(t *testing.T) {
	t.Parallel()
	runProcedure(t, variables(t, "docs/security.md", "Replace the CAs", "generate", "distribute", "issue", "distrust")+replaceCAs)
}

// No key file is edited. One node restarts alone, and then all do. A backup must not have the keys.
const rotateKeys = `
old=$(ssh 10.0.0.1 tokenring keyring list | awk 'NR == 2 {print $1}')
new=$(ssh 10.0.0.1 tokenring keyring install | awk 'NR == 3 {print $1}')
ssh 10.0.0.1 "tokenring keyring use $new && tokenring keyring remove $old"
eventually ssh 10.0.0.3 "! tokenring keyring list | grep $old"
ssh 10.0.0.3 systemctl restart tokenring
eventually has_members 3
at_once 'systemctl stop tokenring'
at_once 'systemctl start tokenring'
eventually ssh 10.0.0.1 tokenring doctor
[[ $(ssh 10.0.0.2 tokenring keyring list | awk 'NR > 1 {print $1}') == "$new" ]]
[[ $(ssh 10.0.0.1 tokenring backup /var/lib/tokenring | tar -t) != *keyring* ]]
`

func TestRotatedKeysSurviveRestarts(t *testing.T) {
	t.Parallel()
	runProcedure(t, rotateKeys)
}

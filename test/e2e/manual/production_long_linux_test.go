//go:build long

package manual

import (
	"slices"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// afterProductionPage looks at the hosts, and runs the commands that init prints to add a host and to renew certificates.
const afterProductionPage = `
printed() { eval "$(tokenring init --cluster shop-eu --out shop-eu "$@" | grep '^  ')"; }
has_members() { [[ $(tokenring members | grep -cw active) == "$1" ]]; }

has_members 3
commands='tokenring health && tokenring check default probe && for protocol in http grpc client; do
	tokenring bench --protocol $protocol --callers 1 --keys 5 --warmup 0s --duration 100ms || exit; done'
(eval "$commands")
ssh 10.0.0.2 "unset TOKENRING_ADMIN TOKENRING_CA TOKENRING_TOKEN; $commands"
[[ $(status -H "Authorization: Bearer $TOKENRING_TOKEN" https://10.0.0.2:8082/v1/access) == 403 ]]
for host in 10.0.0.{1,2,3}; do
	ssh $host 'tokenring health && tokenring doctor && tokenring validate /etc/tokenring/config.yaml'
	ssh $host 'test -f /var/lib/tokenring/lock && test ! -e /etc/tokenring/data'
	[[ -z $(ssh $host 'find /etc/tokenring -type f -perm /o=rwx,g=w; find . -name "*.key"; grep ignored /run/tokenring.log') ]]
done

[[ $(status 'https://10.0.0.2:8080/v1/check?limit=api') == 401 ]]
[[ $(status https://10.0.0.2:8082/v1/usage/api) == 401 ]]
[[ $(status -H "Authorization: Bearer $(<shop-eu/callers/token)" https://10.0.0.2:8082/v1/usage/api) == 403 ]]
[[ $(status -H "Authorization: Bearer $(<shop-eu/operator/token)" 'https://10.0.0.2:8080/v1/check?limit=api&key=acme') == 403 ]]
[[ $(status -H "Authorization: Bearer $(<shop-eu/operator/token)" -X DELETE https://10.0.0.2:8082/v1/limits/api) == 403 ]]

scp -r tokenring_*.deb 10.0.0.4:
ssh 10.0.0.4 sudo apt install ./tokenring_*.deb
printed 10.0.0.4
eventually has_members 4
for host in 10.0.0.{1,4}; do
	[[ $(ssh $host 'tokenring limits rm api 2>&1 || :') == *'has billed usage'* ]]
done

printed --renew --san lb.example
for host in 10.0.0.{1,2,3,4}; do
	eventually curl -fsS --cacert shop-eu/callers/ca.crt --resolve lb.example:8080:$host https://lb.example:8080/readyz
done
`

// loseAllDisks takes the backups of docs/backup.md, empties every data directory, restores them, and accepts the gaps.
const loseAllDisks = `
saved() { grep -rq acme /run/10.0.0.?/root/var/lib/tokenring; }
eventually saved
at_once "$backup"
at_once 'systemctl stop tokenring; rm -r /var/lib/tokenring/*'
at_once "$restore"
at_once "$start"

exit_status=0
report=$(tokenring usage api -o csv) || exit_status=$?
[[ $exit_status == 2 && $report == *acme,1,* ]]
for gap in $(tokenring gaps | grep -oE '^[0-9a-f]{10}'); do
	ssh 10.0.0.1 tokenring gaps accept $gap --reason restored
done
tokenring usage api
`

const renameNode = `
ssh 10.0.0.1 "systemctl stop tokenring && sed -i 's/^id:.*/id: node-1/' /etc/tokenring/config.yaml"
[[ $(ssh 10.0.0.1 'TOKENRING_ADMIN=10.0.0.2:8082 TOKENRING_CA=/etc/tokenring/tls.crt tokenring health 2>&1 || :') == *127.0.0.1:8080* ]]
ssh 10.0.0.1 "$rename"
ssh 10.0.0.1 systemctl start tokenring
tokenring members | grep -w node-1
[[ $(tokenring usage api -o csv) == *acme,1,* ]]
`

// TestProductionPage runs the page as it is written, and then the commands of docs/backup.md on the cluster that it has set up.
func TestProductionPage(t *testing.T) {
	t.Parallel()
	const page = "docs/backup.md"
	script := variables(t, page, "Backup", "backup") + variables(t, page, "Restore", "restore", "start") + variables(t, page, "Rename a node or cluster", "rename")
	script += loseAllDisks + afterProductionPage + renameNode
	// These hosts have no site. TestProbesOfTheManual runs that command, and TestInstallPage builds the package.
	blocks := slices.DeleteFunc(manual.Blocks(t, repo.Path(productionPage)), func(b manual.Block) bool {
		return b.Heading == "Verify the limit" || b.Heading == "Build the package"
	})
	runOnHosts(t, append(blocks, manual.Block{Language: "sh", Text: script}))
}

// Nodes on loopback share a machine. Each keeps its state in its own directory, wherever that has been moved.
func TestInitOnOneMachine(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	manual.Run(t, newShell(t), "", []manual.Block{{Language: "sh", Text: `
		tokenring init --cluster shop-eu --out first 127.0.0.{1,2,3}
		mv first moved
		export TOKENRING_CA=moved/callers/ca.crt TOKENRING_TOKEN=$(<moved/callers/token)
		for host in 127.0.0.{1,2,3}; do
			tokenring validate moved/$host/config.yaml
			env -C / tokenring serve --config "$PWD/moved/$host/config.yaml" >>"$_log" 2>&1 &
		done
		for host in 127.0.0.{1,2,3}; do
			await tokenring health --addr $host:8080
			test -f moved/$host/data/lock
		done
		tokenring check api acme --addr 127.0.0.3:8080
		[[ $(tokenring usage api -o csv) == *acme,1,* ]]
		tokenring doctor
	`}})
}

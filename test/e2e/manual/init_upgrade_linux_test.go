//go:build long

package manual

import (
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/support/harness"
	"github.com/tokenring/tokenring/test/support/released"
	"github.com/tokenring/tokenring/test/support/testneed"
)

const firstWithInit = "1a945fd"

// upgradeOfInit has the binary of a release in $release. Each start of a node is followed by one billed check through it.
const upgradeOfInit = `
	"$release" init --cluster shop-eu --out shop --san lb.example 127.0.0.{1,2,3}
	export TOKENRING_CA=shop/callers/ca.crt TOKENRING_TOKEN=$(<shop/callers/token)
	start() {
		"$1" serve --config shop/127.0.0.$2/config.yaml >>"$_log" 2>&1 &
		pids[$2]=$!
	}
	bill() {
		await tokenring health --addr 127.0.0.$1:8080
		await tokenring doctor --ignore versions --admin 127.0.0.$1:8082
		curl -fsS --cacert $TOKENRING_CA -H "Authorization: Bearer $TOKENRING_TOKEN" --resolve lb.example:8080:127.0.0.$1 \
			'https://lb.example:8080/v1/check?limit=api&key=acme'
	}
	replace() { kill ${pids[$2]} && wait ${pids[$2]} && start "$@" && bill $2; }

	for i in 1 2 3; do start "$release" $i; done
	for i in 1 2 3; do bill $i; done
	for i in 1 2 3; do replace tokenring $i; done

	tokenring init --cluster shop-eu --out shop --renew
	cp shop/renewed/*/127.0.0.2/* shop/127.0.0.2
	replace "$release" 2

	tokenring init --cluster shop-eu --out shop 127.0.0.4
	start tokenring 4
	await tokenring health --addr 127.0.0.4:8080
	tokenring check api acme --addr 127.0.0.4:8080

	report=$(TOKENRING_TOKEN=$(<shop/operator/token) tokenring usage api -o csv)
	[[ $report == *acme,8,* ]]
`

// The directories that the init of a release has written start this version, which can also renew them and add a host.
func TestReleasedInit(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	for _, commit := range released.Since(t, firstWithInit) {
		t.Run(commit, func(t *testing.T) {
			shell := newShell(t)
			shell.Env = append(shell.Env, "release="+harness.Released(t, commit))
			manual.Run(t, shell, "", []manual.Block{{Language: "sh", Text: upgradeOfInit}})
		})
	}
}

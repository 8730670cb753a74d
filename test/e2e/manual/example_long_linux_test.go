//go:build long

package manual

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/tokenring/tokenring/test/internal/manual"
	"github.com/tokenring/tokenring/test/internal/packages"
	"github.com/tokenring/tokenring/test/support/repo"
	"github.com/tokenring/tokenring/test/support/testneed"
)

// exampleSetup makes make use the binary of the tests. On a busy machine, the rates must not refill, and the client must not time out.
// Nor may the billing day begin during the test.
const exampleSetup = `unset MAKEFLAGS # of the make that runs this test
mkdir bin && ln -s ../tokenring bin/
printf '#!/bin/sh\nexec %s --old-file=build "$@"\n' "$(command -v make)" >make && chmod +x make && hash -r
sed -i 's,/s\b,/24h,' docs/example/limits.yaml
sed -i 's/Client(NODES/&, timeout=60/' docs/example/app.py
sed -i -E "s/billing_day=[0-9]+/billing_day=$(date -ud '14 days' +%-d)/" docs/example/plans.py
ask() { curl -s -w '%{http_code}\n' "${@:2}" "127.0.0.1:3000/$1"; }
crash_two_nodes() {
	kill -KILL $(sed -n 's/.* pid //p' bin/example/cluster.log | tail -n 2)
	while listening 8090 || listening 8100; do sleep 0.05; done 2>/dev/null
}
bill_since_2020() {
	PYTHONPATH=docs/example:transport/client/python "$python" -c 'import invoices, plans
invoices.BILLING_BEGAN = invoices.BILLING_BEGAN.replace(year=2020)
invoices.read_usage(plans.CUSTOMERS["pro-key"], "current")'
}
closed() { for port in 3000 8080 8090 8100; do ! listening $port 2>/dev/null || echo "$port is open"; done; echo closed; }`

// afterTheWalkThrough has the refusals of the application, and the ways in which make example ends.
const afterTheWalkThrough = `$ ask login -d user=nobody -d password=wonderland
Wrong user or password 401
$ ask login -o /dev/null -d user=alice; ask login -o /dev/null -d password=wonderland
400 400
$ ask invoice -H 'X-Api-Key: acme'
Unknown API key 401
$ ask 'invoice?key=acme' -H 'X-Api-Key: free-key' | grep -oE '"(amount_cents|customer|requests)":[^,}]*'
"amount_cents":0 "customer":"hobby" "requests":5
$ ask 'invoice?period=previous' -H 'X-Api-Key: pro-key'
No usage is on record for the previous period 404
$ ask 'invoice?period=next' -H 'X-Api-Key: pro-key'
The period must be current or previous 400
$ curl -so /dev/null -w '%{http_code}' -X DELETE 127.0.0.1:8082/v1/limits/monthly
409
$ bill_since_2020 2>&1 | tail -n 1
invoices.Unavailable: the cluster's records do not reach back to the start of billing
$ crash_two_nodes; ask invoice -H 'X-Api-Key: pro-key' | cut -d: -f1
No invoice, because the usage report is incomplete 503
$ docs/example/run.sh || echo "status $?"
make example: port 3000 is in use: stop the program that listens there, such as make run or another make example
status 1
$ { stop_node; } 2>/dev/null; _node=; closed
closed
$ echo 'raise SystemExit("broken")' >docs/example/app.py; docs/example/run.sh || echo "status $?"; closed
broken
make example: the application has ended: see bin/example/app.log
status 1 closed
$ echo broken >docs/example/limits.yaml; docs/example/run.sh 2>&1 | tail -n 1 || echo "status $?"
make example: the cluster has ended: see bin/example/cluster.log
status 1
`

func TestMakeExample(t *testing.T) {
	t.Parallel()
	testneed.Namespaces(t)
	testneed.Program(t, "curl")
	testneed.Program(t, "make")
	shell := newShell(t)
	shell.Env = append(shell.Env, "python="+packages.Python(t, "flask", "h11"))
	for _, dir := range []string{"docs/example", "transport/client/python/tokenring"} {
		must(t, os.CopyFS(filepath.Join(shell.Dir, dir), os.DirFS(repo.Path(dir))))
	}
	makefile := repo.Path("Makefile")
	must(t, os.Symlink(makefile, filepath.Join(shell.Dir, "Makefile")))
	manual.Run(t, shell, exampleSetup, append(manual.Blocks(t, repo.Path(examplePage)), manual.Block{Language: "console", Text: afterTheWalkThrough}))
}

#!/usr/bin/env bash
# Builds all that is compared with one version of Go, that of Gubernator, and compares it.
# Arguments go to the program: -only F5,F6 -rounds 3
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../.." && pwd)
bin=$top/bin/compare
mkdir -p "$bin"

cd "$top/test/compare"
GOTOOLCHAIN=$(GOTOOLCHAIN=auto go env GOVERSION)
export GOTOOLCHAIN CGO_ENABLED=0
go build -o "$bin/compare" .
# With the dependencies of its own release: it does not start with the newer OpenTelemetry of this module.
gubernator=github.com/gubernator-io/gubernator/v2
GOBIN=$bin go install "$gubernator/cmd/gubernator@$(go list -m -f '{{.Version}}' $gubernator)"
# F20, F22, F23 and F29 compare with the reference server of Envoy's rate limit service. Its first build takes minutes.
if [[ "$*" != *-only* || "$*" == *F2[0239]* ]]; then
	go build -o "$bin/ratelimit" github.com/envoyproxy/ratelimit/src/service_cmd
fi
cd "$top"
if [[ "$*" != *-only* || "$*" == *F29* ]]; then PATH=$(test/scripts/programs.sh gateways):$PATH; fi
flags=$(cmd/tokenring/packaging/flags.sh)
go build $flags -o "$bin/tokenring" ./cmd/tokenring

releases=($(awk '/^[^#]/ {print $1}' test/support/released/commits))
sources=$(mktemp -d)
trap 'rm -rf "$sources"' EXIT
build_release() { # commit
	git archive --prefix "$1/" "$1" | tar -x -C "$sources"
	go -C "$sources/$1" build $flags -o "$bin/tokenring-$1" ./cmd/tokenring
}
if [[ "$*" != *-only* || "$*" == *F1[568]* ]]; then build_release 7878725; fi
if [[ "$*" != *-only* || "$*" == *F26* ]]; then build_release "${releases[-1]}"; fi
if [[ "$*" != *-only* || "$*" == *F27* ]]; then build_release 72a1f5d; fi
if [[ "$*" != *-only* || "$*" == *F28* ]]; then
	go test -c $flags -o "$bin/tokenring.test" ./node
	for commit in "${releases[@]}"; do
		build_release "$commit"
		go -C "$sources/$commit" test -c $flags -o "$bin/tokenring-$commit.test" ./node
	done
fi
if [[ "$*" != *-only* || "$*" == *F31* ]]; then
	libraries=$(test/scripts/libraries.sh)
	export PATH=$libraries/bin:$PATH NODE_PATH=$libraries/node_modules
	git archive --prefix released/ "${releases[-1]}" transport/client/{python,nodejs} | tar -x -C "$bin"
fi
"$bin/compare" -dir "$bin" -releases "${releases[*]}" "$@"

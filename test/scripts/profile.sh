#!/usr/bin/env bash
# Records where three nodes spend processor time under load: over HTTP, over gRPC with single checks and with
# batches, and with the Go client. (The compiler would optimise for this profile if it lay at
# cmd/tokenring/default.pgo, but that gains less than 3 %.)
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
dir=$(mktemp -d)
cat >"$dir/limits.yaml" <<EOF
limits:
  - name: bench
    rate: 1/m
    burst: 30000000
EOF
bin/tokenring cluster --nodes 3 --base-port 18080 --gossip-base-port 17946 -- --limits "$dir/limits.yaml" >"$dir/log" 2>&1 &
cluster=$!
trap 'kill $cluster 2>/dev/null; wait $cluster || true; rm -r "$dir"' EXIT
for port in 18080 18090 18100; do
	until curl -fs "127.0.0.1:$port/readyz" >/dev/null; do
		kill -0 $cluster 2>/dev/null || { cat "$dir/log" >&2; exit 1; }
		sleep 0.1
	done
done

round=0
record() { # port, flags of the load
	local port=$1
	shift
	round=$((round + 1))
	bin/tokenring bench --limit bench --keys 100000 --duration 8s --addr "127.0.0.1:$port,127.0.0.1:$((port + 10)),127.0.0.1:$((port + 20))" "$@" &
	local load=$! node
	for node in 1 2 3; do
		curl -fs -o "$dir/$round-$node.pprof" "127.0.0.1:$((18072 + 10 * node))/debug/pprof/profile?seconds=7" &
	done
	wait $load
	wait $(jobs -p | grep -v "^$cluster$")
}
record 18080 --callers 200
record 18081 --callers 200 --protocol grpc
record 18081 --callers 16 --protocol grpc --batch 100
record 18081 --callers 200 --protocol client

go tool pprof -proto -output bin/cpu.pprof "$dir"/*.pprof >/dev/null 2>&1
go tool pprof -top -nodecount 25 bin/cpu.pprof
echo "bin/cpu.pprof has the whole profile: go tool pprof -http : bin/cpu.pprof"

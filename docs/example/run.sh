#!/usr/bin/env bash
# Runs three nodes and the example application until a signal arrives or one of the two ends: see the target example in the
# Makefile, which builds the binary first. It must work with the bash 3 of macOS.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

out=bin/example
export PYTHONPATH=$PWD/transport/client/python PYTHONDONTWRITEBYTECODE=1

fail() { # message, [log]
	[ $# = 1 ] || tail -n 10 "$2" >&2
	echo "make example: $1${2:+: see $2}" >&2
	exit 1
}

listening() { (: <"/dev/tcp/127.0.0.1/$1") 2>/dev/null; } # port

# Sets $python to the first interpreter that is new enough and runs the code. The one on the path may not see the system's packages.
find_python() { # code
	for python in python3 /usr/bin/python3 "$out/venv/bin/python"; do
		"$python" -c "import sys; assert sys.version_info >= (3, 10); $1" >/dev/null 2>&1 && return
	done
	return 1
}

find_python_with_modules() {
	find_python 'import flask, h11; assert hasattr(flask.Flask, "get") and [int(n) for n in h11.__version__.split(".")[:2]] >= [0, 14]'
}

install_with_pip() {
	echo "Installing Flask and h11 into $out/venv"
	"$python" -m venv --clear "$out/venv" >"$out/install.log" 2>&1 &&
		"$out/venv/bin/python" -m pip install --no-cache-dir --disable-pip-version-check --retries 0 --timeout 10 \
			'flask>=2' 'h11>=0.14,<1' >>"$out/install.log" 2>&1
}

install_with_the_system() {
	echo "That failed. Installing them with the system's package manager"
	test/scripts/deps.sh example >>"$out/install.log" 2>&1
}

prepare_python() {
	find_python_with_modules && return
	find_python pass || fail "the application needs Python 3.10 or later as python3: install it"
	install_with_pip || install_with_the_system || true
	find_python_with_modules ||
		fail "install Flask 2 or later and h11 0.14 or later for python3 (on Debian, python3-flask and python3-h11), since that has failed here" "$out/install.log"
}

# Starts a server in its own process group. Otherwise Ctrl-C would signal the cluster a second time, which kills its nodes.
start() { # log, command
	local log=$1
	shift
	: >"$log" # before anybody reads that of the last run
	set -m
	"$@" </dev/null >>"$log" 2>&1 &
	set +m
}

stop() {
	trap '' INT TERM HUP
	local pid
	for pid in $(jobs -p); do kill "$pid" || true; done
	wait
} 2>/dev/null

cluster='' app=''

# Waits until the command succeeds, and fails if a server ends before that.
await() { # command
	until "$@"; do
		kill -0 "$cluster" 2>/dev/null || fail "the cluster has ended" "$out/cluster.log"
		[ -z "$app" ] || kill -0 "$app" 2>/dev/null || fail "the application has ended" "$out/app.log"
		sleep 0.2
	done
}

for port in 3000 {8080,8090,8100} {8081,8091,8101} {8082,8092,8102}; do
	! listening "$port" || fail "port $port is in use: stop the program that listens there, such as make run or another make example"
done
mkdir -p "$out"
prepare_python

trap stop EXIT
trap 'exit 0' INT TERM HUP
start "$out/cluster.log" bin/tokenring cluster -- --limits docs/example/limits.yaml --protect-usage
cluster=$!
await grep -q 'nodes are ready' "$out/cluster.log"
start "$out/app.log" env FLASK_APP=docs/example/app.py "$python" -m flask run --host 127.0.0.1 --port 3000 --no-reload
app=$!
await listening 3000

cat <<END
The example is ready. In another terminal, try:

  curl -i -H 'X-Api-Key: free-key' 127.0.0.1:3000/hello
  curl -i -H 'X-Api-Key: pro-key' 127.0.0.1:3000/hello
  curl -i -d user=alice -d password=wonderland 127.0.0.1:3000/login
  curl -i -H 'X-Api-Key: pro-key' 127.0.0.1:3000/invoice

Walk-through: docs/example/README.md
Admin page:   http://127.0.0.1:8082
Logs:         $out/app.log and $out/cluster.log
Press Ctrl-C to stop the application and the nodes.
END
await false

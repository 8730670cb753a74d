#!/usr/bin/env bash
# Prints a pattern for `go test -run`. With "long" it matches the tests that call a function of that package. With "speed"
# it matches all tests of the files that use that package, since helpers call it too.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

case ${1:-} in
long) calls='[^a-zA-Z.]long[.](Only|Form)' ;;
speed) calls='^func Test' ;;
*) echo "usage: test/select.sh long|speed" >&2 && exit 2 ;;
esac

grep -rl --include='*_test.go' "/test/$1\"" cmd test | sort | xargs awk -v calls="$calls" '
	FNR == 1 { name = "" }
	/^func Test/ { match($0, /Test[A-Za-z0-9_]*/); name = substr($0, RSTART, RLENGTH) }
	/^}/ { name = "" }
	$0 ~ calls && name != "" && !(name in seen) { seen[name]; all = all "|" name }
	END { print "^(" substr(all, 2) ")$" }'

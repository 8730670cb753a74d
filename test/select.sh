#!/usr/bin/env bash
# Prints the arguments for `go test` that select tests by what they call:
#
#	long    the tests below test/ that call package long, as a pattern for -run
#	speed   all tests of the files that use package speed, since helpers call it too, as a pattern for -run
#	norace  the tests that call alloc.SkipUnderRace, as -run and its packages
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

files() { grep -rlF --include='*_test.go' "$@" | sort; } # text, directory

pattern() { # regular expression of a line in the test; reads the names of files
	xargs awk -v calls="$1" '
		FNR == 1 { name = "" }
		/^func Test/ { match($0, /Test[A-Za-z0-9_]*/); name = substr($0, RSTART, RLENGTH) }
		$0 ~ calls && name != "" && !(name in seen) { seen[name]; all = all "|" name }
		/^}/ { name = "" }
		END { print "^(" substr(all, 2) ")$" }'
}

case ${1:-} in
long) files /test/long test | pattern '[^a-zA-Z.]long[.](Only|Form)' ;;
speed) files /test/speed test | pattern '^func Test' ;;
norace)
	echo "-run=$(files SkipUnderRace . | pattern SkipUnderRace)"
	files SkipUnderRace . | xargs -n 1 dirname | sort -u
	;;
*) echo "usage: test/select.sh long|speed|norace" >&2 && exit 2 ;;
esac

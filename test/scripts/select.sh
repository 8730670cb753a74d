#!/usr/bin/env bash
# Prints the arguments for `go test` that select tests by what they call:
#
#	long    the tests below test/ that call package long, as a pattern for -run
#	only    those of them that a short run skips as a whole, as a pattern for -skip
#	speed   all tests of the files that use package speed, since helpers call it too, as a pattern for -run
#	norace  the tests that call alloc.SkipUnderRace, as -run and its packages
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

files() { grep -rlF --include='*_test.go' "$@" | sort; } # text, directory

# Reads the names of files. Packages may have tests of the same name: with "all", each of them must match.
pattern() { # regular expression of a line in the test, [all]
	xargs awk -v calls="$1" -v each="${2:-}" '
		FNR == 1 || /^}/ { name = "" }
		/^func Test/ { match($0, /Test[A-Za-z0-9_]*/); name = substr($0, RSTART, RLENGTH); tests[name]++ }
		$0 ~ calls && name != "" { if (!matches[name]++) order[++n] = name; name = "" }
		END {
			for (i = 1; i <= n; i++) if (!each || matches[order[i]] == tests[order[i]]) all = all "|" order[i]
			print "^(" substr(all, 2) ")$"
		}'
}

case ${1:-} in
long) files /test/support/long test | pattern '[^a-zA-Z.]long[.](Only|Form)' ;;
only) files 'func Test' test | pattern '^\tlong[.]Only' all ;;
speed) files /test/internal/speed test | pattern '^func Test' ;;
norace)
	echo "-run=$(files SkipUnderRace . | pattern SkipUnderRace)"
	files SkipUnderRace . | xargs -n 1 dirname | sort -u
	;;
*) echo "usage: test/scripts/select.sh long|only|speed|norace" >&2 && exit 2 ;;
esac

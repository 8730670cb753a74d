#!/usr/bin/env bash
# Runs targets of make side by side, all of them whatever fails, and then lists the tests that were skipped for lack of something.
#
#	test/parts.sh make target...
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.." || exit

# The file is within the module, where go test notices that it has changed. So a package with a skip is never cached.
export TEST_MISSING=$PWD/bin/test/missing
mkdir -p "${TEST_MISSING%/*}" && : >"$TEST_MISSING" || exit

"$@" --no-print-directory --keep-going --jobs="${JOBS:-2}"
status=$?

if [ -s "$TEST_MISSING" ]; then
	echo "Skipped, in whole or in part, for lack of:"
	sort -u "$TEST_MISSING" | awk -F '\t' '
		$1 != need { printf "%s  %s:", need == "" ? "" : "\n", $1; need = $1 }
		{ printf " %s", $2 }
		END { print "" }' | fold -s -w 120
	echo "make test-deps installs the programs."
fi
exit $status

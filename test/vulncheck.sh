#!/usr/bin/env bash
# Looks for known vulnerabilities in the code that the program calls. GOVULNDB is the URL of a mirror of the
# database. If no database can be reached, the script says that nothing was checked, and ends without an
# error.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/.."

out=$(go tool -modfile=tools/go.mod govulncheck ${GOVULNDB:+-db "$GOVULNDB"} ./... 2>&1)
code=$?
echo "$out" | tail -n 40
if [ $code -ne 0 ] && grep -qE 'fetching vulnerabilities: .*(dial tcp|no such host|connection refused|timeout)' <<<"$out"; then
	echo "govulncheck: NOT CHECKED, since the vulnerability database cannot be reached from here"
	exit 0
fi
exit $code

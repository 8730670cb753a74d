#!/usr/bin/env bash
# Ends with an error if a module in the program has a licence that is not listed here, or none that can be
# recognised.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# All of these allow the program to be distributed under its own licence. MPL-2.0, the licence of memberlist,
# only asks for the source of changes to memberlist's own files.
allowed=Apache-2.0,BSD-2-Clause,BSD-3-Clause,ISC,MIT,MPL-2.0

# The log is dropped. It only warns that packages with assembly cannot be searched for imports.
if ! CGO_ENABLED=0 go tool -modfile=test/tools/go.mod go-licenses check ./cmd/tokenring --allowed_licenses="$allowed" \
	--logtostderr=false --log_file=/dev/null --stderrthreshold=ERROR; then
	echo "licences: allowed are $allowed" >&2
	exit 1
fi

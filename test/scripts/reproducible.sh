#!/usr/bin/env bash
# Builds the last commit in two directories, and ends with an error if the programs differ. As they are the
# same, anybody can build a release again and compare it with the published program.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Go records the commit in a program by default. Some machines turn that off in GOFLAGS, so it is turned on
# here.
GOFLAGS="$(go env GOFLAGS) -buildvcs=true"
export GOFLAGS
for dir in "$work"/one "$work"/another/place; do
	git clone --quiet . "$dir"
	make --silent --no-print-directory -C "$dir" build
done

if ! cmp "$work"/{one,another/place}/bin/tokenring; then
	echo "reproducible: two builds of one commit differ, see go version -m and the target build in the Makefile" >&2
	exit 1
fi

#!/usr/bin/env bash
# Prints the build flags. Those of the compiler are the same everywhere, so that tests run what ships, and builds share one cache.
#
#	flags.sh                  for GOFLAGS
#	flags.sh link [VERSION]   for -ldflags, in the binaries that ship
set -euo pipefail

case ${1:-} in
# The tag leaves out the trace pages of gRPC, whose templates would keep 15 MB of unused methods in the binary.
"") echo "-trimpath -tags=grpcnotrace" ;;
link) echo "-s -w -X main.version=${2:-} -X main.builtInZones=$("$(dirname "$0")/tzdata.sh")" ;;
*) echo "usage: flags.sh [link [VERSION]]" >&2 && exit 2 ;;
esac

#!/usr/bin/env bash
# Prints the version of the time zone data that Go builds into the binary, such as 2025c. The data itself does not name it.
sed -n 's/^DATA=//p' "$(go env GOROOT)/lib/time/update.bash"

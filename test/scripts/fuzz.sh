#!/usr/bin/env bash
# Runs all fuzz targets of the module one after another, for FUZZTIME each. Ends with an error if a target has
# found a fault. Arguments are passed to go test.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# Go shortens each input that reaches new code, by default for up to a minute. That is longer than a target
# runs, so the number of steps is limited.
minimize=200x

# Before Go 1.27 a target sometimes fails only because its time is over (go.dev/issue/75804). A target that
# has found a fault names the input, or prints another error.
only_out_of_time() {
	grep -qx '    context deadline exceeded' <<<"$1" && ! grep -q 'Failing input' <<<"$1"
}

targets=$(grep -ro --include='*_test.go' --exclude-dir=compare '^func Fuzz[A-Za-z0-9]*' -- * | sed 's/:func /:/' | sort) ||
	{ echo "test/scripts/fuzz.sh: no fuzz target was found" >&2 && exit 1; }
[[ ${FUZZTIME:=30s} =~ ^(([0-9.]+(ms|s|m|h))+|[0-9]+x)$ ]] ||
	{ echo "FUZZTIME is \"$FUZZTIME\": expected a duration such as 30s, or a count such as 1000x" >&2 && exit 2; }

found=0
while IFS=: read -r file target; do
	package=./$(dirname "$file")
	echo "== $target in $package"
	if ! out=$(go test -run '^$' -fuzz "^$target\$" -fuzztime "$FUZZTIME" -fuzzminimizetime $minimize "$@" "$package" 2>&1 </dev/null) &&
		! only_out_of_time "$out"; then
		echo "$out"
		grep -q '^--- FAIL' <<<"$out" || { echo "test/scripts/fuzz.sh: go test could not run $target" >&2 && exit 2; }
		found=$((found + 1))
	else
		# On a busy machine a short FUZZTIME may end before the first new input.
		echo "$out" | grep execs | tail -n 1 || echo "fuzz: no new input was tried"
	fi
done <<<"$targets"

if [ "$found" -gt 0 ]; then
	echo "$found targets have found faults. Each input is kept below testdata/fuzz, where go test runs it: mend the fault and commit both."
	exit 1
fi

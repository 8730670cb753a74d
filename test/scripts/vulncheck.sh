#!/usr/bin/env bash
# Looks for known vulnerabilities in the code that the given packages call, by default all. GOVULNDB is the URL of a
# mirror of the database, or a file: URL of a copy.
#
# Exits with 0 only if the check ran and found nothing. If the database is unreachable, it prints
# "govulncheck: skipped: <reason>" and exits with 77.
set -uo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.." || exit

db=${GOVULNDB:-https://vuln.go.dev}

skip() { # reason
	echo "govulncheck: skipped: the vulnerability database is unreachable: $1"
	exit 77
}

# The database is probed first: govulncheck has no timeout, fetches only after it has loaded all packages, and reports
# an unreachable mirror as an unknown format. It reports all other faults itself, such as a wrong path or certificate.
case $db in
file://*)
	dir=${db#file://}
	printf -v dir %b "${dir//%/\\x}"
	[ -e "$dir" ] || skip "$dir does not exist"
	if [ ! -f "$dir/index/modules.json" ]; then # govulncheck would pass with an empty directory
		echo "govulncheck: $dir is not a vulnerability database: index/modules.json is missing" >&2
		exit 1
	fi
	;;
http://* | https://*)
	answer=$(curl --silent --show-error --fail --head --location --connect-timeout 5 --max-time 10 \
		--output /dev/null "${db%/}/index/modules.json.gz" 2>&1)
	case $? in
	5 | 6 | 7 | 28 | 35 | 52 | 55 | 56) skip "${answer%%$'\n'*}" ;; # no address, no connection or no answer
	22) [[ $answer != *"error: 5"* ]] || skip "$answer" ;;          # status 5xx
	esac
	;;
esac

out=$(GOFLAGS="$(go env GOFLAGS) $(cmd/tokenring/packaging/flags.sh)" go tool -modfile=test/tools/go.mod govulncheck -db "$db" "${@:-./...}" 2>&1)
code=$?
# The database may fail after the probe, and without curl there is no probe.
lost='fetching vulnerabilities: .*(dial tcp|connection reset|timeout|EOF|unexpected status: 5).*'
if [ $code -ne 0 ] && [[ $out =~ $lost ]]; then
	skip "${BASH_REMATCH[0]%%$'\n'*}"
fi
tail -n 40 <<<"$out"
exit $code

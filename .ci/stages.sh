# The functions with which .ci/run runs its stages and reports them. They are for bash.

results=$(mktemp) started=0
trap 'rm -f "$results"' EXIT

row() { printf '%3d min %02d s  %s\n' $(($1 / 60)) $(($1 % 60)) "$2"; } # seconds, label

# Runs a command and records its result. The exit status 77 means that it could not check anything here.
stage() { # name, command...
	local name=$1 began=$SECONDS result=FAILED
	shift
	started=$((started + 1))
	echo "== $name"
	"$@"
	case $? in
	0) result=passed ;;
	77) result=skipped ;;
	esac
	row $((SECONDS - began)) "$name: $result" | tee -a "$results"
}

# Runs a stage in the background, and prints its output in one piece when it has ended.
beside() { # stage, name, command...
	started=$((started + 1)) # the count of its subshell is lost
	printf '%s\n' "$("$@" 2>&1)" &
}

# Runs a program on the CPU time that all others leave. Linux shares that time between sessions first, so nice alone would not do.
idly() { # niceness, program, arguments...
	setsid --wait sh -c '{ echo "$0" >/proc/self/autogroup; } 2>/dev/null; exec nice -n "$0" "$@"' "$@"
}

# Runs a command that needs a Docker engine, which no package manager can provide on every machine.
with_docker() { # command...
	local answer
	if ! answer=$(docker version 2>&1 >/dev/null); then
		echo "skipped: no Docker engine responds: $answer"
		return 77
	fi
	"$@"
}

# Waits for all stages, lists them, and fails if one has failed or has left no result.
finish() {
	wait
	echo "== results"
	cat "$results"
	row $SECONDS total
	local good
	good=$(grep -cE ': (passed|skipped)$' "$results")
	[ "$good" = "$started" ] || { echo "$((started - good)) of $started stages failed or left no result" && false; }
}

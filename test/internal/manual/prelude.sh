# The beginning of the script that runs a page of the manual. It is process 1 of a PID namespace, so all servers end with it.
set -o pipefail
trap 'echo "@@failed $BASH_COMMAND"' ERR
_log=$(mktemp)
trap 'echo @@log; tail -n 40 "$_log"; rm -f "$_log"' EXIT
PATH=$PATH:/usr/sbin ip link set lo up

# A busy machine must not make a check fail open.
export TOKENRING_FORWARD_TIMEOUT=30s TOKENRING_DRAIN=0s
sed -i -E 's/(proxy_(connect|read|next_upstream)_timeout) [0-9]+ms/\1 30s/' docs/gateways/nginx-site.conf

# await waits until a command succeeds, while the server that was started last is running.
await() {
	until "$@" >/dev/null 2>&1; do
		kill -0 $! || exit
		sleep 0.05
	done
}
listening() { : <"/dev/tcp/127.0.0.1/$1"; }

_node=
stop_node() { [[ -z $_node ]] || { kill $_node && wait $_node; }; }

# settle waits until an edit has reached the other nodes of a local cluster, as it has by the time a reader types the next command.
etag() { curl -s -o /dev/null -w '%header{etag}' "127.0.0.1:$1/v1/limits"; }
settle() {
	listening 8102 2>/dev/null || return 0
	until [[ $(etag 8082) == "$(etag 8092)" && $(etag 8082) == "$(etag 8102)" ]]; do sleep 0.05; done
}

#!/bin/sh
# Runs after the files are in place. dpkg passes "configure" and the previous version, if there was one. rpm
# passes the number of versions that are installed now.
set -e

if ! getent passwd tokenring >/dev/null; then
	useradd --system --user-group --home-dir /var/lib/tokenring --no-create-home \
		--shell /usr/sbin/nologin tokenring
fi

# There is no systemd in a container, or while an image is built. If it does not respond, the package is
# installed all the same.
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true
case "$1" in abort-*) exit 0 ;; esac # dpkg undoes a failed step, and the node has kept running

# accepts runs the new binary with --check, and with the user, the flags and the variables of the running node $1.
# Only that user's shell reads the variables: they must not reach a process of root, or a command line.
accepts() {
	grep -qzx serve "/proc/$1/cmdline" || return 0 # only serve has --check
	user=$(systemctl show --property User --value tokenring.service)
	# shellcheck disable=SC2016
	grep -zE '^(TOKENRING_[A-Z0-9_]*|REDIS_URL|TRUST_CLIENT_ID|MERGE_DOMAIN_CONFIG)=' "/proc/$1/environ" | tr '\0' '\n' |
		runuser -u "${user:-root}" -- sh -c '
			while IFS= read -r variable; do export "$variable"; done
			cd "/proc/$1/cwd" 2>/dev/null || cd /
			{ tail -z -n +2 "/proc/$1/cmdline" && printf "%s\0" --check; } | xargs -0 /usr/bin/tokenring
		' sh "$1"
}

# The service is not started after the first installation, since it would open its ports to other machines
# before anybody has looked at the settings. After an upgrade a running node is started again.
node=$(systemctl show --property MainPID --value tokenring.service) || exit 0
if [ "${node:-0}" != 0 ] && ! accepts "$node"; then
	echo "tokenring: the node still runs the previous version. Correct the error above, and then run" \
		"'dpkg --configure tokenring', or with rpm 'systemctl restart tokenring'." >&2
	exit 1
fi
# It is ready within seconds, unless it waits for other nodes.
if ! timeout 120 systemctl try-restart tokenring.service; then
	echo "tokenring: the node is not ready after its restart, so do not upgrade the next host yet." \
		"'systemctl status tokenring' shows why." >&2
	exit 1
fi

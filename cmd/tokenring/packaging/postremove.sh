#!/bin/sh
# Runs after the files are removed. `apt purge` also deletes the state of the node. The user stays, since
# files elsewhere may still belong to it.
set -e

if [ "$1" = purge ]; then rm -rf /var/lib/tokenring; fi
[ -d /run/systemd/system ] || exit 0
systemctl daemon-reload || true

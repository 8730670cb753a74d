#!/bin/sh
# Runs before the files are removed. In an upgrade the node keeps running until postinstall.sh restarts it.
# For a removal that is not an upgrade, dpkg passes "remove", and rpm passes 0.
set -e

case "$1" in
remove | 0) ;;
*) exit 0 ;;
esac
[ -d /run/systemd/system ] || exit 0
systemctl disable --now tokenring.service || true # or the package could never be removed

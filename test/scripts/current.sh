#!/usr/bin/env bash
# Keeps a Debian unstable in the user's cache directory, for tests against the newest nginx, Caddy and HAProxy.
#
#	current.sh install       installs or updates it, and prints the versions
#	current.sh run COMMAND   runs a command there, with the current directory, /tmp, Go and Go's caches of the host,
#	                         and what libraries.sh has installed
set -euo pipefail

home=${XDG_CACHE_HOME:-$HOME/.cache}/tokenring/current
root=$home/root
libraries=$(dirname "$home")/libraries

fail() {
	echo "test-current: $*" >&2
	exit 1
}

# No other directory of the host is visible, so a test cannot pick up one of the host's programs.
inside() { # command
	local shared
	mapfile -t shared < <(
		go env GOROOT GOCACHE GOMODCACHE
		realpath "$(go env GOROOT)/src/.." # Debian's Go links to its source
		git rev-parse --path-format=absolute --git-common-dir 2>/dev/null
	)
	unshare --mount --propagation private bash -ec '
		mount --bind "$0" "$0"
		mount -t tmpfs run "$0/run"
		while [ "$1" != -- ]; do
			mkdir -p "$1" "$0$1"
			mount --rbind "$1" "$0$1"
			shift
		done
		exec chroot "$0" "${@:2}"' "$root" /dev /proc /sys /tmp "$PWD" "$libraries" "${shared[@]}" -- \
		env --chdir="$PWD" -u PYTHONPATH -u PYTHONHOME -u NODE_PATH -u TMPDIR LC_ALL=C.UTF-8 \
		TEST_LIBRARIES="$libraries" PATH="$libraries/bin:/usr/sbin:/usr/bin:$(go env GOROOT)/bin" GOCACHE="$(go env GOCACHE)" GOMODCACHE="$(go env GOMODCACHE)" \
		GOPROXY="$(go env GOPROXY)" GOSUMDB="$(go env GOSUMDB)" "$@"
}

# mmdebstrap is only unpacked, so the host's packages do not change. It verifies the mirror with the host's keys.
bootstrap() { # mirror
	rm -rf --one-file-system "$home/new"
	mkdir "$home/new"
	(cd "$home/new" && apt-get -qq -o APT::Sandbox::User=root download mmdebstrap && dpkg-deb -x ./*.deb .)
	unshare --mount --propagation private "$home/new/usr/bin/mmdebstrap" --variant=apt --dpkgopt=force-unsafe-io \
		--aptopt="$(download_settings)" unstable "$home/new/root" "$1"
	mv "$home/new/root" "$root"
	rm -r --one-file-system "$home/new"
}

# What the host needs to use its mirror, such as a proxy.
download_settings() {
	apt-config dump --no-empty Acquire::{http,https,Check-Date,Check-Valid-Until}
	echo 'Acquire::Languages "none";'
}

configure() { # mirror
	cp /etc/hosts /etc/resolv.conf "$root/etc"
	[ ! -d /etc/apt/mirrors ] || cp -r /etc/apt/mirrors "$root/etc/apt"
	download_settings >"$root/etc/apt/apt.conf.d/99mmdebstrap"
	printf 'deb %s %s main\n' "$1" unstable "$1" experimental >"$root/etc/apt/sources.list"
	# Unstable stays on an older long-term release of HAProxy.
	printf 'Package: haproxy\nPin: release a=experimental\nPin-Priority: 500\n' >"$root/etc/apt/preferences"
	printf '#!/bin/sh\nexit 101 # start no services\n' >"$root/usr/sbin/policy-rc.d"
	chmod +x "$root/usr/sbin/policy-rc.d"
}

install() {
	local mirror haproxy
	mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p)
	[ -n "$mirror" ] || fail "apt knows no Debian mirror: use a Debian host, and run apt-get update"
	mkdir -p -m 700 "$home"
	exec 9>"$home/lock"
	flock 9
	echo "test-current: updating $home"
	[ -d "$root" ] || bootstrap "$mirror"
	configure "$mirror"
	inside env -u CI DEBIAN_FRONTEND=noninteractive sh -ec '
		dpkg --configure --pending
		apt-get -qq update --error-on=any
		apt-get -qq full-upgrade --autoremove --no-install-recommends ca-certificates curl git make
		test/scripts/deps.sh
		apt-get clean' >"$home/install.log" || fail "the installation has failed: see $home/install.log"
	inside dpkg-query --show haproxy nginx caddy
	haproxy=$(inside dpkg-query --show --showformat '${Version}' haproxy)
	dpkg --compare-versions "$haproxy" ge 3.3 || fail "the mirror has HAProxy $haproxy: expected 3.3 or later"
}

command -v apt-get >/dev/null || fail "needs Debian's apt"
unshare --mount true 2>/dev/null || fail "needs root with the capability SYS_ADMIN, for a mount namespace"
command -v go >/dev/null || fail "needs go in PATH"
case ${1:-} in
install) install ;;
run)
	[ -d "$root" ] || fail "nothing is installed: run test/scripts/current.sh install"
	inside env CI=true "${@:2}" # a test that lacks a program fails
	;;
*) fail "usage: current.sh install | run COMMAND" ;;
esac

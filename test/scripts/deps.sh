#!/usr/bin/env bash
# Installs the programs that the tests need beside Go, with the system's package manager. For each program
# that cannot be installed it names the tests that are skipped. With CI=true this script fails instead. With
# the argument "model", "page", "kubernetes", "example" or "lint-scripts" it only installs the programs that this target of make needs, with
# "wheel" those that build the Python package, and with "clients" Debian's Redis clients and web frameworks.
set -euo pipefail

# In each line: a command or a path, its packages for apt, dnf and brew, and what is not tested without it.
needs='redis-server redis-server redis      redis       Redis mode and the policy redis
       nginx        nginx-light  nginx      nginx       nginx as a gateway
       caddy        caddy        caddy      caddy       Caddy as a gateway
       haproxy      haproxy      haproxy    haproxy     HAProxy as a gateway
       python3      python3      python3    python      the Python recipe
       node         nodejs       nodejs     node        the Node.js recipe
       ip           iproute2     iproute    iproute2mac split networks
       nft          nftables     nftables   nftables    split networks
       rpm          rpm          rpm        rpm         the package for Fedora
       promtool     prometheus   golang-github-prometheus prometheus the alerts and the dashboard'
case "${1:-}" in
model)
	needs='spin spin spin spin the model
	       gcc  gcc  gcc  gcc  the model'
	;;
clients)
	command -v apt-get >/dev/null || exit 0
	needs='/usr/share/doc/python3-redis python3-redis - - redis-py
	       /usr/share/doc/node-redis    node-redis    - - node-redis
	       node                         nodejs        - - node-redis
	       /usr/share/doc/php-redis     php-redis     - - phpredis
	       php                          php-cli       - - phpredis
	       /usr/share/doc/python3-h11         python3-h11         - - the Python client
	       /usr/share/doc/python3-httpx       python3-httpx       - - the released Python client
	       /usr/share/doc/python3-setuptools  python3-setuptools  - - the wheel
	       /usr/share/doc/python3-wheel       python3-wheel       - - the wheel
	       /usr/share/doc/python3-pip         python3-pip         - - installing the wheel
	       /usr/share/doc/python3-venv        python3-venv        - - the example in the README
	       /usr/share/doc/python3-flask       python3-flask       - - Flask
	       /usr/share/doc/python3-django      python3-django      - - Django
	       /usr/share/doc/python3-gunicorn    python3-gunicorn    - - Flask and Django
	       /usr/share/doc/python3-gevent      python3-gevent      - - gevent
	       /usr/share/doc/python3-flask-cors  python3-flask-cors  - - CORS in Flask
	       /usr/share/doc/python3-django-cors-headers python3-django-cors-headers - - CORS in Django
	       /usr/share/doc/python3-fastapi     python3-fastapi     - - FastAPI
	       /usr/share/doc/python3-uvicorn     python3-uvicorn     - - FastAPI
	       /usr/share/doc/python3-wsproto     python3-wsproto     - - WebSockets
	       /usr/share/doc/node-express        node-express        - - Express
	       npm                                npm                 - - installing the npm tarball'
	;;
lint-scripts)
	needs='eslint eslint          - eslint     the style of JavaScript
	       tsc    node-typescript - typescript the types of JavaScript
	       flake8 flake8          - flake8     the style of Python
	       mypy   mypy            - mypy       the types of Python'
	! command -v apt-get >/dev/null || needs+='
	       /usr/share/doc/python3-h11     python3-h11     - - the types of Python
	       /usr/share/doc/python3-flask   python3-flask   - - the types of Python
	       /usr/share/doc/python3-asgiref python3-asgiref - - the types of Python
	       /usr/share/doc/python3-fastapi python3-fastapi - - the types of Python'
	;;
wheel)
	needs='/usr/share/doc/python3-setuptools python3-setuptools python3-setuptools python-setuptools the wheel
	       /usr/share/doc/python3-wheel      python3-wheel      python3-wheel      python-setuptools the wheel'
	;;
example)
	command -v apt-get >/dev/null || command -v dnf >/dev/null || exit 1 # Homebrew has no such libraries
	needs='/usr/share/doc/python3-flask python3-flask python3-flask - the example
	       /usr/share/doc/python3-h11   python3-h11   python3-h11   - the example'
	;;
kubernetes)
	needs='ip           iproute2     - - the network of the cluster
	       iptables     iptables     - - Services
	       openssl      openssl      - - the keys of the cluster
	       redis-server redis-server - - the migration from envoyproxy/ratelimit'
	;;
page)
	needs='chromium chromium chromium chromium the page of the admin port
	       ip       iproute2 iproute  iproute2mac the page from another machine'
	;;
esac

as_root() {
	if [ "$(id -u)" = 0 ]; then "$@"; else sudo -n "$@"; fi
}

# Debian starts the service of a package when it is installed, and at each boot. The tests start servers of
# their own, so the services stay off: by a mask where systemd runs, and by RUNLEVEL=1 elsewhere.
install_with_apt() { # packages
	local units=("${@/%/.service}") installed=0 unit
	[ -d /run/systemd/system ] || units=()
	[ ${#units[@]} = 0 ] || as_root systemctl --quiet --runtime mask "${units[@]}" 2>/dev/null
	as_root env DEBIAN_FRONTEND=noninteractive RUNLEVEL=1 apt-get -qq install -y --no-install-recommends "$@" >/dev/null || installed=$?
	for unit in "${units[@]}"; do
		as_root systemctl --quiet --runtime unmask "$unit"
		as_root systemctl --quiet disable "$unit" 2>/dev/null || true # most packages have no service
	done
	return "$installed"
}

install() { # packages
	if command -v apt-get >/dev/null; then
		install_with_apt "$@"
	elif command -v dnf >/dev/null; then
		as_root dnf -q -y install "$@"
	elif command -v brew >/dev/null; then
		brew install -q "$@"
	else
		return 1
	fi
}

# Calls a function for each missing command, with its package and what is not tested without it.
each_missing() { # function
	local command apt dnf brew what package
	while read -r command apt dnf brew what; do
		command -v "$command" >/dev/null || [ -x "/usr/sbin/$command" ] || [[ $command == /* && -e $command ]] && continue
		package=$brew
		if command -v apt-get >/dev/null; then package=$apt; elif command -v dnf >/dev/null; then package=$dnf; fi
		"$1" "$package" "$what" </dev/null
	done <<<"$needs"
}

install_one() { install "$1"; }

packages=()
add() { packages+=("$1"); }
each_missing add
if [ ${#packages[@]} -gt 0 ]; then
	echo "tests: installing ${packages[*]} with the system's package manager"
	if command -v apt-get >/dev/null; then as_root apt-get -qq update >/dev/null || true; fi
	# If one package does not exist, apt installs none of them. Then each is tried alone.
	install "${packages[@]}" || each_missing install_one || true
fi

lacking=0
name() {
	echo "tests: $1 cannot be installed: $2 is not tested"
	lacking=1
}
each_missing name
if [ "$lacking" = 1 ] && { [ "${CI:-}" = true ] || [ $# -gt 0 ]; }; then exit 1; fi

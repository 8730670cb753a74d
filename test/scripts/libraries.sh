#!/usr/bin/env bash
# Installs Python, and the newest Node.js and libraries into the user's cache directory, lists their versions, and prints the directory.
# Tests use them in place of the system's if TEST_LIBRARIES names it.
set -euo pipefail

dir=${XDG_CACHE_HOME:-$HOME/.cache}/tokenring/libraries

from_pypi=(
	h11 httpx pip setuptools wheel
	flask flask-cors django django-cors-headers djangorestframework fastapi
	uwsgi gunicorn gevent uvicorn wsproto celery
	openai anthropic redis
	schemathesis python-dateutil urllib3
	flask-limiter slowapi hiredis
)
from_npm=(
	express ws hono @hono/node-server next react react-dom fastify @fastify/cors
	@nestjs/{common,core,platform-express} reflect-metadata rxjs
	openai @anthropic-ai/sdk redis ioredis
	esbuild typescript @types/{node,express}
	express-rate-limit rate-limit-redis rate-limiter-flexible
)

install() {
	local verb=update
	[ -d "$dir/conda-meta" ] || verb=create
	# uWSGI links libpython, which conda-forge lacks for Python 3.15.
	micromamba "$verb" --quiet --yes --prefix "$dir" --override-channels --channel conda-forge {python,libpython}=3.14 pip nodejs
	export PATH="$dir/bin:$PATH"
	python3 -m pip install --quiet --root-user-action ignore --upgrade --upgrade-strategy eager "${from_pypi[@]}"
	npm install --prefix "$dir" --loglevel error --no-audit --no-fund --ignore-scripts "${from_npm[@]/%/@latest}"

	echo "$(python3 --version), Node.js $(node --version)"
	python3 -m pip list --format freeze | grep -if <(printf '^%s==\n' "${from_pypi[@]}")
	npm ls --prefix "$dir"
	"$(dirname "${BASH_SOURCE[0]}")/java-libraries.sh" "$dir"
}

command -v micromamba >/dev/null || { echo "libraries.sh: micromamba is missing: install it from https://mamba.readthedocs.io" >&2 && exit 1; }
mkdir -p "$(dirname "$dir")"
exec 9>"$dir.lock"
flock 9
install >&2
echo "$dir"

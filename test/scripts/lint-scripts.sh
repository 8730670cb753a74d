#!/usr/bin/env bash
# Lints all JavaScript and Python, and checks the types of what is shipped.
set -euxo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

# Debian's eslint finds its modules only by this path, and lacks one that the default format needs.
NODE_PATH=/usr/share/nodejs eslint -f unix --no-eslintrc -c test/scripts/eslintrc.json transport/admin/page
NODE_PATH=/usr/share/nodejs eslint -f unix --no-eslintrc -c test/scripts/eslintrc.json --env node --ext .js,.mjs,.cjs transport/client/nodejs test/e2e/clients test/e2e/resp/testdata test/compare/routes docs/recipes
tsc --allowJs --checkJs --noEmit --strict --target es2022 --module es2022 --lib es2022,dom,dom.iterable transport/admin/page/page.js
tsc -p test/e2e/clients/testdata
flake8 --max-line-length 150 docs test transport
mypy --strict --config-file transport/client/python/pyproject.toml --cache-dir "${XDG_CACHE_HOME:-$HOME/.cache}/tokenring/mypy" transport/client/python/{tokenring,setup.py} docs/example docs/recipes

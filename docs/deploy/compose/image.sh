#!/usr/bin/env bash
# Builds the image "tokenring" for docker-compose.yml from a Linux binary, without source code or a base image.
#
#   image.sh [BINARY]
#
# BINARY defaults to the one in the release archive, or else the one on PATH.
set -euo pipefail
top=$(cd "$(dirname "${BASH_SOURCE[0]}")/../../.." && pwd)

binary=${1:-$top/tokenring}
[[ $# -gt 0 || -f $binary ]] || binary=$(command -v tokenring || true)
if [[ ! -f $binary || $(head -c 4 "$binary") != $'\x7fELF' ]]; then
	echo "image.sh: ${binary:-tokenring} is missing or not a Linux binary: pass the one from a Linux release archive" >&2
	exit 1
fi

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# The files that the first stage of the Dockerfile would produce.
umask 022
mkdir -p "$work"/out/{bin,data,licenses} "$work/etc/ssl/certs"
install -m 755 "$binary" "$work/out/tokenring"
ln -s /tokenring "$work/out/bin/ratelimit"
ln -s /tokenring "$work/out/bin/tokenring"
for file in "$top"/{LICENSE,copyright,NOTICES}; do
	[[ ! -f $file ]] || cp "$file" "$work/out/licenses"
done
bundle=$work/etc/ssl/certs/ca-certificates.crt # only rediss:// URLs need it
: >"$bundle"
for file in /etc/ssl/certs/ca-certificates.crt /etc/pki/tls/certs/ca-bundle.crt /etc/ssl/cert.pem; do
	[[ ! -f $file ]] || cat "$file" >"$bundle"
done

sed -n -e 's/--from=build //' -e '/^FROM scratch/,$p' "$top/Dockerfile" >"$work/Dockerfile"
docker build --tag tokenring "$work"

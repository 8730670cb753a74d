#!/usr/bin/env bash
# Loads a directory into the cluster of cluster.sh, as an image of one layer.
#
#	image.sh NAME DIRECTORY CONFIG   where CONFIG is JSON, such as {"Entrypoint": ["/pause"]}
set -euo pipefail
archive=$(mktemp -d)
trap 'rm -r "$archive"' EXIT
tar -C "$2" --numeric-owner -cf "$archive/layer.tar" .
cd "$archive"
printf '{"os": "linux", "architecture": "%s", "config": %s, "rootfs": {"type": "layers", "diff_ids": ["sha256:%s"]}}' \
	"$(dpkg --print-architecture)" "$3" "$(sha256sum layer.tar | cut -c-64)" >config.json
printf '[{"Config": "config.json", "RepoTags": ["%s"], "Layers": ["layer.tar"]}]' "$1" >manifest.json
tar -c ./* | ctr --namespace k8s.io images import - >/dev/null

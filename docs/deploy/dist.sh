#!/usr/bin/env bash
# Builds the files of a release: see the target dist in the Makefile, which sets the variables below. The
# files depend on the commit and the version alone, so that anybody can build a release again and compare it.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."
: "${VERSION:?}" "${PLATFORMS:?}" "${DIST:?}" "${SBOM:?}" "${NFPM:?}"

if [[ ! $VERSION =~ ^v[0-9]+\.[0-9]+\.[0-9]+(-[a-z]+\.?[0-9]+)?$ ]]; then
	if [[ ${VERSION_ORIGIN:-} != file ]]; then # "file" means that the Makefile chose it, not the user
		echo "dist: VERSION is $VERSION: want one such as v1.2.3 or v1.2.3-rc1" >&2
		exit 1
	fi
	export VERSION=v0.0.0-dev0 # sorts before every release, so a release upgrades it
	echo "dist: no VERSION given and no release tag checked out: building $VERSION"
fi

# This tests for .git instead of asking git, because a source archive may be unpacked inside another repository.
if [[ -e .git ]]; then
	commit_time() { git log -1 --format=%ct; }
	sources() { git ls-files -z "$@"; }
else
	commit_time() {
		local archived='$Format:%ct$' # git archive substitutes this: see .gitattributes
		[[ $archived =~ ^[0-9]+$ ]] || archived=946684800 # a plain copy gets a fixed date, 2000-01-01
		echo "$archived"
	}
	sources() { find "$@" -type f -print0; }
	export GOFLAGS="${GOFLAGS:-} -buildvcs=false"
fi

# The date of all files, also in the packages that nfpm builds.
SOURCE_DATE_EPOCH=${SOURCE_DATE_EPOCH:-$(commit_time)}
export SOURCE_DATE_EPOCH
out=$(realpath -m "$DIST")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Files below docs that only builds and tests use.
unshipped='^docs/deploy/([^/]*\.sh|nfpm\.yaml|\.gitattributes)$|_test\.'

# What is the same for all platforms: the manual, example configurations, licences, and shell completion.
common() { # directory
	mkdir -p "$1/completion"
	sources README.md LICENSE Dockerfile docker-compose.yml docs | grep -zvE "$unshipped" | xargs -0 cp --parents -t "$1"
	docs/deploy/notices.sh >"$1/NOTICES"
	go build -tags=grpcnotrace -o "$work/tokenring" ./cmd/tokenring # runs on this machine, which the others may not do
	"$work/tokenring" completion bash >"$1/completion/tokenring.bash"
	"$work/tokenring" completion zsh >"$1/completion/_tokenring"
	"$work/tokenring" completion fish >"$1/completion/tokenring.fish"
}

# Gives all files in a directory the modes and dates that they have in each build.
normalize() { # directory
	chmod -R u=rwX,go=rX "$1"
	find "$1" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +
}

platform() { # os arch
	local name=tokenring_${VERSION}_$1_$2 format
	echo "dist: builds for $1/$2" # which takes minutes the first time
	cp -r "$work/common" "$work/$name"
	GOOS=$1 GOARCH=$2 go build -tags=grpcnotrace -ldflags "-s -w -X main.version=$VERSION -X main.builtInZones=$(docs/deploy/tzdata.sh)" \
		-o "$work/$name/tokenring" ./cmd/tokenring
	$SBOM -version "$VERSION" -output "$out/$name.sbom.json" "$work/$name/tokenring"
	normalize "$work/$name"
	tar -C "$work" --format=ustar --sort=name --owner=0 --group=0 --numeric-owner -c "$name" |
		gzip -9n >"$out/$name.tar.gz"
	[[ $1 == linux ]] || return 0
	cp docs/deploy/{nfpm.yaml,postinstall.sh,preremove.sh,postremove.sh} "$work/$name"
	for format in deb rpm; do
		(cd "$work/$name" && ARCH=$2 $NFPM package --config nfpm.yaml --packager "$format" --target "$out/")
	done
}

mkdir -p "$out"
rm -f "$out"/{SHA256SUMS,tokenring[-_]*} # of the build before
common "$work/common"
for each in $PLATFORMS; do
	platform "${each%/*}" "${each#*/}"
done
(cd "$out" && sha256sum tokenring* >SHA256SUMS)
ls -l "$out"

#!/usr/bin/env bash
# Builds the files of a release: see the target dist in the Makefile, which sets GOFLAGS and the variables below. The
# files depend on the commit and the version alone, so that anybody can build a release again and compare it.
# With the argument "clients", it only builds the packages for Python and Node.js.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
: "${VERSION:?}" "${DIST:?}"

if [[ ! $VERSION =~ ^v[0-9]+\.[0-9]+\.[0-9]+(-[a-z]+\.?[0-9]+)?$ ]]; then
	if [[ ${VERSION_ORIGIN:-} != file ]]; then # "file" means that the Makefile chose it, not the user
		echo "dist: VERSION is $VERSION: expected one such as v1.2.3 or v1.2.3-rc1" >&2
		exit 1
	fi
	VERSION=$(<cmd/tokenring/version.txt)
	echo "dist: the tree is not that of a release tag: building $VERSION"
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
out=$(realpath -m "$DIST") || {
	echo "dist: building a release needs the GNU tools of Linux. Installing a client does not: see docs/install.md" >&2
	exit 1
}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

# Files below docs that only tests use, or that work only in a clone.
unshipped='^docs/example/run\.sh$|_test\.'

# The binaries of the release may not run on this machine. Go caches this one, which has no commit in it.
completion() { go run -buildvcs=false ./cmd/tokenring completion "$1"; } # shell

# What is the same for all platforms: the manual, example configurations, licences, and shell completion.
common() { # directory
	mkdir -p "$1/completion"
	sources README.md LICENSE Dockerfile docker-compose.yml docs | grep -zvE "$unshipped" | xargs -0 cp --parents -t "$1"
	cmd/tokenring/packaging/notices.sh >"$1/NOTICES"
	completion bash >"$1/completion/tokenring.bash"
	completion zsh >"$1/completion/_tokenring"
	completion fish >"$1/completion/tokenring.fish"
}

# Gives all files in a directory the modes and dates that they have in each build.
normalize() { # directory
	chmod -R u=rwX,go=rX "$1"
	find "$1" -exec touch --no-dereference --date "@$SOURCE_DATE_EPOCH" {} +
}

archive() { # directory in $work
	tar -C "$work" --format=ustar --sort=name --owner=0 --group=0 --numeric-owner -c "$1" | gzip -n
}

platform() { # os arch
	local name=tokenring_${VERSION}_$1_$2 format
	echo "dist: builds for $1/$2" # which takes minutes the first time
	cp -r "$work/common" "$work/$name"
	GOOS=$1 GOARCH=$2 go build -ldflags "$(cmd/tokenring/packaging/flags.sh link "$VERSION")" \
		-o "$work/$name/tokenring" ./cmd/tokenring
	$SBOM -version "$VERSION" -output "$out/$name.sbom.json" "$work/$name/tokenring"
	normalize "$work/$name"
	archive "$name" >"$out/$name.tar.gz"
	[[ $1 == linux ]] || return 0
	cp cmd/tokenring/packaging/{nfpm.yaml,postinstall.sh,preremove.sh,postremove.sh} "$work/$name"
	for format in deb rpm; do
		(cd "$work/$name" && ARCH=$2 $NFPM package --config nfpm.yaml --packager "$format" --target "$out/")
	done
}

# Prints a Python that can build a wheel. The one on the path may not see the system's packages.
wheel_builder() {
	local python
	for python in python3 /usr/bin/python3; do
		"$python" -c 'import sys, setuptools; setuptools.dist.Distribution().get_command_class("bdist_wheel")
sys.exit(int(setuptools.__version__.split(".")[0]) < 61)' >/dev/null 2>&1 && echo "$python" && return
	done
	return 1
}

# Copies the source of a client to $work/package, with the licence.
client_source() { # directory
	rm -rf "$work/package"
	mkdir "$work/package"
	(cd "$1" && sources . | grep -zvE '__pycache__|\.egg-info/|^\./build/' | xargs -0 cp --parents -t "$work/package")
	cp LICENSE "$work/package"
}

clients() {
	local number=${VERSION#v} python
	python=$(wheel_builder) || { test/scripts/deps.sh wheel >&2 && python=$(wheel_builder); } || {
		echo "dist: the wheel needs python3 with setuptools 61 or later and wheel: install them" >&2
		exit 1
	}
	rm -f "$out"/tokenring-*.{whl,tgz}

	client_source transport/client/nodejs
	sed -i "s/\"version\": \"[^\"]*\"/\"version\": \"$number\"/" "$work/package/package.json"
	normalize "$work/package"
	archive package >"$out/tokenring-$number.tgz"

	# Python knows only some labels of a pre-release.
	[[ $number =~ ^[0-9.]+(-(a|alpha|b|beta|c|rc|pre|preview|dev)\.?[0-9]+)?$ ]] || number=${number%%-*}.dev${number##*[!0-9]}
	client_source transport/client/python
	sed -i "s/^VERSION = .*/VERSION = \"$number\"/" "$work/package/setup.py"
	normalize "$work/package"
	(cd "$work/package" && umask 022 && "$python" -c 'import sys, setuptools.build_meta as backend; backend.build_wheel(sys.argv[1])' "$out") \
		>"$work/wheel.log" 2>&1 || { cat "$work/wheel.log" >&2 && exit 1; }
}

mkdir -p "$out"
if [[ ${1:-} == clients ]]; then
	clients
	ls -l "$out"/tokenring-*.{whl,tgz}
	exit
fi
: "${PLATFORMS:?}" "${SBOM:?}" "${NFPM:?}"
# Removes the files of the build before. A directory is an archive that the user has unpacked, and stays.
find "$out" -maxdepth 1 ! -type d \( -name SHA256SUMS -o -name 'tokenring[-_]*' \) -delete
clients
common "$work/common"
for each in $PLATFORMS; do
	platform "${each%/*}" "${each#*/}"
done
(cd "$out" && find tokenring* -maxdepth 0 -type f -exec sha256sum {} + >SHA256SUMS)
ls -l "$out"

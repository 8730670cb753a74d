# Contents of the .deb and .rpm packages. dist.sh copies this file and the maintainer scripts into an unpacked
# archive and runs nfpm there, so source paths are relative to the archive.
name: tokenring
arch: ${ARCH}
version: ${VERSION}
section: net
maintainer: The Tokenring authors
vendor: The Tokenring authors
homepage: https://github.com/tokenring/tokenring
license: Apache-2.0
description: |-
  Distributed rate limiter that needs no external store
  Any node accepts rate limit checks. Each key has one owner in the cluster,
  so limits apply across all nodes.

contents:
  - {src: tokenring, dst: /usr/bin/tokenring}
  - {src: docs/deploy/tokenring.service, dst: /usr/lib/systemd/system/tokenring.service}
  # Configuration files, which upgrades preserve.
  - {src: docs/deploy/config.yaml, dst: /etc/tokenring/config.yaml, type: config|noreplace}
  - {src: docs/deploy/limits.yaml, dst: /etc/tokenring/limits.yaml, type: config|noreplace}

  - {src: completion/tokenring.bash, dst: /usr/share/bash-completion/completions/tokenring}
  - {src: completion/tokenring.fish, dst: /usr/share/fish/vendor_completions.d/tokenring.fish}
  - {src: completion/_tokenring, dst: /usr/share/zsh/vendor-completions/_tokenring, packager: deb}
  - {src: completion/_tokenring, dst: /usr/share/zsh/site-functions/_tokenring, packager: rpm}

  - {src: README.md, dst: /usr/share/doc/tokenring/README.md}
  - {src: docs, dst: /usr/share/doc/tokenring/docs, type: tree}
  - {src: docker-compose.yml, dst: /usr/share/doc/tokenring/docker-compose.yml}
  - {src: Dockerfile, dst: /usr/share/doc/tokenring/Dockerfile}
  - {src: NOTICES, dst: /usr/share/doc/tokenring/NOTICES}
  - {src: LICENSE, dst: /usr/share/doc/tokenring/copyright, packager: deb}
  - {src: LICENSE, dst: /usr/share/licenses/tokenring/LICENSE, packager: rpm}

  # A second copy, because minimal systems do not install /usr/share/doc.
  - {src: docs/gateways, dst: /usr/share/tokenring/gateways, type: tree}

  # rpm removes only the directories that a package lists.
  - {dst: /usr/share/tokenring, type: dir, packager: rpm}
  - {dst: /etc/tokenring, type: dir, packager: rpm}
  - {dst: /usr/share/doc/tokenring, type: dir, packager: rpm}
  - {dst: /usr/share/licenses/tokenring, type: dir, packager: rpm}

scripts:
  postinstall: postinstall.sh
  preremove: preremove.sh
  postremove: postremove.sh

overrides:
  deb:
    depends: [passwd]
  rpm:
    depends: [/usr/sbin/useradd, /usr/sbin/runuser, /usr/bin/xargs]
rpm:
  buildhost: localhost

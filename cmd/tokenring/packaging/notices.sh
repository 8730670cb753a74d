#!/usr/bin/env bash
# Prints the licences of all modules in the program, with the versions by which their source can be found.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../../.."
export GOOS=linux GOARCH=amd64 # the modules are the same in all packages

echo "Tokenring contains the Go standard library and the modules below, under these licences."
printf '\n==== Go, https://go.dev\n\n'
cat "$(go env GOROOT)/LICENSE"
go list $(cmd/tokenring/packaging/flags.sh) -deps -f '{{with .Module}}{{if not .Main}}{{.Path}} {{.Version}} {{.Dir}}{{end}}{{end}}' ./cmd/tokenring |
	LC_ALL=C sort -u | while read -r module version dir; do
	printf '\n==== %s %s\n\n' "$module" "$version"
	find "$dir" -maxdepth 1 -type f \( -iname 'licen[cs]e*' -o -iname 'notice*' -o -iname 'copying*' \) -print0 |
		LC_ALL=C sort -z | xargs -0 cat
done

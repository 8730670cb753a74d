# Runs the README's commands. .ci/run adds the linters and the long tests.
name: Test
on: [push, pull_request]
permissions:
  contents: read
jobs:
  test:
    runs-on: ubuntu-latest
    timeout-minutes: 45
    container:
      image: golang:1.26-bookworm
      options: --privileged --init    # the tests create network namespaces
    steps:
      - uses: actions/checkout@v5
        with:
          fetch-depth: 0    # the tests build earlier releases
      - run: git config --global --add safe.directory "$GITHUB_WORKSPACE"
      - run: make build
      - run: make test-deps
      - run: make test

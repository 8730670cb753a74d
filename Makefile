# Tokenring. `make` lists the targets.

VERSION ?= $(shell test -e .git && git describe --tags --exact-match --dirty --match 'v[0-9]*' 2>/dev/null || cat cmd/tokenring/version.txt)
COMPOSE ?= $(shell docker compose version >/dev/null 2>&1 && echo docker compose || echo docker-compose)

# Everything is compiled in one way, so that no target compiles again what another one has.
export CGO_ENABLED = 0
BUILD_FLAGS := $(shell cmd/tokenring/packaging/flags.sh)
GOFLAGS += $(BUILD_FLAGS)
export GOFLAGS

# Tiers of system tests are build tags. The flag replaces that of GOFLAGS, so it repeats the product's tags.
LONG = $(filter -tags=%,$(BUILD_FLAGS)),long
ALL_TIERS = $(LONG),chaos,speed,current

# The system tests, which start real processes, are below test/.
UNIT = $(shell go list ./... | grep -vE '/test(/|$$)')

.PHONY: help
help: ## Lists the targets
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-12s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

.PHONY: build
build: ## Builds bin/tokenring
	@go build -ldflags "$$(cmd/tokenring/packaging/flags.sh link '$(VERSION)')" -o bin/tokenring ./cmd/tokenring

# Both are fetched when they are needed: in go.mod they would bring a hundred modules more. The first one gets
# no time and no random number, so that the same program gives the same file.
SBOM = go run github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0 bin -json -std -noserial -notimestamp
NFPM = go run github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.48.0

.PHONY: sbom
sbom: build ## Writes bin/sbom.json: the modules in bin/tokenring, as CycloneDX
	@$(SBOM) -version "$(VERSION)" -output bin/sbom.json bin/tokenring

PLATFORMS = linux/amd64 linux/arm64 darwin/amd64 darwin/arm64
DIST = bin/dist

.PHONY: dist
dist: ## Builds the archives and packages of a release, VERSION=v1.2.3, in bin/dist
	@VERSION="$(VERSION)" VERSION_ORIGIN="$(origin VERSION)" PLATFORMS="$(PLATFORMS)" DIST="$(DIST)" SBOM="$(SBOM)" NFPM="$(NFPM)" cmd/tokenring/packaging/dist.sh

.PHONY: clients
clients: ## Builds the wheel and the npm tarball of the Python and Node.js clients in bin/dist
	@VERSION="$(VERSION)" VERSION_ORIGIN="$(origin VERSION)" DIST="$(DIST)" cmd/tokenring/packaging/dist.sh clients

.PHONY: image
image: ## Builds the container image tokenring:VERSION
	@docker build --build-arg GOPROXY="$$(go env GOPROXY 2>/dev/null)" \
		--build-arg GOSUMDB="$$(go env GOSUMDB 2>/dev/null)" --build-arg VERSION="$(VERSION)" \
		--tag "tokenring:$(VERSION)" .

.PHONY: run
run: build ## Builds the binary and starts three local nodes; Ctrl-C stops them
	@exec bin/tokenring cluster --nodes 3 --log-level $${TOKENRING_LOG_LEVEL:-warn} $(ARGS)

.PHONY: example
example: build ## Starts the example application, with plans, a login and invoices, on three local nodes; Ctrl-C stops it
	@exec docs/example/run.sh

# Linking takes seconds, so the tests of all packages share one binary. make lint runs vet.
TEST_BINARY := $(CURDIR)/bin/test/tokenring
TEST = TEST_BINARY='$(TEST_BINARY)' go test -vet=off
# These saturate a core, or time a failover under a steady load. With a fraction of a core, that load leaves no time to move partitions.
ALONE = Million|MemoryOfWaitingBatches|WorkersShareAVendor|^Test(SplitAndHeal|MinNodesHoldsTheLimitInASplit|(Kill|Silence|Standstill)UnderLoad|ZoneKill)
ALONE := $(ALONE)|^Test(HostIsReplaced|MinNodesFullStop|UnevenZonesAtMaxMemory|ZoneAndMinNodesBesideAnOldNode)
# The packages of -whole download tools. The first ones in SYSTEM take longest. make test-containers runs those of compose.
SIDE_BY_SIDE = TEST_BINARY='$(TEST_BINARY)' go run ./test/internal/testrun $(TEST_JSON) -whole '/(dist|released)$$' -alone '$(ALONE)'
SYSTEM = ./test/e2e/nemesis ./test/e2e/dist ./test/upgrade $(shell go list ./test/... | grep -vE '/(simulation(/repeatable)?|compose)$$')
# Go caches the results of the simulation and of unit tests while their code is unchanged, unless SEED is set, which may be
# "fresh". The system tests and the simulation with the race detector always run, since they explore other schedules each time.
CACHED = $(if $(SEED),-count=1)
SIMULATE = go run ./test/simulation/repeatable $(TEST_JSON) $(CACHED)
# PARTS runs targets side by side, and counts their tests if TEST_JSON is -json.
PARTS = go run ./test/internal/parts -jobs $(or $(JOBS),2)

.PHONY: test-binary
test-binary:
	@go build -ldflags "-s -w" -o '$(TEST_BINARY)' ./cmd/tokenring

.PHONY: test-deps
test-deps: ## Installs Redis, gateways, Prometheus, Redis clients and web frameworks for the tests, with the system's package manager
	@test/scripts/deps.sh
	@test/scripts/deps.sh clients

# With RACE=1, the short simulation is left out: make test-long begins with the same seeds.
.PHONY: test
test: ## Runs the tests without the long ones, and counts those that lack a program: three minutes
	@TEST_JSON=-json $(PARTS) $(if $(RACE),test-race,test-unit test-simulation) test-system

.PHONY: test-long
test-long: ## Runs the long system tests and the long simulation: 20 minutes
	@TEST_JSON=-json $(PARTS) test-simulation-long test-simulation-race test-system-long

.PHONY: test-all
test-all: ## Runs make test RACE=1, which has the unit tests in full and with the race detector, make test-long and make test-containers
	@$(MAKE) --no-print-directory --keep-going test test-long test-containers RACE=1

.PHONY: test-containers
test-containers: test-binary ## Tests Dockerfile and docker-compose.yml; needs a Docker engine
	$(TEST) $(LONG) -count=1 -timeout 30m -v ./test/e2e/compose

.PHONY: test-unit test-race test-system test-system-long test-simulation test-simulation-long test-simulation-race
test-unit:
	@go test -vet=off $(TEST_JSON) $(CACHED) -short -p 3 -parallel 4 $(UNIT)

test-race:
	@go run ./test/internal/race $(TEST_JSON) $(CACHED) -p 3 $(UNIT)

test-system: test-binary
	@$(SIDE_BY_SIDE) $(ARGS) $(SYSTEM)

test-system-long: test-downloads
	@$(SIDE_BY_SIDE) $(LONG) -timeout 20m -files '_long_|$(UPGRADE_FILES)' $(ARGS) $(SYSTEM)

# The namespaces of the tests have no network, so this downloads what the tests build. It also fills the build cache, so
# that no compiler takes the CPU from running nodes.
.PHONY: test-downloads
test-downloads: test-binary
	@echo "Building govulncheck and the earlier releases for the tests. The first time, this takes some minutes."
	@go tool -modfile=test/tools/go.mod -n govulncheck >/dev/null
	@$(TEST) $(LONG) -count=1 -timeout 20m -run TestReleasesBuild ./test/support/harness

test-simulation:
	$(SIMULATE) -short

test-simulation-long:
	$(SIMULATE) -timeout 2h

# The race detector makes each seed slow, so make chaos runs most of them.
RACE_SEEDS = 2
test-simulation-race:
	SEED=1001 go run ./test/internal/race $(TEST_JSON) -count=1 -timeout 2h -run 'Once|Broken' ./test/simulation -args -seeds $(RACE_SEEDS)

.PHONY: test-current
test-current: test-proxies test-libraries ## Tests the newest gateways and libraries; needs root
	@test/scripts/current.sh install
	@go mod download
	@test/scripts/current.sh run env $(SIDE_BY_SIDE) $(LONG) $(ARGS) ./test/e2e/gateways

.PHONY: test-libraries
test-libraries: test-downloads
	@test/scripts/deps.sh
	@test/scripts/deps.sh clients
	@libraries=$$(test/scripts/libraries.sh) && TEST_LIBRARIES="$$libraries" PATH="$$libraries/bin:$$PATH" CI=true \
		$(SIDE_BY_SIDE) $(LONG),current -files '/(libraries/|clients/|resp/|openapi/|manual/(clients|example|make))' $(ARGS) \
		$(addprefix ./test/e2e/,libraries clients resp openapi manual)

.PHONY: test-proxies
test-proxies: test-binary reference-server
	@test/scripts/deps.sh
	@gateways=$$(test/scripts/programs.sh gateways) && PATH="$$gateways:$$PATH" CI=true \
		$(SIDE_BY_SIDE) $(LONG),current -files _current_ $(ARGS) ./test/e2e/gateways ./test/e2e/monitoring

UPGRADE_FILES = /upgrade/|_upgrade_
NAME_TESTS = -run '^TestReleased(Program|Settings|Protocols|HTTP)$$' ./test/e2e/cluster ./test/support/released ./cmd/tokenring/...

.PHONY: upgrade
upgrade: test-downloads ## Tests rolling upgrades and rollbacks of each release under load, and enabling encryption
	@test/scripts/deps.sh
	RELEASES=all $(TEST) $(LONG) -count=1 $(NAME_TESTS)
	@RELEASES=all $(SIDE_BY_SIDE) $(LONG) -timeout 30m -v -files '$(UPGRADE_FILES)' $(SYSTEM)

.PHONY: reference
reference: ## Generates docs/reference and docs/limits.schema.json from the code
	GENERATE=1 go test -count=1 -p 1 -run '^TestGenerated' ./cmd/tokenring/... ./transport/internal/checkup ./node/usage

.PHONY: names
names: ## Adds new flags, fields, routes and metrics to the lists of names that releases keep
	NAMES=add go test -count=1 $(LONG) $(NAME_TESTS)

.PHONY: chaos
chaos: ## Runs all randomized tests with fresh seeds and in their longest form: two hours; SEED=7 repeats one fault schedule
	@test/scripts/deps.sh
ifdef SEED
	CHAOS=full SEED=$(SEED) go test $(LONG) -count=1 -v -run TestNemesis ./test/e2e/nemesis
else
	@CHAOS=full SEED=fresh $(PARTS) -jobs 1 chaos-unit chaos-simulation chaos-fuzz chaos-system
endif

.PHONY: chaos-unit chaos-simulation chaos-fuzz chaos-system
chaos-unit:
	go test -count=1 -timeout 30m $(UNIT)
	CHAOS= $(MAKE) --no-print-directory test-race
	go test -count=1 -timeout 20m -run TestSchedules ./node/ownership -v -args -schedules 6000
	SEEDS=2000 go test -short -count=1 -timeout 30m -run TestPlansAgreeWithMemory ./redisstore

chaos-simulation:
	$(SIMULATE) -timeout 90m -run 'Once|Broken' -seeds 2000
	$(SIMULATE) -timeout 30m -run WrongLimits -seeds 2000
	$(SIMULATE) -timeout 30m -run Promises -seeds 100
	$(SIMULATE) -timeout 30m -run PartialFaults -seeds 100
	$(SIMULATE) -timeout 30m -run Ceiling -seeds 20
	CHAOS= $(MAKE) --no-print-directory test-simulation-race RACE_SEEDS=10

chaos-fuzz:
	FUZZTIME=3s test/scripts/fuzz.sh
	FUZZED=1000000 go test -count=1 -timeout 20m -run TestFuzzedStream -v ./transport/peer

# One at a time, since the manual quotes their measurements.
chaos-system: test-binary
	RELEASES=all $(TEST) $(LONG),chaos -count=1 -p 1 -timeout 120m -v ./test/e2e/cluster ./test/upgrade ./test/repository ./test/support/harness ./test/e2e/admission ./test/internal/linear ./test/e2e/nemesis
	$(TEST) $(LONG) -count=1 -timeout 20m -v -run TestFloodInSmallContainers ./test/e2e/compose

.PHONY: soak
soak: build ## Runs load with joins, leaves and crashes for SOAK=1h, and checks for leaks
	SOAK=$(or $(SOAK),1h) go test $(LONG) -count=1 -timeout 0 -run '^TestSoak$$' -v ./test/e2e/cluster

.PHONY: fuzz
fuzz: ## Runs all fuzz targets, FUZZTIME=30s each
	@FUZZTIME=$(FUZZTIME) test/scripts/fuzz.sh $(ARGS)

.PHONY: scale
scale: ## Simulates a cluster of 500 nodes: four minutes of CPU time, 3 GB
	CHAOS=full NODES=$(NODES) go test $(LONG) -count=1 -timeout 2h -v ./test/simulation/scale

# In a module of its own, since helm and the types of Kubernetes bring a hundred others.
.PHONY: kubernetes
kubernetes: ## Checks the Helm chart, the manifests and the Envoy examples, without a cluster: two minutes
	@test/scripts/deps.sh
	cd test/e2e/kubernetes && MANIFEST=$(MANIFEST) GOTOOLCHAIN=auto go test -count=1 ./...

# The cluster has no network, so everything is built before it starts.
.PHONY: test-kubernetes
test-kubernetes: test-downloads reference-server ## Runs the chart and the migration from envoyproxy/ratelimit in a real Kubernetes: eight minutes; needs root
	@test/scripts/deps.sh kubernetes
	@go test -c $(LONG),current -o bin/test/kubelet.test ./test/e2e/kubelet
	@gateways=$$(test/scripts/programs.sh gateways) && cd test/e2e/kubelet && PATH="$$gateways:$$PATH" CI=true TEST_BINARY='$(TEST_BINARY)' \
		./cluster.sh ../../../bin/test/kubelet.test -test.v -test.timeout 30m -test.parallel 3 $(ARGS)

.PHONY: reference-server
reference-server:
	@GOTOOLCHAIN=auto go -C test/compare build -o ../../bin/test/ratelimit github.com/envoyproxy/ratelimit/src/service_cmd

# In a module of its own, since the library that drives the browser is large.
.PHONY: page
page: ## Tests the admin page in Chromium: two minutes; PICTURES=DIR keeps the screenshots
	@test/scripts/deps.sh page
	cd test/e2e/page && GOTOOLCHAIN=auto go test -count=1 ./...

.PHONY: model
model: ## Checks a model of handover and claim with spin, in three minutes
	@test/scripts/deps.sh model
	@test/simulation/model/run.sh
	@sha256sum test/simulation/model/ownership.pml test/simulation/model/run.sh >test/simulation/model/checked.sha256

.PHONY: lint
lint: ## Runs gofmt, vet, staticcheck and actionlint, and checks licences and that builds are reproducible
	@test -z "$$(gofmt -l .)" || { echo "gofmt -l:"; gofmt -l .; exit 1; }
	go vet $(ALL_TIERS) ./...
	GOARCH=386 go vet ./transport/client ./transport/embedded
	go tool -modfile=test/tools/go.mod staticcheck $(ALL_TIERS) ./...
	go run github.com/rhysd/actionlint/cmd/actionlint@v1.7.12 .github/workflows/test.yml
	@test/scripts/licences.sh
	@test/scripts/reproducible.sh

.PHONY: lint-scripts
lint-scripts: ## Runs eslint and tsc on the JavaScript, and flake8 and mypy on the Python
	@test/scripts/deps.sh lint-scripts
	@test/scripts/lint-scripts.sh

.PHONY: vulncheck
vulncheck: ## Looks for known vulnerabilities with govulncheck; fails if its database is unreachable
	@test/scripts/vulncheck.sh

.PHONY: bench
bench: ## Runs the Go benchmarks, and reports the performance goals that need no network
	go test -run '^$$' -bench . -benchmem $(UNIT)
	@test/compare/run.sh -only F1,F2,F3,F4,F13 $(ARGS)

.PHONY: profile
profile: build ## Records a CPU profile under load, in bin/cpu.pprof: a minute
	@test/scripts/profile.sh

.PHONY: compare
compare: ## Measures against other limiters and draws docs/latency.svg, then runs make speed unless ARGS is set: an hour
	@test/scripts/deps.sh
	@test/compare/run.sh -out bin/compare.md -chart docs/latency.svg $(ARGS)
	$(if $(ARGS),,@$(MAKE) --no-print-directory speed)

.PHONY: speed
speed: test-binary ## Runs the tests with their assertions of speed, which need an idle machine: two minutes
	@SPEED=1 $(SIDE_BY_SIDE) $(LONG),speed -whole . -parallel 1 -timeout 20m -files '_(timed|speed)_' $(ARGS) $(SYSTEM)

.PHONY: proto
proto: ## Generates the protobuf code
	@proto/generate.sh

# The ports are published on loopback only, so the gateway address of the network (.1) stands for this host. It is
# a trusted caller, as with `make run`. The admin proxy is recreated in case node-1 has a new network namespace.
.PHONY: up
up: ## Starts three nodes behind HAProxy in containers and says what to try
	@GOPROXY="$$(go env GOPROXY 2>/dev/null)" GOSUMDB="$$(go env GOSUMDB 2>/dev/null)" VERSION="$(VERSION)" \
		TOKENRING_TRUSTED_CALLERS="$${TOKENRING_TRUSTED_CALLERS:-127.0.0.0/8,::1/128,$${SUBNET:-172.28.7}.1}" \
		$(COMPOSE) up --build --detach
	@$(COMPOSE) up --detach --no-deps --force-recreate admin
	@for url in "http://127.0.0.1:$${HTTP_PORT:-8080}/readyz" "http://127.0.0.1:$${ADMIN_PORT:-8082}/"; do \
		for i in $$(seq 120); do curl -fs --max-time 2 "$$url" >/dev/null && continue 2; sleep 0.5; done; \
		echo "make up: $$url is not ready: see $(COMPOSE) logs" >&2; exit 1; \
	done
	@echo "Try:"
	@echo "  curl -i 'http://127.0.0.1:$${HTTP_PORT:-8080}/v1/check?limit=api'"
	@echo "  curl -i 'http://127.0.0.1:$${HTTP_PORT:-8080}/v1/check?key=user:8'"
	@echo "  $(COMPOSE) exec -T node-1 /tokenring members"
	@echo "Admin page: http://127.0.0.1:$${ADMIN_PORT:-8082}/"
	@echo "make down stops the containers."

.PHONY: down
down: ## Stops the containers and deletes their volumes
	@COMPOSE_PROFILES=redis,more $(COMPOSE) down --volumes

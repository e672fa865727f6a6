# The development tasks of tidegate. Run `make` without arguments to list the targets.
#
# The script .ci/test defines the order of the test steps and the tests that each one runs. Each
# step also has a target here, so that it can be run alone.

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.SUFFIXES:
MAKEFLAGS += --no-builtin-rules

GO ?= go
# The product is a static binary. The linters and tests use the same setting, so that nothing is
# compiled twice. Only the race detector needs cgo, and its step enables it.
export CGO_ENABLED := 0
# With -trimpath, clones and the old build of integration/upgrade share one build cache. Debug
# information is omitted because it slows the build, and stack traces and profiles do not need it.
# To use a debugger, set GOFLAGS=-gcflags=all=-N.
NO_DEBUG := $(if $(findstring -gcflags,$(GOFLAGS)),,-gcflags=all=-dwarf=false -ldflags=-w)
export GOFLAGS := $(sort $(GOFLAGS) $(NO_DEBUG) -trimpath)
# The commit with which the .proto files must stay compatible.
LAST_RELEASE := c57adb1d
# The time for which each fuzz target runs.
FUZZTIME ?= 10s
# The duration of `make soak` and `make life`, and the seed of the first cluster. An empty seed
# selects a new one.
MINUTES ?= 10
SEED ?=
# The steps of `make life`, separated by commas. If it is empty, they are drawn from the seed.
STEPS ?=
# Whether tidegate probes the links in `make wire` and `make calm`.
PROBES ?= false
# The scenario that `make drill` runs, and the number of runs in `make drill-repeat`.
SCENARIO ?= all
N ?= 20
# A pattern that selects the benchmarks of `make bench`, such as BENCH=latency.
BENCH ?= .
# The packages whose benchmarks `make microbench` runs.
BENCH_PACKAGES ?= ./bgp/... ./policy/... ./controller/... ./api/... ./internal/...

TOOLS := bin/tools
GENERATORS := $(addprefix $(TOOLS)/,buf protoc-gen-go protoc-gen-go-grpc protoc-gen-grpc-gateway protoc-gen-openapiv2)
# The OpenAPI document of the REST API, which the gateway serves.
OPENAPI := api/rest/openapi.swagger.json
# The leading dot hides this directory from ./..., which would otherwise match the packages twice.
GENERATED := bin/.generated
RUN = $(MAKE) --no-print-directory --silent $(TOOLS)/gotestsum && FUZZTIME=$(FUZZTIME) .ci/test

## Everyday tasks

.PHONY: help
help: ## print this list
	@awk -F ':.*## ' '/^## /{printf "\n%s\n", substr($$0, 4)} \
	  /^[a-z-]+:.*## /{printf "  make %-10s %s\n", $$1, $$2}' $(firstword $(MAKEFILE_LIST))

.PHONY: build
build: ## build the static binary bin/tidegate
	@# The compiler spends much of its time collecting garbage.
	GOGC=400 $(GO) build -o bin/tidegate ./cmd/tidegate

.PHONY: demo
demo: build ## detect and mitigate a simulated attack, and kill the leader (no root needed)
	bin/tidegate demo

.PHONY: screenshot
screenshot: build ## update the pictures in docs/guide/images (chromium, imagemagick; 5 minutes)
	@mkdir -p bin/shots
	CI=true TIDEGATE_BIN=$(CURDIR)/bin/tidegate TIDEGATE_SHOTS=$(CURDIR)/bin/shots $(GO) test -tags slow -count=1 -timeout 15m -run '^Test(DemoKeep|Desk)$$' ./integration
	mogrify -path docs/guide/images -crop 1440x800+0+0 +repage -strip +dither -colors 64 $(patsubst %,bin/shots/%.png,web-ui incident approve report)

.PHONY: docs
docs: ## update the manual's tables of statuses, alerts and metrics
	TIDEGATE_WRITE_DOCS=1 $(GO) test -p 1 -count=1 -run '(Statuses|Alerts|Metrics)InDocs$$' $$(git grep -l 'docstest\.' -- '*_test.go' | xargs dirname | sort -u | sed 's,^,./,')

.PHONY: test
test: ## run every package's short tests and a three-node cluster (no root needed)
	@$(RUN) test

.PHONY: test-rest
test-rest: build ## run the rest of CI: race detector, properties, routers, upgrades, linters (root; see make setup)
	@$(RUN) rest

.PHONY: test-all
test-all: ## run the linters and all tests, fuzz targets, faults and drills, but no benchmarks
	@$(RUN) all

.PHONY: images
images: build ## build the lab images for containerlab and Compose with the local Docker
	docker build --tag tidegate:latest .
	internal/lab/network/witness.sh

.PHONY: bench
bench: build ## measure the controller against its targets, in 7 to 12 minutes (BENCH=chapter)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate TIDEGATE_BENCH=$(CURDIR)/bin/bench.json \
	  $(GO) test -run '^$$' -bench '^BenchmarkTargets$$/$(BENCH)' -benchtime 1x -timeout 21m ./integration/bench

.PHONY: bench-calls
bench-calls: build ## time every command, REST route and web page, slowest first (BENCH=usual, large, or large/PATTERN)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate TIDEGATE_BENCH=$(CURDIR)/bin/bench-calls.json \
	  $(GO) test -run '^$$' -bench '^BenchmarkCalls$$/$(BENCH)' -benchtime 1x -timeout 21m ./integration/bench

.PHONY: bench-budgets
bench-budgets: build ## hold integration tests to their limits on time and CPU, on an idle machine (root)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -v -tags slow -count=1 -parallel 1 -timeout 30m ./integration \
	  -run '^Test(DeskUnderLoad|RestartWithLargeStateIsFast|RoutersKeepRulesWhenLeaderIsKilled)$$' -args -budgets

.PHONY: defence
defence: ## score detection and policy on simulated attacks and surges (DEFENCE='-set hard -v')
	$(GO) run ./integration/defence $(DEFENCE)

WIRE_PACKAGES := curl ethtool iperf3 iputils-ping:ping nginx ngtcp2-client:gtlsclient ngtcp2-server:gtlsserver openssl procps:sysctl unbound
.PHONY: wire
wire: build ## score real applications on a flooded line, in about 25 minutes (root; SEED='1 2', PROBES=true, SCENARIOS=file, WIRE='--only 14')
	.ci/setup $(WIRE_PACKAGES)
	@mkdir -p bin/wire
	for seed in $(SEED); do /usr/bin/python3 integration/wire/draw.py $$seed > bin/wire/seed-$$seed.toml || exit; done
	status=0; for file in $(or $(strip $(SCENARIOS) $(SEED:%=bin/wire/seed-%.toml)),integration/wire/scenarios.toml); do \
	  /usr/bin/python3 integration/wire/run.py bin/tidegate --scenarios $$file --set probes=$(PROBES) \
	    --out bin/wire/$$(basename $$file .toml) $(WIRE) || status=$$?; \
	done; exit $$status

.PHONY: national
national: build ## score the defence of 200 customers behind a flooded transit circuit, in 25 minutes (root; SEED='1 2', NATIONAL='--only 3')
	.ci/setup
	status=0; for seed in $(or $(SEED),1); do \
	  rm -rf bin/national/seed-$$seed; \
	  /usr/bin/python3 -B integration/national/run.py bin/tidegate --seed $$seed --jobs 4 \
	    --out bin/national/seed-$$seed $(NATIONAL) || status=$$?; \
	done; exit $$status

.PHONY: calm
calm: ## count false rules, pages and incidents on simulated ordinary days (PROBES=true, CALM='-run morning -capacity true')
	$(GO) run ./integration/calm -probes=$(PROBES) $(CALM)

.PHONY: record
record: ## compare the detector's decisions with the committed record (RECORD='short defence/untidy calm', UPDATE=1)
	integration/record/run $(if $(UPDATE),update,check) $(RECORD)

.PHONY: bench-flows
bench-flows: build ## compare the CPU time, loss and memory of tidegate and FastNetMon (TIDEGATE_FLOWS=40000)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -v -run '^$$' -bench '^BenchmarkFlows$$/$(BENCH)' -benchtime 1x -timeout 30m ./integration/bench

.PHONY: bench-edge
bench-edge: ## compare the Linux enforcer's throughput with 10,000 rules and with one (root)
	$(GO) test -run '^$$' -bench '^Benchmark(Edge|HandWritten)$$' -benchtime 1x -timeout 10m ./internal/router/enforcer

.PHONY: soak
soak: build ## inject random faults for MINUTES=10 and print the scores (root; SEED=)
	$(GO) build -o bin/soak ./integration/soak
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate bin/soak -minutes $(MINUTES) $(if $(SEED),-seed $(SEED))

.PHONY: life
life: build ## add, replace, restore and upgrade nodes under attack for MINUTES=10 (root; SEED=, STEPS=)
	$(GO) build -o bin/soak ./integration/soak
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate bin/soak -life -minutes $(MINUTES) $(if $(SEED),-seed $(SEED)) $(if $(STEPS),-steps $(STEPS))

.PHONY: drill
drill: build ## rehearse an attack with real packets and write a report (root; SCENARIO=all)
	bin/tidegate drill run $(SCENARIO)

.PHONY: drill-repeat
drill-repeat: build ## run every scenario N=20 times to show how much the results vary (root)
	bin/tidegate drill run $(SCENARIO) --repeat $(N)

.PHONY: bench-hour
bench-hour: build ## check three full-size nodes for late rules and memory leaks at 50 attacks a second
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -run '^$$' -bench '^BenchmarkChurn$$' -benchtime 1x -timeout 0 ./integration/bench

.PHONY: bench-flap
bench-flap: build ## check that 49 flapping routers do not delay the 50th (BENCH=case)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -run '^$$' -bench '^BenchmarkFlap$$/$(BENCH)' -benchtime 1x -timeout 1h ./integration/bench

.PHONY: microbench
microbench: ## run the packages' own benchmarks (BENCH=pattern, BENCH_PACKAGES=./bgp)
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -timeout 30m $(BENCH_PACKAGES)

.PHONY: clean
clean: ## remove everything that was built
	rm -rf bin

## Single test steps

.PHONY: unit
unit: ## run the packages' tests, slow ones included, without the race detector
	@$(RUN) unit

.PHONY: race
race: ## run tests under the race detector, except TestProperty…, integration, lab and enforcer
	@$(RUN) race

.PHONY: property
property: ## run the TestProperty… tests with all cases, without the race detector
	@$(RUN) property

.PHONY: fuzz
fuzz: ## run each fuzz target for FUZZTIME (default 10s)
	@$(RUN) fuzz

.PHONY: interop
interop: build ## run the integration tests against FRR, BIRD, ExaBGP, gobgpd (root; see make setup)
	@$(RUN) interop lab

.PHONY: enforcer
enforcer: ## run the Linux enforcer and its tests under the race detector (root)
	@$(RUN) enforcer

.PHONY: faults
faults: build ## inject every fault into a busy cluster, and check the rules at three routers (root; FAULTS_SEED=, FAULTS_ONLY=)
	@$(RUN) faults

.PHONY: drills
drills: build ## run every drill scenario in network namespaces, and check its targets (root)
	@$(RUN) drills

.PHONY: setup
setup: ## install the routers as Debian packages (root), without starting them
	.ci/setup

## Release

.PHONY: release
release: $(TOOLS)/nfpm $(TOOLS)/go-licenses $(TOOLS)/cyclonedx-gomod ## write the binaries, packages, images, bill of materials and checksums to bin/release
	.ci/release

## Code generation and linting

.PHONY: generate
generate: $(GENERATORS) ## regenerate the Go code of the .proto files, and the OpenAPI document
	rm -rf $(GENERATED)
	$(TOOLS)/buf generate -o $(GENERATED)
	find proto -name '*.pb.go' -delete -o -name '*.pb.gw.go' -delete
	cp -R $(GENERATED)/proto/. proto/
	cp $(GENERATED)/$(OPENAPI) $(OPENAPI)

.PHONY: fmt
fmt: $(GENERATORS) $(TOOLS)/golangci-lint ## format Go (gofumpt), .proto and Python files
	$(TOOLS)/golangci-lint fmt .
	$(TOOLS)/buf format -w
	$(BLACK)

.PHONY: lint
lint: lint-go lint-shell lint-python lint-c lint-proto lint-drift lint-mod lint-licences ## check linters, formatting, generated code, go.mod, licences

# The packages that have a file with the build constraint $(1).
tagged = $$(git grep -l '^//go:build $(1)' -- '*.go' | xargs dirname | sort -u | sed 's,^,./,')

.PHONY: lint-go
lint-go: $(TOOLS)/golangci-lint
	$(TOOLS)/golangci-lint run ./...
	@! git grep '^//go:build' -- '*.go' | grep -vE 'build (!?(faults|race|linux)|unix|root|slow|!race \|\| slow)$$' || { echo 'add this constraint to lint-go' >&2; exit 1; }
	$(TOOLS)/golangci-lint run --build-tags faults $(call tagged,faults)
	CGO_ENABLED=1 GOFLAGS='$(GOFLAGS) -race' $(TOOLS)/golangci-lint run $(call tagged,race)
	@# Tests run on Linux only, and code that only Linux uses is not dead.
	GOOS=darwin $(TOOLS)/golangci-lint run --tests=false --disable unused $(call tagged,!linux)

.PHONY: lint-shell
lint-shell:
	git grep -lzIE '^#!.*\b(ba)?sh\b' -- ':!*.go' ':!*.md' ':!*/testdata/*' | xargs -0 shellcheck

# black formats the Python benchmarks. It cannot wrap strings and comments, and it puts spaces into
# slices, so flake8 permits longer lines and E203.
BLACK = black --quiet --line-length 120 integration/national integration/wire
.PHONY: lint-python
lint-python:
	$(BLACK) --check --diff
	git ls-files -z '*.py' | xargs -0 flake8 --max-line-length 160 --extend-ignore E203

.PHONY: lint-c
lint-c:
	git ls-files -z '*.c' | xargs -0 -n1 gcc -O2 -Wall -Wextra -Wpedantic -Wconversion -Wshadow -Werror -fanalyzer -S -o /dev/null

.PHONY: lint-proto
lint-proto: $(TOOLS)/buf
	$(TOOLS)/buf lint
	$(TOOLS)/buf format --diff --exit-code
	@mkdir -p bin
	git archive -o bin/release.tar $(LAST_RELEASE) proto buf.yaml || { echo "this needs commit $(LAST_RELEASE): git fetch --unshallow" >&2; exit 1; }
	$(TOOLS)/buf breaking --against bin/release.tar

# Compares the committed code with freshly generated code, to find changed, missing and obsolete
# files.
.PHONY: lint-drift
lint-drift: $(GENERATORS)
	rm -rf $(GENERATED)
	$(TOOLS)/buf generate -o $(GENERATED)
	diff -ru --exclude='*.proto' --exclude='*.yaml' --exclude=clients.go --exclude=values.go proto $(GENERATED)/proto \
	  && diff -u $(OPENAPI) $(GENERATED)/$(OPENAPI) \
	  || { echo 'generated code differs: run make generate' >&2; exit 1; }
	@[ "$$($(GO) list -m $(gateway))" = "$$($(GO) list -modfile=.ci/tools.mod -m $(gateway))" ] \
	  || { echo '$(gateway): go.mod and .ci/tools.mod must name the same version' >&2; exit 1; }

.PHONY: lint-mod
lint-mod:
	$(GO) mod tidy -diff
	@# Tools that are already built would hide a checksum that is missing from .ci/tools.sum.
	$(GO) list -modfile=.ci/tools.mod -deps tool > bin/tools.list

.PHONY: lint-licences
lint-licences: $(TOOLS)/go-licenses
	GOROOT=$$($(GO) env GOROOT) $(TOOLS)/go-licenses check ./cmd/tidegate --logtostderr=false --log_file=bin/licences.log --stderrthreshold=ERROR \
	  --allowed_licenses=Apache-2.0,BSD-2-Clause,BSD-3-Clause,ISC,MIT,MPL-2.0

.PHONY: sbom
sbom: build $(TOOLS)/cyclonedx-gomod ## write the bill of materials (CycloneDX) to bin/sbom.cdx.json
	.ci/release sbom bin/tidegate > bin/sbom.cdx.json

.PHONY: vuln
vuln: $(TOOLS)/govulncheck ## check against the Go vulnerability database (needs the network)
	$(TOOLS)/govulncheck ./...

# The slow tests check the accessibility of the web pages with axe-core. It has its own licence
# (MPL-2.0), and is not part of tidegate.
AXE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidegate/axe-core-4.14.2.tgz
.PHONY: axe
axe: $(AXE) ## fetch axe-core, which checks the accessibility of the web pages (npm, once)
$(AXE):
	@mkdir -p $(@D)
	command -v npm >/dev/null || .ci/setup npm
	cd $(@D) && npm pack --silent axe-core@4.14.2
	echo 'e371a5d1ea99627ab4c1a55c4bcea983e309887f5e86d91472c28a56c84f4d5c  $@' | sha256sum --check --quiet

# The slow tests query this ClickHouse engine (170 MB) in place of akvorado's database.
CLICKHOUSE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidegate/clickhouse-26.7.3
.PHONY: clickhouse
clickhouse: $(CLICKHOUSE)/package ## fetch ClickHouse's engine, for tests (npm, once)
$(CLICKHOUSE)/package:
	@mkdir -p $(@D)
	command -v npm >/dev/null || .ci/setup npm
	cd $(@D) && npm pack --silent @chdb/lib-linux-x64-gnu@26.7.3-stable.1
	echo 'c0d32b129e988f2b9a9a31c9141aecf5e1e2453f9a079efc4d36ab8e3f92b2ad  $(@D)/chdb-lib-linux-x64-gnu-26.7.3-stable.1.tgz' | sha256sum --check --quiet
	cd $(@D) && mkdir -p new && tar -C new -xf chdb-*.tgz && mv new/package . && rm -r new chdb-*.tgz

.PHONY: tools
tools: $(GENERATORS) $(TOOLS)/golangci-lint $(TOOLS)/nfpm $(TOOLS)/go-licenses ## build the pinned tools into bin/tools (minutes, once)

# The tools have their own module file, .ci/tools.mod, so that their dependencies do not affect the
# product's versions. They are built as ordinary binaries, so that the -modfile flag does not reach
# the `go list` command that a linter runs.
tool_buf := github.com/bufbuild/buf/cmd/buf
tool_golangci-lint := github.com/golangci/golangci-lint/v2/cmd/golangci-lint
tool_protoc-gen-go-grpc := google.golang.org/grpc/cmd/protoc-gen-go-grpc
gateway := github.com/grpc-ecosystem/grpc-gateway/v2
tool_protoc-gen-grpc-gateway := $(gateway)/protoc-gen-grpc-gateway
tool_protoc-gen-openapiv2 := $(gateway)/protoc-gen-openapiv2

# protoc-gen-go comes from go.mod, because the generator and the protobuf runtime must have the same
# version.
tool_protoc-gen-go := google.golang.org/protobuf/cmd/protoc-gen-go
$(TOOLS)/protoc-gen-go: go.mod
$(TOOLS)/protoc-gen-go: modfile := go.mod
modfile = .ci/tools.mod

# Built tools are cached outside the clone, in a directory that is named after a hash of their
# inputs.
TOOLS_CACHE = $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidegate/tools-$(shell \
  { $(GO) version; grep google.golang.org/protobuf go.mod; cat .ci/tools.mod .ci/tools.sum; } | sha256sum | cut -c1-12)

$(GENERATORS) $(TOOLS)/golangci-lint: $(TOOLS)/%: .ci/tools.mod .ci/tools.sum
	@mkdir -p $(TOOLS)
	@kept=$(TOOLS_CACHE)/$*; [ -x $$kept ] || { echo "building $*"; $(GO) build -buildvcs=false -ldflags=-w -modfile=$(modfile) -o $$kept $(tool_$*); } \
	  && cp $$kept $@

# These tools are built with the dependency versions of their own go.mod files.
tool_gotestsum := gotest.tools/gotestsum@v1.13.0
tool_go-licenses := github.com/google/go-licenses/v2@v2.0.1
tool_cyclonedx-gomod := github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0
tool_nfpm := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.49.1
tool_govulncheck := golang.org/x/vuln/cmd/govulncheck@v1.11.0

$(addprefix $(TOOLS)/,gotestsum go-licenses cyclonedx-gomod nfpm govulncheck): $(TOOLS)/%: Makefile
	@mkdir -p $(TOOLS)
	@kept=$(TOOLS_CACHE)/$(notdir $(tool_$*)); [ -x $$kept/$* ] || { echo "building $*"; GOBIN=$$kept $(GO) install $(tool_$*); } \
	  && cp -f $$kept/$* $@

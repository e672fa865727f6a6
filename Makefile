# tidegate: everything a developer types. `make` alone lists the targets.
#
# The order of `make test`, and which test belongs to which step, stands in .ci/test;
# here are the single steps, so that each can be run by hand.

.DEFAULT_GOAL := help
.DELETE_ON_ERROR:
.SUFFIXES:
MAKEFLAGS += --no-builtin-rules

GO ?= go
# The product is a static binary. Lint and tests are built the same way, so that nothing is
# compiled twice; only the race detector needs C, and its step asks for it.
export CGO_ENABLED := 0
# Without paths in the objects, clones and the earlier builds of integration/compat share one build cache.
# Debug information only slows the build: stack traces and profiles do without. For a debugger, set GOFLAGS=-gcflags=all=-N.
NO_DEBUG := $(if $(findstring -gcflags,$(GOFLAGS)),,-gcflags=all=-dwarf=false -ldflags=-w)
export GOFLAGS := $(sort $(GOFLAGS) $(NO_DEBUG) -trimpath)
# Seconds that each fuzz target gets.
FUZZTIME ?= 10s
# How long `make soak` causes faults, and the seed of the first cluster; empty: a new one.
MINUTES ?= 10
SEED ?=
# Whether tidegate probes the link in `make wire`.
PROBES ?= false
# What `make drill` plays, and how many times `make drill-repeat` does.
SCENARIO ?= all
N ?= 20
# What `make bench` measures: all, or chapters by a pattern, such as BENCH=latency.
BENCH ?= .
# What `make microbench` measures: the packages' own benchmarks.
BENCH_PACKAGES ?= ./bgp/... ./policy/... ./controller/... ./api/... ./internal/...

TOOLS := bin/tools
GENERATORS := $(addprefix $(TOOLS)/,buf protoc-gen-go protoc-gen-go-grpc protoc-gen-grpc-gateway protoc-gen-openapiv2)
# The description of the API over HTTP, which the gateway serves.
OPENAPI := api/gateway/openapi.swagger.json
# Hidden from ./... by its dot, or a second copy of the packages would appear there.
GENERATED := bin/.generated
RUN = $(MAKE) --no-print-directory --silent $(TOOLS)/gotestsum && FUZZTIME=$(FUZZTIME) .ci/test

## For every day

.PHONY: help
help: ## print this list
	@awk -F ':.*## ' '/^## /{printf "\n%s\n", substr($$0, 4)} \
	  /^[a-z-]+:.*## /{printf "  make %-10s %s\n", $$1, $$2}' $(firstword $(MAKEFILE_LIST))

.PHONY: build
build: ## bin/tidegate, one static binary
	@# The compiler spends much of its time collecting garbage.
	GOGC=400 $(GO) build -o bin/tidegate ./cmd/tidegate

.PHONY: demo
demo: build ## an attack is detected and mitigated, the leader is killed: measured, no root needed
	bin/tidegate demo

.PHONY: screenshot
screenshot: build ## the pictures in docs/guide/images (chromium, imagemagick; 5 minutes)
	@mkdir -p bin/shots
	CI=true TIDEGATE_BIN=$(CURDIR)/bin/tidegate TIDEGATE_SHOTS=$(CURDIR)/bin/shots $(GO) test -count=1 -timeout 15m -run '^Test(DemoKeep|Desk)$$' ./integration
	mogrify -path docs/guide/images -crop 1440x748+0+0 +repage -strip +dither -colors 32 $(patsubst %,bin/shots/%.png,web-ui incident approve report)

.PHONY: docs
docs: ## renew the manual's tables of statuses, alerts and metrics
	TIDEGATE_WRITE_DOCS=1 $(GO) test -p 1 -count=1 -run '(Statuses|Alerts|Metrics)InDocs$$' $$(git grep -l 'docstest\.' -- '*_test.go' | xargs dirname | sort -u | sed 's,^,./,')

.PHONY: test
test: ## every package's short tests and a three-node cluster; no root needed
	@$(RUN) test

.PHONY: test-rest
test-rest: build ## what .ci/run adds to make test: race detector, properties, routers, upgrades, linters (root; see make setup)
	@$(RUN) rest

.PHONY: test-all
test-all: ## everything: the slow tests, all cases, fuzzing, every fault and drill
	@$(RUN) all

.PHONY: images
images: build ## the images of the lab, for containerlab and compose, with this machine's Docker
	docker build --tag tidegate:latest .
	integration/lab/witness.sh

.PHONY: bench
bench: build ## every promised figure with its definition and target, in 5 to 10 minutes (BENCH=chapter)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate TIDEGATE_BENCH=$(CURDIR)/bin/bench.json \
	  $(GO) test -run '^$$' -bench '^BenchmarkTargets$$/$(BENCH)' -benchtime 1x -timeout 11m ./integration/bench

.PHONY: defence
defence: ## simulated attacks and surges through detection and policy, scored (DEFENCE='-set hard -v')
	$(GO) run ./integration/defence $(DEFENCE)

WIRE_PACKAGES := curl ethtool iperf3 iputils-ping:ping nginx ngtcp2-client:gtlsclient ngtcp2-server:gtlsserver openssl procps:sysctl unbound
.PHONY: wire
wire: build ## real applications on a flooded line, scored, in about 25 minutes (root; SEED='1 2', PROBES=true, SCENARIOS=file, WIRE='--only 14')
	.ci/setup $(WIRE_PACKAGES)
	@mkdir -p bin/wire
	for seed in $(SEED); do /usr/bin/python3 integration/wire/draw.py $$seed > bin/wire/seed-$$seed.toml || exit; done
	status=0; for file in $(or $(strip $(SCENARIOS) $(SEED:%=bin/wire/seed-%.toml)),integration/wire/scenarios.toml); do \
	  /usr/bin/python3 integration/wire/run.py bin/tidegate --scenarios $$file --set probes=$(PROBES) \
	    --out bin/wire/$$(basename $$file .toml) $(WIRE) || status=$$?; \
	done; exit $$status

.PHONY: calm
calm: ## ordinary days without an attack: false rules, pages and incidents (CALM='-run morning -capacity true')
	$(GO) run ./integration/calm $(CALM)

.PHONY: record
record: ## compare the detector's decisions with the committed record (RECORD='short defence/untidy calm', UPDATE=1)
	integration/record/run $(if $(UPDATE),update,check) $(RECORD)

.PHONY: bench-flows
bench-flows: build ## the same flows to tidegate and FastNetMon: fixed and marginal CPU, loss, memory (TIDEGATE_FLOWS=40000)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -v -run '^$$' -bench '^BenchmarkFlows$$/$(BENCH)' -benchtime 1x -timeout 30m ./integration/bench

.PHONY: bench-edge
bench-edge: ## the lab's edge router: 10,000 rules against one, in turns (root)
	$(GO) test -run '^$$' -bench '^Benchmark(Edge|HandWritten)$$' -benchtime 1x -timeout 10m ./internal/router/enforcer

.PHONY: soak
soak: build ## faults at random for MINUTES=10, and a scoreboard (root; SEED=)
	$(GO) build -o bin/soak ./integration/soak
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate bin/soak -minutes $(MINUTES) $(if $(SEED),-seed $(SEED))

.PHONY: drill
drill: build ## an attack rehearsed with real packets, scored and reported: SCENARIO=all (root)
	bin/tidegate drill run $(SCENARIO)

.PHONY: drill-repeat
drill-repeat: build ## every scenario N=20 times: how steady they are (root)
	bin/tidegate drill run $(SCENARIO) --repeat $(N)

.PHONY: bench-hour
bench-hour: build ## three nodes at full size with 50 attacks a second: no rule late, no memory lost
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -run '^$$' -bench '^BenchmarkChurn$$' -benchtime 1x -timeout 0 ./integration/bench

.PHONY: bench-flap
bench-flap: build ## the same size: 49 paced, full or rejecting routers flap; the 50th must not wait (BENCH=case)
	TIDEGATE_BIN=$(CURDIR)/bin/tidegate $(GO) test -run '^$$' -bench '^BenchmarkFlap$$/$(BENCH)' -benchtime 1x -timeout 1h ./integration/bench

.PHONY: microbench
microbench: ## the packages' own benchmarks (BENCH=pattern, BENCH_PACKAGES=./bgp)
	$(GO) test -run '^$$' -bench '$(BENCH)' -benchmem -timeout 30m $(BENCH_PACKAGES)

.PHONY: clean
clean: ## remove everything that was built
	rm -rf bin

## Single steps of make test-all

.PHONY: unit
unit: ## the packages' tests, slow ones included, without the race detector
	@$(RUN) unit

.PHONY: race
race: ## tests under the race detector (all but TestProperty… and integration)
	@$(RUN) race

.PHONY: property
property: ## TestProperty…: the many random cases, without the race detector
	@$(RUN) property

.PHONY: fuzz
fuzz: ## each fuzz target for FUZZTIME (default 10s)
	@$(RUN) fuzz

.PHONY: interop
interop: build ## integration tests against FRR, BIRD, ExaBGP, gobgpd (root; see make setup)
	@$(RUN) interop lab

.PHONY: faults
faults: build ## every fault on a cluster at work, judged by three routers (root; FAULTS_SEED=, FAULTS_ONLY=)
	@$(RUN) faults

.PHONY: drills
drills: build ## every scenario in network namespaces, with the figures that are promised (root)
	@$(RUN) drills

.PHONY: setup
setup: ## install the routers as Debian packages (root), without starting them
	.ci/setup

## Release

.PHONY: release
release: $(TOOLS)/nfpm $(TOOLS)/go-licenses $(TOOLS)/cyclonedx-gomod ## binaries, packages, images, bill of materials and checksums of this commit, in bin/release
	.ci/release

## Code and its form

.PHONY: generate
generate: $(GENERATORS) ## renew the Go code beside each .proto, and the OpenAPI document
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
lint: lint-go lint-shell lint-python lint-c lint-proto lint-drift lint-mod lint-licences ## linters, formats, generated code, go.mod, licences

# The packages that have a file with the build constraint $(1).
tagged = $$(git grep -l '^//go:build $(1)' -- '*.go' | xargs dirname | sort -u | sed 's,^,./,')

.PHONY: lint-go
lint-go: $(TOOLS)/golangci-lint
	$(TOOLS)/golangci-lint run ./...
	@! git grep '^//go:build' -- '*.go' | grep -vE 'build (!?(faults|race|linux)|unix)$$' || { echo 'add this constraint to lint-go' >&2; exit 1; }
	$(TOOLS)/golangci-lint run --build-tags faults $(call tagged,faults)
	CGO_ENABLED=1 GOFLAGS='$(GOFLAGS) -race' $(TOOLS)/golangci-lint run $(call tagged,race)
	@# Tests run on Linux only, and code that only Linux uses is not dead.
	GOOS=darwin $(TOOLS)/golangci-lint run --tests=false --disable unused $(call tagged,!linux)

.PHONY: lint-shell
lint-shell:
	git grep -lzIE '^#!.*\b(ba)?sh\b' -- ':!*.go' ':!*.md' ':!*/testdata/*' | xargs -0 shellcheck

# black formats the benchmarks. It cannot wrap strings and comments, and puts spaces into slices (E203).
BLACK = black --quiet --line-length 120 integration/wire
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
	for commit in ace80b3 ba5567d7 de3fddbd df2c70f9 3952a20a; do \
	  git archive -o bin/$$commit.tar $$commit proto buf.yaml || { echo "this needs commit $$commit: git fetch --unshallow" >&2; exit 1; }; \
	  $(TOOLS)/buf breaking --against bin/$$commit.tar || exit; \
	done

# Compares with a fresh generation, both ways: changed, missing and left-over files.
.PHONY: lint-drift
lint-drift: $(GENERATORS)
	rm -rf $(GENERATED)
	$(TOOLS)/buf generate -o $(GENERATED)
	diff -ru --exclude='*.proto' --exclude='*.yaml' proto $(GENERATED)/proto && diff -u $(OPENAPI) $(GENERATED)/$(OPENAPI) \
	  || { echo 'generated code differs: run make generate' >&2; exit 1; }
	@[ "$$($(GO) list -m $(gateway))" = "$$($(GO) list -modfile=.ci/tools.mod -m $(gateway))" ] \
	  || { echo '$(gateway): go.mod and .ci/tools.mod must name the same version' >&2; exit 1; }

.PHONY: lint-mod
lint-mod:
	$(GO) mod tidy -diff
	@# Tools already in bin/tools would hide a checksum that a fresh machine misses.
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

# What checks in the slow tests that people with any sight can use the web pages. It has a licence of its own (MPL-2.0), and is no part of us.
AXE := $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidegate/axe-core-4.14.1.tgz
.PHONY: axe
axe: $(AXE) ## fetch axe-core, which checks the web pages (npm, once)
$(AXE):
	@mkdir -p $(@D)
	command -v npm >/dev/null || .ci/setup npm
	cd $(@D) && npm pack --silent axe-core@4.14.1
	echo 'e6b0ce02b84d892e2e33e403485e7f3d6c29e2be6df65daf44d89ba564139745  $@' | sha256sum --check --quiet

# The engine that the slow tests ask as akvorado's ClickHouse: 170 MB.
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

# The tools have a module of their own, .ci/tools.mod, so that their dependencies never
# choose a version for the product. They become ordinary binaries: -modfile ends with the
# build and cannot leak into the `go list` that a linter runs.
tool_buf := github.com/bufbuild/buf/cmd/buf
tool_golangci-lint := github.com/golangci/golangci-lint/v2/cmd/golangci-lint
tool_nfpm := github.com/goreleaser/nfpm/v2/cmd/nfpm
tool_protoc-gen-go-grpc := google.golang.org/grpc/cmd/protoc-gen-go-grpc
gateway := github.com/grpc-ecosystem/grpc-gateway/v2
tool_protoc-gen-grpc-gateway := $(gateway)/protoc-gen-grpc-gateway
tool_protoc-gen-openapiv2 := $(gateway)/protoc-gen-openapiv2

# protoc-gen-go comes from go.mod: the generator must be the version of the runtime that the generated code is linked with.
tool_protoc-gen-go := google.golang.org/protobuf/cmd/protoc-gen-go
$(TOOLS)/protoc-gen-go: go.mod
$(TOOLS)/protoc-gen-go: modfile := go.mod
modfile = .ci/tools.mod

# Built tools are kept outside of the clone, in a directory that is named after all that they are built from.
TOOLS_CACHE = $(or $(XDG_CACHE_HOME),$(HOME)/.cache)/tidegate/tools-$(shell \
  { $(GO) version; grep google.golang.org/protobuf go.mod; cat .ci/tools.mod .ci/tools.sum; } | sha256sum | cut -c1-12)

$(GENERATORS) $(TOOLS)/golangci-lint $(TOOLS)/nfpm: $(TOOLS)/%: .ci/tools.mod .ci/tools.sum
	@mkdir -p $(TOOLS)
	@kept=$(TOOLS_CACHE)/$*; [ -x $$kept ] || { echo "building $*"; $(GO) build -buildvcs=false -ldflags=-w -modfile=$(modfile) -o $$kept $(tool_$*); } \
	  && cp $$kept $@

# These are built with the dependencies that their own go.mod names.
tool_gotestsum := gotest.tools/gotestsum@v1.13.0
tool_go-licenses := github.com/google/go-licenses/v2@v2.0.1
tool_cyclonedx-gomod := github.com/CycloneDX/cyclonedx-gomod/cmd/cyclonedx-gomod@v1.10.0
tool_govulncheck := golang.org/x/vuln/cmd/govulncheck@v1.10.0

$(addprefix $(TOOLS)/,gotestsum go-licenses cyclonedx-gomod govulncheck): $(TOOLS)/%: Makefile
	@mkdir -p $(TOOLS)
	@kept=$(TOOLS_CACHE)/$(notdir $(tool_$*)); [ -x $$kept/$* ] || { echo "building $*"; GOBIN=$$kept $(GO) install $(tool_$*); } \
	  && cp -f $$kept/$* $@

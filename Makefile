# Shortcuts for the scripts in scripts/ and for CMake. `make help` lists the targets.
PREFIX ?= /usr/local
DATA ?= ./data
LISTEN ?= 127.0.0.1:8080
FUZZ_SECONDS ?= 60
export FUZZ_SECONDS
# The Node and npm that scripts/setup.sh installs take precedence over the system's.
export PATH := $(CURDIR)/build/deps/bin:$(PATH)
# OPTIMIZE=1 makes build, run, demo, cluster, test, bench, bench-page, package and install use the server that is
# optimized with a profile, as in a release. See scripts/optimize.sh.
PRESET := release
ifeq ($(OPTIMIZE),1)
PRESET := optimized
export KALAMDB_BUILD := build/optimized
endif
# These targets use what they have built, even if the environment names another build for the tests.
cluster bench bench-page package: export KALAMDB_BUILD := build/$(PRESET)

.PHONY: help setup build run demo cluster debug check test test-long qualify test-sanitize sdk generate docs docs-serve \
    bench bench-page fuzz coverage fmt package release test-packages test-chart install clean

help: ## list the targets
	@sed -nE 's/^([a-z-]+):.*## (.*)/\1              \2/p' $(firstword $(MAKEFILE_LIST)) | sed -E 's/^(.{14}) */  make \1 /'

setup: ## install the missing build dependencies
	@scripts/setup.sh

build: setup ## build kalamdb-server, kalam and lib/libkalamdb.so in build/release; OPTIMIZE=1 builds a faster server in build/optimized
	@scripts/build.sh $(PRESET) kalamdb-server kalam libkalamdb

run: build ## build, then serve on LISTEN (127.0.0.1:8080) with the data in DATA (./data)
	@exec build/$(PRESET)/kalamdb-server --data $(DATA) --listen $(LISTEN)

demo: build ## build, then run the team chat with sample accounts in build/demo; its database uses the port of LISTEN
	@[ -d build/demo ] || build/$(PRESET)/kalam init --template team-chat build/demo >/dev/null
	@cd build/demo && exec ../$(PRESET)/kalam dev --port $(lastword $(subst :, ,$(LISTEN)))

cluster: build ## build, then run a cluster of three servers on ports 8080 to 8082, with the data in data/cluster
	@RAFT_GROUPS=$(GROUPS) exec scripts/cluster.sh

debug: ## build without optimization, then load the test server into gdb; accepts DATA and LISTEN
	@scripts/setup.sh debug
	@scripts/build.sh debug test-server kalam
	@exec gdb -q -x scripts/gdb.txt --args build/debug/tests/kalamdb-server --data $(DATA) --listen $(LISTEN)

check: ## run the static checks: formatting, code rules, types, layering, prose and linters
	@scripts/setup.sh test check
	@scripts/build.sh release kalamdb-server kalam libkalamdb
	@node_modules/.bin/tsx scripts/check.ts

test: ## build, then run the checks and the tests; ONLY='it/backup sql/' selects some
	@scripts/setup.sh test check
	@scripts/build.sh release
	@[ $(PRESET) = release ] || scripts/build.sh $(PRESET)
	@scripts/test.sh $(ONLY)

test-long: ## run the long tests; MINUTES=20 rotates through them; accepts ONLY=clients and LIST=1
qualify: ## run the tests that a release needs, resuming an earlier run of this commit; accepts ONLY and LIST=1
test-long qualify:
	@scripts/setup.sh test check
	@scripts/build.sh release $(if $(LIST),help >/dev/null)
	@scripts/test-long.sh $(if $(filter qualify,$@),--qualify) $(if $(LIST),--list) $(MINUTES:%=--minutes %) $(ONLY)

test-sanitize: ## run the unit tests and a rotating share of the others under ASan, UBSan and TSan; accepts ONLY
	@scripts/setup.sh test
	@scripts/test-sanitize.sh $(ONLY)

sdk: ## build the SDK's npm packages and its Python wheel in build/sdk
	@scripts/setup.sh sdk
	@node_modules/.bin/tsx sdk/build.ts
	@build/deps/bin/node sdk/python/wheel.mjs build/sdk

generate: ## regenerate the SDK's types, the OpenAPI description, the reference pages and the benchmarks page
	@scripts/setup.sh test
	@node_modules/.bin/tsx scripts/generate.ts

docs: ## build the documentation site in build/docs
	@scripts/setup.sh docs
	@docs/node_modules/.bin/vitepress build docs

docs-serve: docs ## build the documentation site, and serve it on port 4173
	@exec docs/node_modules/.bin/vitepress preview docs

bench: ## run the benchmark NAME with the options ARGS (see bench/README.md); AGAINST=commit compares two builds
	@scripts/bench.sh $(if $(AGAINST),'--against=$(AGAINST)') $(if $(ROUNDS),'--rounds=$(ROUNDS)') \
	    $(if $(CHECK),'--check=$(CHECK)') '$(NAME)' $(ARGS)

bench-page: ## measure and update the benchmarks page, resuming an incomplete run; ONLY=chat repeats a part
	@scripts/bench.sh page $(ONLY)

fuzz: ## run each fuzz target for FUZZ_SECONDS (60); FUZZ=name selects one
	@scripts/setup.sh fuzz
	@scripts/fuzz.sh

coverage: ## run the tests with gcov's counters, and write a report to build/coverage/report; accepts ONLY
	@scripts/setup.sh test coverage
	@scripts/coverage.sh $(ONLY)

fmt: ## format C with clang-format, TypeScript with Biome, and Python with ruff
	@scripts/setup.sh test check
	@scripts/fmt.sh
	@node_modules/.bin/biome check --write
	@git ls-files --cached --others --exclude-standard '*.py' | xargs build/deps/clients/python-sdk/bin/python -m ruff format

package: build ## build a .deb, a tarball and a container image in build/package; WHAT=deb selects one
	@scripts/setup.sh package
	@scripts/package.sh $(WHAT)

release: setup ## build all files of a release, with their checksums, in build/dist; needs Debian 12 and root
	@node_modules/.bin/tsx scripts/check.ts version
	@scripts/setup.sh package
	@$(MAKE) --no-print-directory package OPTIMIZE=1 WHAT=release

test-packages: ## test the last `make release`, and the commands in docs/operating, on new machines; needs root
	@[ -e build/dist/SHA256SUMS ] || $(MAKE) release
	@scripts/setup.sh package containers
	@scripts/test-packages.sh
	@scripts/test-pages.sh

test-chart: ## test the Helm chart against a Kubernetes control plane; needs root and micromamba
	@scripts/setup.sh test
	@scripts/build.sh release
	@scripts/test-chart.sh

install: build ## install into PREFIX (/usr/local), under DESTDIR if that is set
	@DESTDIR=$(DESTDIR) cmake --install build/$(PRESET) --prefix $(PREFIX)

clean: ## remove the compiled output, but keep build/deps and the data
	@rm -rf build/release build/debug build/asan build/tsan build/fuzz build/coverage build/dist \
	    build/instrumented build/profiled build/optimized

# Shortcuts; the work is in scripts/ and CMake. `make help` lists the targets.
PREFIX ?= /usr/local
DATA ?= ./data
LISTEN ?= 127.0.0.1:8080
FUZZ_SECONDS ?= 60
export FUZZ_SECONDS
# The Node and npm that scripts/setup.sh installs come before those of the machine.
export PATH := $(CURDIR)/build/deps/bin:$(PATH)

.PHONY: help setup build run cluster debug check test test-long test-sanitize sdk bench fuzz fmt package test-packages \
    install clean

help: ## print the targets
	@sed -nE 's/^([a-z-]+):.*## (.*)/\1              \2/p' $(firstword $(MAKEFILE_LIST)) | sed -E 's/^(.{14}) */  make \1 /'

setup: ## install what building needs and is missing
	@scripts/setup.sh

build: setup ## build/release/kalamdb-server and build/release/kalam
	@scripts/build.sh release kalamdb-server kalam

run: build ## build, then serve on LISTEN (127.0.0.1:8080) with the data in DATA (./data)
	@exec build/release/kalamdb-server --data $(DATA) --listen $(LISTEN)

cluster: build ## build, then three servers that are one database, on ports 8080 to 8082; what they have stays in data/cluster
	@exec scripts/cluster.sh

debug: ## a build without optimisation, with fault points, served under gdb; DATA and LISTEN as for run
	@scripts/setup.sh debug
	@scripts/build.sh debug test-server kalam
	@exec gdb -q -x scripts/gdb.txt --args build/debug/tests/kalamdb-server --data $(DATA) --listen $(LISTEN)

check: ## format, rules, types, folders' order and faults in what changed, without running anything
	@scripts/setup.sh test check
	@scripts/build.sh release kalamdb-server kalam
	@node_modules/.bin/tsx scripts/check.ts

test: ## build, then run the checks and the tests; ONLY='it/backup sql/' selects some
	@scripts/setup.sh test check
	@scripts/build.sh release
	@scripts/test.sh $(ONLY)

test-long: ## new seeds, full sizes, timing, drivers, fuzzing and a fresh machine, in hours; ONLY=clients selects a stage
	@scripts/setup.sh test check
	@scripts/build.sh release
	@scripts/test-long.sh $(ONLY)

test-sanitize: ## the unit tests and a rotating share of the others under ASan, UBSan and TSan; ONLY as for test
	@scripts/setup.sh test
	@scripts/test-sanitize.sh $(ONLY)

sdk: ## the npm packages of the SDK, in build/sdk, ready for npm pack
	@scripts/setup.sh test
	@node_modules/.bin/tsx sdk/build.ts

bench: ## run a benchmark and its peers; NAME=live selects one (see bench/README.md), and ARGS passes options
	@scripts/bench.sh '$(NAME)' $(ARGS)

fuzz: ## each fuzz target for FUZZ_SECONDS (60); FUZZ=name runs one
	@scripts/setup.sh fuzz
	@scripts/fuzz.sh

fmt: ## clang-format all C files
	@scripts/setup.sh check
	@scripts/fmt.sh

package: build ## a .deb, a tarball and an image in build/package; WHAT=deb makes one
	@scripts/setup.sh package
	@scripts/package.sh $(WHAT)

test-packages: package ## try them, and what docs/operating says, on fresh machines of Debian 12; as root
	@scripts/test-packages.sh
	@scripts/test-pages.sh

install: build ## into PREFIX (/usr/local), below DESTDIR when that is set
	@DESTDIR=$(DESTDIR) cmake --install build/release --prefix $(PREFIX)

clean: ## remove what was built; build/deps and data stay
	@rm -rf build/release build/debug build/asan build/tsan build/fuzz

# Shortcuts; the work is in scripts/ and CMake. `make help` lists the targets.
PREFIX ?= /usr/local
DATA ?= ./data
LISTEN ?= 127.0.0.1:8080
FUZZ_SECONDS ?= 60
SOAK_SECONDS ?= 3600
export FUZZ_SECONDS

.PHONY: help setup build run cluster debug check test test-clients sdk bench-build bench bench-live bench-cold bench-topics bench-standing bench-streams bench-search bench-policies bench-history bench-pgwire bench-queries fuzz soak soak-cluster asan tsan fmt package test-packages install clean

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

test: ## install what tests need and is missing, build, then check and all tests; ends with "N passed, N failed"
	@scripts/setup.sh test check
	@scripts/setup-clients.sh node python mcp mcp-python mcp-python1 durable-streams
	@scripts/build.sh release
	@scripts/test.sh

test-clients: build ## PostgreSQL's drivers and tools, from their registries; `make test` has the quick ones
	@scripts/setup.sh test
	@scripts/setup-clients.sh
	@scripts/test.sh clients slow-clients

sdk: ## the npm packages of the SDK, in build/sdk, ready for npm pack
	@scripts/setup.sh test
	@node_modules/.bin/tsx sdk/build.ts

bench-build:
	@scripts/setup.sh bench
	@scripts/build.sh release kalamdb-server kalam bench/all unit_sql_test_plan

bench: bench-build ## build, then the benchmarks, with their peers in the same run
	@scripts/bench.sh

bench-live: bench-build ## the same for live queries
	@scripts/bench.sh --live

bench-cold: bench-build ## the same for archived rows
	@scripts/bench.sh --cold

bench-topics: bench-build ## topics beside Redis Streams
	@scripts/setup.sh test
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/topics.ts

bench-streams: bench-build ## durable streams beside the protocol's reference server
	@scripts/setup-clients.sh durable-streams
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/streams.ts

bench-standing: build ## what 100,000 standing queries cost an INSERT
	@scripts/setup.sh test
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/standing.ts

bench-search: bench-build ## search by meaning beside a bare scan, by word beside PostgreSQL
	@scripts/setup.sh test
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/search.ts
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/search_text.ts

bench-policies: bench-build ## what row-level security costs, beside PostgreSQL with the same policies
	@scripts/setup.sh test
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/policies.ts

bench-history: bench-build ## what HISTORY costs, beside PostgreSQL with a trigger, and how long UNDO takes
	@scripts/setup.sh test
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/history.ts

bench-pgwire: bench-build ## pgbench -S and -N with 64 clients, beside PostgreSQL
	@scripts/setup.sh test
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/pgwire.ts

bench-queries: build ## statements from a grammar and a new seed, beside PostgreSQL; ARGS=--help
	@scripts/setup.sh test
	@scripts/setup-clients.sh prisma
	@KALAMDB_BUILD=build/release node_modules/.bin/tsx bench/queries/main.ts $(ARGS)

fuzz: ## each fuzz target for FUZZ_SECONDS (60); FUZZ=name runs one
	@scripts/setup.sh fuzz
	@scripts/fuzz.sh

soak: build ## random statements for SOAK_SECONDS (3600), simulated clusters, a chat whose server is stopped and killed
	@scripts/setup.sh test
	@scripts/build.sh release sim
	@build/release/tests/sim/sim --seconds $$(($(SOAK_SECONDS) / 20))
	@KL_IT_SEED=random KL_POLICY_STATEMENTS=20000 node_modules/.bin/tsx --test tests/it/policies_postgres.test.ts
	@KL_IT_SEED=random KL_IT_NODES=3 KL_POLICY_STATEMENTS=5000 node_modules/.bin/tsx --test \
	    tests/it/policies_postgres.test.ts tests/it/policies_canary.test.ts
	@KL_IT_SEED=random KL_WIRE_STATEMENTS=20000 node_modules/.bin/tsx --test tests/it/pg_random.test.ts
	@KL_IT_SEED=random KL_WAYS_STATEMENTS=30000 node_modules/.bin/tsx --test tests/it/postgres_ways.test.ts
	@KL_IT_SEED=random KL_HISTORIES=100000 node_modules/.bin/tsx --test tests/it/history_model.test.ts
	@KL_IT_SEED=random KL_IT_NODES=3 KL_HISTORIES=20000 node_modules/.bin/tsx --test \
	    tests/it/history_model.test.ts tests/it/undo.test.ts
	@KL_IT_SCALE=20 node_modules/.bin/tsx --test tests/it/policies_live.test.ts
	@KL_IT_SCALE=20 node_modules/.bin/tsx --test tests/it/durable_streams.test.ts
	@KL_IT_SCALE=30 node_modules/.bin/tsx --test tests/it/standing_model.test.ts
	@KL_SOAK_SECONDS=$(SOAK_SECONDS) node_modules/.bin/tsx --test tests/it/soak.test.ts sdk/test/chat_restarts.test.ts

soak-cluster: ## the tests of a cluster at full size: an hour or two, and 50 GB of disk; as root, for small disks
	@scripts/setup.sh test
	@scripts/build.sh release
	@KL_CLUSTER_FULL=1 TEST_JOBS=1 SUITE_SECONDS=7200 IT=cluster_ scripts/test.sh it sdk

asan: ## all tests under the address and undefined-behaviour sanitizers
	@scripts/setup.sh test
	@scripts/build.sh asan
	@KALAMDB_BUILD=build/asan scripts/test-sanitized.sh

tsan: ## all tests under the thread sanitizer
	@scripts/setup.sh test
	@scripts/build.sh tsan
	@KALAMDB_BUILD=build/tsan scripts/test-sanitized.sh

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

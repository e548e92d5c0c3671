#!/usr/bin/env bash
# Runs the jobs that `make test` omits against build/release, and records their results. It does not build the server.
# `scripts/test-long.sh --help` lists the options.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH=$PWD/build/deps/bin:$PATH
exec node_modules/.bin/tsx tests/runner/long.ts "$@"

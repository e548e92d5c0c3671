#!/usr/bin/env bash
# Runs tests against the build in $KALAMDB_BUILD (build/release), with the pinned Node. It builds nothing.
# `scripts/test.sh --help` lists the options.
set -euo pipefail
cd "$(dirname "$0")/.."
export PATH=$PWD/build/deps/bin:$PATH
exec node_modules/.bin/tsx tests/runner/main.ts "$@"

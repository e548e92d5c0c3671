#!/usr/bin/env bash
# test-regress.sh [--show] [--rejected] [--record] [FILE...]: runs PostgreSQL's regression suite against the build in
# $KALAMDB_BUILD (build/release). It downloads the suite, but builds nothing. See tests/regress/README.md.
set -euo pipefail
cd "$(dirname "$0")/.."
[ -d build/deps/regress ] || scripts/setup.sh test regress
export PATH=$PWD/build/deps/bin:$PATH
exec node_modules/.bin/tsx tests/regress/main.ts "$@"

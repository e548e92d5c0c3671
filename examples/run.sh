#!/bin/sh
# run.sh FILE: runs an example's TypeScript program with the pinned Node and tsx, and installs them if they are missing.
# FILE is relative to the root of the repository.
set -e
cd "$(dirname "$0")/.."
scripts/setup.sh sdk
export PATH="$PWD/build/deps/bin:$PATH"
exec node_modules/.bin/tsx "$@"

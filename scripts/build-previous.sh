#!/usr/bin/env bash
# Builds the server of the oldest version that this one must upgrade from, and prints its path. The source comes from
# the repository's history, and the libraries are those of build/deps.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=2934828d
source=$PWD/build/previous/$commit
if [ ! -x "$source/build/debug/kalamdb-server" ]; then
    mkdir -p "$source/build"
    git archive "$commit" | tar -x -C "$source"
    ln -sfn "$PWD/build/deps" "$source/build/deps"
    ln -sfn "$PWD/build/deps/ui/node_modules" "$source/ui/node_modules"
    (cd "$source" && cmake --preset debug -DCMAKE_C_FLAGS_DEBUG=-O0 && ninja -C build/debug kalamdb-server) >&2
fi
echo "$source/build/debug/kalamdb-server"

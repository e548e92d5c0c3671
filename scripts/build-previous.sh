#!/usr/bin/env bash
# Builds the server of the oldest version that this one must upgrade from, and prints its path. The source comes from
# the repository's history, and the libraries are those of build/deps. That version also needs libh2o, so it can be
# built only on Debian 12.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=2934828d
source=$PWD/build/previous/$commit
if [ ! -x "$source/build/debug/kalamdb-server" ]; then
    if ! grep -qx VERSION_CODENAME=bookworm /etc/os-release; then
        echo "the previous version can be built only on Debian 12" >&2
        exit 1
    fi
    mkdir -p "$source/build"
    echo libh2o-dev >"$source/build/packages.txt"
    scripts/install-packages.sh "$source/build/packages.txt" >&2
    git archive "$commit" | tar -x -C "$source"
    ln -sfn "$PWD/build/deps" "$source/build/deps"
    ln -sfn "$PWD/build/deps/ui/node_modules" "$source/ui/node_modules"
    (cd "$source" && cmake --preset debug -DCMAKE_C_FLAGS_DEBUG=-O0 && ninja -C build/debug kalamdb-server) >&2
fi
echo "$source/build/debug/kalamdb-server"

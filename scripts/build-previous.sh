#!/usr/bin/env bash
# build-previous.sh: builds the previous release from the git history into build/previous, unless that is done, and
# prints the directory. It has that version's sources, and its programs in build/release. If KALAMDB_PREVIOUS names such
# a directory, the script builds nothing.
set -euo pipefail
cd "$(dirname "$0")/.."
commit=c5d27d321 # version 0.1.0
dir=${KALAMDB_PREVIOUS:-$PWD/build/previous/$commit}

if [ -z "${KALAMDB_PREVIOUS:-}" ] && [ ! -e "$dir/built" ]; then
    if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
        echo "the history lacks commit $commit: run 'git fetch --unshallow', or set KALAMDB_PREVIOUS" >&2
        exit 1
    fi
    mkdir -p "$dir"
    git archive "$commit" | tar -xC "$dir"
    "$dir/scripts/build.sh" release kalamdb-server kalam >&2
    touch "$dir/built"
fi
if [ ! -x "$dir/build/release/kalamdb-server" ]; then
    echo "$dir has no build/release/kalamdb-server: run 'make build' there" >&2
    exit 1
fi
realpath "$dir"

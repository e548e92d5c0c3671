#!/usr/bin/env bash
# build-previous.sh [RELEASE...]: builds earlier releases from the git history, unless that is done, and prints their
# directories. Each has that version's sources, and its programs in build/release. A release is `previous`,
# `baseline` or any commit. The default is the first two. They are kept in KALAMDB_PREVIOUS, or else in build/previous.
set -euo pipefail
cd "$(dirname "$0")/.."
declare -A commits=(
    [previous]=e65e7d34e # version 0.3.0
    [baseline]=c5d27d321 # version 0.1.0
)
[ $# -gt 0 ] || set -- previous baseline

for release in "$@"; do
    commit=${commits[$release]:-$(git rev-parse --verify --short=9 --end-of-options "$release^{commit}")}
    dir=${KALAMDB_PREVIOUS:-$PWD/build/previous}/$commit
    if [ ! -e "$dir/built" ]; then
        if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
            echo "the history lacks commit $commit: run 'git fetch --unshallow'" >&2
            exit 1
        fi
        mkdir -p "$dir"
        git archive "$commit" | tar -xC "$dir"
        "$dir/scripts/build.sh" release kalamdb-server kalam >&2
        touch "$dir/built"
    fi
    realpath "$dir"
done

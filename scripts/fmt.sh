#!/usr/bin/env bash
# Formats the given C files, or all tracked ones. With --check, only reports the files that are not formatted.
set -euo pipefail
cd "$(dirname "$0")/.."
options=(-i)
if [ "${1:-}" = --check ]; then
    options=(--dry-run -Werror)
    shift
fi
if [ $# -eq 0 ]; then
    mapfile -t files < <(git ls-files '*.c' '*.cc' '*.h')
    set -- "${files[@]}"
fi
for file in "$@"; do
    if [[ ! $file =~ \.(c|cc|h)$ ]]; then
        echo "$file is not a C file: format TypeScript with 'node_modules/.bin/biome check --write FILE...'" >&2
        exit 2
    fi
done
exec clang-format "${options[@]}" "$@"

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
exec clang-format "${options[@]}" "$@"

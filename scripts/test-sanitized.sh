#!/usr/bin/env bash
# scripts/test.sh with the sanitizers of $KALAMDB_BUILD made strict: the first finding ends the program that has it.
set -euo pipefail
cd "$(dirname "$0")/.."
export ASAN_OPTIONS=${ASAN_OPTIONS:-detect_leaks=1:detect_stack_use_after_return=1:strict_string_checks=1}
export UBSAN_OPTIONS=${UBSAN_OPTIONS:-print_stacktrace=1:halt_on_error=1}
tsan=halt_on_error=1:second_deadlock_stack=1:suppressions=$PWD/scripts/tsan-suppressions.txt
export TSAN_OPTIONS=${TSAN_OPTIONS:-$tsan}
export TEST_JOBS=${TEST_JOBS:-1} # everything is slow enough as it is
[ $# -gt 0 ] || set -- unit it sql
exec scripts/test.sh "$@"

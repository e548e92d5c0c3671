#!/usr/bin/env bash
# with-sanitizer-options.sh COMMAND...: runs a command with the options of ASan, UBSan and TSan that the tests use. A
# program then aborts at its first report. A variable that is already set keeps its value.
set -euo pipefail
suppressions=$(realpath "$(dirname "$0")")/tsan-suppressions.txt
export ASAN_OPTIONS=${ASAN_OPTIONS:-detect_leaks=1:detect_stack_use_after_return=1:strict_string_checks=1}
export UBSAN_OPTIONS=${UBSAN_OPTIONS:-print_stacktrace=1:halt_on_error=1}
export TSAN_OPTIONS=${TSAN_OPTIONS:-halt_on_error=1:second_deadlock_stack=1:suppressions=$suppressions}
exec "$@"

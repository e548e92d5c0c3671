#!/usr/bin/env bash
# coverage.sh [PATTERN...]: builds the project with gcov's counters, runs tests on that build, and reports which lines
# of src/ they executed. There is no threshold: the report is for finding untested files. TARGETS limits the build.
#
# A process writes its counters when it exits, so the report omits the work of servers that a test kills.
set -euo pipefail
cd "$(dirname "$0")/.."
build=build/coverage

read -ra targets <<<"${TARGETS:-}"
scripts/build.sh coverage "${targets[@]}"
find $build -name '*.gcda' -delete

[ $# -gt 0 ] || set -- unit/ fuzz/ sql/ it/
status=0
KALAMDB_BUILD=$build scripts/test.sh --timeout 1800 "$@" || status=1

# gcovr 5 rejects some output of newer compilers, and the report is still useful without those lines.
mkdir -p $build/report
gcovr -j "$(nproc)" --root . --filter src/ --gcov-ignore-parse-errors --sort-percentage --print-summary \
    --txt $build/report/files.txt --html-details $build/report/index.html $build
echo "The report is $build/report/index.html"
exit "$status"

#!/usr/bin/env bash
# test-sanitize.sh [PATTERN...]: builds the project with AddressSanitizer and UndefinedBehaviorSanitizer, then with
# ThreadSanitizer, and runs tests on each build. A program aborts at its first sanitizer report.
#
# Without a pattern, it runs all unit tests and fuzz corpora, and one twelfth of the tests that need a server. Each
# commit selects the next twelfth. SHARE=1/1 runs all of them, and SANITIZERS=asan or tsan selects one build.
# SANITIZERS=fuzz uses the build of the fuzzers, which also has ASan and UBSan.
set -euo pipefail
cd "$(dirname "$0")/.."

if [ $# -eq 0 ]; then
    share=${SHARE:-$(($(git rev-list --count HEAD) % 12 + 1))/12}
    echo "SHARE=$share"
    set -- --share "$share" unit/ fuzz/ sql/ it/
fi
status=0
for preset in ${SANITIZERS:-asan tsan}; do
    scripts/build.sh "$preset"
    KALAMDB_BUILD=build/$preset scripts/with-sanitizer-options.sh \
        scripts/test.sh --jobs "$(nproc)" --timeout 1800 "$@" || status=1
done
exit "$status"

#!/usr/bin/env bash
# Runs each libFuzzer target for FUZZ_SECONDS (60), starting from its corpus in tests/fuzz/corpus. FUZZ=toml selects one
# target. New inputs are kept in build/fuzz/corpus. An input that causes a failure is written to build/fuzz/artifacts;
# copy it to tests/fuzz/corpus/<name> when you commit the fix.
set -euo pipefail
cd "$(dirname "$0")/.."
mkdir -p build
exec 9<build
flock 9 # several instances of this script can run at once, but only one of Ninja
scripts/build.sh fuzz help >/dev/null # only configures the build
mapfile -t targets < <(ninja -C build/fuzz -t targets all | sed -nE 's/^(fuzz_[a-z0-9_]+): phony$/\1/p' |
    grep -E "^fuzz_${FUZZ:-.*}\$")
if [ ${#targets[@]} -eq 0 ]; then
    echo "no fuzz target matches \"${FUZZ:-}\"" >&2
    exit 1
fi
scripts/build.sh fuzz "${targets[@]}"
exec 9<&-
failed=()
for target in "${targets[@]}"; do
    name=${target#fuzz_}
    mkdir -p "build/fuzz/corpus/$name" build/fuzz/artifacts "tests/fuzz/corpus/$name"
    echo "== $target for ${FUZZ_SECONDS:-60} s"
    "build/fuzz/tests/fuzz/$target" -max_total_time="${FUZZ_SECONDS:-60}" -seed="${KL_IT_SEED:-0}" \
        -rss_limit_mb=2048 -timeout=10 -print_final_stats=1 -verbosity=0 \
        -artifact_prefix="build/fuzz/artifacts/$name-" "build/fuzz/corpus/$name" "tests/fuzz/corpus/$name" ||
        failed+=("$name")
done
if [ ${#failed[@]} -gt 0 ]; then
    echo "failed: ${failed[*]}; the failing inputs are in build/fuzz/artifacts" >&2
    exit 1
fi
echo "${#targets[@]} fuzz targets ran without a failure"

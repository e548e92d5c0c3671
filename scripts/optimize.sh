#!/usr/bin/env bash
# optimize.sh: creates build/profiled/server.o, the server's code after profile-guided and link-time optimization.
# `scripts/build.sh optimized` runs this script, and links its programs with that object. See cmake/profile.cmake.
#
# A step is repeated only if its input has changed, so the script resumes after a failure. Any change of the server or
# of the training needs a new profile, and all files are then compiled again.
set -euo pipefail
cd "$(dirname "$0")/.."
instrumented=build/instrumented
profiled=build/profiled
stamp=$profiled/trained # the hashes of the server and the training that have produced the profile

fail() {
    echo "The optimized build has failed: $*" >&2
    exit 1
}

# Fails unless the profile covers the features. In each of these directories, an idle server runs fewer than 30
# functions, and the training runs more than 100.
check_profile() {
    local directory executed
    for directory in live parquet pgwire topic_log; do
        executed=$(find "$instrumented/src/$directory" -name '*.gcda' -exec gcov-dump {} + |
            awk '/COUNTERS arcs/ && !/all zero/ { n++ } END { print n + 0 }')
        [ "$executed" -ge 60 ] || fail "the profile has counts for only $executed functions of src/$directory"
    done
}

train() {
    rm -f $stamp
    find $instrumented -name '*.gcda' -delete
    # The variables of the tests must not change the training.
    env -i PATH="$PWD/build/deps/bin:$PATH" TMPDIR="${TMPDIR:-/tmp}" \
        node --import tsx scripts/training/main.ts $instrumented/kalamdb-server ||
        fail "the training did not complete"
    check_profile

    # GCC looks for a file's profile beside its object. Ninja does not know that the object depends on it.
    mkdir -p $profiled
    find $profiled \( -name '*.gcda' -o -name '*.o' \) -delete
    (cd $instrumented && find src -name '*.gcda' -exec cp --parents -t "$OLDPWD/$profiled" {} +)
}

echo "Optimizing, step 1 of 3: building an instrumented server"
scripts/build.sh instrumented kalamdb-server

echo "Optimizing, step 2 of 3: recording a profile"
inputs=$(sha256sum $instrumented/kalamdb-server scripts/training/*)
if [ "$(cat $stamp 2>/dev/null)" != "$inputs" ]; then
    train
    echo "$inputs" >$stamp
fi

echo "Optimizing, step 3 of 3: compiling the server with the profile"
scripts/build.sh profiled server-object
# GCC silently ignores a profile that it cannot match, and then finds no hot code.
readelf --sections --wide $profiled/server.o | grep -F .text.hot >/dev/null ||
    fail "the compiler has not used the profile"

#!/usr/bin/env bash
# test-long.sh [STAGE...]: runs the tests that `make test` leaves out, or only the named stages. It continues after a
# failure and ends with one line for each stage. tests/README.md describes the stages.
set -uo pipefail
cd "$(dirname "$0")/.." || exit
stages=(suite sharding regress clients scenarios simulator models checkers cluster fuzz fresh)

stage_suite() {
    scripts/test.sh --long sql/ it/ encrypted/ sdk/ ui/ unit/ sim/
}
stage_sharding() {
    scripts/test.sh --long sharded/ moving/
}
stage_regress() {
    scripts/test-regress.sh
}
stage_clients() {
    scripts/setup-clients.sh && scripts/test.sh --long clients/
}
stage_scenarios() {
    scripts/setup-clients.sh prometheus && scripts/test.sh --long long/
}
stage_simulator() {
    build/release/tests/sim/sim --seconds 300
}
stage_models() {
    KL_IT_NODES=3 scripts/test.sh --long 'it/(policies/postgres|policies/canary|history/model|history/undo)$'
}
stage_checkers() {
    KL_IT_NODES=3 scripts/test.sh --long 'it/transactions/(races|list_append|schedules)$' 'long/(isolation|sqlsmith)$'
}
stage_cluster() {
    KL_IT_SCALE=100 scripts/test.sh --long --jobs 1 it/cluster/ sdk/cluster_
}
stage_fuzz() {
    scripts/setup.sh fuzz && scripts/fuzz.sh
}
stage_fresh() {
    scripts/test-fresh-machine.sh
}

[ $# -gt 0 ] || set -- "${stages[@]}"
for stage in "$@"; do
    if ! declare -F "stage_$stage" >/dev/null; then
        echo "unknown stage \"$stage\": the stages are ${stages[*]}" >&2
        exit 2
    fi
done
status=0
summary=()
for stage in "$@"; do
    echo "== $stage"
    began=$SECONDS
    result=ok
    "stage_$stage" || { result=FAIL && status=1; }
    summary+=("$(printf '%-4s %-10s %5d s' "$result" "$stage" $((SECONDS - began)))")
done
printf '%s\n' "${summary[@]}"
exit "$status"

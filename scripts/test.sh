#!/usr/bin/env bash
# Runs scripts/check.ts, then every test against the build in $KALAMDB_BUILD (build/release): unit tests and fuzz
# corpora with ctest; with node:test the black-box tests tests/it/*.test.ts, those of PostgreSQL's drivers,
# tests/clients/*.test.ts, of the SDK, sdk/test/*.test.ts, and of the Admin UI, ui/test/*.test.ts; the SQL files of
# tests/sql with tests/sql/run.ts.
#
# Shows what each suite prints, then one line for each, and ends with "N passed, N failed". Exits with 1 when something
# failed or when nothing ran. A suite that ends badly without having counted a failure is one failure.
#
# Files wait about as much as they compute, so they run side by side: TEST_JOBS of them, one more than there are cores.
# Those that assert how long something takes have a line that begins with "// Runs alone", and come last, one by one.
#
# A file that fails is run once more, alone. When it passes then, it counts as passed and the summary names it as flaky:
# such a test, or what it tests, has a fault that shows now and then, and is to be mended first.
#
#   scripts/test.sh            everything
#   scripts/test.sh unit it    only these suites (check, unit, it, clients, sdk, ui, sql; slow-clients if named)
#   IT=resume scripts/test.sh it   only the files of tests/it whose name holds "resume"; the same for sdk and ui
set -uo pipefail
cd "$(dirname "$0")/.." || exit

build=$(realpath -m "${KALAMDB_BUILD:-build/release}")
export KALAMDB_BUILD=$build
suite_seconds=${SUITE_SECONDS:-1200}
test_jobs=${TEST_JOBS:-$(($(nproc) + 1))}
sql=tests/sql/run.ts
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT

passed=0
failed=0
summary=()
flaky=()
# count NAME PASSED FAILED STATUS: adds one suite up.
count() {
    local name=$1 ok=${2:-0} bad=${3:-0} status=$4
    if [ "$bad" -eq 0 ] && { [ "$status" -ne 0 ] || [ "$ok" -eq 0 ]; }; then
        bad=1
        name="$name (ended with status $status after $ok tests)"
    fi
    passed=$((passed + ok))
    failed=$((failed + bad))
    summary+=("$(printf '%6d passed %4d failed  %s' "$ok" "$bad" "$name")")
}

run_check() {
    local status last
    echo "== scripts/check.ts"
    timeout "$suite_seconds" node_modules/.bin/tsx scripts/check.ts 2>&1 | tee "$work/check"
    status=${PIPESTATUS[0]}
    last=$(tail -n 1 "$work/check" | grep -E '^[0-9]+ passed, [0-9]+ failed$')
    count "check" "$(echo "$last" | cut -d' ' -f1)" "$(echo "$last" | cut -d' ' -f3)" "$status"
}

# ctest keeps the failures of its last run as "NUMBER:NAME".
run_failed_units() {
    local list=$build/Testing/Temporary/LastTestsFailed.log status
    sort "$list" >"$work/units-failed"
    echo "== once more, one by one"
    timeout "$suite_seconds" ctest --test-dir "$build" --rerun-failed --output-on-failure 2>&1
    status=$?
    { [ "$status" -eq 0 ] || cat "$list"; } | sort >"$work/units-failed-again"
    mapfile -t -O "${#flaky[@]}" flaky < <(comm -23 "$work/units-failed" "$work/units-failed-again" | cut -d: -f2)
    return "$status"
}

run_unit() {
    local status total bad
    timeout "$suite_seconds" ctest --test-dir "$build" --no-tests=error --output-on-failure -j "$(nproc)" 2>&1 |
        tee "$work/unit"
    status=${PIPESTATUS[0]}
    # "97% tests passed, 1 tests failed out of 40"
    bad=$(sed -nE 's/^[0-9]+% tests passed, ([0-9]+) tests? failed out of [0-9]+$/\1/p' "$work/unit")
    if [ "${bad:-0}" -gt 0 ]; then
        run_failed_units
        status=$?
        bad=$(wc -l <"$work/units-failed-again")
    fi
    total=$(sed -nE 's/^[0-9]+% tests passed, [0-9]+ tests? failed out of ([0-9]+)$/\1/p' "$work/unit")
    count "unit" "$((${total:-0} - ${bad:-0}))" "${bad:-0}" "$status"
}

# Where a run of this file leaves what it printed; beside it are .status and .tap.
output_of() { echo "$work/${1//\//_}"; }

# One run of a file. What it printed is shown at its end, in one piece.
try_file() {
    local file=$1 out began=$SECONDS
    out=$(output_of "$file")
    local args=(--test --test-reporter=spec --test-reporter-destination=stdout --test-reporter=tap
        --test-reporter-destination="$out.tap" "$file")
    [ "$file" != "$sql" ] || args=("$file" --again)
    : >"$out.tap"
    timeout "$suite_seconds" node_modules/.bin/tsx "${args[@]}" >"$out" 2>&1
    echo $? >"$out.status"
    { flock 9 && echo "== $file, $((SECONDS - began)) s" && cat "$out"; } 9>"$work/lock"
}

try_side_by_side() {
    local file
    for file in "$@"; do
        while [ "$(jobs -pr | wc -l)" -ge "$test_jobs" ]; do
            wait -n
        done
        try_file "$file" &
    done
    wait
}

# The figure of one line of a TAP summary ("# pass 12"), 0 when it never came to one.
tap_figure() {
    local n
    n=$(sed -nE "s/^# $2 ([0-9]+)\$/\1/p" "$1" | tail -n 1)
    echo "${n:-0}"
}

count_file() {
    local file=$1 name=$1 out tap status skipped
    out=$(output_of "$file")
    tap=$out.tap
    status=$(<"$out.status")
    if [ "$status" -ne 0 ] && [ "$status" -ne 124 ]; then # 124: it ran out of time
        echo "== $file once more"
        try_file "$file"
        status=$(<"$out.status")
        [ "$status" -ne 0 ] || flaky+=("$file")
    fi
    if grep -qxF "ok 1 - $PWD/$file" "$tap"; then # node counts a file without tests as one that passed
        count "$name: no tests in it" 0 1 1
        return
    fi
    skipped=$(grep -cE '^ *ok .* # (SKIP|TODO)' "$tap") # node does not count whole suites
    [ "$skipped" -eq 0 ] || name="$name ($skipped skipped)"
    if [ "$skipped" -gt 0 ] && [ "$status" -eq 0 ] && [ "$(tap_figure "$tap" pass)" -eq 0 ]; then # it lacks a peer
        summary+=("$(printf '%6d passed %4d failed  %s' 0 0 "$name")")
        return
    fi
    local bad=$(($(tap_figure "$tap" fail) + $(tap_figure "$tap" cancelled)))
    count "$name" "$(tap_figure "$tap" pass)" "$bad" "$status"
}

count_sql() {
    local out last
    out=$(output_of "$sql")
    mapfile -t -O "${#flaky[@]}" flaky < <(sed -nE 's/^flaky: //p' "$out")
    last=$(tail -n 1 "$out" | grep -E '^[0-9]+ passed, [0-9]+ failed$')
    count "tests/sql" "$(echo "$last" | cut -d' ' -f1)" "$(echo "$last" | cut -d' ' -f3)" "$(<"$out.status")"
}

together=()
alone=()
add_files() {
    local file
    for file in "$@"; do
        if [ ! -e "$file" ] || [[ $file != *"${IT:-}"* ]]; then
            continue
        elif grep -q '^// Runs alone' "$file"; then
            alone+=("$file")
        else
            together+=("$file")
        fi
    done
}

[ $# -gt 0 ] || set -- check unit sql it clients sdk ui
for suite in "$@"; do
    case "$suite" in
    check | unit) "run_$suite" ;;
    sql) together+=("$sql") ;;
    it) add_files tests/it/*.test.ts ;;
    clients) add_files tests/clients/*.test.ts ;;
    slow-clients) add_files tests/clients/slow/*.test.ts ;;
    sdk | ui) add_files "$suite"/test/*.test.ts{,x} ;;
    *)
        echo "unknown suite $suite: check, unit, it, clients, slow-clients, sdk, ui or sql" >&2
        exit 2
        ;;
    esac
done

try_side_by_side "${together[@]}"
for file in "${alone[@]}"; do
    try_file "$file"
done
for file in "${together[@]}" "${alone[@]}"; do
    if [ "$file" = "$sql" ]; then
        count_sql
    else
        count_file "$file"
    fi
done

echo
printf '%s\n' "${summary[@]}"
[ ${#flaky[@]} -eq 0 ] || printf 'FLAKY: failed, then passed when run again: %s\n' "${flaky[@]}"
echo "$passed passed, $failed failed"
[ "$failed" -eq 0 ] && [ "$passed" -gt 0 ]

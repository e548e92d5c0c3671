#!/usr/bin/env bash
# Compares KalamDB with baselines on this machine: run.sh [--quick] [--check] [--dir=DIR] [--live | --cold | PART...]
#
#   --quick   run one short round, which takes two or three minutes
#   --check   exit with status 1 if a target is missed
#   --dir=DIR keep all data in DIR instead of build/bench, for example in memory if the disk is busy
#   --live    run the parts for live queries: live fanout fanout9000 idle subs nonmatching snapshot
#   --cold    run the parts for archived rows: flush space scan history archived-key files20 cold-users
#   PART      run only the named parts. The default is startup insert select page bulk import update delete group join
#             neighbour bind. The part cluster runs only if it is named.
#
# All servers are private instances in one directory on one file system, and are removed at the end, even after a
# failure. The report is printed to standard output, and all results are written to build/bench/results.json (live.json
# with --live, cold.json with --cold). README.md explains the results.
set -euo pipefail
here=$(cd "$(dirname "$0")" && pwd)
root=$(dirname "$here")
cores=$(nproc)
first_id=100000000

rounds=3 seconds=4 warmup_ms=1000 single_seconds=3 events=3000 idle_ms=10000 rows=100000 starts=5 facts=1000000
file_rows=500000 crowd_rows=300000 many_rows=1000000
connections=18000 users=1000 quiet_ms=60000 listeners=9000 singles=15 subscriptions=1000000
levels=0,1000,100000,1000000 insert_ms=15000 snapshots=500
flush_rows=1000000 history_rows=10000000 history_s=240 talk_rows=1000000 piece_rows=200000 key_requests=900
sleepers=10000 kills=100 cuts=10
sql_names=(startup insert select page bulk import update delete group join neighbour bind)
live_names=(live fanout fanout9000 idle subs nonmatching snapshot)
cluster_names=(cluster)
cold_names=(flush space scan history archived-key files20 cold-users)
quick=false check=0 parts=() results=results.json data=$root/build/bench
for arg in "$@"; do
    case "$arg" in
    --quick)
        quick=true
        rounds=1 seconds=2 warmup_ms=500 single_seconds=1 events=1000 idle_ms=3000 rows=20000 starts=3 facts=200000
        file_rows=100000 crowd_rows=50000 many_rows=100000
        users=200 quiet_ms=5000 singles=5 subscriptions=100000 levels=0,1000,100000 insert_ms=3000 snapshots=200
        flush_rows=200000 history_rows=200000 history_s=30 talk_rows=20000 piece_rows=20000 key_requests=150
        sleepers=500 kills=5 cuts=3
        ;;
    --check) check=1 ;;
    --dir=*) data=$(realpath "${arg#--dir=}") ;;
    --live) parts+=("${live_names[@]}") results=live.json ;;
    --cold) parts+=("${cold_names[@]}") results=cold.json ;;
    *)
        if [[ " ${sql_names[*]} ${live_names[*]} ${cold_names[*]} ${cluster_names[*]} " != *" $arg "* ]]; then
            sed -n '2,14s/^# \{0,1\}//p' "$0" >&2
            exit 2
        fi
        parts+=("$arg")
        ;;
    esac
done
[ ${#parts[@]} -gt 0 ] || parts=("${sql_names[@]}")
want() { [[ " ${parts[*]} " == *" $1 "* ]]; }

build=${KALAMDB_BUILD:-$root/build/release}
bin=$build/bench
server=$build/kalamdb-server

for program in "$server" "$build/kalam" "$build/tests/unit/unit" \
    "$bin"/{kl_load,kl_live_bench,kl_fanout,kl_idle,kl_subs,kl_snapshot,kl_startup,kl_bench_setup} \
    "$bin"/{redis_live,bare_fanout,duckdb_group,kl_chat,store_compact}; do
    if [ ! -x "$program" ]; then
        echo "$program is missing: run make bench to build it" >&2
        exit 1
    fi
done

# The caller's KALAMDB_* variables must not affect the benchmark's servers.
for name in $(compgen -e KALAMDB_ || true); do
    unset "$name"
done
# A server needs some file descriptors in addition to its connections.
ulimit -n $((connections + 2000)) 2>/dev/null || ulimit -n "$(ulimit -Hn)"
limit=$(ulimit -n)
if [ "$connections" -gt $((limit - 1000)) ]; then
    connections=$((limit - 1000))
    listeners=$((listeners < connections ? listeners : connections))
    echo "warning: the limit of $limit open files (ulimit -Hn) allows only $connections connections" >&2
fi

# Other load on this machine distorts all results, so measure and report it.
busy_ticks() { awk '/^cpu / { print $2 + $3 + $4 + $7 + $8, $2 + $3 + $4 + $5 + $6 + $7 + $8 }' /proc/stat; }
# busy_percent SECONDS: prints the CPU utilization over the next SECONDS.
busy_percent() {
    local busy all busy_now all_now
    read -r busy all < <(busy_ticks)
    sleep "$1"
    read -r busy_now all_now < <(busy_ticks)
    echo $((100 * (busy_now - busy) / (all_now - all > 0 ? all_now - all : 1)))
}
busy=$(busy_percent 1)
if [ $busy -gt 10 ]; then
    echo "warning: the machine is $busy % busy with other work; this will worsen the results" >&2
fi

mkdir -p "$root/build/bench"
work=$(mktemp -d "$data/run.XXXXXX")
samples=$work/samples
: >"$samples"
source "$here/suite/peers.sh"
source "$here/suite/sql_parts.sh"
source "$here/suite/live_parts.sh"
source "$here/suite/cold_parts.sh"

bench_cluster() {
    local name line
    TMPDIR=$work KALAMDB_BUILD=$build KL_BENCH_METRICS='' \
        "$root/node_modules/.bin/tsx" "$here/features/cluster.ts" "$seconds" "$rounds" "$kills" "$cuts" |
        while read -r name line; do
            run "$name" echo "$line"
        done
}

stop_process() { # PID
    kill -TERM "$1" 2>/dev/null || return 0
    for _ in $(seq 100); do
        kill -0 "$1" 2>/dev/null || break
        sleep 0.1
    done
    kill -KILL "$1" 2>/dev/null || true
    wait "$1" 2>/dev/null || true
}

cleanup() {
    local rc=$?
    trap - EXIT INT TERM
    [ -n "${bare_pid:-}" ] && stop_process "$bare_pid"
    [ -n "${server_pid:-}" ] && stop_process "$server_pid"
    stop_peers
    if [ $rc -ne 0 ] && [ $rc -ne 3 ] && [ $rc -lt 128 ]; then
        echo "the benchmark failed; the server's log ends with:" >&2
        tail -n 15 "$work"/server*.log >&2 2>/dev/null || true
    fi
    rm -rf "$work"
    [ $rc -eq 3 ] && rc=1
    exit $rc
}
trap cleanup EXIT
trap 'exit 130' INT
trap 'exit 143' TERM

# Disable the rate limits, because the client is meant to saturate the server. Settings not listed keep their defaults.
cat >"$work/server.toml" <<'TOML'
[logging]
level = "warn"

[websocket]
max_subscriptions_per_connection = 0

[rate_limit]
max_queries_per_sec = 0
max_messages_per_sec = 0
max_subscriptions_per_user = 0
max_auth_requests_per_ip_per_sec = 0
max_requests_per_ip_per_sec = 0

[auth]
bcrypt_cost = 4
TOML

# start_server NAME: starts a server on a free port with its data in $work/NAME. Sets server_pid, port and root_token.
start_server() {
    mkdir -p "$work/$1"
    mkdir "$work/$1.run"
    chmod 700 "$work/$1.run"
    XDG_RUNTIME_DIR=$work/$1.run "$server" --config "$work/server.toml" --data "$work/$1" --listen 127.0.0.1:0 \
        >"$work/server-$1.log" 2>&1 &
    server_pid=$!
    for _ in $(seq 200); do
        # The token file is named after the port that the server listens on.
        for root_token in "$work/$1.run/kalamdb/"*.token; do
            if [ -s "$root_token" ]; then
                port=$(basename "$root_token" .token)
                return
            fi
        done
        kill -0 "$server_pid" 2>/dev/null || break
        sleep 0.05
    done
    echo "the server did not start" >&2
    exit 1
}

stop_server() { # NAME
    stop_process "$server_pid"
    server_pid=
    rm -rf "${work:?}/$1" "$work/$1.run"
}

# record NAME "a=1 b=2": records the samples of one run.
record() {
    local pair
    for pair in $2; do
        echo "$1 ${pair%%=*} ${pair#*=}" >>"$samples"
    done
}

# run NAME COMMAND...: runs one measurement and records its output.
run() {
    local name=$1 line
    shift
    line=$("$@")
    record "$name" "$line"
    printf '  %-22s %s\n' "$name" "$line" >&2
    sleep 0.3
}

# Waits until a bare server has printed its port, and sets bare_port.
wait_for_bare() {
    for _ in $(seq 100); do
        [ -s "$work/bare" ] && break
        sleep 0.05
    done
    bare_port=$(sed 's/port=//' "$work/bare")
}

load() { # ARGS...
    "$bin/kl_load" --warmup-ms "$warmup_ms" "$@"
}

insert_kalamdb() { # CLIENTS SECONDS
    run "insert$1.kalamdb" load --mode insert --table bench.messages --port "$port" --tokens "$work/tokens" \
        --pid "$server_pid" \
        --connections "$1" --duration-ms $(($2 * 1000)) --expect 'Inserted 1 row'
}

# pin_to_cores CORES: restricts the servers, PostgreSQL's future processes and this script's children to these cores.
pin_to_cores() {
    local pid
    for pid in "$server_pid" "$(head -1 "$pg_dir/data/postmaster.pid")" $$; do
        taskset -acp "$1" "$pid" >/dev/null
    done
}

load_select() { # ARGS...
    load --mode select --table bench.lookup --tokens "$work/token" --rows "$rows" --first-id $first_id "$@"
}

select_from() { # NAME PORT PID CLIENTS[core] SECONDS
    run "select$4.$1" load_select --port "$2" --pid "$3" --connections "${4%core}" --duration-ms $(($5 * 1000)) \
        --expect '"row_count":1'
}

# Waits for the previous run's background work, such as compaction, checkpoints and page writeback. After the sync, it
# waits at most ten seconds for the CPU to become idle.
wait_for_quiet() {
    sync
    for _ in $(seq 20); do
        if [ "$(busy_percent 0.5)" -lt 10 ]; then
            return
        fi
    done
}

# alternate ROUND A B: runs the functions A and B, in an order that alternates between rounds.
alternate() {
    local first=$2 second=$3
    if [ $(($1 % 2)) -eq 0 ]; then
        first=$3 second=$2
    fi
    wait_for_quiet
    $first
    wait_for_quiet
    $second
}

progress() { echo "$*" >&2; }

if want startup; then
    progress "startup: from an empty directory to the first response, $starts times"
    mkdir "$work/starts"
    run startup.kalamdb "$bin/kl_startup" --server "$server" --config "$work/server.toml" --dir "$work/starts" \
        --runs "$starts" --idle-ms "$idle_ms"
fi

sql_parts=()
for part in page bulk import update delete group join neighbour; do
    if want $part; then
        sql_parts+=("$part")
    fi
done

if want insert || want select || [ ${#sql_parts[@]} -gt 0 ]; then
    progress "setting up"
    start_server main
    "$bin/kl_bench_setup" --port "$port" --root-token "$root_token" --users 64 --tokens "$work/tokens" --rows "$rows"
    head -1 "$work/tokens" >"$work/token"
    cp "$root_token" "$work/root-token"
    root_token=$work/root-token
    chmod 711 "$work"
fi
if want insert || want select || [ ${#sql_parts[@]} -gt 0 ] || want space || want scan || want history ||
    want archived-key || want files20; then
    start_postgres
fi
if want insert || want live || want fanout || want fanout9000; then
    start_redis
fi

if want insert; then
    for clients in 64 1; do
        time=$([ $clients = 1 ] && echo $single_seconds || echo $seconds)
        progress "INSERT of one row, $clients client(s)"
        kalamdb() { insert_kalamdb "$clients" "$time"; }
        peers() {
            run "insert$clients.postgresql" measure_postgres insert "$clients" -T "$time"
            run "insert$clients.redis-set" measure_redis set "$clients" 1
            run "insert$clients.redis-xadd" measure_redis xadd "$clients" 1
        }
        for round in $(seq "$rounds"); do
            alternate "$round" kalamdb peers
        done
    done
fi

if want select; then
    # Warm up KalamDB, which caches a row when it is read. PostgreSQL has had the table in its buffers since loading it.
    load_select --port "$port" --connections 64 --duration-ms $((rows / 10)) >/dev/null
    all_cores=$(taskset -cp $$ | sed 's/.*: //')
    # "1core": one client, with all processes on one core, because waking an idle core can cost more than the query.
    for kind in 64 1 1core; do
        clients=${kind%core}
        time=$([ "$clients" = 1 ] && echo "$single_seconds" || echo "$seconds")
        progress "SELECT by primary key, $clients client(s)$([ "$kind" = "$clients" ] || echo ', all on one core')"
        [ "$kind" = "$clients" ] || pin_to_cores 0
        kalamdb() { select_from kalamdb "$port" "$server_pid" "$kind" "$time"; }
        peers() { run "select$kind.postgresql" measure_postgres select "$clients" -T "$time"; }
        for round in $(seq "$rounds"); do
            alternate "$round" kalamdb peers
        done
    done
    pin_to_cores "$all_cores"
fi

if want page || want join; then
    progress "setting up $feed_users partitions of $feed_rows rows"
    set_up_feed
fi
for part in ${sql_parts[@]+"${sql_parts[@]}"}; do
    progress "$part"
    "set_up_$part"
    for round in $(seq "$rounds"); do
        "measure_$part" "$round"
    done
    if [ "$part" = page ]; then
        finish_page
    fi
done

if want bind; then
    progress "time to bind a repeated statement"
    measure_bind
fi

if [ -n "${server_pid:-}" ]; then
    stop_server main
fi
for part in "${live_names[@]}" "${cold_names[@]}" "${cluster_names[@]}"; do
    if want "$part"; then
        progress "$part"
        "bench_${part//-/_}"
    fi
done

[ -z "${KL_BENCH_METRICS:-}" ] || "$root/node_modules/.bin/tsx" "$here/suite/record.ts" <"$samples"

missed=0
awk -v facts="$facts" -v levels="$levels" -v json="$root/build/bench/$results" -v rounds="$rounds" -v cores="$cores" \
    -v file_rows="$file_rows" -v crowd_rows="$crowd_rows" -v many_rows="$many_rows" \
    -v row_count="$rows" -v busy="$busy" -v users="$users" \
    -v cpu="$(sed -n 's/^model name[^:]*: //p' /proc/cpuinfo | head -1)" -v kernel="$(uname -r)" \
    -v when="$(date -u +%FT%TZ)" -v quick="$quick" -v memory_kib="$(awk '/^MemTotal:/ { print $2 }' /proc/meminfo)" \
    -v fs="$(df --output=fstype "$work" | tail -1)" -v version="$("$server" --version)" \
    -v commit="$(git -C "$root" rev-parse --short HEAD 2>/dev/null || echo unknown)" \
    -v postgresql="$("${pg_bin:-/nonexistent}/postgres" --version 2>/dev/null || true)" \
    -v redis="$(redis-server --version 2>/dev/null | sed 's/.*v=\([^ ]*\).*/\1/')" \
    -f "$here/suite/report.awk" "$samples" ||
    missed=$?
[ $missed -eq 0 ] || [ $missed -eq 3 ] || exit $missed
if [ $check -eq 1 ] && [ $missed -eq 3 ]; then
    exit 3
fi

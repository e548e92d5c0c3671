# The parts of the benchmark that measure live queries: live, fanout, fanout9000, idle, subs, nonmatching, snapshot.
# run.sh sources this file after peers.sh. The function bench_NAME runs the part NAME. Each part starts its own server,
# so that memory left over from one part is not counted in the next.

# start_live_server USERS: starts a server with that many users. Writes all their tokens to $work/tokens-live, and the
# first user's token to $work/token-live.
start_live_server() {
    start_server live
    "$bin/kl_bench_setup" --port "$port" --root-token "$root_token" --users "$1" --tokens "$work/tokens-live" --rows 0
    head -1 "$work/tokens-live" >"$work/token-live"
}

# ---- latency from a write to its event, one at a time and at a steady rate ----

bench_live() {
    local round
    start_live_server 1
    kalamdb() {
        run live.kalamdb "$bin/kl_live_bench" --port "$port" --tokens "$work/token-live" --table bench.live \
            --events "$events"
        run live500.kalamdb "$bin/kl_live_bench" --port "$port" --tokens "$work/token-live" --table bench.live \
            --rate 500 --events $((1000 * seconds))
    }
    peers() {
        local mode
        for mode in pubsub stream; do
            run live.redis-$mode "$bin/redis_live" --socket "$redis_socket" --mode $mode --events "$events"
            run live500.redis-$mode "$bin/redis_live" --socket "$redis_socket" --mode $mode --rate 500 \
                --events $((1000 * seconds))
        done
        run live.disk "$bin/bare_sync" --file "$work/bare-sync" --events "$events"
        run live500.disk "$bin/bare_sync" --file "$work/bare-sync" --rate 500 --events $((1000 * seconds))
    }
    for round in $(seq "$rounds"); do
        alternate "$round" kalamdb peers
    done
    stop_server live
}

# ---- one SHARED table, many subscribers ----

start_bare_fanout() {
    rm -f "$work/bare"
    "$bin/bare_fanout" --threads "$cores" >"$work/bare" &
    bare_pid=$!
    wait_for_bare
}

fanout() { # PART SERVER PORT PID [ARGS...]
    local name=$1.$2 kind=$2 to=$3 pid=$4
    shift 4
    run "$name" "$bin/kl_fanout" --server "$kind" --port "$to" --pid "$pid" --tokens "$work/tokens-live" \
        --publisher-token "$root_token" \
        --table bench.events "$@"
}

# measure_fanout PART [ARGS...]: measures all three servers over TCP with the same client.
measure_fanout() {
    local round part=$1
    shift
    fanout_args=("$@")
    start_live_server 64
    as_root "CREATE TABLE bench.events (id BIGINT PRIMARY KEY, body TEXT NOT NULL)
        WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PUBLIC')"
    start_bare_fanout
    kalamdb() { fanout "$part" kalamdb "$port" "$server_pid" "${fanout_args[@]}"; }
    peers() {
        fanout "$part" bare "$bare_port" "$bare_pid" "${fanout_args[@]}"
        fanout "$part" redis "$redis_port" "$redis_pid" "${fanout_args[@]}"
    }
    for round in $(seq "$rounds"); do
        alternate "$round" kalamdb peers
    done
    stop_process "$bare_pid"
    bare_pid=
    stop_server live
}

bench_fanout() { measure_fanout fanout --subscribers 1000 --duration-ms $((seconds * 1000)); }

bench_fanout9000() { measure_fanout fanout9000 --subscribers "$listeners" --one-by-one "$singles"; }

# ---- idle connections ----

bench_idle() {
    start_live_server "$users"
    run idle.kalamdb "$bin/kl_idle" --port "$port" --pid "$server_pid" --tokens "$work/tokens-live" --table bench.live \
        --connections "$connections" --idle-ms "$quiet_ms"
    stop_server live
}

# ---- large numbers of subscriptions ----

measure_subs() { # NAME [ARGS...]
    local name=$1
    shift
    start_live_server 64
    run "$name" "$bin/kl_subs" --port "$port" --pid "$server_pid" --tokens "$work/tokens-live" \
        --writer-token "$root_token" "$@"
    stop_server live
}

bench_subs() { measure_subs subs.kalamdb --filter equality --levels "$subscriptions"; }

bench_nonmatching() {
    local filter
    for filter in equality range; do
        measure_subs nonmatching-$filter.kalamdb --filter $filter --levels "$levels" --insert-ms "$insert_ms"
    done
}

# ---- the initial snapshot of a subscription ----

bench_snapshot() {
    local round
    start_live_server 50
    as_root "CREATE TABLE bench.snapshot $message_columns WITH (TYPE = 'USER')"
    # Use varying strings, so that they are not trivial to compress.
    local order='Order {r:8:10000000:99999999} of {r:6:100000:999999} came with {r:3:100:999} parts on time,'
    order+=' and {r:8:10000000:99999999} is the number of its bill'
    insert_rows "$work/tokens-live" 50 1 1000 "INSERT INTO bench.snapshot $message_names VALUES" \
        "({n:16}, {r:4:1000:1999}, 'user', '$order')" \
        --first-id 1000000000000000
    for round in $(seq "$rounds"); do
        run snapshot.kalamdb "$bin/kl_snapshot" --port "$port" --tokens "$work/tokens-live" --table bench.snapshot \
            --rows 1000 --samples "$snapshots"
        run snapshot-gzip.kalamdb "$bin/kl_snapshot" --port "$port" --tokens "$work/tokens-live" \
            --table bench.snapshot --rows 1000 \
            --samples "$snapshots" --gzip
    done
    stop_server live
}

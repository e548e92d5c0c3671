# The parts of the benchmark that measure archived rows: flush, space, scan, history, archived-key, files20, cold-users.
# run.sh sources this file after sql_parts.sh. The function bench_NAME, with _ in place of -, runs the part NAME. Each
# part starts its own server, except for archived-key, which reuses the server of history.

chat_columns='(id BIGINT PRIMARY KEY, conversation BIGINT NOT NULL, sender BIGINT NOT NULL, content TEXT NOT NULL,'
chat_columns+=' sent_at TIMESTAMP NOT NULL)'
last50_sql='SELECT id, sender, content, sent_at FROM %s ORDER BY id DESC LIMIT 50'
totals_sql='SELECT count(*), sum(conversation), max(sent_at) FROM %s'

start_cold_server() { # USERS: writes the users' tokens to $work/tokens
    start_server cold
    "$bin/kl_bench_setup" --port "$port" --root-token "$root_token" --users "$1" --tokens "$work/tokens" --rows 0
    next_message=1000000
}

restart_cold_server() {
    stop_process "$server_pid"
    rm -rf "$work/cold.run"
    start_server cold
}

# query SQL: runs the query as root, and prints its rows as CSV without a header.
query() {
    KALAMDB_TOKEN=$(<"$root_token") "$build/kalam" -p "$port" --csv -c "$1" | tail -n +2
}

# Waits until all jobs have finished.
wait_for_jobs() {
    while [ "$(query 'SELECT count(*) FROM system.jobs WHERE finished_at IS NULL')" != 0 ]; do
        sleep 0.2
    done
}

# archive TABLE: flushes the table and waits for the job. Sets flush_s to the job's duration in seconds.
archive() {
    local status
    as_root "STORAGE FLUSH TABLE $1"
    wait_for_jobs
    IFS=, read -r status flush_s < <(query "SELECT status, EXTRACT(EPOCH FROM finished_at - started_at) FROM system.jobs
        WHERE job_type = 'flush' ORDER BY created_at DESC LIMIT 1")
    if [ "$status" != completed ]; then
        echo "the flush of $1 ended with status $status" >&2
        return 1
    fi
}

# files_of TABLE: prints the paths of the Parquet files of bench.TABLE, as a list for DuckDB.
files_of() {
    query "SELECT manifest_json FROM system.manifest WHERE namespace_id = 'bench' AND table_name = '$1'" |
        grep -o 'batch-[0-9]*\.parquet' | sort -u | while read -r name; do
        find "$work/cold/storage" -path "*/$1/*" -name "$name" -printf "'%p'\n"
    done | sort -u | paste -sd,
}
count_files() { files_of "$1" | tr ',' '\n' | wc -l; }

measure_duckdb() { # NAME TABLE RUNS SQL: runs the query with one thread over the archived files of bench.TABLE
    run "$1" "$bin/duckdb_group" --files "$(files_of "$2")" --table "$2" --threads 1 --runs "$3" --sql "$4"
}

write_chat() { # TABLE ROWS: inserts messages as the users whose tokens are in $work/tokens
    "$bin/kl_chat" --port "$port" --tokens "$work/tokens" --table "$1" --rows "$2" --first-id "$next_message"
    next_message=$((next_message + $2))
}

make_chat_table() { # NAME
    as_root "CREATE TABLE bench.$1 $chat_columns WITH (TYPE = 'USER')"
    echo "CREATE TABLE $1 $chat_columns; CREATE INDEX ON $1 (conversation);" | psql_run
}

copy_chat() { # TABLE FIRST ROWS: copies the same messages into PostgreSQL
    "$bin/kl_chat" --rows "$3" --first-id "$2" | "$pg_bin/psql" -qX -v ON_ERROR_STOP=1 -c "COPY $1 FROM STDIN"
}

# archive_in_pieces TABLE ROWS: archives the rows in 20 segments. The server merges 8 segments of similar size, so this
# creates 7 large ones, 7 medium ones below a fourteenth of that size, and 6 below a twelfth of the medium size.
archive_in_pieces() {
    local small=$(($2 / 1520)) i
    local middle=$((small * 25 / 2))
    local large=$((($2 - 7 * middle - 6 * small) / 7))
    for i in $large $large $large $large $large $large $large $middle $middle $middle $middle $middle $middle $middle \
        $small $small $small $small $small $small; do
        write_chat "bench.$1" "$i"
        archive "bench.$1"
    done
}

# ---- flush from the hot store to Parquet files ----

processor_s() { awk -v hz="$(getconf CLK_TCK)" '{ print ($14 + $15) / hz }' "/proc/$server_pid/stat"; }

others_insert() { # NAME
    run "$1" load --mode insert --table bench.messages --port "$port" --tokens "$work/tokens-others" \
        --pid "$server_pid" \
        --connections 4 --duration-ms $((flush_rows / 400)) --expect 'Inserted 1 row'
}

bench_flush() {
    local round before after
    start_cold_server 8
    tail -4 "$work/tokens" >"$work/tokens-others"
    sed -i 5,8d "$work/tokens"
    as_root "CREATE TABLE bench.chat $chat_columns WITH (TYPE = 'USER')"
    for round in $(seq "$rounds"); do
        write_chat bench.chat "$flush_rows"
        sleep 2
        before=$(processor_s)
        archive bench.chat
        after=$(processor_s)
        run flush.kalamdb awk -v rows="$flush_rows" -v s="$flush_s" -v cpu="$after" -v before="$before" 'BEGIN {
            printf "rows=%d job_s=%.3f throughput=%.0f server_cpu_us=%.3f\n",
                rows, s, rows / s, (cpu - before) * 1e6 / rows }'
        if [ "$round" = 1 ]; then # only the first round has the same rows, because later rounds add more
            measure_duckdb flush.duckdb chat "$rounds" \
                "COPY (SELECT * FROM bench.chat) TO '$work/copy.parquet' (FORMAT parquet, COMPRESSION zstd)"
        fi
        write_chat bench.chat $((2 * flush_rows))
        sleep 2
        others_insert flush-before.kalamdb
        as_root "STORAGE FLUSH TABLE bench.chat" # do not poll the job, because that would add load to the server
        others_insert flush-during.kalamdb
        [ "$(query "SELECT count(*) FROM system.jobs WHERE finished_at IS NULL")" != 0 ] ||
            progress "  the flush finished before the inserts, so the result is too optimistic"
        wait_for_jobs
    done
    stop_server cold
}

# ---- disk space of a chat history ----

# Excludes the write-ahead log, which is not counted for PostgreSQL either.
store_bytes() { find "$work/cold/rocksdb" -name '*.sst' -printf '%s\n' | awk '{ n += $1 } END { print n + 0 }'; }
storage_bytes() { find "$work/cold/storage" -type f -printf '%s\n' | awk '{ n += $1 } END { print n + 0 }'; }

compact_store() {
    stop_process "$server_pid"
    "$bin/store_compact" "$work/cold/rocksdb"
}

bench_space() {
    local rows=0 first=0 step=$((history_rows / 10)) end=$((SECONDS + history_s)) hot with_index without_index
    start_cold_server 8
    make_chat_table story
    as_root 'CREATE INDEX story_conversation ON bench.story (conversation)'
    while [ $rows -lt "$history_rows" ] && [ $SECONDS -lt $end ]; do
        first=$next_message
        write_chat bench.story $step
        archive bench.story
        copy_chat story "$first" $step
        rows=$((rows + step))
    done
    sleep 5
    hot=$(store_bytes)
    compact_store
    with_index=$(store_bytes)
    restart_cold_server
    as_root 'DROP INDEX bench.story_conversation'
    wait_for_jobs
    compact_store
    without_index=$(store_bytes)
    run space.kalamdb echo \
        "rows=$rows files_bytes=$(storage_bytes) store_bytes=$with_index store_no_index_bytes=$without_index" \
        "store_before_bytes=$hot"
    run space.postgresql echo \
        "bytes=$(echo "VACUUM story; SELECT pg_total_relation_size('story');" | "$pg_bin/psql" -qXAt)"
    echo 'DROP TABLE story;' | psql_run
    stop_server cold
}

# ---- GROUP BY ----

measure_scan() { # NAME
    local round sql
    # shellcheck disable=SC2059
    sql=$(printf "$group_sql" bench.facts)
    scan_name=$1 scan_sql=$sql
    kalamdb() { measure_kalamdb "$scan_name.kalamdb" 1 "$single_seconds" '"row_count":1000' "$scan_sql"; }
    peers() {
        measure_duckdb "$scan_name.duckdb" facts 20 "$scan_sql"
        run "$scan_name.postgresql" measure_postgres group 1 -T "$single_seconds"
    }
    for round in $(seq "$rounds"); do
        alternate "$round" kalamdb peers
    done
}

bench_scan() {
    start_cold_server 1
    echo 'SET client_min_messages = warning; DROP TABLE IF EXISTS facts;' | psql_run # left by the part "group"
    set_up_group
    archive bench.facts
    measure_scan scan
    as_root 'DELETE FROM bench.facts WHERE id % 100 = 7'
    echo 'DELETE FROM facts WHERE id % 100 = 7; VACUUM ANALYZE facts;' | psql_run
    measure_scan scan-deleted
    stop_server cold
}

# ---- one user's long history ----

start_long_history() {
    [ -z "${long_history:-}" ] || return 0
    long_history=$(($1 / 1000 * 1000))
    start_cold_server 1
    make_chat_table talk
    archive_in_pieces talk "$long_history"
    copy_chat talk 1000000 "$long_history"
    echo 'VACUUM ANALYZE talk;' | psql_run
}

bench_history() {
    local round
    start_long_history "$talk_rows"
    record history.kalamdb "rows=$((next_message - 1000000)) files=$(count_files talk)"
    # shellcheck disable=SC2059
    printf "$last50_sql;\n" talk >"$work/last50.sql"
    # shellcheck disable=SC2059
    kalamdb() {
        measure_kalamdb history.kalamdb 1 "$single_seconds" '"row_count":50' "$(printf "$last50_sql" bench.talk)"
    }
    peers() { run history.postgresql measure_postgres last50 1 -T "$single_seconds"; }
    for round in $(seq "$rounds"); do
        alternate "$round" kalamdb peers
    done
    want archived-key || stop_server cold
}

# ---- access to archived rows by key ----

measure_requests() { # NAME REQUESTS EXPECT SQL [ARGS...]: runs the statement REQUESTS times as one user
    local name=$1 requests=$2 expect=$3 sql=$4
    shift 4
    run "$name" load --mode sql --port "$port" --tokens "$work/tokens" --pid "$server_pid" --connections 1 \
        --requests "$requests" \
        --expect "$expect" --sql "$sql" "$@"
}

# Each of the three statements uses ids with a different last digit, so they never touch the same row. The deleted rows
# are far apart, in separate row groups.
measure_keys() { # ROUND
    local last=$((next_message / 10 - 1)) digits=4 suffix=5${1}3 first=1000 hot=$((hot_first + ($1 - 1) * key_requests))
    if [ "$long_history" -lt 900000 ]; then
        digits=5 suffix=${1}3 first=10000
    fi
    kalamdb() {
        measure_requests key-select.kalamdb "$key_requests" '"row_count":1' \
            "SELECT id, sender, content, sent_at FROM bench.talk WHERE id = {r:6:100000:$last}1"
        measure_requests key-update.kalamdb "$key_requests" 'Updated 1 row' \
            "UPDATE bench.talk SET sender = {n:16} WHERE id = {r:6:100000:$last}2" --first-id "$(date +%s%6N)"
        measure_requests key-update-hot.kalamdb "$key_requests" 'Updated 1 row' \
            "UPDATE bench.hot SET sender = {n:16} WHERE id = {r:7:$hot:$((hot + key_requests - 1))}" \
            --first-id "$(date +%s%6N)"
        measure_requests key-delete.kalamdb "$key_requests" 'Deleted 1 row' \
            "DELETE FROM bench.talk WHERE id = {n:$digits}$suffix" --first-id $first
        measure_requests key-delete-hot.kalamdb "$key_requests" 'Deleted 1 row' \
            'DELETE FROM bench.hot WHERE id = {n:7}' --first-id $hot
    }
    peers() {
        local statement
        for statement in select update delete; do
            run key-$statement.postgresql measure_postgres key-$statement 1 -t "$key_requests"
        done
    }
    alternate "$1" kalamdb peers
}

bench_archived_key() {
    local round
    start_long_history "$talk_rows"
    as_root "CREATE TABLE bench.hot $chat_columns WITH (TYPE = 'USER')"
    hot_first=5000000
    "$bin/kl_chat" --port "$port" --tokens "$work/tokens" --table bench.hot --rows $((rounds * key_requests)) \
        --first-id $hot_first
    printf '%s\n' "\\set id random(1000000, $next_message - 1)" \
        'SELECT id, sender, content, sent_at FROM talk WHERE id = :id;' >"$work/key-select.sql"
    printf '%s\n' "\\set id random(1000000, $next_message - 1)" 'UPDATE talk SET sender = sender + 1 WHERE id = :id;' \
        >"$work/key-update.sql"
    printf '%s\n' "\\set id random(1000000, $next_message - 1)" 'DELETE FROM talk WHERE id = :id;' \
        >"$work/key-delete.sql"
    for round in $(seq "$rounds"); do
        measure_keys "$round"
    done
    stop_server cold
}

# ---- many files ----

bench_files20() {
    local round sql
    start_cold_server 1
    make_chat_table pieces
    archive_in_pieces pieces "$piece_rows"
    copy_chat pieces 1000000 $((next_message - 1000000))
    echo 'VACUUM ANALYZE pieces;' | psql_run
    record files20.kalamdb "rows=$((next_message - 1000000)) files=$(count_files pieces)"
    # shellcheck disable=SC2059
    printf "$totals_sql;\n" pieces >"$work/totals.sql"
    # shellcheck disable=SC2059
    printf -v totals "$totals_sql" bench.pieces
    kalamdb() { measure_kalamdb files20.kalamdb 1 "$single_seconds" '"row_count":1' "$totals"; }
    peers() {
        measure_duckdb files20.duckdb pieces 50 "$totals"
        run files20.postgresql measure_postgres totals 1 -T "$single_seconds"
    }
    for round in $(seq "$rounds"); do
        alternate "$round" kalamdb peers
    done
    stop_server cold
}

# ---- many inactive users ----

# Sets rss_kib to the median resident memory of five startups, each measured after one query.
measure_resident() {
    rm -f "$work/resident"
    for _ in 1 2 3 4 5; do
        restart_cold_server
        query 'SELECT 1' >/dev/null
        sleep 0.5
        awk '/^VmRSS:/ { print $2 }' "/proc/$server_pid/status" >>"$work/resident"
    done
    rss_kib=$(sort -n "$work/resident" | sed -n 3p)
}

# A partition does not require an account, so root writes and reads on behalf of the users.
bench_cold_users() {
    local before writers=50
    start_cold_server 1
    as_root 'CREATE TABLE bench.notes (id BIGINT PRIMARY KEY, content TEXT NOT NULL) WITH (TYPE = '"'USER'"')'
    measure_resident
    before=$rss_kib
    local three="(1, '$content'), (2, '$content'), (3, '$content')"
    "$bin/kl_load" --mode sql --port "$port" --tokens "$root_token" --connections $writers \
        --requests $((sleepers / writers)) --stride $((sleepers / writers)) \
        --first-id 1000000 --expect 'Inserted 3 row' \
        --sql "EXECUTE AS USER 'sleeper{n:7}' (INSERT INTO bench.notes (id, content) VALUES $three)" >/dev/null
    archive bench.notes
    measure_resident
    record cold-users.kalamdb "users=$sleepers rss_before_kib=$before rss_after_kib=$rss_kib archive_s=$flush_s
        bytes_per_user=$(((rss_kib - before) * 1024 / sleepers))"
    run cold-users.kalamdb load --mode sql --port "$port" --tokens "$root_token" --pid "$server_pid" --connections 1 \
        --requests $((sleepers / 10)) --first-id 1000000 --expect '"row_count":3' \
        --sql "EXECUTE AS USER 'sleeper{n:7}' (SELECT id, content FROM bench.notes ORDER BY id DESC LIMIT 50)"
    stop_server cold
}

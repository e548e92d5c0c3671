# Computes the medians of run.sh's samples ("measurement name value" lines), prints them as a table with the targets,
# and writes them as JSON. Exits with status 3 if a target is missed.

{ n[$1, $2]++; sample[$1, $2, n[$1, $2]] = $3 + 0
  if (!(($1, $2) in seen)) { seen[$1, $2] = 1; if (!($1 in names)) { order[++measurements] = $1 } names[$1] = names[$1] " " $2 } }

function median(m, k,    i, j, t, c, v) {
    c = n[m, k]
    for (i = 1; i <= c; i++) v[i] = sample[m, k, i]
    for (i = 2; i <= c; i++) for (j = i; j > 1 && v[j - 1] > v[j]; j--) { t = v[j]; v[j] = v[j - 1]; v[j - 1] = t }
    return c % 2 ? v[(c + 1) / 2] : (v[c / 2] + v[c / 2 + 1]) / 2
}

function has(m) { return m in names }
function number(x) { return x >= 1000 ? sprintf("%d", x + 0.5) : x >= 100 ? sprintf("%.0f", x) : x >= 10 ? sprintf("%.1f", x) : sprintf("%.2f", x) }

function speed(title, m) {
    if (has(m)) printf "  %-34s %10s/s   p50 %8s us   p99 %8s us\n", title, number(median(m, "throughput")), number(median(m, "p50_us")), number(median(m, "p99_us"))
}
function latency(title, m) {
    if (has(m)) printf "  %-34s              p50 %8s us   p99 %8s us\n", title, number(median(m, "p50_us")), number(median(m, "p99_us"))
}

# Returns the ratio between the medians of `key` in the measurements a and b.
function ratio(a, b, key) { return median(a, key) / median(b, key) }
function rows(title, m, each) {
    if (has(m)) printf "  %-34s %10s rows/s   p50 %8s us per statement\n", title, number(median(m, "throughput") * each), number(median(m, "p50_us"))
}

# Prints and records whether a value meets its target. `direction` is ">=" or "<=".
function target(title, value, direction, limit, unit,    met) {
    met = direction == ">=" ? value >= limit : value <= limit
    missed += !met
    printf "  %-48s %9s %-4s %s %-6s %s\n", title, number(value), unit, direction, limit, met ? "met" : "MISSED"
    targets = targets sprintf("%s\n    {\"target\": \"%s\", \"value\": %.3f, \"unit\": \"%s\", \"must_be\": \"%s %s\", \"met\": %s}",
        targets ? "," : "", title, value, unit, direction, limit, met ? "true" : "false")
}

function escape(s) { gsub(/\\/, "\\\\", s); gsub(/"/, "\\\"", s); return s }

function table(    c) {
    printf "\n%s (%s), %s, %d cores, Linux %s, data on %s\n", version, commit, cpu, cores, kernel, fs
    print "Durability: KalamDB storage.durability = sync; PostgreSQL fsync = on, synchronous_commit = on; Redis appendfsync always."
    print "The load generator runs on the same machine and shares its cores. It connects to KalamDB over TCP, and to PostgreSQL and Redis over"
    printf "Unix sockets. The results are medians of %d round(s). Before the run, other work kept the machine %d %% busy.\n", rounds, busy
    for (c = 64; c >= 1; c -= 63) {
        if (!has("insert" c ".kalamdb")) continue
        printf "\nINSERT of one row of 120 bytes, %d client%s\n", c, (c > 1 ? "s, one user each" : "")
        speed("KalamDB, SQL text over HTTP", "insert" c ".kalamdb")
        speed("PostgreSQL, prepared", "insert" c ".postgresql")
        speed("Redis SET", "insert" c ".redis-set")
        speed("Redis XADD", "insert" c ".redis-xadd")
    }
    split("64 1 1core", kinds, " ")
    split("64 clients;1 client;1 client, client and server on one core", labels, ";")
    for (c = 1; c <= 3; c++) {
        m = "select" kinds[c]
        if (!has(m ".kalamdb")) continue
        printf "\nSELECT by primary key, %d rows, %s\n", row_count, labels[c]
        speed("KalamDB, SQL text over HTTP", m ".kalamdb")
        speed("PostgreSQL, prepared", m ".postgresql")
    }
    sql_table()
    live_table()
    cold_table()
    cluster_table()
    if (has("startup.kalamdb")) {
        printf "\nStartup: first response after %s ms (slowest %s), %s MB when idle, %s %% CPU when idle, shutdown in %s ms\n",
            number(median("startup.kalamdb", "first_answer_ms")), number(median("startup.kalamdb", "first_answer_max_ms")),
            number(median("startup.kalamdb", "idle_rss_kib") / 1024), number(median("startup.kalamdb", "idle_cpu_percent")),
            number(median("startup.kalamdb", "stop_ms"))
    }
}

BEGIN {
    n_crowds = split("insert update transaction create-as check check-regex", crowds, " ")
    split("INSERT ... SELECT,UPDATE,UPDATE in a transaction,CREATE TABLE AS,ADD CHECK,ADD CHECK with a regex", crowd_sql, ",")
}

function sql_table(    i, m) {
    if (has("page.kalamdb")) {
        print "\n50 newest of the 10,000 rows of one of 50 users, WHERE on a column without an index, 16 clients (one user each)"
        speed("KalamDB, SQL text over HTTP", "page.kalamdb")
        speed("PostgreSQL, index on the user", "page.postgresql")
        speed("KalamDB, index on that column", "page-indexed.kalamdb")
        speed("KalamDB, index on column and order", "page-ordered.kalamdb")
    }
    if (has("bulk.kalamdb")) {
        print "\nINSERT of 1,000 rows of 120 bytes in one statement, 8 clients (one user each)"
        rows("KalamDB, SQL text over HTTP", "bulk.kalamdb", 1000)
        rows("PostgreSQL, SQL text", "bulk.postgresql", 1000)
    }
    if (has("neighbour-insert.kalamdb")) {
        printf "\nINSERTs of one row, 1 client, while another user writes %d rows or alters a table of %d\n", crowd_rows, many_rows
        for (i = 1; i <= n_crowds; i++) {
            m = "neighbour-" crowds[i] ".kalamdb"
            printf "  during %-27s   worst %8s ms   p99 %8s us   statement %8s ms\n", crowd_sql[i], number(median(m, "max_us") / 1000), number(median(m, "p99_us")), number(median(m, "own_ms"))
        }
    }
    if (has("import.kalamdb")) {
        printf "\nImport of a CSV file with %d rows of 120 bytes into a table with a primary key\n", file_rows
        printf "  %-34s %10s rows/s\n", "kalam import", number(median("import.kalamdb", "throughput"))
        printf "  %-34s %10s rows/s\n", "PostgreSQL, copy with psql", number(median("import.postgresql", "throughput"))
    }
    if (has("update.kalamdb")) {
        print "\nUPDATE of one row by key, 64 clients (one user each)"
        speed("KalamDB, SQL text over HTTP", "update.kalamdb")
        speed("PostgreSQL, prepared", "update.postgresql")
    }
    if (has("delete.kalamdb")) {
        print "\nDELETE of one row by key, 64 clients (one user each)"
        speed("KalamDB, SQL text over HTTP", "delete.kalamdb")
        speed("PostgreSQL, prepared", "delete.postgresql")
    }
    if (has("group.kalamdb")) {
        printf "\ncount, sum and avg GROUP BY a string with 1,000 values over %d hot rows of a SHARED table, 1 client\n", facts
        speed("KalamDB over HTTP, 1 thread", "group.kalamdb")
        speed("DuckDB, own table, 1 thread", "group.duckdb")
        speed("DuckDB, own table, 2 threads", "group.duckdb-2")
        speed("PostgreSQL, prepared", "group.postgresql")
    }
    if (has("join.kalamdb")) {
        print "\n10,000 rows of a user JOIN 1,000 shared rows JOIN 200 shared rows, grouped, 1 client"
        speed("KalamDB over HTTP", "join.kalamdb")
        speed("PostgreSQL, prepared", "join.postgresql")
    }
    if (has("bind.kalamdb")) {
        m = "bind.kalamdb"
        printf "\nTime to bind a repeated statement (scan, plan lookup, bind): SELECT %.2f us, INSERT %.2f us, UPDATE %.2f us\n",
            median(m, "select_us"), median(m, "insert_us"), median(m, "update_us")
    }
}

function events(title, m) {
    if (has(m)) printf "  %-34s              p50 %8s us   p99 %8s us   max %8s us\n", title, number(median(m, "p50_us")), number(median(m, "p99_us")), number(median(m, "max_us"))
}
function deliveries(title, m) {
    if (has(m)) printf "  %-34s %10s/s   %6s us of server CPU each\n", title, number(median(m, "throughput")), number(median(m, "server_cpu_us"))
}
function inserts(m, name,    i) {
    if (!has(m)) return
    split(levels, level, ",")
    for (i = 0; (m, "p50_us" i) in seen; i++)
        printf "  %-8s %10d subscriptions    p50 %8s us   mean %8s us   server %8s us\n", name, level[i + 1], number(median(m, "p50_us" i)),
            number(median(m, "mean_us" i)), number(median(m, "server_cpu_us" i))
}

function live_table(    m) {
    if (has("live.kalamdb")) {
        print "\nFrom a write to the event at a subscriber, one write at a time"
        events("KalamDB, synced before the event", "live.kalamdb")
        events("Redis stream, also synced", "live.redis-stream")
        events("Redis pub/sub, not stored", "live.redis-pubsub")
        events("disk only: one write and one sync", "live.disk")
        print "\nFrom a write to the event at 500 writes/s, measured from the scheduled time of the write"
        events("KalamDB, synced before the event", "live500.kalamdb")
        events("Redis stream, also synced", "live500.redis-stream")
        events("Redis pub/sub, not stored", "live500.redis-pubsub")
        events("disk only: one write and one sync", "live500.disk")
    }
    if (has("fanout.kalamdb")) {
        printf "\nDeliveries of events of %d bytes to %d subscribers of a SHARED table, one publisher, all over TCP\n",
            median("fanout.kalamdb", "event_bytes"), median("fanout.kalamdb", "subscribers")
        deliveries("KalamDB, synced before the event", "fanout.kalamdb")
        deliveries("bare sockets, one write each", "fanout.bare")
        deliveries("Redis pub/sub, not stored", "fanout.redis")
    }
    if (has("fanout9000.kalamdb")) {
        printf "\nOne event to %d subscribers, until the last one receives it, all over TCP\n", median("fanout9000.kalamdb", "subscribers")
        events("KalamDB, synced before the event", "fanout9000.kalamdb")
        events("bare sockets, one write each", "fanout9000.bare")
        events("Redis pub/sub, not stored", "fanout9000.redis")
    }
    if (has("idle.kalamdb")) {
        m = "idle.kalamdb"
        printf "\n%d idle connections of %d users with a live query each: opened in %s ms, %s MB to %s MB, %s %% CPU over %s s (%d pings)\n",
            median(m, "connections"), median(m, "users"), number(median(m, "open_ms")), number(median(m, "rss_before_kib") / 1024),
            number(median(m, "rss_after_kib") / 1024), number(median(m, "idle_cpu_percent")), number(median(m, "idle_s")), median(m, "pings")
    }
    if (has("subs.kalamdb")) {
        m = "subs.kalamdb"
        printf "\n%d subscriptions with distinct filters on %d connections: %s us to create one, %s bytes each\n", median(m, "subscriptions"),
            median(m, "connections"), number(median(m, "subscribe_us")), number(median(m, "bytes_per_subscription"))
    }
    if (has("nonmatching-equality.kalamdb")) {
        print "\nINSERT into a SHARED table with subscriptions that do not match, 1 client"
        inserts("nonmatching-equality.kalamdb", "equality")
        inserts("nonmatching-range.kalamdb", "range")
    }
    if (has("snapshot.kalamdb")) {
        printf "\nFrom subscribing to the last of %d rows of 120 bytes\n", median("snapshot.kalamdb", "rows")
        events("KalamDB", "snapshot.kalamdb")
        events("KalamDB, gzip", "snapshot-gzip.kalamdb")
    }
}

function live_targets(    i, name, m) {
    if (has("live.kalamdb")) {
        target("write to event, one at a time, p50", median("live.kalamdb", "p50_us") / 1000, "<=", 0.4, "ms")
        target("write to event, one at a time, p99", median("live.kalamdb", "p99_us") / 1000, "<=", 5, "ms")
        target("write to event, 500 writes/s, p50", median("live500.kalamdb", "p50_us") / 1000, "<=", 0.3, "ms")
        target("write to event, 500 writes/s, p99", median("live500.kalamdb", "p99_us") / 1000, "<=", 3, "ms")
    }
    if (has("fanout.kalamdb")) {
        target("deliveries/s vs. bare sockets", ratio("fanout.kalamdb", "fanout.bare", "throughput"), ">=", 0.7, "x")
        target("deliveries/s vs. Redis pub/sub", ratio("fanout.kalamdb", "fanout.redis", "throughput"), ">=", 0.8, "x")
    }
    if (has("fanout9000.kalamdb")) target("one event to all subscribers, p50", median("fanout9000.kalamdb", "p50_us") / 1000, "<=", 75, "ms")
    if (has("idle.kalamdb")) {
        target("memory of an idle connection with a live query", median("idle.kalamdb", "bytes_per_connection"), "<=", 2048, "bytes")
        target("CPU usage of idle connections", median("idle.kalamdb", "idle_cpu_percent"), "<=", 0.1, "%")
    }
    if (has("subs.kalamdb")) target("memory of a subscription", median("subs.kalamdb", "bytes_per_subscription"), "<=", 256, "bytes")
    split("equality range", name, " ")
    for (i = 1; i <= 2; i++) {
        m = "nonmatching-" name[i] ".kalamdb"
        if (!has(m)) continue
        target("INSERT, nonmatching " name[i] ": p50 spread", median(m, "p50_us_apart"), "<=", 10, "us")
        target("INSERT, nonmatching " name[i] ": mean spread", median(m, "mean_us_apart"), "<=", 10, "us")
    }
    if (has("snapshot.kalamdb")) {
        target("snapshot of 1,000 rows, p50", median("snapshot.kalamdb", "p50_us") / 1000, "<=", 3, "ms")
        target("snapshot of 1,000 rows, gzip, p50", median("snapshot-gzip.kalamdb", "p50_us") / 1000, "<=", 3, "ms")
    }
}

function sql_targets(    i) {
    if (has("page.kalamdb")) target("page of 10,000, no index: rate vs. PostgreSQL", ratio("page.kalamdb", "page.postgresql", "throughput"), ">=", 1, "x")
    if (has("page-indexed.kalamdb")) target("page of 10,000, index: rate vs. no index", ratio("page-indexed.kalamdb", "page.kalamdb", "throughput"), ">=", 5, "x")
    if (has("bulk.kalamdb")) target("INSERT of 1,000 rows: thousand rows/s", median("bulk.kalamdb", "throughput"), ">=", 200, "k/s")
    if (has("import.kalamdb")) target("import of CSV: throughput vs. PostgreSQL", ratio("import.kalamdb", "import.postgresql", "throughput"), ">=", 0.8, "x")
    if (has("update.kalamdb")) target("UPDATE, 64 clients: throughput vs. PostgreSQL", ratio("update.kalamdb", "update.postgresql", "throughput"), ">=", 1, "x")
    if (has("delete.kalamdb")) target("DELETE, 64 clients: throughput vs. PostgreSQL", ratio("delete.kalamdb", "delete.postgresql", "throughput"), ">=", 1, "x")
    if (has("group.kalamdb")) target("GROUP BY: time vs. DuckDB, 1 thread each", ratio("group.kalamdb", "group.duckdb", "p50_us"), "<=", 2, "x")
    if (has("join.kalamdb")) target("three-table join: time vs. PostgreSQL", ratio("join.kalamdb", "join.postgresql", "p50_us"), "<=", 1, "x")
    if (has("neighbour-insert.kalamdb")) for (i = 1; i <= n_crowds; i++) target("worst INSERT during " crowd_sql[i], median("neighbour-" crowds[i] ".kalamdb", "max_us") / 1000, "<=", 50, "ms")
    if (has("bind.kalamdb")) target("time to bind a repeated statement", median("bind.kalamdb", "most_us"), "<=", 2, "us")
}

function megabytes(title, bytes, count) { printf "  %-34s %10s MB    %6s bytes per row\n", title, number(bytes / 1e6), number(bytes / count) }

function cold_table(    m, n) {
    if (has("flush.kalamdb")) {
        m = "flush.kalamdb"
        printf "\nFlush of %d chat messages of about 200 bytes, 4 users\n", median(m, "rows")
        printf "  %-34s %10s rows/s   server %6s us per row\n", "KalamDB, by job duration", number(median(m, "throughput")), number(median(m, "server_cpu_us"))
        printf "  %-34s %10s rows/s\n", "DuckDB, the same rows to Parquet", number(median(m, "rows") * 1e6 / median("flush.duckdb", "p50_us"))
        print "\nINSERT of one row by 4 other users"
        speed("KalamDB, no flush", "flush-before.kalamdb")
        speed("KalamDB, during a flush", "flush-during.kalamdb")
    }
    if (has("space.kalamdb")) {
        m = "space.kalamdb"
        n = median(m, "rows")
        printf "\nDisk space of %d chat messages, all archived, with a primary key and an index on the conversation\n", n
        megabytes("KalamDB", median(m, "files_bytes") + median(m, "store_bytes"), n)
        megabytes("  Parquet files", median(m, "files_bytes"), n)
        megabytes("  hot store, compacted", median(m, "store_bytes"), n)
        megabytes("  hot store without the index", median(m, "store_no_index_bytes"), n)
        megabytes("  hot store before compaction", median(m, "store_before_bytes"), n)
        megabytes("PostgreSQL", median("space.postgresql", "bytes"), n)
    }
    if (has("scan.kalamdb")) {
        printf "\ncount, sum and avg GROUP BY a string with 1,000 values over %d archived rows of a SHARED table, 1 client\n", facts
        speed("KalamDB over HTTP, 1 thread", "scan.kalamdb")
        speed("DuckDB, the same files, 1 thread", "scan.duckdb")
        speed("PostgreSQL, prepared", "scan.postgresql")
        print "\nThe same query after 1 % of the rows were deleted"
        speed("KalamDB over HTTP, 1 thread", "scan-deleted.kalamdb")
        speed("DuckDB, the same files, all rows", "scan-deleted.duckdb")
        speed("PostgreSQL, prepared", "scan-deleted.postgresql")
    }
    if (has("history.kalamdb")) {
        printf "\nThe last 50 of a user's %d messages, all archived, in %d files, 1 client\n", median("history.kalamdb", "rows"), median("history.kalamdb", "files")
        speed("KalamDB, SQL text over HTTP", "history.kalamdb")
        speed("PostgreSQL, prepared", "history.postgresql")
    }
    if (has("key-select.kalamdb")) {
        print "\nOne row of this history by key, 1 client"
        speed("SELECT: KalamDB", "key-select.kalamdb")
        speed("SELECT: PostgreSQL", "key-select.postgresql")
        speed("UPDATE: KalamDB", "key-update.kalamdb")
        speed("UPDATE: KalamDB, hot row", "key-update-hot.kalamdb")
        speed("UPDATE: PostgreSQL", "key-update.postgresql")
        speed("DELETE: KalamDB", "key-delete.kalamdb")
        speed("DELETE: KalamDB, hot row", "key-delete-hot.kalamdb")
        speed("DELETE: PostgreSQL", "key-delete.postgresql")
    }
    if (has("files20.kalamdb")) {
        printf "\ncount, sum and max over a user's %d archived rows in %d files, 1 client\n", median("files20.kalamdb", "rows"), median("files20.kalamdb", "files")
        speed("KalamDB over HTTP, 1 thread", "files20.kalamdb")
        speed("DuckDB, the same files, 1 thread", "files20.duckdb")
        speed("PostgreSQL, prepared", "files20.postgresql")
    }
    if (has("cold-users.kalamdb")) {
        m = "cold-users.kalamdb"
        printf "\n%d users with only archived rows: %s MB without them, %s MB with them; archived in %s s\n", median(m, "users"),
            number(median(m, "rss_before_kib") / 1024), number(median(m, "rss_after_kib") / 1024), number(median(m, "archive_s"))
        latency("first query of each user", m)
    }
}

function cold_targets(    m) {
    if (has("flush.kalamdb")) {
        target("flush: thousand rows/s", median("flush.kalamdb", "throughput") / 1000, ">=", 250, "k/s")
        target("INSERT during a flush: p99 vs. no flush", ratio("flush-during.kalamdb", "flush-before.kalamdb", "p99_us"), "<=", 2, "x")
    }
    if (has("space.kalamdb")) {
        m = "space.kalamdb"
        target("archived history: disk space vs. PostgreSQL", (median(m, "files_bytes") + median(m, "store_bytes")) / median("space.postgresql", "bytes"), "<=", 0.25, "x")
    }
    if (has("scan.kalamdb")) {
        target("GROUP BY, archived: time vs. DuckDB", ratio("scan.kalamdb", "scan.duckdb", "p50_us"), "<=", 1.3, "x")
        target("GROUP BY, 1 % deleted: time vs. DuckDB", ratio("scan-deleted.kalamdb", "scan-deleted.duckdb", "p50_us"), "<=", 1.5, "x")
    }
    if (has("history.kalamdb")) target("last 50 messages of an archived history, p50", median("history.kalamdb", "p50_us") / 1000, "<=", 5, "ms")
    if (has("key-select.kalamdb")) {
        target("SELECT of an archived row by key, p50", median("key-select.kalamdb", "p50_us") / 1000, "<=", 3, "ms")
        target("UPDATE of an archived row, p50 above a hot one", (median("key-update.kalamdb", "p50_us") - median("key-update-hot.kalamdb", "p50_us")) / 1000, "<=", 3, "ms")
        target("DELETE of an archived row, p50 above a hot one", median("key-delete.kalamdb", "p50_us") - median("key-delete-hot.kalamdb", "p50_us"), "<=", 150, "us")
    }
    if (has("files20.kalamdb")) target("totals over 20 files, p50", median("files20.kalamdb", "p50_us") / 1000, "<=", 15, "ms")
    if (has("cold-users.kalamdb")) {
        target("memory of a user with archived rows only", median("cold-users.kalamdb", "bytes_per_user"), "<=", 100, "bytes")
        target("first query of such a user, p50", median("cold-users.kalamdb", "p50_us") / 1000, "<=", 5, "ms")
    }
}

function interruption(title, m) {
    printf "  %-34s %4d times   p50 %6s ms   p95 %6s ms   worst %6s ms\n", title, median(m, "times"), number(median(m, "p50_ms")), number(median(m, "p95_ms")), number(median(m, "max_ms"))
}
function cluster_table() {
    if (!has("cluster-failover")) return
    print "\nA single server and a cluster of three servers, all on this machine"
    speed("INSERT, 64 clients: single", "cluster-insert64.alone")
    speed("INSERT, 64 clients: cluster", "cluster-insert64.leader")
    speed("INSERT, 1 client: single", "cluster-insert1.alone")
    speed("INSERT, 1 client: cluster", "cluster-insert1.leader")
    speed("SELECT by key, 1 client: single", "cluster-select1.alone")
    speed("SELECT by key, 1 client: leader", "cluster-select1.leader")
    speed("SELECT by key, 1 client: follower", "cluster-select1.follower")
    interruption("leader killed: next write", "cluster-failover")
    interruption("node isolated: clients caught up", "cluster-cut-off")
}

function cluster_targets() {
    if (!has("cluster-failover")) return
    target("INSERT, 64 clients: cluster vs. single, rate", ratio("cluster-insert64.leader", "cluster-insert64.alone", "throughput"), ">=", 0.65, "x")
    target("INSERT, 1 client: cluster vs. single, p50", ratio("cluster-insert1.leader", "cluster-insert1.alone", "p50_us"), "<=", 2, "x")
    target("SELECT, 1 client: leader vs. single, p50", ratio("cluster-select1.leader", "cluster-select1.alone", "p50_us"), "<=", 1.1, "x")
    target("SELECT, 1 client: follower vs. single, p50", ratio("cluster-select1.follower", "cluster-select1.alone", "p50_us"), "<=", 2, "x")
    target("INSERT over HTTP: follower vs. leader, CPU", median("cluster-forwarding.http", "ratio"), "<=", 1.5, "x")
    target("simple INSERT: follower vs. leader, CPU", median("cluster-forwarding.simple", "ratio"), "<=", 1.5, "x")
    target("prepared INSERT: follower vs. leader, CPU", median("cluster-forwarding.prepared", "ratio"), "<=", 1.5, "x")
    target("from leader failure to the next write, p50", median("cluster-failover", "p50_ms"), "<=", 1000, "ms")
    target("from leader failure to the next write, p95", median("cluster-failover", "p95_ms"), "<=", 1500, "ms")
    target("live clients of an isolated node, all caught up", median("cluster-cut-off", "max_ms"), "<=", 3000, "ms")
}

function targets_table() {
    print "\nTargets"
    if (has("insert64.kalamdb")) target("INSERT, 64 clients: throughput vs. PostgreSQL", median("insert64.kalamdb", "throughput") / median("insert64.postgresql", "throughput"), ">=", 1.3, "x")
    if (has("insert1.kalamdb")) target("INSERT, 1 client: p50 vs. PostgreSQL", median("insert1.kalamdb", "p50_us") / median("insert1.postgresql", "p50_us"), "<=", 2, "x")
    if (has("select1core.kalamdb")) target("SELECT, 1 client, one core: p50 vs. PostgreSQL", ratio("select1core.kalamdb", "select1core.postgresql", "p50_us"), "<=", 2, "x")
    sql_targets()
    live_targets()
    cold_targets()
    cluster_targets()
    if (has("startup.kalamdb")) {
        target("memory when idle", median("startup.kalamdb", "idle_rss_kib") / 1024, "<=", 25, "MB")
        target("empty directory to first response", median("startup.kalamdb", "first_answer_ms"), "<=", 150, "ms")
    }
}

function write_json(    i, k, c, key) {
    printf "{\n  \"when\": \"%s\",\n  \"version\": \"%s\",\n  \"commit\": \"%s\",\n", when, escape(version), commit > json
    printf "  \"machine\": {\"cpu\": \"%s\", \"cores\": %d, \"memory_mib\": %d, \"kernel\": \"%s\", \"filesystem\": \"%s\"},\n", escape(cpu), cores, memory_kib / 1024, kernel, fs > json
    printf "  \"peers\": {\"postgresql\": \"%s\", \"redis\": \"%s\"},\n", escape(postgresql), redis > json
    printf "  \"quick\": %s,\n", quick > json
    printf "  \"durability\": \"sync\",\n  \"client_shares_machine\": true,\n  \"busy_percent_before\": %d,\n  \"rounds\": %d,\n  \"measurements\": {", busy, rounds > json
    for (i = 1; i <= measurements; i++) {
        printf("%s\n    \"%s\": {", (i > 1 ? "," : ""), order[i]) > json
        c = split(names[order[i]], key, " ")
        for (k = 1; k <= c; k++) printf("%s\"%s\": %.3f", (k > 1 ? ", " : ""), key[k], median(order[i], key[k])) > json
        printf "}" > json
    }
    printf "\n  },\n  \"targets\": [%s\n  ]\n}\n", targets > json
    close(json)
}

END {
    table()
    targets_table()
    write_json()
    printf "\n%s; details in %s\n", missed ? missed " target(s) missed" : "all targets met", json
    exit missed ? 3 : 0
}

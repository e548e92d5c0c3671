# Medians of run.sh's samples ("measurement name value" lines) as a table with the targets, and as JSON. Ends with 3
# when a target is missed.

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

# ratio(a, b, key): of the medians of two measurements.
function ratio(a, b, key) { return median(a, key) / median(b, key) }
function rows(title, m, each) {
    if (has(m)) printf "  %-34s %10s rows/s   p50 %8s us a statement\n", title, number(median(m, "throughput") * each), number(median(m, "p50_us"))
}

# target(title, value, direction, limit, unit): direction is ">=" or "<=".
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
    print "The load generator runs on the same machine and shares its cores. KalamDB is spoken to over TCP, PostgreSQL and Redis over"
    printf "Unix sockets. Medians of %d round(s); before them other work kept the machine %d %% busy.\n", rounds, busy
    for (c = 64; c >= 1; c -= 63) {
        if (!has("insert" c ".kalamdb")) continue
        printf "\nINSERT of one row of 120 bytes, %d client%s\n", c, (c > 1 ? "s, a user each" : "")
        speed("KalamDB, SQL text over HTTP", "insert" c ".kalamdb")
        speed("PostgreSQL, prepared", "insert" c ".postgresql")
        speed("Redis SET", "insert" c ".redis-set")
        speed("Redis XADD", "insert" c ".redis-xadd")
    }
    split("64 1 1core", kinds, " ")
    split("64 clients;1 client;1 client, client and server on one core", said, ";")
    for (c = 1; c <= 3; c++) {
        m = "select" kinds[c]
        if (!has(m ".kalamdb")) continue
        printf "\nSELECT by primary key, %d rows, %s\n", row_count, said[c]
        speed("KalamDB, SQL text over HTTP", m ".kalamdb")
        speed("bare h2o, the same answer", m ".bare-h2o")
        speed("PostgreSQL, prepared", m ".postgresql")
    }
    sql_table()
    live_table()
    cold_table()
    cluster_table()
    if (has("startup.kalamdb")) {
        printf "\nAlone: first answer after %s ms (slowest %s), %s MB when idle, %s %% processor when idle, stops in %s ms\n",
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
        print "\n50 newest of the 10,000 rows of one of 50 users, WHERE on a column without an index, 16 clients (a user each)"
        speed("KalamDB, SQL text over HTTP", "page.kalamdb")
        speed("PostgreSQL, index on the user", "page.postgresql")
        speed("KalamDB, index on that column", "page-indexed.kalamdb")
        speed("KalamDB, index on it and the order", "page-ordered.kalamdb")
    }
    if (has("bulk.kalamdb")) {
        print "\nINSERT of 1,000 rows of 120 bytes in one statement, 8 clients (a user each)"
        rows("KalamDB, SQL text over HTTP", "bulk.kalamdb", 1000)
        rows("PostgreSQL, SQL text", "bulk.postgresql", 1000)
    }
    if (has("neighbour-insert.kalamdb")) {
        printf "\nINSERTs of one row, 1 client, while another user writes %d rows or alters a table of %d\n", crowd_rows, many_rows
        for (i = 1; i <= n_crowds; i++) {
            m = "neighbour-" crowds[i] ".kalamdb"
            printf "  beside %-27s   worst %8s ms   p99 %8s us   %8s ms of its own\n", crowd_sql[i], number(median(m, "max_us") / 1000), number(median(m, "p99_us")), number(median(m, "own_ms"))
        }
    }
    if (has("import.kalamdb")) {
        printf "\nA CSV file of %d rows of 120 bytes into a table with a primary key\n", file_rows
        printf "  %-34s %10s rows/s\n", "kalam import", number(median("import.kalamdb", "throughput"))
        printf "  %-34s %10s rows/s\n", "PostgreSQL, psql copies the file", number(median("import.postgresql", "throughput"))
    }
    if (has("update.kalamdb")) {
        print "\nUPDATE of one row by key, 64 clients (a user each)"
        speed("KalamDB, SQL text over HTTP", "update.kalamdb")
        speed("PostgreSQL, prepared", "update.postgresql")
    }
    if (has("delete.kalamdb")) {
        print "\nDELETE of one row by key, 64 clients (a user each)"
        speed("KalamDB, SQL text over HTTP", "delete.kalamdb")
        speed("PostgreSQL, prepared", "delete.postgresql")
    }
    if (has("group.kalamdb")) {
        printf "\ncount, sum and avg GROUP BY a text of 1,000 values over %d hot rows of a SHARED table, 1 client\n", facts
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
        printf "\nA repeated statement before it runs (scan, look-up, bind): SELECT %.2f us, INSERT %.2f us, UPDATE %.2f us\n",
            median(m, "select_us"), median(m, "insert_us"), median(m, "update_us")
    }
}

function events(title, m) {
    if (has(m)) printf "  %-34s              p50 %8s us   p99 %8s us   max %8s us\n", title, number(median(m, "p50_us")), number(median(m, "p99_us")), number(median(m, "max_us"))
}
function deliveries(title, m) {
    if (has(m)) printf "  %-34s %10s/s   %6s us of the server each\n", title, number(median(m, "throughput")), number(median(m, "server_cpu_us"))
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
        events("KalamDB, on disk before the event", "live.kalamdb")
        events("Redis stream, on disk before too", "live.redis-stream")
        events("Redis pub/sub, not stored", "live.redis-pubsub")
        events("the disk alone: a write and a sync", "live.disk")
        print "\nThe same at 500 writes/s; time counts from when a write was due"
        events("KalamDB, on disk before the event", "live500.kalamdb")
        events("Redis stream, on disk before too", "live500.redis-stream")
        events("Redis pub/sub, not stored", "live500.redis-pubsub")
        events("the disk alone: a write and a sync", "live500.disk")
    }
    if (has("fanout.kalamdb")) {
        printf "\nDeliveries of events of %d bytes to %d subscribers of a SHARED table, one publisher, all over TCP\n",
            median("fanout.kalamdb", "event_bytes"), median("fanout.kalamdb", "subscribers")
        deliveries("KalamDB, on disk before the event", "fanout.kalamdb")
        deliveries("bare sockets, a write each", "fanout.bare")
        deliveries("Redis pub/sub, not stored", "fanout.redis")
    }
    if (has("fanout9000.kalamdb")) {
        printf "\nOne event to %d subscribers, until the last has it, all over TCP\n", median("fanout9000.kalamdb", "subscribers")
        events("KalamDB, on disk before the event", "fanout9000.kalamdb")
        events("bare sockets, a write each", "fanout9000.bare")
        events("Redis pub/sub, not stored", "fanout9000.redis")
    }
    if (has("idle.kalamdb")) {
        m = "idle.kalamdb"
        printf "\n%d idle connections of %d users with a live query each: opened in %s ms, %s MB to %s MB, %s %% processor in %s s (%d pings)\n",
            median(m, "connections"), median(m, "users"), number(median(m, "open_ms")), number(median(m, "rss_before_kib") / 1024),
            number(median(m, "rss_after_kib") / 1024), number(median(m, "idle_cpu_percent")), number(median(m, "idle_s")), median(m, "pings")
    }
    if (has("subs.kalamdb")) {
        m = "subs.kalamdb"
        printf "\n%d subscriptions with a filter of their own on %d connections: %s us to make one, %s bytes each\n", median(m, "subscriptions"),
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
        target("deliveries: of bare sockets'", ratio("fanout.kalamdb", "fanout.bare", "throughput"), ">=", 0.7, "x")
        target("deliveries: of Redis pub/sub's", ratio("fanout.kalamdb", "fanout.redis", "throughput"), ">=", 0.8, "x")
    }
    if (has("fanout9000.kalamdb")) target("one event to all subscribers, p50", median("fanout9000.kalamdb", "p50_us") / 1000, "<=", 75, "ms")
    if (has("idle.kalamdb")) {
        target("memory of an idle connection with a live query", median("idle.kalamdb", "bytes_per_connection"), "<=", 2048, "bytes")
        target("processor for idle connections", median("idle.kalamdb", "idle_cpu_percent"), "<=", 0.1, "%")
    }
    if (has("subs.kalamdb")) target("memory of a subscription", median("subs.kalamdb", "bytes_per_subscription"), "<=", 256, "bytes")
    split("equality range", name, " ")
    for (i = 1; i <= 2; i++) {
        m = "nonmatching-" name[i] ".kalamdb"
        if (!has(m)) continue
        target("INSERT beside others' " name[i] " filters, p50 apart", median(m, "p50_us_apart"), "<=", 10, "us")
        target("INSERT beside others' " name[i] " filters, mean apart", median(m, "mean_us_apart"), "<=", 10, "us")
    }
    if (has("snapshot.kalamdb")) {
        target("snapshot of 1,000 rows, p50", median("snapshot.kalamdb", "p50_us") / 1000, "<=", 3, "ms")
        target("snapshot of 1,000 rows, gzip, p50", median("snapshot-gzip.kalamdb", "p50_us") / 1000, "<=", 3, "ms")
    }
}

function sql_targets(    i) {
    if (has("page.kalamdb")) target("page of 10,000, no index: of PostgreSQL's", ratio("page.kalamdb", "page.postgresql", "throughput"), ">=", 1, "x")
    if (has("page-indexed.kalamdb")) target("page of 10,000, index: of without", ratio("page-indexed.kalamdb", "page.kalamdb", "throughput"), ">=", 5, "x")
    if (has("bulk.kalamdb")) target("INSERT of 1,000 rows: thousand rows/s", median("bulk.kalamdb", "throughput"), ">=", 200, "k/s")
    if (has("import.kalamdb")) target("import of CSV: of PostgreSQL's throughput", ratio("import.kalamdb", "import.postgresql", "throughput"), ">=", 0.8, "x")
    if (has("update.kalamdb")) target("UPDATE, 64 clients: of PostgreSQL's throughput", ratio("update.kalamdb", "update.postgresql", "throughput"), ">=", 1, "x")
    if (has("delete.kalamdb")) target("DELETE, 64 clients: of PostgreSQL's throughput", ratio("delete.kalamdb", "delete.postgresql", "throughput"), ">=", 1, "x")
    if (has("group.kalamdb")) target("GROUP BY: of DuckDB's time, 1 thread each", ratio("group.kalamdb", "group.duckdb", "p50_us"), "<=", 2, "x")
    if (has("join.kalamdb")) target("join of three: of PostgreSQL's time", ratio("join.kalamdb", "join.postgresql", "p50_us"), "<=", 1, "x")
    if (has("neighbour-insert.kalamdb")) for (i = 1; i <= n_crowds; i++) target("worst INSERT beside " crowd_sql[i], median("neighbour-" crowds[i] ".kalamdb", "max_us") / 1000, "<=", 50, "ms")
    if (has("bind.kalamdb")) target("a repeated statement before it runs", median("bind.kalamdb", "most_us"), "<=", 2, "us")
}

function megabytes(title, bytes, count) { printf "  %-34s %10s MB    %6s bytes a row\n", title, number(bytes / 1e6), number(bytes / count) }

function cold_table(    m, n) {
    if (has("flush.kalamdb")) {
        m = "flush.kalamdb"
        printf "\nFlush of %d chat messages of about 200 bytes, 4 users\n", median(m, "rows")
        printf "  %-34s %10s rows/s   server %6s us a row\n", "KalamDB, time of the job", number(median(m, "throughput")), number(median(m, "server_cpu_us"))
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
        megabytes("  its Parquet files", median(m, "files_bytes"), n)
        megabytes("  its hot store, compacted", median(m, "store_bytes"), n)
        megabytes("  its hot store without the index", median(m, "store_no_index_bytes"), n)
        megabytes("  its hot store as it was", median(m, "store_before_bytes"), n)
        megabytes("PostgreSQL", median("space.postgresql", "bytes"), n)
    }
    if (has("scan.kalamdb")) {
        printf "\ncount, sum and avg GROUP BY a text of 1,000 values over %d archived rows of a SHARED table, 1 client\n", facts
        speed("KalamDB over HTTP, 1 thread", "scan.kalamdb")
        speed("DuckDB, the same files, 1 thread", "scan.duckdb")
        speed("PostgreSQL, prepared", "scan.postgresql")
        print "\nThe same after 1 % of the rows were deleted"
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
        printf "\n%d users with archived rows and no others: %s MB without them, %s MB with them; moved in %s s\n", median(m, "users"),
            number(median(m, "rss_before_kib") / 1024), number(median(m, "rss_after_kib") / 1024), number(median(m, "archive_s"))
        latency("the first query of each", m)
    }
}

function cold_targets(    m) {
    if (has("flush.kalamdb")) {
        target("flush: thousand rows/s", median("flush.kalamdb", "throughput") / 1000, ">=", 250, "k/s")
        target("INSERT by others during a flush: of p99 without", ratio("flush-during.kalamdb", "flush-before.kalamdb", "p99_us"), "<=", 2, "x")
    }
    if (has("space.kalamdb")) {
        m = "space.kalamdb"
        target("archived history: of PostgreSQL's disk space", (median(m, "files_bytes") + median(m, "store_bytes")) / median("space.postgresql", "bytes"), "<=", 0.25, "x")
    }
    if (has("scan.kalamdb")) {
        target("GROUP BY, archived: of DuckDB's time", ratio("scan.kalamdb", "scan.duckdb", "p50_us"), "<=", 1.3, "x")
        target("GROUP BY, 1 % deleted: of DuckDB's time", ratio("scan-deleted.kalamdb", "scan-deleted.duckdb", "p50_us"), "<=", 1.5, "x")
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
    print "\nA single server, and three that are one database, on this machine"
    speed("INSERT, 64 clients: alone", "cluster-insert64.alone")
    speed("INSERT, 64 clients: three", "cluster-insert64.leader")
    speed("INSERT, 1 client: alone", "cluster-insert1.alone")
    speed("INSERT, 1 client: three", "cluster-insert1.leader")
    speed("SELECT by key, 1 client: alone", "cluster-select1.alone")
    speed("SELECT by key, 1 client: leader", "cluster-select1.leader")
    speed("SELECT by key, 1 client: follower", "cluster-select1.follower")
    interruption("the leader is killed: next write", "cluster-failover")
    interruption("a server is cut off: its clients", "cluster-cut-off")
}

function cluster_targets() {
    if (!has("cluster-failover")) return
    target("INSERT, 64 clients: three of one's throughput", ratio("cluster-insert64.leader", "cluster-insert64.alone", "throughput"), ">=", 0.6, "x")
    target("INSERT, 1 client: three of one's p50", ratio("cluster-insert1.leader", "cluster-insert1.alone", "p50_us"), "<=", 2, "x")
    target("SELECT, 1 client: leader of one's p50", ratio("cluster-select1.leader", "cluster-select1.alone", "p50_us"), "<=", 1.1, "x")
    target("SELECT, 1 client: follower of one's p50", ratio("cluster-select1.follower", "cluster-select1.alone", "p50_us"), "<=", 2, "x")
    target("from the leader's end to a write, p50", median("cluster-failover", "p50_ms"), "<=", 1000, "ms")
    target("from the leader's end to a write, p95", median("cluster-failover", "p95_ms"), "<=", 1500, "ms")
    target("live clients of a server cut off, all current", median("cluster-cut-off", "max_ms"), "<=", 3000, "ms")
}

function targets_table() {
    print "\nTargets"
    if (has("insert64.kalamdb")) target("INSERT, 64 clients: of PostgreSQL's throughput", median("insert64.kalamdb", "throughput") / median("insert64.postgresql", "throughput"), ">=", 1.3, "x")
    if (has("insert1.kalamdb")) target("INSERT, 1 client: of PostgreSQL's p50", median("insert1.kalamdb", "p50_us") / median("insert1.postgresql", "p50_us"), "<=", 2, "x")
    if (has("select64.kalamdb")) target("SELECT, 64 clients: of bare h2o's throughput", median("select64.kalamdb", "throughput") / median("select64.bare-h2o", "throughput"), ">=", 0.75, "x")
    if (has("select1core.kalamdb")) target("SELECT, 1 client, one core: of PostgreSQL's p50", ratio("select1core.kalamdb", "select1core.postgresql", "p50_us"), "<=", 2, "x")
    sql_targets()
    live_targets()
    cold_targets()
    cluster_targets()
    if (has("startup.kalamdb")) {
        target("memory when idle", median("startup.kalamdb", "idle_rss_kib") / 1024, "<=", 25, "MB")
        target("empty directory to first answer", median("startup.kalamdb", "first_answer_ms"), "<=", 150, "ms")
    }
}

function write_json(    i, k, c, key) {
    printf "{\n  \"when\": \"%s\",\n  \"version\": \"%s\",\n  \"commit\": \"%s\",\n", when, escape(version), commit > json
    printf "  \"machine\": {\"cpu\": \"%s\", \"cores\": %d, \"kernel\": \"%s\", \"filesystem\": \"%s\"},\n", escape(cpu), cores, kernel, fs > json
    printf "  \"peers\": {\"postgresql\": \"%s\", \"redis\": \"%s\"},\n", escape(postgresql), redis > json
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

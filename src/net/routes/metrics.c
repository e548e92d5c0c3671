/* GET /metrics: the server's metrics in the Prometheus text format 0.0.4.
 *
 * The `metrics` table lists each metric once, in the order of the response. Nothing is counted only for this endpoint:
 * the values come from counters that each component keeps anyway, and that system.stats also shows.
 *
 * Some values require reading directories (the store's files and, on older systems, the open descriptors), which can be
 * slow. A dedicated thread therefore writes the text, and the event loop only sends it. That thread has no other work,
 * so metrics stay available when the server is overloaded, which is when they are needed most. */
#include "cluster/sharding/moves.h"
#include "modules/connectors/connector.h"
#include "net/core/certificate.h"
#include "net/routes/routes.h"
#include "os/real_time.h"
#include "storage/writer/shard_map.h"
#include "txn/footprint.h"

#include <inttypes.h>
#include <malloc.h>

#define LAGS_MAX 200   /* maximum number of consumer groups with their own series; the rest share one */
#define SIZE_BOUNDS 10 /* number of buckets in a size histogram (1 to 512), used for commands per commit */

/* All values collected for one scrape. The entries of `metrics` refer to its fields by offset. */
struct scrape {
    struct kl_net *server;
    struct kl_net_stats net;
    struct kl_live_stats live;
    struct kl_engine_stats engine;
    struct kl_kv_stats store;
    struct kl_process_stats process;
    struct kl_budget_stats budget;
    uint64_t uptime_s, writable, max_files, topic_bytes, thread_violations;
    struct kl_buf lags; /* formatted lines of topic_lag_messages */
    size_t n_lags;
    uint64_t other_lag;       /* total lag of the groups beyond LAGS_MAX */
    struct kl_buf connectors; /* formatted lines of all connector metrics */
    /* the engine whose modules declare further kinds of problems */
    const struct kl_engine *modules;
    uint64_t problems[KL_PROBLEM_KINDS_MAX];
    int64_t table_lock_wait_ms;
    bool clustered; /* the server is in a cluster; if false, `cluster` and `cluster_stats` are unset */
    struct kl_raft_state cluster;
    struct kl_raft_stats cluster_stats;
    uint64_t leads;
    struct kl_net__certificate certificate;
    struct kl_move_stats moves;
};

enum kind { GAUGE, COUNTER, DURATIONS, SIZES };

struct metric {
    const char *name; /* metric name without the "kalamdb_" prefix */
    enum kind kind;
    const char *help;
    size_t at; /* offset of a uint64_t or struct kl_histogram_sum in struct scrape; unused if `put` is set */
    /* writes a metric that has labels or a fractional value, or NULL */
    void (*put)(struct kl_buf *b, const char *name, const struct scrape *f);
};

/* ---- metrics with labels ---- */

static void put_value(struct kl_buf *b, const char *name, const char *labels, uint64_t value) {
    kl_buf_printf(b, "kalamdb_%s%s %" PRIu64 "\n", name, labels, value);
}

static void put_feed_lag(struct kl_buf *b, const char *name, const struct scrape *f) {
    kl_buf_printf(b, "kalamdb_%s %.3f\n", name, (double)f->moves.feed_lag_ms / 1000);
}

static void put_table_lock_wait(struct kl_buf *b, const char *name, const struct scrape *f) {
    kl_buf_printf(b, "kalamdb_%s %.3f\n", name, (double)f->table_lock_wait_ms / 1000);
}

static void put_moves(struct kl_buf *b, const char *name, const struct scrape *f) {
    put_value(b, name, "{result=\"completed\"}", f->moves.completed);
    put_value(b, name, "{result=\"aborted\"}", f->moves.aborted);
}

static void put_build(struct kl_buf *b, const char *name, const struct scrape *f) {
    (void)f;
    char labels[128];
    snprintf(labels, sizeof labels, "{version=\"%s\",build_date=\"%s\"}", KL_VERSION, kl_net_build_date());
    put_value(b, name, labels, 1);
}

static void put_connections(struct kl_buf *b, const char *name, const struct scrape *f) {
    uint64_t all = f->net.connections, websockets = KL_MIN(f->net.websockets, all);
    uint64_t postgres = KL_MIN(f->net.postgres, all - websockets);
    put_value(b, name, "{protocol=\"http\"}", all - websockets - postgres);
    put_value(b, name, "{protocol=\"postgres\"}", postgres);
    put_value(b, name, "{protocol=\"websocket\"}", websockets);
}

static void put_responses(struct kl_buf *b, const char *name, const struct scrape *f) {
    for (int i = 0; i < KL_NET_CLASSES; i++) {
        char labels[] = "{class=\"?xx\"}";
        *strchr(labels, '?') = (char)('1' + i);
        put_value(b, name, labels, f->net.responses[i]);
    }
}

static void put_errors(struct kl_buf *b, const char *name, const struct scrape *f) {
    for (int rc = KL_OK + 1; rc < KL_E_COUNT_; rc++) {
        char labels[128];
        snprintf(labels, sizeof labels, "{code=\"%s\",reason=\"%s\"}", kl_rc_wire(rc), kl_rc_name(rc));
        put_value(b, name, labels, f->net.errors[rc]);
    }
}

static void put_cross_shard(struct kl_buf *b, const char *name, const struct scrape *f) {
    put_value(b, name, "", kl_engine_cross_shard_transactions(f->server->options.engine));
}

static void put_writer_queues(struct kl_buf *b, const char *name, const struct scrape *f) {
    struct kl_engine *e = f->server->options.engine;
    for (unsigned i = 0; i < kl_engine_writers(e); i++) {
        char labels[32];
        snprintf(labels, sizeof labels, "{writer=\"%u\"}", i);
        put_value(b, name, labels, kl_engine_writer_queue(e, i));
    }
}

/* Returns the resident part of the C library's free memory. Its own figure includes pages that it has released. */
static uint64_t retained_bytes(const struct kl_process_stats *process) {
    const struct mallinfo2 heap = mallinfo2();
    uint64_t used = process->code_bytes + heap.uordblks + heap.hblkhd;
    return KL_MIN((uint64_t)heap.fordblks, process->rss_bytes - KL_MIN(used, process->rss_bytes));
}

/* Writes the memory of each component that tracks its size, and then the unaccounted rest of the resident memory. */
static void put_memory(struct kl_buf *b, const char *name, const struct scrape *f) {
    const struct {
        const char *part;
        uint64_t bytes;
    } parts[] = {{"code", f->process.code_bytes}, {"users", f->budget.bytes},
        {"store_memtables", f->store.memtable_bytes}, {"store_cache", f->store.cache_bytes},
        {"row_cache", f->engine.row_cache_bytes}, {"resident_partitions", f->engine.resident_bytes},
        {"cold_cache", f->engine.cold_cache_bytes}, {"streams", f->engine.stream_bytes},
        {"vector_indexes", f->engine.vector_bytes}, {"live_output", f->live.queued_bytes},
        {"allocator", retained_bytes(&f->process)}};
    uint64_t unaccounted = f->process.rss_bytes;
    char labels[64];
    for (size_t i = 0; i < KL_LEN(parts); i++) {
        snprintf(labels, sizeof labels, "{part=\"%s\"}", parts[i].part);
        put_value(b, name, labels, parts[i].bytes);
        unaccounted -= KL_MIN(unaccounted, parts[i].bytes);
    }
    put_value(b, name, "{part=\"unaccounted\"}", unaccounted);
}

static void put_label(struct kl_buf *b, const char *name, struct kl_slice value) {
    kl_buf_printf(b, "%s=\"", name);
    for (size_t i = 0; i < value.len; i++) {
        char c = value.ptr[i];
        kl_buf_puts(b, c == '"' || c == '\\' || c == '\n' ? "\\" : "");
        kl_buf_putc(b, c == '\n' ? 'n' : c);
    }
    kl_buf_putc(b, '"');
}

static void add_lag(void *ctx, struct kl_slice topic, struct kl_slice group, uint64_t lag) {
    struct scrape *f = ctx;
    if (f->n_lags == LAGS_MAX) {
        f->other_lag += lag;
        return;
    }
    f->n_lags++;
    kl_buf_puts(&f->lags, "kalamdb_topic_lag_messages{");
    put_label(&f->lags, "topic", topic);
    put_label(&f->lags, ",group", group);
    kl_buf_printf(&f->lags, "} %" PRIu64 "\n", lag);
}

static void put_lags(struct kl_buf *b, const char *name, const struct scrape *f) {
    kl_buf_slice(b, kl_buf_view(&f->lags));
    put_value(b, name, "{topic=\"\",group=\"\"}", f->other_lag);
}

/* Formats the metrics of one connector. Its name contains no characters that need escaping. */
static void add_connector(void *ctx, const struct kl_connector_report *c) {
    struct kl_buf *lines = &((struct scrape *)ctx)->connectors;
    char labels[KL_GROUP_NAME_MAX + 64];
    snprintf(labels, sizeof(labels), "{connector=\"%s\",state=\"%s\"}", c->connector->name,
        kl_connector_state_name(c->state));
    put_value(lines, "connector_state", labels, 1);
    snprintf(labels, sizeof(labels), "{connector=\"%s\"}", c->connector->name);
    put_value(lines, "connector_lag_messages", labels, c->lag);
    put_value(lines, "connector_lag_seconds", labels, c->lag_seconds);
    put_value(lines, "connector_done_total", labels, c->status.done);
    put_value(lines, "connector_given_up_total", labels, c->status.given_up);
    put_value(lines, "connector_held", labels, c->status.held);
    put_value(lines, "connector_lost_total", labels, c->status.lost);
}

/* Writes the lines of one connector metric. */
static void put_connectors(struct kl_buf *b, const char *name, const struct scrape *f) {
    struct kl_slice rest = kl_buf_view(&f->connectors);
    for (const char *end; rest.len > 0 && (end = memchr(rest.ptr, '\n', rest.len)) != NULL;) {
        struct kl_slice line = kl_slice(rest.ptr, (size_t)(end + 1 - rest.ptr));
        if (kl_slice_starts_with(kl_slice_from(line, strlen("kalamdb_")), kl_slice_str(name))) {
            kl_buf_slice(b, line);
        }
        rest = kl_slice_from(rest, line.len);
    }
}

static void add_problem(void *ctx, const struct kl_problem *p) { ((struct scrape *)ctx)->problems[p->kind]++; }

static void put_problems(struct kl_buf *b, const char *name, const struct scrape *f) {
    for (int k = 0; kl_problem_name(f->modules, k) != NULL; k++) {
        char labels[96];
        snprintf(labels, sizeof labels, "{problem=\"%s\",severity=\"%s\"}", kl_problem_name(f->modules, k),
            kl_problem_is_critical(f->modules, k) ? "critical" : "warning");
        put_value(b, name, labels, f->problems[k]);
    }
}

static void put_cpu(struct kl_buf *b, const char *name, const struct scrape *f) {
    (void)f;
    uint64_t us = (uint64_t)kl_process_cpu_us();
    kl_buf_printf(b, "kalamdb_%s %" PRIu64 ".%06" PRIu64 "\n", name, us / 1000000, us % 1000000);
}

static void put_certificate_expiry(struct kl_buf *b, const char *name, const struct scrape *f) {
    if (f->certificate.expires_s != 0) {
        put_value(b, name, "", (uint64_t)f->certificate.expires_s);
    }
}

static void put_certificate_rejected(struct kl_buf *b, const char *name, const struct scrape *f) {
    put_value(b, name, "", f->certificate.is_rejected);
}

/* ---- cluster metrics ---- */

static void put_has_leader(struct kl_buf *b, const char *name, const struct scrape *f) {
    char labels[24];
    snprintf(labels, sizeof labels, "{group=\"%u\"}", kl__own_group(f->server->options.engine));
    put_value(b, name, labels, f->cluster.leader != 0);
}

static void put_peers(struct kl_buf *b, const char *name, const struct scrape *f,
    bool (*value)(const struct scrape *f, const struct kl_raft_member *m, char *out, size_t size)) {
    for (size_t i = 0; i < f->cluster.n_members; i++) {
        const struct kl_raft_member *m = &f->cluster.members[i];
        char text[40];
        if (i > 0 && value(f, m, text, sizeof text)) { /* skip the first member, which is this node */
            kl_buf_printf(b, "kalamdb_%s{peer=\"%u\"} %s\n", name, m->node, text);
        }
    }
}

static bool is_up(const struct scrape *f, const struct kl_raft_member *m, char *out, size_t size) {
    return snprintf(out, size, "%d", m->reachable) > 0;
}

static void put_peers_up(struct kl_buf *b, const char *name, const struct scrape *f) { put_peers(b, name, f, is_up); }

static bool lag(const struct scrape *f, const struct kl_raft_member *m, char *out, size_t size) {
    uint64_t last = f->cluster.last_index;
    return f->leads && snprintf(out, size, "%" PRIu64, last - KL_MIN(last, m->last_index)) > 0;
}

static void put_peer_lags(struct kl_buf *b, const char *name, const struct scrape *f) { put_peers(b, name, f, lag); }

static void put_files_missing(struct kl_buf *b, const char *name, const struct scrape *f) {
    if (f->cluster.n_members > 0 && f->cluster.members[0].report.files_missing >= 0) {
        kl_buf_printf(b, "kalamdb_%s %" PRId64 "\n", name, f->cluster.members[0].report.files_missing);
    }
}

static bool round_trip(const struct scrape *f, const struct kl_raft_member *m, char *out, size_t size) {
    return m->reachable && snprintf(out, size, "%.6f", (double)m->round_trip_us / 1e6) > 0;
}

static void put_round_trips(struct kl_buf *b, const char *name, const struct scrape *f) {
    put_peers(b, name, f, round_trip);
}

static bool clock_offset(const struct scrape *f, const struct kl_raft_member *m, char *out, size_t size) {
    return m->reachable && snprintf(out, size, "%.6f", (double)m->clock_offset_us / 1e6) > 0;
}

static void put_forwarded(struct kl_buf *b, const char *name, const struct scrape *f) {
    put_value(b, name, "{result=\"answered\"}", f->net.forwarded);
    put_value(b, name, "{result=\"failed\"}", f->net.forward_failures);
    put_value(b, name, "{result=\"answered\",to=\"group\"}", f->net.group_forwarded);
    put_value(b, name, "{result=\"failed\",to=\"group\"}", f->net.group_forward_failures);
}

static void put_clock_offsets(struct kl_buf *b, const char *name, const struct scrape *f) {
    put_peers(b, name, f, clock_offset);
}

/* ---- the table of metrics ---- */

#define AT(field) offsetof(struct scrape, field), NULL
#define BY(function) 0, function

static const struct metric metrics[] = {
    {"build_info", GAUGE, "Always 1; the labels identify the running version.", BY(put_build)},
    {"uptime_seconds", GAUGE, "Time since the server started.", AT(uptime_s)},
    {"writable", GAUGE,
        "0 while the disk is full, or from a write that could not be made durable until the next restart; otherwise 1.",
        AT(writable)},
    {"problems", GAUGE, "Current problems by kind. See system.problems for details and advice.", BY(put_problems)},
    {"table_lock_wait_seconds", GAUGE, "Duration of the longest current wait for a table lock.",
        BY(put_table_lock_wait)},

    {"connections", GAUGE, "Open connections.", BY(put_connections)},
    {"connections_accepted_total", COUNTER, "Connections accepted.", AT(net.accepted)},
    {"connections_refused_total", COUNTER, "Connections rejected because of performance.max_connections.",
        AT(net.refused)},
    {"tls_certificate_expiry_timestamp_seconds", GAUGE, "Time at which the certificate in use expires.",
        BY(put_certificate_expiry)},
    {"tls_certificate_rejected", GAUGE, "1 if the certificate's files have changed but cannot be loaded, otherwise 0.",
        BY(put_certificate_rejected)},
    {"postgres_statements_total", COUNTER, "Statements run for PostgreSQL clients.", AT(net.pg_statements)},
    {"postgres_errors_total", COUNTER, "Statements of PostgreSQL clients that failed or could not be prepared.",
        AT(net.pg_errors)},
    {"postgres_refused_logins_total", COUNTER, "Rejected logins of PostgreSQL clients.", AT(net.pg_refused)},
    {"postgres_refused_cancels_total", COUNTER,
        "Cancel requests ignored because their address exceeded the rate limit.", AT(net.pg_refused_cancels)},
    {"http_requests_total", COUNTER, "HTTP requests received, including WebSocket upgrades.", AT(net.requests)},
    {"http_requests_in_progress", GAUGE, "HTTP requests in progress, including this one.", AT(net.in_progress)},
    {"http_responses_total", COUNTER, "HTTP responses by status class; 1xx are WebSocket upgrades.", BY(put_responses)},
    {"http_request_duration_seconds", DURATIONS,
        "Time from the arrival of a complete request until its response was ready. Excludes waits for messages.",
        AT(net.duration_ns)},
    {"errors_total", COUNTER, "Error responses by error code and detailed reason.", BY(put_errors)},

    {"statements_total", COUNTER, "SQL statements started.", AT(engine.statements)},
    {"slow_statements_total", COUNTER, "Statements that took logging.slow_statement_ms or longer.",
        AT(engine.slow_statements)},
    {"queries_given_up_total", COUNTER, "Queries that exceeded their native execution budget and restarted in DuckDB.",
        AT(engine.duck_fallbacks)},
    {"write_attempts_abandoned_total", COUNTER,
        "Writes that were too costly for a writer thread, and restarted in the query pool.",
        AT(engine.abandoned_writes)},
    {"plan_cache_entries", GAUGE, "Plans cached by the event loops.", AT(engine.plan_cache_size)},
    {"plan_cache_hits_total", COUNTER, "Statements whose plan was found in the cache.", AT(engine.plan_cache_hits)},
    {"plan_cache_misses_total", COUNTER, "Statements that had to be planned.", AT(engine.plan_cache_misses)},
    {"row_cache_bytes", GAUGE, "Memory used by cached rows that were read by primary key.", AT(engine.row_cache_bytes)},
    {"row_cache_hits_total", COUNTER, "Reads by primary key that found their row in memory.",
        AT(engine.row_cache_hits)},
    {"row_cache_misses_total", COUNTER, "Reads by primary key that had to read the store.",
        AT(engine.row_cache_misses)},
    {"resident_partitions", GAUGE, "Partitions that are in memory because they are scanned often.",
        AT(engine.resident_partitions)},
    {"resident_bytes", GAUGE, "Memory used by resident partitions.", AT(engine.resident_bytes)},
    {"stream_rows", GAUGE, "Rows of STREAM tables.", AT(engine.stream_rows)},
    {"stream_bytes", GAUGE, "Memory used by the rows of STREAM tables.", AT(engine.stream_bytes)},

    {"writes_total", COUNTER, "INSERT, UPDATE and DELETE statements run.", AT(engine.writes)},
    {"cross_shard_transactions_total", COUNTER, "Transactions that would fail if sharding were enabled.",
        BY(put_cross_shard)},
    {"commit_duration_seconds", DURATIONS, "Time that a writer took to make a batch of statements durable.",
        AT(engine.commit_ns)},
    {"commit_commands", SIZES, "Statements and transactions that one commit made durable.", AT(engine.commit_commands)},
    {"writer_queue_length", GAUGE, "Commands waiting for a writer thread.", BY(put_writer_queues)},
    {"query_queue_length", GAUGE, "Tasks waiting for the query pool.", AT(engine.query_queue)},
    {"background_queue_length", GAUGE, "Jobs waiting for the background thread.", AT(engine.background_queue)},
    {"flush_duration_seconds", DURATIONS, "Duration of the flush jobs that archived at least one row.",
        AT(engine.flush_ns)},
    {"jobs_failed", GAUGE, "Background jobs of the last 7 days that failed: see system.jobs.", AT(engine.jobs_failed)},
    {"last_backup_timestamp_seconds", GAUGE,
        "Start of the last completed backup in seconds since 1970, or 0 if there was none in the last 7 days.",
        AT(engine.last_backup_s)},
    {"backup_schedules_failing", GAUGE, "Backup schedules whose last run failed: see system.backup_schedules.",
        AT(engine.failing_schedules)},
    {"encryption_incomplete", GAUGE, "1 until existing data is encrypted or a key rotation completes, otherwise 0.",
        AT(engine.encrypting)},

    {"connector_state", GAUGE, "Always 1; the labels give the state of each connector.", BY(put_connectors)},
    {"connector_lag_messages", GAUGE, "Messages that await delivery by a connector.", BY(put_connectors)},
    {"connector_lag_seconds", GAUGE, "Age of the oldest message that awaits delivery by a connector.",
        BY(put_connectors)},
    {"connector_done_total", COUNTER, "Messages that a connector has delivered.", BY(put_connectors)},
    {"connector_given_up_total", COUNTER, "Messages that a connector has moved to its dead-letter topic.",
        BY(put_connectors)},
    {"connector_held", GAUGE, "Undeliverable messages that a connector holds.", BY(put_connectors)},
    {"connector_lost_total", COUNTER, "Messages that were deleted before a connector delivered them.",
        BY(put_connectors)},

    {"topic_published_total", COUNTER, "Messages written to topics.", AT(engine.topic_published)},
    {"topic_consumed_total", COUNTER, "Messages delivered to consumer groups, including redeliveries.",
        AT(engine.topic_consumed)},
    {"topic_acknowledged_total", COUNTER, "Messages that consumer groups have acknowledged.",
        AT(engine.topic_acknowledged)},
    {"topic_lag_messages", GAUGE,
        "Unacknowledged messages per consumer group. Groups beyond the first 200 share a series with empty labels.",
        BY(put_lags)},
    {"topic_bytes", GAUGE, "Size of the messages stored in topics, before compression.", AT(topic_bytes)},

    {"live_subscriptions", GAUGE, "Subscriptions of live queries.", AT(live.subscriptions)},
    {"live_clients", GAUGE, "Connections that are authenticated for live queries.", AT(live.clients)},
    {"live_deliveries_total", COUNTER, "Changes delivered to subscriptions.", AT(live.delivered)},
    {"live_catch_ups_total", COUNTER, "Subscriptions that fell behind and caught up from storage.",
        AT(live.dropped_to_catch_up)},
    {"live_resyncs_total", COUNTER, "Resumes that needed a full snapshot.", AT(live.resyncs)},
    {"live_runs_total", COUNTER, "Executions of live queries that are re-evaluated in full.", AT(live.runs)},
    {"live_event_latency_seconds", DURATIONS, "Time from a commit until its events were passed to the sockets.",
        AT(live.event_ns)},
    {"live_output_bytes", GAUGE, "Size of live query messages that have not been sent yet.", AT(live.queued_bytes)},
    {"live_stalled_clients", GAUGE, "Clients that read more slowly than their messages are produced.",
        AT(live.stalled_clients)},

    {"cluster_is_leader", GAUGE, "1 if this node is the leader, otherwise 0.", AT(leads)},
    {"cluster_has_leader", GAUGE, "1 if this node knows a leader of its Raft group, otherwise 0.", BY(put_has_leader)},
    {"cluster_term", GAUGE, "Current Raft term.", AT(cluster.term)},
    {"cluster_elections_total", COUNTER, "Leader changes that this node has observed.", AT(cluster_stats.elections)},
    {"cluster_commit_index", GAUGE, "Index of the last log entry that a quorum has stored.", AT(cluster.commit_index)},
    {"cluster_applied_index", GAUGE, "Index of the last log entry that this node has applied.",
        AT(cluster.applied_index)},
    {"cluster_files_missing", GAUGE, "Files that this node still has to fetch.", BY(put_files_missing)},
    {"cluster_peer_up", GAUGE, "1 if this node is connected to the peer, otherwise 0.", BY(put_peers_up)},
    {"cluster_peer_lag_entries", GAUGE, "Log entries that the peer does not have yet. Reported only by the leader.",
        BY(put_peer_lags)},
    {"cluster_peer_rtt_seconds", GAUGE, "Round-trip time to the peer.", BY(put_round_trips)},
    {"cluster_clock_offset_seconds", GAUGE, "How far the peer's clock is ahead of this node's clock.",
        BY(put_clock_offsets)},
    {"cluster_feed_lag_seconds", GAUGE, "How far this node's global data is behind group 0.", BY(put_feed_lag)},
    {"cluster_shards", GAUGE, "User shards that this node's group owns.", AT(moves.shards)},
    {"cluster_moves_total", COUNTER, "Shard moves that this node ended as the leader of group 0.", BY(put_moves)},
    {"cluster_move_pause_seconds", DURATIONS, "Time from the freeze of a shard until its switch.", AT(moves.pause_ns)},
    {"cluster_commit_seconds", DURATIONS, "Time until a quorum had a log entry on disk.", AT(cluster_stats.commit_ns)},
    {"cluster_read_wait_seconds", DURATIONS, "Time of read barriers, which reads can share.",
        AT(cluster_stats.read_ns)},
    {"cluster_log_sync_seconds", DURATIONS, "Time until log entries were on this node's disk.",
        AT(cluster_stats.log_sync_ns)},
    {"cluster_log_bytes", GAUGE, "Size of the entries in this node's log.", AT(cluster_stats.log_bytes)},
    {"cluster_forwarded_total", COUNTER, "Requests forwarded to the leader or to another group.", BY(put_forwarded)},
    {"cluster_piped_connections", GAUGE, "Connections that are relayed to another group.", AT(net.piped)},
    {"cluster_moved_clients_total", COUNTER, "Times that a client was asked to move to another server.", AT(net.moved)},
    {"cluster_commit_unknown_total", COUNTER, "Writes whose outcome was unknown.", AT(cluster_stats.unknown_commits)},

    {"store_disk_bytes", GAUGE, "Size of the store's files.", AT(store.disk_bytes)},
    {"disk_free_bytes", GAUGE, "Free space on the disk that holds the store.", AT(store.disk_free_bytes)},
    {"disk_total_bytes", GAUGE, "Total size of the disk that holds the store.", AT(store.disk_total_bytes)},
    {"store_memtable_bytes", GAUGE, "Memory used by writes that have not been flushed to a table file yet.",
        AT(store.memtable_bytes)},
    {"store_cache_bytes", GAUGE, "Memory used by cached table blocks and by the indexes of open table files.",
        AT(store.cache_bytes)},

    {"memory_bytes", GAUGE,
        "Process memory by component. \"allocator\" is freed memory kept for reuse, and "
        "\"unaccounted\" includes connections, plans and running queries.",
        BY(put_memory)},
    {"users_memory_bytes", GAUGE,
        "Memory charged to users for results, unsent responses and the rows of running statements.", AT(budget.bytes)},
    {"users_memory_limit_bytes", GAUGE, "Limit on the memory charged to users (limits.memory_bytes).",
        AT(budget.max_bytes)},
    {"users_memory_largest_bytes", GAUGE, "Largest amount of memory charged to a single user.", AT(budget.user_bytes)},
    {"users_memory_refused_total", COUNTER, "Memory requests of users that were rejected.", AT(budget.refused)},

    {"process_cpu_seconds_total", COUNTER, "CPU time of all threads.", BY(put_cpu)},
    {"process_resident_memory_bytes", GAUGE, "Resident memory of the process.", AT(process.rss_bytes)},
    {"process_virtual_memory_bytes", GAUGE, "Virtual memory of the process.", AT(process.virtual_bytes)},
    {"process_threads", GAUGE, "Threads of the process.", AT(process.threads)},
    {"thread_violations_total", COUNTER, "Calls on a wrong thread, such as a blocking call on an event loop.",
        AT(thread_violations)},
    {"process_open_fds", GAUGE, "Open file descriptors.", AT(process.files)},
    {"process_max_fds", GAUGE, "Maximum number of open file descriptors.", AT(max_files)},
};

/* ---- text format ---- */

/* Writes a duration in seconds without trailing zeros, because bucket bounds appear in labels that people read. */
static void put_seconds(struct kl_buf *b, uint64_t ns) {
    char text[40];
    int len = snprintf(text, sizeof text, "%" PRIu64 ".%09" PRIu64, ns / 1000000000, ns % 1000000000);
    while (text[len - 1] == '0' && text[len - 2] != '.') {
        len--;
    }
    kl_buf_append(b, text, (size_t)len);
}

/* Writes the cumulative buckets, the sum and the count of a histogram. */
static void put_histogram(struct kl_buf *b, const struct metric *m, const struct kl_histogram_sum *h) {
    bool durations = m->kind == DURATIONS;
    uint64_t below = 0;
    for (int i = 0; i < (durations ? KL_HISTOGRAM_BOUNDS : SIZE_BOUNDS); i++) {
        below += h->buckets[i];
        kl_buf_printf(b, "kalamdb_%s_bucket{le=\"", m->name);
        if (durations) {
            put_seconds(b, (uint64_t)KL_HISTOGRAM_FIRST_NS << i);
        } else {
            kl_buf_u64(b, (uint64_t)1 << i);
        }
        kl_buf_printf(b, "\"} %" PRIu64 "\n", below);
    }
    kl_buf_printf(b, "kalamdb_%s_bucket{le=\"+Inf\"} %" PRIu64 "\nkalamdb_%s_sum ", m->name, h->count, m->name);
    if (durations) {
        put_seconds(b, h->sum);
    } else {
        kl_buf_u64(b, h->sum);
    }
    kl_buf_printf(b, "\nkalamdb_%s_count %" PRIu64 "\n", m->name, h->count);
}

/* Writes one metric: its HELP and TYPE lines, followed by its series. */
static void put_metric(struct kl_buf *b, const struct metric *m, const struct scrape *f) {
    static const char *const types[] = {"gauge", "counter", "histogram", "histogram"};
    const void *at = (const char *)f + m->at;
    size_t before = b->len;
    kl_buf_printf(b, "# HELP kalamdb_%s %s\n# TYPE kalamdb_%s %s\n", m->name, m->help, m->name, types[m->kind]);
    if (m->put) {
        size_t head = b->len;
        m->put(b, m->name, f);
        /* omit the HELP and TYPE lines if this node has no series for the metric */
        b->len = b->len > head ? b->len : before;
    } else if (m->kind == DURATIONS || m->kind == SIZES) {
        put_histogram(b, m, at);
    } else {
        put_value(b, m->name, "", *(const uint64_t *)at);
    }
}

/* Collects the current values from all components. The caller must free ret->lags. */
static void collect_metrics(struct kl_net *n, struct scrape *ret) {
    *ret = (struct scrape){.server = n,
        .uptime_s = (uint64_t)(kl_real_time_ns() - n->started_ns) / 1000000000,
        .writable = kl_kv_is_writable(n->options.store),
        .certificate = kl_net__certificate(n),
        .thread_violations = kl_thread_violations(),
        .max_files = kl_process_file_limit()};
    struct kl_raft *c = kl_engine_cluster(n->options.engine);
    if (c) {
        ret->clustered = true;
        kl_raft_state(c, &ret->cluster);
        kl_raft_stats(c, &ret->cluster_stats);
        kl_move_stats(n->options.engine, &ret->moves);
        ret->leads = ret->cluster.role == KL_ROLE_LEADER;
    }
    kl_net_stats(n, &ret->net);
    kl_live_stats(n->options.live, &ret->live);
    kl_engine_stats(n->options.engine, &ret->engine);
    kl_kv_stats(n->options.store, &ret->store);
    kl_process_stats(&ret->process);
    kl_budget_stats(n->options.budget, &ret->budget);
    ret->modules = n->options.engine;
    kl_engine_problems(n->options.engine, add_problem, ret);
    ret->table_lock_wait_ms = kl_engine_table_lock_wait_ms(n->options.engine);
    (void)kl_connectors_report(kl_engine_connectors(n->options.engine), add_connector, ret, &(struct kl_err){0});
    ret->topic_bytes = kl_engine_topic_lags(n->options.engine, add_lag, ret);
}

/* ---- the request ---- */

static void fail(struct kl_net__request *r, enum kl_rc rc, const char *message) {
    struct kl_err err = {0};
    kl_fail(&err, rc, "%s", message);
    kl_net__respond_failure(r, rc, &err);
}

static void send_metrics(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, turn.task);
    if (!kl_net__request_release(r)) {
        return;
    }
    if (r->out.failed) {
        kl_net__respond_failure(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        return;
    }
    kl_net__respond(r, 200, "text/plain; version=0.0.4; charset=utf-8");
}

static void write_text(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, turn.task);
    struct scrape f;
    collect_metrics(r->loop->net, &f);
    for (size_t i = 0; i < KL_LEN(metrics); i++) {
        if (f.clustered || strncmp(metrics[i].name, "cluster_", 8) != 0) {
            put_metric(&r->out, &metrics[i], &f);
        }
    }
    kl_buf_deinit(&f.lags);
    kl_buf_deinit(&f.connectors);
    t->run = send_metrics;
    kl_loop_post(r->loop->loop, t);
}

static void start(struct kl_net__request *r) {
    if (!kl_net__check_serving(r)) { /* during shutdown, the components that supply the values may be freed soon */
        return;
    }
    r->turn.task.run = write_text;
    kl_net__request_hold(r);
    enum kl_rc rc = kl_pool_post(r->loop->net->scraper, &r->turn.task);
    if (rc != KL_OK && kl_net__request_release(r)) {
        fail(r, rc, "too many concurrent requests for metrics; try again");
    }
}

static void check_role(struct kl_net__request *r) {
    if (r->session.role >= KL_ROLE_SERVICE && !kl_auth_is_bound(&r->session)) {
        start(r);
    } else {
        fail(r, KL_E_PERMISSION_DENIED,
            "access to metrics requires the role service (without FOR), dba or system, or metrics.public = true");
    }
}

void kl_net__metrics(struct kl_net__request *r) {
    if (r->local || r->loop->net->options.metrics_public) {
        kl_net__set_anonymous(r);
        start(r);
    } else {
        kl_net__authenticate(r, check_role);
    }
}

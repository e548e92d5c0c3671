/* The result columns of KalamDB-specific statements that return rows. They are defined in one place because a statement
 * can be described before it runs. */
#include "request/run.h"

#define COLUMN(title, kind)                                                                                            \
    { .name = KL_S(title), .type = KL_TYPE(kind) }
#define COLUMNS(list) ((struct kl__columns){list, KL_LEN(list)})

static const struct kl_sink_col explain[] = {{.name = KL_S("plan"), .type = KL_TYPE(TEXT), .flags = KL_COL_NOT_NULL}};
static const struct kl_sink_col erasure[] = {COLUMN("table_name", TEXT), COLUMN("deleted", BIGINT),
    COLUMN("changed", BIGINT), COLUMN("kept", BIGINT), COLUMN("reason", TEXT)};
static const struct kl_sink_col subscribe[] = {
    COLUMN("status", TEXT), COLUMN("ws_url", TEXT), COLUMN("subscription", JSON), COLUMN("message", TEXT)};
static const struct kl_sink_col stats[] = {COLUMN("table_name", TEXT), COLUMN("namespace", TEXT),
    COLUMN("schema_version", INT), COLUMN("logical_rows", BIGINT), COLUMN("flushed_segments", BIGINT),
    COLUMN("active_streams", BIGINT), COLUMN("memory_bytes", BIGINT), COLUMN("hot_rows", BIGINT),
    COLUMN("cold_rows", BIGINT), COLUMN("hot_bytes", BIGINT), COLUMN("cold_bytes", BIGINT), COLUMN("options", JSON)};
static const struct kl_sink_col consume[] = {COLUMN("topic_id", TEXT), COLUMN("partition_id", INT),
    COLUMN("offset", BIGINT), COLUMN("key", TEXT), COLUMN("payload", BYTES), COLUMN("timestamp_ms", BIGINT),
    COLUMN("user_id", TEXT), COLUMN("op", TEXT), COLUMN("delivery_count", INT), COLUMN("actor", TEXT),
    COLUMN("cause", TEXT)};
static const struct kl_sink_col ack[] = {
    COLUMN("topic", TEXT), COLUMN("group_id", TEXT), COLUMN("partition", INT), COLUMN("committed_offset", BIGINT)};
static const struct kl_sink_col publish[] = {COLUMN("partition_id", INT), COLUMN("offset", BIGINT)};
static const struct kl_sink_col token[] = {COLUMN("token_id", TEXT), COLUMN("user_id", TEXT), COLUMN("name", TEXT),
    COLUMN("scope", TEXT), COLUMN("expires_at", TIMESTAMP), COLUMN("secret", TEXT)};
static const struct kl_sink_col connector[] = {COLUMN("name", TEXT), COLUMN("secret", TEXT)};
static const struct kl_sink_col cluster[] = {COLUMN("action", TEXT), COLUMN("group_id", TEXT),
    COLUMN("success", BOOLEAN), COLUMN("error", TEXT), COLUMN("snapshot_index", BIGINT),
    COLUMN("target_node_id", BIGINT), COLUMN("upto", BIGINT), COLUMN("snapshots_dir", TEXT)};
static const struct kl_sink_col cluster_clear[] = {COLUMN("action", TEXT), COLUMN("snapshots_dir", TEXT),
    COLUMN("snapshots_dir_exists", BOOLEAN), COLUMN("total_snapshots_found", BIGINT),
    COLUMN("total_size_bytes", BIGINT), COLUMN("snapshots_cleared", BIGINT), COLUMN("cleared_size_bytes", BIGINT),
    COLUMN("error_count", BIGINT), COLUMN("error", TEXT), COLUMN("node_id", BIGINT)};
static const struct kl_sink_col cluster_join[] = {COLUMN("action", TEXT), COLUMN("node_id", BIGINT),
    COLUMN("rpc_addr", TEXT), COLUMN("api_addr", TEXT), COLUMN("rebalance_requested", BOOLEAN)};
static const struct kl_sink_col storage_check[] = {COLUMN("storage_id", TEXT), COLUMN("status", TEXT),
    COLUMN("readable", BOOLEAN), COLUMN("writable", BOOLEAN), COLUMN("listable", BOOLEAN), COLUMN("deletable", BOOLEAN),
    COLUMN("latency_ms", BIGINT), COLUMN("total_bytes", BIGINT), COLUMN("used_bytes", BIGINT), COLUMN("error", TEXT),
    COLUMN("tested_at", TIMESTAMP)};
static const struct kl_sink_col backups[] = {COLUMN("path", TEXT), COLUMN("status", TEXT),
    COLUMN("taken_at", TIMESTAMP), COLUMN("log_until", TIMESTAMP), COLUMN("bytes", BIGINT), COLUMN("schedule", TEXT),
    COLUMN("contents", TEXT), COLUMN("encrypted", BOOLEAN), COLUMN("database_id", TEXT), COLUMN("problem", TEXT)};

static const struct kl_sink_col undo[] = {
    COLUMN("table_name", TEXT), COLUMN("key", JSON), COLUMN("outcome", TEXT), COLUMN("detail", TEXT)};
static const struct kl_sink_col change[] = {COLUMN("table_name", TEXT), COLUMN("key", JSON), COLUMN("operation", TEXT),
    COLUMN("before", JSON), COLUMN("after", JSON)};

static struct kl__columns cluster_columns(enum kl_cluster_action action) {
    if (action >= KL_CLUSTER_ENABLE_SHARDING) {
        return (struct kl__columns){0};
    }
    switch (action) {
    case KL_CLUSTER_UPGRADE:
        return (struct kl__columns){0};
    case KL_CLUSTER_JOIN:
        return COLUMNS(cluster_join);
    case KL_CLUSTER_CLEAR:
        return COLUMNS(cluster_clear);
    default:
        return COLUMNS(cluster);
    }
}

struct kl__columns kl__fixed_columns(const struct kl_bound *b) {
    if (b->explain != KL_EXPLAIN_NONE) {
        return b->plan->kind == KL_PLAN_DROP_USER ? COLUMNS(erasure) : COLUMNS(explain);
    }
    switch (b->plan->kind) {
    case KL_PLAN_SUBSCRIBE:
        return COLUMNS(subscribe);
    case KL_PLAN_SHOW_STATS:
        return COLUMNS(stats);
    case KL_PLAN_CHECK_STORAGE:
        return COLUMNS(storage_check);
    case KL_PLAN_SHOW_BACKUPS:
        return COLUMNS(backups);
    case KL_PLAN_CONSUME:
        return COLUMNS(consume);
    case KL_PLAN_ACK:
        return COLUMNS(ack);
    case KL_PLAN_PUBLISH:
        return COLUMNS(publish);
    case KL_PLAN_CREATE_TOKEN:
        return COLUMNS(token);
    case KL_PLAN_CREATE_CONNECTOR:
        return COLUMNS(connector);
    case KL_PLAN_UNDO:
        return COLUMNS(undo);
    case KL_PLAN_SHOW_CHANGE:
        return COLUMNS(change);
    case KL_PLAN_CLUSTER:
        return cluster_columns(b->plan->cluster->action);
    default:
        return (struct kl__columns){0};
    }
}

enum kl_rc kl__begin_fixed_result(const struct kl__run *r, struct kl_sink *to, struct kl_err *err) {
    const struct kl__columns c = kl__fixed_columns(&r->stmts[r->current].bound);
    KL_ASSERT(c.n > 0);
    return to->begin(to, c.list, c.n, err);
}

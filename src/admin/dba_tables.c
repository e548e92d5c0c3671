/* Maintains the administrators' tables in the namespace dba: `notifications`, which clients fill, and `stats`, which
 * persists samples of system.stats_history.
 *
 * They are created as ordinary tables when a data directory is first started. The same commit writes a marker record
 * (KL_META_DBA_TABLES -> version u8), so a table that an administrator drops is not created again at the next
 * startup.
 *
 * If retention.enable_dba_stats is set, the background thread writes the newest sample at startup and every 30 seconds,
 * as one INSERT with a row per metric. It also deletes rows that are older than retention.dba_stats_retention_days.
 * `id` starts with the timestamp, so expired rows form a key range. A large range is deleted in steps, because each
 * DELETE is a single command that occupies a writer thread. */
#include "admin/dba_tables.h"
#include "auth/supabase.h"
#include "ddl/change.h"
#include "sql/sql.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"
#include "system/system_internal.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>

#define TARGET "dba"
#define SAMPLE_MS (30 * 1000)
/* time span that one DELETE of expired rows covers, which is 20 metrics samples */
#define PRUNE_STEP_MS (10 * 60 * 1000)
#define PRUNE_STEPS 50 /* maximum number of DELETE statements after each sample */
#define ENSURE_MS 5000
#define TIME_DIGITS 13

static const char *const tables[] = {
    "CREATE TABLE dba.stats (id TEXT PRIMARY KEY, node_id TEXT NOT NULL, metric_name TEXT NOT "
    "NULL, metric_value DOUBLE NOT NULL, "
    "metric_unit TEXT, sampled_at TIMESTAMP NOT NULL) WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'DBA', "
    "FLUSH_POLICY = 'rows:10000')",
    "CREATE TABLE dba.notifications (id TEXT PRIMARY KEY, user_id TEXT NOT NULL, title TEXT NOT "
    "NULL, body TEXT, "
    "is_read BOOLEAN NOT NULL DEFAULT FALSE, created_at TIMESTAMP NOT NULL, updated_at TIMESTAMP "
    "NOT NULL) "
    "WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'DBA')",
};

/* The broadcasts and presences of Supabase's channels (net/supabase/realtime_write.c). */
static const char *const channel_tables[] = {
    "CREATE TABLE dba.realtime_broadcasts (channel TEXT, topic TEXT, payload TEXT) "
    "WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 10)",
    "CREATE TABLE dba.realtime_presences (channel TEXT PRIMARY KEY, topic TEXT, key TEXT, payload TEXT) "
    "WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 30, MAX_BUFFER = 100000)",
};

static struct kl_session server_session(void) {
    return (struct kl_session){.user = KL_S("root"),
        .actor = KL_S("root"),
        .role = KL_ROLE_SYSTEM,
        .actor_role = KL_ROLE_SYSTEM,
        .ns = KL_S("dba")};
}

static enum kl_rc bind_sql(struct kl_engine *e, const struct kl_session *session, struct kl_slice sql,
    struct kl_arena *arena, struct kl_bound *ret, struct kl_err *err) {
    struct kl_sql_ctx ctx = {.cat = kl_catalog_acquire(e->options.catalog), .session = session};
    enum kl_rc rc = kl_sql_bind(&ctx, sql, NULL, 0, arena, ret, err);
    kl_cat_release(ctx.cat);
    return rc;
}

/* ---- creating the tables ---- */

static const char mark_key[] = {KL_META_DBA_TABLES};

/* Creates the missing tables of a list. Runs on the writer thread that commits catalog changes. */
static enum kl_rc create_missing(struct kl__ddl_change *c, const char *const *list, size_t n, struct kl_err *err) {
    struct kl_session session = server_session();
    for (size_t i = 0; i < n; i++) {
        struct kl_bound b;
        uint32_t id;
        KL_TRY(bind_sql(c->engine, &session, kl_slice_str(list[i]), c->ctx, &b, err));
        struct kl_table_def def = *b.plan->create;
        def.options.deleted_retention_hours = c->engine->options.deleted_retention_hours;
        enum kl_rc rc = kl_cat_create_table(c->engine->options.catalog, &def, kl_clock_wall_us(), &id, err);
        kl_bound_release(&b);
        if (rc != KL_OK && rc != KL_E_EXISTS) { /* an existing table with that name is left unchanged */
            return rc;
        }
    }
    kl_err_clear(err);
    return KL_OK;
}

/* Creates dba.stats and dba.notifications, and adds the record that marks them as created to the same batch. */
static enum kl_rc create_tables(struct kl__ddl_change *c, struct kl_err *err) {
    KL_TRY(create_missing(c, tables, KL_LEN(tables), err));
    kl_batch_put(c->batch, KL_CF_META, kl_slice(mark_key, sizeof(mark_key)), KL_S("\x01"));
    return KL_OK;
}

static enum kl_rc create_channel_tables(struct kl__ddl_change *c, struct kl_err *err) {
    return create_missing(c, channel_tables, KL_LEN(channel_tables), err);
}

/* Creates the tables for channels if the Supabase API lacks them, as it may after a restore. A failure only warns. */
static void ensure_channel_tables(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool exist = kl_cat_table(cat, KL_S("dba"), KL_S("realtime_broadcasts")) != NULL &&
                 kl_cat_table(cat, KL_S("dba"), KL_S("realtime_presences")) != NULL;
    kl_cat_release(cat);
    if (exist || e->stopping || kl_tokens_supabase_url(e->options.tokens) == NULL || !kl__owns_global_data(e)) {
        return;
    }

    struct kl_err err = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    if (kl__ddl_change_blocking(
            &(struct kl__ddl_change){.engine = e, .op = create_channel_tables, .ctx = &arena}, &err) != KL_OK) {
        kl_log_warn(TARGET, "could not create the tables for broadcasts and presence: %s", err.msg);
    }
}

enum kl_rc kl__dba_create_tables(struct kl_engine *e, struct kl_err *err) {
    if (!kl__owns_global_data(e)) {
        return KL_OK;
    }
    ensure_channel_tables(e);
    struct kl_pinned found = {0};
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_slice(mark_key, sizeof(mark_key)), &found, err);
    if (rc == KL_OK) {
        kl_pinned_release(&found);
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    kl_err_clear(err);
    struct kl_arena arena;
    kl_arena_init(&arena, (size_t)4 << 20);
    rc = kl__ddl_change_blocking(&(struct kl__ddl_change){.engine = e, .op = create_tables, .ctx = &arena}, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "could not create the tables of namespace \"dba\"");
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* ---- internal writes ---- */

struct server_write {
    struct kl__write write;
    struct kl__wait wait;
};

static void finish_write(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    kl__wait_done(&KL_CONTAINER_OF(c, struct server_write, write.cmd)->wait);
}

/* Runs a DML statement on a SHARED table as root, and waits for its commit. Runs on the background thread. */
static enum kl_rc run_write(struct kl_engine *e, struct kl_slice sql, struct kl_arena *arena, struct kl_err *err) {
    struct kl_session session = server_session();
    struct kl_bound b;
    KL_TRY(bind_sql(e, &session, sql, arena, &b, err));
    struct kl__context ctx = {.session = &session, .now_us = kl_clock_wall_us()};
    struct server_write x = {.write = {.ctx = &ctx, .bound = &b}};
    x.write.cmd =
        (struct kl__cmd){.engine = e, .shard = KL_SHARD_SHARED, .apply = kl__dml_apply, .finish = finish_write};
    kl__wait_init(&x.wait);
    enum kl_rc rc = kl__cmd_post(&x.write.cmd);
    if (rc != KL_OK) {
        kl__wait_done(&x.wait);
    }
    kl__wait_for(&x.wait);
    kl__wait_deinit(&x.wait);
    if (rc == KL_OK && x.write.cmd.rc != KL_OK) {
        *err = x.write.cmd.err;
        rc = x.write.cmd.rc;
    }
    kl__write_deinit(&x.write);
    kl_bound_release(&b);
    return rc;
}

/* ---- writing a sample ---- */

static const char *unit_of(struct kl_slice name) {
    static const struct {
        const char *end, *unit;
    } units[] = {{"_bytes", "bytes"}, {"_mb", "MB"}, {"_percent", "percent"}, {"_seconds", "seconds"},
        {"_us_p50", "microseconds"}, {"_us_p99", "microseconds"}, {"_total", "count"}};
    for (size_t i = 0; i < KL_LEN(units); i++) {
        size_t n = strlen(units[i].end);
        if (name.len > n && memcmp(name.ptr + name.len - n, units[i].end, n) == 0) {
            return units[i].unit;
        }
    }
    return NULL;
}

/* Inserts the newest sample into dba.stats, with one row per available metric. Does nothing if no sample has been taken
 * yet. */
static enum kl_rc write_sample(
    struct kl_engine *e, struct kl_cat *cat, int64_t now_us, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table(cat, KL_S("system"), KL_S("stats_history"));
    double values[KL__STATS_HISTORY_COLUMNS];
    struct kl_buf sql = {0};
    if (!kl__stats_history_newest(e, values)) {
        return KL_OK;
    }
    kl_buf_puts(&sql, "INSERT INTO dba.stats (id, node_id, metric_name, metric_value, metric_unit, "
                      "sampled_at) VALUES ");
    for (size_t i = 1; i < t->n_cols; i++) {
        if (!isnan(values[i])) {
            const char *name = t->cols[i].name, *unit = unit_of(kl_slice_str(name));
            uint32_t node = e->options.server_info.node_id;
            kl_buf_printf(
                &sql, "('%0*lld-%s', '%u', '%s', ", TIME_DIGITS, (long long)(now_us / 1000), name, node, name);
            kl_json_double(&sql, values[i]);
            kl_buf_printf(&sql, unit != NULL ? ", '%s', NOW())," : ", NULL, NOW()),", unit);
        }
    }
    sql.len--; /* remove the trailing comma */
    enum kl_rc rc = sql.failed ? KL_OK : run_write(e, kl_buf_view(&sql), arena, err);
    kl_buf_deinit(&sql);
    return rc;
}

/* ---- deleting expired samples ---- */

/* Deletes expired samples from dba.stats, oldest first, with at most PRUNE_STEPS statements. */
static enum kl_rc prune_samples(
    struct kl_engine *e, struct kl_table *t, int64_t now_us, struct kl_arena *arena, struct kl_err *err) {
    int64_t cutoff_ms = now_us / 1000 - (int64_t)e->options.dba_stats_days * 86400000;
    static const int16_t slots[] = {0};
    struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND, .table = t, .slots = slots, .n_slots = 1, .arena = arena};
    struct kl_source *src;
    struct kl_val id;
    /* sample time in the first row's id, in milliseconds; INT64_MAX if the id has no timestamp */
    int64_t oldest = INT64_MAX;
    KL_TRY(kl_engine_scan(e, &scan, &src, err));
    enum kl_rc rc = src->next(src, &id, err);
    if (rc == KL_OK && !id.null && id.type == KL_T_TEXT && id.len > TIME_DIGITS) {
        int64_t ms;
        oldest = kl_parse_i64(kl_slice(id.s, TIME_DIGITS), &ms) ? ms : INT64_MAX;
    }
    src->close(src);
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    for (int i = 0; e->options.dba_stats_days > 0 && i < PRUNE_STEPS && oldest < cutoff_ms && !e->stopping; i++) {
        char sql[128];
        oldest = KL_MIN(cutoff_ms, oldest + PRUNE_STEP_MS);
        snprintf(sql, sizeof(sql), "DELETE FROM dba.stats WHERE id < '%0*lld'", TIME_DIGITS, (long long)oldest);
        KL_TRY(run_write(e, kl_slice_str(sql), arena, err));
    }
    return KL_OK;
}

/* ---- the periodic task ---- */

void kl__dba_sample(struct kl_engine *e) {
    if (!kl__owns_global_data(e)) {
        return;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_table *t = kl_cat_table(cat, KL_S("dba"), KL_S("stats"));
    struct kl_arena arena;
    struct kl_err err;
    int64_t now_us = kl_clock_wall_us();
    enum kl_rc rc = KL_OK;
    kl_err_clear(&err);
    kl_arena_init(&arena, (size_t)16 << 20);
    /* Samples are written only if dba.stats exists, so dropping that table disables sampling. */
    if (t != NULL && t->type == KL_TABLE_SHARED && !e->stopping) {
        rc = write_sample(e, cat, now_us, &arena, &err);
        if (rc == KL_OK) {
            rc = prune_samples(e, t, now_us, &arena, &err);
        }
    }
    if (rc != KL_OK) {
        kl_log_warn(TARGET, "could not update dba.stats: %s", err.msg[0] != '\0' ? err.msg : kl_rc_name(rc));
    }
    kl_arena_deinit(&arena);
    kl_cat_release(cat);
}

static enum kl_rc start_timers(struct kl_engine *e, struct kl_err *err) {
    if (kl_tokens_supabase_url(e->options.tokens) != NULL) {
        kl__timer_add(e, ensure_channel_tables, ENSURE_MS, ENSURE_MS, KL__ON_LEADER);
    }
    if (e->options.dba_stats) {
        /* The first run follows the first sample of the metrics, which it stores. */
        kl__timer_add(e, kl__dba_sample, KL__STARTED_MS + 1, SAMPLE_MS, KL__ON_LEADER);
    }
    return KL_OK;
}

const struct kl__module kl__dba_module = {
    .name = "dba",
    .records = {{.id = KL_META_DBA_TABLES}},
    .start = start_timers,
    .resume = kl__dba_create_tables,
};

/* Statements that return one row with fixed columns: SUBSCRIBE TO over HTTP, and SHOW STATS FOR TABLE. */
#include "request/run.h"
#include "sql/sql.h"
#include "storage/archive/archive.h"
#include "storage/scan/tiers.h"
#include "storage/writer/stream/cursor.h"
#include "system/system.h"

#include <stdio.h>

static enum kl_rc send_one_row(const struct kl__run *r, const struct kl_val *vals, struct kl_err *err) {
    struct kl_sink *sink = r->request->sink;
    KL_TRY(kl__begin_fixed_result(r, sink, err));
    KL_TRY(sink->row(sink, vals, err));
    sink->end(sink, 1);
    return KL_OK;
}

/* The result contains the subscription that the client must send over the WebSocket. */
enum kl_rc kl__describe_subscription(struct kl__run *r, const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_bound_live *live = &s->bound.live;
    struct kl_buf json, sql = {0};
    kl_buf_init(&json, 0);
    char id[48];
    snprintf(id, sizeof(id), "sub-%lld", (long long)kl_snowflake_next(r->engine->options.ids));
    kl_buf_puts(&json, "{\"id\":");
    kl_json_str(&json, kl_slice_str(id));
    kl_buf_puts(&json, ",\"sql\":");
    if (s->inner.ptr != s->text.text.ptr) {
        kl_sql_as_text(s->session.user, live->sql, &sql);
    }
    kl_json_str(&json, sql.len > 0 ? kl_buf_view(&sql) : live->sql);
    kl_buf_deinit(&sql);
    kl_buf_puts(&json, ",\"options\":{");
    const char *comma = "";
    const struct {
        const char *name, *quote;
        int64_t value;
    } options[] = {
        {"last_rows", "", live->last_rows}, {"batch_size", "", live->batch_size}, {"from", "\"", live->from}};
    for (size_t i = 0; i < KL_LEN(options); i++) {
        if (options[i].value >= 0) {
            const char *quote = options[i].quote;
            kl_buf_printf(
                &json, "%s\"%s\":%s%lld%s", comma, options[i].name, quote, (long long)options[i].value, quote);
            comma = ",";
        }
    }
    kl_buf_puts(&json, "}}");
    const struct kl_val vals[] = {kl_val_text(KL_S("subscription_required")), kl_val_text(KL_S("/v1/ws")),
        kl_val_str(KL_T_JSON, kl_buf_view(&json)),
        kl_val_text(KL_S("Send the subscription in a subscribe message over the WebSocket"))};
    enum kl_rc rc = json.failed ? kl_fail_memory(err) : send_one_row(r, vals, err);
    kl_buf_deinit(&json);
    return rc;
}

/* Counts the rows and bytes in the caller's partition of a STREAM table. */
static enum kl_rc measure_stream(struct kl__run *r, struct kl_table *t, struct kl_slice user, uint64_t *ret_rows,
    uint64_t *ret_bytes, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, user, r->engine->user_shards);
    struct kl__stream_cursor *cursor = kl__stream_cursor_new(
        kl__shard(r->engine, scope.shard)->streams, t->id, scope.user, (struct kl__stream_range){0});
    struct kl_slice row;
    int64_t seq;
    enum kl_rc rc;
    while ((rc = kl__stream_cursor_next(cursor, &row, &seq, err)) == KL_OK) {
        ++*ret_rows;
        *ret_bytes += row.len;
    }
    kl__stream_cursor_free(cursor);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Runs in the query pool, because it reads the caller's whole partition. */
enum kl_rc kl__show_stats(struct kl__run *r, struct kl_table *t, struct kl_err *err) {
    struct kl_slice user = r->ctx.session->user;
    uint64_t rows = 0, bytes = 0, segments = 0;
    struct kl__partition_size size = {0};
    struct kl_buf options = {0};
    if (t->type == KL_TABLE_STREAM) {
        KL_TRY(measure_stream(r, t, user, &rows, &bytes, err));
    } else if (kl_table_is_stored(t)) {
        const struct kl_scope scope = kl_table_scope(t, user, r->engine->user_shards);
        const struct kl__partition_at at = {.table = t, .scope = &scope};
        KL_TRY(kl__count_partition(r->engine, &at, UINT64_MAX, &r->ctx.until, &rows, err));
        KL_TRY(kl__cold_count(r->engine, t, user, &segments, err));
        KL_TRY(kl__partition_measure(r->engine, t, user, &size, err));
    }
    kl__table_options_json(r->engine, t, &options);
    const struct kl_val vals[] = {kl_val_text(kl_slice_str(t->name)), kl_val_text(kl_slice_str(t->ns)),
        kl_val_int(KL_T_INT, t->version), kl_val_i64((int64_t)rows), kl_val_i64((int64_t)segments),
        kl_val_i64(t->type == KL_TABLE_STREAM && rows > 0), kl_val_i64((int64_t)bytes),
        kl_val_i64((int64_t)size.hot_rows), kl_val_i64((int64_t)size.cold_rows), kl_val_i64((int64_t)size.hot_bytes),
        kl_val_i64((int64_t)size.cold_bytes), kl_val_str(KL_T_JSON, kl_buf_view(&options))};
    enum kl_rc rc = options.failed ? kl_fail_memory(err) : send_one_row(r, vals, err);
    kl_buf_deinit(&options);
    return rc;
}

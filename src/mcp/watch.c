/* Implements the `watch` tool, which subscribes to a live query, waits for a change, responds and unsubscribes. Runs on
 * the event loop.
 *
 * No state is kept between calls. The cursor "<_seq>[.<digest>]" describes the result that the agent already has:
 *
 *   _seq     A query that is tracked row by row resumes at this position. If a response is full, its cursor is the
 *            _seq of its last row, and the next call continues after that row.
 *   digest   The sum of the hashes of all rows. It is used when a live query can only resend its whole result
 *            (aggregates, joins, after ALTER TABLE). An equal digest means that nothing has changed. Otherwise the
 *            response contains the whole result and is marked "reset".
 *
 * Unless the response is full, a call ends at a `synced` message. The response therefore includes everything that was
 * committed before the call began, and never only part of a commit. */
#include "mcp/internal.h"

#include "base/text.h"
#include "live/moves.h"
#include "storage/rpc/routing.h"

#include <stdio.h>
#include <xxhash.h>

#define WAITING_MAX 16    /* maximum number of waiting requests per user on one node */
#define DEFAULT_WAIT_S 25 /* shorter than the 30-second timeout that many proxies use */
#define LOAD_MAX_MS 55000
#define QUERY_MAX 32768 /* maximum bytes of SQL and parameters, because the query is bound on the event loop */
/* maximum size of a live query message with row-level changes, because it is parsed on the event loop */
#define MESSAGE_MAX ((size_t)4 << 20)

struct watch {
    struct kl_mcp__call *call;
    struct kl_exec_part query;
    bool by_row; /* the query is tracked row by row; if false, it is rerun as a whole after a change */
    /* The query is tracked row by row and reads a STREAM table, so all rows are sent again on every resume. */
    bool is_stream;
    struct kl_sink_col cols[KL_MCP__COLUMNS_MAX]; /* the result columns: _change, followed by the query's columns */
    size_t n_cols;
    bool has_key;
    bool has_positions; /* the last member of each row is its position, which differs between subscriptions */
    /* `since` is the _seq of the agent's cursor (-1 to start now); `seq` is the _seq up to which the response is
     * complete. */
    int64_t since, seq;
    uint64_t known_digest, digest;
    bool has_known_digest, has_digest;
    bool is_loading; /* the batches of a complete result are still arriving */
    bool is_reset;
    bool seeks_end; /* the full result was too large to return, so only the cursor at its end is still needed */
    unsigned syncs; /* number of sync requests whose `synced` message has not arrived yet */
    int64_t until_ms;
};

/* ---- the live query client ---- */

static bool count_waiting(struct kl_mcp *m, struct kl_slice user, int delta) {
    pthread_mutex_lock(&m->lock);
    intptr_t n = (intptr_t)kl_map_get(&m->waiting, user) + delta;
    if (n == 0) {
        kl_map_del(&m->waiting, user);
    } else if (n <= WAITING_MAX) {
        kl_map_put(&m->waiting, user, (void *)n);
    }
    pthread_mutex_unlock(&m->lock);
    return n <= WAITING_MAX;
}

enum kl_rc kl_mcp__open_client(struct kl_mcp__call *c, void *ctx, void (*ready)(void *ctx)) {
    static const uint8_t no_login[16];
    struct kl_mcp *m = c->request->mcp;
    if (!count_waiting(m, c->session.user, 1)) {
        return kl_fail(
            &c->err, KL_E_RATE_LIMIT, "this user's agents have reached the limit of %d waiting requests", WAITING_MAX);
    }
    c->client = kl_live_client_new(
        m->live, c->request->loop, &c->session, &(struct kl_live_client_ops){.ctx = ctx, .ready = ready});
    kl_live_client_set_session(c->client, no_login, c->session.claims);
    return KL_OK;
}

void kl_mcp__close_client(struct kl_mcp__call *c) {
    if (c->client != NULL) {
        kl_loop_cancel(c->request->loop, &c->tick);
        kl_live_client_close(c->client);
        c->client = NULL;
        count_waiting(c->request->mcp, c->session.user, -1);
    }
}

/* A live query client has only a role and the token's namespace, so the token's other permissions are checked here by
 * binding the query. */
enum kl_rc kl_mcp__check_live(
    struct kl_mcp__call *c, const struct kl_exec_part *query, struct kl_plan **ret, struct kl_err *err) {
    size_t bytes = query->sql.len;
    for (size_t i = 0; i < query->n_params; i++) {
        const struct kl_val *v = &query->params[i];
        bytes += !v->null && kl_type_is_varlen(v->type) ? v->len : sizeof *v;
    }
    if (bytes > QUERY_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "sql and params of watch exceed the limit of %d bytes", QUERY_MAX);
    }
    KL_TRY(c->request->ops->check_planning(c->request, err));

    int64_t start_ns = kl_clock_mono_ns(), before_ns = kl_clock_cpu_ns();
    struct kl_sql_budget budget = {.max_steps = KL_SQL_LOOP_ONLY_STEPS};
    struct kl_sql_ctx ctx = {.cat = kl_catalog_acquire(kl_engine_catalog(c->request->mcp->engine)),
        .session = &c->session,
        .budget = &budget};
    const struct kl_params params = {query->params, query->n_params};
    struct kl_bound bound = {0};
    enum kl_rc rc = kl_sql_bind_live(&ctx, query->sql, &params, c->request->arena, &bound, err);
    kl_cat_release(ctx.cat);
    c->request->ops->charge_planning(c->request, start_ns, kl_clock_cpu_ns() - before_ns);
    if (rc == KL_OK && (bound.live.from >= 0 || bound.live.last_rows >= 0 || bound.live.batch_size >= 0)) {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "watch does not support OPTIONS; pass a cursor in the since argument");
    }
    if (rc == KL_OK) {
        *ret = bound.plan;
        kl_plan_ref(*ret);
    }
    kl_bound_release(&bound);
    return rc;
}

enum kl_rc kl_mcp__check_waiting(struct kl_mcp__call *c) {
    KL_TRY(c->request->ops->check_caller(c->request, &c->err));
    if (c->exec.cancelled) {
        return kl_fail(&c->err, KL_E_CANCELLED, "the request was canceled");
    }
    if (kl_live_client_has_moved(c->client)) {
        return kl_fail(&c->err, KL_E_CLUSTER_UNAVAILABLE, "the user's data is moving to another server");
    }
    if (kl_live_client_overrun(c->client)) {
        return kl_fail(&c->err, KL_E_OVERLOADED, "could not buffer a message of the live query");
    }
    return KL_OK;
}

void kl_mcp__subscribe(struct kl_mcp__call *c, const struct kl_live_subscribe *s) {
    int64_t start_ns = kl_clock_mono_ns(), before_ns = kl_clock_cpu_ns();
    kl_live_subscribe(c->client, s);
    c->request->ops->charge_planning(c->request, start_ns, kl_clock_cpu_ns() - before_ns);
}

static void subscribe(struct watch *w, bool with_rows, int64_t from) {
    struct kl_mcp__call *c = w->call;
    kl_mcp__subscribe(c, &(struct kl_live_subscribe){.id = w->seeks_end ? KL_S("end") : KL_S("watch"),
                             .sql = w->query.sql,
                             .ns = c->session.ns,
                             .snapshot = with_rows,
                             .from = from,
                             .last_rows = -1,
                             .batch_size = -1,
                             .params = {w->query.params, w->query.n_params},
                             .client_ip = c->session.client_ip});
    kl_live_client_sync(c->client, ++w->syncs);
}

/* ---- rows in live query messages (api/messages.def) ---- */

struct kl_slice kl_mcp__leading_member(struct kl_slice message, const char *name) {
    struct kl_json_walk walk;
    struct kl_slice key, value;
    for (bool any = kl_json_walk(&walk, message, true); any && kl_json_next(&walk, &key, &value);) {
        if (kl_mcp__is(key, name)) {
            return value;
        }
    }
    return KL_SLICE_NONE;
}

static int64_t seq_of(struct kl_slice json) {
    int64_t seq;
    return json.len > 2 && json.ptr[0] == '"' && kl_parse_i64(kl_slice(json.ptr + 1, json.len - 2), &seq) ? seq : 0;
}

/* Converts a JSON value from a live query message back to a SQL value. It reverses kl_val_to_json only as far as is
 * needed to format the result. */
static struct kl_val value_of(struct kl_slice json, struct kl_type type, struct kl_arena *arena) {
    struct kl_val v = kl_val_null(type.id), list = kl_val_str(KL_T_JSON, json);
    struct kl_slice text;
    int64_t i;
    double d;
    switch (json.len > 0 ? kl_json_kind(json) : KL_JSON_NULL) {
    case KL_JSON_TRUE:
    case KL_JSON_FALSE:
        return kl_val_bool(json.ptr[0] == 't');
    case KL_JSON_NUMBER:
        if (!kl_type_is_float(type.id) && kl_parse_i64(json, &i)) {
            return kl_type_is_temporal(type.id) ? (struct kl_val){.type = type.id, .i = i} : kl_val_i64(i);
        }
        return kl_parse_double(json, &d) ? kl_val_double(d) : v;
    case KL_JSON_STRING:
        if (kl_json_unquote(json, arena, &text, NULL) != KL_OK) {
            return kl_val_text(json);
        }
        if (kl_type_is_point(type.id) && kl_val_parse(type, text, arena, &v, NULL) == KL_OK) { /* it is infinite */
            return v;
        }
        return type.id == KL_T_BIGINT && kl_parse_i64(text, &i) ? kl_val_i64(i) : kl_val_text(text);
    case KL_JSON_ARRAY:
        return kl_val_cast(&list, type, KL_CAST_ASSIGN, arena, &v, NULL) == KL_OK ? v : list;
    default:
        return v;
    }
}

/* Adds a JSON row object to the result in a single pass over its members. Missing columns are NULL. Returns false if
 * the result is full. */
static bool add_row(struct watch *w, const char *change, struct kl_slice row) {
    struct kl_arena *arena = w->call->request->arena;
    struct kl_val vals[KL_MCP__COLUMNS_MAX];
    struct kl_json_walk walk;
    struct kl_slice key, value;
    if (w->call->result.has_more) {
        return false;
    }
    struct kl_arena_mark mark = kl_arena_mark(arena);
    vals[0] = kl_val_text(kl_slice_str(change));
    for (size_t i = 1; i < w->n_cols; i++) {
        vals[i] = kl_val_null(w->cols[i].type.id);
    }
    for (bool any = kl_json_walk(&walk, row, true); any && kl_json_next(&walk, &key, &value);) {
        for (size_t i = 1; i < w->n_cols; i++) {
            if (kl_json_string_is(key, w->cols[i].name)) {
                vals[i] = value_of(value, w->cols[i].type, arena);
            }
        }
    }
    bool fits = kl_mcp__add_row(&w->call->result, vals);
    kl_arena_rewind(arena, mark);
    return fits;
}

/* Returns the JSON text of a row, or of an array with one row, up to its position. */
static struct kl_slice without_position(const struct watch *w, struct kl_slice row) {
    const char *comma = w->has_positions && row.len > 0 ? memrchr(row.ptr, ',', row.len) : NULL;
    return comma != NULL ? kl_slice(row.ptr, (size_t)(comma - row.ptr)) : row;
}

/* Processes a JSON array of rows. `sign` is 1 for rows that enter the query's result and -1 for rows that leave it. The
 * rows are reported with the label `change`; if it is NULL, they only update the digest. */
static void process_rows(struct watch *w, struct kl_slice rows, int sign, const char *change) {
    struct kl_json_walk walk;
    struct kl_slice key, row;
    for (bool any = rows.len > 0 && kl_json_walk(&walk, rows, false); any && kl_json_next(&walk, &key, &row);) {
        int64_t seq = w->by_row ? seq_of(kl_json_member(row, KL_S("_seq"))) : 0;
        struct kl_slice values = without_position(w, row);
        w->digest += (uint64_t)sign * XXH3_64bits(values.ptr, values.len);
        bool is_already_reported = w->is_stream && sign > 0 && seq <= w->since;
        if (change != NULL && !is_already_reported && add_row(w, change, row)) {
            w->seq = KL_MAX(w->seq, seq);
        }
    }
}

static enum kl_rc begin_result(struct watch *w) {
    kl_mcp__result_clear(&w->call->result);
    return kl_mcp__begin_table(&w->call->result, ",", w->cols, w->n_cols, &w->call->err);
}

/* Reads the result columns from the schema in a subscription acknowledgment, and starts a new result. Skips hidden
 * columns, and the _seq and _deleted columns that a row-by-row query adds. */
static enum kl_rc process_schema(struct watch *w, struct kl_slice schema) {
    struct kl_json_walk walk;
    struct kl_slice key, column;
    w->cols[0].name = KL_S("_change");
    w->n_cols = 1;
    w->has_key = false;
    for (bool any = kl_json_walk(&walk, schema, false); any && kl_json_next(&walk, &key, &column);) {
        struct kl_sink_col col = {.name = kl_json_text(column, "name", w->call->request->arena)};
        struct kl_slice flags = kl_mcp__member(column, "flags");
        bool is_added = w->by_row && (kl_slice_eq_str(col.name, "_seq") || kl_slice_eq_str(col.name, "_deleted"));
        bool is_hidden = kl_slice_eq_str(kl_mcp__member(column, "hidden"), "true");
        w->has_positions = is_hidden && !w->by_row && kl_slice_starts_with(col.name, KL_S("_position"));
        if (is_added || is_hidden) {
            continue;
        }
        if (w->n_cols == KL_LEN(w->cols)) {
            return kl_fail(
                &w->call->err, KL_E_TOO_LARGE, "the query has too many columns; select only the columns you need");
        }
        if (col.name.ptr == NULL || kl_type_from_json_name(kl_mcp__member(column, "data_type"), &col.type) != KL_OK) {
            return kl_fail_memory(&w->call->err);
        }
        w->has_key |= flags.len > 0 && kl_json_has(flags, KL_S("pk"));
        w->cols[w->n_cols++] = col;
    }
    return begin_result(w);
}

/* ---- messages ---- */

static bool is_pageable(const struct watch *w) { return w->by_row && !w->is_reset; }

static void update_position(struct watch *w, struct kl_slice message) {
    if (!w->call->result.has_more || !is_pageable(w)) {
        w->seq = KL_MAX(w->seq, seq_of(kl_mcp__member(kl_mcp__member(message, "batch_control"), "last_seq_id")));
    }
}

/* Processes a subscription acknowledgment. A repeated acknowledgment means that the columns have changed, or that the
 * whole result will be sent again. */
static enum kl_rc process_acknowledgment(struct watch *w, struct kl_slice message) {
    bool is_first = w->n_cols == 0, resyncs = kl_slice_eq_str(kl_mcp__member(message, "resync"), "true");
    if (w->by_row && !is_first && !resyncs) {
        return kl_fail(
            &w->call->err, KL_E_CONFLICT, "the table was altered; read it again with the query tool, then call watch");
    }
    KL_TRY(process_schema(w, kl_mcp__member(message, "schema")));
    bool is_whole = !w->by_row || resyncs || w->since == 0;
    w->is_reset = is_whole && !(w->is_stream && w->since > 0);
    w->is_loading = w->has_digest = w->is_reset;
    w->digest = 0;
    w->seq = w->is_reset ? 0 : KL_MAX(w->since, (int64_t)0);
    update_position(w, message);
    return KL_OK;
}

/* Processes a batch of initial rows. After the last batch of a complete result, compares its digest with the agent's,
 * and discards the rows if they are unchanged. */
static enum kl_rc process_batch(struct watch *w, struct kl_slice message) {
    process_rows(w, kl_mcp__member(message, "rows"), 1, "put");
    update_position(w, message);
    if (!w->is_loading) {
        return KL_OK;
    }
    if (kl_slice_eq_str(kl_mcp__member(kl_mcp__member(message, "batch_control"), "has_more"), "true")) {
        if (w->by_row && w->call->result.has_more) { /* stop loading rows, because the table may be huge */
            w->seeks_end = true;
            w->has_digest = false;
            kl_live_unsubscribe(w->call->client, KL_S("watch"));
            subscribe(w, false, -1);
        }
        return KL_OK;
    }
    w->is_loading = false;
    /* If the agent gave no cursor, later results are compared with the initial result. */
    if (w->since < 0 && !w->by_row && !w->has_known_digest) {
        w->known_digest = w->digest;
        w->has_known_digest = true;
    }
    w->is_reset = !w->has_known_digest || w->known_digest != w->digest;
    return w->is_reset ? KL_OK : begin_result(w);
}

/* Processes a change message. An update of a row without a key is reported as a deletion of the old row followed by the
 * new row. */
static void process_change(struct watch *w, struct kl_slice message) {
    bool deletes = kl_mcp__is(kl_mcp__leading_member(message, "change_type"), "delete");
    struct kl_slice old = kl_mcp__member(message, "old_values"), rows = kl_mcp__member(message, "rows");
    if (w->has_positions && kl_slice_eq(without_position(w, old), without_position(w, rows))) {
        return; /* the row has only moved, and this tool reports no order */
    }
    process_rows(w, old, -1, deletes || (!w->by_row && !w->has_key) ? "delete" : NULL);
    process_rows(w, rows, 1, "put");
    /* if the query is tracked row by row, old_values lacks complete rows, so the digest cannot be updated */
    w->has_digest = !w->by_row;
}

static bool has_changes(const struct watch *w) {
    return w->is_reset || w->call->result.n_rows > 0 || w->call->result.has_more;
}

/* Processes one live query message. Returns KL_E_END when the response is complete. */
static enum kl_rc process_message(struct watch *w, struct kl_slice message) {
    struct kl_slice type = kl_mcp__leading_member(message, "type");
    if (w->by_row && message.len > MESSAGE_MAX) {
        return kl_fail(&w->call->err, KL_E_TOO_LARGE,
            "a row is too large to watch; select fewer columns, or use left(column, 1000)");
    }
    if (kl_mcp__is(type, "error")) {
        struct kl_slice text = kl_json_text(message, "message", w->call->request->arena);
        bool is_unavailable = kl_mcp__is(kl_mcp__member(message, "code"), "CLUSTER_UNAVAILABLE") ||
                              kl_slice_eq(kl_mcp__member(message, "retryable"), KL_S("true"));
        return kl_fail(&w->call->err, is_unavailable ? KL_E_CLUSTER_UNAVAILABLE : KL_E_EXEC, "%.*s", KL_FMT(text));
    }
    if (kl_mcp__is(type, "synced")) {
        w->syncs--;
        return w->syncs == 0 && (has_changes(w) || kl_clock_mono_ms() >= w->until_ms) ? KL_E_END : KL_OK;
    }
    bool is_acknowledgment = kl_mcp__is(type, "subscription_ack");
    if (w->seeks_end) {
        if (is_acknowledgment && kl_mcp__is(kl_mcp__member(message, "subscription_id"), "end")) {
            update_position(w, message);
            return KL_E_END;
        }
        return KL_OK;
    }
    if (is_acknowledgment) {
        KL_TRY(process_acknowledgment(w, message));
    } else if (kl_mcp__is(type, "change")) {
        process_change(w, message);
    } else {
        KL_TRY(process_batch(w, message));
    }
    return w->call->result.has_more && is_pageable(w) ? KL_E_END : KL_OK;
}

/* ---- the response ---- */

/* Completes the result by adding the new cursor and the notes that explain the rows. */
static void put_outcome(struct watch *w) {
    struct kl_mcp__result *a = &w->call->result;
    char cursor[48];
    int len = snprintf(cursor, sizeof cursor, "%lld", (long long)KL_MAX(w->seq, (int64_t)1));
    if (w->has_digest) {
        snprintf(cursor + len, sizeof cursor - (size_t)len, ".%016llx", (unsigned long long)w->digest);
    }
    kl_mcp__end_table(a);
    kl_buf_printf(&a->members, ",\"cursor\":\"%s\"%s", cursor, w->is_reset ? ",\"reset\":true" : "");
    if (w->is_reset) {
        kl_mcp__note(a, "This is the full result; it replaces the previous one.");
    } else if (!has_changes(w)) {
        kl_mcp__note(a, "No change.");
    } else {
        kl_mcp__note(a, "%zu change%s, in order: put is a new or changed row; delete is a removed row.", a->n_rows,
            a->n_rows == 1 ? "" : "s");
    }
    if (a->has_more) {
        kl_mcp__note(
            a, is_pageable(w) ? "More changes are pending." : "Result truncated; use query to read all of it.");
    }
    if (a->is_truncated) {
        kl_mcp__note(a, "Long values truncated; use query to read them.");
    }
    kl_mcp__note(a, "Continue with since \"%s\".", cursor);
}

/* Closes the live query and finishes the call. The token is checked again first, so that no rows are returned after it
 * has been revoked. */
static void end_watch(struct watch *w, enum kl_rc rc) {
    struct kl_mcp__call *c = w->call;
    enum kl_rc waiting = kl_mcp__check_waiting(c);
    if (waiting != KL_OK) {
        rc = waiting;
    } else if (rc == KL_E_END) {
        rc = KL_OK;
    }

    /* After a shard move, the call runs again in the user's new group. Without a cursor, it would skip changes. */
    struct kl_engine *e = c->request->mcp->engine;
    if (rc == KL_E_CLUSTER_UNAVAILABLE && w->since >= 0 && kl__has_other_groups(e)) {
        uint16_t group = kl__group_of_user(e, c->session.user);
        if (kl_live_client_has_moved(c->client) || group != kl__own_group(e)) {
            rc = kl_fail(&c->err, KL_E_WRONG_GROUP, "the user's shard is moving");
            c->err.argument = group;
        }
    }

    kl_mcp__close_client(c);
    if (rc == KL_OK) {
        put_outcome(w);
    }
    kl_mcp__finish(c, rc);
}

static void request_sync(struct watch *w) {
    if (w->syncs == 0) {
        kl_live_client_sync(w->call->client, ++w->syncs);
    }
}

/* Processes all queued live query messages. Ends the call if it is complete or has failed, and otherwise requests a
 * `synced` message if there are changes to report. */
static void on_ready(void *ctx) {
    struct watch *w = ctx;
    struct kl_live_client *client = w->call->client;
    enum kl_rc rc = KL_OK;
    size_t bytes = 0;
    for (struct kl_frame *f; rc == KL_OK && (f = kl_live_client_take(client)) != NULL; kl_frame_unref(f)) {
        bytes += kl_frame_json(f).len;
        rc = process_message(w, kl_frame_json(f));
    }
    if (rc != KL_OK) {
        end_watch(w, rc);
        return;
    }
    kl_live_client_sent(client, bytes);
    if (has_changes(w)) {
        request_sync(w);
    }
}

/* Checks periodically for cancellation, an invalid token and a timeout of the initial rows. Requests the final `synced`
 * message once the wait time has elapsed. */
static void on_tick(struct kl_task *t) {
    struct kl_mcp__call *c = KL_CONTAINER_OF(t, struct kl_mcp__call, tick.task);
    struct watch *w = c->waiter;
    int64_t now_ms = kl_clock_mono_ms();
    enum kl_rc rc = kl_mcp__check_waiting(c);
    if (rc == KL_OK && now_ms - c->started_ms > LOAD_MAX_MS) {
        rc = kl_fail(&c->err, KL_E_TIMEOUT, "could not read the initial rows of the watched query within %d seconds",
            LOAD_MAX_MS / 1000);
    }
    if (rc != KL_OK) {
        end_watch(w, rc);
        return;
    }
    int64_t left_ms = w->until_ms - now_ms;
    if (left_ms <= 0) {
        request_sync(w);
    }
    kl_loop_post_later(
        c->request->loop, &c->tick, left_ms > 0 && left_ms < KL_MCP__TICK_MS ? left_ms : KL_MCP__TICK_MS);
}

/* ---- starting a watch ---- */

/* Parses the `since` cursor into w->since and w->known_digest. An empty cursor means that the watch starts now. */
static enum kl_rc read_cursor(struct watch *w, struct kl_slice text) {
    const char *dot = text.len > 0 ? memchr(text.ptr, '.', text.len) : NULL;
    struct kl_slice seq = dot != NULL ? kl_slice(text.ptr, (size_t)(dot - text.ptr)) : text;
    bool is_valid = kl_parse_i64(seq, &w->since) && w->since >= 0 && (dot == NULL || text.len - seq.len == 17);
    for (size_t i = seq.len + 1; is_valid && i < text.len; i++) {
        is_valid = kl_hex_value(text.ptr[i]) >= 0;
        w->known_digest = w->known_digest << 4 | (uint64_t)(kl_hex_value(text.ptr[i]) & 15);
    }
    w->has_known_digest = dot != NULL;
    w->since = text.len > 0 ? w->since : -1;
    if (!is_valid && text.len > 0) {
        return kl_fail(
            &w->call->err, KL_E_INVALID_INPUT, "since must be the cursor from an earlier response, or \"0\"");
    }
    return KL_OK;
}

/* Decides whether the query is tracked row by row. If its columns lack the primary key, a deleted row could not be
 * identified. Such a query is wrapped in a subquery, so that it is rerun as a whole and its old rows are known. */
static enum kl_rc choose_query(struct watch *w) {
    struct kl_mcp__call *c = w->call;
    struct kl_plan *plan;
    w->query = c->args.statement;
    KL_TRY(kl_mcp__check_live(c, &w->query, &plan, &c->err));
    bool lacks_key = plan->live != NULL && !plan->live->keyed;
    w->by_row = plan->live != NULL && !lacks_key;
    w->is_stream = w->by_row && plan->table->type == KL_TABLE_STREAM;
    kl_plan_unref(plan);
    if (lacks_key) {
        w->query.sql =
            kl_slice_str(kl_arena_printf(c->request->arena, "SELECT * FROM (%.*s\n) AS q", KL_FMT(w->query.sql)));
    }
    return w->query.sql.ptr != NULL ? KL_OK : kl_fail_memory(&c->err);
}

void kl_mcp__watch(struct kl_mcp__call *c) {
    struct watch *w = KL_ARENA_NEW(c->request->arena, struct watch);
    if (w == NULL) {
        kl_mcp__finish(c, kl_fail_memory(&c->err));
        return;
    }
    w->call = c;

    enum kl_rc rc = read_cursor(w, c->args.since);
    if (rc == KL_OK) {
        rc = choose_query(w);
    }
    if (rc == KL_OK) {
        rc = kl_mcp__open_client(c, w, on_ready);
    }
    if (rc != KL_OK) {
        kl_mcp__finish(c, rc);
        return;
    }

    c->started_ms = kl_clock_mono_ms();
    w->until_ms = c->started_ms + 1000 * (c->args.seconds >= 0 ? c->args.seconds : DEFAULT_WAIT_S);
    c->waiter = w;
    c->tick.task.run = on_tick;
    kl_loop_post_later(c->request->loop, &c->tick, KL_MCP__TICK_MS);
    subscribe(w, !w->by_row || w->since >= 0, w->by_row ? w->since : -1);
}

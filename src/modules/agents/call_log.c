/* The per-user log of agent calls. It is stored in the user's own scope, so that an erasure removes it too.
 *
 * The keys are in the dead column family. They consist of scope | KL_CALLS_ID u32, followed by one of:
 *
 *   'c' | id i64 be   version u8 (1) | state u8 | s token id | s token name | s tool | s reason | s arguments |
 *                     s error | rows read, rows written, change, dropped: varints          s: varint length, bytes
 *   's'               version u8 (1) | total bytes of all calls, lower bound of their ids: varints
 *   't' | token id    version u8 (1) | start of the token's current hour, rows read, rows written: varints
 *
 * A log keeps calls for 30 days, up to LOG_BYTES in total. When it is full, the oldest calls are dropped and replaced
 * by one record that states their number. Calls from the last 24 hours are never dropped; new calls are rejected
 * instead. An agent can therefore neither fill the disk nor push a call out of the log by making many others. */
#include "modules/agents/call_log.h"
#include "storage/writer/erased.h"
#include "storage/writer/replicate.h"

#include "kv/key.h"
#include "modules/agents/calls.h"
#include "storage/writer/due/shared.h"

#include <stdio.h>
#include <stdlib.h>

#define FORMAT 1
#define KEEP_MS (30 * KL_US_PER_DAY / 1000)
#define SAFE_MS (KL_US_PER_DAY / 1000)
#define LOG_BYTES ((uint64_t)16 << 20)
#define ROW_BYTES 256      /* overhead charged for each call: its key, and its values in system.calls */
#define EXCERPT_BYTES 8192 /* bytes of the arguments that are stored for a call that is rejected as too large */
#define ERROR_MAX 720
#define STEP_S 3600 /* calls that expire within this time are removed together */
#define DROP_BATCH 1088
#define LOGS_PER_COMMIT 16

static_assert(DROP_BATCH * ROW_BYTES > KL_CALL_ARGUMENTS_MAX + 4096, "one step must free the space of any call");

/* ---- records ---- */

static void put_arguments(struct kl_buf *out, struct kl_slice all) {
    char rest[48] = "";
    struct kl_slice shown = all.len > KL_CALL_ARGUMENTS_MAX ? kl_utf8_cut(all, EXCERPT_BYTES - sizeof(rest)) : all;
    if (shown.len < all.len) {
        snprintf(rest, sizeof(rest), " ... and %zu bytes more", all.len - shown.len);
    }
    kl_buf_varint(out, shown.len + strlen(rest));
    kl_buf_slice(out, shown);
    kl_buf_puts(out, rest);
}

void kl__call_encode(const struct kl__logged_call *c, struct kl_buf *out) {
    kl_buf_u8(out, FORMAT);
    kl_buf_u8(out, (uint8_t)c->state);
    kl_buf_lstr(out, c->token_id);
    kl_buf_lstr(out, c->token_name);
    kl_buf_lstr(out, kl_utf8_cut(c->tool, KL_AGENT_NAME_MAX));
    kl_buf_lstr(out, kl_utf8_cut(c->reason, KL_REASON_MAX));
    put_arguments(out, c->arguments);
    kl_buf_lstr(out, kl_utf8_cut(c->error, ERROR_MAX));
    kl_buf_varint(out, c->rows_read);
    kl_buf_varint(out, c->rows_written);
    kl_buf_varint(out, (uint64_t)c->change);
    kl_buf_varint(out, c->dropped);
}

enum kl_rc kl__call_decode(struct kl_slice record, int64_t id, struct kl__logged_call *ret, struct kl_err *err) {
    struct kl_slice *texts[] = {
        &ret->token_id, &ret->token_name, &ret->tool, &ret->reason, &ret->arguments, &ret->error};
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    ret->id = id;
    ret->state = (enum kl__call_state)kl_read_u8(&r);
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        *texts[i] = kl_read_lstr(&r);
    }
    ret->rows_read = kl_read_varint(&r);
    ret->rows_written = kl_read_varint(&r);
    ret->change = (int64_t)kl_read_varint(&r);
    ret->dropped = kl_read_varint(&r);
    bool good = !r.failed && format == FORMAT && ret->state >= KL__CALL_BEGUN && ret->state <= KL__CALL_WITHDRAWN &&
                ret->token_id.len <= KL_AGENT_ID_BYTES && ret->token_name.len <= KL_AGENT_NAME_MAX;
    return good ? KL_OK : kl_fail(err, KL_E_CORRUPT, "a record in the call log is corrupt");
}

static struct kl_slice make_key(struct kl_key *k, const struct kl_scope *scope, char kind, struct kl_slice rest) {
    kl_key_pk(k, scope, KL_CALLS_ID, kl_slice(&kind, 1));
    kl_key_append(k, rest);
    return kl_key_view(k);
}

static struct kl_slice call_key(struct kl_key *k, const struct kl_scope *scope, int64_t id) {
    uint64_t be = __builtin_bswap64((uint64_t)id);
    return make_key(k, scope, 'c', kl_slice(&be, sizeof(be)));
}

/* ---- updating a user's log (on the writer thread) ---- */

struct log {
    struct kl_scope scope;
    struct kl_batch *batch;
    struct kl_buf *tmp;
    /* total size of the logged calls, and a lower bound of their ids, from which a scan can start without stepping over
     * deleted keys */
    uint64_t bytes, first_id;
};

/* Reads a record of `n` varints into `numbers`. If the record does not exist, leaves `numbers` unchanged and returns
 * KL_OK. */
static enum kl_rc get_numbers(struct log *l, struct kl_slice key, uint64_t *numbers, size_t n, struct kl_err *err) {
    struct kl_reader r;
    enum kl_rc rc = kl_batch_get(l->batch, KL_CF_DEAD, key, l->tmp, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    kl_reader_init(&r, kl_buf_view(l->tmp));
    bool known = kl_read_u8(&r) == FORMAT;
    for (size_t i = 0; i < n; i++) {
        numbers[i] = kl_read_varint(&r);
    }
    return known && !r.failed ? KL_OK : kl_fail(err, KL_E_CORRUPT, "a record in the call log is corrupt");
}

static void put_numbers(struct log *l, struct kl_slice key, const uint64_t *numbers, size_t n) {
    kl_buf_clear(l->tmp);
    kl_buf_u8(l->tmp, FORMAT);
    for (size_t i = 0; i < n; i++) {
        kl_buf_varint(l->tmp, numbers[i]);
    }
    kl_batch_put(l->batch, KL_CF_DEAD, key, kl_buf_view(l->tmp));
}

static enum kl_rc open_log(
    struct log *l, struct kl_slice user, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct kl_key k;
    uint64_t size[2] = {0};
    *l = (struct log){.scope = kl__user_scope(w->engine, user), .batch = s->batch, .tmp = &w->value};
    KL_TRY(get_numbers(l, make_key(&k, &l->scope, 's', KL_SLICE_NONE), size, KL_LEN(size), err));
    l->bytes = size[0];
    l->first_id = size[1];
    return KL_OK;
}

static void close_log(struct log *l) {
    struct kl_key k;
    put_numbers(l, make_key(&k, &l->scope, 's', KL_SLICE_NONE), (uint64_t[]){l->bytes, l->first_id}, 2);
}

static void put_call(struct log *l, const struct kl__logged_call *c) {
    struct kl_key k;
    kl_buf_clear(l->tmp);
    kl__call_encode(c, l->tmp);
    kl_batch_put(l->batch, KL_CF_DEAD, call_key(&k, &l->scope, c->id), kl_buf_view(l->tmp));
    l->bytes += l->tmp->len + ROW_BYTES;
    l->first_id = KL_MIN(l->first_id, (uint64_t)c->id);
}

static void uncount_record(struct log *l, size_t len) { l->bytes -= KL_MIN(l->bytes, (uint64_t)len + ROW_BYTES); }

/* Parameters and results of one step that removes the oldest calls. */
struct trim {
    int64_t before_ms; /* only calls older than this time are removed */
    uint64_t to_bytes; /* removal stops when the log has shrunk to this size */
    /* The following fields are outputs. */
    /* ids of the removed calls, and the id of the oldest remaining call, or 0 if none remains */
    int64_t ids[DROP_BATCH], next_id;
    size_t n;
    uint64_t dropped; /* number of removed calls that were less than 30 days old */
};

/* Deletes up to DROP_BATCH of the oldest calls, within the limits in `x`, and stores the results in `x`. */
static enum kl_rc trim_oldest(struct log *l, struct trim *x, struct kl_err *err) {
    struct kl_key prefix, k;
    struct kl__logged_call c;
    int64_t expired_ms = kl_clock_wall_ms() - KEEP_MS;
    enum kl_rc rc = KL_OK;
    const struct kl_iter_options o = {.cf = KL_CF_DEAD, .prefix = make_key(&prefix, &l->scope, 'c', KL_SLICE_NONE)};
    struct kl_iter *it = kl_batch_iter(l->batch, &o);
    for (kl_iter_seek(it, call_key(&k, &l->scope, (int64_t)l->first_id)); kl_iter_valid(it); kl_iter_next(it)) {
        int64_t id = kl_key_row_seq(kl_iter_key(it));
        bool retain = x->n == DROP_BATCH || l->bytes <= x->to_bytes || kl_snowflake_ms(id) >= x->before_ms;
        if (retain || (rc = kl__call_decode(kl_iter_value(it), id, &c, err)) != KL_OK) {
            x->next_id = id;
            break;
        }
        x->ids[x->n++] = id;
        x->dropped += kl_snowflake_ms(id) < expired_ms ? 0 : KL_MAX(c.dropped, (uint64_t)1);
        uncount_record(l, kl_iter_value(it).len);
    }
    KL_TRY(kl_iter_end(it, rc, err));
    for (size_t i = 0; i < x->n; i++) {
        kl_batch_del(l->batch, KL_CF_DEAD, call_key(&k, &l->scope, x->ids[i]));
        l->first_id = (uint64_t)x->ids[i];
    }
    return KL_OK;
}

/* Frees space in a full log by dropping the oldest calls and adding a placeholder record for them. Returns KL_E_BUDGET
 * if the log is still full, because calls from the last 24 hours cannot be dropped. */
static enum kl_rc free_space(struct log *l, struct kl_err *err) {
    struct trim x = {.before_ms = kl_clock_wall_ms() - SAFE_MS, .to_bytes = LOG_BYTES - LOG_BYTES / 128};
    char text[160];
    KL_TRY(trim_oldest(l, &x, err));
    if (x.dropped > 0) {
        snprintf(text, sizeof(text),
            "The log was full: %llu calls up to this time were removed before the end of their 30-day retention",
            (unsigned long long)x.dropped);
        put_call(l, &(struct kl__logged_call){.id = x.ids[x.n - 1],
                        .state = KL__CALL_ENDED,
                        .tool = KL_S("(dropped)"),
                        .error = kl_slice_str(text),
                        .dropped = x.dropped});
    }
    if (l->bytes < LOG_BYTES) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_BUDGET,
        "the user's agents have reached the daily limit of the call log (%d MiB), and calls cannot run without being "
        "logged; try again in %lld min",
        (int)(LOG_BYTES >> 20), (long long)KL_MAX(kl_snowflake_ms(x.next_id) - x.before_ms, (int64_t)0) / 60000 + 1);
}

/* Reads a token's usage in its current hour, or starts a new hour if that one is over. A start time that is an hour or
 * more in the future also counts as over, because the clock must have been set back. */
static enum kl_rc get_usage(struct log *l, struct kl_slice key, struct kl_agent_usage *ret, struct kl_err *err) {
    uint64_t stored[3] = {0};
    int64_t now_us = kl_clock_wall_us();
    KL_TRY(get_numbers(l, key, stored, KL_LEN(stored), err));
    bool over = llabs(now_us - (int64_t)stored[0]) >= KL_US_PER_HOUR;
    *ret = over ? (struct kl_agent_usage){.since_us = now_us}
                : (struct kl_agent_usage){(int64_t)stored[0], stored[1], stored[2]};
    return KL_OK;
}

/* Marks the call as rejected if its reads exceed the token's budget. `counted` is the number of its rows that the usage
 * already includes. */
static void check_reads(struct kl__call_event *n, struct kl__logged_call *c, uint64_t counted) {
    uint64_t wanted = c->state == KL__CALL_BEGUN ? 1 : c->rows_read - counted;
    if (n->max_reads == 0 || wanted == 0 || n->usage.reads + wanted <= n->max_reads) {
        return;
    }
    struct kl_agent agent = {.max_reads = n->max_reads};
    snprintf(agent.id, sizeof(agent.id), "%.*s", KL_FMT(c->token_id));
    snprintf(agent.name, sizeof(agent.name), "%.*s", KL_FMT(c->token_name));
    kl__fail_budget(&agent, &n->usage, false, c->rows_read - counted, &n->rejection);
    c->state = KL__CALL_REJECTED;
    c->rows_read = counted;
    c->error = kl_slice_str(n->rejection.msg);
}

enum kl_rc kl__call_put(struct kl__call_event *n, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct kl__logged_call c = n->call, stored_call = {0};
    struct kl_key k, usage;
    struct log l;
    kl_err_clear(&n->rejection);
    if (kl__is_erased_since(w->engine, n->user, n->begun_ns)) {
        return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(n->user));
    }
    KL_TRY(open_log(&l, n->user, w, s, err));
    KL_TRY(get_usage(&l, make_key(&usage, &l.scope, 't', c.token_id), &n->usage, err));
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, call_key(&k, &l.scope, c.id), l.tmp, err);
    if (rc == KL_OK) {
        KL_TRY(kl__call_decode(kl_buf_view(l.tmp), c.id, &stored_call, err));
        if (stored_call.state == KL__CALL_REJECTED) {
            kl_fail(&n->rejection, KL_E_BUDGET, "%.*s", KL_FMT(stored_call.error));
        }
        bool is_next_page = stored_call.state == KL__CALL_ENDED && c.rows_read > stored_call.rows_read;
        if (stored_call.state != KL__CALL_BEGUN && !is_next_page) {
            return KL_OK;
        }
        uncount_record(&l, l.tmp->len);
    } else if (rc == KL_E_NOT_FOUND && c.state == KL__CALL_BEGUN) {
        KL_TRY(kl__check_disk_space(w->engine, err));
        if (l.bytes >= LOG_BYTES) {
            KL_TRY(free_space(&l, err));
        }
    } else {
        return rc == KL_E_NOT_FOUND ? kl_fail(err, rc, "the user's call log was erased during the call") : rc;
    }
    if (c.state == KL__CALL_WITHDRAWN) {
        kl_batch_del(s->batch, KL_CF_DEAD, kl_key_view(&k));
        close_log(&l);
        return KL_OK;
    }
    check_reads(n, &c, stored_call.rows_read);
    n->usage.reads += c.rows_read - stored_call.rows_read;
    n->usage.writes += c.rows_written;
    put_numbers(&l, kl_key_view(&usage), (uint64_t[]){(uint64_t)n->usage.since_us, n->usage.reads, n->usage.writes}, 3);
    put_call(&l, &c);
    close_log(&l);
    return KL_OK;
}

/* Restores a token's usage unless this server has its own, so that a recovery does not renew the budgets. */
static enum kl_rc restore_usage(struct log *l, const struct kl_op *record, struct kl_err *err) {
    struct kl_key k;
    const struct kl_slice key = make_key(&k, &l->scope, 't', kl_slice_from(record->key, 1));
    enum kl_rc rc = kl_batch_get(l->batch, KL_CF_DEAD, key, l->tmp, err);
    if (rc == KL_E_NOT_FOUND) {
        kl_batch_put(l->batch, KL_CF_DEAD, key, record->value);
    }
    return kl_ignore_missing(rc);
}

enum kl_rc kl__call_restore(
    struct kl_slice user, const struct kl_op *record, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct kl__logged_call c;
    struct kl_key k;
    struct log l;
    if (kl_slice_starts_with(record->key, KL_S("t")) && record->key.len <= 1 + KL_AGENT_ID_BYTES) {
        KL_TRY(open_log(&l, user, w, s, err));
        return restore_usage(&l, record, err);
    }
    if (!kl__is_call_key(record->key)) {
        return KL_OK;
    }
    KL_TRY(kl__call_decode(record->value, kl_key_row_seq(record->key), &c, err));
    KL_TRY(open_log(&l, user, w, s, err));
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, call_key(&k, &l.scope, c.id), l.tmp, err);
    if (rc == KL_E_NOT_FOUND && c.id >= (int64_t)l.first_id && l.bytes < LOG_BYTES) {
        put_call(&l, &c);
        close_log(&l);
    }
    return kl_ignore_missing(rc);
}

/* ---- reading ---- */

static enum kl_rc visit_call(const struct kl__logged_call *c, kl__visit_values *visit, void *ctx, struct kl_err *err) {
    const struct kl_val row[] = {kl_val_i64(c->id), kl_val_int(KL_T_TIMESTAMP, kl_snowflake_ms(c->id) * 1000),
        kl_val_text(c->token_id), kl_val_text(c->token_name), kl_val_text(c->tool), kl__text_or_null(c->reason),
        kl_val_text(c->arguments), kl_val_i64((int64_t)c->rows_read), kl_val_i64((int64_t)c->rows_written),
        c->change != 0 ? kl_val_i64(c->change) : kl_val_null(KL_T_BIGINT),
        kl__text_or_null(c->state == KL__CALL_BEGUN ? KL_S("Not finished") : c->error)};
    return visit(ctx, row, err);
}

enum kl_rc kl__calls_each(struct kl_engine *e, struct kl__call_filter of, struct kl_snapshot *snap,
    kl__visit_values *visit, void *ctx, struct kl_err *err) {
    const struct kl_scope scope = kl__user_scope(e, of.user);
    struct kl_key prefix, first;
    kl_auto_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){
                              .cf = KL_CF_DEAD, .prefix = make_key(&prefix, &scope, 'c', KL_SLICE_NONE), .snap = snap});

    kl_iter_seek(it, call_key(&first, &scope, kl_snowflake_floor(kl_clock_wall_ms() - KEEP_MS)));
    for (; kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__logged_call c;
        KL_TRY(kl__call_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &c, err));
        if (of.token_id == NULL || kl_slice_eq_str(c.token_id, of.token_id)) {
            KL_TRY(visit_call(&c, visit, ctx, err));
        }
    }
    return kl_iter_status(it, err);
}

/* ---- removing expired calls ---- */

/* Deletes the usage records whose hour is over, including those of tokens that have since been dropped. */
static enum kl_rc remove_usage(struct log *l, struct kl_err *err) {
    struct kl_key prefix;
    struct kl_buf keys = {0};
    struct kl_reader r;
    const struct kl_iter_options o = {.cf = KL_CF_DEAD, .prefix = make_key(&prefix, &l->scope, 't', KL_SLICE_NONE)};
    struct kl_iter *it = kl_batch_iter(l->batch, &o);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl_reader_init(&r, kl_iter_value(it));
        kl_read_u8(&r);
        if ((int64_t)kl_read_varint(&r) < kl_clock_wall_us() - KL_US_PER_HOUR) {
            kl_buf_lstr(&keys, kl_iter_key(it));
        }
    }
    enum kl_rc rc = kl_iter_end(it, keys.failed ? kl_fail_memory(err) : KL_OK, err);
    for (kl_reader_init(&r, kl_buf_view(&keys)); rc == KL_OK && r.ptr < r.end;) {
        kl_batch_del(l->batch, KL_CF_DEAD, kl_read_lstr(&r));
    }
    kl_buf_deinit(&keys);
    return rc;
}

static int64_t expiry_s(int64_t id) { return kl__due_round(kl_snowflake_ms(id) + KEEP_MS, STEP_S); }

/* Removes one batch of expired calls, and the expired usage records after the last batch. The item is empty. */
static enum kl_rc remove_expired(
    struct kl__due_work *work, struct kl_slice item, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct trim x = {.before_ms = kl_clock_wall_ms() - KEEP_MS};
    struct kl_key k;
    struct log l;
    if (kl__is_erased(w->engine, work->scope.user)) {
        return KL_OK;
    }
    KL_TRY(open_log(&l, work->scope.user, w, s, err));
    KL_TRY(trim_oldest(&l, &x, err));
    work->has_more = x.n == DROP_BATCH;
    work->next_s = x.next_id != 0 ? expiry_s(x.next_id) : 0;
    if (x.next_id != 0) {
        close_log(&l);
    } else {
        kl_batch_del(s->batch, KL_CF_DEAD, make_key(&k, &l.scope, 's', KL_SLICE_NONE));
    }
    return work->has_more ? KL_OK : remove_usage(&l, err);
}

static enum kl_rc expire_calls(struct kl__due_work *work, struct kl_err *err) {
    return kl__due_defer(work, KL_S(""), err);
}

static void schedule_call(const struct kl__due_record *record, struct kl__due_key *key) {
    if (record->id == KL_CALLS_ID && kl__is_call_key(record->rest)) {
        key->at_s = expiry_s(kl_key_row_seq(record->key));
    }
}

const struct kl__due_task kl__calls_task = {.action = "remove old calls",
    .cf = KL_CF_DEAD,
    .schedule = schedule_call,
    .run = expire_calls,
    .apply_item = remove_expired,
    .items_per_commit = LOGS_PER_COMMIT};

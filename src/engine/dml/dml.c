/* INSERT, UPDATE and DELETE, on the writer of the rows' shard: what they share.
 *
 * A statement is one command: it runs against store + batch behind a save point, so it sees what earlier commands of
 * the batch did, and it happens whole or not at all.
 *
 * In the row family there is one live version per row. An update puts the new version at a new _seq, with its lineage,
 * and removes the old key; a delete puts a tombstone at a new _seq and removes the old key and the entries that name
 * it. Entries: one by primary key (dml.c), one in each secondary index (index_entries.c). */
#include "engine/dml/foreign_keys.h"
#include "engine/scan/tiers.h"

#define PK_PLACE_BYTES 9
#define CHECK_EVERY 256
#define MAX_BATCH_BYTES ((size_t)1 << 30)
/* Written or looked at: more keep others waiting for tens of milliseconds. */
#define LONG_ROWS 2000
#define LONG_BYTES ((size_t)2 << 20)

/* KL_E_COSTLY: others wait for this writer, and the statement is one to run beside it. */
static enum kl_rc check_length(const struct kl__writer *w, const struct kl_table *t, size_t rows, size_t bytes) {
    bool is_long = rows > LONG_ROWS || bytes > LONG_BYTES;
    return is_long && !kl__writer_may_wait(w) && t->type != KL_TABLE_STREAM ? KL_E_COSTLY : KL_OK;
}

static enum kl_rc count_bytes(struct kl__dml *d, size_t bytes) {
    d->bytes += bytes;
    return check_length(d->w, d->t, 0, d->bytes);
}

static size_t bytes_of_values(const struct kl_bound *b) {
    size_t bytes = 0;
    for (size_t i = 0; i < b->n_vals; i++) {
        bytes += b->vals[i].len;
    }
    return bytes;
}

enum kl_rc kl__dml_check_stop(struct kl__dml *d, size_t i) {
    if (i % CHECK_EVERY != 0) {
        return KL_OK;
    }
    KL_TRY(check_length(d->w, d->t, i, d->bytes));
    return kl_until_check(&d->cmd->ctx->until, d->err);
}

enum kl_rc kl__dml_tell(struct kl__dml *d, enum kl_change_op op, int64_t seq, int64_t prev, struct kl_slice new_row,
    struct kl_slice old_row) {
    struct kl_change c = {
        .op = op,
        .table = d->t,
        .shard = d->shard->id,
        .user = d->scope.user,
        .seq = seq,
        .prev_seq = prev,
        .new_row = new_row,
        .old_row = old_row,
    };
    return kl__writer_change(d->w, &c, d->err);
}

/* ---- primary key entries ---- */

enum kl_rc kl__dml_key(struct kl__dml *d, const struct kl_val *vals, struct kl_key *ret) {
    struct kl_val key[KL_PK_COLS_MAX];
    for (size_t i = 0; i < d->t->n_pk; i++) {
        key[i] = vals[d->t->pk[i]];
    }
    kl_buf_clear(&d->w->pk);
    KL_TRY(kl_pk_encode(key, d->t->n_pk, &d->w->pk, d->err));
    kl_key_pk(ret, &d->scope, d->t->id, kl_buf_view(&d->w->pk));
    return KL_OK;
}

/* is_new: there was no row with this key, so no cache has one. */
void kl__key_put(struct kl_batch *b, struct kl_slice key, int64_t seq) {
    char place[PK_PLACE_BYTES] = {1};
    uint64_t be = __builtin_bswap64((uint64_t)seq);
    memcpy(place + 1, &be, 8);
    kl_batch_put_seq(b, KL_CF_PK, key, kl_slice(place, sizeof(place)), KL_SEQ_IN_VALUE);
}

static void put_key(struct kl__dml *d, struct kl_slice key, int64_t seq, bool is_new) {
    if (!is_new) {
        kl__key_changing(d->w, key);
    } else if (d->max_key != NULL) {
        kl__max_key_raise(d->max_key, key);
    }
    kl__key_put(d->shard->batch, key, seq);
}

enum kl_rc kl__dml_drop_key(struct kl__dml *d, const struct kl_val *vals) {
    struct kl_key k;
    KL_TRY(kl__dml_key(d, vals, &k));
    kl__key_changing(d->w, kl_key_view(&k));
    kl_batch_del(d->shard->batch, KL_CF_PK, kl_key_view(&k));
    return KL_OK;
}

enum kl_rc kl__dml_find_key(struct kl__dml *d, const struct kl_key *key, int64_t *ret_seq) {
    struct kl_reader r;
    if (d->max_key != NULL && kl__max_key_is_below(d->max_key, kl_key_view(key))) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl_batch_get(d->shard->batch, KL_CF_PK, kl_key_view(key), &d->w->value, d->err));
    kl_reader_init(&r, kl_buf_view(&d->w->value));
    uint8_t tag = kl_read_u8(&r);
    *ret_seq = (int64_t)kl_read_be64(&r);
    if (tag != 1 || r.failed) {
        return kl_fail(d->err, KL_E_CORRUPT, "primary key entry of table %s is damaged", d->t->qualified.ptr);
    }
    return KL_OK;
}

/* ---- rows ---- */

static struct kl__partition place_of(const struct kl__dml *d) {
    return (struct kl__partition){.engine = d->w->engine,
        .table = d->t,
        .scope = d->scope,
        .batch = d->shard->batch,
        .until = &d->cmd->ctx->until};
}

static enum kl_rc get_archived(struct kl__dml *d, int64_t seq, struct kl_err *err) {
    struct kl__partition p = place_of(d);
    struct kl_block *block;
    struct kl_slice bytes;
    if (kl__cold_is_dead(&p, seq, err) != KL_E_NOT_FOUND) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__cold_row(&p, seq, &block, &bytes, err));
    kl_buf_clear(&d->w->old);
    kl_buf_slice(&d->w->old, bytes);
    kl_block_release(block);
    return KL_OK;
}

enum kl_rc kl__dml_get_hot(struct kl__dml *d, int64_t seq, struct kl_slice *ret) {
    struct kl_key k;
    kl_key_row(&k, &d->scope, d->t->id, seq);
    enum kl_rc rc = kl_batch_get(d->shard->batch, KL_CF_ROW, kl_key_view(&k), &d->w->old, d->err);
    *ret = kl_buf_view(&d->w->old);
    return rc;
}

enum kl_rc kl__dml_get_row(struct kl__dml *d, int64_t seq, struct kl_slice *ret) {
    enum kl_rc rc = kl__dml_get_hot(d, seq, ret);
    if (rc == KL_E_NOT_FOUND && kl__cold_any(d->w->engine, d->t->id)) {
        rc = get_archived(d, seq, d->err);
    }
    *ret = kl_buf_view(&d->w->old);
    return rc == KL_OK ? count_bytes(d, ret->len) : rc;
}

enum kl_rc kl__dml_remove_version(struct kl__dml *d, int64_t seq) {
    struct kl__partition p = place_of(d);
    struct kl_key k;
    kl_key_row(&k, &d->scope, d->t->id, seq);
    kl_batch_del_seq(d->shard->batch, KL_CF_ROW, kl_key_view(&k));
    if (!kl__cold_any(d->w->engine, d->t->id)) {
        return KL_OK;
    }
    if (!d->flush_watermark_known) {
        KL_TRY(kl__flush_watermark(d->shard, &p, &d->flush_watermark, d->err));
        d->flush_watermark_known = true;
    }
    if (seq <= d->flush_watermark) {
        kl__cold_mark(d->shard, &p, seq);
    }
    return KL_OK;
}

enum kl_rc kl__dml_open_row(
    struct kl__dml *d, struct kl_slice bytes, int64_t seq, struct kl_row_view *view, struct kl_val *row) {
    if (kl_table_open_row(d->t, bytes, seq, view) != KL_OK) {
        return kl_fail(d->err, KL_E_CORRUPT, "row %lld of table %s cannot be read: its bytes are damaged",
            (long long)seq, d->t->qualified.ptr);
    }
    for (size_t i = 0; i < d->t->n_cols; i++) {
        KL_TRY(kl_table_get(d->t, view, (unsigned)i, &d->w->scratch, &row[i]));
    }
    row[d->t->n_cols] = kl_val_i64(seq);
    return KL_OK;
}

enum kl_rc kl__dml_check_row(struct kl__dml *d, const struct kl_guard *guard, const struct kl_val *vals) {
    if (guard == NULL && d->cmd->bound->plan->write->n_checks == 0) {
        return KL_OK;
    }
    struct kl_eval ev = d->ev;
    ev.row = vals;
    KL_TRY(kl_guard_check(guard, false, &ev, d->err));
    return kl_sql_check_row(d->cmd->bound, &ev, d->err);
}

static enum kl_rc sees_row(struct kl__dml *d, size_t i, int64_t seq, bool *ret) {
    struct kl_val *row = KL_ARENA_ARRAY(&d->w->scratch, struct kl_val, d->t->n_cols + 1);
    struct kl_row_view view;
    struct kl_slice bytes;
    struct kl_eval ev = d->ev;
    ev.row = row;
    KL_TRY(kl__dml_check_stop(d, i));
    KL_TRY(row != NULL ? kl__dml_get_row(d, seq, &bytes) : kl_fail(d->err, KL_E_NOMEM, "out of memory"));
    KL_TRY(kl__dml_open_row(d, bytes, seq, &view, row));
    return kl_guard_test(d->cmd->bound->plan->write->file_guard, &ev, ret, d->err);
}

enum kl_rc kl__dml_check_files(struct kl__dml *d, const struct kl_val *old_vals, struct kl_val *vals) {
    const struct kl_plan_write *p = d->cmd->bound->plan->write;
    KL_TRY(kl__files_resolve(d, old_vals, vals, sees_row));
    if (d->guarding == NULL || !d->t->has_files) {
        return KL_OK;
    }
    /* A policy that asks for a file's size or type has seen only what the client said. */
    return kl__dml_check_row(d, old_vals != NULL ? p->update_guard : p->insert_guard, vals);
}

enum kl_rc kl__dml_return(struct kl__dml *d, const struct kl_val *vals) {
    const struct kl_plan_write *p = d->cmd->bound->plan->write;
    struct kl_eval ev = d->ev;
    if (p->n_returning == 0) {
        return KL_OK;
    }
    struct kl_val *out = KL_ARENA_ARRAY(&d->w->scratch, struct kl_val, p->n_returning);
    if (out == NULL) {
        return kl_fail(d->err, KL_E_NOMEM, "out of memory");
    }
    ev.row = vals;
    for (size_t i = 0; i < p->n_returning; i++) {
        KL_TRY(kl_expr_eval(p->returning[i], &ev, &out[i], d->err));
    }
    struct kl_sink *to = &d->cmd->returning->sink;
    return to->row(to, out, d->err);
}

enum kl_rc kl__dml_put_row(
    struct kl__dml *d, const struct kl_key *key, struct kl_val *vals, int64_t origin, int64_t prev) {
    struct kl_key k;
    if (kl_batch_bytes(d->shard->batch) > MAX_BATCH_BYTES) {
        return kl_fail(d->err, KL_E_TOO_LARGE, "the statement writes more than %zu MiB; write fewer rows at a time",
            MAX_BATCH_BYTES >> 20);
    }
    int64_t seq = kl__writer_seq(d->w, d->shard);
    struct kl_row_head head = {
        .schema_version = d->t->version, .seq = seq, .origin_seq = origin != 0 ? origin : seq, .prev_seq = prev};
    kl_buf_clear(&d->w->row);
    KL_TRY(kl_row_encode(d->t->layout, &head, vals, &d->w->row, d->err));
    KL_TRY(count_bytes(d, d->w->row.len));
    vals[d->t->n_cols] = kl_val_i64(seq);
    kl_key_row(&k, &d->scope, d->t->id, seq);
    kl_batch_put_seq(
        d->shard->batch, KL_CF_ROW, kl_key_view(&k), kl_buf_view(&d->w->row), KL_SEQ_IN_KEY | KL_SEQ_IN_ROW);
    if (d->t->n_pk > 0) {
        put_key(d, kl_key_view(key), seq, prev == 0);
    }
    if (d->t->n_pk > 0 && d->w->row.len > KL__HERE_BYTES) {
        kl__key_mark_large(d->w->engine->key_stamps, kl_slice_hash(kl_key_view(key)));
    }
    return KL_OK;
}

enum kl_rc kl__dml_replace(struct kl__dml *d, struct kl_slice old_bytes, const struct kl_row_view *old,
    const struct kl_val *old_vals, struct kl_val *vals) {
    struct kl_key k;
    size_t seq_slot = d->t->n_cols;
    int64_t old_seq = old_vals[seq_slot].i;
    KL_TRY(kl__dml_check_row(d, d->cmd->bound->plan->write->update_guard, vals));
    KL_TRY(kl__dml_check_files(d, old_vals, vals));
    KL_TRY(kl__dml_remove_version(d, old_seq));
    KL_TRY(d->t->n_pk > 0 ? kl__dml_key(d, vals, &k) : KL_OK);
    KL_TRY(kl__dml_put_row(d, &k, vals, old->head.origin_seq, old_seq));
    KL_TRY(kl__index_row_changed(d, old_vals, old_seq, vals, vals[seq_slot].i));
    KL_TRY(kl__dml_tell(d, KL_CHANGE_UPDATE, vals[seq_slot].i, old_seq, kl_buf_view(&d->w->row), old_bytes));
    d->cmd->affected++;
    return d->keys != NULL ? kl__keys_row(d, old_vals, vals) : KL_OK;
}

/* ---- a statement ---- */

/* Columns of what RETURNING answers, before the first row. */
static enum kl_rc begin_returning(struct kl__write *x, struct kl_err *err) {
    const struct kl_plan_write *p = x->bound->plan->write;
    if (p->n_returning == 0) {
        return KL_OK;
    }
    if (x->returning == NULL) {
        x->returning = kl__rows_new(x->ctx->charge);
    }
    kl__rows_clear(x->returning);
    return x->returning->sink.begin(&x->returning->sink, p->ret_cols, p->n_returning, err);
}

/* Indexes come and go without a new version of their table. */
static bool conflict_target_is_there(const struct kl_plan *plan, const struct kl_table *t) {
    const struct kl_plan_conflict *c = plan->kind == KL_PLAN_INSERT ? plan->insert->conflict : NULL;
    return c == NULL || c->index_id == 0 || kl_table_index(t, c->index_id) != NULL;
}

/* Subqueries of policies read through the batch, with the tables as the plan knows them. */
static bool subqueries_hold(const struct kl_plan *plan, const struct kl_cat *cat) {
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        const struct kl_table *had = plan->subqueries[i]->table, *now = kl_cat_table_by_id(cat, had->id);
        if (now == NULL || now->version != had->version) {
            return false;
        }
    }
    return true;
}

static enum kl_rc write_rows(struct kl__dml *d) {
    return d->cmd->bound->plan->kind == KL_PLAN_INSERT ? kl__dml_insert(d) : kl__dml_update_delete(d);
}

/* Policies see the tables as they were before the statement. Its new rows are passed over by their _seq; those that it
 * replaces are gone from the batch, so a set over the same table is read before the first of several. */
static enum kl_rc write_guarded(struct kl__dml *d) {
    const struct kl_bound *b = d->cmd->bound;
    const struct kl_plan *p = b->plan;
    struct kl_guarding g;
    kl_guarding_init(&g, d->w->engine, p, &d->ev);
    g.writer = d->w;
    g.moment =
        (struct kl_scan){.batch = d->shard->batch, .is_asked = d->w->kind == KL__PRIVATE, .until = &d->cmd->ctx->until};
    g.subqueries.unseen_seq = d->first_seq;
    g.subqueries.sets = kl_sets_ref(d->cmd->sets);
    d->guarding = &g;
    bool one = d->cmd->given != NULL       ? d->cmd->given->n <= 1
               : p->kind == KL_PLAN_INSERT ? b->n_rows == 1
                                           : p->access.pk != NULL;
    enum kl_rc rc = p->write->update_guard != NULL && !one ? kl_subqueries_read(&d->ev, d->t, d->err) : KL_OK;
    rc = rc == KL_OK ? write_rows(d) : rc;
    kl_guarding_deinit(&g);
    return rc;
}

enum kl_rc kl__dml_run(struct kl__write *x, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    const struct kl_plan *plan = x->bound->plan;
    struct kl_table *t = kl_cat_table_by_id(w->cat, plan->table->id);
    if (t == NULL || t->version != plan->table->version || !conflict_target_is_there(plan, t) ||
        !subqueries_hold(plan, w->cat)) {
        return KL_E_STALE_PLAN;
    }
    if (kl_until_over(&x->ctx->until) == KL_E_CANCELLED) {
        return kl_until_fail(KL_E_CANCELLED, err);
    }
    bool gone = (t->type != KL_TABLE_SHARED || t->options.owner_column != 0) &&
                kl__is_erased_since(w->engine, x->ctx->session->user, x->ctx->begun_ns);
    KL_TRY(gone ? kl_fail(err, KL_E_NOT_FOUND, "User '%.*s' was dropped", KL_FMT(x->ctx->session->user)) : KL_OK);
    bool adds = plan->kind != KL_PLAN_DELETE && t->type != KL_TABLE_STREAM;
    KL_TRY(adds ? kl__check_room(w->engine, err) : KL_OK);
    KL_TRY(check_length(w, t, x->given != NULL ? x->given->n : x->bound->n_rows, bytes_of_values(x->bound)));
    KL_TRY(begin_returning(x, err));
    x->ctx->steps = kl__writer_may_wait(w) ? kl_steps_until(x->ctx->until) : kl_steps_brief();
    struct kl__dml d = {
        .cmd = x,
        .w = w,
        .shard = s,
        .t = t,
        .err = err,
        .scope = kl_table_scope(t, x->ctx->session->user, w->engine->user_shards),
        .user = x->ctx->session->user,
        .first_seq = kl__writer_first_seq(w),
        .serials = {kl__dml_next_id},
        .ev = {.params = x->bound->vals,
            .n_params = x->bound->n_vals,
            .session = x->ctx->session,
            .now_us = x->ctx->now_us,
            .ids = w->engine->o.ids,
            .serials = &d.serials,
            .arena = &w->scratch,
            .steps = &x->ctx->steps},
    };
    x->affected = x->unchanged = 0;
    w->engine->writes++;
    bool guarded = plan->guard != NULL || plan->write->insert_guard != NULL;
    KL_ASSERT(guarded == kl_auth_is_guarded(x->ctx->session, t));
    kl__keys_begin(&d);
    enum kl_rc rc = kl__keys_end(&d, guarded ? write_guarded(&d) : write_rows(&d));
    KL_TRY(kl__dml_end_counters(&d, rc));
    return x->keep != NULL ? x->keep(x, w, s, err) : KL_OK;
}

enum kl_rc kl__dml_apply(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    return kl__dml_run(KL_CONTAINER_OF(c, struct kl__write, cmd), w, s, &c->err);
}

void kl__write_deinit(struct kl__write *x) {
    kl__rows_free(x->given);
    kl__rows_free(x->returning);
    kl_sets_unref(x->sets);
    x->given = x->returning = NULL;
    x->sets = NULL;
}

/* INSERT of rows from VALUES or from a query, including ON CONFLICT. */
#include "auth/api_key.h"
#include "catalog/channel_tables.h"
#include "sql/exec/exec.h"
#include "sql/exec/routine.h"
#include "sql/expr/seq.h"
#include "sql/plan/insert_owners.h"
#include "storage/history/history.h"
#include "storage/writer/stream/rows.h"
#include "txn/dml/bucket_names.h"
#include "txn/dml/foreign_keys.h"
#include "txn/dml/proposal.h"
#include "txn/dml/read_tracker.h"
#include "txn/dml/rejected_rows.h"
#include "txn/dml/trigger_queue.h"

/* The partition's greatest primary key is loaded only if that is cheaper than looking up each inserted key: the
 * statement, or the transaction so far, must have this many rows, and the batch must be small. */
#define MAX_KEY_ROWS 32
/* the greatest primary key is loaded only if the batch has at most this many operations per inserted row */
#define MAX_KEY_OPS 8

struct inserting {
    struct kl__dml *dml;
    const struct kl_plan_insert *plan;
    struct kl_val *vals; /* all columns of the current row, followed by _seq */
    struct kl_val *wide; /* for ON CONFLICT DO UPDATE: the old columns, their _seq, and the EXCLUDED columns */
    struct kl_key *key;  /* primary key of the current row */
    size_t row;          /* zero-based index of the current row */
    struct kl__stream_row *stream; /* rows collected so far for a STREAM table; otherwise NULL */
    size_t n_stream;
    int64_t deadline_ns; /* expiry time of new STREAM rows */
};

/* Evaluates RETURNING for the current row. Its outer parameter implements the tests of xmax. */
static enum kl_rc return_row(const struct inserting *in, bool is_updated) {
    const struct kl_val updated = kl_val_bool(is_updated), *previous = in->dml->ev.outer_params;
    in->dml->ev.outer_params = &updated;
    enum kl_rc rc = kl__dml_return(in->dml, in->vals);
    in->dml->ev.outer_params = previous;
    return rc;
}

/* ---- primary keys ---- */

static bool is_generated(const struct kl_column *c) {
    return c->def.kind == KL_DEFAULT_SNOWFLAKE || c->def.kind == KL_DEFAULT_UUID_V7 || c->def.kind == KL_DEFAULT_ULID ||
           c->def.kind == KL_DEFAULT_SEQUENCE;
}

/* Returns the primary key column whose value the server generates for the current row, or -1. */
static int generated_part(const struct inserting *in) {
    const struct kl_table *t = in->dml->table;
    for (size_t i = 0; i < t->n_pk; i++) {
        if (is_generated(&t->cols[t->pk[i]]) && kl_sql_uses_default(in->dml->cmd->bound, in->row, t->pk[i])) {
            return t->pk[i];
        }
    }
    return -1;
}

/* Finds an existing row with the current row's primary key. If there is none, returns KL_E_NOT_FOUND with *ret_seq 0. A
 * generated id can collide with one that a client inserted explicitly; in that case, ids are generated until one is
 * free. */
static enum kl_rc find_key(struct inserting *in, int64_t *ret_seq) {
    struct kl__dml *d = in->dml;
    KL_TRY(kl__dml_key(d, in->vals, in->key));
    KL_TRY(kl__dml_note_key(d, KL_CF_PK, in->key));
    enum kl_rc rc = kl__dml_find_key(d, in->key, ret_seq);

    /* A trigger may have chosen the key or derived other values from it, so it cannot be generated again. */
    if (rc != KL_OK || d->cmd->bound->plan->write->before_insert != NULL) {
        return rc;
    }
    int col = generated_part(in);
    if (col < 0) {
        return rc;
    }

    for (size_t i = 1; rc == KL_OK; i++) {
        KL_TRY(kl__dml_check_stop(d, i));
        KL_TRY(kl_sql_eval_default(&d->table->cols[col], NULL, &d->ev, &in->vals[col], d->err));
        KL_TRY(kl__dml_key(d, in->vals, in->key));
        rc = kl__dml_find_key(d, in->key, ret_seq);
    }

    /* Generated columns and checks may depend on the key that has just changed. */
    *ret_seq = 0;
    KL_TRY(kl__dml_finish_row(d, d->cmd->bound->plan->write->insert_policy_filter, in->vals));
    return rc;
}

/* ---- ON CONFLICT ---- */

/* Makes the statement depend on an existing key for which it does nothing. */
static enum kl_rc skip_duplicate(struct kl__dml *d, enum kl_cf cf, const struct kl_key *key) {
    KL_TRY(kl__dml_note_lookup(d, (struct kl__lookup){.table = d->table, .cf = cf, .key = key, .is_only_read = true}));
    return kl__dml_lock_existing(d, cf, key, KL_LOCK_DUPLICATE);
}

/* Finds the existing row that ON CONFLICT applies to, or returns KL_E_NOT_FOUND. by_key is the _seq of the row with the
 * same primary key, or 0. */
static enum kl_rc find_conflict(const struct inserting *in, int64_t by_key, int64_t *ret_seq) {
    struct kl__dml *d = in->dml;
    const struct kl_plan_conflict *c = in->plan->conflict;
    enum kl_rc rc = KL_E_NOT_FOUND;
    if (by_key != 0 && (c->any || c->index_id == 0)) {
        *ret_seq = by_key;
        if (c->update) {
            return KL_OK;
        }
        return skip_duplicate(d, KL_CF_PK, in->key);
    }
    for (size_t i = 0; rc == KL_E_NOT_FOUND && i < d->table->n_indexes; i++) {
        const struct kl_index *ix = &d->table->indexes[i];
        if (ix->unique && (c->any || c->index_id == ix->id)) {
            struct kl_key key;
            rc = kl__index_find(d, ix, in->vals, &key, ret_seq);
            if (rc == KL_OK && !c->update) {
                rc = skip_duplicate(d, KL_CF_IDX, &key);
            }
        }
    }
    return rc;
}

/* Returns the partition's greatest key if it is known, or if `rows` insertions justify reading it. */
static struct kl__max_key *max_key_of(const struct kl__dml *d, size_t rows) {
    if (d->writer->kind == KL__PRIVATE && d->writer->n_changes == MAX_KEY_ROWS) {
        rows += MAX_KEY_ROWS; /* a pipeline of single rows makes one attempt */
    }
    bool many = rows >= MAX_KEY_ROWS;
    struct kl_key partition;
    if (d->table->n_pk == 0 || d->table->type == KL_TABLE_STREAM || (d->shard->max_keys == NULL && !many)) {
        return NULL;
    }
    kl_key_partition(&partition, &d->scope, d->table->id);
    struct kl__max_key *c = kl__max_key_find(d->shard, kl_key_view(&partition));
    bool should_load = c == NULL && many && kl_batch_count(d->shard->batch) <= MAX_KEY_OPS * rows;
    if (should_load) {
        return kl__max_key_load(d->writer, d->shard, kl_key_view(&partition));
    }
    return c;
}

/* Executes ON CONFLICT DO UPDATE on the existing row old_seq. */
static enum kl_rc update_on_conflict(struct inserting *in, int64_t old_seq) {
    struct kl__dml *d = in->dml;
    struct kl_row_view view;
    struct kl_slice bytes;
    bool chosen, changed;
    size_t n = d->table->n_cols;
    if (old_seq >= d->first_seq) {
        kl_fail_state(d->err, KL_E_CONSTRAINT, KL_STATE_CARDINALITY_VIOLATION,
            "ON CONFLICT DO UPDATE command cannot affect row a second time");
        kl_err_hint(d->err, "No two rows of one INSERT may have the same key.");
        return KL_E_CONSTRAINT;
    }

    enum kl_rc rc = kl__dml_get_row(d, old_seq, &bytes);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(
            d->err, KL_E_CORRUPT, "a unique key of table \"%s\" points to a missing row", d->table->qualified.ptr);
    }
    KL_TRY(rc);

    /* The row is in the writer's buffer, which the next row lookup overwrites. */
    bytes = kl_arena_dup(&d->writer->scratch, bytes);
    KL_TRY_ALLOC(bytes.ptr != NULL, d->err);
    KL_TRY(kl__dml_open_row(d, bytes, old_seq, &view, in->wide));
    memcpy(in->wide + n + 1, in->vals, n * sizeof(*in->vals));
    memcpy(in->vals, in->wide, (n + 1) * sizeof(*in->vals));

    struct kl_eval ev = d->ev;
    ev.row = in->wide;
    /* the existing row must pass the policy filter before WHERE and SET see it */
    KL_TRY(kl_policy_filter_check(d->cmd->bound->plan->policy_filter, true, &ev, d->err));
    KL_TRY(kl__dml_lock_row(d, &view.head, in->wide, KL_LOCK_NO_KEY_UPDATE));
    KL_TRY(kl_sql_conflict_row(d->cmd->bound, &ev, in->vals, &chosen, &changed, d->err));
    const struct kl_bound_trigger *triggers = d->cmd->bound->plan->write->before_update;
    if (chosen && triggers != NULL) {
        struct kl_trigger_row fired = {.old_values = in->wide, .new_values = in->vals};
        KL_TRY(kl_sql_fire_triggers(triggers, d->table, &ev, &fired, d->err));
        chosen = !fired.is_skipped;
        changed = fired.is_changed;
    }
    if (kl__dml_nested_writes(d) > 0) {
        d->max_key = max_key_of(d, 1);
    }

    if (chosen && (changed || d->cmd->ctx->session->writes_unchanged)) {
        KL_TRY(kl__dml_replace(d, bytes, &view, in->wide, in->vals));
        KL_TRY(kl__triggers_queue_row(d, in->wide, in->vals));
        return return_row(in, true);
    }

    /* No new version is written, but the transaction still depends on the row. */
    KL_TRY(kl__dml_keep_row(d, &view.head));
    if (!chosen) {
        return KL_OK;
    }
    KL_TRY(kl__dml_check_unchanged(d, old_seq));
    d->cmd->unchanged++;
    KL_TRY(kl__triggers_queue_row(d, in->wide, in->vals));
    KL_TRY(kl_policy_filter_check(d->cmd->bound->plan->write->update_policy_filter, false, &ev, d->err));
    return return_row(in, true);
}

/* ---- one row ---- */

/* Checks the STREAM row that the new row would replace, if there is one. It must also pass the INSERT policy filter. */
static enum kl_rc check_replaced(struct inserting *in, struct kl_slice key) {
    struct kl__dml *d = in->dml;
    struct kl__stream_row old;
    struct kl_row_view view;
    if (d->policy_state == NULL || !kl__stream_find(d->shard->streams, d->table->id, d->scope.user, key, &old)) {
        return KL_OK;
    }
    KL_TRY(kl__dml_open_row(d, old.bytes, old.seq, &view, in->wide));
    struct kl_eval ev = d->ev;
    ev.row = in->wide;
    enum kl_rc rc = kl_policy_filter_check(d->cmd->bound->plan->write->insert_policy_filter, false, &ev, d->err);
    if (rc == KL_E_PERMISSION_DENIED) {
        kl_fail(d->err, rc, "the existing row with this key violates row-level security policy for table \"%s\"",
            d->table->name);
        kl_err_hint(d->err, "A row of a STREAM table can be replaced only by a user who could have inserted it.");
    }
    return rc;
}

/* Returns true if the author may use only a user's share of a STREAM table. That includes the tables of Supabase's
 * channels, which the server writes for users with the rights of an administrator. */
static bool has_user_share(const struct kl__dml *d) {
    return d->policy_state != NULL ||
           (kl_table_is_for_channels(d->table) && !kl_slice_eq(d->cmd->ctx->session->user, KL_SERVICE_ROLE_USER));
}

/* Encodes the current row and adds it to in->stream. The rows are appended together when the statement ends. */
static enum kl_rc insert_stream_row(struct inserting *in) {
    struct kl__dml *d = in->dml;
    struct kl_slice key = KL_SLICE_NONE;
    if (d->table->n_pk > 0) {
        KL_TRY(kl__dml_key(d, in->vals, in->key));
        key = kl_arena_dup(&d->writer->drain, kl_buf_view(&d->writer->pk));
        KL_TRY(check_replaced(in, key));
    }
    int64_t seq = kl__writer_seq(d->writer, d->shard);
    struct kl_row_head head = {.schema_version = d->table->version, .seq = seq, .origin_seq = seq};
    kl_buf_clear(&d->writer->row);
    KL_TRY(kl_row_encode(d->table->layout, &head, in->vals, &d->writer->row, d->err));
    struct kl_slice bytes = kl_arena_dup(&d->writer->drain, kl_buf_view(&d->writer->row));
    KL_TRY_ALLOC(bytes.ptr != NULL && (d->table->n_pk == 0 || key.ptr != NULL), d->err);
    if (!kl__owns_global_data(d->writer->engine)) {
        const struct kl_change change = {.op = KL_CHANGE_INSERT,
            .table = d->table,
            .shard = d->shard->id,
            .user = d->scope.user,
            .seq = seq,
            .new_row = bytes};
        KL_TRY(kl__proposals_check_write(d->writer, &change, NULL, d->err));
    }
    struct kl_slice author = kl_table_is_shared(d->table) ? d->cmd->ctx->session->user : KL_SLICE_NONE;
    in->stream[in->n_stream++] = (struct kl__stream_row){seq, in->deadline_ns, bytes, key, author};
    in->vals[d->table->n_cols] = kl_val_i64(seq);
    d->cmd->affected++;
    return return_row(in, false);
}

/* Inserts the current row into a stored table, or handles its conflict with an existing row. */
static enum kl_rc insert_stored_row(struct inserting *in) {
    struct kl__dml *d = in->dml;
    const struct kl_plan_conflict *c = in->plan->conflict;
    int64_t seq, by_key = 0;
    if (kl__dml_nested_writes(d) > 0) { /* they may have replaced the cached bound */
        d->max_key = max_key_of(d, 1);
    }

    /* The lookup reads through the batch, so it also finds keys that are not committed yet. In a workspace, it misses
     * those that others commit after the snapshot, which validation detects. */
    enum kl_rc rc = KL_E_NOT_FOUND;
    if (d->table->n_pk > 0) {
        rc = find_key(in, &by_key);
    }
    KL_TRY(kl_ignore_missing(rc));

    /* A duplicate primary key remains an error if ON CONFLICT names another index that has no match. */
    if (c != NULL && (rc = find_conflict(in, by_key, &seq)) != KL_E_NOT_FOUND) {
        KL_TRY(rc);
        if (c->update) {
            return update_on_conflict(in, seq);
        }
        return KL_OK;
    }
    if (by_key != 0) {
        return kl__dml_fail_duplicate_key(d, in->key, in->vals);
    }

    KL_TRY(kl__dml_check_bucket_id(d, in->vals));

    /* The row, its primary key and its index entries go into one batch, so they are committed together. */
    KL_TRY(kl__dml_check_files(d, NULL, in->vals));
    const struct kl_row_head *restored = d->cmd->restored_heads != NULL ? &d->cmd->restored_heads[in->row] : NULL;
    KL_TRY(kl__dml_put_row(d, in->key, in->vals, restored != NULL ? restored->origin_seq : 0, 0));
    seq = in->vals[d->table->n_cols].i;
    if (restored != NULL && kl__keeps_history(d->table, d->cmd->ctx->session)) {
        KL_TRY(kl__journal_mark_restored(d->writer, d->cmd->ctx->session, seq, restored->seq, d->err));
    }
    KL_TRY(kl__index_row_added(d, in->vals, seq));
    if (d->keys != NULL) {
        KL_TRY(kl__keys_row(d, NULL, in->vals));
    }

    KL_TRY(kl__dml_record_change(d, KL_CHANGE_INSERT, seq, 0, kl_buf_view(&d->writer->row), KL_SLICE_NONE));
    KL_TRY(kl__triggers_queue_row(d, NULL, in->vals));
    d->cmd->affected++;
    return return_row(in, false);
}

/* Fires the triggers for row r, and checks and inserts it unless they skip it. */
static enum kl_rc insert_row(struct inserting *in, size_t r) {
    const struct kl_bound_trigger *triggers = in->dml->cmd->bound->plan->write->before_insert;
    if (triggers != NULL) {
        struct kl_trigger_row fired = {.new_values = in->vals};
        KL_TRY(kl_sql_fire_triggers(triggers, in->dml->table, &in->dml->ev, &fired, in->dml->err));
        if (fired.is_skipped) {
            return KL_OK;
        }
    }
    in->row = r;
    in->vals[in->dml->table->n_cols] = kl_val_null(KL_T_BIGINT);
    KL_TRY(kl__dml_finish_row(in->dml, in->dml->cmd->bound->plan->write->insert_policy_filter, in->vals));
    if (in->stream != NULL) {
        return insert_stream_row(in);
    }
    return insert_stored_row(in);
}

/* ---- skipping invalid rows ---- */

static enum kl_rc insert_input_row(struct inserting *in, const struct kl_val *input, size_t r) {
    struct kl__dml *d = in->dml;
    /* If invalid rows may be skipped, pass the row number 0, which omits the number from error messages. The caller
     * numbers skipped rows differently. */
    size_t number = d->cmd->rejected_rows != NULL ? 0 : r + 1;
    KL_TRY(kl_sql_insert_query_row(d->cmd->bound, input, number, &d->ev, in->vals, d->err));
    return insert_row(in, r);
}

/* Inserts an input row, and rolls it back if it is invalid, together with the writes of its triggers and functions. */
static enum kl_rc insert_with_savepoint(struct inserting *in, const struct kl_val *input, size_t r) {
    struct kl__dml *d = in->dml;
    const struct kl_plan *p = d->cmd->bound->plan;
    struct kl_routine_host *host = d->cmd->ctx->routines;
    if (host != NULL && (p->write->before_insert != NULL || d->after_insert != NULL || p->uses & KL_USES_STATEMENTS)) {
        KL_TRY(host->begin_block(host, d->err));
        enum kl_rc rc = insert_input_row(in, input, r);
        KL_TRY(host->end_block(host, !kl__is_row_error(rc, d->err), d->err));
        return rc;
    }

    /* Without routines, the row affects only its own shard, whose save point costs less. */
    size_t changes = d->writer->n_changes, stream = in->n_stream;
    kl_batch_save_point(d->shard->batch);
    enum kl_rc rc = insert_input_row(in, input, r);
    if (kl__is_row_error(rc, d->err)) {
        kl_batch_rollback(d->shard->batch);
        d->writer->n_changes = changes;
        in->n_stream = stream;
    } else {
        kl_batch_release_save_point(d->shard->batch);
    }
    return rc;
}

/* Inserts an input row, or skips it if it is invalid. Returns KL_E_END if too many rows have been skipped. */
static enum kl_rc try_input_row(struct inserting *in, const struct kl_val *input, size_t r) {
    struct kl__dml *d = in->dml;
    struct kl__row_outcome *outcome = &d->cmd->rejected_rows->outcomes[r];
    if (outcome->late_error != NULL) {
        *d->err = *outcome->late_error;
    } else {
        d->cmd->ctx->input_row = r + 1;
        enum kl_rc rc = insert_with_savepoint(in, input, r);
        d->cmd->ctx->input_row = 0;
        outcome->has_found_parents |= rc == KL_OK && !outcome->awaits_parent;
        if (!kl__is_row_error(rc, d->err)) {
            return rc;
        }
    }
    return kl__rejected_rows_add(d->cmd->rejected_rows, r, d->err) ? KL_OK : KL_E_END;
}

/* ---- all rows ---- */

/* Inserts the rows of VALUES, or only the current user's if they name their _user. */
static enum kl_rc insert_values(struct inserting *in) {
    struct kl__dml *d = in->dml;
    const struct kl_bound *b = d->cmd->bound;
    for (size_t i = 0, n = kl__write_n_rows(d->cmd); i < n; i++) {
        const size_t r = d->cmd->own_rows != NULL ? d->cmd->own_rows[i] : i;
        struct kl_arena_mark mark = kl_arena_mark(&d->writer->scratch);
        KL_TRY(kl__dml_check_stop(d, i));
        if (kl_insert_owners(b->plan)->rows != NULL && !kl_slice_eq(kl_insert_owner_of(b, r), d->user)) {
            continue; /* a row is never written to the partition of a user whom it does not name */
        }
        KL_TRY(kl_sql_insert_row(b, r, &d->ev, in->vals, d->err));
        KL_TRY(insert_row(in, r));
        kl_arena_rewind(&d->writer->scratch, mark);
    }
    return KL_OK;
}

/* Inserts the input rows, stopping early if too many have been skipped. */
static enum kl_rc insert_input_rows(struct inserting *in) {
    struct kl__dml *d = in->dml;
    struct kl__rows_pos pos = {0};
    const struct kl_val *input;
    bool may_skip = d->cmd->rejected_rows != NULL;
    if (may_skip) {
        kl__rejected_rows_begin_attempt(d->cmd->rejected_rows);
    }
    for (size_t r = 0; (input = kl__rows_next(d->cmd->input_rows, &pos)) != NULL; r++) {
        struct kl_arena_mark mark = kl_arena_mark(&d->writer->scratch);
        KL_TRY(kl__dml_check_stop(d, r));
        enum kl_rc rc = may_skip ? try_input_row(in, input, r) : insert_input_row(in, input, r);
        if (rc != KL_OK) {
            return rc == KL_E_END ? KL_OK : rc;
        }
        kl_arena_rewind(&d->writer->scratch, mark);
    }
    return KL_OK;
}

/* The sink for kl__write.stream_input. */
struct streamed_input {
    struct kl_sink sink;
    struct inserting *in;
    size_t n;
};

static enum kl_rc begin_input(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    const struct kl_plan *p = KL_CONTAINER_OF(s, struct streamed_input, sink)->in->dml->cmd->bound->plan;
    KL_ASSERT(n == p->insert->n_targets + kl_insert_owners(p)->lists_defaults);
    return KL_OK;
}

/* Inserts one row of the statement's query. `err` is the statement's error. */
static enum kl_rc insert_streamed_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct streamed_input *input = KL_CONTAINER_OF(s, struct streamed_input, sink);
    struct kl__dml *d = input->in->dml;
    const struct kl_select *query = d->cmd->bound->plan->write->query->select;
    for (size_t i = 0; i < query->n_output; i++) {
        if (kl_type_is_seq(query->cols[i].type) && !vals[i].null) {
            KL_TRY(kl_check_committed_seq(vals[i].i, err));
        }
    }

    struct kl_arena_mark mark = kl_arena_mark(&d->writer->scratch);
    KL_TRY(kl__dml_check_stop(d, input->n));
    KL_TRY(insert_input_row(input->in, vals, input->n++));
    kl_arena_rewind(&d->writer->scratch, mark);
    return KL_OK;
}

static void end_input(struct kl_sink *s, uint64_t row_count) {
    KL_ASSERT(row_count == KL_CONTAINER_OF(s, struct streamed_input, sink)->n);
}

enum kl_rc kl__dml_insert_row(struct kl__dml *d) {
    struct kl_key key;
    struct inserting in = {.dml = d,
        .plan = d->cmd->bound->plan->insert,
        .vals = KL_ARENA_ARRAY(&d->writer->scratch, struct kl_val, d->table->n_cols + 1),
        .key = &key};
    KL_TRY_ALLOC(in.vals != NULL, d->err);
    KL_TRY(kl_sql_insert_row(d->cmd->bound, 0, &d->ev, in.vals, d->err));

    /* The cached bound is looked up for each row, because the statement's other writes can discard it. */
    d->max_key = max_key_of(d, 1);
    enum kl_rc rc = insert_row(&in, 0);
    d->max_key = NULL;
    return rc;
}

enum kl_rc kl__dml_insert(struct kl__dml *d) {
    struct kl_arena *a = &d->writer->scratch;
    struct kl_key key;
    bool stream = d->table->type == KL_TABLE_STREAM;
    size_t n = kl__write_n_rows(d->cmd), cols = d->table->n_cols;
    struct inserting in = {
        .dml = d,
        .plan = d->cmd->bound->plan->insert,
        .vals = KL_ARENA_ARRAY(a, struct kl_val, cols + 1),
        .wide = KL_ARENA_ARRAY(a, struct kl_val, 2 * cols + 1),
        .key = &key,
        .stream = stream ? KL_ARENA_ARRAY(a, struct kl__stream_row, n + 1) : NULL,
        .deadline_ns = kl_clock_mono_ns() + (int64_t)d->table->options.ttl_seconds * 1000000000,
    };
    KL_TRY_ALLOC(in.vals != NULL && in.wide != NULL && (!stream || in.stream != NULL), d->err);

    struct kl__stream_rows rows = {
        d->table, d->scope, in.stream, n, stream && has_user_share(d), &d->cmd->ctx->steps, d->cmd->ctx->session};
    if (stream) {
        KL_TRY(kl__stream_check_count(d->shard->streams, &rows, d->err));
    }

    d->max_key = max_key_of(d, n);
    if (d->cmd->stream_input != NULL) {
        struct streamed_input input = {{begin_input, insert_streamed_row, end_input, NULL}, &in, 0};
        KL_TRY(d->cmd->stream_input(d->cmd, &input.sink, d->err));
    } else if (d->cmd->input_rows != NULL) {
        KL_TRY(insert_input_rows(&in));
    } else {
        KL_TRY(insert_values(&in));
    }

    /* STREAM rows cannot be rolled back, so they are appended only after all of them have been checked. */
    rows.n = in.n_stream;
    if (in.n_stream > 0) {
        return kl__stream_append(d->shard->streams, d->writer, &rows, d->err);
    }
    return KL_OK;
}

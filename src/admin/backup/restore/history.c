/* Copies the loaded history of one partition into an existing table. Runs on the job's thread, in the
 * transaction that restores the partition's rows.
 *
 * Changes keep their ids and times, and row versions keep their _seq. Each version is encoded again, because the two
 * tables may have unrelated schema versions. Two histories of one partition cannot be merged, so a partition that has
 * its own history keeps it.
 *
 * A history with gaps gives wrong results, so all of it is omitted if it is too large or a version does not fit. */
#include "admin/backup/restore/restore.h"
#include "base/fault.h"
#include "kv/key.h"
#include "storage/history/internal.h"

#define BATCH_BYTES_MAX ((size_t)1 << 30)
/* The batches may use this fraction of the write budget, which must also hold the rows and the commit's copies. */
#define BUDGET_SHARE 3
#define CLUSTER_BUDGET_SHARE 6

struct copying {
    struct kl__history_copy *copy;
    struct kl_batch *batch;
    size_t max_bytes;        /* the size of `batch` beyond which the history is omitted */
    struct kl_iter *entries; /* the loaded table's holds and entries */
    struct kl_buf loaded_after, before, after, entry;
    uint64_t n_rows; /* number of entries that the target would retain */
    bool is_omitted;
};

static struct kl_iter *open_prefix(const struct kl__history_copy *copy, const struct kl_key *prefix) {
    return kl_iter_new(
        copy->run->engine->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(prefix)});
}

static bool is_at_most(struct kl_iter *it, const struct kl_key *last) {
    return kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), kl_key_view(last)) <= 0;
}

/* Encodes a row version, which may be empty, for the target table. Returns KL_E_TYPE if a value does not fit, or is
 * unknown because only the target has the column and computes its default. */
static enum kl_rc convert_row(
    const struct kl__history_copy *copy, struct kl_slice row, int64_t seq, struct kl_buf *out, struct kl_err *err) {
    const struct kl_table *t = copy->target;
    struct kl_arena *arena = &copy->writer->scratch;
    struct kl_row_view view;
    kl_buf_clear(out);
    if (row.len == 0) {
        return KL_OK;
    }
    struct kl_val *vals = KL_ARENA_ARRAY(arena, struct kl_val, t->n_cols + 1);
    KL_TRY_ALLOC(vals != NULL, err);
    if (kl_table_open_row(copy->decoder, row, seq, &view) != KL_OK) {
        return kl__backup_fail_records(err);
    }

    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *c = &t->cols[i];
        int from = kl__restore_source_column(copy->decoder, copy->source->table, c);
        struct kl_val v = c->def.kind == KL_DEFAULT_LITERAL ? c->def.value : kl_val_null(c->type.id);
        if (from < 0 && c->def.kind != KL_DEFAULT_NONE && c->def.kind != KL_DEFAULT_LITERAL) {
            return KL_E_TYPE;
        }
        if (from >= 0 && kl_table_get(copy->decoder, &view, (unsigned)from, arena, &v) != KL_OK) {
            return KL_E_TYPE;
        }
        if (kl_val_cast(&v, c->type, KL_CAST_ASSIGN, arena, &vals[i], err) != KL_OK || (v.null && !c->nullable)) {
            return KL_E_TYPE;
        }
    }
    view.head.schema_version = t->version;
    return kl_row_encode(t->layout, &view.head, vals, out, err);
}

/* Copies the current entry, or sets c->is_omitted if it does not fit the table or the commit. */
static enum kl_rc copy_entry(struct copying *c, struct kl_err *err) {
    struct kl__history_copy *copy = c->copy;
    struct kl__history_entry x;
    struct kl_slice after;
    struct kl_key key;
    KL_TRY(kl__entry_decode(kl_iter_value(c->entries), kl_key_row_seq(kl_iter_key(c->entries)), &x, err));
    KL_TRY(kl__entry_after(&x, &c->loaded_after, &after, err));
    enum kl_rc rc = convert_row(copy, x.before, x.before_seq, &c->before, err);
    if (rc == KL_OK) {
        rc = convert_row(copy, after, x.seq, &c->after, err);
    }
    if (rc == KL_E_TYPE || kl_batch_bytes(c->batch) > c->max_bytes || kl_fault("restore.history_size")) {
        kl_err_clear(err);
        c->is_omitted = true;
        return KL_OK;
    }
    KL_TRY(rc);

    kl_buf_clear(&c->entry);
    if (x.is_erased) {
        kl__entry_encode_erased(kl_buf_view(&c->before), x.before_seq, &c->entry);
    } else {
        kl__entry_encode(kl_buf_view(&c->before), x.before_seq, kl_buf_view(&c->after), x.seq, &c->entry);
        if (x.before_seq == 0 && copy->target->n_pk == 0) {
            kl__entry_add_origin(kl_buf_view(&c->after), x.seq, &c->entry);
        }
    }
    KL_TRY_ALLOC(!c->entry.failed, err);
    kl__entry_key(&key, copy->scope, copy->target->id, x.seq);
    kl_batch_put(c->batch, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(&c->entry));
    return KL_OK;
}

/* Copies the part of a change that concerns the table. Skips the change if the target would not retain it, or if it
 * precedes a rewrite of the loaded table. */
static enum kl_rc copy_change(struct copying *c, int64_t id, struct kl_slice record, struct kl_err *err) {
    struct kl__history_copy *copy = c->copy;
    struct kl_arena *scratch = &copy->writer->scratch;
    struct kl__change_record change;
    struct kl_key first, last;
    if (*copy->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl__record_decode(record, id, scratch, &change, err));
    uint64_t n_rows = 0;
    for (struct kl__change_table *t = change.tables; t < change.tables + change.n_tables; t++) {
        t->id = t->id == copy->source->old_id ? copy->target->id : 0;
        n_rows += t->id != 0 ? t->inserted + t->updated + t->deleted : 0;
    }
    if (n_rows == 0) {
        return KL_OK;
    }
    int64_t expired_us = kl_clock_wall_us() - kl__history_keep_us(copy->target, change.covers_all_tables);
    if (change.at_us <= expired_us || change.at_us < copy->source->rewritten_us) {
        copy->start_us = KL_MAX(copy->start_us, change.at_us);
        return KL_OK;
    }
    c->n_rows += n_rows;
    if (c->is_omitted) {
        return KL_OK;
    }

    kl__entry_key(&first, copy->scope, copy->source->table->id, id);
    kl__entry_key(&last, copy->scope, copy->source->table->id, change.last_seq);
    for (kl_iter_seek(c->entries, kl_key_view(&first)); !c->is_omitted && is_at_most(c->entries, &last);
         kl_iter_next(c->entries)) {
        struct kl_arena_mark mark = kl_arena_mark(scratch);
        KL_TRY(copy_entry(c, err));
        kl_arena_rewind(scratch, mark);
    }
    KL_TRY(kl_iter_status(c->entries, err));

    copy->n_changes++;
    return kl__restore_put_change(copy->run, copy->writer, copy->scope, &change, err);
}

/* Copies the records that retain the files of old row versions. */
static void copy_holds(struct copying *c) {
    struct kl_key key, last;
    kl__hold_key(&last, c->copy->scope, c->copy->source->table->id, INT64_MAX);
    for (kl_iter_seek_first(c->entries); is_at_most(c->entries, &last); kl_iter_next(c->entries)) {
        kl__hold_key(&key, c->copy->scope, c->copy->target->id, kl_key_row_seq(kl_iter_key(c->entries)));
        kl_batch_put(c->batch, KL_CF_DEAD, kl_key_view(&key), kl_iter_value(c->entries));
    }
}

/* Returns the size limit for the batch of `shard`. All batches of the transaction share one limit, so the bytes in its
 * other batches are subtracted. */
static size_t max_batch_bytes(const struct kl__writer *w, uint16_t shard) {
    const size_t share = w->engine->cluster != NULL ? CLUSTER_BUDGET_SHARE : BUDGET_SHARE;
    size_t bytes = KL_MIN(kl_charge_limit(w->drain.charge) / share, BATCH_BYTES_MAX);
    for (size_t i = 0; i < w->n_own; i++) {
        bytes -= w->own[i].id != shard ? KL_MIN(bytes, kl_batch_bytes(w->own[i].batch)) : 0;
    }
    return bytes;
}

enum kl_rc kl__restore_history(struct kl__history_copy *copy, struct kl_err *err) {
    const struct kl__restore_table *source = copy->source;
    struct kl_key prefix, first;
    kl__entries_key(&prefix, copy->scope, copy->target->id);
    kl__hold_key(&first, copy->scope, copy->target->id, 1); /* skips the start time that an earlier restore has set */
    struct kl_iter *it = open_prefix(copy, &prefix);
    kl_iter_seek(it, kl_key_view(&first));
    bool has_history = kl_iter_valid(it);
    KL_TRY(kl_iter_end(it, KL_OK, err));
    if (has_history) {
        return KL_OK;
    }
    if (copy->run->staging_id == 0) {
        copy->start_us = kl_clock_wall_us();
        return KL_OK;
    }

    KL_TRY(kl__history_partition_start(copy->run->engine, NULL, copy->scope, source->table->id, &copy->start_us, err));
    copy->start_us = KL_MAX(copy->start_us, source->history_start_us);
    copy->start_us = KL_MAX(copy->start_us, source->rewritten_us);

    kl__entries_key(&prefix, copy->scope, copy->source->table->id);
    struct copying c = {.copy = copy,
        .batch = kl__writer_shard(copy->writer, copy->scope->shard)->batch,
        .max_bytes = max_batch_bytes(copy->writer, copy->scope->shard),
        .entries = open_prefix(copy, &prefix)};
    enum kl_rc rc = KL_OK;
    kl_batch_save_point(c.batch);
    kl__restore_staged_key(&prefix, copy->run, copy->scope, KL_CHANGES_ID);
    it = open_prefix(copy, &prefix);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        if (kl_iter_key(it).len == prefix.len + sizeof(int64_t)) { /* undo markers have longer keys */
            rc = copy_change(&c, kl_key_row_seq(kl_iter_key(it)), kl_iter_value(it), err);
            kl_arena_reset(&copy->writer->scratch);
        }
    }

    if (c.is_omitted) {
        kl_batch_rollback(c.batch);
        copy->n_changes = 0;
        copy->n_lost = c.n_rows;
    } else {
        kl_batch_release_save_point(c.batch);
    }
    if (copy->n_changes == 0 || source->history_start_us == 0) {
        copy->start_us = kl_clock_wall_us();
    }
    if (rc == KL_OK && copy->n_changes > 0) {
        copy_holds(&c);
    }
    kl_buf_deinit(&c.loaded_after);
    kl_buf_deinit(&c.before);
    kl_buf_deinit(&c.after);
    kl_buf_deinit(&c.entry);
    return kl_iter_end(it, kl_iter_end(c.entries, rc, err), err);
}

#include "txn/dml/tombstone.h"

#include "base/format.h"
#include "catalog/account_table.h"
#include "kv/dropped.h"
#include "storage/history/history.h"
#include "storage/quota/quota.h"
#include "storage/scan/prefetch.h"
#include "topic_log/topic_log.h"
#include "types/dropped_value.h"

#define WHOLE_ROWS_BYTES ((size_t)16 << 20)
#define WHOLE_ROWS_SHARE 16 /* the divisor of the user's memory limit, because a change holds two rows */
#define TINY_PARTITION_BYTES 1024

/* Returns true if a foreign key uses the column or may reference it. An erasure follows such values in tombstones. */
static bool links_rows(const struct kl_table *t, size_t col) {
    for (const struct kl_foreign_key *key = t->foreign_keys; key < t->foreign_keys + t->n_foreign_keys; key++) {
        for (size_t i = 0; i < key->n_cols; i++) {
            if (key->column_ids[i] == t->cols[col].id) {
                return true;
            }
        }
    }
    for (size_t k = 0; t->n_children > 0 && k < t->n_indexes; k++) {
        for (size_t i = 0; t->indexes[k].unique && i < t->indexes[k].n_cols; i++) {
            if (t->indexes[k].cols[i] == col) {
                return true;
            }
        }
    }
    return false;
}

/* Encodes a tombstone again, without its long values, and stores it in the scratch arena. Leaves *ret
 * unchanged if the row has no such value. Live queries depend on the length of the values that are kept
 * (live/reader.c). */
static enum kl_rc shorten(
    struct kl__dml *d, struct kl_row_head head, const struct kl_val *row, bool keeps_links, struct kl_slice *ret) {
    const struct kl_table *t = d->table;
    struct kl_val *values = KL_ARENA_ARRAY(&d->writer->scratch, struct kl_val, t->n_cols);
    bool has_long = false;
    KL_TRY_ALLOC(values != NULL, d->err);
    for (size_t i = 0; i < t->n_cols; i++) {
        bool is_long = !row[i].null && row[i].len > KL_TOMBSTONE_VALUE_BYTES && t->cols[i].pk_pos == 0 &&
                       !(keeps_links && links_rows(t, i));
        values[i] = is_long ? kl_val_dropped(t->cols[i].type.id, t->cols[i].name) : row[i];
        has_long |= is_long;
    }
    if (!has_long && head.schema_version == t->version) { /* an older version may have values of dropped columns */
        return KL_OK;
    }

    head.schema_version = t->version;
    kl_buf_clear(&d->writer->value);
    KL_TRY(kl_row_encode(t->layout, &head, values, &d->writer->value, d->err));
    if (has_long && KL_WRITES(KL_FORMAT_0_4)) { /* before that, readers recognize only those of NOT NULL columns */
        char bitmap[KL_ROW_MAX_COLS / 8];
        kl_row_put_dropped(kl_row_dropped_bitmap(values, t->n_cols, bitmap), &d->writer->value);
    }
    *ret = kl_arena_dup(&d->writer->scratch, kl_buf_view(&d->writer->value));
    return ret->ptr != NULL && !d->writer->value.failed ? KL_OK : kl_fail_memory(d->err);
}

size_t kl__whole_rows_bytes(const struct kl__dml *d) {
    return KL_MIN(kl_charge_limit(d->cmd->ctx->charge) / WHOLE_ROWS_SHARE, WHOLE_ROWS_BYTES);
}

bool kl__tombstone_may_drop_values(const struct kl__dml *d) {
    struct kl__writer *w = d->writer;
    const struct kl_session *session = d->cmd->ctx->session;

    if (w->kind != KL__PRIVATE || !kl_table_is_stored(d->table) || kl_table_has_accounts(d->table) || d->is_undo ||
        kl__journal_covers(w, d->table)) {
        return false;
    }
    if (d->cmd->ctx->erasure != NULL) {
        return true; /* it records no history, and publishes only keys */
    }
    kl_publisher_load(w->publisher, w->cat, d->table);
    return !kl__keeps_history(d->table, session) && !kl_publisher_wants_deleted_values(w->publisher, d->table->id);
}

bool kl__may_omit_old_rows(const struct kl__dml *d) {
    /* The limit of an agent's change counts the old rows, and an erasure has no history. */
    return d->writer->kind == KL__PRIVATE && kl_table_is_stored(d->table) && !kl_table_has_accounts(d->table) &&
           d->cmd->ctx->session->agent == NULL && d->cmd->ctx->erasure == NULL;
}

/* Returns true if the history needs the old rows of a tiny partition. The commit would read a block of the store for
 * each such partition, and the copies are smaller than the transaction's other records of it. */
static bool keeps_old_rows(const struct kl__dml *d) {
    const struct kl__prefetched *rows = d->cmd->prefetched;
    return rows != NULL && rows->bytes <= TINY_PARTITION_BYTES && kl__journal_covers(d->writer, d->table);
}

void kl__omit_old_row(const struct kl__dml *d, struct kl_change *c) {
    struct kl_row_head head;
    if (c->old_row.len > 0 &&
        d->writer->drain.used > kl__whole_rows_bytes(d) && /* small commits reach live queries directly */
        c->prev_seq < KL_PROVISIONAL_SEQ &&                /* the transaction's own versions are not stored */
        kl__may_omit_old_rows(d) && !keeps_old_rows(d) && !kl_publisher_reads_values(d->writer->publisher, c) &&
        kl_row_head(c->new_row, c->seq, &head) == KL_OK && !head.moved) { /* observers merge the halves of a move */
        c->old_row = KL_SLICE_NONE;
    }
}

enum kl_rc kl__tombstone_drop_values(struct kl__dml *d, const struct kl_val *row, int64_t seq, struct kl_slice *ret) {
    const struct kl_slice whole = kl_buf_view(&d->writer->row);
    struct kl_row_head head;
    *ret = KL_SLICE_NONE;
    if (whole.len <= KL_TOMBSTONE_VALUE_BYTES ||
        kl_batch_bytes(d->shard->batch) + whole.len <= kl__whole_rows_bytes(d) || !kl__tombstone_may_drop_values(d)) {
        return KL_OK;
    }
    KL_TRY(kl_row_head(whole, seq, &head));

    /* No snapshot has a version that the transaction itself wrote, so an observer could not read it later. */
    return head.prev_seq >= KL_PROVISIONAL_SEQ ? KL_OK : shorten(d, head, row, true, ret);
}

enum kl_rc kl__tombstone_charge(struct kl__dml *d, const struct kl_val *row, int64_t seq, struct kl_slice *tombstone) {
    /* Deleted rows do not count toward a quota in full, so a user could fill the disk by inserting and deleting. */
    if (!kl__quota_keeps_tombstone(d->writer, *tombstone)) {
        struct kl_row_head head;
        KL_TRY(kl_row_head(*tombstone, seq, &head));
        KL_TRY(shorten(d, head, row, false, tombstone));
    }
    return kl__quota_count_tombstone(d->writer, d->user, d->table, *tombstone, d->err);
}

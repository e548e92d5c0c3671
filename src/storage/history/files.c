/* Retention of the files that earlier row versions reference. See files.h. */
#include "storage/history/files.h"

#include "storage/history/internal.h"
#include "storage/scan/scan_internal.h"

static bool references_file(
    const struct kl_table *t, const struct kl_row_view *row, unsigned col, struct kl_arena *arena, int64_t *ret_id) {
    struct kl_val v;
    return kl_type_is_reference(t->cols[col].type.id) && kl_table_get(t, row, col, arena, &v) == KL_OK &&
           kl_file_column_value_id(t->cols[col].type.id, &v, ret_id);
}

void kl__history_hold_files(struct kl_batch *b, const struct kl_scope *scope, const struct kl_change *before,
    int64_t seq, struct kl_arena *scratch) {
    const struct kl_table *t = before->table;
    struct kl_arena_mark mark = kl_arena_mark(scratch);
    uint64_t entry = __builtin_bswap64((uint64_t)seq);
    struct kl_row_view row;
    struct kl_key key;
    int64_t id;
    bool opened = kl_table_open_row(t, before->old_row, before->prev_seq, &row) == KL_OK;
    for (unsigned i = 0; opened && i < t->n_cols; i++) {
        if (references_file(t, &row, i, scratch, &id)) {
            kl__hold_key(&key, scope, t->id, id);
            kl_batch_put_seq(b, KL_CF_DEAD, kl_key_view(&key), kl_slice(&entry, sizeof(entry)), KL_SEQ_IN_VALUE);
        }
    }
    kl_arena_rewind(scratch, mark);
}

void kl__history_forget_file(struct kl_batch *b, const struct kl_scope *scope, uint32_t table, int64_t id) {
    struct kl_key key;
    kl__hold_key(&key, scope, table, id);
    kl_batch_del(b, KL_CF_DEAD, kl_key_view(&key));
}

/* Context for looking up the history entry whose old row references a file. */
struct hold_lookup {
    struct kl_batch *batch;
    const struct kl_table *table;
    const struct kl_scope *scope;
    struct kl_arena *arena;
    struct kl_buf *value; /* receives the entry's bytes, which the decoded entry points into */
};

/* Reads the newest history entry whose old row references the file `id`, using the file's retention record (hold).
 * Returns KL_E_NOT_FOUND if there is no such record, if the entry was swept or erased, or if the referencing column was
 * dropped. */
static enum kl_rc find_holder(
    const struct hold_lookup *h, int64_t id, struct kl__history_entry *ret, struct kl_err *err) {
    struct kl_key key;
    struct kl_row_view row;
    int64_t referenced_id;
    kl__hold_key(&key, h->scope, h->table->id, id);
    KL_TRY(kl_batch_get(h->batch, KL_CF_DEAD, kl_key_view(&key), h->value, err));
    if (h->value->len != sizeof(id)) {
        return kl_fail(err, KL_E_CORRUPT, "a file reference in the table's history is corrupt");
    }
    int64_t seq = kl_key_row_seq(kl_buf_view(h->value));
    kl__entry_key(&key, h->scope, h->table->id, seq);
    KL_TRY(kl_batch_get(h->batch, KL_CF_DEAD, kl_key_view(&key), h->value, err));
    KL_TRY(kl__entry_decode(kl_buf_view(h->value), seq, ret, err));
    if (ret->before_seq == 0) {
        return KL_E_NOT_FOUND;
    }
    if (kl_table_open_row(h->table, ret->before, ret->before_seq, &row) != KL_OK) {
        return kl__scan_corrupt(h->table, ret->before_seq, err);
    }
    for (unsigned i = 0; i < h->table->n_cols; i++) {
        if (references_file(h->table, &row, i, h->arena, &referenced_id) && referenced_id == id) {
            return KL_OK;
        }
    }
    return KL_E_NOT_FOUND;
}

bool kl__history_holds_file(
    struct kl__writer *w, struct kl__shard *s, const struct kl_scope *scope, uint32_t table, int64_t id) {
    const struct hold_lookup h = {s->batch, kl_cat_table_by_id(w->cat, table), scope, &w->scratch, &w->old};
    struct kl__history_entry holder;
    struct kl_err ignored = {0};
    return h.table != NULL && find_holder(&h, id, &holder, &ignored) != KL_E_NOT_FOUND;
}

enum kl_rc kl__history_check_file_visible(
    struct kl_engine *e, const struct kl_scan *scan, int64_t id, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(scan->table, scan->user, e->user_shards);
    struct kl_buf value = {0};
    const struct hold_lookup h = {kl_batch_new(e->options.store), scan->table, &scope, scan->arena, &value};
    struct kl__history_entry holder;
    struct kl__row_source rows = {0};
    struct kl_val none;
    int16_t no_slots;
    kl_batch_set_snapshot(h.batch, scan->snap);
    kl__row_source_init(&rows, scan, scan->table, &no_slots);
    enum kl_rc rc = find_holder(&h, id, &holder, err);
    if (rc == KL_OK) {
        rc = kl__row_source_decode(&rows, holder.before, holder.before_seq, false, &none, err);
    }
    kl_batch_free(h.batch);
    kl_buf_deinit(&value);
    return rc == KL_E_ROW_FILTERED ? KL_E_NOT_FOUND : rc;
}

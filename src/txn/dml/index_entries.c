/* Maintains the entries of secondary indexes, and those of files through file_uses.c. Runs on the writer of the rows'
 * shard. See kv/kv.h for the formats.
 *
 * Writers maintain all indexes of a table, including one that is being built. The builder (index_build.c) adds entries
 * for the existing rows, and may find identical entries that a writer has already added. An entry contains the row's
 * _seq, so every update rewrites it, even if the indexed columns are unchanged. */
#include "sql/bind/table_expressions.h"
#include "txn/dml/dml.h"
#include "txn/dml/hidden_values.h"
#include "txn/dml/read_tracker.h"

#define SEQ_BYTES 8

/* Computes the entry of ev->row. */
static enum kl_rc compute_entry(const struct kl__indexer *in, const struct kl_index *ix, struct kl_eval *ev,
    int64_t seq, struct kl__index_entry *ret, struct kl_err *err) {
    struct kl_val key[KL_INDEX_COLS_MAX];
    KL_TRY(kl_sql_index_values(in->table, ix, ev, key, &ret->exists, err));
    ret->exists &= ix->method == KL_INDEX_BTREE; /* the expressions of a GIN index are only checked */
    ret->sole = ix->unique && ret->exists;
    if (!ret->exists) {
        return KL_OK;
    }
    uint32_t any_scale = 0;
    for (size_t i = 0; i < ix->n_cols; i++) {
        ret->sole &= !key[i].null || kl_index_equates_nulls(ix);
        if (kl_type_has_any_scale(kl_sql_index_type(in->table, ix, i))) {
            any_scale |= 1u << i;
        }
    }
    kl_buf_clear(in->tmp);
    enum kl_rc rc = kl_index_encode(key, ix->n_cols, any_scale, in->tmp, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "index \"%s\"", ix->name);
        return rc;
    }
    kl_key_index(&ret->key, in->scope, ix->id, kl_buf_view(in->tmp), ret->sole ? 0 : seq);
    return KL_OK;
}

enum kl_rc kl__index_entry_of(const struct kl__indexer *in, const struct kl_index *ix, const struct kl_row_view *row,
    struct kl__index_entry *ret, struct kl_err *err) {
    const struct kl_table *t = in->table;
    struct kl_val *vals = KL_ARENA_ARRAY(in->arena, struct kl_val, t->n_cols);
    bool is_computed = kl_index_is_computed(ix);
    KL_TRY_ALLOC(vals != NULL, err);
    for (unsigned i = 0; i < (is_computed ? t->n_cols : ix->n_cols); i++) {
        unsigned col = is_computed ? i : ix->cols[i];
        KL_TRY(kl_table_get(t, row, col, in->arena, &vals[col]));
    }
    struct kl_eval ev = {.row = vals, .arena = in->arena, .steps = in->steps};
    enum kl_rc rc = compute_entry(in, ix, &ev, row->head.seq, ret, err);
    if (rc != KL_OK && is_computed && t->type == KL_TABLE_USER) {
        kl_err_clear(err);
        return kl_fail(err, rc, "cannot compute the entry of index \"%s\" for a user's row", ix->name);
    }
    return rc;
}

/* Computes the entry of a row that the statement writes or replaces. */
static enum kl_rc entry_of_values(
    struct kl__dml *d, const struct kl_index *ix, const struct kl_val *vals, int64_t seq, struct kl__index_entry *ret) {
    const struct kl__indexer in = {
        .table = d->table, .scope = &d->scope, .arena = &d->writer->scratch, .tmp = &d->writer->idx};
    struct kl_eval ev = {.row = vals, .arena = in.arena, .steps = d->ev.steps};
    return kl__dml_hide_operands(d, compute_entry(&in, ix, &ev, seq, ret, d->err));
}

void kl__index_put(struct kl_batch *b, const struct kl_key *k, bool sole, int64_t seq) {
    uint64_t be = __builtin_bswap64((uint64_t)seq);
    struct kl_slice value = sole ? kl_slice((const char *)&be, SEQ_BYTES) : KL_SLICE_NONE;
    kl_batch_put_seq(b, KL_CF_IDX, kl_key_view(k), value, sole ? KL_SEQ_IN_VALUE : KL_SEQ_IN_KEY);
}

enum kl_rc kl__index_owner(
    struct kl_batch *b, const struct kl_key *k, struct kl_buf *tmp, int64_t *ret_seq, struct kl_err *err) {
    kl_buf_clear(tmp);
    KL_TRY(kl_batch_get(b, KL_CF_IDX, kl_key_view(k), tmp, err));
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(tmp));
    *ret_seq = (int64_t)kl_read_be64(&r);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "an index entry is corrupt") : KL_OK;
}

static kl_failure fail_unique(const struct kl_table *t, const char *constraint, struct kl_err *err) {
    kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_UNIQUE_VIOLATION,
        "duplicate key value violates unique constraint \"%s\"", constraint);
    kl_err_set_constraint(err, t->ns, t->name, constraint);
    return KL_E_CONSTRAINT;
}

enum kl_rc kl__dml_fail_unique(struct kl__dml *d, const struct kl_index *ix, const struct kl_val *vals) {
    const char *constraint = ix != NULL ? ix->name : d->table->pk_name;
    struct kl_val key[KL_INDEX_COLS_MAX];
    struct kl_buf names, values;
    if (kl__dml_hides_values(d, d->table)) {
        return fail_unique(d->table, constraint, d->err);
    }
    if (ix != NULL) {
        struct kl_eval ev = {.row = vals, .arena = &d->writer->scratch};
        bool is_indexed;
        KL_TRY(kl_sql_index_values(d->table, ix, &ev, key, &is_indexed, d->err));
    }
    kl_buf_init(&names, 4096);
    kl_buf_init(&values, 4096);
    for (size_t i = 0; i < (ix != NULL ? ix->n_cols : d->table->n_pk); i++) {
        kl_buf_puts(&names, i > 0 ? ", " : "");
        kl_buf_puts(&names, kl_index_key_text(d->table, ix, i));
        kl_buf_puts(&values, i > 0 ? ", " : "");
        const struct kl_val *value = ix != NULL ? &key[i] : &vals[d->table->pk[i]];
        if (value->null) {
            kl_buf_puts(&values, "null");
        } else {
            kl_val_to_text(value, &values);
        }
    }
    fail_unique(d->table, constraint, d->err);
    kl_err_set_detail(d->err, "Key (%.*s)=(%.*s) already exists.", KL_FMT(kl_buf_view(&names)),
        KL_FMT(kl_utf8_cut(kl_buf_view(&values), 200)));
    kl_err_append_detail(d->err);
    kl_buf_deinit(&names);
    kl_buf_deinit(&values);
    return KL_E_CONSTRAINT;
}

enum kl_rc kl__index_find(
    struct kl__dml *d, const struct kl_index *ix, const struct kl_val *vals, struct kl_key *ret_key, int64_t *ret_seq) {
    struct kl__index_entry entry;
    KL_TRY(entry_of_values(d, ix, vals, 0, &entry));
    *ret_key = entry.key;
    if (!entry.sole) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__dml_note_key(d, KL_CF_IDX, &entry.key));
    return kl__index_owner(d->shard->batch, &entry.key, &d->writer->value, ret_seq, d->err);
}

/* Returns the _seq of the row that a unique entry points to. While the index is being built, the entry is added to the
 * read set, because the builder may add it between the transaction's snapshot and its commit. */
static enum kl_rc find_owner(struct kl__dml *d, const struct kl_index *ix, const struct kl_key *k, int64_t *ret_owner) {
    KL_TRY(kl__dml_note_key(d, KL_CF_IDX, k));
    enum kl_rc rc = kl__index_owner(d->shard->batch, k, &d->writer->value, ret_owner, d->err);
    if (ix->state != KL_INDEX_READY && (rc == KL_OK || rc == KL_E_NOT_FOUND)) {
        KL_TRY(kl__writer_track_read(d->writer, d->shard, KL_CF_IDX, kl_key_view(k),
            rc == KL_OK ? kl_buf_view(&d->writer->value) : KL_SLICE_NONE, d->err));
    }
    return rc;
}

/* Deletes a row's index entry. In a unique index that is being built, the entry may point to another row with the same
 * values, if the builder has not yet seen both rows. Such an entry is kept. */
static enum kl_rc drop_entry(
    struct kl__dml *d, const struct kl_index *ix, const struct kl_key *k, bool sole, int64_t seq) {
    int64_t owner;
    if (sole && ix->state != KL_INDEX_READY) {
        enum kl_rc rc = find_owner(d, ix, k, &owner);
        if (rc != KL_E_NOT_FOUND && (rc != KL_OK || owner != seq)) {
            /* Keep an entry that points to another row. A missing entry is still deleted below, because the index build
             * may add it before the commit. */
            return rc;
        }
    }
    if (sole) {
        KL_TRY(kl__dml_lock(d, d->table, KL_CF_IDX, k, KL_LOCK_UPDATE));
        kl_batch_del(d->shard->batch, KL_CF_IDX, kl_key_view(k));
    } else {
        kl_batch_del_seq(d->shard->batch, KL_CF_IDX, kl_key_view(k));
    }
    return KL_OK;
}

/* Writes a row's entry in one index, replacing the entry of its old version and checking uniqueness. old_vals is NULL
 * for a new row. */
static enum kl_rc move_entry(struct kl__dml *d, const struct kl_index *ix, const struct kl_val *old_vals,
    int64_t old_seq, const struct kl_val *vals, int64_t seq) {
    struct kl__index_entry was, is;
    bool same = false;
    int64_t owner;
    KL_TRY(entry_of_values(d, ix, vals, seq, &is));
    if (old_vals != NULL) {
        KL_TRY(entry_of_values(d, ix, old_vals, old_seq, &was));
        same = is.sole && was.sole && kl_slice_eq(kl_key_view(&was.key), kl_key_view(&is.key));
        if (was.exists && !same) {
            KL_TRY(drop_entry(d, ix, &was.key, was.sole, old_seq));
        }
    }
    if (!is.exists) {
        return KL_OK;
    }
    if (is.sole && (!same || ix->state != KL_INDEX_READY)) {
        enum kl_rc rc = find_owner(d, ix, &is.key, &owner);
        if (rc == KL_OK && !(same && owner == old_seq)) {
            KL_TRY(kl__dml_lock_existing(d, KL_CF_IDX, &is.key, KL_LOCK_DUPLICATE));
            return kl__dml_fail_unique(d, ix, vals);
        }
        KL_TRY(kl_ignore_missing(rc));
    }
    if (is.sole && !same) {
        KL_TRY(kl__dml_lock(d, d->table, KL_CF_IDX, &is.key, KL_LOCK_UPDATE));
    }
    kl__index_put(d->shard->batch, &is.key, is.sole, seq);
    return KL_OK;
}

/* Returns true if writers maintain the index. Search indexes are updated later instead (storage/index/). */
static bool has_entries(const struct kl_index *ix) { return ix->method == KL_INDEX_BTREE; }

bool kl__index_checks_expressions(const struct kl_index *ix) {
    return kl_index_is_gin(ix) && kl_index_has_expressions(ix) && ix->declared->predicate == NULL;
}

static enum kl_rc check_gin_expressions(struct kl__dml *d, const struct kl_val *vals) {
    for (const struct kl_index *ix = d->table->indexes; ix < d->table->indexes + d->table->n_indexes; ix++) {
        if (kl__index_checks_expressions(ix)) {
            struct kl__index_entry none;
            KL_TRY(entry_of_values(d, ix, vals, 0, &none));
        }
    }
    return KL_OK;
}

enum kl_rc kl__index_row_added(struct kl__dml *d, const struct kl_val *vals, int64_t seq) {
    KL_TRY(check_gin_expressions(d, vals));
    for (size_t i = 0; i < d->table->n_indexes; i++) {
        if (has_entries(&d->table->indexes[i])) {
            KL_TRY(move_entry(d, &d->table->indexes[i], NULL, 0, vals, seq));
        }
    }
    return kl__files_row_added(d, vals, seq);
}

enum kl_rc kl__index_row_changed(
    struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq, const struct kl_val *vals, int64_t seq) {
    KL_TRY(check_gin_expressions(d, vals));
    for (size_t i = 0; i < d->table->n_indexes; i++) {
        if (has_entries(&d->table->indexes[i])) {
            KL_TRY(move_entry(d, &d->table->indexes[i], old_vals, old_seq, vals, seq));
        }
    }
    kl__files_row_removed(d, old_vals, old_seq, vals);
    return kl__files_row_added(d, vals, seq);
}

enum kl_rc kl__index_row_removed(struct kl__dml *d, const struct kl_val *old_vals, int64_t old_seq) {
    for (size_t i = 0; i < d->table->n_indexes; i++) {
        struct kl__index_entry entry;
        if (!has_entries(&d->table->indexes[i])) {
            continue;
        }
        KL_TRY(entry_of_values(d, &d->table->indexes[i], old_vals, old_seq, &entry));
        if (entry.exists) {
            KL_TRY(drop_entry(d, &d->table->indexes[i], &entry.key, entry.sole, old_seq));
        }
    }
    kl__files_row_removed(d, old_vals, old_seq, NULL);
    return KL_OK;
}

/* Lets UNDO revert changes that predate a column whose value ADD COLUMN has written into each row.
 *
 * Writing that value is not an edit, so the earlier versions receive it from the next known version of their row. A row
 * that was deleted before the column existed receives the column's default. */
#include "modules/undo/internal.h"
#include "sql/exec/exec.h"
#include "sql/plan/earlier_rows.h"

bool kl__undo_has_new_columns(const struct kl_table *t) {
    for (size_t i = 0; i < t->n_cols; i++) {
        if (kl_column_needs_default(t, i)) {
            return true;
        }
    }
    return false;
}

/* Copies a column from the oldest of the donors that have it. Leaves *ret unchanged if there is none. */
static enum kl_rc copy_column(struct kl__undo *u, const struct kl__undo_table *table,
    const struct kl__undo_donor *donors, size_t col, struct kl_val *ret, bool *ret_found) {
    const struct kl_table *t = table->table;
    for (const struct kl__undo_donor *d = donors; d != NULL; d = d->older) {
        struct kl_row_view row;
        struct kl__undo_version donor = d->version;
        if (donor.bytes.len == 0) {
            continue;
        }
        KL_TRY(kl__undo_load(u, table, &donor));
        KL_TRY(kl_table_open_row(t, donor.bytes, donor.seq, &row));
        if (!kl_version_lacks_column(t, row.head.schema_version, col)) {
            *ret_found |= kl_table_get(t, &row, (unsigned)col, u->scratch, ret) == KL_OK;
        }
    }
    return KL_OK;
}

/* Encodes *v again in `arena`, with values for the new columns. Leaves it unchanged if it is absent, lacks no value, or
 * does not fit the current types. */
static enum kl_rc complete(struct kl__undo *u, struct kl__undo_table *t, const struct kl__undo_donor *donors,
    bool uses_defaults, struct kl_arena *arena, struct kl__undo_version *v) {
    const struct kl_table *table = t->table;
    struct kl_row_head head;
    if (v->bytes.len == 0) {
        return KL_OK;
    }
    struct kl__undo_version loaded = *v;
    KL_TRY(kl__undo_load(u, t, &loaded));
    KL_TRY(kl_row_head(loaded.bytes, loaded.seq, &head));
    enum kl_rc rc = head.schema_version != table->version ? kl__undo_open(u, t, loaded, t->a) : KL_E_UNCHANGED;
    if (rc == KL_E_UNCHANGED || rc == KL_E_TYPE) {
        kl_err_clear(u->err);
        return KL_OK;
    }
    KL_TRY(rc);

    bool is_changed = false;
    for (size_t i = 0; i < table->n_cols; i++) {
        const struct kl_column *c = &table->cols[i];
        bool found = false;
        if (!kl_version_lacks_column(table, head.schema_version, i) || !kl_column_needs_default(table, i)) {
            continue;
        }
        if (kl_column_was_filled(table, i)) {
            KL_TRY(copy_column(u, t, donors, i, &t->a[i], &found));
        }
        if (!found && uses_defaults) {
            const struct kl_expr **defaults = t->rules.plan->write->defaults;
            KL_TRY(kl_sql_eval_default(c, defaults != NULL ? defaults[i] : NULL, &t->dml.ev, &t->a[i], u->err));
            KL_TRY(kl_sql_assign(table, c, &t->dml.ev, &t->a[i], u->err));
        }
        is_changed |= found || uses_defaults;
    }
    if (!is_changed) {
        return KL_OK;
    }

    head.schema_version = table->version;
    kl_buf_clear(&u->writer->row);
    KL_TRY(kl_row_encode(table->layout, &head, t->a, &u->writer->row, u->err));
    v->bytes = kl_arena_dup(arena, kl_buf_view(&u->writer->row));
    return v->bytes.ptr != NULL ? KL_OK : kl_fail_memory(u->err);
}

enum kl_rc kl__undo_bridge_columns(
    struct kl__undo *u, struct kl__undo_row *r, struct kl__undo_version next, struct kl__undo_version *ret) {
    *ret = r->after;
    if (!r->undo_table->has_new_columns || r->after.seq == next.seq) {
        return KL_OK;
    }
    KL_TRY(complete(u, r->undo_table, &(struct kl__undo_donor){.version = next}, false, u->scratch, ret));
    if (ret->bytes.ptr == r->after.bytes.ptr) {
        return KL_OK;
    }

    struct kl__undo_donor *donor = KL_ARENA_NEW(&u->arena, struct kl__undo_donor);
    next.bytes = kl_arena_dup(&u->arena, next.bytes);
    KL_TRY_ALLOC(donor != NULL && next.bytes.ptr != NULL, u->err);
    *donor = (struct kl__undo_donor){r->donors, next};
    r->donors = donor;
    return KL_OK;
}

enum kl_rc kl__undo_add_columns(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    if (!t->has_new_columns) {
        return KL_OK;
    }
    const bool is_reinserted = r->current.bytes.len == 0 && r->after.bytes.len == 0;
    KL_TRY(complete(u, t, &(struct kl__undo_donor){r->donors, r->current}, is_reinserted, &u->arena, &r->before));
    return complete(u, t, &(struct kl__undo_donor){.version = r->current}, false, &u->arena, &r->after);
}

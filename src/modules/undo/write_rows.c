/* Writes the rows of an UNDO, and skips those that violate a constraint. Each round has three parts:
 *
 *   1   Rows to be removed are deleted, and the index entries of rows to be restored are removed, because rows may
 *       have swapped unique values.
 *   2   The earlier versions are written. Subscribers see a restored row as an UPDATE.
 *   3   Foreign keys are checked row by row. Their actions do not run, because the change already includes the rows
 *       that its actions wrote, and child rows that were added later are not part of it.
 *
 * A skipped row keeps its unique values and its parent, which may cause another row to violate a constraint. A round
 * that skips a row is therefore rolled back, and the next round runs without the skipped rows. */
#include "modules/undo/internal.h"
#include "sql/exec/exec.h"
#include "storage/writer/replicate.h"
#include "txn/dml/foreign_keys.h"

enum kl_rc kl__undo_skip(struct kl__undo *u, struct kl__undo_row *r, enum kl_rc rc) {
    if (!kl__undo_is_row_error(rc)) {
        return rc;
    }
    r->is_written = false;
    r->may_retry = true;
    r->skipped = kl_arena_dup(&u->arena, kl_slice_str(u->err->msg)).ptr;
    kl_err_clear(u->err);
    return r->skipped != NULL ? KL_OK : kl_fail_memory(u->err);
}

struct kl__undo_row *kl__undo_group(struct kl__undo_row *r) {
    r->group = r->group != NULL ? r->group : r;
    while (r->group != r) {
        r->group = r->group->group;
        r = r->group;
    }
    return r;
}

/* Skips every group that has a skipped row, because reverting half of a key update would lose or duplicate the row. */
static void skip_groups(struct kl__undo *u) {
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        if (r->group != NULL && (r->skipped != NULL || r->blocks_group)) {
            kl__undo_group(r)->blocks_group = true;
        }
    }
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        if (r->group != NULL && r->is_written && kl__undo_group(r)->blocks_group) {
            r->is_written = false;
            r->skipped = "the update of the row's primary key cannot be reverted";
        }
    }
}

/* ---- one row ---- */

static enum kl_rc clear_current(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    if (r->current.bytes.len == 0) {
        return KL_OK;
    }
    if (r->target.bytes.len == 0) {
        struct kl__undo_version current = r->current;
        KL_TRY(kl__undo_load(u, t, &current));
        KL_TRY(kl__dml_delete(&t->dml, current.bytes, current.seq, t->a));
        r->tombstone_seq = u->writer->changes[u->writer->n_changes - 1].seq;
        return KL_OK;
    }
    KL_TRY(kl__undo_open(u, t, r->current, t->a));
    return kl__index_row_removed(&t->dml, t->a, r->current.seq);
}

/* Validates the file references in `vals`. The caller may restore those of the earlier version if it can read that
 * version. A reference that a trigger has substituted is checked as in any other write. */
static enum kl_rc check_files(
    struct kl__undo *u, struct kl__undo_row *r, const struct kl_val *old_vals, struct kl_val *vals) {
    struct kl__undo_table *t = r->undo_table;
    if (t->table->has_files && t->rules.read_policy_filter != NULL && r->before.bytes.len > 0) {
        struct kl_val *earlier = KL_ARENA_ARRAY(u->scratch, struct kl_val, t->table->n_cols + 1);
        bool is_visible;
        KL_TRY_ALLOC(earlier != NULL, u->err);
        KL_TRY(kl__undo_open(u, t, r->before, earlier));
        KL_TRY(kl__undo_passes(u, t, t->rules.read_policy_filter, earlier, &is_visible));
        t->dml.earlier_vals = is_visible ? earlier : NULL;
    }

    enum kl_rc rc = kl__dml_check_files(&t->dml, old_vals, vals);
    t->dml.earlier_vals = NULL;
    return rc;
}

/* Checks the row's earlier version against the current constraints, and writes it as an INSERT or UPDATE. Does nothing
 * if the row did not exist before. */
static enum kl_rc put_earlier(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    struct kl__dml *d = &t->dml;
    bool replaces = r->current.bytes.len > 0;
    struct kl_val *vals = t->b;
    struct kl_row_head head = {0};
    struct kl_key key;
    if (r->target.bytes.len == 0) {
        return KL_OK;
    }
    KL_TRY(kl__check_disk_space(u->call->engine, u->err));
    struct kl__undo_version current = r->current, target = r->target;
    KL_TRY(kl__undo_load(u, t, &current));
    KL_TRY(kl__undo_load(u, t, &target));
    if (replaces) {
        KL_TRY(kl__undo_open(u, t, current, t->a));
    }
    KL_TRY(kl__undo_open(u, t, target, vals));
    for (size_t i = 0; i < d->table->n_cols; i++) {
        /* Check the value against the column's current definition, because a NOT NULL constraint, a length limit or an
         * enum type may have been added since the change. */
        KL_TRY(kl_sql_assign(d->table, &d->table->cols[i], &d->ev, &vals[i], u->err));
    }
    KL_TRY(kl__dml_finish_row(d, NULL, vals));
    KL_TRY(check_files(u, r, replaces ? t->a : NULL, vals));
    if (replaces || d->table->n_pk == 0) {
        const struct kl__undo_version *v = replaces ? &current : &target;
        KL_TRY(kl_row_head(v->bytes, v->seq, &head));
    }
    if (replaces) {
        KL_TRY(kl__dml_lock_row(d, &head, t->a, KL_LOCK_NO_KEY_UPDATE));
        KL_TRY(kl__dml_remove_version(d, r->current.seq));
    }
    if (d->table->n_pk > 0) {
        KL_TRY(kl__dml_key(d, vals, &key));
    }
    KL_TRY(kl__dml_put_row(d, &key, vals, head.origin_seq, r->current.seq));
    int64_t seq = vals[d->table->n_cols].i;
    KL_TRY(kl__index_row_added(d, vals, seq));
    if (!replaces && r->moved_to != NULL) { /* the undo is itself an update of the key */
        KL_TRY(kl__journal_begin(d->writer, u->call->ctx->session, u->err));
        KL_TRY(kl__journal_mark_moved(d->writer, seq, r->moved_to->tombstone_seq, u->err));
    }
    return kl__dml_record_change(d, replaces ? KL_CHANGE_UPDATE : KL_CHANGE_INSERT, seq, r->current.seq,
        kl_buf_view(&d->writer->row), current.bytes);
}

/* ---- foreign keys ---- */

/* Copies the values of a foreign key's columns from `row` to `ret`, and returns true if they need a check. Returns
 * false if `row` is NULL, if `other` has the same values, or if a value is NULL, except for a partly NULL child key
 * with MATCH FULL. */
static bool needs_key_check(const struct kl_reference *ref, const uint16_t *cols, const struct kl_val *row,
    const struct kl_val *other, struct kl_val *ret) {
    bool differs = other == NULL;
    for (size_t i = 0; row != NULL && other != NULL && i < ref->key->n_cols; i++) {
        differs |= !kl_val_same(&row[cols[i]], &other[cols[i]]);
    }
    if (row == NULL || !differs) {
        return false;
    }
    size_t nulls = kl__key_values(ref, cols, row, ret);
    return nulls == 0 || (cols == ref->cols && ref->key->rules.match_full && nulls < ref->key->n_cols);
}

/* Looks up the parent row with the key `vals`, and adds it to the read set. Returns KL_E_NOT_FOUND if there is none. */
static enum kl_rc find_parent(struct kl__dml *d, const struct kl_reference *ref, const struct kl_val *vals) {
    struct kl__parent_entry entry;
    for (size_t i = 0; i < ref->key->n_cols; i++) {
        if (vals[i].null) {
            return KL_E_NOT_FOUND;
        }
    }
    if (!kl__parent_entry(ref, &d->scope, vals, &d->writer->scratch, &entry)) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl__parent_find(NULL, d->shard->batch, NULL, &entry, d->err));
    return d->writer->record_foreign_key_read(d->writer, ref->parent, d->user, &entry, d->err);
}

/* Checks that a parent row exists for each foreign key value that the undo changes in this row. Returns KL_E_CONSTRAINT
 * otherwise. */
static enum kl_rc check_parents(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    struct kl_val vals[KL_FOREIGN_KEY_COLS_MAX];
    struct kl_reference ref;
    if (t->table->n_foreign_keys == 0 || r->target.bytes.len == 0) {
        return KL_OK;
    }
    if (r->current.bytes.len > 0) {
        KL_TRY(kl__undo_open(u, t, r->current, t->a));
    }
    KL_TRY(kl__undo_open(u, t, r->target, t->b));
    for (size_t i = 0; i < t->table->n_foreign_keys; i++) {
        KL_TRY(kl_cat_reference(u->cat, t->table, &t->table->foreign_keys[i], &ref, u->err));
        bool is_new = needs_key_check(&ref, ref.cols, t->b, r->current.bytes.len > 0 ? t->a : NULL, vals);
        enum kl_rc rc = is_new ? find_parent(&t->dml, &ref, vals) : KL_OK;
        if (rc == KL_E_NOT_FOUND) {
            return kl_fail(u->err, KL_E_CONSTRAINT, "the referenced row of %s no longer exists (foreign key \"%s\")",
                ref.parent->qualified.ptr, ref.key->name);
        }
        KL_TRY(rc);
    }
    return KL_OK;
}

/* A referenced key value that the undo removes from a parent row. */
struct lost_value {
    struct kl__key_value value;
    struct kl__undo_row *row;
};
struct orphan_search {
    struct kl__undo *undo;
    struct kl_reference ref;
};

static enum kl_rc skip_referenced_parent(void *ctx, const struct kl__key_value *value, int64_t seq) {
    const struct orphan_search *s = ctx;
    (void)seq;
    return kl__undo_skip(s->undo, KL_CONTAINER_OF(value, const struct lost_value, value)->row,
        kl_fail(s->undo->err, KL_E_CONSTRAINT, "rows of %s still reference this row (foreign key \"%s\")",
            s->ref.child->qualified.ptr, s->ref.key->name));
}

/* Marks as skipped the parent rows whose removed key values are still referenced through the foreign key `by`. All
 * values are checked together, so that a child table without an index is scanned only once. */
static enum kl_rc check_children(struct kl__undo *u, struct kl__undo_table *t, const struct kl_referencing *by) {
    struct orphan_search s = {.undo = u};
    struct kl__key_value *lost = NULL;
    KL_TRY(kl_cat_reference(u->cat, by->child, by->key, &s.ref, u->err));
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        if (r->undo_table != t || !r->is_written || r->current.bytes.len == 0) {
            continue;
        }
        struct kl_arena_mark mark = kl_arena_mark(u->scratch);
        struct lost_value *v = KL_ARENA_NEW(u->scratch, struct lost_value);
        struct kl_val *vals = KL_ARENA_ARRAY(u->scratch, struct kl_val, by->key->n_cols);
        KL_TRY_ALLOC(v != NULL && vals != NULL, u->err);
        KL_TRY(kl__undo_check_stop(u));
        KL_TRY(kl__undo_open(u, t, r->current, t->a));
        if (r->target.bytes.len > 0) {
            KL_TRY(kl__undo_open(u, t, r->target, t->b));
        }
        bool loses = needs_key_check(&s.ref, s.ref.parent_cols, t->a, r->target.bytes.len > 0 ? t->b : NULL, vals);
        /* The undo removes a referenced key from this row. Check whether another parent row has that key now. */
        enum kl_rc rc = loses ? find_parent(&t->dml, &s.ref, vals) : KL_OK;
        if (rc == KL_E_NOT_FOUND) {
            *v = (struct lost_value){{.next = lost, .vals = vals}, r};
            lost = &v->value;
        } else {
            KL_TRY(rc);
            kl_arena_rewind(u->scratch, mark);
        }
    }
    if (lost != NULL) {
        KL_TRY(u->writer->record_foreign_key_read(u->writer, by->child, t->dml.user, NULL, u->err));
    }
    return kl__each_child(&t->dml, &(struct kl__children){.reference = &s.ref,
                                       .values = lost,
                                       .one_each = true,
                                       .rows = &u->n_seen,
                                       .visit = skip_referenced_parent,
                                       .ctx = &s});
}

/* ---- rounds ---- */

static enum kl_rc each_written(struct kl__undo *u, enum kl_rc (*step)(struct kl__undo *u, struct kl__undo_row *r)) {
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        struct kl_arena_mark mark = kl_arena_mark(u->scratch);
        KL_TRY(kl__undo_check_stop(u));
        if (r->is_written) {
            KL_TRY(kl__undo_skip(u, r, step(u, r)));
        }
        kl_arena_rewind(u->scratch, mark);
    }
    return KL_OK;
}

static size_t count_written(const struct kl__undo *u) {
    size_t n = 0;
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        n += r->is_written;
    }
    return n;
}

/* Makes one attempt to write `n` rows and check their foreign keys. Once a row has been skipped, the remaining foreign
 * key checks are omitted, because they would check a state that will be rolled back. */
static enum kl_rc run_round(struct kl__undo *u, size_t n) {
    KL_TRY(each_written(u, clear_current));
    KL_TRY(each_written(u, put_earlier));
    if (count_written(u) == n) {
        KL_TRY(each_written(u, check_parents));
    }
    bool all_fit = count_written(u) == n;
    for (struct kl__undo_table *t = u->tables; all_fit && t != NULL; t = t->next) {
        struct kl_referencing by = {0};
        while (t->skip_reason == NULL && kl_cat_next_referencing(u->cat, t->table, &by)) {
            if (u->writer->cat_is_ahead) {
                return KL_E_STALE_PLAN;
            }
            KL_TRY(check_children(u, t, &by));
            kl_arena_reset(u->scratch);
        }
    }
    return KL_OK;
}

enum kl_rc kl__undo_write_rows(struct kl__undo *u) {
    skip_groups(u);
    for (size_t n = count_written(u); n > 0;) {
        struct kl__savepoint start = kl__workspace_save(u->ws);
        enum kl_rc rc = run_round(u, n);
        skip_groups(u);
        size_t left = count_written(u);
        if (rc != KL_OK || left == n) {
            kl__workspace_forget(u->ws, &start);
            return rc;
        }
        kl__workspace_leave(u->ws);
        kl__workspace_restore(u->ws, &start);
        kl__workspace_enter(u->ws);
        n = left;
    }
    return KL_OK;
}

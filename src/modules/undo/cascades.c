/* Prevents UNDO from returning a referenced key without the rows that its referential actions deleted or changed.
 *
 * Those rows are missing if the change did not record their table, or if the caller may not write them. A row that
 * conflicts with a later edit is only skipped, because that edit takes precedence. The error names only tables, because
 * policies may hide the rows. */
#include "modules/undo/internal.h"
#include "txn/dml/foreign_keys.h"

static bool writes_children(enum kl_key_action a) { return a != KL_KEY_NO_ACTION && a != KL_KEY_RESTRICT; }

/* Sets `vals` to the key in the columns `cols` of the first version. Returns KL_E_NOT_FOUND if that version has no key,
 * or if the second one has the same. */
static enum kl_rc find_lost_key(struct kl__undo *u, struct kl__undo_table *t, const struct kl_reference *ref,
    const uint16_t *cols, const struct kl__undo_version versions[2], struct kl_val *vals) {
    if (versions[0].bytes.len == 0) {
        return KL_E_NOT_FOUND;
    }
    bool differs = versions[1].bytes.len == 0;
    enum kl_rc rc = kl__undo_open(u, t, versions[0], t->a);
    if (rc == KL_OK && !differs) {
        rc = kl__undo_open(u, t, versions[1], t->b);
    }
    if (rc == KL_E_TYPE) {
        kl_err_clear(u->err);
        return KL_E_NOT_FOUND;
    }
    KL_TRY(rc);

    for (size_t i = 0; !differs && i < ref->key->n_cols; i++) {
        differs = !kl_val_same(&t->a[cols[i]], &t->b[cols[i]]);
    }
    return differs && kl__key_values(ref, cols, t->a, vals) == 0 ? KL_OK : KL_E_NOT_FOUND;
}

/* Builds the lookup key of the value that a parent row lost between two versions. Returns KL_E_NOT_FOUND if it lost
 * none, or if that ran no action. An update of a primary key is recorded as a deletion, and sets `may_have_moved`. */
static enum kl_rc find_acted_key(struct kl__undo *u, struct kl__undo_table *t, const struct kl_referencing *by,
    const struct kl__undo_version versions[2], bool may_have_moved, struct kl__parent_entry *ret) {
    bool is_delete = versions[1].bytes.len == 0;
    bool acts = (is_delete && writes_children(by->key->rules.on_delete)) ||
                ((!is_delete || may_have_moved) && writes_children(by->key->rules.on_update));
    if (!acts) {
        return KL_E_NOT_FOUND;
    }

    struct kl_reference ref;
    struct kl_val vals[KL_FOREIGN_KEY_COLS_MAX];
    KL_TRY(kl_cat_reference(u->cat, by->child, by->key, &ref, u->err));
    KL_TRY(find_lost_key(u, t, &ref, ref.parent_cols, versions, vals));
    return kl__parent_entry(&ref, &t->dml.scope, vals, u->scratch, ret) ? KL_OK : KL_E_NOT_FOUND;
}

/* Returns true if the change has recorded updates or deletions in the table. */
static bool has_old_rows(const struct kl__change_record *c, uint32_t table) {
    for (size_t i = 0; i < c->n_tables; i++) {
        if (c->tables[i].id == table && c->tables[i].updated + c->tables[i].deleted > 0) {
            return true;
        }
    }
    return false;
}

/* Sets *ret to true if the change may have written rows of `child` that its history lacks. */
static enum kl_rc may_omit(
    struct kl__undo *u, const struct kl__change_record *c, const struct kl_table *child, bool *ret) {
    *ret = false;
    if (has_old_rows(c, child->id) || child->options.ignores_history) {
        return KL_OK;
    }
    *ret = has_old_rows(c, 0); /* the history of a table was not restored */
    if (*ret || c->covers_all_tables || c->covers_cascades) {
        return KL_OK;
    }

    int64_t start_us = INT64_MAX;
    if (child->options.history_seconds > 0) {
        KL_TRY(kl_ignore_missing(kl__history_start(u->call->engine, u->call->snap, child->id, &start_us, u->err)));
    }
    *ret = start_us > c->at_us;
    return KL_OK;
}

enum kl_rc kl__undo_omits_cascade(struct kl__undo *u, const struct kl__change_record *c,
    const struct kl__change_row *row, const struct kl_referencing *by, bool *ret) {
    const struct kl__undo_version versions[] = {kl__undo_before(row), kl__undo_after(row)};
    struct kl__undo_table *t;
    struct kl__parent_entry entry;
    *ret = false;
    KL_TRY(kl__undo_table(u, row->table->id, &t));
    enum kl_rc rc = find_acted_key(u, t, by, versions, true, &entry);
    return rc == KL_OK ? may_omit(u, c, by->child, ret) : kl_ignore_missing(rc);
}

/* Records why a change cannot be undone, unless there already is a reason. */
static enum kl_rc block_change(
    struct kl__undo *u, struct kl__undo_change *c, const struct kl_table *child, const char *cause) {
    if (c->obstacle == NULL) {
        c->obstacle = kl_arena_printf(
            &u->arena, "its cascade to table %s cannot be reverted, because %s", child->qualified.ptr, cause);
    }
    return c->obstacle != NULL ? KL_OK : kl_fail_memory(u->err);
}

/* Blocks a change that has run an action on `child`, if none of that table's rows can be reverted. */
static enum kl_rc check_child_table(struct kl__undo *u, struct kl__undo_change *c, const struct kl_table *child) {
    bool is_omitted;
    KL_TRY(may_omit(u, &c->record, child, &is_omitted));
    if (is_omitted) {
        return block_change(u, c, child, "the change has no history of that table");
    }
    if (!has_old_rows(&c->record, child->id)) {
        return KL_OK;
    }

    struct kl__undo_table *t;
    KL_TRY(kl__undo_table(u, child->id, &t));
    if (t->skip_reason != NULL) {
        return block_change(u, c, child, "you may not write to that table");
    }
    if (c->record.at_us < t->rewritten_us) {
        return block_change(u, c, child, "ALTER TABLE has since rewritten that table");
    }
    return KL_OK;
}

static enum kl_rc note_returned_key(struct kl__undo *u, struct kl__undo_row *r, const struct kl_referencing *by) {
    const struct kl__undo_version versions[] = {r->target, r->current};
    struct kl__parent_entry entry;
    KL_TRY(find_acted_key(u, r->undo_table, by, versions, r->moved_to != NULL, &entry));

    struct kl_slice key = kl_arena_dup(&u->arena, kl_key_view(&entry.key));
    KL_TRY_ALLOC(key.ptr != NULL, u->err);
    kl_map_put(&u->returned_keys, key, r);
    for (const struct kl__undo_step *s = r->steps; s != NULL; s = s->next) {
        KL_TRY(check_child_table(u, s->change, by->child));
    }
    return KL_OK;
}

enum kl_rc kl__undo_note_returned_keys(struct kl__undo *u) {
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        const struct kl_table *t = r->undo_table->table;
        struct kl_referencing by = {0};
        while (r->is_written && t->n_children > 0 && kl_cat_next_referencing(u->cat, t, &by)) {
            KL_TRY(kl__undo_check_stop(u));
            KL_TRY(kl_ignore_missing(note_returned_key(u, r, &by)));
            kl_arena_reset(u->scratch);
        }
    }
    return KL_OK;
}

/* Sets *ret to the change in which the row lost its parent through `key`. Returns KL_E_NOT_FOUND unless the key has an
 * action, and the undo has returned that parent. */
static enum kl_rc find_cascade(
    struct kl__undo *u, const struct kl__undo_row *r, const struct kl_foreign_key *key, struct kl__undo_change **ret) {
    const struct kl__undo_version versions[] = {r->before, r->after};
    struct kl__undo_table *t = r->undo_table;
    struct kl_reference ref;
    struct kl_val vals[KL_FOREIGN_KEY_COLS_MAX];
    struct kl__parent_entry entry;
    if (!writes_children(key->rules.on_delete) && !writes_children(key->rules.on_update)) {
        return KL_E_NOT_FOUND;
    }
    KL_TRY(kl_cat_reference(u->cat, t->table, key, &ref, u->err));
    KL_TRY(find_lost_key(u, t, &ref, ref.cols, versions, vals));
    if (!kl__parent_entry(&ref, &t->dml.scope, vals, u->scratch, &entry)) {
        return KL_E_NOT_FOUND;
    }

    /* Both lists are ordered from the newest change to the oldest. */
    const struct kl__undo_row *parent = kl_map_get(&u->returned_keys, kl_key_view(&entry.key));
    const struct kl__undo_step *a = r->steps, *b = parent != NULL ? parent->steps : NULL;
    while (a != NULL && b != NULL && a->change != b->change) {
        if (a->change->record.id > b->change->record.id) {
            a = a->next;
        } else {
            b = b->next;
        }
    }
    if (a == NULL || b == NULL) {
        return KL_E_NOT_FOUND;
    }
    *ret = a->change;
    return KL_OK;
}

enum kl_rc kl__undo_find_rejected_children(struct kl__undo *u, bool blocks, bool *ret_found) {
    *ret_found = false;
    for (const struct kl__undo_row *r = u->rows; u->returned_keys.count > 0 && r != NULL; r = r->next) {
        const struct kl_table *t = r->undo_table->table;
        for (size_t i = 0; r->is_rejected && r->outcome == NULL && i < t->n_foreign_keys; i++) {
            struct kl__undo_change *c = NULL;
            KL_TRY(kl__undo_check_stop(u));
            KL_TRY(kl_ignore_missing(find_cascade(u, r, &t->foreign_keys[i], &c)));
            kl_arena_reset(u->scratch);
            *ret_found |= c != NULL;
            if (c != NULL && blocks) {
                KL_TRY(block_change(u, c, t, "a policy, privilege or trigger rejects some of the rows"));
            }
        }
    }
    return KL_OK;
}

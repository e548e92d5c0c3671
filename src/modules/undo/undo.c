/* UNDO: determines which rows to revert, and to which version. It has three phases:
 *
 *   gather   Reads the changes, oldest first, and keeps each row's newest run of consecutive changes. A change
 *            continues the run if its old row equals the previous change's new row. Otherwise there is a gap,
 *            which is an edit that is not being undone.
 *   decide   If a row still equals the result of its run, it is reverted to its version before the run.
 *            Other rows are skipped.
 *   write    Writes the reverted rows (write_rows.c), and fires their AFTER triggers (triggers.c).
 *
 * The last two phases form a step, which has the rights and effects of one statement. If its triggers change rows that
 * the undo also reverts, such as counters, another step gives those rows their earlier values.
 *
 * Rows are compared by value rather than by _seq, because an undo writes new versions, and older changes must still be
 * revertible after it. A row is identified by its primary key, or without one by its origin_seq, which it keeps when it
 * is reinserted. */
#include "auth/privilege.h"
#include "file_column/file_column.h"
#include "modules/undo/internal.h"
#include "storage/quota/documents.h"
#include "storage/quota/quota.h"
#include "txn/dml/allowance.h"
#include "txn/dml/tombstone.h"

#define STEPS_MAX 20 /* enough for the deepest nesting of triggers */
#define ARENA_BYTES ((size_t)1 << 30)
/* limit on the total size of the keys in the result, which must fit in the user's memory budget */
#define KEYS_BYTES ((size_t)4 << 20)

/* The changes that UNDO ALL leaves in place, because an earlier attempt could not revert their cascades. */
struct kept_changes {
    struct kl_arena arena;
    struct kl_map by_id;
    struct kept_change {
        struct kept_change *next;
        int64_t id;
        const char *detail;
    } * first;
};

/* Sets *ret_same to true if two row versions have the same values, or if both are absent. A version that no longer fits
 * the table's types differs from all others. */
static enum kl_rc compare_versions(struct kl__undo *u, struct kl__undo_table *t, struct kl__undo_version a,
    struct kl__undo_version b, bool *ret_same) {
    *ret_same = (a.bytes.len == 0) == (b.bytes.len == 0);
    if (a.bytes.len == 0 || b.bytes.len == 0 || a.seq == b.seq) {
        return KL_OK;
    }

    struct kl_arena_mark mark = kl_arena_mark(u->scratch);
    enum kl_rc rc = kl__undo_open(u, t, a, t->a);
    if (rc == KL_OK) {
        rc = kl__undo_open(u, t, b, t->b);
    }
    *ret_same = rc == KL_OK;
    if (rc == KL_E_TYPE) {
        kl_err_clear(u->err);
        return KL_OK;
    }
    KL_TRY(rc);

    for (size_t i = 0; *ret_same && i < t->table->n_cols; i++) {
        *ret_same = kl_val_same(&t->a[i], &t->b[i]);
    }
    kl_arena_rewind(u->scratch, mark);
    return KL_OK;
}

/* Keeps a version until the statement ends. Once the undo holds many rows, it keeps only a reference to a long version
 * that the snapshot has. */
static enum kl_rc keep_version(
    struct kl__undo *u, const struct kl__undo_table *t, struct kl__undo_version v, struct kl__undo_version *ret) {
    bool is_reference = v.bytes.len > KL_TOMBSTONE_VALUE_BYTES && v.seq < KL_PROVISIONAL_SEQ &&
                        u->arena.used > kl__whole_rows_bytes(&t->dml);
    *ret = v;
    if (v.bytes.len == 0 || is_reference) {
        ret->bytes.ptr = NULL;
        return KL_OK;
    }
    ret->bytes = kl_arena_dup(&u->arena, v.bytes);
    return ret->bytes.ptr != NULL ? KL_OK : kl_fail_memory(u->err);
}

/* ---- gather ---- */

static bool is_excluded(const struct kl__undo_table *t, const struct kl__undo_change *c) {
    return t->skip_reason != NULL || c->record.at_us < t->rewritten_us;
}

/* Builds the identity of a row version: its encoded primary key, or its origin_seq in a table without one. Leaves the
 * key columns in t->a. Returns KL_E_TYPE if the version has no valid key under the current definition. */
static enum kl_rc identify_row(
    struct kl__undo *u, struct kl__undo_table *t, struct kl__undo_version v, struct kl_key *ret) {
    const struct kl_table *table = t->table;
    struct kl_row_view view;
    if (kl_table_open_row(table, v.bytes, v.seq, &view) != KL_OK) {
        return kl_fail(u->err, KL_E_CORRUPT, "row %lld in the history of table %s cannot be read", (long long)v.seq,
            table->qualified.ptr);
    }
    if (table->n_pk == 0) {
        ret->len = sizeof(view.head.origin_seq);
        memcpy(ret->data, &view.head.origin_seq, ret->len);
        return KL_OK;
    }
    for (size_t i = 0; i < table->n_pk; i++) {
        struct kl_val *val = &t->a[table->pk[i]];
        if (kl_table_get(table, &view, table->pk[i], u->scratch, val) != KL_OK || val->null) {
            return KL_E_TYPE;
        }
    }
    return kl__dml_key(&t->dml, t->a, ret) == KL_OK ? KL_OK : KL_E_TYPE;
}

/* Sets *ret to the undo state of the row to which a version belongs, creating it on first use. A row without a valid
 * primary key is marked as skipped. */
static enum kl_rc find_row(
    struct kl__undo *u, struct kl__undo_table *t, struct kl__undo_version v, struct kl__undo_row **ret) {
    struct kl_key identity;
    enum kl_rc rc = identify_row(u, t, v, &identity);
    *ret = rc == KL_OK ? kl_map_get(&t->rows, kl_key_view(&identity)) : NULL;
    if (*ret != NULL || (rc != KL_OK && rc != KL_E_TYPE)) {
        return rc;
    }
    struct kl__undo_row *r = *ret = *u->last_row = KL_ARENA_NEW(&u->arena, struct kl__undo_row);
    KL_TRY_ALLOC(r != NULL, u->err);
    u->last_row = &r->next;
    r->undo_table = t;
    if (rc == KL_E_TYPE) {
        kl_err_clear(u->err);
        r->skipped = "the row is incompatible with the table's current primary key";
        return KL_OK;
    }
    r->is_pending = true;
    r->identity = kl_arena_dup(&u->arena, kl_key_view(&identity));
    KL_TRY_ALLOC(r->identity.ptr != NULL, u->err);
    kl_map_put(&t->rows, r->identity, r);
    return kl__undo_json(u, t->table, t->a, true, &u->arena, &r->key);
}

/* Connects the two halves of an update of a primary key: a DELETE, and a later INSERT with the same origin_seq. */
static enum kl_rc link_moved(struct kl__undo *u, struct kl__undo_row *r, const struct kl__change_row *row) {
    struct kl_map *deleted = &r->undo_table->deleted;
    bool is_delete = row->op == KL_CHANGE_DELETE;
    struct kl_row_head head;
    KL_TRY(kl_row_head(is_delete ? row->before : row->after, is_delete ? row->before_seq : row->seq, &head));
    struct kl_slice origin = kl_slice(&head.origin_seq, sizeof(head.origin_seq));
    struct kl__undo_row *from = kl_map_get(deleted, origin);
    if (is_delete && from == NULL) {
        origin = kl_arena_dup(&u->arena, origin);
        KL_TRY_ALLOC(origin.ptr != NULL, u->err);
        kl_map_put(deleted, origin, r);
    } else if (!is_delete && from != NULL) {
        struct kl__undo_row *root = kl__undo_group(from);
        kl__undo_group(r)->group = root;
        from->moved_to = r;
    }
    return KL_OK;
}

/* Adds one row of the current change to that row's series of consecutive changes, or starts a new series if an edit
 * that is not being undone came in between. */
static enum kl_rc gather_row(void *ctx, const struct kl__change_row *row, struct kl_err *err) {
    struct kl__undo *u = ctx;
    const struct kl__undo_version before = kl__undo_before(row), after = kl__undo_after(row);
    struct kl_arena_mark mark = kl_arena_mark(u->scratch);
    struct kl__undo_table *t;
    struct kl__undo_row *r;
    bool continues = false;
    (void)err;
    KL_TRY(kl__undo_check_stop(u));
    KL_TRY(kl__undo_table(u, row->table->id, &t));
    if (is_excluded(t, u->change)) {
        return KL_OK;
    }
    t->first_seq = t->first_seq != 0 ? t->first_seq : row->seq;
    KL_TRY(find_row(u, t, before.bytes.len > 0 ? before : after, &r));
    if (r->steps != NULL) {
        struct kl__undo_version previous;
        KL_TRY(kl__undo_bridge_columns(u, r, before, &previous));
        KL_TRY(compare_versions(u, t, previous, before, &continues));
    }
    if (!continues) {
        r->has_gap = r->steps != NULL;
        r->blocks_group |= r->group != NULL; /* the update of the key precedes the gap */
        r->steps = NULL;
        r->donors = NULL;
        KL_TRY(keep_version(u, t, before, &r->before));
    }
    struct kl__undo_step *step = KL_ARENA_NEW(&u->arena, struct kl__undo_step);
    KL_TRY_ALLOC(step != NULL, u->err);
    KL_TRY(keep_version(u, t, after, &r->after));
    *step = (struct kl__undo_step){r->steps, u->change};
    r->steps = step;
    if (t->table->n_pk > 0 && row->op != KL_CHANGE_UPDATE) {
        KL_TRY(link_moved(u, r, row));
    }
    kl_arena_rewind(u->scratch, mark);
    return KL_OK;
}

/* Records that the scope has a change, and returns true if this pass undoes it. The user's scope is visited first. */
static bool is_in_pass(struct kl__undo_pass *pass, const struct kl_scope *scope) {
    if (scope->kind == KL_SCOPE_SHARED) {
        pass->has_shared = true;
        return !pass->has_own && !pass->skips_shared;
    }
    pass->has_own = !pass->skips_own;
    return pass->has_own;
}

/* Fails if the change has written a table that it has no history of, because the undo would split its transaction. The
 * rows of a table that no longer exists are only reported. */
static enum kl_rc check_omitted_tables(struct kl__undo *u, const struct kl__change_record *c) {
    for (const struct kl__other_table *other = c->others; other < c->others + c->n_others; other++) {
        const struct kl_table *table = kl_cat_table_by_id(u->cat, other->id);
        if (kl__undo_lacks_table(table, other)) {
            kl_fail_state(u->err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
                "cannot undo change %lld: it also wrote table %s, and has no history of it", (long long)c->id,
                table->qualified.ptr);
            kl_err_hint(u->err,
                "Give that table HISTORY for later changes. If it is a log or a counter that UNDO may skip, run ALTER "
                "TABLE %s SET (HISTORY = 'ignore').",
                table->qualified.ptr);
            return KL_E_EXEC;
        }
        if (table == NULL) {
            struct kl__undo_table *t;
            KL_TRY(kl__undo_table(u, other->id, &t));
            t->n_skipped += other->omitted_writes;
        }
    }
    return KL_OK;
}

/* Adds the rows of one change, and counts those in tables that cannot be undone. */
static enum kl_rc gather_change(struct kl__undo *u, struct kl__history_reader *h, const struct kl__change_record *c) {
    if (u->call->pass != NULL && !is_in_pass(u->call->pass, &h->scope)) {
        return KL_OK;
    }
    if (kl_map_get(u->kept, kl_slice(&c->id, sizeof(c->id))) != NULL) {
        return KL_OK;
    }
    KL_TRY(check_omitted_tables(u, c));

    struct kl__undo_change *change = KL_ARENA_NEW(&u->arena, struct kl__undo_change);
    struct kl__change_table *tables = KL_ARENA_ARRAY(&u->arena, struct kl__change_table, c->n_tables + 1);
    KL_TRY_ALLOC(change != NULL && tables != NULL, u->err);
    *change = (struct kl__undo_change){.next = u->change,
        .scope = h->scope,
        .record = {.id = c->id,
            .at_us = c->at_us,
            .covers_all_tables = c->covers_all_tables,
            .covers_cascades = c->covers_cascades,
            .tables = memcpy(tables, c->tables, c->n_tables * sizeof(*tables)),
            .n_tables = c->n_tables}};
    u->change = change;
    for (size_t i = 0; i < c->n_tables; i++) {
        struct kl__undo_table *t;
        KL_TRY(kl__undo_table(u, c->tables[i].id, &t));
        t->n_skipped +=
            is_excluded(t, u->change) ? c->tables[i].inserted + c->tables[i].updated + c->tables[i].deleted : 0;
    }
    return kl__change_rows(h, c, gather_row, u, u->err);
}

/* ---- decide ---- */

/* Finds the current versions of the affected rows in a table without a primary key, by scanning all rows written since
 * the oldest change. Adds the whole partition to the read set, because two concurrent undos could otherwise both
 * reinsert a row. */
static enum kl_rc find_keyless_rows(struct kl__undo *u, struct kl__undo_table *t) {
    static const int16_t slots[] = {KL_COL_ORIGIN, KL_COL_SEQ};
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = t->table,
        .user = t->dml.scope.user,
        .snap = u->call->snap,
        .slots = slots,
        .n_slots = KL_LEN(slots),
        .after_seq = t->first_seq - 1,
        .arena = u->scratch,
        .until = &u->call->ctx->until,
        .bypass_policies = true};
    struct kl_source *rows;
    struct kl_val vals[KL_LEN(slots)];
    enum kl_rc rc;
    kl__workspace_reads(u->ws, t->table, t->dml.user);
    KL_TRY(kl_engine_scan(u->call->engine, &scan, &rows, u->err));
    while ((rc = rows->next(rows, vals, u->err)) == KL_OK && (rc = kl__undo_check_stop(u)) == KL_OK) {
        struct kl__undo_row *r = kl_map_get(&t->rows, kl_slice((const char *)&vals[0].i, sizeof(vals[0].i)));
        if (r != NULL) {
            r->current.seq = vals[1].i;
        }
    }
    rows->close(rows);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Reads the row's current version into r->current, which stays empty if the row does not exist. */
static enum kl_rc read_current(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__dml *d = &r->undo_table->dml;
    struct kl__undo_version current = r->current;
    struct kl_key key = {.len = (uint16_t)r->identity.len};
    memcpy(key.data, r->identity.ptr, key.len);

    enum kl_rc rc = KL_OK;
    if (d->table->n_pk > 0) {
        rc = kl__dml_find_key(d, &key, &current.seq);
    } else if (current.seq == 0) {
        rc = KL_E_NOT_FOUND;
    }
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }

    rc = kl__dml_get_row(d, current.seq, &current.bytes);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(
            u->err, KL_E_CORRUPT, "primary key entry of table %s points to a missing row", d->table->qualified.ptr);
    }
    KL_TRY(rc);
    return keep_version(u, r->undo_table, current, &r->current);
}

/* Fails, and removes the row's key from the result, if the policies hide the row from the caller. Through a foreign key
 * action, a change can affect rows that its author cannot read. */
static enum kl_rc check_visible(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    bool is_visible;
    r->is_hidden = true;
    KL_TRY(kl__undo_open(u, t, r->after.bytes.len > 0 ? r->after : r->before, t->a));
    KL_TRY(kl__undo_passes(u, t, t->rules.read_policy_filter, t->a, &is_visible));
    r->is_hidden = !is_visible;
    return is_visible ? KL_OK
                      : kl_fail(u->err, KL_E_PERMISSION_DENIED,
                            "the row is not visible under the table's row-level security policies");
}

/* Fails unless a row version passes the filter. The error names the restrictive policy that rejects it, if any. */
static enum kl_rc check_version(struct kl__undo *u, struct kl__undo_table *t, struct kl__undo_version v,
    const struct kl_policy_filter *filter, const char *operation) {
    bool passes;
    KL_TRY(kl__undo_open(u, t, v, t->a));
    KL_TRY(kl__undo_passes(u, t, filter, t->a, &passes));
    if (passes) {
        return KL_OK;
    }
    const char *policy;
    struct kl_eval ev = t->dml.ev;
    ev.row = t->a;
    KL_TRY(kl_policy_filter_find_violated(filter, &ev, &policy, u->err));
    if (policy != NULL) {
        return kl_fail(u->err, KL_E_PERMISSION_DENIED, "policy \"%s\" does not allow this %s", policy, operation);
    }
    return kl_fail(u->err, KL_E_PERMISSION_DENIED, "the table's policies do not allow this %s", operation);
}

/* Checks that the policies allow the INSERT, UPDATE or DELETE that reverts the row. The policies see the tables as they
 * are before the step. */
static enum kl_rc check_policies(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    const struct kl_plan *p = t->rules.plan;
    bool exists_now = r->current.bytes.len > 0, existed_before = r->before.bytes.len > 0;
    if (!existed_before) {
        return check_version(u, t, r->current, t->rules.delete_policy_filter, "DELETE");
    }
    if (!exists_now) {
        return check_version(u, t, r->target, p->write->insert_policy_filter, "INSERT");
    }
    KL_TRY(check_version(u, t, r->current, p->policy_filter, "UPDATE"));
    return check_version(u, t, r->target, p->write->update_policy_filter, "UPDATE");
}

/* Checks the privileges for the statement that reverts the row. It would insert all columns, or update those that
 * differ. */
static enum kl_rc check_privileges(struct kl__undo *u, struct kl__undo_row *r) {
    const struct kl_session *s = u->call->ctx->session;
    struct kl__undo_table *t = r->undo_table;
    if (r->before.bytes.len == 0) {
        return kl_auth_need_privilege(s, t->table, KL_PRIVILEGE_DELETE, KL_WHOLE_TABLE, u->err);
    }
    bool updates = r->current.bytes.len > 0;
    if (updates && t->table->n_triggers > 0) {
        return KL_OK; /* kl__undo_fire_before checks the columns, because triggers need no privileges */
    }
    if (updates) {
        KL_TRY(kl__undo_open(u, t, r->current, t->a));
        KL_TRY(kl__undo_open(u, t, r->before, t->b));
    }
    for (size_t i = 0; i < t->table->n_cols; i++) {
        if (!updates || !kl_val_same(&t->a[i], &t->b[i])) {
            KL_TRY(kl_auth_need_privilege(
                s, t->table, updates ? KL_PRIVILEGE_UPDATE : KL_PRIVILEGE_INSERT, (int)i, u->err));
        }
    }
    return KL_OK;
}

/* Fails if reverting the row would remove a document that has content, because edits do not change the row and are not
 * among the changes to undo. Returning to an earlier version of the same document is allowed. */
static enum kl_rc check_documents(struct kl__undo *u, struct kl__undo_row *r) {
    struct kl__undo_table *t = r->undo_table;
    bool updates = r->before.bytes.len > 0;
    if (!t->table->has_files || r->current.bytes.len == 0) {
        return KL_OK;
    }
    KL_TRY(kl__undo_open(u, t, r->current, t->a));
    if (updates) {
        KL_TRY(kl__undo_open(u, t, r->target, t->b));
    }
    for (size_t i = 0; i < t->table->n_cols; i++) {
        const struct kl_column *c = &t->table->cols[i];
        struct kl__document d = {t->dml.writer, t->dml.shard, &t->dml.scope, t->table->id, 0};
        int64_t earlier, bytes;
        if (c->type.id != KL_T_DOCUMENT || !kl_file_column_value_id(KL_T_DOCUMENT, &t->a[i], &d.id)) {
            continue;
        }
        if (updates && kl_file_column_value_id(KL_T_DOCUMENT, &t->b[i], &earlier) &&
            (earlier ^ d.id) >> (8 * KL_DOCUMENT_VERSION_BYTES) == 0) {
            continue;
        }
        KL_TRY(kl__document_size(&d, &bytes, u->err));
        if (bytes > KL__DOCUMENT_EMPTY_BYTES) {
            return kl_fail(u->err, KL_E_CONSTRAINT, "the document in column \"%s\" has been edited", c->name);
        }
    }
    return KL_OK;
}

/* Compares the row's current version with the versions before and after the changes to undo, and marks the row to be
 * reverted or skipped. A row that needs no change gets neither mark. */
static enum kl_rc decide_row(struct kl__undo *u, struct kl__undo_row *r) {
    bool has_policy = r->undo_table->dml.policy_state != NULL, is_untouched, is_reverted;
    if (r->before.bytes.len == 0 && r->after.bytes.len == 0 && (has_policy || !r->has_gap)) {
        return KL_OK; /* nothing to undo, because the changes inserted the row and then deleted it */
    }
    r->is_rejected = true; /* until the row has passed its checks */
    if (has_policy) {
        KL_TRY(check_visible(u, r));
    }
    KL_TRY(read_current(u, r));
    KL_TRY(kl__undo_add_columns(u, r));
    KL_TRY(compare_versions(u, r->undo_table, r->current, r->after, &is_untouched));
    KL_TRY(compare_versions(u, r->undo_table, r->current, r->before, &is_reverted));
    r->is_rejected = is_untouched && !is_reverted;

    /* A later update may have changed only columns that triggers maintain, which kl__undo_fire_before determines. */
    bool has_triggers = r->undo_table->table->n_triggers > 0;
    bool may_be_untouched = has_triggers && r->current.bytes.len > 0 && r->after.bytes.len > 0;
    if ((is_untouched || may_be_untouched) && !is_reverted) {
        r->target = r->before;
        if (kl_table_has_revoked(r->undo_table->table)) {
            KL_TRY(check_privileges(u, r));
        }
        if (has_triggers) {
            KL_TRY(kl__undo_fire_before(u, r, is_untouched));
        }
        if (has_policy) {
            KL_TRY(check_policies(u, r));
        }
        r->is_rejected = false;
        KL_TRY(check_documents(u, r));
        r->is_written = true;
    } else if (!is_untouched || r->has_gap) {
        if (is_reverted && !r->has_gap) {
            r->skipped = "the row already has its earlier values";
        } else if (r->current.bytes.len > 0) {
            r->skipped = "the row has since been changed";
        } else {
            r->skipped = "the row has since been deleted";
        }
    }
    return KL_OK;
}

/* Decides for each pending row whether it is reverted or skipped. */
static enum kl_rc decide_rows(struct kl__undo *u) {
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        struct kl_arena_mark mark = kl_arena_mark(u->scratch);
        KL_TRY(kl__undo_check_stop(u));
        if (r->is_pending) {
            r->is_pending = false;
            KL_TRY(kl__undo_skip(u, r, decide_row(u, r)));
        }
        kl_arena_rewind(u->scratch, mark);
    }
    return KL_OK;
}

/* ---- steps ---- */

/* Records the outcome of the first write that reverts the row. */
static void set_outcome(struct kl__undo_row *r) {
    if (r->outcome == NULL && r->before.bytes.len == 0) {
        r->outcome = "removed";
    } else if (r->outcome == NULL) {
        r->outcome = r->current.bytes.len == 0 ? "returned" : "restored";
    }
}

/* Returns true if a row was skipped although it might have fired AFTER triggers. */
static bool has_skipped_triggers(const struct kl__undo *u) {
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        const struct kl_table *t = r->undo_table->table;
        for (size_t i = 0; r->skipped != NULL && r->outcome == NULL && i < t->n_triggers; i++) {
            if (!(t->triggers[i].type & KL_TRIGGER_BEFORE) && !t->triggers[i].is_disabled) {
                return true;
            }
        }
    }
    return false;
}

/* Handles a write of an AFTER trigger. If the undo reverts the same row, the next step continues from the trigger's
 * version. If `is_partial` is set, a postponed row keeps that version, because it still reflects the skipped rows. */
static enum kl_rc follow_trigger(struct kl__undo *u, const struct kl_change *c, bool is_partial) {
    struct kl__undo_table *t = u->tables;
    while (t != NULL && t->id != c->table->id) {
        t = t->next;
    }
    if (t == NULL || t->rows.count == 0) {
        return KL_OK;
    }
    const struct kl__undo_version new = {.bytes = c->new_row, .seq = c->seq}; /* a tombstone has its row's identity */
    struct kl_key identity;
    KL_TRY(identify_row(u, t, new, &identity));
    struct kl__undo_row *r = kl_map_get(&t->rows, kl_key_view(&identity));
    if (r == NULL && c->op == KL_CHANGE_INSERT && t->has_reverted_rows) {
        /* The new row compensates for a reverted one, as in a ledger, or replaces it under a generated key. Keeping it
         * would count the undo twice. */
        if (is_partial) {
            kl_fail(u->err, KL_E_EXEC, "cannot undo only some rows, because triggers add rows to table %s",
                t->table->qualified.ptr);
            kl_err_hint(u->err, "Undo the later changes first, or revert the rows with ordinary statements.");
            return KL_E_EXEC;
        }
        KL_TRY(find_row(u, t, new, &r));
    }
    if (r == NULL) {
        return KL_OK;
    }
    r->may_retry = false;
    if (r->outcome == NULL && !r->is_pending) {
        return KL_OK;
    }

    r->is_pending = r->outcome != NULL || !is_partial;
    r->skipped = r->is_pending ? NULL : "a trigger has changed the row";
    if (r->is_pending) {
        set_outcome(r);
        r->current = r->after = c->op == KL_CHANGE_DELETE ? (struct kl__undo_version){0} : new;
    }
    return KL_OK;
}

/* Reverts the pending rows and fires their triggers. Leaves the rows for the next step pending. */
static enum kl_rc run_step(struct kl__undo *u) {
    const struct kl__context *ctx = u->call->ctx;
    struct kl__writer *w = u->writer;
    KL_TRY(kl__quota_begin(w, ctx->session, KL__QUOTA_UNDO, ctx->until.cancelled, u->err));
    KL_TRY(decide_rows(u));
    KL_TRY(kl__undo_postpone_rows(u));
    KL_TRY(kl__undo_write_rows(u));
    KL_TRY(kl__undo_note_returned_keys(u));
    size_t n_own_changes = w->n_changes;
    KL_TRY(kl__undo_fire_after(u));

    /* Updates of primary keys are never postponed, so later steps need no groups. */
    for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        if (r->is_written) {
            set_outcome(r);
        }
        r->undo_table->has_reverted_rows |= r->is_written || r->is_pending;
        r->is_written = false;
        r->may_retry &= r->group == NULL && r->outcome == NULL;
        r->group = r->moved_to = NULL;
    }
    bool is_partial = has_skipped_triggers(u);
    for (size_t i = n_own_changes; i < w->n_changes; i++) {
        KL_TRY(kl__undo_check_stop(u));
        KL_TRY(follow_trigger(u, &w->changes[i], is_partial));
        kl_arena_reset(u->scratch);
    }
    return KL_OK;
}

/* Runs steps until every pending row is reverted or skipped. */
static enum kl_rc run_steps(struct kl__undo *u) {
    for (unsigned step = 1;; step++) {
        KL_TRY(run_step(u));
        const struct kl__undo_row *r = u->rows;
        while (r != NULL && !r->is_pending) {
            r = r->next;
        }
        if (r == NULL) {
            return KL_OK;
        }
        if (step == STEPS_MAX) {
            kl_fail(u->err, KL_E_EXEC, "triggers still change the reverted rows of table %s after %d attempts",
                r->undo_table->table->qualified.ptr, STEPS_MAX);
            kl_err_hint(u->err, "Use SHOW CHANGE, and revert the rows with ordinary statements.");
            return KL_E_EXEC;
        }
        kl__undo_refresh_policies(u);
    }
}

static size_t count_reverted(const struct kl__undo *u) {
    size_t n = 0;
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        n += r->outcome != NULL;
    }
    return n;
}

/* Reverts or skips every gathered row. A policy often accepts the rows of a cascade only once their parent or a
 * membership has returned, so they are tried again as long as that reverts more rows. */
static enum kl_rc revert_rows(struct kl__undo *u) {
    for (struct kl__undo_table *t = u->tables; t != NULL; t = t->next) {
        if (t->rows.count > 0 && t->table->n_pk == 0) {
            KL_TRY(find_keyless_rows(u, t));
        }
    }

    for (size_t attempt = 1, n_reverted = 0;; attempt++) {
        KL_TRY(run_steps(u));
        bool is_last = attempt == STEPS_MAX || count_reverted(u) == n_reverted, is_incomplete;
        KL_TRY(kl__undo_find_rejected_children(u, is_last, &is_incomplete));
        if (is_last || !is_incomplete) {
            return KL_OK;
        }

        n_reverted = count_reverted(u);
        for (struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
            if (r->may_retry) {
                r->is_pending = true;
                r->may_retry = r->is_rejected = false;
                r->skipped = NULL;
            }
        }
        kl__undo_refresh_policies(u);
    }
}

/* Handles the changes whose cascades could not be reverted. UNDO ALL adds them to `kept` and must start again, so that
 * an agent cannot protect its other changes with one deletion. */
static enum kl_rc keep_blocked_changes(struct kl__undo *u, struct kept_changes *kept) {
    for (const struct kl__undo_change *c = u->change; c != NULL; c = c->next) {
        if (c->obstacle == NULL) {
            continue;
        }
        long long id = c->record.id;
        if (u->call->plan->change != 0) {
            kl_fail(u->err, KL_E_EXEC, "cannot undo change %lld: %s", id, c->obstacle);
            kl_err_hint(u->err,
                "Nothing was changed. Let an administrator undo it if you lack a permission. Otherwise, "
                "restore a backup, or write the rows of SHOW CHANGE again.");
            return KL_E_EXEC;
        }

        struct kept_change *k = KL_ARENA_NEW(&kept->arena, struct kept_change);
        const char *detail = kl_arena_printf(&kept->arena, "change %lld: %s", id, c->obstacle);
        KL_TRY_ALLOC(k != NULL && detail != NULL, u->err);
        *k = (struct kept_change){kept->first, id, detail};
        kept->first = k;
        kl_map_put(&kept->by_id, kl_slice(&k->id, sizeof(k->id)), k);
    }
    return KL_OK;
}

/* ---- undo markers and the result ---- */

/* Marks a change as undone if at least one of its rows was not skipped. */
static enum kl_rc mark_changes(struct kl__undo *u) {
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        for (struct kl__undo_step *s = r->skipped == NULL || r->outcome != NULL ? r->steps : NULL; s != NULL;
             s = s->next) {
            struct kl__undo_change *c = s->change;
            if (!c->is_marked) {
                KL_TRY(kl__journal_mark_undo(u->writer, u->call->ctx->session, &c->scope, c->record.id, u->err));
            }
            c->is_marked = true;
        }
    }
    return KL_OK;
}

static enum kl_rc send_outcome(
    struct kl__undo *u, const struct kl_table *t, struct kl_slice key, const char *outcome, const char *detail) {
    const struct kl_val cells[] = {kl__undo_cell(KL_T_TEXT, t != NULL ? t->qualified : KL_SLICE_NONE),
        kl__undo_cell(KL_T_JSON, key), kl_val_text(kl_slice_str(outcome)),
        kl__undo_cell(KL_T_TEXT, kl_slice_str(detail))};
    return u->call->to->row(u->call->to, cells, u->err);
}

/* Sends one result row for each reverted or skipped row, and one summary row for each table or change whose rows were
 * skipped as a group. */
static enum kl_rc send_outcomes(struct kl__undo *u, const struct kept_changes *kept) {
    uint64_t n = 0;
    size_t key_bytes = 0;
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        const char *outcome = r->outcome;
        const char *detail = r->is_modified ? "a trigger has modified the earlier values" : "";
        if (r->has_gap) {
            detail = "reverted only to an intervening edit; earlier changes are kept";
        }
        if (r->skipped != NULL || outcome != NULL) {
            key_bytes += r->is_hidden ? 0 : r->key.len;
            struct kl_slice key = key_bytes <= KEYS_BYTES && !r->is_hidden ? r->key : KL_SLICE_NONE;
            if (r->skipped != NULL) { /* this includes a reverted row that keeps a later write of a trigger */
                outcome = "skipped";
                detail = r->skipped;
            }
            KL_TRY(send_outcome(u, r->undo_table->table, key, outcome, detail));
            n++;
        }
    }
    for (const struct kl__undo_table *t = u->tables; t != NULL; t = t->next) {
        if (t->n_skipped > 0) {
            const char *reason = t->skip_reason != NULL ? t->skip_reason : "ALTER TABLE has since rewritten all rows";
            const char *detail =
                kl_arena_printf(&u->arena, "%llu row(s): %s", (unsigned long long)t->n_skipped, reason);
            KL_TRY_ALLOC(detail != NULL, u->err);
            KL_TRY(send_outcome(u, t->table, KL_SLICE_NONE, "skipped", detail));
            n++;
        }
    }
    for (const struct kept_change *k = kept->first; k != NULL; k = k->next) {
        KL_TRY(send_outcome(u, NULL, KL_SLICE_NONE, "skipped", k->detail));
        n++;
    }
    u->call->to->end(u->call->to, n);
    return KL_OK;
}

/* Reverts the changes that are not kept. If it must keep more of them, rolls back and sets *ret_again. */
static enum kl_rc attempt_undo(struct kl__undo *u, struct kept_changes *kept, bool *ret_again) {
    const struct kept_change *known = kept->first;
    KL_TRY(kl__undo_each_change(u, gather_change));

    struct kl__savepoint start = kl__workspace_save(u->ws);
    enum kl_rc rc = revert_rows(u);
    if (rc == KL_OK) {
        rc = keep_blocked_changes(u, kept);
    }
    if (rc == KL_OK && kept->first != known) {
        kl__workspace_leave(u->ws);
        kl__workspace_restore(u->ws, &start);
        kl__workspace_enter(u->ws);
        *ret_again = true;
        return kl_deadline_check(&u->call->ctx->until, u->err);
    }
    kl__workspace_forget(u->ws, &start);
    KL_TRY(rc);

    KL_TRY(kl__allowance_reserve(u->call->ctx->session->allowance, u->writer->n_changes, u->err));
    if (u->writer->n_changes > 0) {
        KL_TRY(mark_changes(u));
    }
    return send_outcomes(u, kept);
}

enum kl_rc kl__undo(
    const struct kl__undo_call *call, struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    struct kept_changes kept = {0};
    kl_arena_init(&kept.arena, ARENA_BYTES);
    kept.arena.charge = w->scratch.charge;
    call->ctx->steps = kl_steps_with_deadline(call->ctx->until);

    enum kl_rc rc = KL_OK;
    for (bool again = true; rc == KL_OK && again;) {
        struct kl__undo u = {.call = call,
            .cat = w->cat,
            .ws = ws,
            .writer = w,
            .scratch = &w->scratch,
            .kept = &kept.by_id,
            .err = err};
        u.last_row = &u.rows;
        kl_arena_init(&u.arena, ARENA_BYTES);
        u.arena.charge = w->scratch.charge;
        again = false;
        rc = attempt_undo(&u, &kept, &again);
        kl__undo_deinit(&u);
        kl_arena_reset(&w->scratch);
    }

    if (rc != KL_OK && err->mark == KL_MARK_MEMORY) {
        kl_err_hint(err,
            "Undo fewer changes at a time, starting with the newest. UNDO ALL BY TOKEN .. SINCE accepts a timestamp.");
    }
    kl_map_deinit(&kept.by_id);
    kl_arena_deinit(&kept.arena);
    return rc;
}

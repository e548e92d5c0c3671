/* Fires triggers for the rows of an UNDO, as for the INSERT, UPDATE or DELETE that would revert each row.
 * Such an UPDATE assigns the columns that differ. Runs in the query pool. */
#include "auth/privilege.h"
#include "catalog/index.h"
#include "modules/undo/internal.h"
#include "sql/bind/routine/routine.h"
#include "txn/dml/trigger_queue.h"

/* Returns the triggers that an event fires, which are compiled once for each statement. `assigned` has a flag for each
 * column, and is NULL unless the event is an UPDATE. */
static enum kl_rc find_triggers(struct kl__undo *u, struct kl__undo_table *t, enum kl_trigger_type type,
    const bool *assigned, const struct kl__undo_triggers **ret) {
    uint16_t key[1 + KL_ROW_MAX_COLS] = {type}, *columns = key + 1;
    struct kl_trigger_event event = {t->table, type, columns, 0};
    for (size_t i = 0; assigned != NULL && i < t->table->n_cols; i++) {
        if (assigned[i]) {
            columns[event.n_columns++] = (uint16_t)i;
        }
    }
    struct kl_slice name = kl_slice(key, (1 + event.n_columns) * sizeof(*key));
    *ret = kl_map_get(&t->triggers, name);
    if (*ret != NULL) {
        return KL_OK;
    }

    struct kl__undo_triggers *found = KL_ARENA_NEW(&u->arena, struct kl__undo_triggers);
    name = kl_arena_dup(&u->arena, name);
    event.columns = columns = KL_ARENA_ARRAY(&u->arena, uint16_t, event.n_columns + 1);
    KL_TRY_ALLOC(found != NULL && name.ptr != NULL && columns != NULL, u->err);
    memcpy(columns, key + 1, event.n_columns * sizeof(*key));
    *found = (struct kl__undo_triggers){.type = type, .columns = columns, .n_columns = event.n_columns};
    struct kl_sql_budget budget = {.until = u->call->ctx->until};
    const struct kl_sql_ctx ctx = {.cat = u->writer->cat, .session = u->call->ctx->session, .budget = &budget};
    KL_TRY(kl_sql_bind_triggers(&ctx, &event, &u->arena, &found->before, &found->after, u->err));
    kl_map_put(&t->triggers, name, found);
    *ret = found;
    return KL_OK;
}

/* Decodes the row's current and target versions into the table's scratch arrays, as OLD and NEW. */
static enum kl_rc open_versions(struct kl__undo *u, const struct kl__undo_row *r, struct kl_trigger_row *ret) {
    struct kl__undo_table *t = r->undo_table;
    *ret = (struct kl_trigger_row){0};
    if (r->current.bytes.len > 0) {
        ret->old_values = t->a;
        KL_TRY(kl__undo_open(u, t, r->current, t->a));
    }
    if (r->target.bytes.len > 0) {
        ret->new_values = t->b;
        KL_TRY(kl__undo_open(u, t, r->target, t->b));
    }
    return KL_OK;
}

/* ---- BEFORE triggers ---- */

/* Fires the BEFORE UPDATE triggers, and checks the columns that the undo must not assign: those that were changed
 * later, and those that the caller may not update. They enter the triggers with their current values. The update is
 * allowed if the triggers replace all of them, as for updated_at, because any other update would do so too.
 * A later change of a string is never exempt, because a trigger may have derived its value from the user's input. */
static enum kl_rc fire_before_update(struct kl__undo *u, struct kl__undo_row *r, struct kl_trigger_row *row) {
    struct kl__undo_table *t = r->undo_table;
    const struct kl_session *s = u->call->ctx->session;
    const struct kl_val *current = row->old_values;
    bool assigned[KL_ROW_MAX_COLS] = {0}, edited[KL_ROW_MAX_COLS] = {0}, denied[KL_ROW_MAX_COLS] = {0};
    bool fires = r->target.bytes.len == 0;
    struct kl_val *after = KL_ARENA_ARRAY(u->scratch, struct kl_val, t->table->n_cols + 1);
    KL_TRY_ALLOC(after != NULL, u->err);
    KL_TRY(kl__undo_open(u, t, r->after, after));

    for (size_t i = 0; i < t->table->n_cols; i++) {
        bool is_generated = t->table->cols[i].def.kind == KL_DEFAULT_GENERATED;
        edited[i] = !is_generated && !kl_val_same(&current[i], &after[i]);
        if (!is_generated && !edited[i] && !kl_val_same(&current[i], &row->new_values[i])) {
            denied[i] = kl_auth_need_privilege(s, t->table, KL_PRIVILEGE_UPDATE, (int)i, u->err) != KL_OK;
            kl_err_clear(u->err);
            assigned[i] = !denied[i];
        }
        if (!assigned[i]) {
            row->new_values[i] = current[i];
        }
        fires |= assigned[i];
    }
    KL_TRY(find_triggers(u, t, KL_TRIGGER_UPDATE, assigned, &r->triggers));
    if (fires) {
        KL_TRY(kl_sql_fire_triggers(r->triggers->before, t->table, &t->dml.ev, row, u->err));
    }

    for (size_t i = 0; i < t->table->n_cols; i++) {
        bool may_hold_input = edited[i] && kl_type_is_varlen(t->table->cols[i].type.id);
        if (may_hold_input || ((edited[i] || denied[i]) && kl_val_same(&current[i], &row->new_values[i]))) {
            return edited[i] ? kl_fail(u->err, KL_E_CONSTRAINT, "the row has since been changed")
                             : kl_auth_need_privilege(s, t->table, KL_PRIVILEGE_UPDATE, (int)i, u->err);
        }
    }
    row->is_skipped |= !row->is_changed;
    return KL_OK;
}

/* Replaces r->target with the values that the triggers have returned. */
static enum kl_rc set_target(struct kl__undo *u, struct kl__undo_row *r, struct kl_val *vals) {
    struct kl__dml *d = &r->undo_table->dml;
    KL_TRY(kl__dml_finish_row(d, NULL, vals));
    if (d->table->n_pk > 0) {
        struct kl_key key;
        KL_TRY(kl__dml_key(d, vals, &key));
        if (!kl_slice_eq(kl_key_view(&key), r->identity)) {
            return kl_fail(u->err, KL_E_CONSTRAINT, "a trigger would give the row another primary key");
        }
    }

    /* Report replaced values, except for the timestamps and counters that any update changes. */
    struct kl_val *earlier = r->undo_table->a;
    KL_TRY(kl__undo_open(u, r->undo_table, r->before, earlier));
    for (size_t i = 0; i < d->table->n_cols; i++) {
        const struct kl_column *c = &d->table->cols[i];
        r->is_modified |= c->def.kind != KL_DEFAULT_GENERATED &&
                          (r->current.bytes.len == 0 || kl_type_is_varlen(c->type.id)) &&
                          !kl_val_same(&earlier[i], &vals[i]);
    }

    struct kl_row_head head;
    struct kl__undo_version target = r->target;
    KL_TRY(kl__undo_load(u, r->undo_table, &target));
    KL_TRY(kl_row_head(target.bytes, target.seq, &head));
    head.schema_version = d->table->version;
    kl_buf_clear(&u->writer->row);
    KL_TRY(kl_row_encode(d->table->layout, &head, vals, &u->writer->row, u->err));
    r->target.bytes = kl_arena_dup(&u->arena, kl_buf_view(&u->writer->row));
    return r->target.bytes.ptr != NULL ? KL_OK : kl_fail_memory(u->err);
}

enum kl_rc kl__undo_fire_before(struct kl__undo *u, struct kl__undo_row *r, bool is_untouched) {
    struct kl__undo_table *t = r->undo_table;
    struct kl_trigger_row row;
    KL_TRY(open_versions(u, r, &row));
    if (row.new_values == NULL && !is_untouched) {
        /* An update that assigns nothing shows whether the row differs only in columns that triggers maintain. */
        memcpy(t->b, t->a, t->table->n_cols * sizeof(*t->b));
        KL_TRY(fire_before_update(u, r, &(struct kl_trigger_row){.old_values = t->a, .new_values = t->b}));
    }

    if (row.old_values != NULL && row.new_values != NULL) {
        KL_TRY(fire_before_update(u, r, &row));
    } else {
        KL_TRY(find_triggers(u, t, row.old_values != NULL ? KL_TRIGGER_DELETE : KL_TRIGGER_INSERT, NULL, &r->triggers));

        /* An administrator recovers a deleted row exactly. Its triggers would, for example, record a new author. */
        const struct kl_session *s = u->call->ctx->session;
        if (row.old_values != NULL || !kl_role_is_admin(s->role) || s->agent != NULL) {
            KL_TRY(kl_sql_fire_triggers(r->triggers->before, t->table, &t->dml.ev, &row, u->err));
        }
    }
    if (row.is_skipped) {
        return kl_fail(u->err, KL_E_CONSTRAINT, "a trigger has discarded the write");
    }
    return row.new_values != NULL ? set_target(u, r, row.new_values) : KL_OK;
}

/* ---- AFTER triggers ---- */

static bool fires_after(const struct kl__undo_row *r) {
    return r->is_written && r->triggers != NULL && r->triggers->after != NULL;
}

/* Sets *ret to true if the constraints of other rows may depend on this row's write, because it adds or removes a
 * referenced key, or removes a unique value or a reference. */
static enum kl_rc affects_keys(struct kl__undo *u, const struct kl__undo_row *r, bool *ret) {
    const struct kl_table *t = r->undo_table->table;
    struct kl_trigger_row row;
    KL_TRY(open_versions(u, r, &row));
    if (row.old_values == NULL || row.new_values == NULL) {
        *ret = row.new_values == NULL || t->n_children > 0;
        return KL_OK;
    }

    *ret = false;
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *ix = &t->indexes[i];
        for (size_t k = 0; ix->unique && k < ix->n_cols; k++) {
            *ret |=
                kl_index_is_computed(ix) || !kl_val_same(&row.old_values[ix->cols[k]], &row.new_values[ix->cols[k]]);
        }
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        struct kl_reference ref;
        KL_TRY(kl_cat_reference(u->cat, r->undo_table->table, &t->foreign_keys[i], &ref, u->err));
        for (size_t k = 0; k < ref.key->n_cols; k++) {
            *ret |= !kl_val_same(&row.old_values[ref.cols[k]], &row.new_values[ref.cols[k]]);
        }
    }
    return KL_OK;
}

/* Ranks a write by how likely it is to be the cause of others. Triggers usually update counters for inserted and
 * deleted rows, and a counter can have triggers of its own. */
static int precedence(const struct kl__undo_row *r) {
    return fires_after(r) ? 1 + (r->triggers->type != KL_TRIGGER_UPDATE) : 0;
}

enum kl_rc kl__undo_postpone_rows(struct kl__undo *u) {
    int highest = 0;
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        highest = KL_MAX(highest, precedence(r));
    }
    for (struct kl__undo_row *r = u->rows; highest > 0 && r != NULL; r = r->next) {
        KL_TRY(kl__undo_check_stop(u));
        if (r->is_written && precedence(r) < highest && r->group == NULL) {
            KL_TRY(kl__undo_skip(u, r, affects_keys(u, r, &r->is_written)));
            r->is_pending = !r->is_written && r->skipped == NULL;
            kl_arena_reset(u->scratch);
        }
    }
    return KL_OK;
}

/* Queues the row-level and then the statement-level triggers for the written rows of one table. */
static enum kl_rc queue_table(struct kl__undo *u, struct kl__undo_table *t) {
    /* t->dml itself has no triggers, because write_rows.c may roll back its writes. */
    struct kl__dml d = t->dml;
    bool assigned[KL_ROW_MAX_COLS] = {0};
    for (const struct kl__undo_row *r = u->rows; r != NULL; r = r->next) {
        KL_TRY(kl__undo_check_stop(u));
        if (r->undo_table != t || !fires_after(r)) {
            continue;
        }
        if (r->triggers->type == KL_TRIGGER_INSERT) {
            d.after_insert = r->triggers->after;
        } else if (r->triggers->type == KL_TRIGGER_DELETE) {
            d.after_delete = r->triggers->after;
        } else {
            d.after_update = r->triggers->after;
        }
        for (size_t i = 0; i < r->triggers->n_columns; i++) {
            assigned[r->triggers->columns[i]] = true;
        }
        struct kl_trigger_row row;
        KL_TRY(open_versions(u, r, &row));
        KL_TRY(kl__triggers_queue_row(&d, row.old_values, row.new_values));
        kl_arena_reset(u->scratch);
    }

    if (d.after_update != NULL) {
        const struct kl__undo_triggers *of_all_rows;
        KL_TRY(find_triggers(u, t, KL_TRIGGER_UPDATE, assigned, &of_all_rows));
        d.after_update = of_all_rows->after;
    }
    return kl__triggers_queue_statement(&d);
}

enum kl_rc kl__undo_fire_after(struct kl__undo *u) {
    for (struct kl__undo_table *t = u->tables; t != NULL; t = t->next) {
        if (t->triggers.count > 0) {
            KL_TRY(queue_table(u, t));
        }
    }

    struct kl__context *ctx = u->call->ctx;
    const struct kl_session *caller = ctx->session;
    struct kl_session session = *caller;
    session.cause = KL_CAUSE_UNDO;
    ctx->session = &session;
    enum kl_rc rc = u->call->fire_triggers(u->call, u->err);
    ctx->session = caller;
    return rc;
}

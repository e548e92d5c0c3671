/* SHOW CHANGE: lists the old and new rows of one change, with the current columns of their tables.
 *
 * The current SELECT policies are applied to each of the two versions. A hidden version is shown as NULL, and a row
 * with no visible version is omitted. A table whose written rows the history lacks, or may lack, gets one row with the
 * operation "unknown". */
#include "modules/undo/internal.h"

#define ARENA_BYTES ((size_t)256 << 20)

struct show_state {
    struct kl__undo undo;
    const struct kl__change_record *change;
    struct kl_map omitted; /* has the names of the tables that were reported as unknown */
    uint64_t n_rows;
};

/* Formats a row version and its primary key as JSON. Leaves *key and *row unchanged if the version does not exist, no
 * longer fits the table's types, or is hidden by a policy. */
static enum kl_rc version_json(struct kl__undo *u, struct kl__undo_table *t, struct kl__undo_version v,
    struct kl_slice *key, struct kl_slice *row) {
    bool is_visible = v.bytes.len > 0;
    enum kl_rc rc = is_visible ? kl__undo_open(u, t, v, t->a) : KL_OK;
    if (rc == KL_E_TYPE) {
        kl_err_clear(u->err);
        return KL_OK;
    }
    KL_TRY(rc);
    if (is_visible) {
        KL_TRY(kl__undo_passes(u, t, t->rules.read_policy_filter, t->a, &is_visible));
    }
    if (!is_visible) {
        return KL_OK;
    }
    KL_TRY(kl__undo_json(u, t->table, t->a, true, u->scratch, key));
    return kl__undo_json(u, t->table, t->a, false, u->scratch, row);
}

/* Sends the row with the operation "unknown" for a table, unless the result has it. */
static enum kl_rc show_unknown(struct show_state *s, const struct kl_table *t) {
    if (kl_map_get(&s->omitted, t->qualified) != NULL) {
        return KL_OK;
    }
    const struct kl_val none = kl_val_null(KL_T_JSON);
    const struct kl_val cells[] = {kl_val_text(t->qualified), none, kl_val_text(KL_S("unknown")), none, none};
    kl_map_put(&s->omitted, t->qualified, s);
    s->n_rows++;
    return s->undo.call->to->row(s->undo.call->to, cells, s->undo.err);
}

/* Reports the tables to which the row may have cascaded without history. */
static enum kl_rc show_omitted(struct show_state *s, const struct kl__change_row *row) {
    struct kl__undo *u = &s->undo;
    struct kl_referencing by = {0};
    while (row->table->n_children > 0 && kl_cat_next_referencing(u->cat, row->table, &by)) {
        bool is_omitted = false;
        if (kl_map_get(&s->omitted, by.child->qualified) == NULL) {
            KL_TRY(kl__undo_omits_cascade(u, s->change, row, &by, &is_omitted));
        }
        if (is_omitted) {
            KL_TRY(show_unknown(s, by.child));
        }
    }
    return KL_OK;
}

/* Sends one row of the change to the result, unless the caller can see neither of its versions. */
static enum kl_rc show_row(void *ctx, const struct kl__change_row *row, struct kl_err *err) {
    struct show_state *s = ctx;
    struct kl__undo *u = &s->undo;
    struct kl__undo_table *t;
    struct kl_slice key = KL_SLICE_NONE, before = KL_SLICE_NONE, after = KL_SLICE_NONE;
    KL_TRY(kl__undo_check_stop(u));
    KL_TRY(kl__undo_table(u, row->table->id, &t));
    if (t->skip_reason != NULL) {
        return KL_OK;
    }
    kl_arena_reset(u->scratch);
    KL_TRY(version_json(u, t, kl__undo_before(row), &key, &before));
    KL_TRY(version_json(u, t, kl__undo_after(row), &key, &after));
    if (before.len == 0 && after.len == 0) {
        return KL_OK;
    }
    const char *operation = "delete";
    if (row->op == KL_CHANGE_INSERT) {
        operation = "insert";
    } else if (row->op == KL_CHANGE_UPDATE) {
        operation = "update";
    }
    const struct kl_val cells[] = {kl_val_text(t->table->qualified), kl__undo_cell(KL_T_JSON, key),
        kl_val_text(kl_slice_str(operation)), kl__undo_cell(KL_T_JSON, before), kl__undo_cell(KL_T_JSON, after)};
    s->n_rows++;
    KL_TRY(u->call->to->row(u->call->to, cells, err));
    return show_omitted(s, row);
}

static enum kl_rc show_rows(struct kl__undo *u, struct kl__history_reader *h, const struct kl__change_record *c) {
    struct show_state *s = KL_CONTAINER_OF(u, struct show_state, undo);
    s->change = c;
    KL_TRY(kl__change_rows(h, c, show_row, s, u->err));
    for (size_t i = 0; i < c->n_others; i++) {
        const struct kl_table *t = kl_cat_table_by_id(u->cat, c->others[i].id);
        if (kl__undo_lacks_table(t, &c->others[i])) {
            KL_TRY(show_unknown(s, t));
        }
    }
    return KL_OK;
}

enum kl_rc kl__show_change(const struct kl__undo_call *call, struct kl_err *err) {
    /* The catalog is acquired after the snapshot, so that it has the schema version of every row in the snapshot. */
    struct kl_cat *cat = kl_catalog_acquire(call->engine->options.catalog);
    struct kl_arena scratch;
    struct show_state s = {.undo = {.call = call, .cat = cat, .scratch = &scratch, .err = err}};
    kl_arena_init(&s.undo.arena, ARENA_BYTES);
    kl_arena_init(&scratch, ARENA_BYTES);
    call->ctx->steps = kl_steps_with_deadline(call->ctx->until);
    enum kl_rc rc = kl__undo_each_change(&s.undo, show_rows);
    if (rc == KL_OK) {
        call->to->end(call->to, s.n_rows);
    }
    kl_map_deinit(&s.omitted);
    kl__undo_deinit(&s.undo);
    kl_arena_deinit(&scratch);
    kl_cat_release(cat);
    return rc;
}

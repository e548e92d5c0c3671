/* Encodes proposed table definitions, and checks rows and writes against them; see proposal.h. */
#include "txn/dml/proposal.h"
#include "catalog/compare.h"
#include "catalog/domain.h"
#include "catalog/reference.h"
#include "sql/bind/bind.h"
#include "sql/bind/stored_columns.h"
#include "storage/jobs/tasks.h"

#include <stdlib.h>

#define SCRATCH_BYTES ((size_t)64 << 20) /* memory limit for one decoded row and the CHECK expressions */

/* ---- encoding ---- */

static enum kl_rc put_table(const struct kl_table *t, struct kl_buf *out, struct kl_err *err) {
    kl_auto_buf record = {0};
    KL_TRY(kl_table_encode(t, &record, err));
    kl_buf_le32(out, t->id);
    kl_buf_lstr(out, kl_buf_view(&record));
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

static enum kl_rc read_table(struct kl_reader *r, struct kl_table **ret, struct kl_err *err) {
    uint32_t id = kl_read_le32(r);
    return kl_table_decode(id, kl_read_lstr(r), ret, err);
}

enum kl_rc kl__proposal_encode(
    const struct kl_table *committed, const struct kl_cat *draft, struct kl_buf *out, struct kl_err *err) {
    struct kl_table *t = kl_cat_table_by_id(draft, committed->id);
    kl_buf_le32(out, committed->version);
    KL_TRY(put_table(t, out, err));
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        struct kl_reference r;
        KL_TRY(kl_cat_reference(draft, t, &t->foreign_keys[i], &r, err));
        KL_TRY(put_table(r.parent, out, err));
    }
    return KL_OK;
}

bool kl__key_is_enforced(const struct kl_table *committed, const struct kl_foreign_key *key) {
    const struct kl_foreign_key *known =
        committed != NULL ? kl_table_foreign_key(committed, kl_slice_str(key->name)) : NULL;
    return known != NULL && known->n_cols == key->n_cols && strcmp(known->parent.name, key->parent.name) == 0 &&
           strcmp(known->parent.ns, key->parent.ns) == 0 &&
           memcmp(known->column_ids, key->column_ids, sizeof(key->column_ids)) == 0 &&
           memcmp(known->parent_column_ids, key->parent_column_ids, sizeof(key->column_ids)) == 0;
}

static uint64_t checked_column_id(const struct kl_table *t, size_t i) {
    const struct kl_column *c = kl_domain_checked_column(t, i);
    return c != NULL ? c->id : UINT64_MAX;
}

/* Returns true if all rows of the committed table t are known to satisfy a constraint of `proposed`. */
static bool has_check(const struct kl_table *t, const struct kl_table *proposed, const struct kl_check *check) {
    for (size_t i = 0; i < kl_table_n_conditions(t); i++) {
        if (!t->checks[i].not_valid && strcmp(t->checks[i].expr, check->expr) == 0 &&
            strcmp(t->checks[i].name, check->name) == 0 &&
            checked_column_id(t, i) == checked_column_id(proposed, (size_t)(check - proposed->checks))) {
            return true;
        }
    }
    return false;
}

/* Returns true if the table's earlier columns have kept their names, so that the same text is the same condition. */
static bool has_same_columns(const struct kl__proposal *p) {
    for (size_t i = 0; i < p->table->n_cols; i++) {
        int old = kl_table_col(p->committed, kl_slice_str(p->table->cols[i].name));
        if (old >= 0 && p->committed->cols[old].id != p->table->cols[i].id) {
            return false;
        }
    }
    return true;
}

enum kl_rc kl__proposal_check_functions(
    const struct kl_table *committed, const struct kl_cat *cat, const struct kl_cat *draft, struct kl_err *err) {
    if (!kl_cat_functions_differ(cat, draft)) {
        return KL_OK;
    }
    const struct kl_stored_ctx no_functions = {.time = KL_TIME_DEFAULTS};
    const struct kl_table *t = kl_cat_table_by_id(draft, committed->id);
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    kl_arena_init(&arena, SCRATCH_BYTES);
    for (const struct kl_check *c = t->checks; c < t->checks + t->n_checks; c++) {
        struct kl_expr *e;
        if (!c->not_valid && !has_check(committed, t, c) &&
            kl_sql_bind_check(no_functions, t, kl_slice_str(c->expr), &arena, &e, err) != KL_OK) {
            kl_fail(err, KL_E_UNSUPPORTED,
                "with several groups, a transaction that changes functions cannot add check constraint \"%s\"",
                c->name);
            kl_err_hint(err, "Commit the functions first.");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Binds the constraints that the committed table does not guarantee. */
static enum kl_rc bind_constraints(struct kl__proposal *p, const struct kl_cat *cat, struct kl_err *err) {
    const struct kl_stored_ctx ctx = {.time = KL_TIME_DEFAULTS, .cat = cat};
    struct kl_table *t = p->table;
    p->checks = kl_xcalloc(kl_table_n_conditions(t) + 1, sizeof(*p->checks));
    for (size_t i = 0; i < kl_table_n_conditions(t); i++) {
        if (!t->checks[i].not_valid && (!has_check(p->committed, t, &t->checks[i]) || !has_same_columns(p))) {
            KL_TRY(kl_sql_bind_table_check(ctx, t, i, &p->arena, &p->checks[i], err));
        }
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        const struct kl_foreign_key *key = &t->foreign_keys[i];
        bool is_valid = kl__key_is_enforced(p->committed, key) &&
                        !kl_table_foreign_key(p->committed, kl_slice_str(key->name))->rules.not_valid;
        if (!is_valid && !key->rules.not_valid && !kl_reference_link(t, p->parents[i], key, &p->keys[p->n_keys++])) {
            return kl_fail(err, KL_E_CORRUPT, "foreign key \"%s\" references a missing key", key->name);
        }
    }
    return KL_OK;
}

enum kl_rc kl__proposals_decode(
    const struct kl_cat *cat, struct kl_slice input, struct kl__proposal **list, struct kl_err *err) {
    struct kl_reader r;
    for (kl_reader_init(&r, input); r.ptr != r.end;) {
        struct kl__proposal *p = kl_xcalloc(1, sizeof(*p));
        kl_arena_init(&p->arena, SCRATCH_BYTES);
        uint32_t version = kl_read_le32(&r);
        enum kl_rc rc = read_table(&r, &p->table, err);
        for (size_t i = 0; rc == KL_OK && i < p->table->n_foreign_keys; i++) {
            rc = read_table(&r, &p->parents[i], err);
        }
        struct kl_table *committed = rc == KL_OK ? kl_cat_table_by_id(cat, p->table->id) : NULL;
        if (committed == NULL || committed->version != version) {
            kl__proposals_free(p);
            KL_TRY(rc);
            continue;
        }
        kl_table_ref(committed);
        p->committed = committed;
        p->next = *list;
        *list = p;
        KL_TRY(bind_constraints(p, cat, err));
    }
    return KL_OK;
}

void kl__proposals_free(struct kl__proposal *list) {
    for (struct kl__proposal *p = list, *next; p != NULL; p = next) {
        next = p->next;
        for (size_t i = 0; i < KL_LEN(p->parents); i++) {
            kl_table_unref(p->parents[i]);
        }
        kl_table_unref(p->table);
        kl_table_unref(p->committed);
        kl_arena_deinit(&p->arena);
        free(p->checks);
        free(p);
    }
}

/* ---- rows ---- */

/* Returns true if the row predates a column, and a type change has discarded the value that such rows had. */
static bool has_lost_value(const struct kl_table *t, const struct kl_row_view *row, size_t col) {
    const struct kl_table_version *first = t->versions;
    while (first->from_current[col] < 0) {
        first++;
    }
    return row->head.schema_version < first->version && t->cols[col].missing.null &&
           !first->cols[first->from_current[col]].missing.null;
}

enum kl_rc kl__check_definition(const struct kl_table *t, struct kl_expr *const *checks, const struct kl_row_view *row,
    struct kl_slice user, struct kl_arena *arena, struct kl_err *err) {
    struct kl_val *vals = KL_ARENA_ARRAY(arena, struct kl_val, t->n_cols + 1), ok;
    KL_TRY_ALLOC(vals != NULL, err);
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *c = &t->cols[i];
        if (kl_table_get(t, row, (unsigned)i, arena, &vals[i]) != KL_OK ||
            (vals[i].null && has_lost_value(t, row, i)) || kl_column_fit(c->type, arena, &vals[i], NULL) != KL_OK) {
            return kl_fail(err, KL_E_CONSTRAINT,
                "column \"%s\" of table \"%s\" cannot be converted to its new type: a value does not fit", c->name,
                t->qualified.ptr);
        }
        if (vals[i].null && !c->nullable) {
            kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_NOT_NULL_VIOLATION,
                "column \"%s\" of relation \"%s\" contains NULL values and cannot be NOT NULL", c->name, t->name);
            kl_err_set_column(err, t->ns, t->name, c->name);
            return KL_E_CONSTRAINT;
        }
    }
    vals[t->n_cols] = kl_val_i64(row->head.seq);

    const struct kl_session session = {.user = user, .role = KL_ROLE_USER};
    struct kl_steps steps = kl_steps_with_deadline((struct kl_deadline){0});
    struct kl_eval ev = {.row = vals, .session = &session, .arena = arena, .steps = &steps};
    for (size_t i = 0; i < kl_table_n_conditions(t); i++) {
        if (checks[i] == NULL) {
            continue;
        }
        bool fails = kl_expr_eval(checks[i], &ev, &ok, &(struct kl_err){0}) != KL_OK;
        if (fails || (!ok.null && !ok.b)) {
            if (t->checks[i].domain != NULL) {
                return kl_domain_fail(&t->checks[i], err);
            }
            kl_fail_state(err, KL_E_CONSTRAINT, KL_STATE_CHECK_VIOLATION, "check constraint \"%s\" of table %s %s",
                t->checks[i].name, t->qualified.ptr,
                fails ? "cannot be evaluated for some row" : "is violated by some row");
            kl_err_set_constraint(err, t->ns, t->name, t->checks[i].name);
            return KL_E_CONSTRAINT;
        }
    }
    return KL_OK;
}

enum kl_rc kl__proposal_check_row(
    struct kl_engine *e, struct kl__proposal *p, const struct kl__proposed_row *row, struct kl_err *err) {
    struct kl_row_view view;
    if (kl_table_open_row(p->committed, row->bytes, row->seq, &view) != KL_OK ||
        kl_table_open_row(p->table, row->bytes, row->seq, &view) != KL_OK) {
        return kl_fail(err, KL_E_CONFLICT, "could not serialize access: table %s was altered concurrently",
            p->table->qualified.ptr);
    }
    struct kl_arena_mark mark = kl_arena_mark(&p->arena);
    enum kl_rc rc = kl__check_definition(p->table, p->checks, &view, row->scope->user, &p->arena, err);
    for (const struct kl_reference *r = p->keys; rc == KL_OK && r < p->keys + p->n_keys; r++) {
        struct kl__parent_entry entry;
        if (row->batch != NULL && kl__key_is_enforced(p->committed, r->key)) {
            continue;
        }
        rc = kl__parent_entry_of_row(r, row->scope, &view, &p->arena, &entry);
        if (rc == KL_OK) {
            bool is_own = row->own != NULL && kl_batch_has(row->own, entry.cf, kl_key_view(&entry.key));
            rc = kl__parent_find(e->options.store, is_own ? row->own : row->batch, row->snap, &entry, err);
        }
        if (rc == KL_E_NOT_FOUND) {
            rc = kl__fail_no_parent(r, NULL, err);
        }
        rc = rc == KL_E_END ? KL_OK : rc;
    }
    kl_arena_rewind(&p->arena, mark);
    return rc;
}

/* ---- writes ---- */

/* Returns the name of a constraint that cannot be validated if the change is allowed, or NULL. Writers neither maintain
 * a proposed index nor search for the children of a proposed foreign key. */
static const char *find_blocker(const struct kl__proposal *p, const struct kl_table *now, const struct kl_change *c) {
    for (size_t i = 0; c->table->id == now->id && i < p->table->n_indexes; i++) {
        if (kl__index_is_proposed(now, &p->table->indexes[i])) {
            return p->table->indexes[i].name;
        }
    }
    for (const struct kl_reference *r = p->keys; r < p->keys + p->n_keys; r++) {
        bool may_remove = c->op == KL_CHANGE_DELETE || (c->op == KL_CHANGE_UPDATE && r->index != NULL);
        if (c->table->id == r->parent->id && may_remove && !kl__key_is_enforced(now, r->key)) {
            return r->key->name;
        }
    }
    return NULL;
}

static enum kl_rc load_proposals(void *writer, struct kl_slice input, struct kl_err *err) {
    const struct kl__writer *w = writer;
    return kl__proposals_decode(w->cat, input, &w->engine->sharding->proposals, err);
}

enum kl_rc kl__proposals_check_write(
    struct kl__writer *w, const struct kl_change *c, struct kl_batch *own, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    if (!e->sharding->has_read_tasks) {
        kl__proposals_free(e->sharding->proposals);
        e->sharding->proposals = NULL;
        KL_TRY(e->sharding->tasks->each(e, KL__VALIDATE_TASK, load_proposals, w, err));
        e->sharding->has_read_tasks = true;
    }
    for (struct kl__proposal *p = e->sharding->proposals; p != NULL; p = p->next) {
        const struct kl_table *now = kl_cat_table_by_id(w->cat, p->table->id);
        if (now == NULL || now->version != p->committed->version) {
            continue;
        }
        const char *blocker = find_blocker(p, now, c);
        if (blocker != NULL) {
            return kl_fail(err, KL_E_OVERLOADED, "cannot change table %s while \"%s\" is being validated; try again",
                c->table->qualified.ptr, blocker);
        }
        if (c->table->id == now->id && c->op != KL_CHANGE_DELETE) {
            const struct kl_scope scope = kl_table_scope(now, c->user, e->user_shards);
            const struct kl__proposed_row row = {&scope, c->new_row, c->seq, own, kl__shard(e, c->shard)->batch, NULL};
            KL_TRY(kl__proposal_check_row(e, p, &row, err));
        }
    }
    return KL_OK;
}

/* Binds ON CONFLICT: the unique key that it targets, and the action to take on the existing row. */
#include "sql/bind/table_expressions.h"
#include "sql/statement/write.h"

static enum kl_rc no_arbiter(struct kl_binder *b, int location, struct kl_err *err) {
    return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_INVALID_COLUMN_REFERENCE, kl_sql__at(b, location),
        "there is no unique or exclusion constraint matching the ON CONFLICT specification");
}

/* ---- The conflict target ---- */
/* The bound parts of ON CONFLICT (...) WHERE. */
struct target {
    struct kl_index_matcher matcher;
    const struct kl_table_expressions *indexed;
    /* for each column and then each index expression (see struct kl_bound_index), whether the target lists it */
    bool *named;
    size_t n_named;
    struct kl_expr *where; /* may be NULL */
};

/* Returns true if the target lists exactly the parts of the key, regardless of order and repetition. */
static bool same_parts(const struct target *x, const uint16_t *key, size_t n_key) {
    for (size_t i = 0; i < n_key; i++) {
        if (!x->named[key[i]]) {
            return false;
        }
    }
    return x->n_named == n_key;
}

/* Adds a column or expression to the target. Its collation and operator class do not matter, because all that an index
 * can have agree on which values are equal. */
static enum kl_rc add_part(
    struct kl_binder *b, const PgQuery__IndexElem *e, int location, struct target *x, struct kl_err *err) {
    int part = e->expr ? KL_COL_NONE : kl_sql__column(b->table, kl_pg__slice(e->name));
    if (e->expr) {
        struct kl_expr *bound;
        KL_TRY(kl_sql__bind_expr(b, e->expr, &bound, err));
        part = bound->kind == KL_EXPR_KIND_SLOT ? b->slots[bound->index] : part;
        for (size_t i = 0; part < 0 && i < x->indexed->n_keys; i++) {
            if (kl_sql__matches_indexed(&x->matcher, bound, x->indexed->keys[i])) {
                part = (int)(b->table->n_cols + i);
            }
        }
    } else if (part == KL_COL_NONE) {
        return kl_sql__no_column(b->table, KL_SLICE_NONE, kl_pg__slice(e->name), kl_sql__at(b, location), err);
    }
    if (part < 0) {
        return no_arbiter(b, location, err);
    }
    x->n_named += !x->named[part];
    x->named[part] = true;
    return KL_OK;
}

/* Finds the primary key or unique index that matches the conflict target, and prefers an index over all rows to a
 * partial one. Sets c->index_id for an index, and leaves it unchanged for the primary key. */
static enum kl_rc arbiter_by_columns(
    struct kl_binder *b, const PgQuery__InferClause *infer, struct kl_plan_conflict *c, struct kl_err *err) {
    const struct kl_table *t = b->table;
    struct target target = {.matcher = {.slots = b->slots, .n_slots = b->n_slots}};
    KL_TRY(kl_sql_table_expressions(t, &target.indexed, err));
    target.named = KL_ARENA_ARRAY(b->eb.arena, bool, t->n_cols + target.indexed->n_keys);
    KL_TRY_ALLOC(target.named, err);
    for (size_t i = 0; i < infer->n_index_elems; i++) {
        KL_TRY(add_part(b, infer->index_elems[i]->index_elem, infer->location, &target, err));
    }
    if (infer->where_clause) {
        KL_TRY(kl_sql__bind_condition(b, infer->where_clause, "WHERE", &target.where, err));
    }
    if (same_parts(&target, t->pk, t->n_pk)) {
        return KL_OK;
    }
    int best = 0;
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        const struct kl_bound_index *bound = &target.indexed->indexes[i];
        if (!x->unique || x->state == KL_INDEX_BUILDING || !same_parts(&target, bound->cols, x->n_cols)) {
            continue;
        }
        /* Of two such indexes, one with NULLS NOT DISTINCT finds every conflict that the other finds. */
        int rank = (bound->predicate ? 1 : 3) + kl_index_equates_nulls(x);
        if (rank > best && (!bound->predicate || kl_sql__implies(&target.matcher, target.where, bound->predicate))) {
            c->index_id = x->id;
            best = rank;
        }
    }
    return c->index_id != 0 ? KL_OK : no_arbiter(b, infer->location, err);
}

/* Finds the primary key or UNIQUE constraint that ON CONSTRAINT names. Sets c->index_id for a UNIQUE constraint, and
 * leaves it unchanged for the primary key. */
static enum kl_rc arbiter_by_name(
    struct kl_binder *b, const PgQuery__InferClause *infer, struct kl_plan_conflict *c, struct kl_err *err) {
    const struct kl_table *t = b->table;
    struct kl_slice name = kl_pg__slice(infer->conname);
    if (t->n_pk > 0 && kl_slice_ieq_str(name, t->pk_name)) {
        return KL_OK;
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        if (x->unique && x->constraint && kl_slice_ieq_str(name, x->name)) {
            c->index_id = x->id;
            return x->state == KL_INDEX_READY ? KL_OK : no_arbiter(b, infer->location, err);
        }
    }
    return kl_fail_state_at(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_OBJECT, kl_sql__at(b, infer->location),
        "constraint \"%.*s\" for table \"%s\" does not exist", KL_FMT(name), t->name);
}

/* ---- The ON CONFLICT clause ---- */
static enum kl_rc bind_action(struct kl_binder *b, const struct kl_set_list *set, const PgQuery__Node *where,
    struct kl_plan_conflict *c, struct kl_err *err) {
    KL_TRY(kl_sql__bind_set_exprs(b, set, &c->set_exprs, err));
    return where != NULL ? kl_sql__bind_condition(b, where, "WHERE", (struct kl_expr **)&c->filter, err) : KL_OK;
}

/* Returns true if a subquery reads the rows of a WITH item that writes the same table. PostgreSQL may run such an item
 * only after it has found the conflicting row, but here the item runs first. */
static bool reads_own_writer(const struct kl_binder *b) {
    for (size_t i = 0; i < b->ctx->n_cte_results; i++) {
        const struct kl_cte_result *item = &b->ctx->cte_results[i];
        bool writes_table = kl_plan_is_dml(item->plan) && item->plan->table->id == b->table->id;
        for (size_t k = 0; writes_table && k < b->plan->n_steps; k++) {
            if (item->table != NULL && b->plan->steps[k]->table == item->table) {
                return true;
            }
        }
    }
    return false;
}

/* Binds DO UPDATE. A row scope is used only if an expression needs it, because it is slower to bind. */
static enum kl_rc bind_update(
    struct kl_binder *b, const PgQuery__InsertStmt *s, struct kl_plan_conflict *c, struct kl_err *err) {
    const PgQuery__OnConflictClause *o = s->on_conflict_clause;
    struct kl_set_list set;
    KL_TRY(kl_sql__resolve_set(b, o->target_list, o->n_target_list, &set, err));
    c->set_cols = set.cols;
    c->n_set = set.n;
    c->update = true;

    b->excluded = true;
    enum kl_rc rc = bind_action(b, &set, o->where_clause, c, err);
    b->excluded = false;
    if (rc != KL_E_UNSUPPORTED) {
        return rc;
    }

    kl_err_clear(err);
    __attribute__((cleanup(kl_row_scope__deinit))) struct kl_row_scope row = {0};
    KL_TRY(kl_row_scope__open(&row, b, s->with_clause, err));
    KL_TRY(kl_row_scope__add_row(&row, b->has_alias ? b->alias.ptr : NULL));
    KL_TRY(kl_row_scope__add_row(&row, "excluded"));
    KL_TRY(bind_action(&row.scope->binder, &set, o->where_clause, c, err));
    KL_TRY(kl_row_scope__convert(&row, c->set_exprs, c->n_set));
    KL_TRY(kl_row_scope__convert(&row, &c->filter, 1));
    if (reads_own_writer(b)) {
        return kl_fail(
            err, KL_E_UNSUPPORTED, "ON CONFLICT DO UPDATE cannot read a WITH query that writes the same table");
    }
    return kl_row_scope__close(&row, "ON CONFLICT DO UPDATE");
}

enum kl_rc kl_sql__bind_conflict(
    struct kl_binder *b, const PgQuery__InsertStmt *s, struct kl_plan_conflict **ret, struct kl_err *err) {
    const PgQuery__OnConflictClause *o = s->on_conflict_clause;
    struct kl_plan_conflict *c = KL_ARENA_NEW(b->eb.arena, struct kl_plan_conflict);
    bool update = o->action == PG_QUERY__ON_CONFLICT_ACTION__ONCONFLICT_UPDATE;
    KL_TRY_ALLOC(c, err);
    if (b->table->type == KL_TABLE_STREAM) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, kl_sql__at(b, o->location),
            "ON CONFLICT is not supported for STREAM tables: a new row always replaces the older row with the same "
            "key");
    }
    if (!o->infer && update) {
        return kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__at(b, o->location),
            "ON CONFLICT DO UPDATE requires inference specification or constraint name");
    }
    c->any = !o->infer;
    if (o->infer) {
        bool named = o->infer->conname && o->infer->conname[0];
        if (named) {
            KL_TRY(arbiter_by_name(b, o->infer, c, err));
        } else {
            KL_TRY(arbiter_by_columns(b, o->infer, c, err));
        }
    }
    if (update) {
        KL_TRY(bind_update(b, s, c, err));
    }
    *ret = c;
    return KL_OK;
}

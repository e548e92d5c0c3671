/* Binds ON CONFLICT: the unique key that it targets, and the action to take on the existing row. Also binds SET lists,
 * which UPDATE shares. */
#include "sql/statement/write.h"
#include "sql/bind/table_expressions.h"
#include "sql/expr/seq.h"
#include <stdio.h>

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
    if (!target.named) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < infer->n_index_elems; i++) {
        KL_TRY(add_part(b, infer->index_elems[i]->index_elem, infer->location, &target, err));
    }
    if (infer->where_clause) {
        KL_TRY(kl_sql__bind_condition(b, infer->where_clause, "WHERE", &target.where, err));
    }
    if (same_parts(&target, t->pk, t->n_pk)) {
        return KL_OK;
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        const struct kl_bound_index *bound = &target.indexed->indexes[i];
        if (!x->unique || x->state == KL_INDEX_BUILDING || !same_parts(&target, bound->cols, x->n_cols)) {
            continue;
        }
        if (!bound->predicate) {
            c->index_id = x->id;
            return KL_OK;
        }
        if (c->index_id == 0 && kl_sql__implies(&target.matcher, target.where, bound->predicate)) {
            c->index_id = x->id;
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

/* ---- SET lists, also used by UPDATE ---- */
static enum kl_rc assigned_column(struct kl_binder *b, const PgQuery__ResTarget *r, uint16_t *ret, struct kl_err *err) {
    struct kl_slice name = kl_pg__slice(r->name);
    int at = kl_sql__at(b, r->location), col = kl_sql__column(b->table, name);
    bool is_element = r->n_indirection == 1 && r->indirection[0]->node_case == PG_QUERY__NODE__NODE_A_INDICES &&
                      !r->indirection[0]->a_indices->is_slice && col >= 0 &&
                      b->table->cols[col].type.id == KL_T_ARRAY &&
                      r->val->node_case != PG_QUERY__NODE__NODE_MULTI_ASSIGN_REF && !kl_pg__is_default(r->val);
    if (r->n_indirection > 0 && !is_element) {
        return kl_fail_at(err, KL_E_UNSUPPORTED, at, "assignment to a part of a column is not supported");
    }
    if (col < 0 && kl_column_is_reserved(name)) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, at, "column \"%.*s\" is a system column and cannot be written", KL_FMT(name));
    }
    if (col < 0) {
        return kl_sql__no_column(b->table, KL_SLICE_NONE, name, at, err);
    }
    *ret = (uint16_t)col;
    return KL_OK;
}

enum kl_rc kl_sql__may_assign(const struct kl_column *c, struct kl_err *err) {
    if (c->def.kind == KL_DEFAULT_GENERATED) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_GENERATED_ALWAYS,
            "column \"%s\" is a generated column: only DEFAULT can be assigned", c->name);
    }
    if (c->def.kind != KL_DEFAULT_SEQUENCE || c->def.sequence.kind != KL_SEQUENCE_ALWAYS) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_GENERATED_ALWAYS,
        "column \"%s\" is an identity column defined as GENERATED ALWAYS: only DEFAULT can be assigned", c->name);
    kl_err_hint(err, "Use INSERT with OVERRIDING SYSTEM VALUE to supply a value.");
    return KL_E_EXEC;
}

enum kl_rc kl_sql__bind_set_cols(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, uint16_t **ret, struct kl_err *err) {
    uint16_t *cols = KL_ARENA_ARRAY(b->eb.arena, uint16_t, n + 1);
    if (!cols) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < n; i++) {
        const PgQuery__ResTarget *r = list[i]->res_target;
        KL_TRY(assigned_column(b, r, &cols[i], err));
        for (size_t j = 0; j < i; j++) {
            if (cols[j] == cols[i]) {
                return kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__at(b, r->location),
                    "multiple assignments to same column \"%s\"", r->name);
            }
        }
    }
    *ret = cols;
    return KL_OK;
}

/* Builds the column's new value for `SET column[i] = value`. Returns NULL if the arena is full. */
static const PgQuery__Node *with_element(struct kl_binder *b, const PgQuery__ResTarget *r) {
    struct kl_arena *arena = b->eb.arena;
    const char *table = b->has_alias ? kl_arena_dup(arena, b->alias).ptr : b->table->name;
    PgQuery__Node *column = table != NULL ? kl_pg__column_node(arena, table, r->name, r->location) : NULL;
    PgQuery__Node *call = column != NULL ? kl_pg__call_node(arena, ":assign", column, r->val, r->location) : NULL;
    PgQuery__Node **args = KL_ARENA_ARRAY(arena, PgQuery__Node *, 3);
    if (call == NULL || args == NULL) {
        return NULL;
    }
    args[0] = column;
    args[1] = r->indirection[0]->a_indices->uidx;
    args[2] = r->val;
    call->func_call->args = args;
    call->func_call->n_args = 3;
    return call;
}

enum kl_rc kl_sql__set_value(
    struct kl_binder *b, const PgQuery__ResTarget *r, const PgQuery__Node **ret, struct kl_err *err) {
    if (r->n_indirection > 0) {
        *ret = with_element(b, r);
        return *ret != NULL ? KL_OK : kl_sql__no_memory(err);
    }
    const PgQuery__MultiAssignRef *m =
        r->val && r->val->node_case == PG_QUERY__NODE__NODE_MULTI_ASSIGN_REF ? r->val->multi_assign_ref : NULL;
    if (!m || (m->source && m->source->node_case == PG_QUERY__NODE__NODE_SUB_LINK)) {
        *ret = r->val; /* a single value, or a subquery that supplies several columns */
        return KL_OK;
    }
    if (!m->source || m->source->node_case != PG_QUERY__NODE__NODE_ROW_EXPR) {
        return kl_fail_at(err, KL_E_INVALID_SQL, kl_sql__at(b, r->location),
            "source for a multiple-column UPDATE item must be a sub-SELECT or ROW() expression");
    }
    const PgQuery__RowExpr *row = m->source->row_expr;
    if ((size_t)m->ncolumns != row->n_args || m->colno < 1 || m->colno > m->ncolumns) {
        return kl_fail_at(
            err, KL_E_INVALID_SQL, kl_sql__at(b, row->location), "number of columns does not match number of values");
    }
    *ret = row->args[m->colno - 1];
    return KL_OK;
}

enum kl_rc kl_sql__bind_set_exprs(
    struct kl_binder *b, PgQuery__Node *const *list, size_t n, const struct kl_expr ***ret, struct kl_err *err) {
    const struct kl_expr **exprs = KL_ARENA_ARRAY(b->eb.arena, const struct kl_expr *, n + 1);
    if (!exprs) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < n; i++) {
        const PgQuery__Node *val;
        struct kl_expr *e;
        KL_TRY(kl_sql__set_value(b, list[i]->res_target, &val, err));
        if (kl_pg__is_default(val)) {
            continue;
        }
        if (kl_sql__has_aggregate(val)) {
            return kl_fail_state_at(err, KL_E_INVALID_SQL, KL_STATE_GROUPING_ERROR,
                kl_sql__at(b, list[i]->res_target->location), "aggregate functions are not allowed in UPDATE");
        }
        KL_TRY(kl_sql__bind_expr(b, val, &e, err));
        int col = kl_sql__column(b->table, kl_pg__slice(list[i]->res_target->name));
        if (col >= 0 && b->table->cols[col].def.kind == KL_DEFAULT_GENERATED) {
            return kl_sql__may_assign(&b->table->cols[col], err);
        }
        kl_expr_expect(&b->eb, e, col >= 0 ? b->table->cols[col].type : KL_TYPE(NULL));
        KL_TRY(kl_expr_committed_seq(&b->eb, &e, err));
        exprs[i] = e;
    }
    *ret = exprs;
    return KL_OK;
}

/* ---- The ON CONFLICT clause ---- */
static enum kl_rc bind_update(
    struct kl_binder *b, const PgQuery__OnConflictClause *o, struct kl_plan_conflict *c, struct kl_err *err) {
    PgQuery__Node **list = o->target_list;
    size_t n = o->n_target_list;
    KL_TRY(kl_sql__bind_set_cols(b, list, n, &c->set_cols, err));
    b->excluded = true;
    enum kl_rc rc = kl_sql__bind_set_exprs(b, list, n, &c->set_exprs, err);
    if (rc == KL_OK && o->where_clause) {
        struct kl_expr *filter;
        rc = kl_sql__bind_condition(b, o->where_clause, "WHERE", &filter, err);
        c->filter = rc == KL_OK ? filter : NULL;
    }
    b->excluded = false;
    if (rc == KL_E_UNSUPPORTED) {
        kl_err_prefix(err, "ON CONFLICT DO UPDATE");
    }
    c->n_set = n;
    c->update = true;
    return rc;
}

enum kl_rc kl_sql__bind_conflict(
    struct kl_binder *b, const PgQuery__OnConflictClause *o, struct kl_plan_conflict **ret, struct kl_err *err) {
    struct kl_plan_conflict *c = KL_ARENA_NEW(b->eb.arena, struct kl_plan_conflict);
    bool update = o->action == PG_QUERY__ON_CONFLICT_ACTION__ONCONFLICT_UPDATE;
    if (!c) {
        return kl_sql__no_memory(err);
    }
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
        KL_TRY(bind_update(b, o, c, err));
    }
    *ret = c;
    return KL_OK;
}

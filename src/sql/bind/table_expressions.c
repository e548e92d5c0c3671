/* Binds, evaluates and compares the expressions in a table's definition (table_expressions.h). */
#include "sql/bind/table_expressions.h"
#include "sql/bind/bind_group.h"
#include "sql/bind/binder.h"
#include "sql/expr/uses.h"
#include "types/array.h"

#include <stdlib.h>

#define ARENA_BYTES ((size_t)16 << 20)

/* Binds the predicate and the key of one index, and adds the key's new expressions to all->keys. */
static enum kl_rc bind_index(
    const struct kl_table *t, const struct kl_index *x, struct kl_table_expressions *all, struct kl_err *err) {
    struct kl_bound_index *bound = &all->indexes[x - t->indexes];
    if (kl_index_is_partial(x)) {
        KL_TRY(
            kl_sql_bind_immutable(t, x->declared->predicate, KL_STORED_PREDICATE, &all->arena, &bound->predicate, err));
    }
    for (size_t i = 0; i < x->n_cols; i++) {
        bound->cols[i] = x->cols[i];
        if (x->cols[i] != KL_INDEX_EXPRESSION) {
            continue;
        }
        struct kl_expr *e;
        size_t k = 0;
        KL_TRY(kl_sql_bind_immutable(t, x->declared->parts[i].expr, KL_STORED_KEY, &all->arena, &e, err));
        if (kl_index_is_gin(x)) {
            KL_TRY(kl_index_check_operand(x, i, e->type, err));
        } else if (!kl_sql_is_key_type(e->type)) {
            return kl_fail(err, KL_E_TYPE, "the type of %s cannot be indexed", x->declared->parts[i].expr);
        }
        while (k < all->n_keys && !kl_sql__same_expr(all->keys[k], e)) {
            k++;
        }
        if (k == all->n_keys) {
            all->keys[all->n_keys++] = e;
        }
        bound->cols[i] = (uint16_t)(t->n_cols + k);
    }
    return KL_OK;
}

/* Fails if e reads a column whose value is not final when generated columns are computed. */
static enum kl_rc check_sources(const struct kl_table *t, const struct kl_expr *e, struct kl_err *err) {
    const struct kl_column *c = e->kind == KL_EXPR_KIND_SLOT ? &t->cols[e->index] : NULL;
    if (c != NULL && (c->def.kind == KL_DEFAULT_GENERATED || kl_type_is_reference(c->type.id))) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_OBJECT_DEFINITION,
            "cannot use %s column \"%s\" in column generation expression",
            c->def.kind == KL_DEFAULT_GENERATED ? "generated" : kl_type_ops(c->type.id)->name, c->name);
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(check_sources(t, e->args[i], err));
    }
    return KL_OK;
}

enum kl_rc kl_sql_bind_generated(const struct kl_table *t, const char *sql, struct kl_type type, struct kl_arena *arena,
    struct kl_expr **ret, struct kl_err *err) {
    struct kl_expr_builder b = {.arena = arena};
    struct kl_expr *cast; /* only tests the types, because writes apply the stricter assignment cast */
    KL_TRY(kl_sql_bind_immutable(t, sql, KL_STORED_GENERATED, arena, ret, err));
    KL_TRY(check_sources(t, *ret, err));
    return kl_expr_cast(&b, *ret, type, 0, &cast, err);
}

/* Binds the generated columns and the indexes of a table. */
static enum kl_rc bind_all(const struct kl_table *t, struct kl_table_expressions *all, struct kl_err *err) {
    all->generated = KL_ARENA_ARRAY(&all->arena, struct kl_expr *, t->n_cols);
    KL_TRY_ALLOC(all->generated != NULL, err);
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *c = &t->cols[i];
        if (c->def.kind == KL_DEFAULT_GENERATED) {
            KL_TRY(kl_sql_bind_generated(t, c->def.value.s, c->type, &all->arena, &all->generated[i], err));
        }
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        enum kl_rc rc = bind_index(t, &t->indexes[i], all, err);
        if (rc != KL_OK) {
            kl_err_prefix(err, "index \"%s\"", t->indexes[i].name);
            return rc;
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql_table_expressions(
    const struct kl_table *t, const struct kl_table_expressions **ret, struct kl_err *err) {
    if (t->expressions == NULL) {
        struct kl_table_expressions *all = kl_xcalloc(1, sizeof(*all));
        struct kl_arena *none = NULL;
        kl_arena_init(&all->arena, ARENA_BYTES);
        kl_uses__pause();
        enum kl_rc rc = bind_all(t, all, err);
        kl_uses__resume();
        if (rc != KL_OK || !atomic_compare_exchange_strong(&((struct kl_table *)t)->expressions, &none, &all->arena)) {
            kl_arena_deinit(&all->arena);
            free(all);
        }
        KL_TRY(rc);
    }
    *ret = (const void *)t->expressions;
    return KL_OK;
}

bool kl_sql_is_key_type(struct kl_type t) {
    return kl_type_ops(t.id)->is_key && !kl_type_has_key(t, KL_KEY_EQUALITY) &&
           (t.id == KL_T_DECIMAL || t.precision == 0);
}

struct kl_type kl_sql_index_type(const struct kl_table *t, const struct kl_index *x, size_t i) {
    if (x->cols[i] != KL_INDEX_EXPRESSION) {
        return t->cols[x->cols[i]].type;
    }
    const struct kl_table_expressions *all = (const void *)t->expressions;
    return all->keys[all->indexes[x - t->indexes].cols[i] - t->n_cols]->type;
}

enum kl_rc kl_sql_index_values(const struct kl_table *t, const struct kl_index *x, struct kl_eval *ev,
    struct kl_val *ret_key, bool *ret_indexed, struct kl_err *err) {
    const struct kl_table_expressions *all = NULL;
    *ret_indexed = true;
    if (kl_index_is_computed(x)) {
        KL_TRY(kl_sql_table_expressions(t, &all, err));
        KL_TRY(kl_expr_test_row(all->indexes[x - t->indexes].predicate, ev, ret_indexed, err));
    }
    for (size_t i = 0; *ret_indexed && i < x->n_cols; i++) {
        if (all == NULL || x->cols[i] != KL_INDEX_EXPRESSION) {
            ret_key[i] = ev->row[x->cols[i]];
            continue;
        }
        const struct kl_expr *e = all->keys[all->indexes[x - t->indexes].cols[i] - t->n_cols];
        struct kl_val v;
        KL_TRY(kl_expr_eval(e, ev, &v, err));
        /* Except in exact NUMERIC keys, the encoding requires that all decimals have the same scale. */
        struct kl_type type = e->type;
        if (type.id == KL_T_DECIMAL && type.precision > 0) {
            type.precision = 38;
        }
        KL_TRY(kl_val_cast(&v, type, KL_CAST_EXPLICIT, ev->arena, &ret_key[i], err));
    }
    return KL_OK;
}

/* ---- comparing expressions ---- */

static int int_width(uint8_t id) {
    switch (id) {
    case KL_T_SMALLINT:
        return 2;
    case KL_T_INT:
        return 4;
    case KL_T_BIGINT:
        return 8;
    default:
        return 0;
    }
}

bool kl_sql__is_widening(struct kl_type from, struct kl_type to) {
    return (int_width(from.id) > 0 && int_width(to.id) >= int_width(from.id)) ||
           (from.id == KL_T_TEXT && to.id == KL_T_TEXT && !kl_type_needs_fit(to));
}

/* Skips casts that preserve every value. */
static const struct kl_expr *skip_casts(const struct kl_expr *e) {
    while (e->kind == KL_EXPR_KIND_CAST && kl_sql__is_widening(e->args[0]->type, e->type)) {
        e = e->args[0];
    }
    return e;
}

/* Returns true if a node may compute another value than it would in an index, which uses the default time settings. */
static bool depends_on_session(const struct kl_expr *e) {
    bool converts = e->kind == KL_EXPR_KIND_CAST || e->kind == KL_EXPR_KIND_OP || e->kind == KL_EXPR_KIND_CALL;
    if (!converts || (e->kind == KL_EXPR_KIND_CALL &&
                         (e->func->flags & KL_FUNC_COALESCE || strcmp(e->func->name, "timezone") == 0))) {
        return false;
    }
    struct kl_time_settings time = e->time;
    time.iso_intervals &= kl_type_is_text(kl_type_scalar(e->type).id);
    time.escapes_bytes &= kl_type_is_text(kl_type_scalar(e->type).id);
    bool depends = kl_time_affects(time, e->type);
    for (uint32_t i = 0; i < e->n_args; i++) {
        depends |= kl_time_affects(time, e->args[i]->type);
    }
    return depends;
}

bool kl_sql__matches_indexed(const struct kl_index_matcher *m, const struct kl_expr *e, const struct kl_expr *indexed) {
    const struct kl_expr *a = skip_casts(e), *b = skip_casts(indexed);
    if (m->trusts_params && kl_expr__is_const(b) && a->flags & KL_EXPR_STATEMENT) {
        return !(a->flags & (KL_EXPR_ROW | KL_EXPR_OUTER_PARAM | KL_EXPR_QUERY));
    }
    if (a->kind != b->kind || a->n_args != b->n_args || depends_on_session(a)) {
        return false;
    }
    if (a->kind == KL_EXPR_KIND_SLOT) {
        size_t at = a->index - m->first;
        return a->index >= m->first && at < m->n_slots && (m->slots != NULL ? m->slots[at] : (int)at) == (int)b->index;
    }
    /* The width of integer literals depends on the protocol. It determines only whether arithmetic overflows. */
    bool integers = kl_type_is_integer(a->type.id) && kl_type_is_integer(b->type.id);
    if (kl_expr__is_const(a)) {
        if (integers && !a->value.null && !b->value.null) {
            return a->value.i == b->value.i;
        }
        return a->type.id == b->type.id && a->type.scale == b->type.scale && kl_val_same(&a->value, &b->value);
    }
    bool same = a->op == b->op && a->negate == b->negate && a->fold == b->fold && a->has_operand == b->has_operand &&
                a->has_else == b->has_else && a->type.scale == b->type.scale;
    if (a->kind == KL_EXPR_KIND_CALL) {
        same =
            same && a->func == b->func && (a->type.id == b->type.id || (integers && a->func->flags & KL_FUNC_COALESCE));
    } else if (a->kind == KL_EXPR_KIND_CAST) {
        same = same && kl_type_identical(a->type, b->type);
    } else {
        same = same && (a->type.id == b->type.id || integers);
    }
    for (uint32_t i = 0; same && i < a->n_args; i++) {
        same = kl_sql__matches_indexed(m, a->args[i], b->args[i]);
    }
    return same;
}

static bool is_node(const struct kl_expr *e, enum kl_expr_kind kind, unsigned op) {
    return e->kind == kind && e->op == op;
}

static bool is_list(const struct kl_expr *e) {
    return is_node(e, KL_EXPR_KIND_CMP, KL_OP_EQ) || (e->kind == KL_EXPR_KIND_IN && !e->negate);
}

/* Reduces the conditions `x = TRUE`, `x IS FALSE`, `NOT x` and the like to x, and sets *ret_value to the value that
 * they require. Returns any other condition unchanged, with the value true. */
static const struct kl_expr *tested_flag(const struct kl_expr *e, bool *ret_value) {
    *ret_value = !is_node(e, KL_EXPR_KIND_LOGIC, KL_EXPR_NOT) && !is_node(e, KL_EXPR_KIND_IS, KL_EXPR_IS_FALSE);
    if (is_node(e, KL_EXPR_KIND_CMP, KL_OP_EQ) && kl_expr__is_const(e->args[1]) &&
        e->args[1]->type.id == KL_T_BOOLEAN && !e->args[1]->value.null) {
        *ret_value = e->args[1]->value.b;
        return e->args[0];
    }
    return !*ret_value || is_node(e, KL_EXPR_KIND_IS, KL_EXPR_IS_TRUE) ? e->args[0] : e;
}

/* Returns true if the condition `e` implies `p`. Does not look into AND and OR. */
static bool implies_simple(const struct kl_index_matcher *m, const struct kl_expr *e, const struct kl_expr *p) {
    bool has, needs;
    const struct kl_expr *flag = tested_flag(p, &needs);
    if (kl_sql__matches_indexed(m, tested_flag(e, &has), flag) && has == needs) {
        return true;
    }
    if (m->trusts_params && is_list(e) && e->args[1]->kind == KL_EXPR_KIND_PARAM &&
        kl_sql__matches_indexed(m, e->args[0], flag)) {
        return true;
    }
    if (is_node(p, KL_EXPR_KIND_IS, KL_EXPR_IS_NOT_NULL)) {
        bool compares = e->kind == KL_EXPR_KIND_CMP;
        bool is_strict = compares || is_list(e) || e->kind == KL_EXPR_KIND_BETWEEN || e->kind == KL_EXPR_KIND_LIKE;
        return (is_strict && kl_sql__matches_indexed(m, e->args[0], p->args[0])) ||
               (compares && kl_sql__matches_indexed(m, e->args[1], p->args[0]));
    }
    bool is_subset = is_list(e) && is_list(p) && kl_sql__matches_indexed(m, e->args[0], p->args[0]);
    for (uint32_t i = 1; is_subset && i < e->n_args; i++) {
        is_subset = false;
        for (uint32_t k = 1; !is_subset && k < p->n_args; k++) {
            is_subset = kl_sql__matches_indexed(m, e->args[i], p->args[k]);
        }
    }
    return is_subset;
}

bool kl_sql__implies(const struct kl_index_matcher *m, const struct kl_expr *filter, const struct kl_expr *predicate) {
    if (filter == NULL || kl_sql__work((uint64_t)filter->size * predicate->size, NULL) != KL_OK) {
        return false;
    }
    bool all = true, any = false;
    if (is_node(predicate, KL_EXPR_KIND_LOGIC, KL_EXPR_AND)) {
        for (uint32_t i = 0; all && i < predicate->n_args; i++) {
            all = kl_sql__implies(m, filter, predicate->args[i]);
        }
        return all;
    }
    if (is_node(filter, KL_EXPR_KIND_LOGIC, KL_EXPR_OR)) {
        for (uint32_t i = 0; all && i < filter->n_args; i++) {
            all = kl_sql__implies(m, filter->args[i], predicate);
        }
        return all;
    }
    for (uint32_t i = 0; !any && is_node(filter, KL_EXPR_KIND_LOGIC, KL_EXPR_AND) && i < filter->n_args; i++) {
        any = kl_sql__implies(m, filter->args[i], predicate);
    }
    for (uint32_t i = 0; !any && is_node(predicate, KL_EXPR_KIND_LOGIC, KL_EXPR_OR) && i < predicate->n_args; i++) {
        any = kl_sql__implies(m, filter, predicate->args[i]);
    }
    return any || implies_simple(m, filter, predicate);
}

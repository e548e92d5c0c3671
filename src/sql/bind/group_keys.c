/* Binds the keys of GROUP BY and DISTINCT, and expands ROLLUP, CUBE and GROUPING SETS into a list of grouping sets. */
#include "sql/bind/bind_group.h"
#include "sql/bind/scope.h"
#include "sql/expr/slots.h"

#define COMPARE_STEPS 30 /* cost of comparing two expressions, besides one step for each node */
#define SETS_MAX 4096
#define SET_KEYS_MAX 64 /* a grouping set is a 64-bit mask */

struct keys {
    struct kl_binder *b;
    const struct kl_select *sel;
    struct kl_grouping *to;
    bool in_group_by;
    uint64_t added; /* mask of the keys that were named since it was last cleared */
    /* PostgreSQL treats equal outputs as separate keys. The remaining fields detect when that changes the result. */
    uint64_t aliased;             /* mask of the keys that were named through different outputs */
    uint64_t in_sets;             /* mask of the keys that were named in ROLLUP, CUBE or GROUPING SETS */
    bool is_in_set;               /* true while such an item is being bound */
    size_t aliases[SET_KEYS_MAX]; /* the `alias` with which each key was added */
};

/* ---- keys ---- */

/* A constant matches only itself, because a grouping set must not turn other equal constants into NULL. */
size_t kl_sql__find_key(const struct kl_grouping *g, const struct kl_expr *e) {
    size_t i = 0;
    while (i < g->n_keys && (kl_expr__is_const(e) ? g->keys[i] != e : !kl_sql__same_expr(g->keys[i], e))) {
        i++;
    }
    return i;
}

const struct kl_expr *kl_sql__repeated_output(
    const PgQuery__SelectStmt *s, const struct kl_select *sel, const PgQuery__Node *n) {
    for (size_t i = 0; i < s->n_target_list && !kl_pg__is_star(s->target_list[i]->res_target->val, NULL); i++) {
        if ((sel->output[i]->flags & (KL_EXPR_VOLATILE | KL_EXPR_QUERY) || kl_expr_reads_results(sel->output[i])) &&
            kl_pg__same_tree(&s->target_list[i]->res_target->val->base, &n->base)) {
            return sel->output[i];
        }
    }
    return NULL;
}

static uint64_t comparison_steps(const struct kl_expr *e) { return COMPARE_STEPS + e->size; }

/* Adds a key. `alias` is the index of the output that names it if an earlier output is equal, and otherwise 0. */
static enum kl_rc add_key(struct keys *k, const struct kl_expr *e, size_t alias, struct kl_err *err) {
    struct kl_grouping *g = k->to;
    size_t i = k->in_group_by ? kl_sql__find_key(g, e) : g->n_keys;
    KL_TRY(kl_sql__work(k->in_group_by ? i * comparison_steps(e) : 1, err));
    if (i < SET_KEYS_MAX) {
        uint64_t bit = (uint64_t)1 << i;
        k->aliases[i] = i == g->n_keys ? alias : k->aliases[i];
        k->added |= bit;
        k->aliased |= k->aliases[i] != alias ? bit : 0;
        k->in_sets |= k->is_in_set ? bit : 0;
    }
    if (i == g->n_keys) {
        g->keys = kl_sql__grow_list(k->b->eb.arena, g->keys, g->n_keys, sizeof(*g->keys));
        KL_TRY_ALLOC(g->keys != NULL, err);
        g->keys[g->n_keys++] = e;
    }
    return kl_type_check_comparable(e->type, err);
}

/* Returns the output column that an unqualified name refers to, or NULL. Sets *ret_index to that of the first output
 * with the name, and *ret_twice if a different output has the same name. */
static const struct kl_expr *named_output(
    const struct kl_select *sel, const PgQuery__Node *n, size_t *ret_index, bool *ret_twice) {
    bool bare = n->node_case == PG_QUERY__NODE__NODE_COLUMN_REF && n->column_ref->n_fields == 1;
    const char *name = bare ? kl_pg__string(n->column_ref->fields[0]) : NULL;
    const struct kl_expr *found = NULL;
    *ret_index = 0;
    *ret_twice = false;
    for (size_t i = 0; name != NULL && i < sel->n_output; i++) {
        if (kl_slice_eq_str(sel->cols[i].name, name)) {
            *ret_twice |= found != NULL && !kl_sql__same_expr(found, sel->output[i]);
            *ret_index = found == NULL ? i : *ret_index;
            found = sel->output[i];
        }
    }
    return found;
}

/* Returns true if the output at `index` equals an earlier one. */
static bool repeats_output(const struct kl_select *sel, size_t index) {
    size_t i = 0;
    while (i < index && !kl_sql__same_expr(sel->output[i], sel->output[index])) {
        i++;
    }
    return i < index;
}

/* Binds a position, a name, an expression or a row. In GROUP BY, a name refers to an input column before an output
 * column; in DISTINCT ON, the reverse applies. */
static enum kl_rc bind_key(struct keys *k, const PgQuery__Node *n, struct kl_err *err) {
    struct kl_binder *b = k->b;
    const char *clause = k->in_group_by ? "GROUP BY" : "DISTINCT ON";
    int at = kl_sql__at(b, kl_pg__leftmost(n));
    struct kl_expr *e;
    size_t index;
    bool twice;
    if (k->in_group_by && kl_sql__is_row(n) &&
        n->row_expr->row_format == PG_QUERY__COERCION_FORM__COERCE_IMPLICIT_CAST) {
        for (size_t i = 0; i < n->row_expr->n_args; i++) {
            KL_TRY(bind_key(k, n->row_expr->args[i], err));
        }
        return KL_OK;
    }
    const struct kl_expr *output = named_output(k->sel, n, &index, &twice);
    if (n->node_case == PG_QUERY__NODE__NODE_A_CONST) {
        if (!kl_pg__is_integer(n)) {
            return kl_fail_at(err, KL_E_INVALID_SQL, at, "non-integer constant in %s", clause);
        }
        int position = n->a_const->ival->ival;
        if (position < 1 || (size_t)position > k->sel->n_output) {
            return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_INVALID_COLUMN_REFERENCE, at,
                "%s position %d is not in select list", clause, position);
        }
        index = (size_t)position - 1;
        output = k->sel->output[index];
    } else if (output != NULL && k->in_group_by && kl_sql__bind_expr(b, n, &e, NULL) == KL_OK &&
               e->flags & KL_EXPR_ROW) {
        return add_key(k, e, 0, err);
    } else if (twice) {
        return kl_fail_state_at(
            err, KL_E_EXEC, KL_STATE_AMBIGUOUS_COLUMN, at, "%s \"%s\" is ambiguous", clause, kl_sql__output_name(n));
    }
    output = output != NULL ? output : kl_sql__repeated_output(b->stages->select, k->sel, n);
    if (output != NULL) {
        if (k->in_group_by && (kl_expr_reads_results(output) || kl_sql__reads_relation(output, b->stages->results))) {
            return kl_fail_state_at(err, KL_E_EXEC, KL_STATE_GROUPING_ERROR, at,
                "window and aggregate functions are not allowed in GROUP BY");
        }
        KL_TRY(kl_sql__work(index * comparison_steps(output), err));
        return add_key(k, output, repeats_output(k->sel, index) ? index : 0, err);
    }
    KL_TRY(kl_sql__bind_expr(b, n, &e, err));
    return add_key(k, e, 0, err);
}

bool kl_sql__is_plain_distinct(const PgQuery__SelectStmt *s) {
    return s->n_distinct_clause == 1 &&
           (s->distinct_clause[0] == NULL || s->distinct_clause[0]->node_case == PG_QUERY__NODE__NODE__NOT_SET);
}

enum kl_rc kl_sql__bind_distinct(
    struct kl_binder *b, const struct kl_select *sel, struct kl_grouping *g, struct kl_err *err) {
    const PgQuery__SelectStmt *s = b->stages->select;
    struct keys k = {.b = b, .sel = sel, .to = g};
    bool is_plain = kl_sql__is_plain_distinct(s);
    for (size_t i = 0; i < (is_plain ? sel->n_output : s->n_distinct_clause); i++) {
        KL_TRY(is_plain ? add_key(&k, sel->output[i], 0, err) : bind_key(&k, s->distinct_clause[i], err));
    }
    return KL_OK;
}

/* ---- grouping sets ---- */

struct sets {
    uint64_t *list;
    size_t n;
};

static enum kl_rc add_set(struct keys *k, struct sets *to, uint64_t set, struct kl_err *err) {
    if (to->n == SETS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a query can have at most %d grouping sets", SETS_MAX);
    }
    to->list = kl_sql__grow_list(k->b->eb.arena, to->list, to->n, sizeof(set));
    KL_TRY_ALLOC(to->list != NULL, err);
    to->list[to->n++] = set;
    return kl_sql__work(to->n, err); /* includes the search for duplicates */
}

/* Appends the grouping sets that an item of GROUP BY stands for. */
static enum kl_rc expand_item(struct keys *k, const PgQuery__Node *n, struct sets *to, struct kl_err *err) {
    k->added = 0;
    if (n->node_case != PG_QUERY__NODE__NODE_GROUPING_SET) {
        KL_TRY(bind_key(k, n, err));
        return add_set(k, to, k->added, err);
    }
    const PgQuery__GroupingSet *g = n->grouping_set;
    if (g->kind == PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_SETS) {
        for (size_t i = 0; i < g->n_content; i++) {
            KL_TRY(expand_item(k, g->content[i], to, err));
        }
        return KL_OK;
    }
    /* Each element of a CUBE extends all of the earlier sets, and each element of a ROLLUP extends the last one. */
    size_t first = to->n;
    KL_TRY(add_set(k, to, 0, err));
    for (size_t i = 0; i < g->n_content; i++) {
        size_t end = to->n, from = g->kind == PG_QUERY__GROUPING_SET_KIND__GROUPING_SET_CUBE ? first : end - 1;
        k->added = 0;
        KL_TRY(bind_key(k, g->content[i], err));
        for (; from < end; from++) {
            KL_TRY(add_set(k, to, to->list[from] | k->added, err));
        }
    }
    return KL_OK;
}

static bool has_set(const struct sets *s, uint64_t set) {
    size_t i = 0;
    while (i < s->n && s->list[i] != set) {
        i++;
    }
    return i < s->n;
}

enum kl_rc kl_sql__bind_group_by(
    struct kl_binder *b, const struct kl_select *sel, struct kl_grouping *g, struct kl_err *err) {
    const PgQuery__SelectStmt *s = b->stages->select;
    struct keys k = {.b = b, .sel = sel, .to = g, .in_group_by = true};
    struct sets all = {&(uint64_t){0}, 1};
    bool has_several = false;
    for (size_t i = 0; i < s->n_group_clause; i++) {
        struct sets item = {0}, product = {0};
        k.is_in_set = s->group_clause[i]->node_case == PG_QUERY__NODE__NODE_GROUPING_SET;
        KL_TRY(expand_item(&k, s->group_clause[i], &item, err));
        has_several |= item.n > 1;
        if (all.n * item.n > SETS_MAX || (has_several && g->n_keys > SET_KEYS_MAX)) {
            return kl_fail(err, KL_E_TOO_LARGE, "a query can have at most %d grouping sets, with %d different keys",
                SETS_MAX, SET_KEYS_MAX);
        }
        for (size_t pair = 0; pair < all.n * item.n; pair++) {
            uint64_t set = all.list[pair / item.n] | item.list[pair % item.n];
            KL_TRY(s->group_distinct && has_set(&product, set) ? KL_OK : add_set(&k, &product, set, err));
        }
        all = product;
    }
    if (has_several && k.aliased & k.in_sets) {
        kl_fail(err, KL_E_UNSUPPORTED, "grouping sets cannot use two output columns that have the same expression");
        kl_err_hint(err, "Define the two columns in a subquery in FROM.");
        return KL_E_UNSUPPORTED;
    }
    if (all.n > 1) {
        g->sets = all.list;
        g->n_sets = all.n;
    }
    return KL_OK;
}

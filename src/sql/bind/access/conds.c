/* Decomposes a filter and its policy filters into conditions on single columns (access.h).
 *
 * Each operand of the top-level AND is converted to disjunctive normal form. An operand with a single arm is added to
 * the conditions that every row must satisfy; the others are stored as ORs. A row comparison is expanded into the
 * equivalent OR, so that it finds the same paths as the spelled-out form.
 *
 * Unrecognized expressions are omitted, which can only admit more rows. A comparison is used only if casting its value
 * to the column's type preserves the order and does not affect the column's own values (see `comparable`). */
#include "catalog/system_ids.h"
#include "sql/bind/access/access.h"
#include "sql/func/in_array.h"
#include "sql/plan/step.h"

#define MAX_IN 65536
#define MAX_ARMS 4096  /* maximum number of arms in one OR */
#define MAX_PRODUCT 64 /* maximum number of arms that result from distributing AND over ORs */
#define ARENA_BYTES ((size_t)64 << 20)

/* ---- columns and values ---- */

/* Returns true if a column of the first type can be searched with a value of the second. A DECIMAL column cannot be
 * searched with a floating-point value: they are compared as doubles, and several decimals may equal the same
 * double. */
static bool comparable(struct kl_type column, struct kl_type value) {
    if (kl_type_is_number(column.id)) {
        return kl_type_is_number(value.id) && (column.id != KL_T_DECIMAL || !kl_type_is_float(value.id));
    }
    if (kl_type_is_point(column.id)) {
        return kl_type_is_point(value.id);
    }
    return column.id == value.id && kl_type_ops(column.id)->is_key;
}

int kl_chooser__column(const struct kl_chooser *c, const struct kl_expr *e) {
    while (e->kind == KL_EXPR_KIND_CAST && kl_sql__is_widening(e->args[0]->type, e->type)) {
        e = e->args[0];
    }
    if (e->kind != KL_EXPR_KIND_SLOT) {
        return KL_COL_NONE;
    }
    if (c->in_policy_filter) {
        return (int)e->index;
    }
    bool own = e->index >= c->in->first && e->index - c->in->first < c->in->n_slots;
    int col = own ? c->in->slots[e->index - c->in->first] : KL_COL_NONE;
    return col == KL_COL_SEQ || (col >= 0 && (size_t)col < c->in->table->n_cols) ? col : KL_COL_NONE;
}

bool kl_chooser__is_known(const struct kl_chooser *c, const struct kl_expr *e) {
    if (e->flags & KL_EXPR_VOLATILE || !(e->flags & KL_EXPR_ROW)) {
        return !(e->flags & KL_EXPR_VOLATILE);
    }
    if (e->kind == KL_EXPR_KIND_SLOT) {
        return !c->in_policy_filter && e->index < c->in->first;
    }
    bool known = e->n_args > 0;
    for (uint32_t i = 0; known && i < e->n_args; i++) {
        known = kl_chooser__is_known(c, e->args[i]);
    }
    return known;
}

/* Returns the column that e reads, or the number of the index expression that equals e, or KL_COL_NONE. */
static int key_part(const struct kl_chooser *c, const struct kl_expr *e) {
    int col = kl_chooser__column(c, e);
    for (size_t i = 0; col == KL_COL_NONE && c->indexed && !c->in_policy_filter && i < c->indexed->n_keys; i++) {
        if (kl_sql__matches_indexed(&c->matcher, e, c->indexed->keys[i])) {
            col = (int)(c->in->table->n_cols + i);
        }
    }
    return col;
}

static struct kl_type col_type(const struct kl_chooser *c, int col) {
    if (col >= (int)c->in->table->n_cols) {
        return c->indexed->keys[(size_t)col - c->in->table->n_cols]->type;
    }
    return col >= 0 ? c->in->table->cols[col].type : KL_TYPE(BIGINT);
}

static bool is_rounded(const struct kl_chooser *c, int col, const struct kl_expr *value) {
    return kl_type_is_integer(col_type(c, col).id) && kl_type_is_float(value->type.id);
}

/* Returns the column that e reads, provided that `value` is known before the scan and compares with the column in index
 * order. Otherwise returns KL_COL_NONE. */
static int column_of(const struct kl_chooser *c, const struct kl_expr *e, const struct kl_expr *value) {
    int col = kl_chooser__is_known(c, value) ? key_part(c, e) : KL_COL_NONE;
    bool fits = col != KL_COL_NONE && comparable(col_type(c, col), value->type);
    return fits && !(col == KL_COL_SEQ && is_rounded(c, col, value)) ? col : KL_COL_NONE;
}

const struct kl_cond *kl_conds__find(const struct kl_conds *conds, int col, unsigned op) {
    for (size_t i = 0; i < conds->n; i++) {
        if (conds->list[i].col == col && conds->list[i].op == op && !conds->list[i].only_range) {
            return &conds->list[i];
        }
    }
    return NULL;
}

/* ---- single conditions ---- */

/* Appends a condition, or marks the list as incomplete if it already holds KL_CONDS_MAX. Up to that limit, the caller
 * must have allocated enough space. */
static void add_cond(struct kl_conds *to, struct kl_cond cond) {
    if (to->n < KL_CONDS_MAX) {
        to->list[to->n++] = cond;
    } else {
        to->is_complete = false;
    }
}

static struct kl_cond cond_of(int col, unsigned op, struct kl_expr *const *value) {
    return (struct kl_cond){.col = col, .op = op, .values = (const struct kl_expr **)value, .n = 1};
}

/* Appends a condition with the single value e, and allocates its value array. This is needed if e is not already in the
 * argument array of some node. */
static enum kl_rc add_with_value(
    struct kl_chooser *c, struct kl_conds *to, struct kl_cond cond, const struct kl_expr *e) {
    cond.values = KL_ARENA_NEW(c->in->arena, const struct kl_expr *);
    KL_TRY_ALLOC(cond.values, c->err);
    cond.values[0] = e;
    cond.n = 1;
    add_cond(to, cond);
    return KL_OK;
}

static unsigned mirrored(unsigned op) {
    switch (op) {
    case KL_OP_LT:
        return KL_OP_GT;
    case KL_OP_LE:
        return KL_OP_GE;
    case KL_OP_GT:
        return KL_OP_LT;
    case KL_OP_GE:
        return KL_OP_LE;
    default:
        return op;
    }
}

/* Adds up to two conditions for `l op r`. An equality between a BIGINT column and a floating-point value becomes two
 * bounds, because several large integers equal the same double. */
static void add_comparison(
    const struct kl_chooser *c, struct kl_conds *to, struct kl_expr *const *l, unsigned op, struct kl_expr *const *r) {
    int col = column_of(c, *l, *r);
    struct kl_cond cond = col != KL_COL_NONE ? cond_of(col, op, r) : cond_of(column_of(c, *r, *l), mirrored(op), l);
    if (cond.col == KL_COL_NONE || op == KL_OP_NE) {
        to->is_complete = false;
        return;
    }
    cond.only_path = is_rounded(c, cond.col, cond.values[0]);
    if (cond.only_path && op == KL_OP_EQ && col_type(c, cond.col).id == KL_T_BIGINT) {
        cond.op = KL_OP_GE;
        add_cond(to, cond);
        cond.op = KL_OP_LE;
    }
    add_cond(to, cond);
}

/* Adds an equality for a boolean column that is used as a condition, as in `flag`, `NOT flag` or `flag IS TRUE`. */
static enum kl_rc add_flag(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *flag, bool value) {
    struct kl_expr_builder b = {.arena = c->in->arena};
    struct kl_expr *constant;
    int col = kl_chooser__column(c, flag);
    if (col < 0 || flag->type.id != KL_T_BOOLEAN) {
        to->is_complete = false;
        return KL_OK;
    }
    KL_TRY(kl_expr_const(&b, kl_val_bool(value), &constant, c->err));
    return add_with_value(c, to, (struct kl_cond){.col = col, .op = KL_OP_EQ, .is_weak = true}, constant);
}

static enum kl_rc add_test(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e, bool negate) {
    int col = key_part(c, e->args[0]);
    if (col != KL_COL_NONE && (e->op == KL_EXPR_IS_NULL || e->op == KL_EXPR_IS_NOT_NULL)) {
        unsigned op = (e->op == KL_EXPR_IS_NULL) != negate ? KL_COND_IS_NULL : KL_COND_NOT_NULL;
        return add_with_value(c, to, (struct kl_cond){.col = col, .op = op, .is_weak = true}, e);
    }
    if (!negate && (e->op == KL_EXPR_IS_TRUE || e->op == KL_EXPR_IS_FALSE)) {
        return add_flag(c, to, e->args[0], e->op == KL_EXPR_IS_TRUE);
    }
    to->is_complete = false;
    return KL_OK;
}

/* Adds a LIKE condition, which restricts the column to the range of the pattern's prefix. The filter checks the rest of
 * the pattern. */
static void add_pattern(const struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e) {
    struct kl_cond cond =
        cond_of(column_of(c, e->args[0], e->args[1]), e->fold ? KL_OP_ILIKE : KL_OP_LIKE, &e->args[1]);
    bool is_usable = !e->fold || c->in->table->id == KL_SYS_USERS; /* only the index of addresses ignores case */
    cond.is_weak = cond.only_path = true;
    if (cond.col >= 0 && col_type(c, cond.col).id == KL_T_TEXT && !e->negate && is_usable && e->n_args == 2) {
        add_cond(to, cond);
    }
    to->is_complete = false;
}

static enum kl_rc add_membership(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e) {
    const struct kl_subquery *q = c->in->plan->subqueries[e->index];
    bool keyed = q->kind == KL_SUBQUERY_EXISTS && q->key && q->key->kind == KL_EXPR_KIND_PARAM;
    int col = keyed ? kl_chooser__column(c, e->args[q->key->index]) : KL_COL_NONE;
    to->is_complete = false;
    /* skip a subquery whose conditions all depend on the outer row, because its set of keys covers its whole table and
     * is not selective */
    bool narrows = col >= 0 && q->fixed;
    return narrows ? add_with_value(c, to, (struct kl_cond){.col = col, .op = KL_COND_IN_SET}, e) : KL_OK;
}

/* Adds a condition for `column IN (subquery)` if the subquery is uncorrelated. */
static enum kl_rc add_query(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e) {
    const struct kl_expr_query *q = e->query;
    int col = q->is_set && q->kind == KL_QUERY_ANY && q->n_left == 1 ? kl_chooser__column(c, e->args[0]) : KL_COL_NONE;
    struct kl_cond cond = {.col = col, .op = KL_COND_IN_SET, .only_path = true};
    to->is_complete = false;
    const struct kl_expr *value = col >= 0 ? q->select->output[0] : NULL;
    bool narrows = value && comparable(col_type(c, col), value->type) && !is_rounded(c, col, value);
    return narrows ? add_with_value(c, to, cond, e) : KL_OK;
}

/* Adds a condition for `column = ANY($1)`. */
static enum kl_rc add_array(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e) {
    struct kl_cond cond = {.col = kl_chooser__column(c, e->args[0]), .op = KL_COND_IN_SET, .only_path = true};
    to->is_complete &= cond.col >= 0;
    return cond.col >= 0 ? add_with_value(c, to, cond, e) : KL_OK;
}

/* ---- lists: IN, and equalities of one column under OR ---- */

static bool is_logic(const struct kl_expr *e, enum kl_expr_bool op) {
    return e->kind == KL_EXPR_KIND_LOGIC && e->op == op;
}

/* Appends `value` to the value list of the column `slot`, or only counts it if list->values is NULL. Returns false if
 * the value cannot be added to this list. */
static bool to_list(
    const struct kl_chooser *c, const struct kl_expr *slot, const struct kl_expr *value, struct kl_cond *list) {
    int col = column_of(c, slot, value);
    if (col == KL_COL_NONE || (list->n > 0 && col != list->col) || list->n == MAX_IN || is_rounded(c, col, value)) {
        return false;
    }
    if (list->values) {
        list->values[list->n] = value;
    }
    list->col = col;
    list->n++;
    return true;
}

/* Collects the values of e into `list`. Returns true if e only tests whether one column equals one of these values. */
static bool collect_list(const struct kl_chooser *c, const struct kl_expr *e, struct kl_cond *list) {
    if (e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ) {
        return to_list(c, e->args[0], e->args[1], list) || to_list(c, e->args[1], e->args[0], list);
    }
    bool in = e->kind == KL_EXPR_KIND_IN && !e->negate && e->n_args > 1, all = in || is_logic(e, KL_EXPR_OR);
    for (uint32_t i = in; all && i < e->n_args; i++) {
        all = in ? to_list(c, e->args[0], e->args[i], list) : collect_list(c, e->args[i], list);
    }
    return all;
}

static enum kl_rc add_list(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e) {
    struct kl_cond counted = {0};
    if (!collect_list(c, e, &counted)) {
        to->is_complete = false;
        return KL_OK;
    }
    struct kl_cond list = {.op = counted.n == 1 ? KL_OP_EQ : KL_COND_IN,
        .values = KL_ARENA_ARRAY(c->in->arena, const struct kl_expr *, counted.n)};
    KL_TRY_ALLOC(list.values, c->err);
    collect_list(c, e, &list);
    add_cond(to, list);
    return KL_OK;
}

/* Maximum number of conditions that one expression without an OR can produce. */
#define LEAF_CONDS 2
/* Adds the conditions implied by an expression that is not split into OR arms. Marks the list as incomplete if the
 * expression is not recognized. */
static enum kl_rc add_leaf(struct kl_chooser *c, struct kl_conds *to, const struct kl_expr *e) {
    if (kl_chooser__is_known(c, e) && !(e->flags & (KL_EXPR_SUBQUERY | KL_EXPR_QUERY))) {
        return add_with_value(c, to, (struct kl_cond){.col = KL_COL_NONE, .op = KL_COND_WHEN, .only_path = true}, e);
    }
    if (e->flags & KL_EXPR_SUBQUERY && c->in_policy_filter && kl_chooser__is_known(c, e)) {
        to->is_complete = false;
        return add_with_value(c, to, (struct kl_cond){.col = KL_COL_NONE, .op = KL_COND_WHEN_POLICY}, e);
    }
    switch (e->kind) {
    case KL_EXPR_KIND_SUBQUERY:
        return add_membership(c, to, e);
    case KL_EXPR_KIND_QUERY:
        return add_query(c, to, e);
    case KL_EXPR_KIND_CMP:
        add_comparison(c, to, &e->args[0], e->op, &e->args[1]);
        return KL_OK;
    case KL_EXPR_KIND_BETWEEN:
        add_comparison(c, to, &e->args[0], e->negate ? KL_OP_NE : KL_OP_GE, &e->args[1]);
        add_comparison(c, to, &e->args[0], e->negate ? KL_OP_NE : KL_OP_LE, &e->args[2]);
        return KL_OK;
    case KL_EXPR_KIND_LIKE:
        add_pattern(c, to, e);
        return KL_OK;
    case KL_EXPR_KIND_IS:
        return add_test(c, to, e, false);
    case KL_EXPR_KIND_IN:
        return add_list(c, to, e);
    case KL_EXPR_KIND_LOGIC:
        if (e->op != KL_EXPR_NOT) {
            return add_list(c, to, e);
        }
        e = e->args[0];
        return e->kind == KL_EXPR_KIND_IS ? add_test(c, to, e, true) : add_flag(c, to, e, false);
    default:
        return kl_expr_is_in_array(e) ? add_array(c, to, e) : add_flag(c, to, e, true);
    }
}

/* ---- arms ---- */

static enum kl_rc new_conds(struct kl_chooser *c, size_t capacity, struct kl_conds *ret) {
    capacity = KL_MIN(capacity + 1, (size_t)KL_CONDS_MAX);
    *ret = (struct kl_conds){.list = KL_ARENA_ARRAY(&c->arena, struct kl_cond, capacity), .is_complete = true};
    return ret->list ? KL_OK : kl_fail_memory(c->err);
}

static enum kl_rc new_arms(struct kl_chooser *c, size_t n, struct kl_arms *ret) {
    *ret = (struct kl_arms){.list = KL_ARENA_ARRAY(&c->arena, struct kl_conds, n), .n = n};
    return ret->list ? KL_OK : kl_fail_memory(c->err);
}

static void add_all(struct kl_conds *to, const struct kl_conds *from) {
    for (size_t i = 0; i < from->n; i++) {
        add_cond(to, from->list[i]);
    }
    to->is_complete &= from->is_complete;
}

/* Replaces *a with the OR arms of `a AND b` in disjunctive normal form. If that would produce too many arms, b is
 * omitted. */
static enum kl_rc multiply(struct kl_chooser *c, struct kl_arms *a, const struct kl_arms *b) {
    static const struct kl_conds unknown = {.is_complete = false};
    bool fits = a->n * b->n <= MAX_PRODUCT;
    struct kl_arms product;
    KL_TRY(new_arms(c, fits ? a->n * b->n : a->n, &product));
    for (size_t i = 0; i < product.n; i++) {
        const struct kl_conds *x = &a->list[i % a->n], *y = fits ? &b->list[i / a->n] : &unknown;
        product.list[i] = *x;
        if (y->n > 0 && x->n < KL_CONDS_MAX) {
            KL_TRY(new_conds(c, x->n + y->n, &product.list[i]));
            add_all(&product.list[i], x);
        }
        add_all(&product.list[i], y);
    }
    *a = product;
    return KL_OK;
}

/* Expands a row comparison into arms. For example, (a, b) <= (x, y) becomes a < x OR (a = x AND b <= y). */
static enum kl_rc arms_of_rows(struct kl_chooser *c, const struct kl_expr *e, struct kl_arms *ret) {
    unsigned strict = e->op;
    if (e->op == KL_OP_LE) {
        strict = KL_OP_LT;
    } else if (e->op == KL_OP_GE) {
        strict = KL_OP_GT;
    }
    size_t n_pairs = e->n_args / 2;
    KL_TRY(new_arms(c, KL_MIN(n_pairs, (size_t)KL_INDEX_COLS_MAX + 1), ret));
    for (size_t i = 0; i < ret->n; i++) {
        KL_TRY(new_conds(c, LEAF_CONDS * (i + 1), &ret->list[i]));
        unsigned last = strict;
        if (i + 1 == n_pairs) {
            last = e->op;
        } else if (i + 1 == ret->n) {
            /* the row has more columns than any index, so end the last arm with KL_OP_NE, which adds no condition for
             * this column */
            last = KL_OP_NE;
        }
        for (size_t k = 0; k <= i; k++) {
            add_comparison(c, &ret->list[i], &e->args[2 * k], k < i ? KL_OP_EQ : last, &e->args[2 * k + 1]);
        }
    }
    return KL_OK;
}

static enum kl_rc arms_of(struct kl_chooser *c, const struct kl_expr *e, struct kl_arms *ret);

/* Concatenates the arms of all operands of an OR. Sets ret->n to 0 if an operand has no usable condition or there are
 * too many arms. */
static enum kl_rc arms_of_or(struct kl_chooser *c, const struct kl_expr *e, struct kl_arms *ret) {
    struct kl_arms *each = KL_ARENA_ARRAY(&c->arena, struct kl_arms, e->n_args);
    size_t n = 0;
    KL_TRY_ALLOC(each, c->err);
    ret->n = 0;
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(arms_of(c, e->args[i], &each[i]));
        n += each[i].n;
        if (each[i].list[0].n == 0 || n > MAX_ARMS) {
            return KL_OK;
        }
    }
    KL_TRY(new_arms(c, n, ret));
    n = 0;
    for (uint32_t i = 0; i < e->n_args; n += each[i++].n) {
        memcpy(ret->list + n, each[i].list, each[i].n * sizeof(*ret->list));
    }
    return KL_OK;
}

/* Converts e to disjunctive normal form. The result has at least one arm. */
static enum kl_rc arms_of(struct kl_chooser *c, const struct kl_expr *e, struct kl_arms *ret) {
    KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS + e->n_args, c->err));
    if (e->kind == KL_EXPR_KIND_ROWS) {
        return arms_of_rows(c, e, ret);
    }
    if (is_logic(e, KL_EXPR_AND)) {
        KL_TRY(arms_of(c, e->args[0], ret));
        for (uint32_t i = 1; i < e->n_args; i++) {
            struct kl_arms next;
            KL_TRY(arms_of(c, e->args[i], &next));
            KL_TRY(multiply(c, ret, &next));
        }
        return KL_OK;
    }
    if (is_logic(e, KL_EXPR_OR) && !collect_list(c, e, &(struct kl_cond){0}) && !kl_chooser__is_known(c, e)) {
        KL_TRY(arms_of_or(c, e, ret));
        if (ret->n > 0) {
            return KL_OK;
        }
    }
    KL_TRY(new_arms(c, 1, ret));
    KL_TRY(new_conds(c, LEAF_CONDS, ret->list));
    return add_leaf(c, ret->list, e);
}

/* ---- the whole filter ---- */

/* Adds the bound that a row comparison implies for its first column, for the ranges that skip files and match
 * subscriptions. For example, (a, b) < (x, y) implies a <= x. */
static void add_first_pair(struct kl_chooser *c, const struct kl_expr *rows) {
    unsigned op = rows->op;
    if (rows->op == KL_OP_LT) {
        op = KL_OP_LE;
    } else if (rows->op == KL_OP_GT) {
        op = KL_OP_GE;
    }
    size_t n = c->top.n;
    add_comparison(c, &c->top, &rows->args[0], op, &rows->args[1]);
    for (; n < c->top.n; n++) {
        c->top.list[n].only_range = true;
    }
}

/* Converts each AND operand of e to disjunctive normal form. Adds it to the conditions that every row must satisfy if
 * it has one arm, and otherwise to the list of ORs. */
static enum kl_rc collect(struct kl_chooser *c, const struct kl_expr *e) {
    struct kl_arms arms;
    if (is_logic(e, KL_EXPR_AND)) {
        for (uint32_t i = 0; i < e->n_args; i++) {
            KL_TRY(collect(c, e->args[i]));
        }
        return KL_OK;
    }
    if (e->kind == KL_EXPR_KIND_ROWS) {
        add_first_pair(c, e);
    }
    KL_TRY(arms_of(c, e, &arms));
    if (arms.n == 1) {
        add_all(&c->top, arms.list);
    } else if (c->n_ors < KL_ORS_MAX) {
        c->ors[c->n_ors++] = arms;
    } else {
        c->top.is_complete = false;
    }
    return KL_OK;
}

/* The statement's filter is collected before the policy filters, because the first of two equalities on a column is the
 * one that is used. */
enum kl_rc kl_chooser__init(struct kl_chooser *c, const struct kl_access_input *in, struct kl_err *err) {
    *c = (struct kl_chooser){.in = in, .err = err};
    kl_arena_init(&c->arena, ARENA_BYTES);
    KL_TRY(new_conds(c, KL_CONDS_MAX, &c->top));
    c->matcher = (struct kl_index_matcher){.slots = in->slots, .first = in->first, .n_slots = in->n_slots};
    for (size_t i = 0; !c->indexed && i < in->table->n_indexes; i++) {
        if (kl_index_is_computed(&in->table->indexes[i])) {
            KL_TRY(kl_sql_table_expressions(in->table, &c->indexed, err));
        }
    }
    if (in->filter) {
        KL_TRY(collect(c, in->filter));
    }
    c->in_policy_filter = true;
    for (const struct kl_policy_filter *g = in->policy_filter; g; g = g->next) {
        KL_TRY(collect(c, g->test));
    }
    c->in_policy_filter = false;
    if (c->n_ors > 1) {
        c->ors[c->n_ors] = c->ors[0];
        for (size_t i = 1; i < c->n_ors; i++) {
            KL_TRY(multiply(c, &c->ors[c->n_ors], &c->ors[i]));
        }
        c->n_ors++;
    }
    c->all_ors = c->n_ors > 0 ? &c->ors[c->n_ors - 1] : NULL;
    return KL_OK;
}

static bool is_plain_equality(const struct kl_cond *x) {
    return x->op == KL_OP_EQ && !x->only_path &&
           (x->values[0]->kind == KL_EXPR_KIND_PARAM || x->values[0]->kind == KL_EXPR_KIND_CONST);
}

enum kl_rc kl_chooser__consistency_test(const struct kl_chooser *c, const struct kl_expr **ret) {
    struct kl_expr_builder b = {.arena = c->in->arena};
    for (const struct kl_cond *x = c->top.list; x < c->top.list + c->top.n; x++) {
        const struct kl_cond *first = is_plain_equality(x) ? kl_conds__find(&c->top, x->col, KL_OP_EQ) : NULL;
        if (first && first != x && is_plain_equality(first) && first->values[0]->type.id == x->values[0]->type.id) {
            return kl_expr__compare(&b, KL_OP_EQ, (struct kl_expr *)first->values[0], (struct kl_expr *)x->values[0], 0,
                (struct kl_expr **)ret, c->err);
        }
    }
    return KL_OK;
}

/* Returns true if a part of e equals an index expression only if its parameters have the right values. */
static bool may_match(const struct kl_chooser *c, const struct kl_index_matcher *trusting, const struct kl_expr *e) {
    bool may = false;
    for (size_t i = 0; !may && e->n_args > 0 && i < c->indexed->n_keys; i++) {
        may = e->flags & KL_EXPR_STATEMENT && kl_sql__matches_indexed(trusting, e, c->indexed->keys[i]);
    }
    for (uint32_t i = 0; !may && i < e->n_args; i++) {
        may = may_match(c, trusting, e->args[i]);
    }
    return may;
}

bool kl_chooser__misses_constants(const struct kl_chooser *c) {
    const struct kl_expr *filter = c->in->filter;
    struct kl_index_matcher trusting = c->matcher;
    trusting.trusts_params = true;
    if (!c->indexed || !filter) {
        return false;
    }
    for (size_t i = 0; i < c->in->table->n_indexes; i++) {
        const struct kl_expr *p = c->indexed->indexes[i].predicate;
        if (p && kl_sql__implies(&trusting, filter, p) && !kl_sql__implies(&c->matcher, filter, p)) {
            return true;
        }
    }
    return may_match(c, &trusting, filter);
}

void kl_chooser__deinit(struct kl_chooser *c) { kl_arena_deinit(&c->arena); }

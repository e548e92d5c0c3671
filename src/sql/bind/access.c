/* Choosing how a statement reaches the rows of one table: by primary key, by an index, by a range
 * of _seq, or by scanning the partition.
 *
 * The condition is taken apart into those of its top-level parts that compare one column with values
 * that need no row. Each way to the rows is tried on these and gets a score; the highest wins:
 *
 *     the whole primary key = values          one look-up
 *     a unique index, all its columns = values
 *     the longest prefix of an index = values, then IN, then a range of the next column
 *     words that a text index knows (access_search.c)
 *     an IN list or a range of a first column, of the key, of _seq
 *     the order that ORDER BY asks for, when a LIMIT lets the scan stop early
 *     the partition
 *
 * The conditions of a guard count as the filter's do. A membership, `column IN (subquery)`, is an IN list whose values
 * are known when the scan opens.
 *
 * The filter stays whole and is evaluated on what comes out, so a path may let in too much but must
 * never leave anything out. That is why a comparison counts only when the cast of its value to the column's
 * type keeps order and leaves the column's own values alone (usable). */
#include "sql/bind/binder.h"

#define MAX_CONDS 64
#define MAX_IN 4096

/* Ops beside KL_OP_EQ .. KL_OP_GE, which compare with one value. */
enum { OP_IN = KL_OP_NONE, OP_IS_NULL = 256, OP_NOT_NULL, OP_IN_SET /* values[0]: the subquery */ };

struct cond {
    int col; /* of the table, or KL_COL_SEQ */
    unsigned op;
    const struct kl_expr **values;
    size_t n;
};

struct chooser {
    const struct kl_access_input *in;
    struct kl_err *err;
    struct cond conds[MAX_CONDS];
    size_t n;
    bool in_guard; /* the condition at hand is a guard's: slots are columns */
};

/* ---- conditions ---- */

/* A number column against a floating-point value is compared as doubles, in which several of its values may be equal:
 * such a comparison names no place in an index. */
static bool usable(struct kl_type column, struct kl_type value) {
    if (kl_type_is_number(column.id)) {
        return kl_type_is_number(value.id) && (kl_type_is_float(column.id) || !kl_type_is_float(value.id));
    }
    if (kl_type_is_point(column.id)) {
        return kl_type_is_point(value.id);
    }
    return column.id == value.id && kl_type_ops(column.id)->is_key;
}

static int int_width(uint8_t id) { return id == KL_T_SMALLINT ? 2 : id == KL_T_INT ? 4 : id == KL_T_BIGINT ? 8 : 0; }

/* The slot that an expression is, also when it is a widened integer; NULL. A narrowing may fail on another row. */
static const struct kl_expr *as_slot(const struct kl_expr *e) {
    while (e->kind == KL_EXPR_KIND_CAST && int_width(e->args[0]->type.id) > 0 &&
           int_width(e->type.id) >= int_width(e->args[0]->type.id)) {
        e = e->args[0];
    }
    return e->kind == KL_EXPR_KIND_SLOT ? e : NULL;
}

static struct kl_type col_type(const struct kl_table *t, int col) {
    return col >= 0 ? t->cols[col].type : KL_TYPE(BIGINT);
}

/* The column that e is. KL_COL_NONE. */
static int column(const struct chooser *c, const struct kl_expr *e) {
    const struct kl_expr *slot = as_slot(e);
    if (slot && c->in_guard) {
        return (int)slot->index;
    }
    size_t i = slot ? slot->index - c->in->first : SIZE_MAX;
    int col = i < c->in->n_slots ? c->in->slots[i] : KL_COL_NONE;
    return col == KL_COL_SEQ || (col >= 0 && (size_t)col < c->in->table->n_cols) ? col : KL_COL_NONE;
}

static bool is_known(const struct chooser *c, const struct kl_expr *e) {
    bool known = e->kind != KL_EXPR_KIND_SLOT || (!c->in_guard && e->index < c->in->first);
    for (uint32_t i = 0; known && e->flags & KL_EXPR_ROW && i < e->n_args; i++) {
        known = is_known(c, e->args[i]);
    }
    return known && !(e->flags & KL_EXPR_VOLATILE);
}

/* The same, when it compares with `value` as its index does. */
static int column_of(const struct chooser *c, const struct kl_expr *e, const struct kl_expr *value) {
    int col = is_known(c, value) ? column(c, e) : KL_COL_NONE;
    return col != KL_COL_NONE && usable(col_type(c->in->table, col), value->type) ? col : KL_COL_NONE;
}

/* values: n of them, which stay as long as the filter. */
static void add_cond(struct chooser *c, int col, unsigned op, struct kl_expr *const *values, size_t n) {
    if (c->n < MAX_CONDS) {
        c->conds[c->n++] = (struct cond){.col = col, .op = op, .values = (const struct kl_expr **)values, .n = n};
    }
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

static void add_comparison(struct chooser *c, const struct kl_expr *e) {
    if (e->op == KL_OP_NE) {
        return;
    }
    int col = column_of(c, e->args[0], e->args[1]);
    if (col != KL_COL_NONE) {
        add_cond(c, col, e->op, &e->args[1], 1);
        return;
    }
    col = column_of(c, e->args[1], e->args[0]);
    if (col != KL_COL_NONE) {
        add_cond(c, col, mirrored(e->op), &e->args[0], 1);
    }
}

static void add_between(struct chooser *c, const struct kl_expr *e) {
    for (uint32_t i = 1; !e->negate && i <= 2; i++) {
        int col = column_of(c, e->args[0], e->args[i]);
        if (col != KL_COL_NONE) {
            add_cond(c, col, i == 1 ? KL_OP_GE : KL_OP_LE, &e->args[i], 1);
        }
    }
}

static void add_null_test(struct chooser *c, const struct kl_expr *e) {
    int col = column(c, e->args[0]);
    if (col != KL_COL_NONE && (e->op == KL_EXPR_IS_NULL || e->op == KL_EXPR_IS_NOT_NULL)) {
        add_cond(c, col, e->op == KL_EXPR_IS_NULL ? OP_IS_NULL : OP_NOT_NULL, NULL, 0);
    }
}

/* (a, b) < (x, y) lets no a through that is above x. */
static void add_first_pair(struct chooser *c, const struct kl_expr *rows) {
    struct kl_expr first = *rows;
    first.op = rows->op == KL_OP_LT ? KL_OP_LE : rows->op == KL_OP_GT ? KL_OP_GE : rows->op;
    add_comparison(c, &first);
}

/* Values of one column, from IN or from equalities under OR. */
struct list {
    int col;
    const struct kl_expr **values;
    size_t n, cap;
};

static bool to_list(struct chooser *c, const struct kl_expr *slot, const struct kl_expr *value, struct list *l) {
    int col = column_of(c, slot, value);
    if (col == KL_COL_NONE || (l->n > 0 && col != l->col) || l->n == l->cap) {
        return false;
    }
    l->col = col;
    l->values[l->n++] = value;
    return true;
}

static size_t list_size(const struct kl_expr *e) {
    size_t n = 0;
    if (e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_OR) {
        for (uint32_t i = 0; i < e->n_args; i++) {
            n += list_size(e->args[i]);
        }
        return n;
    }
    return e->kind == KL_EXPR_KIND_IN ? e->n_args - 1 : 1;
}

/* Whether e says nothing but "this column is one of these values". */
static bool collect_list(struct chooser *c, const struct kl_expr *e, struct list *l) {
    if (e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ) {
        return to_list(c, e->args[0], e->args[1], l) || to_list(c, e->args[1], e->args[0], l);
    }
    bool all = false;
    if (e->kind == KL_EXPR_KIND_IN && !e->negate) {
        all = e->n_args > 1;
        for (uint32_t i = 1; all && i < e->n_args; i++) {
            all = to_list(c, e->args[0], e->args[i], l);
        }
    } else if (e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_OR) {
        all = true;
        for (uint32_t i = 0; all && i < e->n_args; i++) {
            all = collect_list(c, e->args[i], l);
        }
    }
    return all;
}

static enum kl_rc add_list(struct chooser *c, const struct kl_expr *e) {
    struct list l = {.cap = list_size(e)};
    if (c->n == MAX_CONDS || l.cap > MAX_IN) {
        return KL_OK;
    }
    l.values = KL_ARENA_ARRAY(c->in->arena, const struct kl_expr *, l.cap + 1);
    if (!l.values) {
        return kl_sql__no_room(c->err);
    }
    if (!collect_list(c, e, &l)) {
        return KL_OK;
    }
    add_cond(c, l.col, l.n == 1 ? KL_OP_EQ : OP_IN, (struct kl_expr *const *)l.values, l.n);
    return KL_OK;
}

static enum kl_rc add_membership(struct chooser *c, const struct kl_expr *e) {
    const struct kl_subquery *q = c->in->plan->subqueries[e->index];
    bool keyed = q->kind == KL_SUBQUERY_EXISTS && q->key && q->key->kind == KL_EXPR_KIND_PARAM;
    int col = keyed ? column(c, e->args[q->key->index]) : KL_COL_NONE;
    if (col < 0 || !q->fixed) { /* the set of a whole table narrows nothing */
        return KL_OK;
    }
    struct kl_expr **value = KL_ARENA_NEW(c->in->arena, struct kl_expr *);
    KL_TRY(value ? KL_OK : kl_sql__no_room(c->err));
    *value = (struct kl_expr *)e;
    add_cond(c, col, OP_IN_SET, value, 1);
    return KL_OK;
}

static enum kl_rc collect(struct chooser *c, const struct kl_expr *e) {
    switch (e->kind) {
    case KL_EXPR_KIND_SUBQUERY:
        return add_membership(c, e);
    case KL_EXPR_KIND_CMP:
        add_comparison(c, e);
        return KL_OK;
    case KL_EXPR_KIND_BETWEEN:
        add_between(c, e);
        return KL_OK;
    case KL_EXPR_KIND_ROWS:
        add_first_pair(c, e);
        return KL_OK;
    case KL_EXPR_KIND_IS:
        add_null_test(c, e);
        return KL_OK;
    case KL_EXPR_KIND_IN:
        return add_list(c, e);
    case KL_EXPR_KIND_LOGIC:
        if (e->op == KL_EXPR_OR) {
            return add_list(c, e);
        }
        for (uint32_t i = 0; e->op == KL_EXPR_AND && i < e->n_args; i++) {
            KL_TRY(collect(c, e->args[i]));
        }
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* The caller's conditions come first: of two about one column the first is used. */
static enum kl_rc collect_all(struct chooser *c) {
    KL_TRY(c->in->filter ? collect(c, c->in->filter) : KL_OK);
    c->in_guard = true;
    for (const struct kl_guard *g = c->in->guard; g; g = g->next) {
        KL_TRY(collect(c, g->test));
    }
    c->in_guard = false;
    return KL_OK;
}

static const struct cond *find(const struct chooser *c, int col, unsigned op) {
    for (size_t i = 0; i < c->n; i++) {
        if (c->conds[i].col == col && c->conds[i].op == op) {
            return &c->conds[i];
        }
    }
    return NULL;
}

static const struct kl_expr *find_value(const struct chooser *c, int col, unsigned op) {
    const struct cond *found = find(c, col, op);
    return found ? *found->values : NULL;
}

/* ---- order ---- */

/* Columns whose order the entries of a key or index have. */
struct entries {
    const uint16_t *cols;
    size_t n;
    uint32_t index_id; /* 0: the primary key */
    bool unique;
};

static int order_column(const struct chooser *c, const struct kl_order_key *k) {
    const struct kl_expr *slot = k->expr->kind == KL_EXPR_KIND_SLOT ? k->expr : NULL;
    return slot ? column(c, slot) : KL_COL_NONE;
}

static bool nullable(const struct chooser *c, int col) {
    const struct kl_column *column = col >= 0 ? &c->in->table->cols[col] : NULL;
    return column && column->nullable && column->pk_pos == 0;
}

/* Whether entries from column n_eq on come in the order asked for; *ret_backward says in which direction.
 * first_not_null: the range leaves out NULLs of that column. */
static bool serves_order(
    const struct chooser *c, const struct entries *e, size_t n_eq, bool first_not_null, bool *ret_backward) {
    size_t at = n_eq;
    bool decided = false, backward = false, no_nulls = true;
    for (size_t i = 0; i < c->in->n_order; i++) {
        const struct kl_order_key *k = &c->in->order[i];
        int col = order_column(c, k);
        if (col == KL_COL_NONE || col == KL_COL_DELETED) {
            return false;
        }
        if (find(c, col, KL_OP_EQ)) { /* the same in every row */
            continue;
        }
        if (at == e->n && e->unique && no_nulls) { /* nothing left to order */
            break;
        }
        if (at < e->n ? col != e->cols[at] : at > e->n || col != KL_COL_SEQ || e->index_id == 0) {
            return false;
        }
        if (decided && k->descending != backward) {
            return false;
        }
        decided = true;
        backward = k->descending;
        if (nullable(c, col) && !(at == n_eq && first_not_null)) {
            no_nulls = false;
            if (k->nulls_first != backward) {
                return false;
            }
        }
        at++;
    }
    *ret_backward = backward;
    return true;
}

static bool serves_seq_order(const struct chooser *c, bool *ret_backward) {
    for (size_t i = 0; i < c->in->n_order; i++) {
        int col = order_column(c, &c->in->order[i]);
        if (col == KL_COL_SEQ) {
            *ret_backward = c->in->order[i].descending;
            return true; /* whatever follows: no two rows have the same _seq */
        }
        if (col == KL_COL_NONE || !find(c, col, KL_OP_EQ)) {
            return false;
        }
    }
    return false;
}

/* ---- paths and their scores ---- */

struct candidate {
    struct kl_access_path path;
    int score;
};
enum {
    SCORE_POINT = 1000,
    SCORE_UNIQUE = 900,
    SCORE_PREFIX = 400, /* and 40 a column */
    SCORE_IN = 30,
    SCORE_RANGE = 20, /* closed on both sides */
    SCORE_SET = 18,
    SCORE_HALF = 10,
    SCORE_FIRST = 200, /* IN or range of a first column */
    SCORE_SEQ = 5,     /* needs no second read */
    SCORE_KEY = 1,
    SCORE_ORDERED = 4,
    SCORE_ORDER = 50,
    SCORE_COUNT = 40,
};

static void consider(struct candidate *best, const struct candidate *c) {
    if (c->score > best->score) {
        *best = *c;
    }
}

/* Whether e looks at no column but those of the primary key. */
static bool sees_key_alone(const struct chooser *c, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_SLOT) {
        int col = column(c, e);
        return col >= 0 && c->in->table->cols[col].pk_pos > 0;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        if (!sees_key_alone(c, e->args[i])) {
            return false;
        }
    }
    return true;
}

static enum kl_rc try_point(struct chooser *c, struct candidate *best) {
    const struct kl_table *t = c->in->table;
    const struct kl_expr **pk = KL_ARENA_ARRAY(c->in->arena, const struct kl_expr *, t->n_pk + 1);
    if (!pk) {
        return kl_sql__no_room(c->err);
    }
    for (size_t i = 0; i < t->n_pk; i++) {
        pk[i] = find_value(c, t->pk[i], KL_OP_EQ);
        if (!pk[i] || pk[i]->flags & KL_EXPR_SUBQUERY) { /* transactions work keys out by themselves */
            return KL_OK;
        }
    }
    struct candidate x = {.score = SCORE_POINT, .path = {.pk = pk, .ordered = true}};
    if (t->n_pk > 0) {
        x.path.key_alone = !c->in->guard && sees_key_alone(c, c->in->filter);
        consider(best, &x);
    }
    return KL_OK;
}

static void add_range(const struct chooser *c, int col, struct kl_access_path *p) {
    const struct cond *in = find(c, col, OP_IN);
    if (in) {
        p->in = in->values;
        p->n_in = in->n;
        return;
    }
    static const unsigned ops[] = {KL_OP_GT, KL_OP_GE, KL_OP_LT, KL_OP_LE};
    struct kl_access_bound *bounds = KL_ARENA_ARRAY(c->in->arena, struct kl_access_bound, 2);
    for (size_t i = 0; bounds && i < KL_LEN(ops); i++) {
        const struct kl_expr *value = find_value(c, col, ops[i]);
        if (value) {
            bounds[p->n_bounds++] = (struct kl_access_bound){(enum kl_bound_op)i, value};
            i |= 1; /* one a side */
        }
    }
    p->bounds = bounds;
    p->in_set = p->n_bounds > 0 ? NULL : find_value(c, col, OP_IN_SET);
}

static int score_of(const struct kl_access_path *p, const struct entries *e) {
    int score = p->n_eq > 0 ? SCORE_PREFIX + 40 * (int)p->n_eq : 0;
    int more = p->n_in > 0       ? SCORE_IN
               : p->n_bounds > 1 ? SCORE_RANGE
               : p->in_set       ? SCORE_SET
               : p->n_bounds > 0 ? SCORE_HALF
                                 : 0;
    if (e->unique && p->n_eq == e->n && e->index_id) {
        return SCORE_UNIQUE;
    }
    if (score == 0 && more > 0) {
        score = SCORE_FIRST;
    }
    return score + more > 0 ? score + more + (e->index_id ? 0 : SCORE_KEY) : 0;
}

static enum kl_rc try_entries(struct chooser *c, const struct entries *e, struct candidate *best) {
    struct candidate x = {.path = {.index_id = e->index_id, .by_key = e->index_id == 0}};
    struct kl_access_path *p = &x.path;
    const struct kl_expr *eq[KL_INDEX_COLS_MAX];
    for (; p->n_eq < e->n; p->n_eq++) {
        eq[p->n_eq] = find_value(c, e->cols[p->n_eq], KL_OP_EQ);
        if (!eq[p->n_eq]) {
            break;
        }
    }
    if (p->n_eq < e->n) {
        add_range(c, e->cols[p->n_eq], p);
    }
    x.score = score_of(p, e);
    bool bounded = p->n_bounds > 0 || p->n_in > 0;
    p->ordered = c->in->n_order > 0 && serves_order(c, e, p->n_eq, bounded, &p->backward);
    if (p->ordered && x.score > 0) {
        x.score += SCORE_ORDERED * (1 + (c->in->limit != NULL));
    } else if (p->ordered && c->in->limit) {
        x.score = SCORE_ORDER + (e->index_id ? 0 : SCORE_KEY);
    } else if (c->in->counts && !c->in->filter && e->index_id == 0) {
        x.score = SCORE_COUNT; /* entries are shorter than rows, and none is looked up */
    }
    if (x.score <= best->score) {
        return KL_OK;
    }
    p->eq = KL_ARENA_ARRAY(c->in->arena, const struct kl_expr *, p->n_eq + 1);
    if (!p->eq) {
        return kl_sql__no_room(c->err);
    }
    memcpy(p->eq, eq, p->n_eq * sizeof(*eq));
    consider(best, &x);
    return KL_OK;
}

static void try_seq(struct chooser *c, struct candidate *best) {
    struct candidate x = {0};
    struct kl_access_path *p = &x.path;
    const struct kl_expr *at = find_value(c, KL_COL_SEQ, KL_OP_EQ);
    const struct kl_expr *above = find_value(c, KL_COL_SEQ, KL_OP_GT), *below = find_value(c, KL_COL_SEQ, KL_OP_LT);
    p->after_seq = at ? at : above ? above : find_value(c, KL_COL_SEQ, KL_OP_GE);
    p->upto_seq = at ? at : below ? below : find_value(c, KL_COL_SEQ, KL_OP_LE);
    p->ordered = c->in->n_order > 0 && serves_seq_order(c, &p->backward);
    x.score = at                            ? SCORE_UNIQUE + 1
              : p->after_seq && p->upto_seq ? SCORE_FIRST + SCORE_RANGE + SCORE_SEQ
              : p->after_seq || p->upto_seq ? SCORE_FIRST + SCORE_HALF + SCORE_SEQ
              : p->ordered && c->in->limit  ? SCORE_ORDER + SCORE_SEQ
                                            : 1;
    x.score += p->ordered && x.score >= SCORE_FIRST ? SCORE_ORDERED * (1 + (c->in->limit != NULL)) : 0;
    consider(best, &x);
}

/* ---- predicate ranges ---- */

/* Everything that the filter says about one column; equality before IN, before a range. */
static struct kl_predicate_range range_of(const struct chooser *c, int col) {
    const struct cond *eq = find(c, col, KL_OP_EQ);
    struct kl_predicate_range d = {.col = (int16_t)col};
    struct kl_access_path p = {0};
    if (eq) {
        d.in = eq->values;
        d.n_in = 1;
        return d;
    }
    add_range(c, col, &p);
    d.in = p.in;
    d.n_in = p.n_in;
    d.in_set = p.in_set;
    for (size_t i = 0; i < p.n_bounds; i++) {
        *(p.bounds[i].op <= KL_BOUND_GE ? &d.lo : &d.hi) = p.bounds[i].value;
        d.lo_excl |= p.bounds[i].op == KL_BOUND_GT;
        d.hi_excl |= p.bounds[i].op == KL_BOUND_LT;
    }
    bool compared = p.n_in > 0 || p.n_bounds > 0; /* which no NULL stands */
    d.null = !compared && find(c, col, OP_IS_NULL) ? KL_RANGE_NULL : KL_RANGE_VALUE;
    return d;
}

static enum kl_rc find_ranges(
    const struct chooser *c, struct kl_predicate_range **ret, size_t *ret_n, struct kl_err *err) {
    struct kl_predicate_range *list = KL_ARENA_ARRAY(c->in->arena, struct kl_predicate_range, c->n + 1);
    size_t n = 0;
    if (!list) {
        return kl_sql__no_room(err);
    }
    for (size_t i = 0; i < c->n; i++) {
        size_t before = 0;
        while (c->conds[before].col != c->conds[i].col) {
            before++;
        }
        if (before == i && c->conds[i].col >= 0) {
            list[n++] = range_of(c, c->conds[i].col);
        }
    }
    *ret = list;
    *ret_n = n;
    return KL_OK;
}

enum kl_rc kl_sql__choose_access(const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err) {
    const struct kl_table *t = in->table;
    struct chooser c = {.in = in, .err = err};
    struct candidate best = {0};
    struct kl_predicate_range *filter_ranges;
    if (t->type == KL_TABLE_SYSTEM || t->type == KL_TABLE_VIEW) {
        return KL_OK;
    }
    KL_TRY(collect_all(&c));
    try_seq(&c, &best);
    if (t->type != KL_TABLE_STREAM) {
        KL_TRY(try_point(&c, &best));
        if (t->n_pk > 0) {
            struct entries key = {.cols = t->pk, .n = t->n_pk, .unique = true};
            KL_TRY(try_entries(&c, &key, &best));
        }
        for (size_t i = 0; i < t->n_indexes; i++) {
            const struct kl_index *x = &t->indexes[i];
            struct entries e = {x->cols, x->n_cols, x->id, x->unique};
            if (x->state == KL_INDEX_READY && x->method == KL_INDEX_BTREE) {
                KL_TRY(try_entries(&c, &e, &best));
            }
        }
    }
    if (in->filter && t->type != KL_TABLE_STREAM && best.score < SCORE_PREFIX) {
        const struct kl_access_search *search;
        KL_TRY(kl_sql__find_search(in, &search, err));
        best.path = search ? (struct kl_access_path){.search = search} : best.path;
    }
    KL_TRY(find_ranges(&c, &filter_ranges, &best.path.n_filter_ranges, err));
    best.path.filter_ranges = filter_ranges;
    best.path.newest_likely = !best.path.ordered && in->limit && in->n_order > 0 && in->order[0].descending;
    best.path.score = best.score;
    *ret = best.path;
    return KL_OK;
}

/* ---- what a subscription is found by ---- */

enum {
    DEMAND_KEY = 6, /* a column whose values are unique */
    DEMAND_EQ = 5,
    DEMAND_IN = 4,
    DEMAND_RANGE = 3, /* closed on both sides */
    DEMAND_FLAG = 2,  /* half of the rows have the same boolean */
    DEMAND_HALF = 1,
};

static bool is_unique(const struct kl_table *t, int col) {
    bool unique = t->n_pk == 1 && t->pk[0] == col;
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        unique |= x->unique && x->n_cols == 1 && x->cols[0] == col;
    }
    return unique;
}

/* How much it narrows; 0: too little for a subscription to be found by it. */
static int score_range(const struct kl_table *t, const struct kl_predicate_range *d) {
    if (d->n_in == 1) {
        bool flag = t->cols[d->col].type.id == KL_T_BOOLEAN;
        return flag ? DEMAND_FLAG : is_unique(t, d->col) ? DEMAND_KEY : DEMAND_EQ;
    }
    return d->n_in > 0 || d->in_set ? DEMAND_IN : d->lo && d->hi ? DEMAND_RANGE : d->lo || d->hi ? DEMAND_HALF : 0;
}

enum kl_rc kl_sql__choose_range(const struct kl_access_input *in, struct kl_predicate_range *ret, struct kl_err *err) {
    struct chooser c = {.in = in, .err = err};
    struct kl_predicate_range *list;
    size_t n;
    int best = 0;
    *ret = (struct kl_predicate_range){.col = -1};
    KL_TRY(collect_all(&c));
    KL_TRY(find_ranges(&c, &list, &n, err));
    for (size_t i = 0; i < n; i++) {
        int score = score_range(in->table, &list[i]);
        if (score > best) {
            *ret = list[i];
            best = score;
        }
    }
    return KL_OK;
}

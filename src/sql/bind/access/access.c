/* Chooses the access path for one table of a statement: a primary key lookup, ranges of the primary key or of indexes,
 * a range of _seq, or a scan of the partition.
 *
 * Each key and index is matched against the conditions, both alone and combined with each OR, and gets a score for its
 * selectivity. From best to worst:
 *
 *     equalities on the whole primary key (a single lookup)
 *     equalities on all columns of a unique index
 *     equalities on the longest prefix of an index, then IN, then a range of the next column
 *     words in a text index (search.c)
 *     an IN list or a range on the first column of an index or of the key, or a range of _seq
 *     a scan of the partition
 *
 * Scores are not based on statistics, so the choice is not final. The main path is the best candidate or, with a LIMIT,
 * the best one that provides the order. Candidates that use other conditions are attached as alternatives, and the
 * engine chooses among them at run time by counting entries. A skip scan (plan/skip.h) is also attached for a condition
 * that applies only to the second column of a key or index.
 *
 * The conditions of a policy filter are used like those of the statement's filter. The complete filter is still
 * evaluated on every row, so a path may return extra rows but must never omit a matching one. */
#include "sql/bind/access/access.h"
#include "catalog/system_ids.h"
#include "sql/bind/access/gin.h"
#include "sql/exec/agg.h"
#include "sql/expr/slots.h"
#include "sql/plan/hidden_rows.h"
#include "sql/plan/step.h"

#define MAX_OTHERS 3
#define MAX_BOUNDS 6
#define MAX_ENDS 8

enum {
    SCORE_POINT = 1000,
    SCORE_UNIQUE = KL_SCORE_UNIQUE,
    SCORE_PREFIX = KL_SCORE_EQUAL,
    /* base score for a condition other than an equality on the first column of a key or index */
    SCORE_FIRST = KL_SCORE_RANGE,
    SCORE_EQ = 40, /* score added for each equality */
    SCORE_IN = 30,
    SCORE_RANGE = 20, /* score added for a range with both bounds */
    SCORE_SET = 18,
    SCORE_HALF = 10,
    SCORE_WEAK = 3, /* replaces the usual score of an unselective condition, such as IS NOT NULL */
    SCORE_SEQ = 5,  /* bonus for a range of _seq (row version), whose scan reads rows without an index lookup */
    SCORE_KEY = 1,
    SCORE_ORDERED = 4,
};

/* ---- ranges of one key or index ---- */

/* The restrictions that the top-level conditions (those outside any OR) and one OR arm place on the columns of a key or
 * index. The arrays of `path` point into this struct. */
struct box {
    struct kl_access_path path;
    const struct kl_expr *eq[KL_INDEX_COLS_MAX];
    struct kl_access_bound bounds[MAX_BOUNDS];
    const struct kl_conds *conds[2]; /* [0]: conditions of the current OR arm; [1]: conditions outside any OR */
    uint64_t used[2];                /* for each entry of conds, a bit mask of the conditions that the path uses */
    size_t n_fixed;                  /* number of leading key columns that have a single value in each scanned range */
    int points;
    bool has_equality, is_strong;
};

static void use_cond(struct box *b, size_t side, const struct kl_cond *x, int points) {
    b->used[side] |= (uint64_t)1 << (x - b->conds[side]->list);
    b->points += x->is_weak ? SCORE_WEAK : points;
    b->is_strong |= !x->is_weak;
}

static const struct kl_cond *take_cond(struct box *b, int col, unsigned op, int points) {
    for (size_t side = 0; side < 2; side++) {
        const struct kl_cond *x = kl_conds__find(b->conds[side], col, op);
        if (x) {
            use_cond(b, side, x, points);
            return x;
        }
    }
    return NULL;
}

/* Adds the comparisons, NOT NULL tests and LIKE patterns on a column as bounds of the range, and scores them. */
static void take_bounds(struct box *b, int col) {
    static const unsigned ops[] = {[KL_BOUND_GT] = KL_OP_GT,
        [KL_BOUND_GE] = KL_OP_GE,
        [KL_BOUND_LT] = KL_OP_LT,
        [KL_BOUND_LE] = KL_OP_LE,
        [KL_BOUND_NOT_NULL] = KL_COND_NOT_NULL,
        [KL_BOUND_LIKE] = KL_OP_LIKE};
    bool below = false, above = false;
    for (size_t side = 0; side < 2; side++) {
        for (const struct kl_cond *x = b->conds[side]->list; x < b->conds[side]->list + b->conds[side]->n; x++) {
            for (unsigned op = 0; x->col == col && !x->only_range && op < KL_LEN(ops); op++) {
                if (x->op != ops[op] || b->path.n_bounds == MAX_BOUNDS) {
                    continue;
                }
                use_cond(b, side, x, 0);
                b->bounds[b->path.n_bounds++] =
                    (struct kl_access_bound){(enum kl_bound_op)op, op == KL_BOUND_NOT_NULL ? NULL : x->values[0]};
                below |= op == KL_BOUND_GT || op == KL_BOUND_GE;
                above |= op == KL_BOUND_LT || op == KL_BOUND_LE;
            }
        }
    }
    if (below && above) {
        b->points += SCORE_RANGE;
    } else if (below || above) {
        b->points += SCORE_HALF;
    }
}

/* Finds an equality on a column, or an IS NULL test if `key` is an index, and marks it as used. Conditions outside any
 * OR take precedence, so that a column that the ordering treats as constant has the same value in every scanned index
 * range. */
static const struct kl_cond *take_equality(struct box *b, const struct kl_key_cols *key, int col, int points) {
    for (size_t side = 2; side-- > 0;) {
        const struct kl_cond *x = kl_conds__find(b->conds[side], col, KL_OP_EQ);
        x = x || key->index_id == 0 ? x : kl_conds__find(b->conds[side], col, KL_COND_IS_NULL);
        if (x) {
            use_cond(b, side, x, points);
            return x;
        }
    }
    return NULL;
}

/* Extends the access path with the conditions on the next column of the key. Returns false if the column can have more
 * than one value within a scanned index range, because later columns then cannot narrow that range. */
static bool take_column(struct box *b, const struct kl_key_cols *key, int col) {
    struct kl_access_path *p = &b->path;
    bool listed = p->n_in > 0 || p->in_set;
    const struct kl_cond *x = take_equality(b, key, col, listed ? SCORE_HALF : SCORE_EQ);
    if (x) {
        p->null_eqs |= (uint32_t)(x->op == KL_COND_IS_NULL) << (p->n_eq + p->n_eq_after);
        b->eq[p->n_eq + p->n_eq_after] = x->values[0];
        b->has_equality |= !listed && !x->is_weak;
        ++*(listed ? &p->n_eq_after : &p->n_eq);
        return true;
    }
    if (!listed && (x = take_cond(b, col, KL_COND_IN, SCORE_IN)) != NULL) {
        p->in = x->values;
        p->n_in = x->n;
        return true;
    }
    take_bounds(b, col);
    if (!listed && p->n_bounds == 0 && (x = take_cond(b, col, KL_COND_IN_SET, SCORE_SET)) != NULL) {
        p->in_set = x->values[0];
    }
    return x != NULL;
}

/* Initializes *b, the restrictions on one key or index, and extends its access path column by column for as long as
 * conditions apply. `arm` is NULL if there is no OR. In a skip scan, `any` is the placeholder for the values of the
 * first column; otherwise it is NULL. */
static void take_columns(const struct kl_chooser *c, const struct kl_key_cols *key, const struct kl_conds *arm,
    const struct kl_expr *any, struct box *b) {
    static struct kl_cond nothing;
    static const struct kl_conds none = {.list = &nothing, .is_complete = true};
    *b = (struct box){.conds = {arm ? arm : &none, &c->top}, .n_fixed = any != NULL};
    b->path = (struct kl_access_path){
        .index_id = key->index_id, .by_key = key->index_id == 0, .eq = b->eq, .in_set = any, .bounds = b->bounds};
    while (b->n_fixed < key->n && take_column(b, key, key->cols[b->n_fixed])) {
        b->n_fixed++;
    }
}

/* Builds and scores the access path over one key or index, using the conditions outside any OR and one OR arm, which
 * may be NULL. */
static void fill_box(
    const struct kl_chooser *c, const struct kl_key_cols *key, const struct kl_conds *arm, struct box *b) {
    struct kl_access_path *p = &b->path;
    take_columns(c, key, arm, NULL, b);
    if (key->unique && key->index_id && p->n_eq == key->n && p->null_eqs == 0) {
        p->score = SCORE_UNIQUE;
    } else if (b->points > 0 || key->is_partial) {
        b->points += key->is_partial ? SCORE_WEAK : 0;
        p->score = (b->has_equality ? SCORE_PREFIX : SCORE_FIRST) + b->points + (key->index_id ? 0 : SCORE_KEY);
    }
    const struct kl_cond *when = arm ? kl_conds__find(arm, KL_COL_NONE, KL_COND_WHEN) : NULL;
    p->when = when ? when->values[0] : NULL;
    /* an OR arm whose conditions are all unused does not narrow the access path */
    p->score = arm && b->used[0] == 0 ? 0 : p->score;
    b->used[0] |= when ? (uint64_t)1 << (when - arm->list) : 0;
}

/* Copies the access path that was built in a struct box to *to, and its arrays to the plan's arena. */
static enum kl_rc copy_box_path(const struct kl_chooser *c, const struct box *b, struct kl_access_path *to) {
    const struct kl_access_path *p = &b->path;
    size_t n_eq = p->n_eq + p->n_eq_after;
    const struct kl_expr **eq = KL_ARENA_ARRAY(c->in->arena, const struct kl_expr *, n_eq + 1);
    struct kl_access_bound *bounds = KL_ARENA_ARRAY(c->in->arena, struct kl_access_bound, p->n_bounds + 1);
    KL_TRY_ALLOC(eq && bounds, c->err);
    *to = *p;
    to->eq = memcpy(eq, b->eq, n_eq * sizeof(*eq));
    to->bounds = memcpy(bounds, b->bounds, p->n_bounds * sizeof(*bounds));
    return KL_OK;
}

/* ---- candidates ---- */

struct candidate {
    const struct kl_key_cols *key; /* key or index to read, or NULL if each OR arm chooses its own index */
    /* the OR whose arms become index ranges, or NULL to use only the conditions outside any OR */
    const struct kl_arms *arms;
    uint64_t used; /* bit mask of the conditions outside any OR that every index range of this path uses */
    size_t n_fixed;
    int score;
    bool exact, is_weak;
    struct kl_access_path order; /* holds only the ordering fields of the path */
};

struct candidates {
    struct kl_key_cols *keys;
    size_t n_keys;
    struct candidate *list;
    size_t n;
};

static bool uses_all(const struct kl_conds *conds, uint64_t used) {
    bool all = conds->is_complete;
    for (size_t i = 0; all && i < conds->n; i++) {
        all = conds->list[i].only_range || (used >> i & 1);
    }
    return all;
}

/* Builds the index restrictions for OR arm i of a candidate access path. If the candidate has no fixed key or index,
 * the best one for that arm is used. */
static void fill_arm(
    const struct kl_chooser *c, const struct candidates *all, const struct candidate *x, size_t i, struct box *b) {
    const struct kl_conds *arm = x->arms ? &x->arms->list[i] : NULL;
    const struct kl_key_cols *best = x->key;
    int most = -1;
    for (size_t k = 0; !x->key && k < all->n_keys; k++) {
        fill_box(c, &all->keys[k], arm, b);
        best = b->path.score > most ? &all->keys[k] : best;
        most = KL_MAX(most, b->path.score);
    }
    fill_box(c, best, arm, b);
}

/* Scores a combination of a key and an OR, and adds it to the candidate access paths. An OR gets the score of its least
 * selective arm, and slightly less than the same conditions without OR. An arm that narrows nothing disqualifies the
 * candidate, unless the arm depends on a row-independent condition, as in `$1 IS NULL OR kind = $1`. */
static void add_candidate(
    const struct kl_chooser *c, struct candidates *all, const struct kl_key_cols *key, const struct kl_arms *arms) {
    struct candidate x = {.key = key, .arms = arms, .used = UINT64_MAX, .n_fixed = SIZE_MAX, .score = SCORE_POINT};
    struct box b;
    uint32_t first_index = 0;
    bool differ = false, narrows = false, optional = false;
    x.exact = key && !c->in->policy_filter && arms == c->all_ors;
    for (size_t i = 0; i < (arms ? arms->n : 1); i++) {
        fill_arm(c, all, &x, i, &b);
        if (arms && b.path.score == 0 && !b.path.when) {
            return;
        }
        optional |= b.path.score == 0 && b.path.when;
        x.score = b.path.score > 0 || !arms ? KL_MIN(x.score, b.path.score) : x.score;
        first_index = narrows ? first_index : b.path.index_id;
        differ |= b.path.score > 0 && b.path.index_id != first_index;
        narrows |= b.path.score > 0;
        x.used &= b.used[1];
        x.n_fixed = KL_MIN(x.n_fixed, b.n_fixed);
        x.exact &= uses_all(b.conds[0], b.used[0]) && uses_all(&c->top, b.used[1]);
        x.is_weak |= !b.is_strong || (arms && b.used[1] == 0);
    }
    if (arms && (!narrows || (!key && !differ))) {
        return;
    }
    if (optional) {
        x.score = SCORE_FIRST;
    } else if (arms) {
        x.score = KL_MIN(x.score, SCORE_UNIQUE - SCORE_EQ) - 1;
    }
    if (key && !key->is_unordered && c->in->n_order > 0) {
        kl_chooser__order(c, key, x.n_fixed, &x.order);
    }
    all->list[all->n++] = x;
}

/* Lists the primary key and the ready B-tree indexes, and creates a candidate access path for each, both alone and with
 * each OR of the filter. */
static enum kl_rc find_candidates(struct kl_chooser *c, struct candidates *all) {
    const struct kl_table *t = c->in->table;
    all->keys = KL_ARENA_ARRAY(&c->arena, struct kl_key_cols, t->n_indexes + 1);
    all->list = KL_ARENA_ARRAY(&c->arena, struct candidate, (t->n_indexes + 2) * (c->n_ors + 1));
    KL_TRY_ALLOC(all->keys && all->list, c->err);
    if (t->n_pk > 0) {
        all->keys[all->n_keys++] = (struct kl_key_cols){.cols = t->pk, .n = t->n_pk, .unique = true};
    }
    for (const struct kl_index *x = t->indexes; x != NULL && x < t->indexes + t->n_indexes; x++) {
        const struct kl_bound_index *bound = c->indexed ? &c->indexed->indexes[x - t->indexes] : NULL;
        bool is_partial = bound && bound->predicate;
        if (x->state != KL_INDEX_READY || x->method != KL_INDEX_BTREE ||
            (is_partial && !kl_sql__implies(&c->matcher, c->in->filter, bound->predicate))) {
            continue;
        }
        /* An ordered scan may switch to sorting the rows by their columns (storage/scan/scan_sorted.c). That requires
         * plain columns, and a residual filter that excludes the rows outside a partial index. */
        all->keys[all->n_keys++] = (struct kl_key_cols){.cols = bound ? bound->cols : x->cols,
            .n = x->n_cols,
            .index_id = x->id,
            .unique = x->unique,
            .is_partial = is_partial,
            .is_unordered = kl_index_has_expressions(x) || (is_partial && c->in->first > 0)};
    }
    for (size_t i = 0; all->n_keys > 0 && i <= c->n_ors; i++) {
        const struct kl_arms *arms = i > 0 ? &c->ors[i - 1] : NULL;
        for (size_t k = 0; k < all->n_keys; k++) {
            KL_TRY(kl_sql__work(KL_SQL_NODE_STEPS * (arms ? arms->n : 1), c->err));
            add_candidate(c, all, &all->keys[k], arms);
        }
        if (arms) {
            add_candidate(c, all, NULL, arms);
        }
    }
    return KL_OK;
}

/* Builds the index ranges that a candidate access path scans, in the plan's arena. The ordering fields of *ret are not
 * set. */
static enum kl_rc build_candidate_path(
    const struct kl_chooser *c, const struct candidates *all, const struct candidate *x, struct kl_access_path *ret) {
    struct box b;
    if (!x->arms) {
        fill_arm(c, all, x, 0, &b);
        return copy_box_path(c, &b, ret);
    }
    struct kl_access_path *arms = KL_ARENA_ARRAY(c->in->arena, struct kl_access_path, x->arms->n);
    KL_TRY_ALLOC(arms, c->err);
    for (size_t i = 0; i < x->arms->n; i++) {
        fill_arm(c, all, x, i, &b);
        KL_TRY(copy_box_path(c, &b, &arms[i]));
    }
    *ret = (struct kl_access_path){.index_id = x->key ? x->key->index_id : 0,
        .by_key = x->key && x->key->index_id == 0,
        .arms = arms,
        .n_arms = x->arms->n,
        .score = x->score};
    return KL_OK;
}

/* ---- ranking ---- */

static bool has_order(const struct kl_access_path *p) { return p->ordered || p->n_ordered > 0; }

/* Returns true if the candidate access path x uses a condition that y does not. */
static bool uses_other_condition(const struct kl_chooser *c, const struct candidate *x, const struct candidate *y) {
    return (x->used & ~y->used) != 0 || (x->arms && x->arms != y->arms && y->arms != c->all_ors);
}

static int rank_of(const struct kl_chooser *c, const struct candidate *x) {
    int order;
    if (x->order.ordered) {
        order = c->in->limit ? 2 * SCORE_ORDERED : SCORE_ORDERED;
    } else {
        order = (int)KL_MIN(x->order.n_ordered, (size_t)SCORE_ORDERED - 1);
    }
    return x->score + order + (x->exact && x->score > 0 ? SCORE_KEY : 0);
}

/* Returns the highest-ranked candidate access path that narrows the scan or, with by_order, that provides an order.
 * Returns NULL if there is none. */
static const struct candidate *find_best(const struct kl_chooser *c, const struct candidates *all, bool by_order) {
    const struct candidate *best = NULL;
    for (size_t i = 0; i < all->n; i++) {
        const struct candidate *x = &all->list[i];
        if ((by_order ? has_order(&x->order) : x->score > 0) && (!best || rank_of(c, x) > rank_of(c, best))) {
            best = x;
        }
    }
    return best;
}

/* Attaches up to MAX_OTHERS alternative access paths to *p. Each uses a condition that the paths before it do not, or
 * is an OR with a higher score. A path that is unique, or that returns exactly the matching rows, gets no
 * alternatives. */
static enum kl_rc add_alternatives(
    const struct kl_chooser *c, const struct candidates *all, const struct candidate *taken, struct kl_access_path *p) {
    const struct candidate *chosen[MAX_OTHERS + 1] = {taken};
    size_t n = 1;
    for (; n <= MAX_OTHERS && !taken->exact && taken->score < SCORE_UNIQUE; n++) {
        for (const struct candidate *x = all->list; x < all->list + all->n; x++) {
            bool adds = x->score > (chosen[n] ? chosen[n]->score : 0);
            for (size_t i = 0; adds && i < n; i++) {
                adds = uses_other_condition(c, x, chosen[i]) || (x->arms && x->score > chosen[i]->score);
            }
            chosen[n] = adds ? x : chosen[n];
        }
        if (!chosen[n]) {
            break;
        }
    }
    struct kl_access_path *others = n > 1 ? KL_ARENA_ARRAY(c->in->arena, struct kl_access_path, n - 1) : NULL;
    if (!others && n != 1) {
        return kl_fail_memory(c->err);
    }
    for (size_t i = 1; i < n; i++) {
        KL_TRY(build_candidate_path(c, all, chosen[i], &others[i - 1]));
    }
    p->alternatives = others;
    p->n_alternatives = n - 1;
    return KL_OK;
}

static enum kl_rc append_alternative(
    const struct kl_chooser *c, struct kl_access_path *p, const struct kl_access_path *other) {
    struct kl_access_path *others = KL_ARENA_ARRAY(c->in->arena, struct kl_access_path, p->n_alternatives + 1);
    KL_TRY_ALLOC(others, c->err);
    for (size_t i = 0; i < p->n_alternatives; i++) {
        others[i] = p->alternatives[i];
    }
    others[p->n_alternatives++] = *other;
    p->alternatives = others;
    return KL_OK;
}

/* Attaches the most selective skip scan that uses a condition that no candidate access path uses. A path with an
 * equality needs none, because it already reads few rows. */
static enum kl_rc add_skip_scan(const struct kl_chooser *c, const struct candidates *all, struct kl_access_path *p) {
    static const struct kl_expr any = {.kind = KL_EXPR_KIND_CONST};
    const struct kl_key_cols *best = NULL;
    uint64_t used = 0;
    int most = SCORE_HALF - 1;
    struct box b;
    for (size_t i = 0; i < all->n; i++) {
        used |= all->list[i].used;
    }
    for (size_t k = 0; k < all->n_keys && p->score < SCORE_PREFIX; k++) {
        take_columns(c, &all->keys[k], NULL, &any, &b);
        int points = b.points + (b.path.n_eq_after > 0 ? SCORE_EQ : 0);
        if (b.is_strong && (b.used[1] & ~used) != 0 && points > most) {
            best = &all->keys[k];
            most = points;
        }
    }
    if (!best) {
        return KL_OK;
    }
    struct kl_access_path skipping = {0};
    take_columns(c, best, NULL, &any, &b);
    KL_TRY(copy_box_path(c, &b, &skipping));
    return append_alternative(c, p, &skipping);
}

/* ---- the residual filter ---- */

struct tests {
    struct kl_expr **list; /* the collected conditions, or NULL if they are only being counted */
    size_t n;
};

/* Collects the AND operands of e that are not volatile, have no subquery, and read only this table's columns. Returns
 * true if all operands qualify. */
static bool add_tests(const struct kl_access_input *in, const struct kl_expr *e, struct tests *to) {
    bool all = true;
    if (e != NULL && e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_AND) {
        for (uint32_t i = 0; i < e->n_args; i++) {
            all &= add_tests(in, e->args[i], to);
        }
    } else if (e != NULL) {
        all = !(e->flags & (KL_EXPR_VOLATILE | KL_EXPR_SUBQUERY | KL_EXPR_QUERY)) && in->first == 0 &&
              kl_expr_slots_read(e) <= in->n_slots;
        if (all && to->list) {
            to->list[to->n] = (struct kl_expr *)e;
        }
        to->n += all;
    }
    return all;
}

/* Builds the path's residual filter from the parts of the filter that can be evaluated during the scan. */
static enum kl_rc add_residual_filter(struct kl_chooser *c, struct kl_access_path *p) {
    const struct kl_access_input *in = c->in;
    struct kl_expr_builder b = {.arena = in->arena};
    struct kl_expr *test = (struct kl_expr *)in->filter;
    struct tests tests = {0};
    if (!add_tests(in, in->filter, &tests)) {
        tests = (struct tests){.list = KL_ARENA_ARRAY(&c->arena, struct kl_expr *, tests.n + 1)};
        KL_TRY_ALLOC(tests.list, c->err);
        add_tests(in, in->filter, &tests);
        test = tests.list[0];
        if (tests.n > 1) {
            KL_TRY(kl_expr_logic(&b, KL_EXPR_AND, tests.list, tests.n, 0, &test, c->err));
        }
    }
    size_t n_slots = tests.n > 0 ? kl_expr_slots_read(test) : 0;
    struct kl_residual_filter *s = KL_ARENA_NEW(in->arena, struct kl_residual_filter);
    int16_t *slots = KL_ARENA_ARRAY(in->arena, int16_t, n_slots + 1);
    KL_TRY_ALLOC(s && slots, c->err);
    for (size_t i = 0; i < n_slots; i++) {
        slots[i] = in->slots[i];
    }
    *s = (struct kl_residual_filter){.test = tests.n > 0 ? test : NULL, .slots = slots, .n_slots = n_slots};
    p->residual = s;
    return KL_OK;
}

/* ---- the path ---- */

static const struct kl_expr *find_value(const struct kl_chooser *c, int col, unsigned op) {
    const struct kl_cond *found = kl_conds__find(&c->top, col, op);
    return found ? *found->values : NULL;
}

/* Returns true if e reads only columns of the primary key. */
static bool reads_only_key(const struct kl_chooser *c, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_SLOT) {
        int col = kl_chooser__column(c, e);
        return col >= 0 && c->in->table->cols[col].pk_pos > 0;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        if (!reads_only_key(c, e->args[i])) {
            return false;
        }
    }
    return true;
}

/* Sets *p to a point lookup if every primary key column has an equality. Otherwise *p is unchanged. */
static enum kl_rc try_point(const struct kl_chooser *c, struct kl_access_path *p) {
    const struct kl_table *t = c->in->table;
    const struct kl_expr *found[KL_PK_COLS_MAX];
    for (size_t i = 0; i < t->n_pk; i++) {
        found[i] = find_value(c, t->pk[i], KL_OP_EQ);
        if (!found[i] || found[i]->flags & KL_EXPR_SUBQUERY) {
            /* no point lookup if a key value needs a subquery, because transactions evaluate key values separately from
             * the statement */
            return KL_OK;
        }
    }
    const struct kl_expr **pk = KL_ARENA_ARRAY(c->in->arena, const struct kl_expr *, t->n_pk);
    KL_TRY_ALLOC(pk, c->err);
    *p = (struct kl_access_path){.pk = memcpy(pk, found, t->n_pk * sizeof(*pk)),
        .key_only = !c->in->policy_filter && reads_only_key(c, c->in->filter),
        .ordered = true,
        .score = SCORE_POINT};
    return KL_OK;
}

/* Returns a scored path that scans the partition in _seq order, restricted by any conditions on _seq. */
static struct kl_access_path seq_scan_path(const struct kl_chooser *c) {
    struct kl_access_path p = {0};
    const struct kl_expr *at = find_value(c, KL_COL_SEQ, KL_OP_EQ);
    const struct kl_expr *above = find_value(c, KL_COL_SEQ, KL_OP_GT), *below = find_value(c, KL_COL_SEQ, KL_OP_LT);
    if (at) {
        p.after_seq = p.upto_seq = at;
    } else {
        p.after_seq = above ? above : find_value(c, KL_COL_SEQ, KL_OP_GE);
        p.upto_seq = below ? below : find_value(c, KL_COL_SEQ, KL_OP_LE);
    }
    p.ordered = kl_chooser__seq_order(c, &p.backward);
    if (at) {
        p.score = SCORE_UNIQUE + SCORE_EQ;
    } else if (p.after_seq && p.upto_seq) {
        p.score = SCORE_FIRST + SCORE_RANGE + SCORE_SEQ;
    } else if (p.after_seq || p.upto_seq) {
        p.score = SCORE_FIRST + SCORE_HALF + SCORE_SEQ;
    }
    return p;
}

static bool only_counts(const struct kl_access_input *in) {
    bool does = in->n_aggs > 0;
    for (size_t i = 0; does && i < in->n_aggs; i++) {
        does = kl_agg_counts_rows(&in->aggs[i]);
    }
    return does || in->count_only;
}

/* Returns the candidate access path to use, or NULL if the scan in _seq order, passed as `rows`, is better. */
static const struct candidate *pick_candidate(
    const struct kl_chooser *c, const struct candidates *all, const struct kl_access_path *rows) {
    const struct kl_access_input *in = c->in;
    const struct candidate *best = find_best(c, all, false), *ordered = in->limit ? find_best(c, all, true) : NULL;
    int rows_rank = rows->score + (rows->ordered ? SCORE_ORDERED * (1 + (in->limit != NULL)) : 0);
    if (best ? rows_rank >= rank_of(c, best) : rows->score > 0 || (rows->ordered && in->limit)) {
        return NULL;
    }
    if (ordered && (!best || best->score < SCORE_UNIQUE)) {
        return ordered;
    }
    if (!best && !in->filter && !in->policy_filter && all->n > 0 && only_counts(in)) {
        /* Scan a key instead of the table, because its entries are smaller and can be counted without reading rows. */
        return &all->list[0];
    }
    return best;
}

/* Chooses among a point lookup, a scan by _seq and the index candidates, and attaches the residual filter and the
 * alternative paths. */
static enum kl_rc choose_path(struct kl_chooser *c, struct kl_access_path *p) {
    const struct kl_table *t = c->in->table;
    struct candidates all = {0};
    *p = seq_scan_path(c);

    /* Only the writer thread can look up the key of a STREAM table. */
    const struct kl_plan *plan = c->in->plan;
    bool is_delete_target = plan != NULL && plan->kind == KL_PLAN_DELETE && p == &plan->access;
    if ((t->type != KL_TABLE_STREAM || is_delete_target) && t->n_pk > 0) {
        KL_TRY(try_point(c, p));
    }
    if (p->pk || t->type == KL_TABLE_STREAM) {
        return KL_OK;
    }
    KL_TRY(find_candidates(c, &all));
    const struct candidate *x = pick_candidate(c, &all, p), *best = find_best(c, &all, false);
    if (!x) {
        return kl_access_reads_all(p) && !p->ordered ? add_skip_scan(c, &all, p) : KL_OK;
    }
    KL_TRY(build_candidate_path(c, &all, x, p));
    p->exact = x->exact;
    p->is_weak = best && best->is_weak;
    p->score = best ? best->score : 0;
    p->ordered = x->order.ordered;
    p->n_ordered = x->order.n_ordered;
    p->backward = x->order.backward;
    p->n_merged = x->order.n_merged;
    p->nulls_moved = x->order.nulls_moved;
    p->nulls_col = x->order.nulls_col;
    p->limit = c->in->limit;
    p->offset = c->in->offset;
    if (has_order(p) && !p->exact) {
        KL_TRY(add_residual_filter(c, p));
    }
    KL_TRY(add_alternatives(c, &all, x, p));
    return add_skip_scan(c, &all, p);
}

/* Replaces *p with one single-row path per aggregate, if all aggregates are MIN or MAX and have an ordered path. For
 * example, MIN(x) needs only the first row of ORDER BY x NULLS LAST. Otherwise *p is unchanged. */
static enum kl_rc try_min_max(struct kl_chooser *c, struct kl_access_path *p) {
    const struct kl_access_input *in = c->in;
    struct kl_expr_builder b = {.arena = in->arena};
    struct kl_expr *one;
    bool may = in->n_aggs <= MAX_ENDS && add_tests(in, in->filter, &(struct tests){0});
    for (const struct kl_agg *a = in->aggs; may && a < in->aggs + in->n_aggs; a++) {
        may = (a->kind == KL_AGG_MIN || a->kind == KL_AGG_MAX) && !a->filter &&
              kl_chooser__column(c, a->arg) != KL_COL_NONE;
    }
    if (!may) {
        return KL_OK;
    }
    struct kl_access_path *ends = KL_ARENA_ARRAY(in->arena, struct kl_access_path, in->n_aggs);
    KL_TRY_ALLOC(ends, c->err);
    KL_TRY(kl_expr_const(&b, kl_val_i64(1), &one, c->err));
    for (size_t i = 0; i < in->n_aggs; i++) {
        struct kl_order_key key = {.expr = in->aggs[i].arg, .descending = in->aggs[i].kind == KL_AGG_MAX};
        struct kl_access_input first = *in;
        first.order = &key;
        first.n_order = 1;
        first.limit = one;
        first.offset = NULL;
        c->in = &first;
        enum kl_rc rc = choose_path(c, &ends[i]);
        c->in = in;
        if (rc != KL_OK || !ends[i].ordered) {
            return rc;
        }
        if (!ends[i].residual) {
            KL_TRY(add_residual_filter(c, &ends[i]));
        }
    }
    *p = (struct kl_access_path){.ends = ends, .n_ends = in->n_aggs, .score = p->score};
    return KL_OK;
}

/* Sets *ret to a search of a text or GIN index that replaces the path, if there is one. If the path may be faster, it
 * stays, and the search becomes its last alternative. That applies to a path with an equality, and for a GIN index also
 * to one that can stop at the LIMIT. */
static enum kl_rc add_search(struct kl_chooser *c, struct kl_access_path *p, const struct kl_access_search **ret) {
    bool has_equality = p->score >= SCORE_PREFIX;
    bool is_repeated = c->in->filter->flags & KL_EXPR_OUTER_PARAM || (p->n_eq > 0 && p->eq[0]->flags & KL_EXPR_ROW);
    if (has_equality && (p->score >= SCORE_UNIQUE || p->exact || is_repeated || !kl_access_reads_entries(p))) {
        return KL_OK;
    }

    bool may_be_faster = has_equality;
    KL_TRY(kl_sql__find_search(c->in, ret, c->err));
    if (*ret == NULL) {
        KL_TRY(kl_sql__find_gin_search(c->in, ret, c->err));
        may_be_faster |=
            p->ordered && p->limit && kl_access_reads_entries(p) && p->residual && p->residual->test && !is_repeated;
    }
    if (*ret == NULL || !may_be_faster) {
        return KL_OK;
    }

    const struct kl_access_path searching = {.search = *ret};
    *ret = NULL;
    return append_alternative(c, p, &searching);
}

/* Chooses the access path, and replaces it with an index search or with MIN/MAX lookups if those are better. Adds the
 * ranges of column values that the filter implies. */
static enum kl_rc choose_access(struct kl_chooser *c, struct kl_access_path *p) {
    const struct kl_access_input *in = c->in;
    const struct kl_access_search *search = NULL;
    struct kl_predicate_range *ranges;
    size_t n_ranges;
    bool stored = in->table->type != KL_TABLE_STREAM;
    KL_TRY(choose_path(c, p));
    kl_sql__report(in->misses_constants, p->score < SCORE_UNIQUE && kl_chooser__misses_constants(c));
    /* The duration of an index search would reveal the words of hidden rows, so the policy narrows the scan instead. */
    if (in->filter && stored && !kl_policy_filter_depends_on_row(in->policy_filter)) {
        KL_TRY(add_search(c, p, &search));
    }
    if (search) {
        *p = (struct kl_access_path){.search = search, .score = SCORE_PREFIX - 1};
    } else if (stored && in->n_aggs > 0 && p->score < SCORE_UNIQUE) {
        KL_TRY(try_min_max(c, p));
    }
    if (!p->pk) {
        KL_TRY(kl_chooser__consistency_test(c, &p->when));
    }
    KL_TRY(kl_chooser__ranges(c, &ranges, &n_ranges));
    p->filter_ranges = ranges;
    p->n_filter_ranges = n_ranges;
    KL_TRY(kl_chooser__arm_ranges(c, &p->arm_ranges, &p->n_arm_ranges));
    for (size_t i = 0; i < p->n_ends; i++) {
        struct kl_access_path *end = (struct kl_access_path *)&p->ends[i];
        end->filter_ranges = ranges;
        end->n_filter_ranges = n_ranges;
    }
    p->newest_likely = !has_order(p) && in->limit && in->n_order > 0 && in->order[0].descending;
    /* if the path does not provide the order, every row must be read and sorted */
    p->limit = in->n_order > 0 && !has_order(p) ? NULL : p->limit;
    return KL_OK;
}

/* Sets only the ranges of column values that the filter implies. A system relation or a table over all users has no
 * access paths, but may use these ranges to produce fewer rows. */
static enum kl_rc choose_ranges(const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err) {
    struct kl_chooser c;
    struct kl_predicate_range *ranges = NULL;
    enum kl_rc rc = kl_chooser__init(&c, in, err);
    if (rc == KL_OK) {
        rc = kl_chooser__ranges(&c, &ranges, &ret->n_filter_ranges);
    }
    ret->filter_ranges = ranges;
    kl_chooser__deinit(&c);
    return rc;
}

enum kl_rc kl_sql__choose_access(const struct kl_access_input *in, struct kl_access_path *ret, struct kl_err *err) {
    struct kl_chooser c;
    if (in->table->id == KL_SYS_CHANGES || in->table->per_user != NULL) {
        return choose_ranges(in, ret, err);
    }
    if (in->table->type == KL_TABLE_SYSTEM) {
        return kl_sql__choose_system_access(in, ret, err);
    }
    if (in->table->type == KL_TABLE_VIEW) {
        return KL_OK;
    }
    struct kl_access_input input = *in;
    if (in->as_of) {
        /* With AS OF, the access path cannot implement ORDER BY, LIMIT or aggregates. It finds only the rows that have
         * not changed since that time, and the earlier versions of changed rows are returned afterwards. */
        input.n_order = input.n_aggs = 0;
        input.limit = input.offset = NULL;
        input.count_only = false;
    }
    enum kl_rc rc = kl_chooser__init(&c, &input, err);
    if (rc == KL_OK) {
        rc = choose_access(&c, ret);
    }
    kl_chooser__deinit(&c);
    if (rc == KL_OK && in->as_of) {
        ret->exact = ret->ordered = false;
    }
    return rc;
}

/* Chooses the order in which the relations of a query are read.
 *
 * Each relation that does not depend on another one is tried as the first. The order is then extended greedily with the
 * relation that has the most selective access. Plans are shared among users, so no row counts are available here, and
 * costs are estimated from keys and indexes alone. The costs only rank the candidate orders; the engine chooses among
 * those at run time by counting rows. */
#include "catalog/index.h"
#include "catalog/pg_relations.h"
#include "sql/bind/access/nearest.h"
#include "sql/bind/query.h"
#include "sql/bind/table_expressions.h"
#include "sql/func/in_array.h"
#include "sql/plan/earlier_rows.h"

#define FACTS_MAX 64
#define LIKELY_ORDERS 3
#define ORDERS_MAX 20
#define LARGE_JOIN 16 /* in a join of more relations, only the most selective ones are tried as the first */

/* Estimated number of rows that one lookup in a relation returns, by enum kl_reach. */
static const double rows_by_reach[] = {
    [KL_REACH_ONE] = 1, [KL_REACH_FEW] = 10, [KL_REACH_RANGE] = 100, [KL_REACH_HASHED] = 10, [KL_REACH_ALL] = 1000};
#define ROWS_BEFORE_LIMIT 20
#define FILTER_SELECTIVITY 0.5 /* estimated fraction of rows that pass a condition */

/* ---- estimating the selectivity of a relation's access ---- */

/* The restrictions that a list of conditions places on the columns of one relation. */
struct facts {
    struct kl_planner *planner;
    const struct kl_relation *relation;
    kl_relation_set unknown;
    struct kl_conditions conditions;
    const struct kl_table_expressions *indexed; /* NULL unless the relation has a partial or expression index */
    struct kl_index_matcher matcher;
    struct fact {
        unsigned column; /* see key_part */
        /* KL_REACH_ONE for an exact equality, KL_REACH_FEW for an equality that several column values may satisfy, and
         * otherwise KL_REACH_RANGE */
        enum kl_reach reach;
    } list[FACTS_MAX];
    size_t n;
    bool is_joined; /* true if an equality connects this relation with another one */
};

/* Returns the column that e reads, the number of the index expression that equals e (struct kl_bound_index), or -1. */
static int key_part(const struct facts *f, const struct kl_expr *e) {
    if (e->kind == KL_EXPR_KIND_SLOT) {
        unsigned column = kl_variable_column(e->index);
        /* System columns have the same numbers as index expressions. */
        bool is_system = f->indexed != NULL && column >= f->relation->table->n_cols;
        return kl_variable_is_of(e->index, f->relation->provides) && !is_system ? (int)column : -1;
    }
    for (size_t i = 0; f->indexed != NULL && i < f->indexed->n_keys; i++) {
        if (kl_sql__matches_indexed(&f->matcher, e, f->indexed->keys[i])) {
            return (int)(f->relation->table->n_cols + i);
        }
    }
    return -1;
}

/* Records a comparison of a column with a value, if the value is known before the relation is read. */
static void add_fact(struct facts *f, const struct kl_expr *column, const struct kl_expr *value, bool is_equal) {
    kl_relation_set reads = kl_sql__reads(f->planner, value);
    if (reads & f->unknown || kl_expr_volatile(value)) {
        return;
    }
    f->is_joined |= is_equal && reads != 0 && kl_sql__reads(f->planner, column) & f->relation->provides;
    int part = key_part(f, column);
    if (part >= 0 && f->n < FACTS_MAX) {
        bool is_exact = kl_sql__compares_exactly(column->type, value->type);
        enum kl_reach reach = KL_REACH_RANGE;
        if (is_equal) {
            reach = is_exact ? KL_REACH_ONE : KL_REACH_FEW;
        }
        f->list[f->n++] = (struct fact){(unsigned)part, reach};
    }
}

static void add_facts(struct facts *f, const struct kl_expr *e) {
    bool is_pair = e->kind == KL_EXPR_KIND_ROWS || (e->kind == KL_EXPR_KIND_CMP && e->op != KL_OP_NE);
    bool is_range = e->kind == KL_EXPR_KIND_IN || e->kind == KL_EXPR_KIND_BETWEEN || kl_expr_is_in_array(e);
    if (is_pair) {
        add_fact(f, e->args[0], e->args[1], e->op == KL_OP_EQ);
        add_fact(f, e->args[1], e->args[0], e->op == KL_OP_EQ);
    } else if (is_range && !e->negate && e->n_args > 1) {
        add_fact(f, e->args[0], e->args[1], false);
    }
}

/* Collects the restrictions that the conditions place on the relation's columns and index expressions. */
static void find_facts(struct facts *f, struct kl_conditions c) {
    const struct kl_table *t = f->relation->table;
    for (size_t i = 0; t != NULL && t->per_user == NULL && i < t->n_indexes; i++) {
        if (kl_index_is_computed(&t->indexes[i])) {
            struct kl_err ignored = {0}; /* the choice of the access path reports the error */
            (void)kl_sql_table_expressions(t, &f->indexed, &ignored);
            f->matcher = (struct kl_index_matcher){.first = kl_variable(f->relation->number, 0), .n_slots = t->n_cols};
            break;
        }
    }

    f->conditions = c;
    f->planner->work += c.n;
    for (size_t i = 0; i < c.n; i++) {
        if (c.list[i].reads & f->relation->provides) {
            add_facts(f, c.list[i].expr);
        }
    }
}

static enum kl_reach best_fact(const struct facts *f, unsigned column) {
    enum kl_reach best = KL_REACH_ALL;
    for (size_t i = 0; i < f->n; i++) {
        best = f->list[i].column == column ? KL_MIN(best, f->list[i].reach) : best;
    }
    return best;
}

/* The columns of a table's primary key or of one of its indexes. nth_entries lists the primary key first. */
struct entries {
    const uint16_t *cols;
    size_t n; /* number of columns, or 0 if the key or index cannot be used */
    bool unique;
};

/* Returns true if the conditions imply the predicate of a partial index. */
static bool implies(const struct facts *f, const struct kl_expr *predicate) {
    if (predicate->kind == KL_EXPR_KIND_LOGIC && predicate->op == KL_EXPR_AND) {
        bool all = true;
        for (uint32_t i = 0; all && i < predicate->n_args; i++) {
            all = implies(f, predicate->args[i]);
        }
        return all;
    }
    for (size_t i = 0; i < f->conditions.n; i++) {
        const struct kl_condition *c = &f->conditions.list[i];
        if ((c->reads & f->unknown) == f->relation->provides && kl_sql__implies(&f->matcher, c->expr, predicate)) {
            return true;
        }
    }
    return false;
}

static struct entries nth_entries(const struct facts *f, size_t i) {
    const struct kl_table *t = f->relation->table;
    const struct kl_index *x = i > 0 ? &t->indexes[i - 1] : NULL;
    if (!kl_table_is_stored(t) || t->per_user != NULL ||
        (x != NULL && (x->state != KL_INDEX_READY || x->method != KL_INDEX_BTREE))) {
        return (struct entries){0};
    }
    if (x != NULL && kl_index_is_computed(x)) {
        const struct kl_bound_index *bound = f->indexed != NULL ? &f->indexed->indexes[i - 1] : NULL;
        bool applies = bound != NULL && (bound->predicate == NULL || implies(f, bound->predicate));
        return applies ? (struct entries){bound->cols, x->n_cols, x->unique} : (struct entries){0};
    }
    return x != NULL ? (struct entries){x->cols, x->n_cols, x->unique} : (struct entries){t->pk, t->n_pk, true};
}

/* Returns the most selective access that the table's primary key or indexes allow under the known conditions. */
static enum kl_reach reach_table(const struct facts *f) {
    enum kl_reach best = KL_REACH_ALL;
    for (size_t i = 0; i <= f->relation->table->n_indexes; i++) {
        struct entries e = nth_entries(f, i);
        /* with AS OF, a unique index or the primary key may be newer than the rows that are read */
        bool is_newer = f->planner->top->ctx->as_of && (i > 0 || kl_table_may_read_duplicates(f->relation->table));
        bool is_one = e.unique && e.n > 0 && !is_newer;
        for (size_t k = 0; k < e.n; k++) {
            is_one &= best_fact(f, e.cols[k]) == KL_REACH_ONE;
        }
        if (is_one) {
            best = KL_REACH_ONE;
        } else if (e.n > 0) {
            best = KL_MIN(best, KL_MAX(best_fact(f, e.cols[0]), KL_REACH_FEW));
        }
    }
    return best;
}

/* Returns true if few rows of a catalog relation have the same value in the column. A schema, an owner, a data type or
 * a column name, in contrast, may be the same for all tables. */
static bool identifies_object(const char *column) {
    static const char *const suffixes[] = {"relid", "objid", "objoid", "indid", "enumtypid", "ev_class", "relname",
        "typname", "conname", "proname", "tablename", "indexname", "table_name", "constraint_name", "sequence_name"};
    size_t len = strlen(column);
    for (size_t i = 0; i < KL_LEN(suffixes); i++) {
        if (len >= strlen(suffixes[i]) && strcmp(column + len - strlen(suffixes[i]), suffixes[i]) == 0) {
            return true;
        }
    }
    return strcmp(column, "oid") == 0;
}

/* Estimates one lookup in a catalog relation, which is built once and hashed by all of its join keys. */
static enum kl_reach reach_catalog(const struct facts *f) {
    const struct kl_table *t = f->relation->table;
    for (const struct fact *fact = f->list; fact < f->list + f->n; fact++) {
        if (fact->reach <= KL_REACH_FEW && fact->column < t->n_cols && identifies_object(t->cols[fact->column].name)) {
            return KL_REACH_FEW;
        }
    }
    return f->is_joined ? KL_REACH_RANGE : KL_REACH_ALL;
}

bool kl_planner__reads_only_catalog(const struct kl_planner *p) {
    bool has_table = false;
    for (unsigned i = 0; i < p->n_relations; i++) {
        const struct kl_table *t = p->relations[i]->table;
        if (t != NULL && !kl_table_is_pg_relation(t)) {
            return false;
        }
        has_table |= t != NULL;
    }
    return has_table;
}

static enum kl_reach reach_inside(struct kl_planner *p, const struct kl_query_block *q) {
    bool is_short = q->select.limit != NULL || q->n_relations == 0 || kl_query__has_one_row(q);
    enum kl_reach best = is_short ? KL_REACH_FEW : KL_REACH_ALL;
    for (size_t i = 0; !is_short && i < q->n_relations; i++) {
        enum kl_reach reach = kl_sql__reach(p, q->relations[i], q->where, q->provides);
        best = KL_MIN(best, reach);
    }
    return best;
}

/* Estimates how many rows are read from a relation that is not a table. */
static enum kl_reach reach_query(const struct facts *f) {
    const struct kl_relation *r = f->relation;
    if (kl_relation__is_query(r) && kl_query__has_one_row(r->query)) {
        return KL_REACH_ONE;
    }
    enum kl_reach best = reach_inside(f->planner, r->query);
    for (size_t i = 0; i < r->n_more; i++) {
        enum kl_reach reach = reach_inside(f->planner, r->more[i]);
        best = KL_MAX(best, reach);
    }
    /* Count the outer conditions too, because they will be pushed down into the relation's query. */
    for (size_t i = 0; i < f->n; i++) {
        best = KL_MIN(best, f->list[i].reach);
    }
    return KL_MAX(best, KL_REACH_FEW);
}

enum kl_reach kl_sql__reach(
    struct kl_planner *p, const struct kl_relation *r, struct kl_conditions c, kl_relation_set unknown) {
    struct facts f = {.planner = p, .relation = r, .unknown = unknown | r->provides};
    find_facts(&f, c);
    if (r->table != NULL && kl_table_is_pg_relation(r->table)) {
        return reach_catalog(&f);
    }
    enum kl_reach reach = r->table != NULL ? reach_table(&f) : reach_query(&f);
    return f.is_joined && reach >= KL_REACH_RANGE ? KL_REACH_HASHED : reach;
}

/* Returns true if r can be read in the order of the first ORDER BY key. That key must be _seq, an indexed distance, or
 * an index column whose preceding columns all have equalities. */
static bool has_order(struct kl_planner *p, const struct kl_query_block *q, const struct kl_relation *r) {
    const struct kl_expr *key = q->select.n_order > 0 ? q->select.order[0].expr : NULL;
    struct facts f = {.planner = p, .relation = r, .unknown = q->provides};
    if (key == NULL || key->kind != KL_EXPR_KIND_SLOT || r->table == NULL ||
        !kl_variable_is_of(key->index, r->provides)) {
        return kl_sql__has_nearest_order(p, q, r);
    }
    find_facts(&f, q->where);
    /* true if the sort key is _seq, which follows the declared columns */
    bool has = kl_variable_column(key->index) == r->table->n_cols;
    for (size_t i = 0; !has && i <= r->table->n_indexes; i++) {
        if (i > 0 && kl_index_has_expressions(&r->table->indexes[i - 1])) {
            continue;
        }
        struct entries e = nth_entries(&f, i);
        for (size_t k = 0; !has && k < e.n && (k == 0 || best_fact(&f, e.cols[k - 1]) <= KL_REACH_FEW); k++) {
            has = e.cols[k] == kl_variable_column(key->index);
        }
    }
    return has;
}

/* ---- building one join order ---- */

static bool can_be_read(const struct kl_query_block *q, const struct kl_relation *r, kl_relation_set unknown) {
    kl_relation_set needs = r->needs | (kl_query__is_left(q, r) ? kl_conditions__reads(r->on) : 0);
    return r->provides & unknown && !(needs & unknown & ~r->provides);
}

static size_t count_decided(const struct kl_query_block *q, const struct kl_relation *r, kl_relation_set unknown) {
    size_t n = 0;
    for (size_t i = 0; i < q->where.n; i++) {
        n += q->where.list[i].reads & r->provides && !(q->where.list[i].reads & unknown & ~r->provides);
    }
    return n;
}

/* Returns true if a condition reads r and no other relation of q. */
static bool is_filtered(const struct kl_query_block *q, const struct kl_relation *r) {
    return count_decided(q, r, q->provides) > 0;
}

/* Returns true if reading r is likely to form a many-to-many join that filters nothing. `finest` is the last relation
 * that has multiplied the rows. If a row of r determines one of its rows, as an item determines its order, the join
 * returns each row of r at most once. Otherwise it repeats them, such as a country's suppliers for each order. */
static bool is_many_to_many(struct kl_planner *p, const struct kl_query_block *q, const struct kl_relation *r,
    const struct kl_relation *finest) {
    return finest->table != NULL && !kl_table_is_pg_relation(finest->table) && !is_filtered(q, r) &&
           kl_sql__reach(p, finest, q->where, q->provides & ~r->provides) != KL_REACH_ONE;
}

/* Returns the best relation to read next, or NULL if none can be read. A LEFT JOIN or LATERAL relation that no
 * condition refers to filters no rows, so it comes after the joined relations that may. */
static const struct kl_relation *find_next(struct kl_planner *p, const struct kl_query_block *q,
    kl_relation_set unknown, const struct kl_relation *finest, enum kl_reach *ret_reach) {
    const struct kl_relation *best = NULL;
    size_t best_rank = SIZE_MAX;
    for (size_t i = 0; i < q->n_relations; i++) {
        const struct kl_relation *r = q->relations[i];
        if (!can_be_read(q, r, unknown)) {
            continue;
        }
        enum kl_reach reach = kl_sql__reach(p, r, kl_query__is_left(q, r) ? r->on : q->where, unknown);
        size_t decided = count_decided(q, r, unknown);
        bool is_deferred = decided == 0 && (kl_query__is_left(q, r) || r->needs & q->provides);
        bool is_joined = reach == KL_REACH_ONE || reach < kl_sql__reach(p, r, q->where, ~(kl_relation_set)0) ||
                         r->needs & q->provides || kl_query__is_left(q, r);
        size_t group = 3;
        if (is_deferred) {
            group = 2;
        } else if (is_joined) {
            group = 0;
        } else if (decided > 0 && reach < KL_REACH_ALL) {
            group = 1;
        }
        bool multiplies = group == 0 && reach != KL_REACH_ONE && is_many_to_many(p, q, r, finest);
        size_t rank = ((group * 8 + reach) * 2 + multiplies) * 8 + 7 - KL_MIN(decided, (size_t)7);
        if (rank < best_rank) {
            best = r;
            best_rank = rank;
            *ret_reach = reach;
        }
    }
    return best;
}

/* Builds the join order that starts with r, and estimates its cost. Returns KL_E_DECLINED if the other relations cannot
 * be read after r. */
static enum kl_rc order_from(
    struct kl_planner *p, const struct kl_query_block *q, const struct kl_relation *r, struct kl_join_order *ret) {
    kl_relation_set unknown = q->provides;
    enum kl_reach reach = kl_sql__reach(p, r, q->where, unknown);
    bool all_count = q->select.limit == NULL || kl_query__has_one_row(q);
    const struct kl_relation *finest = r;
    double rows = 1;
    *ret = (struct kl_join_order){.query = *q, .start = reach, .ends_early = !all_count && has_order(p, q, r)};
    for (size_t i = 0; i < q->n_relations; i++) {
        r = i > 0 ? find_next(p, q, unknown, finest, &reach) : r;
        if (r == NULL) {
            return KL_E_DECLINED;
        }
        KL_TRY(kl_planner__charge(p, q->n_relations));
        double each =
            i == 0 && ret->ends_early ? KL_MIN(rows_by_reach[reach], ROWS_BEFORE_LIMIT) : rows_by_reach[reach];
        size_t filters = count_decided(q, r, unknown);
        ret->cost += rows * each + (reach == KL_REACH_HASHED ? rows_by_reach[KL_REACH_ALL] : 0);
        rows *= each * (filters > (reach < KL_REACH_ALL) ? FILTER_SELECTIVITY : 1);
        ret->has_product |= i > 0 && reach == KL_REACH_ALL;
        ret->query.relations[i] = r;
        finest = reach != KL_REACH_ONE ? r : finest;
        unknown &= ~r->provides;
        ret->late |= r->table != NULL && reach != KL_REACH_ONE ? unknown : 0;
    }
    return KL_OK;
}

/* ---- choosing among join orders ---- */

struct starts {
    const struct kl_join_order *best[ORDERS_MAX + 1]; /* the cheapest join orders found so far, sorted by cost */
    size_t n;
};

/* Builds the join order that starts with r, and inserts it into `s` if it is valid and among the cheapest. */
static enum kl_rc try_start(
    struct kl_planner *p, const struct kl_query_block *q, const struct kl_relation *r, struct starts *s) {
    if (!can_be_read(q, r, q->provides)) {
        return KL_OK;
    }
    struct kl_join_order *order = KL_ARENA_NEW(&p->scratch, struct kl_join_order);
    KL_TRY_ALLOC(order != NULL, p->err);
    enum kl_rc rc = order_from(p, q, r, order);
    if (rc != KL_OK) {
        return rc == KL_E_DECLINED ? KL_OK : rc;
    }

    size_t at = s->n;
    for (; at > 0 && order->cost < s->best[at - 1]->cost; at--) {
        s->best[at] = s->best[at - 1];
    }
    s->best[at] = order;
    s->n = KL_MIN(s->n + 1, (size_t)ORDERS_MAX);
    return KL_OK;
}

/* Tries the join orders that start with a relation that is not outer-joined. */
static enum kl_rc try_inner_relations(struct kl_planner *p, const struct kl_query_block *q, struct starts *s) {
    bool is_large = q->n_relations > LARGE_JOIN;
    for (enum kl_reach reach = is_large ? KL_REACH_ONE : KL_REACH_ALL; reach <= KL_REACH_ALL; reach++) {
        for (size_t i = 0; i < q->n_relations && (s->n + 1) * q->n_relations <= KL_PLAN_STEPS_MAX; i++) {
            const struct kl_relation *r = q->relations[i];
            bool is_next = !is_large || ((s->n < LIKELY_ORDERS || is_filtered(q, r)) &&
                                            kl_sql__reach(p, r, q->where, q->provides) == reach);
            if (is_next && !kl_query__is_left(q, r)) {
                KL_TRY(try_start(p, q, r, s));
            }
        }
    }
    return KL_OK;
}

/* Tries the join order that starts with the distinct values of the subquery in condition i, if an index can look up the
 * outer rows by those values. */
static enum kl_rc try_reversed(struct kl_planner *p, const struct kl_query_block *q, size_t i, struct starts *s) {
    const struct kl_semi_join *j = q->where.list[i].semi;
    struct kl_query_block reversed = *q;
    bool is_found = false;
    if (j == NULL || q->n_relations == KL_QUERY_RELATIONS_MAX) {
        return KL_OK;
    }
    reversed.where.n = i;
    KL_TRY(kl_conditions__append(p, &reversed.where, j->join_conditions));
    KL_TRY(
        kl_conditions__append(p, &reversed.where, (struct kl_conditions){q->where.list + i + 1, q->where.n - i - 1}));
    for (size_t k = 0; k < q->n_relations; k++) {
        const struct kl_relation *r = q->relations[k];
        is_found |= r->provides & kl_conditions__reads(j->join_conditions) &&
                    kl_sql__reach(p, r, reversed.where, q->provides) <= KL_REACH_FEW;
    }
    KL_TRY(kl_query__add(p, &reversed, j->keys, false));
    return is_found ? try_start(p, &reversed, j->keys, s) : KL_OK;
}

/* Returns true if join order o could be faster than the best one. Other orders are not offered to the engine, because
 * counting rows to choose among them also takes time. */
static bool may_win(const struct kl_join_order *o, const struct kl_join_order *best, bool runs_often) {
    if (o->has_product && !best->has_product) {
        return false;
    }
    if (best->start == KL_REACH_ONE) {
        return o->start != KL_REACH_ONE && !runs_often && o->ends_early;
    }
    return !runs_often || best->start > KL_REACH_FEW || o->start <= KL_REACH_FEW;
}

/* Returns true if o is worth a spare order because the best order applies the conditions of o's first relation late. */
static bool filters_sooner(const struct kl_join_order *o, const struct kl_join_order *best) {
    const struct kl_relation *first = o->query.relations[0];
    return first->provides & best->late && is_filtered(&o->query, first) && (best->has_product || !o->has_product);
}

enum kl_rc kl_sql__order_joins(struct kl_planner *p, const struct kl_query_block *q, struct kl_join_orders *ret) {
    struct starts s = {0};
    kl_relation_set needs;
    KL_TRY(try_inner_relations(p, q, &s));
    for (size_t i = 0; s.n == 0 && i < q->n_relations; i++) {
        /* If no join order was found, try starting with an outer-joined relation. This is needed for queries such as
         * (SELECT 1) a LEFT JOIN b. */
        KL_TRY(try_start(p, q, q->relations[i], &s));
    }
    for (size_t i = 0; s.n > 0 && i < q->where.n; i++) {
        KL_TRY(try_reversed(p, q, i, &s));
    }
    if (s.n == 0) {
        if (q->n_relations != 0) {
            return kl_planner__decline(p, "this LATERAL");
        }
        struct kl_join_order *empty = KL_ARENA_NEW(&p->scratch, struct kl_join_order);
        KL_TRY_ALLOC(empty != NULL, p->err);
        *empty = (struct kl_join_order){.query = *q, .start = KL_REACH_ONE};
        s.best[s.n++] = empty;
    }
    KL_TRY(kl_query__needs(p, q, &needs));
    *ret = (struct kl_join_orders){.list = KL_ARENA_ARRAY(&p->scratch, const struct kl_join_order *, s.n)};
    KL_TRY_ALLOC(ret->list != NULL, p->err);

    /* The engine cannot count the rows of catalog relations, so it would choose among their orders blindly. */
    size_t n = kl_planner__reads_only_catalog(p) ? 1 : s.n;
    enum rank { LIKELY, FILTERED, UNFILTERED, USELESS } ranks[ORDERS_MAX] = {LIKELY};
    for (size_t i = 1; i < n; i++) {
        bool may = may_win(s.best[i], s.best[0], needs != 0);
        if (may && i < LIKELY_ORDERS) {
            ranks[i] = LIKELY;
        } else if (filters_sooner(s.best[i], s.best[0]) && (may || (needs == 0 && !p->top->ctx->live))) {
            ranks[i] = FILTERED;
        } else {
            ranks[i] = may ? UNFILTERED : USELESS;
        }
    }
    for (enum rank rank = LIKELY; rank < USELESS; rank++) {
        for (size_t i = 0; i < n; i++) {
            if (ranks[i] == rank) {
                ret->list[ret->n++] = s.best[i];
                ret->n_likely += rank == LIKELY;
            }
        }
    }
    return KL_OK;
}

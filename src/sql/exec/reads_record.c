/* Records which rows of a table a query's result depends on (its "reads"), based on the query's conditions on that
 * table. See reads.h. */
#include "sql/exec/join.h"
#include "sql/exec/reads.h"
#include "sql/exec/subquery.h"
#include "sql/expr/node.h"
#include "sql/func/func.h"
#include "sql/plan/hidden_rows.h"

/* maximum number of reads per table before merging; beyond that, the query depends on the whole table */
#define RECORDED_MAX 4096

struct kl_reads_table {
    uint32_t id;
    size_t n_recorded;
    size_t last;     /* index of the table's latest read */
    bool is_covered; /* true if a limit has been reached, and the whole table has been recorded */
};

static size_t list_limit(const struct kl_reads *r) {
    return r->for_transaction ? KL_TRANSACTION_READS_MAX : KL_READS_MAX;
}

bool kl_sql__reads_clock(const struct kl_expr *e) {
    bool reads = e->kind == KL_EXPR_KIND_CALL && e->func->flags & KL_FUNC_STABLE && !(e->func->flags & KL_FUNC_SESSION);
    for (uint32_t i = 0; !reads && i < e->n_args; i++) {
        reads = kl_sql__reads_clock(e->args[i]);
    }
    return reads;
}

static bool is_outer_value(const struct kl_expr *e) { return e->flags & (KL_EXPR_ROW | KL_EXPR_OUTER_PARAM); }

/* Returns true if e may depend on the clock, either directly or through an outer value or a subquery. */
static bool may_read_clock(const struct kl_expr *e) {
    return e != NULL && (is_outer_value(e) || e->flags & (KL_EXPR_QUERY | KL_EXPR_SUBQUERY) || kl_sql__reads_clock(e));
}

static bool depends_on_clock(const struct kl_predicate_range *d) {
    bool moves = may_read_clock(d->lo) || may_read_clock(d->hi) || d->in_set != NULL;
    for (size_t i = 0; !moves && i < d->n_in; i++) {
        moves = may_read_clock(d->in[i]);
    }
    return moves;
}

/* Returns true if the access path equates a column with a value of the outer row. IN lists are then ignored, because
 * they would be recorded again for every outer row. */
static bool is_correlated(const struct kl_access_path *path) {
    for (size_t i = 0; i < path->n_filter_ranges; i++) {
        if (path->filter_ranges[i].n_in == 1 && is_outer_value(path->filter_ranges[i].in[0])) {
            return true;
        }
    }
    return false;
}

/* Evaluates a predicate range, and returns false if it restricts nothing. Errors are ignored, because the query raises
 * them itself if it needs the value. */
static bool eval_range(
    const struct kl_predicate_range *d, const struct kl_table *t, struct kl_eval *ev, struct kl_range_values *ret) {
    const struct kl_set *set;
    struct kl_err ignored = {0};
    if (d->in_set != NULL && ev->reads->has_large_set) {
        return false;
    }
    if (d->in_set != NULL && d->in_set->kind == KL_EXPR_KIND_QUERY) {
        *ret = (struct kl_range_values){.col = d->col};
        enum kl_rc rc = ev->joins != NULL ? kl_query_keys(d->in_set, ev, t->cols[d->col].type, ev->arena, ret, &ignored)
                                          : KL_E_UNSUPPORTED;
        bool restricts = rc == KL_OK && ret->n_in <= list_limit(ev->reads);
        ev->reads->has_large_set = !restricts && rc != KL_E_COSTLY; /* a trial's budget says nothing about the set */
        return restricts;
    }
    if (d->in_set != NULL && ev->subqueries != NULL) {
        /* Load the policy subquery's rows now, because evaluating the policy filter may never do so. */
        ev->reads->has_large_set =
            kl_subquery_set(ev, d->in_set->index, &set, &ignored) != KL_OK || set->n > RECORDED_MAX;
    }
    return kl_sql_eval_range(d, t, ev, ret, &ignored) == KL_OK && ret->col >= 0;
}

/* Returns true if a column is part of the primary key or of a foreign key, or if a policy reads it. */
static bool is_key_column(const struct kl_table *t, const struct kl_policy_filter *policies, int16_t col) {
    bool is_key = t->cols[col].pk_pos != 0;
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        for (size_t k = 0; k < t->foreign_keys[i].n_cols; k++) {
            is_key |= t->foreign_keys[i].column_ids[k] == t->cols[col].id;
        }
    }
    for (; policies != NULL; policies = policies->next) {
        for (size_t i = 0; i < policies->n_cols; i++) {
            is_key |= policies->cols[i] == col;
        }
    }
    return is_key;
}

static bool is_indexed(const struct kl_table *t, int16_t col) {
    bool is_found = t->cols[col].pk_pos != 0;
    for (const struct kl_index *ix = t->indexes; ix < t->indexes + t->n_indexes; ix++) {
        for (size_t i = 0; ix->method == KL_INDEX_BTREE && i < ix->n_cols; i++) {
            is_found |= ix->column_ids[i] == t->cols[col].id;
        }
    }
    return is_found;
}

/* Returns true if a range may narrow a read of a table with hidden rows. A conflict shows that a row in the range has
 * changed, so callers can test guesses. PostgreSQL's predicate locks permit that only for indexed columns. */
static bool may_narrow(
    const struct kl_predicate_range *d, const struct kl_table *t, const struct kl_policy_filter *policies) {
    bool is_policy_set = d->in_set != NULL && d->in_set->kind == KL_EXPR_KIND_SUBQUERY;
    return (d->n_in > 0 || d->in_set != NULL) && is_key_column(t, policies, d->col) &&
           (is_policy_set || is_indexed(t, d->col));
}

static bool has_subquery(const struct kl_predicate_range *d) {
    unsigned flags = (d->lo != NULL ? d->lo->flags : 0) | (d->hi != NULL ? d->hi->flags : 0) |
                     (d->in_set != NULL ? d->in_set->flags : 0);
    for (size_t i = 0; i < d->n_in; i++) {
        flags |= d->in[i]->flags;
    }
    return flags & KL_EXPR_QUERY;
}

/* Works like eval_range for a transaction. `policies` is NULL unless the table has hidden rows. */
static bool eval_for_transaction(const struct kl_predicate_range *d, const struct kl_table *t,
    const struct kl_policy_filter *policies, const struct kl_access_path *path, struct kl_eval *ev,
    struct kl_range_values *ret) {
    if (policies != NULL && !may_narrow(d, t, policies)) {
        return false;
    }
    /* Loading a policy's set would make a narrow search depend on all of the caller's memberships. */
    if (d->in_set != NULL && d->in_set != path->in_set && path->score >= KL_SCORE_EQUAL) {
        return false;
    }
    if (has_subquery(d)) {
        return !ev->reads->has_side_effects && ev->joins != NULL && eval_range(d, t, ev, ret);
    }

    struct kl_eval silent = *ev; /* the statement evaluates the same expressions */
    silent.routines = NULL;
    silent.notices = NULL;
    return eval_range(d, t, &silent, ret);
}

/* The conditions on one table, summarized as a read (see reads.h). If there is an IN list, it expands to one read per
 * list value. */
struct pending_read {
    struct kl_read read;
    const struct kl_policy_filter *policies; /* set if they hide rows from a transaction */
    struct kl_range_values list;             /* list of values for one column; n_in is 0 if there is none */
    bool is_closed;                          /* whether the read's range has both bounds */
};

/* Adds one column's restriction to the read that is being built. Uses only the longest IN list, and the first range
 * with two bounds. Ignoring a condition is safe, because it only widens the read. */
static void add_range(struct pending_read *x, const struct kl_range_values *v, size_t max_list) {
    struct kl_read_columns *s = &x->read.columns;
    const struct kl_val null = kl_val_null(KL_T_NULL);
    if (v->n_in == 1 || v->null == KL_RANGE_NULL) {
        if (s->n_cols < KL_READ_COLS_MAX - 1) {
            /* The last entry of the read's equality columns is reserved for the column of the IN list. */
            s->cols[s->n_cols++] = v->col;
            x->read.key = kl_reads__add_to_key(x->read.key, v->null == KL_RANGE_NULL ? &null : &v->in[0]);
        }
    } else if (v->n_in > 1) {
        x->list = v->n_in > x->list.n_in && v->n_in <= max_list ? *v : x->list;
    } else if (v->null == KL_RANGE_VALUE && !(v->lo.null && v->hi.null) && !x->is_closed) {
        s->range_col = v->col;
        x->read.lo = v->lo.null ? 0 : kl_value_order(&v->lo);
        x->read.hi = kl_value_order(&v->hi);
        x->is_closed = !v->lo.null && !v->hi.null;
    }
}

/* Adds the column restrictions of the access path's filter to the read that is being built. Returns false if no row can
 * satisfy them. */
static bool add_ranges(
    struct pending_read *x, struct kl_eval *ev, const struct kl_table *t, const struct kl_access_path *path) {
    bool correlated = is_correlated(path);
    for (size_t i = 0; i < path->n_filter_ranges; i++) {
        const struct kl_predicate_range *d = &path->filter_ranges[i];
        struct kl_range_values v;
        if ((ev->reads->clock_adds_rows && depends_on_clock(d)) || (correlated && (d->n_in > 1 || d->in_set != NULL))) {
            continue;
        }
        bool restricts = ev->reads->for_transaction ? eval_for_transaction(d, t, x->policies, path, ev, &v)
                                                    : eval_range(d, t, ev, &v);
        if (!restricts) {
            continue;
        }
        if (v.none) {
            return false;
        }
        add_range(x, &v, list_limit(ev->reads));
    }
    return true;
}

static struct kl_reads_table *find_table(struct kl_reads *r, uint32_t id) {
    for (size_t i = 0; i < r->n_tables; i++) {
        if (r->tables[i].id == id) {
            return &r->tables[i];
        }
    }
    KL_GROW(r->tables, r->cap_tables, r->n_tables + 1);
    r->tables[r->n_tables] = (struct kl_reads_table){.id = id};
    return &r->tables[r->n_tables++];
}

/* Adds a read, or the whole table at the limit. For a transaction, skips a repetition of the previous read. */
static void append_read(struct kl_reads *r, struct kl_read x) {
    struct kl_reads_table *table = find_table(r, x.columns.table);
    const struct kl_read *last = r->for_transaction && table->n_recorded > 0 ? &r->all[table->last] : NULL;
    if (table->is_covered || (last != NULL && last->step == x.step && kl_reads_cmp(last, &x) == 0)) {
        return;
    }
    table->is_covered = r->for_transaction ? r->n >= KL_TRANSACTION_READS_MAX : table->n_recorded == RECORDED_MAX;
    if (table->is_covered) {
        x = kl_reads_whole_table(table->id);
        x.step = KL_READ_NO_STEP;
    }
    table->n_recorded++;
    table->last = r->n;
    KL_GROW(r->all, r->cap, r->n + 1);
    r->all[r->n++] = x;
}

static void append_pending_read(struct kl_reads *r, struct pending_read *x) {
    if (x->list.n_in == 0) {
        append_read(r, x->read);
        return;
    }
    x->read.columns.cols[x->read.columns.n_cols++] = x->list.col;
    for (size_t i = 0; i < x->list.n_in; i++) {
        struct kl_read one = x->read;
        one.key = kl_reads__add_to_key(one.key, &x->list.in[i]);
        append_read(r, one);
    }
}

/* Records a read that has no equality once for each arm of an OR, with the values of that arm. */
static void append_arms(
    const struct pending_read *x, struct kl_eval *ev, const struct kl_table *t, const struct kl_access_path *path) {
    for (const struct kl_predicate_range *arm = path->arm_ranges; arm < path->arm_ranges + path->n_arm_ranges; arm++) {
        struct pending_read one = *x;
        struct kl_range_values v;
        bool may_match = true;
        if (arm->when != NULL && !(arm->when->flags & KL_EXPR_QUERY)) {
            may_match = kl_expr_test_row(arm->when, ev, &may_match, &(struct kl_err){0}) != KL_OK || may_match;
        } else if (eval_range(arm, t, ev, &v)) {
            may_match = !v.none;
            add_range(&one, &v, list_limit(ev->reads));
        }
        if (may_match) {
            append_pending_read(ev->reads, &one);
        }
    }
}

void kl_reads_record(struct kl_eval *ev, const struct kl_table *t, const struct kl_policy_filter *policies,
    const struct kl_access_path *path, int step) {
    struct pending_read x = {.read = kl_reads_whole_table(t->id)};
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    if (find_table(ev->reads, t->id)->is_covered ||
        (ev->reads->for_transaction && (!kl_table_is_stored(t) || t->id >= KL_ROWS_TABLE_BASE))) {
        return;
    }
    x.read.columns.version = t->version;
    x.policies = ev->reads->for_transaction && kl_policy_filter_hides_rows(policies) ? policies : NULL;
    x.read.step = path != NULL && x.policies == NULL && !ev->reads->has_side_effects ? step : KL_READ_NO_STEP;
    /* Any row can change an approximate result, but only matching rows can make it invalid for a transaction. */
    if (path == NULL || (path->nearest != NULL && !ev->reads->for_transaction)) {
        append_pending_read(ev->reads, &x);
    } else if (add_ranges(&x, ev, t, path)) {
        bool is_wide = x.read.columns.n_cols == 0 && x.list.n_in == 0;
        if (is_wide && path->n_arm_ranges > 0 && !ev->reads->for_transaction && !ev->reads->clock_adds_rows) {
            append_arms(&x, ev, t, path);
        } else {
            append_pending_read(ev->reads, &x);
        }
    }
    kl_arena_rewind(ev->arena, mark);
}

void kl_reads_merge(struct kl_reads *r, struct kl_reads *from) {
    kl_reads_finish(from);
    for (size_t i = 0; i < from->n; i++) {
        from->all[i].step = KL_READ_NO_STEP;
        append_read(r, from->all[i]);
    }
}

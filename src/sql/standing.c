/* Binds the SELECT of a standing query, and evaluates it for one row or group. See standing.h.
 *
 * Only aggregates from which a row can be removed exactly are supported: counts, and sums and averages of exact
 * numbers. */
#include "sql/standing.h"
#include "sql/exec/agg.h"
#include "sql/exec/reads.h"
#include "sql/exec/stages.h"
#include "base/steps_scope.h"

static enum kl_rc reject_feature(struct kl_err *err, const char *feature, const char *hint) {
    kl_fail(err, KL_E_UNSUPPORTED, "a standing query cannot %s", feature);
    kl_err_hint(err, "%s", hint);
    return KL_E_UNSUPPORTED;
}

bool kl_standing_is_grouped(const struct kl_plan *p) { return p->select->n_aggs > 0 || p->select->stages != NULL; }

size_t kl_standing_n_keys(const struct kl_plan *p) { return p->select->stages ? p->select->stages->groups.n_keys : 0; }

struct kl_eval kl_standing_eval(const struct kl_bound *b, struct kl_arena *arena, struct kl_steps *steps) {
    static const struct kl_session empty_session = {0};
    *steps = kl_steps_brief();
    return (struct kl_eval){
        .params = b->vals, .n_params = b->n_vals, .session = &empty_session, .arena = arena, .steps = steps};
}

/* ---- binding ---- */

#define ONE_TABLE "Select from one table, and let the consumer look up other data when it receives the message."

/* Checks that the query reads only the live rows of a single stored, non-temporary table that has a primary key. */
static enum kl_rc check_table(const struct kl_plan *p, struct kl_err *err) {
    const struct kl_table *t = p->table;
    if (kl_plan_has_steps(p) || p->uses & KL_USES_SETS) {
        return reject_feature(err, "have joins, subqueries, WITH or views", ONE_TABLE);
    }
    if (t == NULL || !kl_table_is_stored(t) || kl_temporary_number(kl_slice_str(t->ns)) != 0) {
        return reject_feature(err, "read from anything other than a USER or SHARED table",
            "To publish the rows of a STREAM table to a topic, use ALTER TOPIC ... ADD SOURCE.");
    }
    if (t->type == KL_TABLE_USER && p->policy_filter != NULL) {
        return reject_feature(err, "read a USER table whose policies restrict SELECT", "Use a live query instead.");
    }
    if (t->n_pk == 0) {
        return reject_feature(err, "read a table without a primary key",
            "Messages identify rows by their primary key. Add one with ALTER TABLE ... ADD PRIMARY KEY.");
    }
    if (p->select->tombstones) {
        return reject_feature(
            err, "read deleted rows", "Deleting a row removes it from the result and publishes a message.");
    }
    return KL_OK;
}

#define CLOCK_IN_WHERE                                                                                                 \
    "Select a timestamp column instead. Every message already includes the time at which it was written."

static enum kl_rc check_no_clock(const struct kl_expr *e, struct kl_err *err) {
    if (e != NULL && kl_sql__reads_clock(e)) {
        return reject_feature(err, "use the current time outside of WHERE", CLOCK_IN_WHERE);
    }
    return KL_OK;
}

/* Checks that the output columns do not read the clock, and that their names are unique and do not collide with the
 * reserved fields of the query's topic messages. */
static enum kl_rc check_outputs(const struct kl_select *s, struct kl_err *err) {
    for (size_t i = 0; i < s->n_output; i++) {
        struct kl_slice name = s->cols[i].name;
        if (kl_slice_eq_str(name, "_query") || kl_slice_eq_str(name, "_error")) {
            kl_fail(err, KL_E_INVALID_SQL, "column name \"%.*s\" is reserved in a standing query", KL_FMT(name));
            kl_err_hint(err, "Rename the column with AS.");
            return KL_E_INVALID_SQL;
        }
        bool is_taken = false;
        for (size_t k = 0; k < i; k++) {
            is_taken |= kl_slice_eq(s->cols[k].name, name);
        }
        if (is_taken) {
            kl_fail(err, KL_E_INVALID_SQL, "the standing query has two output columns named \"%.*s\"", KL_FMT(name));
            kl_err_hint(err, "Rename one of them with AS.");
            return KL_E_INVALID_SQL;
        }
        KL_TRY(check_no_clock(s->output[i], err));
    }
    return KL_OK;
}

/* Checks that every aggregate is a count, or a sum or average of exact numbers, without DISTINCT and without reading
 * the clock. */
static enum kl_rc check_aggregates(const struct kl_select *s, struct kl_err *err) {
    for (const struct kl_agg *a = s->aggs; a < s->aggs + s->n_aggs; a++) {
        bool sums = a->kind == KL_AGG_SUM || a->kind == KL_AGG_AVG;
        if (a->distinct || (!sums && a->kind != KL_AGG_COUNT && a->kind != KL_AGG_COUNT_STAR)) {
            return reject_feature(err, "use DISTINCT aggregates, or aggregates other than count, sum and avg",
                "Instead of max(x) > 5, write count(*) FILTER (WHERE x > 5) > 0.");
        }
        if (sums && a->type.id != KL_T_BIGINT && a->type.id != KL_T_DECIMAL) {
            return reject_feature(err, "sum or average floating-point numbers or intervals",
                "Rounding errors would accumulate as rows are added and removed. Use sum(CAST(x AS DECIMAL(20, 6))).");
        }
        KL_TRY(check_no_clock(a->arg, err));
        KL_TRY(check_no_clock(a->filter, err));
    }
    return KL_OK;
}

/* Checks that the query has only a plain GROUP BY and HAVING, with keys that can be stored. */
static enum kl_rc check_stages(const struct kl_stages *s, struct kl_err *err) {
    if (s->n_windows > 0 || s->distinct.n_keys > 0) {
        return reject_feature(err, "have DISTINCT or window functions", "Use GROUP BY to get distinct values.");
    }
    if (s->groups.n_sets > 0) {
        return reject_feature(err, "have grouping sets", "Use one query for each grouping set.");
    }
    for (size_t i = 0; i < s->groups.n_keys; i++) {
        uint8_t type = s->groups.keys[i]->type.id;
        if (i >= KL_PK_COLS_MAX || type == KL_T_NULL || !kl_type_ops(type)->is_key) {
            return reject_feature(err, "group by values that are not valid as a primary key",
                "GROUP BY accepts up to 8 expressions, and none can be of type JSON, FILE, EMBEDDING or INTERVAL.");
        }
        KL_TRY(check_no_clock(s->groups.keys[i], err));
    }
    return check_no_clock(s->having, err);
}

/* Checks that a bound SELECT uses only features that a standing query can maintain incrementally. */
static enum kl_rc check_query(const struct kl_bound *b, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    const struct kl_select *s = p->select;
    KL_TRY(check_table(p, err));
    if (s->limit != NULL || s->offset != NULL) {
        return reject_feature(err, "have LIMIT or OFFSET", "Restrict the rows with WHERE instead.");
    }
    if (p->uses & KL_USES_RANDOM) {
        return reject_feature(err, "use volatile functions", "Store the value in a column, and select that.");
    }
    if (p->uses & KL_USES_ROUTINE) {
        return reject_feature(err, "call user-defined functions", "Store the value in a column, and select that.");
    }
    if (p->uses & KL_USES_SESSION) {
        return reject_feature(err, "use session functions such as CURRENT_USER",
            "A standing query runs without a session. Each user's rows are evaluated separately, and each message "
            "identifies its user.");
    }
    KL_TRY(check_outputs(s, err));
    KL_TRY(check_aggregates(s, err));
    if (s->stages != NULL) {
        KL_TRY(check_stages(s->stages, err));
    }
    struct kl_steps steps;
    struct kl_eval ev = kl_standing_eval(b, arena, &steps);
    return s->filter != NULL ? kl_standing_check_time(s->filter, &ev, err) : KL_OK;
}

enum kl_rc kl_sql_bind_standing(const struct kl_sql_ctx *ctx, struct kl_slice query, struct kl_arena *arena,
    struct kl_bound *ret, struct kl_err *err) {
    struct kl_sql_ctx native = *ctx;
    struct kl_lexer scan;
    struct kl_tok first;
    struct kl_bound b;
    if (query.len > KL_STANDING_TEXT_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "standing query exceeds the limit of %d bytes, including the values of its parameters",
            KL_STANDING_TEXT_MAX);
    }
    kl_sql__scan_init(&scan, query);
    kl_sql__scan(&scan, &first);
    if (first.kind != KL_TOK_WORD || !kl_slice_ieq_str(first.text, "select")) {
        return reject_feature(err, "begin with a keyword other than SELECT", ONE_TABLE);
    }
    native.executor = KL_EXECUTOR_NATIVE;
    enum kl_rc rc = kl_sql_bind(&native, query, NULL, 0, arena, &b, err);
    if (rc == KL_E_UNSUPPORTED) {
        kl_err_prefix(err, "a standing query is evaluated row by row");
        kl_err_hint(err, ONE_TABLE);
    }
    KL_TRY(rc);
    rc = b.plan->kind != KL_PLAN_SELECT || b.as_of_us != 0
             ? reject_feature(err, "be anything other than a plain SELECT without AS OF", ONE_TABLE)
             : check_query(&b, arena, err);
    if (rc != KL_OK) {
        kl_bound_release(&b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

/* ---- rows ---- */

static bool is_clock_free(const struct kl_expr *e) { return e == NULL || !kl_sql__reads_clock(e); }

enum kl_rc kl_standing_ranges(const struct kl_plan *p, struct kl_eval *ev, const struct kl_range_values **ret) {
    const struct kl_range_values *list = NULL;
    for (size_t i = 0; i < p->access.n_filter_ranges; i++) {
        struct kl_predicate_range d = p->access.filter_ranges[i];
        d.lo = is_clock_free(d.lo) ? d.lo : NULL;
        d.hi = is_clock_free(d.hi) ? d.hi : NULL;
        bool is_selective = d.null == KL_RANGE_VALUE && (d.n_in > 0 || d.lo != NULL || d.hi != NULL);
        for (size_t k = 0; k < d.n_in; k++) {
            is_selective &= is_clock_free(d.in[k]);
        }
        if (!is_selective) {
            continue;
        }
        struct kl_range_values *v = KL_ARENA_NEW(ev->arena, struct kl_range_values);
        if (v == NULL) {
            return KL_E_TOO_LARGE;
        }
        KL_TRY(kl_sql_eval_range(&d, p->table, ev, v, NULL));
        if (v->col >= 0) {
            v->next = list;
            list = v;
        }
    }
    *ret = list;
    return KL_OK;
}

static bool is_in_range(const struct kl_range_values *r, const struct kl_val *v) {
    if (r->none || v->null) {
        return false;
    }
    for (size_t i = 0; i < r->n_in; i++) {
        if (kl_val_cmp(v, &r->in[i]) == 0) {
            return true;
        }
    }
    return r->n_in == 0 && (r->lo.null || kl_val_cmp(v, &r->lo) >= 0) && (r->hi.null || kl_val_cmp(v, &r->hi) <= 0);
}

/* The engine usually skips a row that is outside the column ranges of kl_standing_ranges without evaluating the filter.
 * To get the same outcome either way, an evaluation error for such a row is treated as no match. */
enum kl_rc kl_standing_test(const struct kl_plan *p, struct kl_eval *ev, bool *ret, struct kl_err *err) {
    const struct kl_select *s = p->select;
    const struct kl_range_values *r;
    enum kl_rc rc = kl_expr_test_row(s->filter, ev, ret, err);
    if (rc == KL_OK) {
        return KL_OK;
    }
    struct kl_steps steps = kl_steps_brief();
    struct kl_eval range_ev = *ev;
    range_ev.steps = &steps;
    *ret = false;
    for (r = kl_standing_ranges(p, &range_ev, &r) == KL_OK ? r : NULL; r != NULL; r = r->next) {
        for (size_t i = 0; i < s->n_slots; i++) {
            if (s->slots[i] == r->col && !is_in_range(r, &ev->row[i])) {
                return KL_OK;
            }
        }
    }
    return rc;
}

/* Implements kl_standing_project within the scope of ev->steps. */
static enum kl_rc project(const struct kl_plan *p, struct kl_eval *ev, struct kl_buf *out, struct kl_err *err) {
    const struct kl_select *s = p->select;
    for (size_t i = 0; i < s->n_output; i++) {
        struct kl_val v;
        if (kl_slice_eq_str(s->cols[i].name, "_deleted")) {
            /* Omit _deleted, which comes from `*`, because the message already reports the kind of change. */
            continue;
        }
        KL_TRY(kl_expr_eval(s->output[i], ev, &v, err));
        kl_json_str(out, s->cols[i].name);
        kl_buf_putc(out, ':');
        kl_val_to_json(&v, out);
        kl_buf_putc(out, ',');
    }
    return out->failed
               ? kl_fail(err, KL_E_TOO_LARGE, "the output row of the standing query is too large for a topic message")
               : KL_OK;
}

enum kl_rc kl_standing_project(const struct kl_plan *p, struct kl_eval *ev, struct kl_buf *out, struct kl_err *err) {
    /* Lend the budget enough steps to print the longest embedding. Those that are used count against the commit. */
    const int64_t loan = (int64_t)20 * KL_BRIEF_STEPS;
    ev->steps->left += loan;
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    enum kl_rc rc = kl_steps_leave(outer, project(p, ev, out, err), err);
    ev->steps->left -= loan;
    return rc;
}

/* ---- groups ---- */

enum kl_rc kl_standing_keys(
    const struct kl_plan *p, struct kl_eval *ev, struct kl_val *ret, uint32_t *ret_any_scale, struct kl_err *err) {
    *ret_any_scale = 0;
    for (size_t i = 0; i < kl_standing_n_keys(p); i++) {
        const struct kl_expr *key = p->select->stages->groups.keys[i];
        KL_TRY(kl_expr_eval(key, ev, &ret[i], err));
        if (ret[i].null || ret[i].type != KL_T_DECIMAL) {
            continue;
        }
        __int128 v = kl_val_dec(&ret[i]), scaled;
        uint8_t scale = ret[i].scale;
        for (; scale > 0 && v % 10 == 0; scale--) {
            v /= 10;
        }
        bool fits = scale <= key->type.scale && kl_dec_rescale(v, scale, key->type.scale, &scaled) == KL_OK;
        ret[i] = fits ? kl_val_decimal(scaled, key->type.scale) : kl_val_decimal(v, scale);
        *ret_any_scale |= (uint32_t)!fits << i;
    }
    return KL_OK;
}

static struct kl_dec dec_of(const struct kl_val *sum) { return (struct kl_dec){kl_val_dec(sum), sum->scale}; }

/* Adds a term to a sum. Fails instead of rounding, which subtracting the term later would not undo. */
static enum kl_rc add_exactly(struct kl_val *sum, struct kl_dec term, struct kl_err *err) {
    struct kl_dec operands[] = {dec_of(sum), term};
    KL_TRY(kl_expr__dec_add(operands[0], term, sum, err));
    for (struct kl_dec *d = operands; d < operands + KL_LEN(operands); d++) {
        for (; d->scale > sum->scale; d->scale--, d->v /= 10) {
            if (d->v % 10 != 0) {
                return kl_expr__out_of_range(KL_T_DECIMAL, err);
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl_standing_accumulate(
    const struct kl_plan *p, struct kl_eval *ev, int sign, struct kl_standing_sum *sums, struct kl_err *err) {
    for (size_t i = 0; i < p->select->n_aggs; i++) {
        const struct kl_agg *a = &p->select->aggs[i];
        struct kl_val v = kl_val_bool(true);
        bool counts;
        KL_TRY(kl_expr_test_row(a->filter, ev, &counts, err));
        if (counts && a->arg != NULL) {
            KL_TRY(kl_expr_eval(a->arg, ev, &v, err));
        }
        if (!counts || v.null) {
            continue;
        }
        sums[i].count += sign;
        if (a->kind == KL_AGG_SUM || a->kind == KL_AGG_AVG) {
            struct kl_dec term = kl_expr__to_dec(&v);
            struct kl_val *sum = &sums[i].by_sign[term.v < 0];
            term.v *= sign;
            KL_TRY(add_exactly(sum, term, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_standing_having(
    const struct kl_plan *p, struct kl_eval *ev, const struct kl_standing_sum *sums, bool *ret, struct kl_err *err) {
    const struct kl_select *s = p->select;
    struct kl_aggregator all = {.aggs = s->aggs, .n = s->n_aggs, .ev = ev};
    struct kl_agg_state *states = KL_ARENA_ARRAY(ev->arena, struct kl_agg_state, s->n_aggs + 1);
    struct kl_val *results = KL_ARENA_ARRAY(ev->arena, struct kl_val, s->n_aggs + 1);
    if (states == NULL || results == NULL) {
        return kl_sql__no_memory(err);
    }
    for (size_t i = 0; i < s->n_aggs; i++) {
        states[i] = (struct kl_agg_state){.count = (uint64_t)sums[i].count};
        KL_TRY(kl_expr__dec_add(dec_of(&sums[i].by_sign[0]), dec_of(&sums[i].by_sign[1]), &states[i].value, err));
    }
    KL_TRY(kl_agg__finish(&all, states, results, err));
    ev->results = results;
    return kl_expr_test_row(s->stages != NULL ? s->stages->having : NULL, ev, ret, err);
}

/* EXPLAIN: its options, and a plan as lines of text.
 *
 *     Native select from app.messages
 *       Partition: the caller's own
 *       Access: index messages_kind_idx backward: kind = 'x'
 *       Filter: ((kind = 'x') AND (n > 5))
 *       Order: n DESC, sorted
 *       Limit: 50
 *
 * It shows what the caller wrote and the names that the caller may read, and nothing of the rows. */
#include "sql/exec/stages.h"
#include "sql/command/parse.h"
#include "sql/expr/node.h"
#include "sql/plan/guard.h"
#include "sql/stmt.h"

/* ---- options ---- */

static enum kl_rc take_switch(struct kl_parser *p, bool *ret) {
    static const struct {
        const char *word;
        bool on;
    } known[] = {{"true", true}, {"on", true}, {"false", false}, {"off", false}};
    *ret = true;
    if (p->tok.punct == ',' || p->tok.punct == ')') {
        return KL_OK;
    }
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].word)) {
            *ret = known[i].on;
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "an option of EXPLAIN is TRUE or FALSE, not %.*s",
        KL_FMT(p->tok.text));
}

static enum kl_rc take_option(struct kl_parser *p, enum kl_explain *ret) {
    bool on;
    if (kl_sql__take(p, "analyze")) {
        KL_TRY(take_switch(p, &on));
        *ret = *ret == KL_EXPLAIN_POLICIES ? *ret : on ? KL_EXPLAIN_ANALYZE : KL_EXPLAIN_PLAN;
        return KL_OK;
    }
    if (kl_sql__take(p, "policies")) {
        KL_TRY(take_switch(p, &on));
        *ret = on ? KL_EXPLAIN_POLICIES : *ret;
        return KL_OK;
    }
    if (kl_sql__take(p, "verbose")) {
        return take_switch(p, &on); /* the plan is always shown whole */
    }
    bool format = kl_sql__take(p, "format");
    if (format && kl_sql__take(p, "text")) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_sql__here(p), "EXPLAIN (%s%.*s) is not available in this version",
        format ? "FORMAT " : "", KL_FMT(p->tok.text));
}

enum kl_rc kl_sql__explain_options(
    struct kl_slice stmt, enum kl_explain *ret, struct kl_slice *ret_inner, struct kl_err *err) {
    struct kl_parser p;
    kl_sql__parser_init(&p, NULL, stmt, err);
    KL_TRY(kl_sql__need(&p, "explain"));
    *ret = KL_EXPLAIN_PLAN;
    if (kl_sql__take_punct(&p, '(')) {
        do {
            KL_TRY(take_option(&p, ret));
        } while (kl_sql__take_punct(&p, ','));
        KL_TRY(kl_sql__need_punct(&p, ')'));
    } else {
        *ret = kl_sql__take(&p, "analyze") ? KL_EXPLAIN_ANALYZE : KL_EXPLAIN_PLAN;
        kl_sql__take(&p, "verbose");
    }
    *ret_inner = kl_slice_from(stmt, (size_t)(p.tok.text.ptr - stmt.ptr));
    return ret_inner->len > 0 ? KL_OK : kl_fail(err, KL_E_INVALID_SQL, "EXPLAIN needs a statement");
}

/* ---- the plan ---- */

struct print {
    struct kl_buf *out;
    int indent;
    const struct kl_plan *plan; /* that has the subqueries of the path at hand */
    const struct kl_table *table;
    struct kl_slice *names; /* of the slots */
    size_t n_names;
};

static void line(struct print *p, const char *label) {
    kl_buf_printf(p->out, "%s%*s%s", p->out->len > 0 ? "\n" : "", 2 * p->indent, "", label);
}

static void text(struct print *p, const char *s) { kl_buf_puts(p->out, s); }

static void expr(struct print *p, const struct kl_expr *e) { kl_expr_print_named(e, p->names, p->n_names, p->out); }

static struct kl_slice col_name(const struct kl_table *t, int col) {
    return col >= 0 ? kl_slice_str(t->cols[col].name) : col == KL_COL_DELETED ? KL_S("_deleted") : KL_S("_seq");
}

static void set_names(
    struct print *p, const struct kl_table *t, const int16_t *slots, size_t n, struct kl_arena *arena) {
    p->table = t;
    p->names = KL_ARENA_ARRAY(arena, struct kl_slice, n + 1);
    p->n_names = p->names ? n : 0;
    for (size_t i = 0; i < p->n_names; i++) {
        p->names[i] = col_name(t, slots[i]);
    }
}

static const char *partition(const struct kl_table *t) {
    switch (t->type) {
    case KL_TABLE_USER:
        return "the caller's own";
    case KL_TABLE_SHARED:
        return "shared";
    case KL_TABLE_STREAM:
        return kl_table_is_shared(t) ? "shared, in memory" : "the caller's own, in memory";
    default:
        return "made by the server";
    }
}

static void list(struct print *p, const struct kl_access_path *a) {
    if (a->in_set && a->in_set->kind == KL_EXPR_KIND_SUBQUERY) {
        kl_buf_printf(p->out, "the caller's set of %s", p->plan->subqueries[a->in_set->index]->table->qualified.ptr);
    } else if (a->in_set) {
        text(p, "the values of the subquery");
    }
    for (size_t i = 0; i < a->n_in; i++) {
        text(p, i > 0 ? ", " : "");
        expr(p, a->in[i]);
    }
}

/* "a = 1, b > 2" of the range's columns, after `comma`. */
static void bounds(struct print *p, const struct kl_access_path *a, const uint16_t *cols, const char *comma) {
    static const char *const ops[] = {" > ", " >= ", " < ", " <= ", " IS NOT NULL", " LIKE "};
    bool listed = a->n_in > 0 || a->in_set;
    size_t n = a->n_eq + listed + a->n_eq_after;
    for (size_t col = 0, i = 0; col < n; col++, comma = ", ") {
        kl_buf_printf(p->out, "%s%s", comma, p->table->cols[cols[col]].name);
        if (listed && col == a->n_eq) {
            text(p, " IN (");
            list(p, a);
            text(p, ")");
        } else if (a->null_eqs >> i++ & 1) {
            text(p, " IS NULL");
        } else {
            text(p, " = ");
            expr(p, a->eq[i - 1]);
        }
    }
    for (size_t i = 0; i < a->n_bounds; i++, comma = ", ") {
        kl_buf_printf(p->out, "%s%s%s", comma, p->table->cols[cols[n]].name, ops[a->bounds[i].op]);
        if (a->bounds[i].value) {
            expr(p, a->bounds[i].value);
        }
    }
}

static void ranges(struct print *p, const struct kl_access_path *a) {
    if (!a->index_id && !a->by_key) {
        for (size_t i = 0; i < a->n_arms; i++) {
            text(p, i > 0 ? "; and " : "");
            ranges(p, &a->arms[i]);
        }
        return;
    }
    const struct kl_index *x = a->index_id ? kl_table_index(p->table, a->index_id) : NULL;
    const uint16_t *cols = x ? x->cols : p->table->pk;
    kl_buf_printf(p->out, "%s%s%s%s", x ? "index " : "primary key", x ? x->name : "", a->backward ? " backward" : "",
        a->n_merged > 0 ? ", merged" : "");
    bounds(p, a, cols, ": ");
    for (size_t i = 0; i < a->n_arms; i++) {
        bounds(p, &a->arms[i], cols, i > 0 ? "; and " : ": ");
    }
}

static void ranges_and_others(struct print *p, const struct kl_access_path *a) {
    ranges(p, a);
    for (size_t i = 0; i < a->n_others; i++) {
        line(p, "Or, if that is less to read: ");
        ranges(p, &a->others[i]);
    }
}

static void point(struct print *p, const struct kl_access_path *a) {
    text(p, "primary key");
    for (size_t i = 0; i < p->table->n_pk; i++) {
        kl_buf_printf(p->out, "%s%s = ", i > 0 ? ", " : ": ", p->table->cols[p->table->pk[i]].name);
        expr(p, a->pk[i]);
    }
}

static void rows(struct print *p, const struct kl_access_path *a) {
    kl_buf_printf(p->out, "rows by _seq%s", a->backward ? " backward" : "");
    if (a->after_seq) {
        text(p, ": _seq >= ");
        expr(p, a->after_seq);
    }
    if (a->upto_seq) {
        text(p, a->after_seq ? ", _seq <= " : ": _seq <= ");
        expr(p, a->upto_seq);
    }
}

static void access_path(struct print *p, const struct kl_access_path *a) {
    const struct kl_table *t = p->table;
    line(p, "Partition: ");
    text(p, partition(t));
    if (t->type == KL_TABLE_SYSTEM) {
        return;
    }
    line(p, "Access: ");
    if (a->pk) {
        point(p, a);
        return;
    }
    if (a->search) {
        const struct kl_index *x = kl_table_index(t, a->search->index_id);
        kl_buf_printf(p->out, "text index %s: ", x ? x->name : "");
        expr(p, a->search->query);
        return;
    }
    if (a->nearest) {
        const struct kl_index *x = kl_table_index(t, a->nearest->index_id);
        kl_buf_printf(p->out, "vector index %s: the nearest, and rows that it does not have yet", x ? x->name : "");
        if (a->nearest->search) {
            x = kl_table_index(t, a->nearest->search->index_id);
            kl_buf_printf(p->out, "; text index %s: ", x ? x->name : "");
            expr(p, a->nearest->search->query);
        }
        return;
    }
    if (!kl_access_reads_entries(a)) {
        rows(p, a);
    } else if (a->n_ends == 0) {
        ranges_and_others(p, a);
    }
    for (size_t i = 0; i < a->n_ends; i++) {
        if (i > 0) {
            line(p, "Access: ");
        }
        text(p, "the first row of ");
        ranges_and_others(p, &a->ends[i]);
    }
}

/* The names of the policies, as they add up. */
static void guard_parts(struct print *p, const struct kl_guard *g) {
    size_t permissive = 0, n = 0;
    for (size_t i = 0; i < g->n_parts; i++) {
        permissive += !g->parts[i].restrictive;
    }
    if (permissive == 0) {
        text(p, "no policy lets a row through");
        return;
    }
    bool brackets = permissive > 1 && permissive < g->n_parts;
    for (size_t i = 0; i < g->n_parts; i++) {
        if (!g->parts[i].restrictive) {
            kl_buf_printf(p->out, "%s\"%s\"", n++ > 0 ? " OR " : brackets ? "(" : "", g->parts[i].policy);
        }
    }
    text(p, brackets ? ")" : "");
    for (size_t i = 0; i < g->n_parts; i++) {
        if (g->parts[i].restrictive) {
            kl_buf_printf(p->out, " AND \"%s\"", g->parts[i].policy);
        }
    }
}

static void guards(struct print *p, const char *label, const struct kl_guard *g) {
    for (; g; g = g->next) {
        line(p, label);
        kl_buf_printf(p->out, " for %s: ", kl_policy_command_name(g->command));
        guard_parts(p, g);
    }
}

static void filter(struct print *p, const struct kl_expr *e) {
    if (e) {
        line(p, "Filter: ");
        expr(p, e);
    }
}

static void order(struct print *p, const struct kl_select *s, bool ordered) {
    for (size_t i = 0; i < s->n_order_asked; i++) {
        const struct kl_order_key *k = &s->order[i];
        if (i == 0) {
            line(p, "Order: ");
        }
        text(p, i > 0 ? ", " : "");
        expr(p, k->expr);
        text(p, k->descending ? " DESC" : "");
        if (k->nulls_first != k->descending) {
            text(p, k->nulls_first ? " NULLS FIRST" : " NULLS LAST");
        }
    }
    if (s->n_order_asked > 0) {
        text(p, ordered ? "; rows come in this order" : s->limit ? "; sorted, keeping the first" : "; sorted");
    }
}

static void grouping(struct print *p, const char *label, const struct kl_grouping *g) {
    for (size_t i = 0; i < g->n_keys; i++) {
        i == 0 ? line(p, label) : text(p, ", ");
        expr(p, g->keys[i]);
    }
}

static void stages(struct print *p, const struct kl_select *s) {
    static const struct kl_stages none;
    const struct kl_stages *all = s->stages ? s->stages : &none;
    grouping(p, "Group by: ", &all->groups);
    if (s->n_aggs > 0) {
        line(p, "Aggregates: ");
        kl_buf_printf(p->out, "%zu, over %s", s->n_aggs, all->groups.n_keys > 0 ? "each group" : "all rows");
    }
    if (all->having) {
        line(p, "Having: ");
        expr(p, all->having);
    }
    if (all->n_windows > 0) {
        line(p, "Window functions: ");
        kl_buf_printf(p->out, "%zu", all->n_windows);
    }
    grouping(p, "Distinct on: ", &all->distinct);
}

static void select_plan(struct print *p, const struct kl_plan *plan, struct kl_arena *arena) {
    const struct kl_select *s = plan->select;
    line(p, "Native select");
    if (plan->table) {
        kl_buf_printf(p->out, " from %s", plan->table->qualified.ptr);
    }
    p->indent++;
    if (plan->table) {
        set_names(p, plan->table, s->slots, s->n_slots, arena);
        access_path(p, &plan->access);
        guards(p, "Policies", plan->guard);
    }
    filter(p, s->filter);
    stages(p, s);
    if (!plan->access.pk) { /* one row has no order */
        order(p, s, plan->access.ordered);
    }
    const struct kl_expr *counts[] = {s->limit, s->offset};
    static const char *const labels[] = {"Limit: ", "Offset: "};
    for (size_t i = 0; i < KL_LEN(counts); i++) {
        if (counts[i]) {
            line(p, labels[i]);
            expr(p, counts[i]);
        }
    }
    p->indent--;
}

static void duck_plan(struct print *p, const struct kl_plan *plan, struct kl_arena *arena) {
    const struct kl_plan_duck *d = plan->duck;
    line(p, "DuckDB select");
    p->indent++;
    for (size_t i = 0; i < d->n_scans; i++) {
        const struct kl_plan_scan *s = &d->scans[i];
        line(p, "");
        kl_buf_printf(p->out, "Scan kl_scan_%zu: %s", i, s->table->qualified.ptr);
        p->indent++;
        set_names(p, s->table, NULL, 0, arena);
        access_path(p, &s->access);
        guards(p, "Policies", s->guard);
        p->indent--;
    }
    line(p, "SQL: ");
    kl_buf_slice(p->out, d->sql);
    p->indent--;
}

static void any_plan(struct print *p, const struct kl_plan *plan, struct kl_arena *arena);

static void write_plan(struct print *p, const struct kl_plan *plan, struct kl_arena *arena) {
    const char *verb = plan->kind == KL_PLAN_INSERT   ? "Insert into "
                       : plan->kind == KL_PLAN_UPDATE ? "Update "
                                                      : "Delete from ";
    const struct kl_plan_write *w = plan->write;
    line(p, verb);
    text(p, plan->table->qualified.ptr);
    p->indent++;
    if (plan->kind == KL_PLAN_INSERT) {
        if (plan->insert->conflict) {
            line(p, plan->insert->conflict->update ? "On conflict: update" : "On conflict: nothing");
        }
        if (!w || !w->query) {
            line(p, "Rows: VALUES");
        }
    } else if (!w || !w->query) {
        set_names(p, plan->table, plan->dml->slots, plan->dml->n_slots, arena);
        access_path(p, &plan->access);
        filter(p, plan->dml->filter);
    }
    guards(p, "Policies", plan->guard);
    guards(p, "New rows, policies", w ? w->insert_guard : NULL);
    guards(p, "Changed rows, policies", w ? w->update_guard : NULL);
    if (w && w->query) {
        line(p, "Rows:");
        p->indent++;
        any_plan(p, w->query, arena);
        p->indent--;
    }
    p->indent--;
}

static void any_plan(struct print *p, const struct kl_plan *plan, struct kl_arena *arena) {
    p->plan = plan;
    switch (plan->kind) {
    case KL_PLAN_SELECT:
        select_plan(p, plan, arena);
        break;
    case KL_PLAN_DUCK:
        duck_plan(p, plan, arena);
        break;
    case KL_PLAN_INSERT:
    case KL_PLAN_UPDATE:
    case KL_PLAN_DELETE:
        write_plan(p, plan, arena);
        break;
    default:
        line(p, kl_plan_kind_name(plan->kind));
        break;
    }
}

void kl_sql_explain(const struct kl_plan *p, struct kl_buf *out) {
    struct print print = {.out = out};
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    any_plan(&print, p, &arena);
    kl_arena_deinit(&arena);
}

/* Prints the access path of one table for EXPLAIN. After execution, also shows which alternatives were used and which
 * were not. */
#include "sql/explain_path.h"
#include "sql/expr/node.h"
#include "sql/plan/guard.h"
#include "sql/plan/skip.h"

static void line(const struct kl_path_print *p, const char *label) {
    kl_buf_printf(p->out, "\n%*s%s", 2 * p->indent, "", label);
}

static void text(const struct kl_path_print *p, const char *s) { kl_buf_puts(p->out, s); }

static void expr(const struct kl_path_print *p, const struct kl_expr *e) { kl_expr_print_with(e, p->names, p->out); }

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

static void list(const struct kl_path_print *p, const struct kl_access_path *a) {
    if (a->in_set && a->in_set->kind == KL_EXPR_KIND_SUBQUERY) {
        kl_buf_printf(p->out, "the caller's set of %s", p->plan->subqueries[a->in_set->index]->table->qualified.ptr);
    } else if (a->in_set && a->in_set->kind == KL_EXPR_KIND_CALL) {
        text(p, "the elements of ");
        expr(p, a->in_set->args[1]);
    } else if (a->in_set) {
        text(p, "the values of the subquery");
    }
    for (size_t i = 0; i < a->n_in; i++) {
        text(p, i > 0 ? ", " : "");
        expr(p, a->in[i]);
    }
}

/* Prints the conditions on the key or index columns `cols`, such as "a = 1, b > 2". `comma` is the separator to print
 * before the first condition. */
static void bounds(
    const struct kl_path_print *p, const struct kl_access_path *a, const uint16_t *cols, const char *comma) {
    static const char *const ops[] = {" > ", " >= ", " < ", " <= ", " IS NOT NULL", " LIKE "};
    bool listed = a->n_in > 0 || a->in_set;
    size_t n = a->n_eq + listed + a->n_eq_after;
    for (size_t col = 0, i = 0; col < n; col++, comma = ", ") {
        bool is_skipped = col == 0 && kl_access_skips(a);
        kl_buf_printf(p->out, "%s%s%s", comma, is_skipped ? "any " : "", p->table->cols[cols[col]].name);
        if (is_skipped) {
            continue;
        }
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
    if (a->when) {
        kl_buf_printf(p->out, "%sif ", comma);
        expr(p, a->when);
        comma = ", ";
    }
    for (size_t i = 0; i < a->n_bounds; i++, comma = ", ") {
        kl_buf_printf(p->out, "%s%s%s", comma, p->table->cols[cols[n]].name, ops[a->bounds[i].op]);
        if (a->bounds[i].value) {
            expr(p, a->bounds[i].value);
        }
    }
}

/* Prints the index or primary key of an access path with its range conditions, including those of each OR arm. */
static void ranges(const struct kl_path_print *p, const struct kl_access_path *a) {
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

static void point(const struct kl_path_print *p, const struct kl_access_path *a) {
    text(p, "primary key");
    for (size_t i = 0; i < p->table->n_pk; i++) {
        kl_buf_printf(p->out, "%s%s = ", i > 0 ? ", " : ": ", p->table->cols[p->table->pk[i]].name);
        expr(p, a->pk[i]);
    }
}

static void rows(const struct kl_path_print *p, const struct kl_access_path *a) {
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

/* ---- alternatives of an access path ---- */

static struct kl_way way_of(
    const struct kl_ways *all, const struct kl_access_path *path, const struct kl_access_path *by) {
    for (size_t i = 0; all && i < all->n; i++) {
        if (all->list[i].path == path && all->list[i].by == by) {
            return all->list[i];
        }
    }
    return (struct kl_way){.path = path, .by = by};
}

/* Returns the statistics for alternative i of an access path: 0 is the path itself, 1 to n_others are its `others`, and
 * n_others + 1 is the partition scan. */
static struct kl_way nth_way(const struct kl_ways *all, const struct kl_access_path *a, size_t i) {
    if (i == 0) {
        return way_of(all, a, a);
    }
    return way_of(all, a, i <= a->n_others ? &a->others[i - 1] : NULL);
}

uint64_t kl_sql__rows_passed_over(const struct kl_ways *all, const struct kl_access_path *a) {
    uint64_t n = 0;
    for (size_t i = 0; i < a->n_others + 2; i++) {
        n += nth_way(all, a, i).passed_over;
    }
    for (size_t i = 0; i < a->n_ends; i++) {
        n += kl_sql__rows_passed_over(all, &a->ends[i]);
    }
    return n;
}

/* Prints the line for an alternative that was used. `all` is the total number of executions of the access path. */
static void taken(const struct kl_path_print *p, const struct kl_way *w, const char *label, int64_t all) {
    line(p, label);
    if (w->by) {
        ranges(p, w->by);
    } else {
        text(p, "rows by _seq");
    }
    if (w->by != w->path && (w->path->ordered || w->path->n_ordered > 0)) {
        text(p, "; sorted");
    }
    if (w->times < all) {
        kl_buf_printf(p->out, " (%lld of %lld times)", (long long)w->times, (long long)all);
    }
    if (w->counted > 0) {
        kl_buf_printf(p->out, "; %llu entries counted in place of rows", (unsigned long long)w->counted);
    }
}

/* Prints the alternatives that were used, followed by those that were not. If the path has not run, prints the planned
 * path followed by its possible alternatives. */
static void ways(const struct kl_path_print *p, const struct kl_access_path *a, const char *label) {
    int64_t all = 0;
    uint64_t walked = 0;
    for (size_t i = 0; i < a->n_others + 2; i++) {
        all += nth_way(p->ways, a, i).times;
        walked += nth_way(p->ways, a, i).walked;
    }
    for (size_t i = 0; i < a->n_others + 2; i++) {
        struct kl_way w = nth_way(p->ways, a, i);
        if (w.times > 0 || (all == 0 && i == 0)) {
            taken(p, &w, label, all);
        }
    }
    if (walked > 0) {
        line(p, "Given up");
        kl_buf_printf(p->out, " after %llu entries: ", (unsigned long long)walked);
        ranges(p, a);
    }
    for (size_t i = all == 0 || walked > 0; i <= a->n_others; i++) {
        struct kl_way w = nth_way(p->ways, a, i);
        if (w.times == 0) {
            line(p, all > 0 ? "Not taken: " : "Or, if that is less to read: ");
            ranges(p, w.by);
        }
    }
}

void kl_sql__explain_path(const struct kl_path_print *p, const struct kl_access_path *a) {
    const struct kl_table *t = p->table;
    line(p, "Partition: ");
    text(p, partition(t));
    if (t->type == KL_TABLE_SYSTEM) {
        return;
    }
    if (!a->pk && !a->search && !a->nearest && kl_access_reads_entries(a)) {
        for (size_t i = 0; i < a->n_ends; i++) {
            ways(p, &a->ends[i], "Access: the first row of ");
        }
        if (a->n_ends == 0) {
            ways(p, a, "Access: ");
        }
        return;
    }
    if (!a->nearest && a->n_others > 0 && way_of(p->ways, a->others, a->others).times > 0) {
        ways(p, a->others, "Access: "); /* a skip scan was used instead of the planned path */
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
    rows(p, a);
    if (a->n_others > 0) {
        line(p, p->ways ? "Not taken: " : "Or, if that is less to read: ");
        ranges(p, a->others);
    }
}

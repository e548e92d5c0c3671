/* EXPLAIN, which returns the lines of a plan as rows with one column. With ANALYZE, the statement first runs in the
 * query pool into a sink that only counts rows. POLICIES also reports how many rows each policy allows, and is
 * restricted to administrators. */
#include "sql/explain.h"
#include "request/read/join.h"
#include "storage/scan/tiers.h"
#include "storage/writer/pool.h"

/* ---- a sink that counts rows ---- */

struct counting {
    struct kl_sink sink;
    uint64_t rows;
};

static enum kl_rc count_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc count_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    KL_CONTAINER_OF(s, struct counting, sink)->rows++;
    return KL_OK;
}

static void count_end(struct kl_sink *s, uint64_t rows) {}

static void count_message(struct kl_sink *s, uint64_t rows, struct kl_slice message) {}

/* ---- counting the rows that each policy allows ---- */

struct policy_counts {
    const struct kl_policy_filter *policy_filter;
    const struct kl_select *select; /* only rows that pass this query's filter are counted; NULL counts all rows */
    uint64_t rows, passed, by_part[KL_POLICIES_MAX + 1];
};

/* Tests one row against each policy and updates the counts. `row` holds all columns of the table, followed by _seq and
 * _deleted. */
static enum kl_rc count_policies_row(
    struct policy_counts *c, struct kl_eval ev, struct kl_val *row, struct kl_err *err) {
    const struct kl_policy_filter *g = c->policy_filter;
    size_t n_cols = g->table->n_cols;
    bool passes = true;
    if (c->select != NULL) {
        struct kl_val *slots = row + n_cols + 2;
        for (size_t i = 0; i < c->select->n_slots; i++) {
            int col = c->select->slots[i];
            slots[i] = row[col >= 0 ? (size_t)col : n_cols + (col == KL_COL_DELETED)];
        }
        ev.row = slots;
        KL_TRY(kl_expr_test_row(c->select->filter, &ev, &passes, err));
    }
    if (!passes) {
        return KL_OK;
    }
    ev.row = row;
    for (size_t i = 0; i < g->n_parts; i++) {
        KL_TRY(kl_expr_test_row(g->parts[i].test, &ev, &passes, err));
        c->by_part[i] += passes;
    }
    KL_TRY(kl_policy_filter_test(g, &ev, &passes, err));
    c->rows++;
    c->passed += passes;
    return KL_OK;
}

/* Counts the rows that each policy allows. Scans the whole table, because the statement's own access path may skip
 * hidden rows. */
static enum kl_rc count_policies(
    struct kl__run *r, struct policy_counts *c, const struct kl_eval *ev, struct kl_err *err) {
    struct kl_table *t = (struct kl_table *)c->policy_filter->table;
    int16_t *slots = KL_ARENA_ARRAY(ev->arena, int16_t, t->n_cols + 2);
    struct kl_val *row = KL_ARENA_ARRAY(ev->arena, struct kl_val, t->n_cols + 2 + (c->select ? c->select->n_slots : 0));
    struct kl_source *source;
    KL_TRY_ALLOC(slots != NULL && row != NULL, err);
    for (size_t i = 0; i < t->n_cols; i++) {
        slots[i] = (int16_t)i;
    }
    slots[t->n_cols] = KL_COL_SEQ;
    slots[t->n_cols + 1] = KL_COL_DELETED;
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = t,
        .user = r->ctx.session->user,
        .until = &r->ctx.until,
        .slots = slots,
        .n_slots = t->n_cols + 2,
        .arena = ev->arena,
        .bypass_policies = true};
    KL_TRY(kl_engine_scan(r->engine, &scan, &source, err));
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    enum kl_rc rc;
    do {
        rc = kl_deadline_check(&r->ctx.until, err);
        if (rc == KL_OK) {
            rc = source->next(source, row, err);
        }
        if (rc == KL_OK) {
            rc = count_policies_row(c, *ev, row, err);
        }
        kl_arena_rewind(ev->arena, mark);
    } while (rc == KL_OK);
    source->close(source);
    return rc == KL_E_END ? KL_OK : rc;
}

/* Appends the number of rows that a table's policies allow, in total and for each policy. */
static enum kl_rc put_policies(struct kl__run *r, const struct kl_bound *b, const struct kl_policy_filter *g,
    struct kl__worker *w, struct kl_buf *out, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    struct policy_counts c = {.policy_filter = g, .select = p->table != NULL && p->select->filter ? p->select : NULL};
    struct kl_policy_state policy_state;
    struct kl_eval ev;
    kl__worker_begin(w, r->ctx.charge);
    kl__eval_init(r, b, &w->scratch, &ev);
    kl_policy_state_init(&policy_state, r->engine, p, &ev);
    policy_state.base_scan = (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .until = &r->ctx.until};
    enum kl_rc rc = count_policies(r, &c, &ev, err);
    kl_policy_state_deinit(&policy_state);
    kl__worker_end(w);
    kl_buf_printf(out, "\nPolicies on %s allow %llu of %llu rows%s", g->table->qualified.ptr,
        (unsigned long long)c.passed, (unsigned long long)c.rows, c.select ? " that match the filter" : "");
    for (size_t i = 0; i < g->n_parts; i++) {
        kl_buf_printf(out, "\n  \"%s\"%s: %llu", g->parts[i].policy, g->parts[i].restrictive ? ", restrictive" : "",
            (unsigned long long)c.by_part[i]);
    }
    return rc;
}

/* Appends the policy counts for each table of the plan that has a policy filter, or a note if there is no such
 * table. */
static enum kl_rc explain_policies(
    struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_buf *out, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    size_t before = out->len;
    if (p->policy_filter != NULL) {
        KL_TRY(put_policies(r, b, p->policy_filter, w, out, err));
    }
    for (size_t i = 0; i < p->n_steps; i++) {
        const struct kl_policy_filter *g = p->steps[i]->policy_filter;
        for (size_t k = 0; g != NULL && k < i; k++) {
            g = p->steps[k]->table == p->steps[i]->table ? NULL : g;
        }
        if (g != NULL) {
            KL_TRY(put_policies(r, b, g, w, out, err));
        }
    }
    if (out->len == before) {
        kl_buf_puts(out, kl_auth_bypasses_policies(r->ctx.session)
                             ? "\nPolicies: this role bypasses them. Try EXECUTE AS USER 'name' (EXPLAIN (POLICIES) ..)"
                             : "\nPolicies: no table of this statement has row-level security");
    }
    return KL_OK;
}

/* ---- sending the result ---- */

/* Sends each line of the text as a row to the request's sink. */
static enum kl_rc send_lines(
    const struct kl__run *r, const struct kl_bound *b, struct kl_slice text, struct kl_err *err) {
    struct kl_sink *sink = r->request->sink;
    uint64_t n = 0;
    const struct kl__columns columns = kl__fixed_columns(b);
    KL_TRY(sink->begin(sink, columns.list, columns.n, err));
    while (text.len > 0) {
        const char *end = memchr(text.ptr, '\n', text.len);
        size_t len = end ? (size_t)(end - text.ptr) : text.len;
        struct kl_val v = kl_val_text(kl_slice(text.ptr, len));
        KL_TRY(sink->row(sink, &v, err));
        text = kl_slice_from(text, end ? len + 1 : len);
        n++;
    }
    sink->end(sink, n);
    return KL_OK;
}

static enum kl_rc send_buffer(struct kl__run *r, const struct kl_bound *b, struct kl_buf *text, struct kl_err *err) {
    return text->failed ? kl_fail_memory(err) : send_lines(r, b, kl_buf_view(text), err);
}

enum kl_rc kl__explain(struct kl__run *r, const struct kl_bound *b, struct kl_err *err) {
    struct kl_buf text;
    kl_buf_init(&text, 0);
    kl_sql_explain(b, NULL, NULL, &text);
    enum kl_rc rc = send_buffer(r, b, &text, err);
    kl_buf_deinit(&text);
    return rc;
}

/* Appends whether the query fell back to DuckDB. Costs are omitted for a caller who is subject to policies, because
 * they are row counts that include hidden rows. */
static void put_executor(
    const struct kl__run *r, const struct kl_plan *p, const struct kl__analysis *a, struct kl_buf *out) {
    bool hides = false;
    const struct kl_table *t;
    for (size_t i = 0; (t = kl_plan_next_table(p, &i)) != NULL;) {
        hides |= kl_auth_has_policy_filter(r->ctx.session, t);
    }
    if (p->kind != KL_PLAN_SELECT || (r->fallback_cost == 0 && (p->n_steps == 0 || a->budget == UINT64_MAX))) {
        return;
    }
    if (r->fallback_cost == 0) {
        kl_buf_puts(out, "\nNot chosen: DuckDB");
    } else if (r->fallback_cost == KL__IMMEDIATE_FALLBACK) {
        kl_buf_puts(out, "\nRan in DuckDB because of the estimated cost");
    } else {
        kl_buf_puts(out, "\nFell back to DuckDB");
    }
    if (!hides && p->n_steps > 0) {
        kl_buf_printf(out, " (%s %.0f of a budget of %llu)",
            r->fallback_cost == KL__IMMEDIATE_FALLBACK ? "expected" : "spent",
            r->fallback_cost == KL__IMMEDIATE_FALLBACK ? a->expected : (double)a->spent, (unsigned long long)a->budget);
    }
}

enum kl_rc kl__explain_analyze(struct kl__run *r, const struct kl_bound *b, struct kl__worker *w, struct kl_err *err) {
    struct counting out = {.sink = {count_begin, count_row, count_end, count_message}};
    struct kl_path_stats_list path_stats = {0};
    struct kl__scanned scanned = {.path_stats = &path_stats};
    struct kl__analysis analysis = {0};
    uint64_t files = 0;
    if (b->explain == KL_EXPLAIN_POLICIES && (r->writer != NULL || r->snap != NULL)) {
        return kl_fail(err, KL_E_UNSUPPORTED,
            "EXPLAIN (POLICIES) cannot run inside a transaction, because it counts committed rows");
    }
    if (!kl__run_may_wait(r)) {
        return KL_E_NEEDS_POOL; /* counting the archived files has no budget */
    }

    int64_t start = kl_clock_mono_ns();
    kl_map_init(&scanned.files);
    r->scanned = &scanned;
    r->analysis = &analysis;
    enum kl_rc rc = kl__read(r, b, &out.sink, w, err);
    r->scanned = NULL;
    r->analysis = NULL;
    size_t files_read = scanned.files.count;
    kl_map_deinit(&scanned.files);
    KL_TRY(rc);
    int64_t us = (kl_clock_mono_ns() - start) / 1000;

    /* Count all archived files in the partitions that the plan reads. */
    struct kl_partition reads[KL_QUERY_PARTITIONS_MAX];
    size_t n = kl_engine_query_reads(r->engine, b->plan, r->ctx.session->user, reads);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl__cold_count(r->engine, reads[i].table, reads[i].user, &files, err));
    }

    kl_auto_buf text = {0};
    kl_buf_init(&text, 0);
    kl_sql_explain(b, r->fallback_cost != KL__IMMEDIATE_FALLBACK ? analysis.steps : NULL, &path_stats, &text);
    put_executor(r, b->plan, &analysis, &text);
    kl_buf_printf(&text, "\nRows read: %llu\nRows returned: %llu", (unsigned long long)scanned.rows,
        (unsigned long long)out.rows);
    if (kl_plan_reads_all_users(b->plan)) {
        kl_buf_printf(&text, "\nArchived files read: %zu", files_read);
    } else if (files > 0) {
        kl_buf_printf(&text, "\nArchived files read: %zu of %llu", files_read, (unsigned long long)files);
    }
    kl_buf_printf(&text, "\nTime: %lld.%03lld ms", (long long)(us / 1000), (long long)(us % 1000));
    if (b->explain == KL_EXPLAIN_POLICIES) {
        KL_TRY(explain_policies(r, b, w, &text, err));
    }
    return send_buffer(r, b, &text, err);
}

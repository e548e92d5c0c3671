/* Describes a statement by determining its parameter types and result columns.
 *
 * The statement is bound twice. The first time, its parameters are untyped, and the binder infers the type of each from
 * its context. The second time, they are NULLs of those types. This yields the plan that will run, because a plan
 * depends only on the types of its values. Both plans are cached. Over HTTP, a third one determines nullability.
 *
 * KalamDB-specific statements read their parameters during parsing, so they are given a placeholder string that is
 * valid as a name, a number and JSON. If that fails, they are given one that is valid as a name and a timestamp. As in
 * PostgreSQL, errors in such a statement other than syntax errors are reported only when it runs. */
#include "request/describe.h"
#include "sql/bind/routine/call.h"
#include "sql/sql.h"
#include "types/pg_type.h"

static const char placeholder_text[] = "1", placeholder_date[] = "2000-01-01";

/* ---- parameters ---- */

/* Replaces `EXECUTE AS USER $1` with the statement inside it, which has the same columns for every user. */
static void unwrap(struct kl__run *r, struct kl__stmt *s) {
    struct kl_slice user, inner;
    const struct kl_params params = {s->part->params, s->part->n_params};
    if (kl_sql_execute_as(s->text.text, params, r->request->arena, &user, &inner, NULL) == KL_OK && user.ptr != NULL &&
        kl_slice_eq_str(user, placeholder_text)) {
        s->text.text = inner;
    }
}

static enum kl_rc bind_steps(struct kl__run *r, struct kl_plan_cache *cache) {
    for (size_t i = 0; i < r->n_stmts; i++) {
        KL_TRY(kl__run_bind(r, &r->stmts[i], cache));
    }
    return KL_OK;
}

/* Binds an ordinary SQL statement to infer the unspecified entries of `types`, and then binds it again with values of
 * those types. */
static enum kl_rc bind_query(
    struct kl__run *r, struct kl_plan_cache *cache, struct kl_type *types, struct kl_val *vals) {
    size_t n = r->request->describe->n_params;
    bool any_untyped = false;
    for (size_t i = 0; i < n; i++) {
        any_untyped = any_untyped || types[i].id == KL_T_NULL;
        vals[i] = kl_pg_null(types[i]);
    }
    r->inferred = types;
    enum kl_rc rc = any_untyped ? bind_steps(r, cache) : KL_OK;
    r->inferred = NULL;
    for (size_t i = 0; i < n; i++) {
        /* An array parameter must not be NULL, so that `= ANY($1)` is bound as the IN list that it will be at run
         * time. */
        vals[i] = kl_pg_is_array(types[i]) ? kl_pg_untyped_text(types[i], kl_slice_str(kl_sql_placeholder_array))
                                           : kl_pg_null(types[i]);
    }
    KL_TRY(rc);
    KL_TRY(bind_steps(r, cache));

    /* Only a plan for inference keeps its literals, and can prove that they are not NULL. PostgreSQL's protocol does
     * not report that. */
    if (r->request->session.connection == NULL) {
        r->inferred = types;
        rc = bind_steps(r, cache);
        r->inferred = NULL;
    }
    return rc;
}

/* Binds a KalamDB-specific statement with placeholder values. Ignores errors that those values may have caused. */
static enum kl_rc bind_command(struct kl__run *r, struct kl_plan_cache *cache, struct kl_val *vals) {
    enum kl_rc rc = bind_steps(r, cache);
    if (rc == KL_E_INVALID_SQL && r->request->describe->n_params > 0) {
        for (size_t i = 0; i < r->request->describe->n_params; i++) {
            vals[i] = kl_pg_untyped_text(KL_TYPE(TEXT), kl_slice_str(placeholder_date));
        }
        rc = bind_steps(r, cache);
    }
    if (kl__needs_pool(rc) || rc == KL_E_TIMEOUT || rc == KL_E_CANCELLED) {
        return rc;
    }
    if (rc == KL_E_INVALID_SQL && (r->request->describe->n_params == 0 || r->err->is_syntax)) {
        return rc;
    }
    kl_err_clear(r->err);
    return KL_OK;
}

enum kl_rc kl__describe_prepare(struct kl__run *r, struct kl_plan_cache *cache) {
    struct kl_description *d = r->request->describe;
    size_t n = KL_MAX(d->n_params, kl_sql_count_params(r->request->parts[0].sql));
    if (n > UINT16_MAX) {
        return kl_fail(r->err, KL_E_INVALID_PARAMETER, "a statement can have at most %d parameters", UINT16_MAX);
    }
    struct kl_exec_part *part = KL_ARENA_NEW(r->request->arena, struct kl_exec_part);
    struct kl_type *types = KL_ARENA_ARRAY(r->request->arena, struct kl_type, n + 1);
    struct kl_val *vals = KL_ARENA_ARRAY(r->request->arena, struct kl_val, n + 1);
    KL_TRY_ALLOC(part != NULL && types != NULL && vals != NULL, r->err);
    for (size_t i = 0; i < n; i++) {
        types[i] = i < d->n_params ? d->params[i] : KL_TYPE(NULL);
        vals[i] = kl_pg_untyped_text(KL_TYPE(TEXT), kl_slice_str(placeholder_text));
    }
    *d = (struct kl_description){.params = types, .n_params = n};
    *part = (struct kl_exec_part){r->request->parts[0].sql, vals, n};
    KL_TRY(kl__run_split(r, part, 1));
    if (r->stmts[r->n_stmts - 1].number > 1) {
        return kl_fail(r->err, KL_E_INVALID_SQL, "cannot insert multiple commands into a prepared statement");
    }
    for (size_t i = 0; i < r->n_stmts; i++) {
        unwrap(r, &r->stmts[i]);
    }
    if (kl_sql_is_command(r->stmts[0].text.text)) {
        KL_TRY(bind_command(r, cache, vals));
    } else {
        KL_TRY(bind_query(r, cache, types, vals));
    }
    for (size_t i = 0; i < n; i++) {
        types[i] = types[i].id == KL_T_NULL ? KL_TYPE(TEXT) : types[i];
    }
    return KL_OK;
}

/* ---- columns ---- */

struct column_sink {
    struct kl_sink sink;
    struct kl_exec *request;
};

/* Copies the result columns into the description, and returns KL_E_END to stop the result before its first row. */
static enum kl_rc copy_columns(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_exec *x = KL_CONTAINER_OF(s, struct column_sink, sink)->request;
    struct kl_sink_col *copy = kl_sink_cols_dup(x->arena, cols, n);
    KL_TRY_ALLOC(copy != NULL, err);
    x->describe->has_rows = true;
    x->describe->cols = copy;
    x->describe->n_cols = n;
    return KL_E_END;
}

/* Begins a result in `to` with the statement's columns, without reading any rows. Does nothing for a statement that
 * returns no rows. */
static enum kl_rc send_columns(struct kl__run *r, const struct kl_bound *b, struct kl_sink *to) {
    const struct kl_plan *p = b->plan;
    if (kl__fixed_columns(b).n > 0) {
        return kl__begin_fixed_result(r, to, r->err);
    }
    switch (p->kind) {
    case KL_PLAN_SELECT:
        return kl_sql_call_has_no_result(p) ? KL_OK : to->begin(to, p->select->cols, p->select->n_output, r->err);
    case KL_PLAN_DESCRIBE:
        return kl_sql_describe(p->table, to, r->err);
    case KL_PLAN_DESCRIBE_HISTORY:
        return kl_sql_describe_history(p->table, to, r->err);
    default:
        return kl_plan_is_dml(p) && p->write->n_returning > 0
                   ? to->begin(to, p->write->ret_cols, p->write->n_returning, r->err)
                   : KL_OK;
    }
}

static void find_columns(struct kl__run *r) {
    struct column_sink c = {.sink.begin = copy_columns, .request = r->request};
    r->rc = send_columns(r, &r->stmts[r->current].bound, &c.sink);
    if (r->request->describe->has_rows) {
        r->rc = KL_OK;
        kl_err_clear(r->err);
    }
}

static void end_description(struct kl__run *r) {
    if (r->rc == KL_OK) {
        kl__run_end(r, KL_OK);
    } else {
        kl__run_fail(r, r->rc);
    }
}

void kl__describe_start(struct kl__run *r) {
    if (r->rc != KL_OK || !r->stmts[r->n_stmts - 1].is_bound) {
        kl__run_end(r, r->rc);
        return;
    }
    kl__run_begin_statement(r, r->n_stmts - 1);
    find_columns(r);
    end_description(r);
}

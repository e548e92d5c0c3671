/* CREATE VIEW and DROP VIEW, and the derivation of a query's columns for views and CREATE TABLE AS.
 *
 * The executor reports the names and types of a query's columns before the first row. To obtain them, the query runs in
 * the query pool with every table treated as empty, and is stopped at that point. */
#include "query/ddl/ddl_internal.h"
#include "sql/expr/node.h"
#include "types/pg_type.h"

#include <stdlib.h>

/* ---- columns ---- */

static bool is_system(struct kl_slice name) {
    return kl_slice_eq_str(name, "_seq") || kl_slice_eq_str(name, "_deleted");
}

enum kl_rc kl__ddl_columns(
    struct kl__ddl *d, const struct kl_sink_col *cols, size_t n, bool stored, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl_arena *arena = d->run->request->arena;
    struct kl_column_def *defs = KL_ARENA_ARRAY(arena, struct kl_column_def, n + 1);
    size_t n_defs = 0;
    if (defs == NULL) {
        return kl_fail(err, KL_E_NOMEM, "request exceeds its memory limit");
    }
    for (size_t i = 0; i < n; i++) {
        if (stored && is_system(cols[i].name)) {
            continue; /* skip the query's system columns, because the new table has its own */
        }
        struct kl_slice name = n_defs < p->n_columns ? p->columns[n_defs] : cols[i].name;
        struct kl_column_def *c = &defs[n_defs++];
        *c = (struct kl_column_def){.name = kl_arena_dup(arena, name), .type = cols[i].type, .nullable = true};
        c->declared.enum_type = stored ? p->query->select->output[i]->enum_type : NULL;
        KL_TRY(kl_table_fit_type(&c->type, stored, c->name, err));
    }
    if (p->n_columns > n_defs) {
        return kl_fail(err, KL_E_INVALID_SQL, "%zu column names are specified, but the query has %zu columns",
            p->n_columns, n_defs);
    }
    d->def.cols = defs;
    d->def.n_cols = n_defs;
    return KL_OK;
}

enum kl_rc kl__ddl_query_columns(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    d->def = *p->create;
    return kl__ddl_columns(
        d, p->query->select->cols, p->query->select->n_output, p->kind == KL_PLAN_CREATE_TABLE_AS, err);
}

/* ---- CREATE VIEW ---- */

/* Binds a SELECT from the view against `cat` to check that the view can be read. */
static enum kl_rc bind_view(
    struct kl__ddl *d, struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    struct kl__run *r = d->run;
    struct kl_bound b;
    char *sql = kl_arena_printf(r->request->arena, "SELECT * FROM \"%.*s\".\"%.*s\"", KL_FMT(ns), KL_FMT(name));
    if (sql == NULL) {
        return kl_fail(err, KL_E_NOMEM, "request exceeds its memory limit");
    }
    struct kl_sql_budget budget = kl__run_pool_budget(r);
    struct kl_sql_ctx ctx = {
        .cat = cat, .session = &d->stmt->session, .executor = r->engine->options.executor, .budget = &budget};
    enum kl_rc rc = kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, r->request->arena, &b, err);
    if (rc == KL_OK) {
        kl_bound_release(&b);
    } else {
        err->position = 0;
    }
    return rc;
}

static enum kl_rc create_view(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    uint32_t id;
    bool existed = kl_cat_table(kl__writer_current()->cat, d->def.ns, d->def.name) != NULL;
    enum kl_rc rc = kl_cat_create_view(d->catalog, &d->def, p->replace, kl_clock_wall_us(), &id, err);
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        kl__ddl_set_message(d, "View %.*s.%.*s already exists (skipped)", KL_FMT(d->def.ns), KL_FMT(d->def.name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    /* the new definition may have made the view refer to itself */
    KL_TRY(bind_view(d, kl_catalog_draft(d->catalog), d->def.ns, d->def.name, err));
    kl__ddl_set_message(d, "View %.*s.%.*s created successfully", KL_FMT(d->def.ns), KL_FMT(d->def.name));
    return kl__ddl_audit(d, existed ? "replaced" : "");
}

void kl__ddl_view_start(struct kl__ddl *d) {
    kl_err_clear(d->run->err);
    enum kl_rc rc = kl__ddl_query_columns(d, d->run->err);
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc);
        return;
    }
    kl__ddl_to_writer(d, create_view);
}

/* ---- renaming a table that views refer to ---- */

/* Replaces the query text of view `v` in the draft catalog, keeping its columns. */
static enum kl_rc replace_text(struct kl__ddl *d, const struct kl_table *v, struct kl_slice sql, struct kl_err *err) {
    struct kl_column_def *cols = KL_ARENA_ARRAY(d->run->request->arena, struct kl_column_def, v->n_cols + 1);
    if (cols == NULL) {
        return kl_fail(err, KL_E_NOMEM, "request exceeds its memory limit");
    }
    for (size_t i = 0; i < v->n_cols; i++) {
        cols[i] =
            (struct kl_column_def){.name = kl_slice_str(v->cols[i].name), .type = v->cols[i].type, .nullable = true};
    }
    struct kl_table_def def = {.ns = kl_slice_str(v->ns),
        .name = kl_slice_str(v->name),
        .type = KL_TABLE_VIEW,
        .cols = cols,
        .n_cols = v->n_cols,
        .view_sql = sql,
        .view_ns = kl_slice_str(v->view_ns)};
    uint32_t id;
    return kl_cat_create_view(d->catalog, &def, true, kl_clock_wall_us(), &id, err);
}

static bool may_reference(const struct kl_table *v, const struct kl_table *t) {
    return v->type == KL_TABLE_VIEW && v->id != t->id && strcasestr(v->view_sql, t->name) != NULL;
}

enum kl_rc kl__ddl_rename_in_views(
    struct kl__ddl *d, const struct kl_table *t, struct kl_slice name, struct kl_err *err) {
    struct kl_cat *before = kl__writer_current()->cat;
    for (size_t i = 0; i < kl_cat_n_tables(before); i++) {
        const struct kl_table *v = kl_cat_table_at(before, i);
        struct kl_buf sql = {0};
        enum kl_rc rc = may_reference(v, t) ? kl_sql_rename_relation(before, v, t, name, &sql, err) : KL_OK;
        if (rc == KL_OK && sql.len > 0 && !kl_slice_eq_str(kl_buf_view(&sql), v->view_sql)) {
            rc = replace_text(d, v, kl_buf_view(&sql), err);
        }
        kl_buf_deinit(&sql);
        KL_TRY(rc);
    }
    for (size_t i = 0; i < kl_cat_n_tables(before); i++) {
        /* bind the views only after all have been rewritten, because they may read each other */
        const struct kl_table *v = kl_cat_table_at(before, i);
        struct kl_slice ns = kl_slice_str(v->ns), own = kl_slice_str(v->name);
        struct kl_err ignored;
        if (may_reference(v, t) && bind_view(d, kl_catalog_draft(d->catalog), ns, own, &ignored) != KL_OK &&
            bind_view(d, before, ns, own, &ignored) == KL_OK) {
            kl_fail(err, KL_E_EXEC, "view \"%s\" cannot be updated to use the new name of \"%s\"", v->qualified.ptr,
                t->qualified.ptr);
            kl_err_hint(err, "Give the table an alias in the view, and use the alias to qualify its columns.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* ---- DROP VIEW ---- */

/* The catalog does not track view dependencies. A view is considered to depend on `t` if its text contains the name of
 * `t`, it could be bound before the change, and it cannot be bound now. */
enum kl_rc kl__ddl_drop_dependents(struct kl__ddl *d, const struct kl_table *t, struct kl_err *err) {
    struct kl_cat *before = kl__writer_current()->cat;
    const struct kl_table **dropped =
        KL_ARENA_ARRAY(d->run->request->arena, const struct kl_table *, kl_cat_n_tables(before) + 1);
    size_t n = 0;
    if (dropped == NULL) {
        return kl_fail(err, KL_E_NOMEM, "request exceeds its memory limit");
    }
    dropped[n++] = t;
    for (size_t k = 0; k < n; k++) {
        for (size_t i = 0; i < kl_cat_n_tables(before); i++) {
            const struct kl_table *v = kl_cat_table_at(before, i);
            struct kl_cat *now = kl_catalog_draft(d->catalog);
            struct kl_slice ns = kl_slice_str(v->ns), name = kl_slice_str(v->name);
            struct kl_err ignored;
            if (v->type != KL_TABLE_VIEW || kl_cat_table_by_id(now, v->id) == NULL ||
                strcasestr(v->view_sql, dropped[k]->name) == NULL || bind_view(d, now, ns, name, &ignored) == KL_OK ||
                bind_view(d, before, ns, name, &ignored) != KL_OK) {
                continue;
            }
            if (!kl_role_is_admin(d->stmt->session.role)) {
                return kl_fail(err, KL_E_PERMISSION_DENIED,
                    "view \"%s\" depends on this object, and only DBA or System roles can drop views",
                    v->qualified.ptr);
            }
            KL_TRY(kl_cat_drop_table(d->catalog, ns, name, err));
            dropped[n++] = v;
        }
    }
    return KL_OK;
}

enum kl_rc kl__ddl_drop_view(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->table == NULL) {
        kl__ddl_set_message(d, "View %.*s does not exist (skipped)", KL_FMT(p->name));
        return KL_E_UNCHANGED;
    }
    struct kl_table *t = kl_cat_table_by_id(kl__writer_current()->cat, p->table->id);
    if (t == NULL) {
        return KL_E_STALE_PLAN;
    }
    if (t->type != KL_TABLE_VIEW) {
        kl_fail(err, KL_E_INVALID_SQL, "\"%s\" is not a view", t->qualified.ptr);
        kl_err_hint(err, "Use DROP TABLE to remove a table.");
        return KL_E_INVALID_SQL;
    }
    KL_TRY(kl_cat_drop_table(d->catalog, kl_slice_str(t->ns), kl_slice_str(t->name), err));
    if (p->cascade) {
        KL_TRY(kl__ddl_drop_dependents(d, t, err));
    }
    kl__ddl_set_message(d, "View %s dropped successfully", t->qualified.ptr);
    return kl__ddl_audit(d, "");
}

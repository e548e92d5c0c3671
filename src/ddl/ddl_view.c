/* CREATE VIEW and DROP VIEW, and the derivation of a query's columns for views and CREATE TABLE AS.
 *
 * The executor reports the names and types of a query's columns before the first row. To obtain them, the query runs in
 * the query pool with every table treated as empty, and is stopped at that point. */
#include "catalog/domain.h"
#include "ddl/ddl_internal.h"
#include "sql/expr/node.h"
#include "sql/sql.h"
#include "types/pg_type.h"

#include <stdlib.h>

/* ---- columns ---- */

enum kl_rc kl__ddl_columns(
    struct kl__ddl *d, const struct kl_sink_col *cols, size_t n, bool stored, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl_arena *arena = d->run->request->arena;
    struct kl_column_def *defs = KL_ARENA_ARRAY(arena, struct kl_column_def, n + 1);
    KL_TRY_ALLOC(defs != NULL, err);
    for (size_t i = 0; i < n; i++) {
        struct kl_slice name = i < p->n_columns ? p->columns[i] : cols[i].name;
        struct kl_column_def *c = &defs[i];
        *c = (struct kl_column_def){.name = kl_arena_dup(arena, name), .type = cols[i].type, .nullable = true};
        KL_TRY(kl_table_fit_type(&c->type, stored, c->name, err));
        c->domain = stored && i < p->query->select->n_output ? p->query->select->output[i]->domain : NULL;
        if (c->domain != NULL) {
            c->type = c->domain->domain->base;
        }
    }
    if (p->n_columns > n) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "%zu column names are specified, but the query has %zu columns", p->n_columns, n);
    }
    d->def.cols = defs;
    d->def.n_cols = n;
    return KL_OK;
}

enum kl_rc kl__ddl_query_columns(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    d->def = *p->create;
    return kl__ddl_columns(
        d, p->query->select->cols, p->query->select->n_output, p->kind == KL_PLAN_CREATE_TABLE_AS, err);
}

/* ---- CREATE VIEW ---- */

/* Binds a SELECT from the view d->def against `cat`. The caller releases *ret. */
static enum kl_rc bind_view(struct kl__ddl *d, struct kl_cat *cat, struct kl_bound *ret, struct kl_err *err) {
    struct kl__run *r = d->run;
    char *sql =
        kl_arena_printf(r->request->arena, "SELECT * FROM \"%.*s\".\"%.*s\"", KL_FMT(d->def.ns), KL_FMT(d->def.name));
    KL_TRY_ALLOC(sql != NULL, err);
    struct kl_sql_budget budget = kl__run_pool_budget(r);
    struct kl_sql_ctx ctx = {
        .cat = cat, .session = &d->stmt->session, .executor = r->engine->options.executor, .budget = &budget};
    enum kl_rc rc = kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, r->request->arena, ret, err);
    if (rc != KL_OK) {
        err->position = 0;
    }
    return rc;
}

/* Ignores the precision and scale of a DECIMAL, because PostgreSQL has none for a computed value. */
static bool is_same_type(struct kl_type a, struct kl_type b) {
    return kl_type_same(a, b) || (a.id == KL_T_DECIMAL && b.id == KL_T_DECIMAL);
}

/* Returns the first column whose declared length, precision or scale the new query changes, or SIZE_MAX. The old query
 * is bound again, because the catalog does not distinguish a declared scale from a computed one. */
static size_t find_changed_modifier(struct kl__ddl *d) {
    struct kl_bound old;
    if (bind_view(d, kl__writer_current()->cat, &old, &(struct kl_err){0}) != KL_OK) {
        return SIZE_MAX; /* a broken view can be replaced */
    }
    const struct kl_select *before = old.plan->select, *after = d->stmt->bound.plan->query->select;
    size_t i = 0, n = KL_MIN(before->n_output, after->n_output);
    while (i < n && before->cols[i].type.modifier == after->cols[i].type.modifier) {
        i++;
    }
    kl_bound_release(&old);
    return i < n ? i : SIZE_MAX;
}

/* Checks that a view's new query keeps the names, types and order of its columns, on which clients rely. */
static enum kl_rc check_replacement(struct kl__ddl *d, const struct kl_table *old, struct kl_err *err) {
    const struct kl_table_def *def = &d->def;
    size_t changed = find_changed_modifier(d);
    for (size_t i = 0; i < old->n_cols; i++) {
        if (i == def->n_cols || i == changed || !kl_slice_eq_str(def->cols[i].name, old->cols[i].name) ||
            !is_same_type(def->cols[i].type, old->cols[i].type)) {
            kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_TABLE_DEFINITION,
                "cannot drop, rename or change the type of view column \"%s\"", old->cols[i].name);
            kl_err_hint(err, "Add new columns at the end, or drop the view and create it again.");
            return KL_E_INVALID_SQL;
        }
    }
    return KL_OK;
}

/* Raises a notice if users will be unable to read the view. */
static void note_missing_invoker(struct kl__ddl *d) {
    const struct kl_table *t;
    for (size_t i = 0;
         d->def.options.lacks_invoker && (t = kl_plan_next_table(d->stmt->bound.plan->query, &i)) != NULL;) {
        if (t->type != KL_TABLE_USER && kl_table_has_row_security(t)) {
            kl__ddl_add_notice(d, kl_arena_printf(d->run->request->arena,
                                      "Users cannot read this view, because table %s has policies. To apply them to "
                                      "each reader, run ALTER "
                                      "VIEW %.*s.%.*s SET (security_invoker = true)",
                                      t->qualified.ptr, KL_FMT(d->def.ns), KL_FMT(d->def.name)));
            return;
        }
    }
}

/* Stores the view d->def in the draft catalog, and checks that it can be read. */
static enum kl_rc create_view(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (!kl__plan_is_valid(kl__writer_current()->cat, p->query)) {
        return KL_E_STALE_PLAN; /* the query may have other columns by now */
    }

    const struct kl_table *old = kl_cat_table(kl__writer_current()->cat, d->def.ns, d->def.name);
    if (old != NULL && old->type == KL_TABLE_VIEW && p->replace) {
        KL_TRY(check_replacement(d, old, err));
    }

    if (old == NULL && kl_temporary_number(d->def.ns) != 0) {
        KL_TRY(kl__ddl_ensure_temporary_namespace(d, d->def.ns, err));
    }
    kl__ddl_set_default_privileges(d, &d->def); /* a replacement keeps the old ones instead */
    uint32_t id;
    enum kl_rc rc = kl_cat_create_view(d->catalog, &d->def, p->replace, kl_clock_wall_us(), &id, err);
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        kl__ddl_set_notice(d, "View %.*s.%.*s already exists (skipped)", KL_FMT(d->def.ns), KL_FMT(d->def.name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    /* the new definition may have made the view refer to itself */
    struct kl_bound bound;
    KL_TRY(bind_view(d, kl_catalog_draft(d->catalog), &bound, err));
    kl_bound_release(&bound);
    kl__ddl_set_message(d, "View %.*s.%.*s created successfully", KL_FMT(d->def.ns), KL_FMT(d->def.name));
    kl__ddl_add_notice(d, p->notice);
    note_missing_invoker(d);
    return kl__ddl_audit(d, old != NULL ? "replaced" : "");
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

/* ---- DROP VIEW ---- */

enum kl_rc kl__ddl_drop_view(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    if (p->table == NULL) {
        kl__ddl_set_notice(d, "View %.*s does not exist (skipped)", KL_FMT(p->name));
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
    kl__ddl_set_message(d, "View %s dropped successfully", t->qualified.ptr);
    return kl__ddl_audit(d, "");
}

/* Fills pg_depend. Tools use it to find the column that owns a sequence, the index that implements a constraint, and
 * the views that depend on a table. */
#include "engine/system/pg_catalog/internal.h"

/* Appends a row that records that `o` depends on `on`. `dep_type` is 'n' (normal: dropping `on` requires CASCADE), 'a'
 * (automatic: `o` is dropped with `on`) or 'i' (internal: `o` is part of `on`). */
static void depends(
    struct kl__pg_rows *r, const struct kl__pg_object *o, const struct kl__pg_object *on, int attnum, char how) {
    static const uint32_t listed_in[KL__PG_KINDS] = {[KL__PG_SCHEMA] = 2615,
        [KL__PG_CLASS] = 1259,
        [KL__PG_TYPE] = 1247,
        [KL__PG_CONSTRAINT] = 2606,
        [KL__PG_DEFAULT] = 2604,
        [KL__PG_POLICY] = 3256,
        [KL__PG_RULE] = 2618};
    ROW(r, COL(classid, listed_in[o->kind]), COL(objid, o->oid), COL(refclassid, listed_in[on->kind]),
        COL(refobjid, on->oid), COL(refobjsubid, attnum), COL(deptype, how));
}

static void depends_on_columns(struct kl__pg_rows *r, const struct kl__pg_object *o, char how) {
    for (size_t i = 0; i < o->n_cols; i++) {
        depends(r, o, o->relation, kl__pg_attnum(o->table, &o->table->cols[o->cols[i]]), how);
    }
}

static void of_constraint(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    depends_on_columns(r, o, 'a');
    if (o->letter == 'c') {
        depends_on_columns(r, o, 'n');
    } else if (o->letter == 'f') {
        const struct kl_table *parent = o->reference->parent;
        depends(r, o, o->partner, 0, 'n');
        for (size_t i = 0; i < o->n_cols; i++) {
            const struct kl_column *col = &parent->cols[o->reference->parent_cols[i]];
            depends(r, o, o->partner->relation, kl__pg_attnum(parent, col), 'n');
        }
    }
}

/* Appends the dependencies of a table, view, index or sequence. */
static void of_class(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    if (o->letter == 'i' && o->partner != NULL) {
        depends(r, o, o->partner, 0, 'i');
    } else if (o->letter == 'i') {
        depends_on_columns(r, o, 'a');
    } else {
        depends(r, o, o->schema, 0, 'n');
    }
    for (size_t i = 0; kl__pg_is_table(o) && i < o->table->n_cols; i++) {
        const struct kl_column *col = &o->table->cols[i];
        if (col->declared.enum_type != NULL) {
            depends(r, o, kl__pg_type_of(r->c, col).type, 0, 'n');
            SET(r, COL(objsubid, kl__pg_attnum(o->table, col)));
        }
    }
    if (o->letter == 'S') {
        depends(r, o, o->relation, kl__pg_attnum(o->table, o->column), kl__pg_is_identity(o->column) ? 'i' : 'a');
    }
}

/* Appends the dependencies of a column default: its column, and its sequence if it has one. */
static void of_default(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    const struct kl_default *d = &o->column->def;
    depends(r, o, o->relation, kl__pg_attnum(o->table, o->column), 'a');
    if (d->kind == KL_DEFAULT_SEQUENCE) {
        depends(r, o, kl__pg_by_name(r->c, KL__PG_CLASS, o->schema, kl_val_slice(&d->value)), 0, 'n');
    }
}

struct view_walk {
    struct kl__pg_rows *rows;
    const struct kl__pg_object *rule;
};

static void view_names(void *ctx, struct kl_slice ns, struct kl_slice name) {
    struct view_walk *w = ctx;
    const struct kl_cat *cat = w->rows->c->cat;
    ns = kl_cat_resolve_namespace(cat, ns.len > 0 ? ns : kl_slice_str(w->rule->table->view_ns));
    const struct kl_table *t = kl_cat_table(cat, ns, name);
    const struct kl__pg_object *named = t != NULL ? kl__pg_object_of(w->rows->c, t) : NULL;
    if (named != NULL) {
        depends(w->rows, w->rule, named, 0, 'n');
    }
}

/* Appends the dependencies of a view's rule. They refer to whole tables, whereas PostgreSQL lists individual
 * columns. */
static enum kl_rc of_rule(struct kl__pg_rows *r, const struct kl__pg_object *o, struct kl_err *err) {
    depends(r, o, o->relation, 0, 'i');
    KL_TRY(kl_until_check(r->c->until, err));
    if (!kl__pg_sees_views(r->c)) {
        return KL_OK;
    }
    return kl_sql_each_relation(o->table->view_sql, view_names, &(struct view_walk){r, o}, err);
}

enum kl_rc kl__pg_fill_depend(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->c, KL__PG_CLASS) {
        if (kl__pg_is_made(o)) {
            of_class(r, o);
        }
    }
    KL__PG_EACH(o, r->c, KL__PG_TYPE) {
        const struct kl__pg_object *whole = o->relation != NULL ? o->relation : o->element;
        if (kl__pg_is_made(o)) {
            depends(r, o, whole != NULL ? whole : o->schema, 0, whole != NULL ? 'i' : 'n');
        }
    }
    KL__PG_EACH(o, r->c, KL__PG_CONSTRAINT) { of_constraint(r, o); }
    KL__PG_EACH(o, r->c, KL__PG_DEFAULT) { of_default(r, o); }
    KL__PG_EACH(o, r->c, KL__PG_POLICY) { depends(r, o, o->relation, 0, 'a'); }
    KL__PG_EACH(o, r->c, KL__PG_RULE) { KL_TRY(of_rule(r, o, err)); }
    return KL_OK;
}

/* Generates the information_schema tables, with the names that the SQL standard defines. Every role can read them, so
 * they contain only the names and structure of objects, and never owners, creators or data. A view's query is shown
 * only to roles that may create views. */
#include "catalog/system_ids.h"
#include "system/system_internal.h"

#include <stdio.h>

#define CATALOG "kalam"

/* Appends the catalog, schema and object name, which are the first three columns of many of these tables. */
static void put_name(struct kl__sys *r, const char *ns, const char *name) {
    kl__sys_text(r, CATALOG);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(ns));
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(name));
}

static void put_schemata(struct kl__sys *r) {
    for (size_t i = 0; i < kl_cat_n_namespaces(r->cat); i++) {
        const char *name = kl_cat_namespace_at(r->cat, i)->name;
        if (!kl_auth_sees_namespace(r->session, name)) {
            continue;
        }
        kl__sys_text(r, CATALOG);
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(name));
        for (int null = 0; null < 5; null++) { /* the owner, character set and SQL path columns are always NULL */
            kl__sys_null(r, KL_T_TEXT);
        }
    }
}

static void put_tables(struct kl__sys *r) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        put_name(r, t->ns, t->name);
        if (t->type == KL_TABLE_VIEW) {
            kl__sys_text(r, "VIEW");
        } else {
            kl__sys_text(r, kl__sys_is_user_defined(t) ? "BASE TABLE" : "SYSTEM VIEW");
        }
    }
}

static void put_views(struct kl__sys *r) {
    bool may_see = kl_auth_may(r->session->role, KL_MAY_CREATE_VIEW, NULL) == KL_OK;
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        if (t->type == KL_TABLE_VIEW) {
            put_name(r, t->ns, t->name);
            kl__sys_optional(r, KL_T_TEXT, may_see ? kl_slice_str(t->view_sql) : KL_SLICE_NONE);
        }
    }
}

/* ---- columns ---- */

struct numeric {
    int precision, radix, scale; /* -1 if the attribute does not apply, which is shown as NULL */
};

/* Returns the precision, radix and scale that the SQL standard reports for a type. */
static struct numeric numeric_of(struct kl_type t) {
    switch (t.id) {
    case KL_T_SMALLINT:
        return (struct numeric){16, 2, 0};
    case KL_T_INT:
        return (struct numeric){32, 2, 0};
    case KL_T_BIGINT:
        return (struct numeric){64, 2, 0};
    case KL_T_FLOAT:
        return (struct numeric){24, 2, -1};
    case KL_T_DOUBLE:
        return (struct numeric){53, 2, -1};
    case KL_T_DECIMAL:
        return t.precision > 0 ? (struct numeric){t.precision, 10, t.scale} : (struct numeric){-1, 10, -1};
    default:
        return (struct numeric){-1, -1, -1};
    }
}

static void put_i32_or_null(struct kl__sys *r, int i) {
    kl__sys_put(r, i >= 0 ? kl_val_int(KL_T_INT, i) : kl_val_null(KL_T_INT));
}

/* Appends the row of information_schema.columns for one column. */
static void column_row(struct kl__sys *r, const struct kl_table *t, const struct kl__sys_col *c) {
    struct numeric n = numeric_of(c->type);
    put_name(r, t->ns, t->name);
    kl__sys_copy(r, KL_T_TEXT, kl_slice_str(c->name));
    kl__sys_i32(r, c->ordinal);
    kl__sys_default(r, c->def);
    kl__sys_text(r, c->nullable ? "YES" : "NO");
    kl__sys_type(r, c->type);
    int modifier = c->type.modifier > 0 ? (int)c->type.modifier : -1;
    put_i32_or_null(r, c->type.id == KL_T_TEXT ? modifier : -1);
    put_i32_or_null(r, c->type.id == KL_T_TEXT ? 4 * modifier : -1);
    put_i32_or_null(r, n.precision);
    put_i32_or_null(r, n.radix);
    put_i32_or_null(r, n.scale);
    int datetime_precision = -1;
    if (c->type.id == KL_T_DATE) {
        datetime_precision = 0;
    } else if (kl_type_is_temporal(c->type.id) || c->type.id == KL_T_INTERVAL) {
        datetime_precision = (int)kl_type_seconds_digits(c->type);
    }
    put_i32_or_null(r, datetime_precision);
}

/* ---- constraints ---- */

static void constraint_row(struct kl__sys *r, const struct kl_table *t, const char *name, const char *type) {
    put_name(r, t->ns, name);
    put_name(r, t->ns, t->name);
    kl__sys_text(r, type);
    kl__sys_text(r, "NO");
    kl__sys_text(r, "NO");
}

static void key_rows(struct kl__sys *r, const struct kl_table *t, const char *name, const uint16_t *cols, size_t n) {
    for (size_t i = 0; i < n; i++) {
        put_name(r, t->ns, name);
        put_name(r, t->ns, t->name);
        kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->cols[cols[i]].name));
        kl__sys_i32(r, (int64_t)i + 1);
        kl__sys_null(r, KL_T_INT);
    }
}

/* Appends rows for a table's primary key and UNIQUE constraints: one per key column if `columns` is set, otherwise one
 * per constraint. The primary key is named as in PostgreSQL. */
static void put_keys(struct kl__sys *r, const struct kl_table *t, bool columns) {
    const char *name = t->pk_name;
    if (t->n_pk > 0 && columns) {
        key_rows(r, t, name, t->pk, t->n_pk);
    } else if (t->n_pk > 0) {
        constraint_row(r, t, name, "PRIMARY KEY");
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *ix = &t->indexes[i];
        if (ix->constraint && columns) {
            key_rows(r, t, ix->name, ix->cols, ix->n_cols);
        } else if (ix->constraint) {
            constraint_row(r, t, ix->name, "UNIQUE");
        }
    }
}

static void put_constraints(struct kl__sys *r, bool columns) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        if (kl__sys_is_user_defined(t)) {
            put_keys(r, t, columns);
        }
        for (size_t k = 0; !columns && k < t->n_checks; k++) {
            constraint_row(r, t, t->checks[k].name, "CHECK");
        }
    }
}

/* Fills check_constraints. Constraint names are unique only within a table, so the standard's columns cannot identify
 * the table, and two extra columns name it. */
static void put_checks(struct kl__sys *r) {
    const struct kl_table *t;
    for (size_t i = 0; (t = kl__sys_next_table(r, &i)) != NULL;) {
        for (size_t k = 0; k < t->n_checks; k++) {
            put_name(r, t->ns, t->checks[k].name);
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->checks[k].expr));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->ns));
            kl__sys_copy(r, KL_T_TEXT, kl_slice_str(t->name));
        }
    }
}

enum kl_rc kl__sys_information(struct kl__sys *r, uint32_t relation, struct kl_err *err) {
    (void)err;
    switch (relation) {
    case KL_SYS_IS_SCHEMATA:
        put_schemata(r);
        return KL_OK;
    case KL_SYS_IS_TABLES:
        put_tables(r);
        return KL_OK;
    case KL_SYS_IS_VIEWS:
        put_views(r);
        return KL_OK;
    case KL_SYS_IS_COLUMNS:
        kl__sys_each_column(r, column_row);
        return KL_OK;
    case KL_SYS_IS_CONSTRAINTS:
        put_constraints(r, false);
        return KL_OK;
    case KL_SYS_IS_KEY_COLUMNS:
        put_constraints(r, true);
        return KL_OK;
    case KL_SYS_IS_CHECKS:
        put_checks(r);
        return KL_OK;
    default:
        return KL_E_DECLINED;
    }
}

/* What queries of PostgreSQL's catalog need: its functions (expr/pg_functions.def), casts to regclass and its like,
 * and its arrays.
 *
 * A regclass is a BIGINT whose type says so; it becomes a name where it becomes text. Arrays leave a scan as JSON and
 * are lists from there on. An int2vector is a list whose subscripts start at 0. */
#include "catalog/pg_relations.h"
#include "sql/duckdb/duck_print_internal.h"

#include <stdio.h>

/* The elements of a list as they stand in an array's text. */
#define QUOTED_ELEMENTS(list)                                                                                          \
    "list_transform(CAST(" list " AS VARCHAR[]), lambda kl_e: CASE WHEN kl_e IS NULL THEN 'NULL' "                     \
    "WHEN regexp_matches(kl_e, '^$|[\\s{},\"\\\\]|^(?i:null)$') "                                                      \
    "THEN '\"' || regexp_replace(kl_e, '([\"\\\\])', '\\\\\\1', 'g') || '\"' ELSE kl_e END)"

/* ---- calls ---- */

static void open_call(struct kl_dp *p, const struct kl_pg_function *fn) {
    p->reads_catalog = true;
    p->plan->uses |= KL_USES_SESSION;
    kl_buf_printf(p->out, KL_DP_CATALOG_CALL "(%zu", kl_sql__pg_function_index(fn));
}

static void close_as(struct kl_dp *p, struct kl_type t) {
    bool list = kl_dp__is_list(t);
    kl_dp__puts(p, " AS ");
    kl_duck_type_name(list ? kl_dp__element_of(t) : t, p->out);
    kl_dp__puts(p, list ? "[])" : ")");
}

static bool repeats_argument(const char *template) {
    unsigned seen = 0;
    for (const char *t = strpbrk(template, "$#"); t; t = strpbrk(t + 1, "$#")) {
        unsigned bit = 1u << (t[1] & 15);
        if (seen & bit) {
            return true;
        }
        seen |= bit;
    }
    return false;
}

/* Inside each other such templates double the text at each level, and DuckDB's planning cannot be stopped. */
static enum kl_rc expand_bounded(struct kl_dp *p, const struct kl_pg_function *fn, PgQuery__FuncCall *f) {
    bool repeats = repeats_argument(fn->template);
    if (repeats && p->doubled == KL_DP_MAX_DOUBLED) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(f->location),
            "catalog functions such as %s() are nested too deeply (at most %d levels)", fn->name, KL_DP_MAX_DOUBLED);
    }
    p->doubled += repeats;
    enum kl_rc rc = kl_dp__expand(p, f, fn->template);
    p->doubled -= repeats;
    return rc;
}

enum kl_rc kl_dp__catalog_call(struct kl_dp *p, const struct kl_pg_function *fn, PgQuery__FuncCall *f) {
    KL_TRY(kl_dp__check_plain(p, f));
    if (fn->columns) {
        p->plan->uses |= KL_USES_SETS;
        p->scope->unnests = true;
        kl_dp__puts(p, "unnest(");
        KL_TRY(expand_bounded(p, fn, f));
        kl_dp__puts(p, ")");
        return KL_OK;
    }
    struct kl_type result = kl_pg_relation_type(kl_slice_str(fn->result));
    kl_dp__puts(p, "CAST(");
    if (fn->template) {
        KL_TRY(expand_bounded(p, fn, f));
    } else {
        kl_dp__puts(p, kl_dp__is_list(result) ? "from_json(" : "");
        open_call(p, fn);
        for (size_t i = 0; i < f->n_args; i++) {
            KL_TRY(kl_dp__print(p, ", CAST(%e AS VARCHAR)", f->args[i]));
        }
        kl_dp__puts(p, kl_dp__is_list(result) ? "), '[\"VARCHAR\"]')" : ")");
    }
    close_as(p, result);
    return KL_OK;
}

void kl_dp__catalog_value(struct kl_dp *p, const char *name) {
    const struct kl_pg_function *fn = kl_sql__pg_function_named(name, 0);
    kl_dp__puts(p, "CAST(");
    open_call(p, fn);
    kl_dp__puts(p, ")");
    close_as(p, kl_pg_relation_type(kl_slice_str(fn->result)));
}

/* ---- casts ---- */

/* Opens the call that reads a name, or writes one; its argument and a parenthesis follow. */
static void open_codec(struct kl_dp *p, struct kl_type reg, bool out) {
    char name[32];
    snprintf(name, sizeof(name), "%s%s", kl_pg_types[reg.pg & ~KL_PG_ARRAY].name, out ? "out" : "");
    open_call(p, kl_sql__pg_function_named(name, 1));
}

static enum kl_rc each_by_codec(struct kl_dp *p, PgQuery__Node *list, struct kl_type reg, bool out) {
    kl_dp__puts(p, "list_transform(");
    KL_TRY(kl_dp__is_open(p, list) ? kl_dp__array_text(p, list, KL_TYPE(TEXT)) : kl_dp__expr(p, list));
    kl_dp__puts(p, ", lambda kl_x: ");
    open_codec(p, reg, out);
    kl_dp__puts(p, ", CAST(kl_x AS VARCHAR)))");
    return KL_OK;
}

enum kl_rc kl_dp__catalog_text(struct kl_dp *p, PgQuery__Node *n, struct kl_type t) {
    if (!kl_dp__is_list(t)) {
        open_codec(p, t, true);
        return kl_dp__print(p, ", CAST(%e AS VARCHAR))", n);
    }
    if (!kl_pg_is_array(t)) {
        return kl_dp__print(p, KL_DP_JOINED("%e", "' '"), n);
    }
    PgQuery__Node *texts = kl_pg_is_reg(t) ? kl_pg__cast_node(p->arena, n, "text") : n;
    if (!texts) {
        return kl_dp__nomem(p);
    }
    if (texts != n) {
        texts->type_cast->type_name->n_array_bounds = 1;
    }
    return kl_dp__print(p, "('{' || " KL_DP_JOINED(QUOTED_ELEMENTS("%e"), "','") " || '}')", texts);
}

enum kl_rc kl_dp__catalog_cast(struct kl_dp *p, PgQuery__TypeCast *c, struct kl_type to, bool array, bool *ret_done) {
    bool vector = kl_dp__is_list(to), matters = vector || kl_pg_is_reg(to) || (array && p->reads_catalog);
    struct kl_type from = matters ? kl_dp__infer(p, c->arg) : KL_TYPE(NULL);
    bool to_names = array && kl_pg_is_reg(from) && to.id == KL_T_TEXT;
    *ret_done = vector || kl_pg_is_reg(to) || to_names;
    if (!*ret_done) {
        return KL_OK;
    }
    p->reads_catalog = true;
    kl_dp__puts(p, "CAST(");
    if (vector && !kl_dp__is_list(from)) {
        KL_TRY(kl_dp__print(p, "regexp_extract_all(CAST(%e AS VARCHAR), '[0-9-]+')", c->arg));
    } else if (vector || (!array && kl_type_is_integer(from.id))) {
        KL_TRY(kl_dp__expr(p, c->arg));
    } else if (array) {
        KL_TRY(each_by_codec(p, c->arg, to_names ? from : to, to_names));
    } else {
        open_codec(p, to, false);
        KL_TRY(kl_dp__print(p, ", CAST(%e AS VARCHAR))", c->arg));
    }
    close_as(p, array ? kl_pg_array_of(to) : to);
    return KL_OK;
}

/* ---- relations ---- */

void kl_dp__catalog_scan(struct kl_dp *p, const struct kl_table *t, size_t scan) {
    size_t lists = 0;
    p->reads_catalog = true;
    kl_dp__puts(p, "(SELECT *");
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *c = &t->cols[i];
        if (kl_dp__is_list(c->type)) {
            kl_buf_printf(p->out, "%sCAST(from_json(%s, '[\"VARCHAR\"]')", lists++ ? ", " : " REPLACE (", c->name);
            close_as(p, c->type);
            kl_buf_printf(p->out, " AS %s", c->name);
        }
    }
    kl_buf_printf(p->out, "%s FROM kl_scan_%zu())", lists ? ")" : "", scan);
}

/* Tools ask for xmin to learn whether a definition has changed: here that of every row changes with any. */
bool kl_dp__catalog_column(struct kl_dp *p, const PgQuery__ColumnRef *c) {
    const char *name = p->reads_catalog && c->n_fields > 0 ? kl_pg__string(c->fields[c->n_fields - 1]) : NULL;
    const char *alias = name && c->n_fields > 1 ? kl_pg__string(c->fields[c->n_fields - 2]) : NULL;
    if (!name || (strcmp(name, "xmin") != 0 && strcmp(name, "tableoid") != 0)) {
        return false;
    }
    const struct kl_table *t = NULL;
    for (const struct kl_dp_scope *s = p->scope; s && !t; s = s->outer) {
        for (const struct kl_dp_rel *r = s->rels; r; r = r->next) {
            if (alias && strcmp(r->alias, alias) != 0) {
                continue;
            }
            if (!r->table || !kl_table_is_pg_relation(r->table)) {
                return false;
            }
            t = r->table;
        }
    }
    if (t && name[0] == 'x') {
        kl_dp__catalog_value(p, "txid_current");
    } else if (t) {
        kl_buf_printf(p->out, "CAST(%u AS BIGINT)", kl_pg_relation_at(t->id - KL_PG_TABLE_BASE)->oid);
    }
    return t != NULL;
}

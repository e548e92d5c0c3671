/* The FROM clause: tables become scans, everything else is printed as it stands. The only place
 * where a name becomes a relation: either a common table expression in scope, or a table of the
 * catalog that the caller may read. */
#include "sql/duckdb/duck_print_internal.h"
#include "catalog/pg_relations.h"
#include "sql/bind/binder.h"

static enum kl_rc item(struct kl_dp *p, PgQuery__Node *n, bool nested);

static enum kl_rc add_rel(
    struct kl_dp *p, const char *name, const PgQuery__Alias *a, struct kl_table *table, const struct kl_dp_cols *cols) {
    struct kl_dp_rel *rel = KL_ARENA_NEW(p->arena, struct kl_dp_rel);
    if (!rel) {
        return kl_dp__nomem(p);
    }
    rel->alias = a ? a->aliasname : name;
    rel->number = p->n_rels++;
    rel->aliased = a != NULL;
    rel->renamed = a && a->n_colnames > 0;
    rel->table = table;
    for (size_t i = 0; table != NULL && i < table->n_cols; i++) {
        p->reads_encrypted |= table->cols[i].type.id == KL_T_ENCRYPTED;
    }
    rel->cols = cols && a ? kl_dp__cols_renamed(p, cols, a->colnames, a->n_colnames) : cols;
    rel->optional = p->scope->optional > 0;
    rel->extent.width = table ? table->n_cols + 2 : 1;
    if (cols) {
        rel->extent.width = cols->n;
    }
    if (strcmp(rel->alias, "unnamed_subquery") != 0) {
        /* Tables of one name from two namespaces get along. */
        for (const struct kl_dp_rel *r = p->scope->rels; r; r = r->next) {
            bool two = !r->aliased && !rel->aliased && r->table && rel->table && r->table != rel->table;
            if (strcmp(r->alias, rel->alias) == 0 && !two) {
                return kl_fail_state(p->err, KL_E_INVALID_SQL, KL_STATE_DUPLICATE_ALIAS,
                    "table name \"%s\" specified more than once", rel->alias);
            }
        }
    }
    rel->next = p->scope->rels;
    p->scope->rels = rel;
    return KL_OK;
}

/* Of the relation that add_rel adds next. */
static void print_alias(struct kl_dp *p, const char *name, const PgQuery__Alias *a) {
    kl_dp__puts(p, " AS ");
    kl_dp__numbered_name(p, a ? a->aliasname : name, p->n_rels);
    for (size_t i = 0; a && i < a->n_colnames; i++) {
        kl_dp__puts(p, i ? ", " : "(");
        kl_dp__ident(p, kl_pg__string(a->colnames[i]));
    }
    kl_dp__puts(p, a && a->n_colnames ? ")" : "");
}

static struct kl_dp_cte *find_cte(const struct kl_dp *p, const char *name) {
    for (struct kl_dp_cte *c = p->ctes; c; c = c->next) {
        if (strcmp(c->name, name) == 0) {
            return c;
        }
    }
    return NULL;
}

/* The table's columns, then _seq and _deleted; system relations have none of these. */
static enum kl_rc fill_scan(struct kl_dp *p, struct kl_table *t, struct kl_plan_scan *scan) {
    size_t extra = t->type == KL_TABLE_SYSTEM ? 0 : 2, n = t->n_cols + extra;
    int16_t *slots = KL_ARENA_ARRAY(p->arena, int16_t, n + 1);
    struct kl_sink_col *cols = KL_ARENA_ARRAY(p->arena, struct kl_sink_col, n + 1);
    if (!slots || !cols) {
        return kl_dp__nomem(p);
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        const struct kl_column *c = &t->cols[i];
        slots[i] = (int16_t)i;
        cols[i] = (struct kl_sink_col){
            .name = kl_slice_str(c->name),
            .type = c->type,
            .flags = (uint8_t)((c->pk_pos ? KL_COL_PK : 0) | (c->nullable ? 0 : KL_COL_NOT_NULL)),
        };
    }
    if (extra) {
        slots[n - 2] = KL_COL_SEQ;
        cols[n - 2] = (struct kl_sink_col){.name = KL_S("_seq"), .type = KL_TYPE(BIGINT), .flags = KL_COL_NOT_NULL};
        slots[n - 1] = KL_COL_DELETED;
        cols[n - 1] =
            (struct kl_sink_col){.name = KL_S("_deleted"), .type = KL_TYPE(BOOLEAN), .flags = KL_COL_NOT_NULL};
    }
    *scan = (struct kl_plan_scan){.table = t, .slots = slots, .cols = cols, .n_slots = n};
    return KL_OK;
}

static enum kl_rc find_table(struct kl_dp *p, const PgQuery__RangeVar *r, struct kl_table **ret) {
    struct kl_rel_name name = {
        .ns = kl_pg__slice(r->schemaname), .name = kl_pg__slice(r->relname), .position = kl_dp__pos(r->location)};
    enum kl_rc rc = kl_sql__readable_table(p->ctx, &name, ret, p->err);
    if (rc != KL_OK && p->err) {
        p->err->position = name.position;
    }
    return rc;
}

static void print_cte_name(struct kl_dp *p, const struct kl_dp_cte *cte) {
    if (!cte->text.ptr) {
        kl_buf_printf(p->out, "\"kl_cte_%u\"", cte->number);
        return;
    }
    p->reach = KL_MIN(p->reach, cte->reach);
    kl_dp__puts(p, "(SELECT * FROM ");
    kl_buf_slice(p->out, cte->text);
    kl_buf_printf(p->out, " AS \"kl_cte_%u\"", cte->number);
    for (size_t i = 0; i < cte->def->n_aliascolnames; i++) {
        kl_dp__puts(p, i ? ", " : "(");
        kl_dp__ident(p, kl_pg__string(cte->def->aliascolnames[i]));
    }
    kl_dp__puts(p, cte->def->n_aliascolnames ? "))" : ")");
}

static enum kl_rc scan_table(
    struct kl_dp *p, struct kl_table *t, const char *name, const PgQuery__Alias *alias, int32_t location) {
    p->changed_us = KL_MAX(p->changed_us, t->versions[t->n_versions - 1].created_us);
    if (p->n_scans == KL_DUCK_MAX_SCANS) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, kl_dp__pos(location), "a statement can reference at most %d tables",
            KL_DUCK_MAX_SCANS);
    }
    if (alias && alias->n_colnames > t->n_cols) { /* DuckDB would rename _seq, which then could not be tracked */
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_dp__pos(location),
            "table \"%s\" has %zu columns available but %zu columns specified", alias->aliasname, (size_t)t->n_cols,
            alias->n_colnames);
    }
    KL_TRY(fill_scan(p, t, &p->scans[p->n_scans]));
    if (kl_table_is_pg_relation(t)) {
        kl_dp__catalog_scan(p, t, p->n_scans++);
    } else {
        kl_buf_printf(p->out, "kl_scan_%zu()", p->n_scans++);
    }
    print_alias(p, name, alias);
    KL_TRY(add_rel(p, name, alias, t, NULL));
    p->scope->rels->scan = p->n_scans;
    p->scope->rels->origins = KL_ARENA_ARRAY(p->arena, struct kl_dp_origin *, t->n_cols + 1);
    return KL_OK;
}

static enum kl_rc range_var(struct kl_dp *p, PgQuery__RangeVar *r) {
    bool qualified = r->schemaname && *r->schemaname;
    struct kl_dp_cte *cte = qualified ? NULL : find_cte(p, r->relname);
    if (cte && !cte->begun) {
        return kl_dp__refuse(p, r->location, "a forward reference to a WITH query");
    }
    if (cte) {
        cte->refs += !p->trying;
        cte->asked++;
        print_cte_name(p, cte);
        print_alias(p, r->relname, r->alias);
        KL_TRY(add_rel(p, r->relname, r->alias, NULL, kl_dp__cols_of_cte(p, cte)));
        p->scope->rels->extent = cte->extent;
        p->visits += cte->refs == 1 || cte->text.ptr ? cte->visits : 0; /* DuckDB inlines a query that is read once */
        return kl_dp__grow(p, cte->text.ptr != NULL, cte->size);
    }
    struct kl_table *t;
    KL_TRY(find_table(p, r, &t));
    if (t->type == KL_TABLE_VIEW) {
        struct kl_dp_rel known = {0};
        KL_TRY(kl_dp__view(p, t, kl_dp__pos(r->location), &known));
        print_alias(p, r->relname, r->alias);
        KL_TRY(add_rel(p, r->relname, r->alias, t, NULL));
        p->scope->rels->enums = known.enums;
        p->scope->rels->origins = known.origins;
        p->scope->rels->extent = p->extent;
        return KL_OK;
    }
    return scan_table(p, t, r->relname, r->alias, r->location);
}

static enum kl_rc range_subselect(struct kl_dp *p, PgQuery__RangeSubselect *r) {
    kl_dp__puts(p, r->lateral ? "LATERAL " : "");
    /* Without LATERAL the siblings are out of sight. */
    struct kl_dp_rel *rels = p->scope->rels;
    if (!r->lateral) {
        p->scope->rels = NULL;
    }
    p->laterals += r->lateral;
    const struct kl_dp_cols *cols;
    KL_TRY(kl_dp__described(p, r->subquery, &cols));
    p->laterals -= r->lateral;
    p->scope->rels = rels;
    print_alias(p, "unnamed_subquery", r->alias);
    KL_TRY(add_rel(p, "unnamed_subquery", r->alias, NULL, cols));
    p->scope->rels->extent = p->extent;
    return KL_OK;
}

/* KL_T_NULL: not known. */
static struct kl_type type_of_rows(const struct kl_dp *p, const PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer(p, f->n_args ? f->args[0] : NULL);
    if (strcmp(name, "generate_series") == 0) {
        return kl_dp__is_int_series(p, f) ? KL_TYPE(INT)
               : kl_type_is_integer(t.id) ? KL_TYPE(BIGINT)
               : t.id == KL_T_TIMESTAMP   ? t
                                          : KL_TYPE(NULL);
    }
    if (strstr(name, "to_tsquery")) {
        return (struct kl_type){.id = KL_T_TEXT, .precision = KL_FORM_TSQUERY};
    }
    if (strcmp(name, "unnest") == 0) {
        return kl_dp__infer_element(p, f->args[0]);
    }
    t = kl_dp__infer_call(p, (PgQuery__FuncCall *)f);
    if (t.id != KL_T_NULL || kl_dp__is_list(t)) {
        return t;
    }
    bool texts =
        strstr(name, "_to_table") || strstr(name, "_text") || strstr(name, "_object_keys") || strstr(name, "_each");
    return texts ? KL_TYPE(TEXT) : strstr(name, "_array_elements") ? KL_TYPE(JSON) : KL_TYPE(NULL);
}

/* The columns of a function in FROM: the names that it gives, and those of the alias instead. */
struct function_cols {
    const char *names[KL_DP_MAX_ARRAYS + 1];
    struct kl_type types[KL_DP_MAX_ARRAYS + 1];
    size_t n;
};

static struct function_cols columns_of_function(
    struct kl_dp *p, const PgQuery__FuncCall *f, const char *name, const PgQuery__RangeFunction *r) {
    const PgQuery__Alias *a = r->alias;
    bool each = strstr(name, "_each") != NULL;
    bool elements = strstr(name, "_array_elements") != NULL;
    struct function_cols c = {.n = 1};
    c.names[0] = each ? "key" : elements ? "value" : a ? a->aliasname : name;
    c.types[0] = type_of_rows(p, f, name);
    if (each) {
        c.names[c.n] = "value";
        c.types[c.n++] = strstr(name, "_text") ? KL_TYPE(TEXT) : KL_TYPE(JSON);
    }
    for (; strcmp(name, "unnest") == 0 && c.n < f->n_args; c.n++) {
        c.names[c.n] = name;
        c.types[c.n] = kl_dp__infer_element(p, f->args[c.n]);
    }
    const struct kl_pg_function *fn = kl_sql__pg_function(f);
    char *named = fn && fn->columns && fn->columns[0] ? kl_arena_printf(p->arena, "%s", fn->columns) : NULL;
    for (size_t i = 0; named && (name = strtok_r(named, " ", &named)); c.n = ++i) {
        c.names[i] = name;
        c.types[i] = KL_TYPE(NULL);
    }
    if (r->ordinality) {
        c.names[c.n] = "ordinality";
        c.types[c.n++] = KL_TYPE(BIGINT);
    }
    for (size_t i = 0; a && i < a->n_colnames && i < c.n; i++) {
        c.names[i] = kl_pg__string(a->colnames[i]);
    }
    return c;
}

/* ROWS FROM (unnest(a), unnest(b)) as unnest(a, b). NULL: it has other functions, or there is no memory. */
static PgQuery__Node *merged_unnests(struct kl_dp *p, const PgQuery__RangeFunction *r) {
    PgQuery__Node **arrays = KL_ARENA_ARRAY(p->arena, PgQuery__Node *, r->n_functions);
    for (size_t i = 0; arrays && i < r->n_functions; i++) {
        const PgQuery__Node *n = r->functions[i]->list->items[0];
        const PgQuery__FuncCall *f = n->node_case == PG_QUERY__NODE__NODE_FUNC_CALL ? n->func_call : NULL;
        if (!f || f->n_args != 1 || !kl_slice_eq_str(kl_sql__func_name(f), "unnest")) {
            return NULL;
        }
        arrays[i] = f->args[0];
    }
    PgQuery__Node *call = arrays ? kl_pg__call_node(p->arena, "unnest", arrays[0], arrays[1], -1) : NULL;
    if (call) {
        call->func_call->args = arrays;
        call->func_call->n_args = r->n_functions;
    }
    return call;
}

/* FROM current_schema */
static enum kl_rc range_value(struct kl_dp *p, PgQuery__Node *n, const PgQuery__Alias *a) {
    const char *name = a ? a->aliasname : kl_sql__output_name(n);
    struct kl_type type = kl_dp__infer(p, n);
    KL_TRY(kl_dp__print(p, "(SELECT %e AS ", n));
    kl_dp__ident(p, name);
    kl_dp__puts(p, ")");
    print_alias(p, name, a);
    return add_rel(p, name, a, NULL, kl_dp__cols_of(p, &name, &type, 1));
}

static enum kl_rc range_function(struct kl_dp *p, PgQuery__RangeFunction *r) {
    /* Each function is a list of the call and its column definitions. */
    PgQuery__Node *n = r->n_functions > 1 ? merged_unnests(p, r) : r->functions[0];
    if (!n || (r->is_rowsfrom && r->n_functions == 1)) {
        return kl_dp__refuse(p, -1, "ROWS FROM with functions other than unnest()");
    }
    if (n->node_case == PG_QUERY__NODE__NODE_LIST && n->list->n_items > 0) {
        n = n->list->items[0];
    }
    if (n->node_case == PG_QUERY__NODE__NODE_SQLVALUE_FUNCTION && !r->ordinality) {
        return range_value(p, n, r->alias);
    }
    if (n->node_case != PG_QUERY__NODE__NODE_FUNC_CALL) {
        return kl_dp__refuse(p, kl_pg__location(n), "this function in FROM");
    }
    const char *name;
    const PgQuery__Alias *a = r->alias;
    if (kl_pg__reads_files(n->func_call, NULL) && !r->n_coldeflist && !r->ordinality) {
        KL_TRY(kl_dp__files(p, n->func_call, &name));
        print_alias(p, name, a);
        return add_rel(p, name, a, NULL, NULL);
    }
    struct kl_table *t = n->func_call->n_args ? NULL : kl_pg_relation_of_function(kl_sql__func_name(n->func_call));
    if (t && !r->n_coldeflist && !r->ordinality) {
        return scan_table(p, t, kl_sql__func_name(n->func_call).ptr, a, n->func_call->location);
    }
    if (r->n_coldeflist) {
        const struct kl_dp_cols *cols;
        KL_TRY(kl_dp__record(p, n->func_call, r->coldeflist, r->n_coldeflist, &cols));
        print_alias(p, "record", a);
        return add_rel(p, "record", a, NULL, cols);
    }
    KL_TRY(kl_dp__table_func(p, n->func_call, r->ordinality, &name));
    struct function_cols c = columns_of_function(p, n->func_call, name, r);
    kl_dp__puts(p, " AS ");
    kl_dp__numbered_name(p, a ? a->aliasname : name, p->n_rels);
    for (size_t i = 0; i < c.n; i++) {
        kl_dp__puts(p, i ? ", " : "(");
        kl_dp__ident(p, c.names[i]);
    }
    for (size_t i = c.n; a && i < a->n_colnames; i++) { /* more than there are */
        kl_dp__puts(p, ", ");
        kl_dp__ident(p, kl_pg__string(a->colnames[i]));
    }
    kl_dp__puts(p, ")");
    KL_TRY(add_rel(p, name, a, NULL, NULL));
    p->scope->rels->cols = kl_dp__cols_of(p, c.names, c.types, c.n);
    p->scope->rels->extent.width = c.n;
    p->scope->rels->scalar = c.n == 1 && p->scope->rels->cols;
    return KL_OK;
}

/* ---- NATURAL ---- */
/* Printed as USING: DuckDB would join on _seq and _deleted too, which every table has. */
static size_t n_columns(const struct kl_dp_rel *r) { return r->cols ? r->cols->n : r->table->n_cols; }

static const char *column_at(const struct kl_dp_rel *r, size_t i) {
    return r->cols ? r->cols->cols[i].name : r->table->cols[i].name;
}

/* Relations are linked last to first: `end` is the one before the first. */
static bool has_column(const struct kl_dp_rel *r, const struct kl_dp_rel *end, const char *name) {
    for (; r != end; r = r->next) {
        for (size_t i = 0; i < n_columns(r); i++) {
            if (kl_pg__same_name(column_at(r, i), name)) {
                return true;
            }
        }
    }
    return false;
}

/* The columns of the left side, from `left` back to `before`, that the right side has too. Returns how many. */
static size_t shared_columns(
    struct kl_dp *p, const struct kl_dp_rel *r, const struct kl_dp_rel *left, const struct kl_dp_rel *before) {
    size_t n = r->next != before ? shared_columns(p, r->next, left, before) : 0;
    for (size_t i = 0; i < n_columns(r); i++) {
        const char *name = column_at(r, i);
        if (kl_sql__work(n_columns(r) * KL_DP_COLUMN_SIZE + KL_SQL_NODE_STEPS, NULL) != KL_OK) {
            break;
        }
        if (has_column(p->scope->rels, left, name) && !has_column(r->next, before, name)) {
            kl_dp__puts(p, n++ ? ", " : " USING (");
            kl_dp__ident(p, name);
        }
    }
    return n;
}

static enum kl_rc natural_condition(struct kl_dp *p, const struct kl_dp_rel *left, const struct kl_dp_rel *before) {
    for (const struct kl_dp_rel *r = p->scope->rels; r != before; r = r->next) {
        if (r->cols ? !kl_dp__is_counted(r->cols) : !r->table || r->renamed) {
            return kl_dp__refuse(p, -1, "NATURAL JOIN of a relation with unknown columns");
        }
    }
    kl_dp__puts(p, shared_columns(p, left, left, before) ? ")" : " ON TRUE");
    return KL_OK;
}

static enum kl_rc join_condition(struct kl_dp *p, PgQuery__JoinExpr *j) {
    if (j->n_using_clause) {
        for (size_t i = 0; i < j->n_using_clause; i++) {
            kl_dp__puts(p, i ? ", " : " USING (");
            kl_dp__ident(p, kl_pg__string(j->using_clause[i]));
        }
        kl_dp__puts(p, ")");
    } else if (j->quals) {
        kl_dp__puts(p, " ON ");
        return kl_dp__rows_condition(p, j->quals, "JOIN/ON");
    }
    return KL_OK;
}

static enum kl_rc keep_condition(struct kl_dp *p, const PgQuery__Node *quals, const struct kl_dp_rel *before) {
    struct kl_dp_on *on = KL_ARENA_NEW(p->arena, struct kl_dp_on);
    if (!on) {
        return kl_dp__nomem(p);
    }
    *on = (struct kl_dp_on){p->scope->ons, quals, p->scope->rels, before};
    p->scope->ons = on;
    return KL_OK;
}

/* DuckDB takes no condition but TRUE after LEFT JOIN LATERAL, and no subquery about the left side after LEFT JOIN.
 * Inside the right side, which then is LATERAL, it takes both. */
static bool is_inside(const PgQuery__JoinExpr *j) {
    const PgQuery__Node *right = j->rarg;
    if (j->jointype != PG_QUERY__JOIN_TYPE__JOIN_LEFT || !j->quals || kl_dp__is_true(j->quals)) {
        return false;
    }
    bool single =
        right->node_case == PG_QUERY__NODE__NODE_RANGE_VAR || right->node_case == PG_QUERY__NODE__NODE_RANGE_SUBSELECT;
    bool lateral = right->node_case == PG_QUERY__NODE__NODE_RANGE_FUNCTION ||
                   (right->node_case == PG_QUERY__NODE__NODE_RANGE_SUBSELECT && right->range_subselect->lateral);
    return lateral || (single && kl_dp__has_subquery(j->quals));
}

static enum kl_rc condition_inside(struct kl_dp *p, PgQuery__JoinExpr *j) {
    const struct kl_dp_rel *right = p->scope->rels;
    kl_dp__puts(p, " WHERE ");
    p->laterals++;
    KL_TRY(kl_dp__rows_condition(p, j->quals, "JOIN/ON"));
    p->laterals--;
    kl_dp__puts(p, ") AS ");
    kl_dp__rel_name(p, right);
    kl_dp__puts(p, " ON TRUE");
    return KL_OK;
}

static enum kl_rc join(struct kl_dp *p, PgQuery__JoinExpr *j) {
    if (j->alias || j->join_using_alias) {
        return kl_dp__refuse(p, -1, "an alias on a join");
    }
    const char *kind;
    bool conditional = j->is_natural || j->n_using_clause || j->quals;
    switch (j->jointype) {
    case PG_QUERY__JOIN_TYPE__JOIN_INNER:
        kind = conditional ? "JOIN " : "CROSS JOIN ";
        break;
    case PG_QUERY__JOIN_TYPE__JOIN_LEFT:
        kind = "LEFT JOIN ";
        break;
    case PG_QUERY__JOIN_TYPE__JOIN_RIGHT:
        kind = "RIGHT JOIN ";
        break;
    case PG_QUERY__JOIN_TYPE__JOIN_FULL:
        kind = "FULL JOIN ";
        break;
    default:
        return kl_dp__refuse(p, -1, "this kind of join");
    }
    struct kl_dp_scope *scope = p->scope;
    struct kl_dp_rel *before = scope->rels;
    bool inner = j->jointype == PG_QUERY__JOIN_TYPE__JOIN_INNER;
    bool left = !inner && j->jointype != PG_QUERY__JOIN_TYPE__JOIN_LEFT;
    bool right = !inner && j->jointype != PG_QUERY__JOIN_TYPE__JOIN_RIGHT;
    scope->optional += left;
    KL_TRY(item(p, j->larg, true));
    scope->optional -= left;
    const struct kl_dp_rel *last_left = scope->rels;
    kl_dp__puts(p, " ");
    kl_dp__puts(p, kind);
    scope->optional += right;
    bool inside = is_inside(j);
    kl_dp__puts(p, inside ? "LATERAL (SELECT * FROM " : "");
    KL_TRY(item(p, j->rarg, true));
    scope->optional -= right;
    KL_TRY(kl_dp__check_join_keys(p, j, last_left, before));
    kl_dp__push_join(p, j, last_left, before);
    if (inside) {
        return condition_inside(p, j);
    }
    if (inner && j->quals && scope->optional == 0) {
        KL_TRY(keep_condition(p, j->quals, before));
    }
    return j->is_natural ? natural_condition(p, last_left, before) : join_condition(p, j);
}

static enum kl_rc item_at_depth(struct kl_dp *p, PgQuery__Node *n, bool nested) {
    switch (n->node_case) {
    case PG_QUERY__NODE__NODE_RANGE_VAR:
        return range_var(p, n->range_var);
    case PG_QUERY__NODE__NODE_RANGE_SUBSELECT:
        return range_subselect(p, n->range_subselect);
    case PG_QUERY__NODE__NODE_RANGE_FUNCTION:
        return range_function(p, n->range_function);
    case PG_QUERY__NODE__NODE_JOIN_EXPR:
        kl_dp__puts(p, nested ? "(" : "");
        KL_TRY(join(p, n->join_expr));
        kl_dp__puts(p, nested ? ")" : "");
        return KL_OK;
    case PG_QUERY__NODE__NODE_RANGE_TABLE_SAMPLE:
        return kl_dp__refuse(p, n->range_table_sample->location, "TABLESAMPLE");
    default:
        return kl_dp__refuse(p, kl_pg__location(n), "this kind of FROM item");
    }
}

static enum kl_rc item(struct kl_dp *p, PgQuery__Node *n, bool nested) {
    KL_TRY(kl_dp__enter(p, -1));
    uint64_t relations = p->count.relations;
    KL_TRY(item_at_depth(p, n, nested));
    p->count.relations = KL_MAX(p->count.relations, relations + 1);
    p->depth--;
    bool is_join = n->node_case == PG_QUERY__NODE__NODE_JOIN_EXPR;
    return kl_dp__grow(p, 1, KL_DP_OPERATOR_SIZE + (is_join ? 0 : p->scope->rels->extent.width));
}

enum kl_rc kl_dp__from(struct kl_dp *p, PgQuery__Node **items, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_dp__puts(p, i ? ", " : " FROM ");
        KL_TRY(item(p, items[i], false));
    }
    return KL_OK;
}

/* Rewrites the query
 *
 *   SELECT row_id, score FROM vector_search('ns.table', 'column', query [, top_k])
 *
 * as a SELECT over the table that is ordered by distance and has a LIMIT. The distance uses the metric of the column's
 * vector index, or cosine if there is no index. row_id is the primary key as text. score is higher for nearer rows: it
 * is the cosine similarity, the inner product, or the negated squared Euclidean distance. */
#include "sql/statement/write.h"
#include "types/types.h"

#define TOP_K "10"

struct search {
    struct kl_table *table;
    int col;
    const PgQuery__FuncCall *call;
    struct kl_buf query; /* the query vector (the third argument) as SQL text */
    struct kl_err *err;
};

static const PgQuery__FuncCall *call_of(const PgQuery__SelectStmt *s) {
    const PgQuery__Node *from = s->n_from_clause == 1 ? s->from_clause[0] : NULL;
    if (!from || from->node_case != PG_QUERY__NODE__NODE_RANGE_FUNCTION || from->range_function->n_functions != 1) {
        return NULL;
    }
    const PgQuery__Node *list = from->range_function->functions[0];
    const PgQuery__Node *f =
        list->node_case == PG_QUERY__NODE__NODE_LIST && list->list->n_items > 0 ? list->list->items[0] : NULL;
    if (!f || f->node_case != PG_QUERY__NODE__NODE_FUNC_CALL || f->func_call->n_funcname == 0) {
        return NULL;
    }
    const char *name = kl_pg__string(f->func_call->funcname[f->func_call->n_funcname - 1]);
    return name && strcmp(name, "vector_search") == 0 ? f->func_call : NULL;
}

bool kl_sql__is_vector_search(const PgQuery__SelectStmt *s) { return call_of(s) != NULL; }

/* Resolves the table and column arguments into *s. The column must be an EMBEDDING, and the table must be readable and
 * have a single-column primary key. */
static enum kl_rc find_column(const struct kl_sql_ctx *ctx, struct search *s) {
    const char *id = kl_pg__text_const(s->call->args[0]), *col = kl_pg__text_const(s->call->args[1]);
    const char *dot = id ? strchr(id, '.') : NULL;
    if (!id || !col) {
        return kl_fail(s->err, KL_E_INVALID_SQL, "vector_search requires string literals for its table and column");
    }
    if (!dot || dot == id || dot[1] == '\0') {
        return kl_fail(
            s->err, KL_E_INVALID_SQL, "vector_search table_id must be in 'namespace.table' format, got '%.100s'", id);
    }
    struct kl_rel_name name = {.ns = kl_slice(id, (size_t)(dot - id)), .name = kl_slice_str(dot + 1)};
    KL_TRY(kl_sql__readable_table(ctx, &name, &s->table, s->err));
    s->col = kl_table_col(s->table, kl_slice_str(col));
    if (s->col < 0) {
        return kl_sql__no_column(s->table, KL_SLICE_NONE, kl_slice_str(col), 0, s->err);
    }
    if (s->table->cols[s->col].type.id != KL_T_EMBEDDING) {
        return kl_fail(s->err, KL_E_TYPE, "Column '%s' is not EMBEDDING", col);
    }
    if (s->table->n_pk == 1) {
        return KL_OK;
    }
    return kl_fail(s->err, KL_E_UNSUPPORTED, "vector_search requires a table with a single-column primary key");
}

/* Writes the query vector to s->query as SQL. It may be a string, an ARRAY[...] of numbers, or a parameter. */
static enum kl_rc put_query(struct search *s) {
    const PgQuery__Node *n = s->call->args[2];
    const char *text = kl_pg__text_const(n);
    if (n->node_case == PG_QUERY__NODE__NODE_PARAM_REF) {
        kl_buf_printf(&s->query, "$%d", n->param_ref->number);
        return KL_OK;
    }
    struct kl_buf list = {0};
    for (size_t i = 0; n->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR && i < n->a_array_expr->n_elements; i++) {
        const PgQuery__Node *e = n->a_array_expr->elements[i];
        const PgQuery__AConst *c = e->node_case == PG_QUERY__NODE__NODE_A_CONST ? e->a_const : NULL;
        if (c && c->val_case == PG_QUERY__A__CONST__VAL_IVAL) {
            kl_buf_printf(&list, "%s%d", i ? "," : "", c->ival->ival);
        } else if (c && c->val_case == PG_QUERY__A__CONST__VAL_FVAL) {
            kl_buf_printf(&list, "%s%s", i ? "," : "", c->fval->fval);
        } else {
            kl_buf_deinit(&list);
            return kl_fail(s->err, KL_E_INVALID_SQL, "vector_search query_vector must consist of numbers");
        }
    }
    struct kl_slice elements = text ? kl_slice_trim(kl_slice_str(text)) : kl_buf_view(&list);
    bool empty = elements.len == 0 || (elements.len == 2 && elements.ptr[0] == '[');
    struct kl_val v = kl_val_text(elements);
    kl_buf_puts(&s->query, text ? "" : "'[");
    if (text) {
        kl_val_to_sql(&v, &s->query);
    } else {
        kl_buf_slice(&s->query, elements);
    }
    kl_buf_puts(&s->query, text ? "" : "]'");
    kl_buf_deinit(&list);
    return empty ? kl_fail(s->err, KL_E_INVALID_SQL, "vector_search query_vector cannot be empty") : KL_OK;
}

static enum kl_metric metric_of(const struct search *s) {
    for (size_t i = 0; i < s->table->n_indexes; i++) {
        const struct kl_index *x = &s->table->indexes[i];
        if (x->method == KL_INDEX_HNSW && x->cols[0] == s->col) {
            return kl_index_hnsw(x).metric;
        }
    }
    return KL_METRIC_COSINE;
}

/* Appends the expression for the output column `name`, or the plain distance if `name` is empty. Returns `name`, or
 * NULL if there is no such column. */
static const char *put_output(const struct search *s, const char *name, struct kl_buf *out) {
    static const char *const scores[] = {
        [KL_METRIC_COSINE] = "1 - (", [KL_METRIC_L2] = "0 - power(", [KL_METRIC_DOT] = "0 - ("};
    static const char *const operators[] = {
        [KL_METRIC_COSINE] = " <=> ", [KL_METRIC_L2] = " <-> ", [KL_METRIC_DOT] = " <#> "};
    enum kl_metric m = metric_of(s);
    if (strcmp(name, "row_id") == 0) {
        kl_buf_puts(out, "CAST(");
        kl_name_to_sql(kl_slice_str(s->table->cols[s->table->pk[0]].name), out);
        kl_buf_puts(out, " AS TEXT)");
    } else if (strcmp(name, "score") == 0 || strcmp(name, "") == 0) {
        bool score = name[0] != '\0';
        kl_buf_puts(out, score ? "CAST(" : "");
        kl_buf_puts(out, score ? scores[m] : "");
        kl_name_to_sql(kl_slice_str(s->table->cols[s->col].name), out);
        kl_buf_puts(out, operators[m]);
        kl_buf_slice(out, kl_buf_view(&s->query));
        if (score) {
            kl_buf_puts(out, m == KL_METRIC_L2 ? ", 2) AS FLOAT)" : ") AS FLOAT)");
        }
    } else {
        return NULL;
    }
    return name;
}

/* Appends the select list of the rewritten query. Only row_id, score and * may be selected. */
static enum kl_rc put_outputs(const struct search *s, const PgQuery__SelectStmt *from, struct kl_buf *out) {
    for (size_t i = 0; i < from->n_target_list; i++) {
        const PgQuery__ResTarget *t = from->target_list[i]->res_target;
        const PgQuery__ColumnRef *ref;
        kl_buf_puts(out, i ? ", " : "");
        if (kl_pg__is_star(t->val, &ref)) {
            put_output(s, "row_id", out);
            kl_buf_puts(out, " AS row_id, ");
            put_output(s, "score", out);
            kl_buf_puts(out, " AS score");
            continue;
        }
        const char *name = ref ? kl_pg__string(ref->fields[ref->n_fields - 1]) : NULL;
        if (!name || !put_output(s, name, out)) {
            return kl_fail(s->err, KL_E_UNSUPPORTED, "only row_id and score can be selected from vector_search");
        }
        kl_buf_puts(out, " AS ");
        kl_name_to_sql(kl_slice_str(t->name && t->name[0] ? t->name : name), out);
    }
    return KL_OK;
}

static enum kl_rc put_limit(const struct search *s, struct kl_buf *out) {
    const PgQuery__Node *k = s->call->n_args > 3 ? s->call->args[3] : NULL;
    kl_buf_puts(out, " LIMIT ");
    if (k && k->node_case == PG_QUERY__NODE__NODE_PARAM_REF) {
        kl_buf_printf(out, "$%d", k->param_ref->number);
    } else if (k && (!kl_pg__is_integer(k) || !k->a_const->ival || k->a_const->ival->ival <= 0)) {
        return kl_fail(s->err, KL_E_INVALID_SQL, "vector_search top_k must be > 0");
    } else if (k) {
        kl_buf_printf(out, "%d", k->a_const->ival->ival);
    } else {
        kl_buf_puts(out, TOP_K);
    }
    return KL_OK;
}

/* Validates the vector_search query, and writes the equivalent SELECT to `out` as a NUL-terminated string. */
static enum kl_rc put_select(
    const struct kl_sql_ctx *ctx, struct search *s, const PgQuery__SelectStmt *from, struct kl_buf *out) {
    if (s->call->n_args < 3 || s->call->n_args > 4) {
        return kl_fail(s->err, KL_E_INVALID_SQL,
            "vector_search(table_id, column_name, query_vector[, top_k]) expects 3 or 4 literal arguments");
    }
    if (from->where_clause || from->n_sort_clause > 0 || from->limit_count || from->limit_offset ||
        from->n_group_clause > 0 || from->n_distinct_clause > 0 || from->with_clause || from->n_locking_clause > 0) {
        kl_fail(s->err, KL_E_UNSUPPORTED,
            "vector_search cannot be combined with other clauses; use SELECT row_id, score FROM vector_search(...)");
        kl_err_hint(s->err, "For conditions and joins, use SELECT ... ORDER BY column <=> query LIMIT n.");
        return KL_E_UNSUPPORTED;
    }
    KL_TRY(find_column(ctx, s));
    KL_TRY(put_query(s));
    kl_buf_puts(out, "SELECT ");
    KL_TRY(put_outputs(s, from, out));
    kl_buf_puts(out, " FROM ");
    kl_name_to_sql(kl_slice_str(s->table->ns), out);
    kl_buf_putc(out, '.');
    kl_name_to_sql(kl_slice_str(s->table->name), out);
    if (s->table->cols[s->col].nullable) {
        kl_buf_puts(out, " WHERE ");
        kl_name_to_sql(kl_slice_str(s->table->cols[s->col].name), out);
        kl_buf_puts(out, " IS NOT NULL");
    }
    kl_buf_puts(out, " ORDER BY ");
    put_output(s, "", out);
    KL_TRY(put_limit(s, out));
    kl_buf_putc(out, '\0');
    return out->failed ? kl_fail_memory(s->err) : KL_OK;
}

enum kl_rc kl_sql__plan_vector_search(const struct kl_sql_ctx *ctx, const struct kl_query_input *in,
    const PgQuery__SelectStmt *s, struct kl_plan *plan, struct kl_err *err) {
    struct search search = {.call = call_of(s), .err = err};
    struct kl_buf text = {0};
    PgQuery__ParseResult *tree = NULL;
    if (!in->plain) { /* the rewrite needs the literal arguments, which a fingerprint has replaced with parameters */
        return kl_fail(
            err, KL_E_UNSUPPORTED, "vector_search requires literal arguments and cannot use a parameterized plan");
    }
    enum kl_rc rc = put_select(ctx, &search, s, &text);
    if (rc == KL_OK) {
        rc = kl_pg__parse(text.data, false, &tree, err);
    }
    if (rc == KL_OK) {
        rc = kl_sql__plan_select(ctx, in, tree->stmts[0]->stmt->select_stmt, plan, err);
        pg_query__parse_result__free_unpacked(tree, NULL);
    }
    kl_buf_deinit(&search.query);
    kl_buf_deinit(&text);
    return rc;
}

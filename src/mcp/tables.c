/* The tools that read the catalog. `schema` describes tables, and `search` generates the SQL for full-text and vector
 * searches. Runs on the event loop. */
#include "auth/privilege.h"
#include "catalog/sequence.h"
#include "mcp/internal.h"

#include "base/text.h"
#include "catalog/index.h"

#define SAMPLE_ROWS 3
#define SAMPLE_BYTES 200      /* maximum size of a value in a sample row */
#define FOUND_BYTES 1000      /* maximum size of a value in a search result */
#define COLUMNS_BYTES 1500    /* maximum size of one table's column list in the list of all tables */
#define DEFINITION_BYTES 8000 /* maximum number of response bytes for a table's definition */
#define SEARCH_LIMIT 10

bool kl_mcp__is_listed(const struct kl_session *s, const struct kl_cat *cat, const struct kl_table *t) {
    return t->type != KL_TABLE_SYSTEM && !kl_table_is_sequence(t) && kl_temporary_number(kl_slice_str(t->ns)) == 0 &&
           kl_auth_may_query(s, t) && kl_auth_has_select(s, cat, t);
}

/* Looks up the table named by the `table` argument. It binds a trivial query, so that the binder checks existence and
 * permissions and produces the error. The caller must release the table with kl_table_unref. */
static enum kl_rc find_table(struct kl_mcp__call *c, struct kl_table **ret) {
    struct kl_slice name = c->args.table, ns = KL_SLICE_NONE;
    const char *dot = memchr(name.ptr, '.', name.len);
    if (dot != NULL) {
        ns = kl_slice(name.ptr, (size_t)(dot - name.ptr));
        name = kl_slice_from(name, ns.len + 1);
    }
    struct kl_sql_ctx ctx = {
        .cat = kl_catalog_acquire(kl_engine_catalog(c->request->mcp->engine)), .session = &c->session};
    struct kl_bound bound;
    struct kl_buf sql = {0};
    kl_buf_puts(&sql, "SELECT 1 FROM ");
    kl_mcp__put_table_name(c->args.table, &sql);
    enum kl_rc rc = kl_sql_bind(&ctx, kl_buf_view(&sql), NULL, 0, c->request->arena, &bound, &c->err);
    if (rc == KL_OK) {
        kl_bound_release(&bound);
        *ret = kl_cat_table(ctx.cat, kl_sql_namespace_of(ctx.cat, &c->session, ns, name), name);
        if (*ret != NULL) {
            kl_table_ref(*ret);
        } else {
            rc = kl_fail(&c->err, KL_E_NOT_FOUND, "cannot describe \"%.*s\"; read it with the query tool",
                KL_FMT(c->args.table));
        }
    }
    kl_buf_deinit(&sql);
    kl_cat_release(ctx.cat);
    return rc;
}

static const struct kl_index *text_index(const struct kl_table *t) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (kl_index_has_words(&t->indexes[i])) {
            return &t->indexes[i];
        }
    }
    return NULL;
}

/* Stores the columns that a text search covers in `ret`, and returns their number. These are the columns of the text
 * index or, without one, the TEXT columns that are neither primary key columns nor enums. */
static size_t searched_columns(const struct kl_table *t, uint16_t ret[KL_INDEX_COLS_MAX]) {
    const struct kl_index *index = text_index(t);
    size_t n = 0;
    if (index != NULL) {
        memcpy(ret, index->cols, sizeof index->cols);
        return index->n_cols;
    }
    for (size_t i = 0; i < t->n_cols && n < KL_INDEX_COLS_MAX; i++) {
        if (t->cols[i].type.id == KL_T_TEXT && t->cols[i].pk_pos == 0 && t->cols[i].type.labels == NULL) {
            ret[n++] = (uint16_t)i;
        }
    }
    return n;
}

/* Appends an identifier, quoted only if SQL requires it. */
static void put_name(struct kl_buf *out, const char *name) {
    bool is_plain = name[strspn(name, "abcdefghijklmnopqrstuvwxyz0123456789_")] == '\0';
    if (is_plain && !kl_name_is_keyword(kl_slice_str(name))) {
        kl_buf_puts(out, name);
    } else {
        kl_name_to_sql(kl_slice_str(name), out);
    }
}

static void put_names(struct kl_buf *out, const struct kl_table *t, const uint16_t *cols, size_t n) {
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(out, i > 0 ? ", " : "(");
        put_name(out, t->cols[cols[i]].name);
    }
    kl_buf_putc(out, ')');
}

/* ---- schema: all tables ---- */

static void put_column(struct kl_buf *out, const struct kl_table *t, const struct kl_column *col) {
    put_name(out, col->name);
    kl_buf_putc(out, ' ');
    kl_column_type_text(col->type, out);
    kl_buf_puts(out, col->pk_pos > 0 && t->n_pk == 1 ? " PRIMARY KEY" : "");
}

static const char *kind_of(const struct kl_table *t) {
    if (t->type == KL_TABLE_VIEW) {
        return "view";
    }
    if (t->type == KL_TABLE_SYSTEM) {
        return "system";
    }
    if (t->type == KL_TABLE_STREAM) {
        return kl_table_is_shared(t) ? "shared stream" : "private stream";
    }
    return kl_table_is_shared(t) ? "shared" : "private";
}

/* Adds one table to the listing, with its name, kind, columns, supported search modes and comment. */
static void add_table_row(struct kl_mcp__result *a, const struct kl_table *t) {
    struct kl_buf columns = {0};
    uint16_t searched[KL_INDEX_COLS_MAX];
    bool has_text = searched_columns(t, searched) > 0, has_vector = false;
    for (size_t i = 0; i < t->n_cols; i++) {
        kl_buf_puts(&columns, i > 0 ? ", " : "");
        put_column(&columns, t, &t->cols[i]);
        has_vector |= t->cols[i].type.id == KL_T_EMBEDDING;
    }
    if (t->n_pk > 1) {
        kl_buf_puts(&columns, ", PRIMARY KEY ");
        put_names(&columns, t, t->pk, t->n_pk);
    }
    const char *search = NULL;
    if (has_text) {
        search = has_vector ? "text, vector" : "text";
    } else if (has_vector) {
        search = "vector";
    }
    const struct kl_val row[] = {kl_val_text(t->qualified), kl_val_text(kl_slice_str(kind_of(t))),
        kl_val_text(kl_buf_view(&columns)), search != NULL ? kl_val_text(kl_slice_str(search)) : kl_val_null(KL_T_TEXT),
        t->comment != NULL ? kl_val_text(kl_slice_str(t->comment)) : kl_val_null(KL_T_TEXT)};
    kl_mcp__add_row(a, row);
    kl_buf_deinit(&columns);
}

/* Lists the tables that the token may read. Tables in the token's namespace come first, so that they are included even
 * if the list is truncated. */
static enum kl_rc list_tables(struct kl_mcp__call *c) {
    static const struct kl_sink_col cols[] = {{.name = KL_S("table")}, {.name = KL_S("kind")},
        {.name = KL_S("columns")}, {.name = KL_S("search")}, {.name = KL_S("comment")}};
    struct kl_mcp__result *a = &c->result;
    KL_TRY(kl_mcp__begin_table(a, ",", cols, KL_LEN(cols), &c->err));
    struct kl_cat *cat = kl_catalog_acquire(kl_engine_catalog(c->request->mcp->engine));
    a->cell_max = COLUMNS_BYTES;
    for (int is_own = 1; is_own >= 0; is_own--) {
        for (size_t i = 0; i < kl_cat_n_tables(cat) && !a->has_more; i++) {
            const struct kl_table *t = kl_cat_table_at(cat, i);
            if (kl_slice_ieq_str(c->session.ns, t->ns) == is_own && kl_mcp__is_listed(&c->session, cat, t)) {
                add_table_row(a, t);
            }
        }
    }
    kl_cat_release(cat);
    kl_mcp__end_table(a);
    kl_mcp__note(a,
        "%zu table%s. The default namespace is %.*s. Private tables hold only this user's rows; other users can read "
        "shared tables.",
        a->n_rows, a->n_rows == 1 ? "" : "s", KL_FMT(c->session.ns));
    if (a->has_more) {
        kl_mcp__note(a, "List truncated; query information_schema.tables for the rest.");
    }
    c->is_metadata = true;
    return KL_OK;
}

/* ---- schema: one table. Each line of its definition is NUL-terminated ---- */

/* Appends the definition line of a column: its name, type, enum labels, NOT NULL constraint, default and comment. */
static void put_column_line(struct kl_buf *out, const struct kl_table *t, const struct kl_column *col) {
    put_column(out, t, col);
    const struct kl_user_type *e = col->type.labels;
    for (size_t i = 0; e != NULL && i < e->n_labels; i++) {
        kl_buf_puts(out, i > 0 ? ", " : " ENUM (");
        kl_text_to_sql(kl_slice_str(e->labels[i]), out);
        kl_buf_puts(out, i + 1 == e->n_labels ? ")" : "");
    }
    kl_buf_puts(out, !col->nullable && col->pk_pos == 0 ? " NOT NULL" : "");
    if (col->def.kind != KL_DEFAULT_NONE) {
        kl_buf_puts(out, col->def.kind == KL_DEFAULT_GENERATED ? " " : " DEFAULT ");
        kl_default_text(&col->def, out);
    }
    if (col->comment != NULL) {
        kl_buf_printf(out, " -- %s", col->comment);
    }
    kl_buf_putc(out, '\0');
}

/* Appends the definition lines of a table: its comment, columns, primary key, indexes, checks and foreign keys. */
static void put_definition(struct kl_buf *out, const struct kl_cat *cat, struct kl_table *t) {
    if (t->comment != NULL) {
        kl_buf_printf(out, "-- %s%c", t->comment, '\0');
    }
    for (size_t i = 0; i < t->n_cols; i++) {
        put_column_line(out, t, &t->cols[i]);
    }
    if (t->n_pk > 1) {
        kl_buf_puts(out, "PRIMARY KEY ");
        put_names(out, t, t->pk, t->n_pk);
        kl_buf_putc(out, '\0');
    }
    for (size_t i = 0; i < t->n_indexes; i++) {
        const struct kl_index *x = &t->indexes[i];
        kl_buf_puts(out, x->unique ? "UNIQUE INDEX" : "INDEX");
        if (x->declared != NULL) {
            kl_index_print(x->declared, true, "", kl_name_print, out);
        } else {
            kl_buf_printf(out, " USING %s ", kl_index_method_name(x->method));
            put_names(out, t, x->cols, x->n_cols);
        }
        kl_buf_putc(out, '\0');
    }
    for (size_t i = 0; i < t->n_checks; i++) {
        kl_buf_printf(out, "CHECK (%s)%c", t->checks[i].expr, '\0');
    }
    for (size_t i = 0; i < t->n_foreign_keys; i++) {
        struct kl_reference key;
        if (kl_cat_reference(cat, t, &t->foreign_keys[i], &key, NULL) == KL_OK) {
            kl_buf_puts(out, "FOREIGN KEY ");
            put_names(out, t, key.cols, key.key->n_cols);
            kl_buf_printf(out, " REFERENCES %.*s ", KL_FMT(key.parent->qualified));
            put_names(out, key.parent, key.parent_cols, key.key->n_cols);
            kl_buf_printf(out, " ON DELETE %s%c", kl_key_action_name(key.key->rules.on_delete), '\0');
        }
    }
}

/* Appends "SELECT columns FROM table". The declared columns are listed explicitly, because `*` would include _seq and
 * _deleted. */
static void put_select(struct kl_buf *sql, const struct kl_table *t, bool with_embeddings) {
    size_t n = 0;
    kl_buf_puts(sql, "SELECT ");
    for (size_t i = 0; i < t->n_cols && n + 1 < KL_MCP__COLUMNS_MAX / 2; i++) {
        if (with_embeddings || t->cols[i].type.id != KL_T_EMBEDDING || (n == 0 && i + 1 == t->n_cols)) {
            kl_buf_puts(sql, n++ > 0 ? ", " : "");
            kl_name_to_sql(kl_slice_str(t->cols[i].name), sql);
        }
    }
    kl_buf_puts(sql, " FROM ");
    kl_mcp__put_table_name(t->qualified, sql);
}

static void on_sampled(struct kl_mcp__call *c) { kl_mcp__finish(c, KL_OK); }

static void describe_table(struct kl_mcp__call *c, struct kl_table *t, struct kl_buf *sql) {
    struct kl_buf lines = {0};
    struct kl_cat *cat = kl_catalog_acquire(kl_engine_catalog(c->request->mcp->engine));
    put_definition(&lines, cat, t);
    kl_cat_release(cat);
    kl_mcp__note(
        &c->result, "%.*s (%s): definition and up to %d example rows.", KL_FMT(t->qualified), kind_of(t), SAMPLE_ROWS);
    if (!kl_mcp__add_lines(&c->result, "definition", kl_buf_view(&lines), DEFINITION_BYTES)) {
        kl_mcp__note(&c->result, "Definition truncated; query information_schema.columns for the rest.");
    }
    kl_buf_deinit(&lines);
    c->result.cell_max = SAMPLE_BYTES;
    put_select(sql, t, true);
    kl_buf_printf(sql, " LIMIT %d", SAMPLE_ROWS);
}

void kl_mcp__schema(struct kl_mcp__call *c) {
    struct kl_table *t = NULL;
    struct kl_buf sql = {0};
    enum kl_rc rc = c->args.table.len > 0 ? find_table(c, &t) : list_tables(c);
    if (t == NULL) {
        kl_mcp__finish(c, rc);
        return;
    }
    describe_table(c, t, &sql);
    kl_table_unref(t);
    kl_mcp__execute_text(c, &sql, NULL, 0, on_sampled);
}

/* ---- search ---- */

/* Appends the full-text match condition, in the form that a text index supports. A row matches if it contains any of
 * the words, because agents search with whole questions. */
static enum kl_rc put_match(struct kl_mcp__call *c, const struct kl_table *t, struct kl_buf *sql) {
    const struct kl_index *index = text_index(t);
    struct kl_slice language = index != NULL && index->options[0] ? kl_slice_str(index->options) : KL_S("english");
    uint16_t cols[KL_INDEX_COLS_MAX];
    size_t n = searched_columns(t, cols);
    if (n == 0) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "table \"%.*s\" has no searchable text columns; use the query tool",
            KL_FMT(t->qualified));
    }
    for (size_t i = 0; i < n; i++) {
        kl_buf_puts(sql, i > 0 ? " || ' ' || coalesce(" : "(coalesce(");
        kl_name_to_sql(kl_slice_str(t->cols[cols[i]].name), sql);
        kl_buf_puts(sql, ", '')");
    }
    kl_buf_puts(sql, ") @@ question_to_tsquery(");
    kl_text_to_sql(language, sql);
    kl_buf_puts(sql, ", $1)");
    return KL_OK;
}

/* Finds the first embedding column whose dimension equals that of the `vector` argument, and returns its index in
 * *ret. */
static enum kl_rc find_embedding(struct kl_mcp__call *c, const struct kl_table *t, size_t *ret) {
    long long dim = kl_json_length(c->args.vector), other = 0;
    for (size_t i = 0; i < t->n_cols; i++) {
        other = t->cols[i].type.id == KL_T_EMBEDDING ? t->cols[i].type.dim : other;
        if (t->cols[i].type.id == KL_T_EMBEDDING && other == dim) {
            *ret = i;
            return KL_OK;
        }
    }
    if (other == 0) {
        return kl_fail(&c->err, KL_E_INVALID_INPUT, "table \"%.*s\" has no embeddings; search by text instead",
            KL_FMT(t->qualified));
    }
    return kl_fail(&c->err, KL_E_INVALID_INPUT, "vector has %lld dimensions, but the embeddings of \"%.*s\" have %lld",
        dim, KL_FMT(t->qualified), other);
}

/* Returns the distance operator that the column's HNSW index supports, or the cosine operator if it has no index. */
static const char *distance_operator(const struct kl_table *t, size_t col) {
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].method == KL_INDEX_HNSW && t->indexes[i].cols[0] == col) {
            enum kl_metric metric = kl_index_hnsw(&t->indexes[i]).metric;
            if (metric == KL_METRIC_L2) {
                return "<->";
            }
            return metric == KL_METRIC_COSINE ? "<=>" : "<#>";
        }
    }
    return "<=>";
}

/* Writes the query for a full-text, vector or hybrid search, without its LIMIT clause. */
static enum kl_rc put_search(struct kl_mcp__call *c, const struct kl_table *t, struct kl_buf *sql) {
    bool by_text = c->args.text.len > 0;
    size_t col = 0;
    put_select(sql, t, false);
    if (c->args.vector.len == 0) {
        kl_buf_puts(sql, " WHERE ");
        KL_TRY(put_match(c, t, sql));
        kl_buf_puts(sql, " ORDER BY RANK() DESC");
        return KL_OK;
    }
    KL_TRY(find_embedding(c, t, &col));
    if (by_text) {
        kl_buf_puts(sql, " ORDER BY HYBRID(");
        KL_TRY(put_match(c, t, sql));
        kl_buf_puts(sql, ", ");
    } else {
        kl_buf_puts(sql, " WHERE ");
        kl_name_to_sql(kl_slice_str(t->cols[col].name), sql);
        kl_buf_puts(sql, " IS NOT NULL ORDER BY ");
    }
    kl_name_to_sql(kl_slice_str(t->cols[col].name), sql);
    kl_buf_printf(sql, " %s %s", distance_operator(t, col), by_text ? "$2)" : "$1");
    return KL_OK;
}

static void on_searched(struct kl_mcp__call *c) {
    struct kl_mcp__result *a = &c->result;
    if (a->n_rows == 0) {
        kl_mcp__note(a, "No matches. Try other words, or use query with ILIKE to match substrings.");
    } else {
        kl_mcp__note(a, "%zu row%s, best match first.", a->n_rows, a->n_rows == 1 ? "" : "s");
    }
    if (a->has_more || a->is_truncated) {
        kl_mcp__note(a, "%s; use query to read the rest.", a->has_more ? "Result truncated" : "Long values truncated");
    }
    kl_mcp__finish(c, KL_OK);
}

void kl_mcp__search(struct kl_mcp__call *c) {
    const struct kl_mcp__arguments *args = &c->args;
    struct kl_table *t = NULL;
    struct kl_buf sql = {0};
    enum kl_rc rc = args->text.len > 0 || args->vector.len > 0
                        ? find_table(c, &t)
                        : kl_fail(&c->err, KL_E_INVALID_INPUT, "search requires text, vector or both");
    if (rc == KL_OK) {
        rc = put_search(c, t, &sql);
    }
    kl_table_unref(t);
    if (rc != KL_OK) {
        kl_buf_deinit(&sql);
        kl_mcp__finish(c, rc);
        return;
    }
    kl_buf_printf(&sql, " LIMIT %lld", (long long)(args->limit >= 0 ? args->limit : SEARCH_LIMIT));

    struct kl_val params[] = {kl_val_text(args->text), kl_val_text(args->vector)};
    params[0].flags = params[1].flags = KL_VAL_UNKNOWN;
    size_t first = args->text.len > 0 ? 0 : 1, end = args->vector.len > 0 ? 2 : 1;
    c->result.cell_max = FOUND_BYTES;
    kl_mcp__execute_text(c, &sql, params + first, end - first, on_searched);
}

/* Parses CREATE INDEX, ALTER INDEX, DROP INDEX and ALTER TABLE .. ADD UNIQUE.
 *
 * An index stores its columns in ascending order with NULLs last, and can be scanned in either direction. A backward
 * scan therefore provides DESC on all columns (with NULLs first, as in PostgreSQL). If the statement requests any other
 * order, the index still uses the ascending order and a notice is returned. Expressions, WHERE, INCLUDE and unknown
 * methods are rejected with an error that names the feature. A text index stores the words in its columns. */
#include "sql/command/parse.h"
#include "text/text.h"

#define ORDER_NOTICE                                                                                                   \
    "the index is ascending with NULLs last and can be scanned in either direction; other orders require a sort"
#define UNSUPPORTED(p, feature) kl_sql__unsupported_here(p, feature, NULL)

static enum kl_rc check_role(struct kl_parser *p, const char *verb) {
    if (p->ctx->session->role >= KL_ROLE_SERVICE) {
        return KL_OK;
    }
    return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to %s an index", verb);
}

enum kl_rc kl_sql__may_index(struct kl_parser *p, struct kl_slice column, struct kl_type type, int position) {
    if (kl_type_ops(type.id)->is_key) {
        return KL_OK;
    }
    struct kl_buf name = {0};
    kl_type_sql_name(type, &name);
    enum kl_rc rc = kl_fail_at(p->err, KL_E_TYPE, position, "column \"%.*s\" of type %.*s cannot be part of an index",
        KL_FMT(column), (int)name.len, name.data);
    kl_buf_deinit(&name);
    if (type.id == KL_T_EMBEDDING) {
        kl_err_hint(p->err, "Use CREATE INDEX ON table USING hnsw (%.*s).", KL_FMT(column));
    }
    return rc;
}

static enum kl_rc push_key_column(
    struct kl_parser *p, const char *label, struct kl_key_columns *key, struct kl_slice name, int at) {
    for (size_t i = 0; i < key->n; i++) {
        if (kl_slice_eq(key->names[i], name)) {
            return kl_fail_at(
                p->err, KL_E_INVALID_SQL, at, "column \"%.*s\" appears twice in the %s", KL_FMT(name), label);
        }
    }
    if (key->n == KL_INDEX_COLS_MAX) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "%s may have at most %d columns", label, KL_INDEX_COLS_MAX);
    }
    key->names[key->n] = name;
    key->positions[key->n++] = at;
    return KL_OK;
}

enum kl_rc kl_sql__take_key(struct kl_parser *p, const char *label, struct kl_key_columns *ret) {
    *ret = (struct kl_key_columns){0};
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__take_name(p, &name));
        KL_TRY(push_key_column(p, label, ret, name, at));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

/* ---- columns of CREATE INDEX ---- */
/* Consumes optional ASC or DESC and NULLS FIRST or LAST, and sets *ret_descending for DESC. Sets a notice if neither
 * scan direction provides the requested NULL order. */
static enum kl_rc take_order(struct kl_parser *p, bool *ret_descending) {
    bool descending = kl_sql__take(p, "desc");
    if (!descending) {
        kl_sql__take(p, "asc");
    }
    bool first = kl_sql__take(p, "nulls first"), last = !first && kl_sql__take(p, "nulls last");
    *ret_descending = descending;
    if ((first && !descending) || (last && descending)) {
        p->plan->notice = ORDER_NOTICE;
    }
    return KL_OK;
}

/* Consumes and ignores an optional B-tree operator class. Strings are ordered bytewise, so every index already supports
 * pattern matching. */
static void take_operator_class(struct kl_parser *p) {
    static const char *const known[] = {"varchar_pattern_ops", "text_pattern_ops", "bpchar_pattern_ops", "text_ops",
        "varchar_ops", "bpchar_ops", "int2_ops", "int4_ops", "int8_ops", "float4_ops", "float8_ops", "numeric_ops",
        "bool_ops", "bytea_ops", "uuid_ops", "date_ops", "time_ops", "timestamp_ops", "timestamptz_ops", "inet_ops",
        "enum_ops"};
    for (size_t i = 0; i < KL_LEN(known) && !kl_sql__take(p, known[i]); i++) {
    }
}

static enum kl_rc reject_expression(struct kl_parser *p) {
    return kl_sql__unsupported_here(p, "an index on an expression",
        "Store the value in a column and index that column. A constraint can enforce it: CHECK (email = "
        "lower(email)).");
}

/* Consumes one index column with its operator class and sort order, and appends it to `key`. */
static enum kl_rc index_column(struct kl_parser *p, struct kl_key_columns *key, bool *ret_descending) {
    struct kl_slice name;
    int at = kl_sql__here(p);
    struct kl_parser before = *p;
    if (p->tok.punct == '(') {
        return reject_expression(p);
    }
    KL_TRY(kl_sql__take_name(p, &name));
    if (p->tok.punct == '(') {
        p->scan = before.scan;
        p->tok = before.tok;
        return reject_expression(p);
    }
    if (kl_sql__at_word(p, "collate")) {
        return UNSUPPORTED(p, "COLLATE in an index");
    }
    KL_TRY(push_key_column(p, "index", key, name, at));
    take_operator_class(p);
    KL_TRY(take_order(p, ret_descending));
    if (p->tok.punct != ',' && p->tok.punct != ')' && p->tok.kind == KL_TOK_WORD) {
        return UNSUPPORTED(p, "this operator class or other option of an index column");
    }
    return KL_OK;
}

/* Consumes the parenthesized column list of CREATE INDEX. Sets a notice if it mixes ascending and descending
 * columns. */
static enum kl_rc index_columns(struct kl_parser *p, struct kl_key_columns *key) {
    size_t n_descending = 0;
    *key = (struct kl_key_columns){0};
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        bool descending = false;
        if (key->n > 0 && p->tok.punct == ')') {
            break; /* a trailing comma is allowed */
        }
        KL_TRY(index_column(p, key, &descending));
        n_descending += descending;
    } while (kl_sql__take_punct(p, ','));
    KL_TRY(kl_sql__need_punct(p, ')'));
    if (n_descending > 0 && n_descending < key->n) {
        p->plan->notice = ORDER_NOTICE;
    }
    return KL_OK;
}

/* Consumes an optional USING btree or USING text, and rejects other methods. The caller handles USING hnsw. */
static enum kl_rc take_method(struct kl_parser *p, struct kl_index_def *def) {
    if (!kl_sql__take(p, "using") || kl_sql__take(p, "btree")) {
        return KL_OK;
    }
    if (kl_sql__take(p, "text")) {
        def->method = KL_INDEX_TEXT;
        def->options = KL_S("english");
        return def->unique ? UNSUPPORTED(p, "a UNIQUE text index") : KL_OK;
    }
    if (kl_sql__at_word(p, "ivfflat")) {
        return kl_sql__unsupported_here(p, "this index method", "Use USING hnsw (column vector_cosine_ops).");
    }
    return p->tok.kind == KL_TOK_WORD || p->tok.kind == KL_TOK_IDENT
               ? kl_sql__unsupported_here(p, "an index method other than btree, hnsw and text",
                     "Omit USING, or specify USING text for searches with @@.")
               : kl_sql__syntax_error(p);
}

/* ---- CREATE ---- */
enum kl_rc kl_sql__plan_index(
    struct kl_parser *p, struct kl_table *t, const struct kl_key_columns *key, struct kl_index_def def) {
    struct kl_slice *cols = KL_ARENA_ARRAY(p->arena, struct kl_slice, KL_INDEX_COLS_MAX);
    struct kl_index_def *ret = KL_ARENA_NEW(p->arena, struct kl_index_def);
    if (!cols || !ret) {
        return kl_sql__no_memory(p->err);
    }
    for (size_t i = 0; i < key->n; i++) {
        int col = kl_sql__column(t, key->names[i]);
        if (col == KL_COL_NONE) {
            return kl_sql__no_column(t, KL_S(""), key->names[i], key->positions[i], p->err);
        }
        if (col < 0) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, key->positions[i],
                "system column \"%.*s\" cannot be part of an index", KL_FMT(key->names[i]));
        }
        if (def.method != KL_INDEX_HNSW || t->cols[col].type.id != KL_T_EMBEDDING) {
            KL_TRY(kl_sql__may_index(p, key->names[i], t->cols[col].type, key->positions[i]));
        }
        cols[i] = key->names[i];
    }
    *ret = def;
    ret->cols = cols;
    ret->n_cols = key->n;
    p->plan->index = ret;
    kl_sql__start_plan(p, KL_PLAN_CREATE_INDEX);
    kl_sql__plan_set_table(p->plan, t);
    return def.name.len > 0 ? kl_name_check("index", def.name, p->err) : KL_OK;
}

static enum kl_rc check_indexable(struct kl_parser *p, const struct kl_table *t, int at) {
    KL_TRY(kl_sql__may_alter(p, t));
    KL_TRY(kl_sql__need_table(p, t, at));
    if (t->type != KL_TABLE_STREAM) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_UNSUPPORTED, at,
        "indexes are not supported for STREAM tables, whose rows are accessed only in time order");
}

/* Consumes the optional WITH (language = 'german') clause of a text index. */
static enum kl_rc text_options(struct kl_parser *p, struct kl_index_def *def) {
    int language, at;
    if (!kl_sql__take(p, "with")) {
        return KL_OK;
    }
    KL_TRY(kl_sql__need_punct(p, '('));
    if (!kl_sql__take(p, "language")) {
        return UNSUPPORTED(p, "an option of a text index other than language");
    }
    KL_TRY(kl_sql__need_op(p, "="));
    at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &def->options));
    if (kl_text_language(def->options, &language, p->err) != KL_OK) {
        p->err->position = at;
        return KL_E_EXEC;
    }
    def->options = kl_slice_str(kl_text_language_name(language));
    return kl_sql__need_punct(p, ')');
}

/* Consumes the clauses after the column list up to the end of the statement, and rejects the unsupported ones. */
static enum kl_rc take_trailing_clauses(struct kl_parser *p, struct kl_index_def *def) {
    static const struct {
        const char *words, *feature, *hint;
    } rejected[] = {{"include", "INCLUDE", "Add the columns to the index key instead."},
        {"where", "a partial index (WHERE)", "Omit the WHERE clause."}, {"with", "WITH in CREATE INDEX", NULL},
        {"tablespace", "TABLESPACE", NULL}, {"nulls not distinct", "NULLS NOT DISTINCT", NULL}};
    if (def->method == KL_INDEX_TEXT) {
        KL_TRY(text_options(p, def));
    }
    kl_sql__take(p, "nulls distinct");
    struct kl_parser with = *p;
    if (kl_sql__take(&with, "with") && kl_sql__take_punct(&with, '(') &&
        kl_sql__take_storage_parameter(&with) == KL_OK && kl_sql__take_punct(&with, ')')) {
        *p = with;
    }
    for (size_t i = 0; i < KL_LEN(rejected); i++) {
        struct kl_parser ahead = *p;
        if (kl_sql__take(&ahead, rejected[i].words)) {
            return kl_sql__unsupported_here(p, rejected[i].feature, rejected[i].hint);
        }
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_create_index(struct kl_parser *p, bool unique) {
    struct kl_table_name name;
    struct kl_key_columns key;
    struct kl_index_def def = {.unique = unique};
    struct kl_table *t;
    KL_TRY(check_role(p, "create"));
    kl_sql__take(p, "concurrently"); /* CONCURRENTLY has no effect, because building an index never blocks writes */
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    if (!kl_sql__at_word(p, "on") || p->plan->if_not_exists) {
        KL_TRY(kl_sql__reject_keyword(p));
        KL_TRY(kl_sql__take_spelled_name(p, &def.name));
        if (p->tok.punct == '.') {
            enum kl_rc rc = kl_sql__syntax_error(p);
            kl_err_hint(p->err, "An index is always created in the namespace of its table.");
            return rc;
        }
    }
    KL_TRY(kl_sql__need(p, "on"));
    kl_sql__take(p, "only");
    KL_TRY(kl_sql__take_table(p, &name));
    if (kl_sql__take(p, "using hnsw")) {
        KL_TRY(kl_sql__take_hnsw(p, &key, &def));
    } else {
        KL_TRY(take_method(p, &def));
        KL_TRY(index_columns(p, &key));
    }
    KL_TRY(take_trailing_clauses(p, &def));
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(check_indexable(p, t, name.position));
    KL_TRY(kl_sql__plan_index(p, t, &key, def));
    return kl_sql__table_label(p, &name, &p->plan->name);
}

enum kl_rc kl_sql__add_unique(struct kl_parser *p, struct kl_table *t, struct kl_slice name) {
    struct kl_key_columns key;
    int at = kl_sql__here(p);
    if (kl_sql__at_word(p, "nulls") && !kl_sql__take(p, "nulls distinct")) {
        return UNSUPPORTED(p, "UNIQUE NULLS NOT DISTINCT");
    }
    KL_TRY(kl_sql__take_key(p, "UNIQUE", &key));
    KL_TRY(kl_sql__constraint_tail(p));
    KL_TRY(check_indexable(p, t, at));
    return kl_sql__plan_index(p, t, &key, (struct kl_index_def){.name = name, .unique = true, .constraint = true});
}

/* ---- ALTER INDEX .. RENAME TO ---- */
static struct kl_table *table_of_index(const struct kl_cat *cat, const struct kl_table_name *name) {
    struct kl_table *t;
    if (kl_cat_index(cat, name->ns, name->name, &t)) {
        return t;
    }
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        t = kl_cat_table_at(cat, i);
        if (t->n_pk > 0 && kl_slice_eq_str(name->ns, t->ns) && kl_slice_ieq_str(name->name, t->pk_name)) {
            return t;
        }
    }
    return NULL;
}

enum kl_rc kl_sql__parse_alter_index(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_alter *a = KL_ARENA_NEW(p->arena, struct kl_alter);
    if (!a) {
        return kl_sql__no_memory(p->err);
    }
    KL_TRY(check_role(p, "alter"));
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    bool if_exists = kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_table(p, &name));
    if (!kl_sql__take(p, "rename to")) {
        return kl_sql__unsupported_here(p, "this form of ALTER INDEX", "Only RENAME TO is supported.");
    }
    KL_TRY(kl_sql__take_spelled_name(p, &a->new_name));
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    struct kl_table *t = table_of_index(p->ctx->cat, &name);
    if (!t) {
        if (if_exists) {
            return KL_OK;
        }
        return kl_fail_at(p->err, KL_E_NOT_FOUND, name.position, "index \"%.*s.%.*s\" does not exist", KL_FMT(name.ns),
            KL_FMT(name.name));
    }
    a->op = KL_ALTER_RENAME_CONSTRAINT;
    a->column = name.name;
    p->plan->alter = a;
    kl_sql__plan_set_table(p->plan, t);
    return kl_sql__may_alter(p, t);
}

/* ---- DROP ---- */
enum kl_rc kl_sql__parse_drop_index(struct kl_parser *p) {
    struct kl_table_name name;
    KL_TRY(check_role(p, "drop"));
    kl_sql__take(p, "concurrently");
    KL_TRY(kl_sql__take_drop_target(p, KL_PLAN_DROP_INDEX, "DROP INDEX of several indexes", &name));
    struct kl_table *t = NULL;
    const struct kl_index *index = kl_cat_index(p->ctx->cat, name.ns, name.name, &t);
    if (!index) {
        if (p->plan->if_exists) {
            return KL_OK;
        }
        return kl_fail_at(p->err, KL_E_NOT_FOUND, name.position, "index \"%.*s.%.*s\" does not exist", KL_FMT(name.ns),
            KL_FMT(name.name));
    }
    KL_TRY(kl_sql__may_alter(p, t));
    if (index->constraint) {
        enum kl_rc rc = kl_fail_at(p->err, KL_E_EXEC, name.position,
            "cannot drop index \"%s\": it enforces a UNIQUE constraint of table \"%.*s\"", index->name,
            KL_FMT(t->qualified));
        kl_err_hint(p->err, "Use ALTER TABLE %.*s DROP CONSTRAINT %s instead.", KL_FMT(t->qualified), index->name);
        return rc;
    }
    p->plan->index_id = index->id;
    kl_sql__plan_set_table(p->plan, t);
    return KL_OK;
}

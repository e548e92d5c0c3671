/* Parses the clauses of CREATE INDEX after the table's name into a declaration (catalog/index.h), and chooses the index
 * that implements it:
 *
 *     btree, hash                        a B-tree
 *     hnsw, ivfflat on a column          a vector index over all rows
 *     text; gin, gist on to_tsvector()   a text index over all rows
 *     gin, gist with an extractor        a GIN index over all rows (sql/plan/gin.h)
 *     anything else                      none; the index is only recorded, with a notice
 *
 * A B-tree is always ascending with NULLs last, and can be scanned in either direction. Strings are ordered bytewise,
 * so operator classes and the supported collations do not change it. */
#include "sql/bind/table_expressions.h"
#include "sql/command/parse.h"
#include "sql/depend/session_text.h"
#include "sql/expr/node.h"
#include "sql/plan/gin.h"

#include <ctype.h>

#define UNSUPPORTED(p, feature) kl_sql__unsupported_here(p, feature, NULL)
#define WITH_BYTES_MAX 256

struct clauses {
    const struct kl_table *table;
    struct kl_index_declaration *declared;
    struct kl_index_def def;
    struct kl_key_columns key;
    const struct kl_expr *expr; /* the last expression of the key, or NULL */
    struct kl_hnsw hnsw;
    bool has_unsortable; /* the key has a part that PostgreSQL's B-trees can store, but ours cannot */
    bool lacks_terms;    /* the key has a part that a GIN index cannot store */
};

static bool is_vector_method(enum kl_access_method m) { return m == KL_USING_HNSW || m == KL_USING_IVFFLAT; }

/* Consumes the optional USING clause. */
static enum kl_rc take_method(struct kl_parser *p, struct clauses *c) {
    struct kl_slice name;
    enum kl_access_method m = 0;
    if (!kl_sql__take(p, "using")) {
        return KL_OK;
    }
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_name(p, &name));
    while (m < KL_ACCESS_METHODS && !kl_slice_eq_str(name, kl_access_method_names[m])) {
        m++;
    }
    if (m == KL_ACCESS_METHODS) {
        kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "index method \"%.*s\" is not available", KL_FMT(name));
        kl_err_hint(p->err, "Use btree, hash, text, gin, gist, brin, hnsw or ivfflat.");
        return KL_E_UNSUPPORTED;
    }
    if (c->def.unique && m != KL_USING_BTREE) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "a UNIQUE %.*s index is not available", KL_FMT(name));
    }
    c->declared->method = m;
    return KL_OK;
}

/* ---- the key ---- */

static enum kl_rc take_column(struct kl_parser *p, const struct kl_table *t, int at, const struct kl_column **ret) {
    struct kl_slice name;
    KL_TRY(kl_sql__take_name(p, &name));
    int col = kl_sql__column(t, name);
    if (col == KL_COL_NONE) {
        return kl_sql__no_column(t, KL_S(""), name, at, p->err);
    }
    if (col < 0) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, at, "system column \"%.*s\" cannot be part of an index", KL_FMT(name));
    }
    *ret = &t->cols[col];
    return KL_OK;
}

/* Consumes a column, a function call or an expression in parentheses into *part, and returns its type. */
static enum kl_rc take_value(struct kl_parser *p, struct clauses *c, struct kl_index_part *part, struct kl_type *ret) {
    const char *from = p->tok.text.ptr, *sql;
    struct kl_slice name = KL_SLICE_NONE, ignored;
    int at = kl_sql__here(p);
    for (bool more = p->tok.punct != '('; more; more = kl_sql__take_punct(p, '.')) {
        KL_TRY(kl_sql__take_name(p, &name));
    }
    struct kl_parser in = *p;
    if (kl_sql__take_punct(&in, '(') && kl_sql__take_punct(&in, ')')) {
        *p = in;
    } else if (p->tok.punct == '(') {
        KL_TRY(kl_sql__take_parens(p, &ignored));
    }
    KL_TRY(kl_sql__stored_expression(
        p, kl_slice_str(c->table->name), kl_slice(from, (size_t)(p->tok.text.ptr - from)), &sql));

    kl_sql__parser_init(&in, p->ctx, kl_slice_str(sql), NULL);
    in.arena = p->arena;
    struct kl_parser start = in;
    bool is_name = (in.tok.kind == KL_TOK_WORD || in.tok.kind == KL_TOK_IDENT) && !kl_sql__at_word(&in, "not") &&
                   !kl_sql__at_word(&in, "true") && kl_sql__take_name(&in, &name) == KL_OK;
    if (is_name && in.tok.kind == KL_TOK_END) {
        const struct kl_column *column = c->table->cols;
        start.err = p->err;
        KL_TRY(take_column(&start, c->table, at, &column));
        part->name = column->name;
        *ret = column->type;
        c->has_unsortable |= kl_type_is_jsonb(column->type) || kl_operand_of(*ret) == KL_OPERAND_ARRAY;
        return KL_OK;
    }
    bool is_call =
        is_name && in.tok.punct == '(' && kl_sql__take_parens(&in, &ignored) == KL_OK && in.tok.kind == KL_TOK_END;
    struct kl_expr *e;
    const struct kl_definition definition = {.kind = KL_DEFINITION_INDEX, .table = c->table};
    KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &sql, p->err));
    KL_TRY(kl_sql_bind_immutable(c->table, sql, KL_STORED_KEY, p->arena, &e, p->err));
    part->name = is_call ? kl_arena_dup(p->arena, name).ptr : "expr";
    part->expr = is_call ? sql : kl_arena_printf(p->arena, "(%s)", sql);
    c->expr = e;
    c->has_unsortable |= !kl_sql_is_key_type(e->type);
    *ret = e->type;
    return part->name && part->expr ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes the name of a collation or operator class, and skips its schema. */
static enum kl_rc take_qualified(struct kl_parser *p, struct kl_slice *ret) {
    KL_TRY(kl_sql__take_name(p, ret));
    return kl_sql__take_punct(p, '.') ? kl_sql__take_name(p, ret) : KL_OK;
}

static enum kl_rc take_collation(struct kl_parser *p, struct kl_index_part *part) {
    struct kl_slice name;
    KL_TRY(take_qualified(p, &name));
    for (; part->collation < KL_COLLATIONS; part->collation++) {
        if (kl_slice_ieq_str(name, kl_collation_names[part->collation])) {
            return KL_OK;
        }
    }
    return kl_sql__unsupported_here(p, "this COLLATE clause", "Use the collation \"default\", \"C\" or \"POSIX\".");
}

/* Consumes an optional operator class, and checks that it or the method's default accepts the type. */
static enum kl_rc take_operator_class(
    struct kl_parser *p, enum kl_access_method method, struct kl_type type, struct kl_index_part *part) {
    static const char *const defaults[] = {"", "text_ops", "varchar_ops", "bpchar_ops", "int2_ops", "int4_ops",
        "int8_ops", "float4_ops", "float8_ops", "numeric_ops", "bool_ops", "bytea_ops", "uuid_ops", "date_ops",
        "time_ops", "timestamp_ops", "timestamptz_ops", "inet_ops", "enum_ops", "jsonb_ops", "array_ops"};
    struct kl_slice name = KL_S("");
    int at = kl_sql__here(p);
    if ((p->tok.kind == KL_TOK_WORD || p->tok.kind == KL_TOK_IDENT) && !kl_sql__at_word(p, "asc") &&
        !kl_sql__at_word(p, "desc") && !kl_sql__at_word(p, "nulls")) {
        KL_TRY(take_qualified(p, &name));
    }
    /* Without a name, a vector index gets its method's first class. The catalog checks the type of its column. */
    bool is_vector = is_vector_method(method);
    for (uint8_t i = 1; i < KL_OPERATOR_CLASSES; i++) {
        const struct kl_operator_class *k = &kl_operator_classes[i];
        if (k->method == method && (k->operand == kl_operand_of(type) || (is_vector && !part->expr)) &&
            (name.len > 0 ? kl_slice_eq_str(name, k->name) : k->is_default || is_vector)) {
            part->operator_class = i;
            return KL_OK;
        }
    }
    for (size_t i = 0; !is_vector && method != KL_USING_GIN && method != KL_USING_GIST && i < KL_LEN(defaults); i++) {
        if (kl_slice_eq_str(name, defaults[i])) {
            return KL_OK;
        }
    }
    kl_fail_state_at(p->err, KL_E_UNSUPPORTED, KL_STATE_UNDEFINED_OBJECT, at,
        "data type %s has no %.*s operator class for access method \"%s\"", kl_type_ops(type.id)->name,
        KL_FMT(name.len > 0 ? name : KL_S("default")), kl_access_method_names[method]);
    if (is_vector) {
        kl_err_hint(p->err, "Use vector_cosine_ops for <=>, vector_l2_ops for <-> or vector_ip_ops for <#>.");
    } else if (type.id == KL_T_TEXT && name.len == 0) {
        kl_err_hint(p->err, "Specify USING text for searches with @@.");
    }
    return KL_E_UNSUPPORTED;
}

/* Consumes one part of the key with its collation, operator class and sort order. */
static enum kl_rc take_key_part(struct kl_parser *p, struct clauses *c) {
    struct kl_index_declaration *d = c->declared;
    struct kl_index_part *part = &d->parts[d->n_keys];
    struct kl_type type = {0};
    int at = kl_sql__here(p);
    if (d->n_keys == KL_INDEX_COLS_MAX) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "index may have at most %d columns", KL_INDEX_COLS_MAX);
    }
    if (d->n_keys > 0 && is_vector_method(d->method)) {
        return UNSUPPORTED(p, "a vector index on several columns");
    }
    KL_TRY(take_value(p, c, part, &type));
    for (size_t i = 0; !part->expr && i < d->n_keys; i++) {
        if (d->parts[i].name == part->name) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "column \"%s\" appears twice in the index", part->name);
        }
    }
    if (kl_sql__take(p, "collate")) {
        KL_TRY(take_collation(p, part));
    }
    KL_TRY(take_operator_class(p, d->method, type, part));
    c->lacks_terms |= kl_gin_extractor_of(part) == NULL;
    bool descending = !kl_sql__take(p, "asc") && kl_sql__take(p, "desc");
    bool nulls_first = kl_sql__take(p, "nulls first") || (!kl_sql__take(p, "nulls last") && descending);
    part->order = (descending ? KL_INDEX_DESC : 0) | (nulls_first ? KL_INDEX_NULLS_FIRST : 0);
    if (descending != nulls_first || part->order != d->parts[0].order) {
        p->plan->notice = "the index is ascending with NULLs last and can be scanned in either direction; other orders "
                          "require a sort";
    }
    c->key.names[d->n_keys] = part->expr ? KL_SLICE_NONE : kl_slice_str(part->name);
    c->key.positions[d->n_keys] = at;
    c->key.n = d->n_parts = ++d->n_keys;
    return KL_OK;
}

/* ---- INCLUDE and WITH ---- */

static enum kl_rc take_included(struct kl_parser *p, struct clauses *c) {
    const struct kl_column *column = c->table->cols;
    if (c->declared->n_parts == KL_INDEX_PARTS_MAX) {
        return kl_fail(
            p->err, KL_E_INVALID_SQL, "an index may have at most %d columns with INCLUDE", KL_INDEX_PARTS_MAX);
    }
    KL_TRY(take_column(p, c->table, kl_sql__here(p), &column));
    c->declared->parts[c->declared->n_parts++].name = column->name;
    return KL_OK;
}

/* Consumes the option language = 'german' of a text index. */
static enum kl_rc take_language(struct kl_parser *p, struct clauses *c) {
    int language;
    if (!kl_sql__take_identifier(p, "language")) {
        return UNSUPPORTED(p, "an option of a text index other than language");
    }
    KL_TRY(kl_sql__need_op(p, "="));
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &c->def.options));
    if (kl_text_language(c->def.options, &language, p->err) != KL_OK) {
        p->err->position = at;
        return KL_E_EXEC;
    }
    c->def.options = kl_slice_str(kl_text_language_name(language));
    return KL_OK;
}

/* Consumes and records a storage parameter. Only those of hnsw have an effect. */
static enum kl_rc take_parameter(struct kl_parser *p, struct clauses *c) {
    static const char *const known[KL_ACCESS_METHODS][2] = {[KL_USING_BTREE] = {"fillfactor", "deduplicate_items"},
        [KL_USING_HNSW] = {"m", "ef_construction"},
        [KL_USING_HASH] = {"fillfactor", "fillfactor"},
        [KL_USING_GIN] = {"fastupdate", "gin_pending_list_limit"},
        [KL_USING_GIST] = {"fillfactor", "buffering"},
        [KL_USING_BRIN] = {"pages_per_range", "autosummarize"},
        [KL_USING_IVFFLAT] = {"lists", "lists"}};
    struct kl_index_declaration *d = c->declared;
    struct kl_slice name, value;
    if (d->method == KL_USING_HNSW) {
        struct kl_parser ahead = *p;
        KL_TRY(kl_sql__take_hnsw_option(&ahead, &c->hnsw));
    } else if (!kl_sql__at_identifier(p, known[d->method][0]) && !kl_sql__at_identifier(p, known[d->method][1])) {
        return UNSUPPORTED(p, "this parameter in the WITH clause of an index");
    } else {
        p->plan->notice = "storage parameters such as fillfactor and lists are recorded, but have no effect";
    }
    KL_TRY(kl_sql__take_name(p, &name));
    KL_TRY(kl_sql__need_op(p, "="));
    value = kl_sql__tok_body(&p->tok);
    bool is_valid = value.len > 0 && value.len + (d->with ? strlen(d->with) : 0) < WITH_BYTES_MAX;
    for (size_t i = 0; is_valid && i < value.len; i++) {
        is_valid = isalnum((unsigned char)value.ptr[i]);
    }
    if (!is_valid) {
        return kl_sql__syntax_error(p);
    }
    kl_sql__advance(p);
    d->with = kl_arena_printf(
        p->arena, "%s%s%.*s=%.*s", d->with ? d->with : "", d->with ? "," : "", KL_FMT(name), KL_FMT(value));
    return d->with ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes a list in parentheses, which may end with a comma. */
static enum kl_rc take_list(
    struct kl_parser *p, struct clauses *c, enum kl_rc (*take_item)(struct kl_parser *, struct clauses *)) {
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        KL_TRY(take_item(p, c));
    } while (kl_sql__take_punct(p, ',') && p->tok.punct != ')');
    return kl_sql__need_punct(p, ')');
}

/* ---- the implementation ---- */

/* Adds the columns that e reads to the key. Returns false if there are too many, or if one is not a string. */
static bool add_text_columns(struct clauses *c, const struct kl_expr *e) {
    bool ok = true;
    for (uint32_t i = 0; ok && i < e->n_args; i++) {
        ok = add_text_columns(c, e->args[i]);
    }
    if (e->kind != KL_EXPR_KIND_SLOT) {
        return ok;
    }
    const char *name = c->table->cols[e->index].name;
    for (size_t i = 0; i < c->key.n; i++) {
        if (c->key.names[i].ptr == name) {
            return true;
        }
    }
    if (e->type.id != KL_T_TEXT || c->key.n == KL_INDEX_COLS_MAX) {
        return false;
    }
    c->key.names[c->key.n++] = kl_slice_str(name);
    return true;
}

/* Defines a text index on the columns in to_tsvector('language', ...). Returns false for any other key. */
static bool define_text_index(struct clauses *c) {
    const struct kl_expr *e = c->expr;
    int language;
    c->key.n = 0;
    if (!e || e->kind != KL_EXPR_KIND_CALL || strcmp(e->func->name, "to_tsvector") != 0 || e->n_args != 2 ||
        !kl_expr__is_const(e->args[0]) || e->args[0]->value.null ||
        kl_text_language(kl_val_slice(&e->args[0]->value), &language, NULL) != KL_OK ||
        !add_text_columns(c, e->args[1]) || c->key.n == 0) {
        return false;
    }
    c->def.method = KL_INDEX_TEXT;
    c->def.options = kl_slice_str(kl_text_language_name(language));
    return true;
}

/* Sets the method, options and columns of the index that implements the declaration. */
static enum kl_rc choose_method(struct kl_parser *p, struct clauses *c) {
    const struct kl_index_declaration *d = c->declared;
    if (d->nulls_not_distinct && d->method != KL_USING_BTREE) {
        return UNSUPPORTED(p, "NULLS NOT DISTINCT with a method other than btree");
    }
    if (d->method == KL_USING_TEXT) {
        c->def.method = KL_INDEX_TEXT;
        c->def.options = c->def.options.len > 0 ? c->def.options : KL_S("english");
        bool is_plain = !c->expr && !d->predicate && d->n_parts == d->n_keys;
        return is_plain ? KL_OK : UNSUPPORTED(p, "a text index with an expression, INCLUDE or WHERE");
    }
    if (is_vector_method(d->method) && !c->expr) {
        c->hnsw.metric = kl_operator_classes[d->parts[0].operator_class].metric;
        return kl_sql__set_hnsw(p, &c->def, c->hnsw);
    }
    if (c->def.unique && c->has_unsortable) {
        if (c->expr != NULL && c->expr->type.pg == KL_PG_BPCHAR) {
            KL_TRY(kl_sql__may_index(p, KL_S("expr"), c->expr->type, 0));
        }
        kl_fail(p->err, KL_E_TYPE, "a value of this type cannot be part of an index that is UNIQUE");
        kl_err_hint(p->err, "Cast the value to TEXT, or to a DECIMAL with a precision.");
        return KL_E_TYPE;
    }
    if ((d->method == KL_USING_BTREE || d->method == KL_USING_HASH) && !c->has_unsortable) {
        return KL_OK;
    }

    /* A text index is preferred for a single to_tsvector(), because it serves more forms of conditions. */
    const struct kl_key_columns key = c->key;
    bool is_inverted = d->method != KL_USING_BTREE && d->method != KL_USING_HASH;
    if (is_inverted && (d->n_keys == 1 || c->lacks_terms) && define_text_index(c)) {
        return KL_OK;
    }
    if (!c->lacks_terms) {
        c->def.method = KL_INDEX_TEXT;
        c->def.options = KL_S(KL_GIN_OPTION);
        c->key = key;
        return KL_OK;
    }
    c->def.method = KL_INDEX_NONE;
    c->key.n = 0;
    p->plan->notice = "this kind of index is only recorded in the catalog; queries will scan the rows";
    return KL_OK;
}

/* Returns true if the declaration must be stored, because the columns and the method do not describe the index. */
static bool needs_declaration(const struct clauses *c) {
    const struct kl_index_declaration *d = c->declared;
    if (c->expr || d->predicate || d->n_parts > d->n_keys || d->method > KL_USING_HNSW || c->has_unsortable ||
        d->nulls_not_distinct) {
        return true;
    }
    if (d->method == KL_USING_TEXT) {
        return false;
    }
    if (d->method == KL_USING_HNSW) {
        return true; /* PostgreSQL's tools expect only the parameters that they set */
    }
    bool has_options = d->with != NULL;
    for (size_t i = 0; i < d->n_keys; i++) {
        has_options |= d->parts[i].order || d->parts[i].collation || d->parts[i].operator_class;
    }
    return has_options;
}

enum kl_rc kl_sql__take_index_clauses(struct kl_parser *p, struct kl_table *t, struct kl_index_def def) {
    struct kl_index_declaration *d = KL_ARENA_NEW(p->arena, struct kl_index_declaration);
    struct clauses c = {.table = t, .declared = d, .def = def};
    KL_TRY_ALLOC(d, p->err);
    KL_TRY(take_method(p, &c));
    KL_TRY(take_list(p, &c, take_key_part));
    if (kl_sql__take(p, "include")) {
        KL_TRY(take_list(p, &c, take_included));
    }
    d->nulls_not_distinct = kl_sql__take_null_treatment(p);
    if (kl_sql__take(p, "with")) {
        KL_TRY(take_list(p, &c, d->method == KL_USING_TEXT ? take_language : take_parameter));
    }
    if (kl_sql__at_word(p, "tablespace") && !kl_sql__take(p, "tablespace pg_default")) {
        return UNSUPPORTED(p, "TABLESPACE");
    }
    if (kl_sql__take(p, "where")) {
        struct kl_slice sql;
        struct kl_expr *e;
        KL_TRY(kl_sql__take_expression(p, &sql));
        KL_TRY(kl_sql__stored_expression(p, kl_slice_str(t->name), sql, &d->predicate));
        const struct kl_definition definition = {.kind = KL_DEFINITION_INDEX, .table = t, .part = KL_PART_PREDICATE};
        KL_TRY(kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, &d->predicate, p->err));
        KL_TRY(kl_sql_bind_immutable(t, d->predicate, KL_STORED_PREDICATE, p->arena, &e, p->err));
    }
    KL_TRY(kl_sql__need_end(p));
    KL_TRY(choose_method(p, &c));
    c.def.declared = needs_declaration(&c) ? d : NULL;
    return kl_sql__plan_index(p, t, &c.key, c.def);
}

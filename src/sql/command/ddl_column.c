/* Parses one column definition of CREATE TABLE or ADD COLUMN: the name, the type, and then constraints in any order.
 * Features that would need enforcement but are not implemented are rejected rather than
 * ignored. */
#include "catalog/default_digits.h"
#include "catalog/domain.h"
#include "sql/bind/postgres_rules.h"
#include "sql/command/parse.h"
#include "types/array.h"
#include "types/pg_type.h"
#include "types/wide_decimal.h"

/* ---- types ---- */
/* Skips the parenthesized modifiers after a type name, if there are any. */
static enum kl_rc skip_type_modifiers(struct kl_parser *p) {
    if (p->tok.punct != '(') {
        return KL_OK;
    }
    for (size_t depth = 0;; kl_sql__advance(p)) {
        if (p->tok.kind == KL_TOK_END || p->tok.kind == KL_TOK_BAD) {
            return kl_sql__syntax_error(p);
        }
        depth += p->tok.punct == '(';
        depth -= p->tok.punct == ')';
        if (depth == 0) {
            kl_sql__advance(p);
            return KL_OK;
        }
    }
}

/* Consumes the next words of a type name that starts with `first`. Returns false if there are none. */
static bool take_type_word(struct kl_parser *p, struct kl_slice first) {
    static const char *const others[] = {"precision", "varying", "with time zone", "without time zone", NULL};
    static const char *const fields[] = {"year", "month", "day", "hour", "minute", "second", "to", NULL};
    for (const char *const *word = kl_slice_ieq_str(first, "interval") ? fields : others; *word != NULL; word++) {
        if (kl_sql__take(p, *word)) {
            return true;
        }
    }
    return false;
}

static bool is_one_of(struct kl_slice word, const char *const *names) {
    while (*names && !kl_slice_ieq_str(word, *names)) {
        names++;
    }
    return *names != NULL;
}

/* Recognizes a DECIMAL or NUMERIC with more than 38 digits, such as Prisma's default DECIMAL(65,30). If `ahead` is at
 * such a type, stores it in *ret, sets a notice and returns true. */
static bool is_wide_decimal(struct kl_parser ahead, struct kl_type *ret) {
    int64_t precision, scale = 0;
    ahead.err = NULL;
    if ((!kl_sql__take(&ahead, "decimal") && !kl_sql__take_identifier(&ahead, "numeric")) ||
        !kl_sql__take_punct(&ahead, '(') || kl_sql__take_count(&ahead, "", 39, 1000, &precision) != KL_OK ||
        (kl_sql__take_punct(&ahead, ',') && kl_sql__take_count(&ahead, "", 0, precision, &scale) != KL_OK)) {
        return false;
    }
    *ret = kl_decimal_wide(kl_decimal_modifier(precision, scale));
    ahead.plan->notice = "DECIMAL precision is reduced to 38 significant digits";
    return true;
}

/* Consumes the schema and the dot if the qualified name of a built-in type or of an extension's type is next, and
 * returns whether it was. */
static bool take_type_schema(struct kl_parser *p) {
    static const char *const types[] = {
        "vector", "halfvec", "sparsevec", "citext", "hstore", "ltree", "geometry", "geography", NULL};
    struct kl_parser ahead = *p;
    bool is_builtin = kl_sql__take_identifier(&ahead, "pg_catalog");
    if (!is_builtin && !kl_sql__take_identifier(&ahead, "public") && !kl_sql__take_identifier(&ahead, "extensions")) {
        return false;
    }
    if (!kl_sql__take_punct(&ahead, '.') || (!is_builtin && !is_one_of(kl_sql__tok_body(&ahead.tok), types))) {
        return false;
    }
    *p = ahead;
    return true;
}

/* Fails if the quoted or qualified name of a type is one that only keywords can spell, or includes its modifiers. */
static enum kl_rc reject_type_keyword(struct kl_parser *p, struct kl_slice name) {
    static const char *const keywords[] = {"smallint", "int", "integer", "bigint", "real", "float", "dec", "decimal",
        "boolean", "character", "nchar", NULL};
    if (kl_slice_eq_str(name, "char")) {
        return kl_sql__unsupported_here(p, "a column of the one-byte type \"char\"", "Use CHAR(1), without quotes.");
    }
    if (!is_one_of(name, keywords) && memchr(name.ptr, ' ', name.len) == NULL &&
        memchr(name.ptr, '(', name.len) == NULL) {
        return KL_OK;
    }
    kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_UNDEFINED_OBJECT, kl_sql__here(p),
        "type \"%.*s\" does not exist", KL_FMT(name));
    kl_err_hint(p->err, "Write this type without quotes and without a schema.");
    return KL_E_INVALID_SQL;
}

/* Parses the built-in type whose tokens start at `from`, and end before the current token of p. */
static enum kl_rc parse_type_tokens(struct kl_parser *p, struct kl_parser from, struct kl_type *ret) {
    kl_auto_buf name = {0};
    int at = kl_sql__here(&from);
    for (const char *end = NULL; from.tok.text.ptr < p->tok.text.ptr; kl_sql__advance(&from)) {
        kl_buf_puts(&name, end != NULL && end < from.tok.text.ptr ? " " : "");
        kl_buf_slice(&name, end == NULL ? kl_sql__tok_body(&from.tok) : from.tok.text);
        end = from.tok.text.ptr + from.tok.text.len;
    }
    enum kl_rc rc = name.failed ? kl_fail_memory(p->err) : kl_type_parse(kl_buf_view(&name), ret, p->err);
    if (rc != KL_OK && p->err != NULL) {
        p->err->position = at;
    }
    return rc;
}

/* Consumes a type name and its modifiers, up to any array brackets. */
static enum kl_rc take_scalar_type(struct kl_parser *p, struct kl_type *ret, bool *ret_serial) {
    const struct kl_user_type *e;
    KL_TRY(kl_sql__take_domain(p, &e));
    if (e != NULL) {
        return kl_fail(p->err, KL_E_UNSUPPORTED, "domain %s is not supported here", e->name);
    }
    KL_TRY(kl_sql__take_enum(p, &e));
    if (e) {
        *ret = KL_TYPE(TEXT);
        ret->labels = e;
        *ret_serial = false;
        return KL_OK;
    }
    bool is_keyword = !take_type_schema(p) && p->tok.kind == KL_TOK_WORD;
    const struct kl_parser start = *p;
    if (p->tok.kind != KL_TOK_WORD && p->tok.kind != KL_TOK_IDENT) {
        return kl_sql__syntax_error(p);
    }
    struct kl_slice first = kl_sql__tok_body(&p->tok);
    KL_TRY(is_keyword ? KL_OK : reject_type_keyword(p, first));
    if (!kl_sql__take(p, "national") || p->tok.kind == KL_TOK_WORD) {
        kl_sql__advance(p);
    }
    bool has_modifiers = p->tok.punct == '(', with_zone = false;
    do {
        KL_TRY(skip_type_modifiers(p));
        with_zone |= kl_sql__at_word(p, "with");
    } while (is_keyword && take_type_word(p, first));
    *ret_serial = false;
    if (is_wide_decimal(start, ret)) {
        return KL_OK;
    }
    KL_TRY(parse_type_tokens(p, start, ret));

    static const char *const small[] = {"smallserial", "serial2", NULL}, *const plain[] = {"serial", "serial4", NULL},
                             *const big[] = {"bigserial", "serial8", NULL};
    if (is_one_of(first, small)) {
        *ret = KL_TYPE(SMALLINT);
    } else if (is_one_of(first, plain)) {
        *ret = KL_TYPE(INT);
    }
    *ret_serial = is_one_of(first, small) || is_one_of(first, plain) || is_one_of(first, big);
    if (ret->id == KL_T_TIMESTAMP && with_zone) {
        ret->id = KL_T_DATETIME;
    }
    if (kl_slice_ieq_str(first, "float") && !has_modifiers) {
        *ret = KL_TYPE(DOUBLE);
    }
    if (ret->id == KL_T_DECIMAL && !has_modifiers) {
        *ret = KL_TYPE_NUMERIC;
    }
    if (ret->id == KL_T_DECIMAL && ret->precision > 0) {
        ret->modifier = kl_decimal_modifier(ret->precision, ret->scale);
    }
    return KL_OK;
}

/* Consumes the name that pg_type has for an array of a built-in type, such as _text. */
static bool take_array_name(struct kl_parser *p, struct kl_type *ret) {
    if (p->tok.kind != KL_TOK_WORD && p->tok.kind != KL_TOK_IDENT) {
        return false;
    }
    const struct kl_slice name = kl_sql__name(&p->tok, p->arena);
    uint8_t pg = kl_slice_starts_with(name, KL_S("_")) ? kl_pg_type_named(kl_slice_from(name, 1)) : KL_PG_DEFAULT;
    struct kl_type element;
    if (pg == KL_PG_DEFAULT || kl_type_parse(kl_slice_from(name, 1), &element, NULL) != KL_OK ||
        kl_type_is_vector(element.id)) {
        return false;
    }
    *ret = kl_array_type(element.id == KL_T_DECIMAL ? KL_TYPE(DECIMAL) : element);
    kl_sql__advance(p);
    return true;
}

enum kl_rc kl_sql__take_type(struct kl_parser *p, struct kl_type *ret, bool *ret_serial) {
    int at = kl_sql__here(p);
    if (take_array_name(p, ret)) {
        *ret_serial = false;
        return KL_OK;
    }
    KL_TRY(take_scalar_type(p, ret, ret_serial));
    if (!kl_sql__take(p, "array") && p->tok.punct != '[') {
        return KL_OK;
    }
    if (kl_sql__take_punct(p, '[')) {
        if (p->tok.kind == KL_TOK_INT) { /* As in PostgreSQL, a declared size is only documentation. */
            kl_sql__advance(p);
        }
        KL_TRY(kl_sql__need_punct(p, ']'));
    }
    if (p->tok.punct == '[') {
        return kl_sql__unsupported_here(p, "an array column with several dimensions", "Use a JSON column.");
    }
    if (*ret_serial || kl_type_is_reference(ret->id) || kl_type_is_vector(ret->id) || ret->id == KL_T_ENCRYPTED) {
        return kl_fail_at(p->err, KL_E_UNSUPPORTED, at, "an array column cannot have elements of type %s",
            *ret_serial ? "serial" : kl_type_ops(ret->id)->name);
    }
    if (kl_type_has_any_scale(*ret)) {
        ret->scale = 0; /* Each element keeps its own scale. */
    }
    *ret = kl_array_type(*ret);
    return KL_OK;
}

enum kl_rc kl_sql__take_column_type(
    struct kl_parser *p, struct kl_type *ret, const struct kl_user_type **ret_domain, bool *ret_serial) {
    KL_TRY(kl_sql__take_domain(p, ret_domain));
    if (*ret_domain == NULL) {
        return kl_sql__take_type(p, ret, ret_serial);
    }
    if (p->tok.punct == '[' || kl_sql__at_word(p, "array")) {
        return kl_sql__unsupported_here(p, "an array of a domain", "Create a domain over an array instead.");
    }
    *ret = (*ret_domain)->domain->base;
    *ret_serial = false;
    return KL_OK;
}

/* ---- defaults ---- */
/* Consumes a call of a function, such as now(), that is stored as a dedicated kind of column default instead of as an
 * expression, and stores that kind in *ret. Returns false and consumes nothing if no such call is next. */
static bool default_call(struct kl_parser *p, struct kl_type type, enum kl_default_kind *ret) {
    static const struct {
        const char *name;
        enum kl_default_kind kind;
        bool bare; /* true for a keyword, which may be used without parentheses */
    } known[] = {{"now", KL_DEFAULT_NOW, false}, {"current_timestamp", KL_DEFAULT_NOW, true},
        {"localtimestamp", KL_DEFAULT_NOW, true}, {"transaction_timestamp", KL_DEFAULT_NOW, false},
        {"current_date", KL_DEFAULT_NOW, true}, {"snowflake_id", KL_DEFAULT_SNOWFLAKE, false},
        {"uuid_v7", KL_DEFAULT_UUID_V7, false}, {"ulid", KL_DEFAULT_ULID, false},
        {"current_user", KL_DEFAULT_CURRENT_USER, true}, {"current_user_id", KL_DEFAULT_CURRENT_USER, false}};
    struct kl_parser before = *p;
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (!(known[i].bare ? kl_sql__take(p, known[i].name) : kl_sql__take_identifier(p, known[i].name))) {
            continue;
        }
        bool open = kl_sql__take_punct(p, '(');
        bool complete = open ? kl_sql__take_punct(p, ')') : known[i].bare;
        /* CURRENT_DATE has no time of day, so it equals now() only for a DATE column */
        bool day = strcmp(known[i].name, "current_date") == 0;
        *ret = known[i].kind;
        if (complete && (!day || type.id == KL_T_DATE)) {
            return true;
        }
        p->scan = before.scan;
        p->tok = before.tok;
        return false;
    }
    return false;
}

/* Consumes a string, bytes, NULL, boolean or signed number literal. Sets *ret_matched to false if none is next, in
 * which case a sign may have been consumed. */
static enum kl_rc default_literal(struct kl_parser *p, struct kl_val *ret, bool *ret_matched) {
    *ret_matched = true;
    if (p->tok.kind == KL_TOK_STRING) {
        struct kl_slice s;
        KL_TRY(kl_sql__take_string(p, &s));
        *ret = kl_val_text(s);
        ret->flags = KL_VAL_UNKNOWN;
        return KL_OK;
    }
    if (p->tok.kind == KL_TOK_BYTES) {
        if (kl_sql__bytes(kl_sql__tok_body(&p->tok), p->arena, ret) != KL_OK) {
            return kl_sql__syntax_error(p);
        }
        kl_sql__advance(p);
        return KL_OK;
    }
    if (kl_sql__take(p, "null")) {
        *ret = kl_val_null(KL_T_NULL);
        return KL_OK;
    }
    if (kl_sql__at_word(p, "true") || kl_sql__at_word(p, "false")) {
        *ret = kl_val_bool(kl_sql__at_word(p, "true"));
        kl_sql__advance(p);
        return KL_OK;
    }
    bool negative = kl_sql__take_op(p, "-");
    if (!negative) {
        kl_sql__take_op(p, "+");
    }
    if (p->tok.kind != KL_TOK_INT && p->tok.kind != KL_TOK_NUMBER) {
        *ret_matched = false;
        return KL_OK;
    }
    if (kl_sql__number(p->tok.text, negative, ret) != KL_OK) {
        return kl_fail_at(
            p->err, KL_E_TYPE, kl_sql__here(p), "number \"%.*s\" has more than 38 digits", KL_FMT(p->tok.text));
    }
    kl_sql__advance(p);
    return KL_OK;
}

/* Fails with KL_E_TYPE unless the values that this kind of default generates can be stored in a column of `type`. */
static enum kl_rc check_default(
    struct kl_parser *p, struct kl_slice column, struct kl_type type, enum kl_default_kind kind, int at) {
    static const char *const needs[] = {
        [KL_DEFAULT_NOW] = "NOW() requires a TIMESTAMP, DATETIME, DATE, TIME or TEXT column",
        [KL_DEFAULT_SNOWFLAKE] = "SNOWFLAKE_ID() is a 64-bit number and requires a BIGINT or TEXT column",
        [KL_DEFAULT_SEQUENCE] = "an identity column must be SMALLINT, INT or BIGINT",
        [KL_DEFAULT_UUID_V7] = "UUID_V7() requires a UUID or TEXT column",
        [KL_DEFAULT_ULID] = "ULID() and CURRENT_USER() require a TEXT column",
        [KL_DEFAULT_CURRENT_USER] = "ULID() and CURRENT_USER() require a TEXT column",
    };
    if (kl_default_fits(kind, type)) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_TYPE, at, "DEFAULT of column \"%.*s\": %s", KL_FMT(column), needs[kind]);
}

static bool column_ends(const struct kl_parser *p) {
    return p->tok.kind == KL_TOK_END || p->tok.punct == ',' || p->tok.punct == ')' || p->tok.punct == ';' ||
           kl_sql__at_word(p, "first") || kl_sql__at_word(p, "after");
}

/* Consumes a default that consists of only a known function call or a literal. For any other expression, sets
 * *ret_matched to false and consumes nothing. */
static enum kl_rc simple_default(
    struct kl_parser *p, struct kl_type type, struct kl_default *ret, struct kl_val *lit, bool *ret_matched) {
    struct kl_parser before = *p;
    bool bracket = kl_sql__take_punct(p, '(');
    *ret_matched = default_call(p, type, &ret->kind);
    if (!*ret_matched) {
        KL_TRY(default_literal(p, lit, ret_matched));
        ret->kind = KL_DEFAULT_LITERAL;
    }
    struct kl_parser cast = *p;
    const struct kl_user_type *e = NULL;
    if (*ret_matched && kl_sql__take_op(&cast, "::")) {
        KL_TRY(kl_sql__take_enum(&cast, &e));
    }
    if (e) {
        /* a cast to an enum, as in 'USER'::"Role", is skipped because the column's type determines the valid labels */
        *p = cast;
    }
    if (*ret_matched && bracket) {
        *ret_matched = kl_sql__take_punct(p, ')');
    }
    *ret_matched = *ret_matched && (column_ends(p) || kl_sql__ends_default(p));
    if (!*ret_matched) {
        p->scan = before.scan;
        p->tok = before.tok;
    }
    return KL_OK;
}

/* Returns true if the default at `ahead` is a call of nextval(), and not a larger expression. */
static bool is_only_nextval(struct kl_parser ahead) {
    struct kl_slice argument;
    ahead.err = &(struct kl_err){0};
    return kl_sql__take_identifier(&ahead, "nextval") && kl_sql__take_parens(&ahead, &argument) == KL_OK &&
           (column_ends(&ahead) || kl_sql__ends_default(&ahead));
}

enum kl_rc kl_sql__take_default(
    struct kl_parser *p, struct kl_slice column, struct kl_type type, struct kl_default *ret) {
    int at = kl_sql__here(p);
    bool is_simple;
    if (kl_default_fits(KL_DEFAULT_NEXTVAL, type) && is_only_nextval(*p)) {
        kl_sql__advance(p);
        return kl_sql__take_nextval(p, ret);
    }
    KL_TRY(simple_default(p, type, ret, &ret->value, &is_simple));
    enum kl_rc rc = is_simple ? KL_OK : kl_sql__take_default_expr(p, type, ret);
    if (rc != KL_OK) {
        kl_err_prefix(p->err, "DEFAULT of column \"%.*s\"", KL_FMT(column));
        return rc;
    }
    if (ret->kind != KL_DEFAULT_LITERAL) {
        return check_default(p, column, type, ret->kind, at);
    }
    struct kl_val v = ret->value;
    if (!v.null) {
        KL_TRY(kl_sql__check_assignment(kl_sql__param_type(&v), column, type, p->err));
    }
    v.flags |= KL_VAL_IGNORE_ZONE;
    rc = kl_val_cast_in(p->plan->time, &v, type, KL_CAST_ASSIGN, p->arena, &ret->value, p->err);
    if (rc != KL_OK) {
        kl_err_prefix(p->err, "DEFAULT of column \"%.*s\"", KL_FMT(column));
        if (p->err) {
            p->err->position = at;
        }
        return rc;
    }
    return kl_default_keep_digits(&v, p->arena, ret, p->err);
}

/* ---- constraints ---- */
/* Consumes AUTO_INCREMENT, AUTOINCREMENT or IDENTITY, the keywords that other databases use for generated IDs. KalamDB
 * generates Snowflake IDs for such columns, which need 64 bits. */
static bool take_auto_increment(struct kl_parser *p) {
    return kl_sql__take(p, "auto_increment") || kl_sql__take(p, "autoincrement") || kl_sql__take(p, "identity");
}

static enum kl_rc column_auto_increment(struct kl_parser *p, struct kl_column_def *c) {
    struct kl_slice options;
    if (c->type.id == KL_T_SMALLINT || c->type.id == KL_T_INT) {
        c->type = KL_TYPE(BIGINT);
    }
    c->def.kind = KL_DEFAULT_SNOWFLAKE;
    if (p->tok.punct == '(') {
        KL_TRY(kl_sql__take_parens(p, &options));
        p->plan->notice =
            "the options of an identity column have no effect; its IDs are numbers that increase with time";
    }
    return KL_OK;
}

/* Records which of NOT NULL and NULL have been declared while a column's constraints are parsed. */
struct nulls {
    bool not_null, null;
};

static enum kl_rc refuse_second_default(struct kl_parser *p, const struct kl_column_def *c) {
    if (c->def.kind != KL_DEFAULT_NONE) {
        return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, kl_sql__here(p),
            "multiple default values specified for column \"%.*s\"", KL_FMT(c->name));
    }
    return KL_OK;
}

static enum kl_rc column_check(struct kl_parser *p, struct kl_parsed_column *c, struct kl_slice label) {
    if (c->n_checks == KL_COLUMN_CHECKS_MAX) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p),
            "a column may have at most %d CHECK constraints; declare the others as table constraints",
            KL_COLUMN_CHECKS_MAX);
    }
    struct kl_check_def *check = &c->checks[c->n_checks++];
    check->name = label;
    KL_TRY(kl_sql__take_check(p, &check->expr));
    return kl_sql__constraint_tail(p);
}

/* Consumes GENERATED ALWAYS AS (...) STORED. kl_sql__validate_generated completes the result. */
static enum kl_rc take_generated(struct kl_parser *p, struct kl_default *ret) {
    struct kl_slice sql;
    KL_TRY(kl_sql__need(p, "generated always as"));
    KL_TRY(kl_sql__take_parens(p, &sql));
    *ret = (struct kl_default){.kind = KL_DEFAULT_GENERATED, .value = kl_val_text(sql)};
    return kl_sql__take(p, "stored") ? KL_OK
                                     : kl_sql__unsupported_here(p, "a virtual generated column", "Specify STORED.");
}

/* Consumes one constraint or default of a column into *c. `label` is the name after CONSTRAINT, or empty. */
static enum kl_rc take_constraint(
    struct kl_parser *p, struct kl_parsed_column *c, struct kl_slice label, struct nulls *nulls) {
    if (kl_sql__take(p, "not null")) {
        nulls->not_null = true;
    } else if (kl_sql__take(p, "null")) {
        nulls->null = true;
    } else if (kl_sql__take(p, "primary key")) {
        c->def.pk_pos = 1;
        c->pk_name = label;
        return kl_sql__constraint_tail(p);
    } else if (kl_sql__take(p, "default")) {
        KL_TRY(refuse_second_default(p, &c->def));
        return kl_sql__take_default(p, c->def.name, c->def.type, &c->def.def);
    } else if (take_auto_increment(p)) {
        nulls->not_null = true;
        return column_auto_increment(p, &c->def);
    } else if (kl_sql__at_word(p, "generated")) {
        KL_TRY(refuse_second_default(p, &c->def));
        enum kl_rc rc = kl_sql__take_identity(p, c->def.type, &c->def.def);
        nulls->not_null |= rc != KL_E_DECLINED;
        return rc != KL_E_DECLINED ? rc : take_generated(p, &c->def.def);
    } else if (kl_sql__take(p, "unique")) {
        c->nulls_not_distinct |= kl_sql__take_null_treatment(p);
        c->unique = true;
        c->unique_name = label;
        return kl_sql__constraint_tail(p);
    } else if (kl_sql__take(p, "check")) {
        return column_check(p, c, label);
    } else if (kl_sql__at_word(p, "references")) {
        if (c->references.n_cols > 0) {
            return kl_sql__unsupported_here(
                p, "a second REFERENCES of a column", "Write it as FOREIGN KEY (column) REFERENCES.");
        }
        kl_sql__advance(p);
        c->references = (struct kl_foreign_key_def){.name = label, .n_cols = 1, .cols = {c->def.name}};
        return kl_sql__take_references(p, &c->references);
    } else if (kl_sql__take(p, "collate")) {
        return kl_sql__take_column_collation(p, c->def.type);
    } else {
        return kl_sql__syntax_error(p);
    }
    return KL_OK;
}

enum kl_rc kl_sql__parse_column(struct kl_parser *p, struct kl_parsed_column *ret) {
    struct kl_column_def *c = &ret->def;
    struct nulls nulls = {0};
    bool serial;
    int at = kl_sql__here(p);
    memset(ret, 0, sizeof(*ret));
    KL_TRY(kl_sql__take_new_column(p, &c->name));
    KL_TRY(kl_sql__take_column_type(p, &c->type, &c->domain, &serial));
    while (!column_ends(p)) {
        struct kl_slice label = KL_SLICE_NONE;
        if (kl_sql__take(p, "constraint")) {
            KL_TRY(kl_sql__take_spelled_name(p, &label));
            KL_TRY(kl_name_check("constraint", label, p->err));
        }
        KL_TRY(take_constraint(p, ret, label, &nulls));
    }
    if (serial) {
        nulls.not_null = true;
        c->type = c->def.kind == KL_DEFAULT_SNOWFLAKE ? KL_TYPE(BIGINT) : c->type;
        c->def = c->def.kind == KL_DEFAULT_NONE ? kl_sql__new_sequence(KL_SEQUENCE_SERIAL) : c->def;
    }
    if (nulls.null && (nulls.not_null || c->pk_pos > 0)) {
        return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_SYNTAX_ERROR, at,
            "conflicting NULL/NOT NULL declarations for column \"%.*s\"", KL_FMT(c->name));
    }
    if (c->domain != NULL && (c->def.kind == KL_DEFAULT_SEQUENCE || !kl_type_same(c->type, c->domain->domain->base))) {
        return kl_fail_state_at(p->err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE, at,
            "identity column type must be smallint, integer, or bigint");
    }
    c->nullable = !nulls.not_null && c->pk_pos == 0;
    return check_default(p, c->name, c->type, c->def.kind, at);
}

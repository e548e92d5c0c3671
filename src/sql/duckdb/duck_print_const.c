/* Identifiers, literals, parameters, casts and type names.
 *
 * A quoted literal under a cast is read here, with our own input rules, and printed in canonical
 * form: a wrong one is an error of the statement, and DuckDB's reading of '\xDEAD' or of a zone in
 * a timestamp never comes into play. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/lex/lex.h"

#include <stdio.h>

static void integer(struct kl_dp *p, int64_t i) {
    kl_buf_printf(
        p->out, "CAST(%lld AS %s)", (long long)i, p->narrow && kl_int_fits(KL_T_INT, i) ? "INTEGER" : "BIGINT");
}

/* Digits with a point, an exponent or too many for 64 bits, as the scanner takes them. */
static enum kl_rc number(struct kl_dp *p, const char *text, int32_t location) {
    struct kl_slice s = kl_slice_str(text);
    bool negative = text[0] == '-';
    struct kl_val v;
    if (kl_sql__number(kl_slice_from(s, negative), negative, &v) != KL_OK) {
        return kl_fail_at(p->err, KL_E_TYPE, kl_dp__pos(location), "number \"%s\" has more than 38 digits", text);
    }
    if (v.type == KL_T_BIGINT) {
        integer(p, v.i);
        return KL_OK;
    }
    if (v.type == KL_T_DOUBLE) {
        kl_buf_printf(p->out, "CAST('%.17g' AS DOUBLE)", v.d);
        return KL_OK;
    }
    const __int128 most = INT64_C(999999999999999999);
    bool short_ = v.scale <= 18 && kl_val_dec(&v) <= most && kl_val_dec(&v) >= -most;
    kl_dp__puts(p, "CAST('");
    kl_dec_format(kl_val_dec(&v), v.scale, p->out);
    kl_buf_printf(p->out, "' AS DECIMAL(%d,%u))", short_ ? 18 : 38, v.scale);
    return KL_OK;
}

static void blob(struct kl_dp *p, struct kl_slice bytes) {
    kl_dp__puts(p, "unhex('");
    kl_hex_encode(p->out, bytes);
    kl_dp__puts(p, "')");
}

static enum kl_rc bit_string(struct kl_dp *p, const char *text, int32_t location) {
    struct kl_buf bytes;
    kl_buf_init(&bytes, 0);
    bool ok = text[0] == 'x' && kl_hex_decode(&bytes, kl_slice_str(text + 1));
    if (ok) {
        blob(p, kl_buf_view(&bytes));
    }
    kl_buf_deinit(&bytes);
    return ok ? KL_OK : kl_dp__refuse(p, location, "this bit string");
}

enum kl_rc kl_dp__const(struct kl_dp *p, PgQuery__AConst *c) {
    if (c->isnull) {
        kl_dp__puts(p, "NULL");
        return KL_OK;
    }
    switch (c->val_case) {
    case PG_QUERY__A__CONST__VAL_IVAL:
        integer(p, c->ival->ival);
        return KL_OK;
    case PG_QUERY__A__CONST__VAL_FVAL:
        return number(p, c->fval->fval, c->location);
    case PG_QUERY__A__CONST__VAL_BOOLVAL:
        kl_dp__puts(p, c->boolval->boolval ? "TRUE" : "FALSE");
        return KL_OK;
    case PG_QUERY__A__CONST__VAL_SVAL:
        kl_dp__string(p, kl_slice_str(c->sval->sval));
        return KL_OK;
    case PG_QUERY__A__CONST__VAL_BSVAL:
        return bit_string(p, c->bsval->bsval, c->location);
    default:
        integer(p, 0);
        return KL_OK; /* an Integer of 0 is not written into the message */
    }
}

enum kl_rc kl_dp__param(struct kl_dp *p, PgQuery__ParamRef *r) {
    if (r->number < 1 || (size_t)r->number > p->n_params) {
        return kl_fail_state_at(p->err, KL_E_INVALID_PARAMETER, KL_STATE_UNDEFINED_PARAMETER, kl_dp__pos(r->location),
            "there is no parameter $%d", r->number);
    }
    struct kl_type t = p->param_types[r->number - 1];
    if (t.id == KL_T_NULL) {
        kl_buf_printf(p->out, "$%d", r->number);
        return KL_OK;
    }
    /* The cast tells DuckDB the type once and for all. A parameter is never of type JSON there. */
    kl_buf_printf(p->out, t.id == KL_T_JSON ? "CAST(CAST($%d AS VARCHAR) AS " : "CAST($%d AS ", r->number);
    kl_duck_type_name(t, p->out);
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* ---- types ---- */

static bool const_int(const PgQuery__Node *n, int *ret) {
    if (!n || n->node_case != PG_QUERY__NODE__NODE_A_CONST || n->a_const->isnull) {
        return false;
    }
    if (n->a_const->val_case == PG_QUERY__A__CONST__VAL_IVAL) {
        *ret = n->a_const->ival->ival;
        return true;
    }
    *ret = 0;
    return n->a_const->val_case == PG_QUERY__A__CONST__VAL__NOT_SET;
}

/* Writes the name of a type with its modifiers and without its schema. */
static enum kl_rc spelled(struct kl_dp *p, PgQuery__TypeName *t, char *out, size_t size) {
    size_t first = t->n_names == 2 && kl_namespace_is_system(kl_slice_str(kl_pg__string(t->names[0]))) ? 1 : 0;
    if (t->n_names == 2 && strcmp(kl_pg__string(t->names[0]), "public") == 0) {
        first = strcmp(kl_pg__string(t->names[1]), "vector") == 0;
    }
    if (t->n_names != first + 1 || t->setof) {
        return kl_dp__refuse(p, t->location, "this type");
    }
    int n = snprintf(out, size, "%s", kl_pg__string(t->names[first]));
    for (size_t i = 0; i < t->n_typmods && n > 0 && (size_t)n < size; i++) {
        int mod;
        if (!const_int(t->typmods[i], &mod)) {
            return kl_dp__refuse(p, t->location, "this type modifier");
        }
        n += snprintf(out + n, size - (size_t)n, "%s%d%s", i ? "," : "(", mod, i + 1 == t->n_typmods ? ")" : "");
    }
    return n > 0 && (size_t)n < size ? KL_OK : kl_dp__refuse(p, t->location, "this type");
}

enum kl_rc kl_dp__type(struct kl_dp *p, PgQuery__TypeName *t, struct kl_type *ret, bool *ret_array) {
    char name[128];
    *ret_array = t->n_array_bounds > 0;
    if (t->n_array_bounds > 1) {
        return kl_dp__refuse(p, t->location, "an array of arrays");
    }
    if (t->n_names && strcmp(kl_pg__string(t->names[t->n_names - 1]), "interval") == 0) {
        *ret = KL_TYPE(INTERVAL); /* its modifiers are fields, see interval_literal */
        return KL_OK;
    }
    const struct kl_enum_scope enums = kl_dp__enum_scope(p);
    if (kl_sql__enum_of_type(&enums, t)) {
        *ret = KL_TYPE(TEXT);
        return KL_OK;
    }
    KL_TRY(spelled(p, t, name, sizeof(name)));
    enum kl_rc rc = kl_sql__cast_type(kl_slice_str(name), ret, p->err);
    if (rc != KL_OK && p->err) {
        p->err->position = kl_dp__pos(t->location);
    }
    return rc;
}

/* INTERVAL '5' DAY: the field stands in the type's modifier as a bit mask. */
static const char *interval_unit(PgQuery__TypeName *t) {
    int mask = 0x7fff;
    if (t->n_typmods && !const_int(t->typmods[0], &mask)) {
        return NULL;
    }
    switch (mask) {
    case 0x7fff:
        return "";
    case 1 << 2:
        return " year";
    case 1 << 1:
        return " month";
    case 1 << 3:
        return " day";
    case 1 << 10:
        return " hour";
    case 1 << 11:
        return " minute";
    case 1 << 12:
        return " second";
    default:
        return NULL;
    }
}

static enum kl_rc interval_literal(struct kl_dp *p, PgQuery__TypeName *t, const char *text, int32_t location) {
    const char *unit = interval_unit(t);
    if (!unit) {
        return kl_dp__refuse(p, location, "this interval field");
    }
    double bare;
    bool plain = kl_parse_double(kl_slice_str(text), &bare);
    kl_autofree char *full = kl_xprintf("%s%s", text, plain ? (*unit ? unit : " second") : "");
    struct kl_interval iv;
    enum kl_rc rc = kl_interval_parse(kl_slice_str(full), &iv, p->err);
    if (rc != KL_OK) {
        if (p->err) {
            p->err->position = kl_dp__pos(location);
        }
        return rc;
    }
    kl_buf_printf(
        p->out, "CAST('%d months %d days %lld microseconds' AS INTERVAL)", iv.months, iv.days, (long long)iv.us);
    return KL_OK;
}

enum kl_rc kl_dp__literal(struct kl_dp *p, struct kl_type t, const char *text, int32_t location) {
    struct kl_val v;
    struct kl_slice literal = kl_slice_str(text);
    if (p->narrow && t.id == KL_T_TIMESTAMP) {
        literal = kl_timestamp_without_zone(literal);
    }
    enum kl_rc rc = kl_val_parse(t, literal, p->arena, &v, p->err);
    if (rc != KL_OK) {
        if (p->err) {
            p->err->position = kl_dp__pos(location);
        }
        return rc;
    }
    if (t.id == KL_T_BYTES) {
        blob(p, kl_val_slice(&v));
        return KL_OK;
    }
    struct kl_buf form;
    kl_buf_init(&form, KL_DP_MAX_TEXT);
    kl_val_to_text(&v, &form);
    kl_dp__puts(p, "CAST(");
    kl_dp__string(p, kl_buf_view(&form));
    kl_dp__close_cast(p, t);
    p->out->failed |= form.failed;
    kl_buf_deinit(&form);
    return KL_OK;
}

/* ---- casts ---- */

/* The native function that reads a text: how a failure is met, and the letter of the type. False: there is none. */
static bool reader_of(struct kl_type t, bool lenient, char *name, size_t size) {
    snprintf(name, size, ":%s_%s", lenient ? "try" : "read", kl_type_ops(t.id)->letter);
    return kl_dp__has_native(name, 1);
}

/* functions_decimal.c */
static enum kl_rc to_decimal(struct kl_dp *p, PgQuery__Node *n, struct kl_type t, bool lenient) {
    kl_buf_printf(p->out, "CAST(kl_dec_%u(", t.scale);
    KL_TRY(kl_dp__arg(p, n));
    kl_buf_printf(p->out, ", %u, %s) AS ", t.precision, lenient ? "TRUE" : "FALSE");
    kl_duck_type_name(t, p->out);
    kl_dp__puts(p, ")");
    return KL_OK;
}

/* Of texts and doubles as the native executor does it; between other types DuckDB's own. */
static enum kl_rc try_cast(struct kl_dp *p, PgQuery__TypeCast *c, struct kl_type t, bool array) {
    char reader[16];
    struct kl_type from = kl_dp__infer(p, c->arg);
    bool text = from.id == KL_T_NULL || kl_type_is_text(from.id);
    bool decimal = t.id == KL_T_DECIMAL, known = reader_of(t, true, reader, sizeof(reader));
    if (array || (text && !known && !kl_type_ops(t.id)->is_key)) {
        return kl_dp__refuse(p, c->location, "TRY_CAST to this type");
    }
    if (t.id == KL_T_TEXT) {
        return kl_dp__text(p, c->arg);
    }
    if (decimal && (kl_type_is_float(from.id) || from.id == KL_T_TEXT)) {
        return to_decimal(p, c->arg, t, true);
    }
    if (text && known) {
        return kl_dp__native(p, reader, &c->arg, 1, c->location);
    }
    kl_dp__puts(p, "TRY_CAST(");
    KL_TRY(kl_dp__arg(p, c->arg));
    kl_dp__close_cast(p, t);
    return KL_OK;
}

/* What DuckDB does otherwise, by a native function; *ret_done: it was. */
static enum kl_rc own_cast(struct kl_dp *p, PgQuery__TypeCast *c, struct kl_type t, bool *ret_done) {
    uint8_t from = kl_dp__infer(p, c->arg).id;
    char reader[16];
    /* \x is a prefix of bytes, not an escape, in whatever text. */
    bool text = from == KL_T_TEXT || (t.id == KL_T_BYTES && (kl_type_is_text(from) || kl_dp__open_param(p, c->arg)));
    *ret_done = true;
    if (t.id == KL_T_DECIMAL && (kl_type_is_float(from) || from == KL_T_TEXT)) {
        return to_decimal(p, c->arg, t, false);
    }
    if (kl_type_is_vector(t.id) && from != t.id) {
        /* Arrays and strings are validated through their text form. */
        KL_TRY(kl_dp__print(p, "%sCAST(CAST(%e AS VARCHAR) AS kl_vector)", t.dim ? "CAST(CAST(" : "", c->arg));
        if (t.dim) {
            kl_dp__puts(p, " AS FLOAT[])");
            kl_dp__close_cast(p, t);
        }
        return KL_OK;
    }
    if (text && p->narrow && t.id == KL_T_TIMESTAMP) {
        return kl_dp__native(p, ":read_local", &c->arg, 1, c->location);
    }
    if (text && reader_of(t, false, reader, sizeof(reader))) {
        return kl_dp__native(p, reader, &c->arg, 1, c->location);
    }
    if (from == KL_T_DATETIME && t.id == KL_T_TIME) {
        return kl_dp__print(p, "CAST(CAST(%e AS TIMESTAMP) AS TIME)", c->arg);
    }
    if (from == KL_T_TIME && t.id == KL_T_INTERVAL) {
        return kl_dp__native(p, ":to_interval", &c->arg, 1, c->location);
    }
    if (from == KL_T_INTERVAL && t.id == KL_T_TIME) {
        return kl_dp__native(p, ":to_time", &c->arg, 1, c->location);
    }
    *ret_done = false;
    return KL_OK;
}

enum kl_rc kl_dp__array_text(struct kl_dp *p, PgQuery__Node *n, struct kl_type element) {
    char reader[16] = ":read_local", name[64];
    bool own = element.id == KL_T_BYTES || element.id == KL_T_INTERVAL; /* DuckDB reads these by other rules */
    own = own && reader_of(element, false, reader, sizeof(reader));
    own = own || (p->narrow && element.id == KL_T_TIMESTAMP);
    KL_TRY(own ? kl_dp__native_name(p, reader, "t", name, sizeof(name)) : KL_OK);
    kl_dp__puts(p, own ? "CAST(list_transform(from_json(" : "CAST(from_json(");
    KL_TRY(kl_dp__native(p, ":array", &n, 1, kl_pg__location(n)));
    kl_dp__puts(p, ", '[\"VARCHAR\"]')");
    if (own) {
        kl_buf_printf(p->out, ", lambda kl_x: %s(kl_x))", name);
    }
    kl_dp__puts(p, " AS ");
    kl_duck_type_name(element, p->out);
    kl_dp__puts(p, "[])");
    return KL_OK;
}

/* Prints ARRAY[...]::timestamp[] with a cast of each element, because DuckDB would apply their offsets. */
static enum kl_rc timestamp_array(struct kl_dp *p, const PgQuery__AArrayExpr *a) {
    kl_dp__puts(p, "CAST([");
    for (size_t i = 0; i < a->n_elements; i++) {
        PgQuery__Node *cast = kl_pg__cast_node(p->arena, a->elements[i], "timestamp");
        kl_dp__puts(p, i ? ", " : "");
        KL_TRY(cast ? kl_dp__expr(p, cast) : kl_dp__nomem(p));
    }
    kl_dp__puts(p, "] AS TIMESTAMP[])");
    return KL_OK;
}

enum kl_rc kl_dp__cast(struct kl_dp *p, PgQuery__TypeCast *c) {
    struct kl_type t;
    bool array;
    KL_TRY(kl_dp__type(p, c->type_name, &t, &array));
    if (kl_func__cast_function(t)) {
        return array || c->type_name->pct_type ? kl_dp__refuse(p, c->location, "this cast")
                                               : kl_dp__native(p, kl_func__cast_function(t), &c->arg, 1, c->location);
    }
    if (c->type_name->pct_type) {
        return try_cast(p, c, t, array);
    }
    if (!array && t.id == KL_T_JSON && kl_pg_type_id(t) == KL_PG_JSONB) {
        PgQuery__Node *json = kl_pg__cast_node(p->arena, c->arg, "json");
        return json ? kl_dp__native(p, "_jsonb", &json, 1, c->location) : kl_dp__nomem(p);
    }
    if (p->narrow && !array && t.id == KL_T_DECIMAL && c->type_name->n_typmods == 0) {
        t = kl_sql__numeric_for(kl_dp__infer(p, c->arg), t);
    }
    bool done;
    KL_TRY(kl_dp__catalog_cast(p, c, t, array, &done));
    if (done) {
        return KL_OK;
    }
    const char *text = kl_pg__text_const(c->arg);
    if (array && (text || kl_dp__open_param(p, c->arg) || kl_dp__infer(p, c->arg).id == KL_T_TEXT)) {
        return kl_dp__array_text(p, c->arg, t);
    }
    if (array && p->narrow && t.id == KL_T_TIMESTAMP && c->arg->node_case == PG_QUERY__NODE__NODE_A_ARRAY_EXPR) {
        return timestamp_array(p, c->arg->a_array_expr);
    }
    if (text && t.id == KL_T_INTERVAL) {
        return interval_literal(p, c->type_name, text, kl_pg__location(c->arg));
    }
    if (text) {
        return kl_dp__literal(p, t, text, kl_pg__location(c->arg));
    }
    if (!array && kl_type_is_text(t.id) && t.id != KL_T_JSON) {
        return kl_dp__text(p, c->arg);
    }
    KL_TRY(array ? KL_OK : own_cast(p, c, t, &done));
    if (done) {
        return KL_OK;
    }
    bool via_text = t.id == KL_T_JSON && kl_dp__open_param(p, c->arg);
    KL_TRY(
        kl_dp__print(p, "%s%e%s", via_text ? "CAST(CAST(" : "CAST(", c->arg, via_text ? " AS VARCHAR) AS " : " AS "));
    kl_duck_type_name(t, p->out);
    kl_dp__puts(p, array ? "[])" : ")");
    return KL_OK;
}

enum kl_rc kl_dp__json(struct kl_dp *p, PgQuery__Node *n) {
    bool open = kl_dp__open_param(p, n);
    return kl_dp__print(p, "%s%e%s", open ? "CAST(CAST(" : "CAST(", n, open ? " AS VARCHAR) AS JSON)" : " AS JSON)");
}

enum kl_rc kl_dp__json_key(struct kl_dp *p, PgQuery__Node *n) {
    if (kl_type_is_integer(kl_dp__infer(p, n).id)) {
        return kl_dp__expr(p, n);
    }
    /* A pointer takes any key; a path would give $ and * a meaning. */
    return kl_dp__print(p, "('/' || replace(replace(CAST(%e AS VARCHAR), '~', '~0'), '/', '~1'))", n);
}

/* Scalar functions on texts, numbers and times that need more than a template of duck_functions.def. */
#include "sql/duckdb/duck_print_internal.h"
#include "sql/bind/bind_catalog.h"

/* DuckDB's remainder of decimals loses digits: mod() is the operator. */
enum kl_rc kl_dp__call_mod(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    PgQuery__Node op, *names[1] = {&op};
    PgQuery__String text;
    PgQuery__AExpr e;
    pg_query__node__init(&op);
    pg_query__string__init(&text);
    pg_query__a__expr__init(&e);
    text.sval = (char *)"%";
    op.node_case = PG_QUERY__NODE__NODE_STRING;
    op.string = &text;
    e.kind = PG_QUERY__A__EXPR__KIND__AEXPR_OP;
    e.name = names;
    e.n_name = 1;
    e.lexpr = f->args[0];
    e.rexpr = f->args[1];
    e.location = f->location;
    PgQuery__Node n;
    pg_query__node__init(&n);
    n.node_case = PG_QUERY__NODE__NODE_A_EXPR;
    n.a_expr = &e;
    return kl_dp__expr(p, &n);
}

/* Functions of one number: their results have the native type. DuckDB's of a float are floats, its
 * sign is an integer, and it rounds halves away from zero. */
enum kl_rc kl_dp__call_number(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer_call(p, f), arg = kl_dp__infer(p, f->args[0]);
    bool real = t.id == KL_T_DOUBLE, even = real && strcmp(name, "round") == 0;
    name = strcmp(name, "ceiling") == 0 ? "ceil" : name;
    if (t.id == KL_T_NULL) {
        return kl_dp__print(p, "%s(%a)", name, f->args[0]);
    }
    kl_buf_printf(p->out, "CAST(%s(", even ? "kl_round" : name);
    KL_TRY(real && arg.id != KL_T_DOUBLE ? kl_dp__as(p, f->args[0], KL_TYPE(DOUBLE)) : kl_dp__arg(p, f->args[0]));
    kl_dp__puts(p, ")");
    kl_dp__close_cast(p, t);
    return KL_OK;
}

/* A column of DuckDB's has one scale: the value is what it was. */
enum kl_rc kl_dp__call_trim_scale(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return kl_dp__call_number(p, f, "");
}

enum kl_rc kl_dp__call_trunc(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return f->n_args == 1 ? kl_dp__call_number(p, f, name) : kl_dp__expand(p, f, "trunc($1, CAST(#2 AS INTEGER))");
}

/* A boolean among texts is t or f. */
enum kl_rc kl_dp__call_concat(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    bool plain = strcmp(name, "concat") == 0;
    for (size_t i = 1; plain && i < f->n_args; i++) {
        kl_dp__puts(p, "kl_cat(");
    }
    kl_dp__puts(p, plain ? "" : "concat_ws(");
    for (size_t i = 0; i < f->n_args; i++) {
        bool boolean = kl_dp__infer(p, f->args[i]).id == KL_T_BOOLEAN;
        kl_dp__puts(p, i ? ", " : "");
        kl_dp__puts(p, plain ? "coalesce(CAST(" : "");
        kl_dp__puts(p, boolean ? "left(CAST(" : "");
        bool own = kl_dp__has_own_text(kl_dp__infer(p, f->args[i]));
        KL_TRY(own ? kl_dp__text(p, f->args[i]) : kl_dp__arg(p, f->args[i]));
        kl_dp__puts(p, boolean ? " AS VARCHAR), 1)" : "");
        kl_dp__puts(p, !plain ? "" : i ? " AS VARCHAR), ''))" : " AS VARCHAR), '')");
    }
    kl_dp__puts(p, plain ? "" : ")");
    return KL_OK;
}

enum kl_rc kl_dp__call_round(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args == 1) {
        return kl_dp__call_number(p, f, name);
    }
    /* The digits must be a bare number: the scale of the result depends on them. */
    struct kl_type t = kl_dp__infer_call(p, f);
    if (kl_pg__is_integer(f->args[1])) {
        bool decimal = t.id == KL_T_DECIMAL;
        int digits = f->args[1]->a_const->ival ? f->args[1]->a_const->ival->ival : 0;
        t.scale = (uint8_t)KL_MIN(t.scale, KL_MAX(digits, 0));
        kl_dp__puts(p, decimal ? "CAST(round(" : "round(");
        KL_TRY(kl_dp__arg(p, f->args[0]));
        kl_buf_printf(p->out, ", %d)", f->args[1]->a_const->ival ? f->args[1]->a_const->ival->ival : 0);
        if (decimal) {
            kl_dp__close_cast(p, t);
        }
        return KL_OK;
    }
    return kl_dp__expand(p, f, "round($1, CAST(#2 AS INTEGER))");
}

enum kl_rc kl_dp__call_octet_length(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return kl_dp__expand(p, f,
        kl_dp__infer(p, f->args[0]).id == KL_T_BYTES ? "CAST(octet_length($1) AS INTEGER)"
                                                     : "CAST(strlen($1) AS INTEGER)");
}

enum kl_rc kl_dp__call_length(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer(p, f->args[0]);
    if (kl_expr__is_tsvector(t)) {
        return kl_dp__native(p, ":length", f->args, 1, f->location);
    }
    return kl_dp__expand(
        p, f, t.id == KL_T_BYTES ? "CAST(octet_length($1) AS INTEGER)" : "CAST(length($1) AS INTEGER)");
}

enum kl_rc kl_dp__call_position(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    return kl_dp__infer(p, f->args[0]).id == KL_T_BYTES || kl_dp__infer(p, f->args[1]).id == KL_T_BYTES
               ? kl_dp__native(p, name, f->args, 2, f->location)
               : kl_dp__expand(p, f, "CAST(strpos($1, $2) AS INTEGER)");
}

/* Of decimals: the quotient without its fraction. */
enum kl_rc kl_dp__call_div(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer_call(p, f);
    bool known = t.id == KL_T_DECIMAL;
    if (!known) {
        return kl_dp__expand(p, f, "trunc($1 / kl_nonzero($2))");
    }
    struct kl_type l = kl_dp__infer(p, f->args[0]), r = kl_dp__infer(p, f->args[1]);
    struct kl_type wide = {.id = KL_T_DECIMAL, .precision = 38};
    wide.scale = (uint8_t)KL_MAX(l.id == KL_T_DECIMAL ? l.scale : 0, r.id == KL_T_DECIMAL ? r.scale : 0);
    kl_buf_printf(p->out, "CAST(trunc(kl_div_%u(", wide.scale);
    KL_TRY(kl_dp__as(p, f->args[0], wide));
    kl_dp__puts(p, ", ");
    KL_TRY(kl_dp__as(p, f->args[1], wide));
    kl_dp__puts(p, ")");
    kl_dp__puts(p, ")");
    kl_dp__close_cast(p, t);
    return KL_OK;
}

enum kl_rc kl_dp__call_scale(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer(p, f->args[0]);
    if (t.id != KL_T_DECIMAL) {
        return kl_dp__refuse(p, f->location, "scale() of an argument whose type is not DECIMAL");
    }
    kl_buf_printf(p->out, "(CASE WHEN ");
    KL_TRY(kl_dp__expr(p, f->args[0]));
    kl_buf_printf(p->out, " IS NOT NULL THEN %u END)", t.scale);
    return KL_OK;
}

/* Positions before 1 exist in PostgreSQL and are empty; DuckDB counts them from the end. */
enum kl_rc kl_dp__call_substring(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer(p, f->args[0]), by = kl_dp__infer(p, f->args[1]);
    if (kl_pg__text_const(f->args[1]) || kl_dp__open_param(p, f->args[1]) || kl_type_is_text(by.id) ||
        kl_type_is_integer(by.id) || t.id == KL_T_BYTES) {
        return kl_dp__native(p, name, f->args, f->n_args, f->location);
    }
    kl_dp__puts(p, "substring(");
    KL_TRY(kl_dp__expand(p, f, "$1, CASE WHEN #2 < 1 THEN 1 ELSE #2 END"));
    if (f->n_args == 3) {
        KL_TRY(kl_dp__expand(p, f, ", CASE WHEN #2 >= 1 THEN #3 WHEN #3 + #2 > 1 THEN #3 + #2 - 1 ELSE 0 END"));
    }
    kl_dp__puts(p, ")");
    return KL_OK;
}

enum kl_rc kl_dp__call_date_trunc(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (f->n_args == 3) {
        /* date_trunc(field, t, zone): by the clock there, and back. */
        PgQuery__Node *zone = f->args[2], *t = kl_pg__cast_node(p->arena, f->args[1], "timestamptz");
        t = kl_pg__call_node(p->arena, "timezone", zone, t, f->location);
        t = kl_pg__call_node(p->arena, name, f->args[0], t, f->location);
        t = kl_pg__call_node(p->arena, "timezone", zone, t, f->location);
        return t ? kl_dp__expr(p, t) : kl_dp__nomem(p);
    }
    static const char *const known[] = {
        "microseconds", "milliseconds", "second", "minute", "hour", "day", "week", "month", "quarter", "year"};
    const char *field = kl_pg__text_const(f->args[0]);
    bool own = false;
    for (size_t i = 0; field && i < KL_LEN(known); i++) {
        own = own || strcmp(field, known[i]) == 0;
    }
    if (!own || kl_dp__infer(p, f->args[1]).id == KL_T_INTERVAL) {
        return kl_dp__native(p, name, f->args, 2, f->location);
    }
    /* Beginnings of days are dates for DuckDB, and nothing added to them makes them points in time
     * again. */
    bool date = kl_dp__infer(p, f->args[1]).id == KL_T_DATE;
    return kl_dp__expand(
        p, f, date ? "date_trunc($1, CAST($2 AS TIMESTAMPTZ))" : "(date_trunc($1, $2) + INTERVAL '0' DAY)");
}

enum kl_rc kl_dp__call_date_part(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (!p->plain && kl_dp__open_param(p, f->args[0])) {
        return kl_dp__refuse(p, f->location, "a parameter as a date or time field name");
    }
    kl_dp__puts(p, "CAST(");
    KL_TRY(kl_pg__text_const(f->args[0]) ? kl_dp__call_extract(p, f, name) : kl_dp__expand(p, f, "date_part($1, $2)"));
    kl_dp__close_cast(p, KL_TYPE(DOUBLE));
    return KL_OK;
}

enum kl_rc kl_dp__call_extract(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    static const char *const fields[] = {"year", "month", "day", "hour", "minute", "epoch", "dow", "isodow", "doy",
        "week", "quarter", "isoyear", "century", "decade", "millennium", "microseconds"};
    const char *field = kl_pg__text_const(f->args[0]);
    /* Exact, as PostgreSQL's are: DuckDB's epoch is a double, and its seconds have no fraction. */
    if (field && strcmp(field, "epoch") == 0) {
        uint8_t of = kl_dp__infer(p, f->args[1]).id;
        if (kl_type_is_point(of)) {
            return kl_dp__expand(p, f, "(CAST(epoch_us($2) AS DECIMAL(18,0)) * 0.000001)");
        }
    }
    if (field && strcmp(field, "second") == 0) {
        return kl_dp__expand(p, f, "CAST(date_part('microseconds', $2) / 1000000.0 AS DECIMAL(8,6))");
    }
    if (field && strcmp(field, "milliseconds") == 0) {
        return kl_dp__expand(p, f, "CAST(date_part('microseconds', $2) / 1000.0 AS DECIMAL(8,3))");
    }
    for (size_t i = 0; field && i < KL_LEN(fields); i++) {
        if (strcmp(field, fields[i]) == 0) {
            return kl_dp__expand(p, f,
                !p->narrow || strcmp(name, "extract") != 0 ? "date_part($1, $2)"
                : strcmp(field, "epoch") == 0              ? "CAST(date_part($1, $2) AS DECIMAL(24,6))"
                                                           : "CAST(date_part($1, $2) AS DECIMAL(18,0))");
        }
    }
    return kl_dp__native(p, "date_part", f->args, 2, f->location);
}

/* Offsets as the native executor has them; what it does not know, DuckDB's names. */
enum kl_rc kl_dp__call_timezone(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    if (kl_dp__is_open(p, f->args[1])) { /* an untyped string is a TIMESTAMPTZ */
        PgQuery__Node *time = kl_pg__cast_node(p->arena, f->args[1], "timestamptz");
        PgQuery__Node *call = kl_pg__call_node(p->arena, name, f->args[0], time, f->location);
        return call != NULL ? kl_dp__expr(p, call) : kl_dp__nomem(p);
    }
    return kl_dp__native(p, name, f->args, 2, f->location);
}

enum kl_rc kl_dp__call_to_char(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    uint8_t t = kl_dp__infer(p, f->args[0]).id;
    bool exact = kl_type_is_integer(t) || t == KL_T_DECIMAL;
    return kl_dp__native(p, exact ? ":to_char" : "to_char", f->args, 2, f->location);
}

enum kl_rc kl_dp__call_typeof(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    struct kl_type t = kl_dp__infer(p, f->args[0]);
    if (t.id == KL_T_NULL && !kl_pg__text_const(f->args[0])) {
        return kl_dp__refuse(p, f->location, "pg_typeof of this expression");
    }
    bool postgres = p->narrow && t.id != KL_T_NULL && !kl_pg_is_array(t);
    kl_buf_printf(p->out, "'%s'", postgres ? kl_pg_types[kl_pg_type_id(t)].sql_name : kl_type_ops(t.id)->name);
    return KL_OK;
}

/* Plans are cached per default namespace, so that one may stand in the text. */
enum kl_rc kl_dp__call_current_schema(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    kl_dp__string(p, kl_sql__current_schema(p->ctx));
    return KL_OK;
}

/* What is an array, or rows of them, in PostgreSQL: the native function gives JSON. */
enum kl_rc kl_dp__call_regexp_list(struct kl_dp *p, PgQuery__FuncCall *f, const char *name) {
    bool rows = strcmp(name, "regexp_matches") == 0, table = strstr(name, "_table") != NULL;
    const char *native = rows                                ? ":regexp_matches"
                         : strcmp(name, "regexp_match") == 0 ? ":regexp_match"
                                                             : ":regexp_split";
    p->scope->unnests |= rows || table;
    kl_dp__puts(p, rows || table ? "unnest(from_json(" : "from_json(");
    KL_TRY(kl_dp__native(p, native, f->args, f->n_args, f->location));
    kl_dp__puts(p, rows ? ", '[[\"VARCHAR\"]]'))" : table ? ", '[\"VARCHAR\"]'))" : ", '[\"VARCHAR\"]')");
    return KL_OK;
}

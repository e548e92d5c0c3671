/* Type names: parses the spellings in DDL and casts, and formats types as SQL and as JSON.
 *
 * A name is split into lowercase words and modifiers. For example, "timestamp(3) with time zone" has the words
 * "timestamp with time zone" and the modifier "3". Each type lists its spellings. A modifier without a
 * meaning, such as the display width in INT(11), is ignored. */
#include "base/json.h"
#include "types/conform.h"
#include "types/internal.h"
#include "types/wide_decimal.h"

#define NAME_MAX_BYTES 120
#define DIMENSION_MAX 8192

struct parsed_name {
    char words[NAME_MAX_BYTES + 1];
    struct kl_slice mods[2];
    int mod_count; /* number of modifiers; only the first two are stored */
};

/* The names of each type in SQL and in JSON. */
static const struct {
    uint8_t id;
    const char *sql, *json;
} type_names[] = {
#define KL_COLUMN_TYPE(name, number, repr, json) {number, #name, json},
#include "../../api/types.def"
#undef KL_COLUMN_TYPE
    {KL_T_RECORD, "RECORD", NULL},
};

static const char *json_name(uint8_t id) {
    for (size_t i = 0; i < KL_LEN(type_names); i++) {
        if (type_names[i].id == id && type_names[i].json) {
            return type_names[i].json;
        }
    }
    return "Text";
}

const char *kl_types__sql_name(uint8_t id) {
    for (size_t i = 0; i < KL_LEN(type_names); i++) {
        if (type_names[i].id == id) {
            return type_names[i].sql;
        }
    }
    return "TEXT"; /* the type of a bare NULL is shown as TEXT */
}

/* ---- parsing SQL names ---- */

static enum kl_rc unsupported(struct kl_slice name, struct kl_err *err) {
    struct kl_slice s = kl_slice_trim(name), cut = kl_utf8_cut(s, 100);
    return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_UNDEFINED_OBJECT, "Unsupported data type: %.*s", KL_FMT(cut));
}

/* Parses the modifiers up to the closing parenthesis, and returns false if that is missing. Quoted text may contain any
 * character, as in ENUM('a,b'). */
static bool split_mods(const char **p, const char *end, struct parsed_name *w) {
    const char *start = *p;
    for (bool quoted = false; *p < end; (*p)++) {
        quoted ^= **p == '\'';
        if (quoted || (**p != ',' && **p != ')')) {
            continue;
        }
        if (w->mod_count < 2) {
            w->mods[w->mod_count] = kl_slice_trim(kl_slice(start, (size_t)(*p - start)));
        }
        w->mod_count++;
        start = *p + 1;
        if (**p == ')') {
            (*p)++;
            return true;
        }
    }
    return false;
}

/* Splits a type name into modifiers and lowercase words, which are joined by single spaces. Everything from '<' on is
 * ignored, as in ARRAY<INT> or STRUCT<…>. Returns false if the name is malformed or too long. */
static bool split(struct kl_slice name, struct parsed_name *w) {
    const char *p = name.ptr, *end = name.ptr + name.len;
    size_t n = 0;
    *w = (struct parsed_name){0};
    while (p < end && *p != '<') {
        if (*p == '(') {
            p++;
            if (w->mod_count > 0 || !split_mods(&p, end, w)) {
                return false;
            }
            continue;
        }
        bool space = kl_types__is_space(*p);
        if (!space || (n > 0 && w->words[n - 1] != ' ')) {
            if (n == NAME_MAX_BYTES) {
                return false;
            }
            w->words[n++] = space ? ' ' : kl_types__lower(*p);
        }
        p++;
    }
    while (n > 0 && w->words[n - 1] == ' ') {
        n--;
    }
    w->words[n] = 0;
    return n > 0;
}

static bool mod_number(struct kl_slice mod, int64_t *ret) {
    return mod.len > 0 && mod.len < 10 && kl_types__is_digit(mod.ptr[0]) && kl_parse_i64(mod, ret);
}

/* Builds an EMBEDDING type from its dimension modifier, which is required. */
static enum kl_rc embedding(const struct parsed_name *w, struct kl_type *ret, struct kl_err *err) {
    int64_t dim;
    if (w->mod_count != 1) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "EMBEDDING type requires exactly one dimension parameter, e.g., EMBEDDING(384)");
    }
    if (!mod_number(w->mods[0], &dim)) {
        struct kl_slice cut = kl_utf8_cut(w->mods[0], 40);
        return kl_fail(
            err, KL_E_INVALID_SQL, "EMBEDDING dimension must be a positive integer, got '%.*s'", KL_FMT(cut));
    }
    if (dim < 1) {
        return kl_fail(err, KL_E_INVALID_SQL, "EMBEDDING dimension must be at least 1");
    }
    if (dim > DIMENSION_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "EMBEDDING dimension must be at most %d (found %lld)", DIMENSION_MAX,
            (long long)dim);
    }
    *ret = (struct kl_type){.id = KL_T_EMBEDDING, .dim = (uint16_t)dim};
    return KL_OK;
}

static enum kl_rc decimal(const struct parsed_name *w, struct kl_type *ret, struct kl_err *err) {
    int64_t precision = 38, scale = w->mod_count == 0 ? 10 : 0;
    bool numbers = w->mod_count <= 2 && (w->mod_count < 1 || mod_number(w->mods[0], &precision)) &&
                   (w->mod_count < 2 || mod_number(w->mods[1], &scale));
    if (!numbers || precision < 1 || precision > 38) {
        return kl_fail(err, KL_E_INVALID_SQL, "DECIMAL precision must be between 1 and 38");
    }
    if (scale > precision) {
        return kl_fail(err, KL_E_INVALID_SQL, "DECIMAL scale must be between 0 and the precision %d", (int)precision);
    }
    *ret = (struct kl_type){.id = KL_T_DECIMAL, .precision = (uint8_t)precision, .scale = (uint8_t)scale};
    ret->modifier = w->mod_count > 0 ? kl_decimal_modifier(precision, scale) : 0;
    return KL_OK;
}

/* Returns true if `name` is one of the entries in a list such as "bigint|int8". */
static bool is_listed(const char *list, struct kl_slice name) {
    for (;; list++) {
        size_t n = strcspn(list, "|");
        if (kl_slice_eq(name, kl_slice(list, n))) {
            return true;
        }
        list += n;
        if (!*list) {
            return false;
        }
    }
}

/* Builds TEXT, VARCHAR(n) or CHAR(n). */
static enum kl_rc string(const struct parsed_name *w, struct kl_slice name, struct kl_type *ret, struct kl_err *err) {
    struct kl_type t = KL_TYPE(TEXT);
    if (is_listed("varchar|nvarchar|character varying|char varying|national character varying", name)) {
        t.pg = KL_PG_VARCHAR;
    } else if (is_listed("bpchar|character|char|nchar|national character|national char", name)) {
        t.pg = KL_PG_BPCHAR;
        t.modifier = !kl_slice_eq_str(name, "bpchar");
    }

    if (t.pg != KL_PG_DEFAULT && w->mod_count > 0 && !kl_slice_ieq_str(w->mods[0], "max")) {
        int64_t length;
        if (w->mod_count > 1 || !mod_number(w->mods[0], &length) || length < 1 || length > KL_TYPE_LENGTH_MAX) {
            return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE,
                "a length must be between 1 and %d", KL_TYPE_LENGTH_MAX);
        }
        t.modifier = (uint32_t)length;
    }
    *ret = t;
    return KL_OK;
}

/* Builds TIME(p), TIMESTAMP(p) or DATETIME(p). */
static enum kl_rc with_seconds(const struct parsed_name *w, uint8_t id, struct kl_type *ret, struct kl_err *err) {
    int64_t digits = 0;
    if (w->mod_count > 1 || (w->mod_count == 1 && !mod_number(w->mods[0], &digits))) {
        return kl_fail_state(err, KL_E_INVALID_SQL, KL_STATE_INVALID_PARAMETER_VALUE,
            "a precision must be between 0 and %d", KL_TYPE_SECONDS_DIGITS_MAX);
    }
    *ret = (struct kl_type){.id = id, .modifier = w->mod_count > 0 ? kl_seconds_modifier((uint64_t)digits) : 0};
    return KL_OK;
}

/* Builds INTERVAL with the fields that follow that word, and with the precision of its seconds. */
static enum kl_rc interval(const struct parsed_name *w, uint32_t fields, struct kl_type *ret, struct kl_err *err) {
    if (w->mod_count > 0 && kl_types__interval_fields(fields)->last != KL_IV_SECOND) {
        return kl_fail(err, KL_E_INVALID_SQL, "an interval type can have a precision only if it includes seconds");
    }
    KL_TRY(with_seconds(w, KL_T_INTERVAL, ret, err));
    ret->modifier |= fields;
    return KL_OK;
}

static uint8_t find(struct kl_slice words) {
    for (uint8_t id = 1; id < (uint8_t)KL_T_LIMIT; id++) {
        if (is_listed(kl_type_ops(id)->spellings, words)) {
            return id;
        }
    }
    return KL_T_NULL;
}

/* Rejects a name that no type has. A type of PostgreSQL or of a common extension is reported as a missing feature. */
static enum kl_rc reject_name(struct kl_slice name, struct kl_slice words, struct kl_err *err) {
    static const struct {
        const char *names, *hint;
    } missing[] = {{"timetz|time with time zone", "Use TIMESTAMPTZ, or store a TIME and the name of its zone."},
        {"halfvec", "Use vector, which has the same dimension and stores each element in 4 bytes."},
        {"citext", "Use TEXT, with a unique index on lower(column)."},
        {"money", "Use NUMERIC(19,2), which holds the same values."}, {"cidr", "Use INET."}, {"hstore", "Use JSONB."},
        {"int4range|int8range|numrange|tsrange|tstzrange|daterange|int4multirange|int8multirange|nummultirange|"
         "tsmultirange|tstzmultirange|datemultirange",
            "Store the bounds in separate columns."},
        {"bit|bit varying|varbit|xml|macaddr|macaddr8|point|line|lseg|box|path|polygon|circle|tsquery|jsonpath|"
         "name|oid|tid|xid|xid8|cid|int2vector|oidvector|aclitem|refcursor|pg_lsn|pg_snapshot|txid_snapshot|"
         "regclass|regcollation|regconfig|regdictionary|regnamespace|regoper|regoperator|regproc|regprocedure|"
         "regrole|regtype|ltree|sparsevec|geometry|geography",
            "Store the values as TEXT."}};
    enum kl_rc rc = unsupported(name, err);
    for (size_t i = 0; err != NULL && i < KL_LEN(missing); i++) {
        if (is_listed(missing[i].names, words)) {
            err->state = KL_STATE_FEATURE_NOT_SUPPORTED;
            kl_err_hint(err, "%s", missing[i].hint);
        }
    }
    return rc;
}

enum kl_rc kl_type_parse(struct kl_slice name, struct kl_type *ret, struct kl_err *err) {
    struct parsed_name w;
    int64_t bits;
    if (!split(name, &w)) {
        return unsupported(name, err);
    }
    struct kl_slice words = kl_slice_str(w.words);
    if (kl_slice_starts_with(words, KL_S("pg_catalog."))) {
        words = kl_slice_from(words, sizeof("pg_catalog.") - 1);
    }
    uint32_t fields;
    if (kl_slice_starts_with(words, KL_S("interval")) &&
        kl_types__interval_modifier(kl_slice_trim(kl_slice_from(words, strlen("interval"))), &fields) &&
        (fields == 0 || words.ptr[strlen("interval")] == ' ')) {
        return interval(&w, fields, ret, err);
    }
    uint8_t id = find(words);
    if (id == KL_T_VECTOR && w.mod_count > 0) {
        id = KL_T_EMBEDDING;
    }
    switch (id) {
    case KL_T_NULL:
        return reject_name(name, words, err);
    case KL_T_EMBEDDING:
        return embedding(&w, ret, err);
    case KL_T_DECIMAL:
        return decimal(&w, ret, err);
    case KL_T_TEXT:
        return string(&w, words, ret, err);
    case KL_T_TIME:
    case KL_T_TIMESTAMP:
    case KL_T_DATETIME:
        return with_seconds(&w, id, ret, err);
    case KL_T_JSON:
        *ret = kl_slice_eq_str(words, "jsonb") ? KL_TYPE(JSON) : kl_pg_type(KL_PG_JSON);
        return KL_OK;
    case KL_T_FLOAT: /* in FLOAT(p), p is the precision in bits */
        id = w.mod_count == 1 && mod_number(w.mods[0], &bits) && bits > 24 ? KL_T_DOUBLE : KL_T_FLOAT;
        break;
    default:
        break;
    }
    *ret = (struct kl_type){.id = id};
    return KL_OK;
}

/* ---- formatting ---- */

void kl_type_sql_name(struct kl_type t, struct kl_buf *out) {
    if (t.id == KL_T_ARRAY) {
        kl_type_sql_name(kl_type_scalar(t), out);
        kl_buf_puts(out, "[]");
        return;
    }
    if (t.id == KL_T_DECIMAL) {
        if (t.precision) {
            kl_buf_printf(out, "DECIMAL(%u, %u)", (unsigned)t.precision, (unsigned)t.scale);
        } else {
            kl_buf_puts(out, "NUMERIC");
        }
        return;
    }
    if (t.id == KL_T_EMBEDDING) {
        kl_buf_printf(out, t.dim ? "EMBEDDING(%u)" : "EMBEDDING", (unsigned)t.dim);
        return;
    }
    kl_buf_puts(out, t.id == KL_T_FLOAT ? "REAL" : kl_types__sql_name(t.id)); /* in SQL, FLOAT means DOUBLE */
}

void kl_type_json_name(struct kl_type t, struct kl_buf *out) {
    if (t.id == KL_T_ARRAY) {
        struct kl_type element = kl_pg_is_reg(t) ? KL_TYPE(TEXT) : kl_array_element(t);
        element = element.id == KL_T_RECORD ? KL_TYPE(JSON) : element;
        kl_buf_puts(out, "{\"Array\":");
        kl_type_json_name(element.id == KL_T_EMBEDDING && element.dim == 0 ? KL_TYPE(VECTOR) : element, out);
        kl_buf_putc(out, '}');
        return;
    }
    if (t.id == KL_T_DECIMAL) {
        /* If no precision is declared, report the maximum, so that strict clients receive numbers that they accept. */
        const struct kl_type fixed = kl_decimal_is_wide(t) ? kl_decimal_narrowed(t) : t;
        unsigned precision = fixed.precision ? fixed.precision : 38, scale = fixed.precision ? fixed.scale : 10;
        kl_buf_printf(out, "{\"Decimal\":{\"precision\":%u,\"scale\":%u%s}}", precision, scale,
            t.precision ? "" : ",\"unconstrained\":true");
        return;
    }
    if (t.id == KL_T_EMBEDDING) {
        kl_buf_printf(out, "{\"Embedding\":%u}", (unsigned)t.dim);
        return;
    }
    kl_buf_putc(out, '"');
    kl_buf_puts(out, json_name(t.id));
    kl_buf_putc(out, '"');
}

/* ---- parsing the JSON form ---- */

/* Parses the description, in valid JSON, of a type that is not an array. */
static enum kl_rc scalar_from_json_name(struct kl_slice json, struct kl_type *ret) {
    struct kl_slice decimal = kl_json_member(json, KL_S("Decimal"));
    int64_t precision, scale, dim;
    if (kl_slice_eq_str(kl_json_member(decimal, KL_S("unconstrained")), "true")) {
        *ret = KL_TYPE_NUMERIC;
        if (kl_json_int(decimal, "scale", &scale) && scale >= 0 && scale <= KL_DEC_DIGITS) {
            ret->scale = (uint8_t)scale;
        }
        return KL_OK;
    }
    if (kl_json_int(decimal, "precision", &precision) && kl_json_int(decimal, "scale", &scale)) {
        *ret = (struct kl_type){.id = KL_T_DECIMAL, .precision = (uint8_t)precision, .scale = (uint8_t)scale};
        return precision >= 1 && precision <= 38 && scale >= 0 && scale <= precision ? KL_OK : KL_E_INVALID_INPUT;
    }
    if (kl_json_int(json, "Embedding", &dim)) {
        *ret = (struct kl_type){.id = KL_T_EMBEDDING, .dim = (uint16_t)dim};
        return dim >= 1 && dim <= DIMENSION_MAX ? KL_OK : KL_E_INVALID_INPUT;
    }
    for (size_t i = 0; i < KL_LEN(type_names); i++) {
        if (type_names[i].json && type_names[i].id != KL_T_ARRAY && kl_json_kind(json) == KL_JSON_STRING &&
            kl_json_string_is(json, kl_slice_str(type_names[i].json))) {
            *ret = (struct kl_type){.id = type_names[i].id};
            return KL_OK;
        }
    }
    return KL_E_INVALID_INPUT;
}

enum kl_rc kl_type_from_json_name(struct kl_slice json, struct kl_type *ret) {
    if (!kl_json_valid(json)) {
        return KL_E_INVALID_INPUT;
    }
    struct kl_slice element = kl_json_member(json, KL_S("Array"));
    KL_TRY(scalar_from_json_name(element.len > 0 ? element : json, ret));
    if (element.len > 0) {
        ret->pg = ret->id == KL_T_JSON ? KL_PG_JSON : KL_PG_DEFAULT; /* A cast to jsonb[] would rewrite the elements. */
        *ret = kl_array_type(*ret);
    }
    return KL_OK;
}

/* Interprets the signatures of func.def. See signature.h. */
#include "sql/func/signature.h"
#include "types/array.h"

static const struct {
    uint8_t type;
    const char *name; /* the name of a parameter in hints, if it is not that of `type` */
} items[KL_SIG_LIMIT] = {
    [KL_SIG_BOOLEAN] = {.type = KL_T_BOOLEAN},
    [KL_SIG_TEXT] = {.type = KL_T_TEXT},
    [KL_SIG_JSON] = {.type = KL_T_JSON},
    [KL_SIG_BYTES] = {.type = KL_T_BYTES},
    [KL_SIG_UUID] = {.type = KL_T_UUID},
    [KL_SIG_INET] = {.type = KL_T_INET},
    [KL_SIG_DATE] = {.type = KL_T_DATE},
    [KL_SIG_TIME] = {.type = KL_T_TIME},
    [KL_SIG_TIMESTAMP] = {.type = KL_T_TIMESTAMP},
    [KL_SIG_INTERVAL] = {.type = KL_T_INTERVAL},
    [KL_SIG_TSVECTOR] = {.type = KL_T_TSVECTOR},
    [KL_SIG_SMALLINT] = {.type = KL_T_SMALLINT, .name = "integer"},
    [KL_SIG_INT] = {.type = KL_T_INT, .name = "integer"},
    [KL_SIG_BIGINT] = {.type = KL_T_BIGINT, .name = "integer"},
    [KL_SIG_DECIMAL] = {.type = KL_T_DECIMAL, .name = "number"},
    [KL_SIG_FLOAT] = {.type = KL_T_FLOAT, .name = "number"},
    [KL_SIG_DOUBLE] = {.type = KL_T_DOUBLE, .name = "number"},
    [KL_SIG_JSONB] = {.type = KL_T_JSON},
    [KL_SIG_TIMESTAMPTZ] = {.type = KL_T_DATETIME},
    [KL_SIG_TYPED_BYTES] = {.type = KL_T_BYTES},
    [KL_SIG_TYPED_JSON] = {.type = KL_T_JSON},
    [KL_SIG_TYPED_TEXT] = {.type = KL_T_TEXT},
    [KL_SIG_TSQUERY] = {.name = "tsquery"},
    [KL_SIG_TYPED_TSQUERY] = {.name = "tsquery"},
    [KL_SIG_ANY_ARRAY] = {.name = "array"},
    [KL_SIG_ELEMENT] = {.name = "element"},
    [KL_SIG_ANY] = {.name = "anything"},
    [KL_SIG_NUMERIC] = {.name = "number"},
    [KL_SIG_ANY_NUMBER] = {.name = "number"},
    [KL_SIG_EXACT_NUMBER] = {.name = "number"},
    [KL_SIG_ANY_TIMESTAMP] = {.name = "timestamp"},
    [KL_SIG_ANY_ENUM] = {.name = "enum"},
    [KL_SIG_JSON_KEY] = {.name = "text"},
    [KL_SIG_KEY_LIST] = {.name = "text"},
    [KL_SIG_WEIGHT_LIST] = {.name = "text"},
    [KL_SIG_VECTOR] = {.name = "embedding"},
};

struct kl_type kl_sig_type(enum kl_sig item) {
    switch (item) {
    case KL_SIG_VOID:
        return kl_pg_type(KL_PG_VOID);
    case KL_SIG_TEXT_ARRAY:
        return kl_array_type(KL_TYPE(TEXT));
    case KL_SIG_INT_ARRAY:
        return kl_array_type(KL_TYPE(INT));
    case KL_SIG_JSON:
        return kl_pg_type(KL_PG_JSON);
    case KL_SIG_TSQUERY:
        return kl_pg_type(KL_PG_TSQUERY);
    case KL_SIG_NUMERIC:
        return KL_TYPE_NUMERIC;
    case KL_SIG_DECIMAL_SCALE_6:
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = 38, .scale = 6};
    default:
        return (struct kl_type){.id = items[item].type};
    }
}

/* ---- parameters ---- */

enum kl_sig kl_sig_param(const uint8_t *params, size_t i) {
    enum kl_sig last = KL_SIG_END;
    for (; *params != KL_SIG_END; params++) {
        if (*params == KL_SIG_OPTIONAL) {
            continue;
        }
        if (*params == KL_SIG_REPEATED) {
            return last;
        }
        last = *params;
        if (i-- == 0) {
            return last;
        }
    }
    return KL_SIG_END;
}

size_t kl_sig_min_args(const uint8_t *params) {
    size_t n = 0;
    while (params[n] > KL_SIG_REPEATED) {
        n++;
    }
    return n;
}

bool kl_sig_accepts(enum kl_sig param, struct kl_type t, struct kl_type *ret_to) {
    bool untyped = t.id == KL_T_NULL;
    struct kl_type own = kl_sig_type(param);
    *ret_to = KL_TYPE(NULL);
    switch (param) {
    case KL_SIG_TEXT:
        *ret_to = KL_TYPE(TEXT);
        return untyped || kl_type_is_text(t.id);
    case KL_SIG_TYPED_TEXT:
        *ret_to = own;
        return t.id == own.id;
    case KL_SIG_KEY_LIST:
    case KL_SIG_WEIGHT_LIST:
        *ret_to = KL_TYPE(TEXT);
        return untyped || kl_type_is_text(t.id) || t.id == KL_T_ARRAY;
    case KL_SIG_JSON:
    case KL_SIG_JSONB:
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        return untyped || kl_type_is_text(t.id);
    case KL_SIG_BIGINT:
        *ret_to = KL_TYPE(BIGINT);
        return untyped || kl_type_is_integer(t.id);
    case KL_SIG_INT:
        *ret_to = KL_TYPE(INT);
        return t.id == KL_T_INT || t.id == KL_T_SMALLINT;
    case KL_SIG_SMALLINT:
        *ret_to = KL_TYPE(SMALLINT);
        return t.id == KL_T_SMALLINT;
    case KL_SIG_DOUBLE:
    case KL_SIG_ANY_NUMBER:
        *ret_to = untyped ? KL_TYPE(DOUBLE) : *ret_to;
        return untyped || kl_type_is_number(t.id);
    case KL_SIG_ELEMENT:
        return t.id != KL_T_ARRAY;
    case KL_SIG_NUMERIC:
        *ret_to = untyped ? own : *ret_to;
        return untyped || t.id == KL_T_DECIMAL || kl_type_is_integer(t.id);
    case KL_SIG_EXACT_NUMBER:
        return t.id == KL_T_DECIMAL || kl_type_is_integer(t.id);
    case KL_SIG_ANY:
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        return true;
    case KL_SIG_TYPED_BYTES:
    case KL_SIG_TYPED_JSON:
    case KL_SIG_TSVECTOR:
    case KL_SIG_FLOAT:
    case KL_SIG_DECIMAL:
    case KL_SIG_TIME:
        return t.id == own.id;
    case KL_SIG_JSON_KEY:
        *ret_to = kl_type_is_integer(t.id) ? KL_TYPE(BIGINT) : KL_TYPE(TEXT);
        return untyped || kl_type_is_integer(t.id) || kl_type_is_text(t.id);
    case KL_SIG_ANY_TIMESTAMP:
        *ret_to = untyped ? KL_TYPE(TIMESTAMP) : *ret_to;
        return untyped || kl_type_is_point(t.id);
    case KL_SIG_ANY_ENUM:
        return untyped || (t.id == KL_T_TEXT && kl_type_enum(t) != NULL);
    case KL_SIG_TSQUERY:
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        return untyped || t.pg == KL_PG_TSQUERY;
    case KL_SIG_TYPED_TSQUERY:
        return t.pg == KL_PG_TSQUERY;
    case KL_SIG_VECTOR:
        *ret_to = untyped ? KL_TYPE(TEXT) : *ret_to;
        *ret_to = t.id == KL_T_ARRAY ? KL_TYPE(VECTOR) : *ret_to;
        return untyped || t.id == KL_T_ARRAY || kl_type_is_vector(t.id) || kl_type_is_text(t.id);
    default:
        *ret_to = untyped ? own : *ret_to;
        return own.id != KL_T_NULL && (untyped || t.id == own.id);
    }
}

struct kl_type kl_sig_client_type(enum kl_sig param) {
    switch (param) {
    case KL_SIG_KEY_LIST:
        return kl_pg_array_of(KL_TYPE(TEXT));
    case KL_SIG_WEIGHT_LIST:
        return kl_pg_array_of(KL_TYPE(FLOAT));
    case KL_SIG_JSON:
    case KL_SIG_JSONB:
        return kl_sig_type(param);
    default:
        return KL_TYPE(NULL);
    }
}

void kl_sig_print(const struct kl_func *f, struct kl_buf *out) {
    bool optional = false;
    kl_buf_printf(out, "%s(", f->name);
    for (const uint8_t *p = f->params; *p != KL_SIG_END; p++) {
        if (*p == KL_SIG_OPTIONAL) {
            optional = true;
        } else if (*p == KL_SIG_REPEATED) {
            kl_buf_puts(out, " …");
        } else {
            const char *name = items[*p].name != NULL ? items[*p].name : kl_type_ops(items[*p].type)->name;
            kl_buf_printf(out, optional ? "[%s%s]" : "%s%s", p > f->params ? ", " : "", name);
        }
    }
    kl_buf_puts(out, ")");
}

/* ---- results ---- */

/* Returns the precision of the first argument after rounding to an integer, including one digit for a carry. The
 * precision is kept minimal, because excess integer digits reduce the scale of later operations on the result. */
static uint8_t integer_digits(struct kl_expr *const *args) {
    struct kl_type t = args[0]->type;
    return t.id == KL_T_DECIMAL && t.precision > 0 ? (uint8_t)KL_MIN(38, t.precision - t.scale + 1) : 38;
}

/* Returns the array type that holds all array and element arguments of a call, whose decimals may differ in scale. */
static struct kl_type common_array(const struct kl_func *f, struct kl_expr *const *args) {
    struct kl_type t = kl_array_type(kl_array_element(kl_array_type(args[0]->type)));
    for (size_t i = 1; f->params[i] == KL_SIG_ANY_ARRAY || f->params[i] == KL_SIG_ELEMENT; i++) {
        kl_type_common(t, kl_array_type(args[i]->type), &t);
    }
    return t;
}

struct kl_type kl_sig_result(const struct kl_func *f, struct kl_expr *const *args) {
    switch (f->result) {
    case KL_SIG_WHOLE_DECIMAL:
        return (struct kl_type){.id = KL_T_DECIMAL, .precision = integer_digits(args)};
    case KL_SIG_ROUNDED_DECIMAL:
        if (args[0]->type.id == KL_T_DECIMAL && args[0]->type.precision == 0) {
            return kl_type_unmodified(args[0]->type);
        }
        return (struct kl_type){.id = KL_T_DECIMAL,
            .precision = (uint8_t)(args[0]->type.id == KL_T_DECIMAL ? KL_MIN(38, args[0]->type.precision + 1) : 38),
            .scale = args[0]->type.scale};
    case KL_SIG_OTHER_TIMESTAMP:
        return args[1]->type.id == KL_T_DATETIME ? KL_TYPE(TIMESTAMP) : KL_TYPE(DATETIME);
    case KL_SIG_SAME_TIMESTAMP:
        return args[1]->type.id == KL_T_DATE ? KL_TYPE(DATETIME) : kl_type_unmodified(args[1]->type);
    case KL_SIG_ANY_ARRAY:
        return common_array(f, args);
    case KL_SIG_ELEMENT:
        return kl_array_element(args[0]->type);
    case KL_SIG_SAME_TYPE:
        return kl_type_unmodified(args[0]->type);
    case KL_SIG_SAME_JSON:
        return kl_sig_type(args[0]->type.pg == KL_PG_JSON ? KL_SIG_JSON : KL_SIG_JSONB);
    default:
        return kl_sig_type(f->result);
    }
}

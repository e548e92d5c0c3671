/* Distance functions for vectors. An argument is a vector or a string such as [0.1, 0.2]. A literal is parsed once
 * at bind time, and a parameter once per statement. */
#include "sql/func/family.h"

#include <math.h>
#include <stdio.h>

#define MAX_DIM 8192
#define TEXT_STEPS 20 /* CPU steps charged for each byte of a vector that is parsed for a row */

static enum kl_rc fail(const char *name, enum kl_rc rc, const char *message, struct kl_err *err) {
    name = strcmp(name, "<=>") == 0 ? "cosine_distance" : name;
    name = strcmp(name, "<->") == 0 ? "l2_distance" : name;
    char upper[32];
    size_t n = 0;
    for (; name[n] && n + 1 < sizeof(upper); n++) {
        upper[n] = (char)kl_utf8_upper((unsigned char)name[n]);
    }
    upper[n] = '\0';
    return kl_fail(err, rc, "%s() %s", upper, message);
}

static enum kl_rc fail_dims(const char *name, uint32_t a, uint32_t b, struct kl_err *err) {
    char message[80];
    snprintf(message, sizeof(message), "dimension mismatch: row has %u, query has %u", a, b);
    return fail(name, KL_E_TYPE, message, err);
}

struct vector {
    const char *data; /* array of floats, which may be unaligned */
    uint32_t dim;
};

/* Parses "[x, y, ...]" into `out`. Returns false on a syntax error, a value that is not a finite float, or more than
 * MAX_DIM values. */
static bool parse_numbers(struct kl_slice s, float *out, uint32_t *ret_dim) {
    s = kl_slice_trim(s);
    if (s.len < 2 || s.ptr[0] != '[' || s.ptr[s.len - 1] != ']') {
        return false;
    }
    s = kl_slice_trim(kl_slice(s.ptr + 1, s.len - 2));
    uint32_t n = 0;
    while (s.len > 0) {
        const char *comma = memchr(s.ptr, ',', s.len);
        size_t len = comma ? (size_t)(comma - s.ptr) : s.len;
        double d;
        if (n == MAX_DIM || !kl_parse_double(kl_slice_trim(kl_slice(s.ptr, len)), &d) || !isfinite((float)d)) {
            return false;
        }
        out[n++] = (float)d;
        if (!comma) {
            break;
        }
        s = kl_slice_from(s, len + 1);
        if (s.len == 0) { /* a trailing comma is invalid */
            return false;
        }
    }
    *ret_dim = n;
    return true;
}

/* Parses a non-empty vector from a string into the arena. `name` is the SQL function to report in errors. */
static enum kl_rc parse_vector(
    const char *name, struct kl_slice s, struct kl_arena *arena, struct vector *ret, struct kl_err *err) {
    size_t max_dim = 1;
    for (size_t i = 0; i < s.len; i++) {
        max_dim += s.ptr[i] == ',';
    }
    float *data = kl_arena_alloc(arena, KL_MIN(max_dim, (size_t)MAX_DIM) * sizeof(float));
    KL_TRY_ALLOC(data, err);
    if (!parse_numbers(s, data, &ret->dim)) {
        char message[160];
        snprintf(
            message, sizeof(message), "failed to parse JSON query vector: %.*s", (int)KL_MIN(s.len, (size_t)80), s.ptr);
        return fail(name, KL_E_TYPE, message, err);
    }
    if (ret->dim == 0) {
        return fail(name, KL_E_EXEC, "query vector cannot be empty", err);
    }
    ret->data = (const char *)data;
    return KL_OK;
}

static enum kl_rc vector_of(
    const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *v, struct vector *ret, struct kl_err *err) {
    if (kl_type_is_vector(v->type)) {
        *ret = (struct vector){v->s, v->len / (uint32_t)sizeof(float)};
        return KL_OK;
    }
    KL_TRY(kl_eval_charge(ev, TEXT_STEPS * (uint64_t)v->len, err));
    return parse_vector(e->func->name, kl_val_slice(v), ev->arena, ret, err);
}

static enum kl_rc eval_distance(KL_FUNC_ARGS, enum kl_metric m, double sign) {
    struct vector a, b;
    KL_TRY(vector_of(e, ev, &args[0], &a, err));
    KL_TRY(vector_of(e, ev, &args[1], &b, err));
    if (a.dim != b.dim) {
        return fail_dims(e->func->name, a.dim, b.dim, err);
    }
    /* The operators return DOUBLE, and the named functions return FLOAT. */
    double d = sign * kl_distance_in_scan(m, a.data, b.data, a.dim);
    *ret = (struct kl_val){.type = e->type.id, .d = e->type.id == KL_T_FLOAT ? (double)(float)d : d};
    return KL_OK;
}

enum kl_rc kl_func__cosine_distance(KL_FUNC_ARGS) { return eval_distance(e, ev, args, ret, err, KL_METRIC_COSINE, 1); }

enum kl_rc kl_func__l2_distance(KL_FUNC_ARGS) { return eval_distance(e, ev, args, ret, err, KL_METRIC_L2, 1); }

enum kl_rc kl_func__dot_distance(KL_FUNC_ARGS) { return eval_distance(e, ev, args, ret, err, KL_METRIC_DOT, 1); }

enum kl_rc kl_func__inner_product(KL_FUNC_ARGS) { return eval_distance(e, ev, args, ret, err, KL_METRIC_DOT, -1); }

enum kl_rc kl_func__vector_dims(KL_FUNC_ARGS) {
    struct vector v;
    KL_TRY(vector_of(e, ev, &args[0], &v, err));
    *ret = kl_val_int(KL_T_INT, v.dim);
    return KL_OK;
}

enum kl_rc kl_func__vector_norm(KL_FUNC_ARGS) {
    struct vector v;
    double sum = 0;
    KL_TRY(vector_of(e, ev, &args[0], &v, err));
    for (uint32_t i = 0; i < v.dim; i++) {
        float x;
        memcpy(&x, v.data + i * sizeof(x), sizeof(x));
        sum += (double)x * (double)x;
    }
    *ret = kl_val_double(sqrt(sum));
    return KL_OK;
}

enum kl_rc kl_func__prepare_vectors(
    struct kl_expr_builder *b, const char *name, struct kl_expr **pair, int position, struct kl_err *err) {
    for (int i = 0; i < 2; i++) {
        const struct kl_expr *other = pair[!i];
        if (pair[i]->kind == KL_EXPR_KIND_PARAM && pair[i]->type.id == KL_T_JSON && kl_type_is_vector(other->type.id)) {
            /* The client sent the vector as a JSON array. Treat the parameter as an untyped string, so that it is
             * parsed only once. */
            KL_TRY(kl_expr_param(b, pair[i]->index, KL_TYPE(NULL), &pair[i], err));
        }
        if (!kl_expr__is_unknown(pair[i])) {
            continue;
        }
        if (pair[i]->kind == KL_EXPR_KIND_PARAM) {
            if (kl_type_is_vector(other->type.id)) {
                KL_TRY(kl_expr__coerce(b, pair[i], other->type, position, &pair[i], err));
            }
            continue;
        }
        if (pair[i]->value.null) {
            continue;
        }
        struct vector v;
        KL_TRY(parse_vector(name, kl_val_slice(&pair[i]->value), b->arena, &v, err));
        if (other->type.id == KL_T_EMBEDDING && other->type.dim != v.dim) {
            return fail_dims(name, other->type.dim, v.dim, err);
        }
        struct kl_val as = kl_val_str(KL_T_EMBEDDING, kl_slice(v.data, (size_t)v.dim * sizeof(float)));
        KL_TRY(kl_expr_const(b, as, &pair[i], err));
    }
    return KL_OK;
}

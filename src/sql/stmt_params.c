/* Gives the parameters of a JSON request the types that a PostgreSQL driver would send.
 *
 * A driver lets the server describe a statement, and then sends values of the described types. This file does both in
 * one step: it binds the statement with untyped parameters, caches the types that the binder infers, and converts each
 * value. The statement is then bound like that of a driver, so its result has the types of its description.
 *
 * The types are cached by fingerprint, so that statements which differ in their literals or in the number of their
 * VALUES rows share them. They are therefore indexed by the fingerprint's values rather than by the parameters. */
#include "sql/expr/charged.h"
#include "sql/plan/fingerprint_cache.h"
#include "sql/plan/plan_cache.h"
#include "sql/settings/settings.h"

#include "sql/stmt.h"
#include "types/pg_type.h"
#include "types/timestamp_number.h"

/* ---- inferring types ---- */

/* Binds a statement only to infer the types of its values, and caches them under `key`. An invalid statement is not an
 * error here, because the types of the JSON values may make it valid. If it was a fingerprint, ret->n is then 0. */
static enum kl_rc infer(const struct kl_typing *t, struct kl_query_input in, struct kl_inference *ret) {
    struct kl_inferred *types = KL_ARENA_ARRAY(t->arena, struct kl_inferred, in.n_types + 1);
    KL_TRY_ALLOC(types != NULL, t->err);
    struct kl_sql_ctx ctx = *t->ctx;
    ctx.live = false;
    ctx.skips_triggers = true;
    in.declared = !ctx.http_options;
    in.inferred = types;

    struct kl_plan *plan = NULL;
    enum kl_rc rc = kl_sql__bind_query(&ctx, &in, &plan, t->err);
    kl_plan_unref(plan);
    if (kl_rc_lacks_memory(rc) || rc == KL_E_NEEDS_POOL) {
        return rc;
    }
    kl_err_clear(t->err);
    KL_TRY(kl_sql__work(0, t->err)); /* the types must not depend on the budget */

    ret->types = types;
    ret->n = rc == KL_OK || in.plain ? in.n_types : 0;
    if (ctx.cache != NULL) {
        kl_sql__cache_put_inference(ctx.cache, kl_cat_version(ctx.cat), ret);
    }
    return KL_OK;
}

/* Returns true if the types for ret->key are cached. They are valid until the cache changes. */
static bool find_inference(const struct kl_typing *t, struct kl_inference *ret) {
    const struct kl_cached *known = ret->key.len > 0 ? kl_sql__find_cached(t->ctx, ret->key) : NULL;
    if (known != NULL) {
        ret->types = known->inferred;
        ret->n = known->n_inferred;
    }
    return known != NULL;
}

/* Sets types[i] to the type of parameter i, by way of the statement's fingerprint. Returns KL_E_DECLINED if that cannot
 * be planned. */
static enum kl_rc infer_by_fingerprint(struct kl_typing *t, struct kl_params untyped, struct kl_inferred *types) {
    const struct kl_fingerprint_input in = {
        .stmt = t->stmt, .prefix = t->prefix, .params = untyped.vals, .n_params = untyped.n, .arena = t->arena};
    struct kl_fingerprint fingerprint;
    KL_TRY(kl_sql__cached_fingerprint(kl_sql__fingerprints_of(t->ctx->cache), &in, &fingerprint, t->err));
    if (!fingerprint.usable) {
        return KL_E_DECLINED;
    }
    if (fingerprint.n_values == 0) {
        return KL_OK; /* only other statements of the request have parameters */
    }

    struct kl_inference inference = {.key = fingerprint.key};
    if (!find_inference(t, &inference)) {
        char *text;
        struct kl_type *own;
        KL_TRY(kl_sql__fingerprint_text(&fingerprint, t->arena, &text, &own, t->err));
        KL_TRY(
            infer(t, (struct kl_query_input){.text = text, .types = own, .n_types = fingerprint.n_values}, &inference));
        t->inference = inference;
    }
    if (inference.n == 0) {
        return KL_E_DECLINED;
    }

    KL_ASSERT(inference.n == fingerprint.n_values);
    for (size_t i = 0; i < fingerprint.n_vals; i++) {
        size_t number = kl_sql__placeholder_number(&fingerprint.vals[i]);
        if (number > 0 && types[number - 1].type.id == KL_T_NULL) {
            types[number - 1] = inference.types[i % inference.n];
        } else if (number > 0) { /* in VALUES, each occurrence of a parameter is a value of its own */
            types[number - 1].is_reused = true;
        }
    }
    return KL_OK;
}

/* Sets types[i] to the type of parameter i, from the statement's original text. */
static enum kl_rc infer_by_text(struct kl_typing *t, struct kl_params untyped, struct kl_inferred *types) {
    struct kl_inference inference = {0};
    KL_TRY(kl_sql__plain_key(t->prefix, t->stmt, untyped, t->arena, &inference.key, t->err));
    if (!find_inference(t, &inference)) {
        struct kl_query_input in;
        KL_TRY(kl_sql__plain_input(t->stmt, untyped, t->arena, &in, t->err));
        KL_TRY(infer(t, in, &inference));
        t->inference = inference;
    }
    KL_ASSERT(inference.n == untyped.n);
    memcpy(types, inference.types, untyped.n * sizeof(*types));
    return KL_OK;
}

/* ---- converting values ---- */

/* Casts *v, and returns whether that succeeded. Otherwise the value is unchanged, and its use reports the error. */
static bool try_cast(const struct kl_typing *t, struct kl_type to, enum kl_cast mode, struct kl_val *v) {
    struct kl_eval ev = {.arena = t->arena, .steps = kl_sql__cast_steps()};
    struct kl_val cast = *v;
    if (kl_eval_cast(&ev, kl_session_time(t->ctx->session), to, mode, &cast, NULL) != KL_OK) {
        return false;
    }
    *v = cast;
    return true;
}

/* Replaces a number or a boolean with the untyped string that a driver would send for it. */
static enum kl_rc to_untyped_text(const struct kl_typing *t, struct kl_val *v) {
    KL_TRY(kl_val_cast(v, KL_TYPE(TEXT), KL_CAST_EXPLICIT, t->arena, v, t->err));
    v->flags = KL_VAL_UNKNOWN;
    return KL_OK;
}

/* Converts a number or a boolean to a numeric type or to JSON. Only an assignment rounds: 1.5 as an integer operand
 * becomes a string that the statement rejects, as it does for a driver. */
static enum kl_rc convert_scalar(const struct kl_typing *t, struct kl_inferred to, struct kl_val *v) {
    if (kl_type_is_integer(v->type) && kl_type_is_integer(to.type.id) && try_cast(t, to.type, KL_CAST_ASSIGN, v)) {
        return KL_OK;
    }
    struct kl_val text = *v;
    KL_TRY(to_untyped_text(t, &text));
    if (try_cast(t, to.type, KL_CAST_EXPLICIT, &text) || !to.is_assigned) {
        *v = text;
    }
    return KL_OK;
}

/* Converts a number to a timestamp, as microseconds. */
static enum kl_rc convert_microseconds(const struct kl_typing *t, struct kl_type to, struct kl_val *v) {
    struct kl_val number = *v;
    if (try_cast(t, KL_TYPE(DOUBLE), KL_CAST_ASSIGN, &number)) {
        KL_TRY(kl_timestamp_check_number(to, number.d, t->err));
    }
    try_cast(t, to, KL_CAST_ASSIGN, v);
    return KL_OK;
}

/* Converts a JSON value to the type of its parameter. */
static enum kl_rc convert(struct kl_typing *t, struct kl_inferred to, struct kl_val *v) {
    const bool is_scalar = kl_type_is_number(v->type) || v->type == KL_T_BOOLEAN;
    if (to.type.id == KL_T_TEXT && is_scalar && t->writes_scalars_as_text) {
        return to_untyped_text(t, v);
    }
    if (to.type.id == KL_T_NULL || to.type.id == KL_T_TEXT) {
        t->has_scalar_for_text |= to.type.id == KL_T_TEXT && is_scalar;
        return KL_OK;
    }
    if (v->null) {
        *v = kl_pg_null(to.type);
        return KL_OK;
    }

    /* A list stays untyped text, which keeps the statement's fingerprint usable. The plan converts it. */
    const bool is_string = v->flags & KL_VAL_UNKNOWN;
    const bool is_list = v->type == KL_T_JSON && kl_slice_starts_with(kl_val_slice(v), KL_S("["));
    if ((is_string || is_list) && (kl_pg_is_array(to.type) || kl_type_is_vector(to.type.id))) {
        *v = kl_pg_untyped_text(to.type, kl_val_slice(v));
        return KL_OK;
    }

    /* Each use converts such a value itself, because one column's type could lose a part that another use needs. */
    const bool are_numbers = kl_type_is_number(v->type) && kl_type_is_number(to.type.id);
    if (to.is_assigned && to.is_reused && (is_string || are_numbers)) {
        return KL_OK;
    }
    if (are_numbers || (is_scalar && to.type.id == KL_T_JSON)) {
        return convert_scalar(t, to, v);
    }

    const bool is_timestamp = to.type.id == KL_T_TIMESTAMP || to.type.id == KL_T_DATETIME;
    if (is_timestamp && kl_type_is_number(v->type)) {
        return convert_microseconds(t, to.type, v);
    }

    /* The other conversions, such as from days to a date, apply only to the value of a column. */
    const bool is_encoded = v->type == KL_T_JSON && (to.type.id == KL_T_BYTES || kl_type_is_vector(to.type.id));
    if (to.is_assigned || is_encoded) {
        try_cast(t, to.type, KL_CAST_ASSIGN, v);
    } else if (is_string && !kl_pg_is_reg(to.type)) {
        try_cast(t, to.type, KL_CAST_EXPLICIT, v);
    }
    return KL_OK;
}

enum kl_rc kl_sql__type_params(struct kl_typing *t, struct kl_params params, struct kl_params *ret) {
    struct kl_val *vals = KL_ARENA_ARRAY(t->arena, struct kl_val, params.n);
    struct kl_inferred *types = KL_ARENA_ARRAY(t->arena, struct kl_inferred, params.n);
    KL_TRY_ALLOC(vals != NULL && types != NULL, t->err);

    for (size_t i = 0; i < params.n; i++) {
        vals[i] = params.vals[i].flags & KL_VAL_FROM_JSON ? kl_sql__placeholder(i + 1) : params.vals[i];
    }
    const struct kl_params untyped = {vals, params.n};
    enum kl_rc rc = infer_by_fingerprint(t, untyped, types);
    KL_TRY(rc == KL_E_DECLINED ? infer_by_text(t, untyped, types) : rc);

    for (size_t i = 0; i < params.n; i++) {
        if (params.vals[i].flags & KL_VAL_FROM_JSON) {
            vals[i] = params.vals[i];
            vals[i].flags &= (uint8_t)~KL_VAL_FROM_JSON;
            vals[i] = kl_sql__narrowed(vals[i]); /* like a literal, unless the context has another type */
            KL_TRY(convert(t, types[i], &vals[i]));
        }
    }
    *ret = (struct kl_params){vals, params.n};
    return kl_sql__work(0, t->err); /* a cast may have failed only because of the budget */
}

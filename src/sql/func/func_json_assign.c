/* Implements SET column[a][b] = value for jsonb. Unlike jsonb_set(), the assignment creates the missing objects and
 * arrays of its path, and pads an array with nulls. The result is normalized by the caller. */
#include "sql/func/family.h"

#define PADDING_MAX 100000 /* maximum number of nulls that one subscript adds to an array */
#define MEMBER_STEPS 30    /* CPU steps charged for copying a member or an element */

struct assignment {
    struct kl_buf out;
    const struct kl_slice *path;
    size_t n;
    struct kl_slice value;
    struct kl_err *err;
};

static enum kl_rc put_assigned(struct assignment *a, struct kl_slice at, size_t depth);

static bool parse_index(struct kl_slice step, int64_t *ret) {
    return kl_parse_i64(step, ret) && kl_int_fits(KL_T_INT, *ret);
}

/* Appends an object whose last member is the assigned one. */
static enum kl_rc put_object(struct assignment *a, struct kl_slice at, size_t depth) {
    struct kl_json_walk w;
    struct kl_slice key, value, old = KL_SLICE_NONE;
    kl_buf_putc(&a->out, '{');
    kl_json_walk(&w, at, true);
    while (kl_json_next(&w, &key, &value) && kl_steps_may_append(&a->out, MEMBER_STEPS + value.len)) {
        if (kl_json_string_is(key, a->path[depth])) {
            old = value;
            continue;
        }
        kl_buf_slice(&a->out, key);
        kl_buf_putc(&a->out, ':');
        kl_buf_slice(&a->out, value);
        kl_buf_putc(&a->out, ',');
    }

    kl_json_str(&a->out, a->path[depth]);
    kl_buf_putc(&a->out, ':');
    KL_TRY(put_assigned(a, old, depth + 1));
    kl_buf_putc(&a->out, '}');
    return KL_OK;
}

/* Appends an array in which the element at `index` is assigned. */
static enum kl_rc put_array(struct assignment *a, struct kl_slice at, int64_t index, size_t depth) {
    int64_t length = kl_json_length(at);
    if (index < -length) {
        return kl_fail_state(a->err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
            "path element at position %zu is out of range: %lld", depth + 1, (long long)index);
    }
    if (index > length + PADDING_MAX) {
        return kl_fail(a->err, KL_E_TOO_LARGE, "an assignment can extend an array by at most %d elements", PADDING_MAX);
    }
    index += index < 0 ? length : 0;

    struct kl_json_walk w;
    kl_json_walk(&w, at, false);
    for (int64_t i = 0; i < KL_MAX(length, index + 1); i++) {
        struct kl_slice key, value = KL_SLICE_NONE;
        if (i < length) {
            kl_json_next(&w, &key, &value);
        }
        if (!kl_steps_may_append(&a->out, MEMBER_STEPS + value.len)) {
            break;
        }
        kl_buf_putc(&a->out, i == 0 ? '[' : ',');
        if (i == index) {
            KL_TRY(put_assigned(a, value, depth + 1));
        } else {
            kl_buf_slice(&a->out, i < length ? value : KL_S("null"));
        }
    }
    kl_buf_putc(&a->out, ']');
    return KL_OK;
}

/* Appends the value `at`, with the rest of the path assigned. at.ptr is NULL if the value does not exist yet. */
static enum kl_rc put_assigned(struct assignment *a, struct kl_slice at, size_t depth) {
    if (depth == a->n) {
        kl_buf_slice(&a->out, a->value);
        return KL_OK;
    }
    int64_t index = 0;
    bool is_index = parse_index(a->path[depth], &index);
    if (at.ptr == NULL) {
        return is_index ? put_array(a, KL_S("[]"), KL_MAX(index, (int64_t)0), depth) : put_object(a, KL_S("{}"), depth);
    }

    switch (kl_json_kind(at)) {
    case KL_JSON_OBJECT:
        return put_object(a, at, depth);
    case KL_JSON_ARRAY:
        if (!is_index) {
            return kl_fail_state(a->err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
                "path element at position %zu is not an integer: \"%.*s\"", depth + 1,
                KL_FMT(kl_utf8_cut(a->path[depth], 100)));
        }
        return put_array(a, at, index, depth);
    default:
        kl_fail_state(a->err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot replace existing key");
        kl_err_hint(a->err, "The path assumes that the value is an object or an array, but it is a scalar.");
        return KL_E_EXEC;
    }
}

/* The arguments are the column, the value, and the subscripts. */
enum kl_rc kl_func__json_assign(KL_FUNC_ARGS) {
    size_t n = e->n_args - 2;
    struct kl_slice *path = KL_ARENA_ARRAY(ev->arena, struct kl_slice, n);
    KL_TRY_ALLOC(path != NULL, err);
    for (size_t i = 0; i < n; i++) {
        const struct kl_val *step = &args[i + 2];
        if (step->null) {
            return kl_fail_state(
                err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "jsonb subscript in assignment must not be null");
        }
        if (step->type != KL_T_TEXT && !kl_type_is_integer(step->type)) {
            return kl_fail_state(
                err, KL_E_TYPE, KL_STATE_DATATYPE_MISMATCH, "jsonb subscript must have type integer or text");
        }
        struct kl_val text;
        KL_TRY(kl_val_cast(step, KL_TYPE(TEXT), KL_CAST_EXPLICIT, ev->arena, &text, err));
        path[i] = kl_val_slice(&text);
    }

    KL_TRY(args[1].null ? KL_OK : kl_func__check_json(&args[1], err));
    struct kl_slice empty = args[2].type == KL_T_TEXT ? KL_S("{}") : KL_S("[]");
    struct assignment a = {kl_func__buf(ev), path, n, args[1].null ? KL_S("null") : kl_val_slice(&args[1]), err};
    enum kl_rc rc = put_assigned(&a, args[0].null ? empty : kl_val_slice(&args[0]), 0);
    if (rc != KL_OK) {
        kl_buf_deinit(&a.out);
        return rc;
    }
    return kl_func__return_buf(ev, &a.out, KL_T_JSON, ret, err);
}

/* Functions that build and modify JSON. JSON is stored as text. New objects and arrays are written without whitespace,
 * and values that are copied from an argument keep their original formatting. */
#include "sql/expr/expr_in.h"
#include "sql/func/family.h"
#include "types/conform.h"

#define MEMBER_STEPS 30 /* CPU steps charged for copying a member or an element */

/* ---- modification ---- */

/* Reads the next member or element to copy to `out`. Returns false after the last one, or if `out` has failed. */
static bool next_member(struct kl_buf *out, struct kl_json_walk *w, struct kl_slice *ret_key, struct kl_slice *ret) {
    return kl_json_next(w, ret_key, ret) && kl_steps_may_append(out, MEMBER_STEPS + ret->len);
}

static enum kl_rc finish(struct kl_eval *ev, struct kl_buf *out, uint8_t type, struct kl_val *ret, struct kl_err *err) {
    return kl_func__return_buf(ev, out, type, ret, err);
}

static void put_comma(struct kl_buf *out, bool *first) {
    kl_buf_puts(out, *first ? "" : ",");
    *first = false;
}

static void put_member(struct kl_buf *out, bool *first, struct kl_slice k, struct kl_slice v) {
    put_comma(out, first);
    if (k.ptr) {
        kl_buf_slice(out, kl_slice_trim(k));
        kl_buf_putc(out, ':');
    }
    kl_buf_slice(out, kl_slice_trim(v));
}

/* Returns true if a sorted set contains the JSON string `quoted`. Marks `out` as failed if that cannot be decoded. */
static bool has_key(
    const struct kl_expr_set *keys, struct kl_slice quoted, struct kl_arena *arena, struct kl_buf *out) {
    struct kl_slice text = KL_SLICE_NONE;
    out->failed |= kl_json_unquote(quoted, arena, &text, NULL) != KL_OK;
    const struct kl_val key = kl_val_text(text);
    return kl_expr_set__has(keys, &key);
}

/* Appends the concatenation of two objects. A member of `b` replaces a member of `a` that has the same key. */
static void concat_objects(struct kl_buf *out, struct kl_slice a, struct kl_slice b, struct kl_eval *ev) {
    struct kl_json_walk w;
    struct kl_slice k, v, key = KL_SLICE_NONE;
    struct kl_expr_set replaced = {
        .cmp = kl_val_cmp, .vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, (size_t)kl_json_length(b) + 1)};
    out->failed |= replaced.vals == NULL;
    for (kl_json_walk(&w, b, true); next_member(out, &w, &k, &v);) {
        out->failed |= kl_json_unquote(k, ev->arena, &key, NULL) != KL_OK;
        replaced.vals[replaced.n++] = kl_val_text(key);
    }
    out->failed |= kl_expr_set__sort(&replaced, ev->steps, NULL) != KL_OK;

    bool first = true;
    kl_buf_putc(out, '{');
    for (kl_json_walk(&w, a, true); next_member(out, &w, &k, &v);) {
        if (!has_key(&replaced, k, ev->arena, out)) {
            put_member(out, &first, k, v);
        }
    }
    kl_json_walk(&w, b, true);
    while (next_member(out, &w, &k, &v)) {
        put_member(out, &first, k, v);
    }
    kl_buf_putc(out, '}');
}

static void put_elements(struct kl_buf *out, bool *first, struct kl_slice s) {
    struct kl_json_walk w;
    struct kl_slice k, v;
    if (kl_json_kind(s) != KL_JSON_ARRAY) {
        put_member(out, first, KL_SLICE_NONE, s);
        return;
    }
    kl_json_walk(&w, s, false);
    while (next_member(out, &w, &k, &v)) {
        put_member(out, first, KL_SLICE_NONE, v);
    }
}

enum kl_rc kl_func__json_concat(KL_FUNC_ARGS) {
    KL_TRY(kl_func__check_json(&args[0], err));
    KL_TRY(kl_func__check_json(&args[1], err));
    struct kl_slice a = kl_val_slice(&args[0]), b = kl_val_slice(&args[1]);
    struct kl_buf out = kl_func__buf(ev);
    bool first = true;
    if (kl_json_kind(a) == KL_JSON_OBJECT && kl_json_kind(b) == KL_JSON_OBJECT) {
        concat_objects(&out, a, b, ev);
    } else {
        kl_buf_putc(&out, '[');
        put_elements(&out, &first, a);
        put_elements(&out, &first, b);
        kl_buf_putc(&out, ']');
    }
    return finish(ev, &out, KL_T_JSON, ret, err);
}

static enum kl_rc check_deletable(struct kl_slice json, bool index, struct kl_err *err) {
    enum kl_json_kind kind = kl_json_kind(json);
    if (kind == KL_JSON_OBJECT && index) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot delete from object using integer index");
    }
    if (kind != KL_JSON_OBJECT && kind != KL_JSON_ARRAY) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot delete from scalar");
    }
    return KL_OK;
}

/* A change to the value at `path`: the value is replaced by *with, or deleted if `with` is NULL. If `create` is set, a
 * missing last step of the path is added. */
struct change {
    const struct kl_slice *with;
    bool create;
    enum { REPLACE, INSERT_BEFORE, INSERT_AFTER } mode; /* an insertion keeps the existing element */
    bool key_exists;                                    /* output: an insertion found a member of an object */
    const struct kl_array *path;
    size_t invalid_step; /* output: the 1-based position of a step that is NULL, or is not an index of an array; or 0 */
};

static void put_changed(struct kl_buf *out, struct kl_slice at, struct change *c, size_t depth);

/* Appends the member or element that the path selects at this depth. At the last step, replaces or omits the value; at
 * earlier steps, applies the change inside it. */
static void put_part(
    struct kl_buf *out, bool *first, struct kl_slice k, struct kl_slice v, struct change *c, size_t depth) {
    bool last = depth + 1 == c->path->n;
    if (last && !c->with) {
        return;
    }
    if (last && c->mode != REPLACE) {
        c->key_exists = k.ptr != NULL;
        put_member(out, first, k, c->mode == INSERT_BEFORE ? *c->with : v);
        put_member(out, first, k, c->mode == INSERT_BEFORE ? v : *c->with);
        return;
    }
    put_comma(out, first);
    if (k.ptr) {
        kl_buf_slice(out, kl_slice_trim(k));
        kl_buf_putc(out, ':');
    }
    if (last) {
        kl_buf_slice(out, kl_slice_trim(*c->with));
    } else {
        put_changed(out, v, c, depth + 1);
    }
}

/* Appends a copy of the object `at` with the change applied to the member that step `depth` of the path names. */
static void change_object(struct kl_buf *out, struct kl_slice at, struct change *c, size_t depth) {
    struct kl_slice key = kl_val_slice(&c->path->vals[depth]), k, v;
    struct kl_json_walk w;
    bool first = true, found = false;
    kl_buf_putc(out, '{');
    kl_json_walk(&w, at, true);
    while (next_member(out, &w, &k, &v)) {
        if (kl_json_string_is(k, key)) {
            found = true;
            put_part(out, &first, k, v, c, depth);
        } else {
            put_member(out, &first, k, v);
        }
    }
    if (!found && c->with && c->create && depth + 1 == c->path->n) {
        put_comma(out, &first);
        kl_json_str(out, key);
        kl_buf_putc(out, ':');
        kl_buf_slice(out, kl_slice_trim(*c->with));
    }
    kl_buf_putc(out, '}');
}

/* Appends a copy of the array `at` with the change applied to the element at the index in step `depth` of the path. A
 * negative index counts from the end. With `create`, an index that is out of range prepends or appends the value. */
static void change_array(struct kl_buf *out, struct kl_slice at, struct change *c, size_t depth) {
    struct kl_slice k, v;
    struct kl_json_walk w;
    bool first = true, add = c->with && c->create && depth + 1 == c->path->n;
    int64_t index = 0, length = kl_json_length(at), i = 0;
    if (!kl_parse_i64(kl_val_slice(&c->path->vals[depth]), &index) || !kl_int_fits(KL_T_INT, index)) {
        c->invalid_step = depth + 1;
        return;
    }
    index += index < 0 ? length : 0;
    kl_buf_putc(out, '[');
    if (index < 0 && add) {
        put_member(out, &first, KL_SLICE_NONE, *c->with);
    }
    kl_json_walk(&w, at, false);
    for (; next_member(out, &w, &k, &v); i++) {
        if (i == index) {
            put_part(out, &first, KL_SLICE_NONE, v, c, depth);
        } else {
            put_member(out, &first, KL_SLICE_NONE, v);
        }
    }
    if (index >= length && add) {
        put_member(out, &first, KL_SLICE_NONE, *c->with);
    }
    kl_buf_putc(out, ']');
}

static void put_changed(struct kl_buf *out, struct kl_slice at, struct change *c, size_t depth) {
    enum kl_json_kind kind = kl_json_kind(at);
    if (c->path->vals[depth].null) {
        c->invalid_step = depth + 1;
    } else if (kind == KL_JSON_OBJECT) {
        change_object(out, at, c, depth);
    } else if (kind == KL_JSON_ARRAY) {
        change_array(out, at, c, depth);
    } else {
        kl_buf_slice(out, kl_slice_trim(at));
    }
}

/* Returns a copy of a JSON object or array with the change applied. */
static enum kl_rc change(
    struct kl_eval *ev, struct kl_slice json, struct change *c, struct kl_val *ret, struct kl_err *err) {
    struct kl_buf out = kl_func__buf(ev);
    struct kl_json_walk w;
    struct kl_slice k, v;
    bool is_empty = kl_json_walk(&w, json, kl_json_kind(json) == KL_JSON_OBJECT) && !kl_json_next(&w, &k, &v);
    if (c->path->n == 0 || (is_empty && !c->create)) { /* PostgreSQL does not examine the path in these cases */
        *ret = kl_val_str(KL_T_JSON, json);
        return KL_OK;
    }

    put_changed(&out, json, c, 0);
    if (c->invalid_step == 0 && !c->key_exists) {
        return finish(ev, &out, KL_T_JSON, ret, err);
    }

    kl_buf_deinit(&out);
    if (c->key_exists) {
        kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot replace existing key");
        kl_err_hint(err, "Use jsonb_set() to replace the value of a key.");
        return KL_E_EXEC;
    }
    const struct kl_val *step = &c->path->vals[c->invalid_step - 1];
    if (step->null) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "path element at position %zu is null", c->invalid_step);
    }
    return kl_fail_state(err, KL_E_TYPE, KL_STATE_INVALID_TEXT_REPRESENTATION,
        "path element at position %zu is not an integer: \"%.*s\"", c->invalid_step,
        KL_FMT(kl_utf8_cut(kl_val_slice(step), 100)));
}

enum kl_rc kl_func__json_delete_key(KL_FUNC_ARGS) {
    KL_TRY(kl_func__check_json(&args[0], err));
    struct kl_slice json = kl_val_slice(&args[0]), key = kl_val_slice(&args[1]), k, v;
    struct kl_json_walk w;
    struct kl_buf out = kl_func__buf(ev);
    bool first = true;
    KL_TRY(check_deletable(json, false, err));
    if (kl_json_kind(json) == KL_JSON_OBJECT) {
        struct kl_val step = args[1];
        const struct kl_array path = {&step, 1};
        return change(ev, json, &(struct change){.path = &path}, ret, err);
    }
    /* For an array, remove the string elements that equal the key. */
    kl_buf_putc(&out, '[');
    kl_json_walk(&w, json, false);
    while (next_member(&out, &w, &k, &v)) {
        if (kl_json_kind(v) != KL_JSON_STRING || !kl_json_string_is(v, key)) {
            put_member(&out, &first, KL_SLICE_NONE, v);
        }
    }
    kl_buf_putc(&out, ']');
    return finish(ev, &out, KL_T_JSON, ret, err);
}

/* jsonb - text[]: removes the members of an object, or the strings of an array, that equal one of the keys. A JSON
 * string in place of the array is one key. */
enum kl_rc kl_func__json_delete_keys(KL_FUNC_ARGS) {
    struct kl_slice json = kl_val_slice(&args[0]), k, v;
    struct kl_array keys;
    if (args[1].len > 0 && args[1].s[0] == '"' && kl_json_valid(kl_val_slice(&args[1]))) {
        KL_TRY(kl_json_unquote(kl_val_slice(&args[1]), ev->arena, &k, err));
        return kl_func__json_delete_key(e, ev, (struct kl_val[]){args[0], kl_val_text(k)}, ret, err);
    }
    KL_TRY(kl_func__check_json(&args[0], err));
    KL_TRY(check_deletable(json, false, err));
    KL_TRY(kl_func__read_path(&args[1], ev->arena, &keys, err));

    struct kl_expr_set removed = {.cmp = kl_val_cmp, .vals = keys.vals};
    for (size_t i = 0; i < keys.n; i++) {
        if (!keys.vals[i].null) {
            removed.vals[removed.n++] = keys.vals[i];
        }
    }
    KL_TRY(kl_expr_set__sort(&removed, ev->steps, err));

    bool is_object = kl_json_kind(json) == KL_JSON_OBJECT, first = true;
    struct kl_json_walk w;
    struct kl_buf out = kl_func__buf(ev);
    kl_buf_putc(&out, is_object ? '{' : '[');
    kl_json_walk(&w, json, is_object);
    while (next_member(&out, &w, &k, &v)) {
        struct kl_slice name = is_object ? k : v;
        if (kl_json_kind(name) != KL_JSON_STRING || !has_key(&removed, name, ev->arena, &out)) {
            put_member(&out, &first, is_object ? k : KL_SLICE_NONE, v);
        }
    }
    kl_buf_putc(&out, is_object ? '}' : ']');
    return finish(ev, &out, KL_T_JSON, ret, err);
}

enum kl_rc kl_func__json_delete_index(KL_FUNC_ARGS) {
    KL_TRY(kl_func__check_json(&args[0], err));
    struct kl_slice json = kl_val_slice(&args[0]);
    KL_TRY(check_deletable(json, true, err));
    char *text = kl_arena_printf(ev->arena, "%lld", (long long)args[1].i);
    KL_TRY_ALLOC(text, err);
    struct kl_val step = kl_val_text(kl_slice_str(text));
    const struct kl_array path = {&step, 1};
    return change(ev, json, &(struct change){.path = &path}, ret, err);
}

enum kl_rc kl_func__json_delete_path(KL_FUNC_ARGS) {
    KL_TRY(kl_func__check_json(&args[0], err));
    struct kl_array path;
    KL_TRY(check_deletable(kl_val_slice(&args[0]), false, err));
    KL_TRY(kl_func__read_path(&args[1], ev->arena, &path, err));
    return change(ev, kl_val_slice(&args[0]), &(struct change){.path = &path}, ret, err);
}

/* Applies a change whose target, path and value are the first three arguments. */
static enum kl_rc set_path(
    struct kl_eval *ev, const struct kl_val *args, struct change c, struct kl_val *ret, struct kl_err *err) {
    struct kl_array path;
    struct kl_slice with = kl_val_slice(&args[2]), json = kl_val_slice(&args[0]);
    KL_TRY(kl_func__check_json(&args[0], err));
    KL_TRY(kl_func__check_json(&args[2], err));
    if (!kl_func__is_container(json)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot set path in scalar");
    }
    KL_TRY(kl_func__read_path(&args[1], ev->arena, &path, err));
    c.path = &path;
    c.with = &with;
    return change(ev, json, &c, ret, err);
}

enum kl_rc kl_func__json_set(KL_FUNC_ARGS) {
    return set_path(ev, args, (struct change){.create = e->n_args < 4 || args[3].b}, ret, err);
}

enum kl_rc kl_func__json_set_lax(KL_FUNC_ARGS) {
    if (args[0].null || args[1].null || (e->n_args > 3 && args[3].null)) {
        return KL_OK;
    }
    struct kl_slice treatment = KL_S("use_json_null");
    if (e->n_args > 4) {
        treatment = args[4].null ? KL_S("") : kl_val_slice(&args[4]);
    }
    if (!args[2].null && (e->n_args <= 4 || !args[4].null)) {
        return kl_func__json_set(e, ev, args, ret, err);
    }

    if (kl_slice_eq_str(treatment, "use_json_null")) {
        const struct kl_val with_null[] = {args[0], args[1], kl_val_str(KL_T_JSON, KL_S("null"))};
        return set_path(ev, with_null, (struct change){.create = e->n_args < 4 || args[3].b}, ret, err);
    }
    if (kl_slice_eq_str(treatment, "delete_key")) {
        return kl_func__json_delete_path(e, ev, args, ret, err);
    }
    if (kl_slice_eq_str(treatment, "return_target")) {
        *ret = kl_val_str(KL_T_JSON, kl_val_slice(&args[0]));
        return kl_func__check_json(&args[0], err);
    }
    if (kl_slice_eq_str(treatment, "raise_exception")) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "JSON value must not be null");
    }
    return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
        "null_value_treatment must be delete_key, return_target, use_json_null or raise_exception");
}

enum kl_rc kl_func__json_insert(KL_FUNC_ARGS) {
    bool is_after = e->n_args > 3 && args[3].b;
    return set_path(
        ev, args, (struct change){.create = true, .mode = is_after ? INSERT_AFTER : INSERT_BEFORE}, ret, err);
}

/* Appends a normalized value with one line for each member or element. Normalization has limited the depth. */
static void put_pretty(struct kl_buf *out, struct kl_slice at, int indent) {
    bool is_object = kl_json_kind(at) == KL_JSON_OBJECT;
    struct kl_json_walk w;
    struct kl_slice k, v;
    if (!kl_json_walk(&w, at, is_object)) {
        kl_buf_slice(out, kl_slice_trim(at));
        return;
    }

    kl_buf_putc(out, is_object ? '{' : '[');
    for (bool first = true;
         next_member(out, &w, &k, &v) && kl_steps_may_append(out, KL_PRINTF_STEPS + (unsigned)indent);) {
        put_comma(out, &first);
        kl_buf_printf(out, "\n%*s", indent + 4, "");
        if (is_object) {
            kl_buf_slice(out, kl_slice_trim(k));
            kl_buf_puts(out, ": ");
        }
        put_pretty(out, v, indent + 4);
    }
    kl_buf_printf(out, "\n%*s%c", indent, "", is_object ? '}' : ']');
}

enum kl_rc kl_func__json_pretty(KL_FUNC_ARGS) {
    struct kl_val normal = args[0];
    KL_TRY(kl_func__check_json(&args[0], err));
    KL_TRY(kl_val_fit(KL_TYPE(JSON), KL_CAST_EXPLICIT, ev->arena, &normal, err));
    struct kl_buf out = kl_func__buf(ev);
    put_pretty(&out, kl_val_slice(&normal), 0);
    return finish(ev, &out, KL_T_TEXT, ret, err);
}

/* Appends a JSON value without its null object members, recursively. Each nesting level scans its contents again, so
 * each level is charged to the CPU budget. */
static enum kl_rc put_stripped(struct kl_buf *out, struct kl_slice at, struct kl_eval *ev, struct kl_err *err) {
    enum kl_json_kind kind = kl_json_kind(at);
    struct kl_json_walk w;
    struct kl_slice k = KL_SLICE_NONE, v;
    bool object = kind == KL_JSON_OBJECT, first = true;
    if (kind != KL_JSON_ARRAY && !object) {
        kl_buf_slice(out, kl_slice_trim(at));
        return KL_OK;
    }
    KL_TRY(kl_eval_charge(ev, at.len, err));
    kl_buf_putc(out, object ? '{' : '[');
    kl_json_walk(&w, at, object);
    while (next_member(out, &w, &k, &v)) {
        if (object && kl_json_kind(v) == KL_JSON_NULL) {
            continue;
        }
        put_comma(out, &first);
        if (object) {
            kl_buf_slice(out, k);
            kl_buf_putc(out, ':');
        }
        KL_TRY(put_stripped(out, v, ev, err));
    }
    kl_buf_putc(out, object ? '}' : ']');
    return KL_OK;
}

enum kl_rc kl_func__json_strip_nulls(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    KL_TRY(kl_func__check_json(&args[0], err)); /* valid JSON has a limited depth, which bounds the recursion */
    enum kl_rc rc = put_stripped(&out, kl_val_slice(&args[0]), ev, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return finish(ev, &out, KL_T_JSON, ret, err);
}

/* ---- construction ---- */

enum kl_rc kl_func__to_json(KL_FUNC_ARGS) {
    struct kl_buf out = kl_func__buf(ev);
    kl_val_put_json(e->time, &args[0], &out);
    return finish(ev, &out, e->type.id, ret, err);
}

/* Builds a JSON array from the arguments, or an object from alternating keys and values. If `is_encoded` is set, the
 * values are already JSON text and are copied unchanged. */
static enum kl_rc build(const struct kl_expr *e, struct kl_eval *ev, const struct kl_val *args, bool object,
    bool is_encoded, struct kl_val *ret, struct kl_err *err) {
    struct kl_buf out = kl_func__buf(ev), key = kl_func__buf(ev);
    enum kl_rc rc = KL_OK;
    if (object && e->n_args % 2) {
        rc = kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "argument list must have even number of elements");
        kl_err_hint(err, "The arguments must consist of alternating keys and values.");
        return rc;
    }
    kl_buf_putc(&out, object ? '{' : '[');
    for (uint32_t i = 0; i < e->n_args && rc == KL_OK && kl_steps_may_append(&out, kl_val_borrowed(&args[i])); i++) {
        bool is_key = object && i % 2 == 0;
        if (i > 0) {
            kl_buf_puts(&out, object && !is_key ? ":" : ",");
        }
        if (is_key && args[i].null) {
            rc = kl_fail(err, KL_E_EXEC, "argument %u cannot be null", i + 1);
        } else if (is_key && (args[i].type == KL_T_ARRAY || args[i].type == KL_T_RECORD || args[i].type == KL_T_JSON)) {
            rc = kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE,
                "key value must be scalar, not array, composite, or json");
        } else if (is_key && args[i].type == KL_T_TEXT) {
            kl_json_str(&out, kl_val_slice(&args[i]));
        } else if (is_key) {
            kl_buf_clear(&key);
            kl_val_to_text_in(e->time, &args[i], &key);
            kl_json_str(&out, kl_buf_view(&key));
            out.failed |= key.failed;
        } else if (is_encoded) {
            kl_buf_slice(&out, args[i].null ? KL_S("null") : kl_val_slice(&args[i]));
        } else {
            kl_val_put_json(e->time, &args[i], &out);
        }
    }
    kl_buf_putc(&out, object ? '}' : ']');
    kl_buf_deinit(&key);
    if (rc != KL_OK) {
        kl_buf_deinit(&out);
        return rc;
    }
    return finish(ev, &out, e->type.id, ret, err);
}

enum kl_rc kl_func__json_build_object(KL_FUNC_ARGS) { return build(e, ev, args, true, false, ret, err); }

enum kl_rc kl_func__json_build_array(KL_FUNC_ARGS) { return build(e, ev, args, false, false, ret, err); }

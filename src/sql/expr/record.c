/* Builds and evaluates the expressions of record.h. */
#include "sql/expr/record.h"
#include "base/steps_scope.h"
#include "sql/expr/wrapper.h"

/* ---- constructors ---- */

/* Evaluates the arguments of a constructor into an array in ev->arena. Sets *ret to NULL if the record is NULL. */
static enum kl_rc eval_fields(const struct kl_expr *e, struct kl_eval *ev, struct kl_val **ret, struct kl_err *err) {
    struct kl_val *vals = KL_ARENA_ARRAY(ev->arena, struct kl_val, e->n_args + 1);
    KL_TRY_ALLOC(vals != NULL, err);
    for (uint32_t i = 0; i < e->n_args; i++) {
        KL_TRY(e->args[i]->eval(e->args[i], ev, &vals[i], err));
    }
    *ret = vals[e->type.fields->n].null ? NULL : vals;
    return KL_OK;
}

static enum kl_rc eval_record(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val *vals;
    KL_TRY(eval_fields(e, ev, &vals, err));
    if (vals == NULL) {
        *ret = kl_val_null(KL_T_RECORD);
        return KL_OK;
    }
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    return kl_steps_leave(outer, kl_record_build(e->type.fields, vals, ev->arena, ret, err), err);
}

enum kl_rc kl_expr_record(struct kl_expr_builder *b, struct kl_fields *fields, struct kl_expr **args,
    struct kl_expr **ret, struct kl_err *err) {
    static const struct kl_func function = {.name = "row", .flags = KL_FUNC_CALLED_ON_NULL};
    for (size_t i = 0; i < fields->n; i++) {
        fields->items[i].type = args[i]->type;
    }
    struct kl_type type;
    KL_TRY(kl_fields_finish(fields, &type, err));
    KL_TRY(kl_sql__work(KL_RECORD_FIELD_STEPS * fields->n_nested, err));

    bool has_marker = args[fields->n] != NULL;
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, type, args, fields->n + has_marker, ret, err));
    (*ret)->func = &function;
    (*ret)->eval = eval_record;
    if (!has_marker) {
        (*ret)->flags &= (uint8_t)~KL_EXPR_NULLABLE;
    }
    return KL_OK;
}

bool kl_expr_is_record(const struct kl_expr *e) { return kl_expr__function(e) == eval_record; }

/* ---- fields ---- */

static enum kl_rc eval_field(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val position;
    KL_TRY(e->args[0]->eval(e->args[0], ev, ret, err));
    KL_TRY(e->args[1]->eval(e->args[1], ev, &position, err));
    KL_TRY(kl_eval_charge(ev, KL_RECORD_FIELD_STEPS * (uint64_t)position.i, err));

    struct kl_reader r = kl_record_read(ret);
    struct kl_field skipped;
    for (int64_t i = 1; i < position.i; i++) {
        kl_record_next(&r, &skipped, ret);
    }
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    return kl_steps_leave(outer, kl_record_next_as(&r, e->type, ev->arena, ret, err), err);
}

enum kl_rc kl_expr_field(
    struct kl_expr_builder *b, struct kl_expr *record, size_t i, struct kl_expr **ret, struct kl_err *err) {
    static const struct kl_func function = {.name = "field"};
    struct kl_expr *args[2] = {record};
    KL_TRY(kl_expr_const(b, kl_val_i64((int64_t)i + 1), &args[1], err));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, kl_field_type(&record->type.fields->items[i]), args, 2, ret, err));
    (*ret)->func = &function;
    (*ret)->eval = eval_field;
    (*ret)->flags |= KL_EXPR_NULLABLE;
    return KL_OK;
}

static const struct kl_func all_null = {.name = "row_is_null", .flags = KL_FUNC_CALLED_ON_NULL};
static const struct kl_func none_null = {.name = "row_is_not_null", .flags = KL_FUNC_CALLED_ON_NULL};

static enum kl_rc eval_test(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val v;
    struct kl_field field;
    KL_TRY(e->args[0]->eval(e->args[0], ev, &v, err));
    bool wants_null = e->func == &all_null, holds = wants_null || !v.null;
    for (struct kl_reader r = kl_record_read(&v); holds && kl_record_next(&r, &field, &v);) {
        KL_TRY(kl_eval_charge(ev, KL_RECORD_FIELD_STEPS, err));
        holds = v.null == wants_null;
    }
    *ret = kl_val_bool(holds);
    return KL_OK;
}

enum kl_rc kl_expr_test_fields(struct kl_expr_builder *b, bool is_null, struct kl_expr **e, struct kl_err *err) {
    return kl_expr__wrap(b, is_null ? &all_null : &none_null, eval_test, KL_TYPE(BOOLEAN), e, err);
}

/* ---- JSON ---- */

/* Appends the JSON object of the values of a constructor. */
static void put_object(const struct kl_expr *e, struct kl_val *vals, struct kl_arena *arena, struct kl_buf *out) {
    const struct kl_fields *fields = e->type.fields;
    kl_buf_putc(out, '{');
    for (size_t i = 0; i < fields->n && kl_steps_may_append(out, KL_RECORD_FIELD_STEPS + 2 * (uint64_t)vals[i].len);
         i++) {
        if (kl_type_is_padded(fields->items[i].type)) {
            out->failed |= kl_val_pad(fields->items[i].type, arena, &vals[i], NULL) != KL_OK;
        }
        if (i > 0) {
            kl_buf_putc(out, ',');
        }
        kl_json_str(out, fields->items[i].name);
        kl_buf_putc(out, ':');
        kl_val_put_json(e->time, &vals[i], out);
    }
    kl_buf_putc(out, '}');
}

/* Converts a record to JSON. If the argument is a constructor, its fields are written without building the record. */
static enum kl_rc eval_json(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    const struct kl_expr *arg = e->args[0];
    struct kl_val record = kl_val_null(KL_T_RECORD), *vals = NULL;
    KL_TRY(kl_expr_is_record(arg) ? eval_fields(arg, ev, &vals, err) : arg->eval(arg, ev, &record, err));
    if (vals == NULL && record.null) {
        *ret = kl_val_null(KL_T_JSON);
        return KL_OK;
    }

    struct kl_buf out = {.charge = ev->arena->charge};
    struct kl_steps *outer = kl_steps_enter(ev->steps);
    if (vals != NULL) {
        put_object(arg, vals, ev->arena, &out);
    } else {
        kl_val_put_json(e->time, &record, &out);
    }
    *ret = kl_val_str(KL_T_JSON, out.failed ? KL_SLICE_NONE : kl_arena_dup(ev->arena, kl_buf_view(&out)));
    kl_buf_deinit(&out);
    return kl_steps_leave(outer, ret->s != NULL ? KL_OK : kl_fail_memory(err), err);
}

enum kl_rc kl_expr_record_json(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    static const struct kl_func function = {.name = "row_to_json"};
    return kl_expr__wrap(b, &function, eval_json, kl_pg_type(KL_PG_JSON), e, err);
}

/* Produces the rows of VALUES and of set-returning functions. See list_rows.h. */
#include "sql/exec/list_rows.h"
#include "base/json.h"
#include "sql/exec/join.h"
#include "sql/func/func.h"
#include "types/array.h"

#define ROW_STEPS 100 /* CPU steps (struct kl_steps) per item, so that a long series checks its deadline */

/* The position of one call. */
struct position {
    const struct kl_list_call *call;
    const struct kl_val *args;
    bool has_ended;
    struct kl_val item[2];
    union {
        int direction; /* the sign of the step of a series */
        struct kl_json_walk json;
        struct kl_array_reader array;
        const struct kl_materialized_row *level_row;
    };
};

struct kl_list_rows {
    const struct kl_step_list *list;
    struct kl_arena *arena;
    struct kl_arena_mark row_start;
    size_t n; /* number of rows returned */
    struct kl_val *row;
    struct position positions[];
};

enum kl_rc kl_list_rows_new(const struct kl_step *step, const struct kl_val *args, struct kl_arena *arena,
    struct kl_list_rows **ret, struct kl_err *err) {
    const struct kl_step_list *list = step->list;
    struct kl_list_rows *rows = kl_arena_calloc(arena, 1, sizeof(*rows) + list->n_calls * sizeof(*rows->positions));
    struct kl_val *vals = KL_ARENA_ARRAY(arena, struct kl_val, step->query->n_output + list->width + 1);
    KL_TRY_ALLOC(rows != NULL && vals != NULL, err);
    for (size_t i = 0; i < step->query->n_output; i++) {
        KL_TRY_ALLOC(kl_val_dup(arena, &args[i], &vals[i]), err);
    }
    for (size_t i = 0; i < list->n_calls; vals += list->calls[i++].n_args) {
        struct position *at = &rows->positions[i];
        at->call = &list->calls[i];
        at->args = vals;
    }
    *rows = (struct kl_list_rows){.list = list, .arena = arena, .row_start = kl_arena_mark(arena), .row = vals};
    *ret = rows;
    return KL_OK;
}

void kl_list_rows_rewind(struct kl_list_rows *rows) {
    rows->n = 0;
    for (size_t i = 0; i < rows->list->n_calls; i++) {
        rows->positions[i].has_ended = false;
    }
}

/* Computes item n of a series from the previous one. A NULL argument yields no items. */
static enum kl_rc next_in_series(struct position *at, size_t n, struct kl_eval *ev, struct kl_err *err) {
    const struct kl_val *start = &at->args[0], *stop = &at->args[1], *step = &at->args[2];
    if (n == 0) {
        if (start->null || stop->null || step->null) {
            return KL_E_END;
        }
        struct kl_val zero;
        memset(&zero, 0, sizeof(zero));
        zero.type = step->type;
        at->direction = kl_val_cmp(step, &zero);
        if (at->direction == 0) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "step size cannot equal zero");
        }
        at->item[0] = *start;
        at->item[1] = *step;
    } else if (at->call->next != NULL) {
        struct kl_val next;
        KL_TRY(kl_expr_eval(at->call->next, ev, &next, err));
        at->item[0] = next;
    } else if (__builtin_add_overflow(at->item[0].i, step->i, &at->item[0].i)) {
        return KL_E_END;
    }
    int order = kl_val_cmp(&at->item[0], stop);
    return (at->direction > 0 ? order > 0 : order < 0) ? KL_E_END : KL_OK;
}

/* Converts a JSON value to an SQL value, as the -> operator does, or as ->> does if `as_text` is set. */
static enum kl_rc json_cell(
    struct kl_slice json, bool as_text, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    enum kl_json_kind kind = as_text ? kl_json_kind(json) : KL_JSON_NONE;
    struct kl_slice text = kl_slice_trim(json);
    if (kind == KL_JSON_STRING) {
        KL_TRY(kl_json_unquote(json, arena, &text, err));
    }
    *ret = kind == KL_JSON_NULL ? kl_val_null(KL_T_TEXT) : kl_val_str(as_text ? KL_T_TEXT : KL_T_JSON, text);
    return KL_OK;
}

/* Fails unless a JSON value is SQL NULL or has the expected kind, which is an object or an array. */
static enum kl_rc require_kind(const struct kl_val *json, enum kl_json_kind expected, struct kl_err *err) {
    enum kl_json_kind kind = json->null ? expected : kl_json_kind(kl_val_slice(json));
    if (kind == expected) {
        return KL_OK;
    }

    const char *container = kind == KL_JSON_OBJECT ? "an object" : "an array";
    kl_fail_state(err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "cannot extract %s from %s",
        expected == KL_JSON_OBJECT ? "members" : "elements",
        kind == KL_JSON_OBJECT || kind == KL_JSON_ARRAY ? container : "a scalar");
    kl_err_hint(err, "Check the value with jsonb_typeof(). A string may be JSON that was encoded twice.");
    return KL_E_EXEC;
}

/* Reads element or member n of a JSON value. */
static enum kl_rc next_in_json(struct position *at, size_t n, struct kl_eval *ev, struct kl_err *err) {
    bool is_object = at->call->kind == KL_LIST_MEMBERS;
    struct kl_slice key = {0}, value;
    if (n == 0) {
        KL_TRY(require_kind(at->args, is_object ? KL_JSON_OBJECT : KL_JSON_ARRAY, err));
    }
    if (n == 0 && (at->args->null || !kl_json_walk(&at->json, kl_val_slice(at->args), is_object))) {
        return KL_E_END;
    }
    if (!kl_json_next(&at->json, &key, &value)) {
        return KL_E_END;
    }
    KL_TRY(kl_eval_charge(ev, key.len + value.len * at->call->width, err));
    if (is_object) {
        KL_TRY(json_cell(key, true, ev->arena, &at->item[0], err));
    }
    return json_cell(value, at->call->as_text, ev->arena, &at->item[is_object], err);
}

/* Reads element n of an array, and its 1-based position. */
static enum kl_rc next_in_array(struct position *at, size_t n) {
    if (n == 0) {
        at->array = kl_array_read(at->args);
    }
    at->item[1] = kl_val_int(KL_T_INT, (int64_t)n + 1);
    return kl_array_next(&at->array, at->item) ? KL_OK : KL_E_END;
}

static enum kl_rc next_in_level(struct position *at, size_t n, struct kl_eval *ev) {
    const struct kl_recursion *r = ev->joins->steps[at->args->i % KL_PLAN_STEPS_MAX]->recursion;
    if (n > 0 && at->level_row == r->expanded) {
        return KL_E_END;
    }
    at->level_row = n == 0 ? r->level : at->level_row->next;
    ev->row = at->level_row->vals;
    return KL_OK;
}

/* Makes item n of a call the row of `ev`, or returns KL_E_END. */
static enum kl_rc next_item(struct position *at, size_t n, struct kl_eval *ev, struct kl_err *err) {
    ev->row = at->item;
    switch (at->call->kind) {
    case KL_LIST_CELLS:
        if (n * at->call->width >= at->call->n_args) {
            return KL_E_END;
        }
        ev->row = at->args + n * at->call->width;
        return KL_OK;
    case KL_LIST_SERIES:
        return next_in_series(at, n, ev, err);
    case KL_LIST_LEVEL:
        return next_in_level(at, n, ev);
    case KL_LIST_ARRAY:
        return next_in_array(at, n);
    default:
        return next_in_json(at, n, ev, err);
    }
}

enum kl_rc kl_list_rows_next(
    struct kl_list_rows *rows, const struct kl_eval *ev, const struct kl_val **ret, struct kl_err *err) {
    struct kl_eval own = *ev;
    struct kl_val *cell = rows->row;
    bool has_row = false;
    own.arena = rows->arena;
    kl_arena_rewind(rows->arena, rows->row_start);
    KL_TRY(kl_eval_charge(&own, ROW_STEPS * rows->list->n_calls + rows->list->width, err));
    for (size_t i = 0; i < rows->list->n_calls; i++) {
        struct position *at = &rows->positions[i];
        enum kl_rc rc = at->has_ended ? KL_E_END : next_item(at, rows->n, &own, err);
        if (rc != KL_OK && rc != KL_E_END) {
            return rc;
        }
        at->has_ended = rc == KL_E_END;
        has_row |= !at->has_ended;
        if (!at->has_ended && at->call->of_objects) {
            KL_TRY(require_kind(own.row, KL_JSON_OBJECT, err));
        }
        for (size_t c = 0; c < at->call->width; c++, cell++) {
            if (at->has_ended) {
                *cell = kl_val_null(at->call->types[c].id);
            } else if (at->call->columns != NULL) {
                KL_TRY(kl_expr_eval(at->call->columns[c], &own, cell, err));
            } else {
                *cell = own.row[c];
            }
        }
    }
    if (!has_row) {
        return KL_E_END;
    }
    *cell = kl_val_int(KL_T_BIGINT, (int64_t)++rows->n);
    *ret = rows->row;
    return kl_eval_spend(&own, KL_COST_ROW);
}

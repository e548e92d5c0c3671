/* Implements order.h. A key replaces the value of a column that is already hidden. Other keys are appended, but the
 * row's _seq remains the last column. */
#include "live/order.h"
#include "sql/exec/exec.h"

#include <stdlib.h>

#define ROW_KEYS_BYTES ((size_t)64 << 20) /* memory limit for the keys of one row */

struct kl_live__key_column {
    size_t from, to; /* positions of the value and of its key */
};

const struct kl_sink_col *kl_live__order_column(
    const struct kl_live_order *o, const struct kl_sink_col *cols, size_t n) {
    if (o->name.len == 0) {
        int position = o->position < 0 ? (int)n + o->position : o->position;
        return position >= 0 && (size_t)position < n ? &cols[position] : NULL;
    }
    for (size_t i = 0; i < n; i++) {
        if (kl_slice_eq(cols[i].name, o->name)) {
            return &cols[i];
        }
    }
    return NULL;
}

/* ---- the positions of the keys ---- */

static size_t count_columns(const struct kl_plan *plan) { return plan->query->select->n_output - plan->has_row_seq; }

static const struct kl_sink_col *sorted_column(const struct kl_plan *plan, size_t i) {
    return kl_live__order_column(&plan->order[i], plan->query->select->cols, count_columns(plan));
}

/* An interval needs a key only here, because clients receive it as text. */
static bool has_intervals(struct kl_type t) { return kl_type_scalar(t).id == KL_T_INTERVAL; }

static bool needs_key(const struct kl_sink_col *col) {
    return col != NULL && (has_intervals(col->type) || kl_type_has_key(col->type, KL_KEY_ORDER));
}

struct kl_live_order *kl_live__client_order(const struct kl_plan *plan) {
    struct kl_live_order *order = kl_xcalloc(plan->n_order + 1, sizeof(*order));
    size_t n_appended = 0;
    for (size_t i = 0; i < plan->n_order; i++) {
        order[i] = plan->order[i];
        if (plan->query == NULL) {
            continue;
        }
        if (order[i].position < 0) {
            order[i].position += (int)count_columns(plan);
        } else if (needs_key(sorted_column(plan, i))) {
            order[i].name = KL_SLICE_NONE;
            order[i].position = (int)(count_columns(plan) + n_appended++);
            order[i].hidden = true;
        }
    }
    return order;
}

/* ---- the sink ---- */

/* Forwards the columns, with the names and types of the keys. */
static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_live__key_sink *s = KL_CONTAINER_OF(sink, struct kl_live__key_sink, sink);
    struct kl_sink_col *out = KL_ARENA_ARRAY(&s->arena, struct kl_sink_col, s->n_out + 1);
    if (out == NULL) {
        return kl_fail_memory_limit(err);
    }
    memcpy(out, cols, s->n_in * sizeof(*out));
    out[s->n_out] = cols[n - 1];

    size_t n_hidden = 0;
    for (size_t i = 0; i < s->plan->n_order; i++) {
        n_hidden += s->plan->order[i].hidden;
    }
    for (const struct kl_live__key_column *k = s->keys; k < s->keys + s->n_keys; k++) {
        const char *name = kl_arena_printf(&s->arena, "_order_%zu", k->to + n_hidden - s->n_in + 1);
        if (name == NULL) {
            return kl_fail_memory_limit(err);
        }
        struct kl_type type = cols[k->from].type;
        struct kl_type spans = type.id == KL_T_ARRAY ? kl_array_type(KL_TYPE(DECIMAL)) : KL_TYPE_NUMERIC;
        out[k->to] = (struct kl_sink_col){
            .name = kl_slice_str(name), .type = has_intervals(type) ? spans : kl_type_of_key(type)};
    }
    return s->to->begin(s->to, out, s->n_out + s->plan->has_row_seq, err);
}

/* Returns the microseconds by which an interval is compared, where a month has 30 days. */
static struct kl_val interval_key(const struct kl_val *v) {
    return v->null ? kl_val_null(KL_T_DECIMAL) : kl_val_decimal(kl_interval_span(v->iv), 0);
}

/* Replaces an array of intervals with the array of their keys. */
static enum kl_rc to_interval_keys(struct kl_arena *arena, struct kl_val *array, struct kl_err *err) {
    struct kl_array_reader r = kl_array_read(array);
    struct kl_array_builder keys = {.arena = arena, .element = KL_T_DECIMAL};
    for (struct kl_val element; kl_array_next(&r, &element);) {
        const struct kl_val key = interval_key(&element);
        kl_array_add(&keys, &key);
    }
    return array->null ? KL_OK : kl_array_finish(&keys, &r.shape, array, err);
}

/* Forwards a row with its keys, which are valid only during the call. */
static enum kl_rc put_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct kl_live__key_sink *s = KL_CONTAINER_OF(sink, struct kl_live__key_sink, sink);
    struct kl_arena_mark mark = kl_arena_mark(&s->arena);
    struct kl_val *out = KL_ARENA_ARRAY(&s->arena, struct kl_val, s->n_out + 1);
    if (out == NULL) {
        return kl_fail_memory_limit(err);
    }
    memcpy(out, vals, s->n_in * sizeof(*out));
    if (s->plan->has_row_seq) {
        out[s->n_out] = vals[s->n_in];
    }

    for (const struct kl_live__key_column *k = s->keys; k < s->keys + s->n_keys; k++) {
        struct kl_type type = s->plan->query->select->cols[k->from].type;
        if (type.id == KL_T_INTERVAL) {
            out[k->to] = interval_key(&vals[k->from]);
        } else {
            out[k->to] = vals[k->from];
            KL_TRY(has_intervals(type) ? to_interval_keys(&s->arena, &out[k->to], err)
                                       : kl_val_to_key(type, &s->arena, &out[k->to], err));
        }
    }
    KL_TRY(s->to->row(s->to, out, err));
    kl_arena_rewind(&s->arena, mark);
    return KL_OK;
}

static void end_rows(struct kl_sink *sink, uint64_t n) {
    struct kl_sink *to = KL_CONTAINER_OF(sink, struct kl_live__key_sink, sink)->to;
    to->end(to, n);
}

struct kl_sink *kl_live__key_sink_init(struct kl_live__key_sink *s, const struct kl_plan *plan, struct kl_sink *to) {
    *s = (struct kl_live__key_sink){
        .sink = {.begin = begin_rows, .row = put_row, .end = end_rows}, .to = to, .plan = plan};
    kl_arena_init(&s->arena, ROW_KEYS_BYTES);
    s->keys = kl_xcalloc(plan->n_order + 1, sizeof(*s->keys));
    s->n_in = s->n_out = count_columns(plan);

    for (size_t i = 0; i < plan->n_order; i++) {
        const struct kl_sink_col *col = sorted_column(plan, i);
        if (needs_key(col)) {
            size_t from = (size_t)(col - plan->query->select->cols);
            s->keys[s->n_keys++] = (struct kl_live__key_column){from, plan->order[i].hidden ? from : s->n_out++};
        }
    }
    return s->n_keys > 0 ? &s->sink : to;
}

void kl_live__key_sink_deinit(struct kl_live__key_sink *s) {
    kl_arena_deinit(&s->arena);
    free(s->keys);
}

/* The native side of a running accelerated query. See accelerate.h. */
#include "base/steps_scope.h"
#include "sql/accelerate/accelerate.h"
#include "sql/expr/node.h"

#include <stdlib.h>

/* The result begins with its first row, so that the query can still run natively if DuckDB fails before that. */
static enum kl_rc begin_result(struct kl_acceleration *a, struct kl_err *err) {
    if (a->has_begun) {
        return KL_OK;
    }
    a->has_begun = true;
    return a->to->begin(a->to, a->plan->select->cols, a->plan->select->n_output, err);
}

static enum kl_rc ignore_columns(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc send_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct kl_acceleration *a = KL_CONTAINER_OF(sink, struct kl_acceleration, sink);
    kl_arena_reset(&a->arena);
    a->ev.arena = &a->arena;
    a->ev.row = vals;
    for (size_t i = 0; i < a->plan->select->n_output; i++) {
        KL_TRY(kl_expr_eval(a->plan->duck->native->outputs[i], &a->ev, &a->row[i], err));
    }
    KL_TRY(begin_result(a, err));
    struct kl_steps *outer = kl_steps_enter(a->ev.steps);
    return kl_steps_leave(outer, a->to->row(a->to, a->row, err), err);
}

static void note_end(struct kl_sink *sink, uint64_t n_rows) {
    KL_CONTAINER_OF(sink, struct kl_acceleration, sink)->n_rows = n_rows;
}

/* A condition whose closing mark has not been reached. */
struct open_condition {
    size_t start; /* the offset of the space that precedes it in the output */
    bool has_null;
};

/* Sets a->sql to the plan's SQL, with its marks replaced (accelerate.h).
 *
 * DuckDB's join ordering can lose a condition that it has simplified to the constant NULL. A condition with a
 * NULL among its constants is therefore tested with IS TRUE. Others are not, because that would prevent hash joins. */
static enum kl_rc replace_marks(struct kl_acceleration *a, struct kl_err *err) {
    kl_auto_buf sql = {0};
    kl_autofree struct open_condition *open = NULL;
    size_t depth = 0, cap = 0;
    char *rest = (char *)a->plan->duck->native->sql.ptr;
    for (const char *mark; !sql.failed && (mark = strpbrk(rest, "#$~{}")) != NULL;) {
        bool is_null = *mark == '~';
        kl_buf_append(&sql, rest, (size_t)(mark - rest));
        rest = (char *)mark + 1;
        if (*mark == '#' || *mark == '$') {
            const struct kl_val *v = &a->params[strtoul(mark + 1, &rest, 10) - 1];
            is_null = v->null;
            if (*mark == '#') {
                kl_val_to_sql(v, &sql);
            } else {
                kl_buf_append(&sql, mark, (size_t)(rest - mark));
            }
        } else if (*mark == '{') {
            KL_GROW(open, cap, depth + 1);
            open[depth++] = (struct open_condition){.start = sql.len};
            kl_buf_putc(&sql, ' ');
        } else if (*mark == '}') {
            KL_ASSERT(depth > 0);
            if (open[--depth].has_null) {
                sql.data[open[depth].start] = '(';
                kl_buf_puts(&sql, ") IS TRUE");
            }
        }
        if (is_null && depth > 0) {
            open[depth - 1].has_null = true;
        }
    }
    kl_buf_puts(&sql, rest);
    a->sql = sql.failed ? KL_SLICE_NONE : kl_arena_dup(a->ev.arena, kl_buf_view(&sql));
    return a->sql.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl_acceleration_init(struct kl_acceleration *a, const struct kl_plan *plan, const struct kl_eval *ev,
    struct kl_sink *to, struct kl_err *err) {
    const struct kl_accelerated *native = plan->duck->native;
    *a = (struct kl_acceleration){
        .params = KL_ARENA_ARRAY(ev->arena, struct kl_val, native->n_arguments),
        .n_params = native->n_arguments,
        .sink = {ignore_columns, send_row, note_end, NULL},
        .plan = plan,
        .to = to,
        .ev = *ev,
        .row = KL_ARENA_ARRAY(ev->arena, struct kl_val, plan->select->n_output + 1),
    };
    a->ev.sets = &a->sets;
    kl_arena_init(&a->arena, ev->arena->limit);
    a->arena.charge = ev->arena->charge;
    KL_TRY_ALLOC(a->params != NULL && a->row != NULL, err);

    for (size_t i = 0; i < a->n_params; i++) {
        KL_TRY(kl_expr_eval(native->arguments[i], &a->ev, &a->params[i], err));
    }
    return replace_marks(a, err);
}

enum kl_rc kl_acceleration_call(struct kl_acceleration *a, size_t callback, const struct kl_val *args,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    const struct kl_accelerated *native = a->plan->duck->native;
    KL_ASSERT(callback < native->n_callbacks);
    a->ev.arena = arena;
    a->ev.row = args;
    return kl_expr_eval(native->callbacks[callback], &a->ev, ret, err);
}

enum kl_rc kl_acceleration_finish(struct kl_acceleration *a, struct kl_err *err) {
    KL_TRY(begin_result(a, err));
    a->to->end(a->to, a->n_rows);
    return KL_OK;
}

void kl_acceleration_deinit(struct kl_acceleration *a) {
    kl_expr__sets_free(a->sets);
    kl_arena_deinit(&a->arena);
}

/* Executes `a := array_append(a, x)` and `a := a || x` in a loop without copying the array each time.
 *
 * The SQL of such an assignment reads a hidden variable instead of `a`. If that is NULL, the result consists of the new
 * elements. The value of `a` is then moved to an allocation with free space, and extended in place. That changes the
 * length in its header, so it is copied again if another variable has the same value. Nothing else refers to the value
 * of a variable between two instructions. See routine_frame.h. Any thread. */
#include "base/steps_scope.h"
#include "sql/exec/routine_frame.h"
#include "sql/func/array.h"

#define LENGTH_OFFSET 2 /* of the first dimension's length in an array; see types/array.h */

/* Returns true if the variable's value is at the start of its allocation. */
static bool is_in_space(const struct kl_frame *f, size_t variable) {
    const struct kl_val *v = &f->values[variable];
    return f->memory->spaces != NULL && !v->null && v->type == KL_T_ARRAY && v->s == f->memory->spaces[variable].start;
}

static bool is_shared(const struct kl_frame *f, size_t variable) {
    for (size_t i = 0; i < f->routine->n_variables; i++) {
        if (i != variable && kl_val_borrowed(&f->values[i]) > 0 && f->values[i].s == f->values[variable].s) {
            return true;
        }
    }
    return false;
}

/* Copies the variable's value to a new allocation of `size` bytes. Returns false if the arena is full. */
static bool move_to_space(struct kl_frame *f, size_t variable, size_t size, struct kl_arena *arena) {
    struct kl_val *v = &f->values[variable];
    char *start = kl_arena_alloc(arena, size);
    if (start != NULL) {
        v->s = memcpy(start, v->s, v->len);
        f->memory->spaces[variable] = (struct kl_array_space){start, size};
    }
    return start != NULL;
}

bool kl_frame__move_value(struct kl_frame *f, size_t variable, struct kl_arena *to) {
    if (is_in_space(f, variable)) {
        return move_to_space(f, variable, f->memory->spaces[variable].size, to);
    }
    if (f->memory->spaces != NULL) {
        f->memory->spaces[variable] = (struct kl_array_space){0};
    }
    return kl_val_dup(to, &f->values[variable], &f->values[variable]);
}

/* Adds the elements of `more`, which has the variable's type, to the variable's one-dimensional array. */
static enum kl_rc extend(struct kl_frame *f, size_t variable, const struct kl_val *more, struct kl_err *err) {
    struct kl_frame_memory *m = f->memory;
    struct kl_val *array = &f->values[variable];
    const struct kl_array_reader added = kl_array_read(more);
    struct kl_array_dimension d = kl_array_read(array).shape.dims[0];
    const size_t bytes = (size_t)(added.rest.end - added.rest.ptr), size = array->len + bytes;
    if ((int64_t)d.lower + d.length + (int64_t)added.count > INT32_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "array upper bound must be less than %d", INT32_MAX);
    }

    if (m->spaces == NULL) {
        m->spaces = kl_xcalloc(f->routine->n_variables, sizeof(*m->spaces));
    }
    if (!is_in_space(f, variable) || size > m->spaces[variable].size || is_shared(f, variable)) {
        KL_TRY(kl_steps_spend(size, err));
        if (size >= INT32_MAX || !move_to_space(f, variable, size + size / 8, f->arena)) {
            return kl_fail_memory(err);
        }
    }

    char *start = m->spaces[variable].start;
    d.length += (int32_t)added.count;
    memcpy(start + array->len, added.rest.ptr, bytes);
    memcpy(start + LENGTH_OFFSET, &d.length, sizeof(d.length));
    array->len = (uint32_t)size;
    return KL_OK;
}

void kl_frame__begin_append(struct kl_frame *f) {
    const struct kl_val *array = &f->values[f->at->variable];
    bool can_extend = f->memory != NULL && kl_array_read(array).shape.n == 1;
    f->values[f->at->append_operand] = can_extend ? kl_val_null(KL_T_ARRAY) : *array;
}

enum kl_rc kl_frame__append(struct kl_frame *f, struct kl_val value, bool has_row, struct kl_err *err) {
    const size_t variable = f->at->variable;
    struct kl_val *operand = &f->values[f->at->append_operand];
    const bool is_whole = !has_row || !operand->null || f->values[variable].null;
    *operand = kl_val_null(KL_T_ARRAY);
    if (is_whole) {
        return kl_routine_assign(f, variable, value, err);
    }

    KL_TRY(kl_frame__convert(f, value, f->routine->variables[variable].column.type, &value, err));
    if (kl_array_read(&value).shape.n == 1) {
        return extend(f, variable, &value, err);
    }
    return kl_sql__concat_arrays((struct kl_val[]){f->values[variable], value}, f->arena, &f->values[variable], err);
}

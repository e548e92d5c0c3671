/* Receives the rows of a routine's statements, iterates over them, and builds the sets that functions return.
 *
 * A frame that loops moves to an arena of its own. Whenever that has doubled, the next backward jump copies the
 * variables to a new one. See routine_frame.h. Any thread. */
#include "base/steps_scope.h"
#include "sql/exec/routine_frame.h"

#include <stdlib.h>

#define MEMORY_MB 64 /* the limit for a routine together with those that have called it */
#define GARBAGE_BYTES 65536
#define REPEAT_STEPS 100

/* ---- memory ---- */

static struct kl_frame_memory *own_memory(struct kl_frame *f) {
    if (f->memory == NULL) {
        f->memory = kl_xmalloc(sizeof(*f->memory));
        *f->memory = (struct kl_frame_memory){.arena.charge = f->arena->charge,
            .caller = f->arena,
            .rows = {.limit = (size_t)MEMORY_MB << 20, .charge = f->arena->charge},
            .output = {.arena = f->arena, .element = KL_T_RECORD},
            .items = {
                .variables = f->values, .n_variables = f->routine->n_variables, .arena.charge = f->arena->charge}};
        f->arena = &f->memory->arena;
    }
    return f->memory;
}

void kl_routine_release(struct kl_frame *f) {
    if (f->memory != NULL) {
        f->arena = f->memory->caller;
        kl_arena_deinit(&f->memory->arena);
        kl_buf_deinit(&f->memory->rows);
        kl_item_cache_clear(&f->memory->items);
        free(f->memory->spaces);
        free(f->memory);
        f->memory = NULL;
    }
}

size_t kl_routine_held_bytes(const struct kl_frame *f) {
    const struct kl_frame_memory *m = f->memory;
    return f->outer_bytes + (m != NULL ? m->arena.used + m->rows.len + m->output.bytes.cap : 0);
}

static enum kl_rc check_memory(const struct kl_frame *f, struct kl_err *err) {
    if (f->memory->rows.failed || f->memory->output.bytes.failed || kl_routine_held_bytes(f) >> 20 >= MEMORY_MB) {
        return kl_fail(err, KL_E_TOO_LARGE, "a function or DO block exceeds its memory limit of %d MB", MEMORY_MB);
    }
    return KL_OK;
}

/* Copies everything that the variables refer to into `to`. */
static enum kl_rc move_variables(struct kl_frame *f, struct kl_arena *to, struct kl_err *err) {
    for (size_t i = 0; i < f->routine->n_variables; i++) {
        struct kl_val *v = &f->values[i];
        bool is_error = f->routine->variables[i].holds_error && !v->null;
        if (is_error) {
            v->s = kl_arena_dup(to, kl_slice(v->s, sizeof(struct kl_err))).ptr;
        }
        if (is_error ? v->s == NULL : !kl_frame__move_value(f, i, to)) {
            return kl_fail_memory(err);
        }
        if (f->fields != NULL) {
            KL_TRY(kl_frame__copy_fields(&f->fields[i], to, err));
        }
    }
    return kl_steps_spend(to->used + f->routine->n_variables, err);
}

enum kl_rc kl_frame__repeat(struct kl_frame *f, struct kl_err *err) {
    struct kl_frame_memory *m = own_memory(f);
    KL_TRY(kl_steps_spend(REPEAT_STEPS, err));

    /* Near the limit, the garbage may take only half of the remaining space. */
    size_t limit = (size_t)MEMORY_MB << 20, needed = kl_routine_held_bytes(f) - m->arena.used + m->live_bytes;
    size_t spare = (limit - KL_MIN(needed, limit)) / 2;
    if (m->arena.used > m->live_bytes + KL_MIN(m->live_bytes, spare) + GARBAGE_BYTES) {
        struct kl_arena old = m->arena;
        m->arena = (struct kl_arena){.charge = old.charge};
        enum kl_rc rc = move_variables(f, &m->arena, err); /* no handler can catch its errors */
        kl_arena_deinit(&old);
        kl_item_cache_clear(&m->items);
        KL_TRY(rc);
        m->live_bytes = m->arena.used;
    }
    return check_memory(f, err);
}

/* ---- lists of rows ---- */

/* Empties the frame's list of rows. */
static void clear_rows(struct kl_frame *f) {
    struct kl_frame_memory *m = own_memory(f);
    kl_buf_deinit(&m->rows);
    m->rows = (struct kl_buf){.limit = (size_t)MEMORY_MB << 20, .charge = m->arena.charge};
}

static void put_value(struct kl_frame *f, const struct kl_val *v) {
    kl_buf_u8(&f->memory->rows, v->type);
    kl_array_encode_element(v, &f->memory->rows);
}

/* Removes n values from the start of a list. They borrow from it. */
static void take_values(struct kl_slice *list, size_t n, struct kl_val *ret) {
    struct kl_array_reader r = {0};
    kl_reader_init(&r.rest, *list);
    for (size_t i = 0; i < n; i++) {
        r.element = kl_read_u8(&r.rest);
        bool exists = kl_array_next(&r, &ret[i]);
        KL_ASSERT(exists);
    }
    *list = kl_slice(r.rest.ptr, (size_t)(r.rest.end - r.rest.ptr));
}

enum kl_rc kl_routine_begin_rows(
    struct kl_frame *f, const struct kl_sink_col *cols, size_t n, struct kl_routine_result *ret, struct kl_err *err) {
    *ret = (struct kl_routine_result){.returns_rows = true};
    if (f->at->discards_rows) {
        return KL_OK;
    }
    if (kl_instruction_keeps_rows(f->at)) {
        clear_rows(f);
    }

    struct kl_fields *fields;
    KL_TRY(kl_fields_new(n, f->arena, &fields, err));
    for (size_t i = 0; i < n; i++) {
        fields->items[i] = (struct kl_field){.name = cols[i].name, .type = cols[i].type, .column = (uint32_t)i};
    }
    ret->n_columns = n;
    ret->fields = fields;
    ret->first_row = KL_ARENA_ARRAY(f->arena, struct kl_val, n + 1);
    return ret->first_row != NULL ? kl_frame__copy_fields(&ret->fields, f->arena, err) : kl_fail_memory(err);
}

enum kl_rc kl_routine_add_row(
    struct kl_frame *f, const struct kl_val *vals, struct kl_routine_result *result, struct kl_err *err) {
    bool keeps_all = kl_instruction_keeps_rows(f->at);
    for (size_t i = 0; (keeps_all || result->n_rows == 0) && i < result->n_columns; i++) {
        const struct kl_field *field = &result->fields->items[i];
        const struct kl_val *v = &vals[field->column];
        if (keeps_all) {
            put_value(f, v);
        } else if (!kl_val_dup(f->arena, v, &result->first_row[i])) {
            return kl_fail_memory(err);
        }
    }
    result->n_rows++;
    return keeps_all ? check_memory(f, err) : KL_OK;
}

/* ---- FOR and FOREACH ---- */

/* Converts the bounds and the step of FOR to integers, and computes the number of iterations. */
static enum kl_rc open_range(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    static const char *const names[] = {"lower bound", "upper bound", "BY value"};
    struct kl_val *state = &f->values[f->at->variable];
    if (result->n_rows != 1 || result->n_columns != KL_LEN(names)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_CARDINALITY_VIOLATION, "a bound of FOR must be one value");
    }
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (result->first_row[i].null) {
            return kl_fail_state(
                err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "%s of FOR loop cannot be null", names[i]);
        }
        KL_TRY(kl_routine_assign(f, f->at->variable + KL_LOOP_POSITION + i, result->first_row[i], err));
    }

    int64_t from = state[KL_LOOP_POSITION].i, to = state[KL_LOOP_REMAINING].i, step = state[KL_LOOP_STEP].i;
    if (step <= 0) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_INVALID_PARAMETER_VALUE, "BY value of FOR loop must be greater than zero");
    }
    int64_t distance = f->at->is_reverse ? from - to : to - from;
    state[KL_LOOP_POSITION] = kl_val_i64(from);
    state[KL_LOOP_REMAINING] = kl_val_i64(distance >= 0 ? distance / step + 1 : 0);
    state[KL_LOOP_STEP].i = f->at->is_reverse ? -step : step;
    return KL_OK;
}

/* Fills the frame's list with the elements or slices of an array, and counts them in *ret. */
static enum kl_rc list_elements(
    struct kl_frame *f, const struct kl_routine_result *result, uint64_t *ret, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    if (result->n_rows == 0 || result->n_columns == 0 || result->first_row[0].null) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED, "FOREACH expression must not be null");
    }
    if (result->first_row[0].type != KL_T_ARRAY) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATATYPE_MISMATCH, "FOREACH expression must be an array");
    }
    struct kl_array_reader r = kl_array_read(&result->first_row[0]);
    if (in->slice > r.shape.n) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_ARRAY_SUBSCRIPT_ERROR,
            "SLICE %u exceeds the %u dimensions of the array", in->slice, r.shape.n);
    }
    if ((f->routine->variables[in->next->targets[0]].column.type.id == KL_T_ARRAY) != (in->slice > 0)) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATATYPE_MISMATCH,
            "the variable of FOREACH must be an array if and only if SLICE is specified");
    }
    KL_TRY(kl_steps_spend(r.count * KL_RECORD_FIELD_STEPS + result->first_row[0].len, err));

    struct kl_array_shape shape = {.n = in->slice};
    size_t width = 1;
    for (unsigned i = 0; i < shape.n; i++) {
        shape.dims[i] = r.shape.dims[r.shape.n - shape.n + i];
        width *= (size_t)shape.dims[i].length;
    }
    clear_rows(f);
    *ret = r.count / width;
    for (struct kl_val item; kl_array_next(&r, &item);) {
        const struct kl_arena_mark mark = kl_arena_mark(f->arena);
        if (in->slice > 0) {
            struct kl_array_builder slice = {.arena = f->arena, .element = r.element};
            do {
                kl_array_add(&slice, &item);
            } while (slice.count < width && kl_array_next(&r, &item));
            KL_TRY(kl_array_finish(&slice, &shape, &item, err));
        }
        put_value(f, &item);
        kl_arena_rewind(f->arena, mark);
    }
    return check_memory(f, err);
}

static enum kl_rc require_rows(const struct kl_routine_result *result, struct kl_err *err) {
    return result->returns_rows ? KL_OK : kl_fail(err, KL_E_INVALID_SQL, "the statement does not return rows");
}

enum kl_rc kl_frame__open(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    struct kl_val *state = &f->values[f->at->variable];
    state[KL_LOOP_FOUND] = kl_val_bool(false);
    if (f->at->op == KL_DO_OPEN_RANGE) {
        return open_range(f, result, err);
    }

    uint64_t n = result->n_rows;
    bool is_array = f->at->op == KL_DO_OPEN_ARRAY;
    KL_TRY(is_array ? list_elements(f, result, &n, err) : require_rows(result, err));
    struct kl_slice list = kl_arena_dup(f->arena, kl_buf_view(&f->memory->rows));
    clear_rows(f);
    KL_TRY_ALLOC(list.ptr != NULL, err);
    state[KL_LOOP_POSITION] = kl_val_str(KL_T_BYTES, list);
    state[KL_LOOP_REMAINING] = kl_val_i64((int64_t)n);
    const struct kl_fields *fields = is_array ? kl_type_fields(kl_routine_column_type(result, 0)) : result->fields;
    return kl_frame__set_fields(f, f->at->variable, fields, err);
}

enum kl_rc kl_frame__next(struct kl_frame *f, bool *ret, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    struct kl_val *state = &f->values[in->variable], *position = &state[KL_LOOP_POSITION];
    *ret = state[KL_LOOP_REMAINING].i-- > 0;
    state[KL_LOOP_FOUND].b |= *ret;
    if (in->op == KL_DO_NEXT_INTEGER) {
        f->values[in->targets[0]] = kl_val_int(KL_T_INT, *ret ? position->i : 0);
        position->i += state[KL_LOOP_STEP].i;
        return KL_OK;
    }

    struct kl_routine_result row = {.fields = f->fields[in->variable], .n_rows = *ret};
    if (!*ret) { /* a query without rows sets its targets to NULL */
        return in->op == KL_DO_NEXT_ROW && !state[KL_LOOP_FOUND].b ? kl_frame__assign_targets(f, &row, err) : KL_OK;
    }
    row.n_columns = in->op == KL_DO_NEXT_ROW ? row.fields->n : 1;
    row.first_row = KL_ARENA_ARRAY(f->arena, struct kl_val, row.n_columns + 1);
    KL_TRY_ALLOC(row.first_row != NULL, err);
    struct kl_slice list = kl_val_slice(position);
    take_values(&list, row.n_columns, row.first_row);
    *position = kl_val_str(KL_T_BYTES, list);

    if (in->op == KL_DO_NEXT_ELEMENT && in->n_targets == 1) {
        return kl_frame__assign(f, in->targets[0], row.first_row[0], row.fields, err);
    }
    if (in->op == KL_DO_NEXT_ELEMENT) {
        KL_TRY(kl_frame__unpack(f, row.first_row, &row, err));
    }
    return kl_frame__assign_targets(f, &row, err);
}

/* ---- results ---- */

/* Builds the record in routine->result_row from the OUT arguments. */
static enum kl_rc collect_outputs(struct kl_frame *f, struct kl_err *err) {
    const struct kl_routine *routine = f->routine;
    size_t n = routine->variables[routine->result_row].column.type.fields->n;
    struct kl_routine_result row = {.first_row = KL_ARENA_ARRAY(f->arena, struct kl_val, n), .n_rows = 1};
    KL_TRY_ALLOC(row.first_row != NULL, err);
    for (; row.n_columns < n; row.n_columns++) {
        row.first_row[row.n_columns] = f->values[routine->outputs[row.n_columns]];
    }
    return kl_frame__assign_fields(f, routine->result_row, &row, err);
}

/* Moves the record in routine->result_row to the function's set. */
static enum kl_rc add_to_set(struct kl_frame *f, struct kl_err *err) {
    struct kl_val *row = &f->values[f->routine->result_row];
    kl_array_add(&own_memory(f)->output, row);
    *row = kl_val_null(KL_T_RECORD);
    return check_memory(f, err);
}

/* Checks that a row has the function's columns. Numbers may differ in type, because literals are wider over HTTP. */
static enum kl_rc check_structure(const struct kl_frame *f, const struct kl_fields *own, struct kl_err *err) {
    const struct kl_fields *declared = f->routine->variables[f->routine->result_row].column.type.fields;
    bool matches = own->n == declared->n;
    for (size_t i = 0; matches && !f->routine->is_sql && i < own->n; i++) {
        uint8_t from = own->items[i].type.id, to = declared->items[i].type.id;
        matches = from == to || from == KL_T_NULL || (kl_type_is_number(from) && kl_type_is_number(to)) ||
                  (kl_type_is_point(from) && kl_type_is_point(to));
        bool rounds = (kl_type_is_integer(to) && !kl_type_is_integer(from)) || (to == KL_T_DATE && from != to);
        matches &= !rounds || from == KL_T_NULL;
    }
    return matches ? KL_OK
                   : kl_fail_state(err, KL_E_EXEC, KL_STATE_DATATYPE_MISMATCH,
                         "the returned row does not match the result type of the function");
}

enum kl_rc kl_frame__return_next(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    struct kl_routine_result row = *result;
    if (f->routine->outputs != NULL) {
        KL_TRY(collect_outputs(f, err));
        return add_to_set(f, err);
    }
    if (!f->routine->returns_scalars && row.n_rows > 0 && row.n_columns > 0 && !row.first_row[0].null) {
        KL_TRY(kl_frame__unpack(f, row.first_row, &row, err));
        KL_TRY(check_structure(f, row.fields, err));
    }
    KL_TRY(kl_frame__assign_fields(f, f->routine->result_row, &row, err));
    return add_to_set(f, err);
}

enum kl_rc kl_frame__return_query(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    KL_TRY(require_rows(result, err));
    bool has_records = f->routine->is_sql && result->n_columns == 1 && result->fields->items[0].type.id == KL_T_RECORD;
    if (!has_records) {
        KL_TRY(check_structure(f, result->fields, err));
    }

    struct kl_slice list = kl_buf_view(&f->memory->rows);
    for (uint64_t i = 0; i < result->n_rows; i++) {
        const struct kl_arena_mark mark = kl_arena_mark(f->arena);
        take_values(&list, result->n_columns, result->first_row);
        if (has_records) {
            KL_TRY(kl_frame__return_next(f, result, err));
        } else {
            KL_TRY(kl_frame__assign_fields(f, f->routine->result_row, result, err));
            KL_TRY(add_to_set(f, err));
        }
        kl_arena_rewind(f->arena, mark);
    }
    clear_rows(f);

    f->row_count = result->n_rows;
    if (f->at->sets_found) {
        f->values[f->routine->found] = kl_val_bool(result->n_rows > 0);
    }
    return KL_OK;
}

enum kl_rc kl_frame__return(struct kl_frame *f, struct kl_err *err) {
    const struct kl_routine *routine = f->routine;
    if (routine->returns_set) {
        KL_TRY(kl_array_finish(&own_memory(f)->output, NULL, &f->values[routine->result], err));
    } else if (routine->outputs != NULL) {
        KL_TRY(collect_outputs(f, err));
    }

    for (size_t i = 0; f->memory != NULL && !routine->returns_set && i < routine->n_variables; i++) {
        bool is_result = i == routine->result || kl_variable_is_trigger_field(&routine->variables[i]);
        KL_TRY_ALLOC(!is_result || kl_val_dup(f->memory->caller, &f->values[i], &f->values[i]), err);
    }
    kl_routine_release(f);
    return KL_OK;
}

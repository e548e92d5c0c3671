/* Assigns the variables of a routine, and the fields of its records. See routine_frame.h. Any thread. */
#include "base/steps_scope.h"
#include "catalog/user_type.h"
#include "sql/exec/absent_row.h"
#include "sql/exec/routine_frame.h"
#include "sql/expr/domain_check.h"
#include "types/cost.h"

/* Returns true if the cast between the types is only for explicit use, like that of an integer to a timestamp. PL/pgSQL
 * parses the text of the value instead. */
static bool converts_as_text(uint8_t from, uint8_t to) {
    uint8_t other = kl_type_is_number(from) ? to : from;
    return (kl_type_is_number(from) || kl_type_is_number(to)) &&
           (kl_type_is_point(other) || other == KL_T_TIME || other == KL_T_BOOLEAN);
}

/* Casts a value for an assignment. The caller fits the result, except for the fields of a record. */
static enum kl_rc cast_value(
    struct kl_frame *f, struct kl_val value, struct kl_type to, struct kl_val *ret, struct kl_err *err) {
    if (converts_as_text(value.type, to.id)) {
        KL_TRY(kl_val_cast_in(f->routine->time, &value, KL_TYPE(TEXT), KL_CAST_EXPLICIT, f->arena, ret, err));
        value = *ret;
    }
    if (value.type != to.id) {
        KL_TRY(kl_steps_spend(kl_val_cast_steps(&value, to.id), err));
    }
    enum kl_cast mode = kl_type_has_records(to) ? KL_CAST_ASSIGN : KL_CAST_EXPLICIT;
    return kl_val_cast_in(f->routine->time, &value, to, mode, f->arena, ret, err);
}

enum kl_rc kl_frame__convert(
    struct kl_frame *f, struct kl_val value, struct kl_type to, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(cast_value(f, value, to, ret, err));
    if (to.pg == KL_PG_NAME && !ret->null) {
        *ret = kl_val_text(kl_utf8_cut(kl_val_slice(ret), KL_NAME_PARSED_BYTES));
    }
    return kl_val_fit(to, KL_CAST_ASSIGN, f->arena, ret, err);
}

/* ---- the types of records ---- */

struct kl_type kl_routine_column_type(const struct kl_routine_result *result, size_t i) {
    return result->fields != NULL ? result->fields->items[i].type : result->exprs[i]->type;
}

enum kl_rc kl_frame__copy_fields(const struct kl_fields **fields, struct kl_arena *arena, struct kl_err *err) {
    const struct kl_fields *from = *fields;
    struct kl_fields *copy;
    if (from == NULL) {
        return KL_OK;
    }
    KL_TRY(kl_fields_new(from->n, arena, &copy, err));
    for (size_t i = 0; i < from->n; i++) {
        struct kl_field *field = &copy->items[i];
        *field = from->items[i];
        field->name = kl_arena_dup(arena, field->name);
        bool is_enum = kl_type_enum(field->type) != NULL;
        if (is_enum) {
            field->type.labels = kl_user_type_dup(field->type.labels, arena);
        } else {
            KL_TRY(kl_frame__copy_fields(&field->type.fields, arena, err));
        }
        KL_TRY_ALLOC(field->name.ptr != NULL && (!is_enum || field->type.labels != NULL), err);
    }
    *fields = copy;
    return KL_OK;
}

enum kl_rc kl_frame__set_fields(
    struct kl_frame *f, size_t variable, const struct kl_fields *fields, struct kl_err *err) {
    if (f->fields == NULL) {
        struct kl_arena *arena = f->memory != NULL ? f->memory->caller : f->arena;
        f->fields = KL_ARENA_ARRAY(arena, const struct kl_fields *, f->routine->n_variables);
    }
    KL_TRY_ALLOC(f->fields != NULL, err);
    f->fields[variable] = fields;
    return KL_OK;
}

/* Returns the current fields of a record variable, or NULL if it has none yet. */
static const struct kl_fields *fields_of(const struct kl_frame *f, size_t variable) {
    const struct kl_fields *declared = f->routine->variables[variable].column.type.fields;
    return declared != NULL || f->fields == NULL ? declared : f->fields[variable];
}

/* ---- records ---- */

/* Reads the first n fields of a record into a new array. */
static enum kl_rc read_fields(struct kl_frame *f, const struct kl_val *record, const struct kl_fields *fields, size_t n,
    struct kl_val **ret, struct kl_err *err) {
    struct kl_reader r = kl_record_read(record);
    *ret = KL_ARENA_ARRAY(f->arena, struct kl_val, n + 1);
    KL_TRY_ALLOC(*ret != NULL, err);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_record_next_as(&r, kl_field_type(&fields->items[i]), f->arena, &(*ret)[i], err));
    }
    return kl_steps_spend(n * KL_RECORD_FIELD_STEPS, err);
}

enum kl_rc kl_frame__unpack(
    struct kl_frame *f, const struct kl_val *record, struct kl_routine_result *ret, struct kl_err *err) {
    if (!record->null && record->type != KL_T_RECORD) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DATATYPE_MISMATCH, "a value of type %s cannot be used as a row",
            kl_type_ops(record->type)->name);
    }
    struct kl_field field;
    struct kl_val value;
    size_t n = 0;
    for (struct kl_reader r = kl_record_read(record); kl_record_next(&r, &field, &value);) {
        n++;
    }

    struct kl_fields *fields;
    KL_TRY(kl_fields_new(n, f->arena, &fields, err));
    *ret = (struct kl_routine_result){.n_rows = 1, .fields = fields};
    for (struct kl_reader r = kl_record_read(record); kl_record_next(&r, &field, &value);) {
        fields->items[ret->n_columns++] = field;
    }
    return read_fields(f, record, fields, n, &ret->first_row, err);
}

/* Finds the position in its record of a variable of the kind KL_VARIABLE_FIELD. */
static enum kl_rc find_field(const struct kl_frame *f, const struct kl_variable *v, size_t *ret, struct kl_err *err) {
    const struct kl_fields *fields = fields_of(f, v->position);
    const char *record = f->routine->variables[v->position].column.name;
    *ret = SIZE_MAX;
    if (fields == NULL) {
        return kl_fail_state(
            err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE, "record \"%s\" is not assigned yet", record);
    }
    for (size_t i = fields->n; i-- > 0;) { /* the first exact match takes precedence */
        struct kl_slice name = fields->items[i].name;
        if (*ret == SIZE_MAX ? kl_slice_ieq_str(name, v->column.name) : kl_slice_eq_str(name, v->column.name)) {
            *ret = i;
        }
    }
    if (*ret == SIZE_MAX) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_COLUMN, "record \"%s\" has no field \"%s\"",
            record, v->column.name);
    }
    return KL_OK;
}

enum kl_rc kl_routine_load_field(struct kl_frame *f, size_t variable, struct kl_type *ret, struct kl_err *err) {
    const struct kl_variable *v = &f->routine->variables[variable];
    const struct kl_fields *fields = fields_of(f, v->position);
    struct kl_val *vals;
    size_t i;
    KL_TRY(find_field(f, v, &i, err));
    KL_TRY(read_fields(f, &f->values[v->position], fields, i + 1, &vals, err));
    f->values[variable] = vals[i];
    *ret = kl_field_type(&fields->items[i]);
    return KL_OK;
}

/* Replaces one field of a record. */
static enum kl_rc assign_field(
    struct kl_frame *f, const struct kl_variable *v, struct kl_val value, struct kl_err *err) {
    const struct kl_fields *fields = fields_of(f, v->position);
    struct kl_val *vals;
    size_t i;
    KL_TRY(find_field(f, v, &i, err));
    KL_TRY(read_fields(f, &f->values[v->position], fields, fields->n, &vals, err));

    struct kl_type type = kl_field_type(&fields->items[i]);
    if (type.id == KL_T_DECIMAL && type.modifier == 0) {
        type = KL_TYPE(DECIMAL); /* the scale of an expression is not a limit */
    }
    KL_TRY(kl_frame__convert(f, value, type, &vals[i], err));
    return kl_record_build(fields, vals, f->arena, &f->values[v->position], err);
}

/* Assigns a RECORD variable. If `fields` is NULL, they are those of the variable that the value comes from, or else the
 * less precise ones that the value itself lists. */
static enum kl_rc assign_untyped(
    struct kl_frame *f, size_t variable, struct kl_val value, const struct kl_fields *fields, struct kl_err *err) {
    if (value.null) {
        f->values[variable] = kl_val_null(KL_T_RECORD);
        return kl_frame__set_fields(f, variable, fields, err);
    }
    for (size_t i = 0; fields == NULL && f->fields != NULL && i < f->routine->n_variables; i++) {
        const struct kl_val *other = &f->values[i];
        if (value.type == KL_T_RECORD && other->type == KL_T_RECORD && !other->null &&
            kl_slice_eq(kl_val_slice(other), kl_val_slice(&value))) {
            fields = f->fields[i];
        }
    }
    if (fields == NULL) {
        struct kl_routine_result row = {0};
        KL_TRY(kl_frame__unpack(f, &value, &row, err));
        fields = row.fields;
    }
    f->values[variable] = value;
    return kl_frame__set_fields(f, variable, fields, err);
}

enum kl_rc kl_frame__assign_fields(
    struct kl_frame *f, size_t variable, const struct kl_routine_result *result, struct kl_err *err) {
    bool is_untyped = kl_variable_is_untyped_record(&f->routine->variables[variable]);
    if (is_untyped) {
        KL_TRY(kl_frame__set_fields(f, variable, result->fields, err));
    }
    const struct kl_fields *fields = fields_of(f, variable);
    struct kl_val *vals = KL_ARENA_ARRAY(f->arena, struct kl_val, fields->n + 1);
    KL_TRY_ALLOC(vals != NULL, err);
    for (size_t i = 0; i < fields->n; i++) {
        struct kl_type type = fields->items[i].type;
        vals[i] = result->n_rows > 0 && i < result->n_columns ? result->first_row[i] : kl_val_null(type.id);
        if (!is_untyped) {
            KL_TRY(kl_frame__convert(f, vals[i], type, &vals[i], err));
        }
    }
    return kl_record_build(fields, vals, f->arena, &f->values[variable], err);
}

/* ---- variables ---- */

enum kl_rc kl_frame__assign(
    struct kl_frame *f, size_t variable, struct kl_val value, const struct kl_fields *fields, struct kl_err *err) {
    const struct kl_variable *v = &f->routine->variables[variable];
    if (value.null && !v->column.nullable) {
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_NULL_VALUE_NOT_ALLOWED,
            "null value cannot be assigned to variable \"%s\" declared NOT NULL", v->column.name);
    }
    if (v->source == KL_VARIABLE_FIELD) {
        return assign_field(f, v, value, err);
    }
    if (kl_variable_is_untyped_record(v)) {
        return assign_untyped(f, variable, value, fields, err);
    }

    struct kl_val converted;
    if (v->source == KL_VARIABLE_NEW) {
        KL_TRY(cast_value(f, value, v->column.type, &converted, err));
        KL_TRY(kl_column_fit(v->column.type, f->arena, &converted, err));
    } else {
        KL_TRY(kl_frame__convert(f, value, v->column.type, &converted, err));
    }
    if (v->domain != NULL) {
        const struct kl_eval ev = {.arena = f->arena, .time = f->routine->time, .steps = kl_steps_current()};
        KL_TRY(kl_domain_check_value(v->domain, &ev, &converted, err));
    }
    f->values[variable] = converted;

    size_t flag = kl_variable_is_trigger_field(v) ? kl_routine_assigned_flag(f->routine, v->source) : SIZE_MAX;
    if (flag != SIZE_MAX) {
        f->values[flag] = kl_val_bool(true);
    }
    return KL_OK;
}

enum kl_rc kl_routine_assign(struct kl_frame *f, size_t variable, struct kl_val value, struct kl_err *err) {
    return kl_frame__assign(f, variable, value, NULL, err);
}

enum kl_rc kl_frame__assign_targets(struct kl_frame *f, const struct kl_routine_result *result, struct kl_err *err) {
    const struct kl_instruction *in = f->at;
    if (in->n_targets == 1 && f->routine->variables[in->targets[0]].column.type.id == KL_T_RECORD) {
        return kl_frame__assign_fields(f, in->targets[0], result, err);
    }
    for (size_t i = 0; i < in->n_targets; i++) {
        bool exists = result->n_rows > 0 && i < result->n_columns;
        KL_TRY(kl_routine_assign(f, in->targets[i], exists ? result->first_row[i] : kl_val_null(KL_T_NULL), err));
    }
    return KL_OK;
}

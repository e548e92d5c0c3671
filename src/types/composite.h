/* The RECORD type, whose values are rows such as (1, 'a'). They exist only while a statement runs. Any thread.
 *
 * A value is a self-describing byte string, so it can be written in every format without its type:
 *
 *   u8 nesting depth | per field: u8 type ID | u8 kl_type.pg | varint length, name | an array element (array.h)
 *
 * A field is stored as it is displayed, so CHAR(n) is padded. kl_type.fields describes how fields are selected and
 * compared. Its types may be wider than those in a value, because a UNION or a CASE does not change its records.
 * The bytes have no meaningful order. Records are compared by their keys (conform.h). */
#ifndef KL_TYPES_COMPOSITE_H
#define KL_TYPES_COMPOSITE_H

#include "types/conform.h"

#define KL_RECORD_FIELDS_MAX 1664
#define KL_RECORD_FIELD_STEPS 20 /* CPU steps charged for reading or writing a field, in addition to its bytes */

/* ---- types ---- */
struct kl_field {
    struct kl_slice name;      /* NUL-terminated in a type, but not in a value */
    struct kl_type type;       /* KL_T_NULL for an untyped literal */
    uint32_t table_id, column; /* the table and the index of the column that defines the field, or 0 */
};
struct kl_fields {
    const char *name; /* the table whose row type this is, or NULL */
    size_t n;
    size_t n_nested; /* the number of fields at all levels */
    struct kl_field items[];
};

/* Allocates n zeroed fields. Returns KL_E_TOO_LARGE if they are too many, or the arena is full. */
enum kl_rc kl_fields_new(size_t n, struct kl_arena *arena, struct kl_fields **ret, struct kl_err *err);
/* Returns the type that has these fields, which must not change afterward. Fails if it is too large. */
enum kl_rc kl_fields_finish(struct kl_fields *fields, struct kl_type *ret, struct kl_err *err);
/* Returns the type that a field has when it is selected. */
static inline struct kl_type kl_field_type(const struct kl_field *f) {
    return f->type.id != KL_T_NULL ? f->type : KL_TYPE(TEXT);
}
/* Returns true if the fields have the same names and identical types, or if both are NULL. */
bool kl_fields_identical(const struct kl_fields *a, const struct kl_fields *b);
/* Works like kl_type_common, but also finds the common types of the fields of records, which keep the names of `a`.
 * The fields of the result are unknown if they cannot be matched, or if the arena is full. */
bool kl_type_merge(struct kl_type a, struct kl_type b, struct kl_arena *arena, struct kl_type *ret);

/* ---- values ---- */
/* Builds a record in the arena from one value for each field, and pads `vals` in place. */
enum kl_rc kl_record_build(const struct kl_fields *fields, struct kl_val *vals, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* Returns a cursor at the first field of a record. A NULL has no fields. */
struct kl_reader kl_record_read(const struct kl_val *record);
/* Reads the next field, which borrows from the record. Its type has only `id` and `pg`. Returns false at the end. */
bool kl_record_next(struct kl_reader *r, struct kl_field *ret_field, struct kl_val *ret);
/* Reads the next field as a value of type t, which comes from kl_field_type. Returns a NULL after the last field. */
enum kl_rc kl_record_next_as(
    struct kl_reader *r, struct kl_type t, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* Replaces a non-NULL record of type t with BYTES that sort as it does: field by field, with NULL last. */
enum kl_rc kl_record_key(struct kl_type t, struct kl_arena *arena, struct kl_val *v, struct kl_err *err);

#endif

/* Array types and values, with PostgreSQL's semantics. Any thread.
 *
 * An array type has the ID KL_T_ARRAY. Its `pg` field names the element type (combined with KL_PG_ARRAY), and its
 * other fields are those of the elements. As in PostgreSQL, dimensions belong to the value, not the type.
 *
 * A value is a self-describing byte string without pointers, alignment or padding. Integers are little-endian:
 *
 *   u8 element type ID | u8 dimensions | per dimension: u32 length, i32 lower bound | elements in row-major order
 *   element: varint (0 for NULL, otherwise 1 + payload size) | payload
 *
 * A payload has the width of its enum kl_repr. DECIMAL is i128 | u8 scale, and INTERVAL is i32 months | i32 days |
 * i64 microseconds. An empty array has no dimensions.
 *
 * Identical elements give identical bytes, but equal arrays can differ ({0} and {-0}, {1.5} and {1.50}), and the bytes
 * do not sort in value order. Use kl_val_cmp and kl_val_hash. kl_val_parse and kl_val_cast also accept arrays. */
#ifndef KL_TYPES_ARRAY_H
#define KL_TYPES_ARRAY_H

#include "types/pg_type.h"

#define KL_ARRAY_MAX_DIMENSIONS 6

/* ---- types ---- */
/* Returns the type of an array of `element`, or `element` itself if it is an array type. An untyped element means
 * TEXT. Values must be cast to kl_array_element() of the result, which differs for FILE, DOCUMENT and VECTOR. */
struct kl_type kl_array_type(struct kl_type element);
/* Returns the element type of an array type, int2vector or oidvector. For numeric[] without a precision, whose elements
 * keep their own scales, it has precision 0 and a nominal scale of at least 10. */
struct kl_type kl_array_element(struct kl_type array);
/* Returns the element type if t is an array type, and otherwise t. The elements of numeric[] have precision 0. */
struct kl_type kl_type_scalar(struct kl_type t);
/* Returns true for int2vector and oidvector, which are written as "1 2" and have the lower bound 0. */
static inline bool kl_array_is_catalog_vector(struct kl_type t) {
    return t.pg == KL_PG_INT2VECTOR || t.pg == KL_PG_OIDVECTOR;
}

/* ---- reading ---- */
struct kl_array_shape {
    unsigned n; /* number of dimensions; 0 for an empty array */
    struct kl_array_dimension {
        int32_t length, lower;
    } dims[KL_ARRAY_MAX_DIMENSIONS];
};

/* A cursor over the elements of an array. It borrows the array's bytes, and may be copied. */
struct kl_array_reader {
    uint8_t element; /* enum kl_type_id */
    struct kl_array_shape shape;
    size_t count; /* total number of elements */
    struct kl_reader rest;
};
/* Returns a cursor at the first element of an array. A NULL is read as an empty array. */
struct kl_array_reader kl_array_read(const struct kl_val *array);
/* Reads the next element, which borrows from the array. Returns false after the last one. */
bool kl_array_next(struct kl_array_reader *r, struct kl_val *ret);
/* Moves a cursor from the first element to element number `offset`, which must exist. Returns the number of elements
 * that it had to read, which is 0 if they have a fixed size and none is NULL. */
size_t kl_array_seek(struct kl_array_reader *r, size_t offset);
/* Advances two cursors past elements whose bytes are identical, which is much faster than decoding them. It may stop
 * before the first difference. */
void kl_array_skip_identical(struct kl_array_reader *a, struct kl_array_reader *b);
/* Returns true if untrusted bytes have the structure of an array with elements of the type `element`. */
bool kl_array_valid(struct kl_slice bytes, uint8_t element);
/* Returns true if the dimensions of `inner` equal those of `outer` without its first `skip` dimensions. */
bool kl_array_shape_matches(const struct kl_array_shape *outer, unsigned skip, const struct kl_array_shape *inner);

/* ---- building ---- */
/* Collects elements in an arena, and needs no cleanup. Initialize `arena` and `element`, and zero the other fields. */
struct kl_array_builder {
    struct kl_arena *arena;
    uint8_t element; /* enum kl_type_id */
    size_t count;
    struct kl_buf bytes;
};
/* Appends a copy of v, which must be NULL or have the element type. kl_array_finish reports a full arena. */
void kl_array_add(struct kl_array_builder *b, const struct kl_val *v);
/* Appends all elements of an array of the same element type. A NULL array adds nothing. */
void kl_array_add_all(struct kl_array_builder *b, const struct kl_val *array);
/* Appends an array as the next item of a new outer dimension, and updates *shape, which must be zero at first. Returns
 * KL_E_TYPE if its dimensions differ from those of the earlier items, or are too many. */
enum kl_rc kl_array_add_subarray(
    struct kl_array_builder *b, struct kl_array_shape *shape, const struct kl_val *array, struct kl_err *err);
/* Returns the array, which borrows from the arena. `shape` must match the number of elements; NULL means one dimension
 * that starts at 1. Returns KL_E_TOO_LARGE if the arena is full or an upper bound exceeds the range of INT. */
enum kl_rc kl_array_finish(
    struct kl_array_builder *b, const struct kl_array_shape *shape, struct kl_val *ret, struct kl_err *err);
/* Appends the encoding of one element. A cursor whose `element` and `rest` are set can read a series of them. */
void kl_array_encode_element(const struct kl_val *v, struct kl_buf *out);

/* ---- JSON ---- */
/* Appends a non-NULL array as nested JSON arrays. `put` writes each element, including NULLs. */
void kl_array_to_json(
    const struct kl_val *array, kl_val_write_fn *put, struct kl_time_settings time, struct kl_buf *out);

#endif

/* Converts values and errors to and from the formats of the PostgreSQL protocol. All functions are thread-safe and
 * never block.
 *
 * Each struct kl_type maps to one PostgreSQL type, which may be an array type (types/pg_type.h). Output uses DateStyle
 * ISO. Floats are written with the fewest digits that preserve their value. */
#ifndef KL_PGWIRE_VALUE_H
#define KL_PGWIRE_VALUE_H

#include "types/pg_type.h"

/* The description of a type in RowDescription and ParameterDescription messages. */
struct kl_pgwire_field {
    uint32_t oid;
    int16_t len;      /* size of a value in bytes, or -1 for a variable-length type */
    int32_t modifier; /* the type modifier (typmod), or -1 if there is none */
};
/* Returns the PostgreSQL OID, size and type modifier of a type. */
struct kl_pgwire_field kl_pgwire_field_of(struct kl_type t);
/* Returns the type for a parameter OID that a client sent. OID 0 and `unknown` map to KL_T_NULL, which means that the
 * type is inferred from the statement. Returns KL_E_NOT_FOUND for an unsupported type. */
enum kl_rc kl_pgwire_type_of_oid(uint32_t oid, struct kl_type *ret, struct kl_err *err);

/* Appends a DataRow field without its length prefix. `v` must not be SQL NULL. A value of another type is first cast to
 * `t`, so the bytes always match the type that was described to the client. */
enum kl_rc kl_pgwire_write_value(struct kl_time_settings time, struct kl_type t, bool binary, const struct kl_val *v,
    struct kl_buf *out, struct kl_err *err);
/* Parses a Bind parameter or a COPY field. A NULL bytes.ptr means SQL NULL. The result borrows from `bytes` or
 * `arena`. */
enum kl_rc kl_pgwire_read_value(struct kl_time_settings time, struct kl_type t, bool binary, struct kl_slice bytes,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

/* The fields of an ErrorResponse. The slices borrow from the kl_err, and are empty for unknown fields. */
struct kl_pgwire_error {
    const char *sqlstate;
    struct kl_slice message, detail, hint, schema, table, column, constraint, where, routine;
    int position; /* 1-based character position in the SQL text, or 0 if unknown */
};
/* Converts an error to the fields of an ErrorResponse. `sql` is the text that err->position refers to, and may be
 * empty. */
void kl_pgwire_error_of(const struct kl_err *err, enum kl_rc rc, struct kl_slice sql, struct kl_pgwire_error *ret);

#endif

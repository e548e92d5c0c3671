/* Values and errors as PostgreSQL's clients see them. Every function is thread-safe and never blocks.
 *
 * A struct kl_type stands for one type of PostgreSQL, arrays too (types/pg_type.h). Points in time are written in UTC,
 * with DateStyle ISO, IntervalStyle postgres, bytea_output hex and the shortest exact digits of floats. */
#ifndef KL_PG_VALUE_H
#define KL_PG_VALUE_H

#include "types/pg_type.h"

/* What RowDescription and ParameterDescription say of a type. */
struct kl_pg_field {
    uint32_t oid;
    int16_t len;      /* -1: it varies */
    int32_t modifier; /* -1: none */
};
struct kl_pg_field kl_pg_field_of(struct kl_type t);
/* The type that a client names for a parameter. OID 0 and `unknown` give KL_T_NULL: the statement decides.
 * KL_E_NOT_FOUND for a type that this server does not have. */
enum kl_rc kl_pg_type_of_oid(uint32_t oid, struct kl_type *ret, struct kl_err *err);

/* Appends a field of a DataRow, without its length. v is not NULL. It is cast if it is not of type t, so the bytes are
 * always those of the type that the client was told. */
enum kl_rc kl_pg_write_value(
    struct kl_type t, bool binary, const struct kl_val *v, struct kl_buf *out, struct kl_err *err);
/* A parameter of Bind, or a field of COPY; bytes.ptr NULL: NULL. The result borrows from `bytes` or `arena`. */
enum kl_rc kl_pg_read_value(struct kl_type t, bool binary, struct kl_slice bytes, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);

/* The fields of an ErrorResponse. Slices borrow from the kl_err; those that are not known are empty. */
struct kl_pg_error {
    const char *sqlstate;
    struct kl_slice message, detail, hint, schema, table, column, constraint, where;
    int position; /* in characters of the text, from 1; 0: not known */
};
/* sql: the text that err->position counts in; may be empty. */
void kl_pg_error_of(const struct kl_err *err, enum kl_rc rc, struct kl_slice sql, struct kl_pg_error *ret);

#endif

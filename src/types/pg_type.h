/* PostgreSQL's types (api/pg_types.def), and the mapping from a struct kl_type to the type that PostgreSQL clients see.
 *
 * PostgreSQL has more types than KalamDB: varchar and name are represented as TEXT, and oid as BIGINT. The `pg` field
 * of struct kl_type selects such a type. It determines how a value is presented to clients, the element type of
 * an array (array.h), and the behavior of jsonb and CHAR(n) (conform.h).
 *
 * The array types that this file returns denote arrays in text form: parameters and the columns of pg_catalog.
 * Expressions cast them to KL_T_ARRAY. */
#ifndef KL_TYPES_PG_TYPE_H
#define KL_TYPES_PG_TYPE_H

#include "types/types.h"

enum kl_pg_type_id {
    KL_PG_DEFAULT, /* use the default PostgreSQL type, which is the KalamDB type's first entry in pg_types.def */
#define KL_PG_TYPE(id, name, sql_name, oid, array_oid, len, category, ours) KL_PG_##id,
#include "../../api/pg_types.def"
#undef KL_PG_TYPE
    KL_PG_LIMIT,
    KL_PG_ARRAY = 0x80, /* flag that is combined with the element type */
};

struct kl_pg_type {
    const char *name, *sql_name;
    uint32_t oid, array_oid; /* array_oid is 0 if the type has no array type */
    int16_t len;
    char category;
    uint8_t native_type; /* the KalamDB type that holds its values (enum kl_type_id) */
};
extern const struct kl_pg_type kl_pg_types[KL_PG_LIMIT]; /* indexed by enum kl_pg_type_id; entry 0 is empty */

/* Returns the KalamDB type that is presented as the PostgreSQL type `pg`, which may include KL_PG_ARRAY. */
struct kl_type kl_pg_type(unsigned pg);
/* Returns the PostgreSQL type that t is presented as, including KL_PG_ARRAY for an array. Never returns
 * KL_PG_DEFAULT. */
uint8_t kl_pg_type_id(struct kl_type t);
/* Looks up a type by its name in pg_type. Returns KL_PG_DEFAULT if there is no such type. */
uint8_t kl_pg_type_named(struct kl_slice name);
/* Returns true if t is presented as a PostgreSQL array. */
static inline bool kl_pg_is_array(struct kl_type t) { return t.pg & KL_PG_ARRAY; }
/* Returns true if t is an OID alias type such as regclass, or an array of one. Their values are read and written as
 * names. */
static inline bool kl_pg_is_reg(struct kl_type t) {
    unsigned pg = t.pg & ~(unsigned)KL_PG_ARRAY;
    return (pg >= KL_PG_REGPROC && pg <= KL_PG_REGNAMESPACE) || pg == KL_PG_REGROLE;
}

/* Returns the array type whose elements have type t. */
static inline struct kl_type kl_pg_array_of(struct kl_type t) { return kl_pg_type(kl_pg_type_id(t) | KL_PG_ARRAY); }
/* Returns the element type of the array type t. */
static inline struct kl_type kl_pg_element_of(struct kl_type t) { return kl_pg_type(t.pg & ~(unsigned)KL_PG_ARRAY); }
/* Creates an untyped value for a parameter that is a string or an array in text form. Like a literal, it takes its type
 * from the context. If the context supplies no type, an array remains an array. */
static inline struct kl_val kl_pg_untyped_text(struct kl_type t, struct kl_slice text) {
    struct kl_val v = text.ptr != NULL ? kl_val_text(text) : kl_val_null(KL_T_NULL);
    v.flags = KL_VAL_UNKNOWN;
    v.scale = kl_pg_is_array(t) ? t.pg : 0;
    return v;
}
/* Returns the NULL value for a parameter of type t. It is untyped if t is TEXT or an array. */
static inline struct kl_val kl_pg_null(struct kl_type t) {
    return t.id == KL_T_TEXT || kl_pg_is_array(t) ? kl_pg_untyped_text(t, KL_SLICE_NONE) : kl_val_null(t.id);
}

#endif

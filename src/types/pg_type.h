/* PostgreSQL's types (api/pg_types.def), and which of them a struct kl_type is shown as.
 *
 * PostgreSQL has more types than there are here: varchar and name are TEXT, oid is BIGINT, an array is JSON text. The
 * byte `pg` of a struct kl_type names such a type. It changes how clients see a value, never what the value is. */
#ifndef KL_TYPES_PG_TYPE_H
#define KL_TYPES_PG_TYPE_H

#include "types/types.h"

enum kl_pg_type_id {
    KL_PG_DEFAULT, /* the first line of the file for our type */
#define KL_PG_TYPE(id, name, sql_name, oid, array_oid, len, category, ours) KL_PG_##id,
#include "../../api/pg_types.def"
#undef KL_PG_TYPE
    KL_PG_LIMIT,
    KL_PG_ARRAY = 0x80, /* added to the type of the elements */
};

struct kl_pg_type {
    const char *name, *sql_name;
    uint32_t oid, array_oid; /* array_oid 0: it has no arrays */
    int16_t len;
    char category;
    uint8_t ours; /* enum kl_type_id */
};
extern const struct kl_pg_type kl_pg_types[KL_PG_LIMIT]; /* the first is empty */

/* Our type that is shown as this one, which may have KL_PG_ARRAY. */
struct kl_type kl_pg_type(unsigned pg);
/* What a type is shown as, with KL_PG_ARRAY for an array; never KL_PG_DEFAULT. */
uint8_t kl_pg_type_id(struct kl_type t);
/* By its name in pg_type; KL_PG_DEFAULT: there is none. */
uint8_t kl_pg_type_named(struct kl_slice name);
static inline bool kl_pg_is_array(struct kl_type t) { return t.pg & KL_PG_ARRAY; }
/* A regclass or its like, or an array of them: OIDs that are read and written as names. */
static inline bool kl_pg_is_reg(struct kl_type t) {
    unsigned pg = t.pg & ~(unsigned)KL_PG_ARRAY;
    return (pg >= KL_PG_REGPROC && pg <= KL_PG_REGNAMESPACE) || pg == KL_PG_REGROLE;
}
static inline struct kl_type kl_pg_array_of(struct kl_type t) { return kl_pg_type(kl_pg_type_id(t) | KL_PG_ARRAY); }
static inline struct kl_type kl_pg_element_of(struct kl_type t) { return kl_pg_type(t.pg & ~(unsigned)KL_PG_ARRAY); }
/* A parameter that is a text, or an array as text: it takes the type of what it meets, as a literal does. Where it
 * meets nothing, an array stays one. */
static inline struct kl_val kl_pg_open_text(struct kl_type t, struct kl_slice text) {
    struct kl_val v = text.ptr != NULL ? kl_val_text(text) : kl_val_null(KL_T_NULL);
    v.flags = KL_VAL_UNKNOWN;
    v.scale = kl_pg_is_array(t) ? t.pg : 0;
    return v;
}
/* The NULL of a parameter. */
static inline struct kl_val kl_pg_null(struct kl_type t) {
    return t.id == KL_T_TEXT || kl_pg_is_array(t) ? kl_pg_open_text(t, KL_SLICE_NONE) : kl_val_null(t.id);
}

#endif

/* The table of PostgreSQL's types. See pg_type.h. */
#include "types/pg_type.h"

const struct kl_pg_type kl_pg_types[KL_PG_LIMIT] = {
#define KL_PG_TYPE(id, name, sql_name, oid, array_oid, len, category, ours)                                            \
    [KL_PG_##id] = {name, sql_name, oid, array_oid, len, category, KL_T_##ours},
#include "../../api/pg_types.def"
#undef KL_PG_TYPE
};

struct kl_type kl_pg_type(unsigned pg) {
    KL_ASSERT((pg & ~(unsigned)KL_PG_ARRAY) < KL_PG_LIMIT);
    return (struct kl_type){.id = pg & KL_PG_ARRAY ? KL_T_JSON : kl_pg_types[pg].native_type, .pg = (uint8_t)pg};
}

uint8_t kl_pg_type_id(struct kl_type t) {
    if (t.pg != KL_PG_DEFAULT) {
        return t.pg;
    }
    for (uint8_t pg = 1; pg < KL_PG_LIMIT && t.id != KL_T_NULL; pg++) {
        if (kl_pg_types[pg].native_type == t.id) {
            return pg;
        }
    }
    if (t.id == KL_T_VECTOR) {
        return KL_PG_VECTOR;
    }
    if (t.id == KL_T_ENCRYPTED) {
        return KL_PG_BYTEA;
    }
    return t.id == KL_T_FILE ? KL_PG_JSONB : KL_PG_TEXT;
}

uint8_t kl_pg_type_named(struct kl_slice name) {
    for (unsigned pg = 1; pg < KL_PG_LIMIT; pg++) {
        if (kl_slice_eq_str(name, kl_pg_types[pg].name)) {
            return (uint8_t)pg;
        }
    }
    return KL_PG_DEFAULT;
}

/* Table definitions, of type SYSTEM, for PostgreSQL's built-in relations (pg_catalog.def and
 * pg_information_schema.def). They are not part of any snapshot, and remain valid until the process exits. Any
 * thread. */
#ifndef KL_CATALOG_PG_RELATIONS_H
#define KL_CATALOG_PG_RELATIONS_H

#include "catalog/catalog.h"

#define KL_PG_TABLE_BASE (KL_SYS_TABLE_BASE + 0x10000)

struct kl_pg_relation {
    uint32_t oid;
    char kind; /* relkind 'r' (table) or 'v' (view), or 0 for a set-returning function */
    struct kl_table table;
    struct kl_table_version version;
};
/* Returns the number of built-in PostgreSQL relations. */
size_t kl_pg_n_relations(void);
/* Returns the i-th relation. The first call builds all definitions. */
struct kl_pg_relation *kl_pg_relation_at(size_t i);
/* Returns the table or view with this name, or NULL. */
struct kl_table *kl_pg_relation_named(struct kl_slice ns, struct kl_slice name);
/* Returns the definition of the rows that a set-returning pg_catalog function produces, or NULL if it is unknown. */
struct kl_table *kl_pg_relation_of_function(struct kl_slice name);
/* Returns true if the table is one of PostgreSQL's built-in relations. */
static inline bool kl_table_is_pg_relation(const struct kl_table *t) {
    return t->id >= KL_PG_TABLE_BASE && t->id < KL_ROWS_TABLE_BASE;
}
#define KL_PG_FIRST_USER_OID 16384 /* lower OIDs belong to built-in objects */
#define KL_PG_OIDS_PER_ID 8
/* Returns the first of the OIDs that belong to the table or enum with this catalog ID, which is its own. */
static inline uint32_t kl_pg_oid_of_id(uint32_t id) {
    return KL_PG_FIRST_USER_OID + id % (1u << 26) * KL_PG_OIDS_PER_ID;
}
/* Returns a column's number in pg_attribute, which omits the two system columns. */
static inline int kl_pg_attnum(const struct kl_table *t, const struct kl_column *col) {
    return t->system_ordinal > 0 && col->ordinal > t->system_ordinal ? col->ordinal - 2 : col->ordinal;
}
/* Parses a type name as written in pg_catalog.def and pg_information_schema.def, such as "int4" or "name[]". The type
 * must exist. */
struct kl_type kl_pg_relation_type(struct kl_slice spelling);

/* An extension that CREATE EXTENSION accepts. It is always installed. */
struct kl_pg_extension {
    const char *name, *version;
    const char *comment; /* describes which of its features exist */
};
#define KL_PG_EXTENSIONS 8
extern const struct kl_pg_extension kl_pg_extensions[KL_PG_EXTENSIONS]; /* the first is vector */

#endif

/* PostgreSQL's own relations, pg_catalog.def and pg_information_schema.def, as tables of type SYSTEM. They are in no
 * snapshot and live as long as the process. Any thread. */
#ifndef KL_CATALOG_PG_RELATIONS_H
#define KL_CATALOG_PG_RELATIONS_H

#include "catalog/catalog.h"

#define KL_PG_TABLE_BASE (KL_SYS_TABLE_BASE + 0x10000)

struct kl_pg_relation {
    uint32_t oid;
    char kind; /* relkind: 'r' or 'v'; 0: a function that returns rows */
    struct kl_table table;
    struct kl_table_version version;
};
size_t kl_pg_n_relations(void);
struct kl_pg_relation *kl_pg_relation_at(size_t i);
struct kl_table *kl_pg_relation_named(struct kl_slice ns, struct kl_slice name); /* NULL */
struct kl_table *kl_pg_relation_of_function(struct kl_slice name);               /* NULL */
static inline bool kl_table_is_pg_relation(const struct kl_table *t) {
    return t->id >= KL_PG_TABLE_BASE && t->id < KL_ROWS_TABLE_BASE;
}
/* A type as the two lists spell it: "int4", "name[]". */
struct kl_type kl_pg_relation_type(struct kl_slice spelling);

#endif

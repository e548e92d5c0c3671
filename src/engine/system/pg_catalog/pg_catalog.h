/* PostgreSQL's catalog as one statement sees it: rows of its relations and answers of its functions, from one snapshot
 * and for one session. In the query pool. README.md has the design. */
#ifndef KL_ENGINE_SYSTEM_PG_CATALOG_H
#define KL_ENGINE_SYSTEM_PG_CATALOG_H

#include "catalog/pg_relations.h"
#include "engine/system/system.h"

struct kl__pg_catalog;
/* Holds the snapshot; lists nothing before it is asked. charge: pays for its memory, or NULL. */
struct kl__pg_catalog *kl__pg_catalog_new(
    const struct kl__system_reader *by, const struct kl_until *until, struct kl_charge *charge);
void kl__pg_catalog_free(struct kl__pg_catalog *c); /* after its sources are closed; accepts NULL */

/* The rows of a table for which kl_table_is_pg_relation holds. */
enum kl_rc kl__pg_catalog_scan(struct kl__pg_catalog *c, const struct kl_table *t, const int16_t *slots, size_t n_slots,
    struct kl_source **ret, struct kl_err *err);
/* args[0]: the place of a CALL in sql/func/pg_functions.def. The other arguments and the result are texts. */
enum kl_rc kl__pg_catalog_call(struct kl__pg_catalog *c, const struct kl_val *args, size_t n, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* A sink that hands rows on to `to`, with names in place of the OIDs of a regclass and its like. One at a time. */
struct kl_sink *kl__pg_catalog_result(struct kl__pg_catalog *c, struct kl_sink *to);

#endif

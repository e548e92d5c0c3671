/* Emulates PostgreSQL's system catalog for one statement. It produces the rows of the catalog relations and the results
 * of the catalog functions, from one catalog snapshot and for one session. Runs in the query pool. See README.md for
 * the design. */
#ifndef KL_SYSTEM_PG_CATALOG_PG_CATALOG_H
#define KL_SYSTEM_PG_CATALOG_PG_CATALOG_H

#include "catalog/pg_relations.h"
#include "system/system.h"

struct kl__pg_catalog;
/* Creates the emulated pg_catalog for a statement and acquires a catalog snapshot. Objects are listed only on first
 * use. Its memory is counted against `charge`, which may be NULL. */
struct kl__pg_catalog *kl__pg_catalog_new(
    const struct kl__system_reader *reader, const struct kl_deadline *until, struct kl_charge *charge);
/* Frees the emulated pg_catalog. All of its row sources must be closed first. Accepts NULL. */
void kl__pg_catalog_free(struct kl__pg_catalog *c);

/* Sets *ret to a source with the columns `slots` of all rows of `t`, which must satisfy kl_table_is_pg_relation. The
 * caller closes the source. Returns KL_E_TOO_LARGE if the rows exceed the query's memory limit. KL_COL_SEQ and
 * KL_COL_DELETED stand for the system columns tableoid and xmin. */
enum kl_rc kl__pg_catalog_scan(struct kl__pg_catalog *c, const struct kl_table *t, const int16_t *slots, size_t n_slots,
    struct kl_source **ret, struct kl_err *err);
/* Evaluates a catalog function. args[0] is the index of its CALL entry in sql/expr/pg_functions.def. The other
 * arguments and the result are TEXT, and the result is allocated from `arena`. Leaves *ret unchanged if the result is
 * NULL. */
enum kl_rc kl__pg_catalog_call(struct kl__pg_catalog *c, const struct kl_val *args, size_t n, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err);
/* Returns the value for kl_eval.catalog, which belongs to `c`. */
struct kl_catalog_calls *kl__pg_catalog_calls(struct kl__pg_catalog *c);

#endif

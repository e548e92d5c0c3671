/* Records when a table of a sharded database was dropped or renamed, so that a request can find out whether the name of
 * its table has recently meant a table of the other type (request/idempotency.c).
 *
 *     KL_META_COUNTER u8 | 3 u8 | is shared u8 | hash of the name u8   ->  microseconds since 1970 i64 le
 *
 * The hash bounds the number of records. It omits the namespace, which can be renamed too. */
#ifndef KL_STORAGE_WRITER_RELEASED_NAMES_H
#define KL_STORAGE_WRITER_RELEASED_NAMES_H

#include "storage/writer/writer.h"

/* Adds the records for a catalog change to the metadata shard's batch. Called on that shard's writer thread. */
void kl__names_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after);
/* Sets *ret to the last time at which the name of a USER table was released by a SHARED table or the reverse, or to 0.
 * The time may belong to another name with the same hash. Any thread. */
enum kl_rc kl__name_changed_type_at(struct kl_engine *e, const struct kl_table *t, int64_t *ret, struct kl_err *err);

#endif

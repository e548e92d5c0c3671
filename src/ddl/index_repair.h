/* Repairs the indexes that version 0.1.0 may have left incomplete.
 *
 * A transaction of that version declared a partial or expression index ready without the rows of other Raft groups, and
 * without the rows that were written after its lock had expired. Only a unique index was protected. The catalog does
 * not record how an index was created, so all such indexes are rebuilt when their data leaves format 26. */
#ifndef KL_DDL_INDEX_REPAIR_H
#define KL_DDL_INDEX_REPAIR_H

#include "catalog/index.h"

struct kl_engine;

/* Returns true if an index in data of format 26 may lack rows although it is ready. */
static inline bool kl__index_is_suspect(const struct kl_index *ix) {
    return ix->method == KL_INDEX_BTREE && !ix->unique && kl_index_is_computed(ix);
}

/* Gives the suspect indexes of a table, or of all tables if `table` is 0, new IDs and the state BUILDING. Call it in a
 * catalog change that pauses the writers or adds the table. Returns KL_E_UNCHANGED if there is no such index. */
enum kl_rc kl__index_reset_suspects(struct kl_engine *e, uint32_t table, struct kl_err *err);
/* Starts to build those indexes in the background after the commit, and returns their number. Any thread. */
size_t kl__index_build_suspects(struct kl_engine *e, uint32_t table);

#endif

/* The counter from which tables, indexes and other objects get their IDs. Any thread. */
#ifndef KL_CATALOG_IDS_H
#define KL_CATALOG_IDS_H

#include "kv/kv.h"

/* Sets *ret to an ID above those of all objects that have ever been committed, including dropped ones. */
enum kl_rc kl_catalog_id_limit(struct kl_kv *s, uint64_t *ret, struct kl_err *err);

#endif

/* Restores a topic whose messages are loaded before it enters the catalog (copy.c). */
#ifndef KL_CATALOG_TOPIC_COPY_H
#define KL_CATALOG_TOPIC_COPY_H

#include "catalog/catalog.h"

/* Decodes the output of kl_topic_encode without resolving the sources. The caller releases *ret. */
enum kl_rc kl_topic_decode_copy(struct kl_slice record, struct kl_topic **ret, struct kl_err *err);
/* Restores a topic like kl_cat_copy_topic, but under an ID from kl_cat_allocate_ids. */
enum kl_rc kl_cat_copy_topic_as(struct kl_catalog *c, struct kl_slice record, uint32_t id, struct kl_err *err);

#endif

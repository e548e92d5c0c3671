/* Inspects the schemas that a topic stores with its messages (log.c). Any thread. */
#ifndef KL_TOPIC_LOG_SCHEMAS_H
#define KL_TOPIC_LOG_SCHEMAS_H

#include "kv/kv.h"

struct kl_table;

/* Sets *ret to true if a declared partition of the topic has ever had a message of the table. Blocks. */
enum kl_rc kl_topic_has_schema(
    struct kl_kv *store, uint32_t topic, const struct kl_table *table, bool *ret, struct kl_err *err);

#endif

/* Gives topics access to the current schemas of their source tables. */
#ifndef KL_TOPIC_SCHEMAS_H
#define KL_TOPIC_SCHEMAS_H

#include "topic/topic.h"

/* Makes delivered rows include the columns that were added after they were published. Borrows `catalog`. Call it before
 * the first read. */
void kl_topics_set_catalog(struct kl_topics *ts, struct kl_catalog *catalog);

#endif

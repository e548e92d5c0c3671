/* Lets the only writer thread of a server publish further commits before earlier ones have ended. */
#ifndef KL_TOPIC_LOG_PUBLICATION_H
#define KL_TOPIC_LOG_PUBLICATION_H

#include "topic_log/topic_log.h"

struct kl_publication;

/* Returns true if the queued operations only publish and acknowledge messages, as kl_publish_detach requires. */
bool kl_publisher_can_detach(const struct kl_publisher *p);
/* Returns true if the latest kl_publish has concerned no topic, and therefore needs no kl_publish_end. */
bool kl_publisher_is_idle(const struct kl_publisher *p);
/* Takes the commit of the latest kl_publish out of the publisher, whose next commit continues after its offsets.
 * Returns NULL if it concerns no topic. */
struct kl_publication *kl_publish_detach(struct kl_publisher *p);
/* Works like kl_publish_end, and frees `x`, which may be NULL. Commits must end in their order. If one fails, so must
 * all that have been detached after it, before the next kl_publish. */
void kl_publication_end(struct kl_publication *x, bool committed);

#endif

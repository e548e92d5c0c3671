/* Extends enum kl_cause with the cause that topics record, but that no client's session can have. */
#ifndef KL_CATALOG_TOPIC_CAUSES_H
#define KL_CATALOG_TOPIC_CAUSES_H

#include "catalog/catalog.h"

#define KL_CAUSE_RESTORE ((enum kl_cause)3) /* a restore in place; stored on disk */
#define KL_TOPIC_CAUSES 4
_Static_assert(KL_CAUSE_RESTORE == KL_CAUSES, "the values of the causes must be consecutive");

/* The causes that a source omits by default. */
#define KL_RARE_CAUSES (1u << KL_CAUSE_UNDO | 1u << KL_CAUSE_MIGRATION | 1u << KL_CAUSE_RESTORE)

#endif

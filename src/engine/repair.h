/* A member of a cluster fetches the files that its store names and its folders lack, on a thread of its own. */
#ifndef KL_ENGINE_REPAIR_H
#define KL_ENGINE_REPAIR_H

#include "engine/shard/writer.h"

/* Once the engine has its cluster. From now on it answers what other members ask about files, too. */
struct kl__repair *kl__repair_start(struct kl_engine *e);
void kl__repair_stop(struct kl__repair *r); /* after e->stopping is set; accepts NULL */
void kl__repair_free(struct kl__repair *r); /* accepts NULL */

/* Adds an operation of another server's entry to `records`, if it may name a file. */
void kl__repair_note(struct kl_map *records, const struct kl_entry *entry, const struct kl_op *op);
/* After the commit of that entry: their files are looked for. Never waits. Accepts NULL for r. */
void kl__repair_want(struct kl__repair *r, const struct kl_map *records);

#endif

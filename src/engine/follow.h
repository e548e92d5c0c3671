/* A server that applies what another one has committed. */
#ifndef KL_ENGINE_FOLLOW_H
#define KL_ENGINE_FOLLOW_H

#include "engine/shard/writer.h"

/* Applies an entry of the other's log to the store and to memory. On writer 0, the only one, with nothing pending.
 * After an error the engine is no copy of the other one any more. */
enum kl_rc kl__follow(
    struct kl__writer *w, struct kl_slice entry, const struct kl_position *at, struct kl_err *err) KL_MUST_CHECK;

/* The server that writes goes on with what an earlier one has left unfinished (lead.c). Waits for the writer. */
enum kl_rc kl__take_lead(struct kl_engine *e, struct kl_err *err);

/* A leader whose first commit was refused, as by full disks, tries it again. On the background thread. */
void kl__retry_lead(struct kl_engine *e);
/* Tells the cluster how much of its log it can forget, as far as this server goes. On the background thread. */
void kl__tell_durable(struct kl_engine *e);

#endif

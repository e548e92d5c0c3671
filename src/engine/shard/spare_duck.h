/* Keeps a spare DuckDB instance for the query threads. Creating an instance takes 10 ms (30 ms or more for the first),
 * so the engine prepares one as soon as a statement may need it. Any thread. */
#ifndef KL_ENGINE_SHARD_SPARE_DUCK_H
#define KL_ENGINE_SHARD_SPARE_DUCK_H

#include "duck/duck.h"
#include "engine/shard/writer.h"

/* Returns the options for a regular DuckDB instance. */
struct kl_duck_options kl__duck_options(const struct kl_engine *e);
/* Creates a spare instance in the background, unless there already is one. */
void kl__spare_duck_prepare(struct kl_engine *e);
/* Returns the spare instance in *ret, or a new one if there is no spare. The caller owns the instance. */
enum kl_rc kl__spare_duck_take(struct kl_engine *e, struct kl_duck **ret, struct kl_err *err);
/* Makes the instance of an exiting thread the spare, preserving its prepared statements. Takes ownership of d, and
 * frees any previous spare. Accepts NULL. */
void kl__spare_duck_put(struct kl_engine *e, struct kl_duck *d);

#endif

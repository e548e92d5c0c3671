/* Instances of DuckDB for the threads that run queries. Making one takes 10 ms, the first one 30 and more, so the
 * engine keeps one ready from the time that a statement may need it. Any thread. */
#ifndef KL_ENGINE_SHARD_SPARE_DUCK_H
#define KL_ENGINE_SHARD_SPARE_DUCK_H

#include "duck/duck.h"
#include "engine/shard/writer.h"

/* Those of the usual instance. */
struct kl_duck_options kl__duck_options(const struct kl_engine *e);
/* Has a spare one made in the background, unless there is one. */
void kl__spare_duck_want(struct kl_engine *e);
/* The spare one, or else a new one. */
enum kl_rc kl__spare_duck_take(struct kl_engine *e, struct kl_duck **ret, struct kl_err *err);
/* From a thread that ends: it becomes the spare one, with all that it has prepared. Accepts NULL. */
void kl__spare_duck_give(struct kl_engine *e, struct kl_duck *d);

#endif

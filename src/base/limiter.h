/* A rate limiter for each key, such as an address or a user. It uses fixed memory, and is thread-safe. */
#ifndef KL_BASE_LIMITER_H
#define KL_BASE_LIMITER_H

#include "base/base.h"

struct kl_limiter;
struct kl_limiter_options {
    uint32_t per_sec; /* allowed events per second and key; 0 means no limit */
    uint32_t debt_s;  /* longest delay that kl_limiter_charge can cause, in seconds; 0 means 1 */
    size_t keys;      /* number of keys tracked at a time; 0 means 4096 */
};

/* Creates a rate limiter. The caller frees it with kl_limiter_free. */
struct kl_limiter *kl_limiter_new(const struct kl_limiter_options *o);
void kl_limiter_free(struct kl_limiter *l); /* Frees the limiter. Accepts NULL. */
/* Counts one event for `key`. Returns false if the key has exceeded its rate; a retry after one second can succeed. */
bool kl_limiter_take(struct kl_limiter *l, struct kl_slice key, int64_t now_ns);
/* Counts `n` further events for an accepted request that turns out to be large. This delays the key's next events. */
void kl_limiter_charge(struct kl_limiter *l, struct kl_slice key, uint32_t n, int64_t now_ns);
/* Returns true if kl_limiter_take would now fail. Counts no event. */
bool kl_limiter_is_exhausted(struct kl_limiter *l, struct kl_slice key, int64_t now_ns);

#endif

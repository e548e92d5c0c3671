/* A rate limiter for each key, such as an address or a user. It uses fixed memory, and is thread-safe. */
#ifndef KL_BASE_LIMITER_H
#define KL_BASE_LIMITER_H

#include "base/base.h"

#define KL_SECOND_NS 1000000000LL
#define KL_ANY_DEBT (INT64_MAX / 4)

struct kl_limiter;
/* A key can have `count` events at once, and regains them evenly within the period. */
struct kl_rate {
    int64_t count;     /* 0 means no limit; at most period_ns */
    int64_t period_ns; /* 0 means one second */
    int64_t debt_ns;   /* longest delay that kl_limiter_charge can cause; 0 means one second */
    size_t keys;       /* number of keys tracked at a time; 0 means 4096 */
};

/* Creates a rate limiter. The caller frees it with kl_limiter_free. */
struct kl_limiter *kl_limiter_new(struct kl_rate rate);
void kl_limiter_free(struct kl_limiter *l); /* Frees the limiter. Accepts NULL. */
/* Counts one event for `key`. Returns false, and counts nothing, if the key has exceeded its rate. */
bool kl_limiter_take(struct kl_limiter *l, struct kl_slice key, int64_t now_ns);
/* Counts `n` events that have already happened, even if they exceed the rate. This delays the key's next events. */
void kl_limiter_charge(struct kl_limiter *l, struct kl_slice key, int64_t n, int64_t now_ns);
/* Returns the time from which kl_limiter_take succeeds for the key. It may be in the past, or negative. */
int64_t kl_limiter_ready_ns(struct kl_limiter *l, struct kl_slice key);
/* Forgets the events of a key, and marks it as trusted. Untrusted keys are evicted first. */
void kl_limiter_trust(struct kl_limiter *l, struct kl_slice key);
/* Returns true if the key was marked as trusted, and has not been evicted since. */
bool kl_limiter_is_trusted(struct kl_limiter *l, struct kl_slice key);

#endif

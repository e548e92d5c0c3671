/* Throttles failed logins, so that password guessing is slowed down without locking out the account's owner.
 *
 * Failures are counted per pair of address and account, and per address across all accounts. Each counter is a leaky
 * bucket that drains over time. A client whose bucket is full must wait, while clients at other addresses are
 * unaffected. Nonexistent accounts are counted like any other, so the response does not reveal which accounts exist. A
 * correct password empties the bucket of that address and account and marks the pair as known, which gives its later
 * logins priority over unknown clients.
 *
 * All functions may be called from any thread. */
#include "auth/auth.h"
#include "base/limiter.h"

#include <stdlib.h>
#include <xxhash.h>

#define KEYS 32768

struct kl_throttle {
    uint64_t seed;
    struct kl_limiter *pairs, *addresses;
};

struct kl_throttle *kl_throttle_new(void) {
    struct kl_throttle *g = kl_xcalloc(1, sizeof *g);
    kl_random_bytes(&g->seed, sizeof g->seed);
    g->pairs = kl_limiter_new((struct kl_rate){5, 100 * KL_SECOND_NS, KL_ANY_DEBT, KEYS});
    g->addresses = kl_limiter_new((struct kl_rate){100, 200 * KL_SECOND_NS, KL_ANY_DEBT, KEYS});
    return g;
}

void kl_throttle_free(struct kl_throttle *g) {
    if (g) {
        kl_limiter_free(g->pairs);
        kl_limiter_free(g->addresses);
        free(g);
    }
}

uint64_t kl_throttle_address_key(const struct kl_throttle *g, struct kl_slice address) {
    return XXH3_64bits_withSeed(address.ptr, address.len, g->seed) | 1;
}

static uint64_t pair_of(const struct kl_throttle *g, struct kl_slice address, struct kl_slice account) {
    return XXH3_64bits_withSeed(account.ptr, account.len, kl_throttle_address_key(g, address));
}

unsigned kl_throttle_delay(struct kl_throttle *g, struct kl_slice address, struct kl_slice account, int64_t now_ns) {
    const uint64_t pair = pair_of(g, address, account);
    const int64_t ready_ns =
        KL_MAX(kl_limiter_ready_ns(g->pairs, kl_slice(&pair, sizeof pair)), kl_limiter_ready_ns(g->addresses, address));
    return ready_ns > now_ns ? (unsigned)((ready_ns - now_ns + KL_SECOND_NS - 1) / KL_SECOND_NS) : 0;
}

void kl_throttle_record_failure(
    struct kl_throttle *g, struct kl_slice address, struct kl_slice account, int64_t now_ns) {
    const uint64_t pair = pair_of(g, address, account);
    kl_limiter_charge(g->pairs, kl_slice(&pair, sizeof pair), 1, now_ns);
    if (address.len > 0) {
        kl_limiter_charge(g->addresses, address, 1, now_ns);
    }
}

void kl_throttle_record_success(struct kl_throttle *g, struct kl_slice address, struct kl_slice account) {
    const uint64_t pair = pair_of(g, address, account);
    kl_limiter_trust(g->pairs, kl_slice(&pair, sizeof pair));
}

bool kl_throttle_is_known(struct kl_throttle *g, struct kl_slice address, struct kl_slice account) {
    const uint64_t pair = pair_of(g, address, account);
    return kl_limiter_is_trusted(g->pairs, kl_slice(&pair, sizeof pair));
}

/* Generates snowflake IDs, UUIDs and ULIDs.
 *
 * The generator's state is milliseconds << 12 | counter, and the next state is the larger of the clock and state + 1. A
 * counter overflow therefore carries into the milliseconds, and a clock that jumps backward has no effect. Invariant:
 * the state never decreases. Any thread. */
#include "base/snowflake.h"
#include "base/clock.h"
#include "base/random.h"
#include "base/text.h"

#define COUNTER_BITS 12
#define COUNTER_MASK ((1ULL << COUNTER_BITS) - 1)
#define STATE_BITS 53 /* 41 bits of milliseconds and 12 bits of counter */
/* assumed maximum of IDs issued per millisecond between kl_snowflake_propose and kl_snowflake_claim */
#define IDS_PER_MS 64

void kl_snowflake_init(struct kl_snowflake *g, unsigned node) {
    KL_ASSERT(node <= KL_SNOWFLAKE_MAX_NODE);
    atomic_init(&g->state, 0);
    g->node = (uint64_t)node << COUNTER_BITS;
}

static uint64_t clock_state(void) {
    int64_t ms = kl_clock_wall_ms() - KL_SNOWFLAKE_EPOCH_MS;
    return ms > 0 ? (uint64_t)ms << COUNTER_BITS : 0;
}

static int64_t id_of(uint64_t state, uint64_t node) {
    return (int64_t)(state >> COUNTER_BITS << 22 | node | (state & COUNTER_MASK));
}

/* Allocates n consecutive generator states (milliseconds << 12 | counter), none less than `now`, and returns the
 * first. */
static uint64_t take_states(struct kl_snowflake *g, uint64_t now, uint32_t n) {
    uint64_t old = atomic_load_explicit(&g->state, memory_order_relaxed);
    uint64_t first;
    do {
        first = KL_MAX(now, old + 1);
        KL_ASSERT((first + n) >> STATE_BITS == 0);
    } while (!atomic_compare_exchange_weak_explicit(
        &g->state, &old, first + n - 1, memory_order_acq_rel, memory_order_relaxed));
    return first;
}

int64_t kl_snowflake_next(struct kl_snowflake *g) { return id_of(take_states(g, clock_state(), 1), g->node); }
int64_t kl_snowflake_next_no_clock(struct kl_snowflake *g) { return id_of(take_states(g, 0, 1), g->node); }

struct kl_snowflake_block kl_snowflake_block(struct kl_snowflake *g, uint32_t n) {
    KL_ASSERT(n > 0);
    return (struct kl_snowflake_block){.first = take_states(g, clock_state(), n), .node = g->node, .n = n};
}

struct kl_snowflake_block kl_snowflake_propose(const struct kl_snowflake *g, uint32_t n, int64_t ms) {
    KL_ASSERT(n > 0);
    uint64_t last = atomic_load_explicit(&g->state, memory_order_relaxed);
    /* A generator that is ahead of the clock issues consecutive IDs regardless of the time, so the proposed block must
     * also start well after the last issued ID. */
    uint64_t first = KL_MAX(clock_state() + ((uint64_t)ms << COUNTER_BITS), last + (uint64_t)ms * IDS_PER_MS);
    return (struct kl_snowflake_block){.first = first, .node = g->node, .n = n};
}

bool kl_snowflake_claim(struct kl_snowflake *g, const struct kl_snowflake_block *b) {
    uint64_t old = atomic_load_explicit(&g->state, memory_order_relaxed);
    KL_ASSERT((b->first + b->n) >> STATE_BITS == 0);
    do {
        if (old >= b->first) {
            return false;
        }
    } while (!atomic_compare_exchange_weak_explicit(
        &g->state, &old, b->first + b->n - 1, memory_order_acq_rel, memory_order_relaxed));
    return true;
}

int64_t kl_snowflake_at(const struct kl_snowflake_block *b, uint32_t i) {
    KL_ASSERT(i < b->n);
    return id_of(b->first + i, b->node);
}

void kl_snowflake_observe(struct kl_snowflake *g, int64_t id) {
    if (id < 0) {
        return;
    }
    uint64_t seen = (uint64_t)id >> 22 << COUNTER_BITS;
    uint64_t node = (uint64_t)id & ((uint64_t)KL_SNOWFLAKE_MAX_NODE << COUNTER_BITS);
    /* An ID from a higher node number is greater than every ID that this node can issue in the same millisecond. */
    seen |= node > g->node ? COUNTER_MASK : (uint64_t)id & COUNTER_MASK;
    uint64_t old = atomic_load_explicit(&g->state, memory_order_relaxed);
    while (old < seen &&
           !atomic_compare_exchange_weak_explicit(&g->state, &old, seen, memory_order_acq_rel, memory_order_relaxed)) {
    }
}

/* Returns the ordered part of a UUID or ULID: milliseconds since 1970 << 12 | counter. It increases with every call. */
static uint64_t next_timestamp(struct kl_snowflake *g) {
    int64_t id = kl_snowflake_next(g);
    return (uint64_t)kl_snowflake_ms(id) << COUNTER_BITS | ((uint64_t)id & COUNTER_MASK);
}

void kl_uuid_v7(struct kl_snowflake *g, uint8_t out[16]) {
    uint64_t timestamp = next_timestamp(g), random = kl_random_u64();
    for (int i = 0; i < 6; i++) { /* 48 bits, big-endian */
        out[i] = (uint8_t)(timestamp >> COUNTER_BITS >> (40 - 8 * i));
    }
    out[6] = (uint8_t)(0x70 | (timestamp >> 8 & 15));
    out[7] = (uint8_t)timestamp;
    memcpy(out + 8, &random, 8);
    out[8] = (uint8_t)((out[8] & 0x3F) | 0x80);
}

void kl_uuid_format(const uint8_t uuid[16], char out[37]) {
    static const char hex[] = "0123456789abcdef";
    char *p = out;
    for (int i = 0; i < 16; i++) {
        if (i == 4 || i == 6 || i == 8 || i == 10) {
            *p++ = '-';
        }
        *p++ = hex[uuid[i] >> 4];
        *p++ = hex[uuid[i] & 15];
    }
    *p = '\0';
}

/* Accepts the same input as PostgreSQL: either case, optional braces, and an optional hyphen after any group of four
 * digits. */
bool kl_uuid_parse(struct kl_slice s, uint8_t out[16]) {
    if (s.len >= 2 && s.ptr[0] == '{' && s.ptr[s.len - 1] == '}') {
        s = kl_slice(s.ptr + 1, s.len - 2);
    }
    uint8_t bytes[16];
    for (int i = 0; i < 16; i++) {
        if (i > 0 && i % 2 == 0 && s.len && s.ptr[0] == '-') {
            s = kl_slice_from(s, 1);
        }
        int high = s.len >= 2 ? kl_hex_value(s.ptr[0]) : -1;
        int low = s.len >= 2 ? kl_hex_value(s.ptr[1]) : -1;
        if (high < 0 || low < 0) {
            return false;
        }
        bytes[i] = (uint8_t)(high << 4 | low);
        s = kl_slice_from(s, 2);
    }
    if (s.len) {
        return false;
    }
    memcpy(out, bytes, sizeof bytes);
    return true;
}

void kl_ulid(struct kl_snowflake *g, char out[27]) {
    static const char alphabet[] = "0123456789ABCDEFGHJKMNPQRSTVWXYZ";
    unsigned __int128 value = (unsigned __int128)next_timestamp(g) << 68;
    value |= (unsigned __int128)(kl_random_u64() & 15) << 64;
    value |= kl_random_u64();
    for (int i = 25; i >= 0; i--) {
        out[i] = alphabet[(unsigned)value & 31];
        value >>= 5;
    }
    out[26] = '\0';
}

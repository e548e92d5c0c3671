/* ID generation. A snowflake ID consists of 41 bits of milliseconds since 2024-01-01 UTC, a 10-bit node number and a
 * 12-bit counter.
 *
 * One generator serves the whole node. It produces both the `_seq` values of every shard and the results of
 * SNOWFLAKE_ID(), so these are strictly increasing on the node. If the clock jumps backward, or more than 4,096 IDs are
 * needed in one millisecond, the generator runs ahead of the clock instead of waiting or repeating an ID. After a
 * restart, call kl_snowflake_observe() with the highest ID on disk to preserve the order. Lock-free; any thread. */
#ifndef KL_BASE_SNOWFLAKE_H
#define KL_BASE_SNOWFLAKE_H

#include "base/slice.h"
#include <stdatomic.h>

#define KL_SNOWFLAKE_EPOCH_MS 1704067200000LL
#define KL_SNOWFLAKE_MAX_NODE 1023

struct kl_snowflake {
    _Atomic uint64_t state; /* the last ID issued, as milliseconds << 12 | counter */
    uint64_t node;          /* node number, shifted to its position in an ID */
};
/* Initializes a generator for a node number of at most KL_SNOWFLAKE_MAX_NODE. */
void kl_snowflake_init(struct kl_snowflake *g, unsigned node);
/* Returns a new ID that is greater than all previous ones. */
int64_t kl_snowflake_next(struct kl_snowflake *g);
/* Returns a new ID without reading the clock, so its timestamp may lag slightly. Use it for the second and later IDs of
 * a statement. */
int64_t kl_snowflake_next_no_clock(struct kl_snowflake *g);
/* Advances the generator so that all future IDs are greater than `id`. Negative IDs are ignored. */
void kl_snowflake_observe(struct kl_snowflake *g, int64_t id);
/* A range of consecutive IDs for the exclusive use of one caller. */
struct kl_snowflake_block {
    uint64_t first; /* generator state that corresponds to the first ID */
    uint64_t node;
    uint32_t n;
};
/* Allocates the next n IDs. */
struct kl_snowflake_block kl_snowflake_block(struct kl_snowflake *g, uint32_t n);
/* Proposes a block of n IDs beyond those that the generator is expected to issue in the next `ms` milliseconds. This is
 * for work that needs its IDs before it commits. The IDs belong to the caller only after kl_snowflake_claim
 * succeeds. */
struct kl_snowflake_block kl_snowflake_propose(const struct kl_snowflake *g, uint32_t n, int64_t ms);
/* Claims a proposed block by advancing the generator past it. Returns false if the generator has already reached the
 * block. */
bool kl_snowflake_claim(struct kl_snowflake *g, const struct kl_snowflake_block *b);
/* Returns the ID at the zero-based index i of a block. */
int64_t kl_snowflake_at(const struct kl_snowflake_block *b, uint32_t i);
/* Returns the timestamp of an ID in milliseconds since 1970. */
static inline int64_t kl_snowflake_ms(int64_t id) { return (id >> 22) + KL_SNOWFLAKE_EPOCH_MS; }
/* Returns the smallest ID for a time in milliseconds since 1970, or 0 for a time before the snowflake epoch. */
static inline int64_t kl_snowflake_floor(int64_t ms) {
    return ms <= KL_SNOWFLAKE_EPOCH_MS ? 0 : (ms - KL_SNOWFLAKE_EPOCH_MS) << 22;
}

/* Generates a version 7 UUID. The generator supplies the timestamp and a counter, and the other bits are random. Each
 * UUID is greater than the previous one, even if the clock jumps backward. */
void kl_uuid_v7(struct kl_snowflake *g, uint8_t out[16]);
/* Writes a UUID as a NUL-terminated string in lowercase with hyphens. */
void kl_uuid_format(const uint8_t uuid[16], char out[37]);
/* Parses a UUID in any form that PostgreSQL accepts. Returns false if it is invalid. */
bool kl_uuid_parse(struct kl_slice s, uint8_t out[16]);
/* Generates a ULID as a NUL-terminated string in Crockford base 32. Each ULID is greater than the previous one. */
void kl_ulid(struct kl_snowflake *g, char out[27]);

#endif

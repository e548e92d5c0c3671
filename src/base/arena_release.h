/* Frees the oldest part of an arena whose contents are consumed in the order of their allocation. */
#ifndef KL_BASE_ARENA_RELEASE_H
#define KL_BASE_ARENA_RELEASE_H

struct kl_arena;

/* Frees the chunks that hold only allocations from before `p`, which must have come from the arena. All earlier
 * allocations and marks become invalid. */
void kl_arena_release_before(struct kl_arena *a, const void *p);

#endif

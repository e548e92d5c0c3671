/* The normal form of JSON values, in which JSONB columns store them. Any thread. */
#ifndef KL_TYPES_JSONB_H
#define KL_TYPES_JSONB_H

#include "types/types.h"

/* Rewrites valid JSON as PostgreSQL prints a jsonb value: with sorted, distinct keys, a space after each ':' and ',',
 * and minimal escapes. The result is allocated in the arena, and the work is charged to `steps`. Returns KL_E_TYPE if a
 * string contains \u0000 or an unpaired surrogate, and KL_E_TOO_LARGE if the arena is full or the value is nested more
 * than 512 levels deep. */
enum kl_rc kl_jsonb_normalize(
    struct kl_slice json, struct kl_steps *steps, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);
/* Like kl_jsonb_normalize, but returns BYTES that sort in the order of jsonb, and are the same for all equal values,
 * such as 1 and 1.0. Accepts every Unicode escape. GIN indexes store hashes of keys, so they must not change. */
enum kl_rc kl_jsonb_key(
    struct kl_slice json, struct kl_steps *steps, struct kl_arena *arena, struct kl_val *ret, struct kl_err *err);

#endif

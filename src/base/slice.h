/* A slice is a borrowed range of bytes that is not NUL-terminated. The code that creates a slice defines how long it
 * stays valid. */
#ifndef KL_BASE_SLICE_H
#define KL_BASE_SLICE_H

#include "base/assert.h"
#include <string.h>

struct kl_slice {
    const char *ptr;
    size_t len;
};

#define KL_S(lit) ((struct kl_slice){(lit), sizeof(lit) - 1})
#define KL_SLICE_NONE ((struct kl_slice){NULL, 0})
/* Expands to the two arguments for a "%.*s" conversion: printf("%.*s", KL_FMT(s)) */
#define KL_FMT(s) ((int)(s).len), ((s).ptr ? (s).ptr : "")

/* Returns a slice of `len` bytes at `ptr`. */
static inline struct kl_slice kl_slice(const void *ptr, size_t len) {
    return (struct kl_slice){(const char *)ptr, len};
}

/* Returns a slice that refers to a C string. NULL yields an empty slice. */
static inline struct kl_slice kl_slice_str(const char *s) { return (struct kl_slice){s, s ? strlen(s) : 0}; }
/* Returns true if both slices contain the same bytes. */
static inline bool kl_slice_eq(struct kl_slice a, struct kl_slice b) {
    return a.len == b.len && (a.len == 0 || memcmp(a.ptr, b.ptr, a.len) == 0);
}

/* Returns true if a slice has the same contents as a C string. */
static inline bool kl_slice_eq_str(struct kl_slice a, const char *s) { return kl_slice_eq(a, kl_slice_str(s)); }
/* Returns the first `max_len` bytes of s, or all of s if it is shorter. */
static inline struct kl_slice kl_slice_head(struct kl_slice s, size_t max_len) {
    return kl_slice(s.ptr, s.len < max_len ? s.len : max_len);
}

/* Returns the rest of s from offset `start`, which must not exceed its length. */
static inline struct kl_slice kl_slice_from(struct kl_slice s, size_t start) {
    KL_ASSERT(start <= s.len);
    return (struct kl_slice){s.ptr + start, s.len - start};
}
/* Compares two slices like memcmp. If one is a prefix of the other, the shorter one sorts first. */
int kl_slice_cmp(struct kl_slice a, struct kl_slice b);
/* Returns true if two slices are equal, ignoring the case of ASCII letters. */
bool kl_slice_ieq(struct kl_slice a, struct kl_slice b);
/* Returns true if a slice equals a C string, ignoring the case of ASCII letters. */
bool kl_slice_ieq_str(struct kl_slice a, const char *s);
/* Returns true if s begins with `prefix`. */
bool kl_slice_starts_with(struct kl_slice s, struct kl_slice prefix);
struct kl_slice kl_slice_trim(struct kl_slice s); /* Returns s without leading and trailing ASCII whitespace. */
/* The result of kl_slice_distance if either input is longer than 96 bytes. */
#define KL_SLICE_FAR 97
/* Returns the edit distance between two slices. An edit inserts, deletes or replaces a byte, or swaps two adjacent
 * bytes. */
size_t kl_slice_distance(struct kl_slice a, struct kl_slice b);
/* Returns a hash of the bytes. The hash differs between processes, so it must never be stored or sent. */
uint64_t kl_slice_hash(struct kl_slice s);

#endif

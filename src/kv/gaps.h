/* Gaps: key ranges of a primary key or index that are known to contain only deleted keys. Iterators jump over them
 * (skip.c). Internal to src/kv; any thread. */
#ifndef KL_KV_GAPS_H
#define KL_KV_GAPS_H

#include "kv/kv.h"

#define KL_GAPS__MIN_DELETED 16 /* the number of deleted keys from which a range is worth recording */

/* A bound of a key range. It has space for the successor of any key, which is that key followed by a zero byte. */
struct kl_kv__bound {
    size_t len;
    char data[KL_KEY_PREFIX_MAX + KL_PK_MAX + 1];
};
/* Returns the bytes of the bound, which point into *b. */
static inline struct kl_slice kl_kv__bound_view(const struct kl_kv__bound *b) { return kl_slice(b->data, b->len); }
/* Sets the bound to `key`. Truncating a longer string does not change its order relative to any key. */
static inline void kl_kv__bound_set(struct kl_kv__bound *b, struct kl_slice key) {
    b->len = KL_MIN(key.len, sizeof(b->data));
    if (b->len > 0) {
        memcpy(b->data, key.ptr, b->len);
    }
}
/* Sets the bound to the successor of `key`. */
static inline void kl_kv__bound_after(struct kl_kv__bound *b, struct kl_slice key) {
    kl_kv__bound_set(b, key);
    if (b->len < sizeof(b->data)) {
        b->data[b->len++] = 0;
    }
}

/* Creates an empty record of gaps, which the caller frees with kl_gaps__free. */
struct kl_gaps *kl_gaps__new(void);
/* Frees the record. */
void kl_gaps__free(struct kl_gaps *g);
/* Returns the scope and index id at the start of a key or prefix, or an empty slice if it is too short. */
struct kl_slice kl_gaps__prefix_of(struct kl_slice key);
/* Returns a hash that identifies the partition's index to which a key or prefix belongs, or 0 if there is none. */
uint64_t kl_gaps__index_of(unsigned cf, struct kl_slice key);
/* Returns the approximate binary logarithm of the distance between two keys. `from` must be less than `to`. */
int kl_gaps__width(struct kl_slice from, struct kl_slice to);
/* Removes a key from its gap. Call it after the commit that puts it has a number, and before the key is written. */
void kl_gaps__cut(struct kl_kv *s, unsigned cf, struct kl_slice key);
/* Forgets all gaps. A commit that cannot list its keys calls this instead of kl_gaps__cut. */
void kl_gaps__clear(struct kl_gaps *g);

/* An open iterator's view of one index. */
struct kl_gaps__view {
    struct kl_kv *store;
    uint64_t index;  /* from kl_gaps__index_of */
    uint64_t commit; /* the view contains all commits up to this number (recent.h) */
};
/* Narrows [*from, *to) to its first part that is in no gap, or to its last such part if `backward` is set. The result
 * may be empty. Returns true if that part ends at a gap, and not at the original bound. */
bool kl_gaps__narrow(const struct kl_gaps__view *v, bool backward, struct kl_kv__bound *from, struct kl_kv__bound *to);
/* Reports that the view has no key in [from, to). costly_width is the width of a part that had at least
 * KL_GAPS__MIN_DELETED deleted keys, or INT_MAX. */
void kl_gaps__report(const struct kl_gaps__view *v, struct kl_slice from, struct kl_slice to, int costly_width);

#endif

/* A cache of verified credentials: a chained hash table that grows until its entries use BYTES_MAX, and then evicts the
 * least recently used ones. Keys longer than KEY_MAX bytes are not cached. A miss costs a signature check and a read of
 * the user, but never causes a wrong result. */
#include "net/parts/parts.h"

#include "base/lru.h"

#include <openssl/crypto.h>
#include <stdlib.h>

#define BUCKETS 16384
#define BYTES_MAX ((size_t)16 << 20)
#define KEY_MAX 4096

struct entry {
    LIST_ENTRY(entry) in_bucket;
    struct kl_lru_link lru;
    uint64_t hash, generation;
    /* minute_s is the time of the last cache hit that was reported as the first in its minute (first_in_minute). */
    int64_t expires_s, minute_s;
    struct kl_grant grant;
    uint32_t key_len, user_len, claims_len;
    char bytes[]; /* the key, followed by the user id and the claims */
};

struct kl_session_cache {
    struct kl_lru lru;
    LIST_HEAD(, entry) buckets[BUCKETS];
};

struct kl_session_cache *kl_session_cache_new(void) {
    struct kl_session_cache *c = kl_xcalloc(1, sizeof *c);
    kl_lru_init(&c->lru, SIZE_MAX, BYTES_MAX);
    return c;
}

/* Compares two byte strings in constant time, one word at a time. */
static bool same(const char *a, const char *b, size_t n) {
    uint64_t differ = 0;
    for (; n >= 8; a += 8, b += 8, n -= 8) {
        uint64_t x, y;
        memcpy(&x, a, 8);
        memcpy(&y, b, 8);
        differ |= x ^ y;
    }
    for (; n; a++, b++, n--) {
        differ |= (unsigned char)(*a ^ *b);
    }
    return differ == 0;
}

static void drop(struct kl_session_cache *c, struct entry *e) {
    LIST_REMOVE(e, in_bucket);
    kl_lru_remove(&c->lru, &e->lru);
    OPENSSL_cleanse(e->bytes, e->key_len);
    free(e);
}

static struct entry *find(struct kl_session_cache *c, struct kl_slice key, uint64_t hash) {
    struct entry *e = LIST_FIRST(&c->buckets[hash % BUCKETS]);
    while (e && (e->hash != hash || e->key_len != key.len || !same(e->bytes, key.ptr, key.len))) {
        e = LIST_NEXT(e, in_bucket);
    }
    return e;
}

void kl_session_cache_free(struct kl_session_cache *c) {
    if (!c) {
        return;
    }
    KL_LRU_EACH (struct entry, e, &c->lru) {
        drop(c, e);
    }
    free(c);
}

bool kl_session_cache_get(
    struct kl_session_cache *c, struct kl_slice key, int64_t now_s, struct kl_cached_session *ret) {
    struct entry *e = find(c, key, kl_slice_hash(key));
    if (!e || now_s >= e->expires_s) {
        return false;
    }
    kl_lru_touch(&c->lru, &e->lru);
    *ret = (struct kl_cached_session){.user = kl_slice(e->bytes + e->key_len, e->user_len),
        .claims = kl_slice(e->bytes + e->key_len + e->user_len, e->claims_len),
        .grant = e->grant,
        .expires_s = e->expires_s,
        .generation = e->generation,
        .first_in_minute = now_s - e->minute_s >= 60};
    e->minute_s = ret->first_in_minute ? now_s : e->minute_s;
    return true;
}

void kl_session_cache_put(struct kl_session_cache *c, struct kl_slice key, const struct kl_cached_session *s) {
    if (key.len > KEY_MAX) {
        return;
    }
    uint64_t hash = kl_slice_hash(key);
    size_t bytes = sizeof(struct entry) + key.len + s->user.len + s->claims.len;
    struct entry *e = kl_xmalloc(bytes);
    *e = (struct entry){.hash = hash,
        .generation = s->generation,
        .expires_s = s->expires_s,
        .grant = s->grant,
        .key_len = (uint32_t)key.len,
        .user_len = (uint32_t)s->user.len,
        .claims_len = (uint32_t)s->claims.len};
    memcpy(e->bytes, key.ptr, key.len);
    memcpy(e->bytes + key.len, s->user.ptr, s->user.len);
    if (s->claims.len > 0) {
        memcpy(e->bytes + key.len + s->user.len, s->claims.ptr, s->claims.len);
    }

    struct entry *old = find(c, key, hash);
    if (old) {
        drop(c, old);
    }
    while (kl_lru_is_full(&c->lru, bytes)) {
        drop(c, KL_LRU_OLDEST(struct entry, &c->lru));
    }
    LIST_INSERT_HEAD(&c->buckets[hash % BUCKETS], e, in_bucket);
    kl_lru_add(&c->lru, &e->lru, bytes);
}

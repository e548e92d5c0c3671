/* A direct-mapped cache of verified credentials with 1,024 slots. A key's hash selects its slot, and a new entry
 * replaces the old one. Memory is therefore bounded (keys longer than KEY_MAX bytes are not cached), and a lookup is
 * one comparison of the whole key. A miss costs a signature check and a read of the user, but never causes a wrong
 * result. */
#include "net/parts/parts.h"

#include <openssl/crypto.h>
#include <stdlib.h>

#define SLOTS 1024
#define KEY_MAX 4096

struct entry {
    uint64_t hash, generation;
    /* minute_s is the time of the last cache hit that was reported as the first in its minute (first_in_minute). */
    int64_t expires_s, minute_s;
    struct kl_grant grant;
    uint32_t key_len, user_len, claims_len;
    char bytes[]; /* the key, followed by the user id and the claims */
};

struct kl_session_cache {
    struct entry *slots[SLOTS];
};

struct kl_session_cache *kl_session_cache_new(void) {
    return kl_xcalloc(1, sizeof(struct kl_session_cache));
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

static void drop(struct entry *e) {
    if (e) {
        OPENSSL_cleanse(e->bytes, e->key_len);
        free(e);
    }
}

void kl_session_cache_free(struct kl_session_cache *c) {
    if (!c) {
        return;
    }
    for (size_t i = 0; i < SLOTS; i++) {
        drop(c->slots[i]);
    }
    free(c);
}

bool kl_session_cache_get(
    struct kl_session_cache *c, struct kl_slice key, int64_t now_s, struct kl_cached_session *ret) {
    uint64_t hash = kl_slice_hash(key);
    struct entry *e = c->slots[hash % SLOTS];
    if (!e || e->hash != hash || now_s >= e->expires_s || e->key_len != key.len || !same(e->bytes, key.ptr, key.len)) {
        return false;
    }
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
    struct entry *e = kl_xmalloc(sizeof *e + key.len + s->user.len + s->claims.len);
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
    drop(c->slots[hash % SLOTS]);
    c->slots[hash % SLOTS] = e;
}

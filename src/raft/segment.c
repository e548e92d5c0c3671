/* Encoding of log records, and the extent index that locates them; see segment.h. */
#include "raft/segment.h"

#include <stdlib.h>
#include <xxhash.h>

#define EXTENT_BYTES 65536
#define RETAINED_BYTES ((size_t)2 << 20) /* a larger buffer is freed after use */

static void put_head(struct kl_buf *out, const struct kl__record *r) {
    KL_ASSERT(r->bytes.len < UINT32_MAX - KL__RECORD_BYTES);
    kl_buf_le32(out, (uint32_t)(KL__RECORD_BYTES + r->bytes.len));
    kl_buf_u8(out, (uint8_t)r->kind);
    kl_buf_u8(out, (uint8_t)r->type);
    kl_buf_le16(out, 0);
    kl_buf_le64(out, r->index);
    kl_buf_le64(out, r->term);
    kl_buf_le64(out, r->commit);
    kl_buf_le64(out, r->synced);
}

uint64_t kl__record_put_head(struct kl_buf *out, const struct kl__record *r, uint32_t segment) {
    const size_t at = out->len;
    put_head(out, r);
    XXH3_state_t *state = XXH3_createState();
    KL_ASSERT(state != NULL && !out->failed);
    XXH3_64bits_reset_withSeed(state, segment);
    XXH3_64bits_update(state, out->data + at, out->len - at);
    XXH3_64bits_update(state, r->bytes.ptr, r->bytes.len);
    const uint64_t checksum = XXH3_64bits_digest(state);
    XXH3_freeState(state);
    return checksum;
}

void kl__record_put(struct kl_buf *out, const struct kl__record *r, uint32_t segment) {
    size_t at = out->len;
    put_head(out, r);
    kl_buf_slice(out, r->bytes);
    if (!out->failed) {
        kl_buf_le64(out, XXH3_64bits_withSeed(out->data + at, out->len - at, segment));
    }
}

/* Returns true if the record's header is plausible. This cheap check precedes the checksum, because recovery tries
 * every byte offset after a torn record. */
static bool may_be_record(const struct kl__record *r, uint16_t group) {
    bool is_entry = r->kind == KL__RECORD_ENTRY;
    return r->kind >= KL__RECORD_ENTRY && r->kind <= KL__RECORD_ENCRYPTED && group == 0 &&
           (is_entry || r->kind >= KL__RECORD_KEY || r->bytes.len == 0) &&
           (is_entry ? r->type >= KL__ENTRY_COMMAND && r->type <= KL__ENTRY_MEMBERS : r->type == 0);
}

size_t kl__record_get(struct kl_slice from, uint32_t segment, struct kl__record *ret) {
    struct kl_reader r;
    kl_reader_init(&r, from);
    uint32_t length = kl_read_le32(&r);
    if (length < KL__RECORD_BYTES || length > from.len) {
        return 0;
    }
    ret->kind = (enum kl__record_kind)kl_read_u8(&r);
    ret->type = (enum kl__entry_type)kl_read_u8(&r);
    uint16_t group = kl_read_le16(&r);
    ret->index = kl_read_le64(&r);
    ret->term = kl_read_le64(&r);
    ret->commit = kl_read_le64(&r);
    ret->synced = kl_read_le64(&r);
    ret->bytes = kl_read_bytes(&r, length - KL__RECORD_BYTES);
    if (!may_be_record(ret, group) || kl_read_le64(&r) != XXH3_64bits_withSeed(from.ptr, length - 8, segment)) {
        return 0;
    }
    return length;
}

char *kl__segment_path(const char *dir, uint32_t segment) { return kl_xprintf("%s/log-%08x", dir, segment); }

/* ---- encryption ---- */

void kl__segment_codec_deinit(struct kl__segment_codec *c) {
    kl_cipher_deinit(&c->cipher);
    kl_buf_deinit(&c->plain);
    kl_buf_deinit(&c->frame);
}

size_t kl__record_overhead(const struct kl_keyset *keys) {
    return keys != NULL ? 2 * KL__RECORD_BYTES + KL_CRYPTO_FRAME_OVERHEAD : KL__RECORD_BYTES;
}

static void reset_buffer(struct kl_buf *b) {
    if (b->cap > RETAINED_BYTES) {
        kl_buf_deinit(b);
    }
    kl_buf_clear(b);
    b->limit = UINT32_MAX;
}

/* Appends a record whose payload is c->frame. */
static void put_frame(struct kl__segment_codec *c, enum kl__record_kind kind, uint64_t synced, struct kl_buf *out) {
    out->failed |= c->plain.failed || c->frame.failed;
    reset_buffer(&c->plain); /* before the next copy of a large entry */
    kl__record_put(
        out, &(struct kl__record){.kind = kind, .synced = synced, .bytes = kl_buf_view(&c->frame)}, c->segment);
    reset_buffer(&c->frame);
}

void kl__segment_put(struct kl__segment_codec *c, size_t offset, const struct kl__record *r, struct kl_buf *out) {
    if (c->keys == NULL) {
        kl__record_put(out, r, c->segment);
        return;
    }
    if (offset == 0) {
        kl_cipher_create(&c->cipher, kl_keyset_newest(c->keys, &(struct kl_crypto_key){0}), KL_CRYPTO_LOG);
        kl_crypto_header_encode(&c->cipher.header, &c->frame);
        put_frame(c, KL__RECORD_KEY, r->synced, out);
        offset = KL__KEY_RECORD_BYTES;
    }
    kl__record_put(&c->plain, r, c->segment);
    kl_cipher_encrypt_frame(&c->cipher, offset, kl_buf_view(&c->plain), &c->frame);
    put_frame(c, KL__RECORD_ENCRYPTED, r->synced, out);
}

/* Sets up the codec for the segment with this first record. Returns false if the keyset does not accept it. */
static bool open_segment(struct kl__segment_codec *c, const struct kl__record *first) {
    struct kl_crypto_key key;
    c->is_encrypted = first->kind == KL__RECORD_KEY;
    if (!c->is_encrypted) {
        return kl_keyset_find(c->keys, KL_S(""), &key, NULL) == KL_E_DECLINED;
    }
    return kl_keyset_find(c->keys, first->bytes, &key, NULL) == KL_OK &&
           kl_cipher_open(&c->cipher, &key, KL_CRYPTO_LOG, first->bytes, NULL) == KL_OK;
}

enum kl_rc kl__segment_get(struct kl__segment_codec *c, size_t offset, struct kl_slice *from, struct kl__record *ret) {
    size_t length = kl__record_get(*from, c->segment, ret);
    if (length == 0) {
        return KL_E_END;
    }
    *from = kl_slice_from(*from, length);
    bool is_valid;
    if (offset == 0) {
        is_valid = open_segment(c, ret);
    } else if (c->is_encrypted) {
        reset_buffer(&c->plain);
        is_valid = kl_cipher_decrypt_frame(&c->cipher, offset, &ret->bytes, &c->plain, NULL) == KL_OK &&
                   kl__record_get(kl_buf_view(&c->plain), c->segment, ret) > 0;
    } else {
        is_valid = ret->kind < KL__RECORD_KEY;
    }
    return is_valid ? KL_OK : KL_E_CORRUPT;
}

/* ---- extents ---- */

void kl__extents_add(struct kl__extents *x, uint64_t index, uint64_t from, uint64_t to) {
    struct kl__extent *e = x->n ? &x->items[x->n - 1] : NULL;
    KL_ASSERT(!e || (index == e->last + 1 && from >= e->to));
    /* Extend the last extent (run of contiguous entries) only if this entry is stored directly after it. Truncated
     * entries may be stored in between, in which case a new extent starts. */
    if (e && e->to == from && from - e->from < EXTENT_BYTES) {
        e->last = index;
        e->to = to;
        return;
    }
    KL_GROW(x->items, x->cap, x->n + 1);
    x->items[x->n++] = (struct kl__extent){index, index, from, to};
}

void kl__extents_truncate(struct kl__extents *x, uint64_t index) {
    while (x->n && x->items[x->n - 1].first >= index) {
        x->n--;
    }
    if (x->n) {
        x->items[x->n - 1].last = KL_MIN(x->items[x->n - 1].last, index - 1);
    }
}

void kl__extents_compact(struct kl__extents *x, uint64_t first) {
    size_t n = 0;
    while (n < x->n && x->items[n].last < first) {
        n++;
    }
    if (n > 0) {
        x->n -= n;
        memmove(x->items, x->items + n, x->n * sizeof(*x->items));
    }
}

uint64_t kl__extents_before(const struct kl__extents *x, uint64_t bytes) {
    uint64_t bytes_after = 0;
    for (size_t i = x->n; i-- > 0; bytes_after += x->items[i].to - x->items[i].from) {
        if (bytes_after >= bytes) {
            return x->items[i].last;
        }
    }
    return 0;
}

bool kl__extents_find(const struct kl__extents *x, uint64_t index, struct kl__extent *ret) {
    size_t from = 0, to = x->n;
    while (from < to) {
        size_t middle = (from + to) / 2;
        if (x->items[middle].last < index) {
            from = middle + 1;
        } else {
            to = middle;
        }
    }
    if (from == x->n || x->items[from].first > index) {
        return false;
    }
    *ret = x->items[from];
    return true;
}

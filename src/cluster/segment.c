/* Encoding of log records, and the extent index that locates them; see segment.h. */
#include "cluster/segment.h"

#include <stdlib.h>
#include <xxhash.h>

#define EXTENT_BYTES 65536

void kl__record_put(struct kl_buf *out, const struct kl__record *r, uint32_t segment) {
    size_t at = out->len;
    KL_ASSERT(r->bytes.len < UINT32_MAX - KL__RECORD_BYTES);
    kl_buf_le32(out, (uint32_t)(KL__RECORD_BYTES + r->bytes.len));
    kl_buf_u8(out, (uint8_t)r->kind);
    kl_buf_u8(out, (uint8_t)r->type);
    kl_buf_le16(out, 0);
    kl_buf_le64(out, r->index);
    kl_buf_le64(out, r->term);
    kl_buf_le64(out, r->commit);
    kl_buf_le64(out, r->synced);
    kl_buf_slice(out, r->bytes);
    if (!out->failed) {
        kl_buf_le64(out, XXH3_64bits_withSeed(out->data + at, out->len - at, segment));
    }
}

/* Returns true if the record's header is plausible. This cheap check precedes the checksum, because recovery tries
 * every byte offset after a torn record. */
static bool may_be_record(const struct kl__record *r, uint16_t group) {
    bool is_entry = r->kind == KL__RECORD_ENTRY;
    return r->kind >= KL__RECORD_ENTRY && r->kind <= KL__RECORD_TRUNCATE && group == 0 &&
           (is_entry || r->bytes.len == 0) &&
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

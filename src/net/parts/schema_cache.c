/* Cache of JSON column descriptions. A repeated statement has the same columns each time, and describing them costs
 * more than writing a row.
 *
 * The cache has 64 slots, selected by the address of the column array: the array belongs to a plan, and a reused plan
 * has the same address. Another plan may later occupy that address, so an entry is used only if its own copy of the
 * columns equals the requested columns. Descriptions whose entry would exceed ENTRY_MAX bytes are not cached. */
#include "net/parts/parts.h"

#include "messages/messages.h"

#include <stdlib.h>

#define SLOTS 64
#define ENTRY_MAX ((size_t)16 << 10)

struct entry {
    size_t n, names_len, json_len;
    struct kl_sink_col *cols; /* copy of the columns; their names point into `bytes` */
    char bytes[];             /* the column array, followed by the names and the JSON */
};

struct kl_schema_cache {
    struct entry *slots[SLOTS];
};

struct kl_schema_cache *kl_schema_cache_new(void) {
    return kl_xcalloc(1, sizeof(struct kl_schema_cache));
}

void kl_schema_cache_free(struct kl_schema_cache *c) {
    if (!c) {
        return;
    }
    for (size_t i = 0; i < SLOTS; i++) {
        free(c->slots[i]);
    }
    free(c);
}

static bool same(const struct entry *e, const struct kl_sink_col *cols, size_t n) {
    if (e->n != n) {
        return false;
    }
    for (size_t i = 0; i < n; i++) {
        const struct kl_sink_col *a = &e->cols[i], *b = &cols[i];
        if (!kl_type_same(a->type, b->type) || a->flags != b->flags || !kl_slice_eq(a->name, b->name)) {
            return false;
        }
    }
    return true;
}

/* Allocates an entry with copies of the columns and their JSON. Returns NULL if it would exceed ENTRY_MAX bytes. */
static struct entry *entry_new(const struct kl_sink_col *cols, size_t n, struct kl_slice json) {
    size_t names_len = 0;
    for (size_t i = 0; i < n; i++) {
        names_len += cols[i].name.len;
    }
    size_t size = sizeof(struct entry) + n * sizeof *cols + names_len + json.len;
    if (size > ENTRY_MAX) {
        return NULL;
    }
    struct entry *e = kl_xmalloc(size);
    *e = (struct entry){.n = n, .names_len = names_len, .json_len = json.len};
    e->cols = (struct kl_sink_col *)(void *)e->bytes;
    char *at = e->bytes + n * sizeof *cols;
    for (size_t i = 0; i < n; i++) {
        e->cols[i] = cols[i];
        e->cols[i].name = kl_slice(at, cols[i].name.len);
        if (cols[i].name.len) {
            memcpy(at, cols[i].name.ptr, cols[i].name.len);
        }
        at += cols[i].name.len;
    }
    memcpy(at, json.ptr, json.len);
    return e;
}

void kl_schema_cache_write(struct kl_schema_cache *c, struct kl_buf *out, const struct kl_sink_col *cols, size_t n) {
    uint64_t mixed = ((uint64_t)(uintptr_t)cols >> 4) * 0x9E3779B97F4A7C15u;
    struct entry **slot = &c->slots[mixed >> 58];
    if (*slot && same(*slot, cols, n)) {
        const struct entry *hit = *slot;
        const struct kl_slice json = kl_slice(hit->bytes + hit->n * sizeof *hit->cols + hit->names_len, hit->json_len);
        kl_buf_slice(out, json);
        return;
    }
    size_t before = out->len;
    kl_msg_put_columns(out, cols, n);
    if (out->failed) {
        return;
    }
    struct entry *e = entry_new(cols, n, kl_slice(out->data + before, out->len - before));
    if (e) {
        free(*slot);
        *slot = e;
    }
}

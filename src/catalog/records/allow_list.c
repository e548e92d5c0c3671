/* Encodes and decodes the lists of allow_list.h, on any thread. In the notation of record.c:
 *
 *   for each entry: s name | u8 flags (1 transaction, 2 repeat) | s key | s (for each SQL string: s text) */
#include "catalog/allow_list.h"

#include <stdlib.h>

enum flag { TRANSACTION = 1, REPEAT = 2 };

void kl_catalog__allowed_encode(const struct kl_allowed *entry, struct kl_buf *out) {
    kl_buf_lstr(out, entry->name);
    kl_buf_u8(out, (entry->is_transaction ? TRANSACTION : 0) | (entry->repeats ? REPEAT : 0));
    kl_buf_lstr(out, entry->key);
    kl_buf_lstr(out, entry->texts);
}

/* Decodes an entry, which borrows from the input. Returns false if it is corrupt. */
static bool decode_entry(struct kl_reader *r, struct kl_allowed *ret) {
    *ret = (struct kl_allowed){.name = kl_read_lstr(r)};
    uint8_t flags = kl_read_u8(r);
    ret->is_transaction = flags & TRANSACTION;
    ret->repeats = flags & REPEAT;
    ret->key = kl_read_lstr(r);
    ret->texts = kl_read_lstr(r);
    if (r->failed || flags > (TRANSACTION | REPEAT) || ret->name.len == 0 || ret->key.len == 0) {
        return false;
    }

    struct kl_reader texts;
    kl_reader_init(&texts, ret->texts);
    do {
        if (kl_read_lstr(&texts).len == 0) {
            return false;
        }
    } while (texts.ptr != texts.end);
    return true;
}

struct kl_allow_list *kl_catalog__allow_list_decode(struct kl_slice record) {
    if (record.len == 0 || record.len > KL_ALLOW_LIST_BYTES) {
        return NULL;
    }
    struct kl_allow_list *list = kl_xcalloc(1, sizeof(*list));
    atomic_init(&list->refs, 1);
    kl_buf_slice(&list->record, record);

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&list->record));
    do {
        if (list->n == list->cap) {
            list->cap = 2 * list->cap + 16;
            list->entries = kl_xrealloc(list->entries, list->cap * sizeof(*list->entries));
        }
        if (list->n == KL_ALLOW_LIST_MAX || !decode_entry(&r, &list->entries[list->n++])) {
            kl_catalog__allow_list_unref(list);
            return NULL;
        }
    } while (r.ptr != r.end);

    for (struct kl_allowed *entry = list->entries; entry < list->entries + list->n; entry++) {
        if (entry->repeats || kl_map_get(&list->by_key, entry->key) == NULL) {
            kl_map_put(&list->by_key, entry->key, entry);
        }
    }
    return list;
}

void kl_catalog__allow_list_unref(struct kl_allow_list *list) {
    if (list != NULL && atomic_fetch_sub_explicit(&list->refs, 1, memory_order_acq_rel) == 1) {
        kl_buf_deinit(&list->record);
        kl_map_deinit(&list->by_key);
        free(list->entries);
        free(list);
    }
}

/* Encodes, decodes and compares user-defined types. The notation is defined in record.c.
 *
 *   type:                               i64 created | s namespace | s name | for an enum: v labels, each: s label;
 *                                       for a domain: v 65535 | see domain.c
 *   in a namespace's record (record.c): v types, each: u32 id | type
 *   in a column (table.c):       type */
#include "catalog/internal.h"
#include <stdlib.h>

#define DOMAIN_TAG 65535

bool kl_catalog__same_type(const struct kl_user_type *a, const struct kl_user_type *b) {
    bool same = a && b && a->created_us == b->created_us && a->n_labels == b->n_labels &&
                strcmp(a->name, b->name) == 0 && kl_catalog__same_domain(a->domain, b->domain);
    for (size_t i = 0; same && a != b && i < a->n_labels; i++) {
        same = strcmp(a->labels[i], b->labels[i]) == 0;
    }
    return same || a == b;
}

/* ---- encoding of one type ---- */

void kl_catalog__user_type_encode(struct kl_buf *out, const struct kl_user_type *e) {
    kl_buf_le64(out, (uint64_t)e->created_us);
    kl_buf_lstr(out, kl_slice_str(e->ns));
    kl_buf_lstr(out, kl_slice_str(e->name));
    if (e->domain != NULL) {
        kl_buf_varint(out, DOMAIN_TAG);
        kl_catalog__domain_encode(out, e->domain);
        return;
    }
    kl_buf_varint(out, e->n_labels);
    for (size_t i = 0; i < e->n_labels; i++) {
        kl_buf_lstr(out, kl_slice_str(e->labels[i]));
    }
}

enum kl_rc kl_catalog__user_type_decode(struct kl_reader *r, struct kl_arena *arena, struct kl_user_type *ret) {
    ret->created_us = (int64_t)kl_read_le64(r);
    KL_TRY(kl_catalog__name_decode(r, arena, &ret->ns));
    KL_TRY(kl_catalog__name_decode(r, arena, &ret->name));
    uint64_t n = kl_read_varint(r);
    if (n == DOMAIN_TAG) {
        return kl_catalog__domain_decode(r, arena, &ret->domain);
    }
    if (n > KL_ENUM_LABELS_MAX || r->failed) {
        return KL_E_CORRUPT;
    }
    ret->labels = KL_ARENA_ARRAY(arena, const char *, n + 1);
    KL_TRY_ALLOC(ret->labels, NULL);
    for (ret->n_labels = 0; ret->n_labels < n; ret->n_labels++) {
        struct kl_slice s = kl_read_lstr(r);
        if (r->failed || s.len > KL_ENUM_LABEL_BYTES || (s.len && memchr(s.ptr, 0, s.len))) {
            return KL_E_CORRUPT;
        }
        ret->labels[ret->n_labels] = kl_arena_dup(arena, s).ptr;
        KL_TRY_ALLOC(ret->labels[ret->n_labels], NULL);
    }
    return KL_OK;
}

const struct kl_user_type *kl_user_type_dup(const struct kl_user_type *e, struct kl_arena *arena) {
    struct kl_user_type *copy = KL_ARENA_NEW(arena, struct kl_user_type);
    struct kl_buf bytes = {0};
    struct kl_reader r;
    kl_catalog__user_type_encode(&bytes, e);
    kl_reader_init(&r, kl_buf_view(&bytes));
    bool ok = copy && kl_catalog__user_type_decode(&r, arena, copy) == KL_OK;
    kl_buf_deinit(&bytes);
    return ok ? copy : NULL;
}

/* ---- encoding of a namespace's types ---- */

void kl_catalog__user_types_unref(struct kl_user_types *list) {
    if (list && atomic_fetch_sub_explicit(&list->refs, 1, memory_order_acq_rel) == 1) {
        kl_arena_deinit(&list->arena);
        free(list);
    }
}

void kl_catalog__user_types_encode(struct kl_buf *out, const struct kl_user_type *all, size_t n) {
    kl_buf_varint(out, n);
    for (size_t i = 0; i < n; i++) {
        kl_buf_le32(out, all[i].id);
        kl_catalog__user_type_encode(out, &all[i]);
    }
}

/* Decodes the encoded types in list->record into the array list->all. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on
 * failure. */
static enum kl_rc decode_list(struct kl_user_types *list) {
    struct kl_reader r;
    kl_reader_init(&r, list->record);
    uint64_t n = kl_read_varint(&r);
    if (n == 0 || n > KL_USER_TYPES_MAX) {
        return KL_E_CORRUPT;
    }
    list->all = KL_ARENA_ARRAY(&list->arena, struct kl_user_type, n);
    KL_TRY_ALLOC(list->all, NULL);
    for (; list->n < n; list->n++) {
        list->all[list->n].id = kl_read_le32(&r);
        KL_TRY(kl_catalog__user_type_decode(&r, &list->arena, &list->all[list->n]));
    }
    return r.ptr == r.end ? KL_OK : KL_E_CORRUPT;
}

enum kl_rc kl_catalog__user_types_decode(struct kl_slice record, struct kl_user_types **ret) {
    struct kl_user_types *list = kl_xcalloc(1, sizeof(*list));
    atomic_init(&list->refs, 1);
    kl_arena_init(&list->arena, KL_CATALOG_RECORD_MAX);
    list->record = kl_arena_dup(&list->arena, record);
    enum kl_rc rc = list->record.ptr ? decode_list(list) : KL_E_TOO_LARGE;
    if (rc != KL_OK) {
        kl_catalog__user_types_unref(list);
        return rc;
    }
    *ret = list;
    return KL_OK;
}

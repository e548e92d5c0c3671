/* See item_index.h. Any thread. */
#include "sql/func/item_index.h"
#include "base/json.h"
#include "base/sort.h"
#include "types/array.h"

/* Orders members by key. Among duplicates, the last one comes first. */
static int compare_members(const void *x, const void *y, void *ctx) {
    const struct kl_item *a = x, *b = y;
    int order = kl_slice_cmp(a->key, b->key);
    return order != 0 ? order : (a->value.ptr < b->value.ptr) - (a->value.ptr > b->value.ptr);
}

enum kl_rc kl_item_index_json(struct kl_slice json, struct kl_steps *steps, struct kl_arena *arena,
    struct kl_item_index *ret, struct kl_err *err) {
    const bool is_object = kl_json_kind(json) == KL_JSON_OBJECT;
    struct kl_item *items = KL_ARENA_ARRAY(arena, struct kl_item, (size_t)(kl_json_length(json) + 2));
    KL_TRY_ALLOC(items != NULL, err);
    KL_TRY(kl_steps_charge(steps, 2 * json.len, err));

    struct kl_json_walk walk;
    struct kl_slice key;
    size_t n = 0;
    for (kl_json_walk(&walk, json, is_object); kl_json_next(&walk, &key, &items[n].value);) {
        enum kl_rc rc = is_object ? kl_json_unquote(key, arena, &items[n].key, NULL) : KL_OK;
        if (kl_rc_lacks_memory(rc)) {
            return kl_fail_memory(err);
        }
        n += rc == KL_OK;
    }
    if (is_object) {
        KL_TRY(kl_sort((struct kl_sort){items, n, sizeof(*items), compare_members, NULL}, steps, err));
    }

    *ret = (struct kl_item_index){items, 0};
    for (size_t i = 0; i < n; i++) {
        if (!is_object || i == 0 || !kl_slice_eq(items[i].key, items[i - 1].key)) {
            items[ret->n++] = items[i];
        }
    }
    return KL_OK;
}

enum kl_rc kl_item_index_array(
    const struct kl_val *array, struct kl_arena *arena, struct kl_item_index *ret, struct kl_err *err) {
    struct kl_array_reader r = kl_array_read(array);
    struct kl_item *items = KL_ARENA_ARRAY(arena, struct kl_item, r.count + 1);
    KL_TRY_ALLOC(items != NULL, err);
    for (size_t i = 0; i < r.count; i++) {
        const char *start = (const char *)r.rest.ptr;
        struct kl_val skipped;
        kl_array_next(&r, &skipped);
        items[i].value = kl_slice(start, (size_t)((const char *)r.rest.ptr - start));
    }
    *ret = (struct kl_item_index){items, r.count};
    return KL_OK;
}

struct kl_slice kl_item_index_member(const struct kl_item_index *index, struct kl_slice key) {
    for (size_t low = 0, high = index->n; low < high;) {
        size_t middle = low + (high - low) / 2;
        int order = kl_slice_cmp(key, index->items[middle].key);
        if (order == 0) {
            return index->items[middle].value;
        }
        if (order < 0) {
            high = middle;
        } else {
            low = middle + 1;
        }
    }
    return KL_SLICE_NONE;
}

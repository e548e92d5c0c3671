#include "storage/writer/released_names.h"
#include "storage/writer/shard_map.h"

#include <ctype.h>

struct name_key {
    char bytes[4];
};

static struct name_key key_of(bool is_shared, const char *name) {
    unsigned hash = 0;
    for (; *name != '\0'; name++) {
        hash = hash * 31 + (unsigned)tolower((unsigned char)*name);
    }
    return (struct name_key){{KL_META_COUNTER, 3, (char)is_shared, (char)hash}};
}

void kl__names_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after) {
    for (struct kl_cat_diff d = {0}; kl__is_sharded(e) && kl_cat_diff(before, after, &d);) {
        const struct kl_table *t = d.old_table;
        if (t == NULL || (t->type != KL_TABLE_USER && t->type != KL_TABLE_SHARED) ||
            kl_temporary_number(kl_slice_str(t->ns)) != 0 ||
            (d.new_table != NULL && kl_slice_eq(d.new_table->qualified, t->qualified))) {
            continue;
        }

        char bytes[2 * sizeof(int64_t)];
        struct kl_buf value = kl_buf_on(bytes, sizeof(bytes));
        const struct name_key key = key_of(t->type == KL_TABLE_SHARED, t->name);
        kl_buf_le64(&value, (uint64_t)kl_clock_wall_us());
        kl_batch_put(kl__shard(e, KL_SHARD_META)->batch, KL_CF_META, kl_slice(key.bytes, sizeof(key.bytes)),
            kl_buf_view(&value));
    }
}

enum kl_rc kl__name_changed_type_at(struct kl_engine *e, const struct kl_table *t, int64_t *ret, struct kl_err *err) {
    const struct name_key key = key_of(t->type != KL_TABLE_SHARED, t->name);
    struct kl_pinned stored;
    *ret = 0;
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl_slice(key.bytes, sizeof(key.bytes)), &stored, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }

    struct kl_reader r;
    kl_reader_init(&r, stored.value);
    *ret = (int64_t)kl_read_le64(&r);
    kl_pinned_release(&stored);
    return r.failed ? kl_fail(err, KL_E_CORRUPT, "the record of a released table name is corrupt") : KL_OK;
}

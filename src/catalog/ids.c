/* The counter that allocates the IDs of tables, indexes and topics. An ID is never reused.
 *
 * A transaction allocates IDs before it commits, and the counter is stored only by the commit. Until then, only the
 * in-memory counter reflects them, so allocation uses the higher of the in-memory and stored values. At startup, the
 * in-memory counter is set above all IDs in use, regardless of the stored value. */
#include "catalog/ids.h"
#include "catalog/internal.h"

static void counter_key(struct kl_catalog__key *key) { kl_catalog__key(key, KL_META_COUNTER, KL_S("next_table_id")); }

/* Reads the stored counter through the batch. The result is 1 if the counter has never been stored. */
static enum kl_rc read_counter(struct kl_batch *batch, uint64_t *ret, struct kl_err *err) {
    struct kl_catalog__key key;
    struct kl_buf value = {0};
    counter_key(&key);
    enum kl_rc rc = kl_batch_get(batch, KL_CF_META, kl_catalog__key_view(&key), &value, err);
    *ret = 1;
    if (rc == KL_OK) {
        struct kl_reader r;
        kl_reader_init(&r, kl_buf_view(&value));
        *ret = kl_read_le64(&r);
        if (r.failed || r.ptr != r.end) {
            rc = kl_fail(err, KL_E_CORRUPT, "the catalog's table ID counter is corrupt");
        }
    }
    kl_buf_deinit(&value);
    return kl_ignore_missing(rc);
}

enum kl_rc kl_catalog_id_limit(struct kl_kv *s, uint64_t *ret, struct kl_err *err) {
    kl_auto_batch *batch = kl_batch_new(s);
    return read_counter(batch, ret, err);
}

enum kl_rc kl_cat_store_counter(struct kl_catalog *c, struct kl_err *err) {
    uint64_t stored;
    KL_TRY(read_counter(c->batch, &stored, err));
    pthread_mutex_lock(&c->lock);
    uint64_t next = c->next_id;
    pthread_mutex_unlock(&c->lock);
    if (next > stored) {
        struct kl_catalog__key key;
        struct kl_buf value = {0};
        counter_key(&key);
        kl_buf_le64(&value, next);
        kl_batch_put(c->batch, KL_CF_META, kl_catalog__key_view(&key), kl_buf_view(&value));
        kl_buf_deinit(&value);
    }
    return KL_OK;
}

enum kl_rc kl_cat_allocate_ids(struct kl_catalog *c, uint32_t n, uint32_t *ret_first, struct kl_err *err) {
    struct kl_catalog *root = c->parent ? c->parent : c;
    uint64_t stored;
    KL_TRY(read_counter(c->batch, &stored, err));
    pthread_mutex_lock(&root->lock);
    uint64_t first = KL_MAX(stored, root->next_id);
    bool available = first + n <= KL_SYS_TABLE_BASE;
    root->next_id = available ? (uint32_t)first + n : root->next_id;
    pthread_mutex_unlock(&root->lock);
    if (!available) {
        return kl_fail(err, KL_E_TOO_LARGE, "all table IDs are exhausted");
    }
    *ret_first = (uint32_t)first;
    return c->parent ? KL_OK : kl_cat_store_counter(c, err);
}

/* ---- ids in use ---- */

static uint32_t highest_of_catalog(const struct kl_cat *cat) {
    uint32_t highest = 0;
    for (size_t i = 0; i < cat->n_tables; i++) {
        const struct kl_table *t = cat->tables[i];
        highest = t->id < KL_SYS_TABLE_BASE ? KL_MAX(highest, t->id) : highest;
        for (size_t k = 0; k < t->n_indexes; k++) {
            highest = KL_MAX(highest, t->indexes[k].id);
        }
    }
    for (size_t i = 0; i < cat->n_topics; i++) {
        highest = KL_MAX(highest, cat->topics[i]->id);
    }
    return highest;
}

/* Finds the highest ID of a dropped table or index whose rows or entries still await cleanup, or 0 if there is none. */
static enum kl_rc highest_of_dropped(struct kl_kv *s, uint32_t *ret, struct kl_err *err) {
    const char kind = KL_META_CLEANUP;
    struct kl_iter *it = kl_iter_new(s, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&kind, 1)});
    kl_iter_seek_last(it);
    *ret = 0;
    if (kl_iter_valid(it)) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice_from(kl_iter_key(it), 1));
        *ret = kl_read_be32(&r);
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl_catalog__first_free_id(struct kl_kv *s, const struct kl_cat *cat, uint32_t *ret, struct kl_err *err) {
    uint32_t dropped;
    KL_TRY(highest_of_dropped(s, &dropped, err));
    *ret = KL_MAX(highest_of_catalog(cat), dropped) + 1;
    return KL_OK;
}

/* Runs on a job's thread. */
#include "modules/users/erasure/responses.h"
#include "kv/key.h"
#include "kv/partitions.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/erasure/readers.h"
#include "modules/users/ownership.h"
#include "os/pacing.h"
#include "storage/writer/shard_map.h"

#define KEY_BYTES_PER_COMMIT ((size_t)8 << 10) /* about 150 records, which the writer thread reads again */
#define READERS_MS 60000 /* time to wait for readers, in addition to the maximum age of a snapshot */

struct sweep {
    struct kl__awaited awaited;
    struct kl_engine *engine;
    struct kl_map unaffected; /* set of table ids; a table that was dropped or replaced counts as affected */
    struct kl_buf keys;       /* the records to erase in `shard` */
    uint16_t shard;
};

static void find_unaffected(struct sweep *x, const struct kl_map *users) {
    kl_auto_cat *cat = kl_catalog_acquire(x->engine->options.catalog);
    kl_auto_map ownable = {0};
    kl__find_ownable(x->engine, users, &ownable);
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        const struct kl_slice id = kl_slice(&t->id, sizeof(t->id));
        if (t->type == KL_TABLE_SHARED && kl_map_get(&ownable, id) == NULL && !kl__has_notes(x->engine, t->id)) {
            kl_map_put(&x->unaffected, id, x);
        }
    }
}

/* Returns a refusal without its texts, which can quote any row. Returns another record unchanged. */
static struct kl_slice without_texts(struct kl_slice record) {
    if (record.len <= KL__RESPONSE_HEAD_BYTES || record.ptr[0] != KL__RESPONSE_REFUSAL) {
        return record;
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(record, KL__RESPONSE_HEAD_BYTES));
    (void)kl_read_lstr(&r);
    return kl_slice(record.ptr, record.len - (size_t)(r.end - r.ptr));
}

static bool is_affected(const struct sweep *x, struct kl_slice record) {
    if (record.len <= KL__RESPONSE_HEAD_BYTES || record.ptr[0] != KL__RESPONSE_SOURCES) {
        return without_texts(record).len < record.len;
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(record, KL__RESPONSE_HEAD_BYTES));
    for (unsigned n = kl_read_u8(&r); n > 0; n--) {
        const uint32_t table = kl_read_le32(&r);
        if (kl_map_get(&x->unaffected, kl_slice(&table, sizeof(table))) == NULL) {
            return true;
        }
    }
    return false;
}

/* Erases the collected responses on the writer thread. Each is read again, because its key may have been reused. */
static enum kl_rc apply_erasure(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct sweep *x = KL_CONTAINER_OF(c, struct sweep, awaited.cmd);
    struct kl_reader keys;
    for (kl_reader_init(&keys, kl_buf_view(&x->keys)); keys.ptr != keys.end;) {
        const struct kl_slice key = kl_read_lstr(&keys);
        enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, key, &w->value, &c->err);
        KL_TRY(kl_ignore_missing(rc));
        if (rc != KL_OK || !is_affected(x, kl_buf_view(&w->value))) {
            continue;
        }
        if (w->value.data[0] == KL__RESPONSE_REFUSAL) {
            kl_batch_put(s->batch, KL_CF_DEAD, key, without_texts(kl_buf_view(&w->value)));
        } else {
            char erased[KL__RESPONSE_HEAD_BYTES + 1] = {KL__RESPONSE_ERASED};
            memcpy(erased + 1, w->value.data + 1, KL__RESPONSE_HEAD_BYTES - 1);
            kl_batch_put(s->batch, KL_CF_DEAD, key, kl_slice(erased, sizeof(erased)));
        }
    }
    return KL_OK;
}

static enum kl_rc commit_keys(struct sweep *x, struct kl_err *err) {
    KL_ASSERT(!x->keys.failed);
    if (x->keys.len == 0) {
        return KL_OK;
    }
    kl__awaited_init(&x->awaited, x->engine, x->shard, apply_erasure);
    KL_TRY(kl__awaited_end(&x->awaited, kl__cmd_post(&x->awaited.cmd), err));
    kl_buf_clear(&x->keys);
    return KL_OK;
}

/* Erases the affected responses of all scopes, and skips the other kinds of records. */
static enum kl_rc sweep_records(struct sweep *x, const struct kl_deadline *until, struct kl_err *err) {
    const struct kl_iter_options options = {.cf = KL_CF_DEAD, .reads_once = true};
    kl_auto_iter *it = kl_iter_new(x->engine->options.store, &options);
    struct kl_partitions responses = {.it = it, .ids = &(uint32_t){KL_IDEMPOTENCY_ID}, .n_ids = 1};
    kl_iter_seek_first(it);
    for (enum kl_rc rc; (rc = kl_partitions_step(&responses, err)) != KL_E_END;) {
        KL_TRY(kl_ignore_missing(rc));
        kl_pace_row();
        KL_TRY(kl_deadline_check(until, err));
        if (rc != KL_OK) {
            continue;
        }
        if (!kl__owns_shard(x->engine, responses.scope.shard)) {
            kl_partitions_leave(&responses);
            continue;
        }

        if (responses.scope.shard != x->shard || x->keys.len >= KEY_BYTES_PER_COMMIT) {
            KL_TRY(commit_keys(x, err));
            x->shard = responses.scope.shard;
        }
        if (is_affected(x, kl_iter_value(it))) {
            kl_buf_lstr(&x->keys, kl_iter_key(it));
        }
        kl_iter_next(it);
    }
    return commit_keys(x, err);
}

enum kl_rc kl__erase_responses(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    /* A request that can still see the deleted rows has yet to store its response. */
    const struct kl_deadline until = {.cancelled = stop};
    const struct kl__readers readers = {.position = kl__readers_now(e).position};
    if (!kl__readers_wait(e, &readers, e->options.snapshot_max_age_ms + READERS_MS, stop)) {
        KL_TRY(kl_deadline_check(&until, err));
        return kl_fail(err, KL_E_TIMEOUT, "timed out waiting for readers of the deleted data");
    }

    struct sweep x = {.engine = e};
    find_unaffected(&x, users);
    enum kl_rc rc = sweep_records(&x, &until, err);
    kl_map_deinit(&x.unaffected);
    kl_buf_deinit(&x.keys);
    return rc;
}

/* Removes tombstones whose retention period has passed. Runs on the background thread.
 *
 * Each table has a garbage-collection horizon: a _seq at or below which tombstones may have been removed. It is stored
 * together with the _seq up to which the table has been swept:
 *
 *   key     KL_META_GC_HORIZON u8 | table id u32 be
 *   value   version u8 (2) | horizon i64 le | swept i64 le       version 1 has one number for both
 *
 * A sweep raises both values to the current time minus the retention period, and commits them. Only then does it remove
 * the tombstones above the previous sweep's position. A subscriber that resumes from below the horizon therefore always
 * gets a full snapshot, even if the clock has changed. The horizon of a restored table is the time of the restore,
 * although its tombstones are kept for their full retention period. */
#include "engine/archive/archive.h"
#include "engine/scan/scan.h"

#include <stdlib.h>

#define TARGET "retention"
#define KEYS_PER_COMMAND 500
#define VALUE_BYTES 17

struct horizon {
    /* garbage-collection horizon, and the _seq up to which tombstones have been swept; swept <= seq */
    int64_t seq, swept;
};
/* A command that stores a table's garbage-collection horizon or removes tombstones. The background thread waits for its
 * commit. */
struct step {
    struct kl__awaited wait;
    struct kl_slice put_key, put_value;
    const struct kl_key *del;
    size_t n_del;
};

static struct kl_slice map_key(const uint32_t *table) { return kl_slice(table, sizeof(*table)); }

static struct horizon find_horizon(struct kl_engine *e, uint32_t table) {
    pthread_mutex_lock(&e->gc_horizons_lock);
    const struct horizon *h = kl_map_get(&e->gc_horizons, map_key(&table));
    struct horizon found = h != NULL ? *h : (struct horizon){0};
    pthread_mutex_unlock(&e->gc_horizons_lock);
    return found;
}

int64_t kl__gc_horizon(struct kl_engine *e, uint32_t table) { return find_horizon(e, table).seq; }
int64_t kl__gc_swept(struct kl_engine *e, uint32_t table) { return find_horizon(e, table).swept; }

int64_t kl_engine_gc_horizon(struct kl_engine *e, struct kl_table *t, struct kl_slice user) {
    if (t->type == KL_TABLE_STREAM) {
        struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
        return kl__stream_gc_horizon(kl__shard(e, scope.shard)->streams, t->id, scope.user);
    }
    return kl__gc_horizon(e, t->id);
}

static void raise_horizon(struct kl_engine *e, uint32_t table, struct horizon to) {
    pthread_mutex_lock(&e->gc_horizons_lock);
    struct horizon *h = kl_map_get(&e->gc_horizons, map_key(&table));
    if (h == NULL) {
        h = kl_xcalloc(1, sizeof(*h));
        kl_map_put(&e->gc_horizons, map_key(&table), h);
    }
    h->seq = KL_MAX(h->seq, to.seq);
    h->swept = KL_MAX(h->swept, to.swept);
    pthread_mutex_unlock(&e->gc_horizons_lock);
}

static struct kl_slice horizon_value(struct horizon h, char value[VALUE_BYTES]) {
    value[0] = 2;
    memcpy(value + 1, &h.seq, 8);
    memcpy(value + 9, &h.swept, 8);
    return kl_slice(value, VALUE_BYTES);
}

void kl__gc_horizon_raise(struct kl_engine *e, struct kl_batch *b, uint32_t table, int64_t seq) {
    char key[KL_TABLE_KEY_BYTES], value[VALUE_BYTES];
    struct horizon h = {KL_MAX(seq, kl__gc_horizon(e, table)), kl__gc_swept(e, table)};
    kl_batch_put(b, KL_CF_META, kl_table_key(KL_META_GC_HORIZON, table, key), horizon_value(h, value));
    raise_horizon(e, table, h);
}

enum kl_rc kl__gc_horizon_read(struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl_reader k, v;
    kl_reader_init(&k, kl_slice_from(key, 1));
    kl_reader_init(&v, value);
    uint32_t table = kl_read_be32(&k);
    uint8_t version = kl_read_u8(&v);
    struct horizon h = {.seq = (int64_t)kl_read_le64(&v)};
    h.swept = version == 1 ? h.seq : (int64_t)kl_read_le64(&v);
    if (k.failed || v.failed || version < 1 || version > 2) {
        return kl_fail(err, KL_E_CORRUPT, "a retention record is corrupt");
    }
    raise_horizon(e, table, h);
    return KL_OK;
}

enum kl_rc kl__retention_load(struct kl_engine *e, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->o.store, KL_META_GC_HORIZON, NULL);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        rc = kl__gc_horizon_read(e, kl_iter_key(it), kl_iter_value(it), err);
    }
    return kl_iter_end(it, rc, err);
}

void kl__retention_free(struct kl_engine *e) {
    struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&e->gc_horizons, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&e->gc_horizons);
}

/* ---- commands for the writer threads ---- */

static enum kl_rc apply_step(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct step *st = KL_CONTAINER_OF(c, struct step, wait.cmd);
    (void)w;
    if (st->put_key.len > 0) {
        kl_batch_put(s->batch, KL_CF_META, st->put_key, st->put_value);
    }
    for (size_t i = 0; i < st->n_del; i++) {
        kl_batch_del(s->batch, KL_CF_ROW, kl_key_view(&st->del[i]));
    }
    return KL_OK;
}

static enum kl_rc run_step(struct kl_engine *e, uint16_t shard, struct step *st, struct kl_err *err) {
    kl__awaited_init(&st->wait, e, shard, apply_step);
    return kl__awaited_end(&st->wait, kl__cmd_post(&st->wait.cmd), err);
}

/* ---- the sweep ---- */

struct table_sweep {
    struct kl_engine *engine;
    uint32_t table;
    int64_t after, upto;
};

/* Removes a partition's tombstones with after < _seq <= upto, in commands of up to KEYS_PER_COMMAND keys. */
static enum kl_rc sweep_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct table_sweep *t = ctx;
    struct kl_key part, start;
    struct kl_key *keys = kl_xmalloc(KEYS_PER_COMMAND * sizeof(*keys));
    enum kl_rc rc = KL_OK;
    size_t n = 0;
    kl_key_partition(&part, scope, t->table);
    kl_key_row(&start, scope, t->table, t->after + 1);
    struct kl_iter_options o = {.cf = KL_CF_ROW, .prefix = kl_key_view(&part), .snap = NULL};
    struct kl_iter *it = kl_iter_new(t->engine->o.store, &o);
    for (kl_iter_seek(it, kl_key_view(&start)); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_row_head head;
        int64_t seq = kl_key_row_seq(kl_iter_key(it));
        if (seq > t->upto || t->engine->stopping) {
            break;
        }
        if (kl_row_head(kl_iter_value(it), seq, &head) == KL_OK && head.tombstone) {
            kl_key_row(&keys[n++], scope, t->table, seq);
        }
        if (n == KEYS_PER_COMMAND) {
            struct step st = {.del = keys, .n_del = n};
            rc = run_step(t->engine, scope->shard, &st, err);
            n = 0;
        }
    }
    rc = kl_iter_end(it, rc, err);
    if (rc == KL_OK && n > 0) {
        struct step st = {.del = keys, .n_del = n};
        rc = run_step(t->engine, scope->shard, &st, err);
    }
    free(keys);
    return rc;
}

static enum kl_rc sweep_table(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    int64_t upto = kl_snowflake_floor(kl_clock_wall_ms() - kl_table_retention_ms(t));
    struct table_sweep s = {e, t->id, kl__gc_swept(e, t->id), upto};
    if (upto <= s.after) {
        return KL_OK;
    }
    char key[KL_TABLE_KEY_BYTES], value[VALUE_BYTES];
    struct horizon h = {KL_MAX(upto, kl__gc_horizon(e, t->id)), upto};
    struct step raise = {.put_key = kl_table_key(KL_META_GC_HORIZON, t->id, key), .put_value = horizon_value(h, value)};
    KL_TRY(run_step(e, KL_SHARD_META, &raise, err));
    raise_horizon(e, t->id, h);
    return kl__each_partition_in(e, KL_CF_ROW, t->id, sweep_partition, &s, err);
}

void kl__retention_sweep(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->o.catalog);
    struct kl_err err;
    enum kl_rc rc = KL_OK;
    kl_err_clear(&err);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat) && !e->stopping; i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_is_stored(t)) {
            rc = sweep_table(e, t, &err);
        }
    }
    if (rc != KL_OK) {
        kl_log_error(TARGET, "could not remove old tombstones: %s", err.msg);
    }
    kl_cat_release(cat);
}

/* Removes tombstones whose retention period has passed. Runs on the background thread.
 *
 * Each table has a garbage-collection horizon: a _seq at or below which tombstones may have been removed. It is stored
 * together with the _seq up to which its tombstones have expired:
 *
 *   key     KL_META_GC_HORIZON u8 | table id u32 be | 0 u8 if a Raft group other than 0 wrote it for itself
 *   value   version u8 (2) | horizon i64 le | swept i64 le       version 1 has one number for both
 *
 * Both values are raised to the current time minus the retention period, and committed. Only then does the due list
 * remove a partition's tombstones below them. A subscriber that resumes from below the horizon therefore always
 * gets a full snapshot, even if the clock has changed. The horizon of a restored table is the time of the restore,
 * although its tombstones are kept for their full retention period. */
#include "storage/archive/archive.h"
#include "storage/scan/scan.h"
#include "storage/writer/due/shared.h"
#include "storage/writer/ranges.h"
#include "storage/writer/scrubs.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/rows.h"

#include <stdlib.h>

#define TARGET "retention"
#define TOMBSTONES_PER_ITEM 500
#define ITEMS_PER_COMMIT 256
#define KEY_BYTES (KL_TABLE_KEY_BYTES + 1)
#define VALUE_BYTES 17

struct horizon {
    /* garbage-collection horizon, and the _seq up to which tombstones have been swept; swept <= seq */
    int64_t seq, swept;
};
static struct kl_slice map_key(const uint32_t *table) { return kl_slice(table, sizeof(*table)); }

static struct horizon find_horizon(struct kl_engine *e, uint32_t table) {
    pthread_mutex_lock(&e->archive.gc_horizons_lock);
    const struct horizon *h = kl_map_get(&e->archive.gc_horizons, map_key(&table));
    struct horizon found = h != NULL ? *h : (struct horizon){0};
    pthread_mutex_unlock(&e->archive.gc_horizons_lock);
    return found;
}

int64_t kl__gc_horizon(struct kl_engine *e, uint32_t table) { return find_horizon(e, table).seq; }
int64_t kl__gc_swept(struct kl_engine *e, uint32_t table) { return find_horizon(e, table).swept; }

int64_t kl_engine_gc_horizon(struct kl_engine *e, struct kl_table *t, struct kl_slice user) {
    if (t->type == KL_TABLE_STREAM) {
        struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
        return kl__stream_gc_horizon(kl__shard(e, scope.shard)->streams, t->id, scope.user);
    }
    /* The stored horizon follows the clock only periodically. */
    const int64_t stored = kl__gc_horizon(e, t->id), expired = kl__expired_seq(t);
    return KL_MAX(stored, expired);
}

static void raise_horizon(struct kl_engine *e, uint32_t table, struct horizon to) {
    pthread_mutex_lock(&e->archive.gc_horizons_lock);
    struct horizon *h = kl_map_get(&e->archive.gc_horizons, map_key(&table));
    if (h == NULL) {
        h = kl_xcalloc(1, sizeof(*h));
        kl_map_put(&e->archive.gc_horizons, map_key(&table), h);
    }
    h->seq = KL_MAX(h->seq, to.seq);
    h->swept = KL_MAX(h->swept, to.swept);
    pthread_mutex_unlock(&e->archive.gc_horizons_lock);
}

static struct kl_slice horizon_value(struct horizon h, char value[VALUE_BYTES]) {
    value[0] = 2;
    memcpy(value + 1, &h.seq, 8);
    memcpy(value + 9, &h.swept, 8);
    return kl_slice(value, VALUE_BYTES);
}

static struct kl_slice horizon_key(const struct kl_engine *e, uint32_t table, char key[KEY_BYTES]) {
    kl_table_key(KL_META_GC_HORIZON, table, key);
    key[KL_TABLE_KEY_BYTES] = 0;
    return kl_slice(key, kl__owns_global_data(e) ? KL_TABLE_KEY_BYTES : KEY_BYTES);
}

void kl__gc_horizon_raise(struct kl_engine *e, struct kl_batch *b, uint32_t table, int64_t seq) {
    char key[KEY_BYTES], value[VALUE_BYTES];
    struct horizon h = {KL_MAX(seq, kl__gc_horizon(e, table)), kl__gc_swept(e, table)};
    kl_batch_put(b, KL_CF_META, horizon_key(e, table, key), horizon_value(h, value));
    raise_horizon(e, table, h);
}

enum kl_rc kl__gc_horizon_read(struct kl_engine *e, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl_reader k, v;
    kl_reader_init(&k, kl_slice_from(key, 1));
    kl_reader_init(&v, value);
    uint32_t table = kl_read_be32(&k);
    if (key.len == KEY_BYTES && kl_read_u8(&k) != 0) {
        return KL_OK; /* a record of writer/cursors.h */
    }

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
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_GC_HORIZON, NULL);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        rc = kl__gc_horizon_read(e, kl_iter_key(it), kl_iter_value(it), err);
    }
    return kl_iter_end(it, rc, err);
}

void kl__retention_free(struct kl_engine *e) {
    struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&e->archive.gc_horizons, &it)) != NULL;) {
        free(en->value);
    }
    kl_map_deinit(&e->archive.gc_horizons);
}

/* ---- removing tombstones ---- */

static enum kl_rc advance_table(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    int64_t upto = kl__expired_seq(t);
    if (upto <= kl__gc_swept(e, t->id)) {
        return KL_OK;
    }

    /* Commit first: the in-memory value allows tombstones to be removed, so a crash must not be able to undo it. */
    char key[KEY_BYTES], value[VALUE_BYTES];
    struct horizon h = {KL_MAX(upto, kl__gc_horizon(e, t->id)), upto};
    kl_auto_batch *batch = kl_batch_new(e->options.store);
    kl_batch_put(batch, KL_CF_META, horizon_key(e, t->id, key), horizon_value(h, value));
    KL_TRY(kl__commit_batch(e, KL_SHARD_META, batch, err));
    raise_horizon(e, t->id, h);
    return KL_OK;
}

enum kl_rc kl__retention_cover(struct kl_engine *e, const struct kl_table *t, int64_t seq, struct kl_err *err) {
    if (seq > kl__gc_swept(e, t->id)) {
        KL_TRY(advance_table(e, t, err));
    }
    return seq > kl__gc_swept(e, t->id) ? kl_fail(err, KL_E_AGAIN, "the clock was set back") : KL_OK;
}

static int64_t expiry_s(const struct kl_table *t, int64_t seq) {
    return kl__tombstone_expiry_s(t, kl_snowflake_ms(seq));
}

static bool is_tombstone(struct kl_slice key, struct kl_slice row) {
    struct kl_row_head head;
    return kl_row_head(row, kl_key_row_seq(key), &head) == KL_OK && head.tombstone;
}

static void schedule_tombstone(const struct kl__due_record *record, struct kl__due_key *key) {
    if (is_tombstone(record->key, record->value)) {
        const struct kl_table *t = kl_cat_table_by_id(record->cat, record->id);
        key->at_s = t != NULL ? expiry_s(t, kl_key_row_seq(record->key)) : record->now_s;
    }
}

/* An item of the task. Only the used part of `seqs` is copied. */
struct tombstones {
    int64_t scrub_s;                   /* time of the scrub that removes them from the files */
    int64_t seqs[TOMBSTONES_PER_ITEM]; /* in ascending order */
};

static enum kl_rc delete_tombstones(
    struct kl__due_work *work, struct kl_slice item, struct kl__writer *w, struct kl__shard *s, struct kl_err *err) {
    struct tombstones x;
    struct kl_key key;
    memcpy(&x, item.ptr, item.len);
    for (size_t i = 0; i < (item.len - sizeof(x.scrub_s)) / sizeof(*x.seqs); i++) {
        kl_key_row(&key, &work->scope, work->key.id, x.seqs[i]);
        kl_batch_del(s->batch, KL_CF_ROW, kl_key_view(&key));
    }
    const struct kl__due_key scrub = kl__scrub_due_key(s->id, x.scrub_s);
    kl__due_put(w->engine, &scrub);
    return KL_OK;
}

static enum kl_rc defer_tombstones(struct kl__due_work *work, struct tombstones *x, size_t n, struct kl_err *err) {
    const struct kl_table *t = work->table;
    KL_TRY(kl__retention_cover(work->engine, t, x->seqs[n - 1], err));
    x->scrub_s = kl__scrub_time_s(t, (kl_snowflake_ms(x->seqs[0]) + kl_table_retention_ms(t)) / 1000);
    return kl__due_defer(work, kl_slice(x, sizeof(x->scrub_s) + n * sizeof(*x->seqs)), err);
}

/* Removes a partition's expired tombstones. */
static enum kl_rc remove_tombstones(struct kl__due_work *work, struct kl_err *err) {
    const struct kl_table *t = work->table;
    int64_t upto = kl__expired_seq(t);
    struct tombstones x;
    size_t n = 0;

    struct kl_iter *it = kl__due_seek(work, 0, t->id);
    for (; kl_iter_valid(it) && !work->engine->stopping; kl_iter_next(it)) {
        int64_t seq = kl_key_row_seq(kl_iter_key(it));
        if (!is_tombstone(kl_iter_key(it), kl_iter_value(it))) {
            continue;
        }
        if (seq > upto) {
            work->next_s = expiry_s(t, seq);
            break;
        }
        x.seqs[n++] = seq;
        if (n == TOMBSTONES_PER_ITEM) {
            KL_TRY(defer_tombstones(work, &x, n, err));
            n = 0;
        }
    }
    KL_TRY(kl_iter_status(it, err));
    return n > 0 ? defer_tombstones(work, &x, n, err) : KL_OK;
}

const struct kl__due_task kl__tombstones_task = {.action = "remove old tombstones",
    .cf = KL_CF_ROW,
    .schedule = schedule_tombstone,
    .needs_table = true,
    .run = remove_tombstones,
    .apply_item = delete_tombstones,
    .items_per_commit = ITEMS_PER_COMMIT};

void kl__retention_advance(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_err err;
    enum kl_rc rc = KL_OK;
    kl_err_clear(&err);
    for (size_t i = 0; rc == KL_OK && i < kl_cat_n_tables(cat) && !e->stopping; i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (kl_table_is_stored(t) && (t->type == KL_TABLE_USER || kl__owns_global_data(e))) {
            rc = advance_table(e, t, &err);
        }
    }
    if (rc != KL_OK) {
        kl_log_error(TARGET, "could not advance the retention horizon: %s", err.msg);
    }
    kl_cat_release(cat);
}

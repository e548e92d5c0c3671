/* Resumable work on all partitions; see walk.h. */
#include "storage/writer/walk.h"
#include "catalog/sequence.h"
#include "kv/advance.h"
#include "kv/key.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/shard_map.h"

#include <endian.h>

#define STEP_OPERATIONS 4096
#define STEP_BYTES ((size_t)1 << 20)
#define STEP_VISITS 8192 /* maximum number of callbacks and seeks in a step */
#define LARGE_STEP_VISITS ((size_t)1 << 20)
#define UNSAVED_STEPS_MAX 64 /* the position is saved after this many steps without work */
/* A smaller partition is deleted key by key, because RocksDB sorts all range deletions of a memtable again for the
 * first reader after each new one. */
#define RANGE_KEYS 4096
#define RANGE_BYTES ((uint64_t)4 << 20)
constexpr uint16_t ALL_SHARDS = UINT16_MAX; /* the shard of a commit that spans them */

/* ---- the position ---- */

static struct kl_slice position_key(enum kl__walk_kind kind, uint64_t number, struct kl_key *out) {
    const char prefix[] = {KL_META_WALK, (char)kind};
    out->len = 0;
    kl_key_append(out, kl_slice(prefix, sizeof(prefix)));
    kl_key_append_be64(out, number);
    return kl_key_view(out);
}

void kl__walk_forget(struct kl_batch *batch, enum kl__walk_kind kind, uint64_t number) {
    struct kl_key key;
    kl_batch_del(batch, KL_CF_META, position_key(kind, number, &key));
}

/* Moves to the saved position, or to the start if there is no valid one. */
static enum kl_rc load_position(struct kl__walk *walk, struct kl_err *err) {
    struct kl_key key;
    struct kl_pinned record;
    struct kl_reader r;
    walk->phase = walk->cursor.len = 0;
    walk->shard = KL_SHARD_SHARED;
    walk->search = (struct kl_partitions_search){0};
    enum kl_rc rc = kl_kv_get(
        walk->engine->options.store, NULL, KL_CF_META, position_key(walk->kind, walk->number, &key), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    walk->is_saved = true;
    kl_reader_init(&r, record.value);
    uint8_t phase = kl_read_u8(&r);
    uint16_t shard = kl_read_be16(&r);
    if (!r.failed && phase <= walk->n_phases && shard >= KL_SHARD_SHARED && shard < walk->engine->n_shards &&
        record.value.len <= sizeof(key.data)) {
        walk->phase = phase;
        walk->shard = shard;
        kl_key_append(&walk->cursor, kl_slice(r.ptr, (size_t)(r.end - r.ptr)));
    }
    kl_pinned_release(&record);
    return KL_OK;
}

/* Adds the position to the batch. Only a row's key is saved entirely, because other keys contain column values, which
 * must not outlive the erasure of their user. */
static void save_position(struct kl__walk *walk) {
    const char head[] = {(char)walk->phase, (char)(walk->shard >> 8), (char)walk->shard};
    struct kl_key key, value = {0};
    struct kl_slice cursor = kl_key_view(&walk->cursor), rest;
    struct kl_scope scope;
    uint32_t id;
    kl_key_append(&value, kl_slice(head, sizeof(head)));
    if (kl_key_parse(cursor, &scope, &id, &rest) == KL_OK) {
        size_t seq_bytes = walk->phases[walk->phase].cf == KL_CF_ROW ? sizeof(int64_t) : 0;
        kl_key_append(&value, kl_slice_head(cursor, cursor.len - rest.len + seq_bytes));
    }
    kl_batch_put(walk->batch, KL_CF_META, position_key(walk->kind, walk->number, &key), kl_key_view(&value));
    walk->is_saved = true;
    walk->unsaved_steps = 0;
}

double kl__walk_progress(const struct kl__walk *walk) {
    return ((double)walk->phase + (double)walk->shard / walk->engine->n_shards) / (double)walk->n_phases;
}

/* ---- commits ---- */

struct command {
    struct kl__awaited awaited;
    struct kl__walk *walk;
};

static enum kl_rc apply_work(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    struct kl__walk *walk = KL_CONTAINER_OF(c, struct command, awaited.cmd)->walk;
    if (walk->apply != NULL) {
        KL_TRY(walk->apply(walk, w, s, &c->err));
    }
    kl_batch_append(s->batch, walk->batch, NULL);
    return KL_OK;
}

static bool has_work(const struct kl__walk *walk) {
    return walk->items.len > 0 || walk->items.failed || kl_batch_count(walk->batch) > 0;
}

bool kl__walk_fills_commit(const struct kl__walk *walk) {
    return walk->n_operations + kl_batch_count(walk->batch) >= STEP_OPERATIONS ||
           walk->items.len + kl_batch_bytes(walk->batch) >= STEP_BYTES;
}

static bool is_full(const struct kl__walk *walk) {
    return walk->large_commit_bytes > 0 ? walk->items.len >= walk->large_commit_bytes : kl__walk_fills_commit(walk);
}

/* A large commit would otherwise end with its shard, which has only a small part of the users. */
static bool spans_shards(const struct kl__walk *walk) {
    return walk->large_commit_bytes > 0 && walk->shard >= KL_SHARD_USER0 && !kl__is_sharded(walk->engine);
}

/* Commits and clears the collected work, if there is any. */
static enum kl_rc commit_work(struct kl__walk *walk, uint16_t shard, struct kl_err *err) {
    struct command c = {.walk = walk};
    if (!has_work(walk)) {
        return KL_OK;
    }
    KL_TRY_ALLOC(!walk->items.failed, err);
    if (walk->prepare != NULL) {
        KL_TRY(walk->prepare(walk, err));
    }
    KL_TRY(kl_fault_check("walk.commit", err));
    kl__awaited_init(&c.awaited, walk->engine, shard == ALL_SHARDS ? KL_SHARD_META : shard, apply_work);
    if (shard == ALL_SHARDS) {
        kl__cmd_post_alone(&c.awaited.cmd);
    } else {
        kl__cmd_post_always(&c.awaited.cmd);
    }
    KL_TRY(kl__awaited_end(&c.awaited, KL_OK, err));
    kl_batch_clear(walk->batch);
    kl_buf_clear(&walk->items);
    walk->n_operations = 0;
    return KL_OK;
}

static enum kl_rc check_stop(const struct kl__walk *walk, struct kl_err *err) {
    return walk->until != NULL ? kl_deadline_check(walk->until, err) : KL_OK;
}

enum kl_rc kl__walk_commit_if_full(struct kl__walk *walk, struct kl_err *err) {
    if (!is_full(walk)) {
        return KL_OK;
    }
    KL_TRY(check_stop(walk, err));
    walk->has_committed = true;
    return commit_work(walk, spans_shards(walk) ? ALL_SHARDS : walk->shard, err);
}

/* ---- reading ---- */

static bool is_in_partition(const struct kl__walk *walk) {
    return kl_iter_valid(walk->it) && kl_slice_starts_with(kl_iter_key(walk->it), kl_key_view(&walk->prefix));
}

void kl__walk_delete_partition(struct kl__walk *walk) {
    enum kl_cf cf = walk->phases[walk->phase].cf;
    uint64_t bytes = 0;
    kl_batch_save_point(walk->batch);
    for (size_t n = 1; is_in_partition(walk); kl_iter_next(walk->it), n++) {
        if (n == RANGE_KEYS || bytes >= RANGE_BYTES) {
            struct kl_key end = walk->prefix;
            kl_key_next_prefix(&end);
            kl_batch_rollback(walk->batch);
            kl_batch_del_range(walk->batch, cf, kl_key_view(&walk->prefix), kl_key_view(&end));
            walk->n_operations += STEP_OPERATIONS / 64; /* limits the keys that one step reads */
            return;
        }
        kl_batch_del(walk->batch, cf, kl_iter_key(walk->it));
        bytes += kl_iter_value(walk->it).len;
    }
    kl_batch_release_save_point(walk->batch);
}

/* Moves toward the next keys of the phase. Returns KL_OK if the iterator is on one, and sets walk->scope and
 * walk->prefix. Otherwise it returns what kl_partitions_step does. */
static enum kl_rc enter_partition(
    struct kl__walk *walk, const struct kl__walk_phase *phase, struct kl_partitions *p, struct kl_err *err) {
    struct kl_slice rest;
    uint32_t id;
    KL_TRY(kl_partitions_step(p, err));
    walk->prefix.len = 0;
    kl_key_append(&walk->prefix, kl_key_view(&p->prefix));
    kl_key_append(&walk->prefix, phase->suffix);
    kl_iter_advance(walk->it, kl_key_view(&walk->prefix));
    if (!is_in_partition(walk)) {
        kl_partitions_leave(p);
        return KL_E_NOT_FOUND;
    }
    return kl_key_parse(kl_key_view(&walk->prefix), &walk->scope, &id, &rest);
}

/* Visits keys from the cursor on until the step is full, and moves the cursor. It is empty at the iterator's end. */
static enum kl_rc visit_keys(
    struct kl__walk *walk, const struct kl__walk_phase *phase, struct kl_partitions *p, struct kl_err *err) {
    enum kl_rc rc = KL_E_NOT_FOUND; /* of the last attempt to enter a partition */
    size_t max_visits = walk->large_commit_bytes > 0 ? LARGE_STEP_VISITS : STEP_VISITS;
    for (size_t n = 0; n < max_visits && !is_full(walk) && !walk->has_committed && rc != KL_E_END; n++) {
        walk->is_first_key = rc != KL_OK || !is_in_partition(walk);
        if (walk->is_first_key) {
            rc = enter_partition(walk, phase, p, err);
        }
        if (rc != KL_OK) {
            KL_TRY(rc == KL_E_END ? KL_OK : kl_ignore_missing(rc));
        } else if (phase->visit_key != NULL) {
            KL_TRY(phase->visit_key(walk, err));
            kl_iter_next(walk->it);
        } else {
            KL_TRY(phase->visit_partition(walk, err));
            kl_partitions_leave(p);
        }
    }
    walk->cursor.len = 0;
    if (rc != KL_E_END && kl_iter_valid(walk->it)) {
        kl_key_append(&walk->cursor, kl_slice_head(kl_iter_key(walk->it), sizeof(walk->cursor.data)));
    }
    return KL_OK;
}

static bool has_visitor(const struct kl__walk_phase *p) { return p->visit_key != NULL || p->visit_partition != NULL; }

static uint16_t shard_of(struct kl_slice key) {
    struct kl_reader r;
    kl_reader_init(&r, key);
    return kl_read_be16(&r);
}

static void narrow_to_shards(struct kl_iter *it, uint16_t first, uint16_t last) {
    const uint16_t from = htobe16(first), to = htobe16(last + 1);
    kl_iter_narrow(it, kl_slice(&from, sizeof(from)), kl_slice(&to, sizeof(to)));
}

/* Collects the work of one step. */
static enum kl_rc read_step(struct kl__walk *walk, const struct kl__walk_phase *phase, struct kl_err *err) {
    struct kl_kv *store = walk->engine->options.store;
    const uint16_t last = spans_shards(walk) ? (uint16_t)(walk->engine->n_shards - 1) : walk->shard;
    if (!has_visitor(phase)) {
        walk->cursor.len = 0;
        return KL_OK;
    }
    walk->snap = walk->fixed_snap != NULL ? walk->fixed_snap : kl_snapshot_take(store);
    walk->it = kl_iter_new(store,
        &(struct kl_iter_options){.cf = phase->cf, .snap = walk->snap, .reads_once = walk->large_commit_bytes > 0});
    narrow_to_shards(walk->it, walk->shard, last);
    kl_iter_seek(walk->it, kl_key_view(&walk->cursor));
    struct kl_partitions p = {.it = walk->it, .ids = &phase->id, .n_ids = 1, .search = walk->search};
    enum kl_rc rc = kl_iter_end(walk->it, visit_keys(walk, phase, &p, err), err);
    walk->search = p.search;
    walk->shard = walk->cursor.len > 0 ? shard_of(kl_key_view(&walk->cursor)) : last;
    if (walk->fixed_snap == NULL) {
        kl_snapshot_release(store, walk->snap);
    }
    walk->unsaved_steps += walk->cursor.len > 0;
    return rc;
}

bool kl__has_only_shared_keys(const struct kl_table *t) {
    return t != NULL && kl_table_is_shared(t) && !kl_table_is_sequence(t); /* a sequence can change its type */
}

bool kl__is_shared_table_id(struct kl_engine *e, uint32_t id) {
    if (id >= KL_IDEMPOTENCY_ID) { /* the first pseudo table */
        return false;
    }
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    return kl__has_only_shared_keys(kl_cat_table_by_id(cat, id));
}

void kl__seek_shards(struct kl_iter *it, uint16_t first, uint16_t last) {
    narrow_to_shards(it, first, last);
    kl_iter_seek_first(it);
}

/* Moves to the next shard that has keys in the phase's column family, or else to the next phase. Skipping a shard that
 * is empty now is the same as reading it now. */
static enum kl_rc leave_shard(struct kl__walk *walk, struct kl_err *err) {
    const struct kl__walk_phase *phase = &walk->phases[walk->phase];
    const uint16_t last = (uint16_t)(walk->engine->n_shards - 1);
    if (!walk->is_shared && has_visitor(phase) && walk->search.state != KL_PARTITIONS_NONE && walk->shard < last) {
        const struct kl_iter_options options = {.cf = phase->cf, .snap = walk->fixed_snap};
        kl_auto_iter *it = kl_iter_new(walk->engine->options.store, &options);
        kl__seek_shards(it, walk->shard + 1, last);
        if (kl_iter_valid(it)) {
            walk->shard = KL_MAX(shard_of(kl_iter_key(it)), walk->shard + 1);
            return KL_OK;
        }
        KL_TRY(kl_iter_status(it, err));
    }
    walk->shard = KL_SHARD_SHARED;
    if (++walk->phase == walk->n_phases || phase[1].cf != phase->cf || phase[1].id != phase->id) {
        walk->search = (struct kl_partitions_search){0};
    }
    return KL_OK;
}

/* Reads and commits one step, or deletes the position after the last one. */
static enum kl_rc run_step(struct kl__walk *walk, struct kl_err *err) {
    KL_TRY(check_stop(walk, err));
    if (walk->shard == 0) {
        KL_TRY(load_position(walk, err));
    }
    bool is_owned = kl__owns_shard(walk->engine, walk->shard);
    uint16_t shard = is_owned ? walk->shard : KL_SHARD_META;
    if (walk->phase == walk->n_phases) {
        if (walk->is_saved) {
            KL_TRY(kl_fault_check("walk.finish", err));
            kl__walk_forget(walk->batch, walk->kind, walk->number);
        }
        KL_TRY(commit_work(walk, shard, err));
        return KL_E_END;
    }

    shard = spans_shards(walk) ? ALL_SHARDS : shard;
    if (is_owned) {
        KL_TRY(read_step(walk, &walk->phases[walk->phase], err));
    } else {
        walk->cursor.len = 0;
    }
    if (walk->cursor.len == 0) {
        KL_TRY(leave_shard(walk, err));
    }
    if (walk->kind != KL__WALK_UNSAVED && (has_work(walk) || walk->unsaved_steps >= UNSAVED_STEPS_MAX)) {
        save_position(walk);
    }
    return commit_work(walk, shard, err);
}

enum kl_rc kl__walk_step(struct kl__walk *walk, struct kl_err *err) {
    walk->batch = kl_batch_new(walk->engine->options.store);
    walk->items = (struct kl_buf){0};
    walk->n_operations = 0;
    walk->has_committed = false;
    enum kl_rc rc = run_step(walk, err);
    kl_batch_free(walk->batch);
    kl_buf_deinit(&walk->items);
    if (rc != KL_OK) {
        walk->shard = 0;
    }
    return rc;
}

enum kl_rc kl__walk_run(struct kl__walk *walk, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK) {
        rc = walk->step != NULL ? walk->step(walk, err) : kl__walk_step(walk, err);
    }
    return rc == KL_E_END ? KL_OK : rc;
}

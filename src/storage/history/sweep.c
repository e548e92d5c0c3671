/* Removes history: expired changes, the history of dropped tables, and an erased user's data in the shared scope. Runs
 * on threads that may block. It reads at a snapshot and commits through the writer threads, so followers receive the
 * deletions through the log.
 *
 * Change records and each table's entries are removed from the oldest up to the first that must be retained. An agent's
 * change to a table with a shorter HISTORY therefore also retains the later entries, for at most its 7 days. */
#include "catalog/redaction.h"
#include "kv/advance.h"
#include "kv/key.h"
#include "storage/history/internal.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due/shared.h"
#include "storage/writer/ranges.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>

#define TARGET "history"
/* delete up to this many keys individually, because each range deletion slows reads until it is compacted */
#define SINGLE_KEYS 64
#define STEP_MAX_S 600 /* longest time for which expired history waits to be removed with later history */
#define OPS_AT_ONCE 1000
#define BYTES_AT_ONCE ((size_t)1 << 20)
#define ARENA_BYTES ((size_t)256 << 20)

enum { ENTRIES, RECORDS }; /* the slots of the due list's iterators */

struct sweep {
    struct kl_engine *engine;
    const _Atomic bool *stop;
    struct kl_batch *batch; /* operations that are not committed yet */
    uint16_t shard;         /* the shard to which the keys in `batch` belong */
    struct kl_arena arena;
    int64_t now_us;
    int64_t table_next_s;      /* time at which more of the current table's entries may expire */
    struct kl__due_work *work; /* set while expired history is being removed */
};

static void sweep_init(struct sweep *s, struct kl_engine *e, const _Atomic bool *stop) {
    *s = (struct sweep){.engine = e,
        .stop = stop,
        .batch = kl_batch_new(e->options.store),
        .shard = KL_SHARD_SHARED,
        .now_us = kl_clock_wall_us()};
    kl_arena_init(&s->arena, ARENA_BYTES);
}

static enum kl_rc commit_batch(struct sweep *s, struct kl_err *err) {
    return kl__commit_batch(s->engine, s->shard, s->batch, err);
}

/* Prepares the batch for a group of operations on `shard` that must be committed together. Commits the batch first if
 * it is full or belongs to another shard. Fails if the sweep was stopped. */
static enum kl_rc prepare_batch(struct sweep *s, uint16_t shard, struct kl_err *err) {
    bool is_full = kl_batch_count(s->batch) >= OPS_AT_ONCE || kl_batch_bytes(s->batch) >= BYTES_AT_ONCE;
    if (*s->stop) {
        return kl_deadline_fail(KL_E_CANCELLED, err);
    }
    if (is_full || shard != s->shard) {
        KL_TRY(commit_batch(s, err));
    }
    s->shard = shard;
    return KL_OK;
}

static enum kl_rc sweep_end(struct sweep *s, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_OK) {
        rc = commit_batch(s, err);
    }
    kl_batch_free(s->batch);
    kl_arena_deinit(&s->arena);
    return rc;
}

/* ---- ranges ---- */

static bool is_below(struct kl_iter *it, const struct kl_key *to) {
    return kl_iter_valid(it) && kl_slice_cmp(kl_iter_key(it), kl_key_view(to)) < 0;
}

/* Deletes the keys from the iterator's position up to `to`, and leaves the iterator at the first key after them. */
static enum kl_rc remove_until(struct sweep *s, struct kl_iter *it, const struct kl_key *to, struct kl_err *err) {
    for (size_t n = 0; n < SINGLE_KEYS && is_below(it, to); kl_iter_next(it), n++) {
        kl_batch_del(s->batch, KL_CF_DEAD, kl_iter_key(it));
    }
    if (is_below(it, to)) {
        kl_batch_del_range(s->batch, KL_CF_DEAD, kl_iter_key(it), kl_key_view(to));
        kl_iter_seek(it, kl_key_view(to));
    }
    return kl_iter_status(it, err);
}

/* Deletes the keys in [from, to), and leaves the iterator at the first key after that range. */
static enum kl_rc remove_keys(
    struct sweep *s, struct kl_iter *it, const struct kl_key *from, const struct kl_key *to, struct kl_err *err) {
    kl_iter_seek(it, kl_key_view(from));
    return remove_until(s, it, to, err);
}

static struct kl_iter *entries_iter(struct kl_engine *e, const struct kl_key *prefix, struct kl_snapshot *snap) {
    return kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(prefix), .snap = snap});
}

/* ---- expired history ---- */

static int64_t expiry_s(int64_t at_ms, int64_t keep_us) {
    return kl__due_round(at_ms + keep_us / 1000, KL_MIN(keep_us / KL_US_PER_SEC / 10, (int64_t)STEP_MAX_S));
}

struct raising {
    struct kl__awaited awaited;
    uint32_t table;
    int64_t start_us;
};

static enum kl_rc apply_raise(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    const struct raising *r = KL_CONTAINER_OF(c, struct raising, awaited.cmd);
    struct kl_key key;
    int64_t start_us;
    kl__start_key(&key, r->table);
    enum kl_rc rc = kl_batch_get(shard->batch, KL_CF_DEAD, kl_key_view(&key), &w->value, &c->err);
    if (rc == KL_OK) {
        rc = kl__history_start_decode(kl_buf_view(&w->value), &start_us, &c->err);
    }
    if (rc == KL_OK && start_us < r->start_us) {
        kl__history_put_start(shard->batch, r->table, r->start_us);
    }
    return kl_ignore_missing(rc);
}

/* Advances the start of the table's history to its retention limit, so that queries reject earlier timestamps. Call
 * before deleting entries. Commits at most once per table and second, because s->now_us is rounded. */
static enum kl_rc raise_start(struct sweep *s, const struct kl_table *t, struct kl_err *err) {
    struct raising r = {.table = t->id, .start_us = s->now_us - kl__history_keep_us(t, false)};
    int64_t start_us;
    enum kl_rc rc = kl__history_start(s->engine, NULL, t->id, &start_us, err);
    if (rc != KL_OK || start_us >= r.start_us || !kl__owns_global_data(s->engine)) {
        return kl_ignore_missing(rc);
    }
    kl__awaited_init(&r.awaited, s->engine, KL_SHARD_META, apply_raise);
    return kl__awaited_end(&r.awaited, kl__cmd_post(&r.awaited.cmd), err);
}

void kl__history_raise_starts(struct kl_engine *e) {
    if (!kl__has_other_groups(e) || !kl__owns_global_data(e)) {
        return;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_tables(cat) && !e->stopping; i++) {
        struct sweep s = {.engine = e, .now_us = kl_clock_wall_us()};
        s.now_us -= s.now_us % (STEP_MAX_S * KL_US_PER_SEC);                 /* limits the number of commits */
        (void)raise_start(&s, kl_cat_table_at(cat, i), &(struct kl_err){0}); /* the next call tries again */
    }
    kl_cat_release(cat);
}

static bool has_table(const struct kl__change_record *c, uint32_t table) {
    size_t i = 0;
    while (i < c->n_tables && c->tables[i].id != table) {
        i++;
    }
    return i < c->n_tables;
}

/* Sets *ret_id to the id of the change record at the iterator or, if that is an undo marker, of the next one. Returns
 * KL_E_NOT_FOUND at the end. */
static enum kl_rc current_record(struct kl__history_reader *h, int64_t *ret_id, struct kl_err *err) {
    for (; kl_iter_valid(h->records); kl_iter_next(h->records)) {
        if (kl__is_record_key(kl_iter_key(h->records), &h->scope)) {
            *ret_id = kl_key_row_seq(kl_iter_key(h->records));
            return KL_OK;
        }
    }
    KL_TRY(kl_iter_status(h->records, err));
    return KL_E_NOT_FOUND;
}

/* Works like kl__record_before for seq + 1, but needs no backward seek if the oldest record contains `seq`. */
static enum kl_rc find_record(
    struct sweep *s, struct kl__history_reader *h, int64_t seq, int64_t *ret_id, struct kl_err *err) {
    struct kl__change_record c;
    h->records = kl__due_seek(s->work, RECORDS, KL_CHANGES_ID);
    KL_TRY(current_record(h, ret_id, err));
    KL_TRY(kl__record_decode(kl_iter_value(h->records), *ret_id, NULL, &c, err));
    return c.id <= seq && seq <= c.last_seq ? KL_OK : kl__record_before(h, seq + 1, ret_id, err);
}

/* Sets *ret_upto to the highest _seq up to which the table's entries have expired, or to 0 if none have. `first` is the
 * _seq of the table's oldest entry. */
static enum kl_rc find_expired(struct sweep *s, struct kl__history_reader *h, const struct kl_table *t, int64_t first,
    int64_t *ret_upto, struct kl_err *err) {
    struct kl__change_record c;
    int64_t id, start_us;
    /* Only group 0 can advance the start of the history, so the other groups retain what follows it. */
    bool obeys_start =
        !kl__owns_global_data(s->engine) && kl__history_start(s->engine, NULL, t->id, &start_us, err) == KL_OK;
    enum kl_rc rc = find_record(s, h, first, &id, err);
    /* Treat a history entry without a change record as expired. This happens if an erasure rewrote the entry while the
     * sweep was removing the record. */
    *ret_upto = rc == KL_E_NOT_FOUND ? first : 0;
    for (; rc == KL_OK; kl_iter_next(h->records), rc = current_record(h, &id, err)) {
        kl_arena_reset(&s->arena);
        KL_TRY(kl__record_decode(kl_iter_value(h->records), id, &s->arena, &c, err));
        bool has_entries = has_table(&c, t->id);
        int64_t keep_us = kl__history_keep_us(t, has_entries && c.covers_all_tables);
        if (c.at_us > s->now_us - keep_us) {
            s->table_next_s = expiry_s(c.at_us / 1000, keep_us);
            break;
        }
        if (obeys_start && c.at_us > start_us) {
            break;
        }
        *ret_upto = has_entries ? c.last_seq : *ret_upto;
    }
    return kl_ignore_missing(rc);
}

/* Returns KL_OK if a table that is not in the catalog has a cleanup record, which means that a restore is loading it or
 * that the cleanup job will remove its history. Otherwise returns KL_E_NOT_FOUND. */
static enum kl_rc find_cleanup(const struct kl__history_reader *h, uint32_t table, struct kl_err *err) {
    char key[KL_TABLE_KEY_BYTES];
    struct kl_pinned record;
    KL_TRY(kl_kv_get(
        h->engine->options.store, h->snap, KL_CF_META, kl_table_key(KL_META_CLEANUP, table, key), &record, err));
    kl_pinned_release(&record);
    return KL_OK;
}

/* Deletes a table's expired entries in the reader's scope, or all of them if the table no longer exists and has no
 * cleanup record. h->entries must be at the table's first key. Sets *ret_first to the _seq of the oldest remaining
 * entry, or to INT64_MAX if there is none. */
static enum kl_rc sweep_table(
    struct sweep *s, struct kl__history_reader *h, uint32_t table, int64_t *ret_first, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table_by_id(h->cat, table);
    struct kl_key from, to, end;
    int64_t upto = 0;
    *ret_first = INT64_MAX;
    s->table_next_s = s->work->now_s + KL__DUE_RETRY_S;
    kl__entry_key(&from, &h->scope, table, 1);
    kl__entry_key(&end, &h->scope, table, INT64_MAX);
    enum kl_rc rc = t == NULL ? find_cleanup(h, table, err) : KL_OK;
    if (rc != KL_OK) { /* the range includes the records that retain the files of old rows */
        return rc == KL_E_NOT_FOUND ? remove_until(s, h->entries, &end, err) : rc;
    }
    kl_iter_advance(h->entries, kl_key_view(&from));
    if (t != NULL && is_below(h->entries, &end)) {
        KL_TRY(find_expired(s, h, t, kl_key_row_seq(kl_iter_key(h->entries)), &upto, err));
    }
    if (upto > 0) {
        KL_TRY(raise_start(s, t, err));
        kl__entry_key(&to, &h->scope, table, upto + 1);
        KL_TRY(remove_until(s, h->entries, &to, err));
    }
    *ret_first = is_below(h->entries, &end) ? kl_key_row_seq(kl_iter_key(h->entries)) : INT64_MAX;
    return kl_iter_status(h->entries, err);
}

/* Removes the keys of all changes below `id` from the per-user index, one user at a time. */
static enum kl_rc sweep_index(struct sweep *s, struct kl_snapshot *snap, int64_t id, struct kl_err *err) {
    struct kl_key prefix, from, to, next;
    enum kl_rc rc = KL_OK;
    kl_key_partition(&prefix, &KL__SHARED_SCOPE, KL_CHANGES_BY_USER_ID);
    struct kl_iter *it = entries_iter(s->engine, &prefix, snap);
    kl__by_user_key(&next, KL_S(""), 0);
    for (kl_iter_seek(it, kl_key_view(&next)); rc == KL_OK && kl_iter_valid(it); kl_iter_seek(it, kl_key_view(&next))) {
        struct kl_slice rest = kl_slice_from(kl_iter_key(it), prefix.len);
        if (rest.len == 0 || rest.len != 1 + (uint8_t)rest.ptr[0] + sizeof(id)) {
            rc = kl_fail(err, KL_E_CORRUPT, "the index of changes by user is corrupt");
            break;
        }
        struct kl_slice user = kl_slice(rest.ptr + 1, (uint8_t)rest.ptr[0]);
        kl__by_user_key(&from, user, 0);
        kl__by_user_key(&to, user, id);
        kl__by_user_key(&next, user, -1);
        kl_key_append(&next, KL_S("z"));
        rc = prepare_batch(s, KL_SHARD_SHARED, err);
        if (rc == KL_OK) {
            rc = remove_keys(s, it, &from, &to, err);
        }
    }
    return kl_iter_end(it, rc, err);
}

/* Deletes the change records before the one that contains the entry `first`, or all records if `first` is INT64_MAX.
 * The range never extends past the snapshot's last record, because new records are being added concurrently. */
static enum kl_rc sweep_records(struct sweep *s, struct kl__history_reader *h, int64_t first, struct kl_err *err) {
    struct kl_key to;
    int64_t id;
    if (first == INT64_MAX && h->scope.kind != KL_SCOPE_SHARED) {
        /* A few records are deleted without a search for the last one. */
        h->records = kl__due_seek(s->work, RECORDS, KL_CHANGES_ID);
        for (size_t n = 0; n < SINGLE_KEYS && kl_iter_valid(h->records); kl_iter_next(h->records), n++) {
            kl_batch_del(s->batch, KL_CF_DEAD, kl_iter_key(h->records));
        }
        if (!kl_iter_valid(h->records)) {
            return kl_iter_status(h->records, err);
        }
    }
    enum kl_rc rc = find_record(s, h, first == INT64_MAX ? first - 1 : first, &id, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }
    int64_t end = first == INT64_MAX ? id + 1 : id;
    kl__record_key(&to, &h->scope, end);
    KL_TRY(remove_until(s, kl__due_seek(s->work, RECORDS, KL_CHANGES_ID), &to, err));
    return h->scope.kind == KL_SCOPE_SHARED ? sweep_index(s, h->snap, end, err) : KL_OK;
}

/* Removes the expired history entries of each table in the scope, and then the expired change records. */
static enum kl_rc sweep_tables(struct sweep *s, struct kl__history_reader *h, struct kl_err *err) {
    int64_t oldest = INT64_MAX;
    struct kl_key next_table;
    uint32_t table;
    for (; kl_iter_valid(h->entries); kl_iter_advance(h->entries, kl_key_view(&next_table))) {
        int64_t first;
        KL_TRY(kl__entry_key_table(kl_iter_key(h->entries), &h->scope, &table, err));
        KL_TRY(sweep_table(s, h, table, &first, err));
        if (first != INT64_MAX) {
            kl__due_again(s->work, s->table_next_s);
        }
        oldest = KL_MIN(oldest, first);
        kl__entries_key(&next_table, &h->scope, table);
        (void)kl_key_next_prefix(&next_table);
    }
    KL_TRY(kl_iter_status(h->entries, err));
    return sweep_records(s, h, oldest, err);
}

/* Removes the expired history of one scope. The batch and the reader's iterators belong to the due list. */
static enum kl_rc expire_history(struct kl__due_work *work, struct kl_err *err) {
    struct sweep s = {.engine = work->engine,
        .stop = &work->engine->stopping,
        .batch = kl__due_batch(work),
        .shard = work->scope.shard,
        .now_us = work->now_s * KL_US_PER_SEC,
        .work = work};
    KL_TRY(prepare_batch(&s, s.shard, err));
    struct kl__history_reader h = {.engine = s.engine, .scope = work->scope, .snap = kl__due_snapshot(work)};
    /* Acquire the catalog after taking the snapshot, so that a newly created table is never missing from it and
     * mistaken for a dropped one. */
    kl_auto_cat *cat = kl_catalog_acquire(s.engine->options.catalog);
    h.cat = cat;
    h.entries = kl__due_seek(work, ENTRIES, KL_HISTORY_ID);
    kl_arena_init(&s.arena, ARENA_BYTES);
    enum kl_rc rc = sweep_tables(&s, &h, err);
    kl_arena_deinit(&s.arena);
    return rc;
}

/* Schedules the expiry of an entry, or of a change record in case it has no entries. */
static void schedule_history(const struct kl__due_record *record, struct kl__due_key *key) {
    const int64_t agent_us = KL__AGENT_HISTORY_SECONDS * KL_US_PER_SEC;
    struct kl_reader r;
    kl_reader_init(&r, record->rest);
    if (record->id == KL_CHANGES_ID) {
        key->at_s = expiry_s(kl_snowflake_ms((int64_t)kl_read_be64(&r)), agent_us);
    } else if (record->id == KL_HISTORY_ID && record->rest.len == sizeof(uint32_t) + sizeof(int64_t)) {
        const struct kl_table *t = kl_cat_table_by_id(record->cat, kl_read_be32(&r));
        key->at_s = record->now_s;
        if (t != NULL && !record->is_scan) {
            int64_t keep_us = kl__history_keep_us(t, t->options.history_seconds == 0);
            key->at_s = expiry_s(kl_snowflake_ms((int64_t)kl_read_be64(&r)), keep_us);
        }
    }
}

const struct kl__due_task kl__history_task = {
    .action = "remove expired changes", .cf = KL_CF_DEAD, .schedule = schedule_history, .run = expire_history};

void kl__history_complete_index(struct kl_engine *e) {
    if (!kl__owns_global_data(e)) {
        return;
    }
    struct kl_err err = {0};
    if (kl__by_user_backfill(e, &err) != KL_OK && !e->stopping) {
        kl_log_warn(TARGET, "could not index changes by user: %s", err.msg);
    }
}

/* ---- purging ---- */

struct purge {
    struct sweep sweep;
    uint32_t table;
    int64_t upto_us;
};

/* Deletes the entries up to the purge's time. The range ends at the snapshot's last entry, because new ones are being
 * added concurrently. */
static enum kl_rc remove_range(struct purge *p, struct kl__history_reader *h, struct kl_err *err) {
    struct kl_key from, to;
    int64_t upto;
    kl__entry_key(&from, &h->scope, p->table, 1);
    kl__entry_key(&to, &h->scope, p->table, INT64_MAX);
    kl__iter_before(h->entries, kl_key_view(&to));
    if (!kl_iter_valid(h->entries) || kl_slice_cmp(kl_iter_key(h->entries), kl_key_view(&from)) < 0) {
        return kl_iter_status(h->entries, err);
    }
    const int64_t last = kl_key_row_seq(kl_iter_key(h->entries));
    KL_TRY(kl__changes_until(h, p->upto_us, &upto, err));
    kl__entry_key(&to, &h->scope, p->table, KL_MIN(upto, last) + 1);
    return remove_keys(&p->sweep, h->entries, &from, &to, err);
}

/* Adds the deletion of one scope's entries to the purge's batch, reading them at a new snapshot. */
static enum kl_rc purge_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct purge *p = ctx;
    struct kl_engine *e = p->sweep.engine;
    struct kl_key prefix;
    if (!kl__serves_shard(e, scope->shard)) {
        return KL_OK;
    }
    KL_TRY(prepare_batch(&p->sweep, scope->shard, err));
    struct kl__history_reader h = {.engine = e, .scope = *scope, .snap = kl_snapshot_take(e->options.store)};
    kl__entries_key(&prefix, scope, p->table);
    h.entries = entries_iter(e, &prefix, h.snap);
    enum kl_rc rc = remove_range(p, &h, err);
    kl__history_reader_deinit(&h);
    kl_snapshot_release(e->options.store, h.snap);
    return rc;
}

enum kl_rc kl__history_remove(
    struct kl_engine *e, const struct kl_table *t, int64_t upto_us, const _Atomic bool *stop, struct kl_err *err) {
    struct purge p = {.table = t->id, .upto_us = upto_us};
    sweep_init(&p.sweep, e, stop);
    enum kl_rc rc = t->type == KL_TABLE_SHARED
                        ? purge_scope(&p, &KL__SHARED_SCOPE, err)
                        : kl__each_partition_in(e, KL_CF_DEAD, KL_HISTORY_ID, purge_scope, &p, err);
    return sweep_end(&p.sweep, rc, err);
}

/* ---- erasing row versions in the shared scope ---- */

/* Sets *ret to whether a version, which may be absent, must be removed. An erasure records no history, so the versions
 * of a row that it has only changed no longer lead to the current one, and are removed too. */
static enum kl_rc is_erased(
    struct kl_redactor *r, struct kl_table *t, struct kl_slice row, int64_t seq, bool *ret, struct kl_err *err) {
    const struct kl_row_version version = kl_row_version_of(t, row, seq);
    struct kl_redaction redaction = {0};
    if (row.len > 0) {
        KL_TRY(r->inspect(r, &version, &redaction, err));
    }
    *ret = redaction.extent != KL_REDACT_NOTHING;
    return KL_OK;
}

/* Removes the erased versions from an entry. The entry itself remains, because its change record counts it. */
static enum kl_rc redact_entry(
    struct sweep *s, struct kl_redactor *r, struct kl_table *t, struct kl_iter *it, struct kl_err *err) {
    kl_auto_buf buffer = {0};
    struct kl__history_entry entry;
    struct kl_slice after;
    bool erases_before, erases_after;
    KL_TRY(kl__entry_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &entry, err));
    KL_TRY(kl__entry_after(&entry, &buffer, &after, err));
    KL_TRY(is_erased(r, t, entry.before, entry.before_seq, &erases_before, err));
    KL_TRY(is_erased(r, t, after, entry.seq, &erases_after, err));
    if (!erases_before && !erases_after) {
        return KL_OK;
    }

    kl_buf_clear(&buffer);
    kl__entry_encode_erased(erases_before ? KL_SLICE_NONE : entry.before, entry.before_seq, &buffer);
    KL_TRY_ALLOC(!buffer.failed, err);
    KL_TRY(prepare_batch(s, KL_SHARD_SHARED, err));
    kl_batch_put(s->batch, KL_CF_DEAD, kl_iter_key(it), kl_buf_view(&buffer));
    return KL_OK;
}

enum kl_rc kl__history_redact(struct kl_engine *e, uint32_t table, struct kl_redactor *r, struct kl_err *err) {
    struct sweep s;
    struct kl_key prefix, first;
    sweep_init(&s, e, r->stop);
    kl__entries_key(&prefix, &KL__SHARED_SCOPE, table);
    kl__entry_key(&first, &KL__SHARED_SCOPE, table, 1);

    /* The definition is read after the iterator's snapshot, so that it can decode every entry. */
    struct kl_iter *it = entries_iter(e, &prefix, NULL);
    kl_auto_table *t = kl_catalog_table(e->options.catalog, table);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek(it, kl_key_view(&first)); rc == KL_OK && t != NULL && kl_iter_valid(it); kl_iter_next(it)) {
        rc = redact_entry(&s, r, t, it, err);
    }
    return sweep_end(&s, kl_iter_end(it, rc, err), err);
}

/* ---- erasing the user's name ---- */

/* Removes the user's name, token and reason from one change record. The record itself is kept, because AS OF needs its
 * time. */
static enum kl_rc erase_record(
    struct sweep *s, struct kl_iter *it, int64_t id, const struct kl_map *users, struct kl_err *err) {
    struct kl__change_record c;
    struct kl_buf value = {0};
    kl_arena_reset(&s->arena);
    KL_TRY(prepare_batch(s, KL_SHARD_SHARED, err));
    KL_TRY(kl__record_decode(kl_iter_value(it), id, &s->arena, &c, err));
    if (kl_map_get(users, c.user) != NULL || kl_map_get(users, c.actor) != NULL) {
        c.user = kl_map_get(users, c.user) != NULL ? KL_SLICE_NONE : c.user;
        c.actor = kl_map_get(users, c.actor) != NULL ? KL_SLICE_NONE : c.actor;
        c.token_id = c.token_name = c.reason = KL_SLICE_NONE;
        kl__record_encode(&c, &value);
        kl_batch_put(s->batch, KL_CF_DEAD, kl_iter_key(it), kl_buf_view(&value));
        kl_buf_deinit(&value);
    }
    return KL_OK;
}

/* Removes the user's keys from the per-user index of changes. The anonymized change records are committed first,
 * because the backfill of that index could otherwise add the keys again. */
static enum kl_rc erase_index_keys(struct sweep *s, struct kl_slice user, struct kl_err *err) {
    struct kl_key prefix, from, to;
    KL_TRY(commit_batch(s, err));
    kl_key_partition(&prefix, &KL__SHARED_SCOPE, KL_CHANGES_BY_USER_ID);
    kl__by_user_key(&from, user, 0);
    kl__by_user_key(&to, user, INT64_MAX);
    struct kl_iter *it = entries_iter(s->engine, &prefix, NULL);
    return kl_iter_end(it, remove_keys(s, it, &from, &to, err), err);
}

enum kl_rc kl__history_erase_actors(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    struct kl__history_reader h = {.engine = e, .scope = KL__SHARED_SCOPE};
    struct sweep s;
    int64_t id = 0;
    enum kl_rc rc = KL_OK;
    sweep_init(&s, e, stop);
    while (rc == KL_OK && (rc = kl__record_from(&h, id + 1, &id, err)) == KL_OK) {
        rc = erase_record(&s, h.records, id, users, err);
    }
    kl__history_reader_deinit(&h);
    rc = kl_ignore_missing(rc);
    const struct kl_map_entry *en;
    for (size_t it = 0; rc == KL_OK && (en = kl_map_next(users, &it)) != NULL;) {
        rc = erase_index_keys(&s, kl_slice(en->key, en->key_len), err);
    }
    return sweep_end(&s, rc, err);
}

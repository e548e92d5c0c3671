/* Removes history: expired changes, the history of dropped tables, and an erased user's data in the shared scope. Runs
 * on threads that may block. It reads at a snapshot and commits through the writer threads, so followers receive the
 * deletions through the log.
 *
 * Change records and each table's entries are removed from the oldest up to the first that must be retained. An agent's
 * change to a table with a shorter HISTORY therefore also retains the later entries, for at most its 7 days. */
#include "storage/history/internal.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due.h"
#include "storage/writer/shard_map.h"
#include "kv/key.h"

#include <stdlib.h>

#define TARGET "history"
/* delete up to this many keys individually, because each range deletion slows reads until it is compacted */
#define SINGLE_KEYS 64
#define STEP_MAX_S 600 /* longest time for which expired history waits to be removed with later history */
#define OPS_AT_ONCE 1000
#define BYTES_AT_ONCE ((size_t)1 << 20)
/* maximum number of erasure notes (records of rows that an erasure changed) per pass over a table's history */
#define NOTES_AT_ONCE 200000
#define ARENA_BYTES ((size_t)256 << 20)

struct sweep {
    struct kl__awaited awaited;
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

static enum kl_rc apply_batch(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    const struct sweep *s = KL_CONTAINER_OF(c, struct sweep, awaited.cmd);
    kl_batch_append(shard->batch, s->batch, NULL);
    return KL_OK;
}

static enum kl_rc commit_batch(struct sweep *s, struct kl_err *err) {
    if (kl_batch_count(s->batch) == 0) {
        return KL_OK;
    }
    kl__awaited_init(&s->awaited, s->engine, s->shard, apply_batch);
    KL_TRY(kl__awaited_end(&s->awaited, kl__cmd_post(&s->awaited.cmd), err));
    kl_batch_clear(s->batch);
    return KL_OK;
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

/* Deletes the keys in [from, to), and leaves the iterator at the first key after that range. */
static enum kl_rc remove_keys(
    struct sweep *s, struct kl_iter *it, const struct kl_key *from, const struct kl_key *to, struct kl_err *err) {
    size_t n = 0;
    for (kl_iter_seek(it, kl_key_view(from)); n < SINGLE_KEYS && is_below(it, to); kl_iter_next(it), n++) {
        kl_batch_del(s->batch, KL_CF_DEAD, kl_iter_key(it));
    }
    if (is_below(it, to)) {
        kl_batch_del_range(s->batch, KL_CF_DEAD, kl_iter_key(it), kl_key_view(to));
        kl_iter_seek(it, kl_key_view(to));
    }
    return kl_iter_status(it, err);
}

static struct kl_iter *entries_iter(struct kl_engine *e, const struct kl_key *prefix, struct kl_snapshot *snap) {
    return kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(prefix), .snap = snap});
}

/* Deletes all of a table's history entries in one scope, and the records that retain the files of its old rows. */
static enum kl_rc remove_table(
    struct sweep *s, struct kl_iter *it, const struct kl_scope *scope, uint32_t table, struct kl_err *err) {
    struct kl_key from, to;
    kl__entries_key(&from, scope, table);
    kl__entry_key(&to, scope, table, INT64_MAX);
    return remove_keys(s, it, &from, &to, err);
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
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
}

/* Advances the start of the table's history to its retention limit, so that queries reject earlier timestamps. Call
 * before deleting entries. Commits at most once per table and sweep. */
static enum kl_rc raise_start(struct sweep *s, const struct kl_table *t, struct kl_err *err) {
    struct raising r = {.table = t->id, .start_us = s->now_us - kl__history_keep_us(t, false)};
    int64_t start_us;
    enum kl_rc rc = kl__history_start(s->engine, NULL, t->id, &start_us, err);
    if (rc != KL_OK || start_us >= r.start_us || !kl__owns_global_data(s->engine)) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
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

/* Sets *ret_upto to the highest _seq up to which the table's entries have expired, or to 0 if none have. `first` is the
 * _seq of the table's oldest entry. */
static enum kl_rc find_expired(struct sweep *s, struct kl__history_reader *h, const struct kl_table *t, int64_t first,
    int64_t *ret_upto, struct kl_err *err) {
    struct kl__change_record c;
    int64_t id, start_us;
    /* Only group 0 can advance the start of the history, so the other groups retain what follows it. */
    bool obeys_start =
        !kl__owns_global_data(s->engine) && kl__history_start(s->engine, NULL, t->id, &start_us, err) == KL_OK;
    enum kl_rc rc = kl__record_before(h, first + 1, &id, err);
    /* Treat a history entry without a change record as expired. This happens if an erasure rewrote the entry while the
     * sweep was removing the record. */
    *ret_upto = rc == KL_E_NOT_FOUND ? first : 0;
    for (; rc == KL_OK; rc = kl__record_from(h, id + 1, &id, err)) {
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
    return rc == KL_E_NOT_FOUND ? KL_OK : rc;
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
 * cleanup record. Sets *ret_first to the _seq of the oldest remaining entry, or to INT64_MAX if there is none. */
static enum kl_rc sweep_table(
    struct sweep *s, struct kl__history_reader *h, uint32_t table, int64_t *ret_first, struct kl_err *err) {
    const struct kl_table *t = kl_cat_table_by_id(h->cat, table);
    struct kl_key from, to, end;
    int64_t upto = 0;
    *ret_first = INT64_MAX;
    s->table_next_s = s->work->now_s + KL__DUE_RETRY_S;
    enum kl_rc rc = t == NULL ? find_cleanup(h, table, err) : KL_OK;
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? remove_table(s, h->entries, &h->scope, table, err) : rc;
    }
    kl__entry_key(&from, &h->scope, table, 1);
    kl__entry_key(&end, &h->scope, table, INT64_MAX);
    kl_iter_seek(h->entries, kl_key_view(&from));
    if (t != NULL && is_below(h->entries, &end)) {
        KL_TRY(find_expired(s, h, t, kl_key_row_seq(kl_iter_key(h->entries)), &upto, err));
    }
    if (upto > 0) {
        KL_TRY(raise_start(s, t, err));
        kl__entry_key(&to, &h->scope, table, upto + 1);
        KL_TRY(remove_keys(s, h->entries, &from, &to, err));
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
    struct kl_key from, to;
    int64_t id;
    enum kl_rc rc = kl__record_before(h, first == INT64_MAX ? first : first + 1, &id, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc;
    }
    int64_t end = first == INT64_MAX ? id + 1 : id;
    kl__record_key(&from, &h->scope, 0);
    kl__record_key(&to, &h->scope, end);
    KL_TRY(remove_keys(s, h->records, &from, &to, err));
    return h->scope.kind == KL_SCOPE_SHARED ? sweep_index(s, h->snap, end, err) : KL_OK;
}

/* Removes the expired history entries of each table in the scope, and then the expired change records. */
static enum kl_rc sweep_tables(struct sweep *s, struct kl__history_reader *h, struct kl_err *err) {
    int64_t oldest = INT64_MAX;
    struct kl_key next_table;
    uint32_t table;
    for (kl_iter_seek_first(h->entries); kl_iter_valid(h->entries);
         kl_iter_seek(h->entries, kl_key_view(&next_table))) {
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

/* Removes the expired history of one scope, reading it at a new snapshot. */
static enum kl_rc sweep_scope(struct sweep *s, const struct kl_scope *scope, struct kl_err *err) {
    struct kl_engine *e = s->engine;
    struct kl_key prefix;
    KL_TRY(prepare_batch(s, scope->shard, err));
    struct kl__history_reader h = {.engine = e, .scope = *scope, .snap = kl_snapshot_take(e->options.store)};
    /* Acquire the catalog after taking the snapshot, so that a newly created table is never missing from it and
     * mistaken for a dropped one. */
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    h.cat = cat;
    kl_key_partition(&prefix, scope, KL_HISTORY_ID);
    h.entries = entries_iter(e, &prefix, h.snap);
    enum kl_rc rc = sweep_tables(s, &h, err);
    kl__history_reader_deinit(&h);
    kl_cat_release(cat);
    kl_snapshot_release(e->options.store, h.snap);
    return rc;
}

static enum kl_rc expire_history(struct kl__due_work *work, struct kl_err *err) {
    struct sweep s;
    sweep_init(&s, work->engine, &work->engine->stopping);
    s.work = work;
    return sweep_end(&s, sweep_scope(&s, &work->scope, err), err);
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

/* ---- erasing a user's row versions in the shared scope ---- */

static int compare_owners(const void *a, const void *b) {
    return kl_val_cmp(&((const struct kl__owner *)a)->value, &((const struct kl__owner *)b)->value);
}

void kl__owners_sort(struct kl__owners *owners) { qsort(owners->all, owners->n, sizeof(*owners->all), compare_owners); }

const struct kl__owner *kl__owners_find(const struct kl__owners *owners, const struct kl_val *value) {
    return bsearch(&(struct kl__owner){.value = *value}, owners->all, owners->n, sizeof(*owners->all), compare_owners);
}

struct erasing {
    struct sweep sweep;
    struct kl_table *table;
    const struct kl__owners *owners;
    /* Set of the _seq values of ownerless row versions that were erased along with the user's later version. */
    struct kl_map unowned;
    struct kl_buf after, value;
};
enum owner { OWNER_ERASED, OWNER_NONE, OWNER_OTHER };

/* Classifies the owner of a row version. A NULL value, or one that can no longer be read as the column's type, counts
 * as no owner. */
static enum owner owner_of(struct erasing *x, struct kl_slice row, int64_t seq) {
    struct kl_row_view view;
    struct kl_val v;
    if (row.len == 0) {
        return OWNER_OTHER;
    }
    bool has = kl_table_open_row(x->table, row, seq, &view) == KL_OK &&
               kl_table_get(x->table, &view, (unsigned)kl_table_owner_col(x->table), &x->sweep.arena, &v) == KL_OK;
    if (!has || v.null) {
        return OWNER_NONE;
    }
    return kl__owners_find(x->owners, &v) != NULL ? OWNER_ERASED : OWNER_OTHER;
}

/* Removes the erased user's row versions from one history entry. Entries must be passed from the newest to the oldest,
 * so that an earlier version without an owner is erased if a later version of the same row belongs to the erased
 * user. */
static enum kl_rc erase_entry(struct erasing *x, struct kl_slice key, struct kl_slice value, struct kl_err *err) {
    struct kl__history_entry entry;
    struct kl_slice after;
    kl_arena_reset(&x->sweep.arena);
    KL_TRY(kl__entry_decode(value, kl_key_row_seq(key), &entry, err));
    KL_TRY(kl__entry_after(&entry, &x->after, &after, err));
    enum owner before = owner_of(x, entry.before, entry.before_seq);
    bool erases_after = owner_of(x, after, entry.seq) == OWNER_ERASED ||
                        kl_map_get(&x->unowned, kl_slice(&entry.seq, sizeof(entry.seq))) != NULL;
    if (!erases_after && before != OWNER_ERASED) {
        return KL_OK;
    }
    if (before == OWNER_NONE) {
        kl_map_put(&x->unowned, kl_slice(&entry.before_seq, sizeof(entry.before_seq)), x);
    }
    kl_buf_clear(&x->value);
    kl__entry_encode_erased(before == OWNER_OTHER ? entry.before : KL_SLICE_NONE, entry.before_seq, &x->value);
    if (x->value.failed) {
        return kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    kl_batch_put(x->sweep.batch, KL_CF_DEAD, key, kl_buf_view(&x->value));
    return KL_OK;
}

enum kl_rc kl__history_erase_rows(struct kl_engine *e, struct kl_table *t, struct kl_snapshot *snap,
    const struct kl__owners *owners, const _Atomic bool *stop, struct kl_err *err) {
    struct erasing x = {.table = t, .owners = owners};
    struct kl_key prefix, first;
    enum kl_rc rc = KL_OK;
    sweep_init(&x.sweep, e, stop);
    kl_map_init(&x.unowned);
    kl__entries_key(&prefix, &KL__SHARED_SCOPE, t->id);
    kl__entry_key(&first, &KL__SHARED_SCOPE, t->id, 1);
    struct kl_iter *it = entries_iter(e, &prefix, snap);
    for (kl_iter_seek_last(it); rc == KL_OK && kl_iter_valid(it) && !is_below(it, &first); kl_iter_prev(it)) {
        rc = prepare_batch(&x.sweep, KL_SHARD_SHARED, err);
        if (rc == KL_OK) {
            rc = erase_entry(&x, kl_iter_key(it), kl_iter_value(it), err);
        }
    }
    rc = kl_iter_end(it, rc, err);
    kl_map_deinit(&x.unowned);
    kl_buf_deinit(&x.after);
    kl_buf_deinit(&x.value);
    return sweep_end(&x.sweep, rc, err);
}

/* ---- rows that an erasure has changed ---- */

/* Appends the identity of a row version: origin_seq (the _seq of the row's first version), then the primary key if it
 * has a valid one. Both are needed, because a row that was deleted and inserted again has a new origin_seq, and a table
 * may be given its key later. */
static enum kl_rc put_identity(const struct kl_table *t, struct kl_slice row, int64_t seq, struct kl_arena *arena,
    struct kl_buf *out, struct kl_err *err) {
    struct kl_arena_mark mark = kl_arena_mark(arena);
    struct kl_val key[KL_PK_COLS_MAX];
    struct kl_row_view view;
    struct kl_buf encoded = {0};
    struct kl_err ignored = {0};
    if (kl_table_open_row(t, row, seq, &view) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "row %lld of table %s cannot be read", (long long)seq, t->qualified.ptr);
    }
    kl_buf_be64(out, (uint64_t)view.head.origin_seq);
    bool has_key = t->n_pk > 0;
    for (size_t i = 0; has_key && i < t->n_pk; i++) {
        has_key = kl_table_get(t, &view, t->pk[i], arena, &key[i]) == KL_OK && !key[i].null;
    }
    if (has_key && kl_table_encode_pk(t, key, &encoded, &ignored) == KL_OK) {
        kl_buf_slice(out, kl_buf_view(&encoded));
    }
    kl_buf_deinit(&encoded);
    kl_arena_rewind(arena, mark);
    return out->failed ? kl_fail(err, KL_E_NOMEM, "out of memory") : KL_OK;
}

static void note_key(struct kl_key *k, uint32_t table, int64_t seq) {
    kl_key_partition(k, &KL__SHARED_SCOPE, KL_ERASED_ROWS_ID);
    kl_key_append_be32(k, table);
    kl_key_append_be64(k, (uint64_t)seq);
}

enum kl_rc kl__history_note_erased(struct kl__writer *w, struct kl_err *err) {
    struct kl_key key;
    KL_ASSERT(w->kind == KL__PRIVATE && w->journal == NULL);
    for (const struct kl_change *c = w->changes; c < w->changes + w->n_changes; c++) {
        kl_buf_clear(&w->value);
        kl_buf_u8(&w->value, c->op == KL_CHANGE_DELETE);
        KL_TRY(put_identity(c->table, c->old_row, c->prev_seq, &w->scratch, &w->value, err));
        note_key(&key, c->table->id, c->seq);
        kl_batch_put_seq(kl__writer_shard(w, KL_SHARD_SHARED)->batch, KL_CF_DEAD, kl_key_view(&key),
            kl_buf_view(&w->value), KL_SEQ_IN_KEY);
    }
    return KL_OK;
}

/* A batch of erasure notes of one table. Each note identifies a row that an erasure changed, and whose earlier versions
 * must be removed from the history. */
struct noted {
    uint32_t table;
    int64_t last_seq; /* _seq of the last erasure note in the batch; 0 if the batch is empty */
    /* a row's origin_seq or encoded primary key -> _seq of the newest note about that row */
    struct kl_map origins, keys;
    int64_t *tombstones;
    size_t n_tombstones, cap_tombstones;
};

/* Reads up to NOTES_AT_ONCE erasure notes (records of rows that an erasure changed) from the start of the iterator,
 * stopping at the first note of another table. */
static enum kl_rc read_notes(struct kl_iter *it, size_t prefix_len, struct noted *x, struct kl_err *err) {
    kl_iter_seek_first(it);
    for (size_t n = 0; n < NOTES_AT_ONCE && kl_iter_valid(it); n++, kl_iter_next(it)) {
        struct kl_reader key, value;
        kl_reader_init(&key, kl_slice_from(kl_iter_key(it), prefix_len));
        kl_reader_init(&value, kl_iter_value(it));
        uint32_t table = kl_read_be32(&key);
        int64_t seq = (int64_t)kl_read_be64(&key);
        bool is_tombstone = kl_read_u8(&value) != 0;
        struct kl_slice origin = kl_read_bytes(&value, sizeof(seq));
        if (key.failed || value.failed || seq <= 0 || seq >= KL_PROVISIONAL_SEQ) {
            return kl_fail(err, KL_E_CORRUPT, "the list of erased rows is corrupt");
        }
        if (n > 0 && table != x->table) {
            break;
        }
        x->table = table;
        x->last_seq = seq;
        kl_map_put(&x->origins, origin, (void *)(intptr_t)seq);
        if (value.ptr < value.end) {
            kl_map_put(&x->keys, kl_slice(value.ptr, (size_t)(value.end - value.ptr)), (void *)(intptr_t)seq);
        }
        if (is_tombstone) {
            KL_GROW(x->tombstones, x->cap_tombstones, x->n_tombstones + 1);
            x->tombstones[x->n_tombstones++] = seq;
        }
    }
    return kl_iter_status(it, err);
}

/* Empties the iterator's current history entry if an erasure changed its row later, as shown by an erasure note with a
 * higher _seq. The entry itself is kept, because its change record counts it. */
static enum kl_rc erase_if_noted(struct erasing *x, const struct noted *noted, struct kl_iter *it, struct kl_err *err) {
    struct kl__history_entry entry;
    KL_TRY(kl__entry_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &entry, err));
    struct kl_slice row = entry.before;
    int64_t seq = entry.before_seq;
    if (seq == 0) {
        KL_TRY(kl__entry_after(&entry, &x->after, &row, err));
        seq = entry.seq;
    }
    if (row.len == 0) {
        return KL_OK;
    }
    kl_buf_clear(&x->value);
    KL_TRY(put_identity(x->table, row, seq, &x->sweep.arena, &x->value, err));
    struct kl_slice identity = kl_buf_view(&x->value);
    intptr_t by_origin = (intptr_t)kl_map_get(&noted->origins, kl_slice_head(identity, sizeof(seq)));
    intptr_t by_key = (intptr_t)kl_map_get(&noted->keys, kl_slice_from(identity, sizeof(seq)));
    if (entry.seq < KL_MAX(by_origin, by_key)) {
        kl_buf_clear(&x->value);
        kl__entry_encode_erased(KL_SLICE_NONE, 0, &x->value);
        kl_batch_put(x->sweep.batch, KL_CF_DEAD, kl_iter_key(it), kl_buf_view(&x->value));
    }
    return KL_OK;
}

/* Removes the earlier versions of the rows that an erasure has changed, and then deletes the erasure notes that list
 * those rows, through the iterator `notes`. */
static enum kl_rc erase_versions(struct kl_engine *e, const struct noted *noted, struct kl_iter *notes,
    const _Atomic bool *stop, struct kl_err *err) {
    struct erasing x = {0};
    struct kl_key prefix, from, to;
    enum kl_rc rc = KL_OK;
    sweep_init(&x.sweep, e, stop);
    kl__entries_key(&prefix, &KL__SHARED_SCOPE, noted->table);
    kl__entry_key(&from, &KL__SHARED_SCOPE, noted->table, 1);
    kl__entry_key(&to, &KL__SHARED_SCOPE, noted->table, noted->last_seq);
    struct kl_iter *it = entries_iter(e, &prefix, NULL);
    /* x.table is NULL if the table was dropped. Its entries are then skipped, because its whole history is removed
     * anyway. */
    x.table = kl_catalog_table(e->options.catalog, noted->table);
    for (kl_iter_seek(it, kl_key_view(&from)); rc == KL_OK && x.table != NULL && is_below(it, &to); kl_iter_next(it)) {
        rc = prepare_batch(&x.sweep, KL_SHARD_SHARED, err);
        if (rc == KL_OK) {
            rc = erase_if_noted(&x, noted, it, err);
        }
    }
    rc = kl_iter_end(it, rc, err);
    note_key(&from, noted->table, 0);
    note_key(&to, noted->table, noted->last_seq + 1);
    if (rc == KL_OK) {
        rc = remove_keys(&x.sweep, notes, &from, &to, err);
    }
    kl_table_unref(x.table);
    kl_buf_deinit(&x.after);
    kl_buf_deinit(&x.value);
    return sweep_end(&x.sweep, rc, err);
}

enum kl_rc kl__history_erase_noted(
    struct kl_engine *e, kl__remove_tombstones *remove_tombstones, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_key prefix;
    kl_key_partition(&prefix, &KL__SHARED_SCOPE, KL_ERASED_ROWS_ID);
    for (bool more = true; more;) {
        struct noted x = {0};
        struct kl_iter *notes = entries_iter(e, &prefix, NULL);
        enum kl_rc rc = read_notes(notes, prefix.len, &x, err);
        more = x.last_seq != 0;
        if (rc == KL_OK && x.n_tombstones > 0) {
            rc = remove_tombstones(e, x.table, x.tombstones, x.n_tombstones, err);
        }
        if (rc == KL_OK && more) {
            rc = erase_versions(e, &x, notes, stop, err);
        }
        kl_map_deinit(&x.origins);
        kl_map_deinit(&x.keys);
        free(x.tombstones);
        KL_TRY(kl_iter_end(notes, rc, err));
    }
    return KL_OK;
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
    rc = rc == KL_E_NOT_FOUND ? KL_OK : rc;
    const struct kl_map_entry *en;
    for (size_t it = 0; rc == KL_OK && (en = kl_map_next(users, &it)) != NULL;) {
        rc = erase_index_keys(&s, kl_slice(en->key, en->key_len), err);
    }
    return sweep_end(&s, rc, err);
}

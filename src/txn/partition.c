/* Tracks the partitions that a transaction reads or writes, its read set in each, and its private copies of their
 * shards. */
#include "base/self_check.h"
#include "kv/key.h"
#include "txn/internal.h"
#include "txn/prefetched.h"
#include "txn/validate.h"

/* maximum number of the current request's changes to search; with more, every partition is assumed to be written */
#define MAX_SEARCHED_CHANGES 4096
#define ENTRY_READS_MAX 4096 /* the writer thread validates each of them */
#define LISTED_MAX 16        /* a transaction with more partitions finds them in a hash table */
#define OLD_SNAPSHOT_NS ((int64_t)60 * 1000000000)

struct kl__partition kl__txn_partition(
    const struct kl__workspace *ws, const struct kl__txn_partition *p, struct kl_snapshot *snap) {
    return (struct kl__partition){
        .engine = ws->engine, .table = p->table, .scope = p->scope, .snap = snap, .thread = ws->writer.thread};
}

enum kl_rc kl__txn_sync_partition(
    const struct kl__workspace *ws, struct kl__txn_partition *p, struct kl_snapshot *snap, struct kl_err *err) {
    const struct kl__partition partition = kl__txn_partition(ws, p, snap);
    p->horizon = kl__gc_horizon(ws->engine, p->table->id);
    if (kl__may_have_segments(ws->engine, p->table->id)) {
        KL_TRY(kl__watermark(&partition, &p->watermark, err));
    }
    return kl__newest_seq(&partition, &p->seen, err);
}

/* ---- finding and opening partitions ---- */

static bool is_of(const struct kl__txn_partition *p, uint32_t table, struct kl_slice user) {
    return p->table->id == table && (p->table->type == KL_TABLE_SHARED || kl_slice_eq(p->scope.user, user));
}

/* Returns a partition's key in ws->partition_map, which is stored in `out`. */
static struct kl_slice map_key(const struct kl_table *t, struct kl_slice user, struct kl_key *out) {
    out->len = 0;
    kl_key_append_be32(out, t->id);
    kl_key_append(out, t->type == KL_TABLE_SHARED ? KL_SLICE_NONE : user);
    return kl_key_view(out);
}

static struct kl__txn_partition *find_partition(
    const struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user) {
    if (ws->n_partitions > LISTED_MAX) {
        struct kl_key key;
        return kl_map_get(&ws->partition_map, map_key(t, user, &key));
    }
    struct kl__txn_partition *p = ws->partitions;
    while (p != NULL && !is_of(p, t->id, user)) {
        p = p->next;
    }
    return p;
}

/* Adds a partition to the list, and to the hash table once that is in use. */
static void add_partition(struct kl__workspace *ws, struct kl__txn_partition *p) {
    p->next = ws->partitions;
    ws->partitions = p;
    ws->n_partitions++;
    for (; ws->n_partitions > LISTED_MAX && p != NULL && ws->partition_map.count < ws->n_partitions; p = p->next) {
        struct kl_key key;
        kl_map_put(&ws->partition_map, map_key(p->table, p->scope.user, &key), p);
    }
}

bool kl__txn_has_partition(const struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user) {
    return find_partition(ws, t, user) != NULL;
}

struct kl__txn_partition *kl__txn_partition_of(
    const struct kl__workspace *ws, const struct kl_change *c, struct kl__txn_partition *last) {
    bool same = last != NULL && is_of(last, c->table->id, c->user);
    struct kl__txn_partition *p = same ? last : find_partition(ws, c->table, c->user);
    KL_ASSERT(p != NULL);
    return p;
}

struct kl__shard *kl__txn_open_shard(struct kl__workspace *ws, uint16_t id) {
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        if (ws->shards[i].id == id) {
            return &ws->shards[i];
        }
    }
    struct kl__shard *s = &ws->shards[ws->writer.n_own++];
    *s = (struct kl__shard){.id = id, .batch = kl_batch_new(ws->engine->options.store)};
    kl_batch_set_snapshot(s->batch, ws->snap);
    return s;
}

enum kl_rc kl__workspace_prefetch(const struct kl__workspace *ws, struct kl__prefetcher *reader,
    const struct kl_table *t, struct kl_slice user, struct kl__write *write, struct kl_err *err) {
    const struct kl_scope scope = kl_table_scope(t, user, ws->engine->user_shards);
    write->prefetched_changes = ws->writer.n_changes;
    return kl__txn_has_partition(ws, t, user) ? KL_OK : kl__prefetch(reader, &scope, &write->prefetched, err);
}

enum kl_rc kl__workspace_open(struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, struct kl_err *err) {
    return kl__workspace_open_prefetched(ws, t, user, NULL, err);
}

enum kl_rc kl__workspace_open_prefetched(struct kl__workspace *ws, struct kl_table *t, struct kl_slice user,
    const struct kl__prefetched *rows, struct kl_err *err) {
    KL_ASSERT(ws->snap != NULL);
    struct kl_table *now = kl_cat_table_by_id(ws->cat, t->id);
    struct kl__txn_partition *p = find_partition(ws, t, user);
    if (p != NULL) {
        p->ddl_only = false;
        return KL_OK;
    }
    if (now == NULL) {
        return KL_E_STALE_PLAN;
    }
    p = KL_ARENA_NEW(&ws->writer.drain, struct kl__txn_partition);
    struct kl_slice owner = kl_arena_dup(&ws->writer.drain, user);
    if (p == NULL || (owner.ptr == NULL && user.len > 0)) {
        return kl_fail_memory(err);
    }
    *p = (struct kl__txn_partition){
        .table = now, .user = owner, .scope = kl_table_scope(now, owner, ws->engine->user_shards)};
    if (rows == NULL || kl_self_checks) {
        KL_TRY(kl__txn_sync_partition(ws, p, ws->snap, err));
        KL_ASSERT(rows == NULL || (p->seen == rows->newest_seq && p->watermark == 0));
    } else {
        p->horizon = kl__gc_horizon(ws->engine, now->id);
        p->seen = rows->newest_seq;
    }
    if (kl_clock_mono_ns() - ws->snap_ns > OLD_SNAPSHOT_NS) {
        p->horizon = 0; /* makes validation check whether tombstones newer than the snapshot have been removed */
    }
    p->children = kl__txn_children_digest(ws->cat, now);
    p->first_seen = p->seen;
    p->first_horizon = p->horizon;
    p->first_ms = ws->validated_ms;
    kl_table_ref(now);
    p->committed_table = ws->own != NULL ? kl_cat_table_by_id(kl_catalog_base(ws->own), t->id) : now;
    if (p->committed_table != NULL) {
        kl_table_ref(p->committed_table);
    }
    add_partition(ws, p);
    kl__txn_open_shard(ws, p->scope.shard);
    return KL_OK;
}

enum kl_rc kl__workspace_note_ddl(
    struct kl__workspace *ws, struct kl_table *t, struct kl_slice user, struct kl_err *err) {
    if (find_partition(ws, t, user) == NULL) {
        KL_TRY(kl__workspace_open(ws, t, user, err));
        ws->partitions->ddl_only = true;
    }
    return KL_OK;
}

/* ---- the read set ---- */

/* Partitions are marked as written only in kl__workspace_leave, so the changes made since that call must be searched
 * too. A transaction with DDL is assumed to have written every partition, because the entries of a new index are in its
 * write batches without any recorded row change. */
bool kl__txn_has_written(struct kl__writer *w, const struct kl_table *t, struct kl_slice user) {
    const struct kl__workspace *ws = KL_CONTAINER_OF(w, struct kl__workspace, writer);
    const struct kl__txn_partition *p = find_partition(ws, t, user);
    bool written =
        kl__workspace_has_ddl(ws) || (p != NULL && p->written) || w->n_changes > ws->n_left + MAX_SEARCHED_CHANGES;
    for (size_t i = ws->n_left; !written && i < w->n_changes; i++) {
        written = w->changes[i].table->id == t->id;
    }
    uint16_t shard = kl_table_scope(t, user, ws->engine->user_shards).shard;
    return written && kl_batch_count(kl__writer_shard(w, shard)->batch) > 0;
}

enum kl_rc kl__workspace_require_fresh(
    struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user, struct kl_err *err) {
    const struct kl__txn_partition *p = find_partition(ws, t, user);
    KL_ASSERT(p != NULL);
    const struct kl__partition then = kl__txn_partition(ws, p, ws->snap), now = kl__txn_partition(ws, p, NULL);
    int64_t seen, newest;
    KL_TRY(kl__newest_seq(&then, &seen, err));
    KL_TRY(kl__newest_seq(&now, &newest, err));
    ws->is_stale |= newest != seen;
    return KL_OK;
}

bool kl__workspace_is_stale(const struct kl__workspace *ws) { return ws->is_stale; }

bool kl__workspace_take_stale(struct kl__workspace *ws) {
    bool was_stale = ws->is_stale;
    ws->is_stale = false;
    return was_stale;
}

void kl__workspace_reads(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user) {
    struct kl__txn_partition *p = find_partition(ws, t, user);
    KL_ASSERT(p != NULL);
    p->read = true;
}

/* Adds a key to the read set, with the value that it has in the snapshot. */
static enum kl_rc add_entry(struct kl__workspace *ws, const struct kl__txn_partition *p, enum kl_cf cf,
    const struct kl_key *key, struct kl_err *err) {
    kl_auto_pinned stored = {0};
    enum kl_rc rc = kl_kv_get(ws->engine->options.store, ws->snap, cf, kl_key_view(key), &stored, err);
    KL_TRY(kl_ignore_missing(rc));
    return kl__writer_add_read(&ws->writer, kl__writer_shard(&ws->writer, p->scope.shard), cf, kl_key_view(key),
        rc == KL_OK ? stored.value : KL_SLICE_NONE, err);
}

enum kl_rc kl__workspace_reads_key(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user,
    const struct kl_val *vals, struct kl_err *err) {
    const struct kl__txn_partition *p = find_partition(ws, t, user);
    struct kl__writer *w = &ws->writer;
    struct kl_key key;
    KL_ASSERT(p != NULL);
    kl_buf_clear(&w->pk);
    enum kl_rc rc = kl_table_encode_pk(t, vals, &w->pk, err);
    if (rc == KL_E_TOO_LARGE) { /* the key exceeds the maximum key length, so no row can have it */
        return KL_E_NOT_FOUND;
    }
    KL_TRY(rc);
    kl_key_pk(&key, &p->scope, t->id, kl_buf_view(&w->pk));
    return add_entry(ws, p, KL_CF_PK, &key, err);
}

enum kl_rc kl__workspace_reads_entry(struct kl__workspace *ws, const struct kl_table *t, struct kl_slice user,
    enum kl_cf cf, const struct kl_key *key, struct kl_err *err) {
    struct kl__txn_partition *p = find_partition(ws, t, user);
    KL_ASSERT(p != NULL);
    p->read |= ++ws->n_entry_reads > ENTRY_READS_MAX;
    return p->read ? KL_OK : add_entry(ws, p, cf, key, err);
}

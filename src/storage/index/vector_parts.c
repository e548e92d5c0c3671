/* Tracks the vector graphs of partitions and keeps them up to date with the rows.
 *
 * A partition's graph is created by CREATE INDEX, or after a search had to read many rows without one. One task at a
 * time extends it in the query pool, in time slices of some milliseconds. The task reads the rows after the watermark
 * from a snapshot, and adds each one under the write lock. Searches hold the read lock while they traverse the graph.
 *
 * A search may use an older snapshot than the graph. A row that was replaced between the two snapshots is then neither
 * in the graph, because it was already dead when the graph was extended, nor in the tail. Each graph therefore records
 * the last commit that its newest snapshot contained, and a search whose snapshot lacks that commit scans all rows.
 *
 * All graphs share one memory budget. The least recently used graph is evicted, but its file is kept. A graph that
 * exceeds the whole budget is disabled until the next restart.
 *
 * The lock order is vectors.lock, then a part's lock. */
#include "base/lru.h"
#include "os/pacing.h"
#include "storage/index/vector_internal.h"
#include "storage/scan/load_cache.h"
#include "storage/scan/tiers.h"
#include "storage/writer/scrubs.h"

#include <stdlib.h>
#include <unistd.h>

#define TARGET "index"
#define MIN_ROWS 4000 /* minimum partition size for a graph; below it, a scan is just as fast */
#define TIME_SLICE_NS 50000000
/* CREATE INDEX stops building this long before its deadline, and the query pool adds the remaining rows */
#define DEADLINE_MARGIN_NS 10000000000
#define BATCH_ROWS 256
#define CLAIM_INTERVAL_MS 10 /* interval at which a scrub checks whether a graph's task has ended */
#define ROW_BYTES ((size_t)64 << 20)
/* minimum number of rows that searches must have examined before the fraction of dead ones can trigger a rebuild */
#define MIN_SAMPLE_SIZE 1000

/* A graph and the progress of its construction. */
struct graph_state {
    struct kl__graph *graph;
    int64_t watermark;
    int64_t since_seq; /* the graph serves the snapshots that contain the commit with this _seq */
    size_t rows;
};

struct kl__vector_part {
    _Atomic uint32_t refs;
    uint32_t table, index;
    struct kl_scope scope; /* the partition's scope; the user's bytes are allocated after this struct */
    pthread_rwlock_t lock; /* protects `current` */
    struct graph_state current;
    /* the replacement graph during a rebuild; used only by the task that adds rows to the graph */
    struct graph_state next;
    _Atomic size_t found, dead;
    _Atomic bool dropped; /* this entry was removed from the registry of graphs; written under vectors.lock */
    /* protected by vectors.lock */
    bool busy, too_large;
    struct kl_lru_link lru;
    /* used only by the task that adds rows to the graph */
    struct kl_fair_task fair_task;
    struct kl_engine *engine;
    size_t saved_rows;
    bool load_attempted; /* loading the graph from its file has been attempted */
    int64_t scrubbed_ns; /* identifies the last scrub that has finished with the graph */
    /* the end of the cycle in which a scrub last rebuilt the graph, and its kl__purged_seq */
    int64_t rebuilt_cycle_s, purged_seq;
};

struct kl__vectors {
    pthread_mutex_t lock;
    struct kl_map parts; /* one kl__vector_part for each indexed partition, keyed by index id and user */
    struct kl_lru lru;
    struct kl_map expiries; /* index id -> time (kl_clock_mono_ms) at which kl__vector_expire last dropped its graphs */
};

/* ---- parts ---- */

static void unref(struct kl__vector_part *p) {
    if (atomic_fetch_sub(&p->refs, 1) == 1) {
        kl__graph_free(p->current.graph);
        kl__graph_free(p->next.graph);
        pthread_rwlock_destroy(&p->lock);
        free(p);
    }
}

/* Builds in `out`, and returns, the map key, which is the index id followed by the user. */
static struct kl_slice key_of(uint32_t index, struct kl_slice user, struct kl_buf *out) {
    kl_buf_le32(out, index);
    kl_buf_append(out, user.ptr, user.len);
    return kl_buf_view(out);
}

static struct kl__vector_part *find_part(struct kl__vectors *x, uint32_t index, struct kl_slice user) {
    struct kl_buf key = {0};
    struct kl__vector_part *p = kl_map_get(&x->parts, key_of(index, user, &key));
    kl_buf_deinit(&key);
    return p;
}

/* Creates a partition's registry entry, without a graph, and adds it to the map, which owns its first reference. The
 * caller holds vectors.lock. */
static struct kl__vector_part *insert_part(
    struct kl_engine *e, const struct kl_table *t, const struct kl_index *ix, const struct kl_scope *scope) {
    struct kl__vector_part *p = kl_xcalloc(1, sizeof(*p) + scope->user.len);
    pthread_rwlockattr_t attr;
    struct kl_buf key = {0};
    p->refs = 1;
    p->table = t->id;
    p->index = ix->id;
    p->scope = *scope;
    p->scope.user = kl_slice((const char *)(p + 1), scope->user.len);
    memcpy(p + 1, scope->user.ptr != NULL ? scope->user.ptr : "", scope->user.len);
    p->engine = e;
    pthread_rwlockattr_init(&attr);
    pthread_rwlockattr_setkind_np(&attr, PTHREAD_RWLOCK_PREFER_WRITER_NONRECURSIVE_NP);
    pthread_rwlock_init(&p->lock, &attr);
    pthread_rwlockattr_destroy(&attr);
    kl_map_put(&e->indexes.vectors->parts, key_of(ix->id, scope->user, &key), p);
    kl_lru_add(&e->indexes.vectors->lru, &p->lru, 0);
    kl_lru_demote(&e->indexes.vectors->lru, &p->lru); /* a graph that no search has used is evicted first */
    kl_buf_deinit(&key);
    return p;
}

/* Removes a partition's entry from the registry's map and releases the map's reference. The caller holds
 * vectors.lock. */
static void drop_part(struct kl__vectors *x, struct kl__vector_part *p) {
    struct kl_buf key = {0};
    kl_map_del(&x->parts, key_of(p->index, p->scope.user, &key));
    kl_buf_deinit(&key);
    kl_lru_remove(&x->lru, &p->lru);
    p->dropped = true;
    unref(p);
}

/* ---- memory ---- */

/* Updates the memory usage of a partition's graphs, and evicts the least recently used graphs to stay within the
 * budget. Returns false if this partition alone exceeds the budget. */
static bool account_memory(struct kl__vectors *x, struct kl__vector_part *p) {
    size_t bytes = kl__graph_bytes(p->current.graph) + kl__graph_bytes(p->next.graph);
    bool fits = bytes <= x->lru.max_bytes;
    pthread_mutex_lock(&x->lock);
    if (!p->dropped) {
        kl_lru_resize(&x->lru, &p->lru, bytes);
    }
    KL_LRU_EACH (struct kl__vector_part, old, &x->lru) {
        if (!fits || x->lru.bytes <= x->lru.max_bytes) {
            break;
        }
        if (old->lru.bytes > 0 && !old->busy) {
            drop_part(x, old);
        }
    }
    pthread_mutex_unlock(&x->lock);
    return fits;
}

/* ---- extending ---- */

struct step {
    struct kl_table *table; /* the table definition; holds a reference */
    const struct kl_index *ix;
    struct kl_arena arena;
};

/* Looks up the newest table and index definitions for one time slice. Returns KL_E_NOT_FOUND if the index has been
 * dropped. */
static enum kl_rc open_step(struct kl__vector_part *p, struct step *s) {
    struct kl_table *t = kl_catalog_table(p->engine->options.catalog, p->table);
    *s = (struct step){.table = t, .ix = t != NULL ? kl_table_index(t, p->index) : NULL};
    if (s->ix == NULL) {
        kl_table_unref(t);
        return KL_E_NOT_FOUND;
    }
    kl_arena_init(&s->arena, ROW_BYTES);
    return KL_OK;
}

/* Returns the _seq of the last commit in a snapshot, or INT64_MAX if it cannot be read, which disables the graph. */
static int64_t last_commit(const struct kl__vector_part *p, struct kl_snapshot *snap) {
    const struct kl__partition partition = {.engine = p->engine, .scope = p->scope, .snap = snap};
    int64_t seq;
    return kl__last_seq_at(&partition, &seq) ? seq : INT64_MAX;
}

/* Adds one row to the graph `to` and advances its watermark, the last _seq that it covers. Takes the write lock if
 * searches can see that graph. */
static enum kl_rc add_row(
    struct kl__vector_part *p, struct graph_state *to, int64_t seq, const struct kl_val *vals, int64_t since_seq) {
    struct kl_err err;
    bool shared = to == &p->current;
    kl_err_clear(&err);
    if (shared) {
        pthread_rwlock_wrlock(&p->lock);
    }
    enum kl_rc rc = kl__graph_add(to->graph, seq, vals, &err);
    if (rc == KL_OK) {
        to->watermark = seq;
        to->since_seq = since_seq;
        to->rows++;
    }
    if (shared) {
        pthread_rwlock_unlock(&p->lock);
    }
    if (rc != KL_OK) {
        kl_log_warn(TARGET, "could not add a row to a vector index: %s", err.msg);
    }
    return rc;
}

/* Advances the graph's watermark (the last _seq that it covers) to the partition's newest _seq once all live rows of
 * the snapshot have been added, so that searches need not skip the trailing deleted rows. Returns KL_E_END on
 * success. */
static enum kl_rc skip_deleted(struct kl__vector_part *p, const struct step *s, struct graph_state *to,
    struct kl_snapshot *snap, int64_t since_seq, struct kl_err *err) {
    const struct kl__partition partition = {
        .engine = p->engine, .thread = KL_THREAD_BACKGROUND, .table = s->table, .scope = p->scope, .snap = snap};
    int64_t newest;
    KL_TRY(kl__newest_seq(&partition, &newest, err));
    if (newest > to->watermark) {
        pthread_rwlock_wrlock(&p->lock);
        to->watermark = newest;
        to->since_seq = since_seq;
        pthread_rwlock_unlock(&p->lock);
    }
    return KL_E_END;
}

/* Adds up to BATCH_ROWS rows that the graph does not cover yet, from a new snapshot. Returns KL_E_END if no rows
 * remain. */
static enum kl_rc add_batch(struct kl__vector_part *p, struct step *s, struct graph_state *to, struct kl_err *err) {
    const int16_t slots[] = {(int16_t)s->ix->cols[0], KL_COL_SEQ};
    struct kl_val row[2];
    struct kl_snapshot *snap = kl_snapshot_take(p->engine->options.store);
    int64_t since_seq = last_commit(p, snap);
    struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = s->table,
        .bypass_policies = true,
        .user = p->scope.user,
        .snap = snap,
        .slots = slots,
        .n_slots = 2,
        .after_seq = to->watermark,
        .arena = &s->arena};
    struct kl_source *src;
    enum kl_rc rc = kl_engine_scan(p->engine, &scan, &src, err);
    if (rc == KL_OK) {
        for (size_t i = 0; i < BATCH_ROWS && (rc = src->next(src, row, err)) == KL_OK; i++) {
            KL_ASSERT(row[1].i > to->watermark);
            rc = add_row(p, to, row[1].i, row, since_seq);
            if (rc != KL_OK) {
                break;
            }
        }
        src->close(src);
    }
    rc = rc == KL_E_END ? skip_deleted(p, s, to, snap, since_seq, err) : rc;
    kl_snapshot_release(p->engine->options.store, snap);
    kl_arena_reset(&s->arena);
    return rc;
}

/* Returns true if most rows that searches examined in the graph were no longer live. A new graph is then built, and
 * replaces the current one once it has caught up. */
static bool needs_rebuild(const struct kl__vector_part *p) {
    return p->found > MIN_SAMPLE_SIZE && p->dead > p->found / 2;
}

/* Creates the partition's graph if it has none, loading it from its file if possible. Also creates the replacement
 * graph if a rebuild is due. */
static enum kl_rc prepare_graphs(struct kl__vector_part *p, struct step *s, struct kl_err *err) {
    if (p->current.graph == NULL) {
        struct kl__graph *graph;
        KL_TRY(kl__graph_new(s->table, s->ix, &graph, err));
        struct kl__vector_progress progress = {0};
        struct kl__vector_file f = {p->engine, p->index, p->scope.user, &p->dropped};
        if (!p->load_attempted && kl__vector_file_load(&f, graph, &progress) != KL_OK) {
            kl__graph_free(graph); /* the graph may be partially loaded */
            KL_TRY(kl__graph_new(s->table, s->ix, &graph, err));
        }
        p->load_attempted = true;
        p->saved_rows = progress.rows;
        int64_t since_seq = last_commit(p, NULL); /* the file may be newer than the snapshot of an open transaction */
        pthread_rwlock_wrlock(&p->lock);
        p->current = (struct graph_state){
            .graph = graph, .watermark = progress.watermark, .since_seq = since_seq, .rows = progress.rows};
        pthread_rwlock_unlock(&p->lock);
    }
    return needs_rebuild(p) && p->next.graph == NULL ? kl__graph_new(s->table, s->ix, &p->next.graph, err) : KL_OK;
}

/* Switches to the rebuilt graph. Deletes the old one's file, because the new one may be empty or fail to be saved. */
static void replace_graph(struct kl__vector_part *p) {
    kl__vector_file_remove(&(struct kl__vector_file){p->engine, p->index, p->scope.user, &p->dropped});
    pthread_rwlock_wrlock(&p->lock);
    struct kl__graph *old = p->current.graph;
    p->current = p->next;
    pthread_rwlock_unlock(&p->lock);
    p->next = (struct graph_state){0};
    p->found = p->dead = 0;
    p->saved_rows = 0;
    kl__graph_free(old);
}

static void save(struct kl__vector_part *p) {
    struct kl__vector_progress progress = {p->current.watermark, p->current.rows};
    if (p->current.rows > p->saved_rows + p->saved_rows / 4) {
        struct kl__vector_file f = {p->engine, p->index, p->scope.user, &p->dropped};
        kl__vector_file_save(&f, p->current.graph, &progress);
        p->saved_rows = p->current.rows;
    }
}

/* Extends the graph until the time until_ns. Returns KL_E_END if the graph has caught up with all rows, and KL_OK if
 * the time ran out first. */
static enum kl_rc extend(
    struct kl__vector_part *p, int64_t until_ns, const struct kl_deadline *until, struct kl_err *err) {
    struct step s;
    KL_TRY(open_step(p, &s));
    enum kl_rc rc = prepare_graphs(p, &s, err);
    while (rc == KL_OK && kl_clock_mono_ns() < until_ns) {
        if (p->engine->stopping) {
            rc = KL_E_SHUTTING_DOWN;
        } else if (until != NULL) {
            rc = kl_deadline_check(until, err);
        }
        if (rc == KL_OK) {
            rc = add_batch(p, &s, p->next.graph != NULL ? &p->next : &p->current, err);
        }
        if (rc == KL_OK && !account_memory(p->engine->indexes.vectors, p)) {
            kl_log_warn(TARGET,
                "index \"%s\" of table \"%s\" exceeds storage.vector_index_bytes%s; searches will scan the table "
                "instead",
                s.ix->name, s.table->qualified.ptr, p->next.graph != NULL ? " while it is rebuilt" : "");
            rc = KL_E_TOO_LARGE;
        }
    }
    if (rc == KL_E_END) {
        if (p->next.graph != NULL) {
            replace_graph(p);
        }
        account_memory(p->engine->indexes.vectors, p);
    }
    if (rc == KL_E_END || rc == KL_E_SHUTTING_DOWN) { /* save the graph, so that a restart can resume from it */
        save(p);
    }
    kl_arena_deinit(&s.arena);
    kl_table_unref(s.table);
    return rc;
}

/* Ends the task that adds rows to a partition's graph, and releases the task's reference. Removes the partition from
 * the registry if the task failed, unless the graph was too large. */
static void end_task(struct kl__vector_part *p, enum kl_rc rc) {
    struct kl__vectors *x = p->engine->indexes.vectors;
    bool too_large = rc == KL_E_TOO_LARGE;
    if (too_large) { /* free the graphs, but keep the partition's registry entry so that they are not built again */
        pthread_rwlock_wrlock(&p->lock);
        kl__graph_free(p->current.graph);
        kl__graph_free(p->next.graph);
        p->current = p->next = (struct graph_state){0};
        pthread_rwlock_unlock(&p->lock);
    }
    pthread_mutex_lock(&x->lock);
    p->busy = false;
    p->too_large = too_large;
    if (too_large && !p->dropped) {
        kl_lru_resize(&x->lru, &p->lru, 0);
    } else if (rc != KL_E_END && !p->dropped) {
        drop_part(x, p);
    }
    pthread_mutex_unlock(&x->lock);
    unref(p);
}

static void post_slice(struct kl__vector_part *p);

static void run_slice(struct kl_task *t) {
    struct kl__vector_part *p =
        KL_CONTAINER_OF(KL_CONTAINER_OF(t, struct kl_fair_task, task), struct kl__vector_part, fair_task);
    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = p->dropped ? KL_E_NOT_FOUND : extend(p, kl_clock_mono_ns() + TIME_SLICE_NS, NULL, &err);
    if (rc == KL_OK) {
        post_slice(p);
    } else {
        end_task(p, rc);
    }
}

static void post_slice(struct kl__vector_part *p) {
    p->fair_task = (struct kl_fair_task){.task.run = run_slice, .owner = kl_slice_hash(p->scope.user)};
    if (kl_pool_post_fair(p->engine->pool, &p->fair_task) != KL_OK) {
        /* the pool is busy; keep the graph as far as it is built */
        end_task(p, KL_E_END);
    }
}

/* Claims for the caller the task that adds rows to the partition's graph, and returns a reference to the partition's
 * registry entry. Returns NULL if another task is running or the graph is too large. */
static struct kl__vector_part *begin_task(
    struct kl_engine *e, const struct kl_table *t, const struct kl_index *ix, const struct kl_scope *scope) {
    struct kl__vectors *x = e->indexes.vectors;
    pthread_mutex_lock(&x->lock);
    struct kl__vector_part *p = find_part(x, ix->id, scope->user);
    p = p != NULL ? p : insert_part(e, t, ix, scope);
    bool available = !p->busy && !p->too_large;
    if (available) {
        p->busy = true;
        p->refs++;
    }
    pthread_mutex_unlock(&x->lock);
    return available ? p : NULL;
}

enum kl_rc kl__vector_build(struct kl_engine *e, struct kl_table *t, const struct kl_index *ix,
    const struct kl_scope *scope, const struct kl_deadline *until, struct kl_err *err) {
    const struct kl__partition_at at = {.table = t, .scope = scope};
    uint64_t rows = 0;
    enum kl_rc rc =
        e->indexes.vectors->lru.max_bytes > 0 ? kl__count_partition(e, &at, MIN_ROWS, until, &rows, err) : KL_OK;
    struct kl__vector_part *p = rc == KL_OK && rows == MIN_ROWS ? begin_task(e, t, ix, scope) : NULL;
    if (p != NULL) {
        rc = extend(p, until != NULL && until->deadline_ns != 0 ? until->deadline_ns - DEADLINE_MARGIN_NS : INT64_MAX,
            until, err);
        if (rc == KL_OK) {
            post_slice(p);
        } else {
            end_task(p, rc);
        }
    }
    return rc == KL_E_END || rc == KL_E_TOO_LARGE ? KL_OK : rc;
}

/* ---- removing dead vectors ---- */

/* Waits until the caller can claim the partition's task. Returns KL_E_NOT_FOUND if the entry has left the registry. */
static enum kl_rc claim_task(struct kl__vector_part *p, const struct kl_deadline *until, struct kl_err *err) {
    struct kl__vectors *x = p->engine->indexes.vectors;
    for (;;) {
        KL_TRY(kl_deadline_check(until, err));
        pthread_mutex_lock(&x->lock);
        const bool was_busy = p->busy, is_dropped = p->dropped;
        p->busy = was_busy || !is_dropped;
        pthread_mutex_unlock(&x->lock);
        if (!was_busy) { /* the task of a dropped entry is awaited too, because it may be saving a file */
            return is_dropped ? KL_E_NOT_FOUND : KL_OK;
        }
        kl_pacing_release();
        usleep(CLAIM_INTERVAL_MS * 1000);
    }
}

static void discard_next(struct kl__vector_part *p) {
    kl__graph_free(p->next.graph);
    p->next = (struct graph_state){0};
}

/* Builds and saves a new graph, while searches use the current one. Returns KL_E_END on success. */
static enum kl_rc rebuild(struct kl__vector_part *p, const struct kl_deadline *until, struct kl_err *err) {
    struct step s;
    KL_TRY(open_step(p, &s));
    enum kl_rc rc = kl__graph_new(s.table, s.ix, &p->next.graph, err);
    kl_arena_deinit(&s.arena);
    kl_table_unref(s.table);
    while (rc == KL_OK) {
        kl_pace();
        rc = p->dropped ? KL_E_NOT_FOUND : extend(p, kl_clock_mono_ns() + TIME_SLICE_NS, until, err);
    }
    return rc;
}

/* Returns true if the graph has a dead row. Reads only the file's list of rows if the graph is not in memory. */
static bool has_dead_rows(struct kl__vector_part *p, const struct kl__partition *partition) {
    struct kl__graph_seqs list;
    bool is_listed = true;
    if (p->current.graph != NULL) {
        kl__graph_seqs(p->current.graph, &list);
    } else {
        is_listed =
            kl__vector_file_seqs(&(struct kl__vector_file){p->engine, p->index, p->scope.user, &p->dropped}, &list);
    }
    const bool has_dead = !is_listed || kl__vector_has_dead(partition, &list);
    free(list.seqs);
    return has_dead;
}

/* Removes the dead vectors of a claimed partition. Returns KL_E_END if it has none now, or is not due. */
static enum kl_rc scrub_claimed(struct kl__vector_part *p, const struct kl__vector_scrub *scrub, struct kl_err *err) {
    kl_auto_table *t = kl_catalog_table(p->engine->options.catalog, p->table);
    if (t == NULL) {
        return KL_E_NOT_FOUND;
    }
    const struct kl__partition partition = {.engine = p->engine, .table = t, .scope = p->scope, .until = &scrub->until};
    const int64_t cycle_s = kl__purge_cycle_s(t, kl_clock_wall_ms() / 1000),
                  purged_seq = scrub->purged_seq(p->engine, t);
    const bool is_due = cycle_s != p->rebuilt_cycle_s || purged_seq > p->purged_seq;
    if (p->scrubbed_ns == scrub->begun_ns || !is_due || !has_dead_rows(p, &partition)) {
        return KL_E_END;
    }

    /* The next search builds the graph of an idle user, who may never return. */
    if (p->current.graph == NULL &&
        (t->type == KL_TABLE_USER || p->too_large || p->engine->indexes.vectors->lru.max_bytes == 0)) {
        return KL_E_NOT_FOUND;
    }
    enum kl_rc rc = rebuild(p, &scrub->until, err);
    if (rc == KL_E_END) {
        p->rebuilt_cycle_s = cycle_s;
        p->purged_seq = purged_seq;
    }
    return rc;
}

/* Removes the dead vectors of a partition. A graph that cannot be rebuilt, for example because the memory budget has no
 * space for two, is deleted. Returns KL_E_NOT_FOUND if the entry had left the registry. */
static enum kl_rc scrub_part(struct kl__vector_part *p, const struct kl__vector_scrub *scrub, struct kl_err *err) {
    const struct kl_deadline *until = &scrub->until;
    struct kl__vectors *x = p->engine->indexes.vectors;
    KL_TRY(claim_task(p, until, err));
    discard_next(p); /* an unfinished rebuild may have dead rows too */
    enum kl_rc rc = scrub_claimed(p, scrub, &(struct kl_err){0});
    discard_next(p);
    p->scrubbed_ns = scrub->begun_ns;

    const enum kl_rc stop_rc =
        rc == KL_E_SHUTTING_DOWN ? kl_fail(err, rc, "the server is shutting down") : kl_deadline_check(until, err);
    const bool is_deleted = rc != KL_E_END && stop_rc == KL_OK;
    if (is_deleted) {
        kl__vector_file_remove(&(struct kl__vector_file){p->engine, p->index, p->scope.user, &p->dropped});
    } else {
        account_memory(x, p);
    }

    pthread_mutex_lock(&x->lock);
    if (!p->dropped && !p->too_large && (is_deleted || p->current.graph == NULL)) {
        drop_part(x, p);
    }
    p->busy = false;
    pthread_mutex_unlock(&x->lock);
    return stop_rc;
}

enum kl_rc kl__vector_scrub_loaded(const struct kl__vector_scrub *scrub, struct kl_err *err) {
    struct kl__vectors *x = scrub->engine->indexes.vectors;
    const struct kl_map_entry *en;
    size_t n = 0;

    /* References would keep evicted graphs in memory, so only the keys are copied. */
    kl_auto_map keys = {0};
    pthread_mutex_lock(&x->lock);
    for (size_t it = 0; (en = kl_map_next(&x->parts, &it)) != NULL;) {
        kl_map_put(&keys, kl_slice(en->key, en->key_len), x);
    }
    pthread_mutex_unlock(&x->lock);

    while ((en = kl_map_next(&keys, &n)) != NULL) {
        pthread_mutex_lock(&x->lock);
        struct kl__vector_part *p = kl_map_get(&x->parts, kl_slice(en->key, en->key_len));
        if (p != NULL) {
            p->refs++;
        }
        pthread_mutex_unlock(&x->lock);
        if (p != NULL) {
            const enum kl_rc rc = scrub_part(p, scrub, err);
            unref(p);
            KL_TRY(kl_ignore_missing(rc));
        }
    }
    return KL_OK;
}

enum kl_rc kl__vector_scrub_saved(const struct kl__vector_scrub *scrub, const struct kl_table *t,
    const struct kl_index *ix, struct kl_slice user, struct kl_err *err) {
    struct kl__vectors *x = scrub->engine->indexes.vectors;
    const struct kl_scope scope = kl_table_scope(t, user, scrub->engine->user_shards);
    enum kl_rc rc = KL_E_NOT_FOUND;
    while (rc == KL_E_NOT_FOUND) { /* the graph was evicted, which has left its file */
        pthread_mutex_lock(&x->lock);
        struct kl__vector_part *part = find_part(x, ix->id, scope.user);
        part = part != NULL ? part : insert_part(scrub->engine, t, ix, &scope);
        part->refs++;
        pthread_mutex_unlock(&x->lock);
        rc = scrub_part(part, scrub, err);
        unref(part);
    }
    return rc;
}

/* ---- searching ---- */

struct kl__vector_part *kl__vector_acquire(const struct kl__partition *partition, uint32_t index) {
    struct kl__vectors *x = partition->engine->indexes.vectors;
    int64_t last_seq;
    if (!kl__last_seq_at(partition, &last_seq)) {
        return NULL;
    }

    pthread_mutex_lock(&x->lock);
    struct kl__vector_part *p = find_part(x, index, partition->scope.user);
    if (p != NULL) {
        p->refs++;
        kl_lru_touch(&x->lru, &p->lru);
    }
    pthread_mutex_unlock(&x->lock);
    if (p == NULL) {
        return NULL;
    }
    pthread_rwlock_rdlock(&p->lock);
    if (p->current.graph != NULL && last_seq >= p->current.since_seq) {
        return p;
    }
    pthread_rwlock_unlock(&p->lock);
    unref(p);
    return NULL;
}

bool kl__vector_has_graph(struct kl_engine *e, const struct kl_table *t, uint32_t index, struct kl_slice user) {
    pthread_mutex_lock(&e->indexes.vectors->lock);
    const struct kl__vector_part *p =
        find_part(e->indexes.vectors, index, t->type == KL_TABLE_USER ? user : KL_SLICE_NONE);
    bool has_graph = p != NULL && p->lru.bytes > 0;
    pthread_mutex_unlock(&e->indexes.vectors->lock);
    return has_graph;
}

struct kl__graph *kl__vector_graph(const struct kl__vector_part *p, int64_t *ret_watermark) {
    *ret_watermark = p->current.watermark;
    return p->current.graph;
}

void kl__vector_release(struct kl__vector_part *p) {
    pthread_rwlock_unlock(&p->lock);
    unref(p);
}

void kl__vector_report_dead(const struct kl__partition *partition, uint32_t index, size_t found, size_t dead) {
    struct kl__vectors *x = partition->engine->indexes.vectors;
    pthread_mutex_lock(&x->lock);
    struct kl__vector_part *p = find_part(x, index, partition->scope.user);
    if (p != NULL) {
        p->found += found;
        p->dead += dead;
    }
    pthread_mutex_unlock(&x->lock);
}

void kl__vector_report_tail(
    struct kl_engine *e, const struct kl_table *t, uint32_t index, struct kl_slice user, size_t rows) {
    struct kl_scope scope = kl_table_scope(t, user, e->user_shards);
    const struct kl_index *ix = kl_table_index(t, index);
    pthread_mutex_lock(&e->indexes.vectors->lock);
    struct kl__vector_part *p = find_part(e->indexes.vectors, index, scope.user);
    bool rebuild = p != NULL && needs_rebuild(p);
    pthread_mutex_unlock(&e->indexes.vectors->lock);
    if (rebuild || rows >= (p != NULL ? TAIL_ROWS : MIN_ROWS)) {
        struct kl__vector_part *extended = e->indexes.vectors->lru.max_bytes > 0 ? begin_task(e, t, ix, &scope) : NULL;
        if (extended != NULL) {
            post_slice(extended);
        }
    }
}

/* ---- the registry of graphs ---- */

size_t kl__vectors_bytes(struct kl__vectors *x) {
    pthread_mutex_lock(&x->lock);
    size_t bytes = x->lru.bytes;
    pthread_mutex_unlock(&x->lock);
    return bytes;
}

struct kl__vectors *kl__vectors_new(size_t max_bytes) {
    struct kl__vectors *x = kl_xcalloc(1, sizeof(*x));
    kl_lru_init(&x->lru, SIZE_MAX, max_bytes);
    pthread_mutex_init(&x->lock, NULL);
    kl_map_init(&x->parts);
    return x;
}

/* Removes all graphs of a user from the registry, or all graphs of the index if `user` is NULL. */
static void drop_where(struct kl__vectors *x, uint32_t index, const struct kl_slice *user) {
    pthread_mutex_lock(&x->lock);
    KL_LRU_EACH (struct kl__vector_part, p, &x->lru) {
        if (user != NULL ? kl_slice_eq(p->scope.user, *user) : p->index == index) {
            drop_part(x, p);
        }
    }
    pthread_mutex_unlock(&x->lock);
}

void kl__vector_drop(struct kl_engine *e, uint32_t index_id) {
    drop_where(e->indexes.vectors, index_id, NULL);
    kl__vector_files_drop(e, index_id);
}

void kl__vector_expire(struct kl_engine *e, uint32_t index_id, int64_t max_age_ms) {
    struct kl__vectors *x = e->indexes.vectors;
    const struct kl_slice key = kl_slice(&index_id, sizeof(index_id));
    pthread_mutex_lock(&x->lock);
    int64_t now_ms = kl_clock_mono_ms(), last_ms = (intptr_t)kl_map_get(&x->expiries, key);
    bool may_be_older = last_ms == 0 || now_ms - last_ms >= max_age_ms;
    kl_map_put(&x->expiries, key, (void *)(intptr_t)(may_be_older ? now_ms : last_ms));
    pthread_mutex_unlock(&x->lock);

    for (int i = 0; may_be_older && i < 2; i++) { /* twice, as in kl__vector_erase */
        kl__vector_drop(e, index_id);
    }
}

/* Removes the user's graphs from memory and from disk twice, because a search can load a file between those two steps.
 * In the second pass, no file is left to load. */
void kl__vector_erase(struct kl_engine *e, struct kl_slice user) {
    for (int i = 0; i < 2; i++) {
        drop_where(e->indexes.vectors, 0, &user);
        kl__vector_files_erase(e, user);
    }
}

void kl__vector_release_shard(struct kl_engine *e, uint16_t shard, bool was_owner) {
    struct kl__vectors *x = e->indexes.vectors;
    pthread_mutex_lock(&x->lock);
    KL_LRU_EACH (struct kl__vector_part, p, &x->lru) {
        if (p->scope.shard == shard) {
            drop_part(x, p);
        }
    }
    pthread_mutex_unlock(&x->lock);
}

void kl__vectors_free(struct kl__vectors *x) {
    if (x == NULL) {
        return;
    }
    KL_LRU_EACH (struct kl__vector_part, p, &x->lru) {
        unref(p);
    }
    kl_map_deinit(&x->parts);
    kl_map_deinit(&x->expiries);
    pthread_mutex_destroy(&x->lock);
    free(x);
}

/* Compaction merges adjacent segments of a partition into one, omitting dead rows.
 *
 * After each flush, segments are merged in tiers (kl__compact_partition with `thorough` false). The newest ones are
 * merged as soon as there are FAN_IN of similar size, so a row is rewritten only a few times however often the table is
 * flushed. STORAGE COMPACT is thorough: it leaves as few segments as the size limit allows, none with dead rows, and
 * all in the partition's current storage.
 *
 * The new segment covers exactly the _seq range of the old ones, even where rows were removed, so the partition's
 * watermark does not change. Tombstones are dropped once their retention period has passed. Old files are kept as long
 * as a snapshot may read them (garbage.c). */
#include "storage/archive/archive.h"
#include "storage/archive/segment_writer.h"
#include "storage/jobs/tasks.h"

#include <stdlib.h>

#define FAN_IN 8
#define VALUES_BYTES ((size_t)64 << 20)
#define MARKS 1024 /* number of dead-row markers removed per commit */

struct merging {
    struct kl__segment_build build;
    const struct kl_segment *old; /* the segments to merge, oldest first */
    size_t n_old;
    int64_t swept;        /* tombstones at or below this _seq are dropped */
    int64_t marks[MARKS]; /* _seq values of the dead-row markers to remove in the next commit */
    size_t n_marks;
    struct kl__job_rows *progress;
};

/* ---- rows ---- */

/* A row source that omits the tombstones whose retention period has passed. */
struct filtered {
    struct kl_source source;
    struct kl_source *from;
    int64_t swept;
    struct kl__job_rows *progress;
};

static enum kl_rc filtered_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct filtered *k = KL_CONTAINER_OF(source, struct filtered, source);
    do {
        KL_TRY(k->from->next(k->from, row, err));
        kl__job_rows(k->progress, 1);
    } while (row[0].i <= k->swept && row[1].b); /* columns 0 and 1 are _seq and _deleted */
    return KL_OK;
}

static void filtered_close(struct kl_source *source) { (void)source; }

/* ---- commit ---- */

/* Replaces the records of the old segments with that of the merged one, and marks the old files as garbage. */
static enum kl_rc apply_merge(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct merging *g = KL_CONTAINER_OF(KL__SEGMENT_BUILD_OF(c), struct merging, build);
    struct kl_key key;
    KL_TRY(kl__segment_build_may_commit(&g->build, w, &c->err));
    for (size_t i = 0; i < g->n_old; i++) {
        kl_key_row(&key, &g->build.scope, g->build.table->id, g->old[i].last_seq);
        kl_batch_del(s->batch, KL_CF_SEG, kl_key_view(&key));
    }
    /* The merged segment's record reuses the key of the last old segment. */
    kl__segment_build_put(&g->build, w, s, g->build.covers_to);
    for (size_t i = 0; i < g->n_old; i++) {
        const struct kl_segment *old = &g->old[i];
        const struct kl__garbage_segments one = {.scope = g->build.scope, .list = old, .n = 1};
        if (old->rows > 0 && g->build.segment.path != NULL && old->header.len == g->build.segment.header.len &&
            kl__segments_share_dir(old, &g->build.segment)) {
            /* Remove only the old segment's file, because the new segment shares its directory and manifest. */
            kl__garbage_put(w, s, old->storage_id, old->path);
        } else {
            kl__garbage_segments(w, s, &one);
        }
    }
    return KL_OK;
}

static enum kl_rc commit_empty(struct merging *g, struct kl_err *err) {
    kl_buf_clear(&g->build.record);
    kl_buf_slice(&g->build.record, KL__NO_SEGMENT);
    g->build.segment.path = NULL;
    KL_TRY(kl_fault_check("compact.empty", err));
    KL_TRY(kl__segment_build_step(&g->build, apply_merge, err));
    kl__segment_build_manifest(&g->build);
    return KL_OK;
}

static enum kl_rc apply_marks(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct merging *g = KL_CONTAINER_OF(KL__SEGMENT_BUILD_OF(c), struct merging, build);
    struct kl_key key;
    (void)w;
    for (size_t i = 0; i < g->n_marks; i++) {
        kl_key_row(&key, &g->build.scope, g->build.table->id, g->marks[i]);
        kl_batch_del(s->batch, KL_CF_DEAD, kl_key_view(&key));
    }
    return KL_OK;
}

static enum kl_rc delete_marks(struct merging *g, struct kl_err *err) {
    KL_TRY(kl_fault_check("compact.marks", err));
    enum kl_rc rc = kl__segment_build_step(&g->build, apply_marks, err);
    g->n_marks = 0;
    return rc;
}

/* Removes the dead-row markers that the snapshot has in the _seq range of the merged segments, because the new segment
 * omits those rows. */
static enum kl_rc drop_marks(struct merging *g, const struct kl__partition *p, struct kl_err *err) {
    struct kl_key from;
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl__partition_iter(p, KL_CF_DEAD);
    kl_key_row(&from, &p->scope, p->table->id, g->build.covers_from);
    for (kl_iter_seek(it, kl_key_view(&from)); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        int64_t seq = kl_key_row_seq(kl_iter_key(it));
        if (seq > g->build.covers_to) {
            break;
        }
        g->marks[g->n_marks++] = seq;
        rc = g->n_marks == MARKS ? delete_marks(g, err) : KL_OK;
    }
    rc = kl_iter_end(it, rc, err);
    return rc == KL_OK && g->n_marks > 0 ? delete_marks(g, err) : rc;
}

static enum kl_rc merge_at(struct merging *g, struct kl_snapshot *snap, struct kl_arena *values, struct kl_err *err) {
    struct kl_scan scan;
    struct filtered filtered = {
        .source = {.next = filtered_next, .close = filtered_close}, .swept = g->swept, .progress = g->progress};
    KL_TRY(kl__segment_build_refresh(&g->build, err));
    KL_TRY(kl__segment_build_scan(&g->build, snap, values, &scan, err));
    scan.after_seq = g->build.covers_from - 1;
    struct kl__partition p = kl__partition_of(g->build.engine, &scan);
    filtered.from = kl__scan_archived(&p, &scan, g->build.covers_to);
    enum kl_rc rc = kl__segment_build_write(&g->build, &filtered.source, err);
    filtered.from->close(filtered.from);
    rc = rc == KL_E_END ? commit_empty(g, err) : rc;
    return rc == KL_OK ? drop_marks(g, &p, err) : rc;
}

static enum kl_rc merge_segments(struct merging *g, struct kl_err *err) {
    struct kl_arena values;
    struct kl_snapshot *snap = kl_snapshot_take(g->build.engine->options.store);
    kl_arena_init(&values, VALUES_BYTES);
    g->build.commit = apply_merge;
    g->build.covers_from = g->old[0].first_seq;
    g->build.covers_to = g->old[g->n_old - 1].last_seq;
    g->swept = kl__gc_swept(g->build.engine, g->build.table->id);
    enum kl_rc rc = merge_at(g, snap, &values, err);
    kl_arena_deinit(&values);
    kl_snapshot_release(g->build.engine->options.store, snap);
    return rc;
}

/* ---- choosing segments ---- */

static uint64_t dead_rows(const struct kl__partition *p, const struct kl_segment *s) {
    struct kl_key from;
    uint64_t n = 0;
    struct kl_iter *it = kl__partition_iter(p, KL_CF_DEAD);
    kl_key_row(&from, &p->scope, p->table->id, s->first_seq);
    for (kl_iter_seek(it, kl_key_view(&from)); kl_iter_valid(it) && kl_key_row_seq(kl_iter_key(it)) <= s->last_seq;
         kl_iter_next(it)) {
        n++;
    }
    kl_iter_free(it);
    return n;
}

/* Returns the number of newest segments that form a tier: each has at most twice the rows of all newer ones together,
 * and all fit in one segment. */
static size_t newest_tier(const struct kl_segment *list, size_t n, uint64_t max_bytes) {
    uint64_t rows = 0, bytes = 0;
    size_t i = n;
    while (i > 0 && (i == n || list[i - 1].rows <= 2 * rows) && rows + list[i - 1].rows <= KL__SEGMENT_ROWS &&
           bytes + list[i - 1].bytes <= max_bytes) {
        rows += list[--i].rows;
        bytes += list[i].bytes;
    }
    return n - i;
}

static uint64_t count_rows(const struct kl_segment *list, size_t n) {
    uint64_t rows = 0;
    for (size_t i = 0; i < n; i++) {
        rows += list[i].rows;
    }
    return rows;
}

/* Returns how many segments, starting at `at`, should be rewritten into one. Returns 0 if that would gain nothing.
 * `home` is the partition's current storage. */
static size_t next_run(
    const struct kl__partition *p, const char *home, const struct kl_segment *list, size_t n, size_t at) {
    uint64_t rows = list[at].rows, bytes = list[at].bytes;
    size_t end = at + 1;
    while (end < n && rows + list[end].rows <= KL__SEGMENT_ROWS &&
           bytes + list[end].bytes <= kl__segment_max_bytes(p->engine)) {
        bytes += list[end].bytes;
        rows += list[end++].rows;
    }
    bool is_worthwhile =
        end - at > 1 || (list[at].rows > 0 && (strcmp(list[at].storage_id, home) != 0 || dead_rows(p, &list[at]) > 0));
    return is_worthwhile ? end - at : 0;
}

enum kl_rc kl__compact_partition(
    struct kl__segment_build *like, bool thorough, struct kl__job_rows *rows, uint64_t *merged, struct kl_err *err) {
    struct merging g = {.progress = rows};
    uint64_t done = rows != NULL ? rows->done : 0;
    struct kl_arena arena;
    struct kl_segment *list;
    size_t n;
    if (kl__segment_build_init(&g.build, like->engine, like->table->id, like->stop) != KL_OK) {
        kl__segment_build_deinit(&g.build);
        return KL_OK; /* the table was dropped */
    }
    g.build.scope = like->scope;
    kl_arena_init(&arena, (size_t)64 << 20);
    struct kl__partition p = {.engine = g.build.engine, .table = g.build.table, .scope = g.build.scope};
    const char *home = NULL;
    enum kl_rc rc = kl__segments(&p, &arena, &list, &n, err);
    if (rc == KL_OK && thorough) {
        rc = kl__archive_storage(g.build.engine, g.build.table, g.build.scope.user, &arena, &home, err);
    }
    size_t tier = rc == KL_OK ? newest_tier(list, n, kl__segment_max_bytes(g.build.engine)) : 0;
    for (size_t at = thorough ? 0 : n - tier; rc == KL_OK && at < n;) {
        size_t run = 0;
        if (thorough) {
            run = next_run(&p, home, list, n, at);
        } else if (tier >= FAN_IN) {
            run = tier;
        }
        if (run > 0) {
            g.old = list + at;
            g.n_old = run;
            kl_arena_reset(&g.build.arena);
            rc = *g.build.stop ? kl_fail(err, KL_E_CANCELLED, "the compaction was stopped") : merge_segments(&g, err);
            *merged += run;
        }
        at += thorough ? KL_MAX(run, (size_t)1) : n;
    }
    if (rc == KL_OK && rows != NULL) {
        /* Add the dead rows and the rows of unmerged segments to the job's progress, because they count toward it
         * although they were not read. */
        kl__job_rows(rows, done + count_rows(list, n) - rows->done);
    }
    kl_arena_deinit(&arena);
    kl__segment_build_deinit(&g.build);
    return rc;
}

/* ---- the job ---- */

struct compaction {
    struct kl__segment_build build;
    struct kl__job_rows progress;
    uint64_t merged;
};

static enum kl_rc count_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct compaction *c = ctx;
    struct kl__partition p = {.engine = c->build.engine, .table = c->build.table, .scope = *scope};
    struct kl_segment *list;
    size_t n;
    kl_arena_reset(&c->build.arena);
    KL_TRY(kl__segments(&p, &c->build.arena, &list, &n, err));
    c->progress.known += count_rows(list, n);
    return KL_OK;
}

static enum kl_rc compact_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct compaction *c = ctx;
    c->build.scope = *scope;
    if (*c->build.stop) {
        return kl_fail(err, KL_E_CANCELLED, "the compaction was stopped");
    }
    kl__cold_lock_exclusive(c->build.engine, c->build.table->id);
    enum kl_rc rc = kl__compact_partition(&c->build, true, &c->progress, &c->merged, err);
    kl__cold_unlock(c->build.engine, c->build.table->id);
    return rc;
}

/* Runs a compaction job, which thoroughly compacts every partition of its table. */
static enum kl_rc run_compaction(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    if (kl__job_needs_groups(e, job)) {
        return kl__task_run_job(e, job, err);
    }
    struct compaction c = {0};
    enum kl_rc rc = kl__segment_build_init(&c.build, e, kl__job_table(job), kl__job_stop(job));
    if (rc == KL_OK) {
        rc = kl__each_partition_in(e, KL_CF_SEG, c.build.table->id, count_partition, &c, err);
        c.progress.job = job;
        kl__job_set_message(
            job, "Compacting %llu rows of %s", (unsigned long long)c.progress.known, c.build.table->qualified.ptr);
        rc = rc == KL_OK ? kl__each_partition(e, c.build.table->id, compact_scope, &c, err) : rc;
        kl__job_set_message(job, "Compaction completed: %s:%s (%llu files merged)", c.build.table->ns,
            c.build.table->name, (unsigned long long)c.merged);
    }
    rc = kl__segment_build_ended(&c.build, rc, err);
    kl__segment_build_deinit(&c.build);
    kl__garbage_sweep(e, 1000);
    return rc;
}

const struct kl__job_kind kl__compact_kind = {"compact", "CO", 1, true, run_compaction, NULL};

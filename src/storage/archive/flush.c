/* A flush moves the oldest rows of a partition from the hot store into a segment, in four steps (flush_segment):
 *
 *   begin    from now on, the writer adds a delete mark for each version up to _seq X that it removes
 *            (kl__flush_watermark)
 *   write    the rows of a snapshot up to X are written to a Parquet file in the partition's storage
 *   commit   the writer adds one record to the seg column family, which raises the partition's watermark to the
 *            segment's last _seq
 *   purge    the hot copies, which are no longer read, are deleted
 *
 * Why a read sees each row exactly once. A scan reads the watermark, the segment records, the delete marks and the hot
 * rows from one snapshot. It takes the rows up to the watermark from segments, and only the later ones from the hot
 * store (kl__scan_tiers). A snapshot from before the commit has the old watermark and all hot rows, because the purge
 * is a later commit. A snapshot from after it has the new watermark, and ignores the hot copies, purged or not.
 *
 * Why no removed version returns. The snapshot is taken after `begin` has completed. A version that was replaced or
 * deleted before `begin` is therefore not in the file. One that is removed later may be in the file, but the commit
 * that removes it also writes its delete mark: because of the flush's registration until `commit`, and because of the
 * watermark afterwards. The writer thread orders all of these, so no removal falls between the two cases.
 *
 * Why a crash loses nothing. The hot rows are deleted only after the commit, and the commit happens only after the file
 * is stored, in a cluster on a quorum of nodes or in a remote storage (store_and_commit in segment_writer.c).
 *
 *   before the commit   all rows are still hot. The file got a garbage record before it was moved to the storage, so
 *                       files/garbage.c deletes it. The delete marks refer to versions that no later flush can read.
 *   after the commit    hot copies remain, which the partition's next flush deletes first.
 *
 * Only one flush job runs for a table at a time (kl__table_job), and it gives each partition to one thread. Several
 * threads flush partitions concurrently, so that they share disk syncs and commits. Flushing thousands of users with a
 * few rows each therefore takes only seconds. */
#include "catalog/account_table.h"
#include "os/pacing.h"
#include "storage/archive/archive.h"
#include "storage/archive/segment_writer.h"
#include "storage/files/garbage.h"
#include "storage/jobs/tasks.h"

#include <stdlib.h>

#define COPIES 256 /* number of already archived rows deleted from the hot store per commit */
/* if fewer rows than this were archived, they are deleted from the hot store individually, not as a range */
#define FEW 4096
#define VALUES_BYTES ((size_t)64 << 20)
#define LISTED_MAX 10000 /* maximum number of partitions listed at a time */
#define THREADS 32       /* maximum number of flush threads; while clients are active, os/pacing.h admits fewer */

/* ---- state and writer commands ---- */

struct listed {
    struct listed *next;
    struct kl_scope scope; /* the partition's scope; the bytes of its user name are allocated after this struct */
};

/* The state of a flush job, shared by the threads that flush its partitions. */
struct flushes {
    struct kl__segment_build build; /* used only by the job's own thread */
    struct kl__job *job;
    bool only_due;
    size_t partitions, listed;
    pthread_mutex_t lock;
    /* The following fields are protected by lock while the threads run. */
    struct listed *list;
    size_t done; /* partitions finished, used for progress because counting rows would add a tenth to the flush time */
    uint64_t rows, files, merged;
    enum kl_rc rc; /* result of the first partition that failed */
    struct kl_err err;
};

/* The state of one thread of a flush job. */
struct flush {
    struct kl__segment_build build;
    struct flushes *all; /* NULL outside a flush job */
    int64_t watermark;   /* last _seq of the partition's newest segment */
    int64_t upto;        /* highest _seq that the current segment may contain */
    int64_t limit;       /* the flush policy keeps the rows above this _seq hot */
    size_t n;            /* number of rows in the current segment */
    bool has_read_all;   /* the current segment has the last row, so it did not end because it was full */
    const int64_t *few;  /* _seq values of the archived rows that the writer deletes from the hot store next */
    size_t n_few;
    /* First _seq of the range of archived rows to delete from the hot store; the range ends at `watermark`. */
    int64_t first_copy;
    int64_t first; /* oldest _seq flushed from the partition, or 0 if not yet known */
    uint64_t rows, files, merged;
};

static struct flush *flush_of(struct kl__cmd *c) {
    return KL_CONTAINER_OF(KL__SEGMENT_BUILD_OF(c), struct flush, build);
}

/* Registers the flush with the shard, and fixes its upper bound. Runs on the writer thread, so every version that is
 * written later has a higher _seq. */
static enum kl_rc apply_begin(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct flush *f = flush_of(c);
    (void)w;
    f->upto = kl__flushing_begin(s, f->build.table->id, f->build.scope.user);
    f->upto = KL_MIN(f->upto, f->limit);
    return KL_OK;
}

static enum kl_rc apply_end(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct flush *f = flush_of(c);
    (void)w;
    kl__flushing_end(s, f->build.table->id, f->build.scope.user);
    return KL_OK;
}

static enum kl_rc apply_commit(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    struct kl__segment_build *m = KL__SEGMENT_BUILD_OF(c);
    char table[KL__COLD_KEY_BYTES];
    KL_TRY(kl__segment_build_may_commit(m, w, &c->err));

    kl__segment_build_put(m, w, s, m->segment.last_seq);

    /* A restarted server and a follower learn from this record that the table has segments (kl__may_have_segments). It
     * must be in the same commit, or their scans would miss the archived rows. */
    kl_batch_put(s->batch, KL_CF_META, kl__cold_table_key(m->table->id, m->scope.shard, table), KL_S("\x01"));
    return KL_OK;
}

/* ---- reading the rows ---- */

/* A row source that returns at most KL__SEGMENT_ROWS rows of another source, and reports progress. */
struct limited {
    struct kl_source source;
    struct kl_source *from;
    struct flush *flush;
};

/* Returns the next row and updates the job's progress. Returns KL_E_END once the segment is full. */
static enum kl_rc limited_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct limited *t = KL_CONTAINER_OF(source, struct limited, source);
    struct flush *f = t->flush;
    if (f->n == KL__SEGMENT_ROWS) {
        return KL_E_END;
    }
    enum kl_rc rc = t->from->next(t->from, row, err);
    f->has_read_all = rc == KL_E_END;
    KL_TRY(rc);
    f->n++;
    /* Estimate the job's progress from the row's _seq, assuming that _seq values are evenly distributed. A job with
     * several partitions reports the number of finished partitions instead. */
    f->first = f->first == 0 ? row[0].i : f->first;
    if (f->all != NULL && f->all->partitions == 1) {
        kl__job_progress(f->all->job, (double)(row[0].i - f->first) / (double)KL_MAX(f->upto - f->first, (int64_t)1));
    }
    return KL_OK;
}

static void limited_close(struct kl_source *source) { (void)source; }

/* Writes the hot rows with watermark < _seq <= upto, including tombstones, to a segment, and commits it. Returns
 * KL_E_END if the snapshot has no such rows. */
static enum kl_rc write_segment(struct flush *f, struct kl_snapshot *snap, struct kl_err *err) {
    kl_auto_arena values;
    kl_arena_init(&values, VALUES_BYTES);
    struct limited limited = {.source = {.next = limited_next, .close = limited_close}, .flush = f};
    struct kl_scan scan;

    KL_TRY(kl__segment_build_refresh(&f->build, err));
    KL_TRY(kl__segment_build_scan(&f->build, snap, &values, &scan, err));
    scan.after_seq = f->watermark;
    scan.upto_seq = f->upto;

    KL_TRY(kl__scan_rows(f->build.engine, &scan, &limited.from));
    enum kl_rc rc = kl__segment_build_write(&f->build, &limited.source, err);
    limited.from->close(limited.from);
    return rc;
}

/* ---- hot copies ---- */

static struct kl_slice key_of(const struct flush *f, int64_t seq, struct kl_key *key) {
    kl_key_row(key, &f->build.scope, f->build.table->id, seq);
    return kl_key_view(key);
}

/* Deletes a group of already archived rows from the hot store in the writer's next batch. The job's thread does not
 * write the deletions itself, because it has a low priority and could hold the store's log while waiting for a CPU. */
static enum kl_rc apply_few(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct flush *f = flush_of(c);
    struct kl_key key;
    (void)w;
    for (size_t i = 0; i < f->n_few; i++) {
        kl_batch_del(s->batch, KL_CF_ROW, key_of(f, f->few[i], &key));
    }
    return KL_OK;
}

static enum kl_rc delete_few(struct flush *f, const int64_t *seqs, size_t n, struct kl_err *err) {
    for (size_t at = 0; at < n; at += COPIES) {
        f->few = seqs + at;
        f->n_few = KL_MIN(n - at, (size_t)COPIES);
        KL_TRY(kl_fault_check("flush.copies", err));
        KL_TRY(kl__segment_build_step(&f->build, apply_few, err));
    }
    return KL_OK;
}

/* Deletes the archived rows from the hot store with a range deletion. While the range deletion is in the same file or
 * memtable as the deleted keys, an iterator steps through those keys one by one without checking its bound. The last
 * key is therefore deleted individually, outside the range, so that a backward scan checks its bound there and
 * stops. */
static enum kl_rc apply_many(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct flush *f = flush_of(c);
    struct kl_key first, last;
    (void)w;
    kl_batch_del_range(s->batch, KL_CF_ROW, key_of(f, f->first_copy, &first), key_of(f, f->watermark, &last));
    kl_batch_del(s->batch, KL_CF_ROW, kl_key_view(&last));
    return KL_OK;
}

/* Deletes all hot rows up to the partition's last archived _seq. Every reader of the partition must check all of its
 * range deletions, so one is used only for many rows, where deleting each key would dominate the flush time. */
static enum kl_rc delete_copies(struct flush *f, struct kl_err *err) {
    struct kl__partition p = {.engine = f->build.engine, .table = f->build.table, .scope = f->build.scope};
    int64_t seqs[FEW];
    size_t n = 0;
    struct kl_iter *it = kl__partition_iter(&p, KL_CF_ROW);
    for (kl_iter_seek_first(it); n < FEW && kl_iter_valid(it) && kl_key_row_seq(kl_iter_key(it)) <= f->watermark;
         kl_iter_next(it)) {
        seqs[n++] = kl_key_row_seq(kl_iter_key(it));
    }
    KL_TRY(kl_iter_end(it, KL_OK, err));

    if (n < FEW) {
        return delete_few(f, seqs, n, err);
    }
    f->first_copy = seqs[0];
    KL_TRY(kl_fault_check("flush.copies", err));
    return kl__segment_build_step(&f->build, apply_many, err);
}

/* ---- flushing a partition ---- */

static void notify_listener(const struct flush *f) {
    const struct kl_engine_listener *l = &f->build.engine->options.listener;
    const struct kl_flushed flushed = {.table = f->build.table,
        .user = f->build.scope.user,
        .rows = f->build.segment.rows,
        .last_seq = f->build.segment.last_seq};
    if (l->flushed != NULL) {
        l->flushed(l->ctx, &flushed);
    }
}

/* Flushes one segment of the partition, and then compacts the newest segments. Returns KL_E_END if there were no
 * rows. */
static enum kl_rc flush_segment(struct flush *f, struct kl_err *err) {
    struct kl_engine *e = f->build.engine;
    const struct kl__partition p = {.engine = e, .table = f->build.table, .scope = f->build.scope};
    KL_TRY(kl__watermark(&p, &f->watermark, err)); /* kl__flush_upto may have raised it since the previous segment */
    if (f->first == 0) { /* a crash or failure in the last flush may have left archived rows in the hot store */
        KL_TRY(delete_copies(f, err));
    }
    if (f->limit <= f->watermark) {
        return KL_E_END;
    }

    /* The step returns after its batch has ended, so the snapshot includes every removal that was made without a delete
     * mark. If the snapshot came first, such a version could be written to the file and become live again. */
    KL_TRY(kl_fault_check("flush.begin", err));
    KL_TRY(kl__segment_build_step(&f->build, apply_begin, err));
    struct kl_snapshot *snap = kl_snapshot_take(e->options.store);
    enum kl_rc rc = write_segment(f, snap, err);
    kl_snapshot_release(e->options.store, snap);

    /* Unregister after a failure too. If this step fails itself, the remaining registration only causes unnecessary
     * delete marks, and the next flush reuses it. */
    struct kl_err ignored;
    (void)kl__segment_build_step(&f->build, apply_end, &ignored);
    KL_TRY(rc);

    f->rows += f->build.segment.rows;
    f->files++;
    notify_listener(f);

    /* Purge up to the segment's last row, not up to f->upto: a full segment ends earlier, and the rest is only hot. */
    f->watermark = f->build.segment.last_seq;
    KL_TRY(delete_copies(f, err));
    return kl__compact_partition(&f->build, false, NULL, &f->merged, err);
}

/* Flushes the hot rows of the partition up to f->limit, one segment at a time. */
static enum kl_rc flush_rows(struct flush *f, struct kl_err *err) {
    struct kl_engine *e = f->build.engine;
    f->first = 0;
    if (f->limit == 0 || f->build.table->options.flush_rows == KL_FLUSH_NEVER) {
        return KL_OK;
    }

    for (f->has_read_all = false; !f->has_read_all;) {
        kl_arena_reset(&f->build.arena);
        f->n = 0;
        if (*f->build.stop) {
            return kl_fail(err, KL_E_CANCELLED, "the flush was stopped");
        }

        /* The lock is released after each segment, so that a long flush does not hold up an erasure, an index build or
         * STORAGE COMPACT, which take it exclusively. So does a flush outside the table's flush job. */
        if (f->all != NULL) {
            kl__cold_lock_shared(e, f->build.table->id);
        } else {
            kl__cold_lock_exclusive(e, f->build.table->id);
        }
        enum kl_rc rc = flush_segment(f, err);
        kl__cold_unlock(e, f->build.table->id);
        if (rc != KL_OK) {
            return rc == KL_E_END ? KL_OK : rc;
        }
    }
    return KL_OK;
}

/* Flushes the hot rows of a partition, or those that its policy selects. */
static enum kl_rc flush_partition(struct flush *f, const struct kl_scope *scope, struct kl_err *err) {
    f->build.scope = *scope;
    f->limit = KL_SEQ_MAX;
    if (f->all->only_due) {
        KL_TRY(kl__flush_due(f->build.engine, f->build.table, scope, &f->limit, err));
    }
    return flush_rows(f, err);
}

enum kl_rc kl__flush_upto(const struct kl__segment_build *like, int64_t upto, struct kl_err *err) {
    struct flush f = {.limit = upto};
    enum kl_rc rc = KL_OK; /* a dropped table needs no flush */
    if (kl__segment_build_init(&f.build, like->engine, like->table->id, like->stop) == KL_OK) {
        f.build.scope = like->scope;
        f.build.commit = apply_commit;
        kl__cold_register_table(like->engine, like->table->id);
        rc = flush_rows(&f, err);
    }
    kl__segment_build_deinit(&f.build);
    return rc;
}

/* ---- flushing many partitions ---- */

static struct listed *take_listed(struct flushes *all) {
    pthread_mutex_lock(&all->lock);
    struct listed *l = all->rc == KL_OK ? all->list : NULL;
    all->list = l != NULL ? l->next : all->list;
    pthread_mutex_unlock(&all->lock);
    return l;
}

static void end_partition(struct flushes *all, enum kl_rc rc, const struct kl_err *err) {
    pthread_mutex_lock(&all->lock);
    if (rc != KL_OK && all->rc == KL_OK) {
        all->rc = rc;
        all->err = *err;
    }
    all->done++;
    kl__job_progress(all->job, (double)all->done / (double)KL_MAX(all->partitions, all->done));
    pthread_mutex_unlock(&all->lock);
}

/* Flushes partitions from the shared list until it is empty or one has failed, then adds its totals to the job's. Runs
 * on each of the job's threads. */
static void *flush_thread(void *arg) {
    struct flushes *all = arg;
    struct flush f = {.all = all};
    struct listed *l;
    struct kl_err err;
    kl_err_clear(&err);

    /* Each thread has its own build. If the table has been dropped, end_partition records that failure, which stops the
     * other threads. */
    enum kl_rc rc = kl__segment_build_init(&f.build, all->build.engine, all->build.table->id, all->build.stop);
    f.build.commit = apply_commit;
    kl_pacing_begin();
    while ((l = take_listed(all)) != NULL) {
        kl_pace();
        if (rc == KL_OK) {
            rc = flush_partition(&f, &l->scope, &err);
        }
        end_partition(all, rc, &err);
        free(l);
    }
    kl_pacing_end();
    kl__segment_build_deinit(&f.build);

    pthread_mutex_lock(&all->lock);
    all->rows += f.rows;
    all->files += f.files;
    all->merged += f.merged;
    pthread_mutex_unlock(&all->lock);
    return NULL;
}

static void free_list(struct flushes *all) {
    for (struct listed *l = all->list, *next; l != NULL; l = next) {
        next = l->next;
        free(l);
    }
    all->list = NULL;
    all->listed = 0;
}

/* Flushes the listed partitions on up to THREADS threads, and empties the list. Returns the first error. */
static enum kl_rc flush_listed(struct flushes *all, struct kl_err *err) {
    pthread_t threads[THREADS];
    size_t n = 1; /* number of threads, starting at 1 for the calling thread */
    while (n < KL_MIN(all->listed, (size_t)THREADS) && kl_thread_start(&threads[n], flush_thread, all) == 0) {
        n++;
    }

    /* The calling thread works too, so the list is flushed even if no thread could be started. */
    flush_thread(all);
    while (--n > 0) {
        pthread_join(threads[n], NULL);
    }

    free_list(all);
    if (all->rc != KL_OK) {
        *err = all->err;
    }
    return all->rc;
}

static void list_partition(struct flushes *all, const struct kl_scope *scope) {
    struct listed *l = kl_xmalloc(sizeof(*l) + scope->user.len);
    *l = (struct listed){all->list, {scope->shard, scope->kind, kl_slice(l + 1, scope->user.len)}};
    if (scope->user.len > 0) {
        memcpy(l + 1, scope->user.ptr, scope->user.len);
    }
    all->list = l;
    all->listed++;
}

static enum kl_rc each_partition(struct flushes *all, kl__visit_partition *visit, struct kl_err *err) {
    if (all->only_due) {
        return kl__flush_each_due(all->build.engine, all->build.table->id, visit, all, err);
    }
    return kl__each_partition_in(all->build.engine, KL_CF_ROW, all->build.table->id, visit, all, err);
}

static enum kl_rc check_stop(const struct flushes *all, struct kl_err *err) {
    return *all->build.stop ? kl_fail(err, KL_E_CANCELLED, "the flush was stopped") : KL_OK;
}

static enum kl_rc find_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct flushes *all = ctx;
    KL_TRY(check_stop(all, err));
    if (all->partitions++ < LISTED_MAX) {
        list_partition(all, scope);
    }
    return KL_OK;
}

static enum kl_rc find_and_flush(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct flushes *all = ctx;
    KL_TRY(check_stop(all, err));
    list_partition(all, scope);
    return all->listed == LISTED_MAX ? flush_listed(all, err) : KL_OK;
}

/* Finds and flushes the table's partitions. Finding them can be slow because a scan must skip every recently archived
 * row, so the list from the first search is used directly unless it exceeds LISTED_MAX. In that case, a second search
 * flushes them in groups. After a failure, the caller frees the list. */
static enum kl_rc flush_partitions(struct flushes *all, struct kl_err *err) {
    KL_TRY(each_partition(all, find_partition, err));
    if (all->partitions > LISTED_MAX) {
        free_list(all);
        KL_TRY(each_partition(all, find_and_flush, err));
    }
    return flush_listed(all, err);
}

/* Runs a flush job, and then reclaims the space in the hot store. Returns KL_E_UNCHANGED if there was nothing to
 * flush. */
static enum kl_rc run_flush(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct flushes all = {.job = job, .lock = PTHREAD_MUTEX_INITIALIZER};
    int64_t start_ns = kl_clock_mono_ns();
    all.only_due = kl_slice_eq(kl_slice_str(kl__job_subject(job)), KL__FLUSH_DUE);
    if (!all.only_due && kl__job_needs_groups(e, job)) {
        return kl__task_run_job(e, job, err);
    }

    if (kl__segment_build_init(&all.build, e, kl__job_table(job), kl__job_stop(job)) != KL_OK) {
        enum kl_rc rc = kl__segment_build_ended(&all.build, KL_OK, err);
        kl__segment_build_deinit(&all.build);
        return rc;
    }

    /* This must precede the first `begin`: for an unregistered table, the writer adds no delete marks and readers look
     * for no segments. */
    const struct kl_table *t = all.build.table;
    kl__cold_register_table(e, t->id);

    kl__job_set_message(job, "Moving rows of %s", t->qualified.ptr);
    enum kl_rc rc = flush_partitions(&all, err);
    free_list(&all);
    kl__job_set_message(job, "Flushed %s:%s successfully (%llu rows, %llu files)", t->ns, t->name,
        (unsigned long long)all.rows, (unsigned long long)all.files);
    rc = kl__segment_build_ended(&all.build, rc, err);
    kl__segment_build_deinit(&all.build);

    /* Both a merge and a failed flush can leave unreferenced files. */
    if (all.merged > 0 || rc != KL_OK) {
        kl__garbage_sweep(e, 0);
    }
    if (all.files > 0) {
        kl_histogram_ns_shared(&e->stats.flush_ns, kl_clock_mono_ns() - start_ns);
    }
    KL_TRY(rc);
    return all.files > 0 ? KL_OK : KL_E_UNCHANGED;
}

const struct kl__job_kind kl__flush_kind = {.name = "flush", .prefix = "FL", .retried = true, .run = run_flush};

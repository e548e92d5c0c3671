/* Flush: the oldest rows of a partition move from the hot store into a segment.
 *
 *   begin    on the writer: from now on it marks every version up to _seq X that goes (kl__flush_watermark)
 *   write    a snapshot, read up to X, becomes a Parquet file; the file goes to the partition's storage
 *   commit   on the writer: one record in the seg family. Every reader from then on finds the rows in the segment,
 *            earlier snapshots in the hot store
 *   purge    the hot copies, which nobody reads any more, are deleted
 *
 * Versions that were replaced or deleted while the file was written are in it, with their marks. A crash before the
 * commit leaves a file that nobody names; one after it leaves hot copies, which the partition's next flush deletes.
 * Marks without a segment do nothing.
 *
 * Each step of a partition ends with a sync. Threads flush several partitions at once, so that one sync of the disk,
 * and one commit of a writer, go for many: thousands of users with some rows each take seconds. */
#include "engine/archive/archive.h"
#include "engine/archive/segment_writer.h"

#include <stdlib.h>

#define COPIES 256 /* hot rows that are deleted at once */
#define FEW 4096   /* hot rows that are deleted one by one */
#define VALUES_BYTES ((size_t)64 << 20)
#define LISTED_MAX 10000 /* partitions */
#define THREADS 32       /* most of them wait for the disk */

/* ---- one partition ---- */

struct listed {
    struct listed *next;
    struct kl_scope scope; /* its user is behind the struct */
};

/* A job, and the threads that share its partitions. */
struct flushes {
    struct kl__segment_build m; /* of the job's thread */
    struct kl__job *job;
    bool only_due;
    size_t partitions, listed;
    pthread_mutex_t lock;
    /* guarded by lock while threads run */
    struct listed *list;
    size_t done; /* partitions: their rows are not counted, which takes as long as a tenth of the flush */
    uint64_t rows, files, merged, bytes;
    enum kl_rc rc; /* of the first partition that failed */
    struct kl_err err;
};

/* One thread of the job. */
struct flush {
    struct kl__segment_build m;
    struct flushes *all;
    int64_t watermark, upto;
    size_t n;           /* rows of the segment */
    const int64_t *few; /* hot copies that the writer deletes next */
    size_t n_few;
    int64_t first_copy; /* of many, up to the watermark */
    int64_t first;      /* oldest _seq of the partition; 0: not yet known */
    uint64_t rows, files, merged, bytes;
};

static struct flush *flush_of(struct kl__cmd *c) { return KL_CONTAINER_OF(KL__SEGMENT_BUILD_OF(c), struct flush, m); }

static enum kl_rc apply_begin(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct flush *f = flush_of(c);
    (void)w;
    f->upto = kl__flushing_begin(s, f->m.table->id, f->m.scope.user);
    return KL_OK;
}

static enum kl_rc apply_end(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct flush *f = flush_of(c);
    (void)w;
    kl__flushing_end(s, f->m.table->id, f->m.scope.user);
    return KL_OK;
}

static enum kl_rc apply_commit(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct kl__segment_build *m = KL__SEGMENT_BUILD_OF(c);
    char table[KL__COLD_KEY_BYTES];
    KL_TRY(kl__segment_build_may_commit(m, w, &c->err));
    kl__segment_build_put(m, s, m->segment.last_seq);
    kl_batch_put(s->batch, KL_CF_META, kl__cold_table_key(m->table->id, m->scope.shard, table), KL_S("\x01"));
    return KL_OK;
}

/* ---- its rows ---- */

/* Passes on at most KL__SEGMENT_ROWS. */
struct taken {
    struct kl_source source;
    struct kl_source *from;
    struct flush *flush;
};

static enum kl_rc taken_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct taken *t = KL_CONTAINER_OF(source, struct taken, source);
    struct flush *f = t->flush;
    if (f->n == KL__SEGMENT_ROWS) {
        return KL_E_END;
    }
    KL_TRY(t->from->next(t->from, row, err));
    f->n++;
    /* The rows of a partition are taken to have come evenly. Of many partitions, those that are done say enough. */
    f->first = f->first == 0 ? row[0].i : f->first;
    if (f->all->partitions == 1) {
        kl__job_progress(f->all->job, (double)(row[0].i - f->first) / (double)KL_MAX(f->upto - f->first, (int64_t)1));
    }
    return KL_OK;
}

static void taken_close(struct kl_source *source) { (void)source; }

static enum kl_rc write_rows(struct flush *f, struct kl_snapshot *snap, struct kl_arena *values, struct kl_err *err) {
    struct taken taken = {.source = {.next = taken_next, .close = taken_close}, .flush = f};
    struct kl_scan scan;
    KL_TRY(kl__segment_build_refresh(&f->m, err));
    KL_TRY(kl__segment_build_scan(&f->m, snap, values, &scan, err));
    scan.after_seq = f->watermark;
    scan.upto_seq = f->upto;
    KL_TRY(kl__scan_rows(f->m.engine, &scan, &taken.from));
    enum kl_rc rc = kl__make_segment(&f->m, &taken.source, err);
    taken.from->close(taken.from);
    return rc;
}

/* ---- hot copies ---- */

static struct kl_slice key_of(const struct flush *f, int64_t seq, struct kl_key *room) {
    kl_key_row(room, &f->m.scope, f->m.table->id, seq);
    return kl_key_view(room);
}

/* Deletes some copies in the writer's next batch. The job's own thread runs at low priority, and would hold the store's
 * log while it waits for a processor. */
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
        KL_TRY(kl__segment_build_step(&f->m, apply_few, err));
    }
    return KL_OK;
}

/* An iterator goes through a deleted range key by key as long as the range is in one file or memtable with them, and
 * looks at its bound only between keys that are not in it. So the last key is deleted by itself: a walk backward stops
 * there. */
static enum kl_rc apply_many(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct flush *f = flush_of(c);
    struct kl_key first, last;
    (void)w;
    kl_batch_del_range(s->batch, KL_CF_ROW, key_of(f, f->first_copy, &first), key_of(f, f->watermark, &last));
    kl_batch_del(s->batch, KL_CF_ROW, kl_key_view(&last));
    return KL_OK;
}

/* All hot rows up to the watermark. Each reader of the partition looks through all of its ranges, so there is one only
 * for many rows: their keys would take longer than all else that a flush does. */
static enum kl_rc delete_copies(struct flush *f, struct kl_err *err) {
    struct kl__partition p = {.engine = f->m.engine, .table = f->m.table, .scope = f->m.scope};
    int64_t seqs[FEW];
    size_t n = 0;
    struct kl_iter *it = kl__partition_iter(&p, KL_CF_ROW);
    for (kl_iter_seek_first(it); n < FEW && kl_iter_valid(it) && kl_key_row_seq(kl_iter_key(it)) <= f->watermark;
         kl_iter_next(it)) {
        seqs[n++] = kl_key_row_seq(kl_iter_key(it));
    }
    enum kl_rc rc = kl_iter_status(it, err);
    kl_iter_free(it);
    if (rc != KL_OK || n < FEW) {
        return rc != KL_OK ? rc : delete_few(f, seqs, n, err);
    }
    f->first_copy = seqs[0];
    KL_TRY(kl_fault_check("flush.copies", err));
    return kl__segment_build_step(&f->m, apply_many, err);
}

/* ---- the whole ---- */

static void tell_listener(const struct flush *f) {
    const struct kl_engine_listener *l = &f->m.engine->o.listener;
    const struct kl_flushed what = {
        .table = f->m.table, .user = f->m.scope.user, .rows = f->m.segment.rows, .last_seq = f->m.segment.last_seq};
    if (l->flushed != NULL) {
        l->flushed(l->ctx, &what);
    }
}

/* One segment. KL_E_END: there was no row. */
static enum kl_rc flush_once(struct flush *f, struct kl_err *err) {
    struct kl_err ignored;
    struct kl_arena values;
    if (f->first == 0) { /* a crash or a failure since the last flush may have left some */
        KL_TRY(kl__watermark(&(struct kl__partition){.engine = f->m.engine, .table = f->m.table, .scope = f->m.scope},
            &f->watermark, err));
        KL_TRY(delete_copies(f, err));
    }
    KL_TRY(kl_fault_check("flush.begin", err));
    KL_TRY(kl__segment_build_step(&f->m, apply_begin, err));
    kl_arena_init(&values, VALUES_BYTES);
    struct kl_snapshot *snap = kl_snapshot_take(f->m.engine->o.store);
    enum kl_rc rc = write_rows(f, snap, &values, err);
    kl_snapshot_release(f->m.engine->o.store, snap);
    kl_arena_deinit(&values);
    kl__segment_build_step(&f->m, apply_end, &ignored);
    if (rc == KL_OK) {
        f->rows += f->m.segment.rows;
        f->files++;
        f->bytes += f->m.segment.bytes;
        tell_listener(f);
        f->watermark = f->m.segment.last_seq;
        rc = delete_copies(f, err);
    }
    return rc == KL_OK ? kl__compact_partition(&f->m, false, NULL, &f->merged, err) : rc;
}

static enum kl_rc flush_partition(struct flush *f, const struct kl_scope *scope, struct kl_err *err) {
    enum kl_rc rc;
    f->m.scope = *scope;
    f->first = 0;
    do {
        kl_arena_reset(&f->m.arena);
        f->n = 0;
        if (*f->m.stop) {
            return kl_fail(err, KL_E_CANCELLED, "the flush was stopped");
        }
        kl__cold_move_partition(f->m.engine, f->m.table->id);
        rc = flush_once(f, err);
        kl__cold_let_move(f->m.engine, f->m.table->id);
    } while (rc == KL_OK && f->n == KL__SEGMENT_ROWS);
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- many partitions ---- */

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

static void *flush_some(void *arg) {
    struct flushes *all = arg;
    struct flush f = {.all = all};
    struct listed *l;
    struct kl_err err;
    kl_err_clear(&err);
    enum kl_rc rc = kl__segment_build_init(&f.m, all->m.engine, all->m.table->id, all->m.stop);
    f.m.commit = apply_commit;
    while ((l = take_listed(all)) != NULL) {
        rc = rc == KL_OK ? flush_partition(&f, &l->scope, &err) : rc;
        end_partition(all, rc, &err);
        free(l);
    }
    kl__segment_build_deinit(&f.m);
    pthread_mutex_lock(&all->lock);
    all->rows += f.rows;
    all->files += f.files;
    all->merged += f.merged;
    all->bytes += f.bytes;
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

static enum kl_rc flush_listed(struct flushes *all, struct kl_err *err) {
    pthread_t threads[THREADS];
    size_t n = 1; /* this one */
    while (n < KL_MIN(all->listed, (size_t)THREADS) && kl_thread_start(&threads[n], flush_some, all) == 0) {
        n++;
    }
    flush_some(all);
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

static enum kl_rc is_due(const struct flushes *all, const struct kl_scope *scope, bool *ret, struct kl_err *err) {
    *ret = true;
    KL_TRY(all->only_due ? kl__flush_due(all->m.engine, all->m.table, scope, ret, err) : KL_OK);
    return *all->m.stop ? kl_fail(err, KL_E_CANCELLED, "the flush was stopped") : KL_OK;
}

static enum kl_rc find_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct flushes *all = ctx;
    bool due;
    KL_TRY(is_due(all, scope, &due, err));
    if (due && all->partitions++ < LISTED_MAX) {
        list_partition(all, scope);
    }
    return KL_OK;
}

static enum kl_rc find_and_flush(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct flushes *all = ctx;
    bool due;
    KL_TRY(is_due(all, scope, &due, err));
    if (due) {
        list_partition(all, scope);
    }
    return all->listed == LISTED_MAX ? flush_listed(all, err) : KL_OK;
}

/* Finding them steps over every row that was moved lately: where they are few, and may be large, that is done once. */
static enum kl_rc flush_partitions(struct flushes *all, struct kl_err *err) {
    struct kl_engine *e = all->m.engine;
    enum kl_rc rc = kl__each_in(e, KL_CF_ROW, all->m.table->id, find_partition, all, err);
    if (rc == KL_OK && all->partitions > LISTED_MAX) {
        free_list(all);
        rc = kl__each_in(e, KL_CF_ROW, all->m.table->id, find_and_flush, all, err);
    }
    rc = rc == KL_OK ? flush_listed(all, err) : rc;
    free_list(all);
    return rc;
}

static enum kl_rc run_flush(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct flushes all = {.job = job, .lock = PTHREAD_MUTEX_INITIALIZER};
    int64_t start_ns = kl_clock_mono_ns();
    if (kl__segment_build_init(&all.m, e, kl__job_table(job), kl__job_stop(job)) != KL_OK) {
        enum kl_rc rc = kl__segment_build_ended(&all.m, KL_OK, err);
        kl__segment_build_deinit(&all.m);
        return rc;
    }
    const struct kl_table *t = all.m.table;
    all.only_due = kl_slice_eq(kl_slice_str(kl__job_subject(job)), KL__FLUSH_DUE);
    kl__cold_note(e, t->id);
    kl__job_say(job, "Moving rows of %s", t->qualified.ptr);
    enum kl_rc rc = flush_partitions(&all, err);
    kl__job_say(job, "Flushed %s:%s successfully (%llu rows, %llu files)", t->ns, t->name, (unsigned long long)all.rows,
        (unsigned long long)all.files);
    rc = kl__segment_build_ended(&all.m, rc, err);
    kl__segment_build_deinit(&all.m);
    if (rc == KL_OK) { /* rows take twice as much there, or more */
        rc = kl_store_reclaim(e->o.store, KL_CF_ROW, 2 * all.bytes, err);
    }
    if (all.merged > 0 || rc != KL_OK) {
        kl__garbage_sweep(e, 0);
    }
    if (all.files > 0) {
        kl_histogram_ns_shared(&e->flush_ns, kl_clock_mono_ns() - start_ns);
    }
    return rc == KL_OK && all.files == 0 ? KL_E_UNCHANGED : rc;
}

const struct kl__job_kind kl__flush_kind = {"flush", "FL", 0, true, run_flush, NULL};

/* Shard writer threads.
 *
 * A writer is one thread with one bounded mailbox. It dequeues up to KL__DRAIN_MAX tasks, runs them, commits them
 * together and sends the responses. The next batch accumulates in the mailbox during the commit, except that a
 * cluster's leader starts further batches while it waits for a quorum (pipeline.h). The main kinds of tasks are:
 *
 *   kl__cmd        shares the batch; runs under a savepoint of its shard's kl_batch, so a failure rolls back only
 *                  that command
 *   kl_shard_call  a barrier if posted with kl_engine_call; the writer's pending commands are committed first
 *
 * turns.h describes how accounts share a writer. batch_commit.c commits a batch and finishes its commands.
 *
 * A catalog change runs on writer 0. If it affects other writers, as ALTER TABLE does, they are paused between batches.
 * This orders the schema change before the first row written under it on every writer, and keeps a check such as "the
 * table is empty" valid while the change is made. */
#include "storage/writer/writer.h"
#include "catalog/account_table.h"
#include "catalog/compare.h"
#include "catalog/privilege.h"
#include "commit/writers.h"
#include "os/pacing.h"
#include "storage/writer/batch_commit.h"
#include "storage/writer/exclusive.h"
#include "storage/writer/locks/locks.h"
#include "storage/writer/matcher.h"
#include "storage/writer/pipeline.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "storage/writer/stream/rows.h"
#include "storage/writer/timers.h"
#include "storage/writer/turns.h"
#include "storage/writer/watch.h"
#include "storage/writer/watchdog.h"
#include "topic_log/topic_log.h"

#include <stdio.h>
#include <stdlib.h>

#define DRAIN_BYTES ((size_t)1 << 30)
#define SCRATCH_BYTES ((size_t)256 << 20)
#define MOVED_CHANGES 4096 /* a transaction with more changes gives its list to the writer thread */

struct kl__shard *kl__shard(struct kl_engine *e, uint16_t id) {
    KL_ASSERT(id < e->n_shards);
    return &e->shards[id];
}

struct kl__shard *kl__writer_shard(struct kl__writer *w, uint16_t id) {
    for (size_t i = 0; i < w->n_own; i++) {
        if (w->own[i].id == id) {
            return &w->own[i];
        }
    }
    KL_ASSERT(w->kind == KL__ON_WRITER);
    return kl__shard(w->engine, id);
}

static struct kl__writer *writer_of(struct kl_engine *e, uint16_t shard) { return &e->writers[shard % e->n_writers]; }

/* ---- commands ---- */

/* Calls the command's `apply`. With sharding, fences the command here, so that it cannot fail the whole batch. */
static enum kl_rc apply_cmd(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    if (!kl__is_sharded(c->engine)) {
        return c->apply(c, w, s);
    }
    size_t first = kl_batch_count(s->batch);
    if (s->id != KL_SHARD_META && !kl__holds_lost_shard(c->engine, s->id)) {
        KL_TRY(kl__fence_shard(c->engine, s->id, NULL, NULL, &c->err));
    }
    KL_TRY(c->apply(c, w, s));
    return kl__fence_batch(c->engine, s->batch, first, &c->err);
}

void kl__writer_add(struct kl__writer *w, struct kl__cmd *c) {
    KL_ASSERT_ON_WRITER(w);
    kl_arena_reset(&w->scratch);
    c->next = NULL;
    *(w->last != NULL ? &w->last->next : &w->first) = c;
    w->last = c;
}

/* Applies a command under a savepoint, and adds it to the current batch. Postpones the command if another transaction
 * has exclusive use of its partition. Flushes the batch if it exceeds KL__BATCH_BYTES. */
static void run_cmd(struct kl_task *t) {
    struct kl__cmd *c = KL_CONTAINER_OF(t, struct kl__cmd, task);
    KL_ASSERT_ON_WRITER(writer_of(c->engine, c->shard));
    struct kl__writer *w = kl__writer_current();
    struct kl__shard *s = kl__shard(c->engine, c->shard);
    if (w->closed != NULL && c->is_closed != NULL && c->is_closed(c)) {
        kl__wait_for_opening(w, t);
        return;
    }

    /* The batch also holds the work of other clients, so a failure must undo exactly this command. */
    size_t changes = w->n_changes, topic_ops = kl_publisher_count(w->publisher);
    int64_t last_seq = s->last_seq;
    size_t ops = kl_batch_count(s->batch), bytes = kl_batch_bytes(s->batch) + kl_publisher_bytes(w->publisher);
    w->earlier_changes = changes;
    kl_batch_save_point(s->batch);

    c->rc = c->engine->follows ? kl__fail_not_leader(c->engine, &c->err) : apply_cmd(c, w, s);
    /* kl__journal_end must have run, or the rows would be committed without their undo history */
    KL_ASSERT(c->rc != KL_OK || w->journal == NULL);
    w->journal = NULL;
    w->quota.n = 0;

    if (c->rc != KL_OK) {
        kl_batch_rollback(s->batch);
        w->n_changes = changes;
        kl_publisher_truncate(w->publisher, topic_ops);
        s->last_seq = last_seq;
    } else if (kl_batch_count(s->batch) != ops || kl_publisher_count(w->publisher) != topic_ops) {
        c->durable = true;
        w->unsynced_ops += c->skips_sync ? kl_batch_count(s->batch) - ops : 0;
        s->dirty = true;
        w->bytes += kl_batch_bytes(s->batch) + kl_publisher_bytes(w->publisher) - bytes;
    }

    /* A failed command also waits for the commit, because its error may depend on an earlier write of the batch. */
    kl__writer_add(w, c);
    if (w->bytes > KL__BATCH_BYTES) {
        kl__writer_flush(w);
    }
}

enum kl_rc kl__cmd_post(struct kl__cmd *c) {
    c->task.run = run_cmd;
    return kl_mailbox_post(&writer_of(c->engine, c->shard)->box, &c->task);
}

enum kl_rc kl__cmd_post_in_turn(struct kl__cmd *c, uint64_t account) {
    c->task.run = run_cmd;
    struct kl__writer *w = writer_of(c->engine, c->shard);
    return kl__post_in_turn(&w->box, w->turn_counts, &c->task, account);
}

void kl__cmd_post_always(struct kl__cmd *c) {
    c->task.run = run_cmd;
    kl_mailbox_post_always(&writer_of(c->engine, c->shard)->box, &c->task);
}

static void run_cmd_alone(struct kl_task *t) {
    struct kl__writer *w = kl__writer_current();
    kl__writer_flush(w);
    kl__writer_refresh(w);
    kl__writers_pause_for_rows(w);
    run_cmd(t);
    kl__writer_flush(w);
    kl__writers_resume(w);
}

void kl__cmd_post_alone(struct kl__cmd *c) {
    KL_ASSERT(c->shard == KL_SHARD_META && c->is_closed == NULL && !kl__is_sharded(c->engine));
    c->task.run = run_cmd_alone;
    kl_mailbox_post_always(&c->engine->writers[0].box, &c->task);
}

void kl__awaited_init(struct kl__awaited *a, struct kl_engine *e, uint16_t shard,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s)) {
    *a = (struct kl__awaited){.cmd = {.engine = e, .shard = shard, .apply = apply, .finish = kl__awaited_finish}};
    kl__wait_init(&a->wait);
}

enum kl_rc kl__awaited_end(struct kl__awaited *a, enum kl_rc posted, struct kl_err *err) {
    enum kl_rc rc = posted;
    if (posted == KL_OK) {
        kl__wait_for(&a->wait);
        rc = a->cmd.rc;
        if (rc != KL_OK) {
            *err = a->cmd.err;
        }
    } else {
        kl_fail(
            err, rc, rc == KL_E_SHUTTING_DOWN ? "the server is shutting down" : "the server is overloaded, try again");
    }
    kl__wait_deinit(&a->wait);
    return rc;
}

static struct kl_slice copy_row(struct kl__writer *w, struct kl_slice row) {
    return row.len > 0 ? kl_arena_dup(&w->drain, row) : KL_S("");
}

enum kl_rc kl__writer_change(struct kl__writer *w, const struct kl_change *c, struct kl_err *err) {
    KL_GROW(w->changes, w->cap_changes, w->n_changes + 1);
    struct kl_change copy = *c;
    copy.new_row = copy_row(w, c->new_row);
    copy.old_row = copy_row(w, c->old_row);
    if (c->actor.len > 0) {
        copy.actor = kl_arena_dup(&w->drain, c->actor);
    }
    if (copy.new_row.ptr == NULL || copy.old_row.ptr == NULL || (copy.actor.ptr == NULL && c->actor.len > 0)) {
        return kl_fail_memory(err);
    }
    w->changes[w->n_changes++] = copy;
    return KL_OK;
}

/* ---- _seq values and the read set ---- */

int64_t kl__writer_seq(struct kl__writer *w, struct kl__shard *s) {
    if (w->kind == KL__PRIVATE) {
        return KL_PROVISIONAL_SEQ + w->n_seqs++;
    }
    int64_t seq = kl_snowflake_next_no_clock(w->engine->options.ids);
    s->last_seq = KL_MAX(s->last_seq, seq);
    return seq;
}

int64_t kl__writer_first_seq(struct kl__writer *w) {
    return w->kind == KL__PRIVATE ? KL_PROVISIONAL_SEQ + w->n_seqs : kl_snowflake_next(w->engine->options.ids);
}

enum kl_rc kl__writer_add_read(struct kl__writer *w, struct kl__shard *s, enum kl_cf cf, struct kl_slice key,
    struct kl_slice value, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    struct kl__key_read *k = KL_ARENA_NEW(&w->drain, struct kl__key_read);
    if (k != NULL) {
        *k = (struct kl__key_read){.next = w->read_set,
            .shard = s->id,
            .cf = cf,
            .key = kl_arena_dup(&w->drain, key),
            .value = value.ptr != NULL ? kl_arena_dup(&w->drain, value) : KL_SLICE_NONE};
    }
    KL_TRY_ALLOC(k != NULL && k->key.ptr != NULL && (value.ptr == NULL || k->value.ptr != NULL), err);
    w->read_set = k;
    return KL_OK;
}

enum kl_rc kl__writer_track_read(struct kl__writer *w, struct kl__shard *s, enum kl_cf cf, struct kl_slice key,
    struct kl_slice value, struct kl_err *err) {
    /* a key that this transaction has written was added to the read set before that write */
    bool is_tracked = w->kind != KL__PRIVATE || kl_batch_has(s->batch, cf, key);
    return is_tracked ? KL_OK : kl__writer_add_read(w, s, cf, key, value, err);
}

/* ---- changes of a transaction ---- */

/* Replaces the provisional _seq values in the row header with final ones. The new header is written in place if it
 * fits, which is the usual case; otherwise the row is copied. */
static enum kl_rc renumber_row(
    struct kl_arena *arena, struct kl_slice *row, int64_t seq, const struct kl_snowflake_block *seqs) {
    char bytes[KL_ROW_HEAD_MAX];
    struct kl_slice body;
    if (row->len == 0 || seq < KL_PROVISIONAL_SEQ) {
        return KL_OK;
    }
    struct kl_slice head = kl_row_resolve_seqs(*row, seq, seqs, bytes, &body);
    /* Casting away const is safe, because the row is in the arena, which is writable. */
    char *at = (char *)body.ptr - head.len;
    if (at < row->ptr) {
        at = kl_arena_alloc(arena, head.len + body.len);
        KL_TRY_ALLOC(at != NULL, NULL);
        memcpy(at + head.len, body.ptr, body.len);
    }
    memcpy(at, head.ptr, head.len);
    *row = kl_slice(at, head.len + body.len);
    return KL_OK;
}

/* Appends the changes of `from` to those of `w`. A long list is moved instead of copied, and `from` then has none. */
static void append_changes(struct kl__writer *w, struct kl__writer *from) {
    const size_t n = w->n_changes + from->n_changes;
    if (from->n_changes <= MOVED_CHANGES) {
        KL_GROW(w->changes, w->cap_changes, n);
        for (size_t i = 0; i < from->n_changes; i++) {
            w->changes[w->n_changes++] = from->changes[i];
        }
        return;
    }

    KL_GROW(from->changes, from->cap_changes, n);
    if (w->n_changes > 0) {
        memmove(from->changes + w->n_changes, from->changes, from->n_changes * sizeof(*w->changes));
        memcpy(from->changes, w->changes, w->n_changes * sizeof(*w->changes));
    }
    free(w->changes);
    w->changes = from->changes;
    w->cap_changes = from->cap_changes;
    w->n_changes = n;
    from->changes = NULL;
    from->n_changes = from->cap_changes = 0;
}

enum kl_rc kl__writer_take(
    struct kl__writer *w, struct kl__writer *from, const struct kl_snowflake_block *seqs, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__ON_WRITER && from->kind == KL__PRIVATE);
    for (size_t i = 0; i < from->n_changes; i++) {
        struct kl_change *c = &from->changes[i];
        if (renumber_row(&from->drain, &c->new_row, c->seq, seqs) != KL_OK ||
            renumber_row(&from->drain, &c->old_row, c->prev_seq, seqs) != KL_OK) {
            return kl_fail_memory(err);
        }
        c->seq = kl_seq_resolve(c->seq, seqs);
        c->prev_seq = kl_seq_resolve(c->prev_seq, seqs);
    }
    append_changes(w, from);

    KL_GROW(w->changing, w->cap_changing, w->n_changing + from->n_changing);
    for (size_t i = 0; i < from->n_changing; i++) {
        kl__key_change_begin(w->engine->cache.key_stamps, from->changing[i]);
        w->changing[w->n_changing++] = from->changing[i];
    }
    return KL_OK;
}

/* ---- keys that the batch changes ---- */

void kl__key_changing(struct kl__writer *w, struct kl_slice key) {
    uint64_t hash = kl_slice_hash(key);
    KL_GROW(w->changing, w->cap_changing, w->n_changing + 1);
    w->changing[w->n_changing++] = hash;
    if (w->kind == KL__ON_WRITER) {
        kl__key_change_begin(w->engine->cache.key_stamps, hash);
    }
}

void kl__keys_changing(struct kl__writer *w, bool begin) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    for (size_t i = 0; i < w->n_changing; i++) {
        if (begin) {
            kl__key_change_begin(w->engine->cache.key_stamps, w->changing[i]);
        } else {
            kl__key_change_end(w->engine->cache.key_stamps, w->changing[i]);
        }
    }
}

/* ---- catalog ---- */

void kl__tables_changed(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after, int64_t seq) {
    pthread_mutex_lock(&e->table_log.lock);
    if (kl_cat_functions_differ(before, after) || kl_cat_usage_differs(before, after)) {
        /* reported as a change of table 0 */
        KL_GROW(e->table_log.changes, e->table_log.cap, e->table_log.n + 1);
        e->table_log.changes[e->table_log.n++] = (struct kl__table_change){.seq = seq};
    }
    for (struct kl_cat_diff d = {0}; kl_cat_diff(before, after, &d);) {
        if (d.old_table != NULL && (d.new_table == NULL || d.new_table->version != d.old_table->version)) {
            KL_GROW(e->table_log.changes, e->table_log.cap, e->table_log.n + 1);
            bool is_fed = d.old_table->type == KL_TABLE_SHARED && kl__has_other_groups(e);
            e->table_log.changes[e->table_log.n++] =
                (struct kl__table_change){d.old_table->id, d.new_table, is_fed ? e->sharding->previous_feed_seq : seq};
            if (d.new_table != NULL) {
                kl_table_ref(d.new_table);
            }
        }
    }
    pthread_mutex_unlock(&e->table_log.lock);
}

/* Returns the next table change (e->table_log.changes) that this writer has not processed, or false if there is none.
 * The caller must release ret->table. Clears the log once every writer has processed all of it. */
static bool next_table_change(struct kl__writer *w, struct kl__table_change *ret) {
    struct kl_engine *e = w->engine;
    pthread_mutex_lock(&e->table_log.lock);
    KL_ASSERT(w->changes_seen <= e->table_log.n);
    bool more = w->changes_seen < e->table_log.n;
    if (more) {
        *ret = e->table_log.changes[w->changes_seen++];
        if (ret->table != NULL) {
            kl_table_ref(ret->table);
        }
    } else {
        bool all = e->table_log.n > 0;
        for (unsigned i = 0; i < e->n_writers; i++) {
            all = all && e->writers[i].changes_seen == e->table_log.n;
        }
        for (size_t i = 0; all && i < e->table_log.n; i++) {
            kl_table_unref(e->table_log.changes[i].table);
        }
        for (unsigned i = 0; all && i < e->n_writers; i++) {
            e->writers[i].changes_seen = 0;
        }
        e->table_log.n = all ? 0 : e->table_log.n;
    }
    pthread_mutex_unlock(&e->table_log.lock);
    return more;
}

/* Reports pending table changes to the listener, and discards the cached and STREAM partitions of dropped tables. */
static void report_table_changes(struct kl__writer *w) {
    struct kl_engine *e = w->engine;
    struct kl__table_change c;
    while (next_table_change(w, &c)) {
        if (c.table == NULL && c.table_id != 0) {
            kl__partition_cache_drop(e->cache.partitions, c.table_id, NULL);
            for (unsigned i = w->index; i < e->n_shards; i += e->n_writers) {
                kl__streams_drop_table(e->shards[i].streams, c.table_id);
            }
        }
        if (e->options.listener.table_changed != NULL) {
            kl__matcher_drain(w);
            e->options.listener.table_changed(e->options.listener.ctx, w->index, c.table_id, c.table, c.seq);
        }
        kl_table_unref(c.table);
    }
}

void kl__writer_refresh(struct kl__writer *w) {
    if (w->cat == NULL || kl_cat_version(w->cat) != kl_catalog_version(w->engine->options.catalog)) {
        kl_cat_release(w->cat);
        w->cat = kl_catalog_acquire(w->engine->options.catalog);
        kl_publisher_refresh(w->publisher, w->cat);
        report_table_changes(w);
    }
}

/* ---- pausing ---- */

/* Flushes the batch, and then blocks this writer thread until writer 0 calls kl__writers_resume. */
static void run_pause(struct kl_task *t) {
    struct kl__writer *w = kl__writer_current();
    struct kl_engine *e = w->engine;
    kl__writer_flush(w);
    KL__ACTIVITY("paused by writer 0");
    pthread_mutex_lock(&e->pause.lock);
    e->pause.n_paused++;
    KL_ASSERT(w->index != 0 && e->pause.wanted && e->pause.n_paused < e->n_writers);
    pthread_cond_broadcast(&e->pause.cond);
    while (e->pause.wanted) {
        pthread_cond_wait(&e->pause.cond, &e->pause.lock);
    }
    e->pause.n_paused--;
    pthread_cond_broadcast(&e->pause.cond);
    pthread_mutex_unlock(&e->pause.lock);
    free(t);
    kl__writer_refresh(w);
}

/* Pauses a writer that is waiting for tasks, without waking it. Returns false if it is busy, or has table changes to
 * report before further rows. */
static bool try_borrow(struct kl__writer *other) {
    if (pthread_mutex_trylock(&other->busy) != 0) {
        return false;
    }
    if (other->cat == NULL || kl_cat_version(other->cat) != kl_catalog_version(other->engine->options.catalog)) {
        pthread_mutex_unlock(&other->busy);
        return false;
    }
    KL_ASSERT(other->first == NULL);
    return true;
}

/* Returns once every other writer is either borrowed or blocked in run_pause. */
static void pause_writers(struct kl__writer *w, bool wakes_all) {
    struct kl_engine *e = w->engine;
    KL_ASSERT_ON_WRITER(w);
    KL_ASSERT(w->index == 0 && !e->pause.wanted);
    KL__ACTIVITY("waiting for the other writers to pause");
    pthread_mutex_lock(&e->pause.lock);
    while (e->pause.n_paused > 0) { /* wait until all writers have left the previous pause */
        pthread_cond_wait(&e->pause.cond, &e->pause.lock);
    }
    e->pause.wanted = true;
    pthread_mutex_unlock(&e->pause.lock);

    /* A woken writer commits its batch before it pauses, so its earlier writes precede the caller's work. */
    unsigned n_woken = 0;
    for (struct kl__writer *other = w + 1; other < w + e->n_writers; other++) {
        other->is_borrowed = !wakes_all && try_borrow(other);
        if (!other->is_borrowed) {
            struct kl_task *t = kl_xcalloc(1, sizeof(*t));
            t->run = run_pause;
            kl_mailbox_post_always(&other->box, t);
            n_woken++;
        }
    }

    pthread_mutex_lock(&e->pause.lock);
    while (e->pause.n_paused < n_woken) {
        pthread_cond_wait(&e->pause.cond, &e->pause.lock);
    }
    pthread_mutex_unlock(&e->pause.lock);
}

void kl__writers_pause(struct kl__writer *w) { pause_writers(w, true); }

void kl__writers_pause_for_rows(struct kl__writer *w) { pause_writers(w, false); }

void kl__writers_resume(struct kl__writer *w) {
    struct kl_engine *e = w->engine;
    KL_ASSERT_ON_WRITER(w);
    KL_ASSERT(w->index == 0 && e->pause.wanted);
    for (struct kl__writer *other = w + 1; other < w + e->n_writers; other++) {
        if (other->is_borrowed) {
            pthread_mutex_unlock(&other->busy);
        }
    }
    pthread_mutex_lock(&e->pause.lock);
    e->pause.wanted = false;
    pthread_cond_broadcast(&e->pause.cond);
    pthread_mutex_unlock(&e->pause.lock);
}

/* ---- barrier calls ---- */

static void run_call(struct kl_task *t) {
    struct kl_shard_call *c = KL_CONTAINER_OF(t, struct kl_shard_call, task);
    kl__writer_flush(kl__writer_current());
    kl__writer_refresh(kl__writer_current());
    c->run(c);
}

enum kl_rc kl_engine_call(struct kl_engine *e, struct kl_shard_call *c) {
    c->task.run = run_call;
    return kl_mailbox_post(&writer_of(e, c->shard)->box, &c->task);
}

void kl_engine_call_always(struct kl_engine *e, struct kl_shard_call *c) {
    c->task.run = run_call;
    kl_mailbox_post_always(&writer_of(e, c->shard)->box, &c->task);
}

/* ---- the writer thread ---- */

/* Expires STREAM rows and runs timed work that is due. Returns the milliseconds until more work is due, or -1 if none
 * is scheduled. */
static int64_t run_timers(struct kl__writer *w) {
    struct kl_engine *e = w->engine;
    KL__ACTIVITY("running timers");
    int64_t now = kl_clock_mono_ns(), next = kl__streams_expire(w, now);
    kl__writer_submit(w);
    if (w->index == 0) {
        int64_t timer = kl__timers_tick(e, now);
        next = KL_MIN(next, timer);
    }
    return next == INT64_MAX ? -1 : KL_MAX(0, (next - now + 999999) / 1000000);
}

/* Returns the address of the function that does a task's work. */
static const void *function_of(struct kl_task *t) {
    if (t->run == run_cmd) {
        return KL_CONTAINER_OF(t, struct kl__cmd, task)->apply;
    }
    if (t->run == run_call) {
        return KL_CONTAINER_OF(t, struct kl_shard_call, task)->run;
    }
    return t->run;
}

/* Runs the writer thread's main loop, which executes and commits batches of tasks until the mailbox is closed. */
static void *writer_main(void *arg) {
    struct kl__writer *w = arg;
    char name[16];
    snprintf(name, sizeof(name), "writer-%u", w->index);
    kl_thread_name(name);
    struct kl__watchdog *watchdog = kl__watchdog_start(w);
    kl__writer_set_current(w);
    pthread_mutex_lock(&w->busy);
    kl__writer_refresh(w);
    const void *last_task = NULL;
    struct kl__round round;
    bool has_backlog = false;
    for (;;) {
        if (!kl__pipeline_is_empty(w)) {
            kl__watchdog_progress(watchdog, "ending commits", last_task);
            kl__pipeline_wait(w);
            kl__writer_end_due_commits(w);
        }

        /* run_timers leaves the batch empty, so writer 0 may borrow this writer while `busy` is unlocked. */
        int64_t timeout = run_timers(w);
        KL_ASSERT(w->first == NULL);
        pthread_mutex_unlock(&w->busy);
        kl__watchdog_progress(watchdog, NULL, NULL);
        size_t max_tasks = has_backlog ? SIZE_MAX : KL__DRAIN_MAX;
        struct kl_task *list = kl_mailbox_wait(&w->box, max_tasks, kl__pipeline_is_empty(w) ? timeout : 0);
        kl__watchdog_dequeued(watchdog, list);
        pthread_mutex_lock(&w->busy);
        kl__watchdog_progress(watchdog, "refreshing the catalog", NULL);
        if (list == NULL) {
            if (kl_mailbox_closed(&w->box) && kl__pipeline_is_empty(w)) {
                break;
            }
            continue;
        }

        struct kl_task *calls = kl__matcher_take_calls(w);
        kl__writer_refresh(w);
        kl__matcher_start_calls(w, calls);

        /* The dequeued commands share one commit (group commit), unless a barrier or KL__BATCH_BYTES divides them. */
        int64_t dequeued_ns = kl_pacing_wait_start(); /* excludes the sync of the previous commit */
        uint64_t n = 0;
        kl__round_begin(&round, list);
        for (struct kl_task *t; (t = kl__round_next(&round)) != NULL; n++) {
            if (kl__round_is_drained(&round)) {
                kl_pacing_note_wait(KL_QUEUE_WRITER, dequeued_ns);
            }
            last_task = function_of(t);
            kl__watchdog_progress(watchdog, "running a task", last_task);
            t->run(t);
        }
        has_backlog = kl__round_end(&round, &w->box);
        if (has_backlog) {
            kl_pacing_note_wait(KL_QUEUE_WRITER, dequeued_ns);
        }
        if (n > w->engine->stats.batch_max) {
            w->engine->stats.batch_max = n;
        }
        kl__writer_submit(w);
    }
    kl__matcher_stop(w);
    kl_cat_release(w->cat);
    w->cat = NULL;
    pthread_mutex_unlock(&w->busy);
    kl__watchdog_stop(watchdog);
    return NULL;
}

void kl__writer_buffers_init(struct kl__writer *w) {
    w->publisher = kl_publisher_new(w->engine->topics);
    kl_arena_init(&w->drain, DRAIN_BYTES);
    kl_arena_init(&w->scratch, SCRATCH_BYTES);
    kl_buf_init(&w->row, KL_ROW_MAX_BYTES + 4096);
    kl_buf_init(&w->old, KL_ROW_MAX_BYTES + 4096);
    kl_buf_init(&w->pk, KL_PK_MAX);
    kl_buf_init(&w->idx, 2 * KL_PK_MAX);
    kl_buf_init(&w->value, KL_ROW_MAX_BYTES);
}

void kl__writer_buffers_deinit(struct kl__writer *w) {
    kl_publisher_free(w->publisher);
    kl_arena_deinit(&w->drain);
    kl_arena_deinit(&w->scratch);
    kl_buf_deinit(&w->row);
    kl_buf_deinit(&w->pk);
    kl_buf_deinit(&w->old);
    kl_buf_deinit(&w->idx);
    kl_buf_deinit(&w->value);
    kl_buf_deinit(&w->notifications);
    free(w->commit_locks);
    free(w->changing);
    free(w->changes);
    free(w->quota.all);
}

/* Initializes a writer and starts its thread. */
static enum kl_rc writer_start(struct kl_engine *e, unsigned index, struct kl_err *err) {
    struct kl__writer *w = &e->writers[index];
    w->engine = e;
    w->thread = KL_THREAD_WRITER;
    w->index = index;
    kl_mailbox_init(&w->box, KL__WRITER_TASKS_MAX);
    w->turn_counts = kl_xcalloc(1, sizeof(*w->turn_counts));
    pthread_mutex_init(&w->busy, NULL);
    kl__writer_buffers_init(w);
    kl__matcher_init(w, kl__finish_commands);
    w->worker = kl__worker_new(e);
    w->commits = kl_xcalloc(e->n_shards, sizeof(*w->commits));
    kl__pipeline_init(w);
    if (kl_thread_start(&w->pthread, writer_main, w) != 0) {
        w->engine = NULL; /* marks the thread as not running, for kl__writers_stop */
        return kl_fail(err, KL_E_INTERNAL, "cannot start a writer thread");
    }
    return KL_OK;
}

enum kl_rc kl__writers_start(struct kl_engine *e, struct kl_err *err) {
    /* The default number of writer threads is low because they all share one commit log. With more writers, a commit
     * usually has to wait for another writer's sync first. */
    unsigned want = 1;
    if (!e->follows) {
        want = e->options.writers > 0 ? e->options.writers : kl_cpu_count() / 4;
    }
    want = KL_MAX(1, KL_MIN(want, KL_MIN(e->n_shards, 64)));
    e->writers = kl_xcalloc(want, sizeof(*e->writers));
    e->stats.commit_counts = kl_xcalloc(want, sizeof(*e->stats.commit_counts));
    /* The number of writers determines which writer owns each shard, so it must be set before any of them starts. */
    e->n_writers = want;
    kl_commit_log_set_writers(e->log, want);
    for (unsigned i = 0; i < want; i++) {
        KL_TRY(writer_start(e, i, err));
    }
    return KL_OK;
}

void kl__writers_stop(struct kl_engine *e) {
    for (unsigned i = 0; e->writers != NULL && i < e->n_writers; i++) {
        kl_mailbox_close(&e->writers[i].box);
    }
    for (unsigned i = 0; e->writers != NULL && i < e->n_writers; i++) {
        if (e->writers[i].engine != NULL) {
            pthread_join(e->writers[i].pthread, NULL);
        }
    }
}

void kl__writers_free(struct kl_engine *e) {
    for (unsigned i = 0; e->writers != NULL && i < e->n_writers; i++) {
        struct kl__writer *w = &e->writers[i];
        if (w->engine == NULL) {
            continue;
        }
        kl__matcher_deinit(w);
        kl_mailbox_deinit(&w->box);
        free(w->turn_counts);
        pthread_mutex_destroy(&w->busy);
        kl__writer_buffers_deinit(w);
        free(w->commits);
        kl__pipeline_deinit(w);
        kl__worker_free(w->worker);
    }
    free(e->writers);
}

/* Reads the archived row versions that a log entry replaces, for a follower's live queries.
 *
 * Without the old version, every subscription of the partition must catch up, and one with policies may receive all its
 * rows again. A missing file is therefore worth a short wait, although every later entry and read waits too.
 *
 * The writer thread reads only this server's disk. The query pool downloads a missing file, and continues after the
 * writer has stopped waiting, so that later changes find the file. Only one download runs at a time, and the writer
 * waits for it only once. A leaky bucket limits these waits to a tenth of its time, with bursts of half a second. */
#include "cluster/replica/old_rows.h"
#include "cluster/replica/state.h"

#include <stdlib.h>
#include <unistd.h>

#define TIME_SHARE 10
#define BURST_NS INT64_C(500000000)
/* Queries of the same file wait for the download, so a lost request must expire before they do. */
#define DOWNLOAD_NS (5 * INT64_C(1000000000))
#define POLL_US 500

struct download {
    struct kl_task task;
    struct kl__partition partition; /* holds a reference to its table */
    int64_t seq;
    char user[]; /* the bytes of partition.scope.user */
};

static void end_download(struct download *d) {
    d->partition.engine->replica->downloads_old_row = false;
    kl_table_unref(d->partition.table);
    free(d);
}

/* Reads the row in the query pool, which leaves its file on this server's disk. */
static void run_download(struct kl_task *t) {
    struct download *d = KL_CONTAINER_OF(t, struct download, task);
    const struct kl_deadline until = {
        .deadline_ns = kl_clock_mono_ns() + DOWNLOAD_NS, .cancelled = &d->partition.engine->stopping};
    struct kl_block *block;
    struct kl_slice row;
    struct kl_err ignored;
    kl_err_clear(&ignored);
    d->partition.until = &until;
    if (kl__cold_row(&d->partition, d->seq, &block, &row, &ignored) == KL_OK) {
        kl_block_release(block);
    }
    end_download(d);
}

/* Starts to download the file of a row. Returns false if another download is running or the pool rejects the task. */
static bool start_download(const struct kl__partition *p, int64_t seq) {
    if (atomic_exchange(&p->engine->replica->downloads_old_row, true)) {
        return false;
    }
    const struct kl_slice user = p->scope.user;
    struct download *d = kl_xmalloc(sizeof(*d) + user.len);
    *d = (struct download){.task.run = run_download, .partition = *p, .seq = seq};
    if (user.len > 0) {
        d->partition.scope.user = kl_slice(memcpy(d->user, user.ptr, user.len), user.len);
    }
    kl_table_ref(p->table);
    if (kl_engine_pool_post(p->engine, &d->task) != KL_OK) {
        end_download(d);
        return false;
    }
    return true;
}

/* Waits until the download has ended or the writer's share of time is spent. */
static void await_download(struct kl__replica_layer *r) {
    const int64_t began_ns = kl_clock_mono_ns(), debt_ns = KL_MAX(r->waits_paid_until_ns - began_ns, 0);
    int64_t waited_ns = 0;
    while (r->downloads_old_row && waited_ns < BURST_NS - debt_ns / TIME_SHARE) {
        usleep(POLL_US);
        waited_ns = kl_clock_mono_ns() - began_ns;
    }
    r->waits_paid_until_ns = began_ns + debt_ns + TIME_SHARE * waited_ns;
}

struct kl_slice kl__archived_old_row(struct kl__writer *w, struct kl_table *table, struct kl_scope scope, int64_t seq) {
    static const struct kl_deadline expired = {.deadline_ns = 1}; /* a missing file fails with KL_E_TIMEOUT */
    const struct kl__partition partition = {
        .engine = w->engine, .thread = KL_THREAD_BACKGROUND, .table = table, .scope = scope, .until = &expired};
    struct kl_block *block;
    struct kl_slice row;
    struct kl_err ignored; /* an unavailable storage must not keep this server from applying the entry */
    kl_err_clear(&ignored);
    enum kl_rc rc = kl__cold_row(&partition, seq, &block, &row, &ignored);
    if (rc == KL_E_TIMEOUT && start_download(&partition, seq)) {
        await_download(w->engine->replica);
        kl_err_clear(&ignored);
        rc = kl__cold_row(&partition, seq, &block, &row, &ignored);
    }
    if (rc != KL_OK) {
        return KL_SLICE_NONE;
    }
    row = kl_arena_dup(&w->scratch, row);
    kl_block_release(block);
    return row;
}

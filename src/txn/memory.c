/* The memory of a workspace and of its commit. See memory.h. */
#include "txn/memory.h"
#include "base/budget_resize.h"
#include "kv/batch_memory.h"
#include "kv/commit_size.h"
#include "storage/history/history.h"
#include "topic_log/topic_log.h"
#include "txn/internal.h"
#include "txn/state.h"

/* Memory for each item, besides its keys and values. */
#define CHANGE_BYTES (sizeof(struct kl_change) + 104) /* with its key's hash, and in the set of replaced versions */
#define LOCKED_ROW_BYTES (sizeof(struct kl__locked_row) + 192)
#define COMMITTED_OP_BYTES 96 /* in the writer thread's batches and in a memtable */
#define MESSAGE_BYTES 256     /* the key, header and column names of a topic's message */
/* The number of copies that a commit holds at once: in the writer thread's batch, in RocksDB's write batch, and in a
 * memtable. The concatenation of several batches and the remainder of a large one are freed before the last of these.
 * If the writer's batch borrows the rows, it holds only the keys. */
#define COMMIT_COPIES 3
#define SPLIT_COPIES 2         /* a commit in pieces is copied to the writer thread's batch and to the log entry */
#define SPLIT_OP_BYTES 32      /* in that batch */
#define ENCRYPTED_LOG_COPIES 2 /* the Raft log's buffers for an encrypted entry */
#define SEQ_HEAD_BYTES 16      /* the most by which a row shrinks when it gets its final _seq values */

#define LENT_BYTES ((size_t)1 << 20)       /* a smaller commit is faster if it copies its rows */
#define UNCHARGED_BYTES ((size_t)32 << 10) /* the size of the changes after which the charge is updated */
#define PROBE_BYTES ((size_t)4 << 20)      /* the growth after which the memory of the whole process is checked */
#define BATCH_BYTES_MAX ((size_t)3 << 30)  /* a batch has 32-bit offsets, and the commit adds to it */

/* ---- errors ---- */

static const char FEWER_ROWS[] = "Change fewer rows in one transaction, or give the server more memory.";

/* Completes the error `rc` and returns it. The mark keeps COPY from skipping the current row as an invalid one. */
static enum kl_rc with_hint(enum kl_rc rc, const char *hint, struct kl_err *err) {
    kl_err_hint(err, "%s", hint);
    kl_err_set_mark(err, KL_MARK_MEMORY);
    return rc;
}

struct kl_budget *kl__workspace_budget(const struct kl_engine *e, bool is_limited) {
    return is_limited && e->options.budget != NULL ? e->options.budget : e->txn->long_writes;
}

/* Sets the error for a transaction that has failed to hold `needed` bytes of the write budget. */
static enum kl_rc fail_budget(const struct kl_charge *c, size_t needed, struct kl_err *err) {
    const size_t limit = kl_charge_limit(c);

    /* The account's small transactions must not make one that is too large look retryable. */
    if (needed > limit / 8 * 7) {
        kl_fail(err, KL_E_TOO_LARGE,
            "the transaction's changes exceed the memory available for uncommitted changes, which is %zu MiB",
            limit >> 20);
        return with_hint(KL_E_TOO_LARGE, FEWER_ROWS, err);
    }
    kl_fail(err, KL_E_OVERLOADED,
        "concurrent transactions exceed the memory available for uncommitted changes, which is %zu MiB", limit >> 20);
    return with_hint(KL_E_OVERLOADED, "Try again when they have ended, or change fewer rows in one transaction.", err);
}

enum kl_rc kl__workspace_error(const struct kl__workspace *ws, enum kl_rc rc, struct kl_err *err) {
    const struct kl_charge *c = ws->writer.drain.charge;
    if (rc == KL_OK || rc == KL_E_CANCELLED || c == NULL || c->refused == 0) {
        return rc;
    }
    if (c->budget != ws->engine->options.budget) {
        return fail_budget(c, c->refused, err);
    }
    return with_hint(kl_charge_error(c, err), "Change fewer rows in one transaction.", err);
}

/* Fails if the process cannot grow by `bytes`. The budgets do not ensure that if settings have raised them, or if a
 * limit counts memory that is only reserved. The error is not retryable, so that background work makes smaller
 * batches. */
static enum kl_rc check_process(size_t bytes, struct kl_err *err) {
    if (kl_process_may_grow(bytes)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TOO_LARGE, "the transaction's changes exceed the server's free memory");
    return with_hint(KL_E_TOO_LARGE, FEWER_ROWS, err);
}

static enum kl_rc check_batch_size(size_t bytes, struct kl_err *err) {
    if (bytes <= BATCH_BYTES_MAX) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TOO_LARGE, "the transaction writes more than %zu MiB", BATCH_BYTES_MAX >> 20);
    return with_hint(KL_E_TOO_LARGE, "Change fewer rows in one transaction.", err);
}

/* Sets the error for a second charge of the transaction on the write budget, which has failed to hold `bytes`. */
static enum kl_rc fail_addition(
    const struct kl__workspace *ws, const struct kl_charge *c, size_t bytes, struct kl_err *err) {
    const struct kl_charge *changes = ws->writer.drain.charge;
    return fail_budget(c, bytes + (changes != NULL && changes->budget == c->budget ? changes->taken : 0), err);
}

/* ---- the changes ---- */

static struct kl_commit_size total_size(const struct kl__workspace *ws) {
    struct kl_commit_size sum = {.bytes = kl__workspace_bytes(ws)};
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        sum.n_ops += kl_batch_count(ws->shards[i].batch);
    }
    return sum;
}

enum kl_rc kl__workspace_charge(struct kl__workspace *ws, struct kl_err *err) {
    struct kl__txn_memory *m = &ws->memory;
    struct kl_charge *c = ws->writer.drain.charge;
    const struct kl__writer *w = &ws->writer;
    m->uncharged_bytes = 0;
    KL_TRY(check_batch_size(kl__workspace_bytes(ws), err));

    /* The charge never shrinks, because a rollback to a savepoint frees none of this memory. */
    size_t batch_bytes = 0;
    for (size_t i = 0; i < w->n_own; i++) {
        batch_bytes += kl_batch_memory_bytes(ws->shards[i].batch);
    }
    const size_t bytes = batch_bytes - KL_MIN(batch_bytes, (size_t)ws->shared_charge.bytes) +
                         w->n_changes * CHANGE_BYTES + w->n_commit_locks * sizeof(*w->commit_locks) +
                         ws->n_locked_rows * LOCKED_ROW_BYTES;
    const size_t all_bytes = bytes + (size_t)ws->shared_charge.bytes + w->drain.used;
    if (c != NULL && all_bytes >= m->probed_bytes + PROBE_BYTES) {
        /* The batches and the list of changes at most double when they are full. */
        KL_TRY(check_process(batch_bytes + w->n_changes * sizeof(*w->changes), err));
        m->probed_bytes = all_bytes;
    }
    if (c == NULL || bytes <= m->charged_bytes) {
        return KL_OK;
    }
    if (!kl_charge_add(c, bytes - m->charged_bytes)) {
        return kl__workspace_error(ws, KL_E_TOO_LARGE, err);
    }
    m->charged_bytes = bytes;
    return KL_OK;
}

enum kl_rc kl__txn_charge_change(struct kl__writer *w, const struct kl_change *c, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    struct kl__workspace *ws = KL_CONTAINER_OF(w, struct kl__workspace, writer);
    ws->memory.uncharged_bytes += c != NULL ? CHANGE_BYTES + c->new_row.len + c->old_row.len : UNCHARGED_BYTES;
    return ws->memory.uncharged_bytes >= UNCHARGED_BYTES ? kl__workspace_charge(ws, err) : KL_OK;
}

/* ---- the commit ---- */

enum kl_rc kl__txn_put_history(struct kl__workspace *ws, struct kl_err *err) {
    struct kl_charge *c = &ws->shared_charge;
    const enum kl_rc rc = kl__journal_put_entries(&ws->writer, c, err);
    if (rc != KL_OK && c->refused > 0) {
        return fail_addition(ws, c, c->refused, err);
    }
    return rc;
}

bool kl__txn_lends_rows(const struct kl__workspace *ws) {
    return ws->writer.n_changes > 0 && ws->writer.n_seqs > 0 && kl__workspace_bytes(ws) > LENT_BYTES;
}

/* Sets the size of the reservation for the commit. */
static enum kl_rc reserve(struct kl__workspace *ws, size_t bytes, struct kl_err *err) {
    const struct kl_charge *changes = ws->writer.drain.charge;
    struct kl_charge *c = &ws->memory.commit;
    if (changes == NULL) {
        return KL_OK;
    }
    if (c->budget == NULL) {
        kl_charge_begin(c, ws->engine->txn->long_writes, changes->user);
    }
    if (!kl_charge_resize(c, bytes)) {
        return fail_addition(ws, c, bytes + ws->shared_charge.taken, err);
    }
    return bytes >= PROBE_BYTES ? check_process(bytes, err) : KL_OK;
}

/* Returns the memory for the copies that a commit of these operations and messages holds at once. */
static size_t copied_bytes(const struct kl__workspace *ws, struct kl_commit_size size, size_t message_bytes) {
    const struct kl_engine *e = ws->engine;
    const size_t bytes = size.bytes + message_bytes;

    /* A cluster adds the entry of its log, but its store makes no copies of a large commit (kv/split_commit.h). */
    if (e->cluster == NULL || size.bytes < KL_SPLIT_COMMIT_BYTES + ws->writer.n_changes * SEQ_HEAD_BYTES) {
        return (COMMIT_COPIES + (e->cluster != NULL)) * bytes + size.n_ops * COMMITTED_OP_BYTES;
    }
    const size_t copies = SPLIT_COPIES + (e->options.user_keys != NULL ? ENCRYPTED_LOG_COPIES : 0);
    return copies * bytes + size.n_ops * SPLIT_OP_BYTES;
}

/* Reserves the memory for committing these operations through the memtables, and for the messages of the changes. */
static enum kl_rc reserve_commit(struct kl__workspace *ws, struct kl_commit_size size, struct kl_err *err) {
    const struct kl__writer *w = &ws->writer;
    const bool lends_rows = size.bytes == kl__workspace_bytes(ws) && kl__txn_lends_rows(ws);
    size_t message_bytes = kl_publisher_bytes(w->publisher), lent_bytes = 0;
    for (const struct kl_change *c = w->changes; c < w->changes + w->n_changes; c++) {
        lent_bytes += lends_rows ? c->new_row.len : 0;
        if (kl_publisher_wants_change(w->publisher, c)) {
            message_bytes += MESSAGE_BYTES + c->new_row.len + c->old_row.len;
        }
    }
    KL_TRY(check_batch_size(kl__workspace_bytes(ws) + message_bytes, err));
    const size_t bytes = copied_bytes(ws, size, message_bytes) - KL_MIN(lent_bytes, size.bytes);
    return reserve(ws, bytes + w->n_changing * sizeof(*w->changing), err);
}

enum kl_rc kl__txn_charge_commit(struct kl__workspace *ws, struct kl_err *err) {
    struct kl_commit_size size = {0};
    for (size_t i = 0; i < ws->writer.n_own; i++) {
        kl_batch_add_commit_size(ws->shards[i].batch, &size);
    }
    return reserve_commit(ws, size, err);
}

enum kl_rc kl__txn_charge_commit_without_files(struct kl__workspace *ws, struct kl_err *err) {
    return reserve_commit(ws, total_size(ws), err);
}

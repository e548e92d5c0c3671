/* The iterators and commits that the keys of one kind share; see shared.h. Runs on the thread of the lane.
 *
 *   item   index of the work, varint | length-prefixed bytes of the task */
#include "storage/writer/due/internal.h"

#define COMMIT_OPERATIONS 1000 /* a command accepts no further item after this many operations */
#define PENDING_BYTES ((size_t)64 << 10)

/* A command that applies the batch and the next items. */
struct command {
    struct kl__awaited awaited;
    struct kl__due_shared *shared;
    struct kl_reader items;      /* the command advances this past the items that it has applied */
    struct kl__due_work *failed; /* the work whose item has failed the command, or NULL */
};

/* ---- reading ---- */

struct kl_snapshot *kl__due_snapshot(struct kl__due_work *work) {
    if (work->shared->snap == NULL) {
        work->shared->snap = kl_snapshot_take(work->engine->options.store);
    }
    return work->shared->snap;
}

struct kl_iter *kl__due_seek(struct kl__due_work *work, unsigned slot, uint32_t id) {
    KL_ASSERT(slot < KL__DUE_ITERATORS);
    struct kl_iter **it = &work->shared->iterators[slot];
    struct kl_key from;
    kl_key_partition(&from, &work->scope, id);
    struct kl_key to = from;
    KL_MUST(kl_key_next_prefix(&to));
    if (*it == NULL) {
        const struct kl_iter_options options = {.cf = work->shared->task->cf,
            .prefix = kl_slice(from.data, sizeof(work->scope.shard)),
            .snap = kl__due_snapshot(work)};
        *it = kl_iter_new(work->engine->options.store, &options);
    }

    /* Without the bounds, a move could step over the deleted keys of all following users. */
    kl_iter_narrow(*it, kl_key_view(&from), kl_key_view(&to));
    kl_iter_seek(*it, kl_key_view(&from));
    return *it;
}

/* ---- writing ---- */

void kl__due_fail(struct kl__due_work *work, const struct kl_err *cause) {
    work->has_failed = true;
    work->shared->failure = *cause;
}

/* Applies the batch and as many items as fit into one commit. Runs on the writer thread. */
static enum kl_rc apply_items(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct command *x = KL_CONTAINER_OF(c, struct command, awaited.cmd);
    const struct kl__due_task *task = x->shared->task;
    const size_t most_operations = kl_batch_count(s->batch) + COMMIT_OPERATIONS;
    if (x->shared->batch != NULL) {
        kl_batch_append(s->batch, x->shared->batch, NULL);
    }
    for (unsigned n = 0;
         x->items.ptr != x->items.end && n < task->items_per_commit && kl_batch_count(s->batch) < most_operations;
         n++) {
        struct kl__due_work *work = &x->shared->work[kl_read_varint(&x->items)];
        const struct kl_slice item = kl_read_lstr(&x->items);
        if (work->has_failed) {
            continue;
        }
        enum kl_rc rc = kl_fault_check("due.item", &c->err);
        if (rc == KL_OK) {
            rc = task->apply_item(work, item, w, s, &c->err);
        }
        if (rc != KL_OK) {
            x->failed = work;
            return rc;
        }
    }
    return KL_OK;
}

/* Commits the batch and the items, and waits for that. */
static void commit_pending(struct kl__due_shared *shared) {
    struct kl_reader rest;
    kl_reader_init(&rest, kl_buf_view(&shared->items));
    while (rest.ptr != rest.end || (shared->batch != NULL && kl_batch_count(shared->batch) > 0)) {
        struct command x = {.shared = shared, .items = rest};
        struct kl_err err = {0};
        kl__awaited_init(&x.awaited, shared->work->engine, shared->shard, apply_items);
        enum kl_rc rc = kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), &err);
        if (x.failed != NULL) {
            kl__due_fail(x.failed, &err); /* the command was rolled back, and is repeated for the other users */
            continue;
        }
        if (shared->batch != NULL) {
            kl_batch_clear(shared->batch);
        }
        if (rc != KL_OK) {
            shared->has_failed = true;
            shared->failure = err;
            break;
        }
        rest = x.items;
    }
    kl_buf_clear(&shared->items);
}

struct kl_batch *kl__due_batch(struct kl__due_work *work) {
    struct kl__due_shared *shared = work->shared;
    if (shared->batch == NULL) {
        shared->batch = kl_batch_new(work->engine->options.store);
    }
    return shared->batch;
}

enum kl_rc kl__due_defer(struct kl__due_work *work, struct kl_slice item, struct kl_err *err) {
    struct kl__due_shared *shared = work->shared;
    KL_ASSERT(shared->task->items_per_commit > 0);
    kl_buf_varint(&shared->items, (uint64_t)(work - shared->work));
    kl_buf_lstr(&shared->items, item);
    KL_ASSERT(!shared->items.failed);
    if (shared->items.len >= PENDING_BYTES) {
        commit_pending(shared);
    }
    if (work->has_failed || shared->has_failed) {
        *err = shared->failure;
        return err->rc != KL_OK ? err->rc : KL_E_IO;
    }
    return KL_OK;
}

void kl__due_shared_end(struct kl__due_shared *shared) {
    for (size_t i = 0; i < KL__DUE_ITERATORS; i++) {
        kl_iter_free(shared->iterators[i]);
    }
    kl_snapshot_release(shared->work->engine->options.store, shared->snap);
    commit_pending(shared);
    kl_batch_free(shared->batch);
    kl_buf_deinit(&shared->items);
}

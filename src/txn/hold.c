/* Holds, which close partitions to the commits of other transactions so that a transaction that conflicts repeatedly
 * can finish. All partitions of a hold are closed and reopened together, between two batches of their writer. If they
 * belong to several writers, all writers are paused for that step. */
#include "storage/writer/exclusive.h"
#include "txn/internal.h"

#include <stdlib.h>

struct kl__txn_hold {
    struct kl_shard_call call;
    struct kl_engine *engine;
    void (*held)(void *ctx);
    void *ctx;
    bool several_writers; /* true if the partitions belong to more than one writer */
    size_t n;
    struct kl__closed list[];
};

static unsigned owner_of(const struct kl__txn_hold *h, const struct kl__closed *c) {
    return kl_engine_writer_of(h->engine, c->scope.shard);
}

struct kl__txn_hold *kl__workspace_hold(struct kl__workspace *ws, enum kl_role role) {
    size_t n = 0;
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        n++;
    }
    struct kl__txn_hold *h = kl_xcalloc(1, sizeof(*h) + n * sizeof(*h->list));
    h->engine = ws->engine;
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        if (kl_auth_may_write(role, p->table, NULL) != KL_OK) {
            continue;
        }
        struct kl__closed *c = &h->list[h->n++];
        *c = (struct kl__closed){.table = p->table->id, .scope = p->scope};
        char *user = kl_xmalloc(p->scope.user.len + 1);
        if (p->scope.user.len > 0) {
            memcpy(user, p->scope.user.ptr, p->scope.user.len);
        }
        c->scope.user = kl_slice(user, p->scope.user.len);
        h->several_writers |= owner_of(h, c) != owner_of(h, &h->list[0]);
    }
    return h;
}

/* Gains exclusive access to the partitions that are to be closed or reopened, either on their only writer or on writer
 * 0 with the other writers paused. Returns false if the call was reposted to writer 0. */
static bool begin_exclusive(struct kl__txn_hold *h, struct kl__writer *w) {
    if (h->several_writers && w->index != 0) {
        h->call.shard = KL_SHARD_META;
        kl_engine_call_always(h->engine, &h->call);
        return false;
    }
    if (h->several_writers) {
        kl__writers_pause(w);
    }
    return true;
}

static void end_exclusive(const struct kl__txn_hold *h, struct kl__writer *w) {
    if (h->several_writers) {
        kl__writers_resume(w);
    }
}

/* Closes the transaction's partitions to other commits and calls the callback. If another transaction has closed one of
 * them, closes none and runs again when that partition reopens. */
static void run_begin(struct kl_shard_call *call) {
    struct kl__txn_hold *h = KL_CONTAINER_OF(call, struct kl__txn_hold, call);
    struct kl__writer *w = kl__writer_current();
    if (!begin_exclusive(h, w)) {
        return;
    }
    const struct kl__closed *taken = NULL;
    for (size_t i = 0; taken == NULL && i < h->n; i++) {
        taken = kl__scope_is_closed(h->engine, &h->list[i].scope, h->list[i].table) ? &h->list[i] : NULL;
    }
    if (taken != NULL) {
        kl__wait_for_opening(&h->engine->writers[owner_of(h, taken)], &call->task);
    }
    for (size_t i = 0; taken == NULL && i < h->n; i++) {
        kl__partition_close(&h->engine->writers[owner_of(h, &h->list[i])], &h->list[i]);
    }
    end_exclusive(h, w);
    if (taken == NULL) {
        h->held(h->ctx);
    }
}

static void post(struct kl__txn_hold *h, void (*run)(struct kl_shard_call *call)) {
    uint16_t shard = h->several_writers || h->n == 0 ? KL_SHARD_META : h->list[0].scope.shard;
    h->call = (struct kl_shard_call){.shard = shard, .run = run};
    kl_engine_call_always(h->engine, &h->call);
}

void kl__txn_hold_begin(struct kl__txn_hold *h, void (*held)(void *ctx), void *ctx) {
    h->held = held;
    h->ctx = ctx;
    post(h, run_begin);
}

static void run_end(struct kl_shard_call *call) {
    struct kl__txn_hold *h = KL_CONTAINER_OF(call, struct kl__txn_hold, call);
    struct kl__writer *w = kl__writer_current();
    if (!begin_exclusive(h, w)) {
        return;
    }
    for (size_t i = 0; i < h->n; i++) {
        kl__partition_open(&h->engine->writers[owner_of(h, &h->list[i])], &h->list[i]);
    }
    end_exclusive(h, w);
    for (size_t i = 0; i < h->n; i++) {
        free((char *)h->list[i].scope.user.ptr);
    }
    free(h);
}

void kl__txn_hold_end(struct kl__txn_hold *h) {
    if (h != NULL) {
        post(h, run_end);
    }
}

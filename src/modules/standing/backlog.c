/* Matches deferred changes in short steps between the commits of other users (ADR 087). Runs on the writer thread
 * of the changed rows.
 *
 * A backlog is the queue of one partition's deferred transactions, in commit order. Between two batches, the writer
 * spends one budget of steps on its backlogs, in round-robin order. The resulting messages are the same as if the
 * changes had been matched during their commit.
 *
 * The command that commits a deferred transaction is held until the matching is done. The user who caused the work
 * therefore waits for it, and cannot queue more work than the requests in progress produce. The exception is a small
 * transaction on a SHARED table that is queued behind other transactions, because its user should not wait for the work
 * of other users.
 *
 * The changes are kept only in memory. Each deferred transaction has a marker in the store from its commit until its
 * last step. If the matching cannot be finished, the marker causes a backfill of the affected queries (recover.c). */
#include "modules/standing/internal.h"
#include "modules/state.h"
#include "storage/writer/erased.h"

#include <stdlib.h>

#define POSTED_MAX 64 /* maximum number of partition backlogs that share one CPU budget and one commit */
/* Limits for deferred transactions whose commands complete without waiting for the matching. */
#define SMALL_CHANGES 64
#define SMALL_BYTES ((size_t)64 << 10)
#define UNHELD_MAX 10000
#define UNHELD_BYTES ((size_t)64 << 20)

struct kl__standing_deferred {
    struct kl__standing_backlog *backlog;
    struct kl__standing_deferred *prev, *next; /* neighbors in the backlog */
    struct kl__standing_deferred *next_uncommitted;
    /* command that commits the transaction; after the commit, NULL unless the command waits for the matching */
    struct kl__cmd *cmd;
    /* _seq of the first deferred change, which identifies the transaction's recovery marker in the store */
    int64_t seq;
    struct kl_change *changes; /* copied changes; each holds a reference to its table, and its row data is in `rows` */
    size_t n_changes, cap_changes;
    size_t n_matched;
    struct kl_arena rows;
    size_t bytes; /* total size of the copied rows */
    struct kl__standing_matching matching;
    /* All of the transaction's changes have been matched, and the last results have been added to the write batch. */
    bool is_done;
};

struct kl__standing_backlog {
    struct kl__cmd step;
    struct kl__standing_backlog *next; /* next backlog in the writer's queue */
    struct kl__standing_deferred *first, *last;
    size_t n_unheld, unheld_bytes;
    bool has_worked; /* CPU budget was still available when the current matching command started */
    bool is_listed;  /* the backlog is in the writer's queue, or its matching command has been posted */
    /* value of engine->first_id when the backlog was created, used to detect a leader change */
    int64_t leader_first_id;
    int64_t begun_ns;
    uint32_t table;
    struct kl_scope scope; /* identifies the owner of the partition; points to `user` */
    char user[];
};

static struct kl__standing_writer *owner_of(const struct kl__standing *s, uint16_t shard) {
    return &s->writers[shard % s->engine->n_writers];
}

bool kl__standing_has_backlog(const struct kl__standing *s, const struct kl_scope *scope, uint32_t table) {
    const struct kl_map *backlogs = &owner_of(s, scope->shard)->backlogs;
    struct kl_key partition;
    if (backlogs->count == 0) {
        return false;
    }
    kl_key_partition(&partition, scope, table);
    return kl_map_get(backlogs, kl_key_view(&partition)) != NULL;
}

static struct kl_slice marker_of(const struct kl__standing_deferred *d, struct kl__standing_key *key) {
    kl__standing_marker_key(key, &d->backlog->scope, d->backlog->table, d->seq);
    return kl__standing_key_view(key);
}

/* ---- deferring ---- */

/* Returns the backlog of a partition, and creates it if there is none. */
static struct kl__standing_backlog *open_backlog(struct kl_engine *e, const struct kl_scope *scope, uint32_t table) {
    struct kl_map *backlogs = &owner_of(e->modules->standing, scope->shard)->backlogs;
    struct kl_key partition;
    kl_key_partition(&partition, scope, table);
    struct kl__standing_backlog *b = kl_map_get(backlogs, kl_key_view(&partition));
    if (b != NULL) {
        return b;
    }
    b = kl_xcalloc(1, sizeof(*b) + scope->user.len);
    b->leader_first_id = e->first_id;
    b->begun_ns = kl_clock_mono_ns();
    b->table = table;
    b->scope = *scope;
    if (scope->user.len > 0) {
        b->scope.user.ptr = memcpy(b->user, scope->user.ptr, scope->user.len);
    }
    kl_map_put(backlogs, kl_key_view(&partition), b);
    return b;
}

struct kl__standing_deferred *kl__standing_defer(
    struct kl__writer *w, const struct kl_change *first, struct kl__cmd *cmd) {
    struct kl__standing *s = w->engine->modules->standing;
    const struct kl_scope scope = kl__standing_scope_of(first);
    struct kl__standing_backlog *b = open_backlog(w->engine, &scope, first->table->id);
    struct kl__standing_deferred *d = kl_xmalloc(sizeof(*d));
    struct kl__standing_key key;
    *d = (struct kl__standing_deferred){.backlog = b,
        .prev = b->last,
        .next_uncommitted = s->writers[w->index].uncommitted,
        .cmd = cmd,
        .seq = first->seq,
        .matching = {.standing = s, .stamps = s->stamps}};
    kl_arena_init(&d->rows, 0);
    s->writers[w->index].uncommitted = d;
    *(b->last != NULL ? &b->last->next : &b->first) = d;
    b->last = d;
    kl_batch_put(kl__shard(w->engine, scope.shard)->batch, KL_CF_DEAD, marker_of(d, &key), KL_S(""));
    return d;
}

enum kl_rc kl__standing_defer_change(struct kl__standing_deferred *d, const struct kl_change *c, struct kl_err *err) {
    struct kl_change copy = *c;
    copy.user = d->backlog->scope.user;
    copy.verdicts = NULL;
    copy.new_row = kl_arena_dup(&d->rows, c->new_row);
    if (c->old_row.len > 0) {
        copy.old_row = kl_arena_dup(&d->rows, c->old_row);
    }
    if (copy.new_row.ptr == NULL || (c->old_row.len > 0 && copy.old_row.ptr == NULL)) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "out of memory for the standing queries of table %s", c->table->qualified.ptr);
    }
    kl_table_ref(c->table);
    KL_GROW(d->changes, d->cap_changes, d->n_changes + 1);
    d->changes[d->n_changes++] = copy;
    d->bytes += c->new_row.len + c->old_row.len;
    return KL_OK;
}

void kl__standing_defer_group(struct kl__standing_deferred *d, struct kl__standing_touch group) {
    struct kl__standing_work *x = &d->matching.work;
    KL_GROW(x->groups, x->cap_groups, x->n_groups + 1);
    x->groups[x->n_groups++] = group;
}

/* ---- finishing a deferred transaction ---- */

/* Removes the deferred transaction d from its backlog and frees it. GROUP BY groups that it has not published are
 * dropped. */
static void free_deferred(struct kl__standing_deferred *d) {
    struct kl__standing_backlog *b = d->backlog;
    *(d->prev != NULL ? &d->prev->next : &b->first) = d->next;
    *(d->next != NULL ? &d->next->prev : &b->last) = d->prev;
    (void)!kl__standing_match_end(&d->matching, KL_E_CANCELLED);
    for (size_t i = 0; i < d->n_changes; i++) {
        kl_table_unref(d->changes[i].table);
    }
    free(d->changes);
    kl_arena_deinit(&d->rows);
    free(d);
}

static void free_backlog(struct kl__standing *s, struct kl__standing_backlog *b) {
    struct kl_key partition;
    kl_key_partition(&partition, &b->scope, b->table);
    free(kl_map_del(&owner_of(s, b->scope.shard)->backlogs, kl_key_view(&partition)));
}

/* Frees the oldest transaction of a backlog, and lets its command finish. */
static void end_first(struct kl__standing_backlog *b) {
    struct kl__cmd *cmd = b->first->cmd;
    if (cmd == NULL) {
        b->n_unheld--;
        b->unheld_bytes -= b->first->bytes;
    }
    free_deferred(b->first);
    if (cmd != NULL) {
        kl__cmd_release(cmd);
    }
}

/* Abandons all transactions of a backlog, so that a backfill catches up instead. They are already committed, so their
 * commands still succeed. */
static void abandon_all(struct kl__standing *s, struct kl__standing_backlog *b) {
    while (b->first != NULL) {
        struct kl__standing_key key;
        kl__standing_abandon(s, marker_of(b->first, &key));
        end_first(b);
    }
}

/* ---- scheduling ---- */

static void list_backlog(struct kl__standing_writer *own, struct kl__standing_backlog *b, bool at_front) {
    b->is_listed = true;
    b->next = at_front ? own->first : NULL;
    if (at_front || own->first == NULL) {
        own->first = b;
    } else {
        own->last->next = b;
    }
    if (b->next == NULL) {
        own->last = b;
    }
}

/* Returns true if the command of a deferred transaction must not complete until its matching is done. */
static bool must_wait(const struct kl__standing_deferred *d) {
    const struct kl__standing_backlog *b = d->backlog;
    bool is_small = d->n_changes <= SMALL_CHANGES && d->bytes <= SMALL_BYTES;
    bool below_limits = b->n_unheld < UNHELD_MAX && b->unheld_bytes < UNHELD_BYTES;
    return b->scope.kind != KL_SCOPE_SHARED || d->prev == NULL || !is_small || !below_limits;
}

void kl__standing_end_commit(struct kl__writer *w, bool committed) {
    struct kl__standing *s = w->engine->modules->standing;
    struct kl__standing_deferred *d;
    while ((d = s->writers[w->index].uncommitted) != NULL) {
        struct kl__standing_backlog *b = d->backlog;
        s->writers[w->index].uncommitted = d->next_uncommitted;
        if (!committed) {
            free_deferred(d);
            /* An empty backlog was created by the failed commit and is not queued yet, so free it. */
            if (b->first == NULL) {
                free_backlog(s, b);
            }
            continue;
        }
        d->matching.first = d->changes;
        d->matching.end = d->changes + d->n_changes;
        if (d->cmd != NULL && must_wait(d)) {
            d->cmd->n_holds++;
        } else {
            d->cmd = NULL;
            b->n_unheld++;
            b->unheld_bytes += d->bytes;
        }
        if (!b->is_listed) {
            list_backlog(owner_of(s, b->scope.shard), b, false);
        }
    }
}

/* Continues matching one transaction until it is done or its CPU budget, which must not be empty, runs out. */
static enum kl_rc continue_deferred(struct kl__standing_deferred *d, struct kl_batch *batch) {
    struct kl__standing_matching *m = &d->matching;
    struct kl__standing_key key;
    if (!kl__standing_match_prepare(m)) {
        return KL_OK;
    }
    while (m->work.steps > 0 && d->n_matched < d->n_changes) {
        enum kl_rc rc = kl__standing_match_change(m, &d->changes[d->n_matched]);
        if (rc != KL_OK) {
            return rc == KL_E_COSTLY ? KL_OK : rc;
        }
        d->n_matched++;
    }
    while (m->work.steps > 0 && m->work.n_published < m->work.n_groups) {
        KL_TRY(kl__standing_publish_group(&m->work));
    }
    d->is_done = d->n_matched == d->n_changes && m->work.n_published == m->work.n_groups;
    if (d->is_done) {
        kl_batch_del(batch, KL_CF_DEAD, marker_of(d, &key));
    }
    return KL_OK;
}

/* Matches the deferred changes of one backlog until the writer's remaining CPU budget is spent. */
static enum kl_rc apply_step(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    struct kl__standing_backlog *b = KL_CONTAINER_OF(c, struct kl__standing_backlog, step);
    struct kl__standing_writer *own = &w->engine->modules->standing->writers[w->index];
    if (b->leader_first_id != w->engine->first_id || kl__is_erased_since(w->engine, b->scope.user, b->begun_ns)) {
        return kl_fail(&c->err, KL_E_CANCELLED,
            "evaluation of standing queries was canceled, because the leader changed or the user was dropped");
    }
    KL_TRY(kl_fault_check("standing.backlog", &c->err));
    b->has_worked = own->steps > 0;
    for (struct kl__standing_deferred *d = b->first; d != NULL && own->steps > 0; d = d->next) {
        struct kl__standing_work *x = &d->matching.work;
        x->writer = w;
        x->err = &c->err;
        x->steps = own->steps;
        KL_TRY(continue_deferred(d, shard->batch));
        own->steps = x->steps;
        KL_ASSERT(d->is_done || own->steps <= 0);
    }
    return KL_OK;
}

/* Called after a matching command has been committed. Finishes the transactions that it has completed, and queues the
 * backlog again if more remain. A failed command cannot be repeated, because the position in the backlog has already
 * advanced, so the backlog is abandoned. */
static void finish_step(struct kl_task *t) {
    struct kl__standing_backlog *b = KL_CONTAINER_OF(t, struct kl__standing_backlog, step.task);
    struct kl__standing *s = b->step.engine->modules->standing;
    struct kl__standing_writer *own = owner_of(s, b->scope.shard);
    own->n_posted--;
    if (b->step.rc != KL_OK) {
        kl_log_warn(KL__STANDING_TARGET, "standing queries need a backfill after a large commit: %s", b->step.err.msg);
        abandon_all(s, b);
    }
    while (b->first != NULL && b->first->is_done) {
        end_first(b);
    }
    if (b->first == NULL) {
        free_backlog(s, b);
    } else {
        list_backlog(own, b, !b->has_worked);
    }
}

void kl__standing_continue_backlogs(struct kl__writer *w) {
    struct kl_engine *e = w->engine;
    struct kl__standing_writer *own = &e->modules->standing->writers[w->index];
    if (own->n_posted > 0) {
        return;
    }
    own->steps = KL__STANDING_STEPS;
    while (own->first != NULL && own->n_posted < POSTED_MAX) {
        struct kl__standing_backlog *b = own->first;
        own->first = b->next;
        if (e->stopping) {
            abandon_all(e->modules->standing, b);
            free_backlog(e->modules->standing, b);
            continue;
        }
        b->step = (struct kl__cmd){
            .engine = e, .shard = b->scope.shard, .apply = apply_step, .finish = finish_step, .reads_batch = true};
        own->n_posted++;
        kl__cmd_post_always(&b->step);
    }
}

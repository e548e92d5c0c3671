/* The list of open transactions, with their limits and savepoints. See open.h. */
#include "txn/open.h"
#include "kv/scrub.h"
#include "storage/rpc/routing.h"
#include "storage/writer/locks/locks.h"
#include "txn/memory.h"
#include "txn/open_copy.h"
#include "txn/state.h"
#include "txn/validate.h"

#include <stdio.h>
#include <stdlib.h>

/* how long a timed-out transaction stays listed, so that its client can learn why it ended */
#define TIMED_OUT_NS ((int64_t)3600 * 1000000000)
#define TRANSFERS_MAX 100000   /* number of entries after which a generation of `transfers` is full */
#define USER_SNAPSHOT_MS 60000 /* maximum age of a snapshot of an untrusted account */

struct kl__open_list {
    pthread_mutex_t lock;
    struct kl_map users; /* maps each user ID to a list of that user's struct kl__open_txn; protected by lock */
    /* Maps the ID of a transferred transaction to its group plus one; protected by lock. This node never learns when
     * such a transaction ends, so it forgets the older generation when the newer one, at index 0, is full. */
    struct kl_map transfers[2];
};

struct kl__open_list *kl__open_list_new(void) {
    struct kl__open_list *l = kl_xcalloc(1, sizeof(*l));
    pthread_mutex_init(&l->lock, NULL);
    kl_map_init(&l->users);
    return l;
}

/* ---- freeing transactions ---- */

static void drop_savepoints(struct kl__open_txn *t, const struct kl__open_savepoint *until) {
    while (t->savepoints != until) {
        struct kl__open_savepoint *s = t->savepoints;
        t->savepoints = s->below;
        free(s->name);
        free(s);
    }
}

static void drop_access(struct kl__open_access *access) {
    struct kl_map_entry *user;
    for (size_t it = 0; (user = kl_map_next(&access->claims, &it)) != NULL;) {
        free(user->value);
    }
    kl_map_deinit(&access->claims);
    *access = (struct kl__open_access){0};
}

static void drop_workspace(struct kl__open_txn *t) {
    drop_access(&t->access);
    for (struct kl__open_savepoint *s = t->savepoints; s != NULL; s = s->below) {
        kl_catalog_state_release(&s->at.definitions); /* a commit may have discarded the batches' save points */
    }
    drop_savepoints(t, NULL);
    kl__open_copy_free(t);
    kl__workspace_free(t->ws);
    t->ws = NULL;
    kl_charge_end(&t->charge);
    t->lock_bytes = 0;
    t->entry.bytes = 0;
}

void kl__open_drop_changes(struct kl__open_txn *t) {
    kl__locks_release(&t->locker);
    drop_workspace(t);
}

void kl__open_restart(struct kl__open_txn *t) {
    KL_ASSERT(t->in_use && t->state == KL__OPEN);
    drop_workspace(t);
    kl__locks_forget_lost(&t->locker);
    t->uses.n = t->n_dropped = 0;
    t->entry.writes = 0;

    kl_charge_begin(&t->charge, kl__workspace_budget(t->engine, t->locker.is_limited), kl_slice_str(t->actor));
    t->ws = kl__workspace_new(t->engine, &t->charge);
}

static void free_txn(struct kl__open_txn *t) {
    kl__running_leave(t->engine->activity.txns, &t->entry.running);
    kl__open_drop_changes(t);
    free(t->uses.list);
    kl_buf_deinit(&t->settings);
    free(t->actor);
    free(t);
}

static void free_all(struct kl__open_txn *t) {
    for (struct kl__open_txn *next; t != NULL; t = next) {
        next = t->next;
        free_txn(t);
    }
}

void kl__open_list_free(struct kl__open_list *l) {
    struct kl_map_entry *user;
    if (l == NULL) {
        return;
    }
    for (size_t it = 0; (user = kl_map_next(&l->users, &it)) != NULL;) {
        free_all(user->value);
    }
    kl_map_deinit(&l->users);
    kl_map_deinit(&l->transfers[0]);
    kl_map_deinit(&l->transfers[1]);
    pthread_mutex_destroy(&l->lock);
    free(l);
}

/* ---- list operations, called with the lock held ---- */

static void put_first(struct kl__open_list *l, struct kl_slice actor, struct kl__open_txn *first) {
    if (first != NULL) {
        kl_map_put(&l->users, actor, first);
    } else {
        kl_map_del(&l->users, actor);
    }
}

/* Unlinks those of the user's transactions for which `ends` returns true, and returns them as a list. The caller frees
 * them. */
static struct kl__open_txn *unlink_matching(struct kl__open_list *l, struct kl_slice actor,
    bool (*ends)(struct kl__open_txn *t, const void *arg), const void *arg) {
    struct kl__open_txn *first = kl_map_get(&l->users, actor), *out = NULL, **at = &first;
    while (*at != NULL) {
        struct kl__open_txn *t = *at;
        if (ends(t, arg)) {
            *at = t->next;
            t->next = out;
            out = t;
        } else {
            at = &t->next;
        }
    }
    put_first(l, actor, first);
    return out;
}

static bool is_same(struct kl__open_txn *t, const void *it) { return t == it; }

static bool has_timed_out(struct kl__open_txn *t, const void *arg) {
    (void)arg;
    return t->state == KL__OPEN_TIMED_OUT && !t->in_use;
}

/* Returns true if a user's list has reached max_open_transactions. */
static bool is_at_limit(const struct kl_engine *e, const struct kl__open_txn *first) {
    size_t n = 0;
    for (const struct kl__open_txn *t = first; t != NULL; t = t->next) {
        n += t->is_counted && !t->is_leaving;
    }
    return n >= e->options.max_open_transactions;
}

static bool has_id(const struct kl__open_txn *t, const char *id) {
    while (t != NULL && (t->is_leaving || strcmp(t->id, id) != 0)) {
        t = t->next;
    }
    return t != NULL;
}

static void put_transfer(struct kl__open_list *l, struct kl_slice id, void *group) {
    if (l->transfers[0].count >= TRANSFERS_MAX) {
        kl_map_deinit(&l->transfers[1]);
        l->transfers[1] = l->transfers[0];
        kl_map_init(&l->transfers[0]);
    }
    kl_map_put(&l->transfers[0], id, group);
}

/* ---- begin, acquire, detach and end ---- */

/* Offset of the last four bytes of a transaction ID. They are not random, but hold a marker that stays the same until
 * this node restarts or loses leadership. */
#define MARK_AT 12
static uint32_t mark_of(const struct kl_engine *e) {
    int64_t first_id = e->first_id;
    return (uint32_t)kl_slice_hash(kl_slice(&first_id, sizeof(first_id)));
}

bool kl__open_began_elsewhere(const struct kl_engine *e, struct kl_slice id) {
    uint8_t uuid[16];
    uint32_t mark = mark_of(e);
    return kl_uuid_parse(id, uuid) && memcmp(uuid + MARK_AT, &mark, sizeof(mark)) != 0;
}

/* Implements kl__open_begin if `id` is empty, and otherwise kl__open_adopt. */
static enum kl_rc begin(struct kl_engine *e, const struct kl_session *session, bool of_statement, struct kl_slice id,
    struct kl__open_txn **ret, struct kl_err *err) {
    struct kl_slice actor = session->actor;
    bool of_connection = session->connection != NULL;
    struct kl__open_list *l = e->txn->open;
    struct kl__open_txn *t = kl_xcalloc(1, sizeof(*t)), *old = NULL;
    uint8_t uuid[16];
    t->engine = e;
    t->in_use = true;
    t->is_counted = !of_connection && !of_statement;
    t->started_us = kl_clock_wall_us();
    t->locker = (struct kl__locker){.locks = e->locks,
        .is_open = true,
        .is_limited = !kl__may_block_others(session),
        .connection = of_connection ? session->connection->id : 0};
    t->actor = kl_xcalloc(1, actor.len + 1);
    memcpy(t->actor, actor.ptr, actor.len);
    kl_uuid_v7(e->options.ids, uuid);
    memcpy(uuid + MARK_AT, &(uint32_t){mark_of(e)}, sizeof(uint32_t));
    uuid[KL__TRANSACTION_GROUP_AT] = (uint8_t)kl__own_group(e);
    kl_uuid_format(uuid, t->id);
    if (id.len > 0) {
        snprintf(t->id, sizeof(t->id), "%.*s", KL_FMT(id));
    }
    kl_charge_begin(&t->charge, kl__workspace_budget(e, t->locker.is_limited), kl_slice_str(t->actor));
    t->ws = kl__workspace_new(e, &t->charge);
    t->locker.name = kl_slice_str(t->id);
    t->locker.user = kl_slice_str(t->actor);
    t->entry.id = t->id;
    t->entry.owner = kl_slice_str(t->actor);
    t->entry.state = KL__TXN_OPEN_READ;
    t->entry.spans_requests = true;
    pthread_mutex_lock(&l->lock);
    struct kl__open_txn *first = kl_map_get(&l->users, actor);
    if (t->is_counted && is_at_limit(e, first)) {
        old = unlink_matching(l, actor, has_timed_out, NULL);
        first = kl_map_get(&l->users, actor);
    }
    bool exists = id.len > 0 && has_id(first, t->id);
    bool is_allowed = !exists && (!t->is_counted || !is_at_limit(e, first));
    if (id.len > 0) { /* the transaction may be returning */
        kl_map_del(&l->transfers[0], id);
        kl_map_del(&l->transfers[1], id);
    }
    if (is_allowed) {
        t->next = first;
        put_first(l, actor, t);
    }
    pthread_mutex_unlock(&l->lock);
    free_all(old);
    if (!is_allowed) {
        free_txn(t);
        if (exists) {
            return KL_E_EXISTS;
        }
        kl_fail(err, KL_E_RATE_LIMIT, "user \"%.*s\" has too many open transactions (at most %u)", KL_FMT(actor),
            e->options.max_open_transactions);
        kl_err_hint(err, "Commit or roll back one of them, or increase execution.max_open_transactions.");
        return KL_E_RATE_LIMIT;
    }
    kl__running_enter(e->activity.txns, &t->entry.running);
    *ret = t;
    return KL_OK;
}

enum kl_rc kl__open_begin(struct kl_engine *e, const struct kl_session *session, bool of_statement,
    struct kl__open_txn **ret, struct kl_err *err) {
    return begin(e, session, of_statement, KL_SLICE_NONE, ret, err);
}

enum kl_rc kl__open_adopt(struct kl_engine *e, const struct kl_session *session, struct kl_slice id,
    struct kl__open_txn **ret, struct kl_err *err) {
    return begin(e, session, false, id, ret, err);
}

enum kl_rc kl__open_acquire(
    struct kl_engine *e, struct kl_slice id, struct kl_slice actor, struct kl__open_txn **ret, struct kl_err *err) {
    struct kl__open_list *l = e->txn->open;
    enum kl_rc rc = KL_OK;
    pthread_mutex_lock(&l->lock);
    struct kl__open_txn *t = kl_map_get(&l->users, actor);
    while (t != NULL && !kl_slice_eq_str(id, t->id)) {
        t = t->next;
    }
    if (t == NULL) {
        rc = kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_NO_ACTIVE_SQL_TRANSACTION,
            "transaction \"%.*s\" is not open: it has ended or belongs to another user",
            KL_FMT(kl_slice(id.ptr, KL_MIN(id.len, sizeof(t->id)))));
    } else if (t->is_killed) {
        rc = kl_fail(err, KL_E_CANCELLED, "transaction \"%s\" has been rolled back by an administrator", t->id);
    } else if (t->state == KL__OPEN_TIMED_OUT) {
        rc = kl_fail_state(err, KL_E_EXEC, KL_STATE_IDLE_IN_TRANSACTION_SESSION_TIMEOUT,
            "transaction \"%s\" was idle for too long and has been rolled back", t->id);
    } else if (t->in_use) {
        rc = kl_fail(err, KL_E_OVERLOADED, "another request is running in transaction \"%s\"; try again", t->id);
    } else {
        t->in_use = true;
        t->locker.idle_since_ns = 0;
        *ret = t;
    }
    pthread_mutex_unlock(&l->lock);
    return rc;
}

void kl__open_end(struct kl__open_txn *t) {
    struct kl__open_list *l = t->engine->txn->open;
    pthread_mutex_lock(&l->lock);
    const struct kl__open_txn *unlinked = unlink_matching(l, kl_slice_str(t->actor), is_same, t);
    KL_ASSERT(unlinked == t && t->in_use);
    pthread_mutex_unlock(&l->lock);
    free_txn(t);
}

void kl__open_end_transferred(struct kl__open_txn *t, uint16_t group) {
    struct kl__open_list *l = t->engine->txn->open;
    if (t->is_counted && group != kl__own_group(t->engine)) {
        pthread_mutex_lock(&l->lock);
        put_transfer(l, kl_slice_str(t->id), (void *)((uintptr_t)group + 1));
        pthread_mutex_unlock(&l->lock);
    }
    kl__open_end(t);
}

int kl__open_transferred_to(struct kl_engine *e, struct kl_slice id) {
    struct kl__open_list *l = e->txn->open;
    pthread_mutex_lock(&l->lock);
    void *group = kl_map_get(&l->transfers[0], id);
    if (group == NULL && (group = kl_map_del(&l->transfers[1], id)) != NULL) {
        put_transfer(l, id, group);
    }
    pthread_mutex_unlock(&l->lock);
    return (int)(uintptr_t)group - 1;
}

void kl__open_detach(struct kl__open_txn *t) {
    KL_ASSERT(t->in_use);
    struct kl__open_list *l = t->engine->txn->open;
    kl__open_expire_snapshot(t);
    pthread_mutex_lock(&l->lock);
    bool must_end = t->must_end;
    t->in_use = must_end;
    t->locker.idle_since_ns = t->idle_since_ns = kl_clock_mono_ns();
    pthread_mutex_unlock(&l->lock);
    if (must_end) {
        kl__open_end(t);
    }
}

/* ---- operations on an acquired transaction ---- */

static uint64_t count_recalls(const struct kl__open_txn *t) {
    struct kl_kv *store = t->engine->options.store;
    return kl_kv_snapshot_recalls(store) + (t->locker.is_limited ? kl_kv_untrusted_recalls(store) : 0);
}

void kl__open_time_snapshot(struct kl__open_txn *t) {
    int64_t ms = t->engine->options.snapshot_max_age_ms;
    t->snapshot_until_ns = kl_clock_mono_ns() + (t->locker.is_limited ? KL_MIN(ms, USER_SNAPSHOT_MS) : ms) * 1000000;
    t->snapshot_recalls = count_recalls(t);
}

void kl__open_expire_snapshot(struct kl__open_txn *t) {
    if (t->ws == NULL) {
        return;
    }
    if (kl_clock_mono_ns() > t->snapshot_until_ns || t->snapshot_recalls != count_recalls(t)) {
        t->has_lost_snapshot |= kl__workspace_snapshot(t->ws) != NULL;
        kl__workspace_release_snapshots(t->ws);
    }
}

void kl__open_restore(struct kl__open_txn *t, struct kl__savepoint *s) {
    KL_ASSERT(t->in_use && t->ws != NULL);
    if (t->read_committed) { /* a serializable transaction depends on everything that it has read */
        kl__workspace_forget_parents(t->ws, s);
    }
    kl__workspace_restore(t->ws, s);
}

void kl__open_fail(struct kl__open_txn *t) {
    KL_ASSERT(t->in_use && t->state != KL__OPEN_TIMED_OUT);
    kl__open_copy_free(t);
    t->state = KL__OPEN_FAILED;
    t->entry.state = KL__TXN_FAILED;
    kl__locks_release_after(&t->locker, t->savepoints != NULL ? t->savepoints->n_locks : 0);
}

enum kl_rc kl__open_charge(struct kl__open_txn *t, struct kl_err *err) {
    KL_ASSERT(t->in_use && t->ws != NULL);
    KL_TRY(kl__workspace_charge(t->ws, err));
    const size_t now = t->locker.n_locks * KL__LOCK_BYTES;
    if (now > t->lock_bytes && !kl_charge_add(&t->charge, now - t->lock_bytes)) {
        return kl__workspace_error(t->ws, KL_E_TOO_LARGE, err);
    }
    if (now < t->lock_bytes) {
        kl_charge_sub(&t->charge, t->lock_bytes - now);
    }
    t->lock_bytes = now;
    t->entry.bytes = kl__workspace_bytes(t->ws);
    t->entry.state = kl__workspace_writes(t->ws) ? KL__TXN_OPEN_WRITE : KL__TXN_OPEN_READ;
    return KL_OK;
}

enum kl_rc kl__open_drop_on_commit(struct kl__open_txn *t, uint32_t table, struct kl_err *err) {
    if (t->n_dropped == KL_LEN(t->dropped)) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "a transaction can create at most %zu tables with ON COMMIT DROP", KL_LEN(t->dropped));
    }
    t->dropped[t->n_dropped++] = table;
    return KL_OK;
}

enum kl_rc kl__open_savepoint(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err) {
    KL_ASSERT(t->in_use);
    size_t n = 0;
    for (const struct kl__open_savepoint *s = t->savepoints; s != NULL; s = s->below) {
        n++;
    }
    if (n >= KL__SAVEPOINTS_MAX) {
        kl_fail(err, KL_E_TOO_LARGE, "a transaction can have at most %d savepoints", KL__SAVEPOINTS_MAX);
        kl_err_hint(err, "Use RELEASE to discard savepoints that are no longer needed.");
        return KL_E_TOO_LARGE;
    }
    struct kl__open_savepoint *s = kl_xcalloc(1, sizeof(*s));
    s->name = kl_xcalloc(1, name.len + 1);
    memcpy(s->name, name.ptr, name.len);
    s->at = kl__workspace_save(t->ws);
    s->n_uses = t->uses.n;
    s->n_locks = t->locker.n_locks;
    s->below = t->savepoints;
    t->savepoints = s;
    return KL_OK;
}

static enum kl_rc find_savepoint(
    struct kl__open_txn *t, struct kl_slice name, struct kl__open_savepoint **ret, struct kl_err *err) {
    struct kl__open_savepoint *s = t->savepoints;
    while (s != NULL && !kl_slice_eq_str(name, s->name)) {
        s = s->below;
    }
    *ret = s;
    return s != NULL ? KL_OK
                     : kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_INVALID_SAVEPOINT_SPECIFICATION,
                           "savepoint \"%.*s\" does not exist", KL_FMT(name));
}

enum kl_rc kl__open_rollback_to(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err) {
    KL_ASSERT(t->in_use && t->state != KL__OPEN_TIMED_OUT);
    struct kl__open_savepoint *to;
    KL_TRY(find_savepoint(t, name, &to, err));
    for (struct kl__open_savepoint *s = t->savepoints; s != to; s = s->below) {
        /* Later savepoints are discarded rather than restored, because each restore scans all changes. */
        kl__workspace_forget(t->ws, &s->at);
    }
    kl__open_restore(t, &to->at);
    kl__open_copy_free(t); /* every savepoint precedes its first batch */

    /* Reads stay recorded, because their results can still decide which statements run. */
    size_t n_uses = to->n_uses;
    for (size_t i = n_uses; i < t->uses.n; i++) {
        if (t->uses.list[i].kind == KL__USE_READ) {
            t->uses.list[n_uses++] = t->uses.list[i];
        }
    }
    t->uses.n = n_uses;

    drop_savepoints(t, to);
    to->at = kl__workspace_save(t->ws);
    t->state = KL__OPEN;
    kl__locks_release_after(&t->locker, to->n_locks);
    return kl__open_charge(t, err);
}

enum kl_rc kl__open_release_savepoint(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err) {
    struct kl__open_savepoint *to;
    KL_TRY(find_savepoint(t, name, &to, err));
    for (struct kl__open_savepoint *s = t->savepoints; s != to->below; s = s->below) {
        kl__workspace_forget(t->ws, &s->at);
    }
    drop_savepoints(t, to->below);
    return KL_OK;
}

/* ---- ending transactions from outside their requests ---- */

/* The transactions are freed after the lock is released, because that can be slow. */
void kl__open_end_if(struct kl_engine *e, bool (*ends)(struct kl__open_txn *t, const void *arg), const void *arg) {
    struct kl__open_list *l = e->txn->open;
    struct kl__open_txn *out = NULL;
    struct kl_map_entry *user;
    pthread_mutex_lock(&l->lock);
    for (size_t it = 0; (user = kl_map_next(&l->users, &it)) != NULL;) {
        struct kl__open_txn *some = unlink_matching(l, kl_slice(user->key, user->key_len), ends, arg);
        for (struct kl__open_txn *next; some != NULL; some = next) {
            KL_ASSERT(!some->in_use);
            next = some->next;
            some->next = out;
            out = some;
        }
    }
    pthread_mutex_unlock(&l->lock);
    free_all(out);
}

struct ending {
    struct kl_slice user;
    bool rows;
};

/* Returns true if the transaction must end now because of the user in `arg`. A transaction that only reads that user's
 * rows loses its snapshot instead, unless its account is trusted, in which case the erasure waits. */
static bool is_of_user(struct kl__open_txn *t, const void *arg) {
    const struct ending *x = arg;
    bool of = kl_slice_eq_str(x->user, t->actor);
    if (t->in_use) {
        /* A transaction that a request is using cannot be ended here, so if the user began it, flag it to end after
         * that request. Another user's transaction needs no flag, because its commit checks that the users whose rows
         * it writes still exist. */
        t->must_end |= of;
        return false;
    }
    bool has_user_rows = x->rows && t->ws != NULL && kl__workspace_touches_user(t->ws, x->user);
    if (!of && has_user_rows && !t->locker.is_limited && kl__workspace_snapshot(t->ws) != NULL &&
        !kl__workspace_writes(t->ws)) {
        return false;
    }
    if (!of && has_user_rows && t->needs_snapshot) { /* It can neither read nor write the rows without its snapshot. */
        kl__workspace_release_snapshots(t->ws);
        t->has_lost_snapshot = true;
        return false;
    }
    return of || has_user_rows;
}

void kl__open_end_user(struct kl_engine *e, struct kl_slice user, bool rows) {
    kl__open_end_if(e, is_of_user, &(struct ending){user, rows});
}

static bool is_idle(struct kl__open_txn *t, const void *arg) {
    t->must_end = true;
    return !t->in_use;
}

void kl__open_end_all(struct kl_engine *e) { kl__open_end_if(e, is_idle, NULL); }

struct killing {
    struct kl_slice id;
    bool *is_found;
};

static bool mark_killed(struct kl__open_txn *t, const void *arg) {
    const struct killing *k = arg;
    if (t->state != KL__OPEN_TIMED_OUT && kl_slice_eq_str(k->id, t->id)) {
        *k->is_found = t->is_killed = true;
    }
    return false;
}

enum kl_rc kl__open_kill(struct kl_engine *e, struct kl_slice id, struct kl_err *err) {
    bool is_found = false;
    kl__open_end_if(e, mark_killed, &(struct killing){id, &is_found});
    return is_found ? KL_OK
                    : kl_fail(err, KL_E_NOT_FOUND, "transaction \"%.*s\" not found", KL_FMT(kl_utf8_cut(id, 64)));
}

struct sweep {
    int64_t now_ns;
    struct kl__open_txn **idle; /* receives the transactions that time out in this sweep */
};

/* Times out a transaction that is killed or idle for too long. Returns true if it timed out long enough ago. */
static bool is_forgotten(struct kl__open_txn *t, const void *arg) {
    const struct sweep *s = arg;
    int64_t idle_ns = s->now_ns - t->idle_since_ns;
    if (t->in_use || t->state == KL__OPEN_TIMED_OUT) {
        return !t->in_use && idle_ns > TIMED_OUT_NS;
    }
    kl__open_expire_snapshot(t);
    if (t->is_killed || idle_ns > t->engine->options.transaction_idle_ms * 1000000 ||
        kl_charge_is_evicted(&t->charge)) {
        t->state = KL__OPEN_TIMED_OUT;
        t->in_use = true; /* the sweep owns the transaction until it has discarded the changes */
        t->timed_out = *s->idle;
        *s->idle = t;
    }
    return false;
}

void kl__open_sweep(struct kl_engine *e) {
    struct kl__open_txn *idle = NULL;
    kl__open_end_if(e, is_forgotten, &(struct sweep){kl_clock_mono_ns(), &idle});
    for (struct kl__open_txn *t = idle, *next; t != NULL; t = next) {
        next = t->timed_out;
        KL_ASSERT(t->in_use && t->state == KL__OPEN_TIMED_OUT);
        kl__running_leave(e->activity.txns, &t->entry.running);
        kl__open_drop_changes(t);
        kl__open_detach(t);
    }
}

/* Row locks; see locks.h. A lock is identified by a hash of the table, the partition and the primary key. */
#include "engine/txn/locks.h"
#include "engine/txn/internal.h"

#include <stdlib.h>
#include <xxhash.h>

#define STRIPES 8192
#define CHAIN_MAX 100 /* maximum length of the chain of waiters that deadlock detection follows */
#define SCRATCH_BYTES ((size_t)64 << 20)

struct kl__locks {
    uint64_t seed;
    _Atomic uint64_t releases; /* number of times that a transaction has released its locks */
    pthread_mutex_t lock;      /* protects the fields below */
    struct kl_map holders;     /* maps each lock ID to the struct kl__locker that holds it */
    /* for each stripe of lock IDs, the value of `releases` when one of its locks was last released */
    uint64_t released[STRIPES];
};

struct kl__locks *kl__locks_new(void) {
    struct kl__locks *l = kl_xcalloc(1, sizeof(*l));
    kl_random_bytes(&l->seed, sizeof(l->seed));
    pthread_mutex_init(&l->lock, NULL);
    return l;
}

void kl__locks_free(struct kl__locks *l) {
    kl_map_deinit(&l->holders);
    pthread_mutex_destroy(&l->lock);
    free(l);
}

/* ---- with the mutex held ---- */

static bool has_lasted(int64_t since_ns, int64_t ms) {
    return since_ns != 0 && kl_clock_mono_ns() - since_ns > ms * 1000000;
}

/* Returns the holder of a lock, or NULL if the lock is free or `waiter` need not wait for its holder any longer. */
static struct kl__locker *holder_of(const struct kl__locker *waiter, uint64_t id) {
    struct kl__locker *holder = id != 0 ? kl_map_get(&waiter->locks->holders, kl_slice(&id, sizeof(id))) : NULL;
    if (holder == NULL || holder == waiter) {
        return holder;
    }
    bool is_overdue = has_lasted(holder->contended_since_ns, KL__LOCK_CONTENDED_MS) ||
                      (!waiter->is_limited && has_lasted(waiter->waiting_since_ns, KL__LOCK_CONTENDED_MS));
    return has_lasted(holder->idle_since_ns, KL__LOCK_IDLE_MS) || (holder->is_limited && is_overdue) ? NULL : holder;
}

/* Records that `me` waits for a lock of `holder`, and returns KL_E_DECLINED. Returns KL_E_CONFLICT instead if waiting
 * would complete a deadlock cycle. */
static enum kl_rc await(struct kl__locker *me, struct kl__locker *holder, uint64_t id, struct kl_err *err) {
    const struct kl__locker *at = holder;
    for (size_t i = 0; at != NULL && at != me && i < CHAIN_MAX; i++) {
        at = holder_of(me, at->awaited);
    }
    if (at == me) {
        me->awaited = 0;
        return kl_fail_state(err, KL_E_CONFLICT, KL_STATE_DEADLOCK_DETECTED,
            "deadlock detected: transactions are waiting for each other's row locks");
    }
    int64_t now_ns = kl_clock_mono_ns();
    me->awaited = id;
    me->waiting_since_ns = me->waiting_since_ns != 0 ? me->waiting_since_ns : now_ns;
    holder->contended_since_ns = holder->contended_since_ns != 0 ? holder->contended_since_ns : now_ns;
    return KL_E_DECLINED;
}

static enum kl_rc take(struct kl__locker *me, uint64_t id, struct kl_err *err) {
    struct kl__locks *l = me->locks;
    struct kl__locker *holder = holder_of(me, id);
    if (holder != NULL) {
        return holder == me ? KL_OK : await(me, holder, id, err);
    }
    kl_map_put(&l->holders, kl_slice(&id, sizeof(id)), me);
    KL_GROW(me->held, me->cap, me->n_held + 1);
    me->held[me->n_held++] = id;
    /* If the lock was released after the statement began, the statement must be retried, because its snapshot may lack
     * the previous holder's commit. */
    return l->released[id % STRIPES] > me->releases ? KL_E_DECLINED : KL_OK;
}

/* ---- locking for a statement ---- */

enum kl_rc kl__locks_begin(struct kl__locker *me, const struct kl__workspace *ws) {
    if (me->awaited != 0) {
        pthread_mutex_lock(&me->locks->lock);
        struct kl__locker *holder = holder_of(me, me->awaited);
        if (holder == NULL) {
            me->awaited = 0;
        } else if (holder->contended_since_ns == 0) { /* the lock has a new holder */
            holder->contended_since_ns = kl_clock_mono_ns();
        }
        pthread_mutex_unlock(&me->locks->lock);
    }
    me->releases = me->locks->releases;
    me->n_changes = ws->writer.n_changes;
    me->depends = ws->writer.read_set;
    return me->awaited != 0 ? KL_E_DECLINED : KL_OK;
}

static enum kl_rc lock_name(struct kl__locker *me, struct kl_slice name, struct kl_err *err) {
    /* the top bit is set so that the ID is never 0 */
    uint64_t id = XXH3_64bits_withSeed(name.ptr, name.len, me->locks->seed) | UINT64_C(1) << 63;
    pthread_mutex_lock(&me->locks->lock);
    enum kl_rc rc = me->n_held < KL__LOCKS_MAX ? take(me, id, err) : KL_OK;
    pthread_mutex_unlock(&me->locks->lock);
    return rc;
}

enum kl_rc kl__lock_row(struct kl__locker *me, const struct kl_table *t, struct kl_slice user, const struct kl_val *key,
    struct kl_err *err) {
    struct kl_buf name = {0};
    kl_buf_le32(&name, t->id);
    kl_buf_lstr(&name, t->type == KL_TABLE_SHARED ? KL_SLICE_NONE : user);
    /* if the key cannot be encoded, no row has it */
    bool named = key == NULL || kl_pk_encode(key, t->n_pk, &name, NULL) == KL_OK;
    enum kl_rc rc = named ? lock_name(me, kl_buf_view(&name), err) : KL_OK;
    kl_buf_deinit(&name);
    return rc;
}

/* Locks the row of one change. A row without a primary key is identified by its first version, and needs no lock if
 * this transaction inserted it. */
static enum kl_rc lock_change(
    struct kl__locker *me, const struct kl_change *c, struct kl_arena *scratch, struct kl_err *err) {
    const struct kl_table *t = c->table;
    struct kl_val key[KL_PK_COLS_MAX];
    struct kl_row_view view;
    bool is_new = c->old_row.len == 0;
    if (t->n_pk == 0 && (is_new || c->prev_seq >= KL_PROVISIONAL_SEQ)) {
        return KL_OK;
    }
    bool readable =
        kl_table_open_row(t, is_new ? c->new_row : c->old_row, is_new ? c->seq : c->prev_seq, &view) == KL_OK;
    if (readable && t->n_pk == 0) {
        int64_t first = view.head.origin_seq != 0 ? view.head.origin_seq : c->prev_seq;
        return lock_name(me, kl_slice(&first, sizeof(first)), err);
    }
    for (size_t i = 0; readable && i < t->n_pk; i++) {
        readable = kl_table_get(t, &view, t->pk[i], scratch, &key[i]) == KL_OK;
    }
    return readable ? kl__lock_row(me, t, c->user, key, err) : KL_OK;
}

enum kl_rc kl__lock_changes(struct kl__locker *me, const struct kl__workspace *ws, struct kl_err *err) {
    const struct kl__writer *w = &ws->writer;
    struct kl_arena scratch;
    enum kl_rc rc = KL_OK;
    kl_arena_init(&scratch, SCRATCH_BYTES);
    for (size_t i = me->n_changes; i < w->n_changes && me->n_held < KL__LOCKS_MAX; i++) {
        enum kl_rc one = lock_change(me, &w->changes[i], &scratch, err);
        rc = one != KL_OK ? one : rc;
        if (one == KL_E_CONFLICT || me->awaited != 0) {
            /* Stop only on a deadlock or if another transaction holds the lock. If the lock was acquired but the
             * statement must be retried anyway, go on to take the remaining locks, so that one retry is enough. */
            break;
        }
        kl_arena_reset(&scratch);
    }
    kl_arena_deinit(&scratch);
    return rc;
}

void kl__locks_retract(const struct kl__locker *me, struct kl__workspace *ws) { ws->writer.read_set = me->depends; }

void kl__locks_end_wait(struct kl__locker *me) {
    me->awaited = 0;
    me->waiting_since_ns = 0;
}

void kl__locks_release(struct kl__locker *me) {
    struct kl__locks *l = me->locks;
    kl__locks_end_wait(me);
    if (me->n_held == 0) {
        return;
    }
    pthread_mutex_lock(&l->lock);
    uint64_t now = ++l->releases;
    for (size_t i = 0; i < me->n_held; i++) {
        struct kl_slice id = kl_slice(&me->held[i], sizeof(me->held[i]));
        if (kl_map_get(&l->holders, id) == me) {
            kl_map_del(&l->holders, id);
        }
        l->released[me->held[i] % STRIPES] = now;
    }
    pthread_mutex_unlock(&l->lock);
    free(me->held);
    me->held = NULL;
    me->n_held = me->cap = 0;
}

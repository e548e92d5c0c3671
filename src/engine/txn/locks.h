/* Locks on rows, among transactions at READ COMMITTED that outlive a request.
 *
 * They are a courtesy: the commit decides as always, and writers, statements outside a transaction and serializable
 * transactions pass them by. But two such transactions that change one row take turns, as in PostgreSQL, instead of
 * one failing at its commit. So a lock may be lost without harm, and is: when its holder has been idle for
 * KL__LOCK_IDLE_MS, and past KL__LOCKS_MAX of one transaction.
 *
 * A transaction of the role `user` is limited: busy or not, it loses its locks KL__LOCK_CONTENDED_MS after another
 * transaction first waited for one of them. An unlimited transaction waits no longer than that for limited ones in all,
 * so that several connections cannot pass a lock around.
 *
 * A statement takes its locks after it has run, when its rows are known. If one is another's, or was another's while
 * the statement ran, the statement is taken back with KL_E_DECLINED, and its caller sends it again. No thread
 * waits. */
#ifndef KL_ENGINE_TXN_LOCKS_H
#define KL_ENGINE_TXN_LOCKS_H

#include "engine/txn/txn.h"

#define KL__LOCK_IDLE_MS 10000
#define KL__LOCK_CONTENDED_MS 10000
#define KL__LOCKS_MAX 1000

struct kl__locks; /* of an engine; any thread */
struct kl__locks *kl__locks_new(void);
void kl__locks_free(struct kl__locks *l);

/* A transaction's. Whoever has the transaction uses it. */
struct kl__locker {
    struct kl__locks *locks;
    bool is_limited;               /* set before its first statement */
    int64_t contended_since_ns;    /* when another transaction first waited for it, or 0; guarded by the mutex */
    int64_t waiting_since_ns;      /* when its current statement first waited, or 0 */
    _Atomic int64_t idle_since_ns; /* 0: a request has the transaction */
    _Atomic uint64_t awaited;      /* the lock that it was refused last; 0: none */
    uint64_t *held;
    size_t n_held, cap;
    /* the statement under way */
    uint64_t releases; /* before its snapshot was taken */
    size_t n_changes;
    struct kl__key_read *depends;
};
/* Before the statement's snapshot is taken. KL_E_DECLINED: the lock that it waits for is still held. */
enum kl_rc kl__locks_begin(struct kl__locker *me, const struct kl__workspace *ws);
/* These two: KL_E_DECLINED, after which the statement has to be taken back. KL_E_CONFLICT: a deadlock.
 * The first locks a row by its primary key, or with NULL a name for all rows of the partition. */
enum kl_rc kl__lock_row(struct kl__locker *me, const struct kl_table *t, struct kl_slice user, const struct kl_val *key,
    struct kl_err *err);
enum kl_rc kl__lock_changes(struct kl__locker *me, const struct kl__workspace *ws, struct kl_err *err);
/* Of a statement that was declined: no client has seen what it has read. */
void kl__locks_retract(const struct kl__locker *me, struct kl__workspace *ws);
/* Called when a statement no longer waits, because it has run or has failed. */
void kl__locks_end_wait(struct kl__locker *me);
void kl__locks_release(struct kl__locker *me); /* all; after the commit can be seen */

#endif

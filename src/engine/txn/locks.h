/* Row locks for READ COMMITTED transactions that outlive a request.
 *
 * The locks are not needed for correctness: validation at commit still decides, and writer threads, statements outside
 * a transaction and serializable transactions ignore them. They make two READ COMMITTED transactions that change the
 * same row run one after the other, as in PostgreSQL, instead of one failing at commit. Losing a lock is therefore
 * harmless. Locks are ignored once their holder has been idle for KL__LOCK_IDLE_MS, and a transaction takes at most
 * KL__LOCKS_MAX of them.
 *
 * A transaction of the role `user` is limited: whether or not it is idle, it loses its locks KL__LOCK_CONTENDED_MS
 * after another transaction first waited for one of them. An unlimited transaction waits at most that long in total for
 * limited ones, so that several connections cannot block it by passing a lock between them.
 *
 * A statement takes its locks after it has run, when its rows are known. If another transaction holds one of them, or
 * held it while the statement ran, the statement is rolled back with KL_E_DECLINED and the caller sends it again. No
 * thread ever blocks on a row lock. */
#ifndef KL_ENGINE_TXN_LOCKS_H
#define KL_ENGINE_TXN_LOCKS_H

#include "engine/txn/txn.h"

#define KL__LOCK_IDLE_MS 10000
#define KL__LOCK_CONTENDED_MS 10000
#define KL__LOCKS_MAX 1000

struct kl__locks; /* The lock table of an engine. It may be used from any thread. */
/* Creates an empty lock table, which the caller frees with kl__locks_free. */
struct kl__locks *kl__locks_new(void);
/* Frees a lock table. No transaction may use it afterwards. */
void kl__locks_free(struct kl__locks *l);

/* The lock state of one transaction, used by the thread that currently owns the transaction. */
struct kl__locker {
    struct kl__locks *locks;
    /* true if the transaction loses contended locks after a time limit; set before its first statement */
    bool is_limited;
    /* time when another transaction first waited for this one, or 0; protected by the lock table's mutex */
    int64_t contended_since_ns;
    int64_t waiting_since_ns;      /* time when the current statement first waited for a lock, or 0 */
    _Atomic int64_t idle_since_ns; /* time when the transaction became idle; 0 while a request is using it */
    _Atomic uint64_t awaited;      /* ID of the lock that the transaction is waiting for, or 0 */
    uint64_t *held;
    size_t n_held, cap;
    /* state of the current statement */
    uint64_t releases; /* number of lock releases by all transactions, read before the statement's snapshot was taken */
    size_t n_changes;
    struct kl__key_read *depends;
};
/* Prepares lock tracking for a statement, before its snapshot is taken. Returns KL_E_DECLINED if the lock that the
 * transaction is waiting for is still held. */
enum kl_rc kl__locks_begin(struct kl__locker *me, const struct kl__workspace *ws);
/* Locks the row with the given primary key. If `key` is NULL, takes a single lock that represents all rows of the
 * partition. Returns KL_E_DECLINED if the statement must be rolled back and retried, or KL_E_CONFLICT on a deadlock. */
enum kl_rc kl__lock_row(struct kl__locker *me, const struct kl_table *t, struct kl_slice user, const struct kl_val *key,
    struct kl_err *err);
/* Locks the rows that the current statement has changed. Returns the same errors as kl__lock_row. */
enum kl_rc kl__lock_changes(struct kl__locker *me, const struct kl__workspace *ws, struct kl_err *err);
/* Removes from the read set the keys read by a statement that was rolled back to wait for a lock. This is safe because
 * no client has seen its results. */
void kl__locks_retract(const struct kl__locker *me, struct kl__workspace *ws);
/* Called when a statement no longer waits, because it has run or has failed. */
void kl__locks_end_wait(struct kl__locker *me);
/* Releases all locks of the transaction. Call it only after the commit has become visible. */
void kl__locks_release(struct kl__locker *me);

#endif

/* Open transactions, which outlive a request: BEGIN arrives in one request and COMMIT in another.
 *
 * Between requests, such a transaction is a workspace (txn.h) in a per-user list. It holds no mutex or thread, so a
 * slow or vanished client does not block the server. Its row locks expire (writer/locks/locks.h). A serializable
 * transaction keeps its snapshot until it first writes or locks a row, for a limited time.
 *
 * A READ ONLY transaction over HTTP becomes an *export* at its first query with KL__COMPLETE_MARKER. It never leaves
 * its snapshot or its group, so it needs no read set, and may read the tables of any number of users.
 *
 *              a statement fails
 *        OPEN ──────────────────> FAILED     accepts ROLLBACK, and ROLLBACK TO while it still has its changes
 *          │  <──────────────────   │
 *          │       ROLLBACK TO      │
 *          ├── idle for too long ───┴──> TIMED_OUT    reported to the next request, and removed later
 *          └── COMMIT, ROLLBACK ──> freed
 *
 * The caller of kl__open_begin or kl__open_acquire has exclusive use of the transaction until it calls kl__open_detach
 * or kl__open_end. The list may be used from any thread. */
#ifndef KL_TXN_OPEN_H
#define KL_TXN_OPEN_H

#include "base/map.h"
#include "storage/jobs/running.h"
#include "txn/txn.h"

#define KL__SAVEPOINTS_MAX 1000 /* maximum number of savepoints in one transaction */

enum kl__open_state { KL__OPEN, KL__OPEN_FAILED, KL__OPEN_TIMED_OUT };

/* One use of a USER table by a transaction, recorded to reject migrations that would destroy other users' data
 * (request/migration/migration.c). */
struct kl__table_use {
    uint32_t table;
    enum kl__use_kind {
        KL__USE_ALTER,
        KL__USE_DROP,
        KL__USE_UPDATE,
        KL__USE_COPY,
        KL__USE_READ,
        KL__USE_BACKFILL
    } kind;
    uint64_t fingerprint,
        column; /* identify a KL__USE_BACKFILL, which has covered all users (request/migration/backfill.c) */
    char user[KL_USER_ID_MAX + 1];
};
struct kl__table_uses {
    struct kl__table_use *list; /* heap-allocated array that this struct owns */
    size_t n, cap;
};

/* The access with which the statements of a transaction have run. Its commit requires the same (request/access.h). */
struct kl__open_access {
    /* Maps each user whom a statement has acted as, and the empty string for the caller, to its claims as an owned C
     * string. The other fields are valid only if the map has an entry. */
    struct kl_map claims;
    enum kl_role actor_role;
    uint64_t generation; /* kl_tokens_generation before the first statement was bound */
    bool is_mixed;       /* true if two statements of one user had different access */
};

struct kl__open_savepoint {
    struct kl__open_savepoint *below;
    struct kl__savepoint at;
    size_t n_uses, n_locks;
    size_t settings_mark; /* see request/settings.h */
    char *name;
};

/* The state of a transaction before the client's current statement, which a transfer restores (transfer.h). */
struct kl__open_mark {
    bool is_valid;                /* false if the transaction was bound to this group */
    bool writes, reads_all_users; /* as in the footprint */
    size_t n_topic_ops, notification_bytes;
    const struct kl__key_mode *modes;
    const struct kl__open_savepoint *savepoints;
};

struct kl__open_txn {
    /* next transaction of the same user; protected by the list's lock, like the next three fields */
    struct kl__open_txn *next;
    bool in_use; /* true while a request is using the transaction */
    /* true if the user was dropped or leadership was lost; the transaction ends when the current request is done with
     * it */
    bool must_end;
    bool is_killed; /* true after KILL TRANSACTION; it then ends as if it had been idle for too long */
    struct kl_engine *engine;
    char *actor; /* user who began the transaction */
    char id[40];
    /* set by the request that uses the transaction, or by kl__open_sweep; may be read by any thread that looks the
     * transaction up */
    _Atomic enum kl__open_state state;
    bool read_only;
    bool is_counted; /* true if it counts toward max_open_transactions */
    /* true if the read set contains only the rows that the transaction writes or locks, not those that it reads */
    bool read_committed;
    bool locks_writes; /* true if writes lock their rows immediately, even if the transaction is serializable */
    struct kl__locker locker;
    /* monotonic time at which the workspace's snapshot expires, and kl_kv_snapshot_recalls before it was taken */
    int64_t snapshot_until_ns;
    uint64_t snapshot_recalls;
    bool needs_snapshot;    /* true if the transaction is READ ONLY, and so cannot continue at a newer snapshot */
    bool is_pinned;         /* true if the transaction is an export, and has taken its snapshot */
    bool has_lost_snapshot; /* true if the snapshot has expired or was recalled */
    int64_t idle_since_ns;
    int64_t started_us;             /* wall-clock start time, which is the value of now() */
    struct kl__open_txn *timed_out; /* link in the temporary list that kl__open_sweep builds */
    /* the transaction's uncommitted changes and read set; NULL if its changes have been discarded */
    struct kl__workspace *ws;
    struct kl_charge charge; /* accounts for the memory of `ws` */
    size_t lock_bytes;       /* number of bytes in `charge` that are for its row locks */
    struct kl__open_savepoint *savepoints;
    struct kl__open_copy *copy; /* the unfinished COPY (open_copy.h), or NULL; owned */
    uint32_t dropped[32];       /* IDs of the tables that were created with ON COMMIT DROP */
    size_t n_dropped;
    struct kl__table_uses uses;
    struct kl__open_access access;
    struct kl__open_mark mark;
    /* Without a connection: the encoded settings at the end of the last request, or else at a valid `mark`. */
    struct kl_buf settings;
    _Atomic bool is_leaving;    /* a transfer has begun, so a transaction with the same ID may be adopted */
    struct kl__txn_entry entry; /* entry in system.transactions */
};

struct kl__open_list;
/* Creates an empty list of open transactions, which the caller frees with kl__open_list_free. */
struct kl__open_list *kl__open_list_new(void);
void kl__open_list_free(struct kl__open_list *l); /* Rolls back all transactions and frees the list. Accepts NULL. */

/* Begins a transaction for the session's actor and returns it already acquired. Returns KL_E_RATE_LIMIT if the user has
 * too many open transactions. Those of PostgreSQL connections and of single statements do not count, because a
 * connection has at most one and connections are limited separately. */
enum kl_rc kl__open_begin(struct kl_engine *e, const struct kl_session *session, bool of_statement,
    struct kl__open_txn **ret, struct kl_err *err);
/* Works like kl__open_begin for a transaction that keeps its ID from another group. Returns KL_E_EXISTS if it is
 * already open here. */
enum kl_rc kl__open_adopt(struct kl_engine *e, const struct kl_session *session, struct kl_slice id,
    struct kl__open_txn **ret, struct kl_err *err);
/* Acquires the actor's transaction with this ID for a request. Returns KL_E_NOT_FOUND if it has ended or belongs to
 * another user, KL_E_EXEC if it was idle for too long, and KL_E_OVERLOADED if another request is using it. */
enum kl_rc kl__open_acquire(
    struct kl_engine *e, struct kl_slice id, struct kl_slice actor, struct kl__open_txn **ret, struct kl_err *err);
/* Returns true if the ID belongs to a transaction that began on another node, or on this node before its last restart
 * or election. */
bool kl__open_began_elsewhere(const struct kl_engine *e, struct kl_slice id);
/* Makes the transaction available to later requests and starts its idle timer, or ends it if must_end is set. The
 * caller must not use t afterwards. */
void kl__open_detach(struct kl__open_txn *t);
/* Ends and frees an acquired transaction, and discards its uncommitted changes. */
void kl__open_end(struct kl__open_txn *t);
/* Works like kl__open_end for a transaction that `group` has adopted. */
void kl__open_end_transferred(struct kl__open_txn *t, uint16_t group);
/* Returns the group to which this node has transferred the transaction, or -1. Transactions of PostgreSQL connections
 * are not recorded, because the connection knows their group. */
int kl__open_transferred_to(struct kl_engine *e, struct kl_slice id);

/* ---- operations on an acquired transaction ---- */
/* Discards the transaction's changes, savepoints and locks, and frees their memory. The transaction stays in the list
 * so that later requests can be informed of the failure. */
void kl__open_drop_changes(struct kl__open_txn *t);
/* Discards the transaction's changes, read set and savepoints, so that it can run again. Its locks are kept. */
void kl__open_restart(struct kl__open_txn *t);
/* Starts the time limit of the snapshot that the workspace is about to take. */
void kl__open_time_snapshot(struct kl__open_txn *t);
/* Releases the workspace's snapshot if it has expired or was recalled, and sets has_lost_snapshot. */
void kl__open_expire_snapshot(struct kl__open_txn *t);
/* Rolls the transaction's workspace back to s, which is invalid afterwards. Its locks are kept. */
void kl__open_restore(struct kl__open_txn *t, struct kl__savepoint *s);
/* Marks the transaction as failed, and releases the locks that it has taken since its newest savepoint. */
void kl__open_fail(struct kl__open_txn *t);
/* Charges for the memory of the transaction's changes, and updates its entry in system.transactions. Returns
 * KL_E_TOO_LARGE if the memory budget is exhausted. */
enum kl_rc kl__open_charge(struct kl__open_txn *t, struct kl_err *err);
/* Creates a savepoint with the given name. Returns KL_E_TOO_LARGE if the transaction already has KL__SAVEPOINTS_MAX. */
enum kl_rc kl__open_savepoint(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err);
/* Rolls back to the newest savepoint with this name, which also reopens a failed transaction. Returns KL_E_NOT_FOUND if
 * there is no such savepoint. */
enum kl_rc kl__open_rollback_to(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err);
/* Releases the newest savepoint with this name and all later ones, keeping their changes. Returns KL_E_NOT_FOUND if
 * there is no such savepoint. */
enum kl_rc kl__open_release_savepoint(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err);

/* Registers a table to be dropped at commit. Returns KL_E_TOO_LARGE if there are too many such tables. */
enum kl_rc kl__open_drop_on_commit(struct kl__open_txn *t, uint32_t table, struct kl_err *err);

/* ---- ending transactions from outside their requests ---- */
/* Ends the transactions for which `ends` returns true, which must not be in use. It runs under the list's lock. */
void kl__open_end_if(struct kl_engine *e, bool (*ends)(struct kl__open_txn *t, const void *arg), const void *arg);
/* Rolls back the transactions that a user has begun. If `rows` is true, also rolls back the idle transactions of other
 * users that have read or written this user's rows. */
void kl__open_end_user(struct kl_engine *e, struct kl_slice user, bool rows);
/* Makes the later statements of a transaction fail, and the next sweep roll it back. A statement that is running
 * continues. Returns KL_E_NOT_FOUND if this node has no such transaction. */
enum kl_rc kl__open_kill(struct kl_engine *e, struct kl_slice id, struct kl_err *err);
/* Rolls back all open transactions. Called when this node loses leadership. */
void kl__open_end_all(struct kl_engine *e);
/* Times out the transactions that have been idle for too long, and releases expired snapshots. Called by a timer. */
void kl__open_sweep(struct kl_engine *e);

#endif

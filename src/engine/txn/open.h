/* Transactions that outlive a request: BEGIN in one, COMMIT in another.
 *
 * Between two requests such a transaction is a workspace (txn.h) that pauses, in a list of its user's. It holds memory,
 * and neither snapshot, lock nor thread: so a client that thinks, or never comes back, holds up nobody.
 *
 *              a statement fails
 *        OPEN ──────────────────> FAILED     takes ROLLBACK, and ROLLBACK TO while it still has its changes
 *          │  <──────────────────   │
 *          │       ROLLBACK TO      │
 *          ├── idle for too long ───┴──> TIMED_OUT    says so to the next request, and is forgotten later
 *          └── COMMIT, ROLLBACK ──> gone
 *
 * Whoever has it from kl__open_begin or kl__open_take alone uses it, until kl__open_give_back or kl__open_end. The
 * list may be used from any thread. */
#ifndef KL_ENGINE_TXN_OPEN_H
#define KL_ENGINE_TXN_OPEN_H

#include "engine/jobs/running.h"
#include "engine/txn/locks.h"

#define KL__SAVEPOINTS_MAX 1000 /* of one */

enum kl__open_state { KL__OPEN, KL__OPEN_FAILED, KL__OPEN_TIMED_OUT };

/* One way in which a transaction has used a USER table (request/migration.c). */
struct kl__table_use {
    uint32_t table;
    enum kl__use_kind { KL__USE_ALTER, KL__USE_DROP, KL__USE_UPDATE, KL__USE_COPY } kind;
    char user[KL_USER_ID_MAX + 1];
};
struct kl__table_uses {
    struct kl__table_use *list; /* owned */
    size_t n, cap;
};

struct kl__open_savepoint {
    struct kl__open_savepoint *below;
    struct kl__savepoint at;
    size_t n_uses;
    char *name;
};

struct kl__open_txn {
    struct kl__open_txn *next; /* of the same user; guarded by the list's lock, as the next two */
    bool taken;                /* a request has it */
    bool unwanted;             /* its user or the lead is gone: it ends when it is given back */
    struct kl_engine *e;
    char *actor; /* who began it */
    char id[40];
    _Atomic enum kl__open_state state; /* set by who has it, or the sweep; read by all that ask for it */
    bool read_only;
    bool of_connection;
    bool read_committed;      /* it rests on the rows that it writes or locks, not on those that it reads */
    struct kl__locker locker; /* then */
    int64_t idle_since_ns;
    int64_t started_us;             /* wall clock: the value of now() */
    struct kl__open_txn *timed_out; /* list of kl__open_sweep */
    struct kl__workspace *ws;       /* NULL: nothing is left of its changes */
    struct kl_charge charge;        /* for them */
    size_t batch_bytes;             /* in it */
    struct kl__open_savepoint *savepoints;
    uint32_t dropped[32]; /* tables that are ON COMMIT DROP */
    size_t n_dropped;
    struct kl__table_uses uses;
    struct kl__txn_entry entry; /* in system.transactions */
};

struct kl__open_list;
struct kl__open_list *kl__open_list_new(void);
void kl__open_list_free(struct kl__open_list *l); /* rolls all back; accepts NULL */

/* KL_E_RATE_LIMIT: the user has too many. Those of connections do not count: a connection has one, and they have a
 * limit of their own. */
enum kl_rc kl__open_begin(
    struct kl_engine *e, struct kl_slice actor, bool of_connection, struct kl__open_txn **ret, struct kl_err *err);
/* KL_E_NOT_FOUND: it has ended, or is somebody else's. KL_E_EXEC: it was idle for too long. KL_E_OVERLOADED: another
 * request has it. */
enum kl_rc kl__open_take(
    struct kl_engine *e, struct kl_slice id, struct kl_slice actor, struct kl__open_txn **ret, struct kl_err *err);
/* Whether the id is that of a transaction of another server, or of this one before its last start or election. */
bool kl__open_began_elsewhere(const struct kl_engine *e, struct kl_slice id);
void kl__open_give_back(struct kl__open_txn *t);
void kl__open_end(struct kl__open_txn *t); /* what it has not committed is gone */

/* ---- while it is taken ---- */
/* Its changes go, with their memory. It stays, and says that it has failed. */
void kl__open_drop_changes(struct kl__open_txn *t);
/* Accounts for the memory of its changes, and shows them in system.transactions. KL_E_TOO_LARGE: there is none left. */
enum kl_rc kl__open_charge(struct kl__open_txn *t, struct kl_err *err);
enum kl_rc kl__open_savepoint(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err);
/* ROLLBACK TO, after which a failed one is open again; or RELEASE. KL_E_NOT_FOUND. */
enum kl_rc kl__open_rollback_to(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err);
enum kl_rc kl__open_release(struct kl__open_txn *t, struct kl_slice name, struct kl_err *err);

enum kl_rc kl__open_drop_on_commit(struct kl__open_txn *t, uint32_t table, struct kl_err *err); /* KL_E_TOO_LARGE */

/* ---- from outside ---- */
/* Rolls back those that a user has begun; with `rows` also those of others that rest on rows of the user. */
void kl__open_end_user(struct kl_engine *e, struct kl_slice user, bool rows);
void kl__open_end_all(struct kl_engine *e); /* the server has lost the lead */
void kl__open_sweep(struct kl_engine *e);   /* those that were idle for too long; a timer */

#endif

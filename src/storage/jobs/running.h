/* Lists of running requests and transactions, for system.queries, system.transactions and KILL QUERY. */
#ifndef KL_STORAGE_JOBS_RUNNING_H
#define KL_STORAGE_JOBS_RUNNING_H

#include "storage/writer/shard.h"

/* A list entry, embedded in the running object, which must remain valid from kl__running_enter until kl__running_leave.
 * Any thread. */
struct kl__running {
    bool listed;                     /* the entry is in a list; accessed only by its owner */
    struct kl__running *prev, *next; /* protected by the list's lock */
    int64_t started_ns;
};
struct kl__running_list;
/* Creates an empty list. Free it with kl__running_list_free. */
struct kl__running_list *kl__running_list_new(void);
void kl__running_list_free(struct kl__running_list *l); /* Frees the list. Accepts NULL. */
/* Adds the entry to the list and sets its start time. Does nothing if it is already listed. */
void kl__running_enter(struct kl__running_list *l, struct kl__running *r);
/* Removes the entry from the list. Does nothing if it is not listed. */
void kl__running_leave(struct kl__running_list *l, struct kl__running *r);
/* Callback of kl__running_each. It runs under the list's lock. */
typedef enum kl_rc kl__visit_running(void *ctx, struct kl__running *r);
/* Visits all entries, oldest first. Stops at the first result other than KL_OK, and returns it. */
enum kl_rc kl__running_each(struct kl__running_list *l, kl__visit_running *visit, void *ctx);
/* Returns the start time of the oldest entry (kl_clock_mono_ns), or the current time if the list is empty. */
int64_t kl__running_oldest(struct kl__running_list *l);

/* A request that is not completed immediately on its event loop. */
struct kl__query {
    struct kl__running running;
    const struct kl_session *session;
    struct kl_slice sql;          /* the beginning of the original SQL text */
    const _Atomic uint64_t *rows; /* number of rows that the request has produced so far */
    const _Atomic int *percent;   /* progress; NULL or -1 if unknown */
    _Atomic bool *cancelled;      /* flag that cancels the request */
    _Atomic bool waits;           /* the request is waiting for a thread or a row lock */
    _Atomic bool killed;
};
/* Cancels all requests of the user. */
void kl__query_kill_user(struct kl__running_list *l, struct kl_slice user);
/* Returns true if the session may see and cancel the request. */
bool kl__query_is_visible(const struct kl__query *q, const struct kl_session *s);
/* Cancels all requests with this id that the session may cancel. Returns KL_E_NOT_FOUND if there are none. */
enum kl_rc kl__query_kill(
    struct kl__running_list *l, struct kl_slice id, const struct kl_session *s, struct kl_err *err);

enum kl__txn_state {
    KL__TXN_OPEN_READ,
    KL__TXN_OPEN_WRITE,
    KL__TXN_COMMITTING,
    KL__TXN_ROLLING_BACK,
    KL__TXN_FAILED /* a transaction that spans requests has failed and is waiting for ROLLBACK */
};
/* A transaction's list entry. The atomic fields are set by the thread that runs the transaction. */
struct kl__txn_entry {
    struct kl__running running;
    const char *id;
    struct kl_slice owner; /* the request id, or the user if the transaction spans several requests */
    bool spans_requests;   /* the transaction spans several requests */
    _Atomic int state;
    _Atomic int64_t active_ns; /* time at which the last statement finished */
    _Atomic int64_t seq;       /* highest _seq of the transaction's shards when it began, or 0 if unknown */
    _Atomic uint64_t tables, writes, bytes;
};

#endif

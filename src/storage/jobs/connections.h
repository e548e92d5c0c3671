/* The registry of authenticated PostgreSQL connections, used for pg_stat_activity, connection limits and cancel
 * requests. Any thread. */
#ifndef KL_STORAGE_JOBS_CONNECTIONS_H
#define KL_STORAGE_JOBS_CONNECTIONS_H

#include "storage/writer/shard.h"

enum kl_activity_state { KL_ACTIVITY_IDLE, KL_ACTIVITY_ACTIVE, KL_ACTIVITY_IN_TRANSACTION, KL_ACTIVITY_FAILED };
#define KL_ACTIVITY_QUERY_MAX 1024 /* bytes of query text that are kept */

/* A connection's registry entry, embedded in the object that owns the connection. Everything that it points to must
 * remain valid from kl_engine_connect to kl_engine_disconnect. */
struct kl_activity {
    /* The following fields are constant while the entry is registered. */
    struct kl_connection *connection;
    struct kl_slice user, client_ip;
    int64_t connected_us, connected_mono_ms;
    uint32_t cancel_key;
    _Atomic bool *cancelled;  /* flag that cancels the connection's current statement */
    _Atomic bool *terminated; /* flag that makes the owner close the connection at its next periodic check */
    /* The following fields are protected by lock. */
    pthread_mutex_t lock;
    enum kl_activity_state state;
    /* start times of the current state, query and transaction; 0 if there is none */
    int64_t state_us, query_us, transaction_us;
    size_t query_len;
    char query[KL_ACTIVITY_QUERY_MAX]; /* text of the last query; check kl_sql_has_secret before showing it */
};

/* Registers a connection, and assigns its id and cancel key. Returns KL_E_OVERLOADED if the user already has
 * max_per_user connections. A limit of 0 means unlimited. */
enum kl_rc kl_engine_connect(struct kl_engine *e, struct kl_activity *a, uint32_t max_per_user, struct kl_err *err);
/* Unregisters a connection. */
void kl_engine_disconnect(struct kl_engine *e, struct kl_activity *a);
/* Visits every connection while holding its lock. Stops at the first result other than KL_OK, and returns it. The
 * callback must check whether the caller may see the connection. */
enum kl_rc kl_engine_each_connection(
    struct kl_engine *e, enum kl_rc (*visit)(void *ctx, const struct kl_activity *a), void *ctx);
/* Cancels the current statement of a connection on this node. Returns false if no connection has this id and key. */
bool kl_engine_cancel(struct kl_engine *e, int32_t id, uint32_t key);
/* Returns the cluster node that owns the connection with this id. */
uint16_t kl_connection_node(int32_t id);

/* Creates an empty registry. Free it with kl__connections_free. */
struct kl__connections *kl__connections_new(void);
void kl__connections_free(struct kl__connections *c); /* Frees the registry. Accepts NULL. */

#endif

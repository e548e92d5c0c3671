/* The connections of PostgreSQL's protocol that have logged in: for pg_stat_activity, limits and cancel requests. Any
 * thread. */
#ifndef KL_ENGINE_JOBS_CONNECTIONS_H
#define KL_ENGINE_JOBS_CONNECTIONS_H

#include "engine/shard/shard.h"

enum kl_activity_state { KL_ACTIVITY_IDLE, KL_ACTIVITY_ACTIVE, KL_ACTIVITY_IN_TRANSACTION, KL_ACTIVITY_FAILED };
#define KL_ACTIVITY_QUERY_MAX 1024 /* bytes */

/* Inside whatever owns the connection. What it points to stays from kl_engine_connect to kl_engine_disconnect. */
struct kl_activity {
    /* constant while it is listed */
    struct kl_connection *connection;
    struct kl_slice user, client_ip;
    int64_t connected_us;
    uint32_t cancel_key;
    _Atomic bool *cancelled; /* ends its statement */
    /* guarded by lock */
    pthread_mutex_t lock;
    enum kl_activity_state state;
    int64_t state_us, query_us, transaction_us; /* since when; 0: there is none */
    size_t query_len;
    char query[KL_ACTIVITY_QUERY_MAX]; /* the last one, as written: see kl_sql_has_secret before it is shown */
};

/* Gives it its id and cancel key. KL_E_OVERLOADED: the user has `most` already, unless that is 0. */
enum kl_rc kl_engine_connect(struct kl_engine *e, struct kl_activity *a, uint32_t most, struct kl_err *err);
void kl_engine_disconnect(struct kl_engine *e, struct kl_activity *a);
/* With the activity's lock held. Stops at the first code that is not KL_OK. Whose these are is for `visit` to check. */
enum kl_rc kl_engine_each_connection(
    struct kl_engine *e, enum kl_rc (*visit)(void *ctx, const struct kl_activity *a), void *ctx);
/* Cancels the statement of a connection of this server. False: there is none with this id and key. */
bool kl_engine_cancel(struct kl_engine *e, int32_t id, uint32_t key);
/* The server of a cluster that has the connection with this id. */
uint16_t kl_connection_node(int32_t id);

struct kl__connections *kl__connections_new(void);
void kl__connections_free(struct kl__connections *c); /* accepts NULL */

#endif

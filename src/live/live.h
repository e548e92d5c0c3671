/* Live queries keep a client's copy of a query's rows equal to what a new SELECT would return.
 *
 * A client subscribes to a query. It receives an acknowledgement with the schema, then the matching rows in batches if
 * it requested them, and then each change in commit order, without gaps or duplicates.
 *
 * Clients can rely on the following:
 *
 * - Every message, including a deletion, has a higher _seq than the messages before it. The highest _seq that a client
 *   has seen is therefore a cursor from which it can resume (`from`), no matter where the connection broke.
 * - A row that starts to match the filter is sent as an insert, and a row that no longer matches as a delete.
 * - A resume sends the changes since `from`. If they can no longer be determined, the acknowledgement contains
 *   "resync": true and all rows follow. They begin at the lowest _seq again, so the client discards its cursor.
 * - After an ALTER TABLE that changes the columns of the result, the acknowledgement is sent again with "resync": true,
 *   followed by all rows. A client that requested only changes receives just the acknowledgement. Other ALTER TABLE
 *   statements send nothing, except on STREAM tables, whose subscriptions receive all rows again.
 * - A slow client loses nothing, because the server reads the missed changes from storage. Such a change may delete a
 *   key that the client does not have, or update a row that is new to it. Clients must therefore apply a delete as
 *   "remove if present", and an insert or update as an upsert.
 * - If the filter fails on a row, for example with a division by zero, the subscription ends with an error. The row is
 *   never silently included or omitted. */
#ifndef KL_LIVE_H
#define KL_LIVE_H

#include "engine/engine.h"

/* An encoded message. A frame is reference-counted and shared by all connections that receive the same bytes. */
struct kl_frame;
/* Adds a reference to the frame. Thread-safe. */
void kl_frame_ref(struct kl_frame *f);
/* Releases a reference, and frees the frame if it was the last one. Accepts NULL. Thread-safe. */
void kl_frame_unref(struct kl_frame *f);
/* Returns the JSON text of the message, which is valid as long as the frame. */
struct kl_slice kl_frame_json(const struct kl_frame *f);
/* Returns the message compressed as a gzip member, which is computed at most once. Returns an empty slice if
 * compression saves nothing or the message is shorter than 512 bytes. Thread-safe. */
struct kl_slice kl_frame_gzip(struct kl_frame *f);

struct kl_live;
struct kl_live_options {
    /* If one of the next three limits is exceeded, the subscription falls behind and reads the missed changes from
     * storage. */
    size_t max_output_bytes; /* limit on the output queued for one connection; 0 means 1 MiB */
    /* Limit on the changes buffered while a subscription's rows are being read; 0 means 256 KiB. */
    size_t max_buffered_bytes;
    size_t max_backlog_bytes;    /* limit on the changes that an event loop has not processed yet; 0 means 64 MiB */
    int64_t max_snapshot_ms;     /* maximum time for reading from one snapshot of the store; 0 means 5000 */
    uint32_t max_per_user;       /* maximum number of subscriptions per user; 0 means no limit */
    uint32_t max_per_connection; /* maximum number of subscriptions per connection; 0 means no limit */
    uint32_t default_batch_size; /* rows per batch if the client specifies no size; 0 means 1000 */
    /* minimum time between two runs of a query that is executed again after changes; 0 means 50 */
    int64_t reevaluate_min_interval_ms;
    size_t max_result_bytes;  /* maximum size of a re-run query's result; 0 means 4 MiB */
    struct kl_budget *budget; /* is charged for unsent output, queries and their results; may be NULL */
};
/* Creates the live query service. At startup, call kl_live_new, then kl_engine_start with kl_live_listener in its
 * options, and then kl_live_attach. */
struct kl_live *kl_live_new(const struct kl_live_options *o);
/* Returns the callbacks through which the engine reports commits, schema changes and user changes to `l`. */
struct kl_engine_listener kl_live_listener(struct kl_live *l);
/* Connects `l` to the started engine: creates an index of subscribed queries for each writer thread, and starts the
 * threads that maintain results. Returns KL_E_NOMEM if a thread cannot be started. */
enum kl_rc kl_live_attach(struct kl_live *l, struct kl_engine *e, struct kl_err *err);
/* Joins those threads. Call it after the engine has stopped, and before the clients' event loops are freed. It may be
 * repeated, and accepts NULL. */
void kl_live_stop(struct kl_live *l);
/* Stops the service, and frees it with its remaining clients. Call it after the engine has stopped. Accepts NULL. */
void kl_live_free(struct kl_live *l);

/* ---- clients: the live query state of one connection ---- */
struct kl_live_client;
struct kl_live_client_ops {
    void *ctx;
    /* Called on the connection's event loop when frames are waiting. It is never called from within a call that the
     * connection makes, nor after kl_live_client_close. */
    void (*ready)(void *ctx);
    /* Optional. Called like `ready` if the client's user may have changed, before any later commit is delivered. It
     * should call kl_live_client_set_session if the claims differ, and may close the client. */
    void (*renew_claims)(void *ctx);
};
/* Creates a client for a connection. Only the session's user, role and acts_for_all are used, and whether it has an
 * agent. All calls for a client must be made on the connection's event loop. */
struct kl_live_client *kl_live_client_new(
    struct kl_live *l, struct kl_loop *loop, const struct kl_session *session, const struct kl_live_client_ops *ops);
/* Records the session id (see struct kl_grant) and the claims of the client's latest login. The id is shown in
 * system.live, and the claims are copied. If the claims have changed, the subscriptions that may depend on them receive
 * all their rows again. Those that cannot be planned within 100 ms in total end with a retryable error. */
void kl_live_client_set_session(struct kl_live_client *c, const uint8_t session[16], struct kl_slice claims);
/* Closes the client and ends all its subscriptions. The client must not be used afterwards. */
void kl_live_client_close(struct kl_live_client *c);
/* Removes the next frame from the output queue and returns it, or returns NULL. The caller owns one reference. */
struct kl_frame *kl_live_client_take(struct kl_live_client *c);
/* Works like kl_live_client_take, but kl_frame_gzip has no work left to do for the frame. Also returns NULL if the user
 * must wait for a turn to compress it; `ready` is then called later. */
struct kl_frame *kl_live_client_take_compressed(struct kl_live_client *c);
/* Reports that frames from kl_live_client_take have been sent, which frees space in the output queue. `bytes` is the
 * size of their JSON text (kl_frame_json), regardless of their size on the wire. */
void kl_live_client_sent(struct kl_live_client *c, size_t bytes);
/* Queues a response of the protocol layer, such as auth_success or an error. The text is copied. */
void kl_live_client_push(struct kl_live_client *c, struct kl_slice json);
/* Queues a copy of a data message that the client has requested. Check its space first, with one of the next
 * four functions. */
void kl_live_client_send(struct kl_live_client *c, struct kl_slice json);
/* Returns true if the queue and the user's budgets allow more data. Otherwise, `ready` is called when they may. */
bool kl_live_client_await_space(struct kl_live_client *c);
/* Starts or stops charging the user for data that another thread is about to read. Starting fails if
 * kl_live_client_await_space does. Updates and returns the reader's flag *is_reserved. Idempotent. */
bool kl_live_client_reserve(struct kl_live_client *c, bool *is_reserved, bool reserves);
/* Returns true if the user's memory budget has space for a message that cannot wait. An optional message may use only
 * half of the user's share. */
bool kl_live_client_fits(struct kl_live_client *c, size_t bytes, bool is_optional);
bool kl_live_client_has_space(const struct kl_live_client *c); /* Returns true if the queue is at most half full. */
/* Returns the name of the user who is charged for the output, borrowed from `c`. */
struct kl_slice kl_live_client_payer(const struct kl_live_client *c);
/* Sends a `synced` message with this id as soon as the client has been sent everything that is committed at the time of
 * the call. */
void kl_live_client_sync(struct kl_live_client *c, int64_t id);
/* Returns true if a message was dropped, typically because the client sends requests without reading the responses. The
 * connection must then be closed. The `ready` callback is called when this happens. */
bool kl_live_client_overrun(struct kl_live_client *c);
/* Returns true if the cause of an overrun is that the server is low on memory; see kl_charge_is_evicted. */
bool kl_live_client_is_evicted(const struct kl_live_client *c);
/* Returns the SQLSTATE that corresponds to the `code` of an error message. */
const char *kl_live_sqlstate(const char *code);
/* Queues an error message for the given subscription id. Does not end a subscription. */
void kl_live_client_error(
    struct kl_live_client *c, struct kl_slice subscription_id, const char *code, struct kl_slice message);
/* Works like kl_live_client_error, but marks the error as one after which the client should subscribe again. */
void kl_live_client_retryable_error(
    struct kl_live_client *c, struct kl_slice id, const char *code, struct kl_slice message);
/* Works like kl_live_client_error for the message of `err`, whose result code decides whether it is retryable. */
void kl_live_client_failure(struct kl_live_client *c, struct kl_slice id, const char *code, const struct kl_err *err);

struct kl_live_subscribe {
    struct kl_slice id, sql;
    struct kl_slice ns;  /* namespace for unqualified names; empty means `default` */
    bool snapshot;       /* send the initial rows; set if the request has options, even an empty object */
    int64_t from;        /* _seq after which to resume; -1 if not specified */
    int64_t last_rows;   /* send only this many of the newest rows initially; -1 if not specified */
    int64_t batch_size;  /* rows per batch; -1 selects the default */
    bool flushes;        /* send an event when rows that the query reads are flushed to a storage */
    bool deltas;         /* the client holds all rows, so an update may be relative to the previous version */
    bool keeps_rows;     /* the client keeps the rows of the subscription with this id, and accepts differences */
    bool has_older_form; /* the client has sent the id as query_id, and expects changes in the older form */
    bool is_feed_behind; /* this group has failed to catch up with group 0 since the request arrived */
    struct kl_params params;
    struct kl_time_settings time;  /* applies to the query, but not to its policies */
    struct kl_slice client_ip;     /* address for the audit log; empty if unknown */
    bool from_number;              /* `from` was sent as a number, so it may have been rounded to a double */
    bool is_server_sql;            /* as in struct kl_exec */
    bool has_set_role, lacks_user; /* as in struct kl_session */
};
/* Starts a subscription, replacing any with the same id on this connection. The response is queued as a
 * subscription_ack or error frame. */
void kl_live_subscribe(struct kl_live_client *c, const struct kl_live_subscribe *s);
/* Returns the result of kl_user_statements_must_wait for a subscription to `sql`. */
bool kl_live_must_wait(struct kl_live_client *c, struct kl_slice sql, int64_t since_ms);
/* Ends the subscription with this id, if it exists, without sending a message. */
void kl_live_unsubscribe(struct kl_live_client *c, struct kl_slice id);

struct kl_live_stats {
    uint64_t subscriptions, clients, delivered, dropped_to_catch_up, resyncs, runs;
    uint64_t subscriptions_peak;      /* highest number of subscriptions since startup */
    uint64_t queued_bytes;            /* output that has not been sent yet */
    uint64_t stalled_clients;         /* clients with a subscription that is waiting for them to read */
    uint64_t over_budget;             /* results that the memory budget prevents from being maintained */
    struct kl_histogram_sum event_ns; /* latency from a commit until its events are handed to the sockets */
};
/* Sums the statistics of all event loops into *ret. Thread-safe. */
void kl_live_stats(struct kl_live *l, struct kl_live_stats *ret);

#endif

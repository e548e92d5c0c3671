/* Live queries: a client's copy of a query's rows stays equal to what a fresh SELECT would return.
 *
 * A client subscribes to a query. It gets an acknowledgement with the schema, the matching rows in batches if it asked
 * for them, and from then on each change in the order of commits, without gaps or duplicates.
 *
 * What a client can rely on
 *
 *   - Every message has a _seq above those of the messages before it, deletions included. So the highest _seq that it
 *     has seen is the cursor from which it can resume (`from`), wherever the connection broke.
 *   - A row that begins to match the filter is an insert, one that no longer matches is a delete.
 *   - A resume sends what has changed since `from`. If that cannot be told any more, the acknowledgement says
 *     "resync": true and all rows follow.
 *   - After an ALTER TABLE that changes the columns of the result, the acknowledgement comes again, with "resync": true
 *     and all rows. A client that asked for changes only gets the acknowledgement alone. Other ALTER TABLEs are silent,
 *     except on STREAM tables: their subscriptions get all rows again.
 *   - A slow client loses nothing: the server reads from storage what the client has missed. Such a change may be a
 *     delete of a key that the client does not have, or an update of a row that is new to it. So apply a delete as
 *     "remove if present", and an insert or update as "put".
 *   - A filter that fails on a row, such as a division by zero, ends the subscription with an error. It never hides or
 *     shows the row. */
#ifndef KL_LIVE_H
#define KL_LIVE_H

#include "engine/engine.h"

/* One message, encoded once, shared by every connection that gets the same bytes. */
struct kl_frame;
void kl_frame_ref(struct kl_frame *f);
void kl_frame_unref(struct kl_frame *f);
struct kl_slice kl_frame_json(const struct kl_frame *f);
/* The same bytes as a gzip member, made at most once. Empty if that is not smaller or the message is under 512
 * bytes. Any thread. */
struct kl_slice kl_frame_gzip(struct kl_frame *f);

struct kl_live;
struct kl_live_options {
    struct kl_engine *engine;
    /* Past one of the next three, a subscription reads from storage what it has missed. */
    size_t max_output_bytes;            /* queued for one connection; 0: 1 MiB */
    size_t max_kept_bytes;              /* changes that arrive while a subscription's rows are read; 0: 256 KiB */
    size_t max_backlog_bytes;           /* changes that a loop has not taken yet; 0: 64 MiB */
    int64_t max_snapshot_ms;            /* how long one snapshot of the store is read; 0: 5000 */
    uint32_t max_per_user;              /* 0: no limit */
    uint32_t max_per_connection;        /* 0: no limit */
    uint32_t default_batch_size;        /* 0: 1000 */
    int64_t reevaluate_min_interval_ms; /* between two runs of a re-run query; 0: 50 */
    size_t max_result_bytes;            /* of a re-run query; 0: 4 MiB */
    struct kl_budget *budget;           /* is charged for these results; NULL: none */
};
/* Order at start: kl_live_new, kl_engine_start with kl_live_listener in its options, kl_live_attach. */
struct kl_live *kl_live_new(const struct kl_live_options *o);
struct kl_engine_listener kl_live_listener(struct kl_live *l);
void kl_live_attach(struct kl_live *l, struct kl_engine *e);
void kl_live_free(struct kl_live *l); /* after the engine stopped */

/* ---- a connection, as live queries see it ---- */
struct kl_live_client;
struct kl_live_client_ops {
    void *ctx;
    /* On the connection's loop: frames are waiting. Never called from within a call of the connection's own, nor after
     * kl_live_client_close. */
    void (*ready)(void *ctx);
};
/* Of the session only user, role, acts_for_all and whether it has an agent are used.
 * All calls for a client are made on its connection's loop. */
struct kl_live_client *kl_live_client_new(
    struct kl_live *l, struct kl_loop *loop, const struct kl_session *session, const struct kl_live_client_ops *ops);
/* Of its newest login: the session (struct kl_grant), for system.live, and the claims, which are copied. When they say
 * something else than before, the subscriptions that may read them get all their rows again. */
void kl_live_client_set_session(struct kl_live_client *c, const uint8_t session[16], struct kl_slice claims);
/* Ends all its subscriptions. The client must not be used afterwards. */
void kl_live_client_close(struct kl_live_client *c);
/* The next frame, or NULL. The caller owns one reference. */
struct kl_frame *kl_live_client_take(struct kl_live_client *c);
/* Taken frames have been sent, which makes room for more. bytes: of their JSON text (kl_frame_json), whatever their
 * size on the wire was. */
void kl_live_client_sent(struct kl_live_client *c, size_t bytes);
/* Queues a message of the protocol layer (auth_success, errors). */
void kl_live_client_push(struct kl_live_client *c, struct kl_slice json);
/* Queues data that the client has asked for, and whether it should: false until it has read half of its queue. */
void kl_live_client_send(struct kl_live_client *c, struct kl_slice json);
bool kl_live_client_has_room(const struct kl_live_client *c);
/* Answers `synced` with this id when the client has been sent everything that is committed now. */
void kl_live_client_sync(struct kl_live_client *c, int64_t id);
/* An answer was dropped, since the client asks without reading: the connection must be closed. `ready` is called
 * then. */
bool kl_live_client_overrun(struct kl_live_client *c);
/* The SQLSTATE that goes with the code of an error message. */
const char *kl_live_sqlstate(const char *code);
void kl_live_client_error(
    struct kl_live_client *c, struct kl_slice subscription_id, const char *code, struct kl_slice message);

struct kl_live_subscribe {
    struct kl_slice id, sql;
    struct kl_slice ns; /* of unqualified names; empty: `default` */
    bool snapshot;      /* options were given (even {}): send rows first */
    int64_t from;       /* -1: not given */
    int64_t last_rows;  /* -1: not given */
    int64_t batch_size; /* -1: default */
    bool flushes;       /* send an event when rows that it reads move to a storage */
    struct kl_params params;
    struct kl_slice client_ip; /* for the audit log; empty: not known */
    bool from_number;          /* `from` came as a number, which a double may have rounded */
};
/* Answers with frames: subscription_ack or error. Replaces a subscription of the same id on this connection. */
void kl_live_subscribe(struct kl_live_client *c, const struct kl_live_subscribe *s);
void kl_live_unsubscribe(struct kl_live_client *c, struct kl_slice id);

struct kl_live_stats {
    uint64_t subscriptions, clients, delivered, dropped_to_catch_up, resyncs, runs;
    uint64_t subscriptions_peak;      /* since the start */
    uint64_t queued_bytes;            /* not sent yet */
    uint64_t stalled_clients;         /* a subscription waits until they read */
    struct kl_histogram_sum event_ns; /* from a commit until its events were given to the sockets */
};
void kl_live_stats(struct kl_live *l, struct kl_live_stats *ret);

#endif

/* The PostgreSQL wire protocol, version 3.0, implemented as a state machine over bytes, without sockets, threads or
 * timers.
 *
 * The owner of a session, which is the network layer, feeds it the client's bytes, runs it, and sends its output:
 *
 *     kl_pgwire_input -> kl_pgwire_run -> kl_pgwire_output, kl_pgwire_sent -> kl_pgwire_run ...
 *         -> kl_pgwire_is_closed -> kl_pgwire_free
 *
 * The owner performs logins and executes statements through the callbacks in struct kl_pgwire_ops. A session has at
 * most one such operation pending, which may complete during the callback or later. A session must be used by only one
 * thread. */
#ifndef KL_PGWIRE_H
#define KL_PGWIRE_H

#include "pgwire/advisory.h"
#include "pgwire/value.h"
#include "request/read/merging_sink.h"
#include "request/read/temp_file.h"
#include "request/request.h"
#include "sql/settings/session_codec.h"
#include "storage/jobs/connections.h"

/* ---- requests to the engine ---- */
#define KL_PGWIRE_TAG_MAX 64
/* The rows of a result, encoded as DataRow messages and numbered from 0 (rows.c). They are appended, and then read.
 * Large results are stored in a temporary file, in blocks of whole rows, and only one block is in memory. */
struct kl_pgwire_rows {
    struct kl_buf window;         /* the rows in memory: those after the file's last block, or one block of the file */
    uint64_t n;                   /* number of all rows */
    uint64_t first, end;          /* numbers of the window's first row, and of the row after its last one */
    struct kl_temp_space *space;  /* NULL if all rows must stay in memory */
    struct kl_temp_file *file;    /* NULL until the first block is written */
    struct kl_buf block_ends;     /* for each block, the number of the row after its last one, as uint64_t */
    struct kl_err *refusal;       /* why the first block could not be written, or NULL; owned */
    struct kl_pgwire_rows *aside; /* the rows that a sort has set aside, or NULL; owned */
    uint64_t n_restored;          /* number of rows in `aside` that have been appended again */
    /* Speed up the search for a row in the window. */
    size_t last_row, last_offset; /* position in the window of the row that was found last */
    struct kl_buf marks;          /* offsets of every 64th row, as uint32_t; empty until they are needed */
};
/* The result of a statement, encoded for sending. The engine writes it, on any thread. */
struct kl_pgwire_result {
    union {
        struct kl_merging_sink merging;
        struct kl_sink sink; /* short for merging.sink */
    };
    struct kl_exec *request; /* the request that produces the result; set only while it runs */
    struct kl_arena *arena;  /* provides the memory for `cols` and `notice` */
    bool described;          /* the columns were fixed by Bind; if false, the statement sets them when it runs */
    bool has_rows;
    struct kl_time_settings time;
    const struct kl_sink_col *cols;
    size_t n_cols;
    const bool *binary; /* one flag per column, set for the binary format; NULL if all columns are text */
    struct kl_pgwire_rows rows;
    char tag[KL_PGWIRE_TAG_MAX];
    struct kl_slice notice; /* text to send as a notice with the result; empty if there is none */
};
struct kl_pgwire_request {
    struct kl_exec request;
    struct kl_exec_part part;
    struct kl_description description; /* receives the statement's description if request.describe is set */
    struct kl_pgwire_result *result;   /* receives the statement's result if request.describe is not set */
    /* Set if the request only commits or rolls back a transaction. A rollback runs even if the login is no longer
     * valid. */
    bool commits, rolls_back;
    char sqlstate[6]; /* out: SQLSTATE of an error that another node reported; otherwise empty */
};

/* ---- requests forwarded to the leader of a cluster (relay.c); callable from any thread ---- */
struct kl_pgwire_relayed {
    struct kl_pgwire_request request; /* the decoded request, ready to run once the caller has set x.done */
    struct kl_pgwire_result result;
    struct kl_decoded_session caller;
    struct kl_arena texts, arena;
    struct kl_charge charge;
};
/* Appends the serialized request to `out`, for forwarding to the leader. */
void kl_pgwire_request_encode(const struct kl_pgwire_request *r, struct kl_buf *out);
/* Decodes a forwarded request, whose execution is charged to `budget`. Returns NULL if the input is malformed. The
 * caller frees the result with kl_pgwire_relayed_free, and keeps `bytes` valid until then. */
struct kl_pgwire_relayed *kl_pgwire_relayed_decode(
    struct kl_slice bytes, struct kl_budget *budget, size_t max_result_bytes, struct kl_temp_space *temp_space);
/* Appends one block of the result's temporary file. The leader sends all blocks before its response. */
enum kl_rc kl_pgwire_block_encode(
    const struct kl_pgwire_result *r, size_t number, struct kl_buf *out, struct kl_err *err);
/* Adds the rows that kl_pgwire_block_encode has appended to the result of the forwarded request. Waits for the disk. */
enum kl_rc kl_pgwire_block_decode(struct kl_pgwire_result *r, struct kl_slice bytes, struct kl_err *err);
/* Frees a decoded request together with its result. */
void kl_pgwire_relayed_free(struct kl_pgwire_relayed *p);
/* Appends the serialized outcome of a completed request to `out`, for returning to the node that forwarded it. */
void kl_pgwire_response_encode(const struct kl_pgwire_request *r, struct kl_buf *out);
/* Decodes the leader's response into `r`, as if the local engine had run the request. Returns false if the response is
 * malformed or memory runs out. */
bool kl_pgwire_response_decode(struct kl_pgwire_request *r, struct kl_slice bytes);

/* ---- advisory locks ---- */
struct kl_pgwire_lock_request {
    /* Locks that the connection holds; see struct kl_advisory_claim for `held`, `action` and `wanted`. */
    struct kl_slice held;
    enum kl_advisory_action action;
    struct kl_advisory_lock wanted;
    int64_t lock_timeout_ms, statement_timeout_ms; /* limits on the wait for the lock; 0 means no limit */
    const _Atomic bool *cancelled;
    enum { /* out: the result, set only if the request wanted a lock */
        KL_PGWIRE_LOCK_GRANTED,
        KL_PGWIRE_LOCK_BUSY,
        KL_PGWIRE_LOCK_DEADLOCK,
        KL_PGWIRE_LOCK_TIMEOUT,
        KL_PGWIRE_LOCK_STATEMENT_TIMEOUT,
        KL_PGWIRE_LOCK_CANCELLED,
        KL_PGWIRE_LOCK_NO_LEADER,
    } outcome;
};

/* ---- live queries and topics ---- */
/* The event queues of a session. They hold the same JSON messages that a WebSocket client would receive; messages from
 * a topic have a "payloads" array of strings. There are two queues, so that a suspended SUBSCRIBE does not delay
 * notifications. */
enum kl_pgwire_feed { KL_PGWIRE_ROWS, KL_PGWIRE_NOTIFICATIONS, KL_PGWIRE_FEEDS };
/* The arguments of the `subscribe` callback, valid only during the call. The first message of a subscription is a
 * subscription_ack or an error. */
struct kl_pgwire_subscription {
    struct kl_slice id;
    struct kl_slice topic; /* topic to read instead of running `sql`, if a topic with this name exists */
    struct kl_slice sql, ns;
    struct kl_params params;
    struct kl_time_settings time;
    bool snapshot;
    bool has_set_role, lacks_user; /* as in struct kl_session */
};

/* ---- sessions ---- */
struct kl_pgwire;
struct kl_database_request;
struct kl_pgwire_login {
    struct kl_slice user;
    struct kl_slice password; /* the cleartext password; ptr is NULL if the client used SCRAM */
    bool proof_is_valid;      /* the client's SCRAM proof was valid */
};
/* The callbacks that the owner of a session provides. Slices that the session passes to them stay valid until the
 * session is freed. */
struct kl_pgwire_ops {
    /* Starts TLS, or returns false if TLS is unavailable. On success the owner sends 'S', and from then on exchanges
     * only decrypted bytes with the session. */
    bool (*start_tls)(void *ctx);
    void (*cancel)(void *ctx, int32_t id, uint32_t key);
    /* Looks up the user's account. The owner completes it with kl_pgwire_challenge or kl_pgwire_reject. */
    void (*find_account)(void *ctx, struct kl_slice user);
    /* Verifies the login. The owner completes it with kl_pgwire_accept or kl_pgwire_reject. */
    void (*log_in)(void *ctx, const struct kl_pgwire_login *l);
    /* Executes a request. The owner completes it by calling r->request.done. */
    void (*exec)(void *ctx, struct kl_pgwire_request *r);
    uint64_t (*catalog_version)(void *ctx);
    bool (*has_namespace)(void *ctx, struct kl_slice name);
    /* Returns whether the user was erased after since_ns (kl_clock_mono_ns). An empty name stands for every user whom
     * the session's account may read. Called only by kl_pgwire_end_if_erased. */
    bool (*was_erased)(void *ctx, struct kl_slice user, int64_t since_ns);
    /* Called when the session has work to do outside kl_pgwire_run, such as after an asynchronous operation completes.
     * The owner calls kl_pgwire_run, and may free the session. */
    void (*wake)(void *ctx);
    /* Acquires or releases advisory locks. The owner completes it with kl_pgwire_lock_done. */
    void (*lock)(void *ctx, struct kl_pgwire_lock_request *r);
    void (*subscribe)(void *ctx, enum kl_pgwire_feed feed, const struct kl_pgwire_subscription *u);
    /* Ends a subscription. If id.ptr is NULL, ends all subscriptions that deliver to this event queue, and discards the
     * queue. */
    void (*unsubscribe)(void *ctx, enum kl_pgwire_feed feed, struct kl_slice id);
    /* Returns the next message of an event queue, which is valid until the next call for that queue. Returns an empty
     * slice if there is none; the session's owner then calls kl_pgwire_wake when one arrives. */
    struct kl_slice (*next_message)(void *ctx, enum kl_pgwire_feed feed);
    /* Calls kl_pgwire_convert on another thread on behalf of `user`, and then kl_pgwire_convert_done on the session's
     * thread. If this pointer is NULL, the session converts all values itself. */
    void (*convert)(void *ctx, struct kl_slice user);
    /* Runs CREATE DATABASE or DROP DATABASE. The owner completes it with kl_pgwire_database_done. May be NULL. */
    void (*manage_database)(void *ctx, struct kl_database_request *r);
};
struct kl_pgwire_options {
    const struct kl_pgwire_ops *ops;
    void *ctx;
    struct kl_budget *budget; /* memory budget for messages, statements and results after the login; may be NULL */
    struct kl_temp_space *temp_space; /* for large results; if NULL, they are limited to max_result_bytes */
    size_t max_message_bytes, max_result_bytes;
    size_t max_params, max_sql_bytes; /* the engine's limits for one statement; 0 means no limit */
    size_t max_param_bytes;           /* the engine's limit for the text of a parameter; 0 means no limit */
    int64_t statement_timeout_ms;     /* the server's statement timeout; 0 means no timeout */
};
/* Creates a session with a copy of the options. The caller frees it with kl_pgwire_free. */
struct kl_pgwire *kl_pgwire_new(const struct kl_pgwire_options *o);
/* Frees a session, which must not be running or waiting for an operation. Accepts NULL. */
void kl_pgwire_free(struct kl_pgwire *s);

/* Copies bytes received from the client into the session's input buffer. */
void kl_pgwire_input(struct kl_pgwire *s, struct kl_slice bytes);
/* Returns false if enough input is buffered, so that the owner should stop reading. */
bool kl_pgwire_wants_input(const struct kl_pgwire *s);
/* Processes as much pending work as possible. Returns true if the session yielded to other sessions and should be run
 * again. */
bool kl_pgwire_run(struct kl_pgwire *s);
/* Returns the output that is ready to be sent. It is valid until the next call of any other function on the session. */
struct kl_slice kl_pgwire_output(const struct kl_pgwire *s);
/* Removes the first `bytes` bytes of the output after the owner has sent them. If output remains, the time until the
 * next kl_pgwire_run counts as a wait for the client, which the statement timeout excludes. */
void kl_pgwire_sent(struct kl_pgwire *s, size_t bytes);
/* Returns whether the session is waiting for its owner to complete an operation. */
bool kl_pgwire_is_waiting(const struct kl_pgwire *s);
/* Queues a WARNING, which is sent with the next response unless client_min_messages suppresses it. */
void kl_pgwire_warn(struct kl_pgwire *s, const char *sqlstate, const char *message);
/* Notifies the session that it has work to do, such as a new SUBSCRIBE or LISTEN message. May call ops->wake. */
void kl_pgwire_wake(struct kl_pgwire *s);
/* Does the work of an ops->convert request. May be called on any thread. */
void kl_pgwire_convert(struct kl_pgwire *s);
/* Completes an ops->convert request. May call ops->wake. */
void kl_pgwire_convert_done(struct kl_pgwire *s);
/* Completes an ops->manage_database request. May call ops->wake. */
void kl_pgwire_database_done(struct kl_pgwire *s);
/* Completes an ops->lock request. May call ops->wake. */
void kl_pgwire_lock_done(struct kl_pgwire *s);
/* Returns whether a statement that is waiting for subscription messages was canceled. The session handles the
 * cancellation when it is next run. */
bool kl_pgwire_is_interrupted(const struct kl_pgwire *s);
/* Ends the session, and returns true, if it has exceeded idle_session_timeout or idle_in_transaction_session_timeout.
 * `now_us` comes from kl_clock_wall_us. */
bool kl_pgwire_end_if_idle(struct kl_pgwire *s, int64_t now_us);
/* Ends the session, and returns true, if the server is low on memory and must reclaim what the session holds for its
 * client: cursors, unread results, statements or an incomplete message. The engine must not be running the session's
 * statement. */
bool kl_pgwire_end_if_evicted(struct kl_pgwire *s);
/* Ends the session, and returns true, if one of its temporary files may hold the rows of another user who has since
 * been erased. */
bool kl_pgwire_end_if_erased(struct kl_pgwire *s);

/* Ends the session with a FATAL error, or silently if `sqlstate` is NULL. Cancels the running statement; kl_pgwire_run
 * then rolls back the transaction. Repeated calls have no effect. */
void kl_pgwire_end(struct kl_pgwire *s, const char *sqlstate, const char *message);
/* Returns whether the session has ended, so that only its remaining output needs to be sent. */
bool kl_pgwire_is_closed(const struct kl_pgwire *s);

/* ---- functions with which the owner completes the login callbacks ---- */
/* Starts SCRAM authentication against `verifier`, or requests a cleartext password if it is NULL. `binding` is the hash
 * of the server's certificate, or empty to disable channel binding. */
void kl_pgwire_challenge(struct kl_pgwire *s, const struct kl_scram *verifier, struct kl_slice binding);
/* Accepts the login. `caller` supplies user, role, claims, client_ip and acts_for_all; its strings must stay valid
 * until the session is freed. The session's activity must already have its connection id and cancel key. */
void kl_pgwire_accept(struct kl_pgwire *s, const struct kl_session *caller);
/* Completes a valid login by ending the session, because another server takes over the connection. Appends the bytes
 * that the client must receive first, and the StartupMessage and further input for that server. Its owner may accept
 * the login without a challenge. */
void kl_pgwire_hand_over(struct kl_pgwire *s, struct kl_buf *to_client, struct kl_buf *to_server);
/* Rejects the login, and ends the session with `err` as a FATAL error. */
void kl_pgwire_reject(struct kl_pgwire *s, enum kl_rc rc, const struct kl_err *err);
/* Returns the session's activity record. The owner sets its user and client_ip, and passes it to kl_engine_connect. */
struct kl_activity *kl_pgwire_activity(struct kl_pgwire *s);

#endif

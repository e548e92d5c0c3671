/* PostgreSQL's protocol, version 3.0, as a state machine over bytes: no socket, no thread, no timer.
 *
 * Its owner gives a session the client's bytes, lets it run, and sends what it has to say:
 *
 *     kl_pg_input -> kl_pg_run -> kl_pg_output, kl_pg_sent -> kl_pg_run ... -> kl_pg_is_over -> kl_pg_free
 *
 * Logins and statements are the owner's work (struct kl_pg_ops). A session waits for one of them at a time, which may
 * end within the call or later. A session belongs to one thread. */
#ifndef KL_PG_H
#define KL_PG_H

#include "engine/jobs/connections.h"
#include "engine/request/request.h"
#include "pg/advisory.h"
#include "pg/value.h"

/* ---- a statement for the engine ---- */
#define KL_PG_TAG_MAX 64
/* What a statement has answered, ready to be sent. The engine writes it, on any thread. */
struct kl_pg_result {
    struct kl_sink sink;
    struct kl_exec *x;      /* while it runs */
    struct kl_arena *arena; /* for cols and notice */
    bool described;         /* the client was promised these columns; else they are set by the statement */
    bool has_rows;
    const struct kl_sink_col *cols;
    size_t n_cols;
    const bool *binary; /* for each column; NULL: all are text */
    struct kl_buf rows; /* DataRow messages */
    char tag[KL_PG_TAG_MAX];
    struct kl_slice notice; /* or empty */
};
struct kl_pg_request {
    struct kl_exec x;
    struct kl_exec_part part;
    struct kl_description description; /* when x.describe is set */
    struct kl_pg_result *result;       /* else */
    bool commits, rolls_back;          /* it only ends a transaction. A rollback runs whatever became of the login */
    int64_t lock_timeout_ms;           /* 0: it waits for a row as long as x.timeout_ms allows */
    char sqlstate[6];                  /* out: of an error that another server has worded; else empty */
};

/* ---- a request at the leader of a cluster (relay.c); any thread ---- */
struct kl_pg_relayed {
    struct kl_pg_request request; /* ready to run, but for x.done */
    struct kl_pg_result result;
    struct kl_connection connection;
    struct kl_arena texts, arena;
    struct kl_charge charge;
};
void kl_pg_request_encode(const struct kl_pg_request *r, struct kl_buf *out);
/* NULL: it is damaged. */
struct kl_pg_relayed *kl_pg_relayed_decode(struct kl_slice bytes, struct kl_budget *budget, size_t max_result_bytes);
void kl_pg_relayed_free(struct kl_pg_relayed *p);
void kl_pg_answer_encode(const struct kl_pg_request *r, struct kl_buf *out);
/* Leaves r as if the engine had run it. False: the answer is damaged, or there is no memory for it. */
bool kl_pg_answer_decode(struct kl_pg_request *r, struct kl_slice bytes);

/* ---- advisory locks ---- */
struct kl_pg_locking {
    struct kl_slice held; /* as in struct kl_advisory_claim, like the next two */
    enum kl_advisory_wish wish;
    struct kl_advisory_lock wanted;
    int64_t lock_timeout_ms, statement_timeout_ms; /* 0: none */
    const _Atomic bool *cancelled;
    enum { /* out, unless it has wished nothing */
        KL_PG_LOCK_GRANTED,
        KL_PG_LOCK_BUSY,
        KL_PG_LOCK_DEADLOCK,
        KL_PG_LOCK_TIMEOUT,
        KL_PG_LOCK_STATEMENT_TIMEOUT,
        KL_PG_LOCK_CANCELLED,
        KL_PG_LOCK_NO_LEADER,
    } outcome;
};

/* ---- live queries and topics ---- */
/* Queues of the messages that a WebSocket would get; those of a topic have "payloads", an array of texts. There are
 * two, so that a suspended SUBSCRIBE holds up no notification. */
enum kl_pg_feed { KL_PG_ROWS, KL_PG_NOTIFICATIONS, KL_PG_FEEDS };
/* Borrowed for the call. Its first answer is a subscription_ack or an error. */
struct kl_pg_subscription {
    struct kl_slice id;
    struct kl_slice topic; /* if there is one of this name, it is read in place of the query */
    struct kl_slice sql, ns;
    struct kl_params params;
    bool snapshot;
};

/* ---- a session ---- */
struct kl_pg;
struct kl_pg_login {
    struct kl_slice user;
    struct kl_slice password; /* ptr NULL: the client has gone through SCRAM */
    bool proven;              /* and was right */
};
/* Slices that the session passes stay until it is freed. */
struct kl_pg_ops {
    /* False: there is no TLS. Else the owner sends 'S', and all later bytes are those inside TLS. */
    bool (*start_tls)(void *ctx);
    void (*cancel)(void *ctx, int32_t id, uint32_t key);
    void (*find_account)(void *ctx, struct kl_slice user);  /* ends with kl_pg_challenge or kl_pg_refuse */
    void (*log_in)(void *ctx, const struct kl_pg_login *l); /* ends with kl_pg_accept or kl_pg_refuse */
    void (*exec)(void *ctx, struct kl_pg_request *r);       /* ends with r->x.done */
    uint64_t (*catalog_version)(void *ctx);
    bool (*has_namespace)(void *ctx, struct kl_slice name);
    /* Something has ended after its call had returned: the owner calls kl_pg_run, and may free the session. */
    void (*wake)(void *ctx);
    void (*lock)(void *ctx, struct kl_pg_locking *r); /* ends with kl_pg_locked */
    void (*subscribe)(void *ctx, enum kl_pg_feed feed, const struct kl_pg_subscription *u);
    void (*unsubscribe)(void *ctx, enum kl_pg_feed feed, struct kl_slice id); /* id.ptr NULL: all, with their queue */
    /* Good until the next call for that feed. Empty: there is none now, and kl_pg_wake tells of the next. */
    struct kl_slice (*next_message)(void *ctx, enum kl_pg_feed feed);
};
struct kl_pg_options {
    const struct kl_pg_ops *ops;
    void *ctx;
    struct kl_budget *budget; /* pays for messages, statements and results after the login; or NULL */
    size_t max_message_bytes, max_result_bytes;
    size_t max_params, max_sql_bytes; /* that the engine takes in one statement; 0: any number */
    int64_t statement_timeout_ms;     /* the server's; 0: none */
};
struct kl_pg *kl_pg_new(const struct kl_pg_options *o);
void kl_pg_free(struct kl_pg *s); /* it does not wait; accepts NULL */

void kl_pg_input(struct kl_pg *s, struct kl_slice bytes); /* copies */
bool kl_pg_wants_input(const struct kl_pg *s);            /* false: enough is queued */
/* Does what can be done now. True: there is more, once other sessions have had their turn. */
bool kl_pg_run(struct kl_pg *s);
struct kl_slice kl_pg_output(const struct kl_pg *s); /* that is due; good until the next call of any other function */
void kl_pg_sent(struct kl_pg *s, size_t bytes);
bool kl_pg_waits(const struct kl_pg *s);                                     /* for its owner */
void kl_pg_warn(struct kl_pg *s, const char *sqlstate, const char *message); /* goes out with the next answer */
/* There is news for it. Like kl_pg_locked, this may end in ops->wake. */
void kl_pg_wake(struct kl_pg *s);
void kl_pg_locked(struct kl_pg *s);
/* Its statement waits for messages and was cancelled, which it notices when it runs. */
bool kl_pg_is_interrupted(const struct kl_pg *s);
/* Whether it has been idle for longer than its own settings allow; then it ends. now_us: of kl_clock_wall_us. */
bool kl_pg_end_if_idle(struct kl_pg *s, int64_t now_us);
/* Ends the session, and returns true, if the budget evicts what it holds for its client: cursors, unread results,
 * statements or an incomplete message. The engine must not be running its statement. */
bool kl_pg_end_if_evicted(struct kl_pg *s);

/* Ends it with a FATAL error, or silently when sqlstate is NULL. Its statement is cancelled, and kl_pg_run rolls back
 * its transaction. Twice is fine. */
void kl_pg_end(struct kl_pg *s, const char *sqlstate, const char *message);
bool kl_pg_is_over(const struct kl_pg *s); /* nothing is left to do but to send the output */

/* ---- answers of the owner to a login ---- */
/* verifier NULL: the password is asked for in clear. binding: the hash of the server's certificate, or empty. */
void kl_pg_challenge(struct kl_pg *s, const struct kl_scram *verifier, struct kl_slice binding);
/* who: user, role, claims, client_ip and acts_for_all, whose texts stay until the session is freed. The activity has
 * its id and key. */
void kl_pg_accept(struct kl_pg *s, const struct kl_session *who);
void kl_pg_refuse(struct kl_pg *s, enum kl_rc rc, const struct kl_err *err);
struct kl_activity *kl_pg_activity(struct kl_pg *s); /* for kl_engine_connect, which needs user and client_ip too */

#endif

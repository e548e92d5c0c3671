/* Shared by the files of PostgreSQL's door (pg_*.c), from the ground up. The protocol itself is src/pg/.
 *
 * Everything here belongs to one loop's thread unless a field says otherwise. */
#ifndef KL_NET_PG_H
#define KL_NET_PG_H

#include "net/internal.h"
#include "pg/pg.h"

/* ==== pg_tls.c: TLS over bytes ==== */
struct kl_net__tls;
/* After an error too, free it. Without a certificate in the options there is none. */
enum kl_rc kl_net__certificate_new(
    const struct kl_net_options *o, struct kl_net__certificate **ret, struct kl_err *err);
void kl_net__certificate_free(struct kl_net__certificate *c);       /* accepts NULL */
struct kl_net__tls *kl_net__tls_new(struct kl_net__certificate *c); /* its output begins with the 'S' of the answer */
void kl_net__tls_free(struct kl_net__tls *t);                       /* accepts NULL */
/* Gives the session what the bytes say. False: the connection is broken. */
bool kl_net__tls_input(struct kl_net__tls *t, struct kl_slice bytes, struct kl_pg *to);
/* What has to be sent. When nothing is left of that, it takes more from the session. */
struct kl_slice kl_net__tls_output(struct kl_net__tls *t, struct kl_pg *from);
void kl_net__tls_sent(struct kl_net__tls *t, size_t bytes);
/* The certificate's hash, as tls-server-end-point has it (RFC 5929); empty when that defines none. */
struct kl_slice kl_net__tls_binding(const struct kl_net__tls *t, uint8_t room[64]);

/* ==== a connection ==== */
struct kl_net__pg {
    struct kl_net__transport transport;
    struct kl_net__link link; /* loop->pgs */
    struct kl_net__loop *loop;
    struct kl_pg *session;
    struct kl_net__tls *tls; /* or NULL */
    struct kl_ip ip;
    char ip_text[KL_IP_TEXT_MAX];
    bool local;
    bool closed;                    /* its transport: the session still winds up */
    bool listed;                    /* by kl_engine_connect */
    bool was_slowed;                /* by its user's rate of queries, and told so */
    bool has_turn;                  /* `turn` is posted */
    _Atomic uint32_t *same_address; /* where it is counted until it has logged in; or NULL */
    int64_t opened_ms, stuck_ms;    /* stuck: since when its client takes nothing; 0: it does */
    struct kl_task turn;
    struct kl_net__pg_login *logging_in; /* pg_login.c */
    struct kl_net__login *login;         /* NULL until it has logged in */
    struct kl_net__pg_locks *locks;      /* pg_locks.c; NULL until it asks for one */
    struct kl_net__pg_feeds *feeds;      /* pg_feeds.c; the same */
    /* its statement: pg_exec.c */
    struct kl_pg_request *request;
    void (*done)(struct kl_exec *x); /* the session's, as the next */
    void *done_ctx;
    char transaction[40];              /* the id that it is sent with */
    struct kl_description description; /* as it came, like the next */
    struct kl_slice ns;
    struct kl_delayed later;
    int64_t leader_by_ms; /* until when it looks for a leader; 0: it has not yet */
    int64_t locked_ms;    /* since when it waits for a row; 0: it has not yet */
    struct kl_turn relaying;
    uint16_t relayed_to; /* the node that has it; 0: none */
};

/* ==== pg_relay.c: in a cluster ==== */
void kl_net__pg_relay_start(struct kl_net *n); /* just before the loops run */
void kl_net__pg_relay_free(struct kl_net *n);
uint16_t kl_net__pg_relay_target(const struct kl_net *n); /* the leader; 0: this server, or none that is heard */
void kl_net__pg_relay_send(struct kl_net__pg *c, uint16_t leader); /* its statement, in place of kl_engine_exec */
void kl_net__pg_relay_stop(struct kl_net__pg *c); /* tells the leader if that statement was cancelled */
void kl_net__pg_relay_cancel(
    const struct kl_net *n, int32_t id, uint32_t key); /* to the server that has the connection */

/* ==== pg_login.c ==== */
void kl_net__pg_find_account(void *ctx, struct kl_slice user);
void kl_net__pg_log_in(void *ctx, const struct kl_pg_login *l);
void kl_net__pg_login_free(struct kl_net__pg *c);
/* Ends the session unless its login holds. */
bool kl_net__pg_check_login(struct kl_net__pg *c);

/* ==== pg_locks.c ==== */
void kl_net__advisory_start(struct kl_net *n); /* just before the loops run */
void kl_net__advisory_free(struct kl_net *n);
void kl_net__pg_lock(void *ctx, struct kl_pg_locking *r);
/* Ends the session if others may have its advisory locks by now. */
bool kl_net__pg_locks_hold(struct kl_net__pg *c);
void kl_net__pg_locks_renew(struct kl_net__pg *c); /* when it is time */
void kl_net__pg_locks_free(struct kl_net__pg *c);

/* ==== pg_feeds.c ==== */
void kl_net__pg_subscribe(void *ctx, enum kl_pg_feed feed, const struct kl_pg_subscription *u);
void kl_net__pg_unsubscribe(void *ctx, enum kl_pg_feed feed, struct kl_slice id);
struct kl_slice kl_net__pg_next_message(void *ctx, enum kl_pg_feed feed);
void kl_net__pg_feeds_look(struct kl_net__pg *c); /* asks the topics that nobody asks now */
void kl_net__pg_feeds_free(struct kl_net__pg *c);

/* ==== pg_exec.c ==== */
void kl_net__pg_exec(void *ctx, struct kl_pg_request *r);
void kl_net__pg_cancel(void *ctx, int32_t id, uint32_t key);
#define KL_NET__PG_STOPS "terminating connection: the server is shutting down"

#endif

/* Shared inside net/: the server, its loops, a request, a WebSocket. The functions stand by file, from the ground
 * up: a file calls only those above it. (ws.c, ws_messages.c and ws_timer.c call each other.)
 *
 * Everything here belongs to one loop's thread unless a field says otherwise. */
#ifndef KL_NET_INTERNAL_H
#define KL_NET_INTERNAL_H

#define H2O_USE_LIBUV 1
#include "http/http.h"
#include "messages/messages.h"
#include "net/net.h"
#include "net/parts/parts.h"
#include "oidc/oidc.h"
#include "websocket/websocket.h"

#include <h2o.h>
#include <h2o/http1.h>
#include <uv.h>

struct kl_net__loop;
struct kl_net__request;
struct kl_net__ws;

/* A doubly linked list whose head is one of its links. */
struct kl_net__link {
    struct kl_net__link *prev, *next;
};
static inline void kl_net__list_init(struct kl_net__link *head) { head->prev = head->next = head; }
static inline void kl_net__list_add(struct kl_net__link *head, struct kl_net__link *l) {
    l->prev = head->prev;
    l->next = head;
    head->prev->next = l;
    head->prev = l;
}
static inline void kl_net__list_del(struct kl_net__link *l) {
    l->prev->next = l->next;
    l->next->prev = l->prev;
    l->prev = l->next = l;
}

static inline struct kl_slice kl_net__slice(h2o_iovec_t v) { return kl_slice(v.base, v.len); }

/* A request's body that h2o knows nothing of: see body.c. */
struct kl_net__body {
    bool waits; /* the client sends more than was taken */
    bool whole; /* it is wanted as a whole */
    bool chunked, expects;
    uint64_t left; /* to be taken; chunked: not known */
    size_t head_len;
    size_t before; /* bytes that its reader had */
    struct kl_chunked chunks;
    h2o_buffer_t *head;             /* h2o's, while the socket reads into another; or NULL */
    struct kl_net__request *reader; /* waits for bytes, or NULL */
};

/* One TCP connection that speaks HTTP. */
struct kl_net__conn {
    struct kl_net__link link;     /* loop->conns */
    struct kl_net__link answered; /* loop->answered */
    h2o_socket_cb read;           /* h2o's */
    h2o_socket_cb first_read;     /* what reads after the first byte has shown HTTP */
    struct kl_net__body body;
    int linger; /* the connection once more, when it must outlive its last answer; else -1 */
    struct kl_net__loop *loop;
    h2o_socket_t *sock;
    struct kl_ip ip; /* of the peer */
    bool loopback;
    char ip_text[KL_IP_TEXT_MAX];
    _Atomic uint32_t *same_address; /* where it is counted; NULL: it is not */
};

/* What a loop counts, and nobody else; anybody reads. */
struct kl_net__counts {
    _Atomic uint64_t accepted, refused; /* connections */
    _Atomic uint64_t requests, ended;   /* ended: answered, or their client has gone */
    _Atomic uint64_t forwarded, forward_failures, moved;
    _Atomic uint64_t pg_statements, pg_errors, pg_refused, pg_refused_cancels;
    _Atomic uint64_t responses[KL_NET_CLASSES];
    _Atomic uint64_t errors[KL_E_COUNT_];
    struct kl_histogram duration_ns;
};

enum kl_net__phase { KL_NET_SERVING, KL_NET_STOPPING, KL_NET_FINISHING, KL_NET_ENDED };

/* Clients that are asked to go on at another server. */
struct kl_net__move {
    int64_t stride; /* one in so many; 0: none */
    int64_t within_ms;
};

struct kl_net__loop {
    struct kl_net *net;
    struct kl_loop *loop;
    uv_loop_t *uv;
    struct kl_engine_loop *engine;
    h2o_context_t ctx;
    h2o_accept_ctx_t accept;
    uv_tcp_t listener;
    bool listening, ctx_ready;
    enum kl_net__phase phase;
    struct kl_net__link conns, held;
    struct kl_net__link answered;  /* connections that wait for their next request: body.c */
    struct kl_net__link upstreams; /* connections to other servers that wait for a request */
    struct kl_net__link calls;     /* and requests that wait for a connection */
    unsigned connecting;           /* to other servers */
    struct kl_net__link lingering; /* connections that were closed before their client had sent all */
    uv_prepare_t prepare;
    struct kl_net__link sending;           /* requests with a large answer on its way */
    struct kl_net__transports *transports; /* transport.c */
    struct kl_net__wheel *wheel;           /* ws_timer.c: every WebSocket */
    struct kl_map consumers;               /* ws_consume.c: by WebSocket, its first */
    uv_timer_t watch;                      /* runs while requests are held: have their clients gone? */
    bool watching;
    int64_t stopping_ns;             /* when the stop began */
    size_t n_websockets, n_requests; /* requests: held by the engine, those of WebSockets too */
    bool drained;                    /* counted in net->n_stopped */
    struct kl_session_cache *sessions;
    struct kl_schema_cache *schemas;
    struct kl_net__request *idle; /* request objects to use again */
    size_t n_idle;
    uv_timer_t tick; /* runs while there is a WebSocket */
    bool ticking;
    uv_timer_t finish; /* runs while finishing */
    bool finish_ready;
    int64_t finish_at_ms;
    struct kl_task stop_task, finish_task, move_task;
    struct kl_net__move move;              /* ws.c: while clients are asked to move */
    int64_t move_skip;                     /* the same: so many stay before the next one is asked */
    int64_t move_again_ms, share_again_ms; /* move.c: the next time that all are asked, or some */
    struct kl_delayed forward_watch;       /* forward.c */
    bool watches_forwards;
    struct kl_net__link pgs; /* pg_door.c: connections of PostgreSQL's protocol */
    struct kl_delayed pg_tick;
    bool pg_ticks;
    struct kl_net__counts counts;
};

#define KL_NET__ADDRESS_SLOTS 8192

/* ==== ui_files.c: the files of the Admin UI ==== */
struct kl_net__ui_file {
    const char *path; /* below /ui/ */
    const char *type, *tag;
    const char *gzip;
    size_t gzip_len, len; /* len: uncompressed */
};
struct kl_net__ui {
    const struct kl_net__ui_file *files; /* constant while the server runs */
    size_t n_files;
    struct kl_net__ui_file *own; /* the same when they come from a folder */
};
/* What the build has set into the binary; none when it was built without Node. */
extern const struct kl_net__ui_file kl_net__ui_built[];
extern const size_t kl_net__ui_n_built;
/* `folder` NULL: what was built in. After an error too, deinit it. */
enum kl_rc kl_net__ui_init(struct kl_net__ui *ui, const char *folder, struct kl_err *err);
void kl_net__ui_deinit(struct kl_net__ui *ui);

struct kl_net {
    struct kl_net_options o;
    struct kl_cidr *proxies; /* o.n_trusted_proxies */
    h2o_globalconf_t config;
    h2o_hostconf_t *host;
    struct kl_net__loop *loops;
    unsigned n_loops;
    int port;
    struct kl_limiter *requests, *auths, *signups, *queries; /* any thread */
    char root_token[128];                                    /* constant once the loops run */
    size_t root_token_len;
    struct kl_login_codes *codes;
    struct kl_budget *staging;  /* bytes of files that are being uploaded; any thread */
    uint8_t basic_key[32];      /* keys the digests of Basic credentials */
    SSL_CTX *tls;               /* for members that are reached by HTTPS; NULL without a cluster */
    uint8_t member_keys[2][32]; /* sign what members pass on to each other: the first; the second is good, too */
    int64_t started_ns;
    int64_t move_ms;   /* written before the move tasks are posted */
    int64_t finish_ms; /* written before the finish tasks are posted */
    pthread_mutex_t lock;
    pthread_cond_t stopped;
    unsigned n_stopped; /* guarded by lock: loops that stopped and have answered what they accepted */
    _Atomic uint64_t connections, n_websockets, n_postgres;
    _Atomic int64_t moved_by_ms; /* when clients should have left this server, which stops; 0: it goes on */
    _Atomic uint64_t n_moving;   /* WebSockets whose clients know other servers */
    _Atomic uint64_t connections_peak, websockets_peak;
    _Atomic uint32_t
        by_address[KL_NET__ADDRESS_SLOTS]; /* HTTP connections by their peer's address, hashed with basic_key */
    struct kl_pool *scraper;               /* one thread, which writes what /metrics answers */
    struct kl_pool *provisions;            /* waits for accounts to be made: introduce.c */
    struct kl_net__ui ui;
    struct kl_mcp *mcp;
    struct kl_net__advisory *advisory;       /* pg_locks.c */
    struct kl_net__certificate *certificate; /* pg_tls.c; NULL: none */
    struct kl_net__pg_relay *relay;          /* pg_relay.c; NULL without a cluster */
    struct kl_limiter *prepares;             /* Parse messages: as many again as queries */
};

/* ==== stats.c ==== */
/* One more; the peak follows. Any thread. */
void kl_net__count_up(_Atomic uint64_t *count, _Atomic uint64_t *peak);
void kl_net__uncount_address(_Atomic uint32_t *same_address); /* of struct kl_net__conn; accepts NULL */

/* ==== request.c: a request, and what its sender says ==== */
/* Headers that are looked at for most requests, found in one pass; ptr NULL when absent. */
struct kl_net__headers {
    struct kl_slice authorization, content_type, content_encoding, origin, request_id, idempotency_key;
    struct kl_slice forwarded, forwarded_for, forwarded_proto, real_ip;
    struct kl_slice passed_on; /* forward.c */
};
/* Messages of a group that an answer hands out: they are given back when it cannot be written. */
struct kl_net__handed {
    struct kl_delivery *places; /* room for the request's limit; NULL: it has no group */
    size_t n;
};
/* Lives from the request's arrival until its connection let go of it and nobody works on it. */
struct kl_net__request {
    struct kl_net__link link; /* loop->held, while busy */
    struct kl_net__loop *loop;
    struct kl_net__request *next; /* idle list */
    h2o_req_t *req;               /* NULL once the connection has let go */
    bool busy;                    /* the engine holds it; its `done` will come */
    bool local;                   /* from this machine, and not on behalf of another */
    bool https;                   /* a trusted proxy says so */
    bool auth_envelope;           /* errors look like those of /v1/api/auth */
    bool stopped;                 /* it was cancelled since the server stops, not by its client */
    bool waited;                  /* for messages: how long it took says nothing of the server */
    bool passed_on;               /* another member of the cluster speaks for the client */
    bool fresh;                   /* it has waited for what the cluster had committed */
    struct kl_ip ip;              /* of the client */
    char ip_text[KL_IP_TEXT_MAX];
    char id[65];
    int64_t start_ns;
    int64_t end_ns; /* when its result was ready, 0: not known */
    struct kl_slice path, query;
    struct kl_net__headers headers;
    struct kl_arena arena;
    struct kl_buf out;           /* the response's body */
    struct kl_buf whole;         /* the request's, when it was not short */
    struct kl_net__link sending; /* loop->sending, while a large answer is on its way */
    uint64_t taken;              /* by the client, as last seen; and since when it is that */
    int64_t taken_ns;
    struct kl_charge charge; /* pays for all three, once it is known whose they are */
    struct kl_sink sink;
    size_t n_rows, n_cols;
    int json_col; /* column written as JSON and not as a string, -1: none */
    bool any_result;
    size_t results_at; /* in `out`: where the list of results begins */
    struct kl_session session;
    int64_t session_expires_s;
    void (*authenticated)(struct kl_net__request *r); /* after Basic credentials were checked */
    struct kl_task fresh_task;                        /* of kl_net__when_fresh, as the next */
    void (*when_fresh)(struct kl_net__request *r);
    void (*introduced)(struct kl_net__request *r); /* of kl_net__introduce_request; NULL: there was none */
    struct kl_slice token;                         /* that says who asks; none for a password */
    struct kl_exec exec;
    struct kl_auth_op auth;
    struct kl_topic_request topic;
    struct kl_net__upload *upload; /* of a multipart request; in the arena */
    struct kl_buf *body_out;       /* body.c, as the next */
    void (*body_next)(struct kl_net__request *r, enum kl_rc rc);
    struct kl_net__handed handed;
    h2o_generator_t watched; /* of kl_net__respond_watched, as the next */
    void (*unread)(struct kl_net__request *r);
    struct kl_turn turn; /* in the query pool, with the next two; of /metrics */
    void (*work)(struct kl_net__request *r), (*worked)(struct kl_net__request *r);
    enum kl_rc unpacked;      /* what came of that */
    struct kl_slice sql_text; /* of /v1/api/sql: its body, and what that says */
    struct kl_msg_sql_request sql;
    struct kl_delayed later;                      /* an answer that waits */
    struct kl_net__forward *forward;              /* while another server works on it; else NULL */
    void (*on_cancel)(struct kl_net__request *r); /* of who else works on it, or NULL */
    struct kl_net__mcp *mcp;                      /* mcp_route.c; not set for other paths */
    struct kl_net__stream *stream;                /* stream.h; NULL: it is for another path */
    /* Four times a second while it is held, or NULL. Must not release it. */
    void (*on_watch)(struct kl_net__request *r, int64_t now_ns);
    struct kl_slice kept; /* its body once more, for another server; or none */
    uint64_t term;        /* of the leader when it came; 0: this server, or none */
    unsigned retry_s;     /* of a refusal: when to come again, 0: in a second */
};
struct kl_net__request *kl_net__request_new(struct kl_net__loop *l, h2o_req_t *req);
void kl_net__recycle(struct kl_net__request *r); /* neither h2o nor the engine holds it */
void kl_net__request_free_idle(struct kl_net__loop *l);
/* Frees the memory of a large body. */
void kl_net__trim_out(struct kl_net__request *r);
/* Length of the empty line that h2o skips in front of a request; 0: there is none. */
size_t kl_net__empty_line(struct kl_slice in);
/* It says more than once how long its body is: a proxy before us may have seen other requests in the same bytes. */
bool kl_net__is_ambiguous(const struct kl_net__request *r);
bool kl_net__only_reads(const struct kl_net__request *r); /* GET or HEAD */
#define KL_NET__STREAMS KL_S("/v1/streams/")              /* paths that have a protocol of their own: stream.h */
bool kl_net__trusted_proxy(const struct kl_net *n, const struct kl_ip *peer);
/* Of the local root token; whether the request may bring it is for the caller to see. */
bool kl_net__is_root_token(const struct kl_net *n, struct kl_slice token);
/* Any other request header, empty when absent. */
struct kl_slice kl_net__header(const struct kl_net__request *r, const char *lower_name);
/* The next part of a path, decoded, off the front of *rest, whose ptr is NULL after the last. False: it is empty or
 * broken. */
bool kl_net__path_part(struct kl_net__request *r, struct kl_slice *rest, struct kl_slice *ret);
bool kl_net__is_packed(const struct kl_net__request *r);                        /* by gzip */
enum kl_rc kl_net__unpack_error(enum kl_rc rc, size_t max, struct kl_err *err); /* of kl_gunzip, in words */
/* The body as it was before a Content-Encoding. What is longer than `max` is an error. That of somebody who is known is
 * unpacked already (whole_body.c); for others `max` is small. */
enum kl_rc kl_net__body(struct kl_net__request *r, size_t max, struct kl_slice *ret, struct kl_err *err);
/* The same bytes, as the request's own text, which ends in a NUL. */
struct kl_slice kl_net__own_body(struct kl_net__request *r, struct kl_slice body);
/* A body that is a JSON message of api/messages.def, into *ret, whose texts live as long as the request. */
enum kl_rc kl_net__read_json(
    struct kl_net__request *r, size_t max, const struct kl_msg_shape *shape, void *ret, struct kl_err *err);
/* Its user pays for its memory from now on. */
void kl_net__charge(struct kl_net__request *r);
/* Nothing was given to the engine yet. */
void kl_net__clear_exec(struct kl_net__request *r);
/* Nobody has logged in yet: what a request begins with. */
void kl_net__anonymous(struct kl_net__request *r);

/* ==== waiting.c: requests that take time ==== */
/* The engine got it / gave it back. After the second the request may be gone: false. */
void kl_net__request_hold(struct kl_net__request *r);
/* Nobody wants the answer any more: whoever works on it stops soon. */
void kl_net__cancel(struct kl_net__request *r);
bool kl_net__request_release(struct kl_net__request *r);
/* The same for what a WebSocket asks: a loop that stops waits for it. */
void kl_net__loop_hold(struct kl_net__loop *l);
void kl_net__loop_release(struct kl_net__loop *l);
/* Its client has hung up. */
bool kl_net__is_abandoned(const struct kl_net__request *r);
/* An answer of so many bytes begins. */
void kl_net__sending(struct kl_net__request *r, size_t bytes);
void kl_net__drained(struct kl_net__loop *l); /* a stopping loop holds no request any more */

/* ==== body.c: bodies that are taken while they come ==== */
void kl_net__body_init(struct kl_net__loop *l);
void kl_net__body_watch(struct kl_net__conn *c);                       /* a new connection, once h2o reads from it */
void kl_net__body_answered(struct kl_net__conn *c);                    /* h2o will read its next request */
struct kl_net__conn *kl_net__conn_of(const struct kl_net__request *r); /* while it has one */
#define KL_NET__SHORT_BODY ((uint64_t)64 << 10)                        /* that h2o takes from anybody */
/* The next piece of the body, appended to `out`; then `next`, on the loop. While conn->body.waits there is
 * more. KL_E_CANCELLED: the client has gone; KL_E_TIMEOUT: it sends next to nothing; KL_E_INVALID_INPUT. */
void kl_net__body_next(
    struct kl_net__request *r, struct kl_buf *out, void (*next)(struct kl_net__request *r, enum kl_rc rc));
enum kl_rc kl_net__body_error(enum kl_rc rc, struct kl_err *err); /* what `next` was told, in words */
void kl_net__body_stop(struct kl_net__request *r);                /* nobody waits for the next piece any more */
void kl_net__body_cancel(struct kl_net__request *r); /* whoever waits for a piece hears that the client has gone */
/* An answer begins: the rest of the body is not wanted. */
void kl_net__body_abandon(struct kl_net__request *r);
/* The connection is closed: whoever still sends on it gets to read its last answer. */
void kl_net__linger(struct kl_net__loop *l, int fd);
void kl_net__linger_end(struct kl_net__loop *l);

/* ==== whole_body.c: bodies that are not short ==== */
/* `work` runs in the query pool, and touches only memory of the request's own; then `worked`, on the loop. */
void kl_net__in_pool(
    struct kl_net__request *r, void (*work)(struct kl_net__request *r), void (*worked)(struct kl_net__request *r));

/* ==== answer.c ==== */
void kl_net__add_header(struct kl_net__request *r, const char *lower_name, struct kl_slice value);
void kl_net__add_retry(struct kl_net__request *r); /* Retry-After */
/* Sends r->out. NULL content type: no body. The last thing done with a request. */
void kl_net__respond(struct kl_net__request *r, int status, const char *content_type);
void kl_net__respond_json(struct kl_net__request *r, int status);
/* The same with status 200. `unread` is called when the client cannot get it: it has gone, or goes on the way. */
void kl_net__respond_watched(struct kl_net__request *r, void (*unread)(struct kl_net__request *r));
/* Status and headers of a body of `length` bytes, which the generator's owner sends. */
void kl_net__start_response(
    struct kl_net__request *r, int status, const char *content_type, size_t length, h2o_generator_t *generator);
bool kl_net__wants_body(const struct kl_net__request *r); /* no HEAD */
/* An error_response of api/messages.def. */
void kl_net__respond_error(struct kl_net__request *r, int status, const char *code, const char *message);
/* A sql_failure, or an error_response when r->auth_envelope. */
void kl_net__respond_failure(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err);
/* Logs an internal error, and replaces its text with the request id unless the caller is an administrator. */
void kl_net__hide_internals(struct kl_net__request *r, enum kl_rc rc, struct kl_err *err);
/* Its result is ready. Returns the microseconds since its arrival, rounded up if policies applied to it. */
int64_t kl_net__end(struct kl_net__request *r, int64_t now_ns);
/* For system.requests: it is about to be answered. Success of a request with SQL: code and message are empty. */
void kl_net__ended(struct kl_net__request *r, int status, const char *code, const char *message);
/* It ends, or has ended, with this error. */
static inline void kl_net__count_error(struct kl_net__request *r, enum kl_rc rc) {
    kl_count(&r->loop->counts.errors[rc], 1);
}
bool kl_net__origin_allowed(const struct kl_net *n, struct kl_slice origin);
void kl_net__preflight(struct kl_net__request *r);
/* A filter that gives h2o's own errors the shape of ours. */
void kl_net__install_error_filter(h2o_pathconf_t *path);

/* ==== whole_body.c ==== */
/* Whoever sends it is known: takes the body, unless it is wanted in pieces, then calls r->authenticated. */
void kl_net__body_begin(struct kl_net__request *r);

/* ==== limits.c ==== */
/* False when the server is stopping; then it has answered: what comes now must not reach the engine. */
bool kl_net__serving(struct kl_net__request *r);
/* The error that a client is told. What ends because the server stops can be tried again, and says so, whichever part
 * of the engine noticed it. */
enum kl_rc kl_net__told(const struct kl_net__request *r, enum kl_rc rc, struct kl_err *err);
/* Limits per address; false when it answers, which may be later. */
bool kl_net__admit(struct kl_net__request *r);
/* One more authentication attempt from this address: false when there were too many. */
bool kl_net__admit_auth(struct kl_net__loop *l, const struct kl_ip *ip, bool exempt);

/* ==== fresh.c: waiting until this server has what its cluster has committed ==== */
bool kl_net__loop_is_fresh(const struct kl_net__loop *l);
bool kl_net__is_fresh(const struct kl_net__request *r);
/* Calls `next` then, or answers that there is no leader. */
void kl_net__when_fresh(struct kl_net__request *r, void (*next)(struct kl_net__request *r));

/* ==== introduce.c: keys and accounts for the tokens of identity providers ==== */
struct kl_net__introduction {
    struct kl_oidc_job job; /* has the outcome */
    struct kl_arena arena;
    struct kl_net__loop *loop;
    bool fresh;
    void (*done)(struct kl_net__introduction *in); /* on the loop, never within the call; it is freed afterwards */
    void *ctx;
};
/* For a job that the caller gives to oidc/. Whom that finds gets an account. */
struct kl_net__introduction *kl_net__introduction_new(
    struct kl_net__loop *l, void (*done)(struct kl_net__introduction *in), void *ctx);
/* For a provider's token that was refused. After a success it is worth checking again. */
void kl_net__introduce(
    struct kl_net__loop *l, struct kl_slice token, void (*done)(struct kl_net__introduction *in), void *ctx);
/* The same, once for a request: then `next`, or it answers with the error. False: there is nothing to wait for. */
bool kl_net__introduce_request(
    struct kl_net__request *r, struct kl_slice token, void (*next)(struct kl_net__request *r));

/* ==== authenticate.c: who sends a request ==== */
/* Fills r->session and calls `next`, now or (Basic) when the password was checked; or answers with the error. */
void kl_net__authenticate(struct kl_net__request *r, void (*next)(struct kl_net__request *r));
/* The same for what a page links to, which can send no header: the cookie of a login will do. For GET alone. The cookie
 * is SameSite=Strict, so no other site can use it; the answer must say that it is private. */
void kl_net__authenticate_link(struct kl_net__request *r, void (*next)(struct kl_net__request *r));
/* The same for the token of an agent, and no other: r->session.agent is set. */
void kl_net__authenticate_agent(struct kl_net__request *r, void (*next)(struct kl_net__request *r));
/* The same for an agent or a person. */
void kl_net__authenticate_either(struct kl_net__request *r, void (*next)(struct kl_net__request *r));
enum kl_rc kl_net__check_caller(struct kl_exec *x); /* of struct kl_exec */
struct kl_net__identity {
    struct kl_slice user, claims; /* from the arena; claims: at most KL_CLAIMS_MAX bytes */
    struct kl_grant grant;
    int64_t expires_s;  /* INT64_MAX: never */
    bool has_new_email; /* an identity provider has changed the user's address; kl_net__introduce stores it */
};
enum kl_rc kl_net__check_token(struct kl_net__loop *l, struct kl_slice token, bool local, struct kl_arena *arena,
    struct kl_net__identity *ret, struct kl_err *err);

/* ==== login.c: who is at the other end of a connection that stays open ==== */
struct kl_net__login {
    int64_t expires_s;          /* INT64_MAX: never; the local root token */
    uint64_t generation;        /* of the tokens when it was found to hold */
    uint64_t claims_generation; /* the same, when a WebSocket took its claims last */
    struct kl_grant grant;
    uint16_t claims_len;
    uint8_t user_len;
    char user[]; /* then the claims */
};
/* generation: of the tokens, when `who` was known to hold. free() it. */
struct kl_net__login *kl_net__login_of(const struct kl_net__identity *who, uint64_t generation);
/* Checks a token. free() it. */
enum kl_rc kl_net__login_new(
    struct kl_net__loop *l, struct kl_slice token, bool local, struct kl_net__login **ret, struct kl_err *err);
struct kl_slice kl_net__login_user(const struct kl_net__login *login);
struct kl_slice kl_net__login_claims(const struct kl_net__login *login);
/* Costs nothing while no user and no revocation has changed. Not its expiry. */
enum kl_grant_state kl_net__login_check(struct kl_net__loop *l, struct kl_net__login *login);

/* ==== download.c: answers that may be larger than memory ==== */
struct kl_net__download;
struct kl_net__source {
    /* In the query pool. The first sets `size`, and leaves nothing open after an error. `read` appends at least a byte.
     */
    enum kl_rc (*open)(struct kl_net__download *d, struct kl_err *err);
    enum kl_rc (*read)(
        struct kl_net__download *d, uint64_t offset, size_t length, struct kl_buf *out, struct kl_err *err);
    void (*close)(struct kl_net__download *d);
    /* On the loop. Adds headers and returns the type; answers that it cannot be read. */
    const char *(*describe)(struct kl_net__download *d);
    void (*fail)(struct kl_net__download *d, enum kl_rc rc, const struct kl_err *err);
};
struct kl_net__download {
    h2o_generator_t generator;
    struct kl_turn turn;
    struct kl_net__request *r;
    const struct kl_net__source *source;
    struct kl_slice payer; /* whose memory and turns it takes; empty: the session's */
    struct kl_slice range; /* as it was asked for */
    bool open, part;
    bool wanted; /* no HEAD */
    enum kl_rc rc;
    uint64_t size, at, end; /* of the whole; what is left to send */
};
/* Answers the request. d is zero but for `payer`, and lives in its arena. */
void kl_net__download(struct kl_net__request *r, struct kl_net__download *d, const struct kl_net__source *source);

/* ==== upstream.c: requests to other servers of the cluster ==== */
struct kl_net__call {
    struct kl_net__link link; /* loop->calls, while it waits for a connection */
    struct kl_net__loop *loop;
    struct kl_url url;
    struct kl_slice head, body; /* until `done` */
    /* When what was sent is on its way: there is more of the body, for kl_net__call_send. NULL: there is not. */
    void (*more)(struct kl_net__call *c);
    /* KL_OK: `answer` is there until it returns. Never called within kl_net__call. */
    void (*done)(struct kl_net__call *c, enum kl_rc rc, const struct kl_err *err);
    const struct kl_http *answer;
    bool sent, body_sent;              /* sent: the server may have got something of it */
    struct kl_net__upstream *upstream; /* while it lasts */
};
void kl_net__call(struct kl_net__call *c);
void kl_net__call_send(struct kl_net__call *c, struct kl_slice bytes, bool last); /* bytes: until `more` or `done` */
void kl_net__call_cancel(struct kl_net__call *c);     /* `done` will not be called. Also after it */
void kl_net__upstreams_close(struct kl_net__loop *l); /* the idle ones; from then on none is kept */

/* ==== forward.c: requests that only the leader of the cluster can run ==== */
void kl_net__forward_init(struct kl_net *n);
/* Another server leads, and no member has passed the request on. Notes when that was. */
bool kl_net__may_forward(struct kl_net__request *r);
/* Answers with what the leader answers. The body must be there, or not have been touched. */
void kl_net__forward(struct kl_net__request *r);
bool kl_net__forward_if_named(struct kl_net__request *r); /* the same by X-Kalam-Node. False: it is for this server */
bool kl_net__is_for_leader(
    const struct kl_net__request *r); /* a member has passed it on, taking this server for that */
/* X-Kalam-Forwarded says whose request it is. False: it is not a member's. */
bool kl_net__take_claim(struct kl_net__request *r);

/* ==== move.c: clients that go on at another server ==== */
bool kl_net__is_filling(const struct kl_net *n); /* its store is empty or old, and nothing is answered from it */
struct kl_net__move kl_net__due_move(struct kl_net__loop *l); /* now and then, while there are WebSockets */

/* ==== incarnation.c: what clients are told of the cluster ==== */
struct kl_net__cluster {
    struct kl_msg_cluster said; /* borrows from the rest */
    char id[12], query[40];
    struct kl_cluster_state state;
    struct kl_msg_cluster_node nodes[KL_LEN(((struct kl_cluster_state *)0)->members)];
};
void kl_net__describe_cluster(const struct kl_net *n, struct kl_net__cluster *ret); /* only in a cluster */
bool kl_net__refuse_if_outdated(struct kl_net__request *r); /* true: the client has seen a later incarnation */

/* ==== transport.c: a connection that left HTTP behind, whatever it speaks ==== */
struct kl_net__transport;
/* The protocol that is spoken on it. Each call may close the transport. */
struct kl_net__transport_ops {
    void (*input)(struct kl_net__transport *w, const char *bytes, size_t n); /* gone after the call */
    void (*writable)(struct kl_net__transport *w); /* more can be sent; also without being waited for */
    void (*gone)(struct kl_net__transport *w);     /* nothing will come any more, or reach the peer */
    bool answers; /* its clients wait for answers, which carry the acknowledgements: none is sent by itself */
};
struct kl_net__transport {
    struct kl_net__loop *loop; /* this and ops: set before it is opened */
    const struct kl_net__transport_ops *ops;
    struct kl_net__relay *relay; /* NULL: we have the descriptor ourselves */
    int fd;
    bool waiting, paused;
};
enum kl_rc kl_net__transports_new(struct kl_net__loop *l, struct kl_err *err);
void kl_net__transports_close(struct kl_net__loop *l); /* its memory goes after the loop */
/* Takes the socket; what it has read already stays with the caller. */
void kl_net__transport_open(struct kl_net__transport *w, h2o_socket_t *sock);
/* The same while h2o still has the socket, which it has to close next. False: no descriptor is left. */
bool kl_net__transport_share(struct kl_net__transport *w, h2o_socket_t *sock);
void kl_net__transport_read(struct kl_net__transport *w, bool read); /* whether `input` is called; of a shared one */
void kl_net__transport_close(struct kl_net__transport *w);
/* As many bytes as go at once, 0 or more; -1: nothing will any more. */
ssize_t kl_net__transport_send(struct kl_net__transport *w, struct iovec *iov, size_t n);
/* Whether `writable` shall be called when more goes. */
void kl_net__transport_wait(struct kl_net__transport *w, bool wait);
bool kl_net__transport_busy(const struct kl_net__transport *w); /* it waits, or h2o still writes */
/* Everything was sent. True: the peer is told so, and `gone` follows when it has hung up. */
bool kl_net__transport_end(struct kl_net__transport *w);

/* ==== ws_send.c: what a WebSocket sends ==== */
struct kl_net__ws {
    struct kl_net__transport transport;
    struct kl_net__link link;       /* loop->wheel */
    struct kl_live_client *client;  /* NULL: not authenticated, or not any more */
    struct kl_net__login *login;    /* NULL until authenticated */
    struct kl_ws_parser *parser;    /* NULL: between two messages */
    struct kl_net__ws_out *out;     /* NULL: nothing waits to be sent */
    struct kl_net__ws_queue *queue; /* NULL: no message waits for the cluster */
    struct kl_ip ip;
    uint32_t since_s;           /* since when we wait: for authentication, or for the peer's close */
    uint32_t heard_s, pinged_s; /* all in seconds since the server started */
    uint32_t rate_s, rate_n;    /* messages in this second */
    bool local : 1;
    bool gzip : 1;        /* asked for: what reads messages as they come, as JSON, never gets it */
    bool no_gzip : 1;     /* refused in the address, whatever `authenticate` says */
    bool relayed : 1;     /* by a proxy */
    bool closing : 1;     /* our close frame is queued */
    bool peer_closed : 1; /* nothing that it says counts any more */
    bool ended : 1;       /* everything is said: it has to hang up */
    bool dead : 1;
    bool consumes : 1; /* loop->consumers has something for it */
    bool moves : 1;    /* it goes to another server when it is asked to: counted in net->n_moving */
};
/* Queues a frame before those of live queries; it goes with the next flush. */
void kl_net__ws_put(struct kl_net__ws *ws, enum kl_ws_opcode opcode, struct kl_slice payload);
void kl_net__ws_put_close(struct kl_net__ws *ws, uint16_t code, const char *reason);
/* Sends one batch, unless the socket has had enough. May mark the connection as dead. */
void kl_net__ws_flush(struct kl_net__ws *ws);
/* The same when the socket has room again. */
void kl_net__ws_send_on(struct kl_net__ws *ws);
void kl_net__ws_drop_output(struct kl_net__ws *ws);
/* Ends its subscriptions and consumers. */
void kl_net__ws_drop_client(struct kl_net__ws *ws);

/* ==== topic_json.c: messages of topics, for HTTP and WebSocket ==== */
/* Appends it to a list. */
enum kl_rc kl_net__put_topic_message(
    struct kl_buf *out, struct kl_slice topic, const struct kl_message *m, struct kl_err *err);
/* "Latest", "Earliest" or {"Offset": n}; empty: Latest. */
enum kl_rc kl_net__read_topic_start(struct kl_slice json, struct kl_topic_request *x, struct kl_err *err);

/* ==== ws_consume.c: consumers of topics on a WebSocket ==== */
/* The request says topic, group, partition, start and max_held. The socket has a live client. */
void kl_net__ws_consume(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request);
/* ACK or NACK: partition, offset, upto, delay_ms. */
void kl_net__ws_ack(struct kl_net__ws *ws, struct kl_slice id, const struct kl_topic_request *request);
void kl_net__ws_end_consumer(struct kl_net__ws *ws, struct kl_slice id);
void kl_net__ws_end_consumers(struct kl_net__ws *ws);
/* Asks for messages, unless enough waits to be sent. */
void kl_net__ws_feed_consumers(struct kl_net__ws *ws);

/* ==== ws_timer.c: when a WebSocket is looked at ==== */
struct kl_net__wheel *kl_net__wheel_new(void); /* free() it */
void kl_net__ws_start_timer(struct kl_net__loop *l);
/* After every change that makes something due earlier. */
void kl_net__ws_schedule(struct kl_net__ws *ws);
/* `visit` may destroy it. */
void kl_net__ws_each(struct kl_net__loop *l, void (*visit)(struct kl_net__ws *ws));

/* ==== ws_messages.c: what its messages mean ==== */
/* Carries it out, now or when this server is fresh. limit: the size that a message may have. */
void kl_net__ws_take(struct kl_net__ws *ws, struct kl_slice text, size_t limit);
void kl_net__ws_drop_queue(struct kl_net__ws *ws);
void kl_net__ws_error(struct kl_net__ws *ws, struct kl_slice id, const char *code, const char *message);
/* Answers auth_error and closes, with this reason. */
void kl_net__ws_refuse(struct kl_net__ws *ws, struct kl_slice message, const char *reason);
/* Token from the upgrade request or an authenticate message; answers auth_success, or auth_error and closes. */
void kl_net__ws_authenticate(struct kl_net__ws *ws, struct kl_slice token);
/* The token has not expired and the login holds; else it says so, and may close. */
void kl_net__ws_recheck(struct kl_net__ws *ws);

/* ==== ws.c: a WebSocket from its handshake to its end ==== */
extern const struct kl_live_client_ops kl_net__ws_ops;
/* Returns whether a message that has not arrived completely is charged to the memory budget. */
bool kl_net__ws_holds_memory(const struct kl_net__ws *ws);
/* Returns whether the budget evicts that message: see kl_charge_is_evicted. */
bool kl_net__ws_is_evicted(struct kl_net__ws *ws);
/* At the end of every callback: sends what was queued. The connection may be gone after it. */
void kl_net__ws_settle(struct kl_net__ws *ws);
uint32_t kl_net__now_s(const struct kl_net__loop *l);
/* Queues a close frame and stops everything else. */
void kl_net__ws_close(struct kl_net__ws *ws, uint16_t code, const char *reason);
/* Asks the clients that know other servers to go there within that time. */
void kl_net__ws_move(struct kl_net__loop *l, struct kl_net__move move);
void kl_net__ws_stop_all(struct kl_net__loop *l);
void kl_net__ws_hang_up(struct kl_net__loop *l); /* those that have nothing more to send */
void kl_net__ws_free_all(struct kl_net__loop *l);

/* ==== pg_door.c: PostgreSQL's protocol; net/pg.h has the rest ==== */
void kl_net__pg_open(struct kl_net__conn *from); /* with what h2o has read; h2o closes its socket next */
void kl_net__pg_look(struct kl_net__loop *l);    /* ends the sessions whose time has come, or whose server stops */
void kl_net__pg_free_all(struct kl_net__loop *l);

/* ==== endpoints: each answers the request ==== */
void kl_net__ws_upgrade(struct kl_net__request *r);
void kl_net__sink_init(struct kl_net__request *r); /* result.c: results of statements become the answer's body */
/* The results as they stand in the body, and the same body again: for requests that happen once. */
struct kl_slice kl_net__answered(struct kl_exec *x);
void kl_net__answer_again(struct kl_exec *x, struct kl_slice answered);
void kl_net__sql(struct kl_net__request *r); /* sql_route.c */
/* Parts of it, for requests with files. The statements of a body, ready to run; the answer to them; unqualified names
 * are looked for in ns from now on. */
enum kl_rc kl_net__sql_prepare(struct kl_net__request *r, const struct kl_msg_sql_request *body, struct kl_err *err);
void kl_net__sql_done(struct kl_exec *x);
enum kl_rc kl_net__use_namespace(struct kl_net__request *r, struct kl_slice ns, struct kl_err *err);
void kl_net__multipart(struct kl_net__request *r, struct kl_slice body); /* upload.c */
bool kl_net__allowed_rate(struct kl_net__request *r); /* one more query of its user; else it has answered */
void kl_net__copy(struct kl_net__request *r);         /* copy_route.c */
void kl_net__file(struct kl_net__request *r);         /* file_route.c */
void kl_net__auth_login(struct kl_net__request *r);   /* auth_route.c */
void kl_net__auth_code(struct kl_net__request *r);
void kl_net__auth_refresh(struct kl_net__request *r);
void kl_net__auth_logout(struct kl_net__request *r);
void kl_net__auth_password(struct kl_net__request *r);
void kl_net__auth_me(struct kl_net__request *r);
void kl_net__auth_setup(struct kl_net__request *r);
void kl_net__auth_status(struct kl_net__request *r);
/* Begins a request that counts as an attempt to log in. False: it has answered. */
bool kl_net__admit_login(struct kl_net__request *r);
/* The same, and reads its JSON body. The texts stay while the request is held. */
bool kl_net__read_login(struct kl_net__request *r, size_t limit, const struct kl_msg_shape *shape, void *ret);
/* Gives r->auth to the engine. Without a `done` of its own it is answered as its kind is. */
void kl_net__submit_auth(struct kl_net__request *r);
/* Sets the cookies of a login that has succeeded. The answer borrows from op and ret_user. */
struct kl_msg_login_response kl_net__login_response(
    struct kl_net__request *r, const struct kl_auth_op *op, struct kl_msg_user *ret_user);
/* code: as in struct kl_auth_op. */
void kl_net__respond_auth_error(struct kl_net__request *r, enum kl_rc rc, const char *code, struct kl_err *err);

/* ==== signup_route.c ==== */
void kl_net__auth_signup(struct kl_net__request *r);
void kl_net__auth_anonymous(struct kl_net__request *r);
void kl_net__auth_confirm(struct kl_net__request *r);
void kl_net__auth_recover(struct kl_net__request *r);
void kl_net__auth_reset(struct kl_net__request *r);

/* ==== oidc_route.c ==== */
void kl_net__auth_authorize(struct kl_net__request *r);
void kl_net__auth_exchange(struct kl_net__request *r);

/* ==== other endpoints ==== */
void kl_net__health(struct kl_net__request *r); /* health.c */
void kl_net__health_live(struct kl_net__request *r);
void kl_net__health_ready(struct kl_net__request *r);
void kl_net__health_leader(struct kl_net__request *r);
void kl_net__cluster_health(struct kl_net__request *r);
void kl_net__metrics(struct kl_net__request *r);       /* metrics.c */
void kl_net__export(struct kl_net__request *r);        /* export_route.c */
void kl_net__stream(struct kl_net__request *r);        /* stream_route.c */
void kl_net__mcp(struct kl_net__request *r);           /* mcp_route.c */
void kl_net__topic_consume(struct kl_net__request *r); /* topic_route.c */
void kl_net__topic_ack(struct kl_net__request *r);
void kl_net__topic_nack(struct kl_net__request *r);
void kl_net__topic_renew(struct kl_net__request *r);
void kl_net__topic_publish(struct kl_net__request *r);
void kl_net__welcome(struct kl_net__request *r); /* welcome.c */
void kl_net__openapi(struct kl_net__request *r); /* openapi.c */
void kl_net__ui(struct kl_net__request *r);      /* ui.c */

/* ==== routes.c: which endpoint answers which path ==== */
int kl_net__route(h2o_handler_t *handler, h2o_req_t *req);

#endif

/* HTTP and WebSocket server, and the door for PostgreSQL's clients. The only folder that includes h2o.h.
 *
 * One struct kl_net serves all loops: each has its own listener (SO_REUSEPORT), h2o context,
 * authentication cache and rate-limit table. */
#ifndef KL_NET_H
#define KL_NET_H

#include "live/live.h"

struct kl_net;
struct kl_oidc;
struct kl_net_cors {
    const char *const *origins; /* empty: none configured */
    size_t n_origins;
    bool any_origin, credentials;
    const char *methods, *headers, *expose; /* comma lists */
    uint32_t max_age_s;
};
struct kl_net_postgres {
    bool enabled;
    const char *tls_cert, *tls_key; /* paths; empty: no TLS */
    bool require_tls;               /* of other machines */
    uint32_t auth_timeout_s;
    uint32_t max_connections_per_user; /* 0: no limit */
    int64_t statement_timeout_ms;      /* the engine's, like the next two */
    size_t max_params, max_sql_bytes;
};
struct kl_net_options {
    struct kl_engine *engine;
    struct kl_live *live;
    struct kl_tokens *tokens;
    struct kl_oidc *oidc; /* or NULL */
    bool auto_provision;  /* whom it vouches for gets an account */
    struct kl_store *store;
    struct kl_budget *budget; /* of what users make the server hold */
    const char *host;
    int port;              /* 0: a free one */
    const char *listeners; /* of kl_net_keep_listeners before an exec; or NULL */
    unsigned loops;
    int backlog;
    uint32_t max_connections;
    uint32_t keepalive_s;
    uint32_t write_timeout_s; /* a client that takes nothing of a large answer for so long is cut off; 0: never */
    size_t max_body_bytes;    /* 413 BODY_TOO_LARGE past it */
    size_t max_result_bytes;
    uint32_t max_requests_per_ip_per_sec, max_auth_per_ip_per_sec, max_queries_per_sec; /* 0: no limit */
    uint32_t max_signups_per_ip_per_hour;                                               /* the same */
    uint32_t ws_messages_per_sec;
    size_t ws_max_message_bytes;
    uint32_t ws_auth_timeout_s, ws_client_timeout_s, ws_heartbeat_s;
    bool strict_ws_origin, cookie_secure, allow_remote_setup, connection_protection;
    const char *const *trusted_proxies; /* addresses or CIDR ranges */
    size_t n_trusted_proxies;
    struct kl_net_cors cors;
    struct kl_net_postgres postgres;
    const char *public_origin; /* or NULL */
    bool ui;                   /* serve the Admin UI */
    const char *ui_path;       /* a folder with its files, or NULL: those in the binary */
    bool metrics_public;       /* /metrics for everybody, not only this machine and the roles above user */
    /* In a cluster: its name; what its members alone know, now and before; how long a request waits for a leader. */
    const char *cluster_id;
    struct kl_slice cluster_secrets[2];
    int64_t leader_timeout_ms;
    struct kl_slice root_token; /* local root bearer secret; empty: none. Accepted from loopback only. */
};
/* Binds and listens; connections are served once the loops run. ret_port: the real one. */
enum kl_rc kl_net_start(const struct kl_net_options *o, struct kl_net **ret, int *ret_port, struct kl_err *err);
void kl_net_set_root_token(struct kl_net *n, struct kl_slice token); /* before the loops run */
bool kl_net_has_ui(const struct kl_net *n);                          /* there is something at /ui */
void kl_net_run(struct kl_net *n); /* returns when the loops have ended: after kl_net_finish */
/* When other servers of the cluster go on, asks the clients that know them to go there, and waits until they have, for
 * some seconds at most. Before kl_net_stop, and on the same thread. */
void kl_net_move(struct kl_net *n);
/* Appends the numbers of copies of the listening sockets, which outlive an exec. Before kl_net_stop. */
void kl_net_keep_listeners(struct kl_net *n, struct kl_buf *out);
/* Stops listening and accepting requests, closes WebSockets with 1001, waits until the engine
 * has answered every request that it has. Any thread but a loop's. */
void kl_net_stop(struct kl_net *n);
/* Ends the loops once no request is under way or timeout_ms has passed. Any thread. */
void kl_net_finish(struct kl_net *n, int64_t timeout_ms);
void kl_net_free(struct kl_net *n);
#define KL_NET_CLASSES 5 /* of HTTP status: 1xx to 5xx */
struct kl_net_stats {
    uint64_t connections, websockets;           /* open; a WebSocket is a connection too */
    uint64_t connections_peak, websockets_peak; /* the most at a time since the start */
    uint64_t accepted, refused;                 /* connections; refused: for want of room */
    uint64_t requests, in_progress, overloads;
    uint64_t forwarded, forward_failures; /* requests that the leader has answered; has not */
    uint64_t moved;                       /* times that a client was asked to go to another server */
    uint64_t postgres;                    /* open connections of that protocol; they are connections too */
    uint64_t pg_statements, pg_errors, pg_refused, pg_refused_cancels; /* refused: logins */
    uint64_t responses[KL_NET_CLASSES];
    uint64_t errors[KL_E_COUNT_];        /* answered over HTTP */
    struct kl_histogram_sum duration_ns; /* of requests that were answered, but for waits for messages */
};
void kl_net_stats(struct kl_net *n, struct kl_net_stats *ret);
/* "2026-01-31 12:00:00"; of the calling thread until its next call. */
const char *kl_net_build_date(void);

#endif

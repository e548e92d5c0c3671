/* Server for HTTP, WebSocket and the PostgreSQL protocol.
 *
 * One struct kl_net serves all event loops. Each loop has its own listener (SO_REUSEPORT), connections and
 * authentication cache. The rate limiters are shared. */
#ifndef KL_NET_CORE_NET_H
#define KL_NET_CORE_NET_H

#include "live/live.h"

struct kl_net;
struct kl_oidc;
struct kl_net_cors {
    const char *const *origins; /* allowed origins; an empty list allows any origin */
    size_t n_origins;
    bool any_origin, credentials;
    const char *methods, *headers, *expose; /* comma-separated lists */
    uint32_t max_age_s;
};
struct kl_net_postgres {
    bool enabled;
    bool require_tls; /* require TLS from clients on other machines */
    uint32_t auth_timeout_s;
    uint32_t max_connections_per_user; /* 0 means no limit */
    int64_t statement_timeout_ms;      /* like max_params and max_sql_bytes, a copy of the engine's limit */
    size_t max_params, max_sql_bytes;
    struct kl_temp_space *temp_space; /* for large results; must outlive the server */
};
/* The settings of the API for Supabase's clients (net/supabase/). */
struct kl_net_supabase {
    bool enabled, public_access, public_channels, user_sql, self_deletion;
    const char *url;                             /* an origin, or empty */
    struct kl_slice publishable_key, secret_key; /* the secret key may be empty */
    const char *const *schemas, *const *redirect_urls;
    size_t n_schemas, n_redirect_urls;
    int64_t max_rows;
};
struct kl_net_options {
    struct kl_engine *engine;
    struct kl_live *live;
    struct kl_tokens *tokens;
    struct kl_oidc *oidc; /* identity providers, or NULL */
    bool auto_provision;  /* create an account for each new user that an identity provider authenticates */
    struct kl_kv *store;
    struct kl_budget *budget;       /* budget for the memory that the server holds on behalf of users */
    const char *tls_cert, *tls_key; /* file paths; empty if clients cannot use TLS */
    bool require_tls;               /* require TLS from clients on other machines, in every protocol */
    /* Listening sockets inherited across an exec, as written by kl_net_keep_listeners; may be NULL. */
    const char *listeners;
    unsigned loops;
    int backlog;
    uint32_t max_connections;
    uint32_t keepalive_s;
    uint32_t write_timeout_s; /* disconnect a client that reads none of a large response for this long; 0 means never */
    size_t max_body_bytes;    /* larger request bodies are rejected with 413 BODY_TOO_LARGE */
    size_t max_result_bytes;
    /* Rate limits; 0 means no limit. */
    uint32_t max_requests_per_ip_per_sec, max_auth_per_ip_per_sec, max_queries_per_sec, max_backend_queries_per_sec;
    uint32_t max_signups_per_ip_per_hour; /* 0 means no limit */
    uint32_t ws_messages_per_sec;
    size_t ws_max_message_bytes;
    uint32_t ws_auth_timeout_s, ws_client_timeout_s, ws_heartbeat_s;
    bool strict_ws_origin, cookie_secure, allow_local_setup, allow_remote_setup, connection_protection;
    const char *const *trusted_proxies; /* addresses or CIDR ranges of the trusted proxies */
    size_t n_trusted_proxies;
    struct kl_net_cors cors;
    struct kl_net_postgres postgres;
    struct kl_net_supabase supabase;
    const char *public_origin; /* URL under which clients reach the server, or NULL */
    bool ui;                   /* serve the Admin UI */
    const char *ui_path;       /* directory with the UI files, or NULL to use those embedded in the binary */
    bool metrics_public;       /* serve /metrics to all clients, not only to local ones and to roles above user */
    /* The command with which the host of the server's container runs kalam in it, or NULL outside a container. */
    const char *container_command;
    /* Cluster settings: the cluster's name, its current and previous shared secret, and how long a request waits for a
     * leader. */
    const char *cluster_id;
    struct kl_slice cluster_secrets[2];
    int64_t leader_timeout_ms;
};
/* Creates the server. Connections are served once kl_net_run is called. The caller frees *ret with kl_net_free. */
enum kl_rc kl_net_start(const struct kl_net_options *o, struct kl_net **ret, struct kl_err *err);
/* Starts listening. Port 0 selects a free port, and *ret_port receives the port that was bound. `host` must outlive
 * the server. May be called from any thread before kl_net_stop, until it has succeeded once. */
enum kl_rc kl_net_listen(struct kl_net *n, const char *host, int port, int *ret_port, struct kl_err *err);
/* Opens a connection from this process, and stores the client's nonblocking socket in *ret_fd. The caller closes it.
 * The connection counts as local, and its queries have no rate limit. Any thread may call this before kl_net_stop. */
enum kl_rc kl_net_connect(struct kl_net *n, int *ret_fd, struct kl_err *err);
/* Sets the bearer token for root, which is copied and is accepted only over loopback. Call it at most once. */
void kl_net_set_root_token(struct kl_net *n, struct kl_slice token);
bool kl_net_has_ui(const struct kl_net *n); /* Returns true if the Admin UI is enabled and has files to serve at /ui. */
/* Starts the event loops and blocks until they have ended, which happens after kl_net_finish. */
void kl_net_run(struct kl_net *n);
/* If other nodes of the cluster are reachable, asks the clients that know them to move there, and waits a limited time
 * for the clients to leave. Call it before kl_net_stop, on the same thread. */
void kl_net_move(struct kl_net *n);
/* Duplicates the listening sockets so that they survive an exec, and appends the descriptor numbers to `out`. Call it
 * before kl_net_stop. */
void kl_net_keep_listeners(struct kl_net *n, struct kl_buf *out);
/* Stops listening and accepting requests, closes WebSockets with code 1001, and waits until all requests in progress
 * have completed. May be called from any thread except an event loop. */
void kl_net_stop(struct kl_net *n);
/* Makes the event loops end once all connections have closed or timeout_ms has passed. Does not block, and may be
 * called from any thread. */
void kl_net_finish(struct kl_net *n, int64_t timeout_ms);
/* Frees the server. The event loops must not be running. Accepts NULL. */
void kl_net_free(struct kl_net *n);
#define KL_NET_CLASSES 5 /* number of HTTP status classes, 1xx to 5xx */
struct kl_net_stats {
    uint64_t connections, websockets;           /* currently open; `connections` includes WebSockets */
    uint64_t connections_peak, websockets_peak; /* highest values since the server started */
    uint64_t accepted, refused;                 /* connections accepted, and connections rejected because of a limit */
    uint64_t requests, in_progress, overloads;
    /* forwarded requests that got a response from the leader, and those that did not */
    uint64_t forwarded, forward_failures;
    uint64_t group_forwarded, group_forward_failures; /* the same for requests to other Raft groups */
    uint64_t piped;                                   /* open connections that are relayed to another Raft group */
    uint64_t moved;    /* number of times that a client was asked to move to another server */
    uint64_t postgres; /* open PostgreSQL connections; also included in `connections` */
    uint64_t pg_statements, pg_errors, pg_refused, pg_refused_cancels; /* pg_refused counts rejected logins */
    uint64_t responses[KL_NET_CLASSES];
    uint64_t errors[KL_E_COUNT_];        /* HTTP error responses by result code */
    struct kl_histogram_sum duration_ns; /* durations of completed requests, except those that waited for new data */
};
/* Stores the server's counters, summed over all event loops, in *ret. May be called from any thread. */
void kl_net_stats(struct kl_net *n, struct kl_net_stats *ret);
/* Returns the build date in the form "2026-01-31 12:00:00". The string is thread-local and valid until the thread's
 * next call. */
const char *kl_net_build_date(void);

#endif

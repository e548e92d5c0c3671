/* The server object, which main() starts and stops. It owns all components, and is the only module that depends on all
 * of them. */
#ifndef KL_SERVER_SERVER_H
#define KL_SERVER_SERVER_H

#include "net/core/net.h"
#include "server/config.h"

#include <pthread.h>

enum kl_server_mode {
    KL_SERVER_PROGRAM,  /* listens at the configured address */
    KL_SERVER_EMBEDDED, /* listens only after kl_server_listen */
    KL_SERVER_CHILD,    /* serves a created database, and receives its connections from the parent (child.h) */
};

struct kl_server {
    enum kl_server_mode mode;
    const struct kl_config *config; /* borrowed from the caller of kl_server_start */
    int lock_fd;                    /* descriptor that holds the data directory's lock, or -1 */
    char *temp_dir, *spill_dir, *staging_dir, *storage_dir, *cache_dir, *exports_dir;
    struct kl_master_key *master_key; /* NULL if encryption is disabled, like user_keys */
    struct kl_user_keys *user_keys;
    struct kl_kv *store;
    bool is_store_corrupt; /* the reason why `store` could not be opened */
    struct kl_catalog *catalog;
    struct kl_tokens *tokens;
    struct kl_oidc *oidc; /* NULL if no identity provider is enabled */
    struct kl_snowflake ids;
    struct kl_memory_trimmer *trimmer;
    struct kl_budget *budget;
    struct kl_temp_space *temp_space;
    struct kl_live *live;
    struct kl_engine *engine;
    struct kl_net *net;
    struct kl_databases *databases; /* NULL unless the server is a standalone KL_SERVER_PROGRAM */
    char *cors_methods, *cors_headers, *cors_expose;
    char *container_command; /* see struct kl_net_options */
    const char *_Atomic host;
    _Atomic int port;    /* 0 until the server listens */
    bool has_root_token; /* true if the local root token file exists and must be removed on exit */
    int64_t started_us;
    /* most recent CPU usage sample; protected by cpu_lock */
    pthread_mutex_t cpu_lock;
    int64_t cpu_at_us, cpu_used_us;
    double cpu_percent;
    /* most recently reloaded configuration; protected by reload_lock */
    pthread_mutex_t reload_lock;
    bool is_reloaded;
    struct kl_config reloaded;
};

/* Opens the log and starts all components. Connections are not served until kl_server_run. Blocks. On failure, releases
 * everything that it acquired. */
enum kl_rc kl_server_start(
    struct kl_server *s, const struct kl_config *config, enum kl_server_mode mode, struct kl_err *err);
/* Opens the listening sockets and writes the local root token. `host` must outlive the server. May be called from any
 * thread before kl_server_stop, if the server is not listening yet. */
enum kl_rc kl_server_listen(struct kl_server *s, const char *host, int port, struct kl_err *err);
/* Serves connections, and blocks the calling thread until kl_server_stop has completed the shutdown. */
void kl_server_run(struct kl_server *s);
/* Finishes the accepted requests, sends their responses, and makes kl_server_run return. Call it only once, and not on
 * an event loop. */
void kl_server_stop(struct kl_server *s);
void kl_server_free(struct kl_server *s); /* Frees all components, even if the server was only partly started. */

/* ---- cluster.c ---- */
/* Returns true if the server is configured as a cluster node, which means that cluster.peers is not empty. */
bool kl_server_is_clustered(const struct kl_config *c);
/* Validates cluster.peers and the settings that a cluster requires. Succeeds for a standalone server. */
enum kl_rc kl_server_check_peers(const struct kl_config *c, struct kl_err *err);
/* Replaces a wildcard host in a cluster node's own URL with the host at which the other nodes reach it. */
void kl_server_replace_wildcard(const struct kl_config *c, char *url, size_t size);
/* Prepares the data directory before the store is opened. Installs a pending snapshot, removes files left by a previous
 * store, or recovers the write-ahead log of a standalone store that is about to become part of a cluster. */
enum kl_rc kl_server_prepare_store(const struct kl_config *c, const struct kl_kv_options *o, struct kl_err *err);
/* Fails if the store belongs to a cluster node but the server is configured as standalone. */
enum kl_rc kl_server_check_store(const struct kl_server *s, struct kl_err *err);
/* Joins the configured cluster. If the server has no engine, it joins only until it has received a snapshot that
 * replaces its corrupt store at the next start. */
enum kl_rc kl_server_join(struct kl_server *s, struct kl_err *err);
/* Returns true if the start has failed on a corrupt store that the cluster may be able to replace. */
bool kl_server_may_repair(const struct kl_server *s);
/* Makes this server the only node of its cluster, for kl_server_recover. The caller must hold the data directory's
 * lock. */
enum kl_rc kl_server_recover_cluster(const struct kl_server *s, struct kl_err *err);
/* Checks the configuration, the data directory and the address for kl_server_rebuild. */
enum kl_rc kl_server_check_rebuild(const struct kl_config *c, const char *contact, struct kl_err *err);
/* Transfers leadership to another node if this node is the leader. Call it before the port is closed, because the other
 * nodes forward their writes to the leader through that port. */
void kl_server_transfer_leadership(struct kl_server *s);
/* Writes the URL at which clients and other nodes reach this server to `out`. */
void kl_server_address(const struct kl_server *s, char *out, size_t size);

/* ---- restart.c ---- */
/* Takes over the listening sockets from before a kl_server_exec, if any. Call it at startup, before any thread is
 * created. */
void kl_server_inherit(const char *program);
/* Returns the list of inherited listening sockets, or NULL if the process was not restarted by kl_server_exec. */
const char *kl_server_inherited(void);
/* Restarts the server by replacing the process image, and passes on `listeners`, the list from kl_net_keep_listeners.
 * Call it after kl_server_free. Returns only on failure. */
enum kl_rc kl_server_exec(char *const *argv, const char *listeners, struct kl_err *err);

/* Sends a state such as "READY=1" or "STOPPING=1" to the service manager, if one started the process. Thread-safe. */
void kl_server_notify(const char *state);

/* Returns the callbacks through which system tables get information from outside the engine. Their context is `s`. */
struct kl_server_info kl_server_info_callbacks(struct kl_server *s);

/* Opens or reopens the log file, and applies the configured log level and format. */
enum kl_rc kl_server_open_log(const struct kl_config *c, struct kl_err *err);
/* Reloads the configuration and reopens the log. Only the log's level, format and destinations take effect. Always call
 * it from the same thread. */
void kl_server_reload(struct kl_server *s, const struct kl_config_source *source);
/* Appends the value of `key` that is currently in effect to `out`. Thread-safe. */
void kl_server_show_setting(struct kl_server *s, const struct kl_config_key *key, struct kl_buf *out);
/* Returns the path of the current log file, or NULL if there is none. The caller frees it. Thread-safe. */
char *kl_server_log_path(struct kl_server *s);

/* Checks the entire data directory for consistency, and prints each problem (--check). Returns KL_E_CORRUPT if there is
 * any. */
enum kl_rc kl_server_check(const struct kl_config *config, struct kl_err *err);
/* Lets a standalone server start, with a new history, although its newest write-ahead log has lost its end
 * (--accept-log-loss). Changes no data if nothing is lost. */
enum kl_rc kl_server_accept_log_loss(const struct kl_config *config, struct kl_err *err);
/* Makes this server the only node of its cluster, and prints which writes may be lost (--cluster-recover). */
enum kl_rc kl_server_recover(const struct kl_config *config, struct kl_err *err);
/* Prepares an empty data directory, so that its server rebuilds group 0 from the other groups. `contact` is the RPC
 * address of one of their servers (--cluster-recover --from). */
enum kl_rc kl_server_rebuild(const struct kl_config *config, const char *contact, struct kl_err *err);
/* Reads a backup and prints a summary of its contents (--verify-backup). Returns KL_OK if it can be restored. */
enum kl_rc kl_server_verify_backup(const char *path, struct kl_err *err);
/* Runs --verify-backup or --unseal with the keys of --keyring, which the configured master key must unwrap. */
enum kl_rc kl_server_use_keyring(const struct kl_config *config, const struct kl_config_args *args, struct kl_err *err);

#endif

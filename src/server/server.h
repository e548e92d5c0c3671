/* The whole server as one object: what main() starts and stops. The only place that knows every
 * folder. */
#ifndef KL_SERVER_SERVER_H
#define KL_SERVER_SERVER_H

#include "net/net.h"
#include "server/config.h"

#include <pthread.h>

struct kl_server {
    const struct kl_config *config; /* borrowed */
    int lock_fd;                    /* of the data directory, -1: none */
    char *temp_dir, *staging_dir, *storage_dir, *cache_dir, *exports_dir;
    struct kl_store *store;
    struct kl_catalog *catalog;
    struct kl_tokens *tokens;
    struct kl_oidc *oidc; /* NULL: no identity provider is trusted */
    struct kl_snowflake ids;
    struct kl_memory_trimmer *trimmer;
    struct kl_budget *budget;
    struct kl_live *live;
    struct kl_engine *engine;
    struct kl_net *net;
    char *cors_methods, *cors_headers, *cors_expose;
    int port;
    bool root_token; /* the file stands */
    int64_t started_us;
    /* processor time of late; guarded by cpu_lock */
    pthread_mutex_t cpu_lock;
    int64_t cpu_at_us, cpu_used_us;
    double cpu_percent;
    /* the configuration as last read again; guarded by reload_lock */
    pthread_mutex_t reload_lock;
    bool is_reloaded;
    struct kl_config reloaded;
};

/* Everything up to the listening sockets and the root token; connections are served by
 * kl_server_run. On failure nothing is left behind. Blocking. */
enum kl_rc kl_server_start(struct kl_server *s, const struct kl_config *config, struct kl_err *err);
/* Serves on the calling thread until kl_server_stop. */
void kl_server_run(struct kl_server *s);
/* Finishes what was accepted, answers it, ends kl_server_run. Once, from a thread that is not a
 * loop's. */
void kl_server_stop(struct kl_server *s);
void kl_server_free(struct kl_server *s); /* accepts a half-started one */

/* ---- cluster.c ---- */
bool kl_server_is_clustered(const struct kl_config *c);
enum kl_rc kl_server_check_peers(const struct kl_config *c, struct kl_err *err);
/* Before the store is opened: a checkpoint that waits takes its place; a single server's store is put in order. */
enum kl_rc kl_server_prepare_store(const struct kl_config *c, const struct kl_store_options *o, struct kl_err *err);
/* Whether the store fits to what is configured: a cluster's or a single server's. */
enum kl_rc kl_server_check_store(const struct kl_server *s, struct kl_err *err);
enum kl_rc kl_server_join(struct kl_server *s, struct kl_err *err);
/* kl_server_recover, once the data directory is locked. */
enum kl_rc kl_server_recover_cluster(const struct kl_config *c, struct kl_err *err);
/* Before the port is closed: the other servers pass their writes on to the leader. */
void kl_server_hand_over(struct kl_server *s);
/* Under which others find this server. */
void kl_server_address(const struct kl_server *s, char *out, size_t size);

/* ---- restart.c ---- */
void kl_server_inherit(const char *program); /* first of all: takes what the process before has left */
const char *kl_server_inherited(void);       /* its listening sockets; NULL: this is the first start */
/* After kl_server_free. listeners: of kl_net_keep_listeners. Returns only when it fails. */
enum kl_rc kl_server_exec(char *const *argv, const char *listeners, struct kl_err *err);

/* "READY=1", "STOPPING=1": to the service manager that started the process, if one did. Any thread. */
void kl_server_notify(const char *state);

/* What system.* shows beyond what the engine knows; ctx is the server. */
struct kl_engine_facts kl_server_facts(struct kl_server *s);

/* Opens the log file, anew when there is one, and sets level and format. */
enum kl_rc kl_server_open_log(const struct kl_config *c, struct kl_err *err);
/* Reopens the log and reads the configuration again: what the log is made from takes effect. From one thread only. */
void kl_server_reload(struct kl_server *s, const struct kl_config_source *source);
/* The value that holds now. Any thread, and so the next. */
void kl_server_show_setting(struct kl_server *s, const struct kl_config_key *key, struct kl_buf *out);
char *kl_server_log_path(struct kl_server *s); /* the caller frees it; NULL: no file */

/* Looks at everything in the data directory and prints what does not fit together. KL_E_CORRUPT when something does
 * not. */
enum kl_rc kl_server_check(const struct kl_config *config, struct kl_err *err);
/* Makes this server the only one of its cluster, and prints what may be lost. */
enum kl_rc kl_server_recover(const struct kl_config *config, struct kl_err *err);
/* Reads a backup and prints what is in it. KL_OK: it can be restored. */
enum kl_rc kl_server_verify_backup(const char *path, struct kl_err *err);

#endif

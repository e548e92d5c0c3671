/* The base layer of the engine: its options, the listener that is notified of changes, and functions that post work to
 * a shard's writer thread or to the query pool. */
#ifndef KL_STORAGE_WRITER_SHARD_H
#define KL_STORAGE_WRITER_SHARD_H

#include "auth/auth.h"
#include "file_column/file_column.h"
#include "os/os.h"
#include "sql/plan/executor.h"
#include "storage/cache/cache.h"

struct kl_engine;
struct kl_engine_loop;

/* ---- listener and options ---- */
/* Describes rows of a partition that were archived. No rows with a _seq up to last_seq remain in the hot store. */
struct kl_flushed {
    struct kl_table *table;
    struct kl_slice user; /* partition owner; empty for SHARED */
    uint64_t rows;
    int64_t last_seq;
};
struct kl_shard_call;
/* Callbacks that report changes. Unless noted, they run on the writer thread of the affected shard, after the commit
 * and in commit order. They must not block. */
struct kl_engine_listener {
    void *ctx;
    /* May run on the thread of the writer's matching stage (matcher.h), concurrently with the next two callbacks. */
    void (*committed)(void *ctx, unsigned writer, const struct kl_change *changes, size_t n);
    /* Called before the commit. Returns whether the partition has subscribers. If it returns false, changes up to that
     * commit may lack old_row. A NULL callback counts as true. */
    bool (*listens)(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user);
    /* Called before a commit of very many rows. Returns whether each row must be reported individually. If it returns
     * false, the partition gets a single summary change (KL_CHANGE_MANY). A NULL callback counts as true. */
    bool (*wants_each)(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user);
    /* Called when a table is dropped (table is NULL) or gets a new version. Rows with a _seq above `seq` use the new
     * version. Runs on every writer thread after the catalog has published the change, and before any later change to
     * the table is reported. */
    void (*table_changed)(void *ctx, unsigned writer, uint32_t table_id, struct kl_table *table, int64_t seq);
    /* live_rows passes each row of system.live to visit. live_kill implements KILL LIVE QUERY and returns
     * KL_E_NOT_FOUND for an unknown id. Any thread. */
    enum kl_rc (*live_rows)(
        void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_val *vals), void *vctx, struct kl_err *err);
    enum kl_rc (*live_kill)(void *ctx, struct kl_slice live_id, struct kl_err *err);
    /* Called when a user is dropped or gets another role, so that the user's subscriptions can be closed. Any
     * thread. */
    void (*user_changed)(void *ctx, struct kl_slice user);
    /* Called on a job thread after archived rows have been committed. The data in *f is valid only during the call. */
    void (*flushed)(void *ctx, const struct kl_flushed *f);
};

/* One line of the server log. Fields are empty if unknown. */
struct kl_log_line {
    struct kl_slice timestamp, level, thread, target, message;
};
/* Information about this node, for system.cluster. */
struct kl_engine_node {
    char api_addr[320];
    char hostname[256], os[66], arch[66], uptime[64];
    int64_t uptime_s, started_us;
    uint64_t memory_bytes, total_memory_bytes; /* memory used by the process, and total memory of the machine */
    uint64_t websockets;
    double cpu_percent;
};

struct kl_setting {
    const char *name, *value, *default_value, *description, *category;
    const char *variable; /* name of the environment variable, or "" if there is none */
};

/* Server information for system.stats, system.settings, system.server_logs and system.cluster. Each callback may be
 * NULL and may be called on any thread. */
struct kl_server_info {
    void *ctx;
    uint32_t node_id;
    const char *cluster_id; /* id of the cluster, or NULL on a standalone server */
    /* Visits the lines of the log file, oldest first. The strings are valid only during each call to visit. */
    enum kl_rc (*logs)(
        void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_log_line *line), void *vctx, struct kl_err *err);
    void (*node)(void *ctx, struct kl_engine_node *ret);
    enum kl_rc (*settings)(void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_setting *s), void *vctx);
    enum kl_rc (*stats)(void *ctx, enum kl_rc (*visit)(void *vctx, const char *name, const char *value), void *vctx);
    /* Returns latency histograms since startup: one for requests, and one for live query events, measured from the
     * commit to the socket. */
    void (*durations)(void *ctx, struct kl_histogram_sum *ret_requests, struct kl_histogram_sum *ret_events);
};

enum kl_log_requests { KL_LOG_REQUESTS_NONE, KL_LOG_REQUESTS_FAILED, KL_LOG_REQUESTS_ALL };

struct kl_signup_options {
    bool allow_signup, allow_anonymous;
    bool confirm_email;          /* a sign-up takes effect only after its email address is confirmed */
    uint32_t mail_token_minutes; /* lifetime of tokens sent by email */
    const char *smtp_url, *smtp_user, *smtp_password, *smtp_ca_file, *mail_from, *app_url; /* the [mail] settings */
    const char *const *placements; /* the tags that a sign-up may request */
    size_t n_placements;
};
/* Default storage quotas for accounts with the role "user" (storage/quota/). */
struct kl_quota_options {
    uint64_t user_bytes;   /* quota for accounts that were not created by sign-up; 0 means no limit */
    uint64_t signup_bytes; /* quota for accounts created by sign-up; 0 means no limit */
    /* Quota for anonymous accounts; signup_bytes applies instead if it is lower, or if this value is 0. */
    uint64_t anonymous_bytes;
};
/* Limits and defaults for durable streams (modules/durable/). */
struct kl_durable_options {
    uint64_t max_append_bytes, max_stream_bytes, max_user_bytes;
    uint32_t max_user_streams, max_user_readers;
    uint32_t default_ttl_s; /* lifetime of streams that do not specify one; 0 means unlimited */
    uint32_t long_poll_s;   /* how long a long poll waits for data before it returns an empty response */
};
/* The settings of a sharded cluster (cluster/sharding/). */
struct kl_sharding_options {
    uint16_t group;
    bool enable, auto_rebalance;
    uint64_t move_bytes_per_sec;
    int64_t max_isolation_ms;                                 /* 0 means no limit */
    const char *local_url, *local_credentials, *local_config; /* NULL or empty if not set */
};
/* Which SQL accounts with the role `user` may send (request/user_statements.h). */
struct kl_user_statement_options {
    enum kl_user_statements { KL_USER_STATEMENTS_ANY, KL_USER_STATEMENTS_LOG, KL_USER_STATEMENTS_LISTED } mode;
    const char *setting; /* the setting that has selected the mode, for error messages; must outlive the engine */
    int64_t wait_ms;     /* how long an unlisted request waits for an entry */
};
struct kl_engine_options {
    struct kl_kv *store;
    struct kl_catalog *catalog;
    struct kl_tokens *tokens;
    struct kl_snowflake *ids;
    struct kl_budget *budget;   /* the users' memory, to which background indexing is charged; may be NULL */
    bool sync;                  /* sync each commit to disk */
    bool follows;               /* start as a follower, which writes only the changes passed to kl_engine_follow */
    unsigned writers;           /* number of writer threads; 0 means one per four cores */
    unsigned query_threads;     /* number of query pool threads; 0 means one per core */
    unsigned job_threads;       /* maximum number of concurrent background jobs; 0 means 2 */
    unsigned job_retries;       /* number of retries for a job that fails with a transient error */
    int64_t job_retry_delay_ms; /* delay before a job's first retry; quadruples with each further retry */
    enum kl_executor executor;
    bool accelerates_untrusted; /* DuckDB may run the queries of all callers; see kl__allowed_executor */
    /* in tests, seed for choosing randomly among equivalent execution strategies (kl_eval_pick); 0 disables that */
    uint64_t random_path_seed;
    size_t query_memory_bytes; /* memory limit of each DuckDB instance */
    const char *data_dir;      /* data directory, in which backups are not allowed; NULL disables backups */
    const char *backups_dir;   /* base directory for relative backup paths; if NULL or empty, it is next to data_dir */
    const char *temp_dir;
    const char *storage_dir; /* directory of the storage named `local`, or NULL if that storage has no directory */
    /* cache directory for frequently read files of storages other than `local`; if NULL, those files cannot be read */
    const char *cache_dir;
    uint64_t cache_dir_bytes;     /* size limit of cache_dir */
    const char *exports_dir;      /* output directory of EXPORT USER DATA, or NULL if there is none */
    uint32_t export_days;         /* retention period of exports */
    uint32_t deletion_grace_days; /* delay between DROP USER and the erasure of the user's data; 0 means immediately */
    uint32_t idle_guest_days;     /* idle time after which an anonymous account is dropped; 0 means never */
    /* secret that encrypts storage credentials; NULL or empty disables remote storages */
    const char *credentials_secret;
    const struct kl_master_key *master_key; /* NULL if encryption is disabled, like user_keys */
    struct kl_user_keys *user_keys;
    const char *spill_dir;         /* directory to which DuckDB may spill although encryption is enabled, or NULL */
    const char *connectors_proxy;  /* proxy for webhook requests; NULL or empty if there is none */
    bool connectors_allow_private; /* webhooks may use the option `private` */
    bool connectors_loopback_only; /* connectors may contact only this machine */
    /* Timeouts for remote storages; 0 selects the default of the object storage layer (object_store/). */
    int64_t remote_connect_timeout_ms, remote_stall_timeout_ms;
    int64_t statement_timeout_ms;   /* time limit for one statement; 0 disables it */
    int64_t transaction_idle_ms;    /* idle time after which a transaction that spans several requests is rolled back */
    int64_t row_lock_idle_ms;       /* idle time after which such a transaction loses its row locks */
    int64_t snapshot_max_age_ms;    /* time for which such a transaction keeps its snapshot while it only reads */
    unsigned max_open_transactions; /* per-user limit on transactions that span several requests */
    /* time limit for write transactions, which delay their writer thread; 0 disables it */
    int64_t transaction_timeout_ms;
    int64_t slow_statement_ms;         /* statements that take at least this long are logged; 0 disables the log */
    enum kl_log_requests log_requests; /* which requests are logged */
    uint32_t topic_visibility_s;       /* default visibility timeout of new topics; 0 means 60 */
    size_t max_sql_bytes;
    uint32_t max_params;
    size_t max_param_bytes;
    uint64_t user_idempotency_bytes; /* limit on an untrusted account's stored responses; 0 disables it */
    struct kl_password_policy passwords;
    struct kl_signup_options signup;
    struct kl_quota_options quotas;
    struct kl_durable_options durable;
    struct kl_sharding_options sharding;
    struct kl_user_statement_options user_statements;
    /* Initial password of root, used only if root has none. If empty, no password is set. Must outlive the engine. */
    struct kl_slice root_password;
    struct kl_file_column_rules files; /* rules for uploaded files; their strings must outlive the engine */
    uint32_t stream_max_rows;          /* row limit of a STREAM partition whose table has no MAX_BUFFER */
    size_t stream_max_bytes;           /* memory limit for all STREAM partitions together */
    size_t row_cache_bytes;    /* total size of the event loops' caches of rows read by primary key; 0 disables them */
    size_t resident_bytes;     /* size of the cache of frequently scanned partitions; 0 disables it */
    size_t vector_index_bytes; /* memory for vector indexes; if 0, searches compute the distance to every row */
    size_t cold_cache_bytes;   /* size of the cache of archived rows; 0 disables it */
    size_t plan_cache_entries; /* plan cache capacity of each event loop and query thread; 0 means 1000 */
    /* interval between checks for tables that are due under their FLUSH_POLICY; 0 disables them */
    int64_t flush_check_ms;
    uint32_t flush_rows, flush_interval_s; /* flush thresholds for tables without a FLUSH_POLICY; 0 disables each */
    /* for the same tables, the smallest amount that is archived by age, and the number of newest rows that stay hot */
    uint32_t flush_min_bytes, flush_keep_rows, flush_keep_bytes;
    uint32_t deleted_retention_hours;   /* default retention period of deleted rows; 0 means 168 */
    struct kl_engine_listener listener; /* callbacks that are notified of changes; may be all zeros */
    /* callbacks that supply server information for system tables; may be all zeros */
    struct kl_server_info server_info;
};

/* ---- accessors and task submission ---- */
/* Returns the number of writer threads. */
unsigned kl_engine_writers(struct kl_engine *e);
/* Returns the index of the writer thread that owns the shard. */
unsigned kl_engine_writer_of(struct kl_engine *e, uint16_t shard);
/* Returns the engine's catalog. */
struct kl_catalog *kl_engine_catalog(struct kl_engine *e);
/* Returns the engine's hot store. */
struct kl_kv *kl_engine_store(struct kl_engine *e);
/* Returns the engine's generator of ids and _seq values. */
struct kl_snowflake *kl_engine_ids(struct kl_engine *e);
/* Returns a cursor (a _seq value) for a read that starts now on a table of the given type. No committed row has a
 * higher _seq, and every row committed later does. In a cluster, this also holds for rows written later by a node whose
 * clock is behind. */
int64_t kl_engine_cursor(struct kl_engine *e, enum kl_table_type type);
/* Returns the number of shards that hold user partitions. */
unsigned kl_engine_user_shards(struct kl_engine *e);
/* Returns the rules for uploaded files. */
const struct kl_file_column_rules *kl_engine_file_rules(const struct kl_engine *e);
/* Creates the engine's state for an event loop (plan cache and scratch memory). Call before the loop runs, and use the
 * result only on that loop. */
struct kl_engine_loop *kl_engine_loop_new(struct kl_engine *e, struct kl_loop *loop);
/* Frees an event loop's state. Accepts NULL. */
void kl_engine_loop_free(struct kl_engine_loop *l);
/* A callback that runs on a shard's writer thread between two batches. It sees all acknowledged writes and no
 * uncommitted ones. */
struct kl_shard_call {
    struct kl_task task; /* task that posts the call to the writer thread; set by the engine */
    uint16_t shard;
    void (*run)(struct kl_shard_call *c);
};
/* Posts the call to its shard's writer thread. *c must remain valid until it has run. Returns KL_E_OVERLOADED if the
 * mailbox is full, or KL_E_SHUTTING_DOWN. */
enum kl_rc kl_engine_call(struct kl_engine *e, struct kl_shard_call *c);
/* Posts the call like kl_engine_call, but is never rejected. Use it for cleanup. */
void kl_engine_call_always(struct kl_engine *e, struct kl_shard_call *c);
/* Posts a task to the query pool, which runs snapshot reads. Returns KL_E_OVERLOADED or KL_E_SHUTTING_DOWN if the task
 * is rejected. */
enum kl_rc kl_engine_pool_post(struct kl_engine *e, struct kl_task *t);
/* Posts a user's task to the query pool, where users take turns. The task is never rejected, so the caller must limit
 * how many it posts. */
void kl_engine_pool_post_for(struct kl_engine *e, struct kl_fair_task *t, struct kl_slice user);
/* Returns the number of tasks queued for a writer thread. Must not be called after kl_engine_stop has begun. */
size_t kl_engine_writer_queue(struct kl_engine *e, unsigned writer);

#endif

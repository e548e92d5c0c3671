/* The ground of the engine: what it is started with, whom it tells of changes, and how work reaches a shard's writer or
 * the query pool. */
#ifndef KL_ENGINE_SHARD_SHARD_H
#define KL_ENGINE_SHARD_SHARD_H

#include "auth/auth.h"
#include "engine/cache/cache.h"
#include "file/file.h"
#include "os/os.h"
#include "sql/sql.h"

struct kl_engine;
struct kl_engine_loop;

/* ---- whom it tells ---- */
/* Rows of a partition that moved from the hot store to a storage: up to last_seq none is left there. */
struct kl_flushed {
    struct kl_table *table;
    struct kl_slice user; /* partition owner; empty for SHARED */
    uint64_t rows;
    int64_t last_seq;
};
struct kl_shard_call;
/* All on the writer thread of the shard concerned, after the commit, in commit order. Must not block. */
struct kl_engine_listener {
    void *ctx;
    void (*committed)(void *ctx, unsigned writer, const struct kl_change *changes, size_t n);
    /* Before the commit: whether anybody wants to know of changes of this partition. If not, those up to the commit may
     * come without old_row. NULL: always. */
    bool (*listens)(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user);
    /* The same before a commit of very many rows: whether each has to be told. If not, there is one KL_CHANGE_MANY for
     * the partition. NULL: always. */
    bool (*wants_each)(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user);
    /* A table was dropped (table NULL) or has a new version, since `seq`: rows with a higher _seq are of the new one.
     * Called on every writer after the catalog published it, before any later change of it. */
    void (*table_changed)(void *ctx, unsigned writer, uint32_t table_id, struct kl_table *table, int64_t seq);
    /* any thread: rows of system.live into visit; KILL LIVE QUERY (KL_E_NOT_FOUND) */
    enum kl_rc (*live_rows)(
        void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_val *vals), void *vctx, struct kl_err *err);
    enum kl_rc (*live_kill)(void *ctx, struct kl_slice live_id, struct kl_err *err);
    /* any thread: a user was dropped or changed role; end what it holds */
    void (*user_changed)(void *ctx, struct kl_slice user);
    /* a thread of jobs, after the commit; what it names is borrowed for the call */
    void (*flushed)(void *ctx, const struct kl_flushed *f);
};

/* One line of the server's log; empty: not known. */
struct kl_log_line {
    struct kl_slice timestamp, level, thread, target, message;
};
/* This node, for system.cluster. */
struct kl_engine_node {
    char api_addr[320];
    char hostname[256], os[66], arch[66], uptime[64];
    int64_t uptime_s, started_us;
    uint64_t memory_bytes, total_memory_bytes; /* of the process, of the machine */
    uint64_t websockets;
    double cpu_percent;
};

struct kl_setting {
    const char *name, *value, *default_value, *description, *category;
    const char *variable; /* of the environment; "": none */
};

/* Facts of the server that system.stats, system.settings, system.server_logs and system.cluster show. Each may be NULL.
 * Any thread. */
struct kl_engine_facts {
    void *ctx;
    uint32_t node_id;
    const char *cluster_id; /* NULL: it is in none */
    /* lines of the log file, oldest first; texts are borrowed for the call */
    enum kl_rc (*logs)(
        void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_log_line *line), void *vctx, struct kl_err *err);
    void (*node)(void *ctx, struct kl_engine_node *ret);
    enum kl_rc (*settings)(void *ctx, enum kl_rc (*visit)(void *vctx, const struct kl_setting *s), void *vctx);
    enum kl_rc (*stats)(void *ctx, enum kl_rc (*visit)(void *vctx, const char *name, const char *value), void *vctx);
    /* since the start: of requests, and of events of live queries from the commit to the socket */
    void (*durations)(void *ctx, struct kl_histogram_sum *ret_requests, struct kl_histogram_sum *ret_events);
};

enum kl_log_requests { KL_LOG_REQUESTS_NONE, KL_LOG_REQUESTS_FAILED, KL_LOG_REQUESTS_ALL };

struct kl_signup_options {
    bool allow_signup, allow_anonymous;
    bool confirm_email;          /* a sign-up counts once its mail is answered */
    uint32_t mail_token_minutes; /* how long the token of a mail is good */
};
/* Default storage quotas of the role user (engine/quota/). */
struct kl_quota_options {
    uint64_t user_bytes;      /* of accounts that did not sign up; 0: no limit */
    uint64_t signup_bytes;    /* 0: no limit */
    uint64_t anonymous_bytes; /* applies if it is lower than signup_bytes; 0: the same */
};
/* Durable streams (engine/durable/). */
struct kl_durable_options {
    uint64_t max_append_bytes, max_stream_bytes, max_user_bytes;
    uint32_t max_user_streams, max_user_readers;
    uint32_t default_ttl_s; /* of a stream that names no lifetime; 0: for ever */
    uint32_t long_poll_s;   /* until a reader hears that nothing has come */
};
struct kl_engine_options {
    struct kl_store *store;
    struct kl_catalog *catalog;
    struct kl_tokens *tokens;
    struct kl_snowflake *ids;
    bool sync;              /* durability: synced commits */
    bool follows;           /* it only writes what kl_engine_follow brings */
    unsigned writers;       /* 0: one for every four cores */
    unsigned query_threads; /* 0: one per core */
    unsigned job_threads;   /* background jobs that run at once; 0: 2 */
    unsigned job_retries;   /* of one that fails for a reason that may pass */
    int64_t job_pause_ms;   /* before the first retry; four times as long before each further one */
    enum kl_executor executor;
    uint64_t random_ways;      /* for tests: the seed of kl_eval_pick; 0: none */
    size_t query_memory_bytes; /* of one DuckDB instance */
    const char *data_dir;      /* which no backup is made in; NULL: there are no backups */
    const char *backups_dir;   /* where relative paths of backups begin; NULL or empty: beside data_dir */
    const char *temp_dir;
    const char *storage_dir; /* folder of the storage `local`; NULL: it has none */
    const char *cache_dir;   /* for files of other storages that are read again and again; NULL: those cannot be read */
    uint64_t cache_dir_bytes;       /* that it may hold */
    const char *exports_dir;        /* for EXPORT USER DATA; NULL: there is none */
    uint32_t export_days;           /* exports are kept that long */
    uint32_t deletion_grace_days;   /* after DROP USER, until everything goes; 0: at once */
    const char *credentials_secret; /* encrypts those of storages; NULL or empty: there can be no remote ones */
    int64_t remote_connect_timeout_ms, remote_stall_timeout_ms; /* of remote storages; 0: blob/'s defaults */
    int64_t statement_timeout_ms;                               /* 0: none */
    int64_t transaction_idle_ms;                   /* of one that outlives its request, until it is rolled back */
    unsigned max_open_transactions;                /* the same, of one user */
    int64_t transaction_timeout_ms;                /* of one that writes, since it holds up its writer; 0: none */
    int64_t slow_statement_ms;                     /* statements that took this long are logged; 0: none */
    enum kl_log_requests log_requests;             /* which requests are logged */
    uint32_t topic_visibility_s;                   /* of new topics that do not say; 0: 60 */
    bool dba_stats;                                /* samples of system.stats go into dba.stats */
    uint32_t dba_stats_days;                       /* and are kept that long; 0: for ever */
    uint64_t default_query_limit, max_query_limit; /* 0: off */
    size_t max_sql_bytes;
    uint32_t max_params;
    size_t max_param_bytes;
    struct kl_password_policy passwords;
    struct kl_signup_options signup;
    struct kl_quota_options quotas;
    struct kl_durable_options durable;
    struct kl_slice root_password; /* his first one, unless he has one; empty: he gets none. Outlives the engine */
    struct kl_file_rules files;    /* its texts outlive the engine */
    uint32_t stream_max_rows;      /* of one STREAM partition without MAX_BUFFER */
    size_t stream_max_bytes;       /* of all STREAM partitions */
    size_t row_cache_bytes;        /* rows read by primary key, all loops together; 0: none are kept */
    size_t resident_bytes;         /* rows of partitions that are scanned often; 0: none are kept */
    size_t vector_index_bytes;     /* vector indexes in memory; 0: all rows are measured */
    size_t cold_cache_bytes;       /* archived rows that were read; 0: none are kept */
    size_t plan_cache_entries;     /* of each loop and query thread; 0: 1000 */
    int64_t flush_check_ms;        /* between looks for tables that their FLUSH_POLICY says to flush; 0: none */
    uint32_t flush_rows, flush_interval_s; /* of tables without a FLUSH_POLICY; 0: does not matter */
    uint32_t deleted_retention_hours;      /* of tables that do not say; 0: 168 */
    struct kl_engine_listener listener;    /* may be zero */
    struct kl_engine_facts facts;          /* may be zero */
};

/* ---- what it consists of ---- */
unsigned kl_engine_writers(struct kl_engine *e);
unsigned kl_engine_writer_of(struct kl_engine *e, uint16_t shard);
struct kl_catalog *kl_engine_catalog(struct kl_engine *e);
struct kl_store *kl_engine_store(struct kl_engine *e);
struct kl_snowflake *kl_engine_ids(struct kl_engine *e);
/* For who reads rows of the table now: none that was committed has a higher _seq, and all that come later do. In a
 * cluster also those of another server, whose clock may be behind. */
int64_t kl_engine_cursor(struct kl_engine *e, enum kl_table_type type);
unsigned kl_engine_user_shards(struct kl_engine *e);
const struct kl_file_rules *kl_engine_file_rules(const struct kl_engine *e);
/* Per-loop state (plan cache, scratch); made before the loop runs, used only on it. */
struct kl_engine_loop *kl_engine_loop_new(struct kl_engine *e, struct kl_loop *loop);
void kl_engine_loop_free(struct kl_engine_loop *l);
/* A function on the shard's writer thread, between two batches: everything acknowledged before is visible, nothing
 * else. */
struct kl_shard_call {
    struct kl_task task; /* the engine's */
    uint16_t shard;
    void (*run)(struct kl_shard_call *c);
};
enum kl_rc kl_engine_call(struct kl_engine *e, struct kl_shard_call *c) KL_MUST_CHECK;
/* Same, never refused: for ending things. */
void kl_engine_call_always(struct kl_engine *e, struct kl_shard_call *c);
/* Same, but the batch under way is not committed first: frequent calls would cost a sync each. */
void kl_engine_call_in_batch(struct kl_engine *e, struct kl_shard_call *c);
/* The query pool, for snapshot reads. KL_E_OVERLOADED, KL_E_SHUTTING_DOWN. */
enum kl_rc kl_engine_pool_post(struct kl_engine *e, struct kl_task *t) KL_MUST_CHECK;
/* Same, for a user's work that its poster bounds itself: never refused. Users take turns. */
void kl_engine_pool_post_for(struct kl_engine *e, struct kl_turn *t, struct kl_slice user);
/* Commands that wait for a writer now. Not once kl_engine_stop has begun. */
size_t kl_engine_writer_queue(struct kl_engine *e, unsigned writer);

#endif

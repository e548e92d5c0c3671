/* Rows of system.* and information_schema.*, and the figures behind them. */
#ifndef KL_ENGINE_SYSTEM_SYSTEM_H
#define KL_ENGINE_SYSTEM_SYSTEM_H

#include "engine/scan/scan.h"

/* For stats: totals since start. */
struct kl_engine_stats {
    uint64_t statements, writes, batch_commands_max, plan_cache_size, stream_rows, stream_bytes;
    uint64_t slow_statements;
    uint64_t queries_given_up; /* by the native executor, to DuckDB */
    uint64_t plan_cache_hits, plan_cache_misses, row_cache_bytes, row_cache_hits, row_cache_misses; /* of the loops */
    uint64_t resident_partitions, resident_bytes, cold_cache_bytes, vector_bytes;
    uint64_t query_queue, background_queue;                       /* tasks that wait now */
    uint64_t topic_published, topic_consumed, topic_acknowledged; /* messages */
    uint64_t jobs_failed;                                         /* of those that system.jobs knows */
    uint64_t last_backup_s;     /* since 1970: when the last one that was completed began; 0: none is known */
    uint64_t failing_schedules; /* of backups: whose last run failed */
    struct kl_histogram_sum commit_ns, commit_commands; /* how long commits took, how many commands each made durable */
    struct kl_histogram_sum flush_ns;                   /* durations of the flush jobs that wrote a segment */
};
void kl_engine_stats(struct kl_engine *e, struct kl_engine_stats *ret);
/* Bytes of all messages, and for each consumer group how many it has not acknowledged. Reads the store. */
typedef void kl_visit_lag(void *ctx, struct kl_slice topic, struct kl_slice group, uint64_t lag);
uint64_t kl_engine_topic_lags(struct kl_engine *e, kl_visit_lag *visit, void *ctx);

/* Figures of the last hour (system_history.c). */
#define KL__HISTORY_MS 5000
struct kl__history *kl__history_new(void);
void kl__history_free(struct kl__history *h);
void kl__history_sample(struct kl_engine *e); /* keeps those of this moment; on the background thread */

/* Requests that were answered, for system.requests and the log (system_requests.c). */
struct kl_request_end {
    struct kl_slice id, user, address, path; /* user: empty when nobody has logged in, or tried to */
    struct kl_slice sql;                     /* as written; empty: it has none */
    struct kl_slice code, error;             /* empty: it succeeded */
    int status;                              /* of HTTP */
    int64_t took_ns;
    int64_t reported_ns; /* took_ns as the client may see it */
    int64_t ended_ns;    /* kl_clock_mono_ns */
};
/* On any thread. Texts are borrowed for the call. */
void kl_engine_request_ended(struct kl_engine *e, const struct kl_request_end *r);
struct kl__request_log *kl__request_log_new(void);
void kl__request_log_free(struct kl__request_log *l); /* accepts NULL */

/* Faults of the server that somebody has to mend (problems.c). */
enum kl_problem_kind {
    KL_PROBLEM_STORE_FAILED,
    KL_PROBLEM_DISK_FULL,
    KL_PROBLEM_DISK_LOW,
    KL_PROBLEM_STORAGE_AWAY,
    KL_PROBLEM_GROUP_UNREAD,
    KL_PROBLEM_GROUP_STUCK,
    KL_PROBLEM_GROUP_BEHIND,
    KL_PROBLEM_JOB_FAILED,
    KL_PROBLEM_JOB_WAITS,
    KL_PROBLEM_BACKUP_FAILED,
    KL_PROBLEM_BACKUP_LATE,
    KL_PROBLEM_NO_BACKUP,
    KL_PROBLEM_NO_MAJORITY,
    KL_PROBLEM_SERVER_AWAY, /* of the cluster */
    KL_PROBLEM_SERVER_FULL,
    KL_PROBLEM_CLOCK_WRONG,
    KL_PROBLEM_SETTINGS_DIFFER,
    KL_PROBLEM_CLIENTS_BEHIND,
    KL_PROBLEM_QUERY_BROKEN,
    KL_PROBLEM_KINDS
};
const char *kl_problem_name(enum kl_problem_kind k); /* "disk_full" */
bool kl_problem_is_critical(enum kl_problem_kind k);
struct kl_problem {
    enum kl_problem_kind kind;
    struct kl_slice subject;   /* a group, job, schedule, storage or server; may be empty */
    struct kl_slice message;   /* what is wrong */
    struct kl_slice sql, page; /* a statement that shows it; its page in the console: "jobs/FL-12" */
    int64_t since_us;          /* 0: not known */
};
typedef void kl_visit_problem(void *ctx, const struct kl_problem *p);
/* Texts are borrowed for the call. Reads the store. */
void kl_engine_problems(struct kl_engine *e, kl_visit_problem *visit, void *ctx);

/* How much there is (system_sizes.c). */
struct kl__survey *kl__survey_new(void);
void kl__survey_free(struct kl__survey *s); /* accepts NULL */
/* One partition of a USER or SHARED table: rows in the hot store are guessed where there are many. */
struct kl__partition_size {
    uint64_t hot_rows, cold_rows, hot_bytes, cold_bytes;
};
enum kl_rc kl__partition_measure(
    struct kl_engine *e, struct kl_table *t, struct kl_slice user, struct kl__partition_size *ret, struct kl_err *err);

/* Tells the other servers of this one: its memory, its disk. On the background thread. */
void kl__tell_cluster(struct kl_engine *e);

/* Snapshots for system.digests (digests.c). */
struct kl__digests *kl__digests_new(void);
void kl__digests_free(struct kl_engine *e);
void kl__digests_serve(struct kl_engine *e);                    /* once it has a cluster */
void kl__digests_sweep(struct kl_engine *e);                    /* now and then */
void kl__digest_mark(struct kl_engine *e, struct kl_slice key); /* on the writer, at the entry with this record */

/* The rows of scan->table. */
struct kl__system_reader {
    struct kl_engine *engine;
    struct kl_catalog *catalog; /* whose definitions they show */
    const struct kl_session *session;
    const struct kl__other_rows *others; /* see others.h; NULL: those of this server alone */
};
enum kl_rc kl__system_scan(
    const struct kl__system_reader *by, const struct kl_scan *scan, struct kl_source **ret, struct kl_err *err);

#endif

/* Connectors exchange messages with other systems. This header has their records and the interface of their
 * runtime; kind.h has the interface that each kind of peer implements.
 *
 * The records are in the meta column family and are not part of catalog snapshots. Any thread may read them, and the
 * metadata shard's writer thread writes them. */
#ifndef KL_MODULES_CONNECTORS_CONNECTOR_H
#define KL_MODULES_CONNECTORS_CONNECTOR_H

#include "topic_log/topic_log.h"

#define KL_CONNECTORS_MAX 1000
#define KL_CONNECTORS_THREADED_MAX 32 /* connectors other than webhooks, each of which has its own threads */
#define KL_CONNECTOR_OPTIONS_MAX 16
#define KL_CONNECTOR_TEXT_MAX 16384 /* maximum size of an address or of an option's value */
#define KL_CONNECTOR_ERROR_BYTES 640

/* ---- records (record.c) ---- */
enum kl_connector_state { /* the numeric values are stored on disk */
    KL_CONNECTOR_RUNNING,
    KL_CONNECTOR_PAUSED,
    KL_CONNECTOR_FAILED,
    KL_CONNECTOR_RETRYING /* used only in reports */
};
/* Returns the lowercase name of a state. */
const char *kl_connector_state_name(enum kl_connector_state state);

enum kl_connector_direction { /* the numeric values are stored on disk */
    KL_CONNECTOR_OUTGOING,
    KL_CONNECTOR_TO_TABLE,
    KL_CONNECTOR_TO_TOPIC
};
struct kl_connector_option {
    const char *name, *value;
    bool sealed; /* the value is encrypted */
};
/* The definition of a connector. Its strings are in an arena, and are not NULL unless noted. */
struct kl_connector {
    const char *name; /* "namespace.name" */
    const char *kind, *address;
    const char *topic; /* qualified name of the topic that an outgoing connector reads, or empty */
    uint32_t topic_id;
    bool owns_topic;  /* FROM TABLE created the topic */
    uint64_t id;      /* random; a restored connector gets a new one, because its offsets start over */
    uint64_t version; /* incremented by every change */
    int64_t created_us;
    enum kl_connector_state state;
    const char *error; /* reason why the connector stopped, or empty */
    struct kl_connector_option options[KL_CONNECTOR_OPTIONS_MAX];
    size_t n_options;
    enum kl_connector_direction direction;
    /* The following fields are NULL for an outgoing connector. */
    const char *target;        /* qualified name of the table or topic that the connector writes */
    const char *position;      /* in the kind's own format; it advances without a new version */
    const char *skip_position; /* position after the message that failed the connector, or empty */
};
/* The progress of a connector, which is committed together with its acknowledgments. */
struct kl_connector_status {
    uint64_t done, given_up, lost;
    uint64_t held;       /* undeliverable messages that the current run has set aside */
    int64_t lost_us;     /* time at which `lost` last increased */
    int64_t retrying_us; /* time since which deliveries are being retried, or 0 */
    uint64_t lag;        /* backlog of an incoming connector */
    int64_t position_ms; /* timestamp of the message at its position */
    int64_t error_us;    /* time at which `error` last occurred; 0 in data format 26 */
    char error[KL_CONNECTOR_ERROR_BYTES];
};

/* Reads a connector's status, which is zero if it has no valid record. */
enum kl_rc kl_connector__status_get(
    struct kl_kv *store, const char *name, struct kl_connector_status *ret, struct kl_err *err);
/* Returns the namespace in a qualified name. */
struct kl_slice kl_connector_namespace(struct kl_slice name);
/* Writes the name of the connector's consumer group to `buffer`, and returns it. */
struct kl_slice kl_connector_group(const struct kl_connector *c, char buffer[KL_GROUP_NAME_MAX + 1]);
/* Returns the stored value of an option, or `absent` if it is not set. */
const char *kl_connector_option(const struct kl_connector *c, const char *name, const char *absent);
/* Returns the topic that receives the connector's dead letters, borrowed from the snapshot, or NULL. */
struct kl_topic *kl_connector_dead_letter(const struct kl_connector *c, const struct kl_cat *cat);
/* Returns the table that the connector writes, borrowed from the snapshot, or NULL. */
const struct kl_table *kl_connector_target_table(const struct kl_connector *c, const struct kl_cat *cat);
/* Appends the connector's record. */
void kl_connector_encode(const struct kl_connector *c, struct kl_buf *out);
/* Decodes a record into the arena. Returns KL_E_CORRUPT if it is invalid. */
enum kl_rc kl_connector_decode(
    struct kl_slice name, struct kl_slice record, struct kl_arena *arena, struct kl_connector *ret, struct kl_err *err);
/* Reads a committed definition, or returns KL_E_NOT_FOUND. A corrupt record is returned as a failed connector whose
 * kind is empty, so that it can be listed and dropped. */
enum kl_rc kl_connector_get(
    struct kl_kv *store, struct kl_slice name, struct kl_arena *arena, struct kl_connector *ret, struct kl_err *err);
/* Adds the definition to the batch. */
void kl_connector_put(struct kl_batch *batch, const struct kl_connector *c);
/* Adds the deletion of the definition and of its status to the batch. */
void kl_connector_delete(struct kl_batch *batch, const struct kl_connector *c);
/* Adds the deletion of this Raft group's status of the connector to the batch. */
void kl_connector_delete_status(struct kl_batch *batch, const struct kl_connector *c);
typedef enum kl_rc kl_visit_connector(void *ctx, const struct kl_connector *c, struct kl_err *err);
/* Calls `visit` for each definition in name order, until it fails. The definition is valid during the call. `snap` may
 * be NULL. */
enum kl_rc kl_connectors_each(
    struct kl_kv *store, struct kl_snapshot *snap, kl_visit_connector *visit, void *ctx, struct kl_err *err);

/* ---- the runtime (runtime.c) ---- */
struct kl_connectors;
struct kl_connector_commit;
struct kl_connector_statement {
    struct kl_slice sql;
    const struct kl_val *params;
    size_t n_params;
};
/* Runs the transactions of one incoming connector. */
struct kl_connector_session_ops {
    struct kl_connector_session *(*open)(void *ctx); /* returns NULL if resources are exhausted */
    /* Runs n >= 0 statements as root, and applies the commit in the same transaction. Blocks. */
    enum kl_rc (*commit)(struct kl_connector_session *session, const struct kl_connector_statement *statements,
        size_t n, const struct kl_connector_commit *commit, struct kl_err *err);
    void (*close)(struct kl_connector_session *session);
};
/* The services that the engine provides. All pointers are borrowed. */
struct kl_connector_host {
    struct kl_kv *store;
    struct kl_catalog *catalog;
    struct kl_topic_log *topics;
    const char *credentials_secret, *proxy; /* either may be NULL or empty */
    bool allow_private, loopback_only;
    const struct kl_connector_session_ops *sessions;
    void *ctx;
    /* Returns a number that identifies this node's period of leadership, or 0 on a follower. */
    int64_t (*term)(void *ctx);
    /* Starts a commit without blocking. The host adds the commit's operations, calls kl_connector_commit_apply on the
     * metadata writer, and always calls kl_connector_commit_done. */
    void (*commit)(void *ctx, struct kl_connector_commit *commit);
    /* Returns true if this Raft group currently delivers the messages of a partition. Does not block. */
    bool (*delivers)(void *ctx, uint32_t partition);
    /* Set only in the Raft groups that cannot write definitions. Makes one blocking attempt to have group 0 store the
     * state and the error of an encoded definition. */
    void (*request_stop)(void *ctx, struct kl_slice name, struct kl_slice record);
};
/* Creates the runtime, without starting its thread. */
struct kl_connectors *kl_connectors_new(const struct kl_connector_host *host);
/* Has the runtime reload the definitions, and starts its thread if there are any. Call it after a catalog change and
 * after becoming the leader. Any thread. */
void kl_connectors_refresh(struct kl_connectors *all);
/* Has the connectors discard their copies of unsent messages. Call it after erasing users from topics. Any thread. */
void kl_connectors_discard_copies(struct kl_connectors *all);
/* Aborts the deliveries in progress, commits the finished ones, and joins the thread. Accepts NULL. */
void kl_connectors_stop(struct kl_connectors *all);
/* Frees a stopped runtime. Accepts NULL. */
void kl_connectors_free(struct kl_connectors *all);

/* The progress that a connector commits in one step. */
struct kl_connector_commit {
    const struct kl_connector *connector;
    struct kl_topic_op *ops; /* acknowledgments and dead letters */
    size_t n_ops, cap_ops;
    struct kl_arena texts; /* owns the strings of `ops` */
    struct kl_connector_status status;
    enum kl_connector_state state;        /* unless it is RUNNING, the connector stops because of status.error */
    const char *position, *skip_position; /* new values for an incoming connector, or NULL */
    bool lacks_group;      /* the host must create the consumer group in the shard partitions that do not have it */
    bool keeps_definition; /* `state` is not stored, because the host has request_stop */
};
/* Stores c->state and c->error, unless the connector has another version by now. Fails if it was dropped. */
enum kl_rc kl_connector_put_stopped(
    struct kl_batch *batch, const struct kl_connector *c, struct kl_arena *scratch, struct kl_err *err);
/* Adds the connector's status, state and position to the batch. Fails if the connector was dropped, or if an incoming
 * connector has another version or position than commit->connector. */
enum kl_rc kl_connector_commit_apply(
    const struct kl_connector_commit *commit, struct kl_batch *batch, struct kl_arena *scratch, struct kl_err *err);
/* Reports the outcome of a commit, which the caller must not use afterward. Any thread. */
void kl_connector_commit_done(struct kl_connector_commit *commit, enum kl_rc rc);

/* ---- CREATE and ALTER (options.c) ---- */
struct kl_connector_change {
    struct kl_connector connector;             /* the definition, which is modified in place */
    const struct kl_connector_option *options; /* the options of the statement */
    size_t n_options;
    bool is_new;
    struct kl_arena *arena;
    const char *generated_secret; /* output: a secret to return to the client once, or NULL */
};
/* Applies the options to the definition, validates the result and encrypts its secrets. Blocks, so call it in the query
 * pool. */
enum kl_rc kl_connector_configure(struct kl_connectors *all, struct kl_connector_change *change, struct kl_err *err);

/* ---- monitoring (report.c) ---- */
struct kl_connector_report {
    const struct kl_connector *connector;
    struct kl_slice source, target, options; /* `options` is a JSON object without secrets */
    enum kl_connector_state state;
    uint64_t lag, lag_seconds;
    struct kl_connector_status status;
    const char *error;   /* may be empty */
    bool needs_operator; /* the connector has stopped for a reason other than ALTER CONNECTOR .. PAUSE */
};
/* Calls `visit` with the state of each connector. Works on every node, and blocks. */
enum kl_rc kl_connectors_report(struct kl_connectors *all,
    void (*visit)(void *ctx, const struct kl_connector_report *report), void *ctx, struct kl_err *err);

#endif

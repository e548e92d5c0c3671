/* Topics are message logs that are written in the same commit as the row changes they describe, and are read by
 * consumer groups.
 *
 * Each partition of a topic is a log with consecutive offsets 0, 1, 2 ... in commit order. A message for a row contains
 * the row in its stored format, and is converted to JSON when it is read (message.c). A group's progress in a partition
 * consists of acknowledged offsets, which are durable, and leases, which are not (progress.h).
 *
 *     writer     before a commit, kl_publish applies sources and filters, and adds messages to the commit's batch
 *                after the commit, kl_publish_end makes the messages visible and wakes waiting consumers
 *     consumer   kl_topic_take leases and reads messages; acknowledgments are part of a commit too
 *
 * A kl_publisher belongs to one writer thread; everything else may be used from any thread. Functions block only on the
 * store. The lock order is publish_lock, then state_lock. publish_lock is held until a commit ends or is detached
 * (publication.h), so that offsets follow the commit order across all writers. */
#ifndef KL_TOPIC_LOG_H
#define KL_TOPIC_LOG_H

#include "catalog/catalog.h"

#define KL_CONNECTOR_GROUP_PREFIX "connector/"
#define KL_NACK_REASON_BYTES 256 /* maximum size of the reason for a nack, including the terminating NUL */

#define KL_GROUP_NAME_MAX 128
#define KL_GROUP_PARTITIONS_MAX 100000 /* maximum number of (consumer group, partition) pairs in a topic */
#define KL_MESSAGE_MAX (16u << 20)     /* maximum size of a published value, in bytes */
/* maximum size of a row as JSON; fits into one response in every transport's encoding */
#define KL_PAYLOAD_MAX (24u << 20)
#define KL_CONSUME_MAX 1000 /* maximum number of messages in one response */
#define KL_CONSUME_BYTES (8u << 20)

struct kl_topic_log;
struct kl_topic_op;
/* Callbacks through which the topic library writes to the store, because it does not perform commits itself. `commit`
 * and `delete_range` block. */
struct kl_topic_commits {
    void *ctx;
    enum kl_rc (*commit)(void *ctx, const struct kl_topic_op *ops, size_t n, struct kl_err *err);
    /* Deletes a range of keys that are no longer reachable. */
    enum kl_rc (*delete_range)(void *ctx, enum kl_cf cf, struct kl_slice from, struct kl_slice to, struct kl_err *err);
    /* Sends a record of a consumer group's message leases to the other nodes, which pass it to
     * kl_topic_log_follow_leases. Called under a lock, so it must not block. NULL on a standalone server. */
    void (*replicate)(void *ctx, const struct kl_buf *record);
};
/* Creates the topic manager. Borrows `store` and copies `commits`. */
struct kl_topic_log *kl_topic_log_open(struct kl_kv *store, const struct kl_topic_commits *commits);
/* Makes delivered rows include the columns that were added after they were published. Borrows `catalog`. Call it before
 * the first read. */
void kl_topic_log_set_catalog(struct kl_topic_log *ts, struct kl_catalog *catalog);
/* Frees the topic manager. All publishers must have been freed. Accepts NULL. */
void kl_topic_log_close(struct kl_topic_log *ts);
/* Numbers of messages since startup that were published, delivered to groups (including redeliveries), and
 * acknowledged. */
struct kl_topic_log_counts {
    uint64_t published, consumed, acknowledged;
};
/* Returns the current message counters. */
struct kl_topic_log_counts kl_topic_log_counts(const struct kl_topic_log *ts);

/* ---- publishing ---- */
struct kl_publisher;
/* Creates a publisher, which turns row changes and queued operations into topic messages at commit. It has no topic
 * sources yet. The caller frees it with kl_publisher_free. */
struct kl_publisher *kl_publisher_new(struct kl_topic_log *ts);
/* Frees a publisher and discards its queued operations. No commit may be in progress. Accepts NULL. */
void kl_publisher_free(struct kl_publisher *p);
/* Compiles the sources of all topics in the catalog. Call this after each catalog change. */
void kl_publisher_refresh(struct kl_publisher *p, struct kl_cat *cat);
/* Returns true if the table is a source of any topic. */
bool kl_publisher_wants(const struct kl_publisher *p, uint32_t table_id);
/* Returns true if a topic has a source for this table and kind of change. */
bool kl_publisher_wants_op(const struct kl_publisher *p, uint32_t table_id, enum kl_change_op op);
/* Returns true if a source publishes more than the keys of the table's deleted rows. */
bool kl_publisher_wants_deleted_values(const struct kl_publisher *p, uint32_t table_id);
/* Returns true if publishing the change reads more than the key of its old row, for a payload or for a condition
 * without a result. */
bool kl_publisher_reads_values(const struct kl_publisher *p, const struct kl_change *c);
/* Returns true if a source selects the change, so that its commit produces a message. */
bool kl_publisher_wants_change(struct kl_publisher *p, const struct kl_change *c);

/* Compiles the topic sources that read one table, unless the publisher has them already. This is for a transaction's
 * own publisher, which never calls kl_publisher_refresh or kl_publish. */
void kl_publisher_load(struct kl_publisher *p, struct kl_cat *cat, const struct kl_table *table);
/* Evaluates the conditions of the topic sources on c->table for a changed row. Caches the results in c->verdicts,
 * allocated in `arena`, so that kl_publish need not evaluate them. The work is charged to `steps`; fails if that budget
 * is exceeded. */
enum kl_rc kl_publisher_test(
    struct kl_publisher *p, struct kl_change *c, struct kl_arena *arena, struct kl_steps *steps, struct kl_err *err);

/* An operation on a topic that is committed together with row changes. kl_publisher_add copies its strings. */
struct kl_topic_op {
    enum kl_topic_op_kind {
        /* publishes a message; uses key and value, and `group` may name the only bound account that receives it */
        KL_TOPIC_PUBLISH,
        KL_TOPIC_ACK, /* acknowledges one message; uses group, partition and offset */
        /* acknowledges a consumer's messages up to an offset; uses consumer, group, partition and offset */
        KL_TOPIC_ACK_UPTO,
        /* acknowledges a message that a cursor returned (export.h), unless the group has moved since; uses group,
         * partition and offset, and `consumer` is the cursor's epoch */
        KL_TOPIC_ACK_CURSOR,
        KL_TOPIC_KEEP,    /* persists a group's position and counts of failed deliveries; uses group and partition */
        KL_TOPIC_SEEK,    /* moves a group to an offset; uses group, partition and offset */
        KL_TOPIC_FORGET,  /* deletes a group; uses group and partition */
        KL_TOPIC_TRIM,    /* removes the messages of a partition below the offset, which is capped at its end */
        KL_TOPIC_REPLACE, /* overwrites a message's record; uses partition, offset and value */
    } kind;
    struct kl_slice origin;     /* identifies the SHARED row that the value was derived from (erasure.h), or empty */
    struct kl_topic *topic;     /* the publisher holds a reference while the operation is queued */
    struct kl_slice key, value; /* key.ptr is NULL if the message has no key */
    struct kl_slice user;       /* user who owns the data in the value; empty if none */
    struct kl_slice group;
    uint64_t consumer;
    uint32_t partition;
    uint64_t offset;
    bool exclusive; /* for KL_TOPIC_ACK: fail the commit if another commit has acknowledged the message */
    bool is_loss;   /* for KL_TOPIC_ACK: the message is discarded, although no consumer has processed it */
    bool claimed;   /* kl_topic_claim has reserved the message for this acknowledgment */
    /* Optional output. For a published message it receives the partition and offset. For an acknowledgment, the number
     * of acknowledged messages is added to its `offset`. */
    struct kl_topic_op *result;
};
/* special partition number: the KL_TOPIC_ACK_UPTO is expanded to one operation per partition */
#define KL_TOPIC_ALL_PARTITIONS UINT32_MAX
/* Queues an operation for the next commit. Returns KL_E_TOO_LARGE if the queued strings exceed the limit of a
 * commit. */
enum kl_rc kl_publisher_add(struct kl_publisher *p, const struct kl_topic_op *op, struct kl_err *err);
/* Returns the number of queued operations. */
size_t kl_publisher_count(const struct kl_publisher *p);
/* Returns the memory used by the strings of the queued operations. */
size_t kl_publisher_bytes(const struct kl_publisher *p);
/* Discards all but the first n queued operations, for example when a statement is rolled back. */
void kl_publisher_truncate(struct kl_publisher *p, size_t n);
/* Returns the queued operation at index i. The pointer is valid until the queue changes. */
const struct kl_topic_op *kl_publisher_op(const struct kl_publisher *p, size_t i);

/* Adds the messages for `changes` and the queued operations to a commit's batch. An error must fail the commit. The
 * caller must call kl_publish_end afterward in either case. */
enum kl_rc kl_publish(
    struct kl_publisher *p, const struct kl_change *changes, size_t n, struct kl_batch *batch, struct kl_err *err);
/* Finishes a commit. If it succeeded, makes its messages visible and wakes waiters; otherwise rolls back the in-memory
 * state. Clears the queued operations. */
void kl_publish_end(struct kl_publisher *p, bool committed);

/* ---- consuming ---- */
enum kl_topic_start {
    KL_START_LATEST, /* start with the next message to be published */
    KL_START_EARLIEST,
    KL_START_OFFSET,
    KL_START_TIME,   /* start with the messages written at or after time_ms; only without a group */
    KL_START_NEWEST, /* return the most recent messages; only without a group */
    KL_START_UNSEEN  /* KL_START_EARLIEST, or KL_START_LATEST for a group that was dropped */
};
struct kl_consume {
    struct kl_topic *topic;
    struct kl_slice group; /* consumer group; if empty, messages are read without being leased */
    uint64_t consumer;     /* id of the consumer that will hold the leases; not 0 */
    int partition;         /* partition to read, or -1 for all; without a group, they are merged by timestamp */
    bool exhausted_only; /* take only messages that were delivered max_deliveries times; requires a single partition */
    /* start position for a group that is new in the partition, or for a read without a group */
    enum kl_topic_start start;
    uint64_t offset; /* start offset for KL_START_OFFSET */
    int64_t time_ms; /* start time for KL_START_TIME */
    size_t limit;    /* maximum number of messages, from 1 to KL_CONSUME_MAX */
    /* For a consumer on a WebSocket, the maximum number of leases that it may hold, including new ones. 0 for a
     * consumer that polls, which has no limit and may lose a response. */
    size_t max_held;
    bool is_unconfirmed; /* see kl_lease_terms */
    size_t max_bytes;    /* delivery stops after this many bytes; 0 means KL_CONSUME_BYTES */
    /* Optional callback that runs after the last message, to commit the changes that belong to the response. If it
     * fails, all messages count as not delivered. */
    enum kl_rc (*commit)(void *ctx, struct kl_err *err);
    /* The following fields are outputs. */
    bool full;  /* nothing was delivered, because the consumer already holds max_held messages */
    bool began; /* the group is new in a partition; the caller must persist its position with KL_TOPIC_KEEP */
    uint32_t next_partition; /* partition of the last message, or the requested partition if there was none */
    uint64_t next_offset;    /* offset after the last message, or the current position if there was none */
    size_t count;
    int64_t next_due_ns; /* time of the next possible redelivery (lease expiry or nack delay), or INT64_MAX */
};
struct kl_message {
    uint32_t partition, deliveries;
    uint64_t offset;
    int64_t timestamp_ms;
    const char *op;               /* "insert", "update", "delete" or "publish" */
    const struct kl_table *table; /* the row's table as it was then, or NULL; not sent between nodes */
    struct kl_slice user;         /* user who owns the row; empty if none */
    struct kl_slice actor;        /* account that wrote for a user, or bound publisher; ptr is NULL if none */
    struct kl_slice cause;        /* see kl_cause_name; ptr is NULL if the message does not record a cause */
    struct kl_slice key;          /* ptr is NULL if the message has no key */
    struct kl_slice payload;      /* the row as JSON, or the published value */
    struct kl_slice types; /* JSON object with the types of columns that JSON cannot represent natively; may be empty */
    /* The message must be acknowledged instead of delivered. Either it was delivered max_deliveries times and goes to
     * the dead-letter topic, or it has no payload because its user was erased. */
    bool exhausted;
    /* Applies if `exhausted` is set: why the message cannot be read if it has no payload, and otherwise the reason from
     * its last nack. NULL if there is none. */
    const char *reason;
};
typedef enum kl_rc kl_visit_message(void *ctx, const struct kl_message *m, struct kl_err *err);
/* Delivers messages to `visit`, in order within each partition. The message is valid only until the visitor returns. If
 * the visitor fails, all messages will be delivered again. Reads the store, so it must not run on an event loop. */
enum kl_rc kl_topic_take(
    struct kl_topic_log *ts, struct kl_consume *c, kl_visit_message *visit, void *ctx, struct kl_err *err);
/* Validates an operation before kl_publisher_add. For KL_TOPIC_ACK, returns KL_E_NOT_FOUND if the offset has not been
 * delivered, or KL_E_EXEC if another consumer holds it. Otherwise extends the lease so that it outlasts the commit. */
enum kl_rc kl_topic_check(struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_err *err);
/* Claims the message of a KL_TOPIC_ACK with `exclusive` set, before the operation is added on a writer thread. No other
 * operation can claim it until this one is committed or discarded. Returns KL_E_EXEC if it is already claimed or
 * acknowledged. */
enum kl_rc kl_topic_claim(struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_err *err);
/* Returns a message to its group for redelivery after delay_ns, with op->value as the reason. A negative delay means
 * that the consumer has not started the message, so that its delivery is not counted. Fails like kl_topic_check. */
enum kl_rc kl_topic_nack(struct kl_topic_log *ts, const struct kl_topic_op *op, int64_t delay_ns, struct kl_err *err);
/* Identifies one delivery of a message. */
struct kl_delivery {
    uint64_t offset;
    uint32_t partition, deliveries;
};
/* Extends the leases of messages that a consumer is still processing. On return, the first *ret_lost elements of
 * `messages` are those that it no longer holds, because they were acknowledged, returned, or leased to another
 * consumer. Their `deliveries` fields are ignored. */
enum kl_rc kl_topic_renew(struct kl_topic_log *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer,
    struct kl_delivery *messages, size_t n, size_t *ret_lost, struct kl_err *err);
/* Releases all leases of a consumer, so that the messages are redelivered immediately. Does not read the store. */
void kl_topic_release(struct kl_topic_log *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer);
/* Releases messages that did not reach the consumer, unless they have been redelivered since. Their delivery
 * is not counted. Does not read the store. */
void kl_topic_return(struct kl_topic_log *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer,
    const struct kl_delivery *messages, size_t n);
/* The offset range of one partition, and a group's position in it. */
struct kl_topic_position {
    uint64_t begin, end;         /* offset of the first stored message, and the offset after the last one */
    uint64_t bytes;              /* total size of all messages ever written to the partition */
    uint64_t gaps, gap_bytes;    /* number and size of the evicted messages between `begin` and `end` */
    uint64_t acknowledged, next; /* the group's first unacknowledged offset, and the end of its deliveries */
};
/* Returns the offsets of a partition, and the position of `group` unless that is empty. Returns KL_E_NOT_FOUND for an
 * unknown partition or group. May read the store. */
enum kl_rc kl_topic_position(struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, struct kl_slice group,
    struct kl_topic_position *ret, struct kl_err *err);
/* Returns the total size in bytes of the messages currently in a partition. Blocks. */
enum kl_rc kl_topic_size(
    struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, uint64_t *ret, struct kl_err *err);
/* Returns the timestamp of a partition's last message, or 0 if the partition is empty. Blocks. */
enum kl_rc kl_topic_last_ms(
    struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, int64_t *ret, struct kl_err *err);
/* The status of one consumer group in one partition. */
struct kl_topic_group {
    struct kl_slice name;
    uint32_t partition;
    int64_t changed_us; /* time at which the group was created, was last repositioned, or last acknowledged a message */
    int64_t oldest_ms;  /* timestamp of the oldest unacknowledged message; 0 if there is none */
    uint64_t acknowledged, next;       /* first unacknowledged offset, and the offset after the highest delivered one */
    uint64_t lag, in_flight;           /* number of unacknowledged messages, and how many of them are leased */
    uint64_t trimmed;                  /* unacknowledged messages that were removed, and that no cursor has reported */
    int64_t lost_us;                   /* time at which `trimmed` was last found to have grown, or 0 */
    uint32_t consumers;                /* number of consumers that hold a lease */
    uint32_t deliveries;               /* delivery count of the first unacknowledged message */
    char reason[KL_NACK_REASON_BYTES]; /* reason for that message's last nack, or empty */
};
/* Calls `visit` for every group of a topic, ordered by partition and name. Blocks. */
enum kl_rc kl_topic_groups(struct kl_topic_log *ts, struct kl_topic *t,
    void (*visit)(void *ctx, const struct kl_topic_group *g), void *ctx, struct kl_err *err);

/* Finds up to `max` groups that have a message whose lease has ended after max_deliveries deliveries. Sets only the
 * name and partition of each, and allocates the names in `names`. Returns the count. */
size_t kl_topic_find_exhausted(
    struct kl_topic_log *ts, const struct kl_topic *t, struct kl_arena *names, struct kl_topic_group *ret, size_t max);

/* Returns the offset of the first message written at or after `time_ms`, or the partition's end if there is none.
 * Blocks. */
enum kl_rc kl_topic_offset_at(struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, int64_t time_ms,
    uint64_t *ret, struct kl_err *err);

/* ---- waiting ---- */
/* A consumer that waits for messages. `wake` is called once, when the partition has new messages or the topic is
 * dropped. It runs on any thread and under a lock, so it should only post a task to an event loop. */
struct kl_topic_waiter {
    void (*wake)(struct kl_topic_waiter *w);
    int partition; /* partition to wait for, or -1 for any */
    struct kl_topic_waiter *next, **link;
};
/* Registers a waiter, which must stay valid until kl_topic_unwait. */
void kl_topic_wait(struct kl_topic_log *ts, struct kl_topic *t, struct kl_topic_waiter *w);
/* Unregisters a waiter. Safe to call after it has been woken. */
void kl_topic_unwait(struct kl_topic_log *ts, struct kl_topic_waiter *w);

/* ---- replication in a cluster ---- */
/* Reloads a partition's state and wakes its waiters after a follower has applied a commit with messages or records for
 * it. Call this on a writer thread, after the commit. */
enum kl_rc kl_topic_follow(struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_err *err);
/* Stores a lease record from the leader's `replicate` callback. `clock_ns` is how far the local monotonic clock is
 * ahead of the leader's. */
enum kl_rc kl_topic_log_follow_leases(
    struct kl_topic_log *ts, struct kl_slice record, int64_t clock_ns, struct kl_err *err);
/* Discards all replicated leases. Call this before the leader resends them all. */
void kl_topic_log_forget_leases(struct kl_topic_log *ts);
/* Sends all unexpired lease records through the `replicate` callback. */
void kl_topic_log_replicate_leases(struct kl_topic_log *ts);
/* Wakes all waiters of all topics. */
void kl_topic_log_wake_all(struct kl_topic_log *ts);

/* ---- removing messages ---- */
/* Removes the messages below an offset, for all groups. Blocks. */
enum kl_rc kl_topic_trim(
    struct kl_topic_log *ts, struct kl_topic *t, uint32_t partition, uint64_t offset, struct kl_err *err);
/* Removes the messages that exceed their topic's retention limits, and all data of dropped topics. Blocks; call this on
 * a background thread. */
enum kl_rc kl_topic_log_sweep(struct kl_topic_log *ts, struct kl_catalog *catalog, int64_t now_ms, struct kl_err *err);

#endif

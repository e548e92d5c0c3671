/* Topics: logs of messages, written in the commit of the rows that they tell of, and consumer groups that read them.
 *
 * A partition of a topic is a log with the offsets 0, 1, 2 ... in the order of commits, without a gap. A message of a
 * row has the row's bytes as they are stored; JSON is written for who reads (message.c). A group's progress in a
 * partition is acknowledged offsets, which are durable, and leases, which are not (progress.h).
 *
 *     writer     a commit's changes -> kl_publish: sources and filters choose, messages go into the commit's batch
 *                the commit         -> kl_publish_end: readers see the new end, whoever waits is woken
 *     consumer   kl_topic_take leases messages and reads them; acknowledging is part of a commit too
 *
 * Threads: a kl_publisher belongs to a writer, everything else may be used from any thread. Nothing here waits for
 * anything but the store. Locks: publishing, then state; the first is held over a commit, so that offsets follow the
 * commits of all writers. */
#ifndef KL_TOPIC_H
#define KL_TOPIC_H

#include "sql/sql.h"
#include "topic/progress.h"

#define KL_GROUP_NAME_MAX 128
#define KL_GROUP_PLACES_MAX 100000 /* groups of a topic, each counted once a partition */
#define KL_MESSAGE_MAX (16u << 20) /* bytes of a value that is published */
#define KL_PAYLOAD_MAX (24u << 20) /* of the JSON of a row: as any transport writes it, it fits into one answer */
#define KL_CONSUME_MAX 1000        /* messages of one answer */
#define KL_CONSUME_BYTES (8u << 20)

struct kl_topics;
struct kl_topic_op;
/* How topics change the store by themselves: the commits are the owner's. Both block. */
struct kl_topic_commits {
    void *ctx;
    enum kl_rc (*commit)(void *ctx, const struct kl_topic_op *ops, size_t n, struct kl_err *err);
    /* Removes keys that nobody can name any more. */
    enum kl_rc (*delete_range)(void *ctx, enum kl_cf cf, struct kl_slice from, struct kl_slice to, struct kl_err *err);
    /* A record for kl_topics_follow_leases of other servers. Under a lock: it returns at once. NULL: there are none. */
    void (*tell)(void *ctx, const struct kl_buf *record);
};
struct kl_topics *kl_topics_open(struct kl_store *store, const struct kl_topic_commits *commits);
void kl_topics_close(struct kl_topics *ts); /* accepts NULL; no publisher may be left */
/* Messages since the start: written, handed out to groups (each time), acknowledged. */
struct kl_topics_counts {
    uint64_t published, consumed, acknowledged;
};
struct kl_topics_counts kl_topics_counts(const struct kl_topics *ts);

/* ---- publishing ---- */
struct kl_publisher;
struct kl_publisher *kl_publisher_new(struct kl_topics *ts);
void kl_publisher_free(struct kl_publisher *p);
/* Compiles the sources of a catalog's topics. After each change of the catalog. */
void kl_publisher_refresh(struct kl_publisher *p, struct kl_cat *cat);
/* Whether changes of the table become messages. */
bool kl_publisher_wants(const struct kl_publisher *p, uint32_t table_id);
/* Returns whether changes of one kind do. */
bool kl_publisher_wants_op(const struct kl_publisher *p, uint32_t table_id, enum kl_change_op op);

/* Compiles the sources of one table, unless the publisher has them already. This is for the publisher of a transaction,
 * which is never refreshed and never publishes. */
void kl_publisher_load(struct kl_publisher *p, struct kl_cat *cat, const struct kl_table *table);
/* Evaluates the conditions of the sources of c->table, and sets c->verdicts in `arena`, so that kl_publish need not
 * evaluate them. The work is charged to `steps`, whose error is returned. */
enum kl_rc kl_publisher_test(
    struct kl_publisher *p, struct kl_change *c, struct kl_arena *arena, struct kl_steps *steps, struct kl_err *err);

/* What a commit does to topics beside its rows. Texts are copied. */
struct kl_topic_op {
    enum kl_topic_op_kind {
        KL_TOPIC_PUBLISH,  /* key, value */
        KL_TOPIC_ACK,      /* one message: group, partition, offset */
        KL_TOPIC_ACK_UPTO, /* those up to it that this consumer got last: consumer, group, partition, offset */
        KL_TOPIC_KEEP,     /* makes the position of a group durable, and how often it failed: group, partition */
        KL_TOPIC_SEEK,     /* the group goes on at the offset: group, partition */
        KL_TOPIC_FORGET,   /* the group is gone: group, partition */
        KL_TOPIC_TRIM,     /* the partition begins at the offset, or at its end when that is further on */
        KL_TOPIC_REPLACE,  /* another record for a message: partition, offset, value */
        KL_TOPIC_RESULT    /* a row of a standing query has entered, changed or left: change, key, value, types */
    } kind;
    enum kl_change_op change;
    struct kl_slice types;      /* as in struct kl_message */
    struct kl_topic *topic;     /* counted while it is kept */
    struct kl_slice key, value; /* key.ptr NULL: it has none */
    struct kl_slice user;       /* whose data the value has; empty: nobody's */
    struct kl_slice group;
    uint64_t consumer;
    uint32_t partition;
    uint64_t offset;
    bool once;    /* KL_TOPIC_ACK: the commit fails when another one has acknowledged the message */
    bool claimed; /* kl_topic_claim succeeded */
    /* Gets partition and offset of what was published, and of an acknowledgement, added to `offset`, how many messages
     * it was for; NULL: nobody asks. */
    struct kl_topic_op *told;
};
#define KL_TOPIC_ALL_PARTITIONS UINT32_MAX /* of a KL_TOPIC_ACK_UPTO, which becomes one for each */
/* Adds a column to the JSON object of kl_message.types, if readers need its type. `out` holds nothing else. */
void kl_message_add_type(struct kl_buf *out, struct kl_slice column, struct kl_type type);
/* Kept until the next commit. The kept ones can be cut to an earlier number: a statement was rolled back. */
enum kl_rc kl_publisher_add(struct kl_publisher *p, const struct kl_topic_op *op, struct kl_err *err);
size_t kl_publisher_count(const struct kl_publisher *p);
size_t kl_publisher_bytes(const struct kl_publisher *p); /* of their texts */
void kl_publisher_cut(struct kl_publisher *p, size_t n);
const struct kl_topic_op *kl_publisher_op(const struct kl_publisher *p, size_t i);

/* Puts the messages of a commit into its batch. kl_publish_end must follow, also after an error, which fails the
 * commit. */
enum kl_rc kl_publish(
    struct kl_publisher *p, const struct kl_change *changes, size_t n, struct kl_batch *batch, struct kl_err *err);
void kl_publish_end(struct kl_publisher *p, bool committed);

/* ---- consuming ---- */
enum kl_topic_start {
    KL_START_LATEST, /* with what comes next */
    KL_START_EARLIEST,
    KL_START_OFFSET,
    KL_START_TIME,  /* without a group: what was written since time_ms */
    KL_START_NEWEST /* without a group: the last messages that there are */
};
struct kl_consume {
    struct kl_topic *topic;
    struct kl_slice group;     /* empty: reads without a group, and leases nothing */
    uint64_t consumer;         /* who holds what it gets; not 0 */
    int partition;             /* -1: all; without a group in the order of time */
    bool given_up;             /* takes only what was delivered max_deliveries times, of one partition */
    enum kl_topic_start start; /* of a group that is new in the partition, and of who reads without one */
    uint64_t offset;           /* KL_START_OFFSET */
    int64_t time_ms;           /* KL_START_TIME */
    size_t limit;              /* 1 .. KL_CONSUME_MAX */
    size_t max_held;           /* messages that the consumer may hold, with those it gets; 0: any number */
    size_t max_bytes;          /* nothing more is handed out behind so many; 0: KL_CONSUME_BYTES */
    /* After the last message: makes durable what goes with the answer. When it fails, nothing was handed out. NULL */
    enum kl_rc (*commit)(void *ctx, struct kl_err *err);
    /* out */
    bool full;               /* nothing was handed out, since the consumer holds max_held */
    bool began;              /* the group is new in a partition: make its position durable, KL_TOPIC_KEEP */
    uint32_t next_partition; /* of the last message, or the one that was asked */
    uint64_t next_offset;    /* behind the last message; of none: where the group stands */
    size_t count;
    int64_t look_again_ns; /* a message is due then without a commit; INT64_MAX */
};
struct kl_message {
    uint32_t partition, deliveries;
    uint64_t offset;
    int64_t timestamp_ms;
    const char *op;          /* "insert", "update", "delete"; "publish" */
    struct kl_slice user;    /* whose row it is; empty: nobody's */
    struct kl_slice key;     /* ptr NULL: none */
    struct kl_slice payload; /* JSON, or what was published */
    struct kl_slice types;   /* JSON: types of a row's columns whose JSON is not the value itself; empty: none */
    /* Nobody is to get it: it was delivered max_deliveries times and goes to the dead-letter topic, or (without a
     * payload) its user was erased. It is acknowledged. */
    bool exhausted;
    /* Of such a one: why it cannot be read, without a payload; else what the consumer said that gave it back. NULL:
     * nobody has said. */
    const char *reason;
};
typedef enum kl_rc kl_visit_message(void *ctx, const struct kl_message *m, struct kl_err *err);
/* Hands out messages in order within a partition. What m points to lives until the
 * visitor returns. After an error of the visitor everything is due again. Reads the store: not on a loop. */
enum kl_rc kl_topic_take(
    struct kl_topics *ts, struct kl_consume *c, kl_visit_message *visit, void *ctx, struct kl_err *err);
/* Before kl_publisher_add. Of an ACK: KL_E_NOT_FOUND: the offset was not handed out. KL_E_EXEC: somebody else holds it;
 * else its lease is lengthened, so that it lasts over the commit. */
enum kl_rc kl_topic_check(struct kl_topics *ts, const struct kl_topic_op *op, struct kl_err *err);
/* Before a KL_TOPIC_ACK with `once` is added on a writer: no other one can claim the message until the operation is
 * committed or cut. KL_E_EXEC: it is claimed or acknowledged. */
enum kl_rc kl_topic_claim(struct kl_topics *ts, const struct kl_topic_op *op, struct kl_err *err);
/* Gives a message back, to be handed out again after delay_ns; op->value says why. Same errors. */
enum kl_rc kl_topic_nack(struct kl_topics *ts, const struct kl_topic_op *op, int64_t delay_ns, struct kl_err *err);
/* A message as it was handed out. */
struct kl_delivery {
    uint64_t offset;
    uint32_t partition, deliveries;
};
/* Lengthens the leases of messages that a consumer still works on. `places` then begins with the *ret_lost of them that
 * it no longer holds: they are acknowledged, given back, or somebody else's. Their deliveries are not looked at. */
enum kl_rc kl_topic_renew(struct kl_topics *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer,
    struct kl_delivery *places, size_t n, size_t *ret_lost, struct kl_err *err);
/* Gives back everything that a consumer holds, for others to have at once. Reads nothing from the store. */
void kl_topic_release(struct kl_topics *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer);
/* Gives back messages that did not reach the consumer, unless somebody has got them again since. Reads nothing from the
 * store. */
void kl_topic_return(struct kl_topics *ts, struct kl_topic *t, struct kl_slice group, uint64_t consumer,
    const struct kl_delivery *places, size_t n);
/* Offsets of one partition, and where a group stands in it. */
struct kl_topic_position {
    uint64_t begin, end;         /* messages that there are */
    uint64_t bytes;              /* of all that were ever written */
    uint64_t acknowledged, next; /* of the group: all below the first are acknowledged, `next` was never handed out */
};
enum kl_rc kl_topic_position(struct kl_topics *ts, struct kl_topic *t, uint32_t partition, struct kl_slice group,
    struct kl_topic_position *ret, struct kl_err *err);
/* Bytes of the messages that a partition has. Blocks. */
enum kl_rc kl_topic_size(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, uint64_t *ret, struct kl_err *err);
/* When its last message was written; 0: it has none. Blocks. */
enum kl_rc kl_topic_last_ms(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, int64_t *ret, struct kl_err *err);
/* One group in one partition. */
struct kl_topic_group {
    struct kl_slice name;
    uint32_t partition;
    int64_t changed_us;          /* when it began, acknowledged or was moved last */
    int64_t oldest_ms;           /* when the first message was written that is not acknowledged; 0: there is none */
    uint64_t acknowledged, next; /* as in kl_topic_position */
    uint64_t lag, in_flight;     /* messages that are not acknowledged; those of them that somebody holds */
    uint32_t consumers;          /* that hold them */
    uint32_t deliveries;         /* of the first message that is not acknowledged */
    char reason[KL_PROGRESS_REASON_BYTES]; /* why that was given back last; empty: nobody has said */
};
/* Shows every group of a topic, by partition and name. Blocks. */
enum kl_rc kl_topic_groups(struct kl_topics *ts, struct kl_topic *t,
    void (*visit)(void *ctx, const struct kl_topic_group *g), void *ctx, struct kl_err *err);

/* Groups with messages that were delivered max_deliveries times, and whose last lease has ended: name and partition of
 * each. The names are in `names`. Returns how many. */
size_t kl_topic_find_given_up(
    struct kl_topics *ts, const struct kl_topic *t, struct kl_arena *names, struct kl_topic_group *ret, size_t max);

/* The first message that was written at this time or later; `end` when there is none. Blocks. */
enum kl_rc kl_topic_offset_at(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, int64_t time_ms, uint64_t *ret, struct kl_err *err);

/* ---- waiting ---- */
/* `wake` is called once, when the partition has new messages or the topic was dropped. On any thread and under a lock:
 * it posts to a loop and returns. */
struct kl_topic_waiter {
    void (*wake)(struct kl_topic_waiter *w);
    int partition; /* -1: any */
    struct kl_topic_waiter *next, **link;
};
void kl_topic_wait(struct kl_topics *ts, struct kl_topic *t, struct kl_topic_waiter *w);
void kl_topic_unwait(struct kl_topics *ts, struct kl_topic_waiter *w); /* also when it was woken */

/* ---- a server that follows another one ---- */
/* Its commit has messages or records of this partition: what memory has of it is read again, who waits for messages is
 * woken. On a writer, after the commit. */
enum kl_rc kl_topic_follow(struct kl_topics *ts, uint32_t topic, uint32_t partition, struct kl_err *err);
/* Who holds which message there, as its `tell` had it. clock_ns: by how much the monotonic clock is ahead here. */
enum kl_rc kl_topics_follow_leases(struct kl_topics *ts, struct kl_slice record, int64_t clock_ns, struct kl_err *err);
void kl_topics_forget_leases(struct kl_topics *ts); /* before it tells all of them again */
void kl_topics_tell_leases(struct kl_topics *ts);   /* all that this server knows, by `tell` */
void kl_topics_wake_all(struct kl_topics *ts);

/* ---- removing ---- */
/* Removes messages below an offset; they are gone for every group. Blocks. */
enum kl_rc kl_topic_trim(
    struct kl_topics *ts, struct kl_topic *t, uint32_t partition, uint64_t offset, struct kl_err *err);
/* Empties every message of a user's rows, in all topics. Offsets stay. Blocks, and reads all there is. */
enum kl_rc kl_topics_erase_user(struct kl_topics *ts, struct kl_catalog *catalog, struct kl_slice user,
    const _Atomic bool *stop, struct kl_err *err);
/* What retention allows to go, and all of topics that the catalog has no more. Blocks. Background thread. */
enum kl_rc kl_topics_sweep(struct kl_topics *ts, struct kl_catalog *catalog, int64_t now_ms, struct kl_err *err);

#endif

/* Internal declarations of the topic library. Other directories must not include this header. */
#ifndef KL_TOPIC_LOG_INTERNAL_H
#define KL_TOPIC_LOG_INTERNAL_H

#include "topic_log/positions.h"
#include "topic_log/progress.h"
#include "topic_log/shards.h"

#include <pthread.h>

/* The offsets that were evicted or skipped between the start and the end of a log. */
struct kl_topic__gaps {
    uint64_t n, bytes;
};
/* The log of one partition. Readers see the offsets from `begin` to `end`. When the commit in progress finishes,
 * `first` becomes the new `begin` and `next` the new `end`. */
struct kl_topic__log {
    /* committed offsets, and total bytes written up to `end`; protected by state_lock */
    uint64_t begin, end, end_bytes;
    /* offsets after the commit in progress, and total bytes of all messages ever written; protected by publish_lock */
    uint64_t first, next, bytes;
    struct kl_topic__gaps gaps, next_gaps; /* protected like `end` and `next` */
    struct kl_skips skips;                 /* changed under both locks */
    struct kl_skip next_skip; /* the range that the commit in progress adds, or zeros; protected by publish_lock */
    int64_t epoch;    /* for a shard partition, the epoch in which it was loaded, or -1; protected by state_lock */
    bool is_acquired; /* the groups in memory are from before that epoch; protected by state_lock */
};
/* The in-memory state of a topic, which exists from its first use until the topic is dropped. */
struct kl_topic__state {
    uint32_t id, n_logs;
    /* one reference for kl_topic_log.states, and one per caller that uses it outside state_lock; protected by
     * state_lock */
    unsigned refs;
    struct kl_topic__log *logs;
    struct kl_topic__log *shard_logs; /* NULL until the first use with sharding; set under state_lock */
    _Atomic uint32_t n_shards;        /* number of elements in shard_logs */
    bool has_acquired;                /* one of them has is_acquired set; protected by state_lock */
    struct kl_map groups;  /* maps (u32 partition, group name) to struct kl_progress; protected by state_lock */
    bool has_groups;       /* all stored consumer groups have been loaded into `groups`; protected by state_lock */
    struct kl_map schemas; /* schema key -> reference to a struct kl_table; protected by state_lock */
    uint64_t turns;        /* logical clock of fair deliveries; protected by state_lock */
    struct kl_topic_waiter *waiters; /* list of consumers that wait for messages; protected by state_lock */
};
struct kl_topic_log {
    struct kl_kv *store;
    struct kl_catalog *catalog; /* borrowed, or NULL */
    struct kl_topic_commits commits;
    struct kl_topic_sharding sharding;
    kl_topic_history_start *history_start; /* or NULL */
    pthread_mutex_t publish_lock;          /* held from kl_publish until kl_publish_end or kl_publish_detach */
    pthread_mutex_t state_lock;            /* held only briefly; acquired after publish_lock */
    pthread_cond_t scanned;                /* used with state_lock; see kl_fair.is_scanning */
    struct kl_map states;                  /* topic id u32 -> struct kl_topic__state; protected by state_lock */
    struct kl_map loading;    /* set of the ids of the topics that a restore loads; protected by state_lock */
    struct kl_map leases;     /* replicated lease records (leases.c); protected by state_lock */
    size_t leases_swept;      /* size of `leases` after expired records were last removed; protected by state_lock */
    struct kl_map conditions; /* cache of compiled topic source conditions (conditions.c); protected by state_lock */
    _Atomic uint64_t published, consumed, acknowledged; /* message counts since startup */
};

/* ---- shards.c ---- */
/* Returns the number of shard partitions in each topic, which is 0 without sharding. */
static inline uint32_t kl_topic__n_shards(const struct kl_topic_log *ts) {
    return ts->sharding.n_shards != NULL ? ts->sharding.n_shards(ts->commits.ctx) : 0;
}
/* Returns the epoch of a partition's shard, or -1 if this Raft group does not serve it. Requires sharding. */
static inline int64_t kl_topic__epoch(const struct kl_topic_log *ts, uint32_t partition) {
    return ts->sharding.epoch(ts->commits.ctx, kl_topic_shard_of(partition));
}
/* Returns the number of a topic's logs. */
static inline uint32_t kl_topic__count(const struct kl_topic__state *s) { return s->n_logs + s->n_shards; }
/* Returns the partition at an index below kl_topic__count. */
static inline uint32_t kl_topic__at(const struct kl_topic__state *s, uint32_t index) {
    return index < s->n_logs ? index : index - s->n_logs + KL_SHARD_PARTITION0;
}
/* Returns true if the topic has a log for the partition. */
static inline bool kl_topic__has_log(const struct kl_topic__state *s, uint32_t partition) {
    return partition < s->n_logs || (partition >= KL_SHARD_PARTITION0 && partition - KL_SHARD_PARTITION0 < s->n_shards);
}
/* Returns the log of a partition, which must exist. */
static inline struct kl_topic__log *kl_topic__log(const struct kl_topic__state *s, uint32_t partition) {
    KL_ASSERT(kl_topic__has_log(s, partition));
    return partition < s->n_logs ? &s->logs[partition] : &s->shard_logs[partition - KL_SHARD_PARTITION0];
}
/* Returns true if this Raft group serves the partition, and its log is current. Requires state_lock. */
static inline bool kl_topic__serves(
    const struct kl_topic_log *ts, const struct kl_topic__state *s, uint32_t partition) {
    int64_t loaded = kl_topic__log(s, partition)->epoch;
    return s->n_shards == 0 || (loaded >= 0 && loaded == kl_topic__epoch(ts, partition));
}
/* Returns KL_E_NOT_FOUND if the topic has no such partition, or KL_E_WRONG_GROUP if this Raft group does not serve it.
 * Accepts -1, which means any partition. */
enum kl_rc kl_topic__check_partition(
    const struct kl_topic_log *ts, const struct kl_topic *t, int64_t partition, struct kl_err *err);

/* ---- log.c ---- */
struct kl_topic__key {
    char data[16];
    size_t len;
};
/* Builds the key of a message in the log column family: topic id u32 | partition u16 | offset u64. */
void kl_topic__message_key(struct kl_topic__key *k, uint32_t topic, uint32_t partition, uint64_t offset);
/* Returns true if a key in the log column family belongs to a message, and false for a schema. */
bool kl_topic__is_message(struct kl_slice key);
/* Builds a key in the meta column family: kind u8 | topic id u32 | partition u16 | group name, which may be empty. */
void kl_topic__meta_key(
    struct kl_buf *out, enum kl_meta_kind kind, uint32_t topic, uint32_t partition, struct kl_slice group);
/* Returns a topic's state without adding a reference, and loads it on first use. `n_logs` is the number of partitions.
 * Requires state_lock. */
enum kl_rc kl_topic__state_get(
    struct kl_topic_log *ts, uint32_t topic, uint32_t n_logs, struct kl_topic__state **ret, struct kl_err *err);
/* Releases one reference, and frees the state with the last one. Requires state_lock. */
void kl_topic__state_unref(struct kl_topic__state *s);
/* Releases the in-memory state of topics that are no longer in the catalog. */
void kl_topic__forget_dropped(struct kl_topic_log *ts, struct kl_catalog *catalog);
/* Appends the KL_META_TOPIC_LOG record for l->first, l->next, l->bytes, l->next_gaps and the skipped ranges. */
void kl_topic__log_encode(const struct kl_topic__log *l, struct kl_buf *out);
/* Adds that record to the batch. Requires publish_lock. */
void kl_topic__put_log(const struct kl_topic__state *s, uint32_t partition, struct kl_batch *batch);
/* Reads such a record into l->begin, l->next, l->bytes, l->next_gaps and l->skips, which must be empty, and which the
 * caller frees in any case. Returns false if the record is corrupt. */
bool kl_topic__log_decode(struct kl_slice record, struct kl_topic__log *l);
/* Identifies the stored schema of a message. */
struct kl_topic__schema_id {
    uint32_t partition, table, version;
};
/* Builds the key of a schema in the log column family. */
void kl_topic__schema_key(struct kl_topic__key *k, uint32_t topic, struct kl_topic__schema_id id);
/* Returns a new reference to the table schema with which a row was written. Returns KL_E_CORRUPT if the schema record
 * is missing. Requires state_lock. */
enum kl_rc kl_topic__schema(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_topic__schema_id id,
    struct kl_table **ret, struct kl_err *err);
/* Adds the table's schema record to the batch, unless an earlier commit is known to have written it. */
enum kl_rc kl_topic__put_schema(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    const struct kl_table *t, struct kl_batch *batch, struct kl_err *err);
/* Clears the schema cache, so that schemas are read and written again. Requires state_lock. */
void kl_topic__forget_schemas(struct kl_topic__state *s);
/* Discards the in-memory consumer groups, so that they are reloaded from the store. Requires state_lock. */
void kl_topic__forget_groups(struct kl_topic__state *s);

/* ---- group.c ---- */
/* Opens an iterator over a topic's group records, and writes the common prefix of their keys to `prefix`. */
struct kl_iter *kl_topic__iterate_groups(struct kl_topic_log *ts, uint32_t topic, struct kl_buf *prefix);
/* Parses the part of such a key after the prefix, and returns the group's name. */
struct kl_slice kl_topic__read_group_key(struct kl_slice key, uint32_t *ret_partition);
/* Decodes a group's stored record into a new struct kl_progress, which is marked as corrupt on failure. `end` is the
 * end offset of the partition. */
struct kl_progress *kl_topic__group_decode(struct kl_slice record, uint64_t end);
/* Returns true if the record is the tombstone of a dropped group. */
bool kl_topic__is_tombstone(struct kl_slice record);
/* Returns the record of a dropped group. */
struct kl_slice kl_topic__tombstone(void);
/* Appends a group's stored record. The generation is 0 without sharding. */
void kl_topic__group_encode(const struct kl_progress *p, uint64_t generation, struct kl_buf *out);
/* Extends the key of a group's record to that of its bitmap for the offsets from `first` on. */
void kl_topic__bitmap_key(struct kl_buf *key, uint64_t first);
/* Parses the part of a KL_META_TOPIC_GROUP key after the partition. If it belongs to a bitmap, shortens *name to the
 * group's name, sets *ret_first and returns true. */
bool kl_topic__split_bitmap_key(struct kl_slice *name, uint64_t *ret_first);
/* Returns KL_E_INVALID_INPUT if a group name is too long or contains a NUL byte. */
enum kl_rc kl_topic__check_group(struct kl_slice group, struct kl_err *err);
/* Loads all consumer groups of the topic from the store, unless they are already in memory. Requires state_lock. */
enum kl_rc kl_topic__read_groups(struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_err *err);
/* Finds a group's progress in a partition. Returns KL_E_NOT_FOUND if the group does not exist there, or KL_E_CORRUPT if
 * its record is corrupt. Requires state_lock. */
enum kl_rc kl_topic__find_group(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_slice name, struct kl_progress **ret, struct kl_err *err);
/* Acquires state_lock and finds the group that an operation refers to. The lock remains held only on success. */
enum kl_rc kl_topic__lock_group(struct kl_topic_log *ts, const struct kl_topic_op *op, struct kl_topic__state **ret_s,
    struct kl_progress **ret, struct kl_err *err);
/* Finds the consumer's group in a partition, or creates it at the requested start. Sets c->began if the group is not
 * stored yet. Requires state_lock. */
enum kl_rc kl_topic__find_or_create_group(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_consume *c, struct kl_progress **ret, struct kl_err *err);
/* Returns a group's progress if it is in memory, or NULL. Never reads the store. Requires state_lock. */
struct kl_progress *kl_topic__cached_group(const struct kl_topic__state *s, uint32_t partition, struct kl_slice name);
/* Splits a key of kl_topic__state.groups into partition and group name. */
void kl_topic__read_group_id(struct kl_slice id, uint32_t *ret_partition, struct kl_slice *ret_name);
/* Returns the offset in the partition's log that the start position c->start refers to. For KL_START_TIME, it returns
 * the end of the log, and the caller must search by timestamp. */
uint64_t kl_topic__starting_offset(const struct kl_consume *c, const struct kl_topic__log *l);
/* Applies a group operation, such as an acknowledgment, in memory and adds the group's record to the batch. Skips the
 * record if `next`, the following operation of the commit or NULL, will write it. */
enum kl_rc kl_topic__put_ack(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_topic_op *op,
    const struct kl_topic_op *next, struct kl_batch *batch, struct kl_err *err);
/* Makes all groups of a partition skip evicted messages, whose offsets are a list of varints, and adds the groups'
 * records to the batch. Requires state_lock. */
enum kl_rc kl_topic__put_evicted(struct kl_topic_log *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_slice offsets, struct kl_batch *batch, struct kl_err *err);
/* The messages of a partition that a fair group or a connector has not acknowledged. */
struct kl_topic__needed {
    uint64_t first; /* the lowest offset, or UINT64_MAX if there is no such group */
    uint64_t block; /* first offset of the bitmap */
    uint64_t bitmap[KL_PROGRESS_BLOCK / 64];
};
/* Finds the needed messages, with the bitmap of the block that contains `offset`. Acquires state_lock. */
enum kl_rc kl_topic__find_needed(struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition, uint64_t offset,
    struct kl_topic__needed *ret, struct kl_err *err);
/* Finds the lowest offset that a group has not acknowledged, or UINT64_MAX without groups. Acquires state_lock. */
enum kl_rc kl_topic__find_lowest_floor(
    struct kl_topic_log *ts, const struct kl_topic *t, uint32_t partition, uint64_t *ret, struct kl_err *err);
/* Releases a message that kl_topic_claim reserved for an exclusive acknowledgment, unless it has been acknowledged.
 * Acquires state_lock. */
void kl_topic__unclaim(struct kl_topic_log *ts, const struct kl_topic_op *op);
/* Removes a group from memory, but keeps its stored record. Requires state_lock. */
void kl_topic__forget_group(struct kl_topic__state *s, uint32_t partition, struct kl_slice name);

/* ---- leases.c; requires state_lock ---- */
/* Replicates a consumer group's message leases to the other nodes. Call this after leases were granted, extended or
 * released. */
void kl_topic__replicate_leases(
    struct kl_topic_log *ts, const struct kl_topic__state *s, uint32_t partition, struct kl_slice group);
/* Applies the latest replicated leases to a group that was just loaded from the store. */
void kl_topic__restore_leases(
    struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_slice group, struct kl_progress *p);

/* ---- fair.c ---- */
/* A message that has been selected but not yet read. */
struct kl_topic__selected {
    uint32_t partition;
    struct kl_lease lease;
};
/* Lists the messages from scan->from up to scan->to, which it lowers if there are too many. Needs no lock. */
enum kl_rc kl_topic__scan(
    struct kl_topic_log *ts, uint32_t topic, uint32_t partition, struct kl_fair_scan *scan, struct kl_err *err);
/* Creates the consumer's group if needed, and queues its new messages. Requires state_lock, but releases it to read.
 * After the deadline, it scans only the partitions whose queues are empty, and the next call continues. */
enum kl_rc kl_topic__fair_fill(
    struct kl_topic_log *ts, struct kl_topic__state *s, struct kl_consume *c, int64_t deadline_ns, struct kl_err *err);
/* Leases up to `max` queued messages round-robin, and sorts them by partition and offset. Returns the count. Requires
 * state_lock. */
size_t kl_topic__fair_take(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_consume *c,
    const struct kl_lease_terms *terms, struct kl_topic__selected *ret, size_t max);
/* Gives the next turn to the queue of a message whose lease was undone, if it has one. Requires state_lock. */
void kl_topic__fair_postpone(struct kl_progress *p, uint64_t offset);

/* ---- wait.c ---- */
/* Wakes the waiters of a partition, or of all partitions if `partition` is -1. Requires state_lock. */
void kl_topic__wake(struct kl_topic__state *s, int partition);
/* Wakes the waiters of topics that are no longer in the catalog. */
void kl_topic__wake_dropped(struct kl_topic_log *ts, struct kl_cat *cat);

/* ---- message.c ---- */
struct kl_topic__head {
    uint8_t op;      /* an enum kl_change_op, KL_TOPIC__PUBLISHED or KL_TOPIC__ERASED */
    uint8_t payload; /* an enum kl_payload or KL_TOPIC__KEY_ROW */
    uint64_t at;     /* total size of the messages written to the partition before this one */
    int64_t timestamp_ms;
    struct kl_slice user;
    bool has_cause; /* `cause` and `actor` are known */
    uint8_t cause;  /* enum kl_cause */
    struct kl_slice actor;
};
#define KL_TOPIC__PUBLISHED 3
#define KL_TOPIC__ERASED 4 /* the message's user or row was erased; only the header remains, without the user */
#define KL_TOPIC__KEY_ROW (KL_PAYLOAD_BOTH + 1) /* an erased or purged row, which has only its primary key */
/* Appends the header of a message. */
void kl_topic__head_encode(struct kl_buf *out, const struct kl_topic__head *h);
/* Encodes the message for a changed row, or only for its key if the payload is KL_PAYLOAD_KEY. Omits the old values if
 * c->is_erasure is set. Returns KL_E_CORRUPT if the row cannot be decoded. */
enum kl_rc kl_topic__encode_row(
    struct kl_buf *out, const struct kl_topic__head *head, const struct kl_change *c, struct kl_err *err);
/* Appends the record of a change with only the row's primary key. Unlike a message with KL_PAYLOAD_KEY, it still names
 * its table, which the source's consumers expect. */
enum kl_rc kl_topic__encode_key_row(
    struct kl_buf *out, struct kl_topic__head head, const struct kl_change *c, struct kl_err *err);
/* Encodes the placeholder for an erased message, which keeps only its byte position in the partition and its
 * timestamp. */
void kl_topic__encode_erased(struct kl_buf *out, const struct kl_topic__head *head);
/* Encodes a message with an explicit key and value. A key whose ptr is NULL means no key. */
void kl_topic__encode_text(
    struct kl_buf *out, const struct kl_topic__head *head, struct kl_slice key, struct kl_slice value);
/* Parses a message's header and points *ret_rest at the remaining bytes. Returns KL_E_CORRUPT if the header is
 * invalid. */
enum kl_rc kl_topic__head_decode(struct kl_slice record, struct kl_topic__head *ret, struct kl_slice *ret_rest);
/* Reads the table id and schema version of a message that contains a row. Returns false if the message needs no
 * schema. */
bool kl_topic__schema_of(
    const struct kl_topic__head *head, struct kl_slice rest, uint32_t *ret_table, uint32_t *ret_version);
/* Sets the _seq and the encoded rows of *ret from a message that contains a row, or returns KL_E_CORRUPT. */
enum kl_rc kl_topic__split_rows(struct kl_slice rest, struct kl_change *ret);
/* A decoded table row, which may be absent. */
struct kl_topic__row {
    const struct kl_table *table;
    struct kl_row_view view;
    bool exists;
};
/* Opens the new and the previous row of a message that contains a row. */
enum kl_rc kl_topic__open_rows(struct kl_slice rest, const struct kl_table *table, struct kl_topic__row *ret_now,
    struct kl_topic__row *ret_before);
/* Appends the message key: the text of a single-column primary key, or a JSON object for a composite key. */
enum kl_rc kl_topic__put_key(struct kl_buf *out, const struct kl_topic__row *r, struct kl_arena *arena);
/* The schemas with which a row message is rendered. */
struct kl_topic__versions {
    const struct kl_table *written;
    const struct kl_table *newer; /* a later version, whose added columns the row receives, or NULL */
};
/* Decodes a message into `ret`. A row's key and payload are rendered into `text`, which must be empty. `versions` is
 * empty if the message needs no schema. */
enum kl_rc kl_topic__decode(const struct kl_topic__head *head, struct kl_slice rest, struct kl_topic__versions versions,
    struct kl_arena *arena, struct kl_buf *text, struct kl_message *ret, struct kl_err *err);

/* ---- iterating over a partition (log.c); needs no lock ---- */
struct kl_topic__stored {
    uint64_t offset;
    size_t size;
    struct kl_topic__head head; /* zeroed if it is corrupt; its strings are valid until the iterator moves */
    bool is_corrupt;
};
/* Opens an iterator at the partition's first stored message from `offset` on. The caller ends it with kl_iter_end. */
struct kl_iter *kl_topic__iterate(struct kl_topic_log *ts, uint32_t topic, uint32_t partition, uint64_t offset);
/* Describes the message at the iterator. Returns false at the end of the partition or after an error. */
bool kl_topic__current(struct kl_iter *it, struct kl_topic__stored *ret);

/* Describes the first stored message from `at` on, or with `backward` the last one up to it, without the strings of
 * its header. Returns KL_E_NOT_FOUND if there is none. */
enum kl_rc kl_topic__find_stored(struct kl_topic_log *ts, uint32_t topic, struct kl_delivery at, bool backward,
    struct kl_topic__stored *ret, struct kl_err *err);

/* ---- conditions.c ---- */
/* The compiled condition of a topic source, bound to one version of its table. Immutable. */
struct kl_topic__condition {
    _Atomic unsigned refs;
    struct kl_table *table; /* holds a reference */
    struct kl_arena arena;
    struct kl_expr *expr;
};
/* Returns a new reference to a topic source's condition from the cache, or compiles the condition. With `shares`, a
 * newly compiled one is cached for later calls. Returns NULL and sets err if the text is not valid for the table. */
struct kl_topic__condition *kl_topic__condition_get(
    struct kl_topic_log *ts, struct kl_table *table, const char *text, bool shares, struct kl_err *err);
/* Releases one reference. Accepts NULL. */
void kl_topic__condition_unref(struct kl_topic__condition *c);
/* Empties the cache of compiled source conditions. Conditions that are still referenced stay valid. */
void kl_topic__conditions_clear(struct kl_topic_log *ts);

/* ---- export.c ---- */
/* Returns a new reference to a stored schema of the topic. Acquires state_lock. */
enum kl_rc kl_topic__find_schema(struct kl_topic_log *ts, const struct kl_topic *topic, struct kl_topic__schema_id id,
    struct kl_table **ret, struct kl_err *err);

/* ---- retention.c ---- */
/* Deletes all records of the topics that are no longer in the catalog. Blocks. */
enum kl_rc kl_topic__sweep_dropped(struct kl_topic_log *ts, struct kl_catalog *catalog, struct kl_err *err);
/* Applies a KL_TOPIC_TRIM in the current commit. Requires publish_lock. The value is:
 *
 *     number of gaps afterward varint | their bytes varint | end of the log when they were counted, varint |
 *     offsets of the messages to evict, each a varint */
enum kl_rc kl_topic__put_trim(struct kl_topic_log *ts, struct kl_topic__state *s, const struct kl_topic_op *op,
    struct kl_batch *batch, struct kl_err *err);
/* Reads a message's header from the store. Returns KL_E_NOT_FOUND if the message has been removed. Needs no lock. */
enum kl_rc kl_topic__read_head(struct kl_topic_log *ts, uint32_t topic, uint32_t partition, uint64_t offset,
    struct kl_topic__head *ret, struct kl_err *err);
/* Returns true if kl_topic__read_head failed only because the message was just removed or is corrupt. Callers that
 * collect statistics ignore these errors. */
static inline bool kl_topic__is_unreadable(enum kl_rc rc) { return rc == KL_E_NOT_FOUND || rc == KL_E_CORRUPT; }

#endif

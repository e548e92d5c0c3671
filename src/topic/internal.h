/* What the files of topic/ share. Not for other folders. */
#ifndef KL_TOPIC_INTERNAL_H
#define KL_TOPIC_INTERNAL_H

#include "topic/topic.h"

#include <pthread.h>

/* One partition's log. Messages begin .. end can be read. A commit under way makes it first .. next. */
struct kl_topic__log {
    uint64_t begin, end, end_bytes; /* guarded by state_lock */
    uint64_t first, next, bytes;    /* guarded by publish_lock; bytes: of all messages ever written */
};
/* What memory has of a topic: from its first use until it is dropped. */
struct kl_topic__state {
    uint32_t id, n_logs;
    unsigned refs; /* kl_topics.states, and whoever uses it without state_lock; guarded by that */
    struct kl_topic__log *logs;
    struct kl_map groups;            /* partition u32, name -> struct kl_progress; guarded by state_lock */
    bool has_groups;                 /* all that have a record are in `groups`; guarded by state_lock */
    struct kl_map schemas;           /* table id u32, version u32 -> struct kl_table, counted; guarded by state_lock */
    struct kl_topic_waiter *waiters; /* guarded by state_lock */
};
struct kl_topics {
    struct kl_store *store;
    struct kl_topic_commits commits;
    pthread_mutex_t publish_lock; /* from kl_publish to kl_publish_end */
    pthread_mutex_t state_lock;   /* taken for moments; inside publish_lock */
    struct kl_map states;         /* topic id u32 -> struct kl_topic__state; guarded by state_lock */
    struct kl_map leases;         /* see leases.c; guarded by state_lock */
    size_t leases_swept;          /* how many were left then; the same */
    struct kl_map conditions;     /* see conditions.c; guarded by state_lock */
    _Atomic uint64_t published, consumed, acknowledged; /* messages since the start */
};

/* ---- log.c ---- */
struct kl_topic__key {
    char data[14];
    size_t len;
};
/* Of the log family: topic id u32 | partition u16 | offset u64. */
void kl_topic__message_key(struct kl_topic__key *k, uint32_t topic, uint32_t partition, uint64_t offset);
bool kl_topic__is_message(struct kl_slice key); /* and not a schema */
/* Of the meta family: kind u8 | topic id u32 | partition u16; a group's name follows. */
void kl_topic__meta_key(
    struct kl_buf *out, enum kl_meta_kind kind, uint32_t topic, uint32_t partition, struct kl_slice group);
/* With state_lock. n_logs: partitions of the topic. */
enum kl_rc kl_topic__state_get(
    struct kl_topics *ts, uint32_t topic, uint32_t n_logs, struct kl_topic__state **ret, struct kl_err *err);
void kl_topic__state_unref(struct kl_topic__state *s); /* with state_lock */
/* Of topics that the catalog has no more. */
void kl_topic__forget_dropped(struct kl_topics *ts, struct kl_catalog *catalog);
/* Where a partition begins now, as the commit under way writes it. With publish_lock. */
void kl_topic__put_log(
    struct kl_topics *ts, struct kl_topic__state *s, uint32_t partition, uint64_t first, struct kl_batch *batch);
/* The table as it was when a row was written, counted. KL_E_CORRUPT: its record is missing. With state_lock. */
enum kl_rc kl_topic__schema(struct kl_topics *ts, struct kl_topic__state *s, uint32_t table, uint32_t version,
    struct kl_table **ret, struct kl_err *err);
/* Puts the table into the batch unless a commit has brought it along before. */
enum kl_rc kl_topic__put_schema(struct kl_topics *ts, struct kl_topic__state *s, const struct kl_table *t,
    struct kl_batch *batch, struct kl_err *err);
void kl_topic__forget_schemas(struct kl_topic__state *s); /* with state_lock: they are read and written again */
void kl_topic__forget_groups(struct kl_topic__state *s);  /* with state_lock: they are read again */

/* ---- group.c ---- */
enum kl_rc kl_topic__check_partition(const struct kl_topic *t, int64_t partition, struct kl_err *err); /* -1: any */
enum kl_rc kl_topic__check_group(struct kl_slice group, struct kl_err *err);
/* Reads the records of all groups unless memory has them. With state_lock, as what follows. */
enum kl_rc kl_topic__read_groups(struct kl_topics *ts, struct kl_topic__state *s, struct kl_err *err);
/* KL_E_NOT_FOUND: the group was never there. KL_E_CORRUPT: its record is damaged. */
enum kl_rc kl_topic__find_group(struct kl_topics *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_slice name, struct kl_progress **ret, struct kl_err *err);
enum kl_rc kl_topic__find_or_begin(struct kl_topics *ts, struct kl_topic__state *s, uint32_t partition,
    struct kl_consume *c, struct kl_progress **ret, struct kl_err *err);
/* Memory alone is asked; NULL. */
struct kl_progress *kl_topic__known_group(const struct kl_topic__state *s, uint32_t partition, struct kl_slice name);
/* Of a key of kl_topic__state.groups. */
void kl_topic__read_group_id(struct kl_slice id, uint32_t *ret_partition, struct kl_slice *ret_name);
uint64_t kl_topic__starting_offset(const struct kl_consume *c, const struct kl_topic__log *l);
/* Acknowledges in memory and puts the group's record into the batch, unless the next operation of the commit (or NULL)
 * will write it. */
enum kl_rc kl_topic__put_ack(struct kl_topics *ts, struct kl_topic__state *s, const struct kl_topic_op *op,
    const struct kl_topic_op *next, struct kl_batch *batch, struct kl_err *err);
void kl_topic__unclaim(struct kl_topics *ts, const struct kl_topic_op *op);
/* With state_lock. Its record stays. */
void kl_topic__forget_group(struct kl_topic__state *s, uint32_t partition, struct kl_slice name);

/* ---- leases.c, with state_lock ---- */
/* After leases of the group were given, lengthened or ended. */
void kl_topic__tell_leases(
    struct kl_topics *ts, const struct kl_topic__state *s, uint32_t partition, struct kl_slice group);
/* Gives a group that was just read the leases that were told last. */
void kl_topic__lay_leases(
    struct kl_topics *ts, uint32_t topic, uint32_t partition, struct kl_slice group, struct kl_progress *p);

/* ---- wait.c ---- */
/* Whoever waits for messages of the partition; -1: of any. With state_lock. */
void kl_topic__wake(struct kl_topic__state *s, int partition);
void kl_topic__wake_dropped(struct kl_topics *ts, struct kl_cat *cat); /* who waits for a topic that is gone */

/* ---- message.c ---- */
struct kl_topic__head {
    uint8_t op;      /* enum kl_change_op, or KL_TOPIC__PUBLISHED */
    uint8_t payload; /* enum kl_payload */
    uint64_t at;     /* bytes of the log before it */
    int64_t timestamp_ms;
    struct kl_slice user;
};
#define KL_TOPIC__PUBLISHED 3
#define KL_TOPIC__ERASED 4 /* its user was erased: nothing but the head is left, without the user */
/* A message of a row, or with payload KEY of its key alone. KL_E_CORRUPT: the row cannot be read. */
enum kl_rc kl_topic__encode_row(
    struct kl_buf *out, const struct kl_topic__head *head, const struct kl_change *c, struct kl_err *err);
void kl_topic__encode_erased(struct kl_buf *out, const struct kl_topic__head *head);
void kl_topic__encode_text(
    struct kl_buf *out, const struct kl_topic__head *head, struct kl_slice key, struct kl_slice value);
enum kl_rc kl_topic__head_decode(struct kl_slice record, struct kl_topic__head *ret, struct kl_slice *ret_rest);
/* Table id and version of a message with a row; false: it needs none. */
bool kl_topic__schema_of(
    const struct kl_topic__head *head, struct kl_slice rest, uint32_t *ret_table, uint32_t *ret_version);
/* Key and payload, written into `text`, which is empty. table: as kl_topic__schema has it, or NULL. */
enum kl_rc kl_topic__decode(const struct kl_topic__head *head, struct kl_slice rest, const struct kl_table *table,
    struct kl_arena *arena, struct kl_buf *text, struct kl_message *ret, struct kl_err *err);

/* ---- conditions.c ---- */
/* The condition of a source, bound to one version of its table. Immutable. */
struct kl_topic__condition {
    _Atomic unsigned refs;
    struct kl_table *table; /* counted */
    struct kl_arena arena;
    struct kl_expr *expr;
};
/* Returns a shared condition or compiles a new one, counted. With `shares`, later calls find the new one. Returns NULL
 * and sets err if the text does not fit the table. */
struct kl_topic__condition *kl_topic__condition_get(
    struct kl_topics *ts, struct kl_table *table, const char *text, bool shares, struct kl_err *err);
/* Releases one reference. Accepts NULL. */
void kl_topic__condition_unref(struct kl_topic__condition *c);
/* Stops sharing all conditions. Those that are in use stay valid. */
void kl_topic__conditions_clear(struct kl_topics *ts);

/* ---- retention.c ---- */
/* What a message's record begins with. KL_E_NOT_FOUND: it is gone. Without a lock. */
enum kl_rc kl_topic__read_head(struct kl_topics *ts, uint32_t topic, uint32_t partition, uint64_t offset,
    struct kl_topic__head *ret, struct kl_err *err);
/* Of that: a message that was removed a moment ago, or is damaged. Others can still be told of. */
static inline bool kl_topic__says_nothing(enum kl_rc rc) { return rc == KL_E_NOT_FOUND || rc == KL_E_CORRUPT; }

#endif

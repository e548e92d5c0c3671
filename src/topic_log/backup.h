/* Copies the stored records of topics to a backup, and loads them into new topics. The records are the messages, their
 * schemas, the start of each partition, and the positions of the groups. All functions may block. */
#ifndef KL_TOPIC_LOG_BACKUP_H
#define KL_TOPIC_LOG_BACKUP_H

#include "topic_log/topic_log.h"

/* Callback that receives a record or its deletion, which is valid only during the call. */
typedef enum kl_rc kl_visit_topic_record(void *ctx, const struct kl_op *op, struct kl_err *err);

/* ---- backup.c ---- */

struct kl_topic_record {
    enum { KL_TOPIC_MESSAGE, KL_TOPIC_SCHEMA, KL_TOPIC_START, KL_TOPIC_POSITION, KL_TOPIC_BITMAP } kind;
    uint32_t topic, partition;
    uint64_t offset;         /* set for KL_TOPIC_MESSAGE and KL_TOPIC_BITMAP */
    uint32_t table, version; /* set for KL_TOPIC_SCHEMA */
    struct kl_slice group;   /* set for KL_TOPIC_POSITION and KL_TOPIC_BITMAP */
};
/* Parses the key of an operation. Returns false unless it writes a topic's record or deletes a group's record. */
bool kl_topic_record_parse(const struct kl_op *op, struct kl_topic_record *ret);
/* Visits a topic's records at the snapshot, in the partitions that this Raft group serves. */
enum kl_rc kl_topic_each_record(struct kl_topic_log *ts, struct kl_snapshot *snap, uint32_t topic,
    kl_visit_topic_record *visit, void *ctx, struct kl_err *err);
/* Returns the user whose erasure removes the record, or an empty string. If there is one, appends the placeholder that
 * the erasure would leave to `out`. */
struct kl_slice kl_topic_record_owner(const struct kl_op *op, struct kl_buf *out);

/* ---- load.c ---- */

struct kl_topic_load;
struct kl_topic_load_host {
    void *ctx;
    /* Visits the records of the backup, and then their changes in its log. It is called up to three times. */
    enum kl_rc (*read)(void *ctx, kl_visit_topic_record *visit, void *visit_ctx, struct kl_err *err);
    enum kl_rc (*allocate_ids)(void *ctx, uint32_t n, uint32_t *ret_first, struct kl_err *err);
    /* Returns the time up to which the user's messages must be erased, or 0. */
    int64_t (*erased_us)(void *ctx, struct kl_slice user);
    kl_visit_topic_record *write;
    /* Returns true if a message of a partition in the backup must be loaded without its content. */
    bool (*omits)(void *ctx, struct kl_slice user, uint32_t partition);
};
/* Creates an empty load, which belongs to the calling thread. */
struct kl_topic_load *kl_topic_load_new(struct kl_topic_log *ts);
/* Adds a topic, by its id in the backup and its number of declared partitions. */
void kl_topic_load_add(struct kl_topic_load *l, uint32_t old_id, uint32_t n_partitions);
/* Writes the records of the added topics under new ids, which sweeps skip until the load is freed. */
enum kl_rc kl_topic_load_run(struct kl_topic_load *l, const struct kl_topic_load_host *host, struct kl_err *err);
/* Returns the id under which a topic was loaded, or 0 if it was not added. */
uint32_t kl_topic_load_id(const struct kl_topic_load *l, uint32_t old_id);
/* Frees a load. The next sweep removes the records of its topics that are not in the catalog. Accepts NULL. */
void kl_topic_load_free(struct kl_topic_load *l);

#endif

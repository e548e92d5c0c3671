/* Consuming, acknowledging and publishing: what statements, HTTP and WebSocket have in common. */
#ifndef KL_ENGINE_TOPICS_TOPICS_H
#define KL_ENGINE_TOPICS_TOPICS_H

#include "engine/shard/writer.h"

void kl__topics_open(struct kl_engine *e); /* once its commit log is there */

/* Removes what retention allows to go, and what dropped topics left, and gives the disk back. On the background
 * thread. */
void kl__topics_sweep(struct kl_engine *e);

/* Takes from groups what they have given up: without it that would wait for a consumer. On the background thread. */
void kl__topics_give_up(struct kl_engine *e);

/* The holder of messages: an account, or one of the consumers that it has named. Never 0. */
uint64_t kl__consumer_id(struct kl_slice name, const struct kl_session *s);
/* Of an operation; given: -1 when it names none. `upto`: it acknowledges all up to an offset, by default everywhere. */
uint32_t kl__topic_partition(int given, bool upto);
/* The newest definition, counted. KL_E_NOT_FOUND "Topic 'a.b' does not exist". */
enum kl_rc kl__topic_find(
    struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_topic **ret, struct kl_err *err);

/* The topic of the mails that accounts need. Its tokens open the accounts of all users. */
#define KL__MAILS_NAMESPACE "auth"
#define KL__MAILS_TOPIC "mails"
/* Whether the caller may use the topic at all: that of mails is closed to a service account for some users. */
enum kl_rc kl__topic_may_use(
    struct kl_engine *e, const struct kl_session *s, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
/* Whether the caller may consume as that group. A service account for some users has groups of its own, since messages
 * that are not for it count as handled there. *ret_acts_for: for kl__consume, from the arena. */
enum kl_rc kl__topic_may_consume(struct kl_engine *e, const struct kl_session *s, struct kl_slice group,
    struct kl_arena *arena, struct kl_slice *ret_acts_for, struct kl_err *err);
/* The account that receives messages. */
struct kl__consumer {
    enum kl_role role;
    struct kl_slice acts_for; /* messages of other users are skipped */
};
/* Hands out messages as kl_topic_take does, and makes durable what goes with it: the position of a group that begins,
 * messages that go to the dead-letter topic. Blocks: in the query pool. */
enum kl_rc kl__consume(struct kl_engine *e, struct kl_consume *c, struct kl__consumer by, kl_visit_message *visit,
    void *ctx, struct kl_err *err);

/* Puts an operation into the commit under way, after checking it. On a writer, or in a transaction of its own. */
enum kl_rc kl__topic_add(struct kl__writer *w, const struct kl_topic_op *op, struct kl_err *err);
/* The same as a commit of its own. Blocks. */
enum kl_rc kl__topic_commit_wait(struct kl_engine *e, const struct kl_topic_op *op, struct kl_err *err);
/* Lets a group go on elsewhere, in one partition or (-1) in all. It begins there when it is new.
 * KL_FROM_SKIP: one message of one partition counts as acknowledged, whoever holds it. Blocks. */
struct kl__seek {
    struct kl_topic *topic;
    struct kl_slice group;
    int partition;
    enum kl_consume_from from;
    uint64_t offset;
    int64_t time_us;
};
enum kl_rc kl__topic_seek(struct kl_engine *e, const struct kl__seek *s, struct kl_err *err);

/* Forgets how far a group has come. KL_E_NOT_FOUND: there is none. Blocks. */
enum kl_rc kl__topic_drop_group(struct kl_engine *e, struct kl_topic *t, struct kl_slice group, struct kl_err *err);

/* Operations as a command of their own. They and what they point to live until `finish`, which runs on the loop. */
struct kl__topic_commit {
    struct kl__cmd cmd;
    const struct kl_topic_op *ops;
    size_t n;
};
void kl__topic_commit_init(struct kl__topic_commit *x, struct kl_engine_loop *l, const struct kl_topic_op *ops,
    size_t n, void (*finish)(struct kl_task *t));

#endif

/* Consuming, acknowledging and publishing messages. Shared by SQL statements, HTTP and WebSocket. */
#ifndef KL_MODULES_TOPICS_TOPICS_H
#define KL_MODULES_TOPICS_TOPICS_H

#include "sql/plan/plan.h"
#include "storage/writer/writer.h"
#include "topic_log/topic_log.h"

void kl__topics_open(struct kl_engine *e); /* Opens the engine's topics. Call after the commit log has been opened. */

/* Removes messages that are past their retention or belong to dropped topics. Called by a timer. */
void kl__topics_sweep(struct kl_engine *e);

/* Removes messages that have reached max_deliveries from their groups, and sends them to the dead-letter topic if there
 * is one. Otherwise this would happen only when a consumer polls. Called by a timer. */
void kl__topics_dead_letter_exhausted(struct kl_engine *e);

/* Returns the id of a lease holder, which is an account or one of its named consumers. The id is never 0. */
uint64_t kl__consumer_id(struct kl_slice name, const struct kl_session *s);
/* Returns the partition of an operation. `requested` is -1 if the client named none. The default is all partitions for
 * an acknowledgment up to an offset (`upto`), and partition 0 otherwise. */
uint32_t kl__topic_partition(int requested, bool upto);
/* Returns the latest definition of a topic, with a reference that the caller must release. Returns KL_E_NOT_FOUND if
 * the topic does not exist. */
enum kl_rc kl__topic_find(
    struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_topic **ret, struct kl_err *err);

/* The topic for account emails. Its messages contain tokens that give access to any user's account. */
#define KL__MAILS_NAMESPACE "auth"
#define KL__MAILS_TOPIC "mails"
/* Checks that the caller may use the topic. Access to auth.mails and auth.erasures is denied to agents, and to service
 * accounts that act for only some users. */
enum kl_rc kl__topic_may_use(
    struct kl_engine *e, const struct kl_session *s, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
/* Checks that the caller may publish to the topic. A service account that acts for only some users may not if a
 * connector uses the topic, because the receiver would trust a message that names another tenant's user. */
enum kl_rc kl__topic_may_publish(
    struct kl_engine *e, const struct kl_session *s, const struct kl_topic *t, struct kl_err *err);
/* Returns the account to which a published message belongs: the caller if it is a bound service account, also while it
 * acts as a user, and otherwise none. Other tenants do not receive such a message. */
struct kl_slice kl__topic_publisher(const struct kl_session *s);
/* Returns true if the group is named after the account, optionally followed by '/' and a suffix. Names contain no '/',
 * so a group belongs to only one account. */
bool kl__topic_is_own_group(struct kl_slice group, struct kl_slice account);
/* Checks that the caller may consume as the consumer group. A service account that acts for only some users must use
 * its own groups, because consuming acknowledges the other users' messages in that group. *ret_acts_for is allocated in
 * the arena, for use with kl__consume. */
enum kl_rc kl__topic_may_consume(struct kl_engine *e, const struct kl_session *s, struct kl_slice group,
    struct kl_arena *arena, struct kl_slice *ret_acts_for, struct kl_err *err);
/* The account that receives messages. */
struct kl__consumer {
    enum kl_role role;
    /* Pattern that matches the users on whose behalf the account acts; messages of other users are skipped. */
    struct kl_slice acts_for;
};
/* Delivers messages like kl_topic_take, and commits the resulting state: the position of a new group, and messages for
 * the dead-letter topic. Blocks, so call it in the query pool. */
enum kl_rc kl__consume(struct kl_engine *e, struct kl_consume *c, struct kl__consumer by, kl_visit_message *visit,
    void *ctx, struct kl_err *err);
/* Rejects an ACK by a consumer who may not read a source of the topic (audience.c). Reads only the catalog, so it does
 * not follow the dead letters of connectors. Any thread. */
enum kl_rc kl__topic_check_acknowledger(
    struct kl_engine *e, const struct kl_topic *topic, struct kl__consumer by, struct kl_err *err);

/* Commits a single topic operation and waits for the commit. */
enum kl_rc kl__topic_commit_wait(struct kl_engine *e, const struct kl_topic_op *op, struct kl_err *err);
/* Commits topic operations atomically and waits for the commit. */
enum kl_rc kl__topic_commit_all(struct kl_engine *e, const struct kl_topic_op *ops, size_t n, struct kl_err *err);
/* A request to move a group's position in one partition, or in all if partition is -1. A new group starts at that
 * position. KL_FROM_SKIP instead acknowledges one message in one partition, regardless of which consumer holds it. */
struct kl__seek {
    struct kl_topic *topic;
    struct kl_slice group;
    int partition;
    enum kl_consume_from from;
    uint64_t offset;
    int64_t time_us;
};
/* Computes the offset in one partition that a seek moves the group to. */
enum kl_rc kl__topic_seek_offset(
    struct kl_engine *e, const struct kl__seek *s, uint32_t partition, uint64_t *ret, struct kl_err *err);
/* Moves a group's position and waits for the commit. */
enum kl_rc kl__topic_seek(struct kl_engine *e, const struct kl__seek *s, struct kl_err *err);

/* Deletes a group's positions and waits for the commit. Returns KL_E_NOT_FOUND if the group does not exist. */
enum kl_rc kl__topic_drop_group(struct kl_engine *e, struct kl_topic *t, struct kl_slice group, struct kl_err *err);

/* A command that commits topic operations. The operations and their data must remain valid until `finish`, which runs
 * on the event loop. */
struct kl__topic_commit {
    struct kl__cmd cmd;
    const struct kl_topic_op *ops;
    size_t n;
};
/* Initializes the command. The caller then posts x->cmd with kl__cmd_post. */
void kl__topic_commit_init(struct kl__topic_commit *x, struct kl_engine_loop *l, const struct kl_topic_op *ops,
    size_t n, void (*finish)(struct kl_task *t));

#endif

/* Consuming, acknowledging and publishing messages. See topics.h. */
#include "auth/agent.h"
#include "modules/topics/audience.h"
#include "modules/topics/connectors.h"
#include "modules/topics/route.h"
#include "storage/writer/cursors.h"
#include "storage/writer/pool.h"
#include "storage/writer/ranges.h"
#include "storage/writer/relay.h"
#include "topic_log/erasure.h"
#include "topic_log/positions.h"
#include "txn/topic_ops.h"

#include <stdlib.h>
#include <xxhash.h>

#define TAKES_MAX 100 /* limit on consecutive fetches that return only skipped messages or dead letters */

/* Uses XXH3 because, unlike kl_slice_hash, it gives the same result on every node of a cluster. */
uint64_t kl__consumer_id(struct kl_slice name, const struct kl_session *s) {
    return XXH3_64bits_withSeed(name.ptr, name.len, XXH3_64bits(s->actor.ptr, s->actor.len)) | 1;
}

uint32_t kl__topic_partition(int requested, bool upto) {
    if (requested >= 0) {
        return (uint32_t)requested;
    }
    return upto ? KL_TOPIC_ALL_PARTITIONS : 0;
}

enum kl_rc kl__topic_find(
    struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_topic **ret, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(c);
    *ret = kl_cat_topic(cat, kl_cat_resolve_namespace(cat, ns), name);
    if (*ret != NULL) {
        kl_topic_ref(*ret);
    }
    kl_cat_release(cat);
    if (*ret == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Topic '%.*s.%.*s' does not exist", KL_FMT(ns), KL_FMT(name));
    }
    return KL_OK;
}

enum kl_rc kl__topic_may_use(
    struct kl_engine *e, const struct kl_session *s, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    struct kl_arena arena;
    struct kl_slice acts_for;
    KL_TRY(kl_agent_need_namespace(s, ns, err));

    /* A forged message in auth.erasures would make other systems delete the data of another tenant's user. */
    bool is_mails = kl_slice_ieq_str(name, KL__MAILS_TOPIC);
    if (!kl_slice_ieq_str(ns, KL__MAILS_NAMESPACE) || !(is_mails || kl_slice_ieq_str(name, "erasures"))) {
        return KL_OK;
    }
    KL_TRY(kl_agent_reject(s, is_mails ? "access to topic auth.mails" : "access to topic auth.erasures", err));
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl_acts_for(e->options.store, s, &arena, &acts_for, err);
    if (rc == KL_OK && !kl_slice_eq_str(acts_for, "") && !kl_slice_eq_str(acts_for, "%")) {
        rc = kl_fail(err, KL_E_PERMISSION_DENIED,
            "permission denied for topic auth.%.*s: it contains the %s of all users, but service account \"%.*s\" "
            "may act only for \"%.*s\"",
            KL_FMT(name), is_mails ? "emails" : "erasures", KL_FMT(s->user), KL_FMT(acts_for));
        kl_err_hint(err, "Use a service account without FOR.");
    }
    kl_arena_deinit(&arena);
    return rc;
}

enum kl_rc kl__topic_may_consume(struct kl_engine *e, const struct kl_session *s, struct kl_slice group,
    struct kl_arena *arena, struct kl_slice *ret_acts_for, struct kl_err *err) {
    KL_TRY(kl__reject_connector_group(e, group, err));
    KL_TRY(kl_acts_for(e->options.store, s, arena, ret_acts_for, err));
    if (ret_acts_for->len == 0 || kl__topic_is_own_group(group, s->user)) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_PERMISSION_DENIED,
        "service account \"%.*s\" may act only for \"%.*s\", so it can use only its own consumer groups: \"%.*s\" or "
        "\"%.*s/<name>\"",
        KL_FMT(s->user), KL_FMT(*ret_acts_for), KL_FMT(s->user), KL_FMT(s->user));
}

/* ---- committing operations ---- */

static enum kl_rc add_all(struct kl__writer *w, const struct kl_topic_op *ops, size_t n, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl__topic_add(w, &ops[i], err));
    }
    return KL_OK;
}

static enum kl_rc apply_commit(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    KL_ASSERT_ON_WRITER(w);
    const struct kl__topic_commit *x = KL_CONTAINER_OF(c, const struct kl__topic_commit, cmd);
    (void)s;
    return add_all(w, x->ops, x->n, &c->err);
}

void kl__topic_commit_init(struct kl__topic_commit *x, struct kl_engine_loop *l, const struct kl_topic_op *ops,
    size_t n, void (*finish)(struct kl_task *t)) {
    *x = (struct kl__topic_commit){.ops = ops, .n = n};
    x->cmd = (struct kl__cmd){.engine = l->engine,
        .loop = l->loop,
        .shard = KL_SHARD_META,
        .apply = apply_commit,
        .finish = finish,
        .reads_batch = true};
}

/* A command that commits topic operations while the caller waits. */
struct awaited_ops {
    struct kl__awaited wait;
    const struct kl_topic_op *ops;
    size_t n;
};

static enum kl_rc apply_awaited(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct awaited_ops *x = KL_CONTAINER_OF(c, const struct awaited_ops, wait.cmd);
    (void)s;
    return add_all(w, x->ops, x->n, &c->err);
}

static enum kl_rc commit_ops(void *ctx, const struct kl_topic_op *ops, size_t n, struct kl_err *err) {
    struct awaited_ops x = {.ops = ops, .n = n};
    if (n == 0) {
        return KL_OK;
    }
    kl__awaited_init(&x.wait, ctx, KL_SHARD_META, apply_awaited);
    x.wait.cmd.reads_batch = true;
    return kl__awaited_end(&x.wait, kl__cmd_post(&x.wait.cmd), err);
}

static enum kl_rc delete_range(void *ctx, enum kl_cf cf, struct kl_slice from, struct kl_slice to, struct kl_err *err) {
    return kl__remove_ranges(ctx, KL_SHARD_META, &(struct kl__range){cf, from, to}, 1, err);
}

static void relay_leases(void *ctx, const struct kl_buf *record) {
    struct kl_engine *e = ctx;
    if (e->replication.relay_out != NULL) {
        kl__relay_send(e, KL__RELAY_LEASES, KL_SHARD_META, record);
    }
}

enum kl_rc kl__topic_commit_wait(struct kl_engine *e, const struct kl_topic_op *op, struct kl_err *err) {
    return commit_ops(e, op, 1, err);
}

enum kl_rc kl__topic_commit_all(struct kl_engine *e, const struct kl_topic_op *ops, size_t n, struct kl_err *err) {
    return commit_ops(e, ops, n, err);
}

uint32_t kl_engine_shard_partitions(const struct kl_engine *e) { return kl__is_sharded(e) ? e->user_shards : 0; }

static uint32_t count_shards(void *engine) { return kl_engine_shard_partitions(engine); }

static int64_t shard_epoch(void *engine, uint16_t shard) {
    return ((const struct kl_engine *)engine)->sharding->shards[shard].served_epoch;
}

static enum kl_rc fence_shard(void *engine, uint16_t shard, struct kl_err *err) {
    return kl__fence_shard(engine, shard, NULL, NULL, err);
}

static enum kl_rc history_start(void *engine, int64_t *ret, struct kl_err *err) {
    return kl__cursors_history_start(engine, ret, err);
}

void kl__topics_open(struct kl_engine *e) {
    kl__audience_install();
    e->topics = kl_topic_log_open(e->options.store,
        &(struct kl_topic_commits){e, commit_ops, delete_range, e->options.follows ? relay_leases : NULL});
    kl_topic_log_set_catalog(e->topics, kl_engine_catalog(e));
    kl_topic_log_set_history(e->topics, history_start);
    kl_topic_log_set_sharding(e->topics, &(struct kl_topic_sharding){count_shards, shard_epoch, fence_shard});
}

void kl__topics_sweep(struct kl_engine *e) {
    struct kl_err err;
    enum kl_rc rc = kl_topic_log_sweep(e->topics, e->options.catalog, kl_clock_wall_ms(), &err);
    if (rc != KL_OK && !e->stopping) {
        kl_log_warn("topic", "old messages could not be removed: %s", err.msg);
    }
}

/* ---- consuming, and committing the resulting state ---- */

struct follow_up {
    struct kl_engine *engine;
    struct kl_topic_op *ops;
    size_t n, cap;
    struct kl_arena texts;
    /* State of the current request. */
    const struct kl_consume *consume;
    struct kl__audience audience;
    struct kl_topic *dead_letter; /* holds a reference; NULL if there is no dead-letter topic */
    kl_visit_message *visit;
    void *ctx;
    size_t shown;
};

static void add_op(struct follow_up *f, struct kl_topic_op op) {
    KL_GROW(f->ops, f->cap, f->n + 1);
    f->ops[f->n++] = op;
}

static struct kl_topic_op op_of(const struct kl_consume *c, enum kl_topic_op_kind kind, uint32_t partition) {
    return (struct kl_topic_op){
        .kind = kind, .topic = c->topic, .group = c->group, .consumer = c->consumer, .partition = partition};
}

/* Builds the dead-letter message: a JSON object with topic_id, partition_id, offset, group_id, deliveries, reason and
 * payload. A payload that is not valid JSON becomes a string, and one that would make the message too large becomes
 * null. The member is_json distinguishes a payload that was itself a JSON string or null. */
static struct kl_slice describe_failure(struct follow_up *f, const struct kl_message *m) {
    struct kl_buf b = {0};
    kl_buf_puts(&b, "{\"topic_id\":");
    kl_json_str(&b, f->consume->topic->qualified);
    kl_buf_printf(
        &b, ",\"partition_id\":%u,\"offset\":%llu,\"group_id\":", m->partition, (unsigned long long)m->offset);
    kl_json_str(&b, f->consume->group);
    kl_buf_printf(&b, ",\"deliveries\":%u,\"reason\":", m->deliveries - 1);
    kl_json_str(&b, kl_slice_str(m->reason != NULL ? m->reason : "not acknowledged"));
    const size_t head = b.len;
    const bool is_json = m->payload.ptr != NULL && kl_json_valid(m->payload);
    if (is_json && strchr("\"n", kl_slice_trim(m->payload).ptr[0]) != NULL) {
        kl_buf_puts(&b, ",\"is_json\":true");
    }
    kl_buf_puts(&b, ",\"payload\":");
    if (m->payload.ptr == NULL) {
        kl_buf_puts(&b, "null");
    } else if (is_json) {
        kl_buf_slice(&b, m->payload);
    } else {
        kl_json_str(&b, m->payload);
    }
    /* If the dead letter is too large, replace its payload with null. The payload is still available in the original
     * topic. */
    if (b.failed || b.len >= KL_MESSAGE_MAX) {
        b.failed = false;
        b.len = head;
        kl_buf_puts(&b, ",\"payload\":null");
    }
    kl_buf_putc(&b, '}');
    struct kl_slice copy = b.failed ? KL_SLICE_NONE : kl_arena_dup(&f->texts, kl_buf_view(&b));
    kl_buf_deinit(&b);
    return copy;
}

/* Persists the delivery count of a redelivered message. The message may fail every time, so the count must survive
 * restarts. */
static void persist_deliveries(struct follow_up *f, const struct kl_message *m) {
    const struct kl_topic_op *last = f->n > 0 ? &f->ops[f->n - 1] : NULL;
    bool is_added = last != NULL && last->kind == KL_TOPIC_KEEP && last->partition == m->partition;
    if (m->deliveries > 1 && !is_added) {
        add_op(f, op_of(f->consume, KL_TOPIC_KEEP, m->partition));
    }
}

/* Passes a message to the consumer, unless it has reached max_deliveries or is hidden from the consumer.
 * Those messages are acknowledged instead, and exhausted ones are also sent to the dead-letter topic. */
static enum kl_rc handle_message(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct follow_up *f = ctx;
    bool hidden;
    KL_TRY(kl__audience_check(&f->audience, m, &hidden, err));
    if (!m->exhausted && !hidden) {
        f->shown++;
        persist_deliveries(f, m);
        return f->visit(f->ctx, m, err);
    }
    bool has_failed = !hidden && (m->payload.ptr != NULL || m->reason != NULL); /* otherwise its user was erased */
    if (has_failed && f->dead_letter != NULL && f->consume->group.len > 0) {
        struct kl_slice value = describe_failure(f, m), origin;
        const struct kl_delivery at = {.partition = m->partition, .offset = m->offset};
        if (value.ptr == NULL ||
            kl_topic_origin_of(f->engine->topics, f->consume->topic, at, &f->texts, &origin) != KL_OK) {
            return kl_fail(err, KL_E_TOO_LARGE, "too many messages for the dead-letter topic in one request");
        }
        add_op(f, (struct kl_topic_op){.kind = KL_TOPIC_PUBLISH,
                      .topic = f->dead_letter,
                      .partition = m->partition >= KL_SHARD_PARTITION0 ? m->partition : 0,
                      .key = m->key.ptr ? kl_arena_dup(&f->texts, m->key) : KL_SLICE_NONE,
                      .value = value,
                      .origin = origin,
                      .group = kl_arena_dup(&f->texts, kl__message_publisher(m)),
                      .user = kl_arena_dup(&f->texts, m->user)});
    }
    if (f->consume->group.len > 0) {
        struct kl_topic_op ack = op_of(f->consume, KL_TOPIC_ACK, m->partition);
        ack.offset = m->offset;
        ack.is_loss = has_failed && f->dead_letter == NULL;
        add_op(f, ack);
    }
    return KL_OK;
}

static struct kl_topic *find_dead_letter(struct kl_engine *e, const struct kl_topic *t) {
    struct kl_slice name = kl_slice_str(t->options.dead_letter);
    struct kl_topic *found = NULL;
    struct kl_err err;
    for (size_t i = 0; i < name.len; i++) {
        if (name.ptr[i] == '.' && kl__topic_find(e->options.catalog, kl_slice(name.ptr, i), kl_slice_from(name, i + 1),
                                      &found, &err) != KL_OK) {
            return NULL; /* the dead-letter topic has been dropped */
        }
    }
    return found;
}

static enum kl_rc commit_follow_up(void *ctx, struct kl_err *err) {
    struct follow_up *f = ctx;
    const struct kl_consume *c = f->consume;
    for (uint32_t i = 0; c->began && kl_topic_next_partition(f->engine->topics, c->topic, &i); i++) {
        if (c->partition < 0 || i == (uint32_t)c->partition) {
            add_op(f, op_of(c, KL_TOPIC_KEEP, i));
        }
    }
    return commit_ops(f->engine, f->ops, f->n, err);
}

/* Fetches one batch of messages. Sets *ret_more if messages were fetched but none was passed to the consumer. */
static enum kl_rc take_batch(struct follow_up *f, struct kl_consume *c, bool *ret_more, struct kl_err *err) {
    f->n = 0;
    kl_arena_reset(&f->texts);
    c->began = false;
    KL_TRY(kl_topic_take(f->engine->topics, c, handle_message, f, err));
    *ret_more = c->group.len > 0 && c->count > 0 && f->shown == 0;
    return KL_OK;
}

enum kl_rc kl__consume(struct kl_engine *e, struct kl_consume *c, struct kl__consumer by, kl_visit_message *visit,
    void *ctx, struct kl_err *err) {
    KL_TRY(kl__topic_check_sources(e, c->topic, by, err));
    struct follow_up f = {.engine = e,
        .consume = c,
        .audience = {.engine = e, .topic = c->topic, .by = by, .group = c->group},
        .visit = visit,
        .ctx = ctx,
        .dead_letter = find_dead_letter(e, c->topic)};
    enum kl_rc rc = KL_OK;
    bool more = true;
    c->commit = commit_follow_up;
    /* A socket's node repeats its requests, and a poll of all partitions may miss a Raft group. */
    c->is_unconfirmed = c->max_held > 0 ? e->cluster != NULL : c->partition < 0 && kl__has_other_groups(e);
    kl_arena_init(&f.texts, 0);
    for (int i = 0; rc == KL_OK && more && i < TAKES_MAX; i++) {
        rc = take_batch(&f, c, &more, err);
    }
    c->count = f.shown;
    kl_arena_deinit(&f.texts);
    kl__audience_deinit(&f.audience);
    kl_topic_unref(f.dead_letter);
    free(f.ops);
    return rc;
}

/* ---- exhausted messages of groups without an active consumer ---- */

/* Acknowledges and dead-letters the topic's messages that have reached max_deliveries and whose last lease has
 * expired. */
static enum kl_rc dead_letter_exhausted(struct kl_engine *e, struct kl_topic *t, struct kl_err *err) {
    struct kl_topic_group groups[100]; /* consumer groups that do not fit are handled by the next call */
    struct kl_arena names;
    enum kl_rc rc = KL_OK;
    kl_arena_init(&names, 0);
    size_t n =
        t->options.max_deliveries > 0 ? kl_topic_find_exhausted(e->topics, t, &names, groups, KL_LEN(groups)) : 0;
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        struct kl_consume c = {.topic = t,
            .group = groups[i].name,
            .consumer = 1,
            .partition = (int)groups[i].partition,
            .exhausted_only = true,
            .limit = KL_CONSUME_MAX};
        rc = kl__consume(e, &c, (struct kl__consumer){.role = KL_ROLE_SYSTEM}, NULL, NULL, err);
    }
    kl_arena_deinit(&names);
    return rc;
}

void kl__topics_dead_letter_exhausted(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_topics(cat) && !e->stopping; i++) {
        struct kl_topic *t = kl_cat_topic_at(cat, i);
        struct kl_err err;
        if (dead_letter_exhausted(e, t, &err) != KL_OK && !e->stopping) {
            kl_log_warn("topic",
                "could not process the messages of topic \"%.*s\" that reached their delivery limit: %s",
                KL_FMT(t->qualified), err.msg);
        }
    }
    kl_cat_release(cat);
}

/* ---- moving and dropping groups ---- */

enum kl_rc kl__topic_seek_offset(
    struct kl_engine *e, const struct kl__seek *s, uint32_t partition, uint64_t *ret, struct kl_err *err) {
    struct kl_topic_position at;
    KL_TRY(kl_topic_position(e->topics, s->topic, partition, KL_SLICE_NONE, &at, err));
    switch (s->from) {
    case KL_FROM_EARLIEST:
        *ret = at.begin;
        return KL_OK;
    case KL_FROM_TIME:
        return kl_topic_offset_at(e->topics, s->topic, partition, s->time_us / 1000, ret, err);
    case KL_FROM_OFFSET:
        *ret = s->offset;
        if (s->offset > at.end) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "partition %u of topic \"%.*s\" ends at offset %llu, before offset %llu", partition,
                KL_FMT(s->topic->qualified), (unsigned long long)at.end, (unsigned long long)s->offset);
        }
        return KL_OK;
    default:
        *ret = at.end;
        return KL_OK;
    }
}

/* Acknowledges one message. The consumer id 0 matches any holder. */
static enum kl_rc skip_message(struct kl_engine *e, const struct kl__seek *s, struct kl_err *err) {
    const struct kl_topic_op op = {.kind = KL_TOPIC_ACK,
        .topic = s->topic,
        .group = s->group,
        .partition = (uint32_t)s->partition,
        .offset = s->offset};
    return commit_ops(e, &op, 1, err);
}

enum kl_rc kl__topic_seek(struct kl_engine *e, const struct kl__seek *s, struct kl_err *err) {
    if (s->from == KL_FROM_SKIP) {
        return skip_message(e, s, err);
    }

    struct kl_consume c = {.topic = s->topic, .group = s->group, .consumer = 1, .partition = s->partition};
    struct follow_up f = {.consume = &c};
    enum kl_rc rc = KL_OK;
    for (uint32_t i = 0; rc == KL_OK && i < s->topic->options.partitions; i++) {
        if (s->partition < 0 || i == (uint32_t)s->partition) {
            struct kl_topic_op op = op_of(&c, KL_TOPIC_SEEK, i);
            rc = kl__topic_seek_offset(e, s, i, &op.offset, err);
            add_op(&f, op);
        }
    }
    if (rc == KL_OK && f.n == 0) {
        rc = kl_fail(
            err, KL_E_NOT_FOUND, "topic \"%.*s\" has no partition %d", KL_FMT(s->topic->qualified), s->partition);
    }

    if (rc == KL_OK) {
        rc = commit_ops(e, f.ops, f.n, err);
    }
    free(f.ops);
    return rc;
}

enum kl_rc kl__topic_drop_group(struct kl_engine *e, struct kl_topic *t, struct kl_slice group, struct kl_err *err) {
    KL_TRY(kl__reject_connector_group(e, group, err));
    struct kl_consume c = {.topic = t, .group = group, .consumer = 1};
    struct follow_up f = {.consume = &c};
    enum kl_rc rc = KL_OK;
    for (uint32_t i = 0; i < t->options.partitions; i++) {
        struct kl_topic_position at;
        rc = kl_topic_position(e->topics, t, i, group, &at, err);
        if (rc == KL_OK || rc == KL_E_CORRUPT) {
            add_op(&f, op_of(&c, KL_TOPIC_FORGET, i));
        } else if (rc != KL_E_NOT_FOUND) {
            break;
        }
    }
    bool known = rc == KL_OK || rc == KL_E_NOT_FOUND || rc == KL_E_CORRUPT;
    rc = f.n > 0 && known ? commit_ops(e, f.ops, f.n, err) : rc;
    free(f.ops);
    return rc;
}

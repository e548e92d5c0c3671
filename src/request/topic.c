/* Runs the topic statements CONSUME, ACK, NACK, PUBLISH, and ALTER TOPIC .. SET GROUP or DROP GROUP. */
#include "auth/agent.h"
#include "modules/topics/connectors.h"
#include "modules/topics/route.h"
#include "modules/topics/topics.h"
#include "request/groups/inbox.h"
#include "request/run.h"
#include "sql/exec/channel_call.h"
#include "storage/writer/channels.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "txn/topic_ops.h"

/* Checks that the session may use the topic and, for CONSUME, ACK and NACK, that it may consume in the statement's
 * group. */
static enum kl_rc check_group(
    struct kl__run *r, const struct kl_plan *plan, struct kl_slice *ret_acts_for, struct kl_err *err) {
    bool named = plan->kind == KL_PLAN_CONSUME || plan->kind == KL_PLAN_ACK || plan->kind == KL_PLAN_NACK;
    *ret_acts_for = KL_SLICE_NONE;
    KL_TRY(kl__topic_may_use(r->engine, r->ctx.session, plan->topic->ns, plan->topic->name, err));
    if (named) {
        KL_TRY(
            kl__topic_may_consume(r->engine, r->ctx.session, plan->topic->group, r->request->arena, ret_acts_for, err));
    }
    if (plan->kind != KL_PLAN_PUBLISH && plan->kind != KL_PLAN_ACK) {
        return KL_OK;
    }

    struct kl_topic *t;
    const struct kl__consumer by = {r->ctx.session->role, *ret_acts_for};
    KL_TRY(kl__topic_find(kl__run_catalog(r), plan->topic->ns, plan->topic->name, &t, err));
    enum kl_rc rc = plan->kind == KL_PLAN_ACK ? kl__topic_check_acknowledger(r->engine, t, by, err)
                                              : kl__topic_may_publish(r->engine, r->ctx.session, t, err);
    kl_topic_unref(t);
    return rc;
}

/* ---- CONSUME, which runs in the query pool ---- */

/* The messages that one statement delivers to a consumer group. Allocated in the request's arena. */
struct kl__deliveries {
    struct kl__deliveries *next;
    struct kl_slice ns, topic, group;
    uint64_t consumer;
    struct kl_delivery *messages;
    size_t n;
};

struct consume_result {
    struct kl__rows *rows;
    struct kl_slice topic;
    struct kl__deliveries *deliveries; /* records the delivered messages; NULL if the statement has no group */
};

static enum kl_rc add_message(void *ctx, const struct kl_message *m, struct kl_err *err) {
    struct consume_result *a = ctx;
    if (a->deliveries != NULL) {
        a->deliveries->messages[a->deliveries->n++] = (struct kl_delivery){m->offset, m->partition, m->deliveries};
    }
    const struct kl_val vals[] = {kl_val_text(a->topic), kl_val_int(KL_T_INT, m->partition),
        kl_val_i64((int64_t)m->offset), m->key.ptr ? kl_val_text(m->key) : kl_val_null(KL_T_TEXT),
        kl_val_str(KL_T_BYTES, m->payload), kl_val_i64(m->timestamp_ms),
        m->user.len > 0 ? kl_val_text(m->user) : kl_val_null(KL_T_TEXT), kl_val_text(kl_slice_str(m->op)),
        kl_val_int(KL_T_INT, m->deliveries), m->actor.len > 0 ? kl_val_text(m->actor) : kl_val_null(KL_T_TEXT),
        m->cause.len > 0 ? kl_val_text(m->cause) : kl_val_null(KL_T_TEXT)};
    return a->rows->sink.row(&a->rows->sink, vals, err);
}

/* Returns the position at which a CONSUME starts. By default, a statement without a group reads the most recent
 * existing messages, because it does not wait for new ones. */
static enum kl_topic_start start_of(const struct kl_plan_topic *p) {
    switch (p->from) {
    case KL_FROM_EARLIEST:
        return KL_START_EARLIEST;
    case KL_FROM_OFFSET:
        return KL_START_OFFSET;
    case KL_FROM_TIME:
        return KL_START_TIME;
    case KL_FROM_LATEST:
        return p->group.len > 0 ? KL_START_LATEST : KL_START_NEWEST;
    default:
        return p->group.len > 0 ? KL_START_UNSEEN : KL_START_NEWEST;
    }
}

/* Adds an empty list of delivered messages to the request, so that they can be released if the response does not reach
 * the client. */
static enum kl_rc track_deliveries(
    struct kl__run *r, const struct kl_plan_topic *p, struct kl__deliveries **ret, struct kl_err *err) {
    struct kl_arena *arena = r->request->arena;
    struct kl__deliveries *deliveries = KL_ARENA_NEW(arena, struct kl__deliveries);
    struct kl_delivery *messages = KL_ARENA_ARRAY(arena, struct kl_delivery, p->limit);
    const struct kl_slice ns = kl_arena_dup(arena, p->ns), topic = kl_arena_dup(arena, p->name),
                          group = kl_arena_dup(arena, p->group);
    KL_TRY_ALLOC(
        deliveries != NULL && messages != NULL && ns.ptr != NULL && topic.ptr != NULL && group.ptr != NULL, err);
    *deliveries = (struct kl__deliveries){.next = r->request->deliveries,
        .ns = ns,
        .topic = topic,
        .group = group,
        .consumer = kl__consumer_id(p->consumer, r->ctx.session),
        .messages = messages};
    *ret = r->request->deliveries = deliveries;
    return KL_OK;
}

void kl_engine_exec_undelivered(struct kl_engine_loop *l, struct kl_exec *x) {
    for (const struct kl__deliveries *a = x->deliveries; a != NULL; a = a->next) {
        struct kl_topic *t;
        struct kl_err err;
        if (a->n > 0 && kl__topic_find(l->engine->options.catalog, a->ns, a->topic, &t, &err) == KL_OK) {
            /* if the topic was dropped, there is nothing to release */
            const struct kl_topic_op holder = {.topic = t, .group = a->group, .consumer = a->consumer};
            kl__topic_give_back(l->engine, &holder, a->messages, a->n);
            kl_topic_unref(t);
        }
    }
    x->deliveries = NULL;
}

/* Runs a CONSUME statement on topic t, and sends the messages to the request's sink as rows. */
static enum kl_rc consume(struct kl__run *r, const struct kl_plan_topic *p, struct kl_topic *t, struct kl_err *err) {
    struct kl_consume c = {.topic = t,
        .group = p->group,
        .consumer = kl__consumer_id(p->consumer, r->ctx.session),
        .partition = p->partition,
        .start = start_of(p),
        .offset = p->offset,
        .time_ms = p->time_us / 1000,
        .limit = p->limit};
    struct consume_result a = {.topic = t->qualified};
    struct kl_slice acts_for;
    KL_TRY(check_group(r, r->stmts[r->current].bound.plan, &acts_for, err));
    if (p->group.len > 0) {
        KL_TRY(track_deliveries(r, p, &a.deliveries, err));
    }
    a.rows = kl__rows_new(r->ctx.charge);
    enum kl_rc rc = kl__begin_fixed_result(r, &a.rows->sink, err);
    const struct kl__consumer by = {r->ctx.session->role, acts_for};
    if (rc == KL_OK) {
        rc = kl__consume_anywhere(r->engine, &c, by, add_message, &a, err);
    }
    if (rc == KL_OK) {
        rc = kl__rows_send(a.rows, r->request->sink, err);
    }
    kl__rows_free(a.rows);
    return rc;
}

static void consume_in_pool(struct kl__run *r) {
    const struct kl_plan_topic *p = r->stmts[r->current].bound.plan->topic;
    struct kl_topic *t;
    r->rc = kl__topic_find(kl__run_catalog(r), p->ns, p->name, &t, r->err);
    if (r->rc == KL_OK) {
        r->rc = consume(r, p, t, r->err);
        kl_topic_unref(t);
    }
    kl__run_resume(r);
}

/* ---- the other statements, which run as commands on a writer thread ---- */

struct kl__topic_stmt {
    struct kl__topic_commit commit;
    struct kl__run *run;
    struct kl_topic *topic; /* the statement's topic; holds a reference */
    struct kl_topic_op op, result;
};

/* Sends the group's position as one row per partition. If there are several partitions, those in which the group has
 * acknowledged nothing are omitted. */
static enum kl_rc send_positions(const struct kl__run *r, const struct kl_topic_op *op, const struct kl__topic_item *at,
    size_t n, struct kl_err *err) {
    uint32_t n_rows = 0;
    struct kl_sink *to = r->request->sink;
    KL_TRY(kl__begin_fixed_result(r, to, err));
    for (uint32_t i = 0; i < n; i++) {
        const struct kl_val vals[] = {kl_val_text(op->topic->qualified), kl_val_text(op->group),
            kl_val_int(KL_T_INT, at[i].at.partition), kl_val_i64((int64_t)at[i].acknowledged - 1)};
        if (n == 1 || at[i].acknowledged > 0) {
            KL_TRY(to->row(to, vals, err));
            n_rows++;
        }
    }
    to->end(to, n_rows);
    return KL_OK;
}

/* Sends the result of ACK, which is the group's position. If the ACK matched no message, sends a notice instead, unless
 * all messages up to the offset are already acknowledged. In that case the statement is a retry, and gets the same
 * result as the first time. */
static enum kl_rc send_ack_result(struct kl__run *r, const struct kl_topic_op *op, uint64_t n_messages,
    const struct kl__topic_item *at, size_t n, struct kl_err *err) {
    bool is_open = false;
    for (size_t i = 0; i < n; i++) {
        is_open |= at[i].acknowledged < at[i].next && at[i].acknowledged <= op->offset;
    }
    if (op->kind == KL_TOPIC_ACK_UPTO && n_messages == 0 && is_open) {
        kl__run_message(r, 0, "Nothing was acknowledged: this consumer holds no message %s offset %llu",
            op->topic->options.fair ? "at" : "up to", (unsigned long long)op->offset);
        return KL_OK;
    }
    return send_positions(r, op, at, n, err);
}

/* Reads the group's positions on this node, and sends them as the result of ACK. */
static enum kl_rc send_local_ack_result(
    struct kl__run *r, const struct kl_topic_op *op, uint64_t n_messages, struct kl_err *err) {
    bool all = op->partition == KL_TOPIC_ALL_PARTITIONS;
    uint32_t first = all ? 0 : op->partition, n = all ? op->topic->options.partitions : 1;
    struct kl__topic_item *items = KL_ARENA_ARRAY(r->request->arena, struct kl__topic_item, n);
    KL_TRY_ALLOC(items != NULL, err);
    for (uint32_t i = 0; i < n; i++) {
        struct kl_topic_position at = {0};
        enum kl_rc rc = kl_topic_position(r->engine->topics, op->topic, first + i, op->group, &at, err);
        if (rc != KL_OK && !(all && rc == KL_E_NOT_FOUND)) {
            return rc;
        }
        items[i] = (struct kl__topic_item){.at.partition = first + i, .acknowledged = at.acknowledged, .next = at.next};
    }
    return send_ack_result(r, op, n_messages, items, n, err);
}

static enum kl_rc send_publish_result(struct kl__run *r, const struct kl_topic_op *result, struct kl_err *err) {
    const struct kl_val vals[] = {kl_val_int(KL_T_INT, result->partition), kl_val_i64((int64_t)result->offset)};
    KL_TRY(kl__begin_fixed_result(r, r->request->sink, err));
    KL_TRY(r->request->sink->row(r->request->sink, vals, err));
    r->request->sink->end(r->request->sink, 1);
    return KL_OK;
}

static void finish(struct kl_task *t) {
    struct kl__cmd *cmd = KL_CONTAINER_OF(t, struct kl__cmd, task);
    struct kl__topic_stmt *x = KL_CONTAINER_OF(cmd, struct kl__topic_stmt, commit.cmd);
    struct kl__run *r = x->run;
    r->rc = cmd->rc;
    if (r->rc != KL_OK) {
        *r->err = cmd->err;
    } else if (x->op.kind == KL_TOPIC_PUBLISH) {
        r->rc = send_publish_result(r, &x->result, r->err);
    } else {
        r->rc = send_local_ack_result(r, &x->op, x->result.offset, r->err);
    }
    kl_topic_unref(x->topic);
    r->resume(r);
}

/* Returns the operation of a PUBLISH or ACK statement. */
static struct kl_topic_op make_op(const struct kl_plan *plan, const struct kl_session *s, struct kl_topic *t) {
    const struct kl_plan_topic *p = plan->topic;
    struct kl_topic_op op = {.kind = p->upto ? KL_TOPIC_ACK_UPTO : KL_TOPIC_ACK,
        .topic = t,
        .key = p->key,
        .value = p->value,
        .group = p->group,
        .consumer = kl__consumer_id(p->consumer, s),
        .partition = kl__topic_partition(p->partition, p->upto),
        .offset = p->offset};
    if (plan->kind == KL_PLAN_PUBLISH) {
        op.kind = KL_TOPIC_PUBLISH;
        op.group = kl__topic_publisher(s);
    }
    return op;
}

static enum kl_rc route_ack(struct kl__run *r, const struct kl_plan *plan, struct kl_topic *t) {
    const struct kl_topic_op op = make_op(plan, r->ctx.session, t);
    kl__scoped_topic_call call = kl__topic_call_of(plan->topic->upto ? KL__TOPIC_ACK_UPTO : KL__TOPIC_ACK, &op);
    KL_TRY(kl__topic_route(r->engine, &call, r->err));
    return send_ack_result(r, &op, call.n_acknowledged, call.items, call.n_items, r->err);
}

/* Runs SET GROUP or DROP GROUP in the Raft groups that own the partitions. */
static enum kl_rc route_group_change(struct kl__run *r, const struct kl_plan_topic *p, struct kl_topic *t) {
    kl__scoped_topic_call call = {.verb = KL__TOPIC_SEEK,
        .from = p->from,
        .on = {.topic = t,
            .group = p->group,
            .partition = p->partition,
            .offset = p->offset,
            .time_ms = p->time_us / 1000}};
    if (p->change == KL_TOPIC_DROP_GROUP) {
        KL_TRY(kl__reject_connector_group(r->engine, p->group, r->err));
        call.verb = KL__TOPIC_FORGET;
    } else if (p->from == KL_FROM_SKIP) {
        call.verb = KL__TOPIC_ACK;
    } else if (p->from == KL_FROM_OFFSET && p->offset > 0 && p->partition < 0) {
        return kl_fail(
            r->err, KL_E_INVALID_INPUT, "SET GROUP with an offset requires PARTITION if sharding is enabled");
    }
    return kl__topic_route(r->engine, &call, r->err);
}

static enum kl_rc nack_message(struct kl__run *r, const struct kl_plan *plan, struct kl_topic *t) {
    struct kl_topic_op op = make_op(plan, r->ctx.session, t);
    kl__scoped_topic_call call = kl__topic_call_of(KL__TOPIC_NACK, &op);
    call.reason = op.value;
    call.delay_ns = plan->topic->delay_s * 1000000000ll;
    KL_TRY(kl__is_sharded(r->engine) ? kl__topic_route(r->engine, &call, r->err)
                                     : kl_topic_nack(r->engine->topics, &op, call.delay_ns, r->err));
    kl__run_message(
        r, 0, "Message %llu of partition %u will be delivered again", (unsigned long long)op.offset, op.partition);
    return KL_OK;
}

static enum kl_rc seek(struct kl__run *r, const struct kl_plan_topic *p, struct kl_topic *t) {
    const struct kl__seek s = {.topic = t,
        .group = p->group,
        .partition = p->partition,
        .from = p->from,
        .offset = p->offset,
        .time_us = p->time_us};
    KL_TRY(kl__is_sharded(r->engine) ? route_group_change(r, p, t) : kl__topic_seek(r->engine, &s, r->err));
    kl__run_message(r, 0, "Group '%.*s' of topic '%.*s' was moved", KL_FMT(p->group), KL_FMT(t->qualified));
    return KL_OK;
}

static enum kl_rc drop_group(struct kl__run *r, const struct kl_plan_topic *p, struct kl_topic *t) {
    KL_TRY(
        kl__is_sharded(r->engine) ? route_group_change(r, p, t) : kl__topic_drop_group(r->engine, t, p->group, r->err));
    kl__run_message(r, 0, "Dropped group '%.*s' of topic '%.*s'", KL_FMT(p->group), KL_FMT(t->qualified));
    return KL_OK;
}

/* Runs NACK, SET GROUP, DROP GROUP, or ACK with sharding, in the query pool, and then resumes the request. */
static void change_group_in_pool(struct kl__run *r) {
    const struct kl_plan *plan = r->stmts[r->current].bound.plan;
    struct kl_topic *t;
    r->rc = kl__topic_find(kl__run_catalog(r), plan->topic->ns, plan->topic->name, &t, r->err);
    if (r->rc == KL_OK) {
        if (plan->kind == KL_PLAN_ACK) {
            r->rc = route_ack(r, plan, t);
        } else if (plan->kind == KL_PLAN_NACK) {
            r->rc = nack_message(r, plan, t);
        } else if (plan->topic->change == KL_TOPIC_DROP_GROUP) {
            r->rc = drop_group(r, plan->topic, t);
        } else {
            r->rc = seek(r, plan->topic, t);
        }
        kl_topic_unref(t);
    }
    kl__run_resume(r);
}

/* Posts an ACK or PUBLISH to a writer thread as a command. On success, `finish` is called after the commit. */
static enum kl_rc post_commit(struct kl__run *r, const struct kl_plan *plan) {
    struct kl__topic_stmt *x = KL_ARENA_NEW(r->request->arena, struct kl__topic_stmt);
    KL_TRY_ALLOC(x != NULL, r->err);
    x->run = r;
    KL_TRY(kl__topic_find(kl__run_catalog(r), plan->topic->ns, plan->topic->name, &x->topic, r->err));
    x->op = make_op(plan, r->ctx.session, x->topic);
    x->op.result = &x->result;
    kl__topic_commit_init(&x->commit, r->engine_loop, &x->op, 1, finish);
    enum kl_rc rc = kl__cmd_post(&x->commit.cmd);
    if (rc != KL_OK) {
        kl_topic_unref(x->topic);
    }
    return rc;
}

/* Checks leadership and permissions for a topic statement, and posts it to the query pool or a writer thread. */
static enum kl_rc start(struct kl__run *r, const struct kl_plan *plan) {
    struct kl_slice acts_for;
    bool only_peeks = plan->kind == KL_PLAN_CONSUME && plan->topic->group.len == 0;
    if (r->engine->follows && !only_peeks) {
        return kl__fail_not_leader(r->engine, r->err);
    }
    KL_TRY(check_group(r, plan, &acts_for, r->err));
    if ((plan->kind == KL_PLAN_ACK && !kl__is_sharded(r->engine)) || plan->kind == KL_PLAN_PUBLISH) {
        return post_commit(r, plan);
    }
    if (plan->kind == KL_PLAN_CONSUME) {
        return kl__run_to_pool(r, consume_in_pool);
    }
    return kl__run_to_pool(r, change_group_in_pool);
}

void kl__topic_start(struct kl__run *r) {
    enum kl_rc rc = start(r, r->stmts[r->current].bound.plan);
    if (rc != KL_OK) {
        r->rc = rc;
        kl__run_resume(r);
    }
}

enum kl_rc kl__topic_in_transaction(
    struct kl__run *r, const struct kl_plan *plan, struct kl__writer *w, struct kl_err *err) {
    struct kl_topic *t;
    struct kl_slice acts_for;
    KL_TRY(check_group(r, plan, &acts_for, err));
    KL_TRY(kl__topic_find(kl__run_catalog(r), plan->topic->ns, plan->topic->name, &t, err));
    struct kl_topic_op op = make_op(plan, r->ctx.session, t);
    /* Fail the commit if the message is already acknowledged, so that the transaction that processes the message takes
     * effect only once. */
    op.exclusive = op.kind == KL_TOPIC_ACK;
    enum kl_rc rc = kl__is_sharded(r->engine) ? kl__inbox_add_op(w, op, err) : kl__topic_add(w, &op, err);
    kl_topic_unref(t);
    KL_TRY(rc);
    kl__run_message(r, 1, plan->kind == KL_PLAN_ACK ? "Acknowledged offset %llu" : "Published 1 message",
        (unsigned long long)op.offset);
    return KL_OK;
}

/* ---- pg_notify() and broadcasts ---- */

bool kl__statement_notifies(const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan, *query = kl_plan_is_dml(p) ? p->write->query : p;
    return query != NULL && query->uses & KL_USES_NOTIFY && s->bound.explain == KL_EXPLAIN_NONE;
}

/* Returns the topic that a channel names, or NULL. A role without access to topics cannot learn whether one exists. */
static struct kl_topic *topic_of_channel(const struct kl_cat *cat, const struct kl_session *s, struct kl_slice name) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    if (dot == NULL || kl_auth_may(s->role, KL_MAY_CONSUME, NULL) != KL_OK) {
        return NULL;
    }
    struct kl_slice ns = kl_slice(name.ptr, (size_t)(dot - name.ptr));
    return kl_cat_topic(cat, kl_cat_resolve_namespace(cat, ns), kl_slice_from(name, ns.len + 1));
}

/* Sets *ret to the private writer of the transaction in which a function is called. */
static enum kl_rc find_transaction(struct kl__run *r, const char *action, struct kl__writer **ret, struct kl_err *err) {
    *ret = r->writer != NULL ? r->writer : kl__writer_current();
    if (*ret == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "%s cannot be called in this statement", action);
    }
    return (*ret)->kind == KL__PRIVATE ? KL_OK : KL_E_NEEDS_POOL;
}

enum kl_rc kl__broadcast(
    struct kl_sequence_calls *calls, const struct kl_session *s, const struct kl_broadcast *b, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(calls, struct kl__run, sequences);
    struct kl__writer *w;
    KL_TRY(kl_agent_require_scope(s, KL_AGENT_WRITE_SHARED, "a broadcast, which other users can receive,", err));
    if (b->is_relayed && !r->request->is_server_sql) {
        return kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for kalam_channel_send(); use realtime.send()");
    }
    KL_TRY(find_transaction(r, "realtime.send()", &w, err));
    if (kl__broadcast_must_wait(r->engine, s)) {
        KL_TRY(kl__run_may_wait(r) ? kl__broadcast_wait(r->engine, s, &r->ctx.until, err) : KL_E_NEEDS_POOL);
    }
    return kl__broadcast_add(w, s, b, err);
}

enum kl_rc kl__notify(struct kl_sequence_calls *calls, const struct kl_session *s, struct kl_slice channel,
    struct kl_slice payload, struct kl_err *err) {
    struct kl__run *r = KL_CONTAINER_OF(calls, struct kl__run, sequences);
    struct kl__writer *w;
    KL_TRY(kl_agent_require_scope(s, KL_AGENT_WRITE, "pg_notify()", err));
    KL_TRY(find_transaction(r, "pg_notify()", &w, err));

    struct kl_topic *topic = topic_of_channel(w->cat, s, channel);
    if (topic == NULL) {
        return kl__notification_add(w, s, channel, payload, err);
    }
    KL_TRY(kl__topic_may_use(r->engine, s, kl_slice_str(topic->ns), kl_slice_str(topic->name), err));
    KL_TRY(kl__topic_may_publish(r->engine, s, topic, err));
    const struct kl_topic_op op = {
        .kind = KL_TOPIC_PUBLISH, .topic = topic, .value = payload, .group = kl__topic_publisher(s)};
    return kl__topic_add(w, &op, err);
}

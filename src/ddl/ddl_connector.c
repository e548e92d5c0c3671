/* A statement validates its options in the query pool, where it may block. The metadata writer then commits the record,
 * the consumer group and any new topic together. */
#include "ddl/ddl_connector.h"
#include "catalog/topics/audience.h"
#include "modules/topics/connector_groups.h"
#include "sql/plan/connector.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "topic_log/shards.h"
#include "topic_log/unread.h"

#define TABLE_PARTITIONS 8
#define NAME_BYTES_MAX (KL_GROUP_NAME_MAX - strlen(KL_CONNECTOR_GROUP_PREFIX))

/* ---- consumer groups ---- */

enum group_change { START_EARLIEST, START_LATEST, START_IF_MISSING, FORGET };

/* Adds the creation or deletion of the connector's group to the commit of the catalog change. */
static enum kl_rc change_group(
    const struct kl_connector *c, struct kl_topic *topic, enum group_change how, struct kl_err *err) {
    struct kl__writer *w = kl__writer_current();
    char group[KL_GROUP_NAME_MAX + 1];
    struct kl_topic_op op = {
        .kind = how == FORGET ? KL_TOPIC_FORGET : KL_TOPIC_SEEK, .topic = topic, .group = kl_connector_group(c, group)};
    for (; kl_topic_next_partition(w->engine->topics, topic, &op.partition); op.partition++) {
        struct kl_topic_position at;
        if (how == START_IF_MISSING &&
            kl_topic_position(w->engine->topics, topic, op.partition, op.group, &at, &(struct kl_err){0}) == KL_OK) {
            continue;
        }
        KL_TRY(kl_topic_position(w->engine->topics, topic, op.partition, KL_SLICE_NONE, &at, err));
        op.offset = how == START_EARLIEST ? at.begin : at.end;
        KL_TRY(kl_publisher_add(w->publisher, &op, err));
    }
    return KL_OK;
}

/* Creates the group of a new outgoing connector. By default, the first group of a topic receives the waiting messages.
 * That decision is stored as the option `start`, from which the other Raft groups create their part of the group. */
static enum kl_rc create_group(struct kl_connector *c, struct kl_topic *topic, struct kl_err *err) {
    bool has_had_group = true;
    if (!c->owns_topic && kl_connector_option(c, "start", NULL) == NULL) {
        KL_TRY(kl_topic_has_had_group(kl__writer_current()->engine->topics, topic, &has_had_group, err));
    }
    if (!has_had_group) {
        KL_ASSERT(c->n_options < KL_CONNECTOR_OPTIONS_MAX);
        c->options[c->n_options++] = (struct kl_connector_option){.name = "start", .value = "earliest"};
    }
    bool is_earliest = strcmp(kl_connector_option(c, "start", "latest"), "earliest") == 0;
    return change_group(c, topic, is_earliest ? START_EARLIEST : START_LATEST, err);
}

/* ---- CREATE ---- */

static enum kl_rc check_direction(const struct kl__ddl *d, const struct kl_connector *c, struct kl_err *err) {
    return kl__is_sharded(d->run->engine) ? kl__reject_incoming_connector(NULL, c, err) : KL_OK;
}

struct counts {
    size_t all, threaded;
};

static enum kl_rc count_connector(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct counts *counts = ctx;
    if (strcmp(c->kind, "webhook") != 0 && ++counts->threaded > KL_CONNECTORS_THREADED_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "there can be at most %d connectors that are not webhooks",
            KL_CONNECTORS_THREADED_MAX);
    }
    if (++counts->all > KL_CONNECTORS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "there can be at most %d connectors", KL_CONNECTORS_MAX);
    }
    return KL_OK;
}

/* Creates the topic of FROM TABLE, with a source for each operation. */
static enum kl_rc create_table_topic(struct kl__ddl *d, struct kl_connector *c, struct kl_err *err) {
    const struct kl_plan_connector *p = d->stmt->bound.plan->connector;
    const struct kl_table *table = kl_cat_table(kl_catalog_draft(d->catalog), p->from.ns, p->from.name);
    if (table == NULL) {
        return kl_fail_state(err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "table \"%.*s.%.*s\" does not exist",
            KL_FMT(p->from.ns), KL_FMT(p->from.name));
    }
    if (table->type == KL_TABLE_SYSTEM || table->type == KL_TABLE_VIEW || kl_temporary_number(p->from.ns) != 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "a connector cannot read a view, a system table or a temporary table");
    }

    struct kl_topic_options options = KL_TOPIC_DEFAULTS;
    options.partitions = TABLE_PARTITIONS;
    KL_TRY(kl_cat_create_topic(d->catalog, p->ns, p->name, &options, c->created_us, &c->topic_id, err));
    for (enum kl_change_op op = KL_CHANGE_INSERT; op <= KL_CHANGE_DELETE; op++) {
        const struct kl_topic_source source = {.table_id = table->id, .op = op, .payload = KL_PAYLOAD_BOTH};
        struct kl_topic *topic = kl_cat_topic_by_id(kl_catalog_draft(d->catalog), c->topic_id);
        KL_TRY(kl_cat_add_source(d->catalog, topic, &source, c->created_us, err));
    }
    return KL_OK;
}

/* Finds the topic of FROM TOPIC. The topic of erasures is created on first use. */
static enum kl_rc find_topic(struct kl__ddl *d, struct kl_connector *c, struct kl_err *err) {
    const struct kl_plan_endpoint *from = &d->stmt->bound.plan->connector->from;
    const struct kl_topic *topic = kl_cat_topic_named(kl_catalog_draft(d->catalog), c->topic);
    if (topic != NULL) {
        c->topic_id = topic->id;
        return KL_OK;
    }
    if (strcmp(c->topic, KL__ERASURES_TOPIC) != 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "topic \"%s\" does not exist", c->topic);
    }
    if (kl_cat_namespace(kl_catalog_draft(d->catalog), from->ns) == NULL) {
        KL_TRY(kl_cat_create_namespace(d->catalog, from->ns, c->created_us, err));
    }
    return kl_cat_create_topic(d->catalog, from->ns, from->name, &KL_TOPIC_DEFAULTS, c->created_us, &c->topic_id, err);
}

/* The topics that a connector's dead letters can reach if other connectors also fail to deliver them. */
struct downstream {
    const struct kl_cat *cat;
    struct kl_map topics; /* qualified name -> topic */
};

static enum kl_rc add_downstream(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct downstream *x = ctx;
    struct kl_topic *to = kl_connector_dead_letter(c, x->cat);
    if (to != NULL && kl_map_get(&x->topics, kl_slice_str(c->topic)) != NULL) {
        kl_map_put(&x->topics, to->qualified, to);
    }
    return KL_OK;
}

/* Validates the option dead_letter against the catalog and the other connectors. */
static enum kl_rc check_dead_letter(struct kl__ddl *d, const struct kl_connector *c, struct kl_err *err) {
    const struct kl_cat *cat = kl_catalog_draft(d->catalog);
    const char *name = kl_connector_option(c, "dead_letter", "");
    struct kl_topic *topic = kl_connector_dead_letter(c, cat);
    if (topic == NULL && name[0] != '\0') {
        return kl_fail(err, KL_E_NOT_FOUND, "dead-letter topic \"%.200s\" does not exist", name);
    }
    if (topic != NULL && topic->id == c->topic_id) {
        return kl_fail(err, KL_E_INVALID_SQL, "dead_letter must not be the topic that the connector reads");
    }

    struct downstream x = {.cat = cat};
    enum kl_rc rc = KL_OK;
    if (topic != NULL) {
        kl_map_put(&x.topics, topic->qualified, topic);
    }
    for (size_t known = 0; rc == KL_OK && known < x.topics.count;) {
        known = x.topics.count;
        rc = kl_connectors_each(d->run->engine->options.store, NULL, add_downstream, &x, err);
    }
    if (kl_map_get(&x.topics, kl_slice_str(c->topic)) != NULL) {
        rc = kl_fail(err, KL_E_INVALID_SQL, "dead letters would return to topic %s through other connectors", c->topic);
    }
    kl_map_deinit(&x.topics);
    return rc;
}

/* Stores a new connector. The writers are paused, so it receives every change that commits later. */
static enum kl_rc create_connector(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    struct kl_connector_change *change = d->ctx;
    struct kl_connector *c = &change->connector, existing;
    enum kl_rc rc = kl_connector_get(d->run->engine->options.store, plan->name, change->arena, &existing, err);
    if (rc == KL_OK && plan->if_not_exists) {
        return KL_E_UNCHANGED;
    }
    if (rc == KL_OK) {
        return kl_fail_state(err, KL_E_EXISTS, KL_STATE_DUPLICATE_OBJECT, "connector \"%s\" already exists", c->name);
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    kl_err_clear(err);
    KL_TRY(check_direction(d, c, err)); /* a group may have joined in the meantime */
    struct counts counts = {0};
    KL_TRY(count_connector(&counts, c, err));
    KL_TRY(kl_connectors_each(d->run->engine->options.store, NULL, count_connector, &counts, err));

    if (c->owns_topic) {
        KL_TRY(create_table_topic(d, c, err));
    } else if (c->direction == KL_CONNECTOR_OUTGOING) {
        KL_TRY(find_topic(d, c, err));
    }
    const struct kl_cat *cat = kl_catalog_draft(d->catalog);
    struct kl_slice ns = plan->connector->ns;
    if (kl_cat_namespace(cat, ns) == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "namespace \"%.*s\" does not exist", KL_FMT(ns));
    }
    KL_TRY(check_dead_letter(d, c, err));

    if (c->direction == KL_CONNECTOR_OUTGOING) {
        KL_TRY(create_group(c, kl_cat_topic_by_id(cat, c->topic_id), err));
    }
    kl_connector_put(d->change.batch, c);
    return kl__ddl_audit(d, "");
}

/* Sends the result of CREATE: the name and the generated secret, or no row if the connector existed. */
static enum kl_rc send_secret(struct kl__ddl *d, enum kl_rc rc) {
    const struct kl_connector_change *change = d->ctx;
    struct kl_sink *sink = d->run->request->sink;
    struct kl_val row[] = {kl_val_text(d->stmt->bound.plan->connector->name), kl_val_null(KL_T_TEXT)};
    KL_TRY(rc);
    if (change->generated_secret != NULL) {
        row[1] = kl_val_text(kl_slice_str(change->generated_secret));
    }
    KL_TRY(kl__begin_fixed_result(d->run, sink, d->run->err));
    if (d->change.changed) {
        KL_TRY(sink->row(sink, row, d->run->err));
    }
    sink->end(sink, d->change.changed);
    return KL_OK;
}

/* Builds the definition of a new connector, without its options. */
static enum kl_rc define_connector(
    const struct kl_plan *plan, struct kl_arena *arena, struct kl_connector *ret, struct kl_err *err) {
    const struct kl_plan_connector *p = plan->connector;
    if (plan->name.len > NAME_BYTES_MAX) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "the qualified name of a connector can have at most %zu bytes", NAME_BYTES_MAX);
    }
    if (kl_namespace_is_system(p->ns) || kl_temporary_number(p->ns) != 0) {
        return kl_fail(err, KL_E_EXEC, "cannot create a connector in namespace \"%.*s\"", KL_FMT(p->ns));
    }
    *ret = (struct kl_connector){.name = plan->name.ptr,
        .kind = p->to.kind.ptr,
        .address = p->to.address.ptr,
        .topic = plan->name.ptr,
        .owns_topic = p->from.type == KL_ENDPOINT_TABLE,
        .id = kl_random_u64(),
        .created_us = kl_clock_wall_us(),
        .error = ""};
    if (p->from.type == KL_ENDPOINT_PEER) {
        /* A namespace is restored as a whole, so the position then still matches the rows. */
        if (!kl_slice_ieq(p->ns, p->to.ns)) {
            return kl_fail(err, KL_E_INVALID_SQL, "an incoming connector must be in the same namespace as its target");
        }
        ret->direction = p->to.type == KL_ENDPOINT_TABLE ? KL_CONNECTOR_TO_TABLE : KL_CONNECTOR_TO_TOPIC;
        ret->kind = p->from.kind.ptr;
        ret->address = p->from.address.ptr;
        ret->topic = ret->position = ret->skip_position = "";
        ret->target = kl_arena_printf(arena, "%.*s.%.*s", KL_FMT(p->to.ns), KL_FMT(p->to.name));
        return ret->target != NULL ? KL_OK : kl_fail_memory(err);
    }
    if (!ret->owns_topic) {
        ret->topic = kl_arena_printf(arena, "%.*s.%.*s", KL_FMT(p->from.ns), KL_FMT(p->from.name));
    }
    return ret->topic != NULL ? KL_OK : kl_fail_memory(err);
}

/* ---- ALTER ---- */

/* Records the audience of a connector's dead letters in their topic, before the link between them ends. */
static void retire_dead_letter(struct kl_catalog *catalog, const struct kl_connector *c) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    enum kl_audience audience = KL_MAX(kl_cat_topic_audience(cat, kl_cat_topic_named(cat, c->topic)),
        kl_table_audience(cat, kl_connector_target_table(c, cat)));
    kl_cat_restrict_dead_letters(catalog, kl_connector_dead_letter(c, cat), audience);
}

/* Stores the new state or options. Each change restarts the connector, so RESUME also retries delayed messages. */
static enum kl_rc alter_connector(struct kl__ddl *d, struct kl_err *err) {
    static const char *const outcomes[] = {[KL_ALTER_CONNECTOR_SET] = "altered",
        [KL_ALTER_CONNECTOR_PAUSE] = "paused",
        [KL_ALTER_CONNECTOR_RESUME] = "resumed",
        [KL_ALTER_CONNECTOR_SKIP] = "resumed"};
    const struct kl_plan *plan = d->stmt->bound.plan;
    struct kl_connector c;
    KL_TRY(kl_connector_get(d->run->engine->options.store, plan->name, d->run->request->arena, &c, err));
    if (plan->connector->action == KL_ALTER_CONNECTOR_SKIP) {
        if (c.direction == KL_CONNECTOR_OUTGOING || c.skip_position[0] == '\0') {
            return kl_fail(err, KL_E_EXEC, "connector \"%s\" has not failed at an incoming message", c.name);
        }
        c.position = c.skip_position;
    }
    if (plan->connector->action == KL_ALTER_CONNECTOR_SET) {
        struct kl_connector_change *change = d->ctx;
        if (c.id != change->connector.id || c.version != change->connector.version) {
            return kl_fail(err, KL_E_CONFLICT, "connector \"%s\" was changed concurrently", c.name);
        }
        change->connector.position = c.position; /* it may have advanced while the options were validated */
        const struct kl_cat *cat = kl_catalog_draft(d->catalog);
        if (kl_connector_dead_letter(&c, cat) != kl_connector_dead_letter(&change->connector, cat)) {
            retire_dead_letter(d->catalog, &c);
        }
        c = change->connector;
        KL_TRY(check_dead_letter(d, &c, err));
    } else if (plan->connector->action == KL_ALTER_CONNECTOR_PAUSE) {
        c.state = KL_CONNECTOR_PAUSED;
        c.error = "";
    } else {
        KL_TRY(check_direction(d, &c, err)); /* a restore creates paused connectors */
        c.state = KL_CONNECTOR_RUNNING;
        c.error = c.skip_position = "";
    }
    c.version++;
    kl_connector_put(d->change.batch, &c);
    kl__ddl_set_message(d, "Connector '%s' %s", c.name, outcomes[plan->connector->action]);
    return kl__ddl_audit(d, "");
}

/* ---- DROP ---- */

/* Deletes a connector's records, and its group if its topic remains. */
static enum kl_rc delete_connector(
    struct kl_catalog *catalog, struct kl_batch *batch, const struct kl_connector *c, struct kl_err *err) {
    retire_dead_letter(catalog, c);
    struct kl_topic *topic = kl_cat_topic_by_id(kl_catalog_draft(catalog), c->topic_id);
    kl_connector_delete(batch, c);
    return topic != NULL ? change_group(c, topic, FORGET, err) : KL_OK;
}

struct dependents {
    struct kl__ddl *ddl;
    struct kl_slice ns, except; /* the namespace or the connector that is being dropped */
    bool cascade;
};

/* Drops one connector with its namespace, or checks that the topics that it uses remain. */
static enum kl_rc handle_dependent(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    const struct dependents *x = ctx;
    const struct kl_cat *before = kl__writer_current()->cat, *after = kl_catalog_draft(x->ddl->catalog);
    struct kl_slice ns = kl_connector_namespace(kl_slice_str(c->name));
    if (kl_slice_eq_str(x->except, c->name) || kl_cat_namespace(before, ns) == NULL) {
        return KL_OK; /* this statement or an earlier one of its transaction has dropped the connector */
    }
    if (kl_slice_ieq(ns, x->ns)) {
        if (x->cascade) {
            return delete_connector(x->ddl->catalog, x->ddl->change.batch, c, err);
        }
        return kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
            "cannot drop schema %.*s because connector %s depends on it", KL_FMT(ns), c->name);
    }
    const char *const topics[] = {
        c->direction == KL_CONNECTOR_TO_TOPIC ? c->target : c->topic, kl_connector_option(c, "dead_letter", NULL)};
    for (size_t i = 0; i < KL_LEN(topics); i++) {
        if (kl_cat_topic_named(before, topics[i]) != NULL && kl_cat_topic_named(after, topics[i]) == NULL) {
            return kl_fail_state(err, KL_E_EXEC, KL_STATE_DEPENDENT_OBJECTS_STILL_EXIST,
                "cannot drop topic %s because connector %s depends on it", topics[i], c->name);
        }
    }
    return KL_OK;
}

enum kl_rc kl__connectors_after_drop(struct kl__ddl *d, struct kl_slice ns, bool cascade, struct kl_err *err) {
    struct dependents x = {.ddl = d, .ns = ns, .cascade = cascade};
    return kl_connectors_each(d->run->engine->options.store, NULL, handle_dependent, &x, err);
}

/* Drops a connector, and the topic that FROM TABLE created. */
static enum kl_rc drop_connector(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    struct kl_kv *store = d->run->engine->options.store;
    struct kl_connector c;
    enum kl_rc rc = kl_connector_get(store, plan->name, d->run->request->arena, &c, err);
    if (rc == KL_E_NOT_FOUND && plan->if_exists) {
        kl__ddl_set_notice(d, "Connector '%.*s' does not exist (skipped)", KL_FMT(plan->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);

    const struct kl_cat *cat = kl_catalog_draft(d->catalog);
    struct kl_topic *topic = kl_cat_topic_by_id(cat, c.topic_id);
    if (topic != NULL && c.owns_topic) {
        KL_TRY(kl_cat_check_dead_letters(cat, plan->connector->ns, plan->connector->name, err));
        kl_cat_drop_topic(d->catalog, topic);
        KL_TRY(kl_connectors_each(
            store, NULL, handle_dependent, &(struct dependents){.ddl = d, .except = plan->name}, err));
    }
    KL_TRY(delete_connector(d->catalog, d->change.batch, &c, err));
    kl__ddl_set_message(d, "Connector '%s' dropped", c.name);
    return kl__ddl_audit(d, "");
}

/* ---- starting a statement ---- */

/* Computes the definition that results from CREATE or ALTER .. SET, and stores it in d->ctx. */
static enum kl_rc configure(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    const struct kl_plan_connector *p = plan->connector;
    struct kl_engine *e = d->run->engine;
    struct kl_arena *arena = d->run->request->arena;
    if (e->follows) {
        return kl__fail_not_leader(e, err);
    }
    struct kl_connector_change *change = KL_ARENA_NEW(arena, struct kl_connector_change);
    struct kl_connector_option *options = KL_ARENA_ARRAY(arena, struct kl_connector_option, p->n_options + 1);
    KL_TRY_ALLOC(change != NULL && options != NULL, err);
    for (size_t i = 0; i < p->n_options; i++) {
        options[i] = (struct kl_connector_option){.name = p->options[i].name.ptr, .value = p->options[i].value.ptr};
    }
    *change = (struct kl_connector_change){.options = options,
        .n_options = p->n_options,
        .is_new = plan->kind == KL_PLAN_CREATE_CONNECTOR,
        .arena = arena};
    d->ctx = change;
    if (plan->if_not_exists &&
        kl_connector_get(e->options.store, plan->name, arena, &change->connector, NULL) == KL_OK) {
        return KL_E_UNCHANGED; /* the peer need not be reachable */
    }
    if (change->is_new) {
        KL_TRY(define_connector(plan, arena, &change->connector, err));
    } else {
        KL_TRY(kl_connector_get(e->options.store, plan->name, arena, &change->connector, err));
    }
    KL_TRY(check_direction(d, &change->connector, err));
    return kl_connector_configure(e->connectors, change, err);
}

void kl__ddl_connector_start(struct kl__ddl *d) {
    const struct kl_plan *plan = d->stmt->bound.plan;
    bool creates = plan->kind == KL_PLAN_CREATE_CONNECTOR;
    enum kl_rc rc = creates || plan->connector->n_options > 0 ? configure(d, d->run->err) : KL_OK;
    if (creates) {
        d->end = send_secret;
    }
    if (rc != KL_OK) {
        kl__ddl_finish(d, rc == KL_E_UNCHANGED ? KL_OK : rc);
    } else if (creates) {
        kl__ddl_to_writer(d, create_connector);
    } else if (plan->kind == KL_PLAN_ALTER_CONNECTOR) {
        kl__ddl_to_writer(d, alter_connector);
    } else {
        kl__ddl_to_writer(d, drop_connector);
    }
}

/* ---- restores ---- */

/* Drops or pauses one connector. If the backup has it, kl__connector_restore replaces it afterward. */
static enum kl_rc handle_orphan(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct kl__ddl_change *change = ctx;
    struct kl_catalog *catalog = change->engine->options.catalog;
    if (kl_cat_namespace(kl_catalog_draft(catalog), kl_connector_namespace(kl_slice_str(c->name))) == NULL) {
        return delete_connector(catalog, change->batch, c, err);
    }
    const struct kl_table *before = kl_connector_target_table(c, kl__writer_current()->cat);
    const struct kl_table *after = kl_connector_target_table(c, kl_catalog_draft(catalog));
    if (after != NULL && (before == NULL || before->id != after->id)) {
        struct kl_connector paused = *c;
        paused.state = KL_CONNECTOR_PAUSED;
        paused.error = "the table was restored from a backup without this connector; create the connector again to "
                       "reapply its messages, or run ALTER CONNECTOR ... RESUME to continue without them";
        paused.version++;
        kl_connector_put(change->batch, &paused);
    }
    return KL_OK;
}

enum kl_rc kl__connectors_handle_orphans(struct kl__ddl_change *change, struct kl_err *err) {
    return kl_connectors_each(change->engine->options.store, NULL, handle_orphan, change, err);
}

enum kl_rc kl__connector_restore(struct kl__ddl_change *change, struct kl_slice name, struct kl_slice record,
    struct kl_arena *arena, struct kl_err *err) {
    struct kl_connector c;
    enum kl_rc rc = kl_connector_get(change->engine->options.store, name, arena, &c, err);
    /* A connector to a table is replaced, because its position must match the restored rows. */
    if (rc != KL_E_NOT_FOUND && (rc != KL_OK || c.direction != KL_CONNECTOR_TO_TABLE)) {
        return rc;
    }
    kl_err_clear(err);
    KL_TRY(kl_connector_decode(name, record, arena, &c, err));
    struct kl_topic *topic = kl_cat_topic_named(kl_catalog_draft(change->engine->options.catalog), c.topic);
    c.id = kl_random_u64();
    c.topic_id = topic != NULL ? topic->id : 0;
    /* system.problems must not advise resuming a connector that an administrator had paused. */
    if (rc == KL_OK || c.state != KL_CONNECTOR_PAUSED || c.error[0] != '\0') {
        c.state = KL_CONNECTOR_PAUSED;
        c.error = "the connector was restored from a backup; run ALTER CONNECTOR ... RESUME if it should run here";
    }
    kl_connector_put(change->batch, &c);
    /* A restored topic already has the group, at its first unsent message. */
    return topic != NULL ? change_group(&c, topic, START_IF_MISSING, err) : KL_OK;
}

/* CREATE, ALTER, DROP and CLEAR TOPIC. */
#include "ddl/ddl_connector.h"
#include "ddl/ddl_internal.h"
#include "modules/topics/route.h"
#include "modules/topics/topics.h"
#include "storage/writer/timers.h"

static struct kl_topic *find_topic(struct kl__ddl *d) {
    const struct kl_plan_topic *t = d->stmt->bound.plan->topic;
    return kl_cat_topic(kl__writer_current()->cat, t->ns, t->name);
}

enum kl_rc kl__ddl_create_topic(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_plan_topic *t = p->topic;
    struct kl_topic_options options = t->options;
    uint32_t id, visibility_s = d->run->engine->options.topic_visibility_s;
    if (!(t->specified & KL_TOPIC_VISIBILITY) && visibility_s > 0) {
        options.visibility_seconds = visibility_s;
    }
    enum kl_rc rc = kl_cat_create_topic(d->catalog, t->ns, t->name, &options, kl_clock_wall_us(), &id, err);
    if (rc == KL_E_EXISTS && p->if_not_exists) {
        kl__ddl_set_notice(d, "Topic '%.*s.%.*s' already exists (skipped)", KL_FMT(t->ns), KL_FMT(t->name));
        return KL_E_UNCHANGED;
    }
    KL_TRY(rc);
    kl__ddl_set_message(
        d, "Created topic '%.*s.%.*s' with %u partition(s)", KL_FMT(t->ns), KL_FMT(t->name), t->options.partitions);
    return kl__ddl_audit(d, "");
}

/* Removes the sources that DROP SOURCE names. Returns KL_E_NOT_FOUND if the topic has none of them. */
static enum kl_rc drop_sources(struct kl__ddl *d, struct kl_topic *topic, struct kl_err *err) {
    const struct kl_plan_topic *t = d->stmt->bound.plan->topic;
    struct kl_catalog *c = d->catalog;
    enum kl_rc rc = KL_E_NOT_FOUND;
    for (int op = KL_CHANGE_INSERT; op <= KL_CHANGE_DELETE; op++) {
        if (t->any_op || op == (int)t->source.op) {
            /* Look up the topic again, because each change replaces the topic object in the draft catalog. */
            topic = kl_cat_topic(kl_catalog_draft(c), t->ns, t->name);
            enum kl_rc one =
                kl_cat_drop_source(c, topic, t->source.table_id, (enum kl_change_op)op, kl_clock_wall_us(), err);
            if (one != KL_E_NOT_FOUND) {
                KL_TRY(one);
                rc = KL_OK;
            }
        }
    }
    return rc;
}

/* Returns the topic's current options, overridden by those that the statement specifies. */
static struct kl_topic_options new_options(const struct kl_topic *topic, const struct kl_plan_topic *t) {
    struct kl_topic_options o = topic->options;
    const struct kl_topic_options *to = &t->options;
    if (t->specified & KL_TOPIC_RETENTION_SECONDS) {
        o.retention_seconds = to->retention_seconds;
        o.keeps_unacknowledged = to->keeps_unacknowledged;
    }
    o.retention_bytes = t->specified & KL_TOPIC_RETENTION_BYTES ? to->retention_bytes : o.retention_bytes;
    o.visibility_seconds = t->specified & KL_TOPIC_VISIBILITY ? to->visibility_seconds : o.visibility_seconds;
    o.max_deliveries = t->specified & KL_TOPIC_MAX_DELIVERIES ? to->max_deliveries : o.max_deliveries;
    o.dead_letter = t->specified & KL_TOPIC_DEAD_LETTER ? to->dead_letter : o.dead_letter;
    o.fair = t->specified & KL_TOPIC_FAIR ? to->fair : o.fair;
    o.replace_on_restore = t->specified & KL_TOPIC_REPLACE_ON_RESTORE ? to->replace_on_restore : o.replace_on_restore;
    return o;
}

enum kl_rc kl__ddl_alter_topic(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    const struct kl_plan_topic *t = p->topic;
    struct kl_catalog *c = d->catalog;
    struct kl_topic *topic = find_topic(d);
    if (topic == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Topic '%.*s.%.*s' does not exist", KL_FMT(t->ns), KL_FMT(t->name));
    }
    switch (t->change) {
    case KL_TOPIC_ADD_SOURCE:;
        enum kl_rc rc = kl_cat_add_source(c, topic, &t->source, kl_clock_wall_us(), err);
        if (rc == KL_E_EXISTS && p->if_not_exists) {
            kl__ddl_set_notice(d, "This source of topic '%.*s' already exists (skipped)", KL_FMT(topic->qualified));
            return KL_E_UNCHANGED;
        }
        KL_TRY(rc);
        kl__ddl_set_message(d, "Added source %.*s ON %s to topic '%.*s'", KL_FMT(p->table->qualified),
            (const char *const[]){"Insert", "Update", "Delete"}[t->source.op], KL_FMT(topic->qualified));
        break;
    case KL_TOPIC_DROP_SOURCE:
        KL_TRY(drop_sources(d, topic, err));
        kl__ddl_set_message(
            d, "Removed source %.*s from topic '%.*s'", KL_FMT(p->table->qualified), KL_FMT(topic->qualified));
        break;
    default:;
        struct kl_topic_options options = new_options(topic, t);
        KL_TRY(kl_cat_set_topic(c, topic, &options, kl_clock_wall_us(), err));
        kl__ddl_set_message(d, "Altered topic '%.*s'", KL_FMT(topic->qualified));
        break;
    }
    return kl__ddl_audit(d, "");
}

enum kl_rc kl__ddl_drop_topic(struct kl__ddl *d, struct kl_err *err) {
    const struct kl_plan *p = d->stmt->bound.plan;
    struct kl_topic *topic = find_topic(d);
    if (topic == NULL) {
        kl__ddl_set_notice(d, "Topic '%.*s.%.*s' does not exist%s", KL_FMT(p->topic->ns), KL_FMT(p->topic->name),
            p->if_exists ? " (skipped)" : "");
        return p->if_exists ? KL_E_UNCHANGED : kl_fail(err, KL_E_NOT_FOUND, "%s", d->message);
    }
    KL_TRY(kl_cat_check_dead_letters(kl__writer_current()->cat, p->topic->ns, p->topic->name, err));
    kl__ddl_set_message(d, "Dropped topic '%.*s'", KL_FMT(topic->qualified));
    kl_cat_drop_topic(d->catalog, topic);
    KL_TRY(kl__connectors_after_drop(d, KL_SLICE_NONE, false, err));
    return kl__ddl_audit(d, "");
}

void kl__ddl_clear_topic(struct kl__ddl *d) {
    const struct kl_plan_topic *p = d->stmt->bound.plan->topic;
    struct kl_engine *e = d->run->engine;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    struct kl_topic *topic = kl_cat_topic(cat, p->ns, p->name);
    struct kl_err *err = d->run->err;
    enum kl_rc rc = topic != NULL ? KL_OK
                                  : kl_fail(err, KL_E_NOT_FOUND, "Topic '%.*s.%.*s' does not exist", KL_FMT(p->ns),
                                        KL_FMT(p->name));
    bool is_sharded = kl__is_sharded(e);
    if (rc == KL_OK && is_sharded) {
        kl__scoped_topic_call call = {.verb = KL__TOPIC_CLEAR, .on = {.topic = topic, .partition = -1}};
        rc = kl__topic_route(e, &call, err);
    }
    for (uint32_t i = 0; rc == KL_OK && !is_sharded && i < topic->options.partitions; i++) {
        rc = kl_topic_trim(e->topics, topic, i, UINT64_MAX, err);
    }
    kl__timer_run_now(e, kl__topics_sweep);
    kl__ddl_set_message(d, "Cleared topic '%.*s.%.*s'", KL_FMT(p->ns), KL_FMT(p->name));
    kl_cat_release(cat);
    kl__ddl_finish(d, rc);
}

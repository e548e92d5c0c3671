#include "modules/topics/audience.h"
#include "auth/privilege.h"
#include "catalog/topics/audience.h"
#include "modules/topics/connectors.h"
#include "sql/bind/policy/settings.h"
#include "topic_log/schemas.h"

#include <stdlib.h>

/* how long a writer of another Raft group may still use a source that was removed */
#define REMOVAL_DELAY_MS 60000

bool kl__topic_is_own_group(struct kl_slice group, struct kl_slice account) {
    return kl_slice_starts_with(group, account) && (group.len == account.len || group.ptr[account.len] == '/');
}

/* ---- current sources ---- */

/* Every consumer has the privileges of service_role, even if it acts only for some users. */
static const struct kl_session service_role = {.role = KL_ROLE_SERVICE, .acts_for_all = true};

static struct kl_session session_of(struct kl__consumer by) {
    return (struct kl_session){.role = KL_ROLE_SERVICE,
        .acts_for_all = kl_user_acts_for_all(&(struct kl_user){.role = by.role, .acts_for = by.acts_for})};
}

static bool is_restricted(const struct kl_session *consumer, const struct kl_cat *cat, const struct kl_table *t) {
    return kl_auth_role_for_table(consumer, t) != consumer->role || !kl_auth_has_select(&service_role, cat, t);
}

/* Returns false if kl_sql_need_force_choice cannot fail. It does not search the policies, so it is cheap. */
static bool may_need_force_choice(const struct kl_table *t) {
    return t->n_policies > 0 && !t->options.force_row_security && !t->options.declines_force;
}

/* Returns a table that the consumer may not read in full and whose rows the topic receives, directly or as dead letters
 * of other topics. Returns NULL if there is none. */
static const struct kl_table *find_policy_source(
    const struct kl_cat *cat, const struct kl_topic *topic, const struct kl_session *consumer) {
    size_t n = kl_cat_n_topics(cat);
    for (size_t i = 0; i < n; i++) {
        const struct kl_topic *from = kl_cat_topic_at(cat, i);
        if (!kl_cat_topic_leads_to(cat, from, topic)) {
            continue;
        }
        for (size_t k = 0; k < from->n_sources; k++) {
            const struct kl_table *t = kl_cat_table_by_id(cat, from->sources[k].table_id);
            if (t != NULL &&
                (is_restricted(consumer, cat, t) || kl_sql_need_force_choice(cat, consumer, t, NULL) != KL_OK)) {
                return t;
            }
        }
    }
    return NULL;
}

/* The topics whose messages can reach a consumer as dead letters of connectors, starting with the consumer's topic. */
struct upstream {
    const struct kl_cat *cat;
    const struct kl_topic **topics;
    size_t n, cap, current;
    const struct kl_session *consumer;
    const struct kl_table *found; /* a table that the consumer may not read in full, or NULL */
};

/* Adds the connector's source, or checks its target table, if its dead letters reach the current topic. */
static enum kl_rc add_upstream(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct upstream *u = ctx;
    if (!kl_cat_topic_leads_to(u->cat, kl_connector_dead_letter(c, u->cat), u->topics[u->current])) {
        return KL_OK;
    }
    const struct kl_table *target = kl_connector_target_table(c, u->cat);
    if (target != NULL && kl_auth_role_for_table(u->consumer, target) != u->consumer->role) {
        u->found = target;
    }
    const struct kl_topic *from = kl_cat_topic_named(u->cat, c->topic);
    bool is_new = from != NULL;
    for (size_t i = 0; is_new && i < u->n; i++) {
        is_new = u->topics[i]->id != from->id;
    }
    if (is_new) {
        KL_GROW(u->topics, u->cap, u->n + 1);
        u->topics[u->n++] = from;
    }
    return KL_OK;
}

/* Sets *ret like find_policy_source, but also follows the dead letters of connectors. */
static enum kl_rc find_upstream_policy_source(struct kl_engine *e, const struct kl_cat *cat,
    const struct kl_topic *topic, const struct kl_session *consumer, const struct kl_table **ret, struct kl_err *err) {
    bool has_policies = false;
    *ret = NULL;
    for (size_t i = 0; !has_policies && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        has_policies = may_need_force_choice(t) || is_restricted(consumer, cat, t);
    }
    if (!has_policies) {
        return KL_OK;
    }

    struct upstream u = {.cat = cat, .topics = kl_xmalloc(sizeof(*u.topics)), .n = 1, .cap = 1, .consumer = consumer};
    enum kl_rc rc = KL_OK;
    u.topics[0] = topic;
    for (; rc == KL_OK && u.found == NULL && u.current < u.n; u.current++) {
        u.found = find_policy_source(cat, u.topics[u.current], consumer);
        rc = kl_connectors_each(e->options.store, NULL, add_upstream, &u, err);
    }
    *ret = u.found;
    free(u.topics);
    return rc;
}

/* Fails with the reason for which the consumer may not read the source `t`. Accepts NULL, which means that it may. */
static enum kl_rc reject_source(const struct kl_cat *cat, const struct kl_topic *topic,
    const struct kl_session *consumer, const struct kl_table *t, struct kl_err *err) {
    if (t == NULL) {
        return KL_OK;
    }
    if (kl_auth_role_for_table(consumer, t) == consumer->role) {
        KL_TRY(kl_auth_need_select(&service_role, cat, t, err));
        return kl_sql_need_force_choice(cat, consumer, t, err);
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for topic %s: it receives rows of %s, which %s",
        topic->qualified.ptr, t->qualified.ptr,
        t->n_policies > 0 ? "has policies that apply to this account" : "is shared by all tenants");
    kl_err_hint(err, "Subscribe to the table, or consume as %s.",
        t->options.force_row_security ? "a dba" : "a service account without FOR");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl__topic_check_sources(
    struct kl_engine *e, const struct kl_topic *topic, struct kl__consumer by, struct kl_err *err) {
    if (kl_role_is_admin(by.role)) {
        return KL_OK;
    }
    const struct kl_session consumer = session_of(by);
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_table *t;
    KL_TRY(find_upstream_policy_source(e, cat, topic, &consumer, &t, err));
    return reject_source(cat, topic, &consumer, t, err);
}

enum kl_rc kl__topic_check_acknowledger(
    struct kl_engine *e, const struct kl_topic *topic, struct kl__consumer by, struct kl_err *err) {
    const struct kl_session consumer = session_of(by);
    if (kl_role_is_admin(by.role) || !consumer.acts_for_all) { /* a bound account can use only its own groups */
        return KL_OK;
    }
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    return reject_source(cat, topic, &consumer, find_policy_source(cat, topic, &consumer), err);
}

/* ---- recording the audience of a dropped table ---- */

static bool needs_force_choice(const struct kl_cat *cat, const struct kl_table *t) {
    return may_need_force_choice(t) && kl_sql_need_force_choice(cat, &service_role, t, NULL) != KL_OK;
}

struct retirement {
    struct kl_catalog *catalog;
    const struct kl_cat *before;
    uint32_t table_id;
    enum kl_audience audience;
};

/* Restricts the dead letters of a connector that writes the dropped table. */
static enum kl_rc retire_target(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    const struct retirement *r = ctx;
    const struct kl_table *target = kl_connector_target_table(c, r->before);
    if (target != NULL && target->id == r->table_id) {
        kl_cat_restrict_dead_letters(r->catalog, kl_connector_dead_letter(c, r->before), r->audience);
    }
    return KL_OK;
}

/* Covers the topics from which the table was removed as a source, because its restrictions may have grown since. */
static enum kl_rc retire_table(struct kl_catalog *c, struct kl_kv *store, const struct kl_cat *before,
    uint32_t table_id, enum kl_audience audience, struct kl_err *err) {
    const struct kl_table *table = kl_cat_table_by_id(before, table_id);
    for (size_t i = 0; table != NULL && i < kl_cat_n_topics(kl_catalog_draft(c)); i++) {
        const struct kl_topic *t = kl_cat_topic_at(kl_catalog_draft(c), i);
        bool was_source;
        KL_TRY(kl_topic_has_schema(store, t->id, table, &was_source, err));
        if (was_source) {
            kl_cat_restrict_rows(c, t, audience);
        }
    }
    return kl_connectors_each(store, NULL, retire_target, &(struct retirement){c, before, table_id, audience}, err);
}

void kl__audience_install(void) {
    static const struct kl_audience_hooks hooks = {needs_force_choice, retire_table};
    kl_audience_set_hooks(&hooks);
}

/* ---- removed sources ---- */

/* Sets a->letters to the audience of the topic's dead letters, which includes the legacy of all upstream topics. */
static enum kl_rc find_letter_audience(struct kl__audience *a, const struct kl_session *consumer, struct kl_err *err) {
    struct upstream u = {
        .cat = a->cat, .topics = kl_xmalloc(sizeof(*u.topics)), .n = 1, .cap = 1, .consumer = consumer};
    enum kl_rc rc = KL_OK;
    u.topics[0] = a->topic;
    a->letters = a->topic->legacy.letters;
    for (; rc == KL_OK && u.current < u.n; u.current++) {
        for (size_t i = 0; i < kl_cat_n_topics(a->cat); i++) {
            const struct kl_topic *from = kl_cat_topic_at(a->cat, i);
            if (from->id != a->topic->id && kl_cat_topic_leads_to(a->cat, from, u.topics[u.current])) {
                a->letters = KL_MAX(a->letters, kl_topic_legacy_audience(from));
            }
        }
        rc = kl_connectors_each(a->engine->options.store, NULL, add_upstream, &u, err);
    }
    free(u.topics);
    a->knows_letters = rc == KL_OK;
    return rc;
}

/* Returns true if a published message starts like the dead letters of topics and connectors. */
static bool is_dead_letter(const struct kl_message *m) {
    return kl_slice_starts_with(m->payload, KL_S("{\"topic_id\":")) ||
           kl_slice_starts_with(m->payload, KL_S("{\"connector\":"));
}

/* Returns the audience of a row whose table id is not in the catalog. A restore gives new ids to the tables of
 * messages, so the table may still exist, with its name and creation time. A source has already been checked. */
static enum kl_audience orphan_audience(const struct kl__audience *a, const struct kl_table *written) {
    const struct kl_table *restored = kl_cat_table(a->cat, kl_slice_str(written->ns), kl_slice_str(written->name));
    restored = restored != NULL && restored->created_us == written->created_us ? restored : NULL;
    for (size_t i = 0; restored != NULL && i < a->topic->n_sources; i++) {
        if (a->topic->sources[i].table_id == restored->id) {
            return a->topic->legacy.rows;
        }
    }
    const enum kl_audience then = kl_table_audience(a->cat, written), now = kl_table_audience(a->cat, restored);
    const enum kl_audience of_table = KL_MAX(then, now);
    return KL_MAX(a->topic->legacy.rows, of_table);
}

enum kl_rc kl__audience_check(
    struct kl__audience *a, const struct kl_message *m, bool *ret_hidden, struct kl_err *err) {
    const struct kl_slice publisher = kl__message_publisher(m);
    if (publisher.len > 0) { /* a bound account can use only its own groups */
        *ret_hidden = !session_of(a->by).acts_for_all && !kl_role_is_admin(a->by.role) &&
                      !kl__topic_is_own_group(a->group, publisher);
    } else {
        *ret_hidden = m->user.len > 0 && !kl_acts_for_user(a->by.acts_for, m->user);
    }
    if (*ret_hidden || m->exhausted || kl_role_is_admin(a->by.role)) {
        return KL_OK;
    }
    if (a->cat == NULL) {
        a->cat = kl_catalog_acquire(a->engine->options.catalog);
        const struct kl_topic *latest = kl_cat_topic_by_id(a->cat, a->topic->id);
        a->topic = latest != NULL ? latest : a->topic;
    }

    const struct kl_session consumer = session_of(a->by);
    const struct kl_topic_legacy *legacy = &a->topic->legacy;
    const struct kl_table *table = m->table != NULL ? kl_cat_table_by_id(a->cat, m->table->id) : NULL;
    enum kl_audience audience = KL_AUDIENCE_ALL;
    if (table != NULL) {
        KL_TRY(table != a->checked ? kl_sql_need_force_choice(a->cat, &consumer, table, err) : KL_OK);
        a->checked = table;

        /* A bound account has its own groups. In any other group, skipping would take the message from a dba. */
        bool is_denied = is_restricted(&consumer, a->cat, table);
        *ret_hidden = is_denied && !consumer.acts_for_all;
        audience = is_denied && consumer.acts_for_all ? KL_AUDIENCE_ADMINS : KL_AUDIENCE_ALL;
    } else if (m->table != NULL) {
        audience = orphan_audience(a, m->table);
    } else if (strcmp(m->op, "publish") != 0) {
        audience = m->timestamp_ms <= legacy->keys_us / 1000 + REMOVAL_DELAY_MS ? legacy->keys : KL_AUDIENCE_ALL;
    } else if (is_dead_letter(m)) {
        KL_TRY(a->knows_letters ? KL_OK : find_letter_audience(a, &consumer, err));
        audience = a->letters;
    }
    if (audience <= (consumer.acts_for_all ? KL_AUDIENCE_UNBOUND : KL_AUDIENCE_ALL)) {
        return KL_OK;
    }

    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for topic %s: offset %llu of partition %u comes from a former source that is closed to "
        "this account",
        a->topic->qualified.ptr, (unsigned long long)m->offset, m->partition);
    kl_err_hint(err, "Consume as %s, or skip these messages with ALTER TOPIC ... SET GROUP or CLEAR TOPIC.",
        audience == KL_AUDIENCE_ADMINS ? "a dba" : "a service account without FOR");
    return KL_E_PERMISSION_DENIED;
}

void kl__audience_deinit(struct kl__audience *a) { kl_cat_release(a->cat); }

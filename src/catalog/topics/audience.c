#include "catalog/topics/audience.h"
#include "catalog/internal.h"
#include "catalog/privilege.h"

static const struct kl_audience_hooks *_Atomic installed; /* NULL in a process without an engine */

void kl_audience_set_hooks(const struct kl_audience_hooks *hooks) { installed = hooks; }

/* Returns true if service_role lacks SELECT on the table or USAGE on its namespace. */
static bool is_revoked_from_service(const struct kl_cat *cat, const struct kl_table *t) {
    const struct kl_namespace *ns = kl_cat_namespace(cat, kl_slice_str(t->ns));
    return t->privileges.revoked[KL_GRANTEE_SERVICE] & KL_PRIVILEGE_SELECT ||
           (ns != NULL && !(kl_usage_roles(ns->usage) & 1u << KL_GRANTEE_SERVICE));
}

enum kl_audience kl_table_audience(const struct kl_cat *cat, const struct kl_table *t) {
    if (t == NULL) {
        return KL_AUDIENCE_ALL;
    }
    bool has_rules = t->n_policies > 0 || t->options.row_security != KL_ROW_SECURITY_UNSET;
    if ((has_rules && t->options.force_row_security) || is_revoked_from_service(cat, t) ||
        (installed != NULL && installed->needs_force_choice(cat, t))) {
        return KL_AUDIENCE_ADMINS;
    }
    return has_rules || kl_table_is_shared(t) ? KL_AUDIENCE_UNBOUND : KL_AUDIENCE_ALL;
}

bool kl_cat_topic_leads_to(const struct kl_cat *cat, const struct kl_topic *from, const struct kl_topic *to) {
    for (size_t steps = 0; from != NULL && from->id != to->id && steps < cat->n_topics; steps++) {
        from = kl_cat_topic_named(cat, from->options.dead_letter);
    }
    return from != NULL && from->id == to->id;
}

enum kl_audience kl_cat_topic_audience(const struct kl_cat *cat, const struct kl_topic *t) {
    enum kl_audience audience = KL_AUDIENCE_ALL;
    for (size_t i = 0; t != NULL && i < cat->n_topics; i++) {
        const struct kl_topic *from = cat->topics[i];
        if (!kl_cat_topic_leads_to(cat, from, t)) {
            continue;
        }
        audience = KL_MAX(audience, kl_topic_legacy_audience(from));
        for (size_t k = 0; k < from->n_sources; k++) {
            audience = KL_MAX(audience, kl_table_audience(cat, kl_cat_table_by_id(cat, from->sources[k].table_id)));
        }
    }
    return audience;
}

/* Replaces a topic's legacy, which invalidates `t`. */
static void store_legacy(struct kl_catalog *c, const struct kl_topic *t, struct kl_topic_legacy legacy) {
    struct kl_topic spec = kl_catalog__topic_definition(t);
    struct kl_err err;
    spec.legacy = legacy;
    KL_MUST(kl_catalog__store_topic(c, &spec, &err) == KL_OK); /* the limits of a topic leave space for this */
}

void kl_cat_restrict_dead_letters(struct kl_catalog *c, const struct kl_topic *t, enum kl_audience audience) {
    t = t != NULL ? kl_cat_topic_by_id(kl_catalog__base(c), t->id) : NULL;
    if (t != NULL && audience > t->legacy.letters) {
        struct kl_topic_legacy legacy = t->legacy;
        legacy.letters = audience;
        store_legacy(c, t, legacy);
    }
}

void kl_cat_restrict_rows(struct kl_catalog *c, const struct kl_topic *t, enum kl_audience audience) {
    if (audience > t->legacy.rows) {
        struct kl_topic_legacy legacy = t->legacy;
        legacy.rows = audience;
        store_legacy(c, t, legacy);
    }
}

void kl_catalog__add_legacy(
    struct kl_topic_legacy *legacy, const struct kl_topic_source *s, enum kl_audience audience) {
    if (s->payload != KL_PAYLOAD_KEY) {
        legacy->rows = KL_MAX(legacy->rows, audience);
    } else if (audience != KL_AUDIENCE_ALL) {
        legacy->keys = KL_MAX(legacy->keys, audience);
        legacy->keys_us = kl_clock_wall_us();
    }
}

enum kl_rc kl_catalog__retire_sources(struct kl_catalog *c, const struct kl_table *table, struct kl_err *err) {
    if (kl_catalog__base(c)->n_topics == 0) {
        return KL_OK;
    }
    /* CASCADE may already have dropped the table's policies, or the functions and tables that they use. */
    const enum kl_audience before = kl_table_audience(c->current, kl_cat_table_by_id(c->current, table->id));
    const enum kl_audience audience = KL_MAX(before, kl_table_audience(kl_catalog__base(c), table));
    if (audience == KL_AUDIENCE_ALL) {
        return KL_OK;
    }

    for (size_t i = 0; i < kl_catalog__base(c)->n_topics; i++) {
        const struct kl_topic *t = kl_catalog__base(c)->topics[i];
        struct kl_topic_legacy legacy = t->legacy;
        bool is_source = false;
        for (size_t k = 0; k < t->n_sources; k++) {
            if (t->sources[k].table_id == table->id) {
                kl_catalog__add_legacy(&legacy, &t->sources[k], audience);
                is_source = true;
            }
        }
        if (is_source) {
            store_legacy(c, t, legacy);
        }
    }
    return installed != NULL ? installed->retire_table(c, c->store, c->current, table->id, audience, err) : KL_OK;
}

void kl_catalog__retire_dead_letter(struct kl_catalog *c, const struct kl_topic *t) {
    const struct kl_cat *cat = kl_catalog__base(c);
    const struct kl_topic *to = kl_cat_topic_named(cat, t->options.dead_letter);
    if (to != NULL) {
        kl_cat_restrict_dead_letters(c, to, kl_cat_topic_audience(cat, t));
    }
}

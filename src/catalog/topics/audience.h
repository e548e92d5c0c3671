/* Keeps DDL from widening the audience of the messages that a topic retains.
 *
 * While a table feeds a topic, its definition decides who may consume (modules/topics/audience.h). A change that ends
 * that connection records the table's audience in kl_topic.legacy. The functions that take a struct kl_catalog run
 * between kl_catalog_begin and publish or abort, and the others on any thread. */
#ifndef KL_CATALOG_TOPICS_AUDIENCE_H
#define KL_CATALOG_TOPICS_AUDIENCE_H

#include "catalog/catalog.h"

/* The rules that depend on higher layers. */
struct kl_audience_hooks {
    /* Returns true if the table rejects all service accounts until it has FORCE or NO FORCE. */
    bool (*needs_force_choice)(const struct kl_cat *cat, const struct kl_table *t);
    /* Restricts the messages of a table that is being dropped in the topics that do not have it as a source. `before`
     * is the catalog before the change. */
    enum kl_rc (*retire_table)(struct kl_catalog *c, struct kl_kv *store, const struct kl_cat *before,
        uint32_t table_id, enum kl_audience audience, struct kl_err *err);
};
/* Sets the hooks of all catalogs in the process, and borrows them forever. */
void kl_audience_set_hooks(const struct kl_audience_hooks *hooks);

/* Returns the accounts that may read all rows of a table even without its grants. Accepts a NULL `t`. */
enum kl_audience kl_table_audience(const struct kl_cat *cat, const struct kl_table *t);
/* Returns the narrowest audience in t->legacy. */
static inline enum kl_audience kl_topic_legacy_audience(const struct kl_topic *t) {
    enum kl_audience of_sources = KL_MAX(t->legacy.rows, t->legacy.keys);
    return KL_MAX(of_sources, t->legacy.letters);
}
/* Returns true if `from` is `to`, or if its chain of dead-letter topics leads to `to`. Accepts a NULL `from`. */
bool kl_cat_topic_leads_to(const struct kl_cat *cat, const struct kl_topic *from, const struct kl_topic *to);
/* Returns the narrowest audience of a topic's messages, including the dead letters of other topics. Accepts NULL. */
enum kl_audience kl_cat_topic_audience(const struct kl_cat *cat, const struct kl_topic *t);
/* Narrows the audience of the dead letters in the topic with the id of `t`, if it still exists. Accepts NULL. */
void kl_cat_restrict_dead_letters(struct kl_catalog *c, const struct kl_topic *t, enum kl_audience audience);
/* Narrows the audience of the rows of dropped tables in a topic of the draft catalog, which invalidates `t`. */
void kl_cat_restrict_rows(struct kl_catalog *c, const struct kl_topic *t, enum kl_audience audience);

/* ---- for the catalog itself ---- */
/* Adds the audience of a source that is being removed to *legacy. */
void kl_catalog__add_legacy(struct kl_topic_legacy *legacy, const struct kl_topic_source *s, enum kl_audience audience);
/* Records the audience of a table that is being dropped in the topics that may have its messages. */
enum kl_rc kl_catalog__retire_sources(struct kl_catalog *c, const struct kl_table *table, struct kl_err *err);
/* Records the audience of a topic in its dead-letter topic, before the link between them ends. */
void kl_catalog__retire_dead_letter(struct kl_catalog *c, const struct kl_topic *t);

#endif

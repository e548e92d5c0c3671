/* Decides which accounts may receive a topic's messages, which no policy filters. The current sources of a topic admit
 * or reject a consumer as a whole. Messages from removed sources are checked one by one. Runs in the query pool. */
#ifndef KL_MODULES_TOPICS_AUDIENCE_H
#define KL_MODULES_TOPICS_AUDIENCE_H

#include "modules/topics/topics.h"

/* Installs the hooks of catalog/topics/audience.h. Call it at startup; it is idempotent. */
void kl__audience_install(void);

/* Rejects a consumer to whom the policies of a source table apply. */
enum kl_rc kl__topic_check_sources(
    struct kl_engine *e, const struct kl_topic *topic, struct kl__consumer by, struct kl_err *err);

/* Returns the bound account that has published the message, or an empty slice. */
static inline struct kl_slice kl__message_publisher(const struct kl_message *m) {
    return m->actor.len > 0 && strcmp(m->op, "publish") == 0 ? m->actor : KL_SLICE_NONE;
}

/* The state of the checks of one request. The caller sets the first four fields, and zeroes the others. */
struct kl__audience {
    struct kl_engine *engine;
    const struct kl_topic *topic;
    struct kl__consumer by;
    struct kl_slice group;
    struct kl_cat *cat;             /* acquired on first use */
    const struct kl_table *checked; /* the latest table that passed kl_sql_need_force_choice, or NULL */
    bool knows_letters;
    enum kl_audience letters;
};
/* Sets *ret_hidden if a bound account skips the message, or returns KL_E_PERMISSION_DENIED if the consumer may neither
 * receive nor skip it. Call kl__topic_check_sources first. */
enum kl_rc kl__audience_check(struct kl__audience *a, const struct kl_message *m, bool *ret_hidden, struct kl_err *err);
/* Releases the catalog. */
void kl__audience_deinit(struct kl__audience *a);

#endif

/* Calls from writers up to the standing queries (engine/standing/), which lie above them. On a writer, unless it says
 * otherwise. */
#ifndef KL_ENGINE_SHARD_STANDING_OPS_H
#define KL_ENGINE_SHARD_STANDING_OPS_H

#include "engine/shard/writer.h"

struct kl__standing_ops {
    /* Whether a query reads the partition: then each change has to come, with its old row. */
    bool (*wants)(struct kl_engine *e, uint32_t table, struct kl_slice user);
    /* Whether a query of the topic reads the table. Any thread. */
    bool (*feeds)(struct kl_engine *e, const struct kl_table *t, uint32_t topic);
    /* A command of a shared batch has made changes: a transaction ends at w->n_changes. */
    void (*end_command)(struct kl__writer *w, struct kl__cmd *c);
    /* Before a commit: adds what w->changes mean for the queries, to the batches and to the publisher. */
    enum kl_rc (*match)(struct kl__writer *w, struct kl_err *err);
    /* After that commit, before its commands are finished: holds those whose matching has been deferred. */
    void (*end_commit)(struct kl__writer *w, bool committed);
    /* The catalog has changed. draft: the one that a commit of rows and definitions will publish; NULL: the newest. */
    void (*refresh)(struct kl_engine *e, struct kl_cat *draft);
    /* Between two batches: posts the work that is due. Returns when to call again (mono ns), or INT64_MAX. */
    int64_t (*tick)(struct kl__writer *w, int64_t now_ns);
};

#endif

/* Callbacks through which the writer threads reach standing queries (modules/standing/), which are in a higher layer.
 * They run on a writer thread unless noted. */
#ifndef KL_STORAGE_WRITER_STANDING_OPS_H
#define KL_STORAGE_WRITER_STANDING_OPS_H

#include "storage/writer/writer.h"

struct kl__standing_ops {
    /* Returns true if a standing query reads the partition. Every change must then be recorded, with its old row. */
    bool (*wants)(struct kl_engine *e, uint32_t table, struct kl_slice user);
    /* Returns true if a standing query that publishes to the topic reads the table. Any thread. */
    bool (*feeds)(struct kl_engine *e, const struct kl_table *t, uint32_t topic);
    /* Called after a command that shares a batch with others has made changes. Marks a transaction boundary at
     * w->n_changes. */
    void (*end_command)(struct kl__writer *w, struct kl__cmd *c);
    /* Called before a commit. Matches w->changes against the standing queries, and adds the resulting state and topic
     * messages to the commit. */
    enum kl_rc (*match)(struct kl__writer *w, struct kl_err *err);
    /* Called after the commit and before its commands finish. Delays the completion of commands whose changes have not
     * been matched against the standing queries yet. */
    void (*end_commit)(struct kl__writer *w, bool committed);
    /* Called when the catalog has changed. `draft` is the catalog that a commit of both rows and DDL is about to
     * publish, or NULL to use the latest one. */
    void (*refresh)(struct kl_engine *e, struct kl_cat *draft);
    /* Called between batches to post the standing queries' due timers and deferred matching. Returns the time of the
     * next call (monotonic ns), or INT64_MAX. */
    int64_t (*tick)(struct kl__writer *w, int64_t now_ns);
};

#endif

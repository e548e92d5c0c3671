#include "txn/topic_ops.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "topic_log/shards.h"
#include "txn/internal.h"

/* Adds the operation for each partition, skipping those in which the group has no position. Returns KL_E_NOT_FOUND if
 * it has a position in none. */
static enum kl_rc add_for_each_partition(
    struct kl__writer *w, const struct kl_topic_op *requested, struct kl_err *err) {
    struct kl_topic_op op = *requested;
    enum kl_rc all = KL_E_NOT_FOUND;
    for (op.partition = 0; op.partition < op.topic->options.partitions; op.partition++) {
        enum kl_rc rc = kl__topic_add(w, &op, err);
        KL_TRY(kl_ignore_missing(rc));
        all = rc == KL_OK ? KL_OK : all;
    }
    return all;
}

enum kl_rc kl__topic_add(struct kl__writer *w, const struct kl_topic_op *requested, struct kl_err *err) {
    struct kl_topic_op op = *requested;
    if (op.partition == KL_TOPIC_ALL_PARTITIONS) {
        KL_TRY(kl_topic_check(w->engine->topics, &op, err));
        return add_for_each_partition(w, requested, err);
    }
    if (op.kind == KL_TOPIC_PUBLISH) {
        KL_TRY(kl__check_disk_space(w->engine, err));
        if (w->kind != KL__PRIVATE && kl__is_sharded(w->engine)) {
            KL_TRY(kl__fence_shard(w->engine, kl_topic_shard_of(op.partition), NULL, NULL, err));
        }
    }
    KL_TRY(kl_topic_check(w->engine->topics, &op, err));
    if (op.exclusive && w->kind != KL__PRIVATE) {
        /* an optimistic transaction claims the message later, when it adds the operation again on the writer thread */
        KL_TRY(kl_topic_claim(w->engine->topics, &op, err));
        op.claimed = true;
    }
    return kl_publisher_add(w->publisher, &op, err);
}

static uint16_t home_shard(const struct kl__workspace *ws) {
    return kl__is_sharded(ws->engine) ? kl__footprint_scope(ws->engine, &ws->footprint, KL__NO_OWNER).shard
                                      : KL_SHARD_META;
}

bool kl__topic_op_is_foreign(struct kl__workspace *ws, const struct kl_topic_op *op) {
    /* An ACK has a value, its group's generation, only if sharding was enabled when it was queued. */
    return (op->kind == KL_TOPIC_ACK || op->kind == KL_TOPIC_ACK_UPTO) && op->value.len > 0 &&
           (op->partition == KL_TOPIC_ALL_PARTITIONS || kl_topic_shard_of(op->partition) != home_shard(ws));
}

const struct kl_publisher *kl__workspace_publisher(const struct kl__workspace *ws) { return ws->writer.publisher; }

/* Returns a table whose sources in `p` need an old row that a large change lacks (dml/tombstone.h), or NULL. If `cat`
 * is not NULL, the sources are loaded from it. */
static const struct kl_table *find_missing_values(
    const struct kl__workspace *ws, struct kl_publisher *p, struct kl_cat *cat) {
    for (size_t i = 0; i < ws->writer.n_changes; i++) {
        const struct kl_change *c = &ws->writer.changes[i];
        if (c->op == KL_CHANGE_INSERT || c->old_row.len > 0) {
            continue;
        }
        if (cat != NULL && kl_cat_table_by_id(cat, c->table->id) != NULL) {
            kl_publisher_load(p, cat, c->table);
        }
        if (kl_publisher_reads_values(p, c)) {
            return c->table;
        }
    }
    return NULL;
}

/* Fails if a source that was added after a large change would publish its rows without their old values. */
static enum kl_rc check_new_sources(const struct kl__workspace *ws, const struct kl__writer *w, struct kl_err *err) {
    bool has_sources = false;
    for (const struct kl__txn_partition *p = ws->partitions; p != NULL; p = p->next) {
        has_sources |= p->written && kl_publisher_wants(w->publisher, p->table->id);
    }
    const struct kl_table *t = has_sources ? find_missing_values(ws, w->publisher, NULL) : NULL;
    if (t != NULL) {
        kl_fail(err, KL_E_CONFLICT,
            "could not serialize access: a topic source was added to table \"%s\" during the transaction",
            t->qualified.ptr);
        kl_err_hint(err, "Retry the transaction.");
        return KL_E_CONFLICT;
    }

    if (kl__workspace_has_ddl(ws)) {
        struct kl_publisher *own = kl_publisher_new(ws->engine->topics);
        t = find_missing_values(ws, own, ws->cat);
        kl_publisher_free(own);
    }
    if (t != NULL) {
        kl_fail(err, KL_E_UNSUPPORTED,
            "cannot add a topic source to table \"%s\" after a large DELETE or UPDATE in the same transaction",
            t->qualified.ptr);
        kl_err_hint(err, "Add the source in a transaction of its own.");
        return KL_E_UNSUPPORTED;
    }
    return KL_OK;
}

enum kl_rc kl__workspace_commit_topic_ops(struct kl__workspace *ws, struct kl__writer *w, struct kl_err *err) {
    KL_TRY(check_new_sources(ws, w, err));
    for (size_t i = 0; i < kl_publisher_count(ws->writer.publisher); i++) {
        struct kl_topic_op op = *kl_publisher_op(ws->writer.publisher, i);
        if (op.kind == KL_TOPIC_PUBLISH && home_shard(ws) != KL_SHARD_META) {
            op.partition = kl_topic_partition_of(home_shard(ws));
        }
        if (!kl__topic_op_is_foreign(ws, &op)) {
            KL_TRY(kl__topic_add(w, &op, err));
        }
    }
    return KL_OK;
}

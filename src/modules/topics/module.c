/* The module descriptor of topics, whose definitions are part of the catalog. */
#include "storage/writer/module.h"
#include "modules/topics/remote.h"
#include "modules/topics/route_call.h"
#include "modules/topics/topics.h"
#include "topic_log/erasure.h"
#include "topic_log/unread.h"

#include <stdlib.h>

/* interval for deleting expired messages; shorter than for other data because topics grow quickly */
#define EXPIRY_MS (60 * 1000)
#define DEAD_LETTER_MS (5 * 1000)
#define TOPIC_PARTITION_BYTES 6 /* topic u32 | partition u16, both big-endian */

static void deinit(struct kl_engine *e) { kl_topic_log_close(e->topics); }

/* Makes the waiting consumers retry at the new leader. */
static void wake_consumers(struct kl_engine *e) { kl_topic_log_wake_all(e->topics); }

static void add_changed(struct kl__replicated *r, struct kl_slice partition) {
    /* Ignore a shorter key, which stands for an entire dropped topic instead of one partition. */
    if (partition.len >= TOPIC_PARTITION_BYTES) {
        kl_map_put(r->pending, kl_slice(partition.ptr, TOPIC_PARTITION_BYTES), r);
    }
}

static enum kl_rc apply_offsets(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    add_changed(r, kl_slice_from(op->key, 1));
    return KL_OK;
}

static enum kl_rc apply_message(struct kl__replicated *r, const struct kl_op *op, struct kl_err *err) {
    add_changed(r, op->key);
    return KL_OK;
}

/* Advances the offsets of the changed partitions, and wakes their consumers. */
static enum kl_rc reload_partitions(struct kl_engine *e, const struct kl_map *pending, struct kl_err *err) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(pending, &it)) != NULL;) {
        struct kl_reader r;
        kl_reader_init(&r, kl_slice(en->key, en->key_len));
        uint32_t topic = kl_read_be32(&r);
        KL_TRY(kl_topic_follow(e->topics, topic, kl_read_be16(&r), err));
    }
    return KL_OK;
}

static void sweep_dropped(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after) {
    if (kl_cat_n_topics(after) < kl_cat_n_topics(before)) {
        kl__timer_run_now(e, kl__topics_sweep);
    }
}

static enum kl_rc erase_messages(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    return kl_topic_log_erase_users(e->topics, e->options.catalog, users, stop, err);
}

/* Reports the topics that have lost messages that no group has read. */
static void check_unread(struct kl_engine *e, kl__report_problem *report, void *ctx) {
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        const struct kl_topic *t = kl_cat_topic_at(cat, i);
        struct kl_topic_loss loss;
        /* Other problems report a store that cannot be read. */
        if (!t->options.keeps_unacknowledged ||
            kl_topic_unread_loss(e->topics, t, &loss, &(struct kl_err){0}) != KL_OK || loss.messages == 0) {
            continue;
        }
        kl_autofree char *message = kl_xprintf("Topic %s has lost %llu message%s that no group has read",
            t->qualified.ptr, (unsigned long long)loss.messages, loss.messages == 1 ? "" : "s");
        kl_auto_buf page = {0};
        kl_buf_puts(&page, "topics/");
        kl_percent_encode(&page, t->qualified, "");
        kl_buf_putc(&page, '\0');
        report(ctx, &(struct kl__problem){
                        .subject = t->qualified.ptr, .message = message, .page = page.data, .since_us = loss.last_us});
    }
}

static const struct kl__problem_kind lost_problem = {.name = "topic_lost",
    .hint = "Start a worker or create a connector, and redo the lost work from its tables. If the topic needs no "
            "group, set its retention_seconds to a number. CLEAR TOPIC resets the count.",
    .check = check_unread};

const struct kl__module kl__topics_module = {
    .name = "topics",
    .records =
        {
            {.id = KL_META_TOPIC_LOG, .apply = apply_offsets},
            {.id = KL_META_TOPIC_GROUP, .apply = apply_offsets},
            {.id = KL__MESSAGES_ID, .apply = apply_message},
        },
    .timers =
        {
            {"topic retention", kl__topics_sweep, EXPIRY_MS, EXPIRY_MS, KL__ON_LEADER, KL__OWN_THREAD},
            {"dead letters", kl__topics_dead_letter_exhausted, DEAD_LETTER_MS, DEAD_LETTER_MS, KL__ON_LEADER,
                KL__OWN_THREAD},
        },
    .services = {&kl__consumer_requests, &kl__partition_requests},
    .problems = {&lost_problem},
    .init = kl__topics_open,
    .deinit = deinit,
    .become_follower = wake_consumers,
    .applied = reload_partitions,
    .catalog_changed = sweep_dropped,
    .erase_users = erase_messages,
};

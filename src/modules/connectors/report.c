/* Describes the state of connectors for system.connectors, system.problems and the metrics. It is derived from
 * replicated records only, so every node of a Raft group reports the same. Any thread that may block. */
#include "modules/connectors/internal.h"
#include "topic_log/shards.h"

struct reporter {
    const struct kl_connector_host *host;
    void (*visit)(void *ctx, const struct kl_connector_report *report);
    void *ctx;
};

/* Adds up the backlog of the connector's consumer group. A missing or corrupt position is skipped, because the runtime
 * reports it. */
static void add_backlog(struct kl_topic_log *topics, struct kl_topic *topic, struct kl_connector_report *report) {
    char name[KL_GROUP_NAME_MAX + 1];
    int64_t now_ms = kl_clock_wall_ms();
    for (uint32_t i = 0; kl_topic_next_partition(topics, topic, &i); i++) {
        struct kl_topic_group group = {.name = kl_connector_group(report->connector, name), .partition = i};
        struct kl_err ignored;
        if (kl_topic_measure_group(topics, topic, &group, &ignored) != KL_OK) {
            continue;
        }
        report->lag += group.lag;
        if (group.oldest_ms > 0 && group.oldest_ms < now_ms) {
            report->lag_seconds = KL_MAX(report->lag_seconds, (uint64_t)(now_ms - group.oldest_ms) / 1000);
        }
        if (group.trimmed > 0) {
            report->status.lost += group.trimmed;
            report->status.lost_us = now_ms * 1000;
        }
    }
}

static void put_options(const struct kl_connector *c, struct kl_buf *out) {
    kl_buf_putc(out, '{');
    for (size_t i = 0; i < c->n_options; i++) {
        if (!c->options[i].sealed) {
            kl_buf_puts(out, out->len > 1 ? "," : "");
            kl_json_str(out, kl_slice_str(c->options[i].name));
            kl_buf_putc(out, ':');
            kl_json_str(out, kl_slice_str(c->options[i].value));
        }
    }
    kl_buf_putc(out, '}');
}

/* Builds the report of one connector, and passes it to the visitor. */
static enum kl_rc report_one(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    const struct reporter *r = ctx;
    struct kl_connector_report report = {.connector = c,
        .source = kl_slice_str(c->topic),
        .target = kl_slice(c->address, strcspn(c->address, "?#")),
        .state = c->state,
        .needs_operator = c->error[0] != '\0'};
    KL_TRY(kl_connector__status_get(r->host->store, c->name, &report.status, err));
    report.error = report.needs_operator ? c->error : report.status.error;
    if (c->state == KL_CONNECTOR_RUNNING && report.status.retrying_us != 0) {
        report.state = KL_CONNECTOR_RETRYING;
    }

    if (c->direction != KL_CONNECTOR_OUTGOING) {
        int64_t now_ms = kl_clock_wall_ms(), position_ms = report.status.position_ms;
        report.source = report.target;
        report.target = kl_slice_str(c->target);
        report.lag = report.status.lag;
        if (report.lag > 0 && position_ms > 0 && position_ms < now_ms) {
            report.lag_seconds = (uint64_t)(now_ms - position_ms) / 1000;
        }
    }

    struct kl_cat *cat = kl_catalog_acquire(r->host->catalog);
    struct kl_topic *topic = kl_cat_topic_by_id(cat, c->topic_id);
    if (topic != NULL) {
        add_backlog(r->host->topics, topic, &report);
    }
    if (topic != NULL && c->owns_topic) {
        const struct kl_table *table = NULL;
        for (size_t i = 0; table == NULL && i < topic->n_sources; i++) {
            table = kl_cat_table_by_id(cat, topic->sources[i].table_id);
        }
        if (table != NULL) {
            report.source = table->qualified;
        } else if (report.state == KL_CONNECTOR_RUNNING && report.lag == 0) {
            report.state = KL_CONNECTOR_FAILED;
            report.error = "the source table was dropped; drop the connector, or add a source to its topic";
            report.needs_operator = true;
        }
    }

    struct kl_buf options = {0};
    put_options(c, &options);
    report.options = kl_buf_view(&options);
    r->visit(r->ctx, &report);
    kl_buf_deinit(&options);
    kl_cat_release(cat);
    return KL_OK;
}

enum kl_rc kl_connectors_report(struct kl_connectors *all,
    void (*visit)(void *ctx, const struct kl_connector_report *report), void *ctx, struct kl_err *err) {
    return kl_connectors_each(all->host.store, NULL, report_one, &(struct reporter){&all->host, visit, ctx}, err);
}

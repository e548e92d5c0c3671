/* Generates the system tables that describe topics and consumer groups. SHOW TOPICS also reads these rows, and is open
 * to the roles that may consume. */
#include "catalog/system_ids.h"
#include "catalog/topics/causes.h"
#include "system/system_internal.h"
#include "topic_log/shards.h"
#include "topic_log/topic_log.h"

/* ---- topics ---- */

/* Appends a topic's sources as a JSON array of {"table", "op", "payload", "filter"} objects. Omits sources whose table
 * was dropped. */
static void put_routes(struct kl__sys *r, const struct kl_topic *t) {
    struct kl_buf b = {0};
    kl_buf_putc(&b, '[');
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_topic_source *s = &t->sources[i];
        const struct kl_table *table = kl_cat_table_by_id(r->cat, s->table_id);
        if (table == NULL) {
            continue;
        }
        kl_buf_puts(&b, b.len > 1 ? ",{\"table\":" : "{\"table\":");
        kl_json_str(&b, table->qualified);
        kl_buf_printf(&b, ",\"op\":\"%s\",\"payload\":\"%s\"", kl_change_op_name(s->op), kl_payload_name(s->payload));
        kl_buf_puts(&b, ",\"causes\":\"");
        kl_topic_source_put_causes(s, &b);
        kl_buf_putc(&b, '"');
        if (s->filter != NULL) {
            kl_buf_puts(&b, ",\"filter\":");
            kl_json_str(&b, kl_slice_str(s->filter));
        }
        kl_buf_putc(&b, '}');
    }
    kl_buf_putc(&b, ']');
    kl__sys_buf(r, KL_T_JSON, &b);
    kl_buf_deinit(&b);
}

/* Appends a topic's sources as readable text, such as "chat.messages insert, chat.messages update". */
static void put_sources(struct kl__sys *r, const struct kl_topic *t) {
    struct kl_buf b = {0};
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_table *table = kl_cat_table_by_id(r->cat, t->sources[i].table_id);
        if (table != NULL) {
            kl_buf_puts(&b, b.len > 0 ? ", " : "");
            kl_buf_printf(&b, "%.*s %s", KL_FMT(table->qualified), kl_change_op_name(t->sources[i].op));
        }
    }
    kl__sys_optional(r, KL_T_TEXT, kl_buf_view(&b));
    kl_buf_deinit(&b);
}

/* Appends a limit, or NULL if it is 0, which means unlimited. */
static void put_limit(struct kl__sys *r, uint8_t type, uint64_t limit) {
    kl__sys_put(r, limit > 0 ? kl_val_int(type, (int64_t)limit) : kl_val_null(type));
}

/* The offsets and size of one topic partition. */
struct partition {
    struct kl_topic_position at;
    uint64_t bytes;
};

static enum kl_rc measure(
    struct kl_engine *e, struct kl_topic *t, uint32_t i, struct partition *ret, struct kl_err *err) {
    KL_TRY(kl_topic_position(e->topics, t, i, KL_SLICE_NONE, &ret->at, err));
    return kl_topic_size(e->topics, t, i, &ret->bytes, err);
}

/* Appends one row of system.topic_partitions for each partition of a topic. */
static enum kl_rc put_partitions(struct kl__sys *r, struct kl_topic *t, struct kl_err *err) {
    for (uint32_t i = 0; kl_topic_next_partition(r->engine->topics, t, &i); i++) {
        struct partition p;
        int64_t last_ms;
        KL_TRY(measure(r->engine, t, i, &p, err));
        if (i >= KL_SHARD_PARTITION0 && p.at.end == 0) {
            continue;
        }
        KL_TRY(kl_topic_last_ms(r->engine->topics, t, i, &last_ms, err));
        kl__sys_copy(r, KL_T_TEXT, t->qualified);
        kl__sys_i32(r, i);
        kl__sys_i64(r, (int64_t)p.at.begin);
        kl__sys_i64(r, (int64_t)p.at.end);
        kl__sys_i64(r, (int64_t)(p.at.end - p.at.begin - p.at.gaps));
        kl__sys_i64(r, (int64_t)p.bytes);
        kl__sys_time(r, last_ms * 1000);
    }
    return kl__sys_rc(r);
}

static void add_lag(void *ctx, const struct kl_topic_group *g) {
    struct kl_map *lags = ctx;
    uintptr_t before = (uintptr_t)kl_map_get(lags, g->name);
    kl_map_put(lags, g->name, (void *)(before + g->lag));
}

/* Appends the number of consumer groups and the largest lag among them. */
static enum kl_rc put_lag(struct kl__sys *r, struct kl_topic *t, struct kl_err *err) {
    struct kl_map lags = {0};
    struct kl_map_entry *group;
    uintptr_t max_lag = 0;
    enum kl_rc rc = kl_topic_groups(r->engine->topics, t, add_lag, &lags, err);
    for (size_t it = 0; (group = kl_map_next(&lags, &it));) {
        max_lag = KL_MAX(max_lag, (uintptr_t)group->value);
    }
    kl__sys_i32(r, lags.count);
    kl__sys_i64(r, (int64_t)max_lag);
    kl_map_deinit(&lags);
    return rc;
}

/* Appends the row of system.topics for one topic. */
static enum kl_rc put_topic(struct kl__sys *r, struct kl_topic *t, struct kl_err *err) {
    const struct kl_topic_options *o = &t->options;
    uint64_t messages = 0, bytes = 0;
    for (uint32_t i = 0; kl_topic_next_partition(r->engine->topics, t, &i); i++) {
        struct partition p;
        KL_TRY(measure(r->engine, t, i, &p, err));
        messages += p.at.end - p.at.begin - p.at.gaps;
        bytes += p.bytes;
    }
    kl__sys_copy(r, KL_T_TEXT, t->qualified);
    kl__sys_copy(r, KL_T_TEXT, t->qualified);
    kl__sys_null(r, KL_T_TEXT);
    kl__sys_i32(r, o->partitions);
    put_limit(r, KL_T_BIGINT, o->retention_seconds);
    put_limit(r, KL_T_BIGINT, o->retention_bytes);
    put_routes(r, t);
    kl__sys_time(r, t->created_us);
    kl__sys_time(r, t->updated_us);
    kl__sys_i32(r, o->visibility_seconds);
    put_limit(r, KL_T_INT, o->max_deliveries);
    kl__sys_optional(r, KL_T_TEXT, kl_slice_str(o->dead_letter));
    kl__sys_i64(r, (int64_t)messages);
    kl__sys_i64(r, (int64_t)bytes);
    put_sources(r, t);
    KL_TRY(put_lag(r, t, err));
    kl__sys_bool(r, o->fair);
    kl__sys_bool(r, o->keeps_unacknowledged);
    return kl__sys_rc(r);
}

/* ---- groups ---- */

struct groups {
    struct kl__sys *output;
    const struct kl_topic *topic;
};

static void put_key(struct groups *x, const struct kl_topic_group *g) {
    kl__sys_copy(x->output, KL_T_TEXT, x->topic->qualified);
    kl__sys_copy(x->output, KL_T_TEXT, g->name);
    kl__sys_i32(x->output, g->partition);
}

static void offset_row(void *ctx, const struct kl_topic_group *g) {
    struct groups *x = ctx;
    if (g->acknowledged > 0) {
        put_key(x, g);
        kl__sys_i64(x->output, (int64_t)g->acknowledged - 1);
        kl__sys_time(x->output, g->changed_us);
    }
}

static void group_row(void *ctx, const struct kl_topic_group *g) {
    struct groups *x = ctx;
    put_key(x, g);
    kl__sys_i64(x->output, (int64_t)g->lag);
    kl__sys_i64(x->output, (int64_t)g->in_flight);
    kl__sys_i32(x->output, g->consumers);
    kl__sys_time(x->output, g->oldest_ms * 1000);
    kl__sys_i64(x->output, (int64_t)g->next);
    kl__sys_time(x->output, g->changed_us);
    kl__sys_put(x->output, g->lag > 0 ? kl_val_i64((int64_t)g->acknowledged) : kl_val_null(KL_T_BIGINT));
    kl__sys_put(x->output, g->lag > 0 ? kl_val_int(KL_T_INT, g->deliveries) : kl_val_null(KL_T_INT));
    kl__sys_optional(x->output, KL_T_TEXT, kl_slice_str(g->reason));
    bool is_connector = kl_slice_starts_with(g->name, KL_S(KL_CONNECTOR_GROUP_PREFIX));
    kl__sys_put(x->output, is_connector ? kl_val_null(KL_T_BIGINT) : kl_val_i64((int64_t)g->trimmed));
}

static enum kl_rc put_groups(struct kl__sys *r, struct kl_topic *t, struct kl_err *err) {
    return kl_topic_groups(r->engine->topics, t, group_row, &(struct groups){r, t}, err);
}

static enum kl_rc put_offsets(struct kl__sys *r, struct kl_topic *t, struct kl_err *err) {
    return kl_topic_groups(r->engine->topics, t, offset_row, &(struct groups){r, t}, err);
}

enum kl_rc kl__sys_topics(struct kl__sys *r, uint32_t relation, struct kl_err *err) {
    static const struct {
        uint32_t relation;
        enum kl_rc (*put)(struct kl__sys *r, struct kl_topic *t, struct kl_err *err);
    } known[] = {{KL_SYS_TOPICS, put_topic}, {KL_SYS_TOPIC_PARTITIONS, put_partitions},
        {KL_SYS_TOPIC_GROUPS, put_groups}, {KL_SYS_TOPIC_OFFSETS, put_offsets}};
    for (size_t k = 0; k < KL_LEN(known); k++) {
        if (known[k].relation == relation) {
            for (size_t i = 0; i < kl_cat_n_topics(r->cat); i++) {
                KL_TRY(known[k].put(r, kl_cat_topic_at(r->cat, i), err));
            }
            return kl__sys_rc(r);
        }
    }
    return KL_E_DECLINED;
}

/* ---- metrics ---- */

uint64_t kl_engine_topic_lags(struct kl_engine *e, kl_visit_lag *visit, void *ctx) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    uint64_t bytes = 0, size;
    struct kl_err err; /* ignored: a topic that cannot be read is skipped */
    for (size_t i = 0; i < kl_cat_n_topics(cat); i++) {
        struct kl_topic *t = kl_cat_topic_at(cat, i);
        struct kl_map lags = {0};
        struct kl_map_entry *group;
        for (uint32_t k = 0; kl_topic_next_partition(e->topics, t, &k); k++) {
            bytes += kl_topic_size(e->topics, t, k, &size, &err) == KL_OK ? size : 0;
        }
        (void)kl_topic_groups(e->topics, t, add_lag, &lags, &err);
        for (size_t it = 0; (group = kl_map_next(&lags, &it));) {
            visit(ctx, t->qualified, kl_slice(group->key, group->key_len), (uintptr_t)group->value);
        }
        kl_map_deinit(&lags);
    }
    kl_cat_release(cat);
    return bytes;
}

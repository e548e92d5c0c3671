/* Catalog operations on topics. A topic's definition specifies which table changes become messages, and how long the
 * messages are retained. The messages themselves are managed by topic_log/.
 *
 * Thread: the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "catalog/internal.h"
#include "catalog/topics/audience.h"

#define FILTER_MAX (16u << 10) /* maximum size of the SQL condition that selects a table's rows for a topic, in bytes */
#define TOPICS_MAX 10000

static void split_name(const char *qualified, struct kl_slice *ret_ns, struct kl_slice *ret_name) {
    const char *dot = strchr(qualified, '.');
    *ret_ns = kl_slice(qualified, dot ? (size_t)(dot - qualified) : 0);
    *ret_name = kl_slice_from(kl_slice_str(qualified), dot ? ret_ns->len + 1 : 0);
}

/* Returns true if the chain of dead-letter topics that starts at `dead_letter` leads back to the topic `ns`.`name`, so
 * that messages would circulate forever. */
static bool has_dead_letter_cycle(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, const char *dead_letter) {
    for (size_t i = 0; dead_letter != NULL && i <= TOPICS_MAX; i++) {
        struct kl_slice to_ns, to_name;
        split_name(dead_letter, &to_ns, &to_name);
        if (kl_slice_ieq(to_ns, ns) && kl_slice_ieq(to_name, name)) {
            return true;
        }
        const struct kl_topic *next = kl_cat_topic(cat, to_ns, to_name);
        dead_letter = next ? next->options.dead_letter : NULL;
    }
    return false;
}

enum kl_rc kl_cat_check_dead_letters(
    const struct kl_cat *cat, struct kl_slice ns, struct kl_slice name, struct kl_err *err) {
    for (size_t i = 0; i < cat->n_topics; i++) {
        const struct kl_topic *t = cat->topics[i];
        struct kl_slice to_ns, to_name;
        if (t->options.dead_letter == NULL || (name.len == 0 && kl_slice_eq_str(ns, t->ns))) {
            continue;
        }
        split_name(t->options.dead_letter, &to_ns, &to_name);
        if (kl_slice_ieq(to_ns, ns) && (name.len == 0 || kl_slice_ieq(to_name, name))) {
            kl_fail(err, KL_E_EXEC, "topic \"%s\" is in use as the dead-letter topic of topic \"%.*s\"",
                t->options.dead_letter, KL_FMT(t->qualified));
            kl_err_hint(err, "Run ALTER TOPIC %.*s SET (dead_letter = '') first.", KL_FMT(t->qualified));
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Validates the options of the topic `ns`.`name`. Returns KL_E_INVALID_SQL if one is invalid. */
static enum kl_rc check_options(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_topic_options *o, struct kl_err *err) {
    if (o->partitions == 0 || o->partitions > KL_TOPIC_PARTITIONS_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "a topic must have 1 to %d partitions, not %u", KL_TOPIC_PARTITIONS_MAX,
            o->partitions);
    }
    if (o->visibility_seconds == 0 || o->visibility_seconds > KL_TOPIC_VISIBILITY_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "visibility_timeout_seconds must be between 1 and %d, not %u",
            KL_TOPIC_VISIBILITY_MAX, o->visibility_seconds);
    }
    if (o->dead_letter && o->max_deliveries == 0) {
        return kl_fail(err, KL_E_INVALID_SQL, "dead_letter requires max_deliveries");
    }
    if (has_dead_letter_cycle(kl_catalog__base(c), ns, name, o->dead_letter)) {
        return kl_fail(err, KL_E_INVALID_SQL, "the dead-letter topics of topic \"%.*s.%.*s\" would form a cycle",
            KL_FMT(ns), KL_FMT(name));
    }
    return KL_OK;
}

enum kl_rc kl_cat_create_topic(struct kl_catalog *c, struct kl_slice ns, struct kl_slice name,
    const struct kl_topic_options *options, int64_t now_us, uint32_t *ret_id, struct kl_err *err) {
    KL_TRY(kl_name_check("topic", name, err));
    KL_TRY(kl_catalog__check_namespace(c, ns, name, err));
    const struct kl_cat *base = kl_catalog__base(c);
    if (kl_cat_topic(base, ns, name)) {
        return kl_fail(err, KL_E_EXISTS, "Topic '%.*s.%.*s' already exists", KL_FMT(ns), KL_FMT(name));
    }
    if (base->n_topics >= TOPICS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "there can be at most %d topics", TOPICS_MAX);
    }
    struct kl_topic t = {.options = *options, .created_us = now_us, .updated_us = now_us};
    KL_TRY(check_options(c, ns, name, &t.options, err));
    KL_TRY(kl_cat_allocate_ids(c, 1, &t.id, err));
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    t.ns = kl_arena_dup(&arena, ns).ptr;
    t.name = kl_arena_dup(&arena, name).ptr;
    enum kl_rc rc = kl_catalog__store_topic(c, &t, err);
    kl_arena_deinit(&arena);
    *ret_id = t.id;
    return rc;
}

enum kl_rc kl_cat_set_topic(struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_options *options,
    int64_t now_us, struct kl_err *err) {
    KL_TRY(check_options(c, kl_slice_str(t->ns), kl_slice_str(t->name), options, err));
    if (!kl_slice_eq(kl_slice_str(t->options.dead_letter), kl_slice_str(options->dead_letter))) {
        kl_catalog__retire_dead_letter(c, t);
    }
    struct kl_topic spec = kl_catalog__topic_definition(t);
    spec.options = *options;
    spec.updated_us = now_us;
    return kl_catalog__store_topic(c, &spec, err);
}

static enum kl_rc set_sources(struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_source *sources, size_t n,
    int64_t now_us, struct kl_err *err) {
    struct kl_topic spec = kl_catalog__topic_definition(t);
    spec.sources = sources;
    spec.n_sources = n;
    spec.updated_us = now_us;
    return kl_catalog__store_topic(c, &spec, err);
}

enum kl_rc kl_cat_add_source(struct kl_catalog *c, struct kl_topic *t, const struct kl_topic_source *source,
    int64_t now_us, struct kl_err *err) {
    struct kl_topic_source sources[KL_TOPIC_SOURCES_MAX];
    size_t n = 0;
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_topic_source *s = &t->sources[i];
        if (s->table_id == source->table_id && s->op == source->op) {
            return kl_fail(err, KL_E_EXISTS, "topic \"%.*s\" already has a source for this table and operation",
                KL_FMT(t->qualified));
        }
        if (kl_cat_table_by_id(kl_catalog__base(c), s->table_id)) { /* copy only the sources whose table still exists */
            sources[n++] = *s;
        }
    }
    if (n == KL_TOPIC_SOURCES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a topic can have at most %d sources", KL_TOPIC_SOURCES_MAX);
    }
    if (source->filter && strlen(source->filter) > FILTER_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the condition of a topic source can have at most %u bytes", FILTER_MAX);
    }
    sources[n++] = *source;
    return set_sources(c, t, sources, n, now_us, err);
}

enum kl_rc kl_cat_move_sources(struct kl_catalog *c, uint32_t from, uint32_t to, int64_t now_us, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_topics(kl_catalog__base(c)); i++) {
        struct kl_topic *t = kl_cat_topic_at(kl_catalog__base(c), i);
        struct kl_topic_source sources[KL_TOPIC_SOURCES_MAX];
        bool found = false;
        for (size_t k = 0; k < t->n_sources; k++) {
            sources[k] = t->sources[k];
            if (sources[k].table_id == from) {
                sources[k].table_id = to;
                found = true;
            }
        }
        if (found) {
            KL_TRY(set_sources(c, t, sources, t->n_sources, now_us, err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_cat_drop_source(struct kl_catalog *c, struct kl_topic *t, uint32_t table_id, enum kl_change_op op,
    int64_t now_us, struct kl_err *err) {
    struct kl_topic_source sources[KL_TOPIC_SOURCES_MAX];
    struct kl_topic spec = kl_catalog__topic_definition(t);
    size_t n = 0;
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_topic_source *s = &t->sources[i];
        if (s->table_id != table_id || s->op != op) {
            sources[n++] = *s;
        } else {
            const struct kl_cat *cat = kl_catalog__base(c);
            kl_catalog__add_legacy(&spec.legacy, s, kl_table_audience(cat, kl_cat_table_by_id(cat, table_id)));
        }
    }
    if (n == t->n_sources) {
        return kl_fail(
            err, KL_E_NOT_FOUND, "topic \"%.*s\" has no source for this table and operation", KL_FMT(t->qualified));
    }
    return set_sources(c, &spec, sources, n, now_us, err);
}

/* Lists topics and connectors for kalam_definitions(). Runs in the query pool.
 *
 * Any topic can receive the dead letters of another, and a connector FROM TABLE creates its own topic. All topics
 * therefore come first, and everything that refers to one follows. Connectors are paused, so that a copy of a database
 * contacts no other system. */
#include "catalog/topics/causes.h"
#include "modules/connectors/connector.h"
#include "system/pg_catalog/dump.h"

#include <stdlib.h>

/* Appends `prefix` and the SQL form of "namespace.name". */
static void put_qualified(struct kl__dump *d, const char *prefix, const char *qualified) {
    kl_autofree char *ns = kl_xprintf("%.*s", KL_FMT(kl_connector_namespace(kl_slice_str(qualified))));
    kl__dump_name(d, prefix, ns, qualified + strlen(ns) + 1);
}

/* Records that an object uses the table or topic "namespace.name". Ignores NULL and unqualified names. */
static void add_reference(struct kl__dump *d, const char *ns, const char *used, const char *noun, const char *name) {
    if (used != NULL && strchr(used, '.') != NULL) {
        kl_autofree char *other = kl_xprintf("%.*s", KL_FMT(kl_connector_namespace(kl_slice_str(used))));
        kl__dump_reference(d, ns, other, noun, name);
    }
}

/* Returns a table from which the connector can create its own topic, or NULL. */
static const struct kl_table *source_table(const struct kl_cat *cat, const struct kl_connector *c) {
    const struct kl_topic *topic = c->owns_topic ? kl_cat_topic_by_id(cat, c->topic_id) : NULL;
    const struct kl_table *table = NULL;
    for (size_t i = 0; topic != NULL && table == NULL && i < topic->n_sources; i++) {
        table = kl_cat_table_by_id(cat, topic->sources[i].table_id);
    }
    return table;
}

/* Returns an address without the path and the query of a URL, either of which can contain a token. */
static struct kl_slice public_address(const char *address) {
    const char *scheme_end = strstr(address, "://");
    const char *host = scheme_end != NULL ? scheme_end + strlen("://") : address;
    const char *end = host + strcspn(host, "/?#");
    return kl_slice(address, (size_t)(end - address) + (*end == '/'));
}

/* Returns the part of a connector's address that a dump has. A list of brokers has no secrets. */
static struct kl_slice dumped_address(const struct kl_connector *c) {
    return strcasecmp(c->kind, "webhook") == 0 ? public_address(c->address) : kl_slice_str(c->address);
}

static void put_peer(struct kl__dump *d, const char *direction, const struct kl_connector *c) {
    kl_buf_printf(d->text, " %s %s ", direction, c->kind);
    kl_text_to_sql(dumped_address(c), d->text);
}

/* Appends CREATE CONNECTOR, without the secrets, the dead-letter topic, and `start`, which may require a broker. */
static void put_connector(struct kl__dump *d, const struct kl_connector *c) {
    const struct kl_table *table = source_table(d->cat, c);
    put_qualified(d, "CREATE CONNECTOR ", c->name);
    if (c->direction == KL_CONNECTOR_OUTGOING) {
        put_qualified(
            d, table != NULL ? " FROM TABLE " : " FROM TOPIC ", table != NULL ? table->qualified.ptr : c->topic);
        put_peer(d, "TO", c);
    } else {
        put_peer(d, "FROM", c);
        put_qualified(d, c->direction == KL_CONNECTOR_TO_TABLE ? " TO TABLE " : " TO TOPIC ", c->target);
    }

    kl_buf_puts(d->text, " WITH (paused = true");
    for (const struct kl_connector_option *o = c->options; o < c->options + c->n_options; o++) {
        if (!o->sealed && strcmp(o->name, "dead_letter") != 0 && strcmp(o->name, "start") != 0) {
            kl_buf_printf(d->text, ", %s = ", o->name);
            kl_text_to_sql(kl_slice_str(o->value), d->text);
        }
    }
    kl_buf_putc(d->text, ')');
}

/* Adds the step that creates a topic without options or sources. */
static enum kl_rc add_topic(struct kl__dump *d, const struct kl_topic *t, struct kl_err *err) {
    struct kl_connector c;
    enum kl_rc rc = kl_connector_get(d->rows->catalog->engine->options.store, t->qualified, &d->rows->arena, &c, err);
    KL_TRY(kl_ignore_missing(rc));
    kl_err_clear(err);

    const struct kl_table *table = rc == KL_OK ? source_table(d->cat, &c) : NULL;
    if (table != NULL) {
        put_connector(d, &c);
        kl__dump_name(d, ";\nALTER TOPIC ", t->ns, t->name); /* the sources may have been changed since */
        kl__dump_name(d, " DROP SOURCE ", table->ns, table->name);
    } else {
        /* A server with sign-up enabled creates auth.mails at startup. */
        bool may_exist = kl_slice_eq_str(t->qualified, "auth.mails");
        kl__dump_name(d, may_exist ? "CREATE TOPIC IF NOT EXISTS " : "CREATE TOPIC ", t->ns, t->name);
        kl_buf_printf(d->text, " PARTITIONS %u", t->options.partitions);
    }
    kl__dump_add(d, t->ns, t->name);
    return KL_OK;
}

/* Appends the statement that adds a source, unless its table was dropped. */
static void put_source(struct kl__dump *d, const struct kl_topic *t, const struct kl_topic_source *s) {
    const struct kl_table *table = kl_cat_table_by_id(d->cat, s->table_id);
    if (table == NULL) {
        return;
    }
    kl__dump_name(d, ";\nALTER TOPIC ", t->ns, t->name);
    kl__dump_name(d, " ADD SOURCE ", table->ns, table->name);
    kl_buf_printf(d->text, " ON %s", kl_change_op_name(s->op));
    if (s->filter != NULL) {
        kl_buf_printf(d->text, " WHERE %s", s->filter);
    }

    kl_buf_printf(d->text, " WITH (payload = '%s', causes = '", kl_payload_name(s->payload));
    kl_topic_source_put_causes(s, d->text);
    kl_buf_puts(d->text, "')");
}

/* Adds the options and sources of a topic. */
static void add_topic_options(struct kl__dump *d, const struct kl_topic *t) {
    const struct kl_topic_options *o = &t->options;
    kl__dump_name(d, "ALTER TOPIC ", t->ns, t->name);
    if (o->keeps_unacknowledged) {
        kl_buf_puts(d->text, " SET (retention_seconds = DEFAULT");
    } else {
        kl_buf_printf(d->text, " SET (retention_seconds = %llu", (unsigned long long)o->retention_seconds);
    }
    kl_buf_printf(d->text, ", retention_bytes = %llu, visibility_timeout_seconds = %u, max_deliveries = %u, fair = %s",
        (unsigned long long)o->retention_bytes, o->visibility_seconds, o->max_deliveries, o->fair ? "true" : "false");
    kl_buf_puts(d->text, o->replace_on_restore ? ", replace_on_restore = true" : "");
    if (kl_cat_topic_named(d->cat, o->dead_letter) != NULL) {
        kl_buf_printf(d->text, ", dead_letter = '%s'", o->dead_letter);
    }
    kl_buf_putc(d->text, ')');

    for (size_t i = 0; i < t->n_sources; i++) {
        put_source(d, t, &t->sources[i]);
    }
    kl__dump_add(d, t->ns, t->name);

    add_reference(d, t->ns, o->dead_letter, "topic ", t->qualified.ptr);
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_table *table = kl_cat_table_by_id(d->cat, t->sources[i].table_id);
        kl__dump_reference(d, t->ns, table != NULL ? table->ns : NULL, "topic ", t->qualified.ptr);
    }

    kl_buf_printf(d->text, "the messages and consumer groups of topic %s", t->qualified.ptr);
    kl__dump_omit(d, "messages", t->ns, t->name);
}

static bool has_endpoint(const struct kl_cat *cat, const struct kl_connector *c) {
    if (c->direction == KL_CONNECTOR_TO_TABLE) {
        return kl_connector_target_table(c, cat) != NULL;
    }
    return kl_cat_topic_named(cat, c->direction == KL_CONNECTOR_TO_TOPIC ? c->target : c->topic) != NULL;
}

/* Adds the part of a connector that add_topic has not created. Implements kl_visit_connector. */
static enum kl_rc add_connector(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct kl__dump *d = ctx;
    kl_autofree char *ns = kl_xprintf("%.*s", KL_FMT(kl_connector_namespace(kl_slice_str(c->name))));
    const char *name = c->name + strlen(ns) + 1;
    if (c->kind[0] == '\0' || !has_endpoint(d->cat, c)) {
        kl_buf_printf(d->text, "connector %s, which is corrupt or lacks its table or topic", c->name);
        kl__dump_omit(d, "connector", ns, name);
        return KL_OK;
    }

    if (source_table(d->cat, c) == NULL) {
        put_connector(d, c);
    }
    const char *dead_letter = kl_connector_option(c, "dead_letter", NULL);
    if (dead_letter != NULL) {
        kl__dump_name(d, d->text->len > 0 ? ";\nALTER CONNECTOR " : "ALTER CONNECTOR ", ns, name);
        kl_buf_puts(d->text, " SET (dead_letter = ");
        kl_text_to_sql(kl_slice_str(dead_letter), d->text);
        kl_buf_putc(d->text, ')');
    }
    kl__dump_add(d, ns, name);
    add_reference(d, ns, c->direction == KL_CONNECTOR_OUTGOING ? c->topic : c->target, "connector ", c->name);
    add_reference(d, ns, dead_letter, "connector ", c->name);

    kl_buf_printf(d->text, "the secrets%s and position of connector %s%s",
        dumped_address(c).len < strlen(c->address) ? ", URL path, URL query" : "", c->name,
        c->direction != KL_CONNECTOR_OUTGOING ? ", which will start at the earliest message" : "");
    kl__dump_omit(d, "connector", ns, name);
    return KL_OK;
}

enum kl_rc kl__dump_topics(struct kl__dump *d) {
    for (size_t i = 0; i < kl_cat_n_topics(d->cat); i++) {
        KL_TRY(add_topic(d, kl_cat_topic_at(d->cat, i), d->err));
    }
    return KL_OK;
}

enum kl_rc kl__dump_topic_options(struct kl__dump *d) {
    for (size_t i = 0; i < kl_cat_n_topics(d->cat); i++) {
        add_topic_options(d, kl_cat_topic_at(d->cat, i));
    }
    return KL_OK;
}

enum kl_rc kl__dump_connectors(struct kl__dump *d) {
    return kl_connectors_each(d->rows->catalog->engine->options.store, NULL, add_connector, d, d->err);
}

/* Parses the statements that manage and use topics:
 *
 *   CREATE TOPIC [IF NOT EXISTS] ns.t [PARTITIONS n] [WITH (retention_seconds = 3600, ...)]
 *   ALTER TOPIC ns.t ADD SOURCE table ON INSERT|UPDATE|DELETE [WHERE condition] [WITH (option = 'value', ...)]
 *   ALTER TOPIC ns.t DROP SOURCE table [ON operation]
 *   ALTER TOPIC ns.t SET (retention_seconds = 3600, ...)
 *   ALTER TOPIC ns.t SET GROUP 'g' OFFSET n | EARLIEST | LATEST | TIMESTAMP '...' [PARTITION p]
 *   ALTER TOPIC ns.t SET GROUP 'g' SKIP OFFSET n [PARTITION p]
 *   ALTER TOPIC ns.t DROP GROUP 'g'
 *   DROP TOPIC [IF EXISTS] ns.t      CLEAR TOPIC ns.t
 *   CONSUME FROM ns.t [GROUP 'g'] [CONSUMER 'c'] [PARTITION p] [FROM LATEST|EARLIEST|n|TIMESTAMP '...'] [LIMIT n]
 *   ACK ns.t GROUP 'g' [CONSUMER 'c'] [PARTITION p] [UPTO] OFFSET n
 *   NACK ns.t GROUP 'g' [CONSUMER 'c'] [PARTITION p] OFFSET n [DELAY seconds] [REASON 'text']
 *   PUBLISH TO ns.t [KEY 'k'] VALUE 'v' */
#include "sql/command/parse.h"
#include "sql/depend/session_text.h"

#define PARTITION_MAX (KL_TOPIC_PARTITIONS_MAX + 255) /* the partition of the last user shard */

#define DEFAULT_LIMIT 100
#define MAX_LIMIT 1000
#define MAX_DELAY_S 604800

static enum kl_rc start_topic_plan(struct kl_parser *p, enum kl_plan_kind kind, enum kl_action action) {
    KL_TRY(kl_auth_may(p->ctx->session->role, action, p->err));
    kl_sql__start_plan(p, kind);
    p->plan->topic = KL_ARENA_NEW(p->arena, struct kl_plan_topic);
    KL_TRY_ALLOC(p->plan->topic, p->err);
    p->plan->topic->partition = -1;
    return KL_OK;
}

static enum kl_rc take_topic_name(struct kl_parser *p) {
    struct kl_table_name name;
    struct kl_parser ahead = *p;
    kl_sql__advance(&ahead);
    if ((p->tok.kind == KL_TOK_WORD || p->tok.kind == KL_TOK_IDENT) && ahead.tok.punct != '.') {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, kl_sql__here(p), "Topic name must be namespace-qualified: <namespace>.<topic>");
    }
    KL_TRY(kl_sql__take_table(p, &name));
    p->plan->topic->ns = name.ns;
    p->plan->topic->name = name.name;
    return KL_OK;
}

/* Consumes a qualified topic name and looks it up. Fails if the topic does not exist. */
static enum kl_rc take_topic(struct kl_parser *p, struct kl_topic **ret) {
    int at = kl_sql__here(p);
    KL_TRY(take_topic_name(p));
    const struct kl_plan_topic *t = p->plan->topic;
    *ret = kl_cat_topic(p->ctx->cat, t->ns, t->name);
    if (*ret) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_NOT_FOUND, at, "Topic '%.*s.%.*s' does not exist", KL_FMT(t->ns), KL_FMT(t->name));
}

/* ---- options ---- */

static enum kl_rc take_dead_letter(struct kl_parser *p, const char **ret) {
    struct kl_slice name;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &name));
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    struct kl_slice ns = kl_slice(name.ptr, dot ? (size_t)(dot - name.ptr) : 0);
    if (name.len > 0 && (!dot || !kl_cat_topic(p->ctx->cat, ns, kl_slice_from(name, ns.len + 1)))) {
        return kl_fail_at(p->err, KL_E_NOT_FOUND, at, "Topic '%.*s' does not exist: create the dead-letter topic first",
            KL_FMT(name));
    }
    *ret = name.len > 0 ? name.ptr : NULL;
    return KL_OK;
}

/* Consumes one `name = value` topic option into *o, and records in the plan that it was specified. */
static enum kl_rc take_option(struct kl_parser *p, struct kl_topic_options *o) {
    unsigned *specified = &p->plan->topic->specified;
    struct kl_slice name;
    int at = kl_sql__here(p);
    int64_t n;
    KL_TRY(kl_sql__take_name(p, &name));
    KL_TRY(kl_sql__need_op(p, "="));
    if (kl_slice_eq(name, KL_S("retention_seconds"))) {
        n = (int64_t)KL_TOPIC_DEFAULTS.retention_seconds;
        o->keeps_unacknowledged = kl_sql__take(p, "default");
        if (!o->keeps_unacknowledged) {
            KL_TRY(kl_sql__take_count(p, "retention_seconds", 0, INT32_MAX, &n));
        }
        o->retention_seconds = (uint64_t)n;
        *specified |= KL_TOPIC_RETENTION_SECONDS;
    } else if (kl_slice_eq(name, KL_S("retention_bytes"))) {
        KL_TRY(kl_sql__take_count(p, "retention_bytes", 0, INT64_MAX, &n));
        o->retention_bytes = (uint64_t)n;
        *specified |= KL_TOPIC_RETENTION_BYTES;
    } else if (kl_slice_eq(name, KL_S("visibility_timeout_seconds"))) {
        KL_TRY(kl_sql__take_count(p, "visibility_timeout_seconds", 1, KL_TOPIC_VISIBILITY_MAX, &n));
        o->visibility_seconds = (uint32_t)n;
        *specified |= KL_TOPIC_VISIBILITY;
    } else if (kl_slice_eq(name, KL_S("max_deliveries"))) {
        KL_TRY(kl_sql__take_count(p, "max_deliveries", 0, 1000000, &n));
        o->max_deliveries = (uint32_t)n;
        *specified |= KL_TOPIC_MAX_DELIVERIES;
    } else if (kl_slice_eq(name, KL_S("fair"))) {
        o->fair = kl_sql__take(p, "true");
        if (!o->fair && !kl_sql__take(p, "false")) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "topic option fair must be true or false");
        }
        *specified |= KL_TOPIC_FAIR;
    } else if (kl_slice_eq(name, KL_S("replace_on_restore"))) {
        o->replace_on_restore = kl_sql__take(p, "true");
        if (!o->replace_on_restore && !kl_sql__take(p, "false")) {
            return kl_fail_at(
                p->err, KL_E_INVALID_SQL, kl_sql__here(p), "topic option replace_on_restore must be true or false");
        }
        *specified |= KL_TOPIC_REPLACE_ON_RESTORE;
    } else if (kl_slice_eq(name, KL_S("dead_letter"))) {
        *specified |= KL_TOPIC_DEAD_LETTER;
        return take_dead_letter(p, &o->dead_letter);
    } else {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
            "unknown topic option \"%.*s\"; expected retention_seconds, retention_bytes, visibility_timeout_seconds, "
            "max_deliveries, dead_letter, fair or replace_on_restore",
            KL_FMT(name));
    }
    return KL_OK;
}

static enum kl_rc take_options(struct kl_parser *p, struct kl_topic_options *o) {
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        KL_TRY(take_option(p, o));
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__parse_create_topic(struct kl_parser *p) {
    int64_t partitions = 1;
    KL_TRY(start_topic_plan(p, KL_PLAN_CREATE_TOPIC, KL_MAY_TOPIC_DDL));
    struct kl_plan_topic *t = p->plan->topic;
    t->options = KL_TOPIC_DEFAULTS;
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(take_topic_name(p));
    if (kl_sql__take(p, "partitions")) {
        KL_TRY(kl_sql__take_count(p, "PARTITIONS", 1, KL_TOPIC_PARTITIONS_MAX, &partitions));
    }
    t->options.partitions = (uint32_t)partitions;
    if (kl_sql__take(p, "with")) {
        KL_TRY(take_options(p, &t->options));
    }
    return kl_sql__need_end(p);
}

/* ---- sources ---- */

static enum kl_rc take_operation(struct kl_parser *p, enum kl_change_op *ret) {
    for (int op = KL_CHANGE_INSERT; op <= KL_CHANGE_DELETE; op++) {
        if (kl_sql__take(p, kl_change_op_name((enum kl_change_op)op))) {
            *ret = (enum kl_change_op)op;
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "ON must be followed by INSERT, UPDATE or DELETE");
}

/* Consumes the condition after WHERE, up to a top-level WITH or the end of the statement, and validates it against the
 * table. */
static enum kl_rc take_filter(struct kl_parser *p, const struct kl_table *table, const char **ret) {
    int at = kl_sql__here(p);
    const char *from = p->tok.text.ptr, *to = from;
    for (int depth = 0; p->tok.kind != KL_TOK_END && !(depth == 0 && kl_sql__at_word(p, "with"));) {
        depth += p->tok.punct == '(';
        depth -= p->tok.punct == ')';
        to = p->tok.text.ptr + p->tok.text.len;
        kl_sql__advance(p);
    }
    struct kl_slice text = kl_slice(from, (size_t)(to - from));
    enum kl_rc rc = kl_sql__check_filter(table, text, p->arena, p->err);
    if (rc != KL_OK) {
        p->err->position = at;
        return rc;
    }
    *ret = kl_arena_dup(p->arena, text).ptr;
    const struct kl_definition definition = {.kind = KL_DEFINITION_TOPIC, .table = table};
    return *ret ? kl_definition_keep_meaning(definition, p->ctx->cat, p->plan, ret, p->err) : kl_fail_memory(p->err);
}

/* Consumes = 'key' | 'full' | 'diff' | 'both'. */
static enum kl_rc take_payload(struct kl_parser *p, enum kl_payload *ret) {
    struct kl_slice mode;
    KL_TRY(kl_sql__need_op(p, "="));
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &mode));
    for (int i = KL_PAYLOAD_FULL; i <= KL_PAYLOAD_BOTH; i++) {
        if (kl_slice_ieq_str(mode, kl_payload_name((enum kl_payload)i))) {
            *ret = (enum kl_payload)i;
            return KL_OK;
        }
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "payload must be 'key', 'full', 'diff' or 'both', not \"%.*s\"",
        KL_FMT(kl_slice_head(mode, 40)));
}

/* Consumes = 'cause, ...', and sets *ret_omitted to the bit mask of the causes that are not listed. */
static enum kl_rc take_causes(struct kl_parser *p, unsigned *ret_omitted) {
    struct kl_slice list;
    KL_TRY(kl_sql__need_op(p, "="));
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &list));

    *ret_omitted = (1u << KL_CAUSES) - 1;
    do {
        struct kl_slice name = kl_sql__next_item(&list, ',');
        enum kl_cause cause = 0;
        while (cause < KL_CAUSES && !kl_slice_ieq_str(name, kl_cause_name(cause))) {
            cause++;
        }
        if (cause == KL_CAUSES) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
                "a cause must be write, retention, all_users, undo, migration or restore, not \"%.*s\"",
                KL_FMT(kl_utf8_cut(name, 40)));
        }
        *ret_omitted &= ~(1u << cause);
    } while (list.ptr != NULL);

    if (!(*ret_omitted & 1u << KL_CAUSE_MIGRATION)) { /* a migration is a special case of a write for all users */
        *ret_omitted &= ~(1u << KL_CAUSE_ALL_USERS);
    }
    if (!(*ret_omitted & 1u << KL_CAUSE_WRITE)) { /* a consumer of ordinary deletions must not miss these */
        *ret_omitted &= ~(1u << KL_CAUSE_RETENTION);
    }
    return KL_OK;
}

/* Consumes the parenthesized options that follow WITH in ADD SOURCE. */
static enum kl_rc take_source_options(struct kl_parser *p, struct kl_topic_source *source) {
    bool has_payload = false, has_causes = false;
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        if (!has_payload && kl_sql__take_identifier(p, "payload")) {
            has_payload = true;
            KL_TRY(take_payload(p, &source->payload));
        } else if (!has_causes && kl_sql__take_identifier(p, "causes")) {
            has_causes = true;
            KL_TRY(take_causes(p, &source->omitted_causes));
        } else {
            return kl_sql__syntax_error(p);
        }
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

static enum kl_rc take_source_table(struct kl_parser *p, struct kl_table **ret) {
    struct kl_table_name name;
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__lookup_table(p, &name, ret));
    if ((*ret)->type == KL_TABLE_SYSTEM || (*ret)->type == KL_TABLE_VIEW) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, name.position,
            "\"%.*s\" cannot be a topic source: it is a view or a system table", KL_FMT((*ret)->qualified));
    }
    kl_sql__plan_set_table(p->plan, *ret);
    p->plan->topic->source.table_id = (*ret)->id;
    return KL_OK;
}

/* Parses what follows ADD SOURCE. */
static enum kl_rc add_source(struct kl_parser *p) {
    struct kl_plan_topic *t = p->plan->topic;
    struct kl_table *table;
    t->change = KL_TOPIC_ADD_SOURCE;
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(take_source_table(p, &table));
    KL_TRY(kl_sql__need(p, "on"));
    KL_TRY(take_operation(p, &t->source.op));
    if (kl_sql__take(p, "where")) {
        KL_TRY(take_filter(p, table, &t->source.filter));
    }
    t->source.omitted_causes = KL_RARE_CAUSES;
    return kl_sql__take(p, "with") ? take_source_options(p, &t->source) : KL_OK;
}

static enum kl_rc drop_source(struct kl_parser *p) {
    struct kl_plan_topic *t = p->plan->topic;
    struct kl_table *table;
    t->change = KL_TOPIC_DROP_SOURCE;
    KL_TRY(take_source_table(p, &table));
    t->any_op = !kl_sql__take(p, "on");
    return t->any_op ? KL_OK : take_operation(p, &t->source.op);
}

/* ---- groups ---- */

/* Consumes a position in a topic: LATEST, EARLIEST, TIMESTAMP '...' or [OFFSET] n. */
static enum kl_rc take_position(struct kl_parser *p, struct kl_plan_topic *t) {
    int64_t n;
    if (kl_sql__take(p, "latest")) {
        t->from = KL_FROM_LATEST;
    } else if (kl_sql__take(p, "earliest")) {
        t->from = KL_FROM_EARLIEST;
    } else if (kl_sql__take(p, "timestamp")) {
        struct kl_slice text;
        struct kl_val v;
        KL_TRY(kl_sql__take_string(p, &text));
        KL_TRY(kl_val_parse(KL_TYPE(TIMESTAMP), text, p->arena, &v, p->err));
        t->from = KL_FROM_TIME;
        t->time_us = KL_MIN(KL_MAX(v.i, KL_TIMESTAMP_MIN), KL_TIMESTAMP_MAX); /* it may be infinite */
    } else {
        kl_sql__take(p, "offset");
        KL_TRY(kl_sql__take_count(p, "an offset", 0, INT64_MAX, &n));
        t->from = KL_FROM_OFFSET;
        t->offset = (uint64_t)n;
    }
    return KL_OK;
}

/* Consumes the name of a consumer group. An empty name is rejected as a client mistake, because CONSUME would then
 * silently read without a group. */
static enum kl_rc take_group(struct kl_parser *p) {
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &p->plan->topic->group));
    if (p->plan->topic->group.len > 0) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "a group name cannot be empty");
}

/* Parses ALTER TOPIC .. SET GROUP, which moves a consumer group to a position or makes it skip one message. */
static enum kl_rc set_group(struct kl_parser *p) {
    struct kl_plan_topic *t = p->plan->topic;
    int64_t partition;
    t->change = KL_TOPIC_SET_GROUP;
    KL_TRY(take_group(p));
    bool skip = kl_sql__take(p, "skip");
    KL_TRY(take_position(p, t));
    if (skip && t->from != KL_FROM_OFFSET) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, kl_sql__here(p), "SKIP requires the offset of a single message: SKIP OFFSET n");
    }
    t->from = skip ? KL_FROM_SKIP : t->from;
    t->partition = skip ? 0 : t->partition;
    if (kl_sql__take(p, "partition")) {
        KL_TRY(kl_sql__take_count(p, "PARTITION", 0, PARTITION_MAX, &partition));
        t->partition = (int)partition;
    }
    return KL_OK;
}

/* ---- ALTER, DROP and CLEAR ---- */

enum kl_rc kl_sql__parse_alter_topic(struct kl_parser *p) {
    struct kl_topic *topic;
    KL_TRY(start_topic_plan(p, KL_PLAN_ALTER_TOPIC, KL_MAY_TOPIC_DDL));
    KL_TRY(take_topic(p, &topic));
    if (kl_sql__take(p, "add source")) {
        KL_TRY(add_source(p));
    } else if (kl_sql__take(p, "drop source")) {
        KL_TRY(drop_source(p));
    } else if (kl_sql__take(p, "set group")) {
        KL_TRY(set_group(p));
    } else if (kl_sql__take(p, "drop group")) {
        p->plan->topic->change = KL_TOPIC_DROP_GROUP;
        KL_TRY(take_group(p));
    } else if (kl_sql__take(p, "set")) {
        p->plan->topic->change = KL_TOPIC_SET_OPTIONS;
        KL_TRY(take_options(p, &p->plan->topic->options));
    } else {
        return kl_sql__syntax_error(p);
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_topic(struct kl_parser *p) {
    KL_TRY(start_topic_plan(p, KL_PLAN_DROP_TOPIC, KL_MAY_TOPIC_DDL));
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(take_topic_name(p));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_clear_topic(struct kl_parser *p) {
    struct kl_topic *topic;
    KL_TRY(start_topic_plan(p, KL_PLAN_CLEAR_TOPIC, KL_MAY_TOPIC_DDL));
    KL_TRY(take_topic(p, &topic));
    return kl_sql__need_end(p);
}

/* Consumes one GROUP, CONSUMER or PARTITION clause. Sets *ret_any to false if none is next. */
static enum kl_rc take_consumer_clause(struct kl_parser *p, bool *ret_any) {
    struct kl_plan_topic *t = p->plan->topic;
    int64_t n;
    *ret_any = true;
    if (kl_sql__take(p, "group")) {
        return take_group(p);
    }
    if (kl_sql__take(p, "consumer")) {
        return kl_sql__take_text(p, &t->consumer);
    }
    if (kl_sql__take(p, "partition")) {
        KL_TRY(kl_sql__take_count(p, "PARTITION", 0, PARTITION_MAX, &n));
        t->partition = (int)n;
        return KL_OK;
    }
    *ret_any = false;
    return KL_OK;
}

enum kl_rc kl_sql__parse_consume(struct kl_parser *p) {
    struct kl_topic *topic;
    int64_t limit = DEFAULT_LIMIT;
    KL_TRY(start_topic_plan(p, KL_PLAN_CONSUME, KL_MAY_CONSUME));
    KL_TRY(kl_sql__need(p, "from"));
    KL_TRY(take_topic(p, &topic));
    for (bool any = true; any;) {
        KL_TRY(take_consumer_clause(p, &any));
        if (!any && (kl_sql__take(p, "from") || kl_sql__take(p, "start"))) {
            any = true;
            KL_TRY(take_position(p, p->plan->topic));
        } else if (!any && kl_sql__take(p, "limit")) {
            any = true;
            KL_TRY(kl_sql__take_count(p, "LIMIT", 1, MAX_LIMIT, &limit));
        }
    }
    if (p->plan->topic->group.len > 0 && p->plan->topic->from == KL_FROM_TIME) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p),
            "FROM TIMESTAMP cannot be combined with GROUP; use ALTER TOPIC .. SET GROUP to move a group");
    }
    p->plan->topic->limit = (uint32_t)limit;
    return kl_sql__need_end(p);
}

/* Consumes the part that ACK and NACK share: the topic, the GROUP, CONSUMER and PARTITION clauses, and [UPTO] OFFSET
 * n. */
static enum kl_rc take_offset_of_group(struct kl_parser *p) {
    struct kl_plan_topic *t = p->plan->topic;
    struct kl_topic *topic;
    int64_t offset;
    KL_TRY(take_topic(p, &topic));
    for (bool any = true; any;) {
        KL_TRY(take_consumer_clause(p, &any));
    }
    if (t->group.len == 0) {
        return kl_fail_at(p->err, KL_E_INVALID_SQL, kl_sql__here(p), "ACK and NACK require GROUP 'name'");
    }
    t->upto = kl_sql__take(p, "upto");
    KL_TRY(kl_sql__need(p, "offset"));
    KL_TRY(kl_sql__take_count(p, "an offset", 0, INT64_MAX, &offset));
    t->offset = (uint64_t)offset;
    t->partition = t->upto ? t->partition : KL_MAX(t->partition, 0);
    return KL_OK;
}

enum kl_rc kl_sql__parse_ack(struct kl_parser *p) {
    KL_TRY(start_topic_plan(p, KL_PLAN_ACK, KL_MAY_CONSUME));
    KL_TRY(take_offset_of_group(p));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_nack(struct kl_parser *p) {
    int64_t delay = 0;
    KL_TRY(start_topic_plan(p, KL_PLAN_NACK, KL_MAY_CONSUME));
    KL_TRY(take_offset_of_group(p));
    if (kl_sql__take(p, "delay")) {
        KL_TRY(kl_sql__take_count(p, "DELAY", 0, MAX_DELAY_S, &delay));
        kl_sql__take(p, "seconds");
    }
    if (kl_sql__take(p, "reason")) {
        KL_TRY(kl_sql__take_string(p, &p->plan->topic->value));
    }
    p->plan->topic->delay_s = (uint32_t)delay;
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_publish(struct kl_parser *p) {
    struct kl_topic *topic;
    KL_TRY(start_topic_plan(p, KL_PLAN_PUBLISH, KL_MAY_CONSUME));
    KL_TRY(kl_sql__need(p, "to"));
    KL_TRY(take_topic(p, &topic));
    if (kl_sql__take(p, "key")) {
        KL_TRY(kl_sql__take_string(p, &p->plan->topic->key));
    }
    KL_TRY(kl_sql__need(p, "value"));
    KL_TRY(kl_sql__take_string(p, &p->plan->topic->value));
    return kl_sql__need_end(p);
}

/* Tests topics from table changes to consumers, on a real store: which rows become messages, their order, and what
 * survives a restart, a failed commit or a dropped table. */
#include "../catalog/helper.h"
#include "base/self_check.h"
#include "topic_log/erasure.h"
#include "topic_log/export.h"
#include "topic_log/internal.h"

static struct kl_topic_log *topics;
static struct kl_publisher *publisher;
static int64_t next_seq = 1000;

static void refresh_sources(void) {
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    kl_publisher_refresh(publisher, cat);
    kl_cat_release(cat);
}

static void commit_changes(const struct kl_change *changes, size_t n) {
    OK(kl_publish(publisher, changes, n, world.batch, &world.err));
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
    kl_publish_end(publisher, true);
}

static enum kl_rc commit_ops(void *ctx, const struct kl_topic_op *ops, size_t n, struct kl_err *err) {
    (void)ctx;
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_publisher_add(publisher, &ops[i], err));
    }
    commit_changes(NULL, 0);
    return KL_OK;
}

static enum kl_rc delete_range(void *ctx, enum kl_cf cf, struct kl_slice from, struct kl_slice to, struct kl_err *err) {
    (void)ctx;
    kl_batch_del_range(world.batch, cf, from, to);
    enum kl_rc rc = kl_kv_commit(world.store, &world.batch, 1, false, err);
    kl_batch_clear(world.batch);
    return rc;
}

static void open_topics(void) {
    topics = kl_topic_log_open(world.store, &(struct kl_topic_commits){NULL, commit_ops, delete_range, NULL});
    publisher = kl_publisher_new(topics);
    refresh_sources();
}

static void close_topics(void) {
    kl_publisher_free(publisher);
    kl_topic_log_close(topics);
}

static void restart(void) {
    close_topics();
    world_close();
    world_open();
    open_topics();
}

static int setup(void **state) {
    world_setup(state);
    open_topics();
    return 0;
}

static int teardown(void **state) {
    close_topics();
    return world_teardown(state);
}

static struct kl_topic *get_topic(const char *name) {
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    struct kl_topic *t = kl_cat_topic(cat, KL_S("app"), kl_slice_str(name));
    assert_non_null(t);
    kl_topic_ref(t);
    kl_cat_release(cat);
    return t;
}

static struct kl_topic_options options_of(uint32_t partitions) {
    return (struct kl_topic_options){.partitions = partitions, .visibility_seconds = 60};
}

static void create_topic(const char *name, uint32_t partitions) {
    uint32_t id;
    struct kl_topic_options o = options_of(partitions);
    assert_int_equal(
        CHANGE(kl_cat_create_topic(world.catalog, KL_S("app"), kl_slice_str(name), &o, 1, &id, &world.err)), KL_OK);
}

static void add_source(const char *topic, struct kl_topic_source source) {
    struct kl_topic *t = get_topic(topic);
    assert_int_equal(CHANGE(kl_cat_add_source(world.catalog, t, &source, 2, &world.err)), KL_OK);
    kl_topic_unref(t);
    refresh_sources();
}

static struct kl_slice row(const struct kl_table *t, int64_t id, const char *body, struct kl_buf *out) {
    struct kl_val vals[2] = {{.type = KL_T_BIGINT, .i = id}, kl_val_text(kl_slice_str(body))};
    struct kl_row_head head = {.schema_version = t->version, .seq = next_seq, .origin_seq = next_seq};
    OK(kl_row_encode(t->layout, &head, vals, out, &world.err));
    return kl_buf_view(out);
}

static void write_row(
    struct kl_table *t, enum kl_change_op op, const char *user, int64_t id, const char *body, const char *body_before) {
    struct kl_buf now = {0}, before = {0};
    struct kl_change c = {.op = op, .table = t, .user = kl_slice_str(user), .seq = ++next_seq};
    c.new_row = row(t, id, body, &now);
    c.old_row = body_before ? row(t, id, body_before, &before) : KL_SLICE_NONE;
    commit_changes(&c, 1);
    kl_buf_deinit(&now);
    kl_buf_deinit(&before);
}

/* The messages that the consumer received, one per line, as "partition:offset:deliveries op user key payload". */
static struct kl_buf seen;
static enum kl_rc record_message(void *ctx, const struct kl_message *m, struct kl_err *err) {
    (void)ctx;
    (void)err;
    if (m->exhausted) {
        return KL_OK;
    }
    kl_buf_printf(&seen, "%u:%llu:%u %s %.*s %.*s %.*s\n", m->partition, (unsigned long long)m->offset, m->deliveries,
        m->op, KL_FMT(m->user), KL_FMT(m->key), KL_FMT(m->payload));
    return KL_OK;
}

static struct kl_consume consume_as(const char *topic, const char *group, uint64_t consumer, size_t limit) {
    struct kl_topic *t = get_topic(topic);
    struct kl_consume c = {.topic = t,
        .group = kl_slice_str(group),
        .consumer = consumer,
        .partition = -1,
        .start = KL_START_EARLIEST,
        .limit = limit};
    kl_buf_clear(&seen);
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    kl_buf_putc(&seen, 0);
    kl_topic_unref(t);
    return c;
}

static void acknowledge(const char *topic, const char *group, uint64_t consumer, uint64_t upto) {
    struct kl_topic *t = get_topic(topic);
    struct kl_topic_op op = {
        .kind = KL_TOPIC_ACK_UPTO, .topic = t, .group = kl_slice_str(group), .consumer = consumer, .offset = upto};
    OK(kl_topic_check(topics, &op, &world.err));
    OK(kl_publisher_add(publisher, &op, &world.err));
    commit_changes(NULL, 0);
    kl_topic_unref(t);
}

/* Checks the messages for INSERT, UPDATE and DELETE with each payload format, and that a source filter excludes
 * rows. */
static void a_row_becomes_a_message(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 1);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT, .filter = "body <> 'no'"});
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_UPDATE, .payload = KL_PAYLOAD_DIFF});
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_DELETE, .payload = KL_PAYLOAD_KEY});
    struct kl_table *t = get_table("app", "notes");
    write_row(t, KL_CHANGE_INSERT, "ann", 7, "hi", NULL);
    write_row(t, KL_CHANGE_INSERT, "ann", 8, "no", NULL);
    write_row(t, KL_CHANGE_UPDATE, "ann", 7, "ho", "hi");
    write_row(t, KL_CHANGE_DELETE, "bob", 7, "ho", "ho");
    kl_table_unref(t);
    struct kl_consume c = consume_as("events", "g", 1, 10);
    assert_string_equal(seen.data,
        "0:0:1 insert ann 7 "
        "{\"id\":\"7\",\"body\":\"hi\",\"_seq\":\"1001\",\"_deleted\":false,\"_table\":\"app:notes\"}\n"
        "0:1:1 update ann 7 {\"id\":\"7\",\"_seq\":\"1003\",\"_deleted\":false,\"_table\":\"app:notes\","
        "\"_changes\":{\"body\":{\"old\":\"hi\",\"new\":\"ho\"}}}\n"
        "0:2:1 delete bob 7 {\"id\":\"7\"}\n");
    assert_true(c.began);
    assert_int_equal(c.next_offset, 3);
}

/* Checks that a transaction shares the compiled filter of a topic source with the writer thread, and can still use it
 * after the writer has released it. */
static void a_transaction_reuses_the_conditions_that_a_writer_compiled(void **state) {
    (void)state;
    uint32_t id;
    const char *text = "body <> 'no'";
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 1);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT, .filter = text});
    struct kl_table *t = get_table("app", "notes");
    struct kl_topic__condition *shared = kl_topic__condition_get(topics, t, text, false, &world.err);
    unsigned refs = shared->refs;
    struct kl_publisher *transaction = kl_publisher_new(topics);
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    kl_publisher_load(transaction, cat, t);
    kl_cat_release(cat);
    assert_int_equal(shared->refs, refs + 1);
    kl_topic__condition_unref(shared);

    refresh_sources(); /* the transaction now holds the only reference to the compiled condition */
    struct kl_buf bytes = {0};
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_change c = {.op = KL_CHANGE_INSERT, .table = t, .user = KL_S("ann"), .seq = ++next_seq};
    c.new_row = row(t, 1, "no", &bytes);
    OK(kl_publisher_test(transaction, &c, &arena, NULL, &world.err));
    assert_non_null(c.verdicts);
    commit_changes(&c, 1);
    assert_int_equal(kl_topic_log_counts(topics).published, 0);
    kl_publisher_free(transaction);
    kl_arena_deinit(&arena);
    kl_buf_deinit(&bytes);
    kl_table_unref(t);
}

/* Checks that only unacknowledged messages are redelivered after a restart, and that consumer groups are
 * independent. */
static void acknowledged_messages_are_not_redelivered(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 1);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT, .payload = KL_PAYLOAD_KEY});
    struct kl_table *t = get_table("app", "notes");
    for (int i = 0; i < 5; i++) {
        write_row(t, KL_CHANGE_INSERT, "ann", i, "x", NULL);
    }
    consume_as("events", "g", 1, 2);
    assert_string_equal(seen.data, "0:0:1 insert ann 0 {\"id\":\"0\"}\n0:1:1 insert ann 1 {\"id\":\"1\"}\n");
    consume_as("events", "g", 2, 1);
    assert_string_equal(seen.data, "0:2:1 insert ann 2 {\"id\":\"2\"}\n");
    /* acknowledges only the two messages of consumer 1, not the one that consumer 2 holds */
    acknowledge("events", "g", 1, 100);
    restart();
    consume_as("events", "g", 3, 10);
    assert_string_equal(seen.data, "0:2:1 insert ann 2 {\"id\":\"2\"}\n0:3:1 insert ann 3 {\"id\":\"3\"}\n"
                                   "0:4:1 insert ann 4 {\"id\":\"4\"}\n");
    consume_as("events", "other", 3, 1); /* every group receives all messages */
    assert_string_equal(seen.data, "0:0:1 insert ann 0 {\"id\":\"0\"}\n");
    kl_table_unref(t);
}

/* Checks that messages can be decoded with their original column names after the table is altered and dropped. */
static void messages_outlive_their_table(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 1);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT});
    struct kl_table *t = get_table("app", "notes");
    write_row(t, KL_CHANGE_INSERT, "ann", 1, "old", NULL);
    kl_table_unref(t);
    struct kl_alter rename = alter_rename("body", "text");
    assert_int_equal(alter("app", "notes", &rename, NULL), KL_OK);
    refresh_sources();
    t = get_table("app", "notes");
    write_row(t, KL_CHANGE_INSERT, "ann", 2, "new", NULL);
    kl_table_unref(t);
    assert_int_equal(CHANGE(kl_cat_drop_table(world.catalog, KL_S("app"), KL_S("notes"), &world.err)), KL_OK);
    restart();
    consume_as("events", "g", 1, 10);
    assert_non_null(strstr(seen.data, "\"body\":\"old\""));
    assert_non_null(strstr(seen.data, "\"text\":\"new\""));
}

/* Checks that all messages of one user go to the same partition and are delivered in order. */
static void one_users_messages_stay_in_order(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 7);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT, .payload = KL_PAYLOAD_KEY});
    struct kl_table *t = get_table("app", "notes");
    for (int i = 0; i < 400; i++) {
        char user[8];
        snprintf(user, sizeof(user), "u%d", i % 20);
        write_row(t, KL_CHANGE_INSERT, user, i, "x", NULL);
    }
    kl_table_unref(t);
    int last[20], partition[20], n = 0, used = 0;
    memset(last, -1, sizeof(last));
    memset(partition, -1, sizeof(partition));
    while (consume_as("events", "g", 1, 33).count > 0) {
        for (char *line = strtok(seen.data, "\n"); line; line = strtok(NULL, "\n")) {
            int part, user, row_id;
            assert_int_equal(sscanf(line, "%d:%*d:%*d insert u%d %d", &part, &user, &row_id), 3);
            assert_true(row_id > last[user]);
            assert_true(partition[user] == -1 || partition[user] == part);
            used |= 1 << part;
            last[user] = row_id;
            partition[user] = part;
            n++;
        }
    }
    assert_int_equal(n, 400);
    assert_true(__builtin_popcount((unsigned)used) > 3);
}

/* Checks that failed commits and rolled-back statements do not use up offsets. */
static void a_failed_commit_leaves_no_gap(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op result,
        op = {.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("{\"n\":1}"), .result = &result};
    OK(kl_publisher_add(publisher, &op, &world.err));
    OK(kl_publish(publisher, NULL, 0, world.batch, &world.err));
    kl_batch_clear(world.batch);
    kl_publish_end(publisher, false);
    OK(kl_publisher_add(publisher, &op, &world.err));
    op.value = KL_S("rolled back");
    OK(kl_publisher_add(publisher, &op, &world.err));
    kl_publisher_truncate(publisher, 1);
    commit_changes(NULL, 0);
    assert_int_equal(result.offset, 0);
    consume_as("events", "g", 1, 10);
    assert_string_equal(seen.data, "0:0:1 publish   {\"n\":1}\n");
    kl_topic_unref(t);
}

/* Checks that messages remain decodable if the first commit that would have stored their table's schema failed. */
static void a_failed_commit_does_not_lose_the_schema(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 1);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT});
    struct kl_table *t = get_table("app", "notes");
    struct kl_buf row_buf = {0};
    struct kl_change c = {.op = KL_CHANGE_INSERT, .table = t, .user = KL_S("ann"), .seq = ++next_seq};
    c.new_row = row(t, 1, "lost", &row_buf);
    OK(kl_publish(publisher, &c, 1, world.batch, &world.err));
    kl_batch_clear(world.batch);
    kl_publish_end(publisher, false);
    kl_buf_deinit(&row_buf);
    write_row(t, KL_CHANGE_INSERT, "ann", 2, "kept", NULL);
    kl_table_unref(t);
    restart();
    consume_as("events", "g", 1, 10);
    assert_non_null(strstr(seen.data, "\"body\":\"kept\""));
}

/* Checks that only one exclusive acknowledgment at a time can claim (reserve) a message, and that a rollback releases
 * the claim. */
static void only_one_commit_acknowledges_a_claimed_message(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op op = {.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("1")};
    OK(kl_publisher_add(publisher, &op, &world.err));
    commit_changes(NULL, 0);
    consume_as("events", "g", 1, 10);
    op = (struct kl_topic_op){.kind = KL_TOPIC_ACK, .topic = t, .group = KL_S("g"), .consumer = 1, .exclusive = true};
    OK(kl_topic_claim(topics, &op, &world.err));
    assert_int_equal(kl_topic_claim(topics, &op, &world.err), KL_E_EXEC);
    op.claimed = true;
    OK(kl_publisher_add(publisher, &op, &world.err));
    kl_publisher_truncate(publisher, 0); /* simulates a rollback of the statement */
    OK(kl_topic_claim(topics, &op, &world.err));
    OK(kl_publisher_add(publisher, &op, &world.err));
    commit_changes(NULL, 0);
    assert_int_equal(kl_topic_claim(topics, &op, &world.err), KL_E_EXEC);
    kl_topic_unref(t);
}

/* Checks that a pending acknowledgment survives another publisher's failed commit, even though that failure discards
 * the leases of all groups of the topic. */
static void an_unrelated_failed_commit_loses_no_acknowledgment(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    for (int i = 0; i < 3; i++) {
        struct kl_topic *t = get_topic("events");
        OK(kl_publisher_add(
            publisher, &(struct kl_topic_op){.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("1")}, &world.err));
        commit_changes(NULL, 0);
        kl_topic_unref(t);
    }
    consume_as("events", "g", 1, 2);
    acknowledge("events", "g", 1, 0);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op op = {
        .kind = KL_TOPIC_ACK, .topic = t, .group = KL_S("g"), .consumer = 1, .offset = 1, .exclusive = true};
    OK(kl_topic_claim(topics, &op, &world.err));
    op.claimed = true;
    OK(kl_publisher_add(publisher, &op, &world.err));
    struct kl_publisher *other = kl_publisher_new(topics);
    OK(kl_publisher_add(
        other, &(struct kl_topic_op){.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("2")}, &world.err));
    OK(kl_publish(other, NULL, 0, world.batch, &world.err));
    kl_batch_clear(world.batch);
    kl_publish_end(other, false);
    kl_publisher_free(other);
    commit_changes(NULL, 0);
    kl_topic_unref(t);
    restart();
    consume_as("events", "g", 1, 10);
    assert_string_equal(seen.data, "0:2:1 publish   1\n");
}

static enum kl_rc store_start_position(void *ctx, struct kl_err *err) {
    const struct kl_consume *c = ctx;
    const struct kl_topic_op op = {.kind = KL_TOPIC_KEEP, .topic = c->topic, .group = c->group};
    return c->began ? commit_ops(NULL, &op, 1, err) : KL_OK;
}

/* Checks that only the first consume creates the group, even if the topic is empty and the server restarts. */
static void a_group_of_an_empty_topic_is_created_once(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    for (int i = 0; i < 3; i++) {
        struct kl_topic *t = get_topic("events");
        struct kl_consume c = {
            .topic = t, .group = KL_S("g"), .consumer = 1, .limit = 1, .commit = store_start_position};
        OK(kl_topic_take(topics, &c, record_message, &c, &world.err));
        assert_int_equal(c.began, i == 0);
        kl_topic_unref(t);
        if (i == 1) {
            restart();
        }
    }
}

static struct kl_slice message_key(const struct kl_topic *t, uint64_t offset, struct kl_buf *out) {
    kl_buf_clear(out);
    kl_buf_be32(out, t->id);
    kl_buf_be16(out, 0);
    kl_buf_be64(out, offset);
    return kl_buf_view(out);
}

/* Checks that several acknowledgments for one group and partition in the same commit write a single record. */
static void acknowledgments_of_a_commit_write_one_record(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op op = {.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("1")};
    for (int i = 0; i < 4; i++) {
        OK(kl_publisher_add(publisher, &op, &world.err));
    }
    commit_changes(NULL, 0);
    consume_as("events", "g", 1, 10);
    op = (struct kl_topic_op){.kind = KL_TOPIC_ACK, .topic = t, .group = KL_S("g"), .consumer = 1};
    for (; op.offset < 3; op.offset++) {
        OK(kl_publisher_add(publisher, &op, &world.err));
    }
    OK(kl_publish(publisher, NULL, 0, world.batch, &world.err));
    assert_int_equal(kl_batch_count(world.batch), 1);
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
    kl_publish_end(publisher, true);
    kl_topic_unref(t);
    restart();
    consume_as("events", "g", 1, 10);
    assert_string_equal(seen.data, "0:3:1 publish   1\n");
}

/* Checks that a consume request releases the messages that it leased from the first partition if the group's record for
 * the second partition is corrupt. */
static void a_failed_consume_releases_its_leases(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 2);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op op = {.kind = KL_TOPIC_PUBLISH, .topic = t, .key = KL_S("d"), .value = KL_S("1")};
    OK(kl_publisher_add(publisher, &op, &world.err));
    commit_changes(NULL, 0);
    struct kl_buf key = {0};
    kl_buf_u8(&key, KL_META_TOPIC_GROUP);
    kl_buf_be32(&key, t->id);
    kl_buf_be16(&key, 1);
    kl_buf_puts(&key, "g");
    kl_batch_put(world.batch, KL_CF_META, kl_buf_view(&key), KL_S("damaged"));
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
    struct kl_consume c = {.topic = t,
        .group = KL_S("g"),
        .consumer = 2, /* the consumer ID is chosen so that partition 0 is read first */
        .partition = -1,
        .start = KL_START_EARLIEST,
        .limit = 10};
    assert_int_equal(kl_topic_take(topics, &c, record_message, NULL, &world.err), KL_E_CORRUPT);
    c.partition = 0;
    c.consumer = 3;
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    assert_int_equal(c.count, 1);
    op = (struct kl_topic_op){.kind = KL_TOPIC_SEEK, .topic = t, .group = KL_S("g"), .partition = 1};
    OK(commit_ops(NULL, &op, 1, &world.err));
    c.partition = 1;
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    kl_buf_deinit(&key);
    kl_topic_unref(t);
}

static void count_groups(void *ctx, const struct kl_topic_group *g) {
    assert_int_equal(g->lag, 3);
    ++*(int *)ctx;
}

/* Checks that corrupt messages do not prevent listing groups, reading statistics or searching by time. */
static void a_corrupt_message_does_not_hide_groups(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op op = {.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("1")};
    struct kl_buf key = {0};
    uint64_t found;
    int64_t ms;
    int n = 0;
    for (int i = 0; i < 3; i++) {
        OK(kl_publisher_add(publisher, &op, &world.err));
    }
    commit_changes(NULL, 0);
    op = (struct kl_topic_op){.kind = KL_TOPIC_SEEK, .topic = t, .group = KL_S("g")};
    OK(commit_ops(NULL, &op, 1, &world.err));
    for (uint64_t i = 0; i < 3; i++) {
        kl_buf_clear(&key);
        kl_batch_put(world.batch, KL_CF_LOG, message_key(t, i, &key), KL_S("?"));
    }
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
    OK(kl_topic_groups(topics, t, count_groups, &n, &world.err));
    assert_int_equal(n, 1);
    OK(kl_topic_size(topics, t, 0, &found, &world.err));
    OK(kl_topic_last_ms(topics, t, 0, &ms, &world.err));
    OK(kl_topic_offset_at(topics, t, 0, INT64_MAX, &found, &world.err));
    /* a search by time treats a corrupt message as a match, so that it never skips a message that is needed */
    assert_int_equal(found, 0);
    kl_buf_deinit(&key);
    kl_topic_unref(t);
}

/* Checks that groups that exist only on disk count toward the limit on consumer groups. */
static void stored_groups_count_toward_the_limit(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    struct kl_buf key = {0};
    for (int i = 0; i < KL_GROUP_PARTITIONS_MAX; i++) {
        kl_buf_clear(&key);
        kl_buf_u8(&key, KL_META_TOPIC_GROUP);
        kl_buf_be32(&key, t->id);
        kl_buf_be16(&key, 0);
        kl_buf_printf(&key, "g%d", i);
        kl_batch_put(world.batch, KL_CF_META, kl_buf_view(&key), kl_slice("\1\0\0\0\0\0\0\0\0\0\0", 11));
    }
    OK(kl_kv_commit(world.store, &world.batch, 1, false, &world.err));
    kl_batch_clear(world.batch);
    struct kl_consume c = {.topic = t, .group = KL_S("g7"), .consumer = 1, .partition = -1, .limit = 1};
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    c.group = KL_S("new");
    assert_int_equal(kl_topic_take(topics, &c, record_message, NULL, &world.err), KL_E_TOO_LARGE);
    struct kl_topic_op op = {.kind = KL_TOPIC_FORGET, .topic = t, .group = KL_S("g7")};
    OK(commit_ops(NULL, &op, 1, &world.err));
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    kl_buf_deinit(&key);
    kl_topic_unref(t);
}

/* Checks that a search by time succeeds while the oldest messages are being removed. */
static void a_time_is_found_while_messages_are_removed(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    struct kl_topic_op op = {.kind = KL_TOPIC_PUBLISH, .topic = t, .value = KL_S("1")};
    for (int i = 0; i < 10; i++) {
        OK(kl_publisher_add(publisher, &op, &world.err));
    }
    commit_changes(NULL, 0);
    struct kl_buf from = {0}, to = {0};
    uint64_t offset;
    OK(delete_range(NULL, KL_CF_LOG, message_key(t, 0, &from), message_key(t, 6, &to), &world.err));
    OK(kl_topic_offset_at(topics, t, 0, 1, &offset, &world.err));
    assert_int_equal(offset, 6);
    kl_buf_deinit(&from);
    kl_buf_deinit(&to);
    kl_topic_unref(t);
}

/* Checks retention by size, and that offsets survive a restart after all messages are trimmed. */
static void retention_removes_the_oldest_messages(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    struct kl_topic *t = get_topic("events");
    char value[1000];
    memset(value, 'x', sizeof(value));
    for (int i = 0; i < 100; i++) {
        OK(kl_publisher_add(publisher,
            &(struct kl_topic_op){.kind = KL_TOPIC_PUBLISH, .topic = t, .value = kl_slice(value, sizeof(value))},
            &world.err));
        commit_changes(NULL, 0);
    }
    struct kl_topic_options o = options_of(1);
    o.retention_bytes = 20500;
    assert_int_equal(CHANGE(kl_cat_set_topic(world.catalog, t, &o, 3, &world.err)), KL_OK);
    kl_topic_unref(t);
    t = get_topic("events");
    struct kl_topic_position at;
    OK(kl_topic_log_sweep(topics, world.catalog, kl_clock_wall_ms(), &world.err));
    OK(kl_topic_position(topics, t, 0, KL_SLICE_NONE, &at, &world.err));
    assert_int_equal(at.begin, 80);
    OK(kl_topic_trim(topics, t, 0, UINT64_MAX, &world.err));
    kl_topic_unref(t);
    restart();
    t = get_topic("events");
    OK(kl_topic_position(topics, t, 0, KL_SLICE_NONE, &at, &world.err));
    assert_int_equal(at.begin, 100);
    assert_int_equal(at.end, 100);
    assert_int_equal(CHANGE((kl_cat_drop_topic(world.catalog, t), KL_OK)), KL_OK);
    OK(kl_topic_log_sweep(topics, world.catalog, kl_clock_wall_ms(), &world.err));
    kl_topic_unref(t);
}

static void publish(const char *topic, const char *key, const char *value) {
    struct kl_topic *t = get_topic(topic);
    struct kl_topic_op op = {
        .kind = KL_TOPIC_PUBLISH, .topic = t, .key = kl_slice_str(key), .value = kl_slice_str(value)};
    OK(kl_publisher_add(publisher, &op, &world.err));
    commit_changes(NULL, 0);
    kl_topic_unref(t);
}

static void expect_peek(
    const char *topic, int partition, enum kl_topic_start start, size_t limit, const char *expected) {
    struct kl_topic *t = get_topic(topic);
    struct kl_consume c = {.topic = t, .consumer = 1, .partition = partition, .start = start, .limit = limit};
    kl_buf_clear(&seen);
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    kl_buf_putc(&seen, 0);
    assert_string_equal(seen.data, expected);
    kl_topic_unref(t);
}

/* Checks that reading without a group merges the partitions by time. The key determines the partition on every
 * platform: "a" maps to 1 and "d" to 0. */
static void reading_without_a_group_merges_partitions_by_time(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 2);
    static _Atomic int64_t skipped_ns;
    kl_skipped_ns = &skipped_ns;
    for (int i = 0; i < 3; i++) {
        publish("events", "a", "x");
        skipped_ns += 2'000'000; /* gives the next message a later timestamp */
        publish("events", "d", "y");
        skipped_ns += 2'000'000; /* gives the next message a later timestamp */
    }
    struct kl_topic *t = get_topic("events");
    struct kl_topic_position at[2];
    for (uint32_t i = 0; i < 2; i++) {
        OK(kl_topic_position(topics, t, i, KL_SLICE_NONE, &at[i], &world.err));
        assert_int_equal(at[i].end, 3);
    }
    kl_topic_unref(t);
    expect_peek("events", -1, KL_START_EARLIEST, 3, "1:0:1 publish  a x\n0:0:1 publish  d y\n1:1:1 publish  a x\n");
    expect_peek("events", -1, KL_START_NEWEST, 3, "0:1:1 publish  d y\n1:2:1 publish  a x\n0:2:1 publish  d y\n");
    expect_peek("events", 1, KL_START_NEWEST, 2, "1:1:1 publish  a x\n1:2:1 publish  a x\n");
    expect_peek("events", 0, KL_START_LATEST, 2, "");
}

static unsigned woken;
static void count_wake(struct kl_topic_waiter *w) {
    (void)w;
    woken++;
}

/* Checks that a commit wakes only the waiters for its partition or for any partition, and that dropping the topic wakes
 * the rest. */
static void a_commit_wakes_the_waiters_of_its_partition(void **state) {
    (void)state;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 2);
    publish("events", "a", "x");
    struct kl_topic *t = get_topic("events");
    struct kl_topic_position at;
    OK(kl_topic_position(topics, t, 0, KL_SLICE_NONE, &at, &world.err));
    int has = at.end > 0 ? 0 : 1;
    struct kl_topic_waiter any = {.wake = count_wake, .partition = -1}, same = {.wake = count_wake, .partition = has},
                           other = {.wake = count_wake, .partition = 1 - has};
    kl_topic_wait(topics, t, &any);
    kl_topic_wait(topics, t, &same);
    kl_topic_wait(topics, t, &other);
    publish("events", "a", "x");
    assert_int_equal(woken, 2);
    assert_non_null(other.link);
    assert_int_equal(CHANGE((kl_cat_drop_topic(world.catalog, t), KL_OK)), KL_OK);
    refresh_sources();
    assert_int_equal(woken, 3);
    kl_topic_unref(t);
    OK(kl_topic_log_sweep(topics, world.catalog, kl_clock_wall_ms(), &world.err));
}

/* Checks that erasing a user removes that user's messages and preserves the offsets of the others. */
static void an_erased_user_leaves_no_message(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_table("app", "notes", &id), KL_OK);
    create_topic("events", 1);
    add_source("events", (struct kl_topic_source){.table_id = id, .op = KL_CHANGE_INSERT, .payload = KL_PAYLOAD_KEY});
    struct kl_table *t = get_table("app", "notes");
    write_row(t, KL_CHANGE_INSERT, "ann", 1, "secret", NULL);
    write_row(t, KL_CHANGE_INSERT, "bob", 2, "x", NULL);
    kl_table_unref(t);
    struct kl_map users = {0};
    kl_map_put(&users, KL_S("ann"), &users);
    OK(kl_topic_log_erase_users(topics, world.catalog, &users, NULL, &world.err));
    kl_map_deinit(&users);
    consume_as("events", "g", 1, 10);
    assert_non_null(strstr(seen.data, "0:1:1 insert bob 2"));
    assert_null(strstr(seen.data, "ann"));
}

/* Checks the errors for invalid partition counts and numbers, duplicate topics, and oversized or unknown group
 * names. */
static void bad_input_is_an_error(void **state) {
    (void)state;
    uint32_t id;
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 2);
    struct kl_topic_options none = options_of(0), many = options_of(100000);
    assert_int_equal(CHANGE(kl_cat_create_topic(world.catalog, KL_S("app"), KL_S("a"), &none, 1, &id, &world.err)),
        KL_E_INVALID_SQL);
    assert_err("a topic must have 1 to 1024 partitions, not 0");
    assert_int_equal(CHANGE(kl_cat_create_topic(world.catalog, KL_S("app"), KL_S("a"), &many, 1, &id, &world.err)),
        KL_E_INVALID_SQL);
    assert_int_equal(CHANGE(kl_cat_create_topic(world.catalog, KL_S("app"), KL_S("events"),
                         &(struct kl_topic_options){.partitions = 1, .visibility_seconds = 1}, 1, &id, &world.err)),
        KL_E_EXISTS);
    assert_err("Topic 'app.events' already exists");
    struct kl_topic *t = get_topic("events");
    struct kl_consume c = {.topic = t, .group = KL_S("g"), .consumer = 1, .partition = 2, .limit = 1};
    assert_int_equal(kl_topic_take(topics, &c, record_message, NULL, &world.err), KL_E_NOT_FOUND);
    assert_err("topic \"app.events\" has no partition 2: its partitions are 0 to 1");
    static char name[10240];
    memset(name, 'g', sizeof(name));
    c.group = kl_slice(name, sizeof(name));
    c.partition = 0;
    assert_int_equal(kl_topic_take(topics, &c, record_message, NULL, &world.err), KL_E_INVALID_INPUT);
    struct kl_topic_op op = {.kind = KL_TOPIC_ACK, .topic = t, .group = KL_S("unknown"), .consumer = 1};
    assert_int_equal(kl_topic_check(topics, &op, &world.err), KL_E_NOT_FOUND);
    assert_err("group \"unknown\" has not consumed any messages yet");
    kl_topic_unref(t);
}

static void publish_many(const char *user, size_t n) {
    struct kl_topic *t = get_topic("events");
    const struct kl_topic_op op = {
        .kind = KL_TOPIC_PUBLISH, .topic = t, .user = kl_slice_str(user), .value = KL_S("1")};
    for (size_t i = 0; i < n; i++) {
        OK(kl_publisher_add(publisher, &op, &world.err));
    }
    commit_changes(NULL, 0);
    kl_topic_unref(t);
}

static void change_group(enum kl_topic_op_kind kind, const char *group) {
    const struct kl_topic_op op = {.kind = kind, .topic = get_topic("events"), .group = kl_slice_str(group)};
    OK(commit_ops(NULL, &op, 1, &world.err));
    kl_topic_unref(op.topic);
}

/* Consumes and acknowledges all available messages, and returns their number. */
static size_t drain(const char *group) {
    size_t n = 0;
    while (consume_as("events", group, 2, KL_CONSUME_MAX).count > 0) {
        for (const char *at = seen.data; (at = strchr(at, '\n')) != NULL; at++) {
            n++;
        }
        acknowledge("events", group, 2, INT64_MAX);
    }
    return n;
}

/* Also checks that the later acknowledgments survive a restart, and are deleted with their group. */
static void an_unacknowledged_message_does_not_stop_later_ones(void **state) {
    assert_int_equal(make_ns("app"), KL_OK);
    create_topic("events", 1);
    publish_many("", 100001);
    consume_as("events", "g", 1, 1);
    assert_int_equal(drain("g"), 100000);
    restart();
    assert_int_equal(consume_as("events", "g", 1, 10).count, 1);

    change_group(KL_TOPIC_FORGET, "g");
    change_group(KL_TOPIC_SEEK, "g");
    restart();
    assert_int_equal(consume_as("events", "g", 1, 10).count, 10);
}

static void create_fair_topic(uint64_t retention_bytes) {
    uint32_t id;
    struct kl_topic_options o = options_of(1);
    o.fair = true;
    o.retention_bytes = retention_bytes;
    assert_int_equal(make_ns("app"), KL_OK);
    OK(CHANGE(kl_cat_create_topic(world.catalog, KL_S("app"), KL_S("events"), &o, 1, &id, &world.err)));
}

/* Checks that a user displaces no other user by filling the responses, or by never being acknowledged. */
static void the_limits_of_a_fair_group_stop_no_other_user(void **state) {
    create_fair_topic(0);
    publish_many("eve", 70000);
    publish_many("ann", 1);
    struct kl_consume c = {.topic = get_topic("events"),
        .group = KL_S("g"),
        .consumer = 1,
        .start = KL_START_EARLIEST,
        .limit = 2,
        .max_bytes = 1};
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    OK(kl_topic_take(topics, &c, record_message, NULL, &world.err));
    assert_int_equal(c.next_offset, 70001);
    kl_topic_unref(c.topic);

    while (consume_as("events", "g", 1, KL_CONSUME_MAX).count > 0) {
    }
    assert_in_range(kl_topic_log_counts(topics).consumed, KL_PROGRESS_OPEN_MAX, KL_PROGRESS_OPEN_MAX + KL_CONSUME_MAX);
    publish_many("bob", 3);
    assert_int_equal(drain("g"), 3);
}

static void the_scan_of_a_backlog_pauses_at_its_deadline(void **state) {
    create_fair_topic(0);
    consume_as("events", "g", 1, 1);
    publish_many("eve", 5000);
    struct kl_topic *t = get_topic("events");

    struct kl_topic__state *s;
    struct kl_progress *p;
    OK(kl_topic__lock_group(topics, &(struct kl_topic_op){.topic = t, .group = KL_S("g")}, &s, &p, &world.err));
    OK(kl_topic__fair_fill(topics, s, &(struct kl_consume){.topic = t, .group = KL_S("g")}, 0, &world.err));
    pthread_mutex_unlock(&topics->state_lock);
    assert_int_equal(p->fair->n_waiting, KL_FAIR_SCAN_MAX);
    assert_int_equal(drain("g"), 5000);
    kl_topic_unref(t);
}

/* Checks that the removed offsets are gone before selection, which would visit each of them under state_lock. */
static void a_cleared_backlog_is_discarded_at_once(void **state) {
    create_fair_topic(0);
    publish_many("eve", 70000);
    consume_as("events", "g", 1, 1);
    struct kl_topic *t = get_topic("events");
    OK(kl_topic_trim(topics, t, 0, 70000, &world.err));
    publish_many("ann", 1);

    struct kl_topic__state *s;
    struct kl_progress *p;
    OK(kl_topic__lock_group(topics, &(struct kl_topic_op){.topic = t, .group = KL_S("g")}, &s, &p, &world.err));
    OK(kl_topic__fair_fill(topics, s, &(struct kl_consume){.topic = t, .group = KL_S("g")}, INT64_MAX, &world.err));
    pthread_mutex_unlock(&topics->state_lock);
    assert_int_equal(p->fair->n_waiting, 1);
    assert_int_equal(drain("g"), 1);
    kl_topic_unref(t);
}

/* Compares the reported number and size of the messages with the stored ones, and returns the number. */
static uint64_t check_totals(uint64_t min_bytes, uint64_t max_bytes) {
    struct kl_topic *t = get_topic("events");
    uint64_t n = 0, bytes = 0, size;
    struct kl_iter *it = kl_topic__iterate(topics, t->id, 0, 0);
    for (struct kl_topic__stored m; kl_topic__current(it, &m); kl_iter_next(it)) {
        n++;
        bytes += m.size;
    }
    kl_iter_free(it);

    struct kl_topic_position at;
    OK(kl_topic_position(topics, t, 0, KL_SLICE_NONE, &at, &world.err));
    OK(kl_topic_size(topics, t, 0, &size, &world.err));
    assert_int_equal(at.end - at.begin - at.gaps, n);
    assert_int_equal(size, bytes);
    assert_in_range(size, min_bytes, max_bytes);
    kl_topic_unref(t);
    return n;
}

static void acknowledged_messages_are_evicted_first(void **state) {
    create_fair_topic(10000);
    publish_many("ann", 1);
    consume_as("events", "g", 1, 1);
    publish_many("ann", 9000);
    assert_int_equal(drain("g"), 9000);
    publish_many("eve", 2000);
    OK(kl_topic_log_sweep(topics, world.catalog, kl_clock_wall_ms(), &world.err));
    uint64_t n = check_totals(8900, 9000);

    restart();
    assert_int_equal(consume_as("events", "g", 1, 1).next_offset, 1);
    assert_int_equal(drain("g"), n - 1);
}

/* Also checks that every kind of reader, and later sweeps, allow for the gaps. */
static void the_largest_backlog_is_evicted(void **state) {
    create_fair_topic(10000);
    change_group(KL_TOPIC_SEEK, "g");
    for (int i = 0; i < 3; i++) {
        publish_many("eve", 10);
        publish_many("ann", 5);
        publish_many("eve", 5000);
        OK(kl_topic_log_sweep(topics, world.catalog, kl_clock_wall_ms(), &world.err));
        check_totals(8900, 9000);
    }
    restart();
    uint64_t n = check_totals(8900, 9000);
    assert_int_equal(consume_as("events", "", 1, 15).count, 15);
    assert_null(strstr(seen.data, "eve"));
    struct kl_topic *t = get_topic("events");
    struct kl_consume newest = {.topic = t, .consumer = 1, .start = KL_START_NEWEST, .limit = KL_CONSUME_MAX};
    OK(kl_topic_take(topics, &newest, record_message, NULL, &world.err));
    assert_int_equal(newest.count, n);

    struct kl_topic_group g = {.name = KL_S("g")};
    OK(kl_topic_measure_group(topics, t, &g, &world.err));
    assert_int_equal(g.lag, n);
    assert_int_equal(g.trimmed, 15045 - n);

    const char *groups[] = {"g", "fair", "ordinary"};
    struct kl_topic_options o = t->options;
    for (size_t i = 0; i < KL_LEN(groups); i++) {
        o.fair = i < 2;
        o.retention_bytes = 8850;
        OK(CHANGE(kl_cat_set_topic(world.catalog, t, &o, 3, &world.err)));
        assert_int_equal(drain(groups[i]), n);
        g.name = kl_slice_str(groups[i]);
        OK(kl_topic_measure_group(topics, t, &g, &world.err));
        assert_int_equal(g.lag, 0);
    }
    OK(kl_topic_log_sweep(topics, world.catalog, kl_clock_wall_ms(), &world.err));
    check_totals(8820, 8850);
    OK(kl_topic_trim(topics, t, 0, UINT64_MAX, &world.err));
    check_totals(0, 0);
    kl_topic_unref(t);
}

int main(void) {
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_row_becomes_a_message, setup, teardown),
        cmocka_unit_test_setup_teardown(a_transaction_reuses_the_conditions_that_a_writer_compiled, setup, teardown),
        cmocka_unit_test_setup_teardown(acknowledged_messages_are_not_redelivered, setup, teardown),
        cmocka_unit_test_setup_teardown(messages_outlive_their_table, setup, teardown),
        cmocka_unit_test_setup_teardown(one_users_messages_stay_in_order, setup, teardown),
        cmocka_unit_test_setup_teardown(a_failed_commit_leaves_no_gap, setup, teardown),
        cmocka_unit_test_setup_teardown(a_failed_commit_does_not_lose_the_schema, setup, teardown),
        cmocka_unit_test_setup_teardown(only_one_commit_acknowledges_a_claimed_message, setup, teardown),
        cmocka_unit_test_setup_teardown(an_unrelated_failed_commit_loses_no_acknowledgment, setup, teardown),
        cmocka_unit_test_setup_teardown(a_group_of_an_empty_topic_is_created_once, setup, teardown),
        cmocka_unit_test_setup_teardown(acknowledgments_of_a_commit_write_one_record, setup, teardown),
        cmocka_unit_test_setup_teardown(a_failed_consume_releases_its_leases, setup, teardown),
        cmocka_unit_test_setup_teardown(a_corrupt_message_does_not_hide_groups, setup, teardown),
        cmocka_unit_test_setup_teardown(stored_groups_count_toward_the_limit, setup, teardown),
        cmocka_unit_test_setup_teardown(a_time_is_found_while_messages_are_removed, setup, teardown),
        cmocka_unit_test_setup_teardown(retention_removes_the_oldest_messages, setup, teardown),
        cmocka_unit_test_setup_teardown(reading_without_a_group_merges_partitions_by_time, setup, teardown),
        cmocka_unit_test_setup_teardown(a_commit_wakes_the_waiters_of_its_partition, setup, teardown),
        cmocka_unit_test_setup_teardown(an_erased_user_leaves_no_message, setup, teardown),
        cmocka_unit_test_setup_teardown(an_unacknowledged_message_does_not_stop_later_ones, setup, teardown),
        cmocka_unit_test_setup_teardown(the_limits_of_a_fair_group_stop_no_other_user, setup, teardown),
        cmocka_unit_test_setup_teardown(the_scan_of_a_backlog_pauses_at_its_deadline, setup, teardown),
        cmocka_unit_test_setup_teardown(a_cleared_backlog_is_discarded_at_once, setup, teardown),
        cmocka_unit_test_setup_teardown(acknowledged_messages_are_evicted_first, setup, teardown),
        cmocka_unit_test_setup_teardown(the_largest_backlog_is_evicted, setup, teardown),
        cmocka_unit_test_setup_teardown(bad_input_is_an_error, setup, teardown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}

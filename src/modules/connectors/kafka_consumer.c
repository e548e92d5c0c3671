/* Connectors from Kafka. Everything runs on the connector's own thread, except for `configure`.
 *
 * The consumer belongs to no consumer group. Its position is the next offset of each partition in decimal, separated
 * by spaces. The offset -2 means the oldest message. So does a partition that is not listed, unless another one has an
 * offset: it was then added later, and is read from offset 0, so that expired messages are noticed.
 *
 * Offsets cannot show that the topic was recreated. They are therefore followed by "#id", if the library and the broker
 * report the topic's id, and by an anchor, "@partition:offset:digest", which identifies the last message that was read.
 * A second client reads both again after a batch has arrived, and before it is applied. If they are unchanged, the
 * batch is from the same topic. This is repeated at most every VERIFY_MS. The batches in between leave the anchor
 * unchanged, so that the next verification also covers them.
 *
 * The anchor proves nothing if its offset has no message, as after a compaction. Without an id, the connector then
 * continues only if no message precedes its offsets, because it can then skip nothing even in a new topic. */
#include "crypto/sha256.h"
#include "modules/connectors/incoming.h"
#include "modules/connectors/kafka.h"

#include <inttypes.h>
#include <stdlib.h>

#define PARTITIONS_MAX 1024
#define BATCH_MESSAGES 1000
#define EXTRA_MESSAGES (KL_CONNECTOR__KEY_CHANGE_MESSAGES - 1) /* complete a change of a key in a full batch */
#define BATCH_BYTES ((size_t)2 << 20)
#define IDLE_WAIT_MS 100
#define REQUEST_MS 3000
#define DISCOVERY_MS 30000
#define RETRY_MS 1000
#define VERIFY_MS 500 /* librdkafka waits this long after a fetch has failed, as it does while a topic is missing */
#define ANCHOR_WAIT_MS 10000

/* A message by which the topic is recognized. */
struct anchor {
    bool is_set;
    int32_t partition;
    int64_t offset;
    uint32_t digest; /* hash of the timestamp, key and value */
};

struct consumer {
    struct kl_connector__incoming *in;
    const char *topic;
    struct kl_kafka_client *client;
    rd_kafka_queue_t *queue;
    int n_started, n_partitions; /* the position may list more partitions than have been started */
    bool has_fetched;            /* a partition has returned a message or its end */
    bool is_lag_stale;           /* the stored backlog may include a message that was skipped */
    int64_t discovered_ms;
    int64_t topic_id; /* 0 if it is unknown */
    struct anchor anchor;
    struct anchor unverified;         /* the last message that has arrived since the last verification */
    struct kl_kafka_client *verifier; /* owned client for verify_topic, or NULL before its first use */
    int64_t verified_ms;              /* time at which the last verification began, or 0 */
    /* For each partition, the next offset before and after the batch, and the last known end. */
    int64_t before[PARTITIONS_MAX], after[PARTITIONS_MAX], end[PARTITIONS_MAX];
    struct kl_connector__batch batch;
    struct kl_connector__message messages[BATCH_MESSAGES + EXTRA_MESSAGES];
    rd_kafka_message_t *received[BATCH_MESSAGES + EXTRA_MESSAGES]; /* own the bytes of `messages` */
    rd_kafka_message_t *deferred;                                  /* owned first message of the next batch, or NULL */
};

static const char *const properties[] = {"enable.auto.commit", "false", "enable.auto.offset.store", "false",
    "auto.offset.reset", "error", "isolation.level", "read_committed", "enable.partition.eof", "true", "check.crcs",
    "true", "queued.max.messages.kbytes", "4096", "queued.min.messages", "10000", "fetch.wait.max.ms", "100", NULL};

static const char *const verifier_properties[] = {"enable.auto.commit", "false", "enable.auto.offset.store", "false",
    "auto.offset.reset", "error", "isolation.level", "read_uncommitted", "enable.partition.eof", "true", "check.crcs",
    "true", "fetch.wait.max.ms", "10", NULL};

/* ---- positions ---- */

/* Returns a position, which the caller frees. */
static char *encode_position(const int64_t *offsets, int n, int64_t topic_id, struct anchor anchor) {
    struct kl_buf text = {0};
    for (int i = 0; i < n; i++) {
        kl_buf_printf(&text, "%s%" PRId64, i > 0 ? " " : "", offsets[i]);
    }
    if (topic_id != 0) {
        kl_buf_printf(&text, " #%" PRId64, topic_id);
    }
    if (anchor.is_set) {
        kl_buf_printf(&text, " @%" PRId32 ":%" PRId64 ":%" PRIu32, anchor.partition, anchor.offset, anchor.digest);
    }
    KL_ASSERT(!text.failed);
    char *position = kl_xprintf("%.*s", KL_FMT(kl_buf_view(&text)));
    kl_buf_deinit(&text);
    return position;
}

/* Parses the anchor that ends a position. Returns false if it is invalid, or not in one of the first n partitions. */
static bool decode_anchor(const char *text, int n, struct anchor *ret) {
    int64_t fields[3];
    for (size_t i = 0; i < KL_LEN(fields); i++) {
        size_t len = text[0] == (i == 0 ? '@' : ':') ? strcspn(++text, ":") : 0;
        if (!kl_parse_i64(kl_slice(text, len), &fields[i]) || fields[i] < 0) {
            return false;
        }
        text += len;
    }
    if (*text != '\0' || fields[0] >= n || fields[2] > UINT32_MAX) {
        return false;
    }
    *ret = (struct anchor){true, (int32_t)fields[0], fields[1], (uint32_t)fields[2]};
    return true;
}

/* Sets c->after, c->topic_id and c->anchor to the stored position. */
static enum kl_rc decode_position(struct consumer *c, const char *text, struct kl_err *err) {
    for (int i = 0; i < PARTITIONS_MAX; i++) {
        c->after[i] = RD_KAFKA_OFFSET_BEGINNING;
    }
    while (*text != '\0' && !decode_anchor(text, c->n_partitions, &c->anchor)) {
        size_t len = strcspn(text, " ");
        int64_t number;
        bool is_id = text[0] == '#';
        if (!kl_parse_i64(kl_slice_from(kl_slice(text, len), is_id), &number) ||
            (number < 0 && number != RD_KAFKA_OFFSET_BEGINNING) || (!is_id && c->n_partitions == PARTITIONS_MAX)) {
            return kl_fail(err, KL_E_CORRUPT, "the connector's position is corrupt");
        }
        if (is_id) {
            c->topic_id = number;
        } else {
            c->after[c->n_partitions++] = number;
        }
        text += len + (text[len] == ' ');
    }
    return KL_OK;
}

/* Implements kl_connector__batch.position. */
static char *position_after(const struct kl_connector__batch *batch, size_t n, struct kl_connector_status *status) {
    const struct consumer *c = KL_CONTAINER_OF(batch, const struct consumer, batch);
    int64_t offsets[PARTITIONS_MAX];
    memcpy(offsets, c->after, sizeof(offsets));
    for (size_t i = batch->n; i-- > n;) {
        offsets[c->messages[i].partition] = c->messages[i].offset;
    }
    status->lag = 0;
    for (int i = 0; i < c->n_started; i++) {
        if (offsets[i] >= 0 && c->end[i] > offsets[i]) {
            status->lag += (uint64_t)(c->end[i] - offsets[i]);
        }
    }
    if (batch->n > 0) {
        status->position_ms = kl_kafka.message_timestamp(c->received[KL_MIN(n, batch->n - 1)], NULL);
    }
    return encode_position(offsets, c->n_partitions, c->topic_id, c->anchor);
}

/* ---- recognizing the topic ---- */

/* Returns the anchor that identifies a message. */
static struct anchor anchor_of(const rd_kafka_message_t *m) {
    uint8_t key[SHA256_DIGEST_LENGTH], value[SHA256_DIGEST_LENGTH];
    kl_sha256(kl_slice(m->key, m->key_len), key);
    kl_sha256(kl_slice(m->payload, m->len), value);
    uint32_t digest = (uint32_t)kl_kafka.message_timestamp(m, NULL);
    for (size_t i = 0; i < sizeof(digest); i++) {
        digest ^= (uint32_t)(key[i] ^ value[sizeof(digest) + i]) << (8 * i);
    }
    return (struct anchor){true, m->partition, m->offset, digest};
}

/* Reads the first message at or after an offset, with a client that is not reading that partition. ret->is_set is false
 * if there is none, or if the offset is outside the partition. Blocks for up to timeout_ms. */
static enum kl_rc read_anchor(struct kl_kafka_client *client, int32_t partition, int64_t offset, int timeout_ms,
    struct anchor *ret, struct kl_err *err) {
    rd_kafka_queue_t *queue = kl_kafka.queue_new(client->handle);
    bool has_started = kl_kafka.consume_start_queue(client->topic, partition, offset, queue) == 0;
    rd_kafka_message_t *m = has_started ? kl_kafka.consume_queue(queue, timeout_ms) : NULL;
    rd_kafka_resp_err_t code = m != NULL ? m->err : kl_kafka.last_error();
    bool has_result = m != NULL && (code == 0 || code == RD_KAFKA_RESP_ERR__PARTITION_EOF ||
                                       code == RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET);
    if (has_result) {
        *ret = code == 0 ? anchor_of(m) : (struct anchor){0};
    }

    if (m != NULL) {
        kl_kafka.message_destroy(m);
    }
    if (has_started) {
        kl_kafka.consume_stop(client->topic, partition);
    }
    kl_kafka.queue_destroy(queue);
    return has_result ? KL_OK : kl_fail(err, KL_E_EXEC, "cannot read from Kafka: %s", kl_kafka.err2str(code));
}

/* Requests a partition's first offset, and the offset after its last one. */
static enum kl_rc read_watermarks(struct kl_kafka_client *client, const char *topic, int32_t partition,
    int64_t *ret_low, int64_t *ret_high, struct kl_err *err) {
    rd_kafka_resp_err_t code =
        kl_kafka.query_watermark_offsets(client->handle, topic, partition, ret_low, ret_high, REQUEST_MS);
    return code == 0 ? KL_OK : kl_fail(err, KL_E_EXEC, "cannot read from Kafka: %s", kl_kafka.err2str(code));
}

/* Finds a message that precedes the offset of one of n partitions. ret->is_set is false if there is none. The search
 * goes backward from the largest offset, because a recent message expires last. */
static enum kl_rc find_anchor(struct kl_kafka_client *verifier, const char *topic, const int64_t *offsets, int n,
    struct anchor *ret, struct kl_err *err) {
    int longest = 0;
    for (int i = 1; i < n; i++) {
        longest = offsets[i] > offsets[longest] ? i : longest;
    }

    for (int i = 0; i < n; i++) {
        int32_t partition = (longest + i) % n;
        int64_t end = offsets[partition], low = 0, high;
        if (end > 0) {
            KL_TRY(read_watermarks(verifier, topic, partition, &low, &high, err));
        }
        for (int64_t start = end; start > low;) {
            start -= KL_MIN(end - start + 1, start - low); /* doubles the distance */
            KL_TRY(read_anchor(verifier, partition, start, REQUEST_MS, ret, err));
            if (ret->is_set && ret->offset < end) {
                return KL_OK;
            }
        }
    }
    *ret = (struct anchor){0};
    return KL_OK;
}

/* Fails the connector because its offsets belong to another topic, and returns KL_E_END. */
static enum kl_rc fail_recreated(struct consumer *c, struct kl_err *err) {
    kl_fail(err, KL_E_NOT_FOUND,
        "the Kafka topic was recreated or truncated, so the stored offsets are invalid "
        "(SKIP reads all partitions from their beginning)");
    kl_autofree char *position = encode_position(&(int64_t){RD_KAFKA_OFFSET_BEGINNING}, 1, 0, (struct anchor){0});
    return kl_connector__incoming_fail(c->in, position, err);
}

/* Fails the connector if the topic lacks a partition that was read. */
static enum kl_rc verify_partitions(struct consumer *c, struct kl_err *err) {
    int n = 0;
    KL_TRY(kl_connector__kafka_partitions(c->verifier, REQUEST_MS, &n, err));
    for (int i = n; i < c->n_partitions; i++) {
        if (c->before[i] > 0 || (c->anchor.is_set && c->anchor.partition == i)) {
            return fail_recreated(c, err);
        }
    }
    return KL_OK;
}

/* Fails the connector if the topic has another message at the anchor's offset, or ends before it. Clears the anchor if
 * that offset has no message. */
static enum kl_rc verify_anchor(struct consumer *c, struct kl_err *err) {
    const struct anchor anchor = c->anchor;
    struct anchor found = {0};
    KL_TRY(read_anchor(c->verifier, anchor.partition, anchor.offset, ANCHOR_WAIT_MS, &found, err));
    if (found.is_set && found.offset == anchor.offset) {
        return found.digest == anchor.digest ? KL_OK : fail_recreated(c, err);
    }

    int64_t low, high;
    KL_TRY(read_watermarks(c->verifier, c->topic, anchor.partition, &low, &high, err));
    c->anchor = (struct anchor){0};
    return high > anchor.offset ? KL_OK : fail_recreated(c, err);
}

/* Fails the connector if a message precedes its offsets in a topic that it cannot recognize. SKIP keeps the offsets,
 * and makes that message the anchor. */
static enum kl_rc verify_nothing_skipped(struct consumer *c, struct kl_err *err) {
    struct anchor found;
    KL_TRY(find_anchor(c->verifier, c->topic, c->before, c->n_partitions, &found, err));
    if (!found.is_set) {
        return KL_OK;
    }
    kl_fail(err, KL_E_NOT_FOUND,
        "cannot verify the Kafka topic, whose last read message is missing "
        "(if the topic was recreated, recreate the connector; SKIP keeps the offsets)");
    kl_autofree char *position = encode_position(c->before, c->n_partitions, c->topic_id, found);
    return kl_connector__incoming_fail(c->in, position, err);
}

/* Fails the connector unless the offsets in c->before are safe to use in the topic, and otherwise sets c->topic_id. */
static enum kl_rc verify_topic(struct consumer *c, struct kl_err *err) {
    int64_t id = 0;
    c->verified_ms = kl_clock_mono_ms();
    if (c->verifier == NULL) {
        KL_TRY(kl_connector__kafka_new(&c->in->connector, verifier_properties, NULL, &c->verifier, err));
    }

    KL_TRY(kl_connector__kafka_topic_id(c->verifier, REQUEST_MS, &id, err));
    bool has_ids = id != 0 && c->topic_id != 0;
    if (has_ids && id != c->topic_id) {
        return fail_recreated(c, err);
    }
    c->topic_id = id != 0 ? id : c->topic_id;

    KL_TRY(verify_partitions(c, err));
    if (c->anchor.is_set) {
        KL_TRY(verify_anchor(c, err));
    }
    return has_ids || c->anchor.is_set ? KL_OK : verify_nothing_skipped(c, err);
}

/* Verifies the topic if that is due, and then moves the anchor to the last message. *has_advanced is true if the
 * batch has changed the position, and becomes true if the anchor does. */
static enum kl_rc verify_if_due(struct consumer *c, bool *has_advanced, struct kl_err *err) {
    if (c->batch.n > 0) {
        c->unverified = anchor_of(c->received[c->batch.n - 1]);
    }
    bool is_first = c->verified_ms == 0;
    bool is_needed = *has_advanced || c->unverified.is_set || (is_first && c->has_fetched);
    bool can_wait = !is_first && c->anchor.is_set && kl_clock_mono_ms() - c->verified_ms < VERIFY_MS;
    if (!is_needed || can_wait) {
        return KL_OK;
    }
    KL_TRY(verify_topic(c, err));

    if (c->unverified.is_set) {
        c->anchor = c->unverified;
        c->unverified = (struct anchor){0};
        *has_advanced = true;
    } else if (*has_advanced && !c->anchor.is_set) { /* the offsets may have passed aborted messages */
        KL_TRY(find_anchor(c->verifier, c->topic, c->after, c->n_partitions, &c->anchor, err));
    }
    return KL_OK;
}

/* ---- partitions ---- */

static enum kl_rc check_partitions(int n, struct kl_err *err) {
    if (n > PARTITIONS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the Kafka topic exceeds the limit of %d partitions", PARTITIONS_MAX);
    }
    return KL_OK;
}

/* Starts reading new partitions, and reports whether Kafka is reachable, if that is due. */
static enum kl_rc discover(struct consumer *c, struct kl_err *err) {
    kl_kafka.poll(c->client->handle, 0);
    if (c->client->is_broken) { /* a client cannot be used after a fatal error (rd_kafka_fatal_error in rdkafka.h) */
        return kl_fail(err, KL_E_IO, "cannot read from Kafka: %s", c->client->error);
    }
    bool is_healthy = c->n_started > 0 && c->client->error[0] == '\0' && c->in->status.retrying_us == 0;
    if (kl_clock_mono_ms() - c->discovered_ms < (is_healthy ? DISCOVERY_MS : RETRY_MS)) {
        return KL_OK;
    }
    int n = 0;
    enum kl_rc rc = kl_connector__kafka_partitions(c->client, REQUEST_MS, &n, err);
    c->discovered_ms = kl_clock_mono_ms();
    if (rc != KL_OK) {
        kl_connector__incoming_report(c->in, err->msg);
        return KL_OK;
    }
    c->client->error[0] = '\0';
    if (c->has_fetched) {
        kl_connector__incoming_report(c->in, NULL);
    }
    if (check_partitions(n, err) != KL_OK) {
        return kl_connector__incoming_fail(c->in, NULL, err);
    }
    bool has_offsets = false;
    for (int i = 0; i < c->n_partitions; i++) {
        has_offsets |= c->after[i] >= 0;
    }
    for (; c->n_partitions < n; c->n_partitions++) {
        c->after[c->n_partitions] = has_offsets ? 0 : RD_KAFKA_OFFSET_BEGINNING;
    }
    for (; c->n_started < n; c->n_started++) {
        if (kl_kafka.consume_start_queue(c->client->topic, c->n_started, c->after[c->n_started], c->queue) != 0) {
            return kl_fail(err, KL_E_IO, "cannot read from Kafka: %s", kl_kafka.err2str(kl_kafka.last_error()));
        }
    }
    return KL_OK;
}

/* Returns the error of a fetch, or fails the connector if Kafka does not have the stored offset. */
static enum kl_rc handle_error(struct consumer *c, const rd_kafka_message_t *m, struct kl_err *err) {
    int32_t i = m->partition;
    int64_t low, high;
    if (m->err != RD_KAFKA_RESP_ERR__AUTO_OFFSET_RESET || i < 0 || i >= c->n_started || c->after[i] < 0 ||
        kl_kafka.query_watermark_offsets(c->client->handle, c->topic, i, &low, &high, REQUEST_MS) != 0) {
        return kl_fail(err, KL_E_IO, "cannot read from Kafka: %s", kl_kafka.message_errstr(m));
    }
    /* If the offset is in range again, the partition was truncated and has grown since, so continuing would skip
     * messages. librdkafka also reports a truncation that it detects by leader epochs in this way (KIP-320, and
     * rd_kafka_toppar_handle_OffsetForLeaderEpoch). */
    if (c->after[i] >= low) {
        return fail_recreated(c, err);
    }
    kl_fail(err, KL_E_NOT_FOUND,
        "offset %" PRId64 " of partition %d is no longer in Kafka, where the partition starts at %" PRId64
        " and ends at %" PRId64,
        c->after[i], i, low, high);
    c->after[i] = RD_KAFKA_OFFSET_BEGINNING;
    kl_autofree char *position = encode_position(c->after, c->n_partitions, c->topic_id, c->anchor);
    return kl_connector__incoming_fail(c->in, position, err);
}

/* ---- batches ---- */

static bool has_header(const rd_kafka_message_t *m, const char *name) {
    rd_kafka_headers_t *headers;
    const void *value;
    size_t size;
    return kl_kafka.message_headers(m, &headers) == 0 && kl_kafka.header_get_last(headers, name, &value, &size) == 0;
}

/* Fills the batch with the messages that have arrived. Returns the error that ended it, or NULL. */
static rd_kafka_message_t *fill_batch(struct consumer *c, int wait_ms) {
    c->batch.n = 0;
    for (size_t i = 0, bytes = 0, n_extra = 0; n_extra < EXTRA_MESSAGES; i++) {
        bool is_full = i >= BATCH_MESSAGES || bytes >= BATCH_BYTES;
        if (is_full && !kl_connector__is_debezium(&c->in->connector)) {
            break;
        }
        n_extra += is_full;

        rd_kafka_message_t *m =
            c->deferred != NULL ? c->deferred : kl_kafka.consume_queue(c->queue, i == 0 ? wait_ms : 0);
        c->deferred = NULL;
        if (m == NULL || (m->err != 0 && m->err != RD_KAFKA_RESP_ERR__PARTITION_EOF)) {
            return m;
        }
        KL_ASSERT(m->partition >= 0 && m->partition < c->n_started);
        c->has_fetched = true;
        if (m->err != 0) { /* the end may be after transaction markers and aborted messages */
            c->after[m->partition] = KL_MAX(c->after[m->partition], m->offset);
            kl_kafka.message_destroy(m);
            continue;
        }
        if (is_full && kl_connector__may_begin_key_change(kl_slice(m->payload, m->len))) {
            c->deferred = m;
            break;
        }

        c->after[m->partition] = m->offset + 1;
        c->received[c->batch.n] = m;
        c->messages[c->batch.n++] =
            (struct kl_connector__message){c->topic, m->partition, m->offset, kl_slice(m->key, m->key_len),
                kl_slice(m->payload, m->len), .has_new_key = has_header(m, "__debezium.newkey"),
                .keeps_key = has_header(m, "__debezium.context.connectorName") && !has_header(m, "__debezium.oldkey")};
        bytes += m->key_len + m->len;
    }
    return NULL;
}

/* Updates c->end from the latest fetches. If the queue has been full, librdkafka 2.0 does not fetch for up to a second,
 * unless another request wakes the broker's thread. `is_drained` sends such a request if there is a backlog. */
static void update_ends(struct consumer *c, bool is_drained) {
    for (int i = 0; i < c->n_started; i++) {
        int64_t low, high;
        kl_kafka.get_watermark_offsets(c->client->handle, c->topic, i, &low, &c->end[i]);
        if (is_drained && c->after[i] >= 0 && c->end[i] > c->after[i]) {
            kl_kafka.query_watermark_offsets(c->client->handle, c->topic, i, &low, &high, RETRY_MS);
            is_drained = false;
        }
    }
}

/* Receives and applies one batch. */
static enum kl_rc consume_batch(struct consumer *c, struct kl_err *err) {
    bool was_busy = c->batch.n > 0;
    KL_TRY(discover(c, err));
    memcpy(c->before, c->after, sizeof(c->before));
    rd_kafka_message_t *error = fill_batch(c, was_busy ? 1 : IDLE_WAIT_MS);
    if (kl_connector__is_debezium(&c->in->connector)) {
        kl_connector__join_key_changes(c->messages, c->batch.n);
    }

    bool has_advanced = c->batch.n > 0 || memcmp(c->before, c->after, sizeof(c->before)) != 0;
    enum kl_rc rc = verify_if_due(c, &has_advanced, err);
    if (rc == KL_OK && (has_advanced || (c->has_fetched && c->is_lag_stale))) {
        c->is_lag_stale = false;
        update_ends(c, false);
        rc = kl_connector__apply(c->in, &c->batch, err);
    } else if (rc == KL_OK && was_busy) {
        update_ends(c, true);
    }
    for (size_t i = 0; i < c->batch.n; i++) {
        kl_kafka.message_destroy(c->received[i]);
    }
    if (error != NULL) {
        if (rc == KL_OK) {
            rc = handle_error(c, error, err);
        }
        kl_kafka.message_destroy(error);
    }
    return rc;
}

/* Implements kl_connector__kind.receive. */
static enum kl_rc receive(struct kl_connector__incoming *in, struct kl_err *err) {
    kl_autofree struct consumer *c = kl_xcalloc(1, sizeof(*c));
    c->in = in;
    c->topic = kl_connector_option(&in->connector, "topic", "");
    c->batch = (struct kl_connector__batch){.messages = c->messages, .position = position_after};
    c->is_lag_stale = in->status.lag > 0 && in->status.retrying_us == 0;
    if (decode_position(c, in->connector.position, err) != KL_OK ||
        kl_connector__kafka_new(&in->connector, properties, NULL, &c->client, err) != KL_OK) {
        return kl_connector__incoming_fail(in, NULL, err);
    }
    c->queue = kl_kafka.queue_new(c->client->handle);

    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && !in->stopping) {
        rc = consume_batch(c, err);
    }
    if (c->deferred != NULL) {
        kl_kafka.message_destroy(c->deferred);
    }
    for (int i = 0; i < c->n_started; i++) {
        kl_kafka.consume_stop(c->client->topic, i);
    }
    kl_kafka.queue_destroy(c->queue);
    kl_connector__kafka_free(c->client);
    kl_connector__kafka_free(c->verifier);
    return rc;
}

/* ---- CREATE and ALTER ---- */

/* Requests the ends of n partitions, which precede any open transaction. */
static rd_kafka_resp_err_t read_ends(struct kl_kafka_client *client, const char *topic, int n, int64_t *ret) {
    rd_kafka_topic_partition_list_t *list = kl_kafka.topic_partition_list_new(n);
    for (int i = 0; i < n; i++) {
        kl_kafka.topic_partition_list_add(list, topic, i)->offset = RD_KAFKA_OFFSET_END;
    }
    rd_kafka_resp_err_t code = kl_kafka.offsets_for_times(client->handle, list, REQUEST_MS);
    for (int i = 0; code == 0 && i < n; i++) {
        code = list->elems[i].offset < 0 ? RD_KAFKA_RESP_ERR_OFFSET_NOT_AVAILABLE : list->elems[i].err;
        ret[list->elems[i].partition] = list->elems[i].offset;
    }
    kl_kafka.topic_partition_list_destroy(list);
    return code;
}

/* Returns true for the temporary errors of a partition whose leader is not ready, as in a new topic. librdkafka retries
 * a fetch after them (rd_kafka_fetch_reply_handle_partition_error), but not a request for offsets. */
static bool is_changing_leader(rd_kafka_resp_err_t code) {
    return code == RD_KAFKA_RESP_ERR_NOT_LEADER_FOR_PARTITION || code == RD_KAFKA_RESP_ERR_LEADER_NOT_AVAILABLE ||
           code == RD_KAFKA_RESP_ERR_OFFSET_NOT_AVAILABLE || code == RD_KAFKA_RESP_ERR_UNKNOWN_TOPIC_OR_PART;
}

/* Checks the topic of a new connector and, for start = 'latest', sets its position to the ends of the partitions. */
static enum kl_rc find_start(struct kl_kafka_client *client, struct kl_connector_change *change, struct kl_err *err) {
    struct kl_connector *c = &change->connector;
    int n = 0;
    KL_TRY(kl_connector__kafka_probe(client, &n, err));
    KL_TRY(check_partitions(n, err));
    if (strcmp(kl_connector_option(c, "start", "earliest"), "earliest") == 0) {
        return KL_OK;
    }
    int64_t offsets[PARTITIONS_MAX] = {0}, topic_id = 0;
    KL_TRY(kl_connector__kafka_topic_id(client, REQUEST_MS, &topic_id, err));
    const char *topic = kl_connector_option(c, "topic", "");
    const int64_t deadline_ms = kl_clock_mono_ms() + REQUEST_MS;
    rd_kafka_resp_err_t code = read_ends(client, topic, n, offsets);
    while (is_changing_leader(code) && kl_clock_mono_ms() < deadline_ms) {
        kl_kafka.poll(client->handle, IDLE_WAIT_MS);
        code = read_ends(client, topic, n, offsets);
    }
    if (code != 0) {
        return kl_fail(err, KL_E_EXEC, "cannot find the end of the Kafka topic: %s", kl_kafka.err2str(code));
    }

    struct kl_kafka_client *verifier;
    struct anchor anchor;
    KL_TRY(kl_connector__kafka_new(c, verifier_properties, NULL, &verifier, err));
    enum kl_rc rc = find_anchor(verifier, topic, offsets, n, &anchor, err);
    kl_connector__kafka_free(verifier);
    KL_TRY(rc);
    kl_autofree char *position = encode_position(offsets, n, topic_id, anchor);
    c->position = kl_arena_dup(change->arena, kl_slice_str(position)).ptr;
    return c->position != NULL ? KL_OK : kl_fail_memory(err);
}

/* Validates the target and the options. Only CREATE contacts the brokers. */
static enum kl_rc configure(const struct kl_connector_host *host, struct kl_connector_change *change,
    const struct kl_connector *old, struct kl_err *err) {
    const struct kl_connector *c = &change->connector;
    if (old != NULL && strcmp(kl_connector_option(old, "topic", ""), kl_connector_option(c, "topic", "")) != 0) {
        return kl_fail(
            err, KL_E_INVALID_SQL, "option topic cannot be changed, because the stored offsets belong to it");
    }
    const struct kl_table *table;
    struct kl_topic *topic;
    struct kl_cat *cat = kl_catalog_acquire(host->catalog);
    enum kl_rc rc = kl_connector__find_target(c, cat, &table, &topic, err);
    kl_cat_release(cat);
    KL_TRY(rc);

    struct kl_kafka_client *client;
    KL_TRY(kl_connector__kafka_new(c, properties, NULL, &client, err));
    bool needs_broker = c->state != KL_CONNECTOR_PAUSED || strcmp(kl_connector_option(c, "start", ""), "latest") == 0;
    rc = old == NULL && needs_broker ? find_start(client, change, err) : KL_OK;
    kl_connector__kafka_free(client);
    return rc;
}

static const struct kl_connector__option_spec options[] = {{"brokers", KL_OPTION_ADDRESS}, {"topic", KL_OPTION_PLAIN},
    {"format", KL_OPTION_PLAIN}, {"owner", KL_OPTION_PLAIN}, {"config", KL_OPTION_SECRET}, {0}};

const struct kl_connector__kind kl_connector__kafka_consumer = {
    .name = "kafka", .options = options, .configure = configure, .receive = receive};

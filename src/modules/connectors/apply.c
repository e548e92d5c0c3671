/* Commits incoming messages together with their dead letters and position. Runs on an incoming connector's thread.
 *
 * Constraints, triggers and quotas fail a whole transaction. The batch is then halved until a single change fails,
 * and only that change is rejected. A change is one message, together with those that join it. */
#include "modules/connectors/incoming.h"
#include "modules/connectors/internal.h"
#include "sql/lex/redact_error.h"

#include <inttypes.h>
#include <stdlib.h>

#define ARENA_BYTES ((size_t)256 << 20)

/* One attempt to commit the messages from <= i < to. */
struct attempt {
    struct kl_connector__incoming *in;
    const struct kl_connector__batch *batch;
    size_t from, to;
    struct kl_cat *cat;
    struct kl_topic *target, *dead_letter; /* borrowed from `cat`; either may be NULL */
    struct kl_connector__rows *rows;       /* NULL if the target is a topic */
    struct kl_connector_commit commit;
};

/* Returns true if the error is caused by the data, rather than by the state of the server. */
static bool is_rejection(enum kl_rc rc) {
    return kl_rc_http_status(rc) < 500 && !kl_rc_retryable(rc) && rc != KL_E_CANCELLED;
}

/* Returns the first index from i on at which a change begins, or the end of the batch. */
static size_t next_boundary(const struct kl_connector__batch *batch, size_t i) {
    while (i < batch->n && batch->messages[i].joins_previous) {
        i++;
    }
    return KL_MIN(i, batch->n);
}

static bool has_one_change(const struct attempt *a) { return next_boundary(a->batch, a->from + 1) == a->to; }

/* Copies the buffer's contents into the commit, and frees the buffer. */
static enum kl_rc save_text(struct attempt *a, struct kl_buf *text, struct kl_slice *ret, struct kl_err *err) {
    *ret = text->failed ? KL_SLICE_NONE : kl_arena_dup(&a->commit.texts, kl_buf_view(text));
    kl_buf_deinit(text);
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

static void add_op(struct attempt *a, struct kl_topic_op op) {
    KL_GROW(a->commit.ops, a->commit.cap_ops, a->commit.n_ops + 1);
    a->commit.ops[a->commit.n_ops++] = op;
}

/* Adds a message for the target topic. Keys are text, so a binary key is encoded as Base64. */
static enum kl_rc publish(struct attempt *a, const struct kl_connector__message *m, struct kl_err *err) {
    struct kl_topic_op op = {
        .kind = KL_TOPIC_PUBLISH, .topic = a->target, .key = m->key, .value = m->value.len > 0 ? m->value : KL_S("")};
    if (m->key.len > 0 && (!kl_utf8_valid(m->key) || memchr(m->key.ptr, 0, m->key.len) != NULL)) {
        struct kl_buf key = {0};
        kl_base64_encode(&key, m->key, false);
        KL_TRY(save_text(a, &key, &op.key, err));
    }
    add_op(a, op);
    return KL_OK;
}

/* Adds a dead letter for message i with the reason in `err`, or fails the connector if it has no such topic. */
static enum kl_rc reject(struct attempt *a, size_t i, struct kl_slice user, struct kl_err *err) {
    struct kl_connector__message m = a->batch->messages[i];
    kl_autofree char *summary = kl_xprintf("cannot apply offset %" PRId64 " of partition %d", m.offset, m.partition);
    if (a->dead_letter == NULL) {
        kl_sql_redact_error(err);
        kl_err_prefix(err, "%s", summary);
        kl_autofree char *after = a->batch->position(a->batch, next_boundary(a->batch, i + 1), &a->commit.status);
        free(a->batch->position(a->batch, i, &a->in->status));
        return kl_connector__incoming_fail(a->in, after, err);
    }
    /* The reason may quote a value, and an erasure does not clear the status. */
    kl_connector__copy_error(&a->commit.status, summary);

    struct kl_topic_op op = {.kind = KL_TOPIC_PUBLISH,
        .topic = a->dead_letter,
        .user = kl_connector__dead_letter_user(user, a->rows != NULL)};
    struct kl_buf json;
    kl_buf_init(&json, KL_MESSAGE_MAX);
    kl_connector__rejected_json(&a->in->connector, &m, err->msg, &json);
    if (json.failed) {
        m.key = m.value = KL_SLICE_NONE;
        kl_buf_clear(&json);
        kl_connector__rejected_json(&a->in->connector, &m, err->msg, &json);
    }
    KL_TRY(save_text(a, &json, &op.value, err));
    add_op(a, op);
    a->commit.status.given_up++;
    return KL_OK;
}

static enum kl_rc add_message(
    struct attempt *a, const struct kl_connector__message *m, struct kl_slice *ret_user, struct kl_err *err) {
    *ret_user = KL_S("");
    if (m->key.len + m->value.len > KL_MESSAGE_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "the message exceeds the limit of %u MiB", KL_MESSAGE_MAX >> 20);
    }
    return a->rows != NULL ? kl_connector__rows_add(a->rows, m, ret_user, err) : publish(a, m, err);
}

static enum kl_rc commit_attempt(
    struct attempt *a, const struct kl_connector_statement *statements, size_t n, struct kl_err *err) {
    kl_autofree char *position = a->batch->position(a->batch, a->to, &a->commit.status);
    a->commit.position = position;
    a->commit.status.retrying_us = 0;
    return kl_connector__incoming_commit(a->in, statements, n, &a->commit, err);
}

/* Rejects all messages of the attempt's only change, with the reason in `err`. */
static enum kl_rc reject_change(struct attempt *a, struct kl_err *err) {
    struct kl_slice user = KL_S(""), named;
    a->commit.status = a->in->status;
    for (size_t i = a->from; i < a->to; i++) {
        (void)add_message(a, &a->batch->messages[i], &named, &(struct kl_err){0});
        user = named.len > 0 ? named : user; /* a tombstone may name no user */
        KL_TRY(reject(a, i, user, err));
    }
    return commit_attempt(a, NULL, 0, err);
}

/* Converts and commits the messages. Lowers a->to if a later message will fail the connector. */
static enum kl_rc run_attempt(struct attempt *a, struct kl_err *err) {
    struct kl_connector__incoming *in = a->in;
    const struct kl_table *table;
    if (kl_connector__find_target(&in->connector, a->cat, &table, &a->target, err) != KL_OK) {
        return kl_connector__incoming_fail(in, NULL, err);
    }
    a->dead_letter = kl_connector_dead_letter(&in->connector, a->cat);
    a->rows = table != NULL ? kl_connector__rows_new(in, table, &a->commit.texts) : NULL;

    struct kl_slice user = KL_S("");
    for (size_t i = a->from; i < a->to; i++) {
        enum kl_rc rc = add_message(a, &a->batch->messages[i], &user, err);
        if (rc == KL_OK) {
            a->commit.status.done++;
        } else if (!is_rejection(rc)) {
            return rc;
        } else if (a->batch->messages[i].joins_previous || next_boundary(a->batch, i + 1) > i + 1) {
            return has_one_change(a) ? reject_change(a, err) : rc;
        } else if (a->dead_letter == NULL && i > a->from) {
            a->to = i;
        } else {
            KL_TRY(reject(a, i, user, err));
        }
    }
    struct kl_connector_statement *statements = NULL;
    size_t n = 0;
    if (a->rows != NULL) {
        KL_TRY(kl_connector__rows_finish(a->rows, &statements, &n, err));
    }

    enum kl_rc rc = commit_attempt(a, statements, n, err);
    if (rc == KL_OK || n == 0 || !has_one_change(a) || !is_rejection(rc)) {
        return rc;
    }
    if (kl_cat_version(a->cat) != kl_catalog_version(in->host->catalog)) {
        return rc; /* the statement may have been generated for an earlier version of the table */
    }
    if (kl_connector__rows_explain(a->rows, err)) {
        a->dead_letter = NULL; /* a dead letter would lack the value, and a later message could overwrite the row */
    }
    return reject_change(a, err);
}

enum kl_rc kl_connector__apply(
    struct kl_connector__incoming *in, const struct kl_connector__batch *batch, struct kl_err *err) {
    size_t from = 0, limit = batch->n;
    while (!in->stopping) {
        struct attempt a = {.in = in,
            .batch = batch,
            .from = from,
            .to = next_boundary(batch, from + limit),
            .cat = kl_catalog_acquire(in->host->catalog),
            .commit.status = in->status};
        kl_arena_init(&a.commit.texts, ARENA_BYTES);
        enum kl_rc rc = run_attempt(&a, err);
        kl_connector__rows_free(a.rows);
        kl_arena_deinit(&a.commit.texts);
        free(a.commit.ops);
        kl_cat_release(a.cat);

        if (rc == KL_OK && a.to < batch->n) {
            limit = 2 * (a.to - from);
            from = a.to;
        } else if (rc != KL_OK && rc != KL_E_END && rc != KL_E_COMMIT_UNKNOWN && !has_one_change(&a)) {
            limit = KL_MIN(limit, a.to - from) / 2;
        } else {
            return rc;
        }
    }
    return KL_E_END;
}

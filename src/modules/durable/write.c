/* Creates, appends to, closes and deletes durable streams. Each write is one command on the writer thread of the user's
 * shard, and commits the append, the producer's sequence number, the stream's record and the user's usage atomically.
 *
 * A rejected write returns KL_E_STREAM_REJECTED, so the command's savepoint rolls back everything that it has
 * written. */
#include "auth/agent.h"
#include "auth/size_limits.h"
#include "base/json.h"
#include "modules/durable/internal.h"
#include "storage/quota/quota.h"
#include "storage/writer/erased.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"

#include <stdio.h>

#define INTO_BYTES_MAX ((size_t)KL_ROW_MAX_BYTES - (1 << 20)) /* leaves space for the other columns of the row */

#define APPEND_COST 32      /* overhead in bytes charged per append, for its key and position */
#define STREAM_COST 256     /* overhead in bytes charged for a stream's record */
#define PRODUCERS_MAX 10000 /* maximum number of producers per stream */
/* maximum number of bytes that a fork can take from one append, because the writer thread has to scan and copy them */
#define PART_MAX ((size_t)256 << 10)
/* time to live of a stream under into/ after its content was written to a row, so that late readers can still finish */
#define LINGER_S 3600

struct write_state {
    struct kl_durable_write *write;
    struct kl_durable_stream *stream; /* points to x->stream */
    struct kl__durable_scope in;
    const struct kl_durable_options *limits;
    const struct kl_durable_stream *in_row;
    struct kl_arena *scratch;
    int64_t now_us;
    struct kl_err *err;
};

#define REFUSE(w, why, ...)                                                                                            \
    ((w)->write->refusal = KL_DURABLE_##why, kl_fail((w)->err, KL_E_STREAM_REJECTED, __VA_ARGS__))

bool kl_durable_find_messages(struct kl_durable_write *x, struct kl_arena *arena) {
    const struct kl_slice json = kl_slice_trim(x->body);
    x->messages = KL_SLICE_NONE;
    if (!kl_json_valid(x->body)) {
        return true;
    }
    x->messages = json.ptr[0] == '[' ? json : kl_slice_str(kl_arena_printf(arena, "[%.*s]", KL_FMT(json)));
    if (x->messages.len >= 2 && kl_slice_trim(kl_slice(x->messages.ptr + 1, x->messages.len - 2)).len == 0) {
        x->messages.len = 0;
    }
    return x->messages.ptr != NULL;
}

static bool is_same_type(const char *a, const char *b) {
    return kl_slice_ieq(kl_slice(a, strcspn(a, "; \t")), kl_slice(b, strcspn(b, "; \t")));
}

static bool is_own(const struct kl_session *session, const struct kl_durable_stream *s) {
    return session->agent != NULL && strcmp(session->agent->id, s->agent) == 0;
}

static bool is_delegated(const struct kl_durable_write *x) {
    return kl_session_delegate(x->session).len > 0 && kl_durable_is_into(x->path);
}

/* Rejects mixing the content of a user and a backend, because policies check only the caller that closes a stream. */
static enum kl_rc check_delegation(const struct write_state *w) {
    if (w->stream->is_delegated == is_delegated(w->write)) {
        return KL_OK;
    }
    return kl_fail(w->err, KL_E_PERMISSION_DENIED,
        "stream \"%s\" was created %s user_id and accepts only such writes; restart it to replace it", w->write->path,
        w->stream->is_delegated ? "with" : "without");
}

/* Deletes w->stream. This cannot be undone, so an agent may delete only a stream that it has created and written by
 * itself. */
static enum kl_rc delete_stream(struct write_state *w) {
    const struct kl_durable_write *x = w->write;
    if (x->session->agent != NULL && !is_own(x->session, w->stream)) {
        return kl_fail(w->err, KL_E_PERMISSION_DENIED,
            "an agent can only delete streams that its token created and that no other client has appended to");
    }
    return kl__durable_remove(&w->in, x->path, w->stream, w->err);
}

/* ---- helpers for creating and appending ---- */

/* Stores an append if it is within the size limit and, for a stream under into/, valid for the column. */
static enum kl_rc add_append(struct write_state *w, struct kl_slice bytes) {
    bool into = kl_durable_is_into(w->write->path);
    uint64_t max_bytes = w->limits->max_stream_bytes;
    uint64_t max_row_bytes = KL_MIN(w->in.engine->options.max_param_bytes, INTO_BYTES_MAX);
    if (w->write->session != NULL) {
        max_row_bytes = kl_size_limit(w->write->session, max_row_bytes, KL_ANONYMOUS_PARAMETER_BYTES);
    }
    if (w->stream->tail.bytes + bytes.len > (into ? KL_MIN(max_bytes, max_row_bytes) : max_bytes)) {
        if (into && max_row_bytes < max_bytes) {
            return REFUSE(w, TOO_LARGE, "a stream that is saved to a table column is limited to %llu bytes%s",
                (unsigned long long)max_row_bytes,
                max_row_bytes < INTO_BYTES_MAX ? " (execution.max_parameter_size_bytes)" : "");
        }
        return REFUSE(w, TOO_LARGE, "a stream is limited to %llu bytes (durable_streams.max_stream_bytes)",
            (unsigned long long)max_bytes);
    }
    if (w->write->column != NULL) {
        w->write->refusal = KL_DURABLE_INVALID;
        KL_TRY(kl__durable_check_append(w->write->column, w->stream, bytes, w->err));
    }
    w->stream->cost += bytes.len + APPEND_COST;
    return kl__durable_put_append(&w->in, w->stream, bytes, w->err);
}

static enum kl_rc add_body(struct write_state *w) {
    const struct kl_durable_write *x = w->write;
    if (x->body.len == 0 || !kl_durable_is_json(w->stream->content_type)) {
        return x->body.len > 0 ? add_append(w, x->body) : KL_OK;
    }
    if (x->messages.ptr == NULL) {
        return REFUSE(w, INVALID, "%s",
            kl_json_problem(x->body, "the body is not valid JSON, which an application/json stream requires"));
    }
    if (x->messages.len == 0 && x->kind == KL_DURABLE_APPEND) {
        return REFUSE(w, INVALID, "cannot append an empty array; to append one as a message, send [[]]");
    }
    return x->messages.len > 0 ? add_append(w, x->messages) : KL_OK;
}

/* Checks the user's limits, closes the stream if requested, and writes the stream's record and the user's usage.
 * `old_cost` is the number of bytes charged for the stream before this write, or 0 for a new stream. */
static enum kl_rc store_stream(struct write_state *w, uint64_t old_cost) {
    struct kl_durable_stream *s = w->stream;
    struct kl__durable_usage usage;
    KL_TRY(kl__durable_get_usage(&w->in, &usage, w->err));
    usage.streams += old_cost == 0;
    usage.bytes += s->cost - old_cost;
    if (old_cost == 0 && usage.streams > w->limits->max_user_streams) {
        return REFUSE(w, QUOTA,
            "a user can have at most %u streams (durable_streams.max_user_streams); delete some streams",
            w->limits->max_user_streams);
    }
    if (usage.bytes > w->limits->max_user_bytes && (old_cost == 0 || w->write->body.len > 0)) {
        /* The limit applies only to a new stream or new data, so that a user who is over it can still close a
         * stream. */
        return REFUSE(w, QUOTA,
            "a user's streams are limited to %llu bytes in total (durable_streams.max_user_bytes); delete some streams",
            (unsigned long long)w->limits->max_user_bytes);
    }
    if (old_cost == 0 || w->write->body.len > 0) {
        enum kl_rc rc = kl__quota_check(kl__writer_current(), w->in.scope.user, s->cost - old_cost, w->err);
        if (rc == KL_E_QUOTA) {
            w->write->refusal = KL_DURABLE_QUOTA;
            return w->err->rc = KL_E_STREAM_REJECTED;
        }
        KL_TRY(rc);
    }
    if (w->write->close && kl_durable_is_into(w->write->path)) {
        if (w->in_row == NULL) {
            return REFUSE(w, NEEDS_ROW,
                "a stream that is saved to a table column can be closed only by the transaction that writes its row");
        }
        if (!s->ttl_is_explicit && s->expires_us == 0 && (s->ttl_s < 0 || s->ttl_s > LINGER_S)) {
            s->ttl_s = LINGER_S;
        }
    }
    s->closed = w->write->close;
    s->used_us = w->now_us;
    kl__durable_put(&w->in, w->write->path, s);
    if (s->cost != old_cost) {
        kl__durable_put_usage(&w->in, usage);
    }
    return KL_OK;
}

/* ---- forks ---- */

struct first_append {
    struct write_state *state;
    /* the first sub_offset bytes or messages of the append at which the fork starts, or empty if the append is shorter
     * than that */
    struct kl_slice part;
};

/* Copies the first x->sub_offset bytes or JSON messages of an append into f->part. Returns KL_E_END, because only one
 * append is needed. */
static enum kl_rc copy_fork_prefix(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct first_append *f = ctx;
    const struct write_state *w = f->state;
    uint64_t n = w->write->sub_offset;
    bool is_json = kl_durable_is_json(w->stream->content_type);
    bytes = kl_slice_head(bytes, PART_MAX);
    size_t len = n <= bytes.len && !is_json ? (size_t)n : 0;
    struct kl_json_walk walk;
    struct kl_slice key, message;
    if (is_json && kl_json_walk(&walk, bytes, false)) {
        while (n > 0 && kl_json_next(&walk, &key, &message)) {
            len = --n == 0 ? (size_t)(message.ptr + message.len - bytes.ptr) + 1 : 0;
        }
    }
    f->part = kl_arena_dup(w->scratch, kl_slice_head(bytes, len <= bytes.len ? len : 0));
    KL_TRY_ALLOC(f->part.ptr != NULL, err);
    if (is_json && f->part.len > 0) {
        ((char *)f->part.ptr)[f->part.len - 1] = ']';
    }
    return KL_E_END;
}

/* Initializes the new stream as a fork of x->source: validates the fork offset, inherits the content type and lifetime,
 * increments the source's fork count, and, if the fork starts inside an append, copies the first part of that
 * append. */
static enum kl_rc begin_fork(struct write_state *w) {
    struct kl_durable_write *x = w->write;
    struct kl_durable_stream *s = w->stream, source;
    struct first_append first = {.state = w};
    enum kl_rc rc = kl__durable_find(&w->in, x->source, &source, &x->refusal, w->err);
    x->refusal = x->refusal == KL_DURABLE_GONE ? KL_DURABLE_CONFLICT : x->refusal;
    KL_TRY(rc);
    KL_TRY(kl__durable_check_namespace(x->session, x->source, &source, w->err));
    if (x->content_type[0] != '\0' && !is_same_type(x->content_type, source.content_type)) {
        return REFUSE(w, CONFLICT, "a fork must have the Content-Type of its source, %s", source.content_type);
    }
    if (kl_durable_start(&source).appends > 0) {
        return REFUSE(w, CONFLICT, "cannot fork stream \"%s\", because it was restarted", x->source);
    }
    if (source.depth == KL__DURABLE_DEPTH_MAX) {
        return REFUSE(w, INVALID, "forks can be nested at most %d levels deep", KL__DURABLE_DEPTH_MAX);
    }
    if (x->content_type[0] == '\0') {
        memcpy(s->content_type, source.content_type, sizeof(s->content_type));
    }
    if (x->ttl_s < 0 && x->expires_us == 0) {
        s->ttl_s = source.ttl_s;
        s->ttl_is_explicit = source.ttl_is_explicit;
        s->expires_us = source.expires_us;
    }
    snprintf(s->source, sizeof(s->source), "%s", x->source);
    s->tail = s->base = x->has_base ? x->base : source.tail;
    s->sub_offset = x->sub_offset;
    s->depth = source.depth + 1;
    x->refusal = KL_DURABLE_INVALID;
    KL_TRY(kl__durable_each_append(&w->in, &source, s->base, copy_fork_prefix, &first, w->err));
    if (x->sub_offset > 0 && first.part.len == 0) {
        return REFUSE(w, INVALID,
            "Stream-Fork-Sub-Offset is beyond the end of the append that follows Stream-Fork-Offset, or beyond its "
            "first "
            "%zu bytes",
            PART_MAX);
    }
    source.forks++;
    kl__durable_put(&w->in, x->source, &source);
    return x->sub_offset > 0 ? add_append(w, first.part) : KL_OK;
}

/* ---- creating ---- */

static const char *type_of_new(const struct kl_durable_write *x) {
    return x->content_type[0] != '\0' ? x->content_type : "application/octet-stream";
}

/* Returns a description of how the existing stream differs from the one that `x` requests, or NULL if they match. A
 * request for a fork may omit the properties that the fork inherits. */
static const char *find_difference(const struct kl_durable_write *x, const struct kl_durable_stream *s) {
    bool is_fork = x->source != NULL;
    if (strcmp(is_fork ? x->source : "", s->source) != 0 || x->sub_offset != s->sub_offset ||
        (x->has_base && !kl_durable_offset_eq(x->base, s->base))) {
        return "a different source";
    }
    if (!(is_fork && x->content_type[0] == '\0') && !is_same_type(type_of_new(x), s->content_type)) {
        return "a different Content-Type";
    }
    if (!(is_fork && x->ttl_s < 0 && x->expires_us == 0) &&
        (x->ttl_s != (s->ttl_is_explicit ? s->ttl_s : -1) || x->expires_us != s->expires_us)) {
        return "a different lifetime";
    }
    if (x->close != s->closed) {
        return s->closed ? "a different state: it is closed" : "a different state: it is open";
    }
    return NULL;
}

/* Creates the stream, replacing a deleted or expired one at the same path if that has no forks. Succeeds without a
 * change if a matching stream already exists, unless x->restart is set. */
static enum kl_rc create_stream(struct write_state *w) {
    struct kl_durable_write *x = w->write;
    struct kl_durable_stream *s = w->stream;
    enum kl_rc rc = kl__durable_get(&w->in, x->path, s, w->err);
    KL_TRY(kl_ignore_missing(rc));
    bool is_live = rc == KL_OK && !kl__durable_has_ended(s, w->now_us);
    if (is_live) {
        KL_TRY(kl__durable_check_namespace(x->session, x->path, s, w->err));
    }
    if (is_live && !x->restart) {
        KL_TRY(check_delegation(w));
        const char *difference = find_difference(x, s);
        x->repeated = true;
        return difference == NULL ? KL_OK
                                  : REFUSE(w, CONFLICT, "stream \"%s\" already exists with %s", x->path, difference);
    }
    if (is_live && s->forks > 0) {
        return REFUSE(w, CONFLICT, "cannot restart stream \"%s\", because it has forks", x->path);
    }
    if (rc == KL_OK && s->forks > 0) {
        return REFUSE(w, CONFLICT,
            "stream \"%s\" was deleted or has expired, and its path is reserved while it has forks", x->path);
    }
    if (rc == KL_OK) {
        KL_TRY(is_live ? delete_stream(w) : kl__durable_remove(&w->in, x->path, s, w->err));
    }
    const struct kl_durable_offset start = {.appends = is_live ? s->tail.appends + 1 : 0};
    bool by_default = x->ttl_s < 0 && x->expires_us == 0 && w->limits->default_ttl_s > 0;
    *s = (struct kl_durable_stream){.id = kl_random_u64() | 1,
        .base = start,
        .tail = start,
        .is_delegated = is_delegated(x),
        .shared_seq = x->shared_seq,
        .created_us = w->now_us,
        .ttl_s = by_default ? (int64_t)w->limits->default_ttl_s : x->ttl_s,
        .ttl_is_explicit = x->ttl_s >= 0,
        .expires_us = x->expires_us,
        .cost = STREAM_COST + strlen(x->path)};
    snprintf(s->content_type, sizeof(s->content_type), "%s", type_of_new(x));
    snprintf(s->agent, sizeof(s->agent), "%s", x->session->agent != NULL ? x->session->agent->id : "");
    if (x->source != NULL) {
        KL_TRY(begin_fork(w));
    }
    KL_TRY(add_body(w));
    return store_stream(w, 0);
}

/* ---- appending ---- */

/* Loads the producer's state into x->producer_state and rejects a stale epoch. Sets x->repeated if the sequence number
 * was already accepted. */
static enum kl_rc check_producer(struct write_state *w, bool *ret_is_new) {
    struct kl_durable_write *x = w->write;
    const struct kl_durable_producer *p = &x->producer;
    x->producer_state = (struct kl_durable_producer){.id = p->id, .epoch = p->epoch};
    enum kl_rc rc = kl__durable_get_producer(&w->in, w->stream->id, &x->producer_state, w->err);
    *ret_is_new = rc == KL_E_NOT_FOUND;
    KL_TRY(kl_ignore_missing(rc));
    if (p->epoch < x->producer_state.epoch) {
        return REFUSE(w, STALE_EPOCH, "stale Producer-Epoch: the producer's current epoch is %llu",
            (unsigned long long)x->producer_state.epoch);
    }
    x->repeated = p->epoch == x->producer_state.epoch && p->seq < x->producer_state.seq;
    return KL_OK;
}

/* Checks that the write has the producer's next sequence number, or starts a new epoch at 0, and stores the producer's
 * new state. */
static enum kl_rc advance_producer(struct write_state *w, bool is_new) {
    struct kl_durable_write *x = w->write;
    const struct kl_durable_producer *p = &x->producer;
    if (p->epoch > x->producer_state.epoch && p->seq != 0) {
        return REFUSE(w, INVALID, "a new Producer-Epoch must start with Producer-Seq 0");
    }
    if (p->epoch == x->producer_state.epoch && p->seq != x->producer_state.seq) {
        return REFUSE(
            w, SEQ_GAP, "the producer's next Producer-Seq must be %llu", (unsigned long long)x->producer_state.seq);
    }
    if (is_new && w->stream->producers++ >= PRODUCERS_MAX) {
        return REFUSE(w, QUOTA, "a stream can have at most %d producers; reuse an existing Producer-Id", PRODUCERS_MAX);
    }
    w->stream->cost += is_new ? APPEND_COST + p->id.len : 0;
    x->producer_state = (struct kl_durable_producer){p->id, p->epoch, p->seq + 1};
    kl__durable_put_producer(&w->in, w->stream->id, &x->producer_state);
    return KL_OK;
}

/* Appends the body to a stream and closes the stream if requested. A duplicate write, or closing a closed stream,
 * succeeds without a change and sets x->repeated. */
static enum kl_rc append_to_stream(struct write_state *w) {
    struct kl_durable_write *x = w->write;
    struct kl_durable_stream *s = w->stream;
    bool has_producer = x->producer.id.len > 0, is_new = false;
    KL_TRY(kl__durable_find(&w->in, x->path, s, &x->refusal, w->err));
    KL_TRY(kl__durable_check_namespace(x->session, x->path, s, w->err));
    if (x->id != 0 && x->id != s->id) {
        return REFUSE(w, RESTARTED, "stream \"%s\" was restarted by another writer", x->path);
    }
    KL_TRY(check_delegation(w));
    uint64_t old_cost = s->cost;
    if (w->in_row != NULL && (w->in_row->id != s->id || !kl_durable_offset_eq(w->in_row->tail, s->tail))) {
        return REFUSE(w, NEEDS_ROW, "the stream has changed since its content was read");
    }
    if (has_producer) {
        KL_TRY(check_producer(w, &is_new));
    }
    x->repeated = x->repeated || (s->closed && x->body.len == 0 && !has_producer);
    if (x->repeated) {
        return KL_OK;
    }
    if (s->closed) {
        return REFUSE(w, CLOSED, "stream \"%s\" is closed", x->path);
    }
    if (x->body.len > 0 && !is_same_type(x->content_type, s->content_type)) {
        return REFUSE(w, CONFLICT, "Content-Type must match that of the stream, %s", s->content_type);
    }
    if (has_producer) {
        KL_TRY(advance_producer(w, is_new));
    }
    if (x->seq.len > 0 && kl_slice_cmp(x->seq, kl_slice_str(s->last_seq)) <= 0) {
        return REFUSE(w, CONFLICT, "Stream-Seq must be greater than \"%s\" in byte order", s->last_seq);
    }
    if (x->seq.len > 0) {
        snprintf(s->last_seq, sizeof(s->last_seq), "%.*s", KL_FMT(x->seq));
    }
    if (x->body.len > 0 && !is_own(x->session, s)) {
        s->agent[0] = '\0';
    }
    KL_TRY(add_body(w));
    return store_stream(w, old_cost);
}

/* ---- the command ---- */

enum kl_rc kl__durable_apply(
    struct kl_durable_write *x, struct kl__writer *w, const struct kl_durable_stream *in_row, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    struct write_state write_state = {.write = x,
        .stream = &x->stream,
        .in = kl__durable_scope(e, x->session->user),
        .limits = &e->options.durable,
        .in_row = in_row,
        .scratch = &w->scratch,
        .now_us = kl_clock_wall_us(),
        .err = err};
    write_state.in.batch = kl__shard(e, write_state.in.scope.shard)->batch;
    x->repeated = false;
    if (kl__is_erased_since(e, x->session->user, x->begun_ns)) {
        return kl_fail(err, KL_E_INVALID_CREDENTIALS, "user \"%.*s\" was dropped", KL_FMT(x->session->user));
    }
    if (x->kind == KL_DURABLE_DELETE) {
        KL_TRY(kl__durable_find(&write_state.in, x->path, &x->stream, &x->refusal, err));
        return delete_stream(&write_state);
    }
    KL_TRY(kl__check_disk_space(e, err));
    return x->kind == KL_DURABLE_CREATE ? create_stream(&write_state) : append_to_stream(&write_state);
}

struct command {
    struct kl__cmd cmd;
    struct kl_durable_write *write;
    uint64_t hash;
};

static enum kl_rc apply_command(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    KL_ASSERT_ON_WRITER(w);
    (void)shard;
    return kl__durable_apply(KL_CONTAINER_OF(c, struct command, cmd)->write, w, NULL, &c->err);
}

static void finish_command(struct kl_task *t) {
    struct command *c = KL_CONTAINER_OF(t, struct command, cmd.task);
    struct kl_durable_write *x = c->write;
    x->rc = c->cmd.rc;
    if (x->rc != KL_OK) {
        x->err = c->cmd.err;
    } else if (c->cmd.durable) {
        kl__durable_wake(c->cmd.engine, c->hash);
    }
    x->done(x);
}

/* Checks the scopes of the session's agent token and the cluster's data format, and posts the write to the writer
 * thread of the user's shard. */
static enum kl_rc post_command(struct kl_engine_loop *l, struct kl_durable_write *x, struct kl_arena *arena) {
    struct kl_engine *e = l->engine;
    const struct kl_scope scope = kl__durable_scope(e, x->session->user).scope;
    struct command *c = KL_ARENA_NEW(arena, struct command);
    KL_TRY_ALLOC(c != NULL, &x->err);
    KL_TRY(kl_agent_require_scope(x->session, KL_AGENT_WRITE, "Writing to a stream", &x->err));
    *c = (struct command){.write = x,
        .hash = kl__durable_hash(scope.user, kl_slice_str(x->path)),
        .cmd = {.engine = e,
            .loop = l->loop,
            .shard = scope.shard,
            .apply = apply_command,
            .finish = finish_command,
            .reads_batch = true}};
    enum kl_rc rc = kl__cmd_post(&c->cmd);
    if (rc != KL_OK) {
        return kl_fail(
            &x->err, rc, "the server is %s", rc == KL_E_SHUTTING_DOWN ? "shutting down" : "overloaded; try again");
    }
    return KL_OK;
}

void kl_durable_write(struct kl_engine_loop *l, struct kl_durable_write *x, struct kl_arena *arena) {
    enum kl_rc rc = post_command(l, x, arena);
    if (rc != KL_OK) {
        x->rc = rc;
        x->done(x);
    }
}

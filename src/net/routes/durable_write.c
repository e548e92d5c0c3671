/* PUT, POST and DELETE of a durable stream. The request stays allocated from begin_write to respond_write, even if its
 * client disconnects.
 *
 *   headers ─> [agent call begins] ─> [under into/: describe the UPDATE] ─> write ─> [agent call ends] ─> response
 *
 * A stream whose path starts with into/ is stored in a column of a table row, its target row, when it is closed. A
 * write that would close such a stream first reads the stream's content. It then runs an UPDATE of the target row, or
 * an INSERT if the row is missing, and the stream is closed in the same commit.
 *
 * An agent's log records a call for creating, closing and deleting a stream, but not for an append. The stream itself
 * shows the append, and two more commits for every few words would triple its cost. */
#include "modules/users/users.h"
#include "net/core/page.h"
#include "net/core/routing.h"
#include "net/routes/durable.h"
#include "request/durable_row.h"
#include "request/groups/shared_write.h"
#include "request/user_statements.h"

#define PRODUCER_NUMBER_MAX ((UINT64_C(1) << 53) - 1) /* limit defined by the durable streams protocol */
#define CLOSE_ATTEMPTS 8 /* maximum attempts to close a stream into a row while other clients append to it */

struct kl_net__stream_write {
    struct kl_net__request *request;
    struct kl_durable_write write;
    struct kl_agent_call call; /* entry in the agent's call log; call.session is NULL if the write is not logged */
    struct kl_durable_row row;
    struct kl_description description;
    struct kl_sink sink;
    unsigned attempts;
};

/* ---- headers ---- */

static enum kl_rc read_text(
    struct kl_net__request *r, const char *lower_name, size_t max, struct kl_slice *ret, struct kl_err *err) {
    const struct kl_slice value = kl_net__header(r, lower_name);
    bool is_plain = value.len <= max;
    for (size_t i = 0; is_plain && i < value.len; i++) {
        is_plain = (value.ptr[i] >= ' ' && value.ptr[i] <= '~') || value.ptr[i] == '\t';
    }
    if (!is_plain) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "header \"%s\" must consist of at most %zu ASCII characters", lower_name, max);
    }
    *ret = kl_arena_dup(&r->arena, value);
    return ret->ptr ? KL_OK : kl_fail_memory(err);
}

/* Parses a header as a decimal number up to `max`. Leaves *ret unchanged if the header is absent. */
static enum kl_rc read_number(
    struct kl_net__request *r, const char *lower_name, uint64_t max, uint64_t *ret, struct kl_err *err) {
    const struct kl_slice text = kl_net__header(r, lower_name);
    bool is_plain = text.len > 0 && (text.len == 1 || text.ptr[0] != '0');
    for (size_t i = 0; is_plain && i < text.len; i++) {
        is_plain = text.ptr[i] >= '0' && text.ptr[i] <= '9';
    }
    if (!text.ptr || (is_plain && kl_parse_u64(text, ret) && *ret <= max)) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_INVALID_INPUT,
        "header \"%s\" must be an integer from 0 to %llu, without a sign or leading zeros", lower_name,
        (unsigned long long)max);
}

/* Parses the Stream-TTL or Stream-Expires-At header of a new stream into `x`. */
static enum kl_rc read_lifetime(struct kl_net__request *r, struct kl_durable_write *x, struct kl_err *err) {
    const struct kl_slice at = kl_net__header(r, "stream-expires-at");
    uint64_t ttl_s = UINT64_MAX;
    struct kl_val time;
    KL_TRY(read_number(r, "stream-ttl", KL_DURABLE_TTL_MAX, &ttl_s, err));
    x->ttl_s = ttl_s == UINT64_MAX ? -1 : (int64_t)ttl_s;
    if (!at.ptr) {
        return KL_OK;
    }
    if (x->ttl_s >= 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cannot specify both Stream-TTL and Stream-Expires-At");
    }
    if (at.len < 20 || at.ptr[4] != '-' || (at.ptr[10] | 32) != 't' ||
        kl_val_parse(KL_TYPE(DATETIME), at, &r->arena, &time, err) != KL_OK) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "header Stream-Expires-At must be a timestamp such as 2030-01-31T12:00:00Z");
    }
    x->expires_us = KL_MAX(time.i, 1);
    return KL_OK;
}

/* Parses the source, offset and sub-offset headers of a fork into `x`. */
static enum kl_rc read_fork(struct kl_net__request *r, struct kl_durable_write *x, struct kl_err *err) {
    const struct kl_slice source = kl_net__header(r, "stream-forked-from"),
                          base = kl_net__header(r, "stream-fork-offset");
    if (!source.ptr) {
        if (base.ptr || kl_net__header(r, "stream-fork-sub-offset").ptr) {
            return kl_fail(err, KL_E_INVALID_INPUT, "a fork offset requires the header Stream-Forked-From");
        }
        return KL_OK;
    }
    KL_TRY(kl_net__stream_path(r, source, &x->source, err));
    x->has_base = base.ptr != NULL;
    if (x->has_base && !kl_slice_eq_str(base, "-1") && !kl_durable_offset_parse(base, &x->base)) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "header Stream-Fork-Offset must be an offset returned by the source stream");
    }
    return read_number(r, "stream-fork-sub-offset", UINT32_MAX, &x->sub_offset, err);
}

/* Parses the sequence and producer headers of an append, and checks that it either has a body with a content type or
 * closes the stream. */
static enum kl_rc read_append(struct kl_net__request *r, struct kl_durable_write *x, struct kl_err *err) {
    struct kl_durable_producer *p = &x->producer;
    p->epoch = p->seq = UINT64_MAX;
    KL_TRY(read_number(r, "stream-id", UINT64_MAX, &x->id, err));
    KL_TRY(read_text(r, "stream-seq", KL_DURABLE_NAME_MAX, &x->seq, err));
    KL_TRY(read_text(r, "producer-id", KL_DURABLE_NAME_MAX, &p->id, err));
    KL_TRY(read_number(r, "producer-epoch", PRODUCER_NUMBER_MAX, &p->epoch, err));
    KL_TRY(read_number(r, "producer-seq", PRODUCER_NUMBER_MAX, &p->seq, err));
    int n_present = (p->id.len > 0) + (p->epoch != UINT64_MAX) + (p->seq != UINT64_MAX);
    if (n_present != 3 && (n_present > 0 || kl_net__header(r, "producer-id").ptr)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "headers Producer-Id, Producer-Epoch and Producer-Seq must be sent together and must not be empty");
    }
    if (x->body.len == 0 && !x->close) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "an append requires a body; to close the stream, send Stream-Closed: true");
    }
    if (x->body.len > 0 && !x->content_type[0]) {
        return kl_fail(err, KL_E_INVALID_INPUT, "an append requires the Content-Type of its stream");
    }
    return KL_OK;
}

enum kl_rc kl_net__stream_body(struct kl_net__request *r, struct kl_durable_write *x, struct kl_err *err) {
    uint64_t max_bytes = kl_durable_options(r->loop->net->options.engine)->max_append_bytes;
    KL_TRY(kl_net__body(r, r->loop->net->options.max_body_bytes, &x->body, err));
    if (x->body.len > max_bytes) {
        x->refusal = KL_DURABLE_TOO_LARGE;
        return kl_fail(err, KL_E_STREAM_REJECTED,
            "append exceeds the limit of %llu bytes (durable_streams.max_append_bytes)", (unsigned long long)max_bytes);
    }
    r->forward_body = x->body = kl_net__own_body(r, x->body);
    KL_TRY_ALLOC(x->body.ptr, err);
    return KL_OK;
}

/* Reads the body and the headers of a write into `x`, according to x->kind. */
static enum kl_rc read_request(struct kl_net__request *r, struct kl_durable_write *x, struct kl_err *err) {
    struct kl_slice type;
    KL_TRY(kl_net__stream_flag(r, "restart", &x->restart, err));
    if (x->restart && (x->kind != KL_DURABLE_CREATE || kl_net__header(r, "stream-forked-from").ptr != NULL)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"restart\" requires a PUT that does not create a fork");
    }
    if (x->kind == KL_DURABLE_DELETE) {
        return KL_OK;
    }
    KL_TRY(kl_net__stream_body(r, x, err));
    KL_TRY(read_text(r, "content-type", KL_DURABLE_TYPE_MAX, &type, err));
    x->content_type = type.ptr;
    x->close = kl_slice_ieq_str(kl_net__header(r, "stream-closed"), "true");
    if (x->kind == KL_DURABLE_APPEND) {
        return read_append(r, x, err);
    }
    KL_TRY(read_lifetime(r, x, err));
    return read_fork(r, x, err);
}

/* ---- the response ---- */

static void respond_rejected(struct kl_net__request *r, const struct kl_durable_write *x) {
    if (x->rc == KL_E_STREAM_REJECTED && x->refusal == KL_DURABLE_CLOSED) {
        kl_net__stream_position(r, &x->stream, x->stream.tail);
    } else if (x->rc == KL_E_STREAM_REJECTED && x->refusal == KL_DURABLE_STALE_EPOCH) {
        kl_net__add_number(r, "producer-epoch", x->producer_state.epoch);
    } else if (x->rc == KL_E_STREAM_REJECTED && x->refusal == KL_DURABLE_SEQ_GAP) {
        kl_net__add_number(r, "producer-expected-seq", x->producer_state.seq);
        kl_net__add_number(r, "producer-received-seq", x->producer.seq);
    }
    kl_net__stream_fail(r, x->rc, x->refusal, &x->err);
}

/* Releases the request and responds with the outcome of the write. Forwards the request instead if this node has lost
 * its leadership. */
static void respond_write(struct kl_net__stream_write *w) {
    struct kl_net__request *r = w->request;
    const struct kl_durable_write *x = &w->write;
    bool creates = x->kind == KL_DURABLE_CREATE, has_producer = x->producer.id.len > 0;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->rc == KL_E_NOT_LEADER && !r->forwarded && kl_engine_cluster(r->loop->net->options.engine)) {
        kl_net__forward(r);
        return;
    }
    if (x->rc != KL_OK) {
        respond_rejected(r, x);
        return;
    }
    kl_net__stream_security_headers(r, false);
    if (x->kind != KL_DURABLE_DELETE) {
        kl_net__stream_position(r, &x->stream, x->stream.tail);
    }
    if (has_producer) {
        kl_net__add_number(r, "producer-epoch", x->producer_state.epoch);
        kl_net__add_number(r, "producer-seq", x->producer_state.seq - 1);
    }
    if (creates && !x->repeated) {
        const struct kl_slice origin = kl_net__base_url(r);
        const char *url = kl_arena_printf(&r->arena, "%.*s%.*s", KL_FMT(origin), KL_FMT(r->path));
        kl_net__add_header(r, "location", kl_slice_str(url));
    }
    int status = 204;
    if (creates) {
        kl_net__add_number(r, "stream-id", x->stream.id);
        status = x->repeated ? 200 : 201;
    } else if (has_producer && !x->repeated && x->body.len > 0) {
        status = 200;
    }
    kl_net__log_request(r, status, "", "");
    kl_net__respond(r, status, creates ? x->stream.content_type : NULL);
}

/* Responds with the outcome of the write, even if the end of the agent's call could not be logged. */
static void on_call_ended(struct kl_agent_call *c) { respond_write(c->ctx); }

/* Records the outcome in the audit log or the agent's call log, if either applies, and responds. */
static void end_write(struct kl_net__stream_write *w, enum kl_rc rc) {
    static const enum kl_plan_kind audited_as[] = {[KL_DURABLE_CREATE] = KL_PLAN_INSERT,
        [KL_DURABLE_APPEND] = KL_PLAN_UPDATE,
        [KL_DURABLE_DELETE] = KL_PLAN_DELETE};
    struct kl_net__request *r = w->request;
    w->write.rc = rc;
    if (rc == KL_OK && kl_session_delegate(&r->session).len > 0 &&
        (w->write.kind != KL_DURABLE_APPEND || w->write.close)) {
        kl_engine_audit_act_as(r->loop->net->options.engine, &r->session, audited_as[w->write.kind], &r->arena);
    }
    if (!w->call.session) {
        respond_write(w);
        return;
    }
    if (rc == KL_OK) {
        w->call.error = KL_SLICE_NONE;
    } else {
        w->call.error = kl_slice_str(w->write.err.msg[0] ? w->write.err.msg : kl_rc_name(rc));
    }
    w->call.done = on_call_ended;
    kl_engine_call_end(w->request->loop->engine, &w->call);
}

/* ---- the target row of a stream under into/ ---- */

/* Resolves the target row. The stream updates or inserts it, so a restricted user needs an entry for each. */
static enum kl_rc find_row(struct kl_net__stream_write *w) {
    struct kl_net__request *r = w->request;
    enum kl_rc rc = kl_durable_row_find(kl_net__engine(r), &w->write, &r->arena, &w->row);
    if (rc != KL_OK && w->write.err.mark != KL_MARK_MEMORY &&
        kl_user_statements_restrict(kl_net__engine(r), &r->session)) {
        /* An invalid target fails like an unlisted one. */
        KL_TRY(kl_user_statements_check_text(
            kl_net__engine(r), &r->session, KL_S("INSERT INTO invalid_stream_target"), &w->write.err));
    }
    KL_TRY(rc);

    /* Both are checked even if the first fails, so that system.unlisted_statements shows every missing entry. */
    rc = kl_user_statements_check_text(kl_net__engine(r), &r->session, w->row.insert.sql, &w->write.err);
    KL_TRY(kl_user_statements_check_text(kl_net__engine(r), &r->session, w->row.update.sql, &w->write.err));
    return rc;
}

static void submit_write(struct kl_net__stream_write *w) {
    kl_durable_write(w->request->loop->engine, &w->write, &w->request->arena);
}

/* Prepares r->exec to run one statement as the caller and to discard its result. Returns &r->exec. */
static struct kl_exec *prepare_exec(
    struct kl_net__stream_write *w, const struct kl_exec_part *part, void (*done)(struct kl_exec *x)) {
    struct kl_net__request *r = w->request;
    struct kl_exec *x = &r->exec;
    kl_net__clear_exec(r);
    w->sink = kl_net__stream_sink(NULL);
    x->session = r->session;
    if (kl_session_delegate(&r->session).len > 0) {
        x->role = r->session.user;
        x->session.user = r->session.actor;
        x->session.role = r->session.actor_role;
    }
    x->parts = part;
    x->n_parts = 1;
    x->is_server_sql = true;
    x->forwarded = r->forwarded;
    x->charge = &r->charge;
    x->sink = &w->sink;
    x->arena = &r->arena;
    x->done = done;
    x->ctx = r;
    return x;
}

static void on_row_written(struct kl_exec *x);

static void on_row_sent(struct kl_task *t) {
    on_row_written(&KL_CONTAINER_OF(t, struct kl_net__request, turn.task)->exec);
}

/* Has Raft group 0 write the row. Runs in the query pool. */
static void send_row(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, turn.task);
    kl_durable_row_send(kl_net__engine(r), &kl_net__stream_of(r)->write->row, &r->exec);
    t->run = on_row_sent;
    kl_loop_post(r->loop->loop, t);
}

static void write_row(struct kl_net__stream_write *w, const struct kl_exec_part *statement) {
    struct kl_exec *x = prepare_exec(w, statement, on_row_written);
    x->transaction = true;
    x->commit_hook = &w->row.commit_hook;
    x->session.reason = KL_S("A stream was closed into the row");
    struct kl_net__request *r = w->request;
    if (w->row.is_split && !kl__owns_global_data(kl_net__engine(r))) {
        r->turn = (struct kl_fair_task){.task.run = send_row};
        kl_engine_pool_post_for(kl_net__engine(r), &r->turn, r->session.user);
    } else {
        kl_engine_exec(r->loop->engine, x);
    }
}

/* Handles the result of writing a closing stream's content to its table row. Falls back to INSERT if the row is
 * missing, and restarts the write after a concurrent change. */
static void on_row_written(struct kl_exec *x) {
    struct kl_net__stream_write *w = kl_net__stream_of(x->ctx)->write;
    bool inserted = x->parts != &w->row.update;
    if (w->row.needs_close && (x->rc == KL_OK || x->rc == KL_E_UNCHANGED)) {
        w->call.change = x->change;
        kl_durable_row_close(w->request->loop->engine, &w->row);
    } else if (x->rc == KL_OK) {
        kl_durable_row_committed(w->request->loop->net->options.engine, &w->row);
        w->call.change = x->change;
        end_write(w, KL_OK);
    } else if (x->rc == KL_E_UNCHANGED && w->row.is_missing && !inserted) {
        write_row(w, &w->row.insert);
    } else if (x->rc == KL_E_UNCHANGED || (inserted && x->rc == KL_E_CONSTRAINT && w->attempts == 1)) {
        submit_write(w); /* retry, because the stream has changed or another client may have inserted the row */
    } else if (x->parts == &w->row.insert && x->err.state == KL_STATE_UNIQUE_VIOLATION) {
        write_row(w, &w->row.upsert);
    } else {
        w->write.err = x->err;
        if (kl_rc_http_status(x->rc) < 500) {
            kl_err_prefix(&w->write.err, "could not write the target row, so the stream remains open");
        }
        end_write(w, x->rc);
    }
}

/* Writes the row, or restarts the write if another request has created the stream meanwhile. */
static void on_reserved(struct kl_durable_row *row) {
    struct kl_net__stream_write *w = KL_CONTAINER_OF(row, struct kl_net__stream_write, row);
    if (w->write.rc == KL_OK) {
        write_row(w, &row->update);
    } else if (w->write.rc == KL_E_UNCHANGED) {
        submit_write(w);
    } else {
        end_write(w, w->write.rc);
    }
}

/* Continues on the event loop after read_content. */
static void on_content(struct kl_task *t) {
    struct kl_net__stream_write *w = kl_net__stream_of(KL_CONTAINER_OF(t, struct kl_net__request, turn.task))->write;
    if (w->write.rc == KL_OK) {
        kl_durable_row_reserve(w->request->loop->engine, &w->row, on_reserved);
    } else {
        end_write(w, w->write.rc);
    }
}

/* Loads the content of a closing stream, to be stored in its table row. Runs in the query pool. */
static void read_content(struct kl_task *t) {
    struct kl_net__request *r = KL_CONTAINER_OF(t, struct kl_net__request, turn.task);
    struct kl_net__stream_write *w = kl_net__stream_of(r)->write;
    w->write.rc = kl_durable_row_load(r->loop->net->options.engine, &w->row, &r->arena);
    t->run = on_content;
    kl_loop_post(r->loop->loop, t);
}

/* Handles the result of a stream write. If closing the stream requires storing its content in a table row, starts to
 * load the content in the query pool. */
static void on_written(struct kl_durable_write *x) {
    struct kl_net__stream_write *w = KL_CONTAINER_OF(x, struct kl_net__stream_write, write);
    struct kl_net__request *r = w->request;
    bool needs_row = x->rc == KL_E_STREAM_REJECTED && x->refusal == KL_DURABLE_NEEDS_ROW;
    enum kl_rc rc = x->rc;
    if (needs_row && w->attempts++ < CLOSE_ATTEMPTS) {
        rc = find_row(w);
    } else if (needs_row) {
        rc = kl_fail(&x->err, KL_E_STREAM_REJECTED, "could not close the stream because of concurrent appends");
    }
    if (!needs_row || rc != KL_OK) {
        end_write(w, rc);
        return;
    }
    r->turn = (struct kl_fair_task){.task.run = read_content};
    kl_engine_pool_post_for(r->loop->net->options.engine, &r->turn, r->session.user);
}

static void on_shared_row(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err) {
    struct kl_net__stream_write *w = kl_net__stream_of(r)->write;
    w->write.shared_seq = rc == KL_OK ? kl_net__stream_of(r)->row_seq : 0;
    if (rc == KL_OK || rc == KL_E_STREAM_REJECTED) {
        submit_write(w);
        return;
    }
    w->write.err = *err;
    end_write(w, rc);
}

static void on_described(struct kl_exec *x) {
    struct kl_net__stream_write *w = kl_net__stream_of(x->ctx)->write;
    /* An agent's text must pass its budget and the policies before other users see it. */
    if (x->rc == KL_OK && x->session.agent == NULL && w->row.select.sql.len > 0) {
        kl_net__stream_find_row(w->request, 0, on_shared_row);
        return;
    }
    if (x->rc == KL_OK) {
        submit_write(w);
        return;
    }
    w->write.err = x->err;
    kl_err_prefix(&w->write.err, "cannot stream into this row");
    end_write(w, x->rc);
}

/* ---- starting a write ---- */

/* Checks the target row of a stream with an into/ path, and then submits the write. The target row is the table row
 * that receives the stream's content when the stream is closed.
 *
 * The row's UPDATE is bound when the stream is created, so that a missing permission is detected before the client has
 * streamed a long response. An agent's permission is also checked on each append, because the appended text would reach
 * the row if the agent's user closed the stream. For other appends, only the target column is looked up, so that the
 * writer thread can check the data against it. */
static void check_target(struct kl_net__stream_write *w) {
    struct kl_net__request *r = w->request;
    bool creates = w->write.kind == KL_DURABLE_CREATE;
    if (!(creates || w->write.body.len > 0) || !kl_durable_is_into(w->write.path)) {
        submit_write(w);
        return;
    }
    enum kl_rc rc = find_row(w);
    if (rc != KL_OK) {
        end_write(w, rc);
        return;
    }
    if (!creates && (!r->session.agent || w->write.close)) {
        submit_write(w);
        return;
    }
    w->row.update.n_params = 0;
    prepare_exec(w, &w->row.update, on_described)->describe = &w->description;
    kl_engine_exec(r->loop->engine, &r->exec);
}

static void on_call_begun(struct kl_agent_call *c) {
    struct kl_net__stream_write *w = c->ctx;
    if (c->rc == KL_OK) {
        check_target(w);
        return;
    }
    w->write.rc = c->rc;
    w->write.err = c->err;
    respond_write(w);
}

/* Keeps the request allocated and starts the write. If an agent creates, closes or deletes a stream, first records that
 * in the agent's call log. */
static void begin_write(struct kl_net__request *r) {
    static const char *const actions[] = {
        [KL_DURABLE_CREATE] = "create", [KL_DURABLE_APPEND] = "close", [KL_DURABLE_DELETE] = "delete"};
    struct kl_net__stream_write *w = kl_net__stream_of(r)->write;
    const struct kl_durable_write *x = &w->write;
    if (!kl_net__check_serving(r)) {
        return;
    }
    kl_net__request_hold(r);
    if (x->rc != KL_OK) {
        respond_write(w);
        return;
    }
    if (!r->session.agent || (x->kind == KL_DURABLE_APPEND && !x->close)) {
        check_target(w);
        return;
    }
    w->call = (struct kl_agent_call){.writes = true, .done = on_call_begun, .ctx = w};
    kl_net__stream_log(r, actions[x->kind], x->source, &w->call);
}

static void find_messages(struct kl_net__request *r) {
    struct kl_durable_write *x = &kl_net__stream_of(r)->write->write;
    x->rc = kl_durable_find_messages(x, &r->arena) ? KL_OK : kl_fail_memory(&x->err);
}

void kl_net__stream_write(struct kl_net__request *r) {
    const struct kl_slice method = r->head.method;
    struct kl_net__stream_write *w = kl_net__stream_of(r)->write = KL_ARENA_NEW(&r->arena, struct kl_net__stream_write);
    if (!w) {
        kl_net__respond_failure(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        return;
    }
    struct kl_durable_write *x = &w->write;
    w->request = r;
    if (kl_slice_eq_str(method, "POST")) {
        x->kind = KL_DURABLE_APPEND;
    } else if (kl_slice_eq_str(method, "PUT")) {
        x->kind = KL_DURABLE_CREATE;
    } else {
        x->kind = KL_DURABLE_DELETE;
    }
    x->session = &r->session;
    x->begun_ns = r->start_ns;
    x->path = kl_net__stream_of(r)->path;
    x->done = on_written;
    x->rc = read_request(r, x, &x->err);
    bool may_be_json = x->rc == KL_OK && x->body.len > 0 &&
                       (kl_durable_is_json(x->content_type) || (x->source && !x->content_type[0]));
    if (may_be_json && x->body.len > KL_NET__SHORT_BODY) {
        kl_net__in_pool(r, find_messages, begin_write);
        return;
    }
    if (may_be_json) {
        find_messages(r);
    }
    begin_write(r);
}

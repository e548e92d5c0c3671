/* In the following formats, numbers are varints, and "s" is a string with a length prefix.
 *
 *     request    session | with an agent: usage | kind | row or undo
 *     usage      start of the agent's hour | rows written
 *     row        s user, if not the caller | s path | stream id | appends | s final append | s content
 *     undo       s user | s token | since | lock timeout
 *     response   change id | rows that the agent wrote | timeout error, or OK (base/err_codec.h) | result
 *     result     is unchanged | is missing | needs close; or the rows of an undo */
#include "request/groups/shared_write.h"
#include "base/err_codec.h"
#include "request/settings.h"
#include "sql/settings/session_codec.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "txn/dml/allowance.h"
#include "txn/state.h"

#define UNDO_COLUMNS 4 /* all are strings */
#define RESULT_BYTES (KL_PEER_BODY_MAX / 2)

enum kind { ROW_UPDATE, ROW_INSERT, ROW_UPSERT, UNDO };

/* ---- in the user's group ---- */

/* Appends the session, and its agent's use of its budget. */
static void put_caller(const struct kl_session *s, struct kl_buf *out) {
    kl_session_encode(s, out);
    if (s->agent != NULL) {
        const struct kl_agent_usage usage = kl__allowance_usage(s->allowance);
        kl_buf_varint(out, (uint64_t)usage.since_us);
        kl_buf_varint(out, usage.writes);
    }
}

struct exchange {
    struct kl_buf request, response;
    struct kl_reader in;
    int64_t timeout_ms;
};

/* Sends and frees the request, and applies the common fields of the response to x. c->in then reads the others. */
static enum kl_rc send_request(struct kl_engine *e, struct exchange *c, struct kl_exec *x, struct kl_err *err) {
    const struct kl__group_request q = {
        .name = "shared-write/", .body = kl_buf_view(&c->request), .timeout_ms = c->timeout_ms};
    enum kl_rc rc = c->request.failed ? kl_fail(err, KL_E_TOO_LARGE, "the write is too large to be sent to group 0")
                                      : kl__request_from_group(e, &q, &c->response, err);
    kl_buf_deinit(&c->request);
    kl_reader_init(&c->in, rc == KL_OK ? kl_buf_view(&c->response) : KL_S(""));
    KL_TRY(rc);
    int64_t change = (int64_t)kl_read_varint(&c->in);
    x->change = change != 0 ? change : x->change;
    kl__allowance_add(x->session.allowance, kl_read_varint(&c->in));
    KL_TRY(kl_err_decode(&c->in, err));
    return kl__check_read(&c->in, err);
}

void kl_durable_row_send(struct kl_engine *e, struct kl_durable_row *row, struct kl_exec *x) {
    struct exchange c = {0};
    enum kind kind = x->parts == &row->update ? ROW_UPDATE : ROW_INSERT;
    put_caller(&x->session, &c.request);
    kl_buf_varint(&c.request, x->parts == &row->upsert ? ROW_UPSERT : kind);
    kl_buf_lstr(&c.request, x->role);
    kl_buf_lstr(&c.request, kl_slice_str(row->write->path));
    kl_buf_varint(&c.request, row->read.id);
    kl_buf_varint(&c.request, row->read.tail.appends);
    kl_buf_lstr(&c.request, row->write->body);
    kl_buf_lstr(&c.request, row->content);

    kl_err_clear(&x->err);
    x->rc = send_request(e, &c, x, &x->err);
    if (x->rc == KL_OK) {
        x->rc = kl_read_varint(&c.in) != 0 ? KL_E_UNCHANGED : KL_OK;
        row->is_missing = kl_read_varint(&c.in) != 0;
        row->needs_close = kl_read_varint(&c.in) != 0;
    }
    kl_buf_deinit(&c.response);
}

enum kl_rc kl__shared_undo_send(
    struct kl__run *r, const struct kl_plan_undo *plan, struct kl_sink *to, struct kl_err *err) {
    struct kl_engine *e = r->engine;
    struct exchange c = {.timeout_ms = e->replication.peer_pools->leader_ms + e->options.transaction_timeout_ms};
    put_caller(&r->request->session, &c.request);
    kl_buf_varint(&c.request, UNDO);
    kl_buf_lstr(&c.request, r->ctx.session->user);
    kl_buf_lstr(&c.request, plan->token);
    kl_buf_varint(&c.request, (uint64_t)plan->since_us);
    kl_buf_varint(&c.request, (uint64_t)kl__lock_timeout_ms(r));

    const struct kl_sink_col *cols = kl__fixed_columns(&r->stmts[r->current].bound).list;
    enum kl_rc rc = send_request(e, &c, r->request, err);
    while (rc == KL_OK && c.in.ptr != c.in.end) {
        struct kl_val row[UNDO_COLUMNS];
        for (size_t i = 0; i < KL_LEN(row); i++) {
            bool is_null = kl_read_varint(&c.in) != 0;
            row[i] = is_null ? kl_val_null(cols[i].type.id) : kl_val_str(cols[i].type.id, kl_read_lstr(&c.in));
        }
        rc = kl__check_read(&c.in, err);
        if (rc == KL_OK) {
            rc = to->row(to, row, err);
        }
    }
    kl_buf_deinit(&c.response);
    return rc;
}

/* ---- in group 0 ---- */

struct served {
    struct kl_engine *engine;
    kl__run_blocking *run;
    struct kl_reader in;
    struct kl_exec exec;
    struct kl_decoded_session caller;
    struct kl_allowance allowance;
    struct kl_arena arena;
    struct kl_buf result; /* the response after its common fields */
    struct kl_exec_commit_hook undo_hook;
    struct kl_plan_undo undo;
};

/* Reads what put_caller has written, and attaches an agent to its token's write counter. */
static void read_caller(struct served *v) {
    struct kl_session *s = &v->exec.session;
    kl_session_decode(&v->in, &v->caller);
    *s = v->caller.session;
    if (s->agent == NULL) {
        return;
    }

    struct kl_agent_usage usage = {.since_us = (int64_t)kl_read_varint(&v->in)};
    usage.writes = kl_read_varint(&v->in);
    kl__allowance_init(&v->allowance, v->engine->txn->meters, s->agent);
    kl__allowance_grant(&v->allowance, &usage);
    s->allowance = &v->allowance;
}

/* Runs one statement that writes a stream's content to its row. */
static enum kl_rc serve_row(struct served *v, uint64_t kind, struct kl_err *err) {
    struct kl_session owner = v->exec.session;
    v->exec.role = kl_read_lstr(&v->in);
    owner.user = v->exec.role.len > 0 ? v->exec.role : owner.user;
    struct kl_durable_write write = {.session = &owner};
    struct kl_durable_stream read = {0};
    struct kl_durable_row row;
    write.path = kl_arena_dup(&v->arena, kl_read_lstr(&v->in)).ptr;
    read.id = kl_read_varint(&v->in);
    read.tail.appends = kl_read_varint(&v->in);
    write.body = kl_read_lstr(&v->in);
    const struct kl_slice content = kl_arena_dup(&v->arena, kl_read_lstr(&v->in));
    v->in.failed |= kind > ROW_UPSERT || write.path == NULL || content.ptr == NULL;
    KL_TRY(kl__check_read(&v->in, err));
    if (kl_durable_row_find(v->engine, &write, &v->arena, &row) != KL_OK || !row.is_split ||
        kl__durable_row_set_content(&row, content, &v->arena) != KL_OK) {
        return kl_fail(err, KL_E_CONFLICT, "the stream's target table has changed; try again");
    }

    const struct kl_exec_part *statements[] = {&row.update, &row.insert, &row.upsert};
    row.read = read;
    v->exec.parts = statements[kind];
    v->exec.commit_hook = &row.commit_hook;
    enum kl_rc rc = v->run(v->engine, &v->exec, err);
    v->exec.parts = NULL;
    v->exec.commit_hook = NULL;
    if (rc == KL_OK && kl_fault_check("shared_write.respond", err) != KL_OK) {
        return kl_fail(err, KL_E_COMMIT_UNKNOWN, "the response was lost");
    }
    kl_buf_varint(&v->result, rc == KL_E_UNCHANGED);
    kl_buf_varint(&v->result, row.is_missing);
    kl_buf_varint(&v->result, row.needs_close);
    return rc == KL_E_UNCHANGED ? KL_OK : rc;
}

/* The hook only identifies the request for kl__shared_undo_of. */
static enum kl_rc apply_undo(
    struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err) {
    return KL_OK;
}

const struct kl_plan_undo *kl__shared_undo_of(const struct kl_exec *x) {
    bool is_undo = x->commit_hook != NULL && x->commit_hook->apply == apply_undo;
    return is_undo ? &KL_CONTAINER_OF(x->commit_hook, struct served, undo_hook)->undo : NULL;
}

/* Undoes a token's shared changes, and encodes the result rows. */
static enum kl_rc serve_undo(struct served *v, struct kl_err *err) {
    static const char sql[] = "UNDO ALL BY TOKEN '...'"; /* v->undo replaces its plan */
    static const struct kl_exec_part statement = {.sql = {sql, sizeof(sql) - 1}};
    const struct kl_slice user = kl_read_lstr(&v->in);
    v->undo.token = kl_read_lstr(&v->in);
    v->undo.since_us = (int64_t)kl_read_varint(&v->in);
    v->exec.lock_timeout_ms = (int64_t)kl_read_varint(&v->in);
    KL_TRY(kl__check_read(&v->in, err));

    struct kl__rows *rows = kl__rows_new(NULL);
    v->undo_hook.apply = apply_undo;
    v->exec.commit_hook = &v->undo_hook;
    v->exec.role = kl_slice_eq(user, v->exec.session.user) ? KL_SLICE_NONE : user;
    v->exec.parts = &statement;
    v->exec.sink = &rows->sink;
    enum kl_rc rc = v->run(v->engine, &v->exec, err);

    struct kl__rows_pos position = {0};
    for (const struct kl_val *row; rc == KL_OK && (row = kl__rows_next(rows, &position)) != NULL;) {
        KL_ASSERT(rows->n_cols == UNDO_COLUMNS);
        for (size_t i = 0; i < UNDO_COLUMNS; i++) {
            kl_buf_varint(&v->result, row[i].null);
            if (!row[i].null) {
                kl_buf_lstr(&v->result, kl_val_slice(&row[i]));
            }
        }
    }
    kl__rows_free(rows);
    return rc;
}

enum kl_rc kl__shared_write_serve(
    struct kl_engine *e, kl__run_blocking *run, struct kl_slice request, struct kl_buf *response, struct kl_err *err) {
    KL_TRY(kl__wait_until_current(e, true, err));
    struct served v = {.engine = e, .run = run, .exec.n_parts = 1};
    kl_reader_init(&v.in, request);
    kl_arena_init(&v.arena, 0);
    kl_buf_init(&v.result, RESULT_BYTES);
    read_caller(&v);
    uint64_t kind = kl_read_varint(&v.in);
    enum kl_rc rc = kind == UNDO ? serve_undo(&v, err) : serve_row(&v, kind, err);

    /* The statement's timeout is part of the response, because the sender would retry a request that failed with it. */
    bool has_timed_out = rc == KL_E_TIMEOUT;
    kl_buf_varint(response, (uint64_t)v.exec.change);
    kl_buf_varint(response, v.allowance.committed);
    kl_err_encode(err, has_timed_out ? rc : KL_OK, response);
    rc = has_timed_out ? KL_OK : rc;
    kl_buf_slice(response, kl_buf_view(&v.result));
    if (v.result.failed) {
        rc = kl_fail(err, KL_E_EXEC, "the shared changes were undone, but their list exceeds %zu bytes", RESULT_BYTES);
    }
    /* Releasing a reservation cannot fail. */
    (void)kl__allowance_reserve(v.exec.session.allowance, 0, NULL);
    kl__allowance_deinit(&v.allowance);
    kl_decoded_session_deinit(&v.caller);
    kl_buf_deinit(&v.result);
    kl_arena_deinit(&v.arena);
    return rc;
}

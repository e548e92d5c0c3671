/* Access to the row of a stream into a SHARED table. The stream is stored with its writer. Another user can read it if
 * a SELECT of its cell succeeded for the writer when the stream was created, and succeeds for the reader now. Both
 * must find the same row, or any user could gain access by inserting its key. Runs on the request's event loop. */
#include "net/routes/durable.h"
#include "request/durable_row.h"
#include "request/user_statements.h"

struct lookup {
    struct kl_durable_write target; /* only the session, the path and the error are used */
    struct kl_durable_row row;
    struct kl_exec select; /* separate from the request's, which holds the error of a reader's page */
    struct kl_sink sink;
    int64_t seq, existed_at;
    void (*then)(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err);
};

static enum kl_rc receive_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    KL_CONTAINER_OF(s, struct lookup, sink)->seq = vals[0].i;
    return KL_OK;
}

static void on_selected(struct kl_exec *x) {
    const struct lookup *l = KL_CONTAINER_OF(x, struct lookup, select);
    struct kl_net__request *r = x->ctx;
    bool is_replaced = l->existed_at != 0 && l->seq > l->existed_at &&
                       !kl_durable_row_existed_at(r->loop->net->options.engine, &l->row, l->existed_at, &r->arena);
    kl_net__stream_of(r)->row_seq = is_replaced ? 0 : l->seq;
    enum kl_rc rc = x->rc;
    if (rc == KL_E_PERMISSION_DENIED || (rc == KL_OK && kl_net__stream_of(r)->row_seq == 0)) {
        rc = kl_fail(&x->err, KL_E_STREAM_REJECTED, "the stream's target is not an existing row of a SHARED table");
    }
    l->then(r, rc, &x->err);
}

void kl_net__stream_find_row(struct kl_net__request *r, int64_t existed_at,
    void (*then)(struct kl_net__request *r, enum kl_rc rc, const struct kl_err *err)) {
    struct lookup *l = KL_ARENA_NEW(&r->arena, struct lookup);
    if (l == NULL) {
        then(r, kl_fail_memory(&r->exec.err), &r->exec.err);
        return;
    }
    l->target = (struct kl_durable_write){.session = &r->session, .path = kl_net__stream_of(r)->path};
    l->sink = kl_net__stream_sink(receive_row);
    l->existed_at = existed_at;
    l->then = then;
    l->select = (struct kl_exec){.session = r->session,
        .parts = &l->row.select,
        .n_parts = 1,
        .is_server_sql = true,
        .forwarded = r->forwarded,
        .charge = &r->charge,
        .sink = &l->sink,
        .arena = &r->arena,
        .done = on_selected,
        .ctx = r};

    enum kl_rc rc = kl_durable_row_find(r->loop->net->options.engine, &l->target, &r->arena, &l->row);
    if (rc != KL_OK && (l->target.err.mark == KL_MARK_MEMORY ||
                           !kl_user_statements_restrict(r->loop->net->options.engine, &r->session))) {
        then(r, rc, &l->target.err);
    } else if (rc != KL_OK || l->row.select.sql.len == 0) {
        on_selected(&l->select);
    } else {
        kl_engine_exec(r->loop->engine, &l->select);
    }
}

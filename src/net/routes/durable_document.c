/* The documents of DOCUMENT columns, at /v1/streams/_documents/<namespace>.<table>/<column>/<primary key>. Runs on the
 * request's event loop.
 *
 * Access is authorized by ordinary statements on the row, which run as the caller. A SELECT returns the document's id.
 * A write then runs an UPDATE of the column, whose commit also stores the data. If the UPDATE finds no row, the SELECT
 * is repeated: either a snapshot has changed the id, or a policy forbids the write. */
#include "modules/users/users.h"
#include "net/routes/durable.h"
#include "request/durable_row.h"
#include "request/user_statements.h"

#define ATTEMPTS_MAX 8
#define COLUMN_NAME_MAX 256

struct kl_net__document {
    struct kl_net__request *request;
    struct kl_durable_write write; /* a read uses only the session, the path and the error */
    struct kl_document_row row;
    struct kl_exec select; /* separate from request->exec, which holds the error of a reader's page */
    struct kl_sink sink;
    bool is_visible;
    void (*on_found)(struct kl_net__request *r, const struct kl_document *found);
    const char *text_column; /* the column that receives `text`, or NULL */
    struct kl_slice text;
    struct kl_document attempted; /* the version for which the last UPDATE ran */
    unsigned attempts;
    uint64_t epoch; /* the epoch that a write requires, or 0 */
};

enum kl_rc kl_net__document_epoch(const struct kl_net__request *r, uint64_t *ret, struct kl_err *err) {
    const struct kl_slice text = kl_query_get(r->query, "epoch");
    if (text.ptr != NULL && (!kl_parse_u64(text, ret) || *ret == 0)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"epoch\" must be a value of the header Document-Epoch");
    }
    return KL_OK;
}

/* ---- finding the row ---- */

static enum kl_rc receive_id(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_net__document *d = KL_CONTAINER_OF(s, struct kl_net__document, sink);
    (void)err;
    d->is_visible =
        vals->null || (vals->type == KL_T_DOCUMENT && kl_document_id(kl_val_slice(vals), &d->row.document.id));
    return KL_OK;
}

enum kl_rc kl_net__document_new(struct kl_net__request *r, struct kl_err *err) {
    if (kl_session_delegate(&r->session).len > 0) {
        if (!kl_role_is_admin(r->session.actor_role)) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "parameter \"user_id\" of a document requires the role dba or system");
        }
        kl_engine_audit_act_as(r->loop->net->options.engine, &r->session,
            kl_net__is_read_method(r) ? KL_PLAN_SELECT : KL_PLAN_UPDATE, &r->arena);
    }

    struct kl_net__document *d = kl_net__stream_of(r)->document = KL_ARENA_NEW(&r->arena, struct kl_net__document);
    KL_TRY_ALLOC(d != NULL, err);
    d->request = r;
    d->write.session = &r->session;
    d->write.path = kl_net__stream_of(r)->path;
    d->sink = kl_net__stream_sink(receive_id);
    return KL_OK;
}

/* Holds the request, and runs one statement as its caller. */
static void run_statement(struct kl_net__document *d, struct kl_exec *x, const struct kl_exec_part *statement) {
    struct kl_net__request *r = d->request;
    x->parts = statement;
    x->n_parts = 1;
    x->is_server_sql = true;
    x->forwarded = r->forwarded;
    x->charge = &r->charge;
    x->sink = &d->sink;
    x->arena = &r->arena;
    x->check_caller = kl_net__check_caller;
    x->ctx = r;
    kl_net__request_hold(r);
    kl_engine_exec(r->loop->engine, x);
}

/* Responds with an error, and discards any page that has been read. */
static void fail_request(struct kl_net__document *d, enum kl_rc rc, const struct kl_err *err) {
    kl_buf_clear(&d->request->out);
    kl_net__stream_fail(d->request, rc, d->write.refusal, err);
}

/* Responds to a failed lookup, or to one that has found no row if `rc` is KL_OK. A user who is restricted to allowed
 * statements cannot distinguish a missing row from an invalid or inaccessible table or column. */
static void fail_lookup(struct kl_net__document *d, enum kl_rc rc, struct kl_err *err) {
    const struct kl_net__request *r = d->request;
    bool describes_schema = rc == KL_E_STREAM_REJECTED || (rc == KL_E_PERMISSION_DENIED && r->session.agent == NULL);
    if (rc == KL_OK || (describes_schema && kl_user_statements_restrict(r->loop->net->options.engine, &r->session))) {
        d->write.refusal = KL_DURABLE_MISSING;
        rc = kl_fail(err, KL_E_STREAM_REJECTED, "the row of the document does not exist");
    }
    fail_request(d, rc, err);
}

/* Handles the result of the SELECT. A row that a policy hides is reported like a missing row. */
static void on_selected(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    struct kl_net__document *d = kl_net__stream_of(r)->document;
    if (!kl_net__request_release(r)) {
        return;
    }
    if (x->rc != KL_OK || !d->is_visible) {
        fail_lookup(d, x->rc, &x->err);
    } else {
        d->on_found(r, &d->row.document);
    }
}

void kl_net__document_find(
    struct kl_net__request *r, void (*then)(struct kl_net__request *r, const struct kl_document *found)) {
    struct kl_net__document *d = kl_net__stream_of(r)->document;
    if (!kl_net__check_serving(r)) {
        return;
    }
    enum kl_rc rc = kl_document_row_find(r->loop->net->options.engine, &d->write, &r->arena, &d->row);
    if (rc != KL_OK) {
        fail_lookup(d, rc, &d->write.err);
        return;
    }
    d->is_visible = false;
    d->on_found = then;
    d->select = (struct kl_exec){.session = r->session, .done = on_selected};
    run_statement(d, &d->select, &d->row.select);
}

/* ---- writing ---- */

static void update_row(struct kl_net__request *r, const struct kl_document *found);

/* Responds with the outcome of the UPDATE, or looks up the row again if the UPDATE did not find it. */
static void on_updated(struct kl_exec *x) {
    struct kl_net__request *r = x->ctx;
    struct kl_net__document *d = kl_net__stream_of(r)->document;
    struct kl_engine *e = r->loop->net->options.engine;
    if (x->rc == KL_OK) {
        kl_document_row_committed(e, &d->row);
    }
    if (!kl_net__request_release(r)) {
        return;
    }

    if (x->rc == KL_OK) {
        kl_net__stream_security_headers(r, false);
        kl_net__stream_position(r, &d->write.stream, d->write.stream.tail);
        kl_net__log_request(r, 204, "", "");
        kl_net__respond(r, 204, NULL);
    } else if (x->rc == KL_E_UNCHANGED && d->write.rc == KL_E_STREAM_REJECTED) {
        fail_request(d, KL_E_STREAM_REJECTED, &d->write.err);
    } else if (x->rc == KL_E_UNCHANGED) {
        kl_net__document_find(r, update_row);
    } else if (x->rc == KL_E_NOT_LEADER && !r->forwarded && kl_engine_cluster(e) != NULL) {
        kl_net__forward(r);
    } else if (x->rc == KL_E_QUOTA) {
        d->write.refusal = KL_DURABLE_QUOTA;
        fail_request(d, KL_E_STREAM_REJECTED, &x->err);
    } else {
        fail_request(d, x->rc, &x->err);
    }
}

/* Matches the write as an update of its columns by the row's key, without the server's test of the version. */
static enum kl_rc check_allowed(struct kl_net__request *r, const struct kl_net__document *d, struct kl_err *err) {
    kl_auto_buf sql = {0};
    kl_buf_printf(&sql, "UPDATE %s SET %s = $1", d->row.table, d->row.column);
    if (d->text_column != NULL) {
        kl_buf_puts(&sql, ", ");
        kl_name_to_sql(kl_slice_str(d->text_column), &sql);
        kl_buf_puts(&sql, " = $2");
    }
    kl_buf_printf(&sql, " WHERE %s = $%d", d->row.key, d->text_column != NULL ? 3 : 2);
    KL_TRY_ALLOC(!sql.failed, err);
    return kl_user_statements_check_text(r->loop->net->options.engine, &r->session, kl_buf_view(&sql), err);
}

/* Starts the UPDATE for the version that the SELECT has found, unless it has already failed for that version. */
static void update_row(struct kl_net__request *r, const struct kl_document *found) {
    struct kl_net__document *d = kl_net__stream_of(r)->document;
    struct kl_err *err = &d->write.err;
    enum kl_rc rc = KL_OK;
    if (found->table == d->attempted.table && found->id == d->attempted.id) {
        rc = kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied to update the row of the document");
    } else if (d->attempts++ == ATTEMPTS_MAX) {
        rc = kl_fail(err, KL_E_OVERLOADED, "could not write the document because of concurrent snapshots");
    } else if (!kl_document_row_prepare(&d->row, d->text_column, d->text, &r->arena)) {
        rc = kl_fail_memory(err);
    } else {
        rc = check_allowed(r, d, err);
    }
    if (rc != KL_OK) {
        fail_request(d, rc, err);
        return;
    }

    struct kl_exec *x = &r->exec;
    d->attempted = *found;
    d->row.epoch = d->epoch;
    kl_net__clear_exec(r);
    x->session = r->session;
    x->session.reason = d->write.has_base ? KL_S("A document was compacted") : KL_S("A document was written");
    x->transaction = x->has_uploads = true;
    x->commit_hook = &d->row.commit_hook;
    x->done = on_updated;
    run_statement(d, x, &d->row.update);
}

static bool is_text(struct kl_slice s) { return kl_utf8_valid(s) && (s.len == 0 || !memchr(s.ptr, '\0', s.len)); }

/* Reads the parameters text_column and text_bytes, and removes the text from the end of the body. */
static enum kl_rc read_text(struct kl_net__document *d, struct kl_err *err) {
    struct kl_net__request *r = d->request;
    const struct kl_slice column = kl_query_get(r->query, "text_column"), size = kl_query_get(r->query, "text_bytes");
    struct kl_slice *body = &d->write.body;
    char buffer[COLUMN_NAME_MAX];
    struct kl_buf name = kl_buf_on(buffer, sizeof(buffer));
    uint64_t bytes;
    if (column.ptr == NULL && size.ptr == NULL) {
        return KL_OK;
    }
    if (column.len == 0 || !kl_percent_decode(column, &name) || name.failed || !is_text(kl_buf_view(&name)) ||
        !kl_parse_u64(size, &bytes) || bytes > body->len || !is_text(kl_slice_from(*body, body->len - bytes))) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "text_column must name a column, and text_bytes must be the length of UTF-8 text at the end of the body");
    }
    d->text = kl_slice_from(*body, body->len - bytes);
    body->len -= bytes;
    d->text_column = kl_arena_dup(&r->arena, kl_buf_view(&name)).ptr;
    return d->text_column != NULL ? KL_OK : kl_fail_memory(err);
}

/* Reads and validates the body and the parameters of a write. */
static enum kl_rc read_request(struct kl_net__document *d, struct kl_err *err) {
    static const char *const unsupported[] = {
        "stream-closed", "stream-seq", "stream-ttl", "stream-expires-at", "stream-forked-from", "producer-id"};
    struct kl_net__request *r = d->request;
    struct kl_durable_write *x = &d->write;
    const struct kl_slice snapshot = kl_query_get(r->query, "snapshot");
    bool appends = kl_slice_eq_str(r->head.method, "POST");
    if (kl_slice_eq_str(r->head.method, "DELETE")) {
        return kl_fail(err, KL_E_INVALID_INPUT, "a document is deleted with its row, or by setting its column to NULL");
    }
    for (size_t i = 0; i < KL_LEN(unsupported); i++) {
        if (kl_net__header(r, unsupported[i]).ptr != NULL) {
            return kl_fail(err, KL_E_INVALID_INPUT, "header \"%s\" is not supported for a document", unsupported[i]);
        }
    }
    KL_TRY(kl_net__stream_body(r, x, err));
    KL_TRY(read_text(d, err));
    KL_TRY(kl_net__document_epoch(r, &d->epoch, err));

    x->has_base = snapshot.ptr != NULL;
    if (x->has_base && (appends || !kl_durable_offset_parse(snapshot, &x->base))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "parameter \"snapshot\" requires PUT and an offset of the document");
    }
    if ((x->body.len > 0) != (appends || x->has_base)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "an update or a snapshot requires a body, and any other PUT has none");
    }
    return KL_OK;
}

void kl_net__document_write(struct kl_net__request *r) {
    struct kl_net__document *d = kl_net__stream_of(r)->document;
    enum kl_rc rc = read_request(d, &d->write.err);
    if (rc != KL_OK) {
        fail_request(d, rc, &d->write.err);
        return;
    }
    kl_net__document_find(r, update_row);
}

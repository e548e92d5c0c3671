/* The result sink of an SQL request. Results are written as JSON into the response buffer as they arrive, by whichever
 * thread produces them. Only one thread writes at a time, and the request is held meanwhile. The format is sql_response
 * of api/messages.def. */
#include "base/steps_scope.h"
#include "net/routes/routes.h"
#include "sql/exec/notices.h"

static struct kl_net__results *results_of(struct kl_sink *s) {
    return KL_CONTAINER_OF(s, struct kl_net__results, sink);
}

static void begin_result(struct kl_net__results *w) {
    w->current_result_at = w->request->out.len;
    if (w->request->out.len > w->results_at) {
        kl_buf_putc(&w->request->out, ',');
    }
}

/* Charges written bytes to the thread's CPU budget. If that is exhausted, removes the current result from the response,
 * so that the query pool can write it again. */
static enum kl_rc charge_output(struct kl_net__results *w, size_t bytes, struct kl_err *err) {
    enum kl_rc rc = kl_steps_spend(bytes, err);
    if (rc != KL_OK) {
        w->request->out.len = w->current_result_at;
        /* An interrupted encoder sets this flag, and sink_begin has checked the earlier results. */
        w->request->out.failed = false;
    }
    return rc;
}

static enum kl_rc check_result_size(const struct kl_net__request *r, struct kl_err *err) {
    if (r->out.failed) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "the result exceeds the limit of %zu bytes (limits.max_result_bytes); request fewer rows",
            r->loop->net->options.max_result_bytes);
    }
    return KL_OK;
}

/* Returns the index of the column in which SUBSCRIBE TO describes its subscription, or -1 if there is none. Clients
 * read that column as a JSON object. */
static int subscription_column(const struct kl_sink_col *cols, size_t n) {
    if (n < 3 || !kl_slice_eq(cols[0].name, KL_S("status"))) {
        return -1;
    }
    for (size_t i = 1; i < n; i++) {
        if (cols[i].type.id == KL_T_JSON && kl_slice_eq(cols[i].name, KL_S("subscription"))) {
            return (int)i;
        }
    }
    return -1;
}

/* Starts a result with rows by writing the description of its columns. */
static enum kl_rc sink_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_net__results *w = results_of(s);
    struct kl_net__request *r = w->request;
    begin_result(w);
    w->n_cols = n;
    w->n_rows = 0;
    kl_msg_put_rows_result(&r->out, NULL);
    if (kl_loop_is_current(r->loop->loop)) {
        kl_schema_cache_write(r->loop->schemas, &r->out, cols, n);
    } else {
        kl_msg_put_columns(&r->out, cols, n);
    }
    kl_msg_put_rows_result_after_schema(&r->out, NULL);
    w->json_col = subscription_column(cols, n);
    return check_result_size(r, err);
}

static void put_cell(struct kl_net__results *w, const struct kl_val *vals, size_t i) {
    if ((int)i == w->json_col && !vals[i].null && vals[0].type == KL_T_TEXT && !vals[0].null &&
        kl_slice_eq(kl_val_slice(&vals[0]), KL_S("subscription_required"))) {
        kl_buf_slice(&w->request->out, kl_val_slice(&vals[i]));
    } else {
        kl_val_to_json(&vals[i], &w->request->out);
    }
}

/* Appends a row to the response as a JSON array. Fails if the request was canceled or the result is too large. */
static enum kl_rc sink_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_net__results *w = results_of(s);
    struct kl_net__request *r = w->request;
    if (atomic_load_explicit(&r->exec.cancelled, memory_order_relaxed)) {
        return kl_fail(err, KL_E_CANCELLED, "the client has disconnected");
    }
    kl_buf_puts(&r->out, w->n_rows++ ? ",[" : "[");
    atomic_store_explicit(&r->exec.rows_so_far, w->n_rows, memory_order_relaxed);
    for (size_t i = 0; i < w->n_cols; i++) {
        if (i) {
            kl_buf_putc(&r->out, ',');
        }
        size_t at = r->out.len;
        put_cell(w, vals, i);
        KL_TRY(charge_output(w, r->out.len - at, err));
    }
    kl_buf_putc(&r->out, ']');
    return check_result_size(r, err);
}

static struct kl_slice user_of(const struct kl_exec *x) { return x->as_user.ptr ? x->as_user : x->session.user; }

static void sink_end(struct kl_sink *s, uint64_t row_count) {
    struct kl_net__request *r = results_of(s)->request;
    r->exec.rows = row_count;

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf raised = {0};
    kl_notices_join(r->exec.notices, r->exec.statement, &raised);
    struct kl_slice notice = raised.len > 0 ? kl_buf_view(&raised) : r->exec.notice;
    kl_msg_put_rows_result_after_rows(&r->out,
        &(struct kl_msg_rows_result){.row_count = (int64_t)row_count, .as_user = user_of(&r->exec), .notice = notice});
    r->exec.result = (struct kl_result_fields){0};
}

/* Writes strings to `out` as a JSON array, and returns it. Returns an empty slice if there are none. */
static struct kl_slice string_array(const char *const *strings, size_t n, struct kl_buf *out) {
    if (n == 0) {
        return KL_SLICE_NONE;
    }
    for (size_t i = 0; i < n; i++) {
        kl_buf_putc(out, i == 0 ? '[' : ',');
        kl_json_str(out, kl_slice_str(strings[i]));
    }
    kl_buf_putc(out, ']');
    return kl_buf_view(out);
}

/* Writes the result of a statement that returns no rows, and resets its fields for the next statement. */
static void sink_message(struct kl_sink *s, uint64_t row_count, struct kl_slice message) {
    struct kl_net__request *r = results_of(s)->request;
    r->exec.rows = row_count;
    begin_result(results_of(s));

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf raised = {0}, extended = {0};
    kl_notices_join(r->exec.notices, r->exec.statement, &raised);
    if (raised.len > 0) {
        kl_buf_printf(&extended, "%.*s. Notice: %.*s", KL_FMT(message), KL_FMT(kl_buf_view(&raised)));
        message = kl_buf_view(&extended);
    }

    struct kl_result_fields *fields = &r->exec.result;
    struct kl_buf job_ids = {0}, warnings = {0};
    const struct kl_msg_message_result result = {.row_count = (int64_t)row_count,
        .message = message,
        .as_user = user_of(&r->exec),
        .has_notice = fields->has_notice || raised.len > 0,
        .job_ids = string_array(fields->job_ids, fields->n_job_ids, &job_ids),
        .warnings = string_array(fields->warnings, fields->n_warnings, &warnings),
        .namespace_id = fields->ns};
    kl_msg_put_message_result(&r->out, &result);
    r->out.failed |= job_ids.failed || warnings.failed;
    kl_buf_deinit(&job_ids);
    kl_buf_deinit(&warnings);
    *fields = (struct kl_result_fields){0};
}

struct kl_sink *kl_net__results_init(struct kl_net__results *w, struct kl_net__request *r) {
    kl_buf_clear(&r->out);
    kl_msg_put_sql_response(&r->out, NULL);
    *w = (struct kl_net__results){
        .sink = {.begin = sink_begin, .row = sink_row, .end = sink_end, .message = sink_message},
        .request = r,
        .json_col = -1,
        .results_at = r->out.len};
    return &w->sink;
}

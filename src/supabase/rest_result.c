/* Encodes the rows of a translated request as JSON, and chooses the status and the Content-Range. Values have the form
 * of to_json() in UTC. The sink runs on whichever thread produces the rows. */
#include "base/steps_scope.h"
#include "supabase/rest_query.h"

static struct kl_rest_translation *owner(struct kl_sink *s) {
    return KL_CONTAINER_OF(s, struct kl_rest_translation, sink);
}

/* Returns how many of the last statement's first n rows are in the response. */
static int64_t rows_in_page(const struct kl_rest_translation *t, int64_t n) {
    return t->is_unpaged ? KL_MIN(KL_MAX(n - t->offset, (int64_t)0), t->limit) : n;
}

/* Returns the number of columns for the body. An object without members has a placeholder. */
static size_t count_values(const struct kl_rest_translation *t) { return KL_MAX(t->n_keys, (size_t)1); }

enum kl_rc kl_rest__check_size(const struct kl_buf *out, struct kl_err *err) {
    if (out->failed) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the result exceeds the limit of %zu bytes (limits.max_result_bytes)", out->limit);
    }
    return KL_OK;
}

/* A result begins again if its query moves from the event loop to the query pool. */
static enum kl_rc sink_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_rest_translation *t = owner(s);
    if (n != (t->awaits_count ? 1 : count_values(t) + t->reports_insertion)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "the result type of this function is not supported");
    }
    t->n_received = 0;
    kl_buf_clear(t->out);
    return KL_OK;
}

static enum kl_rc put_value(const struct kl_val *v, struct kl_buf *out, struct kl_err *err) {
    size_t at = out->len;
    kl_val_put_json(KL_TIME_DEFAULTS, v, out);
    return kl_steps_spend(out->len - at, err);
}

/* Records the count, or appends a row if it belongs to the page. */
static enum kl_rc sink_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_rest_translation *t = owner(s);
    if (t->awaits_count) {
        t->total = t->n_received = vals[0].i; /* HEAD has no second statement */
        return KL_OK;
    }

    t->has_inserted |= t->reports_insertion && vals[count_values(t)].b;
    int64_t n_before = rows_in_page(t, t->n_received++);
    if (rows_in_page(t, t->n_received) == n_before || (n_before > 0 && !t->is_array)) {
        return KL_OK;
    }
    if (t->is_array) {
        kl_buf_putc(t->out, n_before > 0 ? ',' : '[');
    }
    if (t->keys == NULL) {
        KL_TRY(put_value(&vals[0], t->out, err));
        return kl_rest__check_size(t->out, err);
    }

    kl_buf_putc(t->out, '{');
    for (size_t i = 0; i < t->n_keys; i++) {
        if (i > 0) {
            kl_buf_putc(t->out, ',');
        }
        KL_TRY(kl_steps_spend(t->keys[i].len, err));
        kl_json_str(t->out, t->keys[i]);
        kl_buf_putc(t->out, ':');
        KL_TRY(put_value(&vals[i], t->out, err));
    }
    kl_buf_putc(t->out, '}');
    return kl_rest__check_size(t->out, err);
}

static void sink_end(struct kl_sink *s, uint64_t row_count) { owner(s)->awaits_count = false; }

static void sink_message(struct kl_sink *s, uint64_t row_count, struct kl_slice message) {
    owner(s)->n_received = (int64_t)row_count;
}

const struct kl_sink kl_rest__sink = {sink_begin, sink_row, sink_end, sink_message};

enum kl_rc kl_rest_check_row_count(const struct kl_rest_translation *t, uint64_t n_rows, struct kl_err *err) {
    int64_t n = rows_in_page(t, (int64_t)n_rows);
    if (!t->must_be_single || n == 1) {
        return KL_OK;
    }
    enum kl_rc rc =
        kl_rest_fail(err, KL_REST_NOT_SINGLE, "a single object was requested, but the result is not one row");
    kl_err_set_detail(err, "The result contains %lld rows", (long long)n); /* clients parse this text */
    return rc;
}

/* Writes a value such as 0-9/25. Either side is a star if it is empty or unknown. */
static void format_range(const struct kl_rest_translation *t, int64_t n, int64_t total, struct kl_rest_response *ret) {
    struct kl_buf range = kl_buf_on(ret->content_range, sizeof(ret->content_range));
    if (n > 0 && (!t->is_write || t->method == KL_REST_PATCH)) {
        kl_buf_i64(&range, t->offset);
        kl_buf_putc(&range, '-');
        kl_buf_i64(&range, t->offset + n - 1);
    } else {
        kl_buf_putc(&range, '*');
    }
    kl_buf_puts(&range, t->wants_count ? "/" : "/*");
    if (t->wants_count) {
        kl_buf_i64(&range, total);
    }
    ret->content_range[range.len] = '\0';
}

enum kl_rc kl_rest_finish(struct kl_rest_translation *t, struct kl_rest_response *ret, struct kl_err *err) {
    int64_t n = rows_in_page(t, t->n_received), total = t->is_unpaged ? t->n_received : t->total;
    KL_TRY(kl_rest_check_row_count(t, (uint64_t)t->n_received, err));
    if (t->wants_count && t->is_read_only && t->offset > total) {
        return kl_rest_fail(
            err, KL_REST_RANGE, "the offset %lld exceeds the %lld rows", (long long)t->offset, (long long)total);
    }

    if (t->is_array) {
        kl_buf_puts(t->out, t->out->len > 0 ? "]" : "[]");
    } else if (n == 0) {
        kl_buf_puts(t->out, "null");
    }
    KL_TRY(kl_rest__check_size(t->out, err));

    *ret = (struct kl_rest_response){.status = 204};
    if (t->has_body) {
        ret->status = t->wants_count && n < total ? 206 : 200;
        ret->content_type =
            t->must_be_single ? "application/vnd.pgrst.object+json; charset=utf-8" : "application/json; charset=utf-8";
    }
    if (t->is_write && t->method == KL_REST_POST) {
        ret->status = t->reports_insertion && !t->has_inserted ? 200 : 201;
    }
    format_range(t, n, total, ret);
    return KL_OK;
}

/* A sink that enforces the configured row limits of a SELECT. See row_limit.h. */
#include "request/row_limit.h"
#include "sql/settings/settings.h"

static enum kl_rc limited_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl__row_limit *l = KL_CONTAINER_OF(s, struct kl__row_limit, sink);
    return l->to->begin(l->to, cols, n, err);
}

static enum kl_rc limited_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl__row_limit *l = KL_CONTAINER_OF(s, struct kl__row_limit, sink);
    if (l->left == 0 && l->must_be_complete) {
        kl_fail(err, KL_E_TOO_LARGE, "result exceeds limits.max_query_limit of %llu rows", (unsigned long long)l->seen);
        kl_err_hint(err, "Copy the rows in parts, or use kalam export with the name of a table.");
        return KL_E_TOO_LARGE;
    }
    if (l->left == 0) {
        return KL_E_END;
    }
    l->left--;
    l->seen++;
    return l->to->row(l->to, vals, err);
}

static void limited_end(struct kl_sink *s, uint64_t rows) {
    struct kl__row_limit *l = KL_CONTAINER_OF(s, struct kl__row_limit, sink);
    l->to->end(l->to, l->seen);
}

uint64_t kl__configured_row_limit(const struct kl_engine *e, bool has_limit) {
    const struct kl_engine_options *o = &e->options;
    uint64_t most = o->max_query_limit > 0 ? o->max_query_limit : UINT64_MAX;
    return !has_limit && o->default_query_limit > 0 ? KL_MIN(most, o->default_query_limit) : most;
}

struct kl_sink *kl__limit_rows(struct kl__run *r, struct kl_sink *to, bool has_limit, struct kl__row_limit *l) {
    const struct kl_session *session = &r->request->session;
    uint64_t most = kl__configured_row_limit(r->engine, has_limit || r->mark == KL__MARK_COMPLETE);

    /* The limit does not apply to a query inside a write, nor to pg_dump, whose settings any role can imitate. */
    if (most == UINT64_MAX || to != r->request->sink ||
        (kl_role_is_admin(session->role) && kl_session_is_dump(session))) {
        return to;
    }
    *l = (struct kl__row_limit){.sink = {limited_begin, limited_row, limited_end, NULL},
        .to = to,
        .left = most,
        .must_be_complete = r->mark == KL__MARK_COMPLETE};
    return &l->sink;
}

enum kl_rc kl__limit_reached(struct kl_sink *sink, const struct kl_sink *to, enum kl_rc rc) {
    if (rc == KL_E_END && sink != to) {
        sink->end(sink, 0);
        return KL_OK;
    }
    return rc;
}

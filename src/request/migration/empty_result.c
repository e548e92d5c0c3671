#include "request/migration/empty_result.h"

#include "storage/scan/scan.h"

/* Returns the table that the notice would name, or NULL. Key lookups are exempt, because they must stay fast. */
static struct kl_table *noticed_table(const struct kl__stmt *s) {
    struct kl_table *t;
    if (!kl_role_is_admin(s->session.role) || s->all_users || s->bound.plan->access.pk != NULL) {
        return NULL;
    }
    for (size_t i = 0; (t = kl_plan_next_table(s->bound.plan, &i)) != NULL;) {
        if (t->type == KL_TABLE_USER && kl_table_has_owners(t)) {
            return t;
        }
    }
    return NULL;
}

static enum kl_rc forward_begin(struct kl_sink *s, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    struct kl_sink *to = KL_CONTAINER_OF(s, struct kl__empty_watch, sink)->to;
    return to->begin(to, cols, n, err);
}

static enum kl_rc forward_row(struct kl_sink *s, const struct kl_val *vals, struct kl_err *err) {
    struct kl_sink *to = KL_CONTAINER_OF(s, struct kl__empty_watch, sink)->to;
    return to->row(to, vals, err);
}

static void end_unless_empty(struct kl_sink *s, uint64_t row_count) {
    struct kl__empty_watch *watch = KL_CONTAINER_OF(s, struct kl__empty_watch, sink);
    watch->is_held = row_count == 0;
    if (!watch->is_held) {
        watch->to->end(watch->to, row_count);
    }
}

void kl__empty_watch_start(struct kl__run *r, struct kl__empty_watch *watch) {
    *watch =
        (struct kl__empty_watch){.sink = {forward_begin, forward_row, end_unless_empty, NULL}, .to = r->request->sink};
    if (noticed_table(&r->stmts[r->current]) != NULL) {
        r->request->sink = &watch->sink;
    }
}

struct kl_sink *kl__empty_watch_target(struct kl_sink *s) {
    return s->begin == forward_begin ? KL_CONTAINER_OF(s, struct kl__empty_watch, sink)->to : s;
}

bool kl__empty_watch_stop(struct kl__run *r, const struct kl__empty_watch *watch) {
    r->request->sink = watch->to;
    return watch->is_held;
}

void kl__empty_result_end(struct kl__run *r) {
    const struct kl__stmt *s = &r->stmts[r->current];
    struct kl_table *t = noticed_table(s);
    char text[320];
    struct kl_buf notice = kl_buf_on(text, sizeof(text));
    if (kl__table_probe_other_users(r->engine, t, s->session.user)) {
        kl_buf_printf(&notice,
            "%s is a USER table, so the query did not read the rows of other users. Use EXECUTE AS ALL USERS (...) to "
            "include them.",
            t->qualified.ptr);
        r->request->notice = kl_buf_view(&notice);
    }
    r->request->sink->end(r->request->sink, 0);
    r->request->notice = KL_SLICE_NONE;
    kl__run_resume(r);
}

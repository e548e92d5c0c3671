/* Reports the duration of each statement of a request to system/statements.h. Runs on the event loop, or on the thread
 * that runs a transaction. */
#include "request/run.h"
#include "system/statements.h"

void kl__run_record_statement(struct kl__run *r, struct kl__stmt *s, enum kl_rc rc) {
    const struct kl_session *session = s->session.user.len > 0 ? &s->session : &r->request->session;
    struct kl_execution x = {.session = session,
        .sql = s->text.text,
        .took_ns = KL_MAX(kl_clock_mono_ns() - r->started_ns, (int64_t)1),
        .earlier_ns = s->step_index > 0 ? KL_MAX(s->recorded_ns, s[-1].recorded_ns) : s->recorded_ns,
        .rows = r->request->rows,
        .rc = rc,
        .fell_back = r->fallback_cost != 0 && r->fallback_cost != KL__IMMEDIATE_FALLBACK};
    kl_statements_log_if_slow(r->engine, &x);
    if (r->do_block != NULL) { /* the time belongs to the block or call */
        return;
    }

    if (s->is_bound && s->step == NULL && s->bound.explain == KL_EXPLAIN_NONE && s->bound.as_of_us == 0 &&
        !s->all_users && s->bound.cache_key.len > 0) {
        x.sql = s->inner;
        x.fingerprint = s->bound.cache_key;
    }
    kl_statements_add(r->engine, &x);
    s->recorded_ns = x.earlier_ns + x.took_ns;
}

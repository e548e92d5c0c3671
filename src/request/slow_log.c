/* The slow statement log. Each statement that takes at least logging.slow_statement_ms produces one warning, whether or
 * not it succeeded. The warning shows the duration, user, row count, request ID and statement text. Literals are
 * redacted, because they may be user data or secrets that readers of the log must not see. Runs on the event loop, or
 * on the thread that runs a transaction. */
#include "request/run.h"

#define TARGET "slow"
#define TEXT_BYTES 1000

void kl__slow_check(struct kl__run *r, const struct kl__stmt *s, enum kl_rc rc) {
    int64_t limit_ms = r->engine->options.slow_statement_ms;
    if (limit_ms <= 0) {
        return;
    }
    int64_t took_ms = (kl_clock_mono_ns() - r->started_ns) / 1000000;
    if (took_ms >= limit_ms) {
        r->engine->stats.slow++;
        /* The statement text comes from a client, but it cannot forge additional log lines, because kl_log escapes line
         * breaks. */
        const struct kl_session *session = s->session.user.len > 0 ? &s->session : &r->request->session;
        bool fell_back = r->fallback_cost != 0 && r->fallback_cost != KL__IMMEDIATE_FALLBACK;
        struct kl_buf text = {0};
        kl_sql_redact(s->text.text, TEXT_BYTES, &text);
        kl_log_warn(TARGET, "statement took %lld ms: user %.*s, rows %llu, request %.*s, %s%s: %.*s",
            (long long)took_ms, KL_FMT(session->user), (unsigned long long)(rc == KL_OK ? r->request->rows : 0),
            KL_FMT(session->request_id), rc == KL_OK ? "ok" : kl_rc_name(rc), fell_back ? ", fell back to DuckDB" : "",
            KL_FMT(kl_buf_view(&text)));
        kl_buf_deinit(&text);
    }
}

/* Manages a session's stack of pending steps (continuations), its suspension and resumption, and its current error. */
#include "pgwire/internal.h"

#include <stdio.h>

void kl_pgwire__push_step(struct kl_pgwire *s, kl_pgwire__step *step) {
    KL_ASSERT(s->n_steps < KL_LEN(s->steps));
    s->steps[s->n_steps++] = step;
}

void kl_pgwire__wait(struct kl_pgwire *s) {
    KL_ASSERT(!s->is_waiting);
    s->is_waiting = true;
}

void kl_pgwire__resume(struct kl_pgwire *s) {
    KL_ASSERT(s->is_waiting);
    s->is_waiting = false;
    kl_pgwire_wake(s);
}

void kl_pgwire_wake(struct kl_pgwire *s) {
    if (!s->is_running) {
        s->options.ops->wake(s->options.ctx);
    }
}

bool kl_pgwire_is_interrupted(const struct kl_pgwire *s) { return s->is_paused && s->request.request.cancelled; }

bool kl_pgwire_is_waiting(const struct kl_pgwire *s) { return s->is_waiting; }

kl_failure kl_pgwire__fail(struct kl_pgwire *s, const char *sqlstate, const char *fmt, ...) {
    char text[sizeof kl_pgwire__err(s)->msg * 2];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof text, fmt, ap);
    va_end(ap);
    s->sqlstate = sqlstate;
    return s->rc = kl_fail(kl_pgwire__err(s), KL_E_EXEC, "%s", text);
}

enum kl_rc kl_pgwire__columns_changed(struct kl_err *err) {
    kl_fail(err, KL_E_UNSUPPORTED, "cached plan must not change result type");
    kl_err_set_mark(err, KL_MARK_COLUMNS_CHANGED);
    return KL_E_UNSUPPORTED;
}

kl_failure kl_pgwire__no_memory(struct kl_pgwire *s) {
    s->sqlstate = NULL;
    s->rc = kl_charge_prefer_error(&s->charge, kl_fail_memory(kl_pgwire__err(s)), kl_pgwire__err(s));
    s->charge.refused = 0;
    return s->rc;
}

/* Implements settings.h. */
#include "request/settings.h"

#include "request/run.h"
#include "sql/settings/marks.h"
#include "sql/settings/settings.h"

static struct kl_settings *settings_of(const struct kl__run *r) {
    const struct kl_connection *c = r->request->session.connection;
    return c != NULL && c->settings != NULL ? c->settings : r->calls.settings;
}

size_t kl__settings_mark(struct kl__run *r) { return settings_of(r) != NULL ? kl_settings_mark(settings_of(r)) : 0; }

void kl__settings_roll_back(struct kl__run *r, size_t mark) {
    if (settings_of(r) != NULL) {
        kl_settings_roll_back(settings_of(r), mark);
    }
}

void kl__settings_release(struct kl__run *r, size_t mark) {
    if (mark > 0) {
        kl_settings_release(settings_of(r), mark);
    }
}

void kl__settings_begin_attempt(struct kl__run *r) {
    if (r->has_settings_mark) {
        kl__settings_roll_back(r, r->settings_mark);
    } else {
        r->settings_mark = kl__settings_mark(r);
        r->has_settings_mark = true;
    }
}

void kl__settings_end_statement(struct kl__run *r) {
    kl__settings_release(r, r->has_settings_mark ? r->settings_mark : 0);
    r->has_settings_mark = false;
    if (r->calls.settings == NULL || r->open != NULL || r->do_block != NULL) {
        return;
    }
    const struct kl__stmt *s = r->current < r->n_stmts ? &r->stmts[r->current] : NULL;
    if (s != NULL && s->is_bound && s->bound.plan->kind == KL_PLAN_ROLLBACK) {
        kl_settings_roll_back(r->calls.settings, 0);
    }
    kl_settings_commit(r->calls.settings);
}

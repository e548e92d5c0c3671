/* Ties the store of settings to the statements, savepoints and transactions of a request. */
#include "request/settings.h"

#include "request/timeout.h"
#include "txn/open.h"

#define FORWARDED_BYTES_MAX 16384 /* the encoded settings must fit into an HTTP header */

static struct kl_settings *settings_of(const struct kl__run *r) { return r->request->session.settings; }

/* Returns true if the session uses the run's own store, and that has ever changed. */
static bool has_changes(const struct kl__run *r) {
    return settings_of(r) == &r->settings && kl_settings_version(&r->settings) > 0;
}

bool kl__settings_begin(struct kl__run *r) {
    struct kl_exec *x = r->request;
    r->timeout_ms =
        x->sets_timeout ? x->timeout_ms : kl_statement_timeout_ms(&x->session, r->engine->options.statement_timeout_ms);
    r->timeout_is_explicit = x->sets_timeout;
    if (x->session.connection != NULL) {
        KL_ASSERT(x->session.settings == x->session.connection->settings);
        x->session.path_version = kl_settings_version(x->session.settings);
        return true;
    }

    kl_settings_init(&r->settings, r->timeout_ms, x->lock_timeout_ms);
    x->session.settings = &r->settings;
    x->session.path_version = 0;
    if (x->settings.len > 0 && !kl_settings_decode(&r->settings, x->settings)) {
        kl__settings_end(r);
        return false;
    }
    return true;
}

void kl__settings_end(struct kl__run *r) {
    if (settings_of(r) == &r->settings) {
        kl_settings_deinit(&r->settings);
        r->request->session.settings = NULL;
    }
}

int64_t kl__lock_timeout_ms(const struct kl__run *r) {
    const int64_t own_ms = r->request->lock_timeout_ms;
    int64_t ms;
    if (settings_of(r) == NULL || !kl_settings_timeout(settings_of(r), KL_S("lock_timeout"), &ms)) {
        return own_ms;
    }

    /* Without a connection, the limit may be that of a job, which stored code can only shorten. */
    bool may_extend = r->request->session.connection != NULL || own_ms == 0;
    return may_extend || (ms > 0 && ms < own_ms) ? ms : own_ms;
}

void kl__settings_apply(struct kl__run *r) {
    /* A function can set statement_timeout for any caller, but only an administrator chooses the actual limit. */
    struct kl_exec *x = r->request;
    if (has_changes(r) && kl_role_is_admin(x->session.actor_role)) {
        bool is_set = kl_settings_timeout(&r->settings, KL_S("statement_timeout"), &r->timeout_ms);
        r->timeout_is_explicit = is_set || x->sets_timeout;
        kl_settings_timeout(&r->settings, KL_S("lock_timeout"), &x->lock_timeout_ms);
    }
}

enum kl_rc kl__settings_change(struct kl__run *r, const struct kl_plan *p) {
    /* The other parameters that SET accepts here keep their values. */
    const struct kl_setting_def *d = kl_setting_find(p->name);
    if (p->name.len == 0) {
        KL_TRY(kl_settings_reset_all(settings_of(r), r->err));
    } else if (d == NULL || d->type == KL_SETTING_DURATION || kl_setting_is_tuning(p->name)) {
        const struct kl_slice value = p->text.len > 0 ? p->text : KL_SLICE_NONE;
        KL_TRY(kl_settings_set(settings_of(r), p->name, value, KL_SETTING_SESSION, r->err));
    }
    return KL_OK;
}

/* ---- beyond one request ---- */

void kl__settings_save(struct kl__run *r) {
    if (has_changes(r)) {
        kl_buf_clear(&r->open->settings);
        kl_settings_encode(&r->settings, &r->open->settings);
    }
}

enum kl_rc kl__settings_restore(struct kl__run *r) {
    const struct kl_buf *saved = &r->open->settings;
    if (settings_of(r) != &r->settings || (saved->len == 0 && !saved->failed)) {
        return KL_OK;
    }
    if (saved->failed || !kl_settings_decode(&r->settings, kl_buf_view(saved))) {
        return kl_fail(r->err, KL_E_INTERNAL, "the settings of the transaction are lost");
    }
    kl_settings_limit_marks(&r->settings, r->open->savepoints != NULL ? r->open->savepoints->settings_mark : 0);
    kl__settings_apply(r);
    return KL_OK;
}

enum kl_rc kl__settings_forward(struct kl__run *r) {
    struct kl_exec *x = r->request;
    x->settings = KL_SLICE_NONE;
    if (!has_changes(r) || x->transaction_id.len > 0) {
        return KL_OK;
    }

    kl_auto_buf bytes = {.limit = FORWARDED_BYTES_MAX};
    kl_settings_roll_back(&r->settings, 0);
    kl_settings_encode(&r->settings, &bytes);
    if (bytes.failed) {
        kl_fail(r->err, KL_E_TOO_LARGE, "a request that continues in another group is limited to %d bytes of settings",
            FORWARDED_BYTES_MAX);
        kl_err_hint(r->err, "The statements before this one were executed. Send the others in a new request.");
        return KL_E_TOO_LARGE;
    }
    x->settings = kl_arena_dup(x->arena, kl_buf_view(&bytes));
    return x->settings.ptr != NULL ? KL_OK : kl_fail_memory(r->err);
}

/* ---- marks ---- */

void kl__settings_savepoint(struct kl__run *r, const struct kl_plan *p) {
    struct kl__open_savepoint *top = r->open->savepoints, *named = top;
    if (!has_changes(r)) { /* all marks are 0, or the connection keeps them */
        return;
    }
    if (p->kind == KL_PLAN_SAVEPOINT) {
        top->settings_mark = kl_settings_mark(&r->settings);
        return;
    }
    if (p->kind == KL_PLAN_ROLLBACK_TO) {
        kl_settings_roll_back(&r->settings, top->settings_mark);
        return;
    }

    while (named != NULL && !kl_slice_eq_str(p->name, named->name)) {
        named = named->below;
    }
    for (; named != NULL && top != named->below; top = top->below) {
        kl_settings_release(&r->settings, top->settings_mark);
    }
}

size_t kl__settings_mark(struct kl__run *r) { return kl_settings_mark(settings_of(r)); }

void kl__settings_roll_back(struct kl__run *r, size_t mark) { kl_settings_roll_back(settings_of(r), mark); }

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
    if (has_changes(r) && r->open == NULL && r->do_block == NULL) {
        const struct kl__stmt *s = r->current < r->n_stmts ? &r->stmts[r->current] : NULL;
        if (r->rc != KL_OK || (s != NULL && s->is_bound && s->bound.plan->kind == KL_PLAN_ROLLBACK)) {
            kl_settings_roll_back(&r->settings, 0);
        }
        kl_settings_commit(&r->settings);
    }
    kl__settings_apply(r);
}

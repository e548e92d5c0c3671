/* Decides which value of a parameter an expression reads. The candidates are the SET clauses of the calls in progress,
 * the session's store, and the default. Any thread. */
#include "sql/settings/settings.h"

#define NO_MARK SIZE_MAX

void kl_clauses_enter(struct kl_clauses *c, struct kl_session *session) {
    c->outer = session->clauses;
    c->in_policy |= session->in_policy;
    session->clauses = c->n > 0 ? c : c->outer;

    /* Most functions set only search_path, which only a body with a host can change. A policy changes nothing. */
    bool may_change = false;
    for (size_t i = 0; i < c->n; i++) {
        may_change |= c->runs_statements || !kl_setting_is_path(kl_clause_name(c->items[i]));
    }
    may_change &= session->settings != NULL && !c->in_policy && !c->is_inlined;
    c->mark = may_change ? kl_settings_mark(session->settings) : NO_MARK;
}

void kl_clauses_leave(const struct kl_clauses *c, struct kl_session *session) {
    KL_ASSERT(session->clauses == (c->n > 0 ? c : c->outer));
    session->clauses = c->outer;
    if (c->mark == NO_MARK) {
        return;
    }
    for (size_t i = 0; i < c->n; i++) {
        kl_settings__roll_back_local(session->settings, c->mark, kl_clause_name(c->items[i]));
    }
    kl_settings_release(session->settings, c->mark);
}

enum kl_rc kl_clause_value(const char *item, struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    const struct kl_slice name = kl_clause_name(item);
    return kl_setting_validate(name, kl_slice_str(item + name.len + 1), arena, ret, err);
}

struct kl_settings *kl_session_settings(const struct kl_session *session, bool in_policy) {
    if (session == NULL) {
        return NULL;
    }
    bool is_trusted = session->connection != NULL && kl_auth_trusts_settings(session);
    return (in_policy || session->in_policy) && !is_trusted ? NULL : session->settings;
}

const char *kl_session_clause(const struct kl_session *session, bool in_policy, struct kl_slice name) {
    for (const struct kl_clauses *c = session != NULL ? session->clauses : NULL; c != NULL; c = c->outer) {
        if ((in_policy || session->in_policy) && !c->in_policy) {
            break;
        }
        for (size_t i = c->n; i-- > 0;) {
            if (kl_slice_ieq(name, kl_clause_name(c->items[i]))) {
                bool is_replaced = c->mark != NO_MARK && kl_settings__has_changed(session->settings, c->mark, name);
                return is_replaced ? NULL : c->items[i];
            }
        }
    }
    return NULL;
}

bool kl_session_restores_path(const struct kl_session *session) {
    for (const struct kl_clauses *c = session->clauses; c != NULL; c = c->outer) {
        for (size_t i = 0; c->mark != NO_MARK && i < c->n; i++) {
            if (kl_setting_is_path(kl_clause_name(c->items[i]))) {
                return true;
            }
        }
    }
    return false;
}

bool kl_session_has_new_path(const struct kl_session *session) {
    return session != NULL && !session->in_policy &&
           kl_settings_has_new_path(session->settings, session->path_version) &&
           kl_session_clause(session, false, KL_S("search_path")) == NULL;
}

/* Returns true if search_path is the namespace of an HTTP request, because no function has changed it. */
static bool has_request_path(const struct kl_session *s) {
    return s != NULL && s->connection == NULL && !s->in_policy && !s->in_view && s->settings != NULL && s->ns.len > 0 &&
           !kl_slice_eq_str(s->ns, "default") && !kl_settings_has_new_path(s->settings, 0);
}

enum kl_rc kl_session_setting(const struct kl_session *session, bool in_policy, struct kl_slice name,
    struct kl_arena *arena, struct kl_slice *ret, struct kl_err *err) {
    const char *item = kl_session_clause(session, in_policy, name);
    if (item == NULL && !in_policy && kl_setting_is_path(name) && has_request_path(session)) {
        *ret = kl_slice_str(kl_arena_printf(arena, "\"%.*s\"", KL_FMT(session->ns)));
        return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
    }
    return item != NULL ? kl_clause_value(item, arena, ret, err)
                        : kl_settings_get(kl_session_settings(session, in_policy), name, arena, ret, err);
}

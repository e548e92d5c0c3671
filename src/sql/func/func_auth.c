/* Functions that identify the caller, under the names that Supabase policies use, and functions that read or change the
 * settings of the caller's session. */
#include "sql/expr/caller.h"
#include "sql/func/family.h"
#include "sql/func/host.h"
#include "sql/func/routine_settings.h"
#include "sql/settings/settings.h"

/* Returns the caller's session, or NULL if the caller is anonymous. */
static const struct kl_session *caller(const struct kl_eval *ev) {
    return kl_caller_is_known(ev->session) ? ev->session : NULL;
}

enum kl_rc kl_func__auth_uid(KL_FUNC_ARGS) { return kl_caller_uuid(ev, ret, err); }

enum kl_rc kl_func__auth_actor(KL_FUNC_ARGS) {
    if (caller(ev) != NULL && kl_session_delegate(ev->session).len > 0) {
        *ret = kl_val_text(ev->session->actor);
    }
    return KL_OK;
}

enum kl_rc kl_func__user_exists(KL_FUNC_ARGS) {
    const struct kl_func_host *host = (const struct kl_func_host *)ev->routines;
    if (host == NULL || host->user_exists == NULL || ev->session == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "kalam_user_exists() cannot be called in this statement");
    }
    bool exists = false;
    KL_TRY(host->user_exists(ev->routines, ev->session, kl_val_slice(&args[0]), &exists, err));
    *ret = kl_val_bool(exists);
    return KL_OK;
}

enum kl_rc kl_func__session_user(KL_FUNC_ARGS) {
    KL_TRY(kl_func__current_user(e, ev, args, ret, err));
    return kl_func__auth_actor(e, ev, args, ret, err);
}

enum kl_rc kl_func__auth_role(KL_FUNC_ARGS) {
    const struct kl_session *s = caller(ev);
    if (s == NULL) {
        *ret = kl_val_text(KL_S("anon"));
    } else if (kl_auth_bypasses_policies(s)) {
        *ret = kl_val_text(KL_S("service_role"));
    } else {
        *ret = kl_val_text(KL_S("authenticated"));
    }
    return KL_OK;
}

enum kl_rc kl_func__realtime_topic(KL_FUNC_ARGS) {
    if (ev->session != NULL && ev->session->channel_topic.len > 0) {
        *ret = kl_val_text(ev->session->channel_topic);
    }
    return KL_OK;
}

/* The binder replaces this implementation, because those functions need the executor (exec/channel_call.h). */
enum kl_rc kl_func__unbound_channel_call(KL_FUNC_ARGS) {
    return kl_fail(err, KL_E_UNSUPPORTED, "%s() can be called only in a query", e->func->name);
}

static struct kl_slice claims_of(const struct kl_eval *ev) {
    return ev->session != NULL && ev->session->claims.len > 0 ? ev->session->claims : KL_S("{}");
}

enum kl_rc kl_func__auth_jwt(KL_FUNC_ARGS) {
    *ret = kl_val_str(KL_T_JSON, claims_of(ev));
    return KL_OK;
}

/* Stores a claim of the caller's token in *ret as a string. Leaves *ret NULL if the claim is missing or null. */
static enum kl_rc claim_text(struct kl_eval *ev, struct kl_slice name, struct kl_val *ret, struct kl_err *err) {
    struct kl_slice json = kl_json_member(claims_of(ev), name);
    if (json.ptr != NULL && !kl_slice_eq_str(json, "null")) {
        if (json.ptr[0] == '"') {
            KL_TRY(kl_json_unquote(json, ev->arena, &json, err));
        }
        *ret = kl_val_text(json);
    }
    return KL_OK;
}

enum kl_rc kl_func__auth_email(KL_FUNC_ARGS) { return claim_text(ev, KL_S("email"), ret, err); }

/* Rejects the parameters in which PostgREST describes a request. NULL would skip a check such as IF header <> secret
 * THEN RAISE. They remain unset for administrators and PostgreSQL connections, which do not use PostgREST either. */
static enum kl_rc reject_request_setting(const struct kl_session *s, struct kl_slice name, struct kl_err *err) {
    static const char *const names[] = {"request.headers", "request.cookies", "request.method", "request.path"};
    if (s == NULL || s->connection != NULL || kl_role_is_admin(s->actor_role)) {
        return KL_OK;
    }

    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (kl_slice_ieq_str(name, names[i])) {
            kl_fail(err, KL_E_UNSUPPORTED, "current_setting('%s') is not supported", names[i]);
            kl_err_hint(err, "Pass the value as an argument, or use auth.jwt() or inet_client_addr().");
            return KL_E_UNSUPPORTED;
        }
    }
    return KL_OK;
}

/* Returns true if a session without a store, such as that of a subscription, does not have the default of this
 * parameter. A subscription keeps the time settings without their text, and has its own timeout. */
static bool is_unknown_without_store(const struct kl_session *s, struct kl_slice name) {
    return kl_setting_is_allowed_in_routine(name) || (kl_slice_ieq_str(name, "TimeZone") && !kl_time_is_utc(s->time)) ||
           (kl_slice_ieq_str(name, "IntervalStyle") && s->time.iso_intervals) ||
           (kl_slice_ieq_str(name, "bytea_output") && s->time.escapes_bytes);
}

enum kl_rc kl_func__current_setting(KL_FUNC_ARGS) {
    const struct kl_slice name = kl_val_slice(&args[0]), claim_prefix = KL_S("request.jwt.claim.");
    if (kl_slice_ieq_str(name, "request.jwt.claims")) {
        *ret = kl_val_text(claims_of(ev));
        return KL_OK;
    }
    if (name.len > claim_prefix.len && kl_slice_eq(kl_slice_head(name, claim_prefix.len), claim_prefix)) {
        return claim_text(ev, kl_slice_from(name, claim_prefix.len), ret, err);
    }
    if (kl_slice_ieq_str(name, "realtime.topic") && ev->session != NULL && ev->session->channel_topic.len > 0) {
        return kl_func__realtime_topic(e, ev, args, ret, err);
    }
    KL_TRY(reject_request_setting(ev->session, name, err));

    const struct kl_session *s = ev->session;
    if (s != NULL && s->settings == NULL && !s->in_policy && !e->in_policy && is_unknown_without_store(s, name) &&
        kl_session_clause(s, false, name) == NULL) {
        kl_fail(err, KL_E_UNSUPPORTED, "current_setting('%.*s') is not supported in a subscription", KL_FMT(name));
        kl_err_hint(err, "Write the value of the parameter in the query.");
        return KL_E_UNSUPPORTED;
    }

    bool missing_ok = e->n_args > 1 && args[1].b;
    struct kl_slice value;
    enum kl_rc rc = kl_session_setting(s, e->in_policy, name, ev->arena, &value, err);
    if (rc == KL_OK) {
        *ret = kl_val_text(value);
    }
    return rc == KL_E_NOT_FOUND && missing_ok ? KL_OK : rc;
}

/* Implements set_config(). Without a connection, a client can only change planner settings for its transaction. */
static enum kl_rc set_config(
    struct kl_eval *ev, bool is_stored_code, const struct kl_val *args, struct kl_val *ret, struct kl_err *err) {
    if (args[0].null) {
        return kl_fail(err, KL_E_INVALID_INPUT, "SET requires parameter name");
    }
    struct kl_slice name = kl_val_slice(&args[0]);
    struct kl_slice value = KL_SLICE_NONE;
    if (!args[1].null) {
        value = args[1].len > 0 ? kl_val_slice(&args[1]) : KL_S("");
    }

    bool is_local = !args[2].null && args[2].b;
    struct kl_settings *settings = ev->session != NULL ? ev->session->settings : NULL;
    if (settings == NULL ||
        !(ev->session->connection != NULL || is_stored_code || (is_local && kl_setting_is_tuning(name)))) {
        return kl_fail(err, KL_E_UNSUPPORTED, "set_config() requires a PostgreSQL protocol connection");
    }

    if (kl_setting_chooses_user(name) && value.len > 0) {
        const bool is_role = kl_slice_ieq_str(name, "role");
        struct kl_sequence_calls *request = ev->session->sequences;
        if (request == NULL) {
            return kl_fail(err, KL_E_UNSUPPORTED, "set_config() cannot change the role in this statement");
        }
        enum kl_rc rc = is_role && kl_slice_eq_str(value, "none") ? KL_OK : request->check_role(request, value, err);
        if (rc == KL_E_NOT_FOUND && kl_settings_creates_users(settings)) {
            kl_err_hint(err, "set_config() does not create users. Use SET %s.", is_role ? "ROLE" : "kalam.as_user");
        }
        KL_TRY(rc);
    }

    if (is_stored_code && kl_setting_is_path(name)) {
        const struct kl_func_host *host = (const struct kl_func_host *)ev->routines;
        if (host == NULL || host->check_path == NULL) {
            return kl_fail(err, KL_E_UNSUPPORTED, "set_config() cannot change search_path in this statement");
        }
        KL_TRY(host->check_path(ev->routines, ev->session, is_local, &value, err));
    }

    KL_TRY(kl_settings_keep_read_only(settings, name, value, err));
    KL_TRY(kl_settings_set(settings, name, value, is_local ? KL_SETTING_LOCAL : KL_SETTING_SESSION, err));
    KL_TRY(kl_settings_get(settings, name, ev->arena, &value, err));
    *ret = kl_val_text(value);
    return KL_OK;
}

enum kl_rc kl_func__set_config(KL_FUNC_ARGS) { return set_config(ev, false, args, ret, err); }

/* ---- parameters in stored code ---- */

bool kl_setting_is_of_application(struct kl_slice name) {
    static const char *const reserved[] = {"request.", "response.", "kalam.", "plpgsql."};
    bool is_own = name.len > 0 && memchr(name.ptr, '.', name.len) != NULL && kl_setting_find(name) == NULL;
    for (size_t i = 0; is_own && i < KL_LEN(reserved); i++) {
        is_own = !kl_slice_ieq_str(kl_slice_head(name, strlen(reserved[i])), reserved[i]);
    }
    return is_own && !kl_setting_is_tuning(name);
}

bool kl_setting_is_of_migration(struct kl_slice name) {
    return kl_slice_ieq_str(name, "lock_timeout") || kl_slice_ieq_str(name, "client_min_messages") ||
           kl_slice_ieq_str(name, "idle_in_transaction_session_timeout");
}

enum kl_rc kl_check_routine_parameter(struct kl_slice name, struct kl_err *err) {
    if (kl_setting_is_path(name) || kl_setting_is_tuning(name) || kl_setting_is_of_application(name) ||
        kl_setting_is_of_migration(name)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_UNSUPPORTED, "set_config() in a function or DO block cannot change parameter \"%.*s\"",
        KL_FMT(kl_utf8_cut(name, 100)));
    kl_err_hint(
        err, "Stored code can change search_path, lock_timeout, planner settings and parameters such as app.step.");
    return KL_E_UNSUPPORTED;
}

enum kl_rc kl_func__routine_set_config(KL_FUNC_ARGS) {
    if (ev->session == NULL || ev->session->sequences == NULL) {
        return kl_fail(err, KL_E_UNSUPPORTED, "set_config() cannot be called in this statement");
    }
    KL_TRY(args[0].null ? KL_OK : kl_check_routine_parameter(kl_val_slice(&args[0]), err));
    return set_config(ev, true, args, ret, err);
}

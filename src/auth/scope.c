/* Names of agent token scopes, and the errors for missing scopes. The functions are stateless and may be called from
 * any thread. */
#include "auth/agent.h"
#include "catalog/system_ids.h"

/* indexed by bit position in enum kl_agent_scope */
static const char *const names[] = {"read", "write", "write:shared", "define", "topic"};

enum kl_rc kl_agent_scopes_parse(struct kl_slice text, unsigned *ret, struct kl_err *err) {
    unsigned scopes = 0;
    for (size_t at = 0, end = 0; at < text.len; at = ++end) {
        while (end < text.len && text.ptr[end] != ',' && text.ptr[end] != ' ') {
            end++;
        }
        struct kl_slice word = kl_slice(text.ptr + at, end - at);
        size_t i = 0;
        while (i < KL_LEN(names) && !kl_slice_ieq_str(word, names[i])) {
            i++;
        }
        if (i == KL_LEN(names) && word.len > 0) {
            return kl_fail(err, KL_E_INVALID_INPUT,
                "unknown scope \"%.*s\"; valid scopes are read, write, write:shared, define and topic",
                KL_FMT(kl_utf8_cut(word, 40)));
        }
        scopes |= word.len > 0 ? 1u << i : 0;
    }
    if (!(scopes & KL_AGENT_READ)) {
        /* every token needs the read scope, because a write can also reveal rows through its conditions, RETURNING or
         * errors */
        return kl_fail(err, KL_E_INVALID_INPUT, "the scopes must include \"read\", because every token can read");
    }
    *ret = scopes | (scopes & KL_AGENT_WRITE_SHARED ? KL_AGENT_WRITE : 0);
    return KL_OK;
}

void kl_agent_scopes_format(unsigned scopes, const char *separator, struct kl_buf *out) {
    const char *before = "";
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (scopes & 1u << i) {
            kl_buf_printf(out, "%s%s", before, names[i]);
            before = separator;
        }
    }
}

unsigned kl_agent_scopes_of_user(const struct kl_user *u) {
    unsigned user_scopes = KL_AGENT_READ | KL_AGENT_WRITE | KL_AGENT_WRITE_SHARED | KL_AGENT_TOPIC;
    return kl_role_is_admin(u->role) || kl_user_acts_for_all(u) ? user_scopes | KL_AGENT_DEFINE : user_scopes;
}

enum kl_rc kl_agent_require_scope(
    const struct kl_session *s, enum kl_agent_scope scope, const char *action, struct kl_err *err) {
    if (s->agent == NULL || s->agent->scopes & scope) {
        return KL_OK;
    }
    kl_fail(err, KL_E_SCOPE, "%s requires the scope \"%s\", which token \"%s\" does not have", action,
        names[__builtin_ctz(scope)], s->agent->name);
    kl_err_hint(err, "Only the token's user can create a token with more scopes.");
    if (err != NULL) {
        err->argument = scope;
    }
    return KL_E_SCOPE;
}

enum kl_rc kl_agent_reject(const struct kl_session *s, const char *action, struct kl_err *err) {
    if (s->agent == NULL) {
        return KL_OK;
    }
    kl_fail(err, KL_E_SCOPE, "%s is not allowed for an agent token, regardless of its scopes", action);
    kl_err_hint(err, "Ask the user to do this with their own login.");
    return KL_E_SCOPE;
}

bool kl_agent_is_restricted(const struct kl_session *s) {
    return s->agent != NULL && s->agent->only_ns[0] != '\0' && !s->in_definer && !s->in_policy;
}

bool kl_agent_reaches(const struct kl_session *s, struct kl_slice ns) {
    return !kl_agent_is_restricted(s) || kl_slice_ieq_str(ns, s->agent->only_ns) || kl_namespace_is_system(ns);
}

/* Returns true for the tables of the namespace `system` that show a restricted token only its own calls, and the rows
 * of its namespace. */
static bool is_filtered_by_namespace(uint32_t relation) {
    return relation == KL_SYS_NAMESPACES || relation == KL_SYS_POLICIES || relation == KL_SYS_CALLS ||
           relation == KL_SYS_CHANGES || relation == KL_SYS_STREAMS || relation == KL_SYS_USER_STATS ||
           relation == KL_SYS_QUOTAS;
}

enum kl_rc kl_agent_need_system_table(const struct kl_session *s, const struct kl_table *t, struct kl_err *err) {
    if (!kl_agent_is_restricted(s) || strcmp(t->ns, "system") != 0 || is_filtered_by_namespace(t->id)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied for table %s: token \"%s\" can access only namespace %s",
        t->qualified.ptr, s->agent->name, s->agent->only_ns);
    kl_err_hint(err, "Query this table with the user's login, or with a token without NAMESPACE.");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_agent_need_namespace(const struct kl_session *s, struct kl_slice ns, struct kl_err *err) {
    if (kl_agent_reaches(s, ns)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for namespace %.*s: token \"%s\" can access only namespace %s", KL_FMT(ns), s->agent->name,
        s->agent->only_ns);
    kl_err_hint(err, "The token's user can create a token without NAMESPACE, which can access all namespaces.");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_agent_fail_endpoint(struct kl_err *err) {
    return kl_fail(
        err, KL_E_SCOPE, "an agent token is accepted only at /mcp and /v1/streams/; log in to use other endpoints");
}

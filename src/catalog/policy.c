/* Row-level security policies of a table. Conditions are stored as SQL text, and sql/ binds them.
 *
 * Thread: the metadata shard's writer, as part of an ALTER TABLE (alter.c). */
#include "catalog/internal.h"

void kl_policy_roles_text(unsigned roles, const char *separator, struct kl_buf *out) {
    static const struct {
        unsigned roles;
        const char *name;
    } known[] = {{KL_POLICY_TO_PUBLIC, "public"}, {KL_POLICY_TO_ANONYMOUS, "anon"},
        {KL_POLICY_TO_USER, "authenticated"}, {KL_POLICY_TO_SERVICE, "service_role"},
        {KL_POLICY_TO_NOBODY, "postgres"}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if ((roles & known[i].roles) == known[i].roles) {
            roles &= ~known[i].roles;
            kl_buf_printf(out, "%s%s", known[i].name, roles != 0 ? separator : "");
        }
    }
}

const struct kl_policy *kl_table_policy(const struct kl_table *t, const char *name) {
    for (size_t i = 0; i < t->n_policies; i++) {
        if (strcmp(t->policies[i].name, name) == 0) {
            return &t->policies[i];
        }
    }
    return NULL;
}

static enum kl_rc check_limits(const struct kl_policy *p, struct kl_err *err) {
    if (p->name[0] == '\0' || strlen(p->name) > KL_CATALOG_POLICY_NAME_MAX) {
        return kl_fail(err, KL_E_INVALID_SQL, "a policy name must have 1 to %d bytes", KL_CATALOG_POLICY_NAME_MAX);
    }
    if (strlen(p->using) > KL_CATALOG_CHECK_MAX || strlen(p->check) > KL_CATALOG_CHECK_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a policy condition can have at most %u bytes", KL_CATALOG_CHECK_MAX);
    }
    return KL_OK;
}

/* Inserts a policy into `list`, which must have space for one more. The list is sorted by name, which is the order in
 * which PostgreSQL evaluates policies. */
static enum kl_rc insert_policy(
    struct kl_table *spec, struct kl_policy *list, const struct kl_policy *p, struct kl_err *err) {
    KL_TRY(check_limits(p, err));
    if (kl_table_policy(spec, p->name) != NULL) {
        return kl_fail(err, KL_E_EXISTS, "policy \"%s\" for table \"%s\" already exists", p->name, spec->name);
    }
    if (spec->n_policies == KL_POLICIES_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a table can have at most %d policies", KL_POLICIES_MAX);
    }
    size_t at = spec->n_policies++;
    for (; at > 0 && strcmp(list[at - 1].name, p->name) > 0; at--) {
        list[at] = list[at - 1];
    }
    list[at] = *p;
    /* Enable row-level security explicitly, so that a PUBLIC table does not become readable by all users again when its
     * last SELECT policy is dropped. */
    if (kl_table_is_shared(spec) && p->commands & KL_POLICY_SELECT &&
        spec->options.row_security == KL_ROW_SECURITY_UNSET) {
        spec->options.row_security = KL_ROW_SECURITY_ENABLED;
    }
    return KL_OK;
}

enum kl_rc kl_catalog__change_policy(
    struct kl_table *spec, const struct kl_alter *alter, struct kl_arena *arena, struct kl_err *err) {
    struct kl_policy *list = KL_ARENA_ARRAY(arena, struct kl_policy, spec->n_policies + 1);
    size_t n = 0;
    KL_ASSERT(kl_table_is_shared(spec) || spec->type == KL_TABLE_USER);
    if (list == NULL) {
        return kl_catalog__too_large(err);
    }
    for (size_t i = 0; i < spec->n_policies; i++) {
        if (alter->old_policy == NULL || strcmp(spec->policies[i].name, alter->old_policy) != 0) {
            list[n++] = spec->policies[i];
        }
    }
    if (alter->old_policy != NULL && n == spec->n_policies) {
        return kl_fail(
            err, KL_E_NOT_FOUND, "policy \"%s\" for table \"%s\" does not exist", alter->old_policy, spec->name);
    }
    spec->policies = list;
    spec->n_policies = n;
    return alter->policy != NULL ? insert_policy(spec, list, alter->policy, err) : KL_OK;
}

/* Maps KalamDB's roles and policies to PostgreSQL's privileges, and determines which table sizes a caller may see. */
#include "auth/privilege.h"
#include "storage/rpc/routing.h"
#include "system/pg_catalog/internal.h"

static bool has_policy(const struct kl_session *s, const struct kl_table *t, unsigned command) {
    for (size_t i = 0; i < t->n_policies; i++) {
        if (!t->policies[i].restrictive && kl_auth_policy_applies(s, &t->policies[i], command)) {
            return true;
        }
    }
    return false;
}

bool kl__pg_has_privilege(const struct kl_session *s, const struct kl_table *t, enum kl__pg_privilege privilege) {
    return kl__pg_has_column_privilege(s, t, privilege, KL_WHOLE_TABLE);
}

bool kl__pg_has_column_privilege(
    const struct kl_session *s, const struct kl_table *t, enum kl__pg_privilege privilege, int col) {
    static const enum kl_privilege needed[] = {[KL__PG_SELECT] = KL_PRIVILEGE_SELECT,
        [KL__PG_INSERT] = KL_PRIVILEGE_INSERT,
        [KL__PG_UPDATE] = KL_PRIVILEGE_UPDATE,
        [KL__PG_DELETE] = KL_PRIVILEGE_DELETE};
    static const unsigned commands[] = {
        [KL__PG_INSERT] = KL_POLICY_INSERT, [KL__PG_UPDATE] = KL_POLICY_UPDATE, [KL__PG_DELETE] = KL_POLICY_DELETE};
    if (privilege < KL_LEN(needed) && !kl_auth_has_privilege(s, t, needed[privilege], col)) {
        return false;
    }
    if (privilege == KL__PG_SELECT) {
        return kl_auth_may_query(s, t);
    }
    if (privilege == KL__PG_ALTER) {
        return t->type != KL_TABLE_SYSTEM && !kl_auth_is_bound(s) && !kl_auth_has_lost_table(s, t) &&
               kl_auth_may_alter(kl_auth_role_for_table(s, t), t, NULL) == KL_OK;
    }
    if (privilege == KL__PG_TRUNCATE) {
        return kl_auth_may_truncate(s, t);
    }
    return kl_table_is_shared(t) && kl_auth_has_policy_filter(s, t)
               ? has_policy(s, t, commands[privilege])
               : kl_auth_may_write(kl_auth_role_for_table(s, t), t, NULL) == KL_OK;
}

struct kl_session kl__pg_session_of(const struct kl__pg_object *role) {
    return (struct kl_session){.role = role->account.role, .acts_for_all = role->account.acts_for_all};
}

const struct kl__pg_object *kl__pg_group_of(const struct kl__pg_catalog *c, const struct kl__pg_object *role) {
    const struct kl__pg_object *group = c->first[KL__PG_ROLE];
    while (group->account.role != KL_MIN(role->account.role, KL_ROLE_DBA)) {
        group = group->next;
    }
    return group;
}

/* For a USER table, only the caller's own partition is measured. If policies hide rows from the caller, the size is
 * hidden too. */
enum kl_rc kl__pg_measure(struct kl__pg_catalog *c, struct kl_table *t, struct kl__pg_size *ret, struct kl_err *err) {
    struct kl__partition_size size;
    *ret = (struct kl__pg_size){-1, -1};
    if (!kl_table_is_stored(t) || kl_auth_has_policy_filter(c->session, t) ||
        !kl_auth_has_select(c->session, c->cat, t)) {
        return KL_OK;
    }
    KL_TRY(kl_deadline_check(c->until, err));
    KL_TRY(kl__partition_measure(c->engine, t, c->session->user, &size, err));
    if (kl__is_sharded(c->engine) && !kl_table_is_shared(t) &&
        kl__group_of_user(c->engine, c->session->user) != kl__own_group(c->engine)) {
        return KL_OK; /* the size is unknown, because another Raft group has the partition */
    }
    *ret = (struct kl__pg_size){(int64_t)(size.hot_rows + size.cold_rows), (int64_t)(size.hot_bytes + size.cold_bytes)};
    return KL_OK;
}

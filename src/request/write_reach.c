/* The commit hook runs on a writer thread. */
#include "request/write_reach.h"

#include "sql/plan/insert_owners.h"

enum kl__write_reach kl__write_reach(const struct kl__stmt *s) {
    const struct kl_plan *p = s->bound.plan;
    if (!s->all_users || p == NULL || !kl_plan_is_dml(p) || !kl_table_has_owners(p->table)) {
        return KL__REACH_ONE;
    }
    if (p->kind != KL_PLAN_INSERT || kl_insert_owners(p)->selects) {
        return KL__REACH_ALL;
    }
    return kl_insert_owners(p)->rows != NULL ? KL__REACH_NAMED : KL__REACH_ONE;
}

struct kl_slice kl__first_user(const struct kl__stmt *s) {
    bool names_users = kl__write_reach(s) == KL__REACH_NAMED;
    const struct kl_slice named = names_users ? kl_insert_owner_of(&s->bound, 0) : KL_S("");
    return named.len > 0 && named.len <= KL_USER_ID_MAX ? named : s->session.user;
}

static enum kl_rc save_position(
    struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t matched, struct kl_err *err) {
    const struct kl__user_batch *batch = KL_CONTAINER_OF(hook, struct kl__user_batch, hook);
    return kl__all_users_advance(w, batch->job_number, &batch->from, &batch->to, err);
}

struct kl__user_batch kl__user_batch(int64_t job_number, size_t max_users) {
    return (struct kl__user_batch){.hook.apply = save_position, .job_number = job_number, .max_users = max_users};
}

struct kl__user_batch *kl__user_batch_of(const struct kl_exec *x) {
    if (x->commit_hook == NULL || x->commit_hook->apply != save_position) {
        return NULL;
    }
    return KL_CONTAINER_OF(x->commit_hook, struct kl__user_batch, hook);
}

/* Binds the policies that apply to an INSERT, UPDATE or DELETE. As in PostgreSQL, SELECT policies also apply if the
 * statement reads a column of its table, so that WHERE or RETURNING cannot reveal a row that the caller may not see.
 * The same rule applies to the SELECT privilege, so privileges are checked here too. */
#include "auth/privilege.h"
#include "sql/statement/write.h"

/* Binds the policy filter for `use` into *ret, combined with the filter for SELECT if `reads` is true. */
static enum kl_rc bind_with_select(struct kl_binder *b, struct kl_policy_use use, bool reads,
    const struct kl_policy_filter **ret, struct kl_err *err) {
    if (reads) {
        KL_TRY(kl_sql__bind_policy_filter(b->ctx, b->plan, b->table, KL_POLICY_USE_READ, ret, err));
    }
    return kl_sql__bind_policy_filter(b->ctx, b->plan, b->table, use, ret, err);
}

enum kl_rc kl_sql__constant_policy_filter(struct kl_binder *b, const struct kl_table *t, unsigned command, bool passes,
    const struct kl_policy_filter **ret, struct kl_err *err) {
    struct kl_expr *test;
    struct kl_policy_filter *filter = KL_ARENA_NEW(&b->plan->arena, struct kl_policy_filter);
    KL_TRY_ALLOC(filter != NULL, err);
    KL_TRY(kl_expr_const(&b->eb, kl_val_bool(passes), &test, err));
    *filter = (struct kl_policy_filter){.table = t, .command = command, .test = test};
    *ret = filter;
    return KL_OK;
}

/* Binds the filter for the rows whose files the statement may reference. These are the rows that the caller can read,
 * even in a SECURITY DEFINER function, because the caller can put any file ID in an argument. */
static enum kl_rc bind_file_filter(struct kl_binder *b, const struct kl_policy_filter **ret, struct kl_err *err) {
    struct kl_session caller = *b->ctx->session;
    struct kl_sql_ctx ctx = *b->ctx;
    caller.in_definer = false;
    ctx.session = &caller;
    if (kl_auth_may_query(&caller, b->table) && kl_auth_has_select(&caller, ctx.cat, b->table)) {
        return kl_sql__bind_policy_filter(&ctx, b->plan, b->table, KL_POLICY_USE_READ, ret, err);
    }
    return kl_sql__constant_policy_filter(b, b->table, KL_POLICY_SELECT, false, ret, err);
}

static enum kl_rc check_columns(
    const struct kl_binder *b, enum kl_privilege privilege, const uint16_t *cols, size_t n, struct kl_err *err) {
    KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, privilege, KL_ANY_COLUMN, err));
    for (size_t i = 0; i < n; i++) {
        KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, privilege, cols[i], err));
    }
    return KL_OK;
}

/* Checks the caller's privileges on the table, and on each column that the statement assigns. */
static enum kl_rc check_privileges(const struct kl_binder *b, bool reads, struct kl_err *err) {
    const struct kl_plan *p = b->plan;
    if (p->kind == KL_PLAN_INSERT) {
        const struct kl_plan_conflict *conflict = p->insert->conflict;
        KL_TRY(check_columns(b, KL_PRIVILEGE_INSERT, p->insert->targets, p->insert->n_targets, err));
        if (conflict != NULL && conflict->update) {
            KL_TRY(check_columns(b, KL_PRIVILEGE_UPDATE, conflict->set_cols, conflict->n_set, err));
        }
    } else if (p->kind == KL_PLAN_UPDATE) {
        KL_TRY(check_columns(b, KL_PRIVILEGE_UPDATE, p->dml->set_cols, p->dml->n_set, err));
    } else {
        KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, KL_PRIVILEGE_DELETE, KL_WHOLE_TABLE, err));
    }
    if (reads) {
        KL_TRY(kl_auth_need_privilege(b->ctx->session, b->table, KL_PRIVILEGE_SELECT, KL_WHOLE_TABLE, err));
    }
    return KL_OK;
}

/* Binds the INSERT policies for an UPDATE that assigns to the primary key. They apply only to rows whose key changes,
 * because ORMs write back whole rows. For the same reason, a missing INSERT privilege is not yet an error. */
static enum kl_rc bind_key_filter(struct kl_binder *b, struct kl_err *err) {
    const struct kl_policy_filter **filter = &b->plan->write->insert_policy_filter;
    bool assigns_key = false;
    for (size_t i = 0; i < b->plan->dml->n_set; i++) {
        uint16_t col = b->plan->dml->set_cols[i];
        if (b->table->cols[col].pk_pos == 0) {
            continue;
        }
        if (!kl_auth_has_privilege(b->ctx->session, b->table, KL_PRIVILEGE_INSERT, col)) {
            return kl_sql__constant_policy_filter(b, b->table, KL_POLICY_INSERT, false, filter, err);
        }
        assigns_key = true;
    }
    return assigns_key ? bind_with_select(b, (struct kl_policy_use){KL_POLICY_INSERT, true}, false, filter, err)
                       : KL_OK;
}

enum kl_rc kl_sql__bind_write_policies(struct kl_binder *b, struct kl_err *err) {
    struct kl_plan *p = b->plan;
    const struct kl_plan_conflict *conflict = p->kind == KL_PLAN_INSERT ? p->insert->conflict : NULL;
    bool reads = b->reads_columns || (conflict != NULL && !conflict->any);
    KL_TRY(check_privileges(b, reads, err));
    if (p->kind != KL_PLAN_DELETE && b->table->has_files) {
        KL_TRY(bind_file_filter(b, &p->write->file_policy_filter, err));
    }
    if (p->kind == KL_PLAN_INSERT) {
        KL_TRY(bind_with_select(
            b, (struct kl_policy_use){KL_POLICY_INSERT, true}, reads, &p->write->insert_policy_filter, err));
    } else if (p->kind == KL_PLAN_UPDATE) {
        KL_TRY(bind_key_filter(b, err));
    }
    if (p->kind == KL_PLAN_DELETE) {
        return bind_with_select(b, (struct kl_policy_use){KL_POLICY_DELETE, false}, reads, &p->policy_filter, err);
    }
    if (p->kind == KL_PLAN_UPDATE || (conflict != NULL && conflict->update)) {
        KL_TRY(bind_with_select(b, (struct kl_policy_use){KL_POLICY_UPDATE, false}, reads, &p->policy_filter, err));
        return bind_with_select(
            b, (struct kl_policy_use){KL_POLICY_UPDATE, true}, reads, &p->write->update_policy_filter, err);
    }
    return KL_OK;
}

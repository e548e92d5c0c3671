/* Parses ALLOW STATEMENT and DROP ALLOWED STATEMENT. The SQL of an entry is not bound, so it may name objects that
 * do not exist yet, and never prevents a change of the schema. */
#include "catalog/allow_list.h"
#include "sql/command/check_roles.h"
#include "sql/command/parse.h"
#include "sql/lex/request_key.h"

/* Checks the caller's role, starts the plan, and consumes the entry's name. */
static enum kl_rc begin(struct kl_parser *p, enum kl_plan_kind kind) {
    if (!kl_role_is_admin(p->ctx->session->role)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "changing allowed statements requires the dba or system role");
    }
    kl_sql__start_plan(p, kind);
    struct kl_allow_change *change = p->plan->allowed = KL_ARENA_NEW(p->arena, struct kl_allow_change);
    if (change == NULL) {
        return kl_sql__no_memory(p->err);
    }

    struct kl_table_name name;
    KL_TRY(kl_sql__take_new_table(p, &name));
    KL_TRY(kl_name_check("allowed statement", name.name, p->err));
    if (kl_temporary_number(name.ns) != 0) {
        return kl_sql__unavailable(p->err, "a temporary allowed statement");
    }
    change->ns = kl_arena_dup(p->arena, name.ns);
    change->entry.name = kl_arena_dup(p->arena, name.name);
    change->drops = kind == KL_PLAN_DROP_ALLOWED_STATEMENT;
    if (change->ns.ptr == NULL || change->entry.name.ptr == NULL) {
        return kl_sql__no_memory(p->err);
    }
    return kl_sql__table_label(p, &name, &p->plan->name);
}

static enum kl_rc take_options(struct kl_parser *p, struct kl_allowed *entry) {
    KL_TRY(kl_sql__need_punct(p, '('));
    do {
        if (kl_sql__take(p, "transaction")) {
            entry->is_transaction = true;
        } else {
            KL_TRY(kl_sql__need(p, "repeat"));
            entry->repeats = true;
        }
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

enum kl_rc kl_sql__parse_allow(struct kl_parser *p) {
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(begin(p, KL_PLAN_ALLOW_STATEMENT));
    struct kl_allowed *entry = &p->plan->allowed->entry;
    if (kl_sql__take(p, "with")) {
        KL_TRY(take_options(p, entry));
    }
    KL_TRY(kl_sql__need(p, "as"));

    kl_auto_buf texts = {0};
    struct kl_request_key key;
    kl_request_key_init(&key, entry->is_transaction);
    do {
        int at = kl_sql__here(p);
        struct kl_slice sql;
        KL_TRY(kl_sql__take_string(p, &sql));
        if (entry->repeats) {
            kl_request_key_add_collapsed(&key, sql, NULL);
        } else {
            kl_request_key_add(&key, sql);
        }
        kl_request_key_validate(&key, sql);
        if (key.problem != NULL) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "cannot allow the request: %s", key.problem);
        }
        KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.statements = sql}));
        kl_buf_lstr(&texts, sql);
    } while (kl_sql__take_punct(p, ','));
    KL_TRY(kl_sql__need_end(p));

    if (entry->repeats && !key.has_lists) {
        kl_fail(p->err, KL_E_INVALID_SQL, "REPEAT requires an IN list or a row of VALUES that has only parameters");
        kl_err_hint(p->err, "Number the parameters consecutively, and do not cast them.");
        return KL_E_INVALID_SQL;
    }
    entry->key = kl_arena_dup(p->arena, kl_request_key_view(&key));
    entry->texts = kl_arena_dup(p->arena, kl_buf_view(&texts));
    return texts.failed || entry->key.ptr == NULL || entry->texts.ptr == NULL ? kl_sql__no_memory(p->err) : KL_OK;
}

enum kl_rc kl_sql__parse_drop_allowed(struct kl_parser *p) {
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(begin(p, KL_PLAN_DROP_ALLOWED_STATEMENT));
    return kl_sql__need_end(p);
}

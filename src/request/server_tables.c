#include "request/server_tables.h"
#include "catalog/cron_tables.h"
#include "sql/exec/routine.h"

static enum kl_rc deny(const struct kl_table *t, const char *hint, struct kl_err *err) {
    kl_fail(
        err, KL_E_PERMISSION_DENIED, "permission denied for table %s, which the server maintains", t->qualified.ptr);
    kl_err_hint(err, "%s", hint);
    return KL_E_PERMISSION_DENIED;
}

/* ---- auth.users ---- */

static bool sets_only_metadata(const struct kl_plan *p) {
    for (size_t i = 0; i < p->dml->n_set; i++) {
        const char *name = p->table->cols[p->dml->set_cols[i]].name;
        if (strcmp(name, "raw_user_meta_data") != 0 && strcmp(name, "raw_app_meta_data") != 0 &&
            strcmp(name, "updated_at") != 0) {
            return false;
        }
    }
    return true;
}

/* Allows only updates of metadata, AFTER triggers, and statements that do not change the rows or the columns. */
static enum kl_rc check_accounts(const struct kl_plan *p, struct kl_err *err) {
    if (!kl_table_has_accounts(p->table) || (p->kind == KL_PLAN_UPDATE && sets_only_metadata(p))) {
        return KL_OK;
    }
    if (kl_plan_is_dml(p) || p->kind == KL_PLAN_COPY) {
        return deny(p->table,
            "Use CREATE USER, ALTER USER or DROP USER. UPDATE can set raw_user_meta_data, raw_app_meta_data "
            "and updated_at.",
            err);
    }

    switch (p->kind) {
    case KL_PLAN_ALTER_TABLE:
    case KL_PLAN_CREATE_INDEX:
    case KL_PLAN_DROP_INDEX:
    case KL_PLAN_COMMENT:
        return deny(
            p->table, "Put further columns and policies in a table of profiles that references auth.users.", err);
    case KL_PLAN_CREATE_TRIGGER:
        if (p->routine->trigger.type & KL_TRIGGER_BEFORE) {
            kl_fail(err, KL_E_UNSUPPORTED, "BEFORE triggers on auth.users are not supported");
            kl_err_hint(
                err, "Use an AFTER trigger. It can reject the account with an exception, or update its metadata.");
            return KL_E_UNSUPPORTED;
        }
        return KL_OK;
    default:
        return KL_OK;
    }
}

/* ---- the objects of pg_cron ---- */

/* Every function in the extension's namespace may write its tables, so none may be added or changed. */
static enum kl_rc check_cron_function(const struct kl_cat *cat, const struct kl_plan_routine *f, struct kl_err *err) {
    if (!kl_cat_is_cron_namespace(cat, f->name.ns) && !kl_cat_is_cron_namespace(cat, f->new_ns)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "permission denied: the functions in namespace cron belong to pg_cron");
    kl_err_hint(err, "Define functions in another namespace. DROP EXTENSION pg_cron removes those of the extension.");
    return KL_E_PERMISSION_DENIED;
}

static enum kl_rc check_cron(const struct kl_cat *cat, const struct kl_plan *p, struct kl_err *err) {
    if (p->kind == KL_PLAN_CREATE_FUNCTION || p->kind == KL_PLAN_ALTER_FUNCTION || p->kind == KL_PLAN_DROP_FUNCTION) {
        return check_cron_function(cat, p->routine, err);
    }
    if (!kl_table_is_cron(p->table) || !kl_plan_is_write(p)) {
        return KL_OK;
    }

    /* Applications delete old runs themselves, as pg_cron requires. */
    if (p->kind == KL_PLAN_DELETE && strcmp(p->table->name, "job") != 0) {
        return KL_OK;
    }
    return deny(p->table, "Use cron.schedule(), cron.alter_job(), cron.unschedule() or DROP EXTENSION pg_cron.", err);
}

/* ---- all tables ---- */

enum kl_rc kl__guard_server_tables(
    const struct kl_sql_ctx *ctx, const struct kl_plan *p, bool is_account_change, struct kl_err *err) {
    if (is_account_change) { /* an erasure also deletes the user's scheduled jobs */
        return KL_OK;
    }
    KL_TRY(check_accounts(p, err));
    if (!kl_cron_is_trusted(ctx->session->ns)) {
        return check_cron(ctx->cat, p, err);
    }
    if (p->kind == KL_PLAN_CREATE_TABLE) { /* the plan of a command is never shared */
        ((struct kl_table_def *)p->create)->options.flush_rows = KL_FLUSH_NEVER;
    }
    return KL_OK;
}

/* Describes an ALTER TABLE operation for the result message and the audit log. May be used from any thread. */
#include "catalog/retain/retain.h"
#include "catalog/sequence.h"
#include "ddl/ddl_internal.h"

/* Returns the SQL keyword for the object that a COMMENT statement applies to. */
static const char *comment_target(const struct kl_table *t, const struct kl_alter *a) {
    if (a->column.len > 0) {
        return "COLUMN";
    }
    if (a->index_id != 0) {
        return "INDEX OF";
    }
    if (kl_table_is_sequence(t)) {
        return "SEQUENCE";
    }
    return t->type == KL_TABLE_VIEW ? "VIEW" : "TABLE";
}

/* Returns the first keyword of a policy statement. */
static const char *policy_verb(const struct kl_alter *a) {
    if (a->old_policy == NULL) {
        return "CREATE";
    }
    return a->policy != NULL ? "ALTER" : "DROP";
}

void kl__ddl_describe_change(const struct kl_table *t, const struct kl_alter *a, struct kl_buf *out) {
    switch (a->op) {
    case KL_ALTER_ADD:
        kl_buf_printf(out, "ADD COLUMN %.*s ", KL_FMT(a->add.name));
        kl_type_sql_name(a->add.type, out);
        return;
    case KL_ALTER_DROP:
        kl_buf_printf(out, "DROP COLUMN %.*s", KL_FMT(a->column));
        return;
    case KL_ALTER_RENAME:
        kl_buf_printf(out, "RENAME COLUMN %.*s TO %.*s", KL_FMT(a->column), KL_FMT(a->new_name));
        return;
    case KL_ALTER_ACCESS:
        kl_buf_printf(out, "SET ACCESS LEVEL %s", kl_access_name(a->access));
        return;
    case KL_ALTER_TYPE:
        kl_buf_printf(out, "MODIFY COLUMN %.*s ", KL_FMT(a->column));
        kl_column_type_text(a->type, out);
        if (a->null == KL_ALTER_NULL_YES) {
            kl_buf_puts(out, " NULL");
        } else if (a->null == KL_ALTER_NULL_NO) {
            kl_buf_puts(out, " NOT NULL");
        }
        return;
    case KL_ALTER_SET_NOT_NULL:
        kl_buf_printf(out, "ALTER COLUMN %.*s SET NOT NULL", KL_FMT(a->column));
        return;
    case KL_ALTER_DROP_NOT_NULL:
        kl_buf_printf(out, "ALTER COLUMN %.*s DROP NOT NULL", KL_FMT(a->column));
        return;
    case KL_ALTER_SET_DEFAULT:
        kl_buf_printf(out, "ALTER COLUMN %.*s SET DEFAULT", KL_FMT(a->column));
        return;
    case KL_ALTER_DROP_DEFAULT:
        kl_buf_printf(out, "ALTER COLUMN %.*s DROP DEFAULT", KL_FMT(a->column));
        return;
    case KL_ALTER_RENAME_TABLE:
        kl_buf_printf(out, "RENAME TO %.*s", KL_FMT(a->new_name));
        return;
    case KL_ALTER_ADD_CHECK:
        kl_buf_printf(out, "ADD CONSTRAINT %.*s CHECK", KL_FMT(a->new_name));
        return;
    case KL_ALTER_ADD_FOREIGN_KEY:
        kl_buf_printf(out, "ADD FOREIGN KEY to %.*s", KL_FMT(a->foreign_key->parent));
        return;
    case KL_ALTER_ENABLE_TRIGGERS:
    case KL_ALTER_ENABLE_ALL:
        kl_buf_printf(out, "%s TRIGGER %.*s", a->disables ? "DISABLE" : "ENABLE", KL_FMT(a->column));
        if (a->column.len == 0) {
            kl_buf_puts(out, a->op == KL_ALTER_ENABLE_ALL ? "ALL" : "USER");
        }
        return;
    case KL_ALTER_USE_INDEX:
        kl_buf_printf(out, "ADD CONSTRAINT %.*s UNIQUE USING INDEX", KL_FMT(a->new_name));
        return;
    case KL_ALTER_DROP_DEPENDENTS:
    case KL_ALTER_USER_TYPE:
    case KL_ALTER_TRIGGER:
    case KL_ALTER_PRIVILEGES:
        return;
    case KL_ALTER_VALIDATE:
        kl_buf_printf(out, "VALIDATE CONSTRAINT %.*s", KL_FMT(a->column));
        return;
    case KL_ALTER_DEFERRAL:
        kl_buf_printf(out, "ALTER CONSTRAINT %.*s", KL_FMT(a->column));
        return;
    case KL_ALTER_ADD_KEY:
        kl_buf_puts(out, "ADD PRIMARY KEY");
        return;
    case KL_ALTER_RENAME_CONSTRAINT:
        kl_buf_printf(out, "RENAME CONSTRAINT %.*s TO %.*s", KL_FMT(a->column), KL_FMT(a->new_name));
        return;
    case KL_ALTER_DROP_KEY:
    case KL_ALTER_DROP_CHECK:
        kl_buf_printf(out, "DROP CONSTRAINT %.*s", KL_FMT(a->column));
        return;
    case KL_ALTER_COMMENT:
        kl_buf_printf(out, "COMMENT ON %s %s", comment_target(t, a), t->qualified.ptr);
        return;
    case KL_ALTER_POLICY:
        kl_buf_printf(out, "%s POLICY \"%s\"", policy_verb(a), a->old_policy != NULL ? a->old_policy : a->policy->name);
        return;
    case KL_ALTER_OWNER:
        kl_buf_printf(out, "SET OWNER_COLUMN %.*s", KL_FMT(a->column.len > 0 ? a->column : KL_S("NULL")));
        if (a->column.len > 0) {
            kl_buf_printf(out, ", ON_ERASE %s", kl_on_erase_name(a->on_erase));
        }
        return;
    case KL_ALTER_QUOTAS:
        kl_quotas_text(&a->quotas, a->sets_writes, a->sets_bytes, out);
        return;
    case KL_ALTER_RETAIN:
        kl_retain_text(a->retain_seconds, a->column, out);
        return;
    case KL_ALTER_ARCHIVING:
        kl_buf_puts(out, "SET");
        if (a->archiving.sets_flush) {
            kl_buf_puts(out, " FLUSH_POLICY");
        }
        if (a->archiving.storage_id != NULL) {
            kl_buf_printf(out, " STORAGE_ID %s", a->archiving.storage_id);
        }
        if (a->archiving.retention_hours > 0) {
            kl_buf_printf(out, " DELETED_RETENTION_HOURS %u", a->archiving.retention_hours);
        }
        if (a->archiving.purge_days > 0) {
            kl_buf_puts(out, " PURGE_WITHIN ");
            kl_history_text(a->archiving.purge_days * 86400, out);
        }
        return;
    case KL_ALTER_HISTORY:
        kl_buf_puts(out, "SET HISTORY ");
        if (a->ignores_history) {
            kl_buf_puts(out, "'ignore'");
        } else {
            kl_history_text(a->history_seconds, out);
        }
        return;
    case KL_ALTER_SHARE_HISTORY:
        kl_buf_printf(out, "SET SHARE_HISTORY %s", a->shares_history ? "true" : "false");
        return;
    case KL_ALTER_SECURITY_INVOKER:
        kl_buf_puts(out, "SET security_invoker");
        return;
    case KL_ALTER_ROW_SECURITY:
        kl_buf_printf(out, "%s ROW LEVEL SECURITY", a->row_security == KL_ROW_SECURITY_ENABLED ? "ENABLE" : "DISABLE");
        return;
    case KL_ALTER_FORCE_ROW_SECURITY:
        kl_buf_printf(out, "%s ROW LEVEL SECURITY", a->force ? "FORCE" : "NO FORCE");
        return;
    }
}

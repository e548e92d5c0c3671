/* Changes and prints the privileges of a table. See privilege.h. */
#include "catalog/privilege.h"
#include "catalog/internal.h"

const char *kl_privilege_name(unsigned privilege) {
    static const char *const names[] = {"SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"};
    KL_ASSERT(privilege != 0 && privilege <= KL_PRIVILEGE_TRUNCATE);
    return names[__builtin_ctz(privilege)];
}

unsigned kl_column_privileges(const struct kl_table *t, size_t col, unsigned grantee) {
    for (size_t i = 0; i < t->privileges.n_columns; i++) {
        if (t->privileges.columns[i].column_id == t->cols[col].id) {
            return t->privileges.columns[i].granted[grantee];
        }
    }
    return 0;
}

enum kl_rc kl_catalog__change_privileges(const struct kl_table *t, const struct kl_privilege_change *change,
    struct kl_arena *arena, struct kl_privileges *ret, bool *ret_changed, struct kl_err *err) {
    struct kl_column_grant *columns = KL_ARENA_ARRAY(arena, struct kl_column_grant, t->n_cols);
    if (columns == NULL) {
        return kl_catalog__too_large(err);
    }
    *ret = (struct kl_privileges){.columns = columns};
    *ret_changed = false;
    for (unsigned g = 0; g < KL_USER_ROLES; g++) {
        bool is_named = change->roles & 1u << g;
        unsigned on_table = is_named ? change->on_table : 0, old = t->privileges.revoked[g];
        ret->revoked[g] = (uint8_t)(change->revokes ? old | on_table : old & ~on_table);
        *ret_changed |= ret->revoked[g] != old;

        for (size_t i = 0; i < t->n_cols; i++) {
            unsigned on_column = is_named ? change->on_columns[i] : 0, had = kl_column_privileges(t, i, g);
            if (change->revokes && on_column & ~(unsigned)ret->revoked[g]) {
                /* PostgreSQL accepts this and leaves the column writable, which the author cannot have intended. */
                kl_fail(err, KL_E_EXEC,
                    "cannot revoke a privilege on column \"%s\" from a role that has it on all of table %s",
                    t->cols[i].name, t->qualified.ptr);
                kl_err_hint(err, "Revoke the privilege on the table, and then grant it on the other columns.");
                return KL_E_EXEC;
            }
            /* As in PostgreSQL, revoking a privilege on the table also revokes it on each column. */
            unsigned has = change->revokes ? had & ~(on_column | on_table) : had | on_column;
            columns[i].granted[g] = (uint8_t)(has & ret->revoked[g]);
            *ret_changed |= columns[i].granted[g] != had;
        }
    }

    for (size_t i = 0; i < t->n_cols; i++) {
        columns[i].column_id = t->cols[i].id;
        if (columns[i].granted[KL_GRANTEE_ANONYMOUS] != 0 || columns[i].granted[KL_GRANTEE_USER] != 0) {
            columns[ret->n_columns++] = columns[i];
        }
    }
    return KL_OK;
}

/* ---- privileges as SQL ---- */

/* Appends the GRANT of one privilege on the columns that have it, if there are any. */
static void put_column_grant(
    const struct kl_table *t, struct kl_slice name, unsigned grantee, unsigned privilege, struct kl_buf *out) {
    size_t n = 0;
    for (size_t i = 0; i < t->n_cols; i++) {
        if (!(kl_column_privileges(t, i, grantee) & privilege)) {
            continue;
        }
        if (n++ == 0) {
            kl_buf_printf(out, ";\nGRANT %s (", kl_privilege_name(privilege));
        } else {
            kl_buf_puts(out, ", ");
        }
        kl_name_to_sql(kl_slice_str(t->cols[i].name), out);
    }
    if (n > 0) {
        kl_buf_printf(out, ") ON %.*s TO ", KL_FMT(name));
        kl_policy_roles_text(1u << grantee, "", out);
    }
}

void kl_table_privileges_text(const struct kl_table *t, struct kl_slice name, struct kl_buf *out) {
    for (unsigned g = 0; g < KL_USER_ROLES; g++) {
        if (t->privileges.revoked[g] == 0) {
            continue;
        }
        const char *separator = ";\nREVOKE ";
        for (unsigned privilege = 1; privilege < KL_PRIVILEGE_ALL; privilege <<= 1) {
            if (t->privileges.revoked[g] & privilege) {
                kl_buf_printf(out, "%s%s", separator, kl_privilege_name(privilege));
                separator = ", ";
            }
        }
        kl_buf_printf(out, " ON %.*s FROM ", KL_FMT(name));
        kl_policy_roles_text(1u << g, "", out);
        put_column_grant(t, name, g, KL_PRIVILEGE_INSERT, out);
        put_column_grant(t, name, g, KL_PRIVILEGE_UPDATE, out);
    }
}

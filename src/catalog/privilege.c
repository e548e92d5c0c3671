/* Changes and prints the privileges of a table. See privilege.h. */
#include "catalog/privilege.h"
#include "catalog/allow_list.h"
#include "catalog/internal.h"
#include "catalog/sequence.h"
#include "catalog/sequence_privilege.h"

const char *kl_privilege_name(unsigned privilege) {
    static const char *const names[] = {"SELECT", "INSERT", "UPDATE", "DELETE", "TRUNCATE"};
    KL_ASSERT(privilege != 0 && privilege <= KL_PRIVILEGE_TRUNCATE);
    return names[__builtin_ctz(privilege)];
}

static unsigned column_grants(const struct kl_table *t, size_t col, unsigned grantee) {
    for (size_t i = 0; i < t->privileges.n_columns; i++) {
        if (t->privileges.columns[i].column_id == t->cols[col].id) {
            return t->privileges.columns[i].granted[grantee];
        }
    }
    return 0;
}

unsigned kl_column_privileges(const struct kl_table *t, size_t col, unsigned role) {
    KL_ASSERT(role < KL_ROLES);
    return (column_grants(t, col, role) | column_grants(t, col, KL_GRANTEE_PUBLIC)) & t->privileges.revoked[role];
}

/* Returns a grantee's privileges after a change that names those in `named`. */
static uint8_t apply(const struct kl_privilege_change *change, unsigned grantee, unsigned had, unsigned named) {
    if (!(change->grantees & 1u << grantee)) {
        return (uint8_t)had;
    }
    return (uint8_t)(change->revokes ? had & ~named : had | named);
}

/* Rejects a REVOKE on a column from a role that has the privilege on the table. PostgreSQL accepts this and leaves the
 * column writable, which the author cannot have intended. */
static enum kl_rc check_columns(
    const struct kl_table *t, const struct kl_privilege_change *change, unsigned revoked, struct kl_err *err) {
    for (size_t i = 0; change->revokes && i < t->n_cols; i++) {
        if (change->on_columns[i] & ~revoked) {
            kl_fail(err, KL_E_EXEC,
                "cannot revoke a privilege on column \"%s\" from a role that has it on all of table %s",
                t->cols[i].name, t->qualified.ptr);
            kl_err_hint(err, "Revoke the privilege on the table, and then grant it on the other columns.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Rejects a REVOKE from service_role if it would keep a privilege through a grant on a column to PUBLIC. */
static enum kl_rc check_public_columns(
    const struct kl_table *t, const struct kl_privilege_change *change, struct kl_err *err) {
    bool spares_public =
        change->revokes && change->grantees & KL_POLICY_TO_SERVICE && !(change->grantees & KL_GRANTED_TO_PUBLIC);
    for (size_t i = 0; spares_public && i < t->n_cols; i++) {
        if (column_grants(t, i, KL_GRANTEE_PUBLIC) & (change->on_table | change->on_columns[i])) {
            kl_fail(err, KL_E_EXEC, "cannot revoke a privilege that PUBLIC has on column \"%s\" of table %s",
                t->cols[i].name, t->qualified.ptr);
            kl_err_hint(err, "Revoke it from PUBLIC too, and then grant it to the roles that need it.");
            return KL_E_EXEC;
        }
    }
    return KL_OK;
}

/* Returns the allowed operations that a DISALLOW removes entirely: those for which it names no column, or the last. */
static unsigned ended_operations(const struct kl_table *t, const struct kl_privilege_change *change) {
    unsigned named = 0, removed = 0, remaining = 0;
    for (size_t i = 0; i < t->n_cols; i++) {
        named |= change->on_columns[i];
        removed |= kl_column_operations(t, i) & change->on_columns[i];
        remaining |= kl_column_operations(t, i) & ~(unsigned)change->on_columns[i];
    }
    return change->on_table & (~named | (removed & ~remaining));
}

/* Returns a mask of allowed operations after a change that names those in `named`. */
static uint8_t apply_allow(const struct kl_privilege_change *change, unsigned had, unsigned named) {
    if (!change->is_allow) {
        return (uint8_t)had;
    }
    return (uint8_t)(change->revokes ? had & ~named : had | named);
}

enum kl_rc kl_catalog__change_privileges(const struct kl_table *t, const struct kl_privilege_change *change,
    struct kl_arena *arena, struct kl_privileges *ret, bool *ret_changed, struct kl_err *err) {
    struct kl_column_grant *columns = KL_ARENA_ARRAY(arena, struct kl_column_grant, t->n_cols);
    if (columns == NULL) {
        return kl_catalog__too_large(err);
    }
    *ret = (struct kl_privileges){.columns = columns};
    *ret_changed = change->renews;
    for (unsigned g = 0; g < KL_GRANTEES; g++) {
        ret->granted[g] = apply(change, g, t->privileges.granted[g], change->on_table);
        *ret_changed |= ret->granted[g] != t->privileges.granted[g];
    }

    /* Once a statement has covered a role of users and a privilege, only the grants decide whether the role has it. For
     * service_role, the latest statement decides. */
    KL_TRY(check_public_columns(t, change, err));
    for (unsigned role = 0; role < KL_ROLES; role++) {
        ret->revoked[role] = t->privileges.revoked[role];
        bool follows_public = !change->revokes || role != KL_GRANTEE_SERVICE;
        if ((follows_public ? kl_grantee_roles(change->grantees) : change->grantees) & 1u << role) {
            ret->revoked[role] |= change->on_table;
            if (role != KL_GRANTEE_SERVICE) {
                ret->revoked[role] &= (uint8_t) ~(ret->granted[role] | ret->granted[KL_GRANTEE_PUBLIC]);
            } else if (!change->revokes) {
                ret->revoked[role] &= (uint8_t)~change->on_table;
            }
            *ret_changed |= ret->revoked[role] != t->privileges.revoked[role];
            KL_TRY(check_columns(t, change, ret->revoked[role], err));
        }
    }

    const unsigned allowed = kl_table_operations(t), ended = change->revokes ? ended_operations(t, change) : 0;
    ret->allowed = apply_allow(change, allowed, change->revokes ? ended : change->on_table);
    ret->returning = apply_allow(change, t->privileges.returning & allowed, change->returning) & ret->allowed;
    *ret_changed |= ret->allowed != t->privileges.allowed || ret->returning != t->privileges.returning;

    /* As in PostgreSQL, revoking a privilege on the table also revokes it on each column. */
    for (size_t i = 0; i < t->n_cols; i++) {
        struct kl_column_grant *column = &columns[ret->n_columns];
        unsigned named = change->on_columns[i] | (change->revokes ? change->on_table : 0), any = 0;
        column->column_id = t->cols[i].id;
        for (unsigned g = 0; g < KL_GRANTEES; g++) {
            unsigned had = column_grants(t, i, g);
            column->granted[g] = apply(change, g, had, named);
            any |= column->granted[g];
            *ret_changed |= column->granted[g] != had;
        }
        column->allowed = apply_allow(change, kl_column_operations(t, i), change->on_columns[i] | ended);
        *ret_changed |= column->allowed != kl_column_operations(t, i);
        ret->n_columns += (any | column->allowed) != 0;
    }
    return KL_OK;
}

/* ---- privileges as SQL ---- */

void kl_grantees_text(unsigned grantees, struct kl_buf *out) {
    for (unsigned g = 0; g < KL_GRANTEES; g++) {
        if (grantees & 1u << g) {
            kl_policy_roles_text(kl_grantee_roles(1u << g), "", out);
            kl_buf_puts(out, grantees >> g > 1 ? ", " : "");
        }
    }
}

/* Appends the GRANT of one privilege on the columns that have it, if there are any. */
static void put_column_grant(const struct kl_table *t, struct kl_slice name, unsigned grantee, unsigned privilege,
    bool only_restrictions, struct kl_buf *out) {
    size_t n = 0;
    for (size_t i = 0; i < t->n_cols; i++) {
        unsigned granted = only_restrictions ? kl_column_privileges(t, i, grantee) : column_grants(t, i, grantee);
        if (!(granted & privilege)) {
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
        kl_grantees_text(1u << grantee, out);
    }
}

/* Appends a GRANT or REVOKE on the whole table, unless `privileges` is empty. */
static void put_statement(
    bool revokes, unsigned privileges, struct kl_slice name, unsigned grantee, struct kl_buf *out) {
    if (!(privileges & KL_PRIVILEGE_ALL)) {
        return;
    }
    const char *separator = revokes ? ";\nREVOKE " : ";\nGRANT ";
    for (unsigned privilege = 1; privilege < KL_PRIVILEGE_ALL; privilege <<= 1) {
        if (privileges & privilege) {
            kl_buf_printf(out, "%s%s", separator, kl_privilege_name(privilege));
            separator = ", ";
        }
    }
    kl_buf_printf(out, " ON %.*s %s ", KL_FMT(name), revokes ? "FROM" : "TO");
    kl_grantees_text(1u << grantee, out);
}

void kl_table_privileges_text(
    const struct kl_table *t, struct kl_slice name, bool only_restrictions, struct kl_buf *out) {
    /* A GRANT to PUBLIC would undo a REVOKE from service_role, so it comes first. */
    put_statement(
        false, only_restrictions ? 0 : t->privileges.granted[KL_GRANTEE_PUBLIC], name, KL_GRANTEE_PUBLIC, out);
    for (unsigned g = 0; g < (only_restrictions ? KL_ROLES : KL_GRANTEES); g++) {
        if (g < KL_ROLES) {
            put_statement(true, t->privileges.revoked[g], name, g, out);
            put_statement(false, only_restrictions ? 0 : t->privileges.granted[g], name, g, out);
        }
        put_column_grant(t, name, g, KL_PRIVILEGE_INSERT, only_restrictions, out);
        put_column_grant(t, name, g, KL_PRIVILEGE_UPDATE, only_restrictions, out);
    }
}

/* ---- sequences ---- */

struct kl_slice kl_column_sequence_name(const struct kl_table *t, const struct kl_column *c) {
    if (c->def.kind != KL_DEFAULT_SEQUENCE) {
        return KL_SLICE_NONE;
    }
    return kl_table_is_sequence(t) ? kl_slice_str(t->name) : kl_val_slice(&c->def.value);
}

static void put_sequence_statement(
    bool revokes, unsigned privileges, struct kl_slice names, unsigned grantee, struct kl_buf *out) {
    static const char *const lists[] = {
        NULL, "SELECT", "USAGE", "SELECT, USAGE", "UPDATE", "SELECT, UPDATE", "USAGE, UPDATE", "ALL"};
    const char *list = lists[privileges / KL_SEQUENCE_SELECT];
    if (list != NULL && names.len > 0) {
        kl_buf_printf(out, ";\n%s %s ON SEQUENCE %.*s %s ", revokes ? "REVOKE" : "GRANT", list, KL_FMT(names),
            revokes ? "FROM" : "TO");
        kl_grantees_text(1u << grantee, out);
    }
}

void kl_sequence_privileges_text(const struct kl_table *t, struct kl_buf *out) {
    kl_auto_buf names = {0};
    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        const struct kl_slice name = kl_column_sequence_name(t, c);
        if (name.len > 0) {
            kl_buf_puts(&names, names.len > 0 ? ", " : "");
            kl_name_to_sql(kl_slice_str(t->ns), &names);
            kl_buf_putc(&names, '.');
            kl_name_to_sql(name, &names);
        }
    }

    out->failed |= names.failed;
    put_sequence_statement(
        false, t->privileges.granted[KL_GRANTEE_PUBLIC], kl_buf_view(&names), KL_GRANTEE_PUBLIC, out);
    for (unsigned g = 0; g < KL_ROLES; g++) {
        put_sequence_statement(true, t->privileges.revoked[g], kl_buf_view(&names), g, out);
        put_sequence_statement(false, t->privileges.granted[g], kl_buf_view(&names), g, out);
    }
}

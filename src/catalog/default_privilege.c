/* Default privileges, which a table, function or schema receives when it is created. See privilege.h.
 *
 * They are stored in the record of their namespace. The global ones are stored in that of "default", which always
 * exists. Objects have no owner, so the defaults apply regardless of the account that creates an object. */
#include "catalog/internal.h"
#include "catalog/privilege.h"

#define GLOBAL_NAMESPACE "default"

enum kl_rc kl_cat_change_default_privileges(
    struct kl_catalog *c, struct kl_slice ns, const struct kl_privilege_change *change, struct kl_err *err) {
    const struct kl_namespace *old;
    KL_TRY(kl_catalog__find_namespace(c, ns.len > 0 ? ns : KL_S(GLOBAL_NAMESPACE), &old, err));
    struct kl_namespace changed = *old;
    struct kl_default_privileges *d = ns.len > 0 ? &changed.own_privileges : &changed.global_privileges;
    uint8_t *adds = change->revokes ? d->revoked : d->granted, *removes = change->revokes ? d->granted : d->revoked;
    for (unsigned i = 0; i < KL_GRANTEES; i++) {
        uint8_t privileges = change->grantees & 1u << i ? change->on_table : 0;
        adds[i] |= privileges;
        removes[i] &= (uint8_t)~privileges;
    }

    struct kl_catalog__ns *next =
        kl_catalog__ns_new(kl_slice_str(old->name), kl_slice_str(old->options_json), old->created_us, old->n_tables);
    kl_catalog__store_namespace(c, kl_catalog__ns_with_objects(next, &changed));
    return KL_OK;
}

struct kl_default_privileges kl_cat_default_privileges(const struct kl_cat *cat, struct kl_slice ns) {
    const struct kl_namespace *global = kl_cat_namespace(cat, KL_S(GLOBAL_NAMESPACE)), *own = kl_cat_namespace(cat, ns);
    struct kl_default_privileges d = {0};
    if (global == NULL || kl_temporary_number(ns) != 0) {
        return d;
    }

    d = global->global_privileges;
    for (unsigned i = 0; own != NULL && i < KL_GRANTEES; i++) {
        /* As in PostgreSQL, a namespace cannot revoke what is granted globally, which initially includes EXECUTE. The
         * initial privileges on tables count as those of the namespace, as on Supabase. */
        uint8_t granted = own->own_privileges.granted[i];
        uint8_t revoked = own->own_privileges.revoked[i] & KL_PRIVILEGE_ALL & ~d.granted[i];
        d.granted[i] |= granted;
        d.revoked[i] = (uint8_t)((d.revoked[i] & ~granted) | revoked);
    }
    return d;
}

/* ---- default privileges as SQL ---- */

/* Appends a statement for privileges of one kind of object, unless there are none. `schema` is NULL for all. */
static void put_statement(const char *schema, bool revokes, unsigned privileges, unsigned grantee, struct kl_buf *out) {
    if (privileges == 0) {
        return;
    }
    kl_buf_puts(out, out->len > 0 ? ";\nALTER DEFAULT PRIVILEGES" : "ALTER DEFAULT PRIVILEGES");
    if (schema != NULL) {
        kl_buf_puts(out, " IN SCHEMA ");
        kl_name_print(schema, out);
    }

    const char *separator = revokes ? " REVOKE " : " GRANT ";
    if (privileges & KL_PRIVILEGE_ALL) {
        for (unsigned privilege = 1; privilege < KL_PRIVILEGE_ALL; privilege <<= 1) {
            if (privileges & privilege) {
                kl_buf_printf(out, "%s%s", separator, kl_privilege_name(privilege));
                separator = ", ";
            }
        }
        kl_buf_puts(out, " ON TABLES");
    } else {
        kl_buf_puts(out, separator);
        kl_buf_puts(out, privileges == KL_PRIVILEGE_EXECUTE ? "EXECUTE ON FUNCTIONS" : "USAGE ON SCHEMAS");
    }
    kl_buf_puts(out, revokes ? " FROM " : " TO ");
    kl_grantees_text(grantee, out);
}

static void put_statements(const char *schema, const struct kl_default_privileges *d, struct kl_buf *out) {
    static const unsigned kinds[] = {KL_PRIVILEGE_ALL, KL_PRIVILEGE_EXECUTE, KL_PRIVILEGE_USAGE};
    for (unsigned g = 0; g < KL_GRANTEES; g++) {
        for (size_t i = 0; i < KL_LEN(kinds); i++) {
            put_statement(schema, false, d->granted[g] & kinds[i], 1u << g, out);
            put_statement(schema, true, d->revoked[g] & kinds[i], 1u << g, out);
        }
    }
}

void kl_default_privileges_text(const struct kl_cat *cat, const struct kl_namespace *ns, struct kl_buf *out) {
    put_statements(NULL, &ns->global_privileges, out);
    put_statements(kl_cat_schema_name(cat, ns->name), &ns->own_privileges, out);
}

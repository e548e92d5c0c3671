/* The privileges that GRANT and REVOKE change. They are stored in the record of their object, so replication,
 * transactions and backups cover them. A change creates a schema version, which invalidates plans and live queries.
 *
 * As in PostgreSQL, PUBLIC is a grantee of its own, and REVOKE removes only the grants to the grantees that it names.
 * The initial privileges on a table have no grantee, so any REVOKE that covers a role of users removes them. The
 * initial EXECUTE on a function belongs to PUBLIC, but a REVOKE that names a role excludes that role from it.
 *
 * service_role loses a privilege on a table or a namespace only through a REVOKE that names it. Such a REVOKE overrides
 * every earlier grant, also one to PUBLIC.
 *
 * A privilege is necessary but not sufficient: the caller's role and the table's policies must allow the access too.
 * auth/privilege.h decides to whom privileges apply. Any thread. */
#ifndef KL_CATALOG_PRIVILEGE_H
#define KL_CATALOG_PRIVILEGE_H

#include "catalog/routine.h"

#define KL_ALL_GRANTEES ((1u << KL_GRANTEES) - 1)
#define KL_GRANTEE_BITS (KL_ALL_GRANTEES | KL_DENIED_TO(KL_POLICY_TO_PUBLIC))
#define KL_COLUMN_PRIVILEGES (KL_PRIVILEGE_INSERT | KL_PRIVILEGE_UPDATE)

struct kl_column_grant {
    uint32_t column_id; /* may identify a dropped column, because IDs are never reused */
    uint8_t granted[KL_GRANTEES];
    uint8_t allowed; /* the allowed operations that name the column */
};

/* The effect of one GRANT, REVOKE, ALLOW or DISALLOW on one object. */
struct kl_privilege_change {
    bool revokes;
    bool renews;         /* creates a schema version even if the privileges stay the same */
    uint8_t grantees;    /* mask of enum kl_grantee */
    uint8_t on_table;    /* bit mask of enum kl_privilege */
    uint8_t *on_columns; /* one such mask for each column of the table */
    bool is_allow;       /* changes the allowed operations, which have no grantees */
    uint8_t returning;   /* the operations to which RETURNING applies */
};

/* Returns the name of one privilege, such as "SELECT". */
const char *kl_privilege_name(unsigned privilege);
/* Returns true if any role lacks a privilege on the table. */
static inline bool kl_table_has_revoked(const struct kl_table *t) {
    const uint8_t *revoked = t->privileges.revoked;
    return (revoked[KL_GRANTEE_ANONYMOUS] | revoked[KL_GRANTEE_USER] | revoked[KL_GRANTEE_SERVICE]) != 0;
}
/* Returns true if no GRANT, REVOKE or ALLOW is in effect on the table. */
bool kl_table_has_initial_privileges(const struct kl_table *t);
/* Returns the privileges that a role has on the column with index `col`, but not on the whole table. */
unsigned kl_column_privileges(const struct kl_table *t, size_t col, unsigned role);
/* Appends the names in a mask of grantees, separated by commas. */
void kl_grantees_text(unsigned grantees, struct kl_buf *out);
/* Appends the statements that restore the table's privileges, each preceded by a semicolon and a newline. `name` is the
 * table's name as SQL. `only_restrictions` omits the grants that are not exceptions to a REVOKE. */
void kl_table_privileges_text(
    const struct kl_table *t, struct kl_slice name, bool only_restrictions, struct kl_buf *out);

/* ---- namespaces (usage.c) ---- */
/* Returns the roles (enum kl_policy_role) that have USAGE. service_role needs no grant. */
static inline unsigned kl_usage_roles(unsigned grantees) { return kl_grantee_roles(grantees | KL_POLICY_TO_SERVICE); }
/* Returns true if a role lacks USAGE on the namespace. */
static inline bool kl_namespace_is_restricted(const struct kl_namespace *ns) {
    return kl_usage_roles(ns->usage) != KL_POLICY_TO_PUBLIC;
}
/* Returns true if USAGE differs for a namespace that both snapshots have. */
bool kl_cat_usage_differs(const struct kl_cat *a, const struct kl_cat *b);
/* Replaces the grantees that have USAGE on a namespace. Call it after kl_catalog_begin. */
enum kl_rc kl_cat_set_usage(
    struct kl_catalog *c, struct kl_slice ns, unsigned grantees, int64_t now_us, struct kl_err *err);
/* Appends the statements that restore USAGE on a namespace, with a semicolon after any earlier text. */
void kl_usage_text(const struct kl_cat *cat, const struct kl_namespace *ns, struct kl_buf *out);

/* ---- default privileges (default_privilege.c) ---- */
/* Applies ALTER DEFAULT PRIVILEGES to the namespace `ns`, or to all namespaces if that is empty. change->on_table may
 * include KL_PRIVILEGE_EXECUTE and KL_PRIVILEGE_USAGE. Call it after kl_catalog_begin. */
enum kl_rc kl_cat_change_default_privileges(
    struct kl_catalog *c, struct kl_slice ns, const struct kl_privilege_change *change, struct kl_err *err);
/* Returns the privileges of a new object in the namespace, whose own settings add to the global ones. They do not
 * apply to temporary objects. */
struct kl_default_privileges kl_cat_default_privileges(const struct kl_cat *cat, struct kl_slice ns);
/* Appends the statements that restore the default privileges that a namespace stores, separated by semicolons. */
void kl_default_privileges_text(const struct kl_cat *cat, const struct kl_namespace *ns, struct kl_buf *out);

/* ---- internal to catalog/ ---- */
/* Stores in *ret the privileges of `t` after the change, allocated in `arena`, and reports whether they differ. */
enum kl_rc kl_catalog__change_privileges(const struct kl_table *t, const struct kl_privilege_change *change,
    struct kl_arena *arena, struct kl_privileges *ret, bool *ret_changed, struct kl_err *err);
/* Appends the table's privileges to its record. */
void kl_catalog__privileges_encode(struct kl_buf *out, const struct kl_table *t);
/* Decodes the privileges of `t` into its arena. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on failure. */
enum kl_rc kl_catalog__privileges_decode(struct kl_reader *r, struct kl_table *t);

#endif

/* Implements has_table_privilege() and the related functions. A call with ([role,] object, 'privilege, privilege')
 * returns true if any of the listed privileges is held. The role must be one that the caller can see. */
#include "auth/privilege.h"
#include "catalog/sequence_privilege.h"
#include "sql/bind/routine/routine.h"
#include "system/pg_catalog/internal.h"

struct privilege {
    const char *name; /* name of the privilege; NULL terminates a list */
    bool held;
};

/* Sets *ret to a session for the role in the first argument, or to the caller's session if the call names no role. n is
 * the number of arguments of the form without a role. */
static enum kl_rc resolve_role(struct kl__pg_call *f, size_t n, struct kl_session *ret) {
    const struct kl__pg_object *role = NULL;
    *ret = *f->catalog->session;
    if (f->n > n && kl_slice_eq_str(kl_val_slice(&f->args[0]), "public")) {
        *ret = (struct kl_session){.role = KL_ROLE_ANONYMOUS};
    } else if (f->n > n) {
        KL_TRY(kl__pg_argument(f, 0, KL__PG_ROLE, &role));
    }
    *ret = role != NULL ? kl__pg_session_of(role) : *ret;
    return KL_OK;
}

/* Sets the result to true if any privilege named in the last argument is marked as held in the list `known`. No
 * privilege is held WITH GRANT OPTION. */
static enum kl_rc holds_any(struct kl__pg_call *f, const struct privilege *known) {
    struct kl_slice rest = kl_val_slice(&f->args[f->n - 1]);
    bool held = false;
    for (const char *comma = ""; comma != NULL;) {
        comma = rest.len > 0 ? memchr(rest.ptr, ',', rest.len) : NULL;
        struct kl_slice item = kl_slice_trim(comma != NULL ? kl_slice_head(rest, (size_t)(comma - rest.ptr)) : rest);
        const char *blank = item.len > 0 ? memchr(item.ptr, ' ', item.len) : NULL;
        struct kl_slice name = blank != NULL ? kl_slice_head(item, (size_t)(blank - item.ptr)) : item;
        const struct privilege *p = known;
        while (p->name != NULL && !kl_slice_ieq_str(name, p->name)) {
            p++;
        }
        if (p->name == NULL) {
            return kl_fail(f->err, KL_E_INVALID_PARAMETER, "unrecognized privilege type: \"%.*s\"",
                KL_FMT(kl_utf8_cut(item, 100)));
        }
        held |= p->held && blank == NULL;
        rest = comma != NULL ? kl_slice_from(rest, (size_t)(comma - rest.ptr) + 1) : rest;
    }
    return kl__pg_return_bool(f, held);
}

/* Returns the index of the column with this name or number, or KL_WHOLE_TABLE if there is none, as for _seq. */
static int find_column(const struct kl_table *t, struct kl_slice name) {
    int64_t number;
    bool is_number = kl_parse_i64(name, &number);
    for (size_t i = 0; i < t->n_cols; i++) {
        if (is_number ? kl_pg_attnum(t, &t->cols[i]) == number : kl_slice_ieq_str(name, t->cols[i].name)) {
            return (int)i;
        }
    }
    return KL_WHOLE_TABLE;
}

/* Returns true if a role has not lost a privilege on a sequence of t, and either has an explicit grant or may use the
 * table in the way that `implied_by` names. */
static bool has_sequence_privilege(
    const struct kl_session *s, const struct kl_table *t, unsigned privilege, enum kl__pg_privilege implied_by) {
    const unsigned grantee = s->role == KL_ROLE_ANONYMOUS ? KL_GRANTEE_ANONYMOUS : KL_GRANTEE_USER;
    const bool is_granted = (t->privileges.granted[grantee] | t->privileges.granted[KL_GRANTEE_PUBLIC]) & privilege;
    return kl_auth_has_privilege(s, t, (enum kl_privilege)privilege, KL_WHOLE_TABLE) &&
           ((is_granted && !kl_table_is_for_admins(t)) || kl__pg_has_privilege(s, t, implied_by));
}

/* Tests whether a role has any of the named privileges on a table. The table is the nth argument from the end. If a
 * column follows it, that column replaces `col`. */
static enum kl_rc check_table_privilege(struct kl__pg_call *f, size_t n, int col) {
    struct kl_session s;
    const struct kl__pg_object *o;
    KL_TRY(resolve_role(f, n, &s));
    KL_TRY(kl__pg_argument(f, f->n - n, KL__PG_CLASS, &o));
    if (o == NULL) {
        return KL_OK;
    }
    const struct kl_table *t = o->table;
    if (o->letter == 'S') {
        return holds_any(
            f, (struct privilege[]){{"select", has_sequence_privilege(&s, t, KL_SEQUENCE_SELECT, KL__PG_SELECT)},
                   {"usage", has_sequence_privilege(&s, t, KL_SEQUENCE_USAGE, KL__PG_INSERT)},
                   {"update", has_sequence_privilege(&s, t, KL_SEQUENCE_UPDATE, KL__PG_UPDATE)}, {"insert", false},
                   {"delete", false}, {"truncate", false}, {"references", false}, {"trigger", false}, {NULL}});
    }
    if (n == 3) {
        col = find_column(t, kl_val_slice(&f->args[f->n - 2]));
    }
    return holds_any(f, (struct privilege[]){{"select", kl__pg_has_privilege(&s, t, KL__PG_SELECT)},
                            {"insert", kl__pg_has_column_privilege(&s, t, KL__PG_INSERT, col)},
                            {"update", kl__pg_has_column_privilege(&s, t, KL__PG_UPDATE, col)},
                            {"delete", kl__pg_has_privilege(&s, t, KL__PG_DELETE)},
                            {"truncate", kl__pg_has_privilege(&s, t, KL__PG_TRUNCATE)},
                            {"references", kl__pg_has_privilege(&s, t, KL__PG_ALTER)}, {"trigger", false},
                            {"rule", false}, {"usage", kl__pg_has_privilege(&s, t, KL__PG_INSERT)}, {NULL}});
}

enum kl_rc kl__pg_call_table_privilege(struct kl__pg_call *f) { return check_table_privilege(f, 2, KL_WHOLE_TABLE); }

enum kl_rc kl__pg_call_any_column_privilege(struct kl__pg_call *f) {
    return check_table_privilege(f, 2, KL_ANY_COLUMN);
}

enum kl_rc kl__pg_call_column_privilege(struct kl__pg_call *f) { return check_table_privilege(f, 3, KL_WHOLE_TABLE); }

enum kl_rc kl__pg_call_function_privilege(struct kl__pg_call *f) {
    struct kl_session s;
    const struct kl__pg_object *o = NULL;
    KL_TRY(resolve_role(f, 2, &s));
    KL_TRY(kl__pg_argument(f, f->n - 2, KL__PG_FUNCTION, &o));

    unsigned roles = KL_POLICY_TO_PUBLIC;
    if (o != NULL && o->function != NULL) {
        struct kl_function_header header;
        KL_TRY(kl_sql_function_header(o->function->definition, f->arena, &header, f->err));
        roles = kl_sql_function_roles(o->function, &header);
    }
    return holds_any(f, (struct privilege[]){{"execute", kl_auth_may_execute(&s, roles)}, {NULL}});
}

enum kl_rc kl__pg_call_schema_privilege(struct kl__pg_call *f) {
    struct kl_session s;
    const struct kl__pg_object *o;
    KL_TRY(resolve_role(f, 2, &s));
    KL_TRY(kl__pg_argument(f, f->n - 2, KL__PG_SCHEMA, &o));
    if (o == NULL) {
        return KL_OK;
    }
    struct kl_slice name = kl_slice_str(o->name);
    bool uses = kl_auth_may_use_namespace(s.role, name, NULL) == KL_OK &&
                kl_auth_has_function_usage(&s, f->catalog->cat, kl_cat_resolve_namespace(f->catalog->cat, name));
    bool creates = uses && !kl_namespace_is_system(name) && !kl_auth_is_bound(&s) &&
                   kl_auth_may_create(s.role, KL_TABLE_USER, KL_ACCESS_PRIVATE, NULL) == KL_OK;
    return holds_any(f, (struct privilege[]){{"usage", uses}, {"create", creates}, {NULL}});
}

enum kl_rc kl__pg_call_database_privilege(struct kl__pg_call *f) {
    struct kl_session s;
    KL_TRY(resolve_role(f, 2, &s));
    bool temporary =
        !kl_auth_is_bound(&s) && kl_auth_may_create(s.role, KL_TABLE_USER, KL_ACCESS_PRIVATE, NULL) == KL_OK;
    return holds_any(
        f, (struct privilege[]){{"connect", true}, {"create", kl_auth_may(s.role, KL_MAY_NAMESPACE_DDL, NULL) == KL_OK},
               {"temp", temporary}, {"temporary", temporary}, {NULL}});
}

enum kl_rc kl__pg_call_has_role(struct kl__pg_call *f) {
    const struct kl__pg_object *role,
        *member = kl__pg_by_name(f->catalog, KL__PG_ROLE, NULL, f->catalog->session->user);
    if (f->n == 3) {
        KL_TRY(kl__pg_argument(f, 0, KL__PG_ROLE, &member));
    }
    KL_TRY(kl__pg_argument(f, f->n - 2, KL__PG_ROLE, &role));
    bool is_member = member != NULL && (member == role || kl_role_is_admin(member->account.role) ||
                                           kl__pg_group_of(f->catalog, member) == role);
    return holds_any(f, (struct privilege[]){{"member", is_member}, {"usage", is_member}, {NULL}});
}

/* Implements acldefault(), which returns PostgreSQL's initial privileges for a kind of object. */
enum kl_rc kl__pg_call_default_acl(struct kl__pg_call *f) {
    static const struct {
        const char *kind, *of_public, *of_owner;
    } defaults[] = {{"c", NULL, NULL}, {"r", NULL, "arwdDxt"}, {"s", NULL, "rwU"}, {"d", "Tc", "CTc"}, {"f", "X", "X"},
        {"l", "U", "U"}, {"L", NULL, "rw"}, {"n", NULL, "UC"}, {"p", NULL, "sA"}, {"t", NULL, "C"}, {"F", NULL, "U"},
        {"S", NULL, "U"}, {"T", "U", "U"}};
    size_t i = 0;
    while (i < KL_LEN(defaults) && !kl_slice_eq_str(kl_val_slice(&f->args[0]), defaults[i].kind)) {
        i++;
    }
    if (i == KL_LEN(defaults)) {
        return kl_fail(f->err, KL_E_INVALID_INPUT, "unrecognized object type abbreviation: %.*s",
            KL_FMT(kl_utf8_cut(kl_val_slice(&f->args[0]), 20)));
    }

    const struct kl__pg_object *owner;
    KL_TRY(kl__pg_argument(f, 1, KL__PG_ROLE, &owner));
    kl_buf_putc(&f->out, '[');
    if (owner != NULL && defaults[i].of_public != NULL) {
        kl_buf_printf(&f->out, "\"=%s/%s\",", defaults[i].of_public, owner->name);
    }
    if (owner != NULL && defaults[i].of_owner != NULL) {
        kl_buf_printf(&f->out, "\"%s=%s/%s\"", owner->name, defaults[i].of_owner, owner->name);
    }
    kl_buf_putc(&f->out, ']');
    return KL_OK;
}

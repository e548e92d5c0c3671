/* Parses CREATE, ALTER and DROP TYPE, and the name of an enum or domain as a column's type. */
#include "auth/privilege.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/postgres_rules.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"

static enum kl_rc take_label(struct kl_parser *p, const char **ret) {
    struct kl_slice s;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &s));
    *ret = kl_arena_dup(p->arena, s).ptr;
    KL_TRY_ALLOC(*ret, p->err);
    if (strlen(*ret) == s.len) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "an enum label cannot contain a NUL character");
}

enum kl_rc kl_sql__begin_type_statement(struct kl_parser *p, enum kl_plan_kind kind, enum kl_type_op op) {
    struct kl_type_change *x = KL_ARENA_NEW(p->arena, struct kl_type_change);
    struct kl_table_name name;
    enum kl_role role = p->ctx->session->role;
    KL_TRY_ALLOC(x, p->err);
    KL_TRY(kl_auth_may_create(role, KL_TABLE_SHARED, KL_ACCESS_PRIVATE, p->err));
    kl_sql__start_plan(p, kind);
    p->plan->if_exists = op == KL_TYPE_OP_DROP && kl_sql__take(p, "if exists");
    KL_TRY(kl_sql__take_qualified(p, op == KL_TYPE_OP_CREATE, &name));
    KL_TRY(kl_auth_may_use_namespace(role, name.ns, p->err));
    KL_TRY(op == KL_TYPE_OP_CREATE ? KL_OK : kl_auth_need_usage(p->ctx->session, p->ctx->cat, name.ns, p->err));
    *x = (struct kl_type_change){.op = op, .ns = name.ns, .name = name.name};
    p->plan->type_change = x;
    const struct kl_user_type *e = kl_cat_user_type(p->ctx->cat, name.ns, name.name);
    if (e != NULL) {
        KL_TRY(kl_sql__check_case(name.name, e->name, p->err));
    }
    for (size_t i = 0; e && op != KL_TYPE_OP_CREATE && i < kl_cat_n_tables(p->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(p->ctx->cat, i);
        if (kl_table_col_of_type(t, e) >= 0) {
            KL_TRY(kl_sql__may_alter(p, t));
        }
    }
    return kl_sql__table_label(p, &name, &p->plan->name);
}

enum kl_rc kl_sql__parse_create_type(struct kl_parser *p) {
    KL_TRY(kl_sql__begin_type_statement(p, KL_PLAN_CREATE_TYPE, KL_TYPE_OP_CREATE));
    struct kl_type_change *x = p->plan->type_change;
    KL_TRY(kl_sql__check_type_name(x->name, p->err));
    if (!kl_sql__take(p, "as enum")) {
        return kl_sql__unsupported_here(
            p, "CREATE TYPE of anything but an ENUM", "Use a JSON column to store a composite value.");
    }
    x->labels = KL_ARENA_ARRAY(p->arena, const char *, KL_ENUM_LABELS_MAX);
    KL_TRY_ALLOC(x->labels, p->err);
    KL_TRY(kl_sql__need_punct(p, '('));
    for (bool more = p->tok.punct != ')'; more; more = kl_sql__take_punct(p, ',')) {
        if (x->n_labels == KL_ENUM_LABELS_MAX) {
            return kl_fail(p->err, KL_E_TOO_LARGE, "an enum may have at most %d labels", KL_ENUM_LABELS_MAX);
        }
        KL_TRY(take_label(p, &x->labels[x->n_labels++]));
    }
    KL_TRY(kl_sql__need_punct(p, ')'));
    return kl_sql__need_end(p);
}

/* Checks that the caller may change the values in every column of the statement's type. */
static enum kl_rc may_replace_labels(struct kl_parser *p) {
    const struct kl_user_type *e = kl_cat_user_type(p->ctx->cat, p->plan->type_change->ns, p->plan->type_change->name);
    for (size_t i = 0; e && i < kl_cat_n_tables(p->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(p->ctx->cat, i);
        if (kl_table_col_of_type(t, e) >= 0) {
            KL_TRY(kl_sql__may_replace_values(p, t));
        }
    }
    return KL_OK;
}

enum kl_rc kl_sql__parse_alter_type(struct kl_parser *p) {
    KL_TRY(kl_sql__begin_type_statement(p, KL_PLAN_ALTER_TYPE, KL_TYPE_OP_ADD_VALUE));
    return kl_sql__take_type_action(p);
}

enum kl_rc kl_sql__take_type_action(struct kl_parser *p) {
    struct kl_type_change *x = p->plan->type_change;
    const struct kl_user_type *type = kl_cat_user_type(p->ctx->cat, x->ns, x->name);
    struct kl_parser ahead = *p;
    if (kl_sql__at_word(p, "owner") && type != NULL) {
        KL_TRY(kl_sql__take_owner(p, "ALTER TYPE"));
    } else if (type != NULL && type->domain != NULL && !kl_sql__take(&ahead, "rename to")) {
        return kl_fail_state(p->err, KL_E_EXEC, KL_STATE_WRONG_OBJECT_TYPE, "%s is not an enum", type->name);
    } else if (kl_sql__take(p, "add value")) {
        p->plan->if_not_exists = kl_sql__take(p, "if not exists");
        KL_TRY(take_label(p, &x->label));
        x->before = kl_sql__take(p, "before");
        if (x->before || kl_sql__take(p, "after")) {
            KL_TRY(take_label(p, &x->other));
        }
    } else if (kl_sql__take(p, "rename value")) {
        x->op = KL_TYPE_OP_RENAME_VALUE;
        KL_TRY(may_replace_labels(p));
        KL_TRY(take_label(p, &x->label));
        KL_TRY(kl_sql__need(p, "to"));
        KL_TRY(take_label(p, &x->other));
    } else if (kl_sql__take(p, "rename to")) {
        struct kl_slice name;
        x->op = KL_TYPE_OP_RENAME;
        KL_TRY(kl_sql__take_spelled_name(p, &name));
        KL_TRY(kl_sql__check_type_name(name, p->err));
        x->other = kl_arena_dup(p->arena, name).ptr;
        KL_TRY_ALLOC(x->other, p->err);
    } else {
        return kl_sql__unsupported_here(
            p, "this form of ALTER TYPE", "Only ADD VALUE, RENAME VALUE and RENAME TO are supported.");
    }
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_type(struct kl_parser *p) {
    KL_TRY(kl_sql__begin_type_statement(p, KL_PLAN_DROP_TYPE, KL_TYPE_OP_DROP));
    p->plan->cascade = kl_sql__take(p, "cascade");
    p->plan->type_change->cascade = p->plan->cascade;
    if (p->plan->type_change->cascade) {
        KL_TRY(may_replace_labels(p));
    } else {
        kl_sql__take(p, "restrict");
    }
    return kl_sql__need_end(p);
}

/* Consumes the name of a domain or of an enum, depending on `is_domain`. */
static enum kl_rc take_user_type(struct kl_parser *p, bool is_domain, const struct kl_user_type **ret) {
    struct kl_parser ahead = *p, second = *p;
    struct kl_table_name name;
    ahead.err = NULL;
    kl_sql__advance(&second);
    *ret = NULL;
    const struct kl_user_type *e = kl_sql__take_qualified(&ahead, false, &name) == KL_OK
                                       ? kl_cat_user_type(p->ctx->cat, name.ns, name.name)
                                       : NULL;
    if (!e || (e->domain != NULL) != is_domain ||
        (second.tok.punct != '.' && kl_sql__prefers_builtin_type(name.name, e))) {
        return KL_OK;
    }
    KL_TRY(kl_sql__check_case(name.name, e->name, p->err));
    p->scan = ahead.scan;
    p->tok = ahead.tok;
    *ret = kl_user_type_dup(e, p->arena);
    return *ret ? KL_OK : kl_fail_memory(p->err);
}

enum kl_rc kl_sql__take_enum(struct kl_parser *p, const struct kl_user_type **ret) {
    return take_user_type(p, false, ret);
}

enum kl_rc kl_sql__take_domain(struct kl_parser *p, const struct kl_user_type **ret) {
    return take_user_type(p, true, ret);
}

/* Implements caller.h. */
#include "sql/expr/caller.h"
#include "auth/api_key.h"
#include "auth/database_role.h"
#include "base/random.h"
#include "catalog/account_table.h"
#include "sql/expr/uses.h"
#include "types/array.h"

#include <pthread.h>

/* ---- the UUID ---- */

/* Represents a user without a UUID in equalities, which can therefore still use indexes. No client can supply an equal
 * value, because it is random, and is never stored or returned. */
static char unequal_uuid[16];

static void init_unequal_uuid(void) { kl_random_bytes(unequal_uuid, sizeof(unequal_uuid)); }

struct kl_val kl_caller_uid(const struct kl_session *s) {
    if (s == NULL || s->role == KL_ROLE_ANONYMOUS || kl_user_is_api_key(s->user)) {
        return kl_val_null(KL_T_TEXT);
    }
    struct kl_val v = kl_val_text(s->user);
    v.flags = KL_VAL_UNKNOWN;
    if (kl_auth_bypasses_policies(s)) {
        v.flags |= KL_VAL_NULL_UUID;
    } else if (!kl_account_id_is_uuid(s->user)) {
        v.flags |= KL_VAL_NOT_UUID;
    }
    return v;
}

/* Evaluates the argument of a conversion. The output of a subquery may have lost its flags, so they are set again. */
static enum kl_rc eval_id(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_expr_eval(e->args[0], ev, ret, err));
    if (!ret->null && ret->flags == 0 && ev->session != NULL && kl_slice_eq(kl_val_slice(ret), ev->session->user)) {
        *ret = kl_caller_uid(ev->session);
    }
    return kl_eval_charge(ev, kl_val_borrowed(ret), err);
}

static enum kl_rc eval_uuid(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    struct kl_val id;
    KL_TRY(eval_id(e, ev, &id, err));
    return kl_val_cast(&id, e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
}

static enum kl_rc eval_comparand(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    struct kl_val id;
    KL_TRY(eval_id(e, ev, &id, err));
    if (id.null || !(id.flags & KL_VAL_NOT_UUID)) {
        return kl_val_cast(&id, e->type, KL_CAST_EXPLICIT, ev->arena, ret, err);
    }
    pthread_once(&once, init_unequal_uuid);
    *ret = kl_val_str(KL_T_UUID, kl_slice(unequal_uuid, sizeof(unequal_uuid)));
    return KL_OK;
}

/* Returns true if argument i has the type of e or of its elements, because e chooses or collects such arguments. */
static bool is_alternative(const struct kl_expr *e, uint32_t i) {
    if (e->kind == KL_EXPR_KIND_CASE) {
        return (e->has_else && i + 1 == e->n_args) || (i > 0 && (i - e->has_operand) % 2 == 1);
    }
    return e->kind == KL_EXPR_KIND_CALL && (e->func->flags & KL_FUNC_COALESCE || strcmp(e->func->name, "array") == 0 ||
                                               strcmp(e->func->name, "nullif") == 0);
}

static bool is_id_call(const struct kl_expr *e) {
    return e->kind == KL_EXPR_KIND_CALL && e->func->flags & KL_FUNC_USER_ID;
}

static bool is_plain_id(const struct kl_expr *e) { return e->type.id == KL_T_TEXT && (e->is_user_id || is_id_call(e)); }

bool kl_expr_is_user_id(const struct kl_expr *e) {
    bool is = is_plain_id(e);
    for (uint32_t i = 0; !is && i < e->n_args && kl_type_scalar(e->type).id == KL_T_TEXT; i++) {
        is = is_alternative(e, i) && kl_expr_is_user_id(e->args[i]);
    }
    return is;
}

enum kl_rc kl_expr_user_uuid(struct kl_expr_builder *b, enum kl_uuid_use use, struct kl_expr **e, struct kl_err *err) {
    struct kl_expr *from = *e;
    if (is_plain_id(from) || !kl_expr_is_user_id(from)) {
        if (from->type.id != KL_T_TEXT) {
            return kl_fail(err, KL_E_TYPE, "this expression with auth.uid() must be cast to uuid in each element");
        }
        if (is_plain_id(from)) {
            kl_uses__mark_uuid(from);
        }
        KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CAST, KL_TYPE(UUID), &from, 1, e, err));
        (*e)->eval = use == KL_UUID_EQUALITY ? eval_comparand : eval_uuid;
        (*e)->flags |= KL_EXPR_NULLABLE;
        return KL_OK;
    }

    /* Each alternative is converted, so that COALESCE skips the id of a caller whose UUID is NULL. */
    struct kl_type type = from->type.id == KL_T_ARRAY ? kl_array_type(KL_TYPE(UUID)) : KL_TYPE(UUID);
    KL_TRY(kl_expr__node(b, from->kind, type, from->args, from->n_args, e, err));
    struct kl_expr **args = (*e)->args;
    **e = *from;
    (*e)->args = args;
    (*e)->type = type;
    (*e)->flags |= KL_EXPR_NULLABLE;
    for (uint32_t i = 0; i < from->n_args; i++) {
        if (is_alternative(from, i)) {
            KL_TRY(kl_expr_user_uuid(b, use, &args[i], err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_expr_null_test_operand(struct kl_expr_builder *b, struct kl_expr **e, struct kl_err *err) {
    if (!is_id_call(*e)) {
        return KL_OK;
    }

    /* The test must agree with the comparison in auth.uid() IS NULL OR owner <> auth.uid(). */
    kl_uses__pause(); /* a dump must not convert it, because an id that is not a UUID would become NULL */
    enum kl_rc rc = kl_expr_user_uuid(b, KL_UUID_EQUALITY, e, err);
    kl_uses__resume();
    return rc;
}

enum kl_rc kl_expr_assign_user_id(
    struct kl_expr_builder *b, struct kl_type to, struct kl_expr **e, struct kl_err *err) {
    bool fits =
        *e != NULL && kl_type_scalar(to).id == KL_T_UUID && ((*e)->type.id == KL_T_ARRAY) == (to.id == KL_T_ARRAY);
    return fits && kl_expr_is_user_id(*e) ? kl_expr_user_uuid(b, KL_UUID_VALUE, e, err) : KL_OK;
}

enum kl_rc kl_expr_match_user_ids(
    struct kl_expr_builder *b, enum kl_uuid_use use, struct kl_expr **list, size_t n, struct kl_err *err) {
    bool has_uuid = false;
    for (size_t i = 0; i < n; i++) {
        has_uuid |= kl_type_scalar(list[i]->type).id == KL_T_UUID;
    }
    for (size_t i = 0; has_uuid && i < n; i++) {
        if (kl_expr_is_user_id(list[i])) {
            KL_TRY(kl_expr_user_uuid(b, use, &list[i], err));
        }
    }
    return KL_OK;
}

/* ---- the database role ---- */

static struct kl_slice role_of(const struct kl_session *s, enum kl_role_source source) {
    if (source == KL_ROLE_OF_OWNER || (source == KL_ROLE_OF_CONTEXT && s->in_definer)) {
        return KL_S("postgres"); /* only administrators define functions */
    }
    if (source == KL_ROLE_OF_LOGIN && !kl_role_is_admin(s->role)) {
        return KL_S("authenticator");
    }
    return source == KL_ROLE_OF_SETTING && kl_role_is_admin(s->role) ? KL_S("none") : kl_database_role(s);
}

static enum kl_rc eval_role(const struct kl_expr *e, struct kl_eval *ev, struct kl_val *ret, struct kl_err *err) {
    KL_TRY(kl_expr_eval(e->args[0], ev, ret, err)); /* fails without a session */
    struct kl_slice role = role_of(ev->session, (enum kl_role_source)e->args[1]->value.i);
    unsigned found = kl_database_role_find(role);

    /* An id that is spelled like another role, such as that of the administrator who acts for a user, must not
     * match. */
    if (found == 0 || found & e->args[2]->value.i || kl_database_role_find(kl_val_slice(ret)) != 0) {
        *ret = kl_val_text(role);
    }
    return KL_OK;
}

enum kl_rc kl_expr_database_role(
    struct kl_expr_builder *b, enum kl_role_source source, unsigned roles, struct kl_expr **e, struct kl_err *err) {
    static const struct kl_func function = {.name = "database_role", .flags = KL_FUNC_STABLE | KL_FUNC_SESSION};
    struct kl_expr *args[3] = {*e};
    KL_TRY(kl_expr_const(b, kl_val_i64(source), &args[1], err));
    KL_TRY(kl_expr_const(b, kl_val_i64(roles), &args[2], err));
    KL_TRY(kl_expr__node(b, KL_EXPR_KIND_CALL, KL_TYPE(TEXT), args, 3, e, err));
    (*e)->func = &function;
    (*e)->eval = eval_role;
    return KL_OK;
}

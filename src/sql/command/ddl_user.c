/* Parses CREATE, ALTER, DROP and RESTORE USER, and EXPORT USER DATA.
 *
 * User management requires an administrator, with two exceptions. Users may change their own password, and a service
 * account with CREATEROLE may create and drop users, which the engine verifies against the account's record. A dba
 * cannot grant the system role. Any user may run EXPORT USER DATA. */
#include "base/json.h"
#include "sql/command/parse.h"
#include "sql/plan/plan_account.h"

#define STORAGE_LIMIT_MAX (INT64_C(1) << 50)

static enum kl_rc start_plan(struct kl_parser *p, enum kl_plan_kind kind) {
    kl_sql__start_plan(p, kind);
    struct kl_plan_account *account = KL_ARENA_NEW(p->arena, struct kl_plan_account);
    KL_TRY_ALLOC(account != NULL, p->err);
    p->plan->user = &account->user;
    return KL_OK;
}

static enum kl_rc start_admin_plan(struct kl_parser *p, enum kl_plan_kind kind) {
    KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_USER_DDL, p->err));
    return start_plan(p, kind);
}

static enum kl_rc start_for_service(struct kl_parser *p, enum kl_plan_kind kind) {
    return p->ctx->session->role == KL_ROLE_SERVICE ? start_plan(p, kind) : start_admin_plan(p, kind);
}

/* Consumes the permission that follows ALL USERS. */
static enum kl_rc take_all_users(struct kl_parser *p) {
    for (enum kl_all_users permission = KL_ALL_USERS_NONE; permission <= KL_ALL_USERS_WRITE; permission++) {
        if (kl_sql__take(p, kl_all_users_name(permission))) {
            p->plan->user->set_all_users = true;
            p->plan->user->all_users = permission;
            return KL_OK;
        }
    }
    return kl_sql__syntax_error(p);
}

/* Consumes the keyword `on` or `off`. Returns false if neither is next, or if *is_set shows a repetition. */
static bool take_switch(struct kl_parser *p, const char *on, const char *off, bool *is_set, bool *ret) {
    if (*is_set) {
        return false;
    }
    *ret = kl_sql__take(p, on);
    *is_set = *ret || kl_sql__take(p, off);
    return *is_set;
}

/* Consumes CREATEROLE, LOGIN or one of their negations. */
static bool take_flag(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    return take_switch(p, "createrole", "nocreaterole", &u->set_create_role, &u->create_role) ||
           take_switch(p, "nologin", "login", &u->set_login, &u->is_suspended);
}

/* Consumes and validates a user name. Its case is preserved even without quotes, because logins, tokens and directories
 * use the name exactly as written. */
static enum kl_rc take_user_name(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    bool named = p->tok.kind == KL_TOK_WORD || p->tok.kind == KL_TOK_IDENT || p->tok.kind == KL_TOK_STRING;
    if (p->tok.kind == KL_TOK_PARAM) {
        KL_TRY(kl_sql__take_param(p, &u->id));
        p->plan->name = u->id;
        return kl_user_id_check(u->id, p->err);
    }
    if (!named || kl_sql__at_word(p, "current_user")) {
        return kl_sql__syntax_error(p);
    }
    enum kl_rc rc = kl_sql__user_id(&p->tok, p->arena, &u->id);
    if (rc != KL_OK) {
        if (kl_rc_lacks_memory(rc)) {
            return kl_fail_memory(p->err);
        }
        return kl_fail_at(p->err, rc, kl_sql__here(p), "invalid escape sequence in string");
    }
    u->id = kl_arena_dup(p->arena, u->id);
    kl_sql__advance(p);
    p->plan->name = u->id;
    return kl_user_id_check(u->id, p->err);
}

static enum kl_rc take_role(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    struct kl_slice name;
    int at = kl_sql__here(p);
    KL_TRY(kl_sql__take_text(p, &name));
    if (!kl_role_parse(name, &u->role)) {
        return kl_fail_at(
            p->err, KL_E_INVALID_SQL, at, "unknown role \"%.*s\"; expected user, service, dba or system", KL_FMT(name));
    }
    if (u->role == KL_ROLE_SYSTEM && p->ctx->session->role != KL_ROLE_SYSTEM) {
        return kl_fail_at(p->err, KL_E_PERMISSION_DENIED, at, "DBA cannot grant System role");
    }
    u->set_role = true;
    return KL_OK;
}

/* Consumes the optional JSON data after OAUTH. It must not bypass the checks of the clause IDENTITY. */
static enum kl_rc take_oauth(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    int at = kl_sql__here(p);
    u->auth_type = KL_AUTH_OAUTH;
    if (p->tok.kind == KL_TOK_STRING) {
        KL_TRY(kl_sql__take_string(p, &u->auth_data));
        if (!kl_json_valid(u->auth_data)) {
            return kl_fail_at(
                p->err, KL_E_INVALID_SQL, at, "%s", kl_json_problem(u->auth_data, "OAUTH data must be JSON"));
        }
        if (kl_user_identities_json(&(struct kl_user){.auth_data = u->auth_data}).len > 0) {
            return kl_fail_at(p->err, KL_E_INVALID_SQL, at,
                "OAUTH data must not have the member \"" KL_IDENTITIES_MEMBER "\"; use the clause IDENTITY");
        }
    }
    return KL_OK;
}

/* Consumes the pattern after FOR, such as 'acme-%', which restricts a service account to the users whose names
 * match. */
static enum kl_rc take_acts_for(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    int at = kl_sql__here(p);
    u->set_acts_for = true;
    KL_TRY(kl_sql__take_string(p, &u->acts_for));
    if (u->acts_for.len > 0 && u->acts_for.len <= KL_USER_ID_MAX) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_INPUT, at,
        "FOR requires a user name pattern, in which %% matches any characters, of 1 to %d bytes", KL_USER_ID_MAX);
}

/* Rejects a clause unless the caller is an administrator, also if the caller may run the statement without it. */
static enum kl_rc need_admin(struct kl_parser *p, const char *clause) {
    if (!kl_role_is_admin(p->ctx->session->role)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "%s requires the role dba or system", clause);
    }
    return KL_OK;
}

/* Consumes what follows PASSWORD. An error about a hash has no position, because psql would print the line. */
static enum kl_rc take_password(struct kl_parser *p) {
    struct kl_plan_account *a = kl_plan_account(p->plan);
    if (a->user.set_password || a->password_hash.ptr != NULL) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "PASSWORD is specified more than once");
    }
    if (!kl_sql__take(p, "hash")) {
        a->user.set_password = true;
        return kl_sql__take_string(p, &a->user.password);
    }
    KL_TRY(need_admin(p, "PASSWORD HASH"));
    if (p->tok.kind != KL_TOK_STRING && p->tok.kind != KL_TOK_PARAM) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "PASSWORD HASH requires a string in single quotes");
    }
    return kl_sql__take_string(p, &a->password_hash);
}

/* Consumes what follows EMAIL: an address, PROVED or UNPROVED. */
static enum kl_rc take_email(struct kl_parser *p) {
    struct kl_plan_account *a = kl_plan_account(p->plan);
    if (take_switch(p, "proved", "unproved", &a->set_proved, &a->is_proved)) {
        return need_admin(p, a->is_proved ? "EMAIL PROVED" : "EMAIL UNPROVED");
    }
    if (a->user.set_email) {
        return kl_sql__syntax_error(p);
    }
    a->user.set_email = true;
    return kl_sql__take_string(p, &a->user.email);
}

/* Consumes 'subject' ISSUER 'url', which follows IDENTITY, and appends it to the list. */
static enum kl_rc take_identity(struct kl_parser *p, struct kl_identities *list) {
    KL_TRY(need_admin(p, "IDENTITY"));
    if (list->n == KL_IDENTITIES_MAX) {
        return kl_fail(p->err, KL_E_INVALID_INPUT, "an account can have at most %d identities", KL_IDENTITIES_MAX);
    }
    struct kl_identity *identity = &list->items[list->n++];
    KL_TRY(kl_sql__take_string(p, &identity->subject));
    KL_TRY(kl_sql__need(p, "issuer"));
    return kl_sql__take_string(p, &identity->issuer);
}

enum kl_rc kl_sql__parse_create_user(struct kl_parser *p) {
    KL_TRY(start_for_service(p, KL_PLAN_CREATE_USER));
    struct kl_plan_user *u = p->plan->user;
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(take_user_name(p));
    u->auth_type = KL_AUTH_PASSWORD;
    if (kl_sql__take(p, "reserved digest")) {
        u->immediately = true; /* as after DROP USER ... IMMEDIATELY, only a reserved name remains */
        KL_TRY(kl_auth_may(p->ctx->session->role, KL_MAY_USER_DDL, p->err));
        return kl_sql__need_end(p);
    }
    bool with = kl_sql__take(p, "with");
    if (kl_sql__take(p, "password")) {
        KL_TRY(take_password(p));
    } else if (kl_sql__take(p, "oauth")) {
        KL_TRY(take_oauth(p));
    } else if (kl_sql__take(p, "internal")) {
        u->auth_type = KL_AUTH_INTERNAL;
    } else if (with && !take_flag(p)) {
        return kl_sql__syntax_error(p);
    }
    u->role = KL_ROLE_USER;
    while (p->tok.kind != KL_TOK_END && p->tok.punct != ';') {
        if (!u->set_role && kl_sql__take(p, "role")) {
            KL_TRY(take_role(p));
        } else if (kl_sql__take(p, "email")) {
            KL_TRY(take_email(p));
        } else if (kl_sql__take(p, "identity")) {
            KL_TRY(take_identity(p, &kl_plan_account(p->plan)->linked));
        } else if (!u->set_acts_for && kl_sql__take(p, "for")) {
            KL_TRY(take_acts_for(p));
        } else if (!u->set_all_users && kl_sql__take(p, "all users")) {
            KL_TRY(take_all_users(p));
        } else if (!p->plan->replace && kl_sql__take(p, "reuse name")) {
            p->plan->replace = true;
        } else if (!take_flag(p)) {
            return kl_sql__syntax_error(p);
        }
    }
    u->set_role = true;
    return kl_sql__need_end(p);
}

bool kl_sql__parse_size(struct kl_slice text, int64_t *ret) {
    static const char *const units[] = {"B", "kB", "MB", "GB", "TB"};
    size_t digits = 0;
    text = kl_slice_trim(text);
    while (digits < text.len && text.ptr[digits] >= '0' && text.ptr[digits] <= '9') {
        digits++;
    }
    struct kl_slice unit = kl_slice_trim(kl_slice_from(text, digits));
    for (size_t i = 0; i < KL_LEN(units); i++) {
        int64_t factor = INT64_C(1) << (10 * i), n;
        if ((unit.len == 0 || kl_slice_ieq_str(unit, units[i])) && kl_parse_i64(kl_slice_head(text, digits), &n) &&
            n > 0 && n <= STORAGE_LIMIT_MAX / factor) {
            *ret = n * factor;
            return true;
        }
    }
    return false;
}

/* Parses what follows STORAGE LIMIT: a number of bytes, a size, NONE or DEFAULT. */
static enum kl_rc storage_limit(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    struct kl_slice size;
    int at = kl_sql__here(p);
    u->set_storage_limit = true;
    u->has_storage_limit = !kl_sql__take(p, "default");
    if (!u->has_storage_limit || kl_sql__take(p, "none")) {
        return KL_OK;
    }
    if (p->tok.kind == KL_TOK_INT) {
        size = p->tok.text;
        kl_sql__advance(p);
    } else {
        KL_TRY(kl_sql__take_string(p, &size));
    }
    if (!kl_sql__parse_size(size, &u->storage_limit)) {
        kl_fail_at(p->err, KL_E_INVALID_INPUT, at, "invalid storage limit: \"%.*s\"", KL_FMT(kl_utf8_cut(size, 40)));
        kl_err_hint(p->err, "Use NONE, DEFAULT, or a whole number of bytes, kB, MB, GB or TB from 1 byte to 1024 TB, "
                            "such as '200 MB'.");
        return KL_E_INVALID_INPUT;
    }
    return KL_OK;
}

/* Consumes one attribute of ALTER USER into plan->user. A repeated attribute is a syntax error. */
static enum kl_rc take_change(struct kl_parser *p) {
    struct kl_plan_user *u = p->plan->user;
    if (kl_sql__take(p, "password")) {
        return take_password(p);
    }
    if (!u->old_password.ptr && kl_sql__take(p, "old password")) {
        return kl_sql__take_string(p, &u->old_password);
    }
    if (!u->set_role && kl_sql__take(p, "role")) {
        return take_role(p);
    }
    if (kl_sql__take(p, "email")) {
        return take_email(p);
    }
    if (kl_sql__take(p, "add identity")) {
        return take_identity(p, &kl_plan_account(p->plan)->linked);
    }
    if (kl_sql__take(p, "drop identity")) {
        return take_identity(p, &kl_plan_account(p->plan)->unlinked);
    }
    if (!u->set_acts_for && kl_sql__take(p, "for")) {
        return take_acts_for(p);
    }
    if (!u->set_all_users && kl_sql__take(p, "all users")) {
        return take_all_users(p);
    }
    if (take_flag(p)) {
        return KL_OK;
    }
    if (!u->set_storage_limit && kl_sql__take(p, "storage limit")) {
        return storage_limit(p);
    }
    if (!u->set_storage && kl_sql__take(p, "storage")) {
        u->set_storage = true;
        /* With STORAGE DEFAULT, the user's rows are archived to each table's own storage. */
        return kl_sql__take(p, "default") ? KL_OK : kl_sql__take_storage_id(p, &u->storage_id);
    }
    return kl_sql__syntax_error(p);
}

/* Checks the privilege for ALTER USER. Administrators may change any user. Other users may change only their own
 * password, and must supply the old one. */
static enum kl_rc may_alter(struct kl_parser *p) {
    const struct kl_session *s = p->ctx->session;
    const struct kl_plan_user *u = p->plan->user;
    bool own_password = s->role > KL_ROLE_ANONYMOUS && kl_slice_eq(u->id, s->user) && u->set_password &&
                        !(u->set_role || u->set_email || u->set_storage || u->set_acts_for || u->set_create_role ||
                            u->set_storage_limit || u->set_all_users || u->set_login);
    if (!own_password || kl_role_is_admin(s->role)) {
        return kl_auth_may(s->role, KL_MAY_USER_DDL, p->err);
    }
    if (u->old_password.ptr) {
        return KL_OK;
    }
    return kl_fail(p->err, KL_E_PERMISSION_DENIED,
        "changing your own password requires OLD PASSWORD, followed by your current password, at the end of the "
        "statement");
}

enum kl_rc kl_sql__parse_alter_user(struct kl_parser *p) {
    KL_TRY(start_plan(p, KL_PLAN_ALTER_USER));
    struct kl_plan_user *u = p->plan->user;
    if (kl_sql__take(p, "current_user")) {
        p->plan->name = u->id = kl_arena_dup(p->arena, p->ctx->session->user);
    } else {
        KL_TRY(take_user_name(p));
    }
    do {
        kl_sql__take_punct(p, ',');
        if (!kl_sql__take(p, "set")) {
            kl_sql__take(p, "with");
        }
        KL_TRY(take_change(p));
    } while (p->tok.kind != KL_TOK_END && p->tok.punct != ';');
    if (u->old_password.ptr && !u->set_password) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "OLD PASSWORD requires a new PASSWORD");
    }
    KL_TRY(may_alter(p));
    return kl_sql__need_end(p);
}

/* Consumes one assignment to storage_id or storage_mode. The mode is 'table' or 'region', and *ret_table is set if it
 * is 'table'. */
static enum kl_rc storage_column(struct kl_parser *p, bool *ret_table) {
    struct kl_plan_user *u = p->plan->user;
    struct kl_slice mode;
    int at;
    if (kl_sql__take(p, "storage_id")) {
        KL_TRY(kl_sql__need_op(p, "="));
        return kl_sql__take(p, "null") ? KL_OK : kl_sql__take_storage_id(p, &u->storage_id);
    }
    KL_TRY(kl_sql__need(p, "storage_mode"));
    KL_TRY(kl_sql__need_op(p, "="));
    at = kl_sql__here(p);
    KL_TRY(kl_sql__take_string(p, &mode));
    *ret_table = kl_slice_eq_str(mode, "table");
    if (*ret_table || kl_slice_eq_str(mode, "region")) {
        return KL_OK;
    }
    return kl_fail_at(p->err, KL_E_INVALID_SQL, at, "storage_mode must be 'table' or 'region'");
}

/* Builds the same plan as ALTER USER .. SET STORAGE. */
enum kl_rc kl_sql__parse_update_user(struct kl_parser *p) {
    bool table = false;
    KL_TRY(start_admin_plan(p, KL_PLAN_ALTER_USER));
    struct kl_plan_user *u = p->plan->user;
    KL_TRY(kl_sql__need_punct(p, '.'));
    KL_TRY(kl_sql__need(p, "users set"));
    do {
        KL_TRY(storage_column(p, &table));
    } while (kl_sql__take_punct(p, ','));
    KL_TRY(kl_sql__need(p, "where user_id"));
    KL_TRY(kl_sql__need_op(p, "="));
    KL_TRY(take_user_name(p));
    u->set_storage = true;
    u->storage_id = table ? KL_SLICE_NONE : u->storage_id;
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_drop_user(struct kl_parser *p) {
    KL_TRY(start_for_service(p, KL_PLAN_DROP_USER));
    p->plan->if_exists = p->plan->user->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(take_user_name(p));
    p->plan->user->immediately = kl_sql__take(p, "immediately");
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_restore_user(struct kl_parser *p) {
    KL_TRY(start_admin_plan(p, KL_PLAN_RESTORE_USER));
    KL_TRY(take_user_name(p));
    return kl_sql__take(p, "from") ? kl_sql__parse_restore_rows(p, p->plan->user->id) : kl_sql__need_end(p);
}

enum kl_rc kl_sql__parse_export(struct kl_parser *p) {
    kl_sql__start_plan(p, KL_PLAN_EXPORT);
    return kl_sql__need_end(p);
}

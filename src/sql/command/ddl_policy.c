/* Parses CREATE, ALTER and DROP POLICY, and ALTER TABLE .. ROW LEVEL SECURITY, using PostgreSQL's grammar. All of them
 * are planned as ALTER TABLE. */
#include "auth/privilege.h"
#include "sql/bind/policy/names.h"
#include "sql/bind/policy/policy.h"
#include "sql/command/check_roles.h"
#include "sql/command/parse.h"
#include "sql/depend/session_text.h"

#include <ctype.h>

/* Consumes a policy name. A quoted name keeps its case, because policies are often named with a whole sentence. */
static enum kl_rc take_policy_name(struct kl_parser *p, const char **ret) {
    struct kl_slice name;
    if (p->tok.kind == KL_TOK_IDENT) {
        KL_TRY(kl_sql__take_text(p, &name));
    } else {
        KL_TRY(kl_sql__take_name(p, &name));
    }
    char *at = (char *)name.ptr; /* the name is a copy in the plan's arena, so it can be unescaped in place */
    for (size_t i = 0; i < name.len; i += name.ptr[i] == '"' && name.ptr[i + 1] == '"' ? 2 : 1) {
        *at++ = name.ptr[i];
    }
    *at = '\0';
    *ret = name.ptr;
    return KL_OK;
}

/* FORCE ROW LEVEL SECURITY also restricts schema changes, because their errors can quote rows regardless of the
 * policies. USAGE is checked here because a statement can also reach t through an index, a sequence or a type. */
enum kl_rc kl_sql__may_alter(struct kl_parser *p, const struct kl_table *t) {
    const struct kl_session *s = p->ctx->session;
    enum kl_rc rc = kl_auth_may_alter(KL_MIN(s->role, kl_auth_role_for_table(s, t)), t, p->err);
    if (rc != KL_OK && t->options.force_row_security && kl_auth_bypasses_policies(s)) {
        kl_err_hint(p->err, "Only a dba can change a table with FORCE ROW LEVEL SECURITY, or its policies.");
    }
    if (rc == KL_OK && kl_auth_has_lost_table(s, t)) {
        rc = kl_fail(p->err, KL_E_PERMISSION_DENIED,
            "permission denied for table %s: service_role has lost a privilege on it, and so cannot run DDL on it",
            t->name);
        kl_err_hint(p->err, "Run the statement with the role dba or system.");
    }
    KL_TRY(rc);
    return kl_auth_need_usage(s, p->ctx->cat, kl_slice_str(t->ns), p->err);
}

enum kl_rc kl_sql__may_replace_values(struct kl_parser *p, const struct kl_table *t) {
    if (!kl_table_has_owners(t) || kl_role_is_admin(p->ctx->session->role)) {
        return KL_OK;
    }
    kl_fail(p->err, KL_E_PERMISSION_DENIED,
        "permission denied: the statement changes the private rows of every account in table %s", t->qualified.ptr);
    kl_err_hint(p->err, "Run it as a dba.");
    return KL_E_PERMISSION_DENIED;
}

/* Fails with an explanation unless t can have policies: it must be a USER table or have shared rows, and must not be
 * restricted to administrators. */
static enum kl_rc may_have_policies(struct kl_parser *p, const struct kl_table *t) {
    if (t->type == KL_TABLE_STREAM && !kl_table_is_shared(t)) {
        kl_fail(p->err, KL_E_INVALID_SQL,
            "%s is not a SHARED table: row-level security on a STREAM table requires SCOPE = 'SHARED'",
            t->qualified.ptr);
        kl_err_hint(p->err, "Each user sees only their own rows of this table. To share rows, create the table WITH "
                            "(TYPE = 'STREAM', SCOPE = 'SHARED', ...).");
        return KL_E_INVALID_SQL;
    }
    if (!kl_table_is_shared(t) && t->type != KL_TABLE_USER) {
        kl_fail(p->err, KL_E_INVALID_SQL, "%s is not a SHARED table or a USER table, so it cannot have policies",
            t->qualified.ptr);
        kl_err_hint(p->err, "A view runs as its caller, so the policies of its tables apply.");
        return KL_E_INVALID_SQL;
    }
    if (kl_table_is_for_admins(t)) {
        return kl_fail(
            p->err, KL_E_INVALID_SQL, "%s is restricted to administrators and cannot have policies", t->qualified.ptr);
    }
    return KL_OK;
}

/* Consumes `name ON table`, checks privileges and records the table in the plan. Sets *ret to the existing policy of
 * that name, or NULL. With IF EXISTS, a missing table is not an error and plan->table stays NULL. */
static enum kl_rc take_target(struct kl_parser *p, const char **ret_name, const struct kl_policy **ret) {
    struct kl_table_name name;
    struct kl_table *t;
    *ret = NULL;
    if (!kl_auth_bypasses_policies(p->ctx->session)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED, "Insufficient privileges to change policies");
    }
    p->plan->alter = KL_ARENA_NEW(p->arena, struct kl_alter);
    KL_TRY_ALLOC(p->plan->alter != NULL, p->err);
    KL_TRY(take_policy_name(p, ret_name));
    p->plan->alter->op = KL_ALTER_POLICY;
    KL_TRY(kl_sql__need(p, "on"));
    KL_TRY(kl_sql__take_table(p, &name));
    KL_TRY(kl_sql__table_label(p, &name, &p->plan->name));
    if (p->plan->if_exists && !kl_cat_table(p->ctx->cat, name.ns, name.name)) {
        return KL_OK;
    }
    KL_TRY(kl_sql__lookup_table(p, &name, &t));
    KL_TRY(kl_sql__may_alter(p, t));
    KL_TRY(may_have_policies(p, t));
    kl_sql__plan_set_table(p->plan, t);
    *ret = kl_table_policy(t, *ret_name);

    /* The statement that has created the policy may not have truncated its name in the same way. */
    const struct kl_slice cut = kl_utf8_cut(kl_slice_str(*ret_name), KL_NAME_PARSED_BYTES);
    for (size_t i = 0; *ret == NULL && i < t->n_policies; i++) {
        if (kl_slice_eq(cut, kl_utf8_cut(kl_slice_str(t->policies[i].name), KL_NAME_PARSED_BYTES))) {
            *ret = &t->policies[i];
            *ret_name = (*ret)->name;
        }
    }
    return KL_OK;
}

uint8_t kl_sql__take_policy_role(struct kl_parser *p) {
    static const struct {
        const char *name;
        uint8_t roles;
    } known[] = {{"public", KL_POLICY_TO_PUBLIC}, {"anon", KL_POLICY_TO_ANONYMOUS},
        {"anonymous", KL_POLICY_TO_ANONYMOUS}, {"authenticated", KL_POLICY_TO_USER}, {"user", KL_POLICY_TO_USER},
        {"service_role", KL_POLICY_TO_SERVICE}, {"service", KL_POLICY_TO_SERVICE}, {"postgres", KL_POLICY_TO_NOBODY},
        {"authenticator", KL_POLICY_TO_NOBODY}, {"dashboard_user", KL_POLICY_TO_NOBODY}};
    struct kl_slice name = p->tok.kind == KL_TOK_IDENT ? kl_sql__tok_body(&p->tok) : p->tok.text;
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_slice_ieq_str(name, known[i].name)) {
            kl_sql__advance(p);
            return known[i].roles;
        }
    }
    if (kl_slice_ieq(kl_slice_head(name, strlen("supabase_")), KL_S("supabase_"))) {
        kl_sql__advance(p);
        return KL_POLICY_TO_NOBODY;
    }
    return 0;
}

/* Consumes the list of roles after TO, and replaces policy->roles with it. */
static enum kl_rc take_roles(struct kl_parser *p, struct kl_policy *policy) {
    policy->roles = 0;
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        uint8_t roles = kl_sql__take_policy_role(p);
        if (roles == 0) {
            KL_TRY(kl_sql__take_name(p, &name));
            kl_fail_at(p->err, KL_E_NOT_FOUND, at, "role \"%.*s\" does not exist", KL_FMT(kl_slice_head(name, 64)));
            kl_err_hint(p->err, "Use TO PUBLIC, authenticated or anon. To match a single user, compare CURRENT_USER() "
                                "in the condition.");
            return KL_E_NOT_FOUND;
        }
        policy->roles |= roles;
    } while (kl_sql__take_punct(p, ','));
    if (policy->roles != KL_POLICY_TO_NOBODY) {
        policy->roles &= KL_POLICY_TO_PUBLIC;
    }
    return KL_OK;
}

static bool is_name_char(char c) { return isalnum((unsigned char)c) || c == '_'; }

/* Returns true if `text` contains `word`, other than as a part of a longer name. */
static bool has_word(struct kl_slice text, const char *word) {
    size_t len = strlen(word);
    for (size_t i = 0; i + len <= text.len; i++) {
        if (memcmp(text.ptr + i, word, len) == 0 && (i == 0 || !is_name_char(text.ptr[i - 1])) &&
            (i + len == text.len || !is_name_char(text.ptr[i + len]))) {
            return true;
        }
    }
    return false;
}

/* Fails if a new condition names the column or the claim with the metadata that users choose. A string names the claim
 * only if the condition also reads the token, with auth.jwt() or a setting request.jwt. */
static enum kl_rc reject_user_metadata(struct kl_parser *p, struct kl_slice condition, int position) {
    bool names_column = false, names_claim = false, reads_token = false;
    struct kl_lexer scanner;
    struct kl_tok t;
    kl_sql__scan_init(&scanner, condition);
    for (kl_sql__scan(&scanner, &t); t.kind != KL_TOK_END && t.kind != KL_TOK_BAD; kl_sql__scan(&scanner, &t)) {
        if (t.kind == KL_TOK_STRING) {
            names_claim |= has_word(t.text, "user_metadata");
            reads_token |= has_word(t.text, "request.jwt");
        } else if (t.kind == KL_TOK_WORD || t.kind == KL_TOK_IDENT) {
            names_column |= kl_slice_ieq_str(kl_sql__tok_body(&t), "raw_user_meta_data");
            reads_token |= kl_slice_ieq_str(kl_sql__tok_body(&t), "jwt");
        }
    }
    if (!names_column && !(names_claim && reads_token)) {
        return KL_OK;
    }

    kl_fail_at(p->err, KL_E_INVALID_SQL, position, "the policy reads %s, which every user can set to any value",
        names_column ? "raw_user_meta_data" : "user_metadata");
    kl_err_hint(p->err,
        "Replace it with %s, which users cannot change. If the value grants no access, read it in a function.",
        names_column ? "raw_app_meta_data" : "app_metadata");
    return KL_E_INVALID_SQL;
}

/* Consumes the keywords `words` and a parenthesized condition, if they are next. The condition is stored as it was
 * written, apart from qualifiers, because listings display it. */
static enum kl_rc take_condition(struct kl_parser *p, const char *words, const char **ret) {
    struct kl_slice text;
    if (kl_sql__take(p, words)) {
        struct kl_parser ahead = *p;
        /* parse the condition on a copy of the parser, only so that syntax errors are reported with a position */
        KL_TRY(kl_sql__take_check(&ahead, &text));
        int position = kl_sql__here(p);
        KL_TRY(kl_sql__take_parens(p, &text));
        KL_TRY(reject_user_metadata(p, text, position));
        KL_TRY(kl_sql__plan_dup(p->plan, text, &text, p->err));
        *ret = text.ptr;
    }
    return KL_OK;
}

/* Sets a notice if a policy will test for the absence of rows that the caller may not see, which fails open. That
 * happens if `policy`, which may be NULL, reads such rows, or if table t now gets row-level security. */
static enum kl_rc warn_of_negation(struct kl_parser *p, const struct kl_table *t, const struct kl_policy *policy) {
    const struct kl_table *reader = t;
    const struct kl_table *read = policy != NULL ? kl_policy__negated_table(p->ctx->cat, t, policy) : NULL;
    if (read == NULL && !kl_table_has_row_security(t)) {
        read = t;
        reader = kl_policy__negating_reader(p->ctx->cat, t);
    }
    if (read == NULL || reader == NULL) {
        return KL_OK;
    }
    p->plan->notice = kl_arena_printf(p->arena,
        "a policy of %s tests for the absence of rows in %s, but sees only the rows that the caller can select; use a "
        "SECURITY DEFINER function to test all rows",
        reader->qualified.ptr, read->qualified.ptr);
    return p->plan->notice != NULL ? KL_OK : kl_fail_memory(p->err);
}

/* Consumes [TO ..] [USING (..)] [WITH CHECK (..)], validates the resulting policy and stores it in the plan. Omitted
 * clauses keep their values from `base`. */
static enum kl_rc take_clauses(struct kl_parser *p, struct kl_policy base) {
    struct kl_policy *policy = KL_ARENA_NEW(p->arena, struct kl_policy);
    KL_TRY_ALLOC(policy != NULL, p->err);
    *policy = base;
    if (kl_sql__take(p, "to")) {
        KL_TRY(take_roles(p, policy));
    }
    KL_TRY(take_condition(p, "using", &policy->using));
    KL_TRY(take_condition(p, "with check", &policy->check));
    KL_TRY(kl_sql__need_end(p));
    if (policy->commands == KL_POLICY_INSERT && policy->using[0] != '\0') {
        kl_fail(p->err, KL_E_INVALID_SQL, "only WITH CHECK expression allowed for INSERT");
        kl_err_hint(p->err, "USING applies to existing rows, and WITH CHECK applies to rows that are being written.");
        return KL_E_INVALID_SQL;
    }
    if (!(policy->commands & (KL_POLICY_INSERT | KL_POLICY_UPDATE)) && policy->check[0] != '\0') {
        kl_fail(p->err, KL_E_INVALID_SQL, "WITH CHECK cannot be applied to SELECT or DELETE");
        kl_err_hint(p->err, "USING applies to existing rows, and WITH CHECK applies to rows that are being written.");
        return KL_E_INVALID_SQL;
    }

    /* ALTER POLICY must not resolve the names of an omitted clause again. */
    const struct kl_definition condition = {.kind = KL_DEFINITION_POLICY, .table = p->plan->table};
    if (policy->using != base.using) {
        KL_TRY(kl_policy__qualify(p->ctx, p->plan->table, p->arena, &policy->using, p->err));
        KL_TRY(kl_definition_keep_meaning(condition, p->ctx->cat, p->plan, &policy->using, p->err));
    }
    if (policy->check != base.check) {
        KL_TRY(kl_policy__qualify(p->ctx, p->plan->table, p->arena, &policy->check, p->err));
        KL_TRY(kl_definition_keep_meaning(condition, p->ctx->cat, p->plan, &policy->check, p->err));
    }
    p->plan->alter->policy = policy;
    KL_TRY(kl_sql__check_roles(p, (struct kl_role_check){.expressions = {policy->using, policy->check}}));
    uint16_t uses;
    KL_TRY(kl_sql_check_policy(p->ctx, p->plan->table, policy, &uses, p->err));
    p->plan->uses |= policy->roles & KL_POLICY_TO_USER ? uses & KL_USES_UUID : 0;
    return warn_of_negation(p, p->plan->table, policy);
}

static enum kl_rc take_command(struct kl_parser *p, struct kl_policy *policy) {
    static const struct {
        const char *word;
        uint8_t commands;
    } known[] = {{"all", KL_POLICY_ALL}, {"select", KL_POLICY_SELECT}, {"insert", KL_POLICY_INSERT},
        {"update", KL_POLICY_UPDATE}, {"delete", KL_POLICY_DELETE}};
    for (size_t i = 0; i < KL_LEN(known); i++) {
        if (kl_sql__take(p, known[i].word)) {
            policy->commands = known[i].commands;
            return KL_OK;
        }
    }
    return kl_sql__syntax_error(p);
}

enum kl_rc kl_sql__parse_create_policy(struct kl_parser *p) {
    struct kl_policy policy = {.commands = KL_POLICY_ALL, .roles = KL_POLICY_TO_PUBLIC, .using = "", .check = ""};
    const struct kl_policy *existing;
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    p->plan->if_not_exists = kl_sql__take(p, "if not exists");
    KL_TRY(take_target(p, &policy.name, &existing));
    if (kl_sql__take(p, "as")) {
        policy.restrictive = kl_sql__take(p, "restrictive");
        if (!policy.restrictive) {
            KL_TRY(kl_sql__need(p, "permissive"));
        }
    }
    if (p->plan->table->type == KL_TABLE_USER && !policy.restrictive) {
        kl_fail(p->err, KL_E_INVALID_SQL, "%s is not a SHARED table: a policy on a USER table must be restrictive",
            p->plan->table->qualified.ptr);
        kl_err_hint(p->err, "Each user can already access their own rows. Add AS RESTRICTIVE to limit that access.");
        return KL_E_INVALID_SQL;
    }
    if (kl_sql__take(p, "for")) {
        KL_TRY(take_command(p, &policy));
    }
    if (p->tok.punct == ',') {
        enum kl_rc rc = kl_sql__syntax_error(p);
        kl_err_hint(p->err, "A policy applies to one command or to ALL. Create a separate policy for each command.");
        return rc;
    }
    return take_clauses(p, policy);
}

enum kl_rc kl_sql__parse_alter_policy(struct kl_parser *p) {
    const struct kl_policy *old;
    const char *name;
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    KL_TRY(take_target(p, &name, &old));
    if (old == NULL) {
        return kl_fail(
            p->err, KL_E_NOT_FOUND, "policy \"%s\" for table \"%s\" does not exist", name, p->plan->table->name);
    }
    struct kl_policy policy = *old;
    p->plan->alter->old_policy = name;
    if (kl_sql__take(p, "rename to")) {
        KL_TRY(take_policy_name(p, &policy.name));
    }
    return take_clauses(p, policy);
}

enum kl_rc kl_sql__parse_drop_policy(struct kl_parser *p) {
    const struct kl_policy *old;
    const char *name;
    kl_sql__start_plan(p, KL_PLAN_ALTER_TABLE);
    p->plan->if_exists = kl_sql__take(p, "if exists");
    KL_TRY(take_target(p, &name, &old));
    p->plan->alter->old_policy = name;
    /* CASCADE and RESTRICT are ignored, because no object can depend on a policy */
    (void)(kl_sql__take(p, "cascade") || kl_sql__take(p, "restrict"));
    return kl_sql__need_end(p);
}

enum kl_rc kl_sql__take_row_security(struct kl_parser *p, struct kl_table *t, struct kl_alter *a) {
    if (kl_sql__take(p, "force row level security")) {
        *a = (struct kl_alter){.op = KL_ALTER_FORCE_ROW_SECURITY, .force = true};
    } else if (kl_sql__take(p, "no force row level security")) {
        *a = (struct kl_alter){.op = KL_ALTER_FORCE_ROW_SECURITY, .force = false};
    } else if (kl_sql__take(p, "enable row level security")) {
        *a = (struct kl_alter){.op = KL_ALTER_ROW_SECURITY, .row_security = KL_ROW_SECURITY_ENABLED};
        KL_TRY(warn_of_negation(p, t, NULL));
    } else if (kl_sql__take(p, "disable row level security")) {
        *a = (struct kl_alter){.op = KL_ALTER_ROW_SECURITY, .row_security = KL_ROW_SECURITY_DISABLED};
        p->plan->notice =
            "users can no longer access the table; ENABLE ROW LEVEL SECURITY restores access through its policies";
    } else {
        return KL_E_DECLINED;
    }
    if (t->type == KL_TABLE_USER) {
        kl_fail(p->err, KL_E_INVALID_SQL,
            "%s is not a SHARED table: row-level security cannot be enabled, disabled or forced on it",
            t->qualified.ptr);
        kl_err_hint(p->err, "The policies of a USER table apply as soon as they are created. Omit this statement.");
        return KL_E_INVALID_SQL;
    }
    return may_have_policies(p, t);
}

/* Finds the custom settings that a table's policies read. The search runs for each plan, because a function can be
 * replaced after the policy was created. It inspects tokens, so that it also covers interpreted functions and the
 * strings of EXECUTE. A name that is computed counts as custom. */
#include "sql/bind/policy/settings.h"
#include "auth/api_key.h"
#include "catalog/routine.h"
#include "sql/lex/lex.h"

#include <stdlib.h>

#define STRING_DEPTH_MAX 3 /* a function's body, the string of an EXECUTE, and a string within that */

/* The SQL texts that a policy can reach. Each is listed once, so recursive definitions end the search. */
struct search {
    const struct kl_cat *cat;
    struct source {
        const char *sql, *ns; /* borrowed from the catalog */
    } * sources;
    size_t n, cap;
    struct kl_arena arena; /* decoded strings */
};

static void add_source(struct search *s, const char *sql, const char *ns) {
    for (size_t i = 0; i < s->n; i++) {
        if (s->sources[i].sql == sql) {
            return;
        }
    }
    KL_GROW(s->sources, s->cap, s->n + 1);
    s->sources[s->n++] = (struct source){sql, ns};
}

/* Adds the overloads of a function in one namespace, which may be NULL. Returns true if there are any. */
static bool add_overloads(struct search *s, const struct kl_namespace *ns, struct kl_slice name) {
    bool found = false;
    for (size_t i = 0; ns != NULL && ns->functions != NULL && i < ns->functions->n; i++) {
        if (kl_name_same(name, kl_slice_str(ns->functions->all[i].name))) {
            add_source(s, ns->functions->all[i].definition, ns->name);
            found = true;
        }
    }
    return found;
}

/* Adds the functions that a call may mean. An unqualified name that `home` lacks can be anywhere on a search path. */
static void add_function(struct search *s, struct kl_slice qualifier, struct kl_slice name, const char *home) {
    struct kl_slice ns = qualifier.len > 0 ? kl_cat_resolve_namespace(s->cat, qualifier) : kl_slice_str(home);
    if (add_overloads(s, kl_cat_namespace(s->cat, ns), name) || qualifier.len > 0) {
        return;
    }
    for (size_t i = 0; i < kl_cat_n_namespaces(s->cat); i++) {
        add_overloads(s, kl_cat_namespace_at(s->cat, i), name);
    }
}

/* Adds the query of a view, or the policies that filter a table for a subquery, unless that table has NO FORCE. */
static void add_relation(struct search *s, struct kl_slice qualifier, struct kl_slice name, const char *home) {
    struct kl_slice ns = qualifier.len > 0 ? kl_cat_resolve_namespace(s->cat, qualifier) : kl_slice_str(home);
    const struct kl_table *t = kl_cat_table(s->cat, ns, name);
    if (t == NULL && qualifier.len == 0) {
        t = kl_cat_table(s->cat, KL_S("default"), name);
    }
    if (t == NULL || t->options.declines_force) {
        return;
    }
    if (t->type == KL_TABLE_VIEW) {
        add_source(s, t->view_sql, t->view_ns);
    }
    for (size_t i = 0; i < t->n_policies; i++) {
        if (t->policies[i].commands & KL_POLICY_SELECT) {
            add_source(s, t->policies[i].using, t->ns);
        }
    }
}

/* Returns true unless the first argument of current_setting(), at which the lexer is, names a built-in setting or
 * starts with `request.`. */
static bool is_custom_argument(struct kl_lexer lexer) {
    struct kl_tok name, next;
    do {
        kl_sql__scan(&lexer, &name);
    } while (kl_sql__tok_is(&name, '('));
    if (name.kind != KL_TOK_STRING) {
        return true;
    }
    struct kl_slice text = kl_sql__tok_body(&name);
    if (kl_slice_ieq_str(kl_slice_head(text, strlen("request.")), "request.")) {
        return false;
    }

    kl_sql__scan(&lexer, &next);
    if (kl_slice_eq_str(next.text, "::")) {
        kl_sql__scan(&lexer, &next); /* the type */
        kl_sql__scan(&lexer, &next);
    }
    bool is_whole = kl_sql__tok_is(&next, ',') || kl_sql__tok_is(&next, ')');
    return !is_whole || memchr(text.ptr, '.', text.len) != NULL;
}

/* Returns true if the text itself reads a custom setting. Otherwise adds the definitions that it names. */
static bool reads_custom_setting(struct search *s, struct kl_slice sql, const char *home, unsigned depth) {
    struct kl_lexer lexer;
    struct kl_tok t;
    struct kl_slice qualifier = KL_SLICE_NONE;
    bool follows_from = false;
    kl_sql__scan_init(&lexer, sql);
    for (kl_sql__scan(&lexer, &t); t.kind != KL_TOK_END; kl_sql__scan(&lexer, &t)) {
        struct kl_slice text;
        if (t.kind == KL_TOK_STRING && depth < STRING_DEPTH_MAX &&
            (kl_sql__string(&t, &s->arena, &text) != KL_OK || reads_custom_setting(s, text, home, depth + 1))) {
            return true;
        }
        if (t.kind != KL_TOK_WORD && t.kind != KL_TOK_IDENT) {
            follows_from &= kl_sql__tok_is(&t, '('); /* pg_dump puts a join in parentheses */
            qualifier = KL_SLICE_NONE;
            continue;
        }

        struct kl_slice name = t.kind == KL_TOK_IDENT ? kl_sql__tok_body(&t) : t.text;
        if (kl_sql__scan_punct(&lexer, '.')) {
            qualifier = name;
            continue;
        }
        if (kl_sql__scan_punct(&lexer, '(')) {
            if (kl_slice_ieq_str(name, "current_setting") && is_custom_argument(lexer)) {
                return true;
            }
            add_function(s, qualifier, name, home);
        } else if (follows_from) {
            add_relation(s, qualifier, name, home);
        }
        follows_from = kl_slice_ieq_str(t.text, "from") || kl_slice_ieq_str(t.text, "join");
        qualifier = KL_SLICE_NONE;
    }
    return false;
}

/* Returns the first policy of t that may read a custom setting, or NULL. */
static const struct kl_policy *find_reader(const struct kl_cat *cat, const struct kl_table *t) {
    struct search s = {.cat = cat};
    const struct kl_policy *found = NULL;
    size_t next = 0;
    kl_arena_init(&s.arena, 0);
    for (const struct kl_policy *p = t->policies; found == NULL && p < t->policies + t->n_policies; p++) {
        add_source(&s, p->using, t->ns);
        add_source(&s, p->check, t->ns);
        for (; found == NULL && next < s.n; next++) {
            const struct source source = s.sources[next];
            found = reads_custom_setting(&s, kl_slice_str(source.sql), source.ns, 0) ? p : NULL;
        }
    }
    kl_arena_deinit(&s.arena);
    free(s.sources);
    return found;
}

/* Returns true for a service account that bypasses policies by default. FORCE would have no effect on an API key or a
 * SECURITY DEFINER function. */
static bool is_backend(const struct kl_session *s) {
    return s->role == KL_ROLE_SERVICE && s->acts_for_all && !s->in_definer && !kl_user_is_api_key(s->user);
}

static void fail_bypass(const struct kl_table *t, const struct kl_policy *p, struct kl_err *err) {
    kl_fail(err, KL_E_PERMISSION_DENIED,
        "permission denied for table %s: policy \"%s\" depends on a custom setting, but a service account would bypass "
        "it",
        t->qualified.ptr, p->name);
}

enum kl_rc kl_sql_need_force_choice(
    const struct kl_cat *cat, const struct kl_session *s, const struct kl_table *t, struct kl_err *err) {
    bool force_would_apply = is_backend(s) && kl_table_is_shared(t) && kl_table_has_row_security(t);
    bool has_chosen = t->options.force_row_security || t->options.declines_force;
    const struct kl_policy *p = force_would_apply && !has_chosen ? find_reader(cat, t) : NULL;
    if (p == NULL) {
        return KL_OK;
    }
    fail_bypass(t, p, err);
    kl_err_hint(err, "Run ALTER TABLE %s FORCE ROW LEVEL SECURITY to apply its policies, or NO FORCE to bypass them.",
        t->qualified.ptr);
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl_sql_need_user_choice(
    const struct kl_cat *cat, const struct kl_session *s, const struct kl_table *t, struct kl_err *err) {
    bool would_bypass =
        t->type == KL_TABLE_USER && t->n_policies > 0 && is_backend(s) && !kl_cause_is_for_all_users(s->cause);
    const struct kl_policy *p = would_bypass ? find_reader(cat, t) : NULL;
    if (p == NULL) {
        return KL_OK;
    }
    fail_bypass(t, p, err);
    kl_err_hint(err, "Choose a user with EXECUTE AS USER, or use a SHARED table with FORCE ROW LEVEL SECURITY.");
    return KL_E_PERMISSION_DENIED;
}

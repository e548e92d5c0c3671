/* Parses GRANT, REVOKE and ALTER DEFAULT PRIVILEGES.
 *
 * Only tables, views, sequences, functions and schemas store privileges. A GRANT on another object is accepted if it
 * needs no change, so that scripts for PostgreSQL run. A REVOKE that could not be enforced is rejected. */
#include "catalog/sequence.h"
#include "catalog/sequence_privilege.h"
#include "sql/command/name_case.h"
#include "sql/command/parse.h"
#include "sql/command/routine_syntax.h"
#include "sql/plan/grant.h"

/* Privileges that tables do not store. The values continue those of enum kl_privilege. */
enum {
    EXECUTE = KL_PRIVILEGE_EXECUTE,
    USAGE = KL_PRIVILEGE_USAGE,
    CREATE = 128,
    TABLE_DDL = 256,
    CONNECT_OR_TEMPORARY = 512
};
#define TABLE_PRIVILEGES (KL_PRIVILEGE_ALL | TABLE_DDL)
#define USER_ROLES (KL_POLICY_TO_ANONYMOUS | KL_POLICY_TO_USER)

struct grant {
    enum kl_routine_kind routines; /* the kind that follows ON */
    struct kl_parser *parser;
    struct kl_parser privileges; /* start of the list of privileges, which is parsed again for each object */
    struct kl_parser objects;    /* start of the list of names after ON */
    bool revokes;
    uint8_t grantees; /* mask of enum kl_grantee */
};

/* ---- privileges and grantees ---- */

static bool covers_users(const struct grant *g) { return kl_grantee_roles(g->grantees) & USER_ROLES; }

enum kl_rc kl_sql__take_granted_columns(
    struct kl_parser *p, const struct kl_table *t, unsigned privilege, uint8_t *masks) {
    if (t == NULL || privilege & ~(unsigned)KL_COLUMN_PRIVILEGES) {
        kl_fail(
            p->err, KL_E_UNSUPPORTED, "only the INSERT and UPDATE privileges of a table can have a list of columns");
        kl_err_hint(p->err, "To hide a column, move it to another table.");
        return KL_E_UNSUPPORTED;
    }
    do {
        struct kl_slice name;
        int at = kl_sql__here(p);
        KL_TRY(kl_sql__check_column_case(p, t));
        KL_TRY(kl_sql__take_name(p, &name));
        int col = kl_table_col(t, name);
        if (col < 0) {
            return kl_sql__no_column(t, KL_SLICE_NONE, name, at, p->err);
        }
        masks[col] |= (uint8_t)privilege;
    } while (kl_sql__take_punct(p, ','));
    return kl_sql__need_punct(p, ')');
}

/* Parses the statement's privileges for an object that has those in `valid`. Stores the privileges on the whole object
 * in *ret. For a table, also fills `on_columns`. */
static enum kl_rc read_privileges(
    const struct grant *g, unsigned valid, const struct kl_table *t, uint8_t *on_columns, unsigned *ret) {
    static const struct {
        const char *words;
        unsigned privileges;
    } known[] = {{"all privileges", ~0u}, {"all", ~0u}, {"select", KL_PRIVILEGE_SELECT},
        {"insert", KL_PRIVILEGE_INSERT}, {"update", KL_PRIVILEGE_UPDATE}, {"delete", KL_PRIVILEGE_DELETE},
        {"truncate", KL_PRIVILEGE_TRUNCATE}, {"references", TABLE_DDL}, {"trigger", TABLE_DDL}, {"maintain", TABLE_DDL},
        {"execute", EXECUTE}, {"usage", USAGE}, {"create", CREATE}, {"connect", CONNECT_OR_TEMPORARY},
        {"temporary", CONNECT_OR_TEMPORARY}, {"temp", CONNECT_OR_TEMPORARY}};
    struct kl_parser p = g->privileges;
    *ret = 0;
    do {
        size_t i = 0;
        while (i < KL_LEN(known) && !kl_sql__take(&p, known[i].words)) {
            i++;
        }
        if (i == KL_LEN(known)) {
            return kl_sql__syntax_error(&p);
        }
        unsigned privileges = known[i].privileges & valid;
        if (privileges == 0) {
            return kl_fail(p.err, KL_E_INVALID_SQL, "invalid privilege type \"%s\" for this object", known[i].words);
        }
        if (kl_sql__take_punct(&p, '(')) {
            KL_TRY(kl_sql__take_granted_columns(&p, t, privileges, on_columns));
        } else {
            *ret |= privileges;
        }
    } while (kl_sql__take_punct(&p, ','));
    return kl_sql__need(&p, "on");
}

/* Consumes the grantees and the rest of the statement. Administrators always have every privilege. */
static enum kl_rc take_grantees(struct kl_parser *p, struct grant *g) {
    do {
        uint8_t roles = kl_sql__take_policy_role(p);
        g->grantees |= roles == KL_POLICY_TO_PUBLIC ? KL_GRANTED_TO_PUBLIC : roles & KL_POLICY_TO_PUBLIC;
        if (roles != 0) {
            continue;
        }
        struct kl_slice name;
        KL_TRY(kl_sql__take_name(p, &name));
        if (g->revokes || !(kl_slice_eq_str(name, "dba") || kl_slice_eq_str(name, "root"))) {
            enum kl_rc rc = kl_sql__unavailable(p->err, "GRANT or REVOKE for an account or a custom role");
            kl_err_hint(
                p->err, "Specify PUBLIC, authenticated, anon or service_role. For single users, use CREATE POLICY.");
            return rc;
        }
    } while (kl_sql__take_punct(p, ','));

    if (kl_sql__at_word(p, "with") || kl_sql__at_word(p, "granted")) {
        return kl_sql__unavailable(p->err, "WITH GRANT OPTION or GRANTED BY");
    }
    if (g->revokes) {
        kl_sql__take_cascade(p); /* without grant options, no privilege depends on another */
    }
    g->revokes &= g->grantees != 0; /* a role without members loses nothing, so any such REVOKE can be enforced */
    return kl_sql__need_end(p);
}

/* ---- objects ---- */

static enum kl_rc add_entry(struct grant *g, struct kl_plan_grant entry) {
    struct kl_plan_grant *copy = KL_ARENA_NEW(g->parser->arena, struct kl_plan_grant);
    entry.name.ns = kl_arena_dup(g->parser->arena, kl_slice_str(entry.name.ns)).ptr;
    entry.name.name = kl_arena_dup(g->parser->arena, kl_slice_str(entry.name.name)).ptr;
    KL_TRY_ALLOC(copy != NULL && entry.name.ns != NULL && entry.name.name != NULL, g->parser->err);
    entry.change.revokes = g->revokes;
    entry.change.grantees = g->grantees;
    entry.next = g->parser->plan->grant;
    *copy = entry;
    g->parser->plan->grant = copy;
    return KL_OK;
}

/* Checks that the caller may change the privileges of a table or view, and adds the change to the plan. */
static enum kl_rc add_table(struct grant *g, const struct kl_table *t) {
    struct kl_parser *p = g->parser;
    KL_TRY(kl_sql__work(p->stmt.len + t->n_cols, p->err));
    KL_TRY(kl_sql__may_alter(p, t));
    uint8_t *on_columns = KL_ARENA_ARRAY(p->arena, uint8_t, t->n_cols);
    KL_TRY_ALLOC(on_columns != NULL, p->err);
    unsigned on_table;
    KL_TRY(read_privileges(g, TABLE_PRIVILEGES, t, on_columns, &on_table));

    if (!g->revokes && covers_users(g)) {
        if (kl_table_is_shared(t) && t->n_policies == 0) {
            p->plan->notice =
                "a grant alone does not give users access to a SHARED table; they also need CREATE POLICY";
        } else if (on_table & TABLE_DDL && on_table != TABLE_PRIVILEGES) {
            p->plan->notice = "REFERENCES, TRIGGER and MAINTAIN have no effect, because users cannot run DDL";
        }
    }
    return add_entry(g, (struct kl_plan_grant){.object = KL_GRANT_ON_TABLE,
                            .name = {t->ns, t->name},
                            .change = {.on_table = on_table & KL_PRIVILEGE_ALL, .on_columns = on_columns}});
}

static enum kl_rc take_namespace(struct kl_parser *p, const struct kl_namespace **ret) {
    struct kl_slice name;
    KL_TRY(kl_sql__take_namespace(p, &name));
    *ret = kl_cat_namespace(p->ctx->cat, name);
    if (*ret == NULL || !kl_auth_sees_namespace(p->ctx->session, (*ret)->name)) {
        kl_fail_state(
            p->err, KL_E_NOT_FOUND, KL_STATE_INVALID_SCHEMA_NAME, "schema \"%.*s\" does not exist", KL_FMT(name));
        return KL_E_NOT_FOUND;
    }
    return KL_OK;
}

static enum kl_rc take_table(struct grant *g) {
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_sql__take_table(g->parser, &name));
    KL_TRY(kl_sql__lookup_table(g->parser, &name, &t));
    return add_table(g, t);
}

static enum kl_rc take_all_tables(struct grant *g) {
    const struct kl_namespace *ns;
    KL_TRY(take_namespace(g->parser, &ns));
    for (size_t i = 0; i < kl_cat_n_tables(g->parser->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(g->parser->ctx->cat, i);
        if (strcmp(t->ns, ns->name) == 0 && !kl_table_is_sequence(t)) {
            KL_TRY(add_table(g, t));
        }
    }
    return KL_OK;
}

static enum kl_rc check_function_grant(const struct grant *g) {
    unsigned privileges;
    if (!kl_role_is_admin(g->parser->ctx->session->role)) {
        return kl_fail(g->parser->err, KL_E_PERMISSION_DENIED,
            "changing the privileges of a function requires the dba or system role");
    }
    return read_privileges(g, EXECUTE, NULL, NULL, &privileges);
}

static enum kl_rc add_function(struct grant *g, const char *ns, const struct kl_function *f) {
    const char *signature = kl_arena_dup(g->parser->arena, kl_slice_str(f->signature)).ptr;
    KL_TRY_ALLOC(signature != NULL, g->parser->err);
    return add_entry(
        g, (struct kl_plan_grant){.object = KL_GRANT_ON_FUNCTION, .name = {ns, f->name}, .signature = signature});
}

static enum kl_rc reject_revoked_built_ins(struct kl_parser *p) {
    kl_sql__unavailable(p->err, "REVOKE on built-in functions such as auth.uid()");
    kl_err_hint(p->err, "Name your own functions with REVOKE ... ON FUNCTION.");
    return KL_E_UNSUPPORTED;
}

static enum kl_rc take_function(struct grant *g) {
    struct kl_overload found;
    KL_TRY(check_function_grant(g));
    if (g->routines != KL_ROUTINE_PROCEDURE && kl_sql__take_supabase_function(g->parser)) {
        return g->revokes ? reject_revoked_built_ins(g->parser) : KL_OK; /* every role can call it */
    }
    KL_TRY(kl_sql__take_existing_function(g->parser, g->routines, &found));
    return add_function(g, found.ns, found.function);
}

/* Returns true if the statement tries to keep users from calling built-in functions such as auth.uid(). */
static bool revokes_built_ins(const struct grant *g, const struct kl_namespace *ns) {
    return g->revokes && covers_users(g) && strcmp(ns->name, "auth") == 0;
}

/* Consumes the name of a schema, and adds a change for each of its routines of the requested kind. */
static enum kl_rc take_all_functions(struct grant *g) {
    const struct kl_namespace *ns;
    KL_TRY(check_function_grant(g));
    KL_TRY(take_namespace(g->parser, &ns));
    if (revokes_built_ins(g, ns) && g->routines != KL_ROUTINE_PROCEDURE) {
        return reject_revoked_built_ins(g->parser);
    }
    for (size_t i = 0; ns->functions != NULL && i < ns->functions->n; i++) {
        if (kl_routine_has_kind(&ns->functions->all[i], g->routines)) {
            KL_TRY(add_function(g, ns->name, &ns->functions->all[i]));
        }
    }
    return KL_OK;
}

/* Parses the privileges on a schema, and returns those that are stored. The role alone determines CREATE. */
static enum kl_rc read_schema_privileges(const struct grant *g, unsigned *ret) {
    struct kl_parser *p = g->parser;
    KL_TRY(read_privileges(g, USAGE | CREATE, NULL, NULL, ret));
    if (!g->revokes && *ret & CREATE && covers_users(g)) {
        p->plan->notice = "CREATE has no effect, because users cannot run DDL";
    }
    *ret &= USAGE;
    return *ret != 0 ? kl_auth_may(p->ctx->session->role, KL_MAY_NAMESPACE_DDL, p->err) : KL_OK;
}

/* Consumes the name of a schema, and adds the change of its USAGE privilege. */
static enum kl_rc take_schema(struct grant *g) {
    const struct kl_namespace *ns;
    unsigned privileges;
    KL_TRY(take_namespace(g->parser, &ns));
    KL_TRY(read_schema_privileges(g, &privileges));
    if (privileges == 0) {
        return KL_OK;
    }
    struct kl_slice name = kl_slice_str(ns->name);
    if (kl_namespace_is_system(name) || kl_temporary_number(name) != 0) {
        return g->revokes ? kl_sql__unavailable(g->parser->err, "REVOKE on a built-in schema") : KL_OK;
    }
    if (revokes_built_ins(g, ns)) { /* not an error, because the dump of a closed schema has this statement */
        g->parser->plan->notice = "users can still call the built-in functions of schema auth, such as auth.uid()";
    }
    return add_entry(g, (struct kl_plan_grant){.object = KL_GRANT_ON_SCHEMA, .name = {ns->name, ""}});
}

/* Parses the privileges on a sequence into a mask of enum kl_sequence_privilege. */
static enum kl_rc read_sequence_privileges(const struct grant *g, uint8_t *ret) {
    unsigned named;
    KL_TRY(read_privileges(g, USAGE | KL_PRIVILEGE_SELECT | KL_PRIVILEGE_UPDATE, NULL, NULL, &named));
    *ret = (named & USAGE ? KL_SEQUENCE_USAGE : 0) | (named & KL_PRIVILEGE_SELECT ? KL_SEQUENCE_SELECT : 0) |
           (named & KL_PRIVILEGE_UPDATE ? KL_SEQUENCE_UPDATE : 0);
    return KL_OK;
}

/* Adds a change of the privileges on all sequences whose counters are in t to the plan. */
static enum kl_rc add_sequences(struct grant *g, const struct kl_table *t) {
    struct kl_parser *p = g->parser;
    struct kl_privilege_change change = {.on_columns = KL_ARENA_ARRAY(p->arena, uint8_t, t->n_cols)};
    KL_TRY_ALLOC(change.on_columns != NULL, p->err);
    KL_TRY(kl_sql__work(p->stmt.len + t->n_cols, p->err));
    KL_TRY(read_sequence_privileges(g, &change.on_table));
    if (g->grantees == 0) {
        return KL_OK;
    }
    KL_TRY(kl_sql__may_alter(p, t));
    return add_entry(
        g, (struct kl_plan_grant){.object = KL_GRANT_ON_TABLE, .name = {t->ns, t->name}, .change = change});
}

/* Returns true if the statement's list of sequences has the one of this column. */
static bool lists_sequence(const struct grant *g, const struct kl_column *column) {
    struct kl_parser p = g->objects;
    struct kl_table_name name;
    struct kl_table *t;
    p.err = &(struct kl_err){0};
    while (kl_sql__work(KL_SQL_NODE_STEPS, p.err) == KL_OK && kl_sql__take_table(&p, &name) == KL_OK) {
        if (kl_cat_sequence(p.ctx->cat, name.ns, name.name, &t) == column) {
            return true;
        }
        if (!kl_sql__take_punct(&p, ',')) {
            break;
        }
    }
    return false;
}

/* Consumes the name of a sequence. The sequences of one table's columns can change only together. */
static enum kl_rc take_sequence(struct grant *g) {
    struct kl_parser *p = g->parser;
    struct kl_table_name name;
    struct kl_table *t;
    KL_TRY(kl_sql__take_table(p, &name));
    const struct kl_column *own = kl_cat_sequence(p->ctx->cat, name.ns, name.name, &t);
    if (own == NULL) {
        return kl_fail_state(
            p->err, KL_E_NOT_FOUND, KL_STATE_UNDEFINED_TABLE, "sequence \"%.*s\" does not exist", KL_FMT(name.name));
    }

    unsigned revoked = 0;
    for (unsigned role = 0; role < KL_ROLES; role++) {
        revoked |= kl_grantee_roles(g->grantees) & 1u << role ? t->privileges.revoked[role] : 0;
    }
    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        if (c == own || c->def.kind != KL_DEFAULT_SEQUENCE || lists_sequence(g, c)) {
            continue;
        }
        if (!g->revokes && !(revoked & KL_SEQUENCE_PRIVILEGES)) {
            return read_sequence_privileges(g, &(uint8_t){0}); /* no role gains a privilege */
        }
        kl_fail(
            p->err, KL_E_UNSUPPORTED, "the sequences of table %s cannot have different privileges", t->qualified.ptr);
        kl_err_hint(p->err, "Name all of them in one statement.");
        return KL_E_UNSUPPORTED;
    }
    return add_sequences(g, t);
}

static enum kl_rc take_all_sequences(struct grant *g) {
    const struct kl_namespace *ns;
    KL_TRY(take_namespace(g->parser, &ns));
    for (size_t i = 0; i < kl_cat_n_tables(g->parser->ctx->cat); i++) {
        const struct kl_table *t = kl_cat_table_at(g->parser->ctx->cat, i);
        bool has_sequence = false;
        for (size_t col = 0; strcmp(t->ns, ns->name) == 0 && col < t->n_cols; col++) {
            has_sequence |= t->cols[col].def.kind == KL_DEFAULT_SEQUENCE;
        }
        KL_TRY(has_sequence ? add_sequences(g, t) : KL_OK);
    }
    return read_sequence_privileges(g, &(uint8_t){0});
}

static enum kl_rc take_other_object(struct grant *g) {
    struct kl_table_name name;
    unsigned privileges;
    if (g->revokes) {
        return kl_sql__unavailable(g->parser->err, "REVOKE on this kind of object");
    }
    KL_TRY(read_privileges(g, USAGE | CREATE | EXECUTE | CONNECT_OR_TEMPORARY, NULL, NULL, &privileges));
    g->parser->plan->notice = "a privilege on this kind of object grants no access";
    return kl_sql__take_table(g->parser, &name);
}

/* Consumes the kind of object and the list of names that follow ON. `end` is the keyword after the list. */
static enum kl_rc take_objects(struct grant *g, const char *end) {
    static const struct {
        const char *words;
        enum kl_rc (*take)(struct grant *g);
    } kinds[] = {{"table", take_table}, {"all tables in schema", take_all_tables}, {"function", take_function},
        {"routine", take_function}, {"all functions in schema", take_all_functions},
        {"all routines in schema", take_all_functions}, {"schema", take_schema}, {"sequence", take_sequence},
        {"all sequences in schema", take_all_sequences}, {"database", take_other_object}, {"type", take_other_object},
        {"language", take_other_object}, {"procedure", take_function}, {"all procedures in schema", take_all_functions},
        {"domain", take_other_object}, {"tablespace", take_other_object}};
    size_t kind = 0;
    for (size_t i = 0; i < KL_LEN(kinds); i++) {
        struct kl_parser ahead = *g->parser; /* a table may have the name of a kind */
        if (kl_sql__take(&ahead, kinds[i].words) && ahead.tok.punct != '.' && ahead.tok.punct != ',' &&
            !kl_sql__at_word(&ahead, end)) {
            *g->parser = ahead;
            kind = i;
            break;
        }
    }
    if (strstr(kinds[kind].words, "function") != NULL) {
        g->routines = KL_ROUTINE_FUNCTION;
    } else if (strstr(kinds[kind].words, "procedure") != NULL) {
        g->routines = KL_ROUTINE_PROCEDURE;
    }
    g->objects = *g->parser;
    do {
        KL_TRY(kinds[kind].take(g));
    } while (kl_sql__take_punct(g->parser, ','));
    return kl_sql__need(g->parser, end);
}

/* ---- statements ---- */

static void skip_to(struct kl_parser *p, const char *word) {
    while (p->tok.kind != KL_TOK_END && p->tok.kind != KL_TOK_BAD && !kl_sql__at_word(p, word)) {
        kl_sql__advance(p);
    }
}

/* Starts the plan, and consumes the privileges and ON. Also reads the grantees, on which the checks of each object
 * depend. */
static enum kl_rc begin(struct kl_parser *p, enum kl_plan_kind kind, struct grant *ret) {
    kl_sql__start_plan(p, kind);
    if (!kl_auth_bypasses_policies(p->ctx->session)) {
        return kl_fail(p->err, KL_E_PERMISSION_DENIED,
            "%s requires the dba or system role, or a service account without FOR", kl_plan_kind_name(kind));
    }
    struct grant g = {.parser = p, .privileges = *p, .revokes = kind == KL_PLAN_REVOKE};
    skip_to(p, "on");
    if (!kl_sql__take(p, "on") || kl_sql__at_word(&g.privileges, "grant")) {
        return kl_sql__unavailable(p->err, "GRANT or REVOKE of a role or a grant option");
    }

    const char *preposition = g.revokes ? "from" : "to";
    struct kl_parser grantees = *p;
    skip_to(&grantees, preposition);
    const char *from = p->tok.text.ptr, *to = grantees.tok.text.ptr;
    KL_TRY(kl_sql__need(&grantees, preposition));
    KL_TRY(take_grantees(&grantees, &g));
    *ret = g;
    KL_TRY(kl_sql__plan_dup(p->plan, kl_slice_trim(kl_slice(from, (size_t)(to - from))), &p->plan->name, p->err));
    return kl_sql__plan_dup(p->plan, p->stmt, &p->plan->text, p->err);
}

static enum kl_rc parse(struct kl_parser *p, enum kl_plan_kind kind) {
    struct grant g;
    KL_TRY(begin(p, kind, &g));
    return take_objects(&g, kind == KL_PLAN_REVOKE ? "from" : "to");
}

enum kl_rc kl_sql__parse_grant(struct kl_parser *p) { return parse(p, KL_PLAN_GRANT); }

enum kl_rc kl_sql__parse_revoke(struct kl_parser *p) { return parse(p, KL_PLAN_REVOKE); }

/* ---- ALTER DEFAULT PRIVILEGES ---- */

/* Consumes the kind of objects after ON, and returns the privileges that must be stored for it. */
static enum kl_rc take_default_objects(struct grant *g, unsigned *ret) {
    struct kl_parser *p = g->parser;
    unsigned ignored;
    *ret = 0;
    if (kl_sql__take(p, "tables")) {
        KL_TRY(read_privileges(g, TABLE_PRIVILEGES, NULL, NULL, ret));
        *ret &= KL_PRIVILEGE_ALL;
        return KL_OK;
    }
    if (kl_sql__take(p, "functions") || kl_sql__take(p, "routines")) {
        *ret = EXECUTE;
        return check_function_grant(g);
    }
    if (kl_sql__take(p, "sequences")) {
        KL_TRY(read_sequence_privileges(g, &(uint8_t){0}));
        if (g->revokes) {
            kl_sql__unavailable(p->err, "REVOKE of the default privileges on sequences");
            kl_err_hint(p->err, "Use REVOKE ... ON ALL SEQUENCES IN SCHEMA after creating the tables.");
            return KL_E_UNSUPPORTED;
        }
        p->plan->notice = "default privileges on sequences have no effect";
        return KL_OK;
    }

    if (kl_sql__take(p, "schemas")) {
        return read_schema_privileges(g, ret);
    }

    KL_TRY(kl_sql__need(p, "types"));
    KL_TRY(read_privileges(g, USAGE, NULL, NULL, &ignored));
    p->plan->notice = "a privilege on this kind of object grants no access";
    return g->revokes ? kl_sql__unavailable(p->err, "REVOKE on this kind of object") : KL_OK;
}

/* Consumes the list after FOR ROLE. Objects have no owner, so the caller and the administrators stand for every
 * creator. Clears *ret_applies if only roles without members are named, which never create an object. */
static enum kl_rc take_creators(struct kl_parser *p, bool *ret_applies) {
    *ret_applies = false;
    do {
        struct kl_parser role = *p;
        struct kl_slice name;
        KL_TRY(kl_sql__take_name(p, &name));
        if (kl_slice_eq(name, p->ctx->session->user) || kl_slice_eq_str(name, "postgres") ||
            kl_slice_eq_str(name, "dba") || kl_slice_eq_str(name, "current_user")) {
            *ret_applies = true;
        } else if (kl_sql__take_policy_role(&role) != KL_POLICY_TO_NOBODY) {
            return kl_sql__unavailable(p->err, "ALTER DEFAULT PRIVILEGES for another role than postgres or the caller");
        }
    } while (kl_sql__take_punct(p, ','));
    return KL_OK;
}

enum kl_rc kl_sql__parse_default_privileges(struct kl_parser *p) {
    struct kl_parser schemas = {0}; /* the list after IN SCHEMA, which is read after the privileges */
    bool applies = true;
    kl_sql__start_plan(p, KL_PLAN_GRANT);
    for (;;) {
        if (kl_sql__take(p, "for role") || kl_sql__take(p, "for user")) {
            KL_TRY(take_creators(p, &applies));
        } else if (schemas.plan == NULL && kl_sql__take(p, "in schema")) {
            schemas = *p;
            do {
                kl_sql__advance(p);
            } while (kl_sql__take_punct(p, ','));
        } else {
            break;
        }
    }

    struct grant g;
    unsigned privileges;
    bool revokes = kl_sql__take(p, "revoke");
    if (!revokes) {
        KL_TRY(kl_sql__need(p, "grant"));
    }
    KL_TRY(begin(p, revokes ? KL_PLAN_REVOKE : KL_PLAN_GRANT, &g));
    KL_TRY(take_default_objects(&g, &privileges));
    KL_TRY(kl_sql__need(p, revokes ? "from" : "to"));

    struct kl_plan_grant entry = {
        .name = {"", ""}, .object = KL_GRANT_ON_DEFAULTS, .change.on_table = applies ? (uint8_t)privileges : 0};
    if (schemas.plan == NULL) {
        return add_entry(&g, entry);
    }
    if (privileges == USAGE) {
        return kl_fail(p->err, KL_E_INVALID_SQL, "IN SCHEMA cannot be combined with ON SCHEMAS");
    }
    if (revokes && privileges == EXECUTE) {
        p->plan->notice =
            "IN SCHEMA revokes only what IN SCHEMA has granted; omit it to revoke the initial EXECUTE privilege";
    }
    do {
        const struct kl_namespace *ns;
        KL_TRY(take_namespace(&schemas, &ns));
        entry.name.ns = ns->name;
        KL_TRY(add_entry(&g, entry));
    } while (kl_sql__take_punct(&schemas, ','));
    return KL_OK;
}

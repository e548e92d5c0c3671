/* Tests every cell of the permission matrix in the documentation. */
#include "catalog/system_ids.h"
#include "helper.h"

/* Returns true if `role` is in `roles`, which has one letter per role: a anonymous, u user, s service, d dba, y
 * system. */
static bool in(const char *roles, int role) { return strchr(roles, "ausdy"[role]) != NULL; }

static void assert_cell(const char *label, enum kl_rc rc, const char *roles, int role) {
    enum kl_rc expected = in(roles, role) ? KL_OK : KL_E_PERMISSION_DENIED;
    if (rc != expected) {
        fail_msg("%s by %s: %s", label, kl_role_name((enum kl_role)role), kl_rc_name(rc));
    }
}

static struct kl_table table(enum kl_table_type type, enum kl_access access, const char *ns, uint32_t id) {
    return (struct kl_table){.id = id, .type = type, .options = {.access = access}, .ns = ns, .name = "t"};
}

/* Checks which roles may read, write, alter and drop each kind of table. */
static void tables(void **state) {
    const struct {
        const char *what;
        struct kl_table t;
        const char *read, *write, *alter, *drop;
    } rows[] = {
        {"public", table(KL_TABLE_SHARED, KL_ACCESS_PUBLIC, "app", 1), "ausdy", "sdy", "sdy", "dy"},
        {"private", table(KL_TABLE_SHARED, KL_ACCESS_PRIVATE, "app", 1), "sdy", "sdy", "sdy", "dy"},
        {"restricted", table(KL_TABLE_SHARED, KL_ACCESS_RESTRICTED, "app", 1), "sdy", "sdy", "sdy", "dy"},
        {"dba level", table(KL_TABLE_SHARED, KL_ACCESS_DBA, "app", 1), "dy", "dy", "dy", "dy"},
        {"user", table(KL_TABLE_USER, KL_ACCESS_PRIVATE, "app", 1), "usdy", "usdy", "sdy", "dy"},
        {"stream", table(KL_TABLE_STREAM, KL_ACCESS_PRIVATE, "app", 1), "usdy", "usdy", "sdy", "dy"},
        {"in dba, user", table(KL_TABLE_USER, KL_ACCESS_PRIVATE, "dba", 1), "dy", "dy", "dy", "dy"},
        {"in dba, public", table(KL_TABLE_SHARED, KL_ACCESS_PUBLIC, "dba", 1), "dy", "dy", "dy", "dy"},
        {"system.users", table(KL_TABLE_SYSTEM, KL_ACCESS_DBA, "system", KL_SYS_USERS), "dy", "", "", ""},
        {"system.tables", table(KL_TABLE_SYSTEM, KL_ACCESS_DBA, "system", KL_SYS_TABLES), "dy", "", "", ""},
        {"system.namespaces", table(KL_TABLE_SYSTEM, KL_ACCESS_DBA, "system", KL_SYS_NAMESPACES), "usdy", "", "", ""},
        {"information_schema", table(KL_TABLE_SYSTEM, KL_ACCESS_DBA, "information_schema", KL_SYS_TABLES), "ausdy", "",
            "", ""},
    };
    for (size_t i = 0; i < KL_LEN(rows); i++) {
        for (int role = KL_ROLE_ANONYMOUS; role <= KL_ROLE_SYSTEM; role++) {
            assert_cell(rows[i].what, kl_auth_may_read((enum kl_role)role, &rows[i].t, NULL), rows[i].read, role);
            assert_cell(rows[i].what, kl_auth_may_write((enum kl_role)role, &rows[i].t, NULL), rows[i].write, role);
            assert_cell(rows[i].what, kl_auth_may_alter((enum kl_role)role, &rows[i].t, NULL), rows[i].alter, role);
            assert_cell(rows[i].what, kl_auth_may_drop((enum kl_role)role, &rows[i].t, NULL), rows[i].drop, role);
        }
    }
}

/* Checks which roles may create each kind of table, and which may use the dba namespace. */
static void create(void **state) {
    for (int role = KL_ROLE_ANONYMOUS; role <= KL_ROLE_SYSTEM; role++) {
        for (int type = KL_TABLE_USER; type <= KL_TABLE_STREAM; type++) {
            assert_cell("create",
                kl_auth_may_create((enum kl_role)role, (enum kl_table_type)type, KL_ACCESS_PRIVATE, NULL), "sdy", role);
        }
        assert_cell("create public", kl_auth_may_create((enum kl_role)role, KL_TABLE_SHARED, KL_ACCESS_PUBLIC, NULL),
            "sdy", role);
        assert_cell(
            "create dba", kl_auth_may_create((enum kl_role)role, KL_TABLE_SHARED, KL_ACCESS_DBA, NULL), "dy", role);
        assert_cell(
            "create system", kl_auth_may_create((enum kl_role)role, KL_TABLE_SYSTEM, KL_ACCESS_DBA, NULL), "", role);
        assert_cell("in dba", kl_auth_may_use_namespace((enum kl_role)role, KL_S("dba"), NULL), "dy", role);
        assert_cell("in app", kl_auth_may_use_namespace((enum kl_role)role, KL_S("app"), NULL), "ausdy", role);
    }
}

/* Checks which roles may perform each administrative action, and the error message for the other roles. */
static void actions(void **state) {
    static const struct {
        enum kl_action what;
        const char *roles, *text;
    } rows[] = {
        {KL_MAY_NAMESPACE_DDL, "dy", "Admin privileges (DBA or System role) required for namespace operations"},
        {KL_MAY_STORAGE_DDL, "dy", "Admin privileges (DBA or System role) required for storage operations"},
        {KL_MAY_USER_DDL, "dy", "Admin privileges (DBA or System role) required for user management"},
        {KL_MAY_JOBS, "dy", "Admin privileges (DBA or System role) required for job management"},
        {KL_MAY_CLUSTER, "dy", "Admin privileges (DBA or System role) required for cluster operations"},
        {KL_MAY_TOPIC_DDL, "dy", "Admin privileges (DBA or System role) required for topic management"},
        {KL_MAY_CONNECTOR_DDL, "dy", "Admin privileges (DBA or System role) required for connector management"},
        {KL_MAY_BACKUP, "dy", "Admin privileges (DBA or System role) required for backup operations"},
        {KL_MAY_RESTORE, "dy", "Admin privileges (DBA or System role) required for restore operations"},
        {KL_MAY_EXPLAIN, "dy", "Admin privileges (DBA or System role) required for EXPLAIN commands"},
        {KL_MAY_SET, "dy", "Admin privileges (DBA or System role) required for SET commands"},
        {KL_MAY_SHOW_COLUMNS, "dy", "Admin privileges (DBA or System role) required for SHOW COLUMNS"},
        {KL_MAY_SHOW_ALL, "dy", "Admin privileges (DBA or System role) required for SHOW ALL"},
        {KL_MAY_CREATE_VIEW, "dy", "Only DBA or System roles can create views"},
        {KL_MAY_FLUSH, "sdy", NULL},
        {KL_MAY_CONSUME, "sdy", "Only service, dba, or system roles can consume from topics"},
        {KL_MAY_SHOW_TOPICS, "sdy", "Only service, dba, or system roles can see topics"},
        {KL_MAY_KILL_LIVE, "dy", NULL},
        {KL_MAY_READ_SYSTEM, "dy", "System tables require 'dba' or 'system' role."},
    };
    assert_int_equal(KL_LEN(rows), KL_MAY_READ_SYSTEM + 1);
    for (size_t i = 0; i < KL_LEN(rows); i++) {
        for (int role = KL_ROLE_ANONYMOUS; role <= KL_ROLE_SYSTEM; role++) {
            struct kl_err err = {0};
            enum kl_rc rc = kl_auth_may((enum kl_role)role, rows[i].what, &err);
            assert_cell("action", rc, rows[i].roles, role);
            if (rc != KL_OK && rows[i].text) {
                assert_string_equal(err.msg, rows[i].text);
            }
        }
    }
}

/* Checks which roles may impersonate which other roles with EXECUTE AS USER, and the error messages. */
static void act_as(void **state) {
    /* One entry per role of the actor, listing the roles that it may impersonate. An unknown target id is treated as
     * having the role user. */
    static const char *const may[] = {"", "", "au", "ausd", "ausdy"};
    for (int actor = KL_ROLE_ANONYMOUS; actor <= KL_ROLE_SYSTEM; actor++) {
        for (int target = KL_ROLE_ANONYMOUS; target <= KL_ROLE_SYSTEM; target++) {
            enum kl_rc rc = kl_auth_may_act_as(
                KL_S("a"), (enum kl_role)actor, KL_SLICE_NONE, KL_S("b"), (enum kl_role)target, NULL);
            assert_cell("act as", rc, may[actor], target);
        }
        enum kl_rc self =
            kl_auth_may_act_as(KL_S("a"), (enum kl_role)actor, KL_S("c%"), KL_S("a"), (enum kl_role)actor, NULL);
        assert_int_equal(self, actor == KL_ROLE_ANONYMOUS ? KL_E_PERMISSION_DENIED : KL_OK);
    }
    struct kl_err err = {0};
    (void)kl_auth_may_act_as(KL_S("bob"), KL_ROLE_USER, KL_SLICE_NONE, KL_S("eve"), KL_ROLE_DBA, &err);
    assert_string_equal(err.msg, "EXECUTE AS USER is not authorized: actor 'bob' with role User "
                                 "cannot target 'eve' with role Dba");
    (void)kl_auth_may_act_as(KL_S("svc"), KL_ROLE_SERVICE, KL_S("acme-%"), KL_S("eve"), KL_ROLE_USER, &err);
    assert_string_equal(
        err.msg, "EXECUTE AS USER is not authorized: actor \"svc\" may act only for \"acme-%\", not for \"eve\"");
}

/* Checks which user names match the FOR pattern of a service account. Only % is a wildcard. */
static void acts_for(void **state) {
    static const struct {
        const char *acts_for, *users, *others;
    } rows[] = {
        {"", "a bob %", ""},
        {"bob", "bob", "bo bobb Bob"},
        {"acme-%", "acme- acme-1 acme-%", "acme acme1 xacme-1 acm"},
        {"a_%", "a_ a_b", "ab abc"},
        {"%@acme.org", "a@acme.org @acme.org a@acme.org@acme.org", "a@acme.org. a@acmeorg"},
        {"a%b%c", "abc aXbXc abbcc abcbc", "ab ac acb abcb"},
        {"%%", "a %", ""},
        {"a%a", "aa aba aaa", "a ab"},
    };
    for (size_t i = 0; i < KL_LEN(rows); i++) {
        for (int in = 0; in < 2; in++) {
            char names[64];
            snprintf(names, sizeof(names), "%s", in ? rows[i].users : rows[i].others);
            for (char *at, *name = strtok_r(names, " ", &at); name != NULL; name = strtok_r(NULL, " ", &at)) {
                if (kl_acts_for_user(kl_slice_str(rows[i].acts_for), kl_slice_str(name)) != in) {
                    fail_msg("'%s' does %smatch '%s'", name, in ? "not " : "", rows[i].acts_for);
                }
            }
        }
    }
}

/* Checks the exact messages of permission errors on tables. */
static void error_messages(void **state) {
    struct kl_err err = {0};
    struct kl_table users = table(KL_TABLE_SYSTEM, KL_ACCESS_DBA, "system", KL_SYS_USERS);
    users.name = "users";
    (void)kl_auth_may_read(KL_ROLE_USER, &users, &err);
    assert_string_equal(err.msg, "Access denied: Role 'User' cannot access table 'system.users'. "
                                 "System tables require 'dba' or 'system' role.");
    struct kl_table shared = table(KL_TABLE_SHARED, KL_ACCESS_PUBLIC, "ns", 1);
    (void)kl_auth_may_write(KL_ROLE_USER, &shared, &err);
    assert_string_equal(err.msg, "Permission denied: Access denied: Role 'User' cannot access "
                                 "table 'ns.t'. Shared table write denied (access_level=public)");
    (void)kl_auth_may_write(KL_ROLE_ANONYMOUS, &shared, &err);
    assert_string_equal(err.msg, "Anonymous users can only SELECT from public tables. Please "
                                 "authenticate to perform write operations.");
    (void)kl_auth_may_create(KL_ROLE_USER, KL_TABLE_SHARED, KL_ACCESS_PUBLIC, &err);
    assert_string_equal(err.msg, "Insufficient privileges to create shared tables");
    (void)kl_auth_may_drop(KL_ROLE_SERVICE, &shared, &err);
    assert_string_equal(err.msg, "Insufficient privileges to drop this table");
}

/* Checks the parsing of role names and their aliases. */
static void names(void **state) {
    static const struct {
        const char *name;
        int role;
    } rows[] = {{"user", KL_ROLE_USER}, {"viewer", KL_ROLE_USER}, {"readonly", KL_ROLE_USER},
        {"SERVICE", KL_ROLE_SERVICE}, {"developer", KL_ROLE_SERVICE}, {"analyst", KL_ROLE_SERVICE},
        {"dba", KL_ROLE_DBA}, {"Admin", KL_ROLE_DBA}, {"system", KL_ROLE_SYSTEM}, {"anonymous", -1}, {"", -1},
        {"root", -1}, {"dbax", -1}, {"db", -1}};
    for (size_t i = 0; i < KL_LEN(rows); i++) {
        enum kl_role role;
        bool known = kl_role_parse(kl_slice_str(rows[i].name), &role);
        assert_int_equal(known, rows[i].role >= 0);
        assert_true(!known || (int)role == rows[i].role);
    }
    assert_string_equal(kl_role_name(KL_ROLE_ANONYMOUS), "anonymous");
    assert_string_equal(kl_role_name(KL_ROLE_SYSTEM), "system");
    assert_false(kl_role_is_admin(KL_ROLE_SERVICE));
    assert_true(kl_role_is_admin(KL_ROLE_DBA));
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(tables), cmocka_unit_test(create), cmocka_unit_test(actions),
        cmocka_unit_test(act_as), cmocka_unit_test(acts_for), cmocka_unit_test(error_messages),
        cmocka_unit_test(names)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}

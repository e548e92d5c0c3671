/* Tests changes to namespaces and tables: their effects, their errors, and what survives a restart. */
#include "catalog/system_ids.h"
#include "helper.h"

/* Checks the namespaces and system tables of a new catalog, including their aliases and sort order. */
static void boot(void **state) {
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    const char *expected[] = {"dba", "default", "information_schema", "system"};
    assert_int_equal(kl_cat_n_namespaces(cat), 4);
    for (size_t i = 0; i < 4; i++) {
        assert_string_equal(kl_cat_namespace_at(cat, i)->name, expected[i]);
    }
    assert_int_equal(kl_cat_n_tables(cat), KL_SYS_COUNT);
    struct kl_table *t = kl_cat_table_by_id(cat, KL_SYS_COLUMNS);
    assert_string_equal(t->ns, "system");
    assert_string_equal(t->name, "columns");
    assert_int_equal(kl_table_col(t, KL_S("column_name")), 4);
    assert_ptr_equal(kl_cat_table(cat, KL_S("system"), KL_S("columns")), t);
    assert_string_equal(kl_cat_table(cat, KL_S("system"), KL_S("live_queries"))->name, "live");
    assert_string_equal(kl_cat_table(cat, KL_S("system"), KL_S("storage_locations"))->name, "storages");
    assert_string_equal(kl_cat_table(cat, KL_S("system"), KL_S("table_schemas"))->name, "schemas");
    t = kl_cat_table(cat, KL_S("system"), KL_S("users"));
    assert_int_equal(t->id, KL_SYS_USERS);
    assert_int_equal(t->type, KL_TABLE_SYSTEM);
    assert_int_equal(t->n_cols, 21);
    assert_int_equal(t->n_pk, 1);
    assert_int_equal(t->pk[0], 0);
    assert_true(t->cols[3].nullable);
    assert_false(t->cols[1].nullable);
    for (size_t i = 1; i < kl_cat_n_tables(cat); i++) {
        struct kl_table *a = kl_cat_table_at(cat, i - 1), *b = kl_cat_table_at(cat, i);
        int order = strcmp(a->ns, b->ns);
        assert_true(order < 0 || (order == 0 && strcmp(a->name, b->name) < 0));
    }
    kl_cat_release(cat);
    assert_int_equal(kl_catalog_user_shards(world.catalog), 8);
}

/* Checks creating and dropping namespaces. Dropping a namespace also drops its tables. */
static void namespaces(void **state) {
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(make_ns("app"), KL_E_EXISTS);
    assert_err("Already exists: Namespace 'app' already exists");
    assert_int_equal(make_ns("default"), KL_E_EXISTS);
    assert_int_equal(make_ns("dba"), KL_E_EXISTS);
    assert_int_equal(make_ns("system"), KL_E_INVALID_SQL);
    assert_err("Namespace 'system' is reserved and cannot be used");
    assert_int_equal(CHANGE(kl_cat_drop_namespace(world.catalog, KL_S("nope"), &world.err)), KL_E_NOT_FOUND);
    assert_err("Not found: Namespace 'nope' not found");
    const char *reserved[] = {"default", "dba", "system", "information_schema"};
    for (size_t i = 0; i < KL_LEN(reserved); i++) {
        assert_int_equal(
            CHANGE(kl_cat_drop_namespace(world.catalog, kl_slice_str(reserved[i]), &world.err)), KL_E_EXEC);
    }
    uint32_t a, b, other;
    assert_int_equal(make_table("app", "a", &a), KL_OK);
    assert_int_equal(make_table("app", "b", &b), KL_OK);
    assert_int_equal(make_table("default", "c", &other), KL_OK);
    struct kl_cat *before = kl_catalog_acquire(world.catalog);
    assert_int_equal(kl_cat_namespace(before, KL_S("app"))->n_tables, 2);
    assert_int_equal(CHANGE(kl_cat_drop_namespace(world.catalog, KL_S("app"), &world.err)), KL_OK);
    struct kl_cat *after = kl_catalog_acquire(world.catalog);
    struct kl_cat_diff d = {0};
    assert_true(kl_cat_diff(before, after, &d) && d.old_table->id == a && d.new_table == NULL);
    assert_true(kl_cat_diff(before, after, &d) && d.old_table->id == b && d.new_table == NULL);
    assert_false(kl_cat_diff(before, after, &d));
    kl_cat_release(after);
    assert_null(get_table("app", "a"));
    /* A snapshot that was acquired before the drop is unchanged. */
    assert_non_null(kl_cat_table(before, KL_S("app"), KL_S("a")));
    assert_int_equal(kl_cat_namespace(before, KL_S("app"))->n_tables, 2);
    kl_cat_release(before);
    world_close();
    world_open();
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    assert_null(kl_cat_namespace(cat, KL_S("app")));
    assert_null(kl_cat_table_by_id(cat, a));
    assert_non_null(kl_cat_table_by_id(cat, other));
    kl_cat_release(cat);
}

/* Checks that namespace options must be a JSON object, are merged with existing options, and survive a restart. */
static void namespace_options(void **state) {
    assert_int_equal(make_ns("app"), KL_OK);
    assert_int_equal(
        CHANGE(kl_cat_set_namespace_options(world.catalog, KL_S("app"), KL_S("{\"a\":1,\"b\":\"x\"}"), &world.err)),
        KL_OK);
    assert_int_equal(
        CHANGE(kl_cat_set_namespace_options(world.catalog, KL_S("app"), KL_S("{\"b\":true}"), &world.err)), KL_OK);
    assert_int_equal(
        CHANGE(kl_cat_set_namespace_options(world.catalog, KL_S("app"), KL_S("[1]"), &world.err)), KL_E_INVALID_SQL);
    assert_int_equal(
        CHANGE(kl_cat_set_namespace_options(world.catalog, KL_S("app"), KL_S("{"), &world.err)), KL_E_INVALID_SQL);
    assert_int_equal(
        CHANGE(kl_cat_set_namespace_options(world.catalog, KL_S("app"), KL_SLICE_NONE, &world.err)), KL_E_INVALID_SQL);
    assert_int_equal(
        CHANGE(kl_cat_set_namespace_options(world.catalog, KL_S("no"), KL_S("{}"), &world.err)), KL_E_NOT_FOUND);
    assert_int_equal(make_table("app", "t", NULL), KL_OK);
    world_close();
    world_open();
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    const struct kl_namespace *ns = kl_cat_namespace(cat, KL_S("app"));
    assert_string_equal(ns->options_json, "{\"a\":1,\"b\":true}");
    assert_int_equal(ns->created_us, 1000);
    assert_int_equal(ns->n_tables, 1);
    kl_cat_release(cat);
}

/* Fills `cols` with 12 columns of various types and defaults, and returns a table definition that uses them. */
static struct kl_table_def wide_table_def(struct kl_column_def *cols) {
    static const float vector[3] = {1, 2, 3};
    cols[0] = col("a", KL_TYPE(TEXT), 2);
    cols[1] = col("b", KL_TYPE(BIGINT), 1);
    cols[1].def.kind = KL_DEFAULT_SNOWFLAKE;
    cols[2] = col("c", (struct kl_type){.id = KL_T_DECIMAL, .precision = 10, .scale = 2}, 0);
    cols[2].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_decimal(-1234, 2)};
    cols[3] = col("d", (struct kl_type){.id = KL_T_EMBEDDING, .dim = 3}, 0);
    cols[3].def = (struct kl_default){
        .kind = KL_DEFAULT_LITERAL, .value = kl_val_str(KL_T_EMBEDDING, kl_slice(vector, sizeof(vector)))};
    cols[4] = col("e", KL_TYPE(SMALLINT), 0);
    /* The default is a BIGINT literal, although the column is a SMALLINT. */
    cols[4].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_i64(-7)};
    cols[5] = col("f", KL_TYPE(BOOLEAN), 0);
    cols[5].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_bool(true)};
    cols[6] = col("g", KL_TYPE(UUID), 0);
    cols[6].def =
        (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_str(KL_T_UUID, KL_S("0123456789abcdef"))};
    cols[7] = col("h", KL_TYPE(TEXT), 0);
    cols[7].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_text(KL_S("it's"))};
    cols[8] = col("i", KL_TYPE(TIMESTAMP), 0);
    cols[8].def.kind = KL_DEFAULT_NOW;
    cols[9] = col("j", KL_TYPE(DOUBLE), 0);
    cols[9].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_double(-0.5)};
    cols[9].nullable = false;
    cols[10] = col("k", KL_TYPE(JSON), 0);
    cols[10].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_null(KL_T_NULL)};
    cols[11] = col("l", KL_TYPE(DATE), 0);
    cols[11].def = (struct kl_default){.kind = KL_DEFAULT_EXPR, .value = kl_val_text(KL_S("current_date + 1"))};
    return (struct kl_table_def){.ns = KL_S("default"),
        .name = KL_S("wide"),
        .type = KL_TABLE_SHARED,
        .cols = cols,
        .n_cols = 12,
        .options = {.access = KL_ACCESS_PUBLIC, .flush_rows = 5, .flush_interval_s = 60}};
}

/* Checks that a new table matches its definition, both immediately and after a restart. */
static void create_round_trip(void **state) {
    struct kl_column_def cols[12];
    struct kl_table_def def = wide_table_def(cols);
    uint32_t id;
    assert_int_equal(CHANGE(kl_cat_create_table(world.catalog, &def, 42, &id, &world.err)), KL_OK);
    for (int pass = 0; pass < 2; pass++) {
        struct kl_table *t = get_table("default", "wide");
        assert_int_equal(t->id, id);
        assert_int_equal(t->version, 1);
        assert_int_equal(t->created_us, 42);
        assert_true(kl_slice_eq(t->qualified, KL_S("default.wide")));
        assert_int_equal(t->n_pk, 2);
        assert_int_equal(t->pk[0], 1);
        assert_int_equal(t->pk[1], 0);
        assert_int_equal(t->options.access, KL_ACCESS_PUBLIC);
        assert_int_equal(t->options.deleted_retention_hours, 168);
        assert_string_equal(t->options.storage_id, "local");
        assert_int_equal(t->system_ordinal, 13);
        assert_int_equal(t->layout->n_cols, 12);
        for (size_t i = 0; i < 12; i++) {
            struct kl_column *c = &t->cols[i];
            assert_int_equal(c->id, i + 1);
            assert_int_equal(c->ordinal, i + 1);
            assert_true(kl_slice_eq_str(cols[i].name, c->name));
            assert_int_equal(c->type.id, cols[i].type.id);
            assert_int_equal(c->type.precision, cols[i].type.precision);
            assert_int_equal(c->type.scale, cols[i].type.scale);
            assert_int_equal(c->type.dim, cols[i].type.dim);
            assert_int_equal(c->nullable, cols[i].nullable);
            assert_int_equal(c->def.kind, cols[i].def.kind);
            assert_true(c->missing.null);
            assert_int_equal(kl_table_col(t, cols[i].name), i);
        }
        assert_int_equal(t->cols[4].def.value.type, KL_T_SMALLINT);
        assert_int_equal(t->cols[4].def.value.i, -7);
        for (size_t i = 0; i < 10; i++) {
            if (cols[i].def.kind == KL_DEFAULT_LITERAL && i != 4) {
                assert_true(kl_val_same(&t->cols[i].def.value, &cols[i].def.value));
            }
        }
        assert_true(kl_val_same(&t->cols[11].def.value, &cols[11].def.value));
        assert_true(t->cols[10].def.value.null);
        assert_int_equal(t->cols[10].def.value.type, KL_T_JSON);
        assert_int_equal(kl_table_col(t, KL_S("zz")), -1);
        kl_table_unref(t);
        world_close();
        world_open();
    }
}

static enum kl_rc try_create(struct kl_table_def def) {
    uint32_t id;
    return CHANGE(kl_cat_create_table(world.catalog, &def, 1, &id, &world.err));
}

/* Checks the errors for invalid table definitions. */
static void create_errors(void **state) {
    struct kl_column_def c[9];
    for (int i = 0; i < 9; i++) {
        static const char *const names[] = {"a", "b", "c", "d", "e", "f", "g", "h", "i"};
        c[i] = col(names[i], KL_TYPE(INT), i + 1);
    }
    struct kl_table_def def = {.ns = KL_S("default"), .name = KL_S("t"), .type = KL_TABLE_USER, .cols = c, .n_cols = 8};
    struct kl_table_def d = def;
    d.ns = KL_S("system");
    assert_int_equal(try_create(d), KL_E_EXEC);
    assert_err("Cannot create system table 'system.t'. System tables are managed internally.");
    d = def;
    d.ns = KL_S("nope");
    assert_int_equal(try_create(d), KL_E_NOT_FOUND);
    assert_err("Namespace 'nope' does not exist. Create it first with CREATE NAMESPACE nope");
    d = def;
    d.n_cols = 0;
    assert_int_equal(try_create(d), KL_E_INVALID_SQL);
    assert_err("Table must have at least one column");
    d = def;
    d.n_cols = 9;
    assert_int_equal(try_create(d), KL_E_INVALID_SQL);
    assert_err("a PRIMARY KEY can have at most 8 columns");
    struct kl_column_def twice[] = {col("a", KL_TYPE(INT), 0), col("A", KL_TYPE(INT), 0)};
    d = def;
    d.cols = twice;
    d.n_cols = 2;
    assert_int_equal(try_create(d), KL_E_INVALID_SQL);
    assert_err("Duplicate column name 'A'. Column names are case-insensitive.");
    struct kl_column_def json[] = {col("a", KL_TYPE(JSON), 1)};
    d = def;
    d.cols = json;
    d.n_cols = 1;
    assert_int_equal(try_create(d), KL_E_INVALID_SQL);
    assert_err("column \"a\" of type JSONB cannot be part of a PRIMARY KEY");
    struct kl_column_def bad[] = {col("a", KL_TYPE(INT), 0)};
    bad[0].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_i64(1LL << 40)};
    d = def;
    d.cols = bad;
    d.n_cols = 1;
    assert_int_equal(try_create(d), KL_E_TYPE);
    d = def;
    d.type = KL_TABLE_STREAM;
    assert_int_equal(try_create(d), KL_E_INVALID_SQL);
    assert_err("STREAM tables must specify 'TTL_SECONDS'");
    d = def;
    d.options.storage_id = "s3";
    assert_int_equal(try_create(d), KL_E_NOT_FOUND);
    assert_err("Storage 's3' does not exist");
    assert_int_equal(try_create(def), KL_OK);
    assert_int_equal(try_create(def), KL_E_EXISTS);
    assert_err("Already exists: Table default.t already exists");
    /* None of the rejected definitions changed the catalog. */
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    assert_int_equal(kl_cat_n_tables(cat), KL_SYS_COUNT + 1);
    assert_int_equal(kl_cat_version(cat), 2);
    assert_int_equal(kl_catalog_version(world.catalog), 2);
    kl_cat_release(cat);
}

/* Checks the errors for invalid ALTER TABLE operations, and that they create no schema version. */
static void alter_errors(void **state) {
    assert_int_equal(make_table("default", "t", NULL), KL_OK);
    uint32_t version;
    struct {
        struct kl_alter what;
        enum kl_rc rc;
        const char *text;
    } cases[] = {
        {alter_add("body", KL_TYPE(TEXT)), KL_E_EXISTS, "Column 'body' already exists"},
        {alter_add("_old", KL_TYPE(TEXT)), KL_E_INVALID_SQL, "Cannot add column '_old': reserved system column name"},
        {alter_drop("id"), KL_E_EXEC, "column \"id\" is a PRIMARY KEY and cannot be dropped"},
        {alter_drop("zz"), KL_E_NOT_FOUND, "Column 'zz' does not exist"},
        {alter_drop("_seq"), KL_E_INVALID_SQL, "Cannot drop column '_seq': system column cannot be modified"},
        {alter_rename("body", "id"), KL_E_EXISTS, "Column 'id' already exists"},
        {alter_rename("body", "body"), KL_E_EXISTS, "Column 'body' already exists"},
        {alter_rename("body", "_seq"), KL_E_INVALID_SQL, "Column name '_seq' is reserved and cannot be used"},
        {alter_rename("zz", "y"), KL_E_NOT_FOUND, "Column 'zz' does not exist"},
        {{.op = KL_ALTER_ACCESS, .access = KL_ACCESS_PUBLIC}, KL_E_INVALID_SQL,
            "ACCESS LEVEL can only be set on SHARED tables"},
    };
    for (size_t i = 0; i < KL_LEN(cases); i++) {
        assert_int_equal(alter("default", "t", &cases[i].what, &version), cases[i].rc);
        assert_err(cases[i].text);
    }
    assert_int_equal(alter("default", "nope", &cases[0].what, NULL), KL_E_NOT_FOUND);
    assert_err("Not found: Table 'nope' not found in namespace 'default'");
    assert_int_equal(alter("system", "users", &cases[0].what, NULL), KL_E_EXEC);
    struct kl_column_def one[] = {col("only", KL_TYPE(TEXT), 0)};
    assert_int_equal(make_table_of(KL_TABLE_USER, "default", "single", one, 1, NULL), KL_OK);
    struct kl_alter last = alter_drop("only");
    assert_int_equal(alter("default", "single", &last, NULL), KL_E_EXEC);
    assert_err("column \"only\" is the last column and cannot be dropped");
    struct kl_alter same = {.op = KL_ALTER_DROP_DEFAULT, .column = KL_S("body")};
    uint64_t before = kl_catalog_version(world.catalog);
    assert_int_equal(alter("default", "t", &same, &version), KL_OK);
    assert_int_equal(version, 1);
    assert_int_equal(kl_catalog_version(world.catalog), before);
    struct kl_table *t = get_table("default", "t");
    assert_int_equal(t->n_versions, 1);
    kl_table_unref(t);
}

/* Checks that only an actual change of the access level creates a schema version, and that it survives a restart. */
static void access_level(void **state) {
    struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1)};
    uint32_t version;
    assert_int_equal(make_table_of(KL_TABLE_SHARED, "default", "s", cols, 1, NULL), KL_OK);
    struct kl_alter public = {.op = KL_ALTER_ACCESS, .access = KL_ACCESS_PUBLIC};
    assert_int_equal(alter("default", "s", &public, &version), KL_OK);
    assert_int_equal(version, 2);
    assert_int_equal(alter("default", "s", &public, &version), KL_OK);
    assert_int_equal(version, 2);
    world_close();
    world_open();
    struct kl_table *t = get_table("default", "s");
    assert_int_equal(t->options.access, KL_ACCESS_PUBLIC);
    assert_int_equal(t->n_versions, 2);
    kl_table_unref(t);
}

static void ids_are_never_used_twice(void **state) {
    uint32_t first, second;
    assert_int_equal(make_table("default", "t", &first), KL_OK);
    assert_int_equal(CHANGE(kl_cat_drop_table(world.catalog, KL_S("default"), KL_S("t"), &world.err)), KL_OK);
    world_close();
    world_open();
    assert_int_equal(make_table("default", "t", &second), KL_OK);
    assert_int_not_equal(first, second);
    assert_int_equal(CHANGE(kl_cat_drop_table(world.catalog, KL_S("default"), KL_S("zz"), &world.err)), KL_E_NOT_FOUND);
    assert_err("Not found: Table 'zz' not found in namespace 'default'");
}

/* Checks that an aborted change leaves no trace in the catalog. */
static void abort_leaves_nothing(void **state) {
    uint32_t id;
    struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1)};
    struct kl_table_def def = {.ns = KL_S("new"), .name = KL_S("t"), .type = KL_TABLE_USER, .cols = cols, .n_cols = 1};
    OK(kl_catalog_begin(world.catalog, world.batch, &world.err));
    OK(kl_cat_create_namespace(world.catalog, KL_S("new"), 1, &world.err));
    /* uses the namespace created earlier in the same change */
    OK(kl_cat_create_table(world.catalog, &def, 1, &id, &world.err));
    kl_catalog_abort(world.catalog);
    kl_batch_clear(world.batch);
    struct kl_cat *cat = kl_catalog_acquire(world.catalog);
    assert_null(kl_cat_namespace(cat, KL_S("new")));
    assert_int_equal(kl_cat_version(cat), 1);
    kl_cat_release(cat);
    assert_int_equal(make_ns("new"), KL_OK);
}

/* Checks that SHARED tables map to the shared shard, and that users are spread over all user shards. */
static void scopes(void **state) {
    struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1)};
    assert_int_equal(make_table_of(KL_TABLE_SHARED, "default", "s", cols, 1, NULL), KL_OK);
    assert_int_equal(make_table("default", "u", NULL), KL_OK);
    struct kl_table *s = get_table("default", "s"), *u = get_table("default", "u");
    struct kl_scope scope = kl_table_scope(s, KL_S("alice"), 8);
    assert_int_equal(scope.shard, KL_SHARD_SHARED);
    assert_int_equal(scope.kind, KL_SCOPE_SHARED);
    assert_int_equal(scope.user.len, 0);
    bool seen[8] = {0};
    for (int i = 0; i < 400; i++) {
        char user[20];
        snprintf(user, sizeof(user), "user%d", i);
        scope = kl_table_scope(u, kl_slice_str(user), 8);
        assert_int_equal(scope.kind, KL_SCOPE_USER);
        assert_true(kl_slice_eq_str(scope.user, user));
        assert_in_range(scope.shard, KL_SHARD_USER0, KL_SHARD_USER0 + 7);
        assert_int_equal(scope.shard, kl_shard_of_user(kl_slice_str(user), 8));
        seen[scope.shard - KL_SHARD_USER0] = true;
    }
    for (int i = 0; i < 8; i++) {
        assert_true(seen[i]);
    }
    /* The location of stored rows depends on this hash, so these values must never change. */
    assert_int_equal(kl_shard_of_user(KL_S("alice"), 1), KL_SHARD_USER0);
    assert_int_equal(kl_shard_of_user(KL_S("alice"), 1000), KL_SHARD_USER0 + 80);
    kl_table_unref(s);
    kl_table_unref(u);
}

static char *json_of(const struct kl_table *t, size_t version) {
    struct kl_buf b = {0};
    kl_table_columns_json(t, &t->versions[version], &b);
    kl_buf_putc(&b, 0);
    return b.data;
}

/* Checks the JSON descriptions of columns and table options, and the SQL text of defaults. */
static void json_descriptions(void **state) {
    struct kl_column_def cols[] = {col("id", KL_TYPE(BIGINT), 1), col("n", KL_TYPE(BIGINT), 0),
        col("s", (struct kl_type){.id = KL_T_DECIMAL, .precision = 10, .scale = 2}, 0)};
    cols[0].def.kind = KL_DEFAULT_SNOWFLAKE;
    cols[1].def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_i64(42)};
    assert_int_equal(make_table_of(KL_TABLE_SHARED, "default", "t", cols, 3, NULL), KL_OK);
    struct kl_alter add = alter_add("x", KL_TYPE(TEXT));
    add.add.def = (struct kl_default){.kind = KL_DEFAULT_LITERAL, .value = kl_val_text(KL_S("a\"b"))};
    assert_int_equal(alter("default", "t", &add, NULL), KL_OK);
    struct kl_table *t = get_table("default", "t");
#define COLUMN(id, name, type, nullable, pk, def)                                                                      \
    "{\"column_id\":" #id ",\"column_name\":\"" name "\",\"ordinal_position\":" #id ",\"data_type\":" type             \
    ",\"is_nullable\":" nullable ",\"is_primary_key\":" pk ",\"is_partition_key\":false,\"default_value\":" def        \
    ",\"column_comment\":null}"
#define FIRST                                                                                                          \
    "[" COLUMN(1, "id", "\"BigInt\"", "false", "true",                                                                 \
        "{\"FunctionCall\":{\"name\":\"SNOWFLAKE_ID\",\"args\":[]}}") "," COLUMN(2, "n", "\"BigInt\"", "true",         \
        "false", "{\"Literal\":42}") "," COLUMN(3, "s", "{\"Decimal\":{\"precision\":10,\"scale\":2}}", "true",        \
        "false", "\"None\"") "," COLUMN(4, "_seq", "\"BigInt\"", "false", "false", "\"None\"") "," COLUMN(5,           \
        "_deleted", "\"Boolean\"", "false", "false", "{\"Literal\":false}")
    char *json = json_of(t, 0);
    assert_string_equal(json, FIRST "]");
    free(json);
    json = json_of(t, 1);
    assert_string_equal(json, FIRST "," COLUMN(6, "x", "\"Text\"", "true", "false", "{\"Literal\":\"a\\\"b\"}") "]");
    free(json);
    struct kl_buf b = {0};
    kl_table_options_json(t, &t->options, &b);
    kl_buf_putc(&b, 0);
    assert_string_equal(b.data, "{\"table_type\":\"SHARED\",\"storage_id\":\"local\",\"access_"
                                "level\":\"private\",\"flush_policy\":null,"
                                "\"deleted_retention_hours\":168,\"compression\":\"zstd\"}");
    static const char *const expected[] = {"SNOWFLAKE_ID()", "42", "", "'a\"b'"};
    for (size_t i = 0; i < 4; i++) {
        kl_buf_clear(&b);
        kl_default_text(&t->cols[i].def, &b);
        assert_true(kl_slice_eq_str(kl_buf_view(&b), expected[i]));
    }
    kl_buf_deinit(&b);
    kl_table_unref(t);
}

#define CASE(f) cmocka_unit_test_setup_teardown(f, world_setup, world_teardown)

int main(void) {
    const struct CMUnitTest tests[] = {CASE(boot), CASE(namespaces), CASE(namespace_options), CASE(create_round_trip),
        CASE(create_errors), CASE(alter_errors), CASE(access_level), CASE(ids_are_never_used_twice),
        CASE(abort_leaves_nothing), CASE(scopes), CASE(json_descriptions)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}

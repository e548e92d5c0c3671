/* Creates the tables of Supabase's channels, if the Supabase API is enabled.
 *
 * The STREAM tables in the namespace dba carry broadcasts and presences (net/supabase/realtime_write.c). The leader
 * creates them when it starts, and checks periodically on the background thread that they exist, because a restore or
 * an administrator can drop them.
 *
 * realtime.messages only has the policies of private channels. It is created along with them, but its absence alone
 * does not trigger the periodic check, because a dump drops and creates it. */
#include "catalog/channel_tables.h"
#include "auth/supabase.h"
#include "ddl/change.h"
#include "sql/sql.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#define TARGET "dba"
#define ENSURE_MS 5000

#define PRESENCES                                                                                                      \
    "(channel TEXT PRIMARY KEY, topic TEXT, key TEXT, payload TEXT) "                                                  \
    "WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 30, MAX_BUFFER = 100000)"

static const struct channel_table {
    const char *ns, *name;
    const char *definition;
} channel_tables[] = {
    {"dba", "realtime_broadcasts",
        "(channel TEXT, topic TEXT, payload TEXT) WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 10)"},
    {"dba", "realtime_presences", PRESENCES},
    {"dba", "realtime_private_presences", PRESENCES},
    {KL_REALTIME_NAMESPACE, "messages",
        "(topic TEXT, extension TEXT, payload JSONB, event TEXT, private BOOLEAN, updated_at TIMESTAMP, "
        "inserted_at TIMESTAMP, id UUID, CONSTRAINT use_realtime_send_instead_of_insert CHECK (false)) "
        "WITH (TYPE = 'SHARED')"},
};

static bool is_missing(const struct kl_cat *cat, const struct channel_table *t) {
    return kl_cat_table(cat, kl_slice_str(t->ns), kl_slice_str(t->name)) == NULL;
}

/* Creates a table and its namespace. Returns KL_E_EXISTS if an object has that name. */
static enum kl_rc create_table(struct kl__ddl_change *c, const struct channel_table *t, struct kl_err *err) {
    struct kl_catalog *catalog = c->engine->options.catalog;
    const bool is_internal = strcmp(t->ns, "dba") == 0;
    enum kl_rc rc =
        is_internal ? KL_OK : kl_cat_create_namespace(catalog, kl_slice_str(t->ns), kl_clock_wall_us(), err);
    KL_TRY(rc == KL_E_EXISTS ? KL_OK : rc);

    const struct kl_session session = {.user = KL_S("root"),
        .actor = KL_S("root"),
        .role = KL_ROLE_SYSTEM,
        .actor_role = KL_ROLE_SYSTEM,
        .ns = KL_S("dba")};
    const struct kl_sql_ctx ctx = {.cat = (struct kl_cat *)kl_catalog_draft(catalog), .session = &session};
    kl_autofree char *sql = kl_xprintf("CREATE TABLE %s.%s %s", t->ns, t->name, t->definition);
    struct kl_bound b;
    KL_TRY(kl_sql_bind(&ctx, kl_slice_str(sql), NULL, 0, c->ctx, &b, err));

    uint32_t id;
    struct kl_table_def def = *b.plan->create;
    def.options.deleted_retention_hours = c->engine->options.deleted_retention_hours;
    def.options.row_security = is_internal ? KL_ROW_SECURITY_UNSET : KL_ROW_SECURITY_ENABLED;
    rc = kl_cat_create_table(catalog, &def, kl_clock_wall_us(), &id, err);
    kl_bound_release(&b);
    return rc;
}

/* Creates the missing tables. Runs on the writer thread that commits catalog changes. */
static enum kl_rc create_channel_tables(struct kl__ddl_change *c, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(c->engine->options.catalog);
    for (size_t i = 0; i < KL_LEN(channel_tables); i++) {
        enum kl_rc rc = is_missing(cat, &channel_tables[i]) ? create_table(c, &channel_tables[i], err) : KL_OK;
        KL_TRY(rc == KL_E_EXISTS ? KL_OK : rc);
    }
    kl_err_clear(err);
    return KL_OK;
}

/* Creates the missing tables if one of them is in the namespace `ns`. A failure only warns. */
static void ensure_tables(struct kl_engine *e, const char *ns) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool exist = true;
    for (size_t i = 0; i < KL_LEN(channel_tables); i++) {
        exist &= strcmp(channel_tables[i].ns, ns) != 0 || !is_missing(cat, &channel_tables[i]);
    }
    kl_cat_release(cat);
    if (exist || e->stopping || kl_tokens_supabase_url(e->options.tokens) == NULL || !kl__owns_global_data(e)) {
        return;
    }

    struct kl_err err = {0};
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    if (kl__ddl_change_blocking(
            &(struct kl__ddl_change){.engine = e, .op = create_channel_tables, .ctx = &arena}, &err) != KL_OK) {
        kl_log_warn(TARGET, "could not create the tables for broadcasts and presence: %s", err.msg);
    }
}

static void ensure_channel_tables(struct kl_engine *e) { ensure_tables(e, "dba"); }

static enum kl_rc resume(struct kl_engine *e, struct kl_err *err) {
    ensure_channel_tables(e);
    ensure_tables(e, KL_REALTIME_NAMESPACE);
    return KL_OK;
}

static enum kl_rc start_timers(struct kl_engine *e, struct kl_err *err) {
    if (kl_tokens_supabase_url(e->options.tokens) != NULL) {
        kl__timer_add(e, (struct kl__timer_spec){"channel tables", ensure_channel_tables, ENSURE_MS, ENSURE_MS,
                             KL__ON_LEADER, KL__BACKGROUND_THREAD});
    }
    return KL_OK;
}

const struct kl__module kl__channel_tables_module = {
    .name = "channel_tables",
    .start = start_timers,
    .resume = resume,
};

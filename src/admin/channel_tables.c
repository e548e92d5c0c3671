/* Creates the STREAM tables that carry the broadcasts and presences of Supabase's channels
 * (net/supabase/realtime_write.c), if the Supabase API is enabled.
 *
 * They are ordinary tables in the namespace dba. The leader creates them when it starts, and checks periodically on the
 * background thread that they exist, because a restore or an administrator can drop them. */
#include "auth/supabase.h"
#include "ddl/change.h"
#include "sql/sql.h"
#include "storage/writer/module.h"
#include "storage/writer/shard_map.h"

#define TARGET "dba"
#define ENSURE_MS 5000

static const char *const channel_tables[] = {
    "CREATE TABLE dba.realtime_broadcasts (channel TEXT, topic TEXT, payload TEXT) "
    "WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 10)",
    "CREATE TABLE dba.realtime_presences (channel TEXT PRIMARY KEY, topic TEXT, key TEXT, payload TEXT) "
    "WITH (TYPE = 'STREAM', SCOPE = 'SHARED', TTL_SECONDS = 30, MAX_BUFFER = 100000)",
};

/* Creates the missing tables. Runs on the writer thread that commits catalog changes. */
static enum kl_rc create_channel_tables(struct kl__ddl_change *c, struct kl_err *err) {
    struct kl_catalog *catalog = c->engine->options.catalog;
    struct kl_session session = {.user = KL_S("root"),
        .actor = KL_S("root"),
        .role = KL_ROLE_SYSTEM,
        .actor_role = KL_ROLE_SYSTEM,
        .ns = KL_S("dba")};
    for (size_t i = 0; i < KL_LEN(channel_tables); i++) {
        struct kl_bound b;
        struct kl_sql_ctx ctx = {.cat = kl_catalog_acquire(catalog), .session = &session};
        enum kl_rc rc = kl_sql_bind(&ctx, kl_slice_str(channel_tables[i]), NULL, 0, c->ctx, &b, err);
        kl_cat_release(ctx.cat);
        KL_TRY(rc);

        uint32_t id;
        struct kl_table_def def = *b.plan->create;
        def.options.deleted_retention_hours = c->engine->options.deleted_retention_hours;
        rc = kl_cat_create_table(catalog, &def, kl_clock_wall_us(), &id, err);
        kl_bound_release(&b);
        if (rc != KL_OK && rc != KL_E_EXISTS) { /* an existing table with that name is left unchanged */
            return rc;
        }
    }
    kl_err_clear(err);
    return KL_OK;
}

/* Creates the tables for channels if the Supabase API lacks them, as it may after a restore. A failure only warns. */
static void ensure_channel_tables(struct kl_engine *e) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool exist = kl_cat_table(cat, KL_S("dba"), KL_S("realtime_broadcasts")) != NULL &&
                 kl_cat_table(cat, KL_S("dba"), KL_S("realtime_presences")) != NULL;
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

static enum kl_rc resume(struct kl_engine *e, struct kl_err *err) {
    ensure_channel_tables(e);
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

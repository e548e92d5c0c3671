/* Fills the pg_catalog relations that describe the database, accounts, connections and settings. Only administrators
 * see accounts other than their own, and password hashes are never shown. */
#include "sql/settings/created_database.h"
#include "sql/settings/settings.h"
#include "storage/jobs/connections.h"
#include "system/pg_catalog/internal.h"
#include "types/zone.h"

#define FIRST_USER_OID 16384

static void database_row(struct kl__pg_rows *r, int64_t oid, struct kl_slice name, uint8_t flags) {
    ROW(r, COL(oid, oid), COL(datname, kl__pg_copy(r, name)), COL(datdba, KL__OID_OWNER), COL(encoding, KL__PG_UTF8),
        COL(datlocprovider, 'c'), COL(datallowconn, (bool)!(flags & KL_DATABASE_REJECTS_CONNECTIONS)),
        COL(datistemplate, (bool)(flags & KL_DATABASE_IS_TEMPLATE)), COL(datconnlimit, -1),
        COL(dattablespace, KL__OID_TABLESPACE), COL(datcollate, "C"), COL(datctype, "C.UTF-8"));
}

static void created_database_row(void *ctx, uint32_t id, struct kl_slice name, uint8_t flags) {
    struct kl__pg_rows *r = ctx;
    if (!kl_slice_eq_str(name, r->catalog->database)) { /* a login name, which the connection had already used */
        database_row(r, (int64_t)FIRST_USER_OID + id, name, flags);
    }
}

/* Lists the current database, and for administrators also the created ones. */
static enum kl_rc fill_database(struct kl__pg_rows *r, struct kl_err *err) {
    database_row(r, KL__OID_DATABASE, kl_slice_str(r->catalog->database), 0);
    if (kl_role_is_admin(r->catalog->session->role)) {
        kl_database_each(created_database_row, r);
    }
    return KL_OK;
}

static enum kl_rc fill_database_stats(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(datid, KL__OID_DATABASE), COL(datname, r->catalog->database));
    return KL_OK;
}

static enum kl_rc fill_tablespace(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(oid, KL__OID_TABLESPACE), COL(spcname, "pg_default"), COL(spcowner, KL__OID_OWNER));
    return KL_OK;
}

static enum kl_rc fill_zone_abbreviations(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(abbrev, "UTC"), COL(utc_offset, "00:00:00"), COL(is_dst, false));
    return KL_OK;
}

static enum kl_rc fill_zones(struct kl__pg_rows *r, struct kl_err *err) {
    int64_t now_us = kl_clock_wall_us();
    for (struct kl_time_settings time = {.zone = 1}; kl_zone_name(time.zone) != NULL; time.zone++) {
        const struct kl_zone zone = kl_time_zone(time);
        const struct kl_val offset = {.type = KL_T_INTERVAL, .iv.us = kl_zone_offset(&zone, now_us) * KL_US_PER_SEC};
        bool is_dst = kl_zone_describe(&zone, now_us, &r->text);
        ROW(r, COL(name, kl_zone_name(time.zone)), COL(abbrev, kl__pg_take_text(r)), COL(is_dst, is_dst));
        kl_val_to_text(&offset, &r->text);
        SET(r, COL(utc_offset, kl__pg_take_text(r)));
    }
    return KL_OK;
}

/* ---- accounts ---- */

static bool passes_policies(const struct kl__pg_object *role) {
    struct kl_session s = kl__pg_session_of(role);
    return kl_auth_bypasses_policies(&s);
}

static void role_row(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    bool admin = kl_role_is_admin(o->account.role);
    ROW(r, COL(rolname, o->name), COL(rolsuper, admin), COL(rolinherit, true),
        COL(rolcreaterole, admin || o->account.create_role), COL(rolcreatedb, false),
        COL(rolcanlogin, o->letter == 'a' && !o->account.is_suspended), COL(rolreplication, false),
        COL(rolconnlimit, -1), COL(rolpassword, "********"), COL(rolbypassrls, passes_policies(o)), COL(oid, o->oid));
}

static enum kl_rc fill_roles(struct kl__pg_rows *r, struct kl_err *err) { return kl__pg_fill_roles(r, role_row); }

static void user_row(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    /* The role that owns all objects is listed too, because tools find a table's owner by an inner join with this
         * view. */
    if ((o->letter == 'a' && !o->account.is_suspended) || o->oid == KL__OID_OWNER) {
        ROW(r, COL(usename, o->name), COL(usesysid, o->oid), COL(usecreatedb, false),
            COL(usesuper, kl_role_is_admin(o->account.role)), COL(userepl, false),
            COL(usebypassrls, passes_policies(o)), COL(passwd, "********"));
    }
}

static enum kl_rc fill_user(struct kl__pg_rows *r, struct kl_err *err) { return kl__pg_fill_roles(r, user_row); }

static void member_row(struct kl__pg_rows *r, const struct kl__pg_object *o) {
    if (o->letter == 'a') {
        ROW(r, COL(roleid, kl__pg_group_of(r->catalog, o)->oid), COL(member, o->oid), COL(grantor, KL__OID_OWNER));
    }
}

static enum kl_rc fill_members(struct kl__pg_rows *r, struct kl_err *err) { return kl__pg_fill_roles(r, member_row); }

/* ---- connections and settings ---- */

static struct kl_val timestamp_or_null(int64_t us) {
    return us != 0 ? kl_val_int(KL_T_DATETIME, us) : kl_val_null(KL_T_DATETIME);
}

/* Appends the row of pg_stat_activity for one connection, if the session may see it. */
static enum kl_rc activity_row(void *ctx, const struct kl_activity *a) {
    static const char *const states[] = {[KL_ACTIVITY_IDLE] = "idle",
        [KL_ACTIVITY_ACTIVE] = "active",
        [KL_ACTIVITY_IN_TRANSACTION] = "idle in transaction",
        [KL_ACTIVITY_FAILED] = "idle in transaction (aborted)"};
    struct kl__pg_rows *r = ctx;
    const struct kl__pg_object *role = kl__pg_by_name(r->catalog, KL__PG_ROLE, NULL, a->user);
    struct kl_slice query = kl_utf8_cut(kl_slice(a->query, a->query_len), a->query_len), application = KL_S("");
    struct kl_val address;
    struct kl_err ignored = {0};
    if (!kl__pg_sees_connection(r->catalog->session, a->user)) {
        return KL_OK;
    }
    if (kl_val_parse(KL_TYPE(INET), a->client_ip, &r->arena, &address, &ignored) != KL_OK) {
        address = kl_val_null(KL_T_INET);
    }
    r->failed |=
        kl_settings_get(a->connection->settings, KL_S("application_name"), &r->arena, &application, &ignored) != KL_OK;
    /* As in system.queries, literals in other users' statements are redacted, even for an administrator. */
    if (!kl_slice_eq(a->user, r->catalog->session->user) || kl_sql_has_secret(query) || !kl_utf8_valid(query)) {
        kl_sql_redact(query, KL_ACTIVITY_QUERY_MAX, &r->text);
    } else {
        kl_buf_slice(&r->text, query);
    }
    ROW(r, COL(datid, KL__OID_DATABASE), COL(datname, kl__pg_copy(r, a->connection->database)),
        COL(pid, a->connection->id), COL(usesysid, kl__pg_oid(role)), COL(usename, kl__pg_copy(r, a->user)),
        COL(application_name, kl_val_text(application)), COL(client_addr, address),
        COL(backend_start, timestamp_or_null(a->connected_us)), COL(xact_start, timestamp_or_null(a->transaction_us)),
        COL(query_start, timestamp_or_null(a->query_us)), COL(state_change, timestamp_or_null(a->state_us)),
        COL(state, states[a->state]), COL(query, kl__pg_take_text(r)), COL(backend_type, "client backend"));
    if (a->connection->settings == NULL) { /* it is relayed to a created database, whose server has the details */
        SET(r, COL(datid, (int64_t)FIRST_USER_OID + kl_database_id(a->connection->database)),
            COL(application_name, kl_val_null(KL_T_TEXT)), COL(query, kl_val_null(KL_T_TEXT)));
    }
    return r->failed ? KL_E_TOO_LARGE : KL_OK;
}

/* Fills pg_stat_activity with the connections of this node only. */
static enum kl_rc fill_activity(struct kl__pg_rows *r, struct kl_err *err) {
    if (kl__pg_is_read(r, "usesysid")) {
        KL_TRY(kl__pg_list_accounts(r->catalog, err));
    }
    return kl_engine_each_connection(r->catalog->engine, activity_row, r);
}

static enum kl_rc fill_gssapi(struct kl__pg_rows *r, struct kl_err *err) {
    const struct kl_connection *own = r->catalog->session->connection;
    if (own != NULL) {
        ROW(r, COL(pid, own->id), COL(gss_authenticated, false), COL(encrypted, false));
    }
    return KL_OK;
}

/* Returns a setting's value as pg_settings shows it. A duration is converted to a number of milliseconds. */
static struct kl_val setting_value(struct kl__pg_rows *r, const struct kl_setting_def *d, struct kl_slice value) {
    if (d->type != KL_SETTING_DURATION) {
        return kl_val_text(value);
    }
    kl_buf_i64(&r->text, kl_setting_ms(value));
    return kl__pg_take_text(r);
}

/* Fills pg_settings with the values that current_setting() returns. */
static enum kl_rc fill_settings(struct kl__pg_rows *r, struct kl_err *err) {
    static const char *const types[] = {[KL_SETTING_TEXT] = "string",
        [KL_SETTING_BOOL] = "bool",
        [KL_SETTING_ENUM] = "enum",
        [KL_SETTING_INTEGER] = "integer",
        [KL_SETTING_DURATION] = "integer",
        [KL_SETTING_FRACTION] = "real"};
    for (const struct kl_setting_def *d = kl_setting_list; d < kl_setting_list + kl_setting_count; d++) {
        struct kl_slice value;
        KL_TRY(kl_session_setting(r->catalog->session, false, kl_slice_str(d->name), &r->arena, &value, err));
        struct kl_slice initial = d->initial != NULL ? kl_slice_str(d->initial) : value;
        ROW(r, COL(name, d->name), COL(setting, setting_value(r, d, value)),
            COL(unit, d->type == KL_SETTING_DURATION ? "ms" : NULL), COL(category, "Client Connection Defaults"),
            COL(short_desc, d->description), COL(context, d->flags & KL_SETTING_FIXED ? "internal" : "user"),
            COL(vartype, types[d->type]), COL(source, kl_slice_eq(value, initial) ? "default" : "session"),
            COL(boot_val, setting_value(r, d, initial)), COL(pending_restart, false));
    }
    return KL_OK;
}

const struct kl__pg_filler kl__pg_server_fillers[] = {{"pg_stat_activity", fill_activity},
    {"pg_stat_gssapi", fill_gssapi}, {"pg_settings", fill_settings}, {"pg_database", fill_database},
    {"pg_stat_database", fill_database_stats}, {"pg_tablespace", fill_tablespace}, {"pg_roles", fill_roles},
    {"pg_authid", fill_roles}, {"pg_user", fill_user}, {"pg_auth_members", fill_members},
    {"pg_timezone_names", fill_zones}, {"pg_timezone_abbrevs", fill_zone_abbreviations}, {NULL}};

/* Lists the records of kalam_definitions() that belong to users: accounts, storage limits, scheduled jobs and
 * standing queries. They are not part of the catalog snapshot. Runs in the query pool. */
#include "catalog/system_ids.h"
#include "modules/cron/jobs.h"
#include "modules/standing/standing.h"
#include "modules/users/reserved_names.h"
#include "storage/quota/quota.h"
#include "system/pg_catalog/dump.h"

#include <stdlib.h>

/* Appends `prefix` and a string literal, unless the value is empty. */
static void put_clause(struct kl__dump *d, const char *prefix, struct kl_slice value) {
    if (value.len > 0) {
        kl_buf_puts(d->text, prefix);
        kl_text_to_sql(value, d->text);
    }
}

/* ---- accounts ---- */

static enum kl_rc add_for_account(struct kl__dump *d, const struct kl_user *u) {
    kl_autofree char *name = kl_xprintf("%.*s", KL_FMT(u->id));
    kl__dump_add(d, NULL, name);
    return d->rows->failed ? KL_E_TOO_LARGE : KL_OK;
}

/* Adds CREATE USER for one account. */
static enum kl_rc add_user(void *ctx, const struct kl_user *u) {
    struct kl__dump *d = ctx;
    if (u->deleted_us != 0 || kl_slice_eq_str(u->id, "root")) {
        return KL_OK;
    }

    put_clause(d, "CREATE USER IF NOT EXISTS ", u->id);
    if (u->auth_type == KL_AUTH_OAUTH) {
        put_clause(d, " WITH OAUTH ", u->auth_data.len > 0 ? u->auth_data : KL_S("{}"));
    }
    put_clause(d, " ROLE ", kl_slice_str(kl_role_name(u->role)));
    put_clause(d, " EMAIL ", u->email);
    kl_buf_puts(d->text, u->is_suspended ? " NOLOGIN" : "");
    kl_buf_puts(d->text, u->create_role ? " CREATEROLE" : "");
    kl_buf_puts(d->text, u->all_users == KL_ALL_USERS_READ ? " ALL USERS READ" : "");
    kl_buf_puts(d->text, u->all_users == KL_ALL_USERS_WRITE ? " ALL USERS WRITE" : "");
    put_clause(d, " FOR ", u->acts_for);
    kl_buf_puts(d->text, u->password_hash.len > 0 ? " /* had a password */" : "");
    return add_for_account(d, u);
}

enum kl_rc kl__dump_users(struct kl__dump *d) {
    return kl_user_each(d->rows->catalog->engine->options.store, add_user, d, d->err);
}

static enum kl_rc add_reservation(void *ctx, const struct kl__reservation *r, struct kl_err *err) {
    struct kl__dump *d = ctx;
    const struct kl_user digest = {.id = kl_slice(r->digest, sizeof(r->digest))};
    put_clause(d, "CREATE USER ", digest.id);
    kl_buf_puts(d->text, " RESERVED DIGEST");
    return add_for_account(d, &digest);
}

enum kl_rc kl__dump_reserved_names(struct kl__dump *d) {
    return kl__reservations_each(
        d->rows->catalog->engine->options.store, NULL, (struct kl__reservation_filter){0}, add_reservation, d, d->err);
}

/* Adds the limit of one account. A default limit becomes explicit, because CREATE USER would not apply the default for
 * accounts that have signed up. */
static enum kl_rc add_storage_limit(void *ctx, const struct kl_user *u) {
    struct kl__dump *d = ctx;
    uint64_t limit = kl__quota_limit(d->rows->catalog->engine, u);
    if (u->deleted_us != 0 || u->role == KL_ROLE_SYSTEM || (limit == 0 && !u->has_storage_limit)) {
        return KL_OK;
    }

    put_clause(d, "ALTER USER ", u->id);
    if (limit > 0) {
        kl_buf_printf(d->text, " SET STORAGE LIMIT %llu", (unsigned long long)limit);
    } else {
        kl_buf_puts(d->text, " SET STORAGE LIMIT NONE");
    }
    return add_for_account(d, u);
}

enum kl_rc kl__dump_storage_limits(struct kl__dump *d) {
    return kl_user_each(d->rows->catalog->engine->options.store, add_storage_limit, d, d->err);
}

/* ---- scheduled jobs ---- */

enum kl_rc kl__dump_extension(struct kl__dump *d) {
    if (kl_cat_cron_jobs(d->cat) != NULL) {
        kl_buf_puts(d->text, "CREATE EXTENSION IF NOT EXISTS " KL_CRON_EXTENSION);
        kl__dump_add(d, kl_cron_namespace, KL_CRON_EXTENSION);
    }
    return KL_OK;
}

/* Adds one statement that creates and deactivates the job, so that it cannot run in between. */
static enum kl_rc add_job(void *ctx, const struct kl__cron_job *job, struct kl_err *err) {
    struct kl__dump *d = ctx;
    enum kl_role role;
    enum kl_rc rc = kl_user_role_at(d->rows->catalog->engine->options.store, NULL, job->user, &role, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_OK : rc; /* a dump omits dropped users */
    }

    kl_buf_puts(d->text, "SELECT cron.alter_job(cron.schedule(");
    if (job->name.ptr != NULL) {
        kl_text_to_sql(job->name, d->text);
        kl_buf_puts(d->text, ", ");
    }
    kl_text_to_sql(job->schedule, d->text);
    kl_buf_puts(d->text, ", ");
    kl_text_to_sql(job->command, d->text);
    kl_buf_puts(d->text, "), active => false)");

    const char *name = kl_arena_printf(&d->rows->arena, "%lld", (long long)job->id);
    kl__dump_add_portable(d, kl_cron_namespace, name != NULL ? name : "");
    return KL_OK;
}

enum kl_rc kl__dump_scheduled_jobs(struct kl__dump *d) {
    if (kl_cat_cron_jobs(d->cat) != NULL) {
        kl_buf_puts(
            d->text, "the runs and creators of scheduled jobs, which are loaded inactive, as the loader's jobs");
        kl__dump_omit(d, "runs", kl_cron_namespace, "job_run_details");
    }
    return kl__cron_each_job(d->rows->catalog->engine, d->cat, add_job, d, d->err);
}

/* ---- standing queries ---- */

/* The leading columns of system.topic_queries. The first three identify a query. */
enum { TOPIC, NAME, USER, QUERY, NAMESPACE, STATE, N_COLUMNS };
struct query {
    struct kl_slice columns[N_COLUMNS]; /* in the arena of the rows; empty for NULL */
};

static int compare_queries(const void *a, const void *b) {
    const struct query *x = a, *y = b;
    int order = 0;
    for (size_t i = 0; order == 0 && i <= USER; i++) {
        order = kl_slice_cmp(x->columns[i], y->columns[i]);
    }
    return order;
}

/* Reads the queries of all groups. The caller frees *all, even after an error. */
static enum kl_rc read_queries(struct kl__dump *d, struct query **all, size_t *n) {
    static const int16_t slots[] = {TOPIC, NAME, USER, QUERY, NAMESPACE, STATE};
    const struct kl__pg_catalog *c = d->rows->catalog;
    const struct kl__system_reader reader = {c->engine, c->engine->options.catalog, c->session, NULL};
    const struct kl_scan scan = {.thread = KL_THREAD_BACKGROUND,
        .table = kl_cat_table_by_id(d->cat, KL_SYS_TOPIC_QUERIES),
        .slots = slots,
        .n_slots = N_COLUMNS,
        .until = c->until,
        .arena = &d->rows->arena};
    struct kl_source *source;
    KL_TRY(kl__system_scan(&reader, &scan, &(struct kl_access_path){0}, NULL, &source, d->err));

    struct kl_val row[N_COLUMNS];
    size_t cap = 0;
    enum kl_rc rc;
    while ((rc = source->next(source, row, d->err)) == KL_OK) {
        KL_GROW(*all, cap, *n + 1);
        for (size_t i = 0; i < N_COLUMNS; i++) {
            struct kl_val copy = kl__pg_copy(d->rows, row[i].null ? KL_S("") : kl_val_slice(&row[i]));
            (*all)[*n].columns[i] = kl_val_slice(&copy);
        }
        ++*n;
    }
    source->close(source);
    if (d->rows->failed) {
        return KL_E_TOO_LARGE;
    }
    return rc == KL_E_END ? KL_OK : rc;
}

/* Returns true if a query can be bound in the dumped catalog. Its state may be that of an older one. */
static bool can_bind(const struct kl__dump *d, const struct kl_slice *q) {
    const struct kl__standing_definition definition = {.user = q[USER], .ns = q[NAMESPACE], .text = q[QUERY]};
    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    struct kl_bound bound = {0};
    kl_arena_init(&arena, 0);
    const struct kl_sql_ctx ctx = {.cat = d->rows->catalog->cat};
    if (kl__standing_bind(&definition, ctx, &arena, &bound, &(struct kl_err){0}) != KL_OK) {
        return false;
    }
    kl_bound_release(&bound);
    return true;
}

/* Adds one standing query, unless it is broken, or its topic or user has been dropped. */
static enum kl_rc add_query(struct kl__dump *d, const struct kl_slice *q) {
    kl_autofree char *qualified = kl_xprintf("%.*s", KL_FMT(q[TOPIC]));
    const struct kl_topic *topic = kl_cat_topic_named(d->cat, qualified);
    if (topic == NULL || kl_slice_eq_str(q[STATE], "broken")) {
        return KL_OK;
    }
    if (q[USER].len > 0) {
        struct kl_user user;
        enum kl_rc rc = kl_user_get(d->rows->catalog->engine->options.store, q[USER], &d->rows->arena, &user, d->err);
        if (rc == KL_E_NOT_FOUND || (rc == KL_OK && user.deleted_us != 0)) {
            kl_err_clear(d->err);
            return KL_OK;
        }
        KL_TRY(rc);
    }

    KL_TRY(kl_deadline_check(d->rows->catalog->until, d->err));
    if (!can_bind(d, q)) {
        kl_buf_printf(d->text, "a standing query of topic %s, which is no longer valid", qualified);
        kl__dump_omit(d, "standing_query", topic->ns, topic->name);
        return KL_OK;
    }

    /* Names are resolved in the query's namespace. If that has been dropped, a valid query has only qualified names. */
    bool switches = !kl_slice_eq_str(q[NAMESPACE], "default") && kl_cat_namespace(d->cat, q[NAMESPACE]) != NULL;
    if (switches) {
        kl_buf_puts(d->text, "USE NAMESPACE ");
        kl_name_to_sql(q[NAMESPACE], d->text);
        kl_buf_puts(d->text, ";\n");
    }
    kl__dump_name(d, "ALTER TOPIC ", topic->ns, topic->name);
    put_clause(d, " ADD QUERY ", q[NAME]);
    kl_buf_printf(d->text, " (%.*s)", KL_FMT(q[QUERY]));
    put_clause(d, " FOR USER ", q[USER]);
    kl_buf_puts(d->text, switches ? ";\nUSE NAMESPACE \"default\"" : "");
    kl__dump_add(d, topic->ns, topic->name);
    return KL_OK;
}

enum kl_rc kl__dump_standing_queries(struct kl__dump *d) {
    struct query *all = NULL;
    size_t n = 0;
    enum kl_rc rc = read_queries(d, &all, &n);

    /* Sorting makes the dump independent of topic ids and of the placement of shards. */
    if (rc == KL_OK && n > 0) {
        qsort(all, n, sizeof(*all), compare_queries);
    }
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        rc = add_query(d, all[i].columns);
    }
    free(all);
    return rc;
}

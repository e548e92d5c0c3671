/* Lists the records of kalam_definitions() that belong to users: accounts, storage limits and scheduled jobs. They are
 * not part of the catalog snapshot. Runs in the query pool. */
#include "auth/identity.h"
#include "auth/password_account.h"
#include "catalog/system_ids.h"
#include "modules/cron/jobs.h"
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

/* Appends the links of an account. An unproved address stays unproved, because a link may be a stranger's. */
static void put_identities(struct kl__dump *d, const struct kl_user *u, const struct kl_identities *links) {
    if (u->role != KL_ROLE_USER) {
        kl_buf_puts(d->text, " /* had identities, which its role disables */");
        return;
    }
    kl_buf_puts(d->text, u->email.len > 0 && !kl_user_email_is_proved(u) ? " EMAIL UNPROVED" : "");
    for (size_t i = 0; i < links->n; i++) {
        put_clause(d, " IDENTITY ", links->items[i].subject);
        put_clause(d, " ISSUER ", links->items[i].issuer);
    }
}

/* Adds CREATE USER for one account. */
static enum kl_rc add_user(void *ctx, const struct kl_user *u) {
    struct kl__dump *d = ctx;
    if (u->deleted_us != 0 || kl_slice_eq_str(u->id, "root")) {
        return KL_OK;
    }

    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    struct kl_identities links;
    struct kl_user unlinked = *u;
    KL_TRY(kl_user_identities(u, &arena, &links, d->err));
    KL_TRY(links.n > 0 ? kl_user_set_identities(&unlinked, &(struct kl_identities){0}, &arena, d->err) : KL_OK);

    put_clause(d, "CREATE USER IF NOT EXISTS ", u->id);
    if (u->auth_type == KL_AUTH_OAUTH) {
        put_clause(d, " WITH OAUTH ", unlinked.auth_data.len > 0 ? unlinked.auth_data : KL_S("{}"));
    }
    put_clause(d, " ROLE ", kl_slice_str(kl_role_name(u->role)));
    put_clause(d, " EMAIL ", u->email);
    kl_buf_puts(d->text, u->is_suspended ? " NOLOGIN" : "");
    kl_buf_puts(d->text, u->create_role ? " CREATEROLE" : "");
    kl_buf_puts(d->text, u->all_users == KL_ALL_USERS_READ ? " ALL USERS READ" : "");
    kl_buf_puts(d->text, u->all_users == KL_ALL_USERS_WRITE ? " ALL USERS WRITE" : "");
    put_clause(d, " FOR ", u->acts_for);
    if (links.n > 0) {
        put_identities(d, u, &links);
    }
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
        return kl_ignore_missing(rc); /* a dump omits dropped users */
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

/* Restores the users of one tenant without changing any other user. This handles RESTORE USER with a pattern, and every
 * restore of a backup made by BACKUP USER. restore.h describes the steps. Runs on the job's thread.
 *
 * In existing tables, each user's rows are replaced in one commit. If the backup was made by BACKUP USER, missing
 * accounts and tables are created first, so that a tenant can move to another server. */
#include "modules/users/users.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/names.h"
#include "admin/backup/signing_secret.h"
#include "auth/identity.h"
#include "auth/self_deleted.h"
#include "ddl/ddl.h"
#include "modules/users/erasure/erasure.h"
#include "oidc/link.h"

#include <stdio.h>

#define PART_BYTES 200

static bool creates_missing(const struct kl__restore_run *run) { return kl_backup_info(run->backup)->users != NULL; }

static bool is_wanted(const struct kl__restore_run *run, const struct kl_table *t) { return t->type == KL_TABLE_USER; }

static enum kl_rc add_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct kl__restore_run *run = ctx;
    if (d->kind == KL__BACKUP_USER && kl__restore_has_user(run, d->name)) {
        return kl__restore_list_add(run, &run->users, d->name, d->record, err);
    }
    if (d->kind == KL__BACKUP_NAMESPACE) {
        return kl__restore_list_add(run, &run->namespaces, d->name, d->record, err);
    }
    return d->kind == KL__BACKUP_TOKEN ? kl__restore_list_add(run, &run->tokens, d->name, d->record, err) : KL_OK;
}

/* ---- creating missing tables and accounts ---- */

/* Returns the suffix of the completion marker which records that the job has created this table. It cannot collide with
 * a user name. */
static struct kl_slice created_part(const struct kl_table *t, char part[PART_BYTES]) {
    snprintf(part, PART_BYTES, "/%s", t->qualified.ptr);
    return kl_slice_str(part);
}

/* Creates the tables that are not restored in place, and the namespaces that they or their types may need. */
static enum kl_rc create_tables(struct kl__restore_run *run, struct kl__ddl_change *c, struct kl_err *err) {
    struct kl_catalog *catalog = c->engine->options.catalog;
    struct kl__restore_table *t, *end = run->tables + run->n_tables;
    char part[PART_BYTES];
    for (t = run->tables; t < end && t->in_place; t++) {
    }
    if (t == end) {
        return KL_OK;
    }
    for (size_t i = 0; i < run->namespaces.n; i++) {
        const struct kl__restore_item *ns = &run->namespaces.items[i];
        if (kl_cat_namespace(kl__writer_current()->cat, ns->name) == NULL) {
            KL_TRY(kl_cat_copy_namespace(catalog, ns->name, ns->record, err));
        }
    }
    for (t = run->tables; t < end; t++) {
        if (!t->in_place) {
            KL_TRY(kl__restore_add_table(c, t, NULL, err));
            kl__restore_mark(run, c->batch, created_part(t->table, part), run->files > 0);
        }
    }
    for (t = run->tables; t < end; t++) {
        if (!t->in_place) {
            KL_TRY(kl_cat_copy_foreign_keys(catalog, t->table, KL_SLICE_NONE, err));
        }
    }
    return kl_cat_check_types(kl_catalog_draft(catalog), err);
}

/* Fails if a provider has created an account for one of the user's linked subjects. */
static enum kl_rc check_subjects(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl_user *u, struct kl_err *err) {
    const struct kl_oidc *providers = kl_tokens_providers(run->engine->options.tokens);
    struct kl_identities links;
    KL_TRY(kl_user_identities(u, &run->arena, &links, err));
    for (size_t i = 0; i < links.n; i++) {
        struct kl_user own;
        enum kl_rc rc = kl_oidc_own_account(providers, batch, links.items[i], &run->arena, &own, err);
        if (rc == KL_OK) {
            return kl_fail(err, KL_E_EXISTS, "one of its identities has the account \"%.*s\"", KL_FMT(own.id));
        }
        KL_TRY(kl_ignore_missing(rc));
    }
    return KL_OK;
}

/* Creates an account unless it exists. Fails if another account has its email address or one of its identities. */
static enum kl_rc create_account(
    struct kl__restore_run *run, struct kl_batch *batch, const struct kl__restore_item *x, struct kl_err *err) {
    struct kl_user u;
    enum kl_rc rc = kl_user_get_in_batch(batch, x->name, &run->arena, &u, err);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(kl_user_decode(x->name, x->record, &u, err));
    struct kl_user holder;
    rc = kl_user_find_taken_identity(batch, &u, &run->arena, &(struct kl_identity){0}, &holder, err);
    if (rc == KL_OK) {
        rc = kl_fail(err, KL_E_EXISTS, "one of its identities is linked to user \"%.*s\"", KL_FMT(holder.id));
    } else if (rc == KL_E_NOT_FOUND) {
        rc = check_subjects(run, batch, &u, err);
    }
    if (rc == KL_OK) {
        rc = kl_user_change(batch, &u, KL_EMAIL_REJECT, &run->arena, err);
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot create user \"%.*s\"", KL_FMT(x->name));
        return rc;
    }
    kl__restore_new_account(run, &u);
    return kl_self_deleted_add(batch, &u, err);
}

static enum kl_rc op_create(struct kl__ddl_change *c, struct kl_err *err) {
    struct kl__restore_run *run = c->ctx;
    KL_TRY(kl__restore_check_erased(run, err));
    KL_TRY(create_tables(run, c, err));
    for (size_t i = 0; i < run->users.n; i++) {
        KL_TRY(create_account(run, c->batch, &run->users.items[i], err));
    }
    KL_TRY(kl__restore_guests(run, c->batch, err));
    return kl__restore_tokens(run, c->batch, err);
}

/* ---- migrated tables of lost shards ---- */

/* Fails if the table, which may be NULL, has a foreign key to one of the tables whose ids are in `skipped`. */
static enum kl_rc check_parents(
    const struct kl_cat *cat, const struct kl_table *t, const struct kl_map *skipped, struct kl_err *err) {
    for (size_t i = 0; t != NULL && i < t->n_foreign_keys; i++) {
        const struct kl_qualified *name = &t->foreign_keys[i].parent;
        const struct kl_table *parent = kl_cat_table(cat, kl_slice_str(name->ns), kl_slice_str(name->name));
        if (parent != NULL && kl_map_get(skipped, kl_slice(&parent->id, sizeof(parent->id))) != NULL) {
            return kl_fail(err, KL_E_EXEC, "it references the skipped table %s", parent->qualified.ptr);
        }
    }
    return KL_OK;
}

/* Skips the migrated tables and those that reference them, because a failure would keep all data of the shards
 * unavailable. Appends their names to `names`, and returns their number. */
static size_t skip_migrated(struct kl__restore_run *run, struct kl_buf *names) {
    kl_auto_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    kl_auto_map skipped = {0};
    for (size_t n_before = SIZE_MAX; n_before != skipped.count;) {
        n_before = skipped.count;
        for (struct kl__restore_table *t = run->tables; t < run->tables + run->n_tables; t++) {
            struct kl_err reason = {0};
            if (t->is_skipped ||
                (kl__restore_check_migrations(cat, t, &reason) == KL_OK &&
                    check_parents(cat, kl_cat_table_by_id(cat, t->target_id), &skipped, &reason) == KL_OK)) {
                continue;
            }
            t->is_skipped = true;
            kl_log_warn("backup", "RESTORE SHARDS skips table %s: %s", t->table->qualified.ptr, reason.msg);
            kl_buf_puts(names, skipped.count > 0 ? ", " : "");
            kl_buf_slice(names, t->table->qualified);
            kl_map_put(&skipped, kl_slice(&t->target_id, sizeof(t->target_id)), t);
        }
    }

    for (size_t shard = KL_SHARD_USER0; skipped.count > 0 && shard < run->shards.len; shard++) {
        if (run->shards.ptr[shard] != 0) {
            kl_log_warn("backup", "shard %zu will lack the rows of the skipped tables", shard - KL_SHARD_USER0);
        }
    }
    return skipped.count;
}

/* ---- the job ---- */

/* Removes erased users from the list. Fails if no user is left. */
static enum kl_rc choose_users(struct kl__restore_run *run, struct kl_err *err) {
    size_t matched = run->users.n;
    run->users.n = 0;
    for (size_t i = 0; i < matched; i++) {
        if (!kl__restore_skips_account(run, run->users.items[i].name)) {
            run->users.items[run->users.n++] = run->users.items[i];
        }
    }
    if (matched == 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "the backup has no user that matches \"%.*s\"", KL_FMT(run->user));
    }
    if (run->users.n == 0) {
        return kl_fail(err, KL_E_EXEC, "all users that match \"%.*s\" were erased since the backup", KL_FMT(run->user));
    }
    return KL_OK;
}

enum kl_rc kl__restore_users(struct kl__restore_run *run, struct kl_err *err) {
    size_t n_users = 0, n_dropped = 0;
    run->with_activity = true;
    kl_auto_map names = {0};
    KL_TRY(kl__restore_find_with_names(run, is_wanted, add_definition, run->shards.len == 0 ? &names : NULL, err));
    KL_TRY(choose_users(run, err));
    KL_TRY(kl__restore_match_tables(run, creates_missing(run), err));
    for (struct kl__restore_table *t = run->tables; t < run->tables + run->n_tables; t++) {
        char part[PART_BYTES];
        /* Do not replace the rows of a table that an earlier run of the job created, because users may have written to
         * it since. */
        KL_TRY(kl__restore_was_done(run, created_part(t->table, part), &t->is_kept, err));
        t->with_history = true;
    }
    kl_auto_buf migrated = {0};
    size_t n_migrated = run->shards.len > 0 ? skip_migrated(run, &migrated) : 0;
    KL_TRY(kl__restore_load(run, err));
    KL_TRY(kl__restore_reserve_names(run, &names, err));
    if (creates_missing(run)) {
        KL_TRY(kl__restore_publish(run, op_create, true, err));
        kl_tokens_touch(run->engine->options.tokens);
        kl__admins_changed(run->engine);
    }
    KL_TRY(kl__restore_in_groups(run, KL__RESTORE_FINISH, err));
    for (size_t i = 0; i < run->users.n; i++) {
        const struct kl_slice user = run->users.items[i].name;
        if (run->shards.len == 0 || run->shards.ptr[kl_shard_of_user(user, run->engine->user_shards)] != 0) {
            n_users++;
            n_dropped += run->is_pattern && kl__is_dropped(run->engine, user);
        }
    }
    kl_autofree char *skipped = kl_xprintf(", and skipped %zu dropped or missing user(s)", n_dropped);
    kl__job_set_message(run->job, "Restored %zu user(s) in %zu table(s)%s", n_users - n_dropped,
        run->n_tables - n_migrated, n_dropped > 0 ? skipped : "");
    if (n_migrated > 0) {
        kl__job_add_message(run->job,
            "warning: %zu table(s) were NOT restored because of a migration (see the server log), and require "
            "RESTORE TABLE .. INTO: %.*s",
            n_migrated, KL_FMT(kl_buf_view(&migrated)));
    }
    return KL_OK;
}

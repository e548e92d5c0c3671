/* The job of RESTORE TABLE, which restores one table or one user's rows in it, and of RESTORE USER .. FROM, which
 * restores a user's rows in all USER tables that still exist. RESTORE USER commits each table separately, except that
 * the tables with foreign keys share one commit. It then restores the user's durable streams and agent calls.
 * users.c handles user patterns and backups made by BACKUP USER.
 *
 * A table is restored in one of two modes:
 *   new table   with INTO, or if the table no longer exists: publishes the loaded table with the backup's definition
 *   in place    replaces the partition's rows, and keeps the table's current definition (in_place.c)
 *
 * A new table with row-level security is not accessible to users, because its policies are outdated and the names in
 * them may now refer to other objects. For the same reason, users lose all privileges on it if other rules apply.
 * The triggers of a copy are disabled, because they would change the same tables as those of the original.
 *
 * The job's subject has four lines:
 *
 *   the table (empty for all of the user's tables), '@', and the target time (0 for the state in the backup)
 *   the new table, or empty
 *   the user, or empty; without a table and a user, the statement is RESTORE SHARDS (lost_shards.c)
 *   the backup's location */
#include "admin/backup/restore/erasures.h"
#include "admin/backup/restore/groups.h"
#include "admin/backup/restore/lost_shards.h"
#include "admin/backup/restore/migrations.h"
#include "admin/backup/restore/names.h"
#include "admin/backup/restore/scope.h"
#include "catalog/privilege.h"
#include "catalog/profiles.h"
#include "catalog/sequence.h"
#include "ddl/dependents.h"

#include <stdlib.h>

struct job {
    struct kl__restore_run run;
    /* source and target names; if into_name is empty and the table exists, it is restored in place */
    struct kl_slice ns, name, into_ns, into_name;
    bool is_closed;  /* row-level security was disabled on the new table, which denies all access to users */
    bool is_revoked; /* all privileges on the new table were revoked */
    bool disables_triggers;
    bool has_account; /* the backup has the account of run.user */
    struct kl__reverted_migrations reverted;
};

/* ---- parsing the job's subject ---- */

static struct kl_slice next_line(const char **at) {
    const char *end = strchr(*at, '\n');
    KL_ASSERT(end != NULL);
    struct kl_slice line = kl_slice(*at, (size_t)(end - *at));
    *at = end + 1;
    return line;
}

static void split_name(struct kl_slice name, struct kl_slice *ret_ns, struct kl_slice *ret_name) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    *ret_ns = dot != NULL ? kl_slice(name.ptr, (size_t)(dot - name.ptr)) : KL_SLICE_NONE;
    *ret_name = dot != NULL ? kl_slice_from(name, ret_ns->len + 1) : KL_SLICE_NONE;
}

static void read_subject(struct job *j, const char *at) {
    struct kl_slice table = next_line(&at);
    const char *at_sign = table.len > 0 ? memrchr(table.ptr, '@', table.len) : NULL;
    j->run.restore_time_us = at_sign != NULL ? strtoll(at_sign + 1, NULL, 10) : 0;
    split_name(kl_slice(table.ptr, at_sign != NULL ? (size_t)(at_sign - table.ptr) : table.len), &j->ns, &j->name);
    split_name(next_line(&at), &j->into_ns, &j->into_name);
    struct kl_slice user = next_line(&at);
    j->run.user = user.len > 0 ? user : KL_SLICE_NONE;
    j->run.location = at;
}

/* ---- selecting the tables ---- */

/* Returns true for the table that the job names. For RESTORE USER, returns true for every USER table. */
static bool is_wanted(const struct kl__restore_run *run, const struct kl_table *t) {
    const struct job *j = KL_CONTAINER_OF(run, const struct job, run);
    if (j->name.len > 0) {
        return kl_slice_ieq_str(j->ns, t->ns) && kl_slice_ieq_str(j->name, t->name);
    }
    return t->type == KL_TABLE_USER;
}

/* Checks that the backup has the requested table, and that the table can have the requested rows. */
static enum kl_rc check_found(const struct job *j, struct kl_err *err) {
    if (j->run.n_tables == 0 && j->name.len > 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "the backup in %s has no table %.*s.%.*s", j->run.location, KL_FMT(j->ns),
            KL_FMT(j->name));
    }
    if (j->run.n_tables == 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "the backup in %s has no USER table that still exists", j->run.location);
    }
    const struct kl_table *t = j->run.tables[0].table;
    if (!kl_table_is_stored(t)) {
        return kl_fail(err, KL_E_EXEC, "the backup has no rows of %s, because it is a %s", t->qualified.ptr,
            t->type == KL_TABLE_VIEW ? "view" : "STREAM table");
    }
    if (t->type == KL_TABLE_SHARED && j->run.user.ptr != NULL) {
        return kl_fail(err, KL_E_EXEC, "%s is a SHARED table in the backup, so it cannot be restored for one user",
            t->qualified.ptr);
    }
    return KL_OK;
}

static enum kl_rc note_account(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct job *j = KL_CONTAINER_OF((struct kl__restore_run *)ctx, struct job, run);
    j->has_account |= d->kind == KL__BACKUP_USER && kl_slice_eq(d->name, j->run.user);
    return KL_OK;
}

/* Fails if the restore is for one user and loaded no partition of that user. RESTORE USER needs only the account, which
 * shows that the user had no rows and that the name is not mistyped. */
static enum kl_rc check_loaded(const struct job *j, struct kl_err *err) {
    if (j->run.partitions > 0 || j->run.user.ptr == NULL) {
        return KL_OK;
    }
    if (kl__restore_erased_us(&j->run, j->run.user) > 0) {
        return kl_fail(
            err, KL_E_EXEC, "user \"%.*s\" was erased since the backup, and cannot be restored", KL_FMT(j->run.user));
    }
    if (j->has_account && j->name.len == 0) {
        return KL_OK;
    }
    return kl_fail(err, KL_E_NOT_FOUND, "the backup has no rows of user \"%.*s\"%s%s", KL_FMT(j->run.user),
        j->name.len > 0 ? " in " : "", j->name.len > 0 ? j->run.tables[0].table->qualified.ptr : "");
}

/* ---- restoring as a new table ---- */

/* Returns true if the new table must be inaccessible to users: either it had row-level security in the backup, or it
 * was PUBLIC then and the current table, which may be NULL, is not PUBLIC or has a row-level security setting. */
static bool must_close(const struct kl_table *original, const struct kl_table *now) {
    return (kl_table_is_shared(original) && kl_table_has_row_security(original)) ||
           (original->type == KL_TABLE_SHARED && original->options.access == KL_ACCESS_PUBLIC && now != NULL &&
               (now->options.row_security != KL_ROW_SECURITY_UNSET || now->options.access != KL_ACCESS_PUBLIC));
}

/* Returns true if the table, which may be NULL, has rules that must_close does not cover. */
static bool has_rules(const struct kl_table *t) {
    return t != NULL && (kl_table_has_revoked(t) || (t->type == KL_TABLE_USER && t->n_policies > 0));
}

/* Decides how to block users from the new table. The current table may have been created again, or renamed. */
static void choose_restrictions(struct job *j) {
    const struct kl_cat *cat = kl__writer_current()->cat;
    const struct kl_table *original = j->run.tables[0].table;
    const struct kl_table *by_name = kl_cat_table(cat, j->ns, j->name);
    const struct kl_table *by_id = kl_cat_table_by_id(cat, j->run.tables[0].old_id);
    if (by_id != NULL && by_id->created_us != original->created_us) {
        by_id = NULL; /* the backup is from another database */
    }
    j->is_closed = must_close(original, by_name) || must_close(original, by_id);
    j->disables_triggers = original->n_triggers > 0 && (j->into_name.len > 0 || by_id != NULL);
    j->is_revoked = j->disables_triggers || has_rules(original) || has_rules(by_name) || has_rules(by_id);

    /* A copy in another namespace would escape a missing USAGE privilege. */
    const struct kl_namespace *source = kl_cat_namespace(cat, j->ns);
    j->is_revoked |= j->into_name.len > 0 && !kl_slice_ieq(j->ns, j->into_ns) &&
                     (source == NULL || kl_namespace_is_restricted(source));
}

/* Publishes the loaded table as a new table with the completion marker, and blocks access by users if necessary. */
static enum kl_rc op_new_table(struct kl__ddl_change *c, struct kl_err *err) {
    struct job *j = KL_CONTAINER_OF((struct kl__restore_run *)c->ctx, struct job, run);
    const struct kl_table_as as = {kl_arena_printf(&j->run.arena, "%.*s", KL_FMT(j->into_ns)),
        kl_arena_printf(&j->run.arena, "%.*s", KL_FMT(j->into_name))};
    KL_TRY_ALLOC(as.ns != NULL && as.name != NULL, err);
    kl__restore_mark(&j->run, c->batch, KL_SLICE_NONE, j->run.files > 0);
    bool renamed = j->into_name.len > 0;
    KL_TRY(kl__restore_add_table(c, &j->run.tables[0], renamed ? &as : NULL, err));
    KL_TRY(kl_cat_copy_outside_keys(c->engine->options.catalog, j->run.tables[0].table, renamed, err));
    KL_TRY(kl_cat_number_sequences(c->engine->options.catalog, j->run.tables[0].table->id, err));
    KL_TRY(kl__ddl_check_restored_dependents(c->engine->options.catalog, err)); /* its name may hide another one */

    struct kl_slice ns = renamed ? j->into_ns : j->ns, name = renamed ? j->into_name : j->name;
    uint32_t version;
    KL_TRY(kl__restore_mark_migrations(c->engine, &j->reverted, err));
    choose_restrictions(j);
    if (j->is_closed) {
        const struct kl_alter disable = {.op = KL_ALTER_ROW_SECURITY, .row_security = KL_ROW_SECURITY_DISABLED};
        KL_TRY(kl_cat_alter_table(c->engine->options.catalog, ns, name, &disable, kl_clock_wall_us(), &version, err));
    }
    if (j->disables_triggers) {
        const struct kl_alter disable = {.op = KL_ALTER_ENABLE_TRIGGERS, .disables = true};
        KL_TRY(kl_cat_alter_table(c->engine->options.catalog, ns, name, &disable, kl_clock_wall_us(), &version, err));
    }
    if (j->is_revoked) {
        uint8_t on_columns[KL_ROW_MAX_COLS] = {0};
        const struct kl_privilege_change all = {.revokes = true,
            .grantees = KL_ALL_GRANTEES & ~(unsigned)KL_POLICY_TO_SERVICE,
            .on_table = KL_PRIVILEGE_ALL,
            .on_columns = on_columns};
        const struct kl_alter revoke = {.op = KL_ALTER_PRIVILEGES, .privileges = &all};
        KL_TRY(kl_cat_alter_table(c->engine->options.catalog, ns, name, &revoke, kl_clock_wall_us(), &version, err));
    }
    return kl__restore_close_tables(c, err);
}

/* Publishes the new table in all groups, and reports its restrictions in the job's message. */
static enum kl_rc put_new_table(struct job *j, struct kl_err *err) {
    bool renamed = j->into_name.len > 0;
    KL_TRY(kl__restore_create_accounts_table(&j->run, err));
    KL_TRY(renamed ? KL_OK : kl__restore_find_migrations(&j->run, &j->reverted, err));
    KL_TRY(kl__restore_publish(&j->run, op_new_table, false, err));
    KL_TRY(kl__restore_in_groups(&j->run, KL__RESTORE_FINISH, err));
    const char *closed = j->is_closed ? "; users have no access until ALTER TABLE .. ENABLE ROW LEVEL SECURITY" : "";
    const char *revoked = j->is_revoked ? "; all privileges of users are revoked until you GRANT them" : "";
    const char *disabled = j->disables_triggers ? "; its triggers are disabled" : "";
    if (renamed) {
        kl__job_set_message(j->run.job, "Restored %s as %.*s.%.*s%s%s%s", j->run.tables[0].table->qualified.ptr,
            KL_FMT(j->into_ns), KL_FMT(j->into_name), closed, revoked, disabled);
    } else {
        kl__job_set_message(
            j->run.job, "Restored %.*s.%.*s%s%s%s", KL_FMT(j->ns), KL_FMT(j->name), closed, revoked, disabled);
    }
    kl__restore_report_migrations(&j->run, &j->reverted);
    return KL_OK;
}

/* ---- restoring in place ---- */

/* Decides which tables are restored in place, and into which existing tables. */
static enum kl_rc find_targets(struct job *j, struct kl_err *err) {
    if (j->name.len == 0) {
        return kl__restore_match_tables(&j->run, false, err);
    }
    struct kl_cat *cat = kl_catalog_acquire(j->run.engine->options.catalog);
    const struct kl_table *target = kl_cat_table(cat, j->ns, j->name);
    if (target != NULL && j->into_name.len == 0 && j->run.n_tables > 0) {
        j->run.tables[0].in_place = true;
        j->run.tables[0].target_id = target->id;
    }
    kl_cat_release(cat);
    return KL_OK;
}

static enum kl_rc put_in_place(struct job *j, struct kl_err *err) {
    j->run.is_by_table = true;
    KL_TRY(kl__restore_in_groups(&j->run, KL__RESTORE_FINISH, err));
    unsigned long long rows = j->run.rows;
    if (j->name.len > 0) {
        kl__job_set_message(j->run.job, "Restored %llu row(s) of %s", rows, j->run.tables[0].table->qualified.ptr);
    } else {
        kl__job_set_message(j->run.job, "Restored %llu row(s) of user '%.*s' in %zu table(s)", rows,
            KL_FMT(j->run.user), j->run.n_tables);
    }
    return KL_OK;
}

/* ---- the job ---- */

/* Returns true if `user` is a pattern, which means that it contains % and no account has exactly that name. */
static bool names_pattern(struct kl_engine *e, struct kl_slice user) {
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    return memchr(user.ptr, '%', user.len) != NULL &&
           kl_user_get(e->options.store, user, &arena, &(struct kl_user){0}, NULL) == KL_E_NOT_FOUND;
}

static bool is_target(const struct kl__restore_run *run, const struct kl_table *t) {
    const struct job *j = KL_CONTAINER_OF(run, const struct job, run);
    if (j->into_name.len > 0) {
        return kl_slice_ieq_str(j->into_ns, t->ns) && kl_slice_ieq_str(j->into_name, t->name);
    }
    return is_wanted(run, t);
}

/* Runs the steps of the job. If an earlier run has restored the table, only the erasures remain to be repeated. */
static enum kl_rc restore_table(struct kl__restore_run *run, struct kl_err *err) {
    struct job *j = KL_CONTAINER_OF(run, struct job, run);
    if (run->was_done) {
        KL_TRY(kl__restore_find_erased(run, err));
        KL_TRY(kl__restore_in_groups(run, KL__RESTORE_FINISH, err));
        return kl__restore_repeat_erasures(run, is_target, err);
    }
    if (j->name.len == 0) {
        run->with_activity = true;
        if (run->is_pattern || kl_backup_info(run->backup)->users != NULL) {
            return kl__restore_users(run, err);
        }
    }
    kl_auto_map names = {0};
    KL_TRY(kl__restore_find_with_names(run, is_wanted, note_account, &names, err));
    KL_TRY(find_targets(j, err));
    KL_TRY(check_found(j, err));
    KL_TRY(kl__restore_confirm_selection(run, err));
    for (size_t i = 0; i < run->n_tables; i++) {
        run->tables[i].with_history = j->into_name.len == 0;
    }
    KL_TRY(kl__restore_load(run, err));
    KL_TRY(check_loaded(j, err));
    KL_TRY(kl__restore_reserve_names(run, &names, err));
    if (run->tables[0].in_place) {
        KL_TRY(put_in_place(j, err));
    } else {
        KL_TRY(put_new_table(j, err));
    }
    return kl__restore_repeat_erasures(run, is_target, err);
}

static enum kl_rc run_restore_table(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct job j = {.run.task = &kl__restore_task};
    read_subject(&j, kl__backup_split_subject(job, &j.run.keyring));
    if (j.name.len == 0 && j.run.user.len == 0) {
        return kl__restore_job(e, job, &j.run, kl__restore_lost_shards, err);
    }
    /* If the statement names no user, the table may be SHARED. The job then continues after its commit, to repeat the
     * erasures in the restored table. */
    j.run.continues = j.run.expects_shared = j.run.user.ptr == NULL;
    j.run.is_pattern = j.name.len == 0 && names_pattern(e, j.run.user);
    return kl__restore_job(e, job, &j.run, restore_table, err);
}

const struct kl__job_kind kl__restore_table_kind = {
    .name = "restore_table", .prefix = "RT", .max_concurrent = 1, .run = run_restore_table};

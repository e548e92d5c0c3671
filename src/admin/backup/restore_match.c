/* Finds the existing table into which RESTORE USER writes each USER table of a backup. Runs on the job's thread.
 *
 * A renamed table keeps its id and its creation time. A table that was created again, or on another server, has only
 * the same name. If these rules disagree, the job fails before it changes anything, because a wrong guess would replace
 * the rows of an unrelated table. */
#include "admin/backup/restore.h"
#include "storage/history/history.h"

bool kl__restore_has_evolved(const struct kl_table *now, const struct kl_table *before) {
    bool same = now->n_versions >= before->n_versions;
    for (size_t i = 0; same && i < before->n_versions; i++) {
        same = now->versions[i].version == before->versions[i].version &&
               now->versions[i].created_us == before->versions[i].created_us;
    }
    return same;
}

/* Returns a column of `t` that `other` lacks, or NULL. */
static const struct kl_column *find_extra_column(const struct kl_table *t, const struct kl_table *other, bool by_id) {
    for (const struct kl_column *c = t->cols; c < t->cols + t->n_cols; c++) {
        bool is_found = !by_id && kl_table_col(other, kl_slice_str(c->name)) >= 0;
        for (size_t i = 0; by_id && !is_found && i < other->n_cols; i++) {
            is_found = other->cols[i].id == c->id;
        }
        if (!is_found) {
            return c;
        }
    }
    return NULL;
}

enum kl_rc kl__restore_check_migrations(const struct kl__restore_run *run, const struct kl_cat *cat,
    const struct kl__restore_table *t, struct kl_err *err) {
    static const char advice[] = "use RESTORE TABLE .. INTO, and convert the rows"; /* a job stores no hint */
    const struct kl_table *now = kl_cat_table_by_id(cat, t->target_id);
    if (now == NULL) {
        return KL_OK; /* replacing the rows fails */
    }

    /* A newer table, such as one on a new server, may have repeated the migrations that the backup already has. */
    int64_t restored_us = run->restore_time_us != 0 ? run->restore_time_us : kl_backup_info(run->backup)->taken_us;
    int64_t rewritten_us;
    KL_TRY(kl__history_rewritten_at(run->engine, NULL, now->id, &rewritten_us, err));
    if (now->created_us <= restored_us && rewritten_us > restored_us) {
        return kl_fail(
            err, KL_E_EXEC, "a column of table %s was rewritten after the backup: %s", now->qualified.ptr, advice);
    }

    /* The values of the dropped column may have been moved to the new one. */
    bool by_id = kl__restore_has_evolved(now, t->table);
    const struct kl_column *added = find_extra_column(now, t->table, by_id);
    const struct kl_column *dropped = find_extra_column(t->table, now, by_id);
    if (now->created_us == t->table->created_us && added != NULL && dropped != NULL) {
        return kl_fail(err, KL_E_EXEC, "table %s has gained column \"%s\" and lost column \"%s\" since the backup: %s",
            now->qualified.ptr, added->name, dropped->name, advice);
    }
    return KL_OK;
}

static bool has_same_origin(const struct kl_table *now, const struct kl_table *before) {
    return now != NULL && now->type == KL_TABLE_USER && now->created_us == before->created_us;
}

static enum kl_rc fail_match(
    const struct kl_table *t, const char *reason, const struct kl_table *other, struct kl_err *err) {
    return kl_fail(err, KL_E_EXEC,
        "cannot restore table %s of the backup, because %s %s: rename the existing table, or use RESTORE TABLE .. FOR "
        "USER",
        t->qualified.ptr, reason, other->qualified.ptr);
}

static bool is_in_backup(const struct kl__restore_run *run, const struct kl_table *now) {
    for (size_t i = 0; i < run->n_tables; i++) {
        if (kl_slice_eq(run->tables[i].table->qualified, now->qualified)) {
            return true;
        }
    }
    return false;
}

/* Sets the target of one table if it has one. `targets` maps the ids of the targets so far to the backup's tables. */
static enum kl_rc find_target(const struct kl__restore_run *run, const struct kl_cat *cat, struct kl__restore_table *t,
    struct kl_map *targets, struct kl_err *err) {
    const struct kl_table *target = kl_cat_table(cat, kl_slice_str(t->table->ns), kl_slice_str(t->table->name));
    const struct kl_table *by_id = kl_cat_table_by_id(cat, t->old_id);
    /* Both have the table's origin if an earlier restore has created a copy after a rename. They also do if tables with
     * one creation time have received each other's ids on another server, and then the names decide. */
    if (target != by_id && has_same_origin(by_id, t->table) &&
        (!has_same_origin(target, t->table) || !is_in_backup(run, by_id))) {
        if (target != NULL && target->type == KL_TABLE_USER) {
            return fail_match(t->table, "another table has its name since it was renamed to", by_id, err);
        }
        target = by_id;
    }
    if (target == NULL) {
        return KL_OK;
    }
    if (target->type != KL_TABLE_USER) {
        return fail_match(t->table, "it is a USER table, unlike the current", target, err);
    }

    struct kl_slice key = kl_slice(&target->id, sizeof(target->id));
    if (kl_map_get(targets, key) != NULL) {
        return fail_match(t->table, "another table of the backup also corresponds to", target, err);
    }
    kl_map_put(targets, key, t);
    t->in_place = true;
    t->target_id = target->id;
    return KL_OK;
}

/* Fails if a table that has no target, or one that matches only by name, may still exist. A table that was restored and
 * then renamed has a new id, so it cannot be distinguished from a copy that was restored with INTO. */
static enum kl_rc check_missing(
    const struct kl_cat *cat, const struct kl_table *t, struct kl_map *targets, struct kl_err *err) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *now = kl_cat_table_at(cat, i);
        if (has_same_origin(now, t) && kl_map_get(targets, kl_slice(&now->id, sizeof(now->id))) == NULL) {
            return fail_match(t, "it may have been renamed to", now, err);
        }
    }
    return KL_OK;
}

enum kl_rc kl__restore_match_tables(struct kl__restore_run *run, bool keeps_missing, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    struct kl_map targets = {0};
    size_t n = run->n_tables;
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        rc = find_target(run, cat, &run->tables[i], &targets, err);
    }
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        const struct kl__restore_table *t = &run->tables[i];
        if (!t->in_place || !has_same_origin(kl_cat_table_by_id(cat, t->target_id), t->table)) {
            rc = check_missing(cat, t->table, &targets, err);
        }
    }
    kl_map_deinit(&targets);
    kl_cat_release(cat);

    run->n_tables = 0;
    for (size_t i = 0; i < n; i++) {
        struct kl__restore_table t = run->tables[i];
        if (rc != KL_OK || t.in_place || keeps_missing) {
            run->tables[run->n_tables++] = t;
        } else {
            rc = kl__restore_list_add(run, &run->dropped, t.table->qualified, KL_S(""), err);
            kl_table_unref(t.table);
            kl_table_unref(t.base);
        }
    }
    return rc;
}

/* Finds the existing table into which RESTORE USER writes each USER table of a backup. Runs on the job's thread.
 *
 * A renamed table keeps its id and its creation time. A table that was created again, or on another server, has only
 * the same name. If these rules disagree, the job fails before it changes anything, because a wrong guess would replace
 * the rows of an unrelated table. */
#include "admin/backup/restore/restore.h"

bool kl__restore_has_evolved(const struct kl_table *now, const struct kl_table *before) {
    bool same = now->n_versions >= before->n_versions;
    for (size_t i = 0; same && i < before->n_versions; i++) {
        same = now->versions[i].version == before->versions[i].version &&
               now->versions[i].created_us == before->versions[i].created_us;
    }
    return same;
}

static const struct kl_column *find_column(const struct kl_table_version *v, uint32_t id) {
    for (const struct kl_column *c = v->cols; c < v->cols + v->n_cols; c++) {
        if (c->id == id) {
            return c;
        }
    }
    return NULL;
}

/* Returns the column of `other` that corresponds to column `c` of `t`, or NULL. */
static const struct kl_column *match_column(
    const struct kl_table *t, const struct kl_column *c, const struct kl_table *other, bool by_id) {
    if (by_id) {
        return find_column(&other->versions[other->n_versions - 1], c->id);
    }
    /* If both definitions descend from one table, a different id means that the column was replaced. */
    int at = kl_table_col(other, kl_slice_str(c->name));
    return at >= 0 && (t->created_us != other->created_us || other->cols[at].id == c->id) ? &other->cols[at] : NULL;
}

/* Returns the column's last USING expression before the schema version at index *at, and moves *at to its version.
 * Returns an empty string if there is none. record_conversion in catalog/alter.c writes these versions. */
static struct kl_slice previous_conversion(const struct kl_table *t, uint32_t id, size_t *at) {
    while (*at > 1) {
        const struct kl_column *c = find_column(&t->versions[--*at], id);
        if (c != NULL && c->def.kind == KL_DEFAULT_GENERATED) {
            const struct kl_column *before = find_column(&t->versions[*at - 1], id);
            if (before != NULL && before->def.kind != KL_DEFAULT_GENERATED) {
                return kl_val_slice(&c->def.value);
            }
        }
    }
    return KL_S("");
}

/* Returns true if column `c` of `now` has had the same conversions as `old`, which is NULL if the backup lacks it. */
static bool has_same_conversions(
    const struct kl_table *now, const struct kl_column *c, const struct kl_table *before, const struct kl_column *old) {
    size_t now_at = now->n_versions, before_at = before->n_versions;
    struct kl_slice ours, theirs;
    do {
        ours = previous_conversion(now, c->id, &now_at);
        theirs = old != NULL ? previous_conversion(before, old->id, &before_at) : KL_S("");
    } while (ours.len > 0 && kl_slice_eq(ours, theirs));

    /* The CREATE TABLE of another table, as in a dump, may already reflect the backup's earlier conversions. */
    return ours.len == 0 && (theirs.len == 0 || now->created_us != before->created_us);
}

/* Returns true if ADD COLUMN may evaluate the default for each row, as it always does for a domain. */
static bool has_computed_default(const struct kl_column *c) {
    return c->domain != NULL || (c->def.kind != KL_DEFAULT_NONE && c->def.kind != KL_DEFAULT_LITERAL);
}

int kl__restore_source_column(
    const struct kl_table *decoder, const struct kl_table *loaded, const struct kl_column *c) {
    for (size_t i = loaded->n_versions; c->id >= loaded->next_column_id && i < decoder->n_versions; i++) {
        const struct kl_column *added = find_column(&decoder->versions[i], c->id);
        if (added != NULL) {
            if (added->missing.null && has_computed_default(added)) {
                return -1; /* ADD COLUMN has written a value to each row */
            }
            break;
        }
    }
    return kl_table_col(decoder, kl_slice_str(c->name));
}

enum kl_rc kl__restore_check_migrations(
    const struct kl_cat *cat, const struct kl__restore_table *t, struct kl_err *err) {
    static const char advice[] = "use RESTORE TABLE .. INTO, and convert the rows"; /* a job stores no hint */
    const struct kl_table *now = kl_cat_table_by_id(cat, t->target_id), *before = t->table;
    if (now == NULL || t->is_skipped) {
        return KL_OK; /* no rows will be replaced */
    }

    bool by_id = kl__restore_has_evolved(now, before);
    const struct kl_column *added = NULL;
    for (const struct kl_column *c = now->cols; c < now->cols + now->n_cols; c++) {
        const struct kl_column *old = match_column(now, c, before, by_id);
        if (!has_same_conversions(now, c, before, old)) {
            return kl_fail(err, KL_E_EXEC, "column \"%s\" of table %s was rewritten differently than in the backup: %s",
                c->name, now->qualified.ptr, advice);
        }
        if (old == NULL && by_id && !has_computed_default(c) && kl__restore_source_column(now, before, c) < 0) {
            return kl_fail(err, KL_E_EXEC, "the new column \"%s\" of table %s has lost the default that filled it: %s",
                c->name, now->qualified.ptr, advice);
        }
        added = added == NULL && old == NULL ? c : added;
    }

    /* The values of a dropped column may have been moved to the new one. */
    for (const struct kl_column *old = before->cols; added != NULL && old < before->cols + before->n_cols; old++) {
        if (match_column(before, old, now, by_id) == NULL) {
            return kl_fail(err, KL_E_EXEC,
                "table %s has gained column \"%s\" and lost column \"%s\" since the backup: %s", now->qualified.ptr,
                added->name, old->name, advice);
        }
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

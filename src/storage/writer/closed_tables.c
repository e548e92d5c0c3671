#include "storage/writer/closed_tables.h"
#include "kv/key.h"
#include "sql/plan/plan.h"

#define FORMAT 1
#define CLOSED_BYTES 2                   /* size of a record before the reopening */
#define WAIT_US (300 * INT64_C(1000000)) /* limits the wait of live queries, because the restore may have failed */

/* Reads the level that a closed table gets back. Returns KL_E_NOT_FOUND if the table is not closed. */
static enum kl_rc read_level(struct kl_engine *e, const struct kl_table *t, enum kl_access *ret, struct kl_err *err) {
    if (t == NULL || t->type != KL_TABLE_SHARED || t->options.access != KL_ACCESS_DBA) {
        return KL_E_NOT_FOUND;
    }
    char key[KL_TABLE_KEY_BYTES];
    struct kl_pinned record;
    KL_TRY(kl_kv_get(e->options.store, NULL, KL_CF_META, kl_table_key(KL_META_RESTORED, t->id, key), &record, err));
    struct kl_reader r;
    kl_reader_init(&r, record.value);
    int level = kl_read_u8(&r) == FORMAT ? kl_read_u8(&r) : 0;
    bool is_reopened = record.value.len > CLOSED_BYTES && kl_read_le32(&r) < t->version;
    kl_pinned_release(&record);
    if (r.failed || level < KL_ACCESS_PUBLIC || level > KL_ACCESS_DBA) {
        return kl_fail(err, KL_E_CORRUPT, "the saved access level of table %s is corrupt", t->qualified.ptr);
    }
    *ret = (enum kl_access)level;
    return is_reopened ? KL_E_NOT_FOUND : KL_OK;
}

bool kl__table_is_closed(struct kl_engine *e, const struct kl_table *t) {
    enum kl_access level;
    return read_level(e, t, &level, &(struct kl_err){0}) != KL_E_NOT_FOUND;
}

enum kl_rc kl__check_not_closed(struct kl_engine *e, const struct kl_table *t, struct kl_err *err) {
    if (!kl__table_is_closed(e, t)) {
        return KL_OK;
    }
    kl_fail(err, KL_E_PERMISSION_DENIED, "table %s is closed until a restore has removed the rows of erased users",
        t->qualified.ptr);
    kl_err_hint(err, "Wait for the restore, or repeat it if it has failed. You can also drop the table.");
    return KL_E_PERMISSION_DENIED;
}

enum kl_rc kl__check_plan_not_closed(struct kl_engine *e, const struct kl_plan *p, struct kl_err *err) {
    if (p == NULL) {
        return KL_OK;
    }
    /* These could open the table, or report its values in an error. */
    if (p->kind == KL_PLAN_ALTER_TABLE || p->kind == KL_PLAN_CREATE_INDEX) {
        KL_TRY(kl__check_not_closed(e, p->table, err));
    }

    bool reads_rows = kl_plan_is_dml(p) || p->kind == KL_PLAN_SELECT || p->kind == KL_PLAN_SUBSCRIBE;
    const struct kl_table *t;
    for (size_t i = 0; reads_rows && (t = kl_plan_next_table(p, &i)) != NULL;) {
        KL_TRY(kl__check_not_closed(e, t, err));
    }
    KL_TRY(kl__check_plan_not_closed(e, p->query, err));
    return p->write != NULL ? kl__check_plan_not_closed(e, p->write->query, err) : KL_OK;
}

static bool has_recently_closed(struct kl_engine *e, const struct kl_cat *cat) {
    int64_t since_us = kl_clock_wall_us() - WAIT_US;
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        if (t->versions[t->n_versions - 1].created_us > since_us && kl__table_is_closed(e, t)) {
            return true;
        }
    }
    return false;
}

bool kl__awaits_reopening(struct kl_engine *e, const struct kl_cat *before, enum kl_rc rc) {
    kl_auto_cat *now = kl_catalog_acquire(e->options.catalog);
    return rc == KL_E_PERMISSION_DENIED && (has_recently_closed(e, before) || has_recently_closed(e, now));
}

/* Sets the level. Creates a new version even if the level stays DBA, so that waiting live queries are bound again. */
static enum kl_rc set_level(struct kl_engine *e, struct kl_table *table, enum kl_access level, struct kl_err *err) {
    kl_table_ref(table);
    kl_auto_table *t = table;
    const struct kl_slice ns = kl_slice_str(t->ns), name = kl_slice_str(t->name);
    struct kl_alter alter = {.op = KL_ALTER_ACCESS, .access = KL_ACCESS_PRIVATE};
    uint32_t version;
    if (t->options.access == level) {
        KL_TRY(kl_cat_alter_table(e->options.catalog, ns, name, &alter, kl_clock_wall_us(), &version, err));
    }
    alter.access = level;
    return kl_cat_alter_table(e->options.catalog, ns, name, &alter, kl_clock_wall_us(), &version, err);
}

enum kl_rc kl__table_close(struct kl_engine *e, struct kl_batch *batch, struct kl_table *t, struct kl_err *err) {
    if (kl__table_is_closed(e, t)) {
        return KL_OK;
    }
    char key[KL_TABLE_KEY_BYTES];
    const uint8_t record[] = {FORMAT, (uint8_t)t->options.access};
    kl_batch_put(batch, KL_CF_META, kl_table_key(KL_META_RESTORED, t->id, key), kl_slice(record, sizeof(record)));
    return set_level(e, t, KL_ACCESS_DBA, err);
}

/* Deletes the record of a table that an administrator has opened, but not one that a reopening has written. */
static enum kl_rc delete_unless_reopened(
    struct kl_engine *e, struct kl_batch *batch, struct kl_slice key, struct kl_err *err) {
    struct kl_pinned record;
    KL_TRY(kl_kv_get(e->options.store, NULL, KL_CF_META, key, &record, err));
    if (record.value.len <= CLOSED_BYTES) {
        kl_batch_del(batch, KL_CF_META, key);
    }
    kl_pinned_release(&record);
    return KL_OK;
}

enum kl_rc kl__table_reopen(struct kl_engine *e, struct kl_batch *batch, struct kl_table *t, struct kl_err *err) {
    char key[KL_TABLE_KEY_BYTES];
    enum kl_access level = KL_ACCESS_DBA;
    enum kl_rc rc = read_level(e, t, &level, err);
    if (rc != KL_OK) {
        if (rc == KL_E_NOT_FOUND) {
            rc = delete_unless_reopened(e, batch, kl_table_key(KL_META_RESTORED, t->id, key), err);
        }
        return kl_ignore_missing(rc);
    }

    kl_auto_buf record = {0};
    kl_buf_u8(&record, FORMAT);
    kl_buf_u8(&record, (uint8_t)level);
    kl_buf_le32(&record, t->version);
    kl_batch_put(batch, KL_CF_META, kl_table_key(KL_META_RESTORED, t->id, key), kl_buf_view(&record));
    return set_level(e, t, level, err);
}

void kl__closed_tables_on_catalog_change(struct kl_engine *e, const struct kl_cat *before, const struct kl_cat *after) {
    struct kl_batch *batch = kl__shard(e, KL_SHARD_META)->batch;
    for (struct kl_cat_diff d = {0}; kl_cat_diff(before, after, &d);) {
        if (d.new_table == NULL && d.old_table->type == KL_TABLE_SHARED) {
            char key[KL_TABLE_KEY_BYTES];
            kl_batch_del(batch, KL_CF_META, kl_table_key(KL_META_RESTORED, d.old_table->id, key));
        }
    }
}

/* A NOT VALID key is already enforced, so one snapshot is enough to validate it. */
#include "admin/backup/restore/foreign_keys.h"
#include "catalog/reference.h"
#include "ddl/ddl.h"
#include "storage/scan/scan.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/foreign_keys.h"

#include <stdlib.h>

struct validation {
    struct kl__restore_run *run;
    struct kl_reference reference;
    struct kl__partition_at at;
    struct kl_arena scratch;
};

/* Fails with KL_E_CONSTRAINT if the row has no parent. */
static enum kl_rc check_row(void *ctx, struct kl_slice bytes, int64_t seq, struct kl_err *err) {
    struct validation *v = ctx;
    struct kl_row_view row;
    struct kl__parent_entry entry;
    if (*v->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    kl_arena_reset(&v->scratch);
    KL_TRY(kl_table_open_row(v->at.table, bytes, seq, &row));
    enum kl_rc rc = kl__parent_entry_of_row(&v->reference, v->at.scope, &row, &v->scratch, &entry);
    if (rc == KL_OK) {
        rc = kl__parent_find(v->run->engine->options.store, NULL, v->at.snap, &entry, err);
    }
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_CONSTRAINT, "some rows violate it");
    }
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc check_partition(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct validation *v = ctx;
    struct kl_kv *store = v->run->engine->options.store;
    v->at = (struct kl__partition_at){.table = v->reference.child, .scope = scope, .snap = kl_snapshot_take(store)};
    enum kl_rc rc = kl__each_row(v->run->engine, &v->at, check_row, v, err);
    kl_snapshot_release(store, v->at.snap);
    return rc;
}

static enum kl_rc op_validate(struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_reference *r = c->ctx;
    if (kl_cat_table_by_id(kl__writer_current()->cat, r->child->id) != r->child) {
        return kl_fail(err, KL_E_CONFLICT, "the table was altered during the check");
    }
    const struct kl_alter validate = {.op = KL_ALTER_VALIDATE, .column = kl_slice_str(r->key->name)};
    uint32_t version;
    return kl_cat_alter_table(c->engine->options.catalog, kl_slice_str(r->child->ns), kl_slice_str(r->child->name),
        &validate, kl_clock_wall_us(), &version, err);
}

/* Gives a key of the backup's table `t` its former validity. Otherwise, the error describes its state. */
static enum kl_rc validate_key(
    struct kl__restore_run *run, const struct kl_table *t, const struct kl_foreign_key *original, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    struct kl_table *child = kl_cat_table(cat, kl_slice_str(t->ns), kl_slice_str(t->name));
    if (child == NULL || child->id != t->id) { /* it was restored in place, or with INTO */
        return KL_OK;
    }
    const struct kl_foreign_key *key = kl_table_foreign_key(child, kl_slice_str(original->name));
    if (key == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "was omitted, because %s.%s or its key is missing", original->parent.ns,
            original->parent.name);
    }
    if (!key->rules.not_valid || original->rules.not_valid) {
        return KL_OK;
    }
    if (child->type == KL_TABLE_USER && kl__has_other_groups(run->engine)) {
        return kl_fail(err, KL_E_UNSUPPORTED, "is NOT VALID until you run ALTER TABLE .. VALIDATE CONSTRAINT");
    }

    struct validation v = {.run = run};
    struct kl_err cause = {0};
    kl_arena_init(&v.scratch, 0);
    enum kl_rc rc = kl_cat_reference(cat, child, key, &v.reference, &cause);
    if (rc == KL_OK) {
        rc = kl__each_partition(run->engine, child->id, check_partition, &v, &cause);
    }
    if (rc == KL_OK) {
        rc = kl__restore_change_catalog(run, op_validate, &v.reference, false, &cause);
    }
    kl_arena_deinit(&v.scratch);
    return rc == KL_OK ? KL_OK : kl_fail(err, rc, "is NOT VALID: %s", cause.msg);
}

void kl__restore_validate_keys(struct kl__restore_run *run) {
    size_t n_failed = 0;
    for (size_t i = 0; i < run->n_tables; i++) {
        const struct kl_table *t = run->tables[i].table;
        for (const struct kl_foreign_key *key = t->foreign_keys; key < t->foreign_keys + t->n_foreign_keys; key++) {
            struct kl_err err = {0};
            if (validate_key(run, t, key, &err) == KL_OK) {
                continue;
            }
            kl_autofree char *text = kl_xprintf("foreign key \"%s\" of %s %s", key->name, t->qualified.ptr, err.msg);
            kl_log_warn("backup", "after the restore, %s", text);
            if (n_failed++ == 0) {
                kl__job_add_message(run->job, "warning: %s", text);
            }
        }
    }
    if (n_failed > 1) {
        kl__job_add_message(run->job, "the server log names %zu more foreign key(s)", n_failed - 1);
    }
}

/* Writes an export: all of a user's rows in USER tables, and the rows in SHARED tables that the user owns or
 * that an erasure would delete (ownership.h), read from one snapshot. The zip file contains:
 *
 *   <namespace>.<table>.jsonl     one JSON object per row
 *   <namespace>.<table>.parquet   the same rows with their types
 *   files/<namespace>.<table>/..  the files that the rows reference, named <id>-<name>
 *   system.calls.jsonl            the calls of the user's agents, if there are any
 *   system.changes.jsonl          the user's changes in the history, without their rows
 *   streams/<number>.<kind>       the content of a durable stream: json, txt or bin
 *   manifest.json                 tables, columns, row counts, stream paths and the time of the export
 *
 * DuckDB pulls each table's rows to write the Parquet file in the temporary directory, and each row is added to the zip
 * file as JSON while it is being pulled. Each row is therefore read once, and memory use does not grow with the number
 * of rows. An empty table appears only in the manifest. The zip file is moved into place only when it is complete, so a
 * crash leaves only a temporary file, and the job starts over.
 *
 * With encryption, DuckDB writes to a pipe, so that neither temporary file contains plaintext. */
#include "auth/privilege.h"
#include "catalog/sequence.h"
#include "modules/users/erasure/erasure.h"
#include "modules/users/export/contents.h"
#include "os/writeback.h"
#include "storage/rpc/owner_key.h"
#include "storage/rpc/routing.h"
#include "storage/writer/duckdb_pool.h"
#include "storage/writer/erased.h"

#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

/* memory limit for the decoded values of one row that do not point into its stored bytes */
#define ROW_ARENA_BYTES ((size_t)256 << 20)
/* DuckDB holds one row group. A query thread's share of execution.query_memory_bytes may be too small for one row. */
#define DUCKDB_BYTES ((size_t)256 << 20)

/* ---- the records of modules ---- */

static enum kl_rc add_module_row(void *ctx, const struct kl_val *row, struct kl_err *err) {
    struct kl__export_run *x = KL_CONTAINER_OF((struct kl__user_export *)ctx, struct kl__export_run, modules);
    KL_ASSERT(x->table != NULL);
    return kl__export_write_line(x, row, err);
}

/* Lets each module export the user's records. A kind's rows become a .jsonl entry, which the manifest lists. */
static enum kl_rc export_records(struct kl__export_run *x, const struct kl_cat *cat, struct kl_err *err) {
    x->modules = (struct kl__user_export){.engine = x->engine,
        .user = x->user,
        .snap = x->snap,
        .cat = cat,
        .stop = kl__job_stop(x->job),
        .add_row = add_module_row,
        .zip = x->zip};

    for (struct kl__kind_iter it = {0}; kl__kind_next(x->engine, &it);) {
        if (it.kind->export_user == NULL) {
            continue;
        }
        x->table = it.kind->export_table != 0 ? kl_cat_table_by_id(cat, it.kind->export_table) : NULL;
        x->n = 0;
        KL_TRY(it.kind->export_user(&x->modules, err));
        if (x->n > 0) {
            kl__export_describe(x);
            KL_TRY(kl_zip_end(x->zip, err));
        }
    }
    return KL_OK;
}

/* ---- the zip file ---- */

static enum kl_rc fail_write(const struct kl__export_run *x, struct kl_err *err) {
    return kl_fail(err, KL_E_IO, "cannot write \"%s\": %s", x->zip_path, strerror(errno));
}

static enum kl_rc write_encrypted(void *ctx, struct kl_slice bytes, struct kl_err *err) {
    struct kl__export_run *x = ctx;
    return kl_crypto_write(&x->encrypted, bytes) ? KL_OK : fail_write(x, err);
}

static enum kl_rc create_zip(struct kl__export_run *x, const struct kl_zip_options *o, struct kl_err *err) {
    struct kl_crypto_key key;
    if (x->engine->options.user_keys == NULL) {
        return kl_zip_new(x->zip_path, o, &x->zip, err);
    }
    KL_TRY(kl__owner_key(x->engine, x->user, &key, err));
    int fd = open(x->zip_path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return fail_write(x, err);
    }
    kl_crypto_writer_init(&x->encrypted, fd, &key);
    x->zip = kl_zip_new_stream(o, write_encrypted, x);
    return KL_OK;
}

/* Appends the label to an encrypted zip file, and syncs it. */
static enum kl_rc finish_encrypted(struct kl__export_run *x, const char *name, struct kl_err *err) {
    char label[KL__EXPORT_LABEL_BYTES] = {0};
    snprintf(label, sizeof(label), "%.*s/%s", KL_FMT(x->user), name);
    KL_TRY(write_encrypted(x, kl_slice(label, sizeof(label)), err));
    return kl_crypto_writer_finish(&x->encrypted) && kl_fsync_paced(x->encrypted.fd) == 0 ? KL_OK : fail_write(x, err);
}

/* ---- running the job ---- */

static enum kl_rc load_session(struct kl__export_run *x, struct kl_arena *arena, struct kl_err *err) {
    struct kl_user u;
    KL_TRY(kl_user_get(x->engine->options.store, x->user, arena, &u, err));
    x->session = (struct kl_session){
        .user = u.id, .role = u.role, .actor = u.id, .actor_role = u.role, .acts_for_all = kl_user_acts_for_all(&u)};
    return kl_user_claims(&u, arena, &x->session.claims, err);
}

static bool is_owned_or_deleted(struct kl__ownership *o, struct kl_table *t, const struct kl_row_view *row) {
    int user = 0;
    return kl__relation_of(o, t, row, &user) >= KL__CASCADES || kl__row_fate_of(o, t, row, &user) != KL__SPARED;
}

/* Adds a SHARED row to x->seqs if the user owns it, or an erasure would delete it. Unless the OWNER_COLUMN names the
 * user, the policies must also allow it, because the row may be, for example, a moderator's note. */
static enum kl_rc select_if_owned(void *ctx, struct kl_table *t, const struct kl_row_view *row, struct kl_err *err) {
    struct kl__export_run *x = ctx;
    const struct kl__link *first = kl__links_of(&x->ownership, t)->all;
    bool is_included = first->key == NULL && kl__link_user(&x->ownership, t, first, row) == 0;
    if (!is_included && !(x->may_read && is_owned_or_deleted(&x->ownership, t, row))) {
        return KL_OK;
    }

    kl_arena_reset(&x->arena);
    struct kl_val *values = KL_ARENA_ARRAY(&x->arena, struct kl_val, t->n_cols + 1);
    KL_TRY_ALLOC(values != NULL, err);
    for (unsigned i = 0; i < t->n_cols; i++) {
        KL_TRY(kl_table_get(t, row, i, &x->arena, &values[i]));
    }
    values[t->n_cols] = kl_val_i64(row->head.seq);
    if (!is_included) {
        x->ev.row = values;
        KL_TRY(kl_policy_filter_test(x->policy_filter, &x->ev, &is_included, err));
    }
    if (is_included) {
        kl__export_backend_test(x, values);
        KL_GROW(x->seqs, x->cap_seqs, x->n_seqs + 1);
        x->seqs[x->n_seqs++] = row->head.seq;
    }
    return KL_OK;
}

/* Exports the selected rows of a table, and the files and documents that they reference. */
static enum kl_rc export_with_files(struct kl__export_run *x, struct kl_table *t, struct kl_err *err) {
    x->n_seqs = 0;
    if (t->type == KL_TABLE_SHARED) {
        KL_TRY(kl__each_shared_row(&x->ownership, t, select_if_owned, x, err));
        if (x->n_seqs == 0 && t->options.owner_column == 0) {
            return KL_OK; /* the manifest must not reveal a table that is hidden from the user */
        }
    }
    kl_map_clear(&x->files);
    KL_TRY(kl__export_add_table(x, t, err));
    if (t->has_files) {
        KL_TRY(kl__export_add_files(x, t, err));
        KL_TRY(kl__export_add_documents(x, t, err));
    }
    return KL_OK;
}

/* Exports the rows and files of a table, unless a missing privilege or a policy hides them. */
static enum kl_rc export_visible(struct kl__export_run *x, struct kl_cat *cat, struct kl_table *t, struct kl_err *err) {
    if (!kl_auth_has_select(&x->session, cat, t)) {
        return KL_OK;
    }
    struct kl_undo_rules rules = {0};
    x->may_read = kl_auth_may_read(kl_auth_role_for_table(&x->session, t), t, NULL) == KL_OK;
    if (kl_auth_has_policy_filter(&x->session, t)) {
        const struct kl_sql_ctx ctx = {.cat = cat, .session = &x->session};
        enum kl_rc rc = kl_sql_bind_undo_rules(&ctx, t, false, &rules, err);
        x->may_read = rc == KL_OK;
        KL_TRY(rc == KL_E_PERMISSION_DENIED && t->type == KL_TABLE_SHARED ? KL_OK : rc);
    }

    struct kl_steps steps = kl_steps_with_deadline(*x->ownership.until);
    struct kl_policy_state policies = {0};
    x->policy_filter = rules.read_policy_filter;
    x->ev = (struct kl_eval){.session = &x->session, .now_us = kl_clock_wall_us(), .arena = &x->arena, .steps = &steps};
    if (rules.plan != NULL) {
        kl_policy_state_init(&policies, x->engine, rules.plan, &x->ev);
        policies.base_scan =
            (struct kl_scan){.thread = KL_THREAD_BACKGROUND, .snap = x->snap, .until = x->ownership.until};
    }
    const uint64_t rows_before = x->rows;
    kl__export_backend_begin(x, t);
    enum kl_rc rc = export_with_files(x, t, err);
    kl__export_backend_end(x, t, x->rows > rows_before);
    x->policy_filter = NULL;
    x->ev = (struct kl_eval){0};
    kl_policy_state_deinit(&policies);
    kl_plan_unref(rules.plan);
    return rc;
}

static enum kl_rc export_owned(struct kl__export_run *x, struct kl_err *err) {
    struct kl_cat *cat = x->ownership.cat;
    kl_auto_arena arena;
    kl_arena_init(&arena, 0);
    KL_TRY(load_session(x, &arena, err));
    KL_TRY(kl__ownership_collect(&x->ownership, KL__KEYS_OF_ALL, err));
    for (size_t i = 0, n = kl_cat_n_tables(cat); i < n; i++) {
        struct kl_table *t = kl_cat_table_at(cat, i);
        if ((t->type == KL_TABLE_USER && !kl_table_is_sequence(t)) || kl__is_ownable(&x->ownership, t)) {
            KL_TRY(export_visible(x, cat, t, err));
        }
        kl__job_progress(x->job, (double)i / (double)n);
    }
    return export_records(x, cat, err);
}

/* Exports every table in which the user can own rows, with its files, and then the records of the modules. */
static enum kl_rc export_tables(struct kl__export_run *x, struct kl_err *err) {
    /* The catalog is acquired after the snapshot, so that it has the schema version of every row in the snapshot. */
    const struct kl_deadline until = {.cancelled = kl__job_stop(x->job)};
    kl__ownership_init(&x->ownership, x->engine, &x->user, 1, &until);
    x->ownership.snap = x->snap;
    enum kl_rc rc = export_owned(x, err);
    kl_map_deinit(&x->files);
    free(x->seqs);
    kl__ownership_deinit(&x->ownership);
    return rc;
}

/* Sets x->snap. Fails if the user's shard has left this Raft group since the export was requested, because the snapshot
 * would then lack the user's data. */
static enum kl_rc take_snapshot(struct kl__export_run *x, struct kl_err *err) {
    struct kl_engine *e = x->engine;
    for (int64_t since_ms = 0;;) {
        x->snap = kl_snapshot_take(e->options.store);
        uint16_t shard = kl_shard_of_user(x->user, e->user_shards);
        enum kl_rc rc = kl__is_sharded(e) ? kl__fence_shard(e, shard, x->snap, NULL, err) : KL_OK;
        if (rc != KL_E_WRONG_GROUP) {
            return rc;
        }
        if (err->argument != kl__own_group(e)) {
            return kl_fail(err, KL_E_EXEC, "the user's shard has moved to another group; request a new export");
        }
        kl_snapshot_release(e->options.store, x->snap);
        x->snap = NULL;
        KL_TRY(kl__wait_for_move(e, &since_ms, err)); /* the shard is frozen, and may still stay here */
    }
}

/* Writes the complete zip file to x->zip_path and sets *ret_bytes to its size. The caller releases the snapshot, the
 * DuckDB instance and the zip writer, even after an error. */
static enum kl_rc write_archive(struct kl__export_run *x, uint64_t *ret_bytes, struct kl_err *err) {
    const struct kl_engine_options *o = &x->engine->options;
    const char *dirs[] = {o->temp_dir};
    struct kl_duckdb_options duck = {.memory_bytes = DUCKDB_BYTES,
        .temp_dir = kl__duckdb_spill_dir(x->engine),
        .directories = dirs,
        .n_directories = 1};
    int64_t now_us = kl_clock_wall_us();
    const struct kl_zip_options zip = {.now_us = now_us};
    KL_TRY(create_zip(x, &zip, err));
    KL_TRY(kl_duckdb_new(&duck, &x->duck, err));
    KL_TRY(take_snapshot(x, err));
    struct kl_val now = kl_val_int(KL_T_DATETIME, now_us);
    struct kl_buf time = {0};
    kl_val_to_text(&now, &time);
    kl_buf_puts(&x->manifest, "{\"user_id\":");
    kl_json_str(&x->manifest, x->user);
    kl_buf_puts(&x->manifest, ",\"exported_at\":");
    kl_json_str(&x->manifest, kl_buf_view(&time));
    kl_buf_puts(&x->manifest, ",\"tables\":[");
    kl_buf_deinit(&time);
    KL_TRY(export_tables(x, err));
    kl_buf_puts(&x->manifest, "\n]");
    kl_buf_slice(&x->manifest, kl_buf_view(&x->modules.manifest));
    kl_buf_puts(&x->manifest, "}\n");
    KL_TRY_ALLOC(!x->manifest.failed && !x->modules.manifest.failed, err);
    KL_TRY(kl_zip_begin(x->zip, "manifest.json", true, err));
    KL_TRY(kl_zip_write(x->zip, kl_buf_view(&x->manifest), err));
    KL_TRY(kl_zip_end(x->zip, err));
    kl__export_backend_finish(x);
    return kl_zip_finish(x->zip, ret_bytes, err);
}

/* Runs a user_export job: writes the zip file, moves it into the export directory, and replicates it to the other
 * nodes. Returns KL_E_UNCHANGED if the user was dropped. */
static enum kl_rc run_export(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct kl__export_run x = {.engine = e, .job = job};
    uint64_t random = kl_random_u64(), bytes;
    x.user = kl_slice_str(kl__job_subject(job) + KL__EXPORT_STAMP_LEN + 1);
    if (kl__is_dropped(e, x.user)) {
        kl__job_set_message(job, "The user was dropped");
        return KL_E_UNCHANGED;
    }

    snprintf(x.zip_path, sizeof(x.zip_path), "%s/export-%016llx.zip", e->options.temp_dir, (unsigned long long)random);
    snprintf(x.parquet_path, sizeof(x.parquet_path), "%s/export-%016llx.parquet", e->options.temp_dir,
        (unsigned long long)random);
    kl_arena_init(&x.arena, ROW_ARENA_BYTES);
    enum kl_rc rc = write_archive(&x, &bytes, err);
    kl_autofree char *name = kl_xprintf("%.*s.%s.zip", KL__EXPORT_STAMP_LEN, kl__job_subject(job), kl__job_id(job));
    if (x.encrypted.encrypts) {
        if (rc == KL_OK) {
            rc = finish_encrypted(&x, name, err);
        }
        close(x.encrypted.fd);
        kl_crypto_writer_deinit(&x.encrypted);
    }

    if (rc == KL_OK) {
        kl_autofree char *path = kl__export_find(e, x.user, name);
        /* If an earlier run of the job has already installed the export file, keep that file, because other nodes may
         * have copied it. */
        if (path == NULL) {
            rc = kl__export_install(e, x.user, name, x.zip_path, &path, err);
        }
        if (rc == KL_OK) {
            rc = kl__export_replicate(e, x.user, path, kl__job_stop(job), err);
        }
    }

    kl_snapshot_release(x.engine->options.store, x.snap);
    kl_duckdb_free(x.duck);
    kl_zip_free(x.zip);
    kl_arena_deinit(&x.arena);
    kl_buf_deinit(&x.manifest);
    kl_buf_deinit(&x.modules.manifest);
    kl_buf_deinit(&x.backend.tables);
    kl_buf_deinit(&x.line);
    unlink(x.parquet_path);
    unlink(x.zip_path); /* the temporary ZIP file still exists only if it was not moved to its final path */

    if (rc == KL_OK) {
        kl__job_set_message(job, "Exported %llu rows of %llu tables (%llu bytes)", (unsigned long long)x.rows,
            (unsigned long long)x.tables, (unsigned long long)bytes);
    }
    return rc;
}

const struct kl__job_kind kl__export_kind = {.name = "user_export",
    .prefix = "UE",
    .max_concurrent = 1,
    .retried = true,
    .run = run_export,
    .is_for_users = true};

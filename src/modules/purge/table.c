/* The job `purge`, which PURGE TABLE starts. It removes the deleted and overwritten values of a table and of those that
 * cascade from it, regardless of their retention.
 *
 *   1  cut      Group 0 makes the history of each table start now, so that AS OF rejects earlier times.
 *   2  remove   Group 0 removes the copies of SHARED rows, and then every group those of its users.
 *   3  scrub    Every group deletes the replaced files, and scrubs its nodes.
 *
 * Each step is idempotent. A job that is resumed starts over, and then also covers the values that were removed since.
 *
 *   input of the task   time of the cut i64 le | table id u32 le, ... */
#include "catalog/tag_map.h"
#include "modules/connectors/connector.h"
#include "modules/files/files.h"
#include "storage/archive/archive.h"
#include "storage/archive/redact.h"
#include "storage/files/former_storages.h"
#include "storage/files/garbage.h"
#include "storage/history/history.h"
#include "storage/index/text.h"
#include "storage/jobs/tasks.h"
#include "storage/purge/purge.h"
#include "storage/rpc/peers.h"
#include "storage/scan/tiers.h"
#include "storage/scan/user_records.h"
#include "storage/writer/module.h"
#include "storage/writer/scrubs.h"
#include "topic_log/erasure.h"

#include <inttypes.h>
#include <stdlib.h>

#define READERS_MS 60000

struct purge {
    struct kl__awaited awaited;
    struct kl_redactor redactor;
    struct kl_engine *engine;
    struct kl_deadline until;
    struct kl_cat *cat;
    struct kl_table **tables; /* borrowed from `cat` */
    size_t n_tables, cap_tables;
    int64_t cut_us;    /* the history up to this time is removed */
    int64_t cut_seq;   /* and so are the tombstones up to this _seq */
    int64_t begun_seq; /* messages about later versions stay */
    /* The table and the index that are being purged. */
    struct kl_table *table;
    uint32_t index;
    uint64_t n_kept_messages; /* topic messages that may still have earlier values */
};

static void purge_init(struct purge *p, struct kl_engine *e, const struct kl__job *job) {
    *p = (struct purge){.redactor.stop = kl__job_stop(job),
        .engine = e,
        .until.cancelled = kl__job_stop(job),
        .begun_seq = kl_snowflake_next(e->options.ids),
        .cat = kl_catalog_acquire(e->options.catalog)};
}

static void purge_deinit(struct purge *p) {
    kl_cat_release(p->cat);
    free(p->tables);
}

static bool is_listed(const struct purge *p, const struct kl_table *t) {
    for (size_t i = 0; i < p->n_tables; i++) {
        if (p->tables[i] == t) {
            return true;
        }
    }
    return false;
}

static void add_table(struct purge *p, struct kl_table *t) {
    if (t != NULL && !is_listed(p, t)) {
        KL_GROW(p->tables, p->cap_tables, p->n_tables + 1);
        p->tables[p->n_tables++] = t;
    }
}

static struct kl_table *find_table(const struct purge *p, struct kl_qualified name) {
    return kl_cat_table(p->cat, kl_slice_str(name.ns), kl_slice_str(name.name));
}

/* Adds the tables whose rows are deleted with those of a listed table. */
static void add_cascades(struct purge *p) {
    for (size_t i = 0; i < p->n_tables; i++) {
        const struct kl_table *parent = p->tables[i];
        for (const struct kl_qualified *c = parent->children; c < parent->children + parent->n_children; c++) {
            struct kl_table *child = find_table(p, *c);
            for (size_t k = 0; child != NULL && k < child->n_foreign_keys; k++) {
                const struct kl_foreign_key *key = &child->foreign_keys[k];
                if (key->rules.on_delete == KL_KEY_CASCADE && find_table(p, key->parent) == parent) {
                    add_table(p, child);
                }
            }
        }
    }
}

static enum kl_rc run_command(struct purge *p,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    kl__awaited_init(&p->awaited, p->engine, KL_SHARD_META, apply);
    return kl__awaited_end(&p->awaited, kl__cmd_post(&p->awaited.cmd), err);
}

static enum kl_rc apply_cut(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct purge *p = KL_CONTAINER_OF(c, struct purge, awaited.cmd);
    for (size_t i = 0; i < p->n_tables; i++) {
        const struct kl_table *t = kl_cat_table_by_id(w->cat, p->tables[i]->id);
        if (t != NULL) {
            kl__history_cut(w->engine, t, &p->cut_us);
        }
    }
    return KL_OK;
}

/* Raises the horizon of the current table, so that a subscriber that has missed a deletion receives all rows again. The
 * request makes the periodic work finish the scrub if this job does not. */
static enum kl_rc apply_horizon(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct purge *p = KL_CONTAINER_OF(c, struct purge, awaited.cmd);
    p->cut_seq = kl_snowflake_next(w->engine->options.ids);
    if (kl_cat_table_by_id(w->cat, p->table->id) != NULL) {
        kl__gc_horizon_raise(w->engine, s->batch, p->table->id, p->cut_seq);
    }
    kl__scrub_put(s->batch, kl__scrub_time_s(p->table, kl_clock_wall_ms() / 1000));
    return KL_OK;
}

/* ---- partitions ---- */

/* Selects the tombstones and dead versions that precede the cut. */
static enum kl_rc select_removed(
    struct kl_redactor *r, const struct kl_row_version *v, struct kl_redaction *ret, struct kl_err *err) {
    const struct purge *p = KL_CONTAINER_OF(r, struct purge, redactor);
    *ret = (struct kl_redaction){.extent = v->seq <= p->cut_seq ? KL_REDACT_ROW : KL_REDACT_NOTHING};
    return kl_deadline_check(&p->until, err);
}

static enum kl_rc purge_rows(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct purge *p = ctx;
    KL_TRY(kl_deadline_check(&p->until, err));
    if (!kl__serves_shard(p->engine, scope->shard)) {
        return KL_OK;
    }
    p->redactor.inspect = select_removed;
    const struct kl__redacted_partition partition = {p->table->id, *scope, .may_rewrite = true, .horizon = p->cut_seq};
    KL_TRY(kl__archive_redact(p->engine, &partition, &p->redactor, &(bool){false}, err));
    return kl__purge_dropped_columns(p->engine, p->table, scope, p->redactor.stop, err);
}

static enum kl_rc purge_uploads(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct purge *p = ctx;
    KL_TRY(kl_deadline_check(&p->until, err));
    return kl__serves_shard(p->engine, scope->shard) ? kl__files_purge(p->engine, p->table, scope, err) : KL_OK;
}

static enum kl_rc purge_postings(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    const struct purge *p = ctx;
    return kl__serves_shard(p->engine, scope->shard)
               ? kl__text_prune(p->engine, p->table, scope, p->index, &p->until, err)
               : KL_OK;
}

/* Removes the copies that a table has in this group. The history precedes the uploads, because it retains them. */
static enum kl_rc purge_table(struct purge *p, struct kl_table *t, struct kl_err *err) {
    struct kl_engine *e = p->engine;
    p->table = t;
    KL_TRY(run_command(p, apply_horizon, err));
    KL_TRY(kl__history_remove(e, t, p->cut_us, p->redactor.stop, err));
    KL_TRY(kl_fault_check("purge.rows", err));
    KL_TRY(kl__each_partition(e, t->id, purge_rows, p, err));
    KL_TRY(kl__each_partition_in(e, KL_CF_IDX, t->id, purge_uploads, p, err));
    for (const struct kl_index *ix = t->indexes; ix < t->indexes + t->n_indexes; ix++) {
        if (ix->method == KL_INDEX_TEXT) {
            p->index = ix->id;
            KL_TRY(t->type == KL_TABLE_SHARED ? purge_postings(p, &KL__SHARED_SCOPE, err)
                                              : kl__each_partition_in(e, KL_CF_IDX, ix->id, purge_postings, p, err));
        }
    }
    return KL_OK;
}

static enum kl_rc purge_tables(struct purge *p, enum kl_table_type type, struct kl_err *err) {
    for (size_t i = 0; i < p->n_tables; i++) {
        KL_TRY(p->tables[i]->type == type ? purge_table(p, p->tables[i], err) : KL_OK);
    }
    return KL_OK;
}

/* ---- topics ---- */

static enum kl_rc note_if_live(void *ctx, struct kl_slice row, int64_t seq, struct kl_err *err) {
    struct kl_row_head head;
    *(bool *)ctx = kl_row_head(row, seq, &head) == KL_OK && !head.tombstone;
    return KL_OK;
}

/* Selects the versions of the listed tables that are no longer live. */
static enum kl_rc select_unless_live(
    struct kl_redactor *r, const struct kl_row_version *v, struct kl_redaction *ret, struct kl_err *err) {
    struct purge *p = KL_CONTAINER_OF(r, struct purge, redactor);
    struct kl_table *t = kl_row_version_table(p->cat, v);
    *ret = (struct kl_redaction){0};
    if (t == NULL || !is_listed(p, t) || v->seq > p->begun_seq) {
        return KL_OK;
    }

    /* A message from before the cluster was sharded stays in group 0, which may no longer have its user's rows. */
    const struct kl_scope scope = kl_table_scope(t, v->user, p->engine->user_shards);
    if (t->type == KL_TABLE_USER && !kl__serves_shard(p->engine, scope.shard)) {
        p->n_kept_messages++;
        return KL_OK;
    }

    /* The definition is read after the snapshot, so that it can decode every segment. */
    struct kl_snapshot *snap = kl_snapshot_take(p->engine->options.store);
    kl_auto_table *current = kl_catalog_table(p->engine->options.catalog, t->id);
    const struct kl__partition partition = {.engine = p->engine,
        .table = current,
        .scope = scope,
        .snap = snap,
        .thread = KL_THREAD_BACKGROUND,
        .until = &p->until};
    bool is_live = false;
    enum kl_rc rc = current != NULL ? kl__visit_row_at(&partition, v->seq, note_if_live, &is_live, err) : KL_OK;
    kl_snapshot_release(p->engine->options.store, snap);
    KL_TRY(rc);

    /* A dead letter has only text, in which the old values of an update cannot be separated from the live ones. */
    struct kl_row_head head;
    p->n_kept_messages +=
        is_live && v->topic != NULL && kl_row_head(v->row, v->seq, &head) == KL_OK && head.prev_seq != 0;
    *ret = (struct kl_redaction){.extent = is_live ? KL_REDACT_NOTHING : KL_REDACT_ROW, .table = t};
    return KL_OK;
}

static enum kl_rc purge_topics(struct purge *p, struct kl_err *err) {
    struct kl_engine *e = p->engine;
    p->redactor.inspect = select_unless_live;
    KL_TRY(kl_topic_log_purge(e->topics, e->options.catalog, &p->redactor, err));
    kl_connectors_discard_copies(e->connectors);
    return KL_OK;
}

/* ---- each group's part ---- */

static bool may_use_storage(const struct purge *p, const char *id) {
    const bool is_of_placement = kl_tag_map_find_storage(kl_tag_map(), kl_slice_str(id)) != NULL;
    bool found = false;
    for (size_t i = 0; !found && i < p->n_tables; i++) {
        const struct kl_table *t = p->tables[i];
        bool is_former = false;
        found = strcmp(t->options.storage_id, id) == 0 || t->options.use_user_storage ||
                (is_of_placement && t->type == KL_TABLE_USER) ||
                kl__storage_is_former(p->engine, id, t, &is_former, NULL) != KL_OK || is_former;
    }
    return found;
}

static enum kl_rc clear_storage(const struct purge *p, const char *id, struct kl_err *err) {
    KL_TRY(kl__garbage_clear_after_snapshots(p->engine, id, READERS_MS, p->redactor.stop, err));
    return kl__garbage_clear_versions(p->engine, id, READERS_MS, p->redactor.stop, err);
}

/* Deletes the replaced files and scrubs the nodes. A storage that fails prevents neither the others nor the scrub. */
static enum kl_rc remove_files(struct purge *p, struct kl_err *err) {
    struct kl_engine *e = p->engine;
    struct kl_err storage_err = {0};
    enum kl_rc storage_rc = KL_OK;
    for (size_t i = 0; i < kl_cat_n_storages(p->cat); i++) {
        const char *id = kl_cat_storage_at(p->cat, i)->id;
        struct kl_err cause = {0};
        enum kl_rc rc = may_use_storage(p, id) ? clear_storage(p, id, &cause) : KL_OK;
        if (rc != KL_OK) {
            storage_rc = rc;
            storage_err = cause;
            kl_err_prefix(&storage_err, "deleted values may remain in storage %s", id);
        }
    }

    if (kl__has_other_groups(e) && kl__owns_global_data(e)) {
        KL_TRY(kl__wait_for_feed_trim(e, e->sharding->feed_position, p->redactor.stop, err));
    }
    enum kl_rc rc = kl__scrub_group(e, e->cluster != NULL ? kl__stored_index(e) : 0, p->redactor.stop, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "the values remain in the hot store");
        return rc;
    }

    if (storage_rc != KL_OK) {
        *err = storage_err;
    }
    return storage_rc;
}

static enum kl_rc run_part(struct kl__task *task, struct kl_err *err) {
    __attribute__((cleanup(purge_deinit))) struct purge p;
    purge_init(&p, task->engine, task->job);
    struct kl_reader r;
    kl_reader_init(&r, task->input);
    p.cut_us = (int64_t)kl_read_le64(&r);
    while (r.ptr < r.end && !r.failed) {
        add_table(&p, kl_cat_table_by_id(p.cat, kl_read_le32(&r)));
    }

    KL_TRY(purge_tables(&p, KL_TABLE_USER, err));
    KL_TRY(purge_topics(&p, err));
    kl_buf_le64(&task->result, p.n_kept_messages);
    return remove_files(&p, err);
}

static const struct kl__task_kind purge_task = {.name = "purge", .run = run_part, .quotes_no_values = true};

/* ---- the job ---- */

static enum kl_rc collect_part(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, result);
    ((struct purge *)ctx)->n_kept_messages += kl_read_le64(&r);
    return KL_OK;
}

/* Runs the steps of the file comment, and sets the job's result. */
static enum kl_rc run_purge(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    __attribute__((cleanup(purge_deinit))) struct purge p;
    purge_init(&p, e, job);
    add_table(&p, kl_cat_table_by_id(p.cat, kl__job_table(job)));
    if (p.n_tables == 0) {
        return kl_fail(err, KL_E_CANCELLED, "the table was dropped");
    }
    add_cascades(&p);
    KL_TRY(run_command(&p, apply_cut, err));

    kl_auto_buf input = {0};
    kl_auto_buf names = {0};
    kl_buf_le64(&input, (uint64_t)p.cut_us);
    for (size_t i = 0; i < p.n_tables; i++) {
        kl_buf_le32(&input, p.tables[i]->id);
        kl_buf_printf(&names, "%s%s", i > 0 ? ", " : "", p.tables[i]->qualified.ptr);
    }
    kl__job_set_message(job, "Purging %.*s", KL_FMT(kl_buf_view(&names)));
    KL_TRY(purge_tables(&p, KL_TABLE_SHARED, err));
    const struct kl__task_request request = {
        .kind = &purge_task, .job = job, .input = kl_buf_view(&input), .collect = collect_part, .ctx = &p};
    KL_TRY(kl__task_run(e, &request, err));

    kl_autofree char *messages = kl_xprintf("earlier values in up to %" PRIu64 " topic messages, ", p.n_kept_messages);
    kl__job_set_message(job,
        "Remaining: %sthe keys in topic messages, stored responses, agents' calls, exports and older backups. Purged "
        "%.*s",
        p.n_kept_messages > 0 ? messages : "", KL_FMT(kl_buf_view(&names)));
    return KL_OK;
}

const struct kl__job_kind kl__purge_kind = {
    .name = "purge", .prefix = "PG", .max_concurrent = 1, .retried = true, .run = run_purge};

const struct kl__module kl__purge_table_module = {
    .name = "purge_table", .jobs = {&kl__purge_kind}, .tasks = {&purge_task}};

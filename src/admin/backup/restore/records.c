/* Restores history and the other records of modules. Runs on the job's thread.
 *
 * History entries are keyed by table, so they are loaded under the table's new id and become visible with the table.
 * The keys of the other records are in use, so those records are first loaded from the backup and its log into a
 * staging area:
 *
 *   scope | staging id u32 | lowest byte of the reserved id | key suffix
 *
 * The staging id has a cleanup record, so the area is removed however the job ends. Commands on the writer threads then
 * copy the records from the staging area:
 *
 *   changes   are copied before the tables are published, which is safe because readers ignore unknown tables.
 *             If this server already has a change record, the new tables are added to it, and a final pass
 *             removes the tables that are not in the catalog. For existing tables, see history.c.
 *             A table whose history is not restored stays in the record with id 0, which UNDO reports.
 *   activity  consists of the kinds with the rule KL__WITH_USERS, such as calls and streams. It is passed to its
 *             modules afterwards, in one commit for each user. */
#include "admin/backup/restore/scope.h"
#include "base/fault.h"
#include "kv/key.h"
#include "storage/history/internal.h"
#include "storage/scan/user_records.h"
#include "storage/writer/erased.h"
#include "storage/writer/module.h"
#include "storage/writer/pool.h"
#include "storage/writer/walk.h"

#define CHANGES_AT_ONCE 500

static struct kl__restore_table *table_of(const struct kl__restore_run *run, uint32_t old_id) {
    return kl_map_get(&run->histories, kl_slice(&old_id, sizeof(old_id)));
}

static bool has_activity(const struct kl__restore_run *run) {
    const struct kl_backup_info *info = kl_backup_info(run->backup);
    return run->with_activity && info->only_namespace == NULL;
}

void kl__restore_staged_key(
    struct kl_key *k, const struct kl__restore_run *run, const struct kl_scope *scope, uint32_t id) {
    uint8_t kind = (uint8_t)id;
    kl_key_pk(k, scope, run->staging_id, kl_slice(&kind, 1));
}

static struct kl_iter *open_prefix(struct kl_engine *e, const struct kl_key *prefix) {
    return kl_iter_new(e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl_key_view(prefix)});
}

/* ---- loading ---- */

bool kl__restore_needs_records(const struct kl__restore_run *run) {
    bool wanted = has_activity(run);
    for (size_t i = 0; i < run->n_tables; i++) {
        wanted |= run->tables[i].with_history;
    }
    const struct kl_backup_info *info = kl_backup_info(run->backup);
    return wanted && (run->records_file != 0 || info->n_parts > 0 || run->replay != NULL);
}

/* Buffers an operation after replacing the first `skip` bytes of its keys with `prefix`. */
static enum kl_rc load_under(struct kl__restore_out *out, uint16_t shard, const struct kl_key *prefix, size_t skip,
    struct kl_op op, struct kl_err *err) {
    struct kl_key from = *prefix, to = *prefix;
    size_t available = sizeof(from.data) - prefix->len;
    if (op.key.len > available || (op.kind == KL_OP_RANGE && (op.value.len > available || op.value.len <= skip))) {
        return kl__backup_fail_records(err);
    }
    kl_key_append(&from, kl_slice_from(op.key, skip));
    op.key = kl_key_view(&from);
    if (op.kind == KL_OP_RANGE) {
        kl_key_append(&to, kl_slice_from(op.value, skip));
        op.value = kl_key_view(&to);
        if (kl_slice_cmp(op.key, op.value) > 0) {
            return kl__backup_fail_records(err);
        }
    }
    return kl__restore_out_add(out, shard, &op, err);
}

/* Records the start of a table's history or the time of its last rewrite, depending on the operation's key. */
static enum kl_rc record_time(struct kl__restore_table *t, const struct kl_op *op, struct kl_err *err) {
    int64_t *time_us = op->key.len == sizeof(int64_t) ? &t->history_start_us : &t->rewritten_us;
    *time_us = 0;
    return op->kind == KL_OP_PUT ? kl__history_start_decode(op->value, time_us, err) : KL_OK;
}

enum kl_rc kl__restore_record(
    struct kl__restore_run *run, struct kl__restore_out *out, const struct kl__user_record *x, struct kl_err *err) {
    const struct kl_scope scope = x->user.len > 0 ? kl__user_scope(run->engine, x->user) : KL__SHARED_SCOPE;
    struct kl_key prefix;
    bool is_time = false;
    struct kl__restore_table *t =
        x->id == KL_HISTORY_ID ? table_of(run, kl__past_key_table(x->op.key, &is_time)) : NULL;
    if (t != NULL && is_time) {
        return record_time(t, &x->op, err);
    }
    int64_t erased_us = kl__restore_erased_us(run, x->user);
    if (!kl__restore_loads_user(run, x->user) || (erased_us > 0 && x->time_us <= erased_us)) {
        return KL_OK;
    }
    if (t != NULL) {
        kl__entries_key(&prefix, &scope, t->table->id);
        return load_under(out, scope.shard, &prefix, sizeof(uint32_t), x->op, err);
    }
    bool is_activity = kl__backup_rule_of(run->engine, x->id) == KL__WITH_USERS;
    if ((x->id == KL_CHANGES_ID && run->histories.count > 0) || (is_activity && has_activity(run))) {
        kl__restore_staged_key(&prefix, run, &scope, x->id);
        return load_under(out, scope.shard, &prefix, 0, x->op, err);
    }
    return KL_OK;
}

struct loading {
    struct kl__restore_run *run;
    struct kl__restore_out *out;
};

static enum kl_rc load_record(void *ctx, struct kl_slice user, const struct kl__backup_entry *x, struct kl_err *err) {
    const struct loading *l = ctx;
    const struct kl__user_record record = {user, x->id, 0, {KL_OP_PUT, KL_CF_DEAD, x->key, x->value}};
    if (*l->run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    KL_TRY(kl__restore_record(l->run, l->out, &record, err));
    return kl__restore_out_is_full(l->out) ? kl__restore_out_commit(l->out, err) : KL_OK;
}

void kl__restore_find_histories(struct kl__restore_run *run) {
    for (struct kl__restore_table *t = run->tables; t < run->tables + run->n_tables; t++) {
        if (run->staging_id != 0 && t->with_history && t->old_id != 0 && kl_table_is_stored(t->table)) {
            kl_map_put(&run->histories, kl_slice(&t->old_id, sizeof(t->old_id)), t);
        }
    }
}

enum kl_rc kl__restore_records(struct kl__restore_run *run, uint32_t file, struct kl_err *err) {
    if (file == 0 || run->staging_id == 0) {
        return KL_OK;
    }
    kl__job_set_message(run->job, "Loading history, calls and streams");
    KL_TRY(kl__restore_prepare_records(run, file, err));
    struct loading l = {run, kl__restore_out_new(run->engine)};
    enum kl_rc rc = kl__backup_each_user_record(run->source.backup, file, load_record, &l, err);
    if (rc == KL_OK) {
        rc = kl__restore_out_commit(l.out, err);
    }
    kl__restore_out_free(l.out);
    return rc;
}

/* ---- changes ---- */

struct merge {
    struct kl__awaited awaited;
    const struct kl__restore_run *run;
    const struct kl_cat *cat;
    bool is_final;
    const struct kl_scope *scope;
    /* The scopes of one shard that the next commands merge, as names with their lengths. */
    uint16_t shard;
    struct kl_buf queued;
    size_t n_queued;
    struct kl_reader rest; /* the part of `queued` that is not completely merged */
    int64_t next_id;       /* id of the change record at which the first scope of `rest` resumes, or 0 */
};

/* Copies the marker which records that a change was undone from the staging area, or deletes the existing marker if the
 * backup has none. */
static enum kl_rc copy_mark(
    const struct merge *m, struct kl__writer *w, struct kl_batch *b, int64_t id, struct kl_err *err) {
    struct kl_key staged, key;
    kl__restore_staged_key(&staged, m->run, m->scope, KL_CHANGES_ID);
    size_t scope_bytes = staged.len - 1;
    kl__mark_key(&key, m->scope, id);
    kl_key_append(&staged, kl_slice_from(kl_key_view(&key), scope_bytes));
    enum kl_rc rc = kl_batch_get(b, KL_CF_DEAD, kl_key_view(&staged), &w->value, err);
    if (rc == KL_OK) {
        kl_batch_put(b, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(&w->value));
    } else if (rc == KL_E_NOT_FOUND && (rc = kl_batch_get(b, KL_CF_DEAD, kl_key_view(&key), &w->value, err)) == KL_OK) {
        kl_batch_del(b, KL_CF_DEAD, kl_key_view(&key));
    }
    return kl_ignore_missing(rc);
}

static bool is_erased(const struct kl__restore_run *run, struct kl_slice user, int64_t at_us) {
    return user.len > 0 && kl__restore_erased_us(run, user) >= at_us;
}

/* Returns the id on this server of a table of the backup, or 0 if the run does not restore that table. */
static uint32_t restored_id(const struct kl__restore_run *run, uint32_t old_id) {
    for (const struct kl__restore_table *t = run->tables; old_id != 0 && t < run->tables + run->n_tables; t++) {
        if (t->old_id == old_id) {
            return t->in_place ? t->target_id : t->table->id;
        }
    }
    return 0;
}

/* Adds a change record that this server does not have, without the names of erased users. Advances the sequence numbers
 * and the change clock, so that all later changes sort after it. */
static enum kl_rc add_change(
    const struct merge *m, struct kl__writer *w, struct kl__shard *s, struct kl__change_record *c, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    struct kl_key key;
    if (c->last_seq > KL_SEQ_MAX) {
        return kl__backup_fail_records(err);
    }
    if (is_erased(m->run, c->user, c->at_us) || is_erased(m->run, c->actor, c->at_us)) {
        c->user = is_erased(m->run, c->user, c->at_us) ? KL_SLICE_NONE : c->user;
        c->actor = is_erased(m->run, c->actor, c->at_us) ? KL_SLICE_NONE : c->actor;
        c->token_id = c->token_name = c->reason = KL_SLICE_NONE;
    }
    s->last_seq = KL_MAX(s->last_seq, c->last_seq);
    kl_snowflake_observe(e->options.ids, c->last_seq);
    int64_t last_us = e->last_change_us;
    while (last_us < c->at_us && !atomic_compare_exchange_weak(&e->last_change_us, &last_us, c->at_us)) {
    }
    if (m->scope->kind == KL_SCOPE_SHARED) {
        /* Mark the per-user index of changes as incomplete, because it lacks this record. The next history sweep
         * completes the index. */
        kl__indexed_key(&key);
        kl_batch_del(s->batch, KL_CF_DEAD, kl_key_view(&key));
    }
    kl__change_record_put(s->batch, m->scope, c, &w->value);
    return copy_mark(m, w, s->batch, c->id, err);
}

static uint64_t count_rows(const struct kl__change_record *c) {
    uint64_t n = 0;
    for (size_t i = 0; i < c->n_tables; i++) {
        n += c->tables[i].inserted + c->tables[i].updated + c->tables[i].deleted;
    }
    return n;
}

/* Appends a table with id 0 for the rows of the change `whole` that the tables of `c` do not account for, so that UNDO
 * reports them as skipped. c->tables must have space for it. */
static void add_omitted_rows(struct kl__change_record *c, const struct kl__change_record *whole) {
    uint64_t n_listed = count_rows(c), n_all = count_rows(whole);
    if (n_listed < n_all) {
        c->tables[c->n_tables++] = (struct kl__change_table){.updated = n_all - n_listed};
    }
}

/* Updates the table list of an existing change record: keeps the tables that are in the catalog, and in the first pass
 * adds the restored ones. Deletes the record if no table remains. */
static enum kl_rc update_change(const struct merge *m, struct kl__writer *w, struct kl_batch *b,
    const struct kl__change_record *restored, struct kl_err *err) {
    struct kl__change_record c;
    struct kl_key key;
    KL_TRY(kl__record_decode(kl_buf_view(&w->old), restored->id, &w->scratch, &c, err));
    struct kl__change_table *tables =
        KL_ARENA_ARRAY(&w->scratch, struct kl__change_table, c.n_tables + restored->n_tables + 1);
    size_t n = 0;
    KL_TRY_ALLOC(tables != NULL, err);
    for (size_t i = 0; i < c.n_tables; i++) {
        if (kl_cat_table_by_id(m->cat, c.tables[i].id) != NULL) {
            tables[n++] = c.tables[i];
        }
    }
    for (size_t i = 0; !m->is_final && i < restored->n_tables; i++) {
        if (restored->tables[i].id != 0) {
            tables[n++] = restored->tables[i];
        }
    }
    for (size_t i = 0; !m->is_final && i < KL_MIN(c.n_others, restored->n_others); i++) {
        if (restored->others[i].id != 0 && kl_cat_table_by_id(m->cat, c.others[i].id) == NULL) {
            c.others[i].id = restored->others[i].id;
        }
    }
    bool differs = !m->is_final || n != c.n_tables;
    c.tables = tables;
    c.n_tables = n;
    if (n == 0) {
        kl__record_key(&key, m->scope, c.id);
        kl_batch_del(b, KL_CF_DEAD, kl_key_view(&key));
        kl__mark_key(&key, m->scope, c.id);
        kl_batch_del(b, KL_CF_DEAD, kl_key_view(&key));
        return KL_OK;
    }
    if (differs) {
        add_omitted_rows(&c, restored);
        kl__change_record_put(b, m->scope, &c, &w->value);
    }
    return m->is_final && m->run->published ? copy_mark(m, w, b, c.id, err) : KL_OK;
}

static enum kl_rc put_change(
    const struct merge *m, struct kl__writer *w, struct kl__shard *s, struct kl__change_record *c, struct kl_err *err) {
    for (size_t i = 0; i < c->n_others; i++) {
        c->others[i].id = restored_id(m->run, c->others[i].id);
    }

    struct kl_key key;
    kl__record_key(&key, m->scope, c->id);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, kl_key_view(&key), &w->old, err);
    if (rc == KL_E_NOT_FOUND) {
        return m->is_final ? KL_OK : add_change(m, w, s, c, err);
    }
    KL_TRY(rc);
    return update_change(m, w, s->batch, c, err);
}

enum kl_rc kl__restore_put_change(const struct kl__restore_run *run, struct kl__writer *w, const struct kl_scope *scope,
    struct kl__change_record *c, struct kl_err *err) {
    const struct merge m = {.run = run, .cat = w->cat, .scope = scope};
    return put_change(&m, w, kl__writer_shard(w, scope->shard), c, err);
}

/* Merges one change record from the staging area into the history, if it concerns a restored table. */
static enum kl_rc merge_change(
    const struct merge *m, struct kl__writer *w, struct kl__shard *s, struct kl_iter *it, struct kl_err *err) {
    struct kl__change_record c;
    size_t n = 0;
    KL_TRY(kl__record_decode(kl_iter_value(it), kl_key_row_seq(kl_iter_key(it)), &w->scratch, &c, err));
    for (size_t i = 0; i < c.n_tables; i++) {
        const struct kl__restore_table *t = table_of(m->run, c.tables[i].id);
        c.tables[i].id = t != NULL && !t->in_place ? t->table->id : 0;
        n += c.tables[i].id != 0;
    }
    if (n == 0) {
        return KL_OK;
    }
    return put_change(m, w, s, &c, err);
}

/* Merges change records of m->scope until *budget is used up. Sets m->next_id to 0 if none remains. */
static enum kl_rc merge_records(
    struct merge *m, struct kl__writer *w, struct kl__shard *s, size_t *budget, struct kl_err *err) {
    struct kl_key prefix, from;
    kl__restore_staged_key(&prefix, m->run, m->scope, KL_CHANGES_ID);
    from = prefix;
    kl_key_append_be64(&from, (uint64_t)KL_MAX(m->next_id, (int64_t)1));
    m->next_id = 0;
    if (m->scope->kind == KL_SCOPE_USER && kl__is_erased(w->engine, m->scope->user)) {
        return KL_OK;
    }
    kl_auto_iter *it = open_prefix(w->engine, &prefix);
    for (kl_iter_seek(it, kl_key_view(&from)); kl_iter_valid(it); kl_iter_next(it)) {
        if (kl_iter_key(it).len != from.len) { /* skip undo markers, which have longer keys */
            continue;
        }
        if (*budget == 0) {
            m->next_id = kl_key_row_seq(kl_iter_key(it));
            break;
        }
        --*budget;
        KL_TRY(merge_change(m, w, s, it, err));
    }
    return kl_iter_status(it, err);
}

/* Merges the next change records of the queued scopes from the staging area into the history. */
static enum kl_rc apply_merge(struct kl__cmd *cmd, struct kl__writer *w, struct kl__shard *s) {
    struct merge *m = KL_CONTAINER_OF(cmd, struct merge, awaited.cmd);
    for (size_t budget = CHANGES_AT_ONCE; budget > 0 && m->rest.ptr != m->rest.end;) {
        struct kl_reader next = m->rest;
        const struct kl_slice user = kl_read_lstr(&next);
        const struct kl_scope scope = {m->shard, user.len > 0 ? KL_SCOPE_USER : KL_SCOPE_SHARED, user};
        m->scope = &scope;
        const enum kl_rc rc = merge_records(m, w, s, &budget, &cmd->err);
        m->scope = NULL;
        KL_TRY(rc);
        if (m->next_id == 0) {
            m->rest = next;
        }
    }
    return KL_OK;
}

/* Merges all staged change records of the queued scopes, and empties the queue. */
static enum kl_rc merge_queued(struct merge *m, struct kl_err *err) {
    KL_TRY_ALLOC(!m->queued.failed, err);
    for (kl_reader_init(&m->rest, kl_buf_view(&m->queued)); m->rest.ptr != m->rest.end;) {
        if (!m->is_final && *m->run->stop) {
            return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
        }
        kl__awaited_init(&m->awaited, m->run->engine, m->shard, apply_merge);
        kl__cmd_post_always(&m->awaited.cmd);
        KL_TRY(kl__awaited_end(&m->awaited, KL_OK, err));
    }
    kl_buf_clear(&m->queued);
    m->n_queued = 0;
    return KL_OK;
}

/* Queues a scope that this group restores, so that many scopes share a commit. */
static enum kl_rc queue_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct merge *m = ctx;
    if (!kl__restore_loads_shard(m->run, scope->shard)) {
        return KL_OK;
    }
    if (scope->shard != m->shard || m->n_queued == CHANGES_AT_ONCE) {
        KL_TRY(merge_queued(m, err));
    }
    m->shard = scope->shard;
    m->n_queued++;
    kl_buf_lstr(&m->queued, scope->user);
    return KL_OK;
}

enum kl_rc kl__restore_changes(struct kl__restore_run *run, bool is_final, struct kl_err *err) {
    if (run->histories.count == 0) {
        return KL_OK;
    }
    struct kl_cat *cat = kl_catalog_acquire(run->engine->options.catalog);
    struct merge m = {.run = run, .cat = cat, .is_final = is_final};
    enum kl_rc rc = kl__restore_each_scope(run, run->staging_id, queue_scope, &m, err);
    if (rc == KL_OK) {
        rc = merge_queued(&m, err);
    }
    kl_buf_deinit(&m.queued);
    kl_cat_release(cat);
    if (is_final) {
        kl__timer_run_now(run->engine, kl__history_complete_index);
    }
    return rc;
}

/* ---- activity ---- */

struct activity {
    struct kl__awaited awaited;
    const struct kl__restore_run *run;
    struct kl_scope scope;
    size_t position; /* the position of the user in the backup */
};

/* Passes the user's records of one kind from the staging area to their module. */
static enum kl_rc copy_staged(const struct activity *a, const struct kl__record_kind *kind,
    const struct kl__restored_user *to, struct kl_err *err) {
    struct kl_key prefix;
    enum kl_rc rc = KL_OK;
    kl__restore_staged_key(&prefix, a->run, &a->scope, kind->id);
    struct kl_iter *it = open_prefix(a->run->engine, &prefix);
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_op record = {.key = kl_slice_from(kl_iter_key(it), prefix.len), .value = kl_iter_value(it)};
        rc = kind->restore(to, &record, err);
    }
    return kl_iter_end(it, rc, err);
}

/* Restores one user's activity, and records the progress in the same commit. */
static enum kl_rc apply_activity(struct kl__cmd *cmd, struct kl__writer *w, struct kl__shard *s) {
    struct activity *a = KL_CONTAINER_OF(cmd, struct activity, awaited.cmd);
    struct kl_slice user = a->scope.user;
    if (kl__is_erased(w->engine, user)) {
        return KL_OK;
    }
    KL_TRY(kl_fault_check("restore.activity", &cmd->err));
    kl__restore_mark_activity(a->run, s->batch, a->position + 1);

    const struct kl__restored_user to = {w, s, user, a->run->token};
    KL__EACH_MODULE (m, w->engine, begin_restore) {
        KL_TRY(m->begin_restore(&to, &cmd->err));
    }
    for (struct kl__kind_iter it = {0}; kl__kind_next(w->engine, &it);) {
        if (it.kind->backup == KL__WITH_USERS) {
            KL_TRY(copy_staged(a, it.kind, &to, &cmd->err));
        }
    }
    return KL_OK;
}

struct activity_search {
    struct kl__walk walk;
    struct kl_map *users;
};

static enum kl_rc add_active_user(struct kl__walk *walk, struct kl_err *err) {
    struct kl_map *users = KL_CONTAINER_OF(walk, struct activity_search, walk)->users;
    kl_map_put(users, walk->scope.user, users);
    return KL_OK;
}

enum kl_rc kl__restore_find_activity(const struct kl__restore_run *run, struct kl_map *users, struct kl_err *err) {
    const struct kl_deadline until = {.cancelled = run->stop};
    for (struct kl__kind_iter it = {0}; has_activity(run) && kl__kind_next(run->engine, &it);) {
        if (it.kind->backup != KL__WITH_USERS) {
            continue;
        }
        const uint8_t staged_kind = (uint8_t)it.kind->id;
        const struct kl__walk_phase phases[] = {{KL_CF_DEAD, it.kind->id, .visit_partition = add_active_user},
            {KL_CF_DEAD, run->staging_id, kl_slice(&staged_kind, 1), .visit_partition = add_active_user}};
        struct activity_search search = {
            {.engine = run->engine, .phases = phases, .n_phases = run->staging_id != 0 ? 2 : 1, .until = &until},
            users};
        KL_TRY(kl__walk_run(&search.walk, err));
    }
    return KL_OK;
}

enum kl_rc kl__restore_activity(
    struct kl__restore_run *run, struct kl_slice user, size_t position, struct kl_err *err) {
    if (!has_activity(run) || position < run->activity_done || kl__restore_skips_account(run, user)) {
        return KL_OK;
    }
    if (*run->stop) {
        return kl_fail(err, KL_E_CANCELLED, "the restore was stopped");
    }
    struct activity a = {.run = run, .scope = kl__user_scope(run->engine, user), .position = position};
    kl__awaited_init(&a.awaited, run->engine, a.scope.shard, apply_activity);
    kl__cmd_post_always(&a.awaited.cmd);
    enum kl_rc rc = kl__awaited_end(&a.awaited, KL_OK, err);
    if (rc != KL_OK) {
        kl_err_prefix(err, "restored the rows, but not the streams and calls of user \"%.*s\"", KL_FMT(user));
    }
    return rc;
}

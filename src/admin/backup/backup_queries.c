/* Backup and restore of standing queries. A backup contains only their definitions. A restore recreates the queries of
 * the topics that it creates, and their results are then published again in full. A topic that already exists keeps its
 * current queries. */
#include "storage/writer/erased.h"
#include "admin/backup/backup_queries.h"
#include "admin/backup/encrypt.h"
#include "modules/standing/standing.h"

#include <stdlib.h>

struct writing {
    const struct kl__backup_run *run;
    const struct kl_cat *cat;
    struct kl_slice ns;
    struct kl_backup_out *out;
    struct kl_buf record;
    const struct kl_topic *topic; /* topic of the previous query, cached to avoid a lookup */
};

/* Writes one standing query to the backup, if its topic exists and is in an included namespace. */
static enum kl_rc write_query(void *ctx, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    struct writing *w = ctx;
    struct kl__standing_definition d;
    KL_TRY(kl__standing_definition_decode(key, record, &d, err));
    w->topic = w->topic != NULL && w->topic->id == d.topic ? w->topic : kl_cat_topic_by_id(w->cat, d.topic);
    if (w->topic == NULL || !kl__backup_has_namespace(w->ns, w->topic->ns) || !kl__backup_has_user(w->run, d.user)) {
        return KL_OK;
    }
    kl_buf_clear(&w->record);
    kl_buf_u8(&w->record, KL__BACKUP_QUERY);
    kl_buf_lstr(&w->record, kl_slice_str(w->topic->ns));
    kl_buf_lstr(&w->record, kl_slice_str(w->topic->name));
    kl_buf_lstr(&w->record, key);
    kl_buf_slice(&w->record, record);
    return kl__backup_put(w->run, w->out, d.user, kl_buf_view(&w->record), err);
}

enum kl_rc kl__backup_queries(const struct kl__backup_run *run, const struct kl_cat *cat, struct kl_slice ns,
    struct kl_backup_out *out, struct kl_err *err) {
    struct writing w = {.run = run, .cat = cat, .ns = ns, .out = out};
    enum kl_rc rc = kl__standing_each_record(run->engine, run->snap, write_query, &w, err);
    kl_buf_deinit(&w.record);
    return rc;
}

static enum kl_rc read_query(
    struct kl_slice record, struct kl_slice *ret_topic, struct kl__standing_definition *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    *ret_topic = kl_read_lstr(&r);
    struct kl_slice key = kl_read_lstr(&r);
    return kl__standing_definition_decode(key, kl_slice(r.ptr, r.failed ? 0 : (size_t)(r.end - r.ptr)), ret, err);
}

enum kl_rc kl__verify_query(struct kl_slice record, struct kl_err *err) {
    struct kl__standing_definition d;
    struct kl_slice topic;
    return read_query(record, &topic, &d, err);
}

/* ---- changes in the log ---- */

enum kl_rc kl__logged_queries_add(struct kl__logged_queries *log, const struct kl_engine *engine,
    const struct kl_entry *e, const struct kl_op *op, struct kl_err *err) {
    if (!kl__standing_changes_definition(e->id, op)) {
        return KL_OK;
    }
    const struct kl_scope scope = kl__standing_scope(engine, e->scope.user);
    struct kl_key key;
    kl_key_pk(&key, &scope, KL_QUERIES_ID, op->key);

    struct kl_buf *record = kl_map_get(&log->records, kl_key_view(&key));
    if (record == NULL) {
        record = kl_xcalloc(1, sizeof(*record));
        kl_map_put(&log->records, kl_key_view(&key), record);
    }
    kl_buf_deinit(record);
    if (op->kind == KL_OP_PUT) {
        kl_buf_slice(record, op->value);
    }
    return record->failed ? kl_fail(err, KL_E_NOMEM, "out of memory") : KL_OK;
}

struct merge {
    const struct kl__logged_queries *log;
    const struct kl_engine *engine;
    const struct kl_map *topics;
    kl__visit_definition *visit;
    void *ctx;
};

/* Visits a query of the backup, unless the log has changed it or has dropped its topic. */
static enum kl_rc visit_unchanged(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    const struct merge *m = ctx;
    struct kl__standing_definition query;
    struct kl__standing_key key;
    struct kl_slice topic;
    if (d->kind != KL__BACKUP_QUERY) {
        return KL_OK;
    }
    KL_TRY(read_query(d->record, &topic, &query, err));

    kl__standing_definition_key(m->engine, &query, &key);
    bool is_changed = kl_map_get(&m->log->records, kl__standing_key_view(&key)) != NULL;
    bool has_topic = kl_map_get(m->topics, kl_slice(&query.topic, sizeof(query.topic))) != NULL;
    return has_topic && !is_changed ? m->visit(m->ctx, d, err) : KL_OK;
}

/* Visits a query of the log in the form that write_query produces, unless its topic was dropped. */
static enum kl_rc visit_logged(const struct merge *m, struct kl_slice key, struct kl_slice record, struct kl_err *err) {
    struct kl__standing_definition query;
    KL_TRY(kl__standing_definition_decode(key, record, &query, err));
    const struct kl_topic *t = kl_map_get(m->topics, kl_slice(&query.topic, sizeof(query.topic)));
    if (t == NULL) {
        return KL_OK;
    }

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf out = {0};
    kl_buf_lstr(&out, kl_slice_str(t->name));
    kl_buf_lstr(&out, key);
    kl_buf_slice(&out, record);
    const struct kl__backup_definition d = {
        .kind = KL__BACKUP_QUERY, .name = kl_slice_str(t->ns), .record = kl_buf_view(&out)};
    return out.failed ? kl_fail(err, KL_E_NOMEM, "out of memory") : m->visit(m->ctx, &d, err);
}

enum kl_rc kl__logged_queries_merge(const struct kl__logged_queries *log, const struct kl__restore_run *run,
    const struct kl_map *topics, kl__visit_definition *visit, void *ctx, struct kl_err *err) {
    struct merge m = {log, run->engine, topics, visit, ctx};
    KL_TRY(kl__backup_definitions(run->source.backup, visit_unchanged, &m, err));

    const struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&log->records, &at)) != NULL;) {
        const struct kl_slice record = kl_buf_view(e->value);
        if (record.len > 0) {
            KL_TRY(visit_logged(&m, kl_slice(e->key, e->key_len), record, err));
        }
    }
    return KL_OK;
}

void kl__logged_queries_deinit(struct kl__logged_queries *log) {
    const struct kl_map_entry *e;
    for (size_t at = 0; (e = kl_map_next(&log->records, &at)) != NULL;) {
        kl_buf_deinit(e->value);
        free(e->value);
    }
    kl_map_deinit(&log->records);
}

/* ---- restoring ---- */

static bool is_restorable(const struct kl__restore_run *run, const struct kl__standing_definition *d) {
    bool is_erased = d->user.len > 0 && kl__restore_erased_us(run, d->user) >= d->created_us;
    return !is_erased && kl__restore_loads_user(run, d->user);
}

/* Adds a new query with this definition to its shard's batch, and its key to `keys`. Writer thread only. */
static enum kl_rc put_query(
    struct kl__restore_run *run, struct kl__standing_definition d, struct kl__restore_list *keys, struct kl_err *err) {
    struct kl__standing_key key;
    d.id = kl_snowflake_next(run->engine->options.ids);
    d.stamp = d.table_id = d.table_version = 0;
    d.has_failed = false;
    kl__standing_definition_put(
        run->engine, kl__shard(run->engine, kl__standing_scope(run->engine, d.user).shard)->batch, &d);
    kl__standing_definition_key(run->engine, &d, &key);
    return kl__restore_list_add(run, keys, kl__standing_key_view(&key), KL_S(""), err);
}

enum kl_rc kl__restore_query(
    struct kl__restore_run *run, const struct kl__restore_item *x, struct kl__restore_list *keys, struct kl_err *err) {
    struct kl__standing_definition d;
    struct kl_slice name;
    KL_TRY(read_query(x->record, &name, &d, err));
    const struct kl_topic *t = kl_cat_topic(kl_catalog_draft(run->engine->options.catalog), x->name, name);
    const struct kl_topic *before = kl_cat_topic(kl__writer_current()->cat, x->name, name);
    if (t == NULL || (before != NULL && before->id == t->id) || !is_restorable(run, &d)) {
        return KL_OK;
    }
    d.topic = t->id;
    return put_query(run, d, keys, err);
}

struct reading {
    struct kl_shard_call call;
    struct kl_engine *engine;
    const struct kl__restore_list *keys;
    struct kl__wait wait;
};

static void read_queries(struct kl_shard_call *call) {
    struct reading *r = KL_CONTAINER_OF(call, struct reading, call);
    for (size_t i = 0; i < r->keys->n; i++) {
        kl__standing_reread(r->engine, r->keys->items[i].name, NULL);
    }
    kl__wait_done(&r->wait);
}

void kl__restored_queries(struct kl_engine *e, const struct kl__restore_list *keys) {
    struct reading r = {.call = {.shard = KL_SHARD_META, .run = read_queries}, .engine = e, .keys = keys};
    kl__wait_init(&r.wait);
    kl_engine_call_always(e, &r.call);
    kl__wait_for(&r.wait);
    kl__wait_deinit(&r.wait);
}

/* ---- in a group other than 0 ---- */

struct own_query {
    struct kl__awaited awaited;
    struct kl__restore_run *run;
    const struct kl_map *topics;
    struct kl_slice ns, topic;
    struct kl__standing_definition definition;
    struct kl__restore_list keys;
};

/* Creates the query, unless its topic is not new or it exists. */
static enum kl_rc apply_own_query(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    struct own_query *q = KL_CONTAINER_OF(c, struct own_query, awaited.cmd);
    const struct kl_topic *t = kl_cat_topic(w->cat, q->ns, q->topic);
    struct kl__standing_key key;
    if (t == NULL || kl_map_get(q->topics, kl_slice(&t->id, sizeof(t->id))) == NULL ||
        kl__is_erased(w->engine, q->definition.user)) {
        return KL_OK;
    }
    q->definition.topic = t->id;
    kl__standing_definition_key(w->engine, &q->definition, &key);
    enum kl_rc rc = kl_batch_get(s->batch, KL_CF_DEAD, kl__standing_key_view(&key), &w->value, &c->err);
    return rc == KL_E_NOT_FOUND ? put_query(q->run, q->definition, &q->keys, &c->err) : rc;
}

enum kl_rc kl__restore_own_queries(struct kl__restore_run *run, const struct kl_map *topics, struct kl_err *err) {
    struct own_query q = {.run = run, .topics = topics};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < run->queries.n; i++) {
        q.ns = run->queries.items[i].name;
        rc = *run->stop ? kl_fail(err, KL_E_CANCELLED, "the restore was stopped")
                        : read_query(run->queries.items[i].record, &q.topic, &q.definition, err);
        if (rc == KL_OK && is_restorable(run, &q.definition)) {
            uint16_t shard = kl__standing_scope(run->engine, q.definition.user).shard;
            kl__awaited_init(&q.awaited, run->engine, shard, apply_own_query);
            kl__cmd_post_always(&q.awaited.cmd);
            rc = kl__awaited_end(&q.awaited, KL_OK, err);
        }
    }
    kl__restored_queries(run->engine, &q.keys);
    free(q.keys.items);
    return rc;
}

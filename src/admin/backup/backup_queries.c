/* Backup and restore of standing queries. A backup contains only their definitions. A restore recreates the queries of
 * the topics that it creates, and their results are then published again in full. A topic that already exists keeps its
 * current queries. */
#include "storage/shard/erased.h"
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

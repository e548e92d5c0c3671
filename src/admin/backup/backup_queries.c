/* Backup and restore of standing queries. A backup contains only their definitions. A restore recreates the queries of
 * the topics that it creates, and their results are then published again in full. A topic that already exists keeps its
 * current queries. */
#include "admin/backup/backup_queries.h"
#include "admin/backup/encrypt.h"
#include "base/format.h"
#include "modules/standing/standing.h"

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
    if (w->topic == NULL || !kl__backup_has_namespace(w->ns, w->topic->ns)) {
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

enum kl_rc kl__restore_query(
    struct kl__restore_run *run, const struct kl__restore_item *x, struct kl__restore_list *keys, struct kl_err *err) {
    struct kl__standing_definition d;
    struct kl__standing_key key;
    struct kl_slice name;
    KL_TRY(read_query(x->record, &name, &d, err));
    const struct kl_topic *t = kl_cat_topic(kl_catalog_draft(run->engine->options.catalog), x->name, name);
    const struct kl_topic *before = kl_cat_topic(kl__writer_current()->cat, x->name, name);
    bool is_erased = d.user.len > 0 && kl__restore_erased_us(run, d.user) >= d.created_us;
    if (t == NULL || (before != NULL && before->id == t->id) || is_erased) {
        return KL_OK;
    }
    KL_TRY(kl_format_require(KL_FORMAT_AGENTS, "A standing query", err));
    d.topic = t->id;
    d.id = kl_snowflake_next(run->engine->options.ids);
    d.stamp = d.table_id = d.table_version = 0;
    d.has_failed = false;
    kl__standing_definition_put(
        run->engine, kl__shard(run->engine, kl__standing_scope(run->engine, d.user).shard)->batch, &d);
    kl__standing_definition_key(run->engine, &d, &key);
    return kl__restore_list_add(run, keys, kl__standing_key_view(&key), KL_S(""), err);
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

/* Opens the catalog, provides snapshots to readers, and begins and ends changes.
 *
 * The first commit of a data directory contains the identity record and the namespaces `default` and `dba`, so a
 * directory either has all of them or is empty. Opening reads every record. A corrupt record prevents startup, because
 * a server that silently lost a table would return wrong results.
 *
 * Threads: any thread may acquire and release snapshots and read the version. Changes, including begin, publish and
 * abort, run on the metadata shard's writer. Open and close require exclusive access. */
#include "base/format.h"
#include "catalog/internal.h"
#include <stdlib.h>

/* ---- data directory identity ---- */

static void put_record(struct kl_batch *b, enum kl_meta_kind kind, struct kl_slice id, struct kl_buf *rec) {
    struct kl_catalog__key key;
    kl_catalog__key(&key, kind, id);
    KL_ASSERT(!rec->failed);
    kl_batch_put(b, KL_CF_META, kl_catalog__key_view(&key), kl_buf_view(rec));
    kl_buf_clear(rec);
}

/* Returns KL_E_CORRUPT unless the meta column family is empty. A store that has metadata but lacks the record that
 * identifies the data directory must not be initialized as a new one. */
static enum kl_rc check_empty(struct kl_batch *b, struct kl_err *err) {
    struct kl_iter *it = kl_batch_iter(b, &(struct kl_iter_options){.cf = KL_CF_META});
    kl_iter_seek_first(it);
    enum kl_rc rc = KL_OK;
    if (kl_iter_valid(it)) {
        rc = kl_fail(err, KL_E_CORRUPT, "the data directory has metadata but no identity record");
    }
    return kl_iter_end(it, rc, err);
}

enum kl_rc kl_catalog_init_store(struct kl_batch *b, unsigned user_shards, struct kl_err *err) {
    static const char *const first[] = {"default", "dba"};
    struct kl_catalog__identity id = {.format = KL_FORMAT_BASELINE, .created_us = kl_clock_wall_us()};
    struct kl_catalog__key key;
    struct kl_buf rec;
    kl_buf_init(&rec, KL_CATALOG_RECORD_MAX);
    kl_catalog__key(&key, KL_META_IDENTITY, KL_SLICE_NONE);
    enum kl_rc rc = kl_batch_get(b, KL_CF_META, kl_catalog__key_view(&key), &rec, err);
    kl_buf_deinit(&rec);
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }
    KL_TRY(check_empty(b, err));
    if (user_shards > KL_CATALOG_USER_SHARDS_MAX) {
        return kl_fail(
            err, KL_E_INVALID_INPUT, "the number of user shards must be at most %d", KL_CATALOG_USER_SHARDS_MAX);
    }
    kl_buf_init(&rec, KL_CATALOG_RECORD_MAX);
    id.user_shards = (uint16_t)(user_shards ? user_shards : KL_CATALOG_USER_SHARDS_DEFAULT);
    kl_catalog__identity_encode(&rec, &id);
    put_record(b, KL_META_IDENTITY, KL_SLICE_NONE, &rec);
    for (size_t i = 0; i < KL_LEN(first); i++) {
        struct kl_namespace ns = {.name = first[i], .created_us = id.created_us, .usage = KL_GRANTED_TO_PUBLIC};
        kl_catalog__ns_encode(&rec, &ns);
        put_record(b, KL_META_NAMESPACE, kl_slice_str(first[i]), &rec);
    }
    kl_buf_deinit(&rec);
    return KL_OK;
}

static enum kl_rc load_identity(struct kl_kv *s, struct kl_catalog__identity *ret, struct kl_err *err) {
    struct kl_catalog__key key;
    struct kl_pinned pinned;
    kl_catalog__key(&key, KL_META_IDENTITY, KL_SLICE_NONE);
    enum kl_rc rc = kl_kv_get(s, NULL, KL_CF_META, kl_catalog__key_view(&key), &pinned, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_CORRUPT, "the data directory has no identity record");
    }
    if (rc == KL_OK) {
        rc = kl_catalog__identity_decode(pinned.value, ret, err);
        kl_pinned_release(&pinned);
    }
    return rc;
}

/* ---- records ---- */

static enum kl_rc load_namespace(struct kl_cat *cat, struct kl_slice name, struct kl_slice rec, struct kl_err *err) {
    struct kl_catalog__ns *ns;
    const struct kl_namespace *old = kl_cat_namespace(cat, name);
    KL_TRY(kl_catalog__ns_decode(name, rec, &ns, err));
    ns->pub.n_tables = old ? old->n_tables : 0;
    kl_catalog__cat_put_ns(cat, ns);
    return KL_OK;
}

static enum kl_rc load_storage(struct kl_cat *cat, struct kl_slice id, struct kl_slice rec, struct kl_err *err) {
    struct kl_catalog__storage *s;
    KL_TRY(kl_catalog__storage_decode(id, rec, &s, err));
    kl_catalog__cat_put_storage(cat, s);
    return KL_OK;
}

/* Decodes a table's record and adds the table to the snapshot. Returns KL_E_CORRUPT if the record is invalid, its
 * namespace is missing or reserved, or its name is taken. */
static enum kl_rc load_table(struct kl_cat *cat, struct kl_slice id_be, struct kl_slice rec, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, id_be);
    uint32_t id = kl_read_be32(&r);
    if (r.failed || r.ptr != r.end || id == 0 || id >= KL_SYS_TABLE_BASE) {
        return kl_fail(err, KL_E_CORRUPT, "the key of a table record in the catalog is corrupt");
    }
    struct kl_table *t;
    KL_TRY(kl_catalog__table_decode(id, rec, &t, err));
    if (t->type == KL_TABLE_SYSTEM || !kl_cat_namespace(cat, kl_slice_str(t->ns)) ||
        kl_namespace_is_system(kl_slice_str(t->ns)) || kl_cat_table(cat, kl_slice_str(t->ns), kl_slice_str(t->name))) {
        enum kl_rc rc = kl_fail(err, KL_E_CORRUPT,
            "the catalog record of table %u (%s.%s) is inconsistent with other records", id, t->ns, t->name);
        kl_table_unref(t);
        return rc;
    }
    kl_catalog__cat_put_table(cat, t);
    return KL_OK;
}

static enum kl_rc load_topic(struct kl_cat *cat, struct kl_slice id_be, struct kl_slice rec, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, id_be);
    uint32_t id = kl_read_be32(&r);
    if (r.failed || r.ptr != r.end || id == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the key of a topic record in the catalog is corrupt");
    }
    struct kl_topic *t;
    KL_TRY(kl_catalog__topic_decode(id, rec, &t, err));
    kl_catalog__cat_put_topic(cat, t);
    return KL_OK;
}

/* The store to load records from. If `snap` is NULL, the latest state is read. */
struct record_source {
    struct kl_kv *store;
    struct kl_snapshot *snap;
};

/* Record loaders in dependency order: a namespace must be loaded before its tables. */
static const struct loader {
    enum kl_meta_kind kind;
    enum kl_rc (*load)(struct kl_cat *cat, struct kl_slice id, struct kl_slice rec, struct kl_err *err);
} loaders[] = {{KL_META_NAMESPACE, load_namespace}, {KL_META_STORAGE, load_storage}, {KL_META_TABLE, load_table},
    {KL_META_TOPIC, load_topic}};

static enum kl_rc load_kind(
    const struct record_source *m, const struct loader *loader, struct kl_cat *cat, struct kl_err *err) {
    char prefix = (char)loader->kind;
    struct kl_iter *it = kl_iter_new(
        m->store, &(struct kl_iter_options){.cf = KL_CF_META, .prefix = kl_slice(&prefix, 1), .snap = m->snap});
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        rc = loader->load(cat, kl_slice_from(kl_iter_key(it), 1), kl_iter_value(it), err);
    }
    return kl_iter_end(it, rc, err);
}

static enum kl_rc load_all(const struct record_source *m, int64_t created_us, struct kl_cat **ret, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog__cat_new();
    kl_catalog__add_system(cat, created_us);
    kl_catalog__add_local_storage(cat, created_us);
    for (size_t i = 0; i < KL_LEN(loaders); i++) {
        enum kl_rc rc = load_kind(m, &loaders[i], cat, err);
        if (rc != KL_OK) {
            kl_cat_release(cat);
            return rc;
        }
    }
    *ret = cat;
    return KL_OK;
}

enum kl_rc kl_catalog_at(struct kl_catalog *c, struct kl_snapshot *snap, struct kl_cat **ret, struct kl_err *err) {
    const struct record_source m = {c->store, snap};
    return load_all(&m, 0, ret, err);
}

enum kl_rc kl_catalog_open(struct kl_kv *s, struct kl_catalog **ret, struct kl_err *err) {
    struct kl_catalog__identity identity;
    const struct record_source now = {.store = s};
    struct kl_cat *cat;
    KL_TRY(load_identity(s, &identity, err));
    KL_TRY(load_all(&now, identity.created_us, &cat, err));
    uint32_t next_id;
    enum kl_rc rc = kl_catalog__first_free_id(s, cat, &next_id, err);
    if (rc != KL_OK) {
        kl_cat_release(cat);
        return rc;
    }
    struct kl_catalog *c = kl_xcalloc(1, sizeof(*c));
    c->store = s;
    c->user_shards = identity.user_shards;
    c->current = cat;
    c->next_id = next_id;
    atomic_init(&c->version, cat->version);
    pthread_mutex_init(&c->lock, NULL);
    pthread_cond_init(&c->published, NULL);
    *ret = c;
    return KL_OK;
}

void kl_catalog_close(struct kl_catalog *c) {
    if (!c) {
        return;
    }
    kl_cat_release(c->draft);
    kl_cat_release(c->current);
    kl_cat_release(c->base);
    pthread_mutex_destroy(&c->lock);
    pthread_cond_destroy(&c->published);
    free(c);
}

unsigned kl_catalog_user_shards(struct kl_catalog *c) { return c->user_shards; }

uint64_t kl_catalog_version(struct kl_catalog *c) { return atomic_load_explicit(&c->version, memory_order_acquire); }

static struct kl_cat *acquire(struct kl_catalog *c, bool waits) {
    pthread_mutex_lock(&c->lock);
    while (c->announced && waits) {
        pthread_cond_wait(&c->published, &c->lock);
    }
    struct kl_cat *cat = c->announced ? NULL : c->current;
    if (cat) { /* Take the reference under the lock, so that a concurrent publish cannot free the snapshot first. */
        atomic_fetch_add_explicit(&cat->refs, 1, memory_order_relaxed);
    }
    pthread_mutex_unlock(&c->lock);
    return cat;
}

struct kl_cat *kl_catalog_acquire(struct kl_catalog *c) {
    return acquire(c, true);
}
struct kl_cat *kl_catalog_try_acquire(struct kl_catalog *c) {
    return acquire(c, false);
}

struct kl_table *kl_catalog_table(struct kl_catalog *c, uint32_t id) {
    struct kl_cat *cat = kl_catalog_acquire(c);
    struct kl_table *t = kl_cat_table_by_id(cat, id);
    if (t != NULL) {
        kl_table_ref(t);
    }
    kl_cat_release(cat);
    return t;
}

enum kl_rc kl_catalog_begin(struct kl_catalog *c, struct kl_batch *batch, struct kl_err *err) {
    KL_ASSERT(!c->changing && !c->draft);
    if (kl_kv_failed(c->store)) {
        return kl_fail(err, KL_E_IO, "the database is read-only after a failed write, until the server is restarted");
    }
    c->changing = true;
    c->batch = batch;
    return KL_OK;
}

static struct kl_cat *end_change(struct kl_catalog *c) {
    KL_ASSERT(c->changing);
    struct kl_cat *draft = c->draft;
    c->changing = false;
    c->batch = NULL;
    c->draft = NULL;
    return draft;
}

void kl_catalog_announce(struct kl_catalog *c) {
    pthread_mutex_lock(&c->lock);
    c->announced = true;
    pthread_mutex_unlock(&c->lock);
    /* Expose the new version before the change is published. A reader that takes a store snapshot and then checks the
     * version detects the change and calls kl_catalog_acquire, which blocks until the change is published or
     * aborted. */
    atomic_store_explicit(&c->version, kl_catalog__draft(c)->version, memory_order_seq_cst);
}

/* Makes `next` the current snapshot, or keeps the current one if `next` is NULL, and wakes the waiting readers. */
static void set_current(struct kl_catalog *c, struct kl_cat *next) {
    pthread_mutex_lock(&c->lock);
    struct kl_cat *old = next ? c->current : NULL;
    c->current = next ? next : c->current;
    if (c->announced) {
        c->announced = false;
        pthread_cond_broadcast(&c->published);
    }
    uint64_t version = c->current->version;
    pthread_mutex_unlock(&c->lock);
    /* Store the version after the pointer, so that a reader that sees the new version also finds the new snapshot. */
    atomic_store_explicit(&c->version, version, memory_order_release);
    kl_cat_release(old);
}

void kl_catalog_publish(struct kl_catalog *c) { set_current(c, end_change(c)); }

void kl_catalog_abort(struct kl_catalog *c) {
    kl_cat_release(end_change(c));
    set_current(c, NULL);
}

const struct kl_cat *kl_catalog__base(struct kl_catalog *c) {
    KL_ASSERT(c->changing);
    return c->draft ? c->draft : c->current;
}

struct kl_cat *kl_catalog_draft(struct kl_catalog *c) {
    return (struct kl_cat *)kl_catalog__base(c);
}

struct kl_cat *kl_catalog__draft(struct kl_catalog *c) {
    KL_ASSERT(c->changing);
    if (!c->draft) {
        c->draft = kl_catalog__cat_clone(c->current);
        c->draft->version = c->parent ? kl_catalog__private_version() : c->draft->version;
    }
    return c->draft;
}

/* ---- changes committed by another node ---- */

static uint32_t id_of(struct kl_slice key) {
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(key, 1));
    return kl_read_be32(&r);
}

/* Removes the table or topic with this key from the unpublished snapshot. Names can move between objects, so all
 * changed objects must be removed before any is reloaded. */
static void unload_record(struct kl_cat *cat, struct kl_slice key) {
    struct kl_table *table = key.ptr[0] == KL_META_TABLE ? kl_cat_table_by_id(cat, id_of(key)) : NULL;
    struct kl_topic *topic = key.ptr[0] == KL_META_TOPIC ? kl_cat_topic_by_id(cat, id_of(key)) : NULL;
    if (table) {
        kl_catalog__cat_del_table(cat, table);
    }
    if (topic) {
        kl_catalog__cat_del_topic(cat, topic);
    }
}

static void drop_record(struct kl_cat *cat, enum kl_meta_kind kind, struct kl_slice id) {
    const struct kl_namespace *ns = kind == KL_META_NAMESPACE ? kl_cat_namespace(cat, id) : NULL;
    if (ns != NULL && kl_slice_eq_str(id, ns->name)) {
        /* Drop the namespace only if its name matches exactly. If the case differs, the same commit has recreated it
         * under that spelling, and it must stay. */
        kl_catalog__cat_del_ns(cat, id);
    } else if (kind == KL_META_STORAGE && kl_cat_storage(cat, id)) {
        kl_catalog__cat_del_storage(cat, id);
    }
}

static enum kl_rc reload_record(
    struct kl_catalog *c, const struct loader *loader, struct kl_slice key, struct kl_err *err) {
    struct kl_buf record = {0};
    struct kl_slice id = kl_slice_from(key, 1);
    enum kl_rc rc = kl_batch_get(c->batch, KL_CF_META, key, &record, err);
    if (rc == KL_OK) {
        rc = loader->load(c->draft, id, kl_buf_view(&record), err);
    } else if (rc == KL_E_NOT_FOUND) {
        drop_record(c->draft, loader->kind, id);
        rc = KL_OK;
    }
    kl_buf_deinit(&record);
    return rc;
}

static struct kl_slice key_of(const struct kl_map_entry *e) { return kl_slice(e->key, e->key_len); }

enum kl_rc kl_cat_reload(struct kl_catalog *c, const struct kl_map *keys, struct kl_err *err) {
    const struct kl_map_entry *e;
    for (size_t it = 0; (e = kl_map_next(keys, &it));) {
        unload_record(kl_catalog__draft(c), key_of(e));
    }
    for (size_t i = 0; i < KL_LEN(loaders); i++) {
        for (size_t it = 0; (e = kl_map_next(keys, &it));) {
            if (e->key[0] == (char)loaders[i].kind) {
                KL_TRY(reload_record(c, &loaders[i], key_of(e), err));
            }
        }
    }
    return KL_OK;
}

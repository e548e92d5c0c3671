/* An LRU cache of plans, keyed by fingerprint. It belongs to one thread and has no locks. Plans are reference-counted,
 * so a plan can outlive its cache entry.
 *
 * All entries belong to one catalog version. The first statement with a newer snapshot evicts every plan except for
 * queries that the change cannot affect, so dropped and altered tables are not kept alive. A query counts as affected
 * by every table whose name appears in its text, in a view, or in one of its policies, because a new table may shadow
 * another table of the same name. */
#include "sql/plan/plan_cache.h"
#include "base/lru.h"
#include "catalog/compare.h"
#include "sql/plan/fingerprint_cache.h"
#include "sql/plan/policy_filter.h"
#include <ctype.h>
#include <stdlib.h>

#define MAX_CHANGED 8     /* if a catalog change involves more table versions (old plus new), all plans are evicted */
#define ENTRY_BYTES 16384 /* bytes allowed per plan when computing the cache's memory limit */
#define MIN_BYTES ((size_t)16 << 20)

struct entry {
    struct kl_cached content; /* the part that lookups return; must be the first field */
    struct kl_lru_link lru;   /* its size is that of the key and the plan */
    size_t key_len;
    char key[];
};
struct kl_plan_cache {
    struct kl_map by_key;
    struct kl_fingerprint_cache *fingerprints;
    struct kl_lru lru;
    uint64_t version;
    struct kl_cat *cat;            /* reference to the catalog snapshot of `version`; NULL before the first statement */
    _Atomic uint64_t hits, misses; /* written only by the owning thread */
};

struct kl_plan_cache *kl_plan_cache_new(size_t max_plans) {
    struct kl_plan_cache *c = kl_xcalloc(1, sizeof(*c));
    kl_map_init(&c->by_key);
    c->fingerprints = kl_fingerprint_cache_new();
    kl_lru_init(&c->lru, max_plans, KL_MAX(max_plans * ENTRY_BYTES, MIN_BYTES));
    return c;
}

static void evict(struct kl_plan_cache *c, struct entry *e) {
    kl_lru_remove(&c->lru, &e->lru);
    kl_map_del(&c->by_key, kl_slice(e->key, e->key_len));
    kl_plan_unref(e->content.plan);
    free((void *)e->content.inferred);
    free(e);
}

void kl_plan_cache_free(struct kl_plan_cache *c) {
    if (c) {
        KL_LRU_EACH (struct entry, e, &c->lru) {
            evict(c, e);
        }
        kl_cat_release(c->cat);
        kl_fingerprint_cache_free(c->fingerprints);
        kl_map_deinit(&c->by_key);
        free(c);
    }
}

struct kl_fingerprint_cache *kl_sql__fingerprints_of(struct kl_plan_cache *plans) {
    return plans != NULL ? plans->fingerprints : NULL;
}

size_t kl_plan_cache_size(const struct kl_plan_cache *c) { return c->by_key.count; }

void kl_plan_cache_stats(const struct kl_plan_cache *c, struct kl_plan_cache_stats *ret) {
    *ret = (struct kl_plan_cache_stats){.hits = atomic_load(&c->hits), .misses = atomic_load(&c->misses)};
}

/* ---- catalog changes ---- */

/* Returns true if the text may mention the table name. The match is case-insensitive and includes substrings. A name
 * that might be written with escapes always counts as mentioned. */
static bool mentions(struct kl_slice text, const char *table) {
    struct kl_slice name = kl_slice_str(table);
    bool found = false;
    for (size_t i = 0; i < name.len; i++) {
        found |= !isalnum((unsigned char)name.ptr[i]) && name.ptr[i] != '_';
    }
    for (size_t i = 0; !found && i + name.len <= text.len; i++) {
        found = text.ptr[i] == '&' || kl_slice_ieq(kl_slice(text.ptr + i, name.len), name);
    }
    return found;
}

static bool is_in_a_view(const struct kl_cat *cat, const struct kl_table *t) {
    bool is = t->type == KL_TABLE_VIEW;
    for (size_t i = 0; !is && i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *view = kl_cat_table_at(cat, i);
        is = view->view_sql && mentions(kl_slice_str(view->view_sql), t->name);
    }
    return is;
}

static bool affects(const struct kl_table *changed, const struct entry *e) {
    const struct kl_plan *p = e->content.plan;
    bool affected = mentions(kl_slice(e->key, e->key_len), changed->name);
    /* A policy needs privileges even on the tables of nested policies that the plan omits. */
    affected |= p->n_subqueries > 0 && kl_table_has_row_security(changed);
    for (size_t i = 0; !affected && i < p->n_subqueries; i++) {
        affected = kl_name_same(kl_slice_str(p->subqueries[i]->table->name), kl_slice_str(changed->name));
    }
    return affected;
}

/* Lists the old and new versions of the tables that differ between two catalog snapshots. Returns false if the change
 * may affect any plan. */
static bool list_changed(
    const struct kl_cat *from, const struct kl_cat *to, const struct kl_table **list, size_t *ret_n) {
    bool few = from && kl_cat_same_namespaces(from, to);
    *ret_n = 0;
    for (struct kl_cat_diff d = {0}; few && kl_cat_diff(from, to, &d);) {
        const struct kl_table *both[] = {d.old_table, d.new_table};
        for (size_t i = 0; few && i < KL_LEN(both); i++) {
            few = !both[i] || (*ret_n < MAX_CHANGED && !is_in_a_view(to, both[i]));
            if (few && both[i]) {
                list[(*ret_n)++] = both[i];
            }
        }
    }
    return few;
}

/* A plan that calls a function never survives, because its text does not name the tables that the function reads. */
static bool may_survive_change(const struct kl_plan *p) {
    return p && !(p->uses & (KL_USES_CATALOG | KL_USES_ROUTINE)) && p->kind == KL_PLAN_SELECT;
}

void kl_sql__cache_sync(struct kl_plan_cache *c, const struct kl_cat *cat) {
    const struct kl_table *changed[MAX_CHANGED];
    size_t n;
    if (c->cat && kl_cat_version(cat) <= c->version) {
        return;
    }
    bool few = list_changed(c->cat, cat, changed, &n);
    c->version = kl_cat_version(cat);
    KL_LRU_EACH (struct entry, e, &c->lru) {
        struct kl_plan *old = e->content.plan;
        bool stays = few && may_survive_change(old);
        for (size_t i = 0; stays && i < n; i++) {
            stays = !affects(changed[i], e);
        }
        if (stays) {
            e->content.plan = kl_sql__plan_renew(old, c->version);
            kl_plan_unref(old);
        } else {
            evict(c, e);
        }
    }
    kl_cat_release(c->cat);
    c->cat = kl_cat_ref(cat);
}

/* ---- entries ---- */

const struct kl_cached *kl_sql__cache_get(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key) {
    if (catalog_version != c->version) {
        kl_count(&c->misses, 1);
        return NULL;
    }
    struct entry *e = kl_map_get(&c->by_key, key);
    kl_count(e ? &c->hits : &c->misses, 1);
    if (e) {
        kl_lru_touch(&c->lru, &e->lru);
    }
    return e ? &e->content : NULL;
}

const struct kl_cached *kl_sql__find_cached(const struct kl_sql_ctx *ctx, struct kl_slice key) {
    if (!ctx->cache) {
        return NULL;
    }
    kl_sql__cache_sync(ctx->cache, ctx->cat);
    return kl_sql__cache_get(ctx->cache, kl_cat_version(ctx->cat), key);
}

size_t kl_plan_bytes(const struct kl_plan *p) {
    if (p == NULL) {
        return 0;
    }
    return p->arena.used + kl_plan_bytes(p->query) + (p->write ? kl_plan_bytes(p->write->query) : 0);
}

void kl_plan_cache_adopt(struct kl_plan_cache *c, const struct kl_bound *b) {
    kl_sql__cache_put_inference(c, b->plan->catalog_version, &b->inference);
    if (b->cache_key.len > 0) {
        kl_sql__cache_put(c, b->plan->catalog_version, b->cache_key, b->plan);
    }
}

/* Adds an empty entry whose content will use `content_bytes`. Returns NULL if it is not to be cached. */
static struct entry *add(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key, size_t content_bytes) {
    size_t bytes = key.len + content_bytes;
    if (c->lru.max_count == 0 || bytes > c->lru.max_bytes / 4 || catalog_version != c->version ||
        kl_map_get(&c->by_key, key)) {
        return NULL;
    }
    while (kl_lru_is_full(&c->lru, bytes)) {
        evict(c, KL_LRU_OLDEST(struct entry, &c->lru));
    }
    struct entry *e = kl_xcalloc(1, sizeof(*e) + key.len);
    e->key_len = key.len;
    memcpy(e->key, key.ptr, key.len);
    kl_map_put(&c->by_key, key, e);
    kl_lru_add(&c->lru, &e->lru, bytes);
    return e;
}

void kl_sql__cache_put(struct kl_plan_cache *c, uint64_t catalog_version, struct kl_slice key, struct kl_plan *plan) {
    struct entry *e = add(c, catalog_version, key, kl_plan_bytes(plan));
    if (e != NULL && plan != NULL) {
        kl_plan_ref(plan);
        e->content.plan = plan;
    }
}

void kl_sql__cache_put_inference(
    struct kl_plan_cache *c, uint64_t catalog_version, const struct kl_inference *inference) {
    size_t bytes = inference->n * sizeof(*inference->types);
    struct entry *e = inference->key.len > 0 ? add(c, catalog_version, inference->key, bytes) : NULL;
    if (e != NULL && bytes > 0) {
        e->content.inferred = memcpy(kl_xmalloc(bytes), inference->types, bytes);
        e->content.n_inferred = inference->n;
    }
}

/* Recovers from deferred transactions (backlog.c) whose matching was not completed because of a crash, a leader change
 * or a failed commit.
 *
 * Such a transaction leaves a marker record in the store, which identifies its partition. All queries of that partition
 * are flagged as having missed changes (is_behind), so that the background task clears the generation stamp in their
 * records and then backfills them. The marker is deleted once none of those queries has the flag, because from then on
 * the records themselves show that a backfill is needed. */
#include "modules/standing/internal.h"
#include "modules/state.h"
#include "storage/scan/scan.h"

#include <stdlib.h>

/* Parses the key of a deferred transaction's marker, sets *ret_table and returns the scope, which points into
 * `marker`. */
static struct kl_scope parse_marker(const struct kl_engine *e, struct kl_slice marker, uint32_t *ret_table) {
    struct kl_scope scope;
    struct kl_slice rest;
    struct kl_reader r;
    uint32_t id;
    /* Parsing the marker's key cannot fail, because its prefix was built from a valid scope. */
    KL_ASSERT(kl_key_parse(marker, &scope, &id, &rest) == KL_OK);
    kl_reader_init(&r, kl_slice_from(rest, 1));
    *ret_table = kl_read_be32(&r);
    return kl__standing_scope(e, scope.user);
}

/* Lists the queries that read the partition named in a deferred transaction's marker. The caller holds the registry's
 * lock. */
static void list_queries(const struct kl__standing *s, struct kl_slice marker, struct kl__standing_list *out) {
    uint32_t table;
    const struct kl_scope scope = parse_marker(s->engine, marker, &table);
    const struct kl__standing_partition *all[] = {kl__standing_index_partition(&s->index, table, KL_SLICE_NONE, false),
        kl__standing_index_partition(&s->index, table, scope.user, false),
        kl__standing_index_partition(&s->index, table, scope.user, true)};
    for (size_t i = 0; i < KL_LEN(all); i++) {
        if (all[i] != NULL) {
            kl__standing_index_list(all[i], out);
        }
    }
}

static void set_behind(struct kl__standing *s, struct kl_slice marker) {
    struct kl__standing_list list = {0};
    list_queries(s, marker, &list);
    for (size_t i = 0; i < list.n; i++) {
        list.at[i]->is_behind = true;
    }
    s->has_work = true;
    kl__standing_list_clear(&list);
    free(list.at);
}

void kl__standing_abandon(struct kl__standing *s, struct kl_slice marker) {
    pthread_rwlock_wrlock(&s->lock);
    kl_map_put(&s->abandoned, marker, s);
    if (!s->engine->follows) {
        set_behind(s, marker);
    }
    pthread_rwlock_unlock(&s->lock);
}

void kl__standing_recover(struct kl__standing *s) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&s->abandoned, &it)) != NULL;) {
        set_behind(s, kl_slice(en->key, en->key_len));
    }
}

static enum kl_rc load_scope(void *ctx, const struct kl_scope *scope, struct kl_err *err) {
    struct kl_engine *e = ctx;
    struct kl__standing_key prefix;
    kl__standing_prefix(&prefix, scope, KL__STANDING_MARKER);
    struct kl_iter *it = kl_iter_new(
        e->options.store, &(struct kl_iter_options){.cf = KL_CF_DEAD, .prefix = kl__standing_key_view(&prefix)});
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        kl__standing_abandon(e->modules->standing, kl_iter_key(it));
    }
    return kl_iter_end(it, KL_OK, err);
}

enum kl_rc kl__standing_markers_load(struct kl_engine *e, struct kl_err *err) {
    return kl__standing_each_scope(e, NULL, false, load_scope, e, err);
}

/* ---- deleting markers ---- */

struct deletion {
    struct kl__awaited awaited;
    struct kl_slice marker;
};

/* Deletes a deferred transaction's marker, or returns KL_E_AGAIN if a query of its partition still has is_behind
 * set. */
static enum kl_rc apply_deletion(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *shard) {
    const struct deletion *x = KL_CONTAINER_OF(c, struct deletion, awaited.cmd);
    struct kl__standing *s = w->engine->modules->standing;
    struct kl__standing_list list = {0};
    bool is_needed = false;
    pthread_rwlock_rdlock(&s->lock);
    list_queries(s, x->marker, &list);
    pthread_rwlock_unlock(&s->lock);
    for (size_t i = 0; i < list.n; i++) {
        is_needed |= list.at[i]->is_behind;
    }
    kl__standing_list_clear(&list);
    free(list.at);
    if (is_needed) {
        return KL_E_AGAIN;
    }
    kl_batch_del(shard->batch, KL_CF_DEAD, x->marker);
    return KL_OK;
}

void kl__standing_markers_delete(struct kl__standing *s) {
    struct kl_map markers = {0};
    const struct kl_map_entry *en;
    pthread_rwlock_rdlock(&s->lock);
    for (size_t it = 0; (en = kl_map_next(&s->abandoned, &it)) != NULL;) {
        kl_map_put(&markers, kl_slice(en->key, en->key_len), s);
    }
    pthread_rwlock_unlock(&s->lock);
    for (size_t it = 0; !s->engine->stopping && (en = kl_map_next(&markers, &it)) != NULL;) {
        struct deletion x = {.marker = kl_slice(en->key, en->key_len)};
        struct kl_err ignored;
        kl__awaited_init(
            &x.awaited, s->engine, parse_marker(s->engine, x.marker, &(uint32_t){0}).shard, apply_deletion);
        if (kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), &ignored) != KL_OK) {
            s->has_work = true;
            continue;
        }
        pthread_rwlock_wrlock(&s->lock);
        kl_map_del(&s->abandoned, x.marker);
        pthread_rwlock_unlock(&s->lock);
    }
    kl_map_deinit(&markers);
}

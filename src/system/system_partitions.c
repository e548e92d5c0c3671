/* A source for system.user_stats and system.manifest, if an administrator reads all partitions of many users.
 *
 * The source finds the partitions in key order and builds one row at a time, so its memory is constant and a LIMIT ends
 * the scan. Runs in the query pool. */
#include "system/system_partitions.h"
#include "catalog/system_ids.h"
#include "kv/advance.h"

#include <stdlib.h>

struct partition_scan {
    struct kl_source source;
    struct kl__sys row;
    struct kl_arena arena; /* strings of the current row */
    struct kl_snapshot *snap;
    /* The segments and, for system.user_stats, the hot rows. Each is at its first partition that was not visited. */
    struct kl_iter *tiers[2];
    size_t n_tiers, n_slots;
    int16_t slots[];
};

/* Sets *ret to the key prefix of the first partition of any tier. Returns KL_E_END at the end. */
static enum kl_rc next_partition(const struct partition_scan *s, struct kl_key *ret, struct kl_err *err) {
    struct kl_slice first = KL_SLICE_NONE, rest;
    struct kl_scope scope;
    uint32_t table;
    for (size_t i = 0; i < s->n_tiers; i++) {
        if (!kl_iter_valid(s->tiers[i])) {
            KL_TRY(kl_iter_status(s->tiers[i], err));
        } else if (first.ptr == NULL || kl_slice_cmp(kl_iter_key(s->tiers[i]), first) < 0) {
            first = kl_iter_key(s->tiers[i]);
        }
    }
    if (first.ptr == NULL) {
        return KL_E_END;
    }
    if (kl_key_parse(first, &scope, &table, &rest) != KL_OK || scope.shard >= s->row.engine->n_shards) {
        return kl_fail(err, KL_E_CORRUPT, "a key in the store is corrupt");
    }

    kl_key_partition(ret, &scope, table);
    return KL_OK;
}

/* Visits partitions until one of them has a row. */
static enum kl_rc partitions_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct partition_scan *s = KL_CONTAINER_OF(source, struct partition_scan, source);
    kl_arena_reset(&s->arena);
    for (s->row.n = 0; s->row.n == 0;) {
        struct kl_key key = {0};
        struct kl_scope scope;
        struct kl_slice rest;
        uint32_t id;
        KL_TRY(kl_deadline_check(s->row.until, err));
        KL_TRY(next_partition(s, &key, err));
        KL_TRY(kl_key_parse(kl_key_view(&key), &scope, &id, &rest));
        struct kl_table *t = kl_cat_table_by_id(s->row.cat, id);
        if (t != NULL) {
            KL_TRY(s->tiers[1] != NULL ? kl__sys_user_stats_row(&s->row, t, &scope, s->tiers[1], err)
                                       : kl__sys_manifest_row(&s->row, t, &scope, err));
        }
        KL_TRY_ALLOC(!s->row.failed, err);

        KL_MUST(kl_key_next_prefix(&key));
        for (size_t i = 0; i < s->n_tiers; i++) {
            kl_iter_advance(s->tiers[i], kl_key_view(&key));
        }
    }
    KL_ASSERT(s->row.n == 1 && s->row.at == 0);
    for (size_t i = 0; i < s->n_slots; i++) {
        row[i] = s->slots[i] >= 0 ? s->row.vals[s->slots[i]] : kl_val_i64(0); /* a join uses _seq to detect a match */
    }
    return KL_OK;
}

static void partitions_close(struct kl_source *source) {
    struct partition_scan *s = KL_CONTAINER_OF(source, struct partition_scan, source);
    for (size_t i = 0; i < s->n_tiers; i++) {
        kl_iter_free(s->tiers[i]);
    }
    kl_snapshot_release(s->row.engine->options.store, s->snap);
    kl_cat_release(s->row.cat);
    kl_arena_deinit(&s->arena);
    free(s->row.vals);
    free(s);
}

static void add_tier(struct partition_scan *s, enum kl_cf cf) {
    struct kl_iter *it = kl_iter_new(
        s->row.engine->options.store, &(struct kl_iter_options){.cf = cf, .snap = s->snap, .reads_once = true});
    kl_iter_seek_first(it);
    s->tiers[s->n_tiers++] = it;
}

struct kl_source *kl__sys_open_partitions(const struct kl__sys *r, const struct kl_scan *scan) {
    uint32_t table = scan->table->id;
    if ((table != KL_SYS_USER_STATS && table != KL_SYS_MANIFEST) || !kl_role_is_admin(r->session->role) ||
        r->users.is_list || !kl__sys_has_many_users(r)) {
        return NULL;
    }

    struct partition_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(*s->slots));
    s->source = (struct kl_source){.next = partitions_next, .close = partitions_close};
    for (; s->n_slots < scan->n_slots; s->n_slots++) {
        s->slots[s->n_slots] = scan->slots[s->n_slots];
    }
    kl_arena_init(&s->arena, r->engine->options.query_memory_bytes);
    s->row = *r;
    s->row.arena = &s->arena;
    s->row.vals = kl_xcalloc(r->width, sizeof(*r->vals));
    s->row.cap = 1;

    s->snap = kl_snapshot_take(r->engine->options.store);
    add_tier(s, KL_CF_SEG);
    if (table == KL_SYS_USER_STATS) {
        add_tier(s, KL_CF_ROW);
    }
    return &s->source;
}

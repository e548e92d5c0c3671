/* Indexes the groups of one writer thread, so that a change quickly finds the groups that it may affect. Everything
 * here runs on that writer thread.
 *
 * The constraint that a group's filter places on one column determines the index:
 *
 *     column = value, IN     a hash map keyed by (partition, column, value), shared by all partitions
 *     a range                a set of intervals over the values of the column
 *     no constraint          an interval that contains every value
 *
 * Every group has exactly one entry in the hash map, keyed by its value or by a hash of its whole query, so that an
 * equal query from the same event loop can be found and shared. The values of an IN list are stored in a separate map.
 * A membership test in a policy counts as an IN list of the values in the group's policy set. Watchers (policies.c) are
 * indexed like groups. */
#include "live/registry.h"

#define SCRATCH_BYTES ((size_t)256 << 20)
/* If a partition has at most this many registered queries, they read the changes of a large commit from storage. If it
 * has more, each change is reported, which delays the writer thread. */
#define FEW_LISTENERS 8

struct in_value { /* index entry for one value of an IN list */
    struct kl_live__map_link link;
    struct kl_live__group *group;
};

static struct kl_live__group *group_of(struct kl_live__map_link *at) {
    return KL_CONTAINER_OF(at, struct kl_live__group, link);
}
static struct in_value *in_value_of(struct kl_live__map_link *at) { return KL_CONTAINER_OF(at, struct in_value, link); }

static void find_begin(struct kl_live__registry *r) {
    r->n_matches = 0;
    if (++r->change_no == 0) {
        /* the change counter has wrapped around, so clear the change numbers stored in the hash map's entries before
         * they are reused */
        for (struct kl_live__map_link *at = kl_live__map_next(&r->eq, NULL); at != NULL;
             at = kl_live__map_next(&r->eq, at)) {
            at->tag = 0;
        }
        r->change_no = 1;
    }
}

static void add_match(void *ctx, void *group) {
    struct kl_live__registry *r = ctx;
    struct kl_live__group *g = group;
    if (g->link.tag != r->change_no) {
        g->link.tag = r->change_no;
        KL_GROW(r->matches, r->cap_matches, r->n_matches + 1);
        r->matches[r->n_matches++] = g;
    }
}

/* ---- lifecycle ---- */

void kl_live__registry_init(struct kl_live__registry *r, struct kl_live *l) {
    r->live = l;
    r->change_no = 1;
    kl_arena_init(&r->arena, SCRATCH_BYTES);
    kl_buf_init(&r->text, SCRATCH_BYTES);
}

struct kl_live__registry *kl_live__registry_of(struct kl_live *l, uint16_t shard) {
    return &atomic_load_explicit(&l->registries, memory_order_acquire)[kl_engine_writer_of(l->engine, shard)];
}

static void free_partition(struct kl_live__partition *p) {
    for (size_t i = 0; i < p->n_range; i++) {
        kl_intervals_deinit(&p->range[i].intervals);
    }
    kl_intervals_deinit(&p->unconstrained);
    free(p->range);
    free(p->eq);
    free(p);
}

void kl_live__registry_deinit(struct kl_live__registry *r) {
    find_begin(r);
    for (struct kl_live__map_link *at = NULL; (at = kl_live__map_next(&r->eq, at)) != NULL;) {
        if (group_of(at)->subquery == 0) { /* watchers of policy subqueries are freed with their subscription's group */
            add_match(r, group_of(at));
        }
    }
    for (size_t i = 0; i < r->n_matches; i++) {
        kl_live__group_free(r->matches[i]);
    }
    struct kl_map_entry *history;
    for (size_t i = 0; (history = kl_map_next(&r->histories, &i)) != NULL;) {
        free(history->value);
    }
    kl_map_deinit(&r->histories);
    for (struct kl_live__map_link *at = kl_live__map_next(&r->in, NULL), *next; at != NULL; at = next) {
        next = kl_live__map_next(&r->in, at);
        free(in_value_of(at));
    }
    for (struct kl_live__map_link *at = kl_live__map_next(&r->parts, NULL), *next; at != NULL; at = next) {
        next = kl_live__map_next(&r->parts, at);
        free_partition(KL_CONTAINER_OF(at, struct kl_live__partition, link));
    }
    kl_live__map_deinit(&r->parts);
    kl_live__map_deinit(&r->eq);
    kl_live__map_deinit(&r->in);
    kl_arena_deinit(&r->arena);
    kl_buf_deinit(&r->text);
    free(r->matches);
    free(r->batches);
}

/* ---- partitions ---- */

static uint32_t partition_hash(uint32_t table, struct kl_slice user) {
    return (uint32_t)(kl_slice_hash(user) + table * 0x9E3779B1u);
}

struct kl_live__partition *kl_live__registry_partition(
    struct kl_live__registry *r, uint32_t table, struct kl_slice user) {
    for (struct kl_live__map_link *at = kl_live__map_first(&r->parts, partition_hash(table, user)); at != NULL;
         at = at->next) {
        struct kl_live__partition *p = KL_CONTAINER_OF(at, struct kl_live__partition, link);
        if (p->table_id == table && kl_slice_eq(kl_slice(p->user, p->user_len), user)) {
            return p;
        }
    }
    return NULL;
}

bool kl_live__wants_each(void *ctx, uint32_t table_id, uint16_t shard, struct kl_slice user) {
    struct kl_live *l = ctx;
    const struct kl_live__partition *p =
        atomic_load_explicit(&l->registries, memory_order_acquire) != NULL
            ? kl_live__registry_partition(kl_live__registry_of(l, shard), table_id, user)
            : NULL;
    return p != NULL && p->n_listeners > FEW_LISTENERS;
}

/* Counts one more registered query for a partition and returns the partition, which is created if necessary. */
static struct kl_live__partition *add_listener(struct kl_live__registry *r, uint32_t table, struct kl_slice user) {
    struct kl_live__partition *p = kl_live__registry_partition(r, table, user);
    if (p == NULL) {
        p = kl_xcalloc(1, sizeof(*p) + user.len);
        p->table_id = table;
        p->user_len = (uint16_t)user.len;
        if (user.len > 0) {
            memcpy(p->user, user.ptr, user.len);
        }
        p->link.hash = partition_hash(table, user);
        kl_live__map_add(&r->parts, &p->link);
    }
    p->n_listeners++;
    kl_count(&r->n_listeners, 1);
    return p;
}

static void remove_listener(struct kl_live__registry *r, struct kl_live__partition *p) {
    KL_ASSERT(p->n_listeners > 0);
    kl_count(&r->n_listeners, (uint64_t)-1);
    if (--p->n_listeners == 0) {
        kl_live__map_remove(&r->parts, &p->link);
        free_partition(p);
    }
}

/* ---- indexed columns ---- */

static uint32_t value_hash(const struct kl_live__partition *p, uint16_t col, const struct kl_val *v) {
    uint64_t x = kl_val_hash(v) ^ ((uintptr_t)p >> 4) * 0x9E3779B97F4A7C15u ^ (uint64_t)col << 32;
    x *= 0xD6E8FEB86659FD93u;
    return (uint32_t)(x >> 32);
}

static void count_eq(struct kl_live__partition *p, uint16_t col, int by) {
    for (size_t i = 0; i < p->n_eq; i++) {
        if (p->eq[i].col == col) {
            p->eq[i].n_groups += (uint32_t)by;
            if (p->eq[i].n_groups == 0) {
                p->eq[i] = p->eq[--p->n_eq];
            }
            return;
        }
    }
    /* no spare capacity, because there are many partitions with few columns each */
    p->eq = kl_xrealloc(p->eq, (p->n_eq + 1u) * sizeof(*p->eq));
    p->eq[p->n_eq++] = (struct kl_live__eq_col){col, 1};
}

static struct kl_live__interval_col *interval_col(struct kl_live__partition *p, uint16_t col) {
    for (size_t i = 0; i < p->n_range; i++) {
        if (p->range[i].col == col) {
            return &p->range[i];
        }
    }
    p->range = kl_xrealloc(p->range, (p->n_range + 1u) * sizeof(*p->range));
    p->range[p->n_range] = (struct kl_live__interval_col){.col = col};
    return &p->range[p->n_range++];
}

static void add_in_values(
    struct kl_live__registry *r, const struct kl_live__predicate_range *range, struct kl_live__group *g) {
    for (size_t i = 0; i < range->n_in; i++) {
        struct in_value *v = kl_xcalloc(1, sizeof(*v));
        v->group = g;
        v->link.hash = value_hash(g->part, (uint16_t)range->col, &range->in[i]);
        kl_live__map_add(&r->in, &v->link);
    }
}

static void remove_in_values(
    struct kl_live__registry *r, const struct kl_live__predicate_range *range, struct kl_live__group *g) {
    for (size_t i = 0; i < range->n_in; i++) {
        uint32_t hash = value_hash(g->part, (uint16_t)range->col, &range->in[i]);
        struct kl_live__map_link *at = kl_live__map_first(&r->in, hash);
        while (at->hash != hash || in_value_of(at)->group != g) {
            at = at->next;
        }
        kl_live__map_remove(&r->in, at);
        free(in_value_of(at));
    }
}

/* ---- groups ---- */

static struct kl_live__group *find_same(
    struct kl_live__registry *r, const struct kl_live__partition *p, const struct kl_live__group *g) {
    for (struct kl_live__map_link *at = kl_live__map_first(&r->eq, g->link.hash); at != NULL; at = at->next) {
        struct kl_live__group *other = group_of(at);
        if (at->hash == g->link.hash && other->part == p && kl_live__group_same(other, g)) {
            return other;
        }
    }
    return NULL;
}

/* Computes the column constraint under which a subscription group is indexed. The result stays the same for as long as
 * the group is in the index. For the watcher of a policy subquery, it does not depend on cached subquery results. */
static void range_of(
    struct kl_live__registry *r, const struct kl_live__group *g, struct kl_live__predicate_range *ret) {
    const struct kl_subquery *subquery = g->subquery > 0 ? g->query->plan->subqueries[g->subquery - 1] : NULL;
    struct kl_sets *sets = g->policy_sets != NULL && subquery == NULL ? g->policy_sets->active : NULL;
    kl_live__query_range(g->query, subquery, sets, &r->arena, ret);
}

/* Adds the group to the indexes of g->part and returns it. If an equal group is already there, returns that group
 * instead. */
static struct kl_live__group *index_group(struct kl_live__registry *r, struct kl_live__group *g) {
    struct kl_live__predicate_range range;
    struct kl_live__partition *p = g->part;
    kl_arena_reset(&r->arena);
    range_of(r, g, &range);
    g->link.hash = range.col >= 0 && range.n_in == 1 ? value_hash(p, (uint16_t)range.col, &range.in[0])
                                                     : kl_live__query_hash(g->query);
    struct kl_live__group *same = g->policy_sets == NULL ? find_same(r, p, g) : NULL;
    if (same != NULL) {
        return same;
    }
    g->link.tag = 0;
    kl_live__map_add(&r->eq, &g->link);
    if (range.col < 0) {
        kl_intervals_add(&p->unconstrained, 0, UINT64_MAX, g);
    } else if (range.n_in == 0) {
        kl_intervals_add(&interval_col(p, (uint16_t)range.col)->intervals, range.lo, range.hi, g);
    } else {
        count_eq(p, (uint16_t)range.col, 1);
        if (range.n_in > 1) {
            add_in_values(r, &range, g);
        }
    }
    return g;
}

/* Removes a group from the indexes of its partition. */
static void unindex_group(struct kl_live__registry *r, struct kl_live__group *g) {
    struct kl_live__predicate_range range;
    struct kl_live__partition *p = g->part;
    struct kl_arena_mark mark = kl_arena_mark(&r->arena);
    range_of(r, g, &range);
    kl_live__map_remove(&r->eq, &g->link);
    if (range.col < 0) {
        kl_intervals_remove(&p->unconstrained, 0, g);
    } else if (range.n_in == 0) {
        struct kl_live__interval_col *c = interval_col(p, (uint16_t)range.col);
        kl_intervals_remove(&c->intervals, range.lo, g);
        if (c->intervals.n_blocks == 0) {
            *c = p->range[--p->n_range];
        }
    } else {
        count_eq(p, (uint16_t)range.col, -1);
        if (range.n_in > 1) {
            remove_in_values(r, &range, g);
        }
    }
    kl_arena_rewind(&r->arena, mark);
}

static void leave_partition(struct kl_live__registry *r, struct kl_live__group *g) {
    remove_listener(r, g->part);
    g->part = NULL;
}

struct kl_live__group *kl_live__registry_add(struct kl_live__registry *r, struct kl_live__group *g) {
    const struct kl_plan *plan = g->query->plan;
    if (g->part != NULL) {
        return g;
    }
    g->part = add_listener(r, plan->table->id, kl_live__query_owner(g->query));
    struct kl_live__group *same = index_group(r, g);
    if (same != g) {
        leave_partition(r, g);
    }
    for (size_t i = 0; i < plan->n_subqueries; i++) {
        g->policy_sets->watchers[i].part = add_listener(r, plan->subqueries[i]->table->id, KL_SLICE_NONE);
        index_group(r, &g->policy_sets->watchers[i]);
    }
    return same;
}

void kl_live__registry_remove(struct kl_live__registry *r, struct kl_live__group *g) {
    unindex_group(r, g);
    leave_partition(r, g);
    for (size_t i = 0; i < g->query->plan->n_subqueries; i++) {
        unindex_group(r, &g->policy_sets->watchers[i]);
        leave_partition(r, &g->policy_sets->watchers[i]);
    }
}

void kl_live__registry_set_sets(struct kl_live__registry *r, struct kl_live__group *g, struct kl_sets *sets) {
    if (sets != g->policy_sets->active) {
        unindex_group(r, g);
        kl_sets_unref(g->policy_sets->active);
        g->policy_sets->active = kl_sets_ref(sets);
        index_group(r, g);
    }
}

/* ---- finding groups ---- */

static void find_equal(
    struct kl_live__registry *r, struct kl_live__partition *p, uint16_t col, const struct kl_val *v) {
    uint32_t hash = value_hash(p, col, v);
    for (struct kl_live__map_link *at = kl_live__map_first(&r->eq, hash); at != NULL; at = at->next) {
        if (at->hash == hash && group_of(at)->part == p) {
            add_match(r, group_of(at));
        }
    }
    for (struct kl_live__map_link *at = kl_live__map_first(&r->in, hash); at != NULL; at = at->next) {
        if (at->hash == hash && in_value_of(at)->group->part == p) {
            add_match(r, in_value_of(at)->group);
        }
    }
}

static void find_values(struct kl_live__registry *r, struct kl_live__partition *p, const struct kl_val *vals) {
    for (size_t i = 0; i < p->n_eq; i++) {
        if (!vals[p->eq[i].col].null) {
            find_equal(r, p, p->eq[i].col, &vals[p->eq[i].col]);
        }
    }
    for (size_t i = 0; i < p->n_range; i++) {
        if (!vals[p->range[i].col].null) {
            kl_intervals_find(&p->range[i].intervals, kl_value_order(&vals[p->range[i].col]), add_match, r);
        }
    }
}

void kl_live__registry_find_versions(
    struct kl_live__registry *r, struct kl_live__partition *p, struct kl_live__versions *v) {
    find_begin(r);
    if (p->n_eq + p->n_range > 0) {
        kl_live__decode_versions(&r->arena, v, v->change->table);
        if (v->new_row.vals != NULL) {
            find_values(r, p, v->new_row.vals);
        }
        if (v->old.vals != NULL) {
            find_values(r, p, v->old.vals);
        }
    }
    kl_intervals_find(&p->unconstrained, 0, add_match, r);
}

void kl_live__registry_find_table(struct kl_live__registry *r, uint32_t table) {
    find_begin(r);
    for (struct kl_live__map_link *at = kl_live__map_next(&r->eq, NULL); at != NULL;
         at = kl_live__map_next(&r->eq, at)) {
        if (group_of(at)->part->table_id == table) {
            add_match(r, group_of(at));
        }
    }
}

void kl_live__registry_find_partition(struct kl_live__registry *r, const struct kl_live__partition *p) {
    find_begin(r);
    for (struct kl_live__map_link *at = kl_live__map_next(&r->eq, NULL); at != NULL;
         at = kl_live__map_next(&r->eq, at)) {
        if (group_of(at)->part == p) {
            add_match(r, group_of(at));
        }
    }
}

/* ---- partitions that re-run queries read ---- */

void kl_live__registry_watch(struct kl_live__registry *r, struct kl_live__watch *w) {
    struct kl_live__partition *p = add_listener(r, w->table_id, w->user);
    w->part = p;
    w->next = p->watches;
    w->link = &p->watches;
    if (w->next != NULL) {
        w->next->link = &w->next;
    }
    p->watches = w;
    p->n_watches++;
}

void kl_live__registry_unwatch(struct kl_live__registry *r, struct kl_live__watch *w) {
    KL_ASSERT(w->reads.n == 0);
    w->part->n_watches--;
    *w->link = w->next;
    if (w->next != NULL) {
        w->next->link = w->link;
    }
    remove_listener(r, w->part);
    w->part = NULL;
}

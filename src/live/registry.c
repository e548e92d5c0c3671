/* Indexes the groups of one writer thread, so that a change quickly finds the groups that it may affect. Everything
 * here runs on that writer thread.
 *
 * The constraint that a group's filter places on one column determines the index:
 *
 *     column = value, IN     a hash map keyed by (partition, column, value), shared by all partitions
 *     a range                a set of intervals over the values of the column
 *     OR of the first kind   the same map, with the values of all arms
 *     no constraint          an interval that contains every value
 *
 * Every group has exactly one entry in the hash map, keyed by its value or by a hash of its whole query, so that an
 * equal query from the same event loop can be found and shared. The values of an IN list are stored in a separate map.
 * A membership test in a policy counts as an IN list of the values in the group's policy set. Watchers (policies.c) are
 * indexed like groups. */
#include "live/registry.h"
#include "sql/expr/node.h"
#include "storage/writer/matcher.h"

#define SCRATCH_BYTES ((size_t)256 << 20)
/* If a partition has at most this many registered queries, they read the changes of a large commit from storage. If it
 * has more, each change is reported, which delays the writer thread. */
#define FEW_LISTENERS 8

#define IN_VALUES_MAX 4096 /* maximum number of values under which a group is indexed at first */

enum index_kind { UNCONSTRAINED, BY_VALUE, BY_INTERVAL, BY_LIST };

struct kl_live__in_value {         /* index entry for one value of an IN list */
    struct kl_live__map_link link; /* link.tag is the column */
    struct kl_live__group *group;
    struct kl_live__in_value *next; /* next entry of the group */
};

static struct kl_live__group *group_of(struct kl_live__map_link *at) {
    return KL_CONTAINER_OF(at, struct kl_live__group, link);
}
static struct kl_live__in_value *in_value_of(struct kl_live__map_link *at) {
    return KL_CONTAINER_OF(at, struct kl_live__in_value, link);
}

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
    if (atomic_load_explicit(&l->registries, memory_order_acquire) == NULL) {
        return false;
    }
    kl__matcher_drain(&l->engine->writers[kl_engine_writer_of(l->engine, shard)]);
    const struct kl_live__partition *p = kl_live__registry_partition(kl_live__registry_of(l, shard), table_id, user);
    return p != NULL && (p->n_observers > 0 || p->n_listeners > FEW_LISTENERS);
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

static void add_in_value(
    struct kl_live__registry *r, struct kl_live__group *g, int16_t col, const struct kl_val *value) {
    struct kl_live__in_value *v = kl_xmalloc(sizeof(*v));
    *v = (struct kl_live__in_value){
        {.hash = value_hash(g->part, (uint16_t)col, value), .tag = (uint16_t)col}, g, g->in_values};
    g->in_values = v;
    kl_live__map_add(&r->in, &v->link);
    count_eq(g->part, (uint16_t)col, 1);
}

static void remove_in_values(struct kl_live__registry *r, struct kl_live__group *g) {
    for (struct kl_live__in_value *v; (v = g->in_values) != NULL; free(v)) {
        g->in_values = v->next;
        kl_live__map_remove(&r->in, &v->link);
        count_eq(g->part, (uint16_t)v->link.tag, -1);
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

static const struct kl_subquery *subquery_of(const struct kl_live__group *g) {
    return g->subquery > 0 ? g->query->plan->subqueries[g->subquery - 1] : NULL;
}

/* Evaluates a range of a group with its current policy sets. An error leaves the column unrestricted. */
static struct kl_range_values eval_range(
    struct kl_live__registry *r, const struct kl_live__group *g, const struct kl_predicate_range *range) {
    const struct kl_table *t = g->subquery > 0 ? subquery_of(g)->table : g->query->plan->table;
    struct kl_live__evaluation x;
    struct kl_range_values values;
    bool may_match;
    kl_live__evaluation_init(&x, g->query, g->policy_sets != NULL ? g->policy_sets->active : NULL, &r->arena);
    if (range->when != NULL && kl_expr_test_row(range->when, &x.ev, &may_match, NULL) == KL_OK && !may_match) {
        return (struct kl_range_values){.none = true};
    }
    return kl_sql_eval_range(range, t, &x.ev, &values, NULL) == KL_OK ? values : (struct kl_range_values){.col = -1};
}

/* Indexes a group under the values of n ranges. Returns false, without any entry, unless each has a short list. */
static bool index_lists(
    struct kl_live__registry *r, struct kl_live__group *g, const struct kl_predicate_range *ranges, size_t n) {
    for (size_t i = 0, n_values = 0; i < n; i++) {
        const struct kl_range_values v = eval_range(r, g, &ranges[i]);
        if (!v.none && (v.col < 0 || v.n_in == 0 || (n_values += v.n_in) > IN_VALUES_MAX)) {
            remove_in_values(r, g);
            return false;
        }
        for (size_t k = 0; k < v.n_in; k++) {
            add_in_value(r, g, v.col, &v.in[k]);
        }
    }
    return true;
}

static uint64_t lower_bound(const struct kl_range_values *v) { return v->lo.null ? 0 : kl_value_order(&v->lo); }

/* Adds the group to the indexes of g->part and returns it. If an equal group is already there, returns that group
 * instead. Only a list can depend on a policy set that is edited, so unindex_group can evaluate the others again. */
static struct kl_live__group *index_group(struct kl_live__registry *r, struct kl_live__group *g) {
    const struct kl_predicate_range *range = kl_live__query_range(g->query, subquery_of(g));
    struct kl_live__partition *p = g->part;
    kl_arena_reset(&r->arena);
    const struct kl_range_values v =
        range->in_set == NULL ? eval_range(r, g, range) : (struct kl_range_values){.col = -1};
    bool is_restricted = v.col >= 0 && !v.none, is_single = is_restricted && v.n_in == 1 && range->n_arms == 0;
    g->link.hash = is_single ? value_hash(p, (uint16_t)v.col, v.in) : kl_live__query_hash(g->query);
    struct kl_live__group *same = g->policy_sets == NULL ? find_same(r, p, g) : NULL;
    if (same != NULL) {
        return same;
    }

    g->link.tag = 0;
    kl_live__map_add(&r->eq, &g->link);
    if (is_single) {
        g->index = BY_VALUE;
        count_eq(p, (uint16_t)v.col, 1);
    } else if ((range->n_arms > 0 && index_lists(r, g, range->arms, range->n_arms)) || index_lists(r, g, range, 1)) {
        g->index = BY_LIST;
    } else if (is_restricted && v.n_in == 0) {
        g->index = BY_INTERVAL;
        kl_intervals_add(&interval_col(p, (uint16_t)v.col)->intervals, lower_bound(&v), kl_value_order(&v.hi), g);
    } else {
        g->index = UNCONSTRAINED;
        kl_intervals_add(&p->unconstrained, 0, UINT64_MAX, g);
    }
    return g;
}

/* Removes a group from the indexes of its partition. */
static void unindex_group(struct kl_live__registry *r, struct kl_live__group *g) {
    const struct kl_predicate_range *range = kl_live__query_range(g->query, subquery_of(g));
    struct kl_live__partition *p = g->part;
    kl_live__map_remove(&r->eq, &g->link);
    remove_in_values(r, g);
    if (g->index == UNCONSTRAINED) {
        kl_intervals_remove(&p->unconstrained, 0, g);
    } else if (g->index == BY_VALUE) {
        count_eq(p, (uint16_t)range->col, -1);
    } else if (g->index == BY_INTERVAL) {
        struct kl_arena_mark mark = kl_arena_mark(&r->arena);
        const struct kl_range_values v = eval_range(r, g, range);
        struct kl_live__interval_col *c = interval_col(p, (uint16_t)range->col);
        kl_intervals_remove(&c->intervals, lower_bound(&v), g);
        if (c->intervals.n_blocks == 0) {
            *c = p->range[--p->n_range];
        }
        kl_arena_rewind(&r->arena, mark);
    }
}

void kl_live__registry_add_key(
    struct kl_live__registry *r, struct kl_live__group *g, unsigned subquery, const struct kl_val *key) {
    const struct kl_predicate_range *range = kl_live__query_range(g->query, NULL);
    for (size_t i = 0; g->index == BY_LIST && i <= range->n_arms; i++) {
        const struct kl_predicate_range *one = i < range->n_arms ? &range->arms[i] : range;
        struct kl_val value;
        if (one->in_set != NULL && one->in_set->index == subquery &&
            kl_val_cast(key, g->query->plan->table->cols[one->col].type, KL_CAST_EXPLICIT, &r->arena, &value, NULL) ==
                KL_OK) {
            add_in_value(r, g, one->col, &value);
        }
    }
}

static void leave_partition(struct kl_live__registry *r, struct kl_live__group *g) {
    g->part->n_observers -= g->subquery == 0 && g->query->operations != 0;
    remove_listener(r, g->part);
    g->part = NULL;
}

struct kl_live__group *kl_live__registry_add(struct kl_live__registry *r, struct kl_live__group *g) {
    const struct kl_plan *plan = g->query->plan;
    if (g->part != NULL) {
        return g;
    }
    g->part = add_listener(r, plan->table->id, kl_live__query_owner(g->query));
    g->part->n_observers += g->query->operations != 0;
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
    struct kl_live__policy_sets *x = g->policy_sets;
    size_t n = g->query->plan->n_subqueries;
    if (sets == x->active) {
        return;
    }
    for (size_t i = 0; i <= n; i++) {
        unindex_group(r, i < n ? &x->watchers[i] : g);
    }
    kl_sets_unref(x->active);
    x->active = kl_sets_ref(sets);
    for (size_t i = 0; i <= n; i++) {
        index_group(r, i < n ? &x->watchers[i] : g);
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

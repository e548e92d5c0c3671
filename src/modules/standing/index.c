/* Index that finds the queries that a row may match, based on the row's values:
 *
 *     table, user --> partition --> patterns   (columns that a filter pins by equality, plus one that it bounds)
 *     pattern, hash of the pinned values --> intervals over the bounded column, one per query
 *
 * A row therefore costs one lookup per pattern, regardless of how many queries share the pattern. One IN list per query
 * counts as an equality, and the query is indexed under each of its values. A filter with no usable condition has the
 * empty pattern, which matches every row. */
#include "base/intervals.h"
#include "modules/standing/internal.h"
#include "sql/exec/reads.h"

#include <stdlib.h>

#define PINNED_MAX 4
#define LIST_MAX 256

struct columns {
    int16_t pinned[PINNED_MAX], n_pinned;
    int16_t bounded; /* column that is restricted to a range, or -1 if there is none */
};
struct pattern {
    struct pattern *next;
    struct columns columns;
    size_t n_queries;
};
struct kl__standing_partition {
    struct pattern *patterns;
    struct kl__standing_index_node *nodes; /* list of the partition's queries; never empty */
};
struct kl__standing_index_node {
    struct kl__standing_query *query;
    struct kl__standing_index_node *next, **link;
    struct pattern *pattern;
    uint64_t lo;
    size_t n_hashes;
    uint64_t hashes[];
};
struct bucket_key {
    const struct pattern *pattern;
    uint64_t hash;
};

#define PARTITION_KEY_BYTES (sizeof(uint32_t) + 1 + KL_USER_ID_MAX)

static struct kl_slice partition_key(
    uint32_t table, struct kl_slice user, bool limited, char buffer[PARTITION_KEY_BYTES]) {
    memcpy(buffer, &table, sizeof(table));
    buffer[sizeof(table)] = limited;
    if (user.len > 0) {
        memcpy(buffer + sizeof(table) + 1, user.ptr, user.len);
    }
    return kl_slice(buffer, sizeof(table) + 1 + user.len);
}

struct kl__standing_partition *kl__standing_index_partition(
    const struct kl__standing_index *x, uint32_t table, struct kl_slice user, bool limited) {
    char buffer[PARTITION_KEY_BYTES];
    return kl_map_get(&x->partitions, partition_key(table, user, limited, buffer));
}

struct kl_table *kl__standing_index_table(const struct kl__standing_partition *p) {
    return p->nodes->query->bound.plan->table;
}

static uint64_t mix_value(uint64_t hash, const struct kl_val *v) {
    hash = (hash ^ kl_val_hash(v)) * 0x9E3779B97F4A7C15u;
    return hash ^ hash >> 32;
}

/* ---- adding and removing queries ---- */

/* The columns and values under which a query is indexed. */
struct filter_terms {
    struct columns columns;
    const struct kl_range_values *pinned[PINNED_MAX], *bounded;
    size_t n_hashes; /* number of buckets that the query is added to; 0 if no row can match */
};

/* Chooses the filter conditions to index: up to PINNED_MAX equalities, at most one of which is an IN list, and one
 * range, preferably with both bounds. */
static struct filter_terms choose_columns(const struct kl_range_values *ranges) {
    struct filter_terms d = {.columns.bounded = -1, .n_hashes = 1};
    for (const struct kl_range_values *r = ranges; r != NULL && d.n_hashes > 0; r = r->next) {
        bool fits = r->n_in == 1 || (r->n_in > 1 && r->n_in <= LIST_MAX && d.n_hashes == 1);
        if (r->none) {
            d.n_hashes = 0;
        } else if (fits && d.columns.n_pinned < PINNED_MAX) {
            d.pinned[d.columns.n_pinned] = r;
            d.columns.pinned[d.columns.n_pinned++] = r->col;
            d.n_hashes *= r->n_in;
        } else if (r->n_in == 0 && (d.bounded == NULL || (!r->lo.null && !r->hi.null))) {
            d.bounded = r;
            d.columns.bounded = r->col;
        }
    }
    return d;
}

static struct pattern *acquire_pattern(struct kl__standing_partition *p, const struct columns *columns) {
    struct pattern *s = p->patterns;
    while (s != NULL && memcmp(&s->columns, columns, sizeof(*columns)) != 0) {
        s = s->next;
    }
    if (s == NULL) {
        s = kl_xcalloc(1, sizeof(*s));
        *s = (struct pattern){.next = p->patterns, .columns = *columns};
        p->patterns = s;
    }
    s->n_queries++;
    return s;
}

static void release_pattern(struct kl__standing_partition *p, struct pattern *s) {
    struct pattern **at = &p->patterns;
    if (--s->n_queries > 0) {
        return;
    }
    while (*at != s) {
        at = &(*at)->next;
    }
    *at = s->next;
    free(s);
}

/* Adds the query's interval to the hash bucket of each combination of values that its equality conditions allow, and
 * records the hashes in `node` for removal. */
static void add_to_buckets(
    struct kl__standing_index *x, struct kl__standing_index_node *node, const struct filter_terms *d) {
    const struct kl_range_values *b = d->bounded;
    uint64_t hi = b != NULL && !b->hi.null ? kl_value_order(&b->hi) : UINT64_MAX;
    node->lo = b != NULL && !b->lo.null ? kl_value_order(&b->lo) : 0;
    for (size_t i = 0; i < d->n_hashes; i++) {
        struct bucket_key key = {node->pattern, 0};
        for (int k = 0; k < d->columns.n_pinned; k++) {
            key.hash = mix_value(key.hash, &d->pinned[k]->in[d->pinned[k]->n_in > 1 ? i : 0]);
        }
        struct kl_intervals *bucket = kl_map_get(&x->buckets, kl_slice(&key, sizeof(key)));
        if (bucket == NULL) {
            bucket = kl_xcalloc(1, sizeof(*bucket));
            kl_map_put(&x->buckets, kl_slice(&key, sizeof(key)), bucket);
        }
        kl_intervals_add(bucket, node->lo, hi, node->query);
        node->hashes[node->n_hashes++] = key.hash;
    }
}

void kl__standing_index_add(struct kl__standing_index *x, struct kl__standing_query *q, struct kl_arena *scratch) {
    const struct kl_plan *plan = q->bound.plan;
    const struct kl_range_values *ranges;
    struct kl_steps steps;
    struct kl_eval ev = kl_standing_eval(&q->bound, scratch, &steps);
    const struct filter_terms d = choose_columns(kl_standing_ranges(plan, &ev, &ranges) == KL_OK ? ranges : NULL);
    char buffer[PARTITION_KEY_BYTES];
    struct kl_slice key = partition_key(plan->table->id, q->definition.user, q->definition.is_limited, buffer);
    struct kl__standing_partition *p = kl_map_get(&x->partitions, key);
    if (p == NULL) {
        p = kl_xcalloc(1, sizeof(*p));
        kl_map_put(&x->partitions, key, p);
    }
    struct kl__standing_index_node *node = kl_xmalloc(sizeof(*node) + d.n_hashes * sizeof(uint64_t));
    *node = (struct kl__standing_index_node){
        .query = q, .next = p->nodes, .link = &p->nodes, .pattern = acquire_pattern(p, &d.columns)};
    if (node->next != NULL) {
        node->next->link = &node->next;
    }
    p->nodes = q->index_node = node;
    add_to_buckets(x, node, &d);
}

void kl__standing_index_remove(struct kl__standing_index *x, struct kl__standing_query *q) {
    struct kl__standing_index_node *node = q->index_node;
    char buffer[PARTITION_KEY_BYTES];
    if (node == NULL) {
        return;
    }
    for (size_t i = 0; i < node->n_hashes; i++) {
        const struct bucket_key key = {node->pattern, node->hashes[i]};
        struct kl_intervals *bucket = kl_map_get(&x->buckets, kl_slice(&key, sizeof(key)));
        kl_intervals_remove(bucket, node->lo, q);
        if (bucket->n_blocks == 0) {
            free(kl_map_del(&x->buckets, kl_slice(&key, sizeof(key))));
        }
    }
    struct kl_slice key = partition_key(q->bound.plan->table->id, q->definition.user, q->definition.is_limited, buffer);
    struct kl__standing_partition *p = kl_map_get(&x->partitions, key);
    release_pattern(p, node->pattern);
    *node->link = node->next;
    if (node->next != NULL) {
        node->next->link = node->link;
    }
    if (p->nodes == NULL) {
        free(kl_map_del(&x->partitions, key));
    }
    free(node);
    q->index_node = NULL;
}

/* ---- lookup ---- */

static void add_found(void *list, void *query) { kl__standing_list_add(list, query); }

enum kl_rc kl__standing_index_find(const struct kl__standing_index *x, const struct kl__standing_partition *p,
    const struct kl_row_view *row, struct kl_arena *arena, struct kl__standing_list *out) {
    const struct kl_table *t = kl__standing_index_table(p);
    for (const struct pattern *s = p->patterns; s != NULL; s = s->next) {
        const struct columns *c = &s->columns;
        struct bucket_key key = {s, 0};
        struct kl_val v = kl_val_bool(false);
        for (int i = 0; !v.null && i < c->n_pinned; i++) {
            KL_TRY(kl_table_get(t, row, (unsigned)c->pinned[i], arena, &v));
            key.hash = v.null ? 0 : mix_value(key.hash, &v);
        }
        const struct kl_intervals *bucket = v.null ? NULL : kl_map_get(&x->buckets, kl_slice(&key, sizeof(key)));
        if (bucket != NULL && c->bounded >= 0) {
            KL_TRY(kl_table_get(t, row, (unsigned)c->bounded, arena, &v));
        }
        if (bucket != NULL && !v.null) {
            kl_intervals_find(bucket, c->bounded >= 0 ? kl_value_order(&v) : 0, add_found, out);
        }
    }
    return KL_OK;
}

void kl__standing_index_list(const struct kl__standing_partition *p, struct kl__standing_list *out) {
    for (const struct kl__standing_index_node *node = p->nodes; node != NULL; node = node->next) {
        kl__standing_list_add(out, node->query);
    }
}

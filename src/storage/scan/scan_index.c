/* Reads rows by primary key or index ranges, and switches to a cheaper access path at run time.
 *
 * For an unordered path, the choice is made before the first row: the planned path, the alternative with the fewest
 * entries, or a partition scan. If many rows must be fetched, they are fetched in _seq order.
 *
 * An ordered path is efficient only if the LIMIT is reached early, so the index scan tracks how many rows pass the
 * filter. If the rest of the index scan is likely to cost more than the fallback path, the remaining rows are read by
 * the fallback and sorted (scan_sorted.c). The consumer receives the same rows in the same order, so nothing needs to
 * be buffered or restarted.
 *
 * If an ordered path's archived rows are scattered over row groups, they are read ahead (read_ahead.h). If they are
 * stored in key order, their entries may not be needed (key_runs.h).
 *
 * A deterministic scan (deterministic.h) returns only the rows that all of its candidate paths contain. If it is
 * unordered and has a choice, it returns them in _seq order.
 *
 * Entries and rows are read from one snapshot (the caller's, or one taken here), or through the writer thread's batch.
 * An entry without its row therefore indicates corruption. */
#include "base/budget.h"
#include "sql/expr/node.h"
#include "sql/plan/hidden_rows.h"
#include "sql/plan/skip.h"
#include "storage/scan/deterministic.h"
#include "storage/scan/index_only.h"
#include "storage/scan/key_runs.h"
#include "storage/scan/loop_misses.h"
#include "storage/scan/path_entries.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/read_ahead.h"
#include "storage/scan/scan_internal.h"
#include "storage/scan/scan_search.h"

#include <stdlib.h>

#define FEW_ENTRIES 32 /* a path with at most this many entries is used without considering alternatives */
/* number of index entries read between two decisions on whether to switch to a cheaper access path */
#define DECISION_INTERVAL 64
#define SMALL_TABLE 256 /* a partition scan is not considered for this many rows or fewer */
/* Maximum number of index entries that are counted in the store to estimate a path's cost before the first row is
 * returned. */
#define STORE_COUNT 4096
#define UNKNOWN_ROWS 20000 /* assumed number of rows for a path that has not been counted */
#define LIST_MAX 1000000   /* maximum entries that are sorted by _seq at once */
#define SORT_COST 2        /* cost of adding one row to the heap or the sorted list */
/* A batched partition scan reads this many rows for the cost of one row-by-row read. Rows that fail its filter cost far
 * less still. */
#define BATCH_SHARE 2
#define SAMPLED_ROWS (4 * DECISION_INTERVAL) /* number of tested rows from which their pass rate is trusted */
#define SELECTIVE_SHARE 8                    /* a filter is selective if fewer than one in this many rows pass */
#define SCATTERED_JUMPS 16 /* minimum number of changes of the row group from which archived rows count as scattered */
#define SCATTERED_COST 96  /* cost of an entry whose row needs a block of its own */
#define AHEAD_ROWS_MIN 256 /* fewer rows rarely share a block, so they are not read ahead */
#define AHEAD_BYTES_MAX ((size_t)128 << 20)
#define AHEAD_SHARE 3 /* the rows that are read ahead take at most this fraction of the memory limit */
#define ARENA_BYTES ((size_t)256 << 20)
#define NEVER UINT64_MAX

enum mode {
    CHOOSING,
    STREAMING,
    LISTING,   /* entries are read in groups, and each group is sorted by _seq */
    SORTED,    /* entries are taken in order from a heap that holds all remaining matches */
    SEQ_ORDER, /* the rows of one candidate path are taken from `by_seq` */
    DELEGATED, /* another source supplies the rows */
};

/* A candidate access path and its estimated cost. */
struct candidate {
    const struct kl_access_path *path; /* the path, or NULL for a partition scan */
    uint64_t rows, cost;               /* estimated rows and cost; the cost is NEVER if the path is not viable */
};

struct range_scan {
    struct kl__row_source base;
    struct kl_engine *engine;
    struct kl_scan scan;
    const struct kl_range_values *caller_ranges; /* the filter_ranges that the caller passed in */
    struct kl_snapshot *own_snap;
    struct kl_eval ev;     /* copy of the caller's evaluation context that uses `arena` and `sets` */
    struct kl_arena arena; /* holds data that depends on the current parameter values; reset by each rescan */
    struct kl_expr_set *sets;
    struct kl__fetch fetch;
    bool needs_row, is_rescan;
    struct kl__index_only *index_only; /* NULL unless the planned path's entries contain all needed columns */
    bool is_from_entry;                /* the current row is in `index_only` instead of base.view */
    enum mode mode;

    struct kl__path_entries planned;
    /* entries of the alternative paths, used for counting; NULL until first needed */
    struct kl__path_entries *alternatives;
    /* bitmasks of the alternative access paths that were opened, and of those that failed to open */
    unsigned alternatives_opened, alternatives_failed;
    const struct kl__found *found; /* the result of the alternative that is a search, or NULL if it is unavailable */
    struct kl_source *delegate;
    struct kl__heap heap; /* the heap in SORTED mode, or the list sorted by _seq in LISTING mode */
    size_t listed, list_max;
    struct kl__read_ahead ahead;
    uint64_t ahead_at; /* value of `n_taken` from which reading ahead is tried again */
    struct kl__key_runs runs;
    bool may_have_runs;
    struct kl__loop_misses *misses; /* set once an event loop tries to read a partition with archived rows */
    bool is_scattered; /* most archived rows of an ordered path were in another row group than their predecessor */

    /* state of a deterministic scan */
    const struct kl_access_path *forced; /* the path to read regardless of any count, or NULL */
    unsigned alternatives_tested;        /* bitmask of the alternative paths whose ranges each row must be in */
    struct kl__seq_order by_seq;
    struct kl_budget own_budget; /* replaces the statement's budget, which must not be charged for hidden rows */

    /* progress of the index scan */
    uint64_t n_read, n_discarded; /* number of entries read, and how many of their rows were discarded */
    uint64_t n_taken, n_skipped;  /* number of entries whose rows were requested, and that an OFFSET has skipped */
    uint64_t tested, passed;      /* number of rows tested by the residual filter, and how many passed */
    /* values of `n_read` at which to reconsider the access path, and to count the entries of the alternative paths
     * again */
    uint64_t decide_at, count_at;
    uint64_t n_planned; /* estimated entries on the planned path, or NEVER if unknown */
    struct candidate fallback;
    int16_t slots[];
};

static bool has_order(const struct kl_access_path *p) { return p->ordered || p->n_ordered > 0; }

/* Returns true if the path combines ranges of several indexes, so that it can find a row twice. */
static bool is_union(const struct kl_access_path *p) { return p->n_arms > 0 && p->index_id == 0 && !p->by_key; }

/* Returns true if `rc` means that the statement must be aborted or moved to another thread or executor. */
static bool must_stop(enum kl_rc rc) { return kl__needs_pool(rc) || rc == KL_E_TIMEOUT || rc == KL_E_CANCELLED; }

enum kl_rc kl__scan_charge_discarded(const struct kl_scan *scan, struct kl_eval *ev, uint64_t n, struct kl_err *err) {
    if (n > kl__limits(scan->thread)->max_entries) {
        return KL_E_NEEDS_POOL;
    }
    KL_TRY(kl_eval_spend(ev, KL_COST_ENTRY));
    return n % 256 == 0 && scan->until != NULL ? kl_deadline_check(scan->until, err) : KL_OK;
}

static bool charge_memory(struct range_scan *s, size_t n_entries) {
    return kl__path_entries_charge(&s->planned, s->arena.used + n_entries * sizeof(*s->heap.list));
}

/* ---- cost estimates ---- */

static double pass_rate(const struct range_scan *s) { return (double)(s->passed + 1) / (double)(s->tested + 1); }

static bool is_selective(const struct range_scan *s) { return s->passed * SELECTIVE_SHARE < s->tested; }

/* Returns the cost of reading one entry and its row, in units of one row of a partition scan. Uncached rows cost more,
 * because they require random access to the store or to files. */
static uint64_t entry_cost(const struct range_scan *s) {
    if (kl__path_entries_in_memory(&s->planned) && s->fetch.stamp != 0) {
        return KL_COST_ENTRY;
    }
    return s->is_scattered ? SCATTERED_COST : KL_COST_STORED_ENTRY;
}

/* Estimates the cost of a path by counting its entries. Counting in the store requires reading, so it stops at
 * store_max. The cost is NEVER if the path is unbounded or the count reaches its limit. */
static struct candidate estimate_path(
    struct range_scan *s, struct kl__path_entries *x, uint64_t max, uint64_t store_max) {
    struct candidate w = {.path = x->path, .cost = NEVER};
    struct kl_err ignored = {0};
    max = kl__path_entries_in_memory(x) ? max : KL_MIN(max, store_max);
    if (!x->unbounded && kl__path_entries_estimate(x, max, &w.rows, &ignored) == KL_OK && w.rows < max) {
        w.cost = w.rows * (entry_cost(s) + (is_union(x->path) ? SORT_COST : 0)) + x->n_ranges * KL_COST_LOOKUP;
    }
    return w;
}

/* Returns true if an alternative has key ranges that the scan may use. Those of a skip scan depend on hidden rows. */
static bool has_usable_ranges(const struct range_scan *s, const struct kl_access_path *alternative) {
    return alternative->search == NULL && !(s->base.is_deterministic && kl_access_skips(alternative));
}

/* Computes the ranges of alternative path number i, and records whether that has failed. */
static enum kl_rc begin_alternative(struct range_scan *s, size_t i, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path;
    if (s->alternatives == NULL) {
        s->alternatives = kl_xcalloc(p->n_alternatives, sizeof(*s->alternatives));
        for (size_t k = 0; k < p->n_alternatives; k++) {
            s->alternatives[k] = (struct kl__path_entries){.engine = s->engine,
                .scan = &s->scan,
                .path = &p->alternatives[k],
                .plan_checked = s->planned.plan_checked};
        }
    }
    enum kl_rc rc = kl__path_entries_begin(&s->alternatives[i], &s->ev, err);
    s->alternatives_opened |= 1u << i;
    s->alternatives_failed |= (unsigned)(rc != KL_OK) << i;
    return rc;
}

/* Opens alternative path number i on first use, and returns its entries. Returns NULL if it has no usable ranges, if
 * its index has been dropped, or if its values cannot be evaluated, which the statement's filter will report. */
static struct kl__path_entries *open_alternative(struct range_scan *s, size_t i) {
    if (!has_usable_ranges(s, &s->planned.path->alternatives[i])) {
        return NULL;
    }
    if (!(s->alternatives_opened >> i & 1)) {
        struct kl_err ignored = {0};
        (void)begin_alternative(s, i, &ignored);
    }
    return s->alternatives_failed >> i & 1 ? NULL : &s->alternatives[i];
}

/* Replaces *best with the cheapest alternative path, if one costs less. Skip scans are expensive to count, so they are
 * ignored until an ordered index scan has read some entries. */
static void consider_alternatives(struct range_scan *s, uint64_t store_max, struct candidate *best) {
    if (s->found != NULL && s->found->n * entry_cost(s) < best->cost) {
        *best = (struct candidate){kl__search_alternative(s->planned.path), s->found->n, s->found->n * entry_cost(s)};
    }
    for (size_t i = 0; i < s->planned.path->n_alternatives && (best->cost == NEVER || best->rows > FEW_ENTRIES); i++) {
        bool postponed =
            s->n_read == 0 && has_order(s->planned.path) && kl_access_skips(&s->planned.path->alternatives[i]);
        struct kl__path_entries *x = postponed ? NULL : open_alternative(s, i);
        uint64_t max = best->cost == NEVER ? NEVER : best->cost / entry_cost(s);
        struct candidate w = x != NULL ? estimate_path(s, x, max, store_max) : *best;
        *best = w.cost < best->cost ? w : *best;
    }
}

/* Replaces *best with a partition scan if that costs less, assuming that it reads `share` rows for the cost of one.
 * This requires the row count, which is known for a cached partition and for archived rows. A scan of the latter pays
 * only if few of them have to be fetched again. */
static void consider_partition_scan(struct range_scan *s, uint64_t share, struct candidate *best) {
    struct kl_err ignored = {0};
    uint64_t rows = 0;
    if (best->cost <= SMALL_TABLE) {
        return;
    }
    if (s->is_scattered && is_selective(s)) {
        rows = kl__archived_rows(&s->fetch.partition, &rows, &ignored) == KL_OK ? rows : 0;
    } else if (!kl__path_entries_in_memory(&s->planned)) {
        bool known = s->fetch.stamp != 0;
        rows = known ? kl__cached_partition_size(s->engine->cache.partitions, s->scan.table, s->scan.user) : 0;
    } else if (kl__entries_count(s->planned.open[0].entries, (struct kl__key_range){0}, best->cost * share, &rows,
                   &ignored) != KL_OK) {
        return;
    }
    if (rows > SMALL_TABLE && rows * KL_COST_ROW < best->cost * share) {
        *best = (struct candidate){.rows = rows, .cost = rows * KL_COST_ROW / share};
    }
}

/* Picks the planned path, the partition scan or an alternative at random, for the test setting
 * execution.random_ways. */
static struct candidate pick_random_path(struct range_scan *s) {
    size_t i = kl_eval_pick(&s->ev, s->planned.path->n_alternatives + 2, 0);
    const struct kl__path_entries *x = i < 2 ? &s->planned : open_alternative(s, i - 2);
    return (struct candidate){.path = i == 1 || x == NULL ? NULL : x->path};
}

/* Opens a source for the path `by`, or a partition scan if `by` is NULL. */
static enum kl_rc open_candidate(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *by,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    return by != NULL ? kl__scan_ranges(e, scan, by, ev, ret, err) : kl__scan_tiers(e, scan, ret, err);
}

/* ---- unordered paths ---- */

/* Returns the cheapest of the planned path, its alternatives and a partition scan. The counting limit grows in steps,
 * so that a selective path is found without counting the large ones. */
static struct candidate cheapest_path(struct range_scan *s) {
    const struct kl_access_path *p = s->planned.path;
    /* count fewer index entries on an event loop or a writer thread */
    uint64_t store_max = kl__limits(s->scan.thread)->may_wait ? STORE_COUNT : STORE_COUNT / 8;
    bool is_inner = s->is_rescan || (p->n_eq > 0 && p->eq[0]->flags & (KL_EXPR_ROW | KL_EXPR_OUTER_PARAM));
    /* no partition scan with a LIMIT, where a few rows are likely to suffice, or for the inner table of a join, which
     * the join materializes itself */
    bool may_scan = p->limit == NULL && !is_inner && !s->base.is_deterministic;
    struct candidate best = {.cost = NEVER};
    bool has_choice =
        p->n_alternatives > 0 || s->planned.unbounded || (may_scan && kl__path_entries_in_memory(&s->planned));
    if (!has_choice) {
        return (struct candidate){.path = p};
    }

    for (uint64_t max = DECISION_INTERVAL; best.cost == NEVER && max <= store_max; max *= 8) {
        best = estimate_path(s, &s->planned, NEVER, max);
        consider_alternatives(s, max, &best);
    }
    if (best.cost == NEVER) {
        return (struct candidate){.path = s->planned.unbounded ? NULL : p};
    }

    if (may_scan) {
        bool in_batches = kl__path_entries_in_memory(&s->planned) && s->fetch.stamp != 0 &&
                          s->scan.thread != KL_THREAD_LOOP && s->scan.policy_filter == NULL;
        consider_partition_scan(s, in_batches ? BATCH_SHARE : 1, &best);
    }
    return best;
}

static enum kl_rc open_delegate(struct range_scan *s, const struct kl_access_path *by, struct kl_err *err) {
    struct kl_scan scan = s->scan;
    scan.newest_likely = s->planned.path->newest_likely;
    KL_TRY(open_candidate(s->engine, &scan, by, &s->ev, &s->delegate, err));
    s->delegate->n_first = s->base.source.n_first;
    s->mode = DELEGATED;
    return KL_OK;
}

static int compare_by_seq(const void *a, const void *b) {
    return kl__compare_seqs(
        &((const struct kl__heap_item *)a)->entry.seq, &((const struct kl__heap_item *)b)->entry.seq);
}

/* Reads the next list_max entries and sorts them by _seq; next_listed skips the duplicates. Lowers list_max if the
 * memory budget cannot cover more entries. */
static enum kl_rc fill_list(struct range_scan *s, struct kl_err *err) {
    struct kl__heap *h = &s->heap;
    enum kl_rc rc = KL_OK;
    for (h->n = s->listed = 0; h->n < s->list_max && (rc = kl__path_entries_next(&s->planned, err)) == KL_OK; h->n++) {
        if (h->n > kl__limits(s->scan.thread)->max_listed) {
            return KL_E_NEEDS_POOL;
        }
        if (h->n % 4096 == 4095 && s->scan.until != NULL) {
            KL_TRY(kl_deadline_check(s->scan.until, err));
        }
        if (h->n % 4096 == 4095 && !charge_memory(s, h->n)) {
            s->list_max = h->n + 1;
        }
        KL_GROW(h->list, h->cap, h->n + 1);
        h->list[h->n].entry = s->planned.last;
    }
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    if (h->n > 1) {
        qsort(h->list, h->n, sizeof(*h->list), compare_by_seq);
    }
    return KL_OK;
}

static enum kl_rc next_listed(struct range_scan *s, struct kl__entry *ret, struct kl_err *err) {
    const struct kl__heap *h = &s->heap;
    if (s->listed == h->n) {
        s->list_max = KL_MIN(s->list_max * 4, (size_t)(kl__limits(s->scan.thread)->may_wait ? LIST_MAX : 1024));
        KL_TRY(fill_list(s, err));
    }
    if (h->n == 0) {
        return KL_E_END;
    }
    *ret = h->list[s->planned.backward ? h->n - 1 - s->listed : s->listed].entry;
    while (s->listed < h->n && h->list[s->planned.backward ? h->n - 1 - s->listed : s->listed].entry.seq == ret->seq) {
        s->listed++;
    }
    return KL_OK;
}

/* Chooses the access path and the read mode for an unordered path. A union of indexes must deduplicate all its entries
 * at once, and falls back to a partition scan if there are too many. */
static enum kl_rc choose_unordered(struct range_scan *s, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path;
    /* An index-only scan keeps its path: reading entries is cheaper than reading rows, and the caller's result may
     * depend on the entries alone. */
    struct candidate w;
    if (!s->needs_row || s->index_only != NULL || s->planned.n_ranges == 0) {
        w = (struct candidate){.path = p};
    } else if (s->ev.rng_state != NULL) {
        w = pick_random_path(s);
    } else {
        w = cheapest_path(s);
    }
    kl__record_path_stats(&s->scan, &(struct kl_path_stats){.path = p, .chosen = w.path, .times = 1});
    if (w.path != p) {
        return open_delegate(s, w.path, err);
    }

    /* If newer rows are preferred, read archived rows last, because most of their segments can then be skipped. */
    bool cheap = s->fetch.stamp != 0 || s->fetch.watermark > 0;
    s->fetch.backward = s->planned.backward = p->newest_likely && cheap;
    s->mode = is_union(p) ? LISTING : STREAMING;
    s->decide_at = s->needs_row && s->index_only == NULL && !is_union(p) ? DECISION_INTERVAL : NEVER;

    /* If a union fills the list, it may have more entries, and a second list could repeat rows of the first. No row has
     * been returned yet, so a partition scan can still take over. */
    s->list_max = LIST_MAX;
    if (is_union(p)) {
        KL_TRY(fill_list(s, err));
    }
    return s->heap.n == s->list_max ? open_delegate(s, NULL, err) : KL_OK;
}

/* ---- deterministic scans ---- */

/* Opens the alternatives that restrict the rows of a deterministic scan. If rows cannot be tested against one of the
 * candidates, the choice could be observed, so the path with the best score is forced instead. */
static enum kl_rc prepare_candidates(struct range_scan *s, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path;
    bool is_computed = kl__path_is_computed(s->scan.table, p);
    s->alternatives_tested = 0;
    s->forced = p;
    if (!s->needs_row || s->index_only != NULL || s->planned.n_ranges == 0) {
        return KL_OK;
    }

    for (size_t i = 0; i < p->n_alternatives; i++) {
        const struct kl_access_path *other = &p->alternatives[i];
        if (!has_usable_ranges(s, other)) {
            continue;
        }
        is_computed |= kl__path_is_computed(s->scan.table, other);
        if (!is_computed && kl_access_is_policy_set(other)) {
            continue; /* it contains every visible row */
        }
        enum kl_rc rc = begin_alternative(s, i, err);
        if (must_stop(rc)) {
            return rc;
        }
        if (rc != KL_OK) {
            kl_err_clear(err);
        } else {
            s->alternatives_tested |= 1u << i;
        }
    }

    if (!is_computed) {
        s->forced = NULL;
    } else if ((s->alternatives_tested & 1) && has_order(p) && p->alternatives[0].score >= p->score) {
        s->forced = &p->alternatives[0]; /* the planned path was chosen only for its order */
    }
    return KL_OK;
}

/* Returns KL_E_ROW_FILTERED unless every candidate path contains the current row. */
static enum kl_rc test_candidates(struct range_scan *s, struct kl_err *err) {
    const struct kl__path_entries *in_use = s->mode == SEQ_ORDER ? s->by_seq.entries : NULL;
    if (s->mode != STREAMING && in_use != &s->planned) {
        KL_TRY(kl__test_key_ranges(&s->base, &s->planned, err));
    }
    for (size_t i = 0; i < s->planned.path->n_alternatives; i++) {
        if ((s->alternatives_tested >> i & 1) && in_use != &s->alternatives[i]) {
            KL_TRY(kl__test_key_ranges(&s->base, &s->alternatives[i], err));
        }
    }
    return KL_OK;
}

/* Chooses how a deterministic scan reads an unordered path. The order of the rows follows from the plan and its
 * parameters, and counts decide only which path supplies them. */
static enum kl_rc choose_deterministic(struct range_scan *s, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path, *by = p;
    bool has_choice = s->forced == NULL && p->n_alternatives > 0 && has_usable_ranges(s, p->alternatives);
    if (has_choice) {
        by = (s->ev.rng_state != NULL ? pick_random_path(s) : cheapest_path(s)).path;
        by = by != NULL ? by : p;
    } else if (s->needs_row && s->planned.unbounded) {
        by = NULL;
    }
    kl__record_path_stats(&s->scan, &(struct kl_path_stats){.path = p, .chosen = by, .times = 1});
    if (by == NULL) {
        return open_delegate(s, NULL, err);
    }

    s->mode = has_choice || is_union(p) ? SEQ_ORDER : STREAMING;
    s->decide_at = NEVER;
    s->fetch.backward = p->newest_likely;
    s->planned.backward = p->newest_likely && s->mode == STREAMING;
    s->by_seq = (struct kl__seq_order){.entries = by == p ? &s->planned : &s->alternatives[by - p->alternatives],
        .backward = p->newest_likely,
        .keys = s->by_seq.keys,
        .cap = s->by_seq.cap};
    return KL_OK;
}

/* ---- ordered paths ---- */

static uint64_t eval_count(struct range_scan *s, const struct kl_expr *e, uint64_t none) {
    struct kl_val v;
    bool known = e != NULL && kl_expr_eval(e, &s->ev, &v, NULL) == KL_OK && !v.null && kl_type_is_integer(v.type);
    return known && v.i >= 0 ? KL_MIN((uint64_t)v.i, (uint64_t)UINT32_MAX) : none;
}

/* Returns the sum of the statement's LIMIT and OFFSET. */
static uint64_t rows_wanted(struct range_scan *s) {
    return eval_count(s, s->planned.path->limit, UINT32_MAX) + eval_count(s, s->planned.path->offset, 0);
}

/* Returns true if the rest of the index scan is likely to cost more than s->fallback. Before the first entry, matching
 * rows are assumed to be distributed evenly. Afterwards the observed pass rate of the residual filter is used. Because
 * matching rows may be clustered, the index scan always continues until it has spent a quarter of the fallback's
 * cost. */
static bool should_fall_back(struct range_scan *s) {
    double wanted = (double)rows_wanted(s);
    double unit_cost = (double)entry_cost(s), fallback_cost = (double)s->fallback.cost,
           spent = (double)s->n_read * unit_cost;
    double all = s->n_planned != NEVER ? (double)s->n_planned : UNKNOWN_ROWS + 4.0 * (double)s->n_read;
    double left = all - (double)s->n_read, rate = pass_rate(s);
    if (s->n_read == 0) {
        double rows = (double)s->fallback.rows;
        return s->fallback.rows <= FEW_ENTRIES ||
               fallback_cost + rows * SORT_COST / 2 < KL_MIN(all, wanted * all / rows) * unit_cost;
    }
    double missing = wanted > (double)s->passed && spent < fallback_cost ? wanted - (double)s->passed : left;
    double sorted = KL_MIN(left * rate, (double)s->fallback.rows) * SORT_COST;
    return spent * 4 >= fallback_cost && KL_MIN(left, missing / rate) * unit_cost > fallback_cost + sorted;
}

/* Updates s->fallback, the cheapest alternative to the ordered index scan, and schedules the next count. Cached indexes
 * are counted only twice: first for the alternatives, and later also for the partition scan. In the store, each call
 * counts a little further. */
static void estimate_fallback(struct range_scan *s) {
    struct kl_err ignored = {0};
    bool in_memory = kl__path_entries_in_memory(&s->planned);
    consider_alternatives(s, KL_MAX((uint64_t)8 * DECISION_INTERVAL, 8 * s->n_read), &s->fallback);
    if (s->n_read > 0) {
        consider_partition_scan(s, 1, &s->fallback);
    }
    bool needs_estimate = s->fallback.cost != NEVER && s->fallback.rows > FEW_ENTRIES && s->n_planned == NEVER;
    if (needs_estimate && in_memory &&
        kl__path_entries_estimate(&s->planned, NEVER, &s->n_planned, &ignored) != KL_OK) {
        s->n_planned = NEVER;
    }
    if (s->n_read == 0) {
        s->count_at = 2 * DECISION_INTERVAL;
    } else {
        s->count_at = in_memory ? NEVER : 4 * s->n_read;
    }
}

/* Reads the remaining rows by the path `w`, sorts them, and switches to SORTED mode. If that fails, the index scan
 * continues, unless the statement must stop or the entries are not in the required order. */
static enum kl_rc sort_rest(struct range_scan *s, struct candidate w, struct kl_err *err) {
    struct kl__sort_options options = {.open = open_candidate,
        .path = s->planned.path,
        .by = w.path,
        .found = w.path != NULL && w.path->search != NULL ? s->found : NULL,
        .after = s->n_read > 0 ? &s->planned.last : NULL};
    if (w.rows > kl__limits(s->scan.thread)->max_entries) {
        return KL_E_NEEDS_POOL;
    }
    KL_TRY(kl_eval_spend(&s->ev, w.cost));

    struct kl_arena_mark mark = kl_arena_mark(&s->arena);
    enum kl_rc rc = kl__sort_rows(s->engine, &s->scan, &options, &s->ev, &s->heap, err);
    if (rc == KL_OK && !charge_memory(s, s->heap.n)) {
        rc = kl_fail_memory(err);
    }

    s->decide_at = NEVER; /* the sort is attempted only once */
    if (rc == KL_OK) {
        s->mode = SORTED;
        kl__record_path_stats(
            &s->scan, &(struct kl_path_stats){.path = options.path, .chosen = options.path, .times = -1});
        kl__record_path_stats(
            &s->scan, &(struct kl_path_stats){
                          .path = options.path, .chosen = options.by, .times = 1, .abandoned_entries = s->n_read});
    } else if (!must_stop(rc) && !s->planned.unmerged) {
        /* The sort failed because there are too many rows, or because of an error in a row that the index scan may
         * never reach. Continue with the index scan. */
        free(s->heap.list);
        s->heap = (struct kl__heap){0};
        kl_arena_rewind(&s->arena, mark);
        kl_err_clear(err);
        return KL_OK;
    }
    return rc;
}

/* Decides whether to continue the ordered index scan or to read the remaining rows by the cheapest other path and sort
 * them, and schedules the next decision. */
static enum kl_rc decide_ordered(struct range_scan *s, struct kl_err *err) {
    s->decide_at =
        s->n_read + (s->ev.rng_state != NULL ? 1 + kl_eval_pick(&s->ev, DECISION_INTERVAL, 0) : DECISION_INTERVAL);
    if (s->ev.rng_state != NULL) {
        struct candidate w = pick_random_path(s);
        return w.path != s->planned.path ? sort_rest(s, w, err) : KL_OK;
    }
    if (s->tested >= SAMPLED_ROWS && s->passed > s->tested / 2) { /* most rows pass the filter, so stay on this path */
        s->decide_at = NEVER;
        return KL_OK;
    }
    if (s->n_read >= s->count_at) {
        estimate_fallback(s);
    }
    bool has_estimate = s->n_read == 0 || s->tested > 0;
    return s->fallback.cost != NEVER && has_estimate && should_fall_back(s) ? sort_rest(s, s->fallback, err) : KL_OK;
}

/* Starts an ordered index scan and schedules the first check for a cheaper access path. If the key ranges cannot be
 * merged in order, sorts all rows instead. */
static enum kl_rc choose_ordered(struct range_scan *s, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path;
    bool may_fall_back = p->residual != NULL && s->needs_row && s->planned.n_ranges > 0 && s->forced == NULL;
    kl__record_path_stats(&s->scan, &(struct kl_path_stats){.path = p, .chosen = p, .times = 1});
    s->mode = STREAMING;
    s->fetch.backward = p->backward;
    s->may_have_runs = s->fetch.watermark > 0 && s->index_only == NULL && kl__limits(s->scan.thread)->may_wait &&
                       kl__may_have_key_runs(&s->planned);
    if (!may_fall_back) {
        s->decide_at = NEVER;
    } else if (p->n_alternatives > 0) {
        s->decide_at = 0;
    } else {
        s->decide_at = kl_eval_pick(&s->ev, DECISION_INTERVAL + 1, DECISION_INTERVAL);
    }
    s->count_at = p->n_alternatives > 0 ? 0 : 2 * DECISION_INTERVAL;
    if (s->forced != NULL && s->forced != p) {
        return sort_rest(s, (struct candidate){.path = s->forced}, err);
    }
    return s->planned.unmerged ? sort_rest(s, (struct candidate){.rows = UNKNOWN_ROWS, .cost = UNKNOWN_ROWS}, err)
                               : KL_OK;
}

/* ---- returning rows ---- */

/* Returns the next entry from the index, the list sorted by _seq or the sort heap. */
static enum kl_rc take_entry(struct range_scan *s, struct kl__entry *ret, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path;
    if (s->mode == LISTING) {
        return next_listed(s, ret, err);
    }
    if (s->mode == SEQ_ORDER) {
        *ret = (struct kl__entry){0};
        return kl__seq_order_next(&s->by_seq, &ret->seq, err);
    }
    if (s->mode == SORTED) {
        if (s->heap.n == 0) {
            return KL_E_END;
        }
        *ret = s->heap.list[0].entry;
        s->heap.list[0] = s->heap.list[--s->heap.n];
        kl__heap_sift(&s->heap, p, 0);
        return KL_OK;
    }
    KL_TRY(kl__path_entries_next(&s->planned, err));
    s->n_read++;
    *ret = s->planned.last;
    return KL_OK;
}

/* Returns the number of entries that an ordered scan is likely to need yet. Without a reliable estimate, the result is
 * a share of the entries so far, which bounds the wasted work. */
static size_t rows_to_read_ahead(struct range_scan *s) {
    const bool may_fall_back = s->decide_at != NEVER;
    if (may_fall_back && s->tested < SAMPLED_ROWS) {
        return 0;
    }
    const double rate = s->mode == SORTED ? 1 : pass_rate(s);
    const double found = (double)(s->n_skipped + s->passed) + (double)(s->n_taken - s->tested) * rate;
    const double missing = (double)rows_wanted(s) - found;
    if (s->planned.path->limit == NULL || missing <= 0 || (may_fall_back && is_selective(s))) {
        return s->n_taken / 2;
    }
    return (size_t)KL_MIN(rate < 1 ? missing / rate * 9 / 8 : missing, (double)UINT32_MAX);
}

/* Replaces s->ahead with the next rows, as many as are needed and fit into memory. Leaves it empty if they are few. */
static enum kl_rc read_ahead(struct range_scan *s, struct kl_err *err) {
    const size_t row_bytes = s->fetch.archived_bytes / s->fetch.n_archived * 9 / 8;
    const size_t each = row_bytes + KL__READ_AHEAD_ROW_BYTES;
    const size_t max_bytes = KL_MIN(kl_charge_limit(s->scan.arena->charge) / AHEAD_SHARE, AHEAD_BYTES_MAX);
    size_t n = KL_MIN(rows_to_read_ahead(s), max_bytes / each);
    kl__read_ahead_deinit(&s->ahead);
    while (n >= AHEAD_ROWS_MIN && !kl__read_ahead_reserve(&s->ahead, s->scan.arena->charge, n * each)) {
        n /= 2;
    }
    if (n < AHEAD_ROWS_MIN) {
        s->ahead_at = s->n_taken + DECISION_INTERVAL;
        return KL_OK;
    }

    struct kl__entry entry;
    enum kl_rc rc = KL_OK;
    while (s->ahead.n < n && (rc = take_entry(s, &entry, err)) == KL_OK) {
        kl__read_ahead_add(&s->ahead, entry.seq);
        if (s->ahead.n % 4096 == 0 && s->scan.until != NULL) {
            KL_TRY(kl_deadline_check(s->scan.until, err));
        }
    }
    if (rc == KL_E_END && s->ahead.n > 0) {
        s->decide_at = NEVER; /* no rows remain for another path */
    } else {
        KL_TRY(rc);
    }
    /* The rows of a short rest may be larger than the average. */
    const size_t bytes = KL_MIN(n, 2 * s->ahead.n) * row_bytes;
    return kl__read_ahead_fetch(&s->ahead, &s->fetch, (uint32_t)bytes, err);
}

/* Returns the next entry, after reconsidering the access path if that is due. */
static enum kl_rc next_entry(struct range_scan *s, struct kl__entry *ret, struct kl_err *err) {
    const struct kl_access_path *p = s->planned.path;
    const struct kl__fetch *f = &s->fetch;
    if (s->ahead.at == s->ahead.n && has_order(p)) {
        s->is_scattered |= f->n_jumps >= SCATTERED_JUMPS && f->n_jumps > f->n_archived / 2 && s->index_only == NULL &&
                           kl__limits(s->scan.thread)->may_wait;
        KL_TRY(s->n_read >= s->decide_at ? decide_ordered(s, err) : KL_OK);
        if (s->is_scattered) {
            KL_TRY(s->n_taken >= s->ahead_at ? read_ahead(s, err) : KL_OK);
        } else if (s->may_have_runs && s->mode == STREAMING && s->n_taken > KL__KEY_RUN_ROWS_MIN) {
            s->ahead.at = s->ahead.n = 0;
            KL_TRY(kl__key_runs_follow(&s->runs, &s->planned, f, &s->ahead, err));
            s->n_read += s->ahead.n;
        }
    } else if (!has_order(p) && s->n_read >= s->decide_at) {
        /* The unordered path has many entries. Unless the rows are cached, fetch the rest in _seq order, in which they
         * are stored. */
        s->mode = f->stamp == 0 ? LISTING : STREAMING;
        s->list_max = p->limit != NULL ? DECISION_INTERVAL : LIST_MAX;
        s->decide_at = NEVER;
    }

    s->n_taken++;
    if (s->ahead.at < s->ahead.n) {
        *ret = kl__read_ahead_take(&s->ahead);
        return KL_OK;
    }
    return take_entry(s, ret, err);
}

/* Tests the current row against the residual filter, and returns KL_E_ROW_FILTERED if it does not match. If the
 * evaluation fails, the row is accepted, so that the caller's own filter reports the error. */
static enum kl_rc test_residual(struct range_scan *s, struct kl_val *row, struct kl_err *err) {
    const struct kl_residual_filter *residual = s->planned.path->residual;
    const struct kl_val *outer = s->ev.row;
    struct kl_arena_mark mark = kl_arena_mark(&s->arena);
    size_t n_filled = s->base.source.n_first;
    bool passes;
    if (n_filled < residual->n_slots) {
        KL_TRY(kl__row_source_fill(&s->base.source, n_filled, residual->n_slots, row, err));
    }
    s->ev.row = row;
    enum kl_rc rc = kl_expr_test_row(residual->test, &s->ev, &passes, err);
    s->ev.row = outer;
    kl_arena_rewind(&s->arena, mark);

    if (rc == KL_OK) {
        return passes ? KL_OK : KL_E_ROW_FILTERED;
    }
    if (must_stop(rc)) {
        return rc;
    }
    kl_err_clear(err);
    return KL_OK;
}

/* Decodes the first slots from the entry itself if possible, and otherwise from its row. */
static enum kl_rc decode_entry(struct range_scan *s, struct kl__entry *entry, struct kl_val *row, struct kl_err *err) {
    enum kl_rc rc = s->index_only != NULL ? kl__index_only_read(s->index_only, &s->base, entry, err) : KL_E_DECLINED;
    s->is_from_entry = rc == KL_OK;
    if (s->is_from_entry) {
        kl__index_only_fill(s->index_only, &s->base, 0, s->base.source.n_first, row);
    }
    if (rc != KL_E_DECLINED) {
        return rc;
    }

    if (entry->row.ptr == NULL) {
        KL_TRY(kl__fetch_row(&s->fetch, entry->seq, &entry->row, err));
    }
    if (entry->row.ptr == NULL) {
        return KL_E_ROW_FILTERED;
    }
    return kl__row_source_decode(&s->base, entry->row, entry->seq, false, row, err);
}

/* Decodes the entry's row, and updates the filter statistics. Returns KL_E_ROW_FILTERED if the caller should skip the
 * row. */
static enum kl_rc read_entry_row(
    struct range_scan *s, struct kl__entry *entry, struct kl_val *row, struct kl_err *err) {
    enum kl_rc rc = decode_entry(s, entry, row, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(
            err, KL_E_CORRUPT, "an index entry of table \"%s\" references a missing row", s->base.table->qualified.ptr);
    }

    /* The residual filter is tested here only to measure its pass rate for decide_ordered, and so only while a
     * decision is still to come. The caller tests the returned rows in any case. */
    bool is_visible = rc == KL_OK;
    bool is_sampled = s->n_read > DECISION_INTERVAL && s->decide_at != NEVER && s->planned.path->residual != NULL;
    if (is_visible && s->base.is_deterministic) {
        rc = s->forced == NULL ? test_candidates(s, err) : KL_OK;
    } else if (is_visible && is_sampled) {
        rc = test_residual(s, row, err);
    }
    s->tested += is_sampled;
    s->passed += is_sampled && rc == KL_OK;

    if (rc == KL_E_ROW_FILTERED) {
        kl__record_path_stats(&s->scan,
            &(struct kl_path_stats){.path = s->planned.path, .chosen = s->planned.path, .discarded_rows = is_visible});
        KL_TRY(kl__scan_charge_discarded(&s->scan, &s->ev, ++s->n_discarded, err));
    }
    return rc;
}

static enum kl_rc choose_mode(struct range_scan *s, struct kl_err *err) {
    if (s->scan.thread == KL_THREAD_LOOP && s->fetch.watermark > 0 && s->index_only == NULL && s->misses == NULL) {
        struct kl__loop_misses *misses = kl__loop_misses_of(&s->fetch.partition, s->planned.path->index_id);
        if (kl__loop_misses_predict(misses)) {
            return KL_E_NEEDS_POOL;
        }
        s->misses = misses;
    }
    if (has_order(s->planned.path)) {
        return choose_ordered(s, err);
    }
    return s->base.is_deterministic ? choose_deterministic(s, err) : choose_unordered(s, err);
}

/* Implements kl_source.next. Chooses the access path and how to read it on the first call, and does not fetch the row
 * if its entry provides all requested columns. */
static enum kl_rc range_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    if (s->mode == CHOOSING) {
        KL_TRY(choose_mode(s, err));
    }
    if (s->mode == DELEGATED) {
        return s->delegate->next(s->delegate, row, err);
    }
    for (;;) {
        struct kl__entry entry;
        KL_TRY(next_entry(s, &entry, err));
        if (!s->needs_row) {
            s->base.view.head = (struct kl_row_head){.seq = entry.seq};
            return kl__fill_slots(s->base.table, &s->base.view, s->slots, s->base.n_slots, s->base.arena, row);
        }
        struct kl_arena_mark mark = kl_arena_mark(s->base.arena);
        enum kl_rc rc = read_entry_row(s, &entry, row, err);
        if (rc != KL_E_ROW_FILTERED) {
            return rc;
        }
        kl_arena_rewind(s->base.arena, mark);
    }
}

static enum kl_rc range_fill(struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    const struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    struct kl_source *other = s->delegate;
    if (other == NULL && s->is_from_entry) {
        kl__index_only_fill(s->index_only, &s->base, from, to, row);
        return KL_OK;
    }
    if (other == NULL) {
        return kl__row_source_fill(source, from, to, row, err);
    }
    return other->fill != NULL ? other->fill(other, from, to, row, err) : KL_OK;
}

static enum kl_rc range_batch(struct kl_source *source, struct kl_row_batch **ret, struct kl_err *err) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    if (s->mode == CHOOSING) {
        KL_TRY(choose_mode(s, err));
    }
    bool has_batches = s->delegate != NULL && s->delegate->batch != NULL;
    return has_batches ? s->delegate->batch(s->delegate, ret, err) : KL_E_DECLINED;
}

/* Implements kl_source.skip without reading rows. To skip all rows (n is NEVER), it counts the entries; otherwise it
 * steps over n entries. */
static enum kl_rc range_skip(struct kl_source *source, uint64_t n, uint64_t *ret, struct kl_err *err) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    bool in_memory = kl__path_entries_in_memory(&s->planned);
    uint64_t max = kl__limits(s->scan.thread)->max_entries;
    if (max != NEVER) {
        uint64_t cached_factor = n == NEVER ? 512 : 16;
        max *= in_memory ? cached_factor : 1;
    }
    *ret = 0;
    if (!s->planned.exact || s->mode != CHOOSING || (n != NEVER && !has_order(s->planned.path))) {
        return KL_OK;
    }

    KL_TRY(choose_ordered(s, err));
    if (n == NEVER) {
        KL_TRY(kl__path_entries_count(&s->planned, max, ret, err));
        s->mode = SORTED; /* SORTED mode with an empty heap makes next() return KL_E_END */
        kl__record_path_stats(&s->scan,
            &(struct kl_path_stats){.path = s->planned.path, .chosen = s->planned.path, .counted_entries = *ret});
        if (*ret == max) {
            return KL_E_NEEDS_POOL;
        }
        return kl_eval_spend(&s->ev, *ret / (in_memory ? 256 : 1));
    }

    enum kl_rc rc = n > max ? KL_E_NEEDS_POOL : KL_OK;
    while (rc == KL_OK && *ret < n && (rc = kl__path_entries_next(&s->planned, err)) == KL_OK) {
        rc = ++*ret % 4096 == 0 && s->scan.until != NULL ? kl_deadline_check(s->scan.until, err) : KL_OK;
    }
    kl__record_path_stats(
        &s->scan, &(struct kl_path_stats){.path = s->planned.path, .chosen = s->planned.path, .counted_entries = *ret});
    s->n_skipped = *ret;
    if (rc != KL_OK && rc != KL_E_END) {
        return rc;
    }
    return kl_eval_spend(&s->ev, *ret / (in_memory ? 4 : 1));
}

/* ---- opening ---- */

static void close_delegate(struct range_scan *s) {
    if (s->delegate != NULL) {
        s->delegate->close(s->delegate);
        s->delegate = NULL;
    }
}

/* Implements kl_source.close. Accepts a scan that has failed to open. */
static void range_close(struct kl_source *source) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    if (s->misses != NULL) {
        kl__loop_misses_record(s->misses, s->fetch.has_missed);
    }
    close_delegate(s);
    for (size_t i = 0; s->alternatives != NULL && i < s->planned.path->n_alternatives; i++) {
        kl__path_entries_deinit(&s->alternatives[i]);
    }
    kl__path_entries_deinit(&s->planned);
    kl__read_ahead_deinit(&s->ahead);
    kl__fetch_close(&s->fetch);
    kl_snapshot_release(s->engine->options.store, s->own_snap);
    kl_expr__sets_free(s->sets);
    kl_arena_deinit(&s->arena);
    free(s->alternatives);
    free(s->index_only);
    free(s->by_seq.keys);
    free(s->heap.list);
    free(s);
}

/* Resets the scan and computes its key ranges from the parameter values in `ev`. Called when the source is opened and
 * for each rescan. */
static enum kl_rc start_scan(struct range_scan *s, const struct kl_eval *ev, struct kl_err *err) {
    s->ev = *ev;
    s->ev.arena = &s->arena;
    s->ev.sets = &s->sets;
    s->mode = CHOOSING;
    s->alternatives_opened = s->alternatives_failed = 0;
    s->heap.n = s->listed = 0;
    s->n_read = s->ahead_at = s->n_taken = s->n_skipped = s->tested = s->passed = 0;
    kl__read_ahead_deinit(&s->ahead);
    s->n_planned = s->fallback.cost = NEVER;

    s->scan.filter_ranges = kl__path_ranges(s->engine, s->scan.table, s->planned.path, &s->ev, s->caller_ranges);
    s->base.filter_ranges = s->fetch.partition.filter_ranges = s->scan.filter_ranges;
    /* the cached result of segment pruning was computed for the previous parameter values */
    s->fetch.is_tested = false;

    KL_TRY(kl__path_entries_begin(&s->planned, &s->ev, err));
    if (s->planned.path->n_merged > 0 && !charge_memory(s, 0)) {
        /* The memory budget does not cover one cursor per key range, so sort the rows instead of merging the ranges,
         * which may need less memory. */
        s->planned.unmerged = true;
        s->planned.exact = false;
    }

    if (s->base.is_deterministic) {
        KL_TRY(prepare_candidates(s, err));
        uint64_t max_entries = kl__limits(s->scan.thread)->max_entries;
        s->own_budget.limit = s->scan.thread == KL_THREAD_LOOP ? max_entries * KL_COST_STORED_ENTRY : UINT64_MAX;
        s->ev.budget = ev->budget != NULL ? &s->own_budget : NULL;
    }
    return charge_memory(s, 0) ? KL_OK : kl_fail_memory(err);
}

static enum kl_rc range_rescan(struct kl_source *source, struct kl_eval *ev, struct kl_err *err) {
    struct range_scan *s = KL_CONTAINER_OF(source, struct range_scan, base.source);
    close_delegate(s);
    kl_arena_reset(&s->arena);
    s->is_rescan = true;
    if (s->index_only != NULL) {
        s->index_only->passed_len = 0;
    }
    return start_scan(s, ev, err);
}

/* Creates a range scan, and takes a snapshot for it if the caller has not supplied a snapshot, view or batch. */
static enum kl_rc open_ranges(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct range_scan **ret, struct kl_err *err) {
    struct range_scan *s = kl_xcalloc(1, sizeof(*s) + scan->n_slots * sizeof(int16_t));
    kl__row_source_init(&s->base, scan, scan->table, s->slots);
    s->needs_row = kl__scan_needs_row(scan);
    s->index_only = s->needs_row ? kl__index_only_new(scan, path) : NULL;
    s->base.source.next = range_next;
    s->base.source.close = range_close;
    s->base.source.rescan = range_rescan;
    s->base.source.fill = s->needs_row ? range_fill : NULL;
    s->base.source.batch = s->needs_row && !has_order(path) ? range_batch : NULL;
    /* Do not skip rows for a live query, which must evaluate its filter to learn when the passage of time changes the
     * result. */
    s->base.source.skip = path->exact && scan->policy_filter == NULL && ev->until_change_us == NULL ? range_skip : NULL;

    s->engine = e;
    s->scan = *scan;
    s->scan.slots = s->slots;
    s->caller_ranges = scan->filter_ranges;
    if (!scan->batch && !scan->snap && !scan->view) {
        s->scan.snap = s->own_snap = kl_snapshot_take(e->options.store);
    }

    /* A transaction has already validated the plans of its statements after taking its snapshot, so do not check again
     * that the indexes exist. A failed check could not be handled by retrying a read-only transaction, and an index may
     * exist only inside the transaction. */
    s->planned = (struct kl__path_entries){
        .engine = e, .scan = &s->scan, .path = path, .plan_checked = scan->plan_checked || (scan->snap && !scan->view)};

    kl_arena_init(&s->arena, ARENA_BYTES);
    kl__fetch_init(&s->fetch, e, &s->scan);
    enum kl_rc rc = s->needs_row ? kl__fetch_open(&s->fetch, &s->scan, err) : KL_OK;
    if (rc == KL_OK) {
        rc = start_scan(s, ev, err);
    }
    if (rc != KL_OK) {
        range_close(&s->base.source);
        return rc;
    }
    *ret = s;
    return KL_OK;
}

enum kl_rc kl__scan_ranges(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, struct kl_source **ret, struct kl_err *err) {
    struct range_scan *s;
    KL_TRY(open_ranges(e, scan, path, ev, &s, err));
    *ret = &s->base.source;
    return KL_OK;
}

enum kl_rc kl__scan_ranges_or_found(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, const struct kl__found *found, struct kl_source **ret, struct kl_err *err) {
    struct range_scan *s;
    KL_ASSERT(has_order(path) && kl__search_alternative(path) != NULL);
    KL_TRY(open_ranges(e, scan, path, ev, &s, err));
    s->found = found;
    if (s->base.is_deterministic) {
        s->forced = kl__search_alternative(path);
    }
    s->base.source.rescan = NULL; /* the search depends on the parameters */
    *ret = &s->base.source;
    return KL_OK;
}

struct kl_source *kl__scan_skipping(
    struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path, struct kl_eval *ev) {
    struct kl_err ignored = {0};
    struct range_scan *s;
    if (open_ranges(e, scan, path, ev, &s, &ignored) != KL_OK) {
        return NULL;
    }
    struct candidate w = estimate_path(s, &s->planned, NEVER, STORE_COUNT / 8);
    if (w.cost != NEVER) {
        consider_partition_scan(s, BATCH_SHARE, &w);
    }
    if (kl_eval_pick(ev, 4, w.cost != NEVER && w.path != NULL) == 0) {
        range_close(&s->base.source);
        return NULL;
    }
    return &s->base.source;
}

bool kl__path_rows(struct kl_engine *e, const struct kl_scan *scan, const struct kl_access_path *path,
    struct kl_eval *ev, uint64_t store_max, uint64_t *ret) {
    struct kl_scan entries = *scan;
    struct kl_err ignored = {0};
    struct range_scan *s;
    if (path->pk != NULL || path->n_ends > 0) {
        *ret = KL_MAX(path->n_ends, (size_t)1);
        return true;
    }
    entries.n_slots = 0;
    entries.policy_filter = NULL;
    entries.bypass_policies = true;
    if (!kl_access_reads_entries(path) || open_ranges(e, &entries, path, ev, &s, &ignored) != KL_OK) {
        return false;
    }
    struct candidate best = estimate_path(s, &s->planned, NEVER, store_max);
    consider_alternatives(s, store_max, &best);
    range_close(&s->base.source);
    *ret = best.rows;
    return best.cost != NEVER;
}

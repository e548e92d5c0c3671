/* Row source for a vector search. It returns candidates from the graph, followed by the tail: the rows that
 * the graph does not cover yet. The statement filters and sorts all of them.
 *
 * The graph returns candidates in growing batches, nearest first, until enough of them have matched. If the next batch
 * would cost more than the exact path, that path is read instead, so a result is never shorter than that of a scan.
 *
 * For a single table, the search tests the candidates itself while it opens. For a join, it returns them one at a time,
 * and counts the rows that leave the last step. The exact path must then omit the candidates.
 *
 * The graph is locked only while it computes a batch, and never while a row is read or an expression is evaluated. */
#include "sql/exec/join.h"
#include "sql/plan/hidden_rows.h"
#include "sql/plan/nearest.h"
#include "storage/index/text.h"
#include "storage/index/vector_internal.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/scan_internal.h"
#include "types/row_batch.h"

#include <stdlib.h>

#define MAX_BATCH 8192      /* limits the memory of a search, and the time for which it locks the graph */
#define CANDIDATE_STEPS 300 /* CPU steps (struct kl_steps) per candidate, so that a search checks its deadline */

struct search {
    struct kl_source source;
    struct kl_engine *engine;
    struct kl_scan scan;
    struct kl_eval ev;
    const struct kl_access_path *path;
    const struct kl_nearest_plan *plan;
    struct kl__partition committed; /* the partition at the snapshot, without the changes of the transaction */
    struct kl_val query;
    size_t limit; /* LIMIT plus OFFSET */

    struct kl__finder *finder;
    struct kl__candidate *batch; /* the current candidates; owned */
    size_t n_batch, at, first_batch, max_batch;
    size_t n_previous; /* size of the previous batch */
    int64_t *seen;     /* _seq values of the examined candidates; owned. Those of earlier batches are sorted. */
    size_t n_seen, n_sorted, cap_seen, n_dead;
    uint64_t joined_before; /* rows that the join has produced in earlier runs */

    int64_t *seqs;          /* storage of found.seqs; owned */
    struct kl__found found; /* the matches that the search has tested itself, and the graph's watermark */
    struct kl__found words; /* result of the exact path's text or GIN search, if `upto` is nonzero */
    struct kl_source *rows; /* `found` and the tail, or the exact path; NULL while a join receives candidates */
    struct kl_val *row;     /* buffer for the scan's columns and _seq */
    size_t n_rows;          /* number of rows read from `rows` */
    bool is_exact, is_tail_long;
};

/* ---- choosing between the graph and the exact path ---- */

/* Returns the sum of LIMIT and OFFSET, or 0 if there is no limit or either value is not a valid count. */
static size_t limit_of(const struct kl_access_nearest *nearest, struct kl_eval *ev) {
    const struct kl_expr *parts[] = {nearest->limit, nearest->offset};
    int64_t sum = 0;
    for (size_t i = 0; i < KL_LEN(parts); i++) {
        struct kl_val v, n;
        if (parts[i] == NULL) {
            continue;
        }
        if (kl_expr_eval(parts[i], ev, &v, NULL) != KL_OK || (v.null && i == 0) ||
            (!v.null && kl_val_cast(&v, KL_TYPE(BIGINT), KL_CAST_EXPLICIT, ev->arena, &n, NULL) != KL_OK)) {
            return 0;
        }
        if (!v.null && (n.i < 0 || __builtin_add_overflow(sum, n.i, &sum))) {
            return 0;
        }
    }
    return (size_t)sum;
}

/* Reads the exact path, and sets *ret to the number of its visible rows if that is below `max`. */
static enum kl_rc count_visible(struct search *s, uint64_t max, uint64_t *ret, struct kl_err *err) {
    struct kl_source *rows;
    KL_TRY(kl__open_path(s->engine, &s->scan, &s->plan->exact, &s->ev, NULL, &rows, err));
    rows->n_first = s->plan->nearest.n_slots;
    enum kl_rc rc = KL_OK;
    uint64_t n = 0;
    while (n < max && (rc = rows->next(rows, s->row, err)) == KL_OK) {
        n++;
    }
    rows->close(rows);
    *ret = rc == KL_E_END ? n : *ret;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Sets *ret to the number of rows on the exact path, or to UINT64_MAX if it is unknown. A count that takes time stops
 * when the rows cost more than a batch of n candidates. */
static enum kl_rc count_entries(struct search *s, size_t n, uint64_t *ret, struct kl_err *err) {
    const struct kl_access_path *exact = &s->plan->exact;
    uint64_t max = n * KL_NEAREST_ROWS, rows;
    *ret = UINT64_MAX;

    /* Errors and ties show which path was read. If hidden rows counted in a range that the caller chooses, the caller
     * could find their values by bisection. */
    bool is_policy_range = kl_access_is_policy_set(exact) && exact->n_alternatives == 0;
    if (kl_policy_filter_depends_on_row(s->scan.policy_filter) && !is_policy_range) {
        return kl_access_reads_entries(exact) ? count_visible(s, max, ret, err) : KL_OK;
    }
    if (kl__path_rows(s->engine, &s->scan, exact, &s->ev, max, &rows)) {
        *ret = rows;
    }
    return KL_OK;
}

/* Works like count_entries for the smallest batch, but also counts the matches of a text or GIN search. */
static enum kl_rc count_exact(struct search *s, uint64_t *ret, struct kl_err *err) {
    const struct kl_access_path *exact = &s->plan->exact;
    if (exact->search != NULL) {
        enum kl_rc rc = kl__text_find(s->engine, &s->scan, exact->search, &s->ev, &s->words, err);
        s->words.upto = rc == KL_OK ? s->words.upto : 0;
        *ret = s->words.upto > 0 ? s->words.n : UINT64_MAX;
        return kl_ignore_missing(rc);
    }
    return count_entries(s, KL_NEAREST_MIN_BATCH, ret, err);
}

/* Sets the watermark, and the sizes of the first and the largest batch. Returns KL_E_DECLINED if the graph cannot serve
 * the search, or if the exact path is cheaper. */
static enum kl_rc plan_batches(struct search *s, struct kl_err *err) {
    const struct kl_access_nearest *nearest = &s->plan->nearest;
    struct kl__vector_part *p = kl__vector_acquire(&s->committed, nearest->index_id);
    if (p == NULL) {
        return KL_E_DECLINED;
    }
    size_t graph_rows = kl__graph_rows(kl__vector_graph(p, &s->found.upto));
    kl__vector_release(p);

    s->limit = limit_of(nearest, &s->ev);
    if (s->limit == 0 || s->limit > KL_NEAREST_MAX_RESULTS) {
        return KL_E_DECLINED;
    }
    s->limit = nearest->search != NULL ? KL_NEAREST_MAX_RESULTS : s->limit;
    uint64_t exact_rows;
    KL_TRY(count_exact(s, &exact_rows, err));
    if (exact_rows < KL_NEAREST_MIN_BATCH * KL_NEAREST_ROWS) {
        return KL_E_DECLINED;
    }

    s->is_tail_long = kl__is_tail_long(&s->committed, s->found.upto, TAIL_ROWS);
    if (s->is_tail_long && exact_rows != UINT64_MAX && kl__is_tail_long(&s->committed, s->found.upto, exact_rows)) {
        return KL_E_DECLINED;
    }

    double share = exact_rows < graph_rows ? (double)exact_rows / (double)graph_rows : 1;
    s->first_batch = (size_t)KL_MAX(KL_NEAREST_MARGIN * (double)s->limit / share, KL_NEAREST_MIN_BATCH);
    s->max_batch = KL_MIN(exact_rows, graph_rows) / KL_NEAREST_ROWS;
    if (exact_rows == UINT64_MAX || nearest->search != NULL) {
        /* The exact path may cost much more than assumed, because it reads files or ranks all of its rows. */
        size_t least = 4 * KL_MAX(s->limit, (size_t)KL_NEAREST_MIN_BATCH);
        s->max_batch = least <= graph_rows ? KL_MAX(s->max_batch, least) : s->max_batch;
    }
    s->max_batch = KL_MIN(s->max_batch, (size_t)MAX_BATCH);
    if (s->first_batch > s->max_batch) {
        return KL_E_DECLINED;
    }
    KL_TRY(kl_expr_eval(nearest->query, &s->ev, &s->query, err));
    return s->query.null ? KL_E_DECLINED : KL_OK;
}

/* ---- candidates ---- */

/* Returns true if the row was a candidate in an earlier batch. */
static bool was_seen(const struct search *s, int64_t seq) {
    return s->n_sorted > 0 && bsearch(&seq, s->seen, s->n_sorted, sizeof(seq), kl__compare_seqs) != NULL;
}

/* Replaces the batch with one that should contain enough matches, judging by their number so far. Returns
 * KL_E_DECLINED if the exact path must be read instead. */
static enum kl_rc next_batch(struct search *s, uint64_t n_matches, struct kl_err *err) {
    if (s->n_seen > 0) {
        qsort(s->seen, s->n_seen, sizeof(*s->seen), kl__compare_seqs);
        s->n_sorted = s->n_seen;
    }
    /* Without a match, assume half of one. Dead rows indicate less, because the versions of a row are neighbors. */
    size_t expected = 2 * s->n_batch * s->limit / KL_MAX(2 * n_matches, 1);
    if (s->n_dead > s->n_seen / 2) {
        expected = KL_MIN(expected, 2 * s->n_batch);
    }
    if (expected > s->max_batch || s->n_batch == s->max_batch) {
        return KL_E_DECLINED;
    }
    size_t n =
        s->n_batch == 0 ? s->first_batch : KL_MAX((size_t)(KL_NEAREST_MARGIN * (double)expected), 2 * s->n_batch);
    s->n_previous = s->n_batch;
    s->n_batch = KL_MIN(n, s->max_batch);
    uint64_t exact_rows = UINT64_MAX;
    if (s->n_batch > KL_NEAREST_MIN_BATCH && s->plan->nearest.search == NULL) {
        KL_TRY(count_entries(s, s->n_batch, &exact_rows, err));
    }
    if (exact_rows < s->n_batch * KL_NEAREST_ROWS) {
        return KL_E_DECLINED;
    }

    s->at = 0;
    free(s->batch);
    s->batch = kl_xmalloc(s->n_batch * sizeof(*s->batch));

    struct kl__vector_part *p = kl__vector_acquire(&s->committed, s->plan->nearest.index_id);
    if (p == NULL) {
        return KL_E_DECLINED;
    }
    int64_t watermark; /* is lower than before if the graph has been evicted and is being built again */
    const struct kl__graph *graph = kl__vector_graph(p, &watermark);
    enum kl_rc rc = watermark >= s->found.upto ? kl__graph_find(graph, &s->query, s->n_batch, s->batch) : KL_E_DECLINED;
    kl__vector_release(p);
    return rc;
}

/* Returns true if a later sort key could prefer the next candidate to the previous one. */
static bool is_within_tie(const struct search *s) {
    return s->plan->breaks_ties && s->at > 0 && s->batch[s->at - 1].ties_with_next;
}

/* Reads the first n_slots columns of the next candidate that is live and visible, and appends its _seq to s->seen.
 * Returns KL_E_END if n_matches are enough, and KL_E_DECLINED if the exact path must be read. */
static enum kl_rc next_candidate(
    struct search *s, uint64_t n_matches, size_t n_slots, struct kl_val *row, struct kl_err *err) {
    /* A larger batch can contain nearer rows that the previous one missed, so their common part is always examined. */
    while (n_matches < s->limit || s->at < s->n_previous || is_within_tie(s)) {
        if (s->at == s->n_batch) {
            KL_TRY(next_batch(s, n_matches, err));
        }
        int64_t seq = s->batch[s->at++].seq;
        if (seq > s->found.upto || was_seen(s, seq)) { /* rows that were indexed meanwhile belong to the tail */
            continue;
        }
        KL_GROW(s->seen, s->cap_seen, s->n_seen + 1);
        s->seen[s->n_seen++] = seq;
        KL_TRY(kl_eval_charge(&s->ev, CANDIDATE_STEPS, err));
        enum kl_rc rc = kl__find_row(s->finder, seq, n_slots, row, err);
        s->n_dead += rc == KL_E_NOT_FOUND;
        if (rc != KL_E_NOT_FOUND && rc != KL_E_ROW_FILTERED) {
            return rc;
        }
    }
    return KL_E_END;
}

/* Collects the nearest rows that meet the statement's condition in s->found, or returns KL_E_DECLINED. */
static enum kl_rc collect_matches(struct search *s, struct kl_err *err) {
    struct kl_eval ev = s->ev;
    ev.row = s->row;
    for (size_t capacity = 0;;) {
        struct kl_arena_mark mark = kl_arena_mark(ev.arena);
        enum kl_rc rc = next_candidate(s, s->found.n, s->plan->nearest.n_slots, s->row, err);
        if (rc != KL_OK) {
            return rc == KL_E_END ? KL_OK : rc;
        }
        bool matches;
        KL_TRY(kl_expr_test_row(s->plan->nearest.filter, &ev, &matches, err));
        kl_arena_rewind(ev.arena, mark);
        if (matches) {
            KL_GROW(s->seqs, capacity, s->found.n + 1);
            s->seqs[s->found.n++] = s->seen[s->n_seen - 1];
            s->found.seqs = s->seqs;
        }
    }
}

/* Adds the text index's matches to the rows found in the graph. The scan of unindexed rows then starts after the last
 * _seq that both indexes cover. */
static enum kl_rc add_text_matches(struct search *s, struct kl_err *err) {
    struct kl__found words;
    enum kl_rc rc = kl__text_find(s->engine, &s->scan, s->plan->nearest.search, &s->ev, &words, err);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_E_DECLINED : rc;
    }
    size_t n = 0, all = s->found.n + words.n;
    int64_t upto = KL_MIN(s->found.upto, words.upto), *seqs = kl_xmalloc((all + 1) * sizeof(*seqs));
    memcpy(seqs, s->seqs, s->found.n * sizeof(*seqs));
    if (words.n > 0) {
        memcpy(seqs + s->found.n, words.seqs, words.n * sizeof(*seqs));
    }
    qsort(seqs, all, sizeof(*seqs), kl__compare_seqs);
    for (size_t i = 0; i < all && seqs[i] <= upto; i++) {
        if (n == 0 || seqs[n - 1] != seqs[i]) {
            seqs[n++] = seqs[i];
        }
    }
    free(s->seqs);
    s->seqs = seqs;
    s->found = (struct kl__found){seqs, n, upto};
    return KL_OK;
}

/* ---- row source ---- */

static enum kl_rc open_exact(struct search *s, struct kl_err *err) {
    const struct kl_access_path *exact = &s->plan->exact;
    s->is_exact = true;
    if (s->words.upto > 0) {
        return kl__scan_found(s->engine, &s->scan, &s->words, &s->rows, err);
    }
    return exact->search != NULL ? kl__text_open(s->engine, &s->scan, exact, &s->ev, &s->rows, err)
                                 : kl__open_path(s->engine, &s->scan, exact, &s->ev, NULL, &s->rows, err);
}

static enum kl_rc search_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct search *s = KL_CONTAINER_OF(source, struct search, source);
    s->rows->n_first = source->n_first;
    enum kl_rc rc = s->rows->next(s->rows, row, err);
    s->n_rows += rc == KL_OK;
    return rc;
}

static enum kl_rc search_fill(
    struct kl_source *source, size_t from, size_t to, struct kl_val *row, struct kl_err *err) {
    struct search *s = KL_CONTAINER_OF(source, struct search, source);
    return s->rows != NULL && s->rows->fill != NULL ? s->rows->fill(s->rows, from, to, row, err) : KL_OK;
}

static enum kl_rc search_batch(struct kl_source *source, struct kl_row_batch **ret, struct kl_err *err) {
    struct search *s = KL_CONTAINER_OF(source, struct search, source);
    s->rows->n_first = source->n_first;
    KL_TRY(s->rows->batch(s->rows, ret, err));
    s->n_rows += (*ret)->n;
    return KL_OK;
}

/* Closes the source, and reports the dead and unindexed rows that it has met, so that the graph is maintained. */
static void search_close(struct kl_source *source) {
    struct search *s = KL_CONTAINER_OF(source, struct search, source);
    uint32_t index = s->plan->nearest.index_id;
    if (s->rows != NULL) {
        s->rows->close(s->rows);
    }
    kl__finder_free(s->finder);
    kl__record_search(&s->scan, s->path, !s->is_exact);

    /* Rows that the transaction has replaced may return, so they must not cause a rebuild. */
    kl__vector_report_dead(&s->committed, index, s->n_seen, s->scan.batch == NULL ? s->n_dead : 0);
    size_t n_tail = s->is_exact && s->found.upto > 0 ? 0 : s->n_rows - KL_MIN(s->n_rows, s->found.n);
    kl__vector_report_tail(
        s->engine, s->scan.table, index, s->scan.user, s->is_tail_long ? KL_MAX(n_tail, TAIL_ROWS) : n_tail);
    free(s->batch);
    free(s->seen);
    free(s->seqs);
    free(s);
}

/* ---- the first step of a join ---- */

static uint64_t count_joined(const struct search *s) {
    const struct kl_step_run *last = s->ev.joins->steps[s->plan->last_step->number];
    return last != NULL ? last->stats.passed : 0;
}

/* Opens the exact path with _seq as an additional last column. */
static enum kl_rc open_unseen(struct search *s, struct kl_err *err) {
    int16_t *slots = KL_ARENA_ARRAY(s->scan.arena, int16_t, s->scan.n_slots + 1);
    KL_TRY_ALLOC(slots != NULL, err);
    memcpy(slots, s->scan.slots, s->scan.n_slots * sizeof(*slots));
    slots[s->scan.n_slots++] = KL_COL_SEQ;
    s->scan.slots = slots;
    return open_exact(s, err);
}

/* Reads the next row of the exact path that was not a candidate. */
static enum kl_rc next_unseen(struct search *s, struct kl_val *row, struct kl_err *err) {
    size_t seq_slot = s->scan.n_slots - 1;
    do {
        KL_TRY(search_next(&s->source, s->row, err));
        KL_TRY(search_fill(&s->source, seq_slot, seq_slot + 1, s->row, err));
    } while (was_seen(s, s->row[seq_slot].i));
    memcpy(row, s->row, seq_slot * sizeof(*row));
    return KL_OK;
}

/* Returns candidates until the join has enough rows, and then the tail. Each one is charged to the budget, so that
 * another join order can take over. */
static enum kl_rc join_next(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct search *s = KL_CONTAINER_OF(source, struct search, source);
    if (s->rows == NULL) {
        enum kl_rc rc = next_candidate(s, count_joined(s) - s->joined_before, s->scan.n_slots, row, err);
        if (rc == KL_OK) {
            return kl_eval_spend(&s->ev, KL_NEAREST_ROWS * KL_COST_ENTRY);
        }
        if (rc == KL_E_END) {
            rc = kl__scan_found(s->engine, &s->scan, &s->found, &s->rows, err);
        } else if (rc == KL_E_DECLINED) {
            rc = open_unseen(s, err);
        }
        KL_TRY(rc);
    }
    return s->is_exact ? next_unseen(s, row, err) : search_next(source, row, err);
}

/* ---- opening ---- */

/* Prepares the source to return the graph's rows. Returns KL_E_DECLINED if the exact path must be read instead. */
static enum kl_rc open_graph(struct search *s, struct kl_err *err) {
    s->row = KL_ARENA_ARRAY(s->scan.arena, struct kl_val, s->scan.n_slots + 1);
    KL_TRY_ALLOC(s->row != NULL, err);
    KL_TRY(plan_batches(s, err));
    struct kl_scan candidates = s->scan;
    candidates.filter_ranges = NULL; /* disable segment pruning, so that only deleted rows count as dead */
    KL_TRY(kl__finder_new(s->engine, &candidates, &s->finder, err));

    if (s->plan->last_step != NULL) {
        s->joined_before = count_joined(s);
        s->source.next = join_next;
        return KL_OK;
    }
    KL_TRY(collect_matches(s, err));
    if (s->plan->nearest.search != NULL) {
        KL_TRY(add_text_matches(s, err));
    }
    return kl__scan_found(s->engine, &s->scan, &s->found, &s->rows, err);
}

enum kl_rc kl__vector_search(struct kl_engine *e, const struct kl__vector_read *read, struct kl_eval *ev,
    struct kl_source **ret, struct kl_err *err) {
    const struct kl_scan *scan = read->scan;
    const struct kl_access_nearest *nearest = read->path->nearest;
    const struct kl_index *ix = kl_table_index(scan->table, nearest->index_id);
    if (ix == NULL) {
        return KL_E_DECLINED;
    }
    if (read->snap == NULL || !kl__limits(scan->thread)->may_wait) {
        bool should_move = scan->thread == KL_THREAD_LOOP || kl_access_reads_all(read->path);
        return should_move && kl__vector_has_graph(e, scan->table, ix->id, scan->user) ? KL_E_NEEDS_POOL
                                                                                       : KL_E_DECLINED;
    }
    if (scan->after_seq > 0) {
        /* DuckDB reads the archived rows directly from their files, so the vector graph is not used. That only happens
         * if there are many such rows, so schedule a task that builds the graph. */
        kl__vector_report_tail(e, scan->table, ix->id, scan->user, SIZE_MAX);
        return KL_E_DECLINED;
    }
    struct search *s = kl_xcalloc(1, sizeof(*s));
    s->source =
        (struct kl_source){.next = search_next, .close = search_close, .fill = search_fill, .n_first = scan->n_slots};
    s->engine = e;
    s->scan = *scan;
    s->ev = *ev;
    s->path = read->path;
    s->plan = kl_nearest_plan_of(read->path);
    s->committed = kl__partition_of(e, scan);
    s->committed.batch = NULL;
    s->committed.snap = read->snap;

    enum kl_rc rc = open_graph(s, err);
    if (rc == KL_E_DECLINED) {
        rc = open_exact(s, err);
        s->source.batch = rc == KL_OK && s->rows->batch != NULL ? search_batch : NULL;
    }
    if (rc != KL_OK) {
        search_close(&s->source);
        return rc;
    }
    *ret = &s->source;
    return KL_OK;
}

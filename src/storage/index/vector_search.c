/* Row source for a vector index search. It returns the candidates from the graph, followed by the rows that the graph
 * does not cover yet.
 *
 * Candidates are tested while the graph's read lock is held. That blocks the task that extends the graph, and other
 * searches queue behind that task, so a test must never wait for a file. A row that would have to be read from a file
 * is accepted provisionally. After the lock is released, such rows are read and tested, and the graph search is
 * repeated with those results. */
#include "storage/index/text.h"
#include "storage/index/vector_internal.h"
#include "storage/scan/path_stats.h"
#include "storage/scan/tiers.h"

#include <stdlib.h>

#define MAX_RESULTS 1000 /* maximum LIMIT plus OFFSET for a graph search; for more rows, a scan is just as fast */
#define HOLD_NS 50000000 /* maximum time for which a search with a condition holds the graph's lock */
#define MAX_ROUNDS 16    /* maximum number of graph searches before falling back to a scan */

/* ---- row source ---- */

struct search {
    struct kl_source source;
    struct kl_engine *engine;
    struct kl_table *table;
    struct kl_slice user;
    uint32_t index;
    struct kl__partition committed; /* the partition at the snapshot, without the changes of the transaction */
    int64_t *seqs;                  /* _seq values of the rows that the index search found; owned by this source */
    struct kl__found found;
    /* returns the rows that the index search found, and then the rows that are not indexed yet */
    struct kl_source *rows;
    size_t n_rows;
    bool is_tail_long;
};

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
    return s->rows->fill(s->rows, from, to, row, err);
}

/* Closes the source and reports how many unindexed rows it read. All rows found in the graph are live, so every
 * additional row that was returned is one that the graph did not cover. */
static void search_close(struct kl_source *source) {
    struct search *s = KL_CONTAINER_OF(source, struct search, source);
    if (s->rows != NULL) {
        s->rows->close(s->rows);
        size_t n_tail = s->n_rows > s->found.n ? s->n_rows - s->found.n : 0;
        kl__vector_report_tail(
            s->engine, s->table, s->index, s->user, s->is_tail_long ? KL_MAX(n_tail, TAIL_ROWS) : n_tail);
    }
    free(s->seqs);
    free(s);
}

/* ---- testing candidates ---- */

struct tester {
    const struct kl_access_nearest *nearest;
    struct kl__finder *nonblocking, *blocking; /* two readers of rows by _seq; only `blocking` may wait for a file */
    struct kl_eval ev;
    struct kl_val *row;
    bool is_selective; /* a condition or a policy filter may reject rows */
    int64_t until_ns;
    size_t found, dead;  /* candidates examined in the current graph search, and how many of them were dead */
    struct kl_map known; /* cached filter results for archived rows; maps a row's _seq to &passed or &failed */
    int64_t *deferred;   /* _seq values of archived rows that must be tested after the graph is released */
    size_t n_deferred, cap_deferred;
    enum kl_rc rc;
    struct kl_err *err;
};
static char passed, failed;

static struct kl_slice key_of(const int64_t *seq) { return kl_slice((const char *)seq, sizeof(*seq)); }

/* Sets *ret to whether the row is live and meets the statement's condition. */
static enum kl_rc test_row(struct tester *j, struct kl__finder *finder, int64_t seq, bool *ret) {
    struct kl_arena_mark mark = kl_arena_mark(j->ev.arena);
    enum kl_rc rc = kl__find_row(finder, seq, j->nearest->n_slots, j->row, j->err);
    *ret = false;
    j->dead += rc == KL_E_NOT_FOUND;
    if (rc == KL_OK) {
        rc = kl_expr_test_row(j->nearest->filter, &j->ev, ret, j->err);
    }
    kl_arena_rewind(j->ev.arena, mark);
    return rc == KL_E_NOT_FOUND || rc == KL_E_ROW_FILTERED ? KL_OK : rc;
}

/* Callback for the graph search that returns true if the row is a valid result. A row that would have to be read from a
 * file is accepted provisionally and queued for a later test. Errors are stored in j->rc. */
static bool accepts_row(void *ctx, int64_t seq) {
    struct tester *j = ctx;
    bool pass = false;
    const void *known = j->known.count > 0 ? kl_map_get(&j->known, key_of(&seq)) : NULL;
    if (known != NULL) {
        return known == &passed;
    }
    if (j->rc == KL_OK && j->is_selective && kl_clock_mono_ns() > j->until_ns) {
        j->rc = KL_E_DECLINED;
    }
    if (j->rc != KL_OK) {
        return false;
    }
    j->found++;
    enum kl_rc rc = test_row(j, j->nonblocking, seq, &pass);
    if (rc == KL_E_ARCHIVED) {
        KL_GROW(j->deferred, j->cap_deferred, j->n_deferred + 1);
        j->deferred[j->n_deferred++] = seq;
        return true;
    }
    j->rc = rc;
    return rc == KL_OK && pass;
}

/* Tests the deferred rows and records the results. The graph must not be locked, because this may wait for files. */
static enum kl_rc test_deferred(struct tester *j) {
    for (size_t i = 0; i < j->n_deferred; i++) {
        bool pass;
        KL_TRY(test_row(j, j->blocking, j->deferred[i], &pass));
        kl_map_put(&j->known, key_of(&j->deferred[i]), pass ? &passed : &failed);
    }
    j->n_deferred = 0;
    return KL_OK;
}

/* Allocates the row buffer, and opens the two finders that read candidates. */
static enum kl_rc tester_init(struct tester *j, struct kl_engine *e, const struct kl_scan *scan, struct kl_err *err) {
    struct kl_scan rows = *scan;
    rows.filter_ranges = NULL; /* disable segment pruning, so that only deleted rows count as dead */
    rows.slots = j->nearest->slots;
    rows.n_slots = j->nearest->n_slots;
    j->row = KL_ARENA_ARRAY(scan->arena, struct kl_val, rows.n_slots + 1);
    j->ev.row = j->row;
    j->err = err;
    if (j->row == NULL) {
        return kl_fail(err, KL_E_TOO_LARGE, "query exceeds its memory limit");
    }
    KL_TRY(kl__finder_new(e, &rows, &j->blocking, err));
    rows.thread = KL_THREAD_PINNED; /* this finder reads while the graph is locked */
    return kl__finder_new(e, &rows, &j->nonblocking, err);
}

/* ---- candidates ---- */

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

/* Locks the graph, searches it once, and stores the candidates in s->found. Returns KL_E_DECLINED if the graph cannot
 * serve the search. */
static enum kl_rc search_graph(
    struct search *s, const struct kl_scan *scan, struct kl__graph_query *q, struct tester *j) {
    int64_t watermark;
    struct kl__vector_part *p = kl__vector_acquire(&s->committed, s->index);
    if (p == NULL) {
        return KL_E_DECLINED;
    }
    j->until_ns = kl_clock_mono_ns() + HOLD_NS;
    j->found = j->dead = 0;
    enum kl_rc rc = kl__graph_find(kl__vector_graph(p, &watermark), q, s->seqs);
    /* Rows that the transaction has replaced may return, so they must not cause a rebuild. */
    kl__vector_release(p, j->found, scan->batch == NULL ? j->dead : 0);
    if (j->rc != KL_OK) {
        rc = j->rc;
    }
    s->found = rc == KL_OK ? (struct kl__found){s->seqs, q->limit, watermark} : (struct kl__found){0};
    return rc;
}

/* ---- HYBRID: union of text matches and nearest neighbors ---- */

/* Adds the text index's matches to the rows found in the graph. The scan of unindexed rows then starts after the last
 * _seq that both indexes cover. */
static enum kl_rc add_text_matches(struct search *s, const struct kl_scan *scan, const struct kl_access_search *search,
    struct kl_eval *ev, struct kl_err *err) {
    struct kl__found words;
    enum kl_rc rc = kl__text_find(s->engine, scan, search, ev, &words, err);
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

/* ---- running a search ---- */

/* Collects the candidates in s->found, repeating the graph search until no row's test is deferred. Returns
 * KL_E_DECLINED if the graph cannot help with this search. */
static enum kl_rc find_candidates(struct search *s, const struct kl_scan *scan, const struct kl_access_nearest *nearest,
    struct kl_eval *ev, struct kl_err *err) {
    struct tester j = {
        .nearest = nearest, .ev = *ev, .is_selective = nearest->filter != NULL || scan->policy_filter != NULL};
    struct kl__graph_query q = {
        .limit = limit_of(nearest, ev), .selective = j.is_selective, .accepts = accepts_row, .ctx = &j};
    KL_TRY(kl_expr_eval(nearest->query, ev, &q.value, err));
    if (q.value.null || q.limit == 0 || q.limit > MAX_RESULTS ||
        !kl__vector_has_graph(s->engine, scan->table, s->index, scan->user)) {
        return KL_E_DECLINED;
    }
    q.limit = nearest->search != NULL ? MAX_RESULTS : q.limit;
    s->seqs = kl_xmalloc(q.limit * sizeof(*s->seqs));
    enum kl_rc rc = tester_init(&j, s->engine, scan, err);
    for (int round = 0; rc == KL_OK; round++) {
        rc = round < MAX_ROUNDS ? search_graph(s, scan, &q, &j) : KL_E_DECLINED;
        if (rc != KL_OK || j.n_deferred == 0) {
            break;
        }
        rc = test_deferred(&j);
    }
    kl__finder_free(j.nonblocking);
    kl__finder_free(j.blocking);
    kl_map_deinit(&j.known);
    free(j.deferred);
    KL_TRY(rc);
    s->is_tail_long = kl__is_tail_long(&s->committed, s->found.upto, TAIL_ROWS);
    return nearest->search != NULL ? add_text_matches(s, scan, nearest->search, ev, err) : KL_OK;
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
        return kl__vector_has_graph(e, scan->table, ix->id, scan->user) ? KL_E_NEEDS_POOL : KL_E_DECLINED;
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
    s->table = scan->table;
    s->user = scan->user;
    s->index = ix->id;
    s->committed = kl__partition_of(e, scan);
    s->committed.batch = NULL;
    s->committed.snap = read->snap;

    enum kl_rc rc = find_candidates(s, scan, nearest, ev, err);
    if (rc == KL_OK || rc == KL_E_DECLINED) {
        /* if the graph cannot serve the search, the whole partition is read as unindexed rows */
        s->found = rc == KL_OK ? s->found : (struct kl__found){0};
        kl__record_search(scan, read->path, s->found.upto > 0);
        rc = kl__scan_found(e, scan, &s->found, &s->rows, err);
    }
    if (rc != KL_OK) {
        search_close(&s->source);
        return rc;
    }
    *ret = &s->source;
    return KL_OK;
}

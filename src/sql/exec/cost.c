/* Estimates the cost of a query (in the units of enum kl_cost) before it runs.
 *
 * Rows that a join step finds by the statement's constants and parameters are counted in its index. Row counts that
 * depend on outer rows are guessed: a unique key matches one row, and any other equality is treated as a foreign key,
 * so the table's rows are spread evenly over the outer rows. For expensive queries, conditions that no index covers are
 * tested on a sample of rows, and the rows that match the first values of a *list* (VALUES or a set-returning function
 * in FROM) or of a small table are counted. Uncached indexes are then counted further.
 *
 * A plan that runs deterministically (plan/hidden_rows.h) counts and samples nothing, and guesses all row counts.
 *
 * An estimate may be far off, but the statement's cost budget (ev->budget) limits the cost of a bad choice. */
#include "sql/exec/join_internal.h"
#include "sql/exec/stages.h"
#include "sql/plan/hidden_rows.h"
#include "sql/plan/nearest.h"

#include <math.h>

#define DEFAULT_SELECTIVITY 0.25 /* assumed fraction of rows that pass a condition of unknown selectivity */
#define MATERIALIZE_COST 2.0     /* cost of materializing a row, in addition to reading it */
#define SORT_COST 1.0            /* cost of sorting or grouping one row */
#define FREQUENT_RUNS 4
#define MIN_UNCOUNTED_ROWS 100u /* minimum row estimate for an access path whose rows were not counted */
#define MAX_ESTIMATE 1e15       /* upper limit of estimates, which keeps their products finite */
#define MAX_VISITS 1000         /* maximum number of join orders to examine, because they multiply in nested queries */
#define ARRAY_ROWS 10           /* assumed number of rows from a function in FROM */
/* assumed number of distinct values in a column that is joined with VALUES or a set-returning function */
#define LIST_DOMAIN 200

#define SAMPLE_MIN_COST 1500   /* estimated cost above which sampling rows is worthwhile */
#define SAMPLE_ROWS 100        /* maximum number of rows to sample from each end of an access path */
#define SAMPLE_HITS 5          /* sampling stops after this many matches, which is enough to estimate selectivity */
#define WHOLE_SAMPLE_ROWS 2000 /* for a vector search, a shorter path is read completely */
#define MAX_SAMPLES 16
#define MAX_COUNTED 16384     /* maximum number of entries to count in an uncached index */
#define FIRST_ORDERS 3        /* number of join orders that are estimated even if one of them is cheap */
#define STEP_ESTIMATE_COST 50 /* a join order is cheap if its steps cost less than this on average */
/* number of values from VALUES or a set-returning function whose matching table rows are counted */
#define LIST_SAMPLE 8
/* The sample of a small table applies only if it matches this many times fewer rows than a foreign key would. A smaller
 * difference can result from skew, or from a guessed table size. */
#define SPARSE_FACTOR 10
/* maximum number of values to read from VALUES or a set-returning function for an estimate */
#define LIST_MAX_VALUES 1000

struct estimator {
    struct kl_eval *ev;
    unsigned visits;
    bool may_sample;
    bool counts_tables;            /* whether small tables are treated as lists */
    const struct kl_select *query; /* identifies the query being estimated by its first join order */
    /* Cached sample results per relation, which has a different join step in each join order. */
    struct sample {
        const struct kl_select *query;
        const struct kl_step *step;
        double rows;
    } samples[MAX_SAMPLES];
    size_t n_samples;
    /* Cached size estimates per VALUES list or set-returning function, shared by all join orders. */
    struct list_size {
        const struct kl_select *query;
        const struct kl_step *step;
        /* `rows` is the number of rows from VALUES or the set-returning function. `domain` is the estimated number of
         * distinct values in the joined table, assuming that each value has the same number of rows. */
        double rows, domain;
    } lists[MAX_SAMPLES];
    size_t n_lists;
};

/* Describes how often, and in which context, a query runs. */
struct runs {
    double times;
    double outer_rows; /* number of rows in the largest table of the enclosing loops */
    bool has_values;   /* whether ev->outer_params holds actual values that the estimate can use */
    bool first_only;   /* only the first row is needed, as for EXISTS */
};

/* ---- cost of reading a table ---- */

/* Guesses the number of visible rows on an access path from its conditions alone. */
static uint64_t guess_path(const struct kl_access_path *path, uint64_t table_rows) {
    uint64_t rows = table_rows;
    if (path->score >= KL_SCORE_UNIQUE) {
        rows = 1;
    } else if (path->n_in > 0 && path->by_key) {
        rows = path->n_in;
    } else if (kl_access_is_policy_set(path)) {
        rows = table_rows;
    } else if (path->search != NULL || path->n_in > 0 ||
               (path->in_set != NULL && path->in_set->kind != KL_EXPR_KIND_SUBQUERY)) {
        rows = MIN_UNCOUNTED_ROWS;
    } else if (path->score >= KL_SCORE_EQUAL) {
        rows = (uint64_t)((double)table_rows * DEFAULT_SELECTIVITY * DEFAULT_SELECTIVITY);
    } else if (path->score >= KL_SCORE_RANGE) {
        rows = (uint64_t)((double)table_rows * DEFAULT_SELECTIVITY);
    }

    for (size_t i = 0; i < path->n_alternatives; i++) {
        uint64_t other = guess_path(&path->alternatives[i], table_rows);
        rows = KL_MIN(rows, other);
    }
    return KL_MIN(rows, table_rows);
}

/* Counts or estimates the rows on an access path, using the values in ev. */
static uint64_t count_path(
    const struct kl_step *step, struct kl_step_run *run, const struct kl_access_path *path, struct kl_eval *ev) {
    struct kl_opener *opener = ev->joins->opener;
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    uint64_t rows = run->table_rows;
    if (path->pk != NULL) {
        return 1;
    }
    if (ev->joins->is_deterministic) {
        return guess_path(path, rows);
    }
    bool narrows = path->n_eq > 0 || path->score >= KL_SCORE_RANGE || path->search != NULL;
    bool needs_query = path->in_set != NULL && path->in_set->kind == KL_EXPR_KIND_QUERY;
    if (narrows && (needs_query || !opener->count(opener, step, path, ev, &rows))) {
        run->is_uncounted = true;
        double fraction =
            path->score >= KL_SCORE_EQUAL ? DEFAULT_SELECTIVITY * DEFAULT_SELECTIVITY : DEFAULT_SELECTIVITY;
        rows = KL_MIN(run->table_rows, KL_MAX((uint64_t)((double)run->table_rows * fraction), MIN_UNCOUNTED_ROWS));
    }
    kl_arena_rewind(ev->arena, mark);
    return rows;
}

static double path_cost(const struct kl_step_run *run, const struct kl_access_path *path, double rows) {
    const struct kl_table_costs *p = &run->costs;
    double scan = (double)p->lookup + (double)run->table_rows * (double)p->scan;
    return kl_access_reads_all(path) ? scan : KL_MIN((double)p->lookup + rows * (double)p->entry, 2 * scan);
}

uint64_t kl_joins__fixed_path_cost(const struct kl_step *step, struct kl_step_run *run, struct kl_eval *ev) {
    if (run->fixed_path_cost == 0) {
        run->table_rows = ev->joins->opener->size(ev->joins->opener, step);
        run->fixed_path_rows = count_path(step, run, &step->fixed_path, ev);
        run->fixed_path_cost = 1 + (uint64_t)path_cost(run, &step->fixed_path, (double)run->fixed_path_rows);
    }
    return run->fixed_path_cost;
}

/* Copies the count of the step's fixed path from the same relation in the query's first join order, if possible. */
static void reuse_count(const struct estimator *p, const struct kl_step *step, struct kl_step_run *run) {
    const struct kl_step *same = NULL;
    for (const struct kl_step *s = p->query->steps; s < p->query->steps + p->query->n_steps; s++) {
        if (s->table == step->table && kl_slice_eq(s->name, step->name)) {
            if (same != NULL) {
                return; /* flattened views can repeat an alias */
            }
            same = s;
        }
    }
    const struct kl_step_run *counted = same != NULL ? p->ev->joins->steps[same->number] : NULL;
    if (counted != NULL && same->fixed_path.score > 0 && same->fixed_path.score == step->fixed_path.score &&
        same->fixed_path.index_id == step->fixed_path.index_id) {
        run->table_rows = counted->table_rows;
        run->fixed_path_rows = counted->fixed_path_rows;
        run->fixed_path_cost = counted->fixed_path_cost;
        run->is_uncounted = counted->is_uncounted;
    }
}

/* ---- sampling ---- */

/* The numbers of rows and of matches at which a sample stops. */
struct sample_size {
    unsigned rows, hits;
};

/* Returns the size of a sample from a path with `rows` rows. A vector search gets a better one, because it is much
 * slower than the sample if it expects too many matches. */
static struct sample_size sample_size_for(const struct kl_plan *plan, double rows) {
    for (size_t i = 0; i < plan->n_steps; i++) {
        if (plan->steps[i]->table != NULL && plan->steps[i]->path->nearest != NULL) {
            unsigned n = rows < WHOLE_SAMPLE_ROWS ? WHOLE_SAMPLE_ROWS : SAMPLE_ROWS;
            return (struct sample_size){n, n};
        }
    }
    return (struct sample_size){SAMPLE_ROWS, SAMPLE_HITS};
}

/* Samples the first rows of an access path, and stores in *ret the fraction that satisfies step->fixed, the conditions
 * that ignore the outer row. Returns KL_E_END if the sample covered the whole path; *ret is then the number of matching
 * rows. */
static enum kl_rc sample_end(const struct kl_step *step, const struct kl_access_path *path, struct sample_size size,
    const struct kl_eval *outer, double *ret) {
    struct kl_opener *opener = outer->joins->opener;
    struct kl_val *row = KL_ARENA_ARRAY(outer->arena, struct kl_val, step->first + step->n_slots + 1);
    struct kl_eval ev = *outer;
    struct kl_err ignored = {0};
    struct kl_source *source;
    unsigned n = 0, hits = 0;
    ev.row = row;
    ev.sets = &ev.joins->sets;
    KL_TRY_ALLOC(row != NULL, NULL);
    KL_TRY(opener->open(opener, step, path, &ev, &source, &ignored));
    source->n_first = step->n_slots;
    enum kl_rc rc = KL_OK;
    for (; rc == KL_OK && n < size.rows && hits < size.hits; n++) {
        bool passes = false;
        rc = source->next(source, row + step->first, &ignored);
        if (rc == KL_OK) {
            rc = kl_expr_test_row(step->fixed, &ev, &passes, &ignored);
        }
        hits += rc == KL_OK && passes;
    }
    source->close(source);
    *ret = rc == KL_E_END ? hits : KL_MAX(hits, DEFAULT_SELECTIVITY) / n;
    return rc;
}

/* Estimates how many of the `rows` rows on a path satisfy step->fixed, the conditions that ignore the outer row, or
 * returns -1 if sampling fails. Both ends of the path are sampled, because old rows often differ from new ones. */
static double sample_path(const struct kl_step *step, struct kl_access_path path, double rows, struct kl_eval *ev) {
    struct kl_arena_mark mark = kl_arena_mark(ev->arena);
    const struct sample_size size = sample_size_for(ev->joins->plan, rows);
    double first = 0, last = 0;
    path.ordered = path.nulls_moved = path.backward = path.newest_likely = false;
    path.n_ordered = path.n_merged = 0;
    path.residual = NULL;
    path.nearest = NULL;
    enum kl_rc rc = sample_end(step, &path, size, ev, &first);
    path.backward = path.newest_likely = true;
    if (rc == KL_OK && sample_end(step, &path, size, ev, &last) != KL_OK) {
        rc = KL_E_DECLINED;
    }
    kl_arena_rewind(ev->arena, mark);
    if (rc == KL_E_END) {
        return first;
    }
    return rc == KL_OK ? rows * (first + last) / 2 : -1;
}

/* Estimates by sampling how many rows of the table satisfy step->fixed, the conditions that ignore the outer row, or
 * returns -1 if that is unknown. `path` must use only those conditions, and has `rows` rows. */
static double sample_step(struct estimator *p, const struct kl_step *step, const struct kl_step_run *run,
    const struct kl_access_path *path, double rows) {
    for (const struct sample *s = p->samples; s < p->samples + p->n_samples; s++) {
        if (s->query == p->query && s->step->table == step->table && kl_slice_eq(s->step->name, step->name)) {
            return s->rows;
        }
    }
    bool is_short = rows <= SAMPLE_ROWS, narrows = rows < (double)run->table_rows;
    /* Sampling is unreliable for a wide range, which may be read by a scan that also returns other rows. */
    bool is_fair = is_short || !narrows || rows < (double)run->table_rows * DEFAULT_SELECTIVITY;
    /* do not read archived segments for a sample, because the statement itself may never need them */
    bool is_cheap = !run->costs.is_copied && !run->costs.in_files;
    bool searches_words = path->search != NULL || (path->nearest != NULL && path->nearest->search != NULL);
    if (!p->may_sample || p->n_samples == MAX_SAMPLES || !is_fair || !is_cheap || step->fixed == NULL ||
        step->fixed->flags & (KL_EXPR_OUTER_PARAM | KL_EXPR_QUERY | KL_EXPR_VOLATILE) || path->exact ||
        path->pk != NULL || searches_words || path->n_ends > 0) {
        return -1;
    }
    double found = sample_path(step, narrows ? *path : (struct kl_access_path){.when = path->when}, rows, p->ev);
    p->samples[p->n_samples++] = (struct sample){p->query, step, found};
    return found;
}

/* ---- lists ---- */

struct list_count {
    struct kl_sink sink;
    /* the first join step, which is a list or a small table, and is followed by a table */
    const struct kl_step *list;
    struct kl_eval ev; /* evaluation context for the current row of the VALUES list or set-returning function */
    struct kl_val *row;
    double uncounted; /* row estimate for a value that has too many rows to count */
    double n, found;
};

/* Evaluates the query that holds the cells of VALUES or the arguments of a set-returning function. It has no FROM and
 * returns one row. Returns KL_E_DECLINED if it contains a subquery or a volatile function. */
static enum kl_rc run_list_query(const struct kl_nested_run *run, const struct kl_eval *outer, struct kl_err *err) {
    const struct kl_select *query = run->query;
    struct kl_eval ev = *outer;
    struct kl_val *vals = KL_ARENA_ARRAY(ev.arena, struct kl_val, query->n_output);
    KL_TRY_ALLOC(vals != NULL, NULL);
    for (size_t i = 0; i < query->n_output; i++) {
        const struct kl_expr *e = query->output[i];
        if (e->flags & (KL_EXPR_QUERY | KL_EXPR_VOLATILE)) {
            return KL_E_DECLINED;
        }
        KL_TRY(kl_expr_eval(e, &ev, &vals[i], err));
    }
    return run->sink->row(run->sink, vals, err);
}

/* Counts one value from VALUES or a set-returning function and, for the first LIST_SAMPLE values, the table rows that
 * match it. */
static enum kl_rc count_list_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct list_count *c = KL_CONTAINER_OF(sink, struct list_count, sink);
    const struct kl_step *table = c->list + 1;
    struct kl_opener *opener = c->ev.joins->opener;
    uint64_t rows;
    if (++c->n <= LIST_SAMPLE) {
        for (size_t i = 0; c->list->table == NULL && i < c->list->n_slots; i++) {
            c->row[i] = vals[c->list->slots[i]];
        }
        if (table->path->pk != NULL) {
            c->found += 1;
        } else if (opener->count(opener, table, table->path, &c->ev, &rows)) {
            c->found += (double)rows;
        } else {
            c->found += c->uncounted;
        }
    }
    return c->n < LIST_MAX_VALUES ? KL_OK : KL_E_END;
}

/* Returns true if the step reads all rows of a table that is small enough to be treated as a list. Such a table, for
 * example one of pinned items, often matches only a few rows of the table that it is joined with. */
static bool is_small_table(const struct estimator *p, const struct kl_step *step) {
    const struct kl_step_run *run = p->ev->joins->steps[step->number];
    return p->counts_tables && step->table != NULL && step->on == NULL && run != NULL &&
           run->table_rows <= SAMPLE_ROWS && !run->costs.is_copied && !run->costs.in_files;
}

/* Counts the matches of the first rows of a small table. */
static enum kl_rc count_table_rows(struct list_count *c, struct kl_err *err) {
    static const struct kl_access_path all_rows;
    struct kl_opener *opener = c->ev.joins->opener;
    struct kl_source *source;
    KL_TRY(opener->open(opener, c->list, &all_rows, &c->ev, &source, err));
    source->n_first = c->list->n_slots;
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && c->n < LIST_SAMPLE && (rc = source->next(source, c->row, err)) == KL_OK) {
        rc = count_list_row(&c->sink, c->row, err);
    }
    source->close(source);
    return rc;
}

static const struct list_size *find_list(const struct estimator *p, const struct kl_step *step) {
    for (const struct list_size *l = p->lists; l < p->lists + p->n_lists; l++) {
        if (l->query == p->query && l->step->table == step->table && kl_slice_eq(l->step->name, step->name)) {
            return l;
        }
    }
    return NULL;
}

/* Counts the list or the small table at the start of a join order and the rows that it matches, if
 * its values are looked up in an index of the next table. The result is used for all join orders of the query: the
 * fewer rows of the table the list matches, the longer a scan of that table takes to find matches. */
static void count_list(struct estimator *p, const struct kl_select *sel) {
    const struct kl_step *list = sel->steps;
    if (sel->n_steps < 2 || (list->list == NULL && !is_small_table(p, list)) || list->n_outer_params > 0 ||
        p->n_lists == MAX_SAMPLES || find_list(p, list)) {
        return;
    }
    const struct kl_step *table = list + 1;
    if (table->table == NULL || table->n_keys == 0 || table->path->score < KL_SCORE_EQUAL ||
        table->on->flags & (KL_EXPR_OUTER_PARAM | KL_EXPR_QUERY | KL_EXPR_VOLATILE)) {
        return;
    }
    struct kl_arena_mark mark = kl_arena_mark(p->ev->arena);
    double size = (double)p->ev->joins->opener->size(p->ev->joins->opener, table);
    struct list_count c = {.sink = kl_joins__sink(count_list_row),
        .list = list,
        .ev = *p->ev,
        .row = KL_ARENA_ARRAY(p->ev->arena, struct kl_val, table->first + table->n_slots + 1),
        .uncounted = list->table != NULL ? size : KL_MAX(size / LIST_DOMAIN, MIN_UNCOUNTED_ROWS)};
    const struct kl_step_queries in = {
        .step = list, .run = kl_joins__step(c.ev.joins, list), .ev = &c.ev, .run_inner = run_list_query};
    struct kl_err ignored = {0};
    c.ev.row = c.row;
    c.ev.sets = &c.ev.joins->sets;
    c.ev.budget = NULL;
    enum kl_rc rc = KL_E_TOO_LARGE;
    if (c.row != NULL && in.run != NULL) {
        rc = list->table != NULL ? count_table_rows(&c, &ignored) : kl_joins__run_queries(&in, &c.sink, &ignored);
    }
    kl_arena_rewind(p->ev->arena, mark);
    if (rc == KL_OK || rc == KL_E_END) {
        double each = KL_MAX(c.found / KL_MAX(KL_MIN(c.n, LIST_SAMPLE), 1), 1);
        p->lists[p->n_lists++] = (struct list_size){p->query, list, c.n, KL_MAX(size / each, 1)};
    }
}

/* ---- cost of one step ---- */

struct step_cost {
    double cost; /* total cost of all executions of the step */
    double rows; /* number of rows per execution on which the join condition is evaluated */
    double read; /* rows on which `on` is evaluated, per execution */
    double size; /* number of rows in the step's table or query */
};

static struct kl_query_cost estimate_best(struct estimator *p, const struct kl_select *sel, struct runs runs);

/* Estimates how many of `rows` rows match one outer row by the step's join keys. */
static double matches(const struct kl_step *step, double rows, double size, double outer_rows) {
    if (step->n_keys == 0) {
        return step->is_correlated ? rows * DEFAULT_SELECTIVITY : rows;
    }
    return KL_MAX(size / KL_MAX(outer_rows, 1), 1) * rows / KL_MAX(size, 1);
}

/* Estimates the cost of a join step that reads a table, using the cheaper of repeating its access path and
 * materializing the table. */
static struct step_cost estimate_table_step(struct estimator *p, const struct kl_step *step, struct runs runs) {
    struct kl_step_run *run = kl_joins__step(p->ev->joins, step);
    const struct kl_access_path *path = step->path;
    if (run == NULL) {
        return (struct step_cost){.cost = MAX_ESTIMATE};
    }
    if (run->is_uncounted && p->ev->joins->opener->count_limit > KL_COUNTED_ENTRIES) {
        run->is_uncounted = false;
        run->fixed_path_cost = 0;
    }
    if (run->fixed_path_cost == 0) {
        reuse_count(p, step, run);
    }
    double fixed_path_cost = (double)kl_joins__fixed_path_cost(step, run, p->ev), size = (double)run->table_rows;
    /* In `a.x = b.x AND a.x = 5`, the join equality adds no selectivity to the comparison with the constant. */
    bool key_is_redundant = step->n_keys == 1 && path->n_eq > 0 && step->fixed_path.n_eq >= path->n_eq &&
                            step->fixed_path.index_id == path->index_id;
    const struct list_size *list = find_list(p, step);
    struct step_cost s = {.size = list != NULL && list->domain > size * SPARSE_FACTOR ? list->domain : size};
    if (key_is_redundant || (!step->is_correlated && !path->ordered && path->n_ordered == 0)) {
        s.read = (double)run->fixed_path_rows;
    } else if (!step->is_correlated || (step->first == 0 && runs.has_values)) {
        s.read = (double)count_path(step, run, path, p->ev);
    } else if (path->pk != NULL || path->score >= KL_SCORE_UNIQUE) {
        s.read = 1;
    } else if (path->score >= KL_SCORE_EQUAL) {
        s.read = matches(step, size, size, runs.outer_rows);
    } else if (path->score >= KL_SCORE_RANGE) {
        s.read = size * DEFAULT_SELECTIVITY;
    } else {
        s.read = size;
    }
    double fixed = step->is_correlated ? sample_step(p, step, run, &step->fixed_path, (double)run->fixed_path_rows)
                                       : sample_step(p, step, run, path, s.read);
    if (fixed < 0) {
        bool is_unindexed =
            step->fixed != NULL && step->fixed_path.score < KL_SCORE_RANGE && path->score < KL_SCORE_RANGE;
        is_unindexed |= step->fixed != NULL && kl_access_reads_all(&step->fixed_path);
        fixed = (double)run->fixed_path_rows * (is_unindexed ? DEFAULT_SELECTIVITY : 1);
    }
    s.rows = KL_MIN(key_is_redundant ? fixed : matches(step, fixed, size, runs.outer_rows), s.read);
    double each = path_cost(run, path, s.read);
    s.cost = runs.times * each;
    if (step->may_materialize && runs.times > 1) {
        double found = step->n_keys > 0 ? s.rows : fixed;
        run->scans_often = runs.times >= FREQUENT_RUNS && kl_access_reads_all(path);
        run->defers_subqueries = step->fixed != NULL && step->fixed->flags & KL_EXPR_QUERY &&
                                 runs.times * found < fixed / 2 && !p->ev->joins->is_deterministic;
        double materialized_cost = (run->scans_often ? 0 : KL_MAX(each, fixed_path_cost)) + fixed_path_cost +
                                   fixed * MATERIALIZE_COST + runs.times * (1 + found);
        s.read = materialized_cost < s.cost ? found : s.read;
        s.cost = KL_MIN(s.cost, materialized_cost);
    }
    return s;
}

/* Estimates the cost of a join step whose rows come from a query, a set operation, a recursive query, VALUES or a
 * set-returning function. */
static struct step_cost estimate_query_step(struct estimator *p, const struct kl_step *step, struct runs runs) {
    bool once = kl_step_runs_once(step);
    const struct runs inner = {.times = once ? 1 : runs.times, .outer_rows = once ? 1 : runs.outer_rows};
    struct kl_query_cost q = estimate_best(p, step->query, inner);
    for (size_t i = 0; i < step->n_more; i++) {
        /* The depth of a recursive query is unknown until it runs, so assume that it walks the rows of one table. */
        const struct runs each_row = {.times = inner.times * q.rows, .outer_rows = KL_MAX(q.size, LIST_DOMAIN)};
        struct kl_query_cost more = estimate_best(p, step->more[i], step->is_recursive ? each_row : inner);
        q.best_case += more.best_case;
        q.best_case += step->operation != KL_SET_UNION ? inner.times * (q.rows + more.rows) : 0;
        q.rows += step->operation == KL_SET_UNION ? more.rows : 0;
    }
    double domain = q.rows;
    if (step->list != NULL) {
        const struct list_size *counted = find_list(p, step);
        if (step->list->n_calls == 1 && step->list->calls->kind == KL_LIST_CELLS) {
            q.rows = KL_MAX((double)step->query->n_output / step->list->width, 1);
        } else {
            q.rows = counted != NULL ? counted->rows : ARRAY_ROWS;
        }
        domain = counted != NULL ? counted->domain : KL_MAX(q.rows, LIST_DOMAIN);
    }
    double rows = q.rows * (step->fixed != NULL ? DEFAULT_SELECTIVITY : 1);
    struct step_cost s = {.rows = once ? matches(step, rows, domain, runs.outer_rows) : rows};
    /* number of rows or distinct values from which the step's rows are drawn */
    s.size = step->list != NULL ? domain : KL_MAX(q.rows, q.size);
    s.read = once && step->n_keys > 0 ? s.rows : q.rows;
    s.cost = q.best_case + (once ? q.rows * MATERIALIZE_COST : 0) + runs.times * (1 + s.read);
    return s;
}

/* ---- cost of one query ---- */

/* Returns the cost of the subqueries in an expression that is evaluated `times` times. Costs that are incurred even if
 * LIMIT ends the query early are added to *once instead. */
static double estimate_expr(
    struct estimator *p, const struct kl_expr *e, double times, double outer_rows, double *once) {
    double cost = 0;
    if (e == NULL || !(e->flags & KL_EXPR_QUERY)) {
        return 0;
    }
    for (uint32_t i = 0; i < e->n_args; i++) {
        cost += estimate_expr(p, e->args[i], times, outer_rows, once);
    }
    if (e->kind != KL_EXPR_KIND_QUERY) {
        return cost;
    }
    const struct kl_expr_query *q = e->query;
    bool exists = q->kind == KL_QUERY_EXISTS;
    if (q->n_outer_params > 0) {
        return cost + estimate_best(p, q->select, (struct runs){times, outer_rows, false, exists}).best_case;
    }
    struct kl_query_cost all = estimate_best(p, q->select, (struct runs){1, 1, false, exists});
    *once += all.best_case + all.rows * MATERIALIZE_COST;
    if (q->n_left == 0) {
        return cost;
    }
    return cost + times * (q->is_set ? 1 : all.rows / 2);
}

static double eval_count(struct estimator *p, const struct kl_expr *e, double otherwise) {
    struct kl_val v;
    bool known = e != NULL && !(e->flags & (KL_EXPR_OUTER_PARAM | KL_EXPR_QUERY | KL_EXPR_VOLATILE)) &&
                 kl_expr_eval(e, p->ev, &v, NULL) == KL_OK && !v.null;
    known = known && kl_val_cast(&v, KL_TYPE(BIGINT), KL_CAST_EXPLICIT, p->ev->arena, &v, NULL) == KL_OK && v.i >= 0;
    return known ? (double)v.i : otherwise;
}

/* Returns true if an index can compute the query's count(*), min() or max() without reading all rows. */
static bool is_index_only_aggregate(const struct kl_select *sel, const struct kl_step *step) {
    bool counts = step->table != NULL && step->path->exact && sel->n_aggs > 0 && sel->stages == NULL;
    for (size_t i = 0; i < sel->n_aggs; i++) {
        counts &= sel->aggs[i].kind == KL_AGG_COUNT_STAR && sel->aggs[i].filter == NULL;
    }
    return counts || (step->table != NULL && step->path->n_ends > 0);
}

/* Returns the number of candidates that a join computes if it needs n. It starts over after the smallest batch. */
static double count_candidates(double n) {
    return KL_NEAREST_MIN_BATCH +
           (n > KL_NEAREST_MIN_BATCH ? KL_MAX(KL_NEAREST_MARGIN * n, 2.0 * KL_NEAREST_MIN_BATCH) : 0);
}

/* Estimates one join order. The costs are totals over all runs, but `rows` is per run. */
static struct kl_query_cost estimate_order(struct estimator *p, const struct kl_select *sel, struct runs runs) {
    double cost = runs.times, once = 0, rows = 1, first_rows = 1, first_size = 1;
    double limit = runs.first_only ? 1 : eval_count(p, sel->limit, MAX_ESTIMATE),
           wanted = limit + eval_count(p, sel->offset, 0);
    bool prunes = sel->stages == NULL && sel->n_presorted == 0;
    struct runs at = runs;
    for (size_t i = 0; i < sel->n_steps; i++) {
        const struct kl_step *step = &sel->steps[i];
        at.times = KL_MIN(runs.times * rows, MAX_ESTIMATE);
        at.has_values = runs.has_values && i == 0;
        struct step_cost s = step->table != NULL ? estimate_table_step(p, step, at) : estimate_query_step(p, step, at);
        if (sel->n_steps == 1 && is_index_only_aggregate(sel, step)) {
            s.cost = KL_MIN(s.cost, at.times * KL_COST_STORED_LOOKUP);
            s.rows = s.read = 1;
        }
        *(step->query != NULL && kl_step_runs_once(step) && at.times <= 1 ? &once : &cost) += s.cost;
        at.outer_rows = KL_MAX(at.outer_rows, s.size);
        if (prunes && kl_joins__known_keys(sel, step) > 0 && rows * s.rows > wanted) {
            /* Estimate the fraction of rows that enter the top-N sorter of ORDER BY with LIMIT, assuming that they
             * arrive in random order. The join skips all other rows. */
            double fraction = wanted * (1 + log(rows * s.rows / KL_MAX(wanted, 1))) / (rows * s.rows);
            s.read *= fraction;
            s.rows *= fraction;
            prunes = false;
        }
        cost += estimate_expr(p, step->on, at.times * s.read, at.outer_rows, &once);
        rows = KL_MIN(rows * (step->left ? KL_MAX(s.rows, 1) : s.rows), MAX_ESTIMATE);
        cost += estimate_expr(p, step->filter, runs.times * rows, at.outer_rows, &once);
        rows *= step->filter != NULL ? DEFAULT_SELECTIVITY : 1;
        first_rows = i == 0 ? rows : first_rows;
        first_size = i == 0 ? s.size : first_size;
    }
    cost += estimate_expr(p, sel->filter, runs.times * rows, at.outer_rows, &once);
    bool gathers = sel->n_order > 0 || sel->n_aggs > 0 || sel->stages != NULL;
    cost += gathers ? runs.times * rows * SORT_COST : 0;
    double out = rows;
    if (sel->stages != NULL) {
        out = KL_MAX(rows * DEFAULT_SELECTIVITY, 1);
    } else if (sel->n_aggs > 0) {
        out = 1;
    }
    /* If the first step delivers rows in group order, groups are emitted one at a time. */
    bool groups_stream = sel->stages != NULL && sel->stages->grouped && sel->stages->n_windows == 0 &&
                         (sel->n_order == 0 ? sel->n_order_requested : sel->n_presorted) > 0;
    out = groups_stream && sel->n_steps > 1 ? KL_MIN(rows, first_rows) : out;
    bool uses_graph = kl_select_starts_nearest(sel) && sel->stages == NULL && wanted <= KL_NEAREST_MAX_RESULTS;
    bool ends_early = !gathers || uses_graph || groups_stream || (sel->n_presorted > 0 && sel->n_aggs == 0);
    double fraction = ends_early && out > wanted ? wanted / out : 1;
    if (ends_early && p->ev->joins->is_deterministic && sel->limit != NULL && first_rows > wanted) {
        /* Guesses must not rule out an order that can stop early. Its trial has a budget. */
        fraction = KL_MIN(fraction, wanted / first_rows);
    }
    out = KL_MIN(out, limit);
    for (size_t i = 0; i < sel->n_output; i++) {
        double each = estimate_expr(p, sel->output[i], runs.times * out, at.outer_rows, &once);
        once += each;
    }
    double candidates = uses_graph ? count_candidates(first_size * fraction) : 0;
    double start_cost = KL_COST_LOOKUP + candidates * KL_NEAREST_ROWS * KL_COST_ENTRY;
    double best_case = KL_MIN(cost, cost * fraction + runs.times * start_cost);
    return (struct kl_query_cost){
        sel, KL_MIN(once + best_case, MAX_ESTIMATE), KL_MIN(once + cost, MAX_ESTIMATE), out, at.outer_rows};
}

/* Finds the join orders with the lowest best-case and worst-case costs. Skips the unlikely ones if another is cheap. */
static void estimate_all_orders(struct estimator *p, const struct kl_select *sel, struct runs runs,
    struct kl_query_cost *ret_best, struct kl_query_cost *ret_safe) {
    *ret_best = *ret_safe = (struct kl_query_cost){sel, runs.times, runs.times, 1, 1};
    const struct kl_select *outer = p->query;
    p->query = sel;
    for (const struct kl_select *s = sel; s != NULL && p->may_sample && p->visits < MAX_VISITS; s = s->alternative) {
        count_list(p, s);
    }
    size_t n = 0;
    for (const struct kl_select *s = sel; s != NULL && p->visits++ < MAX_VISITS; s = s->alternative) {
        if (n++ >= FIRST_ORDERS && ret_safe->worst_case < STEP_ESTIMATE_COST * (double)s->n_steps) {
            break;
        }
        struct kl_query_cost cost = estimate_order(p, s, runs);
        *ret_best = s == sel || cost.best_case < ret_best->best_case ? cost : *ret_best;
        *ret_safe = s == sel || cost.worst_case < ret_safe->worst_case ? cost : *ret_safe;
    }
    p->query = outer;
}

static struct kl_query_cost estimate_best(struct estimator *p, const struct kl_select *sel, struct runs runs) {
    struct kl_query_cost best, safe;
    estimate_all_orders(p, sel, runs, &best, &safe);
    return best;
}

void kl_joins_estimate_cost(
    const struct kl_select *sel, struct kl_eval *ev, struct kl_query_cost *ret_best, struct kl_query_cost *ret_safe) {
    struct estimator p = {.ev = ev};
    const struct runs once = {.times = 1, .outer_rows = 1, .has_values = true};
    estimate_all_orders(&p, sel, once, ret_best, ret_safe);
    bool needs_sampling =
        sel->alternative != NULL ? ret_best->worst_case > SAMPLE_MIN_COST : ret_best->best_case > KL_COST_DUCKDB;
    if (needs_sampling && ev->outer_params == NULL && !ev->joins->is_deterministic) {
        p = (struct estimator){.ev = ev, .may_sample = true, .counts_tables = ret_best->best_case > KL_COST_DUCKDB};
        /* With more entries than this, one lookup for each would cost more than the best order so far. */
        ev->joins->opener->count_limit = (uint64_t)KL_MIN(ret_best->best_case / KL_COST_STORED_LOOKUP, MAX_COUNTED);
        estimate_all_orders(&p, sel, once, ret_best, ret_safe);
        ev->joins->opener->count_limit = 0;
    }
    for (size_t n = 1; ev->rng_state != NULL && sel != NULL; sel = sel->alternative, n++) {
        ret_best->select = kl_eval_pick(ev, n, 0) == 0 ? sel : ret_best->select;
    }
}

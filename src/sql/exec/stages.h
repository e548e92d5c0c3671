/* What a native SELECT does between WHERE and ORDER BY: groups and HAVING, windows, DISTINCT (docs/adr/066).
 *
 * Each stage is a source that reads the one before it, and all of them fill the same row: the slots of the query, then
 * the results of its aggregates, then those of its window functions. A group is represented by its first row. So every
 * expression of a query is bound against one row, whichever stage evaluates it.
 *
 * No stage changes the order: a group stands where its first row stood. If the path gives the leading keys of ORDER BY,
 * the stages hand rows on as soon as they are complete, and a LIMIT ends the scan early. */
#ifndef KL_SQL_EXEC_STAGES_H
#define KL_SQL_EXEC_STAGES_H

#include "sql/exec/exec.h"

/* Rows with equal keys are one group. */
struct kl_grouping {
    const struct kl_expr **keys;
    size_t n_keys;
    size_t n_order; /* leading keys of ORDER BY that are the same in all rows of a group */
};

/* One end of a window's frame. */
struct kl_frame_bound {
    enum { KL_FRAME_UNBOUNDED, KL_FRAME_PEERS, KL_FRAME_ROWS } kind;
    int64_t rows; /* ROWS: from the current one; negative: before it */
};
struct kl_window {
    enum kl_window_kind {
        KL_WINDOW_AGGREGATE,
        KL_WINDOW_ROW_NUMBER,
        KL_WINDOW_RANK,
        KL_WINDOW_DENSE_RANK,
        KL_WINDOW_PERCENT_RANK,
        KL_WINDOW_CUME_DIST,
        KL_WINDOW_NTILE,
        KL_WINDOW_LAG,
        KL_WINDOW_LEAD,
        KL_WINDOW_FIRST_VALUE,
        KL_WINDOW_LAST_VALUE,
        KL_WINDOW_NTH_VALUE,
    } kind;
    struct kl_agg call;              /* AGGREGATE: all of it; else type and arg. LAG, LEAD: second is the default */
    const struct kl_expr *distance;  /* LAG, LEAD, NTILE, NTH_VALUE: a BIGINT; NULL: 1 */
    const struct kl_order_key *keys; /* those of PARTITION BY, then those of ORDER BY */
    size_t n_keys, n_partition;
    bool same_keys;   /* as the window before it */
    bool leads_order; /* the query's ORDER BY begins with these keys */
    struct kl_frame_bound start, end;
    unsigned result; /* its place in ev->results */
};

struct kl_stages {
    bool grouped; /* by GROUP BY, HAVING or an aggregate; without keys there is one group, even of no rows */
    struct kl_grouping groups;
    const struct kl_expr *having;
    const struct kl_window *windows; /* their results follow those of the aggregates */
    size_t n_windows;
    struct kl_grouping distinct; /* without keys: there is no DISTINCT. Of a group the first row by ORDER BY stays */
};

/* ---- running them: for select.c ---- */
struct kl_stage_input {
    const struct kl_select *sel;
    struct kl_eval *ev;     /* its row is the one that all stages fill; the stages themselves lie in its arena */
    struct kl_source *from; /* closed with the stage */
    size_t width;           /* of the row, with the results */
    size_t n_ordered;       /* leading keys of ORDER BY in whose order rows come */
    size_t max_bytes;       /* that a stage may keep */
};
/* Each replaces in->from by the stage that reads it. */
enum kl_rc kl_stage__groups(struct kl_stage_input *in, struct kl_err *err);
enum kl_rc kl_stage__windows(struct kl_stage_input *in, struct kl_err *err);
enum kl_rc kl_stage__distinct(struct kl_stage_input *in, struct kl_err *err);

#endif

/* Which executor reads the rows of a SELECT. No other place decides it.
 *
 *   here     the native executor on the request's loop. Nothing is handed over, but everybody else on the loop waits:
 *            it is for keys and for scans of few rows
 *   native   the native executor in the query pool: longer scans of hot rows, and what may have to wait for a disk
 *   DuckDB   in the query pool: what the binder has no native plan for (joins, GROUP BY, windows), and scans of many
 *            archived rows, which DuckDB reads from their Parquet files itself (read_parquet.c)
 *
 * It is asked on the loop, where only what is in memory can be known, and again in the query pool, where archived rows
 * can be counted. A scan that looked short on the loop ends with KL_E_COSTLY after KL__LOOP_SCAN_ROWS rows, and with
 * KL_E_ARCHIVED when it needs a file, before it has sent anything; it then begins again in the pool. */
#include "engine/index/vector.h"
#include "engine/request/read_parquet.h"
#include "engine/request/run.h"

static bool is_short(const struct kl__run *r, const struct kl_plan *p) {
    const struct kl_access_path *a = &p->access;
    if (p->table == NULL || a->pk != NULL) {
        return true;
    }
    if (p->table->type == KL_TABLE_STREAM) { /* all its rows are copied, and a shared one has everybody's */
        return !kl_table_is_shared(p->table);
    }
    if (p->table->type == KL_TABLE_SYSTEM) { /* it must answer while the pool is busy */
        return p->table->id == KL_SYS_QUERIES;
    }
    if (a->nearest != NULL && kl__vector_knows(r->e, p->table, a->nearest->index_id, r->ctx.session->user)) {
        return false; /* a graph may keep its readers waiting, and is there for many rows */
    }
    return !kl_access_reads_all(a) || a->ordered ||
           kl__cached_partition_size(r->e->partition_cache, p->table, r->ctx.session->user) <= KL__LOOP_SCAN_ROWS;
}

/* Fewer are read in blocks, which stay in memory. */
static bool has_many_archived(struct kl__run *r, const struct kl_bound *b, struct kl_arena *scratch) {
    const struct kl_plan *p = b->plan;
    const struct kl_access_path *a = &p->access;
    bool few = p->guard != NULL || a->search != NULL || a->nearest != NULL || a->pk != NULL ||
               kl_access_reads_entries(a) || (a->ordered && p->select->limit != NULL);
    struct kl_eval ev;
    uint64_t rows;
    if (p->table == NULL || !kl_table_is_stored(p->table) || few || r->e->o.executor != KL_EXECUTOR_AUTO ||
        !kl__cold_any(r->e, p->table->id)) {
        return false;
    }
    struct kl_arena_mark mark = kl_arena_mark(scratch);
    kl__eval_init(r, b, scratch, &ev);
    struct kl__partition at = {.engine = r->e,
        .table = p->table,
        .scope = kl_table_scope(p->table, r->ctx.session->user, r->e->user_shards),
        .filter_ranges = kl__path_ranges(r->e, p->table, a, &ev, NULL)};
    enum kl_rc rc = kl__archived_rows(&at, &rows, r->err);
    kl_arena_rewind(scratch, mark);
    return rc == KL_OK && rows >= KL__DIRECT_ROWS;
}

enum kl__reader kl__choose_executor(struct kl__run *r, const struct kl_bound *b, struct kl_arena *scratch) {
    bool on_loop = scratch == NULL;
    if (b->plan->kind == KL_PLAN_DUCK) {
        return KL__READ_DUCKDB;
    }
    KL_ASSERT(b->plan->kind == KL_PLAN_SELECT);
    if (on_loop) {
        return is_short(r, b->plan) ? KL__READ_HERE : KL__READ_NATIVE;
    }
    return has_many_archived(r, b, scratch) ? KL__READ_DUCKDB : KL__READ_NATIVE;
}

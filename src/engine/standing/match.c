/* Matches the changes of a commit with the queries. On the writer, before the commit.
 *
 * The old and the new version of a row each find their queries in the index. A query that neither finds has no entry
 * for the row, and needs none. A query is shown the row as its transaction leaves it: versions in between were never in
 * any answer, and a row that is deleted and inserted again, as by UNDO or a rewrite of its table, has not left.
 *
 * The limited queries of one user get a fifth of the writer's time, and 25 ms at once (a leaky bucket). Past that they
 * fall behind: commits pass them over, and a fill catches up in short steps between the writes of others. */
#include "engine/scan/scan.h"
#include "engine/standing/internal.h"

#include <stdlib.h>

#define TIME_SHARE 5
#define BURST_NS (25 * 1000000)
#define QUERY_NS_MAX 5000000 /* charged for one query and row: more is a thread that did not run */

struct matching {
    struct kl__standing_work work;
    struct kl__standing *s;
    struct kl__standing_list found;
    struct kl_map passed_over;           /* partitions whose limited queries have fallen behind in this commit */
    const struct kl_change *first, *end; /* of the transaction at hand */
    bool knows_last;
    struct kl_map last; /* its rows, by their keys in the store -> their last change; empty: each has one */
};

bool kl__standing_wants(struct kl_engine *e, uint32_t table, struct kl_slice user) {
    struct kl__standing *s = e->standing;
    if (s->n_queries == 0) {
        return false;
    }
    pthread_rwlock_rdlock(&s->lock);
    bool wants = kl__standing_index_partition(&s->index, table, KL_SLICE_NONE, false) != NULL ||
                 kl__standing_index_partition(&s->index, table, user, false) != NULL ||
                 kl__standing_index_partition(&s->index, table, user, true) != NULL;
    pthread_rwlock_unlock(&s->lock);
    return wants;
}

static enum kl_rc fail_row(const struct kl_change *c, enum kl_rc rc, struct kl_err *err) {
    return kl_fail(err, rc, "row %lld of table %s cannot be read for its standing queries", (long long)c->seq,
        c->table->qualified.ptr);
}

/* With the lock. A version that the table cannot read any more is from before a change of the table in the same
 * transaction: the fill that follows makes up for it. */
static void find_queries(struct matching *m, const struct kl__standing_partition *p, const struct kl_change *c) {
    const struct kl_table *t = kl__standing_index_table(p);
    struct kl_arena *arena = &m->work.w->scratch;
    struct kl_row_view row;
    if (c->op != KL_CHANGE_DELETE && kl_table_open_row(t, c->new_row, c->seq, &row) == KL_OK) {
        (void)!kl__standing_index_find(&m->s->index, p, &row, arena, &m->found);
    }
    if (c->old_row.len > 0 && kl_table_open_row(t, c->old_row, c->prev_seq, &row) == KL_OK) {
        (void)!kl__standing_index_find(&m->s->index, p, &row, arena, &m->found);
    }
}

/* False: the row cannot be read, or its table has no key. */
static bool name_change(struct matching *m, const struct kl_change *c, struct kl_key *ret) {
    struct kl__writer *w = m->work.w;
    const struct kl_table *t = c->table;
    const struct kl_scope scope = {c->shard, t->type == KL_TABLE_USER ? KL_SCOPE_USER : KL_SCOPE_SHARED, c->user};
    struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
    struct kl_val pk[KL_PK_COLS_MAX];
    struct kl_row_view row;
    bool ok = c->op != KL_CHANGE_MANY && t->n_pk > 0 && kl_table_open_row(t, c->new_row, c->seq, &row) == KL_OK;
    for (size_t i = 0; ok && i < t->n_pk; i++) {
        ok = kl_table_get(t, &row, t->pk[i], &w->scratch, &pk[i]) == KL_OK && !pk[i].null;
    }
    kl_buf_clear(&w->pk);
    ok = ok && kl_pk_encode(pk, t->n_pk, &w->pk, NULL) == KL_OK;
    kl_key_pk(ret, &scope, t->id, ok ? kl_buf_view(&w->pk) : KL_S(""));
    kl_arena_rewind(&w->scratch, mark);
    return ok;
}

/* A row can have two changes only if one replaces a version of the same transaction, or an insert follows a delete. */
static const struct kl_change *find_last_change(struct matching *m, const struct kl_change *of) {
    struct kl_key key;
    bool repeats = false, has_deleted = false;
    int64_t first_seq = INT64_MAX;
    for (const struct kl_change *c = m->first; !m->knows_last && !repeats && c < m->end; c++) {
        repeats = c->prev_seq >= first_seq || (has_deleted && c->op == KL_CHANGE_INSERT);
        has_deleted |= c->op == KL_CHANGE_DELETE;
        first_seq = KL_MIN(first_seq, c->seq);
    }
    for (const struct kl_change *c = m->first; repeats && c < m->end; c++) {
        if (name_change(m, c, &key)) {
            kl_map_put(&m->last, kl_key_view(&key), (void *)c);
        }
    }
    m->knows_last = true;
    return m->last.count > 0 && name_change(m, of, &key) ? kl_map_get(&m->last, kl_key_view(&key)) : of;
}

static int compare_queries(const void *a, const void *b) {
    int64_t x = (*(struct kl__standing_query *const *)a)->d.id, y = (*(struct kl__standing_query *const *)b)->d.id;
    return (x > y) - (x < y);
}

/* is_new: the row had no entry before the transaction, or an earlier change has seen to it. */
static enum kl_rc match_query(
    struct matching *m, struct kl__standing_query *q, const struct kl_row_view *view, bool is_new) {
    const struct kl_plan *p = q->bound.plan;
    struct kl_arena *arena = &m->work.w->scratch;
    struct kl__standing_row row = {0};
    struct kl_val pk[KL_PK_COLS_MAX];
    if (q->is_behind) {
        return kl__standing_fall_behind(&m->work, q);
    }
    if (!view->head.tombstone) {
        struct kl_val *slots = KL_ARENA_ARRAY(arena, struct kl_val, p->select->n_slots + 1);
        row.slots = slots;
        KL_TRY(slots == NULL ? KL_E_NOMEM
                             : kl__fill_slots(p->table, view, p->select->slots, p->select->n_slots, arena, slots));
    }
    if (is_new && (row.slots == NULL || kl__standing_is_outside(q, row.slots, arena))) {
        return KL_OK;
    }
    for (size_t i = 0; i < p->table->n_pk; i++) {
        KL_TRY(kl_table_get(p->table, view, p->table->pk[i], arena, &pk[i]));
        KL_TRY(pk[i].null ? KL_E_TYPE : KL_OK);
    }
    KL_TRY(kl__standing_name_row(p->table, pk, arena, &row, m->work.err));
    return kl__standing_reconcile(&m->work, q, &row);
}

/* Charges the user with the time since *since_ns, which moves on. Returns whether the share is used up. */
static bool charge_user(struct kl__standing *s, struct kl_slice user, int64_t *since_ns) {
    _Atomic int64_t *paid_until_ns = &s->paid_until_ns[kl_slice_hash(user) % KL__STANDING_LANES];
    int64_t now_ns = kl_clock_mono_ns(), paid_ns = *paid_until_ns;
    paid_ns = KL_MAX(paid_ns, *since_ns) + TIME_SHARE * KL_MIN(now_ns - *since_ns, (int64_t)QUERY_NS_MAX);
    *paid_until_ns = paid_ns;
    *since_ns = now_ns;
    return paid_ns - now_ns > TIME_SHARE * BURST_NS;
}

/* In the order in which they were added. since_ns: for charge_user; NULL: they are not limited. */
static enum kl_rc match_found(struct matching *m, const struct kl_change *c, int64_t *since_ns) {
    struct kl_arena *arena = &m->work.w->scratch;
    struct kl__standing_query **found = m->found.at;
    struct kl_row_view view;
    if (m->found.n == 0) {
        return KL_OK;
    }
    const struct kl_table *t = found[0]->bound.plan->table;
    const struct kl_change *last = find_last_change(m, c);
    enum kl_rc rc = kl_table_open_row(t, last->new_row, last->seq, &view);
    qsort(found, m->found.n, sizeof(*found), compare_queries);
    kl_err_clear(m->work.err);
    for (size_t i = 0; rc == KL_OK && i < m->found.n; i++) {
        struct kl_arena_mark mark = kl_arena_mark(arena);
        if (since_ns != NULL && charge_user(m->s, c->user, since_ns)) {
            found[i]->is_behind = true;
        }
        rc = i == 0 || found[i] != found[i - 1] ? match_query(m, found[i], &view, c->op == KL_CHANGE_INSERT) : KL_OK;
        rc = rc == KL_E_TYPE && c->table->version != t->version ? KL_OK : rc;
        kl_arena_rewind(arena, mark);
    }
    kl__standing_list_clear(&m->found);
    return rc != KL_OK && m->work.err->msg[0] == '\0' ? fail_row(c, rc, m->work.err) : rc;
}

/* Once the share is used up, all of them fall behind, and the rest of the commit costs them nothing. */
static enum kl_rc match_limited(struct matching *m, const struct kl_change *c) {
    struct kl_key name;
    kl_key_partition(&name, &m->work.scope, c->table->id);
    if (kl_map_get(&m->passed_over, kl_key_view(&name)) != NULL) {
        return KL_OK;
    }
    int64_t since_ns = kl_clock_mono_ns();
    pthread_rwlock_rdlock(&m->s->lock);
    const struct kl__standing_partition *p = kl__standing_index_partition(&m->s->index, c->table->id, c->user, true);
    if (p != NULL) {
        find_queries(m, p, c);
    }
    pthread_rwlock_unlock(&m->s->lock);
    enum kl_rc rc = match_found(m, c, &since_ns);
    if (!charge_user(m->s, c->user, &since_ns) || rc != KL_OK) {
        return rc;
    }
    kl_map_put(&m->passed_over, kl_key_view(&name), m);
    pthread_rwlock_rdlock(&m->s->lock);
    p = kl__standing_index_partition(&m->s->index, c->table->id, c->user, true);
    if (p != NULL) {
        kl__standing_index_list(p, &m->found);
    }
    pthread_rwlock_unlock(&m->s->lock);
    for (size_t i = 0; rc == KL_OK && i < m->found.n; i++) {
        rc = kl__standing_fall_behind(&m->work, m->found.at[i]);
    }
    kl__standing_list_clear(&m->found);
    return rc;
}

static enum kl_rc match_change(struct matching *m, const struct kl_change *c) {
    const struct kl__standing_index *index = &m->s->index;
    bool has_user = c->table->type == KL_TABLE_USER;
    pthread_rwlock_rdlock(&m->s->lock);
    const struct kl__standing_partition *all = kl__standing_index_partition(index, c->table->id, KL_SLICE_NONE, false);
    const struct kl__standing_partition *own =
        has_user ? kl__standing_index_partition(index, c->table->id, c->user, false) : NULL;
    bool has_limited = has_user && kl__standing_index_partition(index, c->table->id, c->user, true) != NULL;
    if (all != NULL) {
        find_queries(m, all, c);
    }
    if (own != NULL) {
        find_queries(m, own, c);
    }
    pthread_rwlock_unlock(&m->s->lock);
    m->work.scope = (struct kl_scope){c->shard, has_user ? KL_SCOPE_USER : KL_SCOPE_SHARED, c->user};
    KL_TRY(match_found(m, c, NULL));
    return has_limited ? match_limited(m, c) : KL_OK;
}

static enum kl_rc match_transaction(struct matching *m, struct kl__writer *w, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    m->work = (struct kl__standing_work){.w = w, .err = err};
    m->knows_last = false;
    for (const struct kl_change *c = m->first; rc == KL_OK && c < m->end; c++) {
        struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
        rc = c->op != KL_CHANGE_MANY && kl_table_is_stored(c->table) ? match_change(m, c) : KL_OK;
        kl_arena_rewind(&w->scratch, mark);
    }
    kl_map_deinit(&m->last);
    m->last = (struct kl_map){0};
    return kl__standing_work_end(&m->work, rc);
}

void kl__standing_end_command(struct kl__writer *w) {
    struct kl__standing_ends *ends = &w->engine->standing->ends[w->index];
    KL_GROW(ends->at, ends->cap, ends->n + 1);
    ends->at[ends->n++] = w->n_changes;
}

/* The changes behind the last end are those of a command that is alone in its commit. */
enum kl_rc kl__standing_match(struct kl__writer *w, struct kl_err *err) {
    struct kl__standing *s = w->engine->standing;
    struct kl__standing_ends *ends = &s->ends[w->index];
    size_t n_ends = ends->n;
    ends->n = 0;
    if (w->n_changes == 0 || s->n_queries == 0) {
        return KL_OK;
    }
    struct matching m = {.s = s, .end = w->changes};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i <= n_ends; i++) {
        m.first = m.end;
        m.end = w->changes + (i < n_ends ? ends->at[i] : w->n_changes);
        KL_ASSERT(m.first <= m.end);
        rc = match_transaction(&m, w, err);
    }
    free(m.found.at);
    kl_map_deinit(&m.passed_over);
    return rc;
}

/* Matches a transaction's changes against the standing queries. Runs on the writer thread, either during the commit
 * (commit.c) or later (backlog.c).
 *
 * Both the old and the new version of a row are looked up in the index. A query that neither lookup finds has no entry
 * for the row and needs none. A query is evaluated on the row's final state in the transaction: intermediate versions
 * were never part of any result, and a row that is deleted and inserted again, for example by UNDO or a table rewrite,
 * does not leave the result.
 *
 * The limited queries of one user may use one fifth of the writer's time, in bursts of up to 25 ms (a leaky bucket).
 * Beyond that they fall behind: commits skip them, and a backfill catches up in short steps between other writes. */
#include "modules/standing/internal.h"
#include "storage/scan/scan.h"

#include <stdlib.h>

#define TIME_SHARE 5
#define BURST_NS (25 * 1000000)
/* maximum time charged for matching one row against one query; a longer measurement means that the thread was
 * descheduled */
#define QUERY_NS_MAX 5000000

static enum kl_rc fail_row(const struct kl_change *c, enum kl_rc rc, struct kl_err *err) {
    return kl_fail(err, rc, "cannot read row %lld of table \"%s\" for its standing queries", (long long)c->seq,
        c->table->qualified.ptr);
}

/* Adds the queries that the new or old version of the row may match to m->found. The caller holds the registry's lock.
 * A version that cannot be decoded predates a schema change in the same transaction, and is skipped because the
 * subsequent backfill covers it. */
static void find_queries(
    struct kl__standing_matching *m, const struct kl__standing_partition *p, const struct kl_change *c) {
    const struct kl_table *t = kl__standing_index_table(p);
    struct kl_arena *arena = &m->work.writer->scratch;
    struct kl_row_view row;
    if (c->op != KL_CHANGE_DELETE && kl_table_open_row(t, c->new_row, c->seq, &row) == KL_OK) {
        (void)!kl__standing_index_find(&m->standing->index, p, &row, arena, &m->found);
    }
    if (c->old_row.len > 0 && kl_table_open_row(t, c->old_row, c->prev_seq, &row) == KL_OK) {
        (void)!kl__standing_index_find(&m->standing->index, p, &row, arena, &m->found);
    }
}

/* Builds the changed row's key in the primary key index. Returns false if the row cannot be read or its table has no
 * primary key. */
static bool changed_row_key(struct kl__standing_matching *m, const struct kl_change *c, struct kl_key *ret) {
    struct kl__writer *w = m->work.writer;
    const struct kl_table *t = c->table;
    const struct kl_scope scope = kl__standing_scope_of(c);
    struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
    struct kl_val pk[KL_PK_COLS_MAX];
    struct kl_row_view row;
    bool ok = c->op != KL_CHANGE_MANY && t->n_pk > 0 && kl_table_open_row(t, c->new_row, c->seq, &row) == KL_OK;
    for (size_t i = 0; ok && i < t->n_pk; i++) {
        ok = kl_table_get(t, &row, t->pk[i], &w->scratch, &pk[i]) == KL_OK && !pk[i].null;
    }
    kl_buf_clear(&w->pk);
    ok = ok && kl_table_encode_pk(t, pk, &w->pk, NULL) == KL_OK;
    kl_key_pk(ret, &scope, t->id, ok ? kl_buf_view(&w->pk) : KL_S(""));
    kl_arena_rewind(&w->scratch, mark);
    return ok;
}

/* Returns true if the transaction may change some row more than once. That requires a change that replaces a version
 * from the same transaction, or an insert after a delete. */
static bool may_repeat_rows(const struct kl__standing_matching *m) {
    bool repeats = false, has_deleted = false;
    int64_t first_seq = INT64_MAX;
    for (const struct kl_change *c = m->first; !repeats && c < m->end; c++) {
        repeats = c->prev_seq >= first_seq || (has_deleted && c->op == KL_CHANGE_INSERT);
        has_deleted |= c->op == KL_CHANGE_DELETE;
        first_seq = KL_MIN(first_seq, c->seq);
    }
    return repeats;
}

bool kl__standing_match_prepare(struct kl__standing_matching *m) {
    if (m->next_to_prepare == NULL) {
        m->next_to_prepare = may_repeat_rows(m) ? m->first : m->end;
    }
    while (m->next_to_prepare < m->end) {
        struct kl_key key;
        if (changed_row_key(m, m->next_to_prepare, &key)) {
            kl_map_put(&m->last, kl_key_view(&key), (void *)m->next_to_prepare);
        }
        m->next_to_prepare++;
        m->work.steps -= KL__STANDING_ROW_STEPS;
        if (m->work.steps <= 0) {
            break;
        }
    }
    return m->next_to_prepare == m->end;
}

static const struct kl_change *find_last_change(struct kl__standing_matching *m, const struct kl_change *of) {
    struct kl_key key;
    while (!kl__standing_match_prepare(m)) {
    }
    return m->last.count > 0 && changed_row_key(m, of, &key) ? kl_map_get(&m->last, kl_key_view(&key)) : of;
}

static int compare_queries(const void *a, const void *b) {
    int64_t x = (*(struct kl__standing_query *const *)a)->definition.id,
            y = (*(struct kl__standing_query *const *)b)->definition.id;
    return (x > y) - (x < y);
}

/* Updates one query's result for one row, and publishes the difference. `is_new` is true if the row had no stored
 * result entry before the transaction, or if an earlier change has already handled that entry. */
static enum kl_rc match_query(struct kl__standing_matching *m, struct kl__standing_query *q,
    const struct kl_change *last, const struct kl_row_view *view, bool is_new) {
    const struct kl_plan *p = q->bound.plan;
    struct kl_arena *arena = &m->work.writer->scratch;
    struct kl__standing_row row = {.change = last};
    struct kl_val pk[KL_PK_COLS_MAX];
    if (q->is_behind) {
        return kl__standing_fall_behind(&m->work, q);
    }
    if (!view->head.tombstone) {
        struct kl_val *slots = KL_ARENA_ARRAY(arena, struct kl_val, p->select->n_slots + 1);
        row.slots = slots;
        if (slots == NULL) {
            return KL_E_NOMEM;
        }
        KL_TRY(kl__fill_slots(p->table, view, p->select->slots, p->select->n_slots, arena, slots));
    }
    if (is_new && (row.slots == NULL || kl__standing_is_outside(q, row.slots, arena, &m->work.steps))) {
        return KL_OK;
    }
    for (size_t i = 0; i < p->table->n_pk; i++) {
        KL_TRY(kl_table_get(p->table, view, p->table->pk[i], arena, &pk[i]));
        if (pk[i].null) {
            return KL_E_TYPE;
        }
    }
    KL_TRY(kl__standing_make_row_keys(p->table, pk, arena, &row, m->work.err));
    return kl__standing_reconcile(&m->work, q, &row);
}

/* Charges the user for the time elapsed since *since_ns, and advances *since_ns to now. Returns true if the user's
 * share of the writer's time is exhausted. */
static bool charge_user(struct kl__standing *s, struct kl_slice user, int64_t *since_ns) {
    _Atomic int64_t *paid_until_ns = &s->paid_until_ns[kl_slice_hash(user) % KL__STANDING_LANES];
    int64_t now_ns = kl_clock_mono_ns(), paid_ns = *paid_until_ns;
    paid_ns = KL_MAX(paid_ns, *since_ns) + TIME_SHARE * KL_MIN(now_ns - *since_ns, (int64_t)QUERY_NS_MAX);
    *paid_until_ns = paid_ns;
    *since_ns = now_ns;
    return paid_ns - now_ns > TIME_SHARE * BURST_NS;
}

static void sort_found(struct kl__standing_matching *m) {
    if (m->found.n > 1) {
        qsort(m->found.at, m->found.n, sizeof(*m->found.at), compare_queries);
    }
    m->n_matched = 0;
}

/* Matches a change against the remaining queries in m->found, in the order in which they were created. For queries with
 * limited writer time, `since_ns` is passed to charge_user. If it is NULL, the CPU budget applies instead, and
 * KL_E_COSTLY is returned when that runs out. */
static enum kl_rc match_found(struct kl__standing_matching *m, const struct kl_change *c, int64_t *since_ns) {
    struct kl_arena *arena = &m->work.writer->scratch;
    struct kl__standing_query **found = m->found.at;
    struct kl_row_view view;
    if (m->found.n == 0) {
        return KL_OK;
    }

    const struct kl_table *t = found[0]->bound.plan->table;
    const struct kl_change *last = find_last_change(m, c);
    enum kl_rc rc = kl_table_open_row(t, last->new_row, last->seq, &view);
    kl_err_clear(m->work.err);

    while (rc == KL_OK && m->n_matched < m->found.n) {
        size_t i = m->n_matched++;
        if (since_ns != NULL && charge_user(m->standing, c->user, since_ns)) {
            found[i]->is_behind = true;
        }
        if ((i > 0 && found[i] == found[i - 1]) || found[i]->stamped > m->stamps) {
            continue;
        }

        struct kl_arena_mark mark = kl_arena_mark(arena);
        struct kl__standing_query *q = kl__standing_successor(m->standing, found[i]);
        rc = q != NULL ? match_query(m, q, last, &view, c->op == KL_CHANGE_INSERT) : KL_OK;
        if (rc == KL_E_TYPE && c->table->version != t->version) {
            rc = KL_OK;
        }
        kl__standing_unref(q);
        kl_arena_rewind(arena, mark);

        if (rc == KL_OK && since_ns == NULL && m->work.steps <= 0 && m->n_matched < m->found.n) {
            return KL_E_COSTLY;
        }
    }

    kl__standing_list_clear(&m->found);
    if (rc != KL_OK && m->work.err->msg[0] == '\0') {
        return fail_row(c, rc, m->work.err);
    }
    return rc;
}

/* Matches a change against the user's queries that have limited writer time. Once the user's time share is exhausted,
 * all such queries of the partition are marked for a backfill, and are skipped for the rest of the transaction. */
static enum kl_rc match_limited(struct kl__standing_matching *m, const struct kl_change *c) {
    struct kl_key name;
    kl_key_partition(&name, &m->work.scope, c->table->id);
    if (kl_map_get(&m->skipped, kl_key_view(&name)) != NULL) {
        return KL_OK;
    }
    int64_t since_ns = kl_clock_mono_ns();
    pthread_rwlock_rdlock(&m->standing->lock);
    const struct kl__standing_partition *p =
        kl__standing_index_partition(&m->standing->index, c->table->id, c->user, true);
    if (p != NULL) {
        find_queries(m, p, c);
    }
    pthread_rwlock_unlock(&m->standing->lock);
    sort_found(m);
    enum kl_rc rc = match_found(m, c, &since_ns);
    if (!charge_user(m->standing, c->user, &since_ns) || rc != KL_OK) {
        return rc;
    }
    kl_map_put(&m->skipped, kl_key_view(&name), m);
    pthread_rwlock_rdlock(&m->standing->lock);
    p = kl__standing_index_partition(&m->standing->index, c->table->id, c->user, true);
    if (p != NULL) {
        kl__standing_index_list(p, &m->found);
    }
    pthread_rwlock_unlock(&m->standing->lock);
    for (size_t i = 0; rc == KL_OK && i < m->found.n; i++) {
        rc = kl__standing_fall_behind(&m->work, m->found.at[i]);
    }
    kl__standing_list_clear(&m->found);
    return rc;
}

enum kl_rc kl__standing_match_change(struct kl__standing_matching *m, const struct kl_change *c) {
    const struct kl__standing_index *index = &m->standing->index;
    struct kl_arena_mark mark = kl_arena_mark(&m->work.writer->scratch);
    bool has_user = c->table->type == KL_TABLE_USER, continues = m->found.n > 0;
    pthread_rwlock_rdlock(&m->standing->lock);
    const struct kl__standing_partition *all = kl__standing_index_partition(index, c->table->id, KL_SLICE_NONE, false);
    const struct kl__standing_partition *own =
        has_user ? kl__standing_index_partition(index, c->table->id, c->user, false) : NULL;
    bool has_limited = has_user && kl__standing_index_partition(index, c->table->id, c->user, true) != NULL;
    if (all != NULL && !continues) {
        find_queries(m, all, c);
    }
    if (own != NULL && !continues) {
        find_queries(m, own, c);
    }
    pthread_rwlock_unlock(&m->standing->lock);
    if (!continues) {
        sort_found(m);
    }
    m->work.steps -= KL__STANDING_ROW_STEPS;
    m->work.scope = kl__standing_scope_of(c);
    enum kl_rc rc = match_found(m, c, NULL);
    if (rc == KL_OK && has_limited) {
        rc = match_limited(m, c);
    }
    kl_arena_rewind(&m->work.writer->scratch, mark);
    return rc;
}

enum kl_rc kl__standing_match_end(struct kl__standing_matching *m, enum kl_rc rc) {
    kl__standing_list_clear(&m->found);
    free(m->found.at);
    kl_map_deinit(&m->last);
    kl_map_deinit(&m->skipped);
    return kl__standing_work_end(&m->work, rc);
}

/* Makes a transaction fail if the caller's access changes before it commits, but not for other changes to the tables
 * that policies read.
 *
 * A read is described by the subquery's conditions of the form `column = value`, which select a superset of its rows.
 * For each such row at the snapshot, a digest of the columns that the subquery uses is kept. A later row conflicts if
 * it enters or leaves that set, or has another digest. Larger reads, and those of interpreted functions, make the whole
 * table a dependency. */
#include "sql/expr/node.h"
#include "sql/expr/slots.h"
#include "sql/plan/policy_filter.h"
#include "txn/internal.h"
#include "txn/validate.h"

#define READS_MAX 64 /* maximum number of different reads of one table; each new row is compared with all of them */
#define ROWS_MAX 10000
#define SLOTS_MAX (KL_PK_COLS_MAX + 16)
#define EQUALITIES_MAX 4
#define ROW_BYTES 64 /* approximate memory of one entry of `rows` */

struct kl__policy_read {
    struct kl__policy_read *next;
    int16_t slots[SLOTS_MAX]; /* the subquery's n_cols columns, followed by n_identity that identify a row */
    size_t n_cols, n_identity;
    struct {
        unsigned slot;
        struct kl_val value;
    } equalities[EQUALITIES_MAX];
    size_t n_equalities;
    struct kl_map rows; /* maps the hash of a row's identity to its digest */
};

static uint64_t hash_values(const struct kl_val *vals, size_t n) {
    uint64_t hashes[SLOTS_MAX][2] = {{0}};
    for (size_t i = 0; i < n; i++) {
        hashes[i][0] = vals[i].null;
        hashes[i][1] = kl_val_hash(&vals[i]);
    }
    return kl_slice_hash(kl_slice(hashes, n * sizeof(*hashes)));
}

/* Returns the digest of a row's slots, or NULL if the row does not satisfy the equalities. */
static void *digest_of(const struct kl__policy_read *read, const struct kl_val *row) {
    for (size_t i = 0; i < read->n_equalities; i++) {
        const struct kl_val *v = &row[read->equalities[i].slot];
        if (v->null || read->equalities[i].value.null || kl_val_cmp(v, &read->equalities[i].value) != 0) {
            return NULL;
        }
    }
    return (void *)(uintptr_t)(hash_values(row, read->n_cols) | 1);
}

/* ---- recording ---- */

/* Adds the conjuncts of e that equate a column with a known value. e may be NULL. Omitting one is always safe. */
static void add_equalities(struct kl__policy_read *read, const struct kl_expr *e, struct kl_eval *ev) {
    for (uint32_t i = 0; e != NULL && i < e->n_args && read->n_equalities < EQUALITIES_MAX; i++) {
        if (e->kind == KL_EXPR_KIND_LOGIC && e->op == KL_EXPR_AND) {
            add_equalities(read, e->args[i], ev);
        } else if (e->kind == KL_EXPR_KIND_CMP && e->op == KL_OP_EQ && e->args[i]->kind == KL_EXPR_KIND_SLOT &&
                   e->args[i]->index < read->n_cols && kl_expr_slots_read(e->args[!i]) == 0) {
            struct kl_err ignored;
            struct kl_val *value = &read->equalities[read->n_equalities].value;
            enum kl_type_id type = e->args[i]->type.id;
            if (kl_expr_eval(e->args[!i], ev, value, &ignored) == KL_OK && type != KL_T_JSON &&
                (value->type == type || (kl_type_is_integer(type) && kl_type_is_integer(value->type)))) {
                read->equalities[read->n_equalities++].slot = e->args[i]->index;
            }
        }
    }
}

/* Describes a read of the subquery in *ret. Returns false if it uses system columns, or too many columns. */
static bool describe(
    const struct kl_subquery *q, const struct kl_access_path *path, struct kl_eval *ev, struct kl__policy_read *ret) {
    *ret = (struct kl__policy_read){.n_cols = q->n_slots - 1, .n_identity = KL_MAX(q->table->n_pk, (size_t)1)};
    for (size_t i = 0; i < ret->n_cols; i++) {
        if (i + ret->n_identity >= SLOTS_MAX || q->slots[i] < 0) {
            return false;
        }
        ret->slots[i] = q->slots[i];
    }
    /* The tombstone of an archived row may have a primary key, but no origin. */
    for (size_t i = 0; i < ret->n_identity; i++) {
        ret->slots[ret->n_cols + i] = (int16_t)(q->table->n_pk > 0 ? q->table->pk[i] : KL_COL_ORIGIN);
    }
    add_equalities(ret, q->fixed, ev);
    add_equalities(ret, path == &q->lookup ? q->rest : NULL, ev);
    return true;
}

static bool is_same(const struct kl__policy_read *a, const struct kl__policy_read *b) {
    bool same = memcmp(a->slots, b->slots, sizeof(a->slots)) == 0 && a->n_cols == b->n_cols &&
                a->n_equalities == b->n_equalities;
    for (size_t i = 0; same && i < a->n_equalities; i++) {
        same = a->equalities[i].slot == b->equalities[i].slot &&
               kl_val_same(&a->equalities[i].value, &b->equalities[i].value);
    }
    return same;
}

/* Returns the partition's entry for a read, which is added if necessary. Returns NULL if there is no room. */
static struct kl__policy_read *find_or_add(
    struct kl__txn_partition *p, const struct kl__policy_read *wanted, struct kl_arena *arena) {
    size_t n = 0;
    for (struct kl__policy_read *read = p->policy_reads; read != NULL; read = read->next, n++) {
        if (is_same(read, wanted)) {
            return read;
        }
    }
    struct kl__policy_read *read = n < READS_MAX ? KL_ARENA_NEW(arena, struct kl__policy_read) : NULL;
    if (read == NULL) {
        return NULL;
    }
    *read = *wanted;
    for (size_t i = 0; i < read->n_equalities; i++) {
        if (!kl_val_dup(arena, &wanted->equalities[i].value, &read->equalities[i].value)) {
            return NULL;
        }
    }
    read->next = p->policy_reads;
    return p->policy_reads = read;
}

/* Records the matching rows of a source. Returns KL_E_END on success, and KL_E_TOO_LARGE if there are too many. */
static enum kl_rc add_rows(struct kl__writer *w, struct kl__policy_read *read, struct kl_source *source,
    struct kl_eval *ev, struct kl_err *err) {
    struct kl_val row[SLOTS_MAX];
    for (struct kl_arena_mark mark = kl_arena_mark(ev->arena);; kl_arena_rewind(ev->arena, mark)) {
        KL_TRY(source->next(source, row, err));
        KL_TRY(kl_eval_charge(ev, kl_row_steps(row, read->n_cols + read->n_identity), err));
        uint64_t identity = hash_values(row + read->n_cols, read->n_identity);
        const struct kl_slice key = kl_slice(&identity, sizeof(identity));
        void *digest = digest_of(read, row);
        if (digest == NULL || kl_map_get(&read->rows, key) != NULL) {
            continue;
        }
        if (read->rows.count == ROWS_MAX || kl_arena_alloc(&w->drain, ROW_BYTES) == NULL) {
            return KL_E_TOO_LARGE;
        }
        kl_map_put(&read->rows, key, digest);
    }
}

enum kl_rc kl__txn_record_policy_read(struct kl__writer *w, const struct kl_subquery *q,
    const struct kl_access_path *path, struct kl_eval *ev, struct kl_err *err) {
    struct kl__workspace *ws = KL_CONTAINER_OF(w, struct kl__workspace, writer);
    KL_TRY(kl__workspace_open(ws, q->table, KL_SLICE_NONE, err));
    struct kl__txn_partition *p = kl__txn_partition_of(ws, &(struct kl_change){.table = q->table}, NULL);
    struct kl__policy_read wanted, *read = NULL, *earlier = p->policy_reads;
    if (!p->is_read_by_policy && p->table == p->committed_table && q->kind != KL_SUBQUERY_TABLE &&
        describe(q, path, ev, &wanted)) {
        read = find_or_add(p, &wanted, &w->drain);
    }
    if (read == NULL) {
        p->is_read_by_policy = true;
        return KL_OK;
    }

    /* The transaction's own rows are not read, because they are validated as writes. */
    const struct kl_scan scan = {.table = q->table,
        .snap = ws->snap,
        .plan_checked = true,
        .thread = w->thread,
        .until = &ev->steps->until,
        .slots = read->slots,
        .n_slots = read->n_cols + read->n_identity,
        .arena = ev->arena,
        .bypass_policies = true};
    struct kl_source *source;
    enum kl_rc rc = kl__open_path(ws->engine, &scan, path, ev, NULL, &source, err);
    if (rc == KL_OK) {
        rc = add_rows(w, read, source, ev, err);
        source->close(source);
    }

    /* A statement that moves to the query pool records the read again. An earlier entry already has all its rows. */
    if (w->thread == KL_THREAD_LOOP && (kl__needs_pool(rc) || rc == KL_E_TIMEOUT)) {
        if (p->policy_reads != earlier) {
            kl_map_deinit(&read->rows);
            p->policy_reads = earlier;
        }
        return rc;
    }
    p->is_read_by_policy |= rc != KL_E_END && rc != KL_E_STALE_PLAN;
    return rc == KL_E_END || rc == KL_E_TOO_LARGE ? KL_OK : rc;
}

void kl__txn_free_policy_reads(struct kl__txn_partition *p) {
    for (struct kl__policy_read *read = p->policy_reads; read != NULL; read = read->next) {
        kl_map_deinit(&read->rows);
    }
}

/* ---- validation ---- */

enum kl_rc kl__txn_validate_policy_reads(
    const struct kl__txn_partition *p, const struct kl_row_view *row, struct kl_arena *arena) {
    const struct kl_row_head *head = &row->head;
    for (const struct kl__policy_read *read = p->policy_reads; read != NULL; read = read->next) {
        if (p->table != p->committed_table) { /* the transaction's own DDL may have moved the columns */
            return KL_E_CONFLICT;
        }
        struct kl_val vals[SLOTS_MAX];
        for (size_t i = head->tombstone ? read->n_cols : 0; i < read->n_cols + read->n_identity; i++) {
            if (read->slots[i] == KL_COL_ORIGIN) {
                vals[i] = kl_val_i64(head->origin_seq);
            } else {
                KL_TRY(kl_table_get(p->table, row, (unsigned)read->slots[i], arena, &vals[i]));
            }
        }
        uint64_t identity = hash_values(vals + read->n_cols, read->n_identity);
        void *before = kl_map_get(&read->rows, kl_slice(&identity, sizeof(identity)));
        if (before != (head->tombstone ? NULL : digest_of(read, vals))) {
            return KL_E_CONFLICT;
        }
    }
    return KL_OK;
}

bool kl__workspace_has_policy_reads(const struct kl__workspace *ws) {
    const struct kl__txn_partition *p = ws->partitions;
    while (p != NULL && p->policy_reads == NULL && !p->is_read_by_policy) {
        p = p->next;
    }
    return p != NULL;
}

/* Collects the usage changes that statements cause, and applies and checks them at commit time.
 *
 * The check runs on the writer thread, after all earlier commands of its batch, so concurrent statements cannot exceed
 * a limit together. If another writer thread owns the user's second ledger, the check sees only its committed state. */
#include "auth/changes.h"
#include "auth/api_key.h"
#include "storage/history/history.h"
#include "storage/quota/file_records.h"
#include "storage/quota/ledger.h"
#include "storage/quota/unused_ids.h"
#include "storage/writer/erased.h"
#include "storage/writer/shard_map.h"

/* number of recent usage deltas searched for one of the same table; cascades alternate between a few tables */
#define MERGE_WINDOW 8
#define EXCEEDED_MS 60000 /* time for which a rejected write is remembered */
#define UNDO_ALLOWANCE 2  /* limit on the history that UNDO may write, as a multiple of the user's quota */

/* The net change of one user's usage in one table. */
struct kl__quota_delta {
    struct kl_slice user; /* user id, allocated in the writer's `drain` arena */
    uint32_t table;
    bool is_shared;
    bool is_enforced;           /* true if the delta includes a write that the storage quota may reject */
    bool adds_rows, adds_files; /* the delta includes rows or files that USER_BYTES may reject */
    uint64_t writes;            /* rows that count toward USER_WRITES */
    uint64_t used_ids;          /* sequence values that the rows return (unused_ids.h) */
    int64_t bytes[KL__USAGE_KINDS];
};

/* One user's quota and usage records (ledgers) for USER and SHARED tables. */
struct account {
    uint64_t limit;
    struct kl__ledger own, shared;
};

static void account_init(struct account *a, struct kl_engine *e, const struct kl_cat *cat, struct kl_slice user) {
    a->limit = 0;
    kl__ledger_init(&a->own, e, cat, user, false);
    kl__ledger_init(&a->shared, e, cat, user, true);
}

/* Returns true if the user's bytes are counted in all tables. That continues after the limit is removed, so that the
 * measurement stays valid. */
static bool is_tracked(const struct account *a) { return a->limit > 0 || a->own.measured_for > 0; }

/* Reads the user's quota and ledger for USER tables. Reads the one for SHARED tables only if is_tracked is true. */
static enum kl_rc account_read(struct account *a, struct kl__writer *w, struct kl_err *err) {
    KL_TRY(kl__quota_limit_of(w->engine, a->own.user, &a->limit, err));
    KL_TRY(kl__ledger_read(&a->own, w, err));
    return is_tracked(a) ? kl__ledger_read(&a->shared, w, err) : KL_OK;
}

/* Reads only what is_tracked needs, which suffices for a write that no quota can reject. */
static enum kl_rc account_read_tracking(struct account *a, struct kl__writer *w, struct kl_err *err) {
    KL_TRY(kl__ledger_read(&a->own, w, err));
    return is_tracked(a) ? KL_OK : kl__quota_limit_of(w->engine, a->own.user, &a->limit, err);
}

static void account_deinit(struct account *a) {
    kl__ledger_deinit(&a->own);
    kl__ledger_deinit(&a->shared);
}

/* ---- statements ---- */

_Atomic uint64_t *kl__untracked_slot(struct kl_engine *e, struct kl_slice user, uint64_t *ret_stamp) {
    uint64_t hash = kl_slice_hash(user);
    *ret_stamp = hash + kl_tokens_changed_at(e->options.tokens, user);
    return &e->quotas->untracked[hash % KL__UNTRACKED_SLOTS];
}

/* Returns true if an UNDO is still allowed to exceed the user's quota. That holds until the history written by UNDO
 * statements exceeds UNDO_ALLOWANCE times the quota. The bound is needed because a DELETE may exceed the quota too and
 * both add history, so alternating them would fill the disk. The size of the live rows is added to the bound, so that
 * rows restored by earlier UNDO statements do not count against it. */
static bool has_undo_allowance(const struct kl__usage *usage, uint64_t limit) {
    return usage->undo_history <= UNDO_ALLOWANCE * limit + usage->rows + usage->shared;
}

enum kl_rc kl__quota_begin(struct kl__writer *w, const struct kl_session *s, enum kl__quota_write kind,
    const _Atomic bool *cancelled, struct kl_err *err) {
    struct kl__quota_changes *q = &w->quota;
    struct account a;
    uint64_t stamp;
    _Atomic uint64_t *slot = kl__untracked_slot(w->engine, s->user, &stamp);
    q->is_tracked = false;
    q->obeys_table_quotas = kind != KL__QUOTA_DELETE && kl_session_obeys_quotas(s);
    q->measured_table = 0;
    q->cancelled = cancelled;
    if (*slot == stamp) {
        return KL_OK;
    }

    /* Restores, erasures and ALTER TABLE write on behalf of a user but with the role `system`, which is exempt from the
     * quota. So is an import of history. */
    const bool is_exempt = s->role == KL_ROLE_SYSTEM || s->cause == KL_CAUSE_RESTORE;
    account_init(&a, w->engine, w->cat, s->user);
    enum kl_rc rc = is_exempt ? account_read_tracking(&a, w, err) : account_read(&a, w, err);
    if (rc == KL_OK) {
        bool is_limited = a.limit > 0 && !is_exempt;
        bool adds = is_limited && kind != KL__QUOTA_DELETE && s->cause != KL_CAUSE_RETENTION;
        struct kl__usage usage = {0};
        kl__ledger_sum(&a.own, &usage);
        kl__ledger_sum(&a.shared, &usage);
        q->is_tracked = is_tracked(&a);
        q->is_undo = kind == KL__QUOTA_UNDO || s->cause == KL_CAUSE_UNDO; /* or one of its triggers */
        q->is_enforced = adds && !(kind == KL__QUOTA_UNDO && has_undo_allowance(&usage, a.limit));
        q->tombstone_space = is_limited ? (int64_t)a.limit - (int64_t)usage.deleted : INT64_MAX;
        /* If another Raft group has the user's shard, only the usage in SHARED tables is known here. */
        bool has_ledger = kl__owns_shard(w->engine, kl_shard_of_user(s->user, w->engine->user_shards));
        if (!q->is_tracked && has_ledger) {
            *slot = stamp;
        }
        if (adds && has_ledger && kl__ledger_is_incomplete(&a.own, a.limit)) {
            rc = kl__writer_may_wait(w) ? kl__quota_prepare(w->engine, s->user, cancelled, err) : KL_E_NEEDS_POOL;
        }
    }
    account_deinit(&a);
    return rc;
}

/* Returns true if the rows that the session inserts or updates in t count toward USER_WRITES. */
static bool counts_writes(const struct kl_session *s, const struct kl_table *t) {
    return kl_session_obeys_quotas(s) && kl_quotas_limit_writes(&t->options.quotas) &&
           !kl_cause_is_for_all_users(s->cause);
}

enum kl_rc kl__quota_check_insert(
    struct kl__writer *w, const struct kl_session *s, const struct kl_table *t, uint64_t n_rows, struct kl_err *err) {
    if (!counts_writes(s, t)) {
        return KL_OK;
    }

    /* The transaction's earlier writes are not added, because a savepoint or an exception handler may undo them. */
    struct account a;
    account_init(&a, w->engine, w->cat, s->user);
    struct kl__ledger *ledger = t->type == KL_TABLE_SHARED ? &a.shared : &a.own;
    enum kl_rc rc = kl__ledger_read(ledger, w, err);
    if (rc == KL_OK) {
        kl__ledger_add_writes(ledger, t, n_rows);
        rc = kl__quota_check_writes(&a.own, &a.shared, err);
    }
    account_deinit(&a);
    return rc;
}

/* Adds the delta `more` to the usage changes of the command or transaction, merging it with a recent delta for the same
 * user and table. */
static enum kl_rc add_delta(struct kl__writer *w, const struct kl__quota_delta *more, struct kl_err *err) {
    struct kl__quota_changes *q = &w->quota;
    for (size_t i = q->n; i > q->n_saved && q->n - i < MERGE_WINDOW; i--) {
        struct kl__quota_delta *d = &q->all[i - 1];
        if (d->table == more->table && kl_slice_eq(d->user, more->user)) {
            d->is_enforced |= more->is_enforced;
            d->adds_rows |= more->adds_rows;
            d->adds_files |= more->adds_files;
            d->writes += more->writes;
            d->used_ids += more->used_ids;
            for (size_t kind = 0; kind < KL__USAGE_KINDS; kind++) {
                d->bytes[kind] += more->bytes[kind];
            }
            return KL_OK;
        }
    }
    struct kl__quota_delta copy = *more;
    copy.user = kl_arena_dup(&w->drain, more->user);
    KL_TRY_ALLOC(copy.user.ptr != NULL, err);
    KL_GROW(q->all, q->cap, q->n + 1);
    q->all[q->n++] = copy;
    return KL_OK;
}

enum kl_rc kl__quota_count_row(
    struct kl__writer *w, const struct kl_session *s, const struct kl_change *c, struct kl_err *err) {
    const struct kl_table_quotas *quotas = &c->table->options.quotas;
    /* Rows that a DELETE updates through a foreign key do not count toward USER_WRITES, so they return nothing. */
    bool is_write = c->op != KL_CHANGE_DELETE && (w->quota.obeys_table_quotas || !kl_session_obeys_quotas(s));
    unsigned used_ids = is_write ? kl__unused_ids_per_row(s, c->table) : 0;
    if ((!w->quota.is_tracked && !kl_quotas_any(quotas) && used_ids == 0) || !kl_table_is_stored(c->table)) {
        return KL_OK;
    }
    /* This is checked for each row, because cascades and UNDO write tables that the statement does not name. */
    bool is_limited = w->quota.obeys_table_quotas && c->op != KL_CHANGE_DELETE;
    if (is_limited) {
        KL_TRY(kl__quota_open_table(w, s->user, c->table, err));
    }

    int64_t before = kl__row_cost(c->old_row), after = c->op != KL_CHANGE_DELETE ? kl__row_cost(c->new_row) : 0;
    struct kl__quota_delta d = {.user = s->user,
        .table = c->table->id,
        .is_shared = c->table->type == KL_TABLE_SHARED,
        .is_enforced = w->quota.is_tracked && w->quota.is_enforced && c->op != KL_CHANGE_DELETE,
        .adds_rows = is_limited,
        .used_ids = used_ids,
        .writes = is_limited && counts_writes(s, c->table),
        .bytes[KL__USAGE_ROWS] = after - before};
    /* History holds only the last version that a commit writes, so the charge for an earlier one is refunded. */
    int64_t history = kl__journal_has_version(w, c->prev_seq) ? after - before : after + before;
    if (w->quota.is_undo) { /* UNDO writes history even in tables that normally keep none */
        d.bytes[KL__USAGE_UNDO_HISTORY] = history;
    } else if (kl__keeps_history(c->table, s) && s->role != KL_ROLE_SYSTEM) {
        d.bytes[s->agent != NULL ? KL__USAGE_AGENT_HISTORY : KL__USAGE_HISTORY] = history;
    }
    return add_delta(w, &d, err);
}

bool kl__quota_keeps_tombstone(const struct kl__writer *w, struct kl_slice tombstone) {
    return !w->quota.is_tracked || kl__row_cost(tombstone) <= w->quota.tombstone_space;
}

enum kl_rc kl__quota_count_tombstone(struct kl__writer *w, struct kl_slice user, const struct kl_table *t,
    struct kl_slice tombstone, struct kl_err *err) {
    if (!w->quota.is_tracked) {
        return KL_OK;
    }
    const struct kl__quota_delta d = {.user = user,
        .table = t->id,
        .is_shared = t->type == KL_TABLE_SHARED,
        .bytes[KL__USAGE_DELETED] = kl__row_cost(tombstone)};
    w->quota.tombstone_space -= d.bytes[KL__USAGE_DELETED];
    return add_delta(w, &d, err);
}

enum kl_rc kl__quota_count_file(struct kl__writer *w, const struct kl_scope *scope, uint32_t table,
    const struct kl_file_column_record *f, int sign, struct kl_err *err) {
    bool is_shared = scope->kind == KL_SCOPE_SHARED, on_writer = w->kind == KL__ON_WRITER;
    const struct kl__quota_delta d = {.user = is_shared ? f->uploader : scope->user,
        .table = table,
        .is_shared = is_shared,
        /* only a restore adds files outside a writer thread, and the quota does not reject it */
        .is_enforced = sign > 0 && on_writer,
        .adds_files = sign > 0 && on_writer,
        .bytes[KL__USAGE_FILES] = sign * kl__file_cost(f)};
    if (d.user.len == 0) {
        return KL_OK;
    }
    KL_TRY(add_delta(w, &d, err));
    return on_writer ? kl__quota_end(w, err) : KL_OK;
}

enum kl_rc kl__quota_count_copy(struct kl__writer *w, const struct kl_scope *scope, uint32_t table,
    const struct kl_file_column_record *f, struct kl__copy_quotas quotas, struct kl_err *err) {
    bool is_shared = scope->kind == KL_SCOPE_SHARED;
    const struct kl__quota_delta d = {.user = is_shared ? f->uploader : scope->user,
        .table = table,
        .is_shared = is_shared,
        .is_enforced = quotas.of_account,
        .adds_files = quotas.of_table,
        .bytes[KL__USAGE_FILES] = kl__file_cost(f)};
    return d.user.len > 0 ? add_delta(w, &d, err) : KL_OK;
}

enum kl_rc kl__quota_count_document(struct kl__writer *w, const struct kl_scope *scope, uint32_t table,
    struct kl_slice user, int64_t bytes, struct kl_err *err) {
    bool is_shared = scope->kind == KL_SCOPE_SHARED, on_writer = w->kind == KL__ON_WRITER;
    bool adds = bytes > 0 && on_writer;
    struct kl__quota_delta d = {
        .user = user, .table = table, .is_shared = is_shared, .is_enforced = adds, .adds_files = adds && !is_shared};
    if (user.len == 0 || bytes == 0) {
        return KL_OK;
    }
    d.bytes[is_shared ? KL__USAGE_ROWS : KL__USAGE_FILES] = bytes;
    KL_TRY(add_delta(w, &d, err));
    return on_writer ? kl__quota_end(w, err) : KL_OK;
}

/* ---- commits ---- */

static enum kl_rc fail_quota(const struct account *a, uint64_t used, uint64_t more, struct kl_err *err) {
    kl__ledger_request_recount(&a->own);
    kl_fail(err, KL_E_QUOTA,
        "storage quota of user \"%.*s\" exceeded: the limit is %llu bytes, %llu are used, and this write adds %llu",
        KL_FMT(a->own.user), (unsigned long long)a->limit, (unsigned long long)used, (unsigned long long)more);
    kl_err_hint(err, "Delete data, or ask an administrator to raise the limit. system.quotas shows the usage; its "
                     "history_bytes are released only when the history expires.");
    return KL_E_QUOTA;
}

/* Applies n usage deltas to the account's ledgers. Rejects them if they add data and leave the user above the limit. */
static enum kl_rc apply_to_storage(
    struct account *a, struct kl__writer *w, const struct kl__quota_delta *deltas, size_t n, struct kl_err *err) {
    struct kl__usage usage;
    bool is_enforced = false;
    for (size_t i = 0; i < n; i++) {
        is_enforced |= deltas[i].is_enforced && a->limit > 0;
    }
    KL_TRY(kl__usage_sum(&a->own, &a->shared, w, &usage, err));
    uint64_t before = kl__usage_total(&usage, a->limit);
    /* A user whose quota was set below the size of the existing data must be able to get under the quota by deleting
     * rows, so the tombstones of those rows are not charged. The waiver covers only the amount by which the user is
     * over the quota, because any user can exceed the quota slightly with UNDO. */
    int64_t waived = 0;
    if (!is_enforced) {
        waived = a->own.measured_for != a->limit ? INT64_MAX : (int64_t)(before - KL_MIN(before, a->limit));
    }
    for (const struct kl__quota_delta *d = deltas; d < deltas + n; d++) {
        for (enum kl__usage_kind kind = 0; kind < KL__USAGE_KINDS; kind++) {
            int64_t free_bytes = kind == KL__USAGE_DELETED ? KL_MIN(d->bytes[kind], waived) : 0;
            waived -= free_bytes;
            kl__ledger_add(d->is_shared ? &a->shared : &a->own, d->table, kind, d->bytes[kind] - free_bytes);
        }
    }
    usage = (struct kl__usage){.streams = usage.streams};
    kl__ledger_sum(&a->own, &usage);
    kl__ledger_sum(&a->shared, &usage);
    uint64_t after = kl__usage_total(&usage, a->limit);
    if (is_enforced && after > a->limit && after > before) {
        return fail_quota(a, before, after - before, err);
    }
    return KL_OK;
}

/* Applies n usage deltas to the quotas of their tables, and checks those. `may_restart` is true if the command can
 * still move to the query pool. */
static enum kl_rc apply_to_tables(
    struct account *a, const struct kl__quota_delta *deltas, size_t n, bool may_restart, struct kl_err *err) {
    for (const struct kl__quota_delta *d = deltas; d < deltas + n; d++) {
        const struct kl_table *t = kl_cat_table_by_id(a->own.cat, d->table);
        if (t == NULL) {
            continue;
        }
        if (may_restart && d->adds_rows && kl__ledger_lacks_table(&a->own, t)) {
            return KL_E_NEEDS_POOL; /* the hint in kl__quotas.measured was out of date */
        }
        kl__ledger_add_writes(d->is_shared ? &a->shared : &a->own, t, d->writes);
        if (t->options.quotas.bytes > 0 && !is_tracked(a)) { /* otherwise apply_to_storage has added the bytes */
            kl__ledger_add(&a->own, t->id, KL__USAGE_ROWS, d->bytes[KL__USAGE_ROWS]);
            kl__ledger_add(&a->own, t->id, KL__USAGE_FILES, d->bytes[KL__USAGE_FILES]);
        }
    }

    for (const struct kl__quota_delta *d = deltas; d < deltas + n; d++) {
        const struct kl_table *t = kl_cat_table_by_id(a->own.cat, d->table);
        if (t != NULL && t->options.quotas.bytes > 0 && (d->adds_rows || d->adds_files)) {
            KL_TRY(kl__quota_check_bytes(&a->own, t, err));
        }
    }
    return kl__quota_check_writes(&a->own, &a->shared, err);
}

/* Reads one user's ledgers into the empty account, applies n usage deltas, and stores the ledgers unless a quota is
 * exceeded. For a user without a storage quota, only the ledgers that change are read. */
static enum kl_rc apply_deltas(struct account *a, struct kl__writer *w, const struct kl__quota_delta *deltas, size_t n,
    bool may_restart, struct kl_err *err) {
    uint64_t stamp;
    _Atomic uint64_t *slot = kl__untracked_slot(w->engine, a->own.user, &stamp);
    bool reads_all = *slot != stamp, writes_own = false, writes_shared = false;
    if (reads_all) {
        KL_TRY(account_read(a, w, err));
    }
    for (const struct kl__quota_delta *d = deltas; d < deltas + n; d++) {
        const struct kl_table *t = kl_cat_table_by_id(a->own.cat, d->table);
        if (is_tracked(a) || d->writes > 0 || (t != NULL && t->options.quotas.bytes > 0)) {
            writes_own |= !d->is_shared;
            writes_shared |= d->is_shared;
        }
    }
    if (writes_own && !reads_all) {
        KL_TRY(kl__ledger_read(&a->own, w, err));
    }
    if (writes_shared && !is_tracked(a)) {
        KL_TRY(kl__ledger_read(&a->shared, w, err));
    }

    if (is_tracked(a)) {
        KL_TRY(apply_to_storage(a, w, deltas, n, err));
    }
    KL_TRY(apply_to_tables(a, deltas, n, may_restart, err));

    if (w->kind != KL__ON_WRITER) {
        return KL_OK;
    }
    if (writes_own) {
        kl__ledger_write(&a->own);
    }
    if (writes_shared) {
        kl__ledger_write(&a->shared);
    }
    return KL_OK;
}

static _Atomic int64_t *exceeded_until_ms(struct kl_engine *e, struct kl_slice user) {
    return &e->quotas->exceeded_until_ms[kl_slice_hash(user) % KL__EXCEEDED_SLOTS];
}

bool kl__quota_was_exceeded(struct kl_engine *e, struct kl_slice user) {
    int64_t until_ms = *exceeded_until_ms(e, user);
    return until_ms != 0 && kl_clock_mono_ms() < until_ms;
}

enum kl_rc kl__quota_apply(
    struct kl__writer *w, const struct kl__quota_changes *changes, const struct kl_cat *cat, struct kl_err *err) {
    for (size_t first = 0, end; first < changes->n; first = end) {
        struct kl_slice user = changes->all[first].user;
        struct account a;
        end = first + 1;
        while (end < changes->n && kl_slice_eq(changes->all[end].user, user)) {
            end++;
        }
        if (kl__is_erased(w->engine, user)) {
            continue;
        }
        account_init(&a, w->engine, cat, user);
        enum kl_rc rc = apply_deltas(&a, w, changes->all + first, end - first, changes == &w->quota, err);
        account_deinit(&a);
        if (rc == KL_E_QUOTA) {
            *exceeded_until_ms(w->engine, user) = kl_clock_mono_ms() + EXCEEDED_MS;
        }
        KL_TRY(rc);
    }

    /* This comes last, because the values of a rejected transaction remain unused. A rehearsal that has passed returns
     * them too, so that they do not count against the real attempt. */
    for (size_t i = 0; i < changes->n; i++) {
        const struct kl__quota_delta *d = &changes->all[i];
        kl__unused_ids_return(w->engine, d->user, d->table, d->used_ids);
    }
    return KL_OK;
}

enum kl_rc kl__quota_end(struct kl__writer *w, struct kl_err *err) {
    enum kl_rc rc = kl__quota_apply(w, &w->quota, w->cat, err);
    w->quota.n = 0;
    return rc;
}

enum kl_rc kl__quota_check(struct kl__writer *w, struct kl_slice user, uint64_t bytes, struct kl_err *err) {
    struct account a;
    struct kl__usage usage;
    uint64_t stamp;
    _Atomic uint64_t *slot = kl__untracked_slot(w->engine, user, &stamp);
    if (*slot == stamp) {
        return KL_OK;
    }
    account_init(&a, w->engine, w->cat, user);
    enum kl_rc rc = account_read(&a, w, err);
    if (rc == KL_OK && !is_tracked(&a)) {
        *slot = stamp;
    }
    if (rc == KL_OK && a.limit > 0) {
        rc = kl__usage_sum(&a.own, &a.shared, w, &usage, err);
        if (rc == KL_OK && kl__usage_total(&usage, a.limit) + bytes > a.limit) {
            rc = fail_quota(&a, kl__usage_total(&usage, a.limit), bytes, err);
        }
    }
    account_deinit(&a);
    return rc;
}

void kl__quota_erase_shared(struct kl__writer *w, struct kl_slice user) {
    struct kl__ledger shared;
    struct kl_key key;
    kl__ledger_init(&shared, w->engine, w->cat, user, true);
    struct kl_batch *batch = kl__shard(w->engine, kl__ledger_key(&shared, &key))->batch;
    /* A needless deletion would make the scrub rewrite all files between this key and the user's scope. */
    if (kl_batch_get(batch, KL_CF_DEAD, kl_key_view(&key), &w->value, &(struct kl_err){0}) != KL_E_NOT_FOUND) {
        kl_batch_del(batch, KL_CF_DEAD, kl_key_view(&key));
    }
}

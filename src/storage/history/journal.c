/* Writes history: converts a commit's list of changed rows into entries and change records in the same commit.
 *
 * The list is w->changes, which live queries and topics also use. It already excludes failed statements and rolled-back
 * savepoints and includes cascades, so individual statements need no history logic. A workspace builds its entries in
 * the query pool, with provisional sequence numbers. Only the change records, which contain the commit time, are
 * written on the writer thread. */
#include "base/format.h"
#include "catalog/cron_tables.h"
#include "storage/history/internal.h"
#include "storage/history/versions.h"

#include <stdlib.h>

#define OLD_ROWS_BYTES_MAX ((size_t)512 << 20)             /* limits the old rows that one commit reads from storage */
#define OLD_ROW_WAIT_NS ((int64_t)30 * 1000 * 1000 * 1000) /* limits the wait for the storage of an archived row */

#define CHECKED_BYTES ((size_t)1 << 20)

struct journal_scope {
    struct journal_scope *next;
    struct kl_scope scope;
    struct kl__change_table *tables;
    size_t n_tables, cap_tables;
    struct kl__other_table *others;
    size_t n_others;
};
struct undone_change {
    struct undone_change *next;
    struct kl_scope scope;
    int64_t id;
};
struct rewritten_table {
    struct rewritten_table *next;
    uint32_t id;
};
struct row_link {
    struct row_link *next;
    int64_t seq, former_seq;
};
struct kl__journal {
    /* the fields that are common to the commit's change records in all scopes; in an optimistic transaction, the _seq
     * values are provisional */
    struct kl__change_record record;
    size_t first;                 /* index of this commit's first element in w->changes */
    struct journal_scope *scopes; /* the scopes in which the commit has history entries */
    /* A hash table of `scopes` with linear probing, in w->drain. It is at most half full. */
    struct journal_scope **slots;
    size_t n_slots, n_scopes;
    struct undone_change *undone;
    struct rewritten_table *rewritten;
    struct row_link *restored, *moved; /* in descending _seq order */
};

/* ---- the user, actor and reason of a change ---- */

static enum kl_rc copy_text(struct kl__writer *w, struct kl_slice text, struct kl_slice *ret, struct kl_err *err) {
    *ret = text.len > 0 ? kl_arena_dup(&w->drain, text) : KL_S("");
    return ret->ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Creates the journal, which collects the history of the current commit, with the session's user, actor and agent
 * token. */
static enum kl_rc new_journal(struct kl__writer *w, const struct kl_session *s, struct kl_err *err) {
    struct kl__journal *j = KL_ARENA_NEW(&w->drain, struct kl__journal);
    KL_TRY_ALLOC(j != NULL, err);
    j->first = w->kind == KL__PRIVATE ? 0 : w->n_changes;
    KL_TRY(copy_text(w, s->user, &j->record.user, err));
    KL_TRY(copy_text(w, s->actor.len > 0 ? s->actor : s->user, &j->record.actor, err));
    if (s->agent != NULL) {
        j->record.covers_all_tables = true;
        KL_TRY(copy_text(w, kl_slice_str(s->agent->id), &j->record.token_id, err));
        KL_TRY(copy_text(w, kl_slice_str(s->agent->name), &j->record.token_name, err));
    }
    w->journal = j;
    return KL_OK;
}

/* Replaces w->journal with a copy. Call before modifying the journal, because a savepoint may refer to the current
 * one. */
static enum kl_rc copy_journal(struct kl__writer *w, struct kl_err *err) {
    struct kl__journal *copy = KL_ARENA_NEW(&w->drain, struct kl__journal);
    KL_TRY_ALLOC(copy != NULL, err);
    *copy = *w->journal;
    w->journal = copy;
    return KL_OK;
}

/* In a transaction that spans several requests, the last request that writes with a reason determines the change's
 * reason. */
enum kl_rc kl__journal_begin(struct kl__writer *w, const struct kl_session *s, struct kl_err *err) {
    if (w->journal == NULL) {
        KL_TRY(new_journal(w, s, err));
    }
    const struct kl__change_record *c = &w->journal->record;
    bool has_other_user = c->user.len > 0 && !kl_slice_eq(c->user, s->user);
    bool has_other_reason = s->reason.len > 0 && !kl_slice_eq(s->reason, c->reason);
    if (has_other_user || has_other_reason) {
        KL_TRY(copy_journal(w, err));
    }
    if (has_other_user) {
        w->journal->record.user = KL_S("");
    }
    return has_other_reason ? copy_text(w, s->reason, &w->journal->record.reason, err) : KL_OK;
}

bool kl__journal_has_version(const struct kl__writer *w, int64_t seq) {
    if (w->kind == KL__PRIVATE) {
        return seq >= KL_PROVISIONAL_SEQ;
    }
    return w->journal != NULL && w->journal->first < w->n_changes && seq >= w->changes[w->journal->first].seq;
}

enum kl_rc kl__journal_mark_undo(
    struct kl__writer *w, const struct kl_session *s, const struct kl_scope *scope, int64_t id, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    KL_TRY(kl__journal_begin(w, s, err));
    struct kl__journal *j = w->journal;
    struct undone_change *u = KL_ARENA_NEW(&w->drain, struct undone_change);
    KL_TRY_ALLOC(u != NULL, err);
    *u = (struct undone_change){j->undone, *scope, id};
    KL_TRY(copy_text(w, scope->user, &u->scope.user, err));
    j->undone = u;
    j->record.is_undo = j->record.covers_all_tables = true;
    return KL_OK;
}

enum kl_rc kl__journal_mark_rewrite(
    struct kl__writer *w, const struct kl_session *s, uint32_t table, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    KL_TRY(kl__journal_begin(w, s, err));
    KL_TRY(copy_journal(w, err));
    struct rewritten_table *t = KL_ARENA_NEW(&w->drain, struct rewritten_table);
    KL_TRY_ALLOC(t != NULL, err);
    *t = (struct rewritten_table){w->journal->rewritten, table};
    w->journal->rewritten = t;
    return KL_OK;
}

enum kl_rc kl__journal_mark_restored(
    struct kl__writer *w, const struct kl_session *s, int64_t seq, int64_t former_seq, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__PRIVATE);
    KL_TRY(kl__journal_begin(w, s, err));
    struct row_link *r = KL_ARENA_NEW(&w->drain, struct row_link);
    KL_TRY_ALLOC(r != NULL, err);
    *r = (struct row_link){w->journal->restored, seq, former_seq};
    w->journal->restored = r;
    return KL_OK;
}

enum kl_rc kl__journal_mark_moved(struct kl__writer *w, int64_t seq, int64_t former_seq, struct kl_err *err) {
    KL_TRY(copy_journal(w, err));
    struct row_link *r = KL_ARENA_NEW(&w->drain, struct row_link);
    KL_TRY_ALLOC(r != NULL, err);
    *r = (struct row_link){w->journal->moved, seq, former_seq};
    w->journal->moved = r;
    return KL_OK;
}

/* ---- entries ---- */

static bool needs_history(const struct kl__journal *j, const struct kl_table *t) {
    const struct rewritten_table *rewritten = j->rewritten;
    while (rewritten != NULL && rewritten->id != t->id) {
        rewritten = rewritten->next;
    }
    return rewritten == NULL && kl_table_is_stored(t) &&
           (j->record.covers_all_tables || t->options.history_seconds > 0);
}

/* Returns the slot that has the scope, or the free slot for it. */
static struct journal_scope **find_slot(const struct kl__journal *j, const struct kl_scope *scope) {
    for (size_t at = kl_slice_hash(scope->user);; at++) {
        struct journal_scope **slot = &j->slots[at & (j->n_slots - 1)];
        if (*slot == NULL || ((*slot)->scope.kind == scope->kind && kl_slice_eq((*slot)->scope.user, scope->user))) {
            return slot;
        }
    }
}

static struct journal_scope *find_scope(const struct kl__journal *j, const struct kl_scope *scope) {
    return j->n_slots > 0 ? *find_slot(j, scope) : NULL;
}

/* Adds a scope that the journal lacks. Returns NULL if memory runs out. */
static struct journal_scope *add_scope(struct kl__writer *w, const struct kl_scope *scope) {
    struct kl__journal *j = w->journal;
    if (2 * j->n_scopes == j->n_slots) {
        const size_t n_slots = KL_MAX(2 * j->n_slots, (size_t)2);
        struct journal_scope **slots = KL_ARENA_ARRAY(&w->drain, struct journal_scope *, n_slots);
        if (slots == NULL) {
            return NULL;
        }
        j->slots = slots;
        j->n_slots = n_slots;
        for (struct journal_scope *s = j->scopes; s != NULL; s = s->next) {
            *find_slot(j, &s->scope) = s;
        }
    }

    struct journal_scope *s = KL_ARENA_NEW(&w->drain, struct journal_scope);
    if (s != NULL) {
        *s = (struct journal_scope){.next = j->scopes, .scope = *scope};
        *find_slot(j, scope) = j->scopes = s;
        j->n_scopes++;
    }
    return s;
}

/* Returns the row counters of a table in a scope, creating them on first use. Returns NULL if memory runs out. */
static struct kl__change_table *counts_of(struct kl__writer *w, const struct kl_scope *scope, uint32_t table) {
    struct journal_scope *s = find_scope(w->journal, scope);
    if (s == NULL && (s = add_scope(w, scope)) == NULL) {
        return NULL;
    }
    for (size_t i = s->n_tables; i-- > 0;) {
        if (s->tables[i].id == table) {
            return &s->tables[i];
        }
    }
    if (s->n_tables == s->cap_tables) {
        struct kl__change_table *more = KL_ARENA_ARRAY(&w->drain, struct kl__change_table, 2 * s->n_tables + 1);
        if (more == NULL) {
            return NULL;
        }
        s->tables = s->n_tables > 0 ? memcpy(more, s->tables, s->n_tables * sizeof(*more)) : more;
        s->cap_tables = 2 * s->n_tables + 1;
    }
    s->tables[s->n_tables] = (struct kl__change_table){.id = table};
    return &s->tables[s->n_tables++];
}

bool kl__journal_covers(const struct kl__writer *w, const struct kl_table *t) {
    return w->journal != NULL && needs_history(w->journal, t);
}

/* Writes the history entry for the net effect on one row, given its first and last change in the commit. Writes nothing
 * if the row was inserted and then deleted. `source` is the row's first change under any primary key. The entry is
 * encoded in `value`, which must be empty. */
static enum kl_rc put_entry(struct kl__writer *w, const struct kl_change *first, const struct kl_change *last,
    const struct kl_change *source, struct kl_buf *value, struct kl_err *err) {
    const struct kl_scope scope = {
        last->shard, last->table->type == KL_TABLE_SHARED ? KL_SCOPE_SHARED : KL_SCOPE_USER, last->user};
    bool existed_before = first->op != KL_CHANGE_INSERT, exists_after = last->op != KL_CHANGE_DELETE;
    struct kl_key key;
    if (!existed_before && !exists_after) {
        return KL_OK;
    }
    KL_ASSERT(existed_before == (first->old_row.len > 0) && first->prev_seq < KL_PROVISIONAL_SEQ);
    struct kl__change_table *counts = counts_of(w, &scope, last->table->id);
    kl__entry_encode(first->old_row, first->prev_seq, exists_after ? last->new_row : KL_SLICE_NONE, last->seq, value);
    bool has_origin = !existed_before && last->table->n_pk == 0;
    if (has_origin) {
        kl__entry_add_origin(first->new_row, first->seq, value);
    } else if (!existed_before && source->op != KL_CHANGE_INSERT) {
        kl__entry_add_origin(source->new_row, source->seq, value);
    }
    KL_TRY_ALLOC(counts != NULL && !value->failed, err);
    if (!existed_before) {
        counts->inserted++;
    } else if (exists_after) {
        counts->updated++;
    } else {
        counts->deleted++;
    }
    kl__entry_key(&key, &scope, last->table->id, last->seq);
    struct kl_batch *batch = kl__writer_shard(w, scope.shard)->batch;
    kl_batch_put_seq(
        batch, KL_CF_DEAD, kl_key_view(&key), kl_buf_view(value), KL_SEQ_IN_KEY | (has_origin ? KL_SEQ_IN_VALUE : 0));
    if (existed_before && first->table->has_files) {
        kl__history_hold_files(batch, &scope, first, last->seq, &w->scratch);
    }
    return KL_OK;
}

/* The old rows that a commit reads from storage for its entries. */
struct old_rows {
    bool may_read;            /* the thread may block */
    struct kl_snapshot *snap; /* taken for the first row; owned */
    size_t bytes;
};

/* Returns true if the table has been dropped, or has a schema version with which `t` cannot read a new segment. */
static bool is_outdated(const struct kl__writer *w, const struct kl_table *t) {
    kl_auto_table *now = kl_catalog_table(w->engine->options.catalog, t->id);
    return now == NULL || now->version > t->version;
}

/* Sets c->old_row to the stored version, in the scratch arena. Versions never change,
 * so the latest state has the one that the statement read, unless the commit is going to conflict. */
static enum kl_rc read_old_row(struct kl__writer *w, struct old_rows *old, struct kl_change *c, struct kl_err *err) {
    struct kl_engine *e = w->engine;
    if (!old->may_read) {
        return KL_E_NEEDS_POOL;
    }
    old->snap = old->snap != NULL ? old->snap : kl_snapshot_take(e->options.store);
    const struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + OLD_ROW_WAIT_NS};
    const struct kl__partition partition = {.engine = e,
        .table = c->table,
        .scope = kl_table_scope(c->table, c->user, e->user_shards),
        .snap = old->snap,
        .thread = KL_THREAD_BACKGROUND,
        .until = &until};
    enum kl_rc rc = kl__stored_version(&partition, c->prev_seq, &w->scratch, &c->old_row, err);
    if (rc == KL_E_NOT_FOUND || (rc == KL_E_CORRUPT && is_outdated(w, c->table))) {
        kl_err_clear(err);
        return kl_fail(err, KL_E_CONFLICT,
            "could not serialize access: table \"%s\" was changed concurrently; retry the transaction",
            c->table->qualified.ptr);
    }
    KL_TRY(rc);

    const size_t limit = KL_MIN(kl_charge_limit(w->drain.charge), OLD_ROWS_BYTES_MAX);
    old->bytes += c->old_row.len;
    if (old->bytes <= limit) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TOO_LARGE, "the old rows in the history of the transaction exceed %zu MiB", limit >> 20);
    kl_err_hint(err, "Change fewer rows in one transaction.");
    return KL_E_TOO_LARGE;
}

static int compare_to_change(const void *seq, const void *change) {
    return kl__compare_seqs(seq, &(*(const struct kl_change *const *)change)->seq);
}

/* Links the changes of each row in `recorded`, which is sorted by _seq. If recorded[i] is the last change of a row,
 * firsts[i] is set to that row's first change, and otherwise to NULL. */
static void link_versions(const struct kl_change **recorded, const struct kl_change **firsts, size_t n) {
    for (size_t i = 0; i < n; i++) {
        KL_ASSERT(i == 0 || recorded[i - 1]->seq < recorded[i]->seq);
        const struct kl_change **before =
            recorded[i]->prev_seq >= recorded[0]->seq
                ? bsearch(&recorded[i]->prev_seq, recorded, i, sizeof(*recorded), compare_to_change)
                : NULL;
        firsts[i] = before != NULL ? firsts[before - recorded] : recorded[i];
        if (before != NULL) {
            firsts[before - recorded] = NULL;
        }
    }
}

/* Sets sources[i], which must be NULL, to the first change of the row of recorded[i], across updates of its key. */
static void link_moved(
    const struct row_link *moved, const struct kl_change **recorded, const struct kl_change **sources, size_t n) {
    for (; moved != NULL; moved = moved->next) {
        const struct kl_change **to = bsearch(&moved->seq, recorded, n, sizeof(*recorded), compare_to_change);
        const struct kl_change **from = bsearch(&moved->former_seq, recorded, n, sizeof(*recorded), compare_to_change);
        if (to != NULL && from != NULL) {
            sources[to - recorded] = *from;
        }
    }
    for (size_t i = 0; i < n; i++) {
        int64_t prev = sources[i] != NULL ? sources[i]->seq : recorded[i]->prev_seq;
        const struct kl_change **before = bsearch(&prev, recorded, i, sizeof(*recorded), compare_to_change);
        sources[i] = before != NULL ? sources[before - recorded] : recorded[i];
    }
}

/* Replaces the first change of each restored row, which is an INSERT, with an UPDATE of its former version. */
static enum kl_rc link_restored(struct kl__writer *w, const struct kl_change **firsts, size_t n, struct kl_err *err) {
    const struct row_link *r = w->journal->restored;
    for (size_t i = n; r != NULL && i-- > 0;) {
        struct kl_row_head head;
        struct kl_slice body;
        if (firsts[i] == NULL || firsts[i]->seq != r->seq) {
            continue;
        }
        KL_TRY(kl_row_split(firsts[i]->new_row, r->seq, &head, &body));
        head.seq = r->former_seq;
        kl_buf_clear(&w->old);
        kl_row_put_head(&head, &w->old);
        kl_buf_slice(&w->old, body);

        struct kl_slice former = kl_arena_dup(&w->drain, kl_buf_view(&w->old));
        struct kl_change *update = KL_ARENA_NEW(&w->drain, struct kl_change);
        KL_TRY_ALLOC(!w->old.failed && former.ptr != NULL && update != NULL, err);
        *update = *firsts[i];
        update->op = KL_CHANGE_UPDATE;
        update->prev_seq = r->former_seq;
        update->old_row = former;
        firsts[i] = update;
        r = r->next;
    }
    return KL_OK;
}

/* Rejects a commit of an agent that UNDO might be unable to roll back. An undo itself is exempt. */
static enum kl_rc check_undoable(const struct kl__journal *j, const struct kl_change **recorded,
    const struct kl_change **firsts, size_t n, struct kl_err *err) {
    size_t rows = 0, bytes = 0;
    if (j->record.token_id.len == 0 || j->record.is_undo) {
        return KL_OK;
    }
    for (size_t i = 0; i < n; i++) {
        if (firsts[i] != NULL) {
            rows++;
            bytes += firsts[i]->old_row.len + (recorded[i]->op != KL_CHANGE_DELETE ? recorded[i]->new_row.len : 0);
        }
    }
    if (rows <= KL__AGENT_CHANGE_ROWS && bytes <= KL__AGENT_CHANGE_BYTES) {
        return KL_OK;
    }
    kl_fail(err, KL_E_TOO_LARGE,
        "change of %zu rows and %zu bytes is too large to undo: an agent may commit %d rows and %zu MiB at a time",
        rows, bytes, KL__AGENT_CHANGE_ROWS, KL__AGENT_CHANGE_BYTES >> 20);
    kl_err_hint(err, "Nothing was written. Change fewer rows in each call.");
    return KL_E_TOO_LARGE;
}

/* Returns true if an undo may leave the table's rows as they are. The server's tables cannot have the option. */
static bool is_exempt(const struct kl_table *t) {
    return t->options.ignores_history || !kl_table_is_stored(t) || kl_table_has_accounts(t) || kl_table_is_cron(t) ||
           kl_temporary_number(kl_slice_str(t->ns)) != 0;
}

/* Appends a table to the list unless it is there already, and returns its element. The list must have space for it. */
static struct kl__other_table *add_other(struct kl__other_table *list, size_t *n, uint32_t id) {
    for (size_t i = *n; i-- > 0;) {
        if (list[i].id == id) {
            return &list[i];
        }
    }
    list[*n] = (struct kl__other_table){.id = id};
    return &list[(*n)++];
}

/* Lists the tables that each scope's record lacks: those without history, and those that are recorded in a scope of the
 * other kind. Other users' partitions are not listed, because each user undoes a change separately. */
static enum kl_rc list_other_tables(struct kl__writer *w, struct kl_err *err) {
    const struct kl__journal *j = w->journal;
    size_t n = 0, cap = 0;
    kl_autofree struct kl__other_table *all = NULL;
    for (size_t i = w->earlier_changes; i < w->n_changes; i++) {
        const struct kl_table *t = w->changes[i].table;
        if (!is_exempt(t)) {
            KL_GROW(all, cap, n + 1);
            add_other(all, &n, t->id)->omitted_writes += !needs_history(j, t);
        }
    }

    for (struct journal_scope *s = j->scopes; s != NULL; s = s->next) {
        s->others = KL_ARENA_ARRAY(&w->drain, struct kl__other_table, n + 1);
        KL_TRY_ALLOC(s->others != NULL, err);
        for (size_t i = 0; i < n; i++) {
            const struct kl_table *t = kl_cat_table_by_id(w->cat, all[i].id);
            bool is_in_scope = t == NULL || (t->type == KL_TABLE_SHARED) == (s->scope.kind == KL_SCOPE_SHARED);
            if (all[i].omitted_writes > 0 || !is_in_scope) {
                s->others[s->n_others++] = all[i];
            }
        }
    }
    return KL_OK;
}

static void put_marks(struct kl__writer *w) {
    const struct kl__journal *j = w->journal;
    uint64_t undo = __builtin_bswap64((uint64_t)j->record.id);
    struct kl_key key;
    for (const struct undone_change *u = j->undone; u != NULL; u = u->next) {
        if (find_scope(j, &u->scope) != NULL) {
            kl__mark_key(&key, &u->scope, u->id);
            kl_batch_put_seq(kl__writer_shard(w, u->scope.shard)->batch, KL_CF_DEAD, kl_key_view(&key),
                kl_slice(&undo, sizeof(undo)), KL_SEQ_IN_VALUE);
        }
    }
}

/* Adds an entry to the charge, and checks the size of the whole transaction at intervals. */
static enum kl_rc charge_entry(struct kl__writer *w, struct kl_charge *charge, size_t bytes, struct kl_err *err) {
    const size_t before = (size_t)charge->bytes;
    KL_TRY_ALLOC(kl_charge_add(charge, bytes), err);
    return before / CHECKED_BYTES != (before + bytes) / CHECKED_BYTES ? w->charge_change(w, NULL, err) : KL_OK;
}

/* Does the work of kl__journal_put_entries, and leaves its temporary arrays in the scratch arena. */
static enum kl_rc put_entries(struct kl__writer *w, struct kl_charge *charge, struct kl_err *err) {
    struct kl__journal *j = w->journal;
    size_t max_changes = w->n_changes - j->first, n = 0;
    const struct kl_change **recorded = KL_ARENA_ARRAY(&w->scratch, const struct kl_change *, 3 * max_changes + 1);
    KL_TRY_ALLOC(recorded != NULL, err);
    const struct kl_change **firsts = recorded + max_changes, **sources = firsts + max_changes;
    j->record.covers_cascades = true;
    for (size_t i = j->first; i < w->n_changes; i++) {
        if (needs_history(j, w->changes[i].table)) {
            recorded[n++] = &w->changes[i];
        } else if (w->changes[i].op != KL_CHANGE_INSERT && w->changes[i].table->n_foreign_keys > 0) {
            j->record.covers_cascades = false;
        }
    }
    link_versions(recorded, firsts, n);
    link_moved(j->moved, recorded, sources, n);
    KL_TRY(link_restored(w, firsts, n, err));
    KL_TRY(check_undoable(j, recorded, firsts, n, err));
    j->scopes = NULL;
    j->n_slots = j->n_scopes = 0;
    j->record.id = n > 0 ? recorded[0]->seq : 0;
    j->record.last_seq = n > 0 ? recorded[n - 1]->seq : 0;
    struct kl_buf value = {0};
    struct old_rows old = {.may_read = charge != NULL};
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        if (firsts[i] == NULL) {
            continue;
        }
        struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
        struct kl_change first = *firsts[i];
        if (first.op != KL_CHANGE_INSERT && first.old_row.len == 0) {
            rc = read_old_row(w, &old, &first, err);
        }
        kl_buf_clear(&value);
        if (rc == KL_OK) {
            rc = put_entry(w, &first, recorded[i], sources[i], &value, err);
        }
        if (rc == KL_OK && charge != NULL) {
            rc = charge_entry(w, charge, value.len, err);
        }
        kl_arena_rewind(&w->scratch, mark);
    }
    kl_snapshot_release(w->engine->options.store, old.snap);
    kl_buf_deinit(&value);
    KL_TRY(rc);
    put_marks(w);
    return KL_WRITES(KL_FORMAT_0_4) ? list_other_tables(w, err) : KL_OK;
}

enum kl_rc kl__journal_put_entries(struct kl__writer *w, struct kl_charge *charge, struct kl_err *err) {
    const struct kl_arena_mark mark = kl_arena_mark(&w->scratch);
    const enum kl_rc rc = put_entries(w, charge, err);
    kl_arena_rewind(&w->scratch, mark);
    return rc;
}

/* ---- records ---- */

int64_t kl__journal_put_records(struct kl__writer *w, const struct kl_snowflake_block *seqs) {
    const struct kl__journal *j = w->journal;
    struct kl__change_record c = j->record;
    for (const struct rewritten_table *x = j->rewritten; x != NULL; x = x->next) {
        const struct kl_table *t = kl_cat_table_by_id(w->cat, x->id);
        if (t != NULL && t->options.history_seconds > 0) {
            kl__history_start_now(w->engine, t->id);
        }
        if (t != NULL) {
            kl__history_rewritten_now(w->engine, t->id);
        }
    }
    if (j->scopes == NULL) {
        return 0;
    }
    c.id = seqs != NULL ? kl_seq_resolve(c.id, seqs) : c.id;
    c.last_seq = seqs != NULL ? kl_seq_resolve(c.last_seq, seqs) : c.last_seq;
    c.at_us = kl__history_time(w->engine, kl__shard(w->engine, j->scopes->scope.shard));
    for (const struct journal_scope *s = j->scopes; s != NULL; s = s->next) {
        c.tables = s->tables;
        c.n_tables = s->n_tables;
        c.others = s->others;
        c.n_others = s->n_others;
        struct kl_batch *batch = kl__shard(w->engine, s->scope.shard)->batch;
        kl__change_record_put(batch, &s->scope, &c, &w->value);
        if (s->scope.kind == KL_SCOPE_SHARED) {
            kl__by_user_add(w, batch, &c);
        }
    }
    return c.id;
}

enum kl_rc kl__journal_end(struct kl__writer *w, int64_t *ret_id, struct kl_err *err) {
    KL_ASSERT(w->kind == KL__ON_WRITER);
    *ret_id = 0;
    if (w->journal != NULL) {
        KL_TRY(kl__journal_put_entries(w, NULL, err));
        *ret_id = kl__journal_put_records(w, NULL);
        w->journal = NULL;
    }
    return KL_OK;
}

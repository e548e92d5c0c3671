/* Transfers the feed (storage/writer/feed.h). The leader of each other group long-polls the leader of group 0, and
 * commits the entries to its own log together with their position.
 *
 *     groups/feed   feed position | piece u32  ->  the stored pieces of the later entries, each with a length prefix
 *
 * A request confirms the entries up to its position. Group 0 retains the newest confirmed entries, because
 * --cluster-recover can move a group back. The limit is a size, because an outage can last for any time. */
#include "auth/user_keys.h"
#include "cluster/sharding/internal.h"
#include "modules/users/users.h"
#include "storage/rpc/routing.h"
#include "storage/writer/cursors.h"
#include "storage/writer/due/groups.h"

#define POLL_MS 1000
#define IDLE_MS 50
#define RETRY_MS 250
#define ENTRIES_MAX 128
#define ENTRY_MAX ((size_t)1 << 30)
#define RETAINED_BYTES ((int64_t)64 << 20)
#define REVOCATION_BYTES ((size_t)64 << 10) /* later entries extend a commit with a revocation only up to this size */
#define PIECE_HEAD_BYTES 9
#define TRIM_MAX 100000 /* pieces that one commit deletes */

/* ---- in group 0 ---- */

enum kl_rc kl__feed_current(struct kl_engine *e, struct kl__feed_position *ret, struct kl_err *err) {
    *ret = (struct kl__feed_position){0};
    return kl_ignore_missing(kl__feed_position_at(e, NULL, ret, err));
}

enum kl_rc kl__feed_contains(struct kl_engine *e, struct kl__feed_position at, bool *ret, struct kl_err *err) {
    struct kl__feed_position own;
    KL_TRY(kl__feed_current(e, &own, err));

    /* A deposed leader may be behind, so only a current one may conclude that group 0 lacks the position. */
    if (at.position > own.position) {
        KL_TRY(kl__wait_until_current(e, true, err));
        KL_TRY(kl__feed_current(e, &own, err));
    }
    if (at.position >= own.position) {
        *ret = at.position == own.position && at.hash == own.hash;
        return KL_OK;
    }

    /* The next entry has the hash of this position. */
    struct kl_key key;
    kl_auto_pinned piece = {0};
    enum kl_rc rc = kl_kv_get(e->options.store, NULL, KL_CF_META, kl__feed_key(at.position + 1, 0, &key), &piece, err);
    *ret = true;
    if (rc == KL_E_NOT_FOUND) {
        return KL_OK; /* the entry was trimmed or never stored, so nothing contradicts the position */
    }
    KL_TRY(rc);

    struct kl_reader r;
    kl_reader_init(&r, piece.value);
    kl_read_u8(&r);
    *ret = kl_read_le64(&r) == at.hash;
    return KL_OK;
}

enum kl_rc kl__feed_verify(const struct kl__sharding_call *call, struct kl__feed_position at, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    bool is_contained;
    KL_TRY(kl__feed_contains(e, at, &is_contained, err));
    if (is_contained || e->sharding->suspension == KL__RECOVERING) {
        return KL_OK;
    }
    if (call->n_recoveries < kl__count_group0_recoveries(e)) { /* the request may have been delayed */
        return kl_fail(err, KL_E_AGAIN, "group %u has global data from before the recovery of group 0", call->group);
    }

    /* The record keeps group 0 suspended on all nodes and after a restart, even if that group is then offline. */
    struct kl__recovery_record record;
    kl__sharding_suspend(e, KL__DIVERGED);
    KL_TRY(kl__recovery_record_get(e, &record, err));
    if (record.diverged_in <= kl__count_recoveries(e)) {
        kl_log_error("groups", "group %u has global data that group 0 lacks", call->group);
        record.diverged_in = kl__count_recoveries(e) + 1;
        KL_TRY(kl__recovery_commit(e, NULL, &record, err));
    }
    return kl__check_suspension(e, err);
}

enum kl_rc kl__serve_feed(struct kl__sharding_call *call, struct kl_err *err) {
    struct kl_engine *e = call->engine;
    struct kl__sharding *map = e->sharding;
    const struct kl__feed_position at = kl__feed_position_read(&call->body);
    uint64_t position = at.position + 1;
    uint32_t piece = kl_read_le32(&call->body);
    KL_TRY(kl__check_read(&call->body, err));
    KL_TRY(kl__feed_verify(call, at, err));
    (void)kl__gap_record(e, &(struct kl_err){0}); /* the next request retries it */

    /* The confirmation allows trimming, and may complete statements that wait for all groups. It is kept only in
     * memory, because each group repeats it with every request. */
    int64_t until_ms = kl_clock_mono_ms() + POLL_MS;
    pthread_mutex_lock(&map->lock);
    map->layer->confirmed[call->group] = at.position;
    if (map->layer->waiters != NULL) {
        pthread_cond_broadcast(&map->changed);
    }
    while (map->feed_position < position && !e->stopping && !e->follows && kl_clock_mono_ms() < until_ms) {
        kl__shard_map_wait(e, IDLE_MS);
    }
    pthread_mutex_unlock(&map->lock);

    /* No entry is stored after feed_position has reached it, and the iterator is created later. A missing piece will
     * therefore never appear, and the group must copy the global data again. */
    uint64_t last = KL_MIN((uint64_t)map->feed_position, position + ENTRIES_MAX);
    struct kl_key key;
    enum kl_rc rc = KL_OK;
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_FEED, NULL);
    kl_iter_seek(it, kl__feed_key(position, piece, &key));
    for (; position <= last && call->response->len < KL__SHARDING_PAGE_BYTES; kl_iter_next(it)) {
        if ((rc = kl_iter_status(it, err)) != KL_OK) {
            break;
        }
        if (!kl_iter_valid(it) || !kl_slice_eq(kl_iter_key(it), kl__feed_key(position, piece++, &key))) {
            rc = kl_fail(err, KL_E_NOT_FOUND, "group 0 no longer has feed entry %llu", (unsigned long long)position);
            break;
        }
        kl_buf_lstr(call->response, kl_iter_value(it));
        bool is_last_piece = kl_slice_starts_with(kl_iter_value(it), KL_S("\1"));
        if (is_last_piece) {
            position++;
            piece = 0;
        }
    }
    return kl_iter_end(it, rc, err);
}

struct trim {
    struct kl__awaited awaited;
    struct kl_batch *deletions;
};

static enum kl_rc apply_trim(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct trim *x = KL_CONTAINER_OF(c, struct trim, awaited.cmd);
    kl_batch_append(s->batch, x->deletions, &(struct kl_snowflake_block){0});
    return KL_OK;
}

static int64_t piece_bytes(struct kl_iter *it) { return (int64_t)(kl_iter_key(it).len + kl_iter_value(it).len); }

/* Adds the deletions of the oldest entries up to `confirmed` to the batch, and updates *r as if it were committed. */
static enum kl_rc plan_trim(
    struct kl_engine *e, uint64_t confirmed, struct kl__retained_feed *r, struct kl_batch *b, struct kl_err *err) {
    /* The entry after a barrier is included, because a group's work on a task follows the barrier in its log. */
    uint64_t barrier = kl__has_other_groups(e) ? e->sharding->feed_barrier : confirmed;
    uint64_t expired = barrier <= confirmed ? KL_MIN(barrier + 1, confirmed) : 0;
    bool is_within_limits = confirmed <= r->counted && expired <= r->trimmed && r->bytes <= RETAINED_BYTES;
    if (confirmed <= r->trimmed || is_within_limits) {
        return KL_OK;
    }

    /* Only the newly confirmed entries are measured, so that the retained ones are not scanned on every call. */
    struct kl_key from, to, uncounted;
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_FEED, NULL);
    kl_iter_narrow(it, kl__feed_key(r->trimmed + 1, 0, &from), kl__feed_key(confirmed + 1, 0, &to));
    if (r->counted < confirmed) {
        for (kl_iter_seek(it, kl__feed_key(r->counted + 1, 0, &uncounted)); kl_iter_valid(it); kl_iter_next(it)) {
            r->bytes += piece_bytes(it);
        }
        r->counted = confirmed;
    }

    /* If the loop stops inside an entry, that entry does not count as trimmed, and a later call finds its other
     * pieces. */
    r->trimmed = confirmed;
    for (kl_iter_seek(it, kl_key_view(&from)); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_reader key;
        kl_reader_init(&key, kl_slice_from(kl_iter_key(it), 1));
        uint64_t position = kl_read_be64(&key);
        if (kl_batch_count(b) == TRIM_MAX || (position > expired && r->bytes <= RETAINED_BYTES)) {
            r->trimmed = position - 1;
            break;
        }
        r->bytes -= piece_bytes(it);
        kl_batch_del(b, KL_CF_META, kl_iter_key(it));
    }
    return kl_iter_end(it, KL_OK, err);
}

/* Commits the deletions that plan_trim selects, until there are none. It deletes single keys, because a range deletion
 * every second would slow down all reads of records. */
static enum kl_rc trim_entries(
    struct kl_engine *e, uint64_t confirmed, struct kl__retained_feed *r, struct kl_err *err) {
    kl_auto_batch *deletions = kl_batch_new(e->options.store);
    for (;;) {
        KL_TRY(plan_trim(e, confirmed, r, deletions, err));
        if (kl_batch_count(deletions) == 0) {
            return KL_OK;
        }

        struct trim x = {.deletions = deletions};
        kl__awaited_init(&x.awaited, e, KL_SHARD_META, apply_trim);
        KL_TRY(kl__awaited_end(&x.awaited, kl__cmd_post(&x.awaited.cmd), err));
        kl_batch_clear(deletions);
    }
}

void kl__feed_trim(struct kl_engine *e) {
    struct kl__sharding *map = e->sharding;

    /* A group that has not sent this node a request yet has confirmed 0, which prevents all trimming. */
    uint64_t last = map->feed_position;
    pthread_mutex_lock(&map->lock);
    for (size_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        if (map->groups[group].state != KL__GROUP_ABSENT) {
            last = KL_MIN(last, map->layer->confirmed[group]);
        }
    }
    pthread_mutex_unlock(&map->lock);

    /* The counts are rebuilt in each term, because another leader may have trimmed the feed meanwhile. */
    struct kl__retained_feed retained = map->layer->retained;
    if (retained.first_id != e->first_id) {
        retained = (struct kl__retained_feed){.first_id = e->first_id};
    }

    /* After a failure, the counts include deletions that may not have been committed. */
    struct kl_err err;
    bool is_trimmed = trim_entries(e, last, &retained, &err) == KL_OK;
    map->layer->retained = is_trimmed ? retained : (struct kl__retained_feed){0};
}

/* ---- in the other groups ---- */

struct fetch {
    struct kl_engine *engine;
    struct kl_buf response, entry;
    struct kl_reader pieces;
};

static void fetch_init(struct fetch *f, struct kl_engine *e) {
    *f = (struct fetch){.engine = e};
    kl_buf_init(&f->entry, ENTRY_MAX);
}

static void fetch_deinit(struct fetch *f) {
    kl_buf_deinit(&f->response);
    kl_buf_deinit(&f->entry);
}

/* Assembles the entry after a position in f->entry. Returns KL_E_END if it does not exist yet, or if it is not in the
 * last response and may_request is false. */
static enum kl_rc next_entry(struct fetch *f, struct kl__feed_position at, bool may_request, struct kl_err *err) {
    kl_buf_clear(&f->entry);
    for (uint32_t piece = 0;; piece++) {
        /* A large entry spans several responses. Each request repeats the same position, and names the next piece. */
        if (f->pieces.ptr == f->pieces.end && may_request) {
            char bytes[32];
            struct kl_buf body = kl_buf_on(bytes, sizeof(bytes));
            kl__feed_position_write(&body, at);
            kl_buf_le32(&body, piece);
            const struct kl__group_request q = {0, "groups/feed", kl_buf_view(&body), 3 * POLL_MS};
            KL_TRY(kl__sharding_call(f->engine, q, &f->response, &f->pieces, err));
        }
        if (f->pieces.ptr == f->pieces.end) {
            return KL_E_END;
        }

        const struct kl_slice value = kl_read_lstr(&f->pieces);
        if (value.len <= PIECE_HEAD_BYTES) {
            return kl_fail(err, KL_E_CORRUPT, "a feed entry is corrupt");
        }
        kl_buf_slice(&f->entry, kl_slice_from(value, PIECE_HEAD_BYTES));
        KL_TRY_ALLOC(!f->entry.failed, err);
        if (value.ptr[0] != 0) {
            return KL_OK;
        }
    }
}

/* The properties of feed entries that decide whether they can share a commit. */
enum {
    HAS_ROWS = 1,
    CHANGES_TOKENS = 2, /* it may revoke one, which later entries must not delay much */
    CHANGES_ACCESS = 4, /* it changes the claims of an account, or ends all of its sessions */
    NEEDS_OWN_COMMIT = 8,
};

/* The code that applies a log entry compares most records with their state before the entry, so two commits that change
 * them must not be merged. Accounts and sessions are the exception; see compare_user in modules/users/module.c. */
static unsigned classify_op(struct kl_engine *e, const struct kl_op *op) {
    if (op->kind == KL_OP_RANGE || op->cf == KL_CF_SEG) {
        return NEEDS_OWN_COMMIT;
    }
    if (op->cf != KL_CF_META) {
        return HAS_ROWS;
    }
    switch (op->key.len > 0 ? (uint8_t)op->key.ptr[0] : 0) {
    case KL_META_DUE:
    case KL_META_EMAIL:
    case KL_META_DIRECTORY:
        return 0;
    case KL_META_KEYS:
        return op->kind == KL_OP_PUT && kl_user_key_is_assignment(op->key) ? 0 : NEEDS_OWN_COMMIT;
    case KL_META_USER:
        return kl__user_op_invalidates(e, op) ? CHANGES_ACCESS : 0;
    case KL_META_REVOKED:
    case KL_META_LOGIN:
    case KL_META_AGENT_TOKEN:
        return CHANGES_TOKENS;
    default:
        return kl__cursors_is_account_record(op) ? CHANGES_ACCESS : NEEDS_OWN_COMMIT;
    }
}

/* Returns the properties of the operations from `first` on. */
static unsigned classify_entry(struct kl_engine *e, const struct kl_batch *b, size_t first) {
    unsigned properties = 0;
    for (size_t i = first; i < kl_batch_count(b) && (properties & NEEDS_OWN_COMMIT) == 0; i++) {
        struct kl_op op;
        kl_batch_op(b, i, &op);
        properties |= classify_op(e, &op);
    }
    return properties;
}

/* Returns true if an entry can join the commit of earlier ones, which would then have this size. An account's cached
 * claims are invalidated only after a commit, so they would still apply to the later rows of the same commit. */
static bool can_merge(unsigned earlier, unsigned next, size_t bytes) {
    if ((next & NEEDS_OWN_COMMIT) || ((earlier & CHANGES_ACCESS) && (next & HAS_ROWS))) {
        return false;
    }
    return (earlier & (CHANGES_TOKENS | CHANGES_ACCESS)) == 0 || bytes <= REVOCATION_BYTES;
}

/* Works like kl__feed_fetch, but begins with the entries that remain in the last response. */
static enum kl_rc merge_entries(
    struct fetch *f, struct kl__feed_position *at, uint64_t last, struct kl_batch *out, struct kl_err *err) {
    struct kl_engine *e = f->engine;
    enum kl_rc rc = KL_OK;
    unsigned merged = 0;

    /* Only the first entry may send requests, because a request confirms all earlier entries. */
    for (bool is_first = true; at->position < last && kl_batch_bytes(out) < KL__SHARDING_PAGE_BYTES; is_first = false) {
        size_t first = kl_batch_count(out);
        int64_t seq = at->seq;
        const struct kl_reader unread = f->pieces;
        kl_batch_save_point(out);
        rc = next_entry(f, *at, is_first, err);
        if (rc == KL_OK) {
            rc = kl__entry_to_batch(kl_buf_view(&f->entry), out, &seq, err);
        }

        /* An entry that is rolled back does not advance *at, and is the first one of the next call. */
        unsigned next = kl__is_joining(e) ? 0 : classify_entry(e, out, first);
        if (rc != KL_OK || (!is_first && !can_merge(merged, next, kl_batch_bytes(out)))) {
            kl_batch_rollback(out);
            f->pieces = rc == KL_OK ? unread : (struct kl_reader){0};
            break;
        }
        kl_batch_release_save_point(out);
        *at = kl__feed_next(*at, kl_buf_view(&f->entry), seq);
        merged |= next;
        if (merged & NEEDS_OWN_COMMIT) {
            break;
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

enum kl_rc kl__feed_fetch(
    struct kl_engine *e, struct kl__feed_position *at, uint64_t last, struct kl_batch *out, struct kl_err *err) {
    __attribute__((cleanup(fetch_deinit))) struct fetch f;
    fetch_init(&f, e);
    return merge_entries(&f, at, last, out, err);
}

/* The state of the group when it requested feed entries. */
struct origin {
    uint64_t position;
    uint32_t promised;
    struct kl__import *import;
};

/* Fails if another leader has applied feed entries since these were requested, or group 0 is being replaced.
 * Otherwise invalidates the cursors of altered tables, which the group issues until this commit. */
static enum kl_rc complete_entries(struct kl_engine *e, void *ctx, struct kl_err *err) {
    const struct origin *x = ctx;
    if (e->sharding->feed_position != x->position || e->sharding->promised != x->promised) {
        return kl__fail_not_leader(e, err);
    }
    kl__cursors_on_feed_entry(e, x->import->batch, &x->import->seq);
    return KL_OK;
}

static enum kl_rc copy_again(struct kl_engine *e, struct kl_err *err) {
    struct kl__recovery_record record;
    kl_log_warn("groups", "group %u will copy the global data again: %s", kl__own_group(e), err->msg);
    KL_TRY(kl__recovery_record_get(e, &record, err));
    return kl__recopy_begin(e, &record, 0, err);
}

/* Commits the feed entries up to a position, with the records that this group derives from them. */
static enum kl_rc commit_entries(
    struct kl_engine *e, struct kl__import *import, struct kl__feed_position at, struct kl_err *err) {
    KL_TRY(kl_fault_check("groups.feed", err));
    kl__due_on_feed_entry(e, import->batch);
    kl__recovery_mark_lost(e, import->batch);
    KL_TRY(kl__recovery_check_work(e, import->batch, err));
    if (!kl__is_reconciled(e)) {
        kl__recovery_mark_tables(e, import->batch);
    }

    /* The position is committed with the entries, so a new leader of this group neither skips nor repeats one. */
    kl__feed_position_put(import->batch, at);
    import->seq = at.seq;
    return kl__sharding_import(e, import, err);
}

/* Fetches the next feed entries, and commits all of them, in as few log entries as possible. A request for each commit
 * would let a distant group fall behind by several round trips with each migration. */
static enum kl_rc apply_next(struct kl_engine *e, struct kl_err *err) {
    struct kl__feed_position at;
    KL_TRY(kl__feed_position_at(e, NULL, &at, err));
    struct origin before = {.promised = e->sharding->promised};
    __attribute__((cleanup(fetch_deinit))) struct fetch f;
    fetch_init(&f, e);
    do {
        kl_auto_batch *batch = kl_batch_new(e->options.store);
        before.position = at.position;
        enum kl_rc rc = merge_entries(&f, &at, UINT64_MAX, batch, err);
        if (rc == KL_E_NOT_FOUND) {
            return copy_again(e, err);
        }
        KL_TRY(rc);
        if (at.position == before.position) {
            return KL_OK;
        }

        /* This node may have lost and regained its leadership since the request. Applying older entries after newer
         * ones would move the shard map back, so complete_entries compares the position again on the writer thread. */
        struct kl__import import = {.batch = batch, .check = complete_entries, .ctx = &before};
        before.import = &import;
        KL_TRY(commit_entries(e, &import, at, err));
    } while (f.pieces.ptr != f.pieces.end && !e->stopping && !kl__is_joining(e));
    return KL_OK;
}

void *kl__feed_main(void *engine) {
    struct kl_engine *e = engine;
    struct kl_err last = {0};
    kl_thread_name("feed");
    while (!e->stopping) {
        struct kl_err err = {0};
        if (!kl__sharding_is_leader(e) || (kl__is_joining(e) && !e->sharding->layer->is_registered)) {
            kl__sharding_sleep(e, IDLE_MS);
            continue;
        }
        err.rc = kl__is_joining(e) ? kl__sharding_join(e, 0, &err) : apply_next(e, &err);
        kl__sharding_log_failure(e, "copy global data from group 0", &err, &last);
        if (err.rc != KL_OK) {
            kl__sharding_sleep(e, RETRY_MS);
        }
    }
    return NULL;
}

/* Runs the user_cleanup jobs, and shares their expensive steps (see job.c) between all pending erasures.
 *
 * A job removes its user's own data, and then waits in the job queue, where it occupies no thread. The first job that
 * runs when the pass is due performs it for all waiting users. Each of the other jobs then only returns its own result.
 *
 * If this node has long readers, the pass is suspended after its deletions, and is repeated when they have ended or
 * another erasure arrives. It waits on its thread only for readers that began later or are on other nodes. A pass is
 * also suspended if it would rewrite a table's archived files too soon after the previous one, and while the rows of a
 * dropped SHARED table are being removed.
 *
 * Only one of these jobs runs at a time, so their state needs no lock. It is kept in memory: after a crash or a change
 * of the leader, each job repeats its own steps, which have little left to do, and waits for a new pass. */
#include "modules/state.h"
#include "modules/users/erasure/job.h"
#include "modules/users/erasure/notes.h"
#include "modules/users/erasure/readers.h"
#include "modules/users/erasure/responses.h"
#include "modules/users/erasure/shared.h"
#include "modules/users/erasure/versions.h"
#include "modules/users/keyring.h"
#include "modules/users/scrub_groups.h"
#include "storage/files/origins.h"
#include "storage/files/restored_copies.h"
#include "storage/history/history.h"
#include "storage/rpc/members.h"
#include "storage/rpc/owner_key.h"
#include "storage/scan/user_records.h"
#include "storage/writer/due/due.h"
#include "storage/writer/module.h"

#include <inttypes.h>
#include <stdlib.h>

#define CLEANUP_POLL_MS 1000
#define TARGET "erasure"
#define QUIET_MS 1000  /* time without a new erasure that ends a burst */
#define BURST_MS 30000 /* time after which a burst ends in any case */
#define REST_FACTOR 20 /* minimum pause after a pass, as a multiple of its duration */
#define CHEAP_MS 2000  /* a shorter pass needs no pause */
#define READERS_MS 300 /* readers that take longer suspend the pass */
#define WAIT_MAX_MS (3600 * 1000)
#define RECORD_BYTES ((size_t)1 << 20)

struct kl__erasure_queue {
    int64_t first_id;       /* identifies the leadership that the attempts are from */
    struct kl_map attempts; /* job subject -> owned struct kl__erase */
    size_t n_waiting;
    struct kl__erasure_times times;
    size_t n_suspended;          /* number of attempts in the suspended pass, or 0 */
    struct kl__readers readers;  /* the readers for which it was first suspended */
    int64_t postponed_until_ms;  /* time before which it cannot rewrite its archived files, or 0 */
    struct kl_map next_rewrites; /* see struct kl__shared_erasure */
    struct kl_map directories;   /* see kl__shared_directories_add */
    /* Written by any thread. The time of the last expedited request, until its job arrives; otherwise 0. */
    _Atomic int64_t expedited_us;
};
struct pass {
    struct kl__awaited awaited;
    struct kl_engine *engine;
    const _Atomic bool *stop;
    struct kl__erase *all[KL__ERASURE_USERS_MAX];
    size_t n;
    struct kl_map users;     /* user -> its attempt */
    struct kl_map new_users; /* the users whose data no earlier pass has removed from the store */
    struct kl_buf nodes;     /* list of the nodes that have not finished */
    int64_t work_ms;         /* duration of the scans and scrubs, without the time spent waiting for storages */
    struct kl__erase_groups groups;
    bool is_suspended;
    struct kl__shared_erasure shared; /* its users correspond to `all` */
};

/* ---- the pass ---- */

static void set_result(struct kl__erase *x, enum kl_rc rc, const struct kl_err *err) {
    if (x->rc == KL_OK && rc != KL_OK) {
        x->rc = rc;
        x->err = *err;
    }
}

static enum kl_rc run_command(struct pass *p,
    enum kl_rc (*apply)(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s), struct kl_err *err) {
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = p->stop}, err));
    kl__awaited_init(&p->awaited, p->engine, KL_SHARD_META, apply);
    return kl__awaited_end(&p->awaited, kl__cmd_post(&p->awaited.cmd), err);
}

static enum kl_rc apply_records(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct pass *p = KL_CONTAINER_OF(c, struct pass, awaited.cmd);
    for (size_t i = 0; i < p->n; i++) {
        kl__erasure_put(s->batch, &p->all[i]->record);
    }
    return KL_OK;
}

/* Updates the record's counts of SHARED rows, and returns true if they have changed. */
static bool update_counts(struct kl__erase *x, const struct kl__erased_user *u) {
    kl_auto_buf kept = {0};
    uint64_t rows = kl__summarize_effects(x->engine, u, &kept);
    if (rows <= x->record.shared_rows && kl_slice_eq(kl_buf_view(&kept), x->record.kept)) {
        return false;
    }
    x->record.shared_rows =
        KL_MAX(x->record.shared_rows, rows); /* a pass may be repeated after its notes are deleted */
    x->record.kept = kl_arena_dup(&x->arena, kl_buf_view(&kept));
    if (x->record.kept.ptr == NULL) {
        x->rc = kl_fail_memory(&x->err);
    }
    return true;
}

/* The cleanup jobs of dropped tables and indexes that have not succeeded. */
struct cleanups {
    struct cleanup {
        uint32_t id;
        bool has_stopped;
    } * all;
    size_t n, cap;
};

static enum kl_rc collect_cleanup(void *ctx, const struct kl__job_view *job) {
    struct cleanups *list = ctx;
    if (strcmp(job->type, "cleanup") == 0 && job->status != KL__JOB_COMPLETED && job->status != KL__JOB_SKIPPED) {
        KL_GROW(list->all, list->cap, list->n + 1);
        list->all[list->n++] = (struct cleanup){
            .id = (uint32_t)strtoul(job->id + strlen("CL-"), NULL, 16), .has_stopped = job->status > KL__JOB_RETRYING};
    }
    return KL_OK;
}

/* Returns true if a table or index has shared keys or history, or if the store cannot be read. */
static bool has_shared_keys(struct kl_engine *e, uint32_t id) {
    static const enum kl_cf families[] = {KL_CF_IDX, KL_CF_PK, KL_CF_ROW, KL_CF_SEG, KL_CF_DEAD};
    for (size_t i = 0; i < KL_LEN(families); i++) {
        struct kl_key prefix;
        kl_key_partition(&prefix, &KL__SHARED_SCOPE, families[i] == KL_CF_DEAD ? KL_HISTORY_ID : id);
        if (families[i] == KL_CF_DEAD) {
            kl_key_append_be32(&prefix, id);
        }
        const struct kl_iter_options options = {.cf = families[i], .prefix = kl_key_view(&prefix)};
        if (kl_kv_has(e->options.store, &options, &(struct kl_err){0}) != KL_E_NOT_FOUND) {
            return true;
        }
    }
    return false;
}

/* Postpones the pass while a dropped SHARED table still has rows or files, because their owners are unknown. Returns
 * KL_E_CONFLICT if its cleanup has stopped. It examines the jobs, because the tables that a restore is loading have
 * cleanup records too. */
static enum kl_rc check_cleanups(struct pass *p, struct kl_err *err) {
    struct cleanups list = {0};
    enum kl_rc rc = kl__jobs_each(p->engine->jobs, collect_cleanup, &list);
    for (const struct cleanup *c = list.all; rc == KL_OK && c != list.all + list.n; c++) {
        if (!has_shared_keys(p->engine, c->id)) {
            continue;
        }
        if (c->has_stopped) {
            rc = kl_fail(err, KL_E_CONFLICT, "the cleanup of dropped table or index %u has not completed", c->id);
        } else {
            p->shared.postponed_until_ms = KL_MAX(p->shared.postponed_until_ms, kl_clock_mono_ms() + CLEANUP_POLL_MS);
        }
    }
    free(list.all);
    return rc;
}

/* Erases the users from the SHARED tables, and stores the counts. The errors of those tables are stored in the
 * attempts, so that the private data is still scrubbed. */
static enum kl_rc erase_shared(struct pass *p, struct kl_err *err) {
    struct kl__shared_erasure *shared = &p->shared;
    for (size_t i = 0; i < p->n; i++) {
        shared->names[i] = p->all[i]->scope.user;
        shared->users[i].is_blocked = p->all[i]->record.kept.len > 0;
    }
    enum kl_rc rc = kl__erase_rows(shared, err);
    p->work_ms -= shared->timed_out_ms; /* an endless trigger must not delay the next pass */
    bool has_counts = false;
    for (size_t i = 0; i < p->n; i++) {
        set_result(p->all[i], rc, err);
        set_result(p->all[i], shared->users[i].err.rc, &shared->users[i].err);
        has_counts |= p->all[i]->rc == KL_OK && update_counts(p->all[i], &shared->users[i]);
    }
    if (has_counts) {
        KL_TRY(run_command(p, apply_records, err));
    }

    rc = kl__erase_copies(shared, err);
    if (rc == KL_OK) {
        rc = check_cleanups(p, err);
    }
    for (size_t i = 0; i < p->n; i++) {
        set_result(p->all[i], rc, err);
    }
    return KL_OK;
}

/* Deletes the notes of the users whose erasure has succeeded on all nodes. */
static enum kl_rc finish_shared(struct pass *p, struct kl_err *err) {
    for (size_t i = 0; i < p->n; i++) {
        p->shared.users[i].err.rc = p->all[i]->rc;
    }
    return kl__erase_notes(&p->shared, err);
}

/* Destroys the users' keys. A restored database keeps their aliases, which name their files in the original's
 * storages. */
static enum kl_rc apply_destroy_keys(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct pass *p = KL_CONTAINER_OF(c, struct pass, awaited.cmd);
    char own[KL__OWN_DIRECTORY_BYTES];
    kl_auto_map aliases = {0};
    KL_TRY(kl__own_directory(p->engine, own, &c->err));
    for (size_t i = 0; own[0] != '\0' && i < p->n; i++) {
        KL_TRY(kl__owner_aliases(p->engine, p->all[i]->scope.user, &aliases, &c->err));
    }
    kl__erased_aliases_put(s->batch, &aliases);
    return kl_user_keys_destroy(p->engine->options.user_keys, s->batch, &p->new_users, &c->err);
}

enum kl_rc kl__erase_mentions(
    struct kl_engine *e, const struct kl_map *users, const _Atomic bool *stop, struct kl_err *err) {
    KL__EACH_MODULE (m, e, erase_users) {
        KL_TRY(m->erase_users(e, users, stop, err));
    }
    return kl__due_erase_users(e, users, err); /* last, because the commits of the modules may schedule work */
}

/* Returns KL_E_AGAIN if the pass must be suspended, so that long readers block neither a thread nor other erasures. */
static enum kl_rc check_suspension(struct pass *p) {
    struct kl__erasure_queue *queue = p->engine->modules->erasure_queue;
    if (queue->n_suspended == 0) {
        queue->readers = kl__readers_now(p->engine);
    }
    p->is_suspended =
        p->shared.postponed_until_ms != 0 ||
        (p->n < KL__ERASURE_USERS_MAX && !kl__readers_wait(p->engine, &queue->readers, READERS_MS, p->stop));
    return p->is_suspended ? KL_E_AGAIN : KL_OK;
}

/* Removes the users from the modules' records, the due list and the key pages, and scrubs the store (step 5). */
static enum kl_rc erase_records(struct pass *p, bool has_files, struct kl_err *err) {
    struct kl_engine *e = p->engine;
    int64_t start_ms = kl_clock_mono_ms();
    KL_TRY(kl__erase_in_groups(e, &p->groups, KL__PHASE_RECORDS, &p->new_users, err));
    p->work_ms -= kl_clock_mono_ms() - start_ms; /* waiting for an offline group must not delay the next pass */
    KL_TRY(kl__erase_mentions(e, &p->new_users, p->stop, err));
    KL_TRY(check_suspension(p));
    KL_TRY(kl__erase_responses(e, &p->users, p->stop, err));

    /* The keys come last, because the commits of the modules may use them. */
    if (e->options.user_keys != NULL) {
        KL_TRY(run_command(p, apply_destroy_keys, err));
    }
    KL_TRY(kl_fault_check("erasure.scrub", err));
    /* A cluster's leader also scrubs in step 7, which is early enough unless a storage can delay that step. */
    return e->cluster == NULL || has_files ? kl__erasure_scrub(e, &p->new_users, p->stop, err) : KL_OK;
}

/* Stores the storages and nodes that are outstanding in each user's record. */
static enum kl_rc apply_outstanding(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    const struct pass *p = KL_CONTAINER_OF(c, struct pass, awaited.cmd);
    for (size_t i = 0; i < p->n; i++) {
        struct kl__erasure record = p->all[i]->record;
        struct kl_buf list = {0};
        kl_buf_slice(&list, kl_buf_view(&p->all[i]->left));
        kl__erase_list_append(&list, kl_buf_view(&p->nodes));
        kl__erase_list_groups(&p->groups, &list);
        if (p->engine->cluster != NULL || !kl_slice_eq(kl_buf_view(&list), record.outstanding)) {
            record.state = KL__ERASURE_REMAINING;
            record.outstanding = kl_buf_view(&list);
            kl__erasure_put(s->batch, &record);
        } else if (record.keys_destroyed_us != 0) {
            kl__erasure_put(s->batch, &record);
        }
        kl_buf_deinit(&list);
    }
    return KL_OK;
}

/* Has every node erase the users from its store and then from its log (step 7). A log always keeps its last entry, so
 * the erasure records are committed before each attempt to provide a harmless last entry. */
static enum kl_rc erase_members(struct pass *p, struct kl_err *err) {
    struct kl__erasure_step q = {KL__ERASE_STORE, &p->users, kl__stored_index(p->engine), p->stop};
    int64_t start_ms = kl_clock_mono_ms();
    KL_TRY(kl__erasure_run_on_members(p->engine, &q, &p->nodes, err));
    struct kl__peers peers;
    kl__peers_status(p->engine, &peers);
    p->work_ms += (kl_clock_mono_ms() - start_ms) / (int64_t)(peers.n + 1); /* the nodes work one after another */

    enum kl_rc rc = KL_E_TIMEOUT;
    q.kind = KL__ERASE_LOG;
    for (int i = 0; rc == KL_E_TIMEOUT && i < KL__SCRUB_LOG_TRIES; i++) {
        KL_TRY(run_command(p, apply_outstanding, err));
        kl_buf_clear(&p->nodes);
        rc = kl__erasure_run_on_members(p->engine, &q, &p->nodes, err);
    }
    return rc;
}

/* Names a list of storages in the receipts of all users. */
static void add_left_to_all(struct pass *p, struct kl_slice list) {
    while (list.len > 0) {
        const struct kl_slice storage = kl__erasure_next_item(&list);
        for (size_t i = 0; i < p->n; i++) {
            kl__erase_add_left(p->all[i], storage);
        }
    }
}

/* Runs steps 6 and 7 in the other groups, and then step 7 in this one. Group 0 is last, because it stores the users'
 * accounts and old key pages in the feed until all groups have confirmed them. */
static enum kl_rc erase_cluster(struct pass *p, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf missing = {0};
    uint64_t position = p->engine->sharding->feed_position;
    enum kl_rc rc = kl__erase_in_groups(p->engine, &p->groups, KL__PHASE_DISKS, &p->users, err);
    add_left_to_all(p, kl_buf_view(&p->groups.left));
    kl_buf_deinit(&p->groups.left);
    KL_TRY(rc);
    kl__erase_list_groups(&p->groups, &missing);
    if (missing.len == 0) {
        KL_TRY(kl__wait_for_feed_trim(p->engine, position, p->stop, err));
    }
    KL_TRY(erase_members(p, err));
    if (missing.len == 0) {
        return KL_OK;
    }

    /* A group also fails if it cannot delete files because another group is offline. */
    if (p->groups.failure.rc == KL_OK || kl__any_group_blocks_scrub(p->engine)) {
        return kl__erasure_fail_waiting(kl_buf_view(&missing), err);
    }
    *err = p->groups.failure;
    return err->rc;
}

/* Deletes the old versions of the changed SHARED tables' files. A note does not show which files had a user's rows, so
 * the result applies to all users. */
static void erase_shared_versions(struct pass *p) {
    kl_auto_buf left = {0};
    struct kl_err err = {0};
    enum kl_rc rc =
        kl__erase_shared_versions(p->engine, &p->engine->modules->erasure_queue->directories, p->stop, &left, &err);
    add_left_to_all(p, kl_buf_view(&left));
    for (size_t i = 0; i < p->n; i++) {
        set_result(p->all[i], rc, &err);
    }
}

/* Runs step 8. The keys count as destroyed only if the keyring's bucket has no old version of their pages. */
static enum kl_rc erase_keyring(struct pass *p, struct kl_err *err) {
    kl_auto_buf left = {0};
    KL_TRY(kl__keyring_sync(p->engine->modules->keyring, p->stop, err));
    KL_TRY(kl__keyring_purge(p->engine->modules->keyring, p->stop, &left, err));
    for (size_t i = 0; i < p->n; i++) {
        struct kl__erase *x = p->all[i];
        if (left.len > 0) {
            kl__erase_add_left(x, kl_buf_view(&left));
        } else if (x->record.keys_destroyed_us == 0) {
            x->record.keys_destroyed_us = kl_clock_wall_us();
        }
    }
    return KL_OK;
}

/* Runs steps 5 to 8. Returns an error that affects all users, and stores other errors in their attempts. */
static enum kl_rc run_steps(struct pass *p, struct kl_err *err) {
    struct kl_engine *e = p->engine;
    int64_t start_ms = kl_clock_mono_ms();
    bool has_files = false, removed_files = false;
    for (size_t i = 0; i < p->n; i++) {
        has_files |= p->all[i]->record.files > 0;
    }
    KL_TRY(kl_fault_check("erasure.pass", err));
    KL_TRY(kl__shared_directories_add(e, &e->modules->erasure_queue->directories, err));
    KL_TRY(erase_shared(p, err));
    bool has_shared_rows = kl__has_notes(e, 0);
    if (p->new_users.count > 0) {
        KL_TRY(erase_records(p, has_files, err));
    } else if (has_shared_rows) {
        KL_TRY(check_suspension(p));
        KL_TRY(kl__erase_responses(e, &p->users, p->stop, err));
        KL_TRY(e->cluster == NULL ? kl__erasure_scrub(e, &p->users, p->stop, err) : KL_OK);
    }
    p->work_ms += kl_clock_mono_ms() - start_ms;

    for (size_t i = 0; i < p->n; i++) {
        enum kl_rc rc = kl__erase_files(p->all[i], err);
        set_result(p->all[i], rc, err);
        removed_files |= rc == KL_OK && (p->all[i]->record.files > 0 || has_shared_rows);
    }
    if (has_shared_rows) {
        erase_shared_versions(p);
    }
    kl__restored_copies_search(e); /* the receipts name a copy as soon as they are done */
    enum kl_rc rc = e->cluster != NULL ? erase_cluster(p, err) : KL_OK;
    if (rc == KL_OK && e->modules->keyring != NULL) {
        rc = erase_keyring(p, err);
    }
    for (size_t i = 0; i < p->n; i++) {
        struct kl__erase *x = p->all[i];
        set_result(x, rc, err);
        kl__erase_check_garbage(x);
    }
    KL_TRY(run_command(p, apply_outstanding, err));

    /* The garbage records that were just deleted contained the names of the users' files. */
    if (removed_files && e->cluster == NULL) {
        KL_TRY(kl_kv_scrub(e->options.store, NULL, 0, p->stop, err));
    }
    KL_TRY(finish_shared(p, err));
    return kl_fault_check("erasure.finish", err);
}

static void attempt_free(struct kl__erase *x) {
    kl_arena_deinit(&x->arena);
    kl_buf_deinit(&x->left);
    free(x);
}

/* Runs the pass for all waiting attempts, and marks them as finished unless it is suspended. */
static void run_pass(struct kl_engine *e, struct kl__erasure_queue *queue, struct kl__job *job) {
    struct pass p = {.engine = e, .stop = kl__job_stop(job), .groups.job = job};
    struct kl_err err = {0};
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&queue->attempts, &it)) != NULL;) {
        struct kl__erase *x = en->value;
        if (x->is_finished) {
            continue;
        }
        KL_ASSERT(p.n < KL_LEN(p.all));
        p.all[p.n++] = x;
        x->stop = p.stop;
        kl_map_put(&p.users, x->scope.user, x);
        /* A group that missed the earlier pass may since have passed its shards or audit log to any other. */
        if (x->record.state != KL__ERASURE_REMAINING || kl__is_sharded(e)) {
            kl_map_put(&p.new_users, x->scope.user, x);
        }
    }

    kl__shared_erasure_init(&p.shared, e, p.n, (struct kl_deadline){.cancelled = p.stop});

    /* A pass is postponed only until its first deadline. Further tables could otherwise postpone it in turns. */
    int64_t deadline_ms = queue->n_suspended > 0 ? queue->postponed_until_ms : 0;
    p.shared.next_rewrites = &queue->next_rewrites;
    p.shared.may_postpone = p.n < KL__ERASURE_USERS_MAX && (deadline_ms == 0 || kl_clock_mono_ms() < deadline_ms);
    enum kl_rc rc = run_steps(&p, &err);
    queue->postponed_until_ms = p.shared.may_postpone && deadline_ms != 0 ? deadline_ms : p.shared.postponed_until_ms;
    kl__shared_erasure_deinit(&p.shared);
    for (size_t i = 0; i < p.n; i++) {
        set_result(p.all[i], rc, &err);
        p.all[i]->is_finished = !p.is_suspended;
        if (p.is_suspended) {
            p.all[i]->rc = KL_OK; /* the repetition has its own result */
        }
    }
    kl_log_info(TARGET, "a pass for %zu users has ended after %" PRId64 " ms of work", p.n, p.work_ms);
    queue->n_waiting = queue->n_suspended = p.is_suspended ? p.n : 0;
    queue->times.pass_end_ms = kl_clock_mono_ms();
    queue->times.pass_ms = p.work_ms;
    queue->times.is_urgent &= p.is_suspended;
    kl_map_deinit(&p.users);
    kl_map_deinit(&p.new_users);
    kl_buf_deinit(&p.nodes);
}

/* ---- the jobs ---- */

int64_t kl__erasure_pass_due_ms(const struct kl__erasure_times *t) {
    int64_t rested_ms = t->pass_end_ms + (t->pass_ms < CHEAP_MS || t->is_urgent ? 0 : REST_FACTOR * t->pass_ms);
    int64_t burst_end_ms = KL_MIN(t->last_arrival_ms + QUIET_MS, t->first_arrival_ms + BURST_MS);
    int64_t due_ms = KL_MAX(rested_ms, burst_end_ms);
    return KL_MIN(due_ms, t->first_arrival_ms + WAIT_MAX_MS);
}

void kl__erasure_expedite(struct kl_engine *e, const struct kl__erasure *x) {
    e->modules->erasure_queue->expedited_us = x->requested_us; /* its pass also serves the earlier requests */
}

/* Returns the time until the next pass. New erasures do not wait for a suspended one, so that their rows are
 * deleted. */
static int64_t time_to_pass_ms(const struct kl__erasure_queue *queue) {
    int64_t due_ms = kl__erasure_pass_due_ms(&queue->times);
    if (queue->n_suspended == queue->n_waiting) {
        due_ms = KL_MAX(due_ms, queue->postponed_until_ms);
    }
    return due_ms - kl_clock_mono_ms();
}

/* Discards all attempts, so that their jobs start over. */
static void clear_attempts(struct kl__erasure_queue *queue) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&queue->attempts, &it)) != NULL;) {
        attempt_free(en->value);
    }
    kl_map_clear(&queue->attempts);
    queue->n_waiting = queue->n_suspended = 0;
}

struct kl__erasure_queue *kl__erasure_queue_new(void) {
    return kl_xcalloc(1, sizeof(struct kl__erasure_queue));
}

void kl__erasure_queue_free(struct kl__erasure_queue *queue) {
    if (queue != NULL) {
        clear_attempts(queue);
        kl_map_deinit(&queue->attempts);
        kl_map_deinit(&queue->next_rewrites);
        kl_map_deinit(&queue->directories);
        free(queue);
    }
}

/* Reads the erasure's record, removes the user's own data, and counts the attempt as waiting for the pass. */
static enum kl_rc begin_attempt(
    struct kl__erasure_queue *queue, struct kl__erase *x, struct kl__job *job, struct kl_err *err) {
    struct kl_engine *e = x->engine;
    const char *copy = kl_arena_dup(&x->arena, kl_slice_str(kl__job_subject(job))).ptr;
    KL_TRY_ALLOC(copy != NULL, err);
    KL_TRY(kl__erasure_read(e, copy, &x->arena, &x->record, err));
    if (x->record.state == KL__ERASURE_DONE) {
        x->is_finished = true;
        return KL_OK;
    }
    x->scope = (struct kl_scope){kl_shard_of_user(x->record.user, e->user_shards), KL_SCOPE_USER, x->record.user};
    if (kl__erasure_is_waiting(e, &x->record)) {
        return kl__erasure_fail_waiting(x->record.outstanding, err);
    }
    if (x->record.state != KL__ERASURE_REMAINING) {
        KL_TRY(kl__erase_own_data(x, job, err));
    }

    struct kl__erasure_times *t = &queue->times;
    int64_t requested_us = x->record.requested_us;
    t->is_urgent |= atomic_compare_exchange_strong(&queue->expedited_us, &requested_us, 0);
    t->last_arrival_ms = kl_clock_mono_ms();
    if (queue->n_waiting++ == queue->n_suspended) {
        t->first_arrival_ms = t->last_arrival_ms;
    }
    return KL_OK;
}

/* Removes the user's files now if the pass is delayed. The pass repeats this step, and reports any error. */
static void erase_files_early(const struct kl__erasure_times *t, struct kl__erase *x, const _Atomic bool *stop) {
    if (x->record.files > 0 && !x->tried_files && kl__erasure_pass_due_ms(t) > t->first_arrival_ms + 2 * QUIET_MS) {
        x->tried_files = true;
        x->stop = stop;
        const struct kl__readers readers = {.position = kl__readers_now(x->engine).position};
        if (kl__readers_wait(x->engine, &readers, READERS_MS, stop)) {
            (void)kl__erase_files(x, &(struct kl_err){0});
        }
    }
}

/* Defers a job of a suspended pass. Each run is a commit, so the delay grows with the number of jobs. */
static enum kl_rc defer_for_readers(const struct kl__erasure_queue *queue, struct kl__job *job) {
    kl__job_set_message(job, "Waiting for open snapshots and cursors");
    kl__job_defer(job, QUIET_MS + 100 * (int64_t)queue->n_suspended);
    return KL_OK;
}

/* Runs a user_cleanup job until it has to wait for the pass or has its result. */
static enum kl_rc run_erasure(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    struct kl__erasure_queue *queue = e->modules->erasure_queue;
    struct kl_slice subject = kl_slice_str(kl__job_subject(job));
    if (queue->first_id != e->first_id) {
        queue->first_id = e->first_id;
        clear_attempts(queue);
    }
    struct kl__erase *x = kl_map_get(&queue->attempts, subject);
    if (x == NULL) {
        x = kl_xmalloc(sizeof(*x));
        *x = (struct kl__erase){.engine = e, .stop = kl__job_stop(job)};
        kl_arena_init(&x->arena, RECORD_BYTES);
        kl_map_put(&queue->attempts, subject, x);
        x->rc = begin_attempt(queue, x, job, &x->err);
        x->is_finished |= x->rc != KL_OK;
        if (x->rc == KL_E_END) { /* the job was deferred, and starts over */
            attempt_free(kl_map_del(&queue->attempts, subject));
            return KL_E_END;
        }
    }

    while (!x->is_finished) {
        if (queue->n_suspended == queue->n_waiting && !kl__readers_wait(e, &queue->readers, 0, kl__job_stop(job))) {
            return defer_for_readers(queue, job);
        }
        int64_t wait_ms = time_to_pass_ms(queue);
        if (wait_ms > 0 && queue->n_waiting < KL__ERASURE_USERS_MAX) {
            erase_files_early(&queue->times, x, kl__job_stop(job));
            kl__job_set_message(job, "Waiting for the next scrub of the store");
            kl__job_defer(job, wait_ms);
            return KL_OK;
        }
        kl__job_set_message(job, "Scrubbing the store for %zu users", queue->n_waiting);
        run_pass(e, queue, job);
        kl__job_wake_deferred(job);
        if (*kl__job_stop(job)) {
            clear_attempts(queue); /* canceling this job must not fail the others */
            return kl_fail(err, KL_E_CANCELLED, "the erasure was canceled");
        }
    }

    enum kl_rc rc = x->rc;
    *err = x->err;
    kl_autofree char *more = kl_xprintf(", and %" PRIu64 " rows in SHARED tables", x->record.shared_rows);
    kl__job_set_message(job, "Erased %" PRIu64 " rows and %" PRIu64 " files (%" PRIu64 " bytes)%s%s", x->record.rows,
        x->record.files, x->record.bytes, x->record.shared_rows > 0 ? more : "",
        x->record.kept.len > 0 ? "; system.erasures lists rows that were kept" : "");
    attempt_free(kl_map_del(&queue->attempts, subject));
    return rc;
}

const struct kl__job_kind kl__erasure_kind = {.name = "user_cleanup",
    .prefix = "UC",
    .max_concurrent = 1,
    .retried = true,
    .run = run_erasure,
    .forget = kl__erasure_complete,
    .is_for_users = true};

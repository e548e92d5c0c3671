/* The part of an erasure pass that the groups other than 0 perform, as a task. All of them take part, because each has
 * the account, and any may once have owned the user's shard.
 *
 *     input    phase u8 | random u64, so that no result of an earlier pass is reused | s user, ...
 *     result   nothing, or: a node is offline u8 | error message
 *              or: 2 u8 | list of the storages that may keep files
 *
 * A failure is reported as a result, so that it does not interrupt the other groups. No shard moves during the pass,
 * because the topic messages of any shard may name a user. The pass lets the current moves finish first. */
#include "modules/users/erasure/job.h"
#include "modules/users/erasure/responses.h"
#include "modules/users/scrub_groups.h"
#include "storage/rpc/members.h"
#include "storage/rpc/peer_requests.h"
#include "storage/rpc/routing.h"
#include "storage/scan/user_records.h"
#include "storage/writer/scrubs.h"

#define RESULT_STORAGES 2
#define ROUND_MS 5000 /* interval at which group 0 tests whether it waits only for offline groups */

/* ---- in the other groups ---- */

/* Removes the files of this group's users, appends the storages that may keep some, and returns the first error. */
static enum kl_rc erase_files(struct kl__task *t, const struct kl_map *users, struct kl_buf *left, struct kl_err *err) {
    struct kl_engine *e = t->engine;
    enum kl_rc rc = KL_OK;
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(users, &it)) != NULL;) {
        struct kl__erase x = {
            .engine = e, .stop = kl__job_stop(t->job), .scope = kl__user_scope(e, kl_slice(en->key, en->key_len))};
        x.rc = kl__owns_shard(e, x.scope.shard) ? kl__erase_files(&x, &x.err) : KL_OK;
        kl__erase_check_garbage(&x);
        if (rc == KL_OK && x.rc != KL_OK) {
            rc = x.rc;
            *err = x.err;
        }
        kl__erase_list_append(left, kl_buf_view(&x.left));
        kl_buf_deinit(&x.left);
    }
    return rc;
}

enum kl_rc kl__erase_from_disks(
    struct kl_engine *e, struct kl__job *job, const struct kl_map *users, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf nodes = {0};
    struct kl__erasure_step q = {KL__ERASE_STORE, users, kl__stored_index(e), kl__job_stop(job)};
    KL_TRY(kl__erasure_run_on_members(e, &q, &nodes, err));
    enum kl_rc rc = KL_E_TIMEOUT;
    q.kind = KL__ERASE_LOG;
    for (int i = 0; rc == KL_E_TIMEOUT && i < KL__SCRUB_LOG_TRIES; i++) {
        KL_TRY(kl__commit_filler(e, err));
        rc = kl__erasure_run_on_members(e, &q, &nodes, err);
    }
    return rc;
}

/* Runs steps 6 and 7. The nodes scrub their disks even if a storage fails. */
static enum kl_rc scrub_group(struct kl__task *t, const struct kl_map *users, struct kl_err *err) {
    struct kl_engine *e = t->engine;
    struct kl_err files_err = {0};
    kl_auto_buf left = {0};
    enum kl_rc files_rc = erase_files(t, users, &left, &files_err);
    KL_TRY(kl__erase_responses(e, users, kl__job_stop(t->job), err));

    KL_TRY(kl__erase_from_disks(e, t->job, users, err));
    if (files_rc == KL_OK && left.len > 0) {
        kl_buf_u8(&t->result, RESULT_STORAGES);
        kl_buf_slice(&t->result, kl_buf_view(&left));
    }
    *err = files_err;
    return files_rc;
}

/* Runs one phase. In group 0, it only removes recovered keys, and the job itself does the rest. */
static enum kl_rc run_phase(struct kl__task *t, struct kl_err *err) {
    if (!kl__is_sharded(t->engine)) {
        return KL_OK;
    }
    __attribute__((cleanup(kl_map_deinit))) struct kl_map users = {0};
    struct kl_reader r;
    kl_reader_init(&r, t->input);
    enum kl__erase_phase phase = kl_read_u8(&r);
    (void)kl_read_le64(&r);
    while (r.ptr != r.end) {
        const struct kl_slice user = kl_read_lstr(&r);
        KL_TRY(kl__check_read(&r, err));
        KL_TRY(kl__erasure_check_in_progress(t->engine, user, err));
        KL_TRY(kl__erase_recovered_keys(t, user, err));
        kl_map_put(&users, user, &users);
    }
    if (kl__owns_global_data(t->engine)) {
        return KL_OK;
    }

    enum kl_rc rc = phase == KL__PHASE_RECORDS ? kl__erase_mentions(t->engine, &users, kl__job_stop(t->job), err)
                                               : scrub_group(t, &users, err);
    if (rc != KL_OK) {
        kl_buf_u8(&t->result, rc == KL_E_CLUSTER_UNAVAILABLE);
        kl_buf_puts(&t->result, err->msg);
    }
    return KL_OK;
}

const struct kl__task_kind kl__erasure_pass_task = {.name = "erasure_pass", .run = run_phase, .is_barrier = true};

/* ---- in group 0 ---- */

struct round {
    struct kl__erase_groups *groups;
    bool has_reported[KL_RAFT_GROUPS_MAX];
};

static enum kl_rc collect(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct round *round = ctx;
    round->has_reported[group] = true;
    if (result.len > 0 && result.ptr[0] == RESULT_STORAGES) {
        kl__erase_list_append(&round->groups->left, kl_slice_from(result, 1));
        return KL_OK;
    }
    round->groups->is_missing[group] |= result.len > 0;
    if (result.len > 0 && result.ptr[0] == 0) {
        kl_fail(&round->groups->failure, KL_E_IO, "group %u: %.*s", group, KL_FMT(kl_slice_from(result, 1)));
    }
    return KL_OK;
}

static bool awaits_online_group(struct kl_engine *e, const struct round *round) {
    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        if (!round->has_reported[group] && kl__group_is_active(e, group)) {
            struct kl__group_status status;
            kl__group_status(e, group, &status);
            if (kl__group_is_online(&status)) {
                return true;
            }
        }
    }
    return false;
}

enum kl_rc kl__erase_in_groups(struct kl_engine *e, struct kl__erase_groups *groups, enum kl__erase_phase phase,
    const struct kl_map *users, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf input = {0};
    kl_buf_u8(&input, (uint8_t)phase);
    kl_buf_le64(&input, kl_random_u64());
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(users, &it)) != NULL;) {
        kl_buf_lstr(&input, kl_slice(en->key, en->key_len));
    }
    KL_ASSERT(!input.failed);

    struct round round = {.groups = groups};
    struct kl_deadline until = {0};
    const struct kl__task_request q = {.kind = &kl__erasure_pass_task,
        .job = groups->job,
        .input = kl_buf_view(&input),
        .awaits_moves = true,
        .until = &until,
        .collect = collect,
        .ctx = &round};
    enum kl_rc rc;
    do {
        until.deadline_ns = kl__deadline_in(ROUND_MS);
        rc = kl__task_run(e, &q, err);
    } while (rc == KL_E_TIMEOUT && awaits_online_group(e, &round));

    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        groups->is_missing[group] |= !round.has_reported[group] && kl__raft_group(e, group).state != KL__GROUP_ABSENT;
    }
    return rc == KL_E_TIMEOUT ? KL_OK : rc;
}

void kl__erase_list_groups(const struct kl__erase_groups *groups, struct kl_buf *list) {
    for (unsigned group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        if (groups->is_missing[group]) {
            kl_buf_printf(list, "%s" KL__ERASURE_GROUP "%u", list->len > 0 ? KL__ERASURE_SEPARATOR : "", group);
        }
    }
}

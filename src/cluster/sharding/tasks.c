/* Creates and removes the records of tasks, and collects their results in group 0; see tasks_internal.h. */
#include "base/err_codec.h"
#include "cluster/sharding/pages.h"
#include "cluster/sharding/tasks_internal.h"

#include <stdio.h>

#define WAIT_MS 100     /* time for which a request waits for the result */
#define CALL_MS 3000    /* timeout of a request */
#define DEFER_MS 1000   /* delay of a job that waits for an unavailable group */
#define OUTAGE_MS 30000 /* a statement without a budget fails if a group is unavailable for this long */
#define SWEEP_MS 200
#define NUMBER_END 9 /* offset of the end of a record's number */

/* ---- records ---- */

static struct kl_slice record_key(struct kl_slice job, struct kl_key *ret) {
    ret->data[0] = KL_META_TASK;
    ret->len = 1;
    kl_key_append(ret, job);
    return kl_key_view(ret);
}

static enum kl_rc decode(struct kl_slice value, struct kl__task_record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, value);
    uint8_t version = kl_read_u8(&r);
    ret->number = kl_read_le64(&r);
    ret->shard = kl_read_le16(&r);
    ret->is_transient = kl_read_u8(&r) != 0;
    ret->table = kl_read_le32(&r);
    ret->kind = kl_read_lstr(&r);
    ret->type = kl_read_lstr(&r);
    ret->subject = kl_read_lstr(&r);
    ret->input = kl_read_lstr(&r);
    return r.failed || version != 1 ? kl_fail(err, KL_E_CORRUPT, "the record of a task is corrupt") : KL_OK;
}

enum kl_rc kl__task_read(
    struct kl_engine *e, struct kl_slice job, struct kl_pinned *pin, struct kl__task_record *ret, struct kl_err *err) {
    struct kl_key key;
    *pin = (struct kl_pinned){0};
    KL_TRY(kl_kv_get(e->options.store, NULL, KL_CF_META, record_key(job, &key), pin, err));
    return decode(pin->value, ret, err);
}

static enum kl_rc each_input(
    struct kl_engine *e, const char *kind, kl__visit_task *visit, void *ctx, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_TASK, NULL);
    enum kl_rc rc = KL_OK;
    for (kl_iter_seek_first(it); rc == KL_OK && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__task_record t;
        rc = decode(kl_iter_value(it), &t, err);
        if (rc == KL_OK && kl_slice_eq_str(t.kind, kind)) {
            rc = visit(ctx, t.input, err);
        }
    }
    return kl_iter_end(it, rc, err);
}

/* The position of an index build outlives its task, and would skip a shard that arrives later. */
static bool has_unbuilt_index(const struct kl_cat *cat) {
    for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
        const struct kl_table *t = kl_cat_table_at(cat, i);
        for (size_t k = 0; t->type == KL_TABLE_USER && k < t->n_indexes; k++) {
            if (t->indexes[k].state != KL_INDEX_READY) {
                return true;
            }
        }
    }
    return false;
}

bool kl__shard_is_pinned(struct kl_engine *e, uint16_t shard, char *ret_job) {
    bool is_pinned = e->watches.n > 0 || has_unbuilt_index(kl__writer_current()->cat);
    struct kl_iter *it = kl_record_iter(e->options.store, KL_META_TASK, NULL);
    for (kl_iter_seek_first(it); !is_pinned && kl_iter_valid(it); kl_iter_next(it)) {
        struct kl__task_record t;
        is_pinned = decode(kl_iter_value(it), &t, NULL) != KL_OK || t.shard == KL__TASK_ALL_SHARDS || t.shard == shard;
        if (is_pinned && ret_job != NULL) {
            snprintf(ret_job, KL__JOB_ID_BYTES, "%.*s", KL_FMT(kl_slice_from(kl_iter_key(it), 1)));
        }
    }
    return kl_iter_end(it, KL_OK, &(struct kl_err){0}) != KL_OK || is_pinned;
}

/* ---- running a task ---- */

struct run {
    struct kl_engine *engine;
    const struct kl__task_request *request;
    uint64_t number;
    uint64_t position; /* the feed position that a group needs; a group that lags would never reach a moving one */
    int64_t first_id;  /* identifies the term in which the task began */
    int64_t since_ms;  /* when the wait for the groups began */
    int64_t failing_ms[KL_RAFT_GROUPS_MAX]; /* when the first of a group's consecutive failed calls began, or 0 */
    bool has_reported[KL_RAFT_GROUPS_MAX];
    struct report {
        uint32_t identity, n_recoveries; /* of the group when it reported */
        uint64_t receipt;
    } reports[KL_RAFT_GROUPS_MAX];
    bool has_receipts;
    struct kl_buf response;
};

static bool names_shard(const struct kl__task_request *q, unsigned shard) {
    return q->shard == KL__TASK_ALL_SHARDS || q->shard == shard;
}

/* Adds the task's record and the aborts of moves to the batch, unless the same record exists. */
static enum kl_rc put_record(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    struct run *x = ctx;
    const struct kl__task_request *q = x->request;
    struct kl_buf value = {0};
    x->number = (uint64_t)kl_snowflake_next(e->options.ids);
    kl_buf_u8(&value, 1);
    kl_buf_le64(&value, x->number);
    kl_buf_le16(&value, q->shard);
    kl_buf_u8(&value, q->job->is_transient);
    kl_buf_le32(&value, q->job->table);
    kl_buf_lstr(&value, kl_slice_str(q->kind != NULL ? q->kind->name : ""));
    kl_buf_lstr(&value, kl_slice_str(q->job->type));
    kl_buf_lstr(&value, kl_slice_str(q->job->subject));
    kl_buf_lstr(&value, q->input);

    struct kl_key key;
    struct kl_pinned pin;
    struct kl__task_record old;
    enum kl_rc rc = kl__task_read(e, kl_slice_str(q->job->id), &pin, &old, err);
    if (value.failed || q->input.len > KL__TASK_BYTES_MAX) {
        rc = kl_fail(err, KL_E_TOO_LARGE, "the input of a task exceeds %zu bytes", KL__TASK_BYTES_MAX);
    } else if (rc == KL_OK &&
               kl_slice_eq(kl_slice_from(pin.value, NUMBER_END), kl_slice_from(kl_buf_view(&value), NUMBER_END))) {
        x->number = old.number;
    } else if (kl_ignore_missing(rc) == KL_OK) {
        rc = KL_OK;
        kl_batch_put(b, KL_CF_META, record_key(kl_slice_str(q->job->id), &key), kl_buf_view(&value));
        for (unsigned shard = KL_SHARD_USER0; shard < e->n_shards; shard++) {
            if (!q->awaits_moves && names_shard(q, shard)) {
                kl__move_abort(e, b, (uint16_t)shard);
            }
        }
    }
    kl_pinned_release(&pin);
    kl_buf_deinit(&value);
    return rc;
}

static bool is_outage(enum kl_rc rc) { return rc == KL_E_CLUSTER_UNAVAILABLE || rc == KL_E_OVERLOADED; }

/* Sends groups/task to a group, which may be this one. *ret reads the response. */
static enum kl_rc call_group(
    struct run *x, uint16_t group, uint16_t wait_ms, struct kl_reader *ret, struct kl_err *err) {
    char bytes[64];
    struct kl_buf body = kl_buf_on(bytes, sizeof(bytes));
    kl_buf_puts(&body, x->request->job->id);
    kl_buf_le64(&body, x->number);
    kl_buf_le64(&body, x->position);
    kl_buf_le16(&body, wait_ms);
    if (group != 0 && kl__group_is_silent(x->engine, group)) {
        kl__sharding_sleep(x->engine, wait_ms);
        return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "group %u is unavailable", group);
    }
    if (group != 0) {
        struct kl__delay_budget *budget = x->request->budget;
        int64_t sent_ms = x->failing_ms[group] != 0 ? x->failing_ms[group] : kl_clock_mono_ms();
        int64_t timeout_ms = budget != NULL ? KL_MIN(kl__delay_left_ms(budget), (int64_t)CALL_MS) : CALL_MS;
        const struct kl__group_request q = {group, "groups/task", kl_buf_view(&body), timeout_ms};
        enum kl_rc rc = kl__sharding_call(x->engine, q, &x->response, ret, err);
        x->failing_ms[group] = is_outage(rc) ? sent_ms : 0;
        if (budget != NULL) {
            kl__group_charge_wait(x->engine, group, budget, x->since_ms, sent_ms);
        }
        return rc;
    }
    struct kl__sharding_call call = {.engine = x->engine, .response = &x->response};
    kl_buf_clear(&x->response);
    kl_reader_init(&call.body, kl_buf_view(&body));
    KL_TRY(kl__serve_task(&call, err));
    kl_reader_init(ret, kl_buf_view(&x->response));
    return KL_OK;
}

/* Records a group's report and passes its result to the caller, or returns the group's error. */
static enum kl_rc read_result(struct run *x, uint16_t group, struct kl_reader *r, struct kl_err *err) {
    const struct kl__task_request *q = x->request;
    KL_TRY(kl_err_decode(r, err));
    const struct kl_slice text = kl_read_lstr(r);
    const struct kl__raft_group record = kl__raft_group(x->engine, group);
    x->reports[group] = (struct report){record.identity, record.n_recoveries, kl_read_le64(r)};
    x->has_receipts |= x->reports[group].receipt != 0;
    KL_TRY(kl__check_read(r, err));
    return q->collect != NULL ? q->collect(q->ctx, group, text, err) : KL_OK;
}

static bool is_awaited(const struct run *x, uint16_t group) {
    uint16_t shard = x->request->shard;
    bool needs_all = shard == KL__TASK_ALL_SHARDS || shard == KL__TASK_NO_SHARD;
    return !x->has_reported[group] && kl__raft_group(x->engine, group).state > KL__GROUP_JOINING &&
           (needs_all || kl__shard_placement(x->engine, shard).owner == group);
}

/* Sets the job's message to the groups that have not reported. Returns false if there are none. */
static bool list_awaited(const struct run *x) {
    char bytes[8 * KL_RAFT_GROUPS_MAX];
    struct kl_buf list = kl_buf_on(bytes, sizeof(bytes));
    size_t n = 0;
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        if (is_awaited(x, group)) {
            kl_buf_printf(&list, "%s%u", n++ > 0 ? ", " : "", group);
        }
    }
    if (n > 0) {
        kl__job_set_message(x->request->job, "Waiting for group%s %.*s", n > 1 ? "s" : "", KL_FMT(kl_buf_view(&list)));
    }
    return n > 0;
}

static enum kl_rc check_stop(const struct run *x, struct kl_err *err) {
    if (x->engine->stopping) {
        return kl_fail(err, KL_E_SHUTTING_DOWN, "the server is shutting down");
    }
    if (x->engine->follows || x->engine->first_id != x->first_id) {
        return kl__fail_not_leader(x->engine, err);
    }
    if (x->request->job->stop) {
        enum kl_rc rc = x->request->job->is_transient ? KL_E_EXEC : KL_E_CANCELLED;
        return kl_fail(err, rc, "job %s was cancelled", x->request->job->id);
    }
    return KL_OK;
}

/* Fails if a group that has not reported is late. */
static enum kl_rc check_timely(const struct run *x, struct kl_err *err) {
    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        KL_TRY(is_awaited(x, group) ? kl__group_check_timely(x->engine, group, err) : KL_OK);
    }
    return KL_OK;
}

/* Waits until none of the task's shards is moving. Its record prevents new moves, and stalled ones time out. */
static enum kl_rc await_moves(const struct run *x, struct kl_err *err) {
    const struct kl__task_request *q = x->request;
    uint64_t version = 0;
    for (unsigned shard = KL_SHARD_USER0; shard < x->engine->n_shards; shard++) {
        while (names_shard(q, shard) && kl__shard_placement(x->engine, (uint16_t)shard).move_id != 0) {
            KL_TRY(check_stop(x, err));
            kl__job_set_message(q->job, "Waiting for the move of shard %u", shard - KL_SHARD_USER0);
            if (q->may_defer) {
                kl__job_defer(q->job, DEFER_MS);
                return KL_E_END;
            }
            kl__move_wait_for_map(x->engine, &version);
        }
    }
    return KL_OK;
}

/* Polls the groups until all have reported. The first round does not wait, so that they all work at the same time. */
static enum kl_rc await_groups(struct run *x, struct kl_err *err) {
    const struct kl__task_request *q = x->request;
    int64_t available_ms = kl_clock_mono_ms();
    for (uint16_t wait_ms = 0; list_awaited(x); wait_ms = WAIT_MS) {
        struct kl_err outage = {0};
        for (unsigned i = 1; i <= KL_RAFT_GROUPS_MAX; i++) {
            uint16_t group = i % KL_RAFT_GROUPS_MAX; /* group 0 is last, because its `collect` may take long */
            struct kl_reader r;
            if (!is_awaited(x, group)) {
                continue;
            }
            KL_TRY(check_stop(x, err));
            KL_TRY(q->budget != NULL ? check_timely(x, err) : KL_OK);
            KL_TRY(wait_ms > 0 ? kl_deadline_check(q->until, err) : KL_OK);
            enum kl_rc rc = call_group(x, group, wait_ms, &r, err);
            if (is_outage(rc)) {
                outage = *err;
            } else if (rc != KL_OK) {
                return rc;
            } else if (r.ptr != r.end) {
                x->has_reported[group] = true;
                KL_TRY(read_result(x, group, &r, err));
            }
        }
        if (outage.rc == KL_OK) {
            available_ms = kl_clock_mono_ms();
        } else if (q->may_defer && !is_awaited(x, 0) && list_awaited(x)) {
            kl__job_defer(q->job, DEFER_MS);
            return KL_E_END;
        } else if (q->job->is_transient && kl_clock_mono_ms() - available_ms > OUTAGE_MS) {
            *err = outage;
            return outage.rc;
        }
    }
    kl__job_set_message(q->job, "All groups have reported");
    kl_err_clear(err);
    return KL_OK;
}

/* Fails if a group may have lost its work since it reported. */
static enum kl_rc check_not_recovered(const struct run *x, struct kl_err *err) {
    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        if (x->has_reported[group] && kl__raft_group(x->engine, group).n_recoveries > x->reports[group].n_recoveries) {
            return kl_fail(err, KL_E_CLUSTER_UNAVAILABLE, "group %u was recovered while the job was running", group);
        }
    }
    return KL_OK;
}

/* Adds the receipts to the batch. No recovery can end between the check and the commit. */
static enum kl_rc publish_receipts(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    const struct run *x = ctx;
    KL_TRY(check_not_recovered(x, err));
    for (uint16_t group = 0; group < KL_RAFT_GROUPS_MAX; group++) {
        const struct report *report = &x->reports[group];
        if (report->receipt != 0 && report->identity == kl__raft_group(e, group).identity) {
            kl__receipt_publish(b, x->request, group, report->receipt);
        }
    }
    return KL_OK;
}

static enum kl_rc complete_task(struct run *x, struct kl_err *err) {
    if (x->request->awaits_moves) {
        KL_TRY(await_moves(x, err));
    }
    KL_TRY(await_groups(x, err));
    return x->has_receipts ? kl__sharding_change(x->engine, publish_receipts, x, err) : check_not_recovered(x, err);
}

/* Implements kl__task_run. */
static enum kl_rc run_task(struct kl_engine *e, const struct kl__task_request *q, struct kl_err *err) {
    if (!kl__has_other_groups(e) && q->kind != NULL && q->kind->run != NULL) {
        struct kl__task t = {.engine = e, .job = q->job, .input = q->input};
        enum kl_rc rc = q->kind->run(&t, err);
        if (rc == KL_OK && q->collect != NULL) {
            rc = q->collect(q->ctx, 0, kl_buf_view(&t.result), err);
        }
        kl_buf_deinit(&t.result);
        return rc;
    }
    struct run x = {.engine = e, .request = q, .first_id = e->first_id};
    KL_TRY(kl__sharding_change(e, put_record, &x, err));
    x.position = e->sharding->feed_position;
    x.since_ms = kl_clock_mono_ms();
    kl_pool_wait_begin();
    enum kl_rc rc = complete_task(&x, err);
    if (rc == KL_OK && q->kind != NULL && q->kind->is_barrier) {
        e->sharding->feed_barrier = e->sharding->feed_position;
    }
    if (!x.has_reported[0]) {
        kl__task_work_stop(e, q->job->id);
    }
    kl_pool_wait_end();
    kl_buf_deinit(&x.response);
    return rc;
}

/* Polls a group for a job that has no task, until it responds and is timely. Once the group has the position, it
 * responds with KL_E_CANCELLED; see kl__serve_task. */
static enum kl_rc probe_group(struct run *x, uint16_t group, struct kl_err *err) {
    x->since_ms = kl_clock_mono_ms();
    *x->request->budget = (struct kl__delay_budget){0}; /* the caller holds no lock, so each group gets the full time */
    for (;; kl__sharding_sleep(x->engine, WAIT_MS)) {
        KL_TRY(check_stop(x, err));
        KL_TRY(kl_deadline_check(x->request->until, err));
        enum kl_rc rc = call_group(x, group, 0, &(struct kl_reader){0}, err);
        bool has_responded = rc == KL_E_CANCELLED;
        if (has_responded && kl__group_is_timely(x->engine, group)) {
            kl_err_clear(err);
            return KL_OK;
        }
        if (!has_responded && !is_outage(rc)) {
            return rc;
        }
        if (kl_clock_mono_ms() - x->since_ms >= KL__GROUP_LATE_MS) {
            kl_err_clear(err);
            KL_TRY(kl__group_check_timely(x->engine, group, err)); /* that cause ends as soon as the group is back */
            kl__group_set_stalled(x->engine, group);
            return kl__group_check_timely(x->engine, group, err);
        }
    }
}

/* Implements kl__task_await_groups. */
static enum kl_rc probe_groups(struct kl_engine *e, const struct kl_deadline *until, struct kl_err *err) {
    struct kl__job none = {0};
    memset(none.id, '-', KL__JOB_ID_LEN);
    const struct kl__task_request q = {.job = &none, .budget = &(struct kl__delay_budget){0}, .until = until};
    struct run x = {.engine = e, .request = &q, .position = e->sharding->feed_position, .first_id = e->first_id};
    enum kl_rc rc = KL_OK;
    kl_pool_wait_begin();
    for (uint16_t group = 1; rc == KL_OK && group < KL_RAFT_GROUPS_MAX; group++) {
        rc = is_awaited(&x, group) ? probe_group(&x, group, err) : KL_OK;
    }
    kl_pool_wait_end();
    kl_buf_deinit(&x.response);
    return rc;
}

/* ---- jobs that run in every group ---- */

/* Appends the message of a group, which is empty if it had nothing to do. */
static enum kl_rc add_message(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct kl_buf *text = ctx;
    if (result.len > 0) {
        kl_buf_printf(text, "%s%.*s in group %u", text->len > 0 ? "; " : "", KL_FMT(result), group);
    }
    return KL_OK;
}

static enum kl_rc stop_at_first(void *ctx, struct kl_slice input, struct kl_err *err) { return KL_E_END; }

/* Implements kl__task_run_job. */
static enum kl_rc run_job(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    /* After a restore has failed or restarted in group 0, other groups may still be using the tables that it loaded. */
    bool is_cleanup = strcmp(job->type, "cleanup") == 0;
    if (is_cleanup && each_input(e, "restore", stop_at_first, NULL, err) != KL_OK) {
        kl__job_defer(job, DEFER_MS);
        return KL_E_END;
    }

    struct kl_buf text = {0};
    const struct kl__task_request q = {
        .job = job, .awaits_moves = is_cleanup, .may_defer = true, .collect = add_message, .ctx = &text};
    enum kl_rc rc = run_task(e, &q, err);
    if (rc == KL_OK && text.len > 0) {
        kl__job_set_message(job, "%.*s", KL_FMT(kl_buf_view(&text)));
    } else if (rc == KL_OK) {
        rc = KL_E_UNCHANGED;
    }
    kl_buf_deinit(&text);
    return rc;
}

/* ---- removing records ---- */

/* Adds the deletion of a kind's records whose job has ended. */
static enum kl_rc delete_kind(struct kl_engine *e, enum kl_meta_kind kind, struct kl_batch *b, struct kl_err *err) {
    struct kl_iter *it = kl_record_iter(e->options.store, kind, NULL);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        const struct kl_slice job = kl_slice_from(kl_iter_key(it), 1);
        struct kl_pinned pin;
        struct kl__task_record t = {.is_transient = true};
        enum kl_rc rc = kl__task_read(e, job, &pin, &t, err);
        if (kl__owns_global_data(e) ? kl__job_has_ended(e->jobs, job, t.is_transient && kind == KL_META_TASK)
                                    : rc == KL_E_NOT_FOUND) {
            kl_batch_del(b, KL_CF_META, kl_iter_key(it));
        }
        kl_pinned_release(&pin);
    }
    return kl_iter_end(it, KL_OK, err);
}

static enum kl_rc delete_ended(struct kl_engine *e, struct kl_batch *b, void *ctx, struct kl_err *err) {
    KL_TRY(delete_kind(e, KL_META_TASK_STATE, b, err));
    return kl__owns_global_data(e) ? delete_kind(e, KL_META_TASK, b, err) : KL_OK;
}

/* Implements kl__task_end. */
static void end_task(struct kl_engine *e, struct kl__job *job, struct kl__delay_budget *budget) {
    struct kl__job ended = {0};
    struct run x = {.engine = e, .request = &(struct kl__task_request){.job = &ended, .budget = budget}};
    struct kl_err ignored = {0}; /* the next sweep removes the record */
    memcpy(ended.id, job->id, sizeof(ended.id));
    kl__job_end_transient(job);
    if (kl__sharding_change(e, delete_ended, NULL, &ignored) != KL_OK) {
        return;
    }
    x.position = e->sharding->feed_position;
    x.since_ms = kl_clock_mono_ms();
    for (uint16_t group = 1; group < KL_RAFT_GROUPS_MAX; group++) {
        if (is_awaited(&x, group) && kl__group_is_timely(e, group)) { /* the caller may still hold table locks */
            (void)call_group(&x, group, 0, &(struct kl_reader){0}, &ignored);
        }
    }
    kl_buf_deinit(&x.response);
}

const struct kl__task_ops kl__group_tasks = {run_task, run_job, end_task, probe_groups, each_input};

void *kl__tasks_main(void *engine) {
    struct kl_engine *e = engine;
    struct kl_err last = {0};
    kl_thread_name("tasks");
    for (; !e->stopping; kl__sharding_sleep(e, SWEEP_MS)) {
        kl__task_work_sweep(e);
        kl__pages_sweep(e);
        if (e->follows || e->sharding->suspension != KL__NOT_SUSPENDED) { /* keeps the repair records of recovery.c */
            continue;
        }
        struct kl_err err = {0};
        struct kl_batch *ended = kl_batch_new(e->options.store);
        err.rc = delete_ended(e, ended, NULL, &err);
        if (err.rc == KL_OK && kl_batch_count(ended) > 0) {
            err.rc = kl__sharding_change(e, delete_ended, NULL, &err);
        }
        kl_batch_free(ended);
        kl__sharding_log_failure(e, "remove finished tasks", &err, &last);
    }
    return NULL;
}

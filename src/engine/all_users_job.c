/* Each batch is an ordinary request with the original statement, so permissions are checked again for it. Its commit
 * hook (request/each_user.h) limits it to the next users and stores the position. The client's request waits on its
 * event loop, and the job does not depend on it.
 *
 * With several Raft groups, each group runs the batches of its own users as a task. It keeps its position in a progress
 * record with the negated number. The task's input is: table u32 le | starting position | the statement's record.
 *
 * The statement's record (jobs/all_users_record.h), in which strings have a length prefix:
 *
 *   format u8 1 | now() i64 le | account | namespace | reason | SQL | number of parameters u16 le | parameters |
 *   database, which is empty without a PostgreSQL connection | settings
 *
 *   parameter: type u8 | is null u8 | scale u8 | flags u8 | unless null: a string, or the 16 bytes of other values */
#include "engine/all_users_job.h"

#include "ddl/ddl.h"
#include "engine/request_runner.h"
#include "request/marks.h"
#include "request/migration/backfill.h"
#include "request/migration/migration.h"
#include "sql/settings/settings.h"
#include "storage/jobs/backfill_record.h"

#include <stdio.h>
#include <stdlib.h>

#define FORMAT 1
#define BATCH_USERS 256
#define FAILURES_MAX 8 /* consecutive attempts of a batch */
#define DEFER_MS 1000
#define POLL_MAX_MS 100

/* ---- the statement's record ---- */

struct statement {
    int64_t now_us;
    struct kl_session session;
    struct kl_connection connection; /* owns its settings */
    struct kl_slice settings;        /* encoded */
    struct kl_exec_part part;
    struct kl_val *params; /* owned */
};

/* Appends the record of the request's current statement. */
static void encode_statement(const struct kl__run *r, struct kl_buf *out) {
    const struct kl__stmt *s = &r->stmts[r->current];
    size_t n_params = KL_MIN(s->part->n_params, kl_sql_count_params(s->text.text));
    kl_buf_u8(out, FORMAT);
    kl_buf_le64(out, (uint64_t)r->ctx.now_us);
    kl_buf_lstr(out, s->session.user);
    kl_buf_lstr(out, s->session.ns);
    kl_buf_lstr(out, s->session.reason);
    /* The mark gives the job's requests the options of this one. */
    kl_autofree char *sql =
        kl_xprintf("%.*s%s", KL_FMT(s->text.text), kl__migration_is_marked(r) ? "\n" KL__MIGRATION_MARKER : "");
    kl_buf_lstr(out, kl_slice_str(sql));
    kl_buf_le16(out, (uint16_t)n_params);
    out->failed |= n_params > UINT16_MAX;
    for (size_t i = 0; i < n_params; i++) {
        const struct kl_val *v = &s->part->params[i];
        kl_buf_append(out, (uint8_t[]){v->type, v->null, v->scale, v->flags}, 4);
        if (!v->null && kl_type_repr(v->type) >= KL_REPR_TEXT) {
            kl_buf_lstr(out, kl_val_slice(v));
        } else if (!v->null) {
            kl_buf_le64(out, v->dec.lo);
            kl_buf_le64(out, (uint64_t)v->dec.hi);
        }
    }
    kl_buf_lstr(out, s->session.connection != NULL ? s->session.connection->database : KL_S(""));
    kl_settings_encode(s->session.settings, out);
}

/* Decodes a record into the zeroed *s, which borrows from it and must be freed even after an error. */
static enum kl_rc decode_statement(struct kl_slice record, struct statement *s, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    bool is_valid = kl_read_u8(&r) == FORMAT;
    s->now_us = (int64_t)kl_read_le64(&r);
    s->session.user = kl_read_lstr(&r);
    s->session.ns = kl_read_lstr(&r);
    s->session.reason = kl_read_lstr(&r);
    s->part.sql = kl_read_lstr(&r);
    s->part.n_params = kl_read_le16(&r);
    s->part.params = s->params = kl_xcalloc(s->part.n_params + 1, sizeof(*s->params));
    for (struct kl_val *v = s->params; v < s->params + s->part.n_params; v++) {
        v->type = kl_read_u8(&r);
        v->null = kl_read_u8(&r) != 0;
        v->scale = kl_read_u8(&r);
        v->flags = kl_read_u8(&r);
        if (!v->null && kl_type_repr(v->type) >= KL_REPR_TEXT) {
            struct kl_slice bytes = kl_read_lstr(&r);
            v->s = bytes.ptr;
            v->len = (uint32_t)bytes.len;
        } else if (!v->null) {
            v->dec.lo = kl_read_le64(&r);
            v->dec.hi = (int64_t)kl_read_le64(&r);
        }
    }
    s->connection.database = kl_read_lstr(&r);
    s->settings = kl_read_bytes(&r, (size_t)(r.end - r.ptr));
    if (s->connection.database.len > 0) {
        s->session.connection = &s->connection;
        s->session.settings = s->connection.settings = kl_settings_new();
        is_valid &= kl_settings_decode(s->connection.settings, s->settings);
    }
    if (!is_valid || r.failed) {
        return kl_fail(err, KL_E_CORRUPT, "the statement of a write over all users is corrupt");
    }
    return KL_OK;
}

static void free_statement(struct statement *s) {
    kl_settings_free(s->connection.settings);
    free(s->params);
}

/* ---- on the job's thread ---- */

/* Commits one batch with the current role of the statement's account. */
static enum kl_rc run_batch(
    struct kl__request_runner *runner, const struct statement *s, struct kl__user_batch *batch, struct kl_err *err) {
    struct kl_exec request = {.session = s->session,
        .parts = &s->part,
        .n_parts = 1,
        .commit_hook = &batch->hook,
        .settings = s->settings,
        .block.started_us = s->now_us};
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = kl__session_of_account(runner->engine_loop->engine, &request.session, &arena, err);
    if (rc == KL_OK) {
        rc = kl__request_runner_commit(runner, &request, err);
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Returns true if the error is caused by the state of the server, so that the job must continue later. */
static bool is_interruption(enum kl_rc rc) {
    return rc == KL_E_SHUTTING_DOWN || rc == KL_E_NOT_LEADER || rc == KL_E_COMMIT_UNKNOWN ||
           rc == KL_E_CLUSTER_UNAVAILABLE || rc == KL_E_OVERLOADED || rc == KL_E_DISK_FULL || rc == KL_E_WRONG_GROUP;
}

/* Runs batches from the stored position to the last user. An error of the statement itself is returned only in
 * batch->from.error. */
static enum kl_rc run_batches(struct kl__request_runner *runner, struct kl__job *job, struct kl__user_batch *batch,
    const struct statement *s, struct kl_err *err) {
    struct kl_engine *e = runner->engine_loop->engine;
    for (unsigned failures = 0;;) {
        KL_TRY(kl__all_users_load_progress(e, batch->job_number, &batch->from, err));
        kl_err_clear(&batch->from.error);
        kl__job_set_message(job, "Wrote %llu row(s), up to user \"%s\"", (unsigned long long)batch->from.affected,
            batch->from.last_user);
        if (batch->from.is_complete) {
            return KL_OK;
        }
        enum kl_rc rc = run_batch(runner, s, batch, err);
        if (rc == KL_OK) {
            failures = 0;
            batch->max_users = KL_MIN(2 * batch->max_users, (size_t)BATCH_USERS);
            continue;
        }
        if (rc == KL_E_CANCELLED || is_interruption(rc)) {
            return rc;
        }

        /* KL_E_NOT_FOUND can mean that a user was erased during the batch. */
        bool exceeds_limit = rc == KL_E_TOO_LARGE || rc == KL_E_TIMEOUT;
        bool may_succeed = rc == KL_E_CONFLICT || rc == KL_E_NOT_FOUND || (exceeds_limit && batch->max_users > 1);
        if (!may_succeed || ++failures == FAILURES_MAX) {
            batch->from.error = *err;
            batch->from.error.rc = rc;
            return KL_OK;
        }
        batch->max_users = 1;
    }
}

/* Decodes the statement's record, and calls run_batches. */
static enum kl_rc run_statement(struct kl_engine *e, struct kl__job *job, struct kl_slice record,
    struct kl__user_batch *batch, struct kl_err *err) {
    struct statement s = {.session.request_id = kl_slice_str(kl__job_id(job))};
    struct kl__request_runner runner;
    enum kl_rc rc = KL_E_OVERLOADED;
    if (kl__request_runner_init(&runner, e, kl__job_stop(job))) {
        rc = decode_statement(record, &s, err);
    }
    if (rc == KL_OK) {
        rc = run_batches(&runner, job, batch, &s, err);
    }
    kl__request_runner_deinit(&runner);
    free_statement(&s);
    return rc;
}

/* Runs the job with a single group. An error is stored for the waiting client. The job's own message omits its text,
 * which may quote a user's values. */
static enum kl_rc run_locally(
    struct kl_engine *e, struct kl__job *job, int64_t number, struct kl_slice record, struct kl_err *err) {
    struct kl__user_batch batch = kl__user_batch(number, BATCH_USERS);
    KL_TRY(run_statement(e, job, record, &batch, err));
    if (batch.from.is_complete) {
        return KL_OK;
    }
    KL_TRY(kl__all_users_save(e, number, &batch.from, KL_SLICE_NONE, err));
    return kl_fail(err, batch.from.error.rc, "error %s at user \"%s\"; the users with _user > '%s' are unchanged",
        kl_rc_name(batch.from.error.rc), batch.to.last_user, batch.from.last_user);
}

/* Reads the job's subject, which is the number of its records. */
static enum kl_rc read_number(const struct kl__job *job, int64_t *ret, struct kl_err *err) {
    bool is_valid = kl_parse_i64(kl_slice_str(kl__job_subject(job)), ret) && *ret > 0;
    return is_valid ? KL_OK : kl_fail(err, KL_E_CORRUPT, "the job's record is corrupt");
}

/* Runs the statement for this group's users. The result is the group's final progress. */
static enum kl_rc run_task(struct kl__task *t, struct kl_err *err) {
    int64_t number;
    struct kl_reader r;
    KL_TRY(read_number(t->job, &number, err));
    kl_reader_init(&r, t->input);
    struct kl__all_users_progress start = {.n_tables = 1, .tables = {kl_read_le32(&r)}};
    const struct kl_slice position = kl_read_lstr(&r);
    snprintf(start.last_user, sizeof(start.last_user), "%.*s", KL_FMT(position));

    struct kl__user_batch batch = kl__user_batch(-number, BATCH_USERS);
    batch.skips_other_groups = true;
    KL_TRY(kl__all_users_save(t->engine, batch.job_number, &start, KL_SLICE_NONE, err));
    KL_TRY(run_statement(t->engine, t->job, kl_read_lstr(&r), &batch, err));
    kl__hide_placed_values(t->engine, &batch.from.error);
    kl__all_users_encode_progress(&batch.from, &t->result);
    return KL_OK;
}

const struct kl__task_kind kl__all_users_task = {.name = KL__ALL_USERS_TASK, .run = run_task};

struct totals {
    struct kl__all_users_progress progress;
    struct kl_buf positions; /* describes where groups have failed */
};

/* Adds a group's result to the totals. */
static enum kl_rc add_group(void *ctx, uint16_t group, struct kl_slice result, struct kl_err *err) {
    struct totals *all = ctx;
    struct kl__all_users_progress part;
    KL_TRY(kl__all_users_decode_progress(result, &part, err));
    all->progress.affected += part.affected;
    all->progress.unchanged += part.unchanged;
    all->progress.skipped += part.skipped;
    if (!part.is_complete) {
        all->progress.error = part.error;
        kl_buf_printf(
            &all->positions, "%s_user > '%s' in group %u", all->positions.len > 0 ? ", " : "", part.last_user, group);
    }
    return KL_OK;
}

/* Runs the job as a task, and stores the totals. An error in one group does not stop the others. */
static enum kl_rc run_in_groups(
    struct kl_engine *e, struct kl__job *job, int64_t number, struct kl_slice record, struct kl_err *err) {
    struct totals all = {0};
    KL_TRY(kl__all_users_load_progress(e, number, &all.progress, err));
    if (all.progress.is_complete) {
        return KL_OK;
    }
    kl_err_clear(&all.progress.error);

    struct kl_buf input = {0};
    kl_buf_le32(&input, all.progress.tables[0]);
    kl_buf_lstr(&input, kl_slice_str(all.progress.last_user));
    kl_buf_lstr(&input, record);
    const struct kl__task_request request = {.kind = &kl__all_users_task,
        .job = job,
        .input = kl_buf_view(&input),
        .may_defer = true,
        .collect = add_group,
        .ctx = &all};
    enum kl_rc rc = kl__task_run(e, &request, err);
    if (rc == KL_OK && e->sharding->n_lost > 0) { /* there were none when the job was submitted */
        if (all.progress.error.rc == KL_OK) {
            kl_fail(&all.progress.error, KL_E_EXEC, "shards were lost, so only the users of other shards were changed");
        }
        kl_buf_printf(&all.positions, "%sthe users of lost shards", all.positions.len > 0 ? ", " : "");
    }
    if (rc == KL_OK) {
        all.progress.is_complete = all.progress.error.rc == KL_OK;
        kl__job_set_message(job, "Wrote %llu row(s)", (unsigned long long)all.progress.affected);
        rc = kl__all_users_save(e, number, &all.progress, KL_SLICE_NONE, err);
    }
    if (rc == KL_OK && !all.progress.is_complete) {
        rc = kl_fail(err, all.progress.error.rc, "error %s; these users are unchanged: %.*s",
            kl_rc_name(all.progress.error.rc), KL_FMT(kl_buf_view(&all.positions)));
    }
    kl_buf_deinit(&input);
    kl_buf_deinit(&all.positions);
    return rc;
}

/* Implements kl__job_kind.run. */
static enum kl_rc run_job(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    int64_t number;
    struct kl_pinned record;
    struct kl__all_users_progress part;
    KL_TRY(read_number(job, &number, err));
    KL_TRY(kl__all_users_load_statement(e, number, &record, err));
    /* A task that has begun must continue as one, even if the other groups have been removed. */
    bool is_task = kl__may_lack_shards(e) || kl__all_users_load_progress(e, -number, &part, err) != KL_E_NOT_FOUND;
    enum kl_rc rc = (is_task ? run_in_groups : run_locally)(e, job, number, record.value, err);
    kl_pinned_release(&record);
    if (rc == KL_OK) {
        rc = kl__backfills_complete_job(e, number, err);
    }

    if (is_interruption(rc)) {
        kl__job_add_message(job, "paused by error %s", kl_rc_name(rc));
        kl__job_defer(job, DEFER_MS);
        return KL_OK;
    }
    return rc;
}

const struct kl__job_kind kl__all_users_kind = {
    .name = "all_users", .prefix = "AU", .max_concurrent = 1, .run = run_job};

/* ---- finding a job by its reason ---- */

struct numbers {
    int64_t *all;
    size_t n, cap;
};

static enum kl_rc list_unfinished(void *ctx, const struct kl__job_view *job) {
    struct numbers *list = ctx;
    const char *dash = strrchr(job->key, '-'); /* see kl__all_users_job_key */
    if (job->finished_us == 0 && dash != NULL && strcmp(job->type, kl__all_users_kind.name) == 0) {
        KL_GROW(list->all, list->cap, list->n + 1);
        list->n += kl_parse_i64(kl_slice_str(dash + 1), &list->all[list->n]);
    }
    return KL_OK;
}

bool kl__all_users_job_has_reason(struct kl_engine *e, struct kl_slice reason) {
    struct numbers list = {0};
    (void)kl__jobs_each(e->jobs, list_unfinished, &list);

    bool found = false;
    for (size_t i = 0; !found && i < list.n; i++) {
        struct kl_err ignored = {0};
        struct kl_pinned record;
        struct statement s = {0};
        if (kl__all_users_load_statement(e, list.all[i], &record, &ignored) == KL_OK) {
            found = decode_statement(record.value, &s, &ignored) == KL_OK && kl_slice_eq(s.session.reason, reason);
            free_statement(&s);
            kl_pinned_release(&record);
        }
    }
    free(list.all);
    return found;
}

/* ---- the client's request ---- */

struct waiter {
    struct kl__run *run;
    struct kl_delayed timer;
    struct kl_task finish;
    int64_t number, delay_ms;
    char id[KL__JOB_ID_BYTES];
};

/* Reports the result of the job that has ended, and deletes its records. Runs in the query pool. An error is never
 * retryable, because repeating the statement would apply it twice to some users. */
static void finish_statement(struct kl_task *task) {
    const struct waiter *w = KL_CONTAINER_OF(task, struct waiter, finish);
    struct kl__run *r = w->run;
    struct kl__all_users_progress progress;
    if (kl__all_users_load_progress(r->engine, w->number, &progress, r->err) != KL_OK) {
        r->rc = kl_fail(r->err, KL_E_EXEC, "could not read the result of job %s", w->id);
    } else if (progress.is_complete) {
        r->rc = KL_OK;
        kl__each_user_send_count(r, &progress);
    } else {
        *r->err = progress.error;
        r->rc = progress.error.rc;
        if (r->rc == KL_OK) {
            r->rc = kl_fail(r->err, KL_E_EXEC, "job %s was stopped", w->id);
        } else if (kl_rc_retryable(r->rc) || r->rc == KL_E_TOO_LARGE || r->rc == KL_E_TIMEOUT) {
            r->rc = kl_fail(r->err, KL_E_EXEC, "%s", progress.error.msg);
        }
        if (kl__may_lack_shards(r->engine)) {
            kl_err_hint(r->err, "Some users may have been changed. See job %s in system.jobs.", w->id);
        } else {
            kl_err_hint(r->err, "%llu row(s) were committed. The users with _user > '%s' are unchanged.",
                (unsigned long long)progress.affected, progress.last_user);
        }
    }
    struct kl_err ignored; /* the sweep deletes the records otherwise */
    (void)kl__all_users_save(r->engine, w->number, NULL, KL_SLICE_NONE, &ignored);
    kl__run_resume(r);
}

/* Checks on the event loop whether the job has ended, or the request must stop waiting for it. */
static void poll_job(struct kl_task *task) {
    struct waiter *w = KL_CONTAINER_OF(task, struct waiter, timer.task);
    struct kl__run *r = w->run;
    if (r->engine->stopping || r->engine->follows || kl_deadline_status(&r->ctx.until) != KL_OK) {
        r->rc = kl_fail(r->err, KL_E_EXEC, "the statement was interrupted, but its job %s continues", w->id);
        kl_err_hint(r->err, "Do not repeat the statement. system.jobs shows the job's status, and KILL JOB stops it.");
        r->resume(r);
    } else if (kl__all_users_job_is_active(r->engine, w->number) ||
               kl_engine_pool_post(r->engine, &w->finish) != KL_OK) {
        w->delay_ms = KL_MIN(w->delay_ms + 1, (int64_t)POLL_MAX_MS);
        kl_loop_post_later(r->engine_loop->loop, &w->timer, w->delay_ms);
    }
}

/* Lists the tables that must not be altered until the job has ended. */
static enum kl_rc list_tables(const struct kl_plan *p, struct kl__all_users_progress *progress, struct kl_err *err) {
    const struct kl_table *t;
    progress->tables[progress->n_tables++] = p->table->id;
    for (size_t i = 0; p->write->query != NULL && (t = kl_plan_next_table(p->write->query, &i)) != NULL;) {
        if (progress->n_tables == KL__ALL_USERS_TABLES_MAX) {
            return kl_fail(
                err, KL_E_UNSUPPORTED, "a write over all users can use at most %d tables", KL__ALL_USERS_TABLES_MAX);
        }
        progress->tables[progress->n_tables++] = t->id;
    }
    return KL_OK;
}

/* Stores the records of the current statement, and queues its job. */
static enum kl_rc submit_job(struct waiter *w, struct kl_err *err) {
    const struct kl__run *r = w->run;
    const struct kl_plan *plan = r->stmts[r->current].bound.plan;
    struct kl__all_users_progress progress = {0};
    KL_TRY(kl_deadline_check(&r->ctx.until, err));
    if (kl__is_sharded(r->engine)) { /* group 0 runs the job */
        KL_TRY(kl__fence_shard(r->engine, KL_SHARD_META, NULL, NULL, err));
        if (r->engine->sharding->n_lost > 0) {
            return kl_fail(err, KL_E_EXEC, "cannot write for all users until the lost shards are restored or reset");
        }
    }
    KL_TRY(list_tables(plan, &progress, err));
    KL_TRY(kl__backfill_check_write(w->run, &r->stmts[r->current], err));
    KL_TRY(kl__backfill_begin_job(r, w->number, err));

    struct kl_buf record = {0};
    encode_statement(r, &record);
    enum kl_rc rc = record.failed ? kl_fail_memory(err)
                                  : kl__all_users_save(r->engine, w->number, &progress, kl_buf_view(&record), err);
    kl_buf_deinit(&record);
    KL_TRY(rc);

    char key[KL__ALL_USERS_KEY_BYTES], subject[24], parameters[256];
    snprintf(subject, sizeof(subject), "%lld", (long long)w->number);
    snprintf(parameters, sizeof(parameters), "{\"table_id\":\"%s\"}", plan->table->qualified.ptr);
    const struct kl__job_request request = {.kind = kl__all_users_kind.name,
        .subject = kl_slice_str(subject),
        .parameters = kl_slice_str(parameters),
        .key = kl__all_users_job_key(w->number, key)};
    return kl__job_submit(r->engine, &request, w->id, err);
}

void kl__all_users_job_start(struct kl__run *r) {
    struct waiter *w = KL_ARENA_NEW(r->request->arena, struct waiter);
    if (w == NULL) {
        r->rc = kl_fail_memory(r->err);
        kl__run_resume(r);
        return;
    }
    *w = (struct waiter){.run = r,
        .timer.task.run = poll_job,
        .finish.run = finish_statement,
        .number = kl_snowflake_next(r->engine->options.ids)};
    r->rc = submit_job(w, r->err);
    if (r->rc != KL_OK) {
        kl__run_resume(r);
        return;
    }
    if (!r->timeout_is_explicit) {
        r->ctx.until.deadline_ns = 0;
    }
    kl_loop_post(r->engine_loop->loop, &w->timer.task);
}

void kl__suggest_batches(const struct kl__stmt *s, struct kl_err *err) {
    const struct kl_plan *p = s->bound.plan;
    if (kl__write_reach(s) == KL__REACH_ALL) {
        kl_err_hint(err,
            "To commit in batches, run the statement outside a transaction, without RETURNING or an Idempotency-Key.");
        kl_err_set_mark(err, KL_MARK_KEY_REJECTED);
    } else if (kl__ddl_alters_each_row(p) && p->text.len > 0 && kl_table_has_owners(p->table)) {
        kl_err_hint(err, "Add a column without a default, and fill it with EXECUTE AS ALL USERS (UPDATE ...), which "
                         "commits in batches outside a transaction.");
    }
}

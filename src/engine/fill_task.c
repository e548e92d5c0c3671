/* Inserts the rows of CREATE TABLE AS in the Raft group of its user. ddl/ddl_ctas.c starts the task.
 *
 *     input    is a STREAM table u8 | session | INSERT | without a connection: settings
 *     result   number of rows u64, which is committed with the rows so that a new leader does not insert them again
 *
 * STREAM rows are not part of a commit, so an empty result is committed before them, and a new leader fails. */
#include "ddl/ddl_groups.h"
#include "engine/request_runner.h"
#include "sql/settings/session_codec.h"
#include "storage/rpc/peer_requests.h"

struct fill {
    struct kl_exec_commit_hook hook;
    struct kl__awaited start;
    struct kl_sink sink;
    struct kl__task *task;
    uint16_t shard;
    struct kl_key key;
};

static enum kl_rc put_result(struct kl_exec_commit_hook *hook, struct kl__writer *w, uint64_t n, struct kl_err *err) {
    struct fill *f = KL_CONTAINER_OF(hook, struct fill, hook);
    kl_buf_clear(&f->task->result);
    kl_buf_le64(&f->task->result, n);
    kl_batch_put(
        kl__shard(w->engine, f->shard)->batch, KL_CF_META, kl_key_view(&f->key), kl_buf_view(&f->task->result));
    return KL_OK;
}

static enum kl_rc put_start(struct kl__cmd *c, struct kl__writer *w, struct kl__shard *s) {
    kl_batch_put(s->batch, KL_CF_META, kl_key_view(&KL_CONTAINER_OF(c, struct fill, start.cmd)->key), KL_S(""));
    return KL_OK;
}

static void count_stream_rows(struct kl_sink *s, uint64_t n, struct kl_slice text) {
    kl_buf_le64(&KL_CONTAINER_OF(s, struct fill, sink)->task->result, n);
}

/* Runs the INSERT, unless it has been committed. */
static enum kl_rc run_fill(struct kl__task *t, struct kl_err *err) {
    struct fill f = {.hook.apply = put_result, .sink.message = count_stream_rows, .task = t};
    struct kl_pinned stored;
    enum kl_rc rc =
        kl_kv_get(t->engine->options.store, NULL, KL_CF_META, kl__task_state_key(t->job, &f.key), &stored, err);
    if (rc == KL_OK) {
        kl_buf_slice(&t->result, stored.value);
        kl_pinned_release(&stored);
        return t->result.len > 0 ? KL_OK
                                 : kl_fail(err, KL_E_EXEC, "the leader changed while the table was being filled");
    }
    if (rc != KL_E_NOT_FOUND) {
        return rc;
    }

    struct kl_reader r;
    kl_auto_session caller = {0};
    kl_reader_init(&r, t->input);
    bool is_stream = kl_read_u8(&r) != 0;
    kl_session_decode(&r, &caller);
    const struct kl_exec_part part = {.sql = kl_read_lstr(&r)};
    struct kl_exec x = {.session = caller.session, .parts = &part, .n_parts = 1, .commit_hook = &f.hook};
    x.settings = kl_read_bytes(&r, (size_t)(r.end - r.ptr));
    f.shard = kl_shard_of_user(x.session.user, t->engine->user_shards);

    struct kl__request_runner runner;
    rc = kl__request_runner_init(&runner, t->engine, kl__job_stop(t->job))
             ? kl__check_read(&r, err)
             : kl_fail(err, KL_E_OVERLOADED, "could not start a thread; try again");
    if (rc == KL_OK && is_stream) {
        x.commit_hook = NULL;
        x.sink = &f.sink;
        kl__awaited_init(&f.start, t->engine, f.shard, put_start);
        rc = kl__awaited_end(&f.start, kl__cmd_post(&f.start.cmd), err);
    }
    if (rc == KL_OK) {
        rc = kl__request_runner_commit(&runner, &x, err);
    }
    kl__request_runner_deinit(&runner);
    return rc;
}

const struct kl__task_kind kl__fill_task = {.name = KL__FILL_TASK, .run = run_fill, .is_barrier = true};

/* The connector thread, which runs all connectors of the leader. It starts with the first connector.
 *
 * Each running connector has a runner, which has at most one commit in progress and collects the next one meanwhile.
 * A runner commits its status once before it contacts the peer. A node that cannot record progress, because its disk is
 * full or it has lost its quorum, therefore does not send the same messages repeatedly. That commit also follows the
 * publication of the catalog change that created the connector.
 *
 * The runner of an incoming connector only starts and stops that connector's thread (incoming.c). */
#include "http/curl/client.h"
#include "http/curl/post.h"
#include "modules/connectors/incoming.h"
#include "modules/connectors/internal.h"
#include "os/os.h"

#include <stdio.h>
#include <stdlib.h>
#include <sys/eventfd.h>
#include <unistd.h>

#define TARGET "connector"
/* Acknowledgments are collected for this long, because their syncs would otherwise delay the clients' commits. */
#define COMMIT_INTERVAL_NS (KL_CONNECTOR__SECOND_NS / 50)
#define STOP_RETRY_NS (2 * KL_CONNECTOR__SECOND_NS)
#define ARENA_BYTES ((size_t)64 << 20)

struct runner {
    struct kl_connector__run run;
    const struct kl_connector__kind *kind;
    struct kl_connector__incoming *incoming;
    bool is_opened;
    bool is_current;    /* the latest reload found the same definition */
    int64_t restart_ns; /* after a failed commit, the time at which to start over; otherwise 0 */
    int64_t next_commit_ns;
    int64_t next_stop_ns; /* when to repeat the request that group 0 stop the connector */
    bool is_committing;
    struct kl_connector_commit commit;
    _Atomic bool is_commit_done; /* set under kl_connectors.lock */
    enum kl_rc commit_rc;        /* valid if is_commit_done is set */
};

void kl_connector__wake(struct kl_connectors *all) {
    if (!atomic_exchange(&all->is_woken, true)) {
        eventfd_write(all->wake_fd, 1);
    }
}

void kl_connector__set_error(struct kl_connector__run *run, const char *error) {
    if (run->pending.state == KL_CONNECTOR_RUNNING) {
        run->is_dirty |= strcmp(run->pending.status.error, error) != 0;
        kl_connector__copy_error(&run->pending.status, error);
    }
}

void kl_connector__retire(struct kl_connectors *all, struct kl_task *task) {
    if (kl_pool_post(all->cleanup, task) != KL_OK) {
        task->run(task);
    }
}

void kl_connector__halt(struct kl_connector__run *run, enum kl_connector_state state, const char *error) {
    if (run->pending.state == KL_CONNECTOR_RUNNING) {
        kl_connector__set_error(run, error);
        run->pending.state = state;
        run->is_dirty = true;
    }
}

/* ---- commits ---- */

static void commit_deinit(struct kl_connector_commit *commit) {
    for (size_t i = 0; i < commit->n_ops; i++) {
        kl_topic_unref(commit->ops[i].topic);
    }
    free(commit->ops);
    kl_arena_deinit(&commit->texts);
}

static int compare_partitions(const void *a, const void *b) {
    const struct kl_topic_op *x = a, *y = b;
    return (x->partition > y->partition) - (x->partition < y->partition);
}

/* Starts committing the pending progress, if there is any and no commit is in progress. */
static void begin_commit(struct runner *r) {
    struct kl_connector__run *run = &r->run;
    if (r->is_committing || r->restart_ns != 0 || (!run->is_dirty && run->pending.n_ops == 0)) {
        return;
    }
    r->commit = run->pending;
    r->commit.keeps_definition = run->host->request_stop != NULL;
    run->pending = (struct kl_connector_commit){
        .connector = &run->connector, .status = r->commit.status, .state = r->commit.state};
    kl_arena_init(&run->pending.texts, ARENA_BYTES);
    run->is_dirty = false;

    /* Consecutive acknowledgments of one partition write its record only once. */
    if (r->commit.n_ops > 1) {
        qsort(r->commit.ops, r->commit.n_ops, sizeof(*r->commit.ops), compare_partitions);
    }
    r->next_commit_ns = kl_clock_mono_ns() + COMMIT_INTERVAL_NS;
    r->is_committing = true;
    r->is_commit_done = false;
    run->host->commit(run->host->ctx, &r->commit);
}

void kl_connector_commit_done(struct kl_connector_commit *commit, enum kl_rc rc) {
    struct runner *r = KL_CONTAINER_OF(commit, struct runner, commit);
    struct kl_connectors *all = r->run.all;
    pthread_mutex_lock(&all->lock);
    r->commit_rc = rc;
    r->is_commit_done = true;
    pthread_cond_signal(&all->committed);
    kl_connector__wake(all);
    pthread_mutex_unlock(&all->lock);
}

/* Waits for the commit in progress, if there is one, and handles its outcome. */
static void end_commit(struct runner *r) {
    struct kl_connectors *all = r->run.all;
    if (!r->is_committing) {
        return;
    }
    pthread_mutex_lock(&all->lock);
    while (!r->is_commit_done) {
        pthread_cond_wait(&all->committed, &all->lock);
    }
    pthread_mutex_unlock(&all->lock);

    if (r->commit_rc != KL_OK) {
        r->restart_ns = kl_clock_mono_ns() + (r->commit_rc == KL_E_WRONG_GROUP ? 0 : KL_CONNECTOR__SECOND_NS);
    } else if (r->commit.state != KL_CONNECTOR_RUNNING && !r->run.must_restart) {
        kl_log_warn(TARGET, "connector \"%s\" has stopped: %s", r->run.connector.name, r->commit.status.error);
        r->run.must_restart = !r->commit.keeps_definition;
    } else if (r->run.feed != NULL) {
        kl_connector__feed_committed(r->run.feed, &r->commit);
    }
    commit_deinit(&r->commit);
    r->is_committing = false;
}

/* ---- stopping a connector from another Raft group ---- */

struct stop_request {
    struct kl_task task;
    const struct kl_connector_host *host;
    char *name;
    struct kl_buf record;
};

static void stop_request_free(struct stop_request *x) {
    kl_buf_deinit(&x->record);
    free(x->name);
    free(x);
}

static void send_stop_request(struct kl_task *task) {
    struct stop_request *x = KL_CONTAINER_OF(task, struct stop_request, task);
    x->host->request_stop(x->host->ctx, kl_slice_str(x->name), kl_buf_view(&x->record));
    stop_request_free(x);
}

/* Has group 0 store the state of a halted runner, which stays idle until the new definition arrives. */
static void request_stop(struct runner *r) {
    struct kl_connector__run *run = &r->run;
    if (run->peer != NULL) {
        r->kind->close(run);
        run->peer = NULL;
    }
    const struct kl_connector stopped = {.id = run->connector.id,
        .version = run->connector.version,
        .state = run->pending.state,
        .error = run->pending.status.error,
        .topic = "",
        .kind = "",
        .address = ""};
    struct stop_request *x = kl_xmalloc(sizeof(*x));
    *x = (struct stop_request){
        .task.run = send_stop_request, .host = run->host, .name = kl_xstrdup(run->connector.name)};
    kl_connector_encode(&stopped, &x->record);
    if (kl_pool_post(run->all->cleanup, &x->task) != KL_OK) {
        stop_request_free(x);
    }
}

/* ---- runners ---- */

/* Ends a run, after committing the deliveries that have finished. */
static void runner_free(struct runner *r) {
    if (r->incoming != NULL) {
        kl_connector__incoming_stop(r->incoming);
    }
    if (r->run.peer != NULL) {
        r->kind->close(&r->run);
    }
    end_commit(r);
    begin_commit(r);
    end_commit(r);
    kl_connector__feed_close(r->run.feed);
    commit_deinit(&r->run.pending);
    kl_arena_deinit(&r->run.arena);
    free(r);
}

/* Starts a runner for a running connector that has none. */
static enum kl_rc start_runner(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct kl_connectors *all = ctx;
    struct kl_slice name = kl_slice_str(c->name);
    if (c->state != KL_CONNECTOR_RUNNING || kl_map_get(&all->runners, name) != NULL) {
        return KL_OK;
    }
    struct runner *r = kl_xcalloc(1, sizeof(*r));
    struct kl_connector__run *run = &r->run;
    *run = (struct kl_connector__run){
        .all = all, .host = &all->host, .web = all->web, .pending.connector = &run->connector};
    kl_arena_init(&run->arena, ARENA_BYTES);
    kl_arena_init(&run->pending.texts, ARENA_BYTES);
    enum kl_rc rc = kl_connector_get(all->host.store, name, &run->arena, &run->connector, err);
    if (rc == KL_OK) {
        rc = kl_connector__status_get(all->host.store, c->name, &run->pending.status, err);
    }
    if (rc != KL_OK || run->connector.state != KL_CONNECTOR_RUNNING) {
        runner_free(r);
        return kl_ignore_missing(rc);
    }
    kl_map_put(&all->runners, name, r);
    run->pending.status.held = 0; /* each run tries these messages again */
    run->is_dirty = true;
    begin_commit(r);
    return KL_OK;
}

/* Returns true if a URL, or each host:port of a list, names this machine. */
static bool is_loopback(const char *address) {
    if (strstr(address, "://") != NULL) {
        return kl_curl_is_loopback(kl_slice_str(address));
    }
    for (const char *at = address; *at != '\0'; at += strspn(at, ", ")) {
        int n = (int)strcspn(at, ", ");
        kl_autofree char *url = kl_xprintf("http://%.*s", n, at);
        if (!kl_curl_is_loopback(kl_slice_str(url))) {
            return false;
        }
        at += n;
    }
    return true;
}

/* Opens the connector's feed and peer, or starts the thread of an incoming one. */
static enum kl_rc open_runner(struct runner *r, struct kl_err *err) {
    struct kl_connector__run *run = &r->run;
    r->is_opened = true;
    if (run->host->loopback_only && !is_loopback(run->connector.address)) {
        return kl_fail(
            err, KL_E_PERMISSION_DENIED, "its peer is on another machine, and connectors.loopback_only is true");
    }
    if (run->connector.direction != KL_CONNECTOR_OUTGOING) {
        r->incoming = kl_connector__incoming_start(run->all, &run->connector);
        return r->incoming != NULL ? KL_OK : kl_fail(err, KL_E_NOMEM, "cannot start the connector's threads");
    }
    KL_TRY(kl_connector__find_kind(&run->connector, &r->kind, err));
    KL_TRY(kl_connector__unseal(run->host, &run->connector, &run->arena, err));
    KL_TRY(kl_connector__feed_open(run, r->kind->orders_by_key, err));
    return r->kind->open(run, err);
}

/* Advances one connector. Returns the time at which it next needs to run. */
static int64_t step_runner(struct runner *r, int64_t now_ns) {
    struct kl_connector__run *run = &r->run;
    struct kl_err err;
    if (r->is_commit_done) {
        end_commit(r);
    }
    if (r->restart_ns != 0) {
        run->must_restart = now_ns >= r->restart_ns;
        return r->restart_ns;
    }
    if (!r->is_opened && !r->is_committing && open_runner(r, &err) != KL_OK) {
        kl_connector__halt(run, KL_CONNECTOR_FAILED, err.msg);
    }

    int64_t due_ns = INT64_MAX;
    if (run->feed != NULL && run->pending.state == KL_CONNECTOR_RUNNING) {
        int64_t feed_ns = kl_connector__feed_tick(run->feed, now_ns), kind_ns = r->kind->step(run, now_ns);
        due_ns = KL_MIN(feed_ns, kind_ns);
        bool is_retrying = run->is_unreachable || kl_connector__feed_is_retrying(run->feed);
        if (is_retrying != (run->pending.status.retrying_us != 0)) {
            run->pending.status.retrying_us = is_retrying ? kl_clock_wall_us() : 0;
            run->is_dirty = true;
        }
        if (now_ns < r->next_commit_ns && !run->is_dirty && !kl_connector__feed_needs_commit(run->feed)) {
            return KL_MIN(due_ns, r->next_commit_ns);
        }
    }
    if (run->pending.state != KL_CONNECTOR_RUNNING && run->host->request_stop != NULL && now_ns >= r->next_stop_ns) {
        r->next_stop_ns = now_ns + STOP_RETRY_NS;
        request_stop(r);
    }
    begin_commit(r);
    return due_ns;
}

/* ---- the thread ---- */

static enum kl_rc mark_current(void *ctx, const struct kl_connector *c, struct kl_err *err) {
    struct kl_connectors *all = ctx;
    struct runner *r = kl_map_get(&all->runners, kl_slice_str(c->name));
    if (r != NULL) {
        r->is_current = r->run.connector.id == c->id && r->run.connector.version == c->version && !r->run.must_restart;
    }
    return KL_OK;
}

/* Frees the runners that are not marked as current, and clears the mark of the others. */
static void sweep_runners(struct kl_connectors *all) {
    struct kl_map remaining = {0};
    const struct kl_map_entry *entry;
    for (size_t it = 0; (entry = kl_map_next(&all->runners, &it)) != NULL;) {
        struct runner *r = entry->value;
        if (r->is_current) {
            r->is_current = false;
            kl_map_put(&remaining, kl_slice_str(r->run.connector.name), r);
        } else {
            runner_free(r);
        }
    }
    kl_map_deinit(&all->runners);
    all->runners = remaining;
}

/* Starts and ends runners so that they match the stored definitions. */
static enum kl_rc reload(struct kl_connectors *all, struct kl_err *err) {
    enum kl_rc rc = kl_connectors_each(all->host.store, NULL, mark_current, all, err);
    sweep_runners(all);
    KL_TRY(rc);
    return kl_connectors_each(all->host.store, NULL, start_runner, all, err);
}

/* Runs the connectors while this node is the leader, until the runtime is stopped. */
static void *run_thread(void *arg) {
    struct kl_connectors *all = arg;
    int64_t term = 0;
    kl_thread_name("connector");
    all->web = kl_curl_multi_new();
    all->cleanup =
        kl_pool_new(&(struct kl_pool_options){.name = "conn-close", .threads = 2, .capacity = KL_CONNECTORS_MAX});
    while (!all->stopping) {
        struct kl_err err;
        int64_t new_term = all->host.term(all->host.ctx);
        if (new_term != term) {
            term = new_term;
            sweep_runners(all);
            all->is_stale = true;
        }
        if (atomic_exchange(&all->is_stale, false) && term != 0 && reload(all, &err) != KL_OK) {
            kl_log_error(TARGET, "could not load the connectors: %s", err.msg);
            all->is_stale = true;
        }

        int64_t now_ns = kl_clock_mono_ns(), due_ns = now_ns + KL_CONNECTOR__SECOND_NS;
        bool must_discard = atomic_exchange(&all->must_discard, false);
        const struct kl_map_entry *entry;
        for (size_t it = 0; (entry = kl_map_next(&all->runners, &it)) != NULL;) {
            struct runner *r = entry->value;
            int64_t runner_ns = step_runner(r, now_ns);
            due_ns = KL_MIN(due_ns, runner_ns);
            r->run.must_restart |=
                must_discard &&
                (r->run.has_copies || (r->run.feed != NULL && kl_connector__feed_holds_erased(r->run.feed)));
            if (r->run.must_restart) {
                all->is_stale = true;
                due_ns = now_ns;
            }
        }

        eventfd_t count;
        kl_curl_multi_wait(all->web, all->wake_fd, due_ns > now_ns ? (int)((due_ns - now_ns) / 1000000) + 1 : 0);
        if (all->is_woken && eventfd_read(all->wake_fd, &count) == 0) {
            all->is_woken = false;
        }
    }
    sweep_runners(all);
    kl_pool_free(all->cleanup);
    kl_curl_multi_free(all->web);
    return NULL;
}

struct kl_connectors *kl_connectors_new(const struct kl_connector_host *host) {
    struct kl_connectors *all = kl_xcalloc(1, sizeof(*all));
    all->host = *host;
    all->wake_fd = -1;
    pthread_mutex_init(&all->lock, NULL);
    pthread_cond_init(&all->committed, NULL);
    return all;
}

static enum kl_rc stop_at_first(void *ctx, const struct kl_connector *c, struct kl_err *err) { return KL_E_END; }

void kl_connectors_refresh(struct kl_connectors *all) {
    struct kl_err err;
    pthread_mutex_lock(&all->lock);
    all->is_stale = true;
    if (all->started) {
        kl_connector__wake(all);
    } else if (!all->stopping && kl_connectors_each(all->host.store, NULL, stop_at_first, NULL, &err) != KL_OK) {
        if (all->wake_fd < 0) {
            all->wake_fd = eventfd(0, EFD_CLOEXEC | EFD_NONBLOCK);
        }
        all->started = all->wake_fd >= 0 && kl_thread_start(&all->thread, run_thread, all) == 0;
        if (!all->started) {
            kl_log_error(TARGET, "could not start the connector thread; ALTER CONNECTOR ... RESUME tries again");
        }
    }
    pthread_mutex_unlock(&all->lock);
}

void kl_connectors_discard_copies(struct kl_connectors *all) {
    all->must_discard = true;
    kl_connectors_refresh(all);
}

void kl_connectors_stop(struct kl_connectors *all) {
    if (all == NULL) {
        return;
    }
    pthread_mutex_lock(&all->lock);
    bool started = all->started;
    all->started = false;
    all->stopping = true;
    pthread_mutex_unlock(&all->lock);
    if (started) {
        kl_connector__wake(all);
        pthread_join(all->thread, NULL);
    }
}

void kl_connectors_free(struct kl_connectors *all) {
    if (all == NULL) {
        return;
    }
    KL_ASSERT(!all->started);
    if (all->wake_fd >= 0) {
        close(all->wake_fd);
    }
    pthread_cond_destroy(&all->committed);
    pthread_mutex_destroy(&all->lock);
    free(all);
}

/* Lets tests/it/lib/settle.ts wait until a test server has no background work. Only the test servers link this file.
 *
 * A thread listens on the Unix socket that KL_SETTLE_SOCKET names. It reads one letter from each connection, and
 * responds with one JSON object. For `w`, that is the report of work.c. Otherwise, it makes the server check its
 * timers, and waits until the server is idle or WAIT_MS have passed.
 *
 * Work moves between threads while they are inspected, so the server counts as idle only if two consecutive surveys
 * find nothing busy, and no task has started and nothing was committed between them. */
#include "base/meter.h"
#include "kv/kv.h"
#include "net/core/internal.h"
#include "os/pool_activity.h"
#include "os/real_time.h"
#include "raft/node.h"
#include "server/server.h"
#include "storage/jobs/jobs_internal.h"
#include "storage/writer/matcher.h"
#include "storage/writer/shard_map.h"
#include "work.h"

#include <errno.h>
#include <inttypes.h>
#include <poll.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/un.h>
#include <unistd.h>

#define WAIT_MS 500
#define POLL_US 200

void __real_kl_server_run(struct kl_server *s);
void __wrap_kl_server_run(struct kl_server *s);
void __real_kl_server_stop(struct kl_server *s);
void __wrap_kl_server_stop(struct kl_server *s);

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* held while a request uses the engine */
static bool is_stopping;                                 /* protected by the lock */
static int listener;

struct survey {
    char busy[16];     /* the name of a component that has work, or empty */
    uint64_t progress; /* increases with each task of a pool, each commit and each step of a loop */
};

struct barrier {
    struct kl_task task;
    sem_t ended;
    uint64_t steps; /* the meter of the thread that ran the task */
};

static void end_barrier(struct kl_task *t) {
    struct barrier *b = KL_CONTAINER_OF(t, struct barrier, task);
    b->steps = kl_meter.steps;
    sem_post(&b->ended);
}

static void await_barrier(struct barrier *b) {
    KL_MUST(TEMP_FAILURE_RETRY(sem_wait(&b->ended)) == 0);
    sem_destroy(&b->ended);
}

/* Waits until each event loop has read its sockets and run its due timers. A task can run in the middle of an
 * iteration, so it takes three to span a whole one. Returns a number that increases with the loops' work. */
static uint64_t turn_loops(struct kl_net *net) {
    uint64_t steps = 0;
    for (unsigned i = 0; i < 3 * net->n_loops; i++) {
        struct barrier b = {.task.run = end_barrier};
        sem_init(&b.ended, 0, 0);
        kl_loop_post(net->loops[i % net->n_loops].loop, &b.task);
        await_barrier(&b);
        steps += b.steps;
    }
    return steps;
}

static void report_if(struct survey *s, bool is_busy, const char *name) {
    if (is_busy) {
        snprintf(s->busy, sizeof(s->busy), "%s", name);
    }
}

static void survey_pool(void *ctx, const struct kl_pool_activity *pool) {
    /* The tasks of these pools never end, or are the long polls of other nodes and of clients. */
    static const char *const ignored[] = {
        "consumers", "disk-probe", "groups", "jobs", "members", "relay", "store", "watchdog"};
    struct survey *s = ctx;
    for (size_t i = 0; i < KL_LEN(ignored); i++) {
        if (strcmp(pool->name, ignored[i]) == 0) {
            return;
        }
    }
    s->progress += pool->n_started;
    report_if(s, pool->is_busy, pool->name);
}

static struct survey survey(struct kl_server *server) {
    struct kl_engine *e = server->engine;
    struct survey s = {.progress = turn_loops(server->net)};
    for (struct kl__writer *w = e->writers; w < e->writers + e->n_writers; w++) {
        /* A writer blocks on its mailbox only after it has ended all commits and posted the timers that are due. */
        pthread_mutex_lock(&w->box.lock);
        report_if(&s, w->box.waiting == 0 || w->box.count > 0, "writer");
        pthread_mutex_unlock(&w->box.lock);
        report_if(&s, !kl__matcher_is_idle(w), "matcher");
    }
    kl_pools_visit(survey_pool, &s);
    report_if(&s, !kl__jobs_poll_idle(e->jobs), "jobs");
    s.progress += kl_kv_last_position(e->options.store);
    return s;
}

static void free_task(struct kl_task *t) { free(t); }

/* Makes each writer read the clock again. */
static void wake_writers(struct kl_engine *e) {
    for (struct kl__writer *w = e->writers; w < e->writers + e->n_writers; w++) {
        struct kl_task *t = kl_xcalloc(1, sizeof(*t));
        t->run = free_task;
        kl_mailbox_post_always(&w->box, t);
    }
}

/* Waits until this node has applied all committed entries. Returns false if its group has no leader. */
static bool catch_up(struct kl_raft *cluster) {
    struct barrier b = {.task.run = end_barrier};
    bool has_caught_up = false;
    sem_init(&b.ended, 0, 0);
    kl_raft_read_barrier(cluster, NULL, &b.task, false, &has_caught_up);
    await_barrier(&b);
    return has_caught_up;
}

/* Waits until the server is idle or WAIT_MS have passed, and appends the response. */
static void settle(struct kl_server *server, struct kl_buf *response) {
    struct kl_engine *e = server->engine;
    wake_writers(e);
    bool has_caught_up = e->cluster == NULL || catch_up(e->cluster);
    struct survey s = survey(server);
    for (int64_t until_ms = kl_real_time_ms() + WAIT_MS;;) {
        const struct survey previous = s;
        s = survey(server);
        report_if(&s, previous.busy[0] != '\0', previous.busy);
        report_if(&s, s.busy[0] == '\0' && s.progress != previous.progress, "new work");
        if (s.busy[0] == '\0' || kl_real_time_ms() >= until_ms) {
            break;
        }
        usleep(POLL_US);
        s = survey(server);
    }
    report_if(&s, !has_caught_up, "read barrier");
    kl_buf_printf(response, "{\"busy\":\"%s\",\"progress\":%" PRIu64 ",\"group\":%u,\"leads\":%s,\"feed\":%" PRIu64 ",",
        s.busy, s.progress, (unsigned)kl__own_group(e), e->follows ? "false" : "true",
        (uint64_t)e->sharding->feed_position);
    kl_buf_printf(response, "\"applied\":%" PRIu64 "}", e->cluster != NULL ? (uint64_t)e->cluster->shared.applied : 0);
}

/* Returns the next connection. It waits in poll(), because a blocked accept4() would reserve a descriptor. */
static int next_connection(void) {
    for (;; usleep(POLL_US)) { /* a test may have exhausted the descriptors */
        (void)poll(&(struct pollfd){.fd = listener, .events = POLLIN}, 1, -1);
        int fd = accept4(listener, NULL, NULL, SOCK_CLOEXEC);
        if (fd >= 0) {
            return fd;
        }
    }
}

/* Responds to one connection after another. */
static void *serve(void *ctx) {
    struct kl_server *server = ctx;
    kl_thread_name("settle");
    for (int fd;; close(fd)) {
        fd = next_connection();
        kl_auto_buf response = {0};
        char command = '\0';
        (void)!recv(fd, &command, 1, 0);
        pthread_mutex_lock(&lock);
        if (!is_stopping && command == 'w') {
            report_work(server->budget, &response);
        } else if (!is_stopping) {
            settle(server, &response);
        }
        pthread_mutex_unlock(&lock);
        (void)!send(fd, response.data, response.len, MSG_NOSIGNAL);
    }
    return NULL;
}

void __wrap_kl_server_run(struct kl_server *s) {
    const char *path = getenv("KL_SETTLE_SOCKET");
    if (path != NULL && s->mode == KL_SERVER_PROGRAM && s->engine != NULL) {
        struct sockaddr_un address = {.sun_family = AF_UNIX};
        pthread_t thread;
        snprintf(address.sun_path, sizeof(address.sun_path), "%s", path);
        unlink(path);
        listener = socket(AF_UNIX, SOCK_STREAM | SOCK_CLOEXEC, 0);
        KL_MUST(bind(listener, (struct sockaddr *)&address, sizeof(address)) == 0 && listen(listener, 16) == 0);
        KL_MUST(kl_thread_start_small(&thread, serve, s) == 0 && pthread_detach(thread) == 0);
    }
    __real_kl_server_run(s);
}

void __wrap_kl_server_stop(struct kl_server *s) {
    pthread_mutex_lock(&lock);
    is_stopping = true;
    pthread_mutex_unlock(&lock);
    __real_kl_server_stop(s);
}

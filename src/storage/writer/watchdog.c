/* Each writer has a watchdog thread, because the timers depend on writer 0. The writer publishes its progress with
 * relaxed stores, and reads no clock. The watchdog samples it, and takes no lock that a stalled writer could hold.
 *
 * A stall is logged after STALL_MS, whenever its duration has doubled, and when it ends. */
#include "storage/writer/watchdog.h"

#include <dlfcn.h>
#include <inttypes.h>
#include <stdlib.h>
#include <time.h>
#include <unistd.h>

#define TARGET "engine"
#define SAMPLE_MS 2000
#define STALL_MS 4000
#define WAIT_CHANNEL_BYTES 512

struct kl__watchdog {
    /* Constant after the start. */
    unsigned writer;
    pid_t thread_id;
    clockid_t cpu_clock;
    struct kl_mailbox *box;
    struct kl_pool *pool;

    struct kl_task task;
    struct kl_mailbox stop; /* receives no tasks; closing it ends the watchdog */

    /* Written by the writer thread only. */
    _Atomic uint64_t n_steps;
    const char *_Atomic activity;
    const void *_Atomic function;
};

static __thread struct kl__watchdog *current;

static int64_t writer_cpu_ms(const struct kl__watchdog *d) {
    struct timespec t = {0};
    clock_gettime(d->cpu_clock, &t);
    return t.tv_sec * 1000 + t.tv_nsec / 1000000;
}

/* Logs the activity, with details that distinguish a wait from a long computation. */
static void log_stall(struct kl__watchdog *d, const char *activity, int64_t stalled_ms, int64_t cpu_ms) {
    kl_auto_buf details = {0};
    kl_buf_printf(&details, "queued tasks: %zu, CPU time: %" PRId64 " ms", kl_mailbox_count(d->box), cpu_ms);

    /* The file contains "0" if the thread is running, or if the kernel hides its symbols. */
    kl_autofree char *path = kl_xprintf("/proc/self/task/%d/wchan", (int)d->thread_id);
    kl_auto_buf channel = {0};
    if (kl_file_read(path, WAIT_CHANNEL_BYTES, &channel, &(struct kl_err){0}) == KL_OK && channel.len > 1) {
        kl_buf_printf(&details, ", kernel wait: %.*s", KL_FMT(kl_buf_view(&channel)));
    }

    const char *function = d->function;
    Dl_info object;
    if (function != NULL && dladdr(function, &object) != 0) {
        kl_buf_printf(&details, ", last task: %#tx", function - (const char *)object.dli_fbase);
    }
    kl_log_warn(TARGET, "writer %u has been stalled for %" PRId64 " s, and is %s (%.*s)", d->writer, stalled_ms / 1000,
        activity, KL_FMT(kl_buf_view(&details)));
}

/* Samples the progress until the watchdog is stopped. Runs on the watchdog's thread. */
static void watch(struct kl_task *t) {
    struct kl__watchdog *d = KL_CONTAINER_OF(t, struct kl__watchdog, task);
    uint64_t n_steps = UINT64_MAX;
    int64_t since_ms = 0, cpu_ms = 0, limit_ms = STALL_MS;
    for (; !kl_mailbox_closed(&d->stop); kl_mailbox_wait(&d->stop, 1, SAMPLE_MS)) {
        const char *activity = d->activity;
        int64_t stalled_ms = kl_clock_mono_ms() - since_ms;
        if (activity == NULL || d->n_steps != n_steps) {
            if (limit_ms > STALL_MS) {
                kl_log_warn(TARGET, "writer %u has resumed after about %" PRId64 " s", d->writer, stalled_ms / 1000);
            }
            n_steps = d->n_steps;
            since_ms += stalled_ms;
            cpu_ms = writer_cpu_ms(d);
            limit_ms = STALL_MS;
        } else if (stalled_ms >= limit_ms) {
            log_stall(d, activity, stalled_ms, writer_cpu_ms(d) - cpu_ms);
            limit_ms = 2 * stalled_ms;
        }
    }
}

struct kl__watchdog *kl__watchdog_start(unsigned writer, struct kl_mailbox *box) {
    struct kl__watchdog *d = kl_xmalloc(sizeof(*d));
    *d = (struct kl__watchdog){.writer = writer, .thread_id = gettid(), .box = box, .task.run = watch};
    KL_ASSERT(pthread_getcpuclockid(pthread_self(), &d->cpu_clock) == 0);
    kl_mailbox_init(&d->stop, 1);
    d->pool = kl_pool_new(&(struct kl_pool_options){.name = "watchdog", .threads = 1, .capacity = 1});
    if (kl_pool_post(d->pool, &d->task) != KL_OK) {
        kl_log_warn(TARGET, "cannot start the watchdog of writer %u, so its stalls will not be logged", writer);
    }
    current = d;
    return d;
}

void kl__watchdog_stop(struct kl__watchdog *d) {
    current = NULL;
    kl_mailbox_close(&d->stop);
    kl_pool_stop(d->pool);
    kl_pool_free(d->pool);
    kl_mailbox_deinit(&d->stop);
    free(d);
}

void kl__watchdog_progress(struct kl__watchdog *d, const char *activity, const void *function) {
    atomic_store_explicit(&d->n_steps, d->n_steps + 1, memory_order_relaxed);
    atomic_store_explicit(&d->activity, activity, memory_order_relaxed);
    atomic_store_explicit(&d->function, function, memory_order_relaxed);
}

const char *kl__activity_begin(const char *activity) {
    if (current == NULL) {
        return NULL;
    }
    const char *outer = current->activity;
    atomic_store_explicit(&current->activity, activity, memory_order_relaxed);
    return outer;
}

void kl__activity_end(const char **outer) { kl__activity_begin(*outer); }

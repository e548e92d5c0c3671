/* A destination's thread holds no lock during a write. It writes each line separately, so that the lines of processes
 * that share a pipe do not interleave. Write errors are ignored, because there is nowhere to report them. */
#include "base/log_queue.h"
#include "base/base.h"
#include "base/internal.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

struct line {
    struct line *next;
    size_t len;
    char text[];
};

/* All fields are changed under `lock`. The atomic ones are also read without it. */
static struct destination {
    const char *name, *thread_name;
    pthread_mutex_t lock;
    pthread_cond_t has_lines;
    int fd;
    int fd_in_use; /* the descriptor of the write in progress, or -1; the thread closes it if `fd` has changed */
    bool has_thread;
    struct line *first, *last;
    _Atomic uint64_t queued_bytes, written_bytes; /* totals, whose difference is the size of the queue */
    _Atomic int64_t writing_since_ms;             /* monotonic start of the write in progress, or 0 */
    _Atomic uint64_t n_dropped;
    _Atomic int64_t dropped_at_ms;
} destinations[KL_LOG_DESTINATIONS] = {
#define INITIAL .lock = PTHREAD_MUTEX_INITIALIZER, .has_lines = PTHREAD_COND_INITIALIZER, .fd_in_use = -1
    [KL_LOG_CONSOLE] = {.name = "standard error", .thread_name = "logger-console", .fd = STDERR_FILENO, INITIAL},
    [KL_LOG_FILE] = {.name = "the log file", .thread_name = "logger-file", .fd = -1, INITIAL},
#undef INITIAL
};

static void write_all(int fd, struct kl_slice text) {
    while (text.len > 0) {
        ssize_t done = write(fd, text.ptr, text.len);
        if (done < 0 && errno == EINTR) {
            continue;
        }
        if (done <= 0) {
            return;
        }
        text = kl_slice_from(text, (size_t)done);
    }
}

static void close_owned(int fd) {
    if (fd >= 0 && fd != STDERR_FILENO) {
        close(fd);
    }
}

/* Waits for a line, and writes it. */
static void write_next(struct destination *d) {
    pthread_mutex_lock(&d->lock);
    while (d->first == NULL) {
        pthread_cond_wait(&d->has_lines, &d->lock);
    }
    kl_autofree struct line *line = d->first;
    d->first = line->next;
    int fd = d->fd_in_use = d->fd;
    d->writing_since_ms = kl_clock_mono_ms();
    pthread_mutex_unlock(&d->lock);

    write_all(fd, kl_slice(line->text, line->len));

    pthread_mutex_lock(&d->lock);
    bool is_replaced = d->fd != fd;
    d->fd_in_use = -1;
    d->writing_since_ms = 0;
    d->written_bytes += line->len;
    pthread_mutex_unlock(&d->lock);
    if (is_replaced) {
        close_owned(fd);
    }
}

/* Runs the thread of a destination. It reports dropped lines once the queue has space for that report. */
static void *write_lines(void *arg) {
    struct destination *d = arg;
    pthread_setname_np(pthread_self(), d->thread_name);
    for (uint64_t n_reported = 0;;) {
        write_next(d);
        uint64_t n = d->n_dropped - n_reported;
        if (n > 0 && d->queued_bytes - d->written_bytes < KL_LOG_QUEUE_BYTES / 2) {
            kl_log_error("log", "dropped %" PRIu64 " lines, because %s was blocked or too slow", n, d->name);
            n_reported += n;
        }
    }
    return NULL;
}

bool kl_log_start_threads(int (*start)(pthread_t *ret, void *(*main)(void *), void *arg)) {
    kl_base__before_abort = kl_log_flush;
    bool has_all = true;
    for (struct destination *d = destinations; d < destinations + KL_LOG_DESTINATIONS; d++) {
        pthread_t thread;
        pthread_mutex_lock(&d->lock);
        if (d->fd >= 0 && !d->has_thread && start(&thread, write_lines, d) == 0) {
            pthread_detach(thread);
            d->has_thread = true;
        }
        has_all &= d->fd < 0 || d->has_thread;
        pthread_mutex_unlock(&d->lock);
    }
    return has_all;
}

void kl_base__log_set_fd(enum kl_log_destination which, int fd) {
    struct destination *d = &destinations[which];
    pthread_mutex_lock(&d->lock);
    int unused = d->fd != d->fd_in_use ? d->fd : -1;
    d->fd = fd;
    pthread_mutex_unlock(&d->lock);
    close_owned(unused);
}

/* Appends a copy of the text to the queue, or counts it as dropped. The lock must be held. */
static void enqueue(struct destination *d, struct kl_slice text) {
    bool fits = d->queued_bytes - d->written_bytes + text.len <= KL_LOG_QUEUE_BYTES;
    struct line *line = fits ? malloc(sizeof(*line) + text.len) : NULL;
    if (line == NULL) {
        d->dropped_at_ms = kl_clock_mono_ms();
        d->n_dropped++;
        return;
    }

    *line = (struct line){.len = text.len};
    memcpy(line->text, text.ptr, text.len);
    *(d->first != NULL ? &d->last->next : &d->first) = line;
    d->last = line;
    d->queued_bytes += text.len;
}

bool kl_base__log_send(enum kl_log_destination which, struct kl_slice line) {
    struct destination *d = &destinations[which];
    pthread_mutex_lock(&d->lock);
    bool is_enabled = d->fd >= 0;
    if (is_enabled && d->has_thread) {
        enqueue(d, line);
    } else if (is_enabled) {
        write_all(d->fd, line);
    }
    pthread_mutex_unlock(&d->lock);
    pthread_cond_signal(&d->has_lines);
    return is_enabled;
}

struct kl_log_status kl_log_status(enum kl_log_destination which) {
    const struct destination *d = &destinations[which];
    int64_t since_ms = d->writing_since_ms;
    return (struct kl_log_status){.name = d->name,
        .writing_ms = since_ms != 0 ? kl_clock_mono_ms() - since_ms : 0,
        .n_dropped = d->n_dropped,
        .dropped_at_ms = d->dropped_at_ms};
}

void kl_log_flush(void) {
    for (enum kl_log_destination which = 0; which < KL_LOG_DESTINATIONS; which++) {
        const struct destination *d = &destinations[which];
        const uint64_t end = d->queued_bytes;
        for (int64_t ms = kl_log_status(which).writing_ms; ms < KL_LOG_BLOCKED_MS && d->written_bytes < end; ms++) {
            usleep(1000);
        }
    }
}

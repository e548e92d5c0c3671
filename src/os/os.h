/* Threads and the communication between them, files, and the resource usage of this process.
 *
 * A task is a callback that its owner embeds in an object. Posting a task to a mailbox transfers it to the thread that
 * drains the mailbox, and the sender must not access it until it is posted back. Mailboxes are bounded: posting to a
 * full one fails, and the caller reports an overload. A completion that must not be lost (the reply to accepted work)
 * is posted with kl_mailbox_post_always(). The number of such tasks is bounded by the amount of accepted work. */
#ifndef KL_OS_H
#define KL_OS_H

#include "base/base.h"
#include <pthread.h>
#include <stdatomic.h>

struct kl_task {
    struct kl_task *next;           /* link in the queue that holds the task */
    void (*run)(struct kl_task *t); /* called once on the receiving thread */
};

/* ---- mailbox: many producers, one consumer (or a pool of consumers) ---- */
struct kl_mailbox {
    pthread_mutex_t lock;
    pthread_cond_t ready;
    struct kl_task *head, *tail; /* protected by lock */
    size_t count, capacity;      /* protected by lock */
    int waiting;                 /* number of threads in kl_mailbox_wait; protected by lock */
    bool closed;                 /* protected by lock */
    _Atomic int signalling;      /* number of senders that have released the lock and still have to signal `ready` */
    void (*wake)(void *ctx);     /* optional; called outside the lock after a post to an empty mailbox */
    void *wake_ctx;
};
/* Initializes an empty mailbox in which kl_mailbox_post accepts up to `capacity` tasks. */
void kl_mailbox_init(struct kl_mailbox *m, size_t capacity);
/* Destroys a mailbox on which no thread is waiting. Remaining tasks are not run. */
void kl_mailbox_deinit(struct kl_mailbox *m);
/* Posts a task. Returns KL_E_OVERLOADED if the mailbox is full, and KL_E_SHUTTING_DOWN if it is closed. */
enum kl_rc kl_mailbox_post(struct kl_mailbox *m, struct kl_task *t);
/* Posts a task even if the mailbox is full or closed. */
void kl_mailbox_post_always(struct kl_mailbox *m, struct kl_task *t);
/* Posts a NULL-terminated list of n tasks, linked by `next`, in order and with one lock and one wake-up. Never
 * fails. */
void kl_mailbox_post_list(struct kl_mailbox *m, struct kl_task *first, struct kl_task *last, size_t n);
/* Removes up to `max` tasks and returns them as a list in order, or NULL if the mailbox is empty. Does not wait. */
struct kl_task *kl_mailbox_take(struct kl_mailbox *m, size_t max);
/* Waits until a task arrives, the timeout expires or the mailbox is closed, and then works like kl_mailbox_take. A
 * negative timeout_ms means no timeout. May return NULL. */
struct kl_task *kl_mailbox_wait(struct kl_mailbox *m, size_t max, int64_t timeout_ms);
size_t kl_mailbox_count(struct kl_mailbox *m); /* Returns the number of queued tasks, for metrics. */
/* Closes the mailbox: kl_mailbox_post fails from now on, and waiting threads return. Queued tasks can still be
 * taken. */
void kl_mailbox_close(struct kl_mailbox *m);
/* Returns true if the mailbox is closed. */
bool kl_mailbox_closed(struct kl_mailbox *m);

/* ---- pool: threads that run posted tasks ---- */
struct kl_pool;
struct kl_pool_options {
    const char *name; /* thread name prefix, at most 10 characters */
    unsigned threads; /* number of threads; they start when the first task is posted */
    unsigned spare;   /* number of extra threads that are used while tasks block or run for long */
    /* Maximum number of tasks of one owner that run concurrently, or 0 for no limit. See kl_pool_post_fair. */
    unsigned share;
    int nice;        /* nice levels by which to lower the threads' priority; see kl_thread_lower_priority */
    bool background; /* do not preempt other threads on waking up */
    size_t capacity; /* maximum number of queued tasks */
    void *(*thread_init)(unsigned index, void *ctx); /* optional; creates and returns the per-thread state */
    void (*thread_deinit)(void *state);
    void *ctx;
};
/* Creates a pool. The options are copied. */
struct kl_pool *kl_pool_new(const struct kl_pool_options *options);
/* Queues a task. Returns KL_E_OVERLOADED if the queue is full or no thread can be started, and KL_E_SHUTTING_DOWN if
 * the pool is stopping. Any thread. */
enum kl_rc kl_pool_post(struct kl_pool *p, struct kl_task *t);
/* Queues a task that continues accepted work. Never fails, even if the queue is full or the pool is stopping. */
void kl_pool_post_always(struct kl_pool *p, struct kl_task *t);
/* A task that has an owner, such as a user. Owners are served round-robin, regardless of how many tasks each has
 * queued. A task that is past its deadline runs soon even if others are waiting, so it must check the deadline first
 * and return quickly. */
struct kl_fair_task {
    struct kl_task task;
    uint64_t owner;      /* hash that identifies the owner */
    int64_t deadline_ns; /* deadline on the kl_clock_mono_ns clock, or 0 for none */
};
/* Queues a task with fair scheduling among owners. Fails in the same cases as kl_pool_post. */
enum kl_rc kl_pool_post_fair(struct kl_pool *p, struct kl_fair_task *t);
/* Queues a task with fair scheduling among owners. Like kl_pool_post_always, it never fails. */
void kl_pool_post_fair_always(struct kl_pool *p, struct kl_fair_task *t);
size_t kl_pool_queued(struct kl_pool *p); /* Returns the number of tasks that no thread has started yet. */
/* Returns the state that thread_init created for the calling pool thread. */
void *kl_pool_thread_state(void);
/* Returns true if the caller is a thread of a pool with spare threads, so that its waits delay no other task. */
bool kl_pool_may_wait(void);
/* Marks the start of a potentially long wait that needs no CPU, such as network I/O, so that a spare thread can run
 * other tasks in the meantime. Has no effect unless the caller is a thread of a pool with spare threads. */
void kl_pool_wait_begin(void);
/* Marks the end of the wait that kl_pool_wait_begin started. */
void kl_pool_wait_end(void);
/* Stops accepting tasks, runs the queued ones, and joins the threads. Posting remains safe, and returns
 * KL_E_SHUTTING_DOWN. Accepts NULL. */
void kl_pool_stop(struct kl_pool *p);
/* Stops the pool if necessary, and frees it. Accepts NULL. */
void kl_pool_free(struct kl_pool *p);

/* ---- event loop: a libuv loop with a mailbox, whose tasks run on the loop's thread ---- */
struct uv_loop_s;
struct kl_loop;
/* Creates an event loop. Returns NULL if no file descriptors are available. */
struct kl_loop *kl_loop_new(unsigned index);
void kl_loop_free(struct kl_loop *l); /* Stops and joins the loop if necessary, and frees it. Accepts NULL. */
/* Returns the libuv loop. Once the loop is running, only its own thread may use the result. */
struct uv_loop_s *kl_loop_uv(struct kl_loop *l);
/* Returns the index that was passed to kl_loop_new. */
unsigned kl_loop_index(struct kl_loop *l);
/* Posts a task to run on the loop's thread. Never fails, like kl_mailbox_post_always. Any thread. */
void kl_loop_post(struct kl_loop *l, struct kl_task *t);
/* Posts a list of n tasks, linked by `next`, with one wake-up. Never fails. Any thread. */
void kl_loop_post_list(struct kl_loop *l, struct kl_task *first, struct kl_task *last, size_t n);
/* A task that runs on an event loop after a delay. */
struct kl_delayed {
    struct kl_task task;
    int64_t due_ms; /* due time on the loop's clock; set by kl_loop_post_later */
};
/* Schedules a task to run in delay_ms milliseconds. The task never runs if the loop stops first. Call it only on the
 * loop's thread. */
void kl_loop_post_later(struct kl_loop *l, struct kl_delayed *d, int64_t delay_ms);
/* Cancels a delayed task. Has no effect if the task has already run or was never posted. */
void kl_loop_cancel(struct kl_loop *l, struct kl_delayed *d);
/* Runs the loop on a new thread. Returns KL_E_NOMEM if the thread cannot be started. */
enum kl_rc kl_loop_start(struct kl_loop *l);
void kl_loop_run_here(struct kl_loop *l); /* Runs the loop on the calling thread until it is stopped. */
/* Requests the loop to stop, and returns immediately. Tasks that were posted earlier still run. Any thread. */
void kl_loop_stop(struct kl_loop *l);
/* Waits for the loop's thread to exit after kl_loop_stop. */
void kl_loop_join(struct kl_loop *l);
/* Returns true if the calling thread is running this loop. */
bool kl_loop_is_current(struct kl_loop *l);

/* ---- assertions about the calling thread; see docs/internals/threads.md ---- */
extern thread_local struct kl_loop *kl_os__current_loop;
extern bool kl_thread_violation_aborts; /* set by test programs before they start a thread, and in sanitizer builds */
/* Reports that a function runs on the wrong thread. A released server only counts the violation, and logs it unless
 * *is_logged, because a crash would be worse than a stall. */
void kl_thread_violation(_Atomic bool *is_logged, const char *file, int line, const char *expected);
/* Returns the number of violations since startup. */
uint64_t kl_thread_violations(void);
#define KL_ASSERT_THREAD(cond, expected)                                                                               \
    do {                                                                                                               \
        static _Atomic bool is_logged_;                                                                                \
        if (!(cond)) {                                                                                                 \
            kl_thread_violation(&is_logged_, __FILE__, __LINE__, expected);                                            \
        }                                                                                                              \
    } while (0)
/* Starts a function that may wait for a disk, the network or another thread. */
#define KL_ASSERT_MAY_BLOCK() KL_ASSERT_THREAD(kl_os__current_loop == NULL, "must not run on an event loop")
/* Starts a function that uses state which only this event loop may access. */
#define KL_ASSERT_ON_LOOP(loop) KL_ASSERT_THREAD(kl_os__current_loop == (loop), "must run on its event loop")

/* ---- files ---- */
/* Appends the contents of a file to `out`. Returns KL_E_NOT_FOUND if it does not exist, KL_E_TOO_LARGE if it exceeds
 * max_bytes or the buffer's limit, and KL_E_IO for other errors. */
enum kl_rc kl_file_read(const char *path, size_t max_bytes, struct kl_buf *out, struct kl_err *err);
/* Replaces a file atomically: writes and syncs a temporary file in the same directory, renames it, and syncs the
 * directory. After a crash, the file has either the complete old or the complete new contents. */
enum kl_rc kl_file_write_atomic(const char *path, struct kl_slice content, unsigned mode, struct kl_err *err);
/* Syncs the parent directory of `path`, so that a newly created file survives a crash. */
enum kl_rc kl_file_sync_parent(const char *path, struct kl_err *err);
/* Creates a directory and any missing parents. Succeeds if it already exists. */
enum kl_rc kl_dir_create(const char *path, unsigned mode, struct kl_err *err);
/* Removes a directory recursively. Intended for tests and temporary directories. */
enum kl_rc kl_dir_remove(const char *path);
/* Removes a directory that is no longer needed, and logs a warning if it remains. */
void kl_dir_discard(const char *path);
/* Returns true if the path exists. A symbolic link counts even if its target is missing. */
bool kl_path_exists(const char *path);
/* Takes an exclusive lock on a file, which is released at the latest when the process exits. Returns KL_E_EXISTS if the
 * lock is already held. */
enum kl_rc kl_file_lock(const char *path, int *ret_fd, struct kl_err *err);
/* Releases a lock from kl_file_lock. Ignores a negative descriptor. */
void kl_file_unlock(int fd);

/* ---- zip archives, written sequentially (zip.c); one thread at a time ---- */
struct kl_zip;
struct kl_zip_options {
    int64_t now_us;      /* modification time to record for all entries */
    uint64_t zip64_from; /* size from which ZIP64 is used; 0 means only where it is required */
};
/* Creates an archive as a new file with mode 0600. Fails if the file exists. */
enum kl_rc kl_zip_new(const char *path, const struct kl_zip_options *o, struct kl_zip **ret, struct kl_err *err);
void kl_zip_free(struct kl_zip *z); /* Closes and frees the writer without deleting the file. Accepts NULL. */
/* Starts an entry, whose name uses '/' as the separator. Follow it with any number of kl_zip_write calls and
 * kl_zip_end. After any failure, only kl_zip_free may be called. */
enum kl_rc kl_zip_begin(struct kl_zip *z, const char *name, bool deflate, struct kl_err *err);
/* Appends data to the current entry. */
enum kl_rc kl_zip_write(struct kl_zip *z, struct kl_slice bytes, struct kl_err *err);
/* Completes the current entry, and updates its header with the sizes and checksum. */
enum kl_rc kl_zip_end(struct kl_zip *z, struct kl_err *err);
/* Adds the file at `path` as an uncompressed entry. */
enum kl_rc kl_zip_add_file(struct kl_zip *z, const char *name, const char *path, struct kl_err *err);
/* Writes the central directory, syncs the file, and stores the size of the archive in *ret_bytes. */
enum kl_rc kl_zip_finish(struct kl_zip *z, uint64_t *ret_bytes, struct kl_err *err);

/* ---- threads ---- */
/* Starts a thread that can run statements. It blocks all signals except those caused by its own faults. Returns 0 or an
 * errno value. */
int kl_thread_start(pthread_t *ret_thread, void *(*main)(void *), void *arg);
/* Starts a thread like kl_thread_start, but with a stack of 1 MiB, for simple work without recursion. */
int kl_thread_start_small(pthread_t *ret_thread, void *(*main)(void *), void *arg);
/* Sets the stack size for threads that run statements and are started later. A stack uses physical memory only as
 * needed, but counts in full toward limits on allocations (RLIMIT_DATA, vm.overcommit_memory=2), so other threads keep
 * the system's default size. */
void kl_thread_set_stack_size(size_t bytes);
/* Locks a mutex until the end of the enclosing block. */
#define KL_LOCK_SCOPE(mutex)                                                                                           \
    [[gnu::cleanup(kl_mutex_unlock_)]] pthread_mutex_t *const KL_UNIQUE(locked_) = kl_mutex_lock_(mutex)
/* Implements KL_LOCK_SCOPE. */
static inline pthread_mutex_t *kl_mutex_lock_(pthread_mutex_t *mutex) {
    KL_MUST(pthread_mutex_lock(mutex) == 0);
    return mutex;
}
/* Ends the scope of KL_LOCK_SCOPE. */
static inline void kl_mutex_unlock_(pthread_mutex_t *const *mutex) { KL_MUST(pthread_mutex_unlock(*mutex) == 0); }

/* Sets the name of the calling thread, truncated to 15 bytes. */
void kl_thread_name(const char *name);
/* Lowers the CPU priority of the calling thread and of the threads that it starts later. If CPUs are contended, 1 level
 * gives it a fifth less time than the other threads of the process, and 19 levels give it almost none. */
void kl_thread_lower_priority(int levels);
/* Returns the number of CPUs that the calling thread may run on, at least 1. */
unsigned kl_cpu_count(void);

/* ---- the allocator (memory.c) ---- */
void kl_memory_init(void); /* Configures the C library's allocator. Call it before other threads start. */
/* A thread that periodically returns unused heap memory to the operating system. */
struct kl_memory_trimmer;
/* Starts the thread that returns unused heap memory. Never returns NULL. */
struct kl_memory_trimmer *kl_memory_trimmer_new(void);
void kl_memory_trimmer_free(struct kl_memory_trimmer *t); /* Stops the trimmer thread and frees it. Accepts NULL. */

/* ---- resource usage of this process, for monitoring; unknown values are 0; any thread ---- */
struct kl_process_stats {
    uint64_t rss_bytes, virtual_bytes, machine_bytes, machine_used_bytes;
    uint64_t code_bytes;     /* the part of rss_bytes that maps executables, libraries and other files */
    uint64_t threads, files; /* number of threads and of open file descriptors */
};
/* Reads the memory usage of the process and the machine, and the numbers of threads and open files. */
void kl_process_stats(struct kl_process_stats *ret);
/* The number of open file descriptors of each kind. */
struct kl_process_files {
    uint64_t regular, directories, unix_sockets, ipv4_sockets, ipv6_sockets, others;
};
/* Counts the open file descriptors by kind. This inspects each one and takes milliseconds if there are thousands, so
 * never call it on an event loop. */
void kl_process_files(struct kl_process_files *ret);
/* Returns the resident set size of the process in bytes. */
uint64_t kl_process_rss_bytes(void);
uint64_t kl_process_file_limit(void); /* Returns the maximum number of open file descriptors, including sockets. */
/* Returns true if a descriptor that was just opened for a client is in the range reserved for the server's own data.
 * That range is the upper half of the limit, but at most 1,024 descriptors. The reserve exists because RocksDB stops
 * writing after it has failed to open a file. */
bool kl_process_fd_is_reserved(int fd);
/* Returns the memory limit of the process in bytes, or 0 if it is unknown. This is the smallest of the machine's
 * memory, the cgroup limits, RLIMIT_DATA and RLIMIT_AS. */
uint64_t kl_process_memory_limit(void);
/* Returns true if allocating `bytes` more would leave a quarter of the memory limit free for components whose
 * allocations must not fail, such as the store. Reads a file. */
bool kl_process_may_grow(uint64_t bytes);
/* Returns the CPU time that all threads have used since startup, in microseconds. */
int64_t kl_process_cpu_us(void);
/* Formats a duration as "1d 2h 3m 4s", omitting leading units that are zero. */
void kl_duration_text(int64_t seconds, char *out, size_t size);

#endif

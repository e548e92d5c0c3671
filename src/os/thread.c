/* Starts threads with signals blocked, and sets their names and priorities. */
#include "os/internal.h"

#include <errno.h>
#include <locale.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/resource.h>
#include <unistd.h>

#define SMALL_STACK_BYTES ((size_t)1 << 20)
#define GUARD_BYTES ((size_t)64 << 10) /* size of the guard area below a stack; a multiple of every page size */
#define STACK_FLAGS (MAP_PRIVATE | MAP_ANONYMOUS | MAP_STACK | MAP_GROWSDOWN)

static size_t stack_bytes;
static _Atomic uint64_t mapped_bytes; /* total size of the stacks that are exempt from RLIMIT_DATA */

struct entry {
    void *(*main)(void *);
    void *arg;
    bool exempts_stack;
};

/* Maps the unused part of the calling thread's stack again, so that RLIMIT_DATA ignores it as in map_stack. The C
 * library still owns the stack and its guard area. Returns the size of that part. */
static size_t exempt_own_stack(void) {
    pthread_attr_t attr;
    void *lowest;
    size_t bytes;
    if (pthread_getattr_np(pthread_self(), &attr) != 0) {
        return 0;
    }
    KL_MUST(pthread_attr_getstack(&attr, &lowest, &bytes) == 0);
    pthread_attr_destroy(&attr);

    const uintptr_t unused = (uintptr_t)__builtin_frame_address(0) - (uintptr_t)lowest;
    if (unused < 2 * SMALL_STACK_BYTES) {
        return 0;
    }
    bytes = (unused - SMALL_STACK_BYTES) / GUARD_BYTES * GUARD_BYTES;
    return mmap(lowest, bytes, PROT_READ | PROT_WRITE, STACK_FLAGS | MAP_FIXED, -1, 0) != MAP_FAILED ? bytes : 0;
}

/* Runs a thread in the C locale, because an application that embeds the server may use a decimal comma. */
static void *run(void *arg) {
    struct entry entry = *(struct entry *)arg;
    free(arg);
    locale_t c = newlocale(LC_ALL_MASK, "C", (locale_t)0);
    KL_ASSERT(c != (locale_t)0);
    uselocale(c);
    const size_t exempt_bytes = entry.exempts_stack ? exempt_own_stack() : 0;
    mapped_bytes += exempt_bytes;
    void *result = entry.main(entry.arg);
    mapped_bytes -= exempt_bytes;
    freelocale(uselocale(LC_GLOBAL_LOCALE));
    return result;
}

/* Starts a thread that receives no signals except its own faults. Returns 0 or an errno value. */
static int start(pthread_t *ret_thread, const pthread_attr_t *attr, struct entry what) {
    static const int own_faults[] = {SIGSEGV, SIGBUS, SIGFPE, SIGILL, SIGABRT, SIGTRAP, SIGSYS, SIGPROF};
    sigset_t masked, before;
    sigfillset(&masked);
    for (size_t i = 0; i < KL_LEN(own_faults); i++) {
        sigdelset(&masked, own_faults[i]);
    }
    struct entry *entry = kl_xmalloc(sizeof *entry);
    *entry = what;
    /* Block the signals before creating the thread. It inherits the signal mask, so there is no window in which it
     * could receive a signal. */
    pthread_sigmask(SIG_SETMASK, &masked, &before);
    int rc = pthread_create(ret_thread, attr, run, entry);
    pthread_sigmask(SIG_SETMASK, &before, NULL);
    if (rc != 0) {
        free(entry);
    }
    return rc;
}

int kl_os__thread_start(pthread_t *ret_thread, void *(*main)(void *), void *arg) {
    return start(ret_thread, NULL, (struct entry){.main = main, .arg = arg});
}

void kl_thread_set_stack_size(size_t bytes) { stack_bytes = bytes; }

/* Starts a thread with a stack of the given size, or of the default size if that is 0. */
static int start_sized(pthread_t *ret_thread, size_t bytes, void *(*main)(void *), void *arg) {
    pthread_attr_t attr;
    KL_MUST(pthread_attr_init(&attr) == 0);
    KL_MUST(bytes == 0 || pthread_attr_setstacksize(&attr, bytes) == 0);
    int rc =
        start(ret_thread, &attr, (struct entry){.main = main, .arg = arg, .exempts_stack = bytes > SMALL_STACK_BYTES});
    pthread_attr_destroy(&attr);
    return rc;
}

int kl_thread_start(pthread_t *ret_thread, void *(*main)(void *), void *arg) {
    return start_sized(ret_thread, stack_bytes, main, arg);
}

int kl_thread_start_small(pthread_t *ret_thread, void *(*main)(void *), void *arg) {
    return start_sized(ret_thread, SMALL_STACK_BYTES, main, arg);
}

static void unmap_stack(char *stack) {
    munmap(stack - GUARD_BYTES, GUARD_BYTES + stack_bytes);
    mapped_bytes -= stack_bytes;
}

/* Returns a new stack, or NULL. MAP_GROWSDOWN exempts it from RLIMIT_DATA, which would otherwise count every stack in
 * full although threads use little of it. The guard area prevents the stack from growing. */
static char *map_stack(void) {
    char *guard = mmap(NULL, GUARD_BYTES + stack_bytes, PROT_READ | PROT_WRITE, STACK_FLAGS, -1, 0);
    if (guard == MAP_FAILED) {
        return NULL;
    }
    mapped_bytes += stack_bytes;
    if (mprotect(guard, GUARD_BYTES, PROT_NONE) != 0) {
        unmap_stack(guard + GUARD_BYTES);
        return NULL;
    }
    return guard + GUARD_BYTES;
}

int kl_os__thread_start_on_stack(pthread_t *ret_thread, void **ret_stack, void *(*main)(void *), void *arg) {
    *ret_stack = NULL;
    if (stack_bytes == 0) {
        return start(ret_thread, NULL, (struct entry){.main = main, .arg = arg});
    }
    char *stack = map_stack();
    if (stack == NULL) {
        return EAGAIN;
    }
    pthread_attr_t attr;
    KL_MUST(pthread_attr_init(&attr) == 0);
    KL_MUST(pthread_attr_setstack(&attr, stack, stack_bytes) == 0);
    int rc = start(ret_thread, &attr, (struct entry){.main = main, .arg = arg});
    pthread_attr_destroy(&attr);
    if (rc != 0) {
        unmap_stack(stack);
        return rc;
    }
    *ret_stack = stack;
    return 0;
}

void kl_os__thread_join(pthread_t thread, void *stack) {
    KL_MUST(pthread_join(thread, NULL) == 0);
    if (stack != NULL) {
        unmap_stack(stack);
    }
}

uint64_t kl_os__stack_bytes(void) { return mapped_bytes; }

void kl_thread_name(const char *name) {
    char cut[16]; /* the kernel limits thread names to 15 bytes and a NUL */
    snprintf(cut, sizeof cut, "%s", name);
    pthread_setname_np(pthread_self(), cut);
}

pid_t kl_os__thread_id(void) { return gettid(); }

bool kl_os__thread_lower_priority(pid_t id, int levels) { /* on Linux, the nice value is per thread */
    return setpriority(PRIO_PROCESS, (id_t)id, getpriority(PRIO_PROCESS, (id_t)id) + levels) == 0;
}

void kl_thread_lower_priority(int levels) {
    (void)kl_os__thread_lower_priority(0, levels); /* on failure, the thread merely uses more CPU than intended */
}

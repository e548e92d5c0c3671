/* Keeps a list of the threads' meters. A thread enters it when it takes its name. */
#include "work.h"

#include "base/meter.h"
#include "os/os.h"

#include <inttypes.h>
#include <pthread.h>
#include <stdio.h>
#include <sys/queue.h>

int __real_pthread_setname_np(pthread_t thread, const char *name);
int __wrap_pthread_setname_np(pthread_t thread, const char *name);

struct thread {
    char name[16];
    const struct kl_meter *meter; /* points to `last` once the thread has exited */
    struct kl_meter last;
    SLIST_ENTRY(thread) link;
};

static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER; /* protects the list and its entries */
static SLIST_HEAD(, thread) threads;
static pthread_key_t own_entry;

static void keep_meter(void *entry) {
    struct thread *t = entry;
    KL_LOCK_SCOPE(&lock);
    t->last = kl_meter;
    t->meter = &t->last;
}

[[gnu::constructor]] static void create_key(void) { KL_MUST(pthread_key_create(&own_entry, keep_meter) == 0); }

int __wrap_pthread_setname_np(pthread_t thread, const char *name) {
    struct thread *t = pthread_getspecific(own_entry);
    KL_LOCK_SCOPE(&lock);
    if (t == nullptr) {
        t = kl_xcalloc(1, sizeof(*t));
        t->meter = &kl_meter;
        SLIST_INSERT_HEAD(&threads, t, link);
        KL_MUST(pthread_setspecific(own_entry, t) == 0);
    }
    snprintf(t->name, sizeof(t->name), "%s", name);
    return __real_pthread_setname_np(thread, name);
}

void report_work(struct kl_budget *budget, struct kl_buf *response) {
    kl_buf_printf(response, "{\"peakBytes\":%zu,\"threads\":[", kl_budget_take_peak(budget));
    KL_LOCK_SCOPE(&lock);
    for (const struct thread *t = SLIST_FIRST(&threads); t != nullptr; t = SLIST_NEXT(t, link)) {
        kl_buf_printf(response, "%s{\"name\":\"%s\",\"steps\":%" PRIu64 ",\"keys\":%" PRIu64 "}",
            t == SLIST_FIRST(&threads) ? "" : ",", t->name, (uint64_t)t->meter->steps, (uint64_t)t->meter->keys);
    }
    kl_buf_puts(response, "]}");
}

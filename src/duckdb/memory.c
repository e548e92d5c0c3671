/* Limits the memory that a query allocates outside DuckDB's buffer manager.
 *
 * DuckDB's own limit counts only what it can spill: hash tables, sorts and the rows of windows. Aggregate states, lists
 * and long strings come directly from its allocator, jemalloc, without being counted, and one chunk of a window
 * function can create gigabytes of them. This file therefore installs extent hooks, which jemalloc calls before it
 * requests memory from the operating system.
 *
 * An instance has one thread, so everything that the thread has allocated since the query started belongs to the query.
 * The amount above the instance's limit is charged to the user. If the charge is rejected, the allocation fails and
 * DuckDB reports an "Out of Memory Error". Allocations also fail after the query's deadline, because such a chunk can
 * take minutes without checking for an interrupt. They fail for all queries while the process is low on memory, because
 * writes take priority and the store's allocations cannot be rejected. ADR 032 discusses the alternatives.
 *
 * On platforms whose pages may be larger than 4 KiB, DuckDB is built without jemalloc, and only its own limit
 * applies. */
#include "duckdb/internal.h"

#include <dlfcn.h>
#include <stdint.h>
#include <stdio.h>

#define ALL_ARENAS "4096"
#define GROW_BYTES ((size_t)4 << 20) /* jemalloc reserves memory in steps that double up to this size */

/* struct extent_hooks mirrors the layout in jemalloc 5.3, so any other version is rejected. The hooks that are not
 * replaced are never called from this file. */
#define VERSION "5.3."
struct extent_hooks {
    void *(*alloc)(struct extent_hooks *h, void *addr, size_t size, size_t align, bool *zero, bool *commit, unsigned i);
    void (*others[8])(void);
};

static int (*_Atomic mallctl)(const char *name, void *old, size_t *old_len, void *new, size_t new_len);
static struct extent_hooks *default_hooks, counting_hooks;

static __thread struct kl_duckdb *running;
static __thread const uint64_t *allocated, *freed; /* jemalloc's byte counters for this thread */

/* Returns true if the running query may allocate `size` more bytes, and adjusts its user's charge to the amount above
 * the instance's limit. */
static bool may_allocate(struct kl_duckdb *d, size_t size) {
    size_t held = (size_t)(*allocated - *freed - d->held_before) + size, limit = d->options.memory_bytes;
    size_t beyond = (int64_t)held > (int64_t)limit ? held - limit : 0;
    struct kl_charge *charge = d->query->charge;
    if (kl_deadline_status(&d->query->until) != KL_OK || (!charge && beyond > limit)) {
        return false;
    }
    if (charge && beyond > d->charged && !kl_charge_add(charge, beyond - d->charged)) {
        return false;
    }
    if (charge && beyond < d->charged) {
        kl_charge_sub(charge, d->charged - beyond);
    }
    d->charged = beyond;
    return true;
}

static void *alloc_extent(
    struct extent_hooks *h, void *addr, size_t size, size_t align, bool *zero, bool *commit, unsigned i) {
    (void)h;
    if (running && !running->memory_low && !kl_process_may_grow(size)) {
        running->memory_low = true;
    }
    bool allowed = !running || (!running->memory_low && may_allocate(running, size));
    void *extent = allowed ? default_hooks->alloc(default_hooks, addr, size, align, zero, commit, i) : NULL;
    if (running && !extent) {
        running->alloc_failed = true;
    }
    return extent;
}

/* Installs the allocation hook in one jemalloc arena, and returns false on failure. Must be called before any other
 * thread uses the library. */
static bool set_hooks(unsigned arena) {
    struct extent_hooks *hooks = &counting_hooks;
    /* a threshold of SIZE_MAX keeps large blocks out of jemalloc's shared oversize arena */
    const size_t no_shared_arena = SIZE_MAX, grow = GROW_BYTES;
    size_t len = sizeof default_hooks;
    char name[64];
    snprintf(name, sizeof name, "arena.%u.extent_hooks", arena);
    if (mallctl(name, &default_hooks, &len, NULL, 0) != 0) {
        return false;
    }
    counting_hooks = *default_hooks;
    counting_hooks.alloc = alloc_extent;
    if (mallctl(name, NULL, NULL, &hooks, sizeof(hooks)) != 0) {
        return false;
    }
    snprintf(name, sizeof name, "arena.%u.retain_grow_limit", arena);
    (void)mallctl(name, NULL, NULL, (void *)&grow, sizeof grow);
    snprintf(name, sizeof name, "arena.%u.oversize_threshold", arena);
    return mallctl(name, NULL, NULL, (void *)&no_shared_arena, sizeof no_shared_arena) == 0;
}

enum kl_rc kl_duckdb__memory_init(void *library, struct kl_err *err) {
    unsigned n = 0;
    size_t len = sizeof n;
    mallctl = (int (*)(const char *, void *, size_t *, void *, size_t))dlsym(library, "duckdb_je_mallctl");
    if (!mallctl) {
        return KL_OK;
    }
    const char *version = "";
    size_t version_len = sizeof version;
    bool ok = mallctl("version", &version, &version_len, NULL, 0) == 0 &&
              strncmp(version, VERSION, strlen(VERSION)) == 0 && mallctl("opt.narenas", &n, &len, NULL, 0) == 0;
    for (unsigned i = 0; ok && i < n; i++) {
        ok = set_hooks(i);
    }
    if (!ok) {
        return kl_fail(err, KL_E_INTERNAL,
            "cannot limit the memory of the analytical engine: its jemalloc version is \"%s\", not " VERSION "x",
            version);
    }
    return KL_OK;
}

uint64_t kl_duckdb_memory_bytes(void) {
    uint64_t now = 1; /* advancing the epoch refreshes jemalloc's statistics */
    size_t bytes = 0, len = sizeof bytes;
    bool known = mallctl && mallctl("epoch", NULL, NULL, &now, sizeof now) == 0 &&
                 mallctl("stats.resident", &bytes, &len, NULL, 0) == 0;
    return known ? bytes : 0;
}

void kl_duckdb__memory_trim(void) {
    if (mallctl) {
        (void)mallctl("arena." ALL_ARENAS ".purge", NULL, NULL, NULL, 0);
    }
}

void kl_duckdb__memory_enter(void) {
    size_t len = sizeof allocated;
    if (mallctl && !allocated) {
        KL_ASSERT(mallctl("thread.allocatedp", (void *)&allocated, &len, NULL, 0) == 0);
        KL_ASSERT(mallctl("thread.deallocatedp", (void *)&freed, &len, NULL, 0) == 0);
    }
}

void kl_duckdb__memory_begin(struct kl_duckdb *d) {
    if (!mallctl) {
        return;
    }
    kl_duckdb__memory_enter();
    d->held_before = *allocated - *freed;
    d->charged = 0;
    d->alloc_failed = false;
    d->memory_low = false;
    running = d;
}

uint64_t kl_duckdb__memory_held(void) { return allocated ? *allocated - *freed : 0; }

void kl_duckdb__memory_end(struct kl_duckdb *d) {
    running = NULL;
    if (d->charged > 0 && d->query->charge) {
        kl_charge_sub(d->query->charge, d->charged);
    }
}

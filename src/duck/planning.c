/* Makes DuckDB's planner respect deadlines, cancellation and memory limits (docs/adr/085).
 *
 * The planner never checks for an interrupt, and takes its memory from C++'s operator new, which memory.c does not
 * see. It allocates all the time, however. This file therefore replaces operator new and operator delete, as C++
 * allows a program to do. While a thread is planning, they count its bytes, and now and then check whether the query
 * may continue. If it may not, one allocation throws std::bad_alloc, which DuckDB reports as an error of the query.
 *
 * Only DuckDB's own calls ever throw for this reason: RocksDB, which scans call on the same thread, could not recover.
 * For all other threads, the operators are malloc and free. */
#include "duck/internal.h"

#include <dlfcn.h>
#include <malloc.h>
#include <stdlib.h>

#define CHECK_BYTES ((int64_t)4 << 20) /* allocated between two checks */
#define LEAST_BYTES ((size_t)1 << 10)  /* that an allocation counts as, so that slow loops are checked too */
#define GRACE_BYTES (4 * CHECK_BYTES)  /* for DuckDB to report a failure */
#define CHARGE_BYTES ((size_t)1 << 20) /* a plan is charged in steps of at least this size */
#define LARGE_BYTES ((size_t)8 << 20)  /* a smaller plan may use the reserve of the process */

/* CMakeLists.txt exports them. The definitions are weak, because the runtime of a fuzzer brings its own. */
#define OPERATOR(symbol) __asm__(symbol) __attribute__((weak, used, visibility("default")))
void *kl_duck__new(size_t size) OPERATOR("_Znwm");
void *kl_duck__new_nothrow(size_t size, const void *tag) OPERATOR("_ZnwmRKSt9nothrow_t");
void kl_duck__delete(void *p) OPERATOR("_ZdlPv");
void kl_duck__delete_sized(void *p, size_t size) OPERATOR("_ZdlPvm");

static __thread struct kl_duck *planning;

/* The program does not link to libstdc++ itself, but the library is loaded if anything calls the operators. */
static void throw_bad_alloc(void) {
    void *library = dlopen("libstdc++.so.6", RTLD_LAZY | RTLD_NOLOAD);
    KL_ASSERT(library != NULL);
    void (*throw_it)(void) = (void (*)(void))dlsym(library, "_ZSt17__throw_bad_allocv");
    KL_ASSERT(throw_it != NULL);
    throw_it();
}

static bool is_in_duckdb(const void *code) {
    Dl_info caller, library;
    return dladdr(code, &caller) != 0 && dladdr((const void *)kl_dk.prepare, &library) != 0 &&
           caller.dli_fbase == library.dli_fbase;
}

/* Checks whether the planner may continue and take `size` more bytes, and charges the user for them. */
static enum kl_rc check(struct kl_duck *d, size_t size, struct kl_err *err) {
    struct kl_charge *charge = d->query->charge;
    size_t bytes = (size_t)KL_MAX(d->planner.bytes, 0) + size;
    KL_TRY(kl_duck__check(d, err));
    if (bytes <= d->planner.charged + CHARGE_BYTES) {
        return KL_OK;
    }
    if (bytes > LARGE_BYTES && !kl_process_may_grow(size + CHECK_BYTES)) {
        return kl_fail(err, KL_E_MEMORY_LOW, KL_DUCK__MEMORY_LOW);
    }
    if (charge != NULL ? !kl_charge_add(charge, bytes - d->planner.charged) : bytes > d->options.memory_bytes) {
        return kl_fail(err, KL_E_TOO_LARGE, KL_DUCK__TOO_LARGE);
    }
    d->planner.charged = bytes;
    return KL_OK;
}

/* Returns whether an allocation by the code at `caller` must fail. The reason is then in d->failure. */
static bool must_fail(struct kl_duck *d, size_t size, const void *caller) {
    d->planner.unchecked += (int64_t)KL_MAX(size, LEAST_BYTES);
    if (d->planner.unchecked < CHECK_BYTES) {
        return false;
    }
    struct kl_err err = {0};
    if (check(d, size, &err) != KL_OK && !is_in_duckdb(caller)) {
        return false; /* the next allocation checks again */
    }
    d->planner.unchecked = 0;
    if (err.rc == KL_OK) {
        return false;
    }
    d->failure = err;
    d->planner.unchecked = -GRACE_BYTES;
    d->planner.stopped = true;
    d->broken = true; /* DuckDB does not promise a consistent state after such a failure */
    return true;
}

void *kl_duck__new_nothrow(size_t size, const void *tag) {
    void *p = malloc(KL_MAX(size, (size_t)1));
    if (planning != NULL) {
        planning->planner.bytes += (int64_t)malloc_usable_size(p);
    }
    return p;
}

void *kl_duck__new(size_t size) {
    bool fails = planning != NULL && must_fail(planning, size, __builtin_return_address(0));
    void *p = fails ? NULL : kl_duck__new_nothrow(size, NULL);
    if (p == NULL) {
        throw_bad_alloc();
    }
    return p;
}

void kl_duck__delete(void *p) {
    if (planning != NULL) {
        planning->planner.bytes -= (int64_t)malloc_usable_size(p);
    }
    free(p);
}

void kl_duck__delete_sized(void *p, size_t size) { kl_duck__delete(p); }

void kl_duck__planning_begin(struct kl_duck *d) {
    d->planner.unchecked = 0;
    d->planner.stopped = false;
    planning = d;
}

bool kl_duck__planning_end(struct kl_duck *d) {
    planning = NULL;
    return !d->planner.stopped;
}

void kl_duck__planning_release(struct kl_duck *d) {
    if (d->query->charge != NULL) {
        kl_charge_sub(d->query->charge, d->planner.charged);
    }
    d->planner.bytes = 0;
    d->planner.charged = 0;
}

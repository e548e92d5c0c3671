/* Makes DuckDB's planner respect deadlines, cancellation and memory limits (ADR 085).
 *
 * The planner never checks for an interrupt, and takes its memory from C++'s operator new, which memory.c does not
 * see. It allocates all the time, however. This file therefore replaces operator new and operator delete, as C++
 * allows a program to do. While a thread is planning, they count its bytes, and now and then check whether the query
 * may continue. If it may not, one allocation throws std::bad_alloc, which DuckDB reports as an error of the query.
 *
 * An allocation throws for this reason only where DuckDB can recover, which the call stack shows. For all other
 * threads, the operators are malloc and free. */
#include "base/fault.h"
#include "duckdb/internal.h"

#include <dlfcn.h>
#include <malloc.h>
#include <stdlib.h>
#include <unwind.h>

/* bytes that the planner allocates between two checks of the query's deadline and memory limit */
#define CHECK_BYTES ((int64_t)4 << 20)
/* smaller allocations count as this size toward CHECK_BYTES, so that loops that allocate little are checked too */
#define LEAST_BYTES ((size_t)1 << 10)
/* Bytes that the planner may allocate before the next attempt to stop it, if DuckDB could not have recovered from an
 * exception in the current allocation. The number of KiB is prime, so that the attempts do not keep hitting the same
 * allocation in a loop. */
#define RETRY_BYTES ((int64_t)61 << 10)
#define GRACE_BYTES (4 * CHECK_BYTES)  /* bytes that DuckDB may allocate unchecked while it reports a failure */
#define CHARGE_BYTES ((size_t)1 << 20) /* the planner's memory is charged to the user in steps of at least this size */
#define LARGE_BYTES ((size_t)8 << 20)  /* plans up to this size are allowed even if the process is low on memory */

/* Declares the replacements for C++'s operator new and operator delete, which CMakeLists.txt exports. The definitions
 * are weak, because a fuzzer's runtime provides its own. */
#define OPERATOR(symbol) __asm__(symbol) __attribute__((weak, used, visibility("default")))
void *kl_duckdb__new(size_t size) OPERATOR("_Znwm");
void *kl_duckdb__new_nothrow(size_t size, const void *tag) OPERATOR("_ZnwmRKSt9nothrow_t");
void kl_duckdb__delete(void *p) OPERATOR("_ZdlPv");
void kl_duckdb__delete_sized(void *p, size_t size) OPERATOR("_ZdlPvm");

static __thread struct kl_duckdb *planning;

/* Throws std::bad_alloc. Any caller of the operators has already loaded libstdc++. */
static void throw_bad_alloc(void) {
    void *library = dlopen("libstdc++.so.6", RTLD_LAZY | RTLD_NOLOAD);
    KL_ASSERT(library != NULL);
    void (*throw_it)(void) = (void (*)(void))dlsym(library, "_ZSt17__throw_bad_allocv");
    KL_ASSERT(throw_it != NULL);
    throw_it();
}

/* The innermost of these DuckDB functions on the call stack determines whether an allocation may fail. Outside all of
 * them it must not fail, because DuckDB's C interface, its commit and the start of its executor are not
 * exception-safe. */
static struct phase {
    bool may_fail;
    const char *symbol;
    void *start;
} phases[] = {
    {.may_fail = true,
        .symbol = "_ZN6duckdb6Parser10ParseQueryERKNSt7__cxx1112basic_stringIcSt11char_traitsIcESaIcEEE"},
    {.may_fail = true,
        .symbol = "_ZN6duckdb13ClientContext31CreatePreparedStatementInternalERNS_17ClientContextLockERKNSt7__cxx1112ba"
                  "sic_stringIcSt11char_traitsIcESaIcEEENS_10unique_ptrINS_12SQLStatementESt14default_deleteISC_ELb1EEE"
                  "NS_12optional_ptrISt13unordered_mapIS8_NS_18BoundParameterDataENS_33CaseInsensitiveStringHashFunctio"
                  "nENS_29CaseInsensitiveStringEqualityESaISt4pairIS9_SI_EEELb1EEE"},
    {.may_fail = true, .symbol = "_ZN6duckdb12MetaPipeline5BuildERNS_16PhysicalOperatorE"},
    {.may_fail = false, .symbol = "_ZN6duckdb15MetaTransaction14GetTransactionERNS_16AttachedDatabaseE"},
};

enum kl_rc kl_duckdb__planning_init(void *library, struct kl_err *err) {
    for (size_t i = 0; i < KL_LEN(phases); i++) {
        phases[i].start = dlsym(library, phases[i].symbol);
        if (phases[i].start == NULL) {
            kl_fail(err, KL_E_INTERNAL, "the analytical engine has no function %s", phases[i].symbol);
            kl_err_hint(
                err, "This libduckdb.so is not the version that the server was built for. Run scripts/setup.sh.");
            return KL_E_INTERNAL;
        }
    }
    return KL_OK;
}

struct stack_walk {
    const void *caller; /* the return address of operator new */
    bool has_reached_caller;
    bool may_fail;
};

/* Examines one stack frame, starting with the innermost, until it finds one of the phases. */
static _Unwind_Reason_Code find_phase(struct _Unwind_Context *frame, void *ctx) {
    struct stack_walk *w = ctx;
    for (size_t i = 0; i < KL_LEN(phases); i++) {
        if (_Unwind_GetRegionStart(frame) == (uintptr_t)phases[i].start) {
            w->may_fail = phases[i].may_fail;
            return _URC_END_OF_STACK;
        }
    }
    return _URC_NO_REASON;
}

static bool has_prefix(const char *symbol, const char *const *prefixes) {
    while (*prefixes != NULL && !kl_slice_starts_with(kl_slice_str(symbol), kl_slice_str(*prefixes))) {
        prefixes++;
    }
    return *prefixes != NULL;
}

/* Examines one stack frame, starting with the innermost, until it finds the first function outside the C++ standard
 * library. An allocation may throw only if DuckDB exports that function, because RocksDB and the libraries inside
 * DuckDB, such as RE2, are not exception-safe. */
static _Unwind_Reason_Code find_allocator(struct _Unwind_Context *frame, void *ctx) {
    static const char *const standard[] = {"_ZNSt", "_ZNKSt", "_ZSt", NULL};
    static const char *const duckdb[] = {"_ZN6duckdb", "_ZNK6duckdb", NULL};
    struct stack_walk *w = ctx;
    const char *next = (const char *)_Unwind_GetIP(frame);
    w->has_reached_caller |= next == w->caller;
    if (!w->has_reached_caller) {
        return _URC_NO_REASON;
    }
    Dl_info info;
    const char *symbol = dladdr(next - 1, &info) != 0 && info.dli_sname != NULL ? info.dli_sname : "";
    w->may_fail = has_prefix(symbol, duckdb);
    return has_prefix(symbol, standard) ? _URC_NO_REASON : _URC_END_OF_STACK;
}

/* Returns true if DuckDB can recover from an exception in the allocation by the code at `caller`. The phase is checked
 * first, because dladdr() scans all symbols of a library, and a phase that must not fail can allocate millions of
 * times. */
static bool can_recover(const void *caller) {
    struct stack_walk phase = {0}, allocator = {.caller = caller};
    _Unwind_Backtrace(find_phase, &phase);
    if (phase.may_fail) {
        _Unwind_Backtrace(find_allocator, &allocator);
    }
    return allocator.may_fail;
}

/* Checks whether the planner may continue and allocate `size` more bytes, and charges the user for them. */
static enum kl_rc check(struct kl_duckdb *d, size_t size, struct kl_err *err) {
    struct kl_charge *charge = d->query->charge;
    size_t bytes = (size_t)KL_MAX(d->planner.bytes, 0) + size;
    KL_TRY(kl_duckdb__check(d, err));
    if (bytes <= d->planner.charged + CHARGE_BYTES) {
        return KL_OK;
    }
    if (bytes > LARGE_BYTES && !kl_process_may_grow(size + CHECK_BYTES)) {
        return kl_fail(err, KL_E_MEMORY_LOW, KL_DUCKDB__MEMORY_LOW);
    }
    if (charge != NULL ? !kl_charge_add(charge, bytes - d->planner.charged) : bytes > d->options.memory_bytes) {
        return kl_fail(err, KL_E_TOO_LARGE, KL_DUCKDB__TOO_LARGE);
    }
    d->planner.charged = bytes;
    return KL_OK;
}

/* Returns true if an allocation by the code at `caller` must throw in order to stop the planner. The reason is then in
 * d->failure. */
static bool must_fail(struct kl_duckdb *d, size_t size, const void *caller) {
    d->planner.unchecked += (int64_t)KL_MAX(size, LEAST_BYTES);
    bool is_fault = kl_fault("duck.allocate");
    if (d->planner.unchecked < CHECK_BYTES && !is_fault) {
        return false;
    }
    struct kl_err err = {0};
    enum kl_rc rc = is_fault ? kl_fail(&err, KL_E_TOO_LARGE, "fault point duck.allocate") : check(d, size, &err);
    if (rc == KL_OK || !can_recover(caller)) {
        d->planner.unchecked = rc == KL_OK ? 0 : CHECK_BYTES - RETRY_BYTES;
        return false;
    }
    d->failure = err;
    d->planner.unchecked = -GRACE_BYTES;
    d->planner.stopped = true;
    d->broken = true; /* DuckDB does not promise a consistent state after std::bad_alloc, so recreate the instance */
    return true;
}

#ifdef __SANITIZE_THREAD__
void AnnotateIgnoreWritesBegin(const char *file, int line);
void AnnotateIgnoreWritesEnd(const char *file, int line);

/* Allocates without recording a write. ThreadSanitizer cannot see how RocksDB publishes a new memtable, so every read
 * of it would race with its allocation. A suppression matches only until the sanitizer discards that stack. */
static void *library_malloc(size_t size) {
    AnnotateIgnoreWritesBegin(__FILE__, __LINE__);
    void *p = malloc(size);
    AnnotateIgnoreWritesEnd(__FILE__, __LINE__);
    return p;
}
#else
#define library_malloc malloc
#endif

void *kl_duckdb__new_nothrow(size_t size, const void *tag) {
    void *p = library_malloc(KL_MAX(size, (size_t)1));
    if (planning != NULL) {
        planning->planner.bytes += (int64_t)malloc_usable_size(p);
    }
    return p;
}

void *kl_duckdb__new(size_t size) {
    bool fails = planning != NULL && must_fail(planning, size, __builtin_return_address(0));
    void *p = fails ? NULL : kl_duckdb__new_nothrow(size, NULL);
    if (p == NULL) {
        throw_bad_alloc();
    }
    return p;
}

void kl_duckdb__delete(void *p) {
    if (planning != NULL) {
        planning->planner.bytes -= (int64_t)malloc_usable_size(p);
    }
    free(p);
}

void kl_duckdb__delete_sized(void *p, size_t size) { kl_duckdb__delete(p); }

void kl_duckdb__planning_begin(struct kl_duckdb *d) {
    d->planner.unchecked = 0;
    d->planner.stopped = false;
    planning = d;
}

bool kl_duckdb__planning_end(struct kl_duckdb *d) {
    planning = NULL;
    return !d->planner.stopped;
}

void kl_duckdb__planning_release(struct kl_duckdb *d) {
    if (d->query->charge != NULL) {
        kl_charge_sub(d->query->charge, d->planner.charged);
    }
    d->planner.bytes = 0;
    d->planner.charged = 0;
}

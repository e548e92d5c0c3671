/* An arena is a list of chunks, newest first. An allocation advances `cur` toward `end` in the newest chunk. Chunk
 * sizes double from 4 KiB to 1 MiB.
 *
 * An allocation that is large relative to the next chunk gets a separate "big block", so that the rest of the current
 * chunk is not wasted. A big block is linked to the chunk that was newest at the time, and records the value of `cur`.
 * It also advances `cur` by one step, so that marks taken before and after it differ.
 *
 * Rewinding frees the chunks that were added since the mark, except the oldest of them, which is emptied and becomes
 * the newest chunk. Otherwise a loop that crosses the end of a chunk in each iteration would allocate a chunk each
 * time.
 *
 * Invariants: `used` is the total size of all chunks and big blocks including their headers, and never exceeds the
 * limit. `cur` and `end` are 16-byte aligned and point into `head`, or are NULL if there is no chunk. Under
 * AddressSanitizer, all unallocated memory is poisoned, so that a use after a rewind is detected. An arena has one
 * owner at a time. */
#include "base/arena_release.h"
#include "base/internal.h"
#include "base/mem.h"

#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>

#ifdef __SANITIZE_ADDRESS__
#include <sanitizer/asan_interface.h>
#define POISON(p, n) ASAN_POISON_MEMORY_REGION((p), (n))
#define UNPOISON(p, n) ASAN_UNPOISON_MEMORY_REGION((p), (n))
#define SPARES_MAX 0 /* reuse would hide a use after free */
#else
#define POISON(p, n) ((void)0)
#define UNPOISON(p, n) ((void)0)
#define SPARES_MAX 64
#endif

#define DEFAULT_LIMIT ((size_t)64 << 20)
#define FIRST_CHUNK ((size_t)4 << 10)
#define LARGEST_CHUNK ((size_t)1 << 20)
#define LARGEST_REUSED ((size_t)64 << 10)
#define STEP ((size_t)16)

struct big_block {
    struct big_block *older;
    size_t size;        /* size in bytes, including this header */
    char *allocated_at; /* the arena's allocation pointer (`cur`) when this block was allocated */
    void *unused_;      /* keeps the payload 16-byte aligned */
};

struct kl_arena_chunk {
    struct kl_arena_chunk *older;
    /* large allocations that got their own block while this chunk was the newest; newest first */
    struct big_block *bigs;
    size_t size;    /* size in bytes, including this header */
    size_t unused_; /* keeps the payload 16-byte aligned */
};

static_assert(sizeof(struct big_block) % 16 == 0, "payload alignment");
static_assert(sizeof(struct kl_arena_chunk) % 16 == 0, "payload alignment");

/* Unused chunks of the first size. Most arenas need only one, which is too large for malloc's cache per thread. */
static thread_local struct {
    struct kl_arena_chunk *first;
    size_t room; /* number of chunks that may still be added */
} spares;

void kl_arena_keep_spares(bool keeps) {
    while (spares.first != NULL) {
        struct kl_arena_chunk *c = spares.first;
        spares.first = c->older;
        free(c);
    }
    spares.room = keeps ? SPARES_MAX : 0;
}

static void *take_memory(size_t size) {
    struct kl_arena_chunk *c = size == FIRST_CHUNK ? spares.first : NULL;
    if (c == NULL) {
        return malloc(size);
    }
    spares.first = c->older;
    spares.room++;
    return c;
}

static void return_memory(void *p, size_t size) {
    if (size != FIRST_CHUNK || spares.room == 0) {
        free(p);
        return;
    }
    struct kl_arena_chunk *c = p;
    c->older = spares.first;
    spares.first = c;
    spares.room--;
}

static size_t budget_left(const struct kl_arena *a) {
    size_t limit = a->limit ? a->limit : DEFAULT_LIMIT;
    return limit > a->used ? limit - a->used : 0;
}

/* Records the cause of a failed allocation for kl_fail_memory, and returns NULL. */
static void *refuse(enum kl_base__refusal cause) {
    kl_base__last_refusal = cause;
    return NULL;
}

/* Allocates memory and counts it against the arena's memory budget. Returns NULL if the budget is exceeded or malloc
 * fails. */
static void *alloc_charged(struct kl_arena *a, size_t size) {
    if (a->charge && !kl_charge_add(a->charge, size)) {
        return NULL;
    }
    void *p = take_memory(size);
    if (p) {
        a->used += size;
    } else if (a->charge) {
        kl_charge_sub(a->charge, size);
    }
    return p ? p : refuse(KL_BASE__NO_SYSTEM_MEMORY);
}

static void free_charged(struct kl_arena *a, void *p, size_t size) {
    a->used -= size;
    return_memory(p, size);
    if (a->charge) {
        kl_charge_sub(a->charge, size);
    }
}

static size_t next_chunk_size(const struct kl_arena *a) {
    if (!a->head) {
        return FIRST_CHUNK;
    }
    return KL_MIN(KL_MAX(a->head->size * 2, FIRST_CHUNK), LARGEST_CHUNK);
}

static void use_chunk(struct kl_arena *a, struct kl_arena_chunk *c) {
    a->head = c;
    a->cur = (char *)(c + 1);
    a->end = (char *)c + c->size;
    POISON(a->cur, (size_t)(a->end - a->cur));
}

/* Adds a chunk with space for `size` bytes. The chunk is smaller than usual if the arena is close to its limit. Returns
 * false on failure. */
static bool add_chunk(struct kl_arena *a, size_t size) {
    size_t want = next_chunk_size(a);
    size_t left = budget_left(a) / STEP * STEP;
    if (left < sizeof(struct kl_arena_chunk) + size) {
        refuse(KL_BASE__OVER_LIMIT);
        return false;
    }
    want = KL_MIN(KL_MAX(want, sizeof(struct kl_arena_chunk) + size), left);
    struct kl_arena_chunk *c = alloc_charged(a, want);
    if (!c) {
        return false;
    }
    *c = (struct kl_arena_chunk){.older = a->head, .size = want};
    use_chunk(a, c);
    return true;
}

/* Allocates a separate block for a large request, and links it to the newest chunk. Returns NULL on failure. */
static void *alloc_big(struct kl_arena *a, size_t size) {
    if ((size_t)(a->end - a->cur) < STEP && !add_chunk(a, STEP)) {
        return NULL;
    }
    size_t left = budget_left(a);
    if (left < sizeof(struct big_block) || size > left - sizeof(struct big_block)) {
        return refuse(KL_BASE__OVER_LIMIT);
    }
    struct big_block *big = alloc_charged(a, sizeof *big + size);
    if (!big) {
        return NULL;
    }
    big->size = sizeof *big + size;
    big->allocated_at = a->cur;
    big->older = a->head->bigs;
    a->head->bigs = big;
    a->cur += STEP;
    return big + 1;
}

/* Frees the chunk's separately allocated large blocks that were allocated when the arena's position was at or after
 * `since`. */
static void free_bigs(struct kl_arena *a, struct kl_arena_chunk *c, const char *since) {
    while (c->bigs && c->bigs->allocated_at >= since) {
        struct big_block *big = c->bigs;
        c->bigs = big->older;
        free_charged(a, big, big->size);
    }
}

static void free_chunk(struct kl_arena *a, struct kl_arena_chunk *c) {
    free_bigs(a, c, (char *)c);
    free_charged(a, c, c->size);
}

void kl_arena_init(struct kl_arena *a, size_t limit) { *a = (struct kl_arena){.limit = limit}; }

void kl_arena_deinit(struct kl_arena *a) {
    for (struct kl_arena_chunk *c = a->head, *older; c; c = older) {
        older = c->older;
        free_chunk(a, c);
    }
    KL_ASSERT(a->used == 0);
    a->head = NULL;
    a->cur = a->end = NULL;
}

void kl_arena_reset(struct kl_arena *a) {
    struct kl_arena_chunk *kept = NULL;
    for (struct kl_arena_chunk *c = a->head, *older; c; c = older) {
        older = c->older;
        free_bigs(a, c, (char *)c);
        struct kl_arena_chunk *to_free = c;
        if (c->size <= LARGEST_REUSED && (!kept || c->size > kept->size)) {
            to_free = kept;
            kept = c;
        }
        if (to_free) {
            free_chunk(a, to_free);
        }
    }
    a->head = NULL;
    a->cur = a->end = NULL;
    if (kept) {
        kept->older = NULL;
        use_chunk(a, kept);
    }
}

void *kl_arena_alloc(struct kl_arena *a, size_t size) {
    if (size > SIZE_MAX / 2) {
        return refuse(KL_BASE__OVER_LIMIT);
    }
    size_t rounded = (KL_MAX(size, (size_t)1) + STEP - 1) / STEP * STEP;
    if (rounded > (size_t)(a->end - a->cur)) {
        if (rounded > next_chunk_size(a) / 4) {
            return alloc_big(a, rounded);
        }
        if (!add_chunk(a, rounded)) {
            return NULL;
        }
    }
    char *p = a->cur;
    a->cur += rounded;
    UNPOISON(p, size);
    return p;
}

void *kl_arena_calloc(struct kl_arena *a, size_t count, size_t size) {
    size_t total;
    if (__builtin_mul_overflow(count, size, &total)) {
        return refuse(KL_BASE__OVER_LIMIT);
    }
    void *p = kl_arena_alloc(a, total);
    if (p) {
        memset(p, 0, total);
    }
    return p;
}

struct kl_slice kl_arena_dup(struct kl_arena *a, struct kl_slice s) {
    char *p = s.len < SIZE_MAX ? kl_arena_alloc(a, s.len + 1) : NULL;
    if (!p) {
        return KL_SLICE_NONE;
    }
    if (s.len) {
        memcpy(p, s.ptr, s.len);
    }
    p[s.len] = '\0';
    return kl_slice(p, s.len);
}

char *kl_arena_printf(struct kl_arena *a, const char *fmt, ...) {
    va_list ap, again;
    va_start(ap, fmt);
    va_copy(again, ap);
    int n = vsnprintf(NULL, 0, fmt, ap);
    va_end(ap);
    char *p = n < 0 ? NULL : kl_arena_alloc(a, (size_t)n + 1);
    if (p) {
        vsnprintf(p, (size_t)n + 1, fmt, again);
    }
    va_end(again);
    return p;
}

/* Returns true if `p` points into the chunk or into one of its big blocks. */
static bool owns(const struct kl_arena_chunk *c, const void *p) {
    const struct big_block *big = c->bigs;
    while (big != NULL && (uintptr_t)p - (uintptr_t)big >= big->size) {
        big = big->older;
    }
    return big != NULL || (uintptr_t)p - (uintptr_t)c < c->size;
}

void kl_arena_release_before(struct kl_arena *a, const void *p) {
    struct kl_arena_chunk *kept = a->head;
    while (!owns(kept, p)) {
        kept = kept->older;
        KL_ASSERT(kept != NULL);
    }
    while (kept->older != NULL) {
        struct kl_arena_chunk *c = kept->older;
        kept->older = c->older;
        free_chunk(a, c);
    }
}

struct kl_arena_mark kl_arena_mark(struct kl_arena *a) {
    return (struct kl_arena_mark){a->head, a->cur};
}

void kl_arena_rewind(struct kl_arena *a, struct kl_arena_mark mark) {
    if (a->head == mark.head) {
        if (a->head) {
            KL_ASSERT(mark.cur <= a->cur);
            free_bigs(a, a->head, mark.cur);
            POISON(mark.cur, (size_t)(a->cur - mark.cur));
            a->cur = mark.cur;
        }
        return;
    }
    while (a->head->older != mark.head) {
        struct kl_arena_chunk *c = a->head;
        a->head = c->older;
        KL_ASSERT(a->head);
        free_chunk(a, c);
    }
    free_bigs(a, a->head, (char *)a->head);
    if (mark.head) {
        free_bigs(a, mark.head, mark.cur);
        POISON(mark.cur, (size_t)((char *)mark.head + mark.head->size - mark.cur));
    }
    use_chunk(a, a->head);
}

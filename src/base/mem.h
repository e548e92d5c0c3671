/* Memory allocation. The kl_x* functions are for sizes that the program itself determines, and abort the process if
 * memory runs out. If a client or peer controls the size, use an arena or a kl_buf, which have a limit and report
 * failure.
 *
 * struct kl_arena is a bump allocator that allocates from chunks and frees everything at once. Allocations are aligned
 * to 16 bytes. An arena is not thread-safe, and has one owner at a time. */
#ifndef KL_BASE_MEM_H
#define KL_BASE_MEM_H

#include "base/assert.h"
#include "base/budget.h"
#include <stdarg.h>
#include <stdckdint.h>
#include <string.h>

/* Allocates like malloc, but never returns NULL. */
void *kl_xmalloc(size_t size);
/* Allocates zeroed memory like calloc, but never returns NULL. */
void *kl_xcalloc(size_t count, size_t size);
/* Resizes an allocation like realloc, but never returns NULL. */
void *kl_xrealloc(void *ptr, size_t size);
/* Returns a copy of a C string. The caller frees it. */
char *kl_xstrdup(const char *s);
/* Returns a newly allocated string formatted as by printf. The caller frees it. */
char *kl_xprintf(const char *fmt, ...) KL_PRINTF(1, 2);

/* Grows `ptr`, a heap array with capacity `cap`, so that it holds at least `need` elements. Updates `cap`. Aborts the
 * process if the size overflows, or if the type of `cap` cannot hold the new capacity. */
#define KL_GROW(ptr, cap, need)                                                                                        \
    do {                                                                                                               \
        size_t kl_need_ = (size_t)(need), kl_bytes_;                                                                   \
        if (kl_need_ > (size_t)(cap)) {                                                                                \
            KL_MUST(!ckd_add(&(cap), KL_MAX(kl_need_, (size_t)(cap)*2 + 8), 0));                                       \
            KL_MUST(!ckd_mul(&kl_bytes_, (cap), sizeof(*(ptr))));                                                      \
            (ptr) = kl_xrealloc((ptr), kl_bytes_);                                                                     \
        }                                                                                                              \
    } while (0)

struct kl_arena_chunk;
struct kl_arena {
    struct kl_arena_chunk *head; /* newest chunk */
    char *cur, *end;
    size_t used;  /* total size of all chunks in bytes */
    size_t limit; /* maximum total size in bytes; 0 means 64 MiB */
    /* Account in the memory budget (budget.h) that the arena's memory counts against, or NULL. Change it only while the
     * arena is new or was just reset. */
    struct kl_charge *charge;
};

/* Initializes an empty arena that may use up to `limit` bytes. */
void kl_arena_init(struct kl_arena *a, size_t limit);
/* Frees all memory of the arena. */
void kl_arena_deinit(struct kl_arena *a);
/* Declares an arena that is freed when it goes out of scope. Call kl_arena_init in the next statement. */
#define kl_auto_arena __attribute__((cleanup(kl_arena_deinit))) struct kl_arena
/* Makes the calling thread keep up to 256 KiB of freed arena memory for reuse. It must pass false before it exits. */
void kl_arena_keep_spares(bool keeps);
/* Frees all allocations, but keeps one chunk of at most 64 KiB for reuse. */
void kl_arena_reset(struct kl_arena *a);
/* Allocates uninitialized memory. Returns NULL if the arena's limit or budget is exceeded. */
void *kl_arena_alloc(struct kl_arena *a, size_t size);
/* Allocates a zeroed array. Returns NULL if the size overflows, or the arena's limit or budget is exceeded. */
void *kl_arena_calloc(struct kl_arena *a, size_t count, size_t size);
/* Copies a slice into the arena, and adds a NUL that the length excludes. The result's ptr is NULL if the arena is
 * full. */
struct kl_slice kl_arena_dup(struct kl_arena *a, struct kl_slice s);
/* Formats a string in the arena as by printf. Returns NULL if the arena is full. */
char *kl_arena_printf(struct kl_arena *a, const char *fmt, ...) KL_PRINTF(2, 3);
#define KL_ARENA_NEW(arena, type) ((type *)kl_arena_calloc((arena), 1, sizeof(type)))
#define KL_ARENA_ARRAY(arena, type, n) ((type *)kl_arena_calloc((arena), (n), sizeof(type)))

/* A saved position in an arena. Rewinding to it frees everything that was allocated later, so that a scan can evaluate
 * each of a million rows in the same few bytes. */
struct kl_arena_mark {
    struct kl_arena_chunk *head;
    char *cur;
};
/* Returns the current position of the arena, for kl_arena_rewind. */
struct kl_arena_mark kl_arena_mark(struct kl_arena *a);
/* Frees everything that was allocated since `mark` was taken. */
void kl_arena_rewind(struct kl_arena *a, struct kl_arena_mark mark);

/* Implements kl_autofree, which frees a pointer when it goes out of scope: `kl_autofree char *p = ...;` */
static inline void kl_free_ptr_(void *p) {
    void **pp = p;
    extern void free(void *);
    free(*pp);
}
#define kl_autofree __attribute__((cleanup(kl_free_ptr_)))

#endif

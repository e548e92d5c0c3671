/* Assertions and small utility macros. Assertions stay enabled in release builds, so that a violated invariant stops
 * the process before corrupt data reaches the disk. */
#ifndef KL_BASE_ASSERT_H
#define KL_BASE_ASSERT_H

#include <stddef.h>
#include <stdint.h>

/* Prints the source location and a message to standard error, and aborts the process. Any thread. */
[[noreturn]] void kl_panic(const char *file, int line, const char *message);

/* Aborts the process unless the condition holds. The condition only reads, so the program is the same without it. */
#define KL_ASSERT(cond) ((cond) ? (void)0 : kl_panic(__FILE__, __LINE__, #cond))
/* Makes a call whose effect the program needs, and aborts the process unless `succeeded`, which tests its result, is
 * true. Use it only if neither an input nor a peer can make the call fail. */
#define KL_MUST(succeeded) ((succeeded) ? (void)0 : kl_panic(__FILE__, __LINE__, #succeeded))
#define KL_UNREACHABLE() kl_panic(__FILE__, __LINE__, "unreachable")
#define KL_LEN(array) (sizeof(array) / sizeof((array)[0]))
/* These evaluate each argument once, so they are not constant expressions. */
#define KL_MIN(a, b) KL__CHOOSE(a, <, b, KL_UNIQUE(first_), KL_UNIQUE(second_))
#define KL_MAX(a, b) KL__CHOOSE(a, >, b, KL_UNIQUE(first_), KL_UNIQUE(second_))
/* NOLINTBEGIN(bugprone-macro-parentheses): x and y are identifiers */
#define KL__CHOOSE(a, op, b, x, y)                                                                                     \
    ({                                                                                                                 \
        const typeof(true ? (a) : (b)) x = (a), y = (b);                                                               \
        x op y ? x : y;                                                                                                \
    })
/* NOLINTEND(bugprone-macro-parentheses) */
/* Expands to a new identifier, so that a macro's variable cannot shadow another one. */
#define KL_UNIQUE(prefix) KL__PASTE(prefix, __COUNTER__)
#define KL__PASTE(a, b) KL__PASTE_TOKENS(a, b)
#define KL__PASTE_TOKENS(a, b) a##b
#define KL_PRINTF(fmt, args) __attribute__((format(printf, fmt, args)))
#define KL_CONTAINER_OF(ptr, type, member) ((type *)((char *)(ptr)-offsetof(type, member)))

#endif

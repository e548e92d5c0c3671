/* Heap allocation functions that abort the process instead of returning NULL. */
#include "base/mem.h"

#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>

static void *checked(void *p) {
    if (!p) {
        kl_panic(__FILE__, __LINE__, "out of memory");
    }
    return p;
}

void *kl_xmalloc(size_t size) { return checked(malloc(size ? size : 1)); }

void *kl_xcalloc(size_t count, size_t size) { return checked(count && size ? calloc(count, size) : calloc(1, 1)); }

void *kl_xrealloc(void *ptr, size_t size) { return checked(realloc(ptr, size ? size : 1)); }

char *kl_xstrdup(const char *s) { return checked(strdup(s)); }

char *kl_xprintf(const char *fmt, ...) {
    char *text = NULL;
    va_list ap;
    va_start(ap, fmt);
    int n = vasprintf(&text, fmt, ap);
    va_end(ap);
    return checked(n < 0 ? NULL : text);
}

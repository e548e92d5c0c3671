/* Local copies of two variables of the C library. Debian compiles libraft.a for programs, so it expects them at a fixed
 * distance from its code, which does not hold in a shared library. The linker's --wrap redirects it here. */
#include <stdio.h>

extern FILE *__real_stderr;
FILE *__wrap_stderr;
const char *__wrap___progname = "libkalamdb";

__attribute__((constructor)) static void copy_stderr(void) { __wrap_stderr = __real_stderr; }

/* Forwards the library's operator new and operator delete to those of the process, which RocksDB uses. kv/env.cc and
 * RocksDB free each other's objects. The linker's --wrap redirects the calls here from the operators of
 * duckdb/planning.c, which the library does not export. Any thread. */
#include <dlfcn.h>
#include <stddef.h>

void *kl_embed__new(size_t size) __asm__("__wrap__Znwm");
void kl_embed__delete(void *p) __asm__("__wrap__ZdlPv");
void kl_embed__delete_sized(void *p, size_t size) __asm__("__wrap__ZdlPvm");

static void *(*process_new)(size_t size);
static void (*process_delete)(void *p);

/* The priority makes this run before the initializers of C++ objects. */
__attribute__((constructor(101))) static void find_operators(void) {
    process_new = (void *(*)(size_t))dlsym(RTLD_DEFAULT, "_Znwm");
    process_delete = (void (*)(void *))dlsym(RTLD_DEFAULT, "_ZdlPv");
}

void *kl_embed__new(size_t size) { return process_new(size); }

void kl_embed__delete(void *p) { process_delete(p); }

void kl_embed__delete_sized(void *p, size_t size) { process_delete(p); }

/* Runs one test file of a unit test program: `unit sql/plan` calls the main() of sql/test_plan.c.
 *
 * The build renames the main() of each file and lists the files in FILES_DEF. A test receives its own name as argv[0],
 * and can start a copy of itself by executing /proc/self/exe with that name. */
#include <stdio.h>
#include <string.h>

#define UNIT_FILE(name, function) int function(int argc, char **argv);
#include FILES_DEF
#undef UNIT_FILE

static const struct {
    const char *name;
    int (*run)(int argc, char **argv);
} files[] = {
#define UNIT_FILE(name, function) {name, function},
#include FILES_DEF
};

int main(int argc, char **argv) {
    size_t n_files = sizeof files / sizeof files[0];
    for (int arg = 0; arg < argc && arg < 2; arg++) {
        for (size_t i = 0; i < n_files; i++) {
            if (strcmp(argv[arg], files[i].name) == 0) {
                return files[i].run(argc - arg, argv + arg);
            }
        }
    }
    fprintf(stderr, "usage: %s FILE, where FILE is one of:\n", argv[0]);
    for (size_t i = 0; i < n_files; i++) {
        fprintf(stderr, "  %s\n", files[i].name);
    }
    return 2;
}

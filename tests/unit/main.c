/* Runs one test file of a unit test program: `unit sql/plan` calls the main() of sql/test_plan.c.
 *
 * The build renames the main() of each file and lists the files in FILES_DEF. A test receives its own name as argv[0],
 * and can start a copy of itself by executing /proc/self/exe with that name. */
#include "base/self_check.h"
#include "os/os.h"

#include <glob.h>
#include <setjmp.h>
#include <stdarg.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <cmocka.h>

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

/* Removes the files and directories in KL_TEST_TMP that are named after this process, such as a store's reserve file.
 * A later run has another process ID and would never reuse them. */
static void remove_temporary_files(void) {
    static const char *const endings[] = {"", "[.-]*"};
    for (size_t i = 0; i < KL_LEN(endings); i++) {
        kl_autofree char *pattern = kl_xprintf("%s/*-%d%s", KL_TEST_TMP, (int)getpid(), endings[i]);
        glob_t found = {0};
        glob(pattern, 0, NULL, &found);
        for (size_t k = 0; k < found.gl_pathc; k++) {
            if (unlink(found.gl_pathv[k]) != 0) {
                kl_dir_discard(found.gl_pathv[k]);
            }
        }
        globfree(&found);
    }
}

int main(int argc, char **argv) {
    /* The runner sets this variable for `make test`. The cmocka of Debian 12 does not read it. */
    cmocka_set_skip_filter(getenv("CMOCKA_SKIP_FILTER"));
    kl_thread_violation_aborts = true;
    kl_backstop_scale = KL_TEST_BACKSTOP_SCALE;

    size_t n_files = sizeof files / sizeof files[0];
    for (int arg = 0; arg < argc && arg < 2; arg++) {
        for (size_t i = 0; i < n_files; i++) {
            if (strcmp(argv[arg], files[i].name) == 0) {
                int status = files[i].run(argc - arg, argv + arg);
                if (status == 0) {
                    remove_temporary_files();
                }
                return status;
            }
        }
    }
    fprintf(stderr, "usage: %s FILE, where FILE is one of:\n", argv[0]);
    for (size_t i = 0; i < n_files; i++) {
        fprintf(stderr, "  %s\n", files[i].name);
    }
    return 2;
}

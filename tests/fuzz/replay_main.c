/* Runs a fuzz target on saved inputs, so that every build can replay the corpora without libFuzzer. One program
 * contains all targets, because linking one for each would slow down every build. CMake generates fuzz_targets.def.
 *
 * Usage: replay TARGET FILE_OR_DIRECTORY...
 *
 * Each regular file is one input. Directories are read in name order, without recursion. The exit status is 1 if a path
 * cannot be read, or if there are no inputs, because an empty corpus indicates a mistake. */
#include <dirent.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

#define KL_FUZZ_TARGET(name) int kl_fuzz_##name(const uint8_t *data, size_t size);
#include "fuzz_targets.def"
#undef KL_FUZZ_TARGET

static const struct target {
    const char *name;
    int (*run)(const uint8_t *data, size_t size);
} targets[] = {
#define KL_FUZZ_TARGET(name) {#name, kl_fuzz_##name},
#include "fuzz_targets.def"
#undef KL_FUZZ_TARGET
};

static const struct target *selected;
static size_t inputs;

/* Runs the fuzz target on one file. Returns 1 if the file cannot be read, otherwise 0. */
static int replay_file(const char *path) {
    FILE *f = fopen(path, "rb");
    if (f == NULL) {
        perror(path);
        return 1;
    }
    fseek(f, 0, SEEK_END);
    long size = ftell(f);
    rewind(f);
    /* Allocate the exact size, so that a sanitizer detects reads past the end. */
    uint8_t *data = malloc(size > 0 ? (size_t)size : 1);
    if (size < 0 || data == NULL || fread(data, 1, (size_t)size, f) != (size_t)size) {
        fprintf(stderr, "%s: cannot read the file\n", path);
        free(data);
        fclose(f);
        return 1;
    }
    fclose(f);
    selected->run(data, (size_t)size);
    free(data);
    inputs++;
    return 0;
}

/* Replays every regular file in the directory, and returns the number of read errors. */
static int replay_directory(const char *path) {
    struct dirent **entries;
    int failures = 0;
    int count = scandir(path, &entries, NULL, alphasort);
    if (count < 0) {
        perror(path);
        return 1;
    }
    for (int i = 0; i < count; i++) {
        char file[4096];
        struct stat st;
        int n = snprintf(file, sizeof(file), "%s/%s", path, entries[i]->d_name);
        if (n > 0 && (size_t)n < sizeof(file) && stat(file, &st) == 0 && S_ISREG(st.st_mode)) {
            failures += replay_file(file);
        }
        free(entries[i]);
    }
    free(entries);
    return failures;
}

int main(int argc, char **argv) {
    for (size_t i = 0; argc > 1 && i < sizeof(targets) / sizeof(targets[0]); i++) {
        if (strcmp(argv[1], targets[i].name) == 0) {
            selected = &targets[i];
        }
    }
    if (selected == NULL) {
        fprintf(stderr, "usage: replay TARGET FILE_OR_DIRECTORY...\nTARGET is a name such as %s.\n", targets[0].name);
        return 2;
    }

    int failures = 0;
    for (int i = 2; i < argc; i++) {
        struct stat st;
        if (stat(argv[i], &st) != 0) {
            perror(argv[i]);
            failures++;
        } else {
            failures += S_ISDIR(st.st_mode) ? replay_directory(argv[i]) : replay_file(argv[i]);
        }
    }
    printf("%zu inputs replayed\n", inputs);
    return failures > 0 || inputs == 0;
}

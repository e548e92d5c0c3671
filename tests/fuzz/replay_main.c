/* Runs a fuzz target on saved inputs, so that every build can replay the corpora without libFuzzer.
 *
 * Usage: replay FILE_OR_DIRECTORY...
 *
 * Each regular file is one input. Directories are read in name order, without recursion. The exit status is 1 if a path
 * cannot be read, or if there are no inputs, because an empty corpus indicates a mistake. */
#include <dirent.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size);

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
    LLVMFuzzerTestOneInput(data, (size_t)size);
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
    int failures = 0;
    for (int i = 1; i < argc; i++) {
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

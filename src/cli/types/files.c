/* Finds the source files that match a glob pattern. */
#include "cli/types/internal.h"

#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#define DEPTH_MAX 64

bool kl_types__has_extension(const char *path, const char *extension) {
    const char *dot = strrchr(path, '.');
    return dot != NULL && strcmp(dot, extension) == 0;
}

bool kl_types__matches(const char *pattern, const char *path) {
    for (; *pattern; pattern++, path++) {
        if (pattern[0] == '*' && pattern[1] == '*') {
            pattern += pattern[2] == '/' ? 3 : 2;
            for (; *path; path++) {
                /* for "**", try the rest of the glob pattern in this directory and in each subdirectory */
                if (kl_types__matches(pattern, path)) {
                    return true;
                }
                path += strcspn(path, "/");
                if (*path == '\0') {
                    break;
                }
            }
            return *pattern == '\0';
        }
        if (*pattern == '*') {
            size_t max_len = strcspn(path, "/");
            for (size_t n = 0; n <= max_len; n++) {
                if (kl_types__matches(pattern + 1, path + n)) {
                    return true;
                }
            }
            return false;
        }
        if (*path == '\0' || (*pattern == '?' ? *path == '/' : *pattern != *path)) {
            return false;
        }
    }
    return *path == '\0';
}

struct walk {
    const char *pattern;
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err);
    void *ctx;
};

static enum kl_rc walk_directory(const struct walk *w, const char *dir, int depth, struct kl_err *err);

static enum kl_rc walk_entry(const struct walk *w, const char *path, int depth, struct kl_err *err) {
    struct stat st;
    if (lstat(path, &st) != 0) {
        return KL_OK; /* the file was deleted during the scan */
    }
    if (S_ISDIR(st.st_mode)) {
        return walk_directory(w, path, depth + 1, err);
    }
    return kl_types__matches(w->pattern, path) ? w->visit(w->ctx, path, err) : KL_OK;
}

/* Visits the matching files in a directory and its subdirectories, in alphabetical order and up to DEPTH_MAX levels
 * deep. */
static enum kl_rc walk_directory(const struct walk *w, const char *dir, int depth, struct kl_err *err) {
    struct dirent **entries;
    const char *dir_name = dir[0] ? dir : ".";
    if (depth >= DEPTH_MAX) {
        return KL_OK;
    }
    int n = scandir(dir_name, &entries, NULL, alphasort);
    if (n < 0) {
        return kl_fail(err, KL_E_IO, "%s: %s", dir_name, strerror(errno));
    }
    enum kl_rc rc = KL_OK;
    for (int i = 0; i < n; i++) {
        const char *name = entries[i]->d_name;
        if (rc == KL_OK && name[0] != '.' && strcmp(name, "node_modules") != 0) {
            bool slash = dir[0] && dir[strlen(dir) - 1] != '/';
            char *path = kl_xprintf("%s%s%s", dir, slash ? "/" : "", name);
            rc = walk_entry(w, path, depth, err);
            free(path);
        }
        free(entries[i]);
    }
    free(entries);
    return rc;
}

enum kl_rc kl_types__each_file(const char *pattern,
    enum kl_rc (*visit)(void *ctx, const char *path, struct kl_err *err), void *ctx, struct kl_err *err) {
    struct stat st;
    if (strchr(pattern, '{') != NULL || (stat(pattern, &st) == 0 && S_ISDIR(st.st_mode))) {
        kl_fail(err, KL_E_INVALID_INPUT, "pattern \"%s\" has braces, or is a directory", pattern);
        kl_err_hint(err, "Write one pattern for each kind of file, such as \"src/**/*.ts\".");
        return KL_E_INVALID_INPUT;
    }

    struct walk w = {pattern, visit, ctx};
    size_t n = strcspn(pattern, "*?");
    while (n > 0 && pattern[n - 1] != '/') { /* start at the deepest directory that has no wildcard */
        n--;
    }
    char *dir = kl_xprintf("%.*s", (int)n, pattern);
    enum kl_rc rc = walk_directory(&w, dir, 0, err);
    free(dir);
    return rc;
}

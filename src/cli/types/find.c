/* Finds the queries in a program's source files: tagged templates such as client.sql`SELECT ...`, and the first
 * argument of calls such as client.watch('SELECT ...'), with or without a type argument.
 *
 * This is a heuristic scanner, not a TypeScript parser. It skips apparent queries on comment lines. An apparent query
 * inside a string is treated as a real one, and the server reports an error if it is invalid. */
#include "cli/types/internal.h"

#include <ctype.h>
#include <dirent.h>
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>

#define DEPTH_MAX 64

/* ---- scanning source text ---- */

/* Returns the position after the string or template literal that starts at `at`. */
static const char *skip_text(const char *at, const char *end, int depth);

/* Returns the position after the brace that closes a `${` expression, whose contents start at `at`. */
static const char *skip_value(const char *at, const char *end, int depth) {
    for (int open = 1; at < end && depth < DEPTH_MAX; at++) {
        if (*at == '\'' || *at == '"' || *at == '`') {
            at = skip_text(at, end, depth + 1) - 1;
        } else if (*at == '{') {
            open++;
        } else if (*at == '}' && --open == 0) {
            return at + 1;
        }
    }
    return end;
}

static const char *skip_text(const char *at, const char *end, int depth) {
    char quote = *at++;
    while (at < end && *at != quote) {
        if (*at == '\\' && at + 1 < end) {
            at += 2;
        } else if (quote == '`' && at[0] == '$' && at + 1 < end && at[1] == '{') {
            at = skip_value(at + 2, end, depth);
        } else {
            at++;
        }
    }
    return at < end ? at + 1 : end;
}

/* Appends the contents of the string or template literal at `at`, with $1, $2, ... for its interpolated values. Stores
 * their number in *ret_n, and returns the position after the literal. */
static const char *read_text(const char *at, const char *end, struct kl_buf *out, unsigned *ret_n) {
    unsigned n = 0;
    char quote = *at++;
    while (at < end && *at != quote) {
        if (*at == '\\' && at + 1 < end) {
            kl_buf_putc(out, at[1] == 'n' ? '\n' : at[1]);
            at += 2;
        } else if (quote == '`' && at[0] == '$' && at + 1 < end && at[1] == '{') {
            kl_buf_printf(out, "$%u", ++n);
            at = skip_value(at + 2, end, 0);
        } else {
            kl_buf_putc(out, *at++);
        }
    }
    *ret_n = n;
    return at < end ? at + 1 : end;
}

static bool in_comment(const char *begin, const char *at) {
    const char *line = at;
    while (line > begin && line[-1] != '\n') {
        line--;
    }
    line += strspn(line, " \t");
    return line[0] == '*' || (line[0] == '/' && (line[1] == '/' || line[1] == '*'));
}

/* Parses an optional type argument at `at`, and returns the position after it. Sets *ret to the name in <Name>, or to
 * an empty slice if the argument is absent or not a plain identifier. */
static const char *read_type(const char *at, const char *end, struct kl_slice *ret) {
    const char *from = at + 1;
    int open = 0;
    *ret = KL_SLICE_NONE;
    if (at == end || *at != '<') {
        return at;
    }
    do {
        if (*at == '<') {
            open++;
        } else if (*at == '>' && at[-1] != '=') {
            open--;
        }
    } while (++at < end && open > 0);
    if (open > 0) {
        return end;
    }
    struct kl_slice name = kl_slice_trim(kl_slice(from, (size_t)(at - from) - 1));
    bool plain = name.len > 0 && !isdigit((unsigned char)name.ptr[0]);
    for (size_t i = 0; i < name.len; i++) {
        plain = plain && (isalnum((unsigned char)name.ptr[i]) || name.ptr[i] == '_' || name.ptr[i] == '$');
    }
    *ret = plain ? name : KL_SLICE_NONE;
    return at;
}

static const char *skip_space(const char *at, const char *end) {
    while (at < end && isspace((unsigned char)*at)) {
        at++;
    }
    return at;
}

/* Reads the first argument of a call into `sql`, and returns the position after it. Leaves `sql` empty unless the
 * argument is a single literal that contains a query, rather than a table name, a concatenation or an interpolation. */
static const char *read_argument(const char *at, const char *end, struct kl_buf *sql) {
    unsigned n = 0;
    at = skip_space(at + 1, end);
    if (at == end || (*at != '\'' && *at != '"' && *at != '`')) {
        return at;
    }
    at = read_text(at, end, sql, &n);
    const char *after = skip_space(at, end);
    struct kl_slice query = kl_slice_trim(kl_buf_view(sql));
    bool whole = n == 0 && after < end && (*after == ',' || *after == ')');
    if (!whole || query.len == 0 || (!memchr(query.ptr, ' ', query.len) && !memchr(query.ptr, '\n', query.len))) {
        kl_buf_clear(sql);
    }
    return at;
}

/* Returns the position after the next name of a function that accepts a query, or NULL if there is none. */
static const char *find_call(const char *at, const char *end) {
    static const char *const names[] = {".sql", ".watch", ".events", "useLiveQuery"};
    for (; at < end; at++) {
        for (size_t i = 0; (*at == '.' || *at == 'u') && i < KL_LEN(names); i++) {
            size_t n = strlen(names[i]);
            if ((size_t)(end - at) > n && memcmp(at, names[i], n) == 0) {
                return at + n;
            }
        }
    }
    return NULL;
}

void kl_types__find(struct kl_slice source, kl_types_query_fn *on_query, void *ctx) {
    const char *at = source.ptr, *end = source.ptr + source.len;
    const char *counted = at;
    unsigned line = 1, n;
    struct kl_buf sql = {0};
    while ((at = find_call(at, end)) != NULL) {
        struct kl_slice type;
        const char *call = at, *text = read_type(at, end, &type);
        if (text == end || (*text != '`' && *text != '(') || in_comment(source.ptr, at)) {
            continue;
        }
        kl_buf_clear(&sql);
        at = *text == '`' ? read_text(text, end, &sql, &n) : read_argument(text, end, &sql);
        for (; counted < call; counted++) {
            line += *counted == '\n';
        }
        if (sql.len > 0) {
            on_query(ctx, kl_slice_trim(kl_buf_view(&sql)), type, line);
        }
    }
    kl_buf_deinit(&sql);
}

/* ---- files ---- */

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

/* Decides which files in a storage SQL statements may access (COPY ... TO STORAGE, read_parquet(STORAGE ...)).
 *
 * Files that the server manages are reserved: archived rows, files of FILE columns, and backups. They are recognized by
 * their location, which the storages' path templates define, and also by name, in case a template has changed. One
 * storage can be nested inside another, so the templates of all storages that contain the file are checked. For
 * filesystem storages, the rest of the data directory and the system directories are also protected. Otherwise a user
 * who may create storages could read the server's secrets. */
#include "storage/scan/storages.h"

#include <stdlib.h>

#define ID_DIGITS 15 /* minimum number of digits in the numeric name of a server-managed file */

/* ---- matching path templates ---- */

static size_t placeholder_match_len(const char *placeholder, const char *path) {
    bool user = strncmp(placeholder, "{userId}", 8) == 0;
    size_t n = 0;
    while (path[n] != '\0' && path[n] != '/' &&
           (user || path[n] == '_' || (path[n] >= '0' && path[n] <= '9') ||
               ((path[n] | 0x20) >= 'a' && (path[n] | 0x20) <= 'z'))) {
        n++;
    }
    return n;
}

/* Returns true if the path is reserved by the template. That includes paths below the template's fixed directory
 * prefix, paths below a directory that the template can generate, and the parent directories of such a directory. */
static bool template_covers(const char *template, const char *path) {
    const char *t = template, *p = path;
    size_t fixed = strcspn(template, "{");
    while (fixed > 0 && template[fixed - 1] != '/') {
        fixed--;
    }
    if (fixed > 0 && strncmp(template, path, fixed) == 0) {
        return true;
    }
    while (*t != '\0' && *p != '\0') {
        if (*t != '{') {
            if (*t++ != *p++) {
                return false;
            }
            continue;
        }
        size_t n = placeholder_match_len(t, p);
        t = strchr(t, '}') + 1;
        /* If more text follows the placeholder in the same path component, the component matches any name. */
        if (*t != '/' && *t != '\0') {
            n = strcspn(p, "/");
            t += strcspn(t, "/");
        }
        if (n == 0) {
            return false;
        }
        p += n;
    }
    return *t == '\0' || *t == '/';
}

/* ---- reserved file names ---- */

static bool is_reserved_name(const char *path) {
    static const char *const names[] = {"manifest.json", "backup.json"};
    const char *slash = strrchr(path, '/'), *name = slash != NULL ? slash + 1 : path;
    size_t digits = strspn(name, "0123456789");
    bool reserved = digits >= ID_DIGITS || (strncmp(name, "batch-", 6) == 0 && name[6] >= '0' && name[6] <= '9');
    for (size_t i = 0; i < KL_LEN(names); i++) {
        reserved = reserved || strcmp(name, names[i]) == 0;
    }
    size_t hex = strspn(name, "0123456789abcdef");
    bool is_keyring = hex >= ID_DIGITS && (strcmp(name + hex, ".keys") == 0 || strcmp(name + hex, ".root") == 0);
    return reserved || is_keyring;
}

/* ---- absolute locations ---- */

/* Returns the storage's canonical location, which is a directory with symbolic links resolved, or a bucket. Returns
 * NULL if there is none. The caller frees the result. */
static char *address_of(const struct kl_engine *e, const struct kl_storage *s) {
    const char *base = kl__storage_base(e, s);
    if (base == NULL) {
        return NULL;
    }
    if (kl__storage_is_directory(e, s)) {
        char *dir = realpath(base, NULL);
        if (dir != NULL && strcmp(dir, "/") == 0) {
            dir[0] = '\0'; /* paths below the root add their own leading slash */
        }
        return dir;
    }
    const char *scheme = strstr(base, "://");
    char *address = kl_xprintf("%s:%s", kl__storage_definition(e, s).type, scheme != NULL ? scheme + 3 : base);
    for (size_t n = strlen(address); n > 0 && address[n - 1] == '/'; n--) {
        address[n - 1] = '\0';
    }
    return address;
}

/* Returns the part of `address` after the directory `dir`, or NULL if the address is not below that directory. */
static const char *relative_path(const char *dir, const char *address) {
    size_t n = strlen(dir);
    return strncmp(dir, address, n) == 0 && address[n] == '/' ? address + n + 1 : NULL;
}

/* Returns true if the file is in the data directory or in a system directory. The default storage is always accessible,
 * wherever the operator has put the data directory. */
static bool is_protected(const struct kl_engine *e, const char *address) {
    static const char *const protected_dirs[] = {"/etc", "/root", "/proc", "/sys", "/dev", "/run", "/boot", "/var/log"};
    if (e->options.storage_dir != NULL && relative_path(e->options.storage_dir, address) != NULL) {
        return false;
    }
    char *data = e->options.data_dir != NULL ? realpath(e->options.data_dir, NULL) : NULL;
    bool matches = data != NULL && relative_path(data, address) != NULL;
    free(data);
    for (size_t i = 0; i < KL_LEN(protected_dirs); i++) {
        matches = matches || relative_path(protected_dirs[i], address) != NULL;
    }
    return matches;
}

static bool storages_cover(const struct kl_engine *e, const struct kl_cat *cat, const char *address) {
    bool covered = false;
    for (size_t i = 0; !covered && i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        char *base = address_of(e, s);
        const char *path = base != NULL ? relative_path(base, address) : NULL;
        covered =
            path != NULL && (template_covers(s->user_template, path) || template_covers(s->shared_template, path));
        free(base);
    }
    return covered;
}

bool kl__storage_path_is_reserved(
    const struct kl_engine *e, const struct kl_cat *cat, const struct kl_storage *s, const char *path) {
    char *base = address_of(e, s);
    if (base == NULL) {
        return true; /* the location cannot be resolved, so deny access */
    }
    char *address = kl_xprintf("%s/%s", base, path);
    bool reserved = is_reserved_name(path) || storages_cover(e, cat, address) ||
                    (kl__storage_is_directory(e, s) && is_protected(e, address));
    free(address);
    free(base);
    return reserved;
}

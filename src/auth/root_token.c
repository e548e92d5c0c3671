/* The local root token: 64 hex digits in a file that only the server's OS user can read. Any process that can read the
 * file may act as root, like the local superuser in other databases. A new token is generated at every startup.
 *
 * The file is $XDG_RUNTIME_DIR/kalamdb/<port>.token if the runtime directory exists, and otherwise
 * ~/.kalam/run/<port>.token. It is written under a temporary name and then renamed, so that a reader never sees a
 * partial file. Its directories must belong to the server's OS user and must not be writable by others, because another
 * local user could otherwise plant a symbolic link there. The file is written and removed by the thread that starts and
 * stops the server. */
#include "auth/internal.h"
#include <errno.h>
#include <fcntl.h>
#include <openssl/crypto.h>
#include <pwd.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define PATH_MAX_BYTES 4096

static const char *runtime_dir(void) {
    const char *dir = getenv("XDG_RUNTIME_DIR");
    struct stat st;
    return dir && dir[0] == '/' && stat(dir, &st) == 0 && S_ISDIR(st.st_mode) ? dir : NULL;
}

static bool home_dir(char *ret, size_t size) {
    const char *home = getenv("HOME");
    if (home && home[0] == '/') {
        return snprintf(ret, size, "%s", home) < (int)size;
    }
    char space[8192];
    struct passwd entry, *found = NULL;
    return getpwuid_r(geteuid(), &entry, space, sizeof(space), &found) == 0 && found && found->pw_dir[0] == '/' &&
           snprintf(ret, size, "%s", found->pw_dir) < (int)size;
}

static enum kl_rc check_dir(const char *path, struct kl_err *err) {
    struct stat st;
    if (lstat(path, &st) != 0) {
        return kl_fail(err, KL_E_IO, "%s: %s", path, strerror(errno));
    }
    if (!S_ISDIR(st.st_mode) || st.st_uid != geteuid() || (st.st_mode & 022)) {
        return kl_fail(err, KL_E_IO,
            "\"%s\" must be a directory that is owned by the current user and not writable by others", path);
    }
    return KL_OK;
}

static void put_path(struct kl_buf *out, const char *base, const char *dirs, int port) {
    kl_buf_clear(out);
    kl_buf_printf(out, "%s/%s/%d.token", base, dirs, port);
    kl_buf_putc(out, '\0');
}

static enum kl_rc create_dirs(const char *base, const char *const *steps, size_t n, struct kl_err *err) {
    char path[PATH_MAX_BYTES];
    for (size_t i = 0; i < n; i++) {
        if (snprintf(path, sizeof(path), "%s/%s", base, steps[i]) >= (int)sizeof(path)) {
            return kl_fail(err, KL_E_IO, "the path of the token file is too long");
        }
        if (mkdir(path, 0700) != 0 && errno != EEXIST) {
            return kl_fail(err, KL_E_IO, "%s: %s", path, strerror(errno));
        }
        KL_TRY(check_dir(path, err));
    }
    return KL_OK;
}

/* Stores the path of the token file in `out`, including a terminating NUL so that out->data is a C string. Creates the
 * file's directories if create_dir is true. */
static enum kl_rc find_path(int port, struct kl_buf *out, bool create_dir, struct kl_err *err) {
    static const char *const runtime_steps[] = {"kalamdb"}, *const home_steps[] = {".kalam", ".kalam/run"};
    const char *runtime = runtime_dir();
    char home[PATH_MAX_BYTES];
    bool has_home = home_dir(home, sizeof(home));
    if (!runtime && !has_home) {
        return kl_fail(
            err, KL_E_IO, "cannot locate the token file: there is neither an XDG_RUNTIME_DIR nor a home directory");
    }
    if (runtime) {
        put_path(out, runtime, "kalamdb", port);
        /* A reader's environment may differ from the server's, so use whichever of the two files exists. */
        bool try_home = !create_dir && has_home && access(out->data, F_OK) != 0;
        if (!try_home) {
            return create_dir ? create_dirs(runtime, runtime_steps, KL_LEN(runtime_steps), err) : KL_OK;
        }
        put_path(out, home, ".kalam/run", port);
        if (access(out->data, F_OK) != 0) {
            put_path(out, runtime, "kalamdb", port);
        }
        return KL_OK;
    }
    put_path(out, home, ".kalam/run", port);
    return create_dir ? create_dirs(home, home_steps, KL_LEN(home_steps), err) : KL_OK;
}

enum kl_rc kl_root_token_path(int port, struct kl_buf *out, bool create_dir, struct kl_err *err) {
    struct kl_buf path;
    kl_buf_init(&path, PATH_MAX_BYTES * 2);
    enum kl_rc rc = find_path(port, &path, create_dir, err);
    if (rc == KL_OK && path.failed) {
        rc = kl_fail(err, KL_E_IO, "the path of the token file is too long");
    }
    if (rc == KL_OK) {
        kl_buf_append(out, path.data, path.len - 1);
    }
    kl_buf_deinit(&path);
    return rc;
}

/* Writes the token to a temporary file with mode 0600 and renames that file to `path`. */
static enum kl_rc write_file(const char *path, const char *token, struct kl_err *err) {
    char temporary[PATH_MAX_BYTES * 2 + 32];
    snprintf(temporary, sizeof(temporary), "%s.%ld.new", path, (long)getpid());
    unlink(temporary);
    int fd = open(temporary, O_WRONLY | O_CREAT | O_EXCL | O_NOFOLLOW | O_CLOEXEC, 0600);
    if (fd < 0) {
        return kl_fail(err, KL_E_IO, "%s: %s", temporary, strerror(errno));
    }
    bool ok = fchmod(fd, 0600) == 0 && write(fd, token, 64) == 64;
    ok = close(fd) == 0 && ok && rename(temporary, path) == 0;
    if (!ok) {
        enum kl_rc rc = kl_fail(err, KL_E_IO, "%s: %s", path, strerror(errno));
        unlink(temporary);
        return rc;
    }
    return KL_OK;
}

enum kl_rc kl_root_token_write(int port, char ret_token[65], struct kl_err *err) {
    struct kl_buf path = {0}, hex = {0};
    enum kl_rc rc = kl_root_token_path(port, &path, true, err);
    if (rc == KL_OK) {
        unsigned char noise[32];
        kl_random_bytes(noise, sizeof(noise));
        kl_hex_encode(&hex, kl_slice(noise, sizeof(noise)));
        OPENSSL_cleanse(noise, sizeof(noise));
        KL_ASSERT(!hex.failed && hex.len == 64);
        kl_buf_putc(&path, '\0');
        rc = write_file(path.data, hex.data, err);
    }
    if (rc == KL_OK) {
        memcpy(ret_token, hex.data, 64);
        ret_token[64] = 0;
    }
    if (hex.data) {
        OPENSSL_cleanse(hex.data, hex.len);
    }
    kl_buf_deinit(&hex);
    kl_buf_deinit(&path);
    return rc;
}

void kl_root_token_remove(int port) {
    struct kl_buf path = {0};
    if (kl_root_token_path(port, &path, false, NULL) == KL_OK) {
        kl_buf_putc(&path, '\0');
        unlink(path.data);
    }
    kl_buf_deinit(&path);
}

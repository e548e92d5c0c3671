/* The files of the Admin UI: either those that the build embeds in the binary (scripts/ui.sh), or those of a directory.
 * Each file is compressed once and is constant while the server runs. */
#include "net/core/internal.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <zlib.h>

#define FILES_MAX 1000
#define FILE_BYTES_MAX ((size_t)16 << 20)
#define DEPTH_MAX 8

static const char *type_of(const char *path) {
    static const struct {
        const char *end, *type;
    } types[] = {{".html", "text/html; charset=utf-8"}, {".js", "text/javascript; charset=utf-8"},
        {".css", "text/css; charset=utf-8"}, {".svg", "image/svg+xml"}, {".png", "image/png"}, {".ico", "image/x-icon"},
        {".json", "application/json"}, {".woff2", "font/woff2"}, {".txt", "text/plain; charset=utf-8"}};
    for (size_t i = 0; i < KL_LEN(types); i++) {
        size_t n = strlen(path), m = strlen(types[i].end);
        if (n > m && strcmp(path + n - m, types[i].end) == 0) {
            return types[i].type;
        }
    }
    return "application/octet-stream";
}

static enum kl_rc compress_file(const char *path, struct kl_slice bytes, struct kl_buf *out, struct kl_err *err) {
    z_stream z = {.next_in = (Bytef *)bytes.ptr, .avail_in = (uInt)bytes.len};
    KL_MUST(deflateInit2(&z, 6, Z_DEFLATED, 16 + MAX_WBITS, 8, Z_DEFAULT_STRATEGY) == Z_OK);
    kl_buf_reserve(out, deflateBound(&z, bytes.len));
    z.next_out = (Bytef *)out->data;
    z.avail_out = (uInt)(out->failed ? 0 : out->cap);
    bool ok = !out->failed && deflate(&z, Z_FINISH) == Z_STREAM_END;
    out->len = z.total_out;
    deflateEnd(&z);
    return ok ? KL_OK : kl_fail(err, KL_E_NOMEM, "could not compress file \"%s\"", path);
}

static enum kl_rc read_whole(const char *path, size_t size, struct kl_buf *out, struct kl_err *err) {
    FILE *f = fopen(path, "rbe");
    kl_buf_reserve(out, size);
    out->len = f && !out->failed ? fread(out->data, 1, size, f) : 0;
    if (f) {
        fclose(f);
    }
    return out->len == size ? KL_OK : kl_fail(err, KL_E_IO, "could not read file \"%s\"", path);
}

/* Reads and compresses the file `name` under `root`, and appends it to the UI's files with its content type and
 * ETag. */
static enum kl_rc add_file(struct kl_net__ui *ui, const char *root, const char *name, size_t size, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/%s", root, name);
    if (size > FILE_BYTES_MAX || ui->n_files == FILES_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "could not load \"%s\": the user interface is limited to %d files of at most 16 MB each", path, FILES_MAX);
    }

    kl_auto_buf bytes = {0};
    KL_TRY(read_whole(path, size, &bytes, err));
    struct kl_buf gzip = {0}; /* on success, `ui` takes over its data */
    enum kl_rc rc = compress_file(path, kl_buf_view(&bytes), &gzip, err);
    if (rc != KL_OK) {
        kl_buf_deinit(&gzip);
        return rc;
    }

    ui->owned = kl_xrealloc(ui->owned, (ui->n_files + 1) * sizeof *ui->owned);
    ui->owned[ui->n_files++] = (struct kl_net__ui_file){.path = kl_xstrdup(name),
        .type = type_of(name),
        .tag = kl_xprintf("W/\"%08lx-%zx\"", crc32(0, (const Bytef *)bytes.data, (uInt)bytes.len), size),
        .gzip = gzip.data,
        .gzip_len = gzip.len,
        .len = size};
    ui->files = ui->owned;
    return KL_OK;
}

/* Recursively adds the files of the subdirectory `subdir`, which is empty or ends with '/'. Names that start with '.'
 * are skipped. */
static enum kl_rc read_directory(
    struct kl_net__ui *ui, const char *root, const char *subdir, int depth, struct kl_err *err) {
    struct kl_buf path = {0};
    kl_buf_printf(&path, "%s/%s", root, subdir);
    DIR *dir = depth < DEPTH_MAX ? opendir(path.data) : NULL;
    enum kl_rc rc = dir ? KL_OK : kl_fail(err, KL_E_IO, "server.ui_path: could not read directory \"%s\"", path.data);
    struct dirent *e;
    while (rc == KL_OK && (e = readdir(dir)) != NULL) {
        struct kl_buf name = {0};
        struct stat st;
        if (e->d_name[0] == '.' || fstatat(dirfd(dir), e->d_name, &st, 0) != 0) {
            continue;
        }
        kl_buf_printf(&name, "%s%s%s", subdir, e->d_name, S_ISDIR(st.st_mode) ? "/" : "");
        if (S_ISDIR(st.st_mode)) {
            rc = read_directory(ui, root, name.data, depth + 1, err);
        } else if (S_ISREG(st.st_mode)) {
            rc = add_file(ui, root, name.data, (size_t)st.st_size, err);
        }
        kl_buf_deinit(&name);
    }
    if (dir) {
        closedir(dir);
    }
    kl_buf_deinit(&path);
    return rc;
}

enum kl_rc kl_net__ui_init(struct kl_net__ui *ui, const char *directory, struct kl_err *err) {
    if (!directory) {
        ui->files = kl_net__ui_built;
        ui->n_files = kl_net__ui_n_built;
    } else {
        KL_TRY(read_directory(ui, directory, "", 0, err));
    }
    ui->plain = kl_xcalloc(ui->n_files + 1, sizeof *ui->plain);
    return KL_OK;
}

void kl_net__ui_deinit(struct kl_net__ui *ui) {
    for (size_t i = 0; ui->owned && i < ui->n_files; i++) {
        free((char *)ui->owned[i].path);
        free((char *)ui->owned[i].tag);
        free((char *)ui->owned[i].gzip);
    }
    for (size_t i = 0; ui->plain && i < ui->n_files; i++) {
        free(ui->plain[i]);
    }
    free(ui->plain);
    free(ui->owned);
    *ui = (struct kl_net__ui){0};
}

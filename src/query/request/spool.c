/* See spool.h. A row is stored as its length (a size_t), and then for each value a NULL flag and kl_val_encode. */
#include "query/request/spool.h"
#include "os/os.h"

#include <errno.h>
#include <stdlib.h>
#include <sys/statvfs.h>
#include <unistd.h>

#define ROW_BYTES ((size_t)1 << 30)
#define CHECK_BYTES ((size_t)16 << 20) /* bytes that are written between two checks of the free space */

static enum kl_rc fail_file(struct kl_err *err) {
    return kl_fail(err, KL_E_EXEC, "could not use a temporary file for the rows of the query: %s", strerror(errno));
}

static enum kl_rc begin_rows(struct kl_sink *sink, const struct kl_sink_col *cols, size_t n, struct kl_err *err) {
    return KL_OK;
}

/* Fails if the file has become larger than the free space, so that it never takes more than half of what was free. */
static enum kl_rc check_space(struct kl__spool *s, struct kl_err *err) {
    struct statvfs disk;
    s->unchecked_bytes = 0;
    if (fstatvfs(fileno(s->file), &disk) == 0 && disk.f_bavail * disk.f_frsize < (uint64_t)ftello(s->file)) {
        return kl_fail(err, KL_E_TOO_LARGE,
            "the rows of the query need more than half of the free disk space; split the statement");
    }
    return KL_OK;
}

/* Appends one row to the file, preceded by its length. */
static enum kl_rc write_row(struct kl_sink *sink, const struct kl_val *vals, struct kl_err *err) {
    struct kl__spool *s = KL_CONTAINER_OF(sink, struct kl__spool, sink);
    kl_buf_clear(&s->record);
    kl_buf_append(&s->record, &(size_t){0}, sizeof(size_t));
    for (size_t i = 0; i < s->n_cols; i++) {
        kl_buf_u8(&s->record, vals[i].null);
        if (!vals[i].null) {
            kl_val_encode(&vals[i], s->types[i], &s->record);
        }
    }
    if (s->record.failed) {
        return kl_fail(err, KL_E_TOO_LARGE, "a row of the query is too large");
    }
    s->unchecked_bytes += s->record.len;
    if (s->unchecked_bytes > CHECK_BYTES) {
        KL_TRY(check_space(s, err));
    }
    memcpy(s->record.data, &(size_t){s->record.len - sizeof(size_t)}, sizeof(size_t));
    return fwrite(s->record.data, s->record.len, 1, s->file) == 1 ? KL_OK : fail_file(err);
}

static void end_rows(struct kl_sink *sink, uint64_t n_rows) {}

static enum kl_rc rewind_rows(struct kl_source *source, struct kl_eval *ev, struct kl_err *err) {
    struct kl__spool *s = KL_CONTAINER_OF(source, struct kl__spool, source);
    s->is_reading = true;
    return fflush(s->file) == 0 && fseek(s->file, 0, SEEK_SET) == 0 ? KL_OK : fail_file(err);
}

/* Reads a row into the buffer that was used for writing, which is therefore large enough. */
static enum kl_rc read_row(struct kl_source *source, struct kl_val *row, struct kl_err *err) {
    struct kl__spool *s = KL_CONTAINER_OF(source, struct kl__spool, source);
    size_t len;
    if (!s->is_reading) {
        KL_TRY(rewind_rows(source, NULL, err));
    }
    if (fread(&len, sizeof(len), 1, s->file) != 1) {
        return feof(s->file) ? KL_E_END : fail_file(err);
    }
    if (len > s->record.cap || fread(s->record.data, 1, len, s->file) != len) {
        return fail_file(err);
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice(s->record.data, len));
    for (size_t i = 0; i < s->n_cols; i++) {
        row[i] = kl_val_null(s->types[i].id);
        if (kl_read_u8(&r) == 0 && !kl_val_decode(&r, s->types[i], &row[i])) {
            return kl_fail(err, KL_E_TYPE, "a value is not valid for type %s", kl_type_ops(s->types[i].id)->name);
        }
    }
    return KL_OK;
}

static void free_spool(struct kl_source *source) {
    struct kl__spool *s = KL_CONTAINER_OF(source, struct kl__spool, source);
    fclose(s->file);
    kl_buf_deinit(&s->record);
    free(s);
}

enum kl_rc kl__spool_new(
    const char *dir, const struct kl_sink_col *cols, size_t n, struct kl__spool **ret, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/rows-%016llx", dir, (unsigned long long)kl_random_u64());
    FILE *file = fopen(path, "w+xe");
    if (file == NULL) {
        return fail_file(err);
    }
    unlink(path);

    struct kl__spool *s = kl_xcalloc(1, sizeof(*s) + n * sizeof(*s->types));
    s->sink = (struct kl_sink){begin_rows, write_row, end_rows, NULL};
    s->source = (struct kl_source){.next = read_row, .close = free_spool, .n_first = n, .rescan = rewind_rows};
    s->file = file;
    kl_buf_init(&s->record, ROW_BYTES);
    for (; s->n_cols < n; s->n_cols++) {
        s->types[s->n_cols] = cols[s->n_cols].type;
    }
    *ret = s;
    return KL_OK;
}

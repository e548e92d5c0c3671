/* Reads the end of the log file line by line. The file can contain lines that an earlier run wrote in a different log
 * format, and lines truncated by a crash, so a line that cannot be parsed is reported as a plain message. */
#include "server/log_file.h"
#include "base/json.h"
#include "base/log_recent.h"

#include <errno.h>
#include <fcntl.h>
#include <sys/stat.h>
#include <unistd.h>

#define LINE_MAX_BYTES ((size_t)128 << 10) /* the logger truncates messages well below this length */

/* ---- parsing a line ---- */

static bool parse_json(struct kl_slice line, struct kl_arena *arena, struct kl_log_line *ret) {
    struct kl_slice message = kl_json_text(line, "message", arena);
    if (!message.ptr || !kl_json_valid(line)) {
        return false;
    }
    *ret = (struct kl_log_line){.timestamp = kl_json_text(line, "timestamp", arena),
        .level = kl_json_text(line, "level", arena),
        .thread = kl_json_text(line, "thread", arena),
        .target = kl_json_text(line, "target", arena),
        .message = message};
    return true;
}

/* Removes the text up to and including the next space from *rest, and returns it without the space. Returns an empty
 * slice if there is no space. */
static struct kl_slice next_word(struct kl_slice *rest) {
    const char *blank = memchr(rest->ptr, ' ', rest->len);
    if (blank == NULL) {
        return KL_SLICE_NONE;
    }
    size_t n = (size_t)(blank - rest->ptr);
    struct kl_slice w = kl_slice(rest->ptr, n);
    *rest = kl_slice_from(*rest, n + 1);
    return w;
}

static bool is_level(struct kl_slice s) {
    static const char *const levels[] = {"ERROR", "WARN", "INFO", "DEBUG", "TRACE"};
    for (size_t i = 0; i < KL_LEN(levels); i++) {
        if (kl_slice_eq_str(s, levels[i])) {
            return true;
        }
    }
    return false;
}

static bool parse_compact(struct kl_slice line, struct kl_log_line *ret) {
    struct kl_slice rest = line, time = next_word(&rest), level = next_word(&rest), target = next_word(&rest);
    if (time.len == 0 || target.len == 0 || !is_level(level)) {
        return false;
    }
    *ret = (struct kl_log_line){.timestamp = time, .level = level, .target = target, .message = rest};
    return true;
}

void kl_log_line_parse(struct kl_slice line, struct kl_arena *arena, struct kl_log_line *ret) {
    bool json = line.len > 0 && line.ptr[0] == '{' && parse_json(line, arena, ret);
    if (!json && !parse_compact(line, ret)) {
        *ret = (struct kl_log_line){.message = line};
    }
}

/* ---- reading the file ---- */

/* Parses each line of `text` and passes it to `visit`. Skips lines that are empty or not valid UTF-8. */
static enum kl_rc visit_lines(struct kl_slice text, kl_log_file_visit *visit, void *ctx, struct kl_arena *arena) {
    enum kl_rc rc = KL_OK;
    while (rc == KL_OK && text.len > 0) {
        const char *end = memchr(text.ptr, '\n', text.len);
        size_t len = end != NULL ? (size_t)(end - text.ptr) : text.len;
        struct kl_slice line = kl_slice(text.ptr, KL_MIN(len, LINE_MAX_BYTES));
        struct kl_log_line parsed;
        if (line.len > 0 && kl_utf8_valid(line)) {
            kl_log_line_parse(line, arena, &parsed);
            rc = visit(ctx, &parsed);
            kl_arena_reset(arena);
        }
        text = kl_slice_from(text, end != NULL ? len + 1 : len);
    }
    return rc;
}

/* Appends the last KL_LOG_FILE_BYTES of the file to `out`, or the whole file if it is shorter. */
static enum kl_rc read_tail(int fd, const char *path, struct kl_buf *out, struct kl_err *err) {
    struct stat st;
    if (fstat(fd, &st) != 0) {
        return kl_fail(err, KL_E_IO, "cannot read log file %s: %s", path, strerror(errno));
    }
    size_t size = KL_MIN((size_t)st.st_size, KL_LOG_FILE_BYTES);
    off_t from = st.st_size - (off_t)size;
    KL_TRY_ALLOC(kl_buf_reserve(out, size + 1), err);
    ssize_t n = pread(fd, out->data + out->len, size, from);
    if (n < 0) {
        return kl_fail(err, KL_E_IO, "cannot read log file %s: %s", path, strerror(errno));
    }
    out->len += (size_t)n;
    return KL_OK;
}

enum kl_rc kl_log_file_read(const char *path, kl_log_file_visit *visit, void *ctx, struct kl_err *err) {
    struct kl_buf tail = {0};
    struct kl_arena arena;
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT ? KL_OK : kl_fail(err, KL_E_IO, "cannot read log file %s: %s", path, strerror(errno));
    }
    kl_arena_init(&arena, (size_t)4 << 20);
    enum kl_rc rc = read_tail(fd, path, &tail, err);
    struct kl_slice text = kl_buf_view(&tail);
    if (rc == KL_OK && text.len == KL_LOG_FILE_BYTES) {
        /* The data probably starts in the middle of a line, so skip to the next one. */
        const char *line = memchr(text.ptr, '\n', text.len);
        text = kl_slice_from(text, line != NULL ? (size_t)(line - text.ptr) + 1 : text.len);
    }
    if (rc == KL_OK) {
        rc = visit_lines(text, visit, ctx, &arena);
    }
    close(fd);
    kl_arena_deinit(&arena);
    kl_buf_deinit(&tail);
    return rc;
}

enum kl_rc kl_log_memory_read(kl_log_file_visit *visit, void *ctx) {
    struct kl_buf text = {0};
    struct kl_arena arena;
    kl_arena_init(&arena, (size_t)4 << 20);
    kl_log_recent(&text);
    enum kl_rc rc = text.failed ? KL_E_NOMEM : visit_lines(kl_buf_view(&text), visit, ctx, &arena);
    kl_arena_deinit(&arena);
    kl_buf_deinit(&text);
    return rc;
}

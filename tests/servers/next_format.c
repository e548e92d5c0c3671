/* Simulates the next server version for the upgrade tests. It is the current server with one additional format (see
 * base/format.h), in which log entries, frames and job records have encodings that the current server rejects. The job
 * records also test checkpoints, which contain them.
 *
 * With the variable KL_NEWEST_FORMAT, it instead supports no format after that one, like an earlier release. A new
 * cluster of such servers therefore has not been upgraded. It still writes the current encodings, except for the user
 * ids in paths before format 28, and the change records of format 26.
 *
 * The linker redirects each call to a wrapped function F from another file to __wrap_F. The original function is
 * __real_F. */
#include "base/format.h"
#include "commit/commit.h"
#include "raft/link.h"
#include "storage/files/user_paths.h"
#include "storage/history/format.h"
#include "storage/jobs/jobs_internal.h"

#include <stdlib.h>

/* prefix of an entry or record in the new format, at the position where a reader expects the version */
#define NEXT "\xffnext"
#define FLAGS_AT 5 /* offset of the flags byte in a frame header */
#define FLAG_NEXT 0x80

#define WRAPPED(function)                                                                                              \
    __typeof__(function) real_##function __asm__("__real_" #function), next_##function __asm__("__wrap_" #function)
WRAPPED(kl_format_newest);
WRAPPED(kl_commit_log_entry);
WRAPPED(kl_entry_open);
WRAPPED(kl__frame_head);
WRAPPED(kl__frame_next);
WRAPPED(kl__job_encode);
WRAPPED(kl__job_decode);
WRAPPED(kl__change_record_put);
WRAPPED(kl__user_path_put);
WRAPPED(kl__template_expand);

unsigned next_kl_format_newest(void) {
    const char *limit = getenv("KL_NEWEST_FORMAT");
    return limit != NULL ? (unsigned)strtoul(limit, NULL, 10) : real_kl_format_newest() + 1;
}

static bool is_upgraded(void) { return kl_format() > real_kl_format_newest(); }

static void put_prefix(struct kl_buf *out) {
    if (is_upgraded()) {
        kl_buf_puts(out, NEXT);
    }
}

static struct kl_slice strip_prefix(struct kl_slice bytes) {
    return kl_slice_starts_with(bytes, KL_S(NEXT)) ? kl_slice_from(bytes, strlen(NEXT)) : bytes;
}

/* ---- entries ---- */

enum kl_rc next_kl_commit_log_entry(const struct kl_commit *commits, size_t n, struct kl_buf *out, struct kl_err *err) {
    put_prefix(out);
    return real_kl_commit_log_entry(commits, n, out, err);
}

enum kl_rc next_kl_entry_open(struct kl_slice entry, struct kl_entry *ret, struct kl_err *err) {
    return real_kl_entry_open(strip_prefix(entry), ret, err);
}

/* ---- frames ---- */

void next_kl__frame_head(struct kl_buf *b, uint8_t type, size_t body_bytes) {
    real_kl__frame_head(b, type, body_bytes);
    if (is_upgraded() && type >= KL__FRAME_RAFT && !b->failed) {
        b->data[b->len - KL__FRAME_HEAD + FLAGS_AT] = (char)FLAG_NEXT;
    }
}

/* Clears the new format's flag before parsing the frame. Casting away const is safe, because the bytes are in the
 * connection's own buffer. */
enum kl_rc next_kl__frame_next(struct kl_slice *in, struct kl__frame *ret, struct kl_err *err) {
    if (in->len >= KL__FRAME_HEAD) {
        ((char *)in->ptr)[FLAGS_AT] &= (char)~FLAG_NEXT;
    }
    return real_kl__frame_next(in, ret, err);
}

/* ---- records ---- */

void next_kl__job_encode(const struct kl__job *job, struct kl_buf *out) {
    put_prefix(out);
    real_kl__job_encode(job, out);
}

enum kl_rc next_kl__job_decode(struct kl_slice key, struct kl_slice rec, struct kl__job **ret, struct kl_err *err) {
    return real_kl__job_decode(key, strip_prefix(rec), ret, err);
}

void next_kl__change_record_put(
    struct kl_batch *b, const struct kl_scope *scope, const struct kl__change_record *c, struct kl_buf *scratch) {
    struct kl__change_record record = *c;
    record.covers_cascades &= kl_format() >= KL_FORMAT_0_2;
    real_kl__change_record_put(b, scope, &record, scratch);
}

/* ---- paths ---- */

static enum kl__spelling spelling_of_format(enum kl__spelling spelling) {
    return kl_format() < KL_FORMAT_0_3 ? KL__SPELLING_BARE : spelling;
}

void next_kl__user_path_put(struct kl_slice user, enum kl__spelling spelling, struct kl_buf *out) {
    real_kl__user_path_put(user, spelling_of_format(spelling), out);
}

enum kl_rc next_kl__template_expand(const char *template, const struct kl_table *t, const struct kl_scope *scope,
    enum kl__spelling spelling, struct kl_buf *out, struct kl_err *err) {
    return real_kl__template_expand(template, t, scope, spelling_of_format(spelling), out, err);
}

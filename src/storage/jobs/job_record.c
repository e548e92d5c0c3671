/* Creates jobs, and encodes and decodes their records in the meta column family.
 *
 *   key     KL_META_JOB u8 | creation time u64 be | id, 15 bytes
 *   value   version u8 (1; 2 in a cluster) | status u8 | retries u8 | crashes u8 | table u32 le | updated i64 le |
 *           started i64 le | finished i64 le | s type | s subject | s parameters | s key | s message |
 *           in a cluster: node u16 le
 *
 * "s" is a varint length followed by the bytes. Times are microseconds since 1970, or 0 if unset. */
#include "storage/jobs/jobs_internal.h"

#include <stdio.h>
#include <stdlib.h>

#define FORMAT 1
#define FORMAT_NODE 2

static char *copy_text(struct kl_slice s) {
    char *text = kl_xmalloc(s.len + 1);
    if (s.len > 0) {
        memcpy(text, s.ptr, s.len);
    }
    text[s.len] = '\0';
    return text;
}

struct kl__job *kl__job_new(const char *id, const struct kl__job_request *r) {
    struct kl__job *job = kl_xcalloc(1, sizeof(*job));
    snprintf(job->id, sizeof(job->id), "%s", id);
    KL_ASSERT(strlen(job->id) == KL__JOB_ID_LEN);
    job->table = r->table;
    job->type = kl_xstrdup(r->kind);
    job->subject = copy_text(r->subject);
    job->parameters = copy_text(r->parameters);
    job->key = copy_text(r->key);
    job->status = KL__JOB_NEW;
    job->created_us = job->updated_us = kl_clock_wall_us();
    return job;
}

void kl__job_free(struct kl__job *job) {
    if (job != NULL) {
        kl__job_free(job->successor);
        free(job->type);
        free(job->subject);
        free(job->parameters);
        free(job->key);
        free(job);
    }
}

void kl__job_put_key(const struct kl__job *job, struct kl_buf *out) {
    kl_buf_u8(out, KL_META_JOB);
    kl_buf_be64(out, (uint64_t)job->created_us);
    kl_buf_append(out, job->id, KL__JOB_ID_LEN);
}

void kl__job_encode(const struct kl__job *job, struct kl_buf *out) {
    kl_buf_u8(out, job->node != 0 ? FORMAT_NODE : FORMAT);
    kl_buf_u8(out, (uint8_t)job->status);
    kl_buf_u8(out, job->retries);
    kl_buf_u8(out, job->crashes);
    kl_buf_le32(out, job->table);
    kl_buf_le64(out, (uint64_t)job->updated_us);
    kl_buf_le64(out, (uint64_t)job->started_us);
    kl_buf_le64(out, (uint64_t)job->finished_us);
    const char *texts[] = {job->type, job->subject, job->parameters, job->key, job->message};
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        kl_buf_lstr(out, kl_slice_str(texts[i]));
    }
    if (job->node != 0) {
        kl_buf_le16(out, job->node);
    }
}

static enum kl_rc fail_corrupt(struct kl_err *err) { return kl_fail(err, KL_E_CORRUPT, "a job record is corrupt"); }

enum kl_rc kl__job_decode(struct kl_slice key, struct kl_slice rec, struct kl__job **ret, struct kl_err *err) {
    struct kl_reader k, v;
    kl_reader_init(&k, kl_slice_from(key, 1));
    kl_reader_init(&v, rec);
    int64_t created_us = (int64_t)kl_read_be64(&k);
    struct kl_slice id = kl_read_bytes(&k, KL__JOB_ID_LEN);
    uint8_t format = kl_read_u8(&v), status = kl_read_u8(&v);
    if (k.failed || k.ptr != k.end || (format != FORMAT && format != FORMAT_NODE) || status < KL__JOB_NEW ||
        status > KL__JOB_CANCELLED) {
        return fail_corrupt(err);
    }
    struct kl__job *job = kl_xcalloc(1, sizeof(*job));
    memcpy(job->id, id.ptr, id.len);
    job->created_us = created_us;
    job->status = status;
    job->retries = kl_read_u8(&v);
    job->crashes = kl_read_u8(&v);
    job->table = kl_read_le32(&v);
    job->updated_us = (int64_t)kl_read_le64(&v);
    job->started_us = (int64_t)kl_read_le64(&v);
    job->finished_us = (int64_t)kl_read_le64(&v);
    char **texts[] = {&job->type, &job->subject, &job->parameters, &job->key};
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        *texts[i] = copy_text(kl_read_lstr(&v));
    }
    struct kl_slice message = kl_read_lstr(&v);
    job->node = format == FORMAT_NODE ? kl_read_le16(&v) : 0;
    if (v.failed || v.ptr != v.end || message.len >= sizeof(job->message)) {
        kl__job_free(job);
        return fail_corrupt(err);
    }
    snprintf(job->message, sizeof(job->message), "%.*s", KL_FMT(message));
    *ret = job;
    return KL_OK;
}

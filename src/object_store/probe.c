/* Tests whether a store is usable by writing, reading, listing and deleting a small object. Each step is reported
 * separately. */
#include "object_store/internal.h"
#include "os/waits.h"

#include <sys/statvfs.h>

#define PROBE_PREFIX "kalamdb-probe/"

static void record_error(struct kl_object_store_probe *p, const char *step, const struct kl_err *err) {
    if (!p->error[0]) {
        snprintf(p->error, sizeof p->error, "%s: %s%s%s%s", step, err->msg, err->hint[0] ? " (" : "", err->hint,
            err->hint[0] ? ")" : "");
    }
}

struct search {
    const char *path;
    bool found;
};

static enum kl_rc match_item(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct search *s = ctx;
    s->found = strcmp(item->path, s->path) == 0;
    return s->found ? KL_E_END : KL_OK;
}

static bool try_read(struct kl_object_store *b, const char *path, struct kl_slice content,
    const struct kl_deadline *until, struct kl_err *err) {
    struct kl_buf got;
    kl_buf_init(&got, 1000);
    bool ok = kl_object_store_get(b, path, NULL, &got, until, err) == KL_OK;
    if (ok && !kl_slice_eq(kl_buf_view(&got), content)) {
        ok = false;
        kl_fail(err, KL_E_IO, "the object read back differs from the one written");
    }
    kl_buf_deinit(&got);
    return ok;
}

static bool try_list(struct kl_object_store *b, const char *prefix, const char *path, const struct kl_deadline *until,
    struct kl_err *err) {
    struct search s = {.path = path};
    const struct kl_object_store_visitor v = {match_item, &s};
    if (kl_object_store_list(b, prefix, &v, until, err) != KL_OK) {
        return false;
    }
    if (!s.found) {
        kl_fail(err, KL_E_IO, "the test object that was just written is missing from the storage's listing");
    }
    return s.found;
}

/* Writes, reads, lists and deletes a test object, and records the result of each step. The remaining steps are skipped
 * only if the write fails. */
static void try_steps(struct kl_object_store *b, const struct kl_deadline *until, struct kl_object_store_probe *p) {
    static const char content[] = "written, read, listed and deleted";
    struct kl_err err;
    char prefix[60], path[80];
    /* Use a unique directory, so that the listing is short even if earlier probes left objects behind. */
    snprintf(prefix, sizeof prefix, PROBE_PREFIX "%016llx/", (unsigned long long)kl_random_u64());
    snprintf(path, sizeof path, "%sobject", prefix);
    kl_err_clear(&err);
    p->writable = kl_object_store_put(b, path, kl_slice_str(content), until, &err) == KL_OK;
    if (!p->writable) {
        record_error(p, "write", &err);
        return;
    }
    p->readable = try_read(b, path, kl_slice_str(content), until, &err);
    if (!p->readable) {
        record_error(p, "read", &err);
    }
    p->listable = try_list(b, prefix, path, until, &err);
    if (!p->listable) {
        record_error(p, "list", &err);
    }
    p->deletable = kl_object_store_delete(b, path, until, &err) == KL_OK;
    if (!p->deletable) {
        record_error(p, "delete", &err);
    }
}

void kl_object_store_run_probe(
    struct kl_object_store *b, const struct kl_deadline *until, struct kl_object_store_probe *ret) {
    KL_ASSERT_MAY_CALL_REMOTE();
    struct statvfs fs;
    int64_t start_ns = kl_clock_mono_ns();
    *ret = (struct kl_object_store_probe){0};
    try_steps(b, until, ret);
    ret->latency_ms = (kl_clock_mono_ns() - start_ns) / 1000000;
    if (b->config.type == KL_OBJECT_STORE_FILESYSTEM && statvfs(b->config.base, &fs) == 0) {
        ret->space_known = true;
        ret->total_bytes = (uint64_t)fs.f_blocks * fs.f_frsize;
        ret->used_bytes = (uint64_t)(fs.f_blocks - fs.f_bfree) * fs.f_frsize;
    }
}

#include "storage/files/copied_directory.h"
#include "auth/user_keys.h"
#include "storage/files/storages.h"
#include "storage/writer/identity_keys.h"
#include "storage/writer/state.h"

#include <stdlib.h>

#define VERSION 1
#define HEADER_BYTES 18
#define SCHEDULES_BYTES ((size_t)64 << 20)

/* Reads the record. Returns KL_E_NOT_FOUND if this is not a copy. */
static enum kl_rc read_record(struct kl_engine *e, struct kl_pinned *ret, struct kl_err *err) {
    KL_TRY(kl_kv_get(e->options.store, NULL, KL_CF_META, KL__COPIED_DIRECTORY_KEY, ret, err));
    const struct kl_slice v = ret->value;
    if (v.len < HEADER_BYTES || v.ptr[0] != VERSION || (v.len > HEADER_BYTES && v.ptr[v.len - 1] != '\0')) {
        return kl_fail(err, KL_E_CORRUPT, "the record of a copied data directory is corrupt");
    }
    return KL_OK;
}

/* Returns the entry after `entry`, or the first one for NULL. An entry is a string that starts with its kind. */
static const char *next_entry(struct kl_slice record, const char *entry) {
    const char *next = entry != NULL ? entry + strlen(entry) + 1 : record.ptr + HEADER_BYTES;
    return next < record.ptr + record.len ? next : NULL;
}

/* Returns the name without final slashes, and resolves it if it is an existing path. The caller frees the result. */
static char *normalize(struct kl_slice name) {
    while (name.len > 1 && name.ptr[name.len - 1] == '/') {
        name.len--;
    }
    kl_autofree char *written = kl_xprintf("%.*s", KL_FMT(name));
    char *resolved = written[0] == '/' ? realpath(written, NULL) : NULL;
    return resolved != NULL ? resolved : kl_xstrdup(written);
}

static bool has_entry(struct kl_slice record, enum kl__inherited_kind kind, const char *name) {
    for (const char *x = NULL; (x = next_entry(record, x)) != NULL;) {
        if (x[0] == (char)kind && strcmp(x + 1, name) == 0) {
            return true;
        }
    }
    return false;
}

/* ---- detection ---- */

struct description {
    char *data_dir; /* resolved, with a final slash */
    struct kl_buf *out;
};

/* Appends an entry, unless it is a duplicate or a path in the data directory. */
static void add_entry(const struct description *d, enum kl__inherited_kind kind, struct kl_slice written) {
    kl_autofree char *name = normalize(written);
    bool is_inside = kl_slice_starts_with(kl_slice_str(name), kl_slice_str(d->data_dir));
    if (name[0] != '\0' && !is_inside && !d->out->failed && !has_entry(kl_buf_view(d->out), kind, name)) {
        kl_buf_u8(d->out, (uint8_t)kind);
        kl_buf_append(d->out, name, strlen(name) + 1);
    }
}

static enum kl_rc add_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    add_entry(ctx, KL__INHERITED_SCHEDULE, s->name);
    return KL_OK;
}

enum kl_rc kl__copied_describe(struct kl_engine *e, struct kl_buf *out, struct kl_err *err) {
    kl_autofree char *resolved = realpath(e->options.data_dir, NULL);
    kl_autofree char *data_dir = kl_xprintf("%s/", resolved != NULL ? resolved : e->options.data_dir);
    struct description d = {data_dir, out};
    kl_buf_u8(out, VERSION);
    kl_buf_u8(out, false);
    kl_buf_le64(out, kl_random_u64() | 1);
    kl_buf_le64(out, (uint64_t)kl_clock_wall_us());

    kl_auto_pinned old = {0};
    enum kl_rc rc = read_record(e, &old, err);
    KL_TRY(kl_ignore_missing(rc));
    if (rc == KL_OK) { /* the original was itself a copy */
        kl_buf_slice(out, kl_slice_from(old.value, HEADER_BYTES));
    }

    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        const struct kl_storage *s = kl_cat_storage_at(cat, i);
        const char *base = kl__storage_base(e, s);
        if (base != NULL && (kl__storage_is_external(e, s) || kl_path_exists(base))) { /* `local` may be a link */
            add_entry(&d, KL__INHERITED_STORAGE, kl_slice_str(base));
        }
    }
    if (e->options.user_keys != NULL) {
        struct kl_keyring_locations at;
        KL_TRY(kl_keyring_locations_get(e->options.user_keys, &at, err));
        add_entry(&d, KL__INHERITED_KEYRING, kl_slice_str(at.current));
        add_entry(&d, KL__INHERITED_KEYRING, kl_slice_str(at.previous));
    }
    kl_auto_arena arena;
    kl_arena_init(&arena, SCHEDULES_BYTES);
    KL_TRY(kl_backup_schedules_each(e->options.store, NULL, &arena, add_schedule, &d, err));
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

/* ---- the record ---- */

struct kl__origin kl__copied_origin(struct kl_engine *e, struct kl_buf *locations) {
    kl_auto_pinned record = {0};
    struct kl__origin origin = {0};
    if (read_record(e, &record, &(struct kl_err){0}) != KL_OK) {
        return origin;
    }
    struct kl_reader r;
    kl_reader_init(&r, kl_slice_from(record.value, 1));
    origin.state = kl_read_u8(&r) != 0 ? KL__ORIGIN_RUNNING : KL__ORIGIN_UNDECIDED;
    origin.id = kl_read_le64(&r);
    origin.since_us = (int64_t)kl_read_le64(&r);
    for (const char *x = NULL; locations != NULL && (x = next_entry(record.value, x)) != NULL;) {
        if (x[0] != KL__INHERITED_SCHEDULE) {
            kl_buf_printf(locations, "%s%s", locations->len > 0 ? ", " : "", x + 1);
        }
    }
    return origin;
}

enum kl_rc kl__copied_check(
    struct kl_engine *e, enum kl__inherited_kind kind, struct kl_slice name, struct kl_err *err) {
    static const char *const nouns[] = {[KL__INHERITED_STORAGE] = "storage",
        [KL__INHERITED_SCHEDULE] = "backup schedule",
        [KL__INHERITED_KEYRING] = "keyring"};
    kl_auto_pinned record = {0};
    struct kl_err cause = {0};
    enum kl_rc rc = read_record(e, &record, &cause);
    if (rc != KL_OK) {
        return rc == KL_E_NOT_FOUND ? KL_OK : kl_fail(err, rc, "%s", cause.msg);
    }
    kl_autofree char *normalized = normalize(name);
    if (!has_entry(record.value, kind, normalized)) {
        return KL_OK;
    }
    kl_fail_state(err, KL_E_EXEC, KL_STATE_OBJECT_NOT_IN_PREREQUISITE_STATE,
        "the data directory is a copy, and its original may still use %s \"%.*s\"", nouns[kind], KL_FMT(name));
    kl_err_hint(err, "If the original will never run again, use ALTER ORIGINAL IS GONE. Create test servers with "
                     "RESTORE instead of a copy.");
    return KL_E_EXEC;
}

bool kl__copied_shares(struct kl_engine *e, enum kl__inherited_kind kind, struct kl_slice name) {
    return kl__copied_check(e, kind, name, &(struct kl_err){0}) != KL_OK;
}

enum kl_rc kl__copied_declare(struct kl_batch *batch, bool is_gone, struct kl_err *err) {
    kl_auto_buf record = {0};
    KL_TRY(kl_batch_get(batch, KL_CF_META, KL__COPIED_DIRECTORY_KEY, &record, err));
    if (is_gone) {
        kl_batch_del(batch, KL_CF_META, KL__COPIED_DIRECTORY_KEY);
    } else {
        record.data[1] = true;
        kl_batch_put(batch, KL_CF_META, KL__COPIED_DIRECTORY_KEY, kl_buf_view(&record));
    }
    return KL_OK;
}

/* Records of backup schedules: the options of CREATE BACKUP SCHEDULE, and the state of the schedule's runs. They are
 * not part of catalog snapshots, because they change with every run. admin/backup/schedule.c executes the runs.
 *
 *   backup schedule, key 22 name
 *     u8 format 1 | u8 flags (1 paused, 2 with log) | s namespace | s location | i64 every | i64 at | u32 keep |
 *     i64 created | i64 first | i64 next | i64 run | i64 success | u32 failures | s error |
 *     for each retained backup: i64 start time | s job
 *
 * Integers are little-endian, and `s` is a string (LEB128 length, bytes). Times are microseconds since 1970, or 0 for
 * never.
 *
 * Any thread may read. Writes run on the thread that owns the batch. */
#include "catalog/internal.h"

#define FORMAT 1
/* Flags of a stored backup schedule. */
enum flag { PAUSED = 1, WITH_LOG = 2 };
#define KEY_BYTES 80
#define RECORD_BYTES ((size_t)1 << 20)

static struct kl_slice key_of(struct kl_slice name, char buffer[KEY_BYTES]) {
    KL_ASSERT(name.len < KEY_BYTES);
    buffer[0] = KL_META_BACKUP_SCHEDULE;
    memcpy(buffer + 1, name.ptr, name.len);
    return kl_slice(buffer, 1 + name.len);
}

void kl_backup_schedule_encode(const struct kl_backup_schedule *s, struct kl_buf *out) {
    kl_buf_u8(out, FORMAT);
    kl_buf_u8(out, (s->paused ? PAUSED : 0) | (s->with_log ? WITH_LOG : 0));
    kl_buf_lstr(out, s->ns);
    kl_buf_lstr(out, s->location);
    kl_buf_le64(out, (uint64_t)s->every_us);
    kl_buf_le64(out, (uint64_t)s->at_us);
    kl_buf_le32(out, s->keep);
    kl_buf_le64(out, (uint64_t)s->created_us);
    kl_buf_le64(out, (uint64_t)s->first_us);
    kl_buf_le64(out, (uint64_t)s->next_us);
    kl_buf_le64(out, (uint64_t)s->run_us);
    kl_buf_le64(out, (uint64_t)s->success_us);
    kl_buf_le32(out, s->failures);
    kl_buf_lstr(out, s->error);
    for (size_t i = 0; i < s->n_backups; i++) {
        kl_buf_le64(out, (uint64_t)s->backups[i].at_us);
        kl_buf_lstr(out, s->backups[i].job);
    }
}

static enum kl_rc read_backups(
    struct kl_reader *r, struct kl_arena *arena, struct kl_backup_schedule *s, struct kl_err *err) {
    /* upper bound on the number of retained backups in the record: each takes at least an i64 */
    size_t max_backups = (size_t)(r->end - r->ptr) / sizeof(int64_t);
    s->backups = KL_ARENA_ARRAY(arena, struct kl_scheduled_backup, max_backups + 1);
    KL_TRY_ALLOC(s->backups != NULL, err);
    while (r->ptr != r->end && !r->failed) {
        struct kl_scheduled_backup *m = &s->backups[s->n_backups++];
        m->at_us = (int64_t)kl_read_le64(r);
        m->job = kl_read_lstr(r);
    }
    return KL_OK;
}

enum kl_rc kl_backup_schedule_decode(struct kl_slice name, struct kl_slice record, struct kl_arena *arena,
    struct kl_backup_schedule *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, kl_arena_dup(arena, record));
    struct kl_backup_schedule s = {.name = kl_arena_dup(arena, name)};
    uint8_t format = kl_read_u8(&r);
    uint8_t flags = kl_read_u8(&r);
    s.paused = flags & PAUSED;
    s.with_log = flags & WITH_LOG;
    s.ns = kl_read_lstr(&r);
    s.location = kl_read_lstr(&r);
    s.every_us = (int64_t)kl_read_le64(&r);
    s.at_us = (int64_t)kl_read_le64(&r);
    s.keep = kl_read_le32(&r);
    s.created_us = (int64_t)kl_read_le64(&r);
    s.first_us = (int64_t)kl_read_le64(&r);
    s.next_us = (int64_t)kl_read_le64(&r);
    s.run_us = (int64_t)kl_read_le64(&r);
    s.success_us = (int64_t)kl_read_le64(&r);
    s.failures = kl_read_le32(&r);
    s.error = kl_read_lstr(&r);
    KL_TRY(read_backups(&r, arena, &s, err));
    if (s.name.ptr == NULL || r.failed || r.ptr != r.end || record.len > RECORD_BYTES || format != FORMAT ||
        s.every_us < KL_BACKUP_EVERY_MIN_US || s.every_us > KL_BACKUP_EVERY_MAX_US ||
        kl_name_check("backup schedule", name, NULL) != KL_OK) {
        return kl_fail(err, KL_E_CORRUPT, "the record of backup schedule \"%.*s\" is corrupt", KL_FMT(name));
    }
    *ret = s;
    return KL_OK;
}

enum kl_rc kl_backup_schedule_get(struct kl_batch *batch, struct kl_slice name, struct kl_arena *arena,
    struct kl_backup_schedule *ret, struct kl_err *err) {
    char key[KEY_BYTES];
    struct kl_buf record;
    kl_buf_init(&record, RECORD_BYTES);
    enum kl_rc rc = name.len < KEY_BYTES ? kl_batch_get(batch, KL_CF_META, key_of(name, key), &record, err)
                                         : KL_E_NOT_FOUND; /* no schedule can have such a long name */
    if (rc == KL_OK) {
        rc = kl_backup_schedule_decode(name, kl_buf_view(&record), arena, ret, err);
    } else if (rc == KL_E_NOT_FOUND) {
        kl_fail(err, rc, "backup schedule \"%.*s\" does not exist", KL_FMT(name));
    }
    kl_buf_deinit(&record);
    return rc;
}

void kl_backup_schedule_put(struct kl_batch *batch, const struct kl_backup_schedule *s) {
    char key[KEY_BYTES];
    struct kl_buf record;
    kl_buf_init(&record, RECORD_BYTES);
    kl_backup_schedule_encode(s, &record);
    KL_ASSERT(!record.failed);
    kl_batch_put(batch, KL_CF_META, key_of(s->name, key), kl_buf_view(&record));
    kl_buf_deinit(&record);
}

void kl_backup_schedule_drop(struct kl_batch *batch, struct kl_slice name) {
    char key[KEY_BYTES];
    kl_batch_del(batch, KL_CF_META, key_of(name, key));
}

enum kl_rc kl_backup_schedules_each(struct kl_kv *store, struct kl_snapshot *snap, struct kl_arena *arena,
    kl_visit_backup_schedule *visit, void *ctx, struct kl_err *err) {
    const char kind = KL_META_BACKUP_SCHEDULE;
    const struct kl_iter_options o = {.cf = KL_CF_META, .prefix = kl_slice(&kind, 1), .snap = snap};
    kl_auto_iter *it = kl_iter_new(store, &o);
    for (kl_iter_seek_first(it); kl_iter_valid(it); kl_iter_next(it)) {
        struct kl_backup_schedule s;
        struct kl_slice name = kl_slice_from(kl_iter_key(it), 1);
        enum kl_rc rc = kl_backup_schedule_decode(name, kl_iter_value(it), arena, &s, err);
        if (rc == KL_E_CORRUPT) {
            s = (struct kl_backup_schedule){.name = kl_arena_dup(arena, name),
                .paused = true,
                .failures = 1,
                .error = KL_S("the schedule's record is corrupt; drop the schedule and create it again")};
        } else if (rc != KL_OK) {
            return rc;
        }
        KL_TRY(visit(ctx, &s, err));
    }
    return kl_iter_status(it, err);
}

void kl_backup_schedule_dir(const struct kl_backup_schedule *s, int64_t at_us, struct kl_buf *out) {
    char timestamp[40];
    struct kl_buf text = kl_buf_on(timestamp, sizeof(timestamp));
    kl_rfc3339(&text, at_us);
    for (size_t i = 0; i < text.len; i++) {
        timestamp[i] = timestamp[i] == ':' ? '-' : timestamp[i]; /* some file systems do not allow colons in names */
    }
    kl_buf_printf(out, "%.*s/%.*s-%.19sZ", KL_FMT(s->location), KL_FMT(s->name), timestamp);
}

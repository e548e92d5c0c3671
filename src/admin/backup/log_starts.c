/* See log_starts.h. */
#include "admin/backup/log_starts.h"
#include "admin/backup/schedule.h"
#include "storage/writer/state.h"

#define VERSION 1
#define FILE_BYTES (1 + KL__LOG_STARTS_MAX * sizeof(struct kl__log_start))
#define SCHEDULES_BYTES ((size_t)64 << 20)

static void add_start(struct kl__log_starts *s, struct kl__log_start start) {
    if (s->n == KL__LOG_STARTS_MAX) {
        memmove(s->all, s->all + 1, --s->n * sizeof(*s->all));
    }
    s->all[s->n++] = start;
}

static enum kl_rc load(struct kl__log_starts *s, const char *path, struct kl_err *err) {
    kl_auto_buf content = {0};
    struct kl_reader r;
    KL_TRY(kl_file_read(path, FILE_BYTES, &content, err));
    kl_reader_init(&r, kl_buf_view(&content));
    if (kl_read_u8(&r) != VERSION || content.len % sizeof(struct kl__log_start) != 1) {
        return kl_fail(err, KL_E_CORRUPT, "%s is corrupt", path);
    }
    while (r.ptr != r.end) {
        uint64_t position = kl_read_le64(&r);
        add_start(s, (struct kl__log_start){position, (int64_t)kl_read_le64(&r)});
    }
    return KL_OK;
}

static enum kl_rc save(const struct kl__log_starts *s, const char *path, struct kl_err *err) {
    kl_auto_buf content = {0};
    kl_buf_u8(&content, VERSION);
    for (size_t i = 0; i < s->n; i++) {
        kl_buf_le64(&content, s->all[i].position);
        kl_buf_le64(&content, (uint64_t)s->all[i].at_us);
    }
    return kl_file_write_atomic(path, kl_buf_view(&content), 0600, err);
}

static enum kl_rc note_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    *(bool *)ctx = true;
    return KL_OK;
}

void kl__log_starts_init(struct kl__log_starts *s, struct kl_engine *e) {
    const struct kl__log_start current = {kl_kv_next_position(e->options.store), kl_clock_wall_us()};
    struct kl_err err = {0};
    bool has_schedule = false;
    kl_auto_arena arena;
    kl_arena_init(&arena, SCHEDULES_BYTES);
    (void)kl_backup_schedules_each(e->options.store, NULL, &arena, note_schedule, &has_schedule, &err);
    if (!has_schedule || e->cluster != NULL || e->options.data_dir == NULL) {
        add_start(s, current);
        return;
    }

    kl_autofree char *path = kl_xprintf("%s/log-starts", e->options.data_dir);
    if (kl_path_exists(path) && load(s, path, &err) != KL_OK) {
        kl_log_warn("backup", "could not read the server's earlier starts: %s", err.msg);
    }
    add_start(s, current);
    if (save(s, path, &err) != KL_OK) {
        kl_log_warn("backup", "could not record the server's start: %s", err.msg);
    }
}

bool kl__log_starts_behind(const struct kl__log_starts *s, uint64_t position, int64_t logged_us) {
    const int64_t now_us = kl_clock_wall_us();
    for (const struct kl__log_start *x = s->all; x < s->all + s->n; x++) {
        if (x->position < position && logged_us < x->at_us && x->at_us <= now_us) {
            return true;
        }
    }
    return false;
}

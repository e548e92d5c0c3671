/* Tests RESTORE with crafted backups that contain values that no server writes. The server must keep running, and its
 * data directory must stay usable. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include "../wait.h"
#include "admin/backup/backup.h"
#include "engine/verify_backup.h"
#include "harness.h"

#include <string.h>
#include <xxhash.h>
#include <cmocka.h>

static struct harness h;
static struct answer a;
static const struct kl_backup_rules anywhere = {.base = "/"};

static void root(const char *sql) {
    h_exec(&h, "root", KL_ROLE_SYSTEM, sql, &a);
    if (a.rc != KL_OK) {
        fail_msg("%s: %s", sql, a.err);
    }
}

/* Runs a statement that starts a job, waits for the job to finish, and returns "status|error". */
static const char *outcome(const char *statement) {
    char status_sql[200];
    root(statement);
    const char *id = strstr(a.text, "Job ID: ");
    assert_non_null(id);
    snprintf(status_sql, sizeof(status_sql), "SELECT status, exception_trace FROM system.jobs WHERE job_id = '%.15s'",
        id + 8);
    WAIT_FOR((root(status_sql), strncmp(a.text, "queued", 6) != 0 && strncmp(a.text, "running", 7) != 0));
    return a.text;
}

static void ignore_line(void *ctx, const char *line) { assert_null(strpbrk(line, "\n\x1b")); }
static void ignore_progress(void *ctx, double done) {}
static const struct kl_backup_report silent_report = {.print_line = ignore_line, .progress = ignore_progress};

/* Callback that writes zero or more records to `out` in place of `record`. */
typedef void edit_record(void *ctx, struct kl_slice record, struct kl_backup_out *out);

static void put_record(struct kl_backup_out *out, struct kl_slice record) {
    struct kl_err err;
    assert_int_equal(kl_backup_put(out, record, &err), KL_OK);
}

/* Copies a backup file unchanged if it is a segment (archived rows in Parquet format). Returns whether it is one. */
static bool copy_segment(struct kl_backup *old, struct kl_backup *new, uint32_t from) {
    struct kl_err err;
    char path[KL_BACKUP_FILE_PATH_BYTES], magic[4] = "";
    uint32_t number;
    int fd;
    assert_int_equal(kl_backup_open_file(old, from, &fd, &err), KL_OK);
    off_t bytes = lseek(fd, 0, SEEK_END);
    bool segment = pread(fd, magic, sizeof(magic), 0) == sizeof(magic) && memcmp(magic, "PAR1", sizeof(magic)) == 0;
    if (segment) {
        kl_autofree char *all = kl_xmalloc((size_t)bytes);
        assert_int_equal(pread(fd, all, (size_t)bytes, 0), bytes);
        assert_int_equal(kl_backup_reserve(new, &number, &err), KL_OK);
        kl_backup_file_path(new, number, path);
        FILE *f = fopen(path, "w");
        assert_int_equal(fwrite(all, 1, (size_t)bytes, f), bytes);
        fclose(f);
        assert_int_equal(
            kl_backup_finish_file(new, number, (uint64_t)bytes, XXH3_64bits(all, (size_t)bytes), &err), KL_OK);
    }
    close(fd);
    return segment;
}

/* Copies a backup, passing each record through `edit`. The copy has valid checksums. */
static void copy_edited(const char *from, const char *to, edit_record *edit, void *ctx) {
    struct kl_err err;
    struct kl_backup *old, *new;
    kl_dir_discard(to);
    assert_int_equal(kl_backup_open(&anywhere, from, &old, &err), KL_OK);
    assert_int_equal(kl_backup_create(&anywhere, to, &new, &err), KL_OK);
    for (uint32_t i = 1; i <= kl_backup_n_files(old); i++) {
        struct kl_backup_in *in;
        struct kl_backup_out *out;
        struct kl_slice record;
        uint32_t number;
        if (copy_segment(old, new, i)) {
            continue;
        }
        assert_int_equal(kl_backup_in_new(old, i, &in, &err), KL_OK);
        assert_int_equal(kl_backup_out_new(new, &out, &number, &err), KL_OK);
        while (kl_backup_next(in, &record, &err) == KL_OK) {
            edit(ctx, record, out);
        }
        kl_backup_in_free(in);
        assert_int_equal(kl_backup_out_end(out, &err), KL_OK);
    }
    assert_int_equal(kl_backup_finish(new, kl_backup_info(old), &err), KL_OK);
    kl_backup_close(old);
    kl_backup_close(new);
}

/* Checks that verification does not print control characters from a backup's metadata, because the output goes to a
 * terminal. */
static void verify_prints_no_control_characters(void **state) {
    struct kl_err err;
    struct kl_backup *b;
    struct kl_backup_out *out;
    uint32_t number;
    char path[400];
    snprintf(path, sizeof(path), "%s.escape", h.dir);
    kl_dir_discard(path);
    assert_int_equal(kl_backup_create(&anywhere, path, &b, &err), KL_OK);
    assert_int_equal(kl_backup_out_new(b, &out, &number, &err), KL_OK);
    assert_int_equal(kl_backup_out_end(out, &err), KL_OK);
    const struct kl_backup_info about = {.server_version = "1\n\x1b[2J", .only_namespace = "\x1b]0;x\a"};
    assert_int_equal(kl_backup_finish(b, &about, &err), KL_OK);
    kl_backup_close(b);
    assert_int_equal(kl_engine_verify_backup(path, NULL, &silent_report, &err), KL_OK);
    kl_dir_discard(path);
}

struct seq_edit {
    enum kl__backup_kind kind;
    int64_t seq;
};

static void set_seq(void *ctx, struct kl_slice record, struct kl_backup_out *out) {
    const struct seq_edit *e = ctx;
    if (record.ptr[0] == (char)e->kind) {
        memcpy((char *)record.ptr + 1, &e->seq, sizeof(e->seq));
    }
    put_record(out, record);
}

/* Checks that verification and RESTORE reject a row whose _seq is out of range, and that the table remains writable. */
static void seq_out_of_range_is_corruption(void **state) {
    static const int64_t impossible[] = {INT64_MAX, INT64_MAX - (1ll << 40), 0, -1};
    char good[400], bad[424], sql[600];
    struct kl_err err;
    snprintf(good, sizeof(good), "%s.backup", h.dir);
    kl_dir_discard(good);
    root("CREATE NAMESPACE b");
    root("CREATE TABLE b.t (id INT PRIMARY KEY) WITH (TYPE = 'SHARED')");
    root("INSERT INTO b.t VALUES (1), (2)");
    snprintf(sql, sizeof(sql), "BACKUP DATABASE b TO '%s'", good);
    assert_memory_equal(outcome(sql), "completed", 9);
    assert_int_equal(kl_engine_verify_backup(good, NULL, &silent_report, &err), KL_OK);
    for (size_t i = 0; i < KL_LEN(impossible); i++) {
        snprintf(bad, sizeof(bad), "%s.%zu", good, i);
        copy_edited(good, bad, set_seq, &(struct seq_edit){KL__BACKUP_ROW, impossible[i]});
        assert_int_equal(kl_engine_verify_backup(bad, NULL, &silent_report, &err), KL_E_CORRUPT);
        snprintf(sql, sizeof(sql), "RESTORE DATABASE b FROM '%s'", bad);
        if (strstr(outcome(sql), "failed|the backup is corrupt") == NULL) {
            fail_msg("%lld: %s", (long long)impossible[i], a.text);
        }
        root("INSERT INTO b.t VALUES (3)");
        root("DELETE FROM b.t WHERE id = 3");
        kl_dir_discard(bad);
    }
    kl_dir_discard(good);
    h_close(&h);
    assert_int_equal(h_open(&h, &err), KL_OK);
    root("SELECT count(*) FROM b.t");
    assert_string_equal(a.text, "2\n");
}

/* ---- schedules that CREATE BACKUP SCHEDULE would reject ---- */

struct schedule_edit {
    size_t name, location; /* lengths of the schedule's name and location */
};

/* Copies a record, and after each namespace record adds a backup schedule with the lengths given in `ctx`. */
static void add_schedule(void *ctx, struct kl_slice record, struct kl_backup_out *out) {
    const struct schedule_edit *e = ctx;
    struct kl_buf buf = {0};
    put_record(out, record);
    if (record.ptr[0] != KL__BACKUP_NAMESPACE) {
        return;
    }
    char *name = kl_xprintf("%0*d", (int)e->name, 0), *location = kl_xprintf("/%0*d", (int)e->location, 0);
    const struct kl_backup_schedule s = {.location = kl_slice_str(location), .every_us = 86400 * 1000000ll};
    name[0] = 's';
    kl_buf_u8(&buf, KL__BACKUP_SCHEDULE);
    kl_buf_lstr(&buf, kl_slice_str(name));
    kl_backup_schedule_encode(&s, &buf);
    put_record(out, kl_buf_view(&buf));
    kl_buf_deinit(&buf);
    free(name);
    free(location);
}

/* Checks that RESTORE fails if a schedule's name or location is too long. */
static void invalid_schedule_is_corruption(void **state) {
    static const struct schedule_edit impossible[] = {{100, 10}, {8, 2 << 20}};
    char good[400], bad[400], sql[600];
    snprintf(good, sizeof(good), "%s.all", h.dir);
    snprintf(bad, sizeof(bad), "%s.crafted", h.dir);
    kl_dir_discard(good);
    snprintf(sql, sizeof(sql), "BACKUP DATABASE TO '%s'", good);
    assert_memory_equal(outcome(sql), "completed", 9);
    for (size_t i = 0; i < KL_LEN(impossible); i++) {
        copy_edited(good, bad, add_schedule, (void *)&impossible[i]);
        snprintf(sql, sizeof(sql), "RESTORE DATABASE FROM '%s'", bad);
        assert_memory_equal(outcome(sql), "failed", 6);
    }
    kl_dir_discard(good);
    kl_dir_discard(bad);
}

/* ---- random corruption ---- */

#define ROUNDS 30

static uint64_t pick(uint64_t *state, uint64_t below) {
    *state = *state * 6364136223846793005u + 1442695040888963407u;
    return (*state >> 33) % below;
}

/* the first bytes of a record stay intact, because most records would otherwise be rejected before they are parsed */
#define HEAD_BYTES 10

static void corrupt_record(void *ctx, struct kl_slice record, struct kl_buf *buf) {
    uint64_t *state = ctx;
    kl_buf_slice(buf, record);
    for (uint64_t n = 1 + pick(state, 3); n > 0; n--) {
        size_t from = buf->len > HEAD_BYTES ? HEAD_BYTES : 0;
        buf->data[from + pick(state, buf->len - from)] = (char)(pick(state, 3) == 0 ? 0xff : pick(state, 256));
    }
    buf->len -= pick(state, 8) == 0 && buf->len > HEAD_BYTES ? pick(state, buf->len - HEAD_BYTES) : 0;
}

/* Copies a record, corrupting it with a probability of 1 in 40. */
static void corrupt_some(void *ctx, struct kl_slice record, struct kl_backup_out *out) {
    struct kl_buf buf = {0};
    if (record.len > 0 && pick(ctx, 40) == 0) {
        corrupt_record(ctx, record, &buf);
        record = kl_buf_view(&buf);
    }
    put_record(out, record);
    kl_buf_deinit(&buf);
}

static const char *const fixture_sql[] = {"CREATE NAMESPACE f",
    "CREATE TABLE f.s (id INT PRIMARY KEY, body TEXT, v EMBEDDING(3), n DECIMAL(9, 2), j JSON, at TIMESTAMP, "
    "CHECK (id > 0)) WITH (TYPE = 'SHARED')",
    "CREATE INDEX ON f.s (at DESC)", "CREATE INDEX ON f.s USING text (body)",
    "CREATE TABLE f.u (id TEXT PRIMARY KEY, n BIGINT)", "CREATE VIEW f.w AS SELECT id, n FROM f.s", "CREATE TOPIC f.t",
    "ALTER TOPIC f.t ADD SOURCE f.s ON INSERT",
    "INSERT INTO f.s SELECT i, 'some words ' || i, '[1,2,3]', i, '{\"a\":[1]}', now() "
    "FROM generate_series(1, 40) AS g(i)",
    "INSERT INTO f.u VALUES ('a', 1), ('b', 2)", "ALTER TABLE f.s ADD COLUMN more TEXT",
    "DELETE FROM f.s WHERE id = 7"};
static const char *const reads_after[] = {"SELECT * FROM f.s", "SELECT count(*) FROM f.s WHERE body @@ 'words'",
    "SELECT * FROM f.s WHERE at > now() ORDER BY at DESC", "SELECT * FROM f.u", "SELECT * FROM f.w",
    "UPDATE f.s SET body = 'x' WHERE id < 9", "DELETE FROM f.u WHERE TRUE", "SELECT * FROM system.schemas",
    "SELECT * FROM system.topics", "SELECT * FROM system.backup_schedules"};

/* Restores backups with randomly corrupted records, and checks that the server keeps serving statements whether or not
 * the restore succeeds. */
static void server_survives_corrupt_records(void **state) {
    char good[400], bad[400], sql[600];
    unsigned restored = 0;
    for (size_t i = 0; i < KL_LEN(fixture_sql); i++) {
        root(fixture_sql[i]);
    }
    assert_memory_equal(outcome("STORAGE FLUSH TABLE f.s"), "completed", 9);
    root("INSERT INTO f.s (id, body) VALUES (100, 'hot')");
    root("DELETE FROM f.s WHERE id = 8");
    snprintf(good, sizeof(good), "%s.all", h.dir);
    snprintf(bad, sizeof(bad), "%s.crafted", h.dir);
    kl_dir_discard(good);
    snprintf(sql, sizeof(sql), "BACKUP DATABASE f TO '%s'", good);
    assert_memory_equal(outcome(sql), "completed", 9);
    for (uint64_t i = 0; i < ROUNDS; i++) {
        uint64_t random = i;
        copy_edited(good, bad, corrupt_some, &random);
        snprintf(sql, sizeof(sql), "RESTORE DATABASE f FROM '%s'", bad);
        restored += strncmp(outcome(sql), "completed", 9) == 0;
        for (size_t k = 0; k < KL_LEN(reads_after); k++) {
            h_exec(&h, "root", KL_ROLE_SYSTEM, reads_after[k], &a);
        }
    }
    /* at least one restore must succeed, or no corrupt data would have been queried */
    assert_in_range(restored, 1, UINT64_MAX);
    snprintf(sql, sizeof(sql), "RESTORE DATABASE f FROM '%s'", good);
    assert_memory_equal(outcome(sql), "completed", 9);
    root("SELECT count(*) FROM f.s");
    assert_string_equal(a.text, "39\n");
    kl_dir_discard(good);
    kl_dir_discard(bad);
}

static int start(void **state) {
    struct kl_err err;
    h.writers = 1;
    h_make_dir(&h, "restore");
    snprintf(h.storage_dir, sizeof(h.storage_dir), "%s/storage", h.dir);
    snprintf(h.temp_dir, sizeof(h.temp_dir), "%s/tmp", h.dir);
    KL_ASSERT(kl_dir_create(h.storage_dir, 0700, &err) == KL_OK && kl_dir_create(h.temp_dir, 0700, &err) == KL_OK);
    return h_open(&h, &err) != KL_OK;
}

static int stop(void **state) {
    h_close(&h);
    return kl_dir_remove(h.dir) != KL_OK;
}

int main(void) {
    const struct CMUnitTest tests[] = {cmocka_unit_test(verify_prints_no_control_characters),
        cmocka_unit_test(seq_out_of_range_is_corruption), cmocka_unit_test(invalid_schedule_is_corruption),
        cmocka_unit_test(server_survives_corrupt_records)};
    return cmocka_run_group_tests(tests, start, stop);
}

/* Implements kalamdb-server --verify-backup, which needs no running server, and the job of VERIFY BACKUP. Both check
 * every file against its checksum, and then decode every record as a restore would. They never write to the backup.
 *
 * The files of a backup in a bucket are downloaded one at a time, and its records are streamed, so the job needs disk
 * space only for the largest file. */
#include "admin/backup/verify.h"
#include "admin/backup/backup_topics.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/index.h"
#include "admin/backup/log_dir.h"
#include "admin/backup/log_end.h"
#include "admin/backup/parts.h"
#include "admin/backup/receipts.h"
#include "auth/revoked.h"
#include "commit/commit.h"
#include "modules/connectors/connector.h"
#include "storage/files/origins.h"
#include "storage/writer/module.h"

#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <unistd.h>

#define VALUES_BYTES ((size_t)256 << 20) /* memory limit for decoding one row, segment record or file record */

struct verify {
    struct kl_engine *engine; /* NULL without a running server */
    const struct kl_backup_rules *rules;
    const _Atomic bool *stop; /* may be NULL */
    struct kl_backup *backup; /* the backup or part that is being read */
    const char *location;     /* the location of `backup` */
    struct kl__backup_keys keys;
    struct kl__log_dir *log; /* the log of `backup` while it is being read */
    const struct kl_backup_report *to;
    struct kl_arena arena;
    struct kl_table *table; /* the table whose rows are being read */
    struct kl_map users;    /* set of the users that have rows in the table being read */
    bool in_partition;      /* a partition record has been read for the current table */
    const struct kl__engine_registry *registry;
    struct kl_map counts;   /* id of a record kind -> number of its objects */
    struct kl_buf last_key; /* id and key of the previous counted record, if it is in the shared scope */
    uint64_t rows, archived, dead;
    uint64_t commits;                                         /* number of commits in the backup's log */
    uint64_t namespaces, tables, accounts, topics, schedules; /* totals of the definitions in the backup */
    uint64_t tokens;
    uint64_t missing_files; /* uploaded files whose content is not in the log */
};

/* Replaces control characters with '?'. Names in a backup are untrusted, and must not inject escape sequences into the
 * terminal. */
static void drop_controls(char *text) {
    for (; *text != '\0'; text++) {
        *text = (unsigned char)*text < 0x20 || *text == 0x7f ? '?' : *text;
    }
}

static void report(const struct verify *v, const char *fmt, ...) KL_PRINTF(2, 3);
static void report(const struct verify *v, const char *fmt, ...) {
    char text[700];
    va_list ap;
    va_start(ap, fmt);
    vsnprintf(text, sizeof(text), fmt, ap);
    va_end(ap);
    drop_controls(text);
    v->to->print_line(v->to->ctx, text);
}

static enum kl_rc check_stop(const struct verify *v, struct kl_err *err) {
    return v->stop != NULL && *v->stop ? kl_fail(err, KL_E_CANCELLED, "the verification was stopped") : KL_OK;
}

/* ---- checksums ---- */

/* Verifies a file, and downloads it first if it is not local. */
static enum kl_rc verify_file(const struct verify *v, uint32_t number, struct kl_err *err) {
    if (v->engine != NULL && number > 0) { /* kl_backup_verify reports an invalid number */
        KL_TRY(kl__backup_fetch(v->engine, v->location, v->backup, number, v->stop, err));
    }
    return kl_backup_verify(v->backup, number, v->stop, err);
}

/* Verifies the checksums of all files. Those of a remote backup are deleted again, and their records are streamed. */
static enum kl_rc verify_files(const struct verify *v, struct kl_err *err) {
    uint64_t all = kl_backup_bytes(v->backup), done = 0;
    if (kl_backup_n_files(v->backup) == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is empty", v->backup->path);
    }
    const bool is_streamed = kl__backup_is_remote(v->location);
    if (is_streamed) {
        kl__backup_stream(v->engine, v->location, v->backup, v->stop);
    }
    for (uint32_t i = 1; i <= kl_backup_n_files(v->backup); i++) {
        v->to->progress(v->to->ctx, (double)done / (double)(all + 1));
        KL_TRY(verify_file(v, i, err));
        if (is_streamed) {
            char download[KL_BACKUP_FILE_PATH_BYTES];
            kl_backup_file_path(v->backup, i, download);
            unlink(download);
        }
        done += v->backup->files[i - 1].bytes;
    }
    return KL_OK;
}

/* ---- rows ---- */

static enum kl_rc fail_rows(const struct verify *v, const char *object, int64_t seq, struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: %s %lld of table %s cannot be read", object,
        (long long)seq, v->table->qualified.ptr);
}

static enum kl_rc verify_row(struct verify *v, const struct kl__backup_entry *x, struct kl_err *err) {
    struct kl_row_view view;
    struct kl_val value;
    enum kl_rc rc = kl_table_open_row(v->table, x->value, x->seq, &view);
    for (size_t i = 0; rc == KL_OK && i < v->table->n_cols; i++) {
        rc = kl_table_get(v->table, &view, (unsigned)i, &v->arena, &value);
    }
    v->rows += rc == KL_OK && !view.head.tombstone;
    return rc == KL_OK ? KL_OK : fail_rows(v, "row", x->seq, err);
}

/* Returns true if the manifest lists file `number` with the given size and checksum. */
static bool has_file(const struct verify *v, uint32_t number, uint64_t bytes, uint64_t checksum) {
    const struct kl_backup *b = v->backup;
    return number > 0 && number <= b->n_files && b->files[number - 1].bytes == bytes &&
           b->files[number - 1].checksum == checksum;
}

/* Fails unless the keyring has the key of the segment or upload with this header. */
static enum kl_rc verify_key(const struct verify *v, struct kl_slice bytes, struct kl_err *err) {
    struct kl_crypto_header header;
    if (!v->backup->is_encrypted) {
        return KL_OK;
    }
    KL_TRY(kl_crypto_header_decode(bytes, &header, err));
    return kl__backup_keys_get(v->backup->keys, header.key, &(struct kl_crypto_key){0}, err);
}

static enum kl_rc verify_segment(struct verify *v, const struct kl__backup_entry *x, struct kl_err *err) {
    struct kl_segment s;
    if (x->file == 0 && kl_slice_eq(x->value, KL__NO_SEGMENT)) {
        return KL_OK;
    }
    if (kl_segment_decode(x->value, x->seq, &v->arena, &s) != KL_OK || !has_file(v, x->file, s.bytes, s.checksum)) {
        return fail_rows(v, "the archived file that ends with row", x->seq, err);
    }
    v->archived += s.rows - s.tombstones;
    return verify_key(v, s.header, err);
}

static enum kl_rc verify_upload(struct verify *v, const struct kl__backup_entry *x, struct kl_err *err) {
    struct kl_file_column_record f;
    bool good = kl_file_column_decode(x->value, x->seq, &f, NULL) == KL_OK &&
                has_file(v, x->file, kl_file_column_stored_size(&f), f.checksum);
    return good ? verify_key(v, f.header, err) : fail_rows(v, "file", x->seq, err);
}

static enum kl_rc enter_partition(struct verify *v, struct kl_slice user, struct kl_err *err) {
    bool fits = v->table->type == KL_TABLE_USER ? kl_user_id_check(user, NULL) == KL_OK : user.len == 0;
    if (!fits) {
        return kl_fail(
            err, KL_E_CORRUPT, "the backup is corrupt: table %s has rows of an invalid user", v->table->qualified.ptr);
    }
    v->in_partition = true;
    kl_map_put(&v->users, user, v);
    return KL_OK;
}

/* Checks and counts one entry of a row file according to its kind. */
static enum kl_rc verify_entry(struct verify *v, const struct kl__backup_entry *x, struct kl_err *err) {
    KL_TRY(check_stop(v, err));
    bool has_seq = x->kind == KL__BACKUP_ROW || x->kind == KL__BACKUP_DEAD || x->kind == KL__BACKUP_SEGMENT;
    if (has_seq && (x->seq <= 0 || x->seq > KL_SEQ_MAX)) {
        return fail_rows(v, "row", x->seq, err);
    }
    switch (x->kind) {
    case KL__BACKUP_PARTITION:
        return enter_partition(v, x->value, err);
    case KL__BACKUP_ROW:
        return verify_row(v, x, err);
    case KL__BACKUP_SEGMENT:
        return verify_segment(v, x, err);
    case KL__BACKUP_FILE:
        return verify_upload(v, x, err);
    case KL__BACKUP_USER_RECORD:
        return fail_rows(v, "a record after row", (int64_t)v->rows, err);
    case KL__BACKUP_DEAD:
        v->dead++;
        return KL_OK;
    default:
        return x->index < KL_MAX(v->table->n_indexes, (size_t)1) ? KL_OK
                                                                 : fail_rows(v, "an entry of index", x->index, err);
    }
}

/* Checks every record in the row file of v->table. */
static enum kl_rc verify_rows(struct verify *v, uint32_t file, struct kl_err *err) {
    struct kl_backup_in *in;
    struct kl_slice bytes;
    KL_TRY(kl_backup_in_new(v->backup, file, &in, err));
    enum kl_rc rc;
    while ((rc = kl_backup_next(in, &bytes, err)) == KL_OK) {
        struct kl__backup_entry x;
        bool good = kl__backup_entry_read(bytes, &x) && (v->in_partition || x.kind == KL__BACKUP_PARTITION);
        rc = good ? verify_entry(v, &x, err) : fail_rows(v, "a record after row", (int64_t)v->rows, err);
        kl_arena_reset(&v->arena);
        if (rc != KL_OK) {
            break;
        }
    }
    kl_backup_in_free(in);
    return rc == KL_E_END ? KL_OK : rc;
}

/* ---- user records ---- */

static uintptr_t count_of(const struct verify *v, uint32_t id) {
    return (uintptr_t)kl_map_get(&v->counts, kl_slice(&id, sizeof(id)));
}

/* Counts an object once, although an encrypted backup may have several versions of a record in the shared scope. */
static void count_record(struct verify *v, struct kl_slice user, const struct kl__backup_entry *x) {
    struct kl_buf key = {0};
    if (user.len == 0) {
        kl_buf_le32(&key, x->id);
        kl_buf_slice(&key, x->key);
    }
    if (user.len > 0 || !kl_slice_eq(kl_buf_view(&key), kl_buf_view(&v->last_key))) {
        kl_map_put(&v->counts, kl_slice(&x->id, sizeof(x->id)), (void *)(count_of(v, x->id) + 1));
    }
    kl_buf_deinit(&v->last_key);
    v->last_key = key;
}

/* Has a record's module decode it, without checking it against other records. An unknown kind is corrupt. */
static enum kl_rc verify_user_record(
    void *ctx, struct kl_slice user, const struct kl__backup_entry *x, struct kl_err *err) {
    struct verify *v = ctx;
    enum kl__verified result = KL__RECORD_CORRUPT;
    for (struct kl__kind_iter it = {0}; kl__kind_next_in(v->registry, &it);) {
        if (it.kind->id == x->id && it.kind->verify != NULL) {
            result = it.kind->verify(&(struct kl_op){.key = x->key, .value = x->value}, &v->arena);
            break;
        }
    }
    kl_arena_reset(&v->arena);

    if (result == KL__RECORD_COUNTED) {
        count_record(v, user, x);
    }
    return result != KL__RECORD_CORRUPT ? KL_OK : kl__backup_fail_records(err);
}

static void describe_user_records(const struct verify *v) {
    struct kl_buf line = {0};
    for (struct kl__kind_iter it = {0}; kl__kind_next_in(v->registry, &it);) {
        if (it.kind->counted_as != NULL) {
            kl_buf_printf(&line, "%llu %s, ", (unsigned long long)count_of(v, it.kind->id), it.kind->counted_as);
        }
    }
    report(v, "%.*s%llu agent token(s)", KL_FMT(kl_buf_view(&line)), (unsigned long long)v->tokens);
    kl_buf_deinit(&line);
}

/* ---- definitions ---- */

static void describe_table(const struct verify *v) {
    const struct kl_table *t = v->table;
    long long rows = (long long)(v->rows + v->archived - v->dead);
    if (t->type == KL_TABLE_USER) {
        report(v, "  %s: %lld row(s) of %zu user(s)", t->qualified.ptr, rows, v->users.count);
    } else if (t->type == KL_TABLE_SHARED) {
        report(v, "  %s: %lld row(s)", t->qualified.ptr, rows);
    } else {
        report(v, "  %s: %s", t->qualified.ptr, t->type == KL_TABLE_VIEW ? "a view" : "a STREAM table, empty");
    }
}

static enum kl_rc verify_table(struct verify *v, const struct kl__backup_definition *d, struct kl_err *err) {
    KL_TRY(kl_table_decode(1, d->record, &v->table, err));
    kl_map_init(&v->users);
    v->rows = v->archived = v->dead = 0;
    v->in_partition = false;
    v->tables += v->backup->info.group == 0;
    enum kl_rc rc = d->file != 0 ? verify_rows(v, d->file, err) : KL_OK;
    if (rc == KL_OK) {
        describe_table(v);
    }
    kl_map_deinit(&v->users);
    kl_table_unref(v->table);
    return rc;
}

/* Checks and counts one definition, including the row file or user records file that it refers to. */
static enum kl_rc verify_definition(void *ctx, const struct kl__backup_definition *d, struct kl_err *err) {
    struct verify *v = ctx;
    struct kl_backup_schedule s;
    struct kl_user u;
    struct kl_agent_token token;
    struct kl_key key;
    switch (d->kind) {
    case KL__BACKUP_USER_RECORDS:
        return kl__backup_each_user_record(v->backup, d->file, verify_user_record, v, err);
    case KL__BACKUP_TOPIC_RECORDS:
        return kl__backup_each_topic_record(v->backup, d->file, NULL, NULL, err);
    case KL__BACKUP_TOKEN:
        v->tokens++;
        return kl__backup_token_read(d->name, d->record, &key, &token, err) == KL_OK ? KL_OK
                                                                                     : kl__backup_fail_records(err);
    case KL__BACKUP_TABLE:
        return verify_table(v, d, err);
    case KL__BACKUP_USER:
        v->accounts++;
        return kl_user_decode(d->name, d->record, &u, err);
    case KL__BACKUP_CONNECTOR:
        return kl_connector_decode(d->name, d->record, &v->arena, &(struct kl_connector){0}, err);
    case KL__BACKUP_SCHEDULE:
        v->schedules++;
        return kl_backup_schedule_decode(d->name, d->record, &v->arena, &s, err);
    case KL__BACKUP_NAMESPACE:
        v->namespaces++;
        return KL_OK;
    case KL__BACKUP_TOPIC:
        v->topics++;
        return KL_OK;
    case KL__BACKUP_ORIGIN:
        return kl__inherited_decode(d->name, d->record, &(struct kl__inherited){0}, err);
    case KL__BACKUP_REVOCATION:
        return kl_revocation_check(d->name, d->record, err);
    case KL__BACKUP_BACKFILL:
    case KL__BACKUP_RESERVATION:
    case KL__BACKUP_STORAGE:
        return KL_OK;
    default:
        return kl_fail(err, KL_E_CORRUPT, "the backup is corrupt: it has a definition of an unknown kind");
    }
}

/* ---- the backup's log ---- */

/* Decodes every operation of one logged commit, and counts the commit. */
static enum kl_rc verify_commit(void *ctx, struct kl_slice entry, struct kl_err *err) {
    struct verify *v = ctx;
    struct kl_entry e;
    struct kl_op op;
    enum kl_rc rc;
    KL_TRY(check_stop(v, err));
    KL_TRY(kl_entry_open(entry, &e, err));
    while ((rc = kl_entry_section(&e, err)) == KL_OK) {
        while ((rc = kl_entry_op(&e, &op, err)) == KL_OK) {
            struct kl_file_column_record file;
            if (op.cf == KL_CF_IDX && op.kind == KL_OP_PUT && kl_file_column_is_record(op.key) &&
                kl_file_column_decode(op.value, kl_file_column_key_last(op.key), &file, NULL) == KL_OK &&
                !file.is_new) {
                enum kl_rc found = kl__log_verify_file(v->log, &file, err);
                v->missing_files += found == KL_E_NOT_FOUND;
                KL_TRY(kl_ignore_missing(found));
            }
        }
        if (rc != KL_E_END) {
            return rc;
        }
    }
    v->commits++;
    return rc == KL_E_END ? KL_OK : rc;
}

/* Decodes every commit in the backup's log, and reports their number and the time at which the log ends. */
static enum kl_rc verify_log_files(struct verify *v, struct kl_err *err) {
    struct kl__log_file *files;
    struct kl_buf timestamp = {0};
    size_t n;
    KL_TRY(kl__log_files(v->log, kl_backup_info(v->backup)->position, &files, &n, err));
    enum kl_rc rc = kl__log_has_gap(v->log) ? kl__log_fail_gap(v->backup, files, n, err) : KL_OK;
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        rc = kl__log_each(v->log, v->backup, &files[i], verify_commit, v, err);
    }
    if (rc == KL_OK && n > 0) {
        kl_rfc3339(&timestamp, files[n - 1].until_us);
        report(v, "The log has %llu commit(s) and ends at %.*s", (unsigned long long)v->commits,
            KL_FMT(kl_buf_view(&timestamp)));
    }
    kl_buf_deinit(&timestamp);
    free(files);
    return rc;
}

static enum kl_rc verify_log(struct verify *v, struct kl_err *err) {
    if (kl__log_is_absent(v->location, v->backup)) {
        return KL_OK;
    }
    const struct kl__log_location source = {v->rules, v->location, v->backup->node};
    KL_TRY(kl__log_dir_open(v->engine, &source, (struct kl_deadline){.cancelled = v->stop}, &v->log, err));
    enum kl_rc rc = verify_log_files(v, err);
    kl__log_dir_close(v->log);
    return rc;
}

/* Reports what the backup covers, when it was taken, and which server version created it. */
static void describe_backup(const struct verify *v) {
    const struct kl_backup_info *a = kl_backup_info(v->backup);
    struct kl_buf timestamp = {0};
    kl_rfc3339(&timestamp, a->taken_us);
    const char *kind = "the whole database", *name = "";
    if (a->only_namespace != NULL) {
        kind = "namespace ";
        name = a->only_namespace;
    } else if (a->users != NULL) {
        kind = "the users ";
        name = a->users;
    }
    report(v, "Backup of %s%s as of %.*s, made by KalamDB %s", kind, name, KL_FMT(kl_buf_view(&timestamp)),
        a->server_version);
    kl_buf_deinit(&timestamp);
}

/* Verifies the checksums of v->backup, and its records and its log if they can be decrypted. */
static enum kl_rc verify_contents(struct verify *v, bool is_readable, struct kl_err *err) {
    KL_TRY(verify_files(v, err));
    if (!is_readable) {
        return KL_OK;
    }
    KL_TRY(kl_backup_index_verify(v->backup, err));
    KL_TRY(kl__backup_definitions(v->backup, verify_definition, v, err));
    return verify_log(v, err);
}

/* Unlocks and verifies the part in v->backup. */
static enum kl_rc verify_open_part(struct verify *v, const struct kl_backup *whole, struct kl_err *err) {
    bool is_readable = !whole->is_encrypted || whole->keys != NULL;
    if (is_readable) {
        KL_TRY(verify_file(v, kl_backup_n_files(v->backup), err));
        KL_TRY(kl__part_unlock(v->backup, whole, err));
    }
    v->commits = 0;
    return verify_contents(v, is_readable, err);
}

/* Verifies the part of another group, and adds its size to the totals. */
static enum kl_rc verify_part(struct verify *v, const struct kl_backup_part *part, uint32_t *n_files,
    unsigned long long *bytes, struct kl_err *err) {
    __attribute__((cleanup(kl__part_close))) struct kl__open_part opened;
    struct kl_backup *whole = v->backup;
    const char *location = v->location;
    KL_TRY(kl__part_open(v->engine, location, part, &opened, err));
    *n_files += kl_backup_n_files(opened.backup);
    *bytes += kl_backup_bytes(opened.backup);
    report(v, "Part of group %u", part->group);

    v->backup = opened.backup;
    v->location = opened.location;
    enum kl_rc rc = verify_open_part(v, whole, err);
    v->backup = whole;
    v->location = location;
    return rc;
}

/* Verifies the checksums, records and log of the backup, and reports the totals. `has_keys` is true if v->keys can
 * decrypt it. */
static enum kl_rc verify_all(struct verify *v, bool has_keys, struct kl_err *err) {
    uint32_t n_files = kl_backup_n_files(v->backup);
    unsigned long long bytes = kl_backup_bytes(v->backup);
    if (has_keys) {
        KL_TRY(verify_file(v, n_files, err));
        KL_TRY(kl_backup_unlock(v->backup, &v->keys, err));
    }

    KL_TRY(kl__backup_require_whole(v->backup, err));
    describe_backup(v);
    bool is_readable = has_keys || !v->backup->is_encrypted;
    KL_TRY(verify_contents(v, is_readable, err));
    for (size_t i = 0; i < v->backup->info.n_parts; i++) {
        KL_TRY(verify_part(v, &v->backup->info.parts[i], &n_files, &bytes, err));
    }
    if (!is_readable) {
        report(v,
            "%u encrypted file(s), %llu bytes: the checksums match; use --keyring to verify the contents and the log",
            n_files, bytes);
        return KL_OK;
    }

    v->to->progress(v->to->ctx, 1);
    if (v->keys.destroyed.count > 0) {
        report(v, "%zu erased user(s) cannot be decrypted", v->keys.destroyed.count);
    }
    if (v->counts.count > 0 || v->tokens > 0) {
        describe_user_records(v);
    }
    report(v, "%llu namespace(s), %llu table(s) and view(s), %llu topic(s), %llu user(s), %llu backup schedule(s)",
        (unsigned long long)v->namespaces, (unsigned long long)v->tables, (unsigned long long)v->topics,
        (unsigned long long)v->accounts, (unsigned long long)v->schedules);
    if (v->missing_files > 0) {
        report(v, "%u file(s), %llu bytes: the backup can be restored, but its log lacks %llu uploaded file(s)",
            n_files, bytes, (unsigned long long)v->missing_files);
    } else {
        report(v, "%u file(s), %llu bytes: the backup is complete and can be restored", n_files, bytes);
    }
    return KL_OK;
}

static void verify_deinit(struct verify *v) {
    kl_map_deinit(&v->counts);
    kl_buf_deinit(&v->last_key);
    kl_arena_deinit(&v->arena);
    kl_backup_close(v->backup);
    kl__backup_keys_deinit(&v->keys);
}

/* ---- kalamdb-server --verify-backup ---- */

static enum kl_rc verify_offline(struct verify *v, const struct kl_offline_keyring *keyring, struct kl_err *err) {
    KL_TRY(kl_backup_open(v->rules, v->location, &v->backup, err));
    if (keyring != NULL && !v->backup->is_encrypted) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cannot use --keyring because the backup is not encrypted");
    }
    if (keyring != NULL) {
        KL_TRY(kl__backup_keys_read(&v->keys, NULL, keyring->master, keyring->path, NULL, err));
    }
    return verify_all(v, keyring != NULL, err);
}

enum kl_rc kl__verify_backup(const struct kl__engine_registry *registry, const char *path,
    const struct kl_offline_keyring *keyring, const struct kl_backup_report *to, struct kl_err *err) {
    static const struct kl_backup_rules unrestricted = {.base = "/"};
    /* Resolve symbolic links, which are allowed here because the user already has shell access. */
    kl_autofree char *real = realpath(path, NULL);
    if (real == NULL && strstr(path, "://") != NULL) {
        kl_fail(err, KL_E_NOT_FOUND, "%s is not a local directory", path);
        kl_err_hint(err, "To verify a backup in a bucket, run CREATE STORAGE and VERIFY BACKUP on any server.");
        return KL_E_NOT_FOUND;
    }
    if (real == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "there is no readable backup in %s: %s", path, strerror(errno));
    }

    struct verify v = {.rules = &unrestricted, .location = real, .to = to, .registry = registry};
    kl_arena_init(&v.arena, VALUES_BYTES);
    enum kl_rc rc = verify_offline(&v, keyring, err);
    if (rc != KL_OK) {
        drop_controls(err->msg);
    }
    verify_deinit(&v);
    return rc;
}

/* ---- VERIFY BACKUP ---- */

/* Makes each line the job's message, so that the summary in the last one remains. */
static void set_job_message(void *ctx, const char *line) { kl__job_set_message(ctx, "%s", line); }

static void set_job_progress(void *ctx, double done) { kl__job_progress(ctx, done); }

/* Verifies everything that a restore with the same KEYRING clause would read on this server. */
static enum kl_rc verify_online(struct verify *v, struct kl__job *job, const char *stage, struct kl_err *err) {
    struct kl__key_source source = {.engine = v->engine, .rules = v->rules, .stop = v->stop};
    kl__backup_split_subject(job, &source.keyring);
    KL_TRY(kl__backup_open(v->engine, v->rules, v->location, stage, &v->backup, err));
    KL_TRY(kl__restore_check_encryption(v->engine, v->backup, source.keyring.len > 0, err));
    if (v->backup->is_encrypted) {
        KL_TRY(kl__backup_keys_open(&v->keys, &source, v->backup->key.id.page, err));
    }
    kl_auto_buf receipts = {0};
    KL_TRY(kl__receipts_load(v->engine, v->rules, v->location, v->stop, &receipts, err));

    /* The log may grow meanwhile, so its end is read first. */
    int64_t log_end_us;
    const struct kl_deadline until = {.cancelled = v->stop};
    KL_TRY(kl__backup_log_end(v->engine, v->location, v->backup, until, &log_end_us, err));
    KL_TRY(verify_all(v, v->backup->is_encrypted, err));

    kl_auto_buf time = {0};
    kl_rfc3339(&time, log_end_us != 0 ? log_end_us : v->backup->info.taken_us);
    kl__job_add_message(job, "TO LATEST reaches %.*s", KL_FMT(kl_buf_view(&time)));
    return KL_OK;
}

/* Runs the job of VERIFY BACKUP, and removes its downloads. */
static enum kl_rc run_verify(struct kl_engine *e, struct kl__job *job, struct kl_err *err) {
    kl_autofree struct kl__backup_location *allowed = kl_xcalloc(1, sizeof(*allowed));
    KL_TRY(kl__backup_location(e, allowed, err));
    const struct kl_backup_report to = {set_job_message, set_job_progress, job};
    struct verify v = {.engine = e,
        .rules = &allowed->rules,
        .stop = kl__job_stop(job),
        .location = kl__backup_subject(job).path,
        .to = &to,
        .registry = &e->registry};
    char stage[KL_BACKUP_PATH_MAX];
    kl__backup_stage(e, kl__job_id(job), stage);
    kl_arena_init(&v.arena, VALUES_BYTES);

    kl__backup_await(e, v.location, v.stop);
    enum kl_rc rc = verify_online(&v, job, stage, err);
    verify_deinit(&v);
    kl_dir_discard(stage);
    return rc;
}

const struct kl__job_kind kl__verify_backup_kind = {
    .name = "verify_backup", .prefix = "VB", .max_concurrent = 1, .run = run_verify};

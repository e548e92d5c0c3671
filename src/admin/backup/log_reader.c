/* Log archiving for backup schedules WITH LOG. Commits are copied to the log of each schedule's newest backup, in files
 * that are closed after one minute or 16 MiB.
 *
 * A dedicated thread makes a pass over the schedules once a second. The store retains its log from the position of the
 * slowest reader. While a backup is in progress, the store retains its whole log, because the new backup's log starts
 * at its snapshot and is only written once the backup is complete. After a restart, a reader resumes after the last log
 * file that is stored with the backup.
 *
 * A log cannot continue after a gap. A gap occurs if the store had to discard commits that were not read yet, or after
 * a restore that added archived rows, which no log contains. The schedule then starts a new backup immediately.
 * The commits before the gap are written first. A scrub deletes the store's log, so it first waits for a pass that
 * writes all commits, but for at most DRAIN_NS.
 *
 * In a cluster, the leader reads the cluster's log, which all nodes retain. A new leader resumes like a server after a
 * restart, even if the backup is on another node (peer.h). If that node stays unreachable, a new backup is started.
 * log_groups.h describes the differences with several Raft groups. */
#include "admin/backup/backup_topics.h"
#include "admin/backup/directory_internal.h"
#include "admin/backup/log_blocks.h"
#include "admin/backup/log_groups.h"
#include "admin/backup/log_starts.h"
#include "admin/backup/restore/restore.h"
#include "admin/backup/schedule.h"
#include "admin/state.h"
#include "commit/filter.h"
#include "kv/scrub.h"
#include "raft/history.h"
#include "storage/files/copied_directory.h"
#include "storage/jobs/backfill_record.h"
#include "storage/rpc/routing.h"
#include "storage/writer/cursors.h"
#include "system/state.h"
#include "topic_log/backup.h"

#include <stdio.h>
#include <stdlib.h>
#include <time.h>

#define TARGET "backup"
#define RECORDS_BYTES ((size_t)64 << 20)
#define FILE_BYTES ((size_t)16 << 20)
#define FILE_NS (60 * INT64_C(1000000000))
/* how long a cluster waits for an unreachable log location before it starts a new backup */
#define UNREACHABLE_NS (60 * INT64_C(1000000000))
#define SHUTDOWN_NS (5 * INT64_C(1000000000)) /* time limit for flushing all logs at shutdown */
#define DRAIN_NS (10 * INT64_C(1000000000))   /* how long a scrub waits for the readers */
#define DRAIN_POLL_NS 2000000

struct reader {
    struct reader *next;
    char *schedule;
    int64_t created_us; /* creation time of the schedule, which distinguishes schedules with the same name */
    char location[KL_BACKUP_PATH_MAX];
    uint16_t node;         /* the other node that stores the backup, or 0; see struct kl__backup_summary */
    struct kl_tail *tail;  /* cursor in the store's log on a single server; otherwise NULL */
    uint64_t index;        /* index of the next entry to read from the cluster's log; 0 if that log is not being read */
    int64_t read_us;       /* all commits before this time have been read */
    struct kl_buf records; /* buffered records of the next log file */
    uint64_t first;        /* log position at which the next file starts */
    uint64_t records_end;  /* log position after the last buffered record */
    enum kl_rc read_rc;    /* the error that stops the reader once `records` is written, or KL_OK */
    struct kl_err read_err;
    int64_t since_ns;
    int64_t failing_ns; /* monotonic time at which the current series of failures began; 0 if the last pass succeeded */
    /* start time of the last backup whose log could not be continued; prevents requesting a new backup more than once
     * for the same backup */
    int64_t abandoned_us;
    bool has_ended; /* the log at `location` cannot continue, for the reason in read_err */
    struct kl__move_watch moves;
    bool is_due; /* write the next file without waiting for FILE_NS to pass */
    bool seen;
    struct kl__log_encryption encryption; /* used if there is a master key */
};
struct kl__log_readers {
    struct reader *all;
    /* the engine's first_id at the last pass over the schedules; it changes with each leadership term, which means that
     * other leaders may have extended the backups' logs */
    int64_t first_id;
    struct kl__log_starts starts;
    _Atomic bool pass_pending;
    _Atomic uint64_t drains_requested, drains_done; /* a pass flushes the logs if these counters differ */
    struct kl_task task;
    struct kl_engine *engine;
};
struct pass {
    struct kl_engine *engine;
    struct kl__backup_location *location;
    const struct kl_backup_rules *rules; /* rules for backup paths; NULL until a schedule needs them */
    bool flush;                          /* write the buffered commits of every schedule to a log file in this pass */
    struct kl_deadline until;
    struct kl__log_dir *dir; /* log directory of the current reader; NULL until it is needed */
    /* position from which the store's or the cluster's log must be retained; UINT64_MAX if none of it is needed */
    uint64_t retain_from;
};

/* ---- one reader ---- */

static bool has_log(const struct reader *r) { return r->tail != NULL || r->index != 0; }

static uint64_t position_of(const struct reader *r) { return r->tail != NULL ? kl_tail_position(r->tail) : r->index; }

static void reader_stop(struct reader *r) {
    kl_tail_free(r->tail);
    r->tail = NULL;
    r->index = 0;
    r->records_end = 0;
    r->read_rc = KL_OK;
    kl_buf_deinit(&r->records);
    kl_buf_init(&r->records, 0);
}

static void reader_free(struct reader *r) {
    reader_stop(r);
    kl__log_encryption_deinit(&r->encryption);
    free(r->schedule);
    free(r);
}

/* Records that the schedule's log is complete up to the time `us`. */
static void set_logged_until(struct kl_engine *e, const struct reader *r, int64_t us) {
    pthread_mutex_lock(&e->system->logged_lock);
    kl_map_put(&e->system->logged, kl_slice_str(r->schedule), (void *)(intptr_t)us);
    pthread_mutex_unlock(&e->system->logged_lock);
}

/* Prepares r->encryption. Returns KL_E_END if the backup is from before encryption was enabled. */
static enum kl_rc start_encryption(struct pass *p, struct reader *r, const char *location, struct kl_err *err) {
    kl_autofree char *stage = kl__log_temp_path(p->engine);
    struct kl_backup *b = NULL;
    enum kl_rc rc = kl__backup_open(p->engine, p->rules, location, stage, &b, err);
    if (rc == KL_OK && !b->is_encrypted) {
        rc = kl_fail(err, KL_E_END, "the last backup is not encrypted");
    }
    if (rc == KL_OK) {
        r->encryption.taken_us = b->info.taken_us;
        kl__log_encryption_refresh(&r->encryption, p->engine);
        rc = kl_user_key_id(p->engine->options.user_keys, KL_S(""), &r->encryption.key, err);
    }
    kl_backup_close(b);
    kl_dir_discard(stage);
    return rc;
}

/* Returns KL_E_END if a single server's store may lack commits that are in the backup or its log, which ends at
 * r->first. New commits reuse their positions, so appending them would make the log impossible to restore. */
static enum kl_rc check_history(struct kl_engine *e, const struct reader *r, int64_t taken_us, struct kl_err *err) {
    const struct kl__log_readers *all = e->admin->log_readers;
    int64_t rewind;
    KL_TRY(kl__cursors_last_rewind(e, &rewind, err));
    int64_t rewind_us = kl_snowflake_ms(rewind) * 1000, now_us = kl_clock_wall_us();

    /* Times in the future are ignored. Otherwise, every new backup would be rejected after the clock was set back. */
    bool was_rewound = taken_us < rewind_us && rewind_us <= now_us;
    /* A reverted snapshot of the file system leaves no record, so only the position reveals it. */
    bool was_behind = kl__log_starts_behind(&all->starts, r->first, r->read_us);
    if (was_rewound || was_behind) {
        return kl_fail(err, KL_E_END, "the data directory may have lost commits since the last backup");
    }
    return KL_OK;
}

/* Positions the reader after the last log file of the backup at `location`. Returns KL_E_END if the backup's positions
 * refer to a log other than the one that this server writes. */
static enum kl_rc reader_start(struct pass *p, struct reader *r, const char *location, struct kl_err *err) {
    struct kl__log_dir *dir;
    struct kl__log_file *files;
    struct kl__backup_summary summary;
    struct kl_raft *cluster = p->engine->cluster;
    size_t n;
    KL_TRY(kl__backup_read_summary(p->engine, p->rules, location, &summary, err));
    if (summary.log_id != (cluster != NULL ? kl_raft_log_id(cluster) : 0)) {
        return kl_fail(err, KL_E_END, "the cluster was created or recovered since the last backup");
    }
    if (p->engine->options.user_keys != NULL) {
        KL_TRY(start_encryption(p, r, location, err));
    }
    r->first = summary.position;
    r->node = summary.node;
    r->read_us = summary.taken_us;
    const struct kl__log_location source = {p->rules, location, r->node};
    KL_TRY(kl__log_dir_open(p->engine, &source, p->until, &dir, err));
    enum kl_rc rc = kl__log_files(dir, r->first, &files, &n, err);
    kl__log_dir_close(dir);
    KL_TRY(rc);
    if (n > 0) {
        r->first = files[n - 1].next;
        r->read_us = files[n - 1].until_us;
        set_logged_until(p->engine, r, r->read_us);
    }
    free(files);
    if (cluster == NULL) {
        KL_TRY(check_history(p->engine, r, summary.taken_us, err));
    }
    r->tail = cluster == NULL && r->first > 0 ? kl_tail_new(p->engine->options.store, r->first) : NULL;
    r->index = cluster != NULL ? r->first : 0;
    /* The log's age counts from its end, so that changes of the leader cannot keep postponing the next file. */
    int64_t age_us = KL_MIN(KL_MAX(kl_clock_wall_us() - r->read_us, 0), FILE_NS / 1000);
    r->since_ns = kl_clock_mono_ns() - age_us * 1000;
    snprintf(r->location, sizeof(r->location), "%s", location);
    return KL_OK;
}

/* Returns true if the operation completes a restore that added segment files. The backup's log cannot continue then,
 * because no log entry contains those files. */
static bool ends_log(const struct kl_op *op) {
    return op->kind == KL_OP_PUT && kl_op_has_kind(op, KL_META_RESTORED) && kl_slice_eq(op->value, KL__RESTORED_FILES);
}

/* Returns true if the operation changes an erasure record. An erasure waits until the user's rows have left the
 * cluster's log, which requires the buffered commits to be written to the backup first. Groups other than 0
 * signal this with kl__commit_filler. */
static bool is_erasure(const struct kl_op *op) {
    return kl_op_has_kind(op, KL_META_ERASURE) || (op->kind == KL_OP_DELETE && kl_op_has_kind(op, KL_META_TASK_STATE));
}

static enum kl_rc open_log_dir(struct pass *p, const struct reader *r, struct kl_err *err) {
    const struct kl__log_location source = {p->rules, r->location, r->node};
    return p->dir != NULL ? KL_OK : kl__log_dir_open(p->engine, &source, p->until, &p->dir, err);
}

/* If the operation stores the record of a file that a row references, copies that file's content into the log. */
static enum kl_rc save_file(struct pass *p, const struct reader *r, const struct kl_op *op, struct kl_err *err) {
    struct kl_file_column_record file;
    if (op->cf != KL_CF_IDX || op->kind != KL_OP_PUT || !kl_file_column_is_record(op->key) ||
        kl_file_column_decode(op->value, kl_file_column_key_last(op->key), &file, NULL) != KL_OK || file.is_new) {
        return KL_OK;
    }
    if (p->engine->options.user_keys != NULL && file.header.len == 0) {
        return kl_fail(err, KL_E_NOT_FOUND, "a restored file is not encrypted yet");
    }
    KL_TRY(open_log_dir(p, r, err));
    enum kl_rc rc = kl__log_save_file(p->dir, &file, err);
    return rc == KL_E_NOT_FOUND ? KL_E_IO : rc;
}

/* Returns true if the operation changes a topic whose messages must not be in a backup. */
static bool is_secret(struct kl_engine *e, const struct kl_op *op) {
    struct kl_topic_record record;
    if (!kl_topic_record_parse(op, &record)) {
        return false;
    }
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_topic *t = kl_cat_topic_by_id(cat, record.topic);
    bool is_excluded = t != NULL && !kl__backup_has_messages(t);
    kl_cat_release(cat);
    return is_excluded;
}

/* Copies a valid entry without its secret operations. Empty sections remain, because a replay checks their numbers. */
static enum kl_rc remove_secrets(
    struct kl_engine *engine, struct kl_slice bytes, struct kl_buf *out, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf encoded = {.limit = UINT32_MAX};
    struct kl_entry_writer w;
    struct kl_entry e;
    struct kl_op op;
    KL_TRY(kl_entry_open(bytes, &e, err));
    kl_entry_begin(&w, out);

    while (kl_entry_section(&e, err) == KL_OK) {
        while (kl_entry_op(&e, &op, err) == KL_OK) {
            if (!is_secret(engine, &op)) {
                kl_buf_clear(&encoded);
                kl_entry_encode_op(&e, &op, &encoded);
                kl_entry_add_encoded(&w, kl_buf_view(&encoded));
                out->failed |= encoded.failed;
            }
        }
        KL_TRY(kl_entry_end_section(&w, &e, err));
    }
    return kl_entry_end(&w, err);
}

/* Buffers a log entry for the next log file, and saves the contents of the FILE columns that it references. `next` is
 * the position after the entry. Returns KL_E_NOT_FOUND if the entry is a restore or a move after which the log cannot
 * continue. */
static enum kl_rc append_entry(
    struct pass *p, struct reader *r, struct kl_slice bytes, uint64_t next, struct kl_err *err) {
    struct kl_entry e;
    struct kl_op op;
    enum kl_rc rc;
    int64_t read_us = r->read_us;
    /* A part needs only its users' commits. A new table definition marks the point where a replay to an earlier time
     * must stop, even if this group's clock is behind. */
    bool is_main = kl__owns_global_data(p->engine), is_needed = is_main, has_secrets = false;
    KL_TRY(kl_entry_open(bytes, &e, err));
    while ((rc = kl_entry_section(&e, err)) == KL_OK) {
        read_us = KL_MAX(read_us, e.time_us);
        is_needed |= e.shard >= KL_SHARD_USER0;
        while ((rc = kl_entry_op(&e, &op, err)) == KL_OK) {
            r->is_due |= p->engine->cluster != NULL && is_erasure(&op);
            if (ends_log(&op)) {
                return kl_fail(err, KL_E_NOT_FOUND, "the database was restored since the last backup");
            }
            if (kl_op_has_kind(&op, KL_META_PLACEMENT)) {
                r->read_us = read_us;
                return kl_fail(err, KL_E_NOT_FOUND, "a shard was moved since the last backup");
            }
            if (kl_op_has_kind(&op, KL_META_TAG_MAP)) { /* the manifest must list the placements of all users */
                r->read_us = read_us;
                return kl_fail(err, KL_E_NOT_FOUND, "a placement was changed since the last backup");
            }
            is_needed |= kl_op_has_kind(&op, KL_META_TABLE) || kl_topic_record_parse(&op, &(struct kl_topic_record){0});
            is_needed |= op.cf == KL_CF_META && kl__backfill_is_key(op.key);
            has_secrets |= is_secret(p->engine, &op);
            if (is_main || e.shard >= KL_SHARD_USER0) {
                KL_TRY(save_file(p, r, &op, err));
            }
        }
        if (rc != KL_E_END) {
            return rc;
        }
    }
    if (rc != KL_E_END) {
        return rc;
    }

    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf filtered = {.limit = UINT32_MAX};
    if (has_secrets) {
        KL_TRY(remove_secrets(p->engine, bytes, &filtered, err));
        bytes = kl_buf_view(&filtered);
    }
    if (is_needed) {
        kl__log_encode_record(&r->records, next, bytes);
    }
    r->records_end = next;
    r->read_us = read_us;
    return r->records.failed ? kl_fail_memory(err) : KL_OK;
}

/* Reads the next batch of entries from the cluster's log. Skips empty entries, which are internal to the cluster. */
static enum kl_rc read_entries(struct pass *p, struct reader *r, struct kl_err *err) {
    struct kl_raft_entry *entries[KL_RAFT_READ_MAX];
    size_t n = 0;
    enum kl_rc rc = kl_raft_read(p->engine->cluster, r->index, entries, &n, err);
    for (size_t i = 0; i < n; i++) {
        r->index++;
        if (rc == KL_OK && entries[i]->bytes.len > 0) {
            rc = append_entry(p, r, entries[i]->bytes, r->index, err);
        }
        kl_raft_entry_unref(entries[i]);
    }
    return rc;
}

/* Reads the next commit from the store's log on a single server, using `entry` as a scratch buffer. */
static enum kl_rc read_commit(struct pass *p, struct reader *r, struct kl_buf *entry, struct kl_err *err) {
    struct kl_entry_writer w;
    struct kl_op op;
    struct kl_commit_at at;
    enum kl_rc rc;
    KL_TRY(kl_tail_next(r->tail, &at, err));
    kl_buf_clear(entry);
    kl_entry_begin(&w, entry);
    while ((rc = kl_tail_op(r->tail, &op, err)) == KL_OK) {
        KL_TRY(kl_entry_add(&w, &op, err));
    }
    if (rc != KL_E_END) {
        return rc;
    }
    KL_TRY(kl_entry_end(&w, err));
    bool is_internal = entry->len <= 1;
    return is_internal ? KL_OK : append_entry(p, r, kl_buf_view(entry), kl_tail_position(r->tail), err);
}

static enum kl_rc read_file(struct pass *p, struct reader *r, struct kl_err *err) {
    struct kl_buf entry;
    enum kl_rc rc = KL_OK;
    kl_buf_init(&entry, UINT32_MAX);
    while (rc == KL_OK && r->records.len < FILE_BYTES) {
        rc = r->tail != NULL ? read_commit(p, r, &entry, err) : read_entries(p, r, err);
    }
    kl_buf_deinit(&entry);
    return rc;
}

/* Writes the buffered records as a log file, and starts the next file. */
static enum kl_rc put_file(struct pass *p, struct reader *r, int64_t until_us, struct kl_err *err) {
    /* After an error, the cursor may be past a commit that is not buffered. */
    uint64_t next = r->read_rc == KL_OK ? position_of(r) : KL_MAX(r->records_end, r->first);
    const struct kl__log_file file = {.first = r->first, .next = next, .until_us = until_us};
    KL_TRY(open_log_dir(p, r, err));
    if (p->engine->options.user_keys == NULL) {
        KL_TRY(kl__log_put(p->dir, &file, kl_buf_view(&r->records), err));
    } else {
        __attribute__((cleanup(kl_buf_deinit))) struct kl_buf blocks = {.limit = KL__LOG_FILE_MAX};
        KL_TRY(kl__log_encrypt(&r->encryption, p->engine, &file, kl_buf_view(&r->records), &blocks, err));
        KL_TRY(kl__log_put(p->dir, &file, kl_buf_view(&blocks), err));
        kl__log_encryption_refresh(&r->encryption, p->engine);
    }
    kl_buf_clear(&r->records);
    r->first = file.next;
    r->is_due = false;
    r->since_ns = kl_clock_mono_ns();
    return KL_OK;
}

/* Returns true if a log file would add information. With several groups, even an empty one does, because a restore
 * needs every log to reach its target time. */
static bool needs_file(const struct pass *p, const struct reader *r) {
    return (r->records.len > 0 || (has_log(r) && kl__has_other_groups(p->engine))) && !r->records.failed;
}

/* Writes the commits that were read before the error r->read_rc, stops the reader, and returns that error. A failed
 * write is retried in later passes, but only for UNREACHABLE_NS, because it delays the next backup. */
static enum kl_rc stop_after_error(struct pass *p, struct reader *r, struct kl_err *err) {
    enum kl_rc rc = r->read_rc;
    bool can_read_again = p->engine->cluster != NULL && rc != KL_E_NOT_FOUND;
    if (needs_file(p, r) && !can_read_again) {
        if (put_file(p, r, r->read_us, err) == KL_OK) {
            set_logged_until(p->engine, r, r->read_us);
        } else if (r->failing_ns == 0 || kl_clock_mono_ns() - r->failing_ns < UNREACHABLE_NS) {
            return KL_E_IO;
        }
    }
    *err = r->read_err;
    r->location[0] = '\0';
    reader_stop(r);
    return rc;
}

/* Returns true if no other node can have committed anything before the call. Without a lease, this asks a quorum,
 * unless that would delay a shutdown. */
static bool is_still_leader(struct kl_engine *e) {
    if (e->cluster == NULL || kl_raft_has_lease(e->cluster)) {
        return true;
    }
    return !e->stopping && kl__wait_until_current(e, true, NULL) == KL_OK;
}

/* Reads all available commits, and writes each log file that is full or due. Returns KL_E_NOT_FOUND if the log has a
 * gap. */
static enum kl_rc catch_up(struct pass *p, struct reader *r, struct kl_err *err) {
    while (r->read_rc == KL_OK) {
        int64_t now_us = kl_clock_wall_us(); /* taken before reading, so that the file contains all older commits */
        bool has_all = is_still_leader(p->engine);
        enum kl_rc rc = read_file(p, r, err);
        if (has_all && rc == KL_E_END) {
            r->read_us = KL_MAX(r->read_us, now_us);
        }
        bool full = rc == KL_OK, old = r->is_due || kl_clock_mono_ns() - r->since_ns >= FILE_NS;
        if (rc != KL_OK && rc != KL_E_END) {
            r->read_rc = rc;
            r->read_err = *err;
            break;
        }
        if (full || p->flush || (old && needs_file(p, r))) {
            rc = put_file(p, r, r->read_us, err);
            if (rc != KL_OK) {
                /* KL_E_NOT_FOUND here means that the backup's directory is missing. Return KL_E_IO instead, because
                 * KL_E_NOT_FOUND would be treated as a gap in the log. */
                return rc == KL_E_NOT_FOUND ? KL_E_IO : rc;
            }
        }
        if (r->records.len == 0) {
            set_logged_until(p->engine, r, r->read_us);
        }
        if (!full) {
            return KL_OK;
        }
    }
    return stop_after_error(p, r, err);
}

/* ---- all readers ---- */

static struct reader *find_reader(struct kl__log_readers *all, const struct kl_backup_schedule *s) {
    for (struct reader *r = all->all; r != NULL; r = r->next) {
        if (r->created_us == s->created_us && kl_slice_eq_str(s->name, r->schedule)) {
            return r;
        }
    }
    struct reader *r = kl_xcalloc(1, sizeof(*r));
    r->schedule = kl_xprintf("%.*s", KL_FMT(s->name));
    r->created_us = s->created_us;
    r->next = all->all;
    return all->all = r;
}

/* Requests a backup that replaces the newest one, unless that was done or must wait. On entry, *err has the reason. */
static enum kl_rc request_new_backup(
    struct pass *p, struct reader *r, const struct kl_backup_schedule *s, struct kl_err *err) {
    const struct kl_err reason = *err;
    enum kl_rc rc =
        r->abandoned_us == s->success_us ? KL_E_AGAIN : kl__log_request_backup(p->engine, s, &r->moves, err);
    if (rc == KL_OK) {
        kl_log_warn(TARGET, "backup schedule %s: starting a new backup because the backup log cannot be continued: %s",
            r->schedule, reason.msg);
        r->abandoned_us = s->success_us;
    }
    return rc == KL_E_AGAIN ? KL_OK : rc;
}

static enum kl_rc load_rules(struct pass *p, struct kl_err *err) {
    if (p->rules == NULL) {
        KL_TRY(kl__backup_location(p->engine, p->location, err));
        p->rules = &p->location->rules;
    }
    return KL_OK;
}

/* Copies new commits to the log of the schedule's newest backup. Requests a new backup if that log cannot continue. */
static enum kl_rc advance_log(
    struct pass *p, struct reader *r, const struct kl_backup_schedule *s, struct kl_err *err) {
    char whole[KL_BACKUP_PATH_MAX], location[KL_BACKUP_PATH_MAX];
    KL_TRY(load_rules(p, err));
    KL_TRY(kl__schedule_path(p->engine, p->rules, s, s->success_us, whole, err));
    KL_TRY(kl__part_location(whole, kl__own_group(p->engine), location, err));
    enum kl_rc rc = KL_OK;
    if (strcmp(location, r->location) != 0) {
        bool has_part = true;
        reader_stop(r);
        r->has_ended = false;
        if (!kl__owns_global_data(p->engine)) {
            KL_TRY(kl__log_has_part(p->engine, p->rules, whole, &has_part, err));
        }
        if (has_part) {
            rc = reader_start(p, r, location, err);
        } else {
            snprintf(r->location, sizeof(r->location), "%s", location);
        }
    }

    if (rc == KL_E_END) {
        rc = KL_E_NOT_FOUND;
    } else if (rc != KL_OK) {
        return rc;
    } else if (has_log(r)) {
        rc = catch_up(p, r, err);
    }
    kl__log_dir_close(p->dir);
    p->dir = NULL;
    if (rc == KL_E_NOT_FOUND) {
        /* Remember the backup's location, so that the log reader does not start on this backup again. */
        snprintf(r->location, sizeof(r->location), "%s", location);
        r->has_ended = true;
        r->read_err = *err;
    }
    if (!r->has_ended) {
        return rc;
    }
    *err = r->read_err;
    return request_new_backup(p, r, s, err);
}

/* Returns the first log position that the reader still needs, or UINT64_MAX if it needs none. A cluster does not retain
 * its log for backups that keep failing, because erasures wait for that log to be compacted. */
static uint64_t first_needed(const struct pass *p, const struct reader *r, const struct kl_backup_schedule *s) {
    bool keeps_failing = p->engine->cluster != NULL && s->failures > 0 && r->abandoned_us == s->success_us;
    if (s->run_us == 0 && keeps_failing) {
        return UINT64_MAX;
    }
    bool needs_all = s->run_us != 0 || s->success_us == 0 || (r->failing_ns != 0 && !has_log(r));
    if (needs_all) {
        return 0;
    }
    return has_log(r) ? r->first : UINT64_MAX;
}

/* Advances the log of one active schedule WITH LOG, and lowers p->retain_from to the position that it needs. Errors are
 * logged and retried in the next pass. */
static enum kl_rc poll_schedule(void *ctx, const struct kl_backup_schedule *s, struct kl_err *err) {
    struct pass *p = ctx;
    struct kl_err cause;
    if (!s->with_log || s->paused || kl_deadline_status(&p->until) != KL_OK ||
        kl__copied_shares(p->engine, KL__INHERITED_SCHEDULE, s->name)) {
        return KL_OK;
    }
    struct reader *r = find_reader(p->engine->admin->log_readers, s);
    r->seen = true;
    kl_err_clear(&cause);
    (void)err;
    enum kl_rc rc = s->success_us != 0 ? advance_log(p, r, s, &cause) : KL_OK;
    if (rc != KL_OK && r->failing_ns == 0 && kl_deadline_status(&p->until) == KL_OK) {
        /* log only the first failure, because the pass is repeated every second */
        kl_log_warn(TARGET, "backup schedule %s: cannot write the log, and will retry: %s", r->schedule, cause.msg);
    }
    /* Restart the failure timer while a backup is running, so that writes to the new backup's log are also retried for
     * the full UNREACHABLE_NS before another backup is requested. */
    bool still_failing = r->failing_ns != 0 && s->run_us == 0;
    if (rc == KL_OK) {
        r->failing_ns = 0;
    } else if (!still_failing) {
        r->failing_ns = kl_clock_mono_ns();
    }
    if (rc != KL_OK && p->engine->cluster != NULL && kl_clock_mono_ns() - r->failing_ns > UNREACHABLE_NS) {
        (void)request_new_backup(p, r, s, &cause); /* if requesting a new backup fails, the next pass retries */
    }
    p->retain_from = KL_MIN(p->retain_from, first_needed(p, r, s));
    return KL_OK;
}

/* Makes one attempt to write the buffered commits of the schedules that were paused or dropped. */
static void flush_unseen(struct pass *p) {
    for (struct reader *r = p->engine->admin->log_readers->all; r != NULL; r = r->next) {
        if (r->seen || !needs_file(p, r) || p->engine->follows) {
            continue;
        }
        struct kl_err err;
        kl_err_clear(&err);
        if (load_rules(p, &err) == KL_OK && put_file(p, r, r->read_us, &err) == KL_OK) {
            set_logged_until(p->engine, r, r->read_us);
        } else {
            kl_log_warn(TARGET, "backup schedule %s: cannot write the end of the log: %s", r->schedule, err.msg);
        }
        kl__log_dir_close(p->dir);
        p->dir = NULL;
    }
}

static void drop_unseen(struct kl__log_readers *all) {
    for (struct reader **at = &all->all; *at != NULL;) {
        struct reader *r = *at;
        if (r->seen) {
            r->seen = false;
            at = &r->next;
        } else {
            *at = r->next;
            reader_free(r);
        }
    }
}

/* Makes one pass over all schedules, and then updates how much of the store's or the cluster's log is retained. If
 * `flush` is set, all pending log files are written. */
static void poll_all(struct kl_engine *e, bool flush, struct kl_deadline until) {
    struct pass p = {.engine = e,
        .location = kl_xcalloc(1, sizeof(*p.location)),
        .flush = flush,
        .until = until,
        .retain_from = UINT64_MAX};
    struct kl_arena arena;
    struct kl_err err;
    if (e->admin->log_readers->first_id != e->first_id) {
        e->admin->log_readers->first_id = e->first_id;
        drop_unseen(e->admin->log_readers); /* drops all readers, because none has been seen in this pass */
    }
    kl_err_clear(&err);
    kl_arena_init(&arena, RECORDS_BYTES);
    enum kl_rc rc = kl_backup_schedules_each(e->options.store, NULL, &arena, poll_schedule, &p, &err);
    if (kl_deadline_status(&until) == KL_OK) {
        if (rc == KL_OK) {
            flush_unseen(&p);
            drop_unseen(e->admin->log_readers);
        }
        if (e->cluster == NULL) {
            /* update the log retention even after an error, or the store's log would fill the disk */
            kl_kv_trim_log(e->options.store, rc == KL_OK ? p.retain_from : 0);
        } else {
            kl_raft_retain_log(e->cluster, rc == KL_OK && !e->follows ? p.retain_from : 0);
        }
    }
    kl_arena_deinit(&arena);
    free(p.location);
}

static void run_pass(struct kl_task *t) {
    struct kl__log_readers *all = KL_CONTAINER_OF(t, struct kl__log_readers, task);
    uint64_t requested = all->drains_requested;
    poll_all(all->engine, requested != all->drains_done, (struct kl_deadline){.cancelled = &all->engine->stopping});
    all->drains_done = requested;
    all->pass_pending = false;
}

/* Requests a pass that flushes all logs, and waits at most DRAIN_NS for it, because a storage may not respond. */
static void drain(void *ctx, const _Atomic bool *stop) {
    struct kl_engine *e = ctx;
    const struct kl_deadline until = {.deadline_ns = kl_clock_mono_ns() + DRAIN_NS, .cancelled = stop};
    uint64_t request = ++e->admin->log_readers->drains_requested;
    while (e->admin->log_readers->drains_done < request && kl_deadline_status(&until) == KL_OK) {
        kl__log_readers_poll(e);
        nanosleep(&(struct timespec){.tv_nsec = DRAIN_POLL_NS}, NULL);
    }
}

struct kl__log_readers *kl__log_readers_new(struct kl_engine *e) {
    struct kl__log_readers *all = kl_xcalloc(1, sizeof(*all));
    all->engine = e;
    kl__log_starts_init(&all->starts, e);
    all->task.run = run_pass;
    kl_kv_set_log_drain(e->options.store, drain, e);
    return all;
}

void kl__log_readers_poll(struct kl_engine *e) {
    if (!atomic_exchange(&e->admin->log_readers->pass_pending, true) &&
        kl_pool_post(e->admin->log_reader, &e->admin->log_readers->task) != KL_OK) {
        e->admin->log_readers->pass_pending = false;
    }
}

struct flush_task {
    struct kl_task task;
    struct kl_engine *engine;
    struct kl__wait wait;
};

static void run_flush(struct kl_task *t) {
    struct flush_task *c = KL_CONTAINER_OF(t, struct flush_task, task);
    poll_all(c->engine, true, (struct kl_deadline){.cancelled = &c->engine->stopping});
    kl__wait_done(&c->wait);
}

void kl__log_readers_flush(struct kl_engine *e) {
    struct flush_task c = {.task.run = run_flush, .engine = e};
    kl__wait_init(&c.wait);
    if (kl_pool_post(e->admin->log_reader, &c.task) == KL_OK) {
        kl__wait_for(&c.wait);
    }
    kl__wait_deinit(&c.wait);
}

void kl__log_readers_final_flush(struct kl_engine *e) {
    if (!e->follows) { /* even without readers, because the first pass may not have run yet */
        poll_all(e, true, (struct kl_deadline){.deadline_ns = kl_clock_mono_ns() + SHUTDOWN_NS});
    }
}

void kl__log_readers_free(struct kl__log_readers *all) {
    kl_kv_set_log_drain(all->engine->options.store, NULL, NULL);
    for (struct reader *r = all->all, *next; r != NULL; r = next) {
        next = r->next;
        reader_free(r);
    }
    free(all);
}

/* Reads commits from RocksDB's write-ahead log, and retains the log files until they have been read.
 *
 * Once the contents of a log file are flushed, RocksDB moves it to the archive/ directory of the database, where it
 * remains until kl_kv_trim_log deletes it. The log iterator resumes at its position when more commits arrive.
 * After a switch to a new log file, RocksDB may require a new iterator, which reads its file from the beginning.
 *
 * The "default" column family contains only internal keys of src/kv, so its operations are skipped. The exception is
 * the record of a large commit (bulk.c), which is replaced by the operations from its operations file. Ingesting the
 * table files of a large commit consumes positions that belong to no commit. */
#include "kv/internal.h"
#include "kv/scrub.h"
#include "kv/split_commit.h"
#include "os/os.h"

#include <dirent.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>

#define ARCHIVE "archive"
/* size of a log record header: u32 checksum | u16 length | u8 type; the record's first sequence number follows */
#define RECORD_HEADER 7
#define NEW_ITERATORS 100
/* maximum total size of the log files retained for a reader that falls behind */
#define RETAINED_BYTES_MAX ((uint64_t)4 << 30)

/* Operation tags of RocksDB's batch format (see batch.c). Operations on the "default" column family have no family
 * id. */
enum tag {
    DEFAULT_DELETE = 0,
    DEFAULT_PUT = 1,
    LOG_DATA = 3,
    DELETE = 4,
    PUT = 5,
    DELETE_RANGE = 14,
    DEFAULT_DELETE_RANGE = 15
};

struct kl_tail {
    struct kl_kv *store;
    uint64_t next;   /* position of the next commit to return */
    uint64_t synced; /* the log is known to be durable before this position */
    rocksdb_wal_iterator_t *it;
    rocksdb_writebatch_t *batch; /* the commit returned last */
    struct kl_reader ops;
    /* operations file if the current commit is a large one; while it is open, `ops` reads one of its batches */
    struct kl_kv__pieces bulk;
    /* Unread operations of the current log record, which are returned after those of the large commit. */
    struct kl_reader rest;
};

uint64_t kl_kv_next_position(struct kl_kv *s) { return kl_kv_last_position(s) + 1; }

struct kl_tail *kl_tail_new(struct kl_kv *s, uint64_t from) {
    struct kl_tail *t = kl_xcalloc(1, sizeof(*t));
    t->store = s;
    t->next = from;
    return t;
}

static void drop_batch(struct kl_tail *t) {
    kl_kv__pieces_close(&t->bulk);
    if (t->batch) {
        rocksdb_writebatch_destroy(t->batch);
        t->batch = NULL;
    }
}

static void drop_iterator(struct kl_tail *t) {
    if (t->it) {
        rocksdb_wal_iter_destroy(t->it);
        t->it = NULL;
    }
}

void kl_tail_free(struct kl_tail *t) {
    if (t) {
        drop_batch(t);
        drop_iterator(t);
        free(t);
    }
}

uint64_t kl_tail_position(const struct kl_tail *t) { return t->next; }

/* ---- commits ---- */

/* Syncs the log unless the next commit is known to be durable. A commit that is read may be sent to another machine, so
 * it must not be lost here in a power failure. */
static enum kl_rc sync_log(struct kl_tail *t, uint64_t end, struct kl_err *err) {
    char *error = NULL;
    if (t->next < t->synced) {
        return KL_OK;
    }
    rocksdb_flush_wal(t->store->db, 1, &error);
    if (error) {
        return kl_kv__error(error, "cannot write the write-ahead log", err);
    }
    t->synced = end;
    return KL_OK;
}

/* Moves the log iterator to the next commit, opening it if necessary. Sets *ret_again if this iterator is exhausted but
 * a new one may find more commits. */
static enum kl_rc advance(struct kl_tail *t, bool *ret_again, struct kl_err *err) {
    char *error = NULL;
    *ret_again = false;
    if (!t->it) {
        t->it = rocksdb_get_updates_since(t->store->db, t->next, NULL, &error);
        if (error) {
            return kl_kv__error(error, "cannot read the write-ahead log", err);
        }
    } else {
        rocksdb_wal_iter_next(t->it);
    }
    if (rocksdb_wal_iter_valid(t->it)) {
        return KL_OK;
    }
    rocksdb_wal_iter_status(t->it, &error);
    if (error && (strstr(error, "ry again") || strstr(error, "Gap in sequence number"))) {
        rocksdb_free(error);
        error = NULL;
    }
    *ret_again = true;
    return error ? kl_kv__error(error, "cannot read the write-ahead log", err) : KL_OK;
}

/* Returns true if these operations can directly follow the file ingestion of a large commit, which explains a gap in
 * the sequence numbers before them. */
static bool follows_bulk(struct kl_reader ops) {
    uint8_t tag = kl_read_u8(&ops);
    uint64_t family = tag == PUT ? kl_read_varint(&ops) : 0;
    struct kl_slice key = kl_read_lstr(&ops);
    return !ops.failed && family == 0 &&
           (tag == PUT ? kl_slice_eq(key, KL_S(KL_KV__REPLAY))
                       : tag == DEFAULT_DELETE && kl_slice_starts_with(key, KL_S(KL_KV__BULK)));
}

/* Makes the batch at the log iterator the current commit and sets *ret to its positions. Returns KL_E_NOT_FOUND if
 * commits before it are missing from the log. */
static enum kl_rc load_batch(struct kl_tail *t, struct kl_commit_at *ret, struct kl_err *err) {
    uint64_t position;
    size_t len;
    t->batch = rocksdb_wal_iter_get_batch(t->it, &position);
    const char *rep = rocksdb_writebatch_data(t->batch, &len);
    if (len < KL_BATCH__HEADER) {
        return kl_fail(err, KL_E_CORRUPT, "the write-ahead log contains a truncated commit");
    }
    kl_reader_init(&t->ops, kl_slice(rep + KL_BATCH__HEADER, len - KL_BATCH__HEADER));
    if (position > t->next && !follows_bulk(t->ops)) {
        return kl_fail(err, KL_E_NOT_FOUND, "the write-ahead log no longer contains positions %llu to %llu",
            (unsigned long long)t->next, (unsigned long long)position - 1);
    }
    uint32_t count;
    memcpy(&count, rep + KL_BATCH__HEADER - sizeof(count), sizeof(count));
    *ret = (struct kl_commit_at){.position = position, .next = position + count};
    return KL_OK;
}

enum kl_rc kl_tail_next(struct kl_tail *t, struct kl_commit_at *ret, struct kl_err *err) {
    drop_batch(t);
    for (int i = 0; i < NEW_ITERATORS; i++) {
        bool again;
        uint64_t end = kl_kv_next_position(t->store);
        if (t->next == end) {
            return KL_E_END;
        }
        /* The reader is ahead of the log: the data directory is an older copy, or a power failure lost unsynced
         * commits. */
        if (t->next > end) {
            return kl_fail(err, KL_E_NOT_FOUND,
                "the write-ahead log ends at position %llu, but had already been read up to position %llu",
                (unsigned long long)end, (unsigned long long)t->next);
        }
        KL_TRY(sync_log(t, end, err));
        enum kl_rc rc = advance(t, &again, err);
        if (rc == KL_OK && !again) {
            KL_TRY(load_batch(t, ret, err));
            if (ret->next <= t->next) {
                /* skip commits that a new iterator repeats from the start of its file, and empty commits */
                drop_batch(t);
                continue;
            }
            t->next = ret->next;
            return KL_OK;
        }
        drop_iterator(t);
        KL_TRY(rc);
    }
    return KL_E_END; /* the commit is being written to a new log file; the next call will find it */
}

/* ---- operations ---- */

static bool find_family(const struct kl_kv *s, uint64_t id, enum kl_cf *ret) {
    for (int i = 0; i < KL_CF_COUNT; i++) {
        if (s->cf_id[i] == id) {
            *ret = (enum kl_cf)i;
            return true;
        }
    }
    return false;
}

/* Switches to reading the operations file of a large commit, and saves the rest of the current commit for later. */
static enum kl_rc open_bulk(struct kl_tail *t, struct kl_slice number, struct kl_err *err) {
    KL_TRY(kl_kv__pieces_open(t->store, number, &t->bulk, err));
    t->rest = t->ops;
    kl_reader_init(&t->ops, KL_SLICE_NONE);
    return KL_OK;
}

/* Points t->ops at the next batch in a large commit's operations file or, after the last one, at the rest of the
 * commit. Returns KL_E_END if the commit has no more operations. */
static enum kl_rc next_piece(struct kl_tail *t, struct kl_err *err) {
    struct kl_slice piece;
    if (!t->bulk.file) {
        return KL_E_END;
    }
    enum kl_rc rc = kl_kv__pieces_next(&t->bulk, &piece, err);
    if (rc == KL_OK) {
        kl_reader_init(&t->ops, kl_slice_from(piece, KL_BATCH__HEADER));
    } else if (rc == KL_E_END) {
        kl_kv__pieces_close(&t->bulk);
        t->ops = t->rest;
        rc = KL_OK;
    }
    return rc;
}

/* Decodes the next operation from t->ops, skipping internal keys. Returns KL_E_END when t->ops is exhausted. */
static enum kl_rc read_op(struct kl_tail *t, struct kl_op *ret, struct kl_err *err) {
    struct kl_reader *r = &t->ops;
    while (r->ptr < r->end && !r->failed) {
        uint8_t tag = kl_read_u8(r);
        if (tag == LOG_DATA) {
            struct kl_reader marker;
            kl_reader_init(&marker, kl_read_lstr(r));
            *ret = (struct kl_op){.kind = KL_OP_PUT, .cf = KL_CF_META, .key = kl_read_lstr(&marker)};
            ret->value = kl_slice(marker.ptr, (size_t)(marker.end - marker.ptr));
            return marker.failed ? kl_fail(err, KL_E_CORRUPT, "the write-ahead log has a corrupt marker") : KL_OK;
        }
        bool named = tag == PUT || tag == DELETE || tag == DELETE_RANGE;
        bool puts = tag == PUT || tag == DEFAULT_PUT, range = tag == DELETE_RANGE || tag == DEFAULT_DELETE_RANGE;
        if (!named && tag != DEFAULT_PUT && tag != DEFAULT_DELETE && tag != DEFAULT_DELETE_RANGE) {
            return kl_fail(err, KL_E_CORRUPT, "the write-ahead log has an operation of unknown kind %u", tag);
        }
        uint64_t family = named ? kl_read_varint(r) : 0;
        *ret = (struct kl_op){.kind = KL_OP_DELETE};
        if (puts) {
            ret->kind = KL_OP_PUT;
        } else if (range) {
            ret->kind = KL_OP_RANGE;
        }
        ret->key = kl_read_lstr(r);
        ret->value = puts || range ? kl_read_lstr(r) : KL_SLICE_NONE;
        if (r->failed) {
            break;
        }
        if (named && find_family(t->store, family, &ret->cf)) {
            return KL_OK;
        }
        if (puts && family == 0 && kl_slice_starts_with(ret->key, KL_S(KL_KV__BULK))) {
            KL_TRY(open_bulk(t, kl_slice_from(ret->key, sizeof(KL_KV__BULK) - 1), err));
        } else if (!t->bulk.file && puts && family == 0 && kl_slice_eq(ret->key, KL_S(KL_KV__REPLAY))) {
            /* skip a batch that crash recovery replayed: its operations were already returned with their large
             * commit */
            kl_reader_init(r, KL_SLICE_NONE);
        }
    }
    return r->failed ? kl_fail(err, KL_E_CORRUPT, "the write-ahead log has a corrupt commit") : KL_E_END;
}

enum kl_rc kl_tail_op(struct kl_tail *t, struct kl_op *ret, struct kl_err *err) {
    for (;;) {
        enum kl_rc rc = read_op(t, ret, err);
        if (rc != KL_E_END) {
            return rc;
        }
        KL_TRY(next_piece(t, err));
    }
}

/* ---- files ---- */

struct log_file {
    uint64_t number, first, bytes; /* `first` is the first sequence number in the log file, or 0 if it is unknown */
};
struct log_files {
    struct log_file *all;
    size_t n, cap;
};

static void inspect_log_file(struct kl_kv *s, const char *name, struct log_file *ret) {
    kl_autofree char *path = kl_xprintf("%s/" ARCHIVE "/%s", s->path, name);
    struct kl_crypto_reader *file = NULL;
    char head[RECORD_HEADER + sizeof(ret->first)];
    size_t n;
    struct stat st;
    if (kl_keyset_read_file(s->keys, path, KL_CRYPTO_LOG, &file, NULL) == KL_OK &&
        kl_crypto_read(file, sizeof(head), head, &n, NULL) == KL_OK && n == sizeof(head)) {
        memcpy(&ret->first, head + RECORD_HEADER, sizeof(ret->first));
    }
    kl_crypto_reader_free(file);
    ret->bytes = stat(path, &st) == 0 ? (uint64_t)st.st_size : 0;
}

static int by_number(const void *a, const void *b) {
    const struct log_file *x = a, *y = b;
    return x->number < y->number ? -1 : x->number > y->number;
}

static void list_archive(struct kl_kv *s, DIR *dir, struct log_files *ret) {
    const struct dirent *en;
    while ((en = readdir(dir))) {
        char *end;
        struct log_file f = {.number = strtoull(en->d_name, &end, 10)};
        if (end != en->d_name && strcmp(end, ".log") == 0) {
            inspect_log_file(s, en->d_name, &f);
            KL_GROW(ret->all, ret->cap, ret->n + 1);
            ret->all[ret->n++] = f;
        }
    }
    if (ret->n > 0) {
        qsort(ret->all, ret->n, sizeof(*ret->all), by_number);
    }
}

static void delete_log_file(const char *archive, const struct log_file *file) {
    kl_autofree char *path = kl_xprintf("%s/%06llu.log", archive, (unsigned long long)file->number);
    unlink(path);
}

void kl_kv_set_log_drain(struct kl_kv *s, void (*drain)(void *ctx, const _Atomic bool *stop), void *ctx) {
    s->drain = drain;
    s->drain_ctx = ctx;
}

enum kl_rc kl_kv__scrub_log(struct kl_kv *s, const _Atomic bool *stop, struct kl_err *err) {
    if (s->no_log) {
        KL_TRY(kl_kv__split_trim(s, err));
    }
    if (!s->drain || s->no_log) {
        kl_kv_trim_log(s, UINT64_MAX);
        return KL_OK;
    }
    kl_autofree char *path = kl_xprintf("%s/" ARCHIVE, s->path);
    struct log_files f = {0};
    /* List the files first, because one that is archived during the wait can contain unread commits. */
    DIR *dir = opendir(path);
    if (dir) {
        list_archive(s, dir, &f);
        closedir(dir);
    }
    uint64_t position = kl_kv_next_position(s);
    s->drain(s->drain_ctx, stop);
    if (stop && *stop) {
        free(f.all);
        return kl_fail(err, KL_E_CANCELLED, "stopped");
    }

    kl_kv__trim_bulks(s, position, RETAINED_BYTES_MAX);
    for (size_t i = 0; i < f.n; i++) {
        delete_log_file(path, &f.all[i]);
    }
    free(f.all);
    return KL_OK;
}

void kl_kv_trim_log(struct kl_kv *s, uint64_t before) {
    kl_autofree char *path = kl_xprintf("%s/" ARCHIVE, s->path);
    /* If disk space is low, retain no log files: writes take priority over log readers. */
    uint64_t bytes = 0, most = atomic_load_explicit(&s->is_low, memory_order_relaxed) ? 0 : RETAINED_BYTES_MAX;
    s->log_has_reader = before != UINT64_MAX;
    if (!s->no_log) {
        kl_kv__trim_bulks(s, before, most);
    }
    DIR *dir = opendir(path);
    struct log_files f = {0};
    if (!dir) {
        return;
    }
    list_archive(s, dir, &f);
    for (size_t i = 0; i < f.n; i++) {
        bytes += f.all[i].bytes;
    }
    for (size_t i = 0; i < f.n; i++) {
        /* A file ends where the next one begins. The successor of the last archived file is not in this directory, so
         * the end of that file is unknown. */
        bool was_read = before == UINT64_MAX || (i + 1 < f.n && f.all[i + 1].first <= before && f.all[i + 1].first > 0);
        if (!was_read && bytes <= most) {
            break;
        }
        delete_log_file(path, &f.all[i]);
        bytes -= f.all[i].bytes;
    }
    closedir(dir);
    free(f.all);
}

/* Large commits.
 *
 * Writing 300,000 rows through the write-ahead log and the memtables blocks all other commits for a second. A large
 * batch is therefore written to table files first, concurrently with other commits. Its commit ingests those files into
 * the database, which takes milliseconds regardless of their size.
 *
 *   kl_bulk_new       For each column family and table with many operations, writes separate table files. Also writes
 *                     the same operations to an operations file, for recovery. All files are synced.
 *   kl_kv_commit      1. Blocks other commits, and directs reads of the latest state to a snapshot (latest.c).
 *                     2. Writes and syncs the few remaining operations and a record that names the large commit.
 *                        This is the commit point.
 *                     3. Ingests the table files, one at a time.
 *                     4. Deletes the record with a synced write, and makes everything visible at once.
 *   kl_kv_open        Finds the record after a crash between steps 2 and 4, and replays the operations file.
 *                     Replaying operations that were already ingested is harmless, because nothing was committed
 *                     after them.
 *
 * A store without a write-ahead log ingests no files, but uses the same recovery (split_commit.h).
 *
 * The amendments of ingest.h are the last batch of the operations file. Step 3 writes them after the table files.
 *
 * The files are in the "bulk" directory of the database:
 *
 *   NUMBER.ops             a series of pieces: u32 length | u64 XXH3 of the batch | batch in RocksDB's format
 *   NUMBER-FAMILY-N.sst    table files
 *
 * When tail.c finds the record in the write-ahead log, it reads the operations from the operations file. That file is
 * therefore retained as long as the log. */
#include "kv/commit_size.h"
#include "kv/deleted.h"
#include "kv/ingest.h"
#include "kv/internal.h"
#include "kv/split_commit.h"
#include "os/os.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define BULK_DIR "bulk"
#define LARGE_BYTES ((size_t)16 << 20) /* a batch of this size becomes a large commit even if it has few rows */
/* an SQL table gets its own SST file if it has at least 1/RUN_DIVISOR of the operations or bytes that make a batch
 * large */
#define RUN_DIVISOR 20
#define TABLE_BYTES ((uint64_t)32 << 20)
#define PIECE_BYTES ((size_t)1 << 20)
/* size limit when reading one batch of the operations file; a large operation can make it exceed PIECE_BYTES */
#define PIECE_MAX ((size_t)64 << 20)
#define PIECE_HEAD 12
#define LEVEL0_FILES_MAX 32 /* half of the number at which RocksDB delays all writes */

enum state {
    WRITING,
    WRITTEN,
    RECORDED, /* the commit record is on disk or about to be written, so recovery may need the operations file */
    COMMITTED,
};
struct kl_bulk {
    struct kl_kv *store;
    uint64_t number;
    char name[32]; /* key of the commit record in the "default" column family */
    enum state state;
    uint64_t position;            /* log position at or after this commit; set once the commit record is written */
    struct kl_batch *remainder;   /* the operations that are not written to table files; NULL once appended */
    struct kl_crypto_writer file; /* the operations file, which is open while `has_file` is set */
    bool has_file;
    struct kl_batch *piece;        /* operations not yet written to that file; at the end, the amendments */
    bool is_derived;               /* comes from kl_bulk_from_sorted */
    struct kl_kv__amounts deleted; /* by the table files */
    struct tables {
        char **paths;
        size_t n, cap;
    } tables[KL_CF_COUNT];
};

static char *ops_file_path(const struct kl_kv *s, uint64_t number) {
    return kl_xprintf("%s/" BULK_DIR "/%llu.ops", s->path, (unsigned long long)number);
}

static enum kl_rc fail_file(const char *doing, struct kl_err *err) {
    return kl_fail(err, errno == ENOSPC || errno == EDQUOT ? KL_E_DISK_FULL : KL_E_IO,
        "cannot %s a staging file for a large commit: %s", doing, strerror(errno));
}

/* ---- writing the files ---- */

struct bulk_writer {
    struct kl_bulk *bulk;
    const struct kl_batch *from;
    const struct kl_snowflake_block *seqs;
    enum kl_cf cf;
    rocksdb_envoptions_t *env;
    rocksdb_options_t *options; /* options for the table files of column family cf */
    rocksdb_sstfilewriter_t *table;
};

static enum kl_rc append(struct kl_bulk *b, struct kl_slice bytes, struct kl_err *err) {
    bool ok = kl_fault("bulk.write") ? (errno = ENOSPC, false) : kl_crypto_write(&b->file, bytes);
    return ok ? KL_OK : fail_file("write", err);
}

/* Returns the batch of pending operations, which starts with the mark that log readers expect. */
static struct kl_batch *pending_piece(struct kl_bulk *b) {
    if (kl_batch_count(b->piece) == 0) {
        kl_batch_put(b->piece, KL_CF_COUNT, KL_S(KL_KV__REPLAY), KL_SLICE_NONE);
    }
    return b->piece;
}

/* Appends the pending operations, if there are any, to the operations file as one batch. */
static enum kl_rc write_piece(struct kl_bulk *b, struct kl_err *err) {
    struct kl_slice rep = kl_batch__rep(b->piece);
    char head[PIECE_HEAD];
    struct kl_buf out = kl_buf_on(head, sizeof(head) + 1);
    if (kl_batch_count(b->piece) == 0) {
        return KL_OK;
    }
    kl_buf_le32(&out, (uint32_t)rep.len);
    kl_buf_le64(&out, XXH3_64bits(rep.ptr, rep.len));
    KL_TRY(append(b, kl_slice(head, sizeof(head)), err));
    return append(b, rep, err);
}

static enum kl_rc end_piece(struct kl_bulk *b, struct kl_err *err) {
    KL_TRY(write_piece(b, err));
    kl_batch_clear(b->piece);
    /* Start writeback now, because a concurrent sync of the write-ahead log may have to wait for all pending writes. */
    (void)sync_file_range(b->file.fd, 0, 0, SYNC_FILE_RANGE_WRITE);
    return KL_OK;
}

static enum kl_rc create_ops_file(struct kl_bulk *b, struct kl_err *err) {
    kl_autofree char *path = ops_file_path(b->store, b->number);
    int fd = open(path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return fail_file("create", err);
    }
    kl_crypto_writer_init(&b->file, fd, kl_keyset_newest(b->store->keys, &(struct kl_crypto_key){0}));
    b->has_file = true;
    return KL_OK;
}

static void close_ops_file(struct kl_bulk *b) {
    if (b->has_file) {
        close(b->file.fd);
        kl_crypto_writer_deinit(&b->file);
        b->has_file = false;
    }
}

/* Completes and syncs the operations file, after which the commit can be recorded. */
static enum kl_rc finish_ops_file(struct kl_bulk *b, struct kl_err *err) {
    if (!kl_crypto_writer_finish(&b->file)) {
        return fail_file("write", err);
    }
    if (fdatasync(b->file.fd) != 0) {
        return fail_file("sync", err);
    }
    close_ops_file(b);
    b->state = WRITTEN;
    return KL_OK;
}

static enum kl_rc begin_table(struct bulk_writer *w, struct kl_err *err) {
    struct tables *t = &w->bulk->tables[w->cf];
    char *error = NULL, *path = kl_xprintf("%s/" BULK_DIR "/%llu-%s-%zu.sst", w->bulk->store->path,
                            (unsigned long long)w->bulk->number, kl_kv__family_name(w->cf), t->n);
    KL_GROW(t->paths, t->cap, t->n + 1);
    t->paths[t->n++] = path;
    w->table = rocksdb_sstfilewriter_create(w->env, w->options);
    rocksdb_sstfilewriter_open(w->table, path, &error);
    return error ? kl_kv__error(error, "cannot create a staging file for a large commit", err) : KL_OK;
}

static void drop_table(struct bulk_writer *w) {
    if (w->table) {
        rocksdb_sstfilewriter_destroy(w->table);
        w->table = NULL;
    }
}

static enum kl_rc end_table(struct bulk_writer *w, struct kl_err *err) {
    char *error = NULL;
    if (w->table) {
        rocksdb_sstfilewriter_finish(w->table, &error);
        drop_table(w);
    }
    return error ? kl_kv__error(error, "cannot write a staging file for a large commit", err) : KL_OK;
}

/* Writes the newest pending operation to the current table file. Finishes the table file or writes the pending
 * operations when they reach their size limit. */
static enum kl_rc write_newest_op(struct bulk_writer *w, struct kl_err *err) {
    const struct kl_batch *piece = w->bulk->piece;
    size_t n;
    const struct kl_batch__op *copy = kl_batch__ops(piece, &n);
    copy += n - 1;
    struct kl_slice key = kl_batch__key(piece, copy), value = kl_batch__value(piece, copy);
    uint64_t bytes = 0;
    char *error = NULL;
    if (!w->table) {
        KL_TRY(begin_table(w, err));
    }
    if (copy->del) {
        rocksdb_sstfilewriter_delete(w->table, key.ptr, key.len, &error);
    } else {
        rocksdb_sstfilewriter_put(w->table, key.ptr, key.len, value.ptr, value.len, &error);
    }
    if (error) {
        return kl_kv__error(error, "cannot write a staging file for a large commit", err);
    }
    rocksdb_sstfilewriter_file_size(w->table, &bytes);
    if (bytes >= TABLE_BYTES) {
        KL_TRY(end_table(w, err));
    }
    return kl_batch_bytes(piece) >= PIECE_BYTES ? end_piece(w->bulk, err) : KL_OK;
}

static void begin_run(struct bulk_writer *w, enum kl_cf cf) {
    w->cf = cf;
    w->env = rocksdb_envoptions_create();
    w->options = kl_kv__table_options(w->bulk->store, cf);
}

/* Finishes the last table file if `rc`, the result of writing the run, is KL_OK. */
static enum kl_rc end_run(struct bulk_writer *w, enum kl_rc rc, struct kl_err *err) {
    if (rc == KL_OK) {
        rc = end_table(w, err);
    }
    drop_table(w);
    rocksdb_options_destroy(w->options);
    rocksdb_envoptions_destroy(w->env);
    return rc;
}

/* Writes the sorted operations of one table or index to table files. Only the last operation for each key is
 * written. */
static enum kl_rc write_run(
    struct bulk_writer *w, const struct kl_batch__op *op, const struct kl_batch__op *end, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    begin_run(w, op->cf);
    for (; rc == KL_OK && op < end; op++) {
        if (op + 1 == end || !kl_slice_eq(kl_batch__key(w->from, op), kl_batch__key(w->from, op + 1))) {
            kl_batch__append_op(pending_piece(w->bulk), w->from, op, w->seqs);
            rc = write_newest_op(w, err);
        }
    }
    return end_run(w, rc, err);
}

/* Returns the end of the run of operations that have the same column family, scope and table as `op`. */
static const struct kl_batch__op *end_of_run(
    const struct kl_batch *b, const struct kl_batch__op *op, const struct kl_batch__op *end) {
    struct kl_slice key = kl_batch__key(b, op);
    size_t len = op->cf == KL_CF_META || op->cf == KL_CF_LOG || key.len < 4 ? 0 : 8 + (size_t)(uint8_t)key.ptr[3];
    struct kl_slice prefix = kl_slice(key.ptr, KL_MIN(len, key.len));
    enum kl_cf cf = op->cf;
    while (op < end && op->cf == cf && kl_slice_starts_with(kl_batch__key(b, op), prefix)) {
        op++;
    }
    return op;
}

/* Returns true if a run of operations on one column family and table is large enough for a table file of its own. */
static bool is_large_run(const struct kl_kv *s, const struct kl_batch__op *op, const struct kl_batch__op *end) {
    size_t bytes = 0, n = (size_t)(end - op);
    if (op->cf == KL_CF_META || op->cf == KL_CF_LOG) {
        return false;
    }
    for (; op < end; op++) {
        bytes += op->value_len;
    }
    return n >= s->bulk_ops / RUN_DIVISOR || bytes >= LARGE_BYTES / RUN_DIVISOR;
}

/* Writes the large runs to files, adds the others to the remainder, and completes the operations file. */
static enum kl_rc write_runs(struct bulk_writer *w, struct kl_err *err) {
    size_t n;
    const struct kl_batch__op *op = kl_batch__ops(w->from, &n), *end = op + n;
    while (op < end) {
        const struct kl_batch__op *next = end_of_run(w->from, op, end);
        if (is_large_run(w->bulk->store, op, next)) {
            kl_kv__estimate_deleted(w->from, op, (size_t)(next - op), &w->bulk->deleted);
            KL_TRY(write_run(w, op, next, err));
            op = next;
        }
        for (; op < next; op++) {
            kl_batch__append_op(w->bulk->remainder, w->from, op, w->seqs);
        }
    }
    KL_TRY(end_piece(w->bulk, err));
    return finish_ops_file(w->bulk, err);
}

/* Writes the keys to table files and to the operations file, which stays open for the amendments. */
static enum kl_rc write_sorted(struct bulk_writer *w, const struct kl_sorted_keys *keys, struct kl_err *err) {
    struct kl_bulk *b = w->bulk;
    struct kl_slice key, value;
    enum kl_rc rc = KL_OK;
    begin_run(w, keys->cf);
    while (rc == KL_OK && keys->next(keys->ctx, &key, &value)) {
        kl_batch_put(pending_piece(b), keys->cf, key, value);
        rc = write_newest_op(w, err);
    }
    KL_TRY(end_run(w, rc, err));
    KL_TRY(end_piece(b, err));
    return fdatasync(b->file.fd) == 0 ? KL_OK : fail_file("sync", err);
}

/* Syncs the directory, and flushes the column families that will ingest files. If a file's keys overlapped a memtable,
 * the commit would have to wait for that flush. */
static enum kl_rc prepare_ingestion(const struct kl_bulk *b, struct kl_err *err) {
    kl_autofree char *path = ops_file_path(b->store, b->number);
    KL_TRY(kl_file_sync_parent(path, err));
    for (int i = 0; i < KL_CF_COUNT; i++) {
        if (b->tables[i].n > 0) {
            KL_TRY(kl_kv_flush(b->store, i, err));
        }
    }
    return KL_OK;
}

/* ---- operations files retained for log readers ---- */

static void retain_file(struct kl_kv *s, uint64_t number, uint64_t position) {
    pthread_mutex_lock(&s->retained_lock);
    KL_GROW(s->retained, s->cap_retained, s->n_retained + 1);
    s->retained[s->n_retained++] = (struct kl_kv__retained){number, position};
    pthread_mutex_unlock(&s->retained_lock);
}

static uint64_t ops_file_size(const struct kl_kv *s, uint64_t number) {
    kl_autofree char *path = ops_file_path(s, number);
    struct stat st;
    return stat(path, &st) == 0 ? (uint64_t)st.st_size : 0;
}

void kl_kv__trim_bulks(struct kl_kv *s, uint64_t before, uint64_t most) {
    uint64_t bytes = 0;
    size_t n_left = 0;
    pthread_mutex_lock(&s->retained_lock);
    for (size_t i = s->n_retained; i > 0; i--) { /* newest first, so that the size limit removes the oldest files */
        struct kl_kv__retained k = s->retained[i - 1];
        bytes += ops_file_size(s, k.number);
        if (k.position < before || bytes > most) {
            kl_autofree char *path = ops_file_path(s, k.number);
            unlink(path);
            s->retained[i - 1].number = 0;
        }
    }
    for (size_t i = 0; i < s->n_retained; i++) {
        if (s->retained[i].number > 0) {
            s->retained[n_left++] = s->retained[i];
        }
    }
    s->n_retained = n_left;
    pthread_mutex_unlock(&s->retained_lock);
}

/* ---- creating and freeing ---- */

/* The size test counts each row as two operations (the row and its primary key), regardless of its indexes. A COPY
 * batch therefore never counts as large, which avoids ingesting small table files that would never be compacted. */
bool kl_batch_is_large(const struct kl_batch *b) {
    size_t n, rows = 0, min = kl_batch__store(b)->bulk_ops;
    const struct kl_batch__op *ops = kl_batch__ops(b, &n);
    bool ranges = false, is_wide = min != SIZE_MAX && kl_batch_bytes(b) >= LARGE_BYTES;
    for (size_t i = 0; i < n && (is_wide || n >= min / 2); i++) {
        rows += ops[i].cf == KL_CF_ROW;
        ranges |= ops[i].range; /* a table file cannot order operations before and after a range deletion */
    }
    return (is_wide || 2 * rows >= min) && !ranges;
}

void kl_batch_add_commit_size(const struct kl_batch *b, struct kl_commit_size *sum) {
    size_t n;
    const struct kl_batch__op *op = kl_batch__ops(b, &n);
    const bool is_large = kl_batch_is_large(b);
    sum->n_ops += n;
    sum->bytes += kl_batch_bytes(b);
    for (const struct kl_batch__op *end = op + n, *next; is_large && op < end; op = next) {
        next = end_of_run(b, op, end);
        if (is_large_run(kl_batch__store(b), op, next)) {
            sum->n_ops -= (size_t)(next - op);
            for (; op < next; op++) {
                sum->bytes -= kl_batch__op_bytes(op);
            }
        }
    }
}

static struct kl_bulk *allocate_bulk(struct kl_kv *s) {
    struct kl_bulk *b = kl_xcalloc(1, sizeof(*b));
    b->store = s;
    b->number = atomic_fetch_add(&s->last_bulk, 1) + 1;
    snprintf(b->name, sizeof(b->name), KL_KV__BULK "%llu", (unsigned long long)b->number);
    b->remainder = kl_batch_new(s);
    b->piece = kl_batch_new(s);
    return b;
}

/* Prepares a large commit from `keys`, or from the batch of `w` if `keys` is NULL. */
static enum kl_rc new_bulk(struct kl_kv *s, struct bulk_writer *w, const struct kl_sorted_keys *keys,
    struct kl_bulk **ret, struct kl_err *err) {
    struct kl_bulk *b = allocate_bulk(s);
    b->is_derived = keys != NULL;
    w->bulk = b;

    enum kl_rc rc = create_ops_file(b, err);
    if (rc == KL_OK) {
        rc = keys != NULL ? write_sorted(w, keys, err) : write_runs(w, err);
    }
    if (rc == KL_OK) {
        rc = prepare_ingestion(b, err);
    }
    if (rc != KL_OK) {
        kl_bulk_free(b);
        return rc;
    }
    *ret = b;
    return KL_OK;
}

enum kl_rc kl_bulk_new(
    const struct kl_batch *from, const struct kl_snowflake_block *seqs, struct kl_bulk **ret, struct kl_err *err) {
    struct kl_kv *s = kl_batch__store(from);
    KL_ASSERT(kl_batch_is_large(from));
    KL_TRY(kl_kv_check_commit(s, kl_batch_bytes(from), err));
    return new_bulk(s, &(struct bulk_writer){.from = from, .seqs = seqs}, NULL, ret, err);
}

bool kl_kv_can_ingest(struct kl_kv *s, enum kl_cf cf) {
    if (s->no_log || kl_kv__background_errors(s) > 0) {
        return false;
    }
    return kl_kv__level0_files(s, cf) < LEVEL0_FILES_MAX;
}

enum kl_rc kl_bulk_from_sorted(
    struct kl_kv *s, const struct kl_sorted_keys *keys, struct kl_bulk **ret, struct kl_err *err) {
    KL_ASSERT(!s->no_log);
    KL_TRY(kl_kv_check_commit(s, keys->bytes, err));
    return new_bulk(s, &(struct bulk_writer){0}, keys, ret, err);
}

enum kl_rc kl_bulk_amend(struct kl_bulk *b, const struct kl_batch *amendments, struct kl_err *err) {
    KL_ASSERT(b->state == WRITING && kl_batch_bytes(amendments) < PIECE_MAX / 2);
    if (kl_batch_count(amendments) > 0) {
        kl_batch_append(pending_piece(b), amendments, NULL);
        KL_TRY(write_piece(b, err));
    }
    return finish_ops_file(b, err);
}

bool kl_batch_has_unlisted_keys(const struct kl_batch *b, enum kl_cf cf) {
    const struct kl_bulk *bulk = kl_batch__bulk(b);
    return bulk != NULL && !bulk->is_derived && bulk->tables[cf].n > 0;
}

void kl_kv__bulk_deleted(const struct kl_bulk *b, struct kl_kv__amounts *sum) {
    for (enum kl_cf cf = 0; cf < KL_CF_COUNT; cf++) {
        sum->bytes[cf] += b->deleted.bytes[cf];
    }
}

void kl_bulk_free(struct kl_bulk *b) {
    if (!b) {
        return;
    }
    close_ops_file(b);
    if (b->state == COMMITTED && b->store->log_has_reader) {
        retain_file(b->store, b->number, b->position);
    } else if (b->state != RECORDED) {
        kl_autofree char *path = ops_file_path(b->store, b->number);
        unlink(path);
    }
    for (int i = 0; i < KL_CF_COUNT; i++) {
        for (size_t k = 0; k < b->tables[i].n; k++) {
            unlink(b->tables[i].paths[k]); /* an ingested file has its own link in the database directory */
            free(b->tables[i].paths[k]);
        }
        free(b->tables[i].paths);
    }
    kl_batch_free(b->remainder);
    kl_batch_free(b->piece);
    free(b);
}

void kl_batch_append_bulk(struct kl_batch *to, struct kl_bulk *from) {
    /* An empty block of ids, because the _seq values need no renumbering. */
    static const struct kl_snowflake_block none;
    KL_ASSERT(from->state != WRITING && from->remainder != NULL);
    kl_batch_append(to, from->remainder, &none);
    kl_batch_free(from->remainder);
    from->remainder = NULL;
    kl_batch__attach_bulk(to, from, kl_slice_str(from->name));
}

/* ---- committing ---- */

/* Moves a table file into a column family. Files are ingested separately, because RocksDB 9 treats the files of one
 * call as one key range, and fails an assertion if a compaction is writing to a gap between them. */
static enum kl_rc ingest_table(struct kl_kv *s, enum kl_cf cf, const char *path, struct kl_err *err) {
    /* After it has recovered from a full disk, RocksDB 7.8 assigns no file numbers to ingested files, and aborts the
     * process. Failing here makes the commit replay its operations file instead. */
    if (kl_kv__background_errors(s) > 0) {
        return kl_fail(err, KL_E_IO, "cannot ingest files after a failed flush or compaction");
    }
    rocksdb_ingestexternalfileoptions_t *o = rocksdb_ingestexternalfileoptions_create();
    char *error = NULL;
    rocksdb_ingestexternalfileoptions_set_move_files(o, 1);
    kl_kv__inventory_pin(s->inventory);
    rocksdb_ingest_external_file_cf(s->db, s->cf[cf], &path, 1, o, &error);
    rocksdb_ingestexternalfileoptions_destroy(o);
    return error ? kl_kv__error(error, "cannot ingest the staging files of a large commit", err) : KL_OK;
}

static enum kl_rc ingest_family(
    struct kl_kv *s, enum kl_cf cf, struct kl_batch *const *batches, size_t n, struct kl_err *err) {
    for (size_t i = 0; i < n; i++) {
        const struct kl_bulk *b = kl_batch__bulk(batches[i]);
        for (size_t k = 0; b && k < b->tables[cf].n; k++) {
            KL_TRY(ingest_table(s, cf, b->tables[cf].paths[k], err));
        }
    }
    return KL_OK;
}

static enum kl_rc ingest_families(struct kl_kv *s, struct kl_batch *const *batches, size_t n, struct kl_err *err) {
    for (int i = 0; i < KL_CF_COUNT; i++) {
        KL_TRY(kl_fault_check("bulk.take", err));
        KL_TRY(ingest_family(s, i, batches, n, err));
    }
    return KL_OK;
}

/* Replays all operations in the operations file of a large commit as ordinary, unsynced writes. */
static enum kl_rc replay_ops(struct kl_kv *s, struct kl_slice number, struct kl_err *err) {
    struct kl_kv__pieces p;
    struct kl_slice piece;
    KL_TRY(kl_kv__pieces_open(s, number, &p, err));
    enum kl_rc rc;
    while ((rc = kl_kv__pieces_next(&p, &piece, err)) == KL_OK) {
        rc = kl_fault("bulk.again") ? kl_fail(err, KL_E_IO, "fault point bulk.again")
                                    : kl_kv__write(s, piece, s->write_unsynced, err);
        if (rc != KL_OK) {
            break;
        }
    }
    kl_kv__pieces_close(&p);
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc remove_record(struct kl_kv *s, struct kl_slice name, struct kl_err *err) {
    char *error = NULL;
    rocksdb_delete_cf(s->db, s->write_synced, s->cf_default, name.ptr, name.len, &error);
    kl_kv__inventory_pin(s->inventory); /* without the deletion, a recovery would need the operations file */
    return kl_kv__end_write(s, error, "cannot commit", err);
}

static enum kl_rc end_bulk(struct kl_kv *s, struct kl_bulk *b, bool ingested, struct kl_err *err) {
    struct kl_slice name = kl_slice_str(b->name);
    if (!ingested) {
        KL_TRY(replay_ops(s, kl_slice_from(name, sizeof(KL_KV__BULK) - 1), err));
    } else if (kl_batch_count(b->piece) > 0) {
        KL_TRY(kl_kv__write(s, kl_batch__rep(b->piece), s->write_unsynced, err));
    }

    /* The deletion of the record is synced, which also makes the unsynced writes above durable. */
    KL_TRY(kl_fault_check("bulk.end", err));
    KL_TRY(remove_record(s, name, err));
    b->state = COMMITTED;
    return KL_OK;
}

void kl_kv__record_bulks(struct kl_batch *const *batches, size_t n, bool recorded) {
    for (size_t i = 0; i < n; i++) {
        struct kl_bulk *b = kl_batch__bulk(batches[i]);
        if (b != NULL) {
            b->state = recorded ? RECORDED : WRITTEN;
        }
    }
}

enum kl_rc kl_kv__ingest_bulks(struct kl_kv *s, struct kl_batch *const *batches, size_t n, struct kl_err *err) {
    uint64_t position = kl_kv_last_position(s);
    struct kl_bulk *b;
    for (size_t i = 0; i < n; i++) {
        if ((b = kl_batch__bulk(batches[i])) != NULL) {
            b->position = position;
        }
    }

    /* The commit point has passed, so a failed ingestion cannot abort the commit. end_bulk replays the operations file
     * instead. */
    bool ingested = ingest_families(s, batches, n, err) == KL_OK;
    for (size_t i = 0; i < n; i++) {
        b = kl_batch__bulk(batches[i]);
        if (b != NULL) {
            KL_TRY(end_bulk(s, b, ingested, err));
        }
    }
    return KL_OK;
}

/* ---- commits in pieces ---- */

bool kl_kv__next_piece(struct kl_kv__splitter *from, struct kl_batch *piece) {
    const size_t before = kl_batch_count(piece);
    while (from->batch < from->n && kl_batch_bytes(piece) < PIECE_BYTES) {
        if (from->op == kl_batch_count(from->batches[from->batch])) {
            from->batch++;
            from->op = 0;
            continue;
        }
        struct kl_op op;
        kl_batch_op(from->batches[from->batch], from->op++, &op);
        if (op.kind == KL_OP_PUT) {
            kl_batch_put(piece, op.cf, op.key, op.value);
        } else if (op.kind == KL_OP_DELETE) {
            kl_batch_del(piece, op.cf, op.key);
        } else {
            kl_batch_del_range(piece, op.cf, op.key, op.value);
        }
    }
    return kl_batch_count(piece) > before;
}

static enum kl_rc write_all_pieces(struct kl_bulk *b, struct kl_kv__splitter from, struct kl_err *err) {
    KL_TRY(create_ops_file(b, err));
    while (kl_kv__next_piece(&from, pending_piece(b))) {
        KL_TRY(kl_batch_bytes(b->piece) <= PIECE_MAX ? end_piece(b, err) : KL_E_TOO_LARGE);
    }
    KL_TRY(finish_ops_file(b, err));
    return prepare_ingestion(b, err);
}

struct kl_bulk *kl_kv__split_begin(struct kl_kv *s, struct kl_batch *const *batches, size_t n) {
    size_t bytes = 0;
    for (size_t i = 0; s->no_log && i < n; i++) {
        bytes += kl_batch_bytes(batches[i]);
    }

    /* The cluster has committed the write, so a lack of disk space must not reject it. */
    if (bytes < KL_SPLIT_COMMIT_BYTES || kl_kv_check_commit(s, bytes, NULL) != KL_OK) {
        return NULL;
    }
    struct kl_err ignored = {0};
    struct kl_bulk *b = allocate_bulk(s);
    if (write_all_pieces(b, (struct kl_kv__splitter){.batches = batches, .n = n}, &ignored) != KL_OK) {
        kl_bulk_free(b);
        return NULL;
    }
    return b;
}

enum kl_rc kl_kv__split_record(struct kl_bulk *b, bool is_present, struct kl_err *err) {
    const enum kl_rc rc = kl_kv__write_default(b->store, kl_slice_str(b->name), is_present, err);
    if (is_present && rc != KL_E_DISK_FULL) {
        b->state = RECORDED;
    } else if (rc == KL_OK) {
        b->state = COMMITTED;
    }
    return rc;
}

void kl_kv__split_end(struct kl_bulk *b) {
    struct kl_kv *s = b->store;
    struct kl_err ignored = {0};
    if (b->state == COMMITTED && kl_kv__flush_all(s, &ignored) != KL_OK) {
        retain_file(s, b->number, kl_kv_last_position(s)); /* a scrub or the next startup deletes it */
        b->state = RECORDED;
    } else if (b->state == COMMITTED) {
        b->state = WRITTEN;
    }
    kl_bulk_free(b);
}

enum kl_rc kl_kv__split_trim(struct kl_kv *s, struct kl_err *err) {
    const uint64_t position = kl_kv_last_position(s);
    pthread_mutex_lock(&s->retained_lock);
    const bool has_files = s->n_retained > 0;
    pthread_mutex_unlock(&s->retained_lock);
    if (has_files) {
        KL_TRY(kl_kv__flush_all(s, err));
        kl_kv__trim_bulks(s, position + 1, UINT64_MAX);
    }
    return KL_OK;
}

/* ---- reading the operations file ---- */

enum kl_rc kl_kv__pieces_open(struct kl_kv *s, struct kl_slice number, struct kl_kv__pieces *ret, struct kl_err *err) {
    kl_autofree char *path = kl_xprintf("%s/" BULK_DIR "/%.*s.ops", s->path, KL_FMT(number));
    *ret = (struct kl_kv__pieces){0};
    enum kl_rc rc = kl_keyset_read_file(s->keys, path, KL_CRYPTO_OBJECT, &ret->file, err);
    if (rc == KL_E_NOT_FOUND) {
        return kl_fail(err, KL_E_NOT_FOUND, "the file that stores the writes of a large commit no longer exists");
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "cannot open %s", path);
    }
    return rc;
}

enum kl_rc kl_kv__pieces_next(struct kl_kv__pieces *p, struct kl_slice *ret, struct kl_err *err) {
    char head[PIECE_HEAD];
    struct kl_reader r;
    size_t n = 0;
    if (kl_crypto_read(p->file, sizeof(head), head, &n, NULL) == KL_OK && n == 0) {
        return KL_E_END;
    }
    kl_reader_init(&r, kl_slice(head, n));
    size_t len = kl_read_le32(&r);
    uint64_t hash = kl_read_le64(&r);
    if (r.failed || len < KL_BATCH__HEADER || len > PIECE_MAX) {
        return kl_fail(err, KL_E_CORRUPT, "the file that stores the writes of a large commit is corrupt");
    }
    KL_GROW(p->piece, p->cap, len);
    *ret = kl_slice(p->piece, len);
    if (kl_crypto_read(p->file, len, p->piece, &n, NULL) != KL_OK || n != len || XXH3_64bits(p->piece, len) != hash) {
        return kl_fail(err, KL_E_CORRUPT, "the file that stores the writes of a large commit is corrupt");
    }
    return KL_OK;
}

void kl_kv__pieces_close(struct kl_kv__pieces *p) {
    if (p->file) {
        kl_crypto_reader_free(p->file);
        free(p->piece);
        *p = (struct kl_kv__pieces){0};
    }
}

/* ---- recovery at startup ---- */

/* Replays every large commit that a crash left unfinished, and deletes its commit record. Returns KL_E_CORRUPT if an
 * operations file is missing. */
static enum kl_rc replay_unfinished(struct kl_kv *s, struct kl_err *err) {
    static const struct kl_slice prefix = {KL_KV__BULK, sizeof(KL_KV__BULK) - 1};
    rocksdb_iterator_t *it = rocksdb_create_iterator_cf(s->db, s->read_latest, s->cf_default);
    enum kl_rc rc = KL_OK;
    for (rocksdb_iter_seek(it, prefix.ptr, prefix.len); rc == KL_OK && rocksdb_iter_valid(it); rocksdb_iter_next(it)) {
        struct kl_slice name;
        name.ptr = rocksdb_iter_key(it, &name.len);
        if (!kl_slice_starts_with(name, prefix)) {
            break;
        }

        /* The record is deleted last, so a crash during the replay only repeats it. */
        rc = replay_ops(s, kl_slice_from(name, prefix.len), err);
        if (rc == KL_OK) {
            rc = remove_record(s, name, err);
        }
        rc = rc == KL_E_NOT_FOUND ? KL_E_CORRUPT : rc;
    }

    /* A read error also ends the loop. Ignoring it could leave part of a commit in the store. */
    char *error = NULL;
    if (rc == KL_OK) {
        rocksdb_iter_get_error(it, &error);
    }
    rocksdb_iter_destroy(it);
    return error ? kl_kv__error(error, "cannot read the records of unfinished commits", err) : rc;
}

/* Retains the operations files in the directory, which log readers may need. Deletes the table files, which either were
 * ingested already or never will be. */
static void clean_directory(struct kl_kv *s, DIR *dir) {
    const struct dirent *en;
    while ((en = readdir(dir))) {
        char *end;
        uint64_t number = strtoull(en->d_name, &end, 10);
        if (end == en->d_name) {
            continue;
        }
        if (strcmp(end, ".ops") == 0) {
            retain_file(s, number, kl_kv_last_position(s));
            s->last_bulk = KL_MAX(s->last_bulk, number);
        } else {
            unlinkat(dirfd(dir), en->d_name, 0);
        }
    }
}

enum kl_rc kl_kv__recover_bulks(struct kl_kv *s, struct kl_err *err) {
    kl_autofree char *dir_path = kl_xprintf("%s/" BULK_DIR, s->path);
    KL_TRY(kl_dir_create(dir_path, 0700, err));
    KL_TRY(replay_unfinished(s, err));
    /* number new large commits above any that the log may still reference, even if its file was deleted */
    s->last_bulk = kl_kv_last_position(s);
    DIR *dir = opendir(dir_path);
    if (!dir) {
        return fail_file("list", err);
    }
    clean_directory(s, dir);
    closedir(dir);
    /* assume that the write-ahead log has a reader until kl_kv_trim_log reports otherwise */
    s->log_has_reader = true;
    if (s->no_log) {
        (void)kl_kv__split_trim(s, &(struct kl_err){0}); /* the next scrub tries again */
    }
    return KL_OK;
}

/* Detects missing and truncated files before RocksDB opens the store.
 *
 * RocksDB creates a new database if CURRENT is missing, treats a truncated MANIFEST as a torn write, and replays only
 * the write-ahead logs that it finds. It then deletes the table files that the resulting state does not use. The file
 * INVENTORY therefore lists the MANIFEST files and logs, with the parts of them that have been synced.
 *
 * The inventory never claims more than is durable. It is extended after a sync, so a crash may lose that update, and an
 * entry is removed durably before its file is. A commit writes the inventory without syncing it, so only a crash of the
 * machine can lose that. The monitor (monitor.h) syncs it about once a second, and closing the store does too.
 * RocksDB's own track_and_verify_wals_in_manifest omits the newest log altogether.
 *
 * An operator can accept that the newest log has lost its end (log_loss.h), because the rest is then an earlier state
 * of the store. That does not hold if a table file has newer data than the rest. A flush starts a new log, and a large
 * commit, which ingests table files, pins the part of the log that precedes it.
 *
 * The file is overwritten in place, which works on a full disk. A store also opens without a valid inventory, because a
 * crash can tear it, and a checkpoint has none; see kl_kv__verify_unlisted. It contains no user data, and is not
 * encrypted. Little-endian layout:
 *   u64 XXH3 of the rest, up to the last entry | u8 version (2) | u32 number of entries
 *   for each entry: u64 file number | u8 1 for a MANIFEST, 0 for a log | u64 bytes | u64 checksum | u64 pinned bytes */
#include "kv/inventory.h"
#include "kv/internal.h"
#include "kv/log_loss.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define VERSION 2
#define LOGS_MAX 4096 /* number of entries from which further logs are not listed */
#define FILE_BYTES_MAX ((size_t)1 << 20)
#define CURRENT_BYTES_MAX 256
#define READ_BYTES ((size_t)256 << 10)
#define ZEROED_MIN 32 /* number of zeros from which the end of a corrupt log counts as lost; a record can end in some */
#define MANIFEST_PREFIX "MANIFEST-"

struct kl_kv__inventory {
    const char *dir; /* borrowed from the store */
    char *path;
    struct stat identity; /* of the directory, because RocksDB writes its path in several forms */
    bool lists_logs;
    enum { USABLE, MISSING, INVALID } found; /* the state of the file in an existing store */
    uint64_t newest_stored_log;              /* number of the newest log before the store was opened, or 0 */
    atomic_bool is_outdated;                 /* a log has synced bytes that the file may not list durably */
    _Atomic int fd;                          /* the file, which stays open once it is written; -1 before that */
    /* orders the writes of the file; held to add or remove an entry; acquired before `lock` */
    pthread_mutex_t file_lock;
    pthread_mutex_t lock; /* protects the remaining fields; never held during I/O */
    struct kl_kv__listed_file *files;
    size_t n, cap;
};

/* The synced bytes that are missing at the end of the newest log. */
struct log_loss {
    struct kl_kv__listed_file *log; /* NULL if there are none */
    uint64_t bytes;
};

/* ---- entries ---- */

/* Returns true and initializes *ret if the name is that of a MANIFEST or a log. */
static bool parse_name(struct kl_slice name, struct kl_kv__listed_file *ret) {
    *ret = (struct kl_kv__listed_file){.is_manifest = kl_slice_starts_with(name, KL_S(MANIFEST_PREFIX))};
    if (ret->is_manifest) {
        return kl_parse_u64(kl_slice_from(name, strlen(MANIFEST_PREFIX)), &ret->number);
    }
    size_t digits = name.len - KL_MIN(name.len, strlen(".log"));
    return kl_slice_eq_str(kl_slice_from(name, digits), ".log") &&
           kl_parse_u64(kl_slice(name.ptr, digits), &ret->number);
}

/* Returns the path of a listed file. The caller frees it. */
static char *path_of(const struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    return file->is_manifest ? kl_xprintf("%s/" MANIFEST_PREFIX "%06" PRIu64, inv->dir, file->number)
                             : kl_kv__log_path(inv->dir, file->number);
}

static struct kl_kv__listed_file *find(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    for (size_t i = 0; i < inv->n; i++) {
        if (inv->files[i].number == file->number && inv->files[i].is_manifest == file->is_manifest) {
            return &inv->files[i];
        }
    }
    return NULL;
}

static void append(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    pthread_mutex_lock(&inv->lock);
    KL_GROW(inv->files, inv->cap, inv->n + 1);
    inv->files[inv->n++] = *file;
    pthread_mutex_unlock(&inv->lock);
}

/* Returns the number of the newest listed log, or 0 if there is none. */
static uint64_t newest_log(const struct kl_kv__inventory *inv) {
    uint64_t number = 0;
    for (size_t i = 0; i < inv->n; i++) {
        number = inv->files[i].is_manifest ? number : KL_MAX(number, inv->files[i].number);
    }
    return number;
}

/* Reads the entries. Leaves the list empty if the file is missing or invalid. */
static enum kl_rc load(struct kl_kv__inventory *inv, struct kl_err *err) {
    kl_auto_buf stored = {0};
    if (!kl_path_exists(inv->path)) {
        inv->found = MISSING;
        return KL_OK;
    }
    KL_TRY(kl_file_read(inv->path, FILE_BYTES_MAX, &stored, err));

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&stored));
    uint64_t checksum = kl_read_le64(&r);
    struct kl_reader start = r;
    uint8_t version = kl_read_u8(&r);
    for (uint32_t n = kl_read_le32(&r); n > 0 && !r.failed; n--) {
        struct kl_kv__listed_file file = {.number = kl_read_le64(&r)};
        file.is_manifest = kl_read_u8(&r) != 0;
        file.bytes = kl_read_le64(&r);
        file.checksum = kl_read_le64(&r);
        file.pinned_bytes = kl_read_le64(&r);
        append(inv, &file);
    }
    if (r.failed || version != VERSION || XXH3_64bits(start.ptr, (size_t)(r.ptr - start.ptr)) != checksum) {
        inv->n = 0;
        inv->found = checksum == 0 ? MISSING : INVALID; /* a crash can leave a new file empty or zeroed */
    }
    return KL_OK;
}

/* Writes the entries, or empties the file if they do not fit. Returns false if the previous entries may remain. The
 * caller holds file_lock, unless the store is closed. */
static bool save(struct kl_kv__inventory *inv, bool sync) {
    kl_auto_buf body = {0};
    pthread_mutex_lock(&inv->lock);
    kl_buf_u8(&body, VERSION);
    kl_buf_le32(&body, (uint32_t)inv->n);
    for (size_t i = 0; i < inv->n; i++) {
        kl_buf_le64(&body, inv->files[i].number);
        kl_buf_u8(&body, inv->files[i].is_manifest);
        kl_buf_le64(&body, inv->files[i].bytes);
        kl_buf_le64(&body, inv->files[i].checksum);
        kl_buf_le64(&body, inv->files[i].pinned_bytes);
    }
    pthread_mutex_unlock(&inv->lock);
    kl_auto_buf out = {0};
    kl_buf_le64(&out, XXH3_64bits(body.data, body.len));
    kl_buf_slice(&out, kl_buf_view(&body));

    if (inv->fd < 0) {
        inv->fd = open(inv->path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    }
    const int fd = inv->fd;
    if (fd < 0) {
        return !kl_path_exists(inv->path);
    }
    bool is_written = !body.failed && !out.failed && pwrite(fd, out.data, out.len, 0) == (ssize_t)out.len;
    if (!is_written) {
        inv->is_outdated = true;
    }
    return (is_written || ftruncate(fd, 0) == 0) && (!sync || fdatasync(fd) == 0);
}

void kl_kv__inventory_record(struct kl_kv__inventory *inv) {
    if (!atomic_exchange(&inv->is_outdated, false)) {
        return;
    }
    pthread_mutex_lock(&inv->file_lock);
    bool is_saved = save(inv, false);
    pthread_mutex_unlock(&inv->file_lock);

    /* The sync holds no lock, because a commit that starts a new log would wait for it. */
    if (!is_saved || inv->fd < 0 || fdatasync(inv->fd) != 0) {
        inv->is_outdated = true;
    }
}

/* ---- verifying ---- */

enum kl_rc kl_kv__fail_corrupt(const char *path, const char *problem, struct kl_err *err) {
    kl_fail(err, KL_E_CORRUPT, "cannot open the store: %s: %s", path, problem);
    kl_err_hint(err, "Nothing was changed. Restore the file, or see docs/operating/troubleshooting.md.");
    return KL_E_CORRUPT;
}

/* Fails unless a directory without CURRENT has only the files that RocksDB writes before that one when it creates a
 * database. These include the first MANIFEST, but no log and no table file. */
static enum kl_rc verify_new(const char *dir, const char *current, struct kl_err *err) {
    DIR *listing = opendir(dir);
    if (listing == NULL) {
        return kl_fail(err, KL_E_IO, "cannot read %s: %s", dir, strerror(errno));
    }
    bool has_data = false;
    for (const struct dirent *entry; !has_data && (entry = readdir(listing)) != NULL;) {
        struct kl_kv__listed_file file;
        bool is_first = parse_name(kl_slice_str(entry->d_name), &file) && file.is_manifest && file.number == 1;
        has_data = kl_kv__is_encrypted(entry->d_name) && !is_first;
    }
    closedir(listing);
    return has_data ? kl_kv__fail_corrupt(current, "the file is missing", err) : KL_OK;
}

/* The part of a file that its entry describes, as it is stored now. */
struct contents {
    uint64_t bytes, checksum;
    uint64_t trailing_zeros;
    bool is_encrypted;
};

/* Reads up to `limit` bytes of a file. It does so in steps, because a log can be larger than the write buffers. */
static enum kl_rc read_contents(const char *path, uint64_t limit, struct contents *ret, struct kl_err *err) {
    int fd = open(path, O_RDONLY | O_CLOEXEC);
    if (fd < 0) {
        return errno == ENOENT ? kl_kv__fail_corrupt(path, "the file is missing", err)
                               : kl_fail(err, KL_E_IO, "cannot read %s: %s", path, strerror(errno));
    }
    kl_autofree char *step = kl_xmalloc(READ_BYTES);
    XXH3_state_t *hash = XXH3_createState();
    KL_MUST(XXH3_64bits_reset(hash) == XXH_OK);

    struct contents c = {0};
    ssize_t n;
    while ((n = TEMP_FAILURE_RETRY(read(fd, step, KL_MIN(READ_BYTES, limit - c.bytes)))) > 0) {
        size_t len = (size_t)n, zeros = 0;
        while (zeros < len && step[len - 1 - zeros] == 0) {
            zeros++;
        }
        c.trailing_zeros = zeros == len ? c.trailing_zeros + zeros : zeros;
        c.is_encrypted |= c.bytes == 0 && kl_slice_starts_with(kl_slice(step, len), KL_CRYPTO_MAGIC);
        c.bytes += len;
        XXH3_64bits_update(hash, step, len);
    }
    enum kl_rc rc = n == 0 ? KL_OK : kl_fail(err, KL_E_IO, "cannot read %s: %s", path, strerror(errno));
    c.checksum = XXH3_64bits_digest(hash);
    XXH3_freeState(hash);
    close(fd);
    *ret = c;
    return rc;
}

/* Sets inv->newest_stored_log. Reads the directory, because a crash can lose the entry of a new log. */
static enum kl_rc find_newest_stored_log(struct kl_kv__inventory *inv, struct kl_err *err) {
    DIR *listing = opendir(inv->dir);
    if (listing == NULL) {
        return kl_fail(err, KL_E_IO, "cannot read %s: %s", inv->dir, strerror(errno));
    }
    for (const struct dirent *entry; (entry = readdir(listing)) != NULL;) {
        struct kl_kv__listed_file file;
        if (parse_name(kl_slice_str(entry->d_name), &file) && !file.is_manifest) {
            inv->newest_stored_log = KL_MAX(inv->newest_stored_log, file.number);
        }
    }
    closedir(listing);
    return KL_OK;
}

/* Fails unless a file exists, and still has the part that was synced. If an operator could accept the file's loss, sets
 * *ret_loss instead. */
static enum kl_rc verify_file(const struct kl_kv__inventory *inv, struct kl_kv__listed_file *file,
    struct log_loss *ret_loss, struct kl_err *err) {
    kl_autofree char *path = path_of(inv, file);
    struct contents c = {0};
    KL_TRY(read_contents(path, file->bytes, &c, err));

    /* RocksDB's checksums are not sufficient, because zeros or a wrong record length also resemble a torn write. */
    if (c.bytes == file->bytes && (c.bytes == 0 || c.checksum == file->checksum)) {
        return KL_OK;
    }
    uint64_t remaining = c.bytes - (c.trailing_zeros >= ZEROED_MIN ? c.trailing_zeros : 0);
    bool is_newest_log =
        !file->is_manifest && file->number == inv->newest_stored_log && file->number == newest_log(inv);
    if (remaining < file->bytes && remaining >= file->pinned_bytes && is_newest_log) {
        *ret_loss = (struct log_loss){file, file->bytes - remaining};
        return KL_OK;
    }
    if (c.bytes < file->bytes) {
        kl_autofree char *problem =
            kl_xprintf("the file is truncated from %" PRIu64 " to %" PRIu64 " bytes", file->bytes, c.bytes);
        return kl_kv__fail_corrupt(path, problem, err);
    }
    return kl_kv__fail_corrupt(
        path, c.is_encrypted ? "the encrypted data was modified" : "the file has a wrong checksum", err);
}

/* Loads the inventory, and verifies CURRENT, the MANIFEST that it names, and the logs. The caller zeroes *ret_loss. */
static enum kl_rc verify(struct kl_kv__inventory *inv, struct log_loss *ret_loss, struct kl_err *err) {
    kl_autofree char *current = kl_xprintf("%s/CURRENT", inv->dir);
    kl_auto_buf name = {0};
    struct kl_kv__listed_file manifest;
    enum kl_rc rc = kl_file_read(current, CURRENT_BYTES_MAX, &name, err);
    if (rc == KL_E_NOT_FOUND) {
        kl_err_clear(err);
        return verify_new(inv->dir, current, err);
    }
    if (rc != KL_OK && rc != KL_E_TOO_LARGE) {
        return rc;
    }
    bool is_line = rc == KL_OK && name.len > 0 && name.data[name.len - 1] == '\n';
    if (!is_line || !parse_name(kl_slice(name.data, name.len - 1), &manifest) || !manifest.is_manifest) {
        return kl_kv__fail_corrupt(current, "the file does not name a MANIFEST", err);
    }

    KL_TRY(load(inv, err));
    KL_TRY(find_newest_stored_log(inv, err));
    uint64_t oldest = 0;
    for (size_t i = 0; i < inv->n; i++) {
        if (inv->files[i].is_manifest && (oldest == 0 || inv->files[i].number < oldest)) {
            oldest = inv->files[i].number;
        }
    }
    if (manifest.number < oldest) {
        return kl_kv__fail_corrupt(current, "the file names an obsolete MANIFEST", err);
    }
    if (find(inv, &manifest) == NULL) {
        /* The inventory is out of date, for example because one of RocksDB's tools has opened the store. */
        inv->n = 0;
        append(inv, &manifest);
    }
    for (size_t i = 0; i < inv->n; i++) {
        if (!inv->files[i].is_manifest || inv->files[i].number == manifest.number) {
            KL_TRY(verify_file(inv, &inv->files[i], ret_loss, err));
        }
    }
    return KL_OK;
}

static struct kl_kv__inventory *inventory_new(const char *dir) {
    struct kl_kv__inventory *inv = kl_xcalloc(1, sizeof(*inv));
    inv->dir = dir;
    inv->fd = -1;
    inv->path = kl_xprintf("%s/INVENTORY", dir);
    pthread_mutex_init(&inv->file_lock, NULL);
    pthread_mutex_init(&inv->lock, NULL);
    return inv;
}

enum kl_rc kl_kv__open_inventory(struct kl_kv *s, struct kl_err *err) {
    struct kl_kv__inventory *inv = inventory_new(s->path);
    inv->lists_logs = !s->no_log;
    s->inventory = inv;
    if (stat(s->path, &inv->identity) != 0) {
        return kl_fail(err, KL_E_IO, "cannot read %s: %s", s->path, strerror(errno));
    }
    struct log_loss loss = {0};
    KL_TRY(verify(inv, &loss, err));
    if (loss.log == NULL) {
        return KL_OK;
    }
    kl_autofree char *path = path_of(inv, loss.log);
    kl_fail(err, KL_E_CORRUPT,
        "cannot open the store: %s: the write-ahead log has lost the last %" PRIu64 " of %" PRIu64 " synced bytes",
        path, loss.bytes, loss.log->bytes);
    kl_err_hint(err, "Nothing was changed. Restore the file, or run kalamdb-server once with --accept-log-loss to "
                     "continue without those commits. See docs/operating/troubleshooting.md.");
    return KL_E_CORRUPT;
}

enum kl_rc kl_kv__verify_unlisted(struct kl_kv *s, const rocksdb_options_t *options, struct kl_err *err) {
    const struct kl_kv__inventory *inv = s->inventory;
    if (inv->found == USABLE || !inv->lists_logs) {
        return KL_OK;
    }

    /* RocksDB creates the first log before the column families, and always keeps its newest log. A checkpoint may have
     * no log, but has no inventory either. */
    if (inv->found == INVALID && inv->newest_stored_log == 0) {
        char *error = NULL;
        size_t n_families = 0;
        char **names = rocksdb_list_column_families(options, s->path, &n_families, &error);
        rocksdb_list_column_families_destroy(names, n_families);
        KL_TRY(error != NULL ? kl_kv__error(error, "cannot open the store", err) : KL_OK);
        KL_TRY(n_families > 1 ? kl_kv__fail_corrupt(s->path, "the write-ahead log is missing", err) : KL_OK);
    }
    kl_log_warn("store", "%s is %s, so the loss of a write-ahead log or of its end cannot be detected at this start",
        inv->path, inv->found == MISSING ? "missing or empty" : "invalid");
    return KL_OK;
}

bool kl_kv__inventory_newest_log(struct kl_kv__inventory *inv, struct kl_kv__listed_file *ret) {
    *ret = (struct kl_kv__listed_file){.number = inv->newest_stored_log};
    const struct kl_kv__listed_file *entry = find(inv, ret);
    if (entry != NULL) {
        *ret = *entry;
    }
    return entry != NULL;
}

void kl_kv__inventory_free(struct kl_kv__inventory *inv) {
    if (inv != NULL) {
        kl_kv__inventory_record(inv);
        if (inv->fd >= 0) {
            close(inv->fd);
        }
        pthread_mutex_destroy(&inv->file_lock);
        pthread_mutex_destroy(&inv->lock);
        free(inv->files);
        free(inv->path);
        free(inv);
    }
}

/* ---- accepting a loss ---- */

enum kl_rc kl_kv_measure_log_loss(const char *dir, uint64_t *ret_bytes, struct kl_err *err) {
    struct kl_kv__inventory *inv = inventory_new(dir);
    struct log_loss loss = {0};
    enum kl_rc rc = verify(inv, &loss, err);
    kl_kv__inventory_free(inv);
    *ret_bytes = loss.bytes;
    return rc;
}

/* Removes any zeroed end, so that the log ends like a torn write, and then lists only the rest. */
static enum kl_rc shorten_log(struct kl_kv__inventory *inv, const struct log_loss *loss, struct kl_err *err) {
    kl_autofree char *path = path_of(inv, loss->log);
    struct contents rest = {0};
    KL_TRY(read_contents(path, loss->log->bytes - loss->bytes, &rest, err));
    int fd = open(path, O_WRONLY | O_CLOEXEC);
    enum kl_rc rc = KL_OK;
    if (fd < 0 || ftruncate(fd, (off_t)rest.bytes) != 0 || fsync(fd) != 0) {
        rc = kl_fail(err, KL_E_IO, "cannot write %s: %s", path, strerror(errno));
    }
    if (fd >= 0) {
        close(fd);
    }
    KL_TRY(rc);

    loss->log->bytes = rest.bytes;
    loss->log->checksum = rest.checksum;
    return save(inv, true) ? KL_OK : kl_fail(err, KL_E_IO, "cannot write %s", inv->path);
}

enum kl_rc kl_kv_accept_log_loss(const char *dir, struct kl_err *err) {
    struct kl_kv__inventory *inv = inventory_new(dir);
    struct log_loss loss = {0};
    enum kl_rc rc = verify(inv, &loss, err);
    if (rc == KL_OK && loss.log != NULL) {
        rc = shorten_log(inv, &loss, err);
    }
    kl_kv__inventory_free(inv);
    return rc;
}

/* ---- recording ---- */

void kl_kv__inventory_pin(struct kl_kv__inventory *inv) {
    pthread_mutex_lock(&inv->file_lock);
    pthread_mutex_lock(&inv->lock);
    struct kl_kv__listed_file *log = find(inv, &(struct kl_kv__listed_file){.number = newest_log(inv)});
    bool has_grown = log != NULL && log->pinned_bytes < log->bytes;
    if (has_grown) {
        log->pinned_bytes = log->bytes;
    }
    pthread_mutex_unlock(&inv->lock);
    if (has_grown && !save(inv, true)) {
        inv->is_outdated = true;
    }
    pthread_mutex_unlock(&inv->file_lock);
}

bool kl_kv__inventory_covers(const struct kl_kv__inventory *inv, const char *path, struct kl_kv__listed_file *ret) {
    const char *name = basename(path);
    if (inv == NULL || !parse_name(kl_slice_str(name), ret)) {
        return false;
    }
    kl_autofree char *dir = kl_xprintf("%.*s.", (int)(name - path), path);
    struct stat st;
    return stat(dir, &st) == 0 && st.st_dev == inv->identity.st_dev && st.st_ino == inv->identity.st_ino;
}

bool kl_kv__inventory_add(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    /* A listed log must exist after a power failure. A MANIFEST is required only once CURRENT names it. */
    if (!file->is_manifest && (!inv->lists_logs || kl_file_sync_parent(inv->path, NULL) != KL_OK)) {
        return false;
    }
    pthread_mutex_lock(&inv->file_lock);
    bool fits = file->is_manifest || inv->n < LOGS_MAX;
    if (fits) {
        append(inv, file);
        /* An inventory that was ignored as out of date may still describe another MANIFEST with this number, and
         * recovery tolerates holes only in a listed log. */
        (void)save(inv, true);
    }
    pthread_mutex_unlock(&inv->file_lock);
    return fits;
}

void kl_kv__inventory_update(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    pthread_mutex_lock(&inv->lock);
    struct kl_kv__listed_file *entry = find(inv, file);
    bool has_grown = entry != NULL && entry->bytes < file->bytes;
    if (has_grown) {
        entry->bytes = file->bytes;
        entry->checksum = file->checksum;
    }
    pthread_mutex_unlock(&inv->lock);

    if (has_grown) {
        pthread_mutex_lock(&inv->file_lock);
        (void)save(inv, false); /* the previous entries remain true */
        pthread_mutex_unlock(&inv->file_lock);
    }
    if (has_grown && !file->is_manifest) {
        inv->is_outdated = true;
    }
}

bool kl_kv__inventory_remove(struct kl_kv__inventory *inv, const char *path) {
    struct kl_kv__listed_file file;
    if (!kl_kv__inventory_covers(inv, path, &file)) {
        return true;
    }
    pthread_mutex_lock(&inv->file_lock);
    pthread_mutex_lock(&inv->lock);
    struct kl_kv__listed_file *entry = find(inv, &file);
    if (entry != NULL) {
        file = *entry;
        *entry = inv->files[--inv->n];
    }
    pthread_mutex_unlock(&inv->lock);
    bool ok = entry == NULL || save(inv, true);
    if (!ok) {
        append(inv, &file); /* the next attempt must write the inventory again */
    }
    pthread_mutex_unlock(&inv->file_lock);
    return ok;
}

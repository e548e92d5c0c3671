/* Detects missing and truncated files before RocksDB opens the store.
 *
 * RocksDB creates a new database if CURRENT is missing, treats a truncated MANIFEST as a torn write, and replays only
 * the write-ahead logs that it finds. It then deletes the table files that the resulting state does not use. The file
 * INVENTORY therefore lists the MANIFEST files and logs, with the parts of them that have been synced.
 *
 * The inventory never claims more than is durable. It is extended after a sync, so a crash may lose that update, and an
 * entry is removed durably before its file is. The length of a log is written only once a newer log exists, so commits
 * do not write the inventory. RocksDB's own track_and_verify_wals_in_manifest omits the newest log altogether.
 *
 * The file is overwritten in place, which works on a full disk. A store also opens without a valid inventory, because a
 * crash can tear it, and a checkpoint has none. It contains no user data, and is not encrypted. Little-endian layout:
 *   u64 XXH3 of the rest, up to the last entry | u8 version (1) | u32 number of entries
 *   for each entry: u64 file number | u8 1 for a MANIFEST, 0 for a log | u64 bytes | u64 checksum */
#include "kv/inventory.h"
#include "kv/internal.h"

#include <dirent.h>
#include <errno.h>
#include <fcntl.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <unistd.h>
#include <xxhash.h>

#define VERSION 1
#define LOGS_MAX 4096 /* number of entries from which further logs are not listed */
#define FILE_BYTES_MAX ((size_t)1 << 20)
#define CURRENT_BYTES_MAX 256
#define MANIFEST_PREFIX "MANIFEST-"

struct kl_kv__inventory {
    const char *dir; /* borrowed from the store */
    char *path;
    struct stat identity; /* of the directory, because RocksDB writes its path in several forms */
    bool lists_logs;
    pthread_mutex_t lock; /* protects the file and the remaining fields; no other lock is acquired while it is held */
    struct kl_kv__listed_file *files;
    size_t n, cap;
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

static struct kl_kv__listed_file *find(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    for (size_t i = 0; i < inv->n; i++) {
        if (inv->files[i].number == file->number && inv->files[i].is_manifest == file->is_manifest) {
            return &inv->files[i];
        }
    }
    return NULL;
}

static void append(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    KL_GROW(inv->files, inv->cap, inv->n + 1);
    inv->files[inv->n++] = *file;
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
        append(inv, &file);
    }
    if (r.failed || version != VERSION || XXH3_64bits(start.ptr, (size_t)(r.ptr - start.ptr)) != checksum) {
        inv->n = 0;
    }
    return KL_OK;
}

/* Writes the entries, or empties the file if they do not fit. Returns false if the previous entries may remain. */
static bool save(const struct kl_kv__inventory *inv, bool sync) {
    kl_auto_buf body = {0};
    uint64_t growing = newest_log(inv);
    kl_buf_u8(&body, VERSION);
    kl_buf_le32(&body, (uint32_t)inv->n);
    for (size_t i = 0; i < inv->n; i++) {
        kl_buf_le64(&body, inv->files[i].number);
        kl_buf_u8(&body, inv->files[i].is_manifest);
        kl_buf_le64(&body, !inv->files[i].is_manifest && inv->files[i].number == growing ? 0 : inv->files[i].bytes);
        kl_buf_le64(&body, inv->files[i].checksum);
    }
    kl_auto_buf out = {0};
    kl_buf_le64(&out, XXH3_64bits(body.data, body.len));
    kl_buf_slice(&out, kl_buf_view(&body));

    int fd = open(inv->path, O_WRONLY | O_CREAT | O_CLOEXEC, 0600);
    if (fd < 0) {
        return !kl_path_exists(inv->path);
    }
    bool is_written = !body.failed && !out.failed && pwrite(fd, out.data, out.len, 0) == (ssize_t)out.len;
    bool ok = (is_written || ftruncate(fd, 0) == 0) && (!sync || fdatasync(fd) == 0);
    close(fd);
    return ok;
}

/* ---- verifying ---- */

static enum kl_rc fail_corrupt(const char *path, const char *problem, struct kl_err *err) {
    kl_fail(err, KL_E_CORRUPT, "cannot open the store: %s: %s", path, problem);
    kl_err_hint(err, "Nothing was changed. Restore the file, or see docs/operating/corruption.md.");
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
    return has_data ? fail_corrupt(current, "the file is missing", err) : KL_OK;
}

/* Fails unless a file exists, and still has the part that was synced. */
static enum kl_rc verify_file(const char *dir, const struct kl_kv__listed_file *file, struct kl_err *err) {
    kl_autofree char *path = file->is_manifest ? kl_xprintf("%s/" MANIFEST_PREFIX "%06" PRIu64, dir, file->number)
                                               : kl_xprintf("%s/%06" PRIu64 ".log", dir, file->number);
    struct stat st;
    if (stat(path, &st) != 0) {
        return errno == ENOENT ? fail_corrupt(path, "the file is missing", err)
                               : kl_fail(err, KL_E_IO, "cannot read %s: %s", path, strerror(errno));
    }
    if ((uint64_t)st.st_size < file->bytes) {
        kl_autofree char *problem = kl_xprintf(
            "the file is truncated from %" PRIu64 " to %" PRIu64 " bytes", file->bytes, (uint64_t)st.st_size);
        return fail_corrupt(path, problem, err);
    }
    if (!file->is_manifest || file->bytes == 0) {
        return KL_OK;
    }

    /* RocksDB's checksums are not sufficient, because zeros or a wrong record length also resemble a torn write. */
    kl_auto_buf contents = {0};
    KL_TRY(kl_file_read(path, (size_t)st.st_size, &contents, err));
    bool is_intact = contents.len >= file->bytes && XXH3_64bits(contents.data, file->bytes) == file->checksum;
    if (is_intact) {
        return KL_OK;
    }
    bool is_encrypted = kl_slice_starts_with(kl_buf_view(&contents), KL_CRYPTO_MAGIC);
    return fail_corrupt(path, is_encrypted ? "the encrypted data was modified" : "the file has a wrong checksum", err);
}

/* Loads the inventory, and verifies CURRENT, the MANIFEST that it names, and the logs. */
static enum kl_rc verify(struct kl_kv__inventory *inv, struct kl_err *err) {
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
        return fail_corrupt(current, "the file does not name a MANIFEST", err);
    }

    KL_TRY(load(inv, err));
    uint64_t oldest = 0;
    for (size_t i = 0; i < inv->n; i++) {
        if (inv->files[i].is_manifest && (oldest == 0 || inv->files[i].number < oldest)) {
            oldest = inv->files[i].number;
        }
    }
    if (manifest.number < oldest) {
        return fail_corrupt(current, "the file names an obsolete MANIFEST", err);
    }
    if (find(inv, &manifest) == NULL) {
        /* The inventory is out of date, for example because one of RocksDB's tools has opened the store. */
        inv->n = 0;
        append(inv, &manifest);
    }
    for (size_t i = 0; i < inv->n; i++) {
        if (!inv->files[i].is_manifest || inv->files[i].number == manifest.number) {
            KL_TRY(verify_file(inv->dir, &inv->files[i], err));
        }
    }
    return KL_OK;
}

enum kl_rc kl_kv__open_inventory(struct kl_kv *s, struct kl_err *err) {
    struct kl_kv__inventory *inv = kl_xcalloc(1, sizeof(*inv));
    inv->dir = s->path;
    inv->path = kl_xprintf("%s/INVENTORY", s->path);
    inv->lists_logs = !s->no_log;
    pthread_mutex_init(&inv->lock, NULL);
    s->inventory = inv;
    if (stat(s->path, &inv->identity) != 0) {
        return kl_fail(err, KL_E_IO, "cannot read %s: %s", s->path, strerror(errno));
    }
    return verify(inv, err);
}

void kl_kv__inventory_free(struct kl_kv__inventory *inv) {
    if (inv != NULL) {
        pthread_mutex_destroy(&inv->lock);
        free(inv->files);
        free(inv->path);
        free(inv);
    }
}

/* ---- recording ---- */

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
    pthread_mutex_lock(&inv->lock);
    bool fits = file->is_manifest || inv->n < LOGS_MAX;
    if (fits) {
        append(inv, file);
        /* An inventory that was ignored as out of date may still describe another MANIFEST with this number. */
        (void)save(inv, file->is_manifest);
    }
    pthread_mutex_unlock(&inv->lock);
    return fits;
}

void kl_kv__inventory_update(struct kl_kv__inventory *inv, const struct kl_kv__listed_file *file) {
    pthread_mutex_lock(&inv->lock);
    struct kl_kv__listed_file *entry = find(inv, file);
    if (entry != NULL && entry->bytes < file->bytes) {
        *entry = *file;
        if (file->is_manifest || file->number != newest_log(inv)) {
            (void)save(inv, false); /* the previous entries remain true */
        }
    }
    pthread_mutex_unlock(&inv->lock);
}

bool kl_kv__inventory_remove(struct kl_kv__inventory *inv, const char *path) {
    struct kl_kv__listed_file file;
    if (!kl_kv__inventory_covers(inv, path, &file)) {
        return true;
    }
    pthread_mutex_lock(&inv->lock);
    struct kl_kv__listed_file *entry = find(inv, &file);
    bool ok = true;
    if (entry != NULL) {
        file = *entry;
        *entry = inv->files[--inv->n];
        ok = save(inv, true);
    }
    if (!ok) {
        append(inv, &file); /* the next attempt must write the inventory again */
    }
    pthread_mutex_unlock(&inv->lock);
    return ok;
}

#include "request/read/temp_file.h"
#include "base/fault.h"
#include "crypto/crypto.h"
#include "kv/kv.h"
#include "os/os.h"
#include "storage/quota/ledger.h"

#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdlib.h>
#include <unistd.h>

#define RESERVE_BYTES ((uint64_t)1 << 20) /* a file reserves its space in multiples of this */
#define DEFAULT_USER_BYTES ((uint64_t)16 << 30)
/* A user must be able to read all of their rows. Text is larger than stored rows, and a sort needs a second copy. */
#define QUOTA_MULTIPLE 4

struct kl_temp_space {
    struct kl_temp_space_options options;
    struct kl_pool *closer; /* closing a large file takes too long for an event loop */
    pthread_mutex_t lock;   /* protects the following fields */
    uint64_t bytes;         /* reserved by all users */
    struct kl_map users;    /* maps each user who has reserved space to an allocated uint64_t with its size */
};

struct kl_temp_file {
    struct kl_task closing;
    struct kl_temp_space *space;
    int fd; /* -1 until the first block */
    bool has_failed;
    struct kl_cipher cipher;
    uint64_t size, reserved;
    struct kl_buf ends; /* the offset at which each block ends, as uint64_t */
    struct kl_slice user;
    char name[];
};

/* ---- disk space ---- */

struct kl_temp_space *kl_temp_space_new(const struct kl_temp_space_options *o) {
    struct kl_temp_space *space = kl_xcalloc(1, sizeof *space);
    space->options = *o;
    space->closer = kl_pool_new(&(struct kl_pool_options){.name = "temp-close", .threads = 1, .capacity = 1024});
    pthread_mutex_init(&space->lock, NULL);
    return space;
}

void kl_temp_space_free(struct kl_temp_space *space) {
    if (space != NULL) {
        kl_pool_free(space->closer);
        kl_map_deinit(&space->users);
        pthread_mutex_destroy(&space->lock);
        free(space);
    }
}

static enum kl_rc fail_disk_full(struct kl_err *err) {
    kl_fail(err, KL_E_DISK_FULL, "the disk has too little free space for the temporary file of a large result");
    kl_err_hint(err, "Read the result in pages: WHERE id > $1 ORDER BY id LIMIT 10000.");
    return KL_E_DISK_FULL;
}

/* Sets *ret to the total size that the files of a user may have. */
static enum kl_rc user_limit(
    const struct kl_temp_space_options *o, struct kl_slice user, uint64_t *ret, struct kl_err *err) {
    if (o->user_bytes > 0) {
        *ret = o->user_bytes;
        return KL_OK;
    }
    uint64_t quota;
    KL_TRY(kl__quota_limit_of(o->engine, user, &quota, err));
    bool is_lower = quota > 0 && quota < DEFAULT_USER_BYTES / QUOTA_MULTIPLE;
    *ret = is_lower ? KL_MAX(quota * QUOTA_MULTIPLE, o->min_user_bytes) : DEFAULT_USER_BYTES;
    return KL_OK;
}

/* Reserves more space for a file. Like an upload, it must leave the space that the store's writes need. All files
 * together take at most half of what would be free without them, and those of one user at most a third. */
static enum kl_rc reserve(struct kl_temp_file *f, uint64_t bytes, struct kl_err *err) {
    struct kl_temp_space *space = f->space;
    uint64_t free_bytes, total_bytes, limit;
    KL_TRY(user_limit(&space->options, f->user, &limit, err));
    if (kl_fault("temp.room") || kl_kv_check_file_space(space->options.store, err) != KL_OK) {
        return fail_disk_full(err);
    }
    kl_kv_disk(space->options.store, &free_bytes, &total_bytes);

    pthread_mutex_lock(&space->lock);
    uint64_t *held = kl_map_get(&space->users, f->user);
    uint64_t after = (held != NULL ? *held : 0) + bytes;
    bool is_allowed = after <= limit;
    bool fits = total_bytes == 0 || space->bytes + bytes + after <= free_bytes;
    if (is_allowed && fits) {
        if (held == NULL) {
            held = kl_xmalloc(sizeof *held);
            kl_map_put(&space->users, f->user, held);
        }
        *held = after;
        space->bytes += bytes;
        f->reserved += bytes;
    }
    pthread_mutex_unlock(&space->lock);

    if (!is_allowed) {
        kl_fail(err, KL_E_TOO_LARGE,
            "the temporary files of this user's results exceed the limit of %llu bytes (limits.user_temp_bytes)",
            (unsigned long long)limit);
        kl_err_hint(err, "Close unused cursors, or read the result in pages: WHERE id > $1 ORDER BY id LIMIT 10000.");
        return KL_E_TOO_LARGE;
    }
    return fits ? KL_OK : fail_disk_full(err);
}

static void release(const struct kl_temp_file *f) {
    struct kl_temp_space *space = f->space;
    pthread_mutex_lock(&space->lock);
    uint64_t *held = kl_map_get(&space->users, f->user);
    KL_ASSERT(held != NULL && *held >= f->reserved);
    space->bytes -= f->reserved;
    *held -= f->reserved;
    if (*held == 0) {
        free(kl_map_del(&space->users, f->user));
    }
    pthread_mutex_unlock(&space->lock);
}

/* ---- files ---- */

struct kl_temp_file *kl_temp_file_new(struct kl_temp_space *space, struct kl_slice user, struct kl_charge *charge) {
    struct kl_temp_file *f = kl_xcalloc(1, sizeof *f + user.len);
    f->space = space;
    f->fd = -1;
    f->ends.charge = charge;
    f->user = kl_slice(memcpy(f->name, user.ptr, user.len), user.len);
    if (space->options.encrypts) {
        struct kl_crypto_key key;
        kl_crypto_key_generate(&key);
        kl_cipher_create(&f->cipher, &key, KL_CRYPTO_LOG);
        explicit_bzero(&key, sizeof key);
    }
    return f;
}

static void close_file(struct kl_task *t) {
    struct kl_temp_file *f = KL_CONTAINER_OF(t, struct kl_temp_file, closing);
    if (f->fd >= 0) {
        close(f->fd);
    }
    free(f);
}

void kl_temp_file_free(struct kl_temp_file *f) {
    if (f == NULL) {
        return;
    }
    if (f->reserved > 0) {
        release(f);
    }
    kl_cipher_deinit(&f->cipher);
    kl_buf_deinit(&f->ends);
    f->closing.run = close_file;
    if (f->fd < 0 || kl_pool_post(f->space->closer, &f->closing) != KL_OK) {
        close_file(&f->closing);
    }
}

size_t kl_temp_file_blocks(const struct kl_temp_file *f) { return f != NULL ? f->ends.len / sizeof(uint64_t) : 0; }

static enum kl_rc fail_file(struct kl_err *err) {
    if (errno == ENOSPC || errno == EDQUOT || errno == EFBIG) {
        return fail_disk_full(err);
    }
    return kl_fail(err, KL_E_EXEC, "could not use the temporary file of a large result: %s", strerror(errno));
}

static enum kl_rc open_file(struct kl_temp_file *f, struct kl_err *err) {
    kl_autofree char *path =
        kl_xprintf("%s/result-%016llx", f->space->options.dir, (unsigned long long)kl_random_u64());
    int fd = open(path, O_RDWR | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    if (fd < 0) {
        return fail_file(err);
    }
    unlink(path);
    if (kl_process_fd_is_reserved(fd)) {
        close(fd);
        return kl_fail(err, KL_E_OVERLOADED, "too many files are open, try again");
    }
    f->fd = fd;
    return KL_OK;
}

enum kl_rc kl_temp_file_append(struct kl_temp_file *f, struct kl_slice block, struct kl_err *err) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf frame = {.limit = block.len + KL_CRYPTO_FRAME_OVERHEAD};
    KL_ASSERT(!f->has_failed); /* a frame's number must not be used twice */
    f->has_failed = true;
    if (f->space->options.encrypts) {
        kl_cipher_encrypt_frame(&f->cipher, kl_temp_file_blocks(f), block, &frame);
        block = kl_buf_view(&frame);
    }
    KL_TRY_ALLOC(!frame.failed && kl_buf_reserve(&f->ends, sizeof f->size), err);

    uint64_t end = f->size + block.len;
    if (end > f->reserved) {
        KL_TRY(reserve(f, (end - f->reserved + RESERVE_BYTES - 1) / RESERVE_BYTES * RESERVE_BYTES, err));
    }
    if (f->fd < 0) {
        KL_TRY(open_file(f, err));
    }

    while (block.len > 0) {
        ssize_t n = TEMP_FAILURE_RETRY(write(f->fd, block.ptr, block.len));
        if (n < 0) {
            return fail_file(err);
        }
        block = kl_slice_from(block, (size_t)n);
    }
    f->size = end;
    kl_buf_append(&f->ends, &end, sizeof end);
    f->has_failed = false;
    return KL_OK;
}

enum kl_rc kl_temp_file_read(const struct kl_temp_file *f, size_t number, struct kl_buf *out, struct kl_err *err) {
    KL_ASSERT(number < kl_temp_file_blocks(f));
    const uint64_t *ends = (const void *)f->ends.data;
    uint64_t start = number > 0 ? ends[number - 1] : 0;
    size_t bytes = ends[number] - start;
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf frame = {.limit = bytes};
    struct kl_buf *to = f->space->options.encrypts ? &frame : out;
    kl_buf_clear(out);
    KL_TRY_ALLOC(kl_buf_reserve(to, bytes), err);

    while (to->len < bytes) {
        ssize_t n = TEMP_FAILURE_RETRY(pread(f->fd, to->data + to->len, bytes - to->len, (off_t)(start + to->len)));
        if (n <= 0) {
            errno = n == 0 ? ENODATA : errno;
            return fail_file(err);
        }
        to->len += (size_t)n;
    }
    struct kl_slice encrypted = kl_buf_view(&frame);
    return to == out ? KL_OK : kl_cipher_decrypt_frame(&f->cipher, number, &encrypted, out, err);
}

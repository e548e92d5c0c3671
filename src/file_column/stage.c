/* Stages an upload in a local file, and determines its size, digests and media type. */
#include "crypto/object.h"
#include "crypto/sha256.h"
#include "file_column/file_column.h"
#include "os/os.h"

#include <errno.h>
#include <fcntl.h>
#include <openssl/evp.h>
#include <stdlib.h>
#include <unistd.h>
#include <xxhash.h>

struct kl_staged {
    const struct kl_file_column_rules *rules;
    struct kl_file_column_record file;
    char *path, *name, *type; /* `type` is the media type that the client claims */
    int fd;
    struct kl_crypto_writer writer;
    struct kl_crypto_key key; /* key of the file at `path`, if the rules require encryption */
    struct kl_crypto_stored stored;
    EVP_MD_CTX *digest;
    XXH3_state_t *checksum;
    char head[KL_FILE_COLUMN_HEAD_BYTES];
    size_t head_len;
};

/* ---- names ---- */

/* Returns true for control characters and for characters that change the text direction, with which
 * "invoice<U+202E>fdp.exe" would look like a PDF. */
static bool is_control(uint32_t code) {
    return code < 0x20 || (code >= 0x7f && code < 0xa0) || (code >= 0x202a && code <= 0x202e) ||
           (code >= 0x2066 && code <= 0x2069);
}

/* Returns a copy of a file name without control characters and invalid UTF-8, truncated to KL_FILE_COLUMN_NAME_MAX
 * bytes at a character boundary. The caller frees it. */
static char *clean_name(struct kl_slice raw_name) {
    struct kl_buf out = {.limit = KL_FILE_COLUMN_NAME_MAX + 1};
    while (raw_name.len > 0) {
        uint32_t code = 0;
        size_t n = kl_utf8_char(raw_name, &code);
        bool good = kl_utf8_valid(kl_slice(raw_name.ptr, n)) && !is_control(code);
        if (good && out.len + n > KL_FILE_COLUMN_NAME_MAX) {
            break;
        }
        if (good) {
            kl_buf_append(&out, raw_name.ptr, n);
        }
        raw_name = kl_slice_from(raw_name, n);
    }
    kl_buf_putc(&out, '\0');
    return out.data;
}

/* ---- writing ---- */

static enum kl_rc fail_write(const struct kl_staged *s, int error, struct kl_err *err) {
    return kl_fail(err, error == ENOSPC || error == EDQUOT ? KL_E_DISK_FULL : KL_E_IO, "cannot write file \"%s\": %s",
        s->name, strerror(error));
}

static char *new_path(const struct kl_file_column_rules *rules) {
    return kl_xprintf("%s/upload-%016llx", rules->staging_dir, (unsigned long long)kl_random_u64());
}

enum kl_rc kl_staged_new(const struct kl_file_column_rules *rules, struct kl_slice name, struct kl_slice type,
    struct kl_staged **ret, struct kl_err *err) {
    struct kl_staged *s = kl_xcalloc(1, sizeof(*s));
    s->rules = rules;
    s->name = clean_name(name);
    s->type = kl_xprintf("%.*s", KL_FMT(type));
    s->path = new_path(rules);
    s->digest = EVP_MD_CTX_new();
    s->checksum = XXH3_createState();
    s->fd = open(s->path, O_WRONLY | O_CREAT | O_EXCL | O_CLOEXEC, 0600);
    enum kl_rc rc = KL_OK;
    if (s->fd < 0) {
        rc = fail_write(s, errno, err);
    } else if (kl_process_fd_is_reserved(s->fd)) {
        rc = kl_fail(err, KL_E_OVERLOADED, "too many files are open, try again");
    }
    if (rc == KL_OK && (s->digest == NULL || s->checksum == NULL || XXH3_64bits_reset(s->checksum) != XXH_OK ||
                           EVP_DigestInit_ex(s->digest, kl_sha256_algorithm(), NULL) != 1)) {
        rc = kl_fail(err, KL_E_NOMEM, "out of memory");
    }
    if (rc != KL_OK) {
        kl_staged_free(s);
        return rc;
    }
    if (rules->encrypts) {
        kl_crypto_key_generate(&s->key);
    }
    kl_crypto_writer_init(&s->writer, s->fd, rules->encrypts ? &s->key : NULL);
    *ret = s;
    return KL_OK;
}

void kl_staged_free(struct kl_staged *s) {
    if (s == NULL) {
        return;
    }
    if (s->fd >= 0) {
        close(s->fd);
    }
    unlink(s->path); /* fails harmlessly if the staging file has already been moved to a storage */
    kl_crypto_writer_deinit(&s->writer);
    explicit_bzero(&s->key, sizeof(s->key));
    EVP_MD_CTX_free(s->digest);
    XXH3_freeState(s->checksum);
    free(s->path);
    free(s->name);
    free(s->type);
    free(s);
}

enum kl_rc kl_staged_write(struct kl_staged *s, struct kl_slice bytes, struct kl_err *err) {
    size_t head = KL_MIN(sizeof(s->head) - s->head_len, bytes.len);
    s->file.size += bytes.len;
    if (s->file.size > s->rules->max_bytes) {
        return kl_fail(err, KL_E_FILE_TOO_LARGE, "File '%s' exceeds maximum size of %llu bytes", s->name,
            (unsigned long long)s->rules->max_bytes);
    }
    if (head > 0) {
        memcpy(s->head + s->head_len, bytes.ptr, head);
        s->head_len += head;
    }
    EVP_DigestUpdate(s->digest, bytes.ptr, bytes.len);
    XXH3_64bits_update(s->checksum, bytes.ptr, bytes.len);
    if (bytes.len > 0 && kl_fault("file.stage.write")) {
        return fail_write(s, ENOSPC, err);
    }
    return kl_crypto_write(&s->writer, bytes) ? KL_OK : fail_write(s, errno, err);
}

/* ---- finishing ---- */

static bool is_allowed(const struct kl_file_column_rules *r, struct kl_slice type) {
    for (size_t i = 0; i < r->n_types; i++) {
        struct kl_slice t = kl_slice_str(r->types[i]);
        bool all = t.len > 2 && t.ptr[t.len - 2] == '/' && t.ptr[t.len - 1] == '*';
        t.len -= all;
        if (kl_slice_eq_str(t, "*") ||
            (all ? type.len > t.len && kl_slice_ieq(kl_slice(type.ptr, t.len), t) : kl_slice_ieq(type, t))) {
            return true;
        }
    }
    return r->n_types == 0;
}

enum kl_rc kl_staged_end(struct kl_staged *s, struct kl_err *err) {
    struct kl_file_column_record *f = &s->file;
    EVP_DigestFinal_ex(s->digest, f->sha256, NULL);
    f->checksum = XXH3_64bits_digest(s->checksum);
    f->name = kl_slice_str(s->name);
    f->mime = kl_file_column_type(kl_slice(s->head, s->head_len), kl_slice_str(s->type), f->name);
    f->is_new = true;
    if (!is_allowed(s->rules, f->mime)) {
        return kl_fail(
            err, KL_E_INVALID_MIME_TYPE, "MIME type '%.*s' not allowed for file '%s'", KL_FMT(f->mime), s->name);
    }
    if (!kl_crypto_writer_finish(&s->writer)) {
        return fail_write(s, errno, err);
    }
    kl_crypto_writer_deinit(&s->writer);
    s->writer = (struct kl_crypto_writer){0};
    int fd = s->fd;
    s->fd = -1;
    return close(fd) == 0 ? KL_OK : fail_write(s, errno, err);
}

enum kl_rc kl_staged_encrypt(struct kl_staged *s, const struct kl_crypto_key *key, struct kl_err *err) {
    KL_ASSERT(s->rules->encrypts && s->fd < 0);
    kl_autofree char *path = new_path(s->rules);
    KL_TRY(kl_crypto_encrypt_file(s->path, &s->key, path, key, &s->stored, err));
    unlink(s->path);
    free(s->path);
    s->path = kl_xstrdup(path);
    s->key = *key;
    s->file.header = kl_slice(s->stored.header, sizeof(s->stored.header));
    s->file.checksum = s->stored.checksum;
    return KL_OK;
}

struct kl_file_column_record *kl_staged_file(struct kl_staged *s) {
    return &s->file;
}

const char *kl_staged_path(const struct kl_staged *s) { return s->path; }

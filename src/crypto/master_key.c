/* No error quotes a setting, because it may be a key. */
#include "crypto/master_key.h"
#include "crypto/hmac.h"
#include "os/command.h"
#include "os/os.h"

#include <errno.h>
#include <inttypes.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sysexits.h>
#include <unistd.h>

#define LABEL "kalamdb master key"
#define COMMAND_MAGIC KL_S("KLSC")
#define COMMAND_TIMEOUT_MS 10000
#define LINE_BYTES 16384

struct source {
    struct kl_crypto_key key; /* key.id.page is the fingerprint, or 0 if the key is not configured */
    const char *name;         /* the key's name for the command, or NULL if key.bytes is set */
};
struct kl_master_key {
    struct kl_master_key_options options;
    struct source current, previous;
};

/* ---- reading the settings ---- */

static uint64_t fingerprint_of(struct kl_slice secret) {
    uint8_t mac[KL_HMAC_SHA256_BYTES];
    struct kl_reader r;
    kl_hmac_sha256(secret, KL_S(LABEL), mac);
    kl_reader_init(&r, kl_slice(mac, sizeof(uint64_t)));
    return kl_read_be64(&r);
}

static enum kl_rc parse_digits(struct kl_slice digits, struct kl_crypto_key *ret, struct kl_err *err) {
    kl_secret struct kl_buf bytes = {0};
    if (!kl_hex_decode(&bytes, kl_slice_trim(digits)) || bytes.len != sizeof(ret->bytes)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the key must have 64 hexadecimal digits");
    }
    memcpy(ret->bytes, bytes.data, bytes.len);
    ret->id.page = fingerprint_of(kl_buf_view(&bytes));
    return KL_OK;
}

/* Accepts a file that its group can read, because Kubernetes and systemd grant access to secrets in that way. */
static enum kl_rc read_file(const char *path, const char *data_dir, struct kl_crypto_key *ret, struct kl_err *err) {
    struct stat st;
    kl_autofree char *file = realpath(path, NULL);
    if (file == NULL || stat(file, &st) != 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "cannot read %s: %s", path, strerror(errno));
    }
    if ((st.st_mode & S_IRWXO) != 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s is accessible to other users", path);
    }
    kl_autofree char *dir = data_dir != NULL ? realpath(data_dir, NULL) : NULL;
    if (dir != NULL && strncmp(file, dir, strlen(dir)) == 0 && file[strlen(dir)] == '/') {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s is in the data directory", path);
    }
    kl_secret struct kl_buf digits = {0};
    KL_TRY(kl_file_read(file, LINE_BYTES, &digits, err));
    return parse_digits(kl_buf_view(&digits), ret, err);
}

/* Returns the text after the prefix, or NULL if it does not start with the prefix. */
static const char *after(const char *text, const char *prefix) {
    return strncmp(text, prefix, strlen(prefix)) == 0 ? text + strlen(prefix) : NULL;
}

/* Parses the value of one setting, and leaves *ret zeroed if it is empty. */
static enum kl_rc load_source(const struct kl_master_key_options *o, const char *setting, const char *value,
    struct source *ret, struct kl_err *err) {
    enum kl_rc rc = KL_OK;
    ret->name = after(value, "command:");
    if (ret->name != NULL && o->n_command == 0) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s requires the setting encryption.command", setting);
    }
    if (ret->name != NULL) {
        ret->key.id.page = fingerprint_of(kl_slice_str(ret->name));
    } else if (after(value, "file:") != NULL) {
        rc = read_file(after(value, "file:"), o->data_dir, &ret->key, err);
    } else if (after(value, "hex:") != NULL) {
        rc = parse_digits(kl_slice_str(after(value, "hex:")), &ret->key, err);
    } else if (value[0] != '\0') {
        rc = kl_fail(err, KL_E_INVALID_INPUT, "the value must start with \"file:\", \"hex:\" or \"command:\"");
    }
    if (rc != KL_OK) {
        kl_err_prefix(err, "%s", setting);
        kl_err_hint(err, "A key file holds the output of `openssl rand -hex 32`, has mode 0600, and is outside the "
                         "data directory.");
    }
    return rc;
}

enum kl_rc kl_master_key_new(const struct kl_master_key_options *o, struct kl_master_key **ret, struct kl_err *err) {
    if (o->current[0] == '\0' && (o->previous[0] != '\0' || o->n_command > 0)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "the encryption settings require encryption.master_key");
    }
    if (o->current[0] == '\0') {
        *ret = NULL;
        return KL_OK;
    }
    struct kl_master_key *m = kl_xcalloc(1, sizeof(*m));
    m->options = *o;
    enum kl_rc rc = load_source(o, "encryption.master_key", o->current, &m->current, err);
    if (rc == KL_OK) {
        rc = load_source(o, "encryption.previous_master_key", o->previous, &m->previous, err);
    }
    if (rc != KL_OK) {
        kl_master_key_free(m);
        return rc;
    }
    *ret = m;
    return KL_OK;
}

void kl_master_key_free(struct kl_master_key *m) {
    if (m != NULL) {
        explicit_bzero(m, sizeof(*m));
        free(m);
    }
}

uint64_t kl_master_key_fingerprint(const struct kl_master_key *m, bool previous) {
    if (m == NULL) {
        return 0;
    }
    return previous ? m->previous.key.id.page : m->current.key.id.page;
}

/* ---- the command ---- */

/* Passes a line to the command, and replaces the contents of `out` with its output. */
static enum kl_rc run_command(const struct kl_master_key_options *o, const char *action, const char *name,
    struct kl_slice line, struct kl_buf *out, struct kl_err *err) {
    kl_autofree const char **argv = kl_xcalloc(o->n_command + 3, sizeof(*argv));
    memcpy(argv, o->command, o->n_command * sizeof(*argv));
    argv[o->n_command] = action;
    argv[o->n_command + 1] = name;
    kl_secret struct kl_buf input = {0};
    kl_buf_printf(&input, "%.*s\n", KL_FMT(line));

    for (int64_t until_ms = kl_clock_mono_ms() + o->retry_ms;; sleep(1)) {
        int status = 0;
        kl_buf_clear(out);
        enum kl_rc rc = kl_command_run(argv, kl_buf_view(&input), COMMAND_TIMEOUT_MS, out, &status, err);
        if (rc == KL_OK && status == EX_NOPERM) {
            return kl_fail(err, KL_E_PERMISSION_DENIED, "%s was denied access to the master key", argv[0]);
        }
        if (rc == KL_OK && status != 0) {
            rc = kl_fail(err, KL_E_IO, "%s could not %s a key, and exited with status %d", argv[0], action, status);
        }
        if ((rc != KL_E_IO && rc != KL_E_TIMEOUT) || kl_clock_mono_ms() >= until_ms) {
            return rc;
        }
        kl_log_warn("encryption", "the master key is unavailable; running %s again", argv[0]);
    }
}

static enum kl_rc unwrap_by_command(const struct kl_master_key_options *o, const char *name, struct kl_slice line,
    struct kl_buf *out, struct kl_err *err) {
    kl_secret struct kl_buf text = {.limit = LINE_BYTES};
    KL_TRY(run_command(o, "unwrap", name, line, &text, err));
    if (!kl_base64_decode(out, kl_slice_trim(kl_buf_view(&text)), false)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s did not print a key in Base64", o->command[0]);
    }
    return KL_OK;
}

/* Also unwraps the result, because a faulty command would otherwise be noticed only after the data is lost. */
static enum kl_rc wrap_by_command(
    const struct kl_master_key *m, struct kl_slice secret, struct kl_buf *out, struct kl_err *err) {
    kl_secret struct kl_buf text = {0}, output = {.limit = LINE_BYTES}, again = {0};
    kl_base64_encode(&text, secret, false);
    KL_TRY(run_command(&m->options, "wrap", m->current.name, kl_buf_view(&text), &output, err));
    struct kl_slice line = kl_slice_trim(kl_buf_view(&output));
    KL_TRY(unwrap_by_command(&m->options, m->current.name, line, &again, err));
    if (!kl_slice_eq(kl_buf_view(&again), secret)) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s does not return the key that it wrapped", m->options.command[0]);
    }
    kl_buf_slice(out, COMMAND_MAGIC);
    kl_buf_be64(out, m->current.key.id.page);
    kl_buf_slice(out, line);
    return KL_OK;
}

/* ---- wrapping ---- */

uint64_t kl_master_key_used(struct kl_slice wrapped) {
    struct kl_crypto_header header;
    struct kl_reader r;
    kl_reader_init(&r, wrapped);
    if (kl_slice_eq(kl_read_bytes(&r, COMMAND_MAGIC.len), COMMAND_MAGIC)) {
        return kl_read_be64(&r);
    }
    return kl_crypto_header_decode(wrapped, &header, NULL) == KL_OK ? header.key.page : 0;
}

enum kl_rc kl_master_key_wrap(
    const struct kl_master_key *m, struct kl_slice secret, struct kl_buf *out, struct kl_err *err) {
    KL_ASSERT(secret.len <= KL_MASTER_KEY_SECRET_MAX);
    if (m->current.name != NULL) {
        KL_TRY(wrap_by_command(m, secret, out, err));
    } else {
        kl_encrypt(&m->current.key, secret, out);
    }
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

enum kl_rc kl_master_key_unwrap(
    const struct kl_master_key *m, struct kl_slice wrapped, struct kl_buf *out, struct kl_err *err) {
    uint64_t used = kl_master_key_used(wrapped), current = kl_master_key_fingerprint(m, false);
    if (used == 0) {
        return kl_fail(err, KL_E_CORRUPT, "the wrapped key is corrupt");
    }
    if (m == NULL || (used != current && used != m->previous.key.id.page)) {
        kl_autofree char *found = m != NULL ? kl_xprintf("%016" PRIx64, current) : kl_xstrdup("not set");
        kl_fail(err, KL_E_INVALID_INPUT, "the data requires master key %016" PRIx64 ", but encryption.master_key is %s",
            used, found);
        kl_err_hint(err, "Nothing was changed. Configure that key as encryption.master_key or, to replace it, as "
                         "encryption.previous_master_key.");
        return KL_E_INVALID_INPUT;
    }
    const struct source *source = used == current ? &m->current : &m->previous;
    if (source->name == NULL) {
        return kl_decrypt(&source->key, wrapped, out, err);
    }
    struct kl_slice line = kl_slice_from(wrapped, COMMAND_MAGIC.len + sizeof(used));
    return unwrap_by_command(&m->options, source->name, line, out, err);
}

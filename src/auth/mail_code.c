/* The records of numeric codes and their guesses. They are stored among the email tokens (mail_token.c), so they are
 * replicated and swept with those, and no backup or dump contains them. Their keys begin with 1b | u8 0:
 *
 *   'k' | digest of the address | u8 slot below CODES_MAX     a code
 *
 *     u8 format 1 | i64 expires | u8 purpose | SHA-256 of the link's secret | MAC of the code | MAC of the client
 *
 *   'g' | digest of the address                               the wrong guesses for an address
 *   'g' | first 16 bytes of the MAC of a client address       those from a client; a new secret resets them
 *   'g'                                                       those for all addresses
 *
 *     u8 format 1 | i64 expires | for each hour with guesses: i64 time of its last guess | u32 count
 *
 * A MAC has 32 bytes, covers the address's digest, and has a key that is derived from the signing secret. A code works
 * only while the link that it refers to does. A guess counts until a day after the last guess of its hour, so no
 * period of a day has more than the limit. The guesses name no account, and outlast its erasure, which would otherwise
 * reset the limit. */
#include "auth/mail_code.h"
#include "auth/internal.h"
#include "crypto/hmac.h"

#include <openssl/crypto.h>

#define CODES_MAX 3
#define ADDRESS_GUESSES_MAX 10
#define DATABASE_GUESSES_MIN 1000
#define CODES_PER_GUESS 10000 /* the database's limit is this fraction of the possible codes */
#define CLIENT_SHARES 50      /* a client's limit is this fraction of the database's */
#define MAC_BYTES 32
#define HOUR_US (3600 * KL_US_PER_SEC)
#define DAY_US (24 * HOUR_US)
#define HOURS_MAX 25 /* the number of clock hours that a day can overlap */

void kl_mail_codes_enable(struct kl_tokens *t, unsigned digits) {
    KL_ASSERT(digits <= KL_MAIL_CODE_DIGITS_MAX);
    t->code_digits = digits;
}

unsigned kl_mail_code_digits(const struct kl_tokens *t) { return t != NULL ? t->code_digits : 0; }

static uint64_t count_possible_codes(const struct kl_tokens *t) {
    uint64_t n = 1;
    for (unsigned i = 0; i < t->code_digits; i++) {
        n *= 10;
    }
    return n;
}

/* Returns the key, or the prefix of the keys, with this tag. The address is empty for the whole database. */
static struct kl_auth__key key_of(char tag, struct kl_slice email) {
    char rest[2 + KL_AUTH_EMAIL_DIGEST] = {KL_AUTH_MAIL_CODE_PURPOSE, tag};
    struct kl_auth__key key;
    if (email.len > 0) {
        kl_auth__email_digest(email, rest + 2);
    }
    kl_auth__key(&key, KL_META_MAIL_TOKEN, kl_slice(rest, email.len > 0 ? sizeof(rest) : 2));
    return key;
}

static enum kl_rc fail_corrupt(struct kl_err *err) {
    return kl_fail(err, KL_E_CORRUPT, "a record of the numeric codes is corrupt");
}

enum kl_rc kl_auth__mail_code_is_obsolete(
    struct kl_slice key, struct kl_slice record, struct kl_slice erased_email, bool *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t format = kl_read_u8(&r);
    int64_t expires_us = (int64_t)kl_read_le64(&r);
    if (r.failed || format != KL_AUTH_RECORD_FORMAT) {
        return fail_corrupt(err);
    }
    *ret = kl_clock_wall_us() >= expires_us;
    if (erased_email.len > 0 && erased_email.len <= KL_EMAIL_MAX) {
        const struct kl_auth__key prefix = key_of('k', erased_email);
        *ret |= kl_slice_starts_with(key, kl_auth__key_view(&prefix));
    }
    return KL_OK;
}

/* ---- codes ---- */

struct slot {
    struct kl_auth__key key;
    int64_t expires_us; /* 0 if the slot has no record */
    enum kl_mail_purpose purpose;
    struct kl_mail_link_id link;
    uint8_t code_mac[MAC_BYTES], client_mac[MAC_BYTES];
};

/* Computes the MACs of a code or a client address for an email address, under the current and the previous secret. */
static void compute_macs(
    struct kl_tokens *t, const char *use, struct kl_slice email, struct kl_slice text, uint8_t ret[2][MAC_BYTES]) {
    uint8_t keys[2][32], address_key[MAC_BYTES];
    char digest[KL_AUTH_EMAIL_DIGEST];
    kl_tokens_derive(t, use, keys[0], keys[1]);
    kl_auth__email_digest(email, digest);
    for (size_t i = 0; i < KL_LEN(keys); i++) {
        kl_hmac_sha256(kl_slice(keys[i], sizeof(keys[i])), kl_slice(digest, sizeof(digest)), address_key);
        kl_hmac_sha256(kl_slice(address_key, sizeof(address_key)), text, ret[i]);
    }
    OPENSSL_cleanse(keys, sizeof(keys));
    OPENSSL_cleanse(address_key, sizeof(address_key));
}

/* Reads one of an address's slots, which may be empty. */
static enum kl_rc read_slot(struct kl_batch *b, struct kl_slice email, char n, struct slot *ret, struct kl_err *err) {
    kl_auto_buf record = {0};
    *ret = (struct slot){.key = key_of('k', email)};
    ret->key.data[ret->key.len++] = n;
    enum kl_rc rc = kl_auth__get(NULL, b, kl_auth__key_view(&ret->key), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }

    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&record));
    uint8_t format = kl_read_u8(&r);
    ret->expires_us = (int64_t)kl_read_le64(&r);
    ret->purpose = (enum kl_mail_purpose)kl_read_u8(&r);
    const struct kl_slice secret_hash = kl_read_bytes(&r, sizeof(ret->link.secret_hash));
    const struct kl_slice code_mac = kl_read_bytes(&r, MAC_BYTES), client_mac = kl_read_bytes(&r, MAC_BYTES);
    if (r.failed || r.ptr != r.end || format != KL_AUTH_RECORD_FORMAT || ret->purpose > KL_MAIL_LOGIN) {
        return fail_corrupt(err);
    }
    kl_auth__email_digest(email, ret->link.address);
    memcpy(ret->link.secret_hash, secret_hash.ptr, secret_hash.len);
    memcpy(ret->code_mac, code_mac.ptr, MAC_BYTES);
    memcpy(ret->client_mac, client_mac.ptr, MAC_BYTES);
    return KL_OK;
}

static void write_slot(struct kl_batch *b, const struct slot *slot) {
    kl_auto_buf record = {0};
    kl_buf_u8(&record, KL_AUTH_RECORD_FORMAT);
    kl_buf_le64(&record, (uint64_t)slot->expires_us);
    kl_buf_u8(&record, (uint8_t)slot->purpose);
    kl_buf_append(&record, slot->link.secret_hash, sizeof(slot->link.secret_hash));
    kl_buf_append(&record, slot->code_mac, MAC_BYTES);
    kl_buf_append(&record, slot->client_mac, MAC_BYTES);
    KL_ASSERT(!record.failed);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&slot->key), kl_buf_view(&record));
}

static bool has_mac(const uint8_t stored[MAC_BYTES], uint8_t macs[2][MAC_BYTES]) {
    return CRYPTO_memcmp(stored, macs[0], MAC_BYTES) == 0 || CRYPTO_memcmp(stored, macs[1], MAC_BYTES) == 0;
}

/* Fills the text with uniformly distributed digits. */
static void generate_digits(unsigned digits, char *ret) {
    for (unsigned i = 0; i < digits;) {
        uint8_t byte;
        kl_random_bytes(&byte, 1);
        if (byte < 250) {
            ret[i++] = (char)('0' + byte % 10);
        }
    }
    ret[digits] = '\0';
}

enum kl_rc kl_mail_code_put(struct kl_tokens *t, struct kl_batch *b, struct kl_slice client, struct kl_arena *arena,
    struct kl_mail_code *code, struct kl_err *err) {
    uint8_t client_macs[2][MAC_BYTES], code_macs[2][MAC_BYTES];
    int64_t now_us = kl_clock_wall_us();
    struct kl_auth__key key = {0};
    code->text[0] = '\0';
    compute_macs(t, "numeric code client", code->email, client, client_macs);
    for (char n = 0; n < CODES_MAX; n++) {
        struct slot slot;
        KL_TRY(read_slot(b, code->email, n, &slot, err));
        if (has_mac(slot.client_mac, client_macs)) {
            key = slot.key;
            break;
        }
        struct kl_mail_link link = {.token.purpose = slot.purpose};
        enum kl_rc rc =
            now_us < slot.expires_us ? kl_mail_link_get(NULL, b, &slot.link, arena, &link, err) : KL_E_NOT_FOUND;
        KL_TRY(kl_ignore_missing(rc));
        key = rc == KL_E_NOT_FOUND ? slot.key : key;
    }
    if (key.len == 0) {
        return KL_OK;
    }

    generate_digits(t->code_digits, code->text);
    compute_macs(t, "numeric code", code->email, kl_slice_str(code->text), code_macs);
    struct slot slot = {.key = key,
        .expires_us = now_us + KL_MAIL_CODE_MINUTES * 60 * KL_US_PER_SEC,
        .purpose = code->purpose,
        .link = code->link};
    memcpy(slot.code_mac, code_macs[0], MAC_BYTES);
    memcpy(slot.client_mac, client_macs[0], MAC_BYTES);
    write_slot(b, &slot);
    return KL_OK;
}

enum kl_rc kl_mail_code_find(
    struct kl_tokens *t, struct kl_batch *b, unsigned purposes, struct kl_mail_code *code, struct kl_err *err) {
    uint8_t macs[2][MAC_BYTES];
    enum kl_rc rc = KL_E_NOT_FOUND;
    compute_macs(t, "numeric code", code->email, kl_slice_str(code->text), macs);
    for (char n = 0; n < CODES_MAX; n++) {
        struct slot slot;
        KL_TRY(read_slot(b, code->email, n, &slot, err));
        if (has_mac(slot.code_mac, macs) && (purposes & 1u << slot.purpose) != 0 &&
            kl_clock_wall_us() < slot.expires_us) {
            code->purpose = slot.purpose;
            code->link = slot.link;
            rc = KL_OK;
        }
    }
    return rc;
}

enum kl_rc kl_mail_code_move(
    struct kl_batch *b, const struct kl_mail_token *from, const struct kl_mail_token *to, struct kl_err *err) {
    for (char n = 0; n < CODES_MAX; n++) {
        struct slot slot;
        KL_TRY(read_slot(b, from->email, n, &slot, err));
        bool is_of_link = memcmp(slot.link.secret_hash, from->secret_hash, sizeof(from->secret_hash)) == 0;
        if (is_of_link && kl_clock_wall_us() < slot.expires_us) {
            memcpy(slot.link.secret_hash, to->secret_hash, sizeof(to->secret_hash));
            write_slot(b, &slot);
            return KL_OK;
        }
    }
    return KL_E_NOT_FOUND;
}

/* ---- guesses ---- */

struct guesses {
    struct kl_auth__key key;
    struct {
        int64_t last_us;
        uint32_t count;
    } hours[HOURS_MAX];
    size_t n_hours;
    uint64_t total;
};

/* Reads the guesses of the last day from `b`, or from `s` if `b` is NULL. Also omits those that a wrong clock has put
 * more than a day into the future. */
static enum kl_rc read_guesses(
    struct kl_kv *s, struct kl_batch *b, struct kl_auth__key key, struct guesses *ret, struct kl_err *err) {
    kl_auto_buf record = {0};
    *ret = (struct guesses){.key = key};
    enum kl_rc rc = kl_auth__get(s, b, kl_auth__key_view(&ret->key), &record, err);
    if (rc != KL_OK) {
        return kl_ignore_missing(rc);
    }

    int64_t now_us = kl_clock_wall_us();
    struct kl_reader r;
    kl_reader_init(&r, kl_buf_view(&record));
    uint8_t format = kl_read_u8(&r);
    (void)kl_read_le64(&r);
    while (!r.failed && r.ptr != r.end && ret->n_hours < HOURS_MAX) {
        int64_t last_us = (int64_t)kl_read_le64(&r);
        uint32_t count = kl_read_le32(&r);
        if (last_us > now_us - DAY_US && last_us < now_us + DAY_US && count > 0) {
            ret->hours[ret->n_hours].last_us = last_us;
            ret->hours[ret->n_hours++].count = count;
            ret->total += count;
        }
    }
    return r.failed || r.ptr != r.end || format != KL_AUTH_RECORD_FORMAT ? fail_corrupt(err) : KL_OK;
}

/* Stores the guesses, or deletes their record if there are none. */
static void write_guesses(struct kl_batch *b, const struct guesses *g) {
    if (g->total == 0) {
        kl_batch_del(b, KL_CF_META, kl_auth__key_view(&g->key));
        return;
    }
    kl_auto_buf record = {0};
    kl_buf_u8(&record, KL_AUTH_RECORD_FORMAT);
    kl_buf_le64(&record, (uint64_t)(g->hours[g->n_hours - 1].last_us + DAY_US));
    for (size_t i = 0; i < g->n_hours; i++) {
        kl_buf_le64(&record, (uint64_t)g->hours[i].last_us);
        kl_buf_le32(&record, g->hours[i].count);
    }
    KL_ASSERT(!record.failed);
    kl_batch_put(b, KL_CF_META, kl_auth__key_view(&g->key), kl_buf_view(&record));
}

static void add_guess(struct kl_batch *b, struct guesses *g, int64_t now_us) {
    if (g->n_hours == 0 || (g->n_hours < HOURS_MAX && now_us / HOUR_US > g->hours[g->n_hours - 1].last_us / HOUR_US)) {
        g->n_hours++;
    }
    size_t last = g->n_hours - 1;
    g->hours[last].last_us = KL_MAX(g->hours[last].last_us, now_us);
    g->hours[last].count++;
    g->total++;
    write_guesses(b, g);
}

static uint64_t database_limit(const struct kl_tokens *t) {
    return KL_MAX(count_possible_codes(t) / CODES_PER_GUESS, (uint64_t)DATABASE_GUESSES_MIN);
}

/* One of the limits that a guess counts toward. */
struct limit {
    struct kl_auth__key key;
    uint64_t max;
    const char *subject; /* for the error message */
};
#define LIMITS_MAX 3

/* Returns the key of a client's guesses. It has a MAC, because a plain hash would reveal an IPv4 address. */
static struct kl_auth__key client_key(struct kl_tokens *t, struct kl_slice client) {
    uint8_t macs[2][MAC_BYTES];
    compute_macs(t, "numeric code guesses", KL_S(""), client, macs);
    struct kl_auth__key key = key_of('g', KL_SLICE_NONE);
    memcpy(key.data + key.len, macs[0], KL_AUTH_EMAIL_DIGEST);
    key.len += KL_AUTH_EMAIL_DIGEST;
    return key;
}

/* Lists the limits that apply to a guess, and returns their number. */
static size_t list_limits(struct kl_tokens *t, const struct kl_mail_guess *guess, struct limit ret[LIMITS_MAX]) {
    KL_ASSERT(guess->email.len > 0);
    size_t n = 0;
    ret[n++] = (struct limit){key_of('g', KL_SLICE_NONE), database_limit(t), "this server"};
    ret[n++] = (struct limit){key_of('g', guess->email), ADDRESS_GUESSES_MAX, "this address"};
    if (guess->client.len > 0) {
        ret[n++] = (struct limit){client_key(t, guess->client), database_limit(t) / CLIENT_SHARES, "your network"};
    }
    return n;
}

enum kl_rc kl_mail_guess_count(
    struct kl_tokens *t, struct kl_batch *b, const struct kl_mail_guess *guess, struct kl_err *err) {
    struct limit limits[LIMITS_MAX];
    struct guesses counts[LIMITS_MAX];
    size_t n = list_limits(t, guess, limits);
    for (size_t i = 0; i < n; i++) {
        KL_TRY(read_guesses(NULL, b, limits[i].key, &counts[i], err));
        if (counts[i].total >= limits[i].max) {
            return kl_fail(err, KL_E_RATE_LIMIT,
                "%s has reached the limit of %llu wrong codes a day; open the link in the email", limits[i].subject,
                (unsigned long long)limits[i].max);
        }
    }
    for (size_t i = 0; i < n; i++) {
        add_guess(b, &counts[i], guess->time_us);
    }
    return KL_OK;
}

enum kl_rc kl_mail_guess_refund(
    struct kl_tokens *t, struct kl_batch *b, const struct kl_mail_guess *guess, struct kl_err *err) {
    struct limit limits[LIMITS_MAX];
    size_t n = list_limits(t, guess, limits);
    for (size_t i = 0; i < n; i++) {
        struct guesses g;
        KL_TRY(read_guesses(NULL, b, limits[i].key, &g, err));
        for (size_t hour = 0; hour < g.n_hours; hour++) {
            if (g.hours[hour].last_us >= guess->time_us) {
                g.hours[hour].count--;
                g.total--;
                write_guesses(b, &g);
                break;
            }
        }
    }
    return KL_OK;
}

bool kl_mail_codes_are_blocked(struct kl_tokens *t) {
    struct guesses database;
    return kl_mail_code_digits(t) > 0 &&
           read_guesses(t->store, NULL, key_of('g', KL_SLICE_NONE), &database, &(struct kl_err){0}) == KL_OK &&
           database.total >= database_limit(t);
}

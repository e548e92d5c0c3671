/* Keys and records of files. file_column.h describes the formats. */
#include "crypto/object.h"
#include "file_column/file_column.h"

#define IS_NEW 1
enum { PLAINTEXT = 1, ENCRYPTED = 2 }; /* versions of the record */

uint64_t kl_file_column_stored_size(const struct kl_file_column_record *f) {
    return f->header.len > 0 ? kl_crypto_object_size(f->size) : f->size;
}

void kl_file_column_encode(const struct kl_file_column_record *f, struct kl_buf *out) {
    kl_buf_u8(out, f->header.len > 0 ? ENCRYPTED : PLAINTEXT);
    kl_buf_u8(out, f->is_new ? IS_NEW : 0);
    kl_buf_le64(out, f->size);
    kl_buf_le64(out, f->checksum);
    kl_buf_append(out, f->sha256, sizeof(f->sha256));
    kl_buf_lstr(out, f->sub);
    kl_buf_lstr(out, f->name);
    kl_buf_lstr(out, f->mime);
    kl_buf_lstr(out, f->storage_id);
    kl_buf_lstr(out, f->path);
    kl_buf_slice(out, f->header);
    if (f->uploader.len > 0) {
        kl_buf_lstr(out, f->uploader);
    }
}

enum kl_rc kl_file_column_decode(
    struct kl_slice record, int64_t id, struct kl_file_column_record *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    uint8_t version = kl_read_u8(&r), flags = kl_read_u8(&r);
    struct kl_file_column_record f = {.id = id, .is_new = flags & IS_NEW, .size = kl_read_le64(&r)};
    f.checksum = kl_read_le64(&r);
    struct kl_slice sha = kl_read_bytes(&r, sizeof(f.sha256));
    f.sub = kl_read_lstr(&r);
    f.name = kl_read_lstr(&r);
    f.mime = kl_read_lstr(&r);
    f.storage_id = kl_read_lstr(&r);
    f.path = kl_read_lstr(&r);
    if (version == ENCRYPTED) {
        f.header = kl_read_bytes(&r, KL_CRYPTO_HEADER_BYTES);
    }
    if (r.ptr != r.end) {
        f.uploader = kl_read_lstr(&r);
        r.failed = r.failed || f.uploader.len == 0 || f.uploader.len > KL_USER_ID_MAX;
    }
    if (r.failed || r.ptr != r.end || (version != PLAINTEXT && version != ENCRYPTED)) {
        return kl_fail(err, KL_E_CORRUPT, "the record of file %lld is corrupt", (long long)id);
    }
    memcpy(f.sha256, sha.ptr, sizeof(f.sha256));
    *ret = f;
    return KL_OK;
}

/* ---- keys ---- */

static void put_bytes(struct kl_key *k, const void *bytes, size_t n) {
    KL_ASSERT(k->len + n <= sizeof(k->data));
    memcpy(k->data + k->len, bytes, n);
    k->len = (uint16_t)(k->len + n);
}

static void begin_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, char kind) {
    kl_key_partition(k, scope, table);
    put_bytes(k, &kind, 1);
}

/* Appends v to the key in big-endian order and returns true. If v is negative, appends nothing and returns false, so
 * that the key remains a prefix. */
static bool put_number(struct kl_key *k, int64_t v) {
    uint64_t be = __builtin_bswap64((uint64_t)v);
    if (v >= 0) {
        put_bytes(k, &be, sizeof(be));
    }
    return v >= 0;
}

void kl_file_column_key(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id) {
    begin_key(k, scope, table, 'f');
    put_number(k, id);
}

void kl_file_column_key_uses(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id) {
    begin_key(k, scope, table, 'u');
    put_number(k, id);
}

void kl_file_column_key_use(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id, uint32_t column, int64_t seq) {
    uint32_t be = __builtin_bswap32(column);
    kl_file_column_key_uses(k, scope, table, id);
    put_bytes(k, &be, sizeof(be));
    put_number(k, seq);
}

void kl_file_column_key_parse_use(struct kl_slice key, int64_t *ret_id, uint32_t *ret_column) {
    struct kl_reader r;
    KL_ASSERT(key.len >= 20);
    kl_reader_init(&r, kl_slice_from(key, key.len - 20));
    *ret_id = (int64_t)kl_read_be64(&r);
    *ret_column = kl_read_be32(&r);
}

void kl_file_column_key_content(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, const uint8_t *sha256, int64_t id) {
    begin_key(k, scope, table, 'c');
    put_bytes(k, sha256, KL_FILE_COLUMN_SHA_BYTES);
    put_number(k, id);
}

void kl_file_column_key_due(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t ms, int64_t id) {
    begin_key(k, scope, table, 'd');
    if (put_number(k, ms)) {
        put_number(k, id);
    }
}

void kl_file_column_key_count(struct kl_key *k, const struct kl_scope *scope, uint32_t table) {
    begin_key(k, scope, table, 'n');
}

void kl_file_column_key_bytes(struct kl_key *k, const struct kl_scope *scope, uint32_t table) {
    begin_key(k, scope, table, 'b');
}

void kl_file_column_key_uploaded(
    struct kl_key *k, const struct kl_scope *scope, uint32_t table, struct kl_slice uploader) {
    kl_file_column_key_bytes(k, scope, table);
    put_bytes(k, uploader.ptr, uploader.len);
}

void kl_file_column_key_document_size(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id) {
    begin_key(k, scope, table, 'S');
    put_number(k, id);
}

void kl_file_column_key_document(struct kl_key *k, const struct kl_scope *scope, uint32_t table, int64_t id) {
    begin_key(k, scope, table, 'D');
    put_number(k, id);
}

enum kl_rc kl_file_column_decode_document_size(struct kl_slice record, int64_t *ret, struct kl_err *err) {
    if (record.len != sizeof(*ret) || record.ptr[0] != 0) {
        return kl_fail(err, KL_E_CORRUPT, "the stored size of a document is corrupt");
    }
    *ret = kl_file_column_key_last(record);
    return KL_OK;
}

int64_t kl_file_column_key_last(struct kl_slice key) {
    struct kl_reader r;
    KL_ASSERT(key.len >= 8);
    kl_reader_init(&r, kl_slice_from(key, key.len - 8));
    return (int64_t)kl_read_be64(&r);
}

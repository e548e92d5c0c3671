/* Encodes and decodes the catalog's records in the meta column family. Integers are little-endian, `v` is a LEB128
 * number, and `s` is a string (v length, bytes). Times are microseconds since 1970. Decoders are strict: they return
 * KL_E_CORRUPT for an unknown format, a value out of range, or a missing or extra byte. Any thread.
 *
 * identity, key 01
 *   u8 format 1 | u32 baseline format at creation | u16 node | u16 user shards | i64 created
 *
 * namespace, key 02 name
 *   u8 format 1 | i64 created | s options (JSON object, or empty) | [enum types: see user_type.c]
 *   A namespace with functions has format 2, in which `s functions` (see routine.c) follows the options.
 *   With default privileges, 4 is added to the format, and they directly follow the options: first those of the
 *   namespace and then the global ones, each: 4 u8 granted | 4 u8 revoked (see struct kl_default_privileges).
 *   Unless exactly PUBLIC has USAGE, 8 is added, and `u8 grantees` precedes the functions.
 *   Since format 28, the grantees may have the bits KL_DENIED_TO, and a default revoked from service_role has ENFORCED.
 *   With allowed statements, 16 is added, and `s list` (see allow_list.c) precedes the functions.
 *
 * storage, key 0b id
 *   u8 format 1 | u8 flags (1 description, 2 credentials, 4 config) | i64 created | i64 updated | s name | s type
 *   | s base directory | s template for shared tables | s template for user tables | [s description]
 *   | [s credentials] | [s config]
 *
 * counter, key 04 name: u64
 *
 * See table.c and topic.c for the records of tables and topics. */
#include "base/format.h"
#include "catalog/allow_list.h"
#include "catalog/internal.h"
#include "catalog/privilege.h"
#include <stdlib.h>

#define FORMAT 1
#define FORMAT_FUNCTIONS 2
#define FORMAT_PRIVILEGES 4 /* a flag that is added to FORMAT or FORMAT_FUNCTIONS */
#define ENFORCED 128        /* without this bit, a default REVOKE from service_role has no effect */
#define FORMAT_USAGE 8      /* a flag: the record includes the grantees of USAGE */
#define FORMAT_ALLOWED 16   /* another such flag */

/* ---- keys ---- */

void kl_catalog__key(struct kl_catalog__key *k, enum kl_meta_kind kind, struct kl_slice id) {
    KL_ASSERT(id.len < sizeof(k->data));
    k->data[0] = (char)kind;
    if (id.len) {
        memcpy(k->data + 1, id.ptr, id.len);
    }
    k->len = 1 + id.len;
}

void kl_catalog__key_table(struct kl_catalog__key *k, uint32_t id) {
    char be[4] = {(char)(id >> 24), (char)(id >> 16), (char)(id >> 8), (char)id};
    kl_catalog__key(k, KL_META_TABLE, kl_slice(be, sizeof(be)));
}

/* ---- identity and namespaces ---- */

void kl_catalog__identity_encode(struct kl_buf *out, const struct kl_catalog__identity *id) {
    kl_buf_u8(out, FORMAT);
    kl_buf_le32(out, id->format);
    kl_buf_le16(out, id->node);
    kl_buf_le16(out, id->user_shards);
    kl_buf_le64(out, (uint64_t)id->created_us);
}

enum kl_rc kl_catalog__identity_decode(struct kl_slice rec, struct kl_catalog__identity *ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, rec);
    uint8_t format = kl_read_u8(&r);
    struct kl_catalog__identity id = {.format = kl_read_le32(&r)};
    /* Every future version must also start with these two format numbers, so that an older server can recognize a newer
     * data directory. */
    if (!r.failed && id.format != 0) {
        KL_TRY(kl_format_check(id.format, "the data directory", err));
    }
    id.node = kl_read_le16(&r);
    id.user_shards = kl_read_le16(&r);
    id.created_us = (int64_t)kl_read_le64(&r);
    if (r.failed || r.ptr != r.end || format != FORMAT || id.format == 0 || id.user_shards == 0 ||
        id.user_shards > KL_CATALOG_USER_SHARDS_MAX) {
        return kl_fail(err, KL_E_CORRUPT, "the identity record of the data directory is corrupt");
    }
    *ret = id;
    return KL_OK;
}

void kl_catalog__ns_encode(struct kl_buf *out, const struct kl_namespace *ns) {
    struct kl_default_privileges privileges[2] = {ns->own_privileges, ns->global_privileges}, none[2] = {0};
    for (size_t i = 0; i < KL_LEN(privileges); i++) {
        privileges[i].revoked[KL_GRANTEE_SERVICE] |= privileges[i].revoked[KL_GRANTEE_SERVICE] != 0 ? ENFORCED : 0;
    }
    bool has_privileges = memcmp(privileges, none, sizeof(none)) != 0;
    bool has_usage = ns->usage != KL_GRANTED_TO_PUBLIC;
    kl_buf_u8(out, (ns->functions ? FORMAT_FUNCTIONS : FORMAT) | (has_privileges ? FORMAT_PRIVILEGES : 0) |
                       (has_usage ? FORMAT_USAGE : 0) | (ns->allowed != NULL ? FORMAT_ALLOWED : 0));
    kl_buf_le64(out, (uint64_t)ns->created_us);
    kl_buf_lstr(out, kl_slice_str(ns->options_json));
    if (has_privileges) {
        kl_buf_append(out, privileges, sizeof(privileges));
    }
    if (has_usage) {
        kl_buf_u8(out, ns->usage);
    }
    if (ns->allowed != NULL) {
        kl_buf_lstr(out, kl_buf_view(&ns->allowed->record));
    }
    if (ns->functions) {
        kl_buf_lstr(out, ns->functions->record);
    }
    if (ns->types) {
        kl_buf_slice(out, ns->types->record);
    }
}

enum kl_rc kl_catalog__ns_decode(
    struct kl_slice name, struct kl_slice rec, struct kl_catalog__ns **ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, rec);
    uint8_t format = kl_read_u8(&r);
    int64_t created_us = (int64_t)kl_read_le64(&r);
    struct kl_slice options = kl_read_lstr(&r);
    bool fits = options.len <= KL_CATALOG_NS_OPTIONS_MAX && !(options.len && memchr(options.ptr, 0, options.len));
    struct kl_default_privileges privileges[2] = {0};
    for (size_t i = 0; format & FORMAT_PRIVILEGES && i < sizeof(privileges); i++) {
        uint8_t mask = kl_read_u8(&r);
        if (i % sizeof(*privileges) == offsetof(struct kl_default_privileges, revoked[KL_GRANTEE_SERVICE])) {
            mask = mask & ENFORCED ? mask ^ ENFORCED : 0;
        }
        ((uint8_t *)privileges)[i] = mask;
        fits &= mask <= (KL_PRIVILEGE_ALL | KL_PRIVILEGE_EXECUTE | KL_PRIVILEGE_USAGE);
    }
    uint8_t usage = format & FORMAT_USAGE ? kl_read_u8(&r) : KL_GRANTED_TO_PUBLIC;
    fits &= usage <= KL_GRANTEE_BITS && !(format & FORMAT_USAGE && usage == KL_GRANTED_TO_PUBLIC);
    struct kl_allow_list *allowed = format & FORMAT_ALLOWED ? kl_catalog__allow_list_decode(kl_read_lstr(&r)) : NULL;
    fits &= allowed != NULL || !(format & FORMAT_ALLOWED);
    format &= (uint8_t) ~(FORMAT_PRIVILEGES | FORMAT_USAGE | FORMAT_ALLOWED);

    struct kl_user_types *types = NULL;
    struct kl_functions *functions = NULL;
    bool is_valid = format == FORMAT ||
                    (format == FORMAT_FUNCTIONS && kl_catalog__functions_decode(kl_read_lstr(&r), &functions) == KL_OK);
    if (r.failed || !is_valid || !fits || name.len == 0 || name.len > 64 || memchr(name.ptr, 0, name.len) ||
        (r.ptr != r.end && kl_catalog__user_types_decode(kl_slice(r.ptr, (size_t)(r.end - r.ptr)), &types) != KL_OK)) {
        kl_catalog__functions_unref(functions);
        kl_catalog__allow_list_unref(allowed);
        return kl_fail(err, KL_E_CORRUPT, "a namespace record in the catalog is corrupt");
    }
    *ret = kl_catalog__ns_new(name, options, created_us, 0);
    (*ret)->pub.own_privileges = privileges[0];
    (*ret)->pub.global_privileges = privileges[1];
    (*ret)->pub.usage = usage;
    (*ret)->pub.types = types;
    (*ret)->pub.functions = functions;
    (*ret)->pub.allowed = allowed;
    return KL_OK;
}

/* ---- storages ---- */

enum storage_flag { STORAGE_DESCRIPTION = 1, STORAGE_CREDENTIALS = 2, STORAGE_CONFIG = 4 };

static void encode_optional(struct kl_buf *out, const char *s) {
    if (s) {
        kl_buf_lstr(out, kl_slice_str(s));
    }
}

void kl_catalog__storage_encode(struct kl_buf *out, const struct kl_storage *s) {
    kl_buf_u8(out, FORMAT);
    kl_buf_u8(out, (s->description ? STORAGE_DESCRIPTION : 0) | (s->credentials ? STORAGE_CREDENTIALS : 0) |
                       (s->config ? STORAGE_CONFIG : 0));
    kl_buf_le64(out, (uint64_t)s->created_us);
    kl_buf_le64(out, (uint64_t)s->updated_us);
    kl_buf_lstr(out, kl_slice_str(s->name));
    kl_buf_lstr(out, kl_slice_str(s->type));
    kl_buf_lstr(out, kl_slice_str(s->base_directory));
    kl_buf_lstr(out, kl_slice_str(s->shared_template));
    kl_buf_lstr(out, kl_slice_str(s->user_template));
    encode_optional(out, s->description);
    encode_optional(out, s->credentials);
    encode_optional(out, s->config);
}

static const char *read_text(struct kl_reader *r, struct kl_arena *arena) {
    struct kl_slice s = kl_read_lstr(r);
    if (r->failed || s.len > KL_CATALOG_STORAGE_TEXT_MAX || (s.len && memchr(s.ptr, 0, s.len))) {
        r->failed = true;
        return NULL;
    }
    return kl_arena_dup(arena, s).ptr;
}

enum kl_rc kl_catalog__storage_decode(
    struct kl_slice id, struct kl_slice rec, struct kl_catalog__storage **ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, rec);
    struct kl_catalog__storage *s = kl_xcalloc(1, sizeof(*s));
    atomic_init(&s->refs, 1);
    kl_arena_init(&s->arena, KL_CATALOG_STORAGE_TEXT_MAX * 10);
    uint8_t format = kl_read_u8(&r), flags = kl_read_u8(&r);
    s->pub.created_us = (int64_t)kl_read_le64(&r);
    s->pub.updated_us = (int64_t)kl_read_le64(&r);
    s->pub.id = kl_arena_dup(&s->arena, id).ptr;
    const char **texts[] = {&s->pub.name, &s->pub.type, &s->pub.base_directory, &s->pub.shared_template,
        &s->pub.user_template, &s->pub.description, &s->pub.credentials, &s->pub.config};
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        if (i < 5 || (flags & (1u << (i - 5)))) {
            *texts[i] = read_text(&r, &s->arena);
        }
    }
    if (r.failed || r.ptr != r.end || format != FORMAT || flags > 7 || id.len == 0 ||
        id.len > KL_CATALOG_STORAGE_ID_MAX) {
        kl_catalog__storage_unref(s);
        return kl_fail(err, KL_E_CORRUPT, "a storage record in the catalog is corrupt");
    }
    *ret = s;
    return KL_OK;
}

/* Encodes and decodes the manifest of a backup, backup.json. Its "format" is the version of base/format.h.
 *
 *   { "format": 12, "server_version": "0.1.0",
 *     "taken_at": "2026-01-31T12:00:00.000000Z", "taken_us": 1769860800000000,
 *     "only": null,                    or the single namespace that was backed up
 *     "users": "acme-%",               written only by BACKUP USER
 *     "holds": ["app", "default"],     the namespaces in the backup
 *     "job": "BK-0123456789ab",        the job that created the backup; optional
 *     "database": "0123456789abcdef",  the id of the database; absent in a part
 *     "signing": 123456789,            see signing_secret.h; optional
 *     "guest_key": "0123..",           see auth/guest_keys.h; optional
 *     "adopted": "0123456789abcdef ",  see struct kl_backup_info; optional
 *     "position": 1234, "ids": [7, 9],    see struct kl_backup_info; optional
 *     "log": 5678,                     id of the cluster's log; written only in a cluster
 *     "index": 4,                      number of the file with the root of the index (index.h); optional
 *     "files": [ {"bytes": 1234, "xxh3": "0123456789abcdef"}, ... ],    data/000001 ...
 *                                      a file may also have a "source"; see struct kl_backup__entry
 *     "xxh3": "0123456789abcdef" }     checksum of all bytes before this member
 *
 * An encrypted backup adds "key": "<page in hex>/<slot>", the id of the database key, and a "sha256" for each file.
 * Only the copy in the seal has the real value of "users".
 *
 * In a backup of several Raft groups, a part has the number "group". The main manifest has
 * "begun_us" and "parts": [ {"group": 1, "shards": "0110", "sha256": ".."} ].
 *
 * If the cluster has placements, "placements" is the JSON of catalog/tag_map.h.
 *
 * The text from the last member on has a fixed length, so that the checksum can be located from the end of the file. */
#include "admin/backup/directory_internal.h"
#include "base/format.h"
#include "base/json.h"

#include <inttypes.h>
#include <openssl/crypto.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <xxhash.h>

#define TAIL_BYTES 29 /* length of the trailer: "xxh3": "0123456789abcdef"\n}\n */
#define NAMESPACES_MAX 1000000
#define IDS_MAX 10000000

static void encode_tail(struct kl_slice before, char ret[TAIL_BYTES + 1]) {
    int n = snprintf(
        ret, TAIL_BYTES + 1, "\"xxh3\": \"%016" PRIx64 "\"\n}\n", (uint64_t)XXH3_64bits(before.ptr, before.len));
    KL_ASSERT(n == TAIL_BYTES);
}

static void encode_parts(const struct kl_backup_info *info, struct kl_buf *out) {
    if (info->group != 0) {
        kl_buf_printf(out, "\"group\": %u,\n", info->group);
        return;
    }
    kl_buf_printf(out, "\"begun_us\": %" PRId64 ",\n\"parts\": [", info->begun_us);
    for (size_t i = 0; i < info->n_parts; i++) {
        kl_buf_printf(out, "%s\n{\"group\": %u, \"shards\": \"%s\", \"sha256\": \"%s\"}", i > 0 ? "," : "",
            info->parts[i].group, info->parts[i].shards, info->parts[i].digest);
    }
    kl_buf_puts(out, "\n],\n");
}

void kl_backup__manifest_encode(const struct kl_backup *b, const struct kl_backup_info *info, struct kl_buf *out) {
    char tail[TAIL_BYTES + 1];
    bool has_groups = info->group != 0 || info->n_parts > 0;
    kl_buf_printf(out, "{\n\"format\": %u", kl_format());
    if (b->is_encrypted) {
        kl_buf_printf(out, ",\n\"key\": \"%016" PRIx64 "/%u\"", b->key.id.page, b->key.id.slot);
    }
    kl_buf_puts(out, ",\n\"server_version\": ");
    kl_json_str(out, kl_slice_str(info->server_version));
    kl_buf_puts(out, ",\n\"taken_at\": \"");
    kl_rfc3339(out, info->taken_us);
    kl_buf_printf(out, "\",\n\"taken_us\": %" PRId64 ",\n\"only\": ", info->taken_us);
    if (info->only_namespace != NULL) {
        kl_json_str(out, kl_slice_str(info->only_namespace));
    } else {
        kl_buf_puts(out, "null");
    }
    if (info->users != NULL) {
        kl_buf_puts(out, ",\n\"users\": ");
        kl_json_str(out, kl_slice_str(info->users));
    }
    kl_buf_puts(out, ",\n\"holds\": [");
    for (size_t i = 0; i < info->n_namespaces; i++) {
        kl_buf_puts(out, i > 0 ? ", " : "");
        kl_json_str(out, kl_slice_str(info->namespaces[i]));
    }
    kl_buf_puts(out, "],\n");
    if (info->job != NULL) {
        kl_buf_puts(out, "\"job\": ");
        kl_json_str(out, kl_slice_str(info->job));
        kl_buf_puts(out, ",\n");
    }
    if (info->database != 0) {
        kl_buf_printf(out, "\"database\": \"%016" PRIx64 "\",\n", info->database);
    }
    if (info->signing_digest != 0) {
        kl_buf_printf(out, "\"signing\": %u,\n", info->signing_digest);
    }
    if (info->guest_key != NULL) {
        kl_buf_printf(out, "\"guest_key\": \"%s\",\n", info->guest_key);
    }
    if (info->adopted != NULL) {
        kl_buf_printf(out, "\"adopted\": \"%s\",\n", info->adopted);
    }
    kl_buf_printf(out, "\"position\": %" PRIu64 ",\n\"ids\": [", info->position);
    for (size_t i = 0; i < info->n_ids; i++) {
        kl_buf_printf(out, "%s%u", i > 0 ? ", " : "", info->ids[i]);
    }
    kl_buf_puts(out, "],\n");
    if (info->log_id != 0) {
        kl_buf_printf(out, "\"log\": %" PRId64 ",\n", info->log_id);
    }
    if (info->placements.len > 0) {
        kl_buf_printf(out, "\"placements\": %.*s,\n", KL_FMT(info->placements));
    }
    if (has_groups) {
        encode_parts(info, out);
    }
    if (b->index_root != 0) {
        kl_buf_printf(out, "\"index\": %u,\n", b->index_root);
    }
    kl_buf_puts(out, "\"files\": [");
    for (size_t i = 0; i < b->n_files; i++) {
        kl_buf_printf(out, "%s\n{\"bytes\": %" PRIu64 ", \"xxh3\": \"%016" PRIx64 "\"", i > 0 ? "," : "",
            b->files[i].bytes, b->files[i].checksum);
        if (b->files[i].source != 0) {
            kl_buf_printf(out, ", \"source\": \"%016" PRIx64 "\"", b->files[i].source);
        }
        if (b->is_encrypted) {
            char hex[2 * KL__SHA_BYTES + 1];
            OPENSSL_buf2hexstr_ex(hex, sizeof(hex), NULL, b->files[i].sha256, KL__SHA_BYTES, '\0');
            kl_buf_printf(out, ", \"sha256\": \"%s\"", hex);
        }
        kl_buf_putc(out, '}');
    }
    kl_buf_puts(out, "\n],\n");
    if (!out->failed) {
        encode_tail(kl_buf_view(out), tail);
        kl_buf_puts(out, tail);
    }
}

/* ---- decoding ---- */

/* Parses the manifest's "files" array into b->files. Returns false if it is invalid. */
static bool read_files(struct kl_backup *b, struct kl_slice files) {
    int64_t n = kl_json_length(files);
    struct kl_json_walk w;
    struct kl_slice key, file;
    if (n > KL_BACKUP_FILES_MAX || !kl_json_walk(&w, files, false)) {
        return false;
    }
    KL_GROW(b->files, b->cap_files, (size_t)n);
    for (size_t i = 0; kl_json_next(&w, &key, &file); i++) {
        struct kl_arena_mark mark = kl_arena_mark(&b->arena);
        struct kl_slice hash = kl_json_text(file, "xxh3", &b->arena);
        int64_t bytes;
        uint64_t checksum;
        char end;
        if (hash.len != 16 || !kl_json_int(file, "bytes", &bytes) || bytes < 0 ||
            sscanf(hash.ptr, "%16" SCNx64 "%c", &checksum, &end) != 1) {
            return false;
        }
        struct kl_slice source = kl_json_text(file, "source", &b->arena);
        b->files[i] = (struct kl_backup__entry){
            (uint64_t)bytes, checksum, true, source.len == 16 ? strtoull(source.ptr, NULL, 16) : 0, false, {0}};
        struct kl_slice sha = kl_json_text(file, "sha256", &b->arena);
        if (sha.len > 0 && OPENSSL_hexstr2buf_ex(b->files[i].sha256, KL__SHA_BYTES, NULL, sha.ptr, '\0') != 1) {
            return false;
        }
        kl_arena_rewind(&b->arena, mark);
    }
    b->n_files = (size_t)n;
    return true;
}

/* Parses the optional members "position", "ids" and "log". A backup without them is valid, but cannot have a log. */
static void read_position(struct kl_backup *b, struct kl_slice manifest) {
    struct kl_slice all = kl_json_member(manifest, KL_S("ids")), key, id;
    int64_t n = kl_json_length(all), position, log_id;
    struct kl_json_walk w;
    if (n < 0 || n > IDS_MAX || !kl_json_int(manifest, "position", &position) || position <= 0 ||
        !kl_json_walk(&w, all, false)) {
        return;
    }
    uint32_t *ids = KL_ARENA_ARRAY(&b->arena, uint32_t, (size_t)n + 1);
    for (size_t i = 0; ids != NULL && kl_json_next(&w, &key, &id); i++) {
        /* strtoul needs no NUL terminator here, because a number in the JSON text is always followed by a non-digit. */
        ids[i] = (uint32_t)strtoul(id.ptr, NULL, 10);
    }
    b->info.position = ids != NULL ? (uint64_t)position : 0;
    b->info.log_id = kl_json_int(manifest, "log", &log_id) ? log_id : 0;
    b->info.ids = ids;
    b->info.n_ids = (size_t)n;
}

/* Parses the manifest's descriptive members into b->info. Returns false if a required one is missing or invalid. */
static bool read_info(struct kl_backup *b, struct kl_slice manifest) {
    struct kl_slice namespaces = kl_json_member(manifest, KL_S("holds")), key, name;
    struct kl_backup_info *a = &b->info;
    int64_t n = kl_json_length(namespaces);
    struct kl_json_walk w;
    const char **names = n >= 0 && n <= NAMESPACES_MAX ? KL_ARENA_ARRAY(&b->arena, const char *, (size_t)n + 1) : NULL;
    a->server_version = kl_json_text(manifest, "server_version", &b->arena).ptr;
    a->only_namespace = kl_json_text(manifest, "only", &b->arena).ptr;
    a->users = kl_json_text(manifest, "users", &b->arena).ptr;
    a->job = kl_json_text(manifest, "job", &b->arena).ptr;
    if (names == NULL || a->server_version == NULL || !kl_json_int(manifest, "taken_us", &a->taken_us) ||
        !(a->only_namespace || kl_json_kind(kl_json_member(manifest, KL_S("only"))) == KL_JSON_NULL) ||
        !kl_json_walk(&w, namespaces, false)) {
        return false;
    }
    for (size_t i = 0; kl_json_next(&w, &key, &name); i++) {
        struct kl_slice text;
        if (kl_json_kind(name) != KL_JSON_STRING || kl_json_unquote(name, &b->arena, &text, NULL) != KL_OK) {
            return false;
        }
        names[i] = kl_arena_dup(&b->arena, text).ptr;
    }
    const struct kl_slice placements = kl_json_member(manifest, KL_S("placements"));
    a->placements = placements.len > 0 ? kl_arena_dup(&b->arena, placements) : KL_S("");
    if (a->placements.ptr == NULL) {
        return false;
    }
    const struct kl_slice database = kl_json_text(manifest, "database", &b->arena);
    a->database = database.len > 0 ? strtoull(database.ptr, NULL, 16) : 0;
    int64_t digest;
    a->signing_digest = kl_json_int(manifest, "signing", &digest) ? (uint32_t)digest : 0;
    a->guest_key = kl_json_text(manifest, "guest_key", &b->arena).ptr;
    a->adopted = kl_json_text(manifest, "adopted", &b->arena).ptr;
    int64_t root;
    b->index_root = kl_json_int(manifest, "index", &root) ? (uint32_t)root : 0;
    read_position(b, manifest);
    a->namespaces = names;
    a->n_namespaces = (size_t)n;
    return true;
}

/* Parses the members of a backup of several groups, if there are any. Returns false if they are invalid. */
static bool read_parts(struct kl_backup *b, struct kl_slice manifest) {
    struct kl_slice all = kl_json_member(manifest, KL_S("parts")), key, item;
    struct kl_json_walk w;
    int64_t n = kl_json_length(all), group;
    if (kl_json_int(manifest, "group", &group)) {
        b->info.group = (uint16_t)group;
        return b->info.group != 0;
    }
    if (all.len == 0) {
        return true;
    }
    if (n <= 0 || n > KL_BACKUP_SHARDS_MAX || !kl_json_walk(&w, all, false)) {
        return false;
    }

    struct kl_backup_part *parts = KL_ARENA_ARRAY(&b->arena, struct kl_backup_part, (size_t)n);
    for (size_t i = 0; kl_json_next(&w, &key, &item); i++) {
        struct kl_slice shards = kl_json_text(item, "shards", &b->arena), sha = kl_json_text(item, "sha256", &b->arena);
        if (parts == NULL || !kl_json_int(item, "group", &group) || group <= 0 || group > UINT16_MAX ||
            shards.len == 0 || shards.len > KL_BACKUP_SHARDS_MAX || sha.len != KL_BACKUP_DIGEST_LEN) {
            return false;
        }
        parts[i] = (struct kl_backup_part){.group = (uint16_t)group};
        memcpy(parts[i].shards, shards.ptr, shards.len);
        memcpy(parts[i].digest, sha.ptr, sha.len);
    }
    b->info.parts = parts;
    b->info.n_parts = (size_t)n;
    return kl_json_int(manifest, "begun_us", &b->info.begun_us);
}

static bool read_encryption(struct kl_backup *b, struct kl_slice manifest) {
    struct kl_slice key = kl_json_text(manifest, "key", &b->arena);
    return key.len > 0 && sscanf(key.ptr, "%16" SCNx64 "/%4" SCNu16, &b->key.id.page, &b->key.id.slot) == 2;
}

enum kl_rc kl_backup__manifest_decode(struct kl_backup *b, struct kl_slice text, struct kl_err *err) {
    char tail[TAIL_BYTES + 1];
    struct kl_slice before = kl_slice(text.ptr, text.len > TAIL_BYTES ? text.len - TAIL_BYTES : 0);
    encode_tail(before, tail);
    bool good = before.len > 0 && memcmp(before.ptr + before.len, tail, TAIL_BYTES) == 0;
    int64_t format = 0;
    good = good && kl_json_valid(text) && kl_json_int(text, "format", &format) && format > 0 && format <= UINT16_MAX;

    /* The format is checked first, because it determines which other members exist. */
    if (good) {
        kl_autofree char *subject = kl_xprintf("the backup in %s", b->path);
        KL_TRY(kl_format_check((unsigned)format, subject, err));
    }

    good = good && read_files(b, kl_json_member(text, KL_S("files"))) && read_info(b, text);
    b->info.format = (unsigned)format;
    b->info.begun_us = b->info.taken_us;
    b->is_encrypted = good && kl_json_member(text, KL_S("key")).len > 0;
    if (!good || (b->is_encrypted && !read_encryption(b, text)) || !read_parts(b, text)) {
        return kl_fail(err, KL_E_CORRUPT, "the backup in %s is corrupt: %s has changed since it was written", b->path,
            KL_BACKUP__MANIFEST);
    }
    return KL_OK;
}

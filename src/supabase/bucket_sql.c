/* Validates the options of a /storage/v1 request, and chooses its statement. Client text is always a parameter. */
#include "auth/api_key.h"
#include "base/json.h"
#include "base/text.h"
#include "catalog/account_table.h"
#include "catalog/bucket_tables.h"
#include "supabase/bucket.h"
#include "types/pg_type.h"

#include <stdlib.h>

#define NAMES_MAX 1000
#define PAGE_MAX 1500
#define HEADER_VALUE_MAX 255
#define METADATA_MAX ((size_t)64 << 10)
#define UPLOAD_URL_S (2 * 3600)
#define EXPIRY_MAX_S ((int64_t)1 << 53)

/* Typed clients accept no NULL as a bucket's owner. */
#define SELECT_BUCKETS                                                                                                 \
    "SELECT json_build_object('id', id, 'name', name, 'owner', coalesce(owner::text, ''), 'public', public IS TRUE, "  \
    "'type', type, 'file_size_limit', file_size_limit, 'allowed_mime_types', allowed_mime_types, "                     \
    "'created_at', created_at, 'updated_at', updated_at) FROM storage.buckets"
#define OBJECT_MEMBERS                                                                                                 \
    "'name', name, 'id', id, 'created_at', created_at, 'updated_at', updated_at, 'last_accessed_at', last_accessed_at"
#define ONE_OBJECT " FROM storage.objects WHERE bucket_id = $1 AND name = $2"

/* ---- parameters and options ---- */

/* Adds a parameter that is converted like a literal. An absent slice is NULL. */
static void add_text(struct kl_bucket_request *q, struct kl_slice text) {
    KL_ASSERT(q->n_params < KL_LEN(q->params));
    q->params[q->n_params++] = kl_pg_untyped_text(KL_TYPE(TEXT), text);
}

static void add_value(struct kl_bucket_request *q, struct kl_val v) {
    KL_ASSERT(q->n_params < KL_LEN(q->params));
    q->params[q->n_params++] = v;
}

static enum kl_rc add_buffer(struct kl_bucket_request *q, const struct kl_buf *text, struct kl_err *err) {
    const struct kl_slice copy = text->len > 0 ? kl_arena_dup(q->arena, kl_buf_view(text)) : KL_S("");
    add_text(q, copy);
    return copy.ptr != NULL && !text->failed ? KL_OK : kl_fail_memory(err);
}

/* Adds the values of `owner` and `owner_id`. */
static void add_owner(struct kl_bucket_request *q) {
    add_text(q, kl_account_id_is_uuid(q->user) ? q->user : KL_SLICE_NONE);
    add_text(q, kl_user_is_api_key(q->user) ? KL_SLICE_NONE : q->user);
}

static enum kl_rc set_sql(struct kl_bucket_request *q, const char *sql, struct kl_err *err) {
    q->sql = kl_slice_str(sql);
    return sql != NULL ? KL_OK : kl_fail_memory(err);
}

static enum kl_rc fail_option(const char *name, struct kl_err *err) {
    return kl_fail(err, KL_E_INVALID_INPUT, "invalid value for option \"%s\"", name);
}

static struct kl_slice member(struct kl_slice json, const char *name) {
    return kl_json_member(json, kl_slice_str(name));
}

/* Rejects a JSON object with a member that is not in the comma-separated list. An empty text has no members. */
static enum kl_rc check_options(struct kl_slice json, const char *known, struct kl_err *err) {
    struct kl_json_walk walk;
    if (json.len > 0 && (!kl_json_is_document(json) || !kl_json_walk(&walk, json, true))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s", kl_json_problem(json, "the options must be a JSON object"));
    }
    for (struct kl_slice key, value; json.len > 0 && kl_json_next(&walk, &key, &value);) {
        bool is_known = false;
        for (struct kl_slice rest = kl_slice_str(known); !is_known && rest.len > 0;) {
            is_known = kl_json_string_is(key, kl_rest_take_part(&rest, ','));
        }
        if (!is_known) {
            return kl_fail(err, KL_E_UNSUPPORTED, "the option %.*s is not supported", KL_FMT(key));
        }
    }
    return KL_OK;
}

/* Reads the text of a scalar JSON value of the option `name`. ret->ptr is NULL if the value is absent or null. */
static enum kl_rc read_scalar(
    struct kl_bucket_request *q, struct kl_slice json, const char *name, struct kl_slice *ret, struct kl_err *err) {
    enum kl_json_kind kind = kl_json_kind(json);
    *ret = kind <= KL_JSON_NULL ? KL_SLICE_NONE : kl_slice_trim(json);
    if (kind == KL_JSON_STRING) {
        KL_TRY(kl_json_unquote(*ret, q->arena, ret, err));
    }
    bool is_text = ret->len == 0 || (kl_utf8_valid(*ret) && memchr(ret->ptr, '\0', ret->len) == NULL);
    return kind <= KL_JSON_STRING && is_text ? KL_OK : fail_option(name, err);
}

/* Reads a scalar option, which is in the URL for a list of buckets, and otherwise in the body. */
static enum kl_rc read_option(struct kl_bucket_request *q, const char *name, struct kl_slice *ret, struct kl_err *err) {
    return q->op == KL_BUCKET_LIST ? kl_bucket_query_param(q, name, ret, err)
                                   : read_scalar(q, member(q->body, name), name, ret, err);
}

/* Reads a nonnegative integer. Leaves *value unchanged if the option is absent. */
static enum kl_rc read_count(struct kl_bucket_request *q, const char *name, int64_t *value, struct kl_err *err) {
    struct kl_slice text;
    KL_TRY(read_option(q, name, &text, err));
    return text.ptr == NULL || (kl_parse_i64(text, value) && *value >= 0) ? KL_OK : fail_option(name, err);
}

/* Adds the values of LIMIT and OFFSET. */
static enum kl_rc add_page(struct kl_bucket_request *q, int64_t limit, int64_t max, struct kl_err *err) {
    int64_t offset = 0;
    KL_TRY(read_count(q, "limit", &limit, err));
    KL_TRY(read_count(q, "offset", &offset, err));
    add_value(q, kl_val_i64(KL_MIN(limit, max)));
    add_value(q, kl_val_i64(offset));
    return KL_OK;
}

/* Replaces *word with the equal word of a constant list, or with the first one if it is absent. */
static enum kl_rc choose_word(const char *words, struct kl_slice *word, struct kl_err *err) {
    for (struct kl_slice rest = kl_slice_str(words); rest.len > 0;) {
        const struct kl_slice known = kl_rest_take_part(&rest, ',');
        if (word->ptr == NULL || kl_slice_ieq(*word, known)) {
            *word = known;
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_UNSUPPORTED, "\"%.*s\" is not supported; expected one of: %s", KL_FMT(*word), words);
}

/* Reads an array of strings into q->names, and adds it as a parameter. */
static enum kl_rc add_names(struct kl_bucket_request *q, const char *option, struct kl_err *err) {
    const struct kl_slice list = member(q->body, option);
    int64_t n = kl_json_length(list);
    struct kl_json_walk walk;
    if (!kl_json_walk(&walk, list, false) || n > NAMES_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "\"%s\" must be an array of at most %d strings", option, NAMES_MAX);
    }
    q->names = KL_ARENA_ARRAY(q->arena, struct kl_slice, (size_t)n + 1);
    KL_TRY_ALLOC(q->names != NULL, err);

    kl_auto_buf literal = {0};
    kl_buf_putc(&literal, '{');
    for (struct kl_slice key, name; kl_json_next(&walk, &key, &name);) {
        if (kl_json_kind(name) != KL_JSON_STRING) {
            return fail_option(option, err);
        }
        KL_TRY(read_scalar(q, name, option, &name, err));
        kl_buf_puts(&literal, q->n_names > 0 ? ",\"" : "\"");
        for (size_t i = 0; i < name.len; i++) {
            if (name.ptr[i] == '"' || name.ptr[i] == '\\') {
                kl_buf_putc(&literal, '\\');
            }
            kl_buf_putc(&literal, name.ptr[i]);
        }
        kl_buf_putc(&literal, '"');
        q->names[q->n_names++] = name;
    }
    kl_buf_putc(&literal, '}');
    return add_buffer(q, &literal, err);
}

/* ---- buckets ---- */

/* Translates the list of buckets. `search` matches any part of a name, ignoring case. */
static enum kl_rc list_buckets(struct kl_bucket_request *q, struct kl_err *err) {
    struct kl_slice search, column, order;
    KL_TRY(read_option(q, "search", &search, err));
    KL_TRY(read_option(q, "sortColumn", &column, err));
    KL_TRY(read_option(q, "sortOrder", &order, err));
    KL_TRY(choose_word("created_at, updated_at, id, name", &column, err));
    KL_TRY(choose_word("asc, desc", &order, err));

    add_text(q, search.ptr != NULL ? search : KL_S(""));
    KL_TRY(add_page(q, INT32_MAX, INT32_MAX, err));
    return set_sql(q,
        kl_arena_printf(q->arena,
            SELECT_BUCKETS " WHERE strpos(lower(name), lower($1)) > 0 ORDER BY %.*s %.*s, id LIMIT $2 OFFSET $3",
            KL_FMT(column), KL_FMT(order)),
        err);
}

/* Adds file_size_limit, which is a number of bytes, or a string with a decimal unit, such as "1.5MB". */
static enum kl_rc add_size_limit(struct kl_bucket_request *q, struct kl_err *err) {
    static const struct {
        const char *name;
        double bytes;
    } units[] = {{"", 1}, {"B", 1}, {"KB", 1e3}, {"MB", 1e6}, {"GB", 1e9}};
    struct kl_slice text;
    KL_TRY(read_option(q, "file_size_limit", &text, err));
    if (text.ptr == NULL) {
        add_value(q, kl_val_null(KL_T_BIGINT));
        return KL_OK;
    }

    kl_autofree char *number = kl_xprintf("%.*s", KL_FMT(text));
    char *unit;
    double n = strtod(number, &unit);
    for (size_t i = 0; unit > number && i < KL_LEN(units); i++) {
        if (kl_slice_ieq_str(kl_slice_trim(kl_slice_str(unit)), units[i].name) && n >= 0 && n * units[i].bytes < 1e15) {
            add_value(q, kl_val_i64((int64_t)(n * units[i].bytes + 0.5)));
            return KL_OK;
        }
    }
    return fail_option("file_size_limit", err);
}

/* Adds the values of public, file_size_limit and allowed_mime_types. */
static enum kl_rc add_settings(struct kl_bucket_request *q, struct kl_err *err) {
    struct kl_slice is_public;
    KL_TRY(read_option(q, "public", &is_public, err));
    add_text(q, is_public);
    KL_TRY(add_size_limit(q, err));
    if (kl_json_kind(member(q->body, "allowed_mime_types")) > KL_JSON_NULL) {
        return add_names(q, "allowed_mime_types", err);
    }
    add_text(q, KL_SLICE_NONE);
    return KL_OK;
}

/* Translates the creation of a bucket, and sets q->name to its name. */
static enum kl_rc create_bucket(struct kl_bucket_request *q, struct kl_err *err) {
    struct kl_slice id, type;
    KL_TRY(read_option(q, "type", &type, err));
    KL_TRY(choose_word("STANDARD", &type, err));
    KL_TRY(read_option(q, "name", &q->name, err));
    KL_TRY(read_option(q, "id", &id, err));
    id = id.ptr != NULL ? id : q->name;
    KL_TRY(kl_bucket__check_name(id, true, err));
    KL_TRY(kl_bucket__check_name(q->name, true, err));

    add_text(q, id);
    add_text(q, q->name);
    add_owner(q);
    q->sql = KL_S("INSERT INTO storage.buckets (id, name, owner, owner_id, public, file_size_limit, "
                  "allowed_mime_types) VALUES ($1, $2, $3, $4, $5::boolean IS TRUE, $6, $7)");
    return add_settings(q, err);
}

static enum kl_rc update_bucket(struct kl_bucket_request *q, struct kl_err *err) {
    add_value(q, kl_val_bool(member(q->body, "file_size_limit").ptr != NULL));
    add_value(q, kl_val_bool(member(q->body, "allowed_mime_types").ptr != NULL));
    q->sql = KL_S("UPDATE storage.buckets SET public = coalesce($4::boolean, public), updated_at = now(), "
                  "file_size_limit = CASE WHEN $2 THEN $5::bigint ELSE file_size_limit END, "
                  "allowed_mime_types = CASE WHEN $3 THEN $6::text[] ELSE allowed_mime_types END WHERE id = $1");
    return add_settings(q, err);
}

void kl_bucket_translate_lookup(struct kl_bucket_request *q) {
    q->n_params = 0;
    add_text(q, q->bucket);
    q->sql = KL_S("SELECT json_build_object('bytes', file_size_limit, 'types', allowed_mime_types) "
                  "FROM storage.buckets WHERE id = $1");
}

/* ---- uploads ---- */

static bool is_header_value(struct kl_slice text) {
    bool is_valid = text.len <= HEADER_VALUE_MAX;
    for (size_t i = 0; is_valid && i < text.len; i++) {
        is_valid = text.ptr[i] >= ' ' && text.ptr[i] <= '~';
    }
    return is_valid;
}

/* Checks a declared media type against the bucket's list, in which a star stands for any subtype. */
static enum kl_rc check_type(struct kl_bucket_request *q, struct kl_slice declared, struct kl_err *err) {
    const struct kl_slice allowed = member(q->limits, "types");
    struct kl_json_walk walk;
    if (kl_json_length(allowed) <= 0 || !kl_json_walk(&walk, allowed, false)) {
        return KL_OK;
    }

    struct kl_slice subtype = kl_rest_take_part(&declared, ';');
    const struct kl_slice type = kl_rest_take_part(&subtype, '/');
    for (struct kl_slice key, entry; kl_json_next(&walk, &key, &entry);) {
        KL_TRY(read_scalar(q, entry, "allowed_mime_types", &entry, err));
        struct kl_slice pattern = kl_rest_take_part(&entry, ';');
        if (pattern.len > 0 && kl_slice_ieq(kl_rest_take_part(&pattern, '/'), type) &&
            (kl_slice_eq_str(pattern, "*") || kl_slice_ieq(pattern, subtype))) {
            return KL_OK;
        }
    }
    return kl_fail(
        err, KL_E_INVALID_MIME_TYPE, "the bucket does not allow the type %.*s/%.*s", KL_FMT(type), KL_FMT(subtype));
}

/* Validates the upload, and adds the values of `metadata` and `user_metadata`. */
static enum kl_rc add_metadata(struct kl_bucket_request *q, struct kl_err *err) {
    const struct kl_bucket_upload *u = &q->upload;
    const struct kl_slice type = u->type.len > 0 ? u->type : KL_S("application/octet-stream");
    if (!is_header_value(type) || !is_header_value(u->cache_control)) {
        return kl_fail(err, KL_E_INVALID_INPUT,
            "the content type and the cache control must have at most %d printable ASCII characters", HEADER_VALUE_MAX);
    }
    if (u->metadata.len > METADATA_MAX || (u->metadata.len > 0 && !kl_json_is_document(u->metadata))) {
        return kl_fail(err, KL_E_INVALID_INPUT, "metadata must be a JSON object of at most %zu bytes", METADATA_MAX);
    }
    KL_TRY(check_type(q, type, err));

    kl_auto_buf json = {0};
    unsigned long long size = u->file->size;
    kl_buf_printf(&json, "{\"size\":%llu,\"contentLength\":%llu,\"httpStatusCode\":200,\"eTag\":\"\\\"", size, size);
    kl_hex_encode(&json, kl_slice(u->file->sha256, sizeof(u->file->sha256)));
    kl_buf_puts(&json, "\\\"\",\"mimetype\":");
    kl_json_str(&json, type);
    kl_buf_puts(&json, ",\"cacheControl\":");
    kl_json_str(&json, u->cache_control.len > 0 ? u->cache_control : KL_S("no-cache"));
    kl_buf_puts(&json, ",\"lastModified\":");
    const struct kl_val now = kl_val_int(KL_T_DATETIME, kl_clock_wall_us());
    kl_val_put_json(KL_TIME_DEFAULTS, &now, &json);
    kl_buf_putc(&json, '}');
    KL_TRY(add_buffer(q, &json, err));
    add_text(q, u->metadata.len > 0 ? u->metadata : KL_S("{}"));
    return KL_OK;
}

/* Translates an upload, or its trial without a file. The id is chosen here, because RETURNING needs a SELECT policy. */
static enum kl_rc upload(struct kl_bucket_request *q, struct kl_err *err) {
    static const char on_conflict[] =
        " ON CONFLICT (bucket_id, name) DO UPDATE SET owner = excluded.owner, owner_id = excluded.owner_id, "
        "version = excluded.version, metadata = excluded.metadata, user_metadata = excluded.user_metadata, "
        "updated_at = now(), " KL_OBJECT_FILE_COLUMN " = excluded." KL_OBJECT_FILE_COLUMN " RETURNING to_json(id)";
    uint8_t uuid[16];
    kl_random_bytes(uuid, sizeof(uuid));
    uuid[6] = (uuid[6] & 0x0f) | 0x40; /* version 4 */
    uuid[8] = (uuid[8] & 0x3f) | 0x80;
    kl_uuid_format(uuid, q->id);
    add_text(q, kl_slice_str(q->id));
    add_owner(q);

    if (q->op == KL_BUCKET_UPLOAD) {
        KL_TRY(add_metadata(q, err));
    } else {
        q->expires_s = kl_clock_wall_us() / 1000000 + UPLOAD_URL_S;
    }
    return set_sql(q,
        kl_arena_printf(q->arena,
            "INSERT INTO storage.objects (bucket_id, name, id, owner, owner_id, version, metadata, user_metadata, "
            "%s) VALUES ($1, $2, $3, $4, $5, gen_random_uuid()::text, %s)%s",
            KL_OBJECT_FILE_COLUMN, q->op == KL_BUCKET_UPLOAD ? "$6, $7, FILE('file')" : "NULL, NULL, NULL",
            q->is_upsert ? on_conflict : ""),
        err);
}

/* ---- other operations on objects ---- */

static enum kl_rc download(struct kl_bucket_request *q, struct kl_err *err) {
    if (q->access == KL_BUCKET_PUBLIC) {
        q->sql = KL_S("SELECT json_build_object('file', " KL_OBJECT_FILE_COLUMN "::text::json, "
                      "'cache_control', metadata -> 'cacheControl')" ONE_OBJECT
                      " AND (SELECT public FROM storage.buckets WHERE id = $1)");
    } else {
        q->sql = KL_S("SELECT json_build_object('file', " KL_OBJECT_FILE_COLUMN "::text::json)" ONE_OBJECT);
    }
    return KL_OK;
}

/* The objects whose name starts with $2, ignoring case, as a range of the index objects_listing. */
#define WITH_PREFIX                                                                                                    \
    " FROM storage.objects WHERE bucket_id = $1 AND lower(name) >= lower($2) "                                         \
    "AND lower(name) < lower($2) || chr(1114111)"

/* Translates the listing of a folder. Its subfolders come first, and have only a name. */
static enum kl_rc list_objects(struct kl_bucket_request *q, struct kl_err *err) {
    const struct kl_slice sort = member(q->body, "sortBy");
    struct kl_slice folder, search, column, order;
    KL_TRY(read_option(q, "prefix", &folder, err));
    KL_TRY(read_option(q, "search", &search, err));
    KL_TRY(check_options(kl_json_kind(sort) == KL_JSON_NULL ? KL_SLICE_NONE : sort, "column, order", err));
    KL_TRY(read_scalar(q, member(sort, "column"), "column", &column, err));
    KL_TRY(read_scalar(q, member(sort, "order"), "order", &order, err));
    KL_TRY(choose_word("name, created_at, updated_at, last_accessed_at", &column, err));
    KL_TRY(choose_word("asc, desc", &order, err));

    kl_auto_buf prefix = {0};
    kl_buf_slice(&prefix, folder);
    kl_buf_puts(&prefix, folder.len > 0 && folder.ptr[folder.len - 1] != '/' ? "/" : "");
    int64_t level = 1;
    for (size_t i = 0; i < prefix.len; i++) {
        level += prefix.data[i] == '/';
    }
    kl_buf_slice(&prefix, search);
    KL_TRY(add_buffer(q, &prefix, err));
    add_value(q, kl_val_int(KL_T_INT, level));
    KL_TRY(add_page(q, 100, PAGE_MAX, err));

    return set_sql(q,
        kl_arena_printf(q->arena,
            "SELECT json_build_object(" OBJECT_MEMBERS ", 'metadata', metadata) FROM ("
            "SELECT path_tokens[$3] AS name, id, created_at, updated_at, last_accessed_at, metadata" WITH_PREFIX
            " AND cardinality(path_tokens) = $3 UNION ALL "
            "SELECT path_tokens[$3], NULL, NULL, NULL, NULL, NULL" WITH_PREFIX
            " AND cardinality(path_tokens) > $3 GROUP BY 1) entries "
            "ORDER BY id IS NOT NULL, %.*s %.*s, name %.*s, id LIMIT $4 OFFSET $5",
            KL_FMT(column), KL_FMT(order), KL_FMT(order)),
        err);
}

static enum kl_rc remove_objects(struct kl_bucket_request *q, struct kl_err *err) {
    q->sql = KL_S("DELETE FROM storage.objects WHERE bucket_id = $1 AND name = ANY ($2::text[]) "
                  "RETURNING json_build_object(" OBJECT_MEMBERS ", 'bucket_id', bucket_id, 'version', version, "
                  "'owner', coalesce(owner::text, ''), 'owner_id', owner_id, 'metadata', metadata, "
                  "'user_metadata', user_metadata)");
    return add_names(q, "prefixes", err);
}

/* Translates the check that the caller can read the objects. For a list, it returns a boolean for each name. */
static enum kl_rc sign_downloads(struct kl_bucket_request *q, struct kl_err *err) {
    if (kl_json_length(member(q->body, "transform")) > 0) {
        return kl_fail(err, KL_E_UNSUPPORTED, "transforming images is not supported");
    }
    int64_t seconds = 0;
    KL_TRY(read_count(q, "expiresIn", &seconds, err));
    if (seconds == 0 || seconds > EXPIRY_MAX_S) {
        return fail_option("expiresIn", err);
    }
    q->expires_s = (kl_clock_wall_us() + 999999) / 1000000 + seconds;

    if (q->op == KL_BUCKET_SIGN_DOWNLOAD) {
        return set_sql(q, "SELECT true" ONE_OBJECT, err);
    }
    q->sql = KL_S("SELECT EXISTS (SELECT 1 FROM storage.objects WHERE bucket_id = $1 AND name = wanted) "
                  "FROM unnest($2::text[]) WITH ORDINALITY names (wanted, n) ORDER BY n");
    return add_names(q, "paths", err);
}

/* ---- all operations ---- */

#define BUCKET_OPTIONS "id, name, public, file_size_limit, allowed_mime_types"

/* The first parameters of a statement are the bucket and the name, if the path has them. */
static const struct {
    const char *sql; /* if NULL, `translate` chooses it */
    enum kl_rc (*translate)(struct kl_bucket_request *q, struct kl_err *err);
    const char *options; /* the members that the body may have */
} operations[] = {
    [KL_BUCKET_LIST] = {.translate = list_buckets},
    [KL_BUCKET_GET] = {.sql = SELECT_BUCKETS " WHERE id = $1"},
    [KL_BUCKET_CREATE] = {.translate = create_bucket, .options = BUCKET_OPTIONS ", type"},
    [KL_BUCKET_UPDATE] = {.translate = update_bucket, .options = BUCKET_OPTIONS},
    [KL_BUCKET_EMPTY] = {.sql = "DELETE FROM storage.objects WHERE bucket_id = $1"},
    [KL_BUCKET_DELETE] = {.sql = "DELETE FROM storage.buckets WHERE id = $1"},
    [KL_BUCKET_UPLOAD] = {.translate = upload},
    [KL_BUCKET_DOWNLOAD] = {.translate = download},
    [KL_BUCKET_DESCRIBE_OBJECT] = {.sql = "SELECT json_build_object(" OBJECT_MEMBERS ", 'bucket_id', bucket_id, "
                                          "'version', version, 'size', metadata -> 'size', 'etag', metadata -> 'eTag', "
                                          "'content_type', metadata -> 'mimetype', 'last_modified', updated_at, "
                                          "'cache_control', metadata -> 'cacheControl', "
                                          "'metadata', user_metadata)" ONE_OBJECT},
    [KL_BUCKET_LIST_OBJECTS] = {.translate = list_objects, .options = "prefix, search, limit, offset, sortBy"},
    [KL_BUCKET_REMOVE_OBJECT] = {.sql = "DELETE" ONE_OBJECT},
    [KL_BUCKET_REMOVE_OBJECTS] = {.translate = remove_objects, .options = "prefixes"},
    /* Clients that send `download` also add it to the URL. */
    [KL_BUCKET_SIGN_DOWNLOAD] = {.translate = sign_downloads, .options = "expiresIn, transform, download"},
    [KL_BUCKET_SIGN_DOWNLOADS] = {.translate = sign_downloads, .options = "expiresIn, paths, download"},
    [KL_BUCKET_SIGN_UPLOAD] = {.translate = upload},
};

enum kl_rc kl_bucket_translate(struct kl_bucket_request *q, struct kl_err *err) {
    KL_TRY(check_options(q->body, operations[q->op].options, err));
    q->n_params = q->n_names = 0;
    if (q->bucket.len > 0) {
        add_text(q, q->bucket);
    }
    if (q->name.len > 0) {
        add_text(q, q->name);
    }
    q->sql = kl_slice_str(operations[q->op].sql);
    return q->sql.ptr != NULL ? KL_OK : operations[q->op].translate(q, err);
}

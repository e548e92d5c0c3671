/* Catalog records of storages, the locations of archived data. The storage `local` is a directory inside the data
 * directory and always exists. It has a record only after it has been altered.
 *
 * A template is the path of a table's files relative to the storage's base. It contains placeholders in any order, each
 * at most once. Both templates require {namespace} and {tableName}, and may contain {shard}. {userId} is required in
 * the template for USER tables, and not allowed in the other. {table_name}, {namespace_id} and {user_id} are
 * alternative spellings.
 *
 * Thread: changes run on the metadata shard's writer, between kl_catalog_begin and publish or abort. */
#include "base/json.h"
#include "catalog/internal.h"

#define DEFAULT_SHARED "shared/{namespace}/{tableName}/"
#define DEFAULT_USER "user/{userId}/{namespace}/{tableName}/"
#define TEMPLATE_MAX 1024

enum { NAMESPACE = 1, TABLE_NAME = 2, USER_ID = 4, SHARD = 8 };
static const struct placeholder {
    const char *written, *name;
    int bit;
} placeholders[] = {{"{namespace}", "{namespace}", NAMESPACE}, {"{namespace_id}", "{namespace}", NAMESPACE},
    {"{namespaceId}", "{namespace}", NAMESPACE}, {"{tableName}", "{tableName}", TABLE_NAME},
    {"{table_name}", "{tableName}", TABLE_NAME}, {"{userId}", "{userId}", USER_ID}, {"{user_id}", "{userId}", USER_ID},
    {"{shard}", "{shard}", SHARD}};

/* ---- templates ---- */

static const struct placeholder *find_placeholder(const char *p) {
    for (size_t i = 0; i < KL_LEN(placeholders); i++) {
        if (strncmp(p, placeholders[i].written, strlen(placeholders[i].written)) == 0) {
            return &placeholders[i];
        }
    }
    return NULL;
}

/* Checks that `path` is relative and cannot escape the base directory, and that it has no empty components, backslashes
 * or control characters. */
static enum kl_rc check_path(const char *title, const char *path, struct kl_err *err) {
    if (path[0] == '/') {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s: must be a relative path", title);
    }
    for (const char *p = path; *p;) {
        size_t n = strcspn(p, "/");
        if (n == 0 || (n == 1 && p[0] == '.') || (n == 2 && p[0] == '.' && p[1] == '.')) {
            return kl_fail(
                err, KL_E_INVALID_INPUT, "%s: must not contain \".\", \"..\" or empty path components", title);
        }
        for (size_t i = 0; i < n; i++) {
            if ((unsigned char)p[i] < 0x20 || p[i] == '\\') {
                return kl_fail(
                    err, KL_E_INVALID_INPUT, "%s: must not contain backslashes or control characters", title);
            }
        }
        p += n + (p[n] == '/');
    }
    return KL_OK;
}

/* Validates a storage's path template, and writes it to `out` with each placeholder in its canonical spelling.
 * `required` and `allowed` are masks of placeholder bits. */
static enum kl_rc normalize_template(
    const char *title, const char *input, int required, int allowed, struct kl_buf *out, struct kl_err *err) {
    int seen = 0;
    if (strlen(input) > TEMPLATE_MAX) {
        return kl_fail(err, KL_E_INVALID_INPUT, "%s: exceeds the limit of %d bytes", title, TEMPLATE_MAX);
    }
    KL_TRY(check_path(title, input, err));
    for (const char *p = input; *p;) {
        const struct placeholder *x = *p == '{' ? find_placeholder(p) : NULL;
        if (!x && (*p == '{' || *p == '}')) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s: unknown placeholder at \"%.40s\"", title, p);
        }
        if (!x) {
            kl_buf_putc(out, *p++);
            continue;
        }
        if (!(x->bit & allowed)) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s: %s is not allowed", title, x->name);
        }
        if (x->bit & seen) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s: %s appears more than once", title, x->name);
        }
        seen |= x->bit;
        kl_buf_puts(out, x->name);
        p += strlen(x->written);
    }
    for (size_t i = 0; i < KL_LEN(placeholders); i++) {
        if ((placeholders[i].bit & required) && !(placeholders[i].bit & seen)) {
            return kl_fail(err, KL_E_INVALID_INPUT, "%s: %s is required", title, placeholders[i].name);
        }
    }
    return KL_OK;
}

static enum kl_rc normalize_templates(
    struct kl_storage *s, struct kl_buf *shared, struct kl_buf *user, struct kl_err *err) {
    KL_TRY(normalize_template("Shared table template", s->shared_template ? s->shared_template : DEFAULT_SHARED,
        NAMESPACE | TABLE_NAME, NAMESPACE | TABLE_NAME | SHARD, shared, err));
    KL_TRY(normalize_template("User table template", s->user_template ? s->user_template : DEFAULT_USER,
        USER_ID | NAMESPACE | TABLE_NAME, USER_ID | NAMESPACE | TABLE_NAME | SHARD, user, err));
    kl_buf_u8(shared, 0);
    kl_buf_u8(user, 0);
    KL_TRY_ALLOC(!shared->failed && !user->failed, err);
    s->shared_template = shared->data;
    s->user_template = user->data;
    return KL_OK;
}

/* ---- validating and storing storages ---- */

static enum kl_rc check_id(struct kl_slice id, struct kl_err *err) {
    bool ok = id.len > 0 && id.len <= KL_CATALOG_STORAGE_ID_MAX;
    for (size_t i = 0; i < id.len && ok; i++) {
        char c = id.ptr[i];
        ok = (c >= 'a' && c <= 'z') || (c >= 'A' && c <= 'Z') || (c >= '0' && c <= '9') || c == '_' || c == '-';
    }
    if (!ok) {
        return kl_fail(err, KL_E_INVALID_SQL,
            "invalid storage ID \"%.*s\": must be 1 to %d letters, digits, '_' or '-'",
            (int)KL_MIN(id.len, (size_t)100), id.ptr, KL_CATALOG_STORAGE_ID_MAX);
    }
    return KL_OK;
}

static enum kl_rc check_type(const char *type, struct kl_err *err) {
    static const char *const known[] = {"filesystem", "s3", "gcs", "azure"};
    for (size_t i = 0; type && i < KL_LEN(known); i++) {
        if (strcmp(type, known[i]) == 0) {
            return KL_OK;
        }
    }
    return kl_fail(err, KL_E_INVALID_SQL, "Invalid storage type '%.40s'. Must be 'filesystem', 's3', 'gcs', or 'azure'",
        type ? type : "");
}

static enum kl_rc check_object(const char *option, const char *json, struct kl_err *err) {
    bool ok = !json || kl_json_is_document(kl_slice_str(json));
    return ok ? KL_OK : kl_fail(err, KL_E_INVALID_SQL, "%s must be a JSON object", option);
}

static enum kl_rc check_lengths(const struct kl_storage *s, struct kl_err *err) {
    const char *const texts[] = {s->name, s->description, s->base_directory, s->credentials, s->config};
    for (size_t i = 0; i < KL_LEN(texts); i++) {
        if (texts[i] && strlen(texts[i]) > KL_CATALOG_STORAGE_TEXT_MAX) {
            return kl_fail(
                err, KL_E_TOO_LARGE, "a storage option can have at most %u bytes", KL_CATALOG_STORAGE_TEXT_MAX);
        }
    }
    return KL_OK;
}

/* Copies the fields that ALTER STORAGE did not specify from `old`. The type and base directory never change, because
 * existing files are stored there. */
static void inherit_fields(struct kl_storage *s, const struct kl_storage *old) {
    s->type = old->type;
    s->base_directory = old->base_directory;
    s->created_us = old->created_us;
    s->name = s->name ? s->name : old->name;
    s->description = s->description ? s->description : old->description;
    s->credentials = s->credentials ? s->credentials : old->credentials;
    s->config = s->config ? s->config : old->config;
    s->shared_template = s->shared_template ? s->shared_template : old->shared_template;
    s->user_template = s->user_template ? s->user_template : old->user_template;
}

/* Adds the storage's record to the batch, and its decoded copy to the unpublished snapshot. */
static enum kl_rc store(struct kl_catalog *c, const struct kl_storage *s, struct kl_err *err) {
    struct kl_buf rec;
    struct kl_catalog__key key;
    struct kl_catalog__storage *decoded;
    kl_buf_init(&rec, KL_CATALOG_RECORD_MAX);
    kl_catalog__storage_encode(&rec, s);
    enum kl_rc rc = rec.failed ? kl_fail_memory(err)
                               : kl_catalog__storage_decode(kl_slice_str(s->id), kl_buf_view(&rec), &decoded, err);
    if (rc == KL_OK) {
        kl_catalog__key(&key, KL_META_STORAGE, kl_slice_str(s->id));
        kl_batch_put(c->batch, KL_CF_META, kl_catalog__key_view(&key), kl_buf_view(&rec));
        kl_catalog__cat_put_storage(kl_catalog__draft(c), decoded);
    }
    kl_buf_deinit(&rec);
    return rc;
}

enum kl_rc kl_cat_put_storage(
    struct kl_catalog *c, const struct kl_storage *input, bool replace, int64_t now_us, struct kl_err *err) {
    const struct kl_cat *base = kl_catalog__base(c);
    struct kl_slice id = kl_slice_str(input->id);
    KL_TRY(check_id(id, err));
    const struct kl_storage *old = kl_cat_storage(base, id);
    if (old && !replace) {
        return kl_fail(err, KL_E_EXISTS, "Storage '%.*s' already exists", KL_FMT(id));
    }
    if (!old && replace) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%.*s' not found", KL_FMT(id));
    }
    if (!old && kl_cat_n_storages(base) >= KL_CATALOG_STORAGES_MAX) {
        return kl_fail(err, KL_E_EXEC, "there can be at most %d storages", KL_CATALOG_STORAGES_MAX);
    }
    struct kl_storage s = *input;
    s.created_us = s.updated_us = now_us;
    if (old) {
        inherit_fields(&s, old);
    }
    s.name = s.name ? s.name : s.id;
    s.base_directory = s.base_directory ? s.base_directory : "";
    KL_TRY(check_type(s.type, err));
    KL_TRY(check_lengths(&s, err));
    KL_TRY(check_object("Credentials", s.credentials, err));
    KL_TRY(check_object("CONFIG", s.config, err));
    struct kl_buf shared, user;
    kl_buf_init(&shared, TEMPLATE_MAX * 2);
    kl_buf_init(&user, TEMPLATE_MAX * 2);
    enum kl_rc rc = normalize_templates(&s, &shared, &user, err);
    if (rc == KL_OK) {
        rc = store(c, &s, err);
    }
    kl_buf_deinit(&shared);
    kl_buf_deinit(&user);
    return rc;
}

size_t kl_cat_storage_tables(const struct kl_cat *cat, struct kl_slice id) {
    size_t n = 0;
    for (size_t i = 0; i < cat->n_tables; i++) {
        n += kl_slice_eq_str(id, cat->tables[i]->options.storage_id);
    }
    return n;
}

enum kl_rc kl_cat_drop_storage(struct kl_catalog *c, struct kl_slice id, struct kl_err *err) {
    const struct kl_cat *base = kl_catalog__base(c);
    if (!kl_cat_storage(base, id)) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%.*s' not found", KL_FMT(id));
    }
    if (kl_slice_eq_str(id, KL_CATALOG_STORAGE)) {
        return kl_fail(err, KL_E_EXEC, "Cannot drop storage '" KL_CATALOG_STORAGE "': it is built in");
    }
    size_t tables = kl_cat_storage_tables(base, id);
    if (tables > 0) {
        return kl_fail(err, KL_E_EXEC, "Cannot drop storage '%.*s': %zu table(s) still using it", KL_FMT(id), tables);
    }
    struct kl_catalog__key key;
    kl_catalog__key(&key, KL_META_STORAGE, id);
    kl_batch_del(c->batch, KL_CF_META, kl_catalog__key_view(&key));
    kl_catalog__cat_del_storage(kl_catalog__draft(c), id);
    return KL_OK;
}

void kl_catalog__add_local_storage(struct kl_cat *cat, int64_t created_us) {
    struct kl_storage s = {.id = KL_CATALOG_STORAGE,
        .name = "Local Filesystem",
        .description = "Files below the data directory",
        .type = "filesystem",
        .base_directory = "",
        .shared_template = DEFAULT_SHARED,
        .user_template = DEFAULT_USER,
        .created_us = created_us,
        .updated_us = created_us};
    struct kl_buf rec = {0};
    struct kl_catalog__storage *decoded;
    kl_catalog__storage_encode(&rec, &s);
    KL_MUST(kl_catalog__storage_decode(KL_S(KL_CATALOG_STORAGE), kl_buf_view(&rec), &decoded, NULL) == KL_OK);
    kl_buf_deinit(&rec);
    kl_catalog__cat_put_storage(cat, decoded);
}

/* Manages open storages, computes the paths of a partition's files, and serializes writes and removals of each path. */
#include "storage/files/storages.h"
#include "catalog/tag_map.h"
#include "object_store/write_check.h"
#include "parquet/row_copy.h"
#include "storage/files/copied_directory.h"
#include "storage/files/origins.h"
#include "storage/files/pinned_paths.h"
#include "storage/files/user_paths.h"
#include "storage/rpc/owner_key.h"
#include "storage/writer/shard_map.h"

#include <stdio.h>
#include <stdlib.h>

#define ATTEMPTS 5
#define KEY_BYTES 80

struct kl__open_storage {
    struct kl_engine *engine;
    char *base;                    /* the directory or URL */
    struct kl__open_storage *next; /* this and all following fields are protected by the registry's lock */
    char *id;
    int64_t updated_us; /* modification time of the storage's definition when it was opened */
    unsigned refs;      /* one reference per open handle, plus one for the registry's list while `current` is true */
    bool current;
    struct kl_object_store *blob;
    bool is_filesystem;
    bool marked; /* this cluster node has at some point created the marker file in the storage's directory */
};
struct claim {
    struct claim *next;
    const char *storage_id, *path; /* borrowed from the thread that has the exclusive right to this path */
};
struct kl__archive {
    pthread_mutex_t lock;
    pthread_cond_t released;
    struct kl__open_storage *open;
    struct claim *claims; /* list of the paths that threads are writing or removing; protected by lock */
    struct kl_map pinned; /* see pinned_paths.h; protected by lock */
};

/* ---- the records of storages that have a marker file (storage_marks.c) ----
 *
 *   Key:    KL_META_STORAGE_MARK u8 | id
 *   Value:  version u8 (1) */

static struct kl_slice record_key(struct kl_slice id, char key[KEY_BYTES]) {
    int n = snprintf(key, KEY_BYTES, "%c%.*s", KL_META_STORAGE_MARK, KL_FMT(id));
    KL_ASSERT(n < KEY_BYTES);
    return kl_slice(key, (size_t)n);
}

void kl__storage_set_marked(struct kl_batch *b, struct kl_slice id, bool is_marked) {
    char key[KEY_BYTES];
    if (is_marked) {
        kl_batch_put(b, KL_CF_META, record_key(id, key), KL_S("\x01"));
    } else {
        kl_batch_del(b, KL_CF_META, record_key(id, key));
    }
}

bool kl__storage_was_marked(struct kl_engine *e, const char *id) {
    struct kl_pinned found;
    char key[KEY_BYTES];
    bool marked =
        kl_kv_get(e->options.store, NULL, KL_CF_META, record_key(kl_slice_str(id), key), &found, NULL) == KL_OK;
    if (marked) {
        kl_pinned_release(&found);
    }
    return marked;
}

/* ---- opening storages ---- */

bool kl__is_local_directory(const struct kl_engine *e, const char *id) {
    return strcmp(id, "local") == 0 && (e->options.storage_dir != NULL || e->options.sharding.local_url == NULL);
}

struct kl_object_store_definition kl__storage_definition(const struct kl_engine *e, const struct kl_storage *s) {
    struct kl_object_store_definition d = {s->id, s->type, s->base_directory, s->credentials, s->config};
    if (kl__is_local_directory(e, s->id)) {
        d.base = d.base == NULL || d.base[0] == '\0' ? e->options.storage_dir : d.base;
    } else if (strcmp(s->id, "local") == 0) {
        d.base = e->options.sharding.local_url;
        d.type = kl_object_store_type_of_url(d.base);
        d.credentials = e->options.sharding.local_credentials;
        d.config = e->options.sharding.local_config;
    }
    return d;
}

bool kl__storage_is_directory(const struct kl_engine *e, const struct kl_storage *s) {
    return strcmp(kl__storage_definition(e, s).type, "filesystem") == 0;
}

const char *kl__storage_base(const struct kl_engine *e, const struct kl_storage *s) {
    return kl__storage_definition(e, s).base;
}

bool kl__storage_is_external(const struct kl_engine *e, const struct kl_storage *s) {
    return strcmp(s->id, "local") != 0 || kl_slice_str(e->options.sharding.local_url).len > 0;
}

/* Decrypts the storage's credentials, parses its configuration, and opens an object store client for it. */
static enum kl_rc open_blob(
    struct kl_engine *e, const struct kl_storage *s, struct kl_object_store **ret, struct kl_err *err) {
    struct kl_object_store_definition definition = kl__storage_definition(e, s);
    struct kl_object_store_config c;
    struct kl_arena arena;
    enum kl_rc rc = KL_OK;
    kl_arena_init(&arena, (size_t)1 << 20);
    if (s->credentials != NULL && strcmp(s->type, "filesystem") != 0) {
        struct kl_slice secret =
            kl_slice_str(e->options.credentials_secret != NULL ? e->options.credentials_secret : "");
        rc = secret.len > 0
                 ? kl_object_store_unseal(secret, s->id, s->credentials, &arena, &definition.credentials, err)
                 : kl_fail(err, KL_E_INVALID_CREDENTIALS,
                       "cannot open storage \"%s\" without storage.credentials_secret", s->id);
    }
    if (rc == KL_OK) {
        rc = kl_object_store_read_config(&definition, &arena, &c, err);
    }
    if (rc == KL_OK) {
        c.connect_timeout_ms = e->options.remote_connect_timeout_ms;
        c.stall_timeout_ms = e->options.remote_stall_timeout_ms;
        c.attempts = ATTEMPTS;
        /* The --check mode, which runs without writer threads, must not modify anything, so it does not use the
         * storage's marker file. */
        c.marker = e->writers != NULL ? s->id : NULL;
        rc = kl_object_store_open(&c, ret, err);
    }
    kl_arena_deinit(&arena);
    return rc;
}

/* Creates the marker file in this cluster node's own storage directory, which may initially be empty. This is done only
 * once, and is recorded by an empty file named marks/<id>-<creation time> in the data directory. Returns false on
 * failure. */
static bool mark_node_directory(struct kl_engine *e, const struct kl_storage *s, struct kl_object_store *blob) {
    struct kl_err ignored;
    if (e->options.data_dir == NULL || e->writers == NULL) {
        return false;
    }
    if (kl__has_other_groups(e) && kl__storage_was_marked(e, s->id)) {
        return true; /* all nodes share the directory, so a missing marker means that it is not mounted here */
    }

    /* Ignore the creation time of the storage `local`, because a newly added node has a different creation time for
     * that storage until the node restarts. */
    int64_t created_us = strcmp(s->id, "local") == 0 ? 0 : s->created_us;
    kl_autofree char *dir = kl_xprintf("%s/marks", e->options.data_dir);
    kl_autofree char *record_path = kl_xprintf("%s/%s-%lld", dir, s->id, (long long)created_us);
    return kl_path_exists(record_path) || (kl_object_store_create_marker(blob, s->id, &ignored) == KL_OK &&
                                              kl_dir_create(dir, 0700, &ignored) == KL_OK &&
                                              kl_file_write_atomic(record_path, KL_S(""), 0600, &ignored) == KL_OK);
}

/* Releases a reference, and closes the storage after the last one. The caller holds the lock. */
static void release_storage(struct kl__archive *a, struct kl__open_storage *s) {
    if (--s->refs > 0) {
        return;
    }
    struct kl__open_storage **at = &a->open;
    while (*at != s) {
        at = &(*at)->next;
    }
    *at = s->next;
    kl_object_store_close(s->blob);
    free(s->id);
    free(s->base);
    free(s);
}

/* Returns a new reference to the open handle of the storage, or NULL. Retires handles of outdated definitions. */
static struct kl__open_storage *find_storage(struct kl__archive *a, const struct kl_storage *s) {
    for (struct kl__open_storage *o = a->open, *next; o != NULL; o = next) {
        next = o->next;
        if (!o->current || strcmp(o->id, s->id) != 0) {
            continue;
        }
        if (o->updated_us == s->updated_us) {
            o->refs++;
            return o;
        }
        /* the definition has changed; callers that have the old handle keep it until they release it */
        o->current = false;
        release_storage(a, o);
    }
    return NULL;
}

static enum kl_rc check_write(void *ctx, struct kl_err *err) {
    const struct kl__open_storage *o = ctx;
    return kl__copied_check(o->engine, KL__INHERITED_STORAGE, kl_slice_str(o->base), err);
}

enum kl_rc kl__archive_open(struct kl_engine *e, const char *id, struct kl__open_storage **ret, struct kl_err *err) {
    struct kl__archive *a = e->archive.cold->archive;
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    const struct kl_storage *s = kl_cat_storage(cat, kl_slice_str(id));
    enum kl_rc rc = s != NULL ? KL_OK : kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", id);
    pthread_mutex_lock(&a->lock);
    struct kl__open_storage *o = rc == KL_OK ? find_storage(a, s) : NULL;
    if (rc == KL_OK && o == NULL) {
        struct kl_object_store *blob;
        rc = open_blob(e, s, &blob, err);
        if (rc == KL_OK) {
            o = kl_xcalloc(1, sizeof(*o));
            *o = (struct kl__open_storage){.engine = e,
                .base = kl_xstrdup(kl__storage_base(e, s)),
                .next = a->open,
                .id = kl_xstrdup(id),
                .updated_us = s->updated_us,
                .refs = 2,
                .current = true,
                .blob = blob,
                .is_filesystem = kl__storage_is_directory(e, s)};
            kl_object_store_set_write_check(blob, check_write, o);
            a->open = o;
        }
    }
    if (rc == KL_OK && o->is_filesystem && !o->marked && e->options.follows) {
        o->marked = mark_node_directory(e, s, o->blob);
    }
    pthread_mutex_unlock(&a->lock);
    kl_cat_release(cat);
    *ret = o;
    return rc;
}

struct kl_object_store *kl__archive_blob(struct kl__open_storage *s) {
    return s->blob;
}

const char *kl__archive_id(const struct kl__open_storage *s) { return s->id; }
bool kl__archive_is_filesystem(const struct kl__open_storage *s) { return s->is_filesystem; }

void kl__archive_close(struct kl_engine *e, struct kl__open_storage *s) {
    if (s != NULL) {
        struct kl__archive *a = e->archive.cold->archive;
        pthread_mutex_lock(&a->lock);
        release_storage(a, s);
        pthread_mutex_unlock(&a->lock);
        /* The caller may have deleted or replaced a file, whose bytes stay on the disk while it is open. */
        kl_parquet_close_files(e->archive.cold->files);
    }
}

struct kl__archive *kl__archive_new(void) {
    struct kl__archive *a = kl_xcalloc(1, sizeof(*a));
    pthread_mutex_init(&a->lock, NULL);
    pthread_cond_init(&a->released, NULL);
    return a;
}

void kl__archive_free(struct kl__archive *a) {
    if (a == NULL) {
        return;
    }
    while (a->open != NULL) {
        KL_ASSERT(a->open->refs == 1);
        release_storage(a, a->open);
    }
    kl_map_deinit(&a->pinned);
    pthread_cond_destroy(&a->released);
    pthread_mutex_destroy(&a->lock);
    free(a);
}

/* ---- claims ---- */

static struct claim **find_claim(struct kl__archive *a, const char *storage_id, const char *path) {
    struct claim **at = &a->claims;
    while (*at != NULL && (strcmp((*at)->path, path) != 0 || strcmp((*at)->storage_id, storage_id) != 0)) {
        at = &(*at)->next;
    }
    return at;
}

bool kl__archive_claim(struct kl_engine *e, const char *storage_id, const char *path, bool wait) {
    struct kl__archive *a = e->archive.cold->archive;
    pthread_mutex_lock(&a->lock);
    bool taken;
    while ((taken = *find_claim(a, storage_id, path) != NULL) && wait) {
        pthread_cond_wait(&a->released, &a->lock);
    }
    if (!taken) {
        struct claim *c = kl_xmalloc(sizeof(*c));
        *c = (struct claim){a->claims, storage_id, path};
        a->claims = c;
    }
    pthread_mutex_unlock(&a->lock);
    return !taken;
}

void kl__archive_release(struct kl_engine *e, const char *storage_id, const char *path) {
    struct kl__archive *a = e->archive.cold->archive;
    pthread_mutex_lock(&a->lock);
    struct claim **at = find_claim(a, storage_id, path), *c = *at;
    KL_ASSERT(c != NULL);
    *at = c->next;
    free(c);
    pthread_cond_broadcast(&a->released);
    pthread_mutex_unlock(&a->lock);
}

void kl__archive_set_pinned(struct kl_engine *e, struct kl_slice path, bool is_pinned) {
    struct kl__archive *a = e->archive.cold->archive;
    pthread_mutex_lock(&a->lock);
    if (is_pinned) {
        kl_map_put(&a->pinned, path, a);
    } else {
        kl_map_del(&a->pinned, path);
    }
    pthread_mutex_unlock(&a->lock);
}

bool kl__archive_is_pinned(struct kl_engine *e, struct kl_slice path) {
    struct kl__archive *a = e->archive.cold->archive;
    pthread_mutex_lock(&a->lock);
    bool is_pinned = kl_map_get(&a->pinned, path) != NULL;
    pthread_mutex_unlock(&a->lock);
    return is_pinned;
}

/* ---- file locations ---- */

enum kl_rc kl__archive_storage(struct kl_engine *e, const struct kl_table *t, struct kl_slice user,
    struct kl_arena *arena, const char **ret, struct kl_err *err) {
    struct kl_user u = {.storage_id = KL_SLICE_NONE};
    if (t->options.use_user_storage) {
        enum kl_rc rc = kl_user_get(e->options.store, user, arena, &u, err);
        KL_TRY(kl_ignore_missing(rc));
    }
    const char *id = u.storage_id.len > 0 ? u.storage_id.ptr : t->options.storage_id;
    *ret = kl_arena_printf(arena, "%s", kl_tag_storage_of_user(user, id));
    return *ret != NULL ? KL_OK : kl_fail_memory(err);
}

enum kl_rc kl__archive_partition_dir(struct kl_engine *e, const struct kl_storage *s, const struct kl_table *t,
    const struct kl_scope *scope, struct kl_buf *out, struct kl_err *err) {
    char alias[KL__OWNER_ALIAS_BYTES];
    struct kl_scope named = *scope;
    if (e->options.user_keys != NULL && t->type == KL_TABLE_USER) {
        KL_TRY(kl__owner_key(e, scope->user, &(struct kl_crypto_key){0}, err));
        KL_TRY(kl__owner_alias(e, scope->user, alias, err));
        if (alias[0] == '\0') {
            return kl_fail(err, KL_E_NOT_FOUND, "user \"%.*s\" was dropped", KL_FMT(scope->user));
        }
        named.user = kl_slice_str(alias);
    }
    char own[KL__OWN_DIRECTORY_BYTES];
    KL_TRY(kl__own_directory(e, own, err));
    kl_buf_puts(out, own);
    const char *template = t->type == KL_TABLE_USER ? s->user_template : s->shared_template;
    return kl__template_expand(template, t, &named, KL__SPELLING_CURRENT, out, err);
}

void kl__manifest_path(const char *path, char ret[KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST)]) {
    const char *name = strrchr(path, '/');
    snprintf(ret, KL_OBJECT_STORE_PATH_MAX + sizeof(KL__MANIFEST), "%.*s" KL__MANIFEST,
        name != NULL ? (int)(name + 1 - path) : 0, path);
}

void kl__archive_put_pattern(const char *template, const char *placeholder, struct kl_slice value, struct kl_buf *out) {
    for (const char *p = template; *p != '\0' && strcmp(p, "/") != 0; p = *p == '{' ? strchr(p, '}') + 1 : p + 1) {
        if (*p == '{' && strncmp(p, placeholder, strlen(placeholder)) != 0) {
            kl_buf_putc(out, '*');
            continue;
        }
        const struct kl_slice literal = *p == '{' ? value : kl_slice(p, 1);
        for (size_t i = 0; i < literal.len; i++) {
            kl_buf_puts(out, strchr("*?[\\", literal.ptr[i]) != NULL ? "\\" : "");
            kl_buf_putc(out, literal.ptr[i]);
        }
    }
    kl_buf_putc(out, '\0');
}

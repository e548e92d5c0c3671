/* Empties one directory of an erased user.
 *
 * The files that the user's records named are already deleted, so the directory is usually empty. Whatever remains is
 * either left over from a crash or a lost shard, or is not the user's. A *namesake* is another account whose bare
 * spelling (user_paths.h) leads to the same directory. */
#include "auth/auth.h"
#include "storage/files/erased_files.h"
#include "storage/files/recorded_files.h"
#include "storage/files/user_paths.h"
#include "storage/writer/shard_map.h"

#include <stdlib.h>
#include <sys/stat.h>

#define OBJECTS_MAX 10000000

struct namesake {
    struct kl_scope scope;
    const char *path; /* its spelling of the directory */
};

struct directory {
    struct kl__file_erasure *erasure;
    const struct kl__user_directory *of;
    struct kl_object_store *store;
    const char *path;
    bool is_azure;
    struct kl_arena arena;
    /* These sets have paths relative to the directory. */
    struct kl_map objects;
    struct kl_map reserved; /* the directories of backups and keyrings */
    struct kl_map named;    /* the files that the namesakes' records name */
    struct namesake *namesakes;
    size_t n_namesakes, cap_namesakes;
};

static void directory_deinit(struct directory *d) {
    kl_arena_deinit(&d->arena);
    kl_map_deinit(&d->objects);
    kl_map_deinit(&d->reserved);
    kl_map_deinit(&d->named);
    free(d->namesakes);
}

bool kl__storage_trims_dots(struct kl_engine *e, const struct kl_storage *s) {
    return strcmp(kl__storage_definition(e, s).type, "azure") == 0;
}

enum kl_rc kl__erase_versions(struct kl__file_erasure *x, struct kl_object_store_purge *purge, struct kl_err *err) {
    struct kl__open_storage *o;
    KL_TRY(kl__archive_open(x->engine, x->storage->id, &o, err));
    enum kl_rc rc = kl_object_store_purge(kl__archive_blob(o), purge, x->until, err);
    kl__archive_close(x->engine, o);
    x->may_remain |= purge->result != KL_VERSIONS_NONE;
    return rc;
}

/* Appends the directory of the user with this scope, and a NUL byte. */
static enum kl_rc put_path(const struct kl__user_directory *of, const struct kl_scope *scope,
    enum kl__spelling spelling, struct kl_buf *out, struct kl_err *err) {
    kl_buf_puts(out, of->prefix);
    KL_TRY(kl__template_expand(of->template, of->table, scope, spelling, out, err));
    kl_buf_putc(out, '\0');
    return out->failed ? kl_fail_memory(err) : KL_OK;
}

/* ---- backups and keyrings ---- */

/* Records a listed object, and reserves its directory if it belongs to a backup or a keyring. */
static enum kl_rc add_object(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct directory *d = ctx;
    const char *path = item->path + strlen(d->path), *slash = strrchr(path, '/');
    const char *name = slash != NULL ? slash + 1 : path;
    if (d->objects.count == OBJECTS_MAX) {
        return kl_fail(err, KL_E_TOO_LARGE, "a user's directory contains more than %d objects", OBJECTS_MAX);
    }
    kl_map_put(&d->objects, kl_slice_str(path), d);

    /* A user cannot choose these names, because that of an upload begins with its id. */
    bool is_backup = strcmp(name, "backup.json") == 0 || strcmp(name, "backup.json.partial") == 0;
    bool is_keyring = strspn(name, "0123456789abcdef") == 16 && strcmp(name + 16, ".root") == 0;
    if (is_backup || is_keyring) {
        kl_map_put(&d->reserved, kl_slice(path, (size_t)(name - path)), d);
    }
    return KL_OK;
}

static bool is_reserved(const struct directory *d, struct kl_slice path) {
    for (size_t len = 0; d->reserved.count > 0 && len < path.len; len++) {
        if ((len == 0 || path.ptr[len - 1] == '/') && kl_map_get(&d->reserved, kl_slice_head(path, len)) != NULL) {
            return true;
        }
    }
    return false;
}

static bool is_unreserved(void *ctx, const char *path) {
    const struct directory *d = ctx;
    return !is_reserved(d, kl_slice_str(path + strlen(d->path)));
}

/* ---- namesakes ---- */

static bool is_ascii(struct kl_slice s) {
    size_t n = 0;
    while (n < s.len && (unsigned char)s.ptr[n] < 0x80) {
        n++;
    }
    return n == s.len;
}

static struct kl_slice without_final_dots(struct kl_slice s) {
    while (s.len > 0 && (s.ptr[s.len - 1] == '.' || s.ptr[s.len - 1] == ' ')) {
        s.len--;
    }
    return s;
}

static bool is_same_directory(const struct directory *d, const char *other) {
    if (d->is_azure) {
        kl_autofree char *a = kl_xstrdup(d->path), *b = kl_xstrdup(other);
        kl__path_trim_dots(a);
        kl__path_trim_dots(b);
        return strcmp(a, b) == 0;
    }
    const char *base = kl__storage_base(d->erasure->engine, d->erasure->storage);
    kl_autofree char *a = kl_xprintf("%s/%s", base, d->path), *b = kl_xprintf("%s/%s", base, other);
    struct stat sa, sb;
    return stat(a, &sa) == 0 && stat(b, &sb) == 0 && sa.st_dev == sb.st_dev && sa.st_ino == sb.st_ino;
}

/* Adds an account to d->namesakes if its bare spelling leads to the directory. */
static enum kl_rc add_if_namesake(void *ctx, const struct kl_user *u) {
    struct directory *d = ctx;
    const struct kl_slice user = d->of->scope.user;
    /* Case folding can also turn another character into ASCII, as "ss" for a sharp s. */
    bool is_similar =
        kl_slice_ieq(without_final_dots(user), without_final_dots(u->id)) || !is_ascii(user) || !is_ascii(u->id);
    if (!is_similar || kl_slice_eq(user, u->id)) {
        return KL_OK;
    }

    kl_auto_buf path = {0};
    struct namesake n = {.scope = {kl_shard_of_user(u->id, d->erasure->engine->user_shards), KL_SCOPE_USER, u->id}};
    KL_TRY(put_path(d->of, &n.scope, KL__SPELLING_BARE, &path, NULL));
    if (!is_same_directory(d, path.data)) {
        return KL_OK;
    }
    n.scope.user = kl_arena_dup(&d->arena, u->id);
    n.path = kl_arena_printf(&d->arena, "%s", path.data);
    KL_TRY_ALLOC(n.scope.user.ptr != NULL && n.path != NULL, NULL);
    KL_GROW(d->namesakes, d->cap_namesakes, d->n_namesakes + 1);
    d->namesakes[d->n_namesakes++] = n;
    return KL_OK;
}

/* Finds the namesakes. On a disk, that reads all accounts, so it is skipped for an empty directory. */
static enum kl_rc find_namesakes(struct directory *d, struct kl_err *err) {
    struct kl_engine *e = d->erasure->engine;
    if (!d->is_azure) {
        bool may_have_any = kl__storage_is_directory(e, d->erasure->storage) && d->objects.count > 0;
        return may_have_any ? kl_user_each(e->options.store, add_if_namesake, d, err) : KL_OK;
    }

    /* No id contains "..", so there is only one candidate. */
    const struct kl_slice user = d->of->scope.user;
    kl_autofree char *other = user.ptr[user.len - 1] == '.' ? kl_xprintf("%.*s", (int)user.len - 1, user.ptr)
                                                            : kl_xprintf("%.*s.", KL_FMT(user));
    struct kl_user u;
    if (kl_user_id_check(kl_slice_str(other), NULL) != KL_OK) {
        return KL_OK;
    }
    enum kl_rc rc = kl_user_get(e->options.store, kl_slice_str(other), &d->arena, &u, err);
    return rc == KL_OK ? add_if_namesake(d, &u) : kl_ignore_missing(rc);
}

static void add_named(void *ctx, const struct kl__recorded_file *f) {
    struct directory *d = ctx;
    for (const struct namesake *n = d->namesakes; n != d->namesakes + d->n_namesakes; n++) {
        size_t len = strlen(n->path);
        if (kl_slice_eq_str(f->storage_id, d->erasure->storage->id) && f->directory_len >= len &&
            kl_slice_starts_with(f->path, kl_slice(n->path, len))) {
            kl_autofree char *manifest =
                kl_xprintf("%.*s" KL__MANIFEST, (int)(f->directory_len - len), f->path.ptr + len);
            kl_map_put(&d->named, kl_slice_from(f->path, len), d);
            kl_map_put(&d->named, kl_slice_str(manifest), d);
        }
    }
}

/* Adds the files that the namesakes' records name to d->named. */
static enum kl_rc read_named(struct directory *d, struct kl_err *err) {
    struct kl_engine *e = d->erasure->engine;
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    for (const struct namesake *n = d->namesakes; n != d->namesakes + d->n_namesakes; n++) {
        for (size_t i = 0; i < kl_cat_n_tables(cat); i++) {
            KL_TRY(kl__recorded_files_each(e, &n->scope, kl_cat_table_at(cat, i)->id, add_named, d, err));
        }
    }
    return KL_OK;
}

/* Returns true if this node has the current records of all namesakes. */
static bool knows_namesakes(const struct directory *d) {
    struct kl_engine *e = d->erasure->engine;
    for (const struct namesake *n = d->namesakes; n != d->namesakes + d->n_namesakes; n++) {
        if (e->follows || !kl__owns_shard(e, n->scope.shard)) {
            return false;
        }
    }
    return true;
}

/* Returns the spelling of the directory in which a namesake creates files, or NULL if none does. */
static const char *path_in_use(const struct directory *d) {
    for (const struct namesake *n = d->namesakes; n != d->namesakes + d->n_namesakes; n++) {
        if (kl__user_is_plain(n->scope.user)) {
            return n->path;
        }
    }
    return NULL;
}

/* ---- deleting ---- */

/* Deletes a listed object unless a namesake's record names it. The claim waits for a flush that has written the file
 * but not yet committed its record. */
static enum kl_rc delete_unless_named(struct directory *d, struct kl_slice object, struct kl_err *err) {
    struct kl__file_erasure *x = d->erasure;
    const char *in_use = path_in_use(d);
    kl_autofree char *path = kl_xprintf("%s%.*s", in_use != NULL ? in_use : d->path, KL_FMT(object));
    kl__archive_claim(x->engine, x->storage->id, path, true);
    enum kl_rc rc = in_use != NULL ? read_named(d, err) : KL_OK;
    if (rc == KL_OK && kl_map_get(&d->named, object) == NULL) {
        rc = kl_object_store_delete(d->store, path, x->until, err);
    }
    kl__archive_release(x->engine, x->storage->id, path);
    return rc;
}

/* Deletes the objects that are neither reserved nor a namesake's. */
static enum kl_rc delete_selectively(struct directory *d, struct kl_err *err) {
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(&d->objects, &it)) != NULL;) {
        const struct kl_slice object = kl_slice(en->key, en->key_len);
        if (is_reserved(d, object) || kl_map_get(&d->named, object) != NULL) {
            continue;
        }
        if (knows_namesakes(d) && !(d->of->is_unrecorded && d->n_namesakes > 0)) {
            KL_TRY(delete_unless_named(d, object, err));
        } else {
            d->erasure->may_remain = true;
        }
    }
    return KL_OK;
}

/* Empties one spelling of the directory. */
static enum kl_rc erase_path(struct kl__file_erasure *x, const struct kl__user_directory *of,
    struct kl_object_store *store, const char *path, struct kl_err *err) {
    __attribute__((cleanup(directory_deinit))) struct directory d = {
        .erasure = x, .of = of, .store = store, .path = path};
    d.is_azure = kl__storage_trims_dots(x->engine, x->storage);
    kl_arena_init(&d.arena, 0);
    KL_TRY(kl_object_store_list(store, path, &(struct kl_object_store_visitor){add_object, &d}, x->until, err));

    bool has_suffix = strstr(path, KL__USER_SUFFIX) != NULL;
    KL_TRY(has_suffix ? KL_OK : find_namesakes(&d, err));
    KL_TRY(read_named(&d, err));
    bool is_shared = d.named.count > 0 || (of->is_unrecorded && d.n_namesakes > 0) || path_in_use(&d) != NULL ||
                     !knows_namesakes(&d);
    if (is_shared || d.reserved.count > 0) {
        KL_TRY(delete_selectively(&d, err));
    } else if (d.objects.count > 0 || d.is_azure || has_suffix || kl__user_is_plain(of->scope.user)) {
        /* This also removes empty directories and temporary files. It is skipped where a namesake that was not searched
         * for could be writing its first file. */
        KL_TRY(kl_object_store_delete_prefix(store, path, NULL, x->until, err));
    }

    /* No record shows whether an old version is the user's or a namesake's. */
    struct kl_object_store_purge purge = {.prefix = path, .selects = is_unreserved, .ctx = &d, .is_dry_run = is_shared};
    return kl__erase_versions(x, &purge, err);
}

enum kl_rc kl__erase_directory(struct kl__file_erasure *x, const struct kl__user_directory *d, struct kl_err *err) {
    kl_auto_buf current = {0}, bare = {0};
    struct kl__open_storage *o;
    KL_TRY(put_path(d, &d->scope, KL__SPELLING_CURRENT, &current, err));
    KL_TRY(put_path(d, &d->scope, KL__SPELLING_BARE, &bare, err));
    kl_autofree char *trimmed = kl_xstrdup(bare.data);
    if (kl__storage_trims_dots(x->engine, x->storage) && !kl__user_is_plain(d->scope.user)) {
        kl__path_trim_dots(trimmed);
    }

    const char *const paths[] = {current.data, bare.data, trimmed};
    KL_TRY(kl__archive_open(x->engine, x->storage->id, &o, err));
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; rc == KL_OK && i < KL_LEN(paths); i++) {
        if (i == 0 || strcmp(paths[i], paths[i - 1]) != 0) {
            rc = erase_path(x, d, kl__archive_blob(o), paths[i], err);
        }
    }
    kl__archive_close(x->engine, o);
    return rc;
}

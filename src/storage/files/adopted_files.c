#include "storage/files/adopted_files.h"
#include "storage/files/storage_token.h"
#include "storage/files/user_paths.h"
#include "storage/rpc/owner_key.h"

#include <fnmatch.h>

struct sweep {
    struct kl_object_store *blob;
    const struct kl__inherited *inherited;
    struct kl__file_erasure *erasure;
    const char *pattern;          /* matches the directories of the partitions, after the origin's own directory */
    const struct kl_map *skipped; /* directories that do not match; may be NULL */
};

bool kl__is_partition_file(const char *path) {
    static const char *const names[] = {"batch-*.parquet", KL__MANIFEST, "files/*", "f[0-9]*/*"};
    for (size_t i = 0; i < KL_LEN(names); i++) {
        if (fnmatch(names[i], path, FNM_PATHNAME) == 0) {
            return true;
        }
    }
    return false;
}

/* Returns true if the object is a file of a matching partition. */
static bool is_matching(void *ctx, const char *object) {
    const struct sweep *x = ctx;
    const char *path = object + strlen(x->inherited->name), *rest = path;
    if (kl_slice_starts_with(kl_slice_str(path), KL_S(KL__OWN_DIRECTORY)) ||
        fnmatch(x->pattern, path, FNM_PATHNAME | FNM_LEADING_DIR) != 0) {
        return false;
    }

    /* Skip as many components as the pattern has. */
    for (const char *p = x->pattern; p != NULL; p = strchr(p + 1, '/')) {
        rest = strchrnul(rest, '/');
        rest += *rest == '/';
    }
    const struct kl_slice directory = kl_slice(object, (size_t)(rest - object));
    return kl__is_partition_file(rest) && (x->skipped == NULL || kl_map_get(x->skipped, directory) == NULL);
}

static enum kl_rc delete_if_matching(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    const struct sweep *x = ctx;
    return is_matching(ctx, item->path) ? kl_object_store_delete(x->blob, item->path, x->erasure->until, err) : KL_OK;
}

/* Deletes the files of the partitions for which a placeholder of the template has this path component as its value. */
static enum kl_rc sweep_partitions(
    struct sweep x, const char *template, const char *placeholder, struct kl_slice value, struct kl_err *err) {
    kl_auto_buf pattern = {0};
    kl__archive_put_pattern(template, placeholder, value, &pattern);
    KL_TRY_ALLOC(!pattern.failed, err);

    /* List only the deepest directory that the pattern names without a wildcard or an escape. */
    size_t literal = strcspn(pattern.data, "*\\");
    const char *slash = memrchr(pattern.data, '/', literal);
    int len = slash != NULL ? (int)(slash + 1 - pattern.data) : 0;
    kl_autofree char *prefix = kl_xprintf("%s%.*s", x.inherited->name, len, pattern.data);
    x.pattern = pattern.data;

    /* In this database's own location, the pattern can also match the files of other owners, so it only searches. */
    const bool is_own = x.inherited->origin.state == KL__ORIGIN_SELF;
    if (!is_own) {
        const struct kl_object_store_visitor visitor = {delete_if_matching, &x};
        KL_TRY(kl_ignore_missing(kl_object_store_list(x.blob, prefix, &visitor, x.erasure->until, err)));
    }
    struct kl_object_store_purge purge = {.prefix = prefix, .selects = is_matching, .ctx = &x, .is_dry_run = is_own};
    return kl__erase_versions(x.erasure, &purge, err);
}

/* Deletes the files and exports of one spelling of a user's id or alias from one location. */
static enum kl_rc sweep_user(struct sweep x, struct kl_slice name, enum kl__spelling spelling, struct kl_err *err) {
    kl_auto_buf user = {0};
    kl__user_path_put(name, spelling, &user);
    KL_ASSERT(user.len > 0 && !user.failed);
    KL_TRY(sweep_partitions(x, x.inherited->user_template, "{userId}", kl_buf_view(&user), err));
    if (x.inherited->origin.state == KL__ORIGIN_SELF) {
        return KL_OK;
    }

    kl_autofree char *exports = kl_xprintf("%s" KL__EXPORTS "%.*s/", x.inherited->name, KL_FMT(kl_buf_view(&user)));
    KL_TRY(kl_object_store_delete_prefix(x.blob, exports, NULL, x.erasure->until, err));
    return kl__erase_versions(x.erasure, &(struct kl_object_store_purge){.prefix = exports}, err);
}

/* Deletes the files of the users and of the restored SHARED tables from one inherited location. */
static enum kl_rc sweep_location(
    struct sweep x, const struct kl__inheritance *h, const struct kl_map *names, struct kl_err *err) {
    const bool is_azure = kl__storage_trims_dots(x.erasure->engine, x.erasure->storage);
    const struct kl_map_entry *en;
    for (size_t it = 0; (en = kl_map_next(names, &it)) != NULL;) {
        const struct kl_slice name = kl_slice(en->key, en->key_len);
        KL_TRY(sweep_user(x, name, KL__SPELLING_CURRENT, err));
        KL_TRY(kl__user_is_plain(name) ? KL_OK : sweep_user(x, name, KL__SPELLING_BARE, err));
        if (is_azure && name.len > 1 && name.ptr[name.len - 1] == '.') { /* Azure has dropped that dot */
            KL_TRY(sweep_user(x, kl_slice_head(name, name.len - 1), KL__SPELLING_BARE, err));
        }
    }
    for (const struct kl__inherited *ns = h->all; ns < h->all + h->n; ns++) {
        if (ns->kind == KL__INHERITED_NAMESPACE && ns->origin.id == x.inherited->origin.id &&
            ns->origin.state != KL__ORIGIN_SELF) {
            KL_TRY(sweep_partitions(x, x.inherited->shared_template, "{namespace}", kl_slice_str(ns->name), err));
        }
    }
    return KL_OK;
}

static bool provides(const struct kl_engine *e, const struct kl_storage *s, const struct kl__inherited *x) {
    return kl__storage_is_external(e, s) && strcmp(kl__storage_base(e, s), x->location) == 0;
}

bool kl__inherited_is_owned(const struct kl_engine *e, const struct kl_storage *s, const struct kl__inherited *x) {
    bool may_change = x->origin.state == KL__ORIGIN_SELF || kl__origin_is_gone(&x->origin);
    return x->kind == KL__INHERITED_STORAGE && may_change && provides(e, s, x);
}

const struct kl_storage *kl__inherited_storage(
    const struct kl_engine *e, const struct kl_cat *cat, const struct kl__inherited *x) {
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        if (provides(e, kl_cat_storage_at(cat, i), x)) {
            return kl_cat_storage_at(cat, i);
        }
    }
    return NULL;
}

enum kl_rc kl__erase_adopted_files(struct kl__file_erasure *erasure, const struct kl_map *names, struct kl_err *err) {
    struct kl_engine *e = erasure->engine;
    const struct kl_storage *s = erasure->storage;
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(e, &h, err));
    for (const struct kl__inherited *x = h.all; names->count > 0 && x < h.all + h.n; x++) {
        if (!kl__inherited_is_owned(e, s, x)) {
            continue;
        }
        struct kl__open_storage *o;
        KL_TRY(kl__archive_open(e, s->id, &o, err));
        const struct sweep sweep = {.blob = kl__archive_blob(o), .inherited = x, .erasure = erasure};
        enum kl_rc rc = sweep_location(sweep, &h, names, err);
        kl__archive_close(e, o);
        KL_TRY(rc);
    }
    return KL_OK;
}

static bool is_former_layout(const struct kl__file_erasure *erasure, const struct kl__inherited *x) {
    return x->origin.state == KL__ORIGIN_SELF && kl__inherited_is_owned(erasure->engine, erasure->storage, x);
}

/* Empties the directories of a user's names in the storage's former layouts, for the tables that exist. */
static enum kl_rc erase_former_layouts(
    struct kl__file_erasure *erasure, const struct kl_scope *user, const struct kl_map *names, struct kl_err *err) {
    kl_auto_cat *cat = kl_catalog_acquire(erasure->engine->options.catalog);
    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(erasure->engine, &h, err));
    for (const struct kl__inherited *x = h.all; x < h.all + h.n; x++) {
        for (size_t i = 0; is_former_layout(erasure, x) && i < kl_cat_n_tables(cat); i++) {
            struct kl__user_directory d = {x->name, x->user_template, kl_cat_table_at(cat, i), *user, false};
            const struct kl_map_entry *en;
            for (size_t it = 0; d.table->type == KL_TABLE_USER && (en = kl_map_next(names, &it)) != NULL;) {
                d.scope.user = kl_slice(en->key, en->key_len);
                KL_TRY(kl__erase_directory(erasure, &d, err));
            }
        }
    }
    return KL_OK;
}

enum kl_rc kl__search_shared_versions(
    struct kl__file_erasure *erasure, const struct kl_map *skipped, struct kl_err *err) {
    char own[KL__OWN_DIRECTORY_BYTES];
    KL_TRY(kl__own_directory(erasure->engine, own, err));
    const struct kl__inherited current = {.origin.state = KL__ORIGIN_SELF, .name = own};
    struct sweep sweep = {.inherited = &current, .erasure = erasure, .skipped = skipped};
    KL_TRY(sweep_partitions(sweep, erasure->storage->shared_template, "{userId}", KL_S(""), err));

    kl__auto_inheritance h;
    KL_TRY(kl__inheritance_read(erasure->engine, &h, err));
    for (sweep.inherited = h.all; sweep.inherited < h.all + h.n; sweep.inherited++) {
        if (is_former_layout(erasure, sweep.inherited)) {
            KL_TRY(sweep_partitions(sweep, sweep.inherited->shared_template, "{userId}", KL_S(""), err));
        }
    }
    return KL_OK;
}

enum kl_rc kl__erase_user_files(struct kl__file_erasure *erasure, const struct kl_scope *user, struct kl_err *err) {
    kl_auto_map names = {0};
    KL_TRY(kl__token_check(erasure->engine, erasure->storage->id, err)); /* the other server may still have the user */
    KL_TRY(kl__archive_remove_user(erasure, user, err));
    KL_TRY(kl__owner_aliases(erasure->engine, user->user, &names, err));
    kl_map_put(&names, user->user, erasure);
    KL_TRY(erase_former_layouts(erasure, user, &names, err));
    return kl__erase_adopted_files(erasure, &names, err);
}

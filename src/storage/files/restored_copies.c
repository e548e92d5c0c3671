#include "storage/files/restored_copies.h"
#include "object_store/directories.h"
#include "storage/files/origins.h"

#include <stdlib.h>

#define DIRECTORIES_MAX 64 /* further ones in a storage are reported when these have been deleted */

struct listing {
    bool is_current; /* no later search has failed */
    size_t n;
    char directories[DIRECTORIES_MAX][KL__OWN_DIRECTORY_BYTES];
};
struct kl__restored_copies {
    pthread_mutex_t lock;
    struct kl_map listings; /* maps a storage's base to its listing, which it owns; protected by lock */
};

struct kl__restored_copies *kl__restored_copies_new(void) {
    struct kl__restored_copies *c = kl_xcalloc(1, sizeof(*c));
    pthread_mutex_init(&c->lock, NULL);
    return c;
}

void kl__restored_copies_free(struct kl__restored_copies *c) {
    const struct kl_map_entry *entry;
    for (size_t it = 0; (entry = kl_map_next(&c->listings, &it)) != NULL;) {
        free(entry->value);
    }
    kl_map_deinit(&c->listings);
    pthread_mutex_destroy(&c->lock);
    free(c);
}

static enum kl_rc add_directory(void *ctx, const struct kl_object_store_item *item, struct kl_err *err) {
    struct listing *l = ctx;
    kl__directory_of(strtoull(item->path + strlen(KL__OWN_DIRECTORY), NULL, 16), l->directories[l->n]);
    l->n += strcmp(item->path, l->directories[l->n]) == 0; /* no database has created any other name */
    return l->n < DIRECTORIES_MAX ? KL_OK : KL_E_END;
}

enum kl_rc kl__restored_copies_refresh(
    struct kl_engine *e, const struct kl_storage *s, const struct kl_deadline *until, struct kl_err *err) {
    if (!kl__storage_is_external(e, s)) {
        return KL_OK;
    }
    struct kl__open_storage *o;
    KL_TRY(kl__archive_open(e, s->id, &o, err));
    kl_autofree struct listing *l = kl_xcalloc(1, sizeof(*l));
    const struct kl_object_store_visitor v = {add_directory, l};
    enum kl_rc rc = kl_object_store_list_directories(kl__archive_blob(o), KL__OWN_DIRECTORY, &v, until, err);
    kl__archive_close(e, o);
    KL_TRY(rc);
    l->is_current = true;

    struct kl__restored_copies *c = kl__restored_copies_of(e);
    pthread_mutex_lock(&c->lock);
    l = kl_map_put(&c->listings, kl_slice_str(kl__storage_base(e, s)), l); /* the previous listing is freed */
    pthread_mutex_unlock(&c->lock);
    return KL_OK;
}

void kl__restored_copies_set_searched(struct kl_engine *e, const struct kl_storage *s, bool is_searched) {
    struct kl__restored_copies *c = kl__restored_copies_of(e);
    if (!kl__storage_is_external(e, s)) {
        return;
    }
    const struct kl_slice base = kl_slice_str(kl__storage_base(e, s));
    pthread_mutex_lock(&c->lock);
    struct listing *l = kl_map_get(&c->listings, base);
    if (l == NULL) {
        l = kl_xcalloc(1, sizeof(*l));
        kl_map_put(&c->listings, base, l);
    }
    l->is_current = is_searched;
    pthread_mutex_unlock(&c->lock);
}

bool kl__restored_copies_is_searched(struct kl_engine *e, const struct kl_storage *s) {
    struct kl__restored_copies *c = kl__restored_copies_of(e);
    if (!kl__storage_is_external(e, s)) {
        return true;
    }
    pthread_mutex_lock(&c->lock);
    const struct listing *l = kl_map_get(&c->listings, kl_slice_str(kl__storage_base(e, s)));
    bool is_searched = l != NULL && l->is_current;
    pthread_mutex_unlock(&c->lock);
    return is_searched;
}

/* Returns true if the directory belongs to this database, to an origin, or to a database that an origin has adopted.
 * A copy remains one if its backup is restored here, until it is adopted. */
static bool is_known(const struct kl__inheritance *h, uint64_t own_id, const char *directory) {
    char known[KL__OWN_DIRECTORY_BYTES];
    for (const struct kl__inherited *x = h->all; x < h->all + h->n; x++) {
        if (x->origin.is_copy && !kl__origin_is_gone(&x->origin)) {
            continue;
        }
        kl__directory_of(x->origin.id, known);
        if (strcmp(directory, known) == 0 || (x->kind == KL__INHERITED_STORAGE && strcmp(directory, x->name) == 0)) {
            return true;
        }
    }
    kl__directory_of(own_id, known);
    return strcmp(directory, known) == 0;
}

void kl__restored_copies_each(struct kl_engine *e, kl__visit_restored_copy *visit, void *ctx) {
    kl__auto_inheritance h;
    uint64_t own_id;
    struct kl_err err = {0};
    if (kl__inheritance_read(e, &h, &err) != KL_OK || kl__database_id(e, &own_id, &err) != KL_OK) {
        return; /* an operator might delete a directory that is reported by mistake */
    }

    struct kl__restored_copies *c = kl__restored_copies_of(e);
    kl_auto_cat *cat = kl_catalog_acquire(e->options.catalog);
    kl_auto_map seen = {0};
    pthread_mutex_lock(&c->lock);
    for (size_t i = 0; i < kl_cat_n_storages(cat); i++) {
        const struct kl_slice base = kl_slice_str(kl__storage_base(e, kl_cat_storage_at(cat, i)));
        struct listing *l = base.len > 0 ? kl_map_get(&c->listings, base) : NULL;
        if (l == NULL || kl_map_put(&seen, base, l) != NULL) {
            continue;
        }
        const char *slash = base.ptr[base.len - 1] == '/' ? "" : "/";
        for (size_t j = 0; j < l->n; j++) {
            if (!is_known(&h, own_id, l->directories[j])) {
                kl_autofree char *location = kl_xprintf("%.*s%s%s", KL_FMT(base), slash, l->directories[j]);
                visit(ctx, location);
            }
        }
    }
    pthread_mutex_unlock(&c->lock);
}

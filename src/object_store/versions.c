/* Deletes the noncurrent versions of objects. A plain DELETE does not remove the data from these buckets:
 *
 *   S3      With versioning, it adds a delete marker. Source: "Working with delete markers".
 *   B2      It speaks S3, and always keeps versions. Source: Backblaze, "Introduction to the S3-Compatible API".
 *   Azure   With versioning, the current version becomes a previous one. With soft delete, even a deleted version is
 *           retained. Sources: "Blob versioning", and "List Blobs" in the REST reference.
 *   Google  Soft delete retains objects for seven days by default, and nothing can delete them earlier. Source: Cloud
 *           Storage, "Soft delete".
 *
 * A purge lists the versions, deletes them, and lists them again, because a successful DELETE does not prove that the
 * data is gone. Each listing is complete before the first deletion, because its page tokens name versions. */
#include "object_store/versions.h"
#include "base/json.h"
#include "object_store/internal.h"

#include <stdlib.h>

#define TARGET "blob"
#define VERSIONS_MAX 1000000

enum version_kind {
    CURRENT,
    NONCURRENT,
    UNLABELED, /* the listing does not say whether it is current */
    MARKER,    /* S3's delete marker, which has no data */
    RETAINED,  /* no request can delete it */
};
struct version {
    enum version_kind kind;
    const char *path, *id;
};

/* The selected versions of one listing, other than the current ones. */
struct versions {
    struct kl_object_store *store;
    struct kl_object_store_purge *purge;
    const struct kl_deadline *until;
    char *prefix; /* owned; includes the store's key prefix */
    struct version *all;
    size_t n, cap;
    struct kl_arena strings;
    struct kl_arena page; /* the strings of the last page, including `next` */
    const char *next[2];  /* tokens of the next page; next[0] is NULL on the first page and after the last */
    int rejection;        /* status with which the store has rejected the last request, or 0 */
};

static void versions_init(
    struct versions *v, struct kl_object_store *b, struct kl_object_store_purge *p, const struct kl_deadline *until) {
    *v = (struct versions){.store = b, .purge = p, .until = until};
    v->prefix = kl_xprintf("%s%s", b->key_prefix, p->prefix);
    kl_arena_init(&v->strings, 0);
    kl_arena_init(&v->page, 0);
}

static void versions_deinit(struct versions *v) {
    free(v->prefix);
    free(v->all);
    kl_arena_deinit(&v->strings);
    kl_arena_deinit(&v->page);
}

#define scoped_versions __attribute__((cleanup(versions_deinit))) struct versions
#define scoped_response __attribute__((cleanup(kl_object_store__response_deinit))) struct kl_object_store__response

/* Sends a request, and sets v->rejection. */
static enum kl_rc send_request(
    struct versions *v, struct kl_object_store__request *r, struct kl_object_store__response *a, struct kl_err *err) {
    kl_object_store__response_init(a);
    enum kl_rc rc = kl_object_store__send(v->store, r, a, v->until, err);
    v->rejection = rc != KL_OK && kl_object_store__is_rejection(a) ? a->status : 0;
    return rc;
}

/* ---- listing ---- */

static enum kl_rc fail_listing(struct kl_err *err) {
    return kl_fail(err, KL_E_IO, "cannot parse the object store's listing of versions");
}

/* Records a listed version, unless it is current or the purge does not select it. */
static enum kl_rc add_version(
    struct versions *v, enum version_kind kind, const char *key, const char *id, struct kl_err *err) {
    if (key == NULL || strncmp(key, v->prefix, strlen(v->prefix)) != 0) {
        return fail_listing(err);
    }
    const char *path = key + strlen(v->store->key_prefix);
    if (kind == CURRENT || (v->purge->is_object && strcmp(key, v->prefix) != 0) ||
        (v->purge->selects != NULL && !v->purge->selects(v->purge->ctx, path))) {
        return KL_OK;
    }
    if (v->n == VERSIONS_MAX) {
        v->purge->result = KL_VERSIONS_REMAIN;
        return KL_OK;
    }

    /* A DELETE without an id would remove the current version. */
    bool has_id = id != NULL && id[0] != '\0';
    const struct version x = {has_id ? kind : RETAINED, kl_arena_printf(&v->strings, "%s", path),
        kl_arena_printf(&v->strings, "%s", has_id ? id : "")};
    KL_TRY_ALLOC(x.path != NULL && x.id != NULL, err);
    KL_GROW(v->all, v->cap, v->n + 1);
    v->all[v->n++] = x;
    return KL_OK;
}

/* Returns the text of the first element with this name, or NULL if it is missing or empty. */
static const char *field(struct versions *v, struct kl_slice xml, const char *name) {
    const char *text = kl_object_store__xml_next(xml, &(size_t){0}, name, &v->page);
    return text != NULL && text[0] != '\0' ? text : NULL;
}

static bool is_true(const char *text) { return text != NULL && strcmp(text, "true") == 0; }

static bool has_text(const struct kl_object_store__response *a, const char *text) {
    return a->text.len > 0 && memmem(a->text.data, a->text.len, text, strlen(text)) != NULL;
}

/* Adds the prefix and the page tokens, which have the given parameter names, and requests a page. */
static enum kl_rc request_page(struct versions *v, struct kl_object_store__request *r, const char *const tokens[2],
    struct kl_object_store__response *a, struct kl_err *err) {
    kl_object_store__query(r, "prefix", v->prefix);
    for (size_t i = 0; i < KL_LEN(v->next) && v->next[i] != NULL; i++) {
        kl_object_store__query(r, tokens[i], v->next[i]);
    }
    v->next[0] = v->next[1] = NULL;
    kl_arena_reset(&v->page);
    return send_request(v, r, a, err);
}

/* Reads a page of ListObjectVersions. */
static enum kl_rc read_s3_page(struct versions *v, const char *subresource, struct kl_err *err) {
    struct kl_object_store__request r;
    scoped_response a = {0};
    kl_object_store__begin(v->store, &r, "GET", NULL);
    kl_object_store__query(&r, subresource, "");
    KL_TRY(request_page(v, &r, (const char *[]){"key-marker", "version-id-marker"}, &a, err));
    if (!has_text(&a, "<ListVersionsResult")) {
        v->rejection = 501;
        return kl_fail(err, KL_E_IO, "the object store does not list versions");
    }

    struct kl_slice page = kl_buf_view(&a.text), item;
    for (size_t at = 0; kl_object_store__xml_element(page, &at, "Version", &item);) {
        const char *is_latest = field(v, item, "IsLatest");
        enum version_kind kind = is_true(is_latest) ? CURRENT : NONCURRENT;
        KL_TRY(add_version(
            v, is_latest != NULL ? kind : UNLABELED, field(v, item, "Key"), field(v, item, "VersionId"), err));
    }
    for (size_t at = 0; kl_object_store__xml_element(page, &at, "DeleteMarker", &item);) {
        KL_TRY(add_version(v, MARKER, field(v, item, "Key"), field(v, item, "VersionId"), err));
    }
    if (!is_true(field(v, page, "IsTruncated"))) {
        return KL_OK;
    }
    v->next[0] = field(v, page, "NextKeyMarker");
    v->next[1] = field(v, page, "NextVersionIdMarker");
    return v->next[0] != NULL ? KL_OK : fail_listing(err);
}

/* Reads a page of List Blobs with the given datasets. */
static enum kl_rc read_azure_page(struct versions *v, const char *include, struct kl_err *err) {
    struct kl_object_store__request r;
    scoped_response a = {0};
    kl_object_store__begin(v->store, &r, "GET", NULL);
    kl_object_store__query(&r, "restype", "container");
    kl_object_store__query(&r, "comp", "list");
    kl_object_store__query(&r, "maxresults", "1000");
    kl_object_store__query(&r, "include", include);
    KL_TRY(request_page(v, &r, (const char *[]){"marker", NULL}, &a, err));

    struct kl_slice page = kl_buf_view(&a.text), item;
    for (size_t at = 0; kl_object_store__xml_element(page, &at, "Blob", &item);) {
        const char *id = field(v, item, "VersionId");
        enum version_kind kind = id == NULL || is_true(field(v, item, "IsCurrentVersion")) ? CURRENT : NONCURRENT;
        bool is_retained = is_true(field(v, item, "Deleted")) || field(v, item, "Snapshot") != NULL;
        KL_TRY(add_version(v, is_retained ? RETAINED : kind, field(v, item, "Name"), id, err));
    }
    v->next[0] = field(v, page, "NextMarker");
    return KL_OK;
}

/* Reads a page of the JSON API's objects.list, with the parameter `versions` or `softDeleted`. */
static enum kl_rc read_gcs_page(struct versions *v, const char *parameter, struct kl_err *err) {
    struct kl_object_store__request r;
    scoped_response a = {0};
    const char *root = v->store->root, *bucket = v->store->bucket;
    kl_autofree char *path =
        kl_xprintf("%.*sstorage/v1/b/%s/o", (int)(strlen(root) - strlen(bucket) - 1), root, bucket);
    kl_object_store__begin(v->store, &r, "GET", NULL);
    r.path = path;
    kl_object_store__query(&r, parameter, "true");
    KL_TRY(request_page(v, &r, (const char *[]){"pageToken", NULL}, &a, err));

    struct kl_slice page = kl_buf_view(&a.text), unused, item;
    if (!kl_json_is_document(page)) {
        return fail_listing(err);
    }
    struct kl_slice items = kl_json_member(page, KL_S("items"));
    struct kl_json_walk walk;
    for (bool is_array = items.len > 0 && kl_json_walk(&walk, items, false);
         is_array && kl_json_next(&walk, &unused, &item);) {
        enum version_kind kind = kl_json_text(item, "timeDeleted", &v->page).len > 0 ? NONCURRENT : CURRENT;
        KL_TRY(add_version(v, strcmp(parameter, "softDeleted") == 0 ? RETAINED : kind,
            kl_json_text(item, "name", &v->page).ptr, kl_json_text(item, "generation", &v->page).ptr, err));
    }
    struct kl_slice token = kl_json_text(page, "nextPageToken", &v->page);
    v->next[0] = token.len > 0 ? token.ptr : NULL;
    return KL_OK;
}

static enum kl_rc read_pages(struct versions *v,
    enum kl_rc (*read_page)(struct versions *v, const char *option, struct kl_err *err), const char *option,
    struct kl_err *err) {
    do {
        KL_TRY(read_page(v, option, err));
    } while (v->next[0] != NULL);
    return KL_OK;
}

/* Returns true if GetBucketVersioning shows that an S3 bucket has never had versioning. */
static bool is_unversioned(struct versions *v) {
    struct kl_object_store__request r;
    scoped_response a = {0};
    kl_object_store__begin(v->store, &r, "GET", NULL);
    kl_object_store__query(&r, "versioning", "");
    kl_object_store__response_init(&a);
    return kl_object_store__send(v->store, &r, &a, v->until, NULL) == KL_OK &&
           has_text(&a, "<VersioningConfiguration") && field(v, kl_buf_view(&a.text), "Status") == NULL;
}

/* Lists the selected versions. If the store rejects that, sets the purge's result instead of failing. */
static enum kl_rc list_versions(struct versions *v, struct kl_err *err) {
    enum kl_rc rc;
    if (v->store->config.type == KL_OBJECT_STORE_AZURE) {
        rc = read_pages(v, read_azure_page, "deleted,snapshots,versions", err);
        if (v->rejection == 400) { /* an account with a hierarchical namespace has no versioning */
            rc = read_pages(v, read_azure_page, "deleted", err);
        }
    } else if (v->store->config.type == KL_OBJECT_STORE_GCS) {
        rc = read_pages(v, read_gcs_page, "versions", err);
        if (rc == KL_OK) {
            rc = read_pages(v, read_gcs_page, "softDeleted", err);
            rc = v->rejection == 400 ? KL_OK : rc; /* the bucket has no soft delete policy */
        }
    } else {
        rc = read_pages(v, read_s3_page, "versions", err);
        rc = v->rejection != 0 && is_unversioned(v) ? KL_OK : rc;
    }
    if (rc == KL_OK || v->rejection == 0) {
        return rc;
    }
    if (!v->purge->is_dry_run && !v->purge->is_object) {
        kl_log_warn(TARGET, "cannot list the versions in storage \"%s\": %s", v->store->config.name, err->msg);
    }
    v->purge->result = KL_MAX(v->purge->result, (enum kl_versions_result)KL_VERSIONS_UNKNOWN);
    return KL_OK;
}

/* ---- deleting ---- */

/* Deletes one version. A rejection is no error, because the second listing shows its effect. */
static enum kl_rc delete_version(struct versions *v, const struct version *x, struct kl_err *err) {
    static const char *const parameters[] = {[KL_OBJECT_STORE_S3] = "versionId",
        [KL_OBJECT_STORE_GCS] = "generation",
        [KL_OBJECT_STORE_AZURE] = "versionid"};
    struct kl_object_store__request r;
    scoped_response a = {0};
    KL_TRY(kl_object_store__check_write(v->store, err));
    kl_object_store__begin(v->store, &r, "DELETE", x->path);
    kl_object_store__query(&r, parameters[v->store->config.type], x->id);
    enum kl_rc rc = send_request(v, &r, &a, err);
    return v->rejection != 0 ? KL_OK : rc;
}

/* Deletes the listed versions that are certainly noncurrent. For one object, it stops at the first rejection, because a
 * lock on an older version also holds the newer ones. */
static enum kl_rc delete_noncurrent(struct versions *v, struct kl_err *err) {
    bool has_logged = false;
    const bool is_newest_first = v->store->config.type == KL_OBJECT_STORE_S3;
    for (size_t i = 0; i < v->n && !(v->purge->is_object && v->purge->was_rejected); i++) {
        const struct version *x = &v->all[is_newest_first ? v->n - 1 - i : i];
        bool is_noncurrent = x->kind == NONCURRENT;
        if (x->kind == UNLABELED) {
            is_noncurrent = kl_object_store__head(v->store, x->path, &(uint64_t){0}, v->until, err) == KL_E_NOT_FOUND;
        }
        if (!is_noncurrent) {
            continue;
        }
        KL_TRY(delete_version(v, x, err));
        v->purge->was_rejected |= v->rejection != 0 && v->rejection != 404;
        if (v->purge->was_rejected && !v->purge->is_object && !has_logged) {
            kl_log_warn(
                TARGET, "cannot delete a version in storage \"%s\": status %d", v->store->config.name, v->rejection);
            has_logged = true;
        }
    }
    return KL_OK;
}

/* Deletes the markers, whose paths can name a user. One that hides data stays, or the object would reappear. */
static enum kl_rc delete_markers(struct versions *v, struct kl_err *err) {
    kl_auto_map hidden = {0};
    for (const struct version *x = v->all; x != v->all + v->n; x++) {
        if (x->kind != MARKER) {
            kl_map_put(&hidden, kl_slice_str(x->path), v);
        }
    }
    for (const struct version *x = v->all; x != v->all + v->n; x++) {
        if (x->kind == MARKER && kl_map_get(&hidden, kl_slice_str(x->path)) == NULL) {
            KL_TRY(delete_version(v, x, err));
        }
    }
    return KL_OK;
}

/* Returns true if a version with data is in both listings. Others are from concurrent writes. */
static bool has_survivor(const struct versions *before, const struct versions *after) {
    kl_auto_map listed = {0};
    for (const struct version *x = before->all; x != before->all + before->n; x++) {
        kl_autofree char *key = kl_xprintf("%s\n%s", x->path, x->id);
        kl_map_put(&listed, kl_slice_str(key), &listed);
    }
    for (const struct version *x = after->all; x != after->all + after->n; x++) {
        kl_autofree char *key = kl_xprintf("%s\n%s", x->path, x->id);
        if (x->kind == RETAINED || (x->kind != MARKER && kl_map_get(&listed, kl_slice_str(key)) != NULL)) {
            return true;
        }
    }
    return false;
}

enum kl_rc kl_object_store__purge_remote(
    struct kl_object_store *b, struct kl_object_store_purge *p, const struct kl_deadline *until, struct kl_err *err) {
    scoped_versions before, after;
    versions_init(&before, b, p, until);
    versions_init(&after, b, p, until);
    KL_TRY(list_versions(&before, err));
    if (before.n == 0 || p->is_dry_run) {
        p->result = has_survivor(&before, &before) ? KL_VERSIONS_REMAIN : p->result;
        return KL_OK;
    }

    KL_TRY(delete_noncurrent(&before, err));
    KL_TRY(list_versions(&after, err));
    bool is_complete = p->result == KL_VERSIONS_NONE; /* a partial listing may lack the data that a marker hides */
    p->result = has_survivor(&before, &after) ? KL_VERSIONS_REMAIN : p->result;
    return is_complete ? delete_markers(&after, err) : KL_OK;
}

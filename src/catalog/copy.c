/* Exports definitions to a backup and restores them. A table keeps all its schema versions, so that rows written under
 * any of them remain readable. Restored objects get new IDs from the target data directory.
 *
 * Threads: any thread may encode and decode. Changes run on the metadata shard's writer. */
#include "catalog/internal.h"
#include "catalog/topic_copy.h"
#include "catalog/topics/audience.h"

void kl_namespace_encode(const struct kl_namespace *ns, struct kl_buf *out) { kl_catalog__ns_encode(out, ns); }

void kl_storage_encode(const struct kl_storage *s, struct kl_buf *out) { kl_catalog__storage_encode(out, s); }

enum kl_rc kl_table_encode(const struct kl_table *t, struct kl_buf *out, struct kl_err *err) {
    struct kl_table spec = kl_catalog__spec(t);
    struct kl_index built[KL_INDEXES_MAX];
    spec.indexes = built;
    spec.n_indexes = 0;
    for (size_t i = 0; i < t->n_indexes; i++) {
        if (t->indexes[i].state != KL_INDEX_BUILDING) {
            built[spec.n_indexes++] = t->indexes[i];
        }
    }
    kl_catalog__table_encode(out, &spec);
    return out->failed ? kl_catalog__too_large(err) : KL_OK;
}

/* Format: s topic record | for each source: s "ns.table", which is empty if the table was dropped. */
void kl_topic_encode(const struct kl_cat *cat, const struct kl_topic *t, struct kl_buf *out) {
    struct kl_buf record = {0};
    kl_catalog__topic_encode(&record, t);
    kl_buf_lstr(out, kl_buf_view(&record));
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_table *table = kl_cat_table_by_id(cat, t->sources[i].table_id);
        kl_buf_lstr(out, table != NULL ? table->qualified : KL_SLICE_NONE);
    }
    out->failed |= record.failed;
    kl_buf_deinit(&record);
}

enum kl_rc kl_topic_export(struct kl_slice record, const struct kl_map *names, struct kl_arena *arena,
    struct kl_slice *ret_ns, struct kl_buf *out, struct kl_err *err) {
    struct kl_topic *t;
    KL_TRY(kl_catalog__topic_decode(1, record, &t, err));
    *ret_ns = kl_arena_dup(arena, kl_slice_str(t->ns));
    kl_buf_lstr(out, record);
    for (size_t i = 0; i < t->n_sources; i++) {
        uint32_t id = t->sources[i].table_id;
        const char *name = kl_map_get(names, kl_slice(&id, sizeof(id)));
        kl_buf_lstr(out, kl_slice_str(name != NULL ? name : ""));
    }
    kl_topic_unref(t);
    return out->failed ? kl_catalog__too_large(err) : KL_OK;
}

enum kl_rc kl_table_decode(uint32_t id, struct kl_slice record, struct kl_table **ret, struct kl_err *err) {
    return kl_catalog__table_decode(id, record, ret, err);
}

enum kl_rc kl_cat_copy_namespace(
    struct kl_catalog *c, struct kl_slice name, struct kl_slice record, struct kl_err *err) {
    struct kl_catalog__ns *ns;
    if (kl_namespace_is_system(name)) {
        return kl_fail(err, KL_E_CORRUPT, "cannot restore system namespace \"%.*s\"", KL_FMT(name));
    }
    const struct kl_namespace *old = kl_cat_namespace(kl_catalog__base(c), name);
    if (old == NULL) {
        KL_TRY(kl_name_check("namespace", name, err));
    }
    KL_TRY(kl_catalog__ns_decode(old != NULL ? kl_slice_str(old->name) : name, record, &ns, err));
    ns->pub.n_tables = old != NULL ? old->n_tables : 0;
    kl_catalog__store_namespace(c, ns);
    return kl_catalog__renumber_types(c, name, err);
}

enum kl_rc kl_cat_copy_storage(struct kl_catalog *c, struct kl_slice id, struct kl_slice record, struct kl_err *err) {
    struct kl_catalog__storage *s;
    KL_TRY(kl_catalog__storage_decode(id, record, &s, err));
    struct kl_storage copy = s->pub;
    enum kl_rc rc = kl_cat_put_storage(c, &copy, false, copy.created_us, err);
    kl_catalog__storage_unref(s);
    return rc;
}

/* Checks that the names of a restored table and its indexes are free, and that its namespace and storage exist. */
static enum kl_rc check_names(struct kl_catalog *c, const struct kl_table *t, struct kl_err *err) {
    struct kl_slice ns = kl_slice_str(t->ns);
    const struct kl_cat *cat = kl_catalog__base(c);
    KL_TRY(kl_name_check("table", kl_slice_str(t->name), err));
    KL_TRY(kl_catalog__check_namespace(c, ns, kl_slice_str(t->name), err));
    bool taken = kl_catalog__name_taken(cat, NULL, ns, kl_slice_str(t->name));
    for (size_t i = 0; i < t->n_indexes; i++) {
        taken = taken || kl_catalog__name_taken(cat, NULL, ns, kl_slice_str(t->indexes[i].name));
    }
    if (taken) {
        return kl_fail(err, KL_E_EXISTS, "Already exists: the name of table %s.%s or of one of its indexes is taken",
            t->ns, t->name);
    }
    if (t->options.storage_id[0] != '\0' && kl_cat_storage(cat, kl_slice_str(t->options.storage_id)) == NULL) {
        return kl_fail(err, KL_E_NOT_FOUND, "Storage '%s' does not exist", t->options.storage_id);
    }
    return KL_OK;
}

/* Generates an index name for a table that is restored under a new name, because index names are unique per namespace.
 * For example, messages_body_idx becomes old_body_idx if the table becomes "old". Returns NULL if the arena is
 * exhausted. */
static const char *rename_index(const struct kl_cat *cat, const struct kl_table *from, const struct kl_table *to,
    const char *index, struct kl_arena *arena) {
    size_t prefix_len = strlen(from->name);
    const char *rest =
        strncmp(index, from->name, prefix_len) == 0 && index[prefix_len] == '_' ? index + prefix_len + 1 : index;
    const char *last = strrchr(rest, '_');
    bool is_key = last != NULL && strcmp(last, "_key") == 0, is_idx = last != NULL && strcmp(last, "_idx") == 0;
    struct kl_slice middle = kl_slice(rest, is_key || is_idx ? (size_t)(last - rest) : strlen(rest));
    return kl_catalog__generate_name(cat, to, middle, is_key ? "key" : "idx", arena);
}

/* Gives the sequences of a table that is restored under a new name their default names, because the original table may
 * still have the others. */
static enum kl_rc reset_sequence_names(
    const struct kl_table *t, struct kl_table *spec, struct kl_arena *arena, struct kl_err *err) {
    struct kl_table_version *versions = KL_ARENA_ARRAY(arena, struct kl_table_version, t->n_versions);
    struct kl_column *cols = KL_ARENA_ARRAY(arena, struct kl_column, t->n_cols);
    if (versions == NULL || cols == NULL) {
        return kl_catalog__too_large(err);
    }
    memcpy(versions, t->versions, t->n_versions * sizeof(*versions));
    memcpy(cols, t->cols, t->n_cols * sizeof(*cols));
    for (size_t i = 0; i < t->n_cols; i++) {
        cols[i].def.sequence.name = NULL;
    }
    versions[t->n_versions - 1].cols = cols;
    spec->versions = versions;
    return KL_OK;
}

/* Assigns IDs and, if the table is renamed, new names to the indexes of `spec`, and then stores the table. */
static enum kl_rc copy_table(
    struct kl_catalog *c, const struct kl_table *t, struct kl_table *spec, struct kl_arena *arena, struct kl_err *err) {
    struct kl_index indexes[KL_INDEXES_MAX];
    spec->indexes = indexes;
    for (size_t i = 0; i < t->n_indexes; i++) {
        spec->n_indexes = i; /* name generation must see only the indexes that are already named */
        indexes[i] = t->indexes[i];
        indexes[i].id = spec->id + 1 + (uint32_t)i;
        if (strcmp(spec->name, t->name) != 0) {
            indexes[i].name = rename_index(kl_catalog__base(c), t, spec, t->indexes[i].name, arena);
            if (indexes[i].name == NULL) {
                return kl_catalog__too_large(err);
            }
        }
    }
    spec->n_indexes = t->n_indexes;
    if (strcmp(spec->name, t->name) != 0) {
        KL_TRY(reset_sequence_names(t, spec, arena, err));
    }
    KL_TRY(check_names(c, spec, err));
    KL_TRY(kl_catalog__store_spec(c, spec, err));
    return kl_catalog__detach_types(c, spec->id, err);
}

enum kl_rc kl_cat_copy_table(struct kl_catalog *c, const struct kl_table *t, const struct kl_table_as *as,
    uint32_t first_id, struct kl_err *err) {
    struct kl_table spec = kl_catalog__spec(t);
    struct kl_arena arena;
    spec.ns = as != NULL ? as->ns : spec.ns;
    spec.name = as != NULL ? as->name : spec.name;
    spec.id = first_id;
    spec.n_foreign_keys = spec.n_children = 0;
    kl_arena_init(&arena, KL_CATALOG_RECORD_MAX);
    enum kl_rc rc = copy_table(c, t, &spec, &arena, err);
    kl_arena_deinit(&arena);
    return rc;
}

static const struct kl_table *find_qualified(const struct kl_cat *cat, struct kl_slice name) {
    const char *dot = name.len > 0 ? memchr(name.ptr, '.', name.len) : NULL;
    size_t ns = dot != NULL ? (size_t)(dot - name.ptr) : 0;
    return dot != NULL ? kl_cat_table(cat, kl_slice(name.ptr, ns), kl_slice_from(name, ns + 1)) : NULL;
}

/* Stores a restored topic under t->id. Resolves its source tables by the names in `names`, and omits those that do
 * not exist. Their restrictions are unknown, so their messages require an administrator. */
static enum kl_rc restore_topic(struct kl_catalog *c, struct kl_topic *t, struct kl_reader *names, struct kl_err *err) {
    struct kl_slice ns = kl_slice_str(t->ns), name = kl_slice_str(t->name);
    struct kl_topic_source sources[KL_TOPIC_SOURCES_MAX];
    struct kl_topic spec = {.ns = t->ns,
        .name = t->name,
        .options = t->options,
        .legacy = t->legacy,
        .created_us = t->created_us,
        .updated_us = t->updated_us};
    KL_TRY(kl_name_check("topic", name, err));
    KL_TRY(kl_catalog__check_namespace(c, ns, name, err));
    if (kl_cat_topic(kl_catalog__base(c), ns, name) != NULL) {
        return KL_E_EXISTS;
    }
    for (size_t i = 0; i < t->n_sources; i++) {
        const struct kl_slice source = kl_read_lstr(names); /* empty if the table was dropped before the backup */
        const struct kl_table *table = find_qualified(kl_catalog__base(c), source);
        if (table != NULL) {
            sources[spec.n_sources] = t->sources[i];
            sources[spec.n_sources++].table_id = table->id;
        } else if (source.len > 0) {
            kl_catalog__add_legacy(&spec.legacy, &t->sources[i], KL_AUDIENCE_ADMINS);
        }
    }
    spec.sources = sources;
    spec.ns = kl_cat_namespace(kl_catalog__base(c), ns)->name;
    if (names->failed) {
        return kl_fail(err, KL_E_CORRUPT, "the definition of topic %s is corrupt", t->qualified.ptr);
    }
    spec.id = t->id;
    return kl_catalog__store_topic(c, &spec, err);
}

enum kl_rc kl_topic_decode_copy(struct kl_slice record, struct kl_topic **ret, struct kl_err *err) {
    struct kl_reader r;
    kl_reader_init(&r, record);
    return kl_catalog__topic_decode(1, kl_read_lstr(&r), ret, err);
}

enum kl_rc kl_cat_copy_topic(struct kl_catalog *c, struct kl_slice record, struct kl_err *err) {
    uint32_t id;
    KL_TRY(kl_cat_allocate_ids(c, 1, &id, err));
    return kl_cat_copy_topic_as(c, record, id, err);
}

enum kl_rc kl_cat_copy_topic_as(struct kl_catalog *c, struct kl_slice record, uint32_t id, struct kl_err *err) {
    struct kl_reader r;
    struct kl_topic *t;
    kl_reader_init(&r, record);
    KL_TRY(kl_catalog__topic_decode(id, kl_read_lstr(&r), &t, err));
    enum kl_rc rc = restore_topic(c, t, &r, err);
    kl_topic_unref(t);
    return rc;
}

/* Declarations shared by the files of the catalog. Other directories must not include this header. */
#ifndef KL_CATALOG_INTERNAL_H
#define KL_CATALOG_INTERNAL_H

#include "catalog/catalog.h"
#include "catalog/compare.h"
#include "catalog/routine.h"
#include <pthread.h>

#define KL_CATALOG_RECORD_MAX (16u << 20)     /* maximum size of a record, in bytes */
#define KL_CATALOG_NS_OPTIONS_MAX (64u << 10) /* maximum size of a namespace's options, in bytes */
#define KL_CATALOG_USER_SHARDS_DEFAULT 8
#define KL_CATALOG_USER_SHARDS_MAX 1024
#define KL_CATALOG_STORAGE "local" /* ID of the built-in storage, which always exists */
#define KL_CATALOG_STORAGE_ID_MAX 64
#define KL_CATALOG_STORAGE_TEXT_MAX (64u << 10) /* maximum size of each string in a storage, in bytes */
#define KL_CATALOG_STORAGES_MAX 1000
#define KL_CATALOG_CHECKS_MAX 64         /* maximum number of CHECK constraints per table */
#define KL_CATALOG_CHECK_MAX (16u << 10) /* maximum size of a CHECK or policy condition, in bytes */
#define KL_CATALOG_POLICY_NAME_MAX 255
#define KL_CATALOG_COMMENT_MAX (16u << 10)
#define KL_CATALOG_VIEW_MAX (1u << 20) /* maximum size of a view's query, in bytes */

/* An immutable, reference-counted namespace that snapshots share. */
struct kl_catalog__ns {
    _Atomic uint32_t refs;
    struct kl_namespace pub; /* public part; its strings follow this struct in the same allocation */
};

/* An immutable, reference-counted storage that snapshots share. */
struct kl_catalog__storage {
    _Atomic uint32_t refs;
    struct kl_storage pub;
    struct kl_arena arena; /* owns the strings of `pub` */
};

/* A catalog snapshot. It is modified only while it is a draft, before it is published. */
struct kl_cat {
    _Atomic uint32_t refs;
    uint64_t version;
    struct kl_catalog__ns **ns; /* sorted by name; holds a reference to each */
    size_t n_ns, cap_ns;
    struct kl_table **tables; /* sorted by namespace and name; holds a reference to each */
    size_t n_tables, cap_tables;
    struct kl_table **by_id; /* entries of `tables` sorted by ID; holds no references */
    size_t cap_by_id;
    struct kl_catalog__storage **storages; /* sorted by ID; holds a reference to each */
    size_t n_storages, cap_storages;
    struct kl_topic **topics; /* sorted by namespace and name; holds a reference to each */
    size_t n_topics, cap_topics;
};

struct kl_catalog {
    struct kl_kv *store;    /* constant after creation */
    unsigned user_shards;   /* constant after creation */
    pthread_mutex_t lock;   /* leaf lock: no other lock is acquired while it is held */
    struct kl_cat *current; /* latest published snapshot; holds a reference; protected by lock */
    /* set by kl_catalog_announce; while set, kl_catalog_acquire waits on `published`; protected by lock */
    bool announced;
    pthread_cond_t published;
    /* version of `current` or, after kl_catalog_announce, of the snapshot that is about to be published */
    _Atomic uint64_t version;
    /* State of the change in progress. Only the metadata shard's writer thread accesses it. */
    bool changing;
    struct kl_batch *batch; /* receives the records of the change; borrowed */
    struct kl_cat *draft;   /* next snapshot, or NULL until the first modification */
    uint32_t next_id;       /* lowest unallocated ID; used only in the main catalog; protected by lock */
    /* The following fields are set only in a transaction's private catalog (fork.c). */
    struct kl_catalog *parent;   /* the main catalog, or NULL if this is the main catalog */
    kl_merge_check *check_merge; /* set only in a fork; may be NULL */
    struct kl_cat *base; /* snapshot of the main catalog that this private catalog is based on; holds a reference */
};

/* ---- records/record.c ---- */
struct kl_catalog__identity {
    uint32_t format;
    uint16_t node, user_shards;
    int64_t created_us;
};
/* Appends the record that identifies a data directory: its format version, node, number of user shards and creation
 * time. */
void kl_catalog__identity_encode(struct kl_buf *out, const struct kl_catalog__identity *id);
/* Decodes the record that identifies a data directory. Returns KL_E_UNSUPPORTED for a newer format, and KL_E_CORRUPT
 * for an invalid record. */
enum kl_rc kl_catalog__identity_decode(struct kl_slice rec, struct kl_catalog__identity *ret, struct kl_err *err);
/* Appends a namespace's record, including its enum types. */
void kl_catalog__ns_encode(struct kl_buf *out, const struct kl_namespace *ns);
/* Decodes a namespace's record, or returns KL_E_CORRUPT. The caller owns the only reference to *ret. */
enum kl_rc kl_catalog__ns_decode(
    struct kl_slice name, struct kl_slice rec, struct kl_catalog__ns **ret, struct kl_err *err);
/* Appends a storage's record. */
void kl_catalog__storage_encode(struct kl_buf *out, const struct kl_storage *s);
/* Decodes a storage's record, or returns KL_E_CORRUPT. The caller owns the only reference to *ret. */
enum kl_rc kl_catalog__storage_decode(
    struct kl_slice id, struct kl_slice rec, struct kl_catalog__storage **ret, struct kl_err *err);

/* ---- table.c ---- */
/* Returns true if a column's stored values need conversion between two consecutive schema versions, because its type
 * changed or an enum label was renamed. */
bool kl_catalog__is_recast(const struct kl_column *before, const struct kl_column *after);

/* ---- records/table.c ---- */
/* Appends a table's record. Does not read the derived fields: the copies of the current schema version's fields, the
 * row layouts and from_current. Sets `out->failed` if the record is too large. */
void kl_catalog__table_encode(struct kl_buf *out, const struct kl_table *t);
/* Decodes a table's record. The caller owns the only reference to *ret. Returns KL_E_CORRUPT for an invalid record, and
 * KL_E_TOO_LARGE if the definition exceeds the memory limit of a table. */
enum kl_rc kl_catalog__table_decode(uint32_t id, struct kl_slice rec, struct kl_table **ret, struct kl_err *err);
/* Builds an immutable table by encoding the modifiable definition `spec` and decoding the result, which guarantees that
 * memory and disk agree. On success, the caller owns *ret and the encoded record in *rec. */
enum kl_rc kl_catalog__table_build(
    const struct kl_table *spec, struct kl_buf *rec, struct kl_table **ret, struct kl_err *err);

/* ---- declared.c ---- */
/* Returns true if a column of a table can have the type, which may come from a corrupt record. */
bool kl_catalog__type_valid(struct kl_type t);

/* ---- names.c ---- */
/* Compares two names, ignoring ASCII case. Returns a negative, zero or positive value like strcmp. */
int kl_catalog__name_cmp(const char *a, struct kl_slice b);

/* ---- records/user_type.c ---- */
/* Appends the encoding of one enum or domain, without its ID. */
void kl_catalog__user_type_encode(struct kl_buf *out, const struct kl_user_type *e);
/* Decodes one enum or domain, allocating from `arena`. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on failure. */
enum kl_rc kl_catalog__user_type_decode(struct kl_reader *r, struct kl_arena *arena, struct kl_user_type *ret);
/* Appends the encoding of a namespace's user-defined types, with their IDs. */
void kl_catalog__user_types_encode(struct kl_buf *out, const struct kl_user_type *all, size_t n);
/* Decodes a namespace's user-defined types. The caller owns the only reference to *ret. */
enum kl_rc kl_catalog__user_types_decode(struct kl_slice record, struct kl_user_types **ret);
void kl_catalog__user_types_unref(struct kl_user_types *list); /* Releases a reference to the list. Accepts NULL. */
/* Returns true if both are NULL, or if they have the same creation time, name and definition. */
bool kl_catalog__same_type(const struct kl_user_type *a, const struct kl_user_type *b);
/* Returns true if the column's type is an enum or domain with the same namespace and name as `e`. */
static inline bool kl_catalog__has_type(const struct kl_column *c, const struct kl_user_type *e) {
    const struct kl_user_type *own = kl_column_user_type(c);
    return own && strcmp(own->name, e->name) == 0 && strcmp(own->ns, e->ns) == 0;
}

/* ---- enum_label.c ---- */
/* Compares a column's enum type in two consecutive schema versions. Returns the position of the label that was renamed,
 * or -1 if there is none. Either type may be NULL. */
int kl_catalog__renamed_label(const struct kl_user_type *before, const struct kl_user_type *after);
/* Replaces *v with the new label if it is the label that was renamed between two consecutive versions of a type. */
void kl_catalog__apply_label_rename(
    const struct kl_user_type *before, const struct kl_user_type *after, struct kl_val *v);

/* ---- user_type.c ---- */
/* Returns true if `e` is NULL or matches the snapshot's definition of that type. */
bool kl_catalog__type_is_current(const struct kl_cat *cat, const struct kl_user_type *e);
/* Drops all user-defined types of a namespace, and the columns that use them. */
enum kl_rc kl_catalog__drop_types(struct kl_catalog *c, struct kl_slice ns, struct kl_err *err);
/* Assigns new IDs to the user-defined types of a namespace that was restored from a backup. */
enum kl_rc kl_catalog__renumber_types(struct kl_catalog *c, struct kl_slice ns, struct kl_err *err);
/* Converts the columns of a restored table to TEXT or to a domain's base type, if their type is missing from the
 * catalog or has changed. */
enum kl_rc kl_catalog__detach_types(struct kl_catalog *c, uint32_t table_id, struct kl_err *err);

/* ---- domain.c ---- */
/* Appends the encoding of a domain, without its name. */
void kl_catalog__domain_encode(struct kl_buf *out, const struct kl_domain *d);
/* Decodes a domain, allocating from `arena`. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on failure. */
enum kl_rc kl_catalog__domain_decode(struct kl_reader *r, struct kl_arena *arena, const struct kl_domain **ret);
/* Returns true if both are NULL, or if they have the same definition. */
bool kl_catalog__same_domain(const struct kl_domain *a, const struct kl_domain *b);
/* Appends the constraints of the columns' domains to t->checks. Returns false if the table's arena is exhausted. */
bool kl_catalog__add_domain_checks(struct kl_table *t);

/* ---- records/foreign_key.c ---- */
/* Appends the table's foreign keys and the list of tables that reference it. */
void kl_catalog__foreign_keys_encode(struct kl_buf *out, const struct kl_table *t);
/* Decodes the foreign keys of `t` and the list of tables that reference it, into its arena. Returns KL_E_CORRUPT or
 * KL_E_TOO_LARGE on failure. */
enum kl_rc kl_catalog__foreign_keys_decode(struct kl_reader *r, struct kl_table *t);
/* Decodes a name of 1 to 64 bytes into `arena`. Returns KL_E_CORRUPT or KL_E_TOO_LARGE on failure. */
enum kl_rc kl_catalog__name_decode(struct kl_reader *r, struct kl_arena *arena, const char **ret);

/* ---- snapshot.c ---- */
/* Creates a namespace object with copies of the strings. The caller owns its only reference. */
struct kl_catalog__ns *kl_catalog__ns_new(
    struct kl_slice name, struct kl_slice options_json, int64_t created_us, uint32_t n_tables);
/* Makes the newly created `ns` share the enum types and functions of `source`, and returns `ns`. */
struct kl_catalog__ns *kl_catalog__ns_with_objects(struct kl_catalog__ns *ns, const struct kl_namespace *source);
/* Releases a reference to the namespace. Accepts NULL. */
void kl_catalog__ns_unref(struct kl_catalog__ns *ns);
/* Creates an empty snapshot with version 1. The caller owns its only reference. */
struct kl_cat *kl_catalog__cat_new(void);
/* Creates a draft, that is, a modifiable snapshot, which shares all objects of `from` and has the next version number.
 * The caller owns it. */
struct kl_cat *kl_catalog__cat_clone(const struct kl_cat *from);
/* Returns a unique version number for a private snapshot, such as that of a transaction. */
uint64_t kl_catalog__private_version(void);
void kl_catalog__storage_unref(struct kl_catalog__storage *s); /* Releases a reference to the storage. Accepts NULL. */
/* Inserts a namespace, or replaces the one with the same name. Takes ownership of the caller's reference. This and the
 * other put and del functions may be called only on an unpublished snapshot (a draft). */
void kl_catalog__cat_put_ns(struct kl_cat *cat, struct kl_catalog__ns *ns);
/* Removes a namespace, which must exist, from an unpublished snapshot. */
void kl_catalog__cat_del_ns(struct kl_cat *cat, struct kl_slice name);
/* Inserts a table, or replaces the one with the same ID. Takes ownership of the caller's reference. */
void kl_catalog__cat_put_table(struct kl_cat *cat, struct kl_table *t);
/* Removes a table from an unpublished snapshot and releases that snapshot's reference, which may free the table. */
void kl_catalog__cat_del_table(struct kl_cat *cat, struct kl_table *t);
/* Inserts a storage, or replaces the one with the same ID. Takes ownership of the caller's reference. */
void kl_catalog__cat_put_storage(struct kl_cat *cat, struct kl_catalog__storage *s);
/* Removes a storage, which must exist, from an unpublished snapshot. */
void kl_catalog__cat_del_storage(struct kl_cat *cat, struct kl_slice id);

/* ---- change.c ---- */
/* Returns the snapshot that the next operation starts from: the unpublished one of the change in progress if it exists,
 * and otherwise the current one. */
const struct kl_cat *kl_catalog__base(struct kl_catalog *c);
/* Returns the unpublished, modifiable snapshot of the change in progress, and creates it on first use. */
struct kl_cat *kl_catalog__draft(struct kl_catalog *c);
/* Looks up a table that is about to be modified; *ret is borrowed. Returns KL_E_NOT_FOUND if it does not exist, and
 * KL_E_EXEC for a system table. `verb`, such as "alter", is used in the error message. */
enum kl_rc kl_catalog__find_table(struct kl_catalog *c, const char *verb, struct kl_slice ns, struct kl_slice name,
    struct kl_table **ret, struct kl_err *err);
/* Looks up a namespace that is about to be modified; *ret is borrowed. Returns KL_E_NOT_FOUND if it does not exist, and
 * KL_E_EXEC for a system namespace. */
enum kl_rc kl_catalog__find_namespace(
    struct kl_catalog *c, struct kl_slice name, const struct kl_namespace **ret, struct kl_err *err);
/* Drops a table and the foreign keys that reference it. */
enum kl_rc kl_catalog__drop_table(struct kl_catalog *c, struct kl_table *t, struct kl_err *err);
/* Checks that the object `name` can be created in `ns`. Returns KL_E_NOT_FOUND if the namespace does not exist, and
 * KL_E_EXEC for a system namespace. */
enum kl_rc kl_catalog__check_namespace(
    struct kl_catalog *c, struct kl_slice ns, struct kl_slice name, struct kl_err *err);
/* Adds the namespace's record to the batch, and the namespace to the unpublished snapshot. Takes ownership of the
 * caller's reference. */
void kl_catalog__store_namespace(struct kl_catalog *c, struct kl_catalog__ns *ns);
/* Copies a column's default into *ret, and casts a literal default to the column's type. */
enum kl_rc kl_catalog__default_fit(
    const struct kl_column_def *def, struct kl_arena *arena, struct kl_default *ret, struct kl_err *err);

/* Returns a spec: a shallow copy of the table that the caller can modify and store. The copy borrows from `t`. */
struct kl_table kl_catalog__spec(const struct kl_table *t);
/* Builds a table from the definition `spec`, validates its foreign keys, and adds it to the batch and the unpublished
 * snapshot. */
enum kl_rc kl_catalog__store_spec(struct kl_catalog *c, const struct kl_table *spec, struct kl_err *err);
/* Returns a NUL-terminated copy of `s` in the arena, or NULL if the arena is exhausted. */
const char *kl_catalog__text(struct kl_arena *arena, struct kl_slice s);
/* Sets the table's owner column, after checking that the column is compatible with spec->options.on_erase. An empty
 * name removes the owner column. */
enum kl_rc kl_catalog__set_owner(
    struct kl_table *spec, const struct kl_column *cols, size_t n_cols, struct kl_slice name, struct kl_err *err);
/* Reports that a table definition is too large, and returns KL_E_TOO_LARGE. */
enum kl_rc kl_catalog__too_large(struct kl_err *err);

/* ---- ids.c ---- */
/* Computes the first ID above those of all tables, indexes and topics, including dropped objects that await cleanup. */
enum kl_rc kl_catalog__first_free_id(struct kl_kv *s, const struct kl_cat *cat, uint32_t *ret, struct kl_err *err);

/* ---- constraint.c ---- */
/* Returns true if a table, view or index in the namespace has this name. */
bool kl_catalog__name_taken(
    const struct kl_cat *cat, const struct kl_table *spec, struct kl_slice ns, struct kl_slice name);
#define KL__GENERATED_NAME_MAX 63 /* maximum length of a generated name, as in PostgreSQL */
/* Builds the name "<table>_<middle>_<label>", followed by `number` unless it is 0, and shortens it to PostgreSQL's
 * limit. Returns NULL if the arena is exhausted. */
const char *kl_catalog__compose_name(
    const char *table, struct kl_slice middle, const char *label, unsigned number, struct kl_arena *arena);
/* Generates a name as PostgreSQL does: the first unused one of table_middle_label, table_middle_label1, and so on.
 * `middle` may be empty. Returns NULL if the arena is exhausted. */
const char *kl_catalog__generate_name(const struct kl_cat *cat, const struct kl_table *spec, struct kl_slice middle,
    const char *label, struct kl_arena *arena);
/* Names a new primary key. If `name` is empty, the default gets a number while a renamed table's key still has it. */
enum kl_rc kl_catalog__name_new_pk(
    const struct kl_cat *cat, struct kl_table *spec, struct kl_slice name, struct kl_arena *arena, struct kl_err *err);
/* Sets the name of the primary key constraint. An empty name selects the default, "<table>_pkey". */
enum kl_rc kl_catalog__set_pk_name(
    struct kl_table *spec, struct kl_slice name, struct kl_arena *arena, struct kl_err *err);
/* Replaces spec->indexes and spec->checks with modifiable copies that have space for `indexes` and `checks` more
 * entries. Returns KL_E_EXEC if that would exceed the limits of a table. */
enum kl_rc kl_catalog__reserve(
    struct kl_table *spec, size_t indexes, size_t checks, struct kl_arena *arena, struct kl_err *err);
/* Adds an index in state BUILDING to `spec`. `cols` are the columns of the schema version being built. The caller must
 * have reserved space with kl_catalog__reserve. */
enum kl_rc kl_catalog__add_index(struct kl_catalog *c, struct kl_table *spec, const struct kl_column *cols,
    size_t n_cols, const struct kl_index_def *def, struct kl_arena *arena, struct kl_err *err);
/* Adds a CHECK constraint to `spec`. The caller must have reserved space with kl_catalog__reserve. */
enum kl_rc kl_catalog__add_check(struct kl_catalog *c, struct kl_table *spec, const struct kl_check_def *def,
    struct kl_arena *arena, struct kl_err *err);

/* Validates the explicit name of a CHECK constraint or foreign key. Returns KL_E_EXISTS if the table already has a
 * constraint or index with that name. */
enum kl_rc kl_catalog__check_constraint_name(const struct kl_table *t, struct kl_slice name, struct kl_err *err);

/* ---- foreign_key.c ---- */
/* Replaces spec->foreign_keys with a modifiable copy in the arena that has space for one more key. */
enum kl_rc kl_catalog__unshare_foreign_keys(struct kl_table *spec, struct kl_arena *arena, struct kl_err *err);
/* Validates a foreign key and adds it to the table definition `spec`. The table must already exist in the unpublished
 * snapshot. */
enum kl_rc kl_catalog__add_foreign_key(struct kl_catalog *c, struct kl_table *spec,
    const struct kl_foreign_key_def *def, struct kl_arena *arena, struct kl_err *err);
/* Removes the foreign keys that use the column from `spec`. */
enum kl_rc kl_catalog__drop_keys_of_column(
    struct kl_table *spec, uint32_t column_id, struct kl_arena *arena, struct kl_err *err);
/* Returns KL_E_EXEC if one of the table's foreign keys uses the column. `action` completes the error message. */
enum kl_rc kl_catalog__reject_if_in_foreign_key(
    const struct kl_table *t, const struct kl_column *c, const char *action, struct kl_err *err);
/* Checks, before a table is stored, that the columns and unique indexes that its incoming and outgoing foreign keys
 * depend on still exist. */
enum kl_rc kl_catalog__check_foreign_keys(const struct kl_cat *cat, struct kl_table *t, struct kl_err *err);
/* Updates the tables that are linked by foreign keys to a table that was dropped or renamed, or whose foreign keys
 * changed. `before` is its previous definition. After an error, the caller must abort the change. */
enum kl_rc kl_catalog__relink(struct kl_catalog *c, const struct kl_table *before, struct kl_err *err);
/* Stores a new definition of an existing table, and then updates the tables that are linked to it by foreign keys. */
enum kl_rc kl_catalog__store_linked(struct kl_catalog *c, const struct kl_table *spec, struct kl_err *err);

/* ---- policy.c ---- */
/* Applies KL_ALTER_POLICY to `spec`, which afterwards borrows from `alter` and `arena`. */
enum kl_rc kl_catalog__change_policy(
    struct kl_table *spec, const struct kl_alter *alter, struct kl_arena *arena, struct kl_err *err);

/* ---- storage.c ---- */
/* Adds the default definition of the storage "local" to a snapshot that is being loaded. */
void kl_catalog__add_local_storage(struct kl_cat *cat, int64_t created_us);

/* ---- records/topic.c ---- */
/* Adds the topic to the batch and the unpublished snapshot, replacing any earlier definition. */
enum kl_rc kl_catalog__store_topic(struct kl_catalog *c, const struct kl_topic *spec, struct kl_err *err);
/* Returns a shallow copy of the stored fields. Assigning the struct would race with other threads on `refs`. */
struct kl_topic kl_catalog__topic_definition(const struct kl_topic *t);
/* Appends a topic's record. */
void kl_catalog__topic_encode(struct kl_buf *out, const struct kl_topic *t);
/* Decodes a topic's record, or returns KL_E_CORRUPT. The caller owns the only reference to *ret. */
enum kl_rc kl_catalog__topic_decode(uint32_t id, struct kl_slice rec, struct kl_topic **ret, struct kl_err *err);
/* Inserts a topic into an unpublished snapshot, or replaces the one with the same name. Takes ownership of the caller's
 * reference. */
void kl_catalog__cat_put_topic(struct kl_cat *cat, struct kl_topic *t);
/* Removes the topic with the name of `t` from an unpublished snapshot. The topic must exist. */
void kl_catalog__cat_del_topic(struct kl_cat *cat, struct kl_topic *t);

/* ---- system.c ---- */
/* Adds the system namespaces and their relations to a snapshot that is being loaded. */
void kl_catalog__add_system(struct kl_cat *cat, int64_t created_us);

/* ---- keys in the meta column family ---- */
struct kl_catalog__key {
    char data[1 + 128];
    size_t len;
};
/* Builds a key that consists of the byte `kind` followed by `id`. */
void kl_catalog__key(struct kl_catalog__key *k, enum kl_meta_kind kind, struct kl_slice id);
/* Builds the key of a table's record. */
void kl_catalog__key_table(struct kl_catalog__key *k, uint32_t id);
/* Builds the key of a topic's record. */
void kl_catalog__key_topic(struct kl_catalog__key *k, uint32_t id);
/* Returns the key's bytes, borrowed from `k`. */
static inline struct kl_slice kl_catalog__key_view(const struct kl_catalog__key *k) {
    return kl_slice(k->data, k->len);
}

/* Sets the INCLUDE clause of the primary key of `spec`, whose columns are `cols`. */
enum kl_rc kl_catalog__set_pk_included(struct kl_table *spec, const struct kl_column *cols, size_t n_cols,
    struct kl_included included, struct kl_arena *arena, struct kl_err *err);

#endif

/* The allowed statements of a namespace: the requests that users may send with it as their default namespace.
 *
 * A list is stored in its namespace's record, so that it shares that record's transactions, replication and backups.
 * Snapshots share it, and any thread may read it. The catalog treats the keys (sql/lex/request_key.h) as opaque.
 *
 * The allowed operations of ALLOW belong to a table or a function instead, and are stored with its privileges. An
 * operation on a table is an enum kl_privilege. sql/operations.h matches statements with them. */
#ifndef KL_CATALOG_ALLOW_LIST_H
#define KL_CATALOG_ALLOW_LIST_H

#include "catalog/privilege.h"

#define KL_ALLOW_LIST_MAX 4096
#define KL_ALLOW_LIST_BYTES (4u << 20)

struct kl_allowed {
    struct kl_slice name, key;
    struct kl_slice texts; /* the request's SQL strings, each written with kl_buf_lstr */
    bool is_transaction, repeats;
    _Atomic int64_t noted_s; /* the second in which a use was last recorded; the only mutable field */
};
struct kl_allow_list {
    _Atomic uint32_t refs;
    struct kl_buf record; /* owns the entries' strings */
    struct kl_map by_key;
    struct kl_allowed *entries;
    size_t n, cap;
};
/* The arguments of ALLOW STATEMENT or DROP ALLOWED STATEMENT. */
struct kl_allow_change {
    struct kl_slice ns;
    struct kl_allowed entry; /* only the name is used if `drops` is set */
    bool drops;
};

/* Returns an entry with this key, preferably one that repeats, or NULL. `ns` may be NULL. */
struct kl_allowed *kl_allowed_find(const struct kl_namespace *ns, struct kl_slice key);
/* Appends the statement that creates the entry. */
void kl_allowed_text(const char *ns, const struct kl_allowed *entry, bool if_not_exists, struct kl_buf *out);
/* The name of a generated entry is this prefix, any label, an underscore, and a hash of its request in hexadecimal. */
#define KL_ALLOWED_PREFIX "auto_"
#define KL_ALLOWED_HASH_DIGITS 12
/* Returns the hash in the name of a generated entry, or an empty slice for any other name. The hash alone identifies
 * such an entry, so that a request has one entry, and can be dropped under any label that it has had. */
struct kl_slice kl_allowed_hash(struct kl_slice name);
/* Appends one of an entry's SQL strings as a literal, in dollar quotes if those are safe. */
void kl_allowed_quote(struct kl_slice sql, struct kl_buf *out);
/* Adds or drops an entry. Returns KL_E_EXISTS if its name is taken, or KL_E_NOT_FOUND if it or its namespace is
 * missing. Runs on the thread that changes the catalog. */
enum kl_rc kl_cat_change_allow_list(struct kl_catalog *c, const struct kl_allow_change *change, struct kl_err *err);

/* Returns the mask of the table's allowed operations. */
unsigned kl_table_operations(const struct kl_table *t);
/* Returns the mask of the allowed operations that name the column with index `col`. */
unsigned kl_column_operations(const struct kl_table *t, size_t col);
/* Appends the ALLOW statement of one operation. `on_columns` has a mask per column, or is NULL for the stored ones. */
void kl_operation_text(
    const struct kl_table *t, unsigned operation, const uint8_t *on_columns, bool returns, struct kl_buf *out);
/* Returns true if a list in the format of kl_function.allowed_arguments has the name. */
bool kl_arguments_have(struct kl_slice list, struct kl_slice name);
/* Appends the ALLOW CALL statement for such a list of a function's arguments. */
void kl_allowed_call_text(const struct kl_cat *cat, const char *ns, const struct kl_function *f,
    struct kl_slice arguments, struct kl_buf *out);

/* Appends the encoding of an entry. */
void kl_catalog__allowed_encode(const struct kl_allowed *entry, struct kl_buf *out);
/* Decodes a list, or returns NULL if it is corrupt or empty. The caller owns the only reference. */
struct kl_allow_list *kl_catalog__allow_list_decode(struct kl_slice record);
/* Releases a reference to the list. Accepts NULL. */
void kl_catalog__allow_list_unref(struct kl_allow_list *list);

#endif

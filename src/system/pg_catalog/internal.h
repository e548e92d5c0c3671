/* Internal declarations of pg_catalog/. Objects belong to their struct kl__pg_catalog, which one statement uses on one
 * thread. The kl__pg_write_* functions append to `out`. */
#ifndef KL_SYSTEM_PG_CATALOG_INTERNAL_H
#define KL_SYSTEM_PG_CATALOG_INTERNAL_H

#include "catalog/domain.h"
#include "catalog/index.h"
#include "catalog/routine.h"
#include "sql/depend/depend.h"
#include "sql/expr/catalog.h"
#include "sql/sql.h"
#include "storage/writer/writer.h"
#include "system/pg_catalog/pg_catalog.h"
#include "types/pg_type.h"

/* Well-known OIDs. They match PostgreSQL's wherever it has an equivalent object. */
enum {
    KL__OID_DATABASE = 5,
    KL__OID_OWNER = 10, /* the role dba, which is reported as the owner of every object */
    KL__OID_PG_CATALOG = 11,
    KL__OID_HEAP = 2,
    KL__OID_SQL = 14,
    KL__OID_PLPGSQL = 13900,
    KL__OID_PLPGSQL_CALL = 13901,
    KL__OID_PLPGSQL_INLINE = 13902,
    KL__OID_PLPGSQL_VALIDATOR = 13903,
    KL__OID_BTREE = 403,
    KL__OID_TEXT_SEARCH = 8020,
    KL__OID_HNSW = 8021,
    KL__OID_OPERATOR_CLASSES = 10400, /* OID of the first element of kl_operator_classes */
    KL__OID_DEFAULT_COLLATION = 100,
    KL__OID_C_COLLATION = 950,
    KL__OID_TABLESPACE = 1663,
    KL__OID_VECTOR_EXTENSION = 8000, /* in the range of built-in objects, which pg_dump omits */
};
#define KL__PG_OWNER "dba"
#define KL__PG_UTF8 6
#define KL__PG_HEADER 4 /* offset that PostgreSQL adds to the type modifiers of string and numeric types */

/* ---- objects.c: all objects that have an OID ---- */
enum kl__pg_kind {
    KL__PG_SCHEMA,
    KL__PG_CLASS, /* a table, view, index or sequence */
    KL__PG_TYPE,
    KL__PG_FUNCTION,
    KL__PG_ROLE,
    KL__PG_CONSTRAINT,
    KL__PG_DEFAULT,
    KL__PG_POLICY,
    KL__PG_TRIGGER,
    KL__PG_RULE,         /* the rewrite rule that holds a view's query */
    KL__PG_LABEL,        /* a label of an enum type */
    KL__PG_DOMAIN_CHECK, /* a constraint of a domain */
    KL__PG_KINDS
};
struct kl__pg_object {
    struct kl__pg_object *next; /* next object of the same kind */
    uint32_t oid;
    enum kl__pg_kind kind;
    char letter; /* relkind, typtype or contype; for a role, 'g' for a group or 'a' for an account */
    const char *name;
    const struct kl__pg_object *schema;
    const struct kl__pg_object *relation; /* the table or view to which this object belongs, if any */
    /* A related object. For a table, its row type; for a type, its array type; for an index, its constraint; for a
     * label or the constraint of a domain, its type. For another constraint, its index, which for a foreign key is the
     * index on the referenced table. */
    const struct kl__pg_object *partner;
    const struct kl__pg_object *element; /* element type, if this is an array type */
    struct kl_table *table; /* catalog definition of this table or view, or of the one to which this object belongs */
    const uint16_t *cols;   /* columns of a constraint or an index without expressions, as indexes into table->cols */
    size_t n_cols;
    const struct kl_function *function; /* definition of a user-defined function */
    union {
        const struct kl_index *index; /* definition of an index; NULL for the primary key */
        const struct kl_check *check;
        const struct kl_reference *reference; /* resolved definition of a foreign key */
        const struct kl_domain *domain;
        const struct kl_policy *policy;
        const struct kl_trigger *trigger;
        const struct kl_column *column; /* column to which a default or sequence belongs */
        uint8_t builtin;                /* for a base type or pseudo-type, its index in kl_pg_types */
        size_t position;                /* position of a label in its enum, starting at 1 */
        uint32_t returns;               /* OID of a function's return type */
        struct {
            enum kl_role role;
            bool acts_for_all, create_role, is_suspended;
        } account;
    };
};

struct kl__pg_catalog {
    struct kl_catalog_calls calls;
    struct kl_engine *engine;
    struct kl_cat *cat;
    const struct kl_session *session;
    const struct kl_deadline *until;
    struct kl_arena arena;
    const char *database;
    const struct kl__pg_object *temporary; /* schema of the connection's temporary tables, or NULL */
    bool for_dump;    /* the client is pg_dump, so definitions must be valid in PostgreSQL with an empty search path */
    bool adds_owners; /* with for_dump, the keys of USER tables start with the column _user */
    bool listed, has_accounts;
    bool failed; /* true after an allocation from the arena has failed */
    struct kl_map by_oid, by_name;
    struct kl__pg_object *first[KL__PG_KINDS], *last[KL__PG_KINDS];
    struct kl__pg_object spare; /* placeholder that is returned for an object that could not be allocated */
};
/* Returns a transaction ID that changes with the catalog. PostgreSQL reserves the IDs below 3. */
static inline uint32_t kl__pg_xid(const struct kl__pg_catalog *c) {
    return (uint32_t)(kl_cat_version(c->cat) % INT32_MAX + 3);
}
/* Returns true if the definitions of a table include the column _user. */
static inline bool kl__pg_adds_owner(const struct kl__pg_catalog *c, const struct kl_table *t) {
    return c->adds_owners && !kl_table_is_shared(t);
}
#define KL__PG_EACH(o, c, kind) for (const struct kl__pg_object *o = (c)->first[kind]; o != NULL; o = o->next)

/* Builds the list of objects that the session may see; later calls do nothing. It must be called before any of the
 * functions below. Returns KL_E_TOO_LARGE if the list exceeds the arena. */
enum kl_rc kl__pg_list_objects(struct kl__pg_catalog *c, struct kl_err *err);
/* Adds all accounts to the list of roles if the caller is an administrator. Otherwise the list contains only the group
 * roles and the caller. */
enum kl_rc kl__pg_list_accounts(struct kl__pg_catalog *c, struct kl_err *err);
/* Returns the OID that an account has unless an object or an account with a lower id already uses it. */
uint32_t kl__pg_account_oid(struct kl_slice id);
/* Returns the object with this kind and OID, or NULL. */
const struct kl__pg_object *kl__pg_by_oid(const struct kl__pg_catalog *c, enum kl__pg_kind kind, uint32_t oid);
/* Returns the object with this kind and name, or NULL. Pass a NULL schema for schemas and roles. For other kinds, a
 * NULL schema searches along the search path. */
const struct kl__pg_object *kl__pg_by_name(
    const struct kl__pg_catalog *c, enum kl__pg_kind kind, const struct kl__pg_object *schema, struct kl_slice name);
/* Returns the object for a table or view, or NULL if the session cannot see it. */
const struct kl__pg_object *kl__pg_object_of(const struct kl__pg_catalog *c, const struct kl_table *t);
/* Returns the name of the session's current schema, or NULL if that schema does not exist. */
const char *kl__pg_current_schema(const struct kl__pg_catalog *c);
/* Returns true if the object's unqualified name resolves to it through the search path. */
bool kl__pg_is_visible(const struct kl__pg_catalog *c, const struct kl__pg_object *o);
/* Returns true if an object of kind KL__PG_CLASS is a table or view. */
static inline bool kl__pg_is_table(const struct kl__pg_object *o) { return o->letter == 'r' || o->letter == 'v'; }
/* Returns true if the object is not built in. */
static inline bool kl__pg_is_user_defined(const struct kl__pg_object *o) {
    const struct kl_pg_type *vector = &kl_pg_types[KL_PG_VECTOR];
    return o->oid >= KL_PG_FIRST_USER_OID && o->oid != vector->oid && o->oid != vector->array_oid;
}
/* Returns the object's OID, or 0 if o is NULL. */
static inline uint32_t kl__pg_oid(const struct kl__pg_object *o) { return o != NULL ? o->oid : 0; }
/* Returns the column with this attribute number, or NULL. */
const struct kl_column *kl__pg_column_at(const struct kl_table *t, int64_t attnum);
/* Returns true for an identity column. A SERIAL column is not one. */
static inline bool kl__pg_is_identity(const struct kl_column *col) {
    return col->def.kind == KL_DEFAULT_SEQUENCE && col->def.sequence.kind != KL_SEQUENCE_SERIAL &&
           col->def.sequence.kind != KL_SEQUENCE_STANDALONE;
}

/* Returns true if the column has a default in PostgreSQL's sense, which excludes identity columns and DEFAULT NULL. */
bool kl__pg_has_default(const struct kl_column *col);
/* Returns the OID of the pg_catalog relation with this name, or 0 if there is none. */
uint32_t kl__pg_oid_of_relation(const char *name);
/* Returns true if the session may see the queries of views, which can name restricted tables and contain secrets. */
static inline bool kl__pg_sees_views(const struct kl__pg_catalog *c) {
    return kl_auth_may(c->session->role, KL_MAY_CREATE_VIEW, NULL) == KL_OK;
}

/* Returns true if the session may see a connection of `owner`: administrators see all connections, and other users see
 * their own. */
static inline bool kl__pg_sees_connection(const struct kl_session *s, struct kl_slice owner) {
    return kl_role_is_admin(s->role) || kl_slice_eq(owner, s->user);
}

/* ---- names.c: parsing and formatting the SQL names of objects ---- */
#define KL__PG_NAME_PARTS 8
struct kl__pg_name {
    struct kl_slice parts[KL__PG_NAME_PARTS];
    size_t n;
};
/* Splits a qualified name into its parts, removing quotes and converting unquoted letters to lowercase. The parts are
 * allocated from `arena`. Returns KL_E_INVALID_SQL if the name is malformed. */
enum kl_rc kl__pg_read_name(struct kl_slice text, struct kl_arena *arena, struct kl__pg_name *ret, struct kl_err *err);
/* Finds a schema, relation, type, function or role by its SQL name. Returns KL_E_NOT_FOUND, with PostgreSQL's error
 * message, if there is none. */
enum kl_rc kl__pg_find(struct kl__pg_catalog *c, enum kl__pg_kind kind, struct kl_slice text, struct kl_arena *arena,
    const struct kl__pg_object **ret, struct kl_err *err);
/* Writes an identifier, with quotes if it needs them. */
void kl__pg_write_ident(const char *name, struct kl_buf *out);
/* Writes an object's name. It is qualified with its schema if `always` is set or if the search path would not find
 * it. */
void kl__pg_write_name(const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool always, struct kl_buf *out);
/* Writes a type's SQL name as format_type() does. `modifier` is the type modifier, or -1 for none. */
void kl__pg_write_type(
    const struct kl__pg_catalog *c, const struct kl__pg_object *type, int32_t modifier, struct kl_buf *out);
/* Writes an OID as the text of a regclass or similar type: the object's name, "-" for 0, or the number if no visible
 * object has that OID. */
enum kl_rc kl__pg_write_oid(
    struct kl__pg_catalog *c, enum kl__pg_kind kind, int64_t oid, struct kl_buf *out, struct kl_err *err);
struct kl__pg_column_type {
    const struct kl__pg_object *type;
    int32_t modifier; /* PostgreSQL's type modifier (atttypmod); -1 if there is none */
};
/* Returns the PostgreSQL type and type modifier of a column. */
struct kl__pg_column_type kl__pg_type_of(const struct kl__pg_catalog *c, const struct kl_column *col);
/* Works like kl__pg_type_of, but returns the column's domain instead of its base type. */
struct kl__pg_column_type kl__pg_declared_type_of(const struct kl__pg_catalog *c, const struct kl_column *col);
/* Returns the base type of a domain. */
struct kl__pg_column_type kl__pg_base_of(const struct kl__pg_catalog *c, const struct kl__pg_object *domain);
/* Returns the type that a name in the signature of a function refers to, or NULL. */
const struct kl__pg_object *kl__pg_signature_type(
    struct kl__pg_catalog *c, const struct kl__pg_object *function, const char *name);
/* Returns the object of a user-defined function, or NULL if f is NULL or hidden. */
const struct kl__pg_object *kl__pg_function_object(const struct kl__pg_catalog *c, const struct kl_function *f);

/* ---- definitions.c: formatting definitions as SQL ---- */
/* Writes the default expression of o->column. */
void kl__pg_write_default(const struct kl__pg_catalog *c, const struct kl__pg_object *o, struct kl_buf *out);
/* Writes an index's CREATE INDEX statement. If `pretty` is set, the table name is qualified only where necessary. */
void kl__pg_write_index(const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out);
/* Writes a constraint's definition as pg_get_constraintdef() does. If `pretty` is set, a CHECK has only one pair of
 * parentheses. */
void kl__pg_write_constraint(
    const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out);
/* Writes a condition in parentheses, or nothing if it is empty. */
void kl__pg_write_condition(const char *sql, struct kl_buf *out);
/* Writes a view's query with a leading space and a final semicolon, as PostgreSQL does. */
void kl__pg_write_view(const struct kl__pg_catalog *c, const struct kl_table *view, struct kl_buf *out);
/* Writes the name of a relation as a constant of type regclass. */
void kl__pg_write_regclass(const struct kl__pg_catalog *c, const struct kl__pg_object *o, struct kl_buf *out);
/* Returns the definition for a text of `o`, which belongs to a table. `text` may be NULL. */
struct kl_definition kl__pg_definition(
    const struct kl__pg_object *o, enum kl_definition_kind kind, size_t part, const char *text);

/* ---- portable.c: stored SQL text for pg_dump ---- */
/* Writes the text of a definition. It is unchanged unless c->for_dump is set. */
void kl__pg_write_sql(const struct kl__pg_catalog *c, struct kl_definition d, struct kl_buf *out);
/* Writes a text of a function or domain in the same way, but does not qualify relations. */
void kl__pg_write_body(const struct kl__pg_catalog *c, const struct kl__pg_object *function, struct kl_slice text,
    bool is_definer, struct kl_buf *out);
/* Returns true if a view may group by the primary key of `t`, or of any table if that is NULL. */
bool kl__pg_groups_by_key(const struct kl_table *view, const struct kl_uses *uses, const struct kl_table *t);
/* Writes the query of a view for pg_dump. */
void kl__pg_write_portable_view(const struct kl__pg_catalog *c, const struct kl_table *view, struct kl_buf *out);
/* Returns the visible sequence that a use refers to, or NULL. Accepts NULL. */
const struct kl__pg_object *kl__pg_used_sequence(const struct kl__pg_catalog *c, const struct kl_use *use);

/* ---- access.c: privileges, and the table sizes that a caller may see ---- */
enum kl__pg_privilege { KL__PG_SELECT, KL__PG_INSERT, KL__PG_UPDATE, KL__PG_DELETE, KL__PG_TRUNCATE, KL__PG_ALTER };
/* Returns true if the session has the privilege on the table. Where policies apply, a write privilege requires a
 * permissive policy for that command. */
bool kl__pg_has_privilege(const struct kl_session *s, const struct kl_table *t, enum kl__pg_privilege privilege);
/* Returns true if the session has the privilege on the table, or on the column `col` (see auth/privilege.h). */
bool kl__pg_has_column_privilege(
    const struct kl_session *s, const struct kl_table *t, enum kl__pg_privilege privilege, int col);
/* Returns a minimal session with the privileges of a role, for use in permission checks. */
struct kl_session kl__pg_session_of(const struct kl__pg_object *role);
/* Returns the group role to which a role belongs. The system role belongs to the group dba. */
const struct kl__pg_object *kl__pg_group_of(const struct kl__pg_catalog *c, const struct kl__pg_object *role);
struct kl__pg_size {
    int64_t rows, bytes; /* -1 if the value is unknown or hidden from the caller */
};
/* Measures the caller's partition of a table. Both values are -1 unless it is a USER or SHARED table whose rows no
 * policy hides from the caller. */
enum kl_rc kl__pg_measure(struct kl__pg_catalog *c, struct kl_table *t, struct kl__pg_size *ret, struct kl_err *err);

/* ---- rows.c: the row builder ---- */
struct kl__pg_rows {
    struct kl_source source;
    struct kl__pg_catalog *catalog;
    const struct kl_table *relation;
    const int16_t *slots; /* the columns that the statement reads; only these are stored */
    size_t n_slots;
    int16_t *slot_of; /* for each column, its position in `slots`, or -1 if the column is not read */
    struct kl__pg_row *first, *last;
    size_t column;      /* index of the column at which the next lookup by column name starts */
    struct kl_buf text; /* scratch buffer for building a text value */
    struct kl_arena arena;
    struct kl__pg_accounts *accounts; /* produces more rows after `last`; may be NULL */
    bool failed;
};
/* Appends the row for a role, or nothing if the relation does not list the role. */
typedef void kl__pg_role_row(struct kl__pg_rows *r, const struct kl__pg_object *role);
/* Calls `put_row` now for the roles in the list of objects, and for other visible accounts when the rows are read. */
enum kl_rc kl__pg_fill_roles(struct kl__pg_rows *r, kl__pg_role_row *put_row);
/* Replaces the rows, which must all have been read, with the next row of r->accounts. Returns KL_E_END at the end. */
enum kl_rc kl__pg_accounts_next(struct kl__pg_rows *r, struct kl_err *err);
/* Ends a scan of the accounts. Accepts NULL. */
void kl__pg_accounts_free(struct kl__pg_accounts *a);
struct kl__pg_cell {
    const char *column;
    struct kl_val value;
};
/* Returns a TEXT value that borrows s, or a NULL value if s is NULL. */
static inline struct kl_val kl__pg_string(const char *s) {
    return s != NULL ? kl_val_text(kl_slice_str(s)) : kl_val_null(KL_T_TEXT);
}

/* Returns v unchanged. COL uses it for arguments that are already values. */
static inline struct kl_val kl__pg_value(struct kl_val v) { return v; }
/* Creates a cell for the named column. A string is borrowed, and must stay valid for the lifetime of the catalog
 * object. An integer is converted to the column's type, such as a boolean or a single character. */
#define COL(name, v)                                                                                                   \
    {                                                                                                                  \
#name, _Generic((v), char *: kl__pg_string, const char *: kl__pg_string, struct kl_val: kl__pg_value,             \
                default: kl_val_i64)(v)    \
    }
#define KL__PG_CELLS(...)                                                                                              \
    (struct kl__pg_cell[]){__VA_ARGS__}, sizeof((struct kl__pg_cell[]){__VA_ARGS__}) / sizeof(struct kl__pg_cell)
#define ROW(r, ...) (kl__pg_new_row(r), kl__pg_set(r, KL__PG_CELLS(__VA_ARGS__)))
#define SET(r, ...) kl__pg_set(r, KL__PG_CELLS(__VA_ARGS__)) /* Sets more columns of the last row. */
/* Creates a builder for the rows of a relation, which stores only the columns in `slots`. Closing its `source` frees
 * it. */
struct kl__pg_rows *kl__pg_rows_new(
    struct kl__pg_catalog *c, const struct kl_table *relation, const int16_t *slots, size_t n_slots);
/* Appends a row in which nullable columns are NULL and the others are 0, false or empty. Sets r->failed if memory runs
 * out. */
void kl__pg_new_row(struct kl__pg_rows *r);
/* Sets columns of the last row by name, ignoring those that the statement does not read. Every name must exist in the
 * relation. */
void kl__pg_set(struct kl__pg_rows *r, const struct kl__pg_cell *cells, size_t n);
/* Returns true if the statement reads the named column, which must exist in the relation. */
bool kl__pg_is_read(const struct kl__pg_rows *r, const char *column);
/* Returns a TEXT value with a copy of `text` in the builder's arena. Sets r->failed if memory runs out. */
struct kl_val kl__pg_copy(struct kl__pg_rows *r, struct kl_slice text);
/* Returns a copy of r->text as a TEXT value, or a NULL value if it is empty, and clears r->text. */
struct kl_val kl__pg_take_text(struct kl__pg_rows *r);
/* Returns the numbers as the text of a JSON array. */
struct kl_val kl__pg_numbers(struct kl__pg_rows *r, const int64_t *numbers, size_t n);
/* Returns the attribute numbers of the columns `cols` as the text of a JSON array, or a NULL value if n is 0. */
struct kl_val kl__pg_attnums(struct kl__pg_rows *r, const struct kl_table *t, const uint16_t *cols, size_t n);

/* ---- functions that fill relations, in one list per source file ---- */
typedef enum kl_rc kl__pg_fill(struct kl__pg_rows *r, struct kl_err *err);
struct kl__pg_filler {
    const char *relation; /* name of the relation; NULL terminates a list */
    kl__pg_fill *fill;
};
extern const struct kl__pg_filler kl__pg_table_fillers[], kl__pg_type_fillers[], kl__pg_server_fillers[],
    kl__pg_information_schema_fillers[];
kl__pg_fill kl__pg_fill_depend, kl__pg_fill_allowed_requests;

/* ---- rel_routines.c ---- */
kl__pg_fill kl__pg_fill_trigger;
/* Sets the columns of the last row of pg_proc that depend on a function's definition. */
enum kl_rc kl__pg_describe_function(struct kl__pg_rows *r, const struct kl__pg_object *o, struct kl_err *err);

/* ---- rel_types.c ---- */
struct kl__pg_storage {
    int length;
    bool by_value;
    char align, storage;
    uint32_t collation;
};
/* Returns the storage attributes that PostgreSQL would report for a type. */
struct kl__pg_storage kl__pg_storage_of(const struct kl__pg_object *type);
/* Returns the OID of the default B-tree operator class for a type. */
uint32_t kl__pg_opclass_of(const struct kl__pg_object *type);
/* Returns the OID of kl_pg_extensions[i]. */
uint32_t kl__pg_extension_oid(const struct kl__pg_catalog *c, unsigned i);
/* Returns the OID of an index's access method. */
uint32_t kl__pg_method_of(const struct kl__pg_object *index);

/* ---- functions.c and privileges.c: SQL functions ---- */
struct kl__pg_call {
    struct kl__pg_catalog *catalog;
    const struct kl_val *args; /* the arguments, all of type TEXT */
    size_t n;
    struct kl_arena *arena;
    struct kl_buf out;
    bool is_null; /* true if the result is NULL; otherwise `out` holds its text */
    struct kl_err *err;
};
/* Resolves argument i, an OID or a name, to an object. If no object has that OID, sets *ret to NULL and makes the
 * function's result NULL. An unknown name is an error. */
enum kl_rc kl__pg_argument(struct kl__pg_call *f, size_t i, enum kl__pg_kind kind, const struct kl__pg_object **ret);
/* Sets a boolean result and returns KL_OK. */
static inline enum kl_rc kl__pg_return_bool(struct kl__pg_call *f, bool yes) {
    kl_buf_puts(&f->out, yes ? "true" : "false");
    return KL_OK;
}
#define CALL(name, min, max, result, fn, ...) enum kl_rc kl__pg_call_##fn(struct kl__pg_call *f);
#define MACRO(name, min, max, result, template)
#include "sql/expr/pg_functions.def"
#undef CALL
#undef MACRO

#endif

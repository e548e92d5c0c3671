/* Shared by the files of pg_catalog/. */
#ifndef KL_ENGINE_SYSTEM_PG_CATALOG_INTERNAL_H
#define KL_ENGINE_SYSTEM_PG_CATALOG_INTERNAL_H

#include "engine/shard/writer.h"
#include "engine/system/pg_catalog/pg_catalog.h"
#include "sql/sql.h"
#include "types/pg_type.h"

/* PostgreSQL's own numbers, where it has the same thing. */
enum {
    KL__OID_DATABASE = 5,
    KL__OID_OWNER = 10, /* the role dba, which owns everything */
    KL__OID_PG_CATALOG = 11,
    KL__OID_HEAP = 2,
    KL__OID_BTREE = 403,
    KL__OID_TEXT_SEARCH = 8020,
    KL__OID_HNSW = 8021,
    KL__OID_DEFAULT_COLLATION = 100,
    KL__OID_C_COLLATION = 950,
    KL__OID_TABLESPACE = 1663,
    KL__OID_FIRST_MADE = 16384, /* below it: what is built in */
};
#define KL__PG_OWNER "dba"
#define KL__PG_UTF8 6
#define KL__PG_HEADER 4 /* added to the modifiers of texts and numerics */

/* ---- objects.c: everything that has an OID ---- */
enum kl__pg_kind {
    KL__PG_SCHEMA,
    KL__PG_CLASS, /* table, view, index or sequence */
    KL__PG_TYPE,
    KL__PG_FUNCTION,
    KL__PG_ROLE,
    KL__PG_CONSTRAINT,
    KL__PG_DEFAULT,
    KL__PG_POLICY,
    KL__PG_RULE,  /* the query of a view */
    KL__PG_LABEL, /* of an enum */
    KL__PG_KINDS
};
struct kl__pg_object {
    struct kl__pg_object *next; /* of the same kind */
    uint32_t oid;
    enum kl__pg_kind kind;
    char letter; /* relkind, typtype, contype; of a role: 'g' for a group, 'a' for an account */
    const char *name;
    const struct kl__pg_object *schema;
    const struct kl__pg_object *relation; /* the table or view that it is a part of */
    /* Of a table: its row type. Of a type: its array type. Of an index: its constraint. Of a constraint: its index,
     * which for a foreign key is that of the referenced table. Of a label: its type. */
    const struct kl__pg_object *partner;
    const struct kl__pg_object *element; /* of an array type */
    struct kl_table *table;              /* of a table or view, and of its parts */
    const uint16_t *cols;                /* of an index or constraint: indexes into table->cols */
    size_t n_cols;
    union {
        const struct kl_index *index; /* NULL: the primary key */
        const struct kl_check *check;
        const struct kl_reference *reference; /* of a foreign key */
        const struct kl_policy *policy;
        const struct kl_column *column; /* of a default or sequence */
        uint8_t builtin;                /* of a base or pseudo type: its place in kl_pg_types */
        size_t position;                /* of a label, from 1 */
        uint32_t returns;               /* of a function: OID of the type */
        struct {
            enum kl_role role;
            bool acts_for_all, create_role;
        } account;
    };
};

struct kl__pg_catalog {
    struct kl_engine *engine;
    struct kl_cat *cat;
    const struct kl_session *session;
    const struct kl_until *until;
    struct kl_arena arena;
    const char *database;
    const struct kl__pg_object *temporary; /* the schema of the connection's temporary tables, or NULL */
    bool listed, has_accounts;
    bool failed; /* the arena is full */
    struct kl_map by_oid, by_name;
    struct kl__pg_object *first[KL__PG_KINDS], *last[KL__PG_KINDS];
    struct kl__pg_object spare; /* stands in for objects that found no room */
    struct {
        struct kl_sink sink, *to;
        struct kl_type *types;
        struct kl_val *row;
        size_t n_cols;
        struct kl_arena arena; /* of one row */
    } result;
};
#define KL__PG_EACH(o, c, kind) for (const struct kl__pg_object *o = (c)->first[kind]; o != NULL; o = o->next)

enum kl_rc kl__pg_list_objects(struct kl__pg_catalog *c, struct kl_err *err); /* once; before any of the next */
/* Roles are the groups and the caller. For an administrator this adds all other accounts. */
enum kl_rc kl__pg_list_accounts(struct kl__pg_catalog *c, struct kl_err *err);
const struct kl__pg_object *kl__pg_by_oid(const struct kl__pg_catalog *c, enum kl__pg_kind kind, uint32_t oid);
/* Schemas and roles have no schema. For the other kinds NULL means the search path. */
const struct kl__pg_object *kl__pg_by_name(
    const struct kl__pg_catalog *c, enum kl__pg_kind kind, const struct kl__pg_object *schema, struct kl_slice name);
const struct kl__pg_object *kl__pg_object_of(const struct kl__pg_catalog *c, const struct kl_table *t); /* NULL */
const char *kl__pg_current_schema(const struct kl__pg_catalog *c);
bool kl__pg_is_visible(const struct kl__pg_catalog *c, const struct kl__pg_object *o); /* without its schema */
static inline bool kl__pg_is_table(const struct kl__pg_object *o) { return o->letter == 'r' || o->letter == 'v'; }
static inline bool kl__pg_is_made(const struct kl__pg_object *o) { return o->oid >= KL__OID_FIRST_MADE; }
static inline uint32_t kl__pg_oid(const struct kl__pg_object *o) { return o != NULL ? o->oid : 0; }
/* `_seq` and `_deleted` are not listed, and leave no gap. */
static inline int kl__pg_attnum(const struct kl_table *t, const struct kl_column *col) {
    return t->system_ordinal > 0 && col->ordinal > t->system_ordinal ? col->ordinal - 2 : col->ordinal;
}
const struct kl_column *kl__pg_column_at(const struct kl_table *t, int64_t attnum); /* NULL */
static inline bool kl__pg_is_identity(const struct kl_column *col) {
    return col->def.kind == KL_DEFAULT_SEQUENCE && col->def.sequence.kind != KL_SEQUENCE_SERIAL;
}
bool kl__pg_has_default(const struct kl_column *col);
uint32_t kl__pg_oid_of_relation(const char *name); /* of pg_catalog */
/* The texts of views and policies name closed tables and may hold secrets. */
static inline bool kl__pg_sees_views(const struct kl__pg_catalog *c) {
    return kl_auth_may(c->session->role, KL_MAY_CREATE_VIEW, NULL) == KL_OK;
}
static inline bool kl__pg_sees_connection(const struct kl_session *s, struct kl_slice of_user) {
    return kl_role_is_admin(s->role) || kl_slice_eq(of_user, s->user);
}

/* ---- names.c: objects by their names in SQL, and the reverse ---- */
#define KL__PG_NAME_PARTS 8
struct kl__pg_name {
    struct kl_slice parts[KL__PG_NAME_PARTS];
    size_t n;
};
enum kl_rc kl__pg_read_name(struct kl_slice text, struct kl_arena *arena, struct kl__pg_name *ret, struct kl_err *err);
/* KL_E_NOT_FOUND with PostgreSQL's words. */
enum kl_rc kl__pg_find(struct kl__pg_catalog *c, enum kl__pg_kind kind, struct kl_slice text, struct kl_arena *arena,
    const struct kl__pg_object **ret, struct kl_err *err);
void kl__pg_write_ident(const char *name, struct kl_buf *out);
/* always: with its schema, also where it is visible without. */
void kl__pg_write_name(const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool always, struct kl_buf *out);
void kl__pg_write_type(
    const struct kl__pg_catalog *c, const struct kl__pg_object *type, int32_t modifier, struct kl_buf *out);
/* The text of a regclass and its like: a name, or the number when nothing has it. */
enum kl_rc kl__pg_write_oid(
    struct kl__pg_catalog *c, enum kl__pg_kind kind, int64_t oid, struct kl_buf *out, struct kl_err *err);
struct kl__pg_column_type {
    const struct kl__pg_object *type;
    int32_t modifier; /* -1: none */
};
struct kl__pg_column_type kl__pg_type_of(const struct kl__pg_catalog *c, const struct kl_column *col);

/* ---- definitions.c: objects as SQL ---- */
void kl__pg_write_default(const struct kl__pg_catalog *c, const struct kl__pg_object *o, struct kl_buf *out);
void kl__pg_write_index(const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out);
void kl__pg_write_constraint(
    const struct kl__pg_catalog *c, const struct kl__pg_object *o, bool pretty, struct kl_buf *out);
void kl__pg_write_condition(const char *sql, struct kl_buf *out); /* in parentheses */
void kl__pg_write_view(const struct kl_table *view, struct kl_buf *out);

/* ---- access.c: what a role may do, and how much the caller has ---- */
enum kl__pg_privilege { KL__PG_SELECT, KL__PG_INSERT, KL__PG_UPDATE, KL__PG_DELETE, KL__PG_TRUNCATE, KL__PG_ALTER };
bool kl__pg_may(const struct kl_session *s, const struct kl_table *t, enum kl__pg_privilege what);
struct kl_session kl__pg_session_of(const struct kl__pg_object *role);
const struct kl__pg_object *kl__pg_group_of(const struct kl__pg_catalog *c, const struct kl__pg_object *role);
struct kl__pg_size {
    int64_t rows, bytes; /* -1: not known, or not the caller's to know */
};
enum kl_rc kl__pg_measure(struct kl__pg_catalog *c, struct kl_table *t, struct kl__pg_size *ret, struct kl_err *err);

/* ---- rows.c: rows under construction ---- */
struct kl__pg_rows {
    struct kl_source source;
    struct kl__pg_catalog *c;
    const struct kl_table *relation;
    const int16_t *slots; /* only these columns are kept */
    size_t n_slots;
    int16_t *slot_of; /* by column; -1: it is not read */
    struct kl__pg_row *first, *last;
    size_t column;      /* where the search for the next name starts */
    struct kl_buf text; /* for a value that is being written */
    struct kl_arena arena;
    bool failed;
};
struct kl__pg_cell {
    const char *column;
    struct kl_val value;
};
static inline struct kl_val kl__pg_string(const char *s) {
    return s != NULL ? kl_val_text(kl_slice_str(s)) : kl_val_null(KL_T_TEXT);
}
static inline struct kl_val kl__pg_value(struct kl_val v) { return v; }
/* A text is borrowed for as long as the catalog lives. An integer becomes what the column is: a boolean, a letter. */
#define COL(name, v)                                                                                                   \
    {                                                                                                                  \
#name, _Generic((v), char *: kl__pg_string, const char *: kl__pg_string, struct kl_val: kl__pg_value,             \
                default: kl_val_i64)(v)    \
    }
#define KL__PG_CELLS(...)                                                                                              \
    (struct kl__pg_cell[]){__VA_ARGS__}, sizeof((struct kl__pg_cell[]){__VA_ARGS__}) / sizeof(struct kl__pg_cell)
#define ROW(r, ...) (kl__pg_new_row(r), kl__pg_set(r, KL__PG_CELLS(__VA_ARGS__)))
#define SET(r, ...) kl__pg_set(r, KL__PG_CELLS(__VA_ARGS__)) /* more of the last row */
struct kl__pg_rows *kl__pg_rows_new(
    struct kl__pg_catalog *c, const struct kl_table *relation, const int16_t *slots, size_t n_slots);
void kl__pg_new_row(struct kl__pg_rows *r);
void kl__pg_set(struct kl__pg_rows *r, const struct kl__pg_cell *cells, size_t n);
bool kl__pg_is_read(const struct kl__pg_rows *r, const char *column);
struct kl_val kl__pg_copy(struct kl__pg_rows *r, struct kl_slice text);
struct kl_val kl__pg_take_text(struct kl__pg_rows *r); /* empties r->text; NULL when there is nothing in it */
struct kl_val kl__pg_numbers(struct kl__pg_rows *r, const int64_t *numbers, size_t n);
struct kl_val kl__pg_attnums(struct kl__pg_rows *r, const struct kl_table *t, const uint16_t *cols, size_t n);

/* ---- the relations that have rows, by the file that makes them ---- */
typedef enum kl_rc kl__pg_fill(struct kl__pg_rows *r, struct kl_err *err);
struct kl__pg_filler {
    const char *relation; /* NULL ends a list */
    kl__pg_fill *fill;
};
extern const struct kl__pg_filler kl__pg_of_tables[], kl__pg_of_types[], kl__pg_of_server[], kl__pg_of_standard[];
kl__pg_fill kl__pg_fill_depend;

/* of_types.c */
struct kl__pg_storage {
    int length;
    bool by_value;
    char align, storage;
    uint32_t collation;
};
struct kl__pg_storage kl__pg_storage_of(const struct kl__pg_object *type);
uint32_t kl__pg_opclass_of(const struct kl__pg_object *type);
uint32_t kl__pg_method_of(const struct kl__pg_object *index);

/* ---- functions.c, privileges.c ---- */
struct kl__pg_call {
    struct kl__pg_catalog *c;
    const struct kl_val *args; /* texts */
    size_t n;
    struct kl_arena *arena;
    struct kl_buf out;
    bool is_null; /* the result */
    struct kl_err *err;
};
/* An argument that is an OID or a name. *ret NULL: no object has the OID, and the result is NULL. */
enum kl_rc kl__pg_argument(struct kl__pg_call *f, size_t i, enum kl__pg_kind kind, const struct kl__pg_object **ret);
static inline enum kl_rc kl__pg_answer(struct kl__pg_call *f, bool yes) {
    kl_buf_puts(&f->out, yes ? "true" : "false");
    return KL_OK;
}
#define CALL(name, min, max, result, fn) enum kl_rc kl__pg_call_##fn(struct kl__pg_call *f);
#define MACRO(name, min, max, result, template)
#define ROWS(name, min, max, columns, template)
#include "sql/func/pg_functions.def"
#undef CALL
#undef MACRO
#undef ROWS

#endif

/* Fills the pg_catalog relations that describe types and other built-in objects, such as functions, access methods and
 * collations. */
#include "catalog/cron_tables.h"
#include "sql/bind/builtin_names.h"
#include "sql/bind/routine/moddatetime.h"
#include "sql/lex/lex.h"
#include "system/pg_catalog/dump.h"

#include <ctype.h>
#include <stdio.h>

#define OID_FIRST_OPCLASS 10000
#define OID_INTERNAL 12 /* OID of the language "internal" */

static bool is_builtin(const struct kl__pg_object *type) {
    return !kl__pg_is_user_defined(type) && type->element == NULL;
}

static char category_of(const struct kl__pg_object *type) {
    if (is_builtin(type)) {
        return kl_pg_types[type->builtin].category;
    }
    if (type->element != NULL) {
        return 'A';
    }
    return type->letter == 'e' ? 'E' : 'C';
}

/* These attributes describe how PostgreSQL would store a value, and are unrelated to KalamDB's storage. Tools display
 * them, and compare a column's attributes with those of its type. */
struct kl__pg_storage kl__pg_storage_of(const struct kl__pg_object *type) {
    if (type->element != NULL) {
        struct kl__pg_storage element = kl__pg_storage_of(type->element);
        return (struct kl__pg_storage){-1, false, element.align == 'd' ? 'd' : 'i', 'x', element.collation};
    }
    if (!is_builtin(type)) {
        return type->letter == 'e' ? (struct kl__pg_storage){4, true, 'i', 'p', 0}
                                   : (struct kl__pg_storage){-1, false, 'd', 'x', 0};
    }
    uint8_t id = type->builtin;
    int n = kl_pg_types[id].len;
    struct kl__pg_storage s = {.length = n, .by_value = n > 0 && n <= 8};
    if (n == 1 || n == -2 || id == KL_PG_UUID || id == KL_PG_NAME) {
        s.align = 'c';
    } else if (n == 2) {
        s.align = 's';
    } else {
        s.align = n % 8 == 0 || id == KL_PG_RECORD ? 'd' : 'i';
    }
    if (n != -1 || category_of(type) == 'A' || id == KL_PG_TSQUERY) {
        s.storage = 'p';
    } else {
        s.storage = id == KL_PG_NUMERIC || id == KL_PG_INET ? 'm' : 'x';
    }
    if (id == KL_PG_NAME) {
        s.collation = KL__OID_C_COLLATION;
    } else if (category_of(type) == 'S' || id == KL_PG_NODE_TREE) {
        s.collation = KL__OID_DEFAULT_COLLATION;
    }
    return s;
}

/* Returns the OID of a type's input function, or 0. The output, receive and send functions have the next three OIDs. */
static uint32_t codec_of(const struct kl__pg_catalog *c, const struct kl__pg_object *type) {
    const char *prefix = "record";
    if (type->element != NULL) {
        prefix = "array";
    } else if (is_builtin(type)) {
        prefix = type->name;
    } else if (type->letter == 'e') {
        prefix = "enum";
    }
    const struct kl__pg_object *in = NULL;
    for (int underscore = 0; underscore < 2 && in == NULL; underscore++) {
        char name[80];
        snprintf(name, sizeof(name), "%s%sin", prefix, underscore ? "_" : "");
        in = kl__pg_by_name(c, KL__PG_FUNCTION, NULL, kl_slice_str(name));
    }
    return kl__pg_oid(in);
}

/* Returns true if PostgreSQL marks this type as the preferred one of its category. */
static bool is_preferred(const struct kl__pg_object *type) {
    static const uint8_t preferred[] = {
        KL_PG_BOOL, KL_PG_TEXT, KL_PG_OID, KL_PG_FLOAT8, KL_PG_INET, KL_PG_TIMESTAMPTZ, KL_PG_INTERVAL};
    return is_builtin(type) && memchr(preferred, type->builtin, sizeof(preferred)) != NULL;
}

/* Returns a type's typelem: the OID of its element type, or 0 if it has none. */
static uint32_t element_of(const struct kl__pg_object *type) {
    switch (is_builtin(type) ? type->builtin : 0) {
    case KL_PG_INT2VECTOR:
        return kl_pg_types[KL_PG_INT2].oid;
    case KL_PG_OIDVECTOR:
        return kl_pg_types[KL_PG_OID].oid;
    case KL_PG_NAME:
        return kl_pg_types[KL_PG_CHAR].oid;
    default:
        return kl__pg_oid(type->element);
    }
}

/* Fills pg_type. A domain has the physical properties of its base type. */
static enum kl_rc fill_type(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_TYPE) {
        const struct kl__pg_object *base = o->letter == 'd' ? kl__pg_base_of(r->catalog, o).type : o;
        struct kl__pg_storage s = kl__pg_storage_of(base);
        uint32_t in = codec_of(r->catalog, base);
        ROW(r, COL(oid, o->oid), COL(typname, o->name), COL(typnamespace, o->schema->oid), COL(typowner, KL__OID_OWNER),
            COL(typlen, s.length), COL(typbyval, s.by_value), COL(typtype, o->letter),
            COL(typcategory, category_of(base)), COL(typispreferred, is_preferred(o)), COL(typisdefined, true),
            COL(typdelim, ','), COL(typrelid, kl__pg_oid(o->relation)), COL(typelem, element_of(o)),
            COL(typarray, kl__pg_oid(o->partner)), COL(typinput, in), COL(typoutput, in + 1), COL(typreceive, in + 2),
            COL(typsend, in + 3), COL(typalign, s.align), COL(typstorage, s.storage), COL(typtypmod, -1),
            COL(typcollation, s.collation));
        if (o->letter == 'd') {
            kl__pg_write_body(r->catalog, o, kl_slice_str(o->domain->default_sql), false, &r->text);
            const struct kl_val sql = kl__pg_take_text(r);
            SET(r, COL(typbasetype, base->oid), COL(typtypmod, kl__pg_base_of(r->catalog, o).modifier),
                COL(typndims, base->element != NULL), COL(typnotnull, o->domain->not_null), COL(typdefault, sql),
                COL(typdefaultbin, sql));
        }
    }
    return KL_OK;
}

/* Returns true if a definition names an operator of the extension, or calls a function of it that no user's hides. */
static bool names_extension(const struct kl_cat *cat, const struct kl_definition *d, const char *extension) {
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, d->text);
    for (kl_sql__scan(&lexer, &token); token.kind != KL_TOK_END; kl_sql__scan(&lexer, &token)) {
        char name[32] = "";
        const struct kl_slice text = token.kind == KL_TOK_IDENT ? kl_sql__tok_body(&token) : token.text;
        for (size_t i = 0; text.len < sizeof(name) && i < text.len; i++) {
            name[i] = (char)tolower((unsigned char)text.ptr[i]);
        }
        const char *needed = kl_sql__extension_of(kl_slice_str(name));
        if (needed != NULL && strcmp(needed, extension) == 0 &&
            (token.kind == KL_TOK_OP || kl_sql__scan_punct(&lexer, '(')) &&
            kl_cat_function(cat, (struct kl_qualified){d->ns, name}, NULL) == NULL) {
            return true;
        }
    }
    return false;
}

/* Returns true if a list of type names contains vector. */
static bool has_vector(const char *types) {
    struct kl_lexer lexer;
    struct kl_tok token;
    kl_sql__scan_init(&lexer, kl_slice_str(types));
    do {
        kl_sql__scan(&lexer, &token);
    } while (token.kind != KL_TOK_END && !kl_slice_ieq_str(token.text, "vector"));
    return token.kind != KL_TOK_END;
}

/* Returns true if PostgreSQL needs the extension for a column, an index or a definition. */
static bool is_needed(const struct kl__pg_catalog *c, const char *extension) {
    bool is_vector = strcmp(extension, "vector") == 0;
    KL__PG_EACH(o, c, KL__PG_CLASS) {
        for (size_t i = 0; is_vector && kl__pg_is_table(o) && i < o->table->n_cols; i++) {
            if (kl_type_is_vector(kl_type_scalar(o->table->cols[i].type).id)) {
                return true;
            }
        }
        for (size_t i = 0; kl__pg_is_table(o) && i < o->table->n_triggers; i++) {
            if (kl_trigger_is_moddatetime(&o->table->triggers[i]) && strcmp(extension, KL_MODDATETIME) == 0) {
                return true;
            }
        }
        const struct kl_index_declaration *d = o->letter == 'i' && o->index != NULL ? o->index->declared : NULL;
        for (size_t i = 0; d != NULL && i < d->n_keys; i++) {
            const char *needed = kl_operator_class_extension(d->parts[i].operator_class);
            if (needed != NULL && strcmp(needed, extension) == 0) {
                return true;
            }
        }
    }

    KL__PG_EACH(o, c, KL__PG_FUNCTION) {
        if (is_vector && o->function != NULL &&
            (has_vector(o->function->signature) || has_vector(o->function->result))) {
            return true;
        }
    }

    struct kl_definitions all = {0};
    bool is_named = false;
    kl_definitions_list(&all, c->cat);
    for (size_t i = 0; !is_named && i < all.n; i++) {
        is_named = names_extension(c->cat, &all.items[i], extension);
    }
    kl_definitions_deinit(&all);
    return is_named;
}

/* pg_dump creates only the extensions with the OID of a user's object. objects.c assigns none of the OIDs that follow
 * that of the type vector in steps of 8. */
uint32_t kl__pg_extension_oid(const struct kl__pg_catalog *c, unsigned i) {
    return c->for_dump && is_needed(c, kl_pg_extensions[i].name) ? kl_pg_types[KL_PG_VECTOR].oid + 8 * (i + 1)
                                                                 : KL__OID_VECTOR_EXTENSION + i;
}

/* Lists the built-in extensions, in the schema of the type vector, and pg_cron if it is installed. */
static enum kl_rc fill_extension(struct kl__pg_rows *r, struct kl_err *err) {
    const struct kl__pg_object *type = kl__pg_by_oid(r->catalog, KL__PG_TYPE, kl_pg_types[KL_PG_VECTOR].oid);
    for (unsigned i = 0; i < KL_PG_EXTENSIONS; i++) {
        ROW(r, COL(oid, kl__pg_extension_oid(r->catalog, i)), COL(extname, kl_pg_extensions[i].name),
            COL(extowner, KL__OID_OWNER), COL(extnamespace, type->schema->oid),
            COL(extversion, kl_pg_extensions[i].version));
    }
    if (kl_cat_cron_jobs(r->catalog->cat) != NULL) {
        ROW(r, COL(oid, KL__OID_VECTOR_EXTENSION + KL_PG_EXTENSIONS), COL(extname, KL_CRON_EXTENSION),
            COL(extowner, KL__OID_OWNER), COL(extnamespace, KL__OID_PG_CATALOG), COL(extversion, KL_CRON_VERSION));
    }
    return KL_OK;
}

/* Returns the ith extension that CREATE EXTENSION accepts, or NULL after the last. */
static const struct kl_pg_extension *available_extension(size_t i) {
    static const struct kl_pg_extension others[] = {
        {KL_CRON_EXTENSION, KL_CRON_VERSION, "runs SQL on a schedule"}, {"plpgsql", "1.0", "PL/pgSQL is built in"}};
    if (i < KL_PG_EXTENSIONS) {
        return &kl_pg_extensions[i];
    }
    return i - KL_PG_EXTENSIONS < KL_LEN(others) ? &others[i - KL_PG_EXTENSIONS] : NULL;
}

static bool is_installed(const struct kl__pg_rows *r, const struct kl_pg_extension *e) {
    return strcmp(e->name, KL_CRON_EXTENSION) != 0 || kl_cat_cron_jobs(r->catalog->cat) != NULL;
}

static enum kl_rc fill_available(struct kl__pg_rows *r, struct kl_err *err) {
    const struct kl_pg_extension *e;
    for (size_t i = 0; (e = available_extension(i)) != NULL; i++) {
        ROW(r, COL(name, e->name), COL(default_version, e->version),
            COL(installed_version, is_installed(r, e) ? e->version : NULL), COL(comment, e->comment));
    }
    return KL_OK;
}

static enum kl_rc fill_available_versions(struct kl__pg_rows *r, struct kl_err *err) {
    const struct kl_pg_extension *e;
    for (size_t i = 0; (e = available_extension(i)) != NULL; i++) {
        bool is_cron = strcmp(e->name, KL_CRON_EXTENSION) == 0;
        ROW(r, COL(name, e->name), COL(version, e->version), COL(installed, is_installed(r, e)),
            COL(superuser, is_cron), COL(trusted, (bool)!is_cron), COL(relocatable, false), COL(comment, e->comment));
    }
    return KL_OK;
}

static enum kl_rc fill_enum(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_LABEL) {
        ROW(r, COL(oid, o->oid), COL(enumtypid, o->partner->oid), COL(enumsortorder, o->position),
            COL(enumlabel, o->name));
    }
    return KL_OK;
}

static enum kl_rc fill_proc(struct kl__pg_rows *r, struct kl_err *err) {
    KL__PG_EACH(o, r->catalog, KL__PG_FUNCTION) {
        ROW(r, COL(oid, o->oid), COL(proname, o->name), COL(pronamespace, o->schema->oid), COL(proowner, KL__OID_OWNER),
            COL(prolang, OID_INTERNAL), COL(procost, 1), COL(prokind, 'f'), COL(proisstrict, true),
            COL(provolatile, 'i'), COL(proparallel, 's'), COL(prorettype, o->returns), COL(proargtypes, "[]"),
            COL(prosrc, o->name));
        if (o->function != NULL) {
            KL_TRY(kl__pg_describe_function(r, o, err));
        }
    }
    return KL_OK;
}

uint32_t kl__pg_opclass_of(const struct kl__pg_object *type) {
    if (!is_builtin(type)) {
        return OID_FIRST_OPCLASS;
    }
    uint8_t id = type->builtin == KL_PG_VARCHAR ? KL_PG_TEXT : type->builtin;
    return OID_FIRST_OPCLASS + id;
}

static void opclass_row(struct kl__pg_rows *r, uint32_t oid, const char *name, uint32_t type) {
    kl_buf_printf(&r->text, "%s_ops", name);
    ROW(r, COL(oid, oid), COL(opcmethod, KL__OID_BTREE), COL(opcname, kl__pg_take_text(r)),
        COL(opcnamespace, KL__OID_PG_CATALOG), COL(opcowner, KL__OID_OWNER), COL(opcintype, type),
        COL(opcdefault, true));
}

static const uint32_t methods[KL_ACCESS_METHODS] = {[KL_USING_BTREE] = KL__OID_BTREE,
    [KL_USING_TEXT] = KL__OID_TEXT_SEARCH,
    [KL_USING_HNSW] = KL__OID_HNSW,
    [KL_USING_HASH] = 405,
    [KL_USING_GIN] = 2742,
    [KL_USING_GIST] = 783,
    [KL_USING_BRIN] = 3580,
    [KL_USING_IVFFLAT] = 8022};

/* Lists the operator classes that an index can name, and the default B-tree class of each type. */
static enum kl_rc fill_opclass(struct kl__pg_rows *r, struct kl_err *err) {
    const uint32_t types[] = {[KL_OPERAND_TEXT] = 25,
        [KL_OPERAND_JSON] = 3802,
        [KL_OPERAND_ARRAY] = 2277,
        [KL_OPERAND_TSVECTOR] = 3614,
        [KL_OPERAND_VECTOR] = kl_pg_types[KL_PG_VECTOR].oid};
    for (unsigned i = 1; i < KL_OPERATOR_CLASSES; i++) {
        const struct kl_operator_class *k = &kl_operator_classes[i];
        ROW(r, COL(oid, KL__OID_OPERATOR_CLASSES + i), COL(opcmethod, methods[k->method]), COL(opcname, k->name),
            COL(opcnamespace, KL__OID_PG_CATALOG), COL(opcowner, KL__OID_OWNER), COL(opcintype, types[k->operand]),
            COL(opcdefault, k->is_default));
    }
    opclass_row(r, OID_FIRST_OPCLASS, "enum", 3500);
    KL__PG_EACH(o, r->catalog, KL__PG_TYPE) {
        if (is_builtin(o) && o->letter == 'b' && o->builtin != KL_PG_VARCHAR) {
            opclass_row(r, kl__pg_opclass_of(o), o->name, o->oid);
        }
    }
    return KL_OK;
}

uint32_t kl__pg_method_of(const struct kl__pg_object *index) {
    return methods[kl_index_declaration(index->table, index->index).method];
}

static enum kl_rc fill_am(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(oid, KL__OID_HEAP), COL(amname, "heap"), COL(amtype, 't'));
    for (unsigned m = 0; m < KL_LEN(methods); m++) {
        ROW(r, COL(oid, methods[m]), COL(amname, kl_access_method_names[m]), COL(amtype, 'i'));
    }
    return KL_OK;
}

static enum kl_rc fill_collation(struct kl__pg_rows *r, struct kl_err *err) {
    static const char *const names[] = {"default", "C", "POSIX"};
    for (uint32_t i = 0; i < KL_LEN(names); i++) {
        const char *locale = i > 0 ? names[i] : NULL;
        ROW(r, COL(oid, i > 0 ? KL__OID_C_COLLATION + i - 1 : KL__OID_DEFAULT_COLLATION), COL(collname, names[i]),
            COL(collnamespace, KL__OID_PG_CATALOG), COL(collowner, KL__OID_OWNER), COL(collprovider, i > 0 ? 'c' : 'd'),
            COL(collisdeterministic, true), COL(collencoding, -1), COL(collcollate, locale), COL(collctype, locale));
    }
    return KL_OK;
}

static enum kl_rc fill_language(struct kl__pg_rows *r, struct kl_err *err) {
    ROW(r, COL(oid, OID_INTERNAL), COL(lanname, "internal"), COL(lanowner, KL__OID_OWNER));
    ROW(r, COL(oid, KL__OID_SQL), COL(lanname, "sql"), COL(lanowner, KL__OID_OWNER), COL(lanpltrusted, true));
    ROW(r, COL(oid, KL__OID_PLPGSQL), COL(lanname, "plpgsql"), COL(lanispl, true),
        COL(lanplcallfoid, KL__OID_PLPGSQL_CALL), COL(laninline, KL__OID_PLPGSQL_INLINE),
        COL(lanvalidator, KL__OID_PLPGSQL_VALIDATOR), COL(lanowner, KL__OID_OWNER), COL(lanpltrusted, true));
    return KL_OK;
}

static void keyword_row(void *ctx, struct kl_slice word, char category) {
    struct kl__pg_rows *r = ctx;
    const char *description = "reserved";
    if (category == 'U') {
        description = "unreserved";
    } else if (category == 'C') {
        description = "unreserved (cannot be function or type name)";
    } else if (category == 'T') {
        description = "reserved (can be function or type name)";
    }
    ROW(r, COL(word, kl__pg_copy(r, word)), COL(catcode, category), COL(catdesc, description));
}

static enum kl_rc fill_keywords(struct kl__pg_rows *r, struct kl_err *err) {
    kl_sql_each_keyword(keyword_row, r);
    return KL_OK;
}

const struct kl__pg_filler kl__pg_type_fillers[] = {{"pg_type", fill_type}, {"pg_enum", fill_enum},
    {"pg_extension", fill_extension}, {"pg_available_extensions", fill_available},
    {"pg_available_extension_versions", fill_available_versions}, {"pg_proc", fill_proc},
    {"pg_trigger", kl__pg_fill_trigger}, {"pg_opclass", fill_opclass}, {"pg_am", fill_am},
    {"pg_collation", fill_collation}, {"pg_language", fill_language}, {"pg_get_keywords", fill_keywords},
    {"kalam_definitions", kl__pg_fill_definitions}, {"kalam_allowed_requests", kl__pg_fill_allowed_requests}, {NULL}};

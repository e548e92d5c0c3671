/* Builds the table definitions of pg_relations.h on first use. */
#include "catalog/pg_relations.h"

#include "types/pg_type.h"

#include <pthread.h>

#define FIRST_STANDARD_OID 13001

const struct kl_pg_extension kl_pg_extensions[] = {
    /* Clients would expect halfvec and sparsevec from version 0.7 on. */
    {"vector", "0.6.2", "vectors, distance operators and hnsw indexes are built in"},
    {"uuid-ossp", "1.1", "uuid_generate_v4() is built in; the other UUID versions are not available"},
    {"pgcrypto", "1.3", "gen_random_uuid(), gen_random_bytes(), digest(), hmac(), crypt() and gen_salt() are built in"},
    {"pg_trgm", "1.6", "the similarity functions, their operators and trigram indexes are built in"},
    {"btree_gin", "1.3", "gin indexes cannot have scalar columns; use a separate btree index"},
    {"btree_gist", "1.7", "gist indexes cannot have scalar columns, and exclusion constraints are not available"},
    {"unaccent", "1.1", "unaccent() is built in; its dictionary cannot be used in text search configurations"},
    {"moddatetime", "1.0", "the trigger function moddatetime() is built in"},
};

static const struct definition {
    const char *ns, *name, *columns;
    uint32_t oid;
    char kind;
} definitions[] = {
#define TABLE(name, oid, columns) {"pg_catalog", #name, columns, oid, 'r'},
#define VIEW(name, oid, columns) {"pg_catalog", #name, columns, oid, 'v'},
#define FUNCTION(name, columns) {"pg_catalog", #name, columns, 0, 0},
#define STANDARD(name, columns) {"information_schema", #name, columns, 0, 'v'},
#include "catalog/pg_catalog.def"
#include "catalog/pg_information_schema.def"
};

static struct kl_pg_relation relations[KL_LEN(definitions)];

struct kl_type kl_pg_relation_type(struct kl_slice spelling) {
    bool array = spelling.ptr[spelling.len - 1] == ']';
    struct kl_slice name = kl_slice_head(spelling, spelling.len - (array ? 2 : 0));
    uint8_t id = kl_pg_type_named(name);
    KL_ASSERT(id != KL_PG_DEFAULT);
    return kl_pg_type(id | (array ? KL_PG_ARRAY : 0));
}

/* Parses a relation's column list into `v`. The column names point into a copy of the list that is never freed. */
static void read_columns(const struct definition *d, struct kl_table_version *v) {
    char *rest = kl_xstrdup(d->columns);
    size_t cap = 0;
    for (char *name; (name = strtok_r(rest, " ,", &rest)) != NULL;) {
        struct kl_type type = kl_pg_relation_type(kl_slice_str(strtok_r(rest, " ,", &rest)));
        bool has_zero = kl_type_is_number(type.id) || type.id == KL_T_BOOLEAN || type.pg == KL_PG_CHAR;
        KL_GROW(v->cols, cap, v->n_cols + 1);
        uint16_t position = (uint16_t)++v->n_cols;
        v->cols[position - 1] = (struct kl_column){.id = position,
            .ordinal = position,
            .name = name,
            .type = type,
            .nullable = d->kind != 'r' || !has_zero,
            .def.value = kl_val_null(type.id),
            .missing = kl_val_null(type.id)};
    }
}

/* Builds all relations, and assigns consecutive OIDs to those of information_schema. Runs once. */
static void build_relations(void) {
    uint32_t standard_oid = FIRST_STANDARD_OID;
    for (uint32_t i = 0; i < KL_LEN(definitions); i++) {
        const struct definition *d = &definitions[i];
        struct kl_pg_relation *r = &relations[i];
        r->oid = d->oid != 0 || d->kind == 0 ? d->oid : standard_oid++;
        r->kind = d->kind;
        r->version.version = 1;
        read_columns(d, &r->version);
        r->table = (struct kl_table){.refs = 1,
            .id = KL_PG_TABLE_BASE + i,
            .type = KL_TABLE_SYSTEM,
            .ns = d->ns,
            .name = d->name,
            .qualified = kl_slice_str(kl_xprintf("%s.%s", d->ns, d->name)),
            .options = {.access = KL_ACCESS_DBA, .storage_id = ""},
            .versions = &r->version,
            .n_versions = 1,
            .version = 1,
            .cols = r->version.cols,
            .n_cols = r->version.n_cols};
    }
}

size_t kl_pg_n_relations(void) { return KL_LEN(definitions); }

struct kl_pg_relation *kl_pg_relation_at(size_t i) {
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    pthread_once(&once, build_relations);
    return &relations[i];
}

static struct kl_table *find_relation(struct kl_slice ns, struct kl_slice name, bool function) {
    for (size_t i = 0; i < KL_LEN(definitions); i++) {
        const struct definition *d = &definitions[i];
        if (kl_slice_ieq_str(name, d->name) && kl_slice_ieq_str(ns, d->ns) && (d->kind == 0) == function) {
            return &kl_pg_relation_at(i)->table;
        }
    }
    return NULL;
}

struct kl_table *kl_pg_relation_named(struct kl_slice ns, struct kl_slice name) {
    return find_relation(ns, name, false);
}

struct kl_table *kl_pg_relation_of_function(struct kl_slice name) {
    bool settings = kl_slice_eq_str(name, "pg_show_all_settings");
    bool view = settings || kl_slice_eq_str(name, "pg_available_extensions");
    return find_relation(KL_S("pg_catalog"), settings ? KL_S("pg_settings") : name, !view);
}

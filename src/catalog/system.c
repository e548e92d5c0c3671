/* Builds the table definitions of the system relations from system_tables.def. They are created once when the catalog
 * is opened, and all snapshots share them. */
#include "catalog/internal.h"
#include "catalog/system_ids.h"
#include "types/array.h"

enum { KEY = 1, REQ = 2, OPT = 4 };

struct system_col {
    enum kl_sys_table table;
    const char *name;
    struct kl_type type;
    int flags;
};

static const struct system_col columns[] = {
#define KL_SYS_TABLE(id, ns, name, comment)
#define KL_SYS_COL(table, name, type_name, flags) {KL_SYS_INDEX_##table, name, {.id = KL_T_##type_name}, flags},
#include "catalog/system_tables.def"
#undef KL_SYS_TABLE
#undef KL_SYS_COL
};

static const struct {
    const char *ns, *name, *comment;
} tables[] = {
#define KL_SYS_TABLE(id, ns, name, comment) {ns, name, comment},
#define KL_SYS_COL(id, name, type, flags)
#include "catalog/system_tables.def"
#undef KL_SYS_TABLE
#undef KL_SYS_COL
};

/* Builds the definition of one system relation. The caller owns the returned reference. */
static struct kl_table *build_system_table(enum kl_sys_table index, int64_t created_us) {
    struct kl_column cols[KL_LEN(columns)];
    struct kl_table_version version = {.version = 1, .created_us = created_us, .cols = cols};
    uint8_t n_keys = 0;
    for (size_t i = 0; i < KL_LEN(columns); i++) {
        const struct system_col *c = &columns[i];
        if (c->table == index) {
            uint16_t position = (uint16_t)++version.n_cols;
            cols[position - 1] = (struct kl_column){.id = position,
                .ordinal = position,
                .name = c->name,
                .type = c->type.id == KL_T_ARRAY ? kl_array_type(KL_TYPE(TEXT)) : c->type,
                .nullable = c->flags == OPT,
                .pk_pos = c->flags == KEY ? ++n_keys : 0,
                .def.value = kl_val_null(c->type.id),
                .missing = kl_val_null(c->type.id)};
        }
    }
    struct kl_table spec = {.id = KL_SYS_TABLE_BASE + index,
        .type = KL_TABLE_SYSTEM,
        .ns = tables[index].ns,
        .name = tables[index].name,
        .comment = tables[index].comment,
        .options = {.access = KL_ACCESS_DBA, .storage_id = ""},
        .created_us = created_us,
        .updated_us = created_us,
        .versions = &version,
        .n_versions = 1,
        .next_ordinal = (uint16_t)(version.n_cols + 1),
        .next_column_id = (uint32_t)version.n_cols + 1};
    struct kl_buf rec;
    struct kl_table *t;
    /* System relations are encoded and decoded like any other table. The input is constant, so this can fail only if
     * system_tables.def is invalid. */
    KL_MUST(kl_catalog__table_build(&spec, &rec, &t, NULL) == KL_OK);
    kl_buf_deinit(&rec);
    return t;
}

enum kl_rc kl_table_of_rows(uint32_t id, struct kl_slice name, const struct kl_sink_col *cols, size_t n,
    struct kl_table **ret, struct kl_err *err) {
    struct kl_arena arena;
    struct kl_buf rec;
    kl_arena_init(&arena, (size_t)1 << 20);
    struct kl_column *list = KL_ARENA_ARRAY(&arena, struct kl_column, n + 1);
    const char *table_name = kl_arena_printf(&arena, "%.*s", KL_FMT(name));
    enum kl_rc rc = list && table_name ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "statement is too large");
    for (size_t i = 0; rc == KL_OK && i < n; i++) {
        struct kl_type type = cols[i].type;
        rc = kl_table_fit_type(&type, true, cols[i].name, err);
        if (rc != KL_OK) {
            break;
        }
        list[i] = (struct kl_column){.id = (uint32_t)i + 1,
            .ordinal = (uint16_t)(i + 1),
            .name = kl_arena_printf(&arena, "%.*s", KL_FMT(cols[i].name)),
            .type = type,
            .nullable = true,
            .def.value = kl_val_null(type.id),
            .missing = kl_val_null(type.id)};
        rc = list[i].name ? KL_OK : kl_fail(err, KL_E_TOO_LARGE, "statement is too large");
    }
    if (rc == KL_OK) {
        struct kl_table_version version = {.version = 1, .cols = list, .n_cols = (uint16_t)n};
        struct kl_table spec = {.id = id,
            .type = KL_TABLE_SYSTEM,
            .ns = "with",
            .name = table_name,
            .options = {.access = KL_ACCESS_DBA, .storage_id = ""},
            .versions = &version,
            .n_versions = 1,
            .next_ordinal = (uint16_t)(n + 1),
            .next_column_id = (uint32_t)n + 1};
        rc = kl_catalog__table_build(&spec, &rec, ret, err);
    }
    if (rc == KL_OK) {
        kl_buf_deinit(&rec);
        for (size_t i = 0; i < n; i++) { /* The record cannot describe every array type. */
            if (cols[i].type.id == KL_T_ARRAY) {
                (*ret)->cols[i].type = cols[i].type;
            }
        }
    }
    kl_arena_deinit(&arena);
    return rc;
}

void kl_catalog__add_system(struct kl_cat *cat, int64_t created_us) {
    kl_catalog__cat_put_ns(cat, kl_catalog__ns_new(KL_S("system"), KL_SLICE_NONE, created_us, 0));
    kl_catalog__cat_put_ns(cat, kl_catalog__ns_new(KL_S("information_schema"), KL_SLICE_NONE, created_us, 0));
    for (int i = 0; i < KL_SYS_COUNT; i++) {
        kl_catalog__cat_put_table(cat, build_system_table((enum kl_sys_table)i, created_us));
    }
}

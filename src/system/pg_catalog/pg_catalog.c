/* The entry points of pg_catalog/, which dispatch a scan to the function that fills the relation, and a call to the
 * function that implements it. */
#include "sql/settings/database.h"
#include "sql/settings/settings.h"
#include "system/pg_catalog/internal.h"

#include <stdlib.h>

struct kl__pg_catalog *kl__pg_catalog_new(
    const struct kl__system_reader *reader, const struct kl_deadline *until, struct kl_charge *charge) {
    const struct kl_connection *connection = reader->session->connection;
    struct kl__pg_catalog *c = kl_xcalloc(1, sizeof(*c));
    c->engine = reader->engine;
    c->cat = kl_cat_without_temporary(kl_catalog_acquire(reader->catalog), kl_session_temporary(reader->session));
    c->session = reader->session;
    c->until = until;
    c->for_dump = kl_session_is_dump(c->session);
    kl_arena_init(&c->arena, reader->engine->options.query_memory_bytes);
    c->arena.charge = charge;
    c->database = connection != NULL ? kl_arena_dup(&c->arena, connection->database).ptr : KL_DEFAULT_DATABASE;
    c->failed = c->database == NULL;
    kl_map_init(&c->by_oid);
    kl_map_init(&c->by_name);
    return c;
}

void kl__pg_catalog_free(struct kl__pg_catalog *c) {
    if (c == NULL) {
        return;
    }
    kl_map_deinit(&c->by_oid);
    kl_map_deinit(&c->by_name);
    kl_arena_deinit(&c->arena);
    kl_cat_release(c->cat);
    free(c);
}

static kl__pg_fill *filler_of(const struct kl_table *t) {
    static const struct kl__pg_filler *const lists[] = {
        kl__pg_table_fillers, kl__pg_type_fillers, kl__pg_server_fillers, kl__pg_information_schema_fillers};
    for (size_t i = 0; i < KL_LEN(lists); i++) {
        for (const struct kl__pg_filler *f = lists[i]; f->relation != NULL; f++) {
            if (strcmp(f->relation, t->name) == 0) {
                return f->fill;
            }
        }
    }
    return NULL;
}

enum kl_rc kl__pg_catalog_scan(struct kl__pg_catalog *c, const struct kl_table *t, const int16_t *slots, size_t n_slots,
    struct kl_source **ret, struct kl_err *err) {
    kl__pg_fill *fill = filler_of(t);
    KL_TRY(kl__pg_list_objects(c, err));
    struct kl__pg_rows *r = kl__pg_rows_new(c, t, slots, n_slots);
    enum kl_rc rc = fill != NULL ? fill(r, err) : KL_OK;
    if (r->failed) {
        rc = kl_fail_memory(err);
    }
    if (rc != KL_OK) {
        r->source.close(&r->source);
        return rc;
    }
    *ret = &r->source;
    return KL_OK;
}

enum kl_rc kl__pg_catalog_call(struct kl__pg_catalog *c, const struct kl_val *args, size_t n, struct kl_arena *arena,
    struct kl_val *ret, struct kl_err *err) {
    static enum kl_rc (*const functions[])(struct kl__pg_call * f) = {
#define CALL(name, min, max, result, fn, ...) kl__pg_call_##fn,
#define MACRO(name, min, max, result, template) NULL,
#include "sql/expr/pg_functions.def"
    };
    KL_ASSERT((size_t)args[0].i < KL_LEN(functions) && functions[args[0].i] != NULL);
    struct kl__pg_call f = {.catalog = c, .args = args + 1, .n = n - 1, .arena = arena, .err = err};
    for (size_t i = 0; i < f.n; i++) {
        if (f.args[i].null && !(i == 1 && functions[args[0].i] == kl__pg_call_format_type)) {
            return KL_OK;
        }
    }
    if (f.n > 0 || c->failed) {
        KL_TRY(kl__pg_list_objects(c, err));
    }
    enum kl_rc rc = functions[args[0].i](&f);
    if (rc == KL_OK && !f.is_null) {
        *ret = kl_val_text(kl_arena_dup(arena, kl_buf_view(&f.out)));
        rc = ret->s != NULL && !f.out.failed ? KL_OK : kl_fail_memory(err);
    }
    kl_buf_deinit(&f.out);
    return rc;
}

static enum kl_rc call_function(struct kl_catalog_calls *calls, const struct kl_val *args, size_t n,
    struct kl_arena *arena, struct kl_val *ret, struct kl_err *err) {
    return kl__pg_catalog_call(KL_CONTAINER_OF(calls, struct kl__pg_catalog, calls), args, n, arena, ret, err);
}

struct kl_catalog_calls *kl__pg_catalog_calls(struct kl__pg_catalog *c) {
    c->calls.call = call_function;
    return &c->calls;
}

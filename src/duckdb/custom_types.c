/* Registers the types that DuckDB lacks, such as INET. To DuckDB, each is a VARCHAR or BLOB with an alias such as
 * kl_inet, and is compared, sorted and grouped as that base type. Only their casts need KalamDB's codec.
 *
 * Everything here runs on the instance's thread. */
#include "duckdb/internal.h"

#include <stdlib.h>

struct custom_cast {
    struct kl_duckdb *duck;
    struct kl_type from, to;
};

/* Casts `n` rows, and returns false if any of them fails. */
static bool cast_rows(const struct custom_cast *c, duckdb_function_info info, size_t n,
    const struct kl_duckdb_column *in, struct kl_duckdb_writer *out) {
    struct kl_arena *arena = &c->duck->native_arena;
    for (size_t row = 0; row < n; row++) {
        struct kl_val v, converted;
        struct kl_err err = {0};
        kl_arena_reset(arena);
        enum kl_rc rc = kl_duckdb__read(in, row, arena, &v, &err);
        if (rc == KL_OK) {
            rc = kl_val_cast(&v, c->to, KL_CAST_EXPLICIT, arena, &converted, &err);
        }
        if (rc == KL_OK) {
            rc = kl_duckdb__write(out, row, &converted);
        }
        if (rc != KL_OK) {
            kl_duckdb__fail(c->duck, &err);
            kl_dk.cast_function_set_error(info, err.msg);
            return false;
        }
    }
    return true;
}

static bool run_cast(duckdb_function_info info, idx_t n, duckdb_vector in, duckdb_vector out) {
    const struct custom_cast *c = kl_dk.cast_function_get_extra_info(info);
    struct kl_duckdb_reader reader;
    struct kl_duckdb_column column;
    struct kl_duckdb_writer writer;
    /* A BLOB comes from an archived file, and already holds the type's own representation. */
    kl_duckdb__reader_init(&reader, kl_duckdb__logical(c->from.id == KL_T_BYTES ? c->to : c->from));
    kl_duckdb__column_init(&column, &reader, in);
    kl_duckdb__writer_init(&writer, c->to, out);
    bool ok = cast_rows(c, info, n, &column, &writer);
    kl_duckdb__reader_deinit(&reader);
    return ok;
}

/* Registers a cast. If `implicitly` is set, DuckDB also applies it automatically, for example when a string is compared
 * with a value of the type. */
static duckdb_state add_cast(struct kl_duckdb *d, struct kl_type from, struct kl_type to, bool implicitly) {
    duckdb_cast_function f = kl_dk.create_cast_function();
    struct custom_cast *c = kl_xcalloc(1, sizeof(*c));
    *c = (struct custom_cast){.duck = d, .from = from, .to = to};
    kl_dk.cast_function_set_function(f, run_cast);
    kl_dk.cast_function_set_extra_info(f, c, free);
    if (implicitly) {
        kl_dk.cast_function_set_implicit_cast_cost(f, 1);
    }

    duckdb_logical_type source = kl_duckdb__logical(from), target = kl_duckdb__logical(to);
    kl_dk.cast_function_set_source_type(f, source);
    kl_dk.cast_function_set_target_type(f, target);
    duckdb_state state = kl_dk.register_cast_function(d->con, f);
    kl_dk.destroy_cast_function(&f);
    kl_dk.destroy_logical_type(&source);
    kl_dk.destroy_logical_type(&target);
    return state;
}

duckdb_state kl_duckdb__register_types(struct kl_duckdb *d) {
    duckdb_state state = DuckDBSuccess;
    for (uint8_t id = 0; id < KL_T_LIMIT && state == DuckDBSuccess; id++) {
        struct kl_type type = {.id = id};
        if (!kl_duckdb_lacks_type(id)) {
            continue;
        }
        duckdb_logical_type logical = kl_duckdb__logical(type);
        state = kl_dk.register_logical_type(d->con, logical, NULL);
        kl_dk.destroy_logical_type(&logical);
        state = state == DuckDBSuccess ? add_cast(d, KL_TYPE(TEXT), type, true) : state;
        state = state == DuckDBSuccess ? add_cast(d, type, KL_TYPE(TEXT), false) : state;
        if (state == DuckDBSuccess && kl_duckdb__type_id(id) == DUCKDB_TYPE_BLOB) {
            state = add_cast(d, KL_TYPE(BYTES), type, false);
        }
    }
    return state;
}

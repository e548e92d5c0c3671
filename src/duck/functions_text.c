/* Implements kl_cat(a, b), which replaces a || b. DuckDB does not account for the result of its own operator, and one
 * vector can be about 2,000 times as large as the longest string, so a short statement could exhaust the machine's
 * memory. This version computes the size first and rejects a result that is too large. Runs on the instance's
 * thread. */
#include "duck/internal.h"

#include <stdlib.h>

struct side {
    const duckdb_string_t *cells;
    const uint64_t *validity;
};

static struct side side_of(duckdb_data_chunk in, idx_t arg) {
    duckdb_vector v = kl_dk.data_chunk_get_vector(in, arg);
    return (struct side){kl_dk.vector_get_data(v), kl_dk.vector_get_validity(v)};
}

static struct kl_slice text_of(const struct side *s, size_t row) {
    const duckdb_string_t *t = &s->cells[row];
    uint32_t len = t->value.inlined.length;
    return kl_slice(len <= sizeof(t->value.inlined.inlined) ? t->value.inlined.inlined : t->value.pointer.ptr, len);
}

static bool both_valid(const struct side *a, const struct side *b, size_t row) {
    return kl_duck__valid(a->validity, row) && kl_duck__valid(b->validity, row);
}

/* Checks that the concatenated strings of `n` rows fit the size limit for one vector, and that the query has not timed
 * out or been canceled. Sets *ret_longest to the length of the longest result. */
static enum kl_rc check_size(
    struct kl_duck *d, const struct side *a, const struct side *b, size_t n, size_t *ret_longest, struct kl_err *err) {
    size_t total = 0;
    *ret_longest = 0;
    for (size_t row = 0; row < n; row++) {
        if (both_valid(a, b, row)) {
            size_t len = text_of(a, row).len + text_of(b, row).len;
            total += len;
            *ret_longest = KL_MAX(*ret_longest, len);
        }
    }
    if (total > kl_duck__vector_bytes(d)) {
        return kl_fail(err, KL_E_TOO_LARGE, KL_DUCK__TOO_LARGE);
    }
    return d->query ? kl_duck__check(d, err) : KL_OK;
}

/* Concatenates two string vectors. A result is NULL if either argument is NULL. */
static void concatenate(duckdb_function_info info, duckdb_data_chunk in, duckdb_vector out) {
    struct side a = side_of(in, 0), b = side_of(in, 1);
    size_t n = kl_dk.data_chunk_get_size(in), longest;
    struct kl_err err = {0};
    enum kl_rc rc = check_size(kl_dk.scalar_function_get_extra_info(info), &a, &b, n, &longest, &err);
    if (rc != KL_OK) {
        kl_duck__function_fail(info, rc, err.state, err.msg);
        return;
    }
    char small[256], *text = longest <= sizeof(small) ? small : kl_xmalloc(longest);
    for (size_t row = 0; row < n; row++) {
        if (!both_valid(&a, &b, row)) {
            kl_duck__set_null(out, row);
            continue;
        }
        struct kl_slice l = text_of(&a, row), r = text_of(&b, row);
        memcpy(text, l.ptr, l.len);
        memcpy(text + l.len, r.ptr, r.len);
        kl_dk.vector_assign_string_element_len(out, row, text, l.len + r.len);
    }
    if (text != small) {
        free(text);
    }
}

duckdb_state kl_duck__register_texts(struct kl_duck *d) {
    duckdb_scalar_function f = kl_dk.create_scalar_function();
    duckdb_logical_type text = kl_dk.create_logical_type(DUCKDB_TYPE_VARCHAR);
    kl_dk.scalar_function_set_name(f, "kl_cat");
    kl_dk.scalar_function_set_return_type(f, text);
    kl_dk.scalar_function_add_parameter(f, text);
    kl_dk.scalar_function_add_parameter(f, text);
    kl_dk.scalar_function_set_extra_info(f, d, NULL);
    kl_dk.scalar_function_set_function(f, concatenate);
    duckdb_state state = kl_dk.register_scalar_function(d->con, f);
    kl_dk.destroy_logical_type(&text);
    kl_dk.destroy_scalar_function(&f);
    return state;
}

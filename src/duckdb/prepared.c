/* An LRU cache of prepared statements, keyed by plan id, and the binding of their parameters.
 *
 * A parameter is bound with exactly the type that DuckDB resolved for it, because any other type makes DuckDB bind the
 * whole statement again at each execution. An untyped string (KL_VAL_UNKNOWN) is cast to that type here with KalamDB's
 * input rules, like a quoted literal in PostgreSQL.
 *
 * A statement grows by some hundred bytes at each execution, and DuckDB frees these only with the statement. A
 * statement is therefore prepared again after MAX_RUNS executions. A statement also retains the hash tables and sorts
 * of its last run, which take megabytes of the instance's memory, so statements are evicted when together they hold a
 * quarter of it. */
#include "duckdb/prepared.h"
#include "duckdb/internal.h"

#include <stdlib.h>

#define MAX_RUNS 200
#define PLAN_BYTES_PER_CHAR 64 /* estimated size of a plan for each byte of its SQL text */

static struct kl_slice id_key(const uint64_t *id) { return kl_slice(id, sizeof(*id)); }

static void free_plan(struct kl_duckdb_plan *p) {
    if (p->stmt) {
        kl_dk.destroy_prepare(&p->stmt);
    }
    free(p->params);
    free(p);
}

static void evict_plan(struct kl_duckdb *d, struct kl_duckdb_plan *p) {
    kl_map_del(&d->plans, id_key(&p->id));
    kl_lru_remove(&d->plan_lru, &p->lru);
    free_plan(p);
}

void kl_duckdb__evict_all_plans(struct kl_duckdb *d) {
    KL_LRU_EACH (struct kl_duckdb_plan, p, &d->plan_lru) {
        evict_plan(d, p);
    }
    kl_dk.destroy_prepare(&d->memory_query);
}

/* Returns the bytes of hash tables, sorts and buffered rows that the instance holds, or SIZE_MAX on failure. */
static size_t retained_bytes(struct kl_duckdb *d) {
    static const char sql[] = "SELECT sum(memory_usage_bytes + temporary_storage_bytes)::BIGINT "
                              "FROM duckdb_memory() WHERE tag <> 'OBJECT_CACHE'";
    if (++d->memory_query_runs % MAX_RUNS == 0) {
        kl_dk.destroy_prepare(&d->memory_query);
    }
    if (d->memory_query == NULL && kl_dk.prepare(d->con, sql, &d->memory_query) != DuckDBSuccess) {
        return SIZE_MAX;
    }

    duckdb_result result;
    size_t bytes = SIZE_MAX;
    if (kl_dk.execute_prepared(d->memory_query, &result) == DuckDBSuccess) {
        duckdb_data_chunk chunk = kl_dk.fetch_chunk(result);
        if (chunk != NULL) {
            const int64_t *sum = kl_dk.vector_get_data(kl_dk.data_chunk_get_vector(chunk, 0));
            bytes = (size_t)*sum;
            kl_dk.destroy_data_chunk(&chunk);
        }
    }
    kl_dk.destroy_result(&result);
    return bytes;
}

/* DuckDB does not report which statement holds the memory, so all of them are evicted. */
void kl_duckdb__limit_retained_memory(struct kl_duckdb *d) {
    if (d->broken || d->plan_lru.bytes > d->plan_lru.max_bytes || retained_bytes(d) > d->plan_lru.max_bytes) {
        kl_duckdb__evict_all_plans(d);
    }
}

/* The cache entry remains, so that run.c does not count the footers of its files again. */
void kl_duckdb_close_files(struct kl_duckdb *d, const struct kl_duckdb_query *q) {
    const uint64_t ids[] = {q->plan_id, ~q->plan_id}; /* the second statement describes the result */
    kl_duckdb__enter_thread();
    for (size_t i = 0; i < KL_LEN(ids); i++) {
        struct kl_duckdb_plan *p = kl_map_get(&d->plans, id_key(&ids[i]));
        if (p && p->stmt) {
            kl_dk.destroy_prepare(&p->stmt);
            p->stmt = NULL;
        }
    }
}

static struct kl_type param_type(duckdb_prepared_statement stmt, size_t number) {
    duckdb_logical_type t = kl_dk.param_logical_type(stmt, number);
    if (!t) {
        return KL_TYPE(NULL);
    }
    struct kl_type type = KL_TYPE(NULL);
    duckdb_type id = kl_dk.get_type_id(t);
    if (id == DUCKDB_TYPE_INTERVAL) {
        type = KL_TYPE(INTERVAL);
    } else if (id != DUCKDB_TYPE_INVALID && id != DUCKDB_TYPE_ANY && id != DUCKDB_TYPE_SQLNULL) {
        type = kl_duckdb__type_of(t);
    }
    kl_dk.destroy_logical_type(&t);
    return type;
}

/* Copies `sql` to `out` with its parameters renumbered in order of appearance. DuckDB requires numbers without gaps,
 * but a printed statement need not use all its values. Dollar signs inside quotes are ignored, and printed SQL contains
 * no comments. */
static void renumber(struct kl_duckdb_plan *p, struct kl_slice sql, size_t n_values, struct kl_buf *out) {
    size_t cap = 0;
    /* maps the caller's number to the new one; 0 if not seen yet */
    kl_autofree uint32_t *dense = kl_xcalloc(n_values + 1, sizeof(*dense));
    char quote = 0;
    for (size_t i = 0; i < sql.len; i++) {
        char c = sql.ptr[i];
        if (quote) {
            quote = c == quote ? 0 : quote;
        } else if (c == '\'' || c == '"') {
            quote = c;
        }
        kl_buf_putc(out, c);
        size_t number = 0, digits = 0;
        while (!quote && c == '$' && digits < 6 && i + 1 < sql.len && sql.ptr[i + 1] >= '0' && sql.ptr[i + 1] <= '9') {
            number = number * 10 + (size_t)(sql.ptr[++i] - '0');
            digits++;
        }
        if (digits) {
            /* A parameter number that has no value is accepted here. It causes an error later, when the values are
             * bound. */
            size_t at = number <= n_values ? number : 0;
            if (dense[at] == 0) {
                KL_GROW(p->params, cap, p->n_params + 1);
                p->params[p->n_params++] = (struct kl_duckdb_param){.number = number};
                dense[at] = (uint32_t)p->n_params; /* the number under which DuckDB sees the parameter */
            }
            kl_buf_u64(out, dense[at]);
        }
    }
    kl_buf_putc(out, 0);
}

/* Prepares the query's SQL in DuckDB, and records the plan's size and the resolved parameter types in `p`. */
static enum kl_rc prepare_text(
    struct kl_duckdb *d, const struct kl_duckdb_query *q, struct kl_duckdb_plan *p, struct kl_err *err) {
    struct kl_buf sql;
    kl_buf_init(&sql, 0);
    renumber(p, q->sql, q->n_params, &sql);
    if (sql.failed) {
        kl_buf_deinit(&sql);
        return kl_fail(err, KL_E_TOO_LARGE, "the statement is too large");
    }
    enum kl_rc rc = KL_OK;
    p->bytes = sql.len * PLAN_BYTES_PER_CHAR;
    if (kl_dk.prepare(d->con, sql.data, &p->stmt) != DuckDBSuccess) {
        const char *text = kl_dk.prepare_error(p->stmt);
        d->broken |= kl_duckdb__error_is_fatal(text);
        rc = d->failure.rc ? d->failure.rc : kl_duckdb__error(d, text, err);
        if (d->failure.rc && err) {
            *err = d->failure;
        }
    }
    kl_buf_deinit(&sql);
    for (size_t i = 0; rc == KL_OK && i < p->n_params; i++) {
        p->params[i].type = param_type(p->stmt, i + 1);
    }
    return rc;
}

enum kl_rc kl_duckdb__prepare(
    struct kl_duckdb *d, const struct kl_duckdb_query *q, struct kl_duckdb_plan **ret, struct kl_err *err) {
    struct kl_duckdb_plan *p = kl_map_get(&d->plans, id_key(&q->plan_id));
    if (p && (!p->stmt || ++p->runs == MAX_RUNS)) {
        evict_plan(d, p);
        p = NULL;
    }
    if (p) {
        kl_lru_touch(&d->plan_lru, &p->lru);
        *ret = p;
        return KL_OK;
    }
    if (memchr(q->sql.ptr, 0, q->sql.len)) {
        return kl_fail(err, KL_E_INVALID_SQL, "a statement cannot contain a NUL byte");
    }
    p = kl_xcalloc(1, sizeof(*p));
    p->id = q->plan_id;
    enum kl_rc rc = prepare_text(d, q, p, err);
    if (rc != KL_OK) {
        free_plan(p);
        return rc;
    }
    while (kl_lru_is_full(&d->plan_lru, p->bytes)) {
        evict_plan(d, KL_LRU_OLDEST(struct kl_duckdb_plan, &d->plan_lru));
    }
    kl_map_put(&d->plans, id_key(&p->id), p);
    kl_lru_add(&d->plan_lru, &p->lru, p->bytes);
    *ret = p;
    return KL_OK;
}

/* Binds an embedding to parameter `i` as an array of floats. */
static duckdb_state bind_embedding(duckdb_prepared_statement stmt, size_t i, const struct kl_val *v) {
    size_t n = v->len / sizeof(float);
    duckdb_value *items = kl_xcalloc(n + 1, sizeof(*items));
    for (size_t k = 0; k < n; k++) {
        float f;
        memcpy(&f, v->s + k * sizeof(float), sizeof(f));
        items[k] = kl_dk.create_float(f);
    }
    duckdb_logical_type type = kl_dk.create_logical_type(DUCKDB_TYPE_FLOAT);
    duckdb_value array = kl_dk.create_array_value(type, items, n);
    duckdb_state state = array ? kl_dk.bind_value(stmt, i, array) : DuckDBError;
    if (array) {
        kl_dk.destroy_value(&array);
    }
    for (size_t k = 0; k < n; k++) {
        kl_dk.destroy_value(&items[k]);
    }
    kl_dk.destroy_logical_type(&type);
    free(items);
    return state;
}

static duckdb_state bind_uuid(duckdb_prepared_statement stmt, size_t i, const struct kl_val *v) {
    duckdb_uhugeint u = {0};
    for (int k = 0; k < 8; k++) {
        u.upper = u.upper << 8 | (uint8_t)v->s[k];
        u.lower = u.lower << 8 | (uint8_t)v->s[8 + k];
    }
    duckdb_value value = kl_dk.create_uuid(u);
    duckdb_state state = kl_dk.bind_value(stmt, i, value);
    kl_dk.destroy_value(&value);
    return state;
}

static duckdb_state bind_decimal(
    duckdb_prepared_statement stmt, size_t i, const struct kl_val *v, struct kl_type want) {
    uint8_t width = want.id == KL_T_DECIMAL && want.scale == v->scale ? want.precision : 38;
    return kl_dk.bind_decimal(stmt, i,
        (duckdb_decimal){.width = width, .scale = v->scale, .value = {.lower = v->dec.lo, .upper = v->dec.hi}});
}

/* Binds the text form of a value to parameter `i`. */
static duckdb_state bind_text(duckdb_prepared_statement stmt, size_t i, const struct kl_val *v) {
    struct kl_buf text = {0};
    kl_val_to_text(v, &text);
    duckdb_state state = text.failed ? DuckDBError : kl_dk.bind_varchar_length(stmt, i, text.data, text.len);
    kl_buf_deinit(&text);
    return state;
}

/* Binds a value to parameter `i` according to the value's type. `want` is the type that DuckDB resolved, which
 * determines the precision of a decimal. */
static duckdb_state bind_one(duckdb_prepared_statement stmt, size_t i, const struct kl_val *v, struct kl_type want) {
    if (v->null) {
        return kl_dk.bind_null(stmt, i);
    }
    if (kl_duckdb_lacks_type(v->type)) {
        return bind_text(stmt, i, v);
    }
    switch (kl_duckdb__type_id(v->type)) {
    case DUCKDB_TYPE_BOOLEAN:
        return kl_dk.bind_boolean(stmt, i, v->b);
    case DUCKDB_TYPE_SMALLINT:
        return kl_dk.bind_int16(stmt, i, (int16_t)v->i);
    case DUCKDB_TYPE_INTEGER:
        return kl_dk.bind_int32(stmt, i, (int32_t)v->i);
    case DUCKDB_TYPE_BIGINT:
        return kl_dk.bind_int64(stmt, i, v->i);
    case DUCKDB_TYPE_FLOAT:
        return kl_dk.bind_float(stmt, i, (float)v->d);
    case DUCKDB_TYPE_DOUBLE:
        return kl_dk.bind_double(stmt, i, v->d);
    case DUCKDB_TYPE_TIMESTAMP:
        return kl_dk.bind_timestamp(stmt, i, (duckdb_timestamp){.micros = v->i});
    case DUCKDB_TYPE_TIMESTAMP_TZ:
        return kl_dk.bind_timestamp_tz(stmt, i, (duckdb_timestamp){.micros = v->i});
    case DUCKDB_TYPE_DATE:
        return kl_dk.bind_date(stmt, i, (duckdb_date){.days = (int32_t)v->i});
    case DUCKDB_TYPE_TIME:
        return kl_dk.bind_time(stmt, i, (duckdb_time){.micros = v->i});
    case DUCKDB_TYPE_VARCHAR:
        return kl_dk.bind_varchar_length(stmt, i, v->s ? v->s : "", v->len);
    case DUCKDB_TYPE_BLOB:
        return kl_dk.bind_blob(stmt, i, v->s ? v->s : "", v->len);
    case DUCKDB_TYPE_UUID:
        return bind_uuid(stmt, i, v);
    case DUCKDB_TYPE_DECIMAL:
        return bind_decimal(stmt, i, v, want);
    case DUCKDB_TYPE_ARRAY:
        return bind_embedding(stmt, i, v);
    case DUCKDB_TYPE_INTERVAL:
        return kl_dk.bind_interval(
            stmt, i, (duckdb_interval){.months = v->iv.months, .days = v->iv.days, .micros = v->iv.us});
    default:
        return DuckDBError;
    }
}

/* Returns true if an untyped string can be bound to a parameter of this type without a cast. */
static bool accepts_text(struct kl_type want) {
    return want.id == KL_T_NULL || want.id == KL_T_TEXT || want.id == KL_T_JSON || kl_duckdb_lacks_type(want.id);
}

enum kl_rc kl_duckdb__bind_params(struct kl_duckdb_plan *p, const struct kl_duckdb_query *q, struct kl_err *err) {
    struct kl_arena arena;
    kl_arena_init(&arena, 0);
    enum kl_rc rc = KL_OK;
    for (size_t i = 0; i < p->n_params && rc == KL_OK; i++) {
        size_t number = p->params[i].number;
        if (number == 0 || number > q->n_params) {
            rc = kl_fail(err, KL_E_INVALID_PARAMETER, "there is no value for parameter $%zu", number);
            break;
        }
        struct kl_val v = q->params[number - 1];
        struct kl_type want = p->params[i].type;
        if (!v.null && (v.flags & KL_VAL_UNKNOWN) && !accepts_text(want)) {
            rc = kl_val_cast(&q->params[number - 1], want, KL_CAST_EXPLICIT, &arena, &v, err);
        }
        if (rc == KL_OK && !v.null && kl_type_is_text(v.type) && !kl_utf8_valid(kl_val_slice(&v))) {
            rc = kl_fail_state(err, KL_E_INVALID_PARAMETER, KL_STATE_CHARACTER_NOT_IN_REPERTOIRE,
                "parameter $%zu is not valid UTF-8", number);
        }
        if (rc == KL_OK && bind_one(p->stmt, i + 1, &v, want) != DuckDBSuccess) {
            rc = kl_fail(err, KL_E_INVALID_PARAMETER, "parameter $%zu cannot be passed to this statement", number);
        }
    }
    kl_arena_deinit(&arena);
    return rc;
}

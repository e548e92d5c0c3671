/* The table is created empty, and then filled in batches. Account changes do not wait for the fill, because they write
 * their own rows as soon as the table exists, and each batch commits only if its accounts are unchanged. The table gets
 * its comment after the last batch. Until then, every statement that would have created it repeats the fill. */
#include "engine/account_rows.h"
#include "auth/supabase.h"
#include "base/fault.h"
#include "base/json.h"
#include "ddl/change.h"
#include "engine/cascade.h"
#include "engine/request_runner.h"
#include "modules/state.h"
#include "request/account_request.h"
#include "sql/sql.h"
#include "storage/writer/erased.h"
#include "storage/writer/module.h"
#include "storage/writer/pool.h"
#include "storage/writer/replicate.h"
#include "storage/writer/shard_map.h"
#include "txn/dml/erasure_hooks.h"

#include <stdio.h>
#include <stdlib.h>

#define REQUEST_BYTES ((size_t)256 << 20)
#define BATCH_ROWS 200
#define ERASURE_TIMEOUT_MS (600 * 1000)
#define BATCH_ATTEMPTS 16
#define CREATORS_MAX 8 /* fewer than the spare threads of the query pool, which their requests may need */
#define APP_SIZE_CHECK "users_raw_app_meta_data_size"
#define SIZE_CHECK "users_raw_user_meta_data_size"

static const char definition[] =
    "CREATE TABLE auth.users (id UUID PRIMARY KEY, email VARCHAR(255), raw_user_meta_data JSONB, "
    "raw_app_meta_data JSONB, is_anonymous BOOLEAN NOT NULL DEFAULT FALSE, email_confirmed_at TIMESTAMPTZ, "
    "created_at TIMESTAMPTZ, updated_at TIMESTAMPTZ, deleted_at TIMESTAMPTZ, last_sign_in_at TIMESTAMPTZ, "
    "confirmed_at TIMESTAMPTZ, aud VARCHAR(255) DEFAULT 'authenticated', role VARCHAR(255) DEFAULT 'authenticated', "
    "phone TEXT, phone_confirmed_at TIMESTAMPTZ, invited_at TIMESTAMPTZ, banned_until TIMESTAMPTZ, "
    "is_sso_user BOOLEAN NOT NULL DEFAULT FALSE, "
    "CONSTRAINT " SIZE_CHECK " CHECK (octet_length(raw_user_meta_data::text) <= 4096), "
    "CONSTRAINT " APP_SIZE_CHECK " CHECK (octet_length(raw_app_meta_data::text) <= 3072)) "
    "WITH (TYPE = 'SHARED', ACCESS_LEVEL = 'PRIVATE', OWNER_COLUMN = 'id', ON_ERASE = 'DELETE')";
static_assert(KL_ACCOUNT_METADATA_MAX == 4096, "the definition repeats the limit");
static_assert(4096 + 3072 + 1024 <= KL_CLAIMS_MAX, "the claims contain both kinds of metadata");

/* ---- statements ---- */

/* The columns that the server writes. The others keep their defaults. */
enum column {
    ID,
    EMAIL,
    USER_DATA,
    APP_DATA,
    IS_ANONYMOUS,
    EMAIL_CONFIRMED_AT,
    CREATED_AT,
    UPDATED_AT,
    DELETED_AT,
    SIGNED_IN_AT,
    CONFIRMED_AT,
    COLUMNS
};

/* Returns a parameter that is converted like a literal. An empty string becomes NULL. */
static struct kl_val literal(const char *text) {
    return kl_pg_untyped_text(KL_TYPE(TEXT), text[0] != '\0' ? kl_slice_str(text) : KL_SLICE_NONE);
}

static struct kl_val timestamp(int64_t us) {
    return us != 0 ? kl_val_int(KL_T_DATETIME, us) : kl_val_null(KL_T_DATETIME);
}

static const char *app_metadata(enum kl_auth_type type) {
    if (type == KL_AUTH_ANONYMOUS) {
        return "{}";
    }
    return type == KL_AUTH_OAUTH ? "{\"provider\": \"oidc\", \"providers\": [\"oidc\"]}"
                                 : "{\"provider\": \"email\", \"providers\": [\"email\"]}";
}

/* Stores the values of a row, which they borrow. An account has only addresses that need no further confirmation. */
static void list_values(const struct kl__account_row *row, struct kl_val ret[COLUMNS]) {
    int64_t confirmed_us = row->sets_email ? row->updated_us : row->created_us;
    ret[ID] = literal(row->id);
    ret[EMAIL] = literal(row->email);
    ret[USER_DATA] = literal(row->metadata[0] != '\0' ? row->metadata : "{}");
    ret[APP_DATA] = literal(app_metadata(row->auth_type));
    ret[IS_ANONYMOUS] = kl_val_bool(row->auth_type == KL_AUTH_ANONYMOUS);
    ret[CONFIRMED_AT] = ret[EMAIL_CONFIRMED_AT] = timestamp(row->email[0] != '\0' ? confirmed_us : 0);
    ret[CREATED_AT] = timestamp(row->created_us);
    ret[UPDATED_AT] = timestamp(row->updated_us);
    ret[DELETED_AT] = timestamp(row->deleted_us);
    ret[SIGNED_IN_AT] = timestamp(row->signed_in_us);
}

/* The end of an INSERT that corrects an existing row, which keeps its metadata. A restore may have left that row, or an
 * erasure that has cleared its nullable columns. */
static const char on_conflict[] =
    " ON CONFLICT (id) DO UPDATE SET email = excluded.email, is_anonymous = excluded.is_anonymous, "
    "email_confirmed_at = excluded.email_confirmed_at, updated_at = excluded.updated_at, "
    "raw_user_meta_data = coalesce(u.raw_user_meta_data, excluded.raw_user_meta_data), "
    "raw_app_meta_data = coalesce(u.raw_app_meta_data, excluded.raw_app_meta_data), "
    "confirmed_at = excluded.confirmed_at, aud = excluded.aud, role = excluded.role, "
    "created_at = coalesce(u.created_at, excluded.created_at), "
    "deleted_at = excluded.deleted_at WHERE u.created_at IS NULL OR u.email IS DISTINCT FROM excluded.email OR "
    "u.is_anonymous <> excluded.is_anonymous OR u.deleted_at IS DISTINCT FROM excluded.deleted_at";

/* Extends on_conflict to a restored row whose metadata differs from the account's, to which the commit then copies it.
 * For an account without metadata, `excluded` has the defaults. */
static const char or_other_metadata[] = " OR coalesce(u.raw_user_meta_data, '{}') <> excluded.raw_user_meta_data OR "
                                        "coalesce(u.raw_app_meta_data <> excluded.raw_app_meta_data, "
                                        "excluded.raw_app_meta_data - 'provider' - 'providers' <> '{}')";

static void print_insert(size_t n_rows, struct kl_buf *sql) {
    kl_buf_puts(sql, "INSERT INTO auth.users AS u (id, email, raw_user_meta_data, raw_app_meta_data, is_anonymous, "
                     "email_confirmed_at, created_at, updated_at, deleted_at, last_sign_in_at, confirmed_at) VALUES (");
    for (size_t i = 0; i < n_rows * COLUMNS; i++) {
        if (i > 0) {
            kl_buf_puts(sql, i % COLUMNS == 0 ? "), (" : ", ");
        }
        kl_buf_printf(sql, "$%zu", i + 1);
    }
    kl_buf_putc(sql, ')');
}

/* Prints an update of only the changed columns, so that triggers with UPDATE OF fire only for those. Returns the
 * number of parameters, of which those after the columns list the keys to remove from the metadata. */
static size_t print_update(const struct kl__account_row *row, struct kl_buf *sql) {
    kl_buf_puts(sql, "UPDATE auth.users SET updated_at = $8");
    if (row->signed_in_us != 0) {
        kl_buf_puts(sql, ", last_sign_in_at = $10 WHERE id = $1");
        return SIGNED_IN_AT + 1;
    }
    kl_buf_puts(sql, row->sets_email ? ", email = $2, email_confirmed_at = $6, confirmed_at = $6" : "");
    kl_buf_puts(sql, row->sets_deleted ? ", deleted_at = $9" : "");
    kl_buf_puts(sql, row->sets_anonymous ? ", is_anonymous = $5" : "");
    size_t n_params = row->sets_deleted ? DELETED_AT + 1 : UPDATED_AT + 1;
    if (row->metadata[0] != '\0') {
        kl_buf_puts(sql, ", raw_user_meta_data = (coalesce(raw_user_meta_data, '{}') || $3::jsonb) - $12::text[]");
        n_params = COLUMNS + 1;
    }
    if (row->sets_anonymous || kl_json_length(kl_slice_str(row->app_metadata)) > 0) {
        kl_buf_puts(sql, ", raw_app_meta_data = (coalesce(raw_app_meta_data, '{}') || $4::jsonb) - $13::text[]");
        n_params = COLUMNS + 2;
    }
    kl_buf_puts(sql, " WHERE id = $1");
    return n_params;
}

/* Prints the keys of an object whose values are null, as a JSON array. */
static void print_null_keys(struct kl_slice object, struct kl_buf *out) {
    struct kl_json_walk members;
    struct kl_slice key, value;
    kl_buf_putc(out, '[');
    for (bool is_object = kl_json_walk(&members, object, true); is_object && kl_json_next(&members, &key, &value);) {
        if (kl_json_kind(value) == KL_JSON_NULL) {
            kl_buf_puts(out, out->len > 1 ? "," : "");
            kl_buf_slice(out, key);
        }
    }
    kl_buf_putc(out, ']');
}

/* ---- the row of one change ---- */

struct row_write {
    struct kl__account_change *change;
    struct kl_exec exec;
    struct kl__account_hook hook;
    struct kl_sink sink;
    struct kl_task task;
    struct kl_arena arena; /* unused by a blocking write */
    struct kl_exec_part parts[2];
    struct kl_val params[COLUMNS + 2], confirmation[2];
    struct kl_buf sql, null_keys, null_app_keys, app_data;
    bool inserts;
    bool lacks_row;        /* an update has found no row, because a fill has not reached the account yet */
    enum kl_rc command_rc; /* the result of the change's command in the hook */
};

/* Applies the change of the account. Its error bypasses the request, which would retry or reword it. */
static enum kl_rc apply_change(struct kl__account_hook *hook, struct kl__writer *w, uint64_t n, struct kl_err *err) {
    struct row_write *x = KL_CONTAINER_OF(hook, struct row_write, hook);
    x->lacks_row = !x->inserts && n == 0;
    x->command_rc = x->lacks_row ? KL_E_DECLINED : kl__account_change_verify(x->change, w);
    return x->command_rc == KL_OK ? KL_OK : KL_E_UNCHANGED;
}

static enum kl_rc keep_metadata(struct kl_sink *sink, const struct kl_val *values, struct kl_err *err) {
    struct kl__account_change *c = KL_CONTAINER_OF(sink, struct row_write, sink)->change;
    c->metadata = kl_arena_dup(c->arena, kl_val_slice(&values[0]));
    return c->metadata.ptr != NULL ? KL_OK : kl_fail_memory(err);
}

/* Builds the request. A missing row is added without triggers, as the fill would have done. */
static void prepare_request(struct row_write *x) {
    const struct kl__account_row *row = x->change->row;
    x->inserts = row->is_new || x->lacks_row;
    x->hook = (struct kl__account_hook){.apply = apply_change, .skips_triggers = row->sets_deleted || x->lacks_row};
    x->lacks_row = false;
    x->command_rc = KL_OK;

    size_t n_params = COLUMNS;
    kl_buf_clear(&x->sql);
    list_values(row, x->params);
    if (kl_json_length(kl_slice_str(row->app_metadata)) > 0) {
        /* The change's members follow the defaults, because JSONB keeps the last value of a key. */
        const char *defaults = x->inserts || row->sets_anonymous ? app_metadata(row->auth_type) : "{}";
        int len = (int)strlen(defaults) - 1;
        kl_buf_clear(&x->app_data);
        kl_buf_printf(&x->app_data, "%.*s%s%s", len, defaults, len > 1 ? "," : "", row->app_metadata + 1);
        x->params[APP_DATA] = kl_pg_untyped_text(KL_TYPE(TEXT), kl_buf_view(&x->app_data));
    }
    if (x->inserts) {
        print_insert(1, &x->sql);
        kl_buf_puts(&x->sql, row->is_new ? on_conflict : "");
    } else {
        n_params = print_update(row, &x->sql);
        print_null_keys(kl_slice_str(row->metadata), &x->null_keys);
        x->params[COLUMNS] = kl_pg_untyped_text(KL_TYPE(TEXT), kl_buf_view(&x->null_keys));
        print_null_keys(kl_slice_str(row->app_metadata), &x->null_app_keys);
        x->params[COLUMNS + 1] = kl_pg_untyped_text(KL_TYPE(TEXT), kl_buf_view(&x->null_app_keys));
    }
    if (x->change->arena != NULL) {
        kl_buf_puts(&x->sql, " RETURNING raw_user_meta_data");
    }

    x->parts[0] = (struct kl_exec_part){kl_buf_view(&x->sql), x->params, n_params};
    x->sink = kl__discarding_sink();
    x->sink.row = keep_metadata;
    x->exec = (struct kl_exec){.parts = x->parts, .n_parts = 1, .sink = &x->sink};
    if (row->is_new && row->email[0] != '\0') {
        /* Triggers for Supabase expect an unconfirmed row, and then an update that confirms it. */
        x->confirmation[0] = x->params[ID];
        x->confirmation[1] = x->params[CONFIRMED_AT];
        x->params[CONFIRMED_AT] = x->params[EMAIL_CONFIRMED_AT] = timestamp(0);
        x->parts[x->exec.n_parts++] = (struct kl_exec_part){
            KL_S("UPDATE auth.users SET email_confirmed_at = $2, confirmed_at = $2 WHERE id = $1"), x->confirmation,
            KL_LEN(x->confirmation)};
    }
    kl__account_request_init(&x->exec, &x->hook);
}

static bool has_table(struct kl_engine *e, uint32_t id) {
    struct kl_table *t = kl_catalog_table(e->options.catalog, id);
    kl_table_unref(t);
    return t != NULL;
}

/* Returns true if the error reports a violation of this constraint of auth.users, and not of a trigger's table. */
static bool violates_check(const struct kl_err *err, const char *name) {
    return err->state == KL_STATE_CHECK_VIOLATION && kl_slice_eq_str(kl_err_field(err, KL_ERR_CONSTRAINT), name) &&
           kl_slice_eq_str(kl_err_field(err, KL_ERR_NAMESPACE), "auth");
}

/* Stores the result in the change, and frees the write and its row. */
static void end_write(struct row_write *x) {
    struct kl__account_change *c = x->change;
    enum kl_rc rc = x->exec.rc;
    bool is_transient = kl_rc_http_status(rc) >= 500 || kl_rc_retryable(rc) || rc == KL_E_NOT_LEADER;
    bool was_filled = x->inserts && !c->row->is_new && x->exec.err.state == KL_STATE_UNIQUE_VIOLATION;
    if (rc == KL_OK || x->command_rc != KL_OK) {
        c->cmd.rc = x->command_rc;
    } else if (was_filled || (!is_transient && !has_table(c->cmd.engine, c->row->table))) {
        c->cmd.rc = KL_E_DECLINED;
    } else if (violates_check(&x->exec.err, SIZE_CHECK)) {
        c->cmd.rc = kl__account_metadata_too_large(&c->cmd.err);
    } else if (violates_check(&x->exec.err, APP_SIZE_CHECK)) {
        c->cmd.rc = kl_fail(&c->cmd.err, KL_E_INVALID_INPUT, "app metadata exceeds the limit of 3072 bytes");
    } else {
        c->cmd.rc = rc;
        c->cmd.err = x->exec.err;
        c->cmd.err.position = 0;
        c->is_rejected = !is_transient;
    }

    free(c->row);
    c->row = NULL;
    kl_buf_deinit(&x->sql);
    kl_buf_deinit(&x->null_keys);
    kl_buf_deinit(&x->null_app_keys);
    kl_buf_deinit(&x->app_data);
    kl_arena_deinit(&x->arena);
    free(x);
}

static struct row_write *new_write(struct kl__account_change *c) {
    struct row_write *x = kl_xcalloc(1, sizeof(*x));
    x->change = c;
    kl_arena_init(&x->arena, REQUEST_BYTES);
    return x;
}

static void run_write(struct kl__account_change *c) {
    struct row_write *x = new_write(c);
    do {
        struct kl_err err;
        prepare_request(x);
        x->exec.rc = kl__request_run_blocking(c->cmd.engine, &x->exec, &err);
        x->exec.err = err;
    } while (x->lacks_row);
    end_write(x);
}

static void submit_request(struct row_write *x);

static void finish_request(struct kl_task *task) {
    struct row_write *x = KL_CONTAINER_OF(task, struct row_write, task);
    struct kl__cmd *cmd = &x->change->cmd;
    if (x->lacks_row) {
        submit_request(x);
        return;
    }
    end_write(x);
    cmd->finish(&cmd->task);
}

/* Continues in a new task, because the engine is still using the request's arena. */
static void on_request_done(struct kl_exec *exec) {
    struct row_write *x = KL_CONTAINER_OF(exec, struct row_write, exec);
    x->task.run = finish_request;
    kl_loop_post(x->change->loop->loop, &x->task);
}

static void submit_request(struct row_write *x) {
    prepare_request(x);
    x->exec.arena = &x->arena;
    x->exec.is_server_sql = true;
    x->exec.done = on_request_done;
    kl_engine_exec(x->change->loop, &x->exec);
}

static void start_write(struct kl__account_change *c) { submit_request(new_write(c)); }

/* ---- the rows of all accounts ---- */

struct fill {
    struct kl_engine *engine;
    const _Atomic bool *stop;
    struct kl_err *err;
    struct kl__account_hook hook;
    struct kl__account_row *rows[BATCH_ROWS]; /* owned */
    size_t n_rows;
    struct kl_val params[BATCH_ROWS * COLUMNS];
};

/* Returns a new row with the account's metadata. The caller frees it. */
static struct kl__account_row *row_for_fill(const struct kl_user *u) {
    struct kl__account_row *row = kl__account_row_new(u);
    snprintf(row->metadata, sizeof(row->metadata), "%.*s", KL_FMT(u->user_metadata));
    snprintf(row->app_metadata, sizeof(row->app_metadata), "%.*s", KL_FMT(u->app_metadata));
    return row;
}

/* Updates the batch from the current accounts, and removes those whose erasure has begun. Returns KL_E_UNCHANGED, which
 * rolls the request back, if any row was outdated. */
static enum kl_rc verify_batch(struct kl__account_hook *hook, struct kl__writer *w, uint64_t n, struct kl_err *err) {
    struct fill *f = KL_CONTAINER_OF(hook, struct fill, hook);
    struct kl_batch *batch = kl__shard(w->engine, KL_SHARD_META)->batch;
    if (kl_cat_account_table(w->cat) == NULL) {
        return kl_fail(err, KL_E_EXEC, "table auth.users was replaced while it was being filled");
    }

    bool is_outdated = false;
    for (size_t i = f->n_rows; i-- > 0;) {
        struct kl_user u;
        enum kl_rc rc = kl_user_get_in_batch(batch, kl_slice_str(f->rows[i]->id), &w->scratch, &u, err);
        KL_TRY(kl_ignore_missing(rc));
        kl_autofree struct kl__account_row *old = f->rows[i];
        if (rc == KL_OK && !kl__is_erased(w->engine, u.id)) {
            f->rows[i] = row_for_fill(&u);
            f->rows[i]->signed_in_us = old->signed_in_us; /* a later login has written its own row */
            is_outdated |= memcmp(old, f->rows[i], sizeof(*old)) != 0;
        } else {
            f->rows[i] = f->rows[--f->n_rows];
            is_outdated = true;
        }
    }
    return is_outdated ? KL_E_UNCHANGED : KL_OK;
}

/* Writes the rows of the batch. Returns KL_E_UNCHANGED if an account has changed meanwhile. */
static enum kl_rc try_batch(struct fill *f) {
    __attribute__((cleanup(kl_buf_deinit))) struct kl_buf sql = {0};
    KL_TRY(kl_deadline_check(&(struct kl_deadline){.cancelled = f->stop}, f->err));
    print_insert(f->n_rows, &sql);
    kl_buf_puts(&sql, on_conflict);
    kl_buf_puts(&sql, or_other_metadata);
    for (size_t i = 0; i < f->n_rows; i++) {
        list_values(f->rows[i], &f->params[i * COLUMNS]);
        if (f->rows[i]->app_metadata[0] != '\0') {
            f->params[i * COLUMNS + APP_DATA] = literal(f->rows[i]->app_metadata);
        }
    }

    const struct kl_exec_part part = {kl_buf_view(&sql), f->params, f->n_rows * COLUMNS};
    struct kl_exec x = {.parts = &part, .n_parts = 1};
    kl__account_request_init(&x, &f->hook);
    return kl__request_run_blocking(f->engine, &x, f->err);
}

static void clear_batch(struct fill *f) {
    while (f->n_rows > 0) {
        free(f->rows[--f->n_rows]);
    }
}

static enum kl_rc commit_batch(struct fill *f) {
    for (unsigned attempts = 0; f->n_rows > 0; attempts++) {
        if (attempts == BATCH_ATTEMPTS) {
            return kl_fail(f->err, KL_E_CONFLICT, "the accounts keep changing; try again");
        }
        enum kl_rc rc = try_batch(f);
        if (rc == KL_OK) {
            clear_batch(f);
        } else if (rc != KL_E_UNCHANGED) {
            return rc;
        }
    }
    return KL_OK;
}

static enum kl_rc add_account(void *ctx, const struct kl_user *u) {
    struct fill *f = ctx;
    if (kl_account_id_is_uuid(u->id)) {
        f->rows[f->n_rows] = row_for_fill(u);
        f->rows[f->n_rows++]->signed_in_us = u->last_login_us;
    }
    return f->n_rows == BATCH_ROWS ? commit_batch(f) : KL_OK;
}

/* Implements kl__account_row_ops.synchronize. */
static enum kl_rc synchronize(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err) {
    struct kl_cat *cat = kl_catalog_acquire(e->options.catalog);
    bool exists = kl_cat_account_table(cat) != NULL;
    kl_cat_release(cat);
    if (!exists) {
        return KL_OK;
    }

    kl_autofree struct fill *f = kl_xmalloc(sizeof(*f));
    *f = (struct fill){.engine = e, .stop = stop, .err = err, .hook = {.apply = verify_batch, .skips_triggers = true}};
    enum kl_rc rc = kl_user_each(e->options.store, add_account, f, err);
    if (rc == KL_OK) {
        rc = commit_batch(f);
    }
    clear_batch(f);
    if (rc != KL_OK) {
        kl_err_prefix(err, "could not fill table auth.users");
    }
    return rc;
}

/* ---- creating the table ---- */

/* Adds the table to the catalog. `parsed` is its definition without the options that SQL cannot set. */
static enum kl_rc add_table(struct kl_engine *e, const struct kl_table_def *parsed, struct kl_err *err) {
    struct kl_catalog *catalog = e->options.catalog;
    int64_t now_us = kl__ddl_now_us(e);
    if (kl_cat_namespace(kl__writer_current()->cat, parsed->ns) == NULL) {
        KL_TRY(kl_cat_create_namespace(catalog, parsed->ns, now_us, err));
    }

    struct kl_table_def def = *parsed;
    uint32_t table, index;
    def.options.flush_rows = KL_FLUSH_NEVER;
    def.options.row_security = KL_ROW_SECURITY_DISABLED; /* excludes users, and service accounts with FOR */
    def.options.deleted_retention_hours = e->options.deleted_retention_hours;
    KL_TRY(kl_cat_create_table(catalog, &def, now_us, &table, err));

    const struct kl_slice column = KL_S("email");
    const struct kl_index_def by_email = {.cols = &column, .n_cols = 1};
    KL_TRY(kl_cat_create_index(catalog, def.ns, def.name, &by_email, now_us, &index, err));
    return kl_cat_index_ready(catalog, table, index, err);
}

static enum kl_rc define_table(struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_session session = {.user = KL_S("root"), .role = KL_ROLE_SYSTEM, .ns = KL_S("default")};
    const struct kl_sql_ctx ctx = {.cat = kl__writer_current()->cat, .session = &session};
    if (kl_cat_auth_users(ctx.cat) != NULL) {
        return KL_E_UNCHANGED;
    }

    __attribute__((cleanup(kl_arena_deinit))) struct kl_arena arena;
    struct kl_bound bound;
    kl_arena_init(&arena, 0);
    KL_TRY(kl_sql_bind(&ctx, kl_slice_str(definition), NULL, 0, &arena, &bound, err));
    enum kl_rc rc = add_table(c->engine, bound.plan->create, err);
    kl_bound_release(&bound);
    return rc;
}

static enum kl_rc mark_filled(struct kl__ddl_change *c, struct kl_err *err) {
    const struct kl_table *t = kl_cat_account_table(kl__writer_current()->cat);
    if (t == NULL || t->comment != NULL) {
        return KL_E_UNCHANGED;
    }
    const struct kl_alter comment = {
        .op = KL_ALTER_COMMENT, .comment = KL_S("The accounts whose id is a UUID. The server maintains this table.")};
    uint32_t version;
    return kl_cat_alter_table(c->engine->options.catalog, kl_slice_str(t->ns), kl_slice_str(t->name), &comment,
        kl__ddl_now_us(c->engine), &version, err);
}

static enum kl_rc create_and_fill(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err) {
    KL_TRY(kl__ddl_change_blocking(&(struct kl__ddl_change){.engine = e, .op = define_table, .pause = true}, err));
    KL_TRY(kl_fault_check("accounts.fill", err));
    KL_TRY(synchronize(e, stop, err));
    return kl__ddl_change_blocking(&(struct kl__ddl_change){.engine = e, .op = mark_filled, .pause = true}, err);
}

/* Implements kl__account_row_ops.create_table. */
static enum kl_rc create_table(struct kl_engine *e, const _Atomic bool *stop, struct kl_err *err) {
    if (kl__has_other_groups(e)) {
        KL_TRY(kl__fence_shard(e, KL_SHARD_META, NULL, NULL, err));
    }

    enum kl_rc rc;
    if (++e->modules->n_account_fills > CREATORS_MAX) {
        rc = kl_fail(err, KL_E_OVERLOADED, "table auth.users is being created; try again");
    } else {
        kl_pool_wait_begin();
        rc = create_and_fill(e, stop, err);
        kl_pool_wait_end();
    }
    e->modules->n_account_fills--;
    return rc;
}

/* Creates the table if Supabase's API is enabled. A failure only warns, so that the server starts on a full disk. */
static enum kl_rc create_for_supabase(struct kl_engine *e, struct kl_err *err) {
    if (kl_tokens_supabase_url(e->options.tokens) == NULL || !kl__owns_global_data(e) ||
        !kl__lacks_account_table(e->options.catalog)) {
        return KL_OK;
    }
    struct kl_err failure = {0};
    if (create_and_fill(e, &e->stopping, &failure) != KL_OK) {
        kl_log_warn("auth", "could not create table auth.users: %s", failure.msg);
    }
    return KL_OK;
}

const struct kl__module kl__account_rows_module = {.name = "account rows", .resume = create_for_supabase};

/* ---- erasures ---- */

static enum kl_rc add_nothing(struct kl__account_hook *hook, struct kl__writer *w, uint64_t n, struct kl_err *err) {
    return KL_OK;
}

static enum kl_rc run_erasure(struct kl_engine *e, const struct kl__erasure_statement *s, struct kl_err *err) {
    struct kl__account_hook hook = {.apply = add_nothing, .skips_triggers = s->skips_triggers, .erasure = s->hooks};
    const struct kl_exec_part part = {s->sql, s->params, s->n_params};
    struct kl_exec x = {.parts = &part, .n_parts = 1, .sets_timeout = true, .timeout_ms = ERASURE_TIMEOUT_MS};
    kl__account_request_init(&x, &hook);
    x.session.role = s->role;
    return kl__request_run_blocking(e, &x, err);
}

/* An erasure's cascade that runs in batches. A batch deletes its rows directly, so the foreign key code does not pass
 * them to the erasure's check_cascade. The hooks below do that instead, and forward the other calls. */
struct erasure_cascade {
    struct kl__cascade cascade;
    struct kl__erasure_hooks hooks;
    const struct kl__erasure_statement *statement;
    const struct kl_reference *reference; /* of the current batch */
};

static enum kl_rc check_cascade(
    struct kl__erasure_hooks *h, const struct kl_reference *r, const struct kl_row_view *row, struct kl_err *err) {
    struct kl__erasure_hooks *outer = KL_CONTAINER_OF(h, struct erasure_cascade, hooks)->statement->hooks;
    return outer->check_cascade(outer, r, row, err);
}

static enum kl_rc on_change(
    struct kl__erasure_hooks *h, const struct kl_change *c, struct kl_batch *batch, struct kl_err *err) {
    const struct erasure_cascade *x = KL_CONTAINER_OF(h, struct erasure_cascade, hooks);
    if (c->op == KL_CHANGE_DELETE && c->table->id == x->reference->child->id) {
        struct kl_row_view row;
        KL_TRY(kl_table_open_row(c->table, c->old_row, c->prev_seq, &row));
        KL_TRY(check_cascade(h, x->reference, &row, err));
    }
    return x->statement->hooks->on_change(x->statement->hooks, c, batch, err);
}

static bool on_blocked(struct kl__erasure_hooks *h, int64_t seq, const struct kl_err *reason) { return false; }

/* Implements kl__cascade.query. The query has an account hook although it writes nothing, because a restore closes its
 * tables to all other requests. */
static enum kl_rc run_query(struct kl__cascade *c, struct kl_exec *exec, struct kl_err *err) {
    const struct kl__erasure_statement *s = KL_CONTAINER_OF(c, struct erasure_cascade, cascade)->statement;
    struct kl__account_hook hook = {.apply = add_nothing, .erasure = s->hooks};
    kl__account_request_init(exec, &hook);
    exec->session.role = s->role;
    return kl__request_run_blocking(c->engine, exec, err);
}

static enum kl_rc write_children(
    struct kl__cascade *c, const struct kl_reference *r, struct kl_slice sql, struct kl_err *err) {
    struct erasure_cascade *x = KL_CONTAINER_OF(c, struct erasure_cascade, cascade);
    const struct kl__erasure_statement s = {
        .sql = sql, .hooks = &x->hooks, .role = x->statement->role, .skips_triggers = x->statement->skips_triggers};
    x->reference = r;
    return run_erasure(c->engine, &s, err);
}

/* Implements kl__account_row_ops.erase. */
static enum kl_rc erase(struct kl_engine *e, const struct kl__erasure_statement *s, struct kl_err *err) {
    if (s->cascades_from == NULL) {
        return run_erasure(e, s, err);
    }
    const struct kl__batched_erasure *batched = KL_CONTAINER_OF(s, const struct kl__batched_erasure, statement);
    struct erasure_cascade x = {
        .cascade =
            {.engine = e, .is_erasure = true, .rule = &batched->rule, .query = run_query, .write = write_children},
        .hooks = {on_change, check_cascade, on_blocked},
        .statement = s,
    };
    const struct kl_exec_part where = {s->condition, s->params, s->n_params};
    return batched->only_checks ? kl__cascade_check(&x.cascade, s->cascades_from, &where, err)
                                : kl__cascade_in_batches(&x.cascade, s->cascades_from, &where, err);
}

/* Implements kl__account_row_ops.drop. */
static enum kl_rc drop_user(
    struct kl_engine *e, const struct kl_session *as, struct kl_slice user, bool immediately, struct kl_err *err) {
    KL_TRY(kl_fault_check("users.drop", err));
    kl_auto_buf sql = {0};
    kl_buf_puts(&sql, "DROP USER IF EXISTS ");
    kl_text_to_sql(user, &sql);
    kl_buf_puts(&sql, immediately ? " IMMEDIATELY" : "");
    const struct kl_exec_part part = {.sql = kl_buf_view(&sql)};
    struct kl_exec x = {.parts = &part, .n_parts = 1};
    x.session = (struct kl_session){.user = as->user,
        .role = as->role,
        .actor = as->user,
        .actor_role = as->role,
        .ns = KL_S("default"),
        .request_id = as->request_id,
        .client_ip = as->client_ip};
    return kl__request_run_blocking(e, &x, err);
}

const struct kl__account_row_ops kl__account_row_ops = {
    start_write, run_write, synchronize, create_table, erase, drop_user};

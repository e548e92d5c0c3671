/* Creates and locks down an in-memory DuckDB instance, and recreates it after a fatal error.
 *
 * File access (except below the configured directories), extensions and changes to settings are disabled before the
 * first statement. SQL can then only compute and read KalamDB's scans, and the printer's allowlist restricts it
 * further. */
#include "duckdb/internal.h"
#include "os/memory_file.h"
#include "os/os.h"

#include <stdio.h>
#include <stdlib.h>

#define CALL_BYTES ((size_t)64 << 20) /* memory limit for the values of one call of a callback */
#define DEFAULT_MEMORY_BYTES ((size_t)512 << 20)
/* These optimizers have returned wrong rows in recent releases. */
#define DISTRUSTED_OPTIMIZERS "deliminator,common_subplan,top_n_window_elimination,window_self_join"

static enum kl_rc set_option(duckdb_config config, const char *name, const char *value, struct kl_err *err) {
    if (kl_dk.set_config(config, name, value) != DuckDBSuccess) {
        return kl_fail(err, KL_E_INTERNAL, "the analytical engine rejected setting \"%s\"", name);
    }
    return KL_OK;
}

/* Sets the options that must be in place before the database is opened. */
static enum kl_rc fill_config(struct kl_duckdb *d, duckdb_config config, struct kl_err *err) {
    static const char *const fixed[][2] = {
        {"threads", "1"}, {"integer_division", "true"}, {"default_null_order", "nulls_last_on_asc_first_on_desc"},
        {"autoinstall_known_extensions", "false"}, {"autoload_known_extensions", "false"},
        {"allow_community_extensions", "false"},
        {"async_threads", "0"},                  /* aborting a COPY deadlocks if such a thread is writing its file */
        {"enable_external_file_cache", "false"}, /* all files are local, so the operating system caches them */
    };
    for (size_t i = 0; i < KL_LEN(fixed); i++) {
        KL_TRY(set_option(config, fixed[i][0], fixed[i][1], err));
    }
    const char *disabled =
        d->options.large_statements ? DISTRUSTED_OPTIMIZERS ",join_order,common_subexpressions" : DISTRUSTED_OPTIMIZERS;
    KL_TRY(set_option(config, "disabled_optimizers", disabled, err));
    char memory[32];
    snprintf(memory, sizeof(memory), "%zuB", d->options.memory_bytes);
    KL_TRY(set_option(config, "memory_limit", memory, err));
    /* An empty temp_directory disables spilling; by default DuckDB would spill into the working directory. The setting
     * cannot be changed once external access is disabled. */
    KL_TRY(set_option(config, "temp_directory", d->temp_dir ? d->temp_dir : "", err));
    /* If directories are configured, external access stays enabled until allow_directories has listed them. */
    return set_option(config, "enable_external_access", d->options.n_directories > 0 ? "true" : "false", err);
}

static enum kl_rc run_setup(struct kl_duckdb *d, const char *sql, struct kl_err *err) {
    duckdb_result result;
    enum kl_rc rc = KL_OK;
    if (kl_dk.query(d->con, sql, &result) != DuckDBSuccess) {
        const char *reason = kl_dk.result_error(&result);
        rc = kl_fail(err, KL_E_INTERNAL, "cannot set up the analytical engine: %s", reason ? reason : "");
    }
    kl_dk.destroy_result(&result);
    return rc;
}

/* Returns true if `directory` is inside another allowed directory. Such an entry must be omitted, because it would hide
 * the outer one from DuckDB's lookup. */
static bool is_inner(const struct kl_duckdb_options *o, const char *directory) {
    for (size_t i = 0; i < o->n_directories; i++) {
        size_t n = strlen(o->directories[i]);
        if (strncmp(directory, o->directories[i], n) == 0 && directory[n] == '/') {
            return true;
        }
    }
    return false;
}

/* Allows access to the configured directories, and then disables all other external access. */
static enum kl_rc allow_directories(struct kl_duckdb *d, struct kl_err *err) {
    const struct kl_duckdb_options *o = &d->options;
    if (o->n_directories == 0) {
        return KL_OK;
    }

    kl_auto_buf sql;
    kl_buf_init(&sql, 0);
    const char *separator = "SET allowed_directories = ['";
    for (size_t i = 0; i < o->n_directories; i++) {
        if (is_inner(o, o->directories[i])) {
            continue;
        }
        kl_buf_puts(&sql, separator);
        for (const char *p = o->directories[i]; *p; p++) {
            kl_buf_puts(&sql, *p == '\'' ? "'" : "");
            kl_buf_putc(&sql, *p);
        }
        separator = "','";
    }
    kl_buf_append(&sql, "']", 3);
    if (sql.failed) {
        return kl_fail(
            err, KL_E_TOO_LARGE, "the list of directories that the analytical engine may access is too long");
    }

    KL_TRY(run_setup(d, sql.data, err));
    /* DuckDB follows links before it checks a path, and the plaintext of an encrypted file is in memory. */
    KL_TRY(run_setup(d, "SET allowed_paths = ['" KL_MEMORY_FILE_TARGET "']", err));
    KL_TRY(run_setup(d, o->copy_only ? "PRAGMA disable_optimizer" : "SET parquet_metadata_cache = true", err));
    return run_setup(d, "SET enable_external_access = false", err);
}

void kl_duckdb__enter_thread(void) {
    duckdb_logical_type type = kl_dk.create_logical_type(DUCKDB_TYPE_BIGINT);
    duckdb_data_chunk chunk = kl_dk.create_data_chunk(&type, 1);
    kl_dk.destroy_data_chunk(&chunk);
    kl_dk.destroy_logical_type(&type);
}

static void close_instance(struct kl_duckdb *d) {
    kl_duckdb__enter_thread();
    kl_duckdb__evict_all_plans(d);
    if (d->con) {
        kl_dk.disconnect(&d->con);
    }
    if (d->db) {
        kl_dk.close(&d->db);
    }
    d->con = NULL;
    d->db = NULL;
    d->n_slots = 0;
}

/* Opens and configures the database and its connection, locks the configuration, and registers the functions. Closes
 * the instance again on failure. */
static enum kl_rc open_instance(struct kl_duckdb *d, struct kl_err *err) {
    duckdb_config config;
    if (kl_dk.create_config(&config) != DuckDBSuccess) {
        return kl_fail(err, KL_E_NOMEM, "cannot configure the analytical engine");
    }
    char *reason = NULL;
    enum kl_rc rc = fill_config(d, config, err);
    if (rc == KL_OK && kl_dk.open_ext(":memory:", &d->db, config, &reason) != DuckDBSuccess) {
        d->db = NULL;
        rc = kl_fail(err, KL_E_INTERNAL, "cannot open the analytical engine: %s", reason ? reason : "");
        if (!kl_process_may_grow(0)) {
            rc = kl_fail(err, KL_E_MEMORY_LOW, KL_DUCKDB__MEMORY_LOW);
        }
    }
    kl_dk.free(reason);
    kl_dk.destroy_config(&config);
    if (rc == KL_OK && kl_dk.connect(d->db, &d->con) != DuckDBSuccess) {
        d->con = NULL;
        rc = kl_fail(err, KL_E_INTERNAL, "cannot connect to the analytical engine");
    }
    if (rc == KL_OK) {
        rc = allow_directories(d, err);
    }
    /* The time zone setting exists only once the database is open, so the configuration is locked last. DuckDB's
     * expression depth limit is raised because the SQL printer enforces its own. The default buffer for results would
     * let a query compute 10 MB of rows that its sink may not want. */
    const char *const setup[] = {"SET TimeZone='UTC'", "SET max_expression_depth=100000",
        "SET max_streaming_buffer_size='1MB'", "SET lock_configuration=true"};
    for (size_t i = 0; rc == KL_OK && i < KL_LEN(setup); i++) {
        rc = run_setup(d, setup[i], err);
    }
    if (rc == KL_OK &&
        (kl_duckdb__register_types(d) != DuckDBSuccess || kl_duckdb__register_callbacks(d) != DuckDBSuccess)) {
        rc = kl_fail(err, KL_E_INTERNAL, "cannot register functions in DuckDB");
    }
    if (rc != KL_OK) {
        close_instance(d);
    }
    return rc;
}

enum kl_rc kl_duckdb_new(const struct kl_duckdb_options *options, struct kl_duckdb **ret, struct kl_err *err) {
    KL_ASSERT_MAY_BLOCK();
    KL_TRY(kl_duckdb__load(err));
    struct kl_duckdb *d = kl_xcalloc(1, sizeof(*d));
    d->options = *options;
    d->options.memory_bytes = options->memory_bytes ? options->memory_bytes : DEFAULT_MEMORY_BYTES;
    d->options.temp_dir = NULL;
    if (options->temp_dir && *options->temp_dir) {
        /* Each DuckDB instance needs its own spill directory, because all instances use the same names for their
         * temporary files. */
        d->temp_dir = kl_xprintf("%s/spill-%016llx", options->temp_dir, (unsigned long long)kl_random_u64());
    }
    kl_map_init(&d->plans);
    kl_lru_init(&d->plan_lru, options->max_prepared ? options->max_prepared : 256, d->options.memory_bytes / 4);
    kl_arena_init(&d->native_arena, CALL_BYTES);
    kl_duckdb_watchdog_start();
    enum kl_rc rc = open_instance(d, err);
    if (rc != KL_OK) {
        kl_duckdb_free(d);
        return rc;
    }
    *ret = d;
    return KL_OK;
}

void kl_duckdb_free(struct kl_duckdb *d) {
    if (!d) {
        return;
    }
    KL_ASSERT(!d->query);
    close_instance(d);
    kl_map_deinit(&d->plans);
    kl_arena_deinit(&d->native_arena);
    kl_duckdb_watchdog_stop();
    free(d->temp_dir);
    free(d);
}

enum kl_rc kl_duckdb__reopen_if_broken(struct kl_duckdb *d, struct kl_err *err) {
    if (d->con && !d->broken) {
        return KL_OK;
    }
    close_instance(d);
    KL_TRY(open_instance(d, err));
    d->broken = false;
    return KL_OK;
}

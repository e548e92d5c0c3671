/* Implements `kalam dump --postgres`, which writes a script for psql. The server generates the definitions with SHOW
 * CREATE TABLE ... FOR POSTGRESQL. The script has two parts:
 *
 * 1. One transaction creates the schemas and types, then the tables with their rows, and then the keys, indexes
 *    and foreign keys.
 * 2. Statements that contain expressions run individually, because PostgreSQL may not support an expression. If one of
 *    them fails, the others still take effect. */
#include "cli/dump.h"

#include <stdlib.h>

#define FLUSH_BYTES ((size_t)256 << 10)

static const char head[] =
    "-- kalam dump --postgres: load into an empty database with \"psql -f FILE\"\n"
    "-- This script creates no users and grants no privileges. Each user maps to the role of the same name.\n"
    "-- KalamDB sorts strings by their bytes, whereas PostgreSQL uses the database's collation.\n"
    "\\set ON_ERROR_STOP on\n"
    "SET client_encoding = 'UTF8';\n"
    "SET standard_conforming_strings = on;\n"
    "SET TIME ZONE 'UTC';\n"
    "BEGIN;\n";

#define TRIGRAMS "CREATE EXTENSION pg_trgm WITH SCHEMA public"
#define PGCRYPTO "CREATE EXTENSION pgcrypto WITH SCHEMA public"

/* Objects that dumped expressions may depend on. Each one is created if an expression contains its `word`, unless it
 * already exists, as it does on Supabase. */
static const struct {
    const char *word, *sql;
} needed[] = {
    {"_trgm_ops", TRIGRAMS},
    {"similarity(", TRIGRAMS},
    {"unaccent(", "CREATE EXTENSION unaccent WITH SCHEMA public"},
    {"crypt(", PGCRYPTO},
    {"gen_salt(", PGCRYPTO},
    {"gen_random_bytes(", PGCRYPTO},
    {" anon", "CREATE ROLE anon"},
    {" authenticated", "CREATE ROLE authenticated"},
    {" service_role", "CREATE ROLE service_role"},
    {"auth.", "CREATE SCHEMA auth; GRANT USAGE ON SCHEMA auth TO PUBLIC"},
    {"auth.uid", "CREATE FUNCTION auth.uid() RETURNS text STABLE RETURN current_user::text"},
    {"auth.actor", "CREATE FUNCTION auth.actor() RETURNS text STABLE RETURN nullif(session_user, current_user)::text"},
};

/* Returns the quoted name of an object in PostgreSQL, where "default" is called "public". The caller frees it. */
static char *postgres_name(const struct kl_reply *reply, const json_t *row) {
    const char *space = kl_dump__text(reply, row, "namespace_id");
    return kl_xprintf(
        "\"%s\".\"%s\"", strcmp(space, "default") == 0 ? "public" : space, kl_dump__text(reply, row, "name"));
}

/* ---- rows, in the text format of COPY ---- */

static enum kl_rc put_value(struct kl_buf *out, struct kl_slice text, struct kl_err *err) {
    for (size_t i = 0; i < text.len; i++) {
        static const char special[] = "\\\n\r\t", letters[] = "\\nrt";
        if (text.ptr[i] == '\0') {
            return kl_fail(err, KL_E_EXEC, "a string contains a NUL character, which PostgreSQL cannot store");
        }
        const char *at = strchr(special, text.ptr[i]);
        if (at != NULL) {
            kl_buf_putc(out, '\\');
        }
        kl_buf_putc(out, at != NULL ? letters[at - special] : text.ptr[i]);
    }
    return KL_OK;
}

/* Appends a cell in the text format of COPY. An embedding is written as a PostgreSQL array. */
static enum kl_rc put_cell(struct kl_buf *out, const json_t *cell, struct kl_type type, struct kl_err *err) {
    struct kl_buf text;
    if (json_is_null(cell)) {
        kl_buf_puts(out, "\\N");
        return KL_OK;
    }
    kl_buf_init(&text, KL_COPY_TEXT_MAX);
    kl_cli__cell_text(cell, type, &text);
    if (kl_type_is_vector(type.id) && text.len > 1) {
        text.data[0] = '{';
        text.data[text.len - 1] = '}';
    }
    enum kl_rc rc = put_value(out, kl_buf_view(&text), err);
    out->failed |= text.failed;
    kl_buf_deinit(&text);
    return rc;
}

/* Returns true for a generated column of the current table, which PostgreSQL's COPY omits. */
static bool is_generated(const struct kl_dump *d, const char *column) {
    size_t i;
    json_t *row;
    KL_DUMP_EACH_ROW(&d->generated, i, row) {
        if (strcmp(kl_dump__text(&d->generated, row, "column_name"), column) == 0) {
            return true;
        }
    }
    return false;
}

/* Writes the rows of one partition as COPY data. For a USER table, the user is appended as the last column. */
static enum kl_rc put_rows(
    struct kl_dump *d, const struct kl_dump_partition *part, struct kl_copy_pages *p, struct kl_err *err) {
    const json_t *row;
    enum kl_rc rc;
    while ((rc = kl_copy__next_row(p, &row, err)) == KL_OK) {
        for (size_t i = 0, written = 0; i < p->columns.n; i++) {
            if (!is_generated(d, p->columns.all[i].name)) {
                kl_buf_puts(&d->out, written++ > 0 ? "\t" : "");
                KL_TRY(put_cell(&d->out, json_array_get(row, i), p->columns.all[i].type, err));
            }
        }
        if (part->user != NULL) {
            kl_buf_putc(&d->out, '\t');
            KL_TRY(put_value(&d->out, kl_slice_str(part->user), err));
        }
        kl_buf_putc(&d->out, '\n');

        if (d->out.len > FLUSH_BYTES) {
            KL_TRY(kl_dump__flush(d, err));
        }
    }
    return rc == KL_E_END ? KL_OK : rc;
}

static enum kl_rc put_partition(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err) {
    return kl_dump__read_rows(d, part, put_rows, err);
}

/* Writes a COPY statement with all rows of a table. */
static enum kl_rc put_copy(struct kl_dump *d, const json_t *step, struct kl_err *err) {
    kl_autofree char *name = postgres_name(&d->steps, step);
    struct kl_buf table = {0};
    kl_text_to_sql(kl_slice_str(kl_dump__text(&d->steps, step, "name")), &table);
    kl_autofree char *generated =
        kl_xprintf("SELECT column_name FROM information_schema.columns WHERE "
                   "table_schema = '%s' AND table_name = %.*s AND column_default LIKE 'GENERATED %%'",
            kl_dump__text(&d->steps, step, "namespace_id"), KL_FMT(kl_buf_view(&table)));
    kl_buf_deinit(&table);
    enum kl_rc rc = kl_dump__query(d->cli, generated, &d->generated, err);
    if (rc == KL_OK) {
        kl_buf_printf(&d->out, "\nCOPY %s FROM stdin;\n", name);
        rc = kl_dump__each_partition(d, step, put_partition, err);
        kl_buf_puts(&d->out, "\\.\n");
    }
    kl_reply_deinit(&d->generated);
    d->generated = (struct kl_reply){0};
    return rc;
}

/* ---- sequences ---- */

/* Writes a statement that advances a sequence to its position in one partition. PostgreSQL has one counter for all
 * users, so the statement never moves it back. */
static enum kl_rc put_position(struct kl_dump *d, const struct kl_dump_partition *part, struct kl_err *err) {
    struct kl_dump_position position;
    KL_TRY(kl_dump__read_position(d, part, &position, err));
    if (!position.is_initial) {
        kl_autofree char *name = postgres_name(&d->steps, part->step);
        kl_buf_printf(&d->out,
            "SELECT format('SELECT setval(%%1$L, %%2$s, %%3$L) FROM %%1$s "
            "WHERE ((last_value::numeric - %%2$s) * %%4$s, is_called) < (0, %%3$L)',\n"
            "  seqrelid::regclass, %lld, %s, seqincrement) FROM pg_sequence WHERE seqrelid = ",
            (long long)position.value, position.is_called ? "true" : "false");
        kl_dump__sequence(d, part->step, kl_slice_str(name), &d->out);
        kl_buf_puts(&d->out, "::regclass \\gexec\n");
    }
    return KL_OK;
}

/* ---- tables and views ---- */

/* The statements that follow the rows of all tables. */
struct deferred {
    struct kl_buf indexes, foreign_keys, expressions;
};

/* Writes the definition of a table or view, and saves its other statements. */
static enum kl_rc put_table(struct kl_dump *d, const json_t *step, struct deferred *later, struct kl_err *err) {
    struct kl_reply reply = {0};
    kl_autofree char *table = kl_dump__step_name(d, step);
    kl_autofree char *sql = kl_xprintf("SHOW CREATE TABLE %s FOR POSTGRESQL", table);
    enum kl_rc rc = kl_dump__query(d->cli, sql, &reply, err);

    const json_t *row = json_array_get(json_object_get(kl_dump__result(&reply), "rows"), 0);
    if (rc == KL_OK) {
        const char *definition = kl_dump__text(&reply, row, "definition");
        kl_buf_printf(&d->out, "%s%s", definition[0] != '\0' ? "\n" : "", definition);
        kl_buf_puts(&later->indexes, kl_dump__text(&reply, row, "indexes"));
        kl_buf_puts(&later->foreign_keys, kl_dump__text(&reply, row, "foreign_keys"));
        kl_buf_puts(&later->expressions, kl_dump__text(&reply, row, "expressions"));
    } else {
        kl_err_prefix(err, "%s", table);
    }
    d->n_tables++;
    kl_reply_deinit(&reply);
    return rc;
}

/* Writes `sql` after the objects that it depends on. */
static void put_with_needed(struct kl_dump *d, const struct kl_buf *sql) {
    for (size_t i = 0; i < KL_LEN(needed); i++) {
        if (memmem(sql->data, sql->len, needed[i].word, strlen(needed[i].word)) != NULL) {
            kl_buf_printf(&d->out,
                "DO $$ BEGIN %s; EXCEPTION WHEN duplicate_object OR duplicate_schema OR duplicate_function THEN END "
                "$$;\n",
                needed[i].sql);
        }
    }
    kl_buf_slice(&d->out, kl_buf_view(sql));
}

/* ---- functions and triggers ---- */

/* Appends a statement as a comment, after a warning that psql prints. */
static void put_disabled(struct kl_buf *out, const char *kind, const char *sql) {
    kl_buf_printf(out,
        "\\warn WARNING: a %s is commented out, because its SECURITY DEFINER function would access the rows of all "
        "users\n-- ",
        kind);
    for (; *sql != '\0'; sql++) {
        kl_buf_putc(out, *sql);
        if (*sql == '\n' || *sql == '\r') {
            kl_buf_puts(out, "-- ");
        }
    }
    kl_buf_puts(out, ";\n");
}

/* Appends a SECURITY DEFINER function that only its owner can call. In PostgreSQL, it runs as the owner of the tables,
 * to whom the policies that separate users do not apply. `sql` can end with a REVOKE and then a GRANT. */
static void put_definer(struct kl_buf *out, const char *kind, struct kl_slice name, const char *sql) {
    kl_autofree char *marker = kl_xprintf(";\nGRANT EXECUTE ON %s %.*s", kind, KL_FMT(name));
    const char *grant = strstr(sql, marker);
    while (grant != NULL && (strchr(grant + strlen(marker), '\n') != NULL || sql[strlen(sql) - 1] == '\'')) {
        /* skips matches in the body and the comment */
        grant = strstr(grant + 1, marker);
    }
    kl_buf_slice(out, kl_slice(sql, grant != NULL ? (size_t)(grant - sql) : strlen(sql)));

    /* Supabase grants new functions to the two roles by default. The search path is the declared one, or else the
     * function's schema. Temporary tables must come last. */
    kl_buf_puts(out,
        ";\nSELECT format('REVOKE ALL ON ROUTINE %s FROM PUBLIC, anon, authenticated', oid::regprocedure),\n"
        "  format('ALTER ROUTINE %s SET %s, pg_temp', oid::regprocedure, coalesce(\n"
        "  (SELECT regexp_replace(replace(c, '=\"\"', '=pg_catalog'), ', pg_temp$', '')\n"
        "   FROM unnest(proconfig) c WHERE c LIKE 'search_path=%'),\n"
        "  'search_path=' || pronamespace::regnamespace))\n"
        "FROM pg_proc WHERE prosecdef AND ARRAY[pronamespace::regnamespace::text, quote_ident(proname)] =\n"
        "  (SELECT array_agg(quote_ident(part)) FROM unnest(parse_ident(");
    kl_text_to_sql(name, out);
    kl_buf_puts(out, ")) part) \\gexec\n");
    if (grant != NULL) {
        put_disabled(out, "grant", grant + strlen(";\n"));
    }
}

/* Appends a definition from system.routines. `definers` lists the names of the SECURITY DEFINER functions. Their
 * other overloads lose their grants too. */
static void put_routine(const struct kl_reply *definers, const char *sql, struct kl_buf *out) {
    size_t i, start = out->len;
    json_t *row;
    KL_DUMP_EACH_ROW(definers, i, row) {
        struct kl_buf name = {0};
        kl_name_to_sql(kl_slice_str(kl_dump__text(definers, row, "nspname")), &name);
        kl_buf_putc(&name, '.');
        kl_name_to_sql(kl_slice_str(kl_dump__text(definers, row, "proname")), &name);
        const char *kind =
            kl_slice_starts_with(kl_slice_str(sql), KL_S("CREATE OR REPLACE P")) ? "PROCEDURE" : "FUNCTION";
        kl_autofree char *create = kl_xprintf("CREATE OR REPLACE %s %.*s(", kind, KL_FMT(kl_buf_view(&name)));
        kl_autofree char *execute = kl_xprintf(" EXECUTE FUNCTION %.*s(", KL_FMT(kl_buf_view(&name)));
        if (strncmp(sql, create, strlen(create)) == 0) {
            put_definer(out, kind, kl_buf_view(&name), sql);
        } else if (kl_slice_starts_with(kl_slice_str(sql), KL_S("CREATE TRIGGER ")) && strstr(sql, execute) != NULL) {
            put_disabled(out, "trigger", sql); /* a trigger runs its function without the EXECUTE privilege */
        }
        out->failed |= name.failed;
        kl_buf_deinit(&name);
    }
    if (out->len == start) {
        kl_buf_printf(out, "%s;\n", sql);
    }
}

/* Returns true if an extension creates the functions of this namespace. */
static bool belongs_to_extension(const struct kl_dump *d, const char *space) {
    size_t i;
    json_t *step;
    KL_DUMP_EACH_ROW(&d->steps, i, step) {
        if (kl_dump__step_is(d, step, "extension") &&
            strcmp(kl_dump__text(&d->steps, step, "namespace_id"), space) == 0) {
            return true;
        }
    }
    return false;
}

/* Writes the functions and triggers in one transaction, so that no function is visible before its REVOKE. */
static enum kl_rc put_routines(struct kl_dump *d, struct kl_err *err) {
    struct kl_reply routines = {0}, definers = {0};
    struct kl_buf sql = {0};
    size_t i;
    json_t *row;
    enum kl_rc rc = kl_dump__query(d->cli, "SELECT * FROM system.routines", &routines, err);
    if (rc == KL_OK) {
        rc = kl_dump__query(d->cli,
            "SELECT DISTINCT nspname, proname FROM pg_catalog.pg_proc "
            "JOIN pg_catalog.pg_namespace n ON n.oid = pronamespace WHERE prosecdef",
            &definers, err);
    }
    KL_DUMP_EACH_ROW(&routines, i, row) {
        const char *space = kl_dump__text(&routines, row, "namespace_id");
        if (rc == KL_OK && kl_dump__includes(d, space) && !belongs_to_extension(d, space)) {
            put_routine(&definers, kl_dump__text(&routines, row, "definition"), &sql);
        }
    }
    if (sql.len > 0) {
        kl_buf_puts(&d->out, "BEGIN;\nSET LOCAL check_function_bodies = off;\n");
        put_with_needed(d, &sql);
        kl_buf_puts(&d->out, "COMMIT;\n");
    }
    d->out.failed |= sql.failed;
    kl_buf_deinit(&sql);
    kl_reply_deinit(&routines);
    kl_reply_deinit(&definers);
    return rc;
}

/* ---- the script ---- */

static void put_expressions(struct kl_dump *d, const struct kl_buf *expressions) {
    kl_buf_puts(&d->out,
        "\n-- Defaults, checks, policies and views are copied verbatim. If PostgreSQL lacks a function or uses a\n"
        "-- different name, psql reports an error and continues. Fix those statements manually.\n"
        "\\set ON_ERROR_STOP off\n");
    put_with_needed(d, expressions);
}

/* Writes the script, with `later` as scratch space. */
static enum kl_rc put_script(struct kl_dump *d, struct deferred *later, struct kl_err *err) {
    size_t i;
    json_t *step;
    kl_buf_puts(&d->out, head);
    KL_DUMP_EACH_ROW(&d->steps, i, step) {
        if (kl_dump__step_is(d, step, "table") || kl_dump__step_is(d, step, "view")) {
            KL_TRY(put_table(d, step, later, err));
        } else if (kl_dump__step_is(d, step, "rows")) {
            KL_TRY(put_copy(d, step, err));
        } else if (kl_dump__step_is(d, step, "topic")) {
            kl_buf_printf(&d->out, "-- Topic %s.%s has no equivalent in PostgreSQL.\n",
                kl_dump__text(&d->steps, step, "namespace_id"), kl_dump__text(&d->steps, step, "name"));
        } else if (kl_dump__step_is(d, step, "extension") || kl_dump__step_is(d, step, "scheduled_job")) {
            /* PostgreSQL may lack pg_cron, which must not keep the rest from loading. */
            kl_buf_printf(&later->expressions, "%s;\n", kl_dump__text(&d->steps, step, "definition"));
        } else if (kl_dump__includes_step(d, step)) {
            kl_dump__definition(d, step);
        }
    }

    /* The positions follow `indexes`, which also sets each identity column's sequence to the highest id. */
    kl_buf_slice(&d->out, kl_buf_view(&later->indexes));
    kl_buf_slice(&d->out, kl_buf_view(&later->foreign_keys));
    KL_DUMP_EACH_ROW(&d->steps, i, step) {
        if (kl_dump__step_is(d, step, "position")) {
            KL_TRY(kl_dump__each_partition(d, step, put_position, err));
        }
    }
    kl_buf_puts(&d->out, "COMMIT;\n");

    KL_TRY(put_routines(d, err));
    if (later->expressions.len > 0) {
        put_expressions(d, &later->expressions);
    }
    d->out.failed |= later->indexes.failed || later->foreign_keys.failed || later->expressions.failed;
    return kl_dump__flush(d, err);
}

enum kl_rc kl_dump__postgres(struct kl_dump *d, struct kl_err *err) {
    struct deferred later = {0};
    enum kl_rc rc = put_script(d, &later, err);
    kl_buf_deinit(&later.indexes);
    kl_buf_deinit(&later.foreign_keys);
    kl_buf_deinit(&later.expressions);
    return rc;
}

/* KalamDB's own statements, by recursive descent over the tokens of tokens.h: what the parse_*.c and
 * ddl_*.c files share. */
#ifndef KL_SQL_COMMAND_PARSE_H
#define KL_SQL_COMMAND_PARSE_H

#include "sql/bind/bind.h"
#include "sql/command/command.h"
#include "sql/plan/shape.h"
#include "sql/statement/statement.h"

struct kl_parser {
    const struct kl_sql_ctx *ctx;
    struct kl_slice stmt;
    struct kl_lexer scan;
    struct kl_tok tok; /* not yet consumed */
    struct kl_plan *plan;
    struct kl_arena *arena; /* the plan's */
    struct kl_params params;
    struct kl_err *err;
};

/* ---- parse_token.c ---- */
void kl_sql__parser_init(
    struct kl_parser *p, const struct kl_sql_ctx *ctx, struct kl_slice stmt, struct kl_err *err); /* no plan yet */
void kl_sql__advance(struct kl_parser *p);
static inline int kl_sql__here(const struct kl_parser *p) { return kl_sql__tok_pos(&p->scan, &p->tok); }
bool kl_sql__at_word(const struct kl_parser *p, const char *word);
/* Consumes the word(s) if they are next: "IF NOT EXISTS" whole or not at all. */
bool kl_sql__take(struct kl_parser *p, const char *words);
bool kl_sql__take_punct(struct kl_parser *p, char c);
bool kl_sql__take_op(struct kl_parser *p, const char *op);
enum kl_rc kl_sql__need(struct kl_parser *p, const char *words);
enum kl_rc kl_sql__need_punct(struct kl_parser *p, char c);
enum kl_rc kl_sql__need_op(struct kl_parser *p, const char *op);
enum kl_rc kl_sql__need_end(struct kl_parser *p);
enum kl_rc kl_sql__syntax_error(struct kl_parser *p); /* at the current token, in PostgreSQL's words */
/* Values; all copied into the plan's arena. */
enum kl_rc kl_sql__take_name(struct kl_parser *p, struct kl_slice *ret); /* an identifier, folded */
/* The same as it is written where it is in quotes: for what gets this name. */
enum kl_rc kl_sql__take_spelled_name(struct kl_parser *p, struct kl_slice *ret);
enum kl_rc kl_sql__take_namespace(struct kl_parser *p, struct kl_slice *ret); /* see kl_cat_resolve_namespace */
/* The name of something that is made here begins: a word that is a name in quotes only is refused. */
enum kl_rc kl_sql__refuse_keyword(struct kl_parser *p);
/* The name that a column gets: as written where it is in quotes. */
enum kl_rc kl_sql__take_new_column(struct kl_parser *p, struct kl_slice *ret);
enum kl_rc kl_sql__take_string(struct kl_parser *p, struct kl_slice *ret); /* 'x', or a parameter */
/* At a parameter: its value, which must be a text.*/
enum kl_rc kl_sql__take_param(struct kl_parser *p, struct kl_slice *ret);
enum kl_rc kl_sql__take_text(struct kl_parser *p, struct kl_slice *ret); /* either; identifiers as written */
enum kl_rc kl_sql__take_count(struct kl_parser *p, const char *what, int64_t min, int64_t max, int64_t *ret);
struct kl_table_name {
    struct kl_slice ns, name; /* as the catalog spells them, if it has them. ns: the session's when not given */
    int position;
};
/* Of a table or view to be made: a temporary one of that name does not count. */
enum kl_rc kl_sql__take_new_table(struct kl_parser *p, struct kl_table_name *ret);
enum kl_rc kl_sql__take_table(struct kl_parser *p, struct kl_table_name *ret);

/* ---- what the statements have in common ---- */
void kl_sql__start_plan(struct kl_parser *p, enum kl_plan_kind kind);
enum kl_rc kl_sql__known_table(struct kl_parser *p, const struct kl_table_name *name, struct kl_table **ret);
/* KL_E_EXEC with a hint when t is a view. */
enum kl_rc kl_sql__need_table(struct kl_parser *p, const struct kl_table *t, int position);
enum kl_rc kl_sql__table_label(
    struct kl_parser *p, const struct kl_table_name *name, struct kl_slice *ret); /* "ns.name" */

/* ---- the statements; the word(s) that chose the function are consumed ---- */
enum kl_rc kl_sql__parse_create_table(struct kl_parser *p, enum kl_table_type prefix /* 0: none */);
enum kl_rc kl_sql__parse_create_temporary(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_table(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_table(struct kl_parser *p);
void kl_sql__take_cascade(struct kl_parser *p); /* [CASCADE | RESTRICT] */
enum kl_rc kl_sql__take_dropped(
    struct kl_parser *p, enum kl_plan_kind kind, const char *several, struct kl_table_name *ret);
enum kl_rc kl_sql__parse_create_namespace(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_namespace(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_namespace(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_schema(struct kl_parser *p); /* only an empty one, unless it says CASCADE */
enum kl_rc kl_sql__parse_use(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_user(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_user(struct kl_parser *p);
enum kl_rc kl_sql__parse_update_user(struct kl_parser *p); /* UPDATE system.users SET storage_.. */
enum kl_rc kl_sql__parse_drop_user(struct kl_parser *p);
enum kl_rc kl_sql__parse_restore_user(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_token(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_token(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_token(struct kl_parser *p);
enum kl_rc kl_sql__parse_export(struct kl_parser *p); /* EXPORT USER DATA */
enum kl_rc kl_sql__parse_show(struct kl_parser *p);
enum kl_rc kl_sql__parse_describe(struct kl_parser *p);
enum kl_rc kl_sql__parse_kill(struct kl_parser *p);
enum kl_rc kl_sql__parse_begin(struct kl_parser *p);
enum kl_rc kl_sql__parse_start(struct kl_parser *p); /* START TRANSACTION */
enum kl_rc kl_sql__parse_commit(struct kl_parser *p);
enum kl_rc kl_sql__parse_savepoint(struct kl_parser *p);
enum kl_rc kl_sql__parse_release(struct kl_parser *p);
enum kl_rc kl_sql__parse_rollback(struct kl_parser *p);
enum kl_rc kl_sql__parse_set(struct kl_parser *p);
enum kl_rc kl_sql__parse_reset(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_index(struct kl_parser *p, bool unique);
enum kl_rc kl_sql__parse_alter_index(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_index(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_view(struct kl_parser *p, bool replace);
enum kl_rc kl_sql__parse_drop_view(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_storage(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_storage(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_storage(struct kl_parser *p);
enum kl_rc kl_sql__take_storage_id(struct kl_parser *p, struct kl_slice *ret);
enum kl_rc kl_sql__parse_check_storage(struct kl_parser *p);
enum kl_rc kl_sql__parse_flush(struct kl_parser *p);
enum kl_rc kl_sql__parse_compact(struct kl_parser *p);
enum kl_rc kl_sql__parse_cluster(struct kl_parser *p);
enum kl_rc kl_sql__parse_backup(struct kl_parser *p);
enum kl_rc kl_sql__parse_restore(struct kl_parser *p);
enum kl_rc kl_sql__parse_restore_table(struct kl_parser *p);
enum kl_rc kl_sql__parse_restore_rows(struct kl_parser *p, struct kl_slice user); /* of a user: what follows FROM */
/* A namespace into plan->name; a place of backups, 'path' or STORAGE 'id' 'path', into plan->text. */
enum kl_rc kl_sql__take_database(struct kl_parser *p, bool must_exist);
enum kl_rc kl_sql__take_backup_location(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_schedule(struct kl_parser *p); /* BACKUP SCHEDULE, as in the next ones */
enum kl_rc kl_sql__parse_alter_schedule(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_schedule(struct kl_parser *p);
enum kl_rc kl_sql__parse_comment(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_topic(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_topic(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_topic(struct kl_parser *p);
enum kl_rc kl_sql__parse_clear_topic(struct kl_parser *p);
enum kl_rc kl_sql__parse_consume(struct kl_parser *p);
enum kl_rc kl_sql__parse_ack(struct kl_parser *p);
enum kl_rc kl_sql__parse_nack(struct kl_parser *p);
enum kl_rc kl_sql__parse_publish(struct kl_parser *p);
/* COPY .. TO STORAGE and FROM STORAGE. KL_E_DECLINED: it is another COPY, of which nothing is consumed. */
enum kl_rc kl_sql__parse_copy_storage(struct kl_parser *p);
enum kl_rc kl_sql__parse_copy(struct kl_parser *p);      /* .. FROM STDIN */
enum kl_header kl_sql__take_header(struct kl_parser *p); /* [true | false | match], behind HEADER */

/* ---- ddl_column.c, ddl_options.c ---- */
/* name type constraint... ; def.pk_pos is 1 for an inline PRIMARY KEY. */
#define KL_COLUMN_CHECKS_MAX 8
struct kl_parsed_column {
    struct kl_column_def def;
    bool unique;
    struct kl_slice unique_name, pk_name;
    struct kl_check_def checks[KL_COLUMN_CHECKS_MAX];
    size_t n_checks;
    struct kl_foreign_key_def references; /* n_cols 0: it has none */
};
enum kl_rc kl_sql__parse_column(struct kl_parser *p, struct kl_parsed_column *ret);
/* A type as written; ret_serial: a name of the SERIAL family, which brings its default along. */
enum kl_rc kl_sql__take_type(
    struct kl_parser *p, struct kl_type *ret, struct kl_declared *ret_declared, bool *ret_serial);
/* What follows DEFAULT, for a column of this name and type. */
enum kl_rc kl_sql__take_default(
    struct kl_parser *p, struct kl_slice column, struct kl_type type, struct kl_default *ret);
/* DEFERRABLE and the like behind a constraint: what is true anyway, the rest refused by name. */
enum kl_rc kl_sql__constraint_tail(struct kl_parser *p);
/* "CHECK is not available in this version" at the current token, with a hint or NULL. */
enum kl_rc kl_sql__refuse_here(struct kl_parser *p, const char *what, const char *hint);
/* What CREATE TABLE collects behind its columns. */
struct kl_table_clauses {
    enum kl_table_type type; /* 0: not said */
    struct kl_table_options options;
    bool has_access, has_ttl, has_flush, has_retention, has_user_storage, has_max_buffer, has_scope, has_on_erase,
        ephemeral, has_on_commit;
    struct kl_slice owner_column;
};
/* Up to the end of the statement, or AS. */
enum kl_rc kl_sql__parse_table_clauses(struct kl_parser *p, struct kl_table_clauses *ret);
/* The value of OWNER_COLUMN or ON_ERASE; KL_E_DECLINED: the option has another name. OWNER_COLUMN = NULL gives an empty
 * name that is not KL_SLICE_NONE. */
enum kl_rc kl_sql__take_owner_option(struct kl_parser *p, struct kl_slice name, struct kl_table_clauses *c);
enum kl_rc kl_sql__access_level(struct kl_parser *p, struct kl_slice text, int position, enum kl_access *ret);
/* "Invalid CREATE TABLE statement: ..." */
enum kl_rc kl_sql__bad_table(struct kl_parser *p, int position, const char *fmt, ...) KL_PRINTF(3, 4);

/* `_seq` and its like are not changed. verb: "drop". */
enum kl_rc kl_sql__refuse_system_column(struct kl_parser *p, struct kl_slice name, const char *verb, int at);
/* Rejects the plan if the caller is a bound service account and the statement concerns all users (bound_account.c). */
enum kl_rc kl_sql__check_bound_account(const struct kl_parser *p);
/* Whether the caller may change the table's definition or its indexes (ddl_policy.c). */
enum kl_rc kl_sql__may_alter(struct kl_parser *p, const struct kl_table *t);

/* ---- ddl_sequence.c ---- */
struct kl_default kl_sql__new_sequence(enum kl_sequence_kind kind); /* 1, 2, 3 */
/* GENERATED .. AS IDENTITY [(options)] for a column of this type. KL_E_DECLINED: something else is next. */
enum kl_rc kl_sql__take_identity(struct kl_parser *p, struct kl_type type, struct kl_default *ret);
/* ALTER COLUMN .. ADD GENERATED, SET GENERATED, DROP IDENTITY, RESTART and the like. KL_E_DECLINED. */
enum kl_rc kl_sql__alter_identity(
    struct kl_parser *p, const struct kl_table *t, const struct kl_column *c, struct kl_alter *a);
/* STREAM rows have no counters: such a column gets snowflakes. */
void kl_sql__without_sequence(struct kl_parser *p, struct kl_column_def *c);
enum kl_rc kl_sql__parse_alter_sequence(struct kl_parser *p);

/* ---- parse_maintenance.c: statements of PostgreSQL that have little or nothing to do here ---- */
enum kl_rc kl_sql__parse_vacuum(struct kl_parser *p);
enum kl_rc kl_sql__parse_analyze(struct kl_parser *p);
enum kl_rc kl_sql__parse_create_extension(struct kl_parser *p);
enum kl_rc kl_sql__parse_lock(struct kl_parser *p);
/* At the name of a storage parameter, such as fillfactor: takes it with its value, and says so in the notice.
 * KL_E_DECLINED: it is none. */
enum kl_rc kl_sql__take_storage_parameter(struct kl_parser *p);

/* ---- ddl_index.c ---- */
struct kl_key_columns {
    struct kl_slice names[KL_INDEX_COLS_MAX];
    int positions[KL_INDEX_COLS_MAX];
    size_t n;
};
/* (a, b): names, none of them twice. what: "UNIQUE". */
enum kl_rc kl_sql__take_key(struct kl_parser *p, const char *what, struct kl_key_columns *ret);
/* May columns of this type be ordered by an index? */
enum kl_rc kl_sql__may_index(struct kl_parser *p, struct kl_slice column, struct kl_type type, int position);
/* ALTER TABLE .. ADD [CONSTRAINT name] UNIQUE: behind the word. The plan becomes CREATE_INDEX. */
enum kl_rc kl_sql__add_unique(struct kl_parser *p, struct kl_table *t, struct kl_slice name);

/* The plan becomes CREATE_INDEX over these columns of t. */
enum kl_rc kl_sql__plan_index(
    struct kl_parser *p, struct kl_table *t, const struct kl_key_columns *key, struct kl_index_def def);

/* ---- ddl_type.c ---- */
enum kl_rc kl_sql__parse_create_type(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_type(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_type(struct kl_parser *p);
/* The name of an enum, copied into the plan. *ret NULL: something else is next, and nothing is consumed. */
enum kl_rc kl_sql__take_enum(struct kl_parser *p, const struct kl_enum **ret);

/* ---- ddl_foreign_key.c ---- */
enum kl_rc kl_sql__take_references(struct kl_parser *p, struct kl_foreign_key_def *def); /* behind the word */
enum kl_rc kl_sql__take_foreign_key(struct kl_parser *p, struct kl_slice name, struct kl_foreign_key_def *ret);
enum kl_rc kl_sql__take_validate(struct kl_parser *p, struct kl_table *t, struct kl_alter *a); /* .. CONSTRAINT */
enum kl_rc kl_sql__parse_set_constraints(struct kl_parser *p);

/* ---- ddl_vector_index.c ---- */
/* What stands behind USING HNSW. */
enum kl_rc kl_sql__take_hnsw(struct kl_parser *p, struct kl_key_columns *key, struct kl_index_def *def);
void kl_sql__print_hnsw(const struct kl_index *x, struct kl_slice column, struct kl_buf *out); /* the same, written */
/* ALTER TABLE .. CREATE | DROP [VECTOR] INDEX column, behind the first word. */
enum kl_rc kl_sql__create_vector_index(struct kl_parser *p, struct kl_table *t);
enum kl_rc kl_sql__drop_vector_index(struct kl_parser *p, struct kl_table *t);

/* ---- ddl_policy.c ---- */
enum kl_rc kl_sql__parse_create_policy(struct kl_parser *p);
enum kl_rc kl_sql__parse_alter_policy(struct kl_parser *p);
enum kl_rc kl_sql__parse_drop_policy(struct kl_parser *p);
/* ENABLE ROW LEVEL SECURITY and its like. KL_E_DECLINED: something else is next. */
enum kl_rc kl_sql__take_row_security(struct kl_parser *p, struct kl_table *t, struct kl_alter *a);

/* ---- show_create.c ---- */
/* The statement that makes the table or view anew, and its indexes and comments. */
void kl_sql__print_create(const struct kl_cat *cat, const struct kl_table *t, struct kl_buf *out);

/* ---- show_postgres.c ---- */
/* The same for PostgreSQL: the table; what follows its rows; its foreign keys; what holds expressions. */
#define KL_POSTGRES_PARTS 4
void kl_sql__print_for_postgres(const struct kl_cat *cat, struct kl_table *t, struct kl_buf parts[KL_POSTGRES_PARTS]);

/* ---- ddl_sql.c: PostgreSQL's SQL inside our statements ---- */
/* What stands between brackets, as written. */
enum kl_rc kl_sql__take_parens(struct kl_parser *p, struct kl_slice *ret);
/* An expression up to a comma or the end, with as many brackets closed as opened. */
enum kl_rc kl_sql__take_expression(struct kl_parser *p, struct kl_slice *ret);
/* The rest of the statement is a SELECT: binds it into plan->query; ret: its text for PostgreSQL's
 * parser. ret_with_data: WITH [NO] DATA may follow; NULL: not. */
enum kl_rc kl_sql__take_query(struct kl_parser *p, bool *ret_with_data, struct kl_slice *ret);
/* Binds a SELECT that stands in the statement into plan->query. */
enum kl_rc kl_sql__bind_part(struct kl_parser *p, const struct kl_sql_ctx *ctx, struct kl_slice query);
/* (a, b) into plan->columns. */
enum kl_rc kl_sql__take_name_list(struct kl_parser *p);
enum kl_rc kl_sql__check_name_list(struct kl_parser *p, const char *what);
/* star_text.c: the stars of a query's select lists written out, where their columns are known. The
 * text ends with a NUL before and after. */
enum kl_rc kl_sql__write_out_stars(struct kl_parser *p, struct kl_slice *text);
/* The brackets behind CHECK: a condition that parses. */
enum kl_rc kl_sql__take_check(struct kl_parser *p, struct kl_slice *ret);
/* And one that means something over this table, over the table to be made. */
enum kl_rc kl_sql__check_check(struct kl_parser *p, const struct kl_table *t, struct kl_slice cond, int position);
enum kl_rc kl_sql__check_checks(struct kl_parser *p, const struct kl_table_def *def);
/* At a word that ends a DEFAULT: constraints of a column begin with it. */
bool kl_sql__ends_default(const struct kl_parser *p);
/* Any expression behind DEFAULT: a constant one becomes a LITERAL, of its own type, every
 * other one an EXPR. */
enum kl_rc kl_sql__take_default_expr(struct kl_parser *p, struct kl_type type, struct kl_default *ret);

#endif

/* The grammar of transaction control, SET, RESET and SHOW of a setting. The engine plans these statements for HTTP
 * requests (parse_txn.c), whereas a PostgreSQL session runs them itself. Any thread. */
#ifndef KL_SQL_COMMAND_SESSION_SYNTAX_H
#define KL_SQL_COMMAND_SESSION_SYNTAX_H

#include "sql/lex/lex.h"

struct kl_parser;

struct kl_session_statement {
    enum kl_session_verb {
        KL_SESSION_BEGIN,
        KL_SESSION_COMMIT,
        KL_SESSION_ROLLBACK,
        KL_SESSION_SAVEPOINT,
        KL_SESSION_RELEASE,
        KL_SESSION_ROLLBACK_TO,
        KL_SESSION_SET_TRANSACTION,
        KL_SESSION_SET_CHARACTERISTICS,
        KL_SESSION_SET, /* also RESET */
        KL_SESSION_SHOW,
    } verb;
    /* The transaction modes as values of their settings, such as "read committed" and "on"; NULL if not specified. */
    const char *isolation, *read_only, *deferrable;
    bool chains;           /* AND CHAIN */
    bool is_local;         /* SET LOCAL */
    struct kl_slice name;  /* name of the savepoint or setting; ptr is NULL for ALL */
    struct kl_slice value; /* value of SET; ptr is NULL for DEFAULT and RESET */
    int name_position, value_position;
};

/* Parses a whole statement. The strings in *ret are static or allocated in `arena`. */
enum kl_rc kl_sql_parse_session_statement(
    struct kl_slice sql, struct kl_arena *arena, struct kl_session_statement *ret, struct kl_err *err);
/* Works like kl_sql_parse_session_statement, with the statement, arena and parameters of an existing parser. */
enum kl_rc kl_sql__take_session_statement(struct kl_parser *p, struct kl_session_statement *ret);
/* Returns true if a SHOW statement names a setting, rather than a listing such as SHOW TABLES. */
bool kl_sql_shows_setting(struct kl_slice sql);

#endif

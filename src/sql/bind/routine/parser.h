/* The PL/pgSQL parser, which emits instructions in one pass over the tokens of a body. It only finds the boundaries of
 * SQL expressions and statements, and passes their text to sql.c. libpg_query's parser for PL/pgSQL is not
 * suitable, because it has no catalog, and therefore rejects assignments to the fields of rows. */
#ifndef KL_SQL_BIND_ROUTINE_PARSER_H
#define KL_SQL_BIND_ROUTINE_PARSER_H

#include "sql/bind/routine/compiler.h"

/* An enclosing block or loop, which EXIT can leave. */
struct kl_pl_scope {
    struct kl_pl_scope *outer;
    const char *label;                    /* may be NULL */
    const struct kl_instruction *start;   /* where an iteration begins; NULL for a block */
    const struct kl_instruction *handler; /* the handler that applies outside the scope */
    struct kl_instruction *exits;         /* pending jumps to the end */
    size_t state;                         /* the first hidden variable of FOR or FOREACH, and otherwise 0 */
};

struct kl_pl {
    struct kl_compiler *c;
    struct kl_lexer lexer;
    struct kl_tok token;
    const char *consumed; /* the end of the previous token */
    struct kl_pl_scope *scope;
    unsigned depth, n_statements;
};

/* The name of a variable or field that a statement assigns. */
struct kl_pl_target {
    struct kl_pl_target *next;
    const char *qualifier, *name;
};

/* ---- parser.c ---- */
/* Returns true if a list of targets, which may be NULL, consists of all of NEW or OLD. */
bool kl_pl__is_trigger_row(const struct kl_pl *p, const struct kl_pl_target *t);
/* Moves to the next token. */
void kl_pl__advance(struct kl_pl *p);
/* Returns true if the token is one of `words`, which are separated by spaces. */
bool kl_pl__is_at(const struct kl_pl *p, const char *words);
/* Consumes the token if it is one of `words`, and returns whether it was. */
bool kl_pl__take(struct kl_pl *p, const char *words);
/* Consumes one of `words`, or fails with a syntax error. */
enum kl_rc kl_pl__expect(struct kl_pl *p, const char *words);
/* Fails with a syntax error at the current token. */
enum kl_rc kl_pl__syntax_error(struct kl_pl *p);
/* Fails with KL_E_UNSUPPORTED. */
enum kl_rc kl_pl__reject(struct kl_pl *p, const char *construct);
/* Consumes an identifier. Like all results, it is allocated in the compiler's arena. */
enum kl_rc kl_pl__name(struct kl_pl *p, const char **ret);
/* Consumes the SQL before the next semicolon, or before one of `ends` outside parentheses. It must not be empty. */
enum kl_rc kl_pl__text(struct kl_pl *p, const char *ends, const char **ret);
/* Consumes an expression like kl_pl__text, and emits an instruction that evaluates it. */
enum kl_rc kl_pl__expression(struct kl_pl *p, const char *ends, enum kl_instruction_op op, struct kl_instruction **ret);
/* Sets the SQL of an instruction to a query with this select list. */
enum kl_rc kl_pl__select(struct kl_pl *p, struct kl_instruction *in, struct kl_buf *list);
/* Consumes a list of targets. */
enum kl_rc kl_pl__targets(struct kl_pl *p, struct kl_pl_target **ret);
/* Resolves a list of targets, which may be NULL, into in->targets. */
enum kl_rc kl_pl__set_targets(struct kl_pl *p, struct kl_instruction *in, const struct kl_pl_target *list);
/* Consumes the declaration of a variable, and initializes it. The variables after `outer` belong to its block. */
enum kl_rc kl_pl__declaration(struct kl_pl *p, const struct kl_visible_variable *outer);

/* ---- simple.c ---- */
/* Returns true if the next statement is an assignment. */
bool kl_pl__is_assignment(const struct kl_pl *p);
/* Compiles a statement that contains no others, up to its semicolon. */
enum kl_rc kl_pl__simple_statement(struct kl_pl *p);
/* Compiles the rest of EXECUTE. `op` is the instruction that runs the string. */
enum kl_rc kl_pl__execute(struct kl_pl *p, enum kl_instruction_op op, struct kl_instruction **ret);
/* Consumes the name of a condition, or SQLSTATE and a code, and returns the code. */
enum kl_rc kl_pl__condition(struct kl_pl *p, const char **ret);

#endif

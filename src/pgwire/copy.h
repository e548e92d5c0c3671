/* Declarations for COPY ... FROM STDIN and COPY ... TO STDOUT, shared by copy_options.c, copy_in.c, copy_out.c and
 * command_copy.c. */
#ifndef KL_PGWIRE_COPY_H
#define KL_PGWIRE_COPY_H

#include "pgwire/internal.h"
#include "sql/command/copy_syntax.h"

#define KL_PGWIRE__COPY_SIGNATURE KL_S("PGCOPY\n\377\r\n\0")

/* A parsed COPY statement. */
struct kl_pgwire__copy {
    bool is_from;
    bool is_write;           /* the query is an INSERT, UPDATE or DELETE */
    struct kl_slice table;   /* the table name as written; empty for COPY (query) TO */
    struct kl_slice columns; /* the column list as written, or empty */
    struct kl_slice query;   /* a query whose result columns are the columns to copy */
    enum { KL_PGWIRE__TEXT, KL_PGWIRE__CSV, KL_PGWIRE__BINARY } format;
    char delimiter, quote, escape;
    const char *null_text;
    const char *encoding; /* iconv name of the input encoding, or NULL for UTF-8 */
    bool has_header, header_must_match;
    struct kl_copy_forced force_quote, force_not_null, force_null;
};

/* ==== copy_options.c ==== */
/* Parses the part of the statement after the keyword COPY. The result points into `arena` or into the statement
 * text. */
enum kl_rc kl_pgwire__parse_copy(struct kl_pgwire__parser *w, struct kl_arena *arena, struct kl_pgwire__copy *ret);
/* Returns one flag per column, set if the FORCE option `f` applies to it. The array is in the arena of s->portal.
 * Returns NULL and sets s->rc on error, for example if the option names a column that is not being copied. */
const bool *kl_pgwire__forced_columns(
    struct kl_pgwire *s, const struct kl_copy_forced *f, const struct kl_sink_col *cols, size_t n);
/* Writes a CopyInResponse (type 'G') or CopyOutResponse (type 'H') message. */
void kl_pgwire__put_copy_response(struct kl_pgwire *s, char type, bool binary, size_t n_cols);

/* ==== copy_in.c, copy_out.c: both run in s->portal, whose arena must contain `o` ==== */
/* Starts COPY FROM STDIN. Pushes steps (continuations that the session runs later), and reports errors in s->rc. */
void kl_pgwire__copy_in(struct kl_pgwire *s, const struct kl_pgwire__copy *o, const struct kl_description *columns);
/* Starts COPY TO STDOUT. Pushes steps (continuations that the session runs later), and reports errors in s->rc. */
void kl_pgwire__copy_out(struct kl_pgwire *s, const struct kl_pgwire__copy *o);

#endif

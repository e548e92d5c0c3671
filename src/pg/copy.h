/* COPY .. FROM STDIN and TO STDOUT on this door: what copy_read.c, copy_in.c, copy_out.c and command_copy.c share. */
#ifndef KL_PG_COPY_H
#define KL_PG_COPY_H

#include "pg/internal.h"

#define KL_WIRE__COPY_SIGNATURE KL_S("PGCOPY\n\377\r\n\0")

/* Columns that an option names. */
struct kl_wire__forced {
    bool all;
    struct kl_slice names; /* as written, without the parentheses; empty: none */
};

struct kl_wire__copy {
    bool is_from;
    struct kl_slice table; /* as written; empty: the client has given the query */
    struct kl_slice query; /* whose columns are those that are copied */
    enum { KL_WIRE__TEXT, KL_WIRE__CSV, KL_WIRE__BINARY } format;
    char delimiter, quote, escape;
    const char *null_text;
    const char *encoding; /* as kl_copy_encoding has it */
    bool has_header, header_must_match;
    struct kl_wire__forced force_quote, force_not_null, force_null;
};

/* ==== copy_read.c ==== */
/* The words behind COPY. What it returns is in the arena, or in the statement. */
enum kl_rc kl_wire__read_copy(struct kl_wire__words *w, struct kl_arena *arena, struct kl_wire__copy *ret);
/* One for each column, from the arena of s->portal. NULL with s->rc: the option names a column that is not copied. */
const bool *kl_wire__forced_columns(
    struct kl_pg *s, const struct kl_wire__forced *f, const struct kl_sink_col *cols, size_t n);
void kl_wire__put_copy_response(struct kl_pg *s, char type, bool binary, size_t n_cols);

/* ==== copy_in.c, copy_out.c: for s->portal, whose arena has `o` ==== */
void kl_wire__copy_in(struct kl_pg *s, const struct kl_wire__copy *o);
void kl_wire__copy_out(struct kl_pg *s, const struct kl_wire__copy *o);

#endif
